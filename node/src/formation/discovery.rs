//! Decides whether an empty node founds a cluster or joins one, by probing all nodes in `cluster.nodes`.
//!
//! A probe is a TLS handshake at the admin port. A member negotiates HTTP/2. An empty node negotiates [`EMPTY`] and
//! sends a [`Greeting`]. Only the node whose name sorts first founds, and only if every listed node answers that it is
//! empty. Silence never counts as empty.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};
use std::{fs, io};

use axum::Router;
use axum::http::StatusCode;
use axum::routing::get;
use drover_base::config::{Config, split_address};
use drover_base::credentials::cluster_secret::{SERVER_NAME, Secret};
use drover_base::tls::authority::write_secret;
use drover_base::tls::signer::digest;
use drover_base::{clock, tls};
use drover_cluster::admission::ConnectionLimiter;
use drover_http::server;
use drover_proto::admin::CreateJoinTokenRequest;
use drover_proto::admin::members_client::MembersClient;
use futures::future::join_all;
use rustls::ServerConfig;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Handle;
use tokio::time::{sleep, timeout};
use tokio_rustls::{TlsAcceptor, TlsConnector};
use tokio_util::sync::CancellationToken;
use tracing::warn;

use super::founder;
use crate::join::{Error, ask};
use crate::{observability, sockets};

/// The ALPN protocol of a node without data.
const EMPTY: &[u8] = b"drover-empty";
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);
const PAUSE: Duration = Duration::from_millis(500);
/// A node that keeps failing asks for a new token this often. That stays below the cluster's limit of tokens.
const TOKEN_LIFETIME: Duration = Duration::from_mins(30);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Greeting {
    /// Random. A node recognizes its own entry in the list by it.
    process: u128,
    /// SHA-256 of the sorted list.
    list: [u8; 32],
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Answer {
    Member,
    Empty(Greeting),
    Failed(String),
}

#[derive(Debug, PartialEq, Eq)]
enum Step<'a> {
    Found { own: &'a str },
    Join { own: &'a str, members: Vec<&'a str> },
    Wait(String),
}

/// Returns when the node has an identity. Until then it answers probes and health checks.
pub(super) async fn found_or_join(config: &Config, secret: &Secret) -> Result<(), Error> {
    let listed = config.cluster.nodes.iter().map(|node| {
        let (host, port) = split_address(node);
        format!("{host}:{}", port.unwrap_or(config.listen.grpc.port()))
    });
    let nodes = Vec::from_iter(listed.collect::<BTreeSet<_>>());
    let list = digest(nodes.join(",").as_bytes())[..].try_into().expect("SHA-256 has 32 bytes");
    let greeting = Greeting { process: rand::random(), list };
    let admin = sockets::bind("grpc", config.listen.grpc)?;
    tokio::select! {
        ended = answer_probes(admin, acceptor(secret)?, greeting) => ended,
        ended = answer_health_checks(config) => ended,
        ended = search(config, secret, &nodes, greeting) => ended,
    }
}

async fn search(
    config: &Config,
    secret: &Secret,
    nodes: &[String],
    greeting: Greeting,
) -> Result<(), Error> {
    let connector = ask::connector(&[secret.certificate()?.0.to_vec()], &[EMPTY, b"h2"])?;
    let mut logged = String::new();
    loop {
        let answers = join_all(nodes.iter().map(|node| probe(&connector, node))).await;
        let answers: Vec<_> = nodes.iter().map(String::as_str).zip(answers).collect();
        let reason = match decide(&answers, greeting) {
            Step::Found { own } => return founder::begin(&at_address(config, own)).await,
            Step::Join { own, members } => {
                match join(at_address(config, own), secret, &connector, &members).await {
                    Ok(()) => return Ok(()),
                    Err(error) => format!(
                        "a cluster exists, but this node cannot join it yet: {error}. If most of its nodes have lost \
                         their data, stop a remaining one and run drover cluster recover there"
                    ),
                }
            }
            Step::Wait(reason) => reason,
        };
        if reason != logged {
            warn!(reason, "this node has no data and waits for its cluster");
            logged = reason;
        }
        sleep(PAUSE).await;
    }
}

/// `answers` is sorted by address. `this` is the greeting of this node.
fn decide<'a>(answers: &[(&'a str, Answer)], this: Greeting) -> Step<'a> {
    let (mut own, mut members, mut problems) = (None, Vec::new(), Vec::new());
    let mut processes = BTreeSet::new();
    for (node, answer) in answers {
        match answer {
            Answer::Member => members.push(*node),
            Answer::Failed(problem) => problems.push(format!("{node} {problem}")),
            Answer::Empty(other) if !processes.insert(other.process) => {
                problems.push(format!("{node} is a second name of a node: list each node once"));
            }
            Answer::Empty(other) if other.list != this.list => {
                problems.push(format!("{node} has a different cluster.nodes: use one list"));
            }
            Answer::Empty(other) if *other == this => own = Some(*node),
            Answer::Empty(_) => {}
        }
    }
    let Some(own) = own else {
        problems.push("no name in cluster.nodes leads to this node".to_owned());
        return Step::Wait(problems.join("; "));
    };
    let first = answers[0].0;
    if !members.is_empty() {
        Step::Join { own, members }
    } else if !problems.is_empty() {
        Step::Wait(format!("a new cluster needs all listed nodes: {}", problems.join("; ")))
    } else if own == first {
        Step::Found { own }
    } else {
        Step::Wait(format!("{first} is about to found the cluster"))
    }
}

