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
        Some(it) if it == drover_node::ENGINE_COMMAND => {
            return drover_analytics::process::run(start_purging);
        }
        Some(it) if it == drover_node::DECODER_COMMAND => return drover_node::run_decoder(),
        Some(_) | None => {}
    }
    let arguments = Arguments::parse();
    if arguments.runs_a_node() {
        start_purging();
    }
    READ_HEAP.get_or_init(|| heap);
    commands::run_to_end(arguments)
}

/// Without this thread, an idle process keeps the memory of its last peak. jemalloc has none on macOS.
fn start_purging() {
    if cfg!(target_os = "linux")
        && let Err(error) = background_thread::write(true)
    {
        eprintln!("drover: an idle process will not return freed memory to the system: {error}");
    }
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
