//! The queues between a connection and its worker: events go in, and downlinks come out. Empty queues hold no memory.

use std::collections::VecDeque;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bytes::Bytes;
use drover_cluster::{Cluster, Error};
use drover_core::broker::topic;
use drover_core::delivery::{Delivery, EndReason};
use drover_core::ids::CommandSequence;
use drover_core::mailbox::{Handover, Remark};
use futures::future::BoxFuture;
use futures::stream::{self, BoxStream, SelectAll, StreamExt};
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};

use crate::dialects::{Completion, Outgoing};

/// While this many events wait, deliveries stay in the queues of their sessions.
const EVENTS_MAX: usize = 64;
/// A device that leaves more unread is cut off.
const DOWNLINK_BYTES_MAX: usize = 4 * 1024 * 1024;
/// A connection that has not taken a command this long after its handover must ask again.
const HANDOVER_AGE_MAX: Duration = Duration::from_secs(1);

/// Numbers the sessions of a connection: 0 is the device's own, and a child gets a new number each time it connects.
pub(super) type Serial = u64;
pub(super) const OWN: Serial = 0;

pub(super) type Deliveries = mpsc::Receiver<Box<Delivery>>;

/// A message for this connection only.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Downlink {
    pub topic: String,
    pub payload: Bytes,
    /// 0 or 1.
    pub qos: u8,
    pub token: Token,
}

/// Names a downlink when it is written or acknowledged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Token {
    pub(super) number: u64,
    /// The session whose command is complete once the device has the downlink.
    pub(super) completes: Option<Serial>,
}

/// The command that a downlink carries.
#[derive(Debug, Clone, Copy)]
pub(super) struct Carried {
    pub(super) serial: Serial,
    pub(super) sequence: CommandSequence,
    pub(super) handover: Handover,
}

/// What must hold when the connection takes a downlink.
#[derive(Clone, Copy)]
pub(super) enum Guard {
    Command(Carried, Consent),
    /// Its caller waits until then.
    Call(Instant),
}

/// Whether the mailbox has agreed to the handover of a command.
#[derive(Clone, Copy)]
pub(super) enum Consent {
    Missing,
    Asked,
    Given(Instant),
}

/// Why the connection must be closed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum End {
    Ended(EndReason),
    /// Too many downlinks or commands wait for the device.
    Unread,
    Failed(Error),
}

#[derive(Debug)]
pub(super) enum Event {
    Subscribed,
    /// A downlink was acknowledged or, with a remark, only written.
    Received(Serial, Token, Option<Remark>),
    /// The connection has room for the first downlink, which is this command.
    HandOver(Carried),
    /// The gateway may have new children.
    Wake,
    /// `None`: the queue of the session was dropped.
    Delivery(Serial, Option<Box<Delivery>>),
    /// A command may have stopped waiting.
    Due(Serial),
    /// The deadline of the dialect may have come.
    Deadline,
    /// A restored hub was resumed.
    Released,
}

#[derive(Default)]
pub(super) struct Queues(Mutex<State>);

#[derive(Default)]
struct State {
    /// With the granted QoS.
    filters: Vec<(Box<str>, u8)>,
    has_new_filters: bool,
    events: VecDeque<Event>,
    /// A task is taking the events.
    is_working: bool,
    awaits_release: bool,
    /// The deliveries of children, and timers.
    sources: Option<Box<SelectAll<BoxStream<'static, Event>>>>,
    downlinks: VecDeque<(Downlink, Option<Guard>)>,
    downlink_bytes: usize,
    /// The number of the last downlink whose consent lapsed before the connection took it.
    overdue: u64,
    last_token: u64,
    end: Option<End>,
    waker: Option<Waker>,
}

/// The connection's side.
impl Queues {
    /// Replaces a filter, or without a QoS removes it.
    pub(super) fn set_filter(&self, filter: &str, qos: Option<u8>) {
        let mut state = self.0.lock();
        state.filters.retain(|(known, _)| **known != *filter);
        let Some(qos) = qos else { return };
        state.filters.reserve_exact(1);
        state.filters.push((filter.into(), qos));
        state.review_filters();
    }

    /// At most one [`Event::Wake`] waits: it can take longer than its period, and would crowd out the deliveries.
    pub(super) fn push(&self, event: Event) {
        let mut state = self.0.lock();
        let is_wake = |it: &Event| matches!(it, Event::Wake);
        if is_wake(&event) && state.events.iter().any(is_wake) {
            return;
        }
        state.events.push_back(event);
    }

