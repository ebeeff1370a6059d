//! Tests of the broker's operations, with a shell that keeps only the will.

use std::collections::BTreeMap;

use super::*;
use crate::change::{DeviceChange, Done, Message, Outcome, Refusal, Sender, StreamChange};
use crate::device::{Authentication, Condition, DeviceSpec, Status};
use crate::document::Object;
use crate::ids::{DeviceId, Etag, GenerationId, LogTime, SessionEpoch, ShardCount, ShardId};
use crate::message::Item;
use crate::operations::{
    ActionRequest, Connect, Connected, Create, Delete, Disconnect, EndConnection, Interrupt, Join,
    Leave, Publish, RemoteAction, RevokeLogin, RunSessionTimer, SetHistoryCutoff, UpdateTwin,
};
use crate::shard::packed_patch::PackedPatch;
use crate::shard::{Records, Stream};
use crate::shard_operations::Relay;
use crate::testing::{apply_all, apply_stream, object, spec};

/// One identity in the only shard.
struct Shard {
    id: DeviceId,
    records: BTreeMap<DeviceId, Records>,
    stream: Stream,
    will: Vec<TopicRecord>,
    /// The messages that were appended, and the second of each.
    appended: Vec<(String, u64)>,
    epoch: SessionEpoch,
}

fn post(text: &str) -> TopicRecord {
    TopicRecord { key: None, message: Message(text.to_owned().into()), retain: None }
}

fn one_shard() -> ShardCount {
    ShardCount::new(1).expect("a legal count")
}

fn connect(clean_session: bool) -> Connect {
    Connect {
        credentials: Etag::new(1),
        clean_session,
        node: None,
        model_id: None,
        will: None,
        lost_at: None,
        boots: None,
        known_epoch: None,
    }
}

impl Shard {
    fn of(id: DeviceId) -> Self {
        let (records, stream, will, appended, epoch) = Default::default();
        let mut shard = Self { id, records, stream, will, appended, epoch };
        let created = shard.apply(0, Create { generation: GenerationId::new(1), spec: spec() });
        assert_eq!(created.is_err(), shard.id.is_client());
        shard
    }

    fn apply(&mut self, second: u64, change: impl Into<DeviceChange>) -> Outcome {
        let loaded = BrokerRecords { will: self.will.clone(), ..BrokerRecords::default() };
        self.records.entry(self.id.clone()).or_default().broker = Some(loaded.into());
        let at = LogTime::new(second * 1_000);
        let all = apply_all(&mut self.records, &mut self.stream, &self.id, &change.into(), at);
        for (_, applied) in &all {
            for write in &applied.broker {
                if let BrokerWrite::Will(will) = write {
                    self.will.clone_from(will);
                }
            }
            for item in &applied.appended {
                if let Item::Telemetry(message) | Item::Publication(message) = item {
                    self.appended.push((String::from_utf8_lossy(&message.0).into_owned(), second));
                }
            }
        }
        all[0].1.outcome.clone()
    }

    /// Returns whether the session was present.
    fn join(&mut self, second: u64, is_clean: bool, terms: Terms) -> bool {
        let join = Join { connect: connect(is_clean), terms, shards: one_shard() };
        let Ok(Done::Connected(Connected { epoch, session_present, .. })) =
            self.apply(second, Box::new(join))
        else {
            panic!("it was refused")
        };
        assert!(epoch > self.epoch);
        self.epoch = epoch;
        session_present
    }

    fn run_timer(&mut self, second: u64) -> Outcome {
        self.apply(second, RunSessionTimer)
    }

    fn lose(&mut self, second: u64) {
        let lost = Disconnect { epoch: self.epoch, will: None, is_lost: true };
        self.apply(second, lost).expect("it is live");
    }
}

type Story = fn(&mut Shard);

