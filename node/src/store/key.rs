//! Connects the store with `storage.key_file`: creates the file, explains a missing key, and follows rotations.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::Duration;

use drover_base::config::Config;
use drover_base::encryption::{self, Key, KeyFile, USUAL_FILE};
use drover_base::tls::authority::make_private_folder;
use drover_cluster::storage::{self, MasterKey, RocksStorage, Storage as _};
use metrics::gauge;
use tokio::task::spawn_blocking;
use tokio::time::sleep;
use tracing::{error, info, warn};

use crate::error::Error;
use crate::metrics::{STORAGE_ENCRYPTED, STORAGE_KEY_PROBLEM};

/// How often the key file is read. Kubernetes replaces the file of a Secret without a signal.
const INTERVAL: Duration = Duration::from_secs(1);
/// A rewrite that has failed may have read much, so it is not repeated at once.
const RETRY_PAUSE: Duration = Duration::from_secs(30);

fn master(key: &Key) -> MasterKey {
    MasterKey { id: key.id(), bytes: key.bytes() }
}

/// The id of the key that the store needs. `None` if it is not encrypted.
fn needed(config: &Config) -> Result<Option<String>, Error> {
    storage::needed_key(&super::folder(config)).map_err(|error| Error::Storage(error.to_string()))
}

/// Returns `None` if there is no key file and the store needs none. A new store needs one, unless the operator says otherwise.
pub(super) fn read(config: &Config) -> Result<Option<KeyFile>, Error> {
    let path = &config.storage.key_file;
    let Some(id) = needed(config)? else {
        return match KeyFile::read(path) {
            Err(encryption::Error::Missing(_)) => check_new_store(config).map(|()| None),
            read => read.map(Some).map_err(|error| Error::Key(error.to_string())),
        };
    };
    let problem = match KeyFile::read(path) {
        _ if path.as_os_str().is_empty() => "storage.key_file is empty".to_owned(),
        Ok(file) => match file.find(&id) {
            Ok(_) => return Ok(Some(file)),
            Err(error) => error.to_string(),
        },
        Err(error) => error.to_string(),
    };
    Err(Error::Key(format!(
        "the store in {} is encrypted with key {id}, but {problem}. The data is intact. Put that key into the file, or name its \
         file in storage.key_file or DROVER_KEY_FILE. If the key is lost for good, empty the data folder, then join the cluster \
         again or restore a backup (docs/operate/encryption.md)",
        config.node.data.display()
    )))
}

/// Refuses to begin a store in plaintext. One that exists keeps running, with an alarm.
fn check_new_store(config: &Config) -> Result<(), Error> {
    let exists = super::folder(config).join("db").exists();
    if exists || config.storage.unencrypted || can_create(&config.storage.key_file) {
        return Ok(());
    }
    Err(Error::Key(format!(
        "a new node needs a key file to encrypt its secrets. Start it with DROVER_KEY_FILE=$HOME/drover.key or storage.key_file, \
         and it creates that file. For a container, add -v drover-keys:{} instead. To store secrets in plaintext, set \
         DROVER_STORAGE__UNENCRYPTED=true (docs/operate/encryption.md)",
        usual_folder().display()
    )))
}

/// The keys to open the store with. A new store is encrypted at once.
pub(super) fn for_opening(config: &Config) -> Result<Vec<MasterKey>, Error> {
    let Some(file) = read(config)? else { return Ok(Vec::new()) };
    Ok(file.keys().map(master).collect())
}

fn usual_folder() -> &'static Path {
    Path::new(USUAL_FILE).parent().expect("the path has a folder")
}

/// The usual folder must be a volume. In a container's own file system a key would be lost at the next upgrade.
fn can_create(path: &Path) -> bool {
    let is_lasting =
        |folder: &Path| !folder.starts_with(usual_folder()) || is_mount_point(usual_folder());
    path.parent().is_some_and(is_lasting)
}

