//! `drover` without the SQL engine and jemalloc, which take as long to build as everything else.
//!
//! `make run` starts this and builds the whole program meanwhile. `DROVER_SQL_ENGINE` tells the node where that will be.

use std::process::ExitCode;

use clap::Parser;
use drover_node::commands::{self, Arguments};

fn main() -> ExitCode {
    drover_node::observability::record_panics();
    if std::env::args_os().nth(1).is_some_and(|command| command == drover_node::DECODER_COMMAND) {
        return drover_node::run_decoder();
    }
    commands::run_to_end(Arguments::parse())
}
