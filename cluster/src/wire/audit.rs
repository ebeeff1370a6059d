//! Shows records of the audit log as the messages of a route.

use drover_core::audit::Entry;
use drover_core::document::Value;
use drover_core::documents::{iso_time, members, text};
use drover_core::ids::{GenerationId, Offset};
use drover_core::message::{Source, StoredMessage};

use super::json;
use super::message::Content;

/// Receivers drop duplicates by shard and offset. So the offsets of records begin where no stream gets to, and are still exact in a
/// double.
const FIRST_OFFSET: u64 = 1_000_000_000_000_000;
/// In place of a device. Kafka keeps the order of the messages with one key.
const SENDER: &str = "$audit";

/// The offset that routes give to the record with this number.
pub(crate) fn offset(number: u64) -> Offset {
    Offset::new(FIRST_OFFSET).plus(number)
}

pub(crate) fn number(offset: Offset) -> u64 {
    offset.get().saturating_sub(FIRST_OFFSET)
}

/// The members of the body are the columns of the SQL table.
pub(crate) fn message(Entry { place, record, .. }: Entry) -> StoredMessage {
    let body = members([
        ("id", text(place.id())),
        ("time", text(iso_time(place.time))),
        ("category", text(record.category.name())),
        ("action", text(&record.action)),
        ("target", text(record.target)),
        ("actor", text(record.actor.name)),
        ("actorKind", text(record.actor.kind.name())),
        ("address", text(record.actor.address)),
        ("protocol", text(record.actor.protocol.name())),
        ("count", Value::Integer(record.count.cast_signed())),
        ("detail", json::parse_value(record.detail.as_bytes()).unwrap_or(Value::Null)),
    ]);
    let property = |name: &str, value: &str| (name.to_owned(), Some(value.to_owned()));
    let content = Content {
        body: json::render_object(&body).into(),
        system: vec![
            property("content-type", "application/json"),
            property("content-encoding", "utf-8"),
        ],
        application: vec![
            property("category", record.category.name()),
            property("opType", &record.action),
        ],
    };
    StoredMessage {
        shard: place.shard,
        offset: offset(place.number),
        at: place.time,
        device: SENDER.parse().expect("it is a legal id"),
        generation: GenerationId::default(),
        epoch: None,
        authentication: "none",
        source: Source::Audit,
        message: content.encode(),
    }
}
