//! The task of one connection to the broker: it moves packets between the socket, the session and the cluster.
//!
//! Messages are taken from the subscriber only while the socket's buffer has room. So a client that does not read costs that
//! buffer, and its messages stay in the stream.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use drover_base::client_log;
use drover_cluster::hub::session::Session as ClusterSession;
use drover_cluster::poll_deadline;
use drover_edge::auth::Revocation;
use drover_edge::auth::broker::Rights;
use drover_edge::peer::Peer;
use drover_types::agent::Downlink;
use futures::future::BoxFuture;
use tokio::time::{Instant, Sleep, sleep_until};
use tokio_util::sync::WaitForCancellationFutureOwned;
use tracing::debug;

use super::fanout::{Output, Subscriber, plain_filter};
use super::outlet::{Outlet, Role};
use super::requests::{self, BackEnd, Change, Done};
use super::session::{Answer, End, Request, Session};
use crate::close::CloseReason;
use crate::context::ServerContext;
use crate::metrics::Meters;
use crate::packets::{self, Encoder, Packet, Reason, Reply};
use crate::session::Now;
use crate::socket::{OUTPUT_BYTES_MAX, Socket, Stream, advance};
use crate::status;

/// A connection remembers this many denied filters, each of at most this size.
const DENIED_MAX: usize = 16;
const DENIED_BYTES_MAX: usize = 256;

/// A client that has logged in.
pub(super) struct Client {
    pub(super) session: Session,
    pub(super) in_cluster: Arc<ClusterSession>,
    pub(super) rights: Rights,
    pub(super) role: Role,
    /// `None` while a request has it.
    pub(super) subscriber: Option<Box<Subscriber>>,
    pub(super) revocation: Option<Revocation>,
}

pub(super) struct Connection {
    socket: Socket<Box<dyn Stream>>,
    peer: Peer,
    encoder: Encoder,
    client: Client,
    shared: Arc<ServerContext>,
    in_flight: Option<BoxFuture<'static, Done>>,
    /// Each completes when a denied filter is granted. Firmware subscribes only after its login, so the connection then ends.
    denied: Vec<BoxFuture<'static, ()>>,
    timer: Pin<Box<Sleep>>,
    stop: Pin<Box<WaitForCancellationFutureOwned>>,
}

/// The event that woke the connection.
enum Event {
    Output(Output),
    Downlink(Downlink),
    Done(Done),
    Ended(CloseReason),
    /// The connection ends after the packets that were received.
    Ending(CloseReason),
    /// Bytes were read or written, or a deadline has passed.
    Progress,
}

impl Connection {
    pub(super) fn new(
        socket: Socket<Box<dyn Stream>>,
        peer: Peer,
        encoder: Encoder,
        client: Client,
        shared: Arc<ServerContext>,
    ) -> Self {
        let timer = Box::pin(sleep_until(client.session.deadline()));
        let stop = Box::pin(shared.stop.clone().cancelled_owned());
        Self {
            socket,
            peer,
            encoder,
            client,
            shared,
            in_flight: None,
            denied: Vec::new(),
            timer,
            stop,
        }
    }

    /// Runs until the session has ended.
    pub(super) async fn serve(&mut self) -> End {
        let mut now = self.shared.now();
        loop {
            advance(
                self,
                |it| it.parse(now),
                |it| it.respond(now),
                |it| it.client.session.wants_packets(),
            );
            if let Some(end) = self.client.session.ended() {
                return end.clone();
            }
            let event = poll_fn(|context| self.poll_event(context)).await;
            now = self.shared.now();
            self.handle(event, now);
        }
    }

    /// Messages for the client are ready only until the buffer is full, so they cannot starve the socket.
    fn poll_event(&mut self, context: &mut Context<'_>) -> Poll<Event> {
        let Client { session, role, subscriber, revocation, .. } = &mut self.client;
        if revocation.as_mut().is_some_and(|it| it.as_mut().poll(context).is_ready()) {
            *revocation = None;
            return Poll::Ready(Event::Ended(CloseReason::Revoked));
        }
        if let Some(in_flight) = &mut self.in_flight
            && let Poll::Ready(done) = in_flight.as_mut().poll(context)
        {
            self.in_flight = None;
            return Poll::Ready(Event::Done(done));
        }
        let subscriber =
            subscriber.as_mut().filter(|_| session.is_open() && self.socket.takes_more());
        let had_room = subscriber.as_ref().is_some_and(|subscriber| subscriber.has_room());
        match role.poll(had_room, context) {
            Poll::Ready(Ok(downlink)) => return Poll::Ready(Event::Downlink(downlink)),
            // A message without its PUBACK would be sent again, and stored twice.
            Poll::Ready(Err(reason @ (CloseReason::Stopping | CloseReason::Gap))) => {
                if session.is_open() {
                    return Poll::Ready(Event::Ending(reason));
                }
            }
            Poll::Ready(Err(reason)) => return Poll::Ready(Event::Ended(reason)),
            Poll::Pending => {}
        }
        if let Some(subscriber) = subscriber {
            subscriber.is_paused = role.agent().is_some_and(|agent| agent.is_overdue());
            if let Poll::Ready(output) = subscriber.poll_next(context) {
                return Poll::Ready(Event::Output(output));
            }
            if subscriber.has_room() && !had_room {
                return Poll::Ready(Event::Progress);
            }
        }
        if session.is_open() && self.stop.as_mut().poll(context).is_ready() {
            return Poll::Ready(Event::Ending(CloseReason::Stopping));
        }
        if session.is_open()
            && self.denied.iter_mut().any(|it| it.as_mut().poll(context).is_ready())
        {
            self.denied.clear();
            return Poll::Ready(Event::Ending(CloseReason::Gap));
        }
        // Both directions get their turn: a client that receives without a pause must still be able to ping.
        let has_written = self.socket.poll_write(context).is_ready();
        if session.wants_packets()
            && let Poll::Ready(is_open) = self.socket.poll_read(context)
        {
            return Poll::Ready(if is_open {
                Event::Progress
            } else {
                Event::Ending(CloseReason::Lost)
            });
        }
        if has_written {
            return Poll::Ready(Event::Progress);
        }
        let deadline = session.deadline();
        let deadline = self.unread_deadline().map_or(deadline, |unread| unread.min(deadline));
        let (timer, permit) = (self.timer.as_mut(), &self.peer.permit);
        permit
            .poll_in_turn(context, |it| poll_deadline(timer, deadline, it))
            .map(|()| Event::Progress)
    }

