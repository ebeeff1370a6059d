//! A scriptable client of the MQTT broker, for all versions, and the identities that it logs in as.

mod identities;
mod packets;

use std::collections::VecDeque;
use std::net::SocketAddr;

use anyhow::{Context, Result, bail, ensure};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

pub use self::identities::{PASSWORD, basic_header, create_device, create_user};
pub use self::packets::*;
use crate::{PATIENCE, Stream};

/// Settings for tests on several nodes. A needless election on a busy machine would close their connections.
pub const CALM: [(&str, &str); 2] = [("raft.election_min", "2s"), ("raft.election_max", "3s")];

/// One connection. Dropping it closes the socket without a DISCONNECT.
pub struct Client {
    stream: Box<dyn Stream>,
    level: u8,
    input: Vec<u8>,
    /// Messages that arrived while the client waited for another packet.
    inbox: VecDeque<Publish>,
    last_id: u16,
    pub session_present: bool,
    /// The properties of the CONNACK.
    pub terms: Vec<Property>,
}

impl std::fmt::Debug for Client {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Client").field("inbox", &self.inbox).finish_non_exhaustive()
    }
}

impl Client {
    /// Connects without TLS. A refusal reads `refused with CONNACK 0x87: REASON STRING`.
    pub async fn connect(address: SocketAddr, connect: &Connect) -> Result<Self> {
        let socket = TcpStream::connect(address).await?;
        socket.set_nodelay(true)?;
        Self::over(socket, connect).await
    }

    /// The same over any stream, such as TLS or a WebSocket.
    pub async fn over(
        stream: impl AsyncRead + AsyncWrite + Send + Sync + Unpin + 'static,
        connect: &Connect,
    ) -> Result<Self> {
        let mut client = Self {
            stream: Box::new(stream),
            level: connect.level,
            input: Vec::new(),
            inbox: VecDeque::new(),
            last_id: 0,
            session_present: false,
            terms: Vec::new(),
        };
        client.write(&connect.encode()).await?;
        let connack = client.expect(Kind::Connack).await?;
        let code = connack.code();
        ensure!(code == 0, "refused with CONNACK {code:#04x}: {}", connack.reason_string());
        Ok(Self { session_present: connack.id == 1, terms: connack.properties, ..client })
    }

    /// Publishes at QoS 1, and fails unless the broker accepts the message.
    pub async fn publish(&mut self, topic: &str, payload: impl AsRef<[u8]>) -> Result<()> {
        let code = self.send(Publish::new(topic, payload)).await?;
        ensure!(code < 0x80, "the publish to {topic} was refused with {code:#04x}");
        Ok(())
    }

    /// Publishes with the whole exchange of its QoS. Returns the reason code.
    pub async fn send(&mut self, publish: Publish) -> Result<u8> {
        let qos = publish.qos;
        let id = self.begin(publish).await?;
        if qos == 0 {
            return Ok(0);
        }
        let answer = self.expect(if qos == 1 { Kind::Puback } else { Kind::Pubrec }).await?;
        ensure!(answer.id == id, "{answer:?} does not answer the packet {id}");
        if qos == 2 && answer.code() < 0x80 {
            self.answer(Kind::Pubrel, id).await?;
            self.expect(Kind::Pubcomp).await?;
        }
        Ok(answer.code())
    }

    /// Writes a PUBLISH without waiting for an answer. Returns its packet id.
    pub async fn begin(&mut self, mut publish: Publish) -> Result<u16> {
        if publish.id == 0 {
            publish.id = self.next_id();
        }
        self.write(&publish.encode(self.level)).await?;
        Ok(publish.id)
    }

    /// Returns the granted QoS, or a code from 0x80 on. `options` is the QoS, with 4 for No Local, 8 for Retain As Published,
    /// and 16 times the Retain Handling.
    pub async fn subscribe(&mut self, filter: &str, options: u8) -> Result<u8> {
        Ok(self.subscribe_all(&[(filter, options)], &[]).await?.code())
    }

    /// Returns the SUBACK.
    pub async fn subscribe_all(
        &mut self,
        filters: &[(&str, u8)],
        properties: &[Property],
    ) -> Result<Control> {
        let entry = |(filter, options): &(&str, u8)| [sized(filter), vec![*options]].concat();
        let entries: Vec<u8> = filters.iter().flat_map(entry).collect();
        let (id, properties) = (self.next_id(), put_properties(self.level, properties));
        self.write(&framed(0x82, &[&id.to_be_bytes(), &properties, &entries])).await?;
        self.expect(Kind::Suback).await
    }

