//! Tests that a restore revives no erased device and no revoked credential, before and after the hub is resumed.

use std::fs;
use std::path::Path;

use anyhow::{Context as _, Result, ensure};
use drover_chaos::nodes::ENCRYPTION_KEY;
use drover_tests::clients::Device;
use drover_tests::nodes::Nodes;
use drover_tests::{needs, programs};

use crate::backup::restoring;
use crate::history::has;
use crate::restored::{recover_first, until_replicated};
use crate::revocation::{KEY, refusal, run};
use crate::users::Terminal;

const RESUME: &str = "cluster resume --commands send";

async fn run_all(nodes: &Nodes, lines: &[&str]) -> Result<()> {
    for line in lines {
        run(nodes, line).await?;
    }
    Ok(())
}

async fn assert_absent(nodes: &Nodes, line: &str) {
    let refused = format!("{:#}", run(nodes, line).await.expect_err(line));
    assert!(refused.contains("there is no"), "{refused}");
}

/// A new hub without `backup.url`.
async fn restored(original: &Nodes, target: &Path, backup: &str) -> Result<Nodes> {
    let nodes = Nodes::start_without_cluster(1)?;
    let mut command = restoring(&nodes, &nodes.member_arguments(1), target).await?;
    let made = programs::output(command.args(["--backup", backup])).await?;
    ensure!(made.status.success(), "{made:?}");
    ensure!(!String::from_utf8_lossy(&made.stderr).contains("may be back"), "{made:?}");
    nodes.keep_admin_key(&original.admin_key()?)?;
    Ok(nodes)
}

/// Returns the keys of the devices that have sent a message, and the id of the backup.
async fn back_up_a_plant(nodes: &Nodes, url: &str) -> Result<([String; 6], String)> {
    let (admin, mut keys) = (nodes.admin(0)?, Vec::new());
    admin.create_device("reused").await?;
    run_all(nodes, &["devices delete reused", "devices erase reused"]).await?;
    for id in ["erased", "disabled", "rekeyed", "reused", "undeleted", "late"] {
        let key = admin.create_device(id).await?;
        Device::connect(nodes.mqtt(0), id, &key).await?.send("{}").await?;
        keys.push(key);
    }
    admin.create_module("reused/probe").await?;
    Box::pin(Terminal::of(nodes, "mallory", "--role engineer")).await?;
    run_all(nodes, &["mqtt users create app --publish #", "enrollments put line --group"]).await?;
    let made = nodes.drover(0, &["cluster", "backup", "create", url, "--json"]).await?;
    let made: serde_json::Value = serde_json::from_str(&made)?;
    let id = made["backup"].as_str().context("an id")?.to_owned();
    Ok((keys.try_into().ok().context("six keys")?, id))
}

async fn check_revoked(nodes: &Nodes) -> Result<()> {
    for line in [
        "devices get erased",
        "modules get reused probe",
        "policies get registryRead",
        "users get mallory",
        "mqtt users get app",
        "enrollments get line --group",
    ] {
        assert_absent(nodes, line).await;
    }
    let admin = nodes.admin(0)?;
    assert!(admin.messages_of("erased").await?.is_empty());
    assert!(!run(nodes, "devices deleted").await?.contains("erased"));
    assert_eq!(admin.messages_of("reused").await?.len(), 1, "the backup has that erasure");
    assert!(run(nodes, "policies get service --json").await?.contains(KEY));
    assert!(run(nodes, "twins get reused").await?.contains("south"));
    assert!(run(nodes, "audit --actor restore").await?.contains("device.set-history-cutoff"));
    Ok(())
}

