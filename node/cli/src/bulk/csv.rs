//! Parses the CSV files that the console's *Add many* takes: a header such as `id,password,type,tags.site`, then one
//! device or asset per line.

use std::borrow::Cow;
use std::collections::BTreeMap;

use drover_base::readings_file::csv::Parser;
use drover_base::user_input::{trimmed, unquoted};
use drover_core::definitions::DeviceType;
use drover_core::document::{Object, Value};
use drover_core::json;
use drover_proto::admin::authentication::Kind;
use drover_proto::admin::{Authentication, CreateDeviceRequest, Secret};

use crate::Failure;
use crate::output::counted;

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Column {
    Id,
    Password,
    Type,
    /// A dot in the name leads into a group of tags.
    Tag(String),
    Label,
    Parent,
    Input(String),
}

/// The columns that a kind of file may have.
pub(crate) struct Columns {
    pub(crate) has: fn(&Column) -> bool,
    /// The same for an error message.
    pub(crate) titles: &'static str,
}

const OF_DEVICES: Columns = Columns {
    has: |column| matches!(column, Column::Id | Column::Password | Column::Type | Column::Tag(_)),
    titles: "id, password, type or tags.NAME",
};

impl Column {
    fn titled(title: &str) -> Option<Self> {
        let title = trimmed(title);
        if let Some((prefix, name)) = title.split_once('.') {
            if prefix.eq_ignore_ascii_case("inputs") && !name.is_empty() {
                return Some(Self::Input(name.to_owned()));
            }
            let is_tag = prefix.eq_ignore_ascii_case("tags") && !name.split('.').any(str::is_empty);
            return is_tag.then(|| Self::Tag(name.to_owned()));
        }
        match title.to_lowercase().replace([' ', '_', '-'], "").as_str() {
            "id" | "device" | "deviceid" => Some(Self::Id),
            "password" => Some(Self::Password),
            "type" | "devicetype" => Some(Self::Type),
            "label" => Some(Self::Label),
            "parent" => Some(Self::Parent),
            _ => None,
        }
    }
}

/// The separator, if the text begins with a header. Ids may contain `,` and `;`, so only a known title marks a header.
pub(crate) fn separator(text: &str) -> Option<u8> {
    let first = text.split(['\r', '\n']).map(trimmed).find(|line| !line.is_empty())?;
    // The last of equal counts wins, which is the comma.
    let separator =
        b"\t;,".iter().copied().max_by_key(|it| first.matches(char::from(*it)).count())?;
    let is_header = if first.contains(char::from(separator)) {
        first.split(char::from(separator)).any(|title| Column::titled(unquoted(title)).is_some())
    } else {
        // A list of ids may well begin with `device`.
        let title = unquoted(first);
        Column::titled(title) == Some(Column::Id) && !title.eq_ignore_ascii_case("device")
    };
    (is_header && !first.starts_with(['{', '['])).then_some(separator)
}

pub(super) fn parse(text: &str, separator: u8) -> Result<Vec<CreateDeviceRequest>, Failure> {
    let all = records(text, separator, &OF_DEVICES, request)?;
    Ok(all.into_iter().map(|(_, device)| device).collect())
}

