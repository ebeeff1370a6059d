//! The values of one member in a period: of each reading only the last one before each time that an asset computes.

use std::ops::Range;

use minicbor::{Decode, Encode};

use super::progress::{AssetProgress, tick};
use crate::definitions::DeviceType;
use crate::document::{Object, Value};
use crate::history_cutoff::HistoryCutoff;
use crate::ids::{DeviceId, FamilyHash, GenerationId, LogTime, Offset};
use crate::json::value_footprint;
use crate::message::{Source, StoredMessage};
use crate::outages::Outages;
use crate::query::Segment;
use crate::query::formula::Need;
use crate::readings::clock::LATE_MS;
use crate::readings::find;
use crate::readings::samples::Sample;

/// A time is computed only when the log is this far beyond it. So a sample that arrives sooner has missed no result.
pub(super) const MARGIN_MS: u64 = 500;
/// Late samples are noted in this many periods of this length.
const LATE_PERIODS: usize = 12;
const LATE_PERIOD_MS: u64 = 10_000;
/// An overload can keep a member's last sample valid for about this much longer than outages do.
const HOLD_MS: u64 = 10 * 60_000;
/// With a shorter `every`, a reading takes several slots.
pub(super) const SLOT_EVERY_MS: u64 = 10_000;

/// A device or an asset, as its shard has it.
#[derive(Debug, Clone, PartialEq, Encode, Decode)]
pub struct Identity {
    #[n(0)]
    pub generation: GenerationId,
    #[n(1)]
    pub tags: Object,
    /// `None`: it is a device.
    #[n(2)]
    pub progress: Option<Box<AssetProgress>>,
    /// Any scope may cover an asset, so no asset reads what its members hide from scopes.
    #[n(3)]
    pub start: HistoryCutoff,
}

/// What assets need of a member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Wanted {
    /// Sorted. A map would take 500 bytes for each member.
    readings: Vec<(String, Vec<Segment>)>,
    /// The values of `every`, ascending.
    grids: Vec<u64>,
    stale_ms_min: u64,
    stale_ms_max: u64,
}

impl Wanted {
    pub(super) fn new(stale_ms: u64) -> Self {
        Self {
            readings: Vec::new(),
            grids: Vec::new(),
            stale_ms_min: stale_ms,
            stale_ms_max: stale_ms,
        }
    }

    pub(super) fn add(&mut self, need: &Need, every_ms: u64, stale_ms: u64) {
        if let Err(place) = self.place_of(&need.reading) {
            self.readings.insert(place, (need.reading.clone(), need.path.clone()));
        }
        if let Err(place) = self.grids.binary_search(&every_ms) {
            self.grids.insert(place, every_ms);
        }
        self.stale_ms_min = self.stale_ms_min.min(stale_ms);
        self.stale_ms_max = self.stale_ms_max.max(stale_ms);
    }

    /// Its weight when members share the memory.
    pub(super) fn slots(&self) -> usize {
        let each: u64 = self.grids.iter().map(|every_ms| SLOT_EVERY_MS.div_ceil(*every_ms)).sum();
        self.readings.len() * each as usize
    }

    fn place_of(&self, reading: &str) -> Result<usize, usize> {
        self.readings.binary_search_by(|(name, _)| name.as_str().cmp(reading))
    }

    /// The first time from this one on that an asset computes.
    fn next_tick(&self, time: LogTime) -> LogTime {
        self.grids.iter().map(|every_ms| tick(time, *every_ms)).min().unwrap_or(time)
    }
}

/// The history of a member that must be read.
#[derive(Debug, Clone)]
pub struct Load {
    pub id: DeviceId,
    /// Values are computed for these times.
    pub times: Range<LogTime>,
    /// No earlier sample matters.
    pub reach: LogTime,
    /// A message with this stamp or a later one is from before the clock was set back, and is ignored.
    pub horizon: LogTime,
    /// Messages are found by the time of their arrival, and not by that of their samples.
    pub is_by_arrival: bool,
    pub(super) wanted: Wanted,
}

impl Load {
    pub(super) fn new(
        (id, wanted): (DeviceId, Wanted),
        times: Range<LogTime>,
        outages: &Outages,
    ) -> Self {
        let reach = outages.reach_back(times.start, wanted.stale_ms_max).minus_ms(HOLD_MS);
        Self { id, times, reach, horizon: LogTime::new(u64::MAX), is_by_arrival: true, wanted }
    }

