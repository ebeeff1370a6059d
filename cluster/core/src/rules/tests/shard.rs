//! A shard in memory with one device and one rule: it parses bodies, commits decisions, saves, and changes its leader.

use std::mem;

use super::*;
use crate::alarm::{Handling, Response, Step};
use crate::event::{Event, TwinChange};
use crate::firmware::window::LocalTime;
use crate::operations::{Decide, DeviceChange, HandleAlarm, Raise, Recorded, Verdict};
use crate::query::holds::HoldsByType;
use crate::readings::Reading;
use crate::readings::duplicates::marks;
use crate::readings::samples::{self, Envelope};
use crate::rules::backtest::Sorted;
use crate::rules::review::Review;
use crate::shard::{Records, Stream};
use crate::testing::apply_all;

/// 2026-10-25T00:00:00Z, a Sunday. An hour later, summer time ends in Berlin. Tests count seconds from here.
const START_S: i64 = 1_792_886_400;

pub(super) fn time(seconds: i64) -> LogTime {
    LogTime::new((START_S + seconds).cast_unsigned() * 1_000)
}

pub(super) fn seconds(time: LogTime) -> i64 {
    (time.get() / 1_000).cast_signed() - START_S
}

/// A body with the reading `t` that was measured at this second.
pub(super) fn sample(at: i64, t: i64) -> String {
    format!(r#"{{"ts":{},"t":{t}}}"#, START_S + at)
}

pub(super) fn array(samples: impl IntoIterator<Item = (i64, i64)>) -> String {
    let samples: Vec<_> = samples.into_iter().map(|(at, t)| sample(at, t)).collect();
    format!("[{}]", samples.join(","))
}

pub(super) fn zones(zone: &str, at: LogTime) -> Option<LocalTime> {
    let hours = match zone {
        "UTC" => 0,
        "Asia/Tokyo" => 9,
        "Europe/Berlin" => 1 + u64::from(at < time(3_600)),
        _ => return None,
    };
    let minutes = at.get() / 60_000 + hours * 60;
    Some(LocalTime { day: ((minutes / 1_440 + 3) % 7) as u8, minute: (minutes % 1_440) as u16 })
}

pub(super) struct Shard {
    pub(super) engine: Engine,
    definition: Arc<Definition>,
    types: Arc<HoldsByType>,
    id: DeviceId,
    pub(super) outages: Outages,
    records: BTreeMap<DeviceId, Records>,
    messages: Vec<(LogTime, Vec<Sample>)>,
    /// The saved state, and how many messages it includes.
    saved: (Vec<Remembered>, usize),
    /// The committed changes of the alarm.
    pub(super) events: Vec<(LogTime, Step, Arc<Alarm>)>,
    /// Commits each decision on a backlog twice, as after a failover between two entries of one instant.
    pub(super) repeats_records: bool,
    /// The latest values from before its messages, and how often the engine has asked for them.
    pub(super) stored: Vec<Reading>,
    pub(super) asked: usize,
}

impl Shard {
    /// The rule changes the twin when it acts, unless it is one for events.
    pub(super) fn new(rule: &str, tags: &str) -> Self {
        let mut document = parse_object(rule.as_bytes()).expect(rule);
        document.insert("desired".to_owned(), Value::Object(object("{cooling:true}")));
        if document.contains_key("perEvent") {
            document.remove("desired");
        }
        let (kind, name, document) = (Kind::Rule, "warm".to_owned(), Some(document));
        let change = Change { kind, name, if_match: Condition::Any, document };
        let made = admit_and_apply(&All::new(), &change, Etag::new(1), LogTime::new(0));
        let definition = Arc::new(made.expect(rule).expect("it is there"));
        let (device, twin) = records("truck", tags);
        let (id, mut records) = (device.id.clone(), Records::default());
        records.device.set(Some(device));
        records.twin.set(Some(twin));
        let mut shard = Self {
            engine: Engine::new([Arc::clone(&definition)], false, zones),
            definition,
            types: Arc::default(),
            records: [(id.clone(), records)].into(),
            id,
            outages: Outages::default(),
            messages: Vec::new(),
            saved: (Vec::new(), 0),
            events: Vec::new(),
            repeats_records: false,
            stored: Vec::new(),
            asked: 0,
        };
        shard.choose(time(0));
        shard
    }

    /// The device has the type with this document.
    pub(super) fn of_type(rule: &str, kind: &str) -> Self {
        let (name, document) = ("unit".to_owned(), parse_object(kind.as_bytes()).ok());
        let change = Change { kind: Kind::DeviceType, name, if_match: Condition::Any, document };
        let made = admit_and_apply(&All::new(), &change, Etag::new(2), LogTime::new(0));
        let mut shard = Self::new(rule, "{deviceType:unit}");
        let kind = Arc::new(made.expect(kind).expect("it is there"));
        shard.types = Arc::new(HoldsByType::new(&[kind]));
        shard.engine =
            Engine::new([Arc::clone(&shard.definition)], false, zones).with_types(&shard.types);
        shard.choose(time(0));
        shard
    }

    /// Replaces the tags, without the item of the stream that tells the rules.
    pub(super) fn write_tags(&mut self, tags: &str) {
        let twin = self.records.get_mut(&self.id).and_then(|it| it.twin.as_mut());
        twin.expect("a twin").tags = object(tags).into();
    }

    /// The rules read that item.
    pub(super) fn read_tags(&mut self, at: i64) {
        self.choose(time(at));
        let (version, mode) = (crate::ids::Version::new(2), crate::twin::TwinUpdate::Replace);
        let change =
            TwinChange { version, mode, tags: Some(Object::new()), desired: None, reported: None };
        let cause = Offset::new(self.messages.len() as u64);
        // It takes a place in the stream, and no rule reads it as a message.
        self.messages.push((time(at), Vec::new()));
        let decisions = self.engine.take_tags(&self.id, &change, time(at), cause);
        self.commit(decisions);
    }

    /// As after an edit of the rule: the next engine has only the committed alarms.
    pub(super) fn lose_memory(&mut self) {
        self.saved = (Vec::new(), self.messages.len());
        self.fail_over();
    }

    pub(super) fn has_withheld(&self) -> bool {
        self.open().iter().any(|it| it.starts_with("warm:@action") && it.contains("staleAfter"))
    }

    fn row(&self) -> Row<'_> {
        let Records { device, twin, .. } = &self.records[&self.id];
        Row { device: device.as_ref().expect("a device"), twin: twin.as_ref().expect("a twin") }
    }

    fn choose(&mut self, at: LogTime) {
        let alarms = self.records[&self.id].alarms.as_ref().cloned().unwrap_or_default();
        let known = StoredState { alarms, remembered: self.saved.0.clone() };
        let (device, twin) = (self.row().device.clone(), self.row().twin.clone());
        let row = Some(Row { device: &device, twin: &twin });
        assert_eq!(self.engine.choose(&self.id, row, &known, at, Offset::default()), []);
    }

    /// The device gets a history cutoff at this second.
    pub(super) fn set_history_cutoff(&mut self, at: i64) {
        self.pass(at);
        let offset = Offset::new(self.messages.len() as u64);
        let start = HistoryCutoff { offset, at: time(at), ..HistoryCutoff::default() };
        let device = self.records.get_mut(&self.id).and_then(|it| it.device.as_mut());
        device.expect("a device").history_cutoff = Some(Box::new(start));
        self.choose(time(at));
    }

    /// The device sends a body, which is received at this second.
    pub(super) fn send(&mut self, at: i64, body: &str) {
        self.send_tags(at, body, "");
    }

    /// Each reading is a tag, with a digit that says whether it is a repeat.
    pub(super) fn send_tags(&mut self, at: i64, body: &str, repeats: &str) {
        self.pass(at);
        let envelope = Envelope { received: time(at), ..Envelope::default() };
        let mut samples = samples::of(body.as_bytes(), &envelope);
        for sample in &mut samples {
            sample.tags = Some(Box::default());
        }
        let mut samples = marks::apply(samples, repeats, &[]);
        samples.sort_by_key(|sample| sample.time);
        self.messages.push((time(at), samples));
        let decisions = self.read(self.messages.len() - 1);
        self.commit(decisions);
    }

    /// The device sends its last message again.
    pub(super) fn repeat(&mut self, at: i64) {
        self.pass(at);
        let (_, last) = self.messages.last().expect("a message");
        let samples = last.iter().map(|it| Sample { is_duplicate: true, ..it.clone() }).collect();
        self.messages.push((time(at), samples));
        let decisions = self.read(self.messages.len() - 1);
        self.commit(decisions);
    }

    pub(super) fn add_outage(&mut self, start: i64, end: i64) {
        self.outages.add(time(start)..time(end));
        self.engine.set_outages(&self.outages);
    }

    pub(super) fn hold(&mut self, device: &str, at: i64) {
        self.outages.hold(FamilyHash::of(&device.parse().expect("an id")), time(at));
        self.engine.set_outages(&self.outages);
    }

    pub(super) fn pass(&mut self, until: i64) {
        let cause = Offset::new(self.messages.len() as u64);
        let decided = self.engine.advance(time(until), cause);
        for together in decided.chunk_by(|one, next| one.at == next.at) {
            let mut decisions = together.to_vec();
            let mut review = Review::of(&self.engine, &mut decisions);
            if review.stretch().is_some() {
                for (offset, (at, samples)) in (0..).zip(&self.messages) {
                    with_item(samples, None, |item| review.take(item, *at, Offset::new(offset)));
                }
                let (recorded, _) = review.finish(self.row());
                decisions.extend(recorded.iter().filter(|_| self.repeats_records).cloned());
                decisions.extend(recorded);
            }
            self.commit(decisions);
        }
    }

    fn read(&mut self, place: usize) -> Vec<Decision> {
        let (device, twin) = (self.row().device.clone(), self.row().twin.clone());
        let Self { engine, id, messages, stored, asked, .. } = self;
        let (at, samples) = &messages[place];
        if samples.is_empty() {
            return Vec::new();
        }
        with_item(samples, Some(Row { device: &device, twin: &twin }), |item| {
            if engine.must_recall(id, item, *at) {
                for (at, samples) in &messages[..place] {
                    with_item(samples, None, |item| engine.recall(id, item, *at));
                }
            }
            if let Some((_, start)) = engine.unknown(id, item, *at) {
                *asked += 1;
                engine.seed(id, stored, start, *at);
            }
            engine.take(id, item, *at, Offset::new(place as u64))
        })
    }

    pub(super) fn save(&mut self) {
        if let Some((_, remembered)) = self.engine.take_unsaved(9).0.pop() {
            self.saved.0 = remembered;
        }
        self.saved.1 = self.messages.len();
    }

    pub(super) fn saved(&self) -> &[Remembered] {
        &self.saved.0
    }

    /// A new leader continues from the saved state and the committed alarms.
    pub(super) fn fail_over(&mut self) {
        self.fail_over_at(seconds(self.engine.now()));
    }

    /// The same if the shard has no leader until this second.
    pub(super) fn fail_over_at(&mut self, at: i64) {
        let engine = Engine::new([Arc::clone(&self.definition)], true, zones);
        let engine = engine.with_types(&self.types).starting_at(time(at));
        let unread = self.engine.unread().unwrap_or_default();
        let now = mem::replace(&mut self.engine, engine).now();
        self.engine.set_unread(&unread);
        self.engine.set_outages(&self.outages);
        self.choose(time(0));
        for place in self.saved.1..self.messages.len() {
            assert_eq!(self.engine.advance(self.messages[place].0, Offset::default()), []);
            assert_eq!(self.read(place), []);
        }
        assert_eq!(self.engine.advance(now, Offset::default()), []);
        assert_eq!(self.engine.go_live(&[Etag::new(1)], Offset::default()), []);
    }

    fn commit(&mut self, decisions: Vec<Decision>) {
        for decision in decisions {
            let Decision { rule, origin, at, cause, what, .. } = decision.clone();
            let cause = if let Transition::Record { first, .. } = what { first } else { cause };
            let mut verdict = verdict(what);
            decision.what.add_evidence(&mut verdict);
            let change = DeviceChange::Decide(Decide { rule, origin, cause, verdict });
            let stream = &mut Stream::default();
            let (_, applied) =
                apply_all(&mut self.records, stream, &self.id, &change, at).remove(0);
            for item in applied.appended {
                if let crate::message::Item::Event(Event::AlarmChanged { step, alarm }) = item {
                    self.events.push((at, step, alarm));
                }
            }
            if let Some(alarm) = self.alarm().cloned() {
                self.engine.follow_returned(&decision.device, &alarm);
            }
            if let Some(due) = self.alarm().and_then(|alarm| alarm.delay_after(at))
                && !matches!(decision.what, Transition::Clear(_))
            {
                self.engine.postpone(&decision, due);
            }
        }
    }

    /// `+` raised and `-` cleared, with the second of the alarm; `L` if it is late. `!`: the rule has acted, at this second.
    pub(super) fn story(&self) -> String {
        let mut words = Vec::new();
        for (at, step, alarm) in self.events.iter().filter(|it| it.2.rule != "warm:@action") {
            let has_acted = alarm.late.map_or(*step == Step::Raised, |late| {
                *step == Step::Updated && late.acted == Some(*at)
            });
            if *step == Step::Raised {
                let late = if alarm.is_late() { "L" } else { "" };
                words.push(format!("+{}{late}", seconds(alarm.raised)));
            }
            words.extend(alarm.cleared.as_ref().map(|note| format!("-{}", seconds(note.at))));
            if has_acted && alarm.response == Response::Done {
                words.push(format!("!{}", seconds(*at)));
            }
        }
        words.join(" ")
    }

    /// How often the rule has changed the twin.
    pub(super) fn actions(&self) -> u64 {
        self.row().twin.desired.version.get() - 1
    }

    pub(super) fn alarm(&self) -> Option<&Alarm> {
        self.records[&self.id].alarms.as_ref()?.get("warm")
    }

    /// The open alarms, each as its name, text and count.
    pub(super) fn open(&self) -> Vec<String> {
        let all = self.records[&self.id].alarms.as_ref().into_iter().flat_map(Alarms::values);
        let shown = |it: &Alarm| format!("{} {} {}", it.rule, it.text, it.count.unwrap_or(1));
        all.filter(|it| it.is_open()).map(shown).collect()
    }

    pub(super) fn acknowledge(&mut self, alarm: &str, at: i64) {
        self.handle(alarm, Handling::Acknowledge, at);
    }

    pub(super) fn clear(&mut self, alarm: &str, at: i64) {
        self.handle(alarm, Handling::Clear, at);
    }

    fn handle(&mut self, alarm: &str, handling: Handling, at: i64) {
        let (rule, by) = (alarm.to_owned(), "ann".to_owned());
        let change = DeviceChange::HandleAlarm(HandleAlarm { rule, by, handling });
        apply_all(&mut self.records, &mut Stream::default(), &self.id, &change, time(at));
    }

    /// Whether the rule's last action was that of a raise.
    pub(super) fn is_cooling(&self) -> bool {
        self.row().twin.desired.properties.get("cooling") == Some(&Value::Bool(true))
    }

    pub(super) fn backtest(&self, since: i64, until: i64) -> Backtest {
        let (rule, row) = (self.definition.rule().expect("a rule"), self.row());
        let mut tester =
            Backtester::new(rule, Share::ALL, time(since), zones).with_types(&self.types);
        tester.set_outages(self.outages.clone());
        let mut device = tester.meet(row, time(until)).expect("any device");
        let mut sorted = Sorted::new(rule);
        for (at, samples) in &self.messages {
            with_item(samples, Some(row), |item| {
                for (time, sample) in item.samples(*at) {
                    tester.take(&mut device, &sample, time, *at);
                    assert!(sorted.add(&sample, time, *at));
                }
            });
        }
        if device.is_disordered() {
            tester.retake(&mut device, sorted, Some(row));
        }
        tester.leave(device, time(until));
        tester.finish()
    }
}

