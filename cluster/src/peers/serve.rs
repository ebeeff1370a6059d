//! Serves the connections of peers: passes Raft messages to their group, and all others to the queue of the layers above.
//!
//! One task per connection reads messages, passes them on and collects answers; no message gets a task of its own. Messages for a
//! group reach its replica in the order of arrival, and a slow group delays only its own messages.

use std::sync::{Arc, Once};
use std::task::Poll;

use bytes::Bytes;
use drover_core::ids::{GroupId, NodeId, StoreId};
use drover_core::level::{self, FeatureLevel};
use drover_core::message::Sources;
use drover_proto::cluster::envelope::Body;
use drover_proto::cluster::failure::Kind;
use drover_proto::cluster::peer_server::{Peer, PeerServer};
use drover_proto::cluster::{
    ArtifactRequest, ArtifactResponse, Envelope, EventsWantedResponse, Failure, Frame, GroupRead,
    Hello, SnapshotInstalled, SnapshotPart,
};
use futures::future::BoxFuture;
use futures::stream::{BoxStream, FuturesUnordered, StreamExt};
use tokio::sync::{mpsc, oneshot};
use tonic::transport::Server;
use tonic::{Code, Request, Response, Status, Streaming};

use super::frames::{FRAME_BYTES_MAX, Outbox, outbox};
use super::interest::Interest;
use super::link::{
    DATA_FRAME_BYTES, FORMAT, KEEP_ALIVE_INTERVAL, KEEP_ALIVE_TIMEOUT, WINDOW_BYTES,
};
use super::network::AuthenticatedPeer;
use super::replicas::{self, Parts};
use super::reply::{Answer, Reply};
use crate::metrics;
use crate::peers::{Incoming, PeerContext};

/// Limit of requests of one peer that are being processed. Beyond it, forwarded requests are refused as busy. For other kinds, the
/// peer's next frame is not read.
const RUNNING_MAX: usize = 65_536;
/// Answers that are passed on before the next frame is read.
const ANSWERS_TOGETHER: usize = 512;
/// Limit of streams on one connection: one exchange, and a snapshot for each of some groups.
const STREAMS_MAX: u32 = 64;

/// Accepts connections of peers until the node stops.
pub(crate) async fn listen(shared: Arc<PeerContext>) {
    let stopping = shared.stopping.clone();
    let connections = shared.network.incoming();
    let service = PeerServer::new(Service { shared })
        .max_decoding_message_size(FRAME_BYTES_MAX)
        .max_encoding_message_size(FRAME_BYTES_MAX);
    let served = Server::builder()
        .initial_stream_window_size(WINDOW_BYTES)
        .initial_connection_window_size(WINDOW_BYTES)
        .max_concurrent_streams(STREAMS_MAX)
        .max_frame_size(DATA_FRAME_BYTES)
        .http2_keepalive_interval(Some(KEEP_ALIVE_INTERVAL))
        .http2_keepalive_timeout(Some(KEEP_ALIVE_TIMEOUT))
        .add_service(service)
        .serve_with_incoming_shutdown(connections, stopping.cancelled_owned())
        .await;
    if let Err(error) = served {
        tracing::error!(%error, "the peer listener has ended");
    }
}

struct Service {
    shared: Arc<PeerContext>,
}

#[tonic::async_trait]
impl Peer for Service {
    type ExchangeStream = BoxStream<'static, Result<Frame, Status>>;
    type ReadGroupStream = Parts;

    async fn exchange(
        &self,
        request: Request<Streaming<Frame>>,
    ) -> Result<Response<Self::ExchangeStream>, Status> {
        let authenticated = authenticated(&request);
        let mut frames = request.into_inner();
        let first = frames.message().await?.and_then(|frame| frame.hello);
        let store = StoreId::new(first.as_ref().map_or(0, |hello| hello.store));
        let from = self.greet(authenticated, first)?;
        let (outbox, answers) = outbox(Some(self.shared.hello(from)));
        let interest = Interest::of(from, &self.shared.interests);
        let (shared, (replies, replied)) = (Arc::clone(&self.shared), mpsc::channel(RUNNING_MAX));
        let exchange = Exchange { shared, from, store, outbox, replies, interest };
        tokio::spawn(exchange.run(frames, replied));
        Ok(Response::new(answers.map(Ok).boxed()))
    }

