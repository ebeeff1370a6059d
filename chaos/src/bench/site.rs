//! A hub with rules, a webhook, and the devices of [`crate::load::field`]. It can be disturbed, and tells when it is normal again.
//!
//! The devices are asked once a second. Every fifth answer is printed, so a run that breaks off still shows what happened.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::Ipv4Addr;
use std::ops::Range;
use std::time::{Duration, SystemTime};

use anyhow::{Context as _, ensure};
use drover_proto::admin::{Alarm, ListAlarmsRequest};
use serde_json::{Value, json};
use tokio::time::{Instant, Interval, MissedTickBehavior, interval, timeout};

use super::hub::{DEVICES, SHARDS};
use super::input;
use crate::cgroup::Quotas;
use crate::load::field::{Counts, Failures, Habits, Resends, Will};
use crate::load::processes::Processes;
use crate::nodes::Nodes;
use crate::peers::until_ok;
use crate::receiver::Receiver;

/// The interval between the samples of a device.
pub(super) const EVERY: Duration = Duration::from_secs(24);
pub(super) const RULE: (&str, &str) = ("rule", "rule-0");
pub(super) const ROUTE: (&str, &str) = ("route", "all");
const SILENCE_RULE: &str = "silent";
const SILENCE: Duration = Duration::from_mins(1);
/// The devices that a run may kill. Their numbers are beyond those of any fleet.
pub(super) const MORTAL: Range<usize> = 2_000_000..2_000_008;
const MORTAL_IDS: &str = "mortal-{n}";

/// The hub is normal if this share of the devices is online, this share of the offer is acknowledged, and so many seconds of it wait.
const ONLINE_MIN: f64 = 0.99;
const ACKNOWLEDGED_MIN: f64 = 0.8;
const WAITING_MAX_S: f64 = 2.0;
/// Rates are the mean of this many looks.
const WINDOW: usize = 5;
const LOOK: Duration = Duration::from_secs(1);
/// A run lasts long enough for a false alarm to show, and until the hub has stayed normal for a while.
const WATCHED_MIN: Duration = Duration::from_secs(90);
const STAYS_NORMAL: Duration = Duration::from_secs(30);
/// A hub that is not normal after this time has collapsed.
const WATCHED_MAX: Duration = Duration::from_secs(220);
const CALM_MAX: Duration = Duration::from_mins(20);
const COUNTED_MAX: Duration = Duration::from_mins(2);

