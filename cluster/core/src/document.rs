//! The JSON values of twins: merging, differences and content limits (Azure IoT Hub: device twins).
//!
//! Members are ordered by key, so that replicas agree. `drover_cluster::wire::json` converts JSON text to these values and back.
//! Versions and metadata are in `twin`.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use minicbor::data::Type;
use minicbor::{Decode, Decoder, Encode, Encoder};

use crate::decimal::Decimal;
use crate::encoding::{self, Decoded, Encoded, Write};

/// A value in a twin. Objects are ordered by key, because order must never come from a hash. The order of values has no meaning,
/// except that it is the same everywhere.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Value {
    /// In a patch: delete the member. A section of a twin never contains it.
    Null,
    Bool(bool),
    /// A twin holds only integers in [`INTEGERS`].
    Integer(i64),
    Decimal(Decimal),
    Text(String),
    Array(Vec<Value>),
    Object(Object),
}

impl Value {
    pub fn as_text(&self) -> Option<&str> {
        if let Self::Text(text) = self { Some(text) } else { None }
    }
}

/// The members of an object, or a whole section of a twin, or a merge patch (RFC 7396) for one.
pub type Object = BTreeMap<String, Value>;

/// The longest key, in bytes of UTF-8.
pub const KEY_BYTES_MAX: usize = 1024;
/// The longest string value, in bytes of UTF-8.
pub const TEXT_BYTES_MAX: usize = 4096;
/// How many objects and arrays may stand within each other below the root of a section.
pub const NESTING_MAX: usize = 10;
/// The longest number, in characters. A section's size limit counts each number as 8 bytes, whatever its length.
pub const NUMBER_CHARACTERS_MAX: usize = 64;
/// The integers that a twin can hold: one bit less than a double holds exactly, so that every JSON reader gets them right.
pub const INTEGERS: RangeInclusive<i64> = -4_503_599_627_370_496..=4_503_599_627_370_495;

/// How many characters of a key or a number an error shows: they come from outside and may be huge.
const SHOWN_CHARACTERS_MAX: usize = 64;

impl<C> Encode<C> for Value {
    fn encode<W: Write>(&self, encoder: &mut Encoder<W>, _: &mut C) -> Encoded<W> {
        encode(self, encoder, 0)
    }
}

impl<'b, C> Decode<'b, C> for Value {
    fn decode(decoder: &mut Decoder<'b>, _: &mut C) -> Decoded<Self> {
        decode(decoder, 0)
    }
}

/// Drops content that is nested deeper than a twin allows, because an entry that cannot be decoded would stop every replica.
/// The rest is still too deep, so apply refuses it at the same path.
fn encode<W: Write>(value: &Value, encoder: &mut Encoder<W>, depth: usize) -> Encoded<W> {
    match value {
        // CBOR's `null` stands for `None`.
        Value::Null => encoder.undefined()?.ok(),
        Value::Bool(value) => encoder.bool(*value)?.ok(),
        Value::Integer(value) => encoder.i64(*value)?.ok(),
        Value::Decimal(value) => encoder.bytes(value.as_str().as_bytes())?.ok(),
        Value::Text(value) => encoder.str(value)?.ok(),
        Value::Array(_) if depth >= NESTING_MAX => encoder.array(0)?.ok(),
        Value::Object(_) if depth >= NESTING_MAX => encoder.map(0)?.ok(),
        Value::Array(items) => {
            encoder.array(items.len() as u64)?;
            items.iter().try_for_each(|item| encode(item, encoder, depth + 1))
        }
        Value::Object(members) => {
            encoder.map(members.len() as u64)?;
            members.iter().try_for_each(|(key, value)| encode(value, encoder.str(key)?, depth + 1))
        }
    }
}

