//! The formulas of a device type, and the keys that make it the type of an asset.
//!
//! ```json
//! {"every": "10s", "staleAfter": "5m", "readings": {"power": {"formula": "SUM(meters.power)", "atLeast": "80%"}}}
//! ```

use std::sync::Arc;

use super::{Define as _, DeviceType, Members, violation};
use crate::document::{Object, Value, Violation};
use crate::query::formula::{Formulas, Written};
use crate::query::{Path, Segment, formula_check};

/// Each sample runs all formulas, and each message carries their names.
const FORMULAS_MAX: usize = 32;
const FORMULA_BYTES_MAX: usize = 512;
/// Nodes keep their values in memory for each device.
const FORMULA_TAGS_MAX: usize = 16;
const NAME_BYTES_MAX: usize = 64;
const STALE_AFTER_S: u32 = 300;
const DAY_S: u32 = 86_400;

/// When and how the readings of an asset are computed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AssetType {
    pub every_ms: u64,
    /// How long the last value of a member counts.
    pub stale_after_ms: u64,
    pub formulas: Arc<Formulas>,
}

impl DeviceType {
    /// Those of one sample, or those of an asset.
    pub fn any_formulas(&self) -> Option<&Formulas> {
        self.formulas.as_deref().or(self.asset.as_ref().map(|it| &*it.formulas))
    }

    /// The checks before a proposal, which a stored type need not pass. A document that cannot be read passes.
    pub fn check_formulas(document: &Object) -> Result<(), Violation> {
        let kind = Self::read(document).ok();
        let Some(formulas) = kind.as_ref().and_then(Self::any_formulas) else { return Ok(()) };
        if formulas.tags().len() > FORMULA_TAGS_MAX {
            let problem = format!("use at most {FORMULA_TAGS_MAX} tags in all formulas");
            return Err(violation("readings", problem));
        }
        formulas.written().iter().try_for_each(|Written { name, text, .. }| {
            let key = format!("readings.{}.formula", Segment::written(name));
            formula_check::check(text).map_err(|problem| violation(&key, problem))
        })
    }
}

/// Returns the formulas of one sample, or else what an asset computes. `members`: those of `document`.
pub(super) fn read(
    document: &Object,
    members: &mut Members<'_>,
) -> Result<(Option<Arc<Formulas>>, Option<AssetType>), Violation> {
    let every = members.duration("every", 0, 1..=DAY_S)?;
    let stale_after = members.duration("staleAfter", 0, 1..=7 * DAY_S)?;
    if every == 0 && stale_after > 0 {
        return Err(violation("staleAfter", "only the type of an asset has it: add every"));
    }
    let (mut keys, mut all) = (Vec::new(), Vec::<Written>::new());
    for (name, reading) in Members::given(document).object("readings")?.into_iter().flatten() {
        let (key, Value::Object(reading)) = (format!("readings.{name}"), reading) else { continue };
        let Some(formula) = written(name, reading).map_err(|it| it.under(&key))? else { continue };
        if all.iter().any(|other| other.name == formula.name) {
            return Err(violation(&key, "this reading has a formula already: remove one"));
        }
        if all.len() == FORMULAS_MAX {
            return Err(violation("readings", format!("use at most {FORMULAS_MAX} formulas")));
        }
        keys.push(format!("{key}.formula"));
        all.push(formula);
    }
    let formulas = Formulas::parse(all, every > 0);
    let formulas = Arc::new(formulas.map_err(|(place, it)| violation(&keys[place], it))?);
    if every == 0 {
        return Ok(((!keys.is_empty()).then_some(formulas), None));
    }
    let stale_after = if stale_after == 0 { STALE_AFTER_S } else { stale_after };
    let [every_ms, stale_after_ms] = [every, stale_after].map(|it| u64::from(it) * 1_000);
    Ok((None, Some(AssetType { every_ms, stale_after_ms, formulas })))
}

