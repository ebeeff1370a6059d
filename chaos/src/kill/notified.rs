//! Sirens whose alarms a notification sends to a webhook. [`Checker`] steers them, and compares their steps with the messages.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::ensure;
use parking_lot::Mutex;
use serde_json::json;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::device::{CONNECT_TIMEOUT, SILENCE_MAX};
use super::{polled, routed};
use crate::fleet::Fleet;
use crate::mqtt::codec::{Packet, put_publish};
use crate::mqtt::link::Link;
use crate::nodes::Nodes;
use crate::promises::Violation;
use crate::promises::notifications::{Checker, Notifications};
use crate::receiver::Receiver;

/// The name of the rule, the contact and the notification.
const NAME: &str = "siren";
const PREFIX: &str = "guest-siren-";
/// A message names at most ten alarms.
const SIRENS: usize = 4;
/// Enough time for an alarm and its all-clear, if the contact's back-off has grown to half a minute.
const PATIENCE: Duration = Duration::from_mins(2);
const PAUSE: Duration = Duration::from_millis(500);

/// The sirens of a run. Dropping this ends them.
pub(super) struct Notified {
    sirens: Arc<Sirens>,
    tasks: JoinSet<()>,
}

struct Sirens {
    fleet: Fleet,
    contact: Receiver,
    checker: Mutex<Checker>,
    is_running: AtomicBool,
}

impl Notified {
    pub(super) async fn start(nodes: &Nodes) -> anyhow::Result<Self> {
        // It refuses nothing, because a refused alarm may become a dead letter.
        let contact = routed::receiver(nodes, 0).await?;
        let webhook = json!({ "type": "webhook", "template": "{{ alarms }}" });
        let route = json!({ "source": "alarms", "url": contact.url(NAME), "every": "1s", "contact": webhook });
        let rule =
            json!({ "devices": format!("STARTS_WITH(deviceId, '{PREFIX}')"), "when": "level > 0" });
        let notification =
            json!({ "rules": [NAME, polled::NAME], "steps": [{ "contacts": [NAME] }] });
        for (kind, document) in [("route", route), ("rule", rule), ("notification", notification)] {
            nodes.admin().define(kind, NAME, &document.to_string()).await?;
        }
        let fleet = nodes.fleet(&format!("{PREFIX}{{n}}"));
        nodes.admin().create_devices(&fleet, 0..SIRENS).await?;
        let (checker, is_running) = (Mutex::default(), AtomicBool::new(true));
        let sirens = Arc::new(Sirens { fleet, contact, checker, is_running });
        let mut tasks = JoinSet::new();
        for number in 0..SIRENS {
            tasks.spawn(Arc::clone(&sirens).run(number));
        }
        Ok(Self { sirens, tasks })
    }

    /// Call this after the faults. Each siren then clears its alarm for the last time.
    pub(super) fn stop(&self) {
        self.sirens.is_running.store(false, Ordering::Relaxed);
    }

    /// Waits until the contact has been told everything or [`PATIENCE`] is over.
    pub(super) async fn finish(self) -> Notifications {
        let ended = timeout(PATIENCE, self.tasks.join_all()).await;
        let mut found = self.sirens.checker.lock().verdict();
        if ended.is_err() {
            let seen = "they have not finished";
            found.violations.push(Violation::new("I-38 heal", "the sirens", seen));
        }
        found
    }
}

impl Sirens {
    /// Tries the nodes in turn. A new connection replaces the one before, so no old level arrives late.
    async fn run(self: Arc<Self>, number: usize) {
        for address in self.fleet.addresses.iter().cycle().skip(number) {
            let session = async {
                let link = timeout(CONNECT_TIMEOUT, self.fleet.connect_to(number, *address));
                self.serve(number, link.await??).await
            };
            let Err(error) = session.await else { return };
            tracing::debug!(siren = number, "{error:#}");
            sleep(PAUSE).await;
        }
    }

    /// Repeats each level until the contact knows it, because a new rule may begin after the first message.
    async fn serve(&self, number: usize, mut link: Link) -> anyhow::Result<()> {
        while let Some(level) = self.level(number) {
            let body = json!({ "level": level }).to_string();
            put_publish(&mut link.out, &self.fleet.topic(number), Some(1), body.as_bytes());
            link.flush().await?;
            let answer = timeout(SILENCE_MAX, link.next()).await??;
            ensure!(matches!(answer, Packet::PubAck { .. }), "{answer:?} instead of a PUBACK");
            sleep(PAUSE).await;
        }
        Ok(())
    }

    fn level(&self, number: usize) -> Option<u64> {
        let mut checker = self.checker.lock();
        for taken in self.contact.drain() {
            checker.told(&taken.event);
        }
        checker.level(&self.fleet.id(number), self.is_running.load(Ordering::Relaxed))
    }
}
