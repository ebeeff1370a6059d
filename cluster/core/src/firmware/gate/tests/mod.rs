//! The gate over simulated fleets: harm stops a campaign, and chance, habits and outages do not.

mod fleet;
mod groups;
mod rates;
mod scores;

use std::ops::Range;

use proptest::test_runner::Config;

use crate::firmware::decision::Control;
use crate::firmware::state::{State, Status};
use fleet::{Fleet, HOUR, Habit, Harm, MINUTE};

const PHASES: &str = r#"{"phases": ["1%", "10%", "100%"]}"#;
const PAUSE: u64 = 5 * MINUTE;

fn reason(state: &State) -> &str {
    state.reason.as_deref().unwrap_or(&state.summary)
}

fn assert_calm(state: &State, phase: u8) {
    assert_eq!((state.status, state.phase), (Status::Running, phase), "{state:#?}");
}

/// Asserts that at most one seed fails. By default four passes suffice, and with `PROPTEST_CASES=1280` all 20 seeds run.
fn assert_nearly_all(seeds: Range<u64>, passes: impl Fn(u64) -> bool) {
    let enough = Config::default().cases as usize / 64;
    let mut failed = Vec::new();
    for (tried, seed) in (1_usize..).zip(seeds) {
        if !passes(seed) {
            failed.push(seed);
        }
        if tried >= enough && failed.is_empty() {
            break;
        }
    }
    assert!(failed.len() <= 1, "these seeds fail: {failed:?}");
}

#[test]
fn crashes_of_3_percent_stop_a_campaign_before_it_passes_a_tenth_of_10_000_devices() {
    let fleet = Fleet::new(&[(10_000, Habit::Connected)]);
    let is_stopped = |seed: u64| {
        let mut fleet = fleet.started(seed, PHASES);
        fleet.harm = Some((Harm::Crashes, 0.03));
        let state = fleet.run(PAUSE, 3);
        let is_explained = reason(&state).contains("updated devices keep reconnecting");
        state.status == Status::RollingBack && is_explained && fleet.offers <= 1_000
    };
    assert_nearly_all(0..20, is_stopped);
}

#[test]
fn without_a_difference_a_campaign_over_10_000_devices_reaches_its_last_phase() {
    let fleet = Fleet::new(&[(10_000, Habit::Connected)]);
    let has_passed = |seed: u64| {
        let state = fleet.started(seed, PHASES).run(PAUSE, 3);
        assert!(state.gate[0].others.affected > 0, "the background shows: {state:#?}");
        (state.status, state.phase) == (Status::Running, 3)
    };
    assert_nearly_all(20..40, has_passed);
}

#[test]
fn an_outage_in_a_fleet_of_all_habits_is_no_harm_and_hides_none() {
    use Habit::{Connected, Dead, Polling, Sleepy};
    let fleet = Fleet::new(&[(200, Connected), (500, Sleepy), (100, Polling), (400, Dead)]);
    let plan = r#"{"phases": ["40%", "100%"], "successPercent": 50}"#;
    for (seed, outage_after) in (0..).zip([10 * MINUTE, 35 * MINUTE, 80 * MINUTE]) {
        let mut fleet = fleet.started(seed, plan);
        fleet.plan_outage(outage_after);
        assert_calm(&fleet.clone().run(PAUSE, 2), 2);
        fleet.harm = Some((Harm::Crashes, 0.2));
        assert!(reason(&fleet.run(PAUSE, 2)).contains("keep reconnecting"), "{outage_after}");
    }
}

