//! The [`Cluster`] handle, through which every request enters. One method per request, one file per subject.

pub mod alarms;
pub mod audit;
mod claims;
pub mod cluster;
pub mod commands;
mod dating;
pub(crate) mod definitions;
pub mod device_problems;
mod device_types;
pub mod erasure;
mod inert;
mod lag;
pub mod methods;
pub(crate) mod models;
pub(crate) mod overload;
mod parsed_json;
pub mod queries;
pub mod registrations;
pub mod registry;
mod repeats;
pub mod requests;
mod scopes;
pub mod session;
mod shares;
pub mod streams;
mod tags;
mod takeover;
mod time_zone;

pub use cluster::Cluster;
