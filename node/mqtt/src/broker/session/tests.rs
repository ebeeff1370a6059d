//! Tests of the broker's session, with a clock and a cluster that the test plays.

use super::*;
use crate::packets::Properties;

const OK: Reason = Reason::SUCCESS;

struct Client {
    session: Session,
    now: Now,
}

fn connect(version: Version) -> Connect {
    Connect {
        version,
        is_bridge: false,
        client_id: "d".into(),
        user: None,
        password: None,
        clean_start: false,
        keep_alive_s: 10,
        will: None,
        properties: Properties::default(),
    }
}

fn publish(topic: &str, qos: u8) -> Publish {
    let (payload, properties) = (Bytes::from_static(b"body"), Properties::default());
    Publish { topic: topic.into(), payload, qos, retain: false, dup: false, properties }
}

fn ack(step: Step, packet_id: u16, reason: Reason) -> Reply {
    Reply::Ack { step, packet_id, reason }
}

fn subscribe(packet_id: u16) -> Packet {
    let subscription = Subscription {
        filter: "#".into(),
        qos: 1,
        no_local: false,
        retain_as_published: false,
        retain_handling: 0,
        id: None,
    };
    Packet::Subscribe { packet_id, subscriptions: vec![subscription] }
}

impl Client {
    fn greeted(connect: &Connect, expiry_s: u32, entries: &[(Box<str>, Bytes)]) -> Self {
        let now = Now { instant: Instant::now(), unix_ms: 5_000 };
        let sender = "d".parse().expect("an id");
        let opened = Opened {
            sender,
            is_isolated: false,
            session_present: false,
            assigned_id: None,
            expiry_s,
            entries,
        };
        Self { session: Session::new(Arc::default(), connect, opened, now), now }
    }

    fn new(version: Version, expiry_s: u32) -> Self {
        let mut client = Self::greeted(&connect(version), expiry_s, &[]);
        assert!(matches!(client.replies()[..], [Reply::Connack(Ok(_))]));
        client
    }

    fn send(&mut self, packet: Packet) -> Option<Receipt> {
        assert!(self.session.wants_packets());
        self.session.handle_packet(packet, self.now)
    }

    fn publish(&mut self, topic: &str, qos: u8, packet_id: u16) {
        self.send(Packet::Publish { packet_id, publish: publish(topic, qos) });
    }

    fn release(&mut self, packet_id: u16) {
        self.send(Packet::Ack { step: Step::Pubrel, packet_id, is_failure: false });
    }

    /// The next request: its topics, then `+KEY` for each stored entry and `-KEY` for each removed one.
    fn request(&mut self) -> String {
        match self.session.poll_request() {
            Some(Request::Publish(publications, marks)) => {
                let entries = marks.entries(0..publications.len(), |_| true);
                let sign = |value: Option<Bytes>| if value.is_some() { '+' } else { '-' };
                let entries =
                    entries.into_iter().map(|(key, value)| format!("{}{key}", sign(value)));
                let topics = publications.into_iter().map(|publication| publication.topic);
                topics.chain(entries).collect::<Vec<_>>().join(" ")
            }
            Some(Request::Subscribe(_)) => "subscribe".into(),
            Some(Request::Unsubscribe(_)) => "unsubscribe".into(),
            None => "none".into(),
        }
    }

    /// Completes the request, and returns the replies.
    fn commit(&mut self, reasons: &[Reason]) -> Vec<Reply> {
        assert_eq!(self.replies(), [], "nothing is answered before the commit");
        self.session.handle_outcome(reasons.to_vec(), self.now);
        self.replies()
    }

    fn replies(&mut self) -> Vec<Reply> {
        std::iter::from_fn(|| self.session.poll_reply()).map(|answer| answer.reply).collect()
    }

    fn pass(&mut self, seconds: u64) {
        self.now.instant += Duration::from_secs(seconds);
        self.session.handle_time(self.now);
    }

