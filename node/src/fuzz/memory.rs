//! Fails a target whose input takes too much memory, and derives the seeds that would.
//!
//! A counting allocator needs unsafe code. So this reads the peak resident size of the process from Linux, which also covers a hub's
//! threads and RocksDB. Other systems check nothing.

use std::fs;

use super::{Lab, Target, ports, sites};

/// The largest parsed JSON, two copies of it, and buffers.
const GROWTH_KIB_MAX: u64 = 160 * 1024;
/// Parsed, it takes over a hundred times the memory of its text.
const FAT: &str = r#"{"":{"":{"":{"":{"":""}}}}}"#;

impl Target {
    /// Starts the hub if the target needs it, so that its memory does not count for an input.
    pub fn warm_up(&self, lab: &Lab) {
        if ports::TARGETS.iter().chain(sites::TARGETS).any(|target| target.name == self.name) {
            ports::started(lab);
        }
    }

    /// Like `run`, but panics if the input takes too much memory, even for a moment.
    pub fn run_within_budget(&self, lab: &Lab, input: &[u8]) -> bool {
        // Resets the peak to the current size. Where that is forbidden, only a new peak is noticed.
        fs::write("/proc/self/clear_refs", "5").ok();
        let before = peak_kib();
        let is_accepted = (self.run)(lab, input);
        let growth = peak_kib().saturating_sub(before);
        assert!(growth <= GROWTH_KIB_MAX, "{} bytes of input take {growth} KiB", input.len());
        is_accepted
    }

    /// Variants of the seeds that contain JSON, which the target may refuse. Each has this many bytes of nested objects in one of its
    /// first `places` objects, and repeats its placeholders.
    pub fn fat_seeds(&self, bytes: usize, places: usize) -> Vec<Vec<u8>> {
        let list = |item: &str, count| format!("[{}]", vec![item; count].join(","));
        let (fat, placeholder) = (list(FAT, bytes / FAT.len()), r#""{value}""#);
        let mut variants = Vec::new();
        for seed in (self.seeds)().into_iter().filter_map(|seed| String::from_utf8(seed).ok()) {
            let seed = seed.replace(placeholder, &list(placeholder, 2_000));
            for (at, _) in seed.match_indices(r#"{""#).take(places) {
                let (before, after) = seed.split_at(at + 1);
                variants.push(format!(r#"{before}"fat":{fat},{after}"#).into_bytes());
            }
        }
        variants
    }
}

fn peak_kib() -> u64 {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let peak = status.split_once("VmHWM:").and_then(|(_, rest)| rest.split_whitespace().next());
    peak.and_then(|kib| kib.parse().ok()).unwrap_or(0)
}
