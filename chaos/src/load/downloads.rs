//! Devices that download a file: each makes a connection with a full TLS handshake, and one request.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::ensure;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::time::Instant;

use crate::mqtt::link::Tls;
use crate::nodes::HOST;

/// Downloads under way. The sockets of more would hold gigabytes of the machine's memory.
const AT_ONCE: usize = 1_000;
const BUFFER_BYTES: usize = 16 * 1024;

#[derive(Clone)]
pub struct Plan {
    /// The servers, which take turns.
    pub addresses: Vec<SocketAddr>,
    pub tls: Tls,
    /// One for each device.
    pub paths: Vec<String>,
    /// The size of the file.
    pub bytes: u64,
    /// The least number of downloads.
    pub least: usize,
}

/// Downloads for one device after the other, until `beside` has ended and the plan's least number has begun. Returns the bytes a
/// second. The downloads have a thread of their own, so that they do not delay `beside`.
pub async fn run<T>(plan: Plan, beside: impl Future<Output = T>) -> anyhow::Result<(f64, T)> {
    let has_ended = Arc::new(AtomicBool::new(false));
    let flag = Arc::clone(&has_ended);
    let downloads = tokio::task::spawn_blocking(move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        runtime.block_on(all(&plan, &flag))
    });
    let result = beside.await;
    has_ended.store(true, Ordering::Relaxed);
    Ok((downloads.await??, result))
}

async fn all(plan: &Plan, has_ended: &AtomicBool) -> anyhow::Result<f64> {
    let (begun, tls) = (Instant::now(), plan.tls.without_resumption());
    let is_due = |number: &usize| *number < plan.least || !has_ended.load(Ordering::Relaxed);
    // Each download is a task. The futures of one task share its budget, and some would starve until their handshake times out.
    let download = async |number: usize| {
        let address = plan.addresses[number % plan.addresses.len()];
        let path = plan.paths[number % plan.paths.len()].clone();
        tokio::spawn(one(tls.clone(), address, path, plan.bytes)).await?
    };
    let downloads = stream::iter((0..).take_while(is_due)).map(download);
    let downloads = downloads.buffer_unordered(AT_ONCE.min(plan.paths.len()));
    let sizes: Vec<u64> = downloads.try_collect().await?;
    Ok(sizes.iter().sum::<u64>() as f64 / begun.elapsed().as_secs_f64())
}

/// Returns the bytes of the body.
async fn one(tls: Tls, address: SocketAddr, path: String, bytes: u64) -> anyhow::Result<u64> {
    let mut stream = BufReader::with_capacity(BUFFER_BYTES, tls.connect(address).await?);
    stream.write_all(format!("GET {path} HTTP/1.1\r\nHost: {HOST}\r\n\r\n").as_bytes()).await?;
    stream.flush().await?;
    let mut line = String::new();
    stream.read_line(&mut line).await?;
    ensure!(line.starts_with("HTTP/1.1 200 "), "the server has answered {line:?}");
    while line != "\r\n" {
        line.clear();
        ensure!(stream.read_line(&mut line).await? > 0, "the server has closed the connection");
    }
    let mut received = 0;
    while received < bytes {
        let length = stream.fill_buf().await?.len();
        ensure!(length > 0, "the file ends after {received} of {bytes} bytes");
        stream.consume(length);
        received += length as u64;
    }
    Ok(received)
}
