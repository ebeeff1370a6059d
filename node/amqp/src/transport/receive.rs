//! Messages from the client: their frames, the credit for them, and their settlement (AMQP 1.0, §2.6.7 and §2.6.12).

use super::links::{LinkId, State, Terms};
use super::{Event, Transport, is_set, mandatory, number};
use crate::codec::Value;
use crate::codec::frame::{self, code};
use crate::error::{Condition, Error};

/// The largest message needs about 600 of the smallest frames.
const FRAMES_MAX: u32 = 4_096;

/// A complete message.
#[derive(Debug)]
pub struct Incoming {
    pub format: u32,
    pub payload: Vec<u8>,
    pub receipt: Receipt,
}

/// Stands for a message until it is [settled](Transport::settle).
#[derive(Debug)]
pub struct Receipt {
    /// `None`: the client has settled it already, and wants no outcome.
    id: Option<u32>,
    bytes: usize,
}

/// A message of which frames are missing.
#[derive(Debug)]
pub(super) struct Partial {
    id: u32,
    format: u32,
    is_settled: bool,
    frames: u32,
    pub(super) payload: Vec<u8>,
}

impl Transport {
    pub(super) fn handle_transfer(
        &mut self,
        channel: u16,
        fields: Value<'_>,
        payload: &[u8],
    ) -> Result<(), Error> {
        let fields = fields.fields();
        self.sessions
            .entry(channel)
            .and_modify(|it| it.next_incoming = it.next_incoming.wrapping_add(1));
        if let Some(id) = self.addressed(channel, mandatory(fields[0], "handle")?)?
            && let Err(error) = self.assemble(id, &fields, payload)
        {
            self.detach(id, Some(&error));
        }
        Ok(())
    }

    fn assemble(
        &mut self,
        id: LinkId,
        fields: &[Value<'_>; 10],
        payload: &[u8],
    ) -> Result<(), Error> {
        let [_, delivery, _, format, settled, more, _, _, _, aborted] = *fields;
        let Some(link) = self.links.get_mut(&id) else { return Ok(()) };
        let no_credit = || Condition::TransferLimit.because("wait for link credit before you send");
        let State::Attached(Terms::Receive { window, bytes_max }) = link.state else {
            return Err(no_credit());
        };
        let mut partial = if let Some(partial) = link.partial.take() {
            self.partial_bytes -= partial.payload.len();
            *partial
        } else {
            // Some SDKs miscount their credit, so only memory is a limit.
            if link.held >= 2 * window {
                return Err(no_credit());
            }
            link.delivery_count = link.delivery_count.wrapping_add(1);
            link.credit = link.credit.saturating_sub(1);
            let (id, format) =
                (mandatory(delivery, "delivery-id")?, number(format).unwrap_or_default());
            Partial { id, format, is_settled: false, frames: 0, payload: Vec::new() }
        };
        partial.frames += 1;
        partial.is_settled |= is_set(settled);
        if partial.payload.len() + payload.len() > bytes_max || partial.frames > FRAMES_MAX {
            let problem = format!("a message may have {bytes_max} bytes in {FRAMES_MAX} frames");
            return Err(Condition::MessageSize.because(problem));
        }
        partial.payload.extend_from_slice(payload);
        let bytes = partial.payload.len();
        if is_set(aborted) {
            self.grant_credit(id);
        } else if is_set(more) {
            if self.partial_bytes > 2 * self.limits.held_bytes {
                return Err(Condition::ResourceLimit.because("too many messages are incomplete"));
            }
            self.partial_bytes += bytes;
            link.partial = Some(Box::new(partial));
        } else {
            let bytes = bytes + size_of::<Incoming>();
            let receipt = Receipt { id: (!partial.is_settled).then_some(partial.id), bytes };
            link.inbox.push_back(Incoming {
                format: partial.format,
                payload: partial.payload,
                receipt,
            });
            link.held += 1;
            link.held_bytes += bytes;
            self.held_bytes += bytes;
            self.announce(id);
        }
        Ok(())
    }

    pub fn has_messages(&self, id: LinkId) -> bool {
        self.links.get(&id).is_some_and(|link| !link.inbox.is_empty())
    }

    /// The messages that have arrived on a link, oldest first.
    pub fn take_messages(&mut self, id: LinkId) -> Vec<Incoming> {
        self.links
            .get_mut(&id)
            .map(|link| std::mem::take(&mut link.inbox).into())
            .unwrap_or_default()
    }

    /// Accepts or rejects a message, and gives the client credit for another one.
    pub fn settle(&mut self, id: LinkId, receipt: Receipt, rejection: Option<&Error>) {
        let Some(link) = self.links.get_mut(&id) else { return };
        link.held -= 1;
        link.held_bytes -= receipt.bytes;
        self.held_bytes -= receipt.bytes;
        if let (Some(delivery), State::Attached(_)) = (receipt.id, &link.state) {
            frame::write(&mut self.output, (link.channel, code::DISPOSITION), &[], |fields| {
                fields.bool(true).uint(delivery).uint(delivery).bool(true);
                match rejection {
                    None => fields.described(code::ACCEPTED).list(|_| {}),
                    Some(error) => {
                        fields.described(code::REJECTED).list(|it| error.write(it, &self.name))
                    }
                };
                fields.bool(false);
            });
        }
        self.events.extend(rejection.cloned().map(Event::Told));
        self.grant_credit(id);
    }

    /// Fills the window again once half of it is free, so that few flow frames are needed.
    pub(super) fn grant_credit(&mut self, id: LinkId) {
        let Some(link) = self.links.get_mut(&id) else { return };
        let State::Attached(Terms::Receive { window, .. }) = link.state else { return };
        let free = window.saturating_sub(link.held);
        if free.saturating_sub(link.credit) >= window.div_ceil(2) {
            link.credit = free;
            let channel = link.channel;
            self.write_flow(channel, Some(id), false);
        }
    }
}
