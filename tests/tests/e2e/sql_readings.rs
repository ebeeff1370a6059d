//! The tables of readings and alarms, with samples that arrive late, in arrays and by import.

use anyhow::{Result, ensure};
use drover_chaos::http::metric;
use drover_tests::clients::Device;
use drover_tests::nodes::Nodes;
use drover_tests::{needs, until, until_ok};
use serde_json::{Value, json};

use crate::archive::SEALED_SOON;

const HOUR_S: u64 = 3_600;
const HOURS: &str =
    "SELECT time, device, name, count, sum, min, max, first, last FROM readings_hourly";
const FROM_READINGS: &str = "SELECT time_bucket('1 hour', time), device, name, count(value), sum(value), \
    min(value), max(value), first(value, time), last(value, time) FROM readings";
const ITEMS: &str = "SELECT count(*) FROM \
    (SELECT shard, stream_offset FROM readings UNION SELECT shard, stream_offset FROM events) items";

async fn ask(nodes: &Nodes, statement: &str) -> Result<Vec<String>> {
    let answer = nodes.drover(0, &["sql", statement, "--csv"]).await?;
    Ok(answer.lines().skip(1).map(str::to_owned).collect())
}

async fn connect(nodes: &Nodes, id: &str) -> Result<Device> {
    let key = nodes.admin(0)?.create_device(id).await?;
    Device::connect(nodes.mqtt(0), id, &key).await
}

/// The start of this hour, in seconds.
async fn this_hour(nodes: &Nodes) -> Result<u64> {
    let hour = "SELECT extract(epoch FROM date_trunc('hour', now()))::bigint";
    Ok(ask(nodes, hour).await?.concat().parse()?)
}

