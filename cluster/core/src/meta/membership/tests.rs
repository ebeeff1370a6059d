//! Tests of joins, departures and moves, through the apply of the meta state.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::{
    Departure, JoinToken, Joining, MembershipChange, MembershipRefusal, PlannedMove, PrivateKey,
    Rotation, Signer,
};
use crate::ids::{LogTime, NodeId, ReplicaId, ShardCount, ShardId, StoreId};
use crate::level::FeatureLevel;
use crate::meta::{self, Member, Meta, MetaChange, MetaRefusal};
use crate::testing::cluster;

const NOW: LogTime = LogTime::new(1_000);

fn node(number: u32) -> NodeId {
    NodeId::new(number, 0)
}

fn change(state: &mut Option<Meta>, change: MembershipChange) -> Result<u64, MembershipRefusal> {
    change_at(state, change, NOW)
}

fn change_at(
    state: &mut Option<Meta>,
    change: MembershipChange,
    at: LogTime,
) -> Result<u64, MembershipRefusal> {
    let before = state.clone();
    meta::apply(state, &MetaChange::Membership(change), at).map_err(|refusal| {
        assert_eq!(*state, before, "a refusal changes nothing");
        let MetaRefusal::Membership(refusal) = refusal else { panic!("{refusal}") };
        refusal
    })
}

fn add_token(state: &mut Option<Meta>, id: &str) {
    let (digest, expires) = (Bytes::from_static(b"digest"), NOW.plus_ms(10));
    let token = JoinToken { digest, expires, used: None };
    change(state, MembershipChange::AddToken { id: id.to_owned(), token }).expect("there is room");
}

fn joining(token: &str, number: Option<u32>, key: &'static [u8]) -> MembershipChange {
    let peer_address = String::from_utf8_lossy(key).into_owned();
    let member = Member { peer_address, admin_address: String::new(), zone: String::new() };
    let key_digest = Bytes::from_static(key);
    let (token, supports) = (token.to_owned(), FeatureLevel::FIRST);
    let replaces = None;
    MembershipChange::Join(Joining { token, number, key_digest, member, supports, replaces })
}

fn first_shard(state: Option<&Meta>) -> ShardId {
    *state.expect("a cluster").placement.keys().next().expect("a shard")
}

fn of(state: Option<&Meta>) -> &Meta {
    state.expect("a cluster")
}

fn begin(state: &mut Option<Meta>, from: u32, to: u32) -> (ShardId, u64) {
    let shard = first_shard(state.as_ref());
    let planned = PlannedMove { shard, from: Some(node(from)), to: node(to) };
    let expected_version = of(state.as_ref()).version;
    let moves = vec![planned];
    change(state, MembershipChange::PlanMoves { expected_version, moves }).expect("it fits");
    (shard, of(state.as_ref()).membership.moves[&shard].id)
}

#[test]
fn a_survivor_is_all_of_the_cluster_and_no_lost_node_is_a_member_again() {
    let mut before = cluster(4);
    let level = FeatureLevel::LATEST;
    before.levels.supported = BTreeMap::from([1, 3].map(|number| (node(number), level)));
    let mut state = Some(before);
    begin(&mut state, 1, 4);
    change(&mut state, MembershipChange::Depart { node: node(2), departure: Departure::Drained })
        .expect("others are left");
    let refusal = MembershipRefusal::MemberNotFound { node: node(9) };
    let recover = |number| MembershipChange::Recover { survivor: node(number) };
    assert_eq!(change(&mut state, recover(9)), Err(refusal));
    change(&mut state, recover(3)).expect("it is a member");
    let meta = of(state.as_ref());
    assert_eq!(meta.members.keys().copied().collect::<Vec<_>>(), [node(3)]);
    assert!(meta.placement.values().all(|placed| *placed == [node(3)]), "{:?}", meta.placement);
    assert_eq!(meta.membership.removed, BTreeSet::from([1, 2, 4].map(node)));
    assert!(meta.membership.moves.is_empty() && meta.membership.departures.is_empty());
    assert_eq!(meta.replication_factor, 3, "replicas come back as nodes join");
    assert_eq!(meta.levels.supported, BTreeMap::from([(node(3), level)]));

    add_token(&mut state, "t");
    change(&mut state, joining("t", Some(1), b"one")).expect("the number is free");
    assert!(of(state.as_ref()).members.contains_key(&NodeId::new(1, 1)), "another member");
}

