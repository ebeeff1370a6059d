//! The files of history and firmware in a target. All backups with the same key share them.
//!
//! A name contains the SHA-256 of its file. A file is stored in parts, which bounds memory and the duration of a request. Joined in
//! order, the parts of an unencrypted file are the original.

use std::collections::BTreeMap;

use drover_base::encryption::Key;
use drover_proto::admin::{BackupFile, FileData, RestoreFileResponse};
use futures::stream::{self, StreamExt as _, TryStreamExt as _};
use ring::digest::{Context, SHA256};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Response, Status, Streaming};

use super::progress::Progress;
use super::source::{self, Source};
use super::target::{Listed, Target};
use crate::Failure;
use crate::firmware::transfer::PART_BYTES;

pub(super) const FILES: &str = "files";
/// Files that are transferred at the same time. A node keeps each file of history in memory.
pub(super) const TOGETHER: usize = 8;

/// Files that a backup cannot provide, each with a sentence for people.
pub(super) type Lacking = BTreeMap<String, String>;

/// The folder of the files that are encrypted with the key of this id.
pub(super) fn folder(key: Option<&str>) -> String {
    format!("{FILES}/{}", key.unwrap_or("plain"))
}

fn folder_of(target: &Target) -> String {
    folder(target.key.as_ref().map(Key::id).as_deref())
}

/// The objects of a file, each with its size before encryption.
fn parts(target: &Target, name: &str, bytes: u64) -> impl Iterator<Item = (String, u64)> + use<> {
    let file = format!("{}/{name}", folder_of(target));
    let size = move |number: u64| PART_BYTES.min(bytes - number * PART_BYTES);
    (0..bytes.div_ceil(PART_BYTES)).map(move |number| (format!("{file}.{number:06}"), size(number)))
}

fn is_stored(target: &Target, stored: &BTreeMap<String, Listed>, file: &BackupFile) -> bool {
    parts(target, &file.name, file.bytes).all(|(part, bytes)| {
        stored.get(&part).is_some_and(|found| found.bytes == target.stored_bytes(bytes))
    })
}

fn is_named_by(name: &str, hash: Context) -> bool {
    name.contains(&hex::encode(hash.finish()))
}

/// Copies the files that the target does not have. Returns those of which the cluster has no intact copy either.
pub(super) async fn copy_new(
    source: &dyn Source,
    target: &Target,
    mut files: Vec<BackupFile>,
    progress: &Progress,
) -> Result<Lacking, Failure> {
    let stored = target.list(&folder_of(target)).await?;
    files.retain(|file| !is_stored(target, &stored, file));
    progress.expect(files.len(), "new files");
    let copies = stream::iter(files).map(|file| async move {
        let copied = source::with_retries(|| copy(source, target, &file, progress)).await;
        progress.one_done();
        match copied {
            Err(Failure::Call(status)) if status.code() == Code::DataLoss => Ok(Lacking::from([(
                file.name,
                format!("no node had an intact copy of {}", file.content),
            )])),
            copied => copied.map(|()| Lacking::new()),
        }
    });
    copies.buffer_unordered(TOGETHER).try_concat().await
}

/// The last part is written only if the hash is right, so later backups never rely on a wrong file.
async fn copy(
    source: &dyn Source,
    target: &Target,
    file: &BackupFile,
    progress: &Progress,
) -> Result<(), Failure> {
    let wrong = || Status::aborted(format!("the hub has sent a wrong copy of {}", file.name));
    let mut responses = source.copy_file(file.clone()).await?;
    let (mut hash, mut gathered, mut left) = (Context::new(&SHA256), Vec::new(), file.bytes);
    for (name, bytes) in parts(target, &file.name, file.bytes) {
        while (gathered.len() as u64) < bytes {
            gathered.append(&mut source::next(&mut responses).await?.ok_or_else(wrong)?.data);
        }
        let rest = gathered.split_off(bytes as usize);
        let part = std::mem::replace(&mut gathered, rest);
        hash.update(&part);
        left -= bytes;
        if left == 0 {
            // HTTP/2 servers limit how many streams a client may cancel, so this one is read to its end.
            let has_more = source::next(&mut responses).await?.is_some();
            if has_more || !is_named_by(&file.name, hash.clone()) {
                return Err(wrong().into());
            }
        }
        target.put(&name, target.encrypt(&name, part)).await?;
        progress.moved(target.stored_bytes(bytes));
    }
    Ok(())
}

/// Reads a file, and returns its damage. An error means that the target cannot be read.
pub(super) async fn read(
    target: &Target,
    name: &str,
    bytes: u64,
    receiver: Option<mpsc::Sender<FileData>>,
    progress: &Progress,
) -> Result<Option<String>, Failure> {
    let mut hash = Context::new(&SHA256);
    for (part, _) in parts(target, name, bytes) {
        let Some(stored) = target.get(&part, target.stored_bytes(PART_BYTES)).await? else {
            return Ok(Some(format!("{part} is missing")));
        };
        progress.moved(stored.len() as u64);
        let Some(data) = target.decrypt(&part, stored.into()) else {
            return Ok(Some(format!("{part} was changed or damaged")));
        };
        hash.update(&data);
        if let Some(receiver) = &receiver {
            // If the call has ended, its answer says why.
            receiver.send(FileData { name: name.to_owned(), data }).await.ok();
        }
    }
    let damaged = || format!("{}/{name}.* was changed or damaged", folder_of(target));
    Ok((!is_named_by(name, hash)).then(damaged))
}

/// Reads files, and returns those that are damaged or missing.
pub(super) async fn verify(
    target: &Target,
    files: &BTreeMap<String, u64>,
    progress: &Progress,
) -> Result<Lacking, Failure> {
    progress.expect(files.len(), "files");
    let checks = stream::iter(files).map(|(name, bytes)| async move {
        let damage = read(target, name, *bytes, None, progress).await?;
        progress.one_done();
        Ok::<_, Failure>(Lacking::from_iter(damage.map(|damage| (name.clone(), damage))))
    });
    checks.buffer_unordered(TOGETHER).try_concat().await
}

pub(super) type Parts = ReceiverStream<FileData>;
type Answer = Result<Response<Streaming<RestoreFileResponse>>, Status>;

/// Sends a file with `RestoreFile` or `RepairFile`. Success: it is durable in the cluster.
pub(super) async fn send<F: Future<Output = Answer>>(
    target: &Target,
    name: &str,
    bytes: u64,
    call: impl FnOnce(Parts) -> F,
    progress: &Progress,
) -> Result<(), Failure> {
    let (sender, parts) = mpsc::channel(1);
    let sent = async {
        let damage = read(target, name, bytes, Some(sender), progress).await?;
        damage.map_or(Ok(()), |damage| Err(target.broken(&damage)))
    };
    let answered = async {
        let answers: Vec<_> = call(parts.into()).await?.into_inner().try_collect().await?;
        let unconfirmed = || Failure::Failed(format!("the hub has not confirmed {name}"));
        if answers.is_empty() { Err(unconfirmed()) } else { Ok(()) }
    };
    futures::future::try_join(sent, answered).await?;
    progress.one_done();
    Ok(())
}
