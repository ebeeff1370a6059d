//! Tests that readers cannot tell a sealed stream from one that is not.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use drover_core::change::{Batch, Change, DeviceChange, Message, Sender, StreamChange, Thinning};
use drover_core::firmware::gate::History as _;
use drover_core::ids::{DeviceId, Etag, GroupId, LogTime, Offset, ShardId};
use drover_core::message::{Source, Sources, StoredMessage, StreamPage};
use drover_core::operations::Telemetry;
use drover_core::outages::Outages;
use drover_core::query::Path;
use drover_core::query::fleet::Row;
use drover_core::readings::{Bucket, Buckets, Grid};
use drover_core::shard_operations::{Replace, Retain, Thin};
use futures::FutureExt as _;
use openraft::storage::RaftStateMachine;
use proptest::prelude::*;

use super::changes::create;
use crate::raft::state_machine::StateMachine;
use crate::raft::types::{Entry, EntryPayload, Proposal, log_id};
use crate::storage::engine::simulated::{Behaviour, SimulatedDisk, SimulatedStorage};
use crate::storage::records::state;
use crate::storage::series::buckets::Chart;
use crate::storage::series::gate::StoredHistory;
use crate::storage::series::readings::Subject;
use crate::storage::series::segments::plan::{self, Job, JobKind, Sealing};
use crate::storage::series::segments::seal;
use crate::storage::series::stream::{self, HistoryBounds, PageLimit};
use crate::storage::series::{manifest, shares, spill};
use crate::storage::{Error, Storage as _};
use crate::wire::message::Content;
use crate::wire::record;

const DISK: Behaviour = Behaviour { sync_us_max: 0, failing_syncs_per_mille: 0 };
const DEVICES: [&str; 3] = ["meter", "pump", "pump-2"];
/// Readings that a column of doubles does not have as they were written.
const ODD_READINGS: [&str; 12] = [
    r#"{"temperature":"21.5","on":-0.00}"#,
    r#"[{"ts":0.1,"temperature":1.25},{"ts":0.05,"temperature":nan,"on":true},{}]"#,
    r#"{"on":false,"all":[{"time":"1970-01-01T01:00:00.070+01:00","temperature":-3.0}]}"#,
    r#"{"serial":1e300,"2":"-7,2 2.:007"}"#,
    "7",
    r#"{"temperature":21.50,"on":true}"#,
    r#"{"temperature":2.0e1,"on":false}"#,
    r#"{"on":1}"#,
    r#"{"temperature":"broken"}"#,
    r#"{"serial":9007199254740993}"#,
    r#"{"1":{"2":3}}"#,
    r#"{"1":{"2":4},"1]].[[2":5}"#,
];

/// What happens to a stream.
#[derive(Debug, Clone)]
enum Step {
    /// Messages of a device, after so many milliseconds.
    Send { device: usize, bodies: Vec<Message>, later_ms: u64 },
    /// Drops the first part of the stream.
    Retain { per_cent: u64 },
    /// Removes the messages of a device, or of all, from a part of the stream.
    Thin { device: Option<usize>, sources: Sources, from_per_cent: u64, per_cent: u64 },
    /// Seals what is old enough. One of the two replicas does not.
    Seal { messages_max: u64 },
}

