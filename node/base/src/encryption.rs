//! The operator's key file, and encryption with its keys (`docs/operate/encryption.md`).
//!
//! The file has one key on each line, as 64 hexadecimal digits, and comments that begin with `#`. The first key encrypts, and
//! all keys decrypt. The same file can protect stores, backups and the connection string in a data folder.

#[cfg(test)]
mod tests;

use std::fs::{self, File, Metadata, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, fchown};
use std::path::{Path, PathBuf};
use std::{fmt, slice};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, MAX_TAG_LEN, NONCE_LEN, Nonce, UnboundKey};
use ring::hmac;
use serde::{Deserialize, Serialize};

use crate::user_input;

/// The default of `storage.key_file`. The package, the image and the chart keep the key there.
pub const USUAL_FILE: &str = "/etc/drover-keys/encryption.key";
/// The name of the key file in the folder of `drover dev`.
pub const DEV_FILE: &str = "encryption.key";
const ID_BYTES: usize = 6;
const HEADER: &str = "\
# Drover's encryption keys. Stores and backups cannot be opened without them: keep a copy elsewhere.
# The first key encrypts. The others only open what they have encrypted before.
";

/// Why a key file cannot be used. No text contains a key.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("the key file {} does not exist", .0.display())]
    Missing(PathBuf),
    #[error("the key file {} exists already", .0.display())]
    Exists(PathBuf),
    #[error("the key file {} cannot be used: {problem}", path.display())]
    File { path: PathBuf, problem: String },
    #[error("the key file {} does not have key {needed}, only {found}", path.display())]
    Lacks { path: PathBuf, needed: String, found: String },
    #[error("the data was changed or damaged: key {0} does not decrypt it")]
    Damaged(String),
}

impl Error {
    fn file(path: &Path, problem: impl fmt::Display) -> Self {
        Self::File { path: path.to_owned(), problem: problem.to_string() }
    }
}

/// A key for AES-256-GCM. Its `Debug` form shows only the id.
#[derive(Clone, PartialEq, Eq)]
pub struct Key([u8; 32]);

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Key({})", self.id())
    }
}

impl Key {
    /// Encryption adds this much.
    pub const OVERHEAD_BYTES: usize = MAX_TAG_LEN + NONCE_LEN;

    pub fn generate() -> Self {
        Self(rand::random())
    }

    /// Returns `None` unless there are 32 bytes.
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        bytes.try_into().ok().map(Self)
    }

    pub fn bytes(&self) -> [u8; 32] {
        self.0
    }

    /// Twelve hexadecimal digits that name the key and reveal nothing about it.
    pub fn id(&self) -> String {
        let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &self.0), b"drover key id");
        hex::encode(&tag.as_ref()[..ID_BYTES])
    }

    /// Returns the ciphertext, the tag and the nonce. Decryption needs the same `context`.
    ///
    /// The nonce is random, so a key may encrypt at most 2^32 times (NIST SP 800-38D, section 8.3).
    pub fn encrypt(&self, context: &str, mut bytes: Vec<u8>) -> Vec<u8> {
        let nonce: [u8; NONCE_LEN] = rand::random();
        bytes.reserve_exact(Self::OVERHEAD_BYTES);
        let unique = Nonce::assume_unique_for_key(nonce);
        let sealed = self.aes().seal_in_place_append_tag(unique, Aad::from(context), &mut bytes);
        sealed.expect("a message is shorter than 64 GiB");
        bytes.extend(nonce);
        bytes
    }

    /// Returns `None` if the key or the context is another one, or if the bytes have changed.
    pub fn decrypt(&self, context: &str, mut bytes: Vec<u8>) -> Option<Vec<u8>> {
        let (sealed, nonce) = bytes.split_last_chunk_mut::<NONCE_LEN>()?;
        let nonce = Nonce::assume_unique_for_key(*nonce);
        let length = self.aes().open_in_place(nonce, Aad::from(context), sealed).ok()?.len();
        bytes.truncate(length);
        Some(bytes)
    }

    fn aes(&self) -> LessSafeKey {
        LessSafeKey::new(UnboundKey::new(&AES_256_GCM, &self.0).expect("AES-256 takes 32 bytes"))
    }
}

/// A small secret, encrypted with a key of a key file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Wrapped {
    /// The id of that key.
    pub key: String,
    /// Base64.
    ciphertext: String,
}

/// The keys of a file. There is at least one.
#[derive(Debug, Clone)]
pub struct KeyFile {
    path: PathBuf,
    keys: Vec<Key>,
}

impl KeyFile {
    pub fn read(path: &Path) -> Result<Self, Error> {
        let text = user_input::read_text(path).map_err(|error| {
            let is_missing = error.kind() == io::ErrorKind::NotFound;
            if is_missing { Error::Missing(path.to_owned()) } else { Error::file(path, error) }
        })?;
        let lines = text.lines().map(str::trim).zip(1_usize..);
        let lines = lines.filter(|(line, _)| !line.is_empty() && !line.starts_with('#'));
        let keys = lines.map(|(line, number)| {
            let key = hex::decode(line).ok().and_then(|bytes| Key::from_bytes(&bytes));
            let problem = format!("line {number} is not a key of 64 hexadecimal digits");
            key.ok_or_else(|| Error::file(path, problem))
        });
        let keys = keys.collect::<Result<Vec<_>, _>>()?;
        if keys.is_empty() {
            return Err(Error::file(path, "it has no key"));
        }
        Ok(Self { path: path.to_owned(), keys })
    }

