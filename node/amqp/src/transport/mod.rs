//! The state machine of a connection: SASL, sessions, links and credit (AMQP 1.0, parts 2 and 5).
//!
//! Bytes and times go in, bytes and [`Event`]s come out. It knows no addresses and no credentials: the caller answers each login
//! and each attach. A client that breaks the protocol loses its link or its connection, with an error that says why.
//!
//! The hub answers a session on the client's channel and a link with the client's handle, so both directions share their numbers.
//!
//! | file | does |
//! |---|---|
//! | this one | the handshake, the dispatch of frames, time, the end |
//! | `links` | sessions; attaching and detaching links |
//! | `receive` | messages from the client, their credit and their settlement |
//! | `send` | messages to the client, its credit and its outcomes |

mod links;
mod receive;
mod send;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use drover_base::clock::has_stalled;
use tokio::time::Instant;

pub use self::links::{Attach, LinkId, Terms};
use self::links::{Link, Session};
pub use self::receive::{Incoming, Receipt};
pub use self::send::{DeliveryId, Outcome, Settled};
use crate::codec::frame::{self, AMQP_HEADER, Frame, HEARTBEAT, SASL_HEADER, code};
use crate::codec::{Value, Writer};
use crate::error::{Condition, Error};

/// The largest frame that the hub announces.
pub const FRAME_BYTES_MAX: usize = 64 * 1024;
/// The most links, and the most sessions, that a connection can have.
pub const LINKS_MAX: usize = 8_192;
/// No further message is sent while this many bytes wait for the socket.
const OUTPUT_BYTES_FULL: usize = 64 * 1024;
/// Azure's SDK for Java begins a session for each of its 1,000 devices before it sends a token. One costs less than 100 bytes.
const SESSIONS_MIN: usize = 1_024;
/// The smallest frames that a peer may ask for (§2.7.1).
const FRAME_BYTES_MIN: u32 = 512;
const HEARTBEAT_INTERVAL_MIN: Duration = Duration::from_millis(100);

const MECHANISMS: [&str; 4] = ["MSSBCBS", "PLAIN", "ANONYMOUS", "EXTERNAL"];

/// What a client may use. The caller raises the limits when the client has shown a credential.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    pub frame_bytes: usize,
    /// A refused link counts until the client detaches it. There may be as many sessions, and always 1,024.
    pub links: usize,
    /// No frame is read while unsettled messages have this many bytes. Incomplete ones may have twice as many.
    pub held_bytes: usize,
    /// No frame is read while this many bytes wait for the socket, because most frames have an answer.
    pub output_bytes: usize,
}

impl Limits {
    /// Enough for tokens. There can be thousands of such connections.
    pub const STRANGER: Self =
        Self { frame_bytes: 16 * 1024, links: 8, held_bytes: 16 * 1024, output_bytes: 16 * 1024 };
}

/// What the caller must know or decide.
#[derive(Debug)]
pub enum Event {
    /// The client uses SASL PLAIN. Answer with [`Transport::end_login`].
    Login { user: String, password: String },
    /// Answer with [`Transport::accept`] or [`Transport::detach`]. Call [`Transport::release`] when the link is no longer needed.
    Attach(LinkId, Box<Attach>),
    /// The link has a message, an outcome or room to send, or is detached.
    Changed(LinkId),
    /// The client was sent this error.
    Told(Error),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// Clients may skip SASL.
    FirstHeader,
    SaslInit,
    /// The caller checks a password.
    Login,
    SecondHeader,
    Open,
    Opened,
    Closed,
}

#[derive(Debug)]
pub struct Transport {
    phase: Phase,
    /// The container id, and the tracking id of errors.
    name: Box<str>,
    /// The host name that the client has asked for.
    host: Option<Box<str>>,
    limits: Limits,
    idle_timeout: Duration,
    /// How often the client wants to hear from the hub.
    heartbeat: Option<Duration>,
    peer_frame_bytes: usize,
    heard: Instant,
    /// The hub was not reading at the last frame, write or check of the time. So frames may wait unread.
    was_paused: bool,
    /// When the socket last took bytes.
    wrote: Instant,
    /// Since when the socket has taken nothing of the output.
    stalled: Option<Instant>,
    sessions: BTreeMap<u16, Session>,
    /// The client's links, until it detaches them.
    handles: BTreeMap<(u16, u32), LinkId>,
    /// The caller's links, until it releases them.
    links: BTreeMap<LinkId, Box<Link>>,
    last_link: LinkId,
    /// Bytes of complete messages that are not settled, and of incomplete ones.
    held_bytes: usize,
    partial_bytes: usize,
    /// Links that have credit, and wait for the socket or for the window of their session.
    blocked: Vec<LinkId>,
    /// Links whose unused credit the client wants back.
    draining: Vec<LinkId>,
    events: VecDeque<Event>,
    output: Vec<u8>,
    /// The error that the connection was closed with.
    failure: Option<Error>,
}

