//! Messages and connections: where posts go, what a gateway may do for its children, and what a session keeps.

use super::*;
use crate::broker::{
    BrokerRecords, BrokerWrite, Claim, OwnTopics, Receipts, Retain, Retained, Terms, Ticket,
};
use crate::device::{Channel, Qos};
use crate::ids::{CommandSequence, NodeId, ShardId};
use crate::mailbox::{FinalStatus, Remark};

fn post(key: Option<&str>, text: &'static str) -> TopicRecord {
    TopicRecord { key: key.map(id), message: Message(text.into()), retain: None }
}

fn join(will: Vec<TopicRecord>) -> Box<Join> {
    let terms = Terms { will, will_delay_s: 5, expiry_s: 60, ..Terms::default() };
    Box::new(Join { connect: connect(), terms, shards: shards(16) })
}

/// The device `a` with a session.
fn joined() -> Shard {
    let mut shard = Shard::with(&["a"]);
    shard.accept("a", join(Vec::new()));
    shard
}

fn home(key: &str) -> ShardId {
    ShardId::of(&id(key), shards(16))
}

#[test]
fn consecutive_posts_of_a_key_go_to_its_home_in_one_relay_batch() {
    let mut shard = joined();
    let posts =
        vec![post(None, "own"), post(Some("b"), "1"), post(Some("b"), "2"), post(Some("a"), "3")];
    let first = shard.stream.next;
    let applied = shard.accept("a", publish(posts));
    let number = shard.stream.relays().outboxes[&home("b")].last;
    let relay_batches = [(home("b"), number)].into();
    assert_eq!(
        applied.outcome,
        Ok(Published { first, relay_batches, refusing: Vec::new() }.into())
    );
    assert_eq!(applied.appended, [Item::Telemetry(Message("own".into()))]);
    let remote = RelayBatch { posts: vec![post(None, "1"), post(None, "2")], ..relay_batch("b") };
    assert_eq!(applied.broker, [BrokerWrite::RelayBatch(home("b"), number, remote)]);
    let local = RelayBatch { posts: vec![post(None, "3")], ..relay_batch("a") };
    assert_eq!(applied.follows, [(id("a"), local.into())]);
}

#[test]
fn a_retained_post_claims_its_size_at_its_home_and_an_empty_one_deletes() {
    let retained = |key, topic: &str, is_empty| {
        let retain = Retain { topic: topic.to_owned(), expires: None, is_empty, replaces: None };
        TopicRecord { retain: Some(retain), ..post(key, "on") }
    };
    let change = publish(vec![
        retained(None, "a/x", true),
        retained(None, "a/y", false),
        retained(Some("b"), "b/z", false),
    ]);
    let claim = |topic: &str, bytes| Claim { topic: topic.to_owned(), bytes };
    let own = vec![claim("a/x", None), claim("a/y", Some(2))];
    let claims = [(home("a"), own), (home("b"), vec![claim("b/z", Some(2))])];
    assert_eq!(change.claims(&id("a")), claims.into());

    let mut shard = joined();
    let (offset, account, message) =
        (shard.stream.next.next(), relay_batch("a").account, Message("on".into()));
    let kept = Some(Retained { key: id("a"), offset, account, expires: None, message });
    let writes =
        [("a/x", None), ("a/y", kept)].map(|(topic, it)| BrokerWrite::Retain(topic.to_owned(), it));
    assert_eq!(shard.accept("a", change).broker[..2], writes);
}

#[test]
fn a_checkpoint_is_refused_after_a_later_one() {
    let mut shard = joined();
    for (count, is_accepted, known) in
        [(0, true, None), (2, true, Some(2)), (2, true, Some(2)), (1, false, Some(2))]
    {
        let refusal =
            shard.refusal("a", Publish { failed_saves: Some(count), ..publish(Vec::new()) });
        assert_eq!(refusal, (!is_accepted).then_some(Refusal::DuplicateRequest));
        assert_eq!(shard.device("a").presence.session.and_then(|it| it.failed_saves), known);
    }
}

#[test]
fn a_gateway_stores_the_parts_of_its_children_only_if_all_accept_them() {
    let mut shard = joined();
    shard.accept("a~x", create());
    let (sender, messages) = (Sender::Request(ETAG), vec![Message("on".into())]);
    let part = ChildPart { child: id("a~x"), sender, messages, reported: Vec::new() };
    let child = shard.device("a~x").clone();
    assert!(part.is_accepted(&id("a"), Some(&child)));
    assert!(!part.is_accepted(&id("b"), Some(&child)) && !part.is_accepted(&id("a"), None));

    let change = Publish { children: Some(vec![part]), ..publish(Vec::new()) };
    let of_child = Publish { sender, ..publish(vec![post(None, "on")]) };
    assert_eq!(shard.accept("a", change.clone()).follows, [(id("a~x"), of_child.into())]);
    let refusing = vec![id("a~x")];
    shard.records("a").broker =
        Some(Box::new(BrokerRecords { refusing, ..BrokerRecords::default() }));
    assert_eq!(shard.accept("a", change).follows, []);
}

