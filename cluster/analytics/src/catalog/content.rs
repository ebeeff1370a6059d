//! The rows of the catalog's tables. A table that is not named here is empty: there are no indexes, constraints or triggers.
//!
//! A column that a row leaves out is NULL, or zero, false or empty if it cannot be NULL.

use serde_json::{Value, json};

use super::objects::{
    Column, DATABASE, DATABASE_OID, OWNER, PG_CATALOG, Relation, SCHEMA, SCHEMAS, USER_OID,
    schema_oid,
};
use super::types::{TYPES, Type};
use super::{Catalog, names};
use crate::settings::built_in_default;

const PG_CLASS: u32 = 1_259;
const PG_CATALOG_OID: u32 = SCHEMAS[0].0;
const HEAP: u32 = 2;
const TABLESPACE: u32 = 1_663;
const UTF8: u32 = 6;
const INTERNAL_LANGUAGE: u32 = 12;

pub(super) fn depends_on_session(relation: &Relation) -> bool {
    matches!(relation.name, "pg_settings" | "pg_roles" | "pg_user" | "table_privileges")
}

pub(super) fn rows(catalog: &Catalog, table: &Relation) -> Vec<Value> {
    let relations = || catalog.objects.relations.iter().map(|relation| &**relation);
    let data = || relations().filter(|relation| relation.schema == SCHEMA);
    let views = || relations().filter(|relation| relation.is_view);
    let columns = |row: fn(&Relation, &Column, usize) -> Value| {
        let rows = relations().flat_map(|relation| {
            relation
                .columns
                .iter()
                .zip(1..)
                .map(move |(column, number)| row(relation, column, number))
        });
        rows.collect()
    };
    let owner = OWNER.1;
    match table.name {
        "pg_class" => relations().map(class).collect(),
        "pg_attribute" => columns(attribute),
        "columns" => columns(column),
        "pg_type" => TYPES.iter().map(pg_type).collect(),
        "pg_description" => data()
            .map(|it| json!({ "objoid": it.oid, "classoid": PG_CLASS, "description": it.comment() }))
            .collect(),
        "pg_tables" => relations()
            .filter(|it| !it.is_view)
            .map(|it| {
                json!({ "schemaname": it.schema, "tablename": it.name, "tableowner": owner,
                    "hasindexes": false, "hasrules": false, "hastriggers": false, "rowsecurity": false })
            })
            .collect(),
        "pg_stat_user_tables" => {
            data().map(|it| json!({ "relid": it.oid, "schemaname": it.schema, "relname": it.name })).collect()
        }
        "pg_views" => {
            views().map(|it| json!({ "schemaname": it.schema, "viewname": it.name, "viewowner": owner })).collect()
        }
        "tables" => relations().map(information).collect(),
        "views" => views().map(information).collect(),
        "table_privileges" => relations()
            .map(|it| {
                json!({ "grantor": owner, "grantee": catalog.settings.user(), "table_catalog": DATABASE,
                    "table_schema": it.schema, "table_name": it.name, "privilege_type": "SELECT",
                    "is_grantable": "NO", "with_hierarchy": "YES" })
            })
            .collect(),
        other => about_server(catalog, other),
    }
}

fn about_server(catalog: &Catalog, table: &str) -> Vec<Value> {
    let (owner, owner_name) = OWNER;
    match table {
        "pg_namespace" => {
            SCHEMAS.map(|(oid, name)| json!({ "oid": oid, "nspname": name, "nspowner": owner })).into()
        }
        "schemata" => SCHEMAS
            .map(|(_, name)| json!({ "catalog_name": DATABASE, "schema_name": name, "schema_owner": owner_name }))
            .into(),
        "pg_database" => vec![json!({ "oid": DATABASE_OID, "datname": DATABASE, "datdba": owner, "encoding": UTF8,
            "datlocprovider": "c", "datallowconn": true, "datconnlimit": -1, "dattablespace": TABLESPACE,
            "datcollate": "C.UTF-8", "datctype": "C.UTF-8" })],
        "pg_tablespace" => vec![json!({ "oid": TABLESPACE, "spcname": "pg_default", "spcowner": owner })],
        "pg_am" => vec![json!({ "oid": HEAP, "amname": "heap", "amtype": "t" })],
        "pg_language" => vec![json!({ "oid": INTERNAL_LANGUAGE, "lanname": "internal", "lanowner": owner })],
        "pg_collation" => [(100, "default", "d"), (950, "C", "c"), (951, "POSIX", "c")]
            .map(|(oid, name, provider)| {
                json!({ "oid": oid, "collname": name, "collnamespace": PG_CATALOG_OID, "collowner": owner,
                    "collprovider": provider, "collisdeterministic": true, "collencoding": -1 })
            })
            .into(),
        "pg_proc" => (catalog.objects.functions.iter())
            .map(|it| {
                json!({ "oid": it.oid, "proname": it.name, "pronamespace": PG_CATALOG_OID, "proowner": owner,
                    "prolang": INTERNAL_LANGUAGE, "prokind": it.kind, "provolatile": "s", "proparallel": "s" })
            })
            .collect(),
        "routines" => (catalog.objects.functions.iter())
            .map(|it| {
                json!({ "specific_catalog": DATABASE, "specific_schema": PG_CATALOG, "routine_catalog": DATABASE,
                    "specific_name": format!("{}_{}", it.name, it.oid), "routine_schema": PG_CATALOG,
                    "routine_name": it.name, "routine_type": (it.kind == "f").then_some("FUNCTION") })
            })
            .collect(),
        "pg_keywords" => names::keywords().map(|(word, code)| json!({ "word": word, "catcode": code })).collect(),
        "pg_settings" => {
            catalog.settings.all().map(|(name, value)| {
                let default = built_in_default(name);
                let source = if default == Some(&value) { "default" } else { "session" };
                json!({ "name": name, "setting": value, "boot_val": default, "source": source })
            }).collect()
        }
        "pg_roles" => (catalog.roles())
            .map(|(oid, name)| {
                json!({ "oid": oid, "rolname": name, "rolsuper": false, "rolinherit": true, "rolcreaterole": false,
                    "rolcreatedb": false, "rolcanlogin": oid == USER_OID, "rolreplication": false,
                    "rolconnlimit": -1, "rolpassword": "********", "rolbypassrls": false })
            })
            .into(),
        "pg_user" => vec![json!({ "usename": catalog.settings.user(), "usesysid": USER_OID, "usecreatedb": false,
            "usesuper": false, "userepl": false, "usebypassrls": false, "passwd": "********" })],
        _ => Vec::new(),
    }
}

