//! Runs one MQTT connection: reads the socket, passes packets to the session, writes the session's replies, and sends
//! its requests to the cluster.
//!
//! All decisions are made by the session. A connection whose CONNECT is not in Azure's form goes to [`broker`].

use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use drover_base::client_log::{self, Who};
use drover_cluster::Error;
use drover_cluster::hub::session::Session as ClusterSession;
use drover_cluster::poll_deadline;
use drover_cluster::sessions::Turn;
use drover_core::delivery::{Delivery, EndReason};
use drover_core::ids::CallId;
use drover_core::method::CallReport;
use drover_edge::auth::{Authenticated, OpenError, Revocation};
use drover_edge::peer::Peer;
use futures::future::join_all;
use tokio::sync::mpsc;
use tokio::time::{Instant, Sleep, sleep_until};
use tokio_util::sync::WaitForCancellationFutureOwned;
use tracing::debug;

use super::broker;
use super::close::CloseReason;
use super::codec::{self, Expects, Reply};
use super::connect::open;
use super::context::ServerContext;
use super::login::Refused;
use super::metrics::Meters;
use super::session::{Claim, Fault, Now, Opened, Outcome, Outgoing, Request, Session};
use super::socket::{Socket, Stream, advance};
use super::status::close_reason;

/// An answer from the cluster.
enum Answer {
    Opened(Box<(Opened, Authenticated)>),
    Outcome(Outcome),
    /// The waiting messages may be sent now.
    Turn(Result<Turn, Error>),
}

type InFlight = Pin<Box<dyn Future<Output = Answer> + Send>>;

/// The event that woke the connection.
enum Event {
    Answer(Answer),
    Delivery(Option<Box<Delivery>>),
    Revoked,
    CrowdedOut,
    /// Bytes were read or written.
    Moved,
    HungUp,
    Time,
    Stop,
}

/// Runs a connection until it ends, or until the broker has taken it over.
pub(super) async fn run(stream: impl Stream, peer: Peer, shared: Arc<ServerContext>) {
    let mut connection = Connection::new(stream, peer, shared);
    match connection.serve().await {
        Some(reason) => connection.finish(reason).await,
        None => broker::start(connection.socket.boxed(), connection.peer, &connection.shared),
    }
}

struct Connection<S> {
    socket: Socket<S>,
    peer: Peer,
    shared: Arc<ServerContext>,
    /// Completes when another connection takes its slot. `None` once the device is authenticated.
    crowded_out: Option<Pin<Box<WaitForCancellationFutureOwned>>>,
    session: Session,
    is_stopping: bool,
    cluster_session: Option<Arc<ClusterSession>>,
    deliveries: Option<mpsc::Receiver<Box<Delivery>>>,
    in_flight: Option<InFlight>,
    revocation: Option<Revocation>,
    timer: Pin<Box<Sleep>>,
    stop: Pin<Box<WaitForCancellationFutureOwned>>,
}

impl<S: Stream> Connection<S> {
    fn new(stream: S, peer: Peer, shared: Arc<ServerContext>) -> Self {
        let now = shared.now();
        let session = Session::new(Arc::clone(&shared.config), now);
        let deadline = session.deadline().unwrap_or(now.instant);
        Self {
            socket: Socket::new(stream, now.instant),
            crowded_out: Some(Box::pin(peer.permit.replaced())),
            peer,
            session,
            is_stopping: false,
            cluster_session: None,
            deliveries: None,
            in_flight: None,
            revocation: None,
            timer: Box::pin(sleep_until(deadline)),
            stop: Box::pin(shared.stop.clone().cancelled_owned()),
            shared,
        }
    }

    /// Runs until the session has ended. `None`: the CONNECT is one for the broker.
    async fn serve(&mut self) -> Option<CloseReason> {
        let mut now = self.shared.now();
        loop {
            if self.session.expects() == Expects::Connect
                && broker::takes(self.socket.input(), &self.shared.config.host_names, |name| {
                    self.shared.cluster.trust().mqtt_users.contains_key(name)
                })
            {
                return None;
            }
            advance(
                self,
                |it| it.parse(now),
                |it| it.respond(now),
                |it| it.session.wants_packets(),
            );
            if let Some(reason) = self.session.closed() {
                return Some(reason);
            }
            let event = poll_fn(|context| self.poll_event(context)).await;
            now = self.shared.now();
            self.session.excuse_stall(now);
            self.handle(event, now);
        }
    }

