//! Tests the readings of IoT Plug and Play components.

use anyhow::Result;
use drover_tests::clients::Device;
use drover_tests::nodes::Nodes;
use drover_tests::{needs, until};

use crate::rules::{alarms, run};

#[needs("time")]
#[tokio::test]
async fn two_components_with_the_same_reading_are_two_series() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    let key = nodes.admin(0)?.create_device("oven").await?;
    let mut oven = Device::connect(nodes.mqtt(0), "oven", &key).await?;
    run(&nodes, 0, "rules put hot --when thermostat1.temperature>80 --enable").await?;
    run(&nodes, 0, "rules put busy --when busy --enable").await?;
    let ready = async || {
        oven.send(r#"{"busy":true}"#).await.ok();
        run(&nodes, 0, "alarms list").await.unwrap_or_default().len()
    };
    until("the rules have begun", ready, |open| *open == 1).await;
    for (number, temperature) in [(1, 90), (2, 10)].repeat(8) {
        let topic = format!("{}%24.sub=thermostat{number}", oven.events());
        oven.publish(&topic, format!(r#"{{"temperature":{temperature}}}"#).as_bytes()).await?;
    }
    for (table, one, other) in [("latest", 90, 10), ("readings", 720, 80)] {
        let sums = format!(
            "SELECT name, sum(value) FROM {table} WHERE name <> 'busy' GROUP BY 1 ORDER BY 1"
        );
        let sums = nodes.drover(0, &["sql", &sums, "--csv"]).await?;
        assert_eq!(
            sums.lines().skip(1).collect::<Vec<_>>().join(" "),
            format!("thermostat1.temperature,{one} thermostat2.temperature,{other}")
        );
    }
    let chart =
        run(&nodes, 0, "readings oven thermostat2.temperature --since 1h --every 1h").await?;
    assert_eq!(chart.iter().filter_map(|bucket| bucket["count"].as_u64()).sum::<u64>(), 8);
    let latest = nodes.drover(0, &["readings", "oven", "--csv"]).await?;
    assert!(latest.starts_with("name,value,time\n"), "{latest}");
    assert!(latest.contains("\nthermostat1.temperature,90,2"), "{latest}");
    let buckets =
        nodes.drover(0, &["readings", "oven", "thermostat2.temperature", "--csv"]).await?;
    assert!(buckets.starts_with("time,count,mean,least,greatest,first,last\n"), "{buckets}");
    assert!(
        buckets.contains("Z,0,,,,,\n") && buckets.contains(",10.0,10.0,10.0,10,10"),
        "{buckets}"
    );
    oven.send(r#"{"busy":false}"#).await?;
    let steps = async || alarms(&nodes, "oven").await.unwrap_or_default();
    let steps = until("both rules have decided", steps, |steps| steps.len() >= 3).await;
    assert_eq!(steps, ["raiseAlarm", "raiseAlarm", "clearAlarm"]);
    Ok(())
}
