//! Runs the recipes of `docs/guides/sql.md` on known readings, and checks their values.

use anyhow::{Result, bail};
use drover_base::clock::unix_s;
use drover_tests::clients::Device;
use drover_tests::nodes::Nodes;
use drover_tests::{needs, programs};
use serde_json::json;

const HOUR_S: u64 = 3_600;
/// Midnight in Berlin on 28 March 2020. The next day has 23 hours.
const START_S: u64 = 1_585_350_000;

async fn store_readings(nodes: &Nodes) -> Result<()> {
    let admin = nodes.admin(0)?;
    admin.create_device("meter").await?;
    let key = admin.create_device("room").await?;
    let line = |hour: u64, rest: &str| format!("{},{rest}\n", START_S + hour * HOUR_S);
    let mut table = "time,device,kwh,temperature\n".to_owned();
    for hour in 0..72 {
        // The meter restarts at zero on the third day.
        let kwh = if hour <= 60 { 500 + 10 * hour } else { 10 * (hour - 60) };
        table += &line(hour, &format!("meter,{kwh},"));
    }
    for (hour, temperature) in [(0, 10), (23, 20), (24, 60)] {
        table += &line(hour, &format!("room,,{temperature}"));
    }
    let file = nodes.folder().join("readings.csv");
    std::fs::write(&file, table)?;
    nodes.drover(0, &["import", "readings", &file.to_string_lossy()]).await?;
    let now_s = unix_s();
    let recent = [(5, 4), (3, 8)]
        .map(|(ago, value)| json!({ "ts": now_s - ago * HOUR_S, "temperature": value }));
    Device::connect(nodes.mqtt(0), "room", &key).await?.send(&json!(recent).to_string()).await
}

#[needs("time")]
#[tokio::test]
async fn the_recipes_of_the_manual_give_the_right_values() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    store_readings(&nodes).await?;
    let guide = std::fs::read_to_string(programs::checkout().join("docs/guides/sql.md"))?;
    let recipes = guide.split("\n-- ").skip(1);
    let recipes: Vec<_> = recipes.filter_map(|it| it.split_once(';')?.0.split_once('\n')).collect();
    assert_eq!(recipes.len(), 6);
    for (title, statement) in recipes {
        let answer = nodes.drover(0, &["sql", statement, "--csv"]).await?;
        // Each row without its first column, unless it has only one.
        let rows = answer.lines().skip(1).map(|row| row.split_once(',').map_or(row, |it| it.1));
        let rows: Vec<_> = rows.skip_while(|row| *row == "room,,").collect();
        let is_right = match title.split(' ').next() {
            Some("The") => rows == ["2020-03-28T23:00:00+00:00,60"],
            Some("Daily") => rows.starts_with(&["15.0", "60.0"]),
            Some("Devices") => rows == ["meter"],
            Some("Every") => rows.starts_with(&["room,4,4", "room,4,6", "room,8,8", "room,8,"]),
            Some("Energy") => rows == ["240", "230", "240"],
            Some("Monthly") => rows.starts_with(&["30"]),
            _ => bail!("add the values of this recipe: {title}"),
        };
        assert!(is_right, "{title}: {answer}");
    }
    Ok(())
}