    fn fault(&self) -> Option<u8> {
        Some(self.session.ended()?.fault.as_ref()?.code)
    }

    fn end(&self) -> Option<(CloseReason, bool)> {
        self.session.ended().map(|end| (end.reason, end.publishes_will))
    }
}

#[test]
fn waiting_messages_share_a_request_and_are_answered_in_order_after_it() {
    let mut client = Client::new(Version::V5, 0);
    client.publish("a", 1, 1);
    assert_eq!(client.request(), "a");
    client.publish("b", 2, 2);
    client.publish("c", 0, 0);
    client.publish("d", 1, 3);
    client.publish("$drover/devices/d/send", 0, 0);
    client.publish("e", 0, 0);
    client.send(subscribe(4));
    assert_eq!(client.request(), "none");
    assert_eq!(client.commit(&[OK]), [ack(Step::Puback, 1, OK)]);
    assert_eq!(client.request(), "b c d");
    let replies = client.commit(&[OK, Reason::PUBLISH_DENIED, Reason::OVER_QUOTA]);
    assert_eq!(replies, [ack(Step::Pubrec, 2, OK), ack(Step::Puback, 3, Reason::OVER_QUOTA)]);
    for request in ["$drover/devices/d/send", "e"] {
        assert_eq!(client.request(), request);
        assert_eq!(client.commit(&[OK]), []);
    }
    assert_eq!(client.request(), "subscribe");
    assert!(!client.session.wants_packets(), "the subscriber is away");
    assert_eq!(client.commit(&[OK]), [Reply::Suback { packet_id: 4, reasons: vec![OK] }]);
    assert!(client.session.wants_packets());
}

#[test]
fn a_persistent_session_commits_the_id_of_quality_2_and_recognises_a_repeat() {
    let mut client = Client::new(Version::V3_1_1, 60);
    client.publish("a", 2, 7);
    client.publish("a", 2, 7);
    assert_eq!(client.request(), "a +q/7");
    assert_eq!(client.commit(&[OK]), [ack(Step::Pubrec, 7, OK), ack(Step::Pubrec, 7, OK)]);

    let entries = [("f/#".into(), Bytes::new()), ("q/7".into(), Bytes::new())];
    let mut client = Client::greeted(&connect(Version::V3_1_1), 60, &entries);
    client.publish("a", 2, 7);
    assert_eq!(client.request(), "none");
    assert_eq!(client.replies()[1..], [ack(Step::Pubrec, 7, OK)]);
    client.release(7);
    assert_eq!(client.request(), "-q/7");
    assert_eq!(client.commit(&[]), [ack(Step::Pubcomp, 7, OK)]);
    client.release(7);
    client.publish("b", 2, 7);
    assert_eq!(client.request(), "b +q/7", "the id is free again");
    assert_eq!(client.replies(), [ack(Step::Pubcomp, 7, Reason::UNKNOWN_PACKET_ID)]);
}

#[test]
fn each_id_is_committed_with_its_own_message_and_never_after_its_release() {
    let mut client = Client::new(Version::V5, 60);
    client.publish("a", 1, 6);
    client.publish("b", 2, 7);
    client.publish("b", 2, 7);
    client.publish("c", 2, 8);
    client.release(7);
    let Some(Request::Publish(_, marks)) = client.session.poll_request() else { panic!("none") };
    assert_eq!(Vec::from_iter(marks.added), [(1, "q/7".into()), (2, "q/8".into())]);
    assert_eq!(client.commit(&[OK, OK, OK]).len(), 4);
    client.publish("d", 2, 7);
    assert_eq!(client.request(), "d -q/7 +q/7");
}

#[test]
fn the_id_of_a_refused_message_is_free_at_once() {
    let mut client = Client::new(Version::V5, 60);
    client.publish("a", 2, 7);
    client.publish("b", 1, 8);
    assert_eq!(client.request(), "a b +q/7");
    let replies = [ack(Step::Pubrec, 7, Reason::PUBLISH_DENIED), ack(Step::Puback, 8, OK)];
    assert_eq!(client.commit(&[Reason::PUBLISH_DENIED, OK]), replies);
    client.publish("c", 2, 7);
    assert_eq!(client.request(), "c +q/7");
}

