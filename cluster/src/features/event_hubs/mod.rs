//! The built-in endpoint for clients of Event Hubs: its events, and the leases of their readers.

mod api;
mod lease;
pub(crate) mod reads;
mod routing;
mod state;

pub use api::{BuiltInEndpoint, EventPage, Mark};
pub use lease::Lease;
pub use state::{Access, Denial};
