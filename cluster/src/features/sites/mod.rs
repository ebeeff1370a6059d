//! Sites: what the two ends of an uplink need of their clusters (decision 137). The package `drover-sites` has both ends.

mod api;
pub(super) mod reads;
mod tasks;

pub use self::api::uplink_reader;
pub use self::reads::{UplinkState, Waiting, Work};
pub(super) use self::tasks::start;
