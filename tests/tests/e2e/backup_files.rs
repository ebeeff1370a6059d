//! Tests the history in backups: increments, pruning, damage on either side, repair, and the hub's own schedule.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};
use drover_chaos::http::metric;
use drover_tests::clients::Device;
use drover_tests::nodes::{Layout, Nodes, program};
use drover_tests::seaweedfs::SeaweedFs;
use drover_tests::{needs, programs, until, until_ok};
use serde_json::Value;
use tokio::process::Command;

use crate::artifacts::flip;
use crate::backup::{backup, restoring, said};
use crate::health::{ALARMS, until_alarm};
use crate::history::files_in;

const LAYOUT: Layout = Layout { shards: 2, groups: 1 };
/// One for each shard.
const DEVICES: [&str; 2] = ["pump", "fan"];
const MESSAGES: u32 = 12;

fn restart(nodes: &mut Nodes, index: usize, settings: &[(&str, &str)]) -> Result<()> {
    nodes.stop(index)?;
    for (key, value) in settings {
        nodes.set(index, key, value);
    }
    nodes.restart(index)
}

async fn measured(nodes: &Nodes, index: usize, name: &str) -> Option<f64> {
    metric(&nodes.get(index, "/metrics").await.ok()?, name)
}

/// A node whose messages are all in files, which it neither merges nor adds to.
async fn with_history() -> Result<Nodes> {
    let mut nodes = Nodes::start_in(1, LAYOUT, &[]).await?;
    for id in DEVICES {
        let key = nodes.admin(0)?.create_device(id).await?;
        let mut device = Device::connect(nodes.mqtt(0), id, &key).await?;
        let (topic, mut noise) = (device.events(), vec![0_u8; 100_000]);
        for _ in 0..MESSAGES {
            rand::fill(&mut noise[..]);
            device.publish(&topic, &noise).await?;
        }
    }
    restart(&mut nodes, 0, &[("storage.seal_after", "1ms"), ("storage.segment_span", "2s")])?;
    let all = Some(f64::from(2 * MESSAGES * 100_000));
    until("sealing", async || measured(&nodes, 0, "drover_history_bytes").await, |it| *it >= all)
        .await;
    restart(&mut nodes, 0, &[("storage.seal_after", "1h")])?;
    nodes.until_ready().await;
    Ok(nodes)
}

async fn json(nodes: &Nodes, command: &[&str], target: &Path) -> Result<Value> {
    let output = backup(nodes, &[command, &["--json"]].concat(), target).await?;
    ensure!(output.status.success(), "{output:?}");
    Ok(serde_json::from_slice(&output.stdout)?)
}

/// The largest object of a device's shard in a target, and the name of its file.
async fn largest(nodes: &Nodes, device: &str, target: &Path) -> Result<(PathBuf, String)> {
    let shard = nodes.admin(0)?.messages_of(device).await?[0].shard.to_string();
    let mut parts = files_in(&target.join("files"));
    parts.retain(|part| part.parent().is_some_and(|folder| folder.ends_with(&shard)));
    let part = parts
        .into_iter()
        .max_by_key(|it| it.metadata().map_or(0, |it| it.len()))
        .context("a file")?;
    let name = format!("{shard}/{}", part.file_stem().context("a name")?.display());
    Ok((part, name))
}

async fn restored(
    old: &Nodes,
    target: &Path,
    prepare: impl FnOnce(&mut Command) -> &mut Command,
) -> Result<Nodes> {
    let nodes = Nodes::start_without_cluster(1)?;
    programs::run(prepare(&mut restoring(&nodes, &nodes.member_arguments(1), target).await?))
        .await?;
    nodes.until_ready().await;
    nodes.keep_admin_key(&old.admin_key()?)?;
    Ok(nodes)
}

async fn bodies(nodes: &Nodes, device: &str) -> Result<String> {
    let all = nodes.drover(0, &["messages", "history", device, "--json"]).await?;
    ensure!(all.lines().count() == MESSAGES as usize, "{} messages", all.lines().count());
    Ok(all)
}

