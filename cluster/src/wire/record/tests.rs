//! Round trips of all records, and errors for malformed ones.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use drover_core::change::{
    Batch, Change, Condition, DeviceChange, Done, Message, Sender, TwinUpdate,
};
use drover_core::definitions;
use drover_core::document::{Object, Value, check_content};
use drover_core::event::Event;
use drover_core::ids::{DeviceId, GenerationId, LogTime, NodeId, Offset, SessionEpoch};
use drover_core::ids::{Etag, ReplicaId, ShardCount, ShardId, StoreId};
use drover_core::level::{FeatureLevel, LevelChange, Levels};
use drover_core::membership::{
    Departure, JoinToken, Joined, Joining, Membership, MembershipChange, Move, PlannedMove,
    PrivateKey, Rotation, Signer,
};
use drover_core::message::Sources;
use drover_core::meta::{Member, Meta, MetaChange, MetaEntry};
use drover_core::operations::{Telemetry, Update, UpdateTwin};
use drover_core::splits::Split;
use drover_core::twin::Metadata;
use drover_proto::record;
use proptest::prelude::*;

use super::*;
use crate::wire::testing;

proptest! {
    #[test]
    fn batches_survive(batch in testing::batch()) {
        prop_assert_eq!(decode_exact(encode(&batch)), Ok(batch));
    }

    #[test]
    fn changes_survive(change in testing::change()) {
        prop_assert_eq!(decode_exact(encode(&change)), Ok(change));
    }

    #[test]
    fn devices_survive(device in testing::device()) {
        prop_assert_eq!(decode_exact(encode(&device)), Ok(device));
    }

    #[test]
    fn twins_survive(twin in testing::twin()) {
        prop_assert_eq!(decode_exact(encode(&twin)), Ok(twin));
    }

    #[test]
    fn events_survive(event in testing::event()) {
        prop_assert_eq!(decode_exact(encode(&event)), Ok(event));
    }

    #[test]
    fn commands_survive(command in testing::command()) {
        prop_assert_eq!(decode_exact(encode(&command)), Ok(command));
    }

    #[test]
    fn feedback_survives(feedback in testing::feedback()) {
        prop_assert_eq!(decode_exact(encode(&feedback)), Ok(feedback));
    }

    #[test]
    fn streams_survive(stream in testing::stream()) {
        prop_assert_eq!(decode_exact(encode(&stream)), Ok(stream));
    }

    #[test]
    fn a_damaged_record_is_answered_and_never_a_panic(
        batch in testing::batch(), place: prop::sample::Index, flip in 1_u8..,
    ) {
        let mut bytes = encode(&batch).to_vec();
        if !bytes.is_empty() {
            let place = place.index(bytes.len());
            bytes[place] ^= flip;
        }
        let bytes = Bytes::from(bytes);
        let _answered = (decode_exact::<Batch>(bytes.clone()), decode::<Done>(bytes.clone()));
        let _answered = (decode::<Event>(bytes.clone()), decode::<MetaEntry>(bytes));
    }
}

pub(crate) fn meta() -> Meta {
    let shard_count = ShardCount::new(2).expect("a legal count");
    let member = Member {
        peer_address: "10.0.0.1:7000".to_owned(),
        admin_address: "10.0.0.1:7001".to_owned(),
        zone: "a".to_owned(),
    };
    Meta {
        cluster_id: "c1".to_owned(),
        name: "Plant North".to_owned(),
        shard_count,
        replication_factor: 3,
        members: BTreeMap::from([(NodeId::new(1, 2), member)]),
        placement: shard_count.shards().map(|shard| (shard, vec![NodeId::new(1, 2)])).collect(),
        membership: membership(),
        levels: Levels {
            active: FeatureLevel::new(2),
            is_held: true,
            supported: BTreeMap::from([(NodeId::new(1, 2), FeatureLevel::new(3))]),
        },
        restoring: Some("b1".to_owned()),
        restore: Some(testing::restore(5)),
        etag_base: Some(6),
        copy_of: None,
        ancestor: None,
        version: 7,
    }
}

fn shard() -> ShardId {
    ShardId::new(3, ShardCount::new(16).expect("a legal count")).expect("a shard of 16")
}

