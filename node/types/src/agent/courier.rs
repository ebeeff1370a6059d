//! Sends the commands, calls and desired properties of one session, in the order in which they came.
//!
//! A command waits some time for a subscription that matches its topic. A call does not: its caller is told at once.

use std::sync::Arc;
use std::time::Duration;

use drover_cluster::Error;
use drover_cluster::sessions::commands::is_settled;
use drover_cluster::wire::message::Content;
use drover_core::delivery::SentCommand;
use drover_core::document::{Object, Value};
use drover_core::ids::{CommandSequence, DeviceId, LogTime};
use drover_core::mailbox::Handover;
use drover_core::method::{Call, CallReport};
use drover_core::operations::HandOverCommand;
use drover_core::twin::Twin;
use tokio::time::Instant;

use super::encoder::Encoder;
use super::hub::{Hub, patiently};
use super::link::{self, Link};
use super::orders::Origin;
use super::queues::{Carried, Consent, End, Guard};
use crate::device_type::Type;
use crate::dialects::{Change, Completion, Dialect, Outgoing, values};
use crate::down::command_value;
use crate::keys;
use crate::rows::NAME;
use crate::up::Reply;

/// Calls that wait for a reply without an id to an earlier order.
const CALLS_MAX: usize = 16;
/// Payloads of desired properties that wait to be sent. Each row of a type can repeat the same property.
const OWED_BYTES_MAX: usize = 256 * 1024;

pub(super) struct Courier<'a> {
    pub(super) hub: &'a Hub,
    /// The connected device, and its type.
    pub(super) device: DeviceId,
    pub(super) kind: &'a Arc<Type>,
    pub(super) dialect: &'a mut Option<Box<dyn Dialect>>,
    pub(super) link: &'a mut Link,
}

