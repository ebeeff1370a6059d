//! Converts JSON text to twin values and back.
//!
//! Only the syntax is checked here. `document` checks what a twin may contain (ranges, sizes, nesting). The text comes from
//! devices, so nothing here may panic or recurse without a limit (security test S-30). Numbers keep the digits that they came
//! with.

use std::fmt;

use serde::de::{self, DeserializeSeed, Deserializer, MapAccess, SeqAccess, Visitor};
use serde::ser::{Error as _, Serialize, SerializeMap, SerializeSeq, Serializer};
use serde_json::value::RawValue;

use crate::decimal::Decimal;
use crate::document::{Object, Value};

/// Why a text is not a JSON value that a twin can contain.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{problem}")]
pub struct Invalid {
    pub problem: String,
}

/// Parses a JSON object. Nesting deeper than 127 levels is refused before it is followed. If a key is repeated, the last member
/// counts.
pub fn parse_object(text: &[u8]) -> Result<Object, Invalid> {
    match parse_value(text)? {
        Value::Object(object) => Ok(object),
        Value::Null
        | Value::Bool(_)
        | Value::Integer(_)
        | Value::Decimal(_)
        | Value::Text(_)
        | Value::Array(_) => Err(Invalid { problem: "it is JSON, but not an object".to_owned() }),
    }
}

/// Parses any JSON value, like [`parse_object`].
pub fn parse_value(text: &[u8]) -> Result<Value, Invalid> {
    let mut deserializer = serde_json::Deserializer::from_slice(text);
    let mut numbers = Numbers { text };
    let value = AnyValue { numbers: &mut numbers }.deserialize(&mut deserializer);
    value.and_then(|value| deserializer.end().map(|()| value)).map_err(|error| Invalid {
        problem: format!("it is not JSON that a twin can hold: {error}"),
    })
}

/// Whether a text is one JSON value of any size and depth. No value is built, and nesting uses no stack.
pub fn is_json(text: &[u8]) -> bool {
    std::str::from_utf8(text).is_ok_and(|text| serde_json::from_str::<de::IgnoredAny>(text).is_ok())
}

/// Renders an object as JSON text, members in key order.
pub fn render_object(object: &Object) -> String {
    serde_json::to_string(&RenderedObject(object))
        .expect("keys are texts, and memory does not fail")
}

/// Renders any value as JSON text.
pub fn render_value(value: &Value) -> String {
    serde_json::to_string(&Rendered(value)).expect("keys are texts, and memory does not fail")
}

/// The numbers of a JSON text, in order. The parser turns numbers into doubles, so their digits are read from the text itself.
struct Numbers<'a> {
    text: &'a [u8],
}

impl Iterator for Numbers<'_> {
    type Item = Value;

    /// The parser has just read this number, so the text before it is valid.
    fn next(&mut self) -> Option<Value> {
        while let Some((first, rest)) = self.text.split_first() {
            match first {
                b'"' => self.text = after_string(rest),
                b'-' | b'0'..=b'9' => return self.read(),
                _ => self.text = rest,
            }
        }
        None
    }
}

impl Numbers<'_> {
    /// Reads the number at the beginning of the text.
    fn read(&mut self) -> Option<Value> {
        let belongs = |byte: &u8| matches!(byte, b'-' | b'+' | b'.' | b'e' | b'E' | b'0'..=b'9');
        let end = self.text.iter().position(|byte| !belongs(byte)).unwrap_or(self.text.len());
        let (number, rest) = self.text.split_at(end);
        self.text = rest;
        let number = std::str::from_utf8(number).ok()?;
        // Minus zero is read as a decimal, because an integer would lose its sign.
        match number.parse() {
            Ok(integer) if number != "-0" => Some(Value::Integer(integer)),
            Ok(_) | Err(_) => Decimal::new(number).map(Value::Decimal),
        }
    }
}

/// The text after the end of a string. `text` begins inside the string.
fn after_string(text: &[u8]) -> &[u8] {
    let mut is_escaped = false;
    let end = text.iter().position(|byte| {
        let is_end = *byte == b'"' && !is_escaped;
        is_escaped = *byte == b'\\' && !is_escaped;
        is_end
    });
    end.map_or(&[], |end| &text[end + 1..])
}

/// Reads any value. All numbers are visited in the order of the text, so `numbers` and the parser stay at the same number.
struct AnyValue<'a, 'text> {
    numbers: &'a mut Numbers<'text>,
}

impl AnyValue<'_, '_> {
    fn number<E: de::Error>(self) -> Result<Value, E> {
        self.numbers.next().ok_or_else(|| E::custom("this is not a number"))
    }
}

impl<'de> DeserializeSeed<'de> for AnyValue<'_, '_> {
    type Value = Value;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Value, D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for AnyValue<'_, '_> {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON value")
    }

    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_bool<E>(self, value: bool) -> Result<Value, E> {
        Ok(Value::Bool(value))
    }

    fn visit_i64<E: de::Error>(self, _: i64) -> Result<Value, E> {
        self.number()
    }

    fn visit_u64<E: de::Error>(self, _: u64) -> Result<Value, E> {
        self.number()
    }

    fn visit_f64<E: de::Error>(self, _: f64) -> Result<Value, E> {
        self.number()
    }

