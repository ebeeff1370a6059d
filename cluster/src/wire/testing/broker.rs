//! Generators of the broker's changes and records.

use drover_core::broker::{
    Account, Entry, Login, NamedPart, Outbox, OwnTopics, RelayBatch, RelayNumber, Relays, Retain,
    Retained, SessionState, Terms, Ticket, Timer, TopicRecord, Usage,
};
use drover_core::change::{DeviceChange, StreamChange};
use drover_core::ids::{
    Etag, GenerationId, LogTime, NodeId, Offset, SessionEpoch, ShardCount, ShardId, TruncationCount,
};
use drover_core::message::Source;
use drover_core::operations::{
    ChildPart, Connect, CreateChild, HubRequest, Interrupt, Join, JoinChild, Leave, Once, Publish,
    RevokeLogin, RunSessionTimer,
};
use drover_core::shard::packed_patch::PackedPatch;
use drover_core::shard_operations::{
    EraseItems, PutHint, Relay, RunTimers, SaveShare, ShareRecord, TrimOutboxes,
};
use proptest::collection::{btree_map, vec};
use proptest::option;
use proptest::prelude::*;

use super::mailbox::new_command;
use super::{create, device_id, message, object, sender};

pub(super) fn shards() -> ShardCount {
    ShardCount::new(16).expect("a legal count")
}

fn shard() -> impl Strategy<Value = ShardId> {
    prop::sample::select(shards().shards().collect::<Vec<_>>())
}

fn number() -> impl Strategy<Value = RelayNumber> {
    any::<u64>().prop_map(RelayNumber::new)
}

fn time() -> impl Strategy<Value = Option<LogTime>> {
    option::of(any::<u64>().prop_map(LogTime::new))
}

fn account() -> impl Strategy<Value = Account> {
    (".{0,4}", any::<bool>()).prop_map(|(name, is_large)| Account { name, is_large })
}

fn login(seed: u64) -> Login {
    Login { origin: Etag::new(seed / 3), etag: Etag::new(seed / 2), digest: !seed }
}

pub(super) fn topics(seed: u64) -> Option<OwnTopics> {
    seed.is_multiple_of(5).then(|| OwnTopics::of_templates(["z/{device}/#"], "a b"))
}

fn posts() -> BoxedStrategy<Vec<TopicRecord>> {
    let retain = (".{0,4}", time(), any::<bool>(), option::of(".{0,4}"));
    let retain = retain.prop_map(|(topic, expires, is_empty, replaces)| Retain {
        topic,
        expires,
        is_empty,
        replaces,
    });
    let post = (option::of(device_id()), message(), option::of(retain));
    vec(post.prop_map(|(key, message, retain)| TopicRecord { key, message, retain }), 0..2).boxed()
}

fn relay_batch() -> impl Strategy<Value = RelayBatch> {
    let named = option::of(named_part().prop_map(Box::new));
    (device_id(), account(), posts(), option::of(super::actions::remote()), named).prop_map(
        |(key, account, posts, action, named)| RelayBatch { key, account, posts, action, named },
    )
}

fn named_part() -> BoxedStrategy<NamedPart> {
    let generation = any::<u64>().prop_map(GenerationId::new);
    (device_id(), generation, vec(message(), 0..2), patches())
        .prop_map(|(device, generation, messages, reported)| NamedPart {
            device,
            generation,
            messages,
            reported,
            topics: topics(generation.get()),
        })
        .boxed()
}

fn once() -> BoxedStrategy<DeviceChange> {
    let parts = (device_id(), any::<[u64; 3]>(), new_command());
    let once = parts.prop_map(|(session, [epoch, token, keep_ms], command)| {
        let (epoch, open) = (SessionEpoch::new(epoch), vec![token]);
        let ticket = Ticket { session, epoch, token, open, keep_ms };
        let request = HubRequest::Command(Box::new(command));
        DeviceChange::from(Box::new(Once { ticket, request }))
    });
    once.boxed()
}

fn join() -> impl Strategy<Value = Box<Join>> {
    let join = (posts(), any::<(u32, u32, bool, Option<u64>)>(), option::of(".{0,4}"));
    join.prop_map(|(will, terms, device_type)| {
        let (will_delay_s, expiry_s, is_gateway, seed) = terms;
        let login = seed.map(login);
        let (credentials, clean_session) = (Etag::new(1), true);
        Box::new(Join {
            connect: Connect {
                credentials,
                clean_session,
                node: None,
                model_id: None,
                will: None,
                lost_at: None,
                boots: None,
                known_epoch: None,
            },
            terms: Terms {
                will,
                will_delay_s,
                expiry_s,
                is_gateway,
                login,
                device_type,
                is_isolated: !is_gateway,
                topics: seed.and_then(topics),
            },
            shards: shards(),
        })
    })
}

