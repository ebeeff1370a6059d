//! The table that a route fills: its columns, and the statement that adds rows.

use drover_cluster::consumers::{Routed, SinkError};
use drover_edge::routed_properties;
use serde_json::{Map, Value};
use tokio_postgres::Client;
use tokio_postgres::types::Type;

use super::{error, samples};
use crate::cloud_event;

const DEFAULT_NAME: &str = "drover_messages";

/// Names and types, as `format_type` writes them. The names are those of the hub's own SQL tables.
const COLUMNS: [(&str, &str); 11] = [
    ("time", "timestamp with time zone"),
    ("device", "text"),
    ("generation", "bigint"),
    ("shard", "integer"),
    ("stream_offset", "bigint"),
    ("source", "text"),
    ("body", "jsonb"),
    ("binary_body", "bytea"),
    ("properties", "jsonb"),
    ("system_properties", "jsonb"),
    ("samples", "jsonb"),
];

/// Identifies an event. Hubs that share a table have the same offsets, and may have the same device ids and times. The generation
/// of a device is random, so it tells them apart. The key also serves questions about a device, and partitions by time.
const KEY: &str = "device, time, generation, shard, stream_offset";

/// The columns of a table, and whether it has a unique index on [`KEY`].
const DESCRIBE: &str = "
    SELECT a.attname::text, format_type(a.atttypid, a.atttypmod), EXISTS (
        SELECT FROM pg_index i WHERE i.indrelid = a.attrelid AND i.indisunique AND i.indpred IS NULL AND (
            SELECT string_agg(k.attname::text, ', ' ORDER BY k.attname) FROM pg_attribute k
            WHERE k.attrelid = i.indrelid AND k.attnum = ANY (i.indkey::int2[])
        ) = 'device, generation, shard, stream_offset, time'
    )
    FROM pg_attribute a WHERE a.attrelid = to_regclass($1) AND a.attnum > 0 AND NOT a.attisdropped";

#[derive(Debug)]
pub(super) struct Table {
    /// Quoted, with its schema if the URL names one.
    name: String,
}

/// An event as the table has it.
#[derive(Debug)]
pub(super) struct Row {
    at_ms: i64,
    device: String,
    generation: i64,
    shard: i32,
    offset: i64,
    source: &'static str,
    /// JSON, or `None`: the body is in `binary_body`.
    body: Option<String>,
    binary_body: Option<Vec<u8>>,
    properties: String,
    system_properties: String,
    /// JSON, or `None` if it would be too large.
    samples: Option<String>,
}

impl Table {
    pub(super) fn named(name: Option<&str>) -> Result<Self, String> {
        let parts: Vec<_> = name.unwrap_or(DEFAULT_NAME).split('.').collect();
        let is_legal = |part: &&str| {
            !part.is_empty() && part.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
        };
        if parts.len() > 2 || !parts.iter().all(is_legal) {
            return Err("url: the table has letters, digits and _, as in ?table=factory.messages"
                .to_owned());
        }
        let parts: Vec<_> = parts.iter().map(|part| format!("\"{part}\"")).collect();
        Ok(Self { name: parts.join(".") })
    }

    /// Makes the table if there is none. Otherwise its columns must be the right ones; it may have more.
    pub(super) async fn prepare(&self, client: &Client) -> Result<(), String> {
        let said = |error| error::text(&error);
        let known =
            client.query_typed(DESCRIBE, &[(&self.name, Type::TEXT)]).await.map_err(said)?;
        if known.is_empty() {
            return client.batch_execute(&self.definition()).await.map_err(said);
        }
        let Self { name } = self;
        for (column, kind) in COLUMNS {
            let found = known.iter().find(|row| row.get::<_, &str>(0) == column);
            let Some(found) = found.map(|row| row.get::<_, &str>(1)) else {
                return Err(format!(
                    "the table {name} has no column {column}: add it ({kind}), or name another table in the URL (?table=)"
                ));
            };
            if found != kind {
                return Err(format!(
                    "the column {column} of {name} is {found}, not {kind}: change it, or name another table in the URL (?table=)"
                ));
            }
        }
        if !known.iter().any(|row| row.get(2)) {
            return Err(format!(
                "the table {name} has no unique index that keeps repeated events out: CREATE UNIQUE INDEX ON {name} ({KEY})"
            ));
        }
        Ok(())
    }

    fn definition(&self) -> String {
        let optional = ["body", "binary_body", "samples"];
        let column = |(name, kind): &(&str, &str)| {
            let rule = if optional.contains(name) { "" } else { " NOT NULL" };
            format!("{name} {kind}{rule}, ")
        };
        let columns: String = COLUMNS.iter().map(column).collect();
        format!("CREATE TABLE IF NOT EXISTS {} ({columns}PRIMARY KEY ({KEY}))", self.name)
    }

