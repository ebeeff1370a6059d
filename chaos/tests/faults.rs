//! Runs real clusters under faults. Each run prints its report, with the command that repeats it.

use std::process::Command;

use drover_needs::needs;
use parking_lot::Mutex;

fn chaos(arguments: &str) {
    // Each run needs most of a small machine, and `cargo test` would start them together.
    static MACHINE: Mutex<()> = Mutex::new(());
    let _machine = MACHINE.lock();
    let status = Command::new(env!("CARGO_BIN_EXE_chaos")).args(arguments.split(' ')).status();
    assert!(status.expect("chaos is built").success(), "chaos {arguments} failed");
}

#[needs("cores")]
#[test]
fn the_promises_hold_while_nodes_are_killed() {
    chaos("kill --seconds 60");
}

#[needs("cores")]
#[test]
fn the_promises_hold_under_every_kind_of_fault() {
    chaos("run --seed 1 --seconds 90");
}

#[needs("cores")]
#[test]
fn disks_that_lie_about_syncs_are_found_out() {
    chaos("run --seed 1 --seconds 12 --nemesis power-all --lying-disks");
}
