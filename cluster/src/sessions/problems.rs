//! Why this node has refused or cut off devices lately, for people who wonder why a device does not come through.
//!
//! In memory only, and bounded: strangers claim any id.

use std::collections::{BTreeMap, VecDeque};
use std::net::IpAddr;

use drover_core::ids::{DeviceId, LogTime};
use parking_lot::{Mutex, MutexGuard};

use crate::wire::device_problem::DeviceProblem;

/// Devices with problems that a node remembers. The first one is forgotten first.
const DEVICES_MAX: usize = 1_000;
/// Different problems of one device.
const PROBLEMS_MAX: usize = 4;
const REASON_CHARACTERS_MAX: usize = 300;
/// Length of the list of the latest problems.
pub(crate) const LATEST_MAX: usize = 200;

#[derive(Debug, Default)]
pub(crate) struct DeviceProblems {
    noted: Mutex<Noted>,
}

#[derive(Debug, Default)]
struct Noted {
    by_device: BTreeMap<DeviceId, Vec<DeviceProblem>>,
    /// The devices in the order in which they came.
    order: VecDeque<DeviceId>,
}

impl DeviceProblems {
    /// `device`: also an id that the client only claims.
    pub(crate) fn note(&self, device: &DeviceId, address: IpAddr, reason: &str, at: LogTime) {
        let reason: String = reason.chars().take(REASON_CHARACTERS_MAX).collect();
        self.noted().note(device, DeviceProblem { reason, address, count: 1, first: at, last: at });
    }

    /// The newest first.
    pub(crate) fn of(&self, device: &DeviceId) -> Vec<DeviceProblem> {
        let mut problems = self.noted().by_device.get(device).cloned().unwrap_or_default();
        problems.sort_by_key(|problem| std::cmp::Reverse(problem.last));
        problems
    }

    /// Drops the problems of a module, or of a device and its modules. Returns the identities that had any.
    pub(crate) fn forget(&self, device: &DeviceId) -> Vec<DeviceId> {
        let is_own = |id: &DeviceId| id == device || id.owner() == *device;
        let mut noted = self.noted();
        let own = noted.order.iter().filter(|id| is_own(id)).cloned().collect();
        noted.order.retain(|id| !is_own(id));
        noted.by_device.retain(|id, _| !is_own(id));
        own
    }

    /// The newest problems of all devices.
    pub(crate) fn latest(&self) -> Vec<(DeviceId, DeviceProblem)> {
        let noted = self.noted();
        let all = noted.by_device.iter();
        let mut all: Vec<_> =
            all.flat_map(|(device, own)| own.iter().map(move |one| (device, one))).collect();
        all.sort_by_key(|(_, problem)| std::cmp::Reverse(problem.last));
        all.into_iter().take(LATEST_MAX).map(|(id, one)| (id.clone(), one.clone())).collect()
    }

    fn noted(&self) -> MutexGuard<'_, Noted> {
        self.noted.lock()
    }
}

impl Noted {
    fn note(&mut self, device: &DeviceId, new: DeviceProblem) {
        if !self.by_device.contains_key(device) {
            self.order.push_back(device.clone());
            if self.order.len() > DEVICES_MAX
                && let Some(first) = self.order.pop_front()
            {
                self.by_device.remove(&first);
            }
        }
        let problems = self.by_device.entry(device.clone()).or_default();
        if let Some(known) = problems.iter_mut().find(|known| known.reason == new.reason) {
            let (count, first) = (known.count.saturating_add(1), known.first);
            *known = DeviceProblem { count, first, ..new };
            return;
        }
        if problems.len() >= PROBLEMS_MAX
            && let Some((oldest, _)) = problems.iter().enumerate().min_by_key(|(_, one)| one.last)
        {
            problems.remove(oldest);
        }
        problems.push(new);
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    const HERE: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

    fn id(name: &str) -> DeviceId {
        name.parse().expect("a legal id")
    }

    #[test]
    fn a_device_that_tries_again_and_again_has_one_problem_with_a_count() {
        let problems = DeviceProblems::default();
        for second in 1..=9 {
            problems.note(&id("pump"), HERE, "the token has expired", LogTime::new(second));
        }
        problems.note(&id("pump"), HERE, "the device is disabled", LogTime::new(20));
        let told = problems.of(&id("pump"));
        let told: Vec<_> =
            told.iter().map(|one| (one.count, one.first.get(), one.last.get())).collect();
        assert_eq!(told, [(1, 20, 20), (9, 1, 9)], "the newest first");
        assert_eq!(problems.of(&id("valve")), []);
    }

    #[test]
    fn strangers_cannot_fill_the_memory() {
        let problems = DeviceProblems::default();
        for number in 0..DEVICES_MAX + 10 {
            let device = id(&format!("device-{number}"));
            for reason in 0..PROBLEMS_MAX + 3 {
                let at = LogTime::new(reason as u64);
                problems.note(&device, HERE, &format!("{reason}{}", "x".repeat(1_000)), at);
            }
        }
        let noted = problems.noted();
        assert_eq!((noted.by_device.len(), noted.order.len()), (DEVICES_MAX, DEVICES_MAX));
        assert!(!noted.by_device.contains_key(&id("device-9")), "the first ones are forgotten");
        let all = noted.by_device.values().flatten();
        assert!(all.into_iter().all(|one| one.reason.len() == REASON_CHARACTERS_MAX));
        assert!(noted.by_device.values().all(|problems| problems.len() == PROBLEMS_MAX));
    }
}
