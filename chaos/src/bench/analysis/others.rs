//! Loads the same readings into PostgreSQL, and asks it and DuckDB the same questions, from the Python environment of the tests.

use std::path::Path;

use anyhow::{Context as _, ensure};
use serde::Deserialize;
use tokio::process::Command;

use super::MEANS_ASKED;
use crate::bench::Sitting;
use crate::peers::postgres;

/// What `other_engines.py` prints. Times are in seconds.
#[derive(Deserialize)]
pub(super) struct Others {
    /// The means are empty without an archive.
    pub(super) duckdb_means: Vec<f64>,
    pub(super) postgres_means: Vec<f64>,
    pub(super) postgres_weeks: Vec<f64>,
    pub(super) postgres_copy: f64,
    pub(super) postgres_bytes: f64,
}

pub(super) async fn measure(
    sitting: &Sitting,
    csv: &Path,
    archive: Option<&Path>,
) -> anyhow::Result<Others> {
    let postgres = postgres::start().await?;
    let mut script = Command::new(".env/bin/python");
    script.args([
        "tests/clients/other_engines.py".to_owned(),
        postgres.addresses[0].port().to_string(),
        (MEANS_ASKED * sitting.options.repeats()).to_string(),
    ]);
    let output = script.arg(csv).args(archive).output().await;
    let output = output.context("DuckDB is missing: run make bench in the checkout")?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    Ok(serde_json::from_slice(&output.stdout)?)
}
