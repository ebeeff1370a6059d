//! Names a caller for the audit log.

use drover_core::audit::{Actor, ActorKind, Protocol};

use super::authorization::Caller;

/// The identity that a caller has proved. The id of a join token is no secret.
pub fn actor(caller: &Caller, address: impl ToString, protocol: Protocol) -> Actor {
    let (kind, name) = match caller {
        Caller::Policy { .. } => (ActorKind::Policy, caller.name()),
        Caller::User(_) => (ActorKind::User, caller.name()),
        Caller::Bootstrap => (ActorKind::Node, "bootstrap"),
        Caller::Joining { token } => (ActorKind::Node, token.as_str()),
        Caller::Anyone => (ActorKind::Anonymous, ""),
    };
    Actor::new(kind, name, address, protocol)
}