#[expect(clippy::wildcard_enum_match_arm, reason = "any other type is an integer or an error")]
fn decode(decoder: &mut Decoder<'_>, depth: usize) -> Decoded<Value> {
    encoding::check_depth(depth)?;
    match decoder.datatype()? {
        Type::Undefined => decoder.undefined().map(|()| Value::Null),
        Type::Bool => decoder.bool().map(Value::Bool),
        Type::Bytes => {
            let number = str::from_utf8(decoder.bytes()?).ok().and_then(Decimal::new);
            number
                .map(Value::Decimal)
                .ok_or_else(|| minicbor::decode::Error::message("invalid number"))
        }
        Type::String => decoder.decode().map(Value::Text),
        Type::Array => {
            let count = encoding::length(decoder.array()?)?;
            (0..count).map(|_| decode(decoder, depth + 1)).collect::<Decoded<_>>().map(Value::Array)
        }
        Type::Map => {
            let count = encoding::length(decoder.map()?)?;
            let member = |_| Ok((decoder.decode()?, decode(decoder, depth + 1)?));
            (0..count).map(member).collect::<Decoded<_>>().map(Value::Object)
        }
        _ => decoder.i64().map(Value::Integer),
    }
}

/// Merges `patch` into `target` (RFC 7396): `null` deletes, objects merge member by member, anything else replaces.
pub fn merge(target: &mut Object, patch: &Object) {
    for (key, value) in patch {
        if let Value::Object(patch) = value {
            merge_member(target, key, patch);
        } else if *value == Value::Null {
            target.remove(key);
        } else if let Some(known) = target.get_mut(key) {
            known.clone_from(value);
        } else {
            target.insert(key.clone(), value.clone());
        }
    }
}

fn merge_member(target: &mut Object, key: &str, patch: &Object) {
    if let Some(Value::Object(members)) = target.get_mut(key) {
        merge(members, patch);
    } else {
        target.insert(key.to_owned(), Value::Object(merged(&Object::new(), patch)));
    }
}

/// Merges `patch` into a copy of `base`.
pub fn merged(base: &Object, patch: &Object) -> Object {
    let mut target = base.clone();
    merge(&mut target, patch);
    target
}

/// The patch that turns `before` into `after` when it is merged: members that are gone are `null`. Neither may have a
/// `null` member, as no section of a twin has.
pub fn difference(before: &Object, after: &Object) -> Object {
    let mut patch = Object::new();
    for key in before.keys().filter(|key| !after.contains_key(*key)) {
        patch.insert(key.clone(), Value::Null);
    }
    for (key, value) in after {
        match (before.get(key), value) {
            (Some(former), value) if former == value => {}
            (Some(Value::Object(former)), Value::Object(members)) => {
                patch.insert(key.clone(), Value::Object(difference(former, members)));
            }
            (_, value) => {
                patch.insert(key.clone(), value.clone());
            }
        }
    }
    patch
}

/// Where and how a document breaks the content limits.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Violation {
    /// From the root of the section, such as `a.b[2].c`; keys are escaped and shortened. Empty for the section itself.
    pub path: String,
    pub problem: String,
}

impl Violation {
    fn here(problem: impl Into<String>) -> Self {
        Self { path: String::new(), problem: problem.into() }
    }

    /// The same violation with `parent` in front of its path.
    pub fn under(self, parent: &str) -> Self {
        let separator = if self.path.is_empty() || self.path.starts_with('[') { "" } else { "." };
        Self { path: format!("{parent}{separator}{}", self.path), ..self }
    }
}

/// Checks the content of a section or of a patch for one: keys, values and nesting.
pub fn check_content(object: &Object) -> Result<(), Violation> {
    check_content_of(object, TEXT_BYTES_MAX)
}

/// The same with another limit for texts, in bytes of UTF-8.
pub fn check_content_of(object: &Object, text_bytes_max: usize) -> Result<(), Violation> {
    check_members(object, ValuePosition { level: 0, in_array: false, text_bytes_max })
}

