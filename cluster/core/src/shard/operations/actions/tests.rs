//! Rules act on other devices once, within their budgets, and `onClear` follows the last alarm.

mod outcomes;

use std::collections::BTreeMap;

use bytes::Bytes;

use super::*;
use crate::alarm::{BUDGET_DELAY_MS, Handling, Response};
use crate::broker::RelayNumber;
use crate::command::{Ack, Limits, Settlement};
use crate::device::{Condition, DeviceRef};
use crate::ids::{GenerationId, NodeId};
use crate::mailbox::Lock;
use crate::message::Item;
use crate::operations::{
    CancelCommand, Create, Decide, Delete, DeviceChange, FetchCommand, FollowRestore, HandleAlarm,
    KeepAsset, Raise, Recorded, RunCommandTimers, SetHistoryCutoff, SettleFetched, Trigger,
    Undelete, Verdict,
};
use crate::restore::{EARLIEST, Stage};
use crate::shard::action::ActionPlan;
use crate::shard::payload::Message;
use crate::shard::{Records, Stream};
use crate::shard_operations::{AdvanceRestore, Relay};
use crate::testing::{apply_all, apply_stream, object, spec};

fn id(name: &str) -> DeviceId {
    DeviceId::from_key(name).expect("a legal id")
}

/// Tanks whose rule `full` acts on the device `pump`, twice a minute at most.
struct Station {
    records: BTreeMap<DeviceId, Records>,
    stream: Stream,
    at: LogTime,
    shards: ShardCount,
    decisions: u32,
    outbox: Vec<(RelayNumber, RelayBatch)>,
    /// What the relay finds when it checks the model.
    refusal: Option<String>,
    /// The actions in the log of the pump, such as `stop` or `start skipped`.
    log: Vec<String>,
    /// The pump completes each command at once.
    is_online: bool,
}

impl Station {
    fn new(shards: u32, devices: &str) -> Self {
        let mut station = Self {
            records: BTreeMap::new(),
            stream: Stream::default(),
            at: EARLIEST,
            shards: ShardCount::new(shards).expect("legal"),
            decisions: 0,
            outbox: Vec::new(),
            refusal: None,
            log: Vec::new(),
            is_online: true,
        };
        for device in devices.split(' ') {
            station.apply(device, Create { generation: GenerationId::new(1), spec: spec() });
        }
        station
    }

    /// In a station with one shard, relay batches arrive at once.
    fn apply(&mut self, device: &str, change: impl Into<DeviceChange>) {
        let sent_before = self.outbox.len();
        let (device, change) = (id(device), change.into());
        let all = apply_all(&mut self.records, &mut self.stream, &device, &change, self.at);
        for (device, applied) in all {
            applied.outcome.expect("accepted");
            for write in applied.broker {
                if let BrokerWrite::RelayBatch(_, number, mut relay_batch) = write {
                    if let Some(action) = relay_batch.action.as_mut().and_then(|it| it.action_mut())
                    {
                        action.refusal.clone_from(&self.refusal);
                    }
                    self.outbox.push((number, relay_batch));
                }
            }
            for item in applied.appended.into_iter().filter(|_| device == id("pump")) {
                let Item::Event(Event::RuleActed(record)) = item else { continue };
                assert_eq!((&record.source, &record.trigger), (&None, &None));
                let result = match record.result {
                    ActionResult::Sent | ActionResult::Done => "",
                    ActionResult::Skipped(_) => " skipped",
                    ActionResult::Refused(_) => " refused",
                    ActionResult::Expired => " expired",
                    ActionResult::Pending => " sent",
                    ActionResult::Confirmed => " confirmed",
                    ActionResult::Failed(_) => " failed",
                };
                let action = if record.is_on_clear { "start" } else { "stop" };
                self.log.push(format!("{action}{result}"));
            }
        }
        if self.shards.get() == 1 && self.outbox.len() > sent_before {
            self.relay();
        }
        if self.is_online {
            self.deliver(Some(Settlement::Complete));
        }
    }

    /// The pump fetches its next command, if there is one. `None`: it does not answer.
    fn deliver(&mut self, settlement: Option<Settlement>) -> Option<()> {
        let pump = id("pump");
        let records = self.records.get(&pump)?;
        let device = records.device.as_ref()?;
        let next = records.commands.as_ref()?.loaded.values().find(|it| it.is_waiting())?;
        let (credentials, generation) = (device.etag, device.generation);
        let lock = Lock { generation, sequence: next.sequence, deliveries: next.deliveries + 1 };
        let fetch = FetchCommand { credentials, lock_ms: None, node: NodeId::new(1, 1) };
        apply_all(&mut self.records, &mut self.stream, &pump, &fetch.into(), self.at);
        let settle = SettleFetched { credentials, lock, settlement: settlement? };
        apply_all(&mut self.records, &mut self.stream, &pump, &settle.into(), self.at);
        Some(())
    }

    fn expire(&mut self) {
        self.at = self.at.plus_ms(60_000);
        self.apply("pump", RunCommandTimers);
    }

    fn waiting(&self) -> u32 {
        self.records[&id("pump")].device.as_ref().expect("a device").mailbox.waiting
    }

    fn fill_outbox(&mut self, bytes: u64) {
        self.stream.relays().outboxes.entry(ShardId::FIRST).or_default().bytes = bytes;
    }

