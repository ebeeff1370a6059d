//! Summaries: the method of the [`Cluster`] handle that reads hours, latest readings and alarms for SQL.

use drover_core::ids::ShardId;

use crate::error::Error;
use crate::hub::cluster::Cluster;
pub use crate::reads::summaries::{Entry, Place, ReadSummary, Summary, SummaryPage};

impl Cluster {
    /// One page of a shard. It may be empty although others follow. Linearizable.
    pub async fn summary(&self, shard: ShardId, read: ReadSummary) -> Result<SummaryPage, Error> {
        self.read(shard, read).await
    }
}
