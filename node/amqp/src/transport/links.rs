//! Sessions, and the attaching and detaching of their links (AMQP 1.0, §2.5 and §2.6).

use std::collections::{BTreeMap, VecDeque};

use super::receive::{Incoming, Partial};
use super::send::{DeliveryId, Rest, Settled, Unsettled};
use super::{Event, LINKS_MAX, SESSIONS_MIN, Transport, is_set, mandatory, number};
use crate::codec::Value;
use crate::codec::frame::{self, code};
use crate::error::{Condition, Error};

/// The hub limits a client by link credit and by not reading, so its session windows are as good as endless.
const WINDOW: u32 = i32::MAX.cast_unsigned();
/// An attach is kept until it is answered. Real ones have a few hundred bytes.
const ATTACH_BYTES_MAX: usize = 4 * 1024;

/// Values of `snd-settle-mode`.
const UNSETTLED: u8 = 0;
const SETTLED: u8 = 1;
const MIXED: u8 = 2;

/// Names a link for as long as its connection lasts. A handle does not: the client may use it again.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct LinkId(pub(super) u64);

/// The attach of a client.
#[derive(Debug, Clone)]
pub struct Attach {
    pub channel: u16,
    /// The encoded performative.
    fields: Box<[u8]>,
}

impl Attach {
    fn fields(&self) -> [Value<'_>; 14] {
        Value::read(&mut &*self.fields).unwrap_or_default().fields()
    }

    /// Whether the client wants to receive messages.
    pub fn is_receiver(&self) -> bool {
        is_set(self.fields()[2])
    }

    /// The address of the hub's end, and that of the client's end.
    pub fn addresses(&self) -> (&str, &str) {
        let [_, _, role, _, _, source, target, ..] = self.fields();
        let [source, target] =
            [source, target].map(|it| it.fields::<1>()[0].text().unwrap_or_default());
        if is_set(role) { (source, target) } else { (target, source) }
    }

    /// The map of the source's filters.
    pub fn filters(&self) -> Value<'_> {
        self.fields()[5].fields::<8>()[7]
    }

    pub fn desires(&self, capability: &str) -> bool {
        let desired = self.fields()[12];
        desired.items().chain([desired]).any(|it| it.text() == Some(capability))
    }

    pub fn property(&self, name: &str) -> Value<'_> {
        self.fields()[13].get(name)
    }
}

/// How the hub serves a link.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Terms {
    /// It receives messages of up to `bytes_max`, and keeps credit open for `window` unsettled ones.
    Receive { window: u32, bytes_max: usize },
    /// It sends messages, and does not care how the client settles them.
    Send,
    /// It sends messages, and reports their outcomes.
    SendTracked,
}

#[derive(Debug, Default)]
pub(super) struct Session {
    /// The numbers of the next transfer frame in each direction.
    pub(super) next_incoming: u32,
    pub(super) next_outgoing: u32,
    /// How many more transfer frames the client takes.
    pub(super) window: u32,
    pub(super) next_delivery: u32,
    /// Tracked deliveries that neither side has settled.
    pub(super) unsettled: BTreeMap<u32, Unsettled>,
    /// The end of a message that did not fit into the window.
    pub(super) rest: Option<Box<Rest>>,
}

#[derive(Debug, Default)]
pub(super) enum State {
    /// The caller has not answered yet.
    Pending(Box<Attach>),
    Attached(Terms),
    #[default]
    Detached,
}

#[derive(Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent of each other")]
pub(super) struct Link {
    pub(super) channel: u16,
    pub(super) handle: u32,
    pub(super) state: State,
    /// The hub sends, and the client receives.
    pub(super) is_sender: bool,
    pub(super) sends_settled: bool,
    /// An [`Event::Changed`] is waiting.
    pub(super) is_announced: bool,
    pub(super) is_blocked: bool,
    pub(super) delivery_count: u32,
    pub(super) credit: u32,
    /// Complete messages that the caller has not settled, and their bytes.
    pub(super) held: u32,
    pub(super) held_bytes: usize,
    pub(super) partial: Option<Box<Partial>>,
    pub(super) inbox: VecDeque<Incoming>,
    pub(super) outcomes: VecDeque<(DeliveryId, Settled)>,
}

