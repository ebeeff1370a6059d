//! A run of the task that computes assets (decision 105).

use minicbor::{Decode, Encode};

use super::{ShardOperation, Transaction};
use crate::ids::{DeviceId, FamilyHash};
use crate::operations::KeepAsset;
use crate::refusal::Refusal;
use crate::stream::Stream;

/// Changes assets of one shard, unless another run has come first. So each result is stored once.
#[derive(Debug, Clone, PartialEq, Encode, Decode)]
pub struct RunAssets {
    /// The number of runs before it.
    #[n(0)]
    pub runs: u64,
    #[n(1)]
    pub changes: Vec<(DeviceId, KeepAsset)>,
    /// The assets that are silent because of the hub. Their timers on absence are postponed (P12).
    #[n(2)]
    pub held: Vec<FamilyHash>,
}

impl ShardOperation for RunAssets {
    type Answer = ();

    fn apply<'a>(
        &'a self,
        stream: &mut Stream,
        transaction: &mut Transaction<'a>,
    ) -> Result<(), Refusal> {
        if stream.assets.unwrap_or_default().runs != self.runs {
            return Err(Refusal::HistoryChanged);
        }
        stream.assets.get_or_insert_default().runs = self.runs.wrapping_add(1);
        for family in &self.held {
            stream.outages.get_or_insert_default().hold(*family, transaction.at);
        }
        for (id, change) in &self.changes {
            transaction.follow(id, change.clone());
        }
        Ok(())
    }
}
