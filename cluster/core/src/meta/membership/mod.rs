//! Members of the cluster: who joins, who leaves, and which replicas move from one node to another.
//!
//! Part of the meta state. [`moves`](crate::moves) plans what moves next. The mover carries a move out: it changes the voters of
//! the shard's group first and notes the result here afterwards. Secrets of tokens are compared where a request comes in; here a
//! token is a name with an expiry.

mod apply;
mod change;
mod departures;
mod groups;
mod joins;
mod refusal;
mod replicas;
mod rotation;
#[cfg(test)]
mod search;
mod state;
#[cfg(test)]
mod tests;

pub(crate) use apply::apply;
pub use change::{Joining, MembershipChange, PlannedMove};
pub use joins::{MEMBERS_MAX, TOKENS_MAX};
pub use refusal::MembershipRefusal;
pub use state::{Departure, JoinToken, Joined, Membership, Move, PrivateKey, Rotation, Signer};