#[derive(Clone, Copy)]
pub(super) enum Disturbance<'a> {
    /// The node that leads most shards is killed, and started 30 s later.
    Killed,
    /// That node is paused for 5 s.
    Paused,
    /// For 20 s, all nodes get a tenth of this many cores.
    Starved(&'a Quotas, f64),
    /// All devices reconnect at once.
    Reconnect,
    /// An overload ends: the nodes lose their quotas.
    Relieved(&'a Quotas),
}

pub(super) struct Recovery {
    /// From the start of the disturbance until the hub stayed normal. Infinite if it did not.
    pub(super) seconds: f64,
    /// At the nodes that were neither killed nor paused.
    pub(super) healthy: Failures,
}

/// What has happened since the previous look.
pub(super) struct Look {
    pub(super) elapsed: Duration,
    pub(super) latencies_us: Vec<u64>,
    /// The CPU time of each node, and last that of the devices.
    cpu: Vec<Duration>,
}

impl Look {
    /// The cores that each node has used.
    pub(super) fn cores(&self) -> impl Iterator<Item = f64> {
        self.cpu[..self.cpu.len() - 1].iter().map(|cpu| cpu.div_duration_f64(self.elapsed))
    }
}

pub(super) struct Site {
    pub(super) nodes: Nodes,
    devices: Processes,
    count: usize,
    by_tls: bool,
    /// Those of the devices. Set them before the first one starts.
    pub(super) habits: Habits,
    /// The present state of the devices. Its failures add up since the start, or since the disturbance.
    total: Counts,
    /// The time of the last look, and the CPU times then.
    looked: (Instant, Vec<Duration>),
    window: VecDeque<Look>,
    clock: Interval,
    /// The start of the printed timeline, and its looks so far.
    timeline: (Instant, usize),
    _receiver: Receiver,
}

impl Site {
    /// Defines the rules before any device exists, because each new rule makes the shards look at all of theirs.
    pub(super) async fn open(nodes: Nodes, rules: &[Value], by_tls: bool) -> anyhow::Result<Self> {
        define_rules(&nodes, rules).await?;
        let receiver = define_webhook(&nodes).await?;
        let mut clock = interval(LOOK);
        clock.set_missed_tick_behavior(MissedTickBehavior::Delay);
        Ok(Self {
            looked: (Instant::now(), vec![Duration::ZERO; nodes.count() + 1]),
            nodes,
            devices: Processes::default(),
            count: 0,
            by_tls,
            habits: Habits { every: EVERY, resends: Resends::All },
            total: Counts::default(),
            window: VecDeque::new(),
            clock,
            timeline: (Instant::now(), 0),
            _receiver: receiver,
        })
    }

    /// Registers and connects devices until there are `count`. Returns when the rules and the route have caught up with them.
    pub(super) async fn grow_to(&mut self, count: usize) -> anyhow::Result<()> {
        let devices = std::mem::take(&mut self.devices);
        self.devices = self.start(devices, DEVICES, self.count..count).await?;
        self.count = count;
        self.begin(&format!("{count} devices connect")).await?;
        loop {
            self.clock.tick().await;
            let is_connected = self.judge().await? && self.total.online == count;
            if is_connected && self.has_caught_up().await {
                return Ok(());
            }
            ensure!(self.timeline.0.elapsed() < CALM_MAX, "the hub does not become calm");
        }
    }

    /// Starts devices that die when the result is dropped. They are not part of the offer.
    pub(super) async fn start_mortal(&self) -> anyhow::Result<Processes> {
        self.start(Processes::default(), MORTAL_IDS, MORTAL).await
    }

    async fn start(
        &self,
        mut running: Processes,
        ids: &str,
        numbers: Range<usize>,
    ) -> anyhow::Result<Processes> {
        let nodes = &self.nodes;
        let (fleet, ca_file) = if self.habits.resends == Resends::ByHttps {
            (nodes.fleet_https(ids)?, Some(nodes.ca_file()?))
        } else if self.by_tls {
            (nodes.fleet_tls(ids)?, Some(nodes.ca_file()?))
        } else {
            (nodes.fleet(ids), None)
        };
        nodes.admin().create_with_twins(&fleet, numbers.clone(), input::twin).await?;
        running.add(&fleet, ca_file.as_deref(), numbers, self.habits)?;
        Ok(running)
    }

    /// A route's progress is that of its last saved cursor, so it seems further behind than the rules.
    async fn has_caught_up(&self) -> bool {
        let left = tokio::try_join!(backlog(&self.nodes, RULE), backlog(&self.nodes, ROUTE));
        left.is_ok_and(|(rules, route)| (rules * 8).max(route) <= self.count as u64)
    }

    /// Adds a rule on silence. Every device keeps trying to send, so each of its alarms is false.
    pub(super) async fn alarm_on_silence(&self) -> anyhow::Result<()> {
        let when = format!("missing(temperature, '{}s')", SILENCE.as_secs());
        let rule = json!({ "when": when, "devices": "tags.kind = 'sensor'", "alarm": "medium" });
        self.nodes.admin().define("rule", SILENCE_RULE, &rule.to_string()).await
    }

    /// Watches until each device has sent a sample. Returns the cores that each node has used. Fails if the hub is then not normal.
    pub(super) async fn watch(&mut self, title: &str) -> anyhow::Result<Vec<f64>> {
        let cores = self.cores_if_normal(title).await?;
        cores.context("the hub is not normal, although nothing has disturbed it")
    }

    pub(super) async fn cores_if_normal(
        &mut self,
        title: &str,
    ) -> anyhow::Result<Option<Vec<f64>>> {
        self.begin(title).await?;
        let ((begun, before), mut is_normal) = (self.looked.clone(), false);
        while begun.elapsed() < EVERY {
            self.clock.tick().await;
            is_normal = self.judge().await?;
        }
        let used = self.looked.1.iter().zip(before).take(self.nodes.count());
        let elapsed = begun.elapsed();
        let cores = used.map(|(now, before)| now.saturating_sub(before).div_duration_f64(elapsed));
        Ok(is_normal.then(|| cores.collect()))
    }

    /// The samples that the devices take in a second.
    pub(super) fn offer(&self) -> f64 {
        self.count as f64 / self.habits.every.as_secs_f64()
    }

    /// Watches for some time, normal or not. Returns the acknowledgements a second.
    pub(super) async fn endure(&mut self, title: &str, time: Duration) -> anyhow::Result<f64> {
        self.begin(title).await?;
        let mut acked = 0;
        while self.timeline.0.elapsed() < time {
            self.clock.tick().await;
            self.judge().await?;
            acked += self.window.back().map_or(0, |look| look.latencies_us.len());
        }
        Ok(acked as f64 / self.timeline.0.elapsed().as_secs_f64())
    }

    pub(super) async fn recover(&mut self, from: Disturbance<'_>) -> anyhow::Result<Recovery> {
        let has_victim = matches!(from, Disturbance::Killed | Disturbance::Paused);
        let leader = if has_victim { self.busiest_leader().await? } else { 0 };
        let (title, victim, length_s) = match from {
            Disturbance::Killed => (format!("node {} is killed", leader + 1), Some(leader), 30),
            Disturbance::Paused => (format!("node {} is paused", leader + 1), Some(leader), 5),
            Disturbance::Starved(..) => ("the nodes are starved".to_owned(), None, 20),
            Disturbance::Reconnect => ("all devices reconnect".to_owned(), None, 0),
            Disturbance::Relieved(_) => ("the CPU returns".to_owned(), None, 0),
        };
        self.begin(&title).await?;
        self.total.failures.clear();
        self.switch(from, leader, true).await?;
        let (mut length, mut normal_since) = (Some(LOOK * length_s), Some(Duration::ZERO));
        loop {
            self.clock.tick().await;
            let elapsed = self.timeline.0.elapsed();
            if length.take_if(|length| elapsed >= *length).is_some() {
                self.switch(from, leader, false).await?;
            }
            normal_since = self.judge().await?.then(|| normal_since.unwrap_or(elapsed));
            let end =
                normal_since.map_or(WATCHED_MAX, |since| (since + STAYS_NORMAL).max(WATCHED_MIN));
            if elapsed >= end {
                break;
            }
        }
        let nodes = self.total.failures.iter().enumerate();
        let healthy = nodes.filter(|(node, _)| Some(*node) != victim).map(|(_, it)| *it);
        let seconds = normal_since.map_or(f64::INFINITY, |since| since.as_secs_f64().round());
        Ok(Recovery { seconds, healthy: Failures::sum(healthy) })
    }

    /// Begins or ends a disturbance.
    async fn switch(&mut self, what: Disturbance<'_>, node: usize, on: bool) -> anyhow::Result<()> {
        match (what, on) {
            (Disturbance::Killed, true) => self.nodes.kill(node).await,
            (Disturbance::Killed, false) => self.nodes.restart(node),
            (Disturbance::Paused, true) => self.nodes.process(node)?.signal("STOP").await,
            (Disturbance::Paused, false) => self.nodes.process(node)?.signal("CONT").await,
            (Disturbance::Starved(quotas, cores), true) => quotas.set(cores / 10.0),
            (Disturbance::Starved(quotas, cores), false) => quotas.set(cores),
            (Disturbance::Reconnect, _) => self.ask(on).await.map(|look| self.remember(look)),
            (Disturbance::Relieved(quotas), _) => quotas.lift(),
        }
    }

    /// The index of the node that leads most shards.
    async fn busiest_leader(&self) -> anyhow::Result<usize> {
        let (status, mut led) = (self.nodes.admin().status().await?, BTreeMap::<u32, usize>::new());
        for leader in status.shards.iter().filter_map(|row| row.shard.and(row.leader)) {
            *led.entry(leader).or_default() += 1;
        }
        let busiest = led.into_iter().max_by_key(|(_, shards)| *shards);
        Ok(busiest.context("no shard has a leader")?.0 as usize - 1)
    }

    /// The living devices that have had an alarm on silence.
    pub(super) async fn false_alarms(&self) -> anyhow::Result<usize> {
        let list = async || timeout(COUNTED_MAX, alarmed(&self.nodes)).await?;
        let alarms = until_ok("the alarms are counted", COUNTED_MAX, list).await?;
        Ok(alarms.iter().filter(|alarm| !is_of_mortal(alarm)).count())
    }

    /// Waits for the alarms of the mortal devices. Returns how much later than usual the last one was raised.
    pub(super) async fn delay_of_alarms(&self, died: SystemTime) -> anyhow::Result<Duration> {
        until_ok("the dead devices are reported", COUNTED_MAX, async || {
            let alarms = alarmed(&self.nodes).await?.into_iter().filter(is_of_mortal);
            let raised = alarms.filter_map(|alarm| SystemTime::try_from(alarm.raised?).ok());
            let delays: Vec<_> = raised.filter_map(|at| at.duration_since(died).ok()).collect();
            ensure!(delays.len() == MORTAL.len(), "{} of them are", delays.len());
            Ok(delays.into_iter().max().unwrap_or_default().saturating_sub(SILENCE))
        })
        .await
    }

    /// Stops the devices, and counts the stored wills whose device came back within the grace.
    pub(super) async fn false_wills(&mut self) -> anyhow::Result<usize> {
        self.look().await?;
        self.devices = Processes::default();
        let stored = self.wills().await?;
        Ok(BTreeSet::from_iter(&self.total.revoked)
            .into_iter()
            .filter(|it| stored.contains(it))
            .count())
    }

    /// All stored wills.
    pub(super) async fn wills(&self) -> anyhow::Result<BTreeSet<Will>> {
        let mut stored = BTreeSet::new();
        for shard in 0..SHARDS {
            until_ok("the wills are read", COUNTED_MAX, async || {
                let read = self.nodes.admin().each_message(0, shard, u64::MAX, |message| {
                    stored.extend(serde_json::from_slice::<Will>(&message.body).ok());
                });
                read.await
            })
            .await?;
        }
        Ok(stored)
    }

    /// The failures at all nodes since the start, or since the disturbance.
    pub(super) fn failures(&self) -> Failures {
        Failures::sum(self.total.failures.iter().copied())
    }

    pub(super) async fn look(&mut self) -> anyhow::Result<Look> {
        self.ask(false).await
    }

    async fn ask(&mut self, reconnect: bool) -> anyhow::Result<Look> {
        self.nodes.check_alive()?;
        let mut answer = self.devices.look(reconnect).await?;
        let latencies_us = std::mem::take(&mut answer.counts.latencies_us);
        (self.total.online, self.total.waiting) = (0, 0);
        self.total.add(answer.counts);
        // A node that is down has used nothing, so its next process counts from 0.
        let cpu_of = |node| self.nodes.usage_of(node).unwrap_or_default().cpu;
        let cpu = (0..self.nodes.count()).map(cpu_of).chain([answer.cpu]).collect();
        let (at, before) = std::mem::replace(&mut self.looked, (Instant::now(), cpu));
        let cpu = self.looked.1.iter().zip(before);
        let cpu = cpu.map(|(now, before)| now.checked_sub(before).unwrap_or(*now)).collect();
        Ok(Look { elapsed: self.looked.0 - at, latencies_us, cpu })
    }

    /// Begins a timeline.
    async fn begin(&mut self, title: &str) -> anyhow::Result<()> {
        eprintln!("{title}");
        eprintln!(
            "    s   online  acked  waiting  gave up   closed  refused  cores of the nodes, and of the devices"
        );
        let look = self.look().await?;
        self.remember(look);
        self.timeline = (Instant::now(), 0);
        self.clock.reset();
        Ok(())
    }

    fn remember(&mut self, look: Look) {
        if self.window.len() == WINDOW {
            self.window.pop_front();
        }
        self.window.push_back(look);
    }

    /// Looks, and returns whether the hub is normal.
    async fn judge(&mut self) -> anyhow::Result<bool> {
        let look = self.look().await?;
        self.remember(look);
        let elapsed: Duration = self.window.iter().map(|look| look.elapsed).sum();
        let acked: usize = self.window.iter().map(|look| look.latencies_us.len()).sum();
        let offer = self.offer();
        let share = acked as f64 / elapsed.as_secs_f64() / offer;
        let Counts { online, waiting, .. } = self.total;
        let is_normal = online as f64 >= ONLINE_MIN * self.count as f64
            && share >= ACKNOWLEDGED_MIN
            && waiting as f64 <= WAITING_MAX_S * offer;
        self.timeline.1 += 1;
        if self.timeline.1.is_multiple_of(WINDOW) {
            let cores = (0..self.looked.1.len()).map(|which| {
                let cpu: Duration = self.window.iter().map(|look| look.cpu[which]).sum();
                format!("{:.2}", cpu.div_duration_f64(elapsed))
            });
            let Failures { given_up, closed, refused } = self.failures();
            eprintln!(
                "{:5.0} {online:8} {:4.0} % {waiting:8} {given_up:8} {closed:8} {refused:8}  {}{}",
                self.timeline.0.elapsed().as_secs_f64(),
                100.0 * share,
                cores.collect::<Vec<_>>().join(" "),
                if is_normal { "" } else { "  not normal" },
            );
        }
        Ok(is_normal)
    }
}

/// Routes all telemetry to a new receiver.
pub(super) async fn define_webhook(nodes: &Nodes) -> anyhow::Result<Receiver> {
    let receiver = Receiver::start(Ipv4Addr::LOCALHOST.into(), 0).await?;
    // This status accepts a batch, and the receiver does not keep its events.
    receiver.judge_by(|_| 204);
    let route = json!({ "source": "telemetry", "url": receiver.url("events") });
    nodes.admin().define(ROUTE.0, ROUTE.1, &route.to_string()).await?;
    Ok(receiver)
}

/// Names the rules `rule-0` and so on.
pub(super) async fn define_rules(nodes: &Nodes, rules: &[Value]) -> anyhow::Result<()> {
    for (number, rule) in rules.iter().enumerate() {
        nodes.admin().define("rule", &format!("rule-{number}"), &rule.to_string()).await?;
    }
    Ok(())
}

/// The messages and events that a definition has not read, in all shards.
pub(super) async fn backlog(nodes: &Nodes, (kind, name): (&str, &str)) -> anyhow::Result<u64> {
    let shards = nodes.admin().progress(kind, name).await?;
    Ok(shards.iter().map(|shard| shard.end_offset.saturating_sub(shard.next_offset)).sum())
}

fn is_of_mortal(alarm: &Alarm) -> bool {
    alarm.device_id.starts_with(MORTAL_IDS.trim_end_matches("{n}"))
}

/// The last alarm of each device for which the rule on silence has ever raised one.
async fn alarmed(nodes: &Nodes) -> anyhow::Result<Vec<Alarm>> {
    let (mut client, mut alarms) = (nodes.admin().backends().remove(0).alarms, Vec::new());
    let mut request = ListAlarmsRequest {
        include_cleared: true,
        include_suppressed: true,
        page_size: 1_000,
        ..Default::default()
    };
    loop {
        let page = client.list_alarms(request.clone()).await?.into_inner();
        alarms.extend(page.alarms.into_iter().filter(|alarm| alarm.rule == SILENCE_RULE));
        if page.next_page_token.is_empty() {
            return Ok(alarms);
        }
        request.page_token = page.next_page_token;
    }
}
