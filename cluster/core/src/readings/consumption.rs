//! Consumption: the increase of one device's counter in each bar of a calendar.
//!
//! A *step* is the change from one reading to the next. It counts in the bar where it begins, so each step counts once and short
//! bars add up to long ones. The caller supplies the edges of the bars, and reads finer [`Stretch`]es where coarse ones do not suffice.

use std::cmp::Reverse;
use std::ops::Range;

use super::rollup::HOUR_MS;
use super::{Bucket, number};
use crate::ids::LogTime;

/// Neighbouring stretches share a read of their single readings, up to this many.
const INSPECTION_READINGS_MAX: u64 = 4_000;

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
    /// Its first or last number is a guess: the bucket has a text there, or the reading was false.
    is_guessed: bool,
}

/// The consumption of one device in one bar.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct Bar {
    /// `None`: the device has no number in the bar.
    pub increase: Option<f64>,
    /// How often the counter was reset.
    pub resets: u32,
    /// A reading is missing at an edge of the bar, a part of the increase is an estimate, or the readings are ambiguous.
    pub is_incomplete: bool,
}

/// A reset is a fall by more than a tenth. A smaller fall is a correction, such as the noise of a sensor.
///
/// If this is false for the greatest and the least of some readings, it is false for each pair of them. Their steps then add up to
/// the last minus the first, so no reset can hide in a rollup.
fn is_reset(earlier: f64, later: f64) -> bool {
    earlier > 0.0 && later * 10.0 < earlier * 9.0
}

/// Whether a reset ends too high for a start from zero. The meter was probably replaced, or has loaded an older value.
fn is_shallow(earlier: f64, later: f64) -> bool {
    later >= earlier / 2.0
}

/// Whether a reading is probably false: it would cause a reset, but the counter continues from the value before it.
fn is_false(before: f64, value: f64, after: f64) -> bool {
    let is_spike = is_reset(value, after) && before > 0.0 && !is_reset(after, before);
    after >= before && (is_reset(before, value) || is_spike)
}

/// Gives each false reading the value before it. Zeros in a row count as one reading: meters send them while they start.
fn mended(stretches: &[Stretch]) -> Vec<Stretch> {
    let mut all = Vec::with_capacity(stretches.len());
    for it in stretches {
        if it.count == 2 && !it.is_guessed {
            all.push(Stretch::single(it.first_at, it.first));
            all.push(Stretch::single(it.last_at, it.last));
        } else {
            all.push(*it);
        }
    }
    let mut place = 1;
    while place < all.len() {
        let zeros = all[place..].iter().take_while(|it| it.is_zero()).count();
        let (before, value, end) = (all[place - 1].last, all[place].first, place + zeros.max(1));
        if (zeros > 0 || all[place].count == 1)
            && all.get(end).is_some_and(|after| is_false(before, value, after.first))
        {
            for it in &mut all[place..end] {
                (it.first, it.last, it.least, it.greatest) = (before, before, before, before);
                it.is_guessed = true;
            }
        }
        place = end;
    }
    all
}

/// The increase from one reading to the next. After a reset, the counter has counted up from zero, or from an unknown value.
fn step(earlier: f64, later: f64) -> f64 {
    if !is_reset(earlier, later) {
        later - earlier
    } else if is_shallow(earlier, later) {
        0.0
    } else {
        later.max(0.0)
    }
}

