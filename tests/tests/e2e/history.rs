//! Tests the import of readings, the erasure of a device, and device types, through the command line.

use std::fmt::Write as _;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use drover_chaos::http::metric;
use drover_cluster::storage::{Batch, RocksStorage, Settings, Storage as _, Table, Write, synced};
use drover_tests::clients::Device;
use drover_tests::https::Https;
use drover_tests::nodes::{Nodes, program};
use drover_tests::programs::{self, python};
use drover_tests::{needs, until};
use serde_json::{Value, json};
use tokio::process::Command;

use crate::archive::SEALED_SOON;
use crate::encryption::{NO_KEY, decompressed};
use crate::https::begin;
use crate::revocation::run;

/// The store writes this before the zstd frame of a log entry.
const COMPRESSED_ENTRY: &[u8] = b"\xffzst";

async fn assert_has_no_log(nodes: &Nodes, id: &str) -> Result<()> {
    for words in [["devices", "log", id], ["messages", "history", id]] {
        let mut log = Command::new(program()?);
        let ended = programs::output(log.args(words).args(nodes.cli_arguments(0)?)).await?;
        let said = String::from_utf8(ended.stderr)?;
        assert!(ended.status.success() && ended.stdout.is_empty(), "{said}");
        assert!(said.contains("is not a registered device"), "{said}");
    }
    Ok(())
}

pub(crate) fn files_in(folder: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path());
    paths.flat_map(|path| if path.is_dir() { files_in(&path) } else { vec![path] }).collect()
}

/// The counts that an import prints, and its standard error.
async fn import(arguments: &[String], file: &Path, options: &[&str]) -> Result<(Value, String)> {
    let mut command = Command::new(program()?);
    command.args(["import", "readings", "--json"]).arg(file).args(options).args(arguments);
    let output = programs::output(&mut command).await?;
    let said = String::from_utf8(output.stderr)?;
    let counts: Value = serde_json::from_slice(&output.stdout).with_context(|| said.clone())?;
    assert_eq!(output.status.success(), counts["brokenLines"] == 0, "{said}");
    Ok((json!([counts["stored"], counts["duplicates"], counts["brokenLines"]]), said))
}

/// Imports each file of an archive. Returns the number of its readings, which the hub must have already.
async fn duplicates_in(arguments: &[String], archive: &Path) -> Option<u64> {
    let mut duplicates = 0;
    for file in files_in(archive) {
        let (counts, _) = import(arguments, &file, &[]).await.ok()?;
        assert_eq!(counts[0], 0, "{}", file.display());
        duplicates += counts[1].as_u64()?;
    }
    Some(duplicates)
}

pub(crate) async fn sql(nodes: &Nodes, statement: &str) -> Result<String> {
    let csv = nodes.drover(0, &["sql", statement, "--csv"]).await?;
    Ok(csv.lines().skip(1).collect::<Vec<_>>().join(" "))
}

#[needs("python:duckdb", "python:pandas", "python:pyarrow")]
#[tokio::test]
async fn an_import_survives_broken_lines_a_failover_and_being_repeated() -> Result<()> {
    const ROWS: u64 = 12_000;
    let (mut nodes, folder) = (Nodes::start(3).await?, tempfile::tempdir()?);
    let (file, at_node) = (|name| folder.path().join(name), nodes.cli_arguments(0)?);
    for device in ["pump", "m0", "m1", "m2", "m3", "m4", "m5"] {
        nodes.admin(0)?.create_device(device).await?;
    }
    for source in ["telemetry", "imports"] {
        let to = format!("file://{}/{source}", folder.path().display());
        let options = format!("--source {source} --format parquet --every 1s --from-beginning");
        run(&nodes, &format!("routes put {source} --to {to} {options}")).await?;
    }

    programs::run(python("write_parquet.py").arg(folder.path())).await?;
    let local = ["--device", "pump", "--zone", "Europe/Berlin"];
    assert_eq!(import(&at_node, &file("pandas.parquet"), &local).await?.0, json!([3, 0, 0]));
    assert_eq!(import(&at_node, &file("duckdb.parquet"), &[]).await?.0, json!([2, 0, 1]));
    let pump = "SELECT value FROM readings WHERE device = 'pump' AND name = 't' ORDER BY time";
    assert_eq!(sql(&nodes, pump).await?, "21.1 0.25 0.5");
    let archived = async || duplicates_in(&at_node, &file("imports")).await;
    until("the archive has all five readings", archived, |found| *found == Some(5)).await;
    assert_eq!(files_in(&file("telemetry")), [""; 0].map(PathBuf::from));

    let mut csv = "device,time,t\nm0,yesterday,1\nm0,4102444800,1\nghost,1600000000,1\n".to_owned();
    for row in 0..ROWS {
        writeln!(csv, "m{},{},{row}", row % 6, 1_600_000_000 + row)?;
    }
    fs::write(file("big.csv"), csv)?;
    // The frozen node leads some shards. The outcome of the imports that are sent to it stays unknown.
    nodes.freeze(1)?;
    let stored = async || sql(&nodes, "SELECT count(*) FROM readings WHERE device <> 'pump'").await;
    let (counts, said) = import(&at_node, &file("big.csv"), &[]).await?;
    assert_eq!(counts[2], 3, "{said}");
    for report in [
        "line 2: yesterday is no time",
        "line 3: its time is in the future",
        "line 4: there is no device ghost",
    ] {
        assert!(said.contains(report), "{said}");
    }
    assert_eq!(import(&at_node, &file("big.csv"), &[]).await?.0, json!([0, ROWS, 3]));
    assert_eq!(stored().await?, ROWS.to_string());
    nodes.kill(1)?;
    let device: Value = serde_json::from_str(&run(&nodes, "devices get m0 --json").await?)?;
    assert_eq!(device["lastActivityTime"], Value::Null, "{device}");
    Ok(())
}