#[test]
fn the_records_of_a_node_go_with_it_and_the_groups_of_a_survivor_count() {
    let mut meta = cluster(4);
    let [first, last, beyond] =
        [0, 15, 16].map(|it| ShardId::new(it, ShardCount::DEFAULT).unwrap());
    meta.placement = BTreeMap::from([(first, [1, 2, 3].map(node).to_vec())]);
    meta.membership.retired = [1, 2, 4].map(|it| ((first, node(it)), 1)).into();
    meta.membership.stores = [1, 2, 4].map(|it| (node(it), StoreId::new(7))).into();
    let state = &mut Some(meta);
    let assert_known = |state: &Option<Meta>, numbers: &[u32]| {
        let known = &of(state.as_ref()).membership;
        assert!(known.retired.keys().map(|it| it.1.number()).eq(numbers.iter().copied()));
        assert!(known.stores.keys().map(|it| it.number()).eq(numbers.iter().copied()));
    };
    let (forget, departure) = (MembershipChange::Forget { node: node(4) }, Departure::Removed);
    change(state, forget.clone()).expect_err("it stays");
    change(state, MembershipChange::Depart { node: node(4), departure }).unwrap();
    change(state, forget).unwrap();
    assert_known(state, &[1, 2]);

    let regroup = |groups: &[(ShardId, u16)]| MembershipChange::Regroup {
        groups: groups.iter().copied().collect(),
    };
    change(state, regroup(&[(first, 0)])).expect_err("there are other members");
    change(state, MembershipChange::Recover { survivor: node(2) }).unwrap();
    assert_known(state, &[2]);
    change(state, regroup(&[(last, 0)])).expect_err("the first shard has no group");
    change(state, regroup(&[(first, 0), (beyond, 0)])).expect_err("there are 16 shards");
    change(state, regroup(&[(first, 0), (last, 2)])).unwrap();
    let meta = of(state.as_ref());
    assert_eq!(meta.placement, [first, last].map(|it| (it, vec![node(2)])).into());
    assert_eq!(meta.membership.retired, BTreeMap::from([((last, node(2)), 2)]));
}

#[test]
fn a_token_lets_one_node_in_once_and_the_same_node_again() {
    let mut state = Some(cluster(3));
    add_token(&mut state, "t");
    change(&mut state, joining("t", None, b"four:1")).expect("the token is fresh");
    assert!(of(state.as_ref()).members.contains_key(&node(4)), "the next number");
    let members = of(state.as_ref()).members.clone();
    change(&mut state, joining("t", None, b"four:1")).expect("its answer was lost");
    assert_eq!(of(state.as_ref()).members, members);
    let other = change(&mut state, joining("t", None, b"five:1"));
    assert_eq!(other, Err(MembershipRefusal::TokenUsed { node: node(4) }));
}

#[test]
fn an_expired_and_a_foreign_token_let_nobody_in() {
    let mut state = Some(cluster(3));
    add_token(&mut state, "t");
    let late = change_at(&mut state, joining("t", None, b"four:1"), NOW.plus_ms(10));
    assert_eq!(late, Err(MembershipRefusal::TokenExpired));
    let foreign = change(&mut state, joining("u", None, b"four:1"));
    assert_eq!(foreign, Err(MembershipRefusal::TokenUnknown));
}

#[test]
fn up_to_256_tokens_are_remembered_for_a_day_after_their_expiry() {
    let token = JoinToken { digest: Bytes::new(), expires: NOW, used: None };
    let mut meta = cluster(1);
    meta.membership.tokens = (0..255).map(|it| (it.to_string(), token.clone())).collect();
    let state = &mut Some(meta);
    let mut add = |id: &str, ms| {
        let add = MembershipChange::AddToken { id: id.to_owned(), token: token.clone() };
        change_at(state, add, NOW.plus_ms(ms)).map(|_| of(state.as_ref()).membership.tokens.len())
    };
    assert_eq!(add("last", 0), Ok(256));
    assert_eq!(add("more", 86_399_999), Err(MembershipRefusal::TooManyTokens { limit: 256 }));
    assert_eq!(add("more", 86_400_000), Ok(1));
}

