//! Tests of the packets: each rule with a packet that breaks only this one, and the encoder against another implementation.

use drover_cluster::wire::publication::Publication;
use mqtt_protocol_core::mqtt::packet::v5_0;

use super::*;

pub(crate) fn framed(first: u8, parts: &[&[u8]]) -> Vec<u8> {
    let (mut bytes, body) = (vec![first], parts.concat());
    prost::encode_length_delimiter(body.len(), &mut bytes).expect("it grows");
    [bytes, body].concat()
}

pub(crate) fn text(text: &str) -> Vec<u8> {
    [&(text.len() as u16).to_be_bytes(), text.as_bytes()].concat()
}

/// A CONNECT of version 3.1.1 with the password `token` and a keep-alive of 60 s.
pub(crate) fn connect_as(client_id: &str, user: &str) -> Connect {
    let fields = [client_id, user, "token"].map(text).concat();
    let bytes = framed(0x10, &[&text("MQTT"), &[4, 0xc2, 0, 60], &fields]);
    decode_connect(&bytes).expect("complete").connect.expect("valid")
}

pub(crate) fn publish_to(topic: &str, qos: u8, payload: &[u8]) -> Publish {
    let (topic, payload) = (topic.to_owned(), Bytes::copy_from_slice(payload));
    Publish { topic, payload, qos, retain: false, dup: false, properties: Properties::default() }
}

/// Properties with their length.
fn list(properties: &[u8]) -> Vec<u8> {
    framed(0, &[properties])[1..].to_vec()
}

fn connect(flags: u8, properties: &[u8], rest: &[u8]) -> Result<Connect, Reason> {
    let parts: [&[u8]; 5] =
        [&text("MQTT"), &[5, flags, 0, 60], &list(properties), &text("d"), rest];
    decode_connect(&framed(0x10, &parts)).expect("it is complete").connect
}

fn publish(first: u8, topic: &str, properties: &[u8]) -> Vec<u8> {
    let id = if first & 6 == 0 { &[][..] } else { &[0, 7] };
    framed(first, &[&text(topic), id, &list(properties), b"body"])
}

fn subscribe(properties: &[u8], filter: &str, options: u8) -> Vec<u8> {
    framed(0x82, &[&[0, 1], &list(properties), &text(filter), &[options]])
}

fn whole(bytes: &[u8], version: Version) -> Packet {
    for length in 0..bytes.len() {
        assert_eq!(decode(&bytes[..length], version), Ok(None));
    }
    let (packet, length) = decode(bytes, version).expect("valid").expect("complete");
    assert_eq!(length, bytes.len());
    packet
}

#[test]
fn a_connect_is_read_in_every_version() {
    for (name, level, version, is_bridge) in [
        ("MQIsdp", 3, Version::V3_1, false),
        ("MQIsdp", 0x83, Version::V3_1, true),
        ("MQTT", 4, Version::V3_1_1, false),
        ("MQTT", 0x84, Version::V3_1_1, true),
    ] {
        let bytes = framed(0x10, &[&text(name), &[level, 2, 0, 60], &text("d")]);
        let connect = decode_connect(&bytes).expect("complete").connect.expect("valid");
        assert_eq!((connect.version, connect.is_bridge), (version, is_bridge));
    }
    let rest = [list(&[0x18, 0, 0, 0, 9]), text("w"), text("gone"), text("secret")].concat();
    let connect = connect(0x74, &[0x11, 0, 0, 1, 0, 0x21, 0, 2, 0x22, 0, 0], &rest).expect("valid");
    let will = connect.will.expect("a will");
    assert_eq!((will.qos, will.retain, will.properties.will_delay_s), (2, true, 9));
    assert_eq!((connect.user, connect.password), (None, Some(b"secret".to_vec())));
    let Properties { session_expiry_s, receive_max, .. } = connect.properties;
    assert_eq!((session_expiry_s, receive_max), (Some(256), Some(2)));
}

#[test]
fn each_broken_rule_of_a_connect_has_its_reason_code() {
    let will = |topic| [list(&[]), text(topic), text("")].concat();
    for (rule, code, refused) in [
        ("reserved flag", 0x81, connect(0x03, &[], &[])),
        ("will quality 3", 0x81, connect(0x1c, &[], &will("w"))),
        ("will retain without will", 0x81, connect(0x20, &[], &[])),
        ("wildcard in the will", 0x81, connect(0x04, &[], &will("w/#"))),
        ("missing user name", 0x81, connect(0x80, &[], &[])),
        ("trailing bytes", 0x81, connect(0, &[], &[0])),
        ("a property of PUBLISH", 0x81, connect(0, &[0x23, 0, 1], &[])),
        ("a flag of 2", 0x81, connect(0, &[0x17, 2], &[])),
        ("Receive Maximum 0", 0x82, connect(0, &[0x21, 0, 0], &[])),
        ("Maximum Packet Size 0", 0x82, connect(0, &[0x27, 0, 0, 0, 0], &[])),
    ] {
        assert_eq!(refused.err().map(|reason| reason.code), Some(code), "{rule}");
    }
}

