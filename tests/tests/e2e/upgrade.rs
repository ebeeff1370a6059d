//! Tests rolling upgrades: nodes of two feature levels run side by side under load.
//!
//! In CI the next release is this build with one more level and table. `make upgrade-test` starts from a real earlier build.

mod on_demand;

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use drover_core::level::FeatureLevel;
use drover_proto::admin::{ClusterStatus, NodeStatus, RenameClusterRequest};
use drover_tests::clients::Device;
use drover_tests::nodes::{Build, Nodes};
use drover_tests::{needs, until, until_ok};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tonic::Code;

use crate::history::has;

/// The feature levels of this build and of the next release.
const OLD: u32 = FeatureLevel::LATEST.get() as u32;
const NEW: u32 = OLD + 1;
const DEVICES: usize = 12;
/// Pause between two messages of a device, and between two attempts to connect.
const PACE: Duration = Duration::from_millis(20);

/// The record of one device.
struct Log {
    id: String,
    acknowledged: Vec<String>,
    /// Number of connections that ended while in use.
    interruptions: usize,
}

/// Instructions for running devices.
#[derive(Clone)]
struct Orders {
    nodes: Vec<SocketAddr>,
    stop: bool,
}

/// Devices that publish through any node that accepts them; each tries the nodes in turn.
struct Fleet {
    orders: watch::Sender<Orders>,
    devices: JoinSet<Log>,
}

impl Fleet {
    async fn start(nodes: &Nodes, through: Vec<SocketAddr>) -> Result<Self> {
        let (orders, seen) = watch::channel(Orders { nodes: through, stop: false });
        let mut devices = JoinSet::new();
        for number in 0..DEVICES {
            let id = format!("meter-{number}");
            let key = nodes.admin(0)?.create_device(&id).await?;
            devices.spawn(publish(id, key, number, seen.clone()));
        }
        Ok(Self { orders, devices })
    }

    /// Adds a node that devices can use from now on.
    fn learn(&self, node: SocketAddr) {
        self.orders.send_modify(|orders| orders.nodes.push(node));
    }

    async fn stop(self) -> Vec<Log> {
        self.orders.send_modify(|orders| orders.stop = true);
        self.devices.join_all().await
    }
}

async fn publish(id: String, key: String, first: usize, orders: watch::Receiver<Orders>) -> Log {
    let mut log = Log { id, acknowledged: Vec::new(), interruptions: 0 };
    let (mut connection, mut attempts, mut sent) = (None, first, 0);
    loop {
        let Orders { nodes, stop } = orders.borrow().clone();
        if stop {
            return log;
        }
        let Some(device) = &mut connection else {
            connection = Device::connect(nodes[attempts % nodes.len()], &log.id, &key).await.ok();
            attempts += 1;
            tokio::time::sleep(PACE).await;
            continue;
        };
        let body = format!("{} {sent}", log.id);
        sent += 1;
        if let Err(error) = device.send(&body).await {
            // The message may have been stored.
            eprintln!("{body} was interrupted after {attempts} attempts to connect: {error:#}");
            (connection, log.interruptions) = (None, log.interruptions + 1);
        } else {
            log.acknowledged.push(body);
        }
        tokio::time::sleep(PACE).await;
    }
}

async fn status(nodes: &Nodes, asked: usize) -> Result<ClusterStatus> {
    Ok(nodes.admin(asked)?.status().await?)
}

fn node(status: &ClusterStatus, index: usize) -> Option<&NodeStatus> {
    let number = index as u32 + 1;
    status.nodes.iter().find(|node| node.member.as_ref().is_some_and(|m| m.number == number))
}

fn levels(status: &ClusterStatus) -> (u32, Vec<u32>) {
    (status.active_level, status.nodes.iter().map(|node| node.feature_level).collect())
}

