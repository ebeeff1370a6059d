//! Turns the rows of a table into samples. A wide table has a column for each reading. A long one has a name and a value.

use std::borrow::Cow;
use std::collections::BTreeSet;

use drover_core::decimal::Decimal;
use drover_core::document::Value;
use drover_core::json::render_value;
use drover_core::query::{Path, Segment};
use drover_core::readings::shortest;
use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::TimeZone;

use super::batches::{Batches, Row};
use super::times::{Times, since_1970};

/// The usual names of columns, in the order of preference. Case does not count.
const TIME: [&str; 6] = ["ts", "time", "timestamp", "_time", "datetime", "date"];
const DEVICE: [&str; 3] = ["device", "device_id", "deviceId"];
pub(super) const NAME: [&str; 5] = ["name", "metric", "key", "variable", "_field"];
pub(super) const VALUE: [&str; 2] = ["value", "_value"];
/// The ways in which programs write that there is no value.
const MISSING: [&str; 11] =
    ["", "null", "nan", "na", "<na>", "n/a", "#n/a", "#div/0!", "inf", "-inf", "\\N"];
/// A name with a larger index is a plain key, because all elements before it would have to be written.
const INDEX_MAX: usize = 1_000;

#[derive(Debug)]
pub(super) struct Options {
    pub(super) device: Option<String>,
    pub(super) zone: Option<TimeZone>,
    pub(super) time_column: Option<String>,
    pub(super) device_column: Option<String>,
}

impl Options {
    pub(super) fn time_names(&self) -> Vec<&str> {
        self.time_column.as_deref().map_or(TIME.into(), |name| vec![name])
    }

    pub(super) fn device_names(&self) -> Vec<&str> {
        self.device_column.as_deref().map_or(DEVICE.into(), |name| vec![name])
    }
}

/// The place of the column that has the first of these names.
pub(super) fn find(columns: &[impl AsRef<str>], names: &[&str]) -> Option<usize> {
    let place = |name: &&str| columns.iter().position(|it| it.as_ref().eq_ignore_ascii_case(name));
    names.iter().find_map(place)
}

#[derive(Debug)]
pub(super) enum Cell<'a> {
    /// Text whose type has to be guessed.
    Untyped(Cow<'a, str>),
    Value(Value),
    Instant(Timestamp),
    Local(DateTime),
}

impl Cell<'_> {
    fn text(&self) -> Cow<'_, str> {
        match self {
            Self::Untyped(text) => Cow::Borrowed(text),
            Self::Value(Value::Text(text)) => Cow::Borrowed(text),
            Self::Value(Value::Null) => Cow::Borrowed(""),
            Self::Value(value) => render_value(value).into(),
            Self::Instant(time) => time.to_string().into(),
            Self::Local(time) => time.to_string().into(),
        }
    }

    /// `None`: it has no value.
    fn json(&self, has_decimal_comma: bool) -> Option<Cow<'_, str>> {
        match self {
            Self::Untyped(text) => guessed(text, has_decimal_comma),
            Self::Value(Value::Null) => None,
            Self::Value(value) => Some(render_value(value).into()),
            Self::Instant(_) | Self::Local(_) => Some(quoted(&self.text()).into()),
        }
    }
}

/// A number keeps its digits. One with leading zeros is a text, such as a serial number.
fn guessed(text: &str, has_decimal_comma: bool) -> Option<Cow<'_, str>> {
    let number: Cow<'_, str> = if has_decimal_comma && text.contains(',') {
        text.replace(',', ".").into()
    } else {
        text.into()
    };
    if Decimal::new(&number).is_some() {
        return Some(number);
    }
    if MISSING.iter().any(|missing| missing.eq_ignore_ascii_case(text)) {
        return None;
    }
    let flag = ["true", "false"].into_iter().find(|flag| flag.eq_ignore_ascii_case(text));
    let lenient = number.parse().ok().filter(|_| number.contains(['.', '+']));
    let lenient = || lenient.map(|number| render_value(&shortest(number)));
    Some(flag.map_or_else(|| lenient().unwrap_or_else(|| quoted(text)).into(), Cow::Borrowed))
}

fn quoted(text: &str) -> String {
    serde_json::Value::from(text).to_string()
}

/// Where a reading goes in a sample. A name such as `air.humidity` means what it means in `drover readings`.
#[derive(Debug)]
pub(super) enum Place {
    /// The key as JSON, with its colon.
    Member(String),
    Nested(Vec<Segment>),
}

impl Place {
    pub(super) fn of(name: &str) -> Self {
        let is_small = |part: &Segment| !matches!(part, Segment::Item(INDEX_MAX..));
        let path = name.contains(['.', '[']).then(|| Path::parse(name).ok()).flatten();
        match path.map(|path| path.segments).filter(|path| path.iter().all(is_small)) {
            Some(path) => Self::Nested(path),
            None => Self::member(name),
        }
    }

    fn member(key: &str) -> Self {
        Self::Member(quoted(key) + ":")
    }
}

/// The JSON object with these values, each of which is JSON.
pub(super) fn object<'a>(values: impl Iterator<Item = (&'a Place, Cow<'a, str>)>) -> String {
    let (mut json, mut nested) = (String::with_capacity(64), Value::Null);
    for (place, value) in values {
        match place {
            Place::Member(key) => {
                json.extend([if json.is_empty() { "{" } else { "," }, key, &value]);
            }
            Place::Nested(path) => {
                let value = drover_core::json::parse_value(value.as_bytes());
                *slot(&mut nested, path) = value.unwrap_or(Value::Null);
            }
        }
    }
    match (json.is_empty(), nested) {
        (true, Value::Null) => "{}".to_owned(),
        (false, Value::Null) => json + "}",
        (true, nested) => render_value(&nested),
        (false, nested) => json + "," + &render_value(&nested)[1..],
    }
}

