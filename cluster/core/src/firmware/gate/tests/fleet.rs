//! A simulated fleet in virtual time. Its devices connect, sleep, crash and report through the real operations, and a campaign
//! runs over them with the real passes, decisions and gate.

use std::cell::Cell;
use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::convert::Infallible;
use std::ops::Range;
use std::sync::Arc;

use crate::alarm::Alarms;
use crate::definitions::{All, Campaign, Definition, Kind};
use crate::device::Sender;
use crate::document::Value;
use crate::documents::{members, text};
use crate::event::Event;
use crate::firmware::candidate::Candidate;
use crate::firmware::decision::{self, Control};
use crate::firmware::gate::{History, Look, Window, observe};
use crate::firmware::pass::{Environment, Pass, Tally};
use crate::firmware::state::{State, Status};
use crate::firmware::window::LocalTime;
use crate::ids::{DeviceId, Etag, GenerationId, LogTime, SessionEpoch, ShardCount, stable_hash};
use crate::json::parse_object;
use crate::message::{Item, Source};
use crate::operations::{Connect, Create, DeviceChange, Disconnect, PatchReported};
use crate::outages::Outages;
use crate::query::Datum;
use crate::query::fleet::Row;
use crate::query::routing::Message;
use crate::readings::samples::{Sample, TimeDetail, TimeSource};
use crate::readings::shortest;
use crate::restore::Restore;
use crate::shard::{Records, Stream, apply_device};
use crate::testing::{define, object, spec};

pub(super) const MINUTE: u64 = 60_000;
pub(super) const HOUR: u64 = 60 * MINUTE;
/// The campaign starts when the fleet is this old.
const START: u64 = 4 * HOUR;
/// The share of devices that, in any version, begin to crash, that die, and whose update fails.
const BACKGROUND: f64 = 0.001;

/// Random numbers from a seed.
#[derive(Debug, Clone, Default)]
pub(super) struct Dice(pub(super) Cell<u64>);

impl Dice {
    fn next(&self) -> u64 {
        self.0.set(self.0.get() + 1);
        stable_hash(self.0.get().to_le_bytes())
    }

    /// From 0 to 1.
    pub(super) fn share(&self) -> f64 {
        f64::from(self.next() as u32) / f64::from(u32::MAX)
    }