impl Transport {
    pub(super) fn handle_begin(&mut self, channel: u16, fields: Value<'_>) -> Result<(), Error> {
        let [_, next_outgoing, window] = fields.fields();
        let next_incoming = mandatory(next_outgoing, "next-outgoing-id")?;
        let window = mandatory(window, "incoming-window")?;
        if self.sessions.contains_key(&channel) {
            return Err(Condition::IllegalState.because(format!("channel {channel} is in use")));
        }
        let most = self.limits.links.max(SESSIONS_MIN);
        if self.sessions.len() >= most {
            return Err(too_many(most, "sessions"));
        }
        self.sessions.insert(channel, Session { next_incoming, window, ..Session::default() });
        self.write((channel, code::BEGIN), |begin| {
            begin
                .ushort(channel)
                .uint(0)
                .uint(WINDOW)
                .uint(WINDOW)
                .uint(LINKS_MAX as u32 - 1)
                .nulls(3);
        });
        Ok(())
    }

    pub(super) fn handle_end(&mut self, channel: u16) {
        self.sessions.remove(&channel);
        let ended = self.handles.extract_if((channel, 0)..=(channel, u32::MAX), |_, _| true);
        for (_, id) in ended.collect::<Vec<_>>() {
            self.mark_detached(id);
        }
        self.write_with_error((channel, code::END), None, |_| {});
    }

    /// Ends all links and sessions before a close that is no protocol error. After a bare close, Azure's SDKs for Node wait 45
    /// seconds for these frames. They connect again after `amqp:link:detach-forced`, but not after `amqp:connection:forced`.
    pub(super) fn end_sessions(&mut self, closing: &Error) {
        let error = if closing.condition == Condition::ConnectionForced {
            Condition::DetachForced.because(&closing.description)
        } else if closing.condition == Condition::Unauthorized {
            closing.clone()
        } else {
            return;
        };
        for id in self.handles.values().copied().collect::<Vec<_>>() {
            self.write_detach(id, true, Some(&error));
        }
        for channel in std::mem::take(&mut self.sessions).into_keys() {
            self.write_with_error((channel, code::END), Some(&error), |_| {});
        }
    }

    pub(super) fn handle_attach(&mut self, channel: u16, fields: Value<'_>) -> Result<(), Error> {
        let [_, handle, role, _, _, _, _, _, _, initial_count] = fields.fields();
        let (handle, is_sender) = (mandatory(handle, "handle")?, is_set(role));
        if self.handles.contains_key(&(channel, handle)) {
            return Err(Condition::HandleInUse.because(format!("handle {handle} is in use")));
        }
        // A link that the client has detached may still have a worker.
        if self.handles.len() >= self.limits.links || self.links.len() >= 2 * self.limits.links {
            return Err(too_many(self.limits.links, "links"));
        }
        if fields.encoded().len() > ATTACH_BYTES_MAX {
            let problem = format!("an attach may have {ATTACH_BYTES_MAX} bytes");
            return Err(Condition::ResourceLimit.because(problem));
        }
        let attach = Box::new(Attach { channel, fields: fields.encoded().into() });
        let delivery_count = number(initial_count).filter(|_| !is_sender).unwrap_or_default();
        let state = State::Pending(attach.clone());
        let link = Link { channel, handle, state, is_sender, delivery_count, ..Link::default() };
        self.last_link.0 += 1;
        self.handles.insert((channel, handle), self.last_link);
        self.links.insert(self.last_link, Box::new(link));
        self.events.push_back(Event::Attach(self.last_link, attach));
        Ok(())
    }

    /// Answers an attach. It does nothing if the link is detached already.
    pub fn accept(&mut self, id: LinkId, terms: Terms) {
        let Some(link) = self.links.get_mut(&id) else { return };
        let State::Pending(attach) = &link.state else { return };
        let asked = attach.fields()[3].uint().map_or(MIXED, |mode| mode as u8);
        link.sends_settled = asked == SETTLED || asked != UNSETTLED && terms == Terms::Send;
        write_attach(&mut self.output, link, attach, Some(terms));
        link.state = State::Attached(terms);
        self.grant_credit(id);
    }

    /// Refuses or ends a link. Messages that the caller has not taken are dropped.
    pub fn detach(&mut self, id: LinkId, error: Option<&Error>) {
        if let Some(link) = self.links.get_mut(&id) {
            link.inbox.clear();
        }
        self.write_detach(id, true, error);
    }

    /// Detaches a link, and frees what it holds.
    pub fn release(&mut self, id: LinkId) {
        self.detach(id, None);
        if let Some(link) = self.links.remove(&id) {
            self.held_bytes -= link.held_bytes;
        }
    }

    pub fn is_detached(&self, id: LinkId) -> bool {
        self.links.get(&id).is_none_or(|link| matches!(link.state, State::Detached))
    }