    /// Returns the reason code.
    pub async fn unsubscribe(&mut self, filter: &str) -> Result<u8> {
        let (id, properties) = (self.next_id(), put_properties(self.level, &[]));
        self.write(&framed(0xa2, &[&id.to_be_bytes(), &properties, &sized(filter)])).await?;
        Ok(self.expect(Kind::Unsuback).await?.code())
    }

    /// Waits for a message and acknowledges it, at QoS 2 with the whole exchange.
    pub async fn receive(&mut self) -> Result<Publish> {
        let publish = self.receive_unacknowledged().await?;
        self.acknowledge(&publish).await?;
        Ok(publish)
    }

    /// The messages before the one that has this payload.
    pub async fn receive_until(&mut self, marker: &str) -> Result<Vec<Publish>> {
        let mut before = Vec::new();
        loop {
            let publish = self.receive().await.with_context(|| format!("after {before:#?}"))?;
            if publish.payload == marker.as_bytes() {
                return Ok(before);
            }
            before.push(publish);
        }
    }

    pub async fn receive_unacknowledged(&mut self) -> Result<Publish> {
        if let Some(publish) = self.inbox.pop_front() {
            return Ok(publish);
        }
        match self.read().await.context("no message came")? {
            Packet::Publish(publish) => Ok(publish),
            Packet::Control(control) => bail!("expected a message, got {control:?}"),
        }
    }

    pub async fn acknowledge(&mut self, publish: &Publish) -> Result<()> {
        match publish.qos {
            0 => Ok(()),
            1 => self.answer(Kind::Puback, publish.id).await,
            _ => {
                self.answer(Kind::Pubrec, publish.id).await?;
                self.expect(Kind::Pubrel).await?;
                self.answer(Kind::Pubcomp, publish.id).await
            }
        }
    }

    /// Writes a PUBACK, PUBREC, PUBREL or PUBCOMP.
    pub async fn answer(&mut self, kind: Kind, id: u16) -> Result<()> {
        let first = ((kind as u8) << 4) | if kind == Kind::Pubrel { 2 } else { 0 };
        self.write(&framed(first, &[&id.to_be_bytes()])).await
    }

    /// Returns the number of messages that have arrived before the PINGRESP and were not received yet.
    pub async fn ping(&mut self) -> Result<usize> {
        self.write(&[0xc0, 0]).await?;
        self.expect(Kind::Pingresp).await?;
        Ok(self.inbox.len())
    }

    /// Sends DISCONNECT, and waits until the broker has closed the connection. Drover has then committed its end.
    pub async fn disconnect(mut self) -> Result<()> {
        self.write(&[0xe0, 0]).await?;
        self.until_closed().await.map(drop)
    }

    /// Waits for the end of the connection. Returns the broker's DISCONNECT, if it has sent one.
    pub async fn until_closed(&mut self) -> Result<Option<Control>> {
        // A reset also counts as the end.
        let rest = timeout(PATIENCE, self.stream.read_to_end(&mut self.input));
        rest.await.context("the broker does not close the connection")?.ok();
        while let Some(packet) = take_packet(&mut self.input, self.level)? {
            if let Packet::Control(control @ Control { kind: Kind::Disconnect, .. }) = packet {
                return Ok(Some(control));
            }
        }
        Ok(None)
    }

    /// Waits for the next packet that is no PUBLISH, and fails unless it is of this kind. Messages are kept for later.
    pub async fn expect(&mut self, kind: Kind) -> Result<Control> {
        loop {
            match self.read().await.with_context(|| format!("no {kind:?} came"))? {
                Packet::Publish(publish) => self.inbox.push_back(publish),
                Packet::Control(control) if control.kind == kind => return Ok(control),
                Packet::Control(control) => bail!("expected a {kind:?}, got {control:?}"),
            }
        }
    }

    /// Writes raw bytes.
    pub async fn write(&mut self, bytes: &[u8]) -> Result<()> {
        self.stream.write_all(bytes).await?;
        Ok(self.stream.flush().await?)
    }

    /// Cancel safe.
    async fn read(&mut self) -> Result<Packet> {
        loop {
            if let Some(packet) = take_packet(&mut self.input, self.level)? {
                return Ok(packet);
            }
            self.input.reserve(4096);
            let count = timeout(PATIENCE, self.stream.read_buf(&mut self.input)).await??;
            ensure!(count > 0, "the broker has closed the connection");
        }
    }

    fn next_id(&mut self) -> u16 {
        self.last_id = self.last_id % u16::MAX + 1;
        self.last_id
    }
}
