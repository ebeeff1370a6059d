//! Which devices the gate observes in a pass, and since when.
//!
//! An updated device is observed from its update until now. A device that waits borrows the time of an update in its cohort, so
//! both groups are observed equally long and meet the same outages. The borrowed times are rounded down: an error counts against
//! the others, never against the update.

use std::collections::BTreeMap;

use minicbor::{Decode, Encode};

use super::Tally;
use crate::definitions::Plan;
use crate::firmware::action::{ActionState, Membership};
use crate::firmware::candidate::Candidate;
use crate::firmware::state::{Actions, State};
use crate::ids::{LogTime, stable_hash};

/// Of larger groups, a random sample of about this size is observed.
const UPDATED_MAX: u32 = 5_000;
const OTHERS_MAX: u32 = 10_000;
/// The same for signals that read messages.
const READ_MAX: u32 = 1_000;
/// The quantiles of the times of updates that devices borrow.
const QUANTILES: usize = 64;
/// If the last phase has a rate limit, one in so many of its devices is offered last, to be compared with until then.
const RESERVE_ONE_IN: u64 = 10;
/// A smaller last phase has no reserve.
const RESERVE_FROM: u32 = 100;

/// Devices that get their updates at similar times, and are compared only with each other: whether they were connected when they
/// joined, and their time zone if the campaign has a maintenance window.
pub(super) type Cohort = (bool, String);

/// The plan of one pass. It is sent to the leaders of the shards.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Windows {
    #[n(0)]
    now: LogTime,
    /// Selects other samples for each campaign.
    #[n(1)]
    salt: u64,
    /// The phase that runs.
    #[n(2)]
    phase: u8,
    #[n(3)]
    has_reserve: bool,
    #[n(4)]
    has_zones: bool,
    /// The sizes of the groups that are sampled.
    #[n(5)]
    updated: u32,
    #[n(6)]
    others: u32,
    /// Updates before this time count as made at it.
    #[n(7)]
    gate_start: LogTime,
    /// Empty if this pass only collects them, or no devices wait.
    #[n(8)]
    starts: BTreeMap<Cohort, Vec<LogTime>>,
    #[n(9)]
    grace_ms: u64,
    /// No later phase has devices.
    #[n(10)]
    is_last: bool,
}

/// How one device is observed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Window {
    /// The time of its update, or a borrowed one.
    pub(super) start: LogTime,
    /// The end of the time for its restart. Nothing before it counts.
    pub(super) from: LogTime,
    pub(super) now: LogTime,
    pub(super) was_connected: bool,
    pub(super) reads_messages: bool,
    /// A random number that stays the same in each pass.
    pub(super) draw: u8,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Group {
    Updated,
    Others,
}

impl Windows {
    /// `last` is from the pass just before. `None`: the gate is off.
    pub(in crate::firmware) fn new(
        plan: &Plan,
        state: &State,
        last: Option<&Tally>,
        now: LogTime,
    ) -> Option<Self> {
        if !state.status.is_gated() || plan.soak_seconds == 0 || plan.gate.signals.is_empty() {
            return None;
        }
        let phases = &state.counts.phases;
        let (begun, later) = phases.split_at(usize::from(state.phase).min(phases.len()));
        let size = |phases: &[Actions]| phases.iter().map(|it| it.devices()).sum::<u32>();
        let current = begun.last().map_or(0, |it| it.devices());
        let is_limited = plan.per_minute.or(plan.at_once).is_some();
        let has_reserve = later.is_empty() && is_limited && current >= RESERVE_FROM;
        let begun_before = now.minus_ms(plan.grace_ms());
        let starts = last.into_iter().flat_map(Tally::starts);
        let starts = starts.filter(|_| has_reserve || size(later) > 0);
        let quantiles = |(cohort, starts): (&Cohort, &[LogTime])| {
            let starts = starts.iter().map(|start| state.gate_start.max(*start));
            let mut starts: Vec<_> = starts.filter(|start| *start < begun_before).collect();
            starts.sort_unstable();
            let quantile = |place| starts.get(place * starts.len() / QUANTILES).copied();
            Some((cohort.clone(), (0..QUANTILES).map(quantile).collect::<Option<_>>()?))
        };
        Some(Self {
            now,
            salt: state.start.get(),
            phase: state.phase,
            has_reserve,
            has_zones: plan.window.is_some(),
            updated: size(begun),
            others: if has_reserve { current / RESERVE_ONE_IN as u32 } else { size(later) },
            gate_start: state.gate_start,
            starts: starts.filter_map(quantiles).collect(),
            grace_ms: plan.grace_ms(),
            is_last: size(later) == 0,
        })
    }

