//! The only parser of JSON, and the text of twin values.
//!
//! Parsed JSON takes up to [`EXPANSION_MAX`] times the memory of its text. So a text is measured before anything is allocated, and
//! refused if its [`footprint`] is over the budget (decision 85). A caller that keeps a value while it waits must charge that
//! footprint to a pool.
//!
//! Only the syntax is checked here. `document` checks what a twin may contain (ranges, sizes, nesting). The text comes from
//! devices, so nothing here may panic or recurse without a limit (security test S-30). Numbers keep the digits that they came
//! with.

use std::fmt;

use serde::de::{self, Deserialize, DeserializeSeed, Deserializer, MapAccess, SeqAccess, Visitor};
use serde::ser::{Error as _, Serialize, SerializeMap, SerializeSeq, Serializer};
use serde_json::value::RawValue;

use crate::decimal::Decimal;
use crate::document::{Object, Value};

/// The budget of one parsed text. A gateway's batch of 1 MiB, with one reading in each sample, takes 43 MiB.
pub const FOOTPRINT_MAX: usize = 48 << 20;
/// The budget of a patch, a definition, or the answer of another server. It has room for a full twin with its metadata.
pub const DOCUMENT_FOOTPRINT_MAX: usize = 12 << 20;
/// The largest footprint of one byte of text. Objects that have one member each reach it.
pub const EXPANSION_MAX: usize = 132;
/// A text of this length is within the budget, whatever it contains.
pub const ALWAYS_PARSED_BYTES: usize = FOOTPRINT_MAX / EXPANSION_MAX;

/// The advice in each error about the size of a message.
pub const IN_PARTS: &str = "send it in parts";

// These sizes are constants and not `size_of`, so that all replicas refuse the same texts.
/// The first allocation of an array.
const ARRAY_BYTES: usize = 128;
/// The first node of an object's B-tree.
const OBJECT_BYTES: usize = 640;
/// A further key or value, in an array or a node that is half empty.
const SLOT_BYTES: usize = 68;
/// The smallest allocation.
const STRING_BYTES: usize = 8;

/// The members of a flat object are searched one by one.
const FLAT_MEMBERS_MAX: usize = 64;

/// `serde_json::Value` parses the string under this key as JSON again, which would evade the limits of memory and depth.
const RESERVED_KEY: &str = "$serde_json::private::RawValue";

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

/// Like [`parse_object`], within [`DOCUMENT_FOOTPRINT_MAX`].
pub fn parse_document(text: &[u8]) -> Result<Object, Invalid> {
    if text.len() > DOCUMENT_FOOTPRINT_MAX / EXPANSION_MAX {
        check_footprint(footprint(text), DOCUMENT_FOOTPRINT_MAX)?;
    }
    parse_object(text)
}

/// Parses any JSON value, like [`parse_object`].
pub fn parse_value(text: &[u8]) -> Result<Value, Invalid> {
    if text.len() > ALWAYS_PARSED_BYTES {
        check_footprint(footprint(text), FOOTPRINT_MAX)?;
    }
    let mut deserializer = serde_json::Deserializer::from_slice(text);
    let mut numbers = NumberTexts { text };
    let value = AnyValue { numbers: &mut numbers }.deserialize(&mut deserializer);
    value.and_then(|value| deserializer.end().map(|()| value)).map_err(|error| Invalid {
        problem: format!("it is not JSON that a twin can hold: {error}"),
    })
}

/// The keys of a small object with the texts of their values, in the order of the text. It allocates once.
///
/// `None`: the text is something else, or may have nested values or escapes.
pub(crate) fn flat_members(text: &[u8]) -> Option<Vec<(&str, &str)>> {
    let inner = text.trim_ascii_start().strip_prefix(b"{")?;
    if b"{[\\".iter().any(|byte| inner.contains(byte)) {
        return None;
    }
    let mut deserializer = serde_json::Deserializer::from_str(str::from_utf8(text).ok()?);
    let members = deserializer.deserialize_map(FlatMembers).ok()?;
    deserializer.end().is_ok().then_some(members)
}

/// Like `serde_json::from_slice`, within the budget.
pub fn from_slice<'a, T: Deserialize<'a>>(text: &'a [u8]) -> serde_json::Result<T> {
    from_slice_within(text, FOOTPRINT_MAX)
}

/// Like `serde_json::from_str`, within the budget.
pub fn from_str<'a, T: Deserialize<'a>>(text: &'a str) -> serde_json::Result<T> {
    from_slice(text.as_bytes())
}

/// Like [`from_slice`], with another budget in bytes.
pub fn from_slice_within<'a, T: Deserialize<'a>>(
    text: &'a [u8],
    budget: usize,
) -> serde_json::Result<T> {
    match check(text, budget) {
        Ok(()) => serde_json::from_slice(text),
        Err(invalid) => Err(de::Error::custom(invalid)),
    }
}

/// Checks a text before a library parses it.
pub fn check(text: &[u8], budget: usize) -> Result<(), Invalid> {
    let Survey { footprint, has_reserved_key } = Survey::of(text);
    if has_reserved_key {
        return Err(Invalid { problem: format!("the key {RESERVED_KEY} is reserved: rename it") });
    }
    check_footprint(footprint, budget)
}

