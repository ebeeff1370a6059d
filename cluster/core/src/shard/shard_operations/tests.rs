//! What each operation on a shard does to the stream, and what it asks the shell to write.

use std::ops::Range;

use super::*;
use crate::audit::{Actor, Pending, Protocol, Record};
use crate::broker::{Account, Outbox, RelayBatch, RelayNumber, Timer, TopicRecord};
use crate::change::{DeviceChange, Message, Thinning};
use crate::device::DeviceRef;
use crate::firmware::action::CampaignKey;
use crate::gaps::ReaderKind;
use crate::ids::{
    DeviceId, Etag, FamilyHash, GenerationId, LogTime, Offset, ShardCount, ShardId, TruncationCount,
};
use crate::job::Work;
use crate::message::{Source, Sources};
use crate::operations::{
    ActionStep, Configure, FollowRestore, ForgetDeletions, KeepAsset, MoveAction, RunSessionTimer,
    UpdateTwin,
};
use crate::outages::Outages;
use crate::restore::{EARLIEST, Restore, Stage};
use crate::shard::retention::ChunkSummary;
use crate::twin::Configured;

const NOW: LogTime = LogTime::new(9_000);

fn id(key: &str) -> DeviceId {
    key.parse().expect("a legal id")
}

fn offsets(range: Range<u64>) -> Range<Offset> {
    Offset::new(range.start)..Offset::new(range.end)
}

/// It has the offsets from 3 to 9, with 100 bytes.
fn stream() -> Stream {
    Stream { first: Offset::new(3), next: Offset::new(10), bytes: 100, ..Stream::default() }
}

fn apply<'a>(
    stream: &mut Stream,
    operation: &'a impl ShardOperation,
) -> Result<Transaction<'a>, Refusal> {
    let mut transaction = Transaction { at: NOW, ..Transaction::default() };
    operation.apply(stream, &mut transaction).map(|_| transaction)
}

#[track_caller]
fn writes<'a>(stream: &mut Stream, operation: &'a impl ShardOperation) -> Vec<ShardWrite<'a>> {
    apply(stream, operation).expect("accepted").writes
}

#[track_caller]
fn follows(stream: &mut Stream, operation: &impl ShardOperation) -> Vec<(DeviceId, DeviceChange)> {
    let follows = apply(stream, operation).expect("accepted").follows;
    follows.into_iter().map(|(device, change)| (device.id, change)).collect()
}

fn thinning(range: Range<u64>, devices: &[&str]) -> Thinning {
    let (Range { start, end }, devices) =
        (offsets(range), devices.iter().map(|it| id(it)).collect());
    Thinning { from: start, before: end, devices, sources: Sources::ALL }
}

fn advance(stage: Stage) -> AdvanceRestore {
    let restore = Restore { at: EARLIEST.plus_ms(100_000), stage, discards_until: None };
    AdvanceRestore { restore, shards: ShardCount::new(4).expect("legal"), devices: vec![id("a")] }
}

#[test]
fn removals_pass_a_full_disk_and_those_of_messages_wait_for_the_stored_chunks() {
    let (truncations, before, thinning) =
        (TruncationCount::new(0), Offset::new(0), thinning(0..1, &[]));
    let of_messages: [StreamChange; 5] = [
        Retain { truncations, before, bytes: 0 }.into(),
        Thin { truncations, thinning: thinning.clone(), bytes: 0 }.into(),
        Erase { truncations, thinning, bytes: 0, is_last: true }.into(),
        Box::new(EraseItems::new(truncations, &id("a"), Source::Telemetry)).into(),
        Replace::default().into(),
    ];
    let others: [StreamChange; 10] = [
        RetainFeedback { before }.into(),
        SetExtents { version: 0, extents: Vec::new() }.into(),
        RemoveDeadLetters { consumer: String::new(), offsets: offsets(0..1) }.into(),
        Gap::before(before, before, ReaderKind::Rules.named("")).into(),
        ForgetJobs { before: NOW }.into(),
        TrimOutboxes { through: [].into() }.into(),
        RunTimers { timers: Vec::new() }.into(),
        AppendAudit { records: Vec::new() }.into(),
        TrimAudit::default().into(),
        advance(Stage::Paused).into(),
    ];
    let facts = |change: StreamChange| (change.facts().frees_room, change.facts().reads_chunks);
    assert_eq!(of_messages.map(facts), [(true, true); 5]);
    assert_eq!(others.map(facts), [(true, false); 10]);
    assert_eq!(facts(Heartbeat::Regular.into()), (false, false));
}