pub(super) fn create_if_missing(config: &Config) -> Result<(), Error> {
    let path = &config.storage.key_file;
    let is_wanted = !config.storage.unencrypted && !path.exists() && can_create(path);
    let Some(folder) = path.parent().filter(|_| is_wanted) else { return Ok(()) };
    make_private_folder(folder).map_err(|error| Error::Key(format!("cannot create {error}")))?;
    match KeyFile::create(path) {
        Ok(file) => {
            let (key, file) = (file.current().id(), path.display());
            info!(key, %file, "created the encryption key: keep a copy on another machine");
            Ok(())
        }
        // Another node shares the file.
        Err(encryption::Error::Exists(_)) => Ok(()),
        Err(error) => Err(Error::Key(format!("{error}; create it with drover cluster key create"))),
    }
}

/// The fifth field of a line is the mount point (`proc_pid_mountinfo(5)`). Without `/proc`, no folder counts as one.
fn is_mount_point(folder: &Path) -> bool {
    let mounts = fs::read_to_string("/proc/self/mountinfo").unwrap_or_default();
    mounts.lines().filter_map(|line| line.split(' ').nth(4)).any(|point| Path::new(point) == folder)
}

/// The result of one comparison of the store with the key file.
#[derive(Debug, PartialEq, Eq)]
enum State {
    Encrypted,
    NoKey,
    BadFile(String),
    Failed(String),
}

/// Keeps the store encrypted with the first key of the file. Ends when the store is closed.
pub(crate) async fn keep_encrypted(store: Weak<RocksStorage>, path: PathBuf) {
    if path.as_os_str().is_empty() {
        return;
    }
    let (path, mut logged) = (Arc::<Path>::from(path), State::Encrypted);
    while let Some(store) = store.upgrade() {
        let path = Arc::clone(&path);
        let Ok(state) = spawn_blocking(move || follow(&store, &path)).await else { return };
        let has_problem = matches!(state, State::BadFile(_) | State::Failed(_));
        gauge!(STORAGE_KEY_PROBLEM).set(u8::from(has_problem));
        if state != logged {
            log(&state);
        }
        sleep(if matches!(state, State::Failed(_)) { RETRY_PAUSE } else { INTERVAL }).await;
        logged = state;
    }
}

fn follow(store: &RocksStorage, path: &Path) -> State {
    let encryption = store.encryption();
    gauge!(STORAGE_ENCRYPTED).set(u8::from(encryption.is_some()));
    let file = match KeyFile::read(path) {
        Ok(file) => file,
        Err(encryption::Error::Missing(_)) if encryption.is_none() => return State::NoKey,
        Err(error) => return State::BadFile(error.to_string()),
    };
    match store.encrypt_with(&master(file.current())) {
        Ok(()) => State::Encrypted,
        Err(error) => State::Failed(error.to_string()),
    }
}

fn log(state: &State) {
    match state {
        State::Encrypted => {}
        State::NoKey => warn!(
            "secrets on this disk are not encrypted, because storage.key_file does not exist: see docs/operate/encryption.md"
        ),
        State::BadFile(problem) => error!(
            problem,
            "this node could not start again: put the key file back before it stops, or create a new one with drover cluster key create"
        ),
        State::Failed(problem) => error!(problem, "cannot encrypt the store now, trying again"),
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    fn config(folder: &Path) -> Config {
        let mut config = Config::default();
        config.node.data = folder.join("data");
        config.storage.key_file = folder.join("keys/encryption.key");
        config
    }

    #[tokio::test]
    async fn a_running_node_survives_the_loss_of_its_key_file_with_a_new_one() {
        let folder = tempfile::tempdir().expect("a folder");
        let mut config = config(folder.path());
        config.storage.reserve = drover_base::config::ByteSize::kib(0);
        let path = config.storage.key_file.clone();
        crate::store::prepare(&config).expect("a new key");
        let store = crate::store::open(&config).await.expect("a new store");
        fs::remove_file(&path).expect("it was created");
        assert!(matches!(follow(&store, &path), State::BadFile(_)));
        assert!(matches!(crate::store::prepare(&config), Err(Error::Key(_))) && !path.exists());
        KeyFile::create(&path).expect("a new key");
        assert_eq!(follow(&store, &path), State::Encrypted);
        drop(store);
        crate::store::open(&config).await.expect("the new key opens it");
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn only_a_mounted_folder_counts_as_a_volume() {
        assert!(is_mount_point(Path::new("/proc")) && !is_mount_point(Path::new("/proc/self")));
    }
}