    pub(super) fn below(&self, end: u64) -> u64 {
        self.next() % end
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Habit {
    Connected,
    /// Connects once an hour to send its readings, and misses one time in twenty.
    Sleepy,
    /// Has no connection, and leaves no record of its polls.
    Polling,
    Dead,
}

/// What the new version does to a device.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Harm {
    Crashes,
    Dies,
    /// The battery falls four times as fast.
    Drains,
    Heats,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Step {
    Wake,
    Install,
    Crash,
    Die,
    Leave,
    Return,
}

#[derive(Clone)]
pub(super) struct Device {
    id: DeviceId,
    habit: Habit,
    harm: Option<Harm>,
    charge: f64,
    records: Records,
    /// Kept until the records change.
    candidate: Option<Candidate>,
    pub(super) connections: Vec<(LogTime, Event)>,
    pub(super) messages: Vec<(LogTime, Value)>,
    /// How long before its message a sample was measured.
    pub(super) delay_ms: u64,
    pub(super) alarms: Alarms,
    pub(super) outages: Outages,
    pub(super) restore: Option<Restore>,
}

#[derive(Clone, Default)]
struct Hub {
    definitions: All,
    dice: Dice,
}

#[derive(Clone, Default)]
pub(super) struct Fleet {
    /// With the share of the updated devices that it affects.
    pub(super) harm: Option<(Harm, f64)>,
    /// The offers that one pass may make.
    pub(super) offers_max: Option<u32>,
    /// The offers so far.
    pub(super) offers: u32,
    devices: Vec<Device>,
    steps: BinaryHeap<Reverse<(u64, usize, Step)>>,
    outage: Range<u64>,
    stream: Stream,
    hub: Hub,
    last: Option<Tally>,
    now: u64,
}

impl Fleet {
    /// `habits` has the number of devices of each habit. They run 1.0.
    pub(super) fn new(habits: &[(usize, Habit)]) -> Self {
        let mut fleet = Self::default();
        for version in ["pump:1.0", "pump:2.0"] {
            let mut image = object("{file:pump.bin,size:1}");
            let hashes = [("sha256", 64), ("sha1", 40), ("md5", 32)];
            image.extend(members(hashes.map(|(key, digits)| (key, text("a".repeat(digits))))));
            define(&mut fleet.hub.definitions, Kind::Firmware, version, image).expect("an image");
        }
        let habits = habits.iter().flat_map(|(count, habit)| vec![*habit; *count]);
        for (index, habit) in habits.enumerate() {
            fleet.devices.push(Device {
                id: format!("d{index}").parse().expect("an id"),
                habit,
                harm: None,
                charge: 100.0,
                records: Records::default(),
                candidate: None,
                connections: Vec::new(),
                messages: Vec::new(),
                delay_ms: 0,
                alarms: Alarms::new(),
                outages: Outages::default(),
                restore: None,
            });
            fleet.apply(index, Create { generation: GenerationId::new(1), spec: spec() });
            fleet.report(index, "state:running,version:1.0");
            fleet.connect(index);
            if habit != Habit::Connected {
                fleet.disconnect(index);
            }
            if habit == Habit::Sleepy {
                fleet.schedule(index, Step::Wake, 0..HOUR);
            }
        }
        fleet.live_until(START);
        fleet
    }

    /// A copy in which a campaign starts. `plan` is JSON, and its soak time is an hour by default.
    pub(super) fn started(&self, seed: u64, plan: &str) -> Self {
        let mut fleet = self.clone();
        fleet.hub.dice.0.set((seed + 1) << 32);
        for index in 0..fleet.devices.len() {
            for step in [Step::Crash, Step::Die] {
                if fleet.hub.dice.share() < BACKGROUND {
                    fleet.schedule(index, step, 0..HOUR);
                }
            }
        }
        let mut plan = parse_object(plan.as_bytes()).expect("JSON");
        let fixed = [("firmware", "pump:2.0"), ("devices", "*"), ("url", "https://hub")];
        plan.extend(members(fixed.map(|(key, value)| (key, text(value)))));
        plan.insert("state".to_owned(), Value::Object(State::new(fleet.time()).document()));
        define(&mut fleet.hub.definitions, Kind::Campaign, "spring", plan).expect("a plan");
        fleet
    }

    /// No device reaches the hub for 20 minutes, and then each needs three connects.
    pub(super) fn plan_outage(&mut self, after_ms: u64) {
        let length = 20 * MINUTE;
        self.outage = self.now + after_ms..self.now + after_ms + length;
        for index in 0..self.devices.len() {
            if self.devices[index].habit == Habit::Connected {
                self.schedule(index, Step::Leave, after_ms..after_ms + 1);
                for _ in 0..3 {
                    let back = after_ms + length;
                    self.schedule(index, Step::Return, back..back + MINUTE);
                }
            }
        }
    }

    /// Makes a pass every `pause_ms`, until the campaign does not run any more or this phase begins.
    pub(super) fn run(&mut self, pause_ms: u64, phase: u8) -> State {
        let give_up = self.now + 12 * HOUR;
        loop {
            let state = self.pass();
            let is_going = matches!(state.status, Status::Selecting | Status::Running);
            if !is_going || state.phase == phase || self.now > give_up {
                return state;
            }
            if state.status == Status::Running {
                self.live_until(self.now + pause_ms);
            }
        }
    }

    pub(super) fn control(&mut self, control: Control) {
        let definition = self.definition();
        let campaign = definition.campaign().expect("a campaign");
        let state = decision::control(campaign, control, "Ada", self.time());
        self.record(&state.expect("its status allows it"));
    }

    fn pass(&mut self) -> State {
        let (definition, now) = (self.definition(), self.time());
        let campaign = definition.campaign().expect("a campaign");
        let (offers, shards) = (self.offers_max.unwrap_or(u32::MAX), ShardCount::new(1));
        let (last, shards) = (self.last.as_ref(), shards.expect("a legal count"));
        let mut pass = Pass::new(&self.hub, ("spring", campaign), last, offers, shards, now);
        let mut moves = Vec::new();
        for (index, device) in self.devices.iter_mut().enumerate() {
            let candidate = device.observed(campaign, &pass);
            moves.extend(pass.look(&candidate).map(|step| (index, step)));
            device.candidate = Some(candidate);
        }
        let tally = pass.finish();
        for (index, step) in moves {
            if step.content().is_some() && self.devices[index].habit != Habit::Sleepy {
                self.schedule(index, Step::Install, 10_000..MINUTE);
            }
            self.apply(index, step);
        }
        let state = decision::decide(campaign, &tally, now);
        self.record(&state);
        self.offers += tally.offers;
        self.last = Some(tally);
        state
    }

    fn definition(&self) -> Arc<Definition> {
        self.hub.definition(Kind::Campaign, "spring").expect("it has started")
    }

    fn record(&mut self, state: &State) {
        let mut plan = self.definition().content.document().clone();
        plan.insert("state".to_owned(), Value::Object(state.document()));
        define(&mut self.hub.definitions, Kind::Campaign, "spring", plan).expect("a campaign");
    }

    fn time(&self) -> LogTime {
        LogTime::new(self.now)
    }

    fn schedule(&mut self, index: usize, step: Step, after_ms: Range<u64>) {
        let after_ms = after_ms.start + self.hub.dice.below(after_ms.end - after_ms.start);
        self.steps.push(Reverse((self.now + after_ms, index, step)));
    }

    fn live_until(&mut self, end: u64) {
        while let Some(Reverse((at, index, step))) = self.steps.peek().copied()
            && at < end
        {
            self.steps.pop();
            self.now = at;
            if self.devices[index].habit != Habit::Dead {
                self.take(index, step);
            }
        }
        self.now = end;
    }

    fn take(&mut self, index: usize, step: Step) {
        let is_cut_off = self.outage.contains(&self.now);
        match step {
            Step::Wake => {
                self.schedule(index, step, HOUR..HOUR + 1);
                if !is_cut_off && self.hub.dice.below(20) > 0 {
                    self.connect(index);
                    self.send(index);
                    self.install(index);
                    self.disconnect(index);
                }
            }
            Step::Install | Step::Crash if is_cut_off => self.schedule(index, step, 1..MINUTE),
            Step::Install => self.install(index),
            Step::Crash => {
                self.schedule(index, step, MINUTE..20 * MINUTE);
                self.connect(index);
            }
            Step::Die => {
                self.disconnect(index);
                self.devices[index].habit = Habit::Dead;
            }
            Step::Leave => self.disconnect(index),
            Step::Return => self.connect(index),
        }
    }

    /// Installs what is on offer, and restarts.
    fn install(&mut self, index: usize) {
        let updates = self.devices[index].row().twin.updates.as_ref();
        let Some(id) = updates.and_then(|all| all.open()?.action().id()) else { return };
        self.connect(index);
        if self.hub.dice.share() < BACKGROUND {
            return self.report(index, &format!("id:{id},state:failed"));
        }
        self.report(index, &format!("id:{id},state:running,version:2.0"));
        let harm = self.harm.filter(|(_, share)| self.hub.dice.share() < *share);
        self.devices[index].harm = harm.map(|(harm, _)| harm);
        match self.devices[index].harm {
            Some(Harm::Crashes) => self.schedule(index, Step::Crash, MINUTE..20 * MINUTE),
            Some(Harm::Dies) => self.schedule(index, Step::Die, 1..MINUTE),
            Some(Harm::Drains | Harm::Heats) | None => {}
        }
    }

    /// Both readings are noisy. Devices differ in heat, and it rises in all of them, as on a morning.
    fn send(&mut self, index: usize) {
        let (at, dice, device) = (self.time(), &self.hub.dice, &mut self.devices[index]);
        device.charge -= if device.harm == Some(Harm::Drains) { 2.0 } else { 0.5 };
        let own = f64::from(index as u32 % 50 + 4 * u32::from(device.harm == Some(Harm::Heats)));
        let heat = own + f64::from(self.now as u32) / 3.6e6 + dice.share();
        let readings = [("battery", device.charge + dice.share()), ("heat", heat)];
        let body = members(readings.map(|(name, number)| (name, shortest(number))));
        device.messages.push((at, Value::Object(body)));
    }

    fn connect(&mut self, index: usize) {
        if self.devices[index].habit != Habit::Polling {
            let (credentials, clean_session) = (Etag::new(1), false);
            let connect = Connect {
                credentials,
                clean_session,
                node: None,
                model_id: None,
                will: None,
                lost_at: None,
                boots: None,
                known_epoch: None,
            };
            self.apply(index, connect);
        }
    }

    fn disconnect(&mut self, index: usize) {
        if let Some(epoch) = self.devices[index].row().device.presence.live() {
            self.apply(index, Disconnect { epoch, will: None, is_lost: false });
        }
    }

    fn report(&mut self, index: usize, members: &str) {
        let patch = object(&format!("{{firmware:{{{members}}}}}"));
        let sender = Sender::Request(Etag::new(1));
        self.apply(index, PatchReported { sender, expected: None, patch });
    }

    fn apply(&mut self, index: usize, change: impl Into<DeviceChange>) {
        let (at, device) = (self.time(), &mut self.devices[index]);
        device.records.commands.get_or_insert_default();
        let applied =
            apply_device(&mut device.records, &mut self.stream, &device.id, &change.into(), at);
        applied.outcome.expect("it is accepted");
        for item in applied.appended {
            if let Item::Event(event) = item
                && event.source() == Source::Connections
            {
                device.connections.push((at, event));
            }
        }
        device.candidate = None;
    }
}

impl Device {
    /// It has never connected or sent anything.
    pub(super) fn silent() -> Self {
        Fleet::new(&[(1, Habit::Polling)]).devices.remove(0)
    }

    pub(super) fn row(&self) -> Row<'_> {
        let Records { device, twin, .. } = &self.records;
        Row { device: device.as_ref().expect("it exists"), twin: twin.as_ref().expect("a twin") }
    }

    /// As the leader of its shard reads it.
    fn observed(&mut self, campaign: &Campaign, pass: &Pass<'_, Hub>) -> Candidate {
        let (kept, row) = (self.candidate.take(), self.row());
        let mut candidate = kept.unwrap_or_else(|| Candidate::new(row.device, row.twin, true));
        let window = pass.windows().and_then(|it| it.of(&candidate, candidate.updates.0.first()?));
        let Ok(observed) = window.map(|window| observe(campaign, row, window, self)).transpose();
        candidate.observed = observed.unwrap_or_default();
        candidate
    }
}

fn within<T>(items: &[(LogTime, T)], times: Range<LogTime>) -> impl Iterator<Item = &(LogTime, T)> {
    items.iter().filter(move |(at, _)| times.contains(at))
}

impl History for Device {
    type Error = Infallible;

