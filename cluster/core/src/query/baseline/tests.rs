//! What becomes of readings that are not as they should be, and how findings are told.

use proptest::prelude::*;

use super::*;
use crate::ids::stable_hash;

/// A baseline after days with a reading at each multiple of `every_ms`.
fn after(days: u64, every_ms: u64, value: impl Fn(u64) -> f64) -> Baseline {
    let mut baseline = Baseline::default();
    for at in (0..days * DAY_MS).step_by(every_ms as usize) {
        baseline.take(FACTOR, LogTime::new(at), value(at));
    }
    baseline
}

/// A day that is warmest at noon, and cloudy in a way that repeats after eleven days.
fn weather(at: u64) -> f64 {
    let of_day = f64::from((at % DAY_MS) as u32) / f64::from(DAY_MS as u32);
    let clouds = f64::from((at / DAY_MS * 7 % 11) as u32) / 10.0;
    10.0 - 5.0 * f64::cos(of_day * std::f64::consts::TAU) + clouds
}

fn next(baseline: &Baseline, after_ms: u64, value: f64) -> Baseline {
    let mut next = baseline.clone();
    next.take(FACTOR, baseline.at.plus_ms(after_ms), value);
    next
}

#[test]
fn nothing_is_unusual_before_a_week_is_known() {
    for (days, finding) in [(1, Finding::Unknown), (7, Finding::Unknown), (8, Finding::Usual)] {
        let known = after(days, HOUR_MS, weather);
        assert_eq!(known.finding, finding, "{days} days");
    }
}

#[test]
fn a_finding_says_what_would_have_been_usual() {
    let known = after(30, HOUR_MS, weather);
    let hot = next(&known, HOUR_MS, 30.0);
    let explained = hot.explain("temperature").expect("it is hot");
    assert!(explained.starts_with("temperature 30; usual at this hour: "), "{explained}");
    let [low, high] = hot.usual;
    assert!(low > 0.0 && (5.5..10.0).contains(&high), "{explained}");
    assert_eq!(next(&known, HOUR_MS, 5.4).explain("temperature"), None);
    for (usual, shown) in [
        ([3.04, 5.06], ["3.1", "5.0"]),
        ([-120.4, 10.0], ["-120", "10"]),
        ([0.5, 0.5], ["0.50000", "0.50000"]),
        ([20.0, 20.5], ["20.00", "20.50"]),
    ] {
        assert_eq!(range(usual), shown);
    }
}

#[test]
fn a_value_that_is_usual_at_noon_is_unusual_at_midnight() {
    let known = after(30, HOUR_MS, weather);
    let noon = next(&known, 13 * HOUR_MS, 15.5);
    assert_eq!(noon.finding, Finding::Usual);
    assert_eq!(next(&known, HOUR_MS, 15.5).finding, Finding::Far, "{known:?}");
}

#[test]
fn a_sensor_that_is_stuck_is_found_and_one_that_rarely_changes_is_not() {
    let mut known = after(30, HOUR_MS, weather);
    let repeats = (1..100).find(|_| {
        known = next(&known, HOUR_MS, 5.0);
        known.finding == Finding::Stuck
    });
    assert!(repeats.is_some_and(|repeats| repeats < 24), "{repeats:?}");
    let explained = known.explain("t").expect("it is stuck");
    assert!(explained.starts_with("t 5 for ") && explained.contains("usual: at most"));
    let constant = after(60, HOUR_MS, |_| 21.0);
    assert_eq!(constant.finding, Finding::Usual, "constant for weeks");
    assert_eq!(next(&constant, HOUR_MS, 21.5).finding, Finding::Usual, "its steps were unknown");
}

#[test]
fn a_new_normal_becomes_usual_after_some_days() {
    let mut known = after(30, HOUR_MS, weather);
    let shifted = |at: u64| weather(at) + 20.0;
    let mut unusual = 0;
    for _ in 0..60 * 24 {
        let at = known.at.get() + HOUR_MS;
        known = next(&known, HOUR_MS, shifted(at));
        unusual += u32::from(known.finding != Finding::Usual);
    }
    assert!((24..21 * 24).contains(&unusual), "{unusual} hours");
    assert_eq!(known.finding, Finding::Usual);
}

#[test]
fn one_message_a_day_is_enough() {
    let known = after(30, DAY_MS, weather);
    assert_eq!(known.finding, Finding::Usual);
    assert_eq!(next(&known, DAY_MS, 40.0).finding, Finding::Far);
}

