//! Tests of rules across an outage of the hub (P12).
//!
//! With the ten seconds of the watermark, the timer of `missing(t, '50s')` runs for a minute.

use proptest::prelude::*;

use super::shard::{Shard, array, sample, seconds, time};
use crate::alarm::Step;

/// The device sends `t` every ten seconds. The hub hears nothing from the second 105 to 400.
fn after_an_outage(rule: &str, t: impl Fn(i64) -> i64, fails_over: bool) -> Shard {
    let mut shard = Shard::new(rule, "{}");
    for at in (10..=100).step_by(10) {
        shard.send(at, &format!(r#"{{"t":{}}}"#, t(at)));
        if at == 90 {
            shard.save();
        }
    }
    shard.pass(105);
    shard.events.clear();
    shard.add_outage(105, 400);
    if fails_over {
        shard.fail_over_at(400);
    }
    shard.pass(410);
    if fails_over {
        shard.fail_over();
    }
    shard
}

#[test]
fn an_outage_raises_no_alarm_and_a_device_that_stays_silent_is_found_afterwards() {
    let conditions = [
        ("missing(t, '50s')", 460),
        ("missing(t, '50s') for '10s'", 480),
        ("count(t, '80s') < 3", 480),
        ("NOT changed(t, '60s')", 470),
        ("t = 100 for '60s'", 470),
    ];
    for ((when, found), fails_over) in
        conditions.into_iter().flat_map(|it| [(it, false), (it, true)])
    {
        let rule = format!(r#"{{"when":"{when}"}}"#);
        let [mut healthy, mut silent] =
            [(); 2].map(|()| after_an_outage(&rule, |at| at, fails_over));
        for at in (420..=600).step_by(10) {
            healthy.send(at, &format!(r#"{{"t":{at}}}"#));
        }
        silent.pass(600);
        assert_eq!(healthy.story(), "", "{when}");
        assert_eq!(silent.story(), format!("+{found} !{found}"), "{when}");
        let tested = [healthy, silent].map(|it| it.backtest(100, 600).alarms.pop());
        assert_eq!(tested.map(|it| Some(seconds(it?.raised))), [None, Some(found)], "{when}");
    }
}

#[test]
fn an_outage_neither_clears_nor_escalates_an_alarm() {
    let rules = [
        r#"{"when":"count(t, '80s') > 3"}"#,
        r#"{"when":"t > 8","until":"missing(t, '50s')"}"#,
        r#"{"when":"t > 8","escalation":{"after":"2m","to":"critical"}}"#,
    ];
    for rule in rules {
        let mut shard = after_an_outage(rule, |_| 9, true);
        assert!(shard.events.is_empty(), "{rule}");
        shard.pass(600);
        assert_eq!(shard.events.len(), 1, "{rule}");
    }
}

#[test]
fn samples_count_at_once_after_an_outage() {
    let mut shard = after_an_outage(r#"{"when":"count(t, '80s') > 9"}"#, |_| 1, false);
    for at in 411..=420 {
        shard.send(at, r#"{"t":1}"#);
    }
    assert_eq!(shard.story(), "+420 !420");
    let mut shard = after_an_outage(r#"{"when":"t > 8 for '60s'"}"#, |_| 1, false);
    shard.send(411, &array([(200, 9), (230, 9), (260, 9), (290, 1), (410, 1)]));
    assert_eq!(shard.story(), "+260L -290");
}

#[test]
fn a_gap_is_no_silence_and_clears_no_alarm() {
    for (when, story) in [
        ("missing(t, '50s')", "+220 !220"),
        ("count(t, '80s') < 1", "+240 !240"),
        ("NOT changed(t, '60s')", ""),
        ("t = 1 for '60s'", ""),
    ] {
        let mut shard = Shard::new(&format!(r#"{{"when":"{when}"}}"#), "{}");
        shard.send(10, r#"{"t":1}"#);
        shard.engine.pass_gap(time(160), &[]);
        shard.pass(300);
        shard.engine.pass_gap(time(310), &[]);
        shard.send(320, r#"{"other":1}"#);
        shard.pass(600);
        assert_eq!(shard.story(), story, "{when}");
    }
}

#[test]
fn a_backtest_takes_no_accepted_gap_for_silence() {
    for (when, found) in [("missing(t, '50s')", 460), ("count(t, '80s') < 1", 480)] {
        let mut shard = Shard::new(&format!(r#"{{"when":"{when}"}}"#), "{}");
        shard.send(10, r#"{"t":1}"#);
        shard.send(210, r#"{"t":1}"#);
        shard.outages.lose(time(220)..time(400));
        shard.outages.lose(time(20)..time(200));
        let alarms = shard.backtest(10, 600).alarms;
        let raised: Vec<_> = alarms.iter().map(|alarm| seconds(alarm.raised)).collect();
        assert_eq!(raised, [found], "{when}");
    }
}

#[test]
fn a_count_stays_in_doubt_after_a_failover() {
    let mut shard = Shard::new(r#"{"when":"count(t, '80s') < 3"}"#, "{}");
    shard.engine.pass_gap(time(160), &[]);
    shard.send(170, r#"{"t":1}"#);
    shard.save();
    shard.fail_over();
    shard.send(180, r#"{"t":1}"#);
    shard.pass(300);
    assert_eq!(shard.story(), "+240 !240");
}

#[test]
fn a_hold_excuses_only_the_family_of_its_device() {
    for (held, found) in [("truck", 265), ("truck~trailer", 265), ("van", 70)] {
        for fails_over in [false, true] {
            let mut shard = Shard::new(r#"{"when":"missing(t, '50s')"}"#, "{}");
            shard.send(10, r#"{"t":1}"#);
            shard.save();
            for at in (60..=200).step_by(2) {
                shard.hold(held, at);
                shard.pass(at);
            }
            if fails_over {
                shard.fail_over();
            }
            shard.pass(600);
            assert_eq!(shard.story(), format!("+{found} !{found}"), "{held}");
        }
    }
}

#[test]
fn a_message_that_waits_at_the_start_of_an_overload_raises_no_alarm() {
    let mut shard = Shard::new(r#"{"when":"missing(t, '50s')"}"#, "{}");
    shard.send(10, r#"{"t":1}"#);
    // The next message reaches a node at the second 59. The report of the lag takes eight seconds.
    shard.pass(67);
    shard.add_outage(67, 90);
    shard.send(90, r#"{"t":1}"#);
    assert_eq!(shard.story(), "");
    shard.pass(600);
    assert_eq!(shard.story(), "+150 !150");
}

#[test]
fn no_window_concludes_from_silence_before_lag_can_be_in_the_log() {
    for when in ["t > 8 for '80s'", "NOT changed(t, '80s')", "count(t, '80s') < 1"] {
        let [mut waiting, mut silent] =
            [(); 2].map(|()| Shard::new(&format!(r#"{{"when":"{when}"}}"#), "{}"));
        waiting.send(10, r#"{"t":9}"#);
        // The next message reaches a node at the second 89. The report of the lag takes eight seconds.
        waiting.pass(97);
        waiting.add_outage(97, 120);
        waiting.send(120, r#"{"t":1}"#);
        assert_eq!(waiting.story(), "", "{when}");
        silent.send(10, r#"{"t":9}"#);
        silent.pass(120);
        assert_eq!(silent.story(), "+100 !100", "{when}");
    }
}

#[test]
fn a_sample_proves_a_duration_or_a_low_count_at_once() {
    for when in ["t > 8 for '80s'", "NOT changed(t, '80s')", "count(t, '80s') < 1 AND u = 1"] {
        let mut shard = Shard::new(&format!(r#"{{"when":"{when}"}}"#), "{}");
        shard.send(10, r#"{"t":9}"#);
        shard.send(90, if when.contains("u = 1") { r#"{"u":1}"# } else { r#"{"t":9}"# });
        assert_eq!(shard.story(), "+90 !90", "{when}");
    }
}

#[test]
fn a_sample_that_has_waited_proves_no_duration_without_a_time_of_its_own() {
    for when in ["t > 8 for '60s'", "NOT changed(t, '60s')"] {
        for (next, story) in [(r#"{"t":1}"#, ""), (r#"{"t":9}"#, "+90 !90")] {
            let mut shard = Shard::new(&format!(r#"{{"when":"{when}"}}"#), "{}");
            shard.send(10, r#"{"t":9}"#);
            for at in (20..=80).step_by(2) {
                shard.hold("truck", at);
                shard.pass(at);
            }
            // The device has sent this at the second 15.
            shard.send(81, r#"{"t":9}"#);
            shard.send(90, next);
            assert_eq!(shard.story(), story, "{when}");
        }
    }
}

#[test]
fn a_sample_that_is_stored_while_a_node_lags_proves_a_duration_only_with_its_own_time() {
    for when in ["t > 8 for '60s'", "NOT changed(t, '60s')"] {
        for (waiting, raised) in [(sample(75, 9), Some(75)), (r#"{"t":9}"#.to_owned(), None)] {
            let mut shard = Shard::new(&format!(r#"{{"when":"{when}"}}"#), "{}");
            shard.send(10, r#"{"t":9}"#);
            // Each entry of the log extends the outage to its own time.
            for at in 20..=81 {
                shard.add_outage(at - 1, at);
                shard.pass(at);
            }
            shard.send(81, &waiting);
            shard.add_outage(81, 90);
            shard.send(90, r#"{"t":1}"#);
            assert_eq!(shard.alarm().is_some(), raised.is_some(), "{when}");
            let tested = shard.backtest(0, 100).alarms.pop();
            assert_eq!(tested.map(|alarm| seconds(alarm.raised)), raised, "{when}");
        }
    }
}

#[test]
fn a_sample_with_its_own_time_proves_a_duration_in_a_hold_also_in_a_backtest() {
    for when in ["t > 8 for '60s'", "NOT changed(t, '60s')"] {
        for (waiting, raised) in [(sample(75, 9), Some(75)), (r#"{"t":9}"#.to_owned(), None)] {
            let mut shard = Shard::new(&format!(r#"{{"when":"{when}"}}"#), "{}");
            shard.send(10, r#"{"t":9}"#);
            for at in (20..=80).step_by(2) {
                shard.hold("truck", at);
                shard.pass(at);
            }
            shard.send(81, &waiting);
            shard.send(90, r#"{"t":1}"#);
            assert_eq!(shard.alarm().is_some(), raised.is_some(), "{when}");
            let tested = shard.backtest(0, 100).alarms.pop();
            assert_eq!(tested.map(|alarm| seconds(alarm.raised)), raised, "{when}");
        }
    }
}

/// The value has changed once, and then stays. The device is held back from the second 20 to 305.
fn in_a_long_hold(when: &str) -> Shard {
    let mut shard = Shard::new(&format!(r#"{{"when":"{when}"}}"#), "{}");
    shard.send(5, r#"{"t":1}"#);
    shard.send(10, r#"{"t":9}"#);
    (20..=300).step_by(2).for_each(|at| shard.hold("truck", at));
    shard
}

#[test]
fn a_duration_that_is_proven_in_a_hold_stays_proven() {
    for (when, found) in [
        ("NOT changed(t, '60s')", 81),
        ("NOT changed(t, '60s') AND u = 1", 90),
        ("(t > 8 for '60s') AND u = 1", 90),
    ] {
        for fails_over in [false, true] {
            let mut shard = in_a_long_hold(when);
            shard.send(81, &sample(75, 9));
            if fails_over {
                shard.save();
                shard.fail_over();
            }
            shard.send(90, r#"{"t":9,"u":1}"#);
            shard.pass(600);
            assert_eq!(shard.story(), format!("+{found} !{found}"), "{when}");
            let tested = shard.backtest(0, 600).alarms;
            assert!(matches!(&tested[..], [only] if only.cleared.is_none()), "{when}: {tested:?}");
        }
    }
}

#[test]
fn a_sample_from_before_the_end_of_a_duration_neither_clears_nor_raises_an_alarm() {
    for (when, story) in [
        ("NOT changed(t, '60s')", "+80 !80"),
        ("NOT changed(t, '60s') AND u = 1", ""),
        ("(t > 8 for '60s') AND u = 1", ""),
    ] {
        let mut shard = Shard::new(&format!(r#"{{"when":"{when}"}}"#), "{}");
        shard.send(5, r#"{"t":1}"#);
        shard.send(10, r#"{"t":9}"#);
        shard.send(100, &sample(50, 9).replace('}', r#","u":1}"#));
        assert_eq!(shard.story(), story, "{when}");
    }
}

#[test]
fn holds_that_are_merged_do_not_end_a_silence() {
    let mut shard = Shard::new(r#"{"when":"missing(t, '3590s') AND u = 1"}"#, "{}");
    shard.send(10, r#"{"t":1}"#);
    shard.send(3_000, r#"{"u":1}"#);
    shard.hold("truck", 3_540);
    shard.pass(3_612);
    for start in (3_615..).step_by(400).take(16) {
        (start..start + 300).step_by(4).for_each(|at| shard.hold("truck", at));
    }
    // The last of these merges the first two holds, which then cover the deadline.
    (10_000..).step_by(10).take(16).for_each(|at| shard.hold("truck", at));
    shard.send(10_200, r#"{"u":1}"#);
    assert_eq!(shard.story(), "+3610 !3610");
}

#[test]
fn samples_that_have_waited_together_are_no_burst() {
    for when in ["count(t, '80s') < 3", "count(t, '80s') > 3"] {
        let mut shard = in_a_long_hold(when);
        let before = shard.story();
        // The device sends once a minute.
        for at in [290, 291, 292, 293, 310, 370, 430] {
            shard.send(at, r#"{"t":9}"#);
        }
        assert_eq!(shard.story(), before, "{when}");
    }
}

proptest! {
    #[test]
    fn a_hold_never_clears_an_alarm_whose_condition_still_holds(
        when in prop::sample::select(vec!["NOT changed(t, '60s')", "(NOT changed(t, '60s')) for '20s'"]),
        steps in prop::collection::vec((1..40_i64, any::<bool>(), 0..10_i64, 0..6_u8), 1..24),
    ) {
        let mut shard = Shard::new(&format!(r#"{{"when":"{when}"}}"#), "{}");
        shard.send(5, r#"{"t":1}"#);
        shard.send(10, r#"{"t":9}"#);
        let mut now = 10;
        for (pause, is_held, wait, kind) in steps {
            for at in (now + 1..=now + pause).filter(|_| is_held) {
                shard.hold("truck", at);
                shard.pass(at);
            }
            now += pause;
            match kind {
                0 => shard.save(),
                1 => shard.fail_over(),
                2 | 3 => shard.send(now, r#"{"t":9}"#),
                _ => shard.send(now, &sample(now - wait.min(pause - 1), 9)),
            }
        }
        shard.pass(5_000);
        let steps: Vec<_> = shard.events.iter().map(|(_, step, _)| *step).collect();
        prop_assert_eq!(steps, [Step::Raised], "{}", shard.story());
    }

    #[test]
    fn a_rule_and_its_backtest_find_the_same_alarms_around_holds(
        when in prop::sample::select(vec!["t > 8 for '60s'", "NOT changed(t, '60s')"]),
        pauses_and_lengths in prop::collection::vec((10..150_i64, 2..120_i64), 1..5),
        samples in prop::collection::vec(
            (1..70_i64, 0..40_i64, any::<bool>(), prop::bool::weighted(0.75)),
            1..24,
        ),
    ) {
        let mut shard = Shard::new(&format!(r#"{{"when":"{when}"}}"#), "{}");
        // Both know all holds from the start, as after a replay.
        let (mut holds, mut end) = (Vec::new(), 0);
        for (pause, length) in pauses_and_lengths {
            let start = end + pause;
            end = start + length;
            (start..=end).step_by(2).for_each(|at| shard.hold("truck", at));
            holds.push(start + 1..end);
        }
        let (mut latest, mut received) = (0, 0);
        for (pause, wait, is_timed, is_warm) in samples {
            let (sent, t) = (latest + pause, if is_warm { 9 } else { 1 });
            let hold = holds.iter().find(|hold| hold.contains(&sent));
            received = hold.map_or(sent, |hold| hold.end.min(sent + wait)).max(received);
            latest = if is_timed { sent } else { received };
            let body = if is_timed { sample(sent, t) } else { format!(r#"{{"t":{t}}}"#) };
            shard.send(received, &body);
        }
        shard.pass(5_000);
        let raised = shard.events.iter().filter(|(_, step, _)| *step == Step::Raised);
        let live: Vec<_> = raised.map(|(.., alarm)| seconds(alarm.raised)).collect();
        let tested = shard.backtest(0, 5_000).alarms;
        prop_assert_eq!(live.len(), tested.len(), "{:?} and {:?}", live, tested);
        for (live, tested) in live.iter().zip(&tested) {
            // A live alarm that is at most a minute late has the time of the log.
            let delay = live - seconds(tested.raised);
            prop_assert!((0..=60).contains(&delay), "{} and {:?}", live, tested);
        }
    }
}
