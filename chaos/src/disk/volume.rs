//! A volume: its names and files, and which of them would survive a power loss now.
//!
//! It behaves like a journaling file system. Where POSIX leaves a choice, it takes the harsher one:
//!
//! - a file's bytes and length survive from its last fsync or fdatasync on. The fsync does not make its name durable;
//! - changes of names (create, link, rename, unlink, mkdir, rmdir) are in one journal, in order. An fsync of a directory makes
//!   its last change durable, and with it every earlier change on the volume, like a journal's commit;
//! - a power loss drops the rest. With a seed it keeps a part: the first changes of names, the first writes of each file, and
//!   some sectors of the next write;
//! - a rename is durable as a whole or not at all;
//! - after a failed fsync, later ones on that file succeed and keep nothing (a kernel marks the pages clean).
//!
//! Only the error numbers come from FUSE.

use std::collections::{BTreeMap, VecDeque};
use std::ffi::{OsStr, OsString};
use std::path::{Component, Path, PathBuf};
use std::time::SystemTime;

use fuser::Errno;
use rand::Rng as _;
use rand::SeedableRng as _;
use rand::rngs::StdRng;

use super::bytes::Bytes;

pub(super) const ROOT: u64 = 1;
/// The file extension of tables.
const TABLE: &str = "sst";

/// How much unsynced data survives a power loss.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kept {
    Nothing,
    /// A part, drawn from this seed.
    Some(u64),
}

/// What a power loss dropped. If all fields are zero, there was no unsynced data, and the power loss proved nothing.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Loss {
    /// Changes of names.
    pub names: u64,
    /// Writes and changes of length.
    pub writes: u64,
    pub bytes: u64,
    /// Writes of which only some sectors were kept.
    pub torn: u64,
}

pub(super) struct Volume {
    folder: PathBuf,
    inodes: BTreeMap<u64, Inode>,
    last_inode: u64,
    /// Changes of names that are not durable, oldest first.
    journal: VecDeque<Change>,
}

pub(super) struct Inode {
    pub(super) kind: Kind,
    pub(super) owner: Owner,
    pub(super) modified: SystemTime,
    /// Names that point to this inode.
    pub(super) links: u32,
    /// Those of them that are names of tables.
    table_links: u32,
    /// Changes in the journal that would give it a name again if undone.
    pins: u32,
    /// References that the kernel has: it may still use the number.
    lookups: u64,
    handles: u64,
}

pub(super) enum Kind {
    File(Bytes),
    Directory(BTreeMap<OsString, u64>),
}

/// Owner and permissions.
#[derive(Debug, Clone, Copy)]
pub(super) struct Owner {
    pub(super) permissions: u16,
    pub(super) user: u32,
    pub(super) group: u32,
}

/// The bindings that one operation changed, in order.
type Change = Vec<Binding>;

/// What `name` pointed to before the change.
struct Binding {
    directory: u64,
    name: OsString,
    before: Option<u64>,
}

impl Volume {
    /// An empty volume. Large files go to unlinked files in `folder`.
    pub(super) fn new(folder: &Path, owner: Owner, now: SystemTime) -> Self {
        let root = Inode { lookups: 1, ..Inode::new(Kind::Directory(BTreeMap::new()), owner, now) };
        Self {
            folder: folder.to_owned(),
            inodes: BTreeMap::from([(ROOT, Inode { links: 1, ..root })]),
            last_inode: ROOT,
            journal: VecDeque::new(),
        }
    }

    pub(super) fn inode(&self, number: u64) -> Result<&Inode, Errno> {
        self.inodes.get(&number).ok_or(Errno::ENOENT)
    }

    pub(super) fn inode_mut(&mut self, number: u64) -> Result<&mut Inode, Errno> {
        self.inodes.get_mut(&number).ok_or(Errno::ENOENT)
    }

    pub(super) fn file(&mut self, number: u64) -> Result<&mut Bytes, Errno> {
        match &mut self.inode_mut(number)?.kind {
            Kind::File(bytes) => Ok(bytes),
            Kind::Directory(_) => Err(Errno::EISDIR),
        }
    }

    pub(super) fn entries(&self, directory: u64) -> Result<&BTreeMap<OsString, u64>, Errno> {
        match &self.inode(directory)?.kind {
            Kind::Directory(entries) => Ok(entries),
            Kind::File(_) => Err(Errno::ENOTDIR),
        }
    }

    pub(super) fn find(&self, directory: u64, name: &OsStr) -> Result<u64, Errno> {
        self.entries(directory)?.get(name).copied().ok_or(Errno::ENOENT)
    }

    /// Finds the inode of a path below the root.
    pub(super) fn resolve(&self, path: &Path) -> Result<u64, Errno> {
        path.components().try_fold(ROOT, |at, component| match component {
            Component::Normal(name) => self.find(at, name),
            Component::RootDir | Component::CurDir => Ok(at),
            Component::Prefix(_) | Component::ParentDir => Err(Errno::EINVAL),
        })
    }

