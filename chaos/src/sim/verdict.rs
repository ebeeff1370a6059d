//! Judges a simulated run: compares what clients saw with what the disks contain, and checks that enough happened.

use std::collections::{BTreeMap, BTreeSet};

use drover_cluster::config::CommandSettings;
use drover_cluster::core::alarm::Step;
use drover_cluster::core::change::{Change, DeviceChange};
use drover_cluster::core::cluster_time::APART_MS_MAX;
use drover_cluster::core::document::{Object, Value};
use drover_cluster::core::event::Event;
use drover_cluster::core::ids::{DeviceId, Offset, SessionEpoch, ShardId};
use drover_cluster::core::message::{Source, StoredMessage};
use drover_cluster::core::operations::{PatchReported, UpdateTwin};
use drover_cluster::raft::log_record;
use drover_cluster::raft::types::{EntryPayload, Proposal};
use drover_cluster::wire::message::Content;
use drover_cluster::wire::{notifications, record};
use drover_core::change::GroupEntry;
use serde::{Deserialize, Serialize};

use super::clock::{EPOCH_MS, SET_EVERY};
use super::counts::Counts;
use super::history::{AppendEnd, Inner, NEVER, Section, erased_device};
use super::ledgers::ledgers;
use super::node::Machine;
use super::observe::{self, Observer};
use super::plan::Plan;
use super::sockets::speaks_mqtt;
use super::workload::content::is_high;
use super::{actions, assets, batches, panics, samples, shelves};
use crate::history::{DeviceHistory, GUEST, StoredCopy, Transmission};
use crate::promises::Violation;
use crate::promises::linearizable::{Judgement, Timed, check};
use crate::promises::p1_telemetry::{self, Streams};
use crate::promises::p3_commands::{self, Terms};
use crate::promises::twin_section::{SectionOperation, TwinSection, WriteAnswer};
use crate::promises::{p9_rules, rollouts};
use crate::rollouts::PUMP;

/// Number of recent events printed about the subject of a violation.
const EVENTS_SHOWN: usize = 40;

/// The result of a seed.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Verdict {
    pub seed: u64,
    /// All problems, one on each line. A run that was given up has one, too.
    pub problems: Vec<String>,
    pub counts: Counts,
    /// A hash of everything that happened, in order.
    pub trace: String,
    pub events: u64,
    pub simulated_ms: u64,
    /// The last events about the subject of the first problem.
    pub recent: Vec<String>,
}

impl Verdict {
    pub fn is_valid(&self) -> bool {
        self.problems.is_empty()
    }
}

/// Everything that the checks need.
pub(super) struct Evidence<'a> {
    pub(super) plan: &'a Plan,
    pub(super) history: &'a mut Inner,
    pub(super) observer: &'a Observer,
    pub(super) machines: &'a [Machine],
    pub(super) devices: &'a [DeviceId],
    pub(super) given_up: &'a samples::GivenUp,
}

pub(super) fn judge(mut evidence: Evidence<'_>, simulated_ms: u64) -> Verdict {
    let mut problems = std::mem::take(&mut evidence.history.violations);
    let streams = streams(&evidence, &mut problems);
    let charts = samples::check(&mut evidence, &streams);
    let Evidence { plan, history, observer, machines, devices, .. } = evidence;
    let histories = device_histories(plan, history, devices);
    let telemetry = p1_telemetry::check(&histories, &copies(plan, history, &streams));
    history.counts.operations.messages_stored = telemetry.stored;
    history.counts.operations.snapshots_installed =
        machines.iter().map(|machine| machine.disk.snapshots_imported()).sum();
    history.counts.checks.stored_messages = telemetry.stored;
    history.counts.checks.streams = streams.len() as u64;
    problems.extend(telemetry.violations);
    problems.extend(charts);
    problems.extend(check_offsets(plan, history, &streams));
    problems.extend(check_fencing(history, &streams));
    problems.extend(check_epochs(&streams));
    problems.extend(check_times(history, &streams, simulated_ms));
    problems.extend(check_rules(plan, history, machines, &streams));
    let (shelved, wrongly) = shelves::check(plan, ("level", &devices[0]), &streams);
    history.counts.checks.shelved_alarms += shelved;
    problems.extend(wrongly);
    if plan.has_plant() {
        problems.extend(check_plant(plan, history, &devices[0], &streams));
    }
    problems.extend(check_rollouts(history, &streams));
    if plan.wrong_clock.is_some() {
        history.counts.faults.clocks_set += simulated_ms / SET_EVERY.as_millis() as u64;
    }
    let logged = logged(plan, observer);
    problems.extend(check_twins(history, logged.as_ref()));
    problems.extend(check_commands(plan, history, observer, machines, devices));
    problems.extend(panics::violations());
    let subject = problems.first().map(|first| first.subject.clone());
    let recent = subject.map_or_else(Vec::new, |subject| {
        let is_device = |word: &&str| word.starts_with("device-") || word.starts_with(PUMP);
        let named = subject.split_whitespace().find(is_device);
        history.recent(named.unwrap_or(""), EVENTS_SHOWN)
    });
    Verdict {
        seed: plan.seed,
        problems: problems.iter().map(ToString::to_string).collect(),
        counts: history.counts,
        trace: history.trace(),
        events: history.events(),
        simulated_ms,
        recent,
    }
}

