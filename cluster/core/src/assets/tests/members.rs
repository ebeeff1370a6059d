//! Tests which samples a member keeps, and what a step makes of them.

use super::*;
use crate::assets::binding::Binding;

fn value_at(member: &Member, ms: u64) -> Result<Value, bool> {
    member.value("p", (at(ms), STALE_MS), Outages::none()).cloned()
}

/// It counts the meter every 10 seconds.
fn binding() -> Binding {
    let kind = kind("10s", r#"{"n":{"formula":"COUNT(m.p)"}}"#);
    let model = kind.device_type().and_then(|it| it.asset.clone()).expect("it has every");
    Binding::new(model, Ok(vec![vec![(ShardId::FIRST, id("meter"))]]), Vec::new())
}

/// It is computed until the second 100, and all of that is a gap.
fn with_gap(digest: u64) -> AssetProgress {
    let gaps = vec![AssetGap { times: START..at(100_000), names: 1 }];
    AssetProgress { digest, times: START..at(100_001), checked: at(101_000), gaps, ..registered() }
}

#[test]
fn a_load_reaches_10_minutes_before_the_oldest_fresh_sample_and_2_minutes_ahead() {
    let mut member = member();
    assert_eq!(member.load.reach, START.minus_ms(630_000));
    assert!(!member.is_complete());
    member.load.follow(START);
    for (ms, points) in [(120_000, 0), (119_999, 1)] {
        send(&mut member, at(ms), at(ms), 1);
        assert_eq!(member.points(), points);
    }
}

#[test]
fn a_value_counts_until_it_is_stale() {
    let mut member = member();
    send(&mut member, START, START, 1);
    assert_eq!(
        [29_999, 30_000].map(|ms| value_at(&member, ms)),
        [Ok(Value::Integer(1)), Err(false)]
    );
}

#[test]
fn a_member_ignores_repeats_implausible_values_and_times_beyond_its_load() {
    let kind = definition(Kind::DeviceType, "meter", r#"{"readings":{"p":{"maximum":9}}}"#);
    for (ms, body, is_duplicate, points) in [
        (999, r#"{"p":9}"#, false, 1),
        (999, r#"{"p":9}"#, true, 0),
        (999, r#"{"p":10}"#, false, 0),
        (999, r#"{"p":"9.5"}"#, false, 0),
        (1_000, r#"{"p":9}"#, false, 0),
    ] {
        let (mut member, stored) = (member(), message("meter", at(ms), body));
        member.load.times.end = at(1_000);
        let sample = Sample { is_duplicate, ..parse(&stored).remove(0) };
        member.take(&stored, &[sample], kind.device_type());
        assert_eq!(member.points(), points, "{ms} {body} {is_duplicate}");
    }
}

#[test]
fn each_reading_takes_a_slot_for_each_result_in_10_seconds_and_texts_take_memory() {
    let mut wanted = Wanted::new(STALE_MS);
    for (reading, every_ms) in [("p", 1_000), ("q", 25_000), ("p", 25_000)] {
        let (input, reading) = ("m".to_owned(), reading.to_owned());
        let need = Need { input, path: vec![], reading, is_single: true, aggregates: vec![] };
        wanted.add(&need, every_ms, STALE_MS);
    }
    assert_eq!(wanted.slots(), 22);

    let history = [1, 20_000].map(|ms| message("meter", at(ms), r#"{"p":"open"}"#));
    let mut member = loaded(&member().load, &history, START);
    // Two times, a value and its text.
    let point_bytes = 16 + size_of::<Value>() + 13;
    for (slot_bytes, points) in [(point_bytes, 2), (point_bytes - 1, 0)] {
        member.limit(slot_bytes, START);
        assert_eq!(member.points(), points);
    }
}

#[test]
fn late_samples_are_noted_for_the_last_12_periods_of_10_seconds() {
    for (delay_ms, notes) in [(499, 0), (500, 1)] {
        let mut member = member();
        send(&mut member, START, at(delay_ms), 1);
        assert_eq!(member.late.len(), notes);
    }
    let mut member = member();
    send(&mut member, START.minus_ms(40_000), START, 1);
    send(&mut member, START.minus_ms(45_000), at(9_999), 1);
    assert_eq!(member.late, [(at(9_999), START.minus_ms(45_000), START.minus_ms(40_000))]);
    for period in 1..=12 {
        assert_eq!((member.late.len() as u64, member.followed_from), (period, START));
        // Each has another age, as in a backlog.
        send(&mut member, START.minus_ms(period * 100_000), at(period * 10_000), 1);
    }
    assert_eq!((member.late.len(), member.followed_from), (12, at(9_999)));
}

#[test]
fn a_clock_is_wrong_if_3_messages_in_a_minute_or_more_are_about_equally_old() {
    for (arrivals, age_ms, drift_ms, is_wrong) in [
        (&[0, 30_000, 60_000][..], 60_001, 0, true),
        (&[0, 30_000, 60_000], 60_000, 0, false),
        (&[0, 30_000, 59_999], 60_001, 0, false),
        (&[0, 60_000], 60_001, 0, false),
        // The age may change by 2 seconds and a tenth of the time that has passed.
        (&[0, 30_000, 60_000], 60_001, 8_000, true),
        (&[0, 30_000, 60_000], 60_001, 8_001, false),
    ] {
        let mut member = member();
        for ms in arrivals {
            let age_ms = age_ms + if *ms == 60_000 { drift_ms } else { 0 };
            send(&mut member, at(*ms).minus_ms(age_ms), at(*ms), 1);
        }
        assert_eq!(member.has_wrong_clock(), is_wrong, "{arrivals:?} {age_ms} {drift_ms}");
    }
}

#[test]
fn a_wrong_clock_takes_back_its_values_and_its_repeats_count_but_an_asset_has_no_clock() {
    for (progress, last) in [(None, Ok(Value::Integer(2))), (Some(registered()), Err(false))] {
        let mut member = Member::new(&member().load, Some(&identity(progress)), START);
        send(&mut member, at(10_000), at(10_000), 1);
        for ms in [200_000, 230_000, 260_000] {
            let stored = message("meter", at(ms), &format!(r#"{{"ts":{},"p":2}}"#, at(50_000)));
            let sample = Sample { is_duplicate: ms > 200_000, ..parse(&stored).remove(0) };
            member.take(&stored, &[sample], None);
        }
        assert_eq!(value_at(&member, 10_000), Ok(Value::Integer(1)));
        assert_eq!((member.points(), value_at(&member, 260_000)), (2, last));
    }
}

#[test]
fn a_step_notes_the_gaps_that_late_samples_may_fill_and_all_if_it_may_have_missed_some() {
    let (binding, mut member) = (binding(), member());
    let backlog = |times, ms| Some(Backlog { times, first: at(ms), last: at(ms) });
    for (followed_ms, received_ms, expected) in [
        (101_000, 101_000, None),
        (101_000, 101_001, backlog(at(20_000)..at(40_000), 101_001)),
        (101_001, 101_000, backlog(START..at(100_000), 102_000)),
    ] {
        member.followed_from = at(followed_ms);
        member.late = vec![(at(received_ms), at(20_000), at(30_000))];
        let inputs = vec![vec![(&member, Outages::none())]];
        let step = binding.step(
            with_gap(binding.digest),
            (&inputs, None),
            None,
            (at(102_000), at(104_000)),
        );
        assert_eq!(step.progress.backlog, expected);
    }
}

#[test]
fn new_formulas_or_a_problem_make_the_gaps_final_and_keep_the_computed_times() {
    let (binding, member) = (binding(), member());
    let (digest, inputs) = (binding.digest, vec![vec![(&member, Outages::none())]]);
    let (set_back, checked) = (Some(START..at(1)), at(115_000));
    let step = |digest, problem| {
        let progress = AssetProgress { set_back: set_back.clone(), ..with_gap(digest) };
        let step = binding.step(progress, (&inputs, problem), None, (checked, at(117_000)));
        (step.progress, step.telemetry)
    };
    let times = START..at(110_001);
    let kept = AssetProgress { digest, times, checked, set_back: set_back.clone(), ..registered() };
    let counted = AssetProgress { missing: vec![id("meter")], missing_count: 1, ..kept.clone() };
    assert_eq!(step(0, None), (counted, vec![result(at(110_000), r#"{"n":0}"#)]));
    let problem = Some("it has too many members".to_owned());
    assert_eq!(step(digest, problem.clone()), (AssetProgress { problem, ..kept }, vec![]));
}
