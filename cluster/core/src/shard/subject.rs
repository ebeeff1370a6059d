//! The identity that an operation works on, with its records and the results so far.

use crate::alarm::{Alarm, Alarms};
use crate::broker::{BrokerRecords, BrokerWrite, TopicRecord};
use crate::deletion::{Deletion, FormerOffsets};
use crate::device::Device;
use crate::event::{Event, Happened};
use crate::feedback::FeedbackLog;
use crate::history_cutoff::HistoryCutoff;
use crate::ids::{CommandId, DeviceId, LogTime, Offset};
use crate::mailbox::{Command, Commands, Mailbox, Remark};
use crate::message::Item;
use crate::operations::{DeviceChange, Done};
use crate::provisioning::Registration;
use crate::refusal::Refusal;
use crate::shard::effect::Effect;
use crate::shard::payload::Message;
use crate::shard::{Applied, Records, Stream};
use crate::twin::Twin;

#[derive(Debug)]
pub struct Subject<'a> {
    pub(crate) id: &'a DeviceId,
    pub(crate) at: LogTime,
    pub(crate) stream: &'a mut Stream,
    records: &'a mut Records,
    pub(crate) applied: Applied,
}

const EXISTS: &str = "an operation looks whether the device is there before it changes it";
const LOADED: &str = "the facts said to load it, and a device is never without it";

impl<'a> Subject<'a> {
    pub(crate) fn new(
        id: &'a DeviceId,
        records: &'a mut Records,
        stream: &'a mut Stream,
        at: LogTime,
    ) -> Self {
        Self { id, at, stream, records, applied: Applied::accepted(Done::Finished(())) }
    }

    pub(crate) fn device(&self) -> Result<&Device, Refusal> {
        self.records.device.as_ref().ok_or_else(|| Refusal::not_found(self.id))
    }

    pub(crate) fn device_mut(&mut self) -> &mut Device {
        self.records.device.as_mut().expect(EXISTS)
    }

    /// Panics if the device does not exist.
    pub(crate) fn twin(&self) -> &Twin {
        self.records.twin.as_ref().expect(LOADED)
    }

    pub(crate) fn twin_mut(&mut self) -> &mut Twin {
        self.records.twin.as_mut().expect(LOADED)
    }

    /// The alarms of the device, if that exists.
    pub(crate) fn alarms(&self) -> Result<&Alarms, Refusal> {
        self.device().map(|_| self.records.alarms.as_ref().expect(LOADED))
    }

    /// The alarm of a rule. Groups have alarms, too, so no device needs to exist.
    pub(crate) fn alarm(&self, rule: &str) -> Option<&Alarm> {
        self.records.alarms.as_ref().expect(LOADED).get(rule)
    }

    pub(crate) fn alarms_mut(&mut self) -> &mut Alarms {
        self.records.alarms.as_mut().expect(LOADED)
    }

    /// The loaded commands that have not ended.
    pub(crate) fn waiting_commands(&self) -> impl Iterator<Item = &Command> {
        let loaded = self.records.commands.iter().flat_map(|it| it.loaded.values());
        loaded.filter(|it| it.is_waiting())
    }

    /// The remark of a loaded command.
    pub(crate) fn remark_of(&self, id: &CommandId) -> Option<Remark> {
        let mut loaded = self.records.commands.iter().flat_map(|it| it.loaded.values());
        loaded.find(|it| it.id == *id)?.remark.clone()
    }

    /// The device that the module belongs to, or the gateway of a child.
    pub(crate) fn owner(&self) -> Option<&Device> {
        self.records.owner.as_deref()
    }

    pub(crate) fn change_owner<T>(&mut self, change: impl FnOnce(&mut Device) -> T) {
        if let Some(owner) = self.records.owner.as_mut() {
            change(owner);
        }
    }

    /// Where its past begins for scopes. Only an operation with the fact `alarms` or `registers` gets an inherited start.
    pub(crate) fn start(&self) -> HistoryCutoff {
        self.device().map(Device::own_start).unwrap_or_default().below(self.records.start_above)
    }

    /// Whether its tags have changed after an item. Those of its device and its gateway count as they do for [`Self::start`].
    pub(crate) fn is_retagged_after(&self, item: Offset) -> bool {
        self.device().ok().and_then(|it| it.retagged).max(self.records.retagged_above) > Some(item)
    }

    /// Stores the device and its twin, or removes both.
    pub(crate) fn register(&mut self, records: Option<(Device, Twin)>) {
        let (mut device, twin) = records.unzip();
        if let Some(device) = &mut device {
            device.mailbox.held = self.stream.restore().filter(|it| it.is_paused()).map(|it| it.at);
            // A child outlasts its gateway, and must keep the start then.
            let start = device.own_start().below(self.records.start_above);
            device.history_cutoff = (!start.hides_nothing()).then(|| Box::new(start));
        }
        self.records.device.set(device);
        self.records.twin.set(twin);
    }

