//! Load over AMQP: the closed loop of [`super::closed`] for telemetry.

use std::collections::BTreeMap;
use std::ops::Range;

use anyhow::{Context as _, bail, ensure};
use drover_core::mailbox::Settlement;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout, timeout_at};

use super::closed::{GRACE, Plan};
use super::report::{Report, Tally};
use super::{Sensor, idle};
use crate::amqp::connection::{Connection, Event, Handle};
use crate::amqp::hub;
use crate::fleet::Fleet;
use crate::mqtt::link::CONNECT_TIMEOUT;

/// Connects the devices 0 to `count` in order. Returns each connection with its link for telemetry.
pub async fn connect(fleet: &Fleet, count: usize) -> anyhow::Result<Vec<(Connection, Handle)>> {
    let connects = (0..count)
        .map(|number| async move { timeout(CONNECT_TIMEOUT, attach(fleet, number)).await? });
    stream::iter(connects).buffered(idle::PARALLEL).try_collect().await
}

async fn attach(fleet: &Fleet, number: usize) -> anyhow::Result<(Connection, Handle)> {
    let address = fleet.addresses[number % fleet.addresses.len()];
    let mut connection = hub::devices(fleet, [number], address).await?;
    let link = hub::attach_telemetry(&mut connection, &fleet.id(number));
    hub::until_credit(&mut connection, link).await?;
    Ok((connection, link))
}

/// Runs the devices 0 to `plan.connections` of `fleet` for the duration of the plan. Fails if a message is not accepted.
pub async fn run(fleet: &Fleet, plan: &Plan) -> anyhow::Result<Report> {
    let connections = connect(fleet, plan.connections).await?;
    let from = Instant::now() + plan.warm_up;
    let mut tasks = JoinSet::new();
    for (number, (connection, link)) in connections.into_iter().enumerate() {
        let (sensor, measured) = (Sensor::new(plan.payload, number), from..from + plan.duration);
        let sending = send(connection, link, sensor, plan.window.into(), measured);
        tasks.spawn(timeout_at(from + plan.duration + GRACE, sending));
    }
    let mut total = Tally::new();
    while let Some(joined) = tasks.join_next().await {
        total.merge(&joined?.context("messages have no answer")??);
    }
    Ok(total.report(plan.duration, Vec::new()))
}

/// Keeps `window` messages in flight, and counts those that are accepted in the `measured` time.
async fn send(
    mut connection: Connection,
    link: Handle,
    mut sensor: Sensor,
    window: usize,
    measured: Range<Instant>,
) -> anyhow::Result<Tally> {
    let (mut tally, mut sent_at, mut now) = (Tally::new(), BTreeMap::new(), Instant::now());
    while now < measured.end || !sent_at.is_empty() {
        while now < measured.end && sent_at.len() < window && connection.has_credit(link) {
            sent_at.insert(hub::send(&mut connection, link, &[], sensor.next_body()), now);
        }
        connection.exchange().await?;
        now = Instant::now();
        while let Some(event) = connection.arrived()? {
            let Event::Settled(ids, outcome) = event else { bail!("a device got {event:?}") };
            ensure!(outcome == Ok(Settlement::Complete), "a message got {outcome:?}");
            for sent in ids.filter_map(|id| sent_at.remove(&id)) {
                if measured.contains(&now) {
                    tally.record(now - sent);
                }
            }
        }
    }
    Ok(tally)
}
