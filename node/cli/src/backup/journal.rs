//! Stores the journal of revocations in a target (decision 135). Only the cluster's code knows the content of its parts.

use std::collections::BTreeMap;

use bytes::Bytes;
use drover_base::encryption::KeyFile;
use futures::future::try_join_all;

use super::target::{Listed, Target};
use crate::Failure;

/// The folder of the journal, and its name in `RestoreFile`.
pub const JOURNAL: &str = "revocations";
const PART_BYTES_MAX: u64 = 64 << 20;
/// Parts that are read at the same time.
const TOGETHER: usize = 32;
/// The target and the maker of a backup have different clocks.
const MARGIN_MS: i64 = 24 * 3_600_000;

fn relative(name: &str) -> String {
    name[JOURNAL.len()..].trim_start_matches('/').to_owned()
}

/// The names of the parts in a folder of the journal.
pub async fn names(target: &Target, folder: &str) -> Result<Vec<String>, Failure> {
    target.require_folder().await?;
    let all = target.list(&format!("{JOURNAL}/{folder}")).await?;
    Ok(all.keys().map(|name| relative(name)).collect())
}

/// Parts need no lock: pruning removes only old ones. Like a schedule, this creates no folder.
pub async fn write(target: &Target, name: &str, content: Vec<u8>) -> Result<(), Failure> {
    target.require_folder().await?;
    target.prepare().await?;
    let name = format!("{JOURNAL}/{name}");
    target.put(&name, target.encrypt(&name, content)).await
}

/// All parts by name. One that no key opens is empty, unless `may_be_plain`.
pub async fn read(
    target: &Target,
    keys: Option<&KeyFile>,
    may_be_plain: bool,
) -> Result<Vec<(String, Bytes)>, Failure> {
    target.require_folder().await?;
    let names: Vec<String> = target.list(JOURNAL).await?.into_keys().collect();
    let mut parts = Vec::new();
    for batch in names.chunks(TOGETHER) {
        let reads: Vec<_> = batch.iter().map(|name| target.get(name, PART_BYTES_MAX)).collect();
        let found = try_join_all(reads).await?;
        for (name, stored) in batch.iter().zip(found) {
            let stored = stored.unwrap_or_default();
            let opened =
                keys.and_then(|it| it.keys().find_map(|key| key.decrypt(name, stored.to_vec())));
            let content = opened.map(Bytes::from).or(may_be_plain.then_some(stored));
            parts.push((relative(name), content.unwrap_or_default()));
        }
    }
    Ok(parts)
}

/// The parts that no backup since this time needs. The last one of each folder stays: its name shows where the journal begins.
pub(super) fn outdated(all: BTreeMap<String, Listed>, oldest_ms: u64) -> BTreeMap<String, Listed> {
    let (mut all, mut outdated) = (all.into_iter().peekable(), BTreeMap::new());
    while let Some((name, part)) = all.next() {
        let folder = name.trim_end_matches(|it: char| it != '/');
        let is_followed = all.peek().is_some_and(|(next, _)| next.starts_with(folder));
        if is_followed && part.written_ms + MARGIN_MS < oldest_ms.cast_signed() {
            outdated.insert(name, part);
        }
    }
    outdated
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pruning_keeps_the_parts_since_the_oldest_backup_and_the_last_of_each_shard() {
        let part = |(name, day): (&str, i64)| {
            (name.to_owned(), Listed { bytes: 0, written_ms: day * MARGIN_MS })
        };
        let all = [("0/1", 1), ("0/2", 9), ("0/3", 12), ("1/1", 1), ("1/2", 2)].map(part);
        let outdated = outdated(all.into(), 10 * MARGIN_MS.cast_unsigned());
        assert_eq!(outdated.into_keys().collect::<Vec<_>>(), ["0/1", "1/1"]);
    }
}