    fn connections(
        &self,
        times: Range<LogTime>,
        limit: usize,
    ) -> Result<Vec<(LogTime, Event)>, Infallible> {
        Ok(within(&self.connections, times).take(limit).cloned().collect())
    }

    fn messages(
        &self,
        times: Range<LogTime>,
        limit: usize,
        look: Look<'_>,
    ) -> Result<bool, Infallible> {
        let (mut messages, mut last) = (within(&self.messages, times), None);
        for (at, body) in messages.by_ref().take(limit) {
            let (properties, system) = ([].into(), &|_| Datum::Undefined);
            let message = &Message { properties, system, body: None, twin: None };
            let (source, values) = (TimeSource::Received, body.clone());
            let is_duplicate = last.replace((at, body)) == Some((at, body));
            let (time, detail) = (at.minus_ms(self.delay_ms), TimeDetail::default());
            let samples = &[Sample {
                time,
                source,
                detail,
                claimed: None,
                stated: None,
                values,
                is_duplicate,
                is_rest: false,
                tags: None,
            }];
            look(
                *at,
                crate::rules::Item { source: Source::Telemetry, message, samples, stated: None },
            );
        }
        Ok(messages.next().is_some())
    }

    fn last_message(&self) -> Result<Option<LogTime>, Infallible> {
        Ok(self.messages.last().map(|(at, _)| *at))
    }

