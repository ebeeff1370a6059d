//! Offers three nodes three times the load that they can take. Halfway, all devices of that load reconnect at once.
//!
//! A few bystanders stay connected and keep their pace. Every device tries to send all the time, so each alarm on silence is false.

use std::time::Duration;

use anyhow::ensure;
use drover_proto::admin::{ListAlarmsRequest, SendCommandRequest};
use serde_json::json;
use tokio::time::{Instant, sleep, timeout};

use super::figures::{System, median};
use super::hub::{SHARDS, start, until_spread};
use super::{Row, Sitting, site};
use crate::fleet::Fleet;
use crate::load::browser::Browser;
use crate::load::crowd::{Crowd, WINDOW};
use crate::load::paced::Paced;
use crate::load::{Kind, closed};
use crate::nodes::commands::PATIENCE;
use crate::nodes::{Nodes, status};

pub(super) const KEPT: &str = "surge: rate, to the best rate";
pub(super) const ELECTIONS: &str = "surge: leader changes";
pub(super) const LOST: &str = "surge: connections lost";
pub(super) const COMMANDS: &str = "surge: % of commands that failed";
pub(super) const QUERIES: &str = "surge: % of the console's queries that failed";
pub(super) const ALARMS: &str = "surge: devices with a false alarm";
pub(super) const RECOVERY: &str = "surge: s until normal";
/// The median and the longest time of the console's queries, on a kept connection and on a new one.
const DELAYS: [[&str; 2]; 2] = [
    ["console, kept connection, p50 ms", "console, kept connection, max ms"],
    ["console, new connection, p50 ms", "console, new connection, max ms"],
];

const DEVICES: usize = 10_000;
const BYSTANDERS: usize = 100;
/// Two minutes by default.
const LENGTH_TIMES: u32 = 15;
const OFFERED_TIMES: f64 = 3.0;
/// The interval of a device before and after the surge.
const NORMAL: Duration = Duration::from_secs(10);
const SECOND: Duration = Duration::from_secs(1);
const RECOVERY_MAX: Duration = Duration::from_mins(2);
const SIGN_IN_MAX: Duration = Duration::from_secs(30);
pub(super) const RULE: &str = "silent";

pub(super) async fn all(sitting: &mut Sitting) {
    if sitting.options.wants(Row::Surge) {
        let result = Box::pin(measure(sitting)).await;
        sitting.note("surge", result);
    }
}

async fn measure(sitting: &mut Sitting) -> anyhow::Result<()> {
    let options = sitting.options.clone();
    let mut add = |metric, value| sitting.add(Row::Surge, System::Drover3, metric, vec![value]);
    let (mut nodes, fleet) = start(3, SHARDS).await?;
    let (count, few) = (options.scaled(DEVICES), nodes.fleet("bystander-{n}"));
    nodes.admin().create_devices(&fleet, 0..count).await?;
    nodes.admin().create_devices(&few, 0..BYSTANDERS).await?;
    until_spread(&nodes).await?;
    let crowd = Crowd::start(&fleet, count, NORMAL).await?;
    let mut bystanders = Paced::default();
    bystanders.add(&few, 0..BYSTANDERS, SECOND);
    // The rule must find a reading of each device. With the watermark, its timer runs for 30 seconds.
    sleep(NORMAL + SECOND).await;
    let rule = json!({ "when": "missing(temperature, '20s')", "alarm": "medium" });
    nodes.admin().define("rule", RULE, &rule.to_string()).await?;
    bystanders.take();
    sleep(NORMAL).await;
    let usual_ms = bystanders.take().report(NORMAL).p99_ms;
    add("bystanders, p99 ms before", usual_ms);

    bystanders = Paced::default();
    let plan = closed::Plan::new(Kind::Telemetry, BYSTANDERS, WINDOW, options.duration());
    let report = closed::run(&few, &plan).await?;
    ensure!(report.acked > 0, "{report}");
    let best = report.per_second + count as f64 / NORMAL.as_secs_f64();
    add("a second, best", best);
    bystanders.add(&few, 0..BYSTANDERS, SECOND);
    let (alarms, terms) = (alarmed(&nodes).await?, status::terms(&nodes.admin().status().await?));

    let browsers = timeout(SIGN_IN_MAX, Browser::at_each(&nodes)).await??;
    let length = options.duration() * LENGTH_TIMES;
    let surge = async {
        let begun = Instant::now();
        crowd.take_acked();
        crowd.send_every(Duration::from_secs_f64(count as f64 / (OFFERED_TIMES * best)));
        sleep(length / 2).await;
        crowd.reconnect();
        sleep(length / 2).await;
        crowd.send_every(NORMAL);
        (crowd.take_acked() as f64 / begun.elapsed().as_secs_f64(), Instant::now())
    };
    let ((rate, ended), probed) = tokio::join!(surge, probe(&nodes, browsers, &few, length));
    let meanwhile = bystanders.take();
    add(KEPT, rate / best);
    for (metric, value) in probed {
        add(metric, value);
    }
    add("bystanders, p99 ms meanwhile", meanwhile.report(length).p99_ms);

    let (mut lost, mut is_normal) = (meanwhile.lost, false);
    while !is_normal && ended.elapsed() < RECOVERY_MAX {
        sleep(SECOND).await;
        let counts = bystanders.take();
        let report = counts.report(SECOND);
        lost += counts.lost;
        is_normal = crowd.offline() == 0
            && report.acked >= BYSTANDERS as u64 * 9 / 10
            && report.p99_ms <= 2.0 * usual_ms
            && site::backlog(&nodes, ("rule", RULE)).await.is_ok_and(|left| left <= count as u64);
    }
    add(RECOVERY, if is_normal { ended.elapsed().as_secs_f64() } else { f64::INFINITY });
    add(LOST, (lost + crowd.lost()) as f64);
    add(ELECTIONS, status::terms(&nodes.admin().status().await?).abs_diff(terms) as f64);
    add(ALARMS, alarmed(&nodes).await?.saturating_sub(alarms) as f64);
    nodes.check_alive()
}