    /// The deleted identities with this id, the oldest first.
    pub(crate) fn deletions(&self) -> &[Deletion] {
        self.records.deletions.as_deref().unwrap_or_default()
    }

    pub(crate) fn change_deletions<T>(
        &mut self,
        change: impl FnOnce(&mut Vec<Deletion>) -> T,
    ) -> T {
        let mut all = self.records.deletions.as_mut().map(std::mem::take).unwrap_or_default();
        let answer = change(&mut all);
        if !all.is_empty() || self.records.deletions.is_some() {
            self.records.deletions.set(Some(all).filter(|all| !all.is_empty()));
        }
        answer
    }

    pub(crate) fn take_former(&mut self) -> FormerOffsets {
        self.records.former.take().unwrap_or_default()
    }

    pub(crate) fn set_former(&mut self, former: FormerOffsets) {
        self.records.former = Some(former);
    }

    /// The registration of the device, at this hub or at another one.
    pub(crate) fn registration(&self) -> Option<&Registration> {
        let here = || self.records.device.as_ref()?.registration.as_deref();
        self.records.remote.as_deref().or_else(here)
    }

    /// Stores the registration at another hub, or removes it.
    pub(crate) fn set_remote(&mut self, remote: Option<Registration>) {
        if remote.is_some() || self.records.remote.is_some() {
            self.records.remote.set(remote.map(Box::new));
        }
    }

    /// Stores the will of the live connection.
    pub(crate) fn set_will(&mut self, will: Option<Message>) {
        self.device_mut().presence.has_will = will.is_some();
        self.records.will = will;
    }

    /// Appends the stored will to the stream. Call it before the connection ends.
    pub(crate) fn publish_will(&mut self) {
        if self.device_mut().presence.has_will {
            let will = self.records.will.take();
            if !self.has_restored_connection() {
                self.append(will.as_slice());
            }
        }
    }

    /// Whether the newest connection began before a restore. The hub does not know how it ended, so its will is dropped (P12).
    pub(crate) fn has_restored_connection(&self) -> bool {
        let floor = self.stream.restore().map_or(0, |it| it.device_floor().0);
        self.device().is_ok_and(|device| device.presence.epoch.get() < floor)
    }

    /// Stores a hidden identity, or removes it.
    pub(crate) fn set_client(&mut self, client: Option<Device>) {
        self.records.device.set(client);
    }

    pub(crate) fn take_broker(&mut self) -> BrokerRecords {
        self.records.broker.take().map(|loaded| *loaded).unwrap_or_default()
    }

    /// Whether the condition of a post of this account holds.
    pub(crate) fn admits(&self, post: &TopicRecord, account: &str) -> bool {
        let Some((retain, loaded)) = post.retain.as_ref().zip(self.records.broker.as_ref()) else {
            return true;
        };
        let names = loaded.retainers.get(&retain.topic).zip(retain.replaces.as_ref());
        names.is_none_or(|(found, expected)| found == expected || found == account)
    }

    pub(crate) fn write_broker(&mut self, write: BrokerWrite) {
        // This marks the shard as one that has records of the broker.
        self.stream.relays();
        self.applied.broker.push(write);
    }

    pub(crate) fn take_commands(&mut self) -> Option<Commands> {
        self.records.commands.take()
    }

    pub(crate) fn tell(&mut self, effects: impl IntoIterator<Item = Effect>) {
        self.applied.effects.extend(effects);
    }

    /// Appends an event to the stream, and tells live readers. Only the leader learns of a hidden identity's events.
    pub(crate) fn notify(&mut self, event: Event) {
        if !self.id.is_client() {
            self.stream.next = self.stream.next.next();
            self.applied.appended.push(Item::Event(event.clone()));
        }
        let (device, at) = (self.id.clone(), self.at);
        self.tell([Effect::Notify(Happened { device, at, event })]);
    }

    /// Appends telemetry to the stream.
    pub(crate) fn append(&mut self, messages: &[Message]) {
        self.append_as(Item::Telemetry, messages);
    }

    pub(crate) fn append_as(&mut self, item: fn(Message) -> Item, messages: &[Message]) {
        let grown = self.stream.append(messages);
        self.tell(grown);
        self.applied.appended.extend(messages.iter().cloned().map(item));
    }

    /// Adds changes of other identities, to be applied next in the same entry.
    pub(crate) fn follow(&mut self, changes: Vec<(DeviceId, DeviceChange)>) {
        self.applied.follows.extend(changes);
    }

