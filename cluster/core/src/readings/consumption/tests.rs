//! Counters with known faults, as single readings and as rollups.

use proptest::prelude::*;

use super::*;
use crate::document::Value;
use crate::readings::{Buckets, Grid, shortest};

type Shown = (Option<f64>, u32, bool);

fn summarized(samples: &[(u64, f64)], every_ms: u64) -> Vec<Stretch> {
    let (grid, mut buckets) = (Grid::new(every_ms).expect("not zero"), Buckets::default());
    for (at, value) in samples.iter().rev() {
        buckets.add(grid, LogTime::new(*at), &shortest(*value));
    }
    buckets.into_vec().iter().filter_map(Stretch::of).collect()
}

/// The increases are rounded to six decimals.
fn shown_as(
    counter: Counter,
    stretches: &[Stretch],
    edges: &[u64],
    slack_ms: Option<u64>,
) -> Vec<Shown> {
    let edges: Vec<_> = edges.iter().copied().map(LogTime::new).collect();
    let rounded = |bar: &Bar| bar.increase.map(|it| (it * 1e6).round() / 1e6);
    let bars = bars(counter, stretches, &edges, slack_ms).into_iter();
    bars.map(|bar| (rounded(&bar), bar.resets, bar.is_incomplete)).collect()
}

fn shown_with(stretches: &[Stretch], edges: &[u64], slack_ms: Option<u64>) -> Vec<Shown> {
    shown_as(Counter::Rising, stretches, edges, slack_ms)
}

fn shown(stretches: &[Stretch], edges: &[u64]) -> Vec<Shown> {
    shown_with(stretches, edges, Some(10))
}

/// The bars of `length` readings each, of readings that are `pause_ms` apart.
fn bars_of(values: &[f64], pause_ms: u64, length: usize) -> Vec<Shown> {
    let samples: Vec<_> = (0..).map(|it| it * pause_ms).zip(values.iter().copied()).collect();
    let edges = (0..values.len() + length).step_by(length).map(|it| it as u64 * pause_ms);
    shown_with(&summarized(&samples, 1), &edges.collect::<Vec<_>>(), None)
}

