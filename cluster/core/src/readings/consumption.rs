//! Consumption: the increase of one device's counter in each bar of a calendar.
//!
//! A *step* is the change from one reading to the next. It counts in the bar where it begins, so each step counts once and short
//! bars add up to long ones. The caller supplies the edges of the bars, and reads finer [`Stretch`]es where coarse ones do not suffice.
//!
//! If a counter jumps and jumps back, the readings between do not count. If it falls for good, it has restarted (decision 103).

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::ops::Range;

use super::rollup::{DAY_MS, HOUR_MS};
use super::{Bucket, number};
use crate::ids::LogTime;

/// The longest dip or spike, and how far the days reach that tell what is usual. Supply this much before and after the bars.
pub const CONTEXT_MS: u64 = 32 * DAY_MS;
/// A day that gains more than so many usual days is marked.
const UNUSUAL_TIMES: f64 = 10.0;
/// How many readings on each side are searched for the other end of a small dip or spike.
const NEARBY: usize = 64;
/// Neighbouring stretches share a read of their single readings, up to this many.
const INSPECTION_READINGS_MAX: u64 = 4_000;

/// What a device type says about the decreases of a counter.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub enum Counter {
    /// It only grows, until it is reset.
    #[default]
    Rising,
    /// It also runs backwards, so each step counts as it is.
    Net,
    /// It continues at zero when it reaches this limit.
    Wrapping(f64),
}

impl Counter {
    /// Whether only the single readings of a stretch can tell its increase.
    pub fn needs_readings(self, stretch: &Stretch) -> bool {
        if self == Self::Net { stretch.is_guessed } else { stretch.is_estimate() }
    }

    /// The step, if the type explains a decrease. As in serial number arithmetic, a wrap covers less than half of the range.
    fn explained(self, from: f64, to: f64) -> Option<f64> {
        match self {
            Self::Rising => None,
            Self::Net => Some(to - from),
            Self::Wrapping(limit) => {
                Some(limit - from + to).filter(|step| (0.0..limit / 2.0).contains(step))
            }
        }
    }
}

/// Consecutive numbers of a counter, as a bucket or a rollup summarizes them.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Stretch {
    pub first_at: LogTime,
    pub last_at: LogTime,
    count: u64,
    first: f64,
    last: f64,
    least: f64,
    greatest: f64,
    /// Its first or last number is a guess: the bucket has a text there.
    is_guessed: bool,
}

/// The consumption of one device in one bar.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct Bar {
    /// `None`: the device has no number in the bar.
    pub increase: Option<f64>,
    /// How often the counter has fallen for good.
    pub resets: u32,
    /// A reading is missing at an edge of the bar, a part of the increase is an estimate, or the readings are ambiguous.
    pub is_incomplete: bool,
}

impl Bar {
    /// The sum of two parts of a bar. Only a part with readings in it can make it incomplete.
    pub fn joined(self, other: Self) -> Self {
        match (self.increase, other.increase) {
            (Some(own), Some(added)) => Self {
                increase: Some(own + added),
                resets: self.resets + other.resets,
                is_incomplete: self.is_incomplete || other.is_incomplete,
            },
            (None, Some(_)) => other,
            (_, None) => self,
        }
    }
}

/// A single reading, or the first or last one of a stretch.
#[derive(Debug, Clone, Copy)]
struct Point {
    at: LogTime,
    value: f64,
}

/// When it begins and ends, and its increase. For a net counter, that has no sign.
type Step = (Range<LogTime>, f64);

/// The false readings at a decrease.
#[derive(Debug, Clone, Copy)]
enum Outlier {
    /// So many low ones follow it.
    Dip(usize),
    /// So many high ones precede it.
    Spike(usize),
}

/// The bars, with one more for all that is before the first edge, and one for all that is after the last.
struct Sheet<'a> {
    edges: &'a [LogTime],
    bars: Vec<Bar>,
    /// For each bar, the greatest decrease that is no fall and may have changed its increase.
    noise: Vec<f64>,
}

/// A *fall* is a decrease by more than a tenth. A smaller one is the noise of a sensor, or a correction.
///
/// If this is false for the greatest and the least of some readings, it is false for each pair of them. Their steps then add up to
/// the last minus the first, so no fall can hide in a rollup.
fn is_fall(earlier: f64, later: f64) -> bool {
    earlier > 0.0 && later * 10.0 < earlier * 9.0
}

