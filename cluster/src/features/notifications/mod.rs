//! Notifications: messages to people about alarms (decision 65). An alarm passes three parts:
//!
//! - [`calls`], at the leader of its shard, takes the steps of notifications when they are due. Each step is an event.
//!   For the alarm of a group, [`groups`] takes them at the shards of its devices.
//! - The consumer of the contact's route reads these events. Its sink is in [`hand_over`].
//! - [`digests`], at the leader of the first shard, joins the batches of all shards and sends the message.
//!
//! If a notification has a scope, [`scopes`] limits its messages to what that scope can read.

mod api;
mod calls;
mod details;
mod digest_queues;
mod digests;
mod groups;
pub(super) mod hand_over;
pub(super) mod reads;
mod scopes;

#[cfg(test)]
pub(crate) use details::own_messages;
pub use digest_queues::{MakeMessenger, Messenger};
