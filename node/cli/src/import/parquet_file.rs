//! Reads a Parquet file for an import: a table, or one of the hub's own archives. Rows count as lines, from 1.

use std::fs::File;

use drover_base::readings_file::batches::{Batches, Row};
use drover_base::readings_file::columns::{Columns, Header};
use drover_base::readings_file::options::Options;
use drover_base::readings_file::table::{Cell, Table};
use drover_base::readings_file::times::NO_ZONE;
use drover_core::decimal::Decimal;
use drover_core::document::Value;
use drover_core::ids::LogTime;
use drover_core::json::render_value;
use drover_core::message::Source;
use drover_core::readings::layout::Layout;
use drover_core::readings::samples::{self, Envelope};
use drover_core::readings::shortest;
use drover_core::readings::{computed, dating, ranges};
use jiff::Timestamp;
use jiff::tz::TimeZone;
use parquet::basic::{ConvertedType, LogicalType, TimeUnit};
use parquet::errors::ParquetError;
use parquet::file::reader::{FileReader as _, SerializedFileReader};
use parquet::record::Field;
use parquet::schema::types::Type;

/// The columns by which an archive is recognized.
const ARCHIVE: [&str; 4] = ["device", "source", "body", "stream_offset"];
const DAY_S: i64 = 24 * 3_600;

/// The type of a column with times.
#[derive(Debug, Clone, Copy)]
struct Stamp {
    unit_ns: i128,
    is_local: bool,
}

pub(super) fn read(file: File, options: &Options, batches: &mut Batches) -> Result<(), String> {
    let damaged = |error: ParquetError| error.to_string();
    let reader = SerializedFileReader::new(file).map_err(damaged)?;
    let schema = reader.metadata().file_metadata().schema_descr();
    // The library cannot convert this type.
    if let Some(column) =
        schema.columns().iter().find(|it| it.converted_type() == ConvertedType::INTERVAL)
    {
        return Err(format!("its column {} has intervals: remove it", column.name()));
    }
    let fields = schema.root_schema().get_fields();
    let names: Vec<_> = fields.iter().map(|field| field.name().to_owned()).collect();
    let stamps: Vec<_> = fields.iter().map(|field| stamp(field)).collect();
    let (is_archive, has_zone) =
        (ARCHIVE.iter().all(|name| names.iter().any(|it| it == name)), options.zone.is_some());
    let timestamp = stamps.iter().position(Option::is_some);
    let header = Header { titles: names, timestamp, ..Header::default() };
    let (columns, mut table) = (Columns::new(&header, options)?, Table::new(options));
    if !is_archive {
        batches.leave_out(&columns.left_out);
    }
    if !has_zone && stamps[columns.time].is_some_and(|stamp| stamp.is_local) {
        return Err(format!(
            "the times of its column {} have no zone: {NO_ZONE}",
            columns.titles[columns.time]
        ));
    }
    for (number, row) in (1..).zip(reader.get_row_iter(None).map_err(damaged)?) {
        let row = row.map_err(damaged)?.into_columns();
        let outcome = if is_archive {
            add_message(number, &row, batches)
        } else {
            let cells = row.iter().zip(&stamps).map(|((_, field), stamp)| cell(field, *stamp));
            table.add(number, &columns, &cells.collect::<Vec<_>>(), batches)
        };
        batches.end_line(number, outcome);
    }
    table.times.repeated.finish(batches);
    Ok(())
}

fn stamp(column: &Type) -> Option<Stamp> {
    let Some(LogicalType::Timestamp(kind)) = column.get_basic_info().logical_type_ref() else {
        return None;
    };
    let unit_ns = match kind.unit {
        TimeUnit::MILLIS => 1_000_000,
        TimeUnit::MICROS => 1_000,
        TimeUnit::NANOS => 1,
    };
    Some(Stamp { unit_ns, is_local: !kind.is_adjusted_to_u_t_c })
}

fn cell(field: &Field, stamp: Option<Stamp>) -> Cell<'static> {
    let (time, is_local) = match (field, stamp) {
        (
            Field::Long(count) | Field::TimestampMillis(count) | Field::TimestampMicros(count),
            Some(stamp),
        ) => {
            let ms = i128::from(*count) * stamp.unit_ns / 1_000_000;
            (Timestamp::from_millisecond(ms as i64), stamp.is_local)
        }
        (Field::TimestampMillis(ms), None) => (Timestamp::from_millisecond(*ms), false),
        (Field::TimestampMicros(us), None) => (Timestamp::from_microsecond(*us), false),
        (Field::Date(days), _) => (Timestamp::from_second(i64::from(*days) * DAY_S), true),
        _ => return Cell::Value(value(field)),
    };
    match time {
        Ok(time) if is_local => Cell::Local(TimeZone::UTC.to_datetime(time)),
        Ok(time) => Cell::Instant(time),
        Err(_) => Cell::Value(Value::Null),
    }
}

