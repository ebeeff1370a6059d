//! `drover` with one more feature level and one more table. It stands for the next release in tests of upgrades.
//!
//! One of its tasks panics when the file that `PANIC_IF_EXISTS` names appears.

use clap::Parser;
use drover_core::level;
use drover_node::commands::{self, Arguments};
use drover_node::observability::{Heap, READ_HEAP};

fn main() {
    drover_node::observability::record_panics();
    level::pretend();
    READ_HEAP.get_or_init(|| panic_on_request);
    commands::run_to_end(Arguments::parse())
}

/// The task that keeps the metrics calls this every few seconds.
fn panic_on_request() -> Option<Heap> {
    if std::fs::exists(std::env::var_os("PANIC_IF_EXISTS")?).ok()? {
        // Unlike `panic!`, this is not recorded, so it does not fail the test.
        std::panic::resume_unwind(Box::new("on purpose"));
    }
    None
}
