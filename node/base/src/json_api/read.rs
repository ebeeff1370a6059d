//! Encodes a request that is given as JSON, or as the parameters of a URL.
//!
//! It is strict: a name or a value that it does not understand is an error, because leaving out a condition such as
//! `ifMatch` would change what a write does. It parses one level at a time, and copies documents as they are.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::Range;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use drover_core::json;
use prost::Message as _;
use prost::encoding::{WireType, encode_key, encode_varint};
use prost_types::{Duration, Timestamp};
use serde::de::{Deserialize, Deserializer, MapAccess, Visitor};
use serde_json::value::RawValue;
use serde_json::{Map, Value};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;
use url::form_urlencoded;

use super::schema::{Count, Field, Integer, Method, Shape, Type};

/// Levels of objects and arrays, those of documents included. The decoder of protobuf has the same limit.
const DEPTH_MAX: usize = 100;
/// A longer name is not compared with the known ones.
const NAME_BYTES_MAX: usize = 64;
const REPEATED: &str = "it is given twice: give it once";

/// Why a request cannot be encoded.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Mistake {
    /// A path such as `devices[0].id`. Empty for the request as a whole.
    pub field: String,
    pub problem: String,
}

impl Mistake {
    fn new(problem: impl Into<String>) -> Self {
        Self { field: String::new(), problem: problem.into() }
    }

    fn within(self, outer: &str) -> Self {
        let dot = if self.field.is_empty() || self.field.starts_with('[') { "" } else { "." };
        Self { field: format!("{outer}{dot}{}", self.field), problem: self.problem }
    }
}

impl Method {
    /// Encodes the body of a POST. An empty one means `{}`.
    pub fn read_body(&self, body: &[u8]) -> Result<Vec<u8>, Mistake> {
        if body.is_empty() {
            return Ok(Vec::new());
        }
        check_depth(body)?;
        let request = json::from_slice::<&RawValue>(body)
            .map_err(|error| Mistake::new(format!("it cannot be read as JSON: {error}")))?;
        message(self.input.get(), request.get())
    }

    /// Encodes the query of a GET. A list is given by repeating its name.
    pub fn read_query(&self, query: &str) -> Result<Vec<u8>, Mistake> {
        let (shape, mut given) = (self.input.get(), BTreeMap::<String, Vec<Value>>::new());
        for (name, text) in form_urlencoded::parse(query.as_bytes()) {
            let field = find(shape, &name)?;
            if !field.is_parameter() {
                return Err(Mistake::new("it cannot be a parameter: use POST").within(&name));
            }
            given.entry(name.into_owned()).or_default().push(parameter(&field.kind, &text));
        }
        let mut members = Map::new();
        for (name, mut values) in given {
            let value = match (find(shape, &name)?.count, values.len()) {
                (Count::List, _) => Value::Array(values),
                (_, 1) => values.remove(0),
                _ => return Err(Mistake::new(REPEATED).within(&name)),
            };
            members.insert(name, value);
        }
        message(shape, &Value::Object(members).to_string())
    }
}

/// A text that is not of the field's type stays a string, and is refused like one in a body.
fn parameter(kind: &Type, text: &str) -> Value {
    let is_bare =
        matches!(kind, Type::Bool | Type::Double | Type::Integer(Integer { is_quoted: false, .. }));
    let bare = is_bare.then(|| json::from_str::<Value>(text).ok()).flatten();
    bare.unwrap_or_else(|| Value::from(text))
}

fn check_depth(text: &[u8]) -> Result<(), Mistake> {
    let (mut depth, mut is_quoted, mut is_escaped) = (0_usize, false, false);
    for byte in text {
        match byte {
            _ if is_escaped => is_escaped = false,
            b'\\' => is_escaped = true,
            b'"' => is_quoted = !is_quoted,
            b'{' | b'[' if !is_quoted => depth += 1,
            b'}' | b']' if !is_quoted => depth = depth.saturating_sub(1),
            _ => {}
        }
        if depth > DEPTH_MAX {
            return Err(Mistake::new(format!("it is nested deeper than {DEPTH_MAX} levels")));
        }
    }
    Ok(())
}