    fn action(&mut self) -> Raise {
        self.decisions += 1;
        let command = NewCommand {
            id: format!("c{}", self.decisions).parse().expect("a legal id"),
            key: Some("rule/full".to_owned()),
            ack: Ack::None,
            expiry: Expiry::After { ms: 9_000 },
            not_before: None,
            message: Message(Bytes::from_static(b"go")),
            limits: Limits {
                depth_max: 9,
                mailbox_bytes_max: 999,
                command_bytes_max: 99,
                ttl_ms_max: 9_000,
                lock_ms: 1_000,
                deliveries_max: 9,
                ended_max: 9,
                ended_ms: 1_000,
            },
        };
        let plan = ActionPlan {
            targets: Some(Targets {
                devices: [DeviceRef::any(id("pump"))].into(),
                shards: self.shards,
            }),
            has_on_clear: true,
            ttl_ms: 9_000,
            ..ActionPlan::default()
        };
        Raise {
            severity: Severity::Low,
            text: String::new(),
            advice: String::new(),
            command: Some(Box::new(command)),
            desired: None,
            at_most: Budget { count: 2, per_ms: 60_000 },
            is_halted: false,
            shelved_until: None,
            group: None,
            refusal: None,
            plan: Some(Box::new(plan)),
            is_at_start: None,
            is_hidden: None,
            is_event: None,
            evidence: None,
            unseen_since: None,
            is_for_scopes: None,
        }
    }

    fn decide(&mut self, tank: &str, verdict: Verdict) {
        let (rule, origin, cause) = ("full".to_owned(), Etag::new(1), Offset::default());
        self.apply(tank, Decide { rule, origin, cause, verdict });
    }

    fn raise_with(&mut self, tank: &str, change: impl FnOnce(&mut Raise)) {
        let mut raise = self.action();
        change(&mut raise);
        self.decide(tank, Verdict::Raise(Box::new(raise)));
    }

    fn clear_with(&mut self, tank: &str, change: impl FnOnce(&mut Raise)) {
        let mut action = self.action();
        change(&mut action);
        self.decide(tank, Verdict::Clear);
        self.decide(tank, Verdict::ActOnClear(Box::new(action)));
    }

    fn raise(&mut self, tank: &str) {
        self.raise_with(tank, |_| {});
    }

    fn clear(&mut self, tank: &str) {
        self.clear_with(tank, |_| {});
    }

    /// Sends all relay batches that there ever were, as a new leader may.
    fn relay(&mut self) {
        let relay = Relay { from: ShardId::FIRST, relay_batches: self.outbox.clone() }.into();
        let follows = apply_stream(&mut self.stream, &relay).0.follows;
        for (device, change) in follows {
            self.apply(device.as_str(), change);
        }
    }

    fn failure(&self, device: &str) -> Option<&str> {
        let alarm = self.records[&id(device)].alarms.as_ref()?.get("full:@action")?;
        alarm.is_open().then_some(alarm.text.as_str())
    }
}

#[test]
fn a_short_alarm_beyond_the_budget_sends_nothing_and_an_offline_target_keeps_only_the_last_command()
{
    let mut station = Station::new(1, "tank pump");
    for _ in 0..3 {
        station.raise("tank");
        station.is_online = false;
        station.clear("tank");
        station.clear("tank");
    }
    assert_eq!(station.waiting(), 1);
    station.at = station.at.plus_ms(BUDGET_DELAY_MS);
    station.clear("tank");
    assert_eq!(station.log, ["stop", "start", "stop", "start", "start skipped"]);
}

#[test]
fn a_rule_that_switches_too_often_still_acts_and_has_an_alarm_until_a_person_clears_it() {
    let mut station = Station::new(1, "tank pump");
    let clear = |rule: &str| HandleAlarm {
        rule: rule.to_owned(),
        by: "ann".to_owned(),
        handling: Handling::Clear,
    };
    for _ in 0..2 {
        station.raise("tank");
        station.clear("tank");
    }
    assert_eq!(station.failure("tank"), None);
    station.raise("tank");
    // This must not cancel the stop.
    station.apply("tank", clear("full"));
    for (ms, count) in [(BUDGET_DELAY_MS - 1, 4), (1, 5)] {
        station.at = station.at.plus_ms(ms);
        let act = Verdict::Act(Box::new(station.action()));
        station.decide("tank", act);
        assert_eq!(station.log.len(), count);
    }
    for (ms, count) in [(0, 5), (BUDGET_DELAY_MS - 1, 5), (1, 6)] {
        station.at = station.at.plus_ms(ms);
        station.clear("tank");
        assert_eq!(station.log.len(), count);
    }
    station.at = station.at.plus_ms(60_000);
    station.raise("tank");
    assert_eq!(station.log, ["stop", "start", "stop", "start", "stop", "start", "stop"]);
    assert!(station.failure("tank").is_some_and(|text| text.contains("switches too often")));
    station.apply("tank", clear("full:@action"));
    assert_eq!((station.failure("tank"), station.failure("pump")), (None, None));
}

#[test]
fn a_rule_without_an_alarm_logs_each_raise_and_reports_a_failed_one() {
    type Change = fn(&mut Raise);
    let raises: [(Change, &str, bool); 4] = [
        (|_| {}, "stop", false),
        (|raise| raise.is_halted = true, "stop refused", true),
        (|raise| raise.refusal = Some("too low".to_owned()), "stop refused", true),
        (|raise| raise.at_most.count = 0, "stop refused", true),
    ];
    for (change, logged, is_reported) in raises {
        let mut station = Station::new(1, "pump");
        station.raise_with("pump", |raise| {
            let plan = raise.plan.as_mut().expect("a plan");
            (plan.targets, plan.has_on_clear) = (None, false);
            raise.is_hidden = Some(true);
            change(raise);
        });
        assert_eq!(station.log, [logged]);
        assert_eq!(station.failure("pump").is_some(), is_reported, "{logged}");
    }
}

