//! Values that hold in a back-test: they may be older than its look-back, and a null ends them, which no column shows.

use std::collections::BTreeSet;

use super::{Backtester, Order, TestedDevice};
use crate::ids::LogTime;
use crate::query::Scope;
use crate::query::signal::Signal;
use crate::readings::Reading;
use crate::readings::clock::LATE_MS;

impl TestedDevice {
    /// The readings that may have held since before the look-back.
    pub fn unknown(&self) -> &BTreeSet<String> {
        &self.unknown
    }
}

impl Backtester {
    /// Takes a sample without the rule's names. It may be a little out of order, so that a heartbeat causes no sorting.
    pub(super) fn take_other(
        &mut self,
        device: &mut TestedDevice,
        sample: &dyn Scope<Signal>,
        (at, received): (LogTime, LogTime),
    ) {
        if !self.version.is_holding {
            return;
        }
        if device.order == Order::Empty && at < device.now {
            device.report = self.restart(device, at);
        } else if device.order == Order::Ascending
            && at.since_ms(device.now) > self.version.rule.stale_ms + LATE_MS
        {
            // It may end a silence. The timers in that silence need the values from before.
            self.advance(device, at.minus_ms(LATE_MS), Some(received));
        }
        device.instance.note_other(&self.version, sample, at);
    }

    /// Takes the last values of those readings. Returns whether any holds. Then the device needs [`Self::retake`].
    pub fn seed(&self, device: &mut TestedDevice, earlier: Vec<Reading>) -> bool {
        let mut probe = device.instance.fresh(&self.version.rule, self.since);
        probe.seed(&self.version, &earlier, self.since);
        device.earlier = earlier;
        probe.has_held(&self.version)
    }

    /// Whether the rule keeps latest values or has a `for`, so that a null can end a boolean.
    pub fn is_holding(&self) -> bool {
        self.version.follows_holds()
    }

    /// Whether a null can end a value that one of these devices has, or a step of any type.
    pub fn may_end_values<'a>(&self, mut devices: impl Iterator<Item = &'a TestedDevice>) -> bool {
        self.is_holding()
            && (self.version.has_steps() || devices.any(|it| it.instance.has_held(&self.version)))
    }
}