/// A decrease, and what counts as near its two ends.
#[derive(Debug, Clone, Copy)]
struct Decrease {
    to: Point,
    low: f64,
    high: f64,
}

impl Decrease {
    /// From the last of `before` to the first of `after`.
    fn between(before: &[Point], after: &[Point]) -> Option<Self> {
        let (from, to) = (before.last()?, *after.first()?);
        let margin = (from.value - to.value) / 10.0;
        Some(Self { to, low: to.value + margin, high: from.value - margin })
    }

    /// The spike that it ends, with its length in milliseconds.
    fn spike(self, before: &[Point]) -> Option<(u64, Outlier)> {
        let count = before.iter().rev().take_while(|it| it.value >= self.high).count();
        let (earlier, highs) = before.split_at(before.len() - count);
        let (base, up) = (earlier.last()?.value, highs.first()?);
        let is_back = base > 0.0 && base <= self.low && !is_fall(base, self.to.value);
        is_back.then(|| (self.to.at.since_ms(up.at), Outlier::Spike(count)))
    }

    /// The dip that it begins, with its length in milliseconds.
    fn dip(self, after: &[Point]) -> Option<(u64, Outlier)> {
        let count = after.iter().take_while(|it| it.value <= self.low).count();
        let back = after.get(count).filter(|it| it.value >= self.high)?;
        let ms = back.at.since_ms(self.to.at);
        // A shorter spike after a restart is no return to the old value.
        let soon = after[count..].iter().take_while(|it| it.at.since_ms(back.at) < ms);
        let fall = soon.map(|it| it.value).position(|value| value <= self.low);
        let spike = fall.and_then(|fall| {
            let (until, rest) = after.split_at(count + fall);
            Self::between(until, rest)?.spike(until)
        });
        spike.is_none().then_some((ms, Outlier::Dip(count)))
    }
}

/// Judges the decrease from the last of `before` to the first of `after`. `None`: it lasts.
fn outlier(before: &[Point], after: &[Point]) -> Option<Outlier> {
    let decrease = Decrease::between(before, after)?;
    // Earlier dips are gone by now, so a tie is more likely a spike.
    let both = decrease.spike(before).into_iter().chain(decrease.dip(after));
    let (ms, found) = both.min_by_key(|(ms, _)| *ms)?;
    (ms <= CONTEXT_MS).then_some(found)
}

/// The counter's total at a time, interpolated. `totals` has that of each point.
fn total_at(points: &[Point], totals: &[f64], at: LogTime) -> f64 {
    let next = points.partition_point(|it| it.at <= at);
    if next == 0 || next == points.len() {
        return totals[next.saturating_sub(1)];
    }
    let (from, until) = (points[next - 1].at, points[next].at);
    #[expect(clippy::cast_precision_loss, reason = "a double has all times exactly")]
    let share = at.since_ms(from) as f64 / until.since_ms(from) as f64;
    totals[next - 1] + (totals[next] - totals[next - 1]) * share
}

