//! The packets of MQTT 3.1, 3.1.1 and 5, as a client writes and reads them. They share no code with the hub's.

use anyhow::{Context, Result, bail, ensure};

pub const PAYLOAD_FORMAT: u8 = 0x01;
pub const MESSAGE_EXPIRY: u8 = 0x02;
pub const CONTENT_TYPE: u8 = 0x03;
pub const RESPONSE_TOPIC: u8 = 0x08;
pub const CORRELATION: u8 = 0x09;
pub const SUBSCRIPTION_ID: u8 = 0x0b;
pub const SESSION_EXPIRY: u8 = 0x11;
pub const ASSIGNED_ID: u8 = 0x12;
pub const WILL_DELAY: u8 = 0x18;
pub const REASON_STRING: u8 = 0x1f;
pub const RECEIVE_MAXIMUM: u8 = 0x21;
pub const TOPIC_ALIAS: u8 = 0x23;
pub const MAXIMUM_PACKET_SIZE: u8 = 0x27;
const USER_PROPERTY: u8 = 0x26;

/// A property of version 5, with its identifier. Older versions do not send it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Property {
    Number(u8, u32),
    /// Binary data too.
    Text(u8, String),
    User(String, String),
}

/// The width of a numeric property. 0 stands for a variable width.
fn width(id: u8) -> Option<usize> {
    match id {
        SUBSCRIPTION_ID => Some(0),
        0x01 | 0x17 | 0x19 | 0x24 | 0x25 | 0x28..=0x2a => Some(1),
        0x13 | 0x21..=0x23 => Some(2),
        0x02 | 0x11 | 0x18 | 0x27 => Some(4),
        _ => None,
    }
}

/// A message, in either direction, or a will.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Publish {
    pub topic: String,
    pub payload: Vec<u8>,
    pub qos: u8,
    pub retain: bool,
    pub dup: bool,
    /// When this is 0, the client chooses the packet id.
    pub id: u16,
    pub properties: Vec<Property>,
}

impl Publish {
    /// With QoS 1.
    pub fn new(topic: &str, payload: impl AsRef<[u8]>) -> Self {
        Self { topic: topic.into(), payload: payload.as_ref().into(), qos: 1, ..Self::default() }
    }

    pub fn qos(self, qos: u8) -> Self {
        Self { qos, ..self }
    }

    pub fn retained(self) -> Self {
        Self { retain: true, ..self }
    }

    pub fn with(mut self, property: Property) -> Self {
        self.properties.push(property);
        self
    }

    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.payload).into_owned()
    }

    pub fn json(&self) -> Result<serde_json::Value> {
        serde_json::from_slice(&self.payload).with_context(|| format!("{self:?} is not JSON"))
    }

    pub fn encode(&self, level: u8) -> Vec<u8> {
        let id = if self.qos > 0 { &self.id.to_be_bytes()[..] } else { &[] };
        let first = 0x30 | (u8::from(self.dup) << 3) | (self.qos << 1) | u8::from(self.retain);
        let properties = put_properties(level, &self.properties);
        framed(first, &[&sized(&self.topic), id, &properties, &self.payload])
    }
}

impl std::fmt::Debug for Publish {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { topic, qos, retain, dup, id, properties, .. } = self;
        let text = self.text();
        write!(f, "{topic} {text:.200} qos={qos} retain={retain} dup={dup} id={id} {properties:?}")
    }
}

/// A CONNECT.
#[derive(Debug, Clone, Default)]
pub struct Connect {
    /// 3 for MQTT 3.1, 4 for 3.1.1, or 5. A bridge adds 0x80.
    pub level: u8,
    pub client_id: String,
    /// An empty user name or password is not sent.
    pub user: String,
    pub password: String,
    pub is_resuming: bool,
    pub keep_alive_s: u16,
    pub will: Option<Publish>,
    pub properties: Vec<Property>,
}

impl Connect {
    /// A clean session without a client id.
    pub fn new(level: u8, user: &str, password: &str) -> Self {
        Self { level, user: user.into(), password: password.into(), ..Self::default() }
    }

    pub fn id(self, client_id: &str) -> Self {
        Self { client_id: client_id.into(), ..self }
    }

    /// Resumes the session, and keeps it for an hour.
    pub fn persistent(self) -> Self {
        Self { is_resuming: true, ..self }.with(Property::Number(SESSION_EXPIRY, 3600))
    }

    pub fn will(self, will: Publish) -> Self {
        Self { will: Some(will), ..self }
    }

    pub fn with(mut self, property: Property) -> Self {
        self.properties.push(property);
        self
    }

    pub fn encode(&self) -> Vec<u8> {
        let mut flags = u8::from(!self.is_resuming) << 1;
        let mut rest =
            [put_properties(self.level, &self.properties), sized(&self.client_id)].concat();
        if let Some(will) = &self.will {
            flags |= 4 | (will.qos << 3) | (u8::from(will.retain) << 5);
            rest.extend(put_properties(self.level, &will.properties));
            rest.extend([sized(&will.topic), sized(&will.payload)].concat());
        }
        for (flag, field) in [(0x80, &self.user), (0x40, &self.password)] {
            if !field.is_empty() {
                flags |= flag;
                rest.extend(sized(field));
            }
        }
        let name = sized(if self.level & 0x7f == 3 { "MQIsdp" } else { "MQTT" });
        framed(0x10, &[&name, &[self.level, flags], &self.keep_alive_s.to_be_bytes(), &rest])
    }
}

/// The type of a packet other than PUBLISH.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Connack = 2,
    Puback = 4,
    Pubrec = 5,
    Pubrel = 6,
    Pubcomp = 7,
    Suback = 9,
    Unsuback = 11,
    Pingresp = 13,
    Disconnect = 14,
}