#[test]
fn a_will_is_published_once_after_its_delay_or_at_the_end_of_its_session() {
    let stories: [(u32, u32, Story, Option<u64>); 12] = [
        (0, 60, |shard| shard.lose(1), Some(1)),
        (5, 60, |shard| shard.lose(1), Some(6)),
        (30, 60, |shard| shard.lose(1), Some(41)),
        (50, 7, |shard| shard.lose(1), Some(8)),
        (0, 60, |shard| assert!(shard.join(1, false, Terms::default())), Some(1)),
        (5, 60, |shard| assert!(shard.join(1, false, Terms::default())), None),
        (5, 60, |shard| assert!(!shard.join(1, true, Terms::default())), Some(1)),
        (5, 0, |shard| assert!(!shard.join(1, false, Terms::default())), Some(1)),
        (0, 60, |shard| drop(shard.apply(1, EndConnection)), None),
        (0, 60, |shard| leave(shard, false, None), None),
        (5, 60, |shard| leave(shard, true, Some(2)), Some(3)),
        (
            5,
            60,
            |shard| {
                shard.lose(1);
                assert!(shard.join(1, false, Terms::default()));
            },
            None,
        ),
    ];
    for id in [topic::key_of("pump"), DeviceId::client("user", "one")] {
        for (number, (will_delay_s, expiry_s, story, expected)) in stories.into_iter().enumerate() {
            let mut shard = Shard::of(id.clone());
            let terms =
                Terms { will: vec![post("gone")], will_delay_s, expiry_s, ..Terms::default() };
            assert!(!shard.join(0, false, terms));
            story(&mut shard);
            for second in 1..80 {
                shard.run_timer(second).ok();
            }
            let expected = Vec::from_iter(expected.map(|second| ("gone".to_owned(), second)));
            assert_eq!(shard.appended, expected, "story {number} of {id}");
            assert!(!shard.join(80, false, Terms::default()), "story {number} has expired");
        }
    }
}

#[test]
fn an_outage_postpones_the_will_and_the_expiry_of_a_session() {
    for returns in [true, false] {
        let mut shard = Shard::of(topic::key_of("pump"));
        let will = vec![post("gone")];
        shard.join(0, false, Terms { will, will_delay_s: 3, expiry_s: 60, ..Terms::default() });
        shard.lose(1);
        shard.stream.expect_heartbeats();
        shard.run_timer(100).expect("it exists");
        let device = shard.records[&shard.id].device.as_ref().expect("it exists");
        assert_eq!(device.presence.session_due(), Some(LogTime::new(103_000)));
        shard.stream.outages.as_mut().expect("there was one").hear(LogTime::new(100_000));
        assert!(!returns || shard.join(102, false, Terms::default()));
        shard.run_timer(103).expect("it exists");
        assert_eq!(shard.appended, Vec::from_iter((!returns).then(|| ("gone".to_owned(), 103))));
    }
}

#[test]
fn a_login_that_waits_at_the_start_of_an_overload_cancels_a_will() {
    // Both delays end in second 31. The login arrives just before, and the lag is reported later.
    for (will_delay_s, lost, reported, joined) in [(30, 1, 40, 42), (5, 26, 30, 31)] {
        let mut shard = Shard::of(topic::key_of("pump"));
        let will = vec![post("gone")];
        shard.join(0, false, Terms { will, will_delay_s, expiry_s: 60, ..Terms::default() });
        shard.lose(lost);
        shard.run_timer(reported).expect("it exists");
        shard.stream.outages.get_or_insert_default().locked_out =
            Some(LogTime::new(reported * 1_000));
        assert!(shard.join(joined, false, Terms::default()));
        assert_eq!(shard.appended, [], "a delay of {will_delay_s} s");
    }
}

#[test]
fn an_interrupted_connection_has_a_will_only_if_its_client_stays_away() {
    for returns in [true, false] {
        let mut shard = Shard::of(DeviceId::client("user", "one"));
        shard.join(0, true, Terms { will: vec![post("gone")], ..Terms::default() });
        shard.apply(1, Interrupt { epoch: shard.epoch, survived: None }).expect("it is live");
        if returns {
            shard.join(2, true, Terms::default());
        }
        shard.lose(31);
        assert_eq!(shard.appended, Vec::from_iter((!returns).then(|| ("gone".to_owned(), 31))));
    }
}

fn leave(shard: &mut Shard, publish_will: bool, expiry_s: Option<u32>) {
    shard.apply(1, Leave { epoch: shard.epoch, publish_will, expiry_s }).expect("it is live");
}

fn login(origin: u64, digest: u64) -> Login {
    Login { origin: Etag::new(origin), etag: Etag::new(origin + digest), digest }
}

/// A session of `login(1, 1)` whose will is due in second 6, and for a login in second 16.
fn with_waiting_will(id: DeviceId) -> Shard {
    let (mut shard, login) = (Shard::of(id), Some(login(1, 1)));
    let will = vec![post("gone")];
    shard.join(0, false, Terms { will, will_delay_s: 5, expiry_s: 60, login, ..Terms::default() });
    shard.lose(1);
    shard
}