fn slot<'a>(value: &'a mut Value, path: &[Segment]) -> &'a mut Value {
    let Some((first, rest)) = path.split_first() else { return value };
    match (first, &*value) {
        (Segment::Member(_), Value::Object(_)) | (Segment::Item(_), Value::Array(_)) => {}
        (Segment::Member(_), _) => *value = Value::Object([].into()),
        (Segment::Item(_), _) => *value = Value::Array(Vec::new()),
    }
    match (first, value) {
        (Segment::Member(key), Value::Object(members)) => {
            slot(members.entry(key.clone()).or_insert(Value::Null), rest)
        }
        (Segment::Item(index), Value::Array(items)) => {
            items.resize(items.len().max(index + 1), Value::Null);
            slot(&mut items[*index], rest)
        }
        (_, value) => value,
    }
}

/// The places of the columns of a wide table. Beside `power`, the column `power.max` cannot be nested.
fn places(columns: Vec<(usize, &String)>) -> Result<Vec<(usize, Place)>, String> {
    let mut names = BTreeSet::new();
    if let Some((_, name)) = columns.iter().find(|(_, name)| !names.insert(name.as_str())) {
        return Err(format!("it has two columns {name}: rename one"));
    }
    let place = |(column, name): (usize, &String)| {
        let mut outer = name.match_indices(['.', '[']).map(|(end, _)| &name[..end]);
        let is_taken = outer.any(|outer| names.contains(outer));
        (column, if is_taken { Place::member(name) } else { Place::of(name) })
    };
    Ok(columns.into_iter().map(place).collect())
}

#[derive(Debug)]
enum Readings {
    Wide(Vec<(usize, Place)>),
    /// `text` has the values that are no numbers, as in the table `readings` of SQL.
    Long {
        name: usize,
        value: usize,
        text: Option<usize>,
    },
}

#[derive(Debug)]
pub(super) struct Table {
    width: usize,
    pub(super) time: usize,
    /// Its column, or its id.
    device: Result<usize, String>,
    readings: Readings,
    times: Times,
    pub(super) has_decimal_comma: bool,
}

impl Table {
    /// `timestamp` is a column whose type says that it has times.
    pub(super) fn new(
        columns: &[String],
        timestamp: Option<usize>,
        options: Options,
    ) -> Result<Self, String> {
        let missing = |what: &str, advice: &str| {
            format!("it has no column with {what}, only {:.200}: give {advice}", columns.join(", "))
        };
        let timestamp = timestamp.filter(|_| options.time_column.is_none());
        // A date beside a timestamp is the key of a partition.
        let is_better =
            |place: &usize| timestamp.is_none() || !columns[*place].eq_ignore_ascii_case("date");
        let time = find(columns, &options.time_names()).filter(is_better).or(timestamp);
        let time = time.ok_or_else(|| missing("times", "--time-column"))?;
        let device = match (find(columns, &options.device_names()), options.device) {
            (Some(column), None) => Ok(column),
            (None, Some(id)) => Err(id),
            (Some(column), Some(_)) => {
                return Err(format!(
                    "its column {} has the devices: remove --device",
                    columns[column]
                ));
            }
            (None, None) => return Err(missing("devices", "--device or --device-column")),
        };
        let readings = if let Some((name, value)) = find(columns, &NAME).zip(find(columns, &VALUE))
        {
            Readings::Long { name, value, text: find(columns, &["text"]) }
        } else {
            // pandas writes its index as a column without a name, or as `__index_level_0__`.
            let is_index = |name: &str| name.is_empty() || name.starts_with("__index_level_");
            let is_reading = |(place, name): &(usize, &String)| {
                *place != time && device != Ok(*place) && !is_index(name)
            };
            Readings::Wide(places(columns.iter().enumerate().filter(is_reading).collect())?)
        };
        let (width, times) = (columns.len(), Times::new(options.zone));
        Ok(Self { width, time, device, readings, times, has_decimal_comma: false })
    }

    pub(super) fn add(
        &mut self,
        line: u64,
        cells: &[Cell<'_>],
        batches: &mut Batches,
    ) -> Result<(), String> {
        if cells.len() != self.width {
            return Err(format!(
                "it has {} fields, and the header has {}",
                cells.len(),
                self.width
            ));
        }
        let json = |column: usize| cells[column].json(self.has_decimal_comma);
        let (values, name) = match &self.readings {
            Readings::Wide(columns) => {
                let values =
                    columns.iter().filter_map(|(column, place)| Some((place, json(*column)?)));
                (object(values), Cow::Borrowed(""))
            }
            Readings::Long { name, value, text } => {
                let (name, value) = (cells[*name].text(), json(*value).or_else(|| json((*text)?)));
                if name.is_empty() {
                    return Err("its reading has no name".to_owned());
                }
                let place = Place::of(&name);
                (object(value.map(|value| (&place, value)).into_iter()), name)
            }
        };
        let device = match &self.device {
            Ok(column) => cells[*column].text(),
            Err(id) => id.into(),
        };
        let series = (&*device, &*name);
        let time = match &cells[self.time] {
            Cell::Untyped(text) => self.times.of_text(text, series),
            Cell::Value(value) => self.times.of_value(value, series),
            Cell::Instant(time) => since_1970(*time),
            Cell::Local(local) => self.times.of_local(*local, series),
        }?;
        batches.add(line, Row { device: &device, time, values, is_single: !name.is_empty() })
    }
}
