//! Percent-encoding of the characters that ids and twin keys forbid. `%` is encoded too, so the way down can restore every name.

use drover_core::document::Value;
use percent_encoding::{
    AsciiSet, CONTROLS, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode,
};

/// Everything but the characters of ids, and also `%` and `:`.
const IN_IDS: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'+')
    .remove(b'_')
    .remove(b'#')
    .remove(b'*')
    .remove(b'?')
    .remove(b'!')
    .remove(b'(')
    .remove(b')')
    .remove(b',')
    .remove(b'=')
    .remove(b'@')
    .remove(b';')
    .remove(b'$')
    .remove(b'\'');
const IN_KEYS: &AsciiSet = &CONTROLS.add(b'.').add(b'$').add(b'#').add(b' ').add(b'%');

/// A name as a part of an id.
pub fn id_part(name: &str) -> String {
    utf8_percent_encode(name, IN_IDS).to_string()
}

/// The name that [`id_part`] or [`twin_key`] has encoded.
pub fn level(encoded: &str) -> String {
    percent_decode_str(encoded).decode_utf8_lossy().into_owned()
}

/// A name as a key of a twin. Letters outside ASCII stay.
pub fn twin_key(name: &str) -> String {
    let mut key = String::with_capacity(name.len());
    for character in name.chars() {
        if character.is_ascii() || character.is_control() {
            key.extend(utf8_percent_encode(character.encode_utf8(&mut [0; 4]), IN_KEYS));
        } else {
            key.push(character);
        }
    }
    key
}

/// A value with keys that a twin accepts.
pub fn escaped(value: Value) -> Value {
    with_keys(value, twin_key)
}

/// A value of a twin with the keys that its device knows.
pub fn restored(value: Value) -> Value {
    with_keys(value, level)
}

fn with_keys(value: Value, change: fn(&str) -> String) -> Value {
    match value {
        Value::Object(members) => {
            let changed = |(key, member): (String, _)| (change(&key), with_keys(member, change));
            Value::Object(members.into_iter().map(changed).collect())
        }
        Value::Array(items) => {
            Value::Array(items.into_iter().map(|item| with_keys(item, change)).collect())
        }
        Value::Null | Value::Bool(_) | Value::Integer(_) | Value::Decimal(_) | Value::Text(_) => {
            value
        }
    }
}

#[cfg(test)]
mod tests {
    use drover_core::document::check_content;
    use drover_core::ids::DeviceId;
    use drover_core::json::parse_value;

    use super::*;

    #[test]
    fn any_name_becomes_legal_and_is_restored() {
        let value = parse_value(r#"{"a.b $%41#":[{"ü\u0085\n":1}]}"#.as_bytes()).expect("JSON");
        let Value::Object(legal) = escaped(value.clone()) else { panic!("an object") };
        assert_eq!(check_content(&legal), Ok(()));
        assert_eq!(restored(Value::Object(legal)), value);
        let name = "Küche/1 ~%41";
        let id: DeviceId = id_part(name).parse().expect("a legal id");
        assert_eq!(level(id.as_str()), name);
    }
}
