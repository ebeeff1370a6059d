//! Tests of the planner together with the operations that it plans.

use super::*;
use crate::alarm::{Budget, Handling, Severity};
use crate::event::Event;
use crate::ids::GenerationId;
use crate::message::Item;
use crate::operations::{Create, DeviceChange, HandleAlarm, Raise};
use crate::query::fleet::Row;
use crate::rules::tests::{records, rule};
use crate::shard::{Records, Stream, apply_device};
use crate::testing::spec;

const NORTH: &str = "@site=north";

fn id(text: &str) -> DeviceId {
    text.parse().expect("a legal id")
}

/// The devices `a` to `e` at one site. Three of them are a common cause, and each waits for 30 seconds.
#[derive(Default)]
struct Site {
    rules: Vec<Arc<Definition>>,
    records: BTreeMap<DeviceId, Records>,
    stream: Stream,
    now: LogTime,
    /// All decisions so far.
    planned: Vec<(DeviceId, Decide)>,
    is_partial: bool,
}

impl Site {
    fn new() -> Self {
        let escalation = ("escalation", "{after:1h,to:critical}");
        let rules = vec![rule(&[("when", "x"), ("group", "{by:tags.site}"), escalation])];
        let mut site = Self { rules, ..Self::default() };
        site.each("a b c d e", Create { generation: GenerationId::new(1), spec: spec() });
        site
    }

    /// Applies a change to each device, and answers the steps of alarms.
    fn each(&mut self, devices: &str, change: impl Into<DeviceChange>) -> Vec<String> {
        let (change, mut told) = (change.into(), Vec::new());
        for device in devices.split(' ').map(id) {
            let records = self.records.entry(device.clone()).or_default();
            records.alarms.load_default();
            let applied = apply_device(records, &mut self.stream, &device, &change, self.now);
            applied.outcome.expect("accepted");
            for item in applied.appended {
                if let Item::Event(Event::AlarmChanged { step, alarm }) = item {
                    assert_eq!(alarm.common().and_then(|it| it.unnamed.as_ref()), None);
                    told.push(format!("{device} {} {}", step.name(), alarm.text).trim().to_owned());
                }
            }
        }
        told
    }

    fn decide(&mut self, devices: &str, verdict: Verdict) -> Vec<String> {
        let (rule, origin, cause) = ("warm".to_owned(), Etag::new(1), self.stream.next);
        self.each(devices, Decide { rule, origin, cause, verdict })
    }

    fn fail(&mut self, devices: &str) {
        let raise = Raise {
            severity: Severity::Medium,
            text: String::new(),
            advice: String::new(),
            refusal: None,
            command: None,
            desired: None,
            at_most: Budget { count: 1, per_ms: 1 },
            is_halted: false,
            shelved_until: None,
            plan: None,
            is_at_start: None,
            is_hidden: None,
            is_event: None,
            evidence: None,
            unseen_since: None,
            is_for_scopes: None,
            group: Some(id(NORTH)),
        };
        let told = self.decide(devices, Verdict::Raise(Box::new(raise)));
        assert!(told.iter().all(|told| told.ends_with("suppressed")), "{told:?}");
    }

    /// Why the alarm of the group has ended.
    fn reason(&self) -> &str {
        let alarms = self.records[&id(NORTH)].alarms.as_ref().expect("loaded");
        &alarms["warm"].cleared.as_ref().expect("cleared").text
    }

    fn survey(&self) -> Survey {
        let mut survey = Survey::default();
        for (device, records) in &self.records {
            for (_, alarm) in records.alarms.iter().flatten() {
                survey.add(device.clone(), alarm.clone());
            }
        }
        if self.is_partial {
            survey.lacks(|_| false);
        }
        survey
    }

    /// One round at this second. All earlier decisions come again, as from former leaders.
    fn at(&mut self, second: u64) -> String {
        self.now = LogTime::new(second * 1000);
        self.planned.extend(plan(&self.survey(), &self.rules, self.now));
        let all = self.planned.clone().into_iter();
        let told = all.flat_map(|(device, decide)| self.each(device.as_str(), decide));
        told.collect::<Vec<_>>().join(", ")
    }
}