#[test]
fn a_changed_user_loses_its_wills_and_a_deleted_one_also_its_sessions() {
    let first = login(1, 1);
    for id in [topic::key_of("pump"), DeviceId::client("user", "one")] {
        for (revoked, new, has_will, is_present) in [
            (Some((first, false)), first, false, true),
            (Some((first, true)), first, false, false),
            (Some((login(1, 2), true)), first, true, true),
            (None, login(1, 2), false, true),
            (None, login(9, 1), false, false),
        ] {
            let mut shard = with_waiting_will(id.clone());
            if let Some((login, is_deleted)) = revoked {
                shard.apply(2, RevokeLogin { login, is_deleted }).expect("accepted");
            }
            let was_present = shard.join(16, false, Terms { login: Some(new), ..Terms::default() });
            let found = (!shard.appended.is_empty(), was_present);
            assert_eq!(found, (has_will, is_present), "{id}: {revoked:?}, then {new:?}");
        }
    }
}

#[test]
fn a_new_type_ends_the_will_and_the_connection_and_a_login_that_saw_the_former_one() {
    let tag = |shard: &mut Shard, tags| {
        shard.apply(16, UpdateTwin::merge(Some(object(tags)), None)).expect("accepted");
        shard.records[&shard.id].device.as_ref().expect("it exists").presence.live()
    };
    let of_type = |name: &str| Terms { device_type: Some(name.to_owned()), ..Terms::default() };
    let mut shard = with_waiting_will(topic::key_of("pump"));
    tag(&mut shard, "{deviceType:aws}");
    let late = Join { connect: connect(false), terms: of_type(""), shards: one_shard() };
    assert_eq!(shard.apply(16, Box::new(late)), Err(Refusal::CredentialsChanged));
    assert!(shard.join(16, false, of_type("aws")));
    assert_eq!(shard.appended, []);
    assert_eq!(tag(&mut shard, "{deviceType:aws,site:north}"), Some(shard.epoch));
    assert_eq!(tag(&mut shard, "{deviceType:null}"), None);
    shard.join(16, false, of_type(""));
    assert_eq!(tag(&mut shard, "{mqttIsolated:true}"), None);
    let late = Join { connect: connect(false), terms: of_type(""), shards: one_shard() };
    assert_eq!(shard.apply(16, Box::new(late)), Err(Refusal::CredentialsChanged));
    shard.apply(16, connect(false)).expect("accepted");
    assert!(tag(&mut shard, "{deviceType:aws}").is_some(), "Azure's dialect has no such rights");
}

#[test]
fn a_connection_in_azures_dialect_ends_the_session_of_the_broker() {
    let mut shard = Shard::of(topic::key_of("pump"));
    let terms =
        Terms { will: vec![post("gone")], will_delay_s: 9, expiry_s: 60, ..Terms::default() };
    shard.join(0, false, terms);
    shard.apply(1, connect(false)).expect("accepted");
    assert_eq!(shard.appended, [("gone".to_owned(), 1)]);
    assert!(!shard.join(2, false, Terms::default()));
}

#[test]
fn a_patch_that_is_refused_or_changes_nothing_does_not_stop_the_message() {
    let mut shard = Shard::of(topic::key_of("pump"));
    let publish = Publish {
        sender: Sender::Request(Etag::new(1)),
        shards: one_shard(),
        posts: vec![post("on")],
        reported: ["{a:1}", "{a:1}", "{$version:1}", "{b:null}"]
            .map(|it| PackedPatch::new(&object(it)))
            .into(),
        entries: Vec::new(),
        children: None,
        named: None,
        failed_saves: None,
    };
    shard.apply(1, publish).expect("accepted");
    let reported = &shard.records[&shard.id].twin.as_ref().expect("a twin").reported;
    assert_eq!((&reported.properties, reported.version.get()), (&object("{a:1}"), 2));
    assert_eq!(shard.appended, [("on".to_owned(), 1)]);
}

