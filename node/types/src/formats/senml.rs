//! SenML (RFC 8428), in JSON or CBOR. The records become samples with resolved names, times and units.

use std::collections::BTreeMap;

use drover_core::decimal::Decimal;
use drover_core::document::{Object, Value};
use drover_core::ids::LogTime;
use drover_core::json::{parse_value, render_value};

use super::cbor;
use super::output::check_result;

/// A smaller time is relative to now (section 4.5.3).
const ABSOLUTE_FROM_S: f64 = 268_435_456.0;

/// A field's name in JSON, and its label in CBOR.
type Field = [&'static str; 2];
const BASE_FIELDS: [Field; 5] = [BASE_NAME, BASE_TIME, BASE_UNIT, BASE_VALUE, BASE_SUM];
const BASE_NAME: Field = ["bn", "-2"];
const BASE_TIME: Field = ["bt", "-3"];
const BASE_UNIT: Field = ["bu", "-4"];
const BASE_VALUE: Field = ["bv", "-5"];
const BASE_SUM: Field = ["bs", "-6"];
const NAME: Field = ["n", "0"];
const UNIT: Field = ["u", "1"];
const VALUE: Field = ["v", "2"];
const SUM: Field = ["s", "5"];
const TIME: Field = ["t", "6"];
const OTHER_VALUES: [Field; 3] = [["vs", "3"], ["vb", "4"], ["vd", "8"]];

pub(super) fn decode(payload: &[u8], now: LogTime) -> Result<Vec<u8>, String> {
    let pack = if payload.trim_ascii_start().starts_with(b"[") {
        parse_value(payload)
    } else {
        parse_value(&cbor::decode(payload)?)
    };
    let Ok(Value::Array(records)) = pack else {
        return Err("a SenML pack is an array of records".to_owned());
    };
    let (mut base, mut bytes) = (Object::new(), 0);
    let mut samples: BTreeMap<Option<i64>, Object> = BTreeMap::new();
    for record in records {
        let Value::Object(record) = record else {
            return Err("a SenML record is an object".to_owned());
        };
        if let Some(key) = record.keys().find(|key| key.ends_with('_')) {
            return Err(format!("the SenML field {key} must be understood, and is not"));
        }
        let given = BASE_FIELDS.iter().filter_map(|it| Some((it[0], get(&record, *it)?)));
        base.extend(given.map(|(name, value)| (name.to_owned(), value.clone())));
        let name = [text(&base, BASE_NAME), text(&record, NAME)].concat();
        let unit = Some(text(&record, UNIT)).filter(|unit| !unit.is_empty());
        let unit = unit.unwrap_or(text(&base, BASE_UNIT));
        // Base fields are repeated for each record, so a small pack can have a large result.
        bytes += name.len() + unit.len();
        check_result(bytes)?;
        let other = || OTHER_VALUES.iter().find_map(|field| get(&record, *field).cloned());
        let number = |own, of_base| sum(get(&record, own)?, get(&base, of_base));
        let value = number(VALUE, BASE_VALUE).or_else(other).or_else(|| number(SUM, BASE_SUM));
        let Some(value) = value else { continue };
        let name = if name.is_empty() { "value".to_owned() } else { name };
        let values = samples.entry(time_ms(&base, &record, now)).or_default();
        if !unit.is_empty() {
            values.insert(format!("{name}_unit"), Value::Text(unit.to_owned()));
        }
        values.insert(name, value);
    }
    let sample = |(time, values): (Option<i64>, Object)| {
        let time = Value::Integer(time.unwrap_or(now.get().cast_signed()));
        Value::Object(
            [("ts".to_owned(), time), ("values".to_owned(), Value::Object(values))].into(),
        )
    };
    Ok(render_value(&Value::Array(samples.into_iter().map(sample).collect())).into_bytes())
}

fn get(record: &Object, field: Field) -> Option<&Value> {
    field.iter().find_map(|key| record.get(*key))
}

fn text(record: &Object, field: Field) -> &str {
    get(record, field).and_then(Value::as_text).unwrap_or_default()
}

fn number(value: &Value) -> Option<f64> {
    matches!(value, Value::Integer(_) | Value::Decimal(_))
        .then(|| render_value(value).parse().ok())?
}

/// Without a base, the value keeps its digits.
fn sum(value: &Value, base: Option<&Value>) -> Option<Value> {
    let Some(base) = base.and_then(number) else { return Some(value.clone()) };
    Decimal::of(base + number(value)?).map(Value::Decimal)
}

/// `None`: now.
fn time_ms(base: &Object, record: &Object, now: LogTime) -> Option<i64> {
    let times = [get(base, BASE_TIME), get(record, TIME)];
    let seconds: f64 = times.into_iter().flatten().filter_map(number).sum();
    let ms = (seconds * 1_000.0).round() as i64;
    let start = if seconds < ABSOLUTE_FROM_S { now.get().cast_signed() } else { 0 };
    (ms != 0).then(|| start.saturating_add(ms))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn json(payload: &[u8]) -> Result<String, String> {
        let decoded = decode(payload, LogTime::new(1_800_000_000_000))?;
        Ok(String::from_utf8(decoded).expect("JSON is text"))
    }

    #[test]
    fn base_fields_and_relative_times_are_resolved() {
        let pack = br#"[{"bn":"m/","bt":1.7e9,"bu":"A","n":"u","u":"V","v":120.10},
            {"n":"i","t":-1.5,"bv":1,"v":0.5},{"bt":0,"bu":"","n":"open","t":-2,"vb":true}]"#;
        let expected = concat!(
            r#"[{"ts":1699999998500,"values":{"m/i":1.5,"m/i_unit":"A"}},"#,
            r#"{"ts":1700000000000,"values":{"m/u":120.10,"m/u_unit":"V"}},"#,
            r#"{"ts":1799999998000,"values":{"m/open":true}}]"#
        );
        assert_eq!(json(pack).as_deref(), Ok(expected));
        let in_cbor = hex::decode("81a30061740161430215").expect("hex");
        let expected = r#"[{"ts":1800000000000,"values":{"t":21,"t_unit":"C"}}]"#;
        assert_eq!(json(&in_cbor).as_deref(), Ok(expected));
    }

    #[test]
    fn a_long_base_name_cannot_multiply() {
        let pack =
            format!(r#"[{{"bn":"{}"}}{}]"#, "x".repeat(100_000), r#",{"v":1}"#.repeat(9_000));
        assert!(json(pack.as_bytes()).expect_err("too large").contains("larger than"));
    }
}