/// Drains a node, stops it, and starts it with the new build, as `docs/operate/upgrades.md` describes. `asked` is another node, for the
/// requests.
async fn upgrade(nodes: &mut Nodes, index: usize, asked: usize, build: Build) -> Result<()> {
    let level = if build == Build::Newer { NEW } else { OLD };
    let number = (index + 1).to_string();
    let replicas = node(&status(nodes, asked).await?, index).context("a member")?.replicas;
    nodes.drover(asked, &["cluster", "drain", &number, "--keep-replicas"]).await?;
    until(
        "the node to lead nothing and hold no session",
        async || {
            let status = status(nodes, asked).await.ok()?;
            let node = node(&status, index)?;
            Some((node.leaders, node.sessions, node.replicas, status.moves.len()))
        },
        |seen| *seen == Some((0, 0, replicas, 0)),
    )
    .await;
    ensure!(nodes.stop(index)? == Some(0), "it did not stop in order");
    nodes.set_build(index, build);
    nodes.restart(index)?;
    let (has_ended, _) = until(
        "the node to be back with the new build",
        async || (nodes.has_ended(index), status(nodes, index).await.ok()),
        |(has_ended, seen)| {
            let node = seen.as_ref().and_then(|status| node(status, index));
            *has_ended || node.is_some_and(|node| node.reachable && node.feature_level == level)
        },
    )
    .await;
    ensure!(
        !has_ended,
        "node {number} has ended: {}",
        nodes.log(index).lines().last().unwrap_or_default()
    );
    nodes.drover(asked, &["cluster", "undrain", &number]).await?;
    nodes.until_ready().await;
    Ok(())
}

/// First, a fourth node joins with the new build. So devices that lose an old node can move to a new one, and none is interrupted
/// twice.
#[tokio::test]
async fn a_rolling_upgrade_loses_nothing_and_interrupts_each_device_once() -> Result<()> {
    let mut nodes = Nodes::start(3).await?;
    let fleet = Fleet::start(&nodes, (0..3).map(|index| nodes.mqtt(index)).collect()).await?;
    until(
        "all devices to be connected, to all nodes",
        async || status(&nodes, 0).await.map(|s| s.nodes.iter().map(|n| n.sessions).collect()),
        |seen: &Result<Vec<u32>>| {
            let is_spread = |sessions: &Vec<u32>| sessions.iter().all(|count| *count > 0);
            seen.as_ref().is_ok_and(|s| is_spread(s) && s.iter().sum::<u32>() == DEVICES as u32)
        },
    )
    .await?;

    let token = nodes.drover(1, &["cluster", "join-token"]).await?;
    let spare = nodes.join_as(token.trim(), Build::Newer)?;
    nodes.until_ready().await;
    until(
        "the new node to have its share",
        async || status(&nodes, spare).await.ok().map(|s| (s.moves.len(), s.nodes[spare].replicas)),
        |seen| seen.is_some_and(|(moves, replicas)| moves == 0 && replicas >= 3),
    )
    .await;
    fleet.learn(nodes.mqtt(spare));
    assert_eq!(levels(&status(&nodes, 0).await?), (OLD, vec![OLD, OLD, OLD, NEW]));
    let members = nodes.admin(spare)?.members;
    let rename = async || {
        let request = RenameClusterRequest { name: "Plant North".to_owned() };
        members.clone().rename_cluster(request).await
    };
    let refused = rename().await.expect_err("three nodes could not read it");
    assert_eq!(refused.code(), Code::FailedPrecondition);
    assert!(refused.message().contains(&format!("needs feature level {NEW}")), "{refused}");

    for index in 0..3 {
        assert_eq!(status(&nodes, spare).await?.active_level, OLD, "node {} is old", index + 1);
        upgrade(&mut nodes, index, spare, Build::Newer).await?;
    }
    until(
        "the feature level to rise by itself",
        async || status(&nodes, 0).await.ok().map(|status| levels(&status)),
        |seen| *seen == Some((NEW, vec![NEW; 4])),
    )
    .await;
    until_ok("a node to have heard of it, and the cluster to be renamed", rename).await;
    let shown = nodes.drover(2, &["cluster", "status"]).await?;
    assert!(
        shown.contains("Plant North") && shown.contains(&format!("feature level {NEW}")),
        "{shown}"
    );

    let logs = fleet.stop().await;
    let interruptions: Vec<usize> = logs.iter().map(|log| log.interruptions).collect();
    assert_eq!(interruptions, [1; DEVICES], "each was at a node that was restarted");
    check_nothing_is_lost(&nodes, 4, &logs).await
}

