//! Finds the running program, so that a node can start its SQL engine and its decoder.

use std::io;
use std::path::PathBuf;

/// On Linux, this still names the running version after a package upgrade.
pub fn path() -> io::Result<PathBuf> {
    if cfg!(target_os = "linux") { Ok("/proc/self/exe".into()) } else { std::env::current_exe() }
}