    async fn install_snapshot(
        &self,
        request: Request<Streaming<SnapshotPart>>,
    ) -> Result<Response<SnapshotInstalled>, Status> {
        let authenticated = authenticated(&request);
        let mut parts = request.into_inner().boxed();
        let mut header = replicas::header(&mut parts).await?;
        self.greet(authenticated, header.hello.take())?;
        self.shared.replicas.install(header, parts).await.map(Response::new)
    }

    async fn read_group(
        &self,
        request: Request<GroupRead>,
    ) -> Result<Response<Self::ReadGroupStream>, Status> {
        let authenticated = authenticated(&request);
        let GroupRead { hello, group } = request.into_inner();
        self.greet(authenticated, hello)?;
        let group = GroupId::from_number(group)
            .ok_or_else(|| Status::invalid_argument("there is no such group"))?;
        self.shared.replicas.read(group).await.map(Response::new)
    }

    async fn transfer_artifact(
        &self,
        request: Request<ArtifactRequest>,
    ) -> Result<Response<ArtifactResponse>, Status> {
        let authenticated = authenticated(&request);
        let mut request = Box::new(request.into_inner());
        let from = self.greet(authenticated, request.hello.take())?;
        let (reply, answer) = oneshot::channel();
        // If the queue is full, this drops `reply`.
        drop(self.shared.incoming.try_send(Incoming::Artifact { from, request, reply }));
        answer.await.map(Response::new).map_err(|_| Status::unavailable("it is busy or stopping"))
    }
}

/// The code that tells a node that it is no longer a member; peers use it for no other refusal.
pub(crate) const DISOWNED: Code = Code::NotFound;
/// The code that tells a node that it has lost the data it was a member with; peers use it for no other refusal.
pub(crate) const EMPTIED: Code = Code::DataLoss;

impl Service {
    /// Checks who the peer is and which node it wants, before anything else of its message is read.
    fn greet(
        &self,
        authenticated: AuthenticatedPeer,
        hello: Option<Hello>,
    ) -> Result<NodeId, Status> {
        let hello = hello.ok_or_else(|| Status::invalid_argument("the request names no sender"))?;
        let (from, to) = (NodeId::from_u64(hello.from), NodeId::from_u64(hello.to));
        if let Some(node) = authenticated.0.filter(|node| *node != from) {
            let text = format!("the certificate names node {node}, not node {from}");
            return Err(Status::permission_denied(text));
        }
        if to != self.shared.node {
            let text = format!("this is node {}, not node {to}", self.shared.node);
            return Err(Status::failed_precondition(text));
        }
        if hello.format != FORMAT {
            return Err(other_format(from, to, hello.format));
        }
        let expected = hello.expected_store.map(StoreId::new);
        if expected.is_some_and(|expected| expected != self.shared.store) {
            let (node, cluster) = (self.shared.node, &hello.cluster_id);
            let text = format!("node {node} of cluster {cluster} has lost its data");
            self.shared.note_emptied(&text);
            return Err(Status::failed_precondition(text));
        }
        let foreign = self.shared.cluster_id().filter(|mine| *mine != hello.cluster_id);
        if let Some(mine) = foreign.filter(|_| !hello.cluster_id.is_empty()) {
            let text = format!("this is cluster {mine}, not {}", hello.cluster_id);
            return Err(Status::failed_precondition(text));
        }
        if self.shared.is_removed(from) {
            let text = format!("node {from} was removed from the cluster");
            return Err(Status::new(DISOWNED, text));
        }
        let known = self.shared.store_of(from);
        if known.is_some_and(|known| known.get() != hello.store) {
            let cluster = self.shared.cluster_id().unwrap_or_default();
            let text = format!("node {from} of cluster {cluster} has lost its data");
            return Err(Status::new(EMPTIED, text));
        }
        self.check_levels(from, &hello)?;
        self.shared.note_address(from, hello.address);
        Ok(from)
    }