#[test]
fn before_version_5_a_denial_is_acknowledged_and_another_refusal_ends_the_connection() {
    let mut client = Client::new(Version::V3_1_1, 60);
    client.publish("a", 2, 7);
    client.publish("b", 2, 8);
    assert_eq!(client.request(), "a b +q/7 +q/8");
    let replies = client.commit(&[Reason::PUBLISH_DENIED, Reason::OVER_QUOTA]);
    assert_eq!(replies, [ack(Step::Pubrec, 7, Reason::PUBLISH_DENIED)]);
    assert_eq!(client.fault(), Some(0x97));
}

#[test]
fn a_full_window_stops_reading_and_is_no_silence_of_the_client() {
    let mut client = Client::new(Version::V5, 0);
    for packet_id in 1..=128 {
        client.publish("a", 1, packet_id);
    }
    assert!(!client.session.wants_packets());
    client.request();
    client.pass(20);
    client.pass(14);
    assert_eq!(client.commit(&vec![OK; 128]).len(), 128);
    client.pass(14);
    assert_eq!(client.end(), None);
    client.pass(1);
    assert_eq!(client.end(), Some((CloseReason::KeepAlive, true)));

    let mut client = Client::new(Version::V5, 0);
    let publish = Publish { payload: vec![0; 600_000].into(), ..publish("a", 0) };
    for _ in 0..2 {
        client.send(Packet::Publish { packet_id: 0, publish: publish.clone() });
    }
    assert!(!client.session.wants_packets());
    assert_eq!(client.request(), "a", "a batch has a limit too");
}

#[test]
fn more_open_messages_than_receive_maximum_end_the_connection() {
    let mut client = Client::new(Version::V5, 0);
    for packet_id in 1..=128 {
        client.publish("a", 2, packet_id);
    }
    client.request();
    client.commit(&vec![OK; 128]);
    client.release(1);
    client.publish("a", 2, 129);
    client.request();
    client.session.handle_outcome(vec![OK], client.now);
    assert_eq!(client.end(), None);
    client.publish("a", 2, 130);
    assert_eq!(client.fault(), Some(0x93));
}

#[test]
fn an_alias_stands_for_its_latest_topic() {
    let aliased = |topic, alias| {
        let properties = Properties { topic_alias: Some(alias), ..Properties::default() };
        Packet::Publish { packet_id: 0, publish: Publish { properties, ..publish(topic, 0) } }
    };
    let mut client = Client::new(Version::V5, 0);
    for (topic, alias) in [("a", 1), ("b", 16), ("", 1), ("c", 1), ("", 1), ("", 16)] {
        client.send(aliased(topic, alias));
    }
    assert_eq!(client.request(), "a b a c c b");
    let long = "t".repeat(1025);
    for (topic, alias, code) in [("a", 0, 0x94), ("a", 17, 0x94), ("", 1, 0x82), (&long, 1, 0x90)] {
        let mut client = Client::new(Version::V5, 0);
        client.send(aliased(topic, alias));
        assert_eq!(client.fault(), Some(code));
    }
}

