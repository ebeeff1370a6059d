//! A node of the aged hub is away, is paused, and is replaced. Meanwhile devices send to the two others.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use tokio::process::Command;
use tokio::time::{Instant, sleep};

use super::{Goal, Hub, PATIENCE, add};
use crate::bench::Sitting;
use crate::bench::hub::{RESTART_TIMEOUT, sum_of};
use crate::history::AGED;
use crate::http;
use crate::load::paced::Paced;
use crate::load::{Payload, Sensor};
use crate::nodes::status::matched;
use crate::nodes::{NodeSetup, Nodes};
use crate::peers::until_ok;
use crate::process::disk_bytes;

const PAUSED: Goal = ("aged hub: a paused follower catches up, at 1,000 a second", 30.0, " s");
const RETURNED: Goal = ("aged hub: a node that returns catches up", 30.0, " s");
const RECEIVED: Goal =
    ("aged hub: bytes that a returning node gets, to those it missed", 3.0, " ×");
const RETURN_DISK: Goal = ("aged hub: a returning node's spare disk to the history", 10.0, " %");
const VOTES: Goal = ("aged hub: a replacement votes", 60.0, " s");
const COPIED: Goal = ("aged hub: time until a replacement has all history, to rsync's", 2.0, " ×");
const LATENCY: Goal = ("aged hub: p99 during a replacement, to before", 3.0, " ×");
const COPY_DISK: Goal = ("aged hub: the replacement's spare disk to the history", 10.0, " %");
pub(super) const GOALS: [Goal; 8] =
    [PAUSED, RETURNED, RECEIVED, RETURN_DISK, VOTES, COPIED, LATENCY, COPY_DISK];

const RATE: u32 = 500;
const PAUSED_MAX: Duration = Duration::from_mins(1);
const CATCH_UP_MAX: Duration = Duration::from_mins(5);
/// Reading the status, the metrics and the size of a folder takes CPU time from the nodes.
const LOOK_EVERY: Duration = Duration::from_millis(400);
const WEIGH_EVERY: Duration = Duration::from_secs(2);

pub(super) async fn outages(sitting: &mut Sitting, hub: &mut Hub) -> anyhow::Result<()> {
    let (node, outage) =
        (hub.follower().await?, Duration::from_secs(sitting.options.outage.into()));
    let (ports, data) = (hub.nodes.ports(node), hub.nodes.data(node));
    let load = load(hub, node, 0).await?;
    hub.nodes.kill(node).await?;
    load.take();
    sleep(outage).await;
    let (before, mut connections) = (disk_bytes(&data).await? as f64, BTreeMap::new());
    hub.nodes.restart(node)?;
    let counted = async {
        tokio::select! {
            took = caught_up(&hub.nodes, node) => took,
            Err(error) = keep_counting(ports.peer, &mut connections) => Err(error),
        }
    };
    let (took, peak) = with_peak(&data, counted).await?;
    count_received(ports.peer, &mut connections).await?;
    let missed = load.take().latencies_us.len() as f64;
    let fetched = sum_of(&[ports.http], "drover_history_fetched_bytes_total").await?;
    let received = connections.values().sum::<f64>() + fetched;
    ensure!(received > 0.0, "ss shows no connection to {}", ports.peer);
    let body = Sensor::new(Payload::default(), 0).next_body().len() as f64;
    add(sitting, "outage, s", outage.as_secs_f64());
    add(sitting, "outage: messages missed", missed);
    add(sitting, RETURNED.0, took);
    add(sitting, RECEIVED.0, received / (missed * body));
    add(sitting, RETURN_DISK.0, 100.0 * (peak - before).max(0.0) / hub.bytes()?);

    let _more = self::load(hub, node, 1).await?;
    hub.nodes.process(node)?.signal("STOP").await?;
    sleep(outage.min(PAUSED_MAX)).await;
    hub.nodes.process(node)?.signal("CONT").await?;
    add(sitting, PAUSED.0, caught_up(&hub.nodes, node).await?);
    Ok(())
}

