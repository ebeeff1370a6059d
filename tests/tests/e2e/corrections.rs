//! Wrong values and what people do about them: ranges, steps, counters, and corrections on the command line.

use anyhow::{Context as _, Result};
use drover_base::clock::unix_s;
use drover_chaos::http::metric;
use drover_core::documents::iso_time;
use drover_core::ids::LogTime;
use drover_tests::clients::{Device, HOST};
use drover_tests::nodes::{Nodes, program};
use drover_tests::{needs, programs, until, until_ok};
use serde_json::{Value, json};

use crate::archive::SEALED_SOON;

/// A hub with the device `pump`, and a day that has ended.
struct Site {
    nodes: Nodes,
    pump: Device,
    key: String,
    midnight_s: u64,
    /// The node that commands go to.
    asked: usize,
}

impl Site {
    async fn open(nodes: Nodes) -> Result<Self> {
        let key = nodes.admin(0)?.create_device("pump").await?;
        let pump = Device::connect(nodes.mqtt(0), "pump", &key).await?;
        Ok(Self { nodes, pump, key, midnight_s: (unix_s() / 86_400 - 2) * 86_400, asked: 0 })
    }

    /// In the words, `@90` is the time 90 minutes after the midnight.
    async fn run(&self, command: &str) -> Result<String> {
        let word = |word: &str| match word.strip_prefix('@') {
            Some(minute) => {
                let seconds = self.midnight_s + minute.parse::<u64>()? * 60;
                Ok(iso_time(LogTime::new(seconds * 1_000)))
            }
            None => anyhow::Ok(word.to_owned()),
        };
        let words = command.split(' ').map(word).collect::<Result<Vec<_>>>()?;
        self.nodes.drover(self.asked, &words.iter().map(String::as_str).collect::<Vec<_>>()).await
    }

    /// One member of each line that a command prints.
    async fn column(&self, command: &str, key: &str) -> Result<Vec<Value>> {
        let printed = self.run(&format!("{command} --json")).await?;
        printed.lines().map(|line| Ok(serde_json::from_str::<Value>(line)?[key].take())).collect()
    }

    async fn sql(&self, statement: &str) -> Result<String> {
        let rows = self.nodes.drover(self.asked, &["sql", statement, "--csv"]).await?;
        Ok(rows.lines().skip(1).collect::<Vec<_>>().join(" "))
    }