#[test]
fn a_target_that_is_offline_for_a_week_keeps_the_last_patch_and_no_old_command() {
    const DAY_MS: u64 = 86_400_000;
    let mut station = Station::new(1, "tank pump");
    station.is_online = false;
    for _ in 0..7 {
        station.raise_with("tank", |raise| raise.desired = Some(object("{speed:0}")));
        station.clear_with("tank", |clear| clear.desired = Some(object("{speed:60}")));
        assert_eq!(station.waiting(), 1);
        station.at = station.at.plus_ms(DAY_MS);
        station.apply("pump", RunCommandTimers);
        assert_eq!(station.waiting(), 0);
    }
    assert_eq!(station.log, ["stop", "start"].repeat(7));
    let twin = station.records[&id("pump")].twin.as_ref().expect("a twin");
    assert_eq!(twin.desired.properties, object("{speed:60}"));
}

#[test]
fn a_history_cutoff_hides_the_failure_that_it_causes_and_stops_the_former_customers_rule() {
    let mut station = Station::new(1, "tank pump");
    station.is_online = false;
    station.raise("tank");
    // The command expires in the same change.
    station.at = station.at.plus_ms(60_000);
    let (if_match, tags) = (Condition::Any, object("{customer:b}"));
    station.apply("pump", SetHistoryCutoff { if_match, tags, children: Vec::new(), topics: None });
    let Records { device, alarms, .. } = &station.records[&id("pump")];
    let start = device.as_ref().expect("a device").own_start();
    let mut failure = alarms.as_ref().expect("alarms")["full:@action"].clone();
    assert!(!start.show_alarm(&mut failure));
    assert_eq!(station.stream.next, start.offset.next(), "only the change of tags follows");

    for (rule, cause, is_at_start, is_former) in [
        ("a@0000000a", Offset::default(), None, true),
        // A timer has fired just before the change of tags.
        ("b@0000000a", start.offset, None, true),
        ("c@0000000b", start.offset, Some(true), false),
        ("d@0000000b", start.offset.next(), None, false),
    ] {
        let text = "Warm: 9.5".to_owned();
        let raise = Raise { plan: None, is_at_start, text, ..station.action() };
        let verdict = Verdict::Raise(Box::new(raise));
        station
            .apply("pump", Decide { rule: rule.to_owned(), origin: Etag::new(2), cause, verdict });
        assert_eq!(station.waiting(), u32::from(!is_former), "{rule}");
        let mut alarm = station.records[&id("pump")].alarms.as_ref().expect("alarms")[rule].clone();
        assert_eq!(alarm.response == Response::Done, !is_former, "{rule}");
        assert!(start.show_alarm(&mut alarm));
        assert_eq!(alarm.text, if is_former { rule } else { "Warm: 9.5" });
    }
}

#[test]
fn the_alarms_of_modules_and_children_follow_the_history_cutoff_above_them() {
    // The history cutoff misses the child and its module, and the last two are newer than it.
    let mut station = Station::new(1, "truck truck~door truck~door/lock");
    station.apply("truck", SetHistoryCutoff::following());
    for new in ["truck/probe", "truck~fan"] {
        station.apply(new, Create { generation: GenerationId::new(1), spec: spec() });
    }
    let (former, later) = (Offset::default(), station.stream.next);
    for name in ["truck~door", "truck~door/lock", "truck/probe", "truck~fan"] {
        let periods = vec![(station.at, station.at)];
        let (severity, text, advice) = (Severity::Low, String::new(), String::new());
        let recorded = Recorded {
            severity,
            text,
            advice,
            has_actions: false,
            periods,
            is_for_scopes: None,
            texts: None,
            evidence: None,
            must_be_seen: None,
        };
        let backlog = Recorded { is_for_scopes: Some(true), ..recorded.clone() };
        let private = Raise { plan: None, command: None, ..station.action() };
        let shared = Raise { is_for_scopes: Some(true), ..private.clone() };
        let raise = |raise: &Raise| Verdict::Raise(Box::new(raise.clone()));
        for (rule, cause, verdict, expected) in [
            ("former", former, raise(&shared), (Some(true), None)),
            ("backlog", former, Verdict::Record(Box::new(backlog)), (Some(true), None)),
            ("private-backlog", later, Verdict::Record(Box::new(recorded)), (None, Some(true))),
            ("private", later, raise(&private), (None, Some(true))),
            ("shared", later, raise(&shared), (None, None)),
        ] {
            let origin = Etag::new(2);
            station.apply(name, Decide { rule: rule.to_owned(), origin, cause, verdict });
            let alarm = &station.records[&id(name)].alarms.as_ref().expect("alarms")[rule];
            assert_eq!((alarm.is_former, alarm.stays_private), expected, "{name}: {rule}");
        }
    }
}

#[test]
fn an_undeleted_module_or_child_catches_up_on_a_history_cutoff() {
    for name in ["truck/probe", "truck~door"] {
        let mut station = Station::new(1, &format!("truck {name}"));
        // The deletion keeps the alarm of a rule that has acted.
        station.raise_with(name, |raise| raise.plan = None);
        station.apply(name, Delete::new(Condition::Any));
        station.apply("truck", SetHistoryCutoff::following());
        let all = station.records[&id(name)].deletions.as_ref().expect("a deletion");
        let (deletion, undeleted) = (Some(all[0].stamp.offset), station.stream.next);
        station.apply(name, Undelete { deletion, replaces: None, isolates: false });
        let Records { device, alarms, .. } = &station.records[&id(name)];
        let start = device.as_ref().expect("a device").own_start();
        assert!(start.offset > undeleted, "the event with its former twin is hidden: {name}");
        assert!(!start.show_alarm(&mut alarms.as_ref().expect("alarms")["full"].clone()), "{name}");
    }
}