#[test]
fn a_member_can_change_its_zone_and_its_addresses() {
    let state = &mut Some(cluster(3));
    let [zone, peer, admin] = ["north", "a:1", "a:2"].map(str::to_owned);
    let expected =
        Member { peer_address: peer.clone(), admin_address: admin.clone(), zone: zone.clone() };
    change(state, MembershipChange::SetZone { node: node(2), zone }).unwrap();
    change(state, MembershipChange::SetAddress { node: node(2), peer, admin }).unwrap();
    assert_eq!(of(state.as_ref()).members[&node(2)], expected);
}

#[test]
fn no_two_nodes_have_one_number_or_one_address() {
    let mut state = Some(cluster(3));
    add_token(&mut state, "t");
    let taken = change(&mut state, joining("t", Some(2), b"four:1"));
    assert_eq!(taken, Err(MembershipRefusal::NumberTaken { number: 2 }));
    assert_eq!(
        change(&mut state, joining("t", Some(0), b"four:1")),
        Err(MembershipRefusal::NumberTaken { number: 0 })
    );
    let address = "node-2:7070".to_owned();
    assert_eq!(
        change(&mut state, joining("t", None, b"node-2:7070")),
        Err(MembershipRefusal::AddressTaken { address })
    );
}

#[test]
fn a_node_that_joins_in_the_place_of_a_dead_one_removes_it() {
    let mut state = Some(cluster(3));
    add_token(&mut state, "t");
    let MembershipChange::Join(joining) = joining("t", None, b"node-2:7070") else {
        panic!("it joins")
    };
    let replaces = Some(node(2));
    change(&mut state, MembershipChange::Join(Joining { replaces, ..joining }))
        .expect("nothing else is there");
    let meta = of(state.as_ref());
    assert!(meta.members.contains_key(&node(4)) && meta.membership.is_leaving(node(2)));
}

#[test]
fn a_member_has_one_store_for_ever() {
    let mut state = Some(cluster(3));
    let bind =
        |number, store| MembershipChange::Bind { node: node(number), store: StoreId::new(store) };
    for store in [7, 8] {
        change(&mut state, bind(2, store)).expect("it is a member");
    }
    assert_eq!(of(state.as_ref()).membership.stores, BTreeMap::from([(node(2), StoreId::new(7))]));
    let not_found = MembershipRefusal::MemberNotFound { node: node(9) };
    assert_eq!(change(&mut state, bind(9, 7)), Err(not_found));
}

#[test]
fn a_node_that_was_removed_comes_back_as_another_generation() {
    let mut state = Some(cluster(4));
    for shard in of(state.as_ref()).placement.keys().copied().collect::<Vec<_>>() {
        let meta = state.as_mut().expect("a cluster");
        meta.placement.insert(shard, vec![node(1), node(2), node(3)]);
    }
    let departure = Departure::Removed;
    change(&mut state, MembershipChange::Depart { node: node(4), departure }).expect("3 stay");
    change(&mut state, MembershipChange::Forget { node: node(4) }).expect("it holds nothing");
    add_token(&mut state, "t");
    change(&mut state, joining("t", Some(4), b"four:1")).expect("the number is free");
    let members: Vec<NodeId> = of(state.as_ref()).members.keys().copied().collect();
    assert_eq!(members[3], NodeId::new(4, 1));
    add_token(&mut state, "u");
    change(&mut state, joining("u", None, b"five:1")).expect("the token is fresh");
    assert!(of(state.as_ref()).members.contains_key(&node(5)));
}

#[test]
fn a_removal_that_leaves_too_few_nodes_for_the_replicas_is_refused() {
    let mut state = Some(cluster(4));
    let departure = Departure::Removed;
    let remove = |number| MembershipChange::Depart { node: node(number), departure };
    change(&mut state, remove(1)).expect("three are left");
    let refusal = MembershipRefusal::TooFewMembers { left: 2, replicas: 3 };
    assert_eq!(change(&mut state, remove(2)), Err(refusal));
    assert_eq!(
        change(&mut state, remove(9)),
        Err(MembershipRefusal::MemberNotFound { node: node(9) })
    );
    assert_eq!(
        change(&mut state, MembershipChange::Forget { node: node(1) }),
        Err(MembershipRefusal::StillHolds { node: node(1) })
    );
}

