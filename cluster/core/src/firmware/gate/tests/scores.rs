//! The score of one device for each signal. Times are minutes after the start of the campaign.

use super::fleet::{Device as Past, HOUR, MINUTE};
use crate::alarm::{Alarm, Severity};
use crate::definitions::Campaign;
use crate::device::Device;
use crate::document::Value;
use crate::event::Event;
use crate::firmware::gate::{Observed, Window, observe};
use crate::firmware::tests::samples::campaign;
use crate::ids::{Etag, LogTime, SessionEpoch, Version};
use crate::query::fleet::Row;
use crate::restore::{EARLIEST, Restore, Stage};
use crate::testing::object;
use crate::twin::{Metadata, Twin};

const HOT: &str = "heat > 10";
const CRASHED: &str = "$twin.properties.reported.crashes > 0";

fn at(minute: i64) -> LogTime {
    LogTime::new((100 * HOUR).saturating_add_signed(minute * 60_000))
}

/// A device that was updated in minute 10, and is observed from minute 12.
struct Case {
    campaign: Campaign,
    device: Device,
    twin: Twin,
    window: Window,
    past: Past,
}

impl Case {
    /// It connects and disconnects in turn at these times.
    fn new(changes: &[i64]) -> Self {
        let plan = format!(
            r#"{{"soak": "1h", "gate": {{"readings": {{"heat": "higher"}}, "conditions": ["{HOT}", "{CRASHED}"]}}}}"#
        );
        let (mut campaign, past) = (campaign(&plan, &[]), Past::silent());
        (campaign.state.start, campaign.state.gate_start) = (at(0), at(0));
        let (device, twin) = (past.row().device.clone(), past.row().twin.clone());
        let (start, from, now) = (at(10), at(12), at(72));
        let window =
            Window { start, from, now, was_connected: true, reads_messages: true, draw: 0 };
        let mut case = Self { campaign, device, twin, window, past };
        for (place, minute) in changes.iter().enumerate() {
            case.change(*minute, place % 2 == 0);
        }
        case
    }

    fn change(&mut self, minute: i64, connects: bool) {
        let presence = &mut self.device.presence;
        let epoch = SessionEpoch::new(presence.epoch.get() + u64::from(connects));
        (presence.epoch, presence.changed) = (epoch, Some(at(minute)));
        presence.connected_since = connects.then_some(at(minute));
        let event = if connects {
            Event::Connected { epoch, node: None }
        } else {
            Event::Disconnected { epoch }
        };
        self.past.connections.push((at(minute), event));
    }

    fn sending(mut self, name: &str, values: impl IntoIterator<Item = (i64, i64)>) -> Self {
        for (minute, value) in values {
            let body = Value::Object(object(&format!("{{{name}:{value}}}")));
            self.past.messages.push((at(minute), body));
        }
        self
    }

    fn reporting(mut self, properties: &str, minute: i64) -> Self {
        self.twin.reported.properties = object(properties);
        self.twin.reported.metadata =
            Metadata::of(&object(properties), at(minute), Version::new(2));
        self
    }

    fn observed(&self, now: i64) -> Observed {
        let row = Row { device: &self.device, twin: &self.twin };
        let window = Window { now: at(now), ..self.window };
        let Ok(observed) = observe(&self.campaign, row, window, &self.past);
        observed
    }

    /// To three decimals.
    fn score(&self, signal: &str, now: i64) -> Option<f64> {
        let place = self.campaign.plan.gate.signals.iter().position(|it| it.name() == signal);
        self.observed(now).scores[place.expect("a signal")].map(|it| (it * 1e3).round() / 1e3)
    }

    fn assert_offline_from(&self, minute: i64) {
        assert_eq!(self.score("offline", minute - 1), Some(0.0));
        assert_eq!(self.score("offline", minute), Some(1.0));
    }
}

#[test]
fn reconnects_count_beyond_twice_the_usual_rate_and_without_those_that_the_hub_caused() {
    // It has connected 25 times on the day before, so two connects an hour are allowed.
    for (connects, score) in [(0, 0.0), (1, 1.0), (2, 0.0), (7, 5.0)] {
        let mut case = Case::new(&[]);
        for minute in (-1500..-1480).chain(-1440..-1415).chain(12..12 + connects) {
            case.change(minute, true);
        }
        assert_eq!(case.score("reconnects", 72), Some(score), "{connects}");
    }
    assert_eq!(Case::new(&[]).score("reconnects", 72), None);
    let mut case = Case::new(&[-1, 20, 21, 22, 23, 24, 25]);
    assert_eq!(case.score("reconnects", 72), Some(3.0));
    case.past.restore =
        Some(Restore { at: EARLIEST.plus_ms(HOUR), stage: Stage::Resumed, discards_until: None });
    assert_eq!(case.score("reconnects", 72), Some(3.0), "its epoch has not jumped yet");
    case.device.presence.epoch = SessionEpoch::new(3599);
    case.change(30, true);
    case.change(31, true);
    assert_eq!(case.score("reconnects", 72), Some(2.0));
    case.past.outages.add(at(28)..at(29));
    assert_eq!(case.score("reconnects", 72), Some(1.0));
}