    fn visit_str<E>(self, value: &str) -> Result<Value, E> {
        Ok(Value::Text(value.to_owned()))
    }

    fn visit_string<E>(self, value: String) -> Result<Value, E> {
        Ok(Value::Text(value))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut sequence: A) -> Result<Value, A::Error> {
        let mut items = Vec::new();
        while let Some(item) = sequence.next_element_seed(AnyValue { numbers: self.numbers })? {
            items.push(item);
        }
        Ok(Value::Array(items))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Value, A::Error> {
        let mut members = Object::new();
        while let Some(key) = map.next_key()? {
            members.insert(key, map.next_value_seed(AnyValue { numbers: self.numbers })?);
        }
        Ok(Value::Object(members))
    }
}

/// A value as `serde_json` writes it, compact or pretty.
pub struct Rendered<'a>(pub &'a Value);

impl Serialize for Rendered<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self.0 {
            Value::Null => serializer.serialize_unit(),
            Value::Bool(value) => serializer.serialize_bool(*value),
            Value::Integer(value) => serializer.serialize_i64(*value),
            Value::Decimal(value) => RawValue::from_string(value.as_str().to_owned())
                .map_err(S::Error::custom)?
                .serialize(serializer),
            Value::Text(value) => serializer.serialize_str(value),
            Value::Array(items) => {
                let mut sequence = serializer.serialize_seq(Some(items.len()))?;
                items.iter().try_for_each(|item| sequence.serialize_element(&Rendered(item)))?;
                sequence.end()
            }
            Value::Object(members) => RenderedObject(members).serialize(serializer),
        }
    }
}

struct RenderedObject<'a>(&'a Object);

impl Serialize for RenderedObject<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(Some(self.0.len()))?;
        self.0.iter().try_for_each(|(key, value)| map.serialize_entry(key, &Rendered(value)))?;
        map.end()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn object() -> impl Strategy<Value = Object> {
        let leaf = prop_oneof![
            Just(Value::Null),
            any::<bool>().prop_map(Value::Bool),
            any::<i64>().prop_map(Value::Integer),
            "-?[1-9][0-9]{0,30}(\\.[0-9]{1,9}|[eE][+-]?[0-9]{1,2})"
                .prop_map(|text| { Value::Decimal(Decimal::new(&text).expect("it is a number")) }),
            ".{0,6}".prop_map(Value::Text),
        ];
        let value = leaf.prop_recursive(4, 24, 4, |value| {
            prop_oneof![
                prop::collection::vec(value.clone(), 0..4).prop_map(Value::Array),
                prop::collection::btree_map(".{0,4}", value, 0..4).prop_map(Value::Object),
            ]
        });
        prop::collection::btree_map(".{0,4}", value, 0..4)
    }

    fn value(text: &str) -> Value {
        parse_value(text.as_bytes()).expect("it is JSON")
    }

    fn problem(text: &str) -> String {
        parse_value(text.as_bytes()).expect_err("it is not for a twin").problem
    }

    #[test]
    fn a_number_comes_out_with_the_digits_that_came_in() {
        let text = r#"{"1":"\\\"7","a":[0,-0,21.50,2e1,{"9":-1E-7}],"b":0.1234567890123456789,"c":99999999999999999999}"#;
        let object = parse_object(text.as_bytes()).expect("it is JSON");
        assert_eq!(render_object(&object), text);
        assert_eq!(value("-9223372036854775808"), Value::Integer(i64::MIN));
    }

    #[test]
    fn a_number_beyond_doubles_is_refused() {
        assert!(problem("1e999999").contains("out of range"));
    }

    #[test]
    fn of_members_with_one_key_the_last_counts() {
        let object = parse_object(br#"{"a":1,"a":{"b":2}}"#).expect("it is JSON");
        assert_eq!(render_object(&object), r#"{"a":{"b":2}}"#);
    }

    #[test]
    fn nesting_is_followed_so_far_and_no_further() {
        let nested = |levels: usize| format!("{}{}", "[".repeat(levels), "]".repeat(levels));
        assert!(parse_value(nested(127).as_bytes()).is_ok());
        assert!(problem(&nested(128)).contains("recursion limit"));
        assert!(problem(&nested(1_000_000)).contains("recursion limit"));
    }

    #[test]
    fn only_an_object_is_an_object() {
        for text in
            ["null", "[]", "1", "\"{}\"", "", "{", "{}x", "{\"a\":\"\\ud800\"}", "\u{feff}{}"]
        {
            parse_object(text.as_bytes()).expect_err(text);
        }
        parse_object(&[b'{', b'"', 0xff, b'"', b':', b'1', b'}']).expect_err("not UTF-8");
    }

    #[test]
    fn members_are_rendered_in_the_order_of_their_keys() {
        let object = parse_object(br#"{"b":[null,true,0.5],"a":"\"\n"}"#).expect("it is JSON");
        assert_eq!(render_object(&object), r#"{"a":"\"\n","b":[null,true,0.5]}"#);
    }

    proptest! {
        #[test]
        fn what_is_rendered_is_parsed_to_the_same(object in object()) {
            prop_assert_eq!(parse_object(render_object(&object).as_bytes()), Ok(object));
        }

        #[test]
        fn any_bytes_are_answered(bytes in prop::collection::vec(any::<u8>(), 0..64)) {
            let _answered = parse_value(&bytes);
        }
    }
}
