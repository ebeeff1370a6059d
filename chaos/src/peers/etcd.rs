//! Starts three etcd nodes and measures puts, as the comparison for "fsynced on a majority".
//!
//! Two messages of etcd's gRPC API are declared here by hand. Fields that they lack are ignored.

use std::net::SocketAddr;
use std::sync::Arc;

use anyhow::Context as _;
use http::uri::PathAndQuery;
use parking_lot::Mutex;
use tempfile::TempDir;
use tokio::process::Command;
use tokio::task::JoinSet;
use tokio::time::Instant;
use tonic::client::Grpc;
use tonic::transport::{Channel, Endpoint};
use tonic_prost::ProstCodec;

use super::{Peer, START_TIMEOUT, until_ok, version_of};
use crate::load::report::Tally;
use crate::load::{Report, Sensor, closed};
use crate::ports;
use crate::process::Process;

const PROGRAM: &str = "/usr/bin/etcd";
const NODES: usize = 3;
/// Connections that the clients share, as etcd's own benchmark does (`--conns`).
const CONNECTIONS_MAX: usize = 12;

#[derive(Clone, PartialEq, prost::Message)]
struct PutRequest {
    #[prost(bytes = "vec", tag = "1")]
    key: Vec<u8>,
    #[prost(bytes = "vec", tag = "2")]
    value: Vec<u8>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct PutResponse {}

pub async fn version() -> anyhow::Result<String> {
    version_of("etcd", Command::new(PROGRAM).arg("--version")).await
}

pub async fn start() -> anyhow::Result<Peer> {
    let folder = TempDir::new()?;
    let addresses = ports::several(2 * NODES)?;
    let (clients, peers) = addresses.split_at(NODES);
    let member = |node: usize| format!("n{node}=http://{}", peers[node]);
    let members = (0..NODES).map(member).collect::<Vec<_>>().join(",");
    let mut processes = Vec::new();
    for node in 0..NODES {
        let (client, peer) =
            (format!("http://{}", clients[node]), format!("http://{}", peers[node]));
        let mut command = Command::new(PROGRAM);
        command
            .args(["--name", &format!("n{node}"), "--initial-cluster", &members])
            .args(["--listen-client-urls", &client, "--advertise-client-urls", &client])
            .args(["--listen-peer-urls", &peer, "--initial-advertise-peer-urls", &peer])
            .args(["--quota-backend-bytes", "8589934592", "--log-level", "error"])
            .arg("--data-dir")
            .arg(folder.path().join(format!("data-{node}")));
        let log = folder.path().join(format!("etcd-{node}.log"));
        processes.push(Process::start(&format!("etcd-{node}"), &mut command, &log)?);
    }
    let peer = Peer { addresses: clients.to_vec(), processes, _folder: folder };
    until_ok("etcd stores a value", START_TIMEOUT, async || {
        put(&mut connect(peer.addresses[0])?, b"ready".to_vec(), vec![0]).await
    })
    .await?;
    Ok(peer)
}

/// Runs a client for each request that the plan keeps in flight. It puts bodies on its own keys, each as soon as the last one was
/// answered.
pub async fn puts(peer: &Peer, plan: &closed::Plan) -> anyhow::Result<Report> {
    let clients = plan.connections * usize::from(plan.window);
    let connections = clients.min(CONNECTIONS_MAX);
    let channels = (0..connections)
        .map(|index| connect(peer.addresses[index % peer.addresses.len()]))
        .collect::<anyhow::Result<Vec<_>>>()?;
    let measure_from = Instant::now() + plan.warm_up;
    let end = measure_from + plan.duration;
    let total = Arc::new(Mutex::new(Tally::new()));
    let mut tasks = JoinSet::new();
    for client in 0..clients {
        let (mut grpc, total) = (channels[client % connections].clone(), Arc::clone(&total));
        let mut sensor = Sensor::new(plan.payload, client);
        tasks.spawn(async move {
            let (mut number, mut now) = (0_u64, Instant::now());
            while now < end {
                let (key, begin) = (format!("bench/{client}/{}", number % 1000), now);
                put(&mut grpc, key.into_bytes(), sensor.next_body().to_vec()).await?;
                (number, now) = (number + 1, Instant::now());
                if (measure_from..end).contains(&now) {
                    total.lock().record(now - begin);
                }
            }
            anyhow::Ok(())
        });
    }
    while let Some(joined) = tasks.join_next().await {
        joined.context("a client's task panicked")??;
    }
    Ok(total.lock().report(plan.duration, Vec::new()))
}

fn connect(address: SocketAddr) -> anyhow::Result<Grpc<Channel>> {
    Ok(Grpc::new(Endpoint::from_shared(format!("http://{address}"))?.connect_lazy()))
}

async fn put(grpc: &mut Grpc<Channel>, key: Vec<u8>, value: Vec<u8>) -> anyhow::Result<()> {
    grpc.ready().await?;
    let path = PathAndQuery::from_static("/etcdserverpb.KV/Put");
    let codec = ProstCodec::<PutRequest, PutResponse>::default();
    grpc.unary(tonic::Request::new(PutRequest { key, value }), path, codec).await?;
    Ok(())
}