#[test]
fn the_number_of_messages_does_not_matter() {
    for every_ms in [MINUTE_MS, 10 * MINUTE_MS, HOUR_MS] {
        let known = after(20, every_ms, weather);
        assert_eq!(known.finding, Finding::Usual, "every {every_ms} ms");
        let hot = next(&known, every_ms, 30.0);
        assert_eq!(hot.finding.is_unusual(), Some(true), "every {every_ms} ms");
    }
}

#[test]
fn a_clock_that_jumps_is_forgotten() {
    let known = after(30, HOUR_MS, weather);
    let at = |baseline: &Baseline, at: LogTime, value| {
        let mut next = baseline.clone();
        next.take(FACTOR, at, value);
        next
    };
    let ahead = at(&known, known.at.plus_ms(365 * DAY_MS), weather(known.at.get()));
    let back = at(&ahead, known.at.plus_ms(HOUR_MS), weather(known.at.get() + HOUR_MS));
    assert_eq!(back.finding, Finding::Usual);
    assert_eq!(next(&back, HOUR_MS, 30.0).finding, Finding::Far);
}

#[test]
fn a_device_needs_at_most_248_bytes() {
    assert!(size_of::<Baseline>() <= 248, "{}", size_of::<Baseline>());
}

/// Noise with a standard deviation of 0.5, which is always the same for a time.
fn noise(at: u64) -> f64 {
    let share = |part: u64| {
        let mixed = (at + part).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let mixed = (mixed ^ mixed >> 29).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        f64::from((mixed >> 32) as u32) / f64::from(u32::MAX) - 0.5
    };
    (0..12).map(share).sum::<f64>() / 2.0
}

/// Continues with a reading each second: noise around `level(second)`. Returns the second and the text of each alarm.
fn run(baseline: &mut Baseline, seconds: u32, level: impl Fn(f64) -> f64) -> Vec<(u32, String)> {
    let mut alarms = Vec::new();
    for second in 0..seconds {
        let (at, was_unusual) = (baseline.at.plus_ms(1_000), baseline.finding.is_unusual());
        baseline.take(FACTOR, at, level(f64::from(second)) + noise(at.get()));
        if was_unusual != Some(true) {
            alarms.extend(baseline.explain("x").map(|text| (second, text)));
        }
    }
    alarms
}

/// A machine that has sent values around 50 each second.
fn machine(seconds: u32) -> Baseline {
    let mut baseline = Baseline::default();
    run(&mut baseline, seconds, |_| 50.0);
    baseline
}

#[test]
fn a_machine_that_sends_each_second_is_judged_after_minutes() {
    assert_eq!(machine(200).finding, Finding::Unknown);
    let known = machine(201);
    assert_eq!(known.finding, Finding::Usual);
    for value in [45.0, 55.0] {
        let text = next(&known, 1_000, value).explain("x").expect("it is a new extreme");
        assert!(text.starts_with(&format!("x {value}; usual so far: 4")), "{text}");
    }
    let mut tolerant = known.clone();
    tolerant.take(30.0, known.at.plus_ms(1_000), 55.0);
    assert_eq!(tolerant.finding, Finding::Usual, "the factor widens the margin");
}

#[test]
fn a_shift_within_the_noise_raises_one_alarm() {
    for (level, side) in [(49.4, "below"), (50.7, "above")] {
        let alarms = run(&mut machine(3_600), 150, |_| level);
        let [(_, text)] = &alarms[..] else { panic!("{alarms:?}") };
        assert!(text.contains(&format!("; its average is {side} the usual 49.")), "{text}");
    }
}

#[test]
fn a_lasting_shift_is_one_anomaly_that_ends_when_the_value_returns() {
    for seconds in [600, 3_600, 10 * 86_400] {
        let known = machine(seconds);
        for level in [90.0, 52.0, 10.0] {
            let mut shifted = known.clone();
            let alarms = run(&mut shifted, 12 * 3_600, |_| level);
            assert!(alarms.len() == 1 && shifted.is_unusual(), "{seconds} s, {level}: {alarms:?}");
            let alarms = run(&mut shifted, 300, |_| 50.0);
            assert!(alarms.is_empty() && !shifted.is_unusual(), "{seconds} s, {level}: {alarms:?}");
        }
    }
}

