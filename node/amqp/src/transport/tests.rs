//! The transport against frames that are written by hand.

use super::*;

const IDLE: Duration = Duration::from_mins(4);

struct Peer {
    transport: Transport,
    now: Instant,
}

/// A frame of the hub: its performative, the text of each field, and its payload.
type Seen = (u8, Vec<String>, Vec<u8>);

impl Peer {
    fn new() -> Self {
        let now = Instant::now();
        Self { transport: Transport::new("hub", IDLE, now), now }
    }

    /// With one session whose incoming window is `window` frames of 512 bytes.
    fn begun(window: u32) -> Self {
        let mut peer = Self::new();
        peer.transport.handle_input(AMQP_HEADER, peer.now);
        peer.transport.handle_written(8, peer.now);
        peer.send(code::OPEN, &[], |it| {
            _ = it.string("client").nulls(1).uint(512).nulls(1).uint(10_000);
        });
        peer.send(code::BEGIN, &[], |it| _ = it.nulls(1).uint(0).uint(window).uint(100));
        peer
    }

    fn send(&mut self, performative: u8, payload: &[u8], fields: impl FnOnce(&mut Writer<'_>)) {
        let mut bytes = Vec::new();
        frame::write(&mut bytes, (0, performative), payload, fields);
        self.transport.handle_input(&bytes, self.now);
    }

    fn ask_to_attach(&mut self, handle: u32, is_receiver: bool) -> Option<LinkId> {
        self.send(code::ATTACH, &[], |it| {
            it.string("link").uint(handle).bool(is_receiver).nulls(2);
            it.described(code::SOURCE).list(|it| _ = it.string("a"));
            it.described(code::TARGET).list(|it| _ = it.string("b"));
        });
        let mut events = std::iter::from_fn(|| self.transport.poll_event());
        events.find_map(|event| if let Event::Attach(id, _) = event { Some(id) } else { None })
    }

    fn attach(&mut self, handle: u32, terms: Terms) -> LinkId {
        let id =
            self.ask_to_attach(handle, !matches!(terms, Terms::Receive { .. })).expect("a link");
        self.transport.accept(id, terms);
        id
    }

    fn transfer(&mut self, handle: u32, delivery: u32, more: bool, payload: &[u8]) {
        self.send(code::TRANSFER, payload, |it| {
            _ = it.uint(handle).uint(delivery).nulls(3).bool(more);
        });
    }

    /// `session`: the frames that the client has seen, and its window. `link`: its delivery count and credit.
    fn flow(&mut self, session: (u32, u32), link: (u32, u32), drain: bool) {
        self.send(code::FLOW, &[], |it| {
            it.uint(session.0).uint(session.1).uint(0).uint(100);
            it.uint(0).uint(link.0).uint(link.1).nulls(1).bool(drain);
        });
    }

    fn read(&mut self) -> Vec<Seen> {
        let bytes = self.transport.output().to_vec();
        self.transport.handle_written(bytes.len(), self.now);
        let (mut rest, mut seen) = (&bytes[..], Vec::new());
        while let Some(frame) = Frame::read(rest, 512).expect("a frame that the client can take") {
            let (code, fields, payload) = frame.performative().expect("a performative");
            // An error or a terminus is shown by its first field.
            let shown = |it: Value<'_>| {
                it.items().next().unwrap_or(it).to_text().unwrap_or_default().into_owned()
            };
            seen.push((code, fields.items().map(shown).collect(), payload.to_vec()));
            rest = &rest[frame.bytes..];
        }
        seen
    }

    /// The condition in the last frame, which must be this performative.
    fn condition(&mut self, performative: u8) -> String {
        let (code, mut fields, _) = self.read().pop().expect("a frame");
        assert_eq!(code, performative);
        fields.pop().expect("a field")
    }
}

const RECEIVE: Terms = Terms::Receive { window: 4, bytes_max: 1000 };

#[test]
fn every_performative_has_all_its_fields() {
    let mut peer = Peer::begun(10);
    let (out, into) = (peer.attach(0, Terms::Send), peer.attach(1, RECEIVE));
    peer.flow((0, 10), (0, 1), false);
    peer.transport.send(out, b"x").expect("credit");
    peer.transfer(1, 0, false, b"y");
    let message = peer.transport.take_messages(into).remove(0);
    peer.transport.settle(into, message.receipt, None);
    peer.transport.release(out);
    peer.send(code::END, &[], |_| {});
    peer.send(code::DETACH, &[], |it| _ = it.uint(1));
    peer.send(code::CLOSE, &[], |_| {});
    let counts: BTreeMap<_, _> =
        peer.read().into_iter().map(|(code, fields, _)| (code, fields.len())).collect();
    assert_eq!(counts.into_values().collect::<Vec<_>>(), [10, 8, 14, 11, 11, 6, 3, 1, 1]);
    assert_eq!(peer.transport.failure(), None, "a detach may follow the end of its session");
}

