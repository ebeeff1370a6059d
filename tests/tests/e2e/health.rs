//! Tests the hub's alarms about itself, its heartbeat, and nodes with full disks.

use std::net::Ipv4Addr;

use anyhow::Result;
use drover_chaos::receiver::Receiver;
use drover_tests::clients::Device;
use drover_tests::nodes::{Layout, Nodes};
use drover_tests::{needs, until, until_ok};

use crate::rules::{run, trucks};

/// Other tests run without the hub's alarms.
pub(crate) const ALARMS: (&str, &str) = ("monitoring.alarm_delay", "2s");
const ONE_GROUP: Layout = Layout { shards: 2, groups: 1 };

async fn receiver() -> Result<Receiver> {
    Receiver::start(Ipv4Addr::LOCALHOST.into(), 0).await
}

/// A contact that gets the title of each alarm of the hub.
async fn pager(nodes: &Nodes) -> Result<Receiver> {
    let pager = receiver().await?;
    let template = "[{%for(it)in(alarms)%}{{it.title}},{%endfor%}null]";
    let put = format!("contacts put pager --type webhook --every 1s --url {}", pager.url(""));
    run(nodes, 0, &format!("{put} --template {template}")).await?;
    run(nodes, 0, "notifications put hub --to pager --rule @hub").await?;
    Ok(pager)
}

fn pages(pager: &Receiver) -> Vec<String> {
    pager.taken().iter().filter_map(|it| Some(it.event.as_str()?.to_owned())).collect()
}

async fn until_paged(pager: &Receiver, title: &str) {
    until(title, async || pages(pager), |all| all.iter().any(|it| it == title)).await;
}

/// Waits until the first node lists this alarm of the hub as open, or does not.
pub(crate) async fn until_alarm(nodes: &Nodes, name: &str, is_open: bool) {
    let list = async || run(nodes, 0, "alarms list").await.ok();
    until(name, list, |all| {
        all.as_ref().is_some_and(|all| all.iter().any(|it| it["rule"] == name) == is_open)
    })
    .await;
}

fn set_reserve(nodes: &mut Nodes, node: usize, reserve: &str) -> Result<()> {
    nodes.stop(node)?;
    nodes.set(node, "storage.reserve", reserve);
    nodes.restart(node)
}

#[tokio::test]
async fn a_single_node_pages_for_a_stuck_route_and_for_its_full_disk() -> Result<()> {
    let mut nodes = Nodes::start_with(1, &[ALARMS]).await?;
    let (pager, erp) = (pager(&nodes).await?, receiver().await?);
    let refused = run(&nodes, 0, "devices create @hub").await.expect_err("it is reserved");
    assert!(refused.to_string().contains("choose another id"), "{refused}");
    erp.judge_by(|_| 503);
    run(&nodes, 0, &format!("routes put erp --to {}", erp.url(""))).await?;
    trucks(&nodes, 1).await?[0].send("{}").await?;
    until_paged(&pager, "[high] @hub: Route erp cannot deliver").await;

    set_reserve(&mut nodes, 0, "1000TiB")?;
    until_paged(&pager, "[critical] @hub: Node 1 has a full disk").await;
    until_alarm(&nodes, "history-capped:hub", true).await;
    run(&nodes, 0, "alarms ack @hub disk-full:1").await?;
    run(&nodes, 0, "alarms shelve @hub disk-low:1 --for 1h").await?;
    let all = pages(&pager);
    assert!(!all.iter().any(|it| it.contains("cleared")), "a restart clears nothing: {all:?}");
    erp.judge_by(|_| 200);
    until_paged(&pager, "[cleared] @hub: Route erp cannot deliver").await;
    Ok(())
}

#[needs("libfaketime", "time")]
#[tokio::test]
async fn a_hub_with_data_has_an_alarm_after_a_day_until_it_has_a_backup() -> Result<()> {
    let (mut nodes, clock) = Nodes::prepare_with_clock()?;
    nodes.set(0, ALARMS.0, ALARMS.1);
    // The settings of test nodes come from `drover dev`.
    nodes.set(0, "backup.expected", "true");
    // The tokens of the command line last for a day.
    clock.set(-8 * 3_600)?;
    let nodes = nodes.started(1).await?;
    nodes.admin(0)?.create_device("meter").await?;
    clock.set(17 * 3_600)?;
    until_alarm(&nodes, "backup-none:hub", true).await;
    let target = nodes.folder().join("backup").display().to_string();
    nodes.drover(0, &["cluster", "backup", "create", &target, "--unencrypted"]).await?;
    until_alarm(&nodes, "backup-none:hub", false).await;
    Ok(())
}