#[test]
fn messages_before_the_end_are_committed_and_the_end_decides_about_the_will() {
    let disconnect = |publishes_will, expiry_s| Packet::Disconnect { publishes_will, expiry_s };
    let mut client = Client::new(Version::V5, 60);
    client.publish("a", 0, 0);
    client.send(disconnect(false, Some(5)));
    assert_eq!((client.request(), client.end()), ("a".into(), None));
    client.commit(&[OK]);
    assert_eq!(client.end(), Some((CloseReason::Disconnected, false)));
    assert_eq!(client.session.ended().and_then(|end| end.expiry_s), Some(5));

    let mut client = Client::new(Version::V5, 0);
    client.publish("a", 0, 0);
    client.send(disconnect(true, None));
    client.pass(10);
    assert_eq!(client.end(), Some((CloseReason::Disconnected, true)), "it waits only so long");
    client.session.abort(CloseReason::Revoked.into());
    assert_eq!(client.end(), Some((CloseReason::Disconnected, false)));

    let mut client = Client::new(Version::V5, 0);
    client.send(disconnect(false, Some(5)));
    assert_eq!(client.end(), Some((CloseReason::Protocol, true)));
}

#[test]
fn the_connack_names_what_differs_from_the_connect() {
    for (asked, keep_alive_s, told) in
        [(60, 1178, (None, None)), (61, 1179, (Some(60), Some(1178))), (60, 0, (None, Some(1178)))]
    {
        let properties = Properties { session_expiry_s: Some(asked), ..Properties::default() };
        let connect = Connect { keep_alive_s, properties, ..connect(Version::V5) };
        let replies = Client::greeted(&connect, 60, &[]).replies();
        let [Reply::Connack(Ok(welcome))] = &replies[..] else { panic!("{replies:?}") };
        assert_eq!((welcome.expiry_s, welcome.keep_alive_s), told);
    }
}

#[test]
fn a_bridge_gets_no_message_back_and_keeps_the_retain_flag() {
    let bridge = Connect { is_bridge: true, ..connect(Version::V3_1_1) };
    let mut client = Client::greeted(&bridge, 0, &[]);
    client.send(subscribe(1));
    let Some(Request::Subscribe(wanted)) = client.session.poll_request() else { panic!("none") };
    assert!(wanted[0].no_local && wanted[0].retain_as_published);
}

#[test]
fn a_pubrec_that_refuses_a_message_completes_it() {
    let mut client = Client::new(Version::V5, 0);
    for (is_failure, receipt) in [(false, Receipt::Received(7)), (true, Receipt::Completed(7))] {
        let pubrec = Packet::Ack { step: Step::Pubrec, packet_id: 7, is_failure };
        assert_eq!(client.send(pubrec), Some(receipt));
    }
}

#[test]
fn small_packets_that_cost_much_memory_stop_the_reading() {
    let taken = |client: &mut Client, packet: &dyn Fn() -> Packet| {
        let takes = |_: &usize| client.session.wants_packets() && client.send(packet()).is_none();
        (0..10_000).take_while(takes).count()
    };
    let mut client = Client::new(Version::V5, 0);
    assert_eq!(taken(&mut client, &|| Packet::Pingreq), REPLIES_MAX);
    assert_eq!(client.replies().len(), REPLIES_MAX);
    let filters = || Packet::Unsubscribe { packet_id: 1, filters: vec!["a".to_owned(); 1_000] };
    assert!(taken(&mut client, &filters) < 64, "a filter costs more than its text");

    let mut client = Client::new(Version::V5, 0);
    let with_properties = || {
        let user = vec![("name".to_owned(), "v".repeat(32_000))];
        let properties = Properties { user, ..Properties::default() };
        Packet::Publish { packet_id: 0, publish: Publish { properties, ..publish("a", 0) } }
    };
    assert!(taken(&mut client, &with_properties) < 64, "properties count towards the window");
}

#[test]
fn messages_of_qos_0_count_as_unstored_until_their_commit() {
    let mut client = Client::new(Version::V5, 0);
    client.publish("a", 0, 0);
    assert_eq!(client.request(), "a");
    client.publish("b", 1, 1);
    client.publish("c", 0, 0);
    assert_eq!(client.session.unstored_at_qos_0(), 2);
    assert_eq!(client.commit(&[OK]), []);
    assert_eq!(client.request(), "b c");
    client.session.abort(CloseReason::Throttled.into());
    assert_eq!(client.session.unstored_at_qos_0(), 1);
}
