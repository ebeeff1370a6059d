//! A fleet and its campaigns in memory. Every change of a device is applied twice, as after a change of the leader.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::sync::Arc;

use crate::definitions::{All, Campaign, Definition, Kind};
use crate::device::Sender;
use crate::document::{Object, Value};
use crate::documents::{members, text};
use crate::firmware::action::{Action, ActionState};
use crate::firmware::candidate::Candidate;
use crate::firmware::decision::{self, Control};
use crate::firmware::pass::{Environment, Pass, Tally};
use crate::firmware::report::{action_id, find};
use crate::firmware::state::{State, Status};
use crate::firmware::window::LocalTime;
use crate::ids::{DeviceId, GenerationId, LogTime, ShardCount};
use crate::json;
use crate::operations::{Create, DeviceChange, PatchReported};
use crate::shard::{Records, Stream, apply_device};
use crate::testing::{define, object, spec};
use crate::twin::Twin;

#[derive(Default)]
pub(super) struct Fleet {
    devices: Vec<(DeviceId, Records)>,
    stream: Stream,
    definitions: All,
    last: BTreeMap<String, Tally>,
    now: LogTime,
    random: Cell<u64>,
}

impl Environment for Fleet {
    fn definition(&self, kind: Kind, name: &str) -> Option<Arc<Definition>> {
        self.definitions.get(&(kind, name.to_owned())).cloned()
    }

    fn local_time(&self, _: &str) -> Option<LocalTime> {
        Some(LocalTime { day: 0, minute: (self.now.get() / 60_000) as u16 })
    }

    fn random(&self) -> u64 {
        self.random.set(self.random.get().wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1));
        self.random.get() >> 24
    }
}

/// JSON, or the short form of [`object`].
pub(super) fn document(text: &str) -> Object {
    json::parse_object(text.as_bytes()).unwrap_or_else(|_| object(text))
}

fn plan(version: &str, more: &str) -> Object {
    let mut plan = object("{devices:*,soak:60s}");
    plan.extend(members([("firmware", text(format!("pump:{version}")))]));
    plan.extend(members([("url", text("https://hub"))]));
    plan.extend(document(more));
    plan
}

impl Fleet {
    /// The devices run 1.0. The hub has that version and 2.0.
    pub(super) fn new(devices: usize) -> Self {
        let mut fleet = Self::default();
        fleet.add(devices);
        fleet.upload("1.0", "{}");
        fleet.upload("2.0", "{}");
        fleet
    }

    pub(super) fn add(&mut self, devices: usize) {
        for device in self.devices.len()..self.devices.len() + devices {
            self.devices.push((format!("d{device}").parse().expect("an id"), Records::default()));
            self.apply(device, &Create { generation: GenerationId::new(1), spec: spec() }.into());
            self.report(device, "{version:1.0}");
        }
    }

    pub(super) fn upload(&mut self, version: &str, more: &str) {
        let mut image = object("{file:pump.bin,size:1}");
        let hashes = [("sha256", 64), ("sha1", 40), ("md5", 32)];
        image.extend(members(hashes.map(|(key, digits)| (key, text("a".repeat(digits))))));
        image.extend(document(more));
        let name = format!("pump:{version}");
        define(&mut self.definitions, Kind::Firmware, &name, image).expect("a legal image");
    }

    /// For all devices, with a soak time of a minute.
    pub(super) fn start(&mut self, name: &str, version: &str, more: &str) {
        self.record(name, plan(version, more), &State::new(self.now));
        self.wait(0);
    }

    /// Defines a campaign for 2.0 in its first phase, and makes no pass.
    pub(super) fn put(&mut self, name: &str, more: &str, status: Status) -> Campaign {
        self.record(name, plan("2.0", more), &State { status, phase: 1, ..State::new(self.now) });
        let definition = self.definition(Kind::Campaign, name).expect("it exists");
        definition.campaign().expect("a campaign").clone()
    }

    pub(super) fn control(&mut self, name: &str, control: Control) -> Result<(), String> {
        let definition = self.definition(Kind::Campaign, name).expect("it exists");
        let campaign = definition.campaign().expect("a campaign");
        let state = decision::control(campaign, control, "Ada", self.now)?;
        self.record(name, definition.content.document().clone(), &state);
        self.last.remove(name);
        self.wait(0);
        Ok(())
    }