#[needs("time")]
#[tokio::test]
async fn history_has_an_alarm_before_its_size_limit_deletes_anything() -> Result<()> {
    let nodes = Nodes::start_with(1, &[ALARMS, ("retention.bytes", "1MiB")]).await?;
    let (mut truck, body) = (trucks(&nodes, 1).await?, "x".repeat(16 * 1024));
    for _ in 0..8 {
        truck[0].send(&body).await?;
    }
    until_alarm(&nodes, "history-short:hub", true).await;
    assert_eq!(nodes.admin(0)?.messages_of("truck-0").await?.len(), 8);
    Ok(())
}

#[needs("time")]
#[tokio::test]
async fn a_route_has_an_alarm_before_retention_overtakes_it_and_one_after() -> Result<()> {
    let nodes = Nodes::start_with(1, &[ALARMS, ("retention.bytes", "1MiB")]).await?;
    let (mut truck, body) = (trucks(&nodes, 1).await?, "x".repeat(16 * 1024));
    run(&nodes, 0, "routes put erp --to http://127.0.0.1:1").await?;
    for alarm in ["route-behind:erp", "route-gap:erp"] {
        until_alarm(&nodes, alarm, false).await;
        for _ in 0..48 {
            truck[0].send(&body).await?;
        }
        until_alarm(&nodes, alarm, true).await;
    }
    run(&nodes, 0, "routes delete erp").await?;
    until_alarm(&nodes, "route-gap:erp", false).await;
    Ok(())
}

#[needs("time")]
#[tokio::test]
async fn a_full_follower_is_spared_and_its_alarm_outlasts_its_outage() -> Result<()> {
    let mut nodes = Nodes::start_in(3, ONE_GROUP, &[ALARMS]).await?;
    let (pager, key) = (pager(&nodes).await?, nodes.admin(0)?.create_device("meter").await?);
    set_reserve(&mut nodes, 2, "1000TiB")?;
    until_paged(&pager, "[critical] @hub: Node 3 has a full disk").await;
    let readiness = format!("{:?}", nodes.get(2, "/readyz").await);
    assert!(readiness.contains("disk is full"), "{readiness}");
    let address = nodes.mqtt(2);
    let send = async || Device::connect(address, "meter", &key).await?.send("{}").await;
    until_ok("a write through the full node", send).await;
    until_alarm(&nodes, "node-behind:3", true).await;

    nodes.kill(2)?;
    until_paged(&pager, "[high] @hub: Node 3 is down").await;
    let cleared = "[cleared] @hub: Node 3 has a full disk";
    assert!(!pages(&pager).iter().any(|it| it == cleared), "its disk is unknown");
    until_alarm(&nodes, "disk-full:3", true).await;
    nodes.set(2, "storage.reserve", "1MiB");
    nodes.restart(2)?;
    until_paged(&pager, cleared).await;
    until_alarm(&nodes, "node-down:3", false).await;
    until_alarm(&nodes, "node-behind:3", false).await;
    Ok(())
}

#[needs("time")]
#[tokio::test]
async fn the_heartbeat_pauses_while_a_contact_is_stuck_unnoticed() -> Result<()> {
    let watchdog = receiver().await?;
    watchdog.judge_by(|_| 204);
    let url = watchdog.url("PLANTED");
    let settings =
        [ALARMS, ("monitoring.heartbeat_url", &url), ("monitoring.heartbeat_interval", "1s")];
    let nodes = Nodes::start_with(1, &settings).await?;
    until("heartbeats", async || watchdog.requests(), |count| *count >= 2).await;
    let (pager, mut truck) = (pager(&nodes).await?, trucks(&nodes, 1).await?);
    pager.judge_by(|_| 503);
    let mut break_route = async |name: &str| {
        run(&nodes, 0, &format!("routes put {name} --to {}", pager.url(""))).await?;
        truck[0].send("{}").await?;
        until_alarm(&nodes, &format!("route-stuck:{name}"), true).await;
        anyhow::Ok(())
    };
    break_route("first").await?;
    until_alarm(&nodes, "route-stuck:pager", true).await;
    // The round that raised the alarm may still send one.
    let last = watchdog.requests() + 1;
    break_route("second").await?;
    assert!(watchdog.requests() <= last);
    run(&nodes, 0, "alarms ack @hub route-stuck:pager").await?;
    until("heartbeats", async || watchdog.requests(), |count| *count > last).await;
    assert!(!nodes.log(0).contains("PLANTED"));
    Ok(())
}