#[test]
fn a_history_cutoff_hides_the_rollups_and_alarms_that_a_wrong_clock_has_stamped_with_later_times() {
    let mut station = Station::new(1, "pump");
    let wrong = EARLIEST.plus_ms(365 * 24 * 3_600_000);
    station.at = wrong;
    let raise = Raise { plan: None, command: None, ..station.action() };
    station.decide("pump", Verdict::Raise(Box::new(raise)));
    station.decide("pump", Verdict::Clear);
    station.at = EARLIEST;
    station.apply("pump", RunCommandTimers);
    station.stream.regressions.forget_before(station.stream.next);

    let (if_match, tags) = (Condition::Any, object("{customer:b}"));
    station.apply("pump", SetHistoryCutoff { if_match, tags, children: Vec::new(), topics: None });
    let Records { device, alarms, .. } = &station.records[&id("pump")];
    let start = device.as_ref().expect("a device").own_start();
    assert_eq!(start.at, EARLIEST);
    assert!(start.unmixed_from() > wrong && start.rollups_from() > wrong);
    assert!(!start.show_alarm(&mut alarms.as_ref().expect("alarms")["full"].clone()));
}

#[test]
fn a_history_cutoff_stops_the_relay_batches_and_the_on_clear_that_it_has_overtaken() {
    let decide = |station: &mut Station, cause: Offset, verdict: Verdict| {
        let (rule, origin) = ("a@0000000a".to_owned(), Etag::new(2));
        station.apply("pump", Decide { rule, origin, cause, verdict });
    };
    for is_overtaken in [true, false] {
        let mut station = Station::new(4096, "tank pump");
        let [stop, start] = [station.action(), station.action()].map(|mut action| {
            action.plan.as_mut().expect("a plan").targets = None;
            Box::new(action)
        });
        decide(&mut station, Offset::default(), Verdict::Raise(stop));
        station.raise("tank");
        station.relay();
        station.clear("tank");
        station.raise("tank");
        let (if_match, tags) = (Condition::Any, object("{customer:b}"));
        station
            .apply("pump", SetHistoryCutoff { if_match, tags, children: Vec::new(), topics: None });
        let mark = station.records[&id("pump")].device.as_ref().expect("a device").own_start();

        let (checked, cause) = if is_overtaken {
            (Offset::default(), mark.offset)
        } else {
            (mark.offset, mark.offset.next())
        };
        for (_, relay_batch) in &mut station.outbox {
            relay_batch.action.as_mut().expect("an action").checked_start = Some(checked);
        }
        station.relay();
        decide(&mut station, cause, Verdict::Clear);
        decide(&mut station, cause, Verdict::ActOnClear(start));
        let expected =
            if is_overtaken { "stop, start refused" } else { "stop, start, stop, start" };
        assert_eq!(station.log.join(", "), expected);
    }
}

#[test]
fn a_command_that_expires_in_the_mailbox_raises_an_alarm_unless_it_was_withdrawn() {
    let mut station = Station::new(1, "tank pump");
    station.is_online = false;
    let expire = |station: &mut Station| {
        station.expire();
        station.failure("pump").is_some_and(|text| text.contains("expired in the mailbox"))
    };
    station.raise("tank");
    station.deliver(None);
    assert!(expire(&mut station), "the stop is not confirmed");
    station.clear("tank");
    assert_eq!(station.log, ["stop", "start"], "the pump may have run the stop");
    assert_eq!(station.failure("pump"), None);
    assert!(expire(&mut station), "the start is lost");
    station.raise("tank");
    let command = format!("c{}", station.decisions).parse().expect("a legal id");
    station.apply("pump", CancelCommand { command });
    assert!(!expire(&mut station), "the stop is cancelled");
    assert!(!station.records[&id("pump")].device.as_ref().expect("a device").has_awaited_command());
}

#[test]
fn a_stop_that_the_pump_has_not_run_is_not_followed_by_a_start() {
    type End = fn(&mut Station);
    let ends: [(End, bool); 4] = [
        (|_| {}, false),
        (Station::expire, true),
        // It has expired, but no timer has run yet.
        (|station| station.at = station.at.plus_ms(60_000), true),
        (|station| station.deliver(Some(Settlement::Reject)).expect("a command"), true),
    ];
    for (end, is_reported) in ends {
        for source in ["tank", "pump"] {
            let mut station = Station::new(1, "tank pump");
            station.is_online = false;
            let aim = |raise: &mut Raise| {
                raise.plan.as_mut().expect("a plan").targets.take_if(|_| source == "pump");
            };
            station.raise_with(source, aim);
            end(&mut station);
            station.clear_with(source, aim);
            assert_eq!(station.waiting(), 0, "{source}: {:?}", station.log);
            assert_eq!(station.failure("pump").is_some(), is_reported, "{source}");
        }
    }
}

#[test]
fn a_stop_may_have_run_once_it_was_delivered_unless_its_first_delivery_is_rejected() {
    for (ending, expected) in
        [(FinalStatus::Expired, [true, false, false]), (FinalStatus::Rejected, [true, true, false])]
    {
        assert_eq!([0, 1, 2].map(|deliveries| was_not_run(ending, deliveries)), expected);
    }
    let mut station = Station::new(1, "tank pump");
    station.is_online = false;
    station.raise("tank");
    station.deliver(None);
    station.clear("tank");
    assert_eq!(station.log, ["stop", "start"]);
}

#[test]
fn a_start_follows_if_any_stop_has_reached_the_pump() {
    for (is_online, end) in [(true, "start"), (false, "start skipped")] {
        let mut station = Station::new(1, "a b pump");
        station.is_online = is_online;
        station.raise("a");
        station.is_online = false;
        station.raise("b");
        station.expire();
        station.clear("a");
        station.clear("b");
        assert_eq!(station.log, ["stop", "stop", "start skipped", end]);
    }
}