    fn alarms(&self) -> Result<Alarms, Infallible> {
        Ok(self.alarms.clone())
    }

    fn outages(&self) -> &Outages {
        &self.outages
    }

    fn restore(&self) -> Result<Option<Restore>, Infallible> {
        Ok(self.restore)
    }
}

impl Environment for Hub {
    fn definition(&self, kind: Kind, name: &str) -> Option<Arc<Definition>> {
        self.definitions.get(&(kind, name.to_owned())).cloned()
    }

    fn local_time(&self, _: &str) -> Option<LocalTime> {
        None
    }

    fn random(&self) -> u64 {
        self.dice.next()
    }
}

#[test]
fn the_jump_of_the_epoch_at_an_undelete_is_no_reconnect() {
    let mut fleet = Fleet::new(&[(1, Habit::Connected)]).started(0, r#"{"phases": ["100%"]}"#);
    fleet.connect(0);
    let (from, definition) = (fleet.time(), fleet.definition());
    let (campaign, history) = (definition.campaign().expect("a campaign"), &fleet.devices[0]);
    let mut device = history.row().device.clone();
    device.presence.epoch = SessionEpoch::new(1_000);
    device.status_updated = from.plus_ms(MINUTE);
    let (row, now) = (Row { device: &device, twin: history.row().twin }, from.plus_ms(HOUR));
    let window =
        Window { start: from, from, now, was_connected: true, reads_messages: false, draw: 0 };
    let Ok(observed) = observe(campaign, row, window, history);
    assert!(observed.scores[0].is_some_and(|connects| connects < 1.0), "{observed:?}");
}

#[test]
fn a_repeat_does_not_move_the_mean_of_a_reading() {
    let plan = r#"{"phases": ["50%", "100%"], "gate": {"readings": {"heat": "higher"}}}"#;
    let mut fleet = Fleet::new(&[(1, Habit::Connected)]).started(0, plan);
    let (from, definition) = (fleet.time(), fleet.definition());
    let (before, after) = (from.minus_ms(HOUR), from.plus_ms(MINUTE));
    let sent = [(before, 5), (before, 5), (before, 15), (after, 10), (after, 40), (after, 40)];
    let body = |heat: i64| Value::Object(members([("heat", Value::Integer(heat))]));
    fleet.devices[0].messages = sent.map(|(at, heat)| (at, body(heat))).into();
    let (campaign, history) = (definition.campaign().expect("a campaign"), &fleet.devices[0]);
    let now = from.plus_ms(HOUR);
    let window =
        Window { start: from, from, now, was_connected: true, reads_messages: true, draw: 0 };
    let Ok(observed) = observe(campaign, history.row(), window, history);
    assert!(observed.scores.contains(&Some(15.0)), "{observed:?}");
}
