//! Consumption: the increase of one device's counter in each bar of a calendar.
//!
//! A *step* is the change from one reading to the next. It counts in the bar where it begins, so each step counts once and short
//! bars add up to long ones. The caller supplies the edges of the bars, and reads finer [`Stretch`]es where coarse ones do not suffice.

use super::{Bucket, number};
use crate::ids::LogTime;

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
    /// The bucket begins or ends with a text, so its first or last number is a guess.
    is_guessed: bool,
}

/// The consumption of one device in one bar.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct Bar {
    /// `None`: the device has no number in the bar.
    pub increase: Option<f64>,
    /// How often the counter was reset.
    pub resets: u32,
    /// A reading is missing at an edge of the bar, a part of the increase is an estimate, or the counter has run backwards.
    pub is_incomplete: bool,
}

/// A reset is a fall below half. A smaller fall is a correction, such as the noise of a sensor.
///
/// If this is false for the greatest and the least of some readings, it is false for each pair of them. Their steps then add up to
/// the last minus the first, so no reset can hide in a rollup.
fn is_reset(earlier: f64, later: f64) -> bool {
    earlier > 0.0 && later < earlier / 2.0
}

/// Whether a reading is false: it would be a reset, but the very next one undoes the fall. Meters send a zero when they start.
fn is_dip(before: Option<f64>, value: f64, after: Option<f64>) -> bool {
    before.zip(after).is_some_and(|(before, after)| is_reset(before, value) && after >= before)
}

/// Gives each false reading the value before it. A longer stretch with such a reading is an estimate.
fn without_dips(stretches: &[Stretch]) -> Vec<Stretch> {
    let mut all = stretches.to_vec();
    for (place, it) in all.iter_mut().enumerate().filter(|(_, it)| it.count <= 2 && !it.is_guessed)
    {
        let before = stretches[..place].last().map(|it| it.last);
        let after = stretches.get(place + 1).map(|it| it.first);
        if is_dip(before, it.first, if it.count == 2 { Some(it.last) } else { after }) {
            it.first = before.unwrap_or(it.first);
            it.last = it.last.max(it.first);
        } else if is_dip(Some(it.first), it.last, after) {
            it.last = it.first;
        }
        (it.least, it.greatest) = (it.first.min(it.last), it.first.max(it.last));
    }
    all
}

/// Whether the first reading may be false. Only the reading before it can tell.
pub fn may_begin_with_dip(stretches: &[Stretch]) -> bool {
    let [first, rest @ ..] = stretches else { return false };
    let next = rest.first().filter(|_| first.count == 1).map_or(first.greatest, |it| it.first);
    is_reset(next, first.first)
}

