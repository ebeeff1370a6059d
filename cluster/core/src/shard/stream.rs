//! A shard's stream: offsets without holes (P1), cursors of consumer groups, and the shard's counters.
//!
//! This is the one record that every change of the shard may update. The shell writes the messages themselves, and `shard`
//! decides who may append.

use std::collections::BTreeMap;
use std::ops::Range;

use minicbor::{Decode, Encode};

use crate::assets::AssetCounts;
use crate::broker::Relays;
use crate::device::{Device, Status};
use crate::feedback::FeedbackLog;
use crate::ids::{DeviceId, LogTime, Offset, TruncationCount};
use crate::message::{Source, Sources};
use crate::outages::Outages;
use crate::restore::{Jumps, Restore, Restored};
use crate::shard::effect::Effect;
use crate::shard::payload::Message;
use crate::time_regressions::TimeRegressions;
use crate::twin::Twin;

/// How many consumer groups a shard keeps cursors for (Azure IoT Hub: device twins).
pub const CONSUMER_GROUPS_MAX: usize = 20;

/// The small record that each change of a shard may update: begin and end of the stream, cursors, counters.
#[derive(Debug, Clone, PartialEq, Eq, Default, Encode, Decode)]
pub struct Stream {
    /// The first offset that retention has left.
    #[n(0)]
    pub first: Offset,
    /// The offset of the next message.
    #[n(1)]
    pub next: Offset,
    /// Bytes of the messages between the two.
    #[n(2)]
    pub bytes: u64,
    #[n(3)]
    pub truncations: TruncationCount,
    #[n(4)]
    pub cursors: BTreeMap<String, Offset>,
    /// The time of the newest entry. An entry with a slightly earlier stamp is taken to have this one (I-40).
    #[n(5)]
    pub at: LogTime,
    #[n(6)]
    pub regressions: TimeRegressions,
    /// Modules do not count as devices.
    #[n(7)]
    pub device_count: u64,
    #[n(8)]
    pub disabled_count: u64,
    /// Not lower than any etag or epoch of a deleted device. New devices begin above it, so that credentials and connections from
    /// before a deletion are void for a new device of the same id (I-22, I-28).
    #[n(9)]
    pub retired: u64,
    /// How the commands of the shard's devices ended, for their senders.
    #[n(10)]
    pub feedback: FeedbackLog,
    /// How far the rules are.
    #[n(11)]
    pub rules: RulesProgress,
    /// How many ids of firmware actions it has issued.
    #[n(12)]
    pub actions: Option<u32>,
    /// The cut that was the last erasure.
    #[n(13)]
    pub erased: Option<TruncationCount>,
    /// `None`: the broker has never had a record in this shard.
    #[n(14)]
    pub broker: Option<Relays>,
    /// `None`: the shard was never restored or recovered.
    #[n(15)]
    pub restored: Option<Box<Restored>>,
    #[n(16)]
    pub sealed: SealState,
    /// `None`: the shard has never had a timer on absence.
    #[n(17)]
    pub outages: Option<Outages>,
    /// For each source, the offset before which thinning or the loss of a file has removed items.
    #[n(18)]
    pub holes: Option<BTreeMap<Source, Offset>>,
    /// When a retention boundary has last risen. `None`: the rollups have never exceeded their size.
    #[n(19)]
    pub trimmed_at: Option<LogTime>,
    /// The offset before which the store lists the items by device.
    #[n(20)]
    pub indexed: Option<Offset>,
    /// `None`: the shard has never had an asset.
    #[n(21)]
    pub assets: Option<AssetCounts>,
    /// The latest time from which the log was set back. Rollups outlast `regressions`, so retention leaves it.
    #[n(22)]
    pub set_back_from: Option<LogTime>,
}

/// How far a stream is sealed.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Encode, Decode)]
pub struct SealState {
    /// The first offset that is not sealed.
    #[n(0)]
    pub until: Offset,
    /// How often files were put in place. A read that saw another number may have missed records.
    #[n(1)]
    pub changes: u64,
    /// The end of the rollups, while retention has made them run ahead of sealing.
    #[n(2)]
    pub rolled: Option<Offset>,
}

