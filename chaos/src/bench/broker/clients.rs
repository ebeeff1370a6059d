//! The devices and back ends of the broker's benchmarks.

use std::time::Duration;

use anyhow::Context as _;
use serde_json::json;
use tokio::time::timeout;

use crate::bench::hub::DEVICES;
use crate::fleet::{Credentials, Fleet};
use crate::mqtt::broker::PASSWORD;
use crate::mqtt::codec::put_disconnect;
use crate::mqtt::link::{CONNECT_TIMEOUT, Link};
use crate::nodes::Nodes;
use crate::peers::until_ok;

/// The topic of a device of the type `generic`.
pub(super) const TELEMETRY: &str = "{id}/telemetry";
/// Sessions of one user. The limit is 1,000, and a node counts them more often when it is near.
pub(super) const SESSIONS_PER_USER: usize = 840;
/// Clients that connect or subscribe at the same time.
pub(super) const PARALLEL: usize = 256;
const PATIENCE: Duration = Duration::from_mins(1);

/// Creates devices of the type `generic`.
pub(in crate::bench) async fn sensors(nodes: &Nodes, count: usize) -> anyhow::Result<Fleet> {
    devices(nodes, "generic", ("sensor-{n}", TELEMETRY), count).await
}

/// Creates devices of a type. `id` and `topic` are templates of a [`Fleet`].
pub(super) async fn devices(
    nodes: &Nodes,
    device_type: &str,
    (id, topic): (&str, &str),
    count: usize,
) -> anyhow::Result<Fleet> {
    let fleet = Fleet {
        username: Some("{id}".to_owned()),
        topic: topic.to_owned(),
        credentials: Credentials::Password(PASSWORD.to_owned()),
        ..nodes.fleet(id)
    };
    nodes.admin().create_with_password((0..count).map(|it| fleet.id(it)), device_type).await?;
    Ok(fleet)
}

/// Creates a user that may use all topics. Its clients connect to one node, which knows it already.
pub(in crate::bench) async fn back_end(nodes: &Nodes, number: usize) -> anyhow::Result<Fleet> {
    let name = format!("user-{number}");
    nodes.admin().create_user(&name, json!({"publish": ["#"], "subscribe": ["#"]})).await?;
    let address = nodes.fleet(DEVICES).addresses[number % nodes.count()];
    let credentials = Credentials::Password(PASSWORD.to_owned());
    let fleet = Fleet { username: Some(name), credentials, ..Fleet::broker(vec![address]) };
    let link = until_ok("a new user logs in", PATIENCE, async || fleet.connect(0).await).await?;
    disconnect(link).await?;
    Ok(fleet)
}

/// Returns when the broker has closed the connection.
pub(super) async fn disconnect(mut link: Link) -> anyhow::Result<()> {
    put_disconnect(&mut link.out);
    link.flush().await?;
    let closed = async { while link.fill().await.is_ok() {} };
    timeout(CONNECT_TIMEOUT, closed).await.context("a connection stays open after DISCONNECT")
}