#[test]
fn a_child_is_fenced_by_the_connection_of_its_gateway_and_does_not_leave_when_that_moves() {
    let mut shard = joined();
    let second = EPOCH.next();
    let create_child =
        |epoch| Box::new(CreateChild { gateway: Sender::Session(epoch), create: create() });
    let join_child = |gateway| JoinChild { gateway, node: NodeId::new(1, 0) };
    let has_left = |applied| events(&applied).any(|it| matches!(it, Event::Disconnected { .. }));
    let stale = |given, current| Some(Refusal::StaleSession { given, current });
    assert_eq!(shard.refusal("b~x", create_child(EPOCH)), Some(Refusal::not_found(&id("b"))));
    assert_eq!(shard.refusal("a~x", create_child(second)), stale(second, EPOCH));
    shard.accept("a~x", create_child(EPOCH));
    assert_eq!(shard.refusal("a~x", join_child(second)), stale(second, EPOCH));
    shard.accept("a~x", join_child(EPOCH));
    assert!(has_left(shard.accept("a~x", join_child(EPOCH))));

    let telemetry = Telemetry { sender: Sender::Session(second), messages: Vec::new() };
    shard.accept("a~x", telemetry.clone());
    shard.accept("a", join(Vec::new()));
    assert_eq!(shard.refusal("a~x", telemetry.clone()), stale(EPOCH, second));
    assert!(!has_left(shard.accept("a~x", join_child(second))));

    let end = Disconnect { epoch: second, will: None, is_lost: false }.into();
    assert!(!needs_gateway(&id("a~x"), &end) && !needs_gateway(&id("a~x"), &create().into()));
    assert!(!needs_gateway(&id("a"), &telemetry.into()));
}

#[test]
fn telemetry_of_a_known_connection_needs_no_record() {
    let mut shard = joined();
    let telemetry =
        Telemetry { sender: Sender::Session(EPOCH), messages: vec![Message("on".into())] };
    let request = Telemetry { sender: Sender::Request(ETAG), ..telemetry.clone() };
    assert!(telemetry.stays_accepted(&id("a")));
    assert!(!telemetry.stays_accepted(&id("a~x")) && !request.stays_accepted(&id("a")));
    let mut stream = shard.stream.clone();
    assert_eq!(telemetry.apply_accepted(&mut stream), shard.accept("a", telemetry));
    assert_eq!(stream, shard.stream);
}

#[test]
fn a_login_drops_stored_channels_and_writes_the_will_only_if_there_is_or_was_one() {
    let mut shard = Shard::with(&["a"]);
    shard.device("a").presence.subscriptions.insert(Channel::Commands, Qos::AtLeastOnce);
    for (has_will, is_written) in [(false, false), (true, true), (false, true), (false, false)] {
        let will = Vec::from_iter(has_will.then(|| post(None, "gone")));
        let applied = shard.accept("a", join(will.clone()));
        assert_eq!(applied.broker, Vec::from_iter(is_written.then_some(BrokerWrite::Will(will))));
        assert!(shard.device("a").presence.subscriptions.is_empty());
    }
    shard.accept("a", Leave { epoch: SessionEpoch::new(4), publish_will: false, expiry_s: None });
    assert_eq!(shard.device("a").presence.session.map(|it| it.postponed), Some(None));
}

#[test]
fn only_the_interruption_that_a_connection_has_survived_is_withdrawn() {
    let mut shard = joined();
    for (survived, mark) in [(None, Some(NOW)), (Some(EARLIEST), Some(NOW)), (Some(NOW), None)] {
        shard.accept("a", Interrupt { epoch: EPOCH, survived });
        assert_eq!(shard.device("a").presence.interrupted, mark);
    }
}

#[test]
fn a_reason_rejects_a_command_and_other_remarks_complete_it() {
    for (remark, ending) in [
        (Remark::Unconfirmed, FinalStatus::Completed),
        (Remark::Reason("busy".to_owned()), FinalStatus::Rejected),
    ] {
        let (mut shard, epoch, sequence) = (joined(), EPOCH, CommandSequence::new(1));
        let subscriptions = [(Channel::Commands, Qos::AtLeastOnce)].into();
        shard.accept("a", Subscribe { epoch, subscriptions });
        shard.accept("a", command());
        let applied = shard.accept("a", ConcludeCommand { epoch, sequence, remark });
        assert!(events(&applied).filter_map(Event::ending).eq([ending]));
    }
}

#[test]
fn a_request_of_a_back_end_is_committed_with_the_receipt_that_refuses_its_repeat() {
    let (mut shard, session) = (joined(), id("~ann~one"));
    let ticket =
        Ticket { session: session.clone(), epoch: EPOCH, token: 7, open: Vec::new(), keep_ms: 9 };
    let once = Box::new(Once { ticket, request: HubRequest::Command(command()) });
    assert_eq!(once.plain(), command().into());
    let receipts = Receipts { epoch: EPOCH, tokens: vec![7], expires: NOW.plus_ms(9) };
    let write = BrokerWrite::Receipts(session, receipts.clone());
    assert_eq!(shard.accept("a", once.clone()).broker, [write]);
    assert_eq!(shard.device("a").mailbox.waiting, 1);
    shard.records("a").broker =
        Some(Box::new(BrokerRecords { receipts, ..BrokerRecords::default() }));
    assert_eq!(shard.refusal("a", once), Some(Refusal::DuplicateRequest));
}

#[test]
fn a_deletion_names_the_topics_of_the_device_and_removes_its_commands_and_their_timer() {
    let mut shard = joined();
    shard.accept("a", command());
    let topics = Some(OwnTopics::of_templates(["{device}/#"], "a"));
    let applied = shard.accept("a", Delete { topics: topics.clone(), ..delete() });
    assert!(
        events(&applied).any(|it| matches!(it, Event::Deleted(twin) if twin.last_topics == topics))
    );
    let writes = applied.mailbox.expect("it had a command");
    assert_eq!(writes.forgotten, [(CommandSequence::new(1), command().id)].into());
    assert_eq!(writes.due_before, Some(NOW.plus_ms(9_000)));
}
