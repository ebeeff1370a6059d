//! The tables of messages, readings, events and commands. Each row comes from an item of a stream.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use datafusion::execution::memory_pool::MemoryReservation;
use drover_cluster::wire::Invalid;
use drover_cluster::wire::json;
use drover_cluster::wire::message::{Content, Property};
use drover_cluster::wire::notifications::{Notification, status_code};
use drover_cluster::wire::{publication, record};
use drover_core::document::Value;
use drover_core::event::Event;
use drover_core::ids::{CommandId, DeviceId, LogTime, Offset, ShardId};
use drover_core::message::{Source, Sources, StoredMessage};
use drover_core::query::Path;
use drover_core::readings;

use super::batch::{Batch, integer, jsonb, reading_text, reading_value};
use crate::error::{Error, INTERNAL, Result};
use crate::values::{Datum, Type};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Items {
    Messages,
    Readings,
    Events,
    Commands,
}

/// The content of a column.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Attribute {
    /// The time of an item, and that of a sample.
    Received,
    Measured,
    Device,
    Shard,
    Offset,
    /// Text of a body, null if it is not UTF-8.
    Body,
    BinaryBody,
    Properties,
    SystemProperties,
    Topic,
    /// Of a reading.
    Name,
    Value,
    Text,
    /// Of an event, or of a command: its kind, and what happened.
    Source,
    Event,
    Command,
    Outcome,
    Ended,
    Deliveries,
}

pub(crate) type Column = (&'static str, Type, Attribute);

const MESSAGES: &[Column] = &[
    ("time", Type::Timestamptz, Attribute::Received),
    ("device", Type::Text, Attribute::Device),
    ("body", Type::Text, Attribute::Body),
    ("binary_body", Type::Bytea, Attribute::BinaryBody),
    ("properties", Type::Jsonb, Attribute::Properties),
    ("system_properties", Type::Jsonb, Attribute::SystemProperties),
    ("shard", Type::Int8, Attribute::Shard),
    ("stream_offset", Type::Int8, Attribute::Offset),
    ("topic", Type::Text, Attribute::Topic),
];

const READINGS: &[Column] = &[
    ("time", Type::Timestamptz, Attribute::Measured),
    ("device", Type::Text, Attribute::Device),
    ("name", Type::Text, Attribute::Name),
    ("value", Type::Float8, Attribute::Value),
    ("text", Type::Text, Attribute::Text),
    ("received", Type::Timestamptz, Attribute::Received),
    ("shard", Type::Int8, Attribute::Shard),
    ("stream_offset", Type::Int8, Attribute::Offset),
];

const EVENTS: &[Column] = &[
    ("time", Type::Timestamptz, Attribute::Received),
    ("device", Type::Text, Attribute::Device),
    ("source", Type::Text, Attribute::Source),
    ("event", Type::Text, Attribute::Event),
    ("body", Type::Jsonb, Attribute::Body),
    ("shard", Type::Int8, Attribute::Shard),
    ("stream_offset", Type::Int8, Attribute::Offset),
];

const COMMANDS: &[Column] = &[
    ("time", Type::Timestamptz, Attribute::Received),
    ("device", Type::Text, Attribute::Device),
    ("command", Type::Text, Attribute::Command),
    ("body", Type::Text, Attribute::Body),
    ("properties", Type::Jsonb, Attribute::Properties),
    ("outcome", Type::Text, Attribute::Outcome),
    ("ended", Type::Timestamptz, Attribute::Ended),
    ("deliveries", Type::Int8, Attribute::Deliveries),
    ("shard", Type::Int8, Attribute::Shard),
    ("stream_offset", Type::Int8, Attribute::Offset),
];

/// The columns of `messages` that come from the content.
const CONTENT: [Attribute; 5] = [
    Attribute::Body,
    Attribute::BinaryBody,
    Attribute::Properties,
    Attribute::SystemProperties,
    Attribute::Topic,
];

impl Items {
    pub(crate) fn reads_content(self, columns: &[Column]) -> bool {
        self != Self::Messages
            || columns.iter().any(|(_, _, attribute)| CONTENT.contains(attribute))
    }

    pub(crate) fn columns(self) -> &'static [Column] {
        match self {
            Self::Messages => MESSAGES,
            Self::Readings => READINGS,
            Self::Events => EVENTS,
            Self::Commands => COMMANDS,
        }
    }

    pub(crate) fn sources(self) -> Sources {
        match self {
            Self::Messages => Sources::TELEMETRY,
            Self::Readings => Sources::SAMPLES,
            Self::Events => Sources::EVENTS,
            Self::Commands => Sources::of(Source::Commands),
        }
    }
}