    /// Whether any device is observed.
    pub fn are_open(&self) -> bool {
        self.are_matched() || self.is_last
    }

    /// Whether waiting devices are observed, too.
    pub(in crate::firmware) fn are_matched(&self) -> bool {
        !self.starts.is_empty()
    }

    /// Whether the device was updated when no devices were left to compare it with.
    pub(super) fn is_unmatched(&self, device: &Candidate, of: &Membership) -> bool {
        self.is_last
            && of.phase == self.phase
            && of.update.state == ActionState::Succeeded
            && (!self.has_reserve || self.is_drawn_for_reserve(device))
    }

    /// `None`: the device is not observed in this pass.
    pub fn of(&self, device: &Candidate, membership: &Membership) -> Option<Window> {
        let group = self.group(device, membership)?;
        let (starts, hash) = (self.starts.get(&self.cohort(device, membership)), self.hash(device));
        if starts.is_none() && !self.is_unmatched(device, membership) {
            return None;
        }
        let (start, size) = match group {
            Group::Updated => (membership.update.changed.max(self.gate_start), self.updated),
            Group::Others => (*starts?.get(hash as usize % QUANTILES)?, self.others),
        };
        let from = start.plus_ms(self.grace_ms);
        (from < self.now).then_some(Window {
            start,
            from,
            now: self.now,
            was_connected: membership.was_connected,
            reads_messages: rank(hash, size) < READ_MAX,
            draw: (hash >> 8) as u8,
        })
    }

    /// `None`: the device is in neither sample. A device that waits in a phase that has begun is no fair comparison: it is asleep,
    /// or last in the order of ids.
    pub(super) fn group(&self, device: &Candidate, membership: &Membership) -> Option<Group> {
        let update = &membership.update;
        let is_later = || membership.phase > self.phase || self.is_reserve(device, membership);
        let (group, size, most) = if update.state == ActionState::Succeeded {
            (Group::Updated, self.updated, UPDATED_MAX)
        } else if update.state == ActionState::Waiting && update.offer.is_none() && is_later() {
            (Group::Others, self.others, OTHERS_MAX)
        } else {
            return None;
        };
        (size <= most || rank(self.hash(device), size) < most).then_some(group)
    }

    pub(in crate::firmware) fn is_reserve(&self, device: &Candidate, of: &Membership) -> bool {
        self.has_reserve && of.phase == self.phase && self.is_drawn_for_reserve(device)
    }

    /// Whether the device would be in the reserve if it were in the last phase.
    pub(super) fn is_drawn_for_reserve(&self, device: &Candidate) -> bool {
        u64::from((self.hash(device) >> 16) as u16).is_multiple_of(RESERVE_ONE_IN)
    }

    pub(super) fn cohort(&self, device: &Candidate, membership: &Membership) -> Cohort {
        let zone = device.zone.as_ref().filter(|_| self.has_zones);
        (membership.was_connected, zone.cloned().unwrap_or_default())
    }

    /// Each use takes other bits.
    fn hash(&self, device: &Candidate) -> u64 {
        stable_hash(self.salt.to_le_bytes().into_iter().chain(device.device.as_str().bytes()))
    }
}

/// The place of a device in a random order of `size` devices, roughly.
fn rank(hash: u64, size: u32) -> u32 {
    (((hash >> 32) * u64::from(size)) >> 32) as u32
}
