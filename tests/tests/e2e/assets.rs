//! Formulas, assets and consumption equal those of pandas (`tests/clients/assets.py`), and the command line explains mistakes.

use std::fs;

use anyhow::{Context as _, Result};
use drover_chaos::http::metric;
use drover_tests::clients::broker::{self, Client};
use drover_tests::clients::{Device, HOST};
use drover_tests::nodes::{Nodes, program};
use drover_tests::programs::{self, Running};
use drover_tests::{needs, until};
use serde_json::{Value, json};
use tokio::process::Command;

use crate::archive::SEALED_SOON;
use crate::restored::{restored, resume};
use crate::rules::run;

/// The index of the node that computes assets.
async fn meta_leader(nodes: &Nodes) -> Result<usize> {
    let status = nodes.admin(0)?.status().await?;
    let leader = status.shards.iter().find(|row| row.shard.is_none()).and_then(|row| row.leader);
    Ok(usize::try_from(leader.context("the meta group has a leader")?)? - 1)
}

/// Starts the comparison at a node. `again`: it only compares the bills of an earlier run.
fn comparison(nodes: &Nodes, node: usize, again: bool) -> Result<Running> {
    let key = nodes.admin_key()?;
    let (user, password) = key.trim().split_once(' ').context("a policy and its key")?;
    let hub = json!({
        "again": again,
        "drover": program()?,
        "options": nodes.cli_arguments(node)?,
        "mqtt": nodes.mqtt(node).port(),
        "folder": nodes.folder(),
        "sql": {
            "host": HOST,
            "port": nodes.sql(node).port(),
            "user": user,
            "password": password,
            "dbname": "hub",
            "sslmode": "verify-full",
            "sslrootcert": nodes.ca(),
        },
    });
    Running::start(programs::python("assets.py").arg(hub.to_string()))
}

// Azure's SDK brings Paho.
#[needs("python:azure-iot-device", "python:pandas", "python:psycopg")]
#[tokio::test]
async fn computed_values_equal_those_of_pandas_when_a_leader_is_killed() -> Result<()> {
    let mut nodes = Nodes::start(3).await?;
    let first = meta_leader(&nodes).await?;
    let node = (first + 1) % 3;
    let mut script = comparison(&nodes, node, false)?;
    script.says("billed").await?;
    let backup = nodes.folder().join("backup");
    nodes.drover(node, &["cluster", "backup", "create", &backup.to_string_lossy()]).await?;
    script.says("kill").await?;
    // The script needs its own node, even if that has become the leader.
    let leader = meta_leader(&nodes).await.ok().filter(|leader| *leader != node);
    nodes.kill(leader.unwrap_or(first))?;
    script.says("done").await?;

    let mut copy = restored(&nodes).await?;
    resume(&copy, 0).await?;
    copy.stop(0)?;
    for (key, value) in SEALED_SOON {
        copy.set(0, key, value);
    }
    copy.restart(0)?;
    copy.until_ready().await;
    let ends = "SELECT sum(items) FROM (SELECT max(stream_offset) + 1 AS items FROM readings \
        WHERE name = 'wh' GROUP BY shard) shards";
    let count = copy.drover(0, &["sql", ends, "--csv"]).await?;
    let count: f64 = count.lines().last().context("a row")?.parse()?;
    let sealed = async || {
        metric(&copy.get(0, "/metrics").await.ok()?, "drover_storage_sealed_messages_total")
    };
    until("the messages are in segments", sealed, |sealed| *sealed >= Some(count)).await;
    comparison(&copy, 0, true)?.says("done").await?;
    Ok(())
}