#[needs("time")]
#[tokio::test]
async fn a_restore_revives_no_erased_device_and_no_revoked_credential() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let (target, key_file) = (folder.path().join("backups"), folder.path().join("backup.key"));
    fs::create_dir(&target)?;
    fs::write(&key_file, hex::encode(ENCRYPTION_KEY))?;
    let (url, key_file) = (target.display().to_string(), key_file.display().to_string());
    let schedule =
        [("backup.url", &url[..]), ("backup.key_file", &key_file[..]), ("backup.every", "365d")];
    let mut original = Nodes::start_with(1, &schedule).await?;
    let (keys, backup) = Box::pin(back_up_a_plant(&original, &url)).await?;
    let [erased, disabled, rekeyed, reused, undeleted, late] = keys.each_ref().map(String::as_str);
    let new_device_key = format!("devices update rekeyed --primary-key {KEY}");
    let new_policy_key =
        format!("policies put service --permissions service-connect --primary-key {KEY}");
    let changes = [
        "devices delete erased",
        "devices erase erased",
        "devices disable disabled",
        new_device_key.as_str(),
        "modules delete reused probe",
        r#"twins set-history-cutoff reused --tags {"site":"south"}"#,
        "devices delete undeleted",
        "devices undelete undeleted",
        "policies delete registryRead",
        new_policy_key.as_str(),
        "users delete mallory",
        "mqtt users delete app",
        "enrollments delete line --group",
    ];
    run_all(&original, &changes).await?;
    run(&original, &format!("enrollments put fleet --group --primary-key {KEY}")).await?;
    assert_eq!(refusal(&original, "newer").await?, None);
    run(&original, "devices delete newer").await?;
    assert!(!has(&target, KEY.as_bytes()) && !has(&target, b"mallory"), "the journal is encrypted");

    let mut copy = Box::pin(restored(&original, &target, &backup)).await?;
    check_revoked(&copy).await?;
    let refused = format!("{:#}", run(&copy, RESUME).await.expect_err("it has no backup.url"));
    assert!(refused.contains("--without-revocations"), "{refused}");
    // The second replay adds the last change of the original, and keeps what the operator has done since the first.
    run(&copy, "policies put registryRead --permissions service-read").await?;
    run(&original, "devices delete late").await?;
    original.kill(0)?;
    copy.stop(0)?;
    for (key, value) in schedule {
        copy.set(0, key, value);
    }
    copy.restart(0)?;
    copy.until_ready().await;
    run_all(&copy, &[RESUME, "policies delete registryRead"]).await?;
    check_revoked(&copy).await?;
    for (id, key) in [("reused", reused), ("undeleted", undeleted), ("rekeyed", KEY)] {
        Device::connect(copy.mqtt(0), id, key).await?.send("{}").await?;
    }
    for (id, key) in
        [("erased", erased), ("disabled", disabled), ("rekeyed", rekeyed), ("late", late)]
    {
        assert!(Device::connect(copy.mqtt(0), id, key).await.is_err(), "{id} has logged in");
    }
    assert_eq!(refusal(&copy, "newer").await?, Some(403_002), "the backup does not know it");
    assert_eq!(refusal(&copy, "newest").await?, None);

    // The same backup again also gets the revocations of the hub that was restored from it.
    run(&copy, "devices delete undeleted").await?;
    copy.kill(0)?;
    let third = Box::pin(restored(&original, &target, &backup)).await?;
    check_revoked(&third).await?;
    assert_absent(&third, "devices get undeleted").await;

    Box::pin(check_undone(&original, &target, &backup)).await
}

/// An operator may want the backup as it is.
async fn check_undone(original: &Nodes, target: &Path, backup: &str) -> Result<()> {
    let undone = Nodes::start_without_cluster(1)?;
    let mut command = restoring(&undone, &undone.member_arguments(1), target).await?;
    programs::run(command.args(["--backup", backup, "--without-revocations"])).await?;
    undone.keep_admin_key(&original.admin_key()?)?;
    undone.until_ready().await;
    run_all(&undone, &["users get mallory", "devices get erased"]).await?;
    Ok(())
}

#[needs("time")]
#[tokio::test]
async fn a_recovered_node_replays_the_revocations_that_it_has_missed() -> Result<()> {
    let target = tempfile::tempdir()?;
    let url = target.path().display().to_string();
    let schedule = [("backup.url", &url[..]), ("backup.unencrypted", "true")];
    let mut nodes = Nodes::start_with(3, &schedule).await?;
    nodes.admin(0)?.create_device("pump").await?;
    until_replicated(&nodes).await;
    nodes.stop(0)?;
    nodes.until_ready().await;
    nodes.drover(1, &["devices", "delete", "pump"]).await?;
    nodes.drover(1, &["policies", "delete", "registryRead"]).await?;
    recover_first(&mut nodes, &[1, 2]).await?;
    run_all(&nodes, &["devices get pump", RESUME]).await?;
    assert_absent(&nodes, "devices get pump").await;
    assert_absent(&nodes, "policies get registryRead").await;
    Ok(())
}