    /// Adds the rows that are not there yet, in this order. The database judges which bodies are JSON to it: it refuses some that
    /// devices send, such as `"\u0000"`, and those are kept as bytes.
    pub(super) async fn insert(&self, client: &Client, rows: Vec<Row>) -> Result<(), SinkError> {
        let mut left = vec![rows];
        while let Some(mut rows) = left.pop() {
            let Err(problem) = self.insert_all(client, &rows).await else { continue };
            if !error::is_about_a_value(&problem) {
                return Err(error::classified(&problem));
            }
            if rows.len() > 1 {
                let later = rows.split_off(rows.len() / 2);
                left.extend([later, rows]);
            } else if let Some(row) = rows.iter_mut().find(|row| row.body.is_some()) {
                row.binary_body = row.body.take().map(String::into_bytes);
                left.push(rows);
            } else {
                return Err(error::classified(&problem));
            }
        }
        Ok(())
    }

    async fn insert_all(&self, client: &Client, rows: &[Row]) -> Result<(), tokio_postgres::Error> {
        let names = COLUMNS.map(|(name, _)| name).join(", ");
        let statement = format!(
            "INSERT INTO {} ({names})
             SELECT timestamptz 'epoch' + at_ms * interval '1 millisecond', device, generation, shard, stream_offset, source,
                 body::jsonb, binary_body, properties::jsonb, system_properties::jsonb, samples::jsonb
             FROM unnest($1::int8[], $2::text[], $3::int8[], $4::int4[], $5::int8[], $6::text[], $7::text[], $8::bytea[], $9::text[],
                     $10::text[], $11::text[])
                 AS event (at_ms, device, generation, shard, stream_offset, source, body, binary_body, properties,
                     system_properties, samples)
             ON CONFLICT DO NOTHING",
            self.name
        );
        let inserted = client
            .execute_typed(
                &statement,
                &[
                    (&column(rows, |row| row.at_ms), Type::INT8_ARRAY),
                    (&column(rows, |row| row.device.as_str()), Type::TEXT_ARRAY),
                    (&column(rows, |row| row.generation), Type::INT8_ARRAY),
                    (&column(rows, |row| row.shard), Type::INT4_ARRAY),
                    (&column(rows, |row| row.offset), Type::INT8_ARRAY),
                    (&column(rows, |row| row.source), Type::TEXT_ARRAY),
                    (&column(rows, |row| row.body.as_deref()), Type::TEXT_ARRAY),
                    (&column(rows, |row| row.binary_body.as_deref()), Type::BYTEA_ARRAY),
                    (&column(rows, |row| row.properties.as_str()), Type::TEXT_ARRAY),
                    (&column(rows, |row| row.system_properties.as_str()), Type::TEXT_ARRAY),
                    (&column(rows, |row| row.samples.as_deref()), Type::TEXT_ARRAY),
                ],
            )
            .await;
        inserted.map(drop)
    }
}

fn column<'a, T>(rows: &'a [Row], value: impl Fn(&'a Row) -> T) -> Vec<T> {
    rows.iter().map(value).collect()
}

impl Row {
    pub(super) fn of(message: &Routed) -> Result<Self, String> {
        let (stored, content) =
            (&message.stored, message.content().map_err(|error| error.to_string())?);
        let system = routed_properties::system(stored, &content);
        let body = cloud_event::json(&content);
        Ok(Self {
            at_ms: stored.at.get().cast_signed(),
            device: stored.device.as_str().to_owned(),
            generation: stored.generation.get().cast_signed(),
            shard: stored.shard.number().cast_signed(),
            offset: stored.offset.get().cast_signed(),
            source: stored.source.name(),
            binary_body: body.is_none().then(|| content.body.to_vec()),
            body,
            samples: samples::json(&content.samples(stored.at, stored.source)),
            properties: object(content.application),
            system_properties: object(system),
        })
    }

    /// The size of its large columns.
    pub(super) fn bytes(&self) -> usize {
        let json = [&self.body, &self.samples].into_iter().flatten();
        let texts = json.chain([&self.properties, &self.system_properties]);
        texts.map(String::len).sum::<usize>() + self.binary_body.as_ref().map_or(0, Vec::len)
    }
}

/// A JSON object.
fn object(properties: impl IntoIterator<Item = (String, Option<String>)>) -> String {
    let clean = |text: String| samples::without_zeros(&text);
    let property = |(name, value): (String, Option<String>)| {
        (clean(name), value.map_or(Value::Null, |value| Value::String(clean(value))))
    };
    Value::Object(properties.into_iter().map(property).collect::<Map<_, _>>()).to_string()
}