    pub(super) fn handle_detach(&mut self, channel: u16, fields: Value<'_>) -> Result<(), Error> {
        let [handle, closed] = fields.fields();
        if let Some(id) = self.handles.remove(&(channel, mandatory(handle, "handle")?)) {
            self.write_detach(id, is_set(closed), None);
        }
        Ok(())
    }

    fn write_detach(&mut self, id: LinkId, closed: bool, error: Option<&Error>) {
        let Some(link) = self.links.get(&id) else { return };
        match &link.state {
            State::Pending(attach) => write_attach(&mut self.output, link, attach, None),
            State::Attached(_) => {}
            State::Detached => return,
        }
        let (channel, handle) = (link.channel, link.handle);
        self.write_with_error((channel, code::DETACH), error, |it| {
            _ = it.uint(handle).bool(closed);
        });
        if let Some(session) = self.sessions.get_mut(&channel) {
            session.unsettled.retain(|_, unsettled| unsettled.link != id);
            if session.rest.take_if(|rest| rest.head.handle == handle).is_some() {
                self.unblock();
            }
        }
        self.mark_detached(id);
    }

    pub(super) fn mark_detached(&mut self, id: LinkId) {
        let Some(link) = self.links.get_mut(&id) else { return };
        link.state = State::Detached;
        self.partial_bytes -= link.partial.take().map_or(0, |partial| partial.payload.len());
        self.announce(id);
    }

    pub(super) fn announce(&mut self, id: LinkId) {
        let link = self.links.get_mut(&id);
        if link.is_some_and(|link| !std::mem::replace(&mut link.is_announced, true)) {
            self.events.push_back(Event::Changed(id));
        }
    }

    /// The link that a frame names. `None`: the hub has detached it, and the client does not know yet.
    pub(super) fn addressed(&self, channel: u16, handle: u32) -> Result<Option<LinkId>, Error> {
        let unknown =
            || Condition::UnattachedHandle.because(format!("handle {handle} is not attached"));
        let id = *self.handles.get(&(channel, handle)).ok_or_else(unknown)?;
        Ok((!self.is_detached(id)).then_some(id))
    }

    /// Tells the client the state of a session, and of one of its links.
    pub(super) fn write_flow(&mut self, channel: u16, link: Option<LinkId>, drain: bool) {
        let Some(session) = self.sessions.get(&channel) else { return };
        let link = link.and_then(|id| self.links.get(&id));
        frame::write(&mut self.output, (channel, code::FLOW), &[], |flow| {
            flow.uint(session.next_incoming).uint(WINDOW).uint(session.next_outgoing).uint(WINDOW);
            match link {
                Some(link) => flow.uint(link.handle).uint(link.delivery_count).uint(link.credit),
                None => flow.nulls(3),
            };
            flow.nulls(1).bool(drain).bool(false).nulls(1);
        });
    }
}

fn too_many(most: usize, what: &str) -> Error {
    Condition::ResourceLimit
        .because(format!("with its credentials, this connection may have {most} {what}"))
}

/// Repeats the client's source and target. Without terms it leaves out the hub's end, which announces a refusal (§2.6.3).
fn write_attach(output: &mut Vec<u8>, link: &Link, attach: &Attach, terms: Option<Terms>) {
    let [name, _, _, send_mode, receive_mode, source, target, ..] = attach.fields();
    let mode = |mode: Value<'_>, otherwise| mode.uint().map_or(otherwise, |mode| mode as u8);
    let modes = match (link.is_sender, link.sends_settled) {
        (true, true) => (SETTLED, mode(receive_mode, 0)),
        (true, false) => (UNSETTLED, mode(receive_mode, 0)),
        (false, _) => (mode(send_mode, MIXED), 0),
    };
    let termini = match (terms, link.is_sender) {
        (Some(_), _) => [source, target],
        (None, true) => [Value::NULL, target],
        (None, false) => [source, Value::NULL],
    };
    frame::write(output, (link.channel, code::ATTACH), &[], |answer| {
        answer.encoded(name.encoded()).uint(link.handle).bool(!link.is_sender);
        answer.ubyte(modes.0).ubyte(modes.1);
        answer.encoded(termini[0].encoded()).encoded(termini[1].encoded()).nulls(1).bool(false);
        answer.maybe(link.is_sender.then_some(0), |answer, count| answer.uint(count));
        match terms {
            Some(Terms::Receive { bytes_max, .. }) => answer.ulong(bytes_max as u64),
            // 0 means no limit, as null does. The SDK for C logs null as an error.
            Some(Terms::Send | Terms::SendTracked) | None => answer.ulong(0),
        };
        answer.nulls(3);
    });
}
