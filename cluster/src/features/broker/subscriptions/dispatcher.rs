//! The dispatcher of a shared subscription in one shard: decides which member gets which message.
//!
//! It is only in the memory of the shard's leader, and members repeat their state in each request. A new leader begins at the
//! group's cursor, so it dispatches open messages again.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use drover_core::change::Message;
use drover_core::ids::{DeviceId, Offset, SessionEpoch};
use drover_core::message::{Source, StoredMessage};
use tokio::time::Instant;

use crate::wire::selection::MemberPoll;

/// A member whose node has not asked for this long has left. Nodes ask every two seconds.
const SILENCE_MAX: Duration = Duration::from_secs(8);
/// Limits of the messages that are open or wait for a member.
const ENTRIES_MAX: usize = 4_096;
const BYTES_MAX: usize = 8 << 20;
/// The open messages of a member exceed this by one message at most.
const MEMBER_BYTES_MAX: usize = 1 << 20;

#[derive(Debug)]
pub(crate) struct Dispatcher {
    /// The next offset to read.
    next: Offset,
    /// Where the dispatcher began, if it knew no cursor. An older member may still bring one.
    guess: Option<Offset>,
    entries: BTreeMap<Offset, Entry>,
    members: BTreeMap<DeviceId, Member>,
    /// The member that got the last message.
    turn: Option<DeviceId>,
    requests: u64,
}

/// A message that is not acknowledged yet.
#[derive(Debug)]
struct Entry {
    stored: StoredMessage,
    holder: Option<DeviceId>,
    is_sent: bool,
}

#[derive(Debug)]
struct Member {
    epoch: SessionEpoch,
    ticket: Ticket,
    asked_at: Instant,
    room: usize,
    open: usize,
    bytes: usize,
}

/// Identifies a request. Only the newest one of a member gets messages, because its node has given up the others.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Ticket(u64);

impl Member {
    fn has_room(&self) -> bool {
        self.open < self.room && self.bytes < MEMBER_BYTES_MAX
    }
}

impl Dispatcher {
    /// Begins at the group's cursor, or without one at the end of the stream.
    pub(crate) fn new(cursor: Option<Offset>, end: Offset) -> Self {
        Self {
            next: cursor.map_or(end, |cursor| cursor.min(end)),
            guess: cursor.is_none().then_some(end),
            entries: BTreeMap::new(),
            members: BTreeMap::new(),
            turn: None,
            requests: 0,
        }
    }

    /// The lowest offset that is not acknowledged.
    pub(crate) fn cursor(&self) -> Offset {
        self.entries.keys().next().map_or(self.next, |first| self.next.min(*first))
    }

    pub(crate) fn is_deserted(&self, now: Instant) -> bool {
        self.members.values().all(|member| now >= member.asked_at + SILENCE_MAX)
    }

    /// Takes the report of a member. `None`: a newer connection of its session has replaced it.
    pub(crate) fn hear(&mut self, poll: &MemberPoll, now: Instant) -> Option<Ticket> {
        if self.members.get(&poll.member).is_some_and(|member| member.epoch > poll.epoch) {
            return None;
        }
        if let Some(cursor) = poll.cursor
            && self.guess.is_some_and(|guess| cursor < guess)
        {
            (self.next, self.guess) = (cursor, None);
        }
        for offset in &poll.done {
            self.entries.remove(offset);
        }
        self.requests += 1;
        let (ticket, room) = (Ticket(self.requests), poll.room as usize);
        let member = Member { epoch: poll.epoch, ticket, asked_at: now, room, open: 0, bytes: 0 };
        self.members.insert(poll.member.clone(), member);
        self.members.retain(|id, member| {
            (member.open, member.bytes) = (0, 0);
            now < member.asked_at + SILENCE_MAX && !(poll.is_leaving && *id == poll.member)
        });
        for (offset, entry) in &mut self.entries {
            let Some(member) = entry.holder.as_ref().and_then(|id| self.members.get_mut(id)) else {
                (entry.holder, entry.is_sent) = (None, false);
                continue;
            };
            member.open += 1;
            member.bytes += entry.stored.message.0.len();
            // An answer may have been lost.
            entry.is_sent &= member.ticket != ticket || poll.holds.binary_search(offset).is_ok();
        }
        Some(ticket)
    }