    /// When a client that does not read is disconnected.
    fn unread_deadline(&self) -> Option<Instant> {
        Some(self.socket.blocked_since()? + self.shared.config.unread_max)
    }

    fn handle(&mut self, event: Event, now: Now) {
        let handled = match event {
            Event::Output(output) => self.deliver(output, now),
            Event::Downlink(downlink) => {
                if let Some((mut outlet, output)) = self.outlet(now) {
                    let before = output.len();
                    outlet.send_down(&downlink, output);
                    outlet.subscriber.statistics().sent.add(1, 1, output.len() - before);
                }
                Ok(())
            }
            Event::Done(done) => self.handle_done(done, now),
            Event::Ended(reason) => Err(reason),
            Event::Ending(reason) => return self.client.session.drain(reason.into(), now),
            Event::Progress => Ok(()),
        };
        if let Err(reason) = handled {
            self.client.session.abort(reason.into());
        }
    }

    fn outlet(&mut self, now: Now) -> Option<(Outlet<'_>, &mut Vec<u8>)> {
        let Client { subscriber, role, .. } = &mut self.client;
        let (subscriber, meters) = (subscriber.as_deref_mut()?, &self.shared.meters);
        let outlet = Outlet { subscriber, role, encoder: self.encoder, meters };
        Some((outlet, self.socket.output(now.instant)?))
    }

    /// Fills the buffer with the messages that are ready, so that they are sent with one system call.
    fn deliver(&mut self, first: Output, now: Now) -> Result<(), CloseReason> {
        let Some((mut outlet, output)) = self.outlet(now) else { return Ok(()) };
        let (mut next, before, mut count, mut publishes) = (Some(first), output.len(), 0, 0);
        while let Some(current) = next {
            count += 1;
            publishes += usize::from(matches!(current, Output::Publish(_)));
            outlet.deliver(current, output)?;
            next =
                if output.len() < OUTPUT_BYTES_MAX { outlet.subscriber.try_next() } else { None };
        }
        outlet.subscriber.statistics().sent.add(count, publishes, output.len() - before);
        self.peer.permit.count_messages(0, publishes);
        Ok(())
    }

    fn handle_done(&mut self, done: Done, now: Now) -> Result<(), CloseReason> {
        let outcome = match done {
            Done::Published(outcome) => outcome.inspect(|reasons| {
                let refused = reasons.iter().filter(|reason| reason.is_failure()).count();
                self.shared.meters.messages.increment((reasons.len() - refused) as u64);
                self.shared.meters.refused_messages.increment(refused as u64);
            }),
            Done::Changed(subscriber, filters, change, outcome) => {
                self.client.subscriber = Some(subscriber);
                if let Some(agent) = self.client.role.agent() {
                    let changed = filters.iter().zip(outcome.iter().flatten());
                    for (filter, reason) in changed.filter(|(_, reason)| !reason.is_failure()) {
                        match change {
                            Change::Subscribe => {
                                agent.subscribed(plain_filter(filter), reason.code);
                            }
                            Change::Unsubscribe => agent.unsubscribed(plain_filter(filter)),
                        }
                    }
                }
                if change == Change::Subscribe {
                    let denied = filters
                        .iter()
                        .zip(outcome.iter().flatten())
                        .filter(|(_, reason)| reason.code == Reason::PUBLISH_DENIED.code)
                        .filter(|(it, _)| it.len() <= DENIED_BYTES_MAX)
                        .filter_map(|(it, _)| self.client.rights.until_granted(it));
                    let room = DENIED_MAX - self.denied.len();
                    self.denied.extend(denied.take(room));
                }
                outcome
            }
        };
        let outcome = outcome.map_err(|error| {
            debug!(device = %self.client.rights.sender(), %error, "a request has failed");
            status::close_reason(&error)
        })?;
        self.client.session.handle_outcome(outcome, now);
        Ok(())
    }