fn token() -> JoinToken {
    let used = Joined { node: NodeId::new(4, 1), key_digest: Bytes::from_static(b"key") };
    let (digest, expires) = (Bytes::from_static(b"digest"), LogTime::new(8));
    JoinToken { digest, expires, used: Some(used) }
}

fn signer() -> Signer {
    let (certificate, key) = (Bytes::from_static(b"DER"), PrivateKey(Bytes::from_static(b"K")));
    Signer { certificate, key }
}

fn rotation() -> Rotation {
    let (previous, cross) = (Bytes::from_static(b"OLD"), Bytes::from_static(b"CROSS"));
    Rotation { previous, cross, adopted: BTreeSet::from([NodeId::new(1, 0)]) }
}

fn membership() -> Membership {
    let node = |number| NodeId::new(number, 0);
    let moved = |from: Option<u32>, began: Option<u64>| Move {
        id: 5,
        from: from.map(node),
        to: node(4),
        is_cancelled: from.is_none(),
        began: began.map(LogTime::new),
    };
    let other = ShardId::new(4, ShardCount::new(16).expect("a legal count")).expect("a shard");
    Membership {
        signer: Some(signer()),
        rotation: Some(rotation()),
        tokens: BTreeMap::from([
            ("t".to_owned(), token()),
            ("u".to_owned(), JoinToken { used: None, ..token() }),
        ]),
        departures: BTreeMap::from([(node(1), Departure::Drained), (node(2), Departure::Removed)]),
        removed: BTreeSet::from([node(9)]),
        moves: BTreeMap::from([(shard(), moved(Some(1), Some(6))), (other, moved(None, None))]),
        is_paused: true,
        splits: Some(BTreeMap::from([(shard(), Split::Ended), (other, Split::Planned)])),
        retired: BTreeMap::from([((shard(), node(3)), 2)]),
        stores: BTreeMap::from([(node(1), StoreId::new(u64::MAX)), (node(2), StoreId::new(2))]),
    }
}

fn membership_changes() -> Vec<MembershipChange> {
    let node = NodeId::new(3, 1);
    let member = Member {
        peer_address: "a:1".to_owned(),
        admin_address: "a:2".to_owned(),
        zone: "z".to_owned(),
    };
    let (token_id, key_digest) = ("t".to_owned(), Bytes::from_static(b"key"));
    let (token, number, supports) = (token_id.clone(), Some(0), FeatureLevel::new(2));
    let replaces = Some(node);
    let joining = Joining { token, number, key_digest, member, supports, replaces };
    let planned = PlannedMove { shard: shard(), from: Some(node), to: NodeId::new(4, 0) };
    vec![
        MembershipChange::SetSigner(signer()),
        MembershipChange::AddToken { id: token_id, token: self::token() },
        MembershipChange::Join(Joining { number: None, replaces: None, ..joining.clone() }),
        MembershipChange::Join(joining),
        MembershipChange::Bind { node, store: StoreId::new(u64::MAX) },
        MembershipChange::SetZone { node, zone: "west".to_owned() },
        MembershipChange::SetReplicas(5),
        MembershipChange::Depart { node, departure: Departure::Drained },
        MembershipChange::Depart { node, departure: Departure::Removed },
        MembershipChange::Depart { node, departure: Departure::Restarting },
        MembershipChange::Return { node },
        MembershipChange::Forget { node },
        MembershipChange::PlanMoves {
            expected_version: 7,
            moves: vec![planned, PlannedMove { from: None, ..planned }],
        },
        MembershipChange::EndMove { shard: shard(), id: 7 },
        MembershipChange::PauseMoves(true),
        MembershipChange::PauseMoves(false),
        MembershipChange::CancelMoves,
        MembershipChange::Rebuild { shard: shard(), replica: ReplicaId::new(node, 2) },
        MembershipChange::Recover { survivor: node },
        MembershipChange::PlanSplit { at: shard() },
        MembershipChange::EndSplit { at: shard() },
        MembershipChange::Regroup { groups: [(shard(), 2)].into() },
        MembershipChange::SetAddress { node, peer: "b:1".to_owned(), admin: "b:2".to_owned() },
        MembershipChange::RotateCa(signer(), rotation()),
        MembershipChange::AdoptCa { node, certificate: signer().certificate },
        MembershipChange::FinishCaRotation,
    ]
}

