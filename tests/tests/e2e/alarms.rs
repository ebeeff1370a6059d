//! Tests the life of alarms: escalation, and one alarm for a common cause.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use anyhow::Result;
use drover_chaos::receiver::Receiver;
use drover_tests::nodes::Nodes;
use drover_tests::{needs, until, until_ok};

use crate::rules::{alarms, run, send_until, trucks};

const SILENT: &str =
    "rules put silent --when missing(t,'1s') --enable --group-by tags.site --group-wait";

/// Pumps at one site that send nothing, and the rule [`SILENT`] with the rest of its arguments.
pub(crate) async fn silent_site(nodes: &Nodes, pumps: usize, rest: &str) -> Result<()> {
    for number in 0..pumps {
        nodes.admin(0)?.create_device(&format!("pump-{number}")).await?;
        run(nodes, 0, &format!(r#"twins patch pump-{number} --tags {{"site":"north"}}"#)).await?;
    }
    run(nodes, 0, &format!("{SILENT} {rest}")).await?;
    // Each pump is found eleven seconds after its creation.
    let is_pump = |id: &str| id.starts_with("pump-");
    let found = async || {
        let held = run(nodes, 0, "alarms list --suppressed").await.unwrap_or_default();
        held.iter().filter(|alarm| alarm["deviceId"].as_str().is_some_and(is_pump)).count()
    };
    until("an alarm for each pump", found, |found| *found == pumps).await;
    Ok(())
}

/// Waits until the open alarms are these, each as its device, severity and text.
async fn until_open(nodes: &Nodes, expected: &[&str]) {
    let open = async || {
        let open = run(nodes, 0, "alarms list").await.ok()?.into_iter().map(|alarm| {
            let cells =
                ["deviceId", "severity", "text"].map(|key| alarm[key].as_str().unwrap_or_default());
            cells.join(" ").trim().to_owned()
        });
        Some(open.collect::<Vec<_>>())
    };
    until(&expected.join(", "), open, |open| open.as_ref().is_some_and(|open| open == expected))
        .await;
}

#[tokio::test]
async fn an_alarm_is_escalated_by_time_and_deescalated_by_a_reading_or_a_person() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    let mut truck = trucks(&nodes, 1).await?;
    run(&nodes, 0, "rules put warm --when t>8 --until t<6 --escalate 1s=critical --enable").await?;
    send_until(&nodes, &mut truck, 9, 1).await?;
    until_open(&nodes, &["truck-0 critical"]).await;
    send_until(&nodes, &mut truck, 7, 1).await?;
    until_open(&nodes, &["truck-0 medium"]).await;
    until_ok("it is escalated again", async || {
        send_until(&nodes, &mut truck, 9, 1).await?;
        run(&nodes, 0, "alarms deescalate truck-0 warm --by ann").await
    })
    .await;
    until_open(&nodes, &["truck-0 medium"]).await;
    let steps = alarms(&nodes, "truck-0").await?.join(" ").replace("Alarm", "");
    assert_eq!(steps, "raise escalate deescalate escalate deescalate");
    Ok(())
}

#[needs("time")]
#[tokio::test]
async fn a_site_that_is_down_is_one_alarm_also_when_each_node_is_killed() -> Result<()> {
    let mut nodes = Nodes::start(3).await?;
    let pager = Receiver::start(Ipv4Addr::LOCALHOST.into(), 0).await?;
    let route = "routes put pager --source alarms --condition opType='raiseAlarm' --to";
    run(&nodes, 0, &format!("{route} {}", pager.url(""))).await?;
    silent_site(&nodes, 8, "1h").await?;
    until_open(&nodes, &["@site=north medium 8 devices"]).await;
    assert_eq!(run(&nodes, 1, "alarms list --suppressed").await?.len(), 9);
    run(&nodes, 2, "alarms ack @site=north silent --by ann").await?;
    for node in 0..3 {
        run(&nodes, 0, &format!("devices disable pump-{node}")).await?;
        nodes.kill(node)?;
        nodes.restart(node)?;
        nodes.until_ready().await;
        until_open(&nodes, &[&format!("@site=north medium {} devices", 7 - node)]).await;
    }
    let seen = run(&nodes, 0, "alarms list @site=north").await?[0]["acknowledged"].clone();
    assert_eq!(seen["by"], "iothubowner (ann)");
    for number in 3..7 {
        let disable = format!("devices disable pump-{number}");
        until_ok("a leader", async || run(&nodes, 0, &disable).await).await;
    }
    let held = async || run(&nodes, 0, "alarms list --suppressed").await.unwrap_or_default();
    until("only the last pump is left", held, |held| held.len() == 1).await;
    run(&nodes, 0, &format!("{SILENT} 1s")).await?;
    until_open(&nodes, &["pump-7 medium"]).await;

    let then = format!("alarms list --at {}", seen["time"].as_str().unwrap_or_default());
    let then = run(&nodes, 0, &then).await?;
    assert!(then.len() == 1 && then[0]["deviceCount"] == 8, "{then:?}");
    let mut steps = alarms(&nodes, "@site=north").await?;
    steps.retain(|step| step != "updateAlarm");
    assert_eq!(steps, ["raiseAlarm", "acknowledgeAlarm", "clearAlarm"]);
    assert_eq!(alarms(&nodes, "pump-7").await?, ["suppressAlarm", "raiseAlarm"]);
    let paged = async || {
        let events = pager.taken().into_iter().map(|taken| taken.event);
        events.map(|event| format!("{} {}", event["subject"], event["id"])).collect::<BTreeSet<_>>()
    };
    let paged = Vec::from_iter(until("two pages", paged, |paged| paged.len() == 2).await);
    assert!(paged[0].contains("north") && paged[1].contains("pump-7"), "{paged:?}");
    Ok(())
}