/// Checks only the nesting, for documents with any keys. Deeper content cannot be stored.
pub(crate) fn check_nesting(object: &Object) -> Result<(), Violation> {
    fn check(value: &Value, place: ValuePosition) -> Result<(), Violation> {
        if let Value::Array(items) = value {
            let place = place.below()?;
            items.iter().try_for_each(|item| check(item, place))?;
        }
        if let Value::Object(members) = value {
            let place = place.below()?;
            members.values().try_for_each(|member| check(member, place))?;
        }
        Ok(())
    }
    let place = ValuePosition { level: 0, in_array: false, text_bytes_max: 0 };
    object
        .iter()
        .try_for_each(|(key, value)| check(value, place).map_err(|it| it.under(&shown(key))))
}

/// Checks the size of a section or of a patch for one. Its nesting must have been checked.
pub fn check_size(object: &Object, bytes_max: usize) -> Result<(), Violation> {
    match size(object) {
        bytes if bytes > bytes_max => Err(Violation::here(format!(
            "keys and values have {bytes} bytes together: at most {bytes_max} are allowed"
        ))),
        _ => Ok(()),
    }
}

/// How many times larger than its limit by [`size`] a document may be as JSON. That size counts no punctuation, empty values
/// or control characters, so it does not limit memory.
pub const JSON_FACTOR: usize = 4;

/// Checks the size of a document as compact JSON.
pub fn check_json_size(object: &Object, bytes_max: usize) -> Result<(), Violation> {
    match json_size(object) {
        bytes if bytes > bytes_max => Err(Violation::here(format!(
            "it has {bytes} bytes as JSON: at most {bytes_max} are allowed"
        ))),
        _ => Ok(()),
    }
}

/// Checks the memory that a document takes, in bytes.
pub(crate) fn check_footprint(footprint: usize, bytes_max: usize) -> Result<(), Violation> {
    if footprint <= bytes_max {
        return Ok(());
    }
    Err(Violation::here(format!(
        "it takes {} KiB of memory: at most {} KiB are allowed, use fewer objects and arrays",
        footprint.div_ceil(1024),
        bytes_max / 1024
    )))
}

/// The length of a document as compact JSON.
pub fn json_size(object: &Object) -> usize {
    in_brackets(object.iter().map(|(key, value)| json_size_of_text(key) + 1 + json_size_of(value)))
}

pub(crate) fn json_size_of(value: &Value) -> usize {
    match value {
        Value::Null | Value::Bool(true) => 4,
        Value::Bool(false) => 5,
        Value::Integer(number) => {
            let digits = number.unsigned_abs().checked_ilog10().unwrap_or(0) + 1;
            digits as usize + usize::from(*number < 0)
        }
        Value::Decimal(number) => number.as_str().len(),
        Value::Text(text) => json_size_of_text(text),
        Value::Array(items) => in_brackets(items.iter().map(json_size_of)),
        Value::Object(members) => json_size(members),
    }
}

fn in_brackets(sizes: impl Iterator<Item = usize>) -> usize {
    sizes.map(|size| size + 1).sum::<usize>().max(1) + 1
}

fn json_size_of_text(text: &str) -> usize {
    let escaped = |byte| match byte {
        b'"' | b'\\' | b'\n' | b'\r' | b'\t' | 0x08 | 0x0c => 2,
        _ if byte < b' ' => 6,
        _ => 1,
    };
    text.bytes().map(escaped).sum::<usize>() + 2
}

/// The position of a value, as far as the limits depend on it.
#[derive(Debug, Clone, Copy)]
struct ValuePosition {
    /// Counts the containers from the section's root, which is 0, down to the one that holds the value.
    level: usize,
    in_array: bool,
    text_bytes_max: usize,
}

impl ValuePosition {
    /// The place of the values inside a container at this place. Fails if the container is nested too deep.
    fn below(self) -> Result<Self, Violation> {
        if self.level < NESTING_MAX {
            return Ok(Self { level: self.level + 1, ..self });
        }
        Err(Violation::here(format!(
            "the nesting is too deep: at most {NESTING_MAX} levels are allowed"
        )))
    }
}