    /// Where to read on, if a member could take more.
    pub(crate) fn wants(&self) -> Option<Offset> {
        let bytes =
            || self.entries.values().map(|entry| entry.stored.message.0.len()).sum::<usize>();
        let has_room = self.members.values().any(Member::has_room);
        (has_room && self.entries.len() < ENTRIES_MAX && bytes() < BYTES_MAX).then_some(self.next)
    }

    /// Adds the selected messages before `next`.
    pub(crate) fn add(&mut self, messages: Vec<StoredMessage>, next: Offset) {
        for stored in messages {
            // The message is a view, which would keep its whole chunk in memory.
            let message = Message(Bytes::copy_from_slice(&stored.message.0));
            let entry =
                Entry { stored: StoredMessage { message, ..stored }, holder: None, is_sent: false };
            self.entries.entry(entry.stored.offset).or_insert(entry);
        }
        self.next = self.next.max(next);
    }

    /// Assigns waiting messages to members with room, in turns. Returns whether it has assigned any.
    ///
    /// A device stays with one member while it has open messages, which keeps its order.
    pub(crate) fn dispatch(&mut self) -> bool {
        let is_ordered = |entry: &Entry| entry.stored.source != Source::Publications;
        let held = self.entries.values().filter(|entry| is_ordered(entry));
        let mut holders: BTreeMap<DeviceId, DeviceId> = held
            .filter_map(|entry| Some((entry.stored.device.clone(), entry.holder.clone()?)))
            .collect();
        let mut has_dispatched = false;
        for entry in self.entries.values_mut().filter(|entry| entry.holder.is_none()) {
            let free = || self.members.iter().filter(|(_, it)| it.has_room()).map(|(id, _)| id);
            let Some(in_turn) =
                free().find(|id| Some(*id) > self.turn.as_ref()).or_else(|| free().next())
            else {
                break;
            };
            let bound = holders.get(&entry.stored.device).filter(|_| is_ordered(entry));
            let (id, is_bound) = (bound.unwrap_or(in_turn).clone(), bound.is_some());
            let Some(member) = self.members.get_mut(&id).filter(|it| it.has_room()) else {
                continue;
            };
            member.open += 1;
            member.bytes += entry.stored.message.0.len();
            if !is_bound {
                self.turn = Some(id.clone());
                holders
                    .extend(is_ordered(entry).then(|| (entry.stored.device.clone(), id.clone())));
            }
            (entry.holder, has_dispatched) = (Some(id), true);
        }
        has_dispatched
    }

    /// The messages of a member that it has not received yet. `None`: this request is obsolete.
    pub(crate) fn collect(&mut self, id: &DeviceId, ticket: Ticket) -> Option<Vec<StoredMessage>> {
        self.members.get(id).filter(|member| member.ticket == ticket)?;
        let entries = self.entries.values_mut();
        let unsent = entries.filter(|entry| !entry.is_sent && entry.holder.as_ref() == Some(id));
        let send = |entry: &mut Entry| {
            entry.is_sent = true;
            entry.stored.clone()
        };
        Some(unsent.map(send).collect())
    }
}

#[cfg(test)]
pub(super) mod tests {
    use drover_core::ids::{GenerationId, LogTime, ShardId};
    use drover_core::message::Sources;

    use super::*;
    use crate::wire::selection::Selection;

    pub(crate) fn request(member: &str, done: &[u64], holds: &[u64]) -> MemberPoll {
        let offsets = |numbers: &[u64]| numbers.iter().copied().map(Offset::new).collect();
        MemberPoll {
            group: "workers".to_owned(),
            selection: Selection { keys: vec![], sources: Sources::ALL, filter: None },
            member: member.parse().expect("an id"),
            epoch: SessionEpoch::new(1),
            cursor: None,
            keep_s: 0,
            room: 2,
            done: offsets(done),
            holds: offsets(holds),
            is_leaving: false,
            wait_ms: 0,
        }
    }