    /// Whether one of the file's names is that of a table.
    pub(super) fn is_table(&self, number: u64) -> bool {
        self.inodes.get(&number).is_some_and(|inode| inode.table_links > 0)
    }

    /// The longest file with this extension, and its length.
    pub(super) fn longest(&self, extension: &str) -> Option<(u64, u64)> {
        let lengths = self.with_extension(extension);
        let lengths =
            lengths.filter_map(|number| Some((number, self.inodes.get(&number)?.length())));
        lengths.max_by_key(|(_, length)| *length)
    }

    fn with_extension(&self, extension: &str) -> impl Iterator<Item = u64> {
        let directories = self.inodes.values().filter_map(|inode| match &inode.kind {
            Kind::Directory(entries) => Some(entries),
            Kind::File(_) => None,
        });
        let ends_so =
            move |name: &OsStr| Path::new(name).extension().is_some_and(|end| end == extension);
        let named = directories.flatten().filter(move |(name, _)| ends_so(name));
        named.map(|(_, number)| *number)
    }

    /// Counts a reference that the kernel has until it forgets the inode.
    pub(super) fn refer(&mut self, number: u64) {
        if let Some(inode) = self.inodes.get_mut(&number) {
            inode.lookups += 1;
        }
    }

    pub(super) fn forget(&mut self, number: u64, lookups: u64) {
        if let Some(inode) = self.inodes.get_mut(&number) {
            inode.lookups = inode.lookups.saturating_sub(lookups);
            self.collect(number);
        }
    }

    pub(super) fn open(&mut self, number: u64) -> Result<(), Errno> {
        self.inode_mut(number)?.handles += 1;
        Ok(())
    }

    pub(super) fn close(&mut self, number: u64) {
        if let Some(inode) = self.inodes.get_mut(&number) {
            inode.handles = inode.handles.saturating_sub(1);
            self.collect(number);
        }
    }

    pub(super) fn create(
        &mut self,
        directory: u64,
        name: &OsStr,
        owner: Owner,
        now: SystemTime,
    ) -> Result<u64, Errno> {
        let bytes = Bytes::new(&self.folder);
        self.enter(directory, name, Inode::new(Kind::File(bytes), owner, now))
    }

    pub(super) fn make_directory(
        &mut self,
        directory: u64,
        name: &OsStr,
        owner: Owner,
        now: SystemTime,
    ) -> Result<u64, Errno> {
        let kind = Kind::Directory(BTreeMap::new());
        self.enter(directory, name, Inode::new(kind, owner, now))
    }

    fn enter(&mut self, directory: u64, name: &OsStr, inode: Inode) -> Result<u64, Errno> {
        self.must_be_free(directory, name)?;
        self.last_inode += 1;
        let number = self.last_inode;
        self.inodes.insert(number, inode);
        self.change(&[(directory, name, Some(number))]);
        Ok(number)
    }

    fn must_be_free(&self, directory: u64, name: &OsStr) -> Result<(), Errno> {
        match self.find(directory, name) {
            Ok(_) => Err(Errno::EEXIST),
            Err(Errno::ENOENT) => Ok(()),
            Err(other) => Err(other),
        }
    }

    /// Adds another name for a file.
    pub(super) fn link(&mut self, number: u64, directory: u64, name: &OsStr) -> Result<(), Errno> {
        self.must_be_free(directory, name)?;
        match self.inode(number)?.kind {
            Kind::File(_) => self.change(&[(directory, name, Some(number))]),
            Kind::Directory(_) => return Err(Errno::EPERM),
        }
        Ok(())
    }

    pub(super) fn unlink(&mut self, directory: u64, name: &OsStr) -> Result<(), Errno> {
        let number = self.find(directory, name)?;
        match self.inode(number)?.kind {
            Kind::File(_) => self.change(&[(directory, name, None)]),
            Kind::Directory(_) => return Err(Errno::EISDIR),
        }
        Ok(())
    }

    pub(super) fn remove_directory(&mut self, directory: u64, name: &OsStr) -> Result<(), Errno> {
        let number = self.find(directory, name)?;
        if !self.entries(number)?.is_empty() {
            return Err(Errno::ENOTEMPTY);
        }
        self.change(&[(directory, name, None)]);
        Ok(())
    }

    pub(super) fn rename(
        &mut self,
        (from, name): (u64, &OsStr),
        (to, new_name): (u64, &OsStr),
    ) -> Result<(), Errno> {
        let number = self.find(from, name)?;
        let replaced = self.entries(to)?.get(new_name).copied();
        if replaced == Some(number) {
            return Ok(());
        }
        if let Some(replaced) = replaced {
            match (&self.inode(number)?.kind, &self.inode(replaced)?.kind) {
                (Kind::File(_), Kind::Directory(_)) => return Err(Errno::EISDIR),
                (Kind::Directory(_), Kind::File(_)) => return Err(Errno::ENOTDIR),
                (Kind::Directory(_), Kind::Directory(held)) if !held.is_empty() => {
                    return Err(Errno::ENOTEMPTY);
                }
                _ => {}
            }
        }
        self.change(&[(from, name, None), (to, new_name, Some(number))]);
        Ok(())
    }

