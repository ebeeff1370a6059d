//! One AMQP connection by TLS, with one session and any number of links. It keeps the credit, and reports the rest as events.
//!
//! It skips SASL, as the Node SDK does. It sends each message in one frame, and no heartbeats. Its counters do not wrap, because a
//! run has fewer than 2³¹ transfers.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::ops::RangeInclusive;

use anyhow::{Context as _, bail, ensure};
use bytes::{Bytes, BytesMut};
use drover_core::mailbox::Settlement;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio_rustls::client::TlsStream;

use super::codec::Item::{self, Bool, Coded, List, Map, Named, Null, Symbol, Text, Ubyte, Uint};
use super::codec::{Value, Values, code, put_frame};
use crate::mqtt::link::Tls;

const PROTOCOL: &[u8; 8] = b"AMQP\0\x01\0\0";
/// The size that most SDKs announce.
const FRAME_BYTES_MAX: usize = 64 << 10;
/// The session's windows never close. Only the credit of links limits the hub.
const WINDOW: Item<'_> = Uint(u32::MAX >> 1);
const SELECTOR: &str = "apache.org:selector-filter:string";

/// Our number for a link. It is used again after the link is detached.
pub type Handle = usize;

/// The state of a settled delivery. `Err` has the error that the hub gave.
pub type Outcome = Result<Settlement, String>;

/// What the hub has sent.
#[derive(Debug)]
pub enum Event {
    Attached(Handle),
    /// The hub has refused or ended a link. The text begins with the error condition.
    Detached(Handle, String),
    /// A delivery with its id and its sections.
    Message(u32, Bytes),
    /// The hub has settled these deliveries of ours.
    Settled(RangeInclusive<u32>, Outcome),
    /// The hub has answered our outcome for these deliveries of its own.
    Confirmed(RangeInclusive<u32>, Outcome),
}

/// A link on which the hub sends.
#[derive(Debug, Clone, Copy, Default)]
pub struct Source<'a> {
    pub address: &'a str,
    pub selector: Option<&'a str>,
    /// It is renewed whenever half of it is used.
    pub credit: u32,
    /// Receiver settle mode `second`: the caller sends each outcome, and the hub confirms it. Otherwise all is accepted at once.
    pub settles_second: bool,
}

#[derive(Debug, Default)]
struct Link {
    /// The delivery count, and the count at which the credit ends.
    count: u64,
    limit: u64,
    /// The credit that we give. It is 0 if we send.
    credit: u32,
    settles_second: bool,
    /// The id and the first frames of an unfinished delivery.
    partial: Option<(u32, Vec<u8>)>,
}

pub struct Connection {
    stream: TlsStream<TcpStream>,
    inbound: BytesMut,
    /// Bytes to be written by the next [`Connection::flush`].
    pub out: Vec<u8>,
    links: Vec<Option<Link>>,
    /// Our handle for each handle of the hub.
    handles: BTreeMap<u64, Handle>,
    next_incoming: u64,
    next_outgoing: u64,
    /// The transfer at which the hub's window ends.
    window_end: u64,
}

impl Connection {
    /// Opens the connection and begins the session. The caller must limit the time.
    pub async fn open(address: SocketAddr, tls: &Tls, host: &str) -> anyhow::Result<Self> {
        let tcp = TcpStream::connect(address).await?;
        tcp.set_nodelay(true)?;
        let mut out = PROTOCOL.to_vec();
        let open = [Text("chaos"), Text(host), Uint(FRAME_BYTES_MAX as u32)];
        put_frame(&mut out, code::OPEN, &open, &[]);
        put_frame(&mut out, code::BEGIN, &[Null, Uint(0), WINDOW, WINDOW], &[]);
        let mut connection = Self {
            stream: tls.over(tcp).await?,
            inbound: BytesMut::new(),
            out,
            links: Vec::new(),
            handles: BTreeMap::new(),
            next_incoming: 0,
            next_outgoing: 0,
            window_end: 0,
        };
        connection.flush().await?;
        let mut protocol = [0; 8];
        connection.stream.read_exact(&mut protocol).await?;
        ensure!(protocol == *PROTOCOL, "the hub speaks {}", protocol.escape_ascii());
        Ok(connection)
    }

    /// Attaches a link on which we send.
    pub fn attach_target(&mut self, address: &str) -> Handle {
        self.attach(Link::default(), &[Text("chaos")], &[Text(address)])
    }

    pub fn attach_source(&mut self, source: Source<'_>) -> Handle {
        let Source { address, selector, credit, settles_second } = source;
        let expression = Text(selector.unwrap_or_default());
        let filter = [Symbol(SELECTOR), Named(SELECTOR, &expression)];
        let filter = selector.map_or(Null, |_| Map(&filter));
        let source = [Text(address), Null, Null, Null, Null, Null, Null, filter];
        self.attach(Link { credit, settles_second, ..Link::default() }, &source, &[Text("chaos")])
    }

