//! Walks the runs of one device that may have samples from a period, in the order of their offsets.
//!
//! A device's history is sorted by arrival. Each run has bounds for the times of its samples, so the walk opens no other runs.

use std::collections::VecDeque;
use std::ops::Range;

use drover_core::ids::{DeviceId, LogTime, Offset, ShardId};
use drover_core::message::{Source, Sources, StoredMessage};
use drover_core::readings::clock::{AHEAD_MS_MAX, LATE_MS};
use drover_proto::record;

use super::late;
use super::runs::{Listing, place};
use super::segments::index::{self, Walk};
use super::segments::{Segment, overlaps};
use super::stream::{self, View, between_truncations, earliest_stamp};
use crate::storage::keys::RunClass;
use crate::storage::{Error, Order, Storage};
use crate::wire::record::source_from_record;

const RUNS_AT_ONCE: usize = 512;
/// Limits of one page of messages.
const PAGE_BYTES: usize = 512 * 1024;
const PAGE_ROWS: usize = 2_048;

#[derive(Debug, Clone)]
pub struct Wanted<'a> {
    pub device: &'a DeviceId,
    /// Telemetry or imports.
    pub source: Source,
    /// When the samples were measured.
    pub times: Range<LogTime>,
    pub from: Offset,
}

/// An entry of a device's history.
pub(super) struct Run {
    pub(super) at: LogTime,
    pub(super) first: Offset,
    pub(super) record: record::HistoryRun,
    /// In a segment: the generation of the device, if all items have the same.
    pub(super) generation: Option<u64>,
    /// In a segment: the earliest time that a sample states, if that is before its bounds.
    stated_ms: Option<u64>,
}

/// The messages of a run.
pub(super) enum Opened<'a> {
    /// Never empty.
    Rows(Box<Segment<'a>>, Range<usize>),
    Messages(Vec<StoredMessage>),
}

impl Run {
    pub(super) fn of(record: record::HistoryRun) -> Self {
        let (at, first) = place(&record);
        Self { at, first, record, generation: None, stated_ms: None }
    }

    pub(super) fn sealed(run: &record::SegmentRun) -> Self {
        let record::SegmentRun { count, bytes, source, measured, generation, .. } = *run;
        let (at_ms, first) = (run.first_at_ms, run.first_offset);
        let record = record::HistoryRun {
            count,
            bytes,
            source,
            measured,
            at_ms,
            first,
            ..Default::default()
        };
        Self { generation, stated_ms: run.stated_ms, ..Self::of(record) }
    }

    pub(super) fn source(&self) -> Source {
        source_from_record(self.record.source())
    }

    /// Bounds for the times of its samples.
    pub(super) fn measured(&self) -> record::Measured {
        // The run of a chunk has bounds only if a sample may be late.
        self.record.measured.unwrap_or(record::Measured {
            earliest_ms: self.at.minus_ms(LATE_MS).get(),
            latest_ms: self.at.get().saturating_add(AHEAD_MS_MAX),
        })
    }

    /// The same as a period.
    pub(super) fn times(&self) -> Range<LogTime> {
        let record::Measured { earliest_ms, latest_ms } = self.measured();
        LogTime::new(earliest_ms)..LogTime::new(latest_ms).plus_ms(1)
    }

    /// No sample of a sealed run states an earlier time.
    pub(super) fn earliest_stated(&self) -> LogTime {
        LogTime::new(self.stated_ms.unwrap_or(self.measured().earliest_ms))
    }

    /// Opens the run of a chunk from an offset on. `None`: it has none, or is left over from a sealing.
    pub(super) fn open<'a>(
        &self,
        storage: &'a dyn Storage,
        shard: ShardId,
        view: &View,
        device: &DeviceId,
        from: Offset,
    ) -> Result<Option<Opened<'a>>, Error> {
        let from = from.max(view.stream.first).max(view.sealed.until);
        let messages =
            stream::run_messages(storage, shard, device, self.record, from, Sources::SAMPLES)?;
        Ok((!messages.is_empty()).then_some(Opened::Messages(messages)))
    }
}

impl Opened<'_> {
    /// The next run begins after this offset.
    pub(super) fn last(&self) -> Offset {
        match self {
            Self::Rows(segment, _) => segment.last(),
            Self::Messages(messages) => messages.last().map(|last| last.offset).unwrap_or_default(),
        }
    }

    pub(super) fn messages(self) -> Result<Vec<StoredMessage>, Error> {
        match self {
            Self::Rows(segment, rows) => segment.rows(rows),
            Self::Messages(messages) => Ok(messages),
        }
    }
}

