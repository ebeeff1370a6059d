//! Loads the same readings into PostgreSQL and asks it the same questions, from the Python environment of the tests.

use std::path::Path;

use anyhow::{Context as _, ensure};
use tokio::process::Command;

use crate::peers::postgres;

/// The seconds for weeks of single devices by hour.
pub(super) async fn weeks(csv: &Path) -> anyhow::Result<Vec<f64>> {
    let postgres = postgres::start().await?;
    let mut script = Command::new(".env/bin/python");
    script.arg("tests/clients/postgres_weeks.py").arg(postgres.addresses[0].port().to_string());
    let output = script.arg(csv).output().await;
    let output =
        output.context("the Python environment is missing: run make bench in the checkout")?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    Ok(serde_json::from_slice(&output.stdout)?)
}