#[test]
fn a_lasting_shift_becomes_usual_after_days_at_any_rate_and_magnitude() {
    for (every_ms, level) in [(5_000, 20.0), (3 * MINUTE_MS, 20.0), (MINUTE_MS, 20_000.0)] {
        let value = |at| level + noise(at) + if at < DAY_MS / 2 { 0.0 } else { 40.0 };
        let findings = [3, 7].map(|days| after(days, every_ms, value).finding);
        assert_eq!(findings, [Finding::Far, Finding::Usual], "{level} every {every_ms} ms");
    }
}

#[test]
fn noise_raises_few_alarms_in_the_first_three_days() {
    for correlation in [0.0, 0.5, 0.8] {
        let mut alarms = 0;
        // Together, the devices run for 150 weeks.
        for device in 0..350 {
            let (mut baseline, mut value) = (Baseline::default(), 0.0);
            for reading in 0..1_440 {
                let at = (device * 1_447 + reading) * 3 * MINUTE_MS;
                let was_unusual = baseline.is_unusual();
                value = correlation * value + noise(at);
                baseline.take(FACTOR, LogTime::new(at), 20.0 + value);
                alarms += u32::from(baseline.is_unusual() && !was_unusual);
            }
        }
        let rate = f64::from(alarms) / 150.0;
        eprintln!("correlation {correlation}: {rate:.2} false alarms a week");
        assert!(rate <= 0.4, "correlation {correlation}: {rate}");
    }
}

#[test]
fn a_value_that_runs_away_in_small_steps_is_found() {
    let alarms = run(&mut machine(3_600), 300, |second| 50.0 + second / 300.0);
    assert!(!alarms.is_empty());
}

#[test]
fn a_second_anomaly_on_the_same_day_must_be_larger() {
    let follow = |mut known: Baseline, hours| {
        for _ in 0..hours {
            known = next(&known, HOUR_MS, weather(known.at.get() + HOUR_MS));
        }
        let spike = next(&known, HOUR_MS, weather(known.at.get() + HOUR_MS) + 1.4);
        (known.is_unusual(), spike.is_unusual())
    };
    let known = after(30, HOUR_MS, weather);
    let restless = next(&known, HOUR_MS, 9.0);
    assert_eq!(follow(known, 4), (false, true));
    assert_eq!(follow(restless.clone(), 3), (false, false));
    assert_eq!(follow(restless, 44 * 24 + 3), (false, true));
}

#[test]
fn an_anomaly_does_not_end_just_below_the_limit() {
    let known = machine(3_600);
    let first = next(&known, 1_000, 60.0);
    let below = f64::from(first.usual[1]) - 0.1;
    assert_eq!([&known, &first].map(|it| next(it, 1_000, below).is_unusual()), [false, true]);
    assert!(!next(&first, 1_000, 50.0).is_unusual());
}

#[test]
fn a_steady_trend_becomes_usual() {
    let battery = |at: u64| 4.0 - f64::from((at / MINUTE_MS) as u32) / 1e5;
    assert_eq!(after(1, 5 * MINUTE_MS, battery).finding, Finding::Usual, "from the beginning");
    let later = |at: u64| battery(at.max(4 * DAY_MS));
    let findings = [5, 40].map(|days| after(days, 5 * MINUTE_MS, later).finding);
    assert_eq!(findings, [Finding::Far, Finding::Usual]);
}

#[test]
fn an_error_code_does_not_hide_the_next_fault() {
    let mut known = next(&machine(3_600), 1_000, -127.0);
    run(&mut known, 600, |_| 50.0);
    assert_eq!(known.finding, Finding::Usual);
    assert_eq!(next(&known, 1_000, 30.0).finding, Finding::Far);
}

#[test]
fn a_former_extreme_is_forgotten_within_months() {
    let value = |at: u64| if at == HOUR_MS { 90.0 } else { 50.0 + noise(at) };
    let is_outlier = |days| {
        let mut extremes = after(days, HOUR_MS, value).extremes.expect("it has readings");
        extremes.take(&TUNING, FACTOR, [50.0, 70.0], 0.0, 1.0);
        extremes.outlier == Some(Outlier::Value)
    };
    assert_eq!([30, 200].map(is_outlier), [false, true]);
}

#[test]
fn a_healthy_machine_that_sends_each_second_raises_no_alarm_in_two_weeks() {
    let alarms = run(&mut Baseline::default(), 14 * 86_400, |_| 50.0);
    assert!(alarms.is_empty(), "{alarms:?}");
}

#[test]
fn a_huge_number_is_left_out_and_a_negative_zero_is_zero() {
    let known = next(&Baseline::default(), 1, 0.0);
    assert_eq!([1e20, -1.1e20].map(|it| next(&known, 1, it) == known), [false, true]);
    assert_eq!(next(&known, 1, -0.0).repeats, 2);
}

