//! The clients of the tests: a device over MQTT and a back end over gRPC.

mod admin;
pub mod broker;
mod device;
mod json;

use std::time::Duration;

use anyhow::{Context, Result};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::time::timeout;

pub use admin::Admin;
pub use device::{Device, Login, Received};
pub use json::number;

/// The host name in the nodes' certificate.
pub const HOST: &str = "localhost";
/// Time for the hub to answer a request.
pub const ANSWER_TIMEOUT: Duration = Duration::from_secs(20);

/// Splits `device/module`. The module is empty for a device itself.
fn names(id: &str) -> (String, String) {
    let (device, module) = id.split_once('/').unwrap_or((id, ""));
    (device.to_owned(), module.to_owned())
}

/// Sends `begun` and nothing more, and waits until the hub closes the connection.
pub async fn until_closed(
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    begun: &[u8],
) -> Result<()> {
    stream.write_all(begun).await?;
    stream.flush().await?;
    // An error also means that the connection has ended.
    let ended = timeout(ANSWER_TIMEOUT, stream.read_to_end(&mut Vec::new())).await;
    ended.map(drop).context("the hub does not close the connection")
}
