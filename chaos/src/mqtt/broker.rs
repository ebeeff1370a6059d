//! A client of the broker in MQTT 3.1.1 or 5, with what Azure's dialect lacks: QoS 2, retained messages, wills and resumed sessions.
//!
//! It keeps no state of messages. Its caller chooses the packet ids, and sends each acknowledgement.
//! In version 5, each message has its payload as Correlation Data. The reason codes of acknowledgements are ignored.

use std::collections::VecDeque;
use std::io;

use anyhow::{bail, ensure};
use bytes::{Buf as _, Bytes};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::timeout;

use super::codec::{self, Malformed, put_length, put_text};
use super::link::{CONNECT_TIMEOUT, Link};

/// The password of all clients. It has the form of a generated one, which the hub checks quickly.
pub const PASSWORD: &str = "drv_0123456789abcdefghijklmn";

/// The longest Session Expiry Interval, as a property.
const NEVER_EXPIRES: [u8; 5] = [0x11, 0xFF, 0xFF, 0xFF, 0xFF];

/// A message that is sent, or a will.
#[derive(Debug, Clone, Copy)]
pub struct Message<'a> {
    pub topic: &'a str,
    pub payload: &'a [u8],
    pub qos: u8,
    pub retain: bool,
}

/// The fields of a CONNECT, which has [`PASSWORD`].
#[derive(Debug, Clone, Copy)]
pub struct Login<'a> {
    /// A user of the broker, or a device.
    pub user: &'a str,
    pub client_id: &'a str,
    pub is_persistent: bool,
    pub is_version_5: bool,
    pub keep_alive_s: u16,
    pub will: Option<Message<'a>>,
}

/// An acknowledgement, with the first byte of its packet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ack {
    Puback = 0x40,
    Pubrec = 0x50,
    Pubrel = 0x62,
    Pubcomp = 0x70,
}

/// A message that was received.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Delivery {
    pub topic: Bytes,
    pub payload: Bytes,
    pub qos: u8,
    pub retain: bool,
    /// 0 at QoS 0.
    pub id: u16,
    /// Its properties are those that a client of version 5 sends.
    pub is_correlated: bool,
}

/// The packets that a broker sends.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Incoming {
    Publish(Delivery),
    Ack(Ack, u16),
    Connack { session_present: bool, code: u8 },
    Suback { code: u8 },
    Disconnect { code: u8 },
}

/// One connection. Dropping it closes the socket without a DISCONNECT.
pub struct Client {
    link: Link,
    /// Packets that arrived before a SUBACK.
    ahead: VecDeque<Incoming>,
    pub session_present: bool,
    pub is_version_5: bool,
}

impl Client {
    /// Logs in over any stream of bytes, and waits until a CONNACK accepts the connection.
    pub async fn over(
        stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
        login: &Login<'_>,
    ) -> anyhow::Result<Self> {
        let mut link = Link::new(Box::pin(stream));
        put_connect(&mut link.out, login);
        let is_version_5 = login.is_version_5;
        let mut client =
            Self { link, ahead: VecDeque::new(), session_present: false, is_version_5 };
        client.flush().await?;
        let answer = timeout(CONNECT_TIMEOUT, client.next()).await??;
        let Incoming::Connack { session_present, code: 0 } = answer else {
            bail!("{} was answered with {answer:?}", login.client_id)
        };
        Ok(Self { session_present, ..client })
    }

    /// Subscribes and waits for the SUBACK. Other packets that arrive meanwhile are returned later, in order.
    pub async fn subscribe(&mut self, filter: &str, qos: u8) -> anyhow::Result<()> {
        let mut body = u16::MAX.to_be_bytes().to_vec();
        put_properties(&mut body, self.is_version_5, &[]);
        put_text(&mut body, filter.as_bytes());
        body.push(qos);
        put_packet(&mut self.link.out, 0x82, &body);
        self.flush().await?;
        let mut before = VecDeque::new();
        loop {
            let packet = timeout(CONNECT_TIMEOUT, self.next()).await??;
            if let Incoming::Suback { code } = packet {
                self.ahead = before;
                ensure!(code == qos, "{filter} was answered with {code:#04x}");
                return Ok(());
            }
            before.push_back(packet);
        }
    }

    /// Queues a PUBLISH for the next [`Client::flush`]. At QoS 0 it has no `id`.
    pub fn publish(&mut self, message: &Message<'_>, id: u16) {
        put_publish(&mut self.link.out, 0x30, message, id, self.is_version_5);
    }

    /// The same with the DUP flag.
    pub fn publish_again(&mut self, message: &Message<'_>, id: u16) {
        put_publish(&mut self.link.out, 0x38, message, id, self.is_version_5);
    }

    /// Queues an acknowledgement.
    pub fn acknowledge(&mut self, ack: Ack, id: u16) {
        let [high, low] = id.to_be_bytes();
        self.link.out.extend_from_slice(&[ack as u8, 2, high, low]);
    }

    /// Sends DISCONNECT, and waits until the broker closes the connection.
    pub async fn disconnect(mut self) -> anyhow::Result<()> {
        codec::put_disconnect(&mut self.link.out);
        self.flush().await?;
        while timeout(CONNECT_TIMEOUT, self.next()).await?.is_ok() {}
        Ok(())
    }

    /// Writes the queued packets.
    pub async fn flush(&mut self) -> io::Result<()> {
        self.link.flush().await
    }

