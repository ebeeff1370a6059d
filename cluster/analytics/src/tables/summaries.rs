//! The tables `readings_hourly`, `latest` and `alarms`. A node sends entries, of which several can make one row.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;

use datafusion::arrow::array::RecordBatch;
use datafusion::error::Result;
use datafusion::execution::memory_pool::MemoryReservation;
use drover_cluster::features::readings::summaries::{
    Entry, ReadSummary, Summary, SummaryCursor, SummaryPage,
};
use drover_cluster::wire::record;
use drover_core::alarm::evidence::Evidence;
use drover_core::alarm::{Alarm, Grouping, Note};
use drover_core::document::Value;
use drover_core::ids::{DeviceId, LogTime, ShardId};
use drover_core::readings::Bucket;
use drover_core::readings::omissions::Omissions;
use drover_core::readings::rollup::{DAY_MS, Day, HOUR_MS, READ_NAMES_MAX, TOO_MANY_NAMES};
use drover_proto::engine::SummaryRead;

use super::batch::{Batch, integer, reading_text, reading_value};
use super::bounds::Bounds;
use super::throttle::{CpuQuota, Throttle};
use crate::error::{Error, INTERNAL, UNAVAILABLE};
use crate::store::Store;
use crate::values::{Datum, Type};

const ROWS_AT_ONCE: usize = 4_096;
/// The memory of each unit of [`Entry::weight`].
const WEIGHT_BYTES: usize = 1_024;
const LOST: &str = "retention has deleted samples that no rollups have";

/// The content of a column.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Attribute {
    /// When an hour begins, a reading was measured, or an alarm was raised.
    Time,
    Device,
    /// Of a reading or a rule.
    Name,
    Value,
    Text,
    Count,
    Sum,
    Min,
    Max,
    First,
    Last,
    Complete,
    Reason,
    Severity,
    Cleared,
    Acknowledged,
    AcknowledgedBy,
    Assignee,
    SuppressedBy,
    Late,
    Condition,
    Returned,
}

pub(crate) type Column = (&'static str, Type, Attribute);

pub(super) fn columns(summary: Summary) -> &'static [Column] {
    const TIME: Column = ("time", Type::Timestamptz, Attribute::Time);
    const DEVICE: Column = ("device", Type::Text, Attribute::Device);
    const NAME: Column = ("name", Type::Text, Attribute::Name);
    const TEXT: Column = ("text", Type::Text, Attribute::Text);
    match summary {
        Summary::Hours => &[
            TIME,
            DEVICE,
            NAME,
            ("count", Type::Int8, Attribute::Count),
            ("sum", Type::Float8, Attribute::Sum),
            ("min", Type::Float8, Attribute::Min),
            ("max", Type::Float8, Attribute::Max),
            ("first", Type::Float8, Attribute::First),
            ("last", Type::Float8, Attribute::Last),
            ("complete", Type::Bool, Attribute::Complete),
            ("reason", Type::Text, Attribute::Reason),
        ],
        Summary::Latest => &[TIME, DEVICE, NAME, ("value", Type::Float8, Attribute::Value), TEXT],
        Summary::Alarms => &[
            ("raised", Type::Timestamptz, Attribute::Time),
            DEVICE,
            ("rule", Type::Text, Attribute::Name),
            ("severity", Type::Text, Attribute::Severity),
            TEXT,
            ("cleared", Type::Timestamptz, Attribute::Cleared),
            ("acknowledged", Type::Timestamptz, Attribute::Acknowledged),
            ("acknowledged_by", Type::Text, Attribute::AcknowledgedBy),
            ("assignee", Type::Text, Attribute::Assignee),
            ("suppressed_by", Type::Text, Attribute::SuppressedBy),
            ("late", Type::Bool, Attribute::Late),
            ("condition", Type::Text, Attribute::Condition),
            ("value", Type::Text, Attribute::Value),
            ("returned", Type::Bool, Attribute::Returned),
        ],
    }
}

/// The first read of a shard. `devices` are those of this shard, ascending.
pub(super) fn first_read(
    summary: Summary,
    bounds: &Bounds,
    devices: Option<Vec<DeviceId>>,
) -> ReadSummary {
    let next_hour = |at: LogTime| LogTime::new(at.get().div_ceil(HOUR_MS).saturating_mul(HOUR_MS));
    let Range { start, end } = bounds.times;
    let times =
        if summary == Summary::Hours { next_hour(start)..next_hour(end) } else { start..end };
    let names = bounds.names.as_ref().map(|names| names.iter().cloned().collect());
    ReadSummary { summary, devices, names, times, place: None }
}