#[test]
fn a_source_with_a_full_outbox_holds_its_target_and_adds_one_relay_batch() {
    for (is_halted, before) in [(false, 2), (true, 1)] {
        let mut station = Station::new(1, "a b pump");
        station.raise("a");
        station.fill_outbox(1 << 40);
        for _ in 0..3 {
            station.clear("b");
            station.raise_with("b", |raise| {
                raise.is_halted = is_halted;
                raise.at_most.count = 3;
            });
        }
        assert_eq!(station.outbox.len(), 2);
        station.fill_outbox(0);
        station.clear("a");
        assert_eq!(station.log[before..], ["start skipped"]);
        station.clear("b");
        assert_eq!(station.log[before..], ["start skipped", "start"]);
    }
}

#[test]
fn a_source_holds_the_targets_that_its_search_has_found_so_far() {
    let mut station = Station::new(1, "a b pump valve");
    let found = |station: &mut Station, name: &str| {
        let mut raise = Raise { command: None, ..station.action() };
        let targets = raise.plan.as_mut().and_then(|plan| plan.targets.as_mut());
        targets.expect("targets").devices = [DeviceRef::any(id(name))].into();
        Box::new(raise)
    };
    station.raise("a");
    let late = Verdict::RaiseLate(found(&mut station, "valve"), EARLIEST, true);
    station.decide("b", late);
    // A search that begins again may find fewer.
    for name in ["pump", "valve"] {
        let act = Verdict::Act(found(&mut station, name));
        station.decide("b", act);
    }
    station.clear("a");
    let act = Verdict::Act(Box::new(station.action()));
    station.decide("b", act);
    station.clear("b");
    assert_eq!(station.log, ["stop", "start skipped", "stop", "start"]);
}

#[test]
fn an_alarm_from_before_the_rule_had_on_clear_holds_its_target() {
    let mut station = Station::new(1, "a b pump");
    station.raise_with("b", |raise| raise.plan.as_mut().expect("a plan").has_on_clear = false);
    let act = Verdict::Act(Box::new(station.action()));
    station.decide("b", act);
    station.raise("a");
    station.clear("a");
    station.clear("b");
    assert_eq!(station.log, ["stop", "stop", "start skipped", "start"]);
}

#[test]
fn sources_share_the_budget_of_a_target_if_their_rule_has_no_on_clear() {
    let mut station = Station::new(1, "a b c pump");
    for tank in ["a", "b", "c"] {
        station.raise_with(tank, |raise| raise.plan.as_mut().expect("a plan").has_on_clear = false);
    }
    assert_eq!(station.log, ["stop", "stop", "stop refused"]);
    assert!(station.failure("pump").is_some_and(|text| text.contains("budget")));
}

#[test]
fn each_raise_of_a_fleet_reaches_a_target_and_only_its_last_alarm_releases_it() {
    let tanks: Vec<_> = (0..HOLDERS_MAX + 9).map(|number| format!("tank-{number}")).collect();
    let mut station = Station::new(1, &format!("pump {}", tanks.join(" ")));
    for tank in &tanks {
        station.raise(tank);
    }
    assert_eq!(station.failure("pump"), None);
    for tank in &tanks {
        station.clear(tank);
    }
    assert_eq!(station.log.last().map(String::as_str), Some("start"));
    station.log.retain(|it| !it.contains(' '));
    assert_eq!(station.log, [vec!["stop"; tanks.len()], vec!["start"]].concat());
}

#[test]
fn a_target_tells_64_sources_apart_and_counts_each_further_one_once() {
    let mut control = Control::default();
    let mut hold = |holder, latching| {
        control.latch(holder, latching);
        (control.holders.len(), control.more_holders)
    };
    assert_eq!(hold(99, Latching::No), (0, 0));
    assert_eq!((0..64).map(|holder| hold(holder, Latching::Begins)).last(), Some((64, 0)));
    assert_eq!(hold(0, Latching::Begins), (64, 0));
    assert_eq!(hold(64, Latching::Begins), (64, 1));
    assert_eq!(hold(64, Latching::Continues), (64, 1));
    control.release(0).expect_err("others hold it");
    control.latch(64, Latching::Continues);
    assert_eq!((control.holders.len(), control.more_holders), (63, 1), "it is counted already");
}

#[test]
fn a_target_remembers_a_rule_only_for_a_hold_a_budget_or_an_awaited_command() {
    let mut station = Station::new(1, "tank pump");
    let of = |origin| Control { origin: Etag::new(origin), ..Control::default() };
    let controls = vec![
        Control { holders: [1].into(), ..of(2) },
        Control { spent_until: EARLIEST.plus_ms(1), ..of(3) },
        Control { awaited: Some(("other".to_owned(), "c".parse().expect("legal"))), ..of(4) },
        Control { spent_until: EARLIEST, ..of(5) },
        of(6),
    ];
    let pump = station.records.get_mut("pump").and_then(|it| it.device.as_mut());
    pump.expect("a device").controls = Some(controls);
    station.raise("tank");
    let controls = station.records["pump"].device.as_ref().and_then(|it| it.controls.as_ref());
    let origins: Vec<_> = controls.into_iter().flatten().map(|it| it.origin.get()).collect();
    assert_eq!(origins, [2, 3, 4, 1]);
}

#[test]
fn a_source_that_is_deleted_or_not_watched_any_more_releases_without_an_action() {
    let mut station = Station::new(1, "a b c pump");
    for tank in ["a", "b", "c"] {
        station.raise(tank);
    }
    station.apply("a", Delete::new(Condition::Any));
    station.decide("b", Verdict::Withdraw("rule no longer applies".to_owned()));
    station.clear("b");
    assert_eq!(station.log, ["stop"; 3]);
    station.clear("c");
    assert_eq!(station.log[3..], ["start"]);
}