fn check_members(object: &Object, place: ValuePosition) -> Result<(), Violation> {
    for (key, value) in object {
        check_key(key)
            .and_then(|()| check_value(value, place))
            .map_err(|violation| violation.under(&shown(key)))?;
    }
    Ok(())
}

fn check_key(key: &str) -> Result<(), Violation> {
    if key.len() > KEY_BYTES_MAX {
        return Err(Violation::here(format!(
            "the key has {} bytes: at most {KEY_BYTES_MAX} are allowed",
            key.len()
        )));
    }
    match key.chars().find(|character| character.is_control() || ".$# ".contains(*character)) {
        Some(character) => Err(Violation::here(format!(
            "the key has the character {character:?}: control characters, '.', '$', '#' and space are not allowed"
        ))),
        None => Ok(()),
    }
}

fn check_value(value: &Value, place: ValuePosition) -> Result<(), Violation> {
    match value {
        // An array is replaced as a whole, so a `null` inside one has nothing to delete.
        Value::Null if place.in_array => {
            Err(Violation::here("null is not allowed in an array: it deletes keys of an object"))
        }
        Value::Null | Value::Bool(_) => Ok(()),
        Value::Integer(number) if INTEGERS.contains(number) => Ok(()),
        Value::Integer(number) => Err(out_of_range(&number.to_string())),
        Value::Decimal(number) => check_decimal(number),
        Value::Text(text) if text.len() <= place.text_bytes_max => Ok(()),
        Value::Text(text) => Err(Violation::here(format!(
            "the string has {} bytes: at most {} are allowed",
            text.len(),
            place.text_bytes_max
        ))),
        Value::Array(items) => {
            let place = ValuePosition { in_array: true, ..place.below()? };
            items.iter().enumerate().try_for_each(|(index, item)| {
                check_value(item, place).map_err(|violation| violation.under(&format!("[{index}]")))
            })
        }
        Value::Object(members) => check_members(members, place.below()?),
    }
}

fn check_decimal(number: &Decimal) -> Result<(), Violation> {
    let text = number.as_str();
    if number.is_integer() {
        return Err(out_of_range(text));
    }
    if text.len() > NUMBER_CHARACTERS_MAX {
        return Err(Violation::here(format!(
            "the number {} has {} characters: at most {NUMBER_CHARACTERS_MAX} are allowed, write it as a string",
            shown(text),
            text.len()
        )));
    }
    if !number.is_within_doubles() {
        return Err(Violation::here(format!(
            "the number {text} does not fit into a double: write it as a string"
        )));
    }
    Ok(())
}

fn out_of_range(integer: &str) -> Violation {
    Violation::here(format!(
        "the integer {} is out of range: {} to {} are allowed, write others as a string",
        shown(integer),
        INTEGERS.start(),
        INTEGERS.end()
    ))
}

/// The size that counts towards a section's limit: keys, strings without control characters, 8 for a number, 4 for a
/// boolean, nothing for `null`.
pub fn size(object: &Object) -> usize {
    object.iter().map(|(key, value)| key.len() + size_of_value(value)).sum()
}

pub(crate) fn size_of_value(value: &Value) -> usize {
    match value {
        Value::Null => 0,
        Value::Bool(_) => 4,
        Value::Integer(_) | Value::Decimal(_) => 8,
        Value::Text(text) => {
            text.chars().filter(|character| !character.is_control()).map(char::len_utf8).sum()
        }
        Value::Array(items) => items.iter().map(size_of_value).sum(),
        Value::Object(members) => size(members),
    }
}