impl Courier<'_> {
    pub(super) fn encoder(&self) -> Encoder<'_> {
        Encoder::new(self.hub, (&self.device, self.kind), self.dialect.as_deref(), self.link)
    }

    pub(super) fn take_command(&mut self, sent: Box<SentCommand>) {
        let is_new = !self.link.orders.has_seen(sent.command.sequence);
        if is_new && self.link.commands.push(sent).is_err() {
            self.hub.queues.end(End::Unread);
        }
    }

    pub(super) async fn take_call(&mut self, call: Call) {
        if self.link.calls.len() < CALLS_MAX {
            self.link.calls.push_back(call);
        } else {
            self.link.report(call.id, CallReport::NotSent).await;
        }
    }

    /// Sends the desired properties of a patch. Without one, it sends those that differ from the reported ones.
    pub(super) async fn desire(&mut self, twin: &Twin, patch: Option<&Object>) {
        let (desired, reported) = (&twin.desired.properties, &twin.reported.properties);
        self.link.note_tags(twin);
        // The desired properties of a backup may have been changed since (P12).
        if patch.is_none() && !desired.is_empty() && self.hub.cluster.is_paused() {
            self.link.awaits_resume = true;
            return;
        }
        for (name, wanted, is_due) in self.settings(twin, patch) {
            let name = name.as_str();
            self.link.owed.retain(|(owed, _)| owed != name || (!is_due && wanted.is_some()));
            let Some(wanted) = wanted.filter(|_| is_due).cloned().map(keys::restored) else {
                continue;
            };
            let encoded = self.encoder().encode(Origin::Desired, Some(name), &wanted, None).await;
            let owed: usize = self.link.owed.iter().map(|(_, it)| it.payload.len()).sum();
            let encoded = encoded.and_then(|outgoing| {
                let fits = owed + outgoing.payload.len() <= OWED_BYTES_MAX;
                let problem = || format!("all rows together may send {OWED_BYTES_MAX} bytes");
                fits.then_some(outgoing).ok_or_else(problem)
            });
            match encoded {
                Ok(outgoing) => self.link.owed.push((name.to_owned(), outgoing)),
                Err(error) => {
                    let reason = format!("the desired property of {name} was not sent: {error}");
                    self.link.note(&self.hub.cluster, &reason);
                }
            }
        }
        if let Some(dialect) = self.dialect.as_mut().filter(|it| patch.is_some() || it.catches_up())
        {
            let changed = match patch {
                Some(patch) => values::members(patch),
                None => values::members(&values::delta(desired, reported)),
            };
            let (child, now) = (self.link.child.as_deref(), self.hub.cluster.now());
            self.hub.queues.answer(&dialect.desired(&Change { child, changed, twin, now }));
        }
    }

    /// The desired properties that rows send: the name of each as a command, its value, and whether it is due.
    fn settings<'t>(
        &self,
        twin: &'t Twin,
        patch: Option<&Object>,
    ) -> Vec<(String, Option<&'t Value>, bool)> {
        let (desired, reported) = (&twin.desired.properties, &twin.reported.properties);
        let (encoder, mut all) = (self.encoder(), Vec::new());
        for (name, row) in &encoder.kind.down {
            let Some(member) = row.desired.as_ref().filter(|_| encoder.applies(row)) else {
                continue;
            };
            if member.is_any() {
                // A login gets all of them, like retained messages: the device may have lost them since it has reported them.
                let changed = patch.unwrap_or(desired).keys();
                let changed = changed.map(|key| (keys::level(key), desired.get(key), true));
                all.extend(changed.filter(|(name, ..)| !encoder.kind.down.contains_key(name)));
                continue;
            }
            let wanted = member.find(desired);
            let is_due = match patch {
                Some(patch) => member.find(patch).is_some(),
                None => member.find(reported) != wanted,
            };
            all.push((name.clone(), wanted, is_due));
        }
        all
    }

    /// Sends everything that can be sent now.
    pub(super) async fn send(&mut self) -> Result<(), Error> {
        if self.link.awaits_resume && self.hub.cluster.is_paused() {
            self.hub.queues.await_release(&self.hub.cluster);
        } else if std::mem::take(&mut self.link.awaits_resume) {
            let session = Arc::clone(&self.link.session);
            let twin = Box::pin(patiently(|| session.twin())).await?;
            Box::pin(self.desire(&twin, None)).await;
        }
        let owed = std::mem::take(&mut self.link.owed).into_iter();
        let owed =
            owed.filter(|(_, outgoing)| !self.queue(Origin::Desired, outgoing, None)).collect();
        self.link.owed = owed;
        // Terminates, because each round removes a call or a command.
        loop {
            let now = self.hub.cluster.now();
            let command = self.link.commands.next(now.get());
            let command = command
                .map(|sent| (sent.command.sequence, sent.command.expires, sent.message.clone()));
            if command.is_none() && self.link.calls.is_empty() {
                self.remind(self.link.commands.held_for(now.get()));
                return Ok(());
            }
            if let Some(wait) = self.link.orders.blocked_for(now) {
                self.remind(Some(wait));
                return Ok(());
            }
            if self.encoder().kind.needs_variables() {
                self.link.refresh_tags(&self.hub.cluster).await?;
            }
            if let Some(call) = self.link.calls.pop_front() {
                self.send_call(call).await;
            } else if let Some((sequence, expires, message)) = command {
                let content = Content::decode(message).unwrap_or_default();
                if !self.send_command(sequence, expires, content).await? {
                    return Ok(());
                }
            }
        }
    }

    async fn send_call(&mut self, call: Call) {
        let Some(left_ms) = call.left_ms(self.hub.cluster.now()) else { return };
        let guard = Some(Guard::Call(Instant::now() + Duration::from_millis(left_ms)));
        let (origin, value) = (Origin::Call(call.id), command_value(&call.payload));
        let encoded = self.encoder().encode(origin, Some(call.name.as_str()), &value, None).await;
        let refusal = |status, error: String| {
            link::answer(status, &Value::Object([("error".to_owned(), Value::Text(error))].into()))
        };
        let report = match encoded {
            Err(error) => refusal(400, error),
            Ok(outgoing) if outgoing.completion == Completion::Receipt => {
                refusal(501, format!("{} has no reply: send it as a command", call.name))
            }
            Ok(outgoing) if self.queue(origin, &outgoing, guard) => return,
            Ok(_) => CallReport::NotSent,
        };
        self.link.report(call.id, report).await;
    }

    /// Sends or rejects the first command. `false`: it must wait for a subscription.
    async fn send_command(
        &mut self,
        sequence: CommandSequence,
        expires: LogTime,
        content: Content,
    ) -> Result<bool, Error> {
        let (origin, cluster) = (Origin::Command(sequence), &self.hub.cluster);
        let name = content.application.iter().find(|(key, _)| key == NAME);
        let (name, value) = (name.and_then(|(_, it)| it.as_deref()), command_value(&content.body));
        let mut encoded = self.encoder().encode(origin, name, &value, Some(expires)).await;
        if let Some(unheard) = encoded.as_ref().ok().filter(|it| !self.queue_command(sequence, it))
        {
            if let Some(wait) = self.link.orders.unheard(sequence, cluster.now()) {
                self.remind(Some(wait));
                return Ok(false);
            }
            encoded = Err(format!("the device has not subscribed to {}", unheard.topic));
        }
        self.link.commands.pop();
        if let Err(error) = encoded {
            self.link.orders.ended(sequence);
            let reply = Reply { id: None, value: Value::Null, error: Some(error) };
            self.link.finish(cluster, origin, &reply).await?;
        }
        Ok(true)
    }

    /// Lets the connection take its first downlink, unless that command has ended.
    pub(super) async fn hand_over(&mut self, carried: Carried) -> Result<(), Error> {
        let Carried { sequence, handover, .. } = carried;
        let (hub, session) = (self.hub, &self.link.session);
        let request = HandOverCommand { epoch: session.epoch(), sequence, handover };
        let handed = patiently(|| hub.cluster.ask(session.device(), request)).await;
        if handed.is_ok() {
            self.link.orders.handed_over(sequence, hub.cluster.now());
            hub.queues.release_first();
            return Ok(());
        }
        self.link.orders.withdrawn(sequence);
        hub.queues.withdraw_first();
        if is_settled(&handed) { self.send().await } else { handed }
    }

    fn queue_command(&mut self, sequence: CommandSequence, outgoing: &Outgoing) -> bool {
        let handover =
            self.dialect.as_deref().map_or(Handover::Repeatable, |it| it.handover(outgoing));
        let carried = Carried { serial: self.link.serial, sequence, handover };
        let guard = Guard::Command(carried, Consent::Missing);
        self.queue(Origin::Command(sequence), outgoing, Some(guard))
    }

    /// `false`: no subscription matches.
    fn queue(&mut self, origin: Origin, outgoing: &Outgoing, guard: Option<Guard>) -> bool {
        let Some(token) = self.hub.queues.send(outgoing, guard) else { return false };
        let subject = self.dialect.as_deref().and_then(|dialect| dialect.subject(outgoing));
        self.link.orders.sent(origin, token, outgoing.completion, subject, self.hub.cluster.now());
        true
    }

    fn remind(&mut self, wait: Option<Duration>) {
        if let Some(wait) = wait.filter(|_| !self.link.is_reminded) {
            self.link.is_reminded = true;
            self.hub.queues.remind(self.link.serial, wait);
        }
    }
}
