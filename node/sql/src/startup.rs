//! The messages of a login (PostgreSQL: message flow, start-up; SASL authentication).
//!
//! Anyone can send these bytes, so every length is checked here, and the SQL engine sees none of them.

use std::collections::BTreeMap;
use std::net::IpAddr;

use drover_cluster::Cluster;
use drover_core::access::Permission;
use drover_core::audit::{Actor, ActorKind, Protocol, Record};
use drover_edge::service::authorization::{self, Caller};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite};

use super::handshake::{CANCEL_REQUEST, START_BYTES_MAX};
use super::login::{Exchange, MECHANISM};
use super::messages::{End, fatal, frame, malformed, read_body, send};

/// As for telemetry, twins and the results of commands in the gRPC API.
const READ: &[Permission] = &[Permission::ServiceRead];
/// Protocol 3.0.
const VERSION: u32 = 3 << 16;
// Kinds of authentication messages.
const OK: u32 = 0;
const SASL: u32 = 10;
const SASL_CONTINUE: u32 = 11;
const SASL_FINAL: u32 = 12;

pub(super) enum Started {
    /// With the settings that the client has asked for.
    LoggedIn(Caller, BTreeMap<String, String>),
    /// The client wants to cancel the query of another connection.
    Cancel { process: i32, secret: Vec<u8> },
}

pub(super) async fn start<S>(
    client: &mut S,
    cluster: &Cluster,
    from: IpAddr,
) -> Result<Started, End>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let startup = read_body(client, START_BYTES_MAX).await?;
    let (version, rest) = startup.split_first_chunk().ok_or_else(malformed)?;
    let version = u32::from_be_bytes(*version);
    if version == CANCEL_REQUEST {
        let (process, secret) = rest.split_first_chunk().ok_or_else(malformed)?;
        return Ok(Started::Cancel {
            process: i32::from_be_bytes(*process),
            secret: secret.to_vec(),
        });
    }
    if version >> 16 != VERSION >> 16 {
        return Err(fatal("08P01", "this port speaks version 3 of PostgreSQL's protocol"));
    }
    let parameters = String::from_utf8_lossy(rest.strip_suffix(b"\0\0").ok_or_else(malformed)?);
    let parameters: Vec<_> = parameters.split('\0').collect();
    let parameters = parameters.as_chunks().0;
    let [_, user] = parameters.iter().find(|[name, _]| *name == "user").ok_or_else(malformed)?;
    send(client, &negotiation(version, parameters)).await?;
    let caller = authenticate(client, user, cluster, from).await?;
    Ok(Started::LoggedIn(caller, settings(parameters)))
}

/// The parameters that are settings, and those in `options`: `-c name=value --name=value`. The engine checks them.
fn settings(parameters: &[[&str; 2]]) -> BTreeMap<String, String> {
    let mut settings = BTreeMap::new();
    // A backslash escapes a blank. No parameter contains a zero byte.
    let options = parameters.iter().find(|[name, _]| *name == "options");
    let options = options.map(|[_, options]| options.replace("\\ ", "\0")).unwrap_or_default();
    for option in options.split_whitespace().filter(|word| *word != "-c") {
        let option = option.trim_start_matches("--").trim_start_matches("-c");
        let (name, value) = option.split_once('=').unwrap_or((option, ""));
        settings.insert(name.to_lowercase().replace('-', "_"), value.replace('\0', " "));
    }
    for [name, value] in parameters {
        if !["user", "database", "options"].contains(name) && !name.starts_with("_pq_.") {
            settings.insert(name.to_lowercase(), (*value).to_owned());
        }
    }
    settings
}

/// Declines newer minor versions and extensions of the protocol. Empty if the client has asked for neither.
fn negotiation(version: u32, parameters: &[[&str; 2]]) -> Vec<u8> {
    let extensions = parameters.iter().filter(|[name, _]| name.starts_with("_pq_."));
    let extensions: Vec<_> = extensions.map(|[name, _]| format!("{name}\0")).collect();
    if version == VERSION && extensions.is_empty() {
        return Vec::new();
    }
    let numbers = [VERSION, extensions.len() as u32].map(u32::to_be_bytes).concat();
    frame(b'v', &[numbers, extensions.concat().into_bytes()].concat())
}

async fn authenticate<S>(
    client: &mut S,
    user: &str,
    cluster: &Cluster,
    from: IpAddr,
) -> Result<Caller, End>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let first = ask(client, SASL, &format!("{MECHANISM}\0\0")).await?;
    // The mechanism is followed by a zero byte and the length of the rest.
    let first = first.strip_prefix(MECHANISM.as_bytes()).and_then(|rest| rest.get(5..));
    let exchange = first.and_then(|first| Exchange::begin(str::from_utf8(first).ok()?));
    let exchange = exchange.ok_or_else(|| {
        fatal("08P01", "this is not a message of SCRAM-SHA-256 without channel binding")
    })?;
    let last = ask(client, SASL_CONTINUE, &exchange.challenge).await?;
    let policy = cluster.trust().policies.get(user).cloned();
    let proof = exchange.finish(&String::from_utf8_lossy(&last), policy.as_ref());
    // A name that no policy has may be a password in the wrong field.
    let asked = if policy.is_some() { format!("sign-in as {user}") } else { "sign-in".to_owned() };
    let (Some(proof), Some(policy)) = (proof, policy) else {
        let stranger = Actor::anonymous(from, Protocol::Sql);
        cluster.record(Record::refusal(stranger, &asked, "the name or the key is wrong"));
        let text = format!(
            "login failed for {user}: the user is the name of an access policy, and the password one of its keys \
             (drover policies connection-string NAME shows it as SharedAccessKey)"
        );
        return Err(fatal("28P01", text));
    };
    let actor = Actor::new(ActorKind::Policy, user, from, Protocol::Sql);
    let refused = |text: String| {
        cluster.record(Record::refusal(actor.clone(), &asked, &text));
        fatal("42501", text)
    };
    let caller = authorization::permitted(user.to_owned(), policy, u64::MAX, READ)
        .map_err(|problem| refused(problem.text))?;
    cluster.record(Record::sign_in(actor, "key"));
    let accepted = [authentication(SASL_FINAL, &format!("v={proof}")), authentication(OK, "")];
    send(client, &accepted.concat()).await?;
    Ok(caller)
}

/// Sends an authentication request and returns the body of the response.
async fn ask<S>(client: &mut S, kind: u32, text: &str) -> Result<Vec<u8>, End>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    send(client, &authentication(kind, text)).await?;
    let kind = client.read_u8().await?;
    let body = read_body(client, START_BYTES_MAX).await?;
    if kind == b'p' { Ok(body) } else { Err(malformed()) }
}

fn authentication(kind: u32, text: &str) -> Vec<u8> {
    frame(b'R', &[&kind.to_be_bytes(), text.as_bytes()].concat())
}