/// Refuses the body of a message if it looks like JSON, and rules and routes could not parse it. A short body is not read.
pub fn check_body(body: &[u8]) -> Result<(), Invalid> {
    if body.len() <= ALWAYS_PARSED_BYTES {
        return Ok(());
    }
    let text = body.strip_prefix("\u{feff}".as_bytes()).unwrap_or(body);
    if !matches!(text.trim_ascii_start().first(), Some(b'{' | b'[')) {
        return Ok(());
    }
    check_footprint(footprint(text), FOOTPRINT_MAX)
}

/// An upper bound of the memory that a text takes once it is parsed, in bytes. The text need not be JSON.
pub fn footprint(text: &[u8]) -> usize {
    Survey::of(text).footprint
}

/// An upper bound of the memory that a copy of a value takes, in bytes.
pub fn value_footprint(value: &Value) -> usize {
    match value {
        Value::Null | Value::Bool(_) | Value::Integer(_) => 0,
        Value::Decimal(number) => string_footprint(number.as_str()),
        Value::Text(text) => string_footprint(text),
        Value::Array(items) => {
            let Some(further) = items.len().checked_sub(1) else { return 0 };
            ARRAY_BYTES + further * SLOT_BYTES + items.iter().map(value_footprint).sum::<usize>()
        }
        Value::Object(members) => object_footprint(members),
    }
}

/// Like [`value_footprint`].
pub fn object_footprint(object: &Object) -> usize {
    let Some(further) = object.len().checked_sub(1) else { return 0 };
    let members = object.iter().map(|(key, value)| string_footprint(key) + value_footprint(value));
    OBJECT_BYTES + further * 2 * SLOT_BYTES + members.sum::<usize>()
}

/// The allocator rounds a size up by a quarter at most.
fn string_footprint(text: &str) -> usize {
    STRING_BYTES + text.len() + text.len() / 4
}

/// Refuses a footprint that is over a budget.
pub fn check_footprint(footprint: usize, budget: usize) -> Result<(), Invalid> {
    if footprint <= budget {
        return Ok(());
    }
    let problem = format!(
        "the JSON would take {} KiB of memory once parsed, and the limit is {} KiB: \
         {IN_PARTS}, or use fewer objects and arrays",
        footprint.div_ceil(1024),
        budget / 1024
    );
    Err(Invalid { problem })
}

/// The result of one pass over a text, which builds no value.
struct Survey {
    footprint: usize,
    has_reserved_key: bool,
}

impl Survey {
    fn of(text: &[u8]) -> Self {
        let (mut rest, mut footprint) = (text, 2 * text.len());
        let (mut is_first_member, mut has_reserved_key) = (false, false);
        let mut string: &[u8] = &[];
        while let Some((byte, mut after)) = rest.split_first() {
            footprint += match byte {
                b'"' => {
                    after = after_string(after);
                    string = &rest[..rest.len() - after.len()];
                    STRING_BYTES
                }
                // An empty object allocates nothing, but it may become a struct.
                b'{' | b'[' => {
                    is_first_member = true;
                    ARRAY_BYTES
                }
                b',' => {
                    is_first_member = false;
                    SLOT_BYTES
                }
                b':' => {
                    has_reserved_key |= is_reserved(std::mem::take(&mut string));
                    if is_first_member { OBJECT_BYTES - ARRAY_BYTES } else { SLOT_BYTES }
                }
                _ => 0,
            };
            rest = after;
        }
        // Only a text that is not JSON counts more, and the parser stops at its first error.
        Self { footprint: footprint.min(text.len() * EXPANSION_MAX), has_reserved_key }
    }
}

/// `key` has its quotes, and any of its characters may be escaped.
fn is_reserved(key: &[u8]) -> bool {
    key.len() > RESERVED_KEY.len()
        && matches!(key[1], b'$' | b'\\')
        && serde_json::from_slice::<String>(key).is_ok_and(|key| key == RESERVED_KEY)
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
struct NumberTexts<'a> {
    text: &'a [u8],
}

impl Iterator for NumberTexts<'_> {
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

impl NumberTexts<'_> {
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
    numbers: &'a mut NumberTexts<'text>,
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

struct FlatMembers;