#[test]
fn a_phase_waits_until_sleeping_devices_wake_again_and_stops_if_they_do_not() {
    let fleet = Fleet::new(&[(300, Habit::Sleepy)]);
    let mut fleet = fleet.started(0, r#"{"phases": ["20%", "100%"], "soak": "10m"}"#);
    let good = fleet.clone().run(PAUSE, 2);
    assert_calm(&good, 2);
    assert!(good.phase_start.since_ms(good.start) > HOUR + 30 * MINUTE, "{good:#?}");
    fleet.harm = Some((Harm::Dies, 0.5));
    let state = fleet.run(PAUSE, 2);
    assert!(reason(&state).contains("updated devices went offline"), "{state:#?}");
}

#[test]
fn a_reading_stops_a_campaign_by_its_direction_alone() {
    let fleet = Fleet::new(&[(600, Habit::Sleepy)]);
    let plan = r#"{"phases": ["50%", "100%"], "soak": "3h",
        "gate": {"readings": {"heat": "higher"}}}"#;
    let mut fleet = fleet.started(0, plan);
    assert_calm(&fleet.clone().run(2 * PAUSE, 2), 2);
    for (harm, words) in
        [(Harm::Drains, "a faster fall of battery"), (Harm::Heats, "a higher heat")]
    {
        fleet.harm = Some((harm, 0.3));
        let state = fleet.clone().run(2 * PAUSE, 2);
        assert!(reason(&state).contains(words), "{state:#?}");
    }
}

#[test]
fn devices_without_a_connection_pass_and_the_gate_says_that_it_sees_nothing() {
    let state = Fleet::new(&[(100, Habit::Polling)]).started(0, PHASES).run(PAUSE, 3);
    assert_calm(&state, 3);
    assert_eq!(state.gate[0].sentence, "No devices could be compared on reconnects");
}

#[test]
fn a_last_phase_with_a_rate_limit_keeps_devices_to_compare_with() {
    let fleet = Fleet::new(&[(1_000, Habit::Connected)]);
    let mut fleet = fleet.started(0, r#"{"phases": ["100%"], "perMinute": 4}"#);
    fleet.offers_max = Some(20);
    let mut good = fleet.clone();
    good.plan_outage(3 * HOUR);
    let state = good.run(PAUSE, 2);
    assert_eq!((good.offers, state.reason), (1_000, None));
    fleet.harm = Some((Harm::Crashes, 0.5));
    let state = fleet.run(PAUSE, 2);
    assert!(state.status == Status::RollingBack && fleet.offers < 500, "{state:#?}");
}

#[test]
fn harm_in_a_last_phase_pauses_the_campaign() {
    let mut fleet = Fleet::new(&[(60, Habit::Connected)]).started(0, PHASES);
    assert_calm(&fleet.run(PAUSE, 3), 3);
    assert_eq!(fleet.clone().run(PAUSE, 4).status, Status::Completed);
    for (harm, words) in [(Harm::Crashes, "keep reconnecting"), (Harm::Dies, "went offline")] {
        fleet.harm = Some((harm, 0.5));
        let state = fleet.clone().run(PAUSE, 4);
        assert!(state.status == Status::Paused && reason(&state).contains(words), "{state:#?}");
    }
}

#[test]
fn doubt_in_a_small_fleet_needs_an_approval_of_the_last_phase() {
    let mut fleet = Fleet::new(&[(20, Habit::Connected)]).started(0, PHASES);
    fleet.harm = Some((Harm::Crashes, 1.0));
    let summary = "Phase 2 is in doubt: 2 of 2 updated devices keep reconnecting, against 0 of 18 \
                   others. The next one needs approval.";
    assert_eq!(fleet.run(PAUSE, 3).summary, summary);
}

#[test]
fn a_resumed_campaign_is_not_paused_again_for_the_same_devices() {
    let fleet = Fleet::new(&[(100, Habit::Connected)]);
    let plan = r#"{"phases": ["50%", "100%"], "onHarm": "pause"}"#;
    let mut fleet = fleet.started(0, plan);
    fleet.harm = Some((Harm::Dies, 1.0));
    assert_eq!(fleet.run(PAUSE, 2).status, Status::Paused);
    fleet.control(Control::Resume);
    assert_calm(&fleet.run(PAUSE, 2), 2);
}
