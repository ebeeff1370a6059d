//! The embedded rumqttd router, behind a guard. Nothing else in the program touches rumqttd.
//!
//! Some ordinary inputs kill the router's thread for good, and it loses messages that a slow link does not fetch. So it
//! gets only input that is known to be safe: fixed ASCII topics (one a shard), one fixed filter, two links that live as
//! long as the router, QoS 0, no retained messages, no shared or persistent sessions.
//!
//! - Publishing can block, so it has a thread of its own.
//! - `ready()` is called once for each `Unschedule`.
//! - A link is closed only after a PINGREQ was answered: a `ready()` that overtakes a DISCONNECT kills the router.
//! - If a link fails, or nothing arrives for [`SILENCE_MAX`], heartbeats included, the router is replaced.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, sync_channel};
use std::thread;
use std::time::{Duration, Instant};

use bytes::Bytes;
use drover_core::message::StoredMessage;
use drover_edge::service;
use drover_proto::admin::Message;
use futures::FutureExt as _;
use parking_lot::Mutex;
use prost::Message as _;
use rumqttd::local::{LinkError, LinkRx, LinkTx};
use rumqttd::protocol::{Disconnect, DisconnectReasonCode, Packet, PingReq};
use rumqttd::{Broker, Config, Notification, RouterConfig};
use tracing::{error, warn};

use super::{Batch, BusState};

/// Size of the router's log for our one filter, in segments of a mebibyte.
const SEGMENT_BYTES: usize = 1 << 20;
const SEGMENTS: usize = 16;
/// Two are used. A link that was not closed properly keeps its slot.
const LINKS_MAX: usize = 8;
/// How many notifications the router queues for a link before it waits for `ready()`.
const NOTIFICATIONS_MAX: u64 = 200;

const FILTER: &str = "drover/live/+";
const HEARTBEAT: &str = "drover/live/heartbeat";
const END: &str = "drover/live/end";

/// Heartbeats show that the router is alive while nothing else is published.
const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(500);
/// After this long without a heartbeat the router counts as dead. Long enough for a machine that swaps.
const SILENCE_MAX: Duration = Duration::from_secs(5);
/// Making a router takes a millisecond, or never ends.
const START_TIMEOUT: Duration = Duration::from_secs(5);
/// Pause between the death of a router and the next one, so that a persistent fault does not use up a core.
const REBUILD_PAUSE: Duration = Duration::from_millis(250);

/// The payload that goes through the router: messages of one shard, and how many the feed had seen before them.
#[derive(Clone, PartialEq, prost::Message)]
struct Envelope {
    #[prost(uint64, tag = "1")]
    before: u64,
    #[prost(message, repeated, tag = "2")]
    messages: Vec<Message>,
}

/// Why a router is replaced.
#[derive(Debug, thiserror::Error)]
enum Failure {
    #[error("its thread cannot be started: {0}")]
    Thread(#[from] std::io::Error),
    #[error("it did not start in time")]
    Start,
    #[error("a link failed: {0}")]
    Link(Box<LinkError>),
    #[error("it did not accept a packet in time")]
    Stuck,
    #[error("it closed a link")]
    Closed,
}

impl From<LinkError> for Failure {
    fn from(error: LinkError) -> Self {
        Self::Link(Box::new(error))
    }
}

/// Runs a router until the feed ends, and replaces it whenever it dies.
pub(super) fn supervise(shared: &Arc<BusState>, batches: Receiver<Batch>) {
    let publishing = Arc::new(Publishing {
        batches: Mutex::new(batches),
        is_over: AtomicBool::new(false),
        #[cfg(test)]
        shared: Arc::clone(shared),
    });
    let mut seen = 0;
    while !publishing.is_over.load(Ordering::Acquire) {
        match Router::start().and_then(|router| router.run(shared, &publishing, &mut seen)) {
            Ok(()) => break,
            Err(failure) => {
                warn!(%failure, "the router for live readers has failed and is replaced");
                shared.rebuilds.fetch_add(1, Ordering::Relaxed);
                metrics::counter!(crate::metrics::BUS_REBUILDS).increment(1);
                thread::sleep(REBUILD_PAUSE);
            }
        }
    }
    shared.end();
}

struct Router {
    sender: Link,
    receiver: Link,
}

struct Link {
    tx: LinkTx,
    rx: LinkRx,
}

impl Router {
    /// Builds the router on a thread that may be lost: making a link to a dead router can block for ever, or panic.
    fn start() -> Result<Self, Failure> {
        let (answer, started) = sync_channel(1);
        thread::Builder::new().name("drover-bus-start".to_owned()).spawn(move || {
            // After a timeout the receiver is gone.
            drop(answer.send(Self::build()));
        })?;
        started.recv_timeout(START_TIMEOUT).map_err(|_| Failure::Start)?
    }

    fn build() -> Result<Self, Failure> {
        let router = RouterConfig {
            max_connections: LINKS_MAX,
            max_outgoing_packet_count: NOTIFICATIONS_MAX,
            max_segment_size: SEGMENT_BYTES,
            max_segment_count: SEGMENTS,
            ..RouterConfig::default()
        };
        let broker = Broker::new(Config { id: 0, router, ..Config::default() });
        let link = |name| -> Result<Link, Failure> {
            let (tx, rx) = broker.link(name)?;
            Ok(Link { tx, rx })
        };
        let (sender, mut receiver) = (link("sender")?, link("receiver")?);
        receiver.tx.subscribe(FILTER)?;
        Ok(Self { sender, receiver })
    }