/// `reltuples` is -1 where PostgreSQL has no estimate either.
fn class(it: &Relation) -> Value {
    let (kind, method, identity) = if it.is_view { ("v", 0, "n") } else { ("r", HEAP, "d") };
    json!({ "oid": it.oid, "relname": it.name, "relnamespace": schema_oid(it.schema), "relowner": OWNER.0,
        "relam": method, "reltuples": -1, "relpersistence": "p", "relkind": kind, "relnatts": it.columns.len(),
        "relispopulated": true, "relreplident": identity })
}

fn attribute(
    relation: &Relation,
    Column { name, kind, is_required }: &Column,
    number: usize,
) -> Value {
    json!({ "attrelid": relation.oid, "attname": name, "atttypid": kind.oid, "attstattarget": -1,
        "attlen": kind.length, "attnum": number, "attndims": i32::from(kind.element != 0), "attcacheoff": -1,
        "atttypmod": -1, "attbyval": kind.is_by_value(), "attalign": kind.alignment(), "attstorage": kind.storage(),
        "attnotnull": is_required, "attislocal": true, "attcollation": kind.collation() })
}

fn pg_type(it: &Type) -> Value {
    let function = |end: &str| format!("{}{end}", it.prefix);
    let is_preferred =
        matches!(it.name.as_str(), "bool" | "text" | "oid" | "float8" | "timestamptz" | "interval");
    json!({ "oid": it.oid, "typname": it.name, "typnamespace": PG_CATALOG_OID, "typowner": OWNER.0,
        "typlen": it.length, "typbyval": it.is_by_value(), "typcategory": it.category,
        "typtype": if matches!(it.category, "P" | "X") { "p" } else { "b" }, "typispreferred": is_preferred,
        "typisdefined": true, "typdelim": ",", "typelem": it.element, "typarray": it.array,
        "typinput": function("in"), "typoutput": function("out"), "typreceive": function("recv"),
        "typsend": function("send"), "typalign": it.alignment(), "typstorage": it.storage(), "typtypmod": -1,
        "typcollation": it.collation() })
}

fn information(it: &Relation) -> Value {
    json!({ "table_catalog": DATABASE, "table_schema": it.schema, "table_name": it.name,
        "table_type": if it.is_view { "VIEW" } else { "BASE TABLE" }, "is_insertable_into": "NO", "is_typed": "NO",
        "check_option": "NONE", "is_updatable": "NO" })
}

fn column(
    relation: &Relation,
    Column { name, kind, is_required }: &Column,
    number: usize,
) -> Value {
    let (precision, scale) = match kind.name.as_str() {
        "int2" | "int4" | "int8" => (Some(kind.length * 8), Some(0)),
        "float4" => (Some(24), None),
        "float8" => (Some(53), None),
        _ => (None, None),
    };
    json!({ "table_catalog": DATABASE, "table_schema": relation.schema, "table_name": relation.name,
        "column_name": name, "ordinal_position": number, "is_nullable": if *is_required { "NO" } else { "YES" },
        "data_type": if kind.element == 0 { kind.sql_name.as_str() } else { "ARRAY" },
        "character_octet_length": matches!(kind.name.as_str(), "text" | "varchar").then_some(1 << 30),
        "numeric_precision": precision, "numeric_precision_radix": precision.map(|_| 2), "numeric_scale": scale,
        "datetime_precision": matches!(kind.category, "D" | "T").then_some(6), "udt_catalog": DATABASE,
        "udt_schema": PG_CATALOG, "udt_name": kind.name, "dtd_identifier": number.to_string(),
        "is_self_referencing": "NO", "is_identity": "NO", "identity_cycle": "NO", "is_generated": "NEVER",
        "is_updatable": "NO" })
}