/// Sends commands as a back end does and counts the devices as the console does, at each node in turn. Returns the figures.
async fn probe(
    nodes: &Nodes,
    mut browsers: Vec<Browser>,
    bystanders: &Fleet,
    length: Duration,
) -> Vec<(&'static str, f64)> {
    let (begun, mut delays) = (Instant::now(), [Vec::<f64>::new(), Vec::new()]);
    let (mut calls, mut failed) = (0_usize, [0_u32; 2]);
    while begun.elapsed() < length {
        let (node, device_id) = (calls % nodes.count(), bystanders.id(calls % BYSTANDERS));
        let command = SendCommandRequest { device_id, body: "on".into(), ..Default::default() };
        let browser = &mut browsers[node];
        if calls % 2 == 1 {
            browser.disconnect();
        }
        let is_new = !browser.is_connected();
        let ((sent, sent_in), (counted, counted_in), ()) = tokio::join!(
            timed(nodes.admin().send_command(node, command)),
            timed(timeout(PATIENCE, browser.count_devices())),
            sleep(2 * SECOND),
        );
        let at = begun.elapsed();
        if let Err(error) = sent {
            tracing::warn!(node, ?at, took = ?sent_in, ?error, "a command has failed");
            failed[0] += 1;
        }
        if !matches!(counted, Ok(Ok(()))) {
            tracing::warn!(node, ?at, is_new, took = ?counted_in, error = ?counted, "a query has failed");
            failed[1] += 1;
        }
        delays[usize::from(is_new)].push(counted_in.as_secs_f64() * 1e3);
        calls += 1;
    }
    let [commands, queries] = failed.map(|failed| 100.0 * f64::from(failed) / calls as f64);
    let mut figures = vec![(COMMANDS, commands), (QUERIES, queries)];
    for ([p50, max], times) in DELAYS.into_iter().zip(delays) {
        figures.extend(median(&times).map(|ms| (p50, ms)));
        figures.extend(times.into_iter().reduce(f64::max).map(|ms| (max, ms)));
    }
    figures
}

async fn timed<T>(call: impl Future<Output = T>) -> (T, Duration) {
    let begun = Instant::now();
    (call.await, begun.elapsed())
}

/// The devices for which the rule has ever raised its alarm.
pub(super) async fn alarmed(nodes: &Nodes) -> anyhow::Result<usize> {
    let (mut client, mut count) = (nodes.admin().backends().remove(0).alarms, 0);
    let mut request = ListAlarmsRequest {
        include_cleared: true,
        include_suppressed: true,
        page_size: 1_000,
        ..Default::default()
    };
    loop {
        let page = client.list_alarms(request.clone()).await?.into_inner();
        count += page.alarms.iter().filter(|alarm| alarm.rule == RULE).count();
        if page.next_page_token.is_empty() {
            return Ok(count);
        }
        request.page_token = page.next_page_token;
    }
}
