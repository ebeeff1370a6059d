//! Many subscribers: the deliveries of one publisher's messages, and the memory of idle devices.

use std::time::Duration;

use futures::{StreamExt as _, TryStreamExt as _, stream};
use tokio::time::sleep;

use super::clients::{PARALLEL, SESSIONS_PER_USER, back_end, sensors};
use crate::bench::figures::System;
use crate::bench::hub::{SETTLE, SHARDS, start};
use crate::bench::{Row, Sitting};
use crate::fleet::Fleet;
use crate::load::idle;
use crate::load::subscribers::Subscribers;
use crate::peers::mosquitto;

/// By the quality of service of the subscriptions.
pub(in crate::bench) const DELIVERED: [&str; 2] =
    ["deliveries a second, QoS 0", "deliveries a second, QoS 1"];
pub(in crate::bench) const IDLE: [&str; 3] = [IDLE_AZURE, IDLE_BARE, IDLE_FILTERS];
const IDLE_AZURE: &str = "KB a device, Azure's dialect";
const IDLE_BARE: &str = "KB a device, broker without filters";
const IDLE_FILTERS: &str = "KB a device, broker with three filters";

const TOPIC: &str = "news/all";
const WINDOW: u64 = 16;
const WARM_UP: Duration = Duration::from_secs(1);
/// The filters of a device, after its id. The first one also makes it listen for commands.
const FILTERS: [&str; 3] = ["set/#", "config/+", "firmware"];

pub(super) async fn broadcast(sitting: &mut Sitting, system: System) -> anyhow::Result<()> {
    let users = sitting.options.scaled(5_000).div_ceil(SESSIONS_PER_USER);
    for qos in [0, 1] {
        if system == System::Mosquitto {
            let peer = mosquitto::start().await?;
            let fleets = vec![Fleet::broker(peer.addresses.clone()); users];
            deliver(sitting, system, &fleets, qos).await?;
            continue;
        }
        let ((mut nodes, _), mut fleets) = (start(1, SHARDS).await?, Vec::new());
        for user in 0..users {
            fleets.push(back_end(&nodes, user).await?);
        }
        deliver(sitting, system, &fleets, qos).await?;
        nodes.check_alive()?;
    }
    Ok(())
}

/// Each fleet has the subscribers of one user.
async fn deliver(
    sitting: &mut Sitting,
    system: System,
    fleets: &[Fleet],
    qos: u8,
) -> anyhow::Result<()> {
    let (count, mut links) = (sitting.options.scaled(5_000), Vec::new());
    for (fleet, first) in fleets.iter().zip((0..count).step_by(SESSIONS_PER_USER)) {
        let (connected, _) =
            idle::connect(fleet, first..count.min(first + SESSIONS_PER_USER)).await?;
        links.extend(connected.into_iter().map(|(_, link)| link));
    }
    let mut subscribers = Subscribers::start(links, TOPIC, qos).await?;
    let (mut publisher, mut rates) = (fleets[0].connect(count).await?, Vec::new());
    subscribers.broadcast((&mut publisher, TOPIC), WINDOW, WARM_UP).await?;
    for _ in 0..sitting.options.repeats() {
        let duration = sitting.options.short_duration();
        rates.push(subscribers.broadcast((&mut publisher, TOPIC), WINDOW, duration).await?);
    }
    sitting.add(Row::Broadcast, system, DELIVERED[usize::from(qos)], rates);
    Ok(())
}

/// Each figure has a new cluster, because memory that was used and freed would hide the growth.
pub(super) async fn memory(sitting: &mut Sitting, metric: &'static str) -> anyhow::Result<()> {
    let count = sitting.options.scaled(10_000);
    let (mut nodes, mut fleet) = start(3, SHARDS).await?;
    if metric == IDLE_AZURE {
        nodes.admin().create_devices(&fleet, 0..count).await?;
    } else {
        fleet = sensors(&nodes, count).await?;
    }
    sleep(SETTLE).await;
    let before = nodes.usage()?.rss_bytes;
    let (mut links, _) = idle::connect(&fleet, 0..count).await?;
    if metric == IDLE_FILTERS {
        let subscribing = links.iter_mut().map(|(number, link)| {
            let id = fleet.id(*number);
            async move {
                for filter in FILTERS {
                    link.subscribe(&format!("{id}/{filter}"), 1).await?;
                }
                anyhow::Ok(())
            }
        });
        stream::iter(subscribing).buffer_unordered(PARALLEL).try_collect::<()>().await?;
    }
    sleep(SETTLE).await;
    let grown = nodes.usage()?.rss_bytes.saturating_sub(before);
    drop(links);
    sitting.add(Row::Filters, System::Drover3, metric, vec![grown as f64 / 1024.0 / count as f64]);
    nodes.check_alive()
}
