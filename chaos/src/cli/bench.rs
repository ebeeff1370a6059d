//! `chaos bench` measures everything once and prints a table.

use std::path::PathBuf;

use clap::Args;
use drover_chaos::bench::{Options, Sitting, table};
use drover_chaos::process;

#[derive(Args)]
pub(super) struct Bench {
    #[command(flatten)]
    options: Options,
    /// Also write every figure here, as JSON.
    #[arg(long)]
    report: Option<PathBuf>,
    #[arg(long)]
    json: bool,
}

impl Bench {
    pub(super) async fn run(self) -> anyhow::Result<()> {
        process::raise_file_limit(65_536).await?;
        let sitting = Box::pin(Sitting::run(self.options)).await?;
        if let Some(path) = self.report {
            std::fs::write(&path, serde_json::to_vec_pretty(&sitting.figures)?)?;
        }
        super::print(&table::markdown(&sitting.figures), &sitting.figures, self.json)
    }
}