/// Converts items to rows.
pub(crate) struct Rows {
    items: Items,
    batch: Batch<Attribute>,
    /// Whether a column needs the content of messages.
    reads_content: bool,
    /// The names of readings that the query selects. `None`: all.
    names: Option<Vec<(String, Path)>>,
    mailbox: Mailbox,
}

impl Rows {
    /// `reservation` counts the memory of commands that have not ended.
    pub(crate) fn new(
        items: Items,
        batch: Batch<Attribute>,
        names: Option<&BTreeSet<String>>,
        reservation: MemoryReservation,
    ) -> Self {
        let path = |name: &String| Some((name.clone(), Path::parse(name).ok()?));
        let names = names.map(|names| names.iter().filter_map(path).collect());
        let reads_content = batch.has(&CONTENT);
        let mailbox = Mailbox { commands: BTreeMap::new(), reservation };
        Self { items, batch, reads_content, names, mailbox }
    }

    pub(crate) fn batch(&mut self) -> &mut Batch<Attribute> {
        &mut self.batch
    }

    pub(crate) fn add(&mut self, stored: &StoredMessage) -> Result<()> {
        let added = match self.items {
            Items::Messages => self.message(stored),
            Items::Readings => self.readings(stored),
            Items::Events => self.event(stored),
            Items::Commands => return self.command(stored),
        };
        added.map_err(|invalid| unreadable(stored, &invalid))
    }

    /// Adds the commands that have not ended.
    pub(crate) fn finish(&mut self) {
        for ((device, id), command) in std::mem::take(&mut self.mailbox.commands) {
            command.push(&mut self.batch, &device, &id, None);
        }
        self.mailbox.reservation.free();
    }

    fn message(&mut self, stored: &StoredMessage) -> Result<(), Invalid> {
        let content = if self.reads_content {
            Content::decode(stored.message.clone())?
        } else {
            Content::default()
        };
        self.batch.push(|attribute| match attribute {
            Attribute::Body => text(&content.body),
            Attribute::BinaryBody => publication::raw(&content).to_vec().into(),
            Attribute::Topic => publication::topic(&content).map_or(Datum::Null, Datum::from),
            Attribute::Properties => jsonb(&properties(&content.application)),
            Attribute::SystemProperties => jsonb(&properties(&content.system)),
            other => place(stored, other),
        });
        Ok(())
    }

    fn readings(&mut self, stored: &StoredMessage) -> Result<(), Invalid> {
        let content = Content::decode(stored.message.clone())?;
        for sample in content.samples(stored.at, stored.source) {
            let mut add = |name: &str, value: &Value| {
                self.batch.push(|attribute| match attribute {
                    Attribute::Measured => Datum::from(sample.time),
                    Attribute::Name => Datum::from(name),
                    Attribute::Value => reading_value(value),
                    Attribute::Text => reading_text(value),
                    other => place(stored, other),
                });
            };
            let Some(names) = &self.names else {
                readings::visit(&sample.values, &mut |name, value| {
                    add(name, value);
                    ControlFlow::Continue(())
                });
                continue;
            };
            for (name, path) in names {
                if let Some(value) = readings::find(&sample.values, &path.segments) {
                    add(name, value);
                }
            }
        }
        Ok(())
    }

    fn event(&mut self, stored: &StoredMessage) -> Result<(), Invalid> {
        let Notification { operation, body, .. } = Notification::read(stored)?;
        self.batch.push(|attribute| match attribute {
            Attribute::Source => Datum::from(stored.source.name()),
            Attribute::Event => Datum::from(operation),
            Attribute::Body => jsonb(&json::render_object(&body)),
            other => place(stored, other),
        });
        Ok(())
    }