fn streams(
    evidence: &Evidence<'_>,
    problems: &mut Vec<Violation>,
) -> BTreeMap<u32, Vec<StoredMessage>> {
    let mut streams = BTreeMap::new();
    for shard in evidence.plan.shard_count().shards() {
        match evidence.observer.stream(evidence.machines, shard) {
            Ok(stream) => streams.extend([(shard.number(), stream)]),
            Err(error) => {
                let subject = format!("shard {shard}");
                problems.push(Violation::new("I-6 readable", subject, error.to_string()));
            }
        }
    }
    streams
}

/// It fills the holes that the erasure may have left: those in its shard where no item of another device was ever read.
fn copies(plan: &Plan, history: &Inner, streams: &BTreeMap<u32, Vec<StoredMessage>>) -> Streams {
    let erased = plan.loses_history().then(|| ShardId::of(&erased_device(), plan.shard_count()));
    let copy = |stored: &StoredMessage| {
        let offset = stored.offset.get();
        let device = stored.device.as_str();
        // The messages of the tank have no ids, and a checker of their own.
        let is_foreign = device.starts_with(GUEST) || device == super::present::TANK;
        if stored.source != Source::Telemetry || is_foreign {
            return Ok(StoredCopy::foreign(offset, stored.source.name()));
        }
        copy_of(stored).ok_or_else(|| (offset, "nobody sent this".to_owned()))
    };
    let mut copies = Streams::new();
    for (shard, stream) in streams {
        let all = copies.entry(*shard).or_default();
        for stored in stream {
            let hole = all.len() as u64..stored.offset.get();
            let mut known = history.known(stored.shard, Offset::new(hole.start)..stored.offset);
            if erased == Some(stored.shard) && known.next().is_none() {
                all.extend(hole.map(|offset| Ok(StoredCopy::foreign(offset, "erased"))));
            }
            all.push(copy(stored));
        }
    }
    copies
}

pub(super) fn copy_of(stored: &StoredMessage) -> Option<StoredCopy> {
    if stored.source != Source::Telemetry {
        return None;
    }
    let content = Content::decode(stored.message.clone()).ok()?;
    let text = std::str::from_utf8(&content.body).ok()?;
    let mut words = batches::from(text).split(' ');
    let (device, epoch) = (words.next()?, words.next()?.parse::<u32>().ok()?);
    let position = words.next()?.parse().ok()?;
    let sequence = words.next()?.parse().ok()?;
    // MQTT devices do not know their epochs, so they send the number of their connection.
    let is_stamped = |stamped: SessionEpoch| stamped.get() == u64::from(epoch);
    let is_its_own = stored.device.as_str() == device
        && stored.epoch.is_some_and(|stamped| speaks_mqtt(device) || is_stamped(stamped));
    let copy = StoredCopy {
        offset: stored.offset.get(),
        device: device.to_owned(),
        sequence,
        connection: epoch,
        position,
    };
    is_its_own.then_some(copy)
}

fn shard_of(plan: &Plan, device: &DeviceId) -> u32 {
    ShardId::of(device, plan.shard_count()).number()
}

