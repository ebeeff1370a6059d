//! A replica never decides differently from one of another build. The entries here are those that a newer leader could propose,
//! and those that earlier builds have left in `tests/data/fixtures`.

use std::path::Path;

use drover_core::definitions::{ABSENT, Change, Guard, Kind};
use drover_core::ids::{GroupId, LogTime, Span};
use drover_core::level::FeatureLevel;
use drover_core::meta::{Meta, MetaChange, MetaEntry, MetaRefusal};
use futures::future::join_all;
use openraft::storage::RaftStateMachine;

use super::*;
use crate::features::members::initial::Restoration;
use crate::raft::log_record::{decode_entry, entry_index, entry_keys};
use crate::raft::state_machine::StateMachine;
use crate::storage::records::state;
use crate::storage::{
    Batch, Chunk, MasterKey, Order, RocksStorage, ScanLimit, Settings, Storage, Table, Write, keys,
};
use crate::wire::record;

fn halt(key: &str) -> Object {
    [(key.to_owned(), Value::Text("maintenance".to_owned()))].into()
}

fn entry(change: MetaChange) -> Bytes {
    record::encode(&MetaEntry { at: LogTime::new(1), change, audit: None })
}

fn put_halt(name: String, key: &str) -> Bytes {
    let change = Change { kind: Kind::Halt, name, if_match: ABSENT, document: Some(halt(key)) };
    entry(MetaChange::Define(change, Guard::default()))
}

/// Commits an entry without this build's checks. Returns whether it was applied.
async fn commit(node: &Node, group: GroupId, entry: Bytes) -> bool {
    node.cluster.shared.groups.get(group).expect("it runs").propose(entry).await.is_ok()
}

async fn why_it_ends(node: &Node) -> String {
    timeout(PATIENCE, node.cluster.outdated()).await.expect("the node must end")
}

#[tokio::test]
async fn definitions_beyond_the_limits_of_this_build_are_stored_if_they_are_committed() {
    let node = single().await;
    for number in 0..20 {
        assert!(commit(&node, GroupId::Meta, put_halt(format!("h{number}"), "reason")).await);
    }
    assert_eq!(node.cluster.definitions(Kind::Halt, None, 100).expect("a cluster").len(), 20);
}

#[tokio::test]
async fn a_committed_definition_that_this_build_cannot_parse_ends_the_node_at_every_start() {
    let node = single().await;
    assert!(!commit(&node, GroupId::Meta, put_halt("night".to_owned(), "until")).await);
    let why = why_it_ends(&node).await;
    assert!(why.contains("halt night") && why.contains("until: unknown key"), "{why}");
    assert_eq!(why_it_ends(&restart(node).await).await, why, "the entry is not skipped");
}

/// The meta group's state is dropped before the reason is known, and a running node waits through both.
#[tokio::test(start_paused = true)]
async fn a_node_that_is_waiting_already_ends_when_its_meta_group_stops_at_a_newer_entry() {
    // `select!` picks among ready branches at random.
    for _ in 0..8 {
        let node = start_in_memory(1).await.remove(0);
        let committed = commit(&node, GroupId::Meta, put_halt("night".to_owned(), "until"));
        let (why, is_applied) = tokio::join!(why_it_ends(&node), committed);
        assert!(!is_applied && why.contains("halt night"), "{why}");
    }
}

#[tokio::test]
async fn a_stored_definition_that_this_build_cannot_parse_ends_the_node() {
    let node = single().await;
    let stored = node.cluster.define(Kind::Halt, "night", ABSENT, halt("reason")).await;
    let mut value = record::encode(&*stored.expect("legal")).to_vec();
    let key_at = value.windows(6).position(|bytes| bytes == b"reason").expect("its key");
    value[key_at] = b's';
    let put = Write::Put {
        table: Table::Group,
        key: keys::definition("halt", "night"),
        value: value.into(),
    };
    node.cluster.shared.storage.write(Batch { writes: vec![put] }).expect("a sound disk");
    let node = restart(node).await;
    assert!(why_it_ends(&node).await.contains("season: unknown key"));
    assert!(node.cluster.trust().policies.is_empty(), "it admits no caller meanwhile");
}

#[tokio::test]
async fn an_entry_with_more_than_this_build_knows_ends_the_node() {
    let node = single().await;
    let rename = entry(MetaChange::Rename { name: "North".to_owned() });
    assert!(!commit(&node, GroupId::Meta, [&rename[..], &[0]].concat().into()).await);
    assert!(why_it_ends(&node).await.contains("has an entry that cannot be read"));
    assert_eq!(node.cluster.meta().expect("a cluster").name, "");
}