    fn respond(&mut self, now: Now) {
        // Deadlines apply even to a device that keeps sending.
        if self.session.deadline().is_some_and(|deadline| deadline <= now.instant) {
            self.session.handle_time(now);
        }
        self.ask(now);
        self.encode(now);
        // Encoding a message can create a new request about it.
        self.ask(now);
        if self.session.has_backlog()
            && let Some(session) = &self.cluster_session
        {
            session.flush();
        }
        if self.in_flight.is_none() && self.socket.blocked_since().is_none() {
            self.session.release_memory();
        }
    }

    /// Starts the session's next request to the cluster, if none is in progress.
    fn ask(&mut self, now: Now) {
        if self.in_flight.is_some() {
            return;
        }
        // In an overload, the batch is formed after the wait. So it is larger, and each message costs less.
        if self.session.has_batch()
            && let Some(session) = self.cluster_session.clone().filter(|it| it.is_congested())
        {
            self.in_flight = Some(Box::pin(async move { Answer::Turn(session.turn().await) }));
        } else if let Some(request) = self.session.poll_request(now) {
            self.in_flight = Some(self.begin(request, None));
        }
    }

    /// Parses packets from the input while the session accepts any.
    fn parse(&mut self, now: Now) {
        let (input, mut parsed) = (self.socket.input(), 0);
        while self.session.wants_packets() && parsed < input.len() {
            match codec::decode(&input[parsed..], self.session.expects()) {
                Ok(Some((packet, length))) => {
                    self.session.handle_packet(packet, now);
                    parsed += length;
                }
                Ok(None) => break,
                Err(error) => self.session.handle_malformed(error),
            }
        }
        self.socket.consume(parsed);
    }

    fn encode(&mut self, now: Now) {
        while self.socket.has_room()
            && let Some(Outgoing { reply, received, .. }) = self.session.poll_reply(now)
        {
            if let (Reply::Puback(_), Some(received)) = (&reply, received) {
                let waited = now.instant.saturating_duration_since(received);
                self.shared.meters.ack_seconds.record(waited.as_secs_f64());
            }
            if let Some(output) = self.socket.output(now.instant) {
                codec::encode(reply, output);
            }
        }
    }

    // ------------------------------------------------------------ events

    /// Answers come before new packets, writing before reading, and timers last. So a deadline counts only if nothing
    /// else has happened.
    fn poll_event(&mut self, context: &mut Context<'_>) -> Poll<Event> {
        if let Some(crowded_out) = &mut self.crowded_out
            && crowded_out.as_mut().poll(context).is_ready()
        {
            self.crowded_out = None;
            return Poll::Ready(Event::CrowdedOut);
        }
        // It comes before the login's next step, which would be a read or a change for a client that has gone.
        if let Some(since) = self.session.opening_since()
            && self.poll_given_up(since, context).is_ready()
        {
            return Poll::Ready(Event::HungUp);
        }
        // The same holds for the messages of a client that has waited unread.
        if !self.peer.permit.unread_for().is_zero()
            && let event @ Poll::Ready(_) = self.poll_read(context)
        {
            return event;
        }
        if let Some(in_flight) = &mut self.in_flight
            && let Poll::Ready(answer) = in_flight.as_mut().poll(context)
        {
            self.in_flight = None;
            return Poll::Ready(Event::Answer(answer));
        }
        if let Some(deliveries) = &mut self.deliveries
            && let Poll::Ready(delivery) = deliveries.poll_recv(context)
        {
            return Poll::Ready(Event::Delivery(delivery));
        }
        if let Some(revocation) = &mut self.revocation
            && revocation.as_mut().poll(context).is_ready()
        {
            self.revocation = None;
            return Poll::Ready(Event::Revoked);
        }
        if self.socket.poll_write(context).is_ready() {
            return Poll::Ready(Event::Moved);
        }
        if let event @ Poll::Ready(_) = self.poll_read(context) {
            return event;
        }
        // Only the cluster or the client ends a login.
        if self.session.opening_since().is_some() {
            return Poll::Pending;
        }
        if !self.is_stopping && self.stop.as_mut().poll(context).is_ready() {
            return Poll::Ready(Event::Stop);
        }
        self.poll_time(context).map(|()| Event::Time)
    }

