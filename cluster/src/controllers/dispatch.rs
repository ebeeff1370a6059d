//! Dispatches incoming messages of peers. Nothing here waits: slow requests run in tasks, and the number of tasks is limited.

use std::sync::Arc;

use bytes::Bytes;
use drover_core::delivery::Delivery;
use drover_core::ids::{CallId, DeviceId, GroupId, NodeId, SessionEpoch, ShardId};
use drover_core::message::Live;
use drover_core::method::CallReport;
use drover_proto::cluster::artifact_request::Action;
use tokio::sync::Semaphore;
use tokio::time::Instant;
use tracing::debug;

use crate::clock::Clock;
use crate::controllers::announce;
use crate::features;
use crate::features::event_hubs::reads::HoldLease;
use crate::features::relay::reads::AwaitRelayBatch;
use crate::metrics;
use crate::peers::{Incoming, IncomingQueue, Reply};
use crate::reads::Listed as _;
use crate::reads::claims::LookUpClaims;
use crate::reads::mailboxes::ReadFeedback;
use crate::reads::streams::ReadStream;
use crate::shard::methods;
use crate::shard::reply::Caller;
use crate::shard::serve::change_of_peer;
use crate::shard::shared::Shared;
use crate::shard::summary::{Lockouts, summary};
use crate::wire::delivery::{HeartbeatAnswer, Lag};
use crate::wire::record::{self, Record};
use crate::wire::request::{Failure, Reported, Request, Urgency, decode_request};
use crate::wire::selection::MemberPoll;

/// Kinds of reads with a limit of their own. Long polls wait as long as clients want, and must leave room for other reads (P6).
/// A refused lookup of logins counts as an outage, so other reads must not crowd it out (decision 99).
const OWN_LIMITS: [u32; 6] = [
    LookUpClaims::NUMBER,
    ReadStream::NUMBER,
    ReadFeedback::NUMBER,
    HoldLease::NUMBER,
    MemberPoll::NUMBER,
    AwaitRelayBatch::NUMBER,
];
/// A reader of the whole hub keeps a long poll waiting in each shard, and one node may lead all shards. So an own limit is this many
/// times that of other reads.
const OWN_LIMIT_FACTOR: usize = 16;

/// Handles messages of peers until their connections are closed.
pub(crate) async fn run(shared: Arc<Shared>, mut incoming: IncomingQueue) {
    let limit = |times| Arc::new(Semaphore::new(times * shared.config.limits.waiting_reads_max));
    let (tasks, kinds) = (limit(1), OWN_LIMITS.map(|number| (number, limit(OWN_LIMIT_FACTOR))));
    while let Some(incoming) = incoming.recv().await {
        shared.liveness.note_contact(incoming.from());
        match incoming {
            Incoming::Request { from, group, request, reply } => match decode_request(request) {
                Ok(request @ Request::Read { number, .. }) => {
                    let own = kinds.iter().find(|(kind, _)| *kind == number);
                    take(&shared, own.map_or(&tasks, |(_, own)| own), from, group, request, reply);
                }
                Ok(request) => take(&shared, &tasks, from, group, request, reply),
                Err(failure) => reply.send(failed(failure)),
            },
            Incoming::Deliver { deliver, .. } => {
                // A delivery that cannot be decoded leaves a gap, which the next delivery or announcement shows.
                if let Ok((device, epoch, mut delivery)) = record::decode(deliver)
                    && let Some(shard) = shared.shard_of(&device)
                {
                    let call = match &mut delivery {
                        Delivery::Call(call) => {
                            call.arrive(shared.clock.now());
                            Some(call.id)
                        }
                        Delivery::End(_) | Delivery::Desired { .. } | Delivery::Command(_) => None,
                    };
                    if !shared.sessions.deliver(shard, &device, epoch, delivery)
                        && let Some(call) = call
                    {
                        give_back(&shared, &tasks, shard, device, epoch, call);
                    }
                }
            }
            Incoming::Announce { from, group: GroupId::Shard(shard), announce, reply } => {
                let Ok(permit) = Arc::clone(&tasks).try_acquire_owned() else { continue };
                let shared = Arc::clone(&shared);
                shared.config.task_runtime().spawn(async move {
                    announce::announced(shared, shard, from, announce, reply).await;
                    drop(permit);
                });
            }
            // The meta group has no sessions: this is a heartbeat.
            Incoming::Announce { group: GroupId::Meta, from, reply, .. } => {
                drop(reply.send(record::encode(&heartbeat_answer(&shared, from))));
            }
            Incoming::Artifact { request, reply, .. } => {
                let Ok(permit) = Arc::clone(&tasks).try_acquire_owned() else { continue };
                let shared = Arc::clone(&shared);
                tokio::spawn(async move {
                    let response = if request.action() == Action::History {
                        shared.history.serve(request.data).await
                    } else {
                        shared.artifacts.serve(*request).await
                    };
                    drop(reply.send(response));
                    drop(permit);
                });
            }
            Incoming::Events { events, .. } => {
                shared
                    .live
                    .hand_out(&record::decode(events).unwrap_or_else(|_| vec![Live::Missed(1)]));
            }
        }
    }
}