    /// Lets time pass, and then makes enough passes for everything that is due.
    pub(super) fn wait(&mut self, seconds: u64) {
        self.now = self.now.plus_ms(seconds * 1000);
        for _ in 0..6 {
            for definition in self.definitions.values().cloned().collect::<Vec<_>>() {
                self.pass(&definition);
            }
        }
    }

    /// The same while the hub is off.
    pub(super) fn wait_in_outage(&mut self, seconds: u64) {
        self.stream.outages.get_or_insert_default().add(self.now..self.now.plus_ms(seconds * 1000));
        self.wait(seconds);
    }

    fn pass(&mut self, definition: &Definition) {
        let Some(campaign) = definition.campaign().filter(|it| !it.state.status.has_ended()) else {
            return;
        };
        let (name, shards) = (&definition.name, ShardCount::new(1).expect("a legal count"));
        let last = self.last.get(name);
        let mut pass = Pass::new(self, (name, campaign), last, u32::MAX, shards, self.now);
        pass.set_outages(self.stream.outages().clone());
        let candidate = |(_, records): &(_, Records)| {
            Some(Candidate::new(records.device.as_ref()?, records.twin.as_ref()?, true))
        };
        let moves: Vec<_> = self.devices.iter().map(|it| pass.look(&candidate(it)?)).collect();
        let tally = pass.finish();
        for (device, step) in moves.into_iter().enumerate() {
            let Some(step) = step.map(DeviceChange::from) else { continue };
            self.apply(device, &step);
            let once = self.twin(device).clone();
            self.apply(device, &step);
            assert_eq!(*self.twin(device), once, "{step:?} was repeated");
        }
        let state = decision::decide(campaign, &tally, self.now);
        self.record(name, definition.content.document().clone(), &state);
        self.last.insert(name.clone(), tally);
    }

    fn record(&mut self, name: &str, mut plan: Object, state: &State) {
        plan.insert("state".to_owned(), Value::Object(state.document()));
        define(&mut self.definitions, Kind::Campaign, name, plan).expect("a legal campaign");
    }

    fn apply(&mut self, device: usize, change: &DeviceChange) {
        let (id, records) = &mut self.devices[device];
        apply_device(records, &mut self.stream, id, change, self.now).outcome.expect("accepted");
    }

    /// The device writes the member `firmware` of its reported properties.
    pub(super) fn report(&mut self, device: usize, firmware: &str) {
        let sender =
            Sender::Request(self.devices[device].1.device.as_ref().expect("a device").etag);
        let patch = members([("firmware", Value::Object(object(firmware)))]);
        self.apply(device, &PatchReported { sender, expected: None, patch }.into());
    }

    /// The same, with the id of its offer.
    pub(super) fn answer(&mut self, device: usize, firmware: &str) {
        let (id, _) = self.offer(device).expect("an offer");
        self.report(device, &firmware.replacen('{', &format!("{{id:{id},"), 1));
    }

    pub(super) fn install(&mut self, devices: &[usize]) {
        for &device in devices {
            let (_, version) = self.offer(device).expect("an offer");
            self.answer(device, &format!("{{state:running,version:{version}}}"));
        }
    }

    fn twin(&self, device: usize) -> &Twin {
        self.devices[device].1.twin.as_ref().expect("a twin")
    }

    /// The id and the version in the device's desired properties.
    pub(super) fn offer(&self, device: usize) -> Option<(u32, String)> {
        let member = |key| find(&self.twin(device).desired.properties, &["firmware", key]);
        Some((action_id(member("id")?)?, member("version")?.as_text()?.to_owned()))
    }

    /// The action that was offered last.
    pub(super) fn action(&self, device: usize) -> &Action {
        self.last_action(device).expect("an action")
    }

    fn last_action(&self, device: usize) -> Option<&Action> {
        Some(self.twin(device).updates.as_ref()?.offered_last()?.action())
    }

    pub(super) fn with(&self, state: ActionState) -> Vec<usize> {
        let has_it = |device: &usize| self.last_action(*device).is_some_and(|it| it.state == state);
        (0..self.devices.len()).filter(has_it).collect()
    }

    pub(super) fn state(&self, name: &str) -> State {
        let definition = self.definition(Kind::Campaign, name).expect("it exists");
        (*definition.campaign().expect("a campaign").state).clone()
    }
}
