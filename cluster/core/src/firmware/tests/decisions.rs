//! The decisions of the hub and of people, each from a given state.

use super::samples::{actions, campaign, second};
use crate::definitions::Campaign;
use crate::firmware::decision::{Control, control, decide};
use crate::firmware::gate::{Comparison, Share};
use crate::firmware::pass::Tally;
use crate::firmware::sentence::number;
use crate::firmware::state::Status::{
    AwaitingApproval, Cancelled, Cancelling, Completed, Continuing, Paused, RolledBack,
    RollingBack, Running, Selecting, Stopped, Stopping,
};
use crate::firmware::state::{State, Status};

const TWO: &str = "{phases:[1,100%]}";

/// After a pass at the end of the soak time, which has found the campaign's counts. `change` makes it differ from that.
fn decided(mut campaign: Campaign, change: impl FnOnce(&mut State, &mut Tally)) -> State {
    let mut tally = Tally::default();
    tally.counts = campaign.state.counts.clone();
    tally.looks_for_newcomers = true;
    change(&mut campaign.state, &mut tally);
    decide(&campaign, &tally, second(60))
}

fn comparison(evidence_percent: u32, devices: u32) -> Comparison {
    let (updated, sentence) = (Share { affected: 0, devices }, format!("at {evidence_percent}"));
    Comparison { signal: String::new(), updated, others: updated, evidence_percent, sentence }
}

#[test]
fn each_control_is_possible_only_in_its_statuses() {
    let going = [Selecting, Running, AwaitingApproval, Paused, Continuing];
    let cancellable = [&going[..], &[RollingBack]].concat();
    let others: Vec<_> = Status::ALL.into_iter().filter(|it| *it != RollingBack).collect();
    let to = |from: &[Status], to| from.iter().map(|from| (*from, to)).collect::<Vec<_>>();
    let stay = |all: &[Status]| all.iter().map(|it| (*it, *it)).collect::<Vec<_>>();
    let retried = [(RollingBack, RollingBack), (Completed, Running), (RolledBack, RollingBack)];
    let sized =
        [stay(&[Selecting, Running, Paused, Continuing]), to(&[AwaitingApproval], Selecting)];
    let mut campaign = campaign(TWO, &[]);
    for (given, phases, allowed) in [
        (Control::Pause, (1, 1), to(&[Selecting, Running, AwaitingApproval, Continuing], Paused)),
        (Control::Resume, (1, 1), to(&[Paused], Running)),
        (Control::Approve, (1, 2), to(&[AwaitingApproval], Running)),
        (Control::Approve, (0, 0), Vec::new()),
        (Control::ApproveSize(9), (1, 1), stay(&going)),
        (Control::ApproveSize(9), (0, 0), sized.concat()),
        (Control::Next, (1, 2), to(&[Running, AwaitingApproval], Running)),
        (Control::Next, (0, 0), Vec::new()),
        (Control::Next, (2, 2), Vec::new()),
        (Control::Retry, (1, 1), [stay(&going[1..]), retried.to_vec()].concat()),
        (Control::Cancel, (1, 1), to(&cancellable, Cancelling)),
        (Control::Rollback, (1, 1), to(&others, RollingBack)),
    ] {
        for status in Status::ALL {
            (campaign.state.status, campaign.state.phase) = (status, phases.0);
            let next = control(&campaign, given, "Ada", second(1));
            let refusal = format!("that is not possible while it is {}", status.name());
            let expected = allowed.iter().find(|it| it.0 == status).ok_or(refusal);
            let expected = expected.map(|it| (it.1, phases.1, u8::from(given == Control::Retry)));
            assert_eq!(next.map(|it| (it.status, it.phase, it.retries)), expected, "{given:?}");
        }
    }
}

