//! Measures telemetry by single HTTPS requests beside MQTT with one message in flight, both by TLS, and reads by JSON beside gRPC.

use futures::future::try_join_all;
use serde_json::json;

use super::figures::System;
use super::hub::{DEVICES, SHARDS, start};
use super::{Row, Sitting};
use crate::load::reads::{self, Caller};
use crate::load::{Kind, closed, https};

const CONNECTIONS: usize = 100;
const CALLERS: usize = 48;

pub(super) const REQUESTS: &str = "a second, HTTPS";
pub(super) const MQTT: &str = "a second, MQTT by TLS, one in flight";
pub(super) const JSON: &str = "twins read a second, JSON";
pub(super) const GRPC: &str = "twins read a second, gRPC";

pub(super) async fn all(sitting: &mut Sitting) {
    if sitting.options.wants(Row::Https) {
        let result = telemetry(sitting).await;
        sitting.note("telemetry over HTTPS", result);
    }
    if sitting.options.wants(Row::Json) {
        let result = twins(sitting).await;
        sitting.note("reads by JSON", result);
    }
}

async fn twins(sitting: &mut Sitting) -> anyhow::Result<()> {
    let (mut nodes, _) = start(3, SHARDS).await?;
    let fleet = nodes.fleet_https(DEVICES)?;
    let twin = |number: usize| {
        let tags = json!({ "site": "north", "kind": "pump", "serial": number });
        let desired = json!({ "speed": 5.5, "mode": "auto", "limits": { "low": 2, "high": 8 } });
        (tags.to_string(), desired.to_string())
    };
    nodes.admin().create_with_twins(&fleet, 0..CALLERS, twin).await?;
    let (mut by_grpc, mut by_json) = (Vec::new(), Vec::new());
    for _ in 0..sitting.options.repeats() {
        let duration = sitting.options.short_duration();
        let callers = (0..CALLERS).map(|number| Caller::by_grpc(&nodes, &fleet, number)).collect();
        by_grpc.push(reads::run(callers, duration).await?);
        let connecting = (0..CALLERS).map(|number| Caller::by_json(&nodes, &fleet, number));
        by_json.push(reads::run(try_join_all(connecting).await?, duration).await?);
    }
    sitting.add(Row::Json, System::Drover3, GRPC, by_grpc);
    sitting.add(Row::Json, System::Drover3, JSON, by_json);
    nodes.check_alive()
}

async fn telemetry(sitting: &mut Sitting) -> anyhow::Result<()> {
    let (mut nodes, fleet) = start(3, SHARDS).await?;
    nodes.admin().create_devices(&fleet, 0..CONNECTIONS).await?;
    let (by_mqtt, by_https) = (nodes.fleet_tls(DEVICES)?, nodes.fleet_https(DEVICES)?);
    let (mut requests, mut messages) = (Vec::new(), Vec::new());
    for _ in 0..sitting.options.repeats() {
        let duration = sitting.options.short_duration();
        let plan = closed::Plan::new(Kind::Telemetry, CONNECTIONS, 1, duration);
        for (rates, report) in [
            (&mut messages, closed::run(&by_mqtt, &plan).await?),
            (&mut requests, https::run(&by_https, CONNECTIONS, duration).await?),
        ] {
            anyhow::ensure!(report.failed_connections == 0 && report.acked > 0, "{report}");
            rates.push(report.per_second);
        }
    }
    sitting.add(Row::Https, System::Drover3, MQTT, messages);
    sitting.add(Row::Https, System::Drover3, REQUESTS, requests);
    nodes.check_alive()
}
