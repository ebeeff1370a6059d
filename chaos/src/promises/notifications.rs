//! Checks notifications: a contact is told of each alarm and of its end at least once, and of no other alarm.
//!
//! A siren raises and clears its alarm in turns. It takes the next step only when the contact has been told of the last one. So no
//! alarm replaces another before its message, and no digest is too long to name all its alarms.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::Serialize;
use serde_json::Value;

use super::Violation;

const TOLD: &str = "notifications: at least once";
const NOT_INVENTED: &str = "notifications: not invented";

#[derive(Debug, Clone, Default, Serialize)]
pub struct Notifications {
    /// Alarms and all-clears that have reached the contact.
    pub told: u64,
    /// Repeated arrivals.
    pub repeated: u64,
    pub violations: Vec<Violation>,
}

impl fmt::Display for Notifications {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { told, repeated, .. } = self;
        write!(f, "contacts   {told} alarms and all-clears were notified, with {repeated} repeats")
    }
}

/// What the sirens did, and what the contact got.
#[derive(Debug, Default)]
pub struct Checker {
    sirens: BTreeMap<String, Siren>,
    repeated: u64,
}

#[derive(Debug, Default)]
struct Siren {
    /// Odd steps raise the alarm, and even ones clear it.
    steps: u64,
    /// The id of each alarm with each status that it had in a message.
    told: BTreeSet<[String; 2]>,
}

impl Checker {
    /// Takes one element of `alarms` in a message.
    pub fn told(&mut self, alarm: &Value) {
        let text = |key: &str| alarm[key].as_str().unwrap_or_default().to_owned();
        let siren = self.sirens.entry(text("device")).or_default();
        self.repeated += u64::from(!siren.told.insert([text("id"), text("status")]));
    }

    /// The level that a siren must send now: 1 for an alarm, or 0. `None`: the faults are over, and it has had its last all-clear.
    pub fn level(&mut self, device: &str, is_running: bool) -> Option<u64> {
        let siren = self.sirens.entry(device.to_owned()).or_default();
        if siren.told.len() as u64 == siren.steps {
            if !is_running && siren.steps > 0 && siren.steps.is_multiple_of(2) {
                return None;
            }
            siren.steps += 1;
        }
        Some(siren.steps % 2)
    }

    /// The result, once the sirens have finished or have had their time.
    pub fn verdict(&self) -> Notifications {
        let mut found = Notifications { repeated: self.repeated, ..Notifications::default() };
        for (device, siren) in &self.sirens {
            let (steps, told) = (siren.steps, siren.told.len() as u64);
            found.told += told;
            if told != steps {
                let invariant = if told < steps { TOLD } else { NOT_INVENTED };
                let seen = format!("its contact was told of {told} changes, and it made {steps}");
                found.violations.push(Violation::new(invariant, device, seen));
            }
        }
        found
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// A siren sends before and after each of these messages. Returns its last level and the broken promises.
    fn after(messages: &[(&str, &str)]) -> (Option<u64>, Vec<&'static str>) {
        let mut checker = Checker::default();
        let mut level = checker.level("siren", false);
        for (id, status) in messages {
            checker.told(&json!({ "device": "siren", "id": id, "status": status }));
            level = checker.level("siren", false);
        }
        (level, checker.verdict().violations.iter().map(|it| it.invariant).collect())
    }

    #[test]
    fn a_missing_or_invented_notification_is_found_and_a_repeat_is_allowed() {
        let (raised, cleared) = (("a", "raised"), ("a", "cleared"));
        assert_eq!(after(&[raised, raised, cleared, raised]), (None, vec![]));
        assert_eq!(after(&[]), (Some(1), vec![TOLD]));
        assert_eq!(after(&[raised, raised]), (Some(0), vec![TOLD]));
        assert_eq!(after(&[raised, cleared, ("b", "raised")]), (Some(0), vec![NOT_INVENTED]));
    }
}
