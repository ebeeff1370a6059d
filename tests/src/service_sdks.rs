//! Runs the scripts that use Azure's service SDKs against a node.

use anyhow::{Context, Result};
use drover_chaos::sas;
use tokio::process::Command;

use crate::clients::HOST;
use crate::https::Https;
use crate::nodes::Nodes;
use crate::programs;

/// A script of `tests/clients`, for Python or for Node, that trusts the nodes' CA. Its environment has:
///
/// - `HUB`: the owner's connection string. For Python, its `HostName` has the port.
/// - `HTTPS_PORT`, `MQTTS_PORT`, `AMQPS_PORT`: the ports of this node.
/// - `CA`: the file of the CA.
pub fn script(nodes: &Nodes, index: usize, name: &str) -> Result<Command> {
    let port = nodes.https(index).port();
    let (mut command, host) = match name.rsplit_once('.') {
        Some((_, "py")) => (programs::python(name), format!("{HOST}:{port}")),
        _ => (programs::node(name), HOST.to_owned()),
    };
    let (policy, key) = owner(nodes)?;
    command
        .env("HUB", format!("HostName={host};SharedAccessKeyName={policy};SharedAccessKey={key}"))
        .env("HTTPS_PORT", port.to_string())
        .env("MQTTS_PORT", nodes.mqtts(index).port().to_string())
        .env("AMQPS_PORT", nodes.amqps(index).port().to_string())
        .envs(["CA", "REQUESTS_CA_BUNDLE", "NODE_EXTRA_CA_CERTS"].map(|name| (name, nodes.ca())))
        .envs(["NO_PROXY", "no_proxy"].map(|name| (name, HOST)));
    Ok(command)
}

/// A connection with the owner's token, for requests that no SDK sends.
pub async fn connect(nodes: &Nodes, index: usize) -> Result<Https> {
    let (policy, key) = owner(nodes)?;
    let mut connection = Https::connect(nodes.https(index), &nodes.tls()?).await?;
    connection.token = Some(sas::token(HOST, &key, Some(&policy))?);
    Ok(connection)
}

fn owner(nodes: &Nodes) -> Result<(String, String)> {
    let line = nodes.admin_key()?;
    let (policy, key) = line.trim().split_once(' ').context("policy and key")?;
    Ok((policy.to_owned(), key.to_owned()))
}