/// A reading with a spike, a small and a large shift, a sensor that is stuck, and a drift.
fn with_faults(number: u32, healthy: f64) -> f64 {
    match number {
        300 | 900 => healthy + 30.0,
        420..480 => healthy - 1.0,
        600..640 => healthy + 12.0,
        700..740 => 3.0,
        800 => healthy - 40.0,
        1_000.. => healthy - f64::from(number - 1_000) / 10.0,
        _ => healthy,
    }
}

/// A new leader continues the state of the former one, so all platforms must calculate the same bits. The hashes cover each state
/// and each text. After a deliberate change of the method, replace them and measure `docs/internals/unusual.md` again.
#[test]
fn the_same_readings_give_the_same_states_on_every_platform() {
    fn daily(at: u64) -> f64 {
        f64::from((at % DAY_MS).abs_diff(DAY_MS / 2) as u32) / 1e7 + noise(at) / 4.0
    }
    let hash = |pauses_s: &[u64], healthy: fn(u64) -> f64| {
        let (mut baseline, mut bytes) = (Baseline::default(), Vec::new());
        let mut at = LogTime::new(20_000 * DAY_MS);
        for (number, pause_s) in (0..1_100).zip(pauses_s.iter().cycle()) {
            at = at.plus_ms(pause_s * 1_000);
            baseline.take(FACTOR, at, with_faults(number, healthy(at.get())));
            minicbor::encode(&baseline, &mut bytes).expect("it fits into memory");
            bytes.extend(baseline.explain("x").unwrap_or_default().bytes());
        }
        format!("{:016x}", stable_hash(bytes))
    };
    let hashes = [
        hash(&[1], |at| 50.0 + noise(at)),
        hash(&[20], |at| 2e6 + noise(at).round()),
        hash(&[300], daily),
        hash(&[2_400], daily),
        hash(&[600, 10_800, 60, 10_801, 1_800], |at| (daily(at) * 2.0).round()),
        hash(&[3_600], |_| 21.0),
    ];
    let expected = [
        "74a8f9b9920e9b73",
        "ba06f1dde520b0af",
        "b79221e0ab9ae5ba",
        "1531cecb09b50e5c",
        "ec25f08600b2c525",
        "29fa906c0d6f37c0",
    ];
    assert_eq!(hashes, expected);
}

#[test]
fn a_state_of_an_earlier_build_keeps_its_bytes_and_its_hours() {
    let earlier = Baseline { extremes: None, ..after(30, HOUR_MS, weather) };
    let bytes = minicbor::to_vec(&earlier).expect("it fits into memory");
    assert_eq!(bytes[0], 0x80 + 16, "an array of the first 16 fields");
    let read: Baseline = minicbor::decode(&bytes).expect("encoded above");
    assert_eq!(next(&read, HOUR_MS, 5.4).finding, Finding::Usual);
    let hot = next(&read, HOUR_MS, 30.0);
    assert_eq!(hot.finding, Finding::Far);
    let longer = minicbor::to_vec(&hot).expect("it fits into memory");
    assert!(longer.len() <= bytes.len() + 77, "the size of entries depends on it");
    assert_eq!(minicbor::decode::<Baseline>(&longer).ok(), Some(hot));
}

proptest! {
    /// Whatever comes, all numbers stay finite. So the state is equal after it was stored and read.
    #[test]
    fn no_reading_makes_the_state_unusable(
        readings in prop::collection::vec((0..3 * DAY_MS, prop_oneof![any::<f64>(), -9.0..9.0]), 0..300),
    ) {
        let mut baseline = Baseline::default();
        let mut at = LogTime::new(0);
        for (pause_ms, value) in readings {
            at = at.plus_ms(pause_ms);
            baseline.take(FACTOR, at, value);
            let Baseline { lately, before, stay, jump, step, newest, usual, .. } = baseline;
            let numbers = [lately, before, stay.today, stay.usual, jump.today, jump.usual, step, newest];
            let all = numbers.iter().chain(&baseline.centres).chain(&baseline.spreads).chain(&usual);
            prop_assert!(all.clone().all(|number| number.is_finite()), "{baseline:?}");
            let extremes = format!("{:?}", baseline.extremes);
            prop_assert!(!extremes.contains("NaN") && !extremes.contains("inf"), "{extremes}");
        }
    }
}
