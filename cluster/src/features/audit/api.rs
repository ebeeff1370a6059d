//! Methods of the [`Cluster`] handle that read the audit log, and the earlier versions of definitions.

use drover_core::audit::{Page, Version};
use drover_core::definitions::Kind;
use drover_core::ids::ShardId;

use super::reads::{ListVersions, ReadAudit};
use crate::error::{Error, check_limit};
use crate::hub::cluster::Cluster;

/// A search returns a page that is not full after this many reads of each shard.
const ROUNDS_MAX: usize = 4;

impl Cluster {
    /// A page of the whole log. It includes every change that was acknowledged before the first page was requested (P10).
    ///
    /// Fails if a shard has no leader.
    pub async fn audit_log(&self, mut read: ReadAudit) -> Result<Page, Error> {
        let limit = check_limit(read.limit)? as usize;
        self.prepare_read(read.is_first).await?;
        let mut entries = Vec::new();
        for _ in 0..ROUNDS_MAX {
            let pages = self.read_all(read.clone()).await?.into_iter().map(|(_, page)| page);
            let page = Page::merge(pages.collect(), limit - entries.len());
            entries.extend(page.entries);
            read.before = page.next;
            if read.before.is_none() || entries.len() == limit {
                break;
            }
        }
        Ok(Page { entries, next: read.before })
    }

    /// The same for one shard.
    pub async fn audit_log_of(&self, shard: ShardId, read: ReadAudit) -> Result<Page, Error> {
        check_limit(read.limit)?;
        self.prepare_read(shard == ShardId::FIRST && read.is_first).await?;
        self.read(shard, read).await
    }

    /// The earlier versions of a definition, which may be deleted, the newest first. Only the version that `wanted` means and
    /// the one that followed it have their documents.
    pub async fn versions(
        &self,
        kind: Kind,
        name: &str,
        wanted: Option<u64>,
    ) -> Result<Vec<Version>, Error> {
        self.relay_audit().await?;
        self.read(ShardId::FIRST, ListVersions { kind, name: name.to_owned(), wanted }).await
    }

    async fn prepare_read(&self, is_first_page: bool) -> Result<(), Error> {
        self.check_unscoped()?;
        if is_first_page { self.settle_audit().await } else { Ok(()) }
    }
}
