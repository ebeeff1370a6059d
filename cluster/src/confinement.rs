//! Takes from a child process the rights that it does not need (`docs/decisions/0089`).
//!
//! The decoder and the SQL engine run other people's input through large libraries. Once confined, such a process can compute,
//! start threads and use the descriptors that it has. It cannot reach the node's files, the network or another process.

#[cfg(all(target_os = "linux", any(target_arch = "x86_64", target_arch = "aarch64")))]
mod linux;

use std::ffi::OsString;

#[cfg(all(target_os = "linux", any(target_arch = "x86_64", target_arch = "aarch64")))]
pub use self::linux::confine;

/// Where the loaders of Linux and macOS look for a shared RocksDB.
const LIBRARY_PATHS: [&str; 3] =
    ["LD_LIBRARY_PATH", "DYLD_LIBRARY_PATH", "DYLD_FALLBACK_LIBRARY_PATH"];

/// The variables with these names, and those that the program may need to start. All others may have secrets.
pub fn environment(names: &[&str]) -> Vec<(OsString, OsString)> {
    let names = names.iter().copied().chain(LIBRARY_PATHS);
    names.filter_map(|name| Some((name.into(), std::env::var_os(name)?))).collect()
}

/// Returns the warning that this system cannot confine a process.
#[cfg(not(all(target_os = "linux", any(target_arch = "x86_64", target_arch = "aarch64"))))]
pub fn confine(_readable: &[std::path::PathBuf]) -> Result<(), String> {
    Err("not confined: that needs Linux on x86-64 or ARM64".to_owned())
}
