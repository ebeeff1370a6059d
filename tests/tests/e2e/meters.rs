//! A finished day keeps its consumption when meters are moved, deleted or replaced, and a type says how its counter falls.

use std::collections::BTreeMap;

use anyhow::{Context as _, Result};
use drover_tests::nodes::{Nodes, program};
use drover_tests::programs;
use serde_json::Value;
use tokio::process::Command;

use crate::rules::run;

/// Midnight in UTC on 1 May 2020.
const START_S: usize = 1_588_291_200;
const DAY: &str = "--since 2020-05-01T00:00:00Z --until 2020-05-02T00:00:00Z";
const FUNCTION: &str =
    "consumption('kwh', 'day', 'UTC', '2020-05-01 00:00+00', '2020-05-02 00:00+00')";

/// Imports the hourly values of counters, each from its first hour on.
async fn import(nodes: &Nodes, counters: &[(&str, usize, Vec<f64>)]) -> Result<()> {
    let mut lines = vec!["time,device,kwh".to_owned()];
    for (id, first, values) in counters {
        let line = |(hour, kwh): (usize, &f64)| format!("{},{id},{kwh}", START_S + hour * 3_600);
        lines.extend((*first..).zip(values).map(line));
    }
    let file = nodes.folder().join("readings.csv");
    std::fs::write(&file, lines.join("\n") + "\n")?;
    nodes.drover(0, &["import", "readings", &file.to_string_lossy()]).await.map(drop)
}

fn counting(per_hour: u32, hours: u32) -> Vec<f64> {
    (0..=hours).map(|hour| f64::from(9_000 + hour * per_hour)).collect()
}

/// The day as `GROUP=INCREASE`, with a `?` if it is incomplete. Without a policy, the administrator asks.
async fn day(nodes: &Nodes, policy: Option<&str>, options: &str) -> Result<String> {
    let mut command = Command::new(program()?);
    command.args(format!("consumption kwh {DAY} --json {options}").split_whitespace());
    if let Some(policy) = policy {
        let login = nodes.drover(0, &["policies", "connection-string", policy]).await?;
        command.args(["--connection-string", login.trim()]).args(nodes.endpoint_arguments(0));
    } else {
        command.args(nodes.cli_arguments(0)?);
    }
    let mut groups = Vec::new();
    for line in programs::run(&mut command).await?.lines() {
        let bar: Value = serde_json::from_str(line)?;
        let (group, kwh) = bar["group"].as_str().zip(bar["increase"].as_f64()).context("a sum")?;
        groups.push(format!(
            "{group}={kwh:.0}{}",
            if bar["incompleteDevices"] == 0 { "" } else { "?" }
        ));
    }
    Ok(groups.join(" "))
}

async fn sql(nodes: &Nodes, statement: &str) -> Result<String> {
    let rows = nodes.drover(0, &["sql", statement, "--csv"]).await?;
    Ok(rows.lines().skip(1).collect::<Vec<_>>().join(" "))
}

async fn views(nodes: &Nodes) -> Result<BTreeMap<&'static str, String>> {
    let mut all = BTreeMap::new();
    for options in [
        "",
        "--by tags.site",
        "--by deviceId",
        "--by asset",
        "--asset plant --by asset",
        "--devices STARTS_WITH(deviceId,'meter')",
        "--devices status='enabled'",
    ] {
        all.insert(options, day(nodes, None, options).await?);
    }
    all.insert("scope", day(nodes, Some("north"), "").await?);
    let sites =
        format!("SELECT tags->>'site', sum(increase) FROM {FUNCTION} GROUP BY 1 ORDER BY 1");
    all.insert("sites", sql(nodes, &sites).await?);
    let hall = format!("SELECT sum(increase) FROM {FUNCTION} WHERE assets ? 'hall'");
    all.insert("hall", sql(nodes, &hall).await?);
    Ok(all)
}

