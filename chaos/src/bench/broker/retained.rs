//! A million retained messages: their cost in memory, a subscription to all of them, and the latency of other devices meanwhile.
//!
//! One sender reaches its quota long before, so ten users share them.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::ensure;
use futures::future::try_join_all;
use tokio::time::{Instant, sleep};

use super::clients::back_end;
use crate::bench::figures::System;
use crate::bench::hub::{SETTLE, SHARDS, start};
use crate::bench::{Row, Sitting};
use crate::fleet::Fleet;
use crate::load::subscribers::Subscribers;
use crate::load::{Kind, Payload, Sensor, open};
use crate::mqtt::codec::{Packet, put_publish};

pub(in crate::bench) const QUIET: &str = "p99 ms of others, before";
pub(in crate::bench) const STORING: &str = "p99 ms of others, while they are stored";
pub(in crate::bench) const STORED: &str = "p99 ms of others, once they are stored";
pub(in crate::bench) const READING: &str = "p99 ms of others, while # gets them";

const USERS: usize = 10;
/// Topics with the same first level.
const PER_KEY: usize = 1_000;
const WINDOW: usize = 128;
const RETAIN: u8 = 1;
/// Other devices, and the messages that they send in a second.
const OTHERS: (usize, u32) = (20, 1_000);
const PROBE: Duration = Duration::from_secs(2);

pub(super) async fn million(sitting: &mut Sitting) -> anyhow::Result<()> {
    let (mut nodes, others) = start(3, SHARDS).await?;
    nodes.admin().create_devices(&others, 0..OTHERS.0).await?;
    let (each, mut users) = (sitting.options.scaled(1_000_000 / USERS), Vec::new());
    for user in 0..USERS {
        users.push(back_end(&nodes, user).await?);
    }
    let rss = || anyhow::Ok(nodes.usage()?.rss_bytes as f64 / 1e6 / nodes.count() as f64);
    let pause = || async {
        sleep(SETTLE).await;
        Ok(())
    };
    let (_, quiet) = beside(&others, pause()).await?;
    let before = rss()?;
    let storing = users.iter().enumerate().map(|(user, fleet)| retain(fleet, user, each));
    let (store_s, storing) = beside(&others, try_join_all(storing)).await?;
    let (_, stored) = beside(&others, pause()).await?;
    let after = rss()?;
    let reading = async {
        let mut all = Subscribers::start(vec![users[0].connect(0).await?], "#", 1).await?;
        all.until((each * USERS) as u64).await
    };
    let (read_s, reading) = beside(&others, reading).await?;
    for (metric, runs) in [
        (QUIET, quiet),
        (STORING, storing),
        (STORED, stored),
        (READING, reading),
        ("s to store them", vec![store_s]),
        ("s until # has them all", vec![read_s]),
        ("MB more a node, once they are stored", vec![after - before]),
        ("MB more a node, once # has them", vec![rss()? - before]),
    ] {
        sitting.add(Row::Retained, System::Drover3, metric, runs);
    }
    nodes.check_alive()
}

async fn retain(fleet: &Fleet, user: usize, count: usize) -> anyhow::Result<()> {
    let (mut link, mut sensor) = (fleet.connect(0).await?, Sensor::new(Payload::default(), user));
    for first in (0..count).step_by(WINDOW) {
        let numbers = first..count.min(first + WINDOW);
        for (number, id) in numbers.clone().zip(1..) {
            let (topic, start) =
                (format!("shelf-{user}-{}/{number}", number / PER_KEY), link.out.len());
            put_publish(&mut link.out, &topic, Some(id), sensor.next_body());
            link.out[start] |= RETAIN;
        }
        link.flush().await?;
        for _ in numbers {
            let answer = link.next().await?;
            ensure!(matches!(answer, Packet::PubAck { .. }), "expected a PUBACK, got {answer:?}");
        }
    }
    Ok(())
}

/// Returns the seconds that `work` takes, and the p99 of the other devices in each [`PROBE`] meanwhile.
async fn beside<T>(
    others: &Fleet,
    work: impl Future<Output = anyhow::Result<T>>,
) -> anyhow::Result<(f64, Vec<f64>)> {
    let (is_done, begun) = (AtomicBool::new(false), Instant::now());
    let working = async {
        work.await?;
        is_done.store(true, Ordering::Relaxed);
        anyhow::Ok(begun.elapsed().as_secs_f64())
    };
    let probing = async {
        let plan = open::Plan::new(Kind::Telemetry, OTHERS.0, OTHERS.1, PROBE);
        let (plan, mut p99) = (open::Plan { warm_up: Duration::ZERO, ..plan }, Vec::new());
        while !is_done.load(Ordering::Relaxed) {
            let report = open::run(others, &plan).await?;
            ensure!(report.failed_connections == 0 && report.unanswered == 0, "{report}");
            p99.push(report.p99_ms);
        }
        Ok(p99)
    };
    tokio::try_join!(working, probing)
}
