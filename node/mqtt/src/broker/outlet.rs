//! The messages that go to one client: those of its subscriptions, and for a device the downlinks of its agent. Both share the
//! client's packet ids and its Receive Maximum.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::task::{Context, Poll};

use drover_cluster::features::broker::OpenRequests;
use drover_core::delivery::Delivery;
use drover_types::agent::{self, Agent, Downlink, Next, Token};
use tokio::sync::mpsc;

use super::fanout::{self, Output, Subscriber};
use super::session::Receipt;
use crate::close::CloseReason;
use crate::metrics::Meters;
use crate::packets::{Encoder, Outgoing, Reason, Reply, Step};
use crate::status;

/// The side of a connection that the leader of its shard speaks to.
pub(super) enum Role {
    Device {
        agent: Box<Agent>,
        /// The downlinks of QoS 1 that wait for their PUBACK.
        open: BTreeMap<u16, Token>,
    },
    /// A back end has no commands and no twin, so it only learns of its end.
    BackEnd(mpsc::Receiver<Box<Delivery>>, Arc<OpenRequests>),
}

impl Role {
    pub(super) fn agent(&mut self) -> Option<&mut Agent> {
        match self {
            Self::Device { agent, .. } => Some(agent),
            Self::BackEnd(..) => None,
        }
    }

    /// Ready with the end of the session, or with a downlink if the caller has room for one.
    pub(super) fn poll(
        &mut self,
        has_room: bool,
        context: &mut Context<'_>,
    ) -> Poll<Result<Downlink, CloseReason>> {
        let next = match self {
            Self::Device { agent, .. } if has_room => agent.poll_next(context),
            Self::Device { agent, .. } => agent.poll_end(context).map(Next::End),
            Self::BackEnd(deliveries, _) => {
                return deliveries.poll_recv(context).map(|delivery| {
                    let Some(&Delivery::End(reason)) = delivery.as_deref() else {
                        return Err(CloseReason::Gap);
                    };
                    Err(reason.into())
                });
            }
        };
        next.map(|next| match next {
            Next::Downlink(downlink) => Ok(downlink),
            Next::End(agent::End::Ended(reason)) => Err(reason.into()),
            Next::End(agent::End::Unread) => Err(CloseReason::Unread),
            Next::End(agent::End::Failed(error)) => Err(status::close_reason(&error)),
        })
    }
}

/// Borrows the parts of a connection that sending needs.
pub(super) struct Outlet<'a> {
    pub(super) subscriber: &'a mut Subscriber,
    pub(super) role: &'a mut Role,
    pub(super) encoder: Encoder,
    pub(super) meters: &'a Meters,
}

impl Outlet<'_> {
    /// Encodes an output of the subscriber.
    pub(super) fn deliver(
        &mut self,
        next: Output,
        output: &mut Vec<u8>,
    ) -> Result<(), CloseReason> {
        match next {
            Output::Publish(delivery) => {
                let outgoing = Outgoing {
                    topic: &delivery.publication.topic,
                    payload: &delivery.publication.payload,
                    qos: delivery.qos,
                    retain: delivery.retain,
                    dup: delivery.dup,
                    packet_id: delivery.packet_id,
                    subscription_ids: &delivery.subscription_ids,
                    expiry_s: delivery.expiry_s,
                    origin: Some(&delivery.publication),
                };
                if !self.encode(&outgoing, output) && delivery.qos > 0 {
                    self.subscriber.completed(delivery.packet_id);
                }
            }
            Output::Release(packet_id) => {
                let release = Reply::Ack { step: Step::Pubrel, packet_id, reason: Reason::SUCCESS };
                self.encoder.reply(&release, output);
            }
            Output::End(fanout::End::Failed(error)) => return Err(status::close_reason(&error)),
            Output::End(fanout::End::Silent) => return Err(CloseReason::Unread),
            Output::End(fanout::End::Moved) => return Err(CloseReason::Gap),
        }
        Ok(())
    }

    /// Encodes a downlink. Call it only if the subscriber has room for another packet id.
    pub(super) fn send_down(&mut self, downlink: &Downlink, output: &mut Vec<u8>) {
        let lent = if downlink.qos > 0 { self.subscriber.lend() } else { None };
        let outgoing = Outgoing {
            topic: &downlink.topic,
            payload: &downlink.payload,
            qos: lent.is_some().into(),
            packet_id: lent.unwrap_or(0),
            subscription_ids: &self.subscriber.subscription_ids(&downlink.topic),
            ..Outgoing::default()
        };
        let is_sent = self.encode(&outgoing, output);
        let Role::Device { agent, open } = &mut *self.role else { return };
        match lent {
            Some(packet_id) if is_sent => {
                open.insert(packet_id, downlink.token);
            }
            Some(packet_id) => self.subscriber.acknowledged(packet_id),
            None if is_sent => agent.written(downlink.token),
            None => {}
        }
    }

    /// The standard drops a message that is too long for the client.
    fn encode(&self, outgoing: &Outgoing<'_>, output: &mut Vec<u8>) -> bool {
        let is_sent = self.encoder.publish(outgoing, output);
        (if is_sent { &self.meters.deliveries } else { &self.meters.oversized }).increment(1);
        is_sent
    }

    pub(super) fn settle(&mut self, receipt: Receipt) {
        match receipt {
            Receipt::Acknowledged(packet_id) => {
                self.subscriber.acknowledged(packet_id);
                if let Role::Device { agent, open } = &mut *self.role
                    && let Some(token) = open.remove(&packet_id)
                {
                    agent.acknowledged(token);
                }
            }
            Receipt::Received(packet_id) => self.subscriber.received(packet_id),
            Receipt::Completed(packet_id) => self.subscriber.completed(packet_id),
        }
    }
}