#[test]
fn only_the_enabled_device_that_a_topic_has_named_gets_its_telemetry() {
    let shared = || Authentication::Shared { user: "user".to_owned() };
    let topics = OwnTopics::of_templates(["z/{device}/t"], "pump");
    for (generation, status, authentication, is_stored) in [
        (1, Status::Enabled, shared(), true),
        (2, Status::Enabled, shared(), false),
        (1, Status::Disabled, shared(), false),
        (1, Status::Enabled, spec().authentication, false),
    ] {
        let (mut shard, device) =
            (Shard::of(DeviceId::client("user", "one")), topic::key_of("pump"));
        let create = Create {
            generation: GenerationId::new(generation),
            spec: DeviceSpec { status, authentication, ..spec() },
        };
        apply_all(&mut shard.records, &mut shard.stream, &device, &create.into(), LogTime::new(0));
        shard.join(0, true, Terms::default());
        let part = NamedPart {
            device: device.clone(),
            generation: GenerationId::new(1),
            messages: vec![post("reading").message],
            reported: vec![PackedPatch::new(&object("{a:1}"))],
            topics: Some(topics.clone()),
        };
        let publish = Publish {
            sender: Sender::Session(shard.epoch),
            shards: one_shard(),
            posts: vec![TopicRecord { key: Some(device.clone()), ..post("publication") }],
            reported: Vec::new(),
            entries: Vec::new(),
            children: None,
            named: Some(vec![part]),
            failed_saves: None,
        };
        shard.apply(1, publish).expect("accepted");
        assert_eq!(shard.appended.len(), 1 + usize::from(is_stored));
        let twin = shard.records[&device].twin.as_ref().expect("a twin");
        assert_eq!(twin.reported.properties == object("{a:1}"), is_stored);
        let presence = &shard.records[&device].device.as_ref().expect("a device").presence;
        assert_eq!(presence.topics.as_ref(), is_stored.then_some(&topics));
    }
}

#[test]
fn a_deletion_and_a_history_cutoff_drop_the_topics_of_present_and_former_types() {
    let of = |template: &str| OwnTopics::of_templates([template], "pump");
    let all = ["pump/t", "pump/x", "tele/pump/t", "z/pump/t"];
    let (generic, tele, narrow) = ("{device}/#", "tele/{device}/#", "{device}/t");
    // The types of the device's logins, and its type at the end.
    for (logins, present, is_isolated, expected) in [
        (&[][..], None, false, &[][..]),
        (&[], Some(generic), false, &["pump/t", "pump/x"]),
        (&[], Some(tele), false, &["tele/pump/t"]),
        (&[tele], None, false, &["tele/pump/t"]),
        (&[narrow], Some(narrow), false, &["pump/t"]),
        (&[narrow, tele], Some("z/{device}/t"), false, &["pump/t", "tele/pump/t", "z/pump/t"]),
        (&[generic], Some(generic), true, &[]),
    ] {
        let (if_match, topics) = (Condition::Any, present.map(of));
        let delete = Delete { topics: topics.clone(), ..Delete::new(if_match) };
        let clean =
            SetHistoryCutoff { if_match, tags: Object::new(), children: Vec::new(), topics };
        for change in [DeviceChange::from(delete), DeviceChange::from(clean)] {
            let mut shard = Shard::of(topic::key_of("pump"));
            shard.join(0, true, Terms::default());
            for template in logins {
                shard.join(0, true, Terms { topics: Some(of(template)), ..Terms::default() });
            }
            if is_isolated {
                let mut tags = Object::new();
                isolation::set(&mut tags);
                shard.apply(0, UpdateTwin::merge(Some(tags), None)).expect("isolated");
            }
            let Shard { id, records, stream, .. } = &mut shard;
            let applied = apply_all(records, stream, id, &change, LogTime::new(1));
            let is_dropped = |topic: &&str| {
                let mut writes = applied[0].1.broker.iter();
                writes.any(|it| matches!(it, BrokerWrite::DropRetained(own) if own.has(topic)))
            };
            let found: Vec<_> = all.into_iter().filter(is_dropped).collect();
            assert_eq!(found, expected, "{logins:?}, then {change:?}");
        }
    }
}

#[test]
fn a_home_drops_repeats_but_not_the_relay_batches_of_a_sender_that_was_restored() {
    let key = topic::key_of("all");
    let relay_batch = RelayBatch {
        account: Account::of(&key, false),
        key,
        posts: vec![post("a")],
        action: None,
        named: None,
    };
    let (mut sender, mut home) = (Relays::default(), Stream::default());
    let mut backup = sender.clone();
    let issue =
        |relays: &mut Relays, ms| relays.issue(ShardId::FIRST, &relay_batch, LogTime::new(ms));
    let [first, second, third] = [5, 5, 4].map(|ms| issue(&mut sender, ms));
    let mut appended = |numbers: &[RelayNumber]| {
        let relay_batches = numbers.iter().map(|number| (*number, relay_batch.clone())).collect();
        let relay = StreamChange::from(Relay { from: ShardId::FIRST, relay_batches });
        apply_stream(&mut home, &relay).0.follows.len()
    };
    assert_eq!(appended(&[first, second]), 2);
    assert_eq!(appended(&[first, second, third]), 1);
    assert_eq!(appended(&[first]), 0);
    assert_eq!(appended(&[issue(&mut backup, 6)]), 1);
}

