//! The [`Cluster`] handle, through which every request enters. One method per request, one file per subject.

pub mod alarms;
pub mod artifacts;
pub mod audit;
pub mod backups;
pub mod cluster;
pub mod commands;
mod dead_letters;
pub(crate) mod definitions;
pub mod deletions;
pub mod device_problems;
mod device_types;
pub mod erasure;
pub mod fleet_history;
mod founding;
mod gaps;
pub mod history;
pub mod imports;
pub mod initial;
mod members;
pub mod methods;
mod past;
pub mod positions;
pub mod queries;
pub mod readings;
pub mod registrations;
pub mod registry;
pub mod requests;
mod scopes;
pub mod session;
mod splits;
pub mod status;
pub mod streams;
pub mod summaries;
pub mod trace;
pub mod upgrade;

pub use cluster::Cluster;