pub(super) fn message(shape: &Shape, text: &str) -> Result<Vec<u8>, Mistake> {
    let (mut out, mut given) = (Vec::new(), Vec::<(String, &Field, Range<usize>)>::new());
    for (name, value) in members(text)? {
        let (field, start) = (find(shape, &name)?, out.len());
        let written = if field.name == name {
            member(field, value.get(), &mut out)
        } else {
            scalar(field.number, &Type::Text, value.get(), &mut out)
        };
        written.map_err(|mistake| mistake.within(&name))?;
        if out.len() == start {
            continue;
        }
        // Two members of a oneof, or bytes and a text that differ.
        let rival = given.iter().find(|(_, other, encoded)| {
            let is_same_choice = field.choice.is_some() && other.choice == field.choice;
            (is_same_choice || other.number == field.number) && out[encoded.clone()] != out[start..]
        });
        if let Some((other, ..)) = rival {
            return Err(Mistake::new(format!("give either this or {other}")).within(&name));
        }
        given.push((name, field, start..out.len()));
    }
    Ok(out)
}

fn find<'a>(shape: &'a Shape, name: &str) -> Result<&'a Field, Mistake> {
    let is_meant = |field: &&Field| field.name == name || field.text_name.as_deref() == Some(name);
    shape.fields.iter().find(is_meant).ok_or_else(|| {
        let names = shape.fields.iter().map(|field| field.name.as_str());
        let known = names.chain(shape.fields.iter().filter_map(|field| field.text_name.as_deref()));
        let nearest = known
            .filter(|_| name.len() <= NAME_BYTES_MAX)
            .map(|known| (strsim::damerau_levenshtein(name, known), known))
            .filter(|(distance, _)| *distance <= name.len().div_ceil(3))
            .min_by_key(|(distance, _)| *distance);
        let advice = match nearest {
            Some((_, near)) => format!("did you mean {near}?"),
            None if shape.fields.is_empty() => "remove it".to_owned(),
            None => {
                let all: Vec<_> = shape.fields.iter().map(|field| field.name.as_str()).collect();
                format!("the fields are {}", all.join(", "))
            }
        };
        Mistake::new(format!("there is no such field: {advice}")).within(name)
    })
}

fn member(field: &Field, text: &str, out: &mut Vec<u8>) -> Result<(), Mistake> {
    match field.count {
        // Services look only at which member of a oneof is set, so `"clear": false` would clear.
        Count::Optional
            if field.choice.is_some() && field.kind == Type::Bool && text == "false" => {}
        Count::One | Count::Optional => scalar(field.number, &field.kind, text, out)?,
        Count::List => {
            let items = json::from_str::<Vec<&RawValue>>(text);
            let items = items.map_err(|_| Mistake::new("give an array"))?;
            for (index, item) in items.into_iter().enumerate() {
                scalar(field.number, &field.kind, item.get(), out)
                    .map_err(|mistake| mistake.within(&format!("[{index}]")))?;
            }
        }
        Count::Map(pair) => {
            let (key, content) = pair.pair();
            for (name, value) in members(text)? {
                let mut entry = Vec::new();
                delimited(key.number, name.as_bytes(), &mut entry);
                if content.count != Count::Optional || value.get() != "null" {
                    scalar(content.number, &content.kind, value.get(), &mut entry)
                        .map_err(|mistake| mistake.within(&name))?;
                }
                delimited(field.number, &entry, out);
            }
        }
    }
    Ok(())
}