fn with_item<T>(
    samples: &[Sample],
    twin: Option<Row<'_>>,
    look: impl FnOnce(Item<'_, '_>) -> T,
) -> T {
    let system = &|_| Datum::Undefined;
    let twin = twin.as_ref().map(Row::scope);
    let message = &Message { properties: BTreeMap::new(), system, body: None, twin };
    look(Item { source: Source::Telemetry, message, samples, stated: None })
}

fn verdict(what: Transition) -> Verdict {
    let raise = |rule: &Rule, acts: bool| {
        Box::new(Raise {
            severity: rule.severity,
            text: String::new(),
            advice: String::new(),
            refusal: None,
            command: None,
            desired: rule.desired.clone().filter(|_| acts),
            at_most: rule.at_most,
            is_halted: false,
            shelved_until: None,
            is_at_start: None,
            is_hidden: (!rule.has_alarm).then_some(true),
            is_event: rule.is_per_event.then_some(true),
            evidence: None,
            unseen_since: None,
            is_for_scopes: None,
            plan: rule.on_clear.is_some().then(|| {
                Box::new(crate::operations::ActionPlan {
                    targets: None,
                    has_on_clear: true,
                    ttl_ms: 1,
                    ..Default::default()
                })
            }),
            group: None,
        })
    };
    match what {
        Transition::Raise { rule, text, timing: Timing::Late(at), .. } => {
            Verdict::RaiseLate(Box::new(Raise { text, ..*raise(&rule, false) }), at, rule.acts())
        }
        Transition::Raise { rule, text, timing, .. } => {
            Verdict::Raise(Box::new(Raise { text, ..*raise(&rule, timing == Timing::Now) }))
        }
        Transition::Act(rule) => Verdict::Act(raise(&rule, true)),
        Transition::ActOnClear(rule) => {
            let desired = rule.on_clear.as_ref().and_then(|it| it.desired.clone());
            Verdict::ActOnClear(Box::new(Raise { desired, ..*raise(&rule, true) }))
        }
        Transition::Escalate(severity) => Verdict::Escalate(severity),
        Transition::EscalateReturned(severity) => Verdict::EscalateReturned(severity),
        Transition::Deescalate => Verdict::Deescalate,
        Transition::Withhold => Verdict::Withhold,
        Transition::Clear(late) => late.map_or(Verdict::Clear, Verdict::ClearLate),
        Transition::Withdraw => Verdict::Withdraw("rule disabled".to_owned()),
        Transition::Record { rule, periods, texts, .. } => {
            let (severity, text, advice) = (rule.severity, String::new(), String::new());
            Verdict::Record(Box::new(Recorded {
                severity,
                text,
                advice,
                has_actions: true,
                periods,
                texts: Some(texts),
                evidence: None,
                must_be_seen: None,
                is_for_scopes: None,
            }))
        }
        Transition::Backlog { .. } => panic!("it was not reviewed"),
    }
}