#[test]
fn all_nodes_but_the_last_can_be_drained() {
    let state = &mut Some(cluster(3));
    let drain =
        |number| MembershipChange::Depart { node: node(number), departure: Departure::Drained };
    assert_eq!([1, 2, 3].map(|it| change(state, drain(it)).is_ok()), [true, true, false]);
    assert!(of(state.as_ref()).staying().eq([node(3)]));
}

/// Five nodes and one group, which is on these.
fn placed_on(numbers: &[u32]) -> Meta {
    let placed = numbers.iter().copied().map(node).collect();
    Meta { placement: BTreeMap::from([(ShardId::FIRST, placed)]), ..cluster(5) }
}

#[test]
fn a_move_leads_from_a_replica_to_another_member_and_waits_while_moves_are_paused() {
    let (shard, state) = (ShardId::FIRST, &mut Some(placed_on(&[1, 2, 3])));
    for (from, to) in [(Some(1), 9), (Some(1), 1), (None, 1), (Some(5), 4)] {
        let moves = vec![PlannedMove { shard, from: from.map(node), to: node(to) }];
        let planned = change(state, MembershipChange::PlanMoves { expected_version: 1, moves });
        assert_eq!(planned, Err(MembershipRefusal::NoSuchMove { shard }), "{from:?} to {to}");
    }
    let held = |state: &Option<Meta>| {
        let meta = of(state.as_ref());
        [4, 5].map(|it| (meta.holds_replicas(node(it)), meta.hosts(shard, node(it))))
    };
    change(state, MembershipChange::PauseMoves(true)).unwrap();
    begin(state, 1, 4);
    assert_eq!(held(state), [(true, false), (false, false)]);
    change(state, MembershipChange::SetReplicas(3)).unwrap();
    assert_eq!(held(state), [(false, false); 2], "the plan is dropped");
    let (_, id) = begin(state, 1, 4);
    change(state, MembershipChange::PauseMoves(false)).unwrap();
    assert_eq!(held(state), [(true, true), (false, false)]);
    change(state, MembershipChange::EndMove { shard, id: id + 1 }).expect_err("another move");
}

#[test]
fn only_a_present_replica_of_at_least_three_is_rebuilt_and_that_is_never_cancelled() {
    let rebuild = |shard, number| MembershipChange::Rebuild {
        shard: ShardId::new(shard, ShardCount::DEFAULT).unwrap(),
        replica: ReplicaId::first(node(number)),
    };
    change(&mut Some(placed_on(&[1, 2])), rebuild(0, 1)).expect_err("one would be left");
    let state = &mut Some(placed_on(&[1, 2, 3]));
    change(state, rebuild(0, 4)).expect_err("the node has no replica");
    change(state, rebuild(1, 1)).expect_err("no group begins there");
    change(state, rebuild(0, 1)).unwrap();
    change(state, MembershipChange::CancelMoves).unwrap();
    assert!(!of(state.as_ref()).membership.moves[&ShardId::FIRST].is_cancelled);
}

#[test]
fn a_removal_can_be_taken_back_as_long_as_the_node_is_a_member() {
    let mut state = Some(cluster(4));
    let departure = Departure::Removed;
    change(&mut state, MembershipChange::Depart { node: node(4), departure })
        .expect("three are left");
    change(&mut state, MembershipChange::Return { node: node(4) }).expect("it is a member");
    assert!(of(state.as_ref()).staying().any(|stays| stays == node(4)));
    change(&mut state, MembershipChange::Return { node: node(4) }).expect("a repeat is no error");
    change(&mut state, MembershipChange::Depart { node: node(4), departure })
        .expect("three are left");
    if let Some(meta) = &mut state {
        meta.placement.values_mut().for_each(|placed| placed.retain(|of| *of != node(4)));
    }
    change(&mut state, MembershipChange::Forget { node: node(4) }).expect("it holds nothing");
    let gone = Err(MembershipRefusal::MemberNotFound { node: node(4) });
    assert_eq!(change(&mut state, MembershipChange::Return { node: node(4) }), gone);
}