    /// A command becomes a row when it ends, so that only pending ones are kept in memory.
    fn command(&mut self, stored: &StoredMessage) -> Result<()> {
        let event = record::decode::<Event>(stored.message.0.clone());
        match event.map_err(|invalid| unreadable(stored, &invalid))? {
            Event::CommandQueued { command, message } => {
                let content = Content::decode(message);
                let content = content.map_err(|invalid| unreadable(stored, &invalid))?;
                let waiting = Waiting::new(stored, &content);
                self.mailbox.add((stored.device.clone(), command), waiting)?;
            }
            Event::CommandEnded { command, ending, deliveries } => {
                let end = End { at: stored.at, outcome: status_code(ending), deliveries };
                // If it is not there, it was queued before the time that the query asks for.
                if let Some(waiting) = self.mailbox.end(&(stored.device.clone(), command.clone())) {
                    waiting.push(&mut self.batch, &stored.device, &command, Some(&end));
                }
            }
            _ => {}
        }
        Ok(())
    }
}

/// Commands that were queued and have not ended yet.
struct Mailbox {
    commands: BTreeMap<(DeviceId, CommandId), Waiting>,
    reservation: MemoryReservation,
}

struct Waiting {
    queued: LogTime,
    shard: ShardId,
    offset: Offset,
    body: Option<String>,
    properties: String,
}

struct End {
    at: LogTime,
    outcome: &'static str,
    deliveries: u32,
}

impl Mailbox {
    /// Fails if the query has no memory left.
    fn add(&mut self, key: (DeviceId, CommandId), waiting: Waiting) -> Result<()> {
        self.reservation.try_grow(waiting.bytes())?;
        self.commands.insert(key, waiting);
        Ok(())
    }

    fn end(&mut self, key: &(DeviceId, CommandId)) -> Option<Waiting> {
        let waiting = self.commands.remove(key)?;
        self.reservation.shrink(waiting.bytes());
        Some(waiting)
    }
}

impl Waiting {
    fn new(stored: &StoredMessage, content: &Content) -> Self {
        Self {
            queued: stored.at,
            shard: stored.shard,
            offset: stored.offset,
            body: std::str::from_utf8(&content.body).ok().map(str::to_owned),
            properties: properties(&content.application),
        }
    }

    /// Its size in memory, including its entry in the map.
    fn bytes(&self) -> usize {
        let texts = self.body.as_ref().map_or(0, String::len) + self.properties.len();
        texts + 2 * size_of::<Self>()
    }

    fn push(
        &self,
        batch: &mut Batch<Attribute>,
        device: &DeviceId,
        command: &CommandId,
        end: Option<&End>,
    ) {
        batch.push(|attribute| match attribute {
            Attribute::Received => Datum::from(self.queued),
            Attribute::Device => Datum::from(device.as_str()),
            Attribute::Shard => integer(self.shard.number().into()),
            Attribute::Offset => integer(self.offset.get()),
            Attribute::Command => Datum::from(command.as_str()),
            Attribute::Body => self.body.as_deref().into(),
            Attribute::Properties => jsonb(&self.properties),
            Attribute::Outcome => end.map_or(Datum::Null, |end| Datum::from(end.outcome)),
            Attribute::Ended => end.map_or(Datum::Null, |end| Datum::from(end.at)),
            Attribute::Deliveries => end.map_or(Datum::Null, |end| integer(end.deliveries.into())),
            _ => Datum::Null,
        });
    }
}

/// The columns that all tables have.
fn place(stored: &StoredMessage, attribute: Attribute) -> Datum {
    match attribute {
        Attribute::Received => Datum::from(stored.at),
        Attribute::Device => Datum::from(stored.device.as_str()),
        Attribute::Shard => integer(stored.shard.number().into()),
        Attribute::Offset => integer(stored.offset.get()),
        _ => Datum::Null,
    }
}

/// Null if the bytes are not UTF-8.
fn text(bytes: &[u8]) -> Datum {
    std::str::from_utf8(bytes).ok().into()
}

/// A JSON object. A property without a value is null.
fn properties(all: &[Property]) -> String {
    let value = |value: &Option<String>| value.clone().map_or(Value::Null, Value::Text);
    let members = all.iter().map(|(name, said)| (name.clone(), value(said)));
    json::render_object(&members.collect())
}

fn unreadable(stored: &StoredMessage, invalid: &Invalid) -> Error {
    let StoredMessage { shard, offset, .. } = stored;
    Error::new(INTERNAL, format!("shard {shard}, offset {offset} cannot be read: {invalid}"))
}
