//! SQL over everything that a cluster stores (`docs/guides/sql.md`).
//!
//! Apache DataFusion optimises and runs plans. This package adds:
//!
//! | file | does |
//! |---|---|
//! | [`process`] | the engine as a child process of a node: its limits and threads |
//! | `service`, `store` | the requests of the node, and reads from it |
//! | `postgres` | PostgreSQL's protocol after the login |
//! | `engine`, `budget` | sessions and queries, each with a budget of memory, time and rows |
//! | `parser`, `dialect` | parse statements, and refuse those that are too large to plan |
//! | `plan`, `binder` | turns a query into a plan with PostgreSQL's meaning |
//! | `values`, `functions` | PostgreSQL's types, functions and operators |
//! | `tables` | the tables: devices and modules from the fleet query, the others from the streams and rollups of the shards |
//! | `catalog` | `pg_catalog` and `information_schema`, and the queries about them |
//! | `settings` | the settings of a session |
//! | `rewrites` | rewrites plans where DataFusion would differ from PostgreSQL |
//! | `cancellation`, `watchdog` | cancel running queries, and detect those that do not stop |
//! | `error` | errors, with the codes of PostgreSQL |
//!
//! The node does not link this package. Only the program `drover` has both.

#![allow(
    clippy::wildcard_enum_match_arm,
    reason = "DataFusion's types of values, operators and expressions are many, and each version adds some"
)]

mod binder;
mod budget;
mod cancellation;
mod catalog;
mod dialect;
mod engine;
mod error;
mod functions;
mod parser;
mod plan;
mod postgres;
pub mod process;
mod rewrites;
mod service;
mod settings;
mod store;
mod tables;
mod values;
mod watchdog;

/// The result of `version()`. Drivers read the number from it.
const VERSION: &str = concat!("PostgreSQL 16.6 (Drover ", env!("CARGO_PKG_VERSION"), ")");
