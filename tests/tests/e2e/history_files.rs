//! Tests the files of history in real nodes: damage, catching up, and erasure while a node is down.

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;

use anyhow::{Context as _, Result, ensure};
use drover_chaos::disk::{Behaviour, Disk};
use drover_chaos::receiver::Receiver;
use drover_tests::clients::Device;
use drover_tests::nodes::{Layout, Nodes};
use drover_tests::{needs, until, until_ok};
use serde_json::Value;
use tokio::time::{Instant, sleep};

use crate::archive::SEALED_SOON;
use crate::firmware_devices::metric;
use crate::health::{ALARMS, until_alarm};
use crate::history::has;
use crate::outages::{OUTAGE, assert_silent_since};
use crate::rules::run;

const ONE_SHARD: Layout = Layout { shards: 1, groups: 1 };
/// No segments are merged, so a file keeps its name.
const UNMERGED: (&str, &str) = ("retention.sources", r#"{uploads={age="3m"}}"#);

/// Creates a device that sends random bodies, which can be found in files. Returns them when the first node has sealed them.
async fn sealed(nodes: &Nodes, id: &str, count: usize) -> Result<Vec<Vec<u8>>> {
    let admin = nodes.admin(0)?;
    let key = admin.create_device(id).await?;
    let mut device = Device::connect(nodes.mqtt(0), id, &key).await?;
    let sent: Vec<_> = (0..count).map(|_| rand::random::<[u8; 8_000]>().to_vec()).collect();
    let topic = device.events();
    for body in &sent {
        device.publish(&topic, body).await?;
    }
    let last = admin.messages_of(id).await?.last().context("a message")?.offset;
    let items = async || metric(nodes, 0, "storage_sealed_messages_total").await;
    until("the messages to be sealed", items, |items| *items > last).await;
    Ok(sent)
}

fn files(nodes: &Nodes, node: usize) -> Result<BTreeSet<PathBuf>> {
    let all = fs::read_dir(nodes.data(node).join("store/history/0"))?;
    all.map(|file| Ok(file?.path())).collect()
}

/// Flips a bit of this body. Returns the file, and what it had before.
fn damage(nodes: &Nodes, node: usize, body: &[u8]) -> Result<(PathBuf, Vec<u8>)> {
    let found = files(nodes, node)?.into_iter().find_map(|path| {
        let bytes =
            fs::read(&path).ok().filter(|_| path.extension() == Some("parquet".as_ref()))?;
        Some((bytes.windows(32).position(|it| it == &body[100..132])?, path, bytes))
    });
    let (at, path, intact) = found.context("the body is in no file")?;
    fs::write(&path, [&intact[..at], &[intact[at] ^ 1], &intact[at + 1..]].concat())?;
    Ok((path, intact))
}

async fn bodies(nodes: &Nodes, node: usize, id: &str) -> Result<Vec<Vec<u8>>> {
    Ok(crate::disk::bodies(&nodes.admin(node)?.messages_of(id).await?))
}

async fn history(nodes: &Nodes, node: usize) -> Result<Value> {
    Ok(run(nodes, 0, "history status").await?[node]["history"].clone())
}

#[tokio::test]
async fn a_flipped_bit_in_a_segment_is_never_served_and_is_repaired_from_a_peer() -> Result<()> {
    let nodes = Nodes::start_in(3, ONE_SHARD, &[SEALED_SOON[0], SEALED_SOON[1], UNMERGED]).await?;
    let sent = sealed(&nodes, "logger", 5).await?;
    for node in 0..3 {
        let (path, intact) = until_ok("a copy", async || damage(&nodes, node, &sent[2])).await;
        if node == 2 {
            run(&nodes, 0, "history scrub").await?;
        }
        let is_repaired = async || {
            let served = if node == 2 { None } else { bodies(&nodes, node, "logger").await.ok() };
            assert!(served.is_none_or(|served| served == sent), "other bytes were served");
            fs::read(&path).is_ok_and(|bytes| bytes == intact)
        };
        until("the repair", is_repaired, |is_repaired| *is_repaired).await;
        assert_eq!(metric(&nodes, node, "raft_groups_stopped_total").await, 0);
        assert!(metric(&nodes, node, "history_damaged_files_total").await > 0);
    }
    Ok(())
}

#[needs("time")]
#[tokio::test]
async fn damage_is_still_reported_after_a_restart() -> Result<()> {
    let mut nodes =
        Nodes::start_in(1, ONE_SHARD, &[SEALED_SOON[0], SEALED_SOON[1], UNMERGED]).await?;
    damage(&nodes, 0, &sealed(&nodes, "logger", 1).await?[0])?;
    run(&nodes, 0, "history scrub").await?;
    let lost = async || metric(&nodes, 0, "history_lost_files").await;
    until("the file to count as lost", lost, |count| *count > 0).await;
    nodes.stop(0)?;
    nodes.set(0, ALARMS.0, ALARMS.1);
    nodes.restart(0)?;
    until_alarm(&nodes, "data-damaged:1", true).await;
    Ok(())
}

#[needs("time")]
#[tokio::test]
async fn a_lost_file_fails_only_its_own_range_until_its_gap_is_accepted() -> Result<()> {
    let nodes =
        Nodes::start_in(1, ONE_SHARD, &[SEALED_SOON[0], SEALED_SOON[1], UNMERGED, ALARMS]).await?;
    let (old, new) = (sealed(&nodes, "old", 1).await?, sealed(&nodes, "new", 3).await?);
    let (path, _) = damage(&nodes, 0, &old[0])?;
    let name = format!("0/{}", path.file_name().context("a file")?.display());
    let refusal =
        run(&nodes, 0, "messages history old").await.expect_err("it is damaged").to_string();
    assert!(
        refusal.contains(&name) && refusal.contains("the messages of shard 0 from"),
        "{refusal}"
    );
    assert_eq!(run(&nodes, 0, "messages history new").await?.len(), new.len());
    nodes.admin(0)?.create_device("later").await?;
    until_alarm(&nodes, "history-lost:hub", true).await;
    assert_eq!(history(&nodes, 0).await?["lost"][0]["name"], name);

    let receiver = Receiver::start(std::net::Ipv4Addr::LOCALHOST.into(), 0).await?;
    run(&nodes, 0, &format!("routes put erp --from-beginning --to {}", receiver.url(""))).await?;
    let route = async || format!("{:?}", run(&nodes, 0, "routes get erp").await);
    until("the route to name the file", route, |route| route.contains(&name)).await;
    assert!(receiver.taken().is_empty(), "the route has skipped the file");
    let (intact, bytes) = damage(&nodes, 0, &new[0])?;
    fs::write(&intact, bytes)?;
    let accept =
        format!("history accept-gap 0/{}", intact.file_name().context("a file")?.display());
    let refusal = run(&nodes, 0, &accept).await.expect_err("it is intact").to_string();
    assert!(refusal.contains("is not lost"), "{refusal}");

    run(&nodes, 0, &format!("history accept-gap {name}")).await?;
    until("the route to continue", async || receiver.taken().len(), |count| *count == new.len())
        .await;
    assert_eq!(bodies(&nodes, 0, "new").await?, new);
    assert!(crate::gaps::gaps(&nodes).await["route erp"] > 0, "the gap is counted");
    assert!(nodes.drover(0, &["audit"]).await?.contains("history.accept_gap"));
    assert_eq!(history(&nodes, 0).await?["lost"], Value::Array(Vec::new()));
    Ok(())
}

#[needs("time")]
#[tokio::test]
async fn a_node_that_has_missed_an_erasure_fetches_no_unrelated_history() -> Result<()> {
    let mut nodes =
        Nodes::start_in(3, ONE_SHARD, &[SEALED_SOON[0], SEALED_SOON[1], UNMERGED]).await?;
    let (kept, erased) = (sealed(&nodes, "meter", 128).await?, sealed(&nodes, "camera", 1).await?);
    let has_all = async |nodes: &Nodes| {
        let names = |node| {
            let name = |path: &PathBuf| path.file_name().map(ToOwned::to_owned);
            anyhow::Ok(files(nodes, node)?.iter().map(name).collect::<Vec<_>>())
        };
        ensure!(names(0)? == names(2)?, "{:?}", names(2));
        Ok(())
    };
    until_ok("the third node to have all files", async || has_all(&nodes).await).await;
    assert!(has(&nodes.data(2), &erased[0]));
    nodes.kill(2)?;
    until_ok("the erasure", async || run(&nodes, 0, "devices erase camera").await).await;
    for node in 0..3 {
        if node == 2 {
            nodes.restart(node)?;
        }
        let is_scrubbed = async || nodes.log(node).contains("erased data has been removed");
        until("the removal from the disk", is_scrubbed, |is_scrubbed| *is_scrubbed).await;
        assert!(!has(&nodes.data(node).join("store/history"), &erased[0]), "node {node}");
    }
    until_ok("the third node to have all files", async || has_all(&nodes).await).await;
    let mut received = metric(&nodes, 2, "history_fetched_bytes_total").await;
    for node in 0..2 {
        received += metric(&nodes, node, "raft_snapshot_bytes_sent_total").await;
    }
    assert!((1..kept.concat().len() as u64 / 10).contains(&received), "{received}");
    assert!(bodies(&nodes, 2, "meter").await? == kept);
    Ok(())
}

#[needs("fuse")]
#[tokio::test]
async fn a_node_with_less_room_than_history_catches_up_with_an_erasure() -> Result<()> {
    const MIB: u64 = 1 << 20;
    let folder = tempfile::tempdir()?;
    let [mountpoint, backing] = ["disk", "backing"].map(|name| folder.path().join(name));
    fs::create_dir(&mountpoint)?;
    fs::create_dir(&backing)?;
    // Declared before the nodes, so that it is unmounted after they have ended.
    let (disk, data) = (Disk::mount(&mountpoint, &backing)?, mountpoint.join("data"));
    let settings = [
        SEALED_SOON[0],
        SEALED_SOON[1],
        UNMERGED,
        ("storage.reserve", "4MiB"),
        ("storage.memtables", "8MiB"),
        ("limits.device_bytes_burst", "32MiB"),
    ];
    let mut nodes = Nodes::start_with_last_data(3, &data, Some(ONE_SHARD), &settings).await?;
    let key = nodes.admin(0)?.create_device("bulk").await?;
    let mut bulk = Device::connect(nodes.mqtt(0), "bulk", &key).await?;
    let (topic, mut body) = (bulk.events(), vec![0_u8; 128 << 10]);
    for _ in 0..23 * 8 {
        rand::fill(&mut body[..]);
        bulk.publish(&topic, &body).await?;
    }
    let (kept, erased) = (sealed(&nodes, "meter", 1).await?, sealed(&nodes, "camera", 1).await?);
    let own = data.join("store/history/0");
    let has_all = async |nodes: &Nodes| {
        let mut bytes = 0;
        for path in files(nodes, 0)? {
            bytes += own.join(path.file_name().context("a file")?).metadata()?.len();
        }
        ensure!(bytes >= 23 * MIB, "only {bytes} bytes");
        Ok(())
    };
    until_ok("the third node to have all files", async || has_all(&nodes).await).await;
    nodes.stop(2)?;
    let capacity_bytes = Some(disk.used_bytes() + 16 * MIB);
    disk.behave(Behaviour { capacity_bytes, ..Behaviour::default() });

    until_ok("the erasure", async || run(&nodes, 0, "devices erase camera").await).await;
    for node in 0..3 {
        if node == 2 {
            nodes.restart(node)?;
        }
        let is_scrubbed = async || nodes.log(node).contains("erased data has been removed");
        until("the removal from the disk", is_scrubbed, |is_scrubbed| *is_scrubbed).await;
    }
    nodes.until_ready().await;
    until_ok("the third node to have all files", async || has_all(&nodes).await).await;
    assert!(!has(&own, &erased[0][..1_000]));
    assert!(metric(&nodes, 2, "history_fetched_bytes_total").await < MIB);
    assert_eq!(disk.counters().failed_writes, 0);
    assert!(bodies(&nodes, 2, "meter").await? == kept);
    Ok(())
}

/// The hub cannot know that the device `quiet` has no message in the damaged file.
async fn look_back_over_a_lost_file(is_accepted: bool) -> Result<()> {
    let nodes = Nodes::start_in(1, ONE_SHARD, &[SEALED_SOON[0], SEALED_SOON[1], UNMERGED]).await?;
    nodes.admin(0)?.create_device("quiet").await?;
    sleep(OUTAGE).await;
    let since = Instant::now();
    let sent = sealed(&nodes, "other", 1).await?;
    let (path, _) = damage(&nodes, 0, &sent[0])?;
    run(&nodes, 0, "messages history other").await.expect_err("it is damaged");
    if is_accepted {
        let name = path.file_name().context("a file")?.display();
        run(&nodes, 0, &format!("history accept-gap 0/{name}")).await?;
    }
    assert_silent_since(&nodes, "quiet", since).await
}

#[needs("time")]
#[tokio::test]
async fn a_lost_file_is_no_silence() -> Result<()> {
    look_back_over_a_lost_file(false).await
}

#[needs("time")]
#[tokio::test]
async fn an_accepted_gap_is_no_silence() -> Result<()> {
    look_back_over_a_lost_file(true).await
}