/// Uses the node's entry in the list for the addresses that are not configured.
fn at_address(config: &Config, own: &str) -> Config {
    let mut config = config.clone();
    if config.node.peer_address.is_empty() {
        config.node.peer_address =
            format!("{}:{}", split_address(own).0, config.listen.peer.port());
    }
    if config.node.admin_address.is_empty() {
        own.clone_into(&mut config.node.admin_address);
    }
    config
}

async fn probe(connector: &TlsConnector, node: &str) -> Answer {
    let probing = async {
        let name = ServerName::try_from(SERVER_NAME).expect("a valid name");
        let mut stream = connector.connect(name, TcpStream::connect(node).await?).await?;
        if stream.get_ref().1.alpn_protocol() != Some(EMPTY) {
            return Ok(Answer::Member);
        }
        let mut greeting = Greeting { process: stream.read_u128().await?, list: [0; 32] };
        stream.read_exact(&mut greeting.list).await?;
        io::Result::Ok(Answer::Empty(greeting))
    };
    match timeout(PROBE_TIMEOUT, probing).await.unwrap_or_else(|elapsed| Err(elapsed.into())) {
        Ok(answer) => answer,
        Err(error) if error.kind() == io::ErrorKind::InvalidData => {
            Answer::Failed("does not have the same DROVER_CLUSTER_SECRET".to_owned())
        }
        Err(error) => Answer::Failed(format!("does not answer ({error})")),
    }
}

/// The token is saved before it is used. If the cluster's answer is lost, only the same token gets it again.
async fn join(
    config: Config,
    secret: &Secret,
    connector: &TlsConnector,
    members: &[&str],
) -> Result<(), Error> {
    let file = config.node.data.join("join.token");
    let token = if let Ok(saved) = fs::read_to_string(&file) {
        saved
    } else {
        let member = members[rand::random_range(..members.len())];
        let created = timeout(ask::TIMEOUT, create_token(secret, connector, member)).await;
        let created = created.unwrap_or_else(|elapsed| Err(elapsed.to_string()));
        let token = created.map_err(Error::Refused)?;
        write_secret(&file, &token)?;
        token
    };
    let joined = ask::join(config, &token, None).await;
    let now = UNIX_EPOCH + Duration::from_millis(clock::unix_ms());
    let saved = file.metadata().and_then(|file| file.modified());
    if joined.is_ok() || saved.is_ok_and(|saved| saved + TOKEN_LIFETIME < now) {
        // A token that stays behind is used up or expired.
        fs::remove_file(file).ok();
    }
    joined.map(drop)
}

async fn create_token(
    secret: &Secret,
    connector: &TlsConnector,
    member: &str,
) -> Result<String, String> {
    let channel = ask::connect(connector.clone(), SERVER_NAME.to_owned(), member).await?;
    let ttl_seconds = TOKEN_LIFETIME.as_secs() as u32;
    let mut request = tonic::Request::new(CreateJoinTokenRequest { ttl_seconds });
    let credential = format!("Cluster {}", secret.password()).parse().expect("it is ASCII");
    request.metadata_mut().insert("authorization", credential);
    let created = MembersClient::new(channel).create_join_token(request).await;
    created.map(|created| created.into_inner().token).map_err(|status| status.message().to_owned())
}

fn acceptor(secret: &Secret) -> Result<TlsAcceptor, tls::Error> {
    let (certificate, key) = secret.certificate()?;
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let mut config = ServerConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&rustls::version::TLS13])?
        .with_no_client_auth()
        .with_single_cert(vec![certificate], key)?;
    config.alpn_protocols = vec![EMPTY.to_vec()];
    Ok(Arc::new(config).into())
}

/// Runs until it is dropped.
async fn answer_probes(
    listener: TcpListener,
    acceptor: TlsAcceptor,
    greeting: Greeting,
) -> Result<(), Error> {
    let greet = move |stream: TcpStream| {
        let accepting = acceptor.accept(stream);
        async move {
            let mut stream = accepting.await?;
            stream.write_u128(greeting.process).await?;
            stream.write_all(&greeting.list).await?;
            stream.shutdown().await
        }
    };
    // The listener belongs to this future, so the port is free as soon as the future is dropped.
    let (limiter, never) =
        (ConnectionLimiter::new("api", observability::CONNECTIONS), CancellationToken::new());
    limiter
        .accept_each(&listener, &never, |arrival| {
            let greet = greet.clone();
            tokio::spawn(async move { drop(arrival.handshake(PROBE_TIMEOUT, greet).await) });
        })
        .await;
    std::future::pending().await
}

/// Runs until it is dropped. Without it, a supervisor would restart a node that only waits.
async fn answer_health_checks(config: &Config) -> Result<(), Error> {
    if let Some(address) = config.listen.http.address() {
        let waiting = "not ready: this node waits for its cluster, its log says why\n";
        let routes = Router::new()
            .route("/healthz", get(async || "ok\n"))
            .fallback(async move || (StatusCode::SERVICE_UNAVAILABLE, waiting));
        let listener = sockets::bind("http", address)?;
        let (limiter, stop) = (
            ConnectionLimiter::new("observers", observability::CONNECTIONS),
            CancellationToken::new(),
        );
        let _close_connections = stop.clone().drop_guard();
        let (limits, threads) = (observability::LIMITS, Handle::current());
        server::serve(listener, limiter, None, routes, limits, threads, stop).await;
    }
    std::future::pending().await
}