impl<'de> Visitor<'de> for FlatMembers {
    type Value = Vec<(&'de str, &'de str)>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        let mut members = Vec::with_capacity(FLAT_MEMBERS_MAX / 4);
        while let Some((key, value)) = map.next_entry::<&'de str, &'de RawValue>()? {
            if members.len() == FLAT_MEMBERS_MAX {
                return Err(de::Error::custom("it has too many members"));
            }
            members.push((key, value.get()));
        }
        Ok(members)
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
        assert!(problem(&nested(100_000)).contains("recursion limit"));
        assert!(problem(&nested(1_000_000)).contains("of memory"));
    }

    fn array_of(item: &str, bytes: usize) -> String {
        format!("[{}]", vec![item; (bytes - 1) / (item.len() + 1)].join(","))
    }

    #[test]
    fn the_budget_counts_memory_and_not_text() {
        let honest = array_of(r#"{"ts":1700000000000,"values":{"t":1}}"#, 1 << 20);
        assert!(parse_value(honest.as_bytes()).is_ok());
        let fat = array_of(r#"{"":{"":{"":{"":{"":""}}}}}"#, 1 << 19);
        assert!(problem(&fat).contains("the limit is 49152 KiB: send it in parts"));
        assert!(from_str::<serde_json::Value>(&fat).is_err_and(|error| error.is_data()));
        assert!(check_body(fat.as_bytes()).is_err());
        assert_eq!(check_body(format!("no JSON: {fat}").as_bytes()), Ok(()));
        assert!(parse_value(render_value(&Value::Text(fat)).as_bytes()).is_ok());
    }

    #[test]
    fn a_document_has_a_smaller_budget() {
        let fat =
            |bytes| format!(r#"{{"a":{}}}"#, array_of(r#"{"":{"":{"":{"":{"":""}}}}}"#, bytes));
        let problem = parse_document(fat(128 << 10).as_bytes()).unwrap_err().problem;
        assert!(problem.contains("the limit is 12288 KiB"), "{problem}");
        assert_eq!(parse_document(fat(64).as_bytes()).unwrap().len(), 1);
        assert_eq!([7, 8].map(|bytes| check_footprint(bytes, 7).is_ok()), [true, false]);
        assert_eq!(ALWAYS_PARSED_BYTES, 381_300);
    }

    /// Replicas of different builds must refuse the same texts.
    #[test]
    fn footprints_are_the_same_in_each_build() {
        assert_eq!(footprint(br#"{"a":1,"bc":[2]}"#), 2 * 16 + 640 + 2 * 8 + 2 * 68 + 128);
        assert_eq!(footprint(b"{::"), 3 * 132);
        for (text, bytes) in [
            ("[]", 0),
            ("{}", 0),
            ("0.1234567", 19),
            (r#"["123456789",1,null,true]"#, 128 + 3 * 68 + 19),
            (r#"{"a":"123456789","b":1,"c":1,"d":1}"#, 640 + 6 * 68 + 4 * 9 + 19),
        ] {
            assert_eq!(value_footprint(&value(text)), bytes, "{text}");
        }
    }

    #[test]
    fn a_flat_object_has_up_to_64_members_and_nothing_nested() {
        assert_eq!(
            flat_members(br#" {"b": 1.0, "a":"x"}"#),
            Some(vec![("b", "1.0"), ("a", "\"x\"")])
        );
        let count = |members| {
            let text = format!("{{{}}}", vec![r#""a":1"#; members].join(","));
            flat_members(text.as_bytes()).map(|all| all.len())
        };
        assert_eq!([count(64), count(65)], [Some(64), None]);
        for text in ["1", r#"{"a":[]}"#, r#"{"a":{}}"#, r#"{"a":"\n"}"#, "{}x"] {
            assert_eq!(flat_members(text.as_bytes()), None, "{text}");
        }
    }

    #[test]
    fn json_of_any_depth_is_recognised() {
        let deep = format!("{}{}", "[".repeat(200), "]".repeat(200));
        assert!(is_json(deep.as_bytes()) && !is_json(b"{}x") && !is_json(b"\"\xff\""));
    }

    #[test]
    fn any_message_of_256_kib_is_within_the_budget() {
        let worst = array_of(&format!("{}0{}", r#"{"":"#.repeat(120), "}".repeat(120)), 256 << 10);
        assert!(value_footprint(&value(&worst)) <= footprint(worst.as_bytes()));
        assert_eq!(check(worst.as_bytes(), FOOTPRINT_MAX), Ok(()));
    }

    #[test]
    fn the_sizes_cover_those_of_this_build() {
        // A node of a B-tree has eleven members, and a vector begins with four items.
        for bytes in [size_of::<Value>(), size_of::<serde_json::Value>()] {
            assert!(16 + 11 * (size_of::<String>() + bytes) <= OBJECT_BYTES);
            assert!(4 * bytes <= ARRAY_BYTES && 2 * bytes <= SLOT_BYTES);
        }
    }

    #[test]
    fn json_cannot_hide_in_a_string() {
        for key in [RESERVED_KEY, r"\u0024serde_json::private::RawValu\u0065"] {
            let text = format!(r#"{{"{key}" : "[1]"}}"#);
            assert!(serde_json::from_str::<serde_json::Value>(&text).unwrap().is_array());
            let error = from_str::<serde_json::Value>(&text).unwrap_err();
            assert!(error.to_string().contains("is reserved"));
            from_str::<serde_json::Value>(&format!(r#"{{"a":"{key}","b":1}}"#)).unwrap();
            from_str::<serde_json::Value>(&format!(r#"{{"{key}s":1}}"#)).unwrap();
        }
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
            prop_assert!(footprint(&bytes) <= bytes.len() * EXPANSION_MAX);
        }
    }
}