#[test]
fn a_full_account_can_replace_and_delete_but_not_grow() {
    let account = Account::of(&topic::key_of("pump"), false);
    let check = |claims: &[(&str, Option<u64>)]| {
        let usage = Usage { count: 1_000, bytes: 4 << 20 };
        let holdings = Holdings { usage, sizes: [("own".to_owned(), 10)].into() };
        let claim = |&(topic, bytes): &(&str, _)| Claim { topic: topic.to_owned(), bytes };
        holdings.check(&account, &claims.iter().map(claim).collect::<Vec<_>>())
    };
    let refused = Err(Refusal::RetainedQuota { limit: 1_000, limit_bytes: 4 << 20 });
    assert_eq!(check(&[("own", Some(10)), ("own", None), ("new", Some(10))]), Ok(()));
    assert_eq!(check(&[("own", Some(11))]), refused);
    assert_eq!(check(&[("own", Some(1)), ("new", Some(1))]), refused);
}

#[test]
fn gateways_children_and_back_ends_have_the_large_quota() {
    let (pump, before) = (topic::key_of("pump"), Usage::default());
    let (child, client) = (pump.child("a").expect("legal"), DeviceId::client("user", "one"));
    for (sender, is_gateway) in [(&pump, true), (&child, false), (&client, false)] {
        let account = Account::of(sender, is_gateway);
        let fits = |count, bytes| Usage { count, bytes }.check_growth(before, &account).is_ok();
        assert!(fits(50_000, 67_108_864) && !fits(50_001, 0) && !fits(0, 67_108_865), "{sender}");
    }
    assert_eq!(Usage { count: 5, bytes: 9 }.replaced(None, Some(3)), Usage { count: 6, bytes: 12 });
}

#[test]
fn a_post_has_a_key_unless_it_is_telemetry_and_a_claim_if_it_is_retained() {
    let (pump, client) = (topic::key_of("pump"), DeviceId::client("user", "one"));
    let keys = [&pump, &client].map(|sender| post("on").key_for(sender));
    assert_eq!(keys, [None, Some(DeviceId::unowned("user"))]);
    assert_eq!(TopicRecord { key: Some(pump.clone()), ..post("on") }.key_for(&client), Some(pump));
    for (is_empty, bytes) in [(false, Some(2)), (true, None)] {
        let retain =
            Some(Retain { topic: "a".to_owned(), expires: None, is_empty, replaces: None });
        assert_eq!(
            TopicRecord { retain, ..post("on") }.claim(),
            Some(Claim { topic: "a".to_owned(), bytes })
        );
    }
}

#[test]
fn an_outbox_counts_all_parts_of_its_relay_batches_and_is_full_at_64_mib() {
    let (key, home) = (topic::key_of("pump"), ShardId::FIRST);
    let named = NamedPart {
        device: key.clone(),
        generation: GenerationId::new(1),
        messages: vec![post("off").message],
        reported: vec![PackedPatch::new(&object("{a:1}"))],
        topics: Some(OwnTopics::of_templates(["{device}/#"], "pump")),
    };
    let expected = (2 + 64) + (3 + 64) + 6 + named.reported[0].bytes() + 512;
    let action = RemoteAction {
        rule: "warm".to_owned(),
        origin: Etag::new(1),
        sender: key.clone(),
        shards: one_shard(),
        request: ActionRequest::Release,
        is_outside: false,
        checked_start: None,
    };
    let (account, posts) = (Account::of(&key, false), vec![post("on")]);
    let relay_batch =
        RelayBatch { key, account, posts, action: Some(action.into()), named: Some(named.into()) };
    let mut relays = Relays::default();
    let numbers =
        [2, 2, u64::MAX].map(|ms| relays.issue(home, &relay_batch, LogTime::new(ms)).get());
    assert_eq!(numbers, [131_072, 131_073, (1 << 63) - 1]);
    assert_eq!(relays.outboxes[&home].bytes, 3 * expected);
    relays.outboxes.insert(home, Outbox { bytes: 67_108_864, ..Outbox::default() });
    assert_eq!(relays.check_room(home), Err(Refusal::OutboxFull { home }));
    relays.release(home, 1);
    assert_eq!(relays.check_room(home), Ok(()));
}
