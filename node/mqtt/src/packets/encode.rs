//! Encodes the hub's packets, within the limits that a client has named in its CONNECT.

use drover_cluster::wire::publication::Publication;
use drover_core::broker::Text;

use super::fields::{
    ALIAS_MAXIMUM, ASSIGNED_ID, CONTENT_TYPE, CORRELATION, MAXIMUM_PACKET_SIZE, MESSAGE_EXPIRY,
    PAYLOAD_FORMAT, REASON_STRING, RECEIVE_MAXIMUM, RESPONSE_TOPIC, SERVER_KEEP_ALIVE,
    SESSION_EXPIRY, SUBSCRIPTION_ID, USER_PROPERTY,
};
use super::{ALIASES_MAX, PACKET_BYTES_MAX, Properties, Reason, Reply, Version, Welcome};

/// A PUBLISH from the hub.
#[derive(Debug, Clone, Copy, Default)]
pub struct Outgoing<'a> {
    pub topic: &'a str,
    pub payload: &'a [u8],
    pub qos: u8,
    pub retain: bool,
    pub dup: bool,
    pub packet_id: u16,
    pub subscription_ids: &'a [u32],
    /// The time that is left until the message expires.
    pub expiry_s: Option<u32>,
    /// The message whose properties are forwarded.
    pub origin: Option<&'a Publication>,
}

#[derive(Debug, Clone, Copy)]
pub struct Encoder {
    version: Version,
    packet_bytes_max: usize,
    is_terse: bool,
}

impl Encoder {
    /// `connect` has the properties of the client's CONNECT.
    pub fn new(version: Version, connect: &Properties) -> Self {
        let packet_bytes_max = connect.packet_bytes_max.unwrap_or(u32::MAX) as usize;
        Self { version, packet_bytes_max, is_terse: connect.is_terse }
    }

    /// Appends a PUBLISH. Returns `false`, and appends nothing, if the client cannot take it because of its size.
    pub fn publish(self, outgoing: &Outgoing<'_>, output: &mut Vec<u8>) -> bool {
        let Outgoing { topic, payload, qos, retain, dup, packet_id, .. } = *outgoing;
        if topic.len() > usize::from(u16::MAX) {
            return false;
        }
        let topic = Text::lossy(topic);
        let topic_length = topic.as_bytes().len() as u16;
        let first = 0x30 | (u8::from(dup) << 3) | (qos << 1) | u8::from(retain);
        let id = if qos > 0 { &packet_id.to_be_bytes()[..] } else { &[] };
        let properties = (self.version == Version::V5).then(|| forwarded(outgoing));
        let head = [&topic_length.to_be_bytes(), topic.as_bytes(), id];
        self.put(first, &head, properties.as_deref(), payload, output)
    }

    /// Appends a packet, if the client's version has it.
    pub fn reply(self, reply: &Reply, output: &mut Vec<u8>) {
        if self.version != Version::V5 {
            return self.reply_of_version_3(reply, output);
        }
        let mut explained = |first, head: &[&[u8]], text: &str, rest: &[u8]| {
            // The standard leaves the Reason String out of a packet that would be too long with it.
            let mut properties = Vec::new();
            put_text(REASON_STRING, Some(text).filter(|text| !text.is_empty()), &mut properties);
            if !self.put(first, head, Some(&properties), rest, output) {
                self.put(first, head, Some(&[]), rest, output);
            }
        };
        match reply {
            Reply::Connack(Ok(welcome)) => {
                let head = [u8::from(welcome.session_present), 0];
                let mut list = terms(welcome);
                let required = list.len();
                let hint = "this device is isolated: it exchanges messages only with the hub";
                put_text(REASON_STRING, welcome.is_isolated.then_some(hint), &mut list);
                if !self.put(0x20, &[&head], Some(&list), &[], output) {
                    self.put(0x20, &[&head], Some(&list[..required]), &[], output);
                }
            }
            Reply::Connack(Err(reason)) => explained(0x20, &[&[0, reason.code]], &reason.text, &[]),
            Reply::Ack { reason: Reason { code: 0, .. }, .. } | Reply::Pingresp => {
                self.reply_of_version_3(reply, output);
            }
            Reply::Ack { step, packet_id, reason } => {
                let text = self.explanation(std::slice::from_ref(reason));
                explained(*step as u8, &[&packet_id.to_be_bytes(), &[reason.code]], text, &[]);
            }
            Reply::Suback { packet_id, reasons } | Reply::Unsuback { packet_id, reasons } => {
                let first = if matches!(reply, Reply::Suback { .. }) { 0x90 } else { 0xb0 };
                let codes: Vec<u8> = reasons.iter().map(|reason| reason.code).collect();
                explained(first, &[&packet_id.to_be_bytes()], self.explanation(reasons), &codes);
            }
            Reply::Disconnect(reason) => explained(0xe0, &[&[reason.code]], &reason.text, &[]),
        }
    }