#[test]
fn a_repeated_relay_batch_acts_once_and_an_old_one_expires() {
    let mut station = Station::new(4096, "tank pump");
    station.raise("tank");
    assert!(station.log.is_empty(), "they are in different shards");
    station.relay();
    station.relay();
    station.clear("tank");
    station.at = station.at.plus_ms(9_000);
    station.relay();
    assert_eq!(station.log, ["stop", "start expired"]);
    assert!(station.failure("pump").is_some_and(|text| text.contains("expired")));
}

#[test]
fn a_missing_target_raises_an_alarm_at_the_source() {
    let mut station = Station::new(1, "tank");
    station.raise("tank");
    assert!(station.failure("tank").is_some_and(|text| text.contains("does not exist")));
    assert!(station.log.is_empty());
    station.clear("tank");
    station.apply("pump", Create { generation: GenerationId::new(1), spec: spec() });
    station.raise("tank");
    assert_eq!(station.failure("tank"), None);
}

#[test]
fn an_action_for_a_found_member_does_not_reach_a_new_device_with_its_id() {
    let mut station = Station::new(1, "tank pump");
    let for_generation = |number| {
        move |raise: &mut Raise| {
            let pump = DeviceRef::new(id("pump"), GenerationId::new(number));
            let targets = raise.plan.as_mut().and_then(|plan| plan.targets.as_mut());
            targets.expect("targets").devices = [pump].into();
        }
    };
    station.apply("pump", Delete::new(Condition::Any));
    station.apply("pump", Create { generation: GenerationId::new(2), spec: spec() });
    station.raise_with("tank", for_generation(1));
    assert!(station.failure("tank").is_some_and(|text| text.contains("does not exist")));
    assert!(station.log.is_empty());
    station.clear("tank");
    station.raise_with("tank", for_generation(2));
    assert_eq!(station.log, ["start skipped", "stop"]);
}

#[test]
fn a_raise_that_does_not_act_holds_the_target_and_its_end_starts_it() {
    let raises: [fn(&mut Station); 3] = [
        |station| station.raise_with("b", |raise| raise.is_halted = true),
        |station| station.raise_with("b", |raise| raise.at_most.count = 1),
        |station| {
            let late = Verdict::RaiseLate(Box::new(station.action()), EARLIEST, true);
            station.decide("b", late);
        },
    ];
    for raise in raises {
        let mut station = Station::new(1, "a b pump");
        station.raise("b");
        station.clear("b");
        station.log.clear();
        station.raise("a");
        raise(&mut station);
        station.clear("a");
        assert_eq!(station.log, ["stop", "start skipped"]);
        station.clear("b");
        // Beyond the budget, `onClear` is decided again after its delay.
        station.at = station.at.plus_ms(BUDGET_DELAY_MS);
        station.clear("b");
        assert_eq!(station.log[2..], ["start"]);
    }
}

#[test]
fn a_hold_that_on_clear_has_overtaken_raises_an_alarm_unless_its_raise_acts() {
    type Change = fn(&mut Raise);
    let raises: [(Change, bool); 3] = [
        (|_| {}, true),
        (|raise| raise.is_halted = true, false),
        (|raise| raise.at_most.count = 0, true),
    ];
    for (change, acts) in raises {
        for (is_overtaken, waits) in [(false, false), (false, true), (true, false), (true, true)] {
            let mut station = Station::new(1, "a b pump");
            station.raise("a");
            if is_overtaken {
                station.clear("a");
            }
            let mut raise = Box::new(station.action());
            change(&mut raise);
            if waits {
                station.decide("b", Verdict::RaiseLate(raise.clone(), EARLIEST, true));
                assert_eq!(station.failure("pump"), None, "its action may still follow");
            }
            let is_delayed = !waits && raise.at_most.count == 0;
            if is_delayed {
                station.decide("b", Verdict::Raise(raise.clone()));
                station.at = station.at.plus_ms(BUDGET_DELAY_MS);
            }
            let verdict = if waits || is_delayed { Verdict::Act } else { Verdict::Raise };
            station.decide("b", verdict(raise));
            station.clear("a");
            station.log.retain(|it| !it.contains(' '));
            let is_running = station.log.last().is_some_and(|it| it == "start");
            assert_eq!(is_running, is_overtaken && !acts, "{:?}", station.log);
            assert_eq!(station.failure("pump").is_some(), is_running);
        }
    }
}

#[test]
fn a_hold_after_an_edit_or_a_restore_raises_an_alarm_at_a_target_that_on_clear_has_started() {
    let mut station = Station::new(1, "a b pump");
    station.raise_with("b", |raise| raise.plan.as_mut().expect("a plan").has_on_clear = false);
    station.raise("a");
    station.clear("a");
    let act = Verdict::Act(Box::new(station.action()));
    station.decide("b", act);
    assert!(station.failure("pump").is_some_and(|text| text.contains(WITHHELD)));

    let rule = "full:@action".to_owned();
    station.apply("pump", HandleAlarm { rule, by: "ann".to_owned(), handling: Handling::Clear });
    assert_eq!(station.failure("pump"), None);
    let restore = Restore { at: EARLIEST, stage: Stage::Paused, discards_until: None };
    let step = AdvanceRestore { restore, shards: station.shards, devices: Vec::new() }.into();
    apply_stream(&mut station.stream, &step);
    station.apply("b", FollowRestore { restore });
    assert!(station.failure("pump").is_some_and(|text| text.contains(WITHHELD)));
    assert_eq!(station.log, ["stop", "stop", "start"]);
}

