//! A Modbus unit that the hub polls under a shelf, while clients change its setpoint and delete readings. [`Seen`] checks it.
//!
//! The notification of the sirens also names the unit's rule, so their check fails if the contact gets a shelved alarm.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use drover_core::documents::iso_time;
use drover_core::ids::LogTime;
use drover_core::message::Source;
use drover_core::readings::rollup::{DAY_MS, HOUR_MS};
use drover_proto::admin::{
    DeleteReadingsRequest, GetDeviceRequest, ListReadingsRequest, SummarizeReadingsRequest,
    UpdateTwinRequest,
};
use parking_lot::Mutex;
use serde_json::json;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::backend::{duration, timestamp, unix_ms};
use super::clock::Clock;
use super::plan::Plan;
use super::readback::log_of;
use super::routed;
use crate::modbus::Machine;
use crate::nodes::Nodes;
use crate::nodes::backend::Backend;
use crate::peers::until_ok;
use crate::promises::plant::{Deletion, LEVEL_KEPT_MAX, Level, Plant, Seen};

/// The name of the type, the host, the shelf and the rule.
pub(super) const NAME: &str = "guest-plc";
const UNIT: &str = "guest-plc~unit";
const LEVEL: &str = "level";
/// Longer than most failovers, so a new poller mostly finds a setpoint that is written already.
const SET_EVERY: Duration = Duration::from_secs(5);
/// A device has at most 1,000 corrections, which lasts for two hours.
const DELETE_EVERY: Duration = Duration::from_secs(8);
const CALL_TIMEOUT: Duration = Duration::from_secs(10);
/// Longer than the host's timeout and the pause after it.
const PATIENCE: Duration = Duration::from_mins(2);

/// Dropping this ends the machine and the clients.
pub(super) struct Polled {
    machine: Machine,
    deletions: Arc<Mutex<Vec<Deletion>>>,
    clients: JoinSet<()>,
    clock: Clock,
}

impl Polled {
    pub(super) async fn start(nodes: &Nodes, clock: Clock) -> anyhow::Result<Self> {
        let machine = Machine::start(routed::own_address(nodes)).await?;
        let (devices, now_ms) = (format!("deviceId = '{UNIT}'"), clock.unix_ms());
        let [start, end] =
            [now_ms - DAY_MS, now_ms + 29 * DAY_MS].map(|ms| iso_time(LogTime::new(ms)));
        // A node that knows the rule then also knows the shelf.
        let shelf = ("shelf", json!({ "devices": devices, "start": start, "end": end }));
        let rule = ("rule", json!({ "devices": devices, "when": "level >= 2" }));
        for (kind, document) in [shelf, rule].into_iter().chain(machine.definitions(NAME)) {
            nodes.admin().define(kind, NAME, &document.to_string()).await?;
        }
        let deletions = Arc::<Mutex<Vec<Deletion>>>::default();
        let mut clients = JoinSet::new();
        clients.spawn(change_setpoint(nodes.admin().backends()));
        clients.spawn(delete_levels(nodes.admin().backends(), clock, Arc::clone(&deletions)));
        Ok(Self { machine, deletions, clients, clock })
    }

    /// Call this after the faults, and before the streams are read. Afterwards the unit adds nothing to them.
    pub(super) async fn finish(self, plan: &Plan, nodes: &Nodes) -> anyhow::Result<Plant> {
        let Self { machine, deletions, mut clients, clock } = self;
        let before = machine.record().writes.len();
        until_ok("the Modbus unit is served", PATIENCE, async || {
            ensure!(machine.record().writes.len() > before, "no new setpoint is written");
            ensure!(!deletions.lock().is_empty(), "no deletion of readings has succeeded");
            Ok(())
        })
        .await?;
        clients.shutdown().await;
        let (record, backends) = (machine.stop().await, nodes.admin().backends());
        until_ok("the Modbus unit is disconnected", PATIENCE, async || {
            let request = GetDeviceRequest { id: UNIT.to_owned() };
            let unit = backends[0].devices.clone().get_device(request).await?.into_inner();
            ensure!(!unit.connected, "it is connected");
            Ok(())
        })
        .await?;
        let deletions = deletions.lock().clone();
        let mut seen = Seen { machine: record, deletions, ..Seen::default() };
        for message in log_of(nodes, plan.shard_of(UNIT)?, UNIT).await? {
            let mut values = message.application_properties.iter().map(|it| it.value.as_deref());
            if message.source == Source::Telemetry.name() {
                seen.polls.push((message.offset, serde_json::from_slice(&message.body)?));
            } else if values.any(|it| it == Some("raiseAlarm")) {
                seen.raised.push(serde_json::from_slice(&message.body)?);
            }
        }
        for backend in &backends {
            let read = async || Box::pin(levels(backend, clock)).await;
            seen.listed.push(until_ok("the unit's readings are read", PATIENCE, read).await?);
        }
        Ok(seen.check())
    }
}

