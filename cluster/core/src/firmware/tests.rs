//! Campaigns over a small fleet: the real passes, decisions and operations, without a cluster.

mod decisions;
mod fleet;
mod passes;
mod reports;
pub(super) mod samples;

use std::collections::BTreeSet;

use super::action::{ActionState, next_id};
use super::decision::Control;
use super::state::Status;
use fleet::Fleet;

const SOAK: u64 = 60;

/// The tests below name only what differs from this plan.
fn started(devices: usize, plan: &str) -> Fleet {
    let mut fleet = Fleet::new(devices);
    fleet.start("spring", "2.0", plan);
    fleet
}

#[test]
fn each_phase_gets_its_share_and_begins_after_the_one_before_has_soaked() {
    let mut fleet = started(200, "{phases:[1%,20,100%]}");
    for (phase, size) in [(1, 2), (2, 18), (3, 180)] {
        assert_eq!(fleet.state("spring").phase, phase);
        let offered = fleet.with(ActionState::Offered);
        assert_eq!(offered.len(), size);
        assert!(
            size == 180 || offered != (0..size).collect::<Vec<_>>(),
            "they are chosen at random"
        );
        fleet.install(&offered);
        fleet.wait(SOAK - 1);
        assert!(fleet.with(ActionState::Offered).is_empty());
        fleet.wait(1);
    }
    assert_eq!(fleet.state("spring").summary, "Completed: 200 of 200 devices run 2.0.");
    assert!((0..200).all(|device| fleet.offer(device).is_none()), "no offer stays in a twin");
}

#[test]
fn failures_stop_it_and_each_device_returns_to_its_own_former_version() {
    let mut fleet = Fleet::new(8);
    fleet.report(0, "{version:v0}");
    fleet.upload("v0", "{}");
    fleet.start("spring", "2.0", "{phases:[100%]}");
    fleet.install(&[0, 1]);
    fleet.answer(2, "{state:downloading}");
    fleet.answer(3, "{state:failed,error:full}");
    fleet.answer(4, "{state:running,version:1.0}");
    fleet.answer(5, "{state:failed}");
    let late = fleet.offer(6).expect("an offer");
    fleet.wait(1);
    let summary =
        "Stopped in phase 1: 3 of 8 devices failed, which is more than 10 %. Rolling back.";
    assert_eq!(fleet.state("spring").summary, summary);
    assert_eq!(fleet.action(4).detail.as_deref(), Some("it reported success, but runs 1.0"));
    assert_eq!(fleet.with(ActionState::Cancelling), [2]);
    assert_eq!(fleet.with(ActionState::Cancelled), [6, 7]);
    assert_eq!([0, 1].map(|device| fleet.offer(device).expect("a rollback").1), ["v0", "1.0"]);

    // This one had the offer before it was withdrawn. Its action stays closed, and it is rolled back, too.
    fleet.report(6, &format!("{{id:{},state:running,version:2.0}}", late.0));
    fleet.wait(1);
    fleet.report(2, "{state:running}");
    fleet.install(&[0, 1, 6]);
    fleet.wait(1);
    let state = fleet.state("spring");
    assert_eq!((state.status, state.counts.rollbacks.succeeded), (Status::RolledBack, 3));
    assert_eq!(state.counts.total().cancelled, 3);
}

#[test]
fn an_outage_counts_neither_towards_the_deadline_nor_as_soak_time() {
    let mut fleet = started(2, "{phases:[100%],deadline:100s,onHarm:pause}");
    fleet.install(&[1]);
    let seen = |fleet: &Fleet| (fleet.action(0).state, fleet.state("spring").counts.total().soaked);
    fleet.wait_in_outage(500);
    assert_eq!(seen(&fleet), (ActionState::Offered, 0));
    fleet.wait(100);
    assert_eq!(seen(&fleet), (ActionState::Lost, 1));
}

