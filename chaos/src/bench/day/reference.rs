//! The reference for the cost of a message: mosquitto with PostgreSQL.

use std::fmt::Write as _;
use std::net::SocketAddr;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context as _, bail};
use serde_json::Value;
use tokio::io::AsyncWriteExt as _;
use tokio::time::Instant;

use super::meter::{Plan, Values};
use crate::bench::compare::CPU;
use crate::fleet::Fleet;
use crate::mqtt::codec::{Packet, put_puback};
use crate::mqtt::link::Link;
use crate::peers::{mosquitto, postgres};

const SCHEMA: &str = "CREATE TABLE readings (device text, time timestamptz, temperature float8, \
    humidity float8, pressure float8, battery float8); CREATE INDEX ON readings (device, time);\n";
const COLUMNS: [&str; 5] = ["time", "temperature", "humidity", "pressure", "battery"];
const COPY_EVERY: Duration = Duration::from_secs(1);

/// This process forwards the messages from mosquitto to PostgreSQL. Its CPU time does not count.
pub(super) async fn broker_and_database(plan: Plan) -> anyhow::Result<Values> {
    let (broker, database) = (mosquitto::start().await?, postgres::start_with(&[]).await?);
    let fleet = Fleet::broker(broker.addresses.clone());
    let mut link = fleet.connect(plan.devices).await?;
    link.subscribe("#", 1).await?;
    let counters = async || {
        let cpu = broker.usage()?.cpu + database.cpu_with_children()?;
        anyhow::Ok(Values::from([(CPU, cpu.as_secs_f64() * 1e6)]))
    };
    tokio::select! {
        values = plan.run(&fleet, counters) => values,
        Err(error) = forward(link, database.addresses[0]) => Err(error),
    }
}

/// Runs until it fails.
async fn forward(mut link: Link, database: SocketAddr) -> anyhow::Result<()> {
    let mut psql = postgres::program("psql")?
        .args(["--no-psqlrc", "--quiet", "--set=ON_ERROR_STOP=1"])
        .arg(format!("postgresql://postgres@{database}"))
        .stdin(Stdio::piped())
        .kill_on_drop(true)
        .spawn()?;
    let mut input = psql.stdin.take().context("psql has no input")?;
    input.write_all(SCHEMA.as_bytes()).await?;
    loop {
        let (mut copy, begun) = ("COPY readings FROM STDIN CSV;\n".to_owned(), Instant::now());
        while begun.elapsed() < COPY_EVERY {
            let Packet::Publish { topic, payload, id: Some(id), .. } = link.next().await? else {
                bail!("expected a message at QoS 1");
            };
            let body: Value = serde_json::from_slice(&payload)?;
            let fields = COLUMNS.map(|column| body[column].to_string()).join(",");
            writeln!(copy, "{},{fields}", String::from_utf8_lossy(&topic))?;
            put_puback(&mut link.out, id);
            link.flush().await?;
        }
        copy.push_str("\\.\n");
        input.write_all(copy.as_bytes()).await.context("psql has ended")?;
    }
}
