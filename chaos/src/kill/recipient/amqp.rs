//! One AMQP connection of a recipient: it completes, rejects and abandons commands.
//!
//! Its link has the receiver settle mode `second`, so the hub confirms each outcome. That tells the device when a command has
//! ended, and how, without probes (I-19).

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use drover_core::mailbox::Settlement;
use rand::Rng as _;
use serde_json::Value;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use super::session::{End, LOCK_MAX};
use super::{CONNECT_TIMEOUT, Mood, Recipient};
use crate::amqp::connection::{Connection, Event, Outcome, Source};
use crate::amqp::hub::{self, Message};
use crate::history::Moment;
use crate::history::commands::Delivery;

/// Less than the hub locks for a connection, so that some commands wait for credit.
const CREDIT: u32 = 4;
/// A back end sends several commands in this time. After it, the device tries another node.
const SILENCE_MAX: Duration = Duration::from_secs(10);
const POLL: Duration = Duration::from_millis(200);

pub(super) struct Session<'a> {
    device: &'a mut Recipient,
    connection: Connection,
    begun: Moment,
    opened: Instant,
    /// By delivery id: the index and the delivery count of a delivery whose outcome the hub has not answered.
    settling: BTreeMap<u32, (usize, u64)>,
    abandoned: BTreeSet<String>,
}

impl<'a> Session<'a> {
    pub(super) async fn open(device: &'a mut Recipient, node: usize) -> anyhow::Result<Self> {
        let (fleet, begun) = (&device.fleet, device.clock.moment());
        let address = format!("/devices/{}/messages/devicebound", fleet.id(device.number));
        let connect = async {
            let node = fleet.addresses[node % fleet.addresses.len()];
            let mut connection = hub::devices(fleet, [device.number], node).await?;
            let source =
                Source { address: &address, selector: None, credit: CREDIT, settles_second: true };
            let link = connection.attach_source(source);
            hub::until_attached(&mut connection, link).await.map(|()| connection)
        };
        let connection = timeout(CONNECT_TIMEOUT, connect).await??;
        device.opened(begun);
        let (settling, abandoned) = (BTreeMap::new(), BTreeSet::new());
        Ok(Self { device, connection, begun, opened: Instant::now(), settling, abandoned })
    }

    pub(super) async fn run(mut self, mood: &watch::Receiver<Mood>) -> anyhow::Result<End> {
        let mut last_contact = Instant::now();
        loop {
            let event = timeout(POLL, self.connection.next()).await;
            let mood = *mood.borrow();
            if mood == Mood::Done {
                return Ok(End::Done);
            }
            let Ok(event) = event else {
                ensure!(last_contact.elapsed() < SILENCE_MAX, "nothing came in {SILENCE_MAX:?}");
                continue;
            };
            last_contact = Instant::now();
            match event? {
                Event::Message(id, sections) => {
                    self.commanded(id, &Message::read(&sections), mood)?;
                }
                Event::Confirmed(ids, outcome) => self.confirmed(ids, &outcome),
                Event::Detached(_, error) => bail!("{error}"),
                Event::Attached(_) | Event::Settled(..) => {}
            }
            // The break comes before an outcome is sent, before it is confirmed, or right after that.
            if mood == Mood::Moody && self.device.random.random_bool(0.05) {
                if self.device.random.random_bool(0.5) {
                    self.connection.flush().await?;
                }
                return Ok(End::BrokenOff);
            }
        }
    }

    fn commanded(&mut self, id: u32, message: &Message<'_>, mood: Mood) -> anyhow::Result<()> {
        let Recipient { seen, clock, random, .. } = &mut *self.device;
        let content: Value = serde_json::from_slice(message.body)?;
        let command = content["command"].as_str().context("a command without its id")?;
        if content["device"] != *seen.telemetry.device {
            seen.telemetry.complaints.push(format!("got what is another's: {content}"));
        }
        // If a lock expires, the next delivery can cross the outcome of the former. The device repeats that outcome.
        let crossed = self.settling.values().find_map(|(index, count)| {
            let former = &seen.deliveries[*index];
            former.settled.filter(|_| former.command == command && *count < message.delivery_count)
        });
        if let Some(settlement @ (Settlement::Complete | Settlement::Reject)) = crossed {
            self.connection.settle(id, settlement);
            return Ok(());
        }
        let settlement = match random.random_range(0..100) {
            0..5 if mood == Mood::Moody => Settlement::Reject,
            5..15 if mood == Mood::Moody => Settlement::Abandon,
            _ => Settlement::Complete,
        };
        self.connection.settle(id, settlement);
        self.settling.insert(id, (seen.deliveries.len(), message.delivery_count));
        seen.deliveries.push(Delivery {
            command: command.to_owned(),
            connection: seen.telemetry.connections.into(),
            earliest_ms: clock.unix_ms_at(self.begun),
            latest_ms: clock.unix_ms(),
            is_marked: message.delivery_count > 0,
            may_be_relocked: self.abandoned.contains(command) || self.opened.elapsed() >= LOCK_MAX,
            settled: Some(settlement),
            is_confirmed: false,
            ended: None,
        });
        if settlement == Settlement::Abandon {
            self.abandoned.insert(command.to_owned());
        }
        Ok(())
    }

    /// An answer other than the device's own outcome confirms nothing.
    fn confirmed(&mut self, ids: RangeInclusive<u32>, outcome: &Outcome) {
        for (index, _) in ids.filter_map(|id| self.settling.remove(&id)) {
            let delivery = &mut self.device.seen.deliveries[index];
            delivery.is_confirmed = outcome.as_ref().ok() == delivery.settled.as_ref();
            if delivery.is_confirmed && delivery.settled != Some(Settlement::Abandon) {
                delivery.ended = Some(self.device.clock.moment());
            }
        }
    }
}