#[test]
fn the_meta_state_survives() {
    assert_eq!(decode_exact(encode(&meta())), Ok(meta()));
}

pub(super) fn meta_entries() -> Vec<MetaEntry> {
    let (placement, node) = (meta().placement, NodeId::new(2, 1));
    let document = Object::from([("url".to_owned(), Value::Text("http://erp".to_owned()))]);
    let define = |if_match, document| definitions::Change {
        kind: definitions::Kind::Route,
        name: "erp".to_owned(),
        if_match,
        document,
    };
    let version = definitions::KindVersion {
        kind: definitions::Kind::Rule,
        count: 2,
        newest: Some(Etag::new(8)),
    };
    let put = define(definitions::ABSENT, Some(document));
    let changes = [
        MetaChange::Initialize(Box::new(meta()), vec![put.clone()]),
        MetaChange::AdvanceRestore(testing::restore(6)),
        MetaChange::Define(
            put,
            definitions::Guard { unchanged: vec![version], total_max: Some(3) },
        ),
        MetaChange::Define(define(Condition::Any, None), definitions::Guard::default()),
        MetaChange::EndRestore,
        MetaChange::Place { expected_version: 7, placement },
        MetaChange::Level(LevelChange::Announce { node, supports: FeatureLevel::new(3) }),
        MetaChange::UndeleteRoute { name: "erp@7".to_owned() },
        MetaChange::Level(LevelChange::Hold(true)),
        MetaChange::Level(LevelChange::Hold(false)),
        MetaChange::Level(LevelChange::Raise { to: FeatureLevel::new(3) }),
        MetaChange::Rename { name: "Plant North".to_owned() },
    ];
    let all =
        changes.into_iter().chain(membership_changes().into_iter().map(MetaChange::Membership));
    let entries = all.map(|change| MetaEntry { at: LogTime::new(9), change, audit: None });
    entries.chain([testing::audit::meta_entry()]).collect()
}

#[test]
fn entries_of_the_meta_group_survive() {
    for entry in meta_entries() {
        assert_eq!(decode_exact(encode(&entry)), Ok(entry));
    }
}

pub(crate) fn definition() -> definitions::Definition {
    let (kind, name) = (definitions::Kind::SavedQuery, "all".to_owned());
    let document =
        Object::from([("query".to_owned(), Value::Text("SELECT * FROM devices".into()))]);
    let content = definitions::Content::read(kind, document).expect("a valid query");
    let ([etag, origin], [created, changed]) = ([7, 5].map(Etag::new), [1, 2].map(LogTime::new));
    definitions::Definition { kind, name, etag, origin, created, changed, content }
}

#[test]
fn an_id_that_is_not_valid_is_named() {
    let invalid = decode::<DeviceId>(encode("no id")).expect_err("it has a space");
    assert!(invalid.problem.contains("invalid DeviceId"), "{invalid}");
}

#[test]
fn an_entry_with_a_part_that_this_build_does_not_know_is_not_read_without_it() {
    let (any, at) = ((0,), LogTime::new(1));
    let newer = encode(&(at, [(); 0], "a new field"));
    decode::<Batch>(newer.clone()).expect("a lenient decoder skips the field");
    decode_exact::<Batch>(newer).expect_err("the field is unknown");
    // minicbor reads an unknown variant of an optional field as `None`.
    decode_exact::<Update>(encode(&(any, 1))).expect("the device is disabled");
    decode_exact::<Update>(encode(&(any, 2))).expect_err("there is no such status");
}

#[test]
fn endless_nesting_is_an_error_and_no_stack_overflow() {
    decode::<Value>(vec![0x81; 1_000_000].into()).expect_err("arrays in arrays");
    let metadata = [0x83, 0, 0, 0xa1, 0x60].repeat(200_000);
    decode::<Metadata>(metadata.into()).expect_err("members in members");
}

/// A patch with so many nested objects below the root.
pub(super) fn nested(levels: usize) -> Object {
    let of = |value| Object::from([("n".to_owned(), value)]);
    let value = (0..levels).fold(Value::Bool(true), |value, _| Value::Object(of(value)));
    of(value)
}