#[needs("time")]
#[tokio::test]
async fn a_second_backup_copies_no_file_again_and_pruning_removes_erased_history() -> Result<()> {
    let nodes = with_history().await?;
    let target = &nodes.folder().join("backups");
    let stored = || -> Result<BTreeMap<_, _>> {
        let all = files_in(&target.join("files")).into_iter();
        all.map(|file| Ok((file.clone(), file.metadata()?.modified()?))).collect()
    };
    let added =
        async || json(&nodes, &["create"], target).await?["addedBytes"].as_u64().context("bytes");
    let (first, files, second) = (added().await?, stored()?, added().await?);
    assert!(second * 100 <= first * 3, "{second} after {first}");
    assert_eq!(stored()?, files);

    let (erased, name) = largest(&nodes, "fan", target).await?;
    nodes.drover(0, &["devices", "erase", "fan"]).await?;
    let is_kept = async || files_in(&nodes.data(0)).iter().any(|it| it.ends_with(&name));
    until("the node to replace the file", is_kept, |is_kept| !is_kept).await;
    added().await?;
    json(&nodes, &["prune", "--keep", "2"], target).await?;
    json(&nodes, &["verify", "--backup", "2"], target).await?;
    json(&nodes, &["get", "--backup", "1"], target).await.expect_err("it is pruned");
    json(&nodes, &["delete", "--backup", "2"], target).await?;
    assert!(!erased.exists());

    let (part, name) = largest(&nodes, "pump", target).await?;
    flip(&part)?;
    let verified = backup(&nodes, &["verify"], target).await?;
    assert!(!verified.status.success() && said(&verified).contains(&name), "{verified:?}");
    fs::remove_file(part)?;
    added().await?;
    let new = restored(&nodes, target, |it| it.args(["--backup", "3"])).await?;
    ensure!(bodies(&new, "pump").await? == bodies(&nodes, "pump").await?, "other messages");
    json(&new, &["create"], target).await?;
    let refused = restored(&nodes, target, |it| it).await.err().context("it must ask")?;
    assert!(format!("{refused:#}").contains("several clusters"), "{refused:#}");
    Ok(())
}

#[needs("time")]
#[tokio::test]
async fn a_backup_names_a_flipped_file_saves_the_rest_and_an_earlier_one_repairs_it() -> Result<()>
{
    let nodes = with_history().await?;
    let [earlier, fresh] = &["earlier", "fresh"].map(|name| nodes.folder().join(name));
    json(&nodes, &["create"], earlier).await?;
    let (pump, fan) = (bodies(&nodes, "pump").await?, bodies(&nodes, "fan").await?);
    let (_, name) = largest(&nodes, "pump", earlier).await?;
    flip(files_in(&nodes.data(0)).iter().find(|it| it.ends_with(&name)).context("the file")?)?;

    let made = backup(&nodes, &["create"], fresh).await?;
    assert!(!made.status.success() && said(&made).contains("lacks 1 file"), "{made:?}");
    assert!(String::from_utf8(made.stdout)?.contains(&name));
    nodes.get(0, "/readyz").await?;
    nodes.admin(0)?.patch_desired("pump", &serde_json::json!({ "on": true })).await?;
    json(&nodes, &["create"], earlier).await.context("this target has the file")?;

    let refused = restored(&nodes, fresh, |it| it).await.err().context("it must ask")?;
    assert!(format!("{refused:#}").contains("--accept-loss"), "{refused:#}");
    let new = restored(&nodes, fresh, |it| it.arg("--accept-loss")).await?;
    ensure!(bodies(&new, "fan").await? == fan, "other messages");
    for hub in [&nodes, &new] {
        let vain =
            async || backup(hub, &["repair"], fresh).await.map(|it| said(&it)).unwrap_or_default();
        until("the file to count as lost", vain, |it| it.contains("no backup has")).await;
        assert_eq!(json(hub, &["repair"], earlier).await?["repaired"][0], name);
        ensure!(bodies(hub, "pump").await? == pump, "other messages");
    }
    json(&nodes, &["create"], fresh).await.map(drop)
}

fn schedule(nodes: &mut Nodes, index: usize, url: &str, every: &str) -> Result<()> {
    let key = nodes.key_file().display().to_string();
    restart(
        nodes,
        index,
        &[
            ("backup.url", url),
            ("backup.every", every),
            ("backup.keep", "2"),
            ("backup.key_file", &key),
        ],
    )
}

async fn until_success(nodes: &Nodes, index: usize) {
    let last =
        async || measured(nodes, index, "drover_backup_last_success_timestamp_seconds").await;
    until("a backup", last, |last| *last > Some(0.0)).await;
}

#[needs("time")]
#[tokio::test]
async fn a_scheduled_backup_that_lacks_a_file_is_retried_within_its_period() -> Result<()> {
    let mut nodes = with_history().await?;
    let [earlier, fresh] = &["earlier", "fresh"].map(|name| nodes.folder().join(name));
    json(&nodes, &["create"], earlier).await?;
    let (_, name) = largest(&nodes, "pump", earlier).await?;
    flip(files_in(&nodes.data(0)).iter().find(|it| it.ends_with(&name)).context("the file")?)?;
    fs::create_dir(fresh)?;
    schedule(&mut nodes, 0, fresh.to_str().context("a path")?, "365d")?;
    let failures = async || nodes.log(0).matches("lacks 1 file").count();
    until("a failed retry", failures, |count| *count >= 2).await;
    let repair = async || json(&nodes, &["repair"], earlier).await.unwrap_or_default();
    until("the repair", repair, |it| it["repaired"][0] == name).await;
    until_success(&nodes, 0).await;
    // The failed retries have left no backups, so the whole one is the second.
    json(&nodes, &["verify", "--backup", "2"], fresh).await.map(drop)
}

