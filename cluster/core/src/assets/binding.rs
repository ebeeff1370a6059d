//! An asset with its members: its values at a time, and the steps that store them.
//!
//! The last minute is computed from memory, in order. Older times are computed by a [`Fill`], from the members' histories.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use super::member::{Load, Member};
use super::progress::AssetProgress;
use crate::definitions::AssetType;
use crate::document::{Object, Value};
use crate::ids::{DeviceId, LogTime, ShardId, stable_hash};
use crate::json::{render_object, render_value};
use crate::outages::Outages;
use crate::readings::clock::LATE_MS;

const MISSING_MAX: usize = 20;
/// The results of one step, and those of one fill, end after this many bytes.
const ROWS_BYTES_MAX: usize = 48 * 1024;

#[derive(Debug)]
pub(super) struct Binding {
    pub(super) model: AssetType,
    /// The members of each need of the formulas. Empty if there is a problem.
    pub(super) members: Vec<Vec<(ShardId, DeviceId)>>,
    /// The asset's own tags that the formulas read.
    pub(super) tags: Vec<Option<Value>>,
    pub(super) problem: Option<String>,
    pub(super) digest: u64,
}

/// The members of each need, each with the outages of its shard.
pub(super) type Inputs<'a> = Vec<Vec<(&'a Member, &'a Outages)>>;

/// The new progress of an asset, and the bodies to store with it.
#[derive(Debug, Default)]
pub struct Step {
    pub progress: AssetProgress,
    pub telemetry: Vec<String>,
    pub import: Option<String>,
    /// The last time for which an outage of the hub has caused a gap.
    pub(super) excused: Option<LogTime>,
}

#[derive(Debug)]
struct Row {
    time: LogTime,
    values: Vec<Option<Value>>,
    /// The results that a backlog could still give.
    gap: u32,
    missing: BTreeSet<DeviceId>,
    is_unknown: bool,
}

/// The computation of a period from the histories of the members.
#[derive(Debug)]
pub struct Fill {
    pub asset: DeviceId,
    pub loads: Vec<Load>,
    pub(super) binding: Arc<Binding>,
    pub(super) times: Range<LogTime>,
    /// The refill that it is part of. `None`: it extends the past.
    pub(super) refill: Option<Range<LogTime>>,
    /// See [`AssetProgress::doubtful`].
    pub(super) doubtful: Range<LogTime>,
}

/// The results of a [`Fill`].
#[derive(Debug)]
pub(super) struct Filled {
    fill: Fill,
    rows: Vec<Row>,
}

fn mask(bits: impl Iterator<Item = bool>) -> u32 {
    bits.enumerate().fold(0, |mask, (place, bit)| mask | (u32::from(bit) << place))
}

fn ticks(
    times: &Range<LogTime>,
    every_ms: u64,
) -> impl DoubleEndedIterator<Item = LogTime> + use<> {
    let [first, end] = [times.start, times.end].map(|time| time.get().div_ceil(every_ms));
    (first..end).map(move |number| LogTime::new(number * every_ms))
}

impl Binding {
    pub(super) fn new(
        model: AssetType,
        members: Result<Vec<Vec<(ShardId, DeviceId)>>, String>,
        tags: Vec<Option<Value>>,
    ) -> Self {
        let (problem, members) = (members.as_ref().err().cloned(), members.unwrap_or_default());
        let formulas = model.formulas.written().iter().flat_map(|it| {
            let texts = it.name.bytes().chain([0]).chain(it.text.bytes());
            texts.chain([0, it.at_least.unwrap_or(100)])
        });
        let ids = members.iter().flat_map(|all| {
            all.iter().flat_map(|(_, id)| id.as_str().bytes().chain([0])).chain([1])
        });
        let times = [model.every_ms, model.stale_after_ms].into_iter().flat_map(u64::to_le_bytes);
        let values = tags.iter().flat_map(|it| {
            it.as_ref().map(render_value).unwrap_or_default().into_bytes().into_iter().chain([0])
        });
        let digest = stable_hash(formulas.chain(ids).chain(times).chain(values));
        Self { model, members, tags, problem, digest }
    }