#[test]
fn a_selection_ends_with_the_first_phase_or_says_why_there_is_none() {
    let continuous = "{phases:[1,100%],continuous:true}";
    let select = |plan, phase, (newcomers, current, example): (u32, u32, Option<&str>)| {
        decided(campaign(plan, &[phase]), |state, tally| {
            (state.status, state.phase, tally.has_enrolled) = (Selecting, 0, true);
            (tally.counts.newcomers, tally.counts.current) = (newcomers, current);
            tally.counts.example = example.map(str::to_owned);
        })
    };
    let nothing = "Nothing to update: 2 devices had 2.0 already.";
    for (plan, counts, status, summary) in [
        (TWO, (0, 0, None), Stopped, "No device matches the condition."),
        (TWO, (0, 0, Some("d0")), Stopped, "The image fits none of the devices: d0."),
        (TWO, (0, 2, Some("d0")), Completed, nothing),
        (TWO, (1, 0, None), Selecting, "Selecting devices."),
        (continuous, (0, 2, None), Continuing, nothing),
        (continuous, (1, 0, None), Selecting, "Selecting devices."),
        (continuous, (1, 1, None), Selecting, "Selecting devices."),
    ] {
        let state = select(plan, "{}", counts);
        assert_eq!((state.status, state.summary.as_str()), (status, summary));
    }
    for (plan, newcomers) in [(TWO, 0), (continuous, 3)] {
        let state = select(plan, "{waiting:2}", (3, 0, None));
        assert_eq!((state.phase, state.approved, state.counts.newcomers), (1, Some(2), newcomers));
    }
}

#[test]
fn a_pass_keeps_what_it_has_not_looked_at() {
    let state = decided(campaign(TWO, &["{open:1}"]), |state, tally| {
        (state.counts.current, state.gate) = (7, vec![comparison(5, 1)]);
        (tally.looks_for_newcomers, tally.is_observed) = (false, true);
    });
    assert_eq!((state.counts.current, state.gate), (7, vec![comparison(5, 1)]));
}

#[test]
fn a_phase_passes_or_fails_by_its_share_of_the_devices_that_count() {
    let hopeless = "Stopped in phase 1: 4 of 25 devices failed, so the phase cannot reach 90 % success. Rolling back.";
    // Skipped devices and two accepted failures do not count, so 18 of 20 are needed.
    for (phase, summary) in [
        ("succeeded:18,soaked:18", "Phase 2 of 2: 0 of 1 device run 2.0, 0 for the soak time."),
        ("succeeded:18,soaked:17", "Phase 1 of 2: 18 of 25 devices run 2.0, 17 for the soak time."),
        (
            "waiting:5,open:6,succeeded:7",
            "Phase 1 of 2: 7 of 25 devices run 2.0, 0 for the soak time.",
        ),
        ("waiting:5,open:6,succeeded:6,cancelled:1", hopeless),
    ] {
        let phases = [&format!("{{skipped:3,failed:4,{phase}}}"), "{waiting:1}"];
        let state = decided(campaign(TWO, &phases), |state, _| state.accepted_failures = 2);
        assert_eq!(state.summary, summary);
    }
    let soaked = "{succeeded:9,soaked:9}";
    for (phases, phase, since, expected) in [
        ([soaked, "{}"], 1, 1, (Running, 1)),
        (["{}", "{}"], 1, 60, (Running, 2)),
        (["{}", "{waiting:1}"], 1, 60, (AwaitingApproval, 1)),
        (["{open:1}", soaked], 2, 0, (Running, 2)),
        ([soaked, soaked], 2, 0, (Completed, 2)),
    ] {
        let state = decided(campaign(TWO, &phases), |state, _| {
            (state.phase, state.phase_start) = (phase, second(since));
        });
        assert_eq!((state.status, state.phase), expected, "{phases:?}");
    }
}

#[test]
fn three_failures_stop_a_campaign_if_they_are_more_than_a_tenth() {
    let over = "{waiting:99,open:26,failed:2,lost:1}";
    for (status, phase, next, paused_in) in [
        (Running, "{waiting:99,open:27,failed:3}", Running, None),
        (Running, "{waiting:99,failed:2}", Running, None),
        (AwaitingApproval, "{failed:2}", AwaitingApproval, None),
        (Running, over, RollingBack, None),
        (AwaitingApproval, over, RollingBack, None),
        (Continuing, over, Paused, Some(Continuing)),
    ] {
        let state = decided(campaign(TWO, &[phase]), |state, _| state.status = status);
        assert_eq!((state.status, state.paused_in), (next, paused_in), "{phase}");
        let reason = "3 of 29 devices failed, 1 of them without a result by the deadline, which";
        assert_eq!(state.summary.contains(reason), phase == over, "{}", state.summary);
    }
}