#[test]
fn a_source_whose_search_fails_or_is_overdue_gets_an_alarm() {
    let unknown = |raise: &mut Raise| {
        let targets = raise.plan.as_mut().and_then(|plan| plan.targets.as_mut());
        targets.expect("targets").devices.clear();
        raise.refusal = Some("no answer".to_owned());
    };
    for is_halted in [false, true] {
        let mut station = Station::new(1, "tank pump");
        station.raise_with("tank", |raise| {
            unknown(raise);
            raise.is_halted = is_halted;
        });
        assert!(station.failure("tank").is_some_and(|text| text.contains("no answer")));
    }
    for has_on_clear in [false, true] {
        let mut station = Station::new(1, "tank pump");
        let mut found = Box::new(station.action());
        found.plan.as_mut().expect("a plan").has_on_clear = has_on_clear;
        let mut overdue = found.clone();
        unknown(&mut overdue);
        overdue.command = None;
        station.decide("tank", Verdict::RaiseLate(overdue.clone(), EARLIEST, true));
        station.decide("tank", Verdict::Act(overdue));
        assert!(station.failure("tank").is_some_and(|text| text.contains("no answer")));
        station.decide("tank", Verdict::Act(found));
        assert_eq!(station.log, ["stop"]);
        assert_eq!(station.failure("tank"), None);
    }
}

#[test]
fn a_target_that_its_last_source_leaves_logs_it_and_reports_it_unless_a_person_has_ended_the_rule()
{
    for (reason, is_reported) in
        [(None, true), (Some(crate::alarm::NO_LONGER_APPLIES), true), (Some("rule deleted"), false)]
    {
        let mut station = Station::new(1, "tank pump");
        station.raise("tank");
        match reason {
            Some(reason) => station.decide("tank", Verdict::Withdraw(reason.to_owned())),
            None => station.apply("tank", Delete::new(Condition::Any)),
        }
        let end = if is_reported { "start refused" } else { "start skipped" };
        assert_eq!(station.log, ["stop", end]);
        assert_eq!(station.failure("pump").is_some(), is_reported);
    }
}

#[test]
fn a_refused_raise_is_not_undone_and_the_next_success_clears_its_alarm() {
    let mut station = Station::new(1, "tank pump");
    station.refusal = Some("too low".to_owned());
    station.raise("tank");
    station.refusal = None;
    station.clear("tank");
    assert!(station.failure("pump").is_some_and(|text| text.contains("too low")));
    station.raise_with("tank", |raise| raise.command.as_mut().expect("one").limits.depth_max = 0);
    station.clear("tank");
    assert!(station.failure("pump").is_some_and(|text| text.contains("mailbox")));
    station.at = station.at.plus_ms(60_000);
    station.raise("tank");
    assert_eq!(
        station.log,
        ["stop refused", "start skipped", "stop refused", "start skipped", "stop"]
    );
    assert_eq!(station.failure("pump"), None);
}

#[test]
fn stopped_rules_and_changed_targets_send_nothing_at_the_end() {
    let mut station = Station::new(1, "tank pump valve");
    station.raise("tank");
    station.clear_with("tank", |action| action.is_halted = true);
    assert!(station.failure("tank").is_some_and(|text| text.contains("stopped")));
    station.raise("tank");
    station.clear_with("tank", |action| {
        let targets = action.plan.as_mut().and_then(|plan| plan.targets.as_mut());
        targets.expect("targets").devices = [DeviceRef::any(id("valve"))].into();
    });
    assert_eq!(station.log, ["stop", "start skipped"].repeat(2));
    let valve = station.records[&id("valve")].device.as_ref().expect("a device");
    assert_eq!(valve.mailbox.waiting, 0);
}

#[test]
fn a_patch_on_clear_waits_until_a_restored_hub_is_resumed() {
    let mut station = Station::new(1, "tank pump");
    station.raise("tank");
    for (stage, expected) in [(Stage::Paused, 1), (Stage::Resumed, 2)] {
        let restore = Restore { at: EARLIEST, stage, discards_until: None };
        let step = AdvanceRestore { restore, shards: station.shards, devices: Vec::new() }.into();
        apply_stream(&mut station.stream, &step);
        station.clear_with("tank", |action| action.desired = Some(object("{on:true}")));
        assert_eq!(station.log, ["stop", "start"][..expected]);
    }
}

#[test]
fn on_clear_waits_for_the_holds_of_other_sources_after_a_restore_and_may_be_discarded() {
    for (discards_until, end) in [(None, "start"), (Some(EARLIEST), "start skipped")] {
        let mut station = Station::new(1, "tank pump");
        station.raise("tank");
        for (stage, count) in [(Stage::Paused, 1), (Stage::Resumed, 2)] {
            let restore = Restore { at: EARLIEST, stage, discards_until };
            let step = AdvanceRestore { restore, shards: station.shards, devices: Vec::new() };
            apply_stream(&mut station.stream, &step.into());
            station.clear("tank");
            assert_eq!(station.log, ["stop", end][..count]);
        }
        let is_discarded = station.failure("tank").is_some_and(|text| text.contains("discarded"));
        assert_eq!(is_discarded, discards_until.is_some());
    }
}

#[test]
fn a_renewed_hold_raises_no_alarm_while_its_action_may_still_follow() {
    let mut station = Station::new(1, "tank pump");
    let late = Verdict::RaiseLate(Box::new(station.action()), EARLIEST, true);
    station.decide("tank", late);
    let restore = Restore { at: EARLIEST, stage: Stage::Paused, discards_until: None };
    station.apply("tank", FollowRestore { restore });
    assert_eq!((station.outbox.len(), station.failure("pump")), (2, None));
}

