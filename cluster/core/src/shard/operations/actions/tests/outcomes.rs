//! An action is sent, and then confirmed or failed. The default budget only spaces actions out.

use super::*;
use crate::device::{Channel, Qos, Sender};
use crate::ids::{CommandSequence, SessionEpoch, Version};
use crate::json::parse_object;
use crate::mailbox::{Handover, Remark};
use crate::operations::{
    ConcludeCommand, Connect, HandOverCommand, PatchReported, SettleCommand, Subscribe,
};
use crate::tracked::{Progress, Tracked, WAS_DISABLED};

fn with_command(raise: &mut Raise) {
    let plan = raise.plan.as_mut().expect("a plan");
    (plan.is_tracked, raise.at_most.count) = (Some(true), 99);
}

fn with_patch(raise: &mut Raise) {
    with_command(raise);
    (raise.command, raise.desired) = (None, Some(object("{run:false}")));
}

fn on_itself(raise: &mut Raise) {
    let plan = raise.plan.as_mut().expect("a plan");
    (plan.targets, plan.has_on_clear) = (None, false);
}

fn paced(raise: &mut Raise) {
    with_patch(raise);
    let plan = raise.plan.as_mut().expect("a plan");
    (plan.has_on_clear, plan.is_paced) = (false, Some(true));
    raise.at_most = Budget { count: 12, per_ms: 3_600_000 };
}

impl Station {
    fn offline(devices: &str) -> Self {
        Self { is_online: false, ..Self::new(1, devices) }
    }

    fn pump(&self) -> &Records {
        &self.records[&id("pump")]
    }

    /// Returns the connection, and the first command.
    fn connect(&mut self) -> (SessionEpoch, CommandSequence) {
        let connect = Connect {
            credentials: Etag::new(1),
            clean_session: false,
            node: None,
            model_id: None,
            will: None,
            lost_at: None,
            boots: None,
            known_epoch: None,
        };
        self.apply("pump", connect);
        let epoch = SessionEpoch::new(1);
        let subscriptions = [(Channel::Commands, Qos::AtLeastOnce)].into();
        self.apply("pump", Subscribe { epoch, subscriptions });
        (epoch, CommandSequence::new(1))
    }

    fn report(&mut self, patch: &str) {
        let patch = parse_object(patch.as_bytes()).expect("JSON");
        let sender = Sender::Request(Etag::new(1));
        self.apply("pump", PatchReported { sender, expected: None, patch });
    }

    fn tracked(&self) -> Option<Tracked> {
        let controls = self.pump().device.as_ref()?.controls.as_ref()?;
        controls[0].tracked.as_deref().cloned()
    }

    fn response(&self, device: &str) -> Response {
        self.records[&id(device)].alarms.as_ref().expect("alarms")["full"].response.clone()
    }

    fn give_up(&mut self) {
        let twin = self.pump().twin.as_ref().expect("a twin");
        let (version, reported) = (twin.desired.version, twin.reported.version);
        let (name, reason) = ("run".to_owned(), WAS_DISABLED.to_owned());
        self.apply("pump", GiveUpWrite { name, version, reported, reason });
    }

    fn follow_up(&mut self, sent: LogTime, step: FollowUpStep) {
        self.apply("pump", FollowUp { origin: Etag::new(1), sent, step });
    }

    fn repeat(&mut self, sent: LogTime) {
        let repeat =
            Repeat { command: None, desired: Some(object("{run:false}")), has_on_clear: true };
        self.follow_up(sent, FollowUpStep::Repeat(Box::new(repeat)));
    }
}

