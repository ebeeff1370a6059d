//! The session of the connected device or of one of its children, with everything that waits to be sent to it.

use std::collections::VecDeque;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use drover_cluster::hub::session::Session;
use drover_cluster::sessions::commands::{Unsent, is_settled};
use drover_cluster::{Cluster, Error};
use drover_core::device::{Channel, Qos, Subscriptions};
use drover_core::document::Value;
use drover_core::ids::{CallId, CommandSequence};
use drover_core::json::render_value;
use drover_core::mailbox::{Remark, Settlement};
use drover_core::method::{Call, CallReport, METHOD_PAYLOAD_BYTES_MAX, MethodResponse};
use drover_core::operations::ConcludeCommand;
use drover_core::twin::Twin;
use tokio::time::Instant;

use super::hub::patiently;
use super::orders::{Orders, Origin};
use super::queues::{Serial, Token};
use super::uplink::Tags;
use crate::dialects::Outgoing;
use crate::up::{Reply, shortened};

/// A changed type or variable of a connected device takes effect after at most this time.
const TAGS_AGE_MAX: Duration = Duration::from_mins(1);

pub(super) struct Link {
    pub(super) serial: Serial,
    pub(super) session: Arc<Session>,
    /// The name by which the gateway knows it. `None`: it is the connected device.
    pub(super) child: Option<String>,
    pub(super) tags: Tags,
    tags_read: Option<Instant>,
    /// The channels that the session has subscribed to.
    pub(super) channels: Vec<Channel>,
    pub(super) commands: Unsent,
    pub(super) calls: VecDeque<Call>,
    /// The newest value of each row with `desired`, until a subscription matches it.
    pub(super) owed: Vec<(String, Outgoing)>,
    /// Its desired properties are compared with the reported ones when a restored hub is resumed.
    pub(super) awaits_resume: bool,
    pub(super) orders: Orders,
    /// A timer is running for it.
    pub(super) is_reminded: bool,
}

impl Link {
    pub(super) fn new(serial: Serial, session: Arc<Session>) -> Self {
        Self {
            serial,
            child: session.device().child_name(),
            session,
            tags: Tags::default(),
            tags_read: None,
            channels: Vec::new(),
            commands: Unsent::default(),
            calls: VecDeque::new(),
            owed: Vec::new(),
            awaits_resume: false,
            orders: Orders::default(),
            is_reminded: false,
        }
    }

    pub(super) fn note_tags(&mut self, twin: &Twin) {
        (self.tags, self.tags_read) = (Tags::of(twin), Some(Instant::now()));
    }

    /// Reads the tags, unless that was done lately.
    pub(super) async fn refresh_tags(&mut self, cluster: &Cluster) -> Result<(), Error> {
        if self.tags_read.is_none_or(|read| read.elapsed() >= TAGS_AGE_MAX) {
            let twin = Box::pin(patiently(|| cluster.twin(self.session.device()))).await?;
            self.note_tags(&twin);
        }
        Ok(())
    }

    /// Settles a command, or answers a call.
    pub(super) async fn finish(
        &self,
        cluster: &Cluster,
        origin: Origin,
        reply: &Reply,
    ) -> Result<(), Error> {
        match origin {
            Origin::Desired => Ok(()),
            Origin::Call(call) => {
                let status = if reply.error.is_some() { 500 } else { 200 };
                self.report(call, answer(status, &reply.value)).await;
                Ok(())
            }
            Origin::Command(sequence) => {
                let reason = reply.error.as_deref().map(shortened).map(Remark::Reason);
                self.settle(cluster, sequence, reason).await
            }
        }
    }

    /// Settles the command of a downlink that needs no reply.
    pub(super) async fn received(
        &mut self,
        cluster: &Cluster,
        token: Token,
        remark: Option<Remark>,
    ) -> Result<(), Error> {
        let Some(Origin::Command(sequence)) = self.orders.received(token) else { return Ok(()) };
        self.settle(cluster, sequence, remark).await
    }

    pub(super) async fn settle(
        &self,
        cluster: &Cluster,
        sequence: CommandSequence,
        remark: Option<Remark>,
    ) -> Result<(), Error> {
        let session = &self.session;
        let settled = match remark {
            None => patiently(|| session.settle(sequence, Settlement::Complete)).await,
            Some(remark) => {
                let conclude = ConcludeCommand { epoch: session.epoch(), sequence, remark };
                patiently(|| cluster.ask(session.device(), conclude.clone())).await
            }
        };
        if is_settled(&settled) { Ok(()) } else { settled }
    }

    /// A failure changes nothing for the connection: the caller times out.
    pub(super) async fn report(&self, call: CallId, report: CallReport) {
        self.session.report_call(call, report).await.ok();
    }

    /// Leaves a reason for `messages trace`. It has no address, because no packet has caused it.
    pub(super) fn note(&self, cluster: &Cluster, reason: &str) {
        let reason = shortened(reason);
        cluster.note_problem(self.session.device(), Ipv4Addr::UNSPECIFIED.into(), &reason);
    }

    /// Gives back the calls that were not sent, and disconnects a child.
    pub(super) async fn close(mut self) {
        for call in std::mem::take(&mut self.calls) {
            self.report(call.id, CallReport::NotSent).await;
        }
        // If this fails, the session's end is announced.
        if let Some(session) = self.child.and(Arc::into_inner(self.session)) {
            session.close(None).await.ok();
        }
    }
}

/// Subscribes to channels. With desired properties it then reads the twin, so that no change falls between the two.
pub(super) async fn subscribe(
    session: Arc<Session>,
    channels: Vec<Channel>,
) -> Result<Option<Twin>, Error> {
    let wanted: Subscriptions = channels.iter().map(|it| (*it, Qos::AtLeastOnce)).collect();
    patiently(|| session.subscribe(wanted.clone())).await?;
    if !channels.contains(&Channel::DesiredPatches) {
        return Ok(None);
    }
    patiently(|| session.twin()).await.map(Some)
}

pub(super) fn answer(status: i32, value: &Value) -> CallReport {
    let payload = render_value(value);
    if payload.len() > METHOD_PAYLOAD_BYTES_MAX {
        return CallReport::BadResponse;
    }
    CallReport::Answered(MethodResponse { status, payload: payload.into() })
}