impl Sheet<'_> {
    fn bar(&mut self, at: LogTime) -> &mut Bar {
        &mut self.bars[edges_until(self.edges, at)]
    }

    fn mark(&mut self, from: LogTime, through: LogTime) {
        let places = edges_until(self.edges, from)..=edges_until(self.edges, through);
        self.bars[places].iter_mut().for_each(|bar| bar.is_incomplete = true);
    }

    fn note_noise(&mut self, at: LogTime, decrease: f64) {
        let known = &mut self.noise[edges_until(self.edges, at)];
        *known = known.max(decrease);
    }

    /// Marks the bars of dips and spikes, and the bar of the step that skips them.
    fn without_outliers(&mut self, mut left: &[Point]) -> Vec<Point> {
        let mut kept = Vec::<Point>::with_capacity(left.len());
        while let Some(next) = left.first() {
            let has_fallen = kept.last().is_some_and(|last| is_fall(last.value, next.value));
            let last_false = match has_fallen.then(|| outlier(&kept, left)).flatten() {
                Some(Outlier::Dip(count)) => {
                    let (low, rest) = left.split_at(count);
                    left = rest;
                    low.last().copied()
                }
                Some(Outlier::Spike(count)) => kept.drain(kept.len() - count..).next_back(),
                None => {
                    kept.push(*next);
                    left = &left[1..];
                    None
                }
            };
            if let Some((before, last_false)) = kept.last().zip(last_false) {
                self.mark(before.at, last_false.at);
            }
        }
        kept
    }

    /// Adds each step to its bar. Returns the steps.
    fn add_steps(&mut self, points: &[Point], counter: Counter) -> Vec<Step> {
        let (mut steps, mut totals) = (Vec::with_capacity(points.len()), vec![0.0]);
        for (place, pair) in points.windows(2).enumerate() {
            let (from, to, total) = (pair[0], pair[1], totals[place]);
            let mut step = to.value - from.value;
            if let Some(explained) = counter.explained(from.value, to.value) {
                step = explained;
            } else if is_fall(from.value, to.value) {
                let day = total - total_at(&points[..=place], &totals, from.at.minus_ms(DAY_MS));
                let is_from_zero = to.value < from.value / 2.0 && (0.0..=day).contains(&to.value);
                step = if is_from_zero { to.value } else { 0.0 };
                self.bar(from.at).resets += 1;
                self.bar(from.at).is_incomplete |= !is_from_zero;
            } else if step < 0.0 {
                self.note_noise(from.at, -step);
                // A small dip or spike counts, but its other end may be in another bar.
                let before = &points[place.saturating_sub(NEARBY)..=place];
                let after = &points[place + 1..points.len().min(place + 1 + NEARBY)];
                match outlier(before, after) {
                    Some(Outlier::Dip(count)) => self.note_noise(points[place + count].at, -step),
                    Some(Outlier::Spike(count)) => self.note_noise(points[place - count].at, -step),
                    None => {}
                }
            }
            *self.bar(from.at).increase.get_or_insert(0.0) += step;
            totals.push(total + step);
            steps.push((from.at..to.at, if counter == Counter::Net { step.abs() } else { step }));
        }
        steps
    }

    /// In each day that gains far more than usual, marks the bars of the larger steps.
    fn mark_unusual(&mut self, steps: &[Step]) {
        let day_of = |step: &Step| step.0.start.get() / DAY_MS * DAY_MS;
        let days = || steps.chunk_by(|one, next| day_of(one) == day_of(next));
        let gain = |day: &[Step]| day.iter().map(|(_, step)| step).sum::<f64>();
        // The first day of a meter, or the present one, may be only a few hours.
        let is_long =
            |day: &&[Step]| day[day.len() - 1].0.end.since_ms(day[0].0.start) >= DAY_MS / 2;
        let gains = days().filter(is_long).map(|day| (day_of(&day[0]), gain(day)));
        let gains: BTreeMap<_, _> = gains.filter(|(_, gain)| *gain > 0.0).collect();
        for day in days() {
            let midnight = day_of(&day[0]);
            let near = gains.range(midnight.saturating_sub(CONTEXT_MS)..=midnight + CONTEXT_MS);
            let mut near: Vec<_> = near.map(|(_, gain)| *gain).collect();
            near.sort_by(f64::total_cmp);
            let usual = near.get(near.len().saturating_sub(1) / 2);
            if usual.is_some_and(|usual| gain(day) > usual * UNUSUAL_TIMES) {
                #[expect(clippy::cast_precision_loss, reason = "no day has 2^52 steps")]
                let mean = gain(day) / day.len() as f64;
                for (times, _) in day.iter().filter(|(_, step)| *step >= mean / 2.0) {
                    self.bar(times.start).is_incomplete = true;
                }
            }
        }
    }
}

impl Stretch {
    pub fn single(at: LogTime, value: f64) -> Self {
        let (first, last, least, greatest) = (value, value, value, value);
        Self {
            first_at: at,
            last_at: at,
            count: 1,
            first,
            last,
            least,
            greatest,
            is_guessed: false,
        }
    }

    /// `None`: the bucket has no numbers.
    pub fn of(bucket: &Bucket) -> Option<Self> {
        let (first_at, last_at) = bucket.times?;
        let (least, greatest) = bucket.numbers.least.zip(bucket.numbers.greatest)?;
        let first = bucket.first.as_ref().and_then(number);
        let last = bucket.last.as_ref().and_then(number);
        let is_guessed = first.is_none() || last.is_none();
        let (first, last) = (first.unwrap_or(least), last.unwrap_or(greatest));
        let count = bucket.numbers.count;
        Some(Self { first_at, last_at, count, first, last, least, greatest, is_guessed })
    }

    /// Whether all its readings are zero.
    pub fn is_zero(&self) -> bool {
        self.least == 0.0 && self.greatest == 0.0
    }

    /// Whether its first or last reading shows a fall.
    fn has_fall(&self) -> bool {
        is_fall(self.first, self.least) || is_fall(self.greatest, self.last)
    }