    async fn describe(&self, readings: Value) -> Result<()> {
        let kind = json!({ "readings": readings });
        self.run(&format!("definitions put device-type pump {kind}")).await?;
        self.run(r#"twins patch pump --tags {"deviceType":"pump","customer":1}"#).await.map(drop)
    }

    /// Sends a message for each minute after the midnight. Each also has the reading `other`.
    async fn send(&mut self, name: &str, values: &[(u64, f64)]) -> Result<()> {
        for (minute, value) in values {
            let sample = json!({ "ts": self.midnight_s + minute * 60, name: value, "other": 1 });
            self.pump.send(&sample.to_string()).await?;
        }
        Ok(())
    }

    async fn until_sealed(&self) -> Result<()> {
        let end = self.sql("SELECT max(stream_offset) + 1 FROM readings").await?.parse::<f64>()?;
        let sealed = async || {
            let metrics = self.nodes.get(self.asked, "/metrics").await.ok()?;
            metric(&metrics, "drover_storage_sealed_messages_total")
        };
        until("the messages are in segments", sealed, |sealed| *sealed >= Some(end)).await;
        Ok(())
    }

    /// Every reader must have exactly these values of `t`, which are in the order of time.
    async fn check(&self, values: &[f64]) -> Result<()> {
        let (count, sum) = (values.len(), values.iter().sum::<f64>());
        let least = values.iter().copied().fold(f64::MAX, f64::min);
        let singles = "SELECT count(*), sum(value), min(value) FROM readings WHERE name = 't'";
        let hours = "SELECT sum(count), sum(sum), min(min) FROM readings_hourly WHERE name = 't'";
        let scoped = self.run("policies get customer --json").await?;
        let scoped = serde_json::from_str::<Value>(&scoped)?["primaryKey"].take();
        for statement in [singles, hours] {
            for statement in [statement.to_owned(), format!("{statement} AND device = 'pump'")] {
                assert_eq!(
                    self.sql(&statement).await?,
                    format!("{count},{sum},{least}"),
                    "{statement}"
                );
                let rows =
                    self.sql_as_customer(scoped.as_str().context("a key")?, &statement).await?;
                assert_eq!(rows, format!("{count},{sum},{least}"), "in a scope: {statement}");
            }
        }
        for every in ["7m", "1h", "1d"] {
            let chart = format!("readings pump t --since @0 --until @1440 --every {every}");
            let found = self.column(&chart, "least").await?;
            let found = found.iter().filter_map(Value::as_f64).fold(f64::MAX, f64::min);
            assert_eq!(found.to_string(), least.to_string(), "by {every}");
        }
        let latest = self.sql("SELECT value FROM latest WHERE name = 't'").await?;
        assert_eq!(latest, values[count - 1].to_string());
        assert_eq!(self.sql("SELECT count(*) FROM readings WHERE name = 'other'").await?, "6");
        let test = r#"rules test draft --since 4d --document {"when":"t<0"}"#;
        let alarms = self.column(test, "alarmCount").await?;
        assert_eq!(alarms[0].as_u64().is_some_and(|it| it > 0), least < 0.0, "{alarms:?}");
        Ok(())
    }

    async fn sql_as_customer(&self, key: &str, statement: &str) -> Result<String> {
        let login = format!("HostName={HOST};SharedAccessKeyName=customer;SharedAccessKey={key}");
        let mut command = tokio::process::Command::new(program()?);
        command.args(["sql", statement, "--csv", "--connection-string", &login]);
        let rows = programs::run(command.args(self.nodes.endpoint_arguments(self.asked))).await?;
        Ok(rows.lines().skip(1).collect::<Vec<_>>().join(" "))
    }
}

async fn correct(nodes: Nodes, is_sealed: bool) -> Result<Site> {
    let mut site = Site::open(nodes).await?;
    site.describe(json!({})).await?;
    site.run("policies put customer --permissions service-read --scope tags.customer=1").await?;
    site.send("t", &[(10, 4.0), (20, -127.0), (30, 5.0), (70, 50.0), (200, 900.0)]).await?;
    if is_sealed {
        site.until_sealed().await?;
    }
    let delete = "readings delete pump t --since @15 --until @1440 --below -40 --above 85";
    let printed = site.run(delete).await?;
    assert!(printed.starts_with("Deleted 2 readings (correction "), "{printed}");
    assert_eq!(site.run(delete).await?, "No reading matches.\n");
    // A later arrival is not hidden.
    site.send("t", &[(25, 99.0)]).await?;
    site.check(&[4.0, 99.0, 5.0, 50.0]).await?;
    assert!(site.run("readings set pump t 5.5 --at @70").await?.starts_with("Replaced 1 reading"));
    site.check(&[4.0, 99.0, 5.0, 5.5]).await?;
    let numbers = site.column("readings corrections pump", "number").await?;
    site.run(&format!("readings undo pump {}", numbers[0])).await?;
    site.check(&[4.0, -127.0, 99.0, 5.0, 5.5, 900.0]).await?;
    site.run(&format!("readings undo pump {}", numbers[1])).await?;
    site.run("readings delete pump t --since @20 --until @21").await?;
    site.check(&[4.0, 99.0, 5.0, 50.0, 900.0]).await?;
    let audit = "SELECT action FROM audit WHERE action LIKE 'readings.%' ORDER BY time";
    let actions = ["delete", "set", "undo", "undo", "delete"].map(|it| format!("readings.{it}"));
    assert_eq!(site.sql(audit).await?, actions.join(" "));
    assert_eq!(site.sql("SELECT count(*) FROM messages WHERE body LIKE '%-127%'").await?, "1");
    Ok(site)
}

#[needs("time")]
#[tokio::test]
async fn all_readers_agree_after_each_correction_and_a_rename_keeps_booleans() -> Result<()> {
    let mut site = correct(Nodes::start(1).await?, false).await?;
    // On a busy machine, the checks outlast the keep-alive time.
    site.pump = Device::connect(site.nodes.mqtt(0), "pump", &site.key).await?;
    site.pump.send(&json!({ "ts": site.midnight_s, "on": true }).to_string()).await?;
    site.run("readings rename pump on state.on --since 70d").await?;
    assert_eq!(site.column("readings pump", "name").await?, ["other", "state.on", "t"]);
    assert_eq!(site.column("readings pump", "value").await?[1], true);
    Ok(())
}

#[needs("time")]
#[tokio::test]
async fn corrections_of_sealed_readings_outlast_the_loss_of_each_node() -> Result<()> {
    let mut site = correct(Nodes::start_with(3, &SEALED_SOON).await?, true).await?;
    for lost in 0..3 {
        site.nodes.kill(lost)?;
        site.asked = (lost + 1) % 3;
        until_ok("a new leader", async || site.run("readings corrections pump").await).await;
        site.check(&[4.0, 99.0, 5.0, 50.0, 900.0]).await?;
        site.nodes.restart(lost)?;
        site.nodes.until_ready().await;
    }
    Ok(())
}

#[tokio::test]
async fn a_value_outside_its_range_is_no_reading_but_raises_an_alarm() -> Result<()> {
    let mut site = Site::open(Nodes::start(1).await?).await?;
    site.run(r#"definitions put device-type pump {"readings":{"t":{"minimum":-40}}}"#).await?;
    site.run("rules put cold --when t<-100 --enable").await?;
    // The node now remembers that the device has no type.
    site.pump.send(r#"{"t":-50}"#).await?;
    site.describe(json!({ "t": { "minimum": -40 } })).await?;
    for body in [r#"{"t":4}"#, r#"{"t":-127,"h":1}"#] {
        site.pump.send(body).await?;
    }
    let rows = "SELECT name, value FROM readings ORDER BY stream_offset";
    assert_eq!(site.sql(rows).await?, "t,-50 t,4 h,1");
    let alarms = async || site.sql("SELECT rule FROM alarms").await.ok();
    until("the alarm", alarms, |rows| rows.as_deref() == Some("cold")).await;
    let problems = site.run("messages trace --device pump").await?;
    assert!(problems.contains("t was below the minimum -40"), "{problems}");
    let refusal = site.run("readings set pump t -41 --at @5").await.expect_err("too low");
    assert!(refusal.to_string().contains("outside the range"), "{refusal}");
    Ok(())
}

#[tokio::test]
async fn ranges_and_corrections_take_results_along_and_tell_every_reader_why() -> Result<()> {
    let mut site = Site::open(Nodes::start_with(1, &SEALED_SOON).await?).await?;
    let never = json!({ "f": { "formula": "t+$twin.properties.desired.offset" } });
    let refusal = site.describe(never).await.expect_err("it has no value").to_string();
    assert!(refusal.contains("readings.f.formula"), "{refusal}");
    site.describe(json!({
        "t": { "minimum": -40, "maximum": 25 },
        "f": { "formula": "t+$twin.tags.customer" },
        "g": { "formula": "f*2" },
        "h": { "formula": "other" },
    }))
    .await?;
    site.run("policies put customer --permissions service-read --scope tags.customer=1").await?;
    let key = site.column("policies get customer", "primaryKey").await?.remove(0);
    site.run("rules put warm --when f>30 --enable").await?;
    site.send("t", &[(10, 4.0), (20, -127.0), (70, 31.0), (130, 20.0), (140, 5.0), (190, 6.0)])
        .await?;
    let alarms = async || site.sql("SELECT rule FROM alarms").await.ok();
    until("rules see the result", alarms, |rows| rows.as_deref() == Some("warm")).await;

    let check = async |sums: &str, third: Option<&str>| {
        let key = key.as_str().context("a key")?;
        let reasons =
            [Some("t was below the minimum -40"), Some("t was above the maximum 25"), third, None];
        for (table, column) in [("readings", "value"), ("readings_hourly", "sum")] {
            let all = format!(
                "SELECT name, sum({column}) FROM {table} WHERE name < 'o' GROUP BY 1 ORDER BY 1"
            );
            assert_eq!(site.sql_as_customer(key, &all).await?, sums, "{table}");
        }
        for name in ["t", "g"] {
            let hours = format!(
                "SELECT complete::int, coalesce(reason, 'none') FROM readings_hourly WHERE name = '{name}' ORDER BY time"
            );
            let rows = reasons.map(|it| it.map_or("1,none".to_owned(), |it| format!("0,{it}")));
            assert_eq!(site.sql_as_customer(key, &hours).await?, rows.join(" "));
            let chart = format!("readings pump {name} --since @0 --until @240 --every");
            assert_eq!(
                site.column(&format!("{chart} 1h"), "reason").await?,
                reasons.map(|it| json!(it))
            );
            let short = site.column(&format!("{chart} 10m"), "incomplete").await?;
            let marked: Vec<_> = (0..short.len()).filter(|it| short[*it] == true).collect();
            assert_eq!(marked, [2, 7, 13][..2 + usize::from(third.is_some())]);
        }
        anyhow::Ok(())
    };
    check("f,39 g,78 h,6", None).await?;
    site.until_sealed().await?;
    let printed = site
        .run("readings delete pump t --since @0 --until @240 --above 10 --reason thawed")
        .await?;
    assert!(printed.ends_with("Also deleted their results: f, g.\n"), "{printed}");
    check("f,18 g,36 h,6", Some("t was deleted: thawed")).await?;
    let number = site.column("readings corrections pump", "number").await?.remove(0);
    site.run(&format!("readings undo pump {number}")).await?;
    check("f,39 g,78 h,6", None).await?;
    site.run("readings set pump t 4 --at @130").await?;
    check("f,18 g,36 h,6", Some("t was replaced")).await?;
    // It brings no result back that was out of range.
    site.run("readings delete pump t --since @0 --until @240 --keep-results").await?;
    assert_eq!(site.sql("SELECT sum(value) FROM readings WHERE name = 'f'").await?, "18");
    Ok(())
}

#[tokio::test]
async fn a_deletion_leaves_a_marked_gap_in_the_assets_above_until_it_is_undone() -> Result<()> {
    let mut site = Site::open(Nodes::start(1).await?).await?;
    site.send("t", &[(60, 4.0), (120, 900.0), (180, 6.0)]).await?;
    let kind =
        json!({"every": "1h", "staleAfter": "30m", "readings": {"t": {"formula": "AVG(m.t)"}}});
    site.run(&format!("types put mean {kind}")).await?;
    let sums = "SELECT device, sum(value) FROM readings WHERE name = 't' GROUP BY 1 ORDER BY 1";
    for (name, member) in [("room", "pump"), ("site", "room")] {
        let asset = json!({"type": "mean", "since": "4d", "inputs": {"m": [member]}});
        site.run(&format!("assets put {name} {asset}")).await?;
        let found = async || site.sql(sums).await.unwrap_or_default();
        until("its past", found, |rows| rows.contains(&format!("{name},910"))).await;
    }
    let printed =
        site.run("readings delete pump t --since @0 --until @240 --above 85 --reason wire").await?;
    assert!(printed.ends_with("Also deleted the results of assets: room, site.\n"), "{printed}");
    assert_eq!(site.sql(sums).await?, "pump,10 room,10 site,10");
    let marked = "SELECT reason FROM readings_hourly WHERE device = 'site' AND NOT complete";
    assert_eq!(site.sql(marked).await?, "t was deleted: a member's t was deleted: wire");
    let number = site.column("readings corrections pump", "number").await?.remove(0);
    site.run(&format!("readings undo pump {number}")).await?;
    assert_eq!(site.sql(sums).await?, "pump,910 room,910 site,910");
    assert_eq!(site.sql(marked).await?, "");
    Ok(())
}

#[tokio::test]
async fn the_recipe_for_run_hours_holds_a_state_until_the_next_or_for_its_step() -> Result<()> {
    let mut site = Site::open(Nodes::start(1).await?).await?;
    site.send("running", &[(22 * 60, 1.0), (28 * 60, 0.0)]).await?;
    let guide = std::fs::read_to_string(programs::checkout().join("docs/guides/dashboards.md"))?;
    let section = guide.split("### SQL charts").nth(1).context("the section")?;
    let recipe =
        section.split("```").nth(1).and_then(|it| it.strip_prefix("sql")).context("a recipe")?;
    site.nodes.drover(0, &["statements", "put", "hours", recipe]).await?;
    let hours = async |from: &str| {
        let run =
            format!("sql --saved hours --parameter {from} --parameter @2880 --parameter pump");
        site.column(&run, "hours").await
    };
    assert_eq!(hours("@0").await?, [2, 4]);
    assert_eq!(hours("@1440").await?, [4]);
    site.describe(json!({ "running": { "step": "3h" } })).await?;
    assert_eq!(hours("@0").await?, [2, 1]);
    Ok(())
}

#[tokio::test]
async fn a_step_reading_has_a_mean_by_time_and_a_counter_skips_its_spike() -> Result<()> {
    let mut site = Site::open(Nodes::start_with(1, &SEALED_SOON).await?).await?;
    // The last one arrives late, so its hour has no area.
    let watts =
        [(5, 0.0), (70, 2_000.0), (73, 2_000.0), (76, 0.0), (180, 0.0), (230, 0.0), (200, 60.0)];
    site.send("w", &watts).await?;
    let kwh = (0..=24).map(|hour: u32| {
        (u64::from(hour) * 60, if hour / 2 == 1 { 65_535.0 } else { f64::from(1_000 + hour * 10) })
    });
    site.send("kwh", &kwh.collect::<Vec<_>>()).await?;
    site.describe(json!({ "w": { "step": "2h" }, "kwh": { "counter": true } })).await?;
    for _ in 0..2 {
        let means =
            site.column("readings pump w --since @60 --until @420 --every 1h", "mean").await?;
        let means: Vec<_> = means.iter().map(Value::as_f64).collect();
        assert_eq!(means, [Some(200.0), Some(0.0), Some(30.0), Some(0.0), Some(0.0), None]);
        let day = "--since @0 --until @1440";
        assert_eq!(site.column(&format!("consumption kwh {day}"), "increase").await?, [240.0]);
        let chart = site.run(&format!("readings pump kwh {day}")).await?;
        assert!(chart.ends_with("Increase: 240 (incomplete)\n"), "{chart}");
        site.until_sealed().await?;
    }
    Ok(())
}
