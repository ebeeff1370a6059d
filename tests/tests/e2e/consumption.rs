//! Consumption in gRPC, on the command line and with the manual's SQL, across a reset, a gap and summer time.

use anyhow::{Context as _, Result};
use drover_proto::admin::{SummarizeConsumptionRequest, UpdateTwinRequest};
use drover_tests::nodes::Nodes;
use drover_tests::programs;
use prost_types::Timestamp;
use serde_json::{Value, json};

/// Midnight in Berlin on 28 March 2020. The next day has 23 hours.
const START_S: i64 = 1_585_350_000;
const QUARTER_S: i64 = 900;
const QUARTERS: i64 = 71 * 4;

/// Each meter counts 1 in a quarter of an hour. `a` restarts within an hour of the second day, and `c` is silent on that day.
async fn store_readings(nodes: &Nodes) -> Result<()> {
    let (mut admin, mut lines) = (nodes.admin(0)?, vec!["time,device,kwh".to_owned()]);
    for (id, site) in [("a", "north"), ("b", "north"), ("c", "south")] {
        admin.create_device(id).await?;
        let (device_id, tags) = (id.to_owned(), json!({ "site": site }).to_string());
        let request = UpdateTwinRequest { device_id, tags, ..UpdateTwinRequest::default() };
        admin.twins.patch_twin(request).await?;
        for quarter in (0..=QUARTERS).filter(|it| id != "c" || !(96..188).contains(it)) {
            let kwh = if id == "a" && quarter > 121 { quarter - 121 } else { 500 + quarter };
            lines.push(format!("{},{id},{kwh}", START_S + quarter * QUARTER_S));
        }
    }
    let file = nodes.folder().join("readings.csv");
    std::fs::write(&file, lines.join("\n") + "\n")?;
    nodes.drover(0, &["import", "readings", &file.to_string_lossy()]).await?;
    Ok(())
}

#[tokio::test]
async fn grpc_the_command_line_and_sql_agree_and_days_add_up_to_the_month() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    store_readings(&nodes).await?;
    let mut client = nodes.admin(0)?.readings.clone();
    let request = |per: &str, zone: &str, by: &str| SummarizeConsumptionRequest {
        devices: String::new(),
        name: "kwh".to_owned(),
        from: Some(Timestamp { seconds: START_S, nanos: 0 }),
        until: Some(Timestamp { seconds: START_S + QUARTERS * QUARTER_S, nanos: 0 }),
        per: per.to_owned(),
        zone: zone.to_owned(),
        by: by.to_owned(),
        asset: String::new(),
    };
    let days = request("day", "Europe/Berlin", "tags.site");
    let sites = client.summarize_consumption(days).await?.into_inner().groups;
    let bars = (0..3).flat_map(|day| sites.iter().map(move |site| &site.bars[day]));
    let (days, incomplete): (Vec<_>, Vec<_>) =
        bars.map(|bar| (bar.increase, bar.incomplete_devices)).unzip();
    assert_eq!(days, [Some(192.0), Some(188.0), Some(184.0), None, Some(192.0), Some(96.0)]);
    assert_eq!((incomplete, sites[0].bars[1].resets), (vec![0, 1, 0, 1, 0, 0], 1));
    for zone in ["Europe/Berlin", "Asia/Kolkata"] {
        for per in ["hour", "day", "month"] {
            let all = client.summarize_consumption(request(per, zone, "")).await?.into_inner();
            let sum: f64 = all.groups[0].bars.iter().filter_map(|bar| bar.increase).sum();
            assert_eq!(sum.to_string(), "852", "{per} in {zone}");
        }
    }

    let command = "consumption kwh --by tags.site --zone Europe/Berlin --json \
        --since 2020-03-27T23:00:00Z --until 2020-03-30T22:00:00Z";
    let printed = nodes.drover(0, &command.split(' ').collect::<Vec<_>>()).await?;
    let increase = |line: &str| serde_json::from_str::<Value>(line).ok()?["increase"].as_f64();
    assert_eq!(printed.lines().map(increase).collect::<Vec<_>>(), days);

    let guide = std::fs::read_to_string(programs::checkout().join("docs/guides/consumption.md"))?;
    let recipe = guide.split_once("```sql\n").and_then(|(_, rest)| rest.split_once(';'));
    let period = "'2020-03-27 23:00+00', '2020-03-30 22:00+00'";
    let recipe = recipe.context("a recipe")?.0.replace("now() - interval '30 days', now()", period);
    let rows = nodes.drover(0, &["sql", &recipe, "--csv"]).await?;
    let sums = rows.lines().skip(1).map(|row| row.rsplit(',').next()?.parse::<f64>().ok());
    assert_eq!(sums.collect::<Vec<_>>(), days);
    let hours = format!(
        "SELECT sum(increase), sum(resets) FROM consumption('kwh', 'hour', 'Asia/Kolkata', {period}) \
         WHERE device = 'a'"
    );
    assert_eq!(nodes.drover(0, &["sql", &hours, "--csv"]).await?.lines().last(), Some("284,1"));
    let weeks = "SELECT * FROM consumption('kwh', 'week', 'UTC', now() - interval '7 days', now())";
    let error = nodes.drover(0, &["sql", weeks]).await.expect_err("no weeks").to_string();
    assert!(error.contains("use hour, day or month"), "{error}");
    Ok(())
}