#[test]
fn evidence_of_33_percent_holds_the_last_phase_back_and_100_stop_the_campaign() {
    for (phase, evidence, devices, expected) in [
        (1, 99, 1, (Running, 2)),
        (1, 100, 1, (RollingBack, 1)),
        (2, 32, 1, (Running, 3)),
        (2, 33, 1, (AwaitingApproval, 2)),
        (2, 33, 0, (Running, 3)),
    ] {
        let state = decided(campaign("{}", &["{succeeded:1,soaked:1}"; 3]), |state, _| {
            (state.phase, state.gate) =
                (phase, vec![comparison(0, 1), comparison(evidence, devices)]);
        });
        assert_eq!((state.status, state.phase), expected, "{evidence}");
    }
}

#[test]
fn a_campaign_that_withdraws_ends_after_a_pass_in_which_nothing_was_left_to_do() {
    for (status, end) in [(Stopping, Stopped), (Cancelling, Cancelled), (RollingBack, RolledBack)] {
        for (changes, updates, rollbacks, expected) in [
            (0, "{failed:1}", "{succeeded:1}", end),
            (1, "{}", "{}", status),
            (0, "{waiting:1,open:1}", "{}", status),
            (0, "{}", "{open:1}", status),
        ] {
            let state = decided(campaign(TWO, &[updates]), |state, tally| {
                state.status = status;
                (tally.changes, tally.counts.rollbacks) = (changes, actions(rollbacks));
            });
            assert_eq!(state.status, expected);
        }
    }
}

#[test]
fn the_summary_says_where_a_campaign_stands_and_what_it_waits_for() {
    let growth = "It would grow to 5 devices, and is approved for 4.";
    let notes = format!("{growth} Waiting for an older campaign: 1 device.");
    let updated = "2 of 3 devices run 2.0.";
    for (status, phase, reason, summary) in [
        (AwaitingApproval, 0, None, format!("It needs approval. {notes}")),
        (
            AwaitingApproval,
            1,
            None,
            format!("Phase 1 has passed. The next one needs approval. {notes}"),
        ),
        (Paused, 1, None, format!("Paused. {updated} {notes}")),
        (Paused, 1, Some("Harm"), format!("Harm. {updated} {notes}")),
        (Continuing, 2, None, format!("All phases have passed, and {updated} {notes}")),
        (Cancelling, 1, None, "Waiting for 1 device to stop.".to_owned()),
        (Stopped, 1, Some("Harm"), format!("Harm. {updated}")),
    ] {
        let state =
            decided(campaign(TWO, &["{succeeded:2,soaked:2}", "{open:1}"]), |state, tally| {
                (state.status, state.phase, state.approved) = (status, phase, Some(4));
                state.reason = reason.map(str::to_owned);
                (tally.counts.newcomers, tally.counts.blocked) = (2, 1);
            });
        assert_eq!(state.summary, summary);
    }
    assert_eq!([999, 1_000, 12_003_045].map(number), ["999", "1,000", "12,003,045"]);
}

#[test]
fn the_total_adds_each_count_of_the_phases() {
    let phase = "{waiting:1,open:2,succeeded:3,soaked:4,failed:5,lost:6,cancelled:7,skipped:8}";
    let total = campaign(TWO, &[phase; 2]).state.counts.total();
    let sum = "{waiting:2,open:4,succeeded:6,soaked:8,failed:10,lost:12,cancelled:14,skipped:16}";
    assert_eq!((total, total.begun(), total.devices()), (actions(sum), 46, 64));
}

#[test]
fn the_log_keeps_64_entries_and_among_them_the_first_of_each_phase() {
    let mut state = State::new(second(0));
    for entry in 0..66 {
        state.phase = u8::from(entry > 0);
        state.enter(Running, String::new(), second(entry));
    }
    let kept: Vec<_> = state.log.iter().map(|entry| entry.time).collect();
    assert_eq!(kept, [0, 1].into_iter().chain(4..66).map(second).collect::<Vec<_>>());
}