#[test]
fn a_patch_is_confirmed_or_fails_by_what_the_device_reports_for_its_version() {
    for (report, outcome) in [
        (r#"{"run":{"value":false,"ac":200,"av":2}}"#, Some("stop confirmed")),
        (r#"{"run":false}"#, Some("stop confirmed")),
        (r#"{"run":{"ac":500,"av":2,"ad":"exception 4"}}"#, Some("stop failed")),
        (r#"{"run":{"ac":500,"av":1}}"#, None),
        (r#"{"run":{"value":false,"ac":200,"av":1}}"#, None),
        (r#"{"run":{"ac":202,"av":2}}"#, None),
        (r#"{"run":true}"#, None),
        (r#"{"other":{"ac":500,"av":2}}"#, None),
    ] {
        let mut station = Station::offline("tank pump");
        station.raise_with("tank", with_patch);
        station.report(report);
        station.report(report);
        assert_eq!(
            station.log,
            ["stop sent"].into_iter().chain(outcome).collect::<Vec<_>>(),
            "{report}"
        );
        let failure = station.failure("pump");
        assert_eq!(failure.is_some(), outcome == Some("stop failed"), "{report}");
        assert!(failure.is_none_or(|text| text.ends_with("run was not set: exception 4")));
    }
}

#[test]
fn a_patch_needs_a_new_answer_for_each_of_its_values_also_in_a_component() {
    let mut station = Station::offline("tank pump");
    station.report(r#"{"run":false}"#);
    station.at = station.at.plus_ms(1);
    station.raise_with("tank", |raise| {
        with_patch(raise);
        raise.desired = Some(object("{run:false,valve:{open:false}}"));
    });
    station.report(r#"{"valve":{"open":{"value":false,"ac":200,"av":2}}}"#);
    assert_eq!(station.log, ["stop sent"]);
    station.report(r#"{"run":false}"#);
    assert_eq!(station.log, ["stop sent", "stop confirmed"]);
    assert_eq!(station.tracked(), None);
}

#[test]
fn the_answer_to_a_later_write_says_nothing_about_the_action() {
    let mut station = Station::offline("tank pump");
    station.raise_with("tank", with_patch);
    station.apply("pump", UpdateTwin::merge(None, Some(object("{run:true}"))));
    station.report(r#"{"run":{"value":true,"ac":200,"av":3}}"#);
    assert_eq!((station.tracked(), station.log), (None, vec!["stop sent".to_owned()]));
}

#[test]
fn a_command_is_confirmed_when_it_is_completed_and_fails_if_it_is_rejected_or_expires() {
    for (settlement, outcome) in [
        (Some(Settlement::Complete), "stop confirmed"),
        (Some(Settlement::Reject), "stop failed"),
        (None, "stop failed"),
    ] {
        let mut station = Station::offline("tank pump");
        station.raise_with("tank", with_command);
        let connection = station.connect();
        if let Some(settlement) = settlement {
            let (epoch, sequence) = connection;
            station.apply("pump", SettleCommand { epoch, sequence, settlement });
        }
        station.expire();
        assert_eq!(station.log, ["stop sent", outcome]);
        assert_eq!(station.failure("pump").is_some(), outcome == "stop failed");
    }
}

#[test]
fn a_command_that_has_only_left_the_hub_stays_sent_and_one_for_a_disabled_unit_is_missed() {
    for (remark, log, progress) in [
        (Remark::Unconfirmed, &["stop sent"][..], None),
        (
            Remark::Reason("exception 4".into()),
            &["stop sent", "stop failed"],
            Some(Progress::Failed),
        ),
        (
            Remark::Reason(WAS_DISABLED.into()),
            &["stop sent", "stop failed"],
            Some(Progress::Missed),
        ),
    ] {
        let mut station = Station::offline("tank pump");
        station.raise_with("tank", with_command);
        let (epoch, sequence) = station.connect();
        station.apply("pump", HandOverCommand { epoch, sequence, handover: Handover::Once });
        station.apply("pump", ConcludeCommand { epoch, sequence, remark });
        assert_eq!(station.log, log);
        assert_eq!(station.tracked().map(|it| it.progress), progress);
    }
}

#[test]
fn a_failure_corrects_the_response_and_its_alarm_lasts_until_the_device_confirms_an_action() {
    let mut station = Station::offline("pump");
    let stop = |raise: &mut Raise| {
        with_patch(raise);
        on_itself(raise);
    };
    station.raise_with("pump", stop);
    station.report(r#"{"run":{"ac":500,"av":2}}"#);
    assert_eq!(station.response("pump"), Response::Refused("run was not set: status 500".into()));
    station.decide("pump", Verdict::Clear);
    station.raise_with("pump", stop);
    assert!(station.failure("pump").is_some());
    station.report(r#"{"run":{"ac":200,"av":3}}"#);
    assert_eq!((station.failure("pump"), station.response("pump")), (None, Response::Done));
    assert_eq!(station.log, ["stop sent", "stop failed", "stop sent", "stop confirmed"]);
}

#[test]
fn a_refusal_raises_the_alarm_of_a_failed_action_and_a_halt_does_not() {
    type Change = fn(&mut Raise);
    let raises: [(Change, bool); 3] = [
        (|raise| raise.refusal = Some("too low".to_owned()), true),
        (|raise| raise.at_most.count = 0, true),
        (|raise| raise.is_halted = true, false),
    ];
    for (change, is_reported) in raises {
        let mut station = Station::offline("pump");
        station.raise_with("pump", |raise| {
            with_patch(raise);
            on_itself(raise);
            change(raise);
        });
        assert_eq!(station.log, Vec::from_iter(is_reported.then_some("stop refused")));
        assert_eq!(station.failure("pump").is_some(), is_reported);
    }
}

#[test]
fn a_write_that_has_waited_for_a_minute_raises_an_alarm_and_can_still_be_confirmed() {
    let mut station = Station::offline("tank pump");
    station.raise_with("tank", with_patch);
    let sent = station.at;
    for (ms, is_reported) in [(59_999, false), (60_000, true)] {
        station.at = sent.plus_ms(ms);
        station.follow_up(sent, FollowUpStep::ReportDelay);
        assert_eq!(station.failure("pump").is_some(), is_reported);
    }
    station.report(r#"{"run":{"ac":200,"av":2}}"#);
    assert_eq!(station.log, ["stop sent", "stop confirmed"]);
    assert_eq!(station.failure("pump"), None);
}

#[test]
fn a_raise_that_was_given_up_is_repeated_once_and_an_on_clear_of_the_second_level_never() {
    let mut station = Station::offline("tank pump");
    station.raise_with("tank", with_patch);
    let sent = station.at;
    station.repeat(sent);
    station.give_up();
    assert!(station.failure("pump").is_some_and(|text| text.ends_with(WAS_DISABLED)));
    station.at = sent.plus_ms(1);
    station.repeat(sent);
    station.repeat(sent);
    assert_eq!(station.log, ["stop sent", "stop failed", "stop sent"]);
    station.report(r#"{"run":{"ac":200,"av":3}}"#);
    assert_eq!(station.failure("pump"), None);
    station.clear_with("tank", with_patch);
    station.give_up();
    station.repeat(station.at);
    assert_eq!(station.log[3..], ["stop confirmed", "start sent", "start failed"]);
    assert!(!station.pump().alarms.as_ref().expect("alarms").contains_key("modbus:write"));
}

#[test]
fn a_write_of_a_person_is_given_up_with_an_alarm_unless_it_was_answered_or_replaced() {
    for (version, reported, is_given_up) in [(2, 2, true), (1, 2, false), (2, 1, false)] {
        let mut station = Station::offline("pump");
        station.apply("pump", UpdateTwin::merge(None, Some(object("{run:true}"))));
        station.report(r#"{"run":{"value":false,"ac":203,"av":0}}"#);
        let [version, reported] = [version, reported].map(Version::new);
        let (name, reason) = ("run".to_owned(), "old".to_owned());
        station.apply("pump", GiveUpWrite { name, version, reported, reason });
        let Records { alarms, twin, .. } = station.pump();
        let alarm = alarms.as_ref().expect("alarms").get("modbus:write");
        assert_eq!(alarm.map(|it| &*it.text), is_given_up.then_some("run was not set: old"));
        let report = &twin.as_ref().expect("a twin").reported.properties;
        assert_eq!(*report == object("{run:{value:false,ac:408,av:2,ad:old}}"), is_given_up);
    }
}

#[test]
fn the_default_budget_sends_the_13th_stop_and_delays_the_14th() {
    for source in ["tank", "pump"] {
        let mut station = Station::offline("tank pump");
        let stop = |raise: &mut Raise| {
            paced(raise);
            if source == "pump" {
                on_itself(raise);
            }
        };
        for count in 1..=14 {
            station.decide(source, Verdict::Clear);
            station.raise_with(source, stop);
            assert_eq!(station.log.len(), count.min(13));
            assert_eq!(station.failure(source).is_some(), count > 12);
        }
        assert_eq!(station.response(source), Response::Waiting);
        for (ms, count) in [(BUDGET_DELAY_MS - 1, 13), (1, 14)] {
            station.at = station.at.plus_ms(ms);
            let mut action = station.action();
            stop(&mut action);
            station.decide(source, Verdict::Act(Box::new(action)));
            assert_eq!(station.log, ["stop sent"].repeat(count));
        }
    }
}

#[test]
fn the_sources_of_a_target_share_only_a_written_budget() {
    let tanks: Vec<_> = (0..14).map(|number| format!("tank-{number}")).collect();
    for (is_paced, sent) in [(Some(true), 14), (None, 12)] {
        let mut station = Station::offline(&format!("pump {}", tanks.join(" ")));
        for tank in &tanks {
            station.raise_with(tank, |raise| {
                paced(raise);
                raise.plan.as_mut().expect("a plan").is_paced = is_paced;
            });
        }
        assert_eq!(station.log.iter().filter(|it| *it == "stop sent").count(), sent);
    }
}

#[test]
fn an_on_clear_that_was_given_up_is_repeated_once_unless_an_alarm_has_returned() {
    for (source, has_returned) in [("tank", false), ("tank", true), ("pump", false), ("pump", true)]
    {
        let mut station = Station::offline("tank pump");
        let act = |raise: &mut Raise| {
            with_patch(raise);
            let plan = raise.plan.as_mut().expect("a plan");
            plan.targets.take_if(|_| source == "pump");
            plan.may_repeat = Some(true);
        };
        station.raise_with(source, act);
        station.clear_with(source, act);
        let sent = station.at;
        station.give_up();
        station.at = sent.plus_ms(1);
        if has_returned {
            station.raise_with(source, |raise| {
                act(raise);
                raise.is_halted = true;
            });
        }
        station.repeat(sent);
        station.repeat(sent);
        let expected = ["stop sent", "start sent", "start failed", "start sent"];
        assert_eq!(station.log, expected[..4 - usize::from(has_returned)], "{source}");
    }
}

#[test]
fn a_command_that_is_given_up_raises_one_alarm_and_that_of_a_rule_is_missed() {
    for (is_of_rule, was_disabled) in [(true, true), (true, false), (false, true), (false, false)] {
        let mut station = Station::offline("tank pump");
        if is_of_rule {
            station.raise_with("tank", with_command);
        } else {
            let command = station.action().command.expect("a command");
            station.apply("pump", command);
        }
        let request = GiveUpCommand { command: "c1".parse().expect("a legal id"), was_disabled };
        station.apply("pump", request.clone());
        station.apply("pump", request);
        let alarms: Vec<_> = station.pump().alarms.as_ref().expect("alarms").keys().collect();
        assert_eq!(alarms, [if is_of_rule { "full:@action" } else { "modbus:write" }]);
        let progress = station.tracked().map(|it| it.progress);
        assert_eq!((station.waiting(), progress), (0, is_of_rule.then_some(Progress::Missed)));
    }
}