    /// Changes the mailbox. Commands that can be sent afterwards are locked and sent.
    pub(crate) fn mail<T>(
        &mut self,
        change: impl FnOnce(&mut Mailbox<'_>) -> Result<T, Refusal>,
    ) -> Result<T, Refusal> {
        let Records { device, commands, .. } = &mut *self.records;
        let device = device.as_mut().ok_or_else(|| Refusal::not_found(self.id))?;
        let commands = commands.as_mut().expect("the facts said to load them");
        let mut mailbox = Mailbox::new(device, commands, self.at);
        let answer = change(&mut mailbox)?;
        let (mut writes, sent) = mailbox.finish();
        let records = std::mem::take(&mut writes.feedback);
        let feedback: &mut FeedbackLog = &mut self.stream.feedback;
        feedback.append(records.len());
        let next = feedback.next;
        let device = self.id.clone();
        let send = sent.map(|(epoch, commands)| Effect::SendCommands { device, epoch, commands });
        let due = writes.due.filter(|_| writes.due != writes.due_before);
        let appended = (!records.is_empty()).then_some(Effect::FeedbackAppended { next });
        let (queued, waiting) = (writes.added.is_some(), writes.waiting);
        let events = std::mem::take(&mut writes.events);
        let has_moved = !events.is_empty();
        let endings = events.iter().filter_map(Event::ending).collect();
        let moved = has_moved.then_some(Effect::MailboxMoved { queued, endings, waiting });
        self.tell(send);
        self.tell(due.map(|at| Effect::CommandsDue { at }));
        self.tell(appended.into_iter().chain(moved));
        for event in events {
            self.notify(event);
        }
        self.applied.feedback = records;
        self.applied.mailbox = Some(writes);
        Ok(answer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::broker::Retain;
    use crate::command::tests::new;
    use crate::ids::{CommandSequence, GenerationId, Offset};
    use crate::restore::{EARLIEST, Restore, Restored, Stage};
    use crate::testing::spec;

    fn on_pump<T>(
        records: &mut Records,
        mut stream: Stream,
        act: impl FnOnce(&mut Subject<'_>) -> T,
    ) -> T {
        let id = "pump".parse().expect("a legal id");
        act(&mut Subject::new(&id, records, &mut stream, LogTime::new(0)))
    }

    #[test]
    fn the_will_of_a_connection_from_before_a_restore_is_dropped() {
        let last =
            Restore { at: EARLIEST.plus_ms(5_000), stage: Stage::Paused, discards_until: None };
        let (offsets, feedback) = Default::default();
        let restored = Restored { last, offsets, feedback, formerly_discarded: None };
        let stream = Stream { restored: Some(Box::new(restored)), ..Stream::default() };
        let published = |epoch| {
            on_pump(&mut Records::default(), stream.clone(), |it| {
                let device =
                    Device::new(it.id.clone(), GenerationId::new(1), &spec(), epoch, it.at);
                it.set_client(Some(device));
                it.set_will(Some(Message("gone".into())));
                it.publish_will();
                it.applied.appended.len()
            })
        };
        assert_eq!([4, 5, 6].map(published), [0, 1, 1]);
    }

    #[test]
    fn a_conditional_post_replaces_only_the_message_of_its_sender_or_of_the_named_account() {
        let admits = |retainer: &str| {
            let retainers = [("door".to_owned(), retainer.to_owned())].into();
            let broker = Some(Box::new(BrokerRecords { retainers, ..BrokerRecords::default() }));
            let (topic, replaces) = ("door".to_owned(), Some("bob".to_owned()));
            let retain = Some(Retain { topic, expires: None, is_empty: false, replaces });
            let post = TopicRecord { key: None, message: Message("open".into()), retain };
            let mut records = Records { broker, ..Records::default() };
            on_pump(&mut records, Stream::default(), |it| it.admits(&post, "ann"))
        };
        assert_eq!(["ann", "bob", "eve"].map(admits), [true, true, false]);
    }

    #[test]
    fn an_operation_takes_what_the_shell_has_loaded_and_leaves_absent_records_unwritten() {
        let former = Vec::from_iter(Some(Offset::new(1)..Offset::new(2)));
        let command = new("a").queued(CommandSequence::new(1), LogTime::new(0), LogTime::new(9));
        let commands = Commands { loaded: [(command.sequence, command)].into(), others_due: None };
        let mut records = Records { commands: Some(commands.clone()), ..Records::default() };
        on_pump(&mut records, Stream::default(), |it| {
            assert_eq!(it.waiting_commands().count(), 1);
            assert_eq!([it.take_commands(), it.take_commands()], [Some(commands), None]);
            it.set_former(former.clone());
            assert_eq!([it.take_former(), it.take_former()], [former, Vec::new()]);
            it.set_remote(None);
            it.change_deletions(Vec::clear);
        });
        assert!(!records.remote.take_changed() && !records.deletions.take_changed());
    }
}