#[test]
fn short_forms_and_options_are_read() {
    let disconnect = |publishes_will, expiry_s| Packet::Disconnect { publishes_will, expiry_s };
    let ack = |step, is_failure| Packet::Ack { step, packet_id: 7, is_failure };
    let subscriptions = vec![Subscription {
        filter: "a/+".into(),
        qos: 2,
        no_local: true,
        retain_as_published: false,
        retain_handling: 2,
        id: Some(128),
    }];
    for (bytes, packet) in [
        (vec![0xe0, 0], disconnect(false, None)),
        (vec![0xe0, 1, 4], disconnect(true, None)),
        (vec![0xe0, 7, 0, 5, 0x11, 0, 0, 0, 9], disconnect(false, Some(9))),
        (vec![0x40, 2, 0, 7], ack(Step::Puback, false)),
        (vec![0x50, 3, 0, 7, 0x80], ack(Step::Pubrec, true)),
        (vec![0x70, 4, 0, 7, 0, 0], ack(Step::Pubcomp, false)),
        (
            subscribe(&[0x0b, 0x80, 1], "a/+", 0x26),
            Packet::Subscribe { packet_id: 1, subscriptions },
        ),
    ] {
        assert_eq!(whole(&bytes, Version::V5), packet);
    }
    assert_eq!(whole(&[0x6a, 2, 0, 7], Version::V3_1), ack(Step::Pubrel, false));
    for bytes in [&[0x6a, 2, 0, 7][..], &[0xe0, 1, 0], &[0x82, 6, 0, 1, 0, 1, b'a', 4]] {
        assert!(decode(bytes, Version::V3_1_1).is_err(), "{bytes:?}");
    }
}

#[test]
fn each_broken_rule_has_its_reason_code() {
    let user = [&[0x26][..], &text("a"), &text("b")].concat();
    let long = [vec![3], text(&"t".repeat(32 * 1024))].concat();
    whole(&publish(0x30, "t", &user.repeat(128)), Version::V5);
    for (rule, code, bytes) in [
        ("quality 3", 0x81, publish(0x36, "t", &[])),
        ("a duplicate at quality 0", 0x81, publish(0x38, "t", &[])),
        ("packet id 0", 0x81, framed(0x32, &[&text("t"), &[0, 0, 0]])),
        ("no topic and no alias", 0x81, publish(0x30, "", &[])),
        ("a wildcard", 0x81, publish(0x30, "t/+", &[])),
        ("U+0001 in a topic", 0x81, publish(0x30, "t/\u{1}", &[])),
        ("a line break in a property", 0x81, publish(0x30, "t", &[0x26, 0, 0, 0, 1, b'\n'])),
        ("U+0000", 0x81, publish(0x30, "t", &[3, 0, 1, 0])),
        ("invalid UTF-8", 0x81, publish(0x30, "t", &[3, 0, 1, 0xff])),
        ("a wildcard in the response topic", 0x81, publish(0x30, "t", &[8, 0, 1, b'#'])),
        ("a property twice", 0x81, publish(0x30, "t", &[1, 1, 1, 1])),
        ("a subscription id from a client", 0x81, publish(0x30, "t", &[0x0b, 1])),
        ("an unknown property", 0x81, publish(0x30, "t", &[0xff, 1])),
        ("a property beyond its list", 0x81, publish(0x30, "t", &[2, 0])),
        ("no length of the properties", 0x81, framed(0x30, &[&text("t")])),
        ("129 user properties", 0x97, publish(0x30, "t", &user.repeat(129))),
        ("long properties", 0x97, publish(0x30, "t", &long)),
        ("a header that announces 2 MiB", 0x95, vec![0x30, 0x80, 0x80, 0x80, 1]),
        ("a length that is not minimal", 0x81, vec![0xc0, 0x80, 0]),
        ("no filter", 0x81, framed(0x82, &[&[0, 1, 0]])),
        ("a bad filter", 0x81, subscribe(&[], "a/#/b", 0)),
        ("reserved options", 0x81, subscribe(&[], "a", 0x40)),
        ("Retain Handling 3", 0x81, subscribe(&[], "a", 0x30)),
        ("No Local in a group", 0x82, subscribe(&[], "$share/g/a", 4)),
        ("subscription id 0", 0x82, subscribe(&[0x0b, 0], "a", 0)),
        ("1,001 filters", 0x97, framed(0xa2, &[&[0, 1, 0], &text("a").repeat(1001)])),
        ("reserved flags", 0x81, vec![0x60, 2, 0, 7]),
        ("a ping with a body", 0x81, vec![0xc0, 1, 0]),
        ("a packet of servers", 0x81, vec![0x20, 1, 0]),
        ("a second CONNECT", 0x82, vec![0x10, 0]),
        ("AUTH", 0x82, vec![0xf0, 0]),
    ] {
        assert_eq!(decode(&bytes, Version::V5).map_err(|reason| reason.code), Err(code), "{rule}");
    }
}