#[needs("seaweedfs")]
#[tokio::test]
async fn a_hub_backs_itself_up_to_a_bucket_and_prunes_it() -> Result<()> {
    let (bucket, mut nodes) = tokio::try_join!(SeaweedFs::start(), with_history())?;
    let (url, pump) = ("s3://backups/hub", bodies(&nodes, "pump").await?);
    nodes.set_variables(0, &bucket.environment);
    schedule(&mut nodes, 0, url, "2s")?;
    until_success(&nodes, 0).await;
    let is_pruned = async || {
        let mut list = Command::new(program()?);
        list.args(["cluster", "backup", "list", url, "--json"]).envs(bucket.environment.clone());
        let all = programs::run(&mut list).await?;
        ensure!(all.lines().count() == 2 && !all.contains(r#""backup":"1-"#), "{all}");
        Ok(())
    };
    until_ok("the first backup to be pruned", is_pruned).await;
    nodes.kill(0)?;
    let new = restored(&nodes, Path::new(url), |it| it.envs(bucket.environment.clone())).await?;
    ensure!(bodies(&new, "pump").await? == pump, "other messages");
    Ok(())
}

#[needs("time")]
#[tokio::test]
async fn nodes_share_a_schedule_and_a_failing_target_raises_alarms() -> Result<()> {
    let mut nodes = Nodes::start_in(3, LAYOUT, &[ALARMS]).await?;
    let target = nodes.folder().join("backups");
    let url = target.to_str().context("a path")?;
    // Only the parent exists, like the mount point of a disk that is not mounted.
    schedule(&mut nodes, 1, url, "1s")?;
    until_alarm(&nodes, "backup-failed:hub", true).await;
    until_alarm(&nodes, "backup-old:hub", true).await;
    assert_eq!(measured(&nodes, 1, "drover_backup_failing").await, Some(1.0));
    assert!(nodes.log(1).contains("mount its disk") && !target.exists(), "{}", nodes.log(1));

    for index in [1, 2] {
        schedule(&mut nodes, index, url, "365d")?;
        nodes.until_ready().await;
    }
    fs::create_dir(&target)?;
    until_success(&nodes, 1).await;
    until_success(&nodes, 2).await;
    for name in ["backup-failed:hub", "backup-old:hub"] {
        until_alarm(&nodes, name, false).await;
    }
    let only = json(&nodes, &["list"], &target).await?;
    assert_eq!(json(&nodes, &["verify", "--backup", "1"], &target).await?, only);
    let status = nodes.drover(0, &["cluster", "status"]).await?;
    assert!(status.contains(only["began"].as_str().context("a time")?), "{status}");
    Ok(())
}

#[tokio::test]
async fn no_backup_archive_or_image_is_written_below_a_folder_that_is_missing() -> Result<()> {
    let mounts = tempfile::tempdir()?;
    let disk = mounts.path().join("usb");
    let [images, archive] =
        ["images", "archive"].map(|it| format!("file://{}/{it}", disk.display()));
    let nodes = Nodes::start_with(1, &[("firmware.url", &images)]).await?;
    let advice = format!("the folder {} does not exist: mount its disk", disk.display());

    let refused = backup(&nodes, &["create"], &disk.join("hub")).await?;
    ensure!(!refused.status.success() && said(&refused).contains(&advice), "{refused:?}");
    let refused = nodes.admin(0)?.upload_firmware("pump", "1.0", "pump.bin", b"image").await.err();
    ensure!(format!("{refused:?}").contains(&advice), "{refused:?}");
    let put = ["routes", "put", "archive", "--to", &archive, "--every", "1s", "--from-beginning"];
    nodes.drover(0, &put).await?;
    let key = nodes.admin(0)?.create_device("pump").await?;
    Device::connect(nodes.mqtt(0), "pump", &key).await?.send("1").await?;
    let route = async || nodes.drover(0, &["routes", "get", "archive"]).await.unwrap_or_default();
    until("the route to say what to do", route, |route| route.contains(&advice)).await;
    assert!(!disk.exists());

    fs::create_dir(&disk)?;
    json(&nodes, &["create"], &disk.join("hub")).await?;
    until("the archive", async || disk.join("archive").exists(), |exists| *exists).await;
    Ok(())
}