fn message() -> impl Strategy<Value = Message> {
    let content = |body: &str, system: &[(&str, Option<&str>)], application: &[(&str, &str)]| {
        let owned = |text: &str| text.to_owned();
        let system = system.iter().map(|(key, value)| (owned(key), value.map(owned)));
        let application = application.iter().map(|(key, value)| (owned(key), Some(owned(value))));
        let body = Bytes::copy_from_slice(body.as_bytes());
        Content { body, system: system.collect(), application: application.collect() }.encode()
    };
    let readings = (-40..50, 0..100).prop_map(move |(temperature, humidity)| {
        let body = format!(r#"{{"temperature":{temperature}.5,"air":{{"humidity":{humidity}}}}}"#);
        content(&body, &[("content-type", Some("application/json"))], &[("alert", "no")])
    });
    prop_oneof![
        8 => readings,
        2 => prop::sample::select(&ODD_READINGS[..]).prop_map(move |body| content(body, &[], &[])),
        1 => Just(content("", &[("message-id", None)], &[("a", ""), ("a", "again")])),
        1 => Just(content("plain text", &[], &[])),
        // Neither text nor a message.
        1 => prop::collection::vec(any::<u8>(), 0..20).prop_map(|bytes| Message(bytes.into())),
        1 => prop::collection::vec(any::<u8>(), 0..20).prop_map(|body| {
            Content { body: body.into(), ..Content::default() }.encode()
        }),
    ]
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let bodies = prop::collection::vec(message(), 1..6);
    let step = prop_oneof![
        10 => (0..DEVICES.len(), bodies, 0_u64..40)
            .prop_map(|(device, bodies, later_ms)| Step::Send { device, bodies, later_ms }),
        2 => (1_u64..30).prop_map(|messages_max| Step::Seal { messages_max }),
        1 => (0_u64..60).prop_map(|per_cent| Step::Retain { per_cent }),
        2 => (prop::option::of(0..DEVICES.len()), sources(), 0_u64..80, 1_u64..100).prop_map(
            |(device, sources, from_per_cent, per_cent)| {
                Step::Thin { device, sources, from_per_cent, per_cent }
            }
        ),
    ];
    prop::collection::vec(step, 1..60)
}

fn sources() -> impl Strategy<Value = Sources> {
    let one = |source| Just(Sources::of(source));
    prop_oneof![Just(Sources::ALL), one(Source::Telemetry), one(Source::Lifecycle)]
}

pub(super) struct Replica {
    machine: StateMachine,
    pub(super) storage: SimulatedStorage,
    index: u64,
    pub(super) at: u64,
    pub(super) rollup_bytes_max: usize,
}

impl Replica {
    pub(super) fn new() -> Self {
        let storage = SimulatedDisk::new(1, DISK).open();
        let opened = StateMachine::open(Arc::new(storage.clone()), GroupId::Shard(ShardId::FIRST));
        Self {
            machine: opened.expect("an empty group").0,
            storage,
            index: 0,
            at: 0,
            rollup_bytes_max: usize::MAX,
        }
    }

    pub(super) fn restart(&mut self) {
        let (storage, group) = (Arc::new(self.storage.clone()), GroupId::Shard(ShardId::FIRST));
        self.machine = StateMachine::open(storage, group).expect("readable").0;
    }

    pub(super) async fn apply(&mut self, change: Change) {
        self.apply_all(vec![change]).await;
    }

    pub(super) async fn apply_all(&mut self, changes: Vec<Change>) {
        self.try_apply_all(changes).await.expect("the store works");
    }

    pub(super) async fn try_apply_all(&mut self, changes: Vec<Change>) -> std::io::Result<()> {
        self.index += 1;
        let batch = Batch { at: LogTime::new(self.at), changes };
        let payload = EntryPayload::Normal(Proposal(record::encode(&batch)));
        let entry = Entry { log_id: log_id(1, self.index), payload };
        let entries = futures::stream::iter([Ok((entry, None))]);
        self.machine.apply(entries).await
    }

    pub(super) fn stream(&self) -> drover_core::stream::Stream {
        state::stream(&self.storage, ShardId::FIRST).expect("readable")
    }

    /// An offset of a chunk, so many per cent into the stream: leaders cut only there.
    pub(super) fn cut(&self, per_cent: u64) -> Offset {
        let stream = self.stream();
        let length = stream.next.get() - stream.first.get();
        let near = Offset::new(stream.first.get() + length * per_cent / 100);
        let chunks =
            shares::chunks(&self.storage, ShardId::FIRST, &stream, stream.first, usize::MAX);
        let chunks = chunks.expect("readable").into_iter().map(|chunk| chunk.end);
        chunks.take_while(|end| *end <= near).last().unwrap_or(stream.first)
    }

    fn seal(&mut self, messages_max: u64) {
        // Segments of 240 ms are merged.
        let span_ms = if messages_max.is_multiple_of(2) { 100 } else { 10 };
        self.seal_by(Sealing { after_ms: 10, span_ms, messages_max, ..Sealing::default() });
    }

    /// Seals, rewrites and merges all that is due.
    pub(super) fn seal_by(&mut self, sealing: Sealing) {
        let now = LogTime::new(self.at);
        while let Some(job) = self.next_seal(sealing, now) {
            seal::clean(&self.storage, ShardId::FIRST).expect("readable");
            self.put(&job);
        }
        self.rewrite(sealing, LogTime::default());
    }

    pub(super) fn rewrite(&mut self, sealing: Sealing, rollups_from: LogTime) {
        let now = LogTime::new(self.at);
        while let [job, ..] =
            &plan::rewrites(&self.storage, ShardId::FIRST, &sealing, now, rollups_from)
                .expect("readable")[..]
        {
            self.put(job);
        }
    }

    pub(super) fn next_seal(&self, sealing: Sealing, now: LogTime) -> Option<Job> {
        plan::sealing(&self.storage, ShardId::FIRST, &sealing, now, 0).expect("readable")
    }

    /// Does all of a job but its last operation.
    pub(super) fn prepare(&mut self, job: &Job) -> Replace {
        let written = seal::write_within(&self.storage, job, self.rollup_bytes_max);
        let replace = written.expect("written").expect("current");
        if matches!(job.kind, JobKind::Seal | JobKind::RollUp) {
            for widened in manifest::widened_extents(&self.storage, ShardId::FIRST, &replace)
                .expect("readable")
            {
                self.commit(widened);
            }
        }
        replace
    }

    pub(super) fn put(&mut self, job: &Job) {
        let replace = self.prepare(job);
        self.commit(replace);
        assert!(self.stream().history_version() > job.version, "nothing has changed it");
    }

    pub(super) fn commit(&mut self, change: impl Into<StreamChange>) {
        self.apply(Change::Stream(change.into())).now_or_never().expect("apply never waits");
    }

    pub(super) fn page(&self, from: Offset, messages: usize, sources: Sources) -> StreamPage {
        let limit = PageLimit { messages, bytes: usize::MAX, sources };
        stream::read(&self.storage, ShardId::FIRST, from, limit).expect("readable")
    }

    /// The first message from this time on.
    fn first_at(&self, at: LogTime) -> Option<StoredMessage> {
        let offset = stream::offset_at(&self.storage, ShardId::FIRST, at).expect("readable");
        let mut next = offset;
        loop {
            let page = self.page(next, 1, Sources::ALL);
            if page.next == next || !page.messages.is_empty() {
                return page.messages.into_iter().next();
            }
            next = page.next;
        }
    }

    fn history(
        &self,
        device: &str,
        times: &Range<LogTime>,
        at_once: usize,
        sources: Sources,
    ) -> Vec<StoredMessage> {
        let device: DeviceId = device.parse().expect("a legal id");
        let limit = PageLimit { messages: at_once, bytes: usize::MAX, sources };
        let (mut all, mut after) = (Vec::<StoredMessage>::new(), None);
        loop {
            let bounds = HistoryBounds::new(times.clone(), after);
            let page = stream::history(&self.storage, ShardId::FIRST, &device, bounds, limit);
            let page = page.expect("readable");
            let Some(last) = page.last() else { return all };
            after = Some(last.offset);
            all.extend(page);
        }
    }

    pub(super) fn buckets(
        &self,
        device: &str,
        name: &str,
        times: &Range<LogTime>,
        every_ms: u64,
    ) -> Vec<Bucket> {
        let device: DeviceId = device.parse().expect("a legal id");
        let path = &Path::parse(name).expect("a legal name").segments;
        let subject = Subject::new(&self.storage, ShardId::FIRST, &device).expect("readable");
        let grid = Grid::new(every_ms).expect("not 0");
        let chart = Chart { path, times: times.clone(), grid, rolled_from: LogTime::default() };
        let (mut all, mut after, mut progress) = (Buckets::default(), None, None);
        loop {
            let page = subject.buckets(&chart, after, progress).expect("readable");
            all.extend(page.buckets);
            (after, progress) = (page.next, page.progress);
            if after.is_none() {
                return all.into_vec();
            }
        }
    }

    fn newest(&self, device: &str, messages: usize) -> (Vec<StoredMessage>, Option<LogTime>) {
        let device: DeviceId = device.parse().expect("a legal id");
        let limit = PageLimit { messages, bytes: usize::MAX, sources: Sources::TELEMETRY };
        let newest =
            stream::newest(&self.storage, ShardId::FIRST, &device, limit).expect("readable");
        // A page may be longer: it ends with a whole run.
        let newest = newest.into_iter().take(messages).collect();
        let at = stream::newest_at(&self.storage, ShardId::FIRST, &device);
        (newest, at.expect("readable"))
    }
}

async fn both(steps: Vec<Step>) -> [Replica; 2] {
    let mut replicas = [Replica::new(), Replica::new()];
    for device in DEVICES {
        let device: DeviceId = device.parse().expect("a legal id");
        for replica in &mut replicas {
            replica.apply(Change::Device(device.clone(), create())).await;
        }
    }
    for step in steps {
        let [sealed, plain] = &replicas;
        let stream = plain.stream();
        let (truncations, leader) =
            (stream.truncations, if step_is_odd(stream.next) { sealed } else { plain });
        let change = match step {
            Step::Seal { messages_max } => {
                replicas[0].seal(messages_max);
                continue;
            }
            Step::Send { device, bodies, later_ms } => {
                for replica in &mut replicas {
                    replica.at += later_ms;
                }
                let device = DEVICES[device].parse().expect("a legal id");
                let sender = Sender::Request(Etag::new(1));
                Change::Device(
                    device,
                    DeviceChange::Telemetry(Telemetry { sender, messages: bodies }),
                )
            }
            Step::Retain { per_cent } => {
                let before = leader.cut(per_cent);
                Change::Stream(StreamChange::from(Retain { truncations, before, bytes: 0 }))
            }
            Step::Thin { device, sources, from_per_cent, per_cent } => {
                let (from, before) = (leader.cut(from_per_cent), leader.cut(per_cent));
                let device = device.map(|device| DEVICES[device].parse().expect("a legal id"));
                let devices = device.into_iter().collect();
                let thinning = Thinning { from, before, devices, sources };
                Change::Stream(StreamChange::from(Thin { truncations, thinning, bytes: 0 }))
            }
        };
        for replica in &mut replicas {
            replica.apply(change.clone()).await;
        }
    }
    replicas
}

/// Either replica may be the leader that plans a cut.
fn step_is_odd(next: Offset) -> bool {
    next.get() % 2 == 1
}

#[test]
fn a_segment_is_refused_after_another_has_taken_its_place() {
    let send =
        |later_ms| Step::Send { device: 0, bodies: vec![Content::default().encode()], later_ms };
    let [mut replica, _] = futures::executor::block_on(both(vec![send(1), send(1), send(500)]));
    let late = replica.next_seal(Sealing::default(), LogTime::new(1 << 40)).expect("old enough");
    let late = replica.prepare(&late);
    replica.seal(100);
    let before = replica.stream();
    replica.commit(late);
    assert_eq!(replica.stream(), before);
}

#[test]
fn a_replica_that_gets_no_file_can_make_each_from_what_it_replaces() {
    let bodies = vec![Content { body: r#"{"t":1}"#.into(), ..Content::default() }.encode()];
    let send = |device| Step::Send { device, bodies: bodies.clone(), later_ms: 10 };
    let [mut writer, mut late] = futures::executor::block_on(both([0, 1, 0].map(send).into()));
    let (sealing, now) = (Sealing { span_ms: 10, ..Sealing::default() }, LogTime::new(1 << 30));
    let merge = |writer: &Replica| {
        plan::rewrites(&writer.storage, ShardId::FIRST, &sealing, now, LogTime::default())
            .expect("readable")
            .pop()
    };
    let mut kinds = Vec::new();
    while let Some(job) = writer.next_seal(sealing, now).or_else(|| merge(&writer)) {
        let replace = writer.prepare(&job);
        writer.commit(replace.clone());
        late.commit(replace.clone());
        if job.kind == JobKind::Seal {
            let limit = PageLimit { messages: 1, bytes: 1, sources: Sources::ALL };
            let read = stream::read(&late.storage, ShardId::FIRST, job.offsets.start, limit);
            assert!(matches!(read, Err(Error::Missing(_))), "{read:?}");
        }
        for file in manifest::added(ShardId::FIRST, &replace).expect("readable") {
            let rebuilt = spill::rebuild(&late.storage, &file.name).expect("it has the sources");
            assert_eq!(Some(&rebuilt), writer.storage.files().get(&file.name).as_ref());
            crate::storage::engine::files::put(&late.storage, &file.name, &rebuilt)
                .expect("stored");
        }
        kinds.push(job.kind);
    }
    kinds.dedup();
    assert_eq!(kinds, [JobKind::Seal, JobKind::Rollups(0), JobKind::Segments]);
}

#[test]
fn the_gate_waits_for_a_missing_file_and_reads_past_a_lost_one() {
    let bodies = vec![Content { body: r#"{"t":1}"#.into(), ..Content::default() }.encode()];
    let send = |later_ms| Step::Send { device: 0, bodies: bodies.clone(), later_ms };
    let [mut writer, mut late] = futures::executor::block_on(both(vec![send(1), send(1 << 30)]));
    let job = writer.next_seal(Sealing::default(), LogTime::new(1 << 40)).expect("old enough");
    let (shard, replace) = (ShardId::FIRST, writer.prepare(&job));
    for widened in manifest::widened_extents(&writer.storage, shard, &replace).expect("readable") {
        late.commit(widened);
    }
    late.commit(replace);
    let id: DeviceId = DEVICES[0].parse().expect("a legal id");
    let device = state::device(&late.storage, shard, &id).expect("readable").expect("a device");
    let twin = state::twin(&late.storage, shard, &id).expect("readable").expect("a twin");
    let row = Row { device: &device, twin: &twin };
    let history = StoredHistory { storage: &late.storage, shard, row, outages: Outages::none() };
    let ever = LogTime::new(0)..LogTime::new(1 << 40);
    let read = history.messages(ever.clone(), 8, &mut |_, _| {});
    let Err(Error::Missing(file)) = read else { panic!("the file was not needed") };
    late.storage.files().note_lost(file.name);
    let mut seen = Vec::new();
    history.messages(ever, 8, &mut |at, _| seen.push(at)).expect("readable");
    assert_eq!(seen, [LogTime::new(late.at)]);
}

#[test]
fn a_cut_in_the_entry_of_a_replacement_does_not_bring_back_its_chunks() {
    let send =
        |device| Step::Send { device, bodies: vec![Content::default().encode()], later_ms: 1 };
    let [mut replica, plain] = futures::executor::block_on(both(vec![send(0), send(1)]));
    let job = replica.next_seal(Sealing::default(), LogTime::new(1 << 40)).expect("old enough");
    let (from, before, devices) =
        (Offset::default(), job.offsets.end, ["meter".parse().unwrap()].into());
    let thinning = Thinning { from, before, devices, sources: Sources::ALL };
    let thin = Thin { truncations: replica.stream().truncations, thinning, bytes: 0 };
    let both = [replica.prepare(&job).into(), thin.into()].map(Change::Stream);
    futures::executor::block_on(replica.apply_all(both.into()));
    assert_eq!(replica.page(from, 9, Sources::ALL), plain.page(from, 9, Sources::ALL));
}

#[test]
fn a_reader_within_a_segment_sees_a_removal_that_continues_an_earlier_one() {
    let send =
        |later_ms| Step::Send { device: 0, bodies: vec![Content::default().encode()], later_ms };
    let steps = [vec![send(1); 4], vec![send(500), Step::Seal { messages_max: 100 }]].concat();
    let [mut replica, _] = futures::executor::block_on(both(steps));
    // The first three offsets are the creations of the devices.
    for before in [4, 5].map(Offset::new) {
        let (from, devices) = (Offset::default(), [].into());
        let thinning = Thinning { from, before, devices, sources: Sources::ALL };
        let thin = Thin { truncations: replica.stream().truncations, thinning, bytes: 0 };
        futures::executor::block_on(replica.apply(Change::Stream(thin.into())));
        assert_eq!(replica.page(from, 1, Sources::ALL).messages[0].offset, before);
    }
}

proptest! {
    // Each case seals a stream. `make test-all` runs more.
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn buckets_from_columns_are_those_from_bodies(
        steps in steps(), every_ms in 1_u64..300, times in (0_u64..200, 100_u64..900),
    ) {
        let [sealed, plain] = futures::executor::block_on(both(steps));
        let times = LogTime::new(times.0)..LogTime::new(times.1);
        for device in DEVICES {
            for name in ["temperature", "[[air]].humidity", "on", "serial", "[[1]].[[2]]", "none"] {
                let found = sealed.buckets(device, name, &times, every_ms);
                prop_assert_eq!(found, plain.buckets(device, name, &times, every_ms), "{}", name);
            }
        }
    }

    #[test]
    fn readers_cannot_tell_whether_a_stream_is_sealed(
        steps in steps(), at_once in 1_usize..20, times in (0_u64..600, 0_u64..600),
    ) {
        let [sealed, plain] = futures::executor::block_on(both(steps));
        let stream = plain.stream();
        prop_assert_eq!(&drover_core::stream::Stream { sealed: stream.sealed, ..sealed.stream() }, &stream);
        for sources in [Sources::ALL, Sources::TELEMETRY, Sources::of(Source::Lifecycle)] {
            let mut next = Offset::new(0);
            loop {
                let page = sealed.page(next, at_once, sources);
                let expected = plain.page(next, at_once, sources);
                prop_assert_eq!(&page.messages, &expected.messages, "from {}", next);
                let end = |page: &StreamPage| (page.next, page.first, page.removed);
                if !page.messages.is_empty() {
                    prop_assert_eq!(end(&page), end(&expected), "from {}", next);
                }
                if page.next == next {
                    break;
                }
                next = page.next;
            }
            let times = LogTime::new(times.0)..LogTime::new(times.1);
            for device in DEVICES {
                for times in [times.clone(), LogTime::default()..LogTime::new(u64::MAX)] {
                    let found = sealed.history(device, &times, at_once, sources);
                    prop_assert_eq!(found, plain.history(device, &times, at_once, sources));
                }
            }
        }
        for device in DEVICES {
            let (newest, at) = sealed.newest(device, at_once);
            let (expected, expected_at) = plain.newest(device, at_once);
            prop_assert_eq!(newest, expected);
            // A segment still knows when a removed message came, if the cut ended within it.
            prop_assert!(at >= expected_at);
        }
        for at in (0..sealed.at + 50).step_by(7).map(LogTime::new) {
            prop_assert_eq!(sealed.first_at(at), plain.first_at(at), "at {}", at.get());
        }
    }
}

#[test]
fn a_segment_has_a_limited_number_of_properties() {
    let application = vec![("a".to_owned(), None); 128];
    let bodies = vec![Content { application, ..Content::default() }.encode(); 2_100];
    let steps = vec![Step::Send { device: 0, bodies, later_ms: 0 }; 2];
    let [_, mut replica] = futures::executor::block_on(both(steps));
    // The period is over, so only the limit keeps the second half out.
    let now = LogTime::new(48 * 3_600_000);
    let job = replica.next_seal(Sealing::default(), now);
    replica.put(&job.expect("the messages are old"));
    let rest = replica.next_seal(Sealing::default(), now);
    assert!(rest.is_some(), "one segment has all messages");
}