/// The greatest increase of a stretch or a step without a reset.
fn greatest_rise(stretches: &[Stretch]) -> f64 {
    let within = stretches.iter().map(|it| it.last - it.first);
    let between = stretches.windows(2).map(|pair| pair[1].first - pair[0].last);
    within.chain(between).fold(0.0, f64::max)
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

    /// Whether its first or last reading shows a reset.
    fn has_reset(&self) -> bool {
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

    /// A stretch that ends with its greatest reading has undone its fall. One that ends near its first has had a spike.
    fn counts_reset(&self) -> bool {
        self.has_reset()
            && self.last < self.greatest
            && !is_false(self.first, self.greatest, self.last)
    }

    /// Assumes at most one reset, from the greatest reading to the least.
    fn increase(&self) -> f64 {
        if !self.counts_reset() {
            return self.last - self.first;
        }
        (self.greatest - self.first) + step(self.greatest, self.least) + (self.last - self.least)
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

/// The periods whose single readings would replace estimates. Those with a visible reset come first, and then the newest, which
/// are the likeliest to have their messages still.
pub fn inspections(stretches: &[Stretch]) -> Vec<Range<LogTime>> {
    let (mut all, mut count) = (Vec::<(bool, Range<LogTime>)>::new(), 0);
    for it in stretches.iter().filter(|it| it.is_estimate()) {
        count += it.count;
        if let Some((has_reset, times)) = all.last_mut()
            && count <= INSPECTION_READINGS_MAX
            && it.first_at < times.end.plus_ms(HOUR_MS)
        {
            *has_reset |= it.has_reset();
            times.end = it.last_at.plus_ms(1);
        } else {
            all.push((it.has_reset(), it.first_at..it.last_at.plus_ms(1)));
            count = it.count;
        }
    }
    all.sort_by_key(|(has_reset, times)| Reverse((*has_reset, times.start)));
    all.into_iter().map(|(_, times)| times).collect()
}

/// The bars between ascending `edges`. `stretches` ascend, and include the readings around the bars, which can prove others false.
/// A bar is complete if a reading follows each of its edges within `slack_ms`.
pub fn bars(stretches: &[Stretch], edges: &[LogTime], slack_ms: u64) -> Vec<Bar> {
    let stretches = mended(stretches);
    let rise = greatest_rise(&stretches);
    // With a place for all that is before the first edge, and one for all that is after the last.
    let mut bars = vec![Bar::default(); edges.len() + 1];
    // The greatest visible correction in each bar.
    let mut corrections = vec![0.0_f64; bars.len()];
    // The values before and after the last reset, until the counter is halfway back. A jump back makes the reset doubtful.
    let mut fallen: Option<(f64, f64)> = None;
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
        if stretch.counts_reset() {
            bars[first].resets += 1;
            fallen = Some((stretch.greatest, stretch.least));
        }
        let within = (stretch.first - stretch.least).max(stretch.greatest - stretch.last);
        corrections[first] = corrections[first].max(within);
        fallen = fallen.filter(|(from, to)| stretch.last < f64::midpoint(*from, *to));
        let Some(next) = stretches.get(place + 1) else { break };
        let (bar, earlier, later) = (&mut bars[last], stretch.last, next.first);
        *bar.increase.get_or_insert(0.0) += step(earlier, later);
        bar.is_incomplete |= next.is_guessed || fallen.is_some_and(|(from, _)| later >= from);
        if is_reset(earlier, later) {
            bar.resets += 1;
            // A counter that never rises this much has probably not started from zero.
            bar.is_incomplete |= is_shallow(earlier, later) || later > rise || next.is_estimate();
            fallen = Some((earlier, later));
        } else {
            corrections[last] = corrections[last].max(earlier - later);
        }
    }
    for (place, edge) in edges.iter().enumerate() {
        let next = stretches.get(stretches.partition_point(|stretch| stretch.last_at < *edge));
        if next.is_none_or(|next| next.first_at >= edge.plus_ms(slack_ms)) {
            bars[place].is_incomplete = true;
            bars[place + 1].is_incomplete = true;
        }
    }
    for (bar, correction) in bars.iter_mut().zip(corrections) {
        bar.is_incomplete |= bar.increase.is_none_or(|increase| correction * 10.0 > increase);
    }
    bars.into_iter().take(edges.len()).skip(1).collect()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::document::Value;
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
        let split = summarized(&[(0, 100.0), (2, 101.0), (8, 108.0), (10, 110.0)], 10);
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
        assert_eq!(shown(&summarized(&hidden, 10), &[0, 10]), [(Some(16.0), 1, true)]);
    }

    /// The one bar of readings that are 1 ms apart. The last value is repeated at the bar's end.
    fn bar_of(values: &[f64], every_ms: u64) -> (Option<f64>, u32, bool) {
        let mut samples: Vec<(u64, f64)> = (0..).zip(values.iter().copied()).collect();
        samples.push((10, values[values.len() - 1]));
        shown(&summarized(&samples, every_ms), &[0, 10])[0]
    }

    #[test]
    fn ambiguous_readings_count_the_likelier_way_and_mark_their_bar_also_in_rollups() {
        for (values, increase, resets) in [
            (vec![8.0, 2.0, 9.0], 1.0, 0),
            (vec![999.0, 1_000.0, 0.0, 1_001.0], 2.0, 0),
            (vec![1_000.0, 0.0, 0.0, 0.0, 1_001.0], 1.0, 0),
            (vec![100.0, 9_999.0, 101.0], 1.0, 0),
            (vec![100.0, 60.0, 70.0], 10.0, 1),
            (vec![50.0, 100.0, 60.0, 110.0], 60.0, 0),
            // A new meter that has not started from zero.
            (vec![9_000.0, 9_001.0, 500.0, 501.0], 502.0, 1),
            // A correction that is large for its bar.
            (vec![1_000.0, 1_060.0, 1_020.0], 20.0, 0),
            (vec![1_000.0, 950.0, 1_020.0], 20.0, 0),
        ] {
            for every_ms in [1, 2, 10] {
                let expected = (Some(increase), resets, true);
                assert_eq!(bar_of(&values, every_ms), expected, "{values:?} by {every_ms}");
            }
        }
    }

    #[test]
    fn a_plain_reset_marks_no_bar_but_a_jump_back_does() {
        assert_eq!(bar_of(&[95.0, 100.0, 3.0, 8.0], 1), (Some(13.0), 1, false));
        let back = summarized(&[(0, 100.0), (2, 60.0), (10, 61.0), (20, 102.0)], 1);
        assert_eq!(shown(&back, &[0, 10, 20]), [(Some(1.0), 1, true), (Some(41.0), 0, true)]);
    }

    #[test]
    fn neighbours_share_an_inspection_and_resets_come_first() {
        let late = 3 * HOUR_MS;
        let early = [(0, 9.0), (1, 1.0), (2, 2.0), (10, 3.0), (11, 4.0), (12, 5.0)];
        let samples = [&early[..], &[(late, 6.0), (late + 1, 7.0), (late + 2, 8.0)][..]].concat();
        let periods = inspections(&summarized(&samples, 10));
        let periods: Vec<_> = periods.iter().map(|it| (it.start.get(), it.end.get())).collect();
        assert_eq!(periods, [(0, 13), (late, late + 3)]);
    }

    /// A stretch for each list. They begin 10 ms apart.
    fn stretches(lists: &[&[i32]]) -> Vec<Stretch> {
        let timed = |(place, list): (u64, &&[i32])| -> Vec<_> {
            (place * 10..).zip(list.iter().copied().map(f64::from)).collect()
        };
        summarized(&(0..).zip(lists).flat_map(timed).collect::<Vec<_>>(), 10)
    }

    #[test]
    fn a_reset_is_a_fall_of_a_positive_counter_by_more_than_a_tenth() {
        let falls = [(100.0, 90.0), (100.0, 89.0), (0.0, -5.0), (-5.0, -50.0)];
        assert_eq!(falls.map(|(from, to)| is_reset(from, to)), [false, true, false, false]);
        for (before, value, after, expected) in [
            (100.0, 0.0, 100.0, true),
            (100.0, 0.0, 99.0, false),
            (100.0, 500.0, 101.0, true),
            (50.0, 500.0, 101.0, false),
            (0.0, 500.0, 0.0, false),
            (100.0, 100.0, 101.0, false),
        ] {
            assert_eq!(is_false(before, value, after), expected, "{before} {value} {after}");
        }
    }

    #[test]
    fn a_stretch_tells_whether_it_is_zero_shows_a_reset_or_may_hide_one() {
        for (values, expected) in [
            (&[0, 0, 0][..], (true, false, false)),
            (&[0, 5], (false, false, false)),
            (&[-5, 0], (false, false, false)),
            (&[100, 50], (false, true, false)),
            (&[100, 101, 102], (false, false, false)),
            (&[100, 50, 200], (false, true, true)),
            (&[10, 20, 100, 50], (false, true, true)),
        ] {
            let it = stretches(&[values])[0];
            assert_eq!((it.is_zero(), it.has_reset(), it.is_estimate()), expected, "{values:?}");
        }
        let (grid, mut buckets) = (Grid::new(10).expect("not zero"), Buckets::default());
        buckets.add(grid, LogTime::new(0), &Value::Integer(5));
        buckets.add(grid, LogTime::new(1), &Value::Text("off".to_owned()));
        assert!(Stretch::of(&buckets.into_vec()[0]).expect("it has a number").is_estimate());
        let it = stretches(&[&[1, 2, 3]])[0];
        assert_eq!([0, 2, 3].map(|edge| it.is_split(&[LogTime::new(edge)])), [false, true, false]);
    }

    #[test]
    fn a_reset_marks_its_bar_only_if_the_counter_may_not_have_started_from_zero() {
        for (values, increase, is_incomplete) in [
            // It starts higher than it ever rises.
            (vec![95.0, 100.0, 5.0, 8.0], 13.0, false),
            (vec![95.0, 100.0, 6.0, 8.0], 13.0, true),
            // It keeps half of its value.
            (vec![10.0, 100.0, 49.0, 51.0], 141.0, false),
            (vec![10.0, 100.0, 50.0, 51.0], 91.0, true),
            // It jumps back from less than half of the way.
            (vec![40.0, 100.0, 0.0, 50.0, 100.0], 160.0, false),
            (vec![40.0, 100.0, 0.0, 49.0, 100.0], 160.0, true),
        ] {
            assert_eq!(bar_of(&values, 1), (Some(increase), 1, is_incomplete), "{values:?}");
        }
        for (after, is_incomplete) in [(20, false), (21, true)] {
            let all = stretches(&[&[1_000, 1_010, 1_020], &[after]]);
            assert_eq!(shown(&all, &[0, 10]), [(Some(20.0 + f64::from(after)), 1, is_incomplete)]);
        }
    }

    #[test]
    fn a_bar_is_incomplete_if_a_reading_at_its_edge_is_doubtful_or_missing() {
        for (lists, expected) in [
            (&[&[95, 100][..], &[1, 2, 3]][..], (Some(6.0), 1, true)),
            (&[&[100], &[0], &[101]], (Some(0.0), 0, true)),
            (&[&[100], &[0, 0, 0], &[101]], (Some(0.0), 0, true)),
            // Several readings are not false together.
            (&[&[100], &[2, 50, 60], &[101]], (Some(2.0), 1, true)),
        ] {
            assert_eq!(shown(&stretches(lists), &[0, 10]), [expected], "{lists:?}");
        }
        for (first_ms, is_incomplete) in [(9, false), (10, true)] {
            let all = summarized(&[(first_ms, 1.0), (20, 2.0)], 1);
            assert_eq!(shown(&all, &[0, 20]), [(Some(1.0), 0, is_incomplete)]);
        }
    }

    #[test]
    fn an_inspection_has_at_most_4000_readings_and_no_pause_of_over_an_hour() {
        let guess = |ms, count| Stretch {
            count,
            is_guessed: true,
            ..Stretch::single(LogTime::new(ms), 1.0)
        };
        for (ms, count, expected) in [(HOUR_MS, 1_000, 1), (HOUR_MS + 1, 1_000, 2), (1, 1_001, 2)] {
            assert_eq!(inspections(&[guess(0, 3_000), guess(ms, count)]).len(), expected);
        }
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
                value = match dice {
                    0 => f64::from(increase),
                    2 => f64::floor(value * f64::from(increase) / 5.0),
                    _ => value + f64::from(increase) - 1.0,
                };
                samples.push((at, value));
            }
            let each = mended(&summarized(&samples, 1));
            for length in [10, 240, 7_200] {
                let edges: Vec<_> = (offset..=offset + 7_200).step_by(length).map(LogTime::new).collect();
                let hours = summarized(&samples, 10);
                let mut singles = summarized(&samples, 1);
                singles.retain(|one| hours.iter().any(|hour| {
                    (hour.first_at..=hour.last_at).contains(&one.first_at)
                        && (hour.is_estimate() || hour.is_split(&edges))
                }));
                for (bar, edge) in bars(&refined(&hours, &singles), &edges, 10).iter().zip(edges.windows(2)) {
                    let own = each.windows(2).filter(|pair| (edge[0]..edge[1]).contains(&pair[0].last_at));
                    let naive: f64 = own.map(|pair| step(pair[0].last, pair[1].first)).sum();
                    prop_assert!((bar.increase.unwrap_or(0.0) - naive).abs() < 1e-9, "{:?} is not {}", bar, naive);
                }
            }
        }
    }
}
