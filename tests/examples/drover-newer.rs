//! `drover` with one more feature level and one more table. It stands for the next release in tests of upgrades.

use clap::Parser;
use drover_core::level;
use drover_node::commands::{self, Arguments};

fn main() {
    drover_node::observability::record_panics();
    level::pretend();
    commands::run_to_end(Arguments::parse())
}
