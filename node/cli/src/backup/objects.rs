//! The objects of a backup: records are packed into them when a backup is written, and checked and unpacked when it is
//! read.
//!
//! An object has some megabytes: small enough to keep in memory and to send again, large enough that a bucket gets few
//! requests. It contains whole messages, each preceded by its length. It is compressed with zstd, then encrypted. Its
//! checksum is that of the stored bytes.

use std::io::{self, Read as _};

use bytes::{Buf as _, Bytes};
use drover_proto::admin::GroupRecords;
use prost::Message as _;

use super::manifest::{Group, Object, object_name, sum};
use super::progress::Progress;
use super::target::Target;
use crate::Failure;

/// An object is written as soon as it has this many bytes. It can be larger by one message.
const OBJECT_BYTES: usize = 4 << 20;
/// Bounds the memory for an object that was forged.
const UNPACKED_BYTES_MAX: u64 = 256 << 20;

/// Writes the objects of one group.
pub(super) struct Writer<'a> {
    target: &'a Target,
    progress: &'a Progress,
    backup: &'a str,
    shard: Option<u32>,
    gathered: Vec<u8>,
    pub(super) records: u64,
    written: Vec<Object>,
}

impl<'a> Writer<'a> {
    pub(super) fn new(
        target: &'a Target,
        backup: &'a str,
        shard: Option<u32>,
        progress: &'a Progress,
    ) -> Self {
        Self {
            target,
            progress,
            backup,
            shard,
            gathered: Vec::new(),
            records: 0,
            written: Vec::new(),
        }
    }

    pub(super) async fn add(&mut self, records: &GroupRecords) -> Result<(), Failure> {
        self.records += records.keys.len() as u64;
        records
            .encode_length_delimited(&mut self.gathered)
            .expect("a vector grows as far as it must");
        if self.gathered.len() >= OBJECT_BYTES { self.write().await } else { Ok(()) }
    }

    /// Writes the last object and returns all of them.
    pub(super) async fn finish(mut self) -> Result<Vec<Object>, Failure> {
        if !self.gathered.is_empty() {
            self.write().await?;
        }
        Ok(self.written)
    }

    async fn write(&mut self) -> Result<(), Failure> {
        let name = object_name(self.backup, self.shard, self.written.len());
        let packed = zstd::bulk::compress(
            &std::mem::take(&mut self.gathered),
            zstd::DEFAULT_COMPRESSION_LEVEL,
        );
        let bytes = self.target.encrypt(&name, packed.expect("the buffer fits any result"));
        let (length, sha256) = (bytes.len() as u64, sum(&bytes));
        self.target.put(&name, bytes).await?;
        self.progress.moved(length);
        self.written.push(Object { name, bytes: length, sha256 });
        Ok(())
    }
}

/// Reads the objects of one group in order. Fails if one is missing or does not match its checksum.
pub(super) struct Reader<'a> {
    target: &'a Target,
    progress: &'a Progress,
    group: &'a Group,
    next: usize,
    records: u64,
}

impl<'a> Reader<'a> {
    pub(super) fn new(target: &'a Target, group: &'a Group, progress: &'a Progress) -> Self {
        Self { target, progress, group, next: 0, records: 0 }
    }

    /// The messages of the next object; `None` after the last.
    pub(super) async fn next(&mut self) -> Result<Option<Vec<GroupRecords>>, Failure> {
        let Some(object) = self.group.objects.get(self.next) else {
            return if self.records == self.group.records {
                Ok(None)
            } else {
                let (found, named) = (self.records, self.group.records);
                Err(self.target.broken(&format!("a group has {found} records, not {named}")))
            };
        };
        self.next += 1;
        let (name, found) = (&object.name, read(self.target, object, self.progress).await?);
        let changed = || self.target.broken(&format!("{name} was changed: it cannot be decrypted"));
        let messages = decode(&self.target.decrypt(name, found.into()).ok_or_else(changed)?)
            .map_err(|error| self.target.broken(&format!("{name} cannot be read: {error}")))?;
        self.records += messages.iter().map(|message| message.keys.len() as u64).sum::<u64>();
        Ok(Some(messages))
    }
}

/// Fails if the object is missing or does not match its checksum.
async fn read(target: &Target, object: &Object, progress: &Progress) -> Result<Bytes, Failure> {
    let Object { name, bytes, sha256 } = object;
    let found = target.get(name, *bytes).await?;
    let found = found.ok_or_else(|| target.broken(&format!("{name} is missing")))?;
    if sum(&found) != *sha256 {
        let text = format!("{name} was changed or damaged: its SHA-256 does not match");
        return Err(target.broken(&text));
    }
    progress.moved(*bytes);
    Ok(found)
}

fn decode(packed: &[u8]) -> io::Result<Vec<GroupRecords>> {
    let mut bytes = Vec::new();
    zstd::Decoder::new(packed)?.take(UNPACKED_BYTES_MAX).read_to_end(&mut bytes)?;
    let (mut bytes, mut messages) = (Bytes::from(bytes), Vec::new());
    while bytes.has_remaining() {
        messages.push(GroupRecords::decode_length_delimited(&mut bytes)?);
    }
    Ok(messages)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message(number: u8, bytes: usize) -> GroupRecords {
        GroupRecords { table: 3, keys: vec![vec![number]], values: vec![vec![number; bytes]] }
    }

    async fn read_all(target: &Target, group: &Group) -> Result<Vec<GroupRecords>, String> {
        let progress = Progress::default();
        let mut reader = Reader::new(target, group, &progress);
        let mut messages = Vec::new();
        while let Some(found) = reader.next().await.map_err(|failure| failure.to_string())? {
            messages.extend(found);
        }
        Ok(messages)
    }

    #[tokio::test]
    async fn what_was_written_is_read_and_what_was_changed_is_named() {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let mut target = Target::open(folder.path().to_str().expect("text")).expect("a folder");
        target.key = Some(drover_base::encryption::Key::generate());
        let progress = Progress::default();
        let mut writer = Writer::new(&target, "b", Some(5), &progress);
        let messages = [message(1, OBJECT_BYTES / 2), message(2, OBJECT_BYTES), message(3, 7)];
        for message in &messages {
            writer.add(message).await.expect("room");
        }
        let records = writer.records;
        let objects = writer.finish().await.expect("room");
        assert_eq!(objects.len(), 2, "two messages make an object, the third another one");
        assert!(objects[0].bytes < 10_000, "it is compressed");
        let group =
            Group { shard: Some(5), further_shards: 0, term: 1, index: 1, records, objects };
        assert_eq!(read_all(&target, &group).await.as_deref(), Ok(&messages[..]));

        let second = folder.path().join("backups/b/shard-0005/000001");
        let mut bytes = std::fs::read(&second).expect("a file");
        bytes[3] ^= 1;
        std::fs::write(&second, &bytes).expect("writable");
        let refused = read_all(&target, &group).await.expect_err("a flipped bit");
        assert!(refused.contains("shard-0005/000001 was changed or damaged"), "{refused}");
        let mut forged = group.clone();
        forged.objects[1].sha256 = sum(&bytes);
        let refused = read_all(&target, &forged).await.expect_err("its checksum was changed too");
        assert!(refused.contains("it cannot be decrypted"), "{refused}");
        std::fs::remove_file(&second).expect("it is there");
        let refused = read_all(&target, &group).await.expect_err("no object");
        assert!(refused.contains("shard-0005/000001 is missing"), "{refused}");
        let fewer = Group { objects: group.objects[..1].to_vec(), ..group };
        read_all(&target, &fewer).await.expect_err("fewer records than were written");
    }
}
