//! The heartbeat of a shard, whose absence shows its [outages](crate::outages).

use minicbor::{Decode, Encode};

use super::{ShardOperation, Transaction};
use crate::refusal::Refusal;
use crate::stream::Stream;

/// A full disk must refuse it, as it refuses messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
pub enum Heartbeat {
    #[n(0)]
    Regular,
    /// The devices of that node are not heard until they reconnect.
    #[n(1)]
    NodeFailed,
    /// No timer needs further ones.
    #[n(2)]
    Last,
    /// Devices refuse the hub's certificate, or a node holds back devices of this shard. The outage lasts until the next heartbeat of another kind.
    #[n(3)]
    LockedOut,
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
        outages.locked_out = (*self == Self::LockedOut).then_some(outages.locked_out.unwrap_or(at));
        if *self == Self::NodeFailed {
            outages.add(at..at);
        }
        Ok(())
    }
}