    /// Neither side may get an entry that its build cannot read. So a connection is refused if either node runs an older build
    /// than the active level needs, no matter which of the two knows the level.
    fn check_levels(&self, from: NodeId, hello: &Hello) -> Result<(), Status> {
        let level = |number: u32| FeatureLevel::new(u16::try_from(number).unwrap_or(u16::MAX));
        let reported = level(hello.active_level);
        self.shared.note_active_level(reported);
        let supports = level(hello.feature_level);
        let here = (self.shared.node, level::supported(), reported);
        let there = (from, supports, self.shared.active_level());
        let outdated = [here, there].into_iter().find(|(_, supports, active)| supports < active);
        outdated.map_or(Ok(()), |(node, supports, active)| {
            let text =
                format!("node {node} supports feature level {supports}, and {active} is active");
            Err(Status::failed_precondition(text))
        })
    }
}

/// Logged once, because the peer tries again and again.
fn other_format(from: NodeId, to: NodeId, format: u32) -> Status {
    static LOGGED: Once = Once::new();
    let text = format!(
        "node {from} speaks format {format}, and node {to} format {FORMAT}: these builds cannot be in one cluster, so run the same \
         build on both (docs/operate/upgrades.md)"
    );
    LOGGED.call_once(|| tracing::error!(problem = text, "refused a peer"));
    Status::failed_precondition(text)
}

fn authenticated<T>(request: &Request<T>) -> AuthenticatedPeer {
    request.extensions().get::<AuthenticatedPeer>().copied().unwrap_or_default()
}

/// The stream of requests from one peer.
struct Exchange {
    shared: Arc<PeerContext>,
    from: NodeId,
    store: StoreId,
    outbox: Outbox,
    /// Takes the answers to forwarded requests.
    replies: mpsc::Sender<Answer>,
    /// The live events that the peer wants.
    interest: Interest,
}

/// A request that is being processed.
type Running = BoxFuture<'static, Body>;

impl Exchange {
    async fn run(self, mut frames: Streaming<Frame>, mut replied: mpsc::Receiver<Answer>) {
        let mut stopping = std::pin::pin!(self.shared.stopping.clone().cancelled_owned());
        let (mut running, mut answers) = (FuturesUnordered::new(), Vec::new());
        loop {
            tokio::select! {
                biased;
                () = &mut stopping => return,
                Some(answer) = running.next(), if !running.is_empty() => {
                    if self.outbox.send(answer).await.is_err() {
                        break;
                    }
                }
                _ = replied.recv_many(&mut answers, ANSWERS_TOGETHER) => {
                    self.pass_on(&mut answers).await;
                }
                frame = frames.message(), if running.len() < RUNNING_MAX => match frame {
                    // A node that was removed, or whose store has changed, is told so when it connects again.
                    Ok(Some(frame)) if self.shared.is_welcome(self.from, self.store) => {
                        self.shared.last_contact.note(self.from);
                        self.begin_all(frame, &mut running).await;
                    }
                    Ok(_) | Err(_) => break,
                },
            }
        }
        self.shared.lost(self.from);
    }

    async fn pass_on(&self, answers: &mut Vec<Answer>) {
        for (id, response) in answers.drain(..) {
            let body = Some(response.map_or_else(unanswered, Body::Response));
            // If the outbox is closed, the end of the stream shows it.
            self.outbox.send(Envelope { id, body, ..Envelope::default() }).await.ok();
        }
    }

    async fn begin_all(
        &self,
        frame: Frame,
        running: &mut FuturesUnordered<BoxFuture<'static, Envelope>>,
    ) {
        metrics::peer_frame_received(frame.envelopes.len());
        for envelope in frame.envelopes {
            let Some(mut answer) = self.begin(envelope) else { continue };
            // The first poll puts a message into its group's queue, so it must happen here, in order. Most requests then wait for
            // a disk or for another actor.
            match futures::poll!(&mut answer) {
                // If the outbox is closed, the next answer or the end of the stream shows it.
                Poll::Ready(answer) => drop(self.outbox.send(answer).await),
                Poll::Pending => running.push(answer),
            }
        }
    }