impl Transport {
    pub fn new(name: &str, idle_timeout: Duration, now: Instant) -> Self {
        Self {
            phase: Phase::FirstHeader,
            name: name.into(),
            host: None,
            limits: Limits::STRANGER,
            idle_timeout,
            heartbeat: None,
            peer_frame_bytes: FRAME_BYTES_MIN as usize,
            heard: now,
            was_paused: false,
            wrote: now,
            stalled: None,
            sessions: BTreeMap::new(),
            handles: BTreeMap::new(),
            links: BTreeMap::new(),
            last_link: LinkId::default(),
            held_bytes: 0,
            partial_bytes: 0,
            blocked: Vec::new(),
            draining: Vec::new(),
            events: VecDeque::new(),
            output: Vec::new(),
            failure: None,
        }
    }

    pub fn set_limits(&mut self, limits: Limits) {
        self.limits = limits;
    }

    pub fn host(&self) -> Option<&str> {
        self.host.as_deref()
    }

    pub fn is_closed(&self) -> bool {
        self.phase == Phase::Closed
    }

    /// The error that the hub has closed the connection with.
    pub fn failure(&self) -> Option<&Error> {
        self.failure.as_ref()
    }

    /// Whether unsettled messages keep the connection from reading.
    pub fn is_full(&self) -> bool {
        self.held_bytes >= self.limits.held_bytes
    }

    pub fn wants_input(&self) -> bool {
        !matches!(self.phase, Phase::Login | Phase::Closed)
            && !self.is_full()
            && self.output.len() < self.limits.output_bytes
    }

    pub fn poll_event(&mut self) -> Option<Event> {
        let event = self.events.pop_front();
        match &event {
            Some(Event::Changed(id)) => {
                self.links.entry(*id).and_modify(|link| link.is_announced = false);
            }
            None if self.events.capacity() > 4 => self.events = VecDeque::new(),
            Some(_) | None => {}
        }
        event
    }

    /// The bytes for the socket.
    pub fn output(&self) -> &[u8] {
        &self.output
    }

    /// The socket has taken this many bytes of the output; 0 if it is full.
    pub fn handle_written(&mut self, count: usize, now: Instant) {
        if count == 0 {
            self.stalled.get_or_insert(now);
            return;
        }
        (self.wrote, self.stalled) = (now, None);
        if count == self.output.len() {
            self.output = Vec::new();
        } else {
            self.output.drain(..count);
        }
        if self.output.len() < OUTPUT_BYTES_FULL {
            self.unblock();
        }
        self.excuse_pause(now);
    }

    /// While the hub is not reading, silence is not the client's fault. The pause may have ended only just now.
    fn excuse_pause(&mut self, now: Instant) {
        let is_paused = !self.wants_input();
        if is_paused || self.was_paused {
            self.heard = now;
        }
        self.was_paused = is_paused;
    }

    /// Processes complete frames while it [wants input](Self::wants_input). Returns how many bytes it has used.
    pub fn handle_input(&mut self, input: &[u8], now: Instant) -> usize {
        let mut used = 0;
        while self.wants_input() {
            match self.step(&input[used..]) {
                Ok(0) => break,
                Ok(count) => (used, self.heard) = (used + count, now),
                Err(error) => self.close(Some(error)),
            }
        }
        if used > 0 {
            self.excuse_pause(now);
        }
        used
    }

    fn step(&mut self, input: &[u8]) -> Result<usize, Error> {
        if matches!(self.phase, Phase::FirstHeader | Phase::SecondHeader) {
            let Some(header) = input.first_chunk() else { return Ok(0) };
            return self.handle_header(*header).map(|()| header.len());
        }
        let frame = Frame::read(input, self.limits.frame_bytes);
        let Some(frame) = frame.map_err(|problem| Condition::Framing.because(problem))? else {
            return Ok(0);
        };
        if !frame.body.is_empty() {
            let (performative, fields, payload) = frame.performative()?;
            self.handle_frame((frame.channel, performative), fields, payload)?;
        }
        Ok(frame.bytes)
    }

