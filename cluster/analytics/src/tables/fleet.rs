//! The tables of devices and modules. Their rows come from the fleet query, which is linearizable (P10).

use std::collections::{BTreeMap, BTreeSet};

use datafusion::arrow::compute::kernels::cast_utils::string_to_timestamp_nanos;
use drover_cluster::wire::json;
use drover_core::ids::{DeviceId, LogTime, ShardId};
use drover_proto::engine::{FleetRead, FleetRow};
use serde_json::value::RawValue;

use super::batch::{Batch, integer, jsonb};
use crate::error::{Error, INTERNAL, Result};
use crate::store::Store;
use crate::values::{Datum, Type};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fleet {
    Devices,
    Modules,
}

/// The content of a column. The text is the attribute's name in the fleet query.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Attribute {
    /// As in all tables: `pump`, or `pump/ai` for a module.
    Device,
    Owner,
    Module,
    Text(&'static str),
    Integer(&'static str),
    Time(&'static str),
    IsConnected,
    /// A JSON object, without its version and metadata.
    Section(&'static str),
}

pub(crate) type Column = (&'static str, Type, Attribute);

const DEVICE: Column = ("device", Type::Text, Attribute::Device);
const COMMON: [Column; 10] = [
    ("status", Type::Text, Attribute::Text("status")),
    ("status_reason", Type::Text, Attribute::Text("statusReason")),
    ("connected", Type::Bool, Attribute::IsConnected),
    ("last_activity", Type::Timestamptz, Attribute::Time("lastActivityTime")),
    ("waiting_commands", Type::Int8, Attribute::Integer("cloudToDeviceMessageCount")),
    ("authentication", Type::Text, Attribute::Text("authenticationType")),
    ("version", Type::Int8, Attribute::Integer("version")),
    ("tags", Type::Jsonb, Attribute::Section("tags")),
    ("desired", Type::Jsonb, Attribute::Section("properties.desired")),
    ("reported", Type::Jsonb, Attribute::Section("properties.reported")),
];

impl Attribute {
    /// `None`: the value is part of the row's id.
    fn name(self) -> Option<&'static str> {
        match self {
            Self::Device | Self::Owner | Self::Module => None,
            Self::Text(name) | Self::Integer(name) | Self::Time(name) | Self::Section(name) => {
                Some(name)
            }
            Self::IsConnected => Some("connectionState"),
        }
    }
}

impl Fleet {
    pub(crate) fn columns(self) -> Vec<Column> {
        let own = match self {
            Self::Devices => vec![DEVICE],
            Self::Modules => vec![
                DEVICE,
                ("owner", Type::Text, Attribute::Owner),
                ("module", Type::Text, Attribute::Module),
            ],
        };
        own.into_iter().chain(COMMON).collect()
    }

    /// The statement of the fleet query. It names the columns by their number.
    pub(super) fn query(self, columns: &[Column], devices: Option<&BTreeSet<DeviceId>>) -> String {
        let attributes = columns.iter().zip(0..).filter_map(|((_, _, attribute), number)| {
            attribute.name().map(|name| format!(", {name} AS c{number}"))
        });
        let attributes: String = attributes.collect();
        let source = match self {
            Self::Devices => "devices",
            Self::Modules => "devices.modules",
        };
        let quoted = |device: &DeviceId| format!("'{}'", device.names().0.replace('\'', "''"));
        let ids = devices.map(|devices| devices.iter().map(quoted).collect::<Vec<_>>().join(", "));
        let condition = ids.map_or(String::new(), |ids| format!(" WHERE deviceId IN [{ids}]"));
        format!("SELECT deviceId AS id{attributes} FROM {source}{condition}")
    }
}

/// One shard's part of the table.
#[derive(Debug, Clone)]
pub(crate) struct Part {
    pub(crate) shard: ShardId,
    query: String,
    columns: Vec<Column>,
}

impl Part {
    pub(crate) fn new(
        shard: ShardId,
        fleet: Fleet,
        columns: &[Column],
        devices: Option<&BTreeSet<DeviceId>>,
    ) -> Self {
        Self { shard, query: fleet.query(columns, devices), columns: columns.to_vec() }
    }

    /// Adds the next rows. Returns the device after which the next page begins.
    pub(crate) async fn page(
        &self,
        store: &Store,
        after: Option<String>,
        batch: &mut Batch<usize>,
    ) -> Result<Option<String>> {
        let read = FleetRead { shard: self.shard.number(), query: self.query.clone(), after };
        let page = store.node.clone().read_fleet(read).await?.into_inner();
        for FleetRow { device, row } in &page.rows {
            let device = DeviceId::from_key(device)
                .map_err(|error| Error::new(INTERNAL, error.to_string()))?;
            self.push(&device, row, batch);
        }
        Ok(page.next)
    }

    fn push(&self, device: &DeviceId, row: &str, batch: &mut Batch<usize>) {
        let values: BTreeMap<&str, &RawValue> = json::from_str(row).unwrap_or_default();
        batch.push(|number| {
            let attribute = self.columns[number].2;
            let (owner, module) = device.names();
            match attribute {
                Attribute::Device => Datum::from(device.as_str()),
                Attribute::Owner => Datum::from(owner),
                Attribute::Module => module.into(),
                _ => values
                    .get(&format!("c{number}")[..])
                    .map_or(Datum::Null, |value| cell(attribute, value)),
            }
        });
    }
}

fn cell(attribute: Attribute, value: &RawValue) -> Datum {
    let text = || json::from_str::<String>(value.get()).ok();
    match attribute {
        Attribute::Text(_) => text().into(),
        Attribute::Integer(_) => value.get().parse().map_or(Datum::Null, integer),
        Attribute::IsConnected => {
            text().map_or(Datum::Null, |state| Datum::from(state == "Connected"))
        }
        Attribute::Time(_) => text().and_then(|text| time(&text)).into(),
        Attribute::Section(_) => jsonb(&section(value.get())),
        Attribute::Device | Attribute::Owner | Attribute::Module => Datum::Null,
    }
}

/// `None` if it is before 1970: the time of a device that was never active.
fn time(text: &str) -> Option<LogTime> {
    let nanoseconds = string_to_timestamp_nanos(text).ok()?;
    u64::try_from(nanoseconds / 1_000_000).ok().map(LogTime::new)
}

/// The properties alone, without their versions and times.
fn section(text: &str) -> String {
    let Ok(mut properties) = json::parse_object(text.as_bytes()) else { return text.to_owned() };
    properties.remove("$metadata");
    properties.remove("$version");
    json::render_object(&properties)
}

#[cfg(test)]
mod tests {
    use drover_core::query::Query;

    use super::*;

    #[test]
    fn the_fleet_query_understands_the_statements() {
        let devices = ["o'hare", "b/m"].map(|key| DeviceId::from_key(key).expect("a legal id"));
        for fleet in [Fleet::Devices, Fleet::Modules] {
            let all = fleet.query(&fleet.columns(), Some(&devices.clone().into()));
            for text in [all, fleet.query(&[], None)] {
                Query::parse(&text).unwrap_or_else(|wrong| panic!("{text}: {wrong}"));
            }
        }
    }

    #[test]
    fn a_row_shows_the_device_as_sql_has_it() {
        assert_eq!(
            section(r#"{"$metadata":{"a":1},"$version":3,"rate":2.50}"#),
            r#"{"rate":2.50}"#
        );
        assert_eq!(time("0001-01-01T00:00:00Z"), None);
        assert_eq!(time("1970-01-01T00:00:01.5000000Z"), Some(LogTime::new(1_500)));
    }
}
