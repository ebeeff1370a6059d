//! Measures fleet queries over 100,000 devices, with the index and without, and what the index costs a change of a twin.

use std::time::Duration;

use drover_proto::admin::{QueryDevicesRequest, UpdateTwinRequest};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use tokio::time::Instant;

use super::figures::System;
use super::hub::{SHARDS, start};
use super::{Row, Sitting, console, input};
use crate::fleet::Fleet;
use crate::nodes::Nodes;
use crate::nodes::backend::Backend;

const DEVICES: usize = 100_000;
/// Changes of twins, for each kind and each second of a run.
const CHANGES: usize = 2_500;
const CALLERS: usize = 64;
const BY_TAG: &str = "SELECT deviceId FROM devices WHERE tags.gateway = 'gateway-3'";
const BY_PROPERTY: &str =
    "SELECT deviceId FROM devices WHERE properties.desired.uplink = 'gateway-3'";

pub(super) async fn all(sitting: &mut Sitting) {
    if sitting.options.wants_any(&[Row::Queries, Row::Overview]) {
        let result = fleet(sitting).await;
        sitting.note("queries", result);
    }
}

/// The queries and the console share one fleet, because creating it takes longer than measuring.
async fn fleet(sitting: &mut Sitting) -> anyhow::Result<()> {
    let (mut nodes, fleet) = start(3, SHARDS).await?;
    let count = sitting.options.scaled(DEVICES);
    nodes.admin().create_with_twins(&fleet, 0..count, input::twin).await?;
    let result = console::overview(sitting, &nodes, &fleet, count).await;
    sitting.note("overview", result);
    queries(sitting, &nodes, &fleet).await?;
    nodes.check_alive()
}

async fn queries(sitting: &mut Sitting, nodes: &Nodes, fleet: &Fleet) -> anyhow::Result<()> {
    let backend = nodes.admin().backends().remove(0);
    let drover = System::Drover3;
    for (text, times, metric) in [
        (BY_TAG, 200, "by an indexed tag, 100 hits, p50 ms"),
        (BY_PROPERTY, 5, "by a property without an index, p50 ms"),
    ] {
        let mut took = Vec::new();
        for _ in 0..times {
            took.push(ask(&backend, text, input::DEVICES_PER_GATEWAY).await?.as_secs_f64() * 1e3);
        }
        took.sort_by(f64::total_cmp);
        sitting.add(Row::Queries, drover, metric, vec![took[took.len() / 2]]);
    }

    // Both write the same amount to the twin, but only tags are in the index.
    let changes =
        sitting.options.scaled(DEVICES.min(CHANGES * usize::from(sitting.options.seconds)));
    let (mut tags, mut desired) = (Vec::new(), Vec::new());
    for run in 0..sitting.options.repeats() {
        let value = |number: usize| format!(r#"{{"value":"{run}-{number}"}}"#);
        let before = cpu(nodes)?;
        change(&backend, fleet, 0..changes, |number| (value(number), String::new())).await?;
        let between = cpu(nodes)?;
        change(&backend, fleet, 0..changes, |number| (String::new(), value(number))).await?;
        let after = cpu(nodes)?;
        let us = |from: Duration, to: Duration| {
            to.saturating_sub(from).as_secs_f64() * 1e6 / changes as f64
        };
        tags.push(us(before, between));
        desired.push(us(between, after));
    }
    sitting.add(Row::Queries, drover, "CPU us a change of an indexed tag", tags);
    sitting.add(Row::Queries, drover, "CPU us a change of a desired property", desired);
    Ok(())
}

fn cpu(nodes: &Nodes) -> anyhow::Result<Duration> {
    Ok(nodes.usage()?.cpu)
}

/// Reads all pages of a query.
async fn ask(backend: &Backend, text: &str, expected: usize) -> anyhow::Result<Duration> {
    let begun = Instant::now();
    let (mut found, mut page_token) = (0, String::new());
    loop {
        let query = text.to_owned();
        let request =
            QueryDevicesRequest { query, page_size: 1000, page_token, ..Default::default() };
        let page = backend.queries.clone().query_devices(request).await?.into_inner();
        found += page.rows.len();
        page_token = page.next_page_token;
        if page_token.is_empty() {
            anyhow::ensure!(found == expected, "{text}: {found} devices, not {expected}");
            return Ok(begun.elapsed());
        }
    }
}

/// Merges tags and desired properties into twins, several at a time. An empty text changes nothing.
async fn change(
    backend: &Backend,
    fleet: &Fleet,
    devices: impl Iterator<Item = usize>,
    patch: impl Fn(usize) -> (String, String),
) -> anyhow::Result<()> {
    let calls = devices.map(|number| {
        let (tags, desired) = patch(number);
        let request =
            UpdateTwinRequest { device_id: fleet.id(number), tags, desired, ..Default::default() };
        let mut twins = backend.twins.clone();
        async move { twins.patch_twin(request).await }
    });
    stream::iter(calls).buffer_unordered(CALLERS).try_for_each(|_| async { Ok(()) }).await?;
    Ok(())
}
