//! The packets of a client that are not answered yet, in the order of their arrival, and its open messages of QoS 2.
//!
//! A persistent session commits the packet id of such a message together with the message, and removes it before the PUBCOMP. So a
//! repetition is recognised at any node. The id of a refused message is never committed.

use std::collections::{BTreeSet, VecDeque};
use std::mem::take;

use bytes::Bytes;
use drover_cluster::wire::publication::Publication;
use drover_types::agent::Marks;
use tokio::time::Instant;

use crate::broker::fanout::hub_topics::is_hub_topic;
use crate::config::Config;
use crate::packets::{Reason, Reply, Step, Subscription, Version};

/// The start of the keys of session entries that hold packet ids.
const UNRELEASED: &str = "q/";

/// A request to the cluster.
#[derive(Debug, PartialEq)]
pub enum Request {
    /// Commit the messages, each with its mark. A message to one of the hub's own topics is alone in its request.
    Publish(Vec<Publication>, Marks),
    Subscribe(Vec<Subscription>),
    Unsubscribe(Vec<String>),
}

/// The outcome of a request: a reason for each of its messages or filters.
pub type Outcome = Vec<Reason>;

/// A reply, with the time at which its message was received.
#[derive(Debug, PartialEq, Eq)]
pub struct Answer {
    pub reply: Reply,
    pub received: Option<Instant>,
}

impl From<Reply> for Answer {
    fn from(reply: Reply) -> Self {
        Self { reply, received: None }
    }
}

#[derive(Debug)]
pub(super) struct Queue {
    version: Version,
    is_persistent: bool,
    waiting: VecDeque<Work>,
    bytes: usize,
    /// How many items at the front belong to the request in progress.
    in_progress: usize,
    /// The packet ids of QoS 2 between PUBLISH and PUBREL.
    unreleased: BTreeSet<u16>,
}

#[derive(Debug)]
struct Work {
    packet_id: u16,
    /// What counts against the window.
    bytes: usize,
    task: Task,
}

#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "the largest is the most frequent")]
enum Task {
    Exchange(Exchange),
    Subscribe(Vec<Subscription>),
    Unsubscribe(Vec<String>),
}

/// A PUBLISH or a PUBREL. It is answered when nothing of it is left to commit.
#[derive(Debug)]
struct Exchange {
    publication: Option<Publication>,
    /// Whether the packet id is to be stored, or to be removed.
    stores_id: Option<bool>,
    /// `None` while the message is not committed.
    reason: Option<Reason>,
    /// `None` at QoS 0.
    step: Option<Step>,
    received: Instant,
}

