//! Messages to the client: its credit and its session window, and the outcomes that it reports (AMQP 1.0, §2.5.6, §2.6.7, §3.4).

use super::links::{LinkId, Session, State, Terms};
use super::{OUTPUT_BYTES_FULL, Transport, is_set, mandatory, number};
use crate::codec::Value;
use crate::codec::frame::{self, code};
use crate::error::{Condition, Error};

/// More than the head and the fields of a transfer frame need.
const TRANSFER_BYTES: usize = 80;

/// Names a message that was sent, within its session.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DeliveryId(u32);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    Accepted,
    Rejected,
    /// Released or modified: the client wants the message again.
    Released,
}

/// How the client has settled a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Settled {
    pub outcome: Outcome,
    /// The client waits for [`Transport::confirm`] (receiver settle mode *second*).
    pub wants_confirmation: bool,
}

/// A tracked delivery.
#[derive(Debug)]
pub(super) struct Unsettled {
    pub(super) link: LinkId,
    has_outcome: bool,
}

/// The part of a message that waits for the session's window.
#[derive(Debug)]
pub(super) struct Rest {
    pub(super) head: Head,
    payload: Vec<u8>,
}

/// The fields that all frames of a message repeat.
#[derive(Debug, Clone, Copy)]
pub(super) struct Head {
    channel: u16,
    pub(super) handle: u32,
    delivery: u32,
    /// Azure's SDK for C# takes it for a GUID.
    tag: [u8; 16],
    is_settled: bool,
}

impl Transport {
    pub(super) fn handle_flow(&mut self, channel: u16, fields: Value<'_>) -> Result<(), Error> {
        let [received, window, _, _, handle, count, credit, _, drain, echo] = fields.fields();
        let Some(session) = self.sessions.get_mut(&channel) else { return Ok(()) };
        session.window =
            left(mandatory(window, "incoming-window")?, received, session.next_outgoing);
        if let Some(rest) = session.rest.take() {
            transfer(&mut self.output, session, rest.head, &rest.payload, self.peer_frame_bytes);
        }
        self.unblock();
        // A flow may cross the detach of its link.
        let id = number(handle).and_then(|handle| self.addressed(channel, handle).ok().flatten());
        if let Some(id) = id
            && let Some(link) = self.links.get_mut(&id).filter(|link| link.is_sender)
            && let Some(credit) = number(credit)
        {
            link.credit = left(credit, count, link.delivery_count);
            self.draining.retain(|other| *other != id);
            self.draining.extend(is_set(drain).then_some(id));
            self.announce(id);
        }
        if is_set(echo) {
            let is_answered = |id: &LinkId| matches!(self.links[id].state, State::Attached(_));
            self.write_flow(channel, id.filter(is_answered), false);
        }
        Ok(())
    }

    /// Gives back the credit that the client wants to drain. Call it when the links have sent what they have.
    pub fn end_drains(&mut self) {
        for id in std::mem::take(&mut self.draining) {
            let Some(link) = self.links.get_mut(&id) else { continue };
            match link.state {
                State::Attached(_) if !link.is_blocked => {
                    link.delivery_count = link.delivery_count.wrapping_add(link.credit);
                    link.credit = 0;
                    let channel = link.channel;
                    self.write_flow(channel, Some(id), true);
                }
                State::Attached(_) | State::Pending(_) => self.draining.push(id),
                State::Detached => {}
            }
        }
    }

    pub(super) fn unblock(&mut self) {
        for id in std::mem::take(&mut self.blocked) {
            self.links.entry(id).and_modify(|link| link.is_blocked = false);
            self.announce(id);
        }
    }

    /// Whether [`Self::send`] would take a message. If not, an event announces the next chance.
    pub fn can_send(&mut self, id: LinkId) -> bool {
        let Some(link) = self.links.get_mut(&id) else { return false };
        if !link.is_sender || link.credit == 0 || !matches!(link.state, State::Attached(_)) {
            return false;
        }
        let is_open = |session: &Session| session.window > 0 && session.rest.is_none();
        let has_room = self.output.len() < OUTPUT_BYTES_FULL
            && self.sessions.get(&link.channel).is_some_and(is_open);
        if !has_room && !std::mem::replace(&mut link.is_blocked, true) {
            self.blocked.push(id);
        }
        has_room
    }

    /// Sends an encoded message. `None`: there is no credit or no room for it.
    pub fn send(&mut self, id: LinkId, payload: &[u8]) -> Option<DeliveryId> {
        if !self.can_send(id) {
            return None;
        }
        let link = self.links.get_mut(&id)?;
        let session = self.sessions.get_mut(&link.channel)?;
        let delivery = session.next_delivery;
        session.next_delivery = delivery.wrapping_add(1);
        link.delivery_count = link.delivery_count.wrapping_add(1);
        link.credit -= 1;
        let tag = (u128::from(id.0) << 64 | u128::from(delivery)).to_be_bytes();
        let (channel, handle, is_settled) = (link.channel, link.handle, link.sends_settled);
        let head = Head { channel, handle, delivery, tag, is_settled };
        transfer(&mut self.output, session, head, payload, self.peer_frame_bytes);
        if matches!(link.state, State::Attached(Terms::SendTracked)) {
            if is_settled {
                // The client has asked for delivery at most once.
                let settled = Settled { outcome: Outcome::Accepted, wants_confirmation: false };
                link.outcomes.push_back((DeliveryId(delivery), settled));
                self.announce(id);
            } else {
                session.unsettled.insert(delivery, Unsettled { link: id, has_outcome: false });
            }
        }
        Some(DeliveryId(delivery))
    }