#[test]
fn a_move_replaces_a_replica_in_its_place_and_what_it_left_is_void() {
    let mut state = Some(cluster(4));
    let shard = first_shard(state.as_ref());
    let meta = state.as_mut().expect("a cluster");
    meta.placement.insert(shard, vec![node(1), node(2), node(3)]);
    let (shard, id) = begin(&mut state, 1, 4);
    let voters = of(state.as_ref()).voters(shard);
    assert_eq!(voters, BTreeSet::from([2, 3, 4].map(|n| ReplicaId::first(node(n)))));
    assert!(of(state.as_ref()).hosts(shard, node(1)) && of(state.as_ref()).hosts(shard, node(4)));
    change(&mut state, MembershipChange::EndMove { shard, id }).expect("it is under way");
    assert_eq!(of(state.as_ref()).placement[&shard], [node(4), node(2), node(3)]);
    assert_eq!(of(state.as_ref()).replica(shard, node(1)), ReplicaId::new(node(1), 1));
    let again = change(&mut state, MembershipChange::EndMove { shard, id });
    assert_eq!(again, Err(MembershipRefusal::NoSuchMove { shard }));
}

#[test]
fn a_cancelled_move_leaves_the_placement_and_what_it_had_copied_is_void() {
    let mut state = Some(cluster(4));
    let shard = first_shard(state.as_ref());
    let meta = state.as_mut().expect("a cluster");
    meta.placement.insert(shard, vec![node(1), node(2), node(3)]);
    let before = of(state.as_ref()).voters(shard);
    let (shard, id) = begin(&mut state, 1, 4);
    change(&mut state, MembershipChange::CancelMoves).expect("always");
    assert!(of(state.as_ref()).membership.is_paused);
    assert_eq!(of(state.as_ref()).voters(shard), before);
    let late = change(&mut state, MembershipChange::EndMove { shard, id });
    late.expect_err("its sender has given the target a vote");
    let id = of(state.as_ref()).membership.moves[&shard].id;
    change(&mut state, MembershipChange::EndMove { shard, id }).expect("it is under way");
    assert_eq!(of(state.as_ref()).placement[&shard], [node(1), node(2), node(3)]);
    assert_eq!(of(state.as_ref()).replica(shard, node(4)), ReplicaId::new(node(4), 1));
}

#[test]
fn one_damaged_replica_of_three_is_rebuilt_under_a_new_id_and_a_second_waits() {
    let mut state = Some(cluster(3));
    let shard = first_shard(state.as_ref());
    let rebuild = |number, incarnation| MembershipChange::Rebuild {
        shard,
        replica: ReplicaId::new(node(number), incarnation),
    };
    change(&mut state, rebuild(2, 0)).expect("two are left");
    let rebuilt = ReplicaId::new(node(2), 1);
    assert_eq!(
        of(state.as_ref()).voters(shard),
        BTreeSet::from([ReplicaId::first(node(1)), rebuilt, ReplicaId::first(node(3))])
    );
    let refusal = Err(MembershipRefusal::NoSuchMove { shard });
    assert_eq!(change(&mut state, rebuild(3, 0)), refusal, "its data may still be needed");
    let id = of(state.as_ref()).membership.moves[&shard].id;
    let placed = of(state.as_ref()).placement[&shard].clone();
    change(&mut state, MembershipChange::EndMove { shard, id }).expect("it is under way");
    assert_eq!(of(state.as_ref()).placement[&shard], placed);
    assert_eq!(of(state.as_ref()).replica(shard, node(2)), rebuilt);
    assert_eq!(change(&mut state, rebuild(2, 0)), refusal, "that one is gone already");
}

