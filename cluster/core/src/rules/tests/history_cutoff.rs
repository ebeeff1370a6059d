//! A rule that scopes can read sees nothing from before a history cutoff. Times are seconds.

use super::shard::{Shard, array, sample, time};
use crate::alarm::Alarm;
use crate::ids::{DeviceId, Offset};
use crate::message::Source;
use crate::query::Datum;
use crate::query::routing::Message;
use crate::readings::samples::{self, Envelope};
use crate::rules::{Engine, Item};

/// Further members of the rule, and whether it then sees the hidden past.
const OWNERS: [(&str, bool); 2] = [("", true), (r#","shared":true"#, false)];

fn shard(when: &str, owner: &str) -> Shard {
    Shard::new(&format!(r#"{{"when":"{when}"{owner}}}"#), "{}")
}

#[test]
fn a_window_loses_the_hidden_samples_even_under_a_new_leader() {
    for (owner, sees_past) in OWNERS {
        for (earlier, late) in [(9, 2), (2, 9)] {
            for (saves, fails) in [(false, false), (false, true), (true, true)] {
                let mut shard = shard("max(t, '10m') > 8 AND t = 1", owner);
                shard.send(10, &sample(10, earlier));
                if saves {
                    shard.save();
                }
                shard.set_history_cutoff(20);
                shard.send(25, &sample(15, late));
                if fails {
                    shard.fail_over();
                }
                shard.send(30, &sample(30, 1));
                let case = format!("{owner} {earlier} {saves} {fails}");
                assert_eq!(shard.alarm().is_some(), sees_past, "{case}");
                shard.send(31, &sample(31, 9));
                shard.send(32, &sample(32, 1));
                assert!(shard.alarm().is_some_and(Alarm::is_open), "{case}");
            }
        }
    }
}

#[test]
fn a_backlog_from_the_hidden_past_records_no_alarm() {
    for (owner, sees_past) in OWNERS {
        let mut shard = shard("t > 8", owner);
        shard.send(0, &sample(0, 1));
        shard.set_history_cutoff(1_000);
        shard.send(1_100, &sample(1_100, 1));
        shard.send(1_101, &array([(100, 9), (200, 1), (1_010, 1)]));
        shard.pass(2_000);
        assert_eq!(shard.alarm().is_some(), sees_past, "{owner}");
    }
}

#[test]
fn a_wrong_time_of_the_cluster_shows_no_hidden_sample_and_hides_no_new_one() {
    const LONG: i64 = 100 * 86_400;
    for (owner, sees_past) in OWNERS {
        for now in [995, -3_600, LONG] {
            for new in [sample(1_001, 9), r#"{"t":9}"#.to_owned(), r#"{"ts":17,"t":9}"#.to_owned()]
            {
                let mut shard = shard("t > 8", owner);
                shard.send(0, r#"{"u":1}"#);
                shard.set_history_cutoff(1_000);
                shard.send(now, &sample(990, 9));
                assert_eq!(shard.alarm().is_some(), sees_past, "{owner} {now}");
                shard.send(now + 1, &format!("[{new},{}]", sample(-LONG, 9)));
                assert!(shard.alarm().is_some(), "{owner} {now} {new}");
            }
        }
    }
}

#[test]
fn a_rule_that_reads_only_properties_skips_a_message_with_a_hidden_time() {
    let truck: DeviceId = "truck".parse().expect("a legal id");
    let properties = [("level".to_owned(), "high".to_owned())].into();
    let system = &|_| Datum::Undefined;
    let message = &Message { properties, system, body: None, twin: None };
    let envelope = Envelope { received: time(1_001), ..Envelope::default() };
    let mixed = samples::of(array([(990, 1), (1_001, 1)]).as_bytes(), &envelope);
    for (owner, sees_past) in OWNERS {
        for (part, stated, is_hidden) in
            [(0..2, None, true), (1..2, None, false), (0..0, Some(time(990)), true)]
        {
            let mut shard = shard("$properties.level = 'high'", owner);
            shard.send(0, r#"{"u":1}"#);
            shard.set_history_cutoff(1_000);
            shard.pass(1_001);
            // A rule that acts needs the times in the body anyway.
            let rule =
                super::defined(1, &format!(r#"{{"when":"$properties.level = 'high'"{owner}}}"#));
            let mut alarming = self::shard("u > 1", owner);
            alarming.send(0, r#"{"u":1}"#);
            alarming.engine = Engine::new([rule], false, |_, _| None);
            alarming.set_history_cutoff(1_000);
            assert_eq!(alarming.engine.needs(&truck, Source::Telemetry).body, !sees_past);
            let case = format!("{owner} {part:?}");
            let item = Item { source: Source::Telemetry, message, samples: &mixed[part], stated };
            let decided = shard.engine.take(&truck, item, time(1_001), Offset::new(1));
            assert_eq!(decided.is_empty(), is_hidden && !sees_past, "{case}");
        }
    }
}

#[test]
fn a_silence_without_an_alarm_counts_from_the_history_cutoff() {
    for (owner, sees_past) in OWNERS {
        let mut shard = shard("missing(t, '50s')", owner);
        shard.send(10, r#"{"t":1}"#);
        shard.set_history_cutoff(40);
        assert_eq!(shard.engine.due(), Some(time(if sees_past { 70 } else { 100 })));
    }
}

#[test]
fn an_alarm_lasts_across_a_history_cutoff() {
    for when in ["t > 8 for '5s'", "missing(u, '5s')"] {
        let mut shard = shard(when, OWNERS[1].0);
        shard.send(1, r#"{"t":9,"u":1}"#);
        shard.send(10, r#"{"t":9}"#);
        shard.set_history_cutoff(20);
        shard.send(21, r#"{"t":9}"#);
        shard.pass(60);
        assert!(shard.alarm().is_some_and(Alarm::is_open) && shard.actions() == 1, "{when}");
    }
}