    fn poll_read(&mut self, context: &mut Context<'_>) -> Poll<Event> {
        if !self.session.wants_packets() {
            return Poll::Pending;
        }
        let is_open = ready!(self.socket.poll_read(context));
        Poll::Ready(if is_open { Event::Moved } else { Event::HungUp })
    }

    /// Ready when the client has given up the login that began at `since`.
    fn poll_given_up(&mut self, since: Instant, context: &mut Context<'_>) -> Poll<()> {
        let grace = self.shared.authenticator.login_grace();
        if since.elapsed() < grace {
            ready!(poll_deadline(self.timer.as_mut(), since + grace, context));
        }
        self.socket.poll_given_up(context)
    }

    fn handle(&mut self, event: Event, now: Now) {
        match event {
            Event::Answer(Answer::Opened(opened)) => {
                let (opened, Authenticated { session, deliveries, revocation, .. }) = *opened;
                if let Some(why) = self.session.dropped_will() {
                    debug!(device = %session.device(), %why, "the will of this device will not be published");
                }
                self.revocation = revocation;
                self.peer.certificates = None;
                self.cluster_session = Some(Arc::new(session));
                self.crowded_out = None;
                self.deliveries = Some(deliveries);
                self.session.handle_outcome(Outcome::Opened(Ok(opened)), now);
            }
            Event::Answer(Answer::Outcome(outcome)) => {
                if let Outcome::Appended(Ok(count)) = &outcome {
                    self.shared.meters.messages.increment(*count);
                }
                self.session.handle_outcome(outcome, now);
            }
            Event::Answer(Answer::Turn(Ok(turn))) => {
                let request = self.session.poll_request(now);
                self.in_flight = request.map(|request| self.begin(request, Some(turn)));
            }
            Event::Answer(Answer::Turn(Err(error))) => {
                self.session.handle_failure(close_reason(&error));
            }
            // The node is drained. A message without its PUBACK would be sent again, and stored twice.
            Event::Delivery(Some(last)) if *last == Delivery::End(EndReason::Stopping) => {
                self.deliveries = None;
                self.session.handle_stop(now);
            }
            Event::Delivery(delivery) => {
                self.session.handle_delivery(delivery.map(|delivery| *delivery));
            }
            Event::Revoked => self.session.handle_failure(CloseReason::Revoked),
            Event::CrowdedOut => self.session.handle_failure(CloseReason::CrowdedOut),
            Event::Moved => {}
            Event::HungUp => self.session.handle_hang_up(now, self.peer.permit.unread_for()),
            Event::Time if self.unread_deadline().is_some_and(|it| it <= now.instant) => {
                self.session.handle_failure(CloseReason::Unread);
            }
            Event::Time => self.session.handle_time(now),
            Event::Stop => {
                self.is_stopping = true;
                self.session.handle_stop(now);
            }
        }
    }

    fn poll_time(&mut self, context: &mut Context<'_>) -> Poll<()> {
        let deadline = self.session.deadline().into_iter().chain(self.unread_deadline()).min();
        let Some(deadline) = deadline else { return Poll::Pending };
        let timer = self.timer.as_mut();
        self.peer.permit.poll_in_turn(context, |it| poll_deadline(timer, deadline, it))
    }

    /// When a device that does not read is disconnected.
    fn unread_deadline(&self) -> Option<Instant> {
        Some(self.socket.blocked_since()? + self.shared.config.unread_max)
    }

    // ------------------------------------------------------------ requests

    fn begin(&self, request: Request, turn: Option<Turn>) -> InFlight {
        let Some(session) = self.cluster_session.clone() else {
            return self.begin_open(request);
        };
        Box::pin(async move {
            Answer::Outcome(match request {
                Request::Append(messages) => {
                    let count = messages.len() as u64;
                    let appended = match turn {
                        Some(turn) => session.append_in_turn(turn, messages).await,
                        None => session.append(messages).await,
                    };
                    Outcome::Appended(appended.map(|_| count))
                }
                Request::ReadTwin => Outcome::Twin(session.twin().await.map(Box::new)),
                Request::PatchReported { expected, payload } => {
                    Outcome::Reported(session.patch_reported_json(expected, &payload).await)
                }
                Request::Subscribe(subscriptions) => {
                    Outcome::Subscribed(session.subscribe(subscriptions).await)
                }
                Request::Unsubscribe(channels) => {
                    Outcome::Subscribed(session.unsubscribe(channels).await)
                }
                Request::Settle { sequence, settlement } => {
                    Outcome::Settled(session.settle(sequence, settlement).await)
                }
                Request::ReportCall { call, report } => {
                    Outcome::CallReported(session.report_call(call, report).await)
                }
                // The session is open already.
                Request::Open(_) | Request::Provision(..) => {
                    Outcome::Opened(Err(OpenError::Denied))
                }
            })
        })
    }

