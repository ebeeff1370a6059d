//! The program `drover`: the node with its command line, and the SQL engine and the decoder that the node starts as child processes.

use std::process::ExitCode;

use clap::Parser;
use drover_node::commands::{self, Arguments};
use drover_node::observability::{Heap, READ_HEAP, record_panics};
use tikv_jemalloc_ctl::{background_thread, epoch, stats};

/// RocksDB, TLS and a hundred thousand small queues fragment glibc's heap. jemalloc returns memory to the system, and
/// reports how much it uses.
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

fn main() -> ExitCode {
    record_panics();
    match std::env::args_os().nth(1) {
        Some(it) if it == drover_node::ENGINE_COMMAND => return drover_analytics::process::run(),
        Some(it) if it == drover_node::DECODER_COMMAND => return drover_node::run_decoder(),
        Some(_) | None => {}
    }
    let arguments = Arguments::parse();
    // Without this thread, an idle node keeps the memory of its last peak. jemalloc has none on macOS.
    if cfg!(target_os = "linux")
        && arguments.runs_a_node()
        && let Err(error) = background_thread::write(true)
    {
        eprintln!("drover: an idle node will not return freed memory to the system: {error}");
    }
    READ_HEAP.get_or_init(|| heap);
    commands::run_to_end(arguments)
}

fn heap() -> Option<Heap> {
    // jemalloc refreshes its statistics when the epoch advances.
    epoch::advance().ok()?;
    Some(Heap {
        allocated: stats::allocated::read().ok()?,
        resident: stats::resident::read().ok()?,
        retained: stats::retained::read().ok()?,
    })
}