#[test]
fn nothing_is_read_during_a_login_and_nothing_after_a_wrong_one() {
    let mut peer = Peer::new();
    peer.transport.handle_input(SASL_HEADER, peer.now);
    peer.send(code::SASL_INIT, &[], |it| _ = it.symbol("PLAIN").binary(b"\0user\0secret"));
    assert!(
        matches!(peer.transport.poll_event(), Some(Event::Login { user, password }) if user == "user" && password == "secret")
    );
    assert_eq!(peer.transport.handle_input(AMQP_HEADER, peer.now), 0);
    peer.transport.end_login(Err(Condition::Unauthorized.because("wrong")));
    assert_eq!(peer.transport.handle_input(AMQP_HEADER, peer.now), 0);
    assert!(peer.transport.is_closed());
}

#[test]
fn a_message_waits_for_credit_and_its_frames_for_the_window() {
    let mut peer = Peer::begun(2);
    let (link, payload) = (peer.attach(0, Terms::Send), vec![7; 1500]);
    assert_eq!(peer.transport.send(link, &payload), None);
    peer.flow((0, 2), (0, 2), false);
    peer.read();
    assert!(peer.transport.send(link, &payload).is_some());
    assert_eq!(peer.transport.send(link, b"next"), None, "the first one is not complete");
    let mut frames = peer.read();
    assert_eq!(frames.len(), 2);
    // This flow has crossed the first transfer, so one of its two credits is used.
    peer.flow((2, 100), (0, 2), false);
    frames.extend(peer.read());
    assert_eq!(frames.into_iter().flat_map(|(.., part)| part).collect::<Vec<_>>(), payload);
    assert!(peer.transport.send(link, b"next").is_some());
    assert_eq!(peer.transport.send(link, b"third"), None);
}

#[test]
fn a_drain_uses_up_the_credit_that_is_left() {
    let mut peer = Peer::begun(10);
    let link = peer.attach(0, Terms::Send);
    peer.flow((0, 10), (0, 5), true);
    peer.transport.send(link, b"x").expect("credit");
    peer.transport.end_drains();
    let (_, flow, _) = peer.read().pop().expect("a flow");
    assert_eq!(flow[5..9], ["5", "0", "", "true"]);
    assert!(!peer.transport.can_send(link));
}

#[test]
fn endless_credit_without_reading_fills_one_buffer_and_ends_the_connection() {
    let mut peer = Peer::begun(u32::MAX);
    peer.transport.set_limits(Limits { output_bytes: 1 << 20, ..Limits::STRANGER });
    let link = peer.attach(0, Terms::Send);
    peer.flow((0, u32::MAX), (0, u32::MAX), false);
    assert!((0..1000).any(|_| peer.transport.send(link, &[0; 400]).is_none()));
    assert!(peer.transport.output().len() < OUTPUT_BYTES_FULL + 512);
    peer.transport.handle_written(0, peer.now);
    peer.now += IDLE;
    peer.transport.handle_input(&HEARTBEAT, peer.now);
    assert_eq!(peer.transport.deadline(), peer.now);
    peer.transport.handle_time(peer.now);
    assert_eq!(peer.condition(code::CLOSE), "amqp:resource-limit-exceeded");
}

#[test]
fn a_range_of_outcomes_may_wrap_around_and_each_counts_once() {
    let mut peer = Peer::begun(10);
    let link = peer.attach(0, Terms::SendTracked);
    peer.flow((0, 10), (0, 3), false);
    let sent = [0; 3].map(|_| peer.transport.send(link, b"x").expect("credit"));
    peer.read();
    for _ in 0..2 {
        peer.send(code::DISPOSITION, &[], |it| {
            it.bool(true)
                .uint(u32::MAX - 5)
                .uint(1)
                .bool(false)
                .described(code::MODIFIED)
                .list(|_| {});
        });
    }
    let outcomes: Vec<_> = std::iter::from_fn(|| peer.transport.take_outcome(link, None)).collect();
    let released = Settled { outcome: Outcome::Released, wants_confirmation: true };
    assert_eq!(outcomes, [(sent[0], released), (sent[1], released)]);
    assert_eq!(peer.read(), [], "only the caller confirms an outcome, when it is durable");
}