#[tokio::test]
async fn a_finished_day_stays_when_meters_are_moved_replaced_and_deleted() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    for command in [
        r#"devices create meter-1 --tags {"site":"north"}"#,
        "devices create meter-2",
        r#"twins patch meter-2 --tags {"site":"south"}"#,
        "devices create em-77",
        r#"assets put hall {"inputs":{"meters":["meter-1"]}}"#,
        r#"assets put yard {"inputs":{"meters":{"where":"tags.site='south'"}}}"#,
        r#"assets put plant {"inputs":{"parts":["hall","yard"]}}"#,
        "policies put north --permissions service-read --scope tags.site='north'",
        "policies put east --permissions service-read --scope tags.site='east'",
    ] {
        run(&nodes, 0, command).await?;
    }
    import(&nodes, &[("meter-1", 0, counting(20, 24)), ("meter-2", 0, counting(10, 24))]).await?;
    let expected = [
        ("", "=720"),
        ("--by tags.site", "north=480 south=240"),
        ("--by deviceId", "meter-1=480 meter-2=240"),
        ("--by asset", "plant=720"),
        ("--asset plant --by asset", "hall=480 yard=240"),
        ("--devices STARTS_WITH(deviceId,'meter')", "=720"),
        ("--devices status='enabled'", "=720"),
        ("scope", "=480"),
        ("sites", "north,480 south,240"),
        ("hall", "480"),
    ];
    let expected = BTreeMap::from(expected.map(|(view, sums)| (view, sums.to_owned())));
    let moves = [
        r#"twins patch meter-2 --tags {"site":"east"}"#,
        r#"assets put depot {"inputs":{"parts":["yard"]}}"#,
        r#"assets put plant {"inputs":{"parts":["hall"]}} --replace"#,
        "devices replace meter-1 em-77",
    ];
    let deletions = [
        "devices delete meter-1",
        "devices delete meter-2",
        r#"devices create meter-2 --tags {"site":"east"}"#,
    ];
    for commands in [&moves[..], &deletions[..]] {
        for command in commands {
            run(&nodes, 0, command).await?;
        }
        assert_eq!(views(&nodes).await?, expected, "after {commands:?}");
        assert_eq!(day(&nodes, Some("east"), "").await?, "", "after {commands:?}");
    }
    assert_eq!(day(&nodes, None, "--devices deviceId='em-77'").await?, "=480");
    import(&nodes, &[("meter-2", 0, counting(10, 24))]).await?;
    assert_eq!(
        day(&nodes, None, "").await?,
        "=720",
        "a history that is imported again counts once"
    );
    Ok(())
}

#[tokio::test]
async fn a_move_or_a_swap_divides_its_day_and_a_type_lets_a_counter_fall_or_wrap() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    for command in [
        r#"types put solar {"readings":{"kwh":{"counter":true,"net":true}}}"#,
        r#"types put short {"readings":{"kwh":{"counter":true,"wrapsAt":65.536}}}"#,
        "devices create net --type solar",
        "devices create wraps --type short",
        r#"devices create truck --tags {"site":"a"}"#,
        r#"twins patch truck --tags {"site":"b"} --since 2020-05-01T06:00:00Z"#,
        r#"devices create old --tags {"site":"c"}"#,
        "devices create new",
    ] {
        run(&nodes, 0, command).await?;
    }
    let counters = [
        ("net", 0, vec![100.0, 85.0]),
        ("wraps", 0, vec![60.0, 62.0, 64.0, 0.464, 2.464]),
        ("truck", 0, counting(1, 24)),
        ("old", 0, counting(10, 12)),
        ("new", 12, counting(1, 12)),
    ];
    import(&nodes, &counters).await?;
    run(&nodes, 0, "devices replace old new").await?;
    let sites = day(&nodes, None, "--devices IS_DEFINED(tags.site) --by tags.site").await?;
    assert_eq!(sites, "a=6 b=18 c=132");
    let one = format!("SELECT increase FROM {FUNCTION} WHERE device = 'truck'");
    assert_eq!(sql(&nodes, &one).await?, "24");

    for (id, kwh) in [("net", "-15"), ("wraps", "8")] {
        assert_eq!(
            day(&nodes, None, &format!("--devices deviceId='{id}'")).await?,
            format!("={kwh}?")
        );
        let row = format!("SELECT increase::int, resets FROM {FUNCTION} WHERE device = '{id}'");
        assert_eq!(sql(&nodes, &row).await?, format!("{kwh},0"));
        let command = format!("readings {id} kwh {DAY}");
        let chart = nodes.drover(0, &command.split(' ').collect::<Vec<_>>()).await?;
        assert!(chart.contains(&format!("Increase: {kwh}")), "{chart}");
    }
    Ok(())
}