#[test]
fn a_commit_notes_a_gap_only_when_it_passes_deleted_messages() {
    for (current, next, has_gap) in
        [(1, 2, false), (1, 3, true), (2, 9, true), (3, 9, false), (4, 9, false)]
    {
        let (mut stream, Range { start: current, end: next }) = (stream(), offsets(current..next));
        stream.cursors.insert("g".to_owned(), current);
        let gap = Gap::before(stream.first, current, ReaderKind::ConsumerGroup.named("g"));
        let commit = CommitCursor { log: Log::Messages, group: "g".to_owned(), next };
        assert_eq!(
            writes(&mut stream, &commit),
            Vec::from_iter(has_gap.then_some(ShardWrite::Gap(gap)))
        );
    }
}

#[test]
fn a_consumer_has_a_position_dead_letters_and_gaps_until_it_is_removed() {
    let (stream, consumer, offset) = (&mut stream(), || "r".to_owned(), Offset::new(4));
    let save = SavePosition { consumer: consumer(), next: Some(offset) };
    assert_eq!(writes(stream, &save), [ShardWrite::Position("r", Some(offset))]);
    let letter = DeadLetter { offset, device: id("a"), rejected: NOW, reason: String::new() };
    let add = AddDeadLetter { consumer: consumer(), letter };
    assert_eq!(writes(stream, &add), [ShardWrite::DeadLetter("r", &add.letter)]);
    let remove = RemoveDeadLetters { consumer: consumer(), offsets: offsets(4..5) };
    assert_eq!(writes(stream, &remove), [ShardWrite::DropDeadLetters("r", offsets(4..5))]);
    let gap = Gap::before(offset.next(), offset, ReaderKind::Route.named("r"));
    assert_eq!(writes(stream, &gap), [ShardWrite::Gap(gap.clone())]);
    let all = [
        ShardWrite::Position("r", None),
        ShardWrite::DropDeadLetters("r", offsets(0..u64::MAX)),
        ShardWrite::ForgetGaps(gap.reader),
    ];
    assert_eq!(writes(stream, &SavePosition { next: None, ..save }), all);
}

#[test]
fn a_cut_that_is_outdated_or_removes_nothing_changes_nothing() {
    let mut stream = stream();
    let retain = Retain { truncations: stream.truncations, before: stream.first, bytes: 30 };
    assert_eq!(writes(&mut stream, &retain), []);
    for (truncations, end, is_cut, bytes) in
        [(1, 6, false, 100), (0, 4, false, 100), (0, 6, true, 70)]
    {
        let thin = Thin {
            truncations: TruncationCount::new(truncations),
            thinning: thinning(4..end, &[]),
            bytes: 30,
        };
        let expected = Vec::from_iter(is_cut.then_some(ShardWrite::Thin(&thin.thinning)));
        assert_eq!((writes(&mut stream, &thin), stream.bytes), (expected, bytes));
    }
    stream.feedback.next = Offset::new(5);
    for (before, dropped) in [(2, Some(2)), (2, None), (1, None), (9, Some(5))] {
        let expected = Vec::from_iter(dropped.map(Offset::new).map(ShardWrite::DropFeedback));
        assert_eq!(writes(&mut stream, &RetainFeedback { before: Offset::new(before) }), expected);
    }
}

#[test]
fn an_erasure_counts_the_bytes_of_its_devices_and_ends_with_the_last_chunk() {
    let chunk = |end| ChunkSummary {
        first: Offset::new(3),
        end: Offset::new(end),
        at: NOW,
        runs: vec![(id("a"), 7), (id("b"), 20)],
        sources: [].into(),
        stored: 0,
    };
    for (chunks, end, bytes, is_last) in
        [(vec![], 3, 0, true), (vec![chunk(9)], 9, 7, false), (vec![chunk(10)], 10, 7, true)]
    {
        let plan = Erase::plan(&stream(), [id("a")].into(), offsets(3..10), Sources::ALL, &chunks);
        assert_eq!(
            plan,
            Erase {
                truncations: TruncationCount::new(0),
                thinning: thinning(3..end, &["a"]),
                bytes,
                is_last
            }
        );
    }
}