/// A packet other than PUBLISH.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Control {
    pub kind: Kind,
    /// The packet id. In a CONNACK, the flags.
    pub id: u16,
    pub codes: Vec<u8>,
    pub properties: Vec<Property>,
}

impl Control {
    /// The first reason code. A packet without one means success.
    pub fn code(&self) -> u8 {
        self.codes.first().copied().unwrap_or(0)
    }

    pub fn reason_string(&self) -> &str {
        let text = self.properties.iter().find_map(|property| match property {
            Property::Text(REASON_STRING, text) => Some(text.as_str()),
            Property::Text(..) | Property::Number(..) | Property::User(..) => None,
        });
        text.unwrap_or_default()
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Packet {
    Publish(Publish),
    Control(Control),
}

pub(super) fn sized(field: impl AsRef<[u8]>) -> Vec<u8> {
    [&(field.as_ref().len() as u16).to_be_bytes(), field.as_ref()].concat()
}

fn variable(number: usize) -> Vec<u8> {
    let mut bytes = Vec::new();
    prost::encode_length_delimiter(number, &mut bytes).expect("a vector grows");
    bytes
}

pub(super) fn framed(first: u8, parts: &[&[u8]]) -> Vec<u8> {
    let body = parts.concat();
    [vec![first], variable(body.len()), body].concat()
}

pub(super) fn put_properties(level: u8, properties: &[Property]) -> Vec<u8> {
    let encoded = properties.iter().flat_map(|property| match property {
        Property::Number(id, number) => match width(*id) {
            Some(width @ 1..) => [&[*id][..], &number.to_be_bytes()[4 - width..]].concat(),
            _ => [vec![*id], variable(*number as usize)].concat(),
        },
        Property::Text(id, text) => [vec![*id], sized(text)].concat(),
        Property::User(name, value) => [vec![USER_PROPERTY], sized(name), sized(value)].concat(),
    });
    let encoded: Vec<u8> = encoded.collect();
    if level == 5 { [variable(encoded.len()), encoded].concat() } else { Vec::new() }
}

/// Removes the first packet from `input`, if it is complete.
pub(super) fn take_packet(input: &mut Vec<u8>, level: u8) -> Result<Option<Packet>> {
    let Some((&first, rest)) = input.split_first() else { return Ok(None) };
    let mut rest = Fields(rest);
    let Ok(body) = rest.number(0).and_then(|length| rest.take(length as usize)) else {
        return Ok(None);
    };
    let (packet, length) = (parse(first, Fields(body), level)?, input.len() - rest.0.len());
    input.drain(..length);
    Ok(Some(packet))
}

fn parse(first: u8, mut body: Fields<'_>, level: u8) -> Result<Packet> {
    use Kind::{Connack, Disconnect, Pingresp, Puback, Pubcomp, Pubrec, Pubrel, Suback, Unsuback};
    if first >> 4 == 3 {
        let (topic, qos) = (body.text()?, (first >> 1) & 3);
        let id = if qos > 0 { body.number(2)? as u16 } else { 0 };
        let (properties, payload) = (body.properties(level)?, body.0.to_vec());
        let (retain, dup) = (first & 1 != 0, first & 8 != 0);
        return Ok(Packet::Publish(Publish { topic, payload, qos, retain, dup, id, properties }));
    }
    let kinds = [Connack, Puback, Pubrec, Pubrel, Pubcomp, Suback, Unsuback, Pingresp, Disconnect];
    let is_it = |kind: &Kind| first == ((*kind as u8) << 4) | if *kind == Pubrel { 2 } else { 0 };
    let Some(kind) = kinds.into_iter().find(is_it) else { bail!("a packet begins with {first}") };
    let id = match kind {
        Pingresp | Disconnect => 0,
        Connack => body.number(1)?,
        Puback | Pubrec | Pubrel | Pubcomp | Suback | Unsuback => body.number(2)?,
    };
    let (codes, properties) = if matches!(kind, Suback | Unsuback) {
        let properties = body.properties(level)?;
        (body.take(body.0.len())?, properties)
    } else {
        let code = body.take(body.0.len().min(1))?;
        (code, if body.0.is_empty() { Vec::new() } else { body.properties(level)? })
    };
    ensure!(body.0.is_empty(), "a {kind:?} has more bytes than fields");
    Ok(Packet::Control(Control { kind, id: id as u16, codes: codes.to_vec(), properties }))
}

struct Fields<'a>(&'a [u8]);

impl<'a> Fields<'a> {
    fn take(&mut self, length: usize) -> Result<&'a [u8]> {
        self.0.split_off(..length).context("a packet is too short")
    }

    fn number(&mut self, width: usize) -> Result<u32> {
        if width == 0 {
            return Ok(prost::decode_length_delimiter(&mut self.0)? as u32);
        }
        Ok(self.take(width)?.iter().fold(0, |number, byte| (number << 8) | u32::from(*byte)))
    }

    fn text(&mut self) -> Result<String> {
        let length = self.number(2)?;
        Ok(String::from_utf8_lossy(self.take(length as usize)?).into_owned())
    }

    fn properties(&mut self, level: u8) -> Result<Vec<Property>> {
        let length = if level == 5 { self.number(0)? } else { 0 };
        let (mut rest, mut properties) = (Fields(self.take(length as usize)?), Vec::new());
        while let Ok(&[id]) = rest.take(1) {
            properties.push(match width(id) {
                Some(width) => Property::Number(id, rest.number(width)?),
                None if id == USER_PROPERTY => Property::User(rest.text()?, rest.text()?),
                None => Property::Text(id, rest.text()?),
            });
        }
        Ok(properties)
    }
}