    /// Moves a load of the last minute to a time.
    pub(super) fn follow(&mut self, now: LogTime) {
        self.times.start = now.minus_ms(LATE_MS);
        self.horizon = now.plus_ms(2 * LogTime::AHEAD_MS_MAX);
    }
}

#[derive(Debug)]
pub struct Member {
    pub(super) load: Load,
    /// `None`: it does not exist.
    pub(super) generation: Option<GenerationId>,
    pub(super) history_cutoff: HistoryCutoff,
    /// The name of its type.
    pub(super) kind: String,
    is_asset: bool,
    /// In the order of the wanted readings, each oldest first.
    series: Vec<Vec<Point>>,
    lag: Option<Lag>,
    /// The offset after its last message.
    pub(super) next: Offset,
    /// The late samples that were received since then are in `late`.
    pub(super) followed_from: LogTime,
    /// When late samples were last received in a period, and the oldest and the newest of their times.
    pub(super) late: Vec<(LogTime, LogTime, LogTime)>,
    /// When it exceeded its share of the memory. It has no values since then.
    pub(super) dropped: Option<LogTime>,
}

#[derive(Debug)]
struct Point {
    time: LogTime,
    received: LogTime,
    value: Value,
}

/// Consecutive messages whose samples are old by about the same time, or have the same time.
#[derive(Debug, Clone, Copy)]
struct Lag {
    /// When the first one was received, and the time of its newest sample.
    since: LogTime,
    claimed: LogTime,
    messages: u32,
    is_wrong: bool,
}

impl Member {
    /// It must then take all messages from `start` on.
    pub fn new(load: &Load, identity: Option<&Identity>, start: LogTime) -> Self {
        Self {
            load: load.clone(),
            generation: identity.map(|it| it.generation),
            history_cutoff: identity.map(|it| it.start).unwrap_or_default(),
            kind: identity.map(|it| DeviceType::named_in(&it.tags)).unwrap_or_default().to_owned(),
            is_asset: identity.is_some_and(|it| it.progress.is_some()),
            series: load.wanted.readings.iter().map(|_| Vec::new()).collect(),
            lag: None,
            next: Offset::default(),
            followed_from: start,
            late: Vec::new(),
            dropped: None,
        }
    }

    /// Whether messages from before its start cannot matter.
    pub fn is_complete(&self) -> bool {
        let before = self.followed_from..=self.load.wanted.next_tick(self.load.times.start);
        self.series.iter().all(|points| points.first().is_some_and(|it| before.contains(&it.time)))
    }

    #[cfg(test)]
    pub(super) fn points(&self) -> usize {
        self.series.iter().map(Vec::len).sum()
    }

    /// Drops all values if they take more than this for each slot. A part of them could give a wrong result.
    pub(super) fn limit(&mut self, slot_bytes: usize, now: LogTime) {
        let points = self.series.iter().flatten();
        let bytes: usize = points.map(|it| size_of::<Point>() + value_footprint(&it.value)).sum();
        if bytes > slot_bytes.saturating_mul(self.load.wanted.slots()) {
            self.series.fill_with(Vec::new);
            self.dropped = Some(now);
        }
    }

    pub(super) fn has_wrong_clock(&self) -> bool {
        self.lag.is_some_and(|lag| lag.is_wrong)
    }