#[tokio::test]
async fn two_tags_at_one_time_are_imported_and_a_differing_value_is_reported() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    let (at_node, file) = (nodes.cli_arguments(0)?, nodes.folder().join("tags.csv"));
    nodes.admin(0)?.create_device("plant").await?;
    let csv = "DateTime,TagName,Value\n2024-05-06 07:00,flow,1.5\n2024-05-06 07:00,level,2.5\n";
    fs::write(&file, csv)?;
    let options = ["--device", "plant", "--zone", "UTC"];
    let preview = ["import", "readings", "--preview", file.to_str().context("a path")?];
    let shown = nodes.drover(0, &[preview, options].concat()).await?;
    assert!(shown.contains("level") && shown.contains("2 readings found"), "{shown}");
    assert_eq!(import(&at_node, &file, &options).await?.0, json!([2, 0, 0]));
    assert_eq!(import(&at_node, &file, &options).await?.0, json!([0, 2, 0]));

    fs::write(&file, "time;flow;level;speed\n06.05.2024 07:00;1,50;9;3,5\n")?;
    let (counts, said) = import(&at_node, &file, &options).await?;
    assert_eq!(counts, json!([1, 1, 1]));
    assert!(said.contains("line 2: level has another value at this time"), "{said}");
    let stored = sql(&nodes, "SELECT name, value FROM readings ORDER BY name").await?;
    assert_eq!(stored, "flow,1.5 level,2.5 speed,3.5");
    Ok(())
}

/// Whether a file in the folder has a part of these bytes. LZ4 leaves random ones unchanged. zstd may not, so log entries are decompressed.
pub(crate) fn has(folder: &Path, wanted: &[u8]) -> bool {
    let length = wanted.len().min(16);
    let parts: Vec<_> = wanted.chunks(1_000).map(|chunk| &chunk[..length]).collect();
    let mut contents = files_in(folder).into_iter().filter_map(|file| fs::read(file).ok());
    let has_part = |bytes: &[u8]| bytes.windows(length).any(|window| parts.contains(&window));
    contents.any(|bytes| {
        let mut entries = (0..bytes.len())
            .filter(|at| bytes[*at] == COMPRESSED_ENTRY[0])
            .filter_map(|at| decompressed(bytes[at..].strip_prefix(COMPRESSED_ENTRY)?));
        has_part(&bytes) || entries.any(|entry| has_part(&entry))
    })
}

#[tokio::test]
async fn the_search_of_files_finds_text_in_a_compressed_log_entry() -> Result<()> {
    let (folder, secret) = (tempfile::tempdir()?, hex::encode(rand::random::<[u8; 400]>()));
    let store = RocksStorage::open(Settings::new(folder.path().to_owned()))?;
    let entry = Write::set(Table::Log, vec![1; 12], Some(secret.clone().into()));
    store.write(Batch { writes: vec![entry] })?;
    synced(&store).await?;
    assert!(has(folder.path(), secret.as_bytes()));
    Ok(())
}

