//! Decodes the packets of clients. The size of a packet is checked with its fixed header, before anything is allocated.

use bytes::Bytes;

use super::fields::{
    ALIAS_MAXIMUM, AUTHENTICATION_DATA, AUTHENTICATION_METHOD, CONTENT_TYPE, CORRELATION, Fields,
    MAXIMUM_PACKET_SIZE, MESSAGE_EXPIRY, PAYLOAD_FORMAT, REASON_STRING, RECEIVE_MAXIMUM,
    REQUEST_PROBLEMS, REQUEST_RESPONSES, RESPONSE_TOPIC, SESSION_EXPIRY, SUBSCRIPTION_ID,
    TOPIC_ALIAS, WILL_DELAY, check_filter, check_topic_name, remaining_length, require,
};
use super::{
    CONNECT_BYTES_MAX, Connect, FILTERS_MAX, PACKET_BYTES_MAX, Packet, Properties, Publish, Reason,
    Step, Subscription, Version,
};

const OF_CONNECT: &[u8] = &[
    SESSION_EXPIRY,
    AUTHENTICATION_METHOD,
    AUTHENTICATION_DATA,
    REQUEST_PROBLEMS,
    REQUEST_RESPONSES,
    RECEIVE_MAXIMUM,
    ALIAS_MAXIMUM,
    MAXIMUM_PACKET_SIZE,
];
const OF_WILL: &[u8] =
    &[PAYLOAD_FORMAT, MESSAGE_EXPIRY, CONTENT_TYPE, RESPONSE_TOPIC, CORRELATION, WILL_DELAY];
const OF_PUBLISH: &[u8] =
    &[PAYLOAD_FORMAT, MESSAGE_EXPIRY, CONTENT_TYPE, RESPONSE_TOPIC, CORRELATION, TOPIC_ALIAS];

const BRIDGE: u8 = 0x80;
const DUP: u8 = 0x08;

/// A complete CONNECT of a known version.
pub struct Greeting {
    pub version: Version,
    pub connect: Result<Connect, Reason>,
    pub length: usize,
}

/// Takes the CONNECT from the start of `bytes`. `None` if it is incomplete, too long, or of no known version.
pub fn decode_connect(bytes: &[u8]) -> Option<Greeting> {
    let (mut body, length) = connect_frame(bytes).ok()??;
    let (name, level) = protocol(&mut body).ok()?;
    let version = match (name, level & !BRIDGE) {
        (b"MQIsdp", 3) => Version::V3_1,
        (b"MQTT", 4) => Version::V3_1_1,
        (b"MQTT", 5) => Version::V5,
        _ => return None,
    };
    let connect = connect(version, body).map(|it| Connect { is_bridge: level & BRIDGE != 0, ..it });
    Some(Greeting { version, connect, length })
}

/// The protocol level of the CONNECT at the start of `bytes`, even an unknown one. `None` if more bytes are needed.
pub(crate) fn protocol_level(bytes: &[u8]) -> Result<Option<u8>, Reason> {
    let Some((mut body, _)) = connect_frame(bytes)? else { return Ok(None) };
    protocol(&mut body).map(|(_, level)| Some(level))
}

/// Takes the first packet from `bytes`: the packet and its length, or `None` if more bytes are needed.
pub fn decode(bytes: &[u8], version: Version) -> Result<Option<(Packet, usize)>, Reason> {
    decode_within(bytes, version, PACKET_BYTES_MAX)
}

/// Like [`decode`], with another limit for the length.
pub(crate) fn decode_within(
    bytes: &[u8],
    version: Version,
    bytes_max: usize,
) -> Result<Option<(Packet, usize)>, Reason> {
    let Some(&first) = bytes.first() else { return Ok(None) };
    let kind = kind(first, version)?;
    let Some((mut body, length)) = frame(bytes, bytes_max)? else { return Ok(None) };
    let packet = match kind {
        Kind::Publish { qos } => publish(first, qos, version, &mut body)?,
        Kind::Ack(step) => ack(step, version, &mut body)?,
        Kind::Subscribe => subscribe(version, &mut body)?,
        Kind::Unsubscribe => unsubscribe(version, &mut body)?,
        Kind::Pingreq => Packet::Pingreq,
        Kind::Disconnect => {
            let (code, properties) = reason(version, &[SESSION_EXPIRY, REASON_STRING], &mut body)?;
            Packet::Disconnect { publishes_will: code != 0, expiry_s: properties.session_expiry_s }
        }
    };
    body.end()?;
    Ok(Some((packet, length)))
}

