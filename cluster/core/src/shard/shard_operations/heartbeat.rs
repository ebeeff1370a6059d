//! The heartbeat of a shard, whose absence shows its [outages](crate::outages).

use minicbor::{Decode, Encode};

use super::{ShardOperation, Transaction};
use crate::ids::FamilyHash;
use crate::refusal::Refusal;
use crate::stream::Stream;

/// A full disk must refuse it, as it refuses messages.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum Heartbeat {
    #[n(0)]
    Regular,
    /// The devices of that node are not heard until they reconnect.
    #[n(1)]
    NodeFailed,
    /// No timer needs further ones.
    #[n(2)]
    Last,
    /// Devices refuse the hub's certificate, or a node lags or delays logins. The outage lasts until the next heartbeat of another kind.
    #[n(3)]
    LockedOut,
    /// The results of these assets are overdue.
    #[n(4)]
    GracePeriod(#[n(0)] Vec<FamilyHash>),
}

impl ShardOperation for Heartbeat {
    type Answer = ();

    fn apply<'a>(
        &'a self,
        stream: &mut Stream,
        transaction: &mut Transaction<'a>,
    ) -> Result<(), Refusal> {
        let (outages, at) = (stream.outages.get_or_insert_default(), transaction.at);
        outages.heard = (*self != Self::Last).then_some(at);
        outages.forget_old_holds(at);
        match self {
            Self::Regular | Self::LockedOut => {}
            Self::NodeFailed => outages.add(at..at),
            Self::Last => outages.holds = None,
            Self::GracePeriod(families) => {
                for family in families {
                    outages.hold(*family, at);
                }
            }
        }
        let is_locked_out = *self == Self::LockedOut;
        outages.locked_out = is_locked_out.then_some(outages.locked_out.unwrap_or(at));
        Ok(())
    }
}