    /// Runs until the feed ends or the router dies.
    fn run(
        self,
        shared: &BusState,
        publishing: &Arc<Publishing>,
        seen: &mut u64,
    ) -> Result<(), Failure> {
        let Self { sender, mut receiver } = self;
        let is_alive = Arc::new(AtomicBool::new(true));
        let (publishing, alive) = (Arc::clone(publishing), Arc::clone(&is_alive));
        thread::Builder::new()
            .name("drover-bus-publish".to_owned())
            .spawn(move || publishing.run(sender, &alive))?;
        let ended = receiver.deliver_all(shared, seen);
        is_alive.store(false, Ordering::Release);
        ended?;
        receiver.close()
    }
}

/// The publishing side. It outlives routers: a message that waits when one dies is published to the next.
struct Publishing {
    /// Locked by one publisher at a time, and never during a publish, which can block for ever.
    batches: Mutex<Receiver<Batch>>,
    /// The feed has ended.
    is_over: AtomicBool,
    #[cfg(test)]
    shared: Arc<BusState>,
}

impl Publishing {
    fn run(&self, mut link: Link, is_alive: &AtomicBool) {
        match self.publish_all(&mut link.tx, is_alive) {
            Ok(()) if self.is_over.load(Ordering::Acquire) => {
                if let Err(failure) = link.close() {
                    warn!(%failure, "a link to the router for live readers was not closed in order");
                }
            }
            // The receiving side notices it, too, and replaces the router.
            Ok(()) | Err(_) => {}
        }
    }

    fn publish_all(&self, link: &mut LinkTx, is_alive: &AtomicBool) -> Result<(), Failure> {
        while is_alive.load(Ordering::Acquire) {
            let batch = {
                let batches = self.batches.lock();
                batches.recv_timeout(HEARTBEAT_INTERVAL)
            };
            match batch {
                Ok(batch) => {
                    #[cfg(test)]
                    self.poison(link)?;
                    Self::publish(link, &batch)?;
                }
                Err(RecvTimeoutError::Timeout) => drop(link.publish(HEARTBEAT, Bytes::new())?),
                Err(RecvTimeoutError::Disconnected) => {
                    self.is_over.store(true, Ordering::Release);
                    link.publish(END, Bytes::new())?;
                    return Ok(());
                }
            }
        }
        Ok(())
    }

    fn publish(link: &mut LinkTx, batch: &Batch) -> Result<(), Failure> {
        let mut before = batch.before;
        for run in batch.messages.chunk_by(|a, b| a.shard == b.shard) {
            let topic = format!("drover/live/{}", run[0].shard);
            let envelope = Envelope { before, messages: run.iter().filter_map(public).collect() };
            link.publish(topic, envelope.encode_to_vec())?;
            before += run.len() as u64;
        }
        Ok(())
    }
}

#[cfg(test)]
impl Publishing {
    /// A topic whose first letter is not ASCII kills the router.
    fn poison(&self, link: &mut LinkTx) -> Result<(), Failure> {
        if self.shared.poison.swap(false, Ordering::AcqRel) {
            link.publish("é", Bytes::new())?;
        }
        Ok(())
    }
}

/// Leaves out stored records that cannot be decoded as messages. Readers of the stream get an error for them.
pub(super) fn public(stored: &StoredMessage) -> Option<Message> {
    service::messages::message(stored.clone())
        .inspect_err(|error| {
            error!(shard = %stored.shard, offset = %stored.offset, %error, "a stored message cannot be read");
        })
        .ok()
}

impl Link {
    /// Delivers until the publisher sends [`END`].
    fn deliver_all(&mut self, shared: &BusState, seen: &mut u64) -> Result<(), Failure> {
        loop {
            match self.next()? {
                Notification::Forward(forward) if forward.publish.topic == END => return Ok(()),
                Notification::Forward(forward) if forward.publish.topic == HEARTBEAT => {}
                Notification::Forward(forward) => match Envelope::decode(forward.publish.payload) {
                    Ok(envelope) => shared.deliver(envelope.before, &envelope.messages, seen),
                    Err(error) => error!(%error, "the router for live readers changed a payload"),
                },
                Notification::DeviceAck(_)
                | Notification::ReplicaData { .. }
                | Notification::ReplicaAcks { .. }
                | Notification::Shadow(_)
                | Notification::Unschedule
                | Notification::Disconnect(..) => {}
            }
        }
    }

    /// Closes the link after a PINGREQ was answered, so that nothing from the router is still on its way.
    fn close(mut self) -> Result<(), Failure> {
        self.send(Packet::PingReq(PingReq))?;
        loop {
            if let Notification::DeviceAck(ack) = self.next()?
                && matches!(Packet::from(ack), Packet::PingResp(_))
            {
                break;
            }
        }
        let reason_code = DisconnectReasonCode::NormalDisconnection;
        self.send(Packet::Disconnect(Disconnect { reason_code }, None))
    }

    fn next(&mut self) -> Result<Notification, Failure> {
        loop {
            match self.rx.recv_deadline(deadline()) {
                Ok(Some(Notification::Unschedule)) => self.rx.ready()?,
                Ok(Some(Notification::Disconnect(..))) => return Err(Failure::Closed),
                Ok(Some(notification)) => return Ok(notification),
                Ok(None) => {}
                Err(error) => return Err(error.into()),
            }
        }
    }

    /// `LinkTx::send` is async in name only: it blocks while the router's queue is full, and answers at once.
    fn send(&mut self, packet: Packet) -> Result<(), Failure> {
        match self.tx.send(packet).now_or_never() {
            Some(sent) => Ok(sent.map(drop)?),
            None => Err(Failure::Stuck),
        }
    }
}

#[expect(
    clippy::disallowed_methods,
    reason = "rumqttd takes no other clock, and this is a thread of its own"
)]
fn deadline() -> Instant {
    Instant::now() + SILENCE_MAX
}