    /// Changes names, and records in the journal how to undo it.
    fn change(&mut self, places: &[(u64, &OsStr, Option<u64>)]) {
        let mut change = Change::new();
        for (directory, name, target) in places {
            let before = self.bind(*directory, name, *target);
            if let Some(inode) = before.and_then(|before| self.inodes.get_mut(&before)) {
                inode.pins += 1;
            }
            change.push(Binding { directory: *directory, name: (*name).to_owned(), before });
        }
        self.journal.push_back(change);
    }

    /// Points `name` to `target` and returns what it pointed to before.
    fn bind(&mut self, directory: u64, name: &OsStr, target: Option<u64>) -> Option<u64> {
        let table_links = u32::from(Path::new(name).extension().is_some_and(|end| end == TABLE));
        if let Some(inode) = target.and_then(|target| self.inodes.get_mut(&target)) {
            inode.links += 1;
            inode.table_links += table_links;
        }
        let Some(Inode { kind: Kind::Directory(entries), .. }) = self.inodes.get_mut(&directory)
        else {
            return None;
        };
        let before = match target {
            Some(target) => entries.insert(name.to_owned(), target),
            None => entries.remove(name),
        };
        if let Some(inode) = before.and_then(|before| self.inodes.get_mut(&before)) {
            inode.links -= 1;
            inode.table_links -= table_links;
        }
        before
    }

    /// Makes the directory's changes durable, and all changes before them.
    pub(super) fn sync_directory(&mut self, directory: u64) {
        let concerns = |change: &Change| change.iter().any(|at| at.directory == directory);
        if let Some(last) = self.journal.iter().rposition(concerns) {
            self.commit(last + 1);
        }
    }

    fn commit(&mut self, changes: usize) {
        let committed: Vec<Change> = self.journal.drain(..changes).collect();
        for binding in committed.into_iter().flatten() {
            self.unpin(binding.before);
        }
    }

    fn unpin(&mut self, number: Option<u64>) {
        let Some(number) = number else { return };
        if let Some(inode) = self.inodes.get_mut(&number) {
            inode.pins -= 1;
            self.collect(number);
        }
    }

    /// Deletes the inode if nothing refers to it any more.
    fn collect(&mut self, number: u64) {
        let is_free = self.inodes.get(&number).is_some_and(|inode| {
            inode.links == 0 && inode.pins == 0 && inode.lookups == 0 && inode.handles == 0
        });
        if is_free {
            self.inodes.remove(&number);
        }
    }

    /// Returns to the durable state. Every process with open files must have ended.
    pub(super) fn lose_power(&mut self, kept: Kept) -> Result<Loss, Errno> {
        let mut chance = match kept {
            Kept::Nothing => None,
            Kept::Some(seed) => Some(StdRng::seed_from_u64(seed)),
        };
        let changes = self.journal.len();
        let kept = chance.as_mut().map_or(0, |random| random.random_range(0..=changes));
        self.undo_names(kept);
        self.commit(kept);
        let mut loss = Loss { names: (changes - kept) as u64, ..Loss::default() };
        for inode in self.inodes.values_mut() {
            if let Kind::File(bytes) = &mut inode.kind {
                let taken = bytes.lose_power(chance.as_mut())?;
                loss.writes += taken.writes;
                loss.bytes += taken.bytes;
                loss.torn += taken.torn;
            }
        }
        Ok(loss)
    }

    fn undo_names(&mut self, kept: usize) {
        while self.journal.len() > kept {
            let Some(change) = self.journal.pop_back() else { return };
            for Binding { directory, name, before } in change.into_iter().rev() {
                let after = self.bind(directory, &name, before);
                self.unpin(before);
                if let Some(after) = after {
                    self.collect(after);
                }
            }
        }
    }

    /// The length of all files together. A removed file counts only while it is open: a real journal commits when it needs the room.
    pub(super) fn used_bytes(&self) -> u64 {
        let used = self.inodes.values().filter(|inode| inode.links > 0 || inode.handles > 0);
        used.map(Inode::length).sum()
    }

    pub(super) fn inode_count(&self) -> usize {
        self.inodes.len()
    }
}

impl Inode {
    fn new(kind: Kind, owner: Owner, now: SystemTime) -> Self {
        Self {
            kind,
            owner,
            modified: now,
            links: 0,
            table_links: 0,
            pins: 0,
            lookups: 0,
            handles: 0,
        }
    }

    pub(super) fn length(&self) -> u64 {
        match &self.kind {
            Kind::File(bytes) => bytes.length(),
            Kind::Directory(_) => 0,
        }
    }
}