    fn handle_header(&mut self, header: [u8; 8]) -> Result<(), Error> {
        let is_first = self.phase == Phase::FirstHeader;
        if header == *AMQP_HEADER {
            self.output.extend(AMQP_HEADER);
            self.phase = Phase::Open;
        } else if header == *SASL_HEADER && is_first {
            self.output.extend(SASL_HEADER);
            self.write((0, code::SASL_MECHANISMS), |offer| _ = offer.symbols(&MECHANISMS));
            self.phase = Phase::SaslInit;
        } else {
            // The answer to an unknown header is the one that would have been right (§2.2).
            self.output.extend(if is_first { SASL_HEADER } else { AMQP_HEADER });
            return Err(Condition::Framing.because("the client does not speak AMQP 1.0"));
        }
        Ok(())
    }

    fn handle_frame(
        &mut self,
        (channel, performative): (u16, u8),
        fields: Value<'_>,
        payload: &[u8],
    ) -> Result<(), Error> {
        match (self.phase, performative) {
            (Phase::SaslInit, code::SASL_INIT) => self.handle_sasl_init(fields)?,
            (Phase::Open, code::OPEN) => self.handle_open(fields)?,
            (Phase::Opened, code::CLOSE) => self.close(None),
            (Phase::Opened, code::BEGIN) => self.handle_begin(channel, fields)?,
            // Azure's Python SDK detaches links after it has ended their session.
            (Phase::Opened, code::FLOW | code::DISPOSITION | code::DETACH | code::END)
                if !self.sessions.contains_key(&channel) => {}
            (Phase::Opened, code::ATTACH | code::TRANSFER)
                if !self.sessions.contains_key(&channel) =>
            {
                return Err(Condition::IllegalState.because("begin a session first"));
            }
            (Phase::Opened, code::ATTACH) => self.handle_attach(channel, fields)?,
            (Phase::Opened, code::FLOW) => self.handle_flow(channel, fields)?,
            (Phase::Opened, code::TRANSFER) => self.handle_transfer(channel, fields, payload)?,
            (Phase::Opened, code::DISPOSITION) => self.handle_disposition(channel, fields)?,
            (Phase::Opened, code::DETACH) => self.handle_detach(channel, fields)?,
            (Phase::Opened, code::END) => self.handle_end(channel),
            _ => {
                let problem = format!("the performative {performative:#x} is not expected now");
                return Err(Condition::IllegalState.because(problem));
            }
        }
        Ok(())
    }

    /// Only PLAIN proves anything. With the other mechanisms a token or the client's certificate does so later.
    fn handle_sasl_init(&mut self, fields: Value<'_>) -> Result<(), Error> {
        let [mechanism, response] = fields.fields();
        let mechanism = mechanism.text().filter(|it| MECHANISMS.contains(it));
        let unknown = || format!("use one of the SASL mechanisms {}", MECHANISMS.join(", "));
        let mechanism = mechanism.ok_or_else(|| Condition::Unauthorized.because(unknown()))?;
        self.phase = Phase::Login;
        if mechanism != "PLAIN" {
            self.end_login(Ok(()));
            return Ok(());
        }
        let parts: Vec<_> = response.text().unwrap_or_default().splitn(3, '\0').collect();
        let [_, user, password] = parts[..] else {
            return Err(Condition::Unauthorized.because("SASL PLAIN needs a user and a password"));
        };
        self.events
            .push_back(Event::Login { user: user.to_owned(), password: password.to_owned() });
        Ok(())
    }

    pub fn end_login(&mut self, result: Result<(), Error>) {
        match result {
            Ok(()) if self.phase == Phase::Login => {
                self.write((0, code::SASL_OUTCOME), |outcome| _ = outcome.ubyte(0).nulls(1));
                self.phase = Phase::SecondHeader;
            }
            Ok(()) => {}
            Err(error) => self.close(Some(error)),
        }
    }

    fn handle_open(&mut self, fields: Value<'_>) -> Result<(), Error> {
        let [_, host, frame_bytes, _, idle_ms] = fields.fields();
        let frame_bytes = number(frame_bytes).unwrap_or(u32::MAX);
        if frame_bytes < FRAME_BYTES_MIN {
            return Err(Condition::InvalidField.because("max-frame-size must be at least 512"));
        }
        self.peer_frame_bytes = FRAME_BYTES_MAX.min(frame_bytes as usize);
        self.host = host.text().filter(|host| host.len() <= 255).map(Into::into);
        let idle = number(idle_ms).filter(|ms| *ms > 0).map(|ms| Duration::from_millis(ms.into()));
        self.heartbeat = idle.map(|idle| HEARTBEAT_INTERVAL_MIN.max(idle / 2));
        self.write_open();
        Ok(())
    }