#[test]
fn each_step_of_an_erasure_counts_once_and_the_last_one_removes_what_was_derived() {
    let step = |thinning, is_last| Erase {
        truncations: TruncationCount::new(0),
        thinning,
        bytes: 30,
        is_last,
    };
    for empty in [thinning(3..3, &["a"]), thinning(3..9, &[])] {
        assert_eq!(writes(&mut stream(), &step(empty, false)), []);
    }
    let (mut stream, last, device) = (stream(), step(thinning(3..9, &["a"]), true), id("a"));
    let transaction = apply(&mut stream, &last).expect("accepted");
    let all = [
        ShardWrite::Erase(&last.thinning),
        ShardWrite::EraseRollups(&last.thinning),
        ShardWrite::EraseDerived(&device),
        ShardWrite::ForgetGaps(ReaderKind::MqttSession.named("a")),
    ];
    assert_eq!(transaction.writes, all);
    assert_eq!(transaction.follows, [(DeviceRef::any(id("a")), ForgetDeletions::ALL.into())]);
    assert_eq!((stream.bytes, stream.erased), (70, Some(TruncationCount::new(1))));
    assert_eq!(apply(&mut stream, &last).err(), Some(Refusal::HistoryChanged));
}

#[test]
fn the_erasure_of_items_appends_what_they_have_of_others() {
    let (mut stream, key, message) = (stream(), id("a"), Message("rest".into()));
    let mut step = Box::new(EraseItems::new(stream.truncations, &key, Source::Telemetry));
    step.items = [(Offset::new(4), 10), (Offset::new(5), 20)].into();
    assert_eq!(writes(&mut stream, &step), [ShardWrite::EraseItems(&step)]);
    assert_eq!(stream.bytes, 70);
    (step.truncations, step.rests) = (stream.truncations, vec![message.clone()]);
    let (account, posts) =
        (Account::of(&key, true), vec![TopicRecord { key: None, message, retain: None }]);
    let relay_batch = RelayBatch { key, account, posts, action: None, named: None };
    assert_eq!(follows(&mut stream, &step), [(id("a"), relay_batch.into())]);
}

#[test]
fn files_replace_only_the_history_that_their_writer_has_read() {
    let mut stream = stream();
    let part = |end| Some(Replacement { offsets: offsets(3..end), record: "file".into() });
    for (version, end) in [(1, 5), (0, 11)] {
        let replace = Replace { version, segment: part(end), ..Replace::default() };
        assert_eq!(apply(&mut stream, &replace).err(), Some(Refusal::HistoryChanged));
    }
    // Rollups that are ahead of sealing are noted until it has caught up.
    for (version, (end, rolled)) in (0..).zip([(5, Some(7)), (7, None), (10, None)]) {
        let extents = SetExtents { version, extents: Vec::new() };
        assert_eq!(writes(&mut stream, &extents), [ShardWrite::Extents(&extents)]);
        let replace =
            Replace { version, segment: part(end), rollups: part(7), ..Replace::default() };
        assert_eq!(writes(&mut stream, &replace), [ShardWrite::Replace(&replace)]);
        assert_eq!(
            (stream.sealed.until.get(), stream.sealed.rolled.map(Offset::get)),
            (end, rolled)
        );
        assert_eq!(apply(&mut stream, &extents).err(), Some(Refusal::HistoryChanged));
    }
    writes(
        &mut stream,
        &Replace { version: 3, segment: part(5), lost_bytes: 30, ..Replace::default() },
    );
    assert_eq!((stream.bytes, stream.truncations.get()), (70, 1));
    assert!(stream.may_lack(Sources::TELEMETRY, Offset::new(4)));
}

#[test]
fn an_outbox_is_trimmed_forward_only() {
    let (mut stream, home, [after, through]) =
        (stream(), ShardId::FIRST, [0, 5].map(RelayNumber::new));
    stream.relays().outboxes.insert(home, Outbox { last: through, ..Outbox::default() });
    let trim = |number| TrimOutboxes { through: [(home, RelayNumber::new(number))].into() };
    assert_eq!(
        writes(&mut stream, &trim(5)),
        [ShardWrite::DropRelayBatches { home, after, through }]
    );
    for number in [5, 4] {
        assert_eq!(writes(&mut stream, &trim(number)), []);
    }
    let step = advance(Stage::Paused);
    assert_eq!(writes(&mut stream, &step), [ShardWrite::RenumberAudit(step.restore)]);
}

#[test]
fn a_restore_shares_the_ids_of_actions_among_the_shards_and_never_returns_to_an_earlier_stage() {
    let mut stream = stream();
    for (stage, is_taken) in [
        (Stage::Paused, true),
        (Stage::Paused, true),
        (Stage::Resumed, true),
        (Stage::Paused, false),
    ] {
        let step = advance(stage);
        let follow = (id("a"), FollowRestore { restore: step.restore }.into());
        assert_eq!(follows(&mut stream, &step), Vec::from_iter(is_taken.then_some(follow)));
        assert_eq!(stream.actions, Some(25));
    }
}