pub(super) async fn replacement(sitting: &mut Sitting, hub: &mut Hub) -> anyhow::Result<()> {
    let (node, bytes) = (hub.follower().await?, hub.bytes()?);
    let load = load(hub, node, 0).await?;
    let p99 = || {
        let counts = load.take();
        ensure!(counts.lost == 0, "{} connections were lost", counts.lost);
        Ok(counts.report(Duration::from_secs(1)).p99_ms)
    };
    let copy = tempfile::tempdir()?;
    run(Command::new("sync").arg("--file-system").arg(copy.path())).await?;
    load.take();
    sleep(sitting.options.duration() * 2).await;
    let quiet = p99()?;
    hub.nodes.kill(node).await?;
    let began = Instant::now();
    run(Command::new("rsync").arg("--archive").arg(hub.aged.folder()).arg(copy.path())).await?;
    run(Command::new("sync").arg("--file-system").arg(copy.path())).await?;
    let rsync = began.elapsed().as_secs_f64();
    add(sitting, "rsync and sync, s", rsync);
    add(sitting, "p99 ms before the replacement", quiet);
    add(sitting, "p99 ms during rsync", p99()?);

    let (admin, mut spare) = (hub.nodes.admin(), hub.nodes.spare(NodeSetup::default())?);
    spare.join(&admin.join_token().await?)?;
    let began = Instant::now();
    let votes = async {
        let joined = async || spare.number().context("it is no member");
        let new = until_ok("a node joins", RESTART_TIMEOUT, joined).await?;
        let remove = async || admin.remove(node as u32 + 1).await;
        until_ok("the dead node is removed", RESTART_TIMEOUT, remove).await?;
        let look = async || {
            sleep(LOOK_EVERY).await;
            let status = admin.status().await?;
            let has_all = status.shards.iter().all(|row| matched(row, new).is_some());
            ensure!(has_all && status.moves.is_empty(), "{:?}", status.moves);
            Ok(began.elapsed().as_secs_f64())
        };
        until_ok("the new node votes", PATIENCE, look).await
    };
    let copied = until_ok("the new node has all files", PATIENCE, async || {
        sleep(LOOK_EVERY).await;
        // Merging may have made the history a little smaller.
        ensure!(complete_bytes(spare.http()).await? >= 0.99 * bytes, "it lacks manifests");
        Ok(began.elapsed().as_secs_f64())
    });
    let both = async { tokio::try_join!(votes, copied) };
    let ((votes, copied), peak) = with_peak(&spare.data(), both).await?;
    add(sitting, VOTES.0, votes);
    add(sitting, "replacement has all history, s", copied);
    add(sitting, COPIED.0, copied / rsync);
    add(sitting, COPY_DISK.0, 100.0 * (peak - bytes) / bytes);
    let busy = p99()?;
    add(sitting, "p99 ms during the replacement", busy);
    add(sitting, LATENCY.0, busy / quiet);
    spare.end().await
}

/// Connects one half of the devices to the other nodes. Together they send [`RATE`] messages a second.
async fn load(hub: &Hub, node: usize, half: usize) -> anyhow::Result<Paced> {
    let (mut fleet, count) = (hub.nodes.fleet(&format!("{AGED}{{n}}")), hub.age.devices / 2);
    fleet.addresses.remove(node);
    let mut load = Paced::default();
    load.add(&fleet, half * count..(half + 1) * count, Duration::from_secs(count as u64) / RATE);
    until_ok("the devices connect", RESTART_TIMEOUT, async || {
        ensure!(load.connects() >= count as u64, "{} have", load.connects());
        Ok(())
    })
    .await?;
    Ok(load)
}

/// The seconds until a node is ready, has its files, and has all entries that were committed a moment before.
async fn caught_up(nodes: &Nodes, node: usize) -> anyhow::Result<f64> {
    let (began, address) = (Instant::now(), nodes.ports(node).http);
    let status = async || nodes.admin().status_at((node + 1) % nodes.count()).await;
    until_ok("the node catches up", CATCH_UP_MAX, async || {
        let before = status().await?;
        sleep(LOOK_EVERY).await;
        let status = status().await?;
        for (now, before) in status.shards.iter().zip(&before.shards) {
            let has_all = matched(now, node as u32 + 1) >= Some(before.committed_index);
            ensure!(before.leader.is_some() && has_all, "{now:?}");
        }
        let history = status.nodes[node].history.as_ref().context("it does not answer")?;
        ensure!(history.missing_bytes == 0, "it lacks files");
        http::get(address, "/readyz").await?;
        Ok(began.elapsed().as_secs_f64())
    })
    .await
}

/// The size of a node's history. Fails while it lacks a file.
async fn complete_bytes(node: SocketAddr) -> anyhow::Result<f64> {
    let page = http::get(node, "/metrics").await?;
    let metric = |name: &'static str| http::metric(&page, name).context(name);
    let missing = metric("drover_history_missing_bytes")?;
    ensure!(missing < 1.0, "it lacks {missing} bytes");
    metric("drover_history_bytes")
}

/// Also returns the largest size that a folder had meanwhile.
async fn with_peak<T>(
    folder: &Path,
    work: impl Future<Output = anyhow::Result<T>>,
) -> anyhow::Result<(T, f64)> {
    let mut peak = 0;
    let weigh = async {
        loop {
            sleep(WEIGH_EVERY).await;
            // A new node may not have made the folder yet.
            peak = disk_bytes(folder).await.unwrap_or_default().max(peak);
        }
    };
    let done = tokio::select! {
        done = work => done?,
        never = weigh => never,
    };
    Ok((done, disk_bytes(folder).await?.max(peak) as f64))
}

/// The kernel forgets a connection that has ended, so one look at the end is not enough.
async fn keep_counting(
    listener: SocketAddr,
    connections: &mut BTreeMap<String, f64>,
) -> anyhow::Result<Infallible> {
    loop {
        sleep(LOOK_EVERY).await;
        count_received(listener, connections).await?;
    }
}

/// Notes the bytes that each connection to a listener has brought.
async fn count_received(
    listener: SocketAddr,
    connections: &mut BTreeMap<String, f64>,
) -> anyhow::Result<()> {
    let table = run(Command::new("ss").args(["-tinHO", "src", &listener.to_string()])).await?;
    connections.extend(table.lines().filter_map(|line| {
        let mut words = line.split_whitespace();
        let peer = words.nth(4)?.to_owned();
        Some((
            peer,
            words.find_map(|word| word.strip_prefix("bytes_received:")?.parse::<f64>().ok())?,
        ))
    }));
    Ok(())
}

async fn run(command: &mut Command) -> anyhow::Result<String> {
    let name = command.as_std().get_program().display().to_string();
    let output =
        command.output().await.with_context(|| format!("{name}: run `.ci/setup bench`"))?;
    ensure!(output.status.success(), "{name}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8(output.stdout)?)
}
