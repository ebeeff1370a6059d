//! The decoder and the SQL engine as processes: their confinement, and a device whose input makes a codec loop. Also the priorities
//! of the node's threads.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use anyhow::{Context as _, Result};
use drover_chaos::http::metric;
use drover_node::{DECODER_COMMAND, ENGINE_COMMAND};
use drover_tests::clients::broker::{self, Client, Publish};
use drover_tests::nodes::{Nodes, program};
use drover_tests::{needs, until};
use rustix::process::{Pid, Signal, getpriority_process, kill_process};

use crate::queries::lines;
use crate::rules::alarms;

const CODEC: &str = "function decodeUplink({ bytes: [level] }) {
    while (level == 255);
    return { data: { level } };
}";

async fn define_tanks(nodes: &Nodes) -> Result<()> {
    let path = nodes.folder().join("tank.js");
    fs::write(&path, CODEC)?;
    nodes.drover(0, &["codecs", "put", "tank", &path.to_string_lossy()]).await?;
    let document = r#"{"own": ["tanks/{device}"], "up": [{"decode": "js:tank"}]}"#;
    nodes.drover(0, &["types", "put", "tank", document]).await?;
    Ok(())
}

#[needs("time")]
#[tokio::test]
async fn a_device_that_makes_a_codec_loop_does_not_silence_the_alarms_of_others() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    define_tanks(&nodes).await?;
    let rule = r#"{"when": "level > 90", "alarm": "high"}"#;
    nodes.drover(0, &["definitions", "put", "rule", "full", rule]).await?;
    for (device, levels) in [("bad", &[255_u8, 1, 255, 255, 255][..]), ("good", &[99][..])] {
        let login = broker::create_device(&nodes, device, "tank").await?;
        let mut client = Client::connect(nodes.mqtt(0), &login).await?;
        for level in levels {
            client.publish(&format!("tanks/{device}"), [*level]).await?;
        }
    }
    let open = async || lines(&nodes, 0, &["alarms", "list"]).await.unwrap_or_default();
    until("the alarm of the good device", open, |open| open.len() == 1).await;
    let history = nodes.drover(0, &["messages", "history", "bad"]).await?;
    let counts = ["200 ms of CPU", "suspended"].map(|error| history.matches(error).count());
    assert_eq!(counts, [3, 1], "{history}");
    Ok(())
}

/// Connects a new device, and waits until its first message is decoded and stored.
async fn new_tank(nodes: &Nodes, device: &str) -> Result<Client> {
    let login = broker::create_device(nodes, device, "tank").await?;
    let mut client = Client::connect(nodes.mqtt(0), &login).await?;
    client.publish(&format!("tanks/{device}"), [1_u8]).await?;
    Ok(client)
}

#[needs("time")]
#[tokio::test]
async fn a_wait_for_the_decoder_is_no_silence_and_a_lost_message_is_shown() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    define_tanks(&nodes).await?;
    // True after 15 seconds, with the time for the report of a hold.
    let rule = ["rules", "put", "silent", "--when", "missing(level, '5s')", "--enable"];
    nodes.drover(0, &rule).await?;
    let mut gone = new_tank(&nodes, "gone").await?;
    // Without its wait, the timer of this device would expire before that of the dead one.
    let mut waiting = new_tank(&nodes, "waiting").await?;
    let _dead = new_tank(&nodes, "dead").await?;

    // Trials of codecs have a decoder of their own.
    let decoders = nodes.children(0, DECODER_COMMAND).context("no node")?;
    let decoders = decoders.iter().filter_map(|id| Pid::from_raw(id.cast_signed()));
    decoders.clone().try_for_each(|decoder| kill_process(decoder, Signal::STOP))?;
    waiting.begin(Publish::new("tanks/waiting", [2_u8])).await?;
    gone.send(Publish::new("tanks/gone", [2_u8]).qos(0)).await?;
    drop(gone);

    let lost =
        async || metric(&nodes.get(0, "/metrics").await.ok()?, "drover_mqtt_lost_messages_total");
    until("the count of the lost message", lost, |count| *count >= Some(1.0)).await;
    let of_dead = async || alarms(&nodes, "dead").await.unwrap_or_default();
    until("the alarm of the dead device", of_dead, |steps| !steps.is_empty()).await;
    assert_eq!(alarms(&nodes, "waiting").await?, [""; 0]);
    let trace = nodes.drover(0, &["messages", "trace", "--device", "gone"]).await?;
    assert!(trace.contains("QoS 0 may be lost"), "{trace}");

    // The node replaces a decoder that stays silent for long, so it may be gone.
    for decoder in decoders {
        kill_process(decoder, Signal::CONT).ok();
    }
    waiting.expect(broker::Kind::Puback).await?;
    Ok(())
}

