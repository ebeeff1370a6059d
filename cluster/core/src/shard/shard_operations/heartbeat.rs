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
        if *self == Self::NodeFailed {
            outages.add(at..at);
        }
        Ok(())
    }
}
