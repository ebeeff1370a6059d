//! `chaos bench` measures the rows that have no results yet, and prints all results.

use std::io::Write as _;

use clap::Args;
use drover_chaos::bench::{Options, measure};
use drover_chaos::process;

#[derive(Args)]
pub(super) struct Bench {
    #[command(flatten)]
    options: Options,
}

impl Bench {
    pub(super) async fn run(self) -> anyhow::Result<()> {
        process::raise_file_limit(65_536).await?;
        let tables = Box::pin(measure(self.options)).await?;
        Ok(std::io::stdout().write_all(tables.as_bytes())?)
    }
}
