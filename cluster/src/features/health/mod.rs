//! The hub checks itself, and raises ordinary alarms (decision 84).
//!
//! To add a check, declare it in `checks.rs`, add its findings there, and list it in `docs/operate/monitoring.md`.

mod backups;
mod certificates;
mod checks;
mod orphans;
mod readers;
mod reports;
mod routes;
mod tasks;

pub(super) use tasks::start;
