//! Reduces the default sizes of caches and pools on a node with little memory.
//!
//! The kernel kills a process that exceeds the limit of its cgroup, so the node has to read that limit before it fills its caches.

use std::fs;
use std::path::Path;
use std::sync::LazyLock;

use super::settings::Config;
use super::units::ByteSize;

/// The steps lie between the usual sizes, because a machine reports a little less memory than it has.
const QUARTER_UP_TO_BYTES: u64 = 768 << 20;
const HALF_UP_TO_BYTES: u64 = 1536 << 20;
/// With one engine, the console and a dashboard would keep replacing each other's.
const SQL_ENGINES: u32 = 2;

static LIMIT_BYTES: LazyLock<Option<u64>> =
    LazyLock::new(|| limit_bytes(|path| fs::read_to_string(path).ok()));

impl Config {
    /// Fits defaults to the memory of this process. Call it before the operator's settings are merged.
    pub fn fit_to_memory(self) -> Self {
        self.fit_to(LIMIT_BYTES.unwrap_or(u64::MAX))
    }

    fn fit_to(mut self, memory_bytes: u64) -> Self {
        if memory_bytes > HALF_UP_TO_BYTES {
            return self;
        }
        let divisor = if memory_bytes > QUARTER_UP_TO_BYTES { 2 } else { 4 };
        for size in [
            &mut self.storage.cache,
            &mut self.storage.memtables,
            &mut self.limits.request_bytes,
            &mut self.sql.memory,
        ] {
            *size = ByteSize::kib(size.bytes() / 1024 / divisor);
        }
        self.sql.engines = SQL_ENGINES;
        self
    }
}

/// The lowest of the machine's memory and the limits of this process's cgroups. `None` on a system without these files.
fn limit_bytes(read: impl Fn(&Path) -> Option<String>) -> Option<u64> {
    let machine = read(Path::new("/proc/meminfo")).and_then(|text| {
        let kib = text.strip_prefix("MemTotal:")?.split_whitespace().next()?;
        kib.parse::<u64>().ok()?.checked_mul(1024)
    });
    let cgroups = read(Path::new("/proc/self/cgroup")).unwrap_or_default();
    cgroups.lines().filter_map(|line| cgroup_limit_bytes(line, &read)).chain(machine).min()
}

/// `line` is `id:controllers:path`. In cgroup v2 it names no controllers.
fn cgroup_limit_bytes(line: &str, read: &impl Fn(&Path) -> Option<String>) -> Option<u64> {
    let (controllers, path) = line.split_once(':')?.1.split_once(":/")?;
    let (mount, file) = match controllers {
        "" => ("/sys/fs/cgroup", "memory.max"),
        "memory" => ("/sys/fs/cgroup/memory", "memory.limit_in_bytes"),
        _ => return None,
    };
    // The limits of all ancestors apply. A container may see the host's path, but has its own cgroup mounted as the root.
    let files = Path::new(path).ancestors().map(|cgroup| Path::new(mount).join(cgroup).join(file));
    files.filter_map(|file| read(&file)?.trim().parse::<u64>().ok()).min()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limit(cgroups: &str, limits: &[(&str, &str)]) -> Option<u64> {
        let process = [
            ("/proc/self/cgroup", cgroups),
            ("/proc/meminfo", "MemTotal:  8 kB\nMemFree:  1 kB\n"),
        ];
        limit_bytes(|path| {
            let mut files = process.iter().chain(limits);
            files.find(|file| Path::new(file.0) == path).map(|file| file.1.to_owned())
        })
    }

    #[test]
    fn the_lowest_limit_of_the_machine_and_its_cgroups_counts() {
        assert_eq!(limit_bytes(|_| None), None);
        assert_eq!(limit("0::/\n", &[("/sys/fs/cgroup/memory.max", "512\n")]), Some(512));
        let nested = [
            ("/sys/fs/cgroup/a/b/c/memory.max", "max\n"),
            ("/sys/fs/cgroup/a/b/memory.max", "900\n"),
            ("/sys/fs/cgroup/a/memory.max", "700\n"),
        ];
        assert_eq!(limit("0::/a/b/c\n", &nested), Some(700));
        assert_eq!(limit("0::/other\n", &nested), Some(8192));

        let v1 = "5:cpu,cpuacct:/docker/1\n4:memory:/docker/1\n0::/\n";
        let file = "/sys/fs/cgroup/memory/memory.limit_in_bytes";
        assert_eq!(limit(v1, &[(file, "512\n")]), Some(512));
        assert_eq!(limit(v1, &[(file, "9223372036854771712\n")]), Some(8192));
    }

    #[test]
    fn only_a_small_node_gets_smaller_defaults() {
        assert_eq!(Config::default().fit_to(1900 << 20), Config::default());
        for (limit_mib, expected) in [(512, [16, 16, 64, 32]), (1024, [32, 32, 128, 64])] {
            let config = Config::default().fit_to(limit_mib * 1024 * 1024);
            assert!(config.problems().is_empty());
            let Config { storage, limits, sql, .. } = config;
            let sizes = [storage.cache, storage.memtables, limits.request_bytes, sql.memory];
            assert_eq!((sizes.map(|size| size.bytes() >> 20), sql.engines), (expected, 2));
        }
    }
}
