//! Adds records to a shard's audit log that come without a change, and removes what exceeds the limits.

use minicbor::{Decode, Encode};

use super::{ShardFacts, ShardOperation, ShardWrite, Transaction};
use crate::audit::{AuditPosition, Category, Pending, VersionKey};
use crate::refusal::Refusal;
use crate::stream::Stream;

/// Records from the outbox of group 0, or of events that change nothing.
#[derive(Debug, Clone, PartialEq, Encode, Decode)]
pub struct AppendAudit {
    #[n(0)]
    pub records: Vec<Pending>,
}

impl ShardOperation for AppendAudit {
    type Answer = ();

    /// A full disk must not keep administrators from reading the log, or from making a backup. Both append first.
    fn facts(&self) -> ShardFacts<'_> {
        ShardFacts::FREES_ROOM
    }

    fn apply<'a>(
        &'a self,
        _: &mut Stream,
        transaction: &mut Transaction<'a>,
    ) -> Result<(), Refusal> {
        transaction.writes.extend(self.records.iter().map(ShardWrite::Audit));
        Ok(())
    }
}

/// Removes what the leader has planned. A repeat changes nothing.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct TrimAudit {
    /// Removes the records of a category from the first place to the second, both included.
    #[n(0)]
    pub ranges: Vec<(Category, AuditPosition, AuditPosition)>,
    /// The numbers of those records.
    #[n(1)]
    pub numbers: Vec<u64>,
    #[n(2)]
    pub versions: Vec<VersionKey>,
    /// The same as `ranges`, for the records of users. Those are not in `ranges`.
    #[n(3)]
    pub of_users: Option<Vec<(Category, AuditPosition, AuditPosition)>>,
}

impl ShardOperation for TrimAudit {
    type Answer = ();

    fn facts(&self) -> ShardFacts<'_> {
        ShardFacts::FREES_ROOM
    }

    fn apply<'a>(
        &'a self,
        _: &mut Stream,
        transaction: &mut Transaction<'a>,
    ) -> Result<(), Refusal> {
        transaction.writes.push(ShardWrite::TrimAudit(self));
        Ok(())
    }
}
