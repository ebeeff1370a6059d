//! Reads of the progress of consumers, and of their dead letters.

use drover_core::change::DeadLetter;
use drover_core::definitions::{Kind, Receiver};
use drover_core::ids::Offset;
use minicbor::{Decode, Encode};

use super::view::{Read, ReadError, ShardView};
use crate::shard::consumer_states::RULES;
use crate::storage::{audit, consumers, dead_letters, state};
use crate::wire;
use crate::wire::consumer::ConsumerSummary;

/// The position of the consumer with this name.
#[derive(Debug, Clone, Encode, Decode)]
#[cbor(transparent)]
pub(crate) struct GetConsumer(#[n(0)] pub(crate) String);

impl Read for GetConsumer {
    type Answer = ConsumerSummary;

    fn run(&self, view: &ShardView<'_>) -> Result<ConsumerSummary, ReadError> {
        let (name, states) = (self.0.as_str(), &view.shared.consumer_states);
        let stream = state::stream(view.store, view.shard)?;
        let end = if consumers::reads_audit(name) {
            wire::audit::offset(audit::head(view.store, view.shard)?.last + 1)
        } else {
            stream.next
        };
        // All rules share one position.
        let is_rule = name.starts_with(Kind::Rule.name());
        let mut state = states.get(view.shard, if is_rule { RULES } else { name });
        states.add_skip(view.shard, name, &mut state);
        let next = if is_rule {
            stream.rules.next.unwrap_or(end).max(state.delays.end()).min(end)
        } else if is_built_in(view, name) {
            end
        } else {
            consumers::next(view.store, view.shard, name)?
        };
        let backlog = if consumers::reads_audit(name) {
            let [next, end] = [next, end].map(wire::audit::number).map(Offset::new);
            audit::head(view.store, view.shard)?.jumps.unwrap_or_default().count(next..end)
        } else {
            stream.jumps().count(next..end)
        };
        Ok(ConsumerSummary { next, end, state, backlog })
    }
}

/// Whether this is the cursor of a route to the built-in endpoint. A message is there as soon as it is stored.
fn is_built_in(view: &ShardView<'_>, cursor: &str) -> bool {
    let name = cursor.split('/').nth(1).unwrap_or_default();
    let definition = view.shared.groups.definitions().get(Kind::Route, name);
    definition.is_some_and(|it| it.route().is_some_and(|route| route.receiver == Receiver::BuiltIn))
}

#[derive(Debug, Encode, Decode)]
pub(crate) struct ListDeadLetters {
    #[n(0)]
    pub(crate) consumer: String,
    #[n(1)]
    pub(crate) from: Offset,
    #[n(2)]
    pub(crate) limit: u32,
}

impl Read for ListDeadLetters {
    type Answer = Vec<DeadLetter>;

    fn run(&self, view: &ShardView<'_>) -> Result<Self::Answer, ReadError> {
        let from = state::stream(view.store, view.shard)?.first.max(self.from);
        Ok(dead_letters::page(view.store, view.shard, &self.consumer, from, self.limit as usize)?)
    }
}