fn value(field: &Field) -> Value {
    let digits = |text: String| Decimal::new(&text).map_or(Value::Null, Value::Decimal);
    match field {
        Field::Bool(flag) => Value::Bool(*flag),
        Field::Long(number) => Value::Integer(*number),
        Field::Double(number) => shortest(*number),
        // As a double, 21.1 would have many more digits.
        Field::Float(number) => digits(format!("{number:?}")),
        Field::Float16(number) => digits(format!("{number:?}")),
        Field::Decimal(_) => digits(field.to_string().trim_end_matches('.').to_owned()),
        Field::Byte(_)
        | Field::Short(_)
        | Field::Int(_)
        | Field::UByte(_)
        | Field::UShort(_)
        | Field::UInt(_)
        | Field::ULong(_) => digits(field.to_string()),
        Field::Str(text) => Value::Text(text.clone()),
        Field::Bytes(bytes) => {
            Value::Text(bytes.as_utf8().map_or_else(|_| hex::encode(bytes.data()), str::to_owned))
        }
        Field::Group(row) => {
            Value::Object(row.get_column_iter().map(|(key, it)| (key.clone(), value(it))).collect())
        }
        Field::ListInternal(list) => Value::Array(list.elements().iter().map(value).collect()),
        Field::MapInternal(map) => {
            let member = |(key, it): &(Field, Field)| Some((text(key)?.to_owned(), value(it)));
            Value::Object(map.entries().iter().filter_map(member).collect())
        }
        Field::TimeMillis(_) | Field::TimeMicros(_) => Value::Text(field.to_string()),
        Field::Date(_) | Field::TimestampMillis(_) | Field::TimestampMicros(_) => {
            Value::Text(cell(field, None).text().into_owned())
        }
        Field::Null => Value::Null,
    }
}

fn text(field: &Field) -> Option<&str> {
    if let Field::Str(text) = field { Some(text) } else { None }
}

/// Adds the samples of an archived message. Its body has all readings, which the columns do not.
fn add_message(number: u64, row: &[(String, Field)], batches: &mut Batches) -> Result<(), String> {
    let field = |name: &str| row.iter().find(|(column, _)| column == name).map(|(_, field)| field);
    let source = field("source").and_then(text).and_then(Source::from_name);
    let body = field("body").and_then(text).filter(|_| source.is_some_and(Source::has_samples));
    // Events have no readings, and only the first row of a message has its body.
    let Some(body) = body else { return Ok(()) };
    let device = field("device").and_then(text).unwrap_or_default();
    let Some(Field::TimestampMillis(received)) = field("received") else {
        return Err("it has no time".to_owned());
    };
    let properties = field("system_properties").map(value);
    let property = |name: &str| {
        let Some(Value::Object(properties)) = &properties else { return None };
        properties.get(name)?.as_text()
    };
    if property("content-type").is_some_and(|kind| !kind.to_ascii_lowercase().contains("json")) {
        return Ok(());
    }
    let envelope = Envelope {
        received: LogTime::new(received.unsigned_abs()),
        created: property("iothub-creation-time-utc"),
        component: property("dt-subject"),
        name_levels: property(samples::NAME_LEVELS),
        layout: property(Layout::PROPERTY),
        dating: property(dating::PROPERTY),
        is_import: source == Some(Source::Imports),
        divided: property(computed::PROPERTY).and_then(computed::divided),
    };
    let body = body.trim_start_matches('\u{feff}').trim_end_matches('\0');
    let mut all = samples::of(body.as_bytes(), &envelope);
    if let Some(results) = property(computed::PROPERTY) {
        computed::add(results, &mut all);
    }
    if let Some(violated) = property(ranges::PROPERTY) {
        ranges::apply(violated, property(ranges::RESULTS), &mut all, &mut |_, _, _| {});
    }
    all.into_iter().try_for_each(|sample| {
        let values = render_value(&sample.values);
        batches.add(number, Row { device, time: sample.time, values, is_single: false })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_of_day_and_a_nested_timestamp_are_texts() {
        assert_eq!(cell(&Field::TimeMillis(3_600_500), None).text(), "01:00:00.500");
        assert_eq!(value(&Field::TimestampMillis(1_000)).as_text(), Some("1970-01-01T00:00:01Z"));
    }
}
