//! Counts failed logins, and delays refusals when there are too many (S-15).
//!
//! Every credential is checked, however many have failed before. Behind a load balancer or NAT, other clients share the
//! address of the device that they claim to be, and must not be able to lock it out. Only the refusal is delayed, for a
//! device that keeps failing at an address, and for an address with many failures.
//!
//! During the delay the socket keeps its slot among the half-open connections. The number of these slots therefore
//! limits the checks in a second; a check costs less than the TLS handshake before it. The table has a fixed maximum
//! size and contains hashes, no ids.

use std::collections::HashMap;
use std::collections::hash_map::RandomState;
use std::hash::BuildHasher;
use std::net::IpAddr;
use std::time::Duration;

use drover_cluster::admission::Subnet;
use drover_core::ids::DeviceId;
use parking_lot::Mutex;
use tokio::time::Instant;

/// Failures are counted for this long, from the first one.
const WINDOW: Duration = Duration::from_mins(1);
/// An address may fail as often as this many devices together.
const DEVICES_AT_AN_ADDRESS: u32 = 10;
/// Entries in the table of devices, and in that of addresses. At 32 bytes each, a table has half a megabyte.
const ENTRIES_MAX: usize = 16_384;
/// A full table is swept no more often than this.
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);
/// The delay of a refusal after too many failures.
const REFUSAL_PAUSE: Duration = Duration::from_secs(2);

/// The failures of all listeners of a node.
#[derive(Debug)]
pub(super) struct Attempts {
    /// Failures allowed for one device at one address; `None` for no limit.
    failures_max: Option<u32>,
    /// Seeded for each process, so that an attacker cannot choose ids with equal hashes.
    hasher: RandomState,
    devices: Mutex<Failures>,
    addresses: Mutex<Failures>,
}

impl Attempts {
    /// A `failures_max` of 0 means no limit.
    pub(super) fn new(failures_max: u32, now: Instant) -> Self {
        Self {
            failures_max: (failures_max > 0).then_some(failures_max),
            hasher: RandomState::new(),
            devices: Mutex::new(Failures::new(now)),
            addresses: Mutex::new(Failures::new(now)),
        }
    }

    /// Counts a failed login. Returns how long to delay the refusal.
    pub(super) fn failed(&self, address: IpAddr, device: &DeviceId, now: Instant) -> Duration {
        let Some(failures_max) = self.failures_max else { return Duration::ZERO };
        let of_device = self.devices.lock().add(self.device_key(address, device), now);
        let at_address = self.addresses.lock().add(self.hasher.hash_one(Subnet::of(address)), now);
        let may_be_quick = of_device <= failures_max
            && at_address <= failures_max.saturating_mul(DEVICES_AT_AN_ADDRESS);
        if may_be_quick { Duration::ZERO } else { REFUSAL_PAUSE }
    }

    /// Whether the next refusal would be delayed.
    pub(super) fn is_suspect(&self, address: IpAddr, device: &DeviceId, now: Instant) -> bool {
        let Some(failures_max) = self.failures_max else { return false };
        let of_device = self.devices.lock().count(self.device_key(address, device), now);
        let at_address =
            self.addresses.lock().count(self.hasher.hash_one(Subnet::of(address)), now);
        of_device >= failures_max
            || at_address >= failures_max.saturating_mul(DEVICES_AT_AN_ADDRESS)
    }

    /// Forgets the earlier failures of the device at this address.
    pub(super) fn succeeded(&self, address: IpAddr, device: &DeviceId) {
        self.devices.lock().forget(self.device_key(address, device));
    }

    fn device_key(&self, address: IpAddr, device: &DeviceId) -> u64 {
        self.hasher.hash_one((Subnet::of(address), device.as_str()))
    }
}

/// Failures, by a hash of the device and address, or of the address alone.
#[derive(Debug)]
pub(crate) struct Failures {
    windows: HashMap<u64, Window>,
    swept: Instant,
}

#[derive(Debug)]
struct Window {
    until: Instant,
    count: u32,
}

impl Failures {
    pub(crate) fn new(now: Instant) -> Self {
        Self { windows: HashMap::new(), swept: now }
    }