/// One shard's part of a table, while it is read.
pub(super) struct Reading {
    store: Store,
    quota: CpuQuota,
    throttle: Option<Throttle>,
    shard: ShardId,
    read: ReadSummary,
    /// See [`Bounds::excluded`].
    excluded: BTreeSet<String>,
    has_pages: bool,
    /// Entries that later pages may change, by device, time and the name of a rule.
    open: BTreeMap<(DeviceId, LogTime, String), Entry>,
    complete: VecDeque<(DeviceId, Entry)>,
    /// The starts and ends of the periods with deleted samples, for the devices in `open` and `complete`.
    lost: BTreeMap<DeviceId, BTreeSet<(LogTime, LogTime)>>,
    memory: MemoryReservation,
    batch: Batch<Attribute>,
}

impl Reading {
    pub(super) fn new(
        store: Store,
        quota: CpuQuota,
        (shard, read): (ShardId, ReadSummary),
        excluded: BTreeSet<String>,
        batch: Batch<Attribute>,
        memory: MemoryReservation,
    ) -> Self {
        let (open, complete) = (BTreeMap::new(), VecDeque::new());
        Self {
            store,
            quota,
            throttle: None,
            shard,
            read,
            excluded,
            has_pages: true,
            open,
            complete,
            lost: BTreeMap::new(),
            memory,
            batch,
        }
    }

    /// `None` after the last rows.
    pub(super) async fn next(&mut self) -> Result<Option<RecordBatch>> {
        loop {
            while self.batch.rows() < ROWS_AT_ONCE
                && let Some((device, entry)) = self.complete.pop_front()
            {
                self.push(&device, &entry);
            }
            if self.batch.rows() > 0 {
                return self.batch.take().map(Some);
            }
            if !self.has_pages {
                return Ok(None);
            }
            self.load().await?;
        }
    }

    async fn load(&mut self) -> Result<()> {
        let read = SummaryRead { shard: self.shard.number(), read: record::encode(&self.read) };
        let answer = self.store.node.read_summary(read).await.map_err(Error::from)?.into_inner();
        let SummaryPage { entries, next } =
            record::decode(answer.page).map_err(|error| Error::new(INTERNAL, error.to_string()))?;
        let first = self.open.keys().next();
        self.lost.retain(|device, _| first.is_some_and(|(open, ..)| open <= device));
        for (device, entry) in entries {
            if !self.excluded.contains(device.as_str()) {
                self.merge(device, entry)?;
            }
        }
        let passed = next
            .as_ref()
            .map(SummaryCursor::key)
            .map(|(device, from)| (device, from, String::new()));
        let open = passed.map(|passed| self.open.split_off(&passed)).unwrap_or_default();
        let complete = std::mem::replace(&mut self.open, open);
        self.complete.extend(complete.into_iter().map(|((device, ..), entry)| (device, entry)));
        self.memory
            .try_resize(self.open.values().map(Entry::weight).sum::<usize>() * WEIGHT_BYTES)?;
        (self.has_pages, self.read.place) = (next.is_some(), next);
        let throttle = self.throttle.get_or_insert_with(|| self.quota.throttle(answer.appended));
        throttle.pause(|| answer.appended).await;
        Ok(())
    }

    fn merge(&mut self, device: DeviceId, entry: Entry) -> Result<()> {
        match entry {
            Entry::Incomplete(Range { start, end }) => {
                for day in start.get() / DAY_MS..end.get().div_ceil(DAY_MS) {
                    let midnight = LogTime::new(day * DAY_MS);
                    self.merge(device.clone(), Entry::Day(midnight, Day::default()))?;
                }
                self.lost.entry(device).or_default().insert((start, end));
            }
            Entry::Overtaken => {
                let text =
                    "retention deleted messages while readings_hourly was reading them: try again";
                return Err(Error::new(UNAVAILABLE, text).into());
            }
            Entry::Latest(_) => self.complete.push_back((device, entry)),
            Entry::Day(midnight, later) => {
                let key = (device, midnight, String::new());
                let Some(Entry::Day(_, day)) = self.open.get_mut(&key) else {
                    self.open.insert(key, Entry::Day(midnight, later));
                    return Ok(());
                };
                day.absorb_within(later, READ_NAMES_MAX);
            }
            Entry::Alarm(alarm) => {
                let (key, is_open) =
                    ((device.clone(), alarm.raised, alarm.rule.clone()), alarm.is_open());
                let former = self.open.insert(key, Entry::Alarm(alarm));
                // A rule can clear an alarm and raise the next one within a millisecond.
                let is_other = |former: &Entry| {
                    is_open && matches!(former, Entry::Alarm(former) if !former.is_open())
                };
                self.complete.extend(former.filter(is_other).map(|former| (device, former)));
            }
            Entry::Deleted(at) => {
                for (_, entry) in self.open.range_mut((device, LogTime::default(), String::new())..)
                {
                    if let Entry::Alarm(alarm) = entry {
                        alarm.occurrences = None;
                        alarm.cleared.get_or_insert(Note {
                            at,
                            by: String::new(),
                            text: String::new(),
                        });
                    }
                }
            }
        }
        Ok(())
    }