impl SealState {
    /// The samples before this offset are in the rollups.
    pub fn rolled_until(self) -> Offset {
        self.rolled.unwrap_or(self.until)
    }
}

/// How far the rules of a shard are.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Encode, Decode)]
pub struct RulesProgress {
    /// How many runs there were.
    #[n(0)]
    pub runs: u64,
    /// `None`: there are no rules.
    #[n(1)]
    pub next: Option<Offset>,
    #[n(2)]
    pub until: LogTime,
}

impl Stream {
    /// The log's time after an entry with this stamp. The shell uses it for what it writes beside the records.
    pub fn advance(&mut self, stamp: LogTime) -> LogTime {
        let at = self.at.followed_by(stamp);
        self.regressions.follow(self.next, self.at, at);
        if at < self.at {
            self.set_back_from = self.set_back_from.max(Some(self.at));
        }
        if let Some(outages) = &mut self.outages {
            outages.follow(self.at, at);
        }
        self.at = at;
        at
    }

    /// Notes that items after the first offset are removed, which readers must count as a gap.
    pub(crate) fn note_holes(&mut self, sources: Sources, before: Offset) {
        for source in Source::ALL.into_iter().filter(|source| sources.has(*source)) {
            let end = self.holes.get_or_insert_default().entry(source).or_default();
            *end = before.max(*end);
        }
    }

    /// Notes that damage has destroyed items before an offset. Their period is no silence.
    pub fn lose(&mut self, before: Offset, times: Range<LogTime>) {
        self.note_holes(Sources::ALL, before);
        self.outages.get_or_insert_default().lose(times);
    }

    /// Whether such items of these sources may follow an offset. The audit log is in no stream, so it may always lack some.
    pub fn may_lack(&self, sources: Sources, from: Offset) -> bool {
        let mut holes = self.holes.iter().flatten();
        sources.has(Source::Audit) || holes.any(|(source, end)| sources.has(*source) && from < *end)
    }

    /// The outages up to the log's time.
    pub fn outages(&self) -> &Outages {
        self.outages.as_ref().unwrap_or(Outages::none())
    }

    /// The same for a timer that runs on the cluster's clock: it includes an outage that no entry has shown yet.
    pub fn outages_at(&self, now: LogTime) -> Outages {
        let mut outages = self.outages().clone();
        outages.follow(self.at, now.max(self.at));
        outages
    }

    /// From now on, a pause in the log is an outage.
    pub fn expect_heartbeats(&mut self) {
        self.outages.get_or_insert_default().heard.get_or_insert(self.at);
    }

    /// Adds messages to the end of the stream's counts. Returns the effect, if there was any message. Events of devices are in
    /// the same stream, and [`Self::weigh`] counts their bytes.
    pub(crate) fn append(&mut self, messages: &[Message]) -> Option<Effect> {
        let first = self.next;
        let count = messages.len() as u64;
        let bytes: u64 = messages.iter().map(Message::bytes).sum();
        self.next = first.plus(count);
        self.bytes = self.bytes.saturating_add(bytes);
        (count > 0).then_some(Effect::Appended { first, count })
    }

    /// The offsets that neither the store nor a segment lists by device.
    pub fn unindexed(&self) -> Range<Offset> {
        self.indexed.unwrap_or_default().max(self.sealed.until).min(self.next)..self.next
    }

    /// The last restore, with the stage that this shard has reached.
    pub fn restore(&self) -> Option<Restore> {
        self.restored.as_ref().map(|it| it.last)
    }

    /// Whether a publication at this offset was discarded after any restore.
    pub fn has_discarded(&self, offset: Offset) -> bool {
        self.restored.as_ref().is_some_and(|it| Some(offset) < it.discarded())
    }

    /// The offsets that restores have skipped.
    pub fn jumps(&self) -> &Jumps {
        self.restored.as_ref().map_or(Jumps::NONE, |it| &it.offsets)
    }

    /// Grows with every change of stored items or of the manifest. Appending is no such change.
    pub fn history_version(&self) -> u64 {
        self.truncations.get().saturating_add(self.sealed.changes)
    }

    pub fn relays(&mut self) -> &mut Relays {
        self.broker.get_or_insert_default()
    }

    /// Adds the bytes of events, which only the shell knows.
    pub fn weigh(&mut self, bytes: u64) {
        self.bytes = self.bytes.saturating_add(bytes);
    }