fn device_histories(plan: &Plan, history: &Inner, devices: &[DeviceId]) -> Vec<DeviceHistory> {
    let mut histories: BTreeMap<&str, DeviceHistory> = BTreeMap::new();
    for device in devices {
        let empty = DeviceHistory {
            device: device.to_string(),
            shard: shard_of(plan, device),
            ..DeviceHistory::default()
        };
        histories.insert(device.as_str(), empty);
    }
    for append in &history.appends {
        let acked_ms = match append.end {
            AppendEnd::Stored { at, .. } | AppendEnd::Acknowledged { at } => Some(at),
            AppendEnd::Unknown => None,
            // A refused message counts as never sent. If it is stored, it is a phantom.
            AppendEnd::Refused => continue,
        };
        let Some(device) = histories.get_mut(append.device.as_str()) else { continue };
        let sent = append.positions.clone().zip(append.first_sequence..);
        device.transmissions.extend(sent.map(|(position, sequence)| Transmission {
            sequence,
            connection: append.epoch as u32,
            position,
            sent_ms: append.begun,
            acked_ms,
        }));
    }
    histories.into_values().collect()
}

/// An acknowledged message must be at the offset of its acknowledgement (I-1), together with those that were sent with it.
fn check_offsets(
    plan: &Plan,
    history: &mut Inner,
    streams: &BTreeMap<u32, Vec<StoredMessage>>,
) -> Vec<Violation> {
    let mut violations = Vec::new();
    for append in &history.appends {
        let AppendEnd::Stored { offset, .. } = append.end else { continue };
        let Ok(device) = append.device.parse::<DeviceId>() else { continue };
        let stream = streams.get(&shard_of(plan, &device)).map_or(&[][..], Vec::as_slice);
        for (sequence, offset) in
            (append.first_sequence..).zip(offset..).take(append.positions.len())
        {
            let place = stream.binary_search_by_key(&offset, |stored| stored.offset.get());
            let stored = place.ok().and_then(|place| copy_of(&stream[place]));
            let is_it = stored
                .is_some_and(|copy| copy.device == append.device && copy.sequence == sequence);
            history.counts.checks.acknowledged_messages += 1;
            if !is_it {
                let seen = format!("message {sequence} is not at its offset {offset}");
                violations.push(Violation::new("I-1 at its offset", &append.device, seen));
            }
        }
    }
    violations
}

/// After a newer connection was accepted, nothing that the older one sends may be stored (I-22).
fn check_fencing(
    history: &mut Inner,
    streams: &BTreeMap<u32, Vec<StoredMessage>>,
) -> Vec<Violation> {
    let stored: BTreeSet<(String, u64, u64)> = streams
        .values()
        .flatten()
        .filter_map(copy_of)
        .map(|copy| (copy.device, u64::from(copy.connection), copy.sequence))
        .collect();
    let mut violations = Vec::new();
    let mut fences = 0;
    for append in &history.appends {
        if !history.is_replaced(&append.device, append.epoch, append.begun) {
            continue;
        }
        fences += 1;
        let sequences = (append.first_sequence..).take(append.positions.len());
        for sequence in sequences {
            if stored.contains(&(append.device.clone(), append.epoch, sequence)) {
                let seen = format!(
                    "message {sequence} of connection {} is stored, and was sent after a newer one was connected",
                    append.epoch
                );
                violations.push(Violation::new("I-22 fenced", &append.device, seen));
            }
        }
    }
    history.counts.checks.fences += fences;
    violations
}

/// Each alarm must have its cause, and each cause its alarm (P9).
fn check_rules(
    plan: &Plan,
    history: &mut Inner,
    machines: &[Machine],
    streams: &BTreeMap<u32, Vec<StoredMessage>>,
) -> Vec<Violation> {
    let mut violations = Vec::new();
    for (shard, stream) in streams {
        let done =
            machines.iter().map(|machine| observe::ruled_until(&machine.disk, *shard, plan.shards));
        let items: Vec<_> = stream.iter().filter_map(rule_item).collect();
        let found = p9_rules::check(*shard, &items, done.max().unwrap_or_default());
        history.counts.checks.alarms += found.raised;
        violations.extend(found.violations);
    }
    violations
}