/// Encodes one value of a field.
fn scalar(number: u32, kind: &Type, text: &str, out: &mut Vec<u8>) -> Result<(), Mistake> {
    let string = || json::from_str::<String>(text).ok();
    let wrong = |wanted: &str| {
        let or_nothing = if text == "null" { ", or leave it out" } else { "" };
        Mistake::new(format!("give {wanted}{or_nothing}"))
    };
    match kind {
        Type::Bool => {
            let value = text.parse::<bool>().map_err(|_| wrong("true or false"))?;
            varint(number, value.into(), out);
        }
        Type::Integer(form) => {
            let digits = if form.is_quoted { string() } else { Some(text.to_owned()) };
            let value = digits.and_then(|digits| integer(form, &digits)).ok_or_else(|| {
                let (min, max) = (form.range.start(), form.range.end());
                let quoted = if form.is_quoted { " as a string" } else { "" };
                wrong(&format!("an integer from {min} to {max}{quoted}"))
            })?;
            varint(number, value, out);
        }
        Type::Double => {
            let value = json::from_str::<Option<f64>>(text).map_err(|_| wrong("a number"))?;
            encode_key(number, WireType::SixtyFourBit, out);
            out.extend(value.unwrap_or(f64::NAN).to_le_bytes());
        }
        Type::Text => delimited(number, string().ok_or_else(|| wrong("a string"))?.as_bytes(), out),
        Type::Document => delimited(number, text.as_bytes(), out),
        Type::Bytes => {
            let bytes = string().and_then(|base64| STANDARD.decode(base64).ok());
            delimited(number, &bytes.ok_or_else(|| wrong("a string in base64"))?, out);
        }
        Type::Time => {
            let time = string().and_then(|time| timestamp(&time));
            let time = time.ok_or_else(|| wrong("a time such as \"2026-01-31T12:00:00Z\""))?;
            delimited(number, &time.encode_to_vec(), out);
        }
        Type::Duration => {
            let seconds = string().and_then(|seconds| seconds.parse::<Duration>().ok());
            let seconds = seconds.ok_or_else(|| wrong("seconds such as \"1.5s\""))?;
            delimited(number, &seconds.encode_to_vec(), out);
        }
        Type::Enum(_, labels) => {
            let given = string();
            let found = labels.iter().find(|(_, label)| given.as_ref() == Some(*label));
            let (value, _) = found.ok_or_else(|| {
                let labels: Vec<_> = labels.values().map(String::as_str).collect();
                wrong(&format!("one of: {}", labels.join(", ")))
            })?;
            varint(number, i64::from(*value).cast_unsigned(), out);
        }
        Type::Message(shape) => delimited(number, &message(shape.get(), text)?, out),
    }
    Ok(())
}

fn integer(form: &Integer, digits: &str) -> Option<u64> {
    // The cast keeps the bits of an unsigned number.
    let value = digits.parse::<i128>().ok().filter(|value| form.range.contains(value))? as i64;
    let encoded = if form.is_zigzag { (value << 1) ^ (value >> 63) } else { value };
    Some(encoded.cast_unsigned())
}

fn timestamp(text: &str) -> Option<Timestamp> {
    let time = OffsetDateTime::parse(text, &Rfc3339).ok()?;
    Some(Timestamp { seconds: time.unix_timestamp(), nanos: time.nanosecond().cast_signed() })
}

fn varint(number: u32, value: u64, out: &mut Vec<u8>) {
    encode_key(number, WireType::Varint, out);
    encode_varint(value, out);
}

fn delimited(number: u32, bytes: &[u8], out: &mut Vec<u8>) {
    encode_key(number, WireType::LengthDelimited, out);
    encode_varint(bytes.len() as u64, out);
    out.extend_from_slice(bytes);
}

/// The members of an object, in the order of the text.
fn members(text: &str) -> Result<Vec<(String, &RawValue)>, Mistake> {
    let Members(members) = json::from_str(text).map_err(|_| Mistake::new("give an object"))?;
    let mut names = BTreeSet::new();
    if let Some((name, _)) = members.iter().find(|&(name, _)| !names.insert(name.as_str())) {
        return Err(Mistake::new(REPEATED).within(name));
    }
    Ok(members)
}

/// Unlike a map, it keeps a name that is repeated. It is its own visitor.
struct Members<'a>(Vec<(String, &'a RawValue)>);

impl<'de> Deserialize<'de> for Members<'de> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(Self(Vec::new()))
    }
}

impl<'de> Visitor<'de> for Members<'de> {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut map: A) -> Result<Self, A::Error> {
        while let Some(member) = map.next_entry()? {
            self.0.push(member);
        }
        Ok(self)
    }
}