/// A truck sends the present, and then a sample for every third hour of the twenty days before it.
async fn send_backlog(nodes: &Nodes, hour: u64, truck: &mut Device) -> Result<()> {
    truck.send(r#"{"t":-1,"door":"shut"}"#).await?;
    let sample = |step: u64| json!({ "ts": hour - step * 3 * HOUR_S + 60, "t": step, "on": step.is_multiple_of(2) });
    for steps in [81..161, 1..81] {
        truck.send(&steps.map(sample).collect::<Value>().to_string()).await?;
    }
    let mut fan = connect(nodes, "fan").await?;
    fan.send(&json!({ "ts": hour - HOUR_S, "level": "42.0" }).to_string()).await?;
    let file = nodes.folder().join("old.csv");
    std::fs::write(
        &file,
        "time,device,t\n2020-02-03T04:05:06Z,truck,7\n2020-02-03T04:35:00Z,truck,8.5\n",
    )?;
    nodes.drover(0, &["import", "readings", &file.to_string_lossy()]).await?;
    Ok(())
}

/// An oven is too hot twice, and then deleted. A van was too hot while it was away.
async fn raise_alarms(nodes: &Nodes, hour: u64) -> Result<()> {
    let mut oven = connect(nodes, "oven").await?;
    for heat in [120, 80, 130] {
        oven.send(&json!({ "heat": heat }).to_string()).await?;
    }
    let away =
        [(2, 120), (1, 80)].map(|(ago, heat)| json!({ "ts": hour - ago * HOUR_S, "heat": heat }));
    connect(nodes, "van").await?.send(&json!(away).to_string()).await?;
    let alarms = "SELECT device, rule, severity, late, cleared IS NULL, \
        CASE WHEN late THEN cleared - raised END FROM alarms ORDER BY device, cleared";
    let expected = [
        "oven,hot,high,false,false,",
        "oven,hot,high,false,true,",
        "van,hot,high,true,false,01:00:00",
    ];
    until(
        "the alarms",
        async || ask(nodes, alarms).await.ok(),
        |rows| rows.as_ref().is_some_and(|rows| *rows == expected),
    )
    .await;
    nodes.drover(0, &["devices", "delete", "oven"]).await.map(drop)
}

/// Each table is compared with a query of `readings` whose conditions cannot be pushed down.
async fn check_tables(nodes: &Nodes, hour: u64) -> Result<()> {
    let at = |hours_ago: u64| format!("to_timestamp({})", hour - hours_ago * HOUR_S);
    let newest = "SELECT DISTINCT ON (device, name) time, device, name, value, text FROM readings \
        WHERE device <> 'oven' ORDER BY device, name, time DESC";
    let mut pairs = vec![("SELECT * FROM latest".to_owned(), newest.to_owned())];
    for condition in [
        "NAME <> 'heat'".to_owned(),
        format!("TIME >= {} AND TIME < {} AND NAME IN ('on', 't')", at(400), at(100)),
        format!("TIME >= {} AND DEVICE IN ('truck', 'van')", at(3)),
        format!("TIME < {} AND DEVICE = 'truck' AND NAME = 't'", at(3)),
    ] {
        let checked =
            condition.replace("TIME", "time + interval '0'").replace("DEVICE", "lower(device)");
        let checked = checked.replace("NAME", "lower(name)");
        let readings = |condition| format!("SELECT * FROM readings WHERE {condition}");
        pairs.push((readings(&condition), readings(&checked)));
        pairs.push((
            format!("{HOURS} WHERE {condition}"),
            format!("{FROM_READINGS} WHERE {checked} GROUP BY 1, 2, 3"),
        ));
    }
    for (statement, reference) in pairs {
        let (mut actual, mut expected) =
            tokio::try_join!(ask(nodes, &statement), ask(nodes, &reference))?;
        actual.sort();
        expected.sort();
        assert!(
            !expected.is_empty() && actual == expected,
            "{statement}: {actual:?}, not {expected:?}"
        );
    }
    let (recent, earlier) = ("> now() - interval '30 minutes'", at(3));
    for (rows, count) in [
        (format!("readings WHERE name = 't' AND time < {earlier}"), "161"),
        (format!("readings WHERE name = 'on' AND received {recent} AND time < {earlier}"), "159"),
        ("readings WHERE value = 42 AND text = '42.0'".to_owned(), "1"),
        (format!("messages WHERE time {recent} AND device <> 'truck'"), "5"),
        ("messages WHERE device = 'van'".to_owned(), "1"),
        (format!("alarms WHERE raised {recent} AND cleared IS NOT NULL"), "2"),
    ] {
        assert_eq!(ask(nodes, &format!("SELECT count(*) FROM {rows}")).await?, [count], "{rows}");
    }
    Ok(())
}

async fn restart(nodes: &mut Nodes, key: &str, value: &str) -> Result<()> {
    nodes.kill(0)?;
    nodes.set(0, key, value);
    nodes.restart(0)?;
    nodes.until_ready().await;
    Ok(())
}

#[needs("time")]
#[tokio::test]
async fn late_and_imported_readings_are_found_by_their_time_and_their_hours_outlive_them()
-> Result<()> {
    let mut nodes = Nodes::start_with(1, &[("storage.segment_span", "2s")]).await?;
    nodes
        .drover(0, &["rules", "put", "hot", "--when", "heat > 100", "--alarm", "high", "--enable"])
        .await?;
    let (hour, key) = (this_hour(&nodes).await?, nodes.admin(0)?.create_device("truck").await?);
    send_backlog(&nodes, hour, &mut Device::connect(nodes.mqtt(0), "truck", &key).await?).await?;
    raise_alarms(&nodes, hour).await?;
    check_tables(&nodes, hour).await?;

    restart(&mut nodes, "storage.seal_after", "1ms").await?;
    let is_sealed = async || {
        let sealed =
            metric(&nodes.get(0, "/metrics").await?, "drover_storage_sealed_messages_total");
        let items: f64 = ask(&nodes, ITEMS).await?.concat().parse()?;
        ensure!(sealed >= Some(items), "{sealed:?} of {items}");
        Ok(())
    };
    until_ok("all items are in segments", is_sealed).await;
    // Sealing becomes durable with the next change.
    nodes.admin(0)?.create_device("spare").await?;

    // This sample is not sealed, and its hour has a rollup.
    restart(&mut nodes, "storage.seal_after", "1h").await?;
    let late = json!({ "ts": hour - 3 * HOUR_S + 1, "t": 0.5 });
    Device::connect(nodes.mqtt(0), "truck", &key).await?.send(&late.to_string()).await?;
    check_tables(&nodes, hour).await?;

    restart(&mut nodes, "retention.age", "1s").await?;
    let left = async || {
        ask(&nodes, "SELECT count(*) FROM readings WHERE name = 'on' OR time < '2021-01-01'")
            .await
            .ok()
    };
    until("the messages are gone", left, |count| {
        count.as_ref().is_some_and(|count| *count == ["0"])
    })
    .await;
    let imported = ask(&nodes, &format!("{HOURS} WHERE time < '2021-01-01'")).await?;
    assert_eq!(imported, ["2020-02-03T04:00:00+00:00,truck,t,2,15.5,7,8.5,7,8.5"]);
    assert_eq!(
        ask(&nodes, "SELECT sum(count) FROM readings_hourly WHERE name = 'on'").await?,
        ["160"]
    );
    Ok(())
}

#[needs("time")]
#[tokio::test]
async fn a_new_device_has_no_rows_and_no_back_test_of_the_former_one_with_its_id() -> Result<()> {
    let nodes = Nodes::start_with(1, &SEALED_SOON).await?;
    let (neighbour, _) = crate::isolation::neighbour(&nodes, "pump").await?;
    connect(&nodes, &neighbour).await?.send(r#"{"t":100}"#).await?;
    connect(&nodes, "pump").await?.send(r#"{"t":1}"#).await?;
    nodes.drover(0, &["devices", "delete", "pump"]).await?;
    // The back-test reads a device again if its samples are out of order.
    let now_s = drover_base::clock::unix_s();
    let mut pump = connect(&nodes, "pump").await?;
    for (age_s, t) in [(100, 10), (200, 20)] {
        pump.send(&json!({ "ts": now_s - age_s, "t": t }).to_string()).await?;
    }
    let check = async || {
        let sums = "SELECT (SELECT sum(value) FROM readings), (SELECT count(*) FROM messages), \
            (SELECT sum(value) FROM readings WHERE device = 'pump'), \
            (SELECT count(*) FROM messages WHERE device = 'pump'), (SELECT sum(sum) FROM readings_hourly)";
        assert_eq!(ask(&nodes, sums).await?, ["130,3,30,2,130"]);
        let test = ["rules", "test", "draft", "--document", r#"{"when":"t < 5"}"#, "--json"];
        let test: Value = serde_json::from_str(&nodes.drover(0, &test).await?)?;
        assert_eq!([&test["messages"], &test["alarmCount"]], [3, 0], "{test}");
        anyhow::Ok(())
    };
    check().await?;
    let items: f64 =
        ask(&nodes, "SELECT max(stream_offset) + 1 FROM messages").await?.concat().parse()?;
    let sealed = async || {
        metric(&nodes.get(0, "/metrics").await.ok()?, "drover_storage_sealed_messages_total")
    };
    until("all messages are in segments", sealed, |sealed| *sealed >= Some(items)).await;
    check().await?;
    nodes.drover(0, &["devices", "delete", "pump"]).await?;
    assert_eq!(ask(&nodes, "SELECT sum(value) FROM readings").await?, ["131"]);
    Ok(())
}