fn rule_item(stored: &StoredMessage) -> Option<p9_rules::Item> {
    let (device, offset) = (stored.device.to_string(), stored.offset.get());
    if let Some(copy) = copy_of(stored) {
        // MQTT devices send no levels.
        let holds = is_high(copy.sequence);
        return (!speaks_mqtt(&device)).then_some(p9_rules::Item::Message {
            device,
            offset,
            holds,
        });
    }
    let Event::AlarmChanged { step, alarm } = record::decode(stored.message.0.clone()).ok()? else {
        return None;
    };
    let is_raised = step == Step::Raised;
    let is_step = (is_raised || step == Step::Cleared) && !alarm.rule.starts_with(actions::RULE);
    let cause = alarm.cause.get();
    is_step.then_some(p9_rules::Item::Alarm { device, cause, is_raised })
}

/// Checks the rule that commands another device, and the asset.
fn check_plant(
    plan: &Plan,
    history: &mut Inner,
    source: &DeviceId,
    streams: &BTreeMap<u32, Vec<StoredMessage>>,
) -> Vec<Violation> {
    let (mut found, checks) = (actions::check(plan, source, streams), &mut history.counts.checks);
    checks.actions = found.arrived;
    let (switches, violations) = super::present::check(streams);
    checks.switches = switches;
    found.violations.extend(violations);
    for sum in assets::sums(streams) {
        checks.asset_results += sum.results.len() as u64;
        checks.gaps_filled += sum.filled();
        found.violations.extend(sum.check());
    }
    found.violations
}

/// Campaigns skip no phase and offer nothing twice, and jobs patch each twin once.
fn check_rollouts(
    history: &mut Inner,
    streams: &BTreeMap<u32, Vec<StoredMessage>>,
) -> Vec<Violation> {
    let mut events = rollouts::Events::default();
    for stored in streams.values().flatten().filter(|it| it.device.as_str().starts_with(PUMP)) {
        let (device, content) = (stored.device.as_str(), notifications::content(stored));
        let body = content.map(|content| content.body).unwrap_or_default();
        if let Err(error) = events.read(device, stored.source, &body) {
            return vec![Violation::new("I-6 readable", device, format!("{error:#}"))];
        }
    }
    let found = rollouts::check(&history.rollouts, &events);
    let Counts { operations, checks, .. } = &mut history.counts;
    operations.campaigns_completed = found.completed;
    operations.campaigns_rolled_back = found.rolled_back;
    operations.actions_retried = found.retries;
    (checks.offers, checks.job_patches) = (found.offers, found.patches);
    found.violations
}

/// Each connection of an MQTT device must have one epoch, and newer connections higher ones (I-22).
fn check_epochs(streams: &BTreeMap<u32, Vec<StoredMessage>>) -> Vec<Violation> {
    let mut epochs: BTreeMap<(String, u32), u64> = BTreeMap::new();
    let mut violations = Vec::new();
    for stored in streams.values().flatten() {
        let (Some(copy), Some(stamped)) = (copy_of(stored), stored.epoch) else { continue };
        let (device, connection, stamped) = (copy.device, copy.connection, stamped.get());
        let older = epochs.range((device.clone(), 0)..(device.clone(), connection)).next_back();
        let is_older_higher = older.is_some_and(|(_, epoch)| *epoch >= stamped);
        let known = *epochs.entry((device.clone(), connection)).or_insert(stamped);
        if is_older_higher || known != stamped {
            let seen =
                format!("connection {connection} has the epoch {stamped}, which is another's");
            violations.push(Violation::new("I-22 one epoch a connection", device, seen));
        }
    }
    violations
}

/// Timestamps must be within the time of the run and never go back, however wrong a node's clock is (I-40).
fn check_times(
    history: &mut Inner,
    streams: &BTreeMap<u32, Vec<StoredMessage>>,
    simulated_ms: u64,
) -> Vec<Violation> {
    let run = EPOCH_MS..=EPOCH_MS + simulated_ms + APART_MS_MAX;
    let mut violations = Vec::new();
    for (shard, stream) in streams {
        history.counts.checks.times += stream.len() as u64;
        let times = || stream.iter().map(|stored| stored.at);
        if let Some(wrong) = times().find(|at| !run.contains(&at.get())) {
            let seen = format!("a message is stamped {wrong}, the run was {run:?}");
            violations.push(Violation::new("I-40 the right time", format!("shard {shard}"), seen));
        }
        if !times().is_sorted() {
            let seen = "a later message has an earlier time".to_owned();
            violations.push(Violation::new("I-40 no way back", format!("shard {shard}"), seen));
        }
    }
    violations
}