    /// Turns deliveries and timers into events. Returns the end, once there is one.
    pub(super) fn collect(&self, own: &mut Deliveries, context: &mut Context<'_>) -> Option<End> {
        let mut state = self.0.lock();
        if state.waker.as_ref().is_none_or(|waker| !waker.will_wake(context.waker())) {
            state.waker = Some(context.waker().clone());
        }
        while state.end.is_none() && state.events.len() < EVENTS_MAX {
            let Poll::Ready(delivery) = own.poll_recv(context) else { break };
            match delivery.as_deref() {
                None => state.end = Some(End::Ended(EndReason::Gap)),
                Some(Delivery::End(reason)) => state.end = Some(End::Ended(*reason)),
                Some(_) => state.events.push_back(Event::Delivery(OWN, delivery)),
            }
        }
        while state.end.is_none() && state.events.len() < EVENTS_MAX {
            match state.sources.as_mut().map(|sources| sources.poll_next_unpin(context)) {
                Some(Poll::Ready(Some(event))) => state.events.push_back(event),
                Some(Poll::Ready(None)) => state.sources = None,
                Some(Poll::Pending) | None => break,
            }
        }
        state.end.clone()
    }

    /// Whether the caller must start a task for the events.
    pub(super) fn needs_task(&self) -> bool {
        let mut state = self.0.lock();
        let needs = !state.is_working && !state.events.is_empty() && state.end.is_none();
        state.is_working |= needs;
        needs
    }

    /// A command may have ended while it waited. So it holds up the queue until the worker has asked its mailbox.
    pub(super) fn next_downlink(&self) -> Option<Downlink> {
        let mut locked = self.0.lock();
        let state = &mut *locked;
        while matches!(state.downlinks.front()?.1, Some(Guard::Call(end)) if end <= Instant::now())
        {
            state.pop_downlink();
        }
        if let (first, Some(Guard::Command(carried, consent))) = state.downlinks.front_mut()? {
            match *consent {
                Consent::Given(at) if at.elapsed() < HANDOVER_AGE_MAX => {}
                Consent::Asked => return None,
                Consent::Missing | Consent::Given(_) => {
                    if matches!(consent, Consent::Given(_)) {
                        state.overdue = first.token.number;
                    }
                    *consent = Consent::Asked;
                    state.events.push_back(Event::HandOver(*carried));
                    return None;
                }
            }
        }
        state.pop_downlink()
    }

    pub(super) fn is_overdue(&self) -> bool {
        let state = self.0.lock();
        state.downlinks.front().is_some_and(|(first, _)| first.token.number == state.overdue)
    }

    pub(super) fn take_events(&self) -> VecDeque<Event> {
        std::mem::take(&mut self.0.lock().events)
    }
}

/// The worker's side.
impl Queues {
    /// `None`: the task must end.
    pub(super) fn next_event(&self) -> Option<Event> {
        let mut state = self.0.lock();
        if state.events.len() >= EVENTS_MAX {
            state.wake();
        }
        let event = if state.end.is_none() { state.events.pop_front() } else { None };
        if state.events.is_empty() {
            state.events = VecDeque::new();
        }
        state.is_working = event.is_some();
        event
    }

    /// Has the filters compared with the rows again.
    pub(super) fn review_filters(&self) {
        self.0.lock().review_filters();
    }

    /// Wakes the worker after a change of its type, even if the device is silent.
    pub(super) fn review_after(&self, change: BoxFuture<'static, ()>) {
        self.add_source(stream::once(change).map(|()| Event::Subscribed).boxed());
    }

    pub(super) fn take_new_filters(&self) -> bool {
        std::mem::take(&mut self.0.lock().has_new_filters)
    }

    /// Whether the device has subscribed to a topic of this filter.
    pub(super) fn listens_to(&self, filter: &str) -> bool {
        self.0.lock().filters.iter().any(|(known, _)| topic::overlaps(known, filter))
    }

    /// Queues a downlink. `None`: no subscription matches.
    pub(super) fn send(&self, outgoing: &Outgoing, guard: Option<Guard>) -> Option<Token> {
        let mut state = self.0.lock();
        let matching = state.filters.iter().filter(|(it, _)| topic::matches(it, &outgoing.topic));
        let qos = matching.map(|(_, qos)| *qos).max()?.min(outgoing.qos);
        state.last_token += 1;
        let completes = match guard.filter(|_| outgoing.completion == Completion::Receipt) {
            Some(Guard::Command(carried, _)) => Some(carried.serial),
            Some(Guard::Call(_)) | None => None,
        };
        let token = Token { number: state.last_token, completes };
        let (topic, payload) = (outgoing.topic.clone(), outgoing.payload.clone());
        let downlink = Downlink { topic, payload, qos, token };
        if state.downlink_bytes > DOWNLINK_BYTES_MAX {
            state.end.get_or_insert(End::Unread);
        } else {
            state.downlink_bytes += downlink.bytes();
            state.downlinks.push_back((downlink, guard));
        }
        state.wake();
        Some(token)
    }