#[test]
fn a_transfer_that_never_ends_loses_its_link_and_no_other() {
    for part in [&[0; 300][..], &[]] {
        let mut peer = Peer::begun(10);
        let (_, other) = (peer.attach(0, RECEIVE), peer.attach(1, RECEIVE));
        (0..5_000).for_each(|_| peer.transfer(0, 0, true, part));
        assert_eq!(peer.condition(code::DETACH), "amqp:link:message-size-exceeded");
        assert_eq!(peer.transport.partial_bytes, 0);
        peer.transfer(1, 1, true, b"in two ");
        peer.transfer(1, 1, false, b"frames");
        assert_eq!(peer.transport.take_messages(other)[0].payload, b"in two frames");
    }
}

#[test]
fn unsettled_messages_stop_the_input_and_too_many_end_their_link() {
    let mut peer = Peer::begun(10);
    peer.transport.set_limits(Limits { held_bytes: 2_000, ..Limits::STRANGER });
    let link = peer.attach(0, RECEIVE);
    (0..2).for_each(|delivery| peer.transfer(0, delivery, false, &[0; 1000]));
    assert!(!peer.transport.wants_input());
    for message in peer.transport.take_messages(link) {
        peer.transport.settle(link, message.receipt, None);
    }
    let (_, flow, _) = peer.read().pop().expect("a flow");
    assert_eq!(flow[5..7], ["2", "4"], "the window is open again");
    (2..11).for_each(|delivery| peer.transfer(0, delivery, false, b"x"));
    assert_eq!(peer.condition(code::DETACH), "amqp:link:transfer-limit-exceeded");
    peer.transport.release(link);
    assert_eq!(peer.transport.held_bytes, 0);
}

#[test]
fn refused_links_count_until_the_client_detaches_them() {
    let mut peer = Peer::begun(10);
    let refused = (0..65_000).map_while(|handle| {
        let link = peer.ask_to_attach(handle, false)?;
        peer.transport.release(link);
        Some(())
    });
    assert_eq!(refused.count(), Limits::STRANGER.links);
    assert_eq!(peer.condition(code::CLOSE), "amqp:resource-limit-exceeded");
}

#[test]
fn a_stranger_may_begin_a_session_for_each_device_but_must_read_the_answers() {
    let mut peer = Peer::begun(10);
    let mut begins = Vec::new();
    for channel in 1..=1_001 {
        frame::write(&mut begins, (channel, code::BEGIN), &[], |it| {
            _ = it.nulls(1).uint(0).uint(1);
        });
    }
    let mut used = peer.transport.handle_input(&begins, peer.now);
    assert!(used < begins.len() && peer.transport.output().len() < 17 * 1024);
    while used < begins.len() && !peer.transport.is_closed() {
        peer.read();
        used += peer.transport.handle_input(&begins[used..], peer.now);
    }
    assert_eq!(peer.transport.sessions.len(), 1_002);
}

#[test]
fn the_hub_sends_heartbeats_and_closes_a_silent_connection() {
    let mut peer = Peer::begun(10);
    peer.read();
    assert_eq!(peer.transport.deadline(), peer.now + Duration::from_secs(5));
    peer.transport.handle_time(peer.transport.deadline());
    assert_eq!(peer.transport.output(), HEARTBEAT);
    peer.transport.handle_written(HEARTBEAT.len(), peer.now);
    peer.transport.handle_time(peer.now + IDLE);
    assert_eq!(peer.transport.failure().map(|it| it.condition), Some(Condition::ResourceLimit));
}

#[test]
fn a_client_is_not_idle_while_the_hub_does_not_read_it() {
    for checks_while_full in 0..3_u32 {
        let mut peer = Peer::begun(10);
        peer.transport.set_limits(Limits { held_bytes: 2_000, ..Limits::STRANGER });
        let link = peer.attach(0, RECEIVE);
        (0..2).for_each(|delivery| peer.transfer(0, delivery, false, &[0; 1000]));
        for _ in 0..checks_while_full {
            peer.now += IDLE;
            peer.transport.handle_time(peer.now);
        }
        peer.now += IDLE;
        for message in peer.transport.take_messages(link) {
            peer.transport.settle(link, message.receipt, None);
        }
        peer.transport.handle_time(peer.now);
        assert!(!peer.transport.is_closed(), "the hub has not read the socket again yet");
        peer.transport.handle_time(peer.now + IDLE);
        assert!(peer.transport.is_closed(), "the client is silent");
    }
}
