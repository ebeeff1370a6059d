//! Plain text, as home automation sends it: `21.5`, `ON`, `nan`. Also JSON as firmware writes it.

use bytes::Bytes;
use drover_core::decimal::Decimal;
use drover_core::document::Value;
use drover_core::json::{is_json, render_value};
use drover_core::readings::lenient;

fn trimmed(payload: &[u8]) -> Result<&str, String> {
    let text = str::from_utf8(payload).map_err(|_| "the payload is not UTF-8".to_owned())?;
    Ok(text.trim_end_matches('\0').trim())
}

pub(super) fn string(payload: &[u8]) -> Result<Bytes, String> {
    Ok(render_value(&Value::Text(trimmed(payload)?.to_owned())).into())
}

pub(super) fn decode(payload: &Bytes) -> Result<Option<Bytes>, String> {
    let text = trimmed(payload)?;
    let is_one_of = |words: &[&str]| words.iter().any(|word| text.eq_ignore_ascii_case(word));
    let is_number = || Decimal::new(text).is_some_and(|number| number.is_within_doubles());
    Ok(Some(if is_one_of(&["", "nan", "-nan", "inf", "-inf", "none"]) {
        return Ok(None);
    } else if text.starts_with('{') {
        return json(payload);
    } else if is_number() || text.starts_with('[') && is_json(text.as_bytes()) {
        payload.slice_ref(text.as_bytes())
    } else if is_one_of(&["on", "true"]) {
        "true".into()
    } else if is_one_of(&["off", "false"]) {
        "false".into()
    } else {
        render_value(&Value::Text(text.to_owned())).into()
    }))
}

/// Returns the payload itself if it is valid.
pub(super) fn json(payload: &Bytes) -> Result<Option<Bytes>, String> {
    if is_json(payload) {
        return Ok(Some(payload.clone()));
    }
    // .NET writes a byte order mark, and a buffer in C ends with zeros.
    let body = payload.strip_prefix("\u{feff}".as_bytes()).unwrap_or(payload);
    let body = &body[..body.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1)];
    if body.is_empty() {
        return Ok(None);
    }
    let repaired = lenient::parse(body).ok_or("the payload is not JSON")?;
    Ok(Some(render_value(&repaired).into()))
}

pub(super) fn encode(value: &Value) -> String {
    match value {
        Value::Null => String::new(),
        Value::Bool(true) => "on".to_owned(),
        Value::Bool(false) => "off".to_owned(),
        Value::Text(text) => text.clone(),
        Value::Integer(_) | Value::Decimal(_) | Value::Array(_) | Value::Object(_) => {
            render_value(value)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_is_a_number_a_boolean_nothing_json_or_text() {
        for (text, expected) in [
            (" 21.50\r\n\0", Some("21.50")),
            ("ON", Some("true")),
            ("False", Some("false")),
            ("NaN", None),
            ("", None),
            (r#"{"t":nan,"h":4}"#, Some(r#"{"h":4,"t":null}"#)),
            ("[1]", Some("[1]")),
            ("[I] boot", Some(r#""[I] boot""#)),
            ("007", Some(r#""007""#)),
            ("1e999", Some(r#""1e999""#)),
        ] {
            assert_eq!(decode(&text.into()), Ok(expected.map(Bytes::from)), "{text}");
        }
        decode(&"{\"t\":".into()).expect_err("it is cut");
        decode(&Bytes::from_static(b"\xff")).expect_err("it is binary");
    }
}