    pub(crate) fn count(&self, key: u64, now: Instant) -> u32 {
        let window = self.windows.get(&key).filter(|window| now < window.until);
        window.map_or(0, |window| window.count)
    }

    /// Counts one more failure and returns the total. A new key is not stored in a full table: if old entries made room
    /// for it, an attacker could clear his own by trying many ids.
    pub(crate) fn add(&mut self, key: u64, now: Instant) -> u32 {
        if self.windows.len() >= ENTRIES_MAX {
            self.sweep(now);
        }
        let count = self.count(key, now).saturating_add(1);
        let has_room = self.windows.len() < ENTRIES_MAX;
        match self.windows.get_mut(&key) {
            Some(window) if count > 1 => window.count = count,
            Some(window) => *window = Window { until: now + WINDOW, count },
            None if has_room => {
                self.windows.insert(key, Window { until: now + WINDOW, count });
            }
            None => {}
        }
        count
    }

    pub(crate) fn forget(&mut self, key: u64) {
        self.windows.remove(&key);
    }

    fn sweep(&mut self, now: Instant) {
        if now < self.swept + SWEEP_INTERVAL {
            return;
        }
        self.swept = now;
        self.windows.retain(|_, window| now < window.until);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMIT: u32 = 10;
    const HERE: IpAddr = IpAddr::V4(std::net::Ipv4Addr::LOCALHOST);
    const ELSEWHERE: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(10, 0, 0, 1));

    fn device(number: u32) -> DeviceId {
        format!("device-{number}").parse().expect("a legal id")
    }

    /// Fails as often as possible without a delay.
    fn fail_quickly(attempts: &Attempts, address: IpAddr, id: &DeviceId, now: Instant) {
        for _ in 0..LIMIT {
            assert_eq!(attempts.failed(address, id, now), Duration::ZERO);
        }
    }

    #[test]
    fn a_device_that_keeps_failing_gets_its_refusals_late_for_a_minute() {
        let now = Instant::now();
        let attempts = Attempts::new(LIMIT, now);
        fail_quickly(&attempts, HERE, &device(1), now);
        assert!(attempts.is_suspect(HERE, &device(1), now));
        assert!(!attempts.is_suspect(HERE, &device(2), now));
        assert_eq!(attempts.failed(HERE, &device(1), now), REFUSAL_PAUSE);
        fail_quickly(&attempts, HERE, &device(1), now + WINDOW);
        assert_eq!(attempts.failed(HERE, &device(1), now + WINDOW), REFUSAL_PAUSE);
    }

    #[test]
    fn it_slows_down_neither_its_neighbours_nor_itself_at_another_address() {
        let now = Instant::now();
        let attempts = Attempts::new(LIMIT, now);
        fail_quickly(&attempts, HERE, &device(1), now);
        fail_quickly(&attempts, HERE, &device(2), now);
        fail_quickly(&attempts, ELSEWHERE, &device(1), now);
    }

    #[test]
    fn a_success_forgives_what_failed_before() {
        let now = Instant::now();
        let attempts = Attempts::new(LIMIT, now);
        for _ in 0..3 {
            fail_quickly(&attempts, HERE, &device(1), now);
            attempts.succeeded(HERE, &device(1));
        }
    }

    #[test]
    fn an_address_that_tries_many_ids_gets_its_refusals_late_and_its_memory_is_bounded() {
        let now = Instant::now();
        let attempts = Attempts::new(LIMIT, now);
        let late = (0..100_000)
            .filter(|number| attempts.failed(HERE, &device(*number), now) == REFUSAL_PAUSE);
        assert_eq!(late.count(), 100_000 - (LIMIT * DEVICES_AT_AN_ADDRESS) as usize);
        assert_eq!(attempts.devices.lock().windows.len(), ENTRIES_MAX);
        attempts.failed(HERE, &device(1), now + WINDOW);
        assert_eq!(attempts.devices.lock().windows.len(), 1, "what is over makes room");
    }

    #[test]
    fn no_limit_is_none() {
        let now = Instant::now();
        let attempts = Attempts::new(0, now);
        for _ in 0..1_000 {
            assert_eq!(attempts.failed(HERE, &device(1), now), Duration::ZERO);
        }
    }
}