    fn attach(&mut self, link: Link, source: &[Item<'_>], target: &[Item<'_>]) -> Handle {
        let handle = self.links.iter().position(Option::is_none).unwrap_or_else(|| {
            self.links.push(None);
            self.links.len() - 1
        });
        let (name, source, target) = (handle.to_string(), List(source), List(target));
        let fields = [
            Text(&name),
            Uint(handle as u32),
            Bool(link.credit > 0),
            Null,
            Ubyte(link.settles_second.into()),
            Coded(code::SOURCE, &source),
            Coded(code::TARGET, &target),
            Null,
            Null,
            Uint(0),
        ];
        put_frame(&mut self.out, code::ATTACH, &fields, &[]);
        self.links[handle] = Some(link);
        handle
    }

    /// Whether the hub takes another message on this link.
    pub fn has_credit(&self, handle: Handle) -> bool {
        let has_credit = self.links[handle].as_ref().is_some_and(|link| link.count < link.limit);
        has_credit && self.next_outgoing < self.window_end
    }

    /// Sends a message on a link that has credit, and returns its delivery id.
    pub fn send(&mut self, handle: Handle, sections: &[Item<'_>]) -> u32 {
        self.links[handle].as_mut().expect("a link with credit is attached").count += 1;
        let id = self.next_outgoing as u32;
        self.next_outgoing += 1;
        let tag = id.to_be_bytes();
        let fields = [Uint(handle as u32), Uint(id), Item::Binary(&tag), Uint(0)];
        put_frame(&mut self.out, code::TRANSFER, &fields, sections);
        id
    }

    /// Sends the outcome of a delivery and leaves it unsettled, so that the hub confirms it.
    pub fn settle(&mut self, id: u32, settlement: Settlement) {
        let state = match settlement {
            Settlement::Complete => code::ACCEPTED,
            Settlement::Reject => code::REJECTED,
            Settlement::Abandon => code::RELEASED,
        };
        let fields = [Bool(true), Uint(id), Null, Bool(false), Coded(state, &List(&[]))];
        put_frame(&mut self.out, code::DISPOSITION, &fields, &[]);
    }

    /// Writes what is in `out`. Cancel safe.
    pub async fn flush(&mut self) -> anyhow::Result<()> {
        while !self.out.is_empty() {
            let written = self.stream.write(&self.out).await?;
            ensure!(written > 0, "the connection takes no more bytes");
            self.out.drain(..written);
        }
        Ok(self.stream.flush().await?)
    }

    /// Flushes and waits for more bytes. The end of the connection is an error. Cancel safe.
    pub async fn exchange(&mut self) -> anyhow::Result<()> {
        self.flush().await?;
        self.inbound.reserve(4096);
        ensure!(self.stream.read_buf(&mut self.inbound).await? > 0, "the connection has ended");
        Ok(())
    }

    /// Waits for the next event. Cancel safe.
    pub async fn next(&mut self) -> anyhow::Result<Event> {
        loop {
            if let Some(event) = self.arrived()? {
                return Ok(event);
            }
            self.exchange().await?;
        }
    }

    /// An event that has already arrived. Does not wait.
    pub fn arrived(&mut self) -> anyhow::Result<Option<Event>> {
        while let Some(size) = self.inbound.first_chunk() {
            let size = u32::from_be_bytes(*size) as usize;
            ensure!((8..=FRAME_BYTES_MAX).contains(&size), "a frame of {size} bytes");
            if self.inbound.len() < size {
                break;
            }
            let frame = self.inbound.split_to(size).freeze();
            let body = frame.get(4 * usize::from(frame[4])..).context("a frame without a body")?;
            // An empty frame is a heartbeat.
            if !body.is_empty()
                && let Some(event) = self.take(&frame.slice_ref(body))?
            {
                return Ok(Some(event));
            }
        }
        Ok(None)
    }

    fn take(&mut self, body: &Bytes) -> anyhow::Result<Option<Event>> {
        let mut values = Values(body);
        let frame = values.next().context("a malformed frame")?;
        match frame.code.context("a frame without a descriptor")? {
            code::OPEN => {}
            code::BEGIN => {
                let [_, next_outgoing, window] = frame.fields();
                (self.next_incoming, self.window_end) = (number(next_outgoing)?, number(window)?);
            }
            code::ATTACH => return self.take_attach(frame),
            code::FLOW => {
                let [next_incoming, window, _, _, handle, count, credit] = frame.fields();
                self.window_end = next_incoming.number().unwrap_or(0) + number(window)?;
                if !handle.is_null()
                    && let (_, link @ Link { credit: 0, .. }) = self.link(handle)?
                {
                    link.limit = count.number().unwrap_or(0) + number(credit)?;
                }
            }
            code::TRANSFER => return self.take_transfer(frame, body.slice_ref(values.0)),
            code::DISPOSITION => {
                let [is_receiver, first, last, is_settled, state] = frame.fields();
                ensure!(is_settled.is_true(), "the hub has left a delivery unsettled");
                let first = number(first)?;
                let ids = first as u32..=last.number().unwrap_or(first) as u32;
                let event = if is_receiver.is_true() { Event::Settled } else { Event::Confirmed };
                return Ok(Some(event(ids, outcome(state))));
            }
            code::DETACH => {
                let [theirs, _, error] = frame.fields();
                let handle = self.handles.remove(&number(theirs)?).context("an unknown handle")?;
                self.links[handle] = None;
                put_frame(&mut self.out, code::DETACH, &[Uint(handle as u32), Bool(true)], &[]);
                return Ok(Some(Event::Detached(handle, error_text(error))));
            }
            code::END | code::CLOSE => bail!("closed with {}", error_text(frame.fields::<1>()[0])),
            other => bail!("a frame of type {other}"),
        }
        Ok(None)
    }

    fn take_attach(&mut self, frame: Value<'_>) -> anyhow::Result<Option<Event>> {
        let [name, theirs, _, _, _, source, target, _, _, count] = frame.fields();
        self.handles.insert(number(theirs)?, name.text().context("a link's name")?.parse()?);
        let (handle, link) = self.link(theirs)?;
        // A refusal has no terminus, and a detach follows it.
        if (if link.credit > 0 { source } else { target }).is_null() {
            return Ok(None);
        }
        if link.credit > 0 {
            link.count = number(count)?;
            self.renew(handle);
        }
        Ok(Some(Event::Attached(handle)))
    }

    fn take_transfer(&mut self, frame: Value<'_>, part: Bytes) -> anyhow::Result<Option<Event>> {
        let [theirs, id, _, _, is_settled, has_more] = frame.fields();
        self.next_incoming += 1;
        let (handle, link) = self.link(theirs)?;
        if has_more.is_true() {
            let partial = link.partial.take().map_or_else(|| begin(id), Ok)?;
            link.partial.insert(partial).1.extend_from_slice(&part);
            return Ok(None);
        }
        let (id, sections) = match link.partial.take() {
            Some((id, first)) => (id, [&first, &part[..]].concat().into()),
            None => (number(id)? as u32, part),
        };
        ensure!(link.count < link.limit, "the hub has sent more than its credit");
        link.count += 1;
        let is_low = link.limit - link.count <= u64::from(link.credit / 2);
        if !link.settles_second && !is_settled.is_true() {
            let fields =
                [Bool(true), Uint(id), Null, Bool(true), Coded(code::ACCEPTED, &List(&[]))];
            put_frame(&mut self.out, code::DISPOSITION, &fields, &[]);
        }
        if is_low {
            self.renew(handle);
        }
        Ok(Some(Event::Message(id, sections)))
    }

    /// Gives a link its full credit.
    fn renew(&mut self, handle: Handle) {
        let link = self.links[handle].as_mut().expect("the caller has just used the link");
        link.limit = link.count + u64::from(link.credit);
        let [incoming, outgoing, handle, count] =
            [self.next_incoming, self.next_outgoing, handle as u64, link.count]
                .map(|number| Uint(number as u32));
        let fields = [incoming, WINDOW, outgoing, WINDOW, handle, count, Uint(link.credit)];
        put_frame(&mut self.out, code::FLOW, &fields, &[]);
    }

    /// Finds a link by the hub's handle.
    fn link(&mut self, theirs: Value<'_>) -> anyhow::Result<(Handle, &mut Link)> {
        let handle = *self.handles.get(&number(theirs)?).context("an unknown handle")?;
        let link = self.links.get_mut(handle).and_then(Option::as_mut);
        Ok((handle, link.context("a link that we have not attached")?))
    }
}

fn begin(id: Value<'_>) -> anyhow::Result<(u32, Vec<u8>)> {
    Ok((number(id)? as u32, Vec::new()))
}

fn number(field: Value<'_>) -> anyhow::Result<u64> {
    field.number().context("a frame lacks a number")
}

fn outcome(state: Value<'_>) -> Outcome {
    let [error] = state.fields();
    match state.code {
        Some(code::ACCEPTED) => Ok(Settlement::Complete),
        Some(code::REJECTED) if error.is_null() => Ok(Settlement::Reject),
        Some(code::RELEASED) => Ok(Settlement::Abandon),
        _ => Err(error_text(error)),
    }
}

fn error_text(error: Value<'_>) -> String {
    error.fields::<2>().map(|field| field.text().unwrap_or_default()).join(": ")
}