    fn reply_of_version_3(self, reply: &Reply, output: &mut Vec<u8>) {
        match reply {
            Reply::Connack(Ok(welcome)) => {
                let is_present = welcome.session_present && self.version != Version::V3_1;
                output.extend([0x20, 2, u8::from(is_present), 0]);
            }
            Reply::Connack(Err(reason)) => {
                if let Some(code) = reason.return_code() {
                    output.extend([0x20, 2, 0, code as u8]);
                }
            }
            Reply::Ack { step, packet_id, .. } => {
                let [high, low] = packet_id.to_be_bytes();
                output.extend([*step as u8, 2, high, low]);
            }
            Reply::Suback { packet_id, reasons } => {
                let codes: Vec<u8> = reasons.iter().map(|reason| reason.code.min(0x80)).collect();
                self.put(0x90, &[&packet_id.to_be_bytes()], None, &codes, output);
            }
            Reply::Unsuback { packet_id, .. } => {
                self.put(0xb0, &[&packet_id.to_be_bytes()], None, &[], output);
            }
            Reply::Pingresp => output.extend([0xd0, 0]),
            Reply::Disconnect(_) => {}
        }
    }

    /// The Reason String of an acknowledgement: that of its first failure.
    fn explanation(self, reasons: &[Reason]) -> &str {
        let failure = reasons.iter().find(|reason| reason.is_failure() && !self.is_terse);
        failure.map_or("", |reason| &reason.text)
    }

    /// Appends a packet unless it is too long for the client.
    fn put(
        self,
        first: u8,
        head: &[&[u8]],
        properties: Option<&[u8]>,
        rest: &[u8],
        output: &mut Vec<u8>,
    ) -> bool {
        let of_head: usize = head.iter().map(|part| part.len()).sum();
        let of_properties = properties.map_or(0, |list| width(list.len()) + list.len());
        let length = of_head + of_properties + rest.len();
        let whole = 1 + width(length) + length;
        if whole > self.packet_bytes_max {
            return false;
        }
        output.reserve(whole);
        output.push(first);
        put_variable(length, output);
        for part in head {
            output.extend_from_slice(part);
        }
        if let Some(list) = properties {
            put_variable(list.len(), output);
            output.extend_from_slice(list);
        }
        output.extend_from_slice(rest);
        true
    }
}

/// The properties of a CONNACK.
fn terms(welcome: &Welcome) -> Vec<u8> {
    let mut list = Vec::new();
    put_number(SESSION_EXPIRY, welcome.expiry_s.map(u32::to_be_bytes), &mut list);
    put_text(ASSIGNED_ID, welcome.assigned_id.as_deref(), &mut list);
    put_number(SERVER_KEEP_ALIVE, welcome.keep_alive_s.map(u16::to_be_bytes), &mut list);
    put_number(RECEIVE_MAXIMUM, Some(welcome.receive_max.to_be_bytes()), &mut list);
    put_number(ALIAS_MAXIMUM, Some(ALIASES_MAX.to_be_bytes()), &mut list);
    put_number(MAXIMUM_PACKET_SIZE, Some((PACKET_BYTES_MAX as u32).to_be_bytes()), &mut list);
    list
}

/// The properties of a PUBLISH.
fn forwarded(outgoing: &Outgoing<'_>) -> Vec<u8> {
    let mut list = Vec::new();
    put_number(MESSAGE_EXPIRY, outgoing.expiry_s.map(u32::to_be_bytes), &mut list);
    for id in outgoing.subscription_ids {
        list.push(SUBSCRIPTION_ID);
        put_variable(*id as usize, &mut list);
    }
    let Some(origin) = outgoing.origin else { return list };
    put_number(PAYLOAD_FORMAT, origin.is_utf8.then_some([1]), &mut list);
    put_text(CONTENT_TYPE, origin.content_type.as_deref(), &mut list);
    put_text(RESPONSE_TOPIC, origin.response_topic.as_deref(), &mut list);
    if let Some(correlation) = &origin.correlation {
        list.push(CORRELATION);
        put_binary(correlation, &mut list);
    }
    for (name, value) in &origin.user {
        put_text(USER_PROPERTY, Some(name), &mut list);
        put_binary(Text::lossy(value).as_bytes(), &mut list);
    }
    list
}

fn put_number<const WIDTH: usize>(id: u8, number: Option<[u8; WIDTH]>, list: &mut Vec<u8>) {
    if let Some(bytes) = number {
        list.push(id);
        list.extend(bytes);
    }
}

fn put_text(id: u8, text: Option<&str>, list: &mut Vec<u8>) {
    if let Some(text) = text {
        list.push(id);
        put_binary(Text::lossy(text).as_bytes(), list);
    }
}

fn put_binary(bytes: &[u8], output: &mut Vec<u8>) {
    let length = u16::try_from(bytes.len()).unwrap_or(u16::MAX);
    output.extend(length.to_be_bytes());
    output.extend_from_slice(&bytes[..length.into()]);
}

fn width(number: usize) -> usize {
    1 + number.checked_ilog2().unwrap_or(0) as usize / 7
}

fn put_variable(mut number: usize, output: &mut Vec<u8>) {
    while number > 0x7f {
        output.push(number as u8 | 0x80);
        number >>= 7;
    }
    output.push(number as u8);
}
