//! Finds the built `drover` program.

use std::path::PathBuf;

use anyhow::{Context as _, ensure};
use tokio::process::Command;

/// The output of `drover --version`.
pub(crate) async fn version() -> anyhow::Result<String> {
    let output = Command::new(find()?).arg("--version").output().await?;
    ensure!(
        output.status.success(),
        "drover --version: {}",
        String::from_utf8_lossy(&output.stderr)
    );
    Ok(String::from_utf8(output.stdout)?.trim().to_owned())
}

/// Uses `DROVER_BIN`, or else the `drover` near this program. Cargo puts all programs of a workspace into one folder, and tests
/// into a folder below it.
pub(crate) fn find() -> anyhow::Result<PathBuf> {
    let named = std::env::var_os("DROVER_BIN").map(PathBuf::from);
    let beside = || {
        let here = std::env::current_exe().ok()?;
        here.ancestors()
            .skip(1)
            .take(2)
            .map(|folder| folder.join("drover"))
            .find(|file| file.is_file())
    };
    let program = named.or_else(beside).context(
        "there is no built drover beside this program: run `make build`, or set DROVER_BIN",
    )?;
    ensure!(
        program.is_file(),
        "{} is not a file: DROVER_BIN must name the program",
        program.display()
    );
    Ok(program)
}