/// The seccomp filters of each thread. A container adds its own.
fn filters(process: u32) -> Result<Vec<u32>> {
    let mut counts = Vec::new();
    for thread in fs::read_dir(format!("/proc/{process}/task"))? {
        // It may have ended.
        let Ok(status) = fs::read_to_string(thread?.path().join("status")) else { continue };
        let count = status.lines().find_map(|line| line.strip_prefix("Seccomp_filters:\t"));
        counts.push(count.context("the kernel has no seccomp")?.parse()?);
    }
    Ok(counts)
}

#[tokio::test]
async fn both_children_are_confined_and_lack_the_environment_of_their_node() -> Result<()> {
    // Only root can read the environment of the engine, so a script notes it.
    let folder = tempfile::tempdir()?;
    let script = folder.path().join("engine");
    let text =
        format!("#!/bin/sh\nexport -p >\"$0.seen\"\nexec '{}' \"$@\"\n", program()?.display());
    fs::write(&script, text)?;
    fs::set_permissions(&script, fs::Permissions::from_mode(0o700))?;
    let nodes = Nodes::start_with(1, &[("sql_engine", &script.to_string_lossy())]).await?;
    define_tanks(&nodes).await?;
    let zoned = "SELECT timestamptz '2026-07-01 12:00+00' AT TIME ZONE 'Europe/Berlin'";
    assert!(nodes.drover(0, &["sql", zoned]).await?.contains("14:00"));

    let decoder = nodes.child(0, DECODER_COMMAND).context("no decoder")?;
    let engine = nodes.child(0, ENGINE_COMMAND).context("no engine")?;
    let inherited = filters(std::process::id())?[0];
    for child in [decoder, engine] {
        let threads = filters(child)?;
        assert!(threads.len() > 1 && threads.iter().all(|it| *it == inherited + 1), "{threads:?}");
    }
    for path in [script.with_extension("seen"), format!("/proc/{decoder}/environ").into()] {
        let variables = fs::read_to_string(&path)?.replace("DROVER_PANIC_FILE", "");
        assert!(!variables.is_empty() && !variables.contains("DROVER_"), "{}", path.display());
    }
    Ok(())
}

#[tokio::test]
async fn devices_and_leader_tasks_rank_below_raft_and_above_sealing() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    let process = nodes.process_id(0)?;
    let niceness = |thread: i32| getpriority_process(Pid::from_raw(thread)).ok();
    // A thread sets its niceness when it first runs.
    let of_threads = async || {
        let threads = fs::read_dir(format!("/proc/{process}/task")).into_iter().flatten().flatten();
        let named = threads.filter_map(|thread| {
            let name = fs::read_to_string(thread.path().join("comm")).ok()?;
            Some((name.trim().to_owned(), niceness(thread.file_name().to_str()?.parse().ok()?)?))
        });
        named.collect::<BTreeSet<_>>()
    };
    // Only root can go below the niceness that it has inherited.
    let inherited = getpriority_process(None)?;
    let classes = [("drover-devices", 5), ("drover-tasks", 5), ("drover-spare", 12)];
    let is_complete = |found: &BTreeSet<(String, i32)>| {
        classes.into_iter().all(|(name, class)| {
            [class, inherited.max(class)].iter().any(|it| found.contains(&(name.to_owned(), *it)))
        })
    };
    until("each class has its niceness", of_threads, is_complete).await;
    assert_eq!(niceness(process.try_into()?), Some(inherited));
    Ok(())
}