#[test]
fn timers_hints_shares_and_audit_records_are_passed_to_the_shell() {
    let (stream, device) = (&mut stream(), id("a"));
    let timers =
        vec![Timer::Session(id("a")), Timer::Receipts(id("a")), Timer::Retained("t".to_owned())];
    let run = RunTimers { timers };
    assert_eq!(follows(stream, &run), [(id("a"), RunSessionTimer.into())]);
    assert_eq!(
        writes(stream, &run),
        [ShardWrite::ExpireReceipts(&device, NOW), ShardWrite::ExpireRetained("t", NOW)]
    );
    let hint = PutHint { hash: [7; 32], device: Some(id("a")) };
    assert_eq!(writes(stream, &hint), [ShardWrite::Hint(&[7; 32], Some(&device))]);
    let share = SaveShare { group: "g".to_owned(), record: ShareRecord::Cursor(None) };
    assert_eq!(writes(stream, &share), [ShardWrite::Share(&share)]);
    let record = Record::sign_out(Actor::anonymous("", Protocol::Console));
    let pending = Pending { time: NOW, record, index: None, former: None };
    let (append, trim) = (AppendAudit { records: vec![pending] }, TrimAudit::default());
    assert_eq!(writes(stream, &append), [ShardWrite::Audit(&append.records[0])]);
    assert_eq!(writes(stream, &trim), [ShardWrite::TrimAudit(&trim)]);
}

#[test]
fn a_heartbeat_says_who_is_locked_out_and_the_last_one_ends_the_watch() {
    let mut stream = stream();
    for (beat, heard, locked_out) in [
        (Heartbeat::LockedOut, Some(NOW), Some(NOW)),
        (Heartbeat::Regular, Some(NOW), None),
        (Heartbeat::Last, None, None),
    ] {
        writes(&mut stream, &beat);
        assert_eq!(*stream.outages(), Outages { heard, locked_out, ..Outages::default() });
    }
}

#[test]
fn a_run_of_assets_is_stored_once_and_holds_the_silent_ones() {
    let (mut stream, family) = (stream(), FamilyHash::of(&id("b")));
    let run =
        RunAssets { runs: 0, changes: vec![(id("a"), KeepAsset::Remove)], held: vec![family] };
    assert_eq!(follows(&mut stream, &run), [(id("a"), KeepAsset::Remove.into())]);
    assert_eq!(stream.outages().of(family).held_since(NOW.next()), Some(NOW));
    assert_eq!(apply(&mut stream, &run).err(), Some(Refusal::HistoryChanged));
}

#[test]
fn a_step_of_a_job_patches_the_planned_identities_and_records_their_outcomes() {
    let job = JobKey { start: NOW, name: "j".to_owned() };
    let device = DeviceRef::new(id("a"), GenerationId::new(1));
    let work =
        Work::Patch { devices: vec![device.clone()], tags: None, desired: None, refused: None };
    let step = Box::new(Step { job: job.clone(), number: 0, work });
    assert_eq!(step.facts().job, Some(&job));
    let mut transaction = apply(&mut stream(), &step).expect("accepted");
    assert_eq!(transaction.follows, [(device.clone(), UpdateTwin::merge(None, None).into())]);
    let is_planned = |number| device.check(Some(GenerationId::new(number))).is_ok();
    assert_eq!([1, 2].map(is_planned), [true, false]);
    step.finish(&[Ok(Done::Finished(()))], &mut transaction);
    let [ShardWrite::Job(_, progress, tasks)] = &transaction.writes[..] else {
        panic!("{transaction:?}")
    };
    assert_eq!((progress.counts.succeeded, tasks.len()), (1, 1));
    assert_eq!(writes(&mut stream(), &ForgetJobs { before: NOW }), [ShardWrite::DropJobs(NOW)]);
}

#[test]
fn the_plans_of_configurations_and_campaigns_become_changes_of_their_devices() {
    let plan = Configure { twin: Etag::new(1), configured: Configured::default(), desired: None };
    let configure = ConfigureTwins { plans: vec![(id("a"), plan.clone())] };
    assert_eq!(follows(&mut stream(), &configure), [(id("a"), plan.into())]);
    let campaign = CampaignKey { start: NOW, name: "two".to_owned() };
    let enroll = MoveAction { campaign, step: ActionStep::Enroll { phase: 1, forget: Vec::new() } };
    let step = MoveActions { moves: vec![(DeviceRef::any(id("a")), enroll.clone())] };
    assert_eq!(follows(&mut stream(), &step), [(id("a"), enroll.into())]);
}