fn encoded(version: Version, connect: &Properties, reply: &Reply) -> Vec<u8> {
    let mut bytes = Vec::new();
    Encoder::new(version, connect).reply(reply, &mut bytes);
    bytes
}

#[test]
fn replies_are_written_as_the_client_can_take_them() {
    let reason = Reason::new(0x87, "no");
    let ack = Reply::Ack { step: Step::Puback, packet_id: 7, reason: reason.clone() };
    let reasons = vec![Reason::new(2, ""), reason.clone()];
    let suback = Reply::Suback { packet_id: 7, reasons };
    let (refusal, disconnect) = (Reply::Connack(Err(reason.clone())), Reply::Disconnect(reason));
    let plain = Properties::default();
    let terse = Properties { is_terse: true, ..Properties::default() };
    let small = Properties { packet_bytes_max: Some(10), ..Properties::default() };
    for (version, connect, reply, bytes) in [
        (Version::V5, &plain, &ack, &b"\x40\x09\0\x07\x87\x05\x1f\0\x02no"[..]),
        (Version::V5, &terse, &ack, b"\x40\x04\0\x07\x87\0"),
        (Version::V5, &small, &ack, b"\x40\x04\0\x07\x87\0"),
        (Version::V3_1_1, &plain, &ack, b"\x40\x02\0\x07"),
        (Version::V5, &plain, &suback, b"\x90\x0a\0\x07\x05\x1f\0\x02no\x02\x87"),
        (Version::V3_1_1, &plain, &suback, b"\x90\x04\0\x07\x02\x80"),
        (Version::V5, &terse, &refusal, b"\x20\x08\0\x87\x05\x1f\0\x02no"),
        (Version::V3_1, &plain, &refusal, b"\x20\x02\0\x05"),
        (Version::V5, &terse, &disconnect, b"\xe0\x07\x87\x05\x1f\0\x02no"),
        (Version::V3_1_1, &plain, &disconnect, b""),
    ] {
        assert_eq!(encoded(version, connect, reply), bytes, "{version:?} {reply:?}");
    }
    let welcome = Reply::Connack(Ok(Welcome {
        session_present: true,
        assigned_id: Some("d".into()),
        receive_max: 9,
        expiry_s: Some(1),
        keep_alive_s: Some(2),
        is_isolated: true,
    }));
    let bytes = encoded(Version::V5, &plain, &welcome);
    let (connack, _) = v5_0::Connack::parse(&bytes[2..]).expect("valid");
    assert_eq!((connack.session_present(), connack.props().len()), (true, 7));
    assert_eq!(encoded(Version::V3_1, &plain, &welcome), [0x20, 2, 0, 0], "it has no such flag");
}

#[test]
fn a_message_is_forwarded_with_its_properties_unless_it_is_too_long() {
    let origin = Publication {
        content_type: Some("text/plain".into()),
        is_utf8: true,
        response_topic: Some("r".into()),
        correlation: Some(Bytes::from_static(b"\xff")),
        user: vec![("b".into(), "1".into()), ("a".into(), "2\0".into())],
        ..Publication::new("d".parse().expect("an id"), "t", vec![7; 200])
    };
    let outgoing = Outgoing {
        topic: &origin.topic,
        payload: &origin.payload,
        qos: 2,
        packet_id: 7,
        subscription_ids: &[1, 300],
        expiry_s: Some(5),
        origin: Some(&origin),
        ..Outgoing::default()
    };
    let within = |limit| {
        let connect = Properties { packet_bytes_max: limit, ..Properties::default() };
        let mut bytes = Vec::new();
        (Encoder::new(Version::V5, &connect).publish(&outgoing, &mut bytes), bytes)
    };
    let (_, bytes) = within(None);
    let (read, _) = v5_0::Publish::parse(bytes[0] & 0x0f, bytes[3..].into()).expect("valid");
    assert_eq!((read.topic_name(), read.packet_id(), read.props().len()), ("t", Some(7), 9));
    assert_eq!(read.payload().as_slice(), &origin.payload[..]);
    assert!(!bytes.windows(2).any(|pair| pair == b"2\0"), "a client would close the connection");
    assert_eq!(within(Some(bytes.len() as u32 - 1)), (false, Vec::new()));
    assert_eq!(within(Some(bytes.len() as u32)), (true, bytes));
}
