//! The HTTP server of a node: TLS, HTTP/1.1, limits, and the page at `/`.
//!
//! Other modules pass in their routes, such as `mqtt` for MQTT over WebSocket. HTTP/2 is not offered: no device needs
//! it, and without it there are no HTTP/2 floods (S-27).

mod api_reads;
mod connection;
mod landing_page;
mod listener;
mod registrations;
mod timer;

pub(crate) use connection::Connection;
pub use landing_page::{Endpoints, landing_page};
pub use listener::{Limits, serve};
pub use registrations::registrations;