#[test]
fn a_silent_device_is_lost_at_the_deadline_and_a_retry_is_a_new_action() {
    let mut fleet = started(1, "{phases:[100%],deadline:100s,retries:1,onHarm:pause}");
    let (first, _) = fleet.offer(0).expect("an offer");
    fleet.wait(100);
    assert_eq!((fleet.action(0).state, fleet.offer(0)), (ActionState::Lost, None));
    fleet.wait(10);
    assert_ne!(fleet.offer(0).expect("a retry").0, first);
    fleet.report(0, &format!("{{id:{first},state:failed}}"));
    assert_eq!(fleet.action(0).state, ActionState::Offered);
    fleet.wait(100);
    assert_eq!(fleet.state("spring").status, Status::Paused);
    fleet.control("spring", Control::Resume).expect("it is paused");
    assert_eq!(fleet.state("spring").status, Status::Running);
    fleet.wait(SOAK);
    assert_eq!(fleet.state("spring").status, Status::Completed);
}

#[test]
fn a_restart_in_the_middle_of_a_download_is_no_failure_but_a_fallback_is_one() {
    let mut fleet = started(1, "{phases:[100%],onHarm:stop}");
    fleet.answer(0, "{state:downloading,progress:40}");
    fleet.report(0, "{state:running,version:1.0}");
    assert_eq!((fleet.action(0).state, fleet.action(0).progress), (ActionState::Working, Some(40)));
    fleet.install(&[0]);
    fleet.report(0, "{state:running,version:1.0}");
    assert_eq!(fleet.action(0).detail.as_deref(), Some("it fell back to 1.0"));
    fleet.wait(SOAK);
    assert_eq!(fleet.state("spring").status, Status::Stopped);
}

#[test]
fn a_second_campaign_waits_for_the_first() {
    let mut fleet = started(2, "{phases:[1,100%],approval:true}");
    fleet.upload("3.0", "{}");
    fleet.start("summer", "3.0", "{phases:[100%]}");
    fleet.install(&fleet.with(ActionState::Offered));
    fleet.wait(SOAK);
    assert_eq!(fleet.state("spring").status, Status::AwaitingApproval);
    assert!(fleet.state("summer").summary.contains("Waiting for an older campaign: 2 devices."));
    fleet.control("spring", Control::Approve).expect("it waits for that");
    fleet.install(&fleet.with(ActionState::Offered));
    fleet.wait(SOAK);
    assert_eq!([0, 1].map(|device| fleet.offer(device).expect("an offer").1), ["3.0", "3.0"]);
    fleet.install(&[0]);
    fleet.control("spring", Control::Rollback).expect("an ended campaign can be rolled back");
    assert_eq!(fleet.offer(0), None, "the newer campaign wins");
}

#[test]
fn a_campaign_never_grows_beyond_its_approved_size() {
    let mut fleet = started(2, "{phases:[100%],continuous:true,maxDevices:4}");
    fleet.install(&[0, 1]);
    fleet.add(1);
    fleet.wait(SOAK);
    assert_eq!(fleet.with(ActionState::Offered), [2]);
    fleet.add(50);
    fleet.wait(1);
    assert_eq!(fleet.with(ActionState::Offered), [2], "not even the one that would fit");
    let refusal = fleet.control("spring", Control::Approve).expect_err("it needs a number");
    assert!(refusal.contains("It would grow to 53 devices, and is approved for 4."), "{refusal}");
    fleet.control("spring", Control::ApproveSize(53)).expect("it is open");
    assert_eq!(fleet.with(ActionState::Offered).len(), 51);

    let mut fixed = started(5, "{phases:[100%],maxDevices:4}");
    assert_eq!(fixed.state("spring").status, Status::AwaitingApproval);
    fixed.control("spring", Control::ApproveSize(9)).expect("it waits for that");
    fixed.add(1);
    fixed.wait(1);
    assert_eq!(fixed.with(ActionState::Offered).len(), 5);
}

#[test]
fn an_image_is_offered_only_to_the_hardware_and_versions_that_it_is_made_for() {
    let mut fleet = Fleet::new(3);
    fleet.upload("3.0", "{hardware:[b*],from:[v1]}");
    fleet.start("early", "3.0", "{}");
    let summary = fleet.state("early").summary;
    assert!(
        summary.contains("for d0, the hardware is unknown, and the image needs b*"),
        "{summary}"
    );
    fleet.report(0, "{hardware:b2,version:v1}");
    fleet.report(1, "{hardware:b2}");
    fleet.report(2, "{hardware:c,version:v1}");
    fleet.start("late", "3.0", "{phases:[100%]}");
    assert_eq!(fleet.with(ActionState::Offered), [0]);
    assert_eq!(fleet.state("late").counts.incompatible, 2);
}