    fn write_open(&mut self) {
        frame::write(&mut self.output, (0, code::OPEN), &[], |open| {
            open.string(&self.name).nulls(1).uint(FRAME_BYTES_MAX as u32);
            open.ushort(LINKS_MAX as u16 - 1).uint(self.idle_timeout.as_millis() as u32).nulls(5);
        });
        self.phase = Phase::Opened;
    }

    /// Ends the connection. Messages and outcomes that have arrived can still be taken from their links.
    pub fn close(&mut self, error: Option<Error>) {
        match self.phase {
            Phase::Closed => return,
            Phase::FirstHeader | Phase::SecondHeader => {}
            Phase::SaslInit | Phase::Login => {
                // 1: the credential is wrong. 4: try again later (§5.3.3.6).
                let is_busy =
                    error.as_ref().is_some_and(|it| it.condition == Condition::ServerBusy);
                let outcome = if is_busy { 4 } else { 1 };
                self.write((0, code::SASL_OUTCOME), |fields| _ = fields.ubyte(outcome).nulls(1));
            }
            Phase::Open | Phase::Opened => {
                if self.phase == Phase::Open {
                    self.write_open();
                }
                if let Some(error) = &error {
                    self.end_sessions(error);
                }
                self.write_with_error((0, code::CLOSE), error.as_ref(), |_| {});
            }
        }
        self.failure = error;
        self.handle_hang_up();
    }

    /// The socket is closed.
    pub fn handle_hang_up(&mut self) {
        self.phase = Phase::Closed;
        self.sessions.clear();
        for id in std::mem::take(&mut self.handles).into_values() {
            self.mark_detached(id);
        }
    }

    /// When [`Self::handle_time`] must be called next.
    pub fn deadline(&self) -> Instant {
        let end =
            self.stalled.map_or(self.heard, |since| since.min(self.heard)) + self.idle_timeout;
        self.next_heartbeat().map_or(end, |heartbeat| end.min(heartbeat))
    }

    fn next_heartbeat(&self) -> Option<Instant> {
        let is_needed = self.phase == Phase::Opened && self.output.is_empty();
        self.heartbeat.filter(|_| is_needed).map(|interval| self.wrote + interval)
    }

    /// Restarts the idle timer if this node has stalled past the deadline: frames may wait unread.
    pub fn excuse_stall(&mut self, now: Instant) {
        if has_stalled(self.deadline(), now) {
            self.heard = now;
        }
    }

    pub fn handle_time(&mut self, now: Instant) {
        let seconds = self.idle_timeout.as_secs();
        self.excuse_pause(now);
        if self.next_heartbeat().is_some_and(|due| now >= due) {
            self.output.extend(HEARTBEAT);
        }
        let problem = if self.stalled.is_some_and(|since| now >= since + self.idle_timeout) {
            format!("the client has read nothing for {seconds} seconds")
        } else if now >= self.heard + self.idle_timeout {
            format!("the client has sent nothing for {seconds} seconds")
        } else {
            return;
        };
        self.close(Some(Condition::ResourceLimit.because(problem)));
    }

    fn write(&mut self, frame: (u16, u8), fields: impl FnOnce(&mut Writer<'_>)) {
        frame::write(&mut self.output, frame, &[], fields);
    }

    /// For performatives whose last field is an error.
    fn write_with_error(
        &mut self,
        frame: (u16, u8),
        error: Option<&Error>,
        others: impl FnOnce(&mut Writer<'_>),
    ) {
        frame::write(&mut self.output, frame, &[], |fields| {
            others(fields);
            match error {
                Some(error) => error.write(fields, &self.name),
                None => _ = fields.nulls(1),
            }
        });
        self.events.extend(error.cloned().map(Event::Told));
    }
}

fn number(value: Value<'_>) -> Option<u32> {
    value.uint()?.try_into().ok()
}

fn mandatory(value: Value<'_>, name: &str) -> Result<u32, Error> {
    number(value).ok_or_else(|| Condition::InvalidField.because(format!("{name} is missing")))
}

fn is_set(value: Value<'_>) -> bool {
    value.bool() == Some(true)
}