enum Kind {
    Publish { qos: u8 },
    Ack(Step),
    Subscribe,
    Unsubscribe,
    Pingreq,
    Disconnect,
}

/// Reads the first byte. A wrong one is refused without waiting for the rest of its packet.
fn kind(mut first: u8, version: Version) -> Result<Kind, Reason> {
    // Version 3.1 repeats other packets than PUBLISH with this flag too.
    if version == Version::V3_1 && matches!(first, 0x6a | 0x8a | 0xaa) {
        first &= !DUP;
    }
    Ok(match first {
        0x30..=0x3f => {
            let qos = qos(first >> 1)?;
            require(qos > 0 || first & DUP == 0, "a publish of quality 0 is no duplicate")?;
            Kind::Publish { qos }
        }
        0x40 => Kind::Ack(Step::Puback),
        0x50 => Kind::Ack(Step::Pubrec),
        0x62 => Kind::Ack(Step::Pubrel),
        0x70 => Kind::Ack(Step::Pubcomp),
        0x82 => Kind::Subscribe,
        0xa2 => Kind::Unsubscribe,
        0xc0 => Kind::Pingreq,
        0xe0 => Kind::Disconnect,
        0x10 => return Err(Reason::protocol_error("a client sends CONNECT once")),
        0xf0 if version == Version::V5 => {
            return Err(Reason { code: 0x82, ..Reason::AUTHENTICATION });
        }
        _ => return Err(Reason::malformed("a packet has the type and flags of a client's")),
    })
}

/// The body and the whole length of a packet.
fn frame(bytes: &[u8], bytes_max: usize) -> Result<Option<(Fields<'_>, usize)>, Reason> {
    let Some(rest) = bytes.get(1..) else { return Ok(None) };
    let Some((length, width)) = remaining_length(rest)? else { return Ok(None) };
    let end = 1 + width + length;
    if end > bytes_max {
        return Err(Reason::TOO_LARGE);
    }
    Ok(bytes.get(1 + width..end).map(|body| (Fields(body), end)))
}

fn connect_frame(bytes: &[u8]) -> Result<Option<(Fields<'_>, usize)>, Reason> {
    require(matches!(bytes, [] | [0x10, ..]), "the first packet is a CONNECT without flags")?;
    frame(bytes, CONNECT_BYTES_MAX)
}

/// The name and the level of the protocol.
fn protocol<'a>(body: &mut Fields<'a>) -> Result<(&'a [u8], u8), Reason> {
    let name = body.binary()?;
    require(matches!(name, b"MQTT" | b"MQIsdp"), "the protocol is named MQTT")?;
    Ok((name, body.byte()?))
}

fn connect(version: Version, mut body: Fields<'_>) -> Result<Connect, Reason> {
    let flags = body.byte()?;
    let has = |flag: u8| flags & flag != 0;
    let (has_will, has_password, has_user) = (has(0x04), has(0x40), has(0x80));
    require(!has(0x01), "the reserved connect flag is zero")?;
    require(has_will || !has(0x38), "without a will its flags are zero")?;
    require(
        has_user || !has_password || version == Version::V5,
        "without a user name there is no password",
    )?;
    let keep_alive_s = body.short()?;
    let properties = body.properties(version, OF_CONNECT)?;
    let client_id = body.text()?;
    let will = has_will.then(|| will(flags, version, &mut body)).transpose()?;
    let user = has_user.then(|| body.text()).transpose()?;
    let password = has_password.then(|| body.binary()).transpose()?.map(<[u8]>::to_vec);
    body.end()?;
    Ok(Connect {
        version,
        is_bridge: false,
        client_id,
        user,
        password,
        clean_start: has(0x02),
        keep_alive_s,
        will,
        properties,
    })
}