#[test]
fn a_site_that_is_down_is_one_alarm_and_a_device_that_stays_down_is_another() {
    let mut site = Site::new();
    site.fail("a b");
    assert_eq!(site.at(10), "");
    site.fail("c d");
    assert_eq!(site.at(11), "@site=north raised 4 devices");
    site.fail("e");
    assert_eq!(site.at(100), "@site=north updated 5 devices");
    assert_eq!(site.at(200), "");
    let alarm = &site.records[&id("@site=north")].alarms.as_ref().expect("alarms")["warm"];
    assert_eq!(alarm.evidence.as_ref().map(|it| it.condition.as_str()), Some("x"));
    site.decide("a b c", Verdict::Clear);
    assert_eq!(site.at(201), "@site=north cleared 5 devices");
    site.decide("d", Verdict::Clear);
    assert_eq!([230, 231, 232].map(|second| site.at(second)), ["", "e raised", ""]);
    site.decide("e", Verdict::Clear);
    site.fail("c d e");
    assert_eq!(site.at(233), "@site=north raised 3 devices");
}

#[test]
fn devices_that_fail_one_by_one_have_their_own_alarms() {
    let mut site = Site::new();
    for (device, second) in [("a", 30), ("b", 60), ("c", 90)] {
        site.fail(device);
        assert_eq!(site.at(second - 1), "");
        assert_eq!(site.at(second), format!("{device} raised"));
    }
}

fn down() -> Site {
    let mut site = Site::new();
    site.fail("a b c");
    assert_eq!(site.at(1), "@site=north raised 3 devices");
    site
}

#[test]
fn only_the_common_alarm_tells_of_an_escalation() {
    let mut site = down();
    assert_eq!(site.decide("a b c", Verdict::Escalate(Severity::Critical)), [""; 0]);
    let told = [3600, 3601, 3602].map(|second| site.at(second));
    assert_eq!(told, ["", "@site=north escalated 3 devices", ""]);
}

#[test]
fn a_common_alarm_that_a_person_has_cleared_hides_nothing() {
    let mut site = down();
    let (rule, by) = ("warm".to_owned(), "ann".to_owned());
    site.each(NORTH, HandleAlarm { rule, by, handling: Handling::Clear });
    let told = [2, 31, 32].map(|second| site.at(second));
    assert_eq!(told, ["", "a raised, b raised, c raised", ""]);
}

#[test]
fn a_shard_that_does_not_answer_ends_no_alarm() {
    let mut site = down();
    site.records.remove(&id("a"));
    site.is_partial = true;
    assert_eq!(site.at(100), "");
}

#[test]
fn a_survey_is_settled_when_it_is_whole_and_has_no_held_or_common_alarm() {
    let mut site = Site::new();
    site.fail("a b c");
    assert!(!site.survey().is_settled());
    for (is_lost, planned) in [(false, 1), (true, 0)] {
        let mut survey = site.survey();
        survey.lacks(|_| is_lost);
        assert_eq!(
            (plan(&survey, &site.rules, site.now).len(), survey.is_settled()),
            (planned, false)
        );
    }
    site.at(1);
    site.decide("a b c", Verdict::Clear);
    assert!(!site.survey().is_settled());
    site.at(2);
    assert!(site.survey().is_settled());
}

#[test]
fn an_alarm_from_more_than_ten_minutes_ahead_does_not_wait() {
    let mut site = Site::new();
    site.at(1_000);
    site.fail("a");
    assert_eq!([400, 399].map(|second| site.at(second)), ["", "a raised"]);
}

#[test]
fn a_common_alarm_does_not_end_for_a_reason_from_before_it() {
    let mut site = Site::new();
    site.fail("a b c d");
    site.decide("d", Verdict::Withdraw("retagged".to_owned()));
    assert_eq!(site.at(1), "@site=north raised 3 devices");
    site.rules = vec![rule(&[("when", "x"), ("group", "{by:tags.site,atLeast:4}")])];
    assert_eq!(site.at(2), "@site=north cleared 3 devices");
    assert_eq!(site.reason(), "");
}

#[test]
fn a_common_alarm_ends_with_the_groups_of_its_rule() {
    let ungrouped = vec![rule(&[("when", "x")])];
    let released = "a raised, b raised, c raised";
    for (rules, reason, then) in
        [(vec![], "rule deleted", ""), (ungrouped, "rule no longer applies", released)]
    {
        let mut site = Site { rules, ..down() };
        assert_eq!([2, 3].map(|second| site.at(second)), ["@site=north cleared 3 devices", then]);
        assert_eq!(site.reason(), reason);
    }
}

#[test]
fn a_common_alarm_ends_for_the_reason_of_its_last_device() {
    let withdraw = Verdict::Withdraw("retagged".to_owned());
    for (first, last, reason) in
        [(Verdict::Clear, withdraw.clone(), "retagged"), (withdraw, Verdict::Clear, "")]
    {
        let mut site = down();
        site.fail("d");
        site.decide("a", first);
        site.at(2);
        site.decide("b", last);
        assert_eq!(site.at(3), "@site=north cleared 3 devices");
        assert_eq!(site.reason(), reason);
    }
}