    /// Answers [`Event::HandOver`]: the connection may take the command.
    pub(super) fn release_first(&self) {
        let mut state = self.0.lock();
        if let Some((_, Some(Guard::Command(_, consent)))) = state.downlinks.front_mut() {
            *consent = Consent::Given(Instant::now());
        }
        state.wake();
    }

    /// Answers [`Event::HandOver`]: the command is not sent.
    pub(super) fn withdraw_first(&self) {
        let mut state = self.0.lock();
        state.pop_downlink();
        state.wake();
    }

    /// Queues answers. Those that no subscription matches are dropped, as by any broker.
    pub(super) fn answer(&self, answers: &[Outgoing]) {
        for answer in answers {
            self.send(answer, None);
        }
    }

    /// The number of the first downlink that the connection has not taken.
    pub(super) fn first_untaken(&self) -> u64 {
        self.0.lock().downlinks.front().map_or(u64::MAX, |(first, _)| first.token.number)
    }

    pub(super) fn add_child(&self, serial: Serial, mut deliveries: Deliveries) {
        let delivered = stream::poll_fn(move |context| deliveries.poll_recv(context));
        let all = delivered.map(Some).chain(stream::iter([None]));
        self.add_source(all.map(move |delivery| Event::Delivery(serial, delivery)).boxed());
    }

    pub(super) fn remind(&self, serial: Serial, wait: Duration) {
        self.add_source(stream::once(sleep(wait)).map(move |()| Event::Due(serial)).boxed());
    }

    pub(super) fn await_deadline(&self, wait: Duration) {
        self.add_source(stream::once(sleep(wait)).map(|()| Event::Deadline).boxed());
    }

    /// Asks for [`Event::Released`]. One event serves all sessions of the connection.
    pub(super) fn await_release(&self, cluster: &Cluster) {
        let is_first = !std::mem::replace(&mut self.0.lock().awaits_release, true);
        if is_first {
            let cluster = cluster.clone();
            let released = stream::once(async move { cluster.until_released().await });
            self.add_source(released.map(|()| Event::Released).boxed());
        }
    }

    /// The first reason counts.
    pub(super) fn end(&self, end: End) {
        let mut state = self.0.lock();
        state.end.get_or_insert(end);
        state.wake();
    }

    fn add_source(&self, source: BoxStream<'static, Event>) {
        let mut state = self.0.lock();
        state.sources.get_or_insert_default().push(source);
        state.wake();
    }
}

impl State {
    fn pop_downlink(&mut self) -> Option<Downlink> {
        let (downlink, _) = self.downlinks.pop_front()?;
        self.downlink_bytes -= downlink.bytes();
        if self.downlinks.is_empty() {
            self.downlinks = VecDeque::new();
        }
        Some(downlink)
    }

    fn review_filters(&mut self) {
        if !std::mem::replace(&mut self.has_new_filters, true) {
            self.events.push_back(Event::Subscribed);
        }
    }

    fn wake(&mut self) {
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }
}

impl Downlink {
    fn bytes(&self) -> usize {
        size_of::<Self>() + self.topic.len() + self.payload.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dialects::values::Json;

    #[test]
    fn a_command_is_overdue_from_the_lapse_of_its_consent_until_it_leaves_the_queue() {
        let (queues, sequence) = (Queues::default(), CommandSequence::new(1));
        let carried = Carried { serial: OWN, sequence, handover: Handover::Repeatable };
        queues.set_filter("#", Some(1));
        let lapsed = Consent::Given(Instant::now() - HANDOVER_AGE_MAX);
        for (consent, is_overdue) in [(lapsed, true), (Consent::Missing, false)] {
            queues.send(&Outgoing::json("a", &Json::Null), Some(Guard::Command(carried, consent)));
            assert_eq!((queues.next_downlink(), queues.is_overdue()), (None, is_overdue));
            queues.withdraw_first();
            assert!(!queues.is_overdue());
        }
    }

    #[test]
    fn a_call_is_dropped_when_its_caller_has_timed_out() {
        let (queues, now) = (Queues::default(), Instant::now());
        queues.set_filter("#", Some(1));
        for (topic, end) in [("late", now), ("awaited", now + Duration::from_hours(1))] {
            queues.send(&Outgoing::json(topic, &Json::Null), Some(Guard::Call(end)));
        }
        assert_eq!(queues.next_downlink().map(|it| it.topic).as_deref(), Some("awaited"));
    }
}