    pub(super) fn handle_disposition(
        &mut self,
        channel: u16,
        fields: Value<'_>,
    ) -> Result<(), Error> {
        let [role, first, last, settled, state] = fields.fields();
        let first = mandatory(first, "first")?;
        let last = number(last).unwrap_or(first);
        let outcome = match state.descriptor().and_then(|code| code.try_into().ok()) {
            // The hub has settled everything that it receives by itself.
            _ if !is_set(role) => return Ok(()),
            Some(code::ACCEPTED) => Outcome::Accepted,
            Some(code::REJECTED) => Outcome::Rejected,
            Some(code::RELEASED | code::MODIFIED) => Outcome::Released,
            // Without an outcome nothing says that the message was processed.
            _ if is_set(settled) => Outcome::Released,
            _ => return Ok(()),
        };
        let Some(session) = self.sessions.get_mut(&channel) else { return Ok(()) };
        let ranges =
            if first <= last { vec![first..=last] } else { vec![first..=u32::MAX, 0..=last] };
        let settled = Settled { outcome, wants_confirmation: !is_set(settled) };
        let (mut is_tracked, mut new) = (false, Vec::new());
        for range in ranges {
            // A delivery stays until it is confirmed, so that a repeated outcome is not confirmed early.
            let ended = session.unsettled.extract_if(range, |delivery, unsettled| {
                is_tracked = true;
                if !std::mem::replace(&mut unsettled.has_outcome, true) {
                    new.push((*delivery, unsettled.link));
                }
                !settled.wants_confirmation
            });
            ended.for_each(drop);
        }
        if !is_tracked && settled.wants_confirmation {
            self.write_settled(channel, (first, last), Some(outcome));
        }
        for (delivery, id) in new {
            self.links
                .entry(id)
                .and_modify(|it| it.outcomes.push_back((DeliveryId(delivery), settled)));
            self.announce(id);
        }
        Ok(())
    }

    /// The oldest outcome on a link, or the outcome of one delivery.
    pub fn take_outcome(
        &mut self,
        id: LinkId,
        of: Option<DeliveryId>,
    ) -> Option<(DeliveryId, Settled)> {
        let outcomes = &mut self.links.get_mut(&id)?.outcomes;
        let index =
            outcomes.iter().position(|(delivery, _)| of.is_none_or(|of| of == *delivery))?;
        outcomes.remove(index)
    }

    /// Tells the client that a delivery has ended with this outcome. Later outcomes for it are ignored.
    /// `None`: the client's outcome came too late and had no effect.
    pub fn confirm(&mut self, id: LinkId, delivery: DeliveryId, outcome: Option<Outcome>) {
        self.take_outcome(id, Some(delivery));
        let Some(link) = self.links.get(&id).filter(|_| !self.is_detached(id)) else { return };
        let channel = link.channel;
        self.sessions.entry(channel).and_modify(|it| _ = it.unsettled.remove(&delivery.0));
        self.write_settled(channel, (delivery.0, delivery.0), outcome);
    }

    fn write_settled(&mut self, channel: u16, (first, last): (u32, u32), outcome: Option<Outcome>) {
        let lost = || Condition::LockLost.because("the message has ended or lost its lock");
        frame::write(&mut self.output, (channel, code::DISPOSITION), &[], |fields| {
            fields.bool(false).uint(first).uint(last).bool(true);
            match outcome {
                Some(Outcome::Accepted) => fields.described(code::ACCEPTED).list(|_| {}),
                Some(Outcome::Rejected) => {
                    fields.described(code::REJECTED).list(|it| _ = it.nulls(1))
                }
                Some(Outcome::Released) => fields.described(code::RELEASED).list(|_| {}),
                None => fields.described(code::REJECTED).list(|it| lost().write(it, &self.name)),
            };
            fields.bool(false);
        });
    }
}

/// What is left of a grant that the client made when it had `seen` so many of those that were `sent`. The numbers wrap around.
fn left(granted: u32, seen: Value<'_>, sent: u32) -> u32 {
    let in_flight = sent.wrapping_sub(number(seen).unwrap_or_default()).cast_signed();
    granted.saturating_sub(in_flight.max(0).cast_unsigned())
}

/// Writes as many frames of a message as the session's window allows, and keeps the rest.
fn transfer(
    output: &mut Vec<u8>,
    session: &mut Session,
    head: Head,
    mut payload: &[u8],
    frame_bytes: usize,
) {
    while session.window > 0 {
        let (part, rest) = payload.split_at(payload.len().min(frame_bytes - TRANSFER_BYTES));
        frame::write(output, (head.channel, code::TRANSFER), part, |fields| {
            fields.uint(head.handle).uint(head.delivery).binary(&head.tag).uint(0);
            fields
                .bool(head.is_settled)
                .bool(!rest.is_empty())
                .nulls(2)
                .bool(false)
                .bool(false)
                .bool(false);
        });
        session.window -= 1;
        session.next_outgoing = session.next_outgoing.wrapping_add(1);
        if rest.is_empty() {
            return;
        }
        payload = rest;
    }
    session.rest = Some(Box::new(Rest { head, payload: payload.to_vec() }));
}