#[tokio::test(start_paused = true)]
async fn changes_that_arrive_together_keep_the_limit_of_their_kind() {
    let nodes = start_in_memory(3).await;
    let puts = (0..30).zip(nodes.iter().cycle()).map(async |(number, node)| {
        node.cluster.define(Kind::Halt, &format!("h{number}"), ABSENT, halt("reason")).await
    });
    let refusals: Vec<_> = join_all(puts).await.into_iter().filter_map(Result::err).collect();
    let is_full = |error: &Error| {
        matches!(error, Error::RefusedByMeta(MetaRefusal::TooManyDefinitions { limit: 16 }))
    };
    assert!(refusals.len() == 30 - 16 && refusals.iter().all(is_full), "{refusals:?}");
}

#[tokio::test(start_paused = true)]
async fn the_backup_of_a_later_feature_level_is_refused() {
    let node = start_in_memory(1).await.remove(0);
    let mut meta = Meta::clone(&node.cluster.meta().expect("a cluster"));
    meta.levels.active = FeatureLevel::new(FeatureLevel::LATEST.get() + 1);
    let records = vec![(keys::meta().into(), record::encode(&meta))];
    let restoration = Restoration {
        backup: "later".to_owned(),
        without_revocations: false,
        members: meta.members.into_iter().collect(),
        groups: vec![0],
        replication_factor: None,
        meta: vec![Chunk { table: Table::Group, records }],
    };
    let refused = node.cluster.begin_restore(restoration).await.expect_err("it is newer");
    assert!(refused.to_string().contains("restore it with the build that made it"), "{refused}");
}

/// A replica that catches up applies old entries with a new build, and must get the records that the old build got.
#[tokio::test]
async fn the_logs_of_earlier_builds_give_the_same_records_when_this_one_applies_them() {
    let levels = FeatureLevel::FIRST.get()..=FeatureLevel::LATEST.get();
    for name in levels.map(|level| format!("level-{level}")).chain(["level-1-c5402988".into()]) {
        let folder = tempfile::tempdir().expect("a folder");
        let stored = open_fixture(&name, folder.path());
        let meta = state::meta(&*stored).expect("readable").expect("a cluster");
        for span in meta.spans().chain([GroupId::Meta.into()]) {
            replay_and_compare(&stored, span).await;
        }
    }
}

fn open_fixture(name: &str, folder: &Path) -> Arc<dyn Storage> {
    let fixture = format!("../tests/data/fixtures/{name}/store");
    copy(&Path::new(env!("CARGO_MANIFEST_DIR")).join(fixture), folder);
    // The key of all tests with real nodes, which has encrypted the fixtures.
    let keys = vec![MasterKey { id: "fixtures".to_owned(), bytes: [7; 32] }];
    let settings = Settings { keys, ..Settings::new(folder.to_owned()) };
    Arc::new(RocksStorage::open(settings).expect("it opens"))
}

fn copy(from: &Path, to: &Path) {
    if from.is_file() {
        std::fs::copy(from, to).expect("a file is copied");
        return;
    }
    std::fs::create_dir_all(to).expect("a folder is created");
    for entry in std::fs::read_dir(from).expect("make fixture has written it").flatten() {
        copy(&entry.path(), &to.join(entry.file_name()));
    }
}

async fn replay_and_compare(stored: &Arc<dyn Storage>, span: Span) {
    let scan = |storage: &dyn Storage, table, range| -> BTreeMap<_, _> {
        let all = ScanLimit { records: usize::MAX, bytes: usize::MAX };
        storage.scan(table, range, Order::Ascending, all).expect("readable").into_iter().collect()
    };
    // The node was killed, so the end of its log may not be applied yet.
    let (mut earlier, _) = StateMachine::open(Arc::clone(stored), span).expect("it can be read");
    let (last, _) = earlier.applied_state().await.expect("a position");
    let end = last.expect("entries were applied").index + 1;
    let log = scan(&**stored, Table::Log, entry_keys(span.group(), 0..end)).into_iter();
    let entries = log.map(|(key, value)| {
        Ok((decode_entry(entry_index(&key).expect("a key"), value).expect("an entry"), None))
    });
    let replayed = Arc::new(disk(1).open());
    let (mut machine, _) =
        StateMachine::open(Arc::clone(&replayed) as _, span).expect("it is empty");
    machine.apply(futures::stream::iter(entries)).await.expect("every entry can be read");
    for table in Table::APPLIED {
        let [old, mut new] = [&**stored, &*replayed].map(|it| scan(it, table, keys::all(span)));
        // Each replica deletes the runs of sealed chunks at its own pace.
        if table == Table::History {
            new.retain(|key, _| old.contains_key(key));
        }
        assert_eq!(new, old, "{table:?} of {span}");
    }
}