fn bar_of(values: &[f64]) -> Shown {
    bars_of(values, HOUR_MS, values.len())[0]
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
fn the_readings_between_a_jump_and_a_jump_back_do_not_count() {
    for (values, increase) in [
        (&[1_000.0, 1_010.0, 65_535.0, 65_535.0, 1_040.0, 1_050.0][..], 50.0),
        (&[5_000.0, 5_006.0, 0.0, 5_005.9, 5_014.4], 14.4),
        (&[1_000.0, 0.0, 0.2, 0.4, 1_001.0], 1.0),
        (&[8.0, 2.0, 9.0], 1.0),
        // Each of these could be taken for the other kind.
        (&[100.0, 900.0, 101.0, 900.0, 102.0], 2.0),
        (&[100.0, 5.0, 101.0, 5.0, 102.0], 2.0),
        (&[100.0, 900.0, 901.0, 902.0, 100.0, 903.0], 803.0),
        (&[100.0, 0.0, 900.0, 101.0], 1.0),
    ] {
        assert_eq!(bar_of(values), (Some(increase), 0, true), "{values:?}");
    }
}

#[test]
fn an_outlier_marks_its_bars_and_that_of_the_step_across_it() {
    for wrong in [0.0, 9_999.0] {
        let values = [100.0, 101.0, 102.0, 103.0, wrong, wrong, wrong, 107.0, 108.0, 109.0];
        let found = bars_of(&values, HOUR_MS, 2).into_iter();
        let (increases, marks): (Vec<_>, Vec<_>) = found.map(|bar| (bar.0, bar.2)).unzip();
        assert_eq!(increases, [Some(2.0), Some(5.0), None, Some(1.0), Some(1.0)]);
        assert_eq!(marks, [false, true, true, true, false]);
    }
}

#[test]
fn no_dip_or_spike_lasts_over_32_days() {
    for (wrong, days, resets) in [(0.0, 32, 0), (0.0, 33, 1), (900.0, 32, 0), (900.0, 33, 1)] {
        let values = [&[100.0][..], &vec![wrong; days], &[101.0]].concat();
        assert_eq!(bars_of(&values, DAY_MS, values.len())[0].1, resets, "{wrong} {days}");
    }
}

#[test]
fn after_a_lasting_fall_the_counter_has_started_from_zero_if_that_is_plausible() {
    for (values, increase, is_incomplete) in [
        (&[95.0, 100.0, 5.0, 8.0][..], 13.0, false),
        // More than it has counted in a day.
        (&[95.0, 100.0, 6.0, 8.0], 7.0, true),
        (&[5.0, 60.0, 100.0, 49.0, 51.0], 146.0, false),
        // It keeps half of its value.
        (&[5.0, 60.0, 100.0, 50.0, 51.0], 96.0, true),
        // It regains its value in several steps.
        (&[40.0, 100.0, 0.0, 50.0, 100.0], 160.0, false),
        // A high reading after a zero is no spike.
        (&[0.0, 100.0, 0.0, 0.0], 100.0, false),
    ] {
        assert_eq!(bar_of(values), (Some(increase), 1, is_incomplete), "{values:?}");
    }
    let with_spike = [90.0, 100.0, 1.0, 2.0, 3.0, 900.0, 5.0];
    assert_eq!(bar_of(&with_spike), (Some(15.0), 1, true));
    // Half of the step from 80 to 100 is within 24 hours.
    for (after, increase) in [(10.0, 30.0), (11.0, 20.0)] {
        assert_eq!(bars_of(&[80.0, 100.0, after], 2 * DAY_MS, 3)[0].0, Some(increase));
    }
}

#[test]
fn a_net_counter_may_fall_and_a_wrap_is_no_reset() {
    let wrapping = Counter::Wrapping(65.536);
    for (counter, values, every_ms, expected) in [
        (Counter::Net, &[100.0, 85.0][..], 1, (Some(-15.0), 0, false)),
        (Counter::Net, &[100.0, 5.0, 120.0, -20.0], 10, (Some(-120.0), 0, false)),
        (wrapping, &[60.0, 62.0, 64.0, 0.464, 2.464], 1, (Some(8.0), 0, false)),
        (wrapping, &[60.0, 62.0, 64.0, 0.464, 2.464], 10, (Some(8.0), 0, true)),
        // Far from its limit, it was reset. A false zero is still a dip.
        (wrapping, &[10.0, 20.0, 1.0, 2.0], 1, (Some(12.0), 1, false)),
        (wrapping, &[60.0, 0.0, 61.0], 1, (Some(1.0), 0, true)),
    ] {
        let samples: Vec<_> = (0..).zip(values.iter().copied()).collect();
        let found = shown_as(counter, &summarized(&samples, every_ms), &[0, 10], None);
        assert_eq!(found, [expected], "{values:?}");
    }
}

#[test]
fn a_small_decrease_is_a_negative_step_and_marks_only_bars_for_which_it_is_large() {
    assert_eq!(bar_of(&[5_000.0, 4_999.95, 5_001.0]), (Some(1.0), 0, false));
    assert_eq!(bar_of(&[1_000.0, 1_060.0, 1_020.0]), (Some(20.0), 0, true));
    for (wrong, first, second) in [(5_402.0, 402.0, -398.0), (4_602.0, -398.0, 402.0)] {
        let found = bars_of(&[5_000.0, 5_001.0, wrong, 5_003.0, 5_004.0, 5_005.0], HOUR_MS, 2);
        assert_eq!(found, [(Some(first), 0, true), (Some(second), 0, true), (Some(1.0), 0, false)]);
    }
    let noisy = [(0, 100.0), (2, 105.0), (4, 104.0), (6, 108.0), (10, 110.0)];
    for every_ms in [1, 10] {
        assert_eq!(shown(&summarized(&noisy, every_ms), &[0, 10]), [(Some(10.0), 0, false)]);
    }
}

#[test]
fn a_day_that_gains_over_ten_usual_ones_counts_and_is_marked() {
    for (gain, is_marked) in [(20.0, false), (21.0, true)] {
        let values = [100.0, 100.0, 100.0, 100.0, 102.0, 102.0 + gain, 104.0 + gain];
        let found = bars_of(&values, DAY_MS, 1);
        assert_eq!(found[3..5], [(Some(2.0), 0, false), (Some(gain), 0, is_marked)]);
    }
}

#[test]
fn a_rollup_without_its_readings_is_its_first_and_last_and_is_marked_if_it_may_hide_more() {
    let reset = summarized(&[(0, 50.0), (2, 54.0), (4, 1.0), (6, 3.0), (10, 4.0)], 10);
    let kept = refined(&reset, &summarized(&[(6, 3.0)], 1));
    assert_eq!(shown(&kept, &[0, 10]), [(Some(1.0), 1, true)]);
    let hidden = [(0, 1.0), (2, 5.0), (3, 8.0), (4, 2.0), (5, 4.0), (6, 7.0), (10, 9.0)];
    assert_eq!(shown(&summarized(&hidden, 1), &[0, 10]), [(Some(16.0), 1, false)]);
    assert_eq!(shown(&summarized(&hidden, 10), &[0, 10]), [(Some(8.0), 0, true)]);
    let split = summarized(&[(0, 100.0), (2, 101.0), (8, 108.0), (10, 110.0)], 10);
    assert_eq!(shown(&split, &[0, 4, 10]), [(Some(8.0), 0, true), (Some(2.0), 0, true)]);
}

#[test]
fn a_bar_is_incomplete_if_no_reading_follows_an_edge_soon() {
    for (first_ms, is_incomplete) in [(9, false), (10, true)] {
        let all = summarized(&[(first_ms, 1.0), (20, 2.0)], 1);
        assert_eq!(shown(&all, &[0, 20]), [(Some(1.0), 0, is_incomplete)]);
    }
}

#[test]
fn a_fall_is_a_decrease_of_a_positive_counter_by_more_than_a_tenth() {
    let falls = [(100.0, 90.0), (100.0, 89.0), (0.0, -5.0), (-5.0, -50.0)];
    assert_eq!(falls.map(|(from, to)| is_fall(from, to)), [false, true, false, false]);
}

#[test]
fn a_stretch_tells_whether_it_is_zero_shows_a_fall_or_may_hide_one() {
    let stretch = |values: &[i32]| {
        summarized(&(0..).zip(values.iter().copied().map(f64::from)).collect::<Vec<_>>(), 10)[0]
    };
    for (values, expected) in [
        (&[0, 0, 0][..], (true, false, false)),
        (&[0, 5], (false, false, false)),
        (&[-5, 0], (false, false, false)),
        (&[100, 50], (false, true, false)),
        (&[100, 101, 102], (false, false, false)),
        (&[100, 50, 200], (false, true, true)),
        (&[10, 20, 100, 50], (false, true, true)),
    ] {
        let it = stretch(values);
        assert_eq!((it.is_zero(), it.has_fall(), it.is_estimate()), expected, "{values:?}");
    }
    let (grid, mut buckets) = (Grid::new(10).expect("not zero"), Buckets::default());
    buckets.add(grid, LogTime::new(0), &Value::Integer(5));
    buckets.add(grid, LogTime::new(1), &Value::Text("off".to_owned()));
    assert!(Stretch::of(&buckets.into_vec()[0]).expect("it has a number").is_estimate());
    let it = stretch(&[1, 2, 3]);
    assert_eq!([0, 2, 3].map(|edge| it.is_split(&[LogTime::new(edge)])), [false, true, false]);
}

#[test]
fn neighbours_share_an_inspection_and_falls_come_first() {
    let late = 3 * HOUR_MS;
    let early = [(0, 9.0), (1, 1.0), (2, 2.0), (10, 3.0), (11, 4.0), (12, 5.0)];
    let samples = [&early[..], &[(late, 6.0), (late + 1, 7.0), (late + 2, 8.0)][..]].concat();
    let periods = inspections(summarized(&samples, 10).iter());
    let periods: Vec<_> = periods.iter().map(|it| (it.start.get(), it.end.get())).collect();
    assert_eq!(periods, [(0, 13), (late, late + 3)]);
}

#[test]
fn an_inspection_has_at_most_4000_readings_and_no_pause_of_over_an_hour() {
    let of = |ms, count| Stretch { count, ..Stretch::single(LogTime::new(ms), 1.0) };
    for (ms, count, expected) in [(HOUR_MS, 1_000, 1), (HOUR_MS + 1, 1_000, 2), (1, 1_001, 2)] {
        assert_eq!(inspections([of(0, 3_000), of(ms, count)].iter()).len(), expected);
    }
}

#[derive(Debug, Clone, Copy)]
enum Fault {
    /// For so many readings, the meter sends this share of its value.
    Scaled(usize, f64),
    /// The same with a fixed value.
    Stuck(usize, f64),
    Silent(usize),
    /// It counts on from this share of its value.
    Restart(f64),
}

fn fault() -> impl Strategy<Value = Fault> {
    let length = || prop_oneof![3 => 1..4_usize, 1 => 4..150_usize];
    let one_of = |values: &[f64]| prop::sample::select(values.to_vec());
    prop_oneof![
        (1..4_usize, one_of(&[0.001, 0.5, 10.0, 1_000.0])).prop_map(|it| Fault::Scaled(it.0, it.1)),
        (length(), one_of(&[0.0, -1.0, 4_294_967_295.0])).prop_map(|it| Fault::Stuck(it.0, it.1)),
        length().prop_map(Fault::Silent),
        one_of(&[0.0, 0.0, 0.3, 0.7]).prop_map(Fault::Restart),
    ]
}

proptest! {
    /// The meter sends four times an hour for twelve days, and has a fault in every third day.
    #[test]
    fn a_total_is_right_or_marked_and_rollups_give_that_of_single_readings(
        used in prop::collection::vec(1..9_u32, 12 * 96),
        faults in prop::collection::vec((0..96_usize, fault()), 3),
        zone in 0..96_u64,
    ) {
        const PAUSE_MS: u64 = HOUR_MS / 4;
        let (mut samples, mut value, mut ongoing) = (Vec::new(), 500_000.0, None);
        for (place, used) in used.iter().enumerate() {
            let mut due = (1..).zip(&faults).filter(|(turn, it)| place == turn * 288 - 192 + it.0);
            match due.next().map(|(_, it)| it.1) {
                // Nothing tells a new meter with a small value from a start at zero.
                Some(Fault::Restart(_)) if value < 10_000.0 => value = 0.0,
                Some(Fault::Restart(share)) => value = f64::floor(value * share),
                Some(fault) => ongoing = Some((place, fault)),
                None => {}
            }
            let sent = match ongoing {
                Some((from, Fault::Scaled(count, share))) if place < from + count => Some(value * share),
                Some((from, Fault::Stuck(count, stuck))) if place < from + count => Some(stuck),
                Some((from, Fault::Silent(count))) if place < from + count => None,
                _ => Some(value),
            };
            samples.extend(sent.map(|sent| (place as u64 * PAUSE_MS, sent)));
            value += f64::from(*used);
        }
        let singles = summarized(&samples, 1);
        for length in [4, 96] {
            let places: Vec<_> = (zone..11 * 96).step_by(length).collect();
            let edges: Vec<_> = places.iter().map(|it| it * PAUSE_MS).collect();
            let exact = shown_with(&singles, &edges, Some(PAUSE_MS));
            for (bar, places) in exact.iter().zip(places.windows(2)) {
                let truth = f64::from(used[places[0] as usize..places[1] as usize].iter().sum::<u32>());
                // A restart loses the step in which it happens.
                let lost = truth - bar.0.unwrap_or(0.0);
                prop_assert!(bar.2 || (0.0..=8.0 * f64::from(bar.1)).contains(&lost), "{bar:?} is not {truth}");
            }
            prop_assert!(exact.iter().filter(|bar| !bar.2).count() >= exact.len() / 11);
            let times: Vec<_> = edges.iter().copied().map(LogTime::new).collect();
            let hours = summarized(&samples, HOUR_MS);
            let mut needed = singles.clone();
            needed.retain(|one| {
                let hour = hours[hours.partition_point(|it| it.last_at < one.first_at)];
                hour.is_estimate() || hour.is_split(&times)
            });
            let rolled = shown_with(&refined(&hours, &needed), &edges, Some(PAUSE_MS));
            for (rolled, exact) in rolled.iter().zip(&exact) {
                prop_assert!(rolled == exact || rolled.2 && exact.2, "{rolled:?} is not {exact:?}");
            }
        }
    }
}