#[test]
fn a_common_alarm_that_ends_by_a_deletion_is_no_all_clear() {
    let mut site = down();
    site.fail("d");
    site.decide("a", Verdict::Clear);
    site.at(2);
    site.records.remove(&id("b"));
    assert_eq!(site.at(3), "@site=north cleared 3 devices");
    assert_eq!(site.reason(), "device removed");
}

#[test]
fn a_common_alarm_notices_the_deletion_of_a_device_that_it_does_not_name() {
    for (is_deleted, reason) in [(true, "device removed"), (false, "")] {
        let rules = vec![rule(&[("when", "x"), ("group", "{by:tags.site,atLeast:11}")])];
        let mut site = Site { rules, ..Site::new() };
        site.each("f g h i j k", Create { generation: GenerationId::new(1), spec: spec() });
        site.fail("a b c d e f g h i j k");
        assert_eq!(site.at(1), "@site=north raised 11 devices");
        if is_deleted {
            site.records.remove(&id("k"));
        } else {
            site.decide("k", Verdict::Clear);
        }
        assert_eq!(site.at(2), "@site=north cleared 11 devices");
        assert_eq!(site.reason(), reason);
    }
}

/// Eleven devices are a common cause. `a` to `l` were down, and `a` has recovered.
fn large_site() -> Site {
    let rules = vec![rule(&[("when", "x"), ("group", "{by:tags.site,atLeast:11}")])];
    let mut site = Site { rules, ..Site::new() };
    site.each("f g h i j k l m", Create { generation: GenerationId::new(1), spec: spec() });
    site.fail("a b c d e f g h i j k l");
    assert_eq!(site.at(1), "@site=north raised 12 devices");
    site.decide("a", Verdict::Clear);
    assert_eq!(site.at(2), "@site=north updated 11 devices");
    site
}

#[test]
fn an_earlier_recovery_neither_hides_nor_feigns_a_deletion_in_a_large_group() {
    for (deleted, reason) in [("l", "device removed"), ("a", "")] {
        let mut site = large_site();
        site.decide("b", Verdict::Clear);
        site.records.remove(&id(deleted));
        assert_eq!(site.at(3), "@site=north cleared 11 devices");
        assert_eq!(site.reason(), reason);
    }
}

#[test]
fn a_group_that_is_too_large_for_its_hashes_ends_without_claiming_a_recovery() {
    for (count, reason) in [(100_010, "device removed"), (100_011, TOO_MANY)] {
        // The devices with these numbers have copies of the alarm of `a`.
        let round = |site: &mut Site, numbers: std::ops::Range<u32>| {
            let (mut survey, records) = (site.survey(), &site.records[&id("a")]);
            let alarm = &records.alarms.as_ref().expect("loaded")["warm"];
            numbers.for_each(|number| survey.add(id(&format!("z{number:06}")), alarm.clone()));
            let (group, decide) = plan(&survey, &site.rules, site.now).remove(0);
            site.each(group.as_str(), decide)
        };
        let mut site = Site::new();
        site.fail("a");
        assert_eq!(round(&mut site, 1..count), [format!("@site=north raised {count} devices")]);
        site.decide("a", Verdict::Clear);
        // The last device is deleted, and an earlier recovery makes up for it.
        round(&mut site, 0..count - 1);
        assert_eq!(site.reason(), reason);
    }
}

#[test]
fn a_common_alarm_follows_an_exchange_of_devices_that_it_does_not_name() {
    let mut site = large_site();
    site.decide("l", Verdict::Clear);
    site.fail("m");
    assert_eq!([3, 4].map(|second| site.at(second)), ["@site=north updated 11 devices", ""]);
    site.records.remove(&id("m"));
    assert_eq!(site.at(5), "@site=north cleared 11 devices");
    assert_eq!(site.reason(), "device removed");
}

#[test]
fn a_group_is_named_by_any_text_or_integer() {
    let definition = rule(&[("when", "x"), ("group", "{by:tags.site}")]);
    let by = terms(&definition, &id(NORTH)).expect("it has groups").by;
    for (tags, name) in [
        ("{site:Köln/2}", Some("@site=K%C3%B6ln%2F2")),
        ("{site:7}", Some("@site=7")),
        ("{}", None),
    ] {
        let (device, twin) = records("a", tags);
        assert_eq!(by.of(Row { device: &device, twin: &twin }), name.map(id));
    }
}