#[test]
fn offers_keep_to_the_limit_of_open_actions_and_to_the_window() {
    let mut fleet = Fleet::new(5);
    let plan = r#"{"phases": ["100%"], "atOnce": 2, "window": {"from": "01:00", "to": "02:00"}}"#;
    fleet.start("spring", "2.0", plan);
    assert_eq!(fleet.state("spring").counts.outside_window, 5);
    fleet.wait(3600);
    assert_eq!(fleet.with(ActionState::Offered), [0, 1]);
    fleet.install(&[0]);
    fleet.answer(1, "{state:downloading}");
    fleet.wait(1);
    assert_eq!(fleet.with(ActionState::Offered), [2]);
    fleet.wait(3600);
    assert_eq!((fleet.offer(2), fleet.action(2).state), (None, ActionState::Waiting));
    assert_eq!(fleet.action(1).state, ActionState::Working, "an update under way goes on");
}

#[test]
fn a_device_that_installs_a_withdrawn_offer_does_not_keep_the_campaign_open() {
    let mut fleet =
        started(1, r#"{"phases": ["100%"], "window": {"from": "00:00", "to": "00:01"}}"#);
    fleet.wait(60);
    fleet.report(0, "{state:running,version:2.0}");
    fleet.control("spring", Control::Rollback).expect("it is open");
    fleet.control("spring", Control::Cancel).expect("it rolls back");
    assert_eq!(fleet.state("spring").status, Status::Cancelled);
}

#[test]
fn a_device_that_ends_in_a_third_version_has_failed() {
    let mut fleet = started(2, "{phases:[1,100%],onHarm:stop}");
    let first = fleet.with(ActionState::Offered);
    fleet.install(&first);
    fleet.report(first[0], "{version:recovery}");
    fleet.wait(SOAK);
    assert_eq!(fleet.state("spring").status, Status::Stopped);
}

#[test]
fn a_phase_in_which_no_device_was_updated_needs_approval() {
    let mut fleet = started(2, "{phases:[1,100%],onHarm:pause}");
    fleet.answer(fleet.with(ActionState::Offered)[0], "{state:failed}");
    fleet.wait(1);
    fleet.control("spring", Control::Resume).expect("it is paused");
    fleet.wait(SOAK);
    assert_eq!(fleet.state("spring").status, Status::AwaitingApproval);
}

#[test]
fn a_newer_campaign_that_has_not_updated_a_device_does_not_prevent_its_rollback() {
    let mut fleet = started(1, "{phases:[100%]}");
    fleet.install(&[0]);
    fleet.wait(SOAK);
    fleet.upload("3.0", "{}");
    fleet.start("summer", "3.0", "{phases:[100%]}");
    fleet.control("summer", Control::Cancel).expect("it is open");
    fleet.control("spring", Control::Rollback).expect("it has ended");
    assert_eq!(fleet.offer(0).expect("a rollback").1, "1.0");
}

#[test]
fn a_continuous_campaign_keeps_its_phases_for_the_first_devices() {
    let mut fleet = started(0, "{phases:[1,100%],continuous:true,maxDevices:9}");
    assert_eq!(fleet.state("spring").summary, "Waiting for devices that match.");
    fleet.add(3);
    fleet.wait(1);
    assert_eq!(fleet.with(ActionState::Offered).len(), 1);
}

#[test]
fn action_ids_are_unique_and_safe_for_zephyr() {
    let mut ids = BTreeSet::new();
    for shard in 0..6 {
        let mut issued = 0;
        for _ in 0..500 {
            let id = next_id(&mut issued, shard, 6).to_string();
            assert!(id[1..].contains(|digit| digit != '0') && ids.insert(id.clone()), "{id}");
        }
    }
    assert_eq!(next_id(&mut 5, 2, 6), 43);
    // After the highest id of 31 bits, they begin again.
    let mut issued = 2_147_483_636;
    assert_eq!([(); 2].map(|()| next_id(&mut issued, 0, 1)), [2_147_483_647, 11]);
}
