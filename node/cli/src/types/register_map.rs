//! Converts a register map in CSV into the document of a device type. The map is checked here, for a dry run, and the rest by the hub.
//!
//! The console reads the same files, in `node/console/src/modbus/map.ts`.

use std::borrow::Cow;

use drover_base::readings_file::csv::Parser;
use drover_base::user_input::trimmed;
use drover_core::definitions::RegisterMap;
use drover_core::json::parse_object;
use serde_json::{Map, Value, json};

use crate::Failure;
use crate::output::counted;

const TABLES: [&str; 4] = ["holding", "input", "coil", "discrete"];
const COLUMNS: [&str; 18] = [
    "name",
    "label",
    "unit",
    "holding",
    "input",
    "coil",
    "discrete",
    "type",
    "order",
    "bit",
    "scale",
    "offset",
    "exponentAt",
    "invalid",
    "write",
    "minimum",
    "maximum",
    "counter",
];

type Members = Map<String, Value>;

/// One bad line fails the whole file, and the error names it.
pub(super) fn document(text: &str, base: u8, order: Option<&str>) -> Result<Value, Failure> {
    let text = text.replace("\r\n", "\n");
    let lines = (1_usize..).zip(text.split(['\r', '\n']));
    let mut lines = lines.filter(|(_, line)| !trimmed(line).is_empty()).peekable();
    let first = lines.peek().map_or("", |(_, line)| *line);
    // The last of equal counts wins, which is the comma.
    let separator = b"\t;,".iter().copied().max_by_key(|it| first.matches(char::from(*it)).count());
    let mut parser = Parser::new(separator.unwrap_or(b','));
    let mut columns = Vec::new();
    let mut document = json!({ "modbus": { "base": base } });
    for (number, line) in lines {
        let refused = |problem: &str| Failure::Usage(format!("line {number}: {problem}"));
        let line = format!("{line}\n");
        let cells = parser.fields(&line).map_err(refused)?;
        if columns.is_empty() {
            columns = header(&cells).map_err(|problem| refused(&problem))?;
        } else if cells.iter().any(|cell| !trimmed(cell).is_empty()) {
            let added = keys(&columns, &cells).and_then(|keys| add(&mut document, keys));
            added.map_err(|problem| refused(&problem))?;
        }
    }
    if document["modbus"]["registers"].is_null() {
        return Err(Failure::Usage("the file has no line with a value".to_owned()));
    }
    if let Some(order) = order {
        document["modbus"]["order"] = json!(order);
    }
    let parsed = parse_object(document.to_string().as_bytes()).unwrap_or_default();
    RegisterMap::of(&parsed)
        .map_err(|it| Failure::Usage(format!("{}: {}", it.path, it.problem)))?;
    Ok(document)
}