#[tokio::test]
async fn the_command_line_names_a_mistyped_type_a_cycle_and_a_deleted_member() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    nodes.drover(0, &["types", "put", "pump", r#"{"readings":{"bar":{"unit":"bar"}}}"#]).await?;
    for (id, kind, warning) in [
        ("a", "pmup", Some("there is no device type pmup: did you mean pump?")),
        ("b", "xylophone", Some("there is no device type xylophone: drover types list")),
        ("c", "pump", None),
    ] {
        let mut create = Command::new(program()?);
        create.args(["devices", "create", id, "--type", kind]).args(nodes.cli_arguments(0)?);
        let output = programs::output(&mut create).await?;
        let said = String::from_utf8(output.stderr)?;
        let is_right =
            warning.map_or_else(|| !said.contains("device type"), |it| said.contains(it));
        assert!(output.status.success() && is_right, "{kind}: {said}");
    }

    nodes.drover(0, &["assets", "put", "line", r#"{"inputs":{"pump":"c"}}"#]).await?;
    nodes.drover(0, &["assets", "put", "site", r#"{"inputs":{"lines":["line"]}}"#]).await?;
    let cycle = nodes.drover(0, &["assets", "put", "line", r#"{"inputs":{"up":"site"}}"#]).await;
    let error = cycle.expect_err("it is a cycle").to_string();
    assert!(error.contains("line would contain itself: remove it from site"), "{error}");

    nodes.drover(0, &["devices", "delete", "c"]).await?;
    let line = nodes.drover(0, &["assets", "get", "line"]).await?;
    assert!(line.contains("its member c does not exist"), "{line}");
    Ok(())
}

/// Follows "Fifty stations" in `docs/guides/assets.md`, and "An offset for each sensor" in `docs/guides/readings.md`.
#[tokio::test]
async fn stations_come_from_a_file_and_their_formulas_read_tags() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    let pump = json!({"readings": {"level": {"formula": "raw + tags.offset"}}});
    let station =
        json!({"every": "1s", "readings": {"reserve": {"formula": "tags.limit - pump.level"}}});
    nodes.drover(0, &["types", "put", "pump", &pump.to_string()]).await?;
    nodes.drover(0, &["types", "put", "station", &station.to_string()]).await?;
    let file = |name: &str, lines: &[String]| -> Result<String> {
        let path = nodes.folder().join(name);
        fs::write(&path, lines.join("\n"))?;
        Ok(path.display().to_string())
    };
    let mut pumps = vec!["id,type".to_owned()];
    pumps.extend((2..=49).map(|n| format!("pump-{n},pump")));
    nodes.drover(0, &["devices", "bulk-create", &file("pumps.csv", &pumps)?]).await?;
    let mut lines = vec!["id,label,type,parent,inputs.pump,tags.limit\nnorth,North,,,,".to_owned()];
    lines.extend((2..=50).map(|n| format!("st-{n},Station {n},station,north,pump-{n},{n}")));
    let stations = file("stations.csv", &lines)?;

    let refused = nodes.drover(0, &["import", "assets", &stations]).await;
    let error = refused.expect_err("a pump is unknown").to_string();
    assert!(error.contains("49 imported, 1 refused of 50"), "{error}");
    assert!(error.contains("line 51, st-50: inputs.pump: there is no device pump-50"), "{error}");
    let login = broker::create_device(&nodes, "pump-50", "pump").await?;
    let said = nodes.drover(0, &["import", "assets", &stations]).await?;
    assert_eq!(said.trim(), "50 imported, 0 refused of 50");
    let north = nodes.drover(0, &["assets", "get", "north", "--json"]).await?;
    let north: Value = serde_json::from_str(&north)?;
    assert_eq!(north["asset"]["inputs"]["parts"].as_array().map(Vec::len), Some(49), "{north}");
    let moved = file("moved.csv", &["id,parent\nsouth,\nst-2,south".to_owned()])?;
    nodes.drover(0, &["import", "assets", &moved]).await?;
    assert_eq!(run(&nodes, 0, "assets get st-2").await?[0]["parents"], json!(["south"]));

    nodes.drover(0, &["twins", "patch", "pump-50", "--tags", r#"{"offset":-0.5}"#]).await?;
    let mut device = Client::connect(nodes.mqtt(0), &login).await?;
    device.publish("pump-50/telemetry", r#"{"raw":3}"#).await?;
    let tree = async || nodes.drover(0, &["assets", "tree"]).await.unwrap_or_default();
    until("the reserve of st-50", tree, |tree| tree.contains("reserve=47.5")).await;
    Ok(())
}

/// Sends a level until the rule `overflow` has acted, and returns the pump's setting and the station's tags.
async fn overflows(nodes: &Nodes) -> Result<[Value; 2]> {
    let mut pump =
        Device::connect(nodes.mqtt(0), "pump", &nodes.admin(0)?.create_device("pump").await?)
            .await?;
    let twin =
        async |id: &str| anyhow::Ok(run(nodes, 0, &format!("twins get {id}")).await?.remove(0));
    let desired = async || {
        pump.send(r#"{"level":5}"#).await.ok();
        twin("pump").await.map(|it| it["properties"]["desired"]["on"].clone()).unwrap_or_default()
    };
    let desired = until("the pump is stopped", desired, |on| on == false).await;
    Ok([desired, twin("st-1").await?["tags"].take()])
}

#[tokio::test]
async fn an_export_has_the_tags_of_assets_so_another_hub_acts_the_same() -> Result<()> {
    let (first, second) = tokio::try_join!(Nodes::start(1), Nodes::start(1))?;
    for command in [
        r#"types put station {"every":"1s","readings":{"over":{"formula":"([[in]].level)-tags.top"}}}"#,
        r#"assets put st-1 {"type":"station","inputs":{"in":"pump"},"tags":{"old":1}}"#,
        r#"twins patch st-1 --tags {"top":4.50,"old":null}"#,
        r#"rules put overflow --devices deviceId='st-1' --when over>0 --to-input in --desired {"on":false} --enable"#,
    ] {
        run(&first, 0, command).await?;
    }
    let folder = first.folder().join("plant");
    let (file, folder) = (folder.join("asset/st-1.json"), folder.display());
    let kinds = "--kind device-type,asset,rule";
    run(&first, 0, &format!("export {folder} {kinds}")).await?;
    let (apply, diff) = (format!("apply -f {folder}"), format!("diff -f {folder}"));
    run(&second, 0, &apply).await?;
    run(&second, 0, &diff).await?;
    let (original, copy) = tokio::try_join!(overflows(&first), overflows(&second))?;
    assert_eq!(copy, original);

    run(&second, 0, r#"twins patch st-1 --tags {"top":9,"more":1}"#).await?;
    run(&second, 0, &diff).await.expect_err("the tags differ");
    run(&second, 0, &apply).await?;
    assert_eq!(run(&second, 0, "twins get st-1").await?[0]["tags"], original[1]);
    fs::write(file, r#"{"type":"station","inputs":{"in":"pump"}}"#)?;
    assert_eq!(run(&second, 0, &apply).await?.len(), 0, "a file without tags leaves them alone");
    Ok(())
}