/// The increase from one reading to the next. After a reset, the counter has counted up from zero.
fn step(earlier: f64, later: f64) -> f64 {
    if is_reset(earlier, later) { later.max(0.0) } else { later - earlier }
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

    /// Whether its first or last reading shows a reset.
    pub fn has_reset(&self) -> bool {
        is_reset(self.first, self.least) || is_reset(self.greatest, self.last)
    }

    /// Whether only its single readings can tell its increase.
    pub fn is_estimate(&self) -> bool {
        self.is_guessed || self.count > 2 && is_reset(self.greatest, self.least)
    }

    /// Whether its readings are in more than one bar.
    pub fn is_split(&self, edges: &[LogTime]) -> bool {
        edges_until(edges, self.first_at) != edges_until(edges, self.last_at)
    }

    /// A stretch that ends with its greatest reading has undone its fall.
    fn counts_reset(&self) -> bool {
        self.has_reset() && self.last < self.greatest
    }

    /// Assumes at most one reset.
    fn increase(&self) -> f64 {
        if !self.counts_reset() {
            return self.last - self.first;
        }
        let before = if self.greatest > self.last { self.greatest - self.first } else { 0.0 };
        before + self.last.max(0.0)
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

/// The bars between ascending `edges`. `stretches` ascend, and include the first reading after the last bar if there is one.
/// A bar is complete if a reading follows each of its edges within `slack_ms`.
pub fn bars(stretches: &[Stretch], edges: &[LogTime], slack_ms: u64) -> Vec<Bar> {
    let stretches = without_dips(stretches);
    // With a place for all that is before the first edge, and one for all that is after the last.
    let mut bars = vec![Bar::default(); edges.len() + 1];
    // The value before the last reset, while the counter is below half of it. A jump back to it makes the reset doubtful.
    let mut fallen: Option<f64> = None;
    for (place, stretch) in stretches.iter().enumerate() {
        let (first, last) =
            (edges_until(edges, stretch.first_at), edges_until(edges, stretch.last_at));
        for (index, bar) in (first..=last).zip(&mut bars[first..=last]) {
            let from = if index == first { stretch.first_at } else { edges[index - 1] };
            let until = if index == last { stretch.last_at } else { edges[index] };
            #[expect(clippy::cast_precision_loss, reason = "a stretch is at most a day long")]
            let ms = |from: LogTime, until: LogTime| (until.get() - from.get()) as f64;
            let whole = ms(stretch.first_at, stretch.last_at);
            let share = if first == last { 1.0 } else { ms(from, until) / whole };
            *bar.increase.get_or_insert(0.0) += stretch.increase() * share;
            bar.is_incomplete |= first != last || stretch.is_estimate();
        }
        bars[first].resets += u32::from(stretch.counts_reset());
        bars[first].is_incomplete |=
            stretch.count == 2 && is_dip(fallen, stretch.first, Some(stretch.last));
        if stretch.counts_reset() {
            fallen = Some(stretch.greatest);
        }
        fallen = fallen.filter(|before| is_reset(*before, stretch.last));
        if let Some(next) = stretches.get(place + 1) {
            bars[last].is_incomplete |= is_dip(fallen, stretch.last, Some(next.first));
            if is_reset(stretch.last, next.first) {
                fallen = Some(stretch.last);
            }
            *bars[last].increase.get_or_insert(0.0) += step(stretch.last, next.first);
            bars[last].resets += u32::from(is_reset(stretch.last, next.first));
            bars[last].is_incomplete |=
                next.is_estimate() && is_dip(Some(stretch.last), next.first, Some(next.greatest));
        }
    }
    for (place, edge) in edges.iter().enumerate() {
        let next = stretches.get(stretches.partition_point(|stretch| stretch.last_at < *edge));
        if next.is_none_or(|next| next.first_at >= edge.plus_ms(slack_ms)) {
            bars[place].is_incomplete = true;
            bars[place + 1].is_incomplete = true;
        }
    }
    let inner = bars.into_iter().take(edges.len()).skip(1);
    let is_suspect = |bar: &Bar| bar.increase.is_none_or(|increase| increase < 0.0);
    inner.map(|bar| Bar { is_incomplete: bar.is_incomplete || is_suspect(&bar), ..bar }).collect()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::readings::{Buckets, Grid, shortest};

    fn summarized(samples: &[(u64, f64)], every_ms: u64) -> Vec<Stretch> {
        let (grid, mut buckets) = (Grid::new(every_ms).expect("not zero"), Buckets::default());
        for (at, value) in samples.iter().rev() {
            buckets.add(grid, LogTime::new(*at), &shortest(*value));
        }
        buckets.into_vec().iter().filter_map(Stretch::of).collect()
    }

    fn shown(stretches: &[Stretch], edges: &[u64]) -> Vec<(Option<f64>, u32, bool)> {
        let edges: Vec<_> = edges.iter().copied().map(LogTime::new).collect();
        let bars = bars(stretches, &edges, 10).into_iter();
        bars.map(|bar| (bar.increase, bar.resets, bar.is_incomplete)).collect()
    }

    #[test]
    fn the_step_across_a_gap_counts_where_it_begins_and_marks_the_bars() {
        let samples = [(0, 1.0), (10, 3.0), (40, 9.0), (50, 2.0)];
        let expected = [
            (Some(2.0), 0, false),
            (Some(6.0), 0, true),
            (None, 0, true),
            (None, 0, true),
            (Some(2.0), 1, false),
            (Some(0.0), 0, true),
        ];
        assert_eq!(shown(&summarized(&samples, 10), &[0, 10, 20, 30, 40, 50, 60]), expected);
    }

    #[test]
    fn a_rollup_without_its_readings_gives_an_estimate_and_says_so() {
        let reset = summarized(&[(0, 50.0), (2, 54.0), (4, 1.0), (6, 3.0), (10, 4.0)], 10);
        let kept = refined(&reset, &summarized(&[(6, 3.0)], 1));
        assert_eq!(shown(&kept, &[0, 10]), [(Some(8.0), 1, true)]);
        let split = summarized(&[(0, 10.0), (8, 18.0), (10, 20.0)], 10);
        assert_eq!(shown(&split, &[0, 4, 10]), [(Some(4.0), 0, true), (Some(6.0), 0, true)]);
    }

    #[test]
    fn a_small_fall_is_no_reset_and_a_rollup_that_may_hide_one_says_so() {
        let noisy = [(0, 100.0), (2, 105.0), (4, 104.0), (6, 108.0), (10, 110.0)];
        for every_ms in [1, 10] {
            assert_eq!(shown(&summarized(&noisy, every_ms), &[0, 10]), [(Some(10.0), 0, false)]);
        }
        let hidden = [(0, 1.0), (2, 8.0), (4, 2.0), (6, 7.0), (10, 9.0)];
        assert_eq!(shown(&summarized(&hidden, 1), &[0, 10]), [(Some(16.0), 1, false)]);
        assert_eq!(shown(&summarized(&hidden, 10), &[0, 10]), [(Some(8.0), 0, true)]);
    }

    #[test]
    fn a_fall_that_the_next_reading_undoes_is_no_reset() {
        let samples = [(0, 999.0), (2, 1_000.0), (4, 0.0), (6, 1_001.0), (10, 1_002.0)];
        for (every_ms, is_estimate) in [(1, false), (3, false), (4, false), (10, true)] {
            let bars = shown(&summarized(&samples, every_ms), &[0, 10]);
            assert_eq!(bars, [(Some(3.0), 0, is_estimate)], "{every_ms}");
        }
        let twice = summarized(&[(0, 1_000.0), (2, 0.0), (4, 0.0), (10, 1_001.0)], 1);
        assert_eq!(shown(&twice, &[0, 10]), [(Some(1_001.0), 1, true)]);
        assert!(may_begin_with_dip(&summarized(&samples[2..], 1)));
        assert!(!may_begin_with_dip(&summarized(&samples, 10)));
    }

    proptest! {
        #[test]
        fn hours_add_up_to_days_and_days_to_the_month_as_single_steps_do(
            steps in prop::collection::vec((1..40_u64, 0..9_u32, 0..12_u32), 1..120),
            offset in 0..10_u64,
        ) {
            let (mut samples, mut at, mut value) = (Vec::new(), 0, 500.0);
            for (pause, increase, dice) in steps {
                at += if dice == 1 { pause * 20 } else { pause / 8 + 1 };
                value = if dice == 0 { f64::from(increase) } else { value + f64::from(increase) - 1.0 };
                samples.push((at, value));
            }
            let mut mended = samples.clone();
            for (place, three) in samples.windows(3).enumerate() {
                if is_dip(Some(three[0].1), three[1].1, Some(three[2].1)) {
                    mended[place + 1].1 = three[0].1;
                }
            }
            for length in [10, 240, 7_200] {
                let edges: Vec<_> = (offset..=offset + 7_200).step_by(length).map(LogTime::new).collect();
                let hours = summarized(&samples, 10);
                let mut singles = summarized(&samples, 1);
                singles.retain(|one| hours.iter().any(|hour| {
                    (hour.first_at..=hour.last_at).contains(&one.first_at)
                        && (hour.is_estimate() || hour.is_split(&edges))
                }));
                for (bar, edge) in bars(&refined(&hours, &singles), &edges, 10).iter().zip(edges.windows(2)) {
                    let own = mended.windows(2).filter(|pair| (edge[0].get()..edge[1].get()).contains(&pair[0].0));
                    let naive: f64 = own.map(|pair| step(pair[0].1, pair[1].1)).sum();
                    prop_assert!((bar.increase.unwrap_or(0.0) - naive).abs() < 1e-9, "{:?} is not {}", bar, naive);
                }
            }
        }
    }
}
