//! The durable part of a shared subscription in one shard: its cursor, and how long each persistent member needs it.
//!
//! Both are stored like the positions of consumers. `share/GROUP` is the cursor, and `share/GROUP/MEMBER` is a time in
//! milliseconds. The names are hashes. A group without persistent members stores nothing.

use std::collections::BTreeMap;

use drover_core::ids::{LogTime, Offset};
use drover_core::shard_operations::SavePosition;
use ring::digest::{SHA256, digest};

use crate::wire::selection::MemberPoll;

/// The names of all records begin with this.
pub(crate) const PREFIX: &str = "share/";
/// How often a moving cursor is saved: a new leader repeats no more than this.
const SAVE_EVERY_MS: u64 = 1_000;
/// The time of a connected member is this much too late, so that it is seldom written.
const RENEW_EVERY_MS: u64 = 600_000;

/// The name of a group's cursor.
pub(crate) fn name(group: &str) -> String {
    format!("{PREFIX}{}", hash(group))
}

fn hash(text: &str) -> String {
    hex::encode(&digest(&SHA256, text.as_bytes()).as_ref()[..16])
}

/// The name of the cursor that a record belongs to.
pub(crate) fn group_of(record: &str) -> &str {
    record
        .rsplit_once('/')
        .map(|(group, _)| group)
        .filter(|it| it.starts_with(PREFIX))
        .unwrap_or(record)
}

/// The records of one group, as they are committed.
#[derive(Debug)]
pub(crate) struct ShareRecords {
    name: String,
    records: BTreeMap<String, Offset>,
    saved_at: LogTime,
}

/// Whether a member's session still needs the cursor with this name.
fn needs((record, until): (&String, &Offset), name: &str, now: LogTime) -> bool {
    record != name && group_of(record) == name && until.get() > now.get()
}

/// The records that no session needs any more.
pub(crate) fn obsolete(all: &BTreeMap<String, Offset>, now: LogTime) -> impl Iterator<Item = &str> {
    let is_needed = move |record: &String, value: &Offset| {
        if group_of(record) != record {
            return value.get() > now.get();
        }
        let mut own = all.range(record.clone()..).take_while(|(it, _)| group_of(it) == record);
        own.any(|member| needs(member, record, now))
    };
    all.iter().filter(move |(record, value)| !is_needed(record, value)).map(|(it, _)| it.as_str())
}

impl ShareRecords {
    /// `all`: the records of all groups in the shard.
    pub(crate) fn new(name: String, mut all: BTreeMap<String, Offset>) -> Self {
        all.retain(|record, _| group_of(record) == name);
        Self { name, records: all, saved_at: LogTime::default() }
    }

    /// Where the group continues when this is its only connected member. `None`: the group is new.
    pub(crate) fn cursor(&self, poll: &MemberPoll, now: LogTime) -> Option<Offset> {
        let own = self.record_of(poll);
        let mut others = self.records.iter().filter(|(record, _)| **record != own);
        let is_alive = poll.cursor.is_some() || others.any(|it| needs(it, &self.name, now));
        self.records.get(&self.name).copied().filter(|_| is_alive).max(poll.cursor)
    }

    /// The changes to commit after a request, in this order.
    pub(crate) fn changes(
        &self,
        poll: &MemberPoll,
        cursor: Offset,
        now: LogTime,
    ) -> Vec<SavePosition> {
        let (own, mut changes) = (self.record_of(poll), Vec::new());
        let stored = self.records.get(&own).copied();
        let until = Offset::new(now.plus_ms(u64::from(poll.keep_s) * 1_000).get());
        let wanted = if poll.keep_s == 0 {
            None
        } else if poll.is_leaving {
            Some(until)
        } else {
            stored.filter(|stored| *stored > until).or(Some(until.plus(RENEW_EVERY_MS)))
        };
        let mut others = self.records.iter().filter(|(record, _)| **record != own);
        let is_needed = wanted.is_some() || others.any(|it| needs(it, &self.name, now));
        if wanted != stored {
            changes.push(SavePosition { consumer: own, next: wanted });
        }
        let is_urgent = poll.is_leaving || poll.cursor.is_none() || !changes.is_empty();
        let is_due = is_urgent || now.since_ms(self.saved_at) >= SAVE_EVERY_MS;
        let next = is_needed.then_some(cursor);
        if is_due && self.records.get(&self.name).copied() != next {
            changes.push(SavePosition { consumer: self.name.clone(), next });
        }
        changes
    }

    pub(crate) fn committed(&mut self, change: SavePosition, now: LogTime) {
        self.saved_at = now;
        match change.next {
            Some(next) => self.records.insert(change.consumer, next),
            None => self.records.remove(&change.consumer),
        };
    }

    fn record_of(&self, poll: &MemberPoll) -> String {
        format!("{}/{}", self.name, hash(poll.member.as_str()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::features::broker::subscriptions::dispatcher::tests::request;

    #[test]
    fn the_cursor_lives_as_long_as_the_session_of_a_member() {
        let mut records = ShareRecords::new(name("workers"), BTreeMap::new());
        let (start, cursor) = (LogTime::new(1_000), Offset::new(7));
        let (new, leaving) = (request("b", &[], &[]), request("a", &[], &[]));
        assert!(records.changes(&new, cursor, start).is_empty(), "no member is persistent");
        let leaving = MemberPoll { keep_s: 60, is_leaving: true, ..leaving };
        for change in records.changes(&leaving, cursor, start) {
            records.committed(change, start);
        }
        let (early, late) = (start.plus_ms(59_999), start.plus_ms(60_000));
        assert_eq!([early, late].map(|now| records.cursor(&new, now)), [Some(cursor), None]);
        assert_eq!([early, late].map(|now| obsolete(&records.records, now).count()), [0, 2]);
        assert_eq!(records.cursor(&leaving, early), None, "its only member has started clean");
        let resumed = MemberPoll { cursor: Some(Offset::new(2)), ..leaving };
        assert_eq!(records.cursor(&resumed, early), Some(cursor));
        let removed = records.changes(&MemberPoll { keep_s: 0, ..resumed }, cursor, early);
        assert_eq!(removed.iter().map(|it| it.next).collect::<Vec<_>>(), [None, None]);
    }
}
