//! Tests key files: their life from creation to the removal of a key, and the errors for wrong ones.

use std::os::unix::fs::PermissionsExt as _;

use super::*;

#[test]
fn a_rotated_file_opens_what_its_former_key_has_encrypted_until_that_key_is_removed() {
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path().join("encryption.key");
    let mode = || path.metadata().expect("a file").mode() & 0o777;
    assert!(matches!(KeyFile::read(&path), Err(Error::Missing(_))));
    let first = KeyFile::create(&path).expect("a new file");
    assert_eq!(mode(), 0o600);
    assert!(matches!(KeyFile::create(&path), Err(Error::Exists(_))));
    let content = EncryptedText::write(&first, "secret").expect("a path");
    let text = EncryptedText::parse(&content).expect("it is encrypted");

    fs::set_permissions(&path, fs::Permissions::from_mode(0o640)).expect("our file");
    let id = first.current().id();
    first.clone().remove(&id).expect_err("it is in use");
    let rotated = first.rotate().expect("writable");
    assert_ne!(KeyFile::read(&path).expect("a file").current().id(), id);
    assert_eq!((text.decrypt().expect("the former key"), mode()), ("secret".to_owned(), 0o640));
    rotated.remove(&id).expect("a former key");
    let refused = text.decrypt().expect_err("its key is gone").to_string();
    assert!(refused.contains(&format!("does not have key {id}, only ")), "{refused}");
    assert_eq!(fs::read_dir(folder.path()).expect("a folder").count(), 1);
}

#[test]
fn a_line_that_is_no_key_is_named_and_not_shown() {
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path().join("encryption.key");
    let read = |text: String| {
        fs::write(&path, text).expect("writable");
        KeyFile::read(&path).map(|file| file.current().bytes()).map_err(|error| error.to_string())
    };
    let key = "aB".repeat(32);
    assert_eq!(read(format!("\u{feff}# note\r\n\r\n {key} \r\n")), Ok([0xab; 32]));
    let refused = read(format!("{key}\n{}", &key[2..])).expect_err("too short");
    assert!(refused.contains("line 2 is not a key") && !refused.contains("aBaB"), "{refused}");
    assert!(read("# empty".to_owned()).expect_err("no key").contains("it has no key"));
}

#[test]
fn only_the_same_key_context_and_bytes_decrypt() {
    let key = Key::generate();
    let sealed = key.encrypt("a", b"secret".to_vec());
    assert_ne!(sealed, key.encrypt("a", b"secret".to_vec()));
    assert_eq!(key.decrypt("a", sealed.clone()), Some(b"secret".to_vec()));
    assert_eq!(key.decrypt("b", sealed.clone()), None);
    assert_eq!(Key::generate().decrypt("a", sealed.clone()), None);
    assert!((0..sealed.len()).all(|length| key.decrypt("a", sealed[..length].to_vec()).is_none()));
}