/// Refuses an unknown column, because a mistyped `scale` would give wrong readings.
fn header(titles: &[Cow<'_, str>]) -> Result<Vec<&'static str>, String> {
    let mut columns = Vec::new();
    for title in titles {
        let known = COLUMNS.into_iter().find(|it| it.eq_ignore_ascii_case(trimmed(title)));
        let column = known.ok_or_else(|| {
            format!("the column {title:?} is unknown: use {}", COLUMNS.join(", "))
        })?;
        if columns.contains(&column) {
            return Err(format!("the column {title:?} repeats an earlier one"));
        }
        columns.push(column);
    }
    Ok(columns)
}

/// The cells of a line that are not empty, by their columns.
fn keys(columns: &[&str], cells: &[Cow<'_, str>]) -> Result<Members, String> {
    if cells.len() != columns.len() {
        let fields = counted(cells.len() as u64, "field");
        return Err(format!("it has {fields}, and the header has {}", columns.len()));
    }
    let mut keys = Members::new();
    for (column, cell) in columns.iter().zip(cells) {
        let text = trimmed(cell);
        if text.is_empty() {
            continue;
        }
        let raw = |text: &str| text.parse::<i64>().map_or_else(|_| json!(text), Value::from);
        let value = match *column {
            "name" | "label" | "unit" => json!(text),
            "type" => json!(text.to_lowercase()),
            "order" => json!(text.to_uppercase()),
            "counter" => match text.to_lowercase().as_str() {
                "yes" | "true" => json!(true),
                "no" | "false" => continue,
                _ => return Err(format!("counter: {text:?} is neither yes nor no")),
            },
            "invalid" => text.split_whitespace().map(raw).collect(),
            _ => number(text).ok_or_else(|| {
                format!("{column}: {text:?} is not a number such as 100, 0x64 or 0.1")
            })?,
        };
        keys.insert((*column).to_owned(), value);
    }
    Ok(keys)
}

fn number(text: &str) -> Option<Value> {
    if let Some(digits) = text.to_lowercase().strip_prefix("0x") {
        return u32::from_str_radix(digits, 16).ok().map(Value::from);
    }
    let decimal = || text.parse::<f64>().ok().filter(|it| it.is_finite()).map(Value::from);
    text.parse::<i64>().ok().map(Value::from).or_else(decimal)
}

/// A value with `write` also becomes a setting, which takes its limits.
fn add(document: &mut Value, mut keys: Members) -> Result<(), String> {
    let Some(Value::String(name)) = keys.remove("name") else {
        return Err("it has no name".to_owned());
    };
    if !document["modbus"]["registers"][&name].is_null() {
        return Err(format!("an earlier line has the name {name}"));
    }
    if TABLES.iter().filter(|table| keys.contains_key(**table)).count() != 1 {
        return Err(format!("it needs an address in exactly one of {}", TABLES.join(", ")));
    }
    let mut take = |wanted: [&str; 2]| -> Members {
        wanted.into_iter().filter_map(|key| keys.remove_entry(key)).collect()
    };
    let (mut reading, mut limits) = (take(["label", "unit"]), take(["minimum", "maximum"]));
    if keys.contains_key("write") {
        let kind = if keys.contains_key("coil") { "boolean" } else { "number" };
        limits.insert("type".to_owned(), json!(kind));
        limits.extend(reading.clone());
        document["desired"][&name] = Value::Object(limits);
    } else {
        reading.extend(limits);
    }
    reading.extend(keys.remove_entry("counter"));
    if !reading.is_empty() {
        document["readings"][&name] = Value::Object(reading);
    }
    document["modbus"]["registers"][&name] = Value::Object(keys);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_gives_a_value_its_reading_and_its_setting() {
        let text = "Name,unit,holding,coil,type,scale,invalid,write,maximum,counter\r\n\r\n\
                    power,W,0x10,,INT16,,0x8000 -1,,900,Yes\r\n,,,,,,,,,\r\n\
                    limit,%,0100,,uint16,0.1,,6,100,no\r\nrun,,,1,,,,5,,\r\n";
        let expected = json!({
            "modbus": { "base": 1, "order": "CDAB", "registers": {
                "power": { "holding": 16, "type": "int16", "invalid": ["0x8000", -1] },
                "limit": { "holding": 100, "type": "uint16", "scale": 0.1, "write": 6 },
                "run": { "coil": 1, "write": 5 },
            } },
            "readings": { "power": { "unit": "W", "maximum": 900, "counter": true }, "limit": { "unit": "%" } },
            "desired": {
                "limit": { "type": "number", "unit": "%", "maximum": 100 },
                "run": { "type": "boolean" },
            },
        });
        for mark in [",", ";", "\t"] {
            let read = document(&text.replace(',', mark), 1, Some("CDAB"));
            assert_eq!(read.expect("all lines are valid"), expected);
        }
    }

    #[test]
    fn a_mistake_is_reported_by_its_line() {
        for (text, expected) in [
            ("name,coil\n", "the file has no line with a value"),
            ("name,factor\na,1", "line 1: the column \"factor\" is unknown"),
            ("name,coil,Coil\na,1,1", "line 1: the column \"Coil\" repeats"),
            ("name,coil\n\na", "line 3: it has 1 field, and the header has 2"),
            ("name,coil\n,1", "line 2: it has no name"),
            ("name,coil\na,1\na,2", "line 3: an earlier line has the name a"),
            ("name,coil,input\na,1,1", "line 2: it needs an address in exactly one"),
            ("name;input;scale\na;1;0,1", "line 2: scale: \"0,1\" is not a number"),
            ("name,input,counter\na,1,x", "line 2: counter: \"x\" is neither"),
            ("name,input,type\na,1,Float", "modbus.registers.a.type: use int16"),
            ("name,input,scale\na,1,NaN", "line 2: scale: \"NaN\" is not a number"),
        ] {
            let Err(Failure::Usage(problem)) = document(text, 0, None) else {
                panic!("{text} was taken")
            };
            assert!(problem.starts_with(expected), "{problem}");
        }
    }
}
