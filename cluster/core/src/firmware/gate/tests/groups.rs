//! Which devices the gate observes and compares, and what it concludes from their scores.

use std::collections::BTreeSet;

use crate::definitions::Campaign;
use crate::firmware::gate::{Direction, Share, Signal, Tally, Window, Windows, evidence};
use crate::firmware::tests::samples::{campaign, device, second};
use crate::query::rule_condition::Condition;

const TWO: &str = "{phases:[1,100%]}";
const ALARMS: &str = "{phases:[1,100%],gate:{reconnects:0,offline:false,readings:{battery:off}}}";
const SMALL: &[&str] = &["{waiting:9}", "{waiting:9}"];
const UPDATED: &str = "spring=succeeded";
const LATER: &str = "spring=waiting phase=2";

/// Of a pass in second 100.
fn windows(Campaign { plan, state }: &Campaign, last: Option<&Tally>) -> Windows {
    Windows::new(plan, state, last, second(100)).expect("the gate is on")
}

fn tally(campaign: &Campaign, devices: &[impl AsRef<str>]) -> Tally {
    let (mut tally, windows) = (Tally::default(), windows(campaign, None));
    for words in devices {
        let device = device(words.as_ref());
        tally.add(&windows, &device, device.updates.0.last().expect("a membership"));
    }
    tally
}

fn window(windows: &Windows, words: &str) -> Option<Window> {
    let device = device(words);
    windows.of(&device, &device.updates.0[0])
}

fn many(count: usize, words: &str) -> Vec<String> {
    (0..count).map(|number| format!("id=d{number} {words}")).collect()
}

#[test]
fn updated_devices_and_those_of_later_phases_are_observed_after_the_time_for_a_restart() {
    let plain = campaign(TWO, SMALL);
    assert!(!windows(&plain, Some(&tally(&plain, &[UPDATED]))).are_open());
    let matched = windows(&plain, Some(&tally(&plain, &[UPDATED, LATER])));
    assert!(matched.are_open());
    for (words, from) in [
        ("spring=succeeded since=93", Some(99)),
        ("spring=succeeded since=94", None),
        ("spring=succeeded asleep", None),
        ("spring=waiting phase=2 zone=UTC", Some(56)),
        ("spring=waiting", None),
        ("spring=skipped phase=2", None),
        ("spring=offered phase=2 withdrawn", None),
    ] {
        assert_eq!(window(&matched, words).map(|it| it.from), from.map(second), "{words}");
    }
}

#[test]
fn large_groups_are_sampled_and_the_others_borrow_the_times_of_all_updates() {
    let large = campaign(TWO, &["{waiting:10000}", "{waiting:40000}"]);
    let mut updates: Vec<_> = (0..8).map(|at| format!("{UPDATED} since={at}")).collect();
    updates.push(format!("{LATER} since=9"));
    let windows = windows(&large, Some(&tally(&campaign(TWO, SMALL), &updates)));
    // Of 10,000 devices 5,000 are observed, and of 40,000 others 10,000. Of each group, 1,000 are read.
    for (words, observed, read, starts) in
        [(UPDATED, 450..550, 75..125, 1), (LATER, 210..290, 12..40, 8)]
    {
        let all: Vec<_> = many(1000, words).iter().filter_map(|it| window(&windows, it)).collect();
        assert!(observed.contains(&all.len()), "{}", all.len());
        assert!(read.contains(&all.iter().filter(|it| it.reads_messages).count()));
        assert_eq!(all.iter().map(|it| it.start).collect::<BTreeSet<_>>().len(), starts);
        assert!(all.iter().map(|it| it.draw).collect::<BTreeSet<_>>().len() > 100);
    }
}