pub(super) struct Runs<'a> {
    storage: &'a dyn Storage,
    shard: ShardId,
    view: &'a View,
    /// The caller may shorten the period on the way.
    pub(super) wanted: Wanted<'a>,
    sealed: Walk<'a>,
    /// The unsealed runs that are left.
    left: Option<Listing<'a>>,
    read: VecDeque<Run>,
}

impl<'a> Runs<'a> {
    pub(super) fn new(
        storage: &'a dyn Storage,
        shard: ShardId,
        view: &'a View,
        wanted: Wanted<'a>,
    ) -> Result<Self, Error> {
        let (View { stream, sealed }, Wanted { source, times, from, .. }) = (view, &wanted);
        let start = times.start.minus_ms(AHEAD_MS_MAX);
        let end = if *source == Source::Imports || !stream.regressions.is_empty() {
            LogTime::new(u64::MAX)
        } else {
            late::arrived_before(storage, shard, times.end, stream.at)?
        };
        let (mut offsets, mut left) = (Range::default(), None);
        if !times.is_empty() {
            let since = earliest_stamp(storage, shard, stream, sealed.until.max(*from))?.max(start);
            let class = RunClass::of(*source);
            left = Some(Listing::new(storage, shard, stream, wanted.device, class, since..end));
            offsets = *from..stream.next;
        }
        let sources = Sources::of(*source);
        let sealed =
            Walk::new(storage, shard, stream, wanted.device, sources, offsets, Order::Ascending)?;
        let sealed = sealed.stamped(stream, start..end)?;
        let mut runs = Self { storage, shard, view, wanted, sealed, left, read: VecDeque::new() };
        // After a regression of the log's time, the order of stamps is not that of offsets.
        if !stream.regressions.is_empty() {
            while runs.read_more()? {}
            runs.read.make_contiguous().sort_by_key(|run| run.first);
        }
        Ok(runs)
    }

    /// `false`: there are no more.
    fn read_more(&mut self) -> Result<bool, Error> {
        let Some(left) = &mut self.left else { return Ok(false) };
        let found = left.next_page(RUNS_AT_ONCE)?;
        self.read.extend(found.iter().copied().map(Run::of));
        Ok(!found.is_empty())
    }

    pub(super) fn next_opened(&mut self) -> Result<Option<(Run, Opened<'a>)>, Error> {
        let (times, from) = (&self.wanted.times, self.wanted.from.max(self.view.stream.first));
        while let Some((segment, runs)) =
            self.sealed.next(|it| !it.rows_measured(times).is_empty())?
        {
            let (run, mut rows) = (Run::sealed(&runs[0]), index::rows(&runs[0]));
            if !overlaps(run.measured(), times) {
                continue;
            }
            if run.first < from {
                rows.start +=
                    segment.numbers()?.offsets(&rows)?.partition_point(|offset| *offset < from);
            }
            if !rows.is_empty() {
                return Ok(Some((run, Opened::Rows(segment.into(), rows))));
            }
        }
        loop {
            while let Some(run) = self.read.pop_front() {
                let Wanted { device, source, ref times, from } = self.wanted;
                if run.source() == source
                    && overlaps(run.measured(), times)
                    && let Some(opened) =
                        run.open(self.storage, self.shard, self.view, device, from)?
                {
                    return Ok(Some((run, opened)));
                }
            }
            if !self.read_more()? {
                return Ok(None);
            }
        }
    }
}

/// Messages that may have samples from a period, in order, and the offset after which the next page begins; `None` after the last.
pub fn page(
    storage: &dyn Storage,
    shard: ShardId,
    wanted: &Wanted<'_>,
) -> Result<(Vec<StoredMessage>, Option<Offset>), Error> {
    between_truncations(storage, shard, |view| {
        let (mut page, mut bytes) = (Vec::new(), 0);
        let mut runs = Runs::new(storage, shard, view, wanted.clone())?;
        while let Some((_, opened)) = runs.next_opened()? {
            let mut parts = vec![];
            match opened {
                Opened::Rows(segment, rows) => {
                    parts.extend(rows.clone().step_by(PAGE_ROWS).map(|start| {
                        Opened::Rows(segment.clone(), start..rows.end.min(start + PAGE_ROWS))
                    }));
                }
                Opened::Messages(_) => parts.push(opened),
            }
            for part in parts {
                for message in part.messages()? {
                    let offset = message.offset;
                    bytes += message.message.0.len();
                    page.push(message);
                    if bytes >= PAGE_BYTES || page.len() >= PAGE_ROWS {
                        return Ok((page, Some(offset)));
                    }
                }
            }
        }
        Ok((page, None))
    })
}