#[test]
fn an_asset_takes_no_action_but_its_alarm_acts_on_devices() {
    let asset = || KeepAsset::Register(GenerationId::new(1), Box::default());
    let mut station = Station::new(1, "tank");
    station.apply("pump", asset());
    station.raise("tank");
    assert!(station.failure("pump").is_some_and(|text| text.contains(NOT_FOR_ASSETS)));
    station.raise_with("pump", |raise| raise.plan = None);
    let alarms = station.records["pump"].alarms.as_ref().expect("alarms");
    assert_eq!(alarms["full"].response, Response::Refused(NOT_FOR_ASSETS.to_owned()));

    let mut station = Station::new(1, "pump");
    station.apply("tank", asset());
    station.raise("tank");
    assert_eq!(station.log, ["stop"]);
}

#[test]
fn the_log_of_a_target_points_to_the_record_of_its_source_which_has_the_trigger() {
    let mut station = Station::new(16, "a pump");
    let (time, offset, readings) = (EARLIEST, Offset::new(1), object("{level:9}"));
    let trigger = Some(Trigger { time, offset, readings, is_for_scopes: None });
    let mut raise = Box::new(Raise { desired: Some(object("{on:1}")), ..station.action() });
    raise.plan.as_mut().expect("a plan").trigger.clone_from(&trigger);
    let (rule, origin, verdict) = ("full".to_owned(), Etag::new(1), Verdict::Raise(raise));
    let Station { records, stream, shards, .. } = &mut station;
    let sent = ActionRecord {
        rule: rule.clone(),
        is_on_clear: false,
        result: ActionResult::Sent,
        command: "c1".parse().ok(),
        cause: None,
        source: None,
        trigger,
    };
    let cause = Some((ShardId::of(&id("a"), *shards), stream.next));
    let done = ActionRecord { result: ActionResult::Done, cause, trigger: None, ..sent.clone() };
    let logged = |record| Item::Event(Event::RuleActed(Box::new(record)));

    let decide = Decide { rule, origin, cause: offset, verdict }.into();
    let source = apply_all(records, stream, &id("a"), &decide, time).remove(0).1;
    assert_eq!(source.appended[0], logged(sent));
    let [BrokerWrite::RelayBatch(_, _, relay_batch)] = &source.broker[..] else {
        panic!("{source:?}")
    };
    assert_eq!(relay_batch.bytes(), 512 + 2 + 8, "with its command and its patch");
    let target =
        apply_all(records, stream, &id("pump"), &relay_batch.clone().into(), time).remove(0).1;
    assert_eq!(target.appended.last(), Some(&logged(done)));
}

#[test]
fn the_alarm_of_a_failed_action_has_advice_and_no_condition() {
    let mut station = Station::new(1, "tank pump");
    station.refusal = Some("too low".to_owned());
    station.raise("tank");
    let alarm = &station.records["pump"].alarms.as_ref().expect("alarms")["full:@action"];
    assert_eq!((alarm.is_active, alarm.cause.next()), (false, station.stream.next));
    assert!(alarm.advice.starts_with("Check the state"));
}

#[test]
fn a_rule_that_ends_before_its_on_clear_releases_the_target() {
    for (reason, end) in
        [(crate::alarm::NO_LONGER_APPLIES, "start refused"), ("rule deleted", "start skipped")]
    {
        let mut station = Station::new(1, "tank pump");
        station.raise("tank");
        station.decide("tank", Verdict::Clear);
        station.decide("tank", Verdict::Withdraw(reason.to_owned()));
        assert_eq!(station.log, ["stop", end]);
    }
}

#[test]
fn the_model_of_the_watched_device_holds_for_on_clear() {
    let mut station = Station::new(1, "pump");
    let on_itself = |raise: &mut Raise| raise.plan.as_mut().expect("a plan").targets = None;
    station.raise_with("pump", on_itself);
    station.clear_with("pump", |action| {
        on_itself(action);
        action.refusal = Some("too low".to_owned());
    });
    assert_eq!(station.log, ["start refused"]);
    assert!(station.failure("pump").is_some_and(|text| text.contains("too low")));
}

#[test]
fn a_target_forgets_a_source_whose_release_a_restore_has_lost() {
    let mut station = Station::new(1, "lost a b pump");
    for tank in ["lost", "a", "b"] {
        station.raise(tank);
    }
    // The copy of its shard is newer than that of the pump's.
    station.records.remove(&id("lost"));
    station.log.clear();
    for stage in [Stage::Paused, Stage::Resumed] {
        let restore = Restore { at: EARLIEST, stage, discards_until: None };
        let step = AdvanceRestore { restore, shards: station.shards, devices: Vec::new() }.into();
        apply_stream(&mut station.stream, &step);
        for device in ["a", "pump", "b"] {
            station.apply(device, FollowRestore { restore });
        }
        station.clear("a");
    }
    station.clear("b");
    assert_eq!(station.log, ["start skipped", "start"]);
}

#[test]
fn a_person_who_clears_an_alarm_starts_no_pump() {
    let mut station = Station::new(1, "tank pump");
    let clear = |rule: &str| HandleAlarm {
        rule: rule.to_owned(),
        by: "ann".to_owned(),
        handling: Handling::Clear,
    };
    station.raise("tank");
    station.apply("tank", clear("full"));
    assert_eq!(station.log, ["stop"]);
    station.refusal = Some("too fast".to_owned());
    station.clear("tank");
    assert_eq!(station.log, ["stop", "start refused"]);
    station.apply("pump", clear("full:@action"));
    assert_eq!((station.failure("pump"), station.log.len()), (None, 2));
}