    fn begin_open(&self, request: Request) -> InFlight {
        let (shared, peer) = (Arc::clone(&self.shared), self.peer.clone());
        Box::pin(async move {
            let opened = match request {
                Request::Open(login) => open(&shared, &peer, &login).await,
                Request::Provision(claim, question) => {
                    let Claim { applicant, password } = &*claim;
                    let answer =
                        shared.authenticator.provision(&peer, applicant, password, question).await;
                    return Answer::Outcome(Outcome::Provisioned(answer));
                }
                // A session that is not open makes no other requests.
                Request::Append(_)
                | Request::ReadTwin
                | Request::PatchReported { .. }
                | Request::Subscribe(_)
                | Request::Unsubscribe(_)
                | Request::Settle { .. }
                | Request::ReportCall { .. } => Err(OpenError::Denied),
            };
            match opened {
                Ok(opened) => Answer::Opened(Box::new(opened)),
                Err(error) => Answer::Outcome(Outcome::Opened(Err(error))),
            }
        })
    }

    // ------------------------------------------------------------ the end

    /// Logs the client's mistake that ended the connection, if there was one. Refusals by the cluster are logged
    /// elsewhere.
    fn log_fault(&self) {
        let Some(fault) = self.session.fault() else { return };
        let (address, authenticator) = (self.peer.address, &self.shared.authenticator);
        if let Some(session) = &self.cluster_session {
            authenticator.note_problem(session.device(), address, &fault.to_string());
            return client_log::cut_off(address, session.device(), fault);
        }
        let claimed = match fault {
            Fault::Login(Refused { claimed, .. }) => claimed.as_ref(),
            Fault::Silence(_) | Fault::Packet(_) | Fault::Topic(_) | Fault::Message(_) => None,
        };
        // A silent client may be a health check.
        if !matches!(fault, Fault::Silence(_)) {
            authenticator.note_stranger(claimed, address, &fault.to_string());
        }
        let who = claimed.map_or(Who::Unknown, Who::Claimed);
        client_log::refused(address, who, fault.code(), fault);
    }

    /// Sends the last packets, then closes the socket and the session. A request in progress is dropped, because its
    /// answer is no longer needed.
    async fn finish(&mut self, reason: CloseReason) {
        Meters::closed(reason);
        self.log_fault();
        if let Some(session) = &self.cluster_session {
            self.shared.note_lost(
                session.device(),
                self.peer.address,
                self.session.lost_messages(),
            );
        }
        self.in_flight = None;
        let unsent = self.deliveries.take().map(calls_left).unwrap_or_default();
        self.encode(self.shared.now());
        let is_interrupted = reason.is_interruption();
        let Some(session) = self.cluster_session.take().and_then(Arc::into_inner) else {
            self.socket.close().await;
            return;
        };
        if is_interrupted {
            session.interrupt();
        } else {
            self.socket.close().await;
        }
        debug!(device = %session.device(), epoch = %session.epoch(), reason = reason.label(), "closed");
        let live = &session;
        let given_back = unsent.into_iter().map(async |call| {
            if let Err(error) = live.report_call(call, CallReport::NotSent).await {
                debug!(%error, "a call that was not sent could not be given back");
            }
        });
        join_all(given_back).await;
        // Boxed: a connection has room for the largest future that it awaits as long as it lives.
        let closed = Box::pin(session.close(self.session.take_will()));
        if let Err(error) = closed.await {
            debug!(%error, "a session was not closed in order: the next connection replaces it");
        }
        if is_interrupted {
            self.socket.close().await;
            Box::pin(self.socket.linger()).await;
        }
    }
}

/// The direct-method calls that are still in the queue. They were not sent to the device.
fn calls_left(mut deliveries: mpsc::Receiver<Box<Delivery>>) -> Vec<CallId> {
    deliveries.close();
    let left = std::iter::from_fn(|| deliveries.try_recv().ok());
    left.filter_map(|delivery| match *delivery {
        Delivery::Call(call) => Some(call.id),
        Delivery::End(_) | Delivery::Desired { .. } | Delivery::Command(_) => None,
    })
    .collect()
}