    /// Takes a message with its samples, including repeats. `kind`: the member's type.
    pub fn take(&mut self, stored: &StoredMessage, samples: &[Sample], kind: Option<&DeviceType>) {
        if stored.at >= self.load.horizon {
            return;
        }
        self.next = stored.offset.next();
        let paths = || self.load.wanted.readings.iter().map(|(_, path)| path);
        let start = self.history_cutoff;
        let shown = || samples.iter().filter(move |it| !start.hides(stored, it));
        let wanted = shown().filter(|it| paths().any(|path| find(&it.values, path).is_some()));
        let newest = wanted.map(|sample| sample.time).max();
        let is_own = self.generation == Some(stored.generation);
        let Some(newest) = newest.filter(|_| is_own) else { return };
        let has_clock = stored.source == Source::Telemetry && !self.is_asset;
        let shift_ms = if has_clock { self.shift_ms(newest, stored.at) } else { 0 };
        let (Load { wanted, times, .. }, received) = (&self.load, stored.at);
        let mut late: Option<(LogTime, LogTime)> = None;
        // A clock that stands still makes an unchanged value look like a repeat.
        for sample in shown().filter(|it| if shift_ms > 0 { !it.is_rest } else { !it.is_duplicate })
        {
            let time = sample.time.plus_ms(shift_ms);
            for ((name, path), points) in wanted.readings.iter().zip(&mut self.series) {
                let Some(value) = find(&sample.values, path) else { continue };
                if time >= times.end || !is_in_range(kind, name, value) {
                    continue;
                }
                let before = insert(points, Point { time, received, value: value.clone() }, wanted);
                let old = points.partition_point(|point| point.time <= times.start);
                points.drain(..old.saturating_sub(1));
                let held_until = before.map(|it| it.plus_ms(wanted.stale_ms_min));
                if held_until.unwrap_or_default().max(time).plus_ms(MARGIN_MS) <= received {
                    late = Some(late.map_or((time, time), |it| (it.0.min(time), it.1.max(time))));
                }
            }
        }
        if let Some((oldest, newest)) = late {
            self.note_late(received, oldest, newest);
        }
    }

    fn note_late(&mut self, received: LogTime, oldest: LogTime, newest: LogTime) {
        let period = |time: LogTime| time.get() / LATE_PERIOD_MS;
        match self.late.last_mut().filter(|last| period(last.0) == period(received)) {
            Some(last) => *last = (received, last.1.min(oldest), last.2.max(newest)),
            None => self.late.push((received, oldest, newest)),
        }
        if self.late.len() > LATE_PERIODS {
            self.followed_from = self.late.remove(0).0;
        }
    }

    /// How much later the samples of a message count. A backlog catches up, and a wrong clock does not (decision 59).
    fn shift_ms(&mut self, newest: LogTime, received: LogTime) -> u64 {
        let lag_ms = received.since_ms(newest);
        if lag_ms <= LATE_MS {
            self.lag = None;
            return 0;
        }
        let is_steady = |lag: &Lag| {
            let tolerance_ms = 2_000 + (received.since_ms(lag.since) / 10).min(LATE_MS);
            newest == lag.claimed
                || lag_ms.abs_diff(lag.since.since_ms(lag.claimed)) <= tolerance_ms
        };
        let first = Lag { since: received, claimed: newest, messages: 0, is_wrong: false };
        let mut lag = self.lag.filter(is_steady).unwrap_or(first);
        lag.messages = lag.messages.saturating_add(1);
        if !lag.is_wrong && lag.messages >= 3 && received.since_ms(lag.since) >= LATE_MS {
            lag.is_wrong = true;
            for points in &mut self.series {
                points.retain(|point| point.received < lag.since);
            }
        }
        self.lag = Some(lag);
        if lag.is_wrong { lag_ms } else { 0 }
    }

    /// Its value at a time. Without one, it returns whether an outage of the hub may be the cause (P12).
    pub(super) fn value(
        &self,
        reading: &str,
        (at, stale_ms): (LogTime, u64),
        outages: &Outages,
    ) -> Result<&Value, bool> {
        let points = &self.series[self.load.wanted.place_of(reading).ok().ok_or(false)?];
        let last =
            points[..points.partition_point(|point| point.time <= at)].last().ok_or(false)?;
        if last.time.plus_ms(stale_ms) > at {
            return Ok(&last.value);
        }
        Err(outages.of(FamilyHash::of(&self.load.id)).deadline(last.time, stale_ms) > at)
    }
}

/// Whether a value is within the limits that the member's type gives the reading.
fn is_in_range(kind: Option<&DeviceType>, reading: &str, value: &Value) -> bool {
    kind.and_then(|it| it.ranges.as_ref()?.excess(reading, value)).is_none()
}

/// Keeps only the last point before each tick. Returns the time of the point before the new one.
fn insert(points: &mut Vec<Point>, point: Point, wanted: &Wanted) -> Option<LogTime> {
    let cell = wanted.next_tick(point.time);
    let is_in_cell = |time: LogTime| wanted.next_tick(time) == cell;
    let place = points.partition_point(|other| other.time <= point.time);
    let before = points[..place].last().map(|other| other.time);
    if before.is_some_and(is_in_cell) {
        points[place - 1] = point;
    } else if points.get(place).is_none_or(|next| !is_in_cell(next.time)) {
        points.insert(place, point);
    }
    before
}