    /// Creates a file with a new key, readable only by its owner, and durable on return. It never replaces a file.
    pub fn create(path: &Path) -> Result<Self, Error> {
        let file = Self { path: path.to_owned(), keys: vec![Key::generate()] };
        match publish(path, &file.text(), None) {
            Ok(()) => Ok(file),
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
                Err(Error::Exists(path.to_owned()))
            }
            Err(error) => Err(Error::file(path, error)),
        }
    }

    /// Puts a new key first. The former keys stay in the file.
    pub fn rotate(mut self) -> Result<Self, Error> {
        self.keys.insert(0, Key::generate());
        self.replace()
    }

    /// Removes a former key from the file. Refuses to remove the first key.
    pub fn remove(mut self, id: &str) -> Result<Self, Error> {
        let removed = self.find(id)?.clone();
        if removed == *self.current() {
            let problem = format!("{id} is the key in use: rotate the key first");
            return Err(Error::file(&self.path, problem));
        }
        self.keys.retain(|key| *key != removed);
        self.replace()
    }

    fn replace(self) -> Result<Self, Error> {
        let replaced = self.path.canonicalize().and_then(|path| {
            let former = path.metadata()?;
            publish(&path, &self.text(), Some(&former))
        });
        replaced.map_err(|error| Error::file(&self.path, error))?;
        Ok(self)
    }

    /// The key that encrypts.
    pub fn current(&self) -> &Key {
        &self.keys[0]
    }

    pub fn keys(&self) -> slice::Iter<'_, Key> {
        self.keys.iter()
    }

    pub fn find(&self, id: &str) -> Result<&Key, Error> {
        self.keys().find(|key| key.id() == id).ok_or_else(|| Error::Lacks {
            path: self.path.clone(),
            needed: id.to_owned(),
            found: self.keys().map(Key::id).collect::<Vec<_>>().join(", "),
        })
    }

    /// The content of the file, with the id of each key in a comment.
    pub fn text(&self) -> String {
        let lines =
            self.keys().map(|key| format!("\n# key {}\n{}\n", key.id(), hex::encode(key.0)));
        [HEADER.to_owned()].into_iter().chain(lines).collect()
    }

    /// Encrypts a secret with the current key. `context` names its purpose.
    pub fn wrap(&self, context: &str, secret: &[u8]) -> Wrapped {
        let ciphertext = STANDARD.encode(self.current().encrypt(context, secret.to_vec()));
        Wrapped { key: self.current().id(), ciphertext }
    }

    pub fn decrypt(&self, context: &str, wrapped: &Wrapped) -> Result<Vec<u8>, Error> {
        let key = self.find(&wrapped.key)?;
        let bytes = STANDARD.decode(&wrapped.ciphertext).ok();
        bytes.and_then(|bytes| key.decrypt(context, bytes)).ok_or_else(|| Error::Damaged(key.id()))
    }
}

/// Writes the whole file or nothing. With `former` it replaces that file and keeps its owner and mode, so that a node can still read
/// a file that root has changed.
fn publish(path: &Path, text: &str, former: Option<&Metadata>) -> io::Result<()> {
    let path = std::path::absolute(path)?;
    let temporary = path.with_extension(format!("{:016x}", rand::random::<u64>()));
    let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&temporary)?;
    let mut fill = || {
        file.write_all(text.as_bytes())?;
        let Some(former) = former else {
            return file.sync_all().and_then(|()| fs::hard_link(&temporary, &path));
        };
        fchown(&file, Some(former.uid()), Some(former.gid()))?;
        file.set_permissions(former.permissions())?;
        file.sync_all().and_then(|()| fs::rename(&temporary, &path))
    };
    let filled = fill();
    // After a rename it is gone already.
    fs::remove_file(&temporary).ok();
    filled?;
    path.parent().map_or(Ok(()), |folder| File::open(folder)?.sync_all())
}

/// The content of a file with an encrypted text. It names its key file, so a reader on the same machine needs no option.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct EncryptedText {
    pub key_file: PathBuf,
    pub encrypted: Wrapped,
}

impl EncryptedText {
    const CONTEXT: &str = "text";

    /// Returns the content of the file.
    pub fn write(keys: &KeyFile, text: &str) -> Result<String, Error> {
        let failed = |problem: &dyn fmt::Display| Error::file(&keys.path, problem);
        let key_file = std::path::absolute(&keys.path).map_err(|error| failed(&error))?;
        let content = Self { key_file, encrypted: keys.wrap(Self::CONTEXT, text.as_bytes()) };
        serde_json::to_string(&content).map_err(|error| failed(&error))
    }

    /// Returns `None` if the content is plain text.
    pub fn parse(content: &str) -> Option<Self> {
        drover_core::json::from_str(content).ok()
    }

    /// Reads the key file, and returns the text.
    pub fn decrypt(&self) -> Result<String, Error> {
        let bytes = KeyFile::read(&self.key_file)?.decrypt(Self::CONTEXT, &self.encrypted)?;
        Ok(String::from_utf8_lossy(&bytes).into_owned())
    }
}