fn will(flags: u8, version: Version, body: &mut Fields<'_>) -> Result<Publish, Reason> {
    let properties = body.properties(version, OF_WILL)?;
    let topic = body.text()?;
    check_topic_name(&topic)?;
    let payload = Bytes::copy_from_slice(body.binary()?);
    Ok(Publish {
        topic,
        payload,
        qos: qos(flags >> 3)?,
        retain: flags & 0x20 != 0,
        dup: false,
        properties,
    })
}

/// Reads the two lowest bits.
fn qos(bits: u8) -> Result<u8, Reason> {
    let qos = bits & 3;
    require(qos != 3, "there is no quality of service 3").map(|()| qos)
}

fn publish(first: u8, qos: u8, version: Version, body: &mut Fields<'_>) -> Result<Packet, Reason> {
    let topic = body.text()?;
    let packet_id = if qos > 0 { body.packet_id()? } else { 0 };
    let properties = body.properties(version, OF_PUBLISH)?;
    if !topic.is_empty() || properties.topic_alias.is_none() {
        check_topic_name(&topic)?;
    }
    let payload = Bytes::copy_from_slice(std::mem::take(&mut body.0));
    let publish =
        Publish { topic, payload, qos, retain: first & 1 != 0, dup: first & DUP != 0, properties };
    Ok(Packet::Publish { packet_id, publish })
}

fn ack(step: Step, version: Version, body: &mut Fields<'_>) -> Result<Packet, Reason> {
    let packet_id = body.packet_id()?;
    let (code, _) = reason(version, &[REASON_STRING], body)?;
    Ok(Packet::Ack { step, packet_id, is_failure: code >= 0x80 })
}

/// The reason code and the properties at the end of a packet. Each may be left out.
fn reason(
    version: Version,
    allowed: &[u8],
    body: &mut Fields<'_>,
) -> Result<(u8, Properties), Reason> {
    let code = if version == Version::V5 && !body.0.is_empty() { body.byte()? } else { 0 };
    if body.0.is_empty() {
        return Ok((code, Properties::default()));
    }
    Ok((code, body.properties(version, allowed)?))
}

fn subscribe(version: Version, body: &mut Fields<'_>) -> Result<Packet, Reason> {
    let packet_id = body.packet_id()?;
    let id = body.properties(version, &[SUBSCRIPTION_ID])?.subscription_id;
    let reserved = if version == Version::V5 { 0xc0 } else { 0xfc };
    let subscriptions = each_filter(body, |filter, body| {
        let options = body.byte()?;
        let (no_local, retain_handling) = (options & 4 != 0, options >> 4);
        require(options & reserved == 0, "reserved bits of a subscription are zero")?;
        require(retain_handling != 3, "there is no Retain Handling 3")?;
        if no_local && filter.starts_with("$share/") {
            return Err(Reason::protocol_error("a shared subscription has no No Local"));
        }
        let (qos, retain_as_published) = (qos(options)?, options & 8 != 0);
        Ok(Subscription { filter, qos, no_local, retain_as_published, retain_handling, id })
    })?;
    Ok(Packet::Subscribe { packet_id, subscriptions })
}

fn unsubscribe(version: Version, body: &mut Fields<'_>) -> Result<Packet, Reason> {
    let packet_id = body.packet_id()?;
    body.properties(version, &[])?;
    Ok(Packet::Unsubscribe { packet_id, filters: each_filter(body, |filter, _| Ok(filter))? })
}

/// Reads at least one filter, and with `entry` the fields after each.
fn each_filter<T>(
    body: &mut Fields<'_>,
    entry: impl Fn(String, &mut Fields<'_>) -> Result<T, Reason>,
) -> Result<Vec<T>, Reason> {
    let mut entries = Vec::new();
    while entries.len() < FILTERS_MAX {
        let filter = body.text()?;
        check_filter(&filter)?;
        entries.push(entry(filter, body)?);
        if body.0.is_empty() {
            return Ok(entries);
        }
    }
    Err(Reason::new(0x97, "a packet names at most 1,000 filters"))
}
