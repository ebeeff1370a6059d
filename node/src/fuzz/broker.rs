//! Feeds the broker's decoder and session, and checks that the encoder and the decoder agree on each accepted message.

use std::sync::Arc;

use drover_cluster::wire::publication::Publication;
use drover_core::ids::DeviceId;
use drover_mqtt::broker::session::{Opened, Outcome, Request, Session};
use drover_mqtt::packets::{
    self, Encoder, Greeting, Outgoing, Packet, Properties, Reason, Version,
};
use drover_mqtt::session::Now;

pub(super) fn sessions() -> Vec<Vec<u8>> {
    let version_5: &[&[u8]] = &[
        b"\x10\x2a\0\x04MQTT\x05\xc4\0\x3c\x0a\x11\0\0\0\x09\x27\0\0\0\x40\0\x01d",
        b"\x05\x18\0\0\0\x01\0\x01w\0\x01x\0\x01u\0\x01p",
        b"\x35\x1a\0\x01t\0\x07\x13\x23\0\x01\x02\0\0\0\x09\x08\0\x01r\x26\0\x01a\0\x01bx",
        b"\x32\x09\0\0\0\x08\x03\x23\0\x01y\x62\x02\0\x07",
        b"\x82\x0b\0\x01\x02\x0b\x05\0\x03a/+\x2e\xa2\x06\0\x02\0\0\x01#",
        b"\x50\x04\0\x01\x80\0\xc0\0\xe0\x07\x04\x05\x11\0\0\0\x01",
    ];
    let version_3: &[&[u8]] = &[
        b"\x10\x0f\0\x06MQIsdp\x83\0\0\x3c\0\x01d\x82\x06\0\x01\0\x01#\x02",
        b"\x34\x06\0\x01t\0\x07x\x3c\x06\0\x01t\0\x07x\x6a\x02\0\x07\x30\x03\0\x01t\xe0\0",
    ];
    vec![version_5.concat(), version_3.concat()]
}

pub(super) fn session(input: &[u8]) -> bool {
    let is_taken = drover_mqtt::broker::takes(input, &[], |_| false);
    let Some(Greeting { version, connect: Ok(connect), length }) = packets::decode_connect(input)
    else {
        return false;
    };
    let now = Now { instant: tokio::time::Instant::now(), unix_ms: 0 };
    let sender = DeviceId::client("user", &connect.client_id);
    let opened = Opened {
        sender,
        is_isolated: false,
        session_present: false,
        assigned_id: None,
        expiry_s: 1,
        entries: &[],
    };
    let mut session = Session::new(Arc::default(), &connect, opened, now);
    let (encoder, mut input) = (Encoder::new(version, &connect.properties), &input[length..]);
    while session.wants_packets() {
        match packets::decode(input, version) {
            Ok(Some((packet, length))) => {
                session.handle_packet(packet, now);
                input = &input[length..];
            }
            Ok(None) => break,
            Err(fault) => session.handle_fault(fault, now),
        }
        while let Some(request) = session.poll_request() {
            session.handle_outcome(outcome(request), now);
        }
        while let Some(answer) = session.poll_reply() {
            encoder.reply(&answer.reply, &mut Vec::new());
        }
    }
    is_taken && session.ended().is_some_and(|end| end.fault.is_none())
}

/// Denies the messages without a payload.
fn outcome(request: Request) -> Outcome {
    let judge = |it: &Publication| {
        forward(it);
        if it.payload.is_empty() { Reason::PUBLISH_DENIED } else { Reason::SUCCESS }
    };
    match request {
        Request::Publish(publications, _) => publications.iter().map(judge).collect(),
        Request::Subscribe(subscriptions) => vec![Reason::SUCCESS; subscriptions.len()],
        Request::Unsubscribe(filters) => vec![Reason::NO_SUBSCRIPTION; filters.len()],
    }
}

fn forward(publication: &Publication) {
    let Publication { topic, payload, user, .. } = publication;
    let outgoing = Outgoing { topic, payload, origin: Some(publication), ..Outgoing::default() };
    let mut bytes = Vec::new();
    assert!(Encoder::new(Version::V5, &Properties::default()).publish(&outgoing, &mut bytes));
    match packets::decode(&bytes, Version::V5) {
        Ok(Some((Packet::Publish { publish, .. }, _))) => {
            assert_eq!((&publish.topic, &publish.payload), (topic, payload));
            assert_eq!(&publish.properties.user, user);
        }
        // An alias can stand for a topic that does not fit into the packet.
        other => assert_eq!(other, Err(Reason::TOO_LARGE)),
    }
}