pub(super) fn change() -> BoxedStrategy<DeviceChange> {
    let entry = (".{0,4}", option::of(message()));
    let entry = entry.prop_map(|(name, value)| Entry::new(name.into(), value.map(|it| it.0)));
    let child = (device_id(), sender(), vec(message(), 0..2), patches());
    let child = child.prop_map(|(child, sender, messages, reported)| ChildPart {
        child,
        sender,
        messages,
        reported,
    });
    let parts = (option::of(vec(child, 1..2)), option::of(vec(named_part(), 1..2))).boxed();
    prop_oneof![
        (sender(), posts(), patches(), vec(entry, 0..2), parts).prop_map(
            |(sender, posts, reported, entries, (children, named))| {
                let failed_saves = named.as_ref().map(|parts| parts.len() as u32);
                Publish {
                    sender,
                    shards: shards(),
                    posts,
                    reported,
                    entries,
                    children,
                    named,
                    failed_saves,
                }
                .into()
            }
        ),
        once(),
        relay_batch().prop_map(DeviceChange::from),
        join().prop_map(DeviceChange::from),
        any::<(u64, u64)>().prop_map(|(epoch, node)| {
            JoinChild { gateway: SessionEpoch::new(epoch), node: NodeId::from_u64(node) }.into()
        }),
        any::<(u64, bool, Option<u32>)>().prop_map(|(epoch, publish_will, expiry_s)| {
            Leave { epoch: SessionEpoch::new(epoch), publish_will, expiry_s }.into()
        }),
        Just(DeviceChange::from(RunSessionTimer)),
        any::<u64>().prop_map(|epoch| DeviceChange::from(Interrupt {
            epoch: SessionEpoch::new(epoch),
            survived: Some(LogTime::new(epoch))
        })),
        any::<(u64, bool)>().prop_map(|(seed, is_deleted)| {
            DeviceChange::from(RevokeLogin { login: login(seed), is_deleted })
        }),
        (sender(), create()).prop_map(|(gateway, create)| {
            DeviceChange::from(Box::new(CreateChild { gateway, create }))
        }),
    ]
    .boxed()
}

fn patches() -> impl Strategy<Value = Vec<PackedPatch>> {
    vec(object().prop_map(|patch| PackedPatch::new(&patch)), 0..2)
}

pub(super) fn stream_change() -> BoxedStrategy<StreamChange> {
    let timers = (device_id(), ".{0,4}");
    let timers = timers.prop_map(|(id, topic)| {
        vec![Timer::Receipts(id.clone()), Timer::Session(id), Timer::Retained(topic)]
    });
    let share = prop_oneof![
        any::<Option<u64>>().prop_map(|next| ShareRecord::Cursor(next.map(Offset::new))),
        (".{0,4}", time()).prop_map(|(member, until)| ShareRecord::Member(member, until)),
    ];
    prop_oneof![
        (".{0,4}", share).prop_map(|(group, record)| SaveShare { group, record }.into()),
        (shard(), vec((number(), relay_batch()), 0..2)).prop_map(|(from, relay_batches)| Relay {
            from,
            relay_batches
        }
        .into()),
        btree_map(shard(), number(), 0..3).prop_map(|through| TrimOutboxes { through }.into()),
        (device_id(), any::<u64>(), message()).prop_map(|(key, seed, message)| {
            StreamChange::from(Box::new(EraseItems {
                items: [(Offset::new(seed / 2), seed / 3)].into(),
                rests: vec![message.clone()],
                retained: vec![("a".to_owned(), Offset::new(seed), Some(message))],
                child: Some(key.clone()),
                ..EraseItems::new(TruncationCount::new(seed), &key, Source::Telemetry)
            }))
        }),
        timers.prop_map(|timers| RunTimers { timers }.into()),
        (any::<[u8; 32]>(), option::of(device_id())).prop_map(|(hash, device)| PutHint {
            hash,
            device
        }
        .into()),
    ]
    .boxed()
}

pub(super) fn session(seed: u64) -> Option<SessionState> {
    let (expiry_s, will_delay_s) = (seed as u32, Some((seed >> 32) as u32));
    let login = seed.is_multiple_of(4).then(|| login(seed));
    let session = SessionState {
        shards: shards(),
        expiry_s,
        will_delay_s,
        is_gateway: true,
        login,
        postponed: login.map(|_| LogTime::new(seed)),
        failed_saves: login.map(|_| expiry_s / 2),
    };
    seed.is_multiple_of(2).then_some(session)
}

pub(super) fn relays(seed: u64) -> Option<Relays> {
    let [last, trimmed] = [seed, seed / 2].map(RelayNumber::new);
    let outboxes = [(ShardId::FIRST, Outbox { last, trimmed, bytes: seed / 3 })].into();
    seed.is_multiple_of(2).then(|| Relays { outboxes, received: [(ShardId::FIRST, last)].into() })
}

/// A retained message, and the usage of its account.
pub(crate) fn retained() -> impl Strategy<Value = (Retained, Usage)> {
    (device_id(), any::<u64>(), account(), time(), message()).prop_map(
        |(key, offset, account, expires, message)| {
            let usage = Usage { count: 1, bytes: message.bytes() };
            (Retained { key, offset: Offset::new(offset), account, expires, message }, usage)
        },
    )
}
