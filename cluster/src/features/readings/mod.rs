//! Readings: what devices measure, with its corrections, imports, positions, summaries and consumption.

pub mod api;
mod asset_corrections;
pub mod consumption;
pub mod corrections;
pub mod imports;
pub mod meters;
pub mod positions;
pub(crate) mod reads;
pub(crate) mod replacements;
pub mod summaries;
pub(crate) mod summary_pages;