    /// Whether it may hide a fall.
    fn is_estimate(&self) -> bool {
        self.is_guessed || self.count > 2 && is_fall(self.greatest, self.least)
    }

    /// Whether its readings are in more than one bar.
    pub fn is_split(&self, edges: &[LogTime]) -> bool {
        edges_until(edges, self.first_at) != edges_until(edges, self.last_at)
    }

    fn points(&self) -> impl Iterator<Item = Point> + use<> {
        let ends = [(self.first_at, self.first), (self.last_at, self.last)];
        ends.into_iter().take(self.count.min(2) as usize).map(|(at, value)| Point { at, value })
    }
}

/// How many edges are at or before a time.
fn edges_until(edges: &[LogTime], at: LogTime) -> usize {
    edges.partition_point(|edge| *edge <= at)
}

/// Replaces each stretch with the finer ones in its time, unless those lack some of its readings. Both lists ascend.
pub fn refined(coarse: &[Stretch], fine: &[Stretch]) -> Vec<Stretch> {
    let mut all = Vec::with_capacity(coarse.len() + fine.len());
    for stretch in coarse {
        let rest = &fine[fine.partition_point(|part| part.first_at < stretch.first_at)..];
        let parts = &rest[..rest.partition_point(|part| part.last_at <= stretch.last_at)];
        if parts.iter().map(|part| part.count).sum::<u64>() >= stretch.count {
            all.extend_from_slice(parts);
        } else {
            all.push(*stretch);
        }
    }
    all
}

/// The periods whose single readings would replace the `wanted` stretches. Those with a visible fall come first, and then the
/// newest, which are the likeliest to have their messages still.
pub fn inspections<'a>(wanted: impl Iterator<Item = &'a Stretch>) -> Vec<Range<LogTime>> {
    let (mut all, mut count) = (Vec::<(bool, Range<LogTime>)>::new(), 0);
    for it in wanted {
        count += it.count;
        if let Some((has_fall, times)) = all.last_mut()
            && count <= INSPECTION_READINGS_MAX
            && it.first_at < times.end.plus_ms(HOUR_MS)
        {
            *has_fall |= it.has_fall();
            times.end = it.last_at.plus_ms(1);
        } else {
            all.push((it.has_fall(), it.first_at..it.last_at.plus_ms(1)));
            count = it.count;
        }
    }
    all.sort_by_key(|(has_fall, times)| Reverse((*has_fall, times.start)));
    all.into_iter().map(|(_, times)| times).collect()
}

/// The bars between ascending `edges`. `stretches` ascend, and include the [context](CONTEXT_MS) of the bars. Each stands for its
/// first and last reading.
///
/// With `slack_ms`, a bar is complete only if a reading follows each of its edges within that time.
pub fn bars(
    counter: Counter,
    stretches: &[Stretch],
    edges: &[LogTime],
    slack_ms: Option<u64>,
) -> Vec<Bar> {
    let is_net = counter == Counter::Net;
    let count = edges.len() + 1;
    let mut sheet = Sheet { edges, bars: vec![Bar::default(); count], noise: vec![0.0; count] };
    let points: Vec<_> = stretches.iter().flat_map(Stretch::points).collect();
    let points = if is_net { points } else { sheet.without_outliers(&points) };
    let steps = sheet.add_steps(&points, counter);
    sheet.mark_unusual(&steps);
    if let Some(last) = points.last() {
        sheet.bar(last.at).increase.get_or_insert(0.0);
    }
    for it in stretches {
        if counter.needs_readings(it) || it.count > 2 && it.is_split(edges) {
            sheet.mark(it.first_at, it.last_at);
        }
        if !is_net && !it.has_fall() {
            sheet.note_noise(it.first_at, (it.first - it.least).max(it.greatest - it.last));
        }
    }
    let Sheet { mut bars, noise, .. } = sheet;
    for ((place, edge), slack_ms) in edges.iter().enumerate().zip(slack_ms.iter().cycle()) {
        let next = points.get(points.partition_point(|it| it.at < *edge));
        if next.is_none_or(|next| next.at >= edge.plus_ms(*slack_ms)) {
            bars[place].is_incomplete = true;
            bars[place + 1].is_incomplete = true;
        }
    }
    for (bar, noise) in bars.iter_mut().zip(noise) {
        bar.is_incomplete |= bar.increase.is_none_or(|increase| !is_net && noise * 10.0 > increase);
    }
    bars.into_iter().take(edges.len()).skip(1).collect()
}

#[cfg(test)]
mod tests;