/// The numbered writes in the committed logs; `None` if a log was not seen completely.
type Logged = BTreeSet<(String, Section, u64)>;

fn logged(plan: &Plan, observer: &Observer) -> Option<Logged> {
    let mut logged = Logged::new();
    for first in plan.shard_count().shards() {
        for value in observer.log(first)? {
            let entry = log_record::decode_entry(0, value).ok()?;
            let EntryPayload::Normal(Proposal(bytes)) = entry.payload else { continue };
            let changes = record::decode::<GroupEntry>(bytes).ok()?.changes;
            logged.extend(changes.into_iter().filter_map(written));
        }
    }
    Some(logged)
}

fn written(change: Change) -> Option<(String, Section, u64)> {
    let Change::Device(device, change) = change else { return None };
    let number = |patch: &Object| match patch.get("last") {
        Some(Value::Integer(number)) => Some(*number as u64),
        Some(_) | None => None,
    };
    #[expect(clippy::wildcard_enum_match_arm, reason = "only these two write numbers")]
    let (section, patch) = match &change {
        DeviceChange::PatchReported(PatchReported { patch, .. }) => (Section::Reported, patch),
        DeviceChange::UpdateTwin(UpdateTwin { desired: Some(patch), .. }) => {
            (Section::Desired, patch)
        }
        _ => return None,
    };
    let number = number(patch)?;
    Some((device.to_string(), section, number))
}

/// Checks commands (I-16 to I-20), using what clients saw and what the disks contain.
fn check_commands(
    plan: &Plan,
    history: &mut Inner,
    observer: &Observer,
    machines: &[Machine],
    devices: &[DeviceId],
) -> Vec<Violation> {
    let ledgers = match ledgers(plan, observer, machines, devices) {
        Ok(ledgers) => ledgers,
        Err(error) => {
            return vec![Violation::new("I-34 readable", "the mailboxes", error.to_string())];
        }
    };
    let terms =
        Terms { deliveries_max: CommandSettings::default().limits.deliveries_max, skew_ms: 0 };
    let found = p3_commands::check(&history.mailboxes.histories(), &ledgers, terms);
    let Counts { operations, checks, .. } = &mut history.counts;
    operations.commands_accepted = found.accepted;
    operations.commands_repeated = found.repeated;
    operations.commands_delivered = found.delivered;
    operations.commands_redelivered = found.redelivered;
    operations.commands_completed = found.completed;
    operations.commands_rejected = found.rejected;
    operations.commands_cancelled = found.cancelled;
    operations.commands_cancelled_unsent = found.cancelled_unsent;
    operations.commands_superseded = found.superseded;
    operations.commands_expired = found.expired;
    operations.unknown += found.unknown;
    checks.command_stories = found.accepted;
    checks.command_deliveries = found.delivered;
    found.violations
}

fn check_twins(history: &mut Inner, logged: Option<&Logged>) -> Vec<Violation> {
    let mut violations = Vec::new();
    for ((device, section), operations) in &history.twins {
        let key = (device.clone(), *section);
        let Some(initial) = history.initial.get(&key) else { continue };
        // A write with an unknown outcome that is in no log never happened. Leaving it out makes the search short.
        let matters = |timed: &&Timed<SectionOperation>| {
            let is_dropped = match &timed.operation {
                SectionOperation::Write { value, answer: WriteAnswer::Unknown, .. } => logged
                    .is_some_and(|logged| !logged.contains(&(device.clone(), *section, *value))),
                SectionOperation::Write { .. } | SectionOperation::Read(_) => false,
            };
            timed.begun != NEVER && !is_dropped
        };
        let operations: Vec<_> = operations.iter().filter(matters).cloned().collect();
        history.counts.checks.twin_histories += 1;
        history.counts.checks.twin_operations += operations.len() as u64;
        let seen = match check(&TwinSection, initial.clone(), &operations) {
            Judgement::Linearizable => continue,
            Judgement::Violated { stuck, fitted } => format!(
                "{section:?}: {fitted} of {} operations fit, then not {:?}",
                operations.len(),
                operations[stuck]
            ),
            Judgement::Undecided => {
                format!("{section:?}: {} operations were not decided", operations.len())
            }
        };
        violations.push(Violation::new("I-10 to I-13 linearizable", device, seen));
    }
    violations
}