/// What `read` makes of each line, with the line's number. Each line has an id of its own, and a cell for each column.
///
/// Errors name the line. No cell has a line break, so a stray quote is found on its own line.
pub(crate) fn records<T>(
    text: &str,
    separator: u8,
    allowed: &Columns,
    read: impl Fn(&[Column], &[Cow<'_, str>]) -> Result<T, String>,
) -> Result<Vec<(usize, T)>, Failure> {
    let text = text.replace("\r\n", "\n");
    let mut parser = Parser::new(separator);
    let mut columns = Vec::new();
    let mut all = Vec::new();
    let mut lines_by_id = BTreeMap::new();
    for (number, line) in (1_usize..).zip(text.split(['\r', '\n'])) {
        if trimmed(line).is_empty() {
            continue;
        }
        let refused = |problem: &str| Failure::Usage(format!("line {number}: {problem}"));
        let line = format!("{line}\n");
        let cells = parser.fields(&line).map_err(refused)?;
        if columns.is_empty() {
            columns = header(&cells, allowed).map_err(|problem| refused(&problem))?;
        } else if cells.iter().any(|cell| !trimmed(cell).is_empty()) {
            let id = id_of(&columns, &cells).map_err(|problem| refused(&problem))?;
            if let Some(earlier) = lines_by_id.insert(id, number) {
                return Err(refused(&format!("line {earlier} has the same id")));
            }
            all.push((number, read(&columns, &cells).map_err(|problem| refused(&problem))?));
        }
    }
    Ok(all)
}

/// Refuses an unknown column. As a tag, a column of passwords would be shown to every viewer.
fn header(titles: &[Cow<'_, str>], allowed: &Columns) -> Result<Vec<Column>, String> {
    let mut columns = Vec::new();
    for title in titles {
        let column = Column::titled(title)
            .filter(allowed.has)
            .ok_or_else(|| format!("the column {title:?} is unknown: use {}", allowed.titles))?;
        if columns.contains(&column) {
            return Err(format!("the column {title:?} repeats an earlier one"));
        }
        columns.push(column);
    }
    if !columns.contains(&Column::Id) {
        return Err("the header has no column id".to_owned());
    }
    Ok(columns)
}

fn id_of(columns: &[Column], cells: &[Cow<'_, str>]) -> Result<String, String> {
    if cells.len() != columns.len() {
        let fields = counted(cells.len() as u64, "field");
        return Err(format!("it has {fields}, and the header has {}", columns.len()));
    }
    let place = columns.iter().position(|column| *column == Column::Id);
    let id = place.map(|place| trimmed(&cells[place])).filter(|id| !id.is_empty());
    id.map(str::to_owned).ok_or_else(|| "it has no id".to_owned())
}

fn request(columns: &[Column], cells: &[Cow<'_, str>]) -> Result<CreateDeviceRequest, String> {
    let mut device = CreateDeviceRequest::default();
    let mut tags = Object::new();
    for (column, cell) in columns.iter().zip(cells) {
        let text = trimmed(cell);
        match column {
            Column::Id => text.clone_into(&mut device.id),
            Column::Password => device.authentication = Some(password(cell)),
            Column::Type | Column::Tag(_) if text.is_empty() => {}
            Column::Type => set_tag(&mut tags, DeviceType::TAG, Value::Text(text.to_owned()))?,
            Column::Tag(name) => add_tag(&mut tags, name, text)?,
            Column::Label | Column::Parent | Column::Input(_) => {
                return Err("it has a column that only assets have".to_owned());
            }
        }
    }
    if !tags.is_empty() {
        device.tags = json::render_object(&tags);
    }
    Ok(device)
}

/// The hub generates a password for an empty cell.
fn password(cell: &str) -> Authentication {
    let secret = Secret { secret: cell.to_owned(), generate: cell.is_empty(), keep_former: None };
    Authentication { kind: Some(Kind::Password(secret)) }
}

/// The text of a cell is JSON if it can be read as that, such as a number.
pub(crate) fn add_tag(tags: &mut Object, name: &str, text: &str) -> Result<(), String> {
    let value = json::parse_value(text.as_bytes());
    set_tag(tags, name, value.unwrap_or_else(|_| Value::Text(text.to_owned())))
}

fn set_tag(tags: &mut Object, name: &str, value: Value) -> Result<(), String> {
    let twice = || format!("the tag {name} is set twice");
    let mut keys = name.split('.');
    let last = keys.next_back().unwrap_or(name);
    let mut group = tags;
    for key in keys {
        let member = group.entry(key.to_owned()).or_insert_with(|| Value::Object(Object::new()));
        let Value::Object(inner) = member else { return Err(twice()) };
        group = inner;
    }
    if group.insert(last.to_owned(), value).is_some() { Err(twice()) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Result<Vec<CreateDeviceRequest>, Failure> {
        parse(text, separator(text).expect("it has a header"))
    }

    #[test]
    fn a_line_gives_a_device_its_password_type_and_tags() {
        let text = "Device ID,password,type,tags.site.name,tags.limit\r\n\r\n\
                    van-77,\"a,\"\"b\",7,north,1.50\r\n,,,,\r\nvan-78,,,,\r\n";
        for mark in [",", ";", "\t"] {
            let devices = read(&text.replace(',', mark)).expect("all lines are valid");
            let [full, bare] = devices.as_slice() else { panic!("{devices:?}") };
            assert_eq!((full.id.as_str(), bare.id.as_str()), ("van-77", "van-78"));
            assert_eq!(full.authentication, Some(password(&format!("a{mark}\"b"))));
            assert_eq!(full.tags, r#"{"deviceType":"7","limit":1.50,"site":{"name":"north"}}"#);
            assert_eq!((&bare.authentication, bare.tags.as_str()), (&Some(password("")), ""));
        }
    }

    #[test]
    fn without_a_column_of_passwords_a_device_gets_keys() {
        let devices = read("id\nvan-77\n").expect("all lines are valid");
        let expected = CreateDeviceRequest { id: "van-77".to_owned(), ..Default::default() };
        assert_eq!(devices, [expected]);
    }

    #[test]
    fn ids_and_json_are_not_taken_for_a_header() {
        for text in ["", "a\nid", "a,b\nc;d", "device\nb", r#"{"tags":{"a":[1,"id",2]}}"#] {
            assert_eq!(separator(text), None, "{text}");
        }
    }

    #[test]
    fn a_mistake_is_reported_by_its_line() {
        for (text, expected) in [
            ("id,secret\na,b", "line 1: the column \"secret\" is unknown"),
            ("id,parent\na,b", "line 1: the column \"parent\" is unknown"),
            ("type,password\na,b", "line 1: the header has no column id"),
            ("id,device\na,b", "line 1: the column \"device\" repeats"),
            ("id,password\n\na", "line 3: it has 1 field, and the header has 2"),
            ("id,password\n,b", "line 2: it has no id"),
            ("id,password\na,b\na,c", "line 3: line 2 has the same id"),
            ("id,password\na,\"b\nc,d", "line 2: a quote is not closed"),
            ("id,tags.a,tags.a.b\nx,1,2", "line 2: the tag a.b is set twice"),
        ] {
            let Err(Failure::Usage(problem)) = read(text) else { panic!("{text} was taken") };
            assert!(problem.starts_with(expected), "{problem}");
        }
    }
}
