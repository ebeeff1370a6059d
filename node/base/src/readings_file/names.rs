//! Turns the names of readings into places in a sample. `air.humidity` means what it means in `drover readings`.

use std::borrow::Cow;
use std::collections::BTreeMap;

use drover_core::document::Value;
use drover_core::json::{parse_value, render_value};
use drover_core::query::{Path, Segment};
use drover_core::readings::{
    ARRAY_ITEMS_MAX, NAME_BYTES_MAX, TEXT_CHARACTERS_MAX, is_reading, written,
};

/// The memory of one row as a tree, and that of an object in it.
const ROW_BYTES_MAX: usize = 32 * 1024 * 1024;
const OBJECT_BYTES: usize = 640;

/// The place of a name. A long array would give no readings, so a name such as `HR[40001]` is one key. `first_key` gets the first such name.
pub fn path(name: &str, first_key: &mut Option<String>) -> Vec<Segment> {
    let path = parsed(name);
    if elements(&path).all(|(_, index)| index < ARRAY_ITEMS_MAX) {
        return path;
    }
    first_key.get_or_insert_with(|| name.to_owned());
    vec![Segment::Member(name.to_owned())]
}

fn parsed(name: &str) -> Vec<Segment> {
    let may_nest = name.len() <= NAME_BYTES_MAX && name.contains(['.', '[']);
    let path = may_nest.then(|| Path::parse(name).ok()).flatten();
    path.map_or_else(|| vec![Segment::Member(name.to_owned())], |path| path.segments)
}

/// The arrays on a path, each with the index in it.
fn elements(path: &[Segment]) -> impl Iterator<Item = (&[Segment], usize)> {
    path.iter().enumerate().filter_map(|(place, segment)| match segment {
        Segment::Member(_) => None,
        Segment::Item(index) => Some((&path[..place], *index)),
    })
}

pub fn quoted(text: &str) -> String {
    serde_json::Value::from(text).to_string()
}

/// Describes the first part of a value that is too long to be a reading.
pub fn overlong(name: &str, value: &Value) -> Option<String> {
    if name.len() > NAME_BYTES_MAX {
        return Some(format!("the name {name:.40} has more than {NAME_BYTES_MAX} bytes"));
    }
    match value {
        Value::Null => None,
        Value::Object(members) => {
            members.iter().find_map(|(key, it)| overlong(&format!("{name}.{key}"), it))
        }
        Value::Array(items) => items.iter().find_map(|it| overlong(name, it)),
        Value::Bool(_) | Value::Integer(_) | Value::Decimal(_) | Value::Text(_) => {
            let problem = || format!("{name:.40} has more than {TEXT_CHARACTERS_MAX} characters");
            (!is_reading(value)).then(problem)
        }
    }
}

/// Where the cells of a column go.
#[derive(Debug)]
pub struct Destination {
    pub column: usize,
    pub name_bytes: usize,
    path: Vec<Segment>,
    /// The key as JSON, unless the place is nested.
    key: Option<String>,
}

/// Gives each column a place of its own. Beside `power`, the column `power.max` cannot be nested.
///
/// Also returns the first name that became a key because of its index.
pub fn places(columns: Vec<(usize, &str)>) -> Result<(Vec<Destination>, Option<String>), String> {
    let (mut bytes, mut lengths, mut paths) = (0, BTreeMap::new(), Vec::new());
    let mut first_key = None;
    for (column, name) in columns {
        let path = path(name, &mut first_key);
        bytes += path.len() * OBJECT_BYTES;
        for (array, index) in elements(&path) {
            let length = lengths.entry(written(array)).or_insert(0);
            bytes += index.saturating_sub(*length) * size_of::<Value>();
            *length = index.max(*length);
        }
        if bytes > ROW_BYTES_MAX {
            return Err("it has too many columns: split it".to_owned());
        }
        paths.push((column, name, path));
    }
    paths.sort_by_key(|(_, _, path)| path.len());
    let (mut places, mut taken) = (Vec::new(), Value::Null);
    for (column, name, path) in paths {
        let choices = [path, vec![Segment::Member(name.to_owned())]];
        let free = choices.into_iter().find(|path| insert(&mut taken, path, Value::Bool(true)));
        let path = free.ok_or_else(|| format!("it has two columns {name}: rename one"))?;
        let key = if let [Segment::Member(key)] = &path[..] { Some(quoted(key)) } else { None };
        places.push(Destination { column, name_bytes: written(&path).len(), path, key });
    }
    places.sort_by_key(|place| place.column);
    Ok((places, first_key))
}

/// The JSON object with these values, each of which is JSON.
pub fn object(values: &[(&Destination, Cow<'_, str>)]) -> Result<String, String> {
    let (mut json, mut nested) = (String::with_capacity(64), Value::Null);
    for (place, value) in values {
        if let Some(key) = &place.key {
            json.extend([if json.is_empty() { "{" } else { "," }, key.as_str(), ":", &**value]);
        } else {
            let value = parse_value(value.as_bytes())
                .map_err(|_| format!("{value:.40} is out of range"))?;
            insert(&mut nested, &place.path, value);
        }
    }
    Ok(match (json.is_empty(), nested) {
        (true, Value::Null) => "{}".to_owned(),
        (false, Value::Null) => json + "}",
        (true, nested) => render_value(&nested),
        (false, nested) => json + "," + &render_value(&nested)[1..],
    })
}

/// Returns false if another value is in the way.
fn insert(tree: &mut Value, path: &[Segment], value: Value) -> bool {
    if *tree == Value::Null {
        match path.first() {
            Some(Segment::Member(_)) => *tree = Value::Object([].into()),
            Some(Segment::Item(_)) => *tree = Value::Array(Vec::new()),
            None => {
                *tree = value;
                return true;
            }
        }
    }
    match (path, tree) {
        ([Segment::Member(key), rest @ ..], Value::Object(members)) => {
            insert(members.entry(key.clone()).or_insert(Value::Null), rest, value)
        }
        ([Segment::Item(index), rest @ ..], Value::Array(items)) => {
            items.resize(items.len().max(index + 1), Value::Null);
            insert(&mut items[*index], rest, value)
        }
        _ => false,
    }
}