fn written(name: &str, reading: &Object) -> Result<Option<Written>, Violation> {
    let mut members = Members::given(reading);
    let at_least = members.text("atLeast")?.map(|text| {
        let percent = text.strip_suffix('%').and_then(|digits| digits.parse::<u8>().ok());
        let percent = percent.filter(|percent| (1..=100).contains(percent));
        percent.ok_or_else(|| violation("atLeast", "use a share from 1% to 100%"))
    });
    let at_least = at_least.transpose()?;
    let Some(text) = members.text("formula")? else {
        return at_least.map_or(Ok(None), |_| Err(violation("atLeast", "add a formula")));
    };
    if text.len() > FORMULA_BYTES_MAX {
        return Err(violation("formula", format!("use at most {FORMULA_BYTES_MAX} bytes")));
    }
    let path = Path::parse(name).map(|path| path.segments).unwrap_or_default();
    match &path[..] {
        [Segment::Member(name)] if (1..=NAME_BYTES_MAX).contains(&name.len()) => {
            Ok(Some(Written { name: name.clone(), text: text.to_owned(), at_least }))
        }
        _ => {
            let problem =
                format!("give its reading a name of one level and at most {NAME_BYTES_MAX} bytes");
            Err(violation("formula", problem))
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::definitions::Kind;
    use crate::definitions::fixtures::{LEGAL, assert_paths};
    use crate::ids::LogTime;
    use crate::json::{parse_object, render_value};
    use crate::readings::clock::{AHEAD_MS_MAX, BEHIND_MS_MAX};
    use crate::readings::computed;
    use crate::readings::samples::{self, Envelope, Sample};

    const NOW: LogTime = LogTime::new(1_800_000_000_000);

    fn typed(document: &serde_json::Value) -> Result<DeviceType, Violation> {
        DeviceType::read(&parse_object(document.to_string().as_bytes()).expect("it is JSON"))
    }

    /// The samples of a body that a node receives now, and that gets this time in the log.
    fn stored(readings: &serde_json::Value, body: &str, received: LogTime) -> Vec<Sample> {
        let found = typed(&json!({ "readings": readings })).expect("it is valid");
        let (formulas, mut room_bytes) = (found.formulas.expect("it has some"), 1_000);
        let at_node = Envelope { received: NOW, ..Envelope::default() };
        let (property, _) =
            computed::encode(&formulas, &[], body.as_bytes(), &at_node, &mut room_bytes);
        let property = property.unwrap_or_default();
        let envelope = Envelope { received, divided: computed::divided(&property), ..at_node };
        let mut all = samples::of(body.as_bytes(), &envelope);
        computed::add(&property, &mut all);
        all
    }

    fn computed(readings: &serde_json::Value, body: &str) -> Vec<String> {
        stored(readings, body, NOW).iter().map(|sample| render_value(&sample.values)).collect()
    }

    #[test]
    fn a_time_at_the_edge_of_the_plausible_ones_costs_no_result() {
        let (readings, received) = (json!({"a": {"formula": "x * 2"}}), NOW.plus_ms(5));
        for edge in [NOW.minus_ms(BEHIND_MS_MAX), NOW.plus_ms(AHEAD_MS_MAX + 1)] {
            // The first element is a sample only while its time is not plausible.
            let body = json!([{"ts": edge.get()}, {"ts": edge.get(), "x": 1}, {"x": 2}]);
            let all = stored(&readings, &body.to_string(), received);
            let path = [Segment::Member("a".to_owned())];
            let results = all.iter().filter_map(|it| crate::readings::find(&it.values, &path));
            assert_eq!(results.map(render_value).collect::<Vec<_>>(), ["2", "4"]);
            assert!(all.iter().all(|sample| sample.time == received));
        }
    }

    #[test]
    fn a_flat_body_has_the_same_results_as_an_element_of_an_array() {
        let plain =
            json!({"a": {"formula": "x"}, "b": {"formula": "a / 3"}, "c": {"formula": "x.y"}});
        let timed = json!({"a": {"formula": "x"}, "b": {"formula": "ts"}});
        let long = [format!("0.{}", "1".repeat(127)), format!(r#""{}""#, "ü".repeat(128))];
        let values = r#"1 -0 21.50 1e-7 1e300 1e999 9007199254740993 true false null nan "12.5" "on" "\n" 1,"x":2 0,"b":9"#;
        for value in values.split(' ').chain(long.iter().map(String::as_str)) {
            let body = format!(r#"{{"ts":{}, "x": {value} }}"#, NOW.get());
            for readings in [&plain, &timed] {
                let expected = computed(readings, &format!("[{body}]"));
                assert_eq!((computed(readings, &body), expected.len()), (expected.clone(), 1));
            }
        }
    }

    #[test]
    fn each_sample_gets_its_own_results_and_a_device_cannot_forge_one() {
        let readings = json!({"a": {"formula": "b * 2"}, "b": {"formula": "8 / x"}});
        let body = r#"[{"x":4,"a":9}, {"x":0,"b":9}, {"a":9}, {"y":1}, {"x":"16"}]"#;
        let expected = [
            r#"{"a":4,"b":2,"x":4}"#,
            r#"{"x":0}"#,
            r#"{"a":null}"#,
            r#"{"y":1}"#,
            r#"{"a":1,"b":0.5,"x":"16"}"#,
        ];
        assert_eq!(computed(&readings, body), expected);
    }

    #[test]
    fn the_messages_of_a_batch_share_their_room_and_those_without_are_counted() {
        let found = typed(&json!({"readings": {"a": {"formula": "x"}, "b": {"formula": "x"}}}));
        let formulas = found.expect("it is valid").formulas.expect("it has some");
        let mut room_bytes = 34;
        for (body, property, left) in [
            (r#"{"x":0.5}"#, r#"[["a","b"],[0.5,0.5]]"#, 0),
            (r#"[{"x":1}, {"x":2,"b":9}]"#, r#"[0,["a","b"],[1,1]]"#, 1),
            (r#"[{"x":1}, {"x":2,"b":9}]"#, r#"[["b"]]"#, 2),
        ] {
            let found = computed::encode(
                &formulas,
                &[],
                body.as_bytes(),
                &Envelope::default(),
                &mut room_bytes,
            );
            assert_eq!(found, (Some(property.to_owned()), left));
        }
    }

    #[test]
    fn formulas_have_the_usual_functions() {
        for (formula, result) in [
            ("MIN(x, 2) + MAX(x, 1, 5)", "7"),
            ("ROUND(x / 7, 2)", "0.43"),
            ("ROUND([[x]] / 2) + LN(1) + LOG10(100)", "4"),
            ("IF(x > 2, 'high', 1 / 0)", r#""high""#),
        ] {
            let found = computed(&json!({"r": {"formula": formula}}), r#"{"x":3}"#);
            assert_eq!(found, [format!(r#"{{"r":{result},"x":3}}"#)], "{formula}");
        }
    }

    #[test]
    fn a_wrong_formula_is_refused_with_advice() {
        for (every, formula, problem) in [
            (None, "a + 1", "a cycle among a, b"),
            (None, "b", "a cycle among a, b"),
            (None, "ma-4", "spaces around a minus"),
            (None, "SUM(meters.power)", "the key every"),
            (Some("10s"), "power", "a reading of an input"),
            (Some("10s"), "SUM(MAX(meters.power))", "write SUM(INPUT.reading)"),
        ] {
            let readings = json!({"a": {"formula": formula}, "b": {"formula": "a"}});
            let wrong = typed(&json!({"every": every, "readings": readings})).expect_err(formula);
            assert_eq!(wrong.path, "readings.a.formula");
            assert!(wrong.problem.contains(problem), "{formula}: {}", wrong.problem);
        }
    }

    #[test]
    fn a_missing_member_gives_a_gap_and_never_a_zero() {
        let readings = json!({
            "a": {"formula": "SUM(m.p)"}, "b": {"formula": "AVG(m.p)", "atLeast": "50%"},
            "c": {"formula": "COUNT(m.p)"}, "d": {"formula": "m.p + a"},
        });
        let found = typed(&json!({"every": "10s", "readings": readings})).expect("it is valid");
        let asset = found.asset.expect("it has every");
        assert_eq!((asset.stale_after_ms, asset.formulas.needs().len()), (300_000, 1));
        let values = |all: &[Option<i64>]| -> Vec<_> {
            all.iter().map(|it| it.map(Value::Integer)).collect()
        };
        let check = |members: &[Option<i64>], expected: &[Option<i64>]| {
            assert_eq!(asset.formulas.of_members(&[values(members)], &[]), values(expected));
        };
        check(&[Some(2), Some(4)], &[Some(6), Some(3), Some(2), None]);
        check(&[Some(2), None], &[None, Some(2), Some(1), None]);
        check(&[Some(2), None, None], &[None, None, Some(1), None]);
        check(&[Some(2)], &[Some(2), Some(2), Some(1), Some(4)]);
        check(&[], &[None, None, Some(0), None]);
    }

    #[test]
    fn formulas_have_limits() {
        let one =
            |name: &str, bytes| json!({"readings": {name: {"formula": format!("{:bytes$}", "x")}}});
        let many = |count| {
            let all = (0..count).map(|it| (format!("r{it}"), json!({"formula": "x"})));
            json!({"readings": all.collect::<serde_json::Map<_, _>>()})
        };
        let tagged = |count: usize| {
            let names: Vec<_> = (0..count).map(|it| format!("tags.t{it}")).collect();
            json!({"readings": {"a": {"formula": names.join(" + ")}}})
        };
        let long = "n".repeat(65);
        assert_paths(
            Kind::DeviceType,
            &Object::new(),
            [
                (one(&long[1..], 512), LEGAL),
                (one(&long, 1), &format!("readings.{long}.formula")),
                (one("a", 513), "readings.a.formula"),
                (many(32), LEGAL),
                (many(33), "readings"),
                (json!({"staleAfter": "1s"}), "staleAfter"),
                (json!({"every": "1s", "staleAfter": "604801s"}), "staleAfter"),
            ],
        );
        let check = |count| {
            let document = parse_object(tagged(count).to_string().as_bytes()).expect("it is JSON");
            DeviceType::check_formulas(&document).map_err(|wrong| wrong.path)
        };
        assert_eq!([check(16), check(17)], [Ok(()), Err("readings".to_owned())]);
        let asset = typed(&json!({"every": "2s", "staleAfter": "7d"})).unwrap().asset.unwrap();
        assert_eq!([asset.every_ms, asset.stale_after_ms], [2_000, 604_800_000]);
    }
}