    /// A packet that has already arrived.
    fn arrived(&mut self) -> Result<Option<Incoming>, Malformed> {
        if let Some(packet) = self.ahead.pop_front() {
            return Ok(Some(packet));
        }
        let inbound = &mut self.link.inbound;
        let frame = codec::frame(inbound)?.filter(|(header, body)| header + body <= inbound.len());
        let Some((header_length, body_length)) = frame else { return Ok(None) };
        let first = inbound[0];
        inbound.advance(header_length);
        let packet = parse(first, inbound.split_to(body_length).freeze(), self.is_version_5);
        packet.map(Some).ok_or(Malformed("a packet that brokers do not send"))
    }

    /// Waits for the next packet. Cancel safe.
    pub async fn next(&mut self) -> anyhow::Result<Incoming> {
        loop {
            if let Some(packet) = self.arrived()? {
                return Ok(packet);
            }
            self.link.fill().await?;
        }
    }
}

fn put_connect(out: &mut Vec<u8>, login: &Login<'_>) {
    let will = login.will.map_or(0, |will| 4 | (will.qos << 3) | (u8::from(will.retain) << 5));
    let mut body = b"\x00\x04MQTT".to_vec();
    body.push(if login.is_version_5 { 5 } else { 4 });
    body.push(0xC0 | will | (u8::from(!login.is_persistent) << 1));
    body.extend_from_slice(&login.keep_alive_s.to_be_bytes());
    let expiry: &[u8] = if login.is_persistent { &NEVER_EXPIRES } else { &[] };
    put_properties(&mut body, login.is_version_5, expiry);
    put_text(&mut body, login.client_id.as_bytes());
    if let Some(will) = login.will {
        put_properties(&mut body, login.is_version_5, &[]);
        put_text(&mut body, will.topic.as_bytes());
        put_text(&mut body, will.payload);
    }
    put_text(&mut body, login.user.as_bytes());
    put_text(&mut body, PASSWORD.as_bytes());
    put_packet(out, 0x10, &body);
}

fn put_publish(out: &mut Vec<u8>, first: u8, message: &Message<'_>, id: u16, is_version_5: bool) {
    let Message { topic, payload, qos, retain } = *message;
    let mut body = Vec::new();
    put_text(&mut body, topic.as_bytes());
    if qos > 0 {
        body.extend_from_slice(&id.to_be_bytes());
    }
    put_properties(&mut body, is_version_5, &correlation(payload));
    body.extend_from_slice(payload);
    put_packet(out, first | (qos << 1) | u8::from(retain), &body);
}

fn put_packet(out: &mut Vec<u8>, first: u8, body: &[u8]) {
    out.push(first);
    put_length(out, body.len());
    out.extend_from_slice(body);
}

fn put_properties(body: &mut Vec<u8>, is_version_5: bool, properties: &[u8]) {
    if is_version_5 {
        put_length(body, properties.len());
        body.extend_from_slice(properties);
    }
}

/// The property Correlation Data.
fn correlation(data: &[u8]) -> Vec<u8> {
    let mut property = vec![0x09];
    put_text(&mut property, data);
    property
}

fn parse(first: u8, mut body: Bytes, is_version_5: bool) -> Option<Incoming> {
    if first == 0xE0 && is_version_5 {
        return Some(Incoming::Disconnect { code: body.try_get_u8().unwrap_or(0) });
    }
    let number = body.try_get_u16().ok()?;
    if first >> 4 == 3 {
        let topic = (body.len() >= number.into()).then(|| body.split_to(number.into()))?;
        let (qos, retain) = ((first >> 1) & 3, first & 1 == 1);
        let id = if qos == 0 { 0 } else { body.try_get_u16().ok()? };
        // MQTT and Protocol Buffers write lengths in the same way.
        let length =
            if is_version_5 { prost::decode_length_delimiter(&mut body).ok()? } else { 0 };
        let properties = (body.len() >= length).then(|| body.split_to(length))?;
        let is_correlated = length > 0 && properties == correlation(&body);
        let delivery = Delivery { topic, payload: body, qos, retain, id, is_correlated };
        return Some(Incoming::Publish(delivery));
    }
    match (first, &body[..]) {
        (0x90, [.., code]) => Some(Incoming::Suback { code: *code }),
        (_, [_, ..]) if !is_version_5 => None,
        (0x20, _) => Some(Incoming::Connack { session_present: number > 255, code: number as u8 }),
        _ => {
            let acks = [Ack::Puback, Ack::Pubrec, Ack::Pubrel, Ack::Pubcomp];
            acks.into_iter().find(|ack| *ack as u8 == first).map(|ack| Incoming::Ack(ack, number))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn version_5_writes_and_reads_properties() {
        let message = Message { topic: "t", payload: b"7", qos: 1, retain: false };
        let mut out = Vec::new();
        put_publish(&mut out, 0x30, &message, 2, true);
        assert_eq!(out, b"\x32\x0b\x00\x01t\x00\x02\x04\x09\x00\x0177");
        let read = |first: u8, body: &[u8]| parse(first, Bytes::copy_from_slice(body), true);
        let delivery = |is_correlated| {
            let (topic, payload) = (Bytes::from("t"), Bytes::from("7"));
            Incoming::Publish(Delivery {
                topic,
                payload,
                qos: 1,
                retain: false,
                id: 2,
                is_correlated,
            })
        };
        assert_eq!(read(0x32, &out[2..]), Some(delivery(true)));
        assert_eq!(read(0x32, b"\x00\x01t\x00\x02\x007"), Some(delivery(false)));
        assert_eq!(read(0x40, b"\x00\x04\x87\x00"), Some(Incoming::Ack(Ack::Puback, 4)));
        assert_eq!(read(0x90, b"\xff\xff\x00\x02"), Some(Incoming::Suback { code: 2 }));
    }
}