impl Queue {
    pub(super) fn new(
        version: Version,
        is_persistent: bool,
        entries: &[(Box<str>, Bytes)],
    ) -> Self {
        let ids = entries.iter().filter_map(|(key, _)| key.strip_prefix(UNRELEASED)?.parse().ok());
        let (waiting, unreleased) = (VecDeque::new(), ids.collect());
        Self { version, is_persistent, waiting, bytes: 0, in_progress: 0, unreleased }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    pub(super) fn has_backlog(&self) -> bool {
        self.waiting.len() > self.in_progress
    }

    pub(super) fn unstored_at_qos_0(&self) -> usize {
        let is_unstored = |work: &&Work| {
            matches!(work.task, Task::Exchange(Exchange { step: None, reason: None, .. }))
        };
        self.waiting.iter().filter(is_unstored).count()
    }

    /// While subscriptions change, acknowledgements of messages could not be processed, so no packets are accepted.
    pub(super) fn has_room(&self, config: &Config) -> bool {
        let is_exchange = |work: &Work| matches!(work.task, Task::Exchange(_));
        self.waiting.len() < config.window_messages
            && self.bytes < config.window_bytes
            && (self.in_progress == 0 || self.waiting.front().is_some_and(is_exchange))
    }

    pub(super) fn unreleased_besides(&self, packet_id: u16) -> usize {
        self.unreleased.len() - usize::from(self.unreleased.contains(&packet_id))
    }

    pub(super) fn publish(&mut self, packet_id: u16, publication: Publication, received: Instant) {
        let qos = publication.qos;
        let is_new = qos < 2 || self.unreleased.insert(packet_id);
        let bytes = size(&publication);
        let exchange = Exchange {
            publication: is_new.then_some(publication),
            stores_id: (is_new && qos == 2 && self.is_persistent).then_some(true),
            reason: (!is_new).then_some(Reason::SUCCESS),
            step: (qos > 0).then_some(if qos == 1 { Step::Puback } else { Step::Pubrec }),
            received,
        };
        self.push(packet_id, bytes, Task::Exchange(exchange));
    }

    pub(super) fn release(&mut self, packet_id: u16, received: Instant) {
        let is_known = self.unreleased.remove(&packet_id);
        let exchange = Exchange {
            publication: None,
            stores_id: (is_known && self.is_persistent).then_some(false),
            reason: Some(if is_known { Reason::SUCCESS } else { Reason::UNKNOWN_PACKET_ID }),
            step: Some(Step::Pubcomp),
            received,
        };
        self.push(packet_id, 0, Task::Exchange(exchange));
    }

    pub(super) fn subscribe(&mut self, packet_id: u16, subscriptions: Vec<Subscription>) {
        let bytes = subscriptions.iter().map(|it| size_of_val(it) + it.filter.len()).sum();
        self.push(packet_id, bytes, Task::Subscribe(subscriptions));
    }

    pub(super) fn unsubscribe(&mut self, packet_id: u16, filters: Vec<String>) {
        let bytes = filters.iter().map(|it| size_of_val(it) + it.len()).sum();
        self.push(packet_id, bytes, Task::Unsubscribe(filters));
    }

    fn push(&mut self, packet_id: u16, bytes: usize, task: Task) {
        self.bytes += bytes;
        self.waiting.push_back(Work { packet_id, bytes, task });
    }

    fn pop(&mut self) {
        self.bytes -= self.waiting.pop_front().map_or(0, |work| work.bytes);
        if self.waiting.is_empty() {
            self.waiting = VecDeque::new();
        }
    }

    /// Answers the exchanges at the front that are done. Fails at a refusal that no acknowledgement can carry.
    pub(super) fn answer(&mut self, replies: &mut VecDeque<Answer>) -> Result<(), Reason> {
        while self.in_progress == 0
            && let Some(Work { packet_id, task: Task::Exchange(done), .. }) = self.waiting.front()
            && let Exchange { reason: Some(reason), stores_id: None, step, received, .. } = done
        {
            let can_tell = self.version == Version::V5 && step.is_some();
            // A client that is disconnected for a denied message would repeat it for ever (P8).
            let is_harmless = *reason == Reason::PUBLISH_DENIED || *step == Some(Step::Pubcomp);
            if reason.is_failure() && !can_tell && !is_harmless {
                return Err(reason.clone());
            }
            replies.extend(step.map(|step| Answer {
                reply: Reply::Ack { step, packet_id: *packet_id, reason: reason.clone() },
                received: (step != Step::Pubcomp).then_some(*received),
            }));
            self.pop();
        }
        Ok(())
    }

    /// Call it after [`Queue::answer`].
    pub(super) fn poll_request(&mut self, config: &Config) -> Option<Request> {
        if self.in_progress > 0 {
            return None;
        }
        let request = match &mut self.waiting.front_mut()?.task {
            Task::Exchange(_) => return Some(self.batch(config)),
            Task::Subscribe(subscriptions) => Request::Subscribe(take(subscriptions)),
            Task::Unsubscribe(filters) => Request::Unsubscribe(take(filters)),
        };
        self.in_progress = 1;
        Some(request)
    }

    /// Combines the exchanges at the front, up to the limits of a batch. The first one is always included.
    fn batch(&mut self, config: &Config) -> Request {
        let mut publications = Vec::with_capacity(self.waiting.len().min(config.batch_messages));
        let (mut marks, mut bytes) = (Marks::default(), 0);
        for work in self.waiting.iter_mut().take(config.batch_messages) {
            let Task::Exchange(exchange) = &mut work.task else { break };
            let is_alone = exchange.publication.as_ref().is_some_and(|it| is_hub_topic(&it.topic));
            bytes += work.bytes;
            let name: Option<Box<str>> =
                exchange.stores_id.map(|_| format!("{UNRELEASED}{}", work.packet_id).into());
            // A client may send a PUBREL before it has the PUBREC, but a batch removes its marks first.
            let is_early = exchange.stores_id == Some(false)
                && marks.added.values().any(|added| Some(added) == name.as_ref());
            if self.in_progress > 0 && (is_alone || is_early || bytes > config.batch_bytes) {
                break;
            }
            self.in_progress += 1;
            if exchange.stores_id.take() == Some(true) {
                marks.added.extend(name.map(|name| (publications.len(), name)));
            } else {
                marks.removed.extend(name);
            }
            publications.extend(exchange.publication.take());
            if is_alone {
                break;
            }
        }
        Request::Publish(publications, marks)
    }

    /// Returns the reply to a change of subscriptions. Exchanges are answered by [`Queue::answer`].
    pub(super) fn handle_outcome(&mut self, reasons: Outcome) -> Option<Answer> {
        let count = take(&mut self.in_progress);
        let Work { packet_id, task, .. } = self.waiting.front()?;
        let reply = match task {
            Task::Subscribe(_) => Reply::Suback { packet_id: *packet_id, reasons },
            Task::Unsubscribe(_) => Reply::Unsuback { packet_id: *packet_id, reasons },
            Task::Exchange(_) => {
                self.judge(count, reasons);
                return None;
            }
        };
        self.pop();
        Some(reply.into())
    }

    /// Gives each message among the first items its reason.
    fn judge(&mut self, count: usize, reasons: Outcome) {
        let messages =
            self.waiting.iter_mut().take(count).filter_map(|work| match &mut work.task {
                Task::Exchange(exchange) if exchange.reason.is_none() => {
                    Some((work.packet_id, exchange))
                }
                Task::Exchange(_) | Task::Subscribe(_) | Task::Unsubscribe(_) => None,
            });
        for ((packet_id, exchange), reason) in messages.zip(reasons) {
            // Before version 5, a denied message is acknowledged like any other.
            let is_hidden = self.version != Version::V5 && reason == Reason::PUBLISH_DENIED;
            if exchange.step == Some(Step::Pubrec) && reason.is_failure() && !is_hidden {
                // No PUBREL follows, and the client may use the id for another message.
                self.unreleased.remove(&packet_id);
            }
            exchange.reason = Some(reason);
        }
    }
}

fn size(publication: &Publication) -> usize {
    let Publication { topic, payload, content_type, response_topic, correlation, user, .. } =
        publication;
    let texts = user.iter().flat_map(|(name, value)| [name, value]);
    let texts = texts.chain(content_type).chain(response_topic).chain([topic]);
    texts.map(String::len).sum::<usize>()
        + payload.len()
        + correlation.as_ref().map_or(0, Bytes::len)
}