#[test]
fn a_device_that_was_gone_before_its_start_has_no_score_but_offline() {
    let scores = |left| {
        let case = Case::new(&[-100, left]).sending("heat", [(-1, 1), (20, 1)]);
        ["offline", "reconnects", "alarms", "heat", HOT].map(|it| case.score(it, 72).is_some())
    };
    assert_eq!([9, 10].map(scores), [[true, false, false, false, false], [true; 5]]);
}

#[test]
fn alarms_count_after_the_time_for_the_restart() {
    let mut case = Case::new(&[0]);
    for minute in [11, 12, 13] {
        let alarm = Alarm::new("warm", Etag::new(1), Severity::Low, at(minute));
        case.past.alarms.insert(minute.to_string(), alarm);
    }
    assert_eq!(case.score("alarms", 72), Some(2.0));
}

#[test]
fn a_device_is_offline_after_one_and_a_half_times_its_sleep_and_five_minutes() {
    assert_eq!(Case::new(&[-100]).score("offline", 13), Some(0.0));
    let mut connected = Case::new(&[-100, 20]);
    connected.assert_offline_from(25);
    connected.campaign.plan.soak_seconds = 360;
    connected.assert_offline_from(23);
    // It counts as always connected if it was so for half of the time of its first six events.
    Case::new(&[-600, -590, -570, -560, -550, -540, 15, 20]).assert_offline_from(25);
    Case::new(&[-600, -590, -570, -560, -550, -541, 15, 20]).assert_offline_from(55);
    for (left, is_awaited) in [(38, true), (39, true), (40, false)] {
        let mut sleepy = Case::new(&[-200, -199, -139, -138, 37, left]);
        sleepy.window.was_connected = false;
        sleepy.assert_offline_from(left + 95);
        assert_eq!(sleepy.score("offline", 104), None);
        assert_eq!(sleepy.observed(104).is_awaited, is_awaited);
    }
    let sent = [-100, -90, -70, 20].map(|minute| (minute, 1));
    Case::new(&[]).sending("heat", sent).assert_offline_from(55);
}

#[test]
fn a_device_that_is_gone_for_three_days_or_since_before_a_resume_is_not_offline() {
    let gone = |since| Case::new(&[-5000, since]);
    assert_eq!([-4320, -4321].map(|it| gone(it).score("offline", 39)), [Some(1.0), None]);
    let polling = |since| gone(since).reporting("{ddiPollSeconds:600}", 20);
    polling(-4321).assert_offline_from(40);
    assert_eq!(polling(-4320).score("offline", 39), Some(1.0), "polls do not count for it");
    let mut resumed = gone(20);
    resumed.campaign.state.gate_start = at(21);
    assert_eq!(resumed.score("offline", 39), None);
}

#[test]
fn a_reading_is_compared_with_the_day_before_after_a_random_part_of_its_period() {
    let before = || {
        let case =
            Case::new(&[-2000]).sending("heat", [(-1441, 999)]).sending("other", [(-1400, 1)]);
        case.sending("heat", [(-100, 10), (-60, 20)])
    };
    let mut case = before().sending("heat", [(31, 990), (32, 40), (50, 50)]);
    assert_eq!(case.score("heat", 72), Some(345.0));
    case.window.draw = 128;
    assert_eq!(case.score("heat", 72), Some(30.0));
    case.window.reads_messages = false;
    assert_eq!([case.score("heat", 72), case.score(HOT, 72)], [None, None]);
    let early = before().sending("heat", [(12, 20)]);
    assert_eq!([26, 27].map(|now| early.score("heat", now)), [None, Some(5.0)]);
}

#[test]
fn a_trend_is_the_change_per_hour_over_more_than_a_quarter_of_the_window() {
    let case = Case::new(&[-2000]).sending("battery", [(-60, 100), (12, 100), (42, 99), (72, 96)]);
    assert_eq!([251, 252].map(|now| case.score("battery", now)), [Some(4.0), None]);
}

#[test]
fn a_condition_scores_the_share_of_samples_at_the_places_of_a_grid() {
    let mut case =
        Case::new(&[0]).sending("heat", [(12, 20), (20, 20), (21, 5), (22, 5), (23, 20)]);
    case.past.delay_ms = MINUTE;
    assert_eq!(case.score(HOT, 72), Some(0.6));
    case.past.delay_ms += 1;
    assert_eq!(case.score(HOT, 72), Some(0.5), "the first one was measured before the update");
    // Six places, which are 70 minutes apart, have 32 messages each. Of those, 11 are cold.
    let busy = Case::new(&[0]).sending("heat", (0..400).map(|place| (12 + place, place)));
    assert_eq!(busy.score(HOT, 412), Some(0.943));
    let crashed = |reported| Case::new(&[0]).reporting(reported, 20).score(CRASHED, 72);
    assert_eq!(["{crashes:0}", "{crashes:1}"].map(crashed), [Some(0.0), Some(1.0)]);
}
