//! Tests of the bodies and clocks that devices have.

use std::ops::ControlFlow;

use proptest::prelude::*;
use time::UtcOffset;

use super::*;
use crate::json::render_value;
use crate::query::Path;
use crate::readings::clock::{Zone, candidates, late_since};
use crate::readings::tag_list::TagList;
use crate::readings::{number, visit};

/// 2026-10-25T03:00:00Z. Summer time ended in Europe two hours before.
const NOW: u64 = 1_792_897_200_000;

fn envelope() -> Envelope<'static> {
    Envelope { received: LogTime::new(NOW), ..Envelope::default() }
}

/// Each sample as its age in seconds and its readings.
fn shown(body: impl AsRef<[u8]>, envelope: &Envelope<'_>) -> String {
    let show = |sample: Sample| {
        let age = (NOW.cast_signed() - sample.time.get().cast_signed()) / 1_000;
        let mut words = vec![format!("{age}s")];
        visit(&sample.values, &mut |name, value| {
            words.push(format!("{name}={}", render_value(value)));
            ControlFlow::Continue(())
        });
        words.join(" ")
    };
    of(body.as_ref(), envelope).into_iter().map(show).collect::<Vec<_>>().join("; ")
}

#[test]
fn the_names_of_a_component_begin_with_it() {
    for (component, body, expected) in [
        ("left", r#"[{"ts":1792897100,"t":1},{"t":2}]"#, "100s left.t=1; 0s left.t=2"),
        ("left side", "3", "0s [[left side]].value=3"),
        ("", r#"{"t":4}"#, "0s t=4"),
    ] {
        assert_eq!(shown(body, &Envelope { component: Some(component), ..envelope() }), expected);
    }
}

#[test]
fn the_reception_beside_a_name_gives_its_time_to_samples_without_one() {
    for (body, expected) in [
        (r#"{"time":1792897100,"rssi":-9,"up":{"t":1}}"#, "100s rssi=-9 up.t=1"),
        (
            r#"{"time":1792897100,"rssi":-9,"up":{"ts":1792897000,"t":1}}"#,
            "200s up.t=1; 100s rssi=-9",
        ),
    ] {
        assert_eq!(shown(body, &Envelope { name_levels: Some("1"), ..envelope() }), expected);
    }
}

#[test]
fn each_shape_of_a_body_gives_its_samples() {
    for (body, expected) in [
        (r#"{"t":4.1}"#, "0s t=4.1"),
        (r#"{"ts":1792897100,"t":4.1}"#, "100s t=4.1"),
        (r#"{"ts":1792897100,"values":{"t":4.1}}"#, "100s t=4.1"),
        (r#"{"values":{"t":4.1}}"#, "0s values.t=4.1"),
        (r#"[{"ts":1792897100,"t":1},{"t":2},7]"#, "100s t=1; 0s t=2"),
        (r#"{"battery":80,"samples":[{"ts":1792897100,"t":1}]}"#, "100s t=1; 0s battery=80"),
        (
            r#"{"a":[{"ts":1792897100,"v":1}],"b":[{"ts":1792897150,"v":2}]}"#,
            "100s a.v=1; 50s b.v=2",
        ),
        (r#"{"cells":[{"v":3.3},{"ts":1792897100}]}"#, "0s cells[0].v=3.3 cells[1].ts=1792897100"),
        (r#"{"plan":[{"time":"08:00"}]}"#, r#"0s plan[0].time="08:00""#),
        (r#"{"a":[{"time":true}],"b":[{"ts":null}]}"#, "0s a[0].time=true"),
        ("21.5", "0s value=21.5"),
        ("open", ""),
        ("{}", ""),
    ] {
        assert_eq!(shown(body, &envelope()), expected, "{body}");
    }
}

#[test]
fn every_format_of_a_time_gives_the_same_millisecond() {
    for member in [
        r#""ts":1792897100.123"#,
        r#""TS":"1792897100123""#,
        r#""Time":1792897100123999"#,
        r#""timestamp":1792897100123000000"#,
        r#""ts":1.792897100123e9"#,
        r#""time":"2026-10-25T02:58:20.123456Z""#,
        r#""time":"2026-10-25 04:58:20.123\u002B02:00""#,
        r#""ts":5,"time":"2026-10-24T23:58:20.123-03:00""#,
    ] {
        let body = format!(r#"{{{member},"t":1}}"#);
        let time = of(body.as_bytes(), &envelope())[0].time;
        assert_eq!(time.get(), 1_792_897_100_123, "{body}");
        let bound = late_since(body.as_bytes(), LogTime::new(NOW)).expect(&body);
        assert!(bound <= time, "{body}");
    }
    assert_eq!(late_since(br#"{"ts":1792897190,"serial":12345678901}"#, LogTime::new(NOW)), None);
}

#[test]
fn a_wrong_clock_loses_no_value_and_changes_no_name() {
    let days = |days: u64| NOW - days * 24 * 3_600_000;
    for (ts, is_plausible) in [
        (17, false),
        (2_085_978_496_000, false),
        (days(90), true),
        (days(90) - 1, false),
        (NOW + 300_000, true),
        (NOW + 300_001, false),
    ] {
        let body = format!(r#"{{"samples":[{{"ts":{ts},"values":{{"t":4}}}}]}}"#);
        let age = (NOW.cast_signed() - ts.cast_signed()) / 1_000;
        let expected = if is_plausible { format!("{age}s t=4") } else { format!("0s t=4 ts={ts}") };
        assert_eq!(shown(&body, &envelope()), expected);
        assert!(of(body.as_bytes(), &envelope())[0].claimed.is_some());
    }
}

#[test]
fn the_creation_time_counts_if_the_body_has_none_and_an_import_may_be_old() {
    let created = Envelope { created: Some("2026-10-25T02:00:00Z"), ..envelope() };
    assert_eq!(shown(r#"[{"ts":17},{"ts":1792897100,"t":1}]"#, &created), "3600s ts=17; 100s t=1");
    let import = Envelope { is_import: true, ..envelope() };
    assert_eq!(shown(r#"[{"ts":200000,"values":{"ts":1}}]"#, &import), "1792897000s ts=1");
}

#[test]
fn a_value_that_is_not_json_costs_only_itself() {
    for bad in ["nan", "-nan(ind)", "NaN", "inf", "-Infinity", "ovf", "1e999", "21.", ""] {
        let body = format!(r#"{{"battery":42,"t":{bad}, "say":"a \" nan"}}"#);
        assert_eq!(shown(body, &envelope()), r#"0s battery=42 say="a \" nan""#, "{bad}");
    }
    assert_eq!(shown(b"{\"t\":4,\"u\":\"\xb0C\"}", &envelope()), "0s t=4 u=\"\u{fffd}C\"");
    let mixed = r#"{"a":true,"b":[nan,2],"c":"","d":"\\","e":{},"f":nan}"#;
    assert_eq!(shown(mixed, &envelope()), r#"0s a=true b[1]=2 c="" d="\\""#);
    let text = |text: &str| number(&Value::Text(text.to_owned()));
    assert_eq!(
        ["42.0", "-1e2", "007", "nan", ""].map(text),
        [Some(42.0), Some(-100.0), None, None, None]
    );
}

#[test]
fn each_good_element_of_a_tag_list_is_a_reading_of_its_own_name() {
    let path = |name| Path::parse(name).expect("a legal name").segments;
    let read = |good: Option<&str>, body: &str| {
        let good = good.map(str::to_owned);
        let list = TagList { name: path("id"), value: path("v"), quality: Some(path("q")), good };
        let (time, tag_list) = (TimeField::At(path("t")), Some(Box::new(list)));
        let layout = Layout { time, tag_list, ..Layout::default() }.encode();
        shown(body, &Envelope { layout: Some(&layout), ..envelope() })
    };
    for (body, expected) in [
        (r#"{"values":[{"id":"p","v":3,"q":true,"t":1792897100}]}"#, "100s p=3"),
        (r#"{"ts":1792897100,"d":[{"id":"a","v":1},{"id":"b","v":2}]}"#, "100s a=1 b=2"),
        (r#"[{"id":"a","v":1,"t":1792897100},{"id":"b","v":2}]"#, "100s a=1; 0s b=2"),
        (r#"[{"id":"a","v":1},{"id":"a","v":2}]"#, "0s a=1; 0s a=2"),
        (r#"[{"id":"a.b","v":1,"q":"Good"},{"id":7,"v":2,"q":192}]"#, "0s [[7]]=2 [[a.b]]=1"),
        (r#"[{"id":"a","v":0,"q":false},{"id":"b","q":0},{"id":"c","v":null}]"#, ""),
        (r#"{"id":"a","v":1,"q":"Uncertain"}"#, ""),
        (r#"{"id":"a","v":1}"#, "0s a=1"),
        (r#"[{"id":"a","v":1,"q":null},{"id":"b","v":2,"q":191},{"id":"","v":3}]"#, "0s a=1"),
        (r#"[{"v":1},{"id":7}]"#, "0s v=1; 0s id=7"),
        (r#"{"id":9,"v":2,"d":[{"id":"a","v":1}]}"#, "0s a=1; 0s id=9 v=2"),
    ] {
        assert_eq!(read(None, body), expected, "{body}");
    }
    assert_eq!(read(Some("0"), r#"[{"id":"a","v":1,"q":0},{"id":"b","v":2,"q":192}]"#), "0s a=1");
}

#[test]
fn a_type_names_the_array_and_the_time_and_the_zone_of_the_night_when_summer_time_ends() {
    let path = |name| Path::parse(name).expect("a legal name").segments;
    let offset = |from, hours| (LogTime::new(from), UtcOffset::from_hms(hours, 0, 0).unwrap());
    let layout = Layout {
        array: Some(path("log.rows")),
        time: TimeField::At(path("meta.at")),
        unit: None,
        tag_list: None,
        zone: Zone { offsets: vec![offset(0, 2), offset(NOW - 7_200_000, 1)] },
    };
    let encoded = layout.encode();
    assert_eq!(Layout::decode(&encoded), Some(layout));
    let typed = Envelope { layout: Some(&encoded), ..envelope() };
    let row = |at| format!(r#"{{"meta":{{"at":"2026-10-25 {at}:00"}},"t":1}}"#);
    let rows = ["01:30", "02:00", "02:30", "02:00", "02:30", "03:00"].map(row).join(",");
    let ages = [12_600, 10_800, 9_000, 7_200, 5_400, 3_600].map(|age| format!("{age}s t=1"));
    assert_eq!(shown(format!(r#"{{"log":{{"rows":[{rows}]}}}}"#), &typed), ages.join("; "));

    let received = Layout { time: TimeField::Received, ..Layout::default() }.encode();
    let typed = Envelope { layout: Some(&received), ..envelope() };
    assert_eq!(shown(r#"{"ts":1792897100}"#, &typed), "0s ts=1792897100");
}

#[test]
fn an_array_within_the_repeated_hour_is_of_the_second_pass_if_that_has_just_happened() {
    let offset = |from, hours| (LogTime::new(from), UtcOffset::from_hms(hours, 0, 0).unwrap());
    let zone = Zone { offsets: vec![offset(0, 2), offset(NOW - 7_200_000, 1)] };
    let layout = Layout { zone, ..Layout::default() }.encode();
    // The first pass begins 180 minutes before `NOW`, and the second 120.
    for (received, body, expected) in [
        (160, "[02:10,02:20]", vec![170, 160]),
        (100, "[02:10,02:20]", vec![110, 100]),
        (85, "[02:10,02:20]", vec![110, 100]),
        (84, "[02:10,02:20]", vec![170, 160]),
        (123, "[02:00,02:56]", vec![180, 124]),
        (170, "[02:10,02:10]", vec![170, 170]),
        (0, "[01:50,02:10]", vec![190, 170]),
        (0, "[02:10,01:50]", vec![170, 190]),
        (0, "[02:50,03:10]", vec![70, 50]),
        (0, "[02:00,02:00]", vec![180, 120]),
        (0, r#"{"a":[01:50,02:10],"b":[01:50,02:10]}"#, vec![190, 170, 190, 170]),
    ] {
        let row =
            |body: String, at| body.replace(at, &format!(r#"{{"t":1,"ts":"2026-10-25 {at}:00"}}"#));
        let times = ["01:50", "02:00", "02:10", "02:20", "02:50", "02:56", "03:10"];
        let rows = times.into_iter().fold(body.to_owned(), row);
        let received = LogTime::new(NOW - received * 60_000);
        let all = of(rows.as_bytes(), &Envelope { received, layout: Some(&layout), ..envelope() });
        let ages: Vec<_> = all.iter().map(|it| (NOW - it.time.get()) / 60_000).collect();
        assert_eq!(ages, expected, "{body}");
        assert!(all.iter().all(|it| [it.claimed, it.stated] == [Some(it.time); 2]), "{body}");
    }
}

#[test]
fn each_notation_of_a_time_gives_the_same_microseconds() {
    for microseconds in 0..2_000 {
        let (all, fraction) = ((NOW - 1_000) * 1_000 + microseconds, format!("{microseconds:06}"));
        let date = format!("2026-10-25T02:59:59.{fraction}Z");
        let seconds = format!("{}.{fraction}", NOW / 1_000 - 1);
        let members = [all.to_string(), format!(r#""{all}""#), seconds, format!(r#""{date}""#)];
        let bodies = members.map(|time| (format!(r#"{{"ts":{time},"t":1}}"#), None));
        for (body, created) in bodies.into_iter().chain([("1".to_owned(), Some(&*date))]) {
            let sample = of(body.as_bytes(), &Envelope { created, ..envelope() }).remove(0);
            let found = sample.time.get() * 1_000 + u64::from(sample.detail.microseconds);
            assert_eq!(found, all, "{body}");
        }
    }
}

#[test]
fn the_value_under_the_levels_of_a_name_is_read_like_a_body() {
    for (levels, body, expected) in [
        ("1", r#"{"a":{"ts":1792897100,"t":1}}"#, "100s a.t=1"),
        ("1", r#"{"a":{"b":{"ts":1792897100}}}"#, "0s a.b.ts=1792897100"),
        ("2", r#"{"a":{"b":{"ts":1792897100,"t":1}}}"#, "100s a.b.t=1"),
        ("2", r#"{"a":{"b":{"c":{"ts":1792897100}}}}"#, "0s a.b.c.ts=1792897100"),
        ("2", r#"{"a":{"b":1,"c":2}}"#, "0s a.b=1 a.c=2"),
        ("2", r#"{"a":{"b":1}}"#, "0s a.b=1"),
        ("1", r#"{"a":[{"ts":1792897100,"t":1},{"t":2}]}"#, "100s a.t=1; 0s a.t=2"),
        ("1", r#"{"a":[{"t":1},{"t":2}]}"#, "0s a[0].t=1 a[1].t=2"),
    ] {
        let named = Envelope { name_levels: Some(levels), ..envelope() };
        assert_eq!(shown(body, &named), expected, "{body}");
    }
}

#[test]
fn a_body_without_readings_has_no_sample_and_an_empty_array_is_no_batch() {
    assert!(of(b"null", &envelope()).is_empty());
    assert_eq!(shown(r#"{"a":[],"b":[{"ts":1792897100,"t":1}]}"#, &envelope()), "100s t=1; 0s");
}

#[test]
fn a_sample_keeps_the_time_that_it_claims_and_states_it_if_its_clock_was_set() {
    let (old, hour_ago, ahead) = (1_735_689_600_000, NOW - 3_600_000, NOW + 3_600_000);
    let created = Some("2026-10-25T02:00:00Z");
    for (ts, created, source, claimed, stated, postdated) in [
        (NOW, None, "body", NOW, Some(NOW), None),
        (old, None, "received", old, Some(old), Some(old)),
        (old - 1, None, "received", old - 1, None, None),
        (ahead, None, "received", ahead, Some(ahead), None),
        (old, created, "creation-time", hour_ago, Some(old), Some(old)),
        (17, created, "creation-time", hour_ago, Some(hour_ago), None),
    ] {
        let body = format!(r#"{{"ts":{ts},"t":1}}"#);
        let sample = of(body.as_bytes(), &Envelope { created, ..envelope() }).remove(0);
        let times = [sample.claimed, sample.stated, sample.postdated_from()];
        assert_eq!(times.map(|it| it.map(LogTime::get)), [Some(claimed), stated, postdated]);
        assert_eq!(sample.source.name(), source);
    }
    let ignoring = Layout { time: TimeField::Received, ..Layout::default() }.encode();
    for (layout, stated) in [(None, Some(LogTime::new(hour_ago))), (Some(&*ignoring), None)] {
        assert_eq!(stated_outside(&Envelope { created, layout, ..envelope() }), stated);
    }
    let import = Envelope { is_import: true, ..envelope() };
    assert_eq!(of(br#"[{"ts":5,"t":1}]"#, &import)[0].stated, Some(LogTime::new(5)));
    assert_eq!(["Time", "t"].map(is_time_key), [true, false]);
}

#[test]
fn tags_repeat_their_local_time_until_the_clock_goes_back() {
    let path = |name| Path::parse(name).expect("a legal name").segments;
    let offset = |from, hours| (LogTime::new(from), UtcOffset::from_hms(hours, 0, 0).unwrap());
    let list = TagList { name: path("id"), value: path("v"), quality: None, good: None };
    let zone = Zone { offsets: vec![offset(0, 2), offset(NOW - 7_200_000, 1)] };
    let layout = Layout { zone, tag_list: Some(Box::new(list)), ..Layout::default() }.encode();
    let tag = |(id, at)| format!(r#"{{"id":"{id}","v":1,"ts":"2026-10-25 {at}:00"}}"#);
    let tags = [("a", "02:30"), ("b", "02:30"), ("a", "02:00")].map(tag).join(",");
    let typed = Envelope { layout: Some(&layout), ..envelope() };
    assert_eq!(shown(format!("[{tags}]"), &typed), "9000s a=1 b=1; 7200s a=1");
}

proptest! {
    #[test]
    fn any_text_is_answered(body in r#"[\[\]{}:,"\\ a1é]{0,24}"#) {
        of(body.as_bytes(), &envelope());
        late_since(body.as_bytes(), LogTime::new(NOW));
    }

    /// Replicas of all builds must find the same times.
    #[test]
    fn the_scan_for_times_finds_the_long_words_and_those_with_an_exponent(
        body in "[0-9.:+TZeE x-]{0,60}",
    ) {
        let words = body.split([' ', 'x']);
        let words = words.map(|word| word.trim_start_matches(|it: char| !it.is_ascii_digit()));
        let has_exponent = |word: &str| word.find(['e', 'E']).is_some_and(|at| at + 1 < word.len());
        let expected = words.filter(|word| word.len() >= 10 || has_exponent(word));
        prop_assert!(candidates(body.as_bytes()).eq(expected.map(str::as_bytes)));
    }
}