    fn respond(&mut self, now: Now) {
        self.client.session.excuse_stall(now);
        self.client.session.handle_time(now);
        if self.unread_deadline().is_some_and(|deadline| deadline <= now.instant) {
            self.client.session.abort(CloseReason::Unread.into());
        }
        if let Some(request) = self.client.session.poll_request() {
            self.in_flight = self.begin(request);
        }
        if self.client.session.has_backlog() {
            self.client.in_cluster.flush();
        }
        while self.socket.has_room()
            && let Some(answer) = self.client.session.poll_reply()
        {
            self.send(&answer, now);
        }
    }

    /// Parses packets from the input while the session accepts any.
    fn parse(&mut self, now: Now) {
        let Client { session, subscriber, role, .. } = &mut self.client;
        let Some(subscriber) = subscriber.as_deref_mut() else { return };
        let mut outlet =
            Outlet { subscriber, role, encoder: self.encoder, meters: &self.shared.meters };
        let (input, mut parsed) = (self.socket.input(), 0);
        let (mut count, mut publishes) = (0, 0);
        while session.wants_packets() && parsed < input.len() {
            match packets::decode(&input[parsed..], session.version()) {
                Ok(Some((packet, length))) => {
                    parsed += length;
                    count += 1;
                    publishes += usize::from(matches!(packet, Packet::Publish { .. }));
                    if let Some(receipt) = session.handle_packet(packet, now) {
                        outlet.settle(receipt);
                    }
                }
                Ok(None) => break,
                Err(fault) => session.handle_fault(fault, now),
            }
        }
        self.shared.feeds.statistics().received.add(count, publishes, parsed);
        self.peer.permit.count_messages(publishes, 0);
        self.socket.consume(parsed);
    }

    fn begin(&mut self, request: Request) -> Option<BoxFuture<'static, Done>> {
        let Client { in_cluster, rights, role, subscriber, .. } = &mut self.client;
        Some(match (request, &*role) {
            (Request::Publish(publications, marks), Role::Device { agent, .. }) => {
                requests::publish_of_device(agent, rights.clone(), publications, marks)
            }
            (Request::Publish(publications, marks), Role::BackEnd(_, open)) => {
                let (shared, session) = (Arc::clone(&self.shared), Arc::clone(in_cluster));
                let back_end =
                    BackEnd { shared, session, rights: rights.clone(), open: Arc::clone(open) };
                Box::pin(back_end.publish(publications, marks))
            }
            (Request::Subscribe(wanted), _) => {
                Box::pin(requests::subscribe(subscriber.take()?, wanted))
            }
            (Request::Unsubscribe(filters), _) => {
                Box::pin(requests::unsubscribe(subscriber.take()?, filters))
            }
        })
    }

    fn send(&mut self, answer: &Answer, now: Now) {
        if let Some(received) = answer.received {
            let waited = now.instant.saturating_duration_since(received);
            self.shared.meters.ack_seconds.record(waited.as_secs_f64());
        }
        if let Some(output) = self.socket.output(now.instant) {
            let before = output.len();
            self.encoder.reply(&answer.reply, output);
            self.shared.feeds.statistics().sent.add(1, 0, output.len() - before);
        }
    }

    /// Sends the last packets, and closes the socket and the session. A request in progress is dropped.
    pub(super) async fn finish(mut self: Box<Self>, end: End) {
        let (device, address) = (self.client.rights.sender(), self.peer.address);
        Meters::closed(end.reason);
        self.shared.note_lost(device, address, self.client.session.unstored_at_qos_0());
        debug!(%device, reason = end.reason.label(), "closed");
        if let Some(fault) = &end.fault {
            self.shared.authenticator.note_problem(device, address, &fault.text);
            client_log::cut_off(address, device, fault);
        }
        self.in_flight = None;
        let now = self.shared.now();
        while let Some(answer) = self.client.session.poll_reply() {
            self.send(&answer, now);
        }
        if let Some(reason) = end.fault.or_else(|| Reason::of_close(end.reason)) {
            self.send(&Reply::Disconnect(reason).into(), now);
        }
        let (mut socket, Client { subscriber, role, in_cluster, .. }) = (self.socket, self.client);
        if end.reason.is_interruption() && end.publishes_will {
            in_cluster.interrupt();
        }
        let ending = async {
            if let Some(subscriber) = subscriber {
                subscriber.close().await;
            }
            if let Role::Device { agent, .. } = role {
                agent.close().await;
            }
            requests::end(&in_cluster, end.publishes_will, end.expiry_s).await;
        };
        let at_client = async {
            socket.close().await;
            if end.reason != CloseReason::Disconnected {
                socket.linger().await;
            }
        };
        if end.reason == CloseReason::Disconnected || end.reason.is_interruption() {
            // A client that waits for the end of its socket can then connect again without taking its own session over.
            ending.await;
            at_client.await;
        } else {
            tokio::join!(ending, at_client);
        }
    }
}