    fn begin(&self, envelope: Envelope) -> Option<BoxFuture<'static, Envelope>> {
        let Envelope { id, group: number, incarnation, body, .. } = envelope;
        let answer = match GroupId::from_number(number) {
            Some(group) => self.carry_out(id, group, incarnation, body?)?,
            None => failure(Kind::Invalid, "there is no such group"),
        };
        if id == 0 {
            return None;
        }
        let named = async move {
            let body = Some(answer.await);
            Envelope { id, group: number, incarnation, deadline_ms: 0, body }
        };
        Some(Box::pin(named))
    }

    /// Passes a request to its receiver. `None`: it has no answer, or the receiver sends that itself.
    fn carry_out(&self, id: u64, group: GroupId, incarnation: u32, body: Body) -> Option<Running> {
        let from = self.from;
        match body {
            Body::AppendEntries(_) | Body::Vote(_) | Body::PreVote(_) | Body::TransferLeader(_) => {
                Some(self.to_raft(group, incarnation, body))
            }
            Body::Request(request) => self.to_layers_above(|| {
                let reply = Reply::new(&self.replies, id)?;
                Some(Incoming::Request { from, group, request, reply })
            }),
            Body::Announce(announce) => Some(self.announce(group, announce)),
            Body::Deliver(deliver) => self.tell_layers_above(Incoming::Deliver { from, deliver }),
            Body::Events(events) => self.tell_layers_above(Incoming::Events { from, events }),
            Body::EventsWanted(wanted) => {
                self.interest.set(Sources::from_bits(wanted.sources));
                let noted = Body::EventsWantedResponse(EventsWantedResponse {});
                Some(Box::pin(std::future::ready(noted)))
            }
            Body::AppendEntriesResponse(_)
            | Body::VoteResponse(_)
            | Body::TransferLeaderResponse(_)
            | Body::Response(_)
            | Body::AnnounceResponse(_)
            | Body::EventsWantedResponse(_)
            | Body::Failure(_) => Some(failure(Kind::Invalid, "an answer was sent as a request")),
        }
    }

    fn announce(&self, group: GroupId, announce: Bytes) -> Running {
        let (reply, answer) = oneshot::channel();
        let incoming = Incoming::Announce { from: self.from, group, announce, reply };
        self.to_layers_above(|| Some(incoming)).unwrap_or_else(|| {
            Box::pin(async { answer.await.map_or_else(|_| unanswered(), Body::AnnounceResponse) })
        })
    }

    /// Returns the refusal if there is no room. The message is made only after that, because a dropped [`Reply`] answers, too.
    fn to_layers_above(&self, incoming: impl FnOnce() -> Option<Incoming>) -> Option<Running> {
        let busy = || Some(failure(Kind::Busy, "too many requests are waiting already"));
        match self.shared.incoming.try_reserve() {
            Ok(slot) => {
                let Some(incoming) = incoming() else { return busy() };
                slot.send(incoming);
                None
            }
            Err(mpsc::error::TrySendError::Full(())) => busy(),
            Err(mpsc::error::TrySendError::Closed(())) => {
                Some(failure(Kind::Absent, "the node is stopping"))
            }
        }
    }

    fn tell_layers_above(&self, incoming: Incoming) -> Option<Running> {
        if self.shared.incoming.try_send(incoming).is_err() {
            metrics::peer_message_dropped();
        }
        None
    }

    fn to_raft(&self, group: GroupId, incarnation: u32, body: Body) -> Running {
        let Some(replica) = self.shared.replicas.get(group, incarnation) else {
            return failure(Kind::Absent, "this replica of the group does not run here");
        };
        replica.answer(body)
    }
}

fn failed(kind: Kind, text: &str) -> Body {
    Body::Failure(Failure { kind: kind.into(), text: text.to_owned() })
}

fn unanswered() -> Body {
    failed(Kind::Stopped, "there was no answer")
}

fn failure(kind: Kind, text: &str) -> Running {
    Box::pin(std::future::ready(failed(kind, text)))
}