/// Sets each value once, even if the outcome is unknown: a second patch would rightly cause a second write.
async fn change_setpoint(backends: Vec<Backend>) {
    for (round, value) in (2..u16::MAX).step_by(2).enumerate() {
        sleep(SET_EVERY).await;
        let request = UpdateTwinRequest {
            device_id: UNIT.to_owned(),
            desired: json!({ "limit": value }).to_string(),
            ..UpdateTwinRequest::default()
        };
        let mut client = backends[round % backends.len()].twins.clone();
        timeout(CALL_TIMEOUT, client.patch_twin(request)).await.ok();
    }
}

/// The periods of acknowledged deletions do not overlap, so none can hide the loss of another.
async fn delete_levels(backends: Vec<Backend>, clock: Clock, done: Arc<Mutex<Vec<Deletion>>>) {
    let (mut from_ms, mut node) = (clock.unix_ms(), 0);
    loop {
        sleep(DELETE_EVERY).await;
        let until_ms = clock.unix_ms();
        let request = DeleteReadingsRequest {
            device_id: UNIT.to_owned(),
            name: LEVEL.to_owned(),
            from: Some(timestamp(from_ms)),
            until: Some(timestamp(until_ms)),
            above: Some(f64::from(LEVEL_KEPT_MAX)),
            ..DeleteReadingsRequest::default()
        };
        node = (node + 1) % backends.len();
        let mut client = backends[node].history.clone();
        if let Ok(Ok(answer)) = timeout(CALL_TIMEOUT, client.delete_readings(request)).await
            && let Some(offset) = answer.into_inner().number
        {
            done.lock().push(Deletion { offset, times_ms: from_ms..until_ms });
            from_ms = until_ms;
        }
    }
}

/// The readings of `level` at one node. Fails if its hourly rollups have another number of them.
async fn levels(backend: &Backend, clock: Clock) -> anyhow::Result<Vec<Level>> {
    let [from, until] = [clock.unix_ms_at(0) / HOUR_MS - 1, clock.unix_ms() / HOUR_MS + 2]
        .map(|hour| Some(timestamp(hour * HOUR_MS)));
    let (mut client, mut levels) = (backend.readings.clone(), Vec::new());
    let mut request = ListReadingsRequest {
        device_id: UNIT.to_owned(),
        name: LEVEL.to_owned(),
        from,
        until,
        ..ListReadingsRequest::default()
    };
    loop {
        let page = client.list_readings(request.clone()).await?.into_inner();
        for reading in page.readings {
            let time_ms = unix_ms(&reading.time.context("a reading has no time")?);
            levels.push(Level { offset: reading.offset, time_ms, value: reading.value.parse()? });
        }
        if page.next_page_token.is_empty() {
            break;
        }
        request.page_token = page.next_page_token;
    }
    let request = SummarizeReadingsRequest {
        device_id: request.device_id,
        name: request.name,
        from,
        until,
        every: Some(duration(HOUR_MS)),
        ..SummarizeReadingsRequest::default()
    };
    let hours = client.summarize_readings(request).await?.into_inner().buckets;
    let (listed, charted) = (levels.len() as u64, hours.iter().map(|it| it.count).sum::<u64>());
    ensure!(listed == charted, "{listed} are listed, and the rollups have {charted}");
    Ok(levels)
}
