//! Only apply knows whether an alarm has returned. The [`Engine`] learns it afterwards, and escalates that alarm like an open one.

use std::sync::Arc;

use super::{Decision, Engine};
use crate::alarm::Alarm;
use crate::definitions::Rule;
use crate::ids::DeviceId;

impl Engine {
    /// The version of a decision's rule that is on for its device.
    pub fn rule_of(&self, decision: &Decision) -> Option<&Arc<Rule>> {
        let instances = &self.devices.get(&decision.device)?.instances;
        let mut rules = instances.iter().map(|it| &self.rules[it.place()]);
        Some(rules.find(|it| it.definition.origin == decision.origin)?.rule())
    }

    /// Takes an alarm as a decision has left it.
    pub fn follow_returned(&mut self, device: &DeviceId, alarm: &Alarm) {
        let Some(watched) = self.devices.get_mut(device) else { return };
        let due_before = watched.first_due();
        for instance in &mut watched.instances {
            let active = &self.rules[instance.place()];
            if active.key() == (alarm.rule.as_str(), alarm.origin)
                && instance.await_person(active.rule(), alarm)
            {
                instance.schedule(&active.version, self.now, self.is_replay);
            }
        }
        let due = watched.first_due();
        self.set_timer(device, due_before, due);
    }
}
