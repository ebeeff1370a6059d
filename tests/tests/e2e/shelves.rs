//! Tests planned maintenance as the guide describes it: no contact is paged during a shelf, and a fault that remains is.

use std::net::Ipv4Addr;

use anyhow::Result;
use drover_chaos::receiver::Receiver;
use drover_tests::nodes::{Nodes, program};
use drover_tests::{programs, until};
use serde_json::{Value, json};
use tokio::process::Command;

use crate::rules::{run, send_until, trucks};

/// The station `st-2` has `truck-0`, and `truck-1` in its hall. Only `truck-0` and the station are in the north.
async fn station(nodes: &Nodes) -> Result<()> {
    for command in [
        r#"definitions put asset hall {"inputs":{"pump":"truck-1"}}"#,
        r#"definitions put asset st-2 {"inputs":{"hall":"hall","pumps":{"where":"tags.site='north'"}}}"#,
        r#"twins patch truck-0 --tags {"site":"north"}"#,
        r#"twins patch st-2 --tags {"site":"north"}"#,
        r#"definitions put rule warm {"when":"t>8","text":"Warm","desired":{"fan":true}}"#,
    ] {
        run(nodes, 0, command).await?;
    }
    Ok(())
}

/// Each open alarm as its device, its rule and its state, sorted.
async fn states(nodes: &Nodes) -> Vec<String> {
    let line = |it: &Value| format!("{} {} {}", it["deviceId"], it["rule"], it["state"]);
    let alarms = run(nodes, 0, "alarms list").await.unwrap_or_default();
    let mut lines: Vec<_> = alarms.iter().map(|it| line(it).replace('"', "")).collect();
    lines.sort();
    lines
}

#[tokio::test]
async fn no_contact_is_paged_during_maintenance_and_a_fault_that_remains_is() -> Result<()> {
    let (nodes, hook) =
        (Nodes::start(1).await?, Receiver::start(Ipv4Addr::LOCALHOST.into(), 0).await?);
    let mut trucks = trucks(&nodes, 3).await?;
    station(&nodes).await?;
    let put = "contacts put chat --type webhook --template [{{title}}] --every 1s";
    run(&nodes, 0, &format!("{put} --url {}", hook.url("chat"))).await?;
    run(&nodes, 0, "notifications put all --to chat").await?;
    let titles = async || hook.taken().into_iter().map(|it| it.event).collect::<Vec<_>>();

    // A shelf that has not begun shelves nothing.
    run(&nodes, 0, "alarms shelve truck-2 --start 2099-02-02T06:00:00Z --for 4h").await?;
    let made = run(&nodes, 0, "alarms shelve st-2 --for 4h --reason seal").await?;
    assert_eq!(made[0]["shelf"]["members"], json!(["hall", "truck-0", "truck-1"]));
    let alarms = send_until(&nodes, &mut trucks[..2], 9, 2).await?;
    assert!(alarms.iter().all(|it| it["response"] == "done"), "actions go on: {alarms:?}");
    send_until(&nodes, &mut trucks[1..2], 5, 1).await?;
    send_until(&nodes, &mut trucks[2..], 9, 2).await?;
    assert_eq!(states(&nodes).await, ["truck-0 warm shelved", "truck-2 warm new"]);
    let mut paged = vec!["[medium] truck-2: Warm"];
    until("the alarm outside the station", &titles, |all| *all == paged).await;

    // The work ends early, and then the shelf of a second visit ends by itself.
    run(&nodes, 0, "alarms shelve st-2 --for 0s").await?;
    paged.push("[medium] truck-0: Warm");
    until("the fault that remains", &titles, |all| *all == paged).await;
    let second = "alarms shelve --devices deviceId='truck-1' --rule warm";
    let made = run(&nodes, 0, &format!("{second} --for 1h")).await?;
    send_until(&nodes, &mut trucks[1..2], 9, 3).await?;
    assert_eq!(states(&nodes).await[1], "truck-1 warm shelved");
    let start = made[0]["shelf"]["start"].as_str().unwrap_or_default();
    run(&nodes, 0, &format!("{second} --start {start} --for 3s")).await?;
    paged.push("[medium] truck-1: Warm");
    until("the end of the shelf", &titles, |all| *all == paged).await;
    assert_eq!(run(&nodes, 0, "alarms shelves").await?.len(), 1);
    Ok(())
}

#[tokio::test]
async fn an_operator_shelves_only_in_its_scope_and_a_failed_action_is_shelved_too() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    let mut trucks = trucks(&nodes, 2).await?;
    station(&nodes).await?;
    let scope = "--permissions service-operate --scope tags.site='north'";
    run(&nodes, 0, &format!("policies put north {scope}")).await?;
    let key = nodes.drover(0, &["policies", "connection-string", "north"]).await?;
    let north = async |line: &str| {
        let mut command = Command::new(program()?);
        command.args(line.split(' ')).args(["--json", "--connection-string", key.trim()]);
        programs::run(command.args(nodes.endpoint_arguments(0))).await
    };
    let backwards =
        r#"{"device":"st-2","start":"2099-02-02T06:00:00Z","end":"2099-02-01T06:00:00Z"}"#;
    for (line, part) in [
        (format!("definitions put shelf back {backwards}"), "must end after it starts"),
        ("alarms shelve st-2 --for 32d".to_owned(), "at most 31 days"),
        ("alarms shelve st-2 --start 2020-02-01T06:00:00Z --for 4h".to_owned(), "in the past"),
        ("alarms shelve truck-1 --for 4h".to_owned(), "device: "),
        ("alarms shelve st-2 --for 0s".to_owned(), "no such shelf"),
    ] {
        let refusal = north(&line).await.expect_err(&line).to_string();
        assert!(refusal.contains(part), "{refusal}");
    }
    let made: Value = serde_json::from_str(&north("alarms shelve st-2 --for 4h").await?)?;
    assert_eq!(made["shelf"]["members"], json!(["truck-0"]));
    north("alarms shelve --devices * --for 4h").await?;
    run(&nodes, 0, "alarms shelve hall --start 2099-02-02T06:00:00Z --for 4h").await?;
    assert_eq!(north("alarms shelves").await?.lines().count(), 2);
    send_until(&nodes, &mut trucks, 9, 2).await?;
    assert_eq!(states(&nodes).await, ["truck-0 warm shelved", "truck-1 warm new"]);

    // A device has no inputs, so the action of this rule fails.
    let stop = r#"{"devices":"deviceId='truck-0'","when":"t>20","alarm":"none","command":"stop","toInput":"pumps"}"#;
    run(&nodes, 0, &format!("definitions put rule stop {stop}")).await?;
    send_until(&nodes, &mut trucks[..1], 21, 3).await?;
    let first = async || states(&nodes).await.into_iter().next().unwrap_or_default();
    until("the failed action", first, |it| it == "truck-0 stop:@action shelved").await;
    let tested = nodes.drover(0, &["rules", "test", "stop", "--since", "1h"]).await?;
    assert!(tested.contains("it would have acted 1 time on"), "{tested}");
    Ok(())
}
