//! A publisher with a persistent session and a will. On each connection it first repeats what is not acknowledged.

use std::collections::VecDeque;
use std::ops::Range;

use anyhow::{Context as _, bail};
use rand::Rng as _;
use rand::rngs::StdRng;
use tokio::time::{Instant, timeout_at};

use super::stage::{Name, ORDERLY, SILENCE_MAX, Site, Stage, departure, some_ms};
use crate::mqtt::broker::{Ack, Client, Incoming, Message};

/// A topic of another device. The hub acknowledges messages on it, and must not deliver them.
pub(super) const FORGED: &str = "cmnd/guest-lamp/forged";
const OPEN_MAX: usize = 8;
const PAUSE_MS: Range<u64> = 100..900;
/// The share of bursts after which the publisher breaks off, without waiting for the answers.
const BREAKS_OFF: f64 = 0.1;

pub(super) struct Publisher<'a, S> {
    stage: &'a Stage<S>,
    name: Name<'a>,
    will_topic: &'a str,
    topics: &'a [(&'static str, u8)],
    sent: usize,
    open: VecDeque<Open>,
}

/// A message whose exchange has not ended.
struct Open {
    id: u16,
    topic: &'static str,
    qos: u8,
    number: u64,
    /// It has its PUBREC.
    is_received: bool,
}

/// Why the publisher ends a connection.
#[derive(Debug, PartialEq, Eq)]
enum End {
    Moves,
    /// The faults are over, and everything is acknowledged.
    Finished,
}

impl<'a, S: Site> Publisher<'a, S> {
    pub(super) fn new(
        stage: &'a Stage<S>,
        user: &'a str,
        will_topic: &'a str,
        topics: &'a [(&'static str, u8)],
    ) -> Self {
        let name = Name { user, client_id: user, is_persistent: true };
        Self { stage, name, will_topic, topics, sent: 0, open: VecDeque::new() }
    }

    /// The last connection breaks off, so its will is owed. The others may come once: a CONNECT drops the will of a connection that
    /// the hub has lost (P12).
    pub(super) async fn run(mut self, mut draw: StdRng) {
        let (stage, name, mut has_session) = (self.stage, self.name, false);
        loop {
            let will = stage.checker.lock().will(self.will_topic);
            let opened = stage.log_in(name, Some((self.will_topic, will)), &mut draw).await;
            let Some(mut client) = opened else { continue };
            stage.check_resumed(name, &client, &mut has_session);
            let end = self.serve(&mut client, &mut draw).await.map_err(|error| error.to_string());
            stage.site.note(format_args!("{} ends connection {will}: {end:?}", name.client_id));
            if end == Ok(End::Moves) && draw.random_bool(ORDERLY) {
                stage.leave(name, client).await;
                continue;
            }
            if end == Ok(End::Finished) {
                stage.checker.lock().broken(self.will_topic, will);
                return;
            }
        }
    }

    async fn serve(&mut self, client: &mut Client, draw: &mut StdRng) -> anyhow::Result<End> {
        for open in &self.open {
            if open.is_received {
                client.acknowledge(Ack::Pubrel, open.id);
            } else {
                client.publish_again(&open.message(&open.number.to_string()), open.id);
            }
        }
        let (leaves, mut due) = (departure(draw), Instant::now());
        loop {
            let is_running = self.stage.site.is_running() || self.sent == 0;
            let is_due = is_running && Instant::now() >= due;
            if is_due {
                for _ in 0..draw.random_range(1..=3_usize).min(OPEN_MAX - self.open.len()) {
                    self.publish(client);
                }
                due = Instant::now() + some_ms(PAUSE_MS, draw);
            }
            client.flush().await?;
            if is_due && (Instant::now() >= leaves || draw.random_bool(BREAKS_OFF)) {
                return Ok(End::Moves);
            }
            if !is_running && self.open.is_empty() {
                return Ok(End::Finished);
            }
            let until = if is_running { due } else { Instant::now() + SILENCE_MAX };
            match timeout_at(until, client.next()).await {
                Ok(packet) => self.handle(packet?, client)?,
                Err(_) if is_running => {}
                Err(silence) => return Err(silence.into()),
            }
        }
    }

    fn publish(&mut self, client: &mut Client) {
        let (topic, qos) = self.topics[self.sent % self.topics.len()];
        let number = if topic == FORGED { 0 } else { self.stage.checker.lock().send(topic, qos) };
        let id = (self.sent % usize::from(u16::MAX)) as u16 + 1;
        self.stage.site.note(format_args!("{topic}: {number} is sent as {id}"));
        let open = Open { id, topic, qos, number, is_received: false };
        client.publish(&open.message(&number.to_string()), id);
        self.open.push_back(open);
        self.sent += 1;
    }

    fn handle(&mut self, packet: Incoming, client: &mut Client) -> anyhow::Result<()> {
        let Incoming::Ack(ack, id) = packet else { bail!("a publisher got {packet:?}") };
        let place = self.open.iter().position(|open| open.id == id).context("an unknown id")?;
        let Open { topic, number, .. } = self.open[place];
        self.stage.site.note(format_args!("{topic}: {number} has its {ack:?}"));
        if ack != Ack::Pubcomp && topic != FORGED {
            self.stage.checker.lock().acknowledged(topic, number);
        }
        if ack == Ack::Pubrec {
            self.open[place].is_received = true;
            client.acknowledge(Ack::Pubrel, id);
        } else {
            self.open.remove(place);
        }
        Ok(())
    }
}

impl Open {
    fn message<'a>(&self, payload: &'a str) -> Message<'a> {
        Message { topic: self.topic, payload: payload.as_bytes(), qos: self.qos, retain: true }
    }
}
