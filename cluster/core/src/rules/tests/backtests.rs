//! Tests that a back-test finds the alarms of the live rule, with late samples, holds and outages (decision 99).

use std::collections::VecDeque;
use std::ops::Range;

use super::shard::{Shard, array, sample, seconds};
use crate::alarm::Step;

const DURATIONS: [&str; 2] = ["t > 8 for '60s'", "NOT changed(t, '60s')"];
const HISTORIES: u64 = 100;
/// All timers of a history have expired by this second.
const END: i64 = 10_000;

fn shard(when: &str) -> Shard {
    Shard::new(&format!(r#"{{"when":"{when}"}}"#), "{}")
}

fn raised(shard: &Shard) -> Vec<i64> {
    let own =
        shard.events.iter().filter(|(_, step, it)| *step == Step::Raised && it.rule == "warm");
    own.map(|(.., alarm)| seconds(alarm.raised)).collect()
}

fn tested(shard: &Shard) -> Vec<i64> {
    shard.backtest(0, END).alarms.iter().map(|alarm| seconds(alarm.raised)).collect()
}

#[test]
fn a_hold_or_an_outage_after_a_backlog_hides_none_of_its_alarms() {
    let troubles: [fn(&mut Shard); 2] =
        [|it| it.hold("truck", 1_020), |it| it.add_outage(1_020, 1_050)];
    for trouble in troubles {
        // A rule that lags or replays knows of the trouble when it reads the backlog.
        for is_known_early in [false, true] {
            let mut shard = shard(DURATIONS[0]);
            if is_known_early {
                trouble(&mut shard);
            }
            shard.send(1_000, &array([(100, 9), (180, 1)]));
            if !is_known_early {
                trouble(&mut shard);
            }
            assert_eq!([raised(&shard), tested(&shard)], [[170], [170]]);
        }
    }
}

#[test]
fn a_hold_hides_no_alarm_of_a_backlog_that_comes_after_the_present() {
    let mut shard = shard(DURATIONS[0]);
    shard.send(970, r#"{"t":1}"#);
    for at in (980..=1_000).step_by(2) {
        shard.hold("truck", at);
    }
    shard.send(1_000, &array([(100, 9), (180, 1)]));
    shard.pass(END);
    assert_eq!([raised(&shard), tested(&shard)], [[170], [170]]);
}

#[test]
fn an_outage_hides_no_alarm_of_a_backlog_that_comes_after_the_present() {
    let mut shard = shard(DURATIONS[0]);
    shard.send(10, r#"{"t":9}"#);
    shard.send(400, r#"{"t":1}"#);
    shard.add_outage(465, 495);
    // At the first of these samples, the outage postpones the timer to the second 115. The next is reviewed, without outages.
    shard.send(500, &array([(50, 9), (100, 1)]));
    assert_eq!(tested(&shard), [80]);
}

/// A linear congruential generator, so that each run has the same histories.
struct Random(u64);

impl Random {
    fn pick(&mut self, range: Range<i64>) -> i64 {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        range.start + (self.0 >> 33).cast_signed() % (range.end - range.start)
    }
}

/// A shard that learns of each hold and outage when it begins.
struct Troubled {
    shard: Shard,
    /// The start and the end of each outage. Without an end, it is a heartbeat with a hold.
    troubles: VecDeque<(i64, Option<i64>)>,
}

impl Troubled {
    fn new(when: &str, seed: u64) -> Self {
        let (mut random, mut troubles, mut end) = (Random(!seed), VecDeque::new(), 0);
        for _ in 0..6 {
            let start = end + random.pick(10..300);
            end = start + random.pick(0..50);
            if random.pick(0..3) == 0 {
                troubles.push_back((start, Some(end)));
            } else {
                troubles.extend((start..=end).step_by(2).map(|at| (at, None)));
            }
        }
        Self { shard: shard(when), troubles }
    }

    fn learn(&mut self, until: i64) {
        while let Some((at, end)) = self.troubles.front().copied().filter(|(at, _)| *at <= until) {
            self.troubles.pop_front();
            if let Some(end) = end {
                self.shard.add_outage(at, end);
            } else {
                self.shard.hold("truck", at);
            }
        }
    }

    fn pass(&mut self, until: i64) {
        self.learn(until);
        self.shard.pass(until);
    }

    fn send(&mut self, at: i64, body: &str) {
        self.learn(at);
        self.shard.send(at, body);
    }

    /// Sends a history. Returns the time of each sample, when it was received, and its body.
    fn play(&mut self, seed: u64) -> Vec<(i64, i64, String)> {
        let (mut random, mut messages) = (Random(seed), Vec::new());
        let (mut measured, mut received, mut lag) = (1_i64, 0_i64, 0_i64);
        for _ in 0..16 {
            let t = if random.pick(0..2) == 0 { 1 } else { 9 };
            let body = if random.pick(0..5) == 0 {
                measured = measured.max(received);
                received = measured;
                format!(r#"{{"t":{t}}}"#)
            } else {
                let steady = measured + lag;
                received = received.max(measured + random.pick(-30..150).max(0));
                if received > steady {
                    // If the lag grew past a timer, the live rule would lack a sample that the back-test has (decision 59).
                    self.pass(steady);
                    let due = self.shard.engine.due().map_or(END, seconds);
                    received = received.min(due - 1);
                }
                sample(measured, t)
            };
            self.send(received, &body);
            messages.push((measured, received, body));
            lag = received - measured;
            measured += random.pick(20..130);
        }
        self.pass(END);
        messages
    }
}

#[test]
fn a_rule_its_replay_and_its_backtest_find_the_same_durations() {
    for seed in 0..HISTORIES {
        for when in DURATIONS {
            let [mut live, mut informed] = [(); 2].map(|()| Troubled::new(when, seed));
            informed.learn(END);
            for (_, received, body) in live.play(seed) {
                informed.send(received, &body);
            }
            informed.pass(END);
            let (alarms, found) = (raised(&live.shard), tested(&live.shard));
            assert_eq!(alarms, raised(&informed.shard), "{when}, seed {seed}");
            // A live alarm that is at most a minute late has the time of the log.
            let is_near = alarms.iter().zip(&found).all(|(at, own)| (*own..=own + 60).contains(at));
            assert!(
                alarms.len() == found.len() && is_near,
                "{when}, seed {seed}: {alarms:?} and {found:?}"
            );
        }
    }
}

/// A back-test takes `missing` as if each sample had arrived on time. For `count`, a late sample also shows that it has its own time.
#[test]
fn a_backtest_finds_the_silences_and_counts_of_a_rule_whose_samples_are_on_time() {
    for seed in 0..HISTORIES {
        for when in ["missing(t, '50s')", "count(t, '80s') < 2"] {
            let [mut late, mut on_time] = [(); 2].map(|()| Troubled::new(when, seed));
            for (measured, _, body) in late.play(seed) {
                on_time.send(measured, &body);
            }
            on_time.pass(END);
            let alarms = raised(&on_time.shard);
            assert_eq!(tested(&on_time.shard), alarms, "{when}, seed {seed}");
            if when.starts_with("missing") {
                assert_eq!(tested(&late.shard), alarms, "{when}, seed {seed}");
            }
        }
    }
}
