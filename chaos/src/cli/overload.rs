//! `chaos overload` measures a cluster that is offered more than it can do.

use std::io::Write as _;

use clap::Args;
use drover_chaos::bench::overload::{Options, measure};
use drover_chaos::process;

#[derive(Args)]
pub(super) struct Overload {
    #[command(flatten)]
    options: Options,
}

impl Overload {
    pub(super) async fn run(self) -> anyhow::Result<()> {
        process::raise_file_limit(65_536).await?;
        let report = measure(&self.options).await?;
        Ok(writeln!(std::io::stdout(), "{report}")?)
    }
}
