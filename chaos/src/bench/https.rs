//! Measures telemetry by single HTTPS requests beside MQTT with one message in flight, both by TLS.

use super::figures::System;
use super::hub::{DEVICES, SHARDS, start};
use super::{Row, Sitting};
use crate::load::{Kind, closed, https};

const CONNECTIONS: usize = 100;

pub(super) const REQUESTS: &str = "a second, HTTPS";
pub(super) const MQTT: &str = "a second, MQTT by TLS, one in flight";

pub(super) async fn all(sitting: &mut Sitting) {
    if sitting.options.wants(Row::Https) {
        let result = telemetry(sitting).await;
        sitting.note("telemetry over HTTPS", result);
    }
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
