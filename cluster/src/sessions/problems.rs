//! Why this node has refused or cut off devices lately, for people who wonder why a device does not come through.
//!
//! In memory only, and bounded. Strangers claim any id, so they have a table of their own, and displace only each other.

use std::collections::{BTreeMap, VecDeque};
use std::net::IpAddr;

use drover_core::ids::{DeviceId, LogTime};
use parking_lot::Mutex;

use crate::wire::device_problem::DeviceProblem;

/// Clients in each table. The first one is forgotten first.
const DEVICES_MAX: usize = 1_000;
/// Different problems of one device.
const PROBLEMS_MAX: usize = 4;
const REASON_CHARACTERS_MAX: usize = 300;
/// The shares of the two tables in the list of the latest problems.
const LATEST_OF_KNOWN_MAX: usize = 150;
const LATEST_OF_STRANGERS_MAX: usize = 50;

#[derive(Debug, Default)]
pub(crate) struct DeviceProblems {
    known: Mutex<Noted>,
    strangers: Mutex<Noted>,
}

#[derive(Debug, Default)]
struct Noted {
    by_device: BTreeMap<DeviceId, Vec<DeviceProblem>>,
    /// The devices in the order in which they came.
    order: VecDeque<DeviceId>,
}

impl DeviceProblems {
    /// `device` exists, but the client may only claim to be it.
    pub(crate) fn note(&self, device: &DeviceId, address: IpAddr, reason: &str, at: LogTime) {
        self.known.lock().note(device, problem(address, reason, at));
    }

    /// A stranger without an id is noted under its address, as a key that no device can have.
    pub(crate) fn note_stranger(
        &self,
        claimed: Option<&DeviceId>,
        address: IpAddr,
        reason: &str,
        at: LogTime,
    ) {
        let key = claimed.cloned().unwrap_or_else(|| DeviceId::unowned(&address.to_string()));
        self.strangers.lock().note(&key, problem(address, reason, at));
    }

    /// The newest first.
    pub(crate) fn of(&self, device: &DeviceId) -> Vec<DeviceProblem> {
        let mut problems = self.known.lock().of(device);
        problems.extend(self.strangers.lock().of(device));
        problems.sort_by_key(|problem| std::cmp::Reverse(problem.last));
        problems
    }

    /// Drops the problems of a module, or of a device and its modules. Returns the identities that had any.
    pub(crate) fn forget(&self, device: &DeviceId) -> Vec<DeviceId> {
        let mut own = self.known.lock().forget(device);
        own.extend(self.strangers.lock().forget(device));
        own
    }

    /// The newest problems of each table.
    pub(crate) fn latest(&self) -> Vec<(DeviceId, DeviceProblem)> {
        let mut latest = self.known.lock().latest(LATEST_OF_KNOWN_MAX);
        latest.extend(self.strangers.lock().latest(LATEST_OF_STRANGERS_MAX));
        latest
    }
}

fn problem(address: IpAddr, reason: &str, at: LogTime) -> DeviceProblem {
    let reason = reason.chars().take(REASON_CHARACTERS_MAX).collect();
    DeviceProblem { reason, address, count: 1, first: at, last: at }
}

impl Noted {
    fn of(&self, device: &DeviceId) -> Vec<DeviceProblem> {
        self.by_device.get(device).cloned().unwrap_or_default()
    }

    fn forget(&mut self, device: &DeviceId) -> Vec<DeviceId> {
        let is_own = |id: &DeviceId| id == device || id.owner() == *device;
        let own = self.order.iter().filter(|id| is_own(id)).cloned().collect();
        self.order.retain(|id| !is_own(id));
        self.by_device.retain(|id, _| !is_own(id));
        own
    }

    fn latest(&self, count: usize) -> Vec<(DeviceId, DeviceProblem)> {
        let all = self.by_device.iter();
        let mut all: Vec<_> =
            all.flat_map(|(device, own)| own.iter().map(move |one| (device, one))).collect();
        all.sort_by_key(|(_, problem)| std::cmp::Reverse(problem.last));
        all.into_iter().take(count).map(|(id, one)| (id.clone(), one.clone())).collect()
    }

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
                let reason = format!("{reason}{}", "x".repeat(1_000));
                problems.note_stranger(Some(&device), HERE, &reason, at);
            }
        }
        let noted = problems.strangers.lock();
        assert_eq!((noted.by_device.len(), noted.order.len()), (DEVICES_MAX, DEVICES_MAX));
        assert!(!noted.by_device.contains_key(&id("device-9")), "the first ones are forgotten");
        let all = noted.by_device.values().flatten();
        assert!(all.into_iter().all(|one| one.reason.len() == REASON_CHARACTERS_MAX));
        assert!(noted.by_device.values().all(|problems| problems.len() == PROBLEMS_MAX));
    }

    #[test]
    fn strangers_displace_only_each_other() {
        let (problems, pump) = (DeviceProblems::default(), id("pump"));
        problems.note(&pump, HERE, "the password is wrong", LogTime::new(1));
        for number in 0..2_000_u32 {
            let (address, at) = (IpAddr::from(Ipv4Addr::from(number)), LogTime::new(2));
            problems.note_stranger(None, address, "no TLS", at);
            problems.note_stranger(Some(&id(&format!("guess-{number}"))), address, "unknown", at);
        }
        assert_eq!(problems.strangers.lock().by_device.len(), DEVICES_MAX);
        let latest = problems.latest();
        assert_eq!(latest.len(), 1 + LATEST_OF_STRANGERS_MAX);
        assert!(latest.iter().any(|(device, _)| *device == pump));

        let guess = id("guess-1999");
        assert_eq!((problems.of(&pump).len(), problems.of(&guess).len()), (1, 1));
        problems.forget(&guess);
        assert_eq!(problems.of(&guess), []);
    }
}