    fn push(&mut self, device: &DeviceId, entry: &Entry) {
        let mut row = |time: LogTime, name: Option<&str>, cell: &dyn Fn(Attribute) -> Datum| {
            self.batch.push(|attribute| match attribute {
                Attribute::Time => time.into(),
                Attribute::Device => device.as_str().into(),
                Attribute::Name => name.into(),
                other => cell(other),
            });
        };
        match entry {
            Entry::Day(midnight, day) => {
                let is_lost = |from: LogTime, length_ms| {
                    let mut all = self.lost.get(device).into_iter().flatten();
                    all.any(|(start, end)| *start < from.plus_ms(length_ms) && from < *end)
                };
                let mut omitted = day.omitted.as_ref().map(Omissions::by_hour).unwrap_or_default();
                for name in day.names() {
                    let hours = day.hours(name).unwrap_or_default();
                    for mut hour in hours.buckets(*midnight, &self.read.times, |at| at) {
                        let lost = is_lost(hour.start, HOUR_MS).then(|| LOST.to_owned());
                        hour.reason = omitted.remove(&(name, hour.start)).flatten().or(lost);
                        row(hour.start, Some(name), &|it| of_hour(&hour, it));
                    }
                }
                for ((name, start), reason) in omitted {
                    if self.read.times.contains(&start) {
                        let hour = Bucket { reason, ..Bucket::empty(start) };
                        row(start, Some(name), &|it| of_hour(&hour, it));
                    }
                }
                // These stand for the names and hours that have no rows. A condition on the name must not hide them.
                let lost = is_lost(*midnight, DAY_MS).then_some(LOST);
                if let Some(reason) = day.has_others.then_some(TOO_MANY_NAMES).or(lost) {
                    let wanted = self.read.names.iter().flatten().map(String::as_str);
                    let lacking = wanted.filter(|name| day.total(name).is_none()).map(Some);
                    for name in lacking.chain([None]) {
                        row(self.read.times.start.max(*midnight), name, &|it| match it {
                            Attribute::Complete => false.into(),
                            Attribute::Reason => reason.into(),
                            _ => Datum::Null,
                        });
                    }
                }
            }
            Entry::Latest(reading) => {
                row(reading.at, Some(&reading.name), &|attribute| match attribute {
                    Attribute::Value => reading_value(&reading.value),
                    _ => reading_text(&reading.value),
                });
            }
            Entry::Alarm(alarm) => {
                row(alarm.raised, Some(&alarm.rule), &|attribute| of_alarm(alarm, attribute));
            }
            Entry::Deleted(_) | Entry::Incomplete(_) | Entry::Overtaken => {}
        }
    }
}

/// As `count(value)`, `sum(value)` and so on of the table `readings`.
fn of_hour(hour: &Bucket, attribute: Attribute) -> Datum {
    let edge = |value: &Option<Value>| value.as_ref().map_or(Datum::Null, reading_value);
    match attribute {
        Attribute::Count => integer(hour.numbers.count),
        Attribute::Sum => (hour.numbers.count > 0).then_some(hour.numbers.sum).into(),
        Attribute::Min => hour.numbers.least.into(),
        Attribute::Max => hour.numbers.greatest.into(),
        Attribute::First => edge(&hour.first),
        Attribute::Last => edge(&hour.last),
        Attribute::Complete => hour.reason.is_none().into(),
        Attribute::Reason => hour.reason.as_deref().into(),
        _ => Datum::Null,
    }
}

fn of_alarm(alarm: &Alarm, attribute: Attribute) -> Datum {
    let (cleared, acknowledged) = (alarm.cleared.as_ref(), alarm.acknowledged.as_ref());
    let evidence = alarm.evidence.as_deref();
    match (attribute, &alarm.grouping) {
        (Attribute::Severity, _) => alarm.severity.name().into(),
        (Attribute::Text, _) => alarm.text.as_str().into(),
        (Attribute::Cleared, _) => cleared.map(|note| note.at).into(),
        (Attribute::Acknowledged, _) => acknowledged.map(|note| note.at).into(),
        (Attribute::AcknowledgedBy, _) => acknowledged.map(|note| note.by.as_str()).into(),
        (Attribute::Assignee, _) if !alarm.assignee.is_empty() => alarm.assignee.as_str().into(),
        (Attribute::SuppressedBy, Grouping::SuppressedBy(group)) => group.as_str().into(),
        (Attribute::Late, _) => alarm.is_late().into(),
        (Attribute::Condition, _) => evidence.map(|it| it.condition.as_str()).into(),
        (Attribute::Value, _) => evidence.map(Evidence::value).as_deref().into(),
        (Attribute::Returned, _) => alarm.is_returned().into(),
        _ => Datum::Null,
    }
}
