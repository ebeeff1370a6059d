//! Commands are sent in order and end once, however much of the mailbox is loaded.

use std::collections::BTreeMap;

use proptest::prelude::*;

use super::changes::mail_log;
use super::replica::Replica;
use crate::change::Change;
use crate::device::Device;
use crate::ids::{CommandSequence, DeliveryNumber, DeviceId, GenerationId, LogTime, SessionEpoch};
use crate::mailbox::{Command, Commands, DELIVERY_WINDOW, Needs, Queued, State};
use crate::operations::{Create, DeviceChange, Done};
use crate::shard::effect::Effect;
use crate::shard::{Applied, Records, Stream, apply_device, needs_commands};
use crate::testing::spec;

proptest! {
    /// P3, as seen in the log: every command that is sent is locked, in order, not ended and not expired. A command ends once and
    /// is never sent again after that.
    #[test]
    fn commands_are_sent_in_order_until_they_end_and_end_once(log in mail_log()) {
        let mut replica = Replica::default();
        let id: DeviceId = "a".parse().expect("a legal id");
        let create = DeviceChange::Create(Create { generation: GenerationId::new(1), spec: spec() });
        replica.change(&Change::Device(id.clone(), create), LogTime::new(0));
        let mut ledger = Ledger::default();
        for (at, change) in log {
            let (applied, _) = replica.change(&Change::Device(id.clone(), change.clone()), at);
            let records = &replica.records[&id];
            let device = records.device.as_ref().expect("no step deletes the device");
            let commands = records.commands.as_ref().expect("they are loaded");
            check_head(device, commands)?;
            if applied.outcome.is_ok() && applied.mailbox.is_some() {
                for command in commands.loaded.values().filter(|command| command.is_waiting()) {
                    prop_assert!(command.expires > at, "it should have expired");
                }
            }
            ledger.note(&applied, commands, at)?;
        }
    }

    /// A replica that loads only the commands that a change needs ends in the same state as one that has the whole mailbox in
    /// memory.
    #[test]
    fn what_a_change_does_not_load_it_could_not_have_moved(log in mail_log()) {
        let (mut whole, mut frugal) = (Replica::default(), Frugal::default());
        let id: DeviceId = "a".parse().expect("a legal id");
        let create = DeviceChange::Create(Create { generation: GenerationId::new(1), spec: spec() });
        for (at, change) in [(LogTime::new(0), create)].into_iter().chain(log) {
            let (applied, _) = whole.change(&Change::Device(id.clone(), change.clone()), at);
            prop_assert_eq!(frugal.change(&id, &change, at), applied);
            let records = &whole.records[&id];
            prop_assert_eq!(&frugal.records.device, &records.device);
            let commands = records.commands.as_ref().expect("they are loaded");
            prop_assert_eq!(&frugal.stored, &commands.loaded);
        }
    }
}

/// A shell that loads only the commands that [`needs_commands`] names, and writes only what apply answers.
#[derive(Debug, Default)]
struct Frugal {
    records: Records,
    stream: Stream,
    stored: BTreeMap<CommandSequence, Command>,
}

impl Frugal {
    fn change(&mut self, id: &DeviceId, change: &DeviceChange, at: LogTime) -> Applied {
        let now = self.stream.advance(at);
        let all = || Commands { loaded: self.stored.clone(), others_due: None };
        self.records.commands = match needs_commands(self.records.device.as_ref(), change, now) {
            Needs::None => None,
            Needs::All => Some(all()),
            Needs::One(wanted) => {
                let mut commands = all();
                commands.loaded.retain(|_, command| command.id == *wanted);
                let device = self.records.device.as_ref().expect("it has a mailbox");
                commands.others_due = device.mailbox.due;
                Some(commands)
            }
        };
        let applied = apply_device(&mut self.records, &mut self.stream, id, change, at);
        if let (Some(writes), Some(commands)) = (&applied.mailbox, &self.records.commands) {
            for sequence in &writes.touched {
                self.stored.insert(*sequence, commands.loaded[sequence].clone());
            }
            self.stored.retain(|sequence, _| !writes.forgotten.contains_key(sequence));
        }
        applied
    }
}

/// The counts in the device's record match the commands. Only the live connection has any locked, besides those that were fetched.
fn check_head(device: &Device, commands: &Commands) -> Result<(), TestCaseError> {
    let waiting: Vec<_> = commands.loaded.values().filter(|command| command.is_waiting()).collect();
    let locked: Vec<_> = waiting.iter().filter(|command| command.is_sent()).collect();
    let head = &device.mailbox;
    prop_assert_eq!(head.waiting as usize, waiting.len());
    prop_assert_eq!(head.bytes, waiting.iter().map(|command| command.bytes).sum::<u64>());
    prop_assert_eq!(head.ended as usize, commands.loaded.len() - waiting.len());
    prop_assert_eq!(head.locked as usize, locked.len());
    prop_assert!(locked.len() <= DELIVERY_WINDOW);
    for command in locked {
        prop_assert_eq!(command.epoch(), device.presence.live());
        prop_assert!(command.deliveries <= command.deliveries_max);
    }
    Ok(())
}

/// What the test has seen of each command.
#[derive(Debug, Default)]
struct Ledger {
    /// The newest command that was sent for the first time; scheduled ones may come later.
    newest: CommandSequence,
    last: (SessionEpoch, DeliveryNumber),
    ended: BTreeMap<CommandSequence, LogTime>,
    feedback: BTreeMap<String, u32>,
    accepted: BTreeMap<String, u32>,
}

impl Ledger {
    fn note(
        &mut self,
        applied: &Applied,
        commands: &Commands,
        at: LogTime,
    ) -> Result<(), TestCaseError> {
        if let Ok(Done::Queued(Queued { command, duplicate: false, .. })) = &applied.outcome {
            *self.accepted.entry(command.id.to_string()).or_default() += 1;
        }
        for effect in &applied.effects {
            if let Effect::SendCommands { epoch, commands: outgoing, .. } = effect {
                for sent in outgoing {
                    let command = &commands.loaded[&sent.sequence];
                    prop_assert!(command.is_locked() && command.expires > at);
                    prop_assert!(!self.ended.contains_key(&sent.sequence), "it has ended");
                    let before =
                        if self.last.0 == *epoch { self.last.1 } else { DeliveryNumber::new(0) };
                    prop_assert_eq!(sent.number, before.next());
                    self.last = (*epoch, sent.number);
                    if command.deliveries == 1 && command.not_before.is_none() {
                        prop_assert!(sent.sequence > self.newest, "an older one was passed over");
                        self.newest = sent.sequence;
                    }
                }
            }
        }
        for (sequence, command) in &commands.loaded {
            let State::Ended { at, .. } = command.state else { continue };
            prop_assert_eq!(*self.ended.entry(*sequence).or_insert(at), at, "it ended twice");
        }
        for feedback in &applied.feedback {
            let command = feedback.command.to_string();
            let told = self.feedback.entry(command.clone()).or_default();
            *told += 1;
            prop_assert!(*told <= self.accepted[&command], "told twice how it ended");
        }
        Ok(())
    }
}