    /// A dispatcher with the members `a` and `b`, and a message of each of these devices.
    fn dispatcher(source: Source, devices: &[&str], now: Instant) -> Dispatcher {
        let stored = |(device, offset): (&&str, u64)| StoredMessage {
            shard: ShardId::FIRST,
            offset: Offset::new(offset),
            at: LogTime::default(),
            device: device.parse().expect("an id"),
            generation: GenerationId::default(),
            epoch: None,
            authentication: "none",
            source,
            message: Message(Bytes::new()),
        };
        let mut dispatcher = Dispatcher::new(Some(Offset::new(0)), Offset::new(0));
        for member in ["a", "b"] {
            dispatcher.hear(&request(member, &[], &[]), now);
        }
        dispatcher
            .add(devices.iter().zip(0..).map(stored).collect(), Offset::new(devices.len() as u64));
        dispatcher
    }

    fn ask(dispatcher: &mut Dispatcher, poll: MemberPoll, now: Instant) -> Vec<u64> {
        let ticket = dispatcher.hear(&poll, now).expect("the live connection");
        dispatcher.dispatch();
        let dispatched = dispatcher.collect(&poll.member, ticket).unwrap_or_default();
        dispatched.iter().map(|stored| stored.offset.get()).collect()
    }

    #[test]
    fn publications_go_round_and_those_of_a_lost_answer_or_member_are_dispatched_again() {
        let now = Instant::now();
        let mut dispatcher = dispatcher(Source::Publications, &["jobs"; 5], now);
        assert_eq!(ask(&mut dispatcher, request("a", &[], &[]), now), [0, 2]);
        assert_eq!(ask(&mut dispatcher, request("b", &[], &[]), now), [1, 3]);
        assert_eq!(
            ask(&mut dispatcher, request("b", &[], &[]), now),
            [1, 3],
            "the answer was lost"
        );
        assert_eq!(ask(&mut dispatcher, request("b", &[1], &[3]), now), [4]);
        assert_eq!(dispatcher.cursor().get(), 0);
        let later = now + SILENCE_MAX;
        assert_eq!(ask(&mut dispatcher, request("b", &[3, 4], &[]), later), [0, 2]);
        assert!(ask(&mut dispatcher, request("b", &[0], &[2]), later).is_empty());
        assert_eq!(dispatcher.cursor().get(), 2);
    }

    #[test]
    fn a_device_stays_with_its_member_until_that_leaves() {
        let now = Instant::now();
        let mut dispatcher = dispatcher(Source::Telemetry, &["pump", "pump", "pump", "fan"], now);
        assert_eq!(ask(&mut dispatcher, request("a", &[], &[]), now), [0, 1]);
        assert_eq!(ask(&mut dispatcher, request("b", &[], &[]), now), [3]);
        ask(&mut dispatcher, MemberPoll { is_leaving: true, ..request("a", &[0], &[1]) }, now);
        assert_eq!(ask(&mut dispatcher, request("b", &[3], &[]), now), [1, 2]);
    }

    #[test]
    fn only_the_newest_request_of_the_newest_connection_counts() {
        let now = Instant::now();
        let mut dispatcher = dispatcher(Source::Telemetry, &["pump"], now);
        let old = request("a", &[], &[]);
        let ticket = dispatcher.hear(&old, now).expect("the live connection");
        assert_eq!(
            ask(&mut dispatcher, MemberPoll { epoch: SessionEpoch::new(2), ..old.clone() }, now),
            [0]
        );
        assert_eq!(dispatcher.collect(&old.member, ticket), None);
        assert_eq!(dispatcher.hear(&MemberPoll { is_leaving: true, ..old }, now), None);
    }

    #[test]
    fn a_new_leader_goes_back_for_a_member_that_knows_the_cursor() {
        let mut dispatcher = Dispatcher::new(None, Offset::new(9));
        let old = MemberPoll { cursor: Some(Offset::new(4)), ..request("old", &[], &[]) };
        for poll in [request("new", &[], &[]), old] {
            dispatcher.hear(&poll, Instant::now());
        }
        assert_eq!(dispatcher.wants(), Some(Offset::new(4)));
    }
}