async fn check_nothing_is_lost(nodes: &Nodes, count: usize, logs: &[Log]) -> Result<()> {
    for index in 0..count {
        let stored = nodes.admin(index)?.all_messages().await?;
        let stored: BTreeSet<_> = stored.iter().map(|m| String::from_utf8_lossy(&m.body)).collect();
        for log in logs {
            assert!(log.acknowledged.len() > 20, "{} of {}", log.acknowledged.len(), log.id);
            let lost = log.acknowledged.iter().find(|body| !stored.contains(body.as_str()));
            assert_eq!(lost, None, "at node {}", index + 1);
        }
    }
    Ok(())
}

#[tokio::test]
async fn a_build_that_is_too_old_refuses_to_start_and_says_what_to_do() -> Result<()> {
    let mut nodes = Nodes::start_as(3, Build::Newer).await?;
    assert_eq!(
        levels(&status(&nodes, 0).await?),
        (NEW, vec![NEW; 3]),
        "new clusters begin with it"
    );
    ensure!(nodes.stop(2)? == Some(0), "it did not stop in order");
    nodes.set_build(2, Build::Current);
    nodes.restart(2)?;
    assert_eq!(nodes.wait_for_end(2)?, Some(12));
    let log = nodes.log(2);
    let outdated = format!("supports feature level {OLD}, and the cluster is at {NEW}");
    assert!(log.contains(&outdated), "{log}");
    nodes.set_build(2, Build::Newer);
    nodes.restart(2)?;
    nodes.until_ready().await;

    // A node that joins with an empty folder learns the level from the members.
    let token = nodes.drover(0, &["cluster", "join-token"]).await?;
    let outsider = nodes.join_as(token.trim(), Build::Current)?;
    assert_ne!(nodes.wait_for_end(outsider)?, Some(0));
    let log = nodes.log(outsider);
    assert!(log.contains(&format!("the cluster is at {NEW}")), "{log}");
    Ok(())
}

#[needs("time")]
#[tokio::test]
async fn a_level_that_is_held_lets_every_node_go_back_to_the_build_before() -> Result<()> {
    let mut nodes = Nodes::start(3).await?;
    nodes.drover(0, &["cluster", "upgrade", "hold"]).await?;
    for index in 0..3 {
        upgrade(&mut nodes, index, (index + 1) % 3, Build::Newer).await?;
    }
    let shown = nodes.drover(0, &["cluster", "status"]).await?;
    let held = format!("Feature level {NEW} is held: drover cluster upgrade finish");
    assert!(shown.contains(&held), "{shown}");
    assert_eq!(levels(&status(&nodes, 1).await?), (OLD, vec![NEW; 3]));

    ensure!(nodes.stop(0)? == Some(0), "it did not stop in order");
    let table = format!("level_{NEW}");
    assert!(has(&nodes.data(0).join("store/db"), table.as_bytes()), "the newer build adds a table");
    nodes.set_build(0, Build::Current);
    nodes.restart(0)?;
    nodes.until_ready().await;
    until(
        "the node to say that it is an older one again",
        async || status(&nodes, 1).await.ok().map(|status| levels(&status)),
        |seen| *seen == Some((OLD, vec![OLD, NEW, NEW])),
    )
    .await;
    let finished = nodes.drover(1, &["cluster", "upgrade", "finish"]).await?;
    assert!(finished.contains("rises when these nodes are upgraded: 1"), "{finished}");
    upgrade(&mut nodes, 0, 1, Build::Newer).await?;
    until(
        "the feature level to rise",
        async || status(&nodes, 1).await.ok().map(|status| levels(&status)),
        |seen| *seen == Some((NEW, vec![NEW; 3])),
    )
    .await;
    Ok(())
}
