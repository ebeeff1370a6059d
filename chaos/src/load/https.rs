//! Telemetry by single requests: each connection is kept, and has one request in flight.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use futures::future::try_join_all;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::Instant;
use tokio_rustls::client::TlsStream;

use super::report::{Report, Tally};
use super::{Payload, Sensor};
use crate::fleet::{Credentials, Fleet};
use crate::sas;

/// Load before the measurement, while caches fill and leaders settle.
const WARM_UP: Duration = Duration::from_secs(1);

/// Runs the devices 0 to `connections` of `fleet`, whose addresses are those of HTTPS.
pub async fn run(fleet: &Fleet, connections: usize, duration: Duration) -> anyhow::Result<Report> {
    // Handshakes and first logins are not measured, however long they take.
    let connect = async |number: usize| {
        let address = fleet.addresses[number % fleet.addresses.len()];
        let mut connection = Connection::open(fleet, number, address).await?;
        let mut sensor = Sensor::new(Payload::default(), number);
        connection.send(sensor.next_body()).await?;
        anyhow::Ok((connection, sensor))
    };
    let connections = try_join_all((0..connections).map(connect)).await?;
    let from = Instant::now() + WARM_UP;
    let run = |(it, sensor): (Connection, Sensor)| it.run(sensor, from, from + duration);
    let mut tasks: JoinSet<_> = connections.into_iter().map(run).collect();
    let (mut total, mut failed) = (Tally::new(), Vec::new());
    while let Some(joined) = tasks.join_next().await {
        match joined.context("a connection's task panicked")? {
            Ok(tally) => total.merge(&tally),
            Err(error) => failed.push(format!("{error:#}")),
        }
    }
    Ok(total.report(duration, failed))
}

/// The request line and the headers that all requests of a device share.
fn head(fleet: &Fleet, number: usize) -> anyhow::Result<String> {
    let Credentials::Sas { host, key } = &fleet.credentials else {
        anyhow::bail!("the devices have no keys");
    };
    let id = fleet.id(number);
    let token = sas::token(&format!("{host}/devices/{id}"), key, None)?;
    Ok(format!(
        "POST /devices/{id}/messages/events?api-version=2021-04-12 HTTP/1.1\r\nHost: {host}\r\n\
         Authorization: {token}\r\n"
    ))
}

pub(super) struct Connection {
    stream: BufReader<TlsStream<TcpStream>>,
    head: String,
}

impl Connection {
    pub(super) async fn open(
        fleet: &Fleet,
        number: usize,
        address: SocketAddr,
    ) -> anyhow::Result<Self> {
        let tls = fleet.tls.as_ref().context("devices use HTTPS by TLS only")?;
        Ok(Self { stream: BufReader::new(tls.connect(address).await?), head: head(fleet, number)? })
    }

    /// Counts the requests that are answered between the two times, as the MQTT load does.
    async fn run(
        mut self,
        mut sensor: Sensor,
        from: Instant,
        until: Instant,
    ) -> anyhow::Result<Tally> {
        let mut tally = Tally::new();
        loop {
            let begun = Instant::now();
            self.send(sensor.next_body()).await?;
            let now = Instant::now();
            if now >= until {
                return Ok(tally);
            }
            if now >= from {
                tally.record(now - begun);
            }
        }
    }

    pub(super) async fn send(&mut self, body: &[u8]) -> anyhow::Result<()> {
        let Self { stream, head } = self;
        let head = format!("{head}Content-Length: {}\r\n\r\n", body.len());
        stream.write_all(&[head.as_bytes(), body].concat()).await?;
        stream.flush().await?;
        let mut line = String::new();
        stream.read_line(&mut line).await?;
        ensure!(line.starts_with("HTTP/1.1 204 "), "the hub has answered {line:?}");
        // An answer without a body ends with an empty line.
        while line != "\r\n" {
            line.clear();
            ensure!(stream.read_line(&mut line).await? > 0, "the hub has closed the connection");
        }
        Ok(())
    }
}