/// A key or a number as an error text shows it: escaped and shortened.
fn shown(text: &str) -> String {
    text.chars().take(SHOWN_CHARACTERS_MAX).flat_map(char::escape_debug).collect()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::testing::{object, patch, section};

    #[test]
    fn null_deletes_objects_merge_and_anything_else_replaces() {
        let mut target = object("{a:1,b:{c:1,d:2},e:[1,2]}");
        merge(&mut target, &object("{a:null,b:{c:null,x:{y:null}},e:[3],f:{}}"));
        assert_eq!(target, object("{b:{d:2,x:{}},e:[3],f:{}}"));
    }

    #[test]
    fn an_object_replaces_a_scalar_and_a_scalar_an_object() {
        let mut target = object("{a:1,b:{c:1}}");
        merge(&mut target, &object("{a:{x:1},b:2}"));
        assert_eq!(target, object("{a:{x:1},b:2}"));
    }

    #[test]
    fn an_error_says_where_and_what() {
        let check = |text: &str| check_content(&object(text)).expect_err("beyond a limit");
        assert_eq!(check("{a:{b:[1,{c:4503599627370496}]}}").path, "a.b[1].c");
        assert_eq!(check("{a:{$b:1}}").path, "a.$b");
        assert!(check("{a.b:1}").problem.contains("'.'"));
        assert!(check("{a#b:1}").problem.contains("'#'"));
    }

    #[test]
    fn null_deletes_a_member_and_has_no_place_in_an_array() {
        assert_eq!(check_content(&object("{a:null,b:{c:null}}")), Ok(()));
        for (text, path) in
            [("{a:[1,null]}", "a[1]"), ("{a:[{b:null}]}", "a[0].b"), ("{a:[[null]]}", "a[0][0]")]
        {
            assert_eq!(check_content(&object(text)).expect_err(text).path, path);
        }
    }

    #[test]
    fn integers_stop_at_the_documented_bounds() {
        assert_eq!(
            check_content(&object("{a:4503599627370495,b:-4503599627370496}")),
            Ok(()),
            "both bounds are in"
        );
        check_content(&object("{a:-4503599627370497}")).expect_err("one below");
    }

    #[test]
    fn ten_levels_are_allowed_and_eleven_are_not() {
        let nested = |levels| {
            (0..levels).fold(Value::Bool(true), |value, _| {
                Value::Object(Object::from([("n".to_owned(), value)]))
            })
        };
        let of = |levels| Object::from([("n".to_owned(), nested(levels))]);
        assert_eq!(check_content(&of(10)), Ok(()));
        check_content(&of(11)).expect_err("eleven levels");
    }

    #[test]
    fn stored_values_keep_ten_levels_and_deeper_ones_are_still_refused() {
        let stored = |document: &Object| -> Object {
            minicbor::decode(&minicbor::to_vec(document).unwrap()).unwrap()
        };
        for (open, close) in [("[", "]"), ("{n:", "}")] {
            let nested = |levels: usize, inner: &str| {
                object(&format!("{{a:{}{inner}{}}}", open.repeat(levels), close.repeat(levels)))
            };
            assert_eq!(stored(&nested(10, "1")), nested(10, "1"));
            assert_eq!(check_nesting(&nested(10, "1")), Ok(()));
            let cut = stored(&nested(12, "1"));
            assert_eq!(cut, nested(10, &format!("{}{close}", &open[..1])));
            assert_eq!(check_nesting(&cut).unwrap_err().path, "a");
        }
        let scalars = object("{a:null,b:true,c:-1,d:0.50,e:x}");
        assert_eq!(stored(&scalars), scalars);
    }

    #[test]
    fn decoding_follows_64_levels_and_no_more() {
        // The heads of an array with one item, and of a map with one empty key.
        for head in [&[0x81_u8][..], &[0xa1, 0x60]] {
            let decoded =
                |levels| minicbor::decode::<Value>(&[head.repeat(levels), vec![0]].concat());
            assert!(decoded(64).is_ok() && decoded(65).is_err());
        }
    }

    #[test]
    fn a_document_may_have_exactly_the_size_of_its_limit() {
        let document = object("{a:1}");
        let limits = [6, 7, 8, 9, 10];
        assert_eq!(
            limits.map(|it| check_size(&document, it).is_ok()),
            [false, false, false, true, true]
        );
        assert_eq!(
            limits.map(|it| check_json_size(&document, it).is_ok()),
            [false, true, true, true, true]
        );
        assert_eq!(check_footprint(2048, 2048), Ok(()));
        let problem = check_footprint(2049, 2048).unwrap_err().problem;
        assert!(problem.starts_with("it takes 3 KiB of memory: at most 2 KiB"), "{problem}");
    }

    #[test]
    fn keys_and_texts_have_their_limits_to_the_byte() {
        let of = |key: usize, text: usize| {
            check_content(&Object::from([("k".repeat(key), Value::Text("é".repeat(text / 2)))]))
        };
        assert_eq!(of(1024, 4096), Ok(()));
        of(1025, 0).expect_err("a longer key");
        of(1, 4098).expect_err("a longer text");
    }

    #[test]
    fn a_number_that_readers_would_change_is_refused_by_its_path() {
        let problem = |text: &str| {
            let number = Value::Decimal(Decimal::new(text).expect("a number"));
            let violation = check_content(&Object::from([("a".to_owned(), number)]));
            violation.map_err(|violation| (violation.path, violation.problem))
        };
        assert_eq!(problem(&format!("0.{}", "1".repeat(62))), Ok(()));
        let digits = "9".repeat(70);
        let fraction = format!("0.{}", &digits[..63]);
        for (text, reason) in [
            ("99999999999999999999", "out of range"),
            (digits.as_str(), "out of range"),
            (fraction.as_str(), "65 characters"),
            ("1e400", "double"),
        ] {
            let (path, problem) = problem(text).expect_err(text);
            assert!(path == "a" && problem.contains(reason), "{path}: {problem}");
        }
    }

    #[test]
    fn size_counts_keys_and_values_but_no_control_characters() {
        let document = Object::from([
            ("ab".to_owned(), Value::Text("x\ny\u{85}é".to_owned())),
            ("c".to_owned(), Value::Array(vec![Value::Null, Value::Bool(true), Value::Integer(5)])),
            ("d".to_owned(), Value::Object(object("{e:1}"))),
        ]);
        assert_eq!(size(&document), 2 + 4 + 1 + 12 + 1 + 1 + 8);
    }

    #[test]
    fn the_json_size_counts_every_byte() {
        let mut document = object("{a:[[],{},-10,0,null,false]}");
        document.insert("b".to_owned(), Value::Text("\n\u{1}é".to_owned()));
        assert_eq!(json_size(&document), r#"{"a":[[],{},-10,0,null,false],"b":"\n\u0001é"}"#.len());
        for text in ["0", "7", "-7", "1000", "true", "0.50", r#"" \u001f""#] {
            assert_eq!(
                json_size_of(&crate::json::parse_value(text.as_bytes()).unwrap()),
                text.len()
            );
        }
    }

    proptest! {
        #[test]
        fn a_difference_merged_into_the_one_gives_the_other(a in section(), b in section()) {
            prop_assert_eq!(merged(&a, &difference(&a, &b)), b);
        }

        #[test]
        fn the_difference_of_equals_is_empty(a in section()) {
            prop_assert!(difference(&a, &a).is_empty());
        }

        #[test]
        fn merging_twice_is_merging_once(base in section(), patch in patch()) {
            let once = merged(&base, &patch);
            prop_assert_eq!(merged(&once, &patch), once);
        }

        #[test]
        fn no_member_of_a_merged_section_is_null(base in section(), patch in patch()) {
            fn has_null(object: &Object) -> bool {
                object.values().any(|value| match value {
                    Value::Null => true,
                    Value::Object(members) => has_null(members),
                    Value::Bool(_) | Value::Integer(_) | Value::Decimal(_) | Value::Text(_)
                    | Value::Array(_) => false,
                })
            }
            prop_assert!(!has_null(&merged(&base, &patch)));
        }
    }
}
