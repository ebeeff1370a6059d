//! The load generator: it measures how fast a broker acknowledges, and at what cost.
//!
//! The closed loop ([`closed`]) measures the highest throughput: each connection keeps a window full. The open loop ([`open`])
//! measures latency at a fixed rate, counted from when a message should have been sent. [`idle`] only connects, and [`herd`]
//! reconnects. [`amqp`] uses AMQP, [`https`] sends single requests, and [`downloads`] fetches files. [`commands`] and [`methods`] act as back ends for
//! [`recipients`]. [`steady`] keeps sending while the cluster changes, and [`paced`] is a large fleet that sends
//! now and then. [`crowd`] changes its rate. [`subscribers`] count what a broker delivers. [`browser`] calls as the console does.
//! The devices of [`field`] also time out, back off and resend, and [`processes`] runs many of them.
//!
//! The generator runs on one thread, beside the nodes that it measures. Downloads have a second one.

pub mod amqp;
mod binary;
pub mod browser;
pub mod closed;
pub mod commands;
pub mod crowd;
pub mod downloads;
pub mod field;
pub mod herd;
pub mod https;
pub mod idle;
pub mod methods;
pub mod open;
pub mod paced;
pub(crate) mod payload;
pub mod processes;
pub mod reads;
pub mod recipients;
pub mod report;
mod request;
pub mod steady;
pub mod subscribers;

pub use payload::Payload;
pub(crate) use payload::Sensor;
pub use report::Report;
pub use request::Kind;
