//! The load generator: it measures how fast a broker acknowledges, and at what cost.
//!
//! The closed loop ([`closed`]) measures the highest throughput: each connection keeps a window full. The open loop ([`open`])
//! measures latency at a fixed rate, counted from when a message should have been sent. [`idle`] only connects, and [`herd`]
//! reconnects. [`amqp`] uses AMQP, and [`https`] sends single requests. [`commands`] and [`methods`] act as back ends for
//! [`recipients`]. [`paced`] is a large fleet that sends now and then. [`subscribers`] count what a broker delivers.
//! The devices of [`field`] also time out, back off and resend, and [`processes`] runs many of them.
//!
//! The generator runs on one thread, beside the nodes that it measures.

pub mod amqp;
pub mod closed;
pub mod commands;
pub mod field;
pub mod herd;
pub mod https;
pub mod idle;
pub mod methods;
pub mod open;
pub mod paced;
pub(crate) mod payload;
pub mod processes;
pub mod recipients;
pub mod report;
mod request;
pub mod subscribers;

pub use payload::Payload;
pub(crate) use payload::Sensor;
pub use report::Report;
pub use request::Kind;
