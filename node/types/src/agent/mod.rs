//! The [`Agent`] stands between the connection of a typed device and the cluster. [`ingest`] does its work for a single request.
//!
//! | file | part |
//! |---|---|
//! | `handle`, `queues` | what the connection calls, and the queues between it and the worker |
//! | `worker`, `publish` | make the requests to the cluster, one event or one batch of messages at a time |
//! | `claims` | the common topics that belong to other clients |
//! | `marks` | the entries of the session that are committed with each message |
//! | `uplink` | turns a message into what it says about the device and its children |
//! | `family`, `roster` | the connected children; those that exist, and their creation |
//! | `link`, `orders` | the session of the device or of a child, and its open commands and calls |
//! | `courier`, `encoder` | send commands, calls and desired properties, by a row or by the dialect |

mod claims;
mod courier;
mod encoder;
mod family;
mod handle;
mod hub;
mod ingest;
mod link;
mod marks;
mod orders;
mod publish;
mod queues;
mod roster;
mod uplink;
mod worker;

pub use handle::{Agent, Next};
pub use ingest::{ingest, read_named};
pub use marks::Marks;
pub use queues::{Downlink, End, Token};
pub use uplink::Verdict;