#[tokio::test]
async fn an_erased_device_leaves_no_byte_on_the_disk_even_if_the_node_restarts() -> Result<()> {
    let uploads = tempfile::tempdir()?;
    let url = format!("file://{}", uploads.path().display());
    // Encryption would hide the bytes in the Raft log from this test.
    let settings = [SEALED_SOON[0], SEALED_SOON[1], ("uploads.url", &url), NO_KEY[0], NO_KEY[1]];
    let mut nodes = Nodes::start_with(1, &settings).await?;
    let [sealed, fresh, kept] = [(); 3].map(|()| rand::random::<[u8; 4_000]>());
    let key = nodes.admin(0)?.create_device("camera").await?;
    let mut camera = Device::connect(nodes.mqtt(0), "camera", &key).await?;
    camera.publish(&camera.events(), &sealed).await?;
    let mut https = Https::log_in(nodes.https(0), &nodes.tls()?, "camera", &key).await?;
    let (_, path) = begin(&mut https, "camera", "faces/1.jpg").await?;
    assert_eq!(https.ask(&format!("PUT {path}"), &[], b"x").await?.status, 201);
    let (neighbour, _) = crate::isolation::neighbour(&nodes, "camera").await?;
    let key = nodes.admin(0)?.create_device(&neighbour).await?;
    let mut other = Device::connect(nodes.mqtt(0), &neighbour, &key).await?;
    other.publish(&other.events(), &kept).await?;

    // The other device gets a type while it is connected.
    let document = r#"{"time":"at","timeZone":"Europe/Berlin"}"#;
    let put = async |document: &str| {
        nodes.drover(0, &["definitions", "put", "device-type", "logger", document]).await
    };
    let refused = put(&document.replace("Berlin", "Nowhere")).await.expect_err("no such zone");
    assert!(refused.to_string().contains("there is no time zone"), "{refused}");
    put(document).await?;
    let at = time::OffsetDateTime::now_utc().date() - time::Duration::days(2);
    let body = json!({ "at": format!("{at} 12:00:00"), "t": 1 }).to_string();
    other.send(&body).await?;
    run(&nodes, &format!(r#"twins patch {neighbour} --tags {{"deviceType":"logger"}}"#)).await?;
    let oldest = async || {
        other.send(&body).await.ok()?;
        sql(&nodes, "SELECT min(time) AT TIME ZONE 'Europe/Berlin' FROM readings WHERE name = 't'")
            .await
            .ok()
    };
    until("the type takes effect", oldest, |time| *time == Some(format!("{at}T12:00:00"))).await;

    let segments = async || {
        metric(&nodes.get(0, "/metrics").await.ok()?, "drover_storage_sealed_messages_total")
    };
    until("the first message is in a segment", segments, |count| *count >= Some(3.0)).await;
    camera.publish(&camera.events(), &fresh).await?;
    assert!(has(&nodes.data(0), &sealed) && has(&nodes.data(0), &fresh));
    let face = hex::encode(rand::random::<[u8; 32]>());
    nodes.admin(0)?.patch_desired("camera", &json!({ "face": face })).await?;
    run(&nodes, "devices delete camera").await?;
    run(&nodes, "routes put erp --to https://localhost:1/ --disabled").await?;
    let said = run(&nodes, "devices erase camera").await?;
    assert!(said.contains("1 uploaded file") && said.contains("the route erp"), "{said}");
    assert_has_no_log(&nodes, "camera").await?;
    assert!(!uploads.path().join("camera").exists());

    nodes.kill(0)?;
    nodes.restart(0)?;
    let scrubbed = async || nodes.log(0).contains("erased data has been removed");
    until("the node has scrubbed its disk", scrubbed, |is_done| *is_done).await;
    let found = [sealed, fresh, kept].map(|bytes| has(&nodes.data(0), &bytes));
    assert_eq!(found, [false, false, true]);
    assert!(!has(&nodes.data(0), face.as_bytes()), "the twin was kept for an undelete");
    let status = async || run(&nodes, "cluster status").await.unwrap_or_default();
    until("retention has measured the rate", status, |status| {
        status.contains("kept for 400 days; ") && status.contains("fit at the present rate")
    })
    .await;
    Ok(())
}

#[tokio::test]
async fn a_year_of_temperatures_is_imported_queried_and_archived() -> Result<()> {
    let (nodes, archive) = (Nodes::start(1).await?, tempfile::tempdir()?);
    let at_node = nodes.cli_arguments(0)?;
    nodes.admin(0)?.create_device("seattle").await?;
    let options = "--source imports --format parquet --every 1s --from-beginning";
    run(&nodes, &format!("routes put all --to file://{} {options}", archive.path().display()))
        .await?;

    let file = programs::checkout().join("tests/data/seattle-temps.csv");
    let rows = fs::read_to_string(&file)?.lines().count() as u64 - 1;
    let (counts, _) = import(&at_node, &file, &["--device", "seattle", "--zone", "UTC"]).await?;
    assert_eq!(counts, json!([rows, 0, 0]));
    assert_eq!(sql(&nodes, "SELECT count(*) FROM readings").await?, rows.to_string());
    let archived = async || duplicates_in(&at_node, archive.path()).await;
    until("the archive has each reading", archived, |found| *found == Some(rows)).await;
    Ok(())
}