#[test]
fn only_the_first_64_time_zones_are_observed() {
    let zoned = campaign(r#"{"window": {"from": "01:00", "to": "02:00"}}"#, SMALL);
    let updated = (0..65).map(|zone| format!("{UPDATED} zone={zone}"));
    let devices: Vec<_> = [LATER.to_owned()].into_iter().chain(updated).collect();
    let windows = windows(&zoned, Some(&tally(&zoned, &devices)));
    let is_observed = |zone| window(&windows, &format!("{LATER} zone={zone}")).is_some();
    assert_eq!([0, 63, 64].map(is_observed), [true, true, false]);
}

#[test]
fn a_last_phase_of_100_devices_with_a_rate_limit_keeps_a_tenth_in_reserve() {
    let limited = |size| campaign("{phases:[100%],perMinute:4}", &[size]);
    let (small, large) = (limited("{waiting:99}"), limited("{waiting:100}"));
    let (without, with) = (windows(&small, None), windows(&large, None));
    let ask = |windows: &Windows, words: &str| {
        let (device, of) = (device(words), device(words).updates.0.remove(0));
        (windows.is_reserve(&device, &of), windows.is_unmatched(&device, &of))
    };
    let is_reserve = |id: &String| ask(&with, &format!("{id} {UPDATED}")).0;
    let (reserve, rest): (Vec<_>, Vec<_>) = many(1000, "").into_iter().partition(is_reserve);
    assert!((75..125).contains(&reserve.len()), "{}", reserve.len());
    let [drawn, other] =
        [&reserve[0], &rest[0]].map(|id| move |words: &str| format!("{id} {words}"));
    assert_eq!(ask(&with, &drawn(UPDATED)), (true, true));
    assert_eq!(ask(&with, &other(UPDATED)), (false, false));
    assert_eq!(ask(&with, &drawn("spring=succeeded phase=0")), (false, false));
    assert_eq!(ask(&with, &drawn("spring=waiting")), (true, false));
    assert_eq!(ask(&without, &other(UPDATED)), (false, true));
    assert_eq!(ask(&without, &drawn(UPDATED)), (false, true));
    assert_eq!(ask(&windows(&campaign(TWO, SMALL), None), UPDATED), (false, false));

    let (waiting, offered) = ("spring=waiting", "spring=offered");
    for (devices, has_queue, can_compare) in [
        (vec![other(waiting), drawn(waiting)], true, false),
        (vec![other(UPDATED), drawn(waiting), other(offered)], false, true),
        (vec![drawn(offered), other(UPDATED), drawn(waiting)], false, false),
        (vec![other("spring=offered withdrawn"), other("spring=skipped")], false, false),
        (vec![other("older=working spring=waiting")], false, false),
    ] {
        let tally = tally(&large, &devices);
        assert_eq!(
            (tally.has_queue(), tally.can_compare()),
            (has_queue, can_compare),
            "{devices:?}"
        );
    }
}

#[test]
fn a_comparison_names_a_higher_level_only_if_that_is_suspicious() {
    let campaign = campaign(ALARMS, SMALL);
    let compared = |others: usize| {
        let devices = [
            many(1, "spring=succeeded score=2"),
            many(1, "spring=succeeded score=0"),
            many(2, "spring=waiting phase=2 score=1"),
            many(others - 2, "spring=waiting phase=2 score=0"),
            // Their cohort has no others.
            many(3, "spring=succeeded asleep score=2"),
        ];
        tally(&campaign, &devices.concat()).compare(&campaign.plan.gate).remove(0)
    };
    let [mild, severe] = [19, 20].map(compared);
    assert_eq!(mild.sentence, "1 of 2 updated devices raised an alarm, against 2 of 19 others");
    assert_eq!(
        severe.sentence,
        "1 of 2 updated devices raised several alarms, against 0 of 20 others"
    );
    assert_eq!(severe.evidence_percent, 21);
}

#[test]
fn without_others_the_limits_of_failures_apply_on_top_of_the_usual_share() {
    let mut campaign = campaign(ALARMS, &["{waiting:16}"]);
    campaign.state.gate = Tally::default().compare(&campaign.plan.gate);
    // With 25 %, and one and a half times a quarter, 10 of 16 devices are allowed.
    for (percent, usual, affected, starts, is_suspicious) in [
        (25, 2, 10, (0, 0), false),
        (25, 2, 11, (0, 0), true),
        (0, 0, 2, (0, 0), false),
        (0, 0, 3, (0, 0), true),
        (0, 0, 3, (9, 9), false),
        (0, 0, 3, (9, 10), true),
    ] {
        campaign.plan.failure_percent = percent;
        let state = &mut campaign.state;
        state.gate[0].others = Share { affected: usual, devices: 8 };
        (state.gate_start, state.phase_start) = (second(starts.0), second(starts.1));
        let devices = [
            many(affected, "spring=succeeded score=1"),
            many(16 - affected, "spring=succeeded score=0"),
        ];
        let found = tally(&campaign, &devices.concat()).suspicion(&campaign.plan, &campaign.state);
        let sentence =
            format!("{affected} of 16 updated devices raised an alarm, with no others to compare");
        assert_eq!(found, is_suspicious.then_some(sentence));
    }
}

#[test]
fn the_evidence_is_the_mean_likelihood_ratio_of_the_harms() {
    let cohort = (Share { affected: 3, devices: 10 }, Share { affected: 2, devices: 90 });
    assert!((evidence::weigh(&[cohort]) - 1.859_905).abs() < 1e-6);
    assert!((evidence::mean(&[1.0, 3.0, 8.0].map(f64::ln)).exp() - 4.0).abs() < 1e-9);
    // Four signals share a chance of 1 %.
    assert_eq!(
        [0.5, 20.1, 399.0, 401.0].map(|it| evidence::percent(f64::ln(it), 4)),
        [0, 50, 99, 100]
    );
}

fn heat(direction: Direction) -> Signal {
    Signal::Reading { name: "heat".to_owned(), path: Vec::new(), direction }
}

#[test]
fn the_levels_of_a_reading_are_quantiles_above_the_best_score_and_the_usual_speed() {
    let all: Vec<_> = (1..=60).map(f64::from).collect();
    let higher = heat(Direction::Higher);
    assert_eq!(higher.levels(&all[30..], &all[..30]), vec![31.0, 46.0, 55.0, 59.0]);
    assert_eq!(higher.levels(&[5.0], &[0.0; 7]), vec![5.0; 4]);
    assert_eq!(higher.levels(&[1.0], &[1.0]), vec![f64::INFINITY; 4]);
    let levels = heat(Direction::Falls).levels(&[0.0, 20.0], &[9.0, 2.0, 4.0, 8.0, 9.5]);
    assert_eq!(levels, vec![10.0, 10.0, 20.0, 20.0]);
    assert_eq!(Signal::Reconnects(3).levels(&[], &[]), vec![3.0, 12.0, 48.0]);
}

#[test]
fn each_level_of_a_signal_is_said_in_words() {
    let errors = Signal::Condition(Condition::parse("errors > 0").unwrap());
    for (signal, level, words) in [
        (Signal::Reconnects(2), 8.0, "keep reconnecting (8 times or more)"),
        (errors, 0.5, "mostly report errors > 0"),
        (heat(Direction::Higher), 12.345, "report a higher heat (a change of +12.3 or more)"),
        (heat(Direction::Lower), 2.0, "report a lower heat (a change of -2 or less)"),
        (heat(Direction::Rises), f64::INFINITY, "report a faster rise of heat"),
        (heat(Direction::Falls), f64::MIN_POSITIVE, "report a faster fall of heat"),
    ] {
        assert_eq!(signal.predicate(1, level), words);
    }
}
