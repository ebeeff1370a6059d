//! Turns the names of readings into places in a sample. `air.humidity` means what it means in `drover readings`.

use std::borrow::Cow;

use drover_core::document::Value;
use drover_core::json::{parse_value, render_value};
use drover_core::query::{Path, Segment};
use drover_core::readings::{NAME_BYTES_MAX, TEXT_CHARACTERS_MAX, is_reading, written};

/// A name with a larger index is a plain key, because all elements before it would have to be written.
const INDEX_MAX: usize = 1_000;
/// The memory of one row as a tree, and that of an object in it.
const ROW_BYTES_MAX: usize = 32 * 1024 * 1024;
const OBJECT_BYTES: usize = 640;

pub fn path(name: &str) -> Vec<Segment> {
    let is_small = |part: &Segment| !matches!(part, Segment::Item(INDEX_MAX..));
    let may_nest = name.len() <= NAME_BYTES_MAX && name.contains(['.', '[']);
    let path = may_nest.then(|| Path::parse(name).ok()).flatten().map(|path| path.segments);
    path.filter(|path| path.iter().all(is_small))
        .unwrap_or_else(|| vec![Segment::Member(name.to_owned())])
}

pub fn quoted(text: &str) -> String {
    serde_json::Value::from(text).to_string()
}

/// The JSON object that has a value at a path.
pub fn nested(path: &[Segment], json: String) -> String {
    path.iter().rfold(json, |inner, segment| match segment {
        Segment::Member(key) => format!("{{{}:{inner}}}", quoted(key)),
        Segment::Item(index) => format!("[{}{inner}]", "null,".repeat(*index)),
    })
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
pub struct Place {
    pub column: usize,
    pub name_bytes: usize,
    path: Vec<Segment>,
    /// The key as JSON, unless the place is nested.
    key: Option<String>,
}

/// Gives each column a place of its own. Beside `power`, the column `power.max` cannot be nested.
pub fn places(mut columns: Vec<(usize, &str)>) -> Result<Vec<Place>, String> {
    let weight = |segment: Segment| match segment {
        Segment::Member(_) => OBJECT_BYTES,
        Segment::Item(index) => OBJECT_BYTES + index * size_of::<Value>(),
    };
    if columns.iter().flat_map(|(_, name)| path(name)).map(weight).sum::<usize>() > ROW_BYTES_MAX {
        return Err("it has too many columns: split it".to_owned());
    }
    columns.sort_by_cached_key(|(_, name)| path(name).len());
    let (mut places, mut taken) = (Vec::new(), Value::Null);
    for (column, name) in columns {
        let choices = [path(name), vec![Segment::Member(name.to_owned())]];
        let free = choices.into_iter().find(|path| insert(&mut taken, path, Value::Bool(true)));
        let path = free.ok_or_else(|| format!("it has two columns {name}: rename one"))?;
        let key = if let [Segment::Member(key)] = &path[..] { Some(quoted(key)) } else { None };
        places.push(Place { column, name_bytes: written(&path).len(), path, key });
    }
    places.sort_by_key(|place| place.column);
    Ok(places)
}

/// The JSON object with these values, each of which is JSON.
pub fn object(values: &[(&Place, Cow<'_, str>)]) -> Result<String, String> {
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
