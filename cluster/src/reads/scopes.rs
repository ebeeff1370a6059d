//! The reads that say which identities a scope covers, and which ids it must not take.

use drover_core::definitions::Scope;
use drover_core::ids::{DeviceId, GenerationId, LogTime};
use drover_core::message::{Source, Sources};
use minicbor::{Decode, Encode};

use super::view::{Read, ReadError, ShardView};
use crate::storage::broker::Ledger;
use crate::storage::stream::{self, PageLimit};
use crate::storage::{at_length, state};

/// For each identity of one shard: its generation, if it exists and the scope covers it.
#[derive(Debug, Encode, Decode)]
pub(crate) struct Covered {
    #[n(0)]
    pub(crate) scope: Scope,
    #[n(1)]
    pub(crate) identities: Vec<DeviceId>,
}

impl Read for Covered {
    type Answer = Vec<Option<GenerationId>>;

    fn run(&self, view: &ShardView<'_>) -> Result<Self::Answer, ReadError> {
        let generation = |id: &DeviceId| -> Result<_, ReadError> {
            if !state::is_covered(view.store, view.shard, &self.scope, id)? {
                return Ok(None);
            }
            Ok(state::device(view.store, view.shard, id)?.map(|device| device.generation))
        };
        let all = || self.identities.iter().map(generation).collect();
        if self.identities.len() == 1 { all() } else { at_length(all) }
    }
}

/// Whether back ends have published on the topics of an id while it was free, as far as the shard still knows.
#[derive(Debug, Encode, Decode)]
#[cbor(transparent)]
pub(crate) struct AreTopicsUsed(#[n(0)] pub(crate) DeviceId);

impl Read for AreTopicsUsed {
    type Answer = bool;

    fn run(&self, view: &ShardView<'_>) -> Result<bool, ReadError> {
        let ever = LogTime::default()..state::stream(view.store, view.shard)?.at.plus_ms(1);
        let read = |source, after, messages| {
            let limit = PageLimit { messages, bytes: 1024 * 1024, sources: Sources::of(source) };
            at_length(|| {
                stream::history(view.store, view.shard, &self.0, ever.clone(), after, limit)
            })
        };
        // Earlier publications were meant for a former device with this id.
        let deleted = read(Source::Lifecycle, None, 1_000)?.last().map(|event| event.offset);
        Ok(!read(Source::Publications, deleted, 1)?.is_empty()
            || Ledger::new(&view.shared.storage, view.shard).has_retained_under(&self.0)?)
    }
}