    /// `None`: a member is not loaded.
    pub(super) fn inputs<'a>(
        &self,
        find: impl Fn(ShardId, &DeviceId) -> Option<(&'a Member, &'a Outages)>,
    ) -> Option<Inputs<'a>> {
        self.members
            .iter()
            .map(|all| all.iter().map(|(shard, id)| find(*shard, id)).collect())
            .collect()
    }

    /// A member that the hub may have failed to hear causes a gap in each formula that reads it.
    /// Otherwise `COUNT` or a partial sum could mislead a rule.
    fn row(&self, inputs: &Inputs<'_>, time: LogTime, doubtful: &Range<LogTime>) -> Row {
        let AssetType { stale_after_ms, formulas, .. } = &self.model;
        let (mut missing, mut unknown, mut all) = (BTreeSet::new(), Vec::new(), Vec::new());
        for (need, members) in formulas.needs().iter().zip(inputs) {
            let (mut values, mut is_unknown) = (Vec::with_capacity(members.len()), false);
            for (member, outages) in members {
                let value = member.value(&need.reading, (time, *stale_after_ms), outages);
                if let Err(is_excused) = value {
                    is_unknown |= is_excused || doubtful.contains(&time);
                    missing.insert(member.load.id.clone());
                }
                values.push(value.ok().cloned());
            }
            all.push(values);
            unknown.push(is_unknown);
        }
        let (mut values, is_unknown) =
            (formulas.of_members(&all, &self.tags), unknown.contains(&true));
        if is_unknown {
            for (value, depends) in values.iter_mut().zip(formulas.dependents(&unknown)) {
                value.take_if(|_| depends);
            }
        }
        let gap = if missing.is_empty() { 0 } else { mask(values.iter().map(Option::is_none)) };
        Row { time, values, gap, missing, is_unknown }
    }

    /// The sample with the results of these formulas. `None`: there are none.
    fn sample(&self, row: &Row, names: u32) -> Option<String> {
        let all = self.model.formulas.names().zip(&row.values).enumerate();
        let wanted = all.filter(|(place, _)| names & (1 << *place) != 0);
        let values: Object = wanted
            .filter_map(|(_, (name, value))| Some((name.to_owned(), value.clone()?)))
            .collect();
        let json = || format!(r#"{{"ts":{},"values":{}}}"#, row.time, render_object(&values));
        (!values.is_empty()).then(json)
    }

    /// Advances to `known`, until which the members have all that was received. `problem`: compute nothing.
    pub(super) fn step(
        &self,
        mut progress: AssetProgress,
        (inputs, problem): (&Inputs<'_>, Option<String>),
        filled: Option<&Filled>,
        (known, now): (LogTime, LogTime),
    ) -> Step {
        let (every_ms, floor) = (self.model.every_ms, now.minus_ms(LATE_MS));
        let is_ahead = progress.is_ahead(now);
        if is_ahead {
            progress.set_back = Some(now..progress.times.end);
            progress.times.end = progress.times.end.min(now);
        }
        if is_ahead || progress.digest != self.digest || problem.is_some() {
            let end = progress.times.end.max(floor);
            progress = AssetProgress {
                origin: progress.origin,
                kind: progress.kind.take(),
                digest: self.digest,
                times: progress.times.start.min(end)..end,
                set_back: progress.set_back.take(),
                ..AssetProgress::default()
            };
        }
        let has_problem = problem.is_some();
        let mut step = Step { progress: AssetProgress { problem, ..progress }, ..Step::default() };
        if !has_problem {
            if let Some(filled) = filled.filter(|it| it.fill.binding.digest == self.digest) {
                self.store(filled, &mut step);
            }
            self.note_late(inputs, &mut step.progress, known);
            let all = mask(self.model.formulas.names().map(|_| true));
            step.progress.skip(floor, (every_ms, all), (known, now));
            self.advance(inputs, &mut step, known);
        } else if let Some(last) =
            ticks(&(step.progress.times.end..known.next()), every_ms).next_back()
        {
            step.progress.times.end = last.next();
        }
        step.progress.check(known);
        step
    }

    fn note_late(&self, inputs: &Inputs<'_>, progress: &mut AssetProgress, known: LogTime) {
        if progress.gaps.is_empty() {
            return;
        }
        let checked = progress.checked;
        for (member, _) in inputs.iter().flatten() {
            if member.followed_from > checked {
                progress.note_late(&(LogTime::default()..known), known);
            }
            for (received, oldest, newest) in member.late.iter().filter(|it| it.0 > checked) {
                progress
                    .note_late(&(*oldest..newest.plus_ms(self.model.stale_after_ms)), *received);
            }
        }
    }

    fn advance(&self, inputs: &Inputs<'_>, step: &mut Step, known: LogTime) {
        let (Step { progress, telemetry, excused, .. }, mut bytes) = (step, 0);
        let doubtful = progress.doubtful(self.model.stale_after_ms);
        for time in ticks(&(progress.times.end..known.next()), self.model.every_ms) {
            let row = self.row(inputs, time, &doubtful);
            if let Some(sample) = self.sample(&row, u32::MAX) {
                bytes += sample.len();
                telemetry.push(sample);
            }
            if row.gap != 0 {
                progress.set_gap(time..time.plus_ms(self.model.every_ms), row.gap);
            }
            *excused = row.is_unknown.then_some(time);
            (progress.times.end, progress.missing_count) = (time.next(), row.missing.len() as u32);
            progress.missing = row.missing.into_iter().take(MISSING_MAX).collect();
            if bytes >= ROWS_BYTES_MAX {
                return;
            }
        }
    }

    /// Adds those results of a fill that are not stored yet.
    fn store(&self, Filled { fill, rows }: &Filled, step: &mut Step) {
        let (progress, mut samples) = (&mut step.progress, Vec::new());
        let last = rows.last().map(|row| row.time);
        let array =
            |samples: &[String]| (!samples.is_empty()).then(|| format!("[{}]", samples.join(",")));
        if fill.refill.is_none() && fill.times.end == progress.times.start {
            samples.extend(rows.iter().rev().filter_map(|row| self.sample(row, u32::MAX)));
            progress.times.start = last.unwrap_or(fill.times.start);
            step.import = array(&samples);
        } else if fill.refill.is_some() && fill.refill == progress.refill {
            for row in rows {
                let gap = progress.gap_at(row.time);
                samples.extend(self.sample(row, gap));
                if gap & row.gap != gap {
                    progress
                        .set_gap(row.time..row.time.plus_ms(self.model.every_ms), gap & row.gap);
                }
            }
            if let Some(refill) = &mut progress.refill {
                refill.start = last.map_or(fill.times.end, |it| it.plus_ms(self.model.every_ms));
            }
            step.telemetry.extend(array(&samples));
        }
    }
}

impl Fill {
    /// The past is computed newest first, and a refill oldest first. `None`: a member is not loaded.
    pub(super) fn finish<'a>(
        self,
        members: &'a BTreeMap<DeviceId, Member>,
        outages: impl Fn(ShardId) -> &'a Outages,
    ) -> Option<Filled> {
        let inputs = self.binding.inputs(|shard, id| Some((members.get(id)?, outages(shard))))?;
        let mut times = ticks(&self.times, self.binding.model.every_ms);
        let (mut rows, mut bytes) = (Vec::new(), 0);
        while bytes < ROWS_BYTES_MAX
            && let Some(time) = if self.refill.is_some() { times.next() } else { times.next_back() }
        {
            let row =
                Row { missing: BTreeSet::new(), ..self.binding.row(&inputs, time, &self.doubtful) };
            bytes += self.binding.sample(&row, u32::MAX).map_or(0, |sample| sample.len());
            rows.push(row);
        }
        Some(Filled { fill: self, rows })
    }
}