fn heartbeat_answer(shared: &Shared, from: NodeId) -> HeartbeatAnswer {
    let node = shared.config.node;
    let wanted = shared.liveness.wanted(from);
    let disk = shared.peers.disks().spaces.lock().get(&node).copied();
    let locks_out = shared.state::<Lockouts>().is_total(node);
    let lag = shared.flow_control.lag();
    HeartbeatAnswer {
        wanted,
        clock: Some(shared.clock.wall()),
        disk,
        locks_out: locks_out.then_some(true),
        lag: (lag != Lag::default()).then_some(lag),
        checkpoint: shared.clock.checkpoint(),
        committed: Some(shared.committed()),
        is_behind: shared.is_behind().then_some(true),
    }
}

fn take(
    shared: &Arc<Shared>,
    tasks: &Arc<Semaphore>,
    from: NodeId,
    group: GroupId,
    request: Request,
    reply: Reply,
) {
    match (group, request) {
        (GroupId::Shard(shard), Request::Change(change)) => {
            let terms = (Urgency::Immediate, Vec::new(), None);
            change_of_peer(shared, shard, change, terms, from, reply);
        }
        (GroupId::Shard(shard), Request::ChangeWith { urgency, change, bounds, attempt }) => {
            change_of_peer(shared, shard, change, (urgency, bounds, attempt), from, reply);
        }
        (GroupId::Shard(shard), Request::Invoke(invoke)) => {
            methods::submit(shared, shard, *invoke, Caller::Peer(reply));
        }
        (GroupId::Shard(shard), Request::ReportCall(reported)) => {
            Caller::Peer(reply).answer(methods::report_here(shared, shard, *reported));
        }
        (group, request) => {
            let Ok(permit) = Arc::clone(tasks).try_acquire_owned() else {
                metrics::refused("busy");
                let what = format!("the read queue of node {}", shared.config.node);
                return reply.send(failed(Failure::Busy { what }));
            };
            let shared = Arc::clone(shared);
            tokio::spawn(async move {
                reply.send(serve(&shared, group, request).await);
                drop(permit);
            });
        }
    }
}

/// Serves a request that takes time, and returns the encoded response.
async fn serve(shared: &Shared, group: GroupId, request: Request) -> Bytes {
    match (group, request) {
        (_, Request::NodeSummary) => answered(summary(shared)),
        (_, Request::DeviceProblems(device)) => answered(shared.device_problems.of(&device)),
        (_, Request::LatestProblems) => answered(shared.device_problems.latest()),
        (_, Request::ForgetProblems(device)) => answered(shared.device_problems.forget(&device)),
        (GroupId::Meta, Request::Change(entry)) => {
            record::encode(&shared.change_meta_here(entry).await)
        }
        (GroupId::Meta, Request::AuditOutbox) => record::encode(&shared.outbox_here().await),
        (GroupId::Meta, Request::Ranking) => record::encode(&shared.ranking_here().await),
        (GroupId::Shard(shard), Request::Read { number, read }) => {
            features::serve_peer(shared, shard, number, read).await
        }
        _ => failed(Failure::Invalid {
            field: "request".to_owned(),
            problem: format!("{group} does not serve such requests"),
        }),
    }
}

fn answered(answer: impl Record) -> Bytes {
    record::encode(&Ok::<_, Failure>(answer))
}

fn failed(failure: Failure) -> Bytes {
    record::encode(&Err::<(), _>(failure))
}

/// Tells the leader that a call was not sent, because its connection is not on this node any more. If there is no free task for
/// that, the leader finds out when the connection ends, or by a timeout.
fn give_back(
    shared: &Arc<Shared>,
    tasks: &Arc<Semaphore>,
    shard: ShardId,
    device: DeviceId,
    epoch: SessionEpoch,
    call: CallId,
) {
    let Ok(permit) = Arc::clone(tasks).try_acquire_owned() else { return };
    let shared = Arc::clone(shared);
    tokio::spawn(async move {
        let reported = Reported { device, epoch, call, report: CallReport::NotSent };
        let deadline = Instant::now() + shared.config.limits.deadline;
        if let Err(error) = methods::report(&shared, shard, reported, deadline).await {
            debug!(%shard, %error, "a leader could not be told that a call was not sent");
        }
        drop(permit);
    });
}