#[test]
fn a_replica_that_is_damaged_while_it_arrives_is_copied_again() {
    let shard = ShardId::FIRST;
    let rebuild = |replica| MembershipChange::Rebuild { shard, replica };
    let refusal = Err(MembershipRefusal::NoSuchMove { shard });
    let [first, second, third] = [0, 1, 2].map(|it| ReplicaId::new(node(4), it));
    let voters = BTreeSet::from([ReplicaId::first(node(2)), ReplicaId::first(node(3)), third]);
    let moving = &mut Some(placed_on(&[1, 2, 3]));
    begin(moving, 1, 4);
    change(moving, rebuild(first)).expect("the move brings it");
    let rebuilding = &mut Some(placed_on(&[4, 2, 3]));
    change(rebuilding, rebuild(first)).expect("it is placed");
    for state in [moving, rebuilding] {
        let id_of = |state: &Option<Meta>| of(state.as_ref()).membership.moves[&shard].id;
        let former = id_of(state);
        assert_eq!(change(state, rebuild(first)), refusal, "that one is gone already");
        change(state, rebuild(second)).expect("it arrives");
        assert_eq!(change(state, MembershipChange::EndMove { shard, id: former }), refusal);
        let id = id_of(state);
        change(state, MembershipChange::EndMove { shard, id }).expect("it is under way");
        assert_eq!(of(state.as_ref()).voters(shard), voters);
    }
}

#[test]
fn a_replica_for_which_its_move_does_not_wait_is_not_rebuilt() {
    let shard = ShardId::FIRST;
    let cancelled = &mut Some(placed_on(&[1, 2, 3]));
    begin(cancelled, 1, 4);
    change(cancelled, MembershipChange::CancelMoves).unwrap();
    let removing = &mut Some(placed_on(&[1, 2, 3, 4]));
    begin(removing, 1, 4);
    for state in [cancelled, removing] {
        let rebuild = MembershipChange::Rebuild { shard, replica: ReplicaId::first(node(4)) };
        assert_eq!(change(state, rebuild), Err(MembershipRefusal::NoSuchMove { shard }));
    }
}

#[test]
fn a_rebuild_replaces_a_move_that_has_not_begun() {
    let mut state = Some(cluster(4));
    let shard = first_shard(state.as_ref());
    let meta = state.as_mut().expect("a cluster");
    meta.placement.insert(shard, vec![node(1), node(2), node(3)]);
    meta.membership.is_paused = true;
    begin(&mut state, 1, 4);
    let replica = ReplicaId::first(node(1));
    change(&mut state, MembershipChange::Rebuild { shard, replica }).expect("nothing moves");
    assert_eq!(of(state.as_ref()).membership.moves[&shard].to, node(1));
}

#[test]
fn a_rotation_finishes_only_when_every_member_has_adopted_the_current_ca() {
    let [old, new] = ["old", "new"].map(Bytes::from);
    let signer = |it: &Bytes| Signer { certificate: it.clone(), key: PrivateKey(Bytes::new()) };
    let rotate = |from: &Bytes, to: &Bytes| {
        let (previous, cross, adopted) = (from.clone(), Bytes::new(), BTreeSet::new());
        MembershipChange::RotateCa(signer(to), Rotation { previous, cross, adopted })
    };
    let adopt = |number, it: &Bytes| MembershipChange::AdoptCa {
        node: node(number),
        certificate: it.clone(),
    };
    let state = &mut Some(cluster(3));
    change(state, MembershipChange::SetSigner(signer(&old))).expect("the first CA");
    let second = change(state, MembershipChange::SetSigner(signer(&new)));
    assert_eq!(second, Err(MembershipRefusal::SignerExists));
    assert_eq!(format!("{:?}", PrivateKey(new.clone())), "PrivateKey(…)");
    add_token(state, "early");
    change(state, rotate(&old, &new)).expect("no rotation yet");
    assert_eq!(change(state, rotate(&new, &old)), Err(MembershipRefusal::RotationInProgress));
    change(state, adopt(1, &old)).expect_err("a late report about another CA");
    for number in 1..=3 {
        let refusal = MembershipRefusal::CaNotAdopted { node: node(number) };
        assert_eq!(change(state, MembershipChange::FinishCaRotation), Err(refusal));
        change(state, adopt(number, &new)).expect("the current CA");
    }
    let restored = of(state.as_ref()).membership.clone().restored();
    assert!(restored.authorities().eq([&new, &old]));
    assert!(restored.rotation.is_some_and(|rotation| rotation.adopted.is_empty()));

    change(state, MembershipChange::FinishCaRotation).expect("all have adopted it");
    assert!(of(state.as_ref()).membership.authorities().eq([&new]));
    assert_eq!(change(state, joining("early", None, b"a")), Err(MembershipRefusal::TokenUnknown));
    change(state, rotate(&old, &old)).expect_err("a retired CA has signed the cross-certificate");
}
