//! The [`Cluster`] handle, through which every request enters. One method per request, one file per subject.

pub mod alarms;
pub mod artifacts;
pub mod backtest;
pub mod backups;
pub mod built_in;
pub(crate) mod campaigns;
pub mod cluster;
pub mod commands;
pub mod configurations;
mod dead_letters;
mod definitions;
pub mod device_problems;
mod device_types;
pub mod erasure;
mod founding;
pub mod imports;
pub mod initial;
pub mod jobs;
pub mod leases;
mod members;
pub mod methods;
pub mod moment;
mod past;
pub mod queries;
pub mod readings;
pub mod registrations;
pub mod registry;
pub mod requests;
pub mod session;
pub mod status;
pub mod streams;
pub mod summaries;
pub mod trace;
pub mod upgrade;

pub use cluster::Cluster;
