//! Tests that routes and scopes judge the past by the tags of that time.

use std::net::Ipv4Addr;

use anyhow::{Context as _, Result};
use drover_chaos::receiver::Receiver;
use drover_tests::clients::Device;
use drover_tests::nodes::{Nodes, program};
use drover_tests::{programs, until};

/// Runs the command line with these words, none of which has a space.
async fn run(nodes: &Nodes, line: &str) -> Result<String> {
    nodes.drover(0, &line.split(' ').collect::<Vec<_>>()).await
}

async fn give(nodes: &Nodes, device: &str, customer: &str) -> Result<()> {
    run(nodes, &format!(r#"twins patch {device} --tags {{"customer":"{customer}"}}"#))
        .await
        .map(drop)
}

#[tokio::test]
async fn routes_that_are_behind_send_each_customer_its_own_messages() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    let receiver = Receiver::start(Ipv4Addr::LOCALHOST.into(), 0).await?;
    for name in ["a", "b"] {
        let (to, only) = (receiver.url(name), format!("tags.customer='{name}'"));
        let options =
            format!("--to {to} --condition {only} --enrich of=tags.customer --from-beginning");
        run(&nodes, &format!("routes put {name} {options}")).await?;
        run(&nodes, &format!("routes disable {name}")).await?;
    }
    let mut devices = Vec::new();
    for (id, body) in [("truck", "1"), ("leased", "2"), ("sold", "3")] {
        let key = nodes.admin(0)?.create_device(id).await?;
        give(&nodes, id, "a").await?;
        let mut device = Device::connect(nodes.mqtt(0), id, &key).await?;
        device.send(body).await?;
        devices.push(device);
    }
    give(&nodes, "truck", "b").await?;
    devices[0].send("4").await?;
    run(&nodes, r#"twins set-history-cutoff leased --tags {"customer":"b"}"#).await?;
    run(&nodes, "devices delete sold").await?;
    for name in ["a", "b"] {
        run(&nodes, &format!("routes enable {name}")).await?;
    }
    let arrived = async || {
        let taken = receiver.taken().into_iter().map(|it| {
            let data = &it.event["data"];
            format!(
                "{} {} {}",
                it.path,
                data["body"],
                data["properties"]["of"].as_str().unwrap_or_default()
            )
        });
        taken.collect::<std::collections::BTreeSet<_>>()
    };
    let arrived = until("four messages arrive", arrived, |all| all.len() >= 4).await;
    assert_eq!(Vec::from_iter(arrived), ["a 1 a", "a 2 a", "a 3 a", "b 4 b"]);
    Ok(())
}

#[tokio::test]
async fn the_next_customer_reads_from_the_change_of_the_tag_on() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    run(&nodes, "policies put b --permissions service-read --scope tags.customer='b'").await?;
    let login = run(&nodes, "policies connection-string b").await?;
    let seen = async |select: &str| -> Result<String> {
        let mut command = tokio::process::Command::new(program()?);
        command.args(["sql", select, "--csv", "--connection-string", login.trim()]);
        let rows = programs::run(command.args(nodes.endpoint_arguments(0))).await?;
        rows.lines().nth(1).map(str::to_owned).context("no row")
    };
    let sums = async || -> Result<[String; 2]> {
        let raw = seen("SELECT CAST(sum(value) AS BIGINT) FROM readings").await?;
        Ok([raw, seen("SELECT CAST(sum(count) AS BIGINT) FROM readings_hourly").await?])
    };
    for (id, first) in [("truck", Some("a")), ("spare", None)] {
        let key = nodes.admin(0)?.create_device(id).await?;
        let mut device = Device::connect(nodes.mqtt(0), id, &key).await?;
        if let Some(first) = first {
            give(&nodes, id, first).await?;
        }
        device.send(if first.is_some() { r#"{"t":1000}"# } else { r#"{"t":10}"# }).await?;
        give(&nodes, id, "b").await?;
        device.send(r#"{"t":1}"#).await?;
    }
    assert_eq!(sums().await?, ["12", "3"], "a first value covers the past");
    run(&nodes, r#"twins patch truck --tags {"customer":"b"} --since 1d"#).await?;
    assert_eq!(sums().await?, ["1012", "4"], "so does a correction");
    Ok(())
}