    /// Updates the numbers of devices and of disabled devices. `None`: the device does not exist (before, after).
    pub(crate) fn count_status(
        &mut self,
        id: &DeviceId,
        before: Option<Status>,
        after: Option<Status>,
    ) {
        if id.is_module() {
            return;
        }
        let (removed, added) = (u64::from(after.is_none()), u64::from(before.is_none()));
        self.device_count = self.device_count.saturating_sub(removed).saturating_add(added);
        if before == Some(Status::Disabled) {
            self.disabled_count = self.disabled_count.saturating_sub(1);
        }
        if after == Some(Status::Disabled) {
            self.disabled_count = self.disabled_count.saturating_add(1);
        }
    }

    /// Removes a deleted device from the counts, and remembers its etags and epoch.
    pub(crate) fn retire(&mut self, device: &Device, twin: &Twin) {
        if device.asset.is_none() {
            self.count_status(&device.id, Some(device.status), None);
        }
        let had = [device.etag.get(), device.presence.epoch.get(), twin.etag.get()];
        self.retired = had.into_iter().fold(self.retired, u64::max);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::restore::Stage;

    #[test]
    fn log_time_never_falls() {
        let mut stream = Stream::default();
        assert_eq!(stream.advance(LogTime::new(7)), LogTime::new(7));
        assert_eq!(stream.advance(LogTime::new(5)), LogTime::new(7));
        let year = LogTime::new(365 * 24 * 3_600_000);
        assert_eq!(stream.advance(year), year);
        assert_eq!(stream.set_back_from, None);
        assert_eq!(stream.advance(LogTime::new(8)), LogTime::new(8), "it was wrong before");
        assert_eq!(stream.set_back_from, Some(year));
    }

    #[test]
    fn only_a_reader_before_a_hole_of_its_source_or_of_the_audit_log_may_lack_items() {
        let mut stream = Stream::default();
        stream.note_holes(Sources::TELEMETRY, Offset::new(5));
        let lacks =
            |source| [4, 5, 6].map(|from| stream.may_lack(Sources::of(source), Offset::new(from)));
        let sources = [Source::Telemetry, Source::Alarms, Source::Audit];
        assert_eq!(sources.map(lacks), [[true, false, false], [false; 3], [true; 3]]);
    }

    #[test]
    fn a_timer_on_the_clock_sees_a_pause_that_no_entry_has_shown_yet() {
        let (mut stream, [start, now]) = (Stream::default(), [0, 9_000].map(LogTime::new));
        assert_eq!(stream.outages_at(now).periods, []);
        stream.expect_heartbeats();
        assert_eq!(stream.outages_at(now).periods, [(start..now).into()]);
        assert_eq!(stream.outages().periods, []);
    }

    #[test]
    fn the_counters_follow_appending_sealing_and_indexing() {
        let [sealed, indexed, next] = [3, 5, 9].map(Offset::new);
        let mut stream =
            Stream { next, bytes: 10, truncations: TruncationCount::new(4), ..Stream::default() };
        assert_eq!(stream.append(&[]), None);
        stream.weigh(7);
        stream.sealed = SealState { until: sealed, changes: 2, rolled: None };
        assert_eq!((stream.bytes, stream.history_version()), (17, 6));
        assert_eq!((stream.unindexed(), stream.sealed.rolled_until()), (sealed..next, sealed));
        (stream.indexed, stream.sealed.rolled) = (Some(indexed), Some(next));
        assert_eq!((stream.unindexed(), stream.sealed.rolled_until()), (indexed..next, next));
    }

    #[test]
    fn only_publications_before_a_restore_are_discarded() {
        let at = LogTime::new(1);
        let last = Restore { at, stage: Stage::Resumed, discards_until: Some(at) };
        let (offsets, feedback) = (Jumps::new(Some(5..90)), Jumps::default());
        let restored = Restored { last, offsets, feedback, formerly_discarded: None };
        let stream = Stream { restored: Some(Box::new(restored)), ..Stream::default() };
        assert_eq!(
            [4, 5, 90].map(|it| stream.has_discarded(Offset::new(it))),
            [true, false, false]
        );
    }
}
