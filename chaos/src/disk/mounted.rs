//! The handle of a mounted disk: mounts it, sets its faults and cuts its power.

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::thread::{self, JoinHandle};

use fuser::{BackgroundSession, Config, MountOption, Session};

use super::behaviour::{Behaviour, Counters};
use super::server::{Server, Shared, answer_late, now};
use super::volume::{Kept, Loss, Owner, Volume};

/// Begins the name of our mounts in the kernel's table. The id of the process that serves the mount follows.
const NAME: &str = "drover-chaos-disk-";

/// A mounted disk. Dropping it unmounts it and deletes its data.
pub struct Disk {
    shared: Arc<Shared>,
    mountpoint: PathBuf,
    session: Option<BackgroundSession>,
    late: Option<JoinHandle<()>>,
}

/// Why this machine cannot mount such a disk; `None` if it can.
pub fn obstacle() -> Option<String> {
    let device = Path::new("/dev/fuse");
    match fs::OpenOptions::new().read(true).write(true).open(device) {
        Ok(_) if is_root() => None,
        Ok(_) => Some("only root may mount a disk".to_owned()),
        Err(error) => Some(format!("{}: {error}", device.display())),
    }
}

fn is_root() -> bool {
    fs::metadata("/proc/self").is_ok_and(|process| process.uid() == 0)
}

impl Disk {
    /// Mounts an empty disk at the existing folder `mountpoint`. Large files go to unlinked files in `backing`.
    pub fn mount(mountpoint: &Path, backing: &Path) -> io::Result<Self> {
        let folder = fs::metadata(mountpoint)?;
        let owner = Owner { permissions: 0o755, user: folder.uid(), group: folder.gid() };
        let shared = Shared::new(Volume::new(backing, owner, now()));
        let mut config = Config::default();
        config.mount_options = vec![
            MountOption::FSName(format!("{NAME}{}", std::process::id())),
            MountOption::DefaultPermissions,
            MountOption::NoDev,
            MountOption::NoSuid,
        ];
        let session = Session::new(Server(Arc::clone(&shared)), mountpoint, &config)?.spawn()?;
        let answering = Arc::clone(&shared);
        let late = thread::Builder::new()
            .name("late answers".to_owned())
            .spawn(move || answer_late(&answering))?;
        let mountpoint = mountpoint.to_owned();
        Ok(Self { shared, mountpoint, session: Some(session), late: Some(late) })
    }

    pub fn mountpoint(&self) -> &Path {
        &self.mountpoint
    }

    /// Changes the behaviour, for syncs that already wait, too.
    pub fn behave(&self, behaviour: Behaviour) {
        self.shared.alter(|state| state.behave(behaviour));
    }

    /// From now on the disk reports each sync as done without doing it. A check that passes on such a disk would also miss a
    /// program
    /// that forgets to sync. Each power loss restores the whole disk to what was durable when this was called: old data, but
    /// consistent.
    pub fn lie(&self) {
        self.shared.alter(|state| state.lies = true);
    }

    /// Drops unsynced data and clears all faults. Every process with open files on the disk must have ended. A disk that lies
    /// ignores
    /// `kept` and keeps nothing: partly kept data would look damaged, which is a different fault.
    pub fn lose_power(&self, kept: Kept) -> io::Result<Loss> {
        self.shared.alter(|state| {
            for waiting in state.waiting.drain(..) {
                waiting.fail();
            }
            state.behave(Behaviour::default());
            let kept = if state.lies { Kept::Nothing } else { kept };
            state.volume.lose_power(kept).map_err(from_errno)
        })
    }

    /// Flips a stored bit in the file at `path`, relative to the disk's root.
    pub fn flip_bit(&self, path: &Path, byte: u64, bit: u8) -> io::Result<()> {
        self.shared.alter(|state| {
            let number = state.volume.resolve(path).map_err(from_errno)?;
            state.volume.file(number).map_err(from_errno)?.flip(byte, bit)
        })
    }

    pub fn reset_counters(&self) {
        self.shared.alter(|state| state.counters = Counters::default());
    }

    pub fn counters(&self) -> Counters {
        self.shared.lock().counters
    }

    /// The length of all files together.
    pub fn used_bytes(&self) -> u64 {
        self.shared.lock().volume.used_bytes()
    }
}

fn from_errno(error: fuser::Errno) -> io::Error {
    io::Error::from_raw_os_error(error.into())
}

impl Drop for Disk {
    /// Answers every waiting sync first. Otherwise the processes that wait for them could not end.
    fn drop(&mut self) {
        self.shared.alter(|state| state.is_over = true);
        if let Some(Err(_)) = self.late.take().map(JoinHandle::join) {
            tracing::error!("the late answers of {} panicked", self.mountpoint.display());
        }
        let Some(session) = self.session.take() else { return };
        if let Err(error) = session.umount_and_join() {
            tracing::warn!(%error, "{} is busy and is detached", self.mountpoint.display());
            detach(&self.mountpoint);
        }
    }
}

fn detach(mountpoint: &Path) {
    let unmounted = Command::new("umount").arg("--lazy").arg(mountpoint).status();
    if !unmounted.is_ok_and(|status| status.success()) {
        tracing::warn!("{} cannot be unmounted", mountpoint.display());
    }
}

/// Unmounts the disks of runs that ended without doing so.
pub fn remove_stale() -> io::Result<usize> {
    let table = fs::read_to_string("/proc/self/mounts")?;
    let stale = table.lines().filter_map(stale_mountpoint);
    Ok(stale.inspect(|mountpoint| detach(mountpoint)).count())
}

/// The mount point in this line of the table, if it is ours and its process is gone.
fn stale_mountpoint(line: &str) -> Option<PathBuf> {
    let mut fields = line.split(' ');
    let process: u32 = fields.next()?.strip_prefix(NAME)?.parse().ok()?;
    let is_gone = !Path::new("/proc").join(process.to_string()).exists();
    // The table writes a blank as \040.
    is_gone.then(|| fields.next().map(|path| PathBuf::from(path.replace("\\040", " "))))?
}
