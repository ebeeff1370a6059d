//! The schemas, tables, functions and roles that the catalog describes. Their oids are the same at every node.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use datafusion::arrow::array::RecordBatch;

use super::types::{self, TYPES, Type};
use crate::tables::Tables;

/// The name of the only database.
pub(crate) const DATABASE: &str = "hub";
pub(crate) const SCHEMA: &str = "public";
pub(crate) const PG_CATALOG: &str = "pg_catalog";
pub(super) const INFORMATION_SCHEMA: &str = "information_schema";
pub(super) const SCHEMAS: [(u32, &str); 3] =
    [(11, PG_CATALOG), (2_200, SCHEMA), (13_000, INFORMATION_SCHEMA)];

/// The role that owns everything. It cannot log in.
pub(super) const OWNER: (u32, &str) = (10, "drover");
pub(super) const DATABASE_OID: u32 = 16_384;
/// The role of the session: its access policy.
pub(super) const USER_OID: u32 = 16_385;
/// Clients take oids from 16384 for those of a user's objects.
const FIRST_TABLE: u32 = 16_400;
const FIRST_VIEW: u32 = 12_000;
const FIRST_FUNCTION: u32 = 8_000;

const COMMENTS: [(&str, &str); 14] = [
    ("alarms", "A row for each time that a rule has raised an alarm"),
    ("asset_members", "A row for each member of each input of an asset"),
    ("assets", "A row for each asset"),
    (
        "audit",
        "A row for each change by a person or a back end, sign-in, refusal and read of a secret",
    ),
    ("commands", "A row for each command to a device"),
    ("devices", "A row for each device, with its twin"),
    ("events", "A row for each change of a twin, connection, creation, deletion and command"),
    ("geofences", "A row for each geofence, with its area as GeoJSON"),
    ("latest", "A row for each device and name, with the reading that was measured last"),
    ("messages", "A row for each telemetry message"),
    ("modules", "A row for each module, with its twin"),
    ("readings", "A row for each number, boolean or short text in a sample"),
    (
        "readings_hourly",
        "A row for each device, name and hour, with the statistics of its readings",
    ),
    ("type_readings", "A row for each reading that a device type describes"),
];

#[derive(Debug)]
pub(super) struct Objects {
    pub(super) relations: Vec<Arc<Relation>>,
    pub(super) functions: Vec<Function>,
}

#[derive(Debug)]
pub(crate) struct Relation {
    pub(super) oid: u32,
    pub(super) schema: &'static str,
    pub(super) name: &'static str,
    pub(super) is_view: bool,
    pub(super) columns: Vec<Column>,
    /// The cached rows of a catalog table that is the same for all sessions.
    pub(super) rows: OnceLock<RecordBatch>,
}

#[derive(Debug)]
pub(super) struct Column {
    pub(super) name: String,
    pub(super) kind: &'static Type,
    pub(super) is_required: bool,
}

#[derive(Debug)]
pub(super) struct Function {
    pub(super) oid: u32,
    pub(super) name: String,
    /// As `pg_proc.prokind`.
    pub(super) kind: &'static str,
}

impl Objects {
    pub(super) fn new(tables: &Tables, signatures: Vec<[String; 4]>) -> Self {
        let data = tables.iter().zip(FIRST_TABLE..).map(|((name, (table, types)), oid)| {
            let schema = table.schema();
            let columns = schema.fields().iter().zip(types).map(|(field, of)| Column {
                name: field.name().clone(),
                kind: types::by_oid(of.wire().oid()).expect("types.txt has every type of values"),
                is_required: !field.is_nullable(),
            });
            let (columns, rows) = (columns.collect(), OnceLock::new());
            Relation { oid, schema: SCHEMA, name, is_view: false, columns, rows }
        });
        let texts = include_str!("relations.txt").split("\n\n").skip(1).zip(FIRST_VIEW..);
        let own = texts.map(|(text, oid)| parse(text, oid).expect("relations.txt is valid"));
        Self {
            relations: data.chain(own).map(Arc::new).collect(),
            functions: functions(signatures),
        }
    }

    /// Without a schema, the search path decides.
    pub(super) fn find(&self, schema: Option<&str>, name: &str) -> Option<&Arc<Relation>> {
        let is_in = |relation: &Relation| {
            schema.map_or(relation.is_visible(), |schema| schema == relation.schema)
        };
        self.relations.iter().find(|relation| relation.name == name && is_in(relation))
    }

    pub(super) fn relation(&self, oid: u32) -> Option<&Arc<Relation>> {
        self.relations.iter().find(|relation| relation.oid == oid)
    }
}

impl Relation {
    /// Whether its name needs no schema.
    pub(crate) fn is_visible(&self) -> bool {
        self.schema != INFORMATION_SCHEMA
    }

    pub(crate) fn comment(&self) -> Option<&'static str> {
        let comment = COMMENTS.iter().find(|(name, _)| self.schema == SCHEMA && *name == self.name);
        comment.map(|(_, comment)| *comment)
    }
}

pub(super) fn schema_oid(name: &str) -> Option<u32> {
    SCHEMAS.iter().find(|(_, known)| *known == name).map(|(oid, _)| *oid)
}

fn parse(text: &'static str, view_oid: u32) -> Option<Relation> {
    let (head, columns) = text.split_once('\n')?;
    let (name, oid) =
        head.split_once(' ').map_or((head, None), |(name, oid)| (name, oid.parse().ok()));
    let (schema, name) = name.split_once('.')?;
    let column = |text: &str| {
        let (name, kind) = text.trim_end_matches('!').split_once(':')?;
        Some(Column {
            name: name.to_owned(),
            kind: types::by_name(kind)?,
            is_required: text.ends_with('!'),
        })
    };
    let columns = columns.split_whitespace().map(column).collect::<Option<_>>()?;
    let (is_view, rows) = (oid.is_none(), OnceLock::new());
    Some(Relation { oid: oid.unwrap_or(view_oid), schema, name, is_view, columns, rows })
}

/// Drivers recognise a type by the names of its input and output functions, so these are listed too.
fn functions(signatures: Vec<[String; 4]>) -> Vec<Function> {
    let mut kinds = BTreeMap::new();
    for kind in TYPES.iter() {
        kinds.extend(
            ["in", "out", "recv", "send"].map(|end| (format!("{}{end}", kind.prefix), "f")),
        );
    }

    for [name, _, _, kind] in signatures {
        match &kind[..] {
            "operator" => None,
            "catalog" => Some(*kinds.entry(name).or_insert("f")),
            "window" => kinds.insert(name, "w"),
            _ => kinds.insert(name, if kind.ends_with("aggregate") { "a" } else { "f" }),
        };
    }
    let numbered = kinds.into_iter().zip(FIRST_FUNCTION..);
    numbered.map(|((name, kind), oid)| Function { oid, name, kind }).collect()
}
