//! A Modbus TCP host with one unit, which records what it has answered and what was written.
//!
//! Each read gives other values, so a stored poll shows which response it came from. The unit adds one to each setpoint, as a
//! person at its panel might. Otherwise the hub would skip a second write, because the register matches.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use anyhow::{Context as _, bail};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

const READ: u8 = 3;
pub(crate) const WRITE: u8 = 6;

/// It closes its port and its connections when it is dropped.
#[derive(Debug)]
pub struct Machine {
    address: SocketAddr,
    record: Arc<Mutex<Record>>,
    serving: JoinSet<()>,
}

/// What a [`Machine`] has done.
#[derive(Debug, Clone, Default)]
pub struct Record {
    /// The register `limit` at each read.
    pub limits: Vec<u16>,
    pub writes: Vec<u16>,
}

impl Record {
    /// The body of a poll that got the read with this number.
    pub fn body(&self, read: usize) -> Option<Value> {
        Some(json!({ "limit": self.limits.get(read)?, "read": read, "level": read % 4 }))
    }

    fn read(&mut self) -> Vec<u8> {
        let read = self.limits.len() as u32;
        let limit = self.writes.last().map_or(0, |written| written.wrapping_add(1));
        self.limits.push(limit);
        [&limit.to_be_bytes()[..], &read.to_be_bytes(), &[0, (read % 4) as u8]].concat()
    }
}

impl Machine {
    pub async fn start(address: IpAddr) -> anyhow::Result<Self> {
        let listener = TcpListener::bind((address, 0)).await.context("a port for Modbus")?;
        let (address, record) = (listener.local_addr()?, Arc::<Mutex<Record>>::default());
        let (mut serving, shared) = (JoinSet::new(), Arc::clone(&record));
        serving.spawn(async move {
            // A node that is paused or cut off keeps its connection while the next leader dials.
            let mut connections = JoinSet::new();
            while let Ok((stream, _)) = listener.accept().await {
                let record = Arc::clone(&shared);
                connections.spawn(async move {
                    let write = |value| record.lock().writes.push(value);
                    serve(stream, || record.lock().read(), write).await
                });
            }
        });
        Ok(Self { address, record, serving })
    }

    /// The kind and the document of two definitions, both for `name`: a device type, and a host with the unit `unit`.
    pub fn definitions(&self, name: &str) -> [(&'static str, Value); 2] {
        let registers = json!({
            "limit": { "holding": 0, "type": "uint16", "write": WRITE },
            "read": { "holding": 1, "type": "uint32" },
            "level": { "holding": 3, "type": "uint16" },
        });
        let kind = json!({ "modbus": { "base": 0, "order": "ABCD", "registers": registers } });
        let units = json!({ "unit": { "id": 1, "type": name, "every": "1s" } });
        // After a timeout, a poller may repeat its own write. No fault lasts this long.
        let host = json!({ "address": self.address.to_string(), "timeout": "60s", "units": units });
        [("device-type", kind), ("modbus-host", host)]
    }

    pub fn record(&self) -> Record {
        self.record.lock().clone()
    }

    /// Returns the record once no new request can arrive.
    pub async fn stop(mut self) -> Record {
        self.serving.shutdown().await;
        self.record()
    }
}

/// Answers reads of holding registers, and writes of register 0, until the connection ends. `read` returns all registers.
///
/// Both functions have requests of 12 bytes: a header of seven, the function, an address, and a count or a value.
pub(crate) async fn serve(
    mut stream: TcpStream,
    read: impl Fn() -> Vec<u8>,
    write: impl Fn(u16),
) -> anyhow::Result<()> {
    stream.set_nodelay(true)?;
    let mut request = [0_u8; 12];
    loop {
        stream.read_exact(&mut request).await?;
        let word = |at: usize| u16::from_be_bytes([request[at], request[at + 1]]);
        let response = match (request[7], usize::from(word(8))) {
            (READ, first) => {
                let all = read();
                let wanted = 2 * first..2 * (first + usize::from(word(10)));
                let data = all.get(wanted).context("a read beyond the map")?;
                let length = u8::try_from(data.len())?;
                [&request[..4], &[0, length + 3, request[6], READ, length][..], data].concat()
            }
            (WRITE, 0) => {
                write(word(10));
                request.to_vec()
            }
            (function, address) => bail!("function {function} at address {address}"),
        };
        stream.write_all(&response).await?;
    }
}