pub(super) fn patch_batch(desired: Object) -> Batch {
    let device: DeviceId = "pump".parse().expect("a legal id");
    let change = DeviceChange::UpdateTwin(UpdateTwin {
        if_match: Condition::Any,
        expected_desired: None,
        mode: TwinUpdate::Merge,
        tags: None,
        desired: Some(desired),
    });
    Batch { at: LogTime::new(1), changes: vec![Change::Device(device, change)] }
}

#[test]
fn a_patch_as_deep_as_a_twin_may_be_survives() {
    let batch = patch_batch(nested(10));
    assert_eq!(decode_exact(encode(&batch)), Ok(batch));
}

#[test]
fn no_patch_is_too_deep_for_the_log_and_apply_refuses_it_as_it_would_have() {
    for levels in [11, 12, 126] {
        let given = nested(levels);
        let mut batch: Batch =
            decode_exact(encode(&patch_batch(given.clone()))).expect("it would stop every replica");
        let Some(Change::Device(_, DeviceChange::UpdateTwin(UpdateTwin { desired, .. }))) =
            batch.changes.pop()
        else {
            panic!("one update went in")
        };
        assert!(check_content(&given).is_err());
        assert_eq!(check_content(&desired.expect("it was given")), check_content(&given));
    }
}

#[test]
fn telemetry_is_decoded_without_a_copy() {
    let device: DeviceId = "pump".parse().expect("a legal id");
    let change = DeviceChange::Telemetry(Telemetry {
        sender: Sender::Session(SessionEpoch::new(1)),
        messages: vec![Message(Bytes::from(vec![7; 100]))],
    });
    let batch = Batch { at: LogTime::new(1), changes: vec![Change::Device(device, change)] };
    let bytes = encode(&batch);
    let stored = bytes.as_ptr_range();
    let mut batch: Batch = decode_exact(bytes).expect("encoded above");
    let Some(Change::Device(_, DeviceChange::Telemetry(Telemetry { messages, .. }))) =
        batch.changes.pop()
    else {
        panic!("telemetry went in")
    };
    assert!(stored.contains(&messages[0].0.as_ptr()));
}

#[test]
fn the_messages_of_a_chunk_have_the_offsets_that_they_were_given() {
    let run = |device: &str, epoch, bodies: &[&'static [u8]]| record::Run {
        device: device.to_owned(),
        generation: 3,
        epoch,
        authentication: record::AuthenticationKind::Sas.into(),
        messages: bodies.iter().map(|body| Bytes::from_static(body)).collect(),
        removed: 0,
        source: record::Source::Telemetry.into(),
    };
    let event =
        record::Run { source: record::Source::Connections.into(), ..run("a", 5, &[b"event"]) };
    let removed = record::Run { removed: 7, ..record::Run::default() };
    let runs = vec![run("a", 5, &[b"1", b"2"]), removed, event, run("b", 0, &[b"3"])];
    let shard = ShardId::new(0, ShardCount::new(1).expect("legal")).expect("legal");
    let chunk = record::Chunk { first_offset: 40, at_ms: 9, runs, segment: None };
    assert_eq!(super::removed(&chunk), [Offset::new(42)..Offset::new(49)]);
    let read = |sources| {
        let read: Result<Vec<_>, _> = messages(shard, chunk.clone(), sources).collect();
        read.expect("legal ids")
    };
    let offsets = |sources| -> Vec<u64> {
        read(sources).iter().map(|message| message.offset.get()).collect()
    };
    assert_eq!(offsets(Sources::TELEMETRY), [40, 41, 50]);
    assert_eq!(offsets(Sources::EVENTS), [49]);
    assert_eq!(offsets(Sources::ALL), [40, 41, 49, 50]);
    let read = read(Sources::TELEMETRY);
    let last = &read[2];
    assert_eq!((last.device.as_str(), last.epoch), ("b", None));
    assert_eq!((last.at, last.generation), (LogTime::new(9), GenerationId::new(3)));
    assert_eq!(last.message, Message(Bytes::from_static(b"3")));
}
