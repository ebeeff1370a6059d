//! Subscribers with persistent sessions, and probes that subscribe for a moment.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::atomic::{AtomicUsize, Ordering};

use anyhow::bail;
use rand::Rng as _;
use rand::rngs::StdRng;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::OF_PLUG;
use super::stage::{Name, ORDERLY, SILENCE_MAX, Site, Stage, departure, some_ms};
use crate::mqtt::broker::{Ack, Client, Delivery, Incoming};
use crate::promises::broker::Kind;

/// The share of packets that a subscriber does not answer, because it breaks off.
const BREAKS_OFF: f64 = 0.02;
const PROBE: Subscription = Subscription::new("probe", Kind::Probe, "#", "");
const PROBE_WILLS: &str = "wills/probe";
/// How long a probe listens, and how long it pauses afterwards.
const PROBE_MS: Range<u64> = 300..1_500;

/// A filter, and the subscriber that the checker knows it as.
#[derive(Clone, Copy)]
pub(super) struct Subscription {
    name: &'static str,
    kind: Kind,
    filter: &'static str,
    /// The start of the topics that it must get. It may get no others.
    scope: &'static str,
}

impl Subscription {
    pub(super) const fn new(
        name: &'static str,
        kind: Kind,
        filter: &'static str,
        scope: &'static str,
    ) -> Self {
        Self { name, kind, filter, scope }
    }
}

pub(super) struct Subscriber<'a, S> {
    stage: &'a Stage<S>,
    name: Name<'a>,
    subscription: Subscription,
    /// The packet ids of QoS 2 between PUBLISH and PUBREL.
    unreleased: BTreeSet<u16>,
}

impl<'a, S: Site> Subscriber<'a, S> {
    pub(super) fn new(
        stage: &'a Stage<S>,
        user: &'a str,
        client_id: &'a str,
        subscription: Subscription,
    ) -> Self {
        let name = Name { user, client_id, is_persistent: subscription.kind != Kind::Probe };
        Self { stage, name, subscription, unreleased: BTreeSet::new() }
    }

    /// Never ends. It subscribes only once, and then adds 1 to `subscribed`.
    pub(super) async fn run(mut self, subscribed: &AtomicUsize, mut draw: StdRng) {
        let (stage, name) = (self.stage, self.name);
        let (mut has_session, mut is_subscribed) = (false, false);
        loop {
            let Some(mut client) = stage.log_in(name, None, &mut draw).await else { continue };
            stage.check_resumed(name, &client, &mut has_session);
            if !is_subscribed {
                if !self.subscribe(&mut client).await {
                    continue;
                }
                is_subscribed = true;
                subscribed.fetch_add(1, Ordering::Relaxed);
            }
            let end = self.serve(&mut client, &mut draw).await.map_err(|error| error.to_string());
            stage.site.note(format_args!("{} ends its connection: {end:?}", name.client_id));
            if end.is_ok() && draw.random_bool(ORDERLY) {
                stage.leave(name, client).await;
            }
        }
    }

    /// Returns whether it has got the SUBACK.
    async fn subscribe(&self, client: &mut Client) -> bool {
        let Subscription { name, kind, filter, scope } = self.subscription;
        self.stage.checker.lock().subscribing(name, kind, scope);
        let qos = if kind == Kind::Exact { 2 } else { 1 };
        let answer = timeout(SILENCE_MAX, client.subscribe(filter, qos)).await;
        let is_granted = matches!(answer, Ok(Ok(())));
        self.stage.site.note(format_args!("{} subscribes: {is_granted}", self.name.client_id));
        if is_granted {
            self.stage.checker.lock().subscribed(name);
        }
        is_granted
    }

    /// After the faults it stays as long as packets arrive, so that it catches up even on a slow machine.
    async fn serve(&mut self, client: &mut Client, draw: &mut StdRng) -> anyhow::Result<()> {
        let leaves = departure(draw);
        loop {
            let is_running = self.stage.site.is_running();
            let until = if is_running { leaves } else { Instant::now() + SILENCE_MAX };
            let Ok(packet) = timeout_at(until, client.next()).await else { return Ok(()) };
            self.handle(packet?, client)?;
            if is_running && draw.random_bool(BREAKS_OFF) {
                bail!("it breaks off");
            }
            client.flush().await?;
        }
    }

    /// Reports a packet to the checker, and queues its answer.
    fn handle(&mut self, packet: Incoming, client: &mut Client) -> anyhow::Result<()> {
        if let Incoming::Ack(Ack::Pubrel, id) = packet {
            self.unreleased.remove(&id);
            client.acknowledge(Ack::Pubcomp, id);
            return Ok(());
        }
        let Incoming::Publish(Delivery { topic, payload, qos, retain, id, is_correlated }) = packet
        else {
            bail!("a subscriber got {packet:?}")
        };
        let (topic, client_id) = (String::from_utf8_lossy(&topic), self.name.client_id);
        // No message has the number 0.
        let number = String::from_utf8_lossy(&payload).parse::<u64>().unwrap_or(0);
        self.stage.site.note(format_args!("{topic}: {number} reaches {client_id} as {id}"));
        if qos < 2 || self.unreleased.insert(id) {
            self.stage.checker.lock().received(self.subscription.name, &topic, number, retain);
        }
        if client.is_version_5 && OF_PLUG.iter().any(|(own, _)| topic == *own) {
            self.stage.checker.lock().forwarded(client_id, &topic, is_correlated);
        }
        client.acknowledge(if qos == 2 { Ack::Pubrec } else { Ack::Puback }, id);
        Ok(())
    }
}

/// Subscribes to everything for a moment, and breaks off. No later connection has its client id, so the hub has to notice by itself
/// that the will is due.
pub(super) async fn probe<S: Site>(stage: &Stage<S>, user: &str, draw: &mut StdRng) {
    let will = stage.checker.lock().will(PROBE_WILLS);
    let client_id = format!("probe-{will}");
    let mut probe = Subscriber::new(stage, user, &client_id, PROBE);
    let opened = stage.log_in(probe.name, Some((PROBE_WILLS, will)), draw).await;
    let Some(mut client) = opened else { return };
    if probe.subscribe(&mut client).await {
        let until = Instant::now() + some_ms(PROBE_MS, draw);
        while let Ok(Ok(packet)) = timeout_at(until, client.next()).await
            && probe.handle(packet, &mut client).is_ok()
            && client.flush().await.is_ok()
        {}
    }
    drop(client);
    stage.checker.lock().broken(PROBE_WILLS, will);
    sleep(some_ms(PROBE_MS, draw)).await;
}
