//! Takes committed messages to subscribers. A subscription is a filter and a position in a stream, never a durable queue.
//!
//! | file | does |
//! |---|---|
//! | `feed` | follows one shard for all subscribers of this node, and matches each topic once |
//! | `inbox` | a bounded queue from the feeds to one subscriber |
//! | `track` | a subscriber's position in one shard: catching up, retained messages |
//! | `subscriber` | turns messages into deliveries; subscribes, saves checkpoints, resumes |
//! | `window` | packet ids and open deliveries |
//! | `group` | the member's side of a shared subscription |
//! | `allowance` | limits what the subscriptions of a user or a device cost |
//! | `filter`, `matching`, `item` | filters, their search, and messages as subscribers share them |
//! | `statistics` | `$SYS/broker/…` |
//! | [`hub_topics`] | `$drover/devices/…` |

mod allowance;
mod feed;
mod filter;
mod group;
pub mod hub_topics;
mod inbox;
mod item;
mod matching;
mod retry;
mod statistics;
mod subscriber;
mod track;
mod window;

pub use drover_cluster::wire::subscription::Options;
pub use feed::Feeds;
pub use filter::{Reason, plain_filter};
pub use subscriber::{Delivery, End, Output, Subscriber, Terms};
