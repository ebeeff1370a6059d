//! Tests a wall clock that jumps, as can happen with a GPS receiver or an NTP server: timestamps stay right.

use anyhow::Result;
use drover_base::clock::unix_ms;
use drover_chaos::sas;
use drover_proto::admin::CommandState;
use drover_tests::clients::{Device, HOST, Login};
use drover_tests::nodes::{Nodes, program};
use drover_tests::{needs, programs, until};
use time::OffsetDateTime;
use tokio::process::Command;

const TEN_YEARS_S: i64 = 10 * 365 * 24 * 3_600;

#[needs("libfaketime")]
#[tokio::test]
async fn a_clock_that_is_ten_years_ahead_for_a_moment_leaves_no_trace() -> Result<()> {
    let (nodes, clock) = Nodes::start_with_clock().await?;
    let drover = async |arguments: &[&str]| nodes.drover(0, arguments).await;
    let key = nodes.admin(0)?.create_device("pump").await?;
    let mut device = Device::connect(nodes.mqtt(0), "pump", &key).await?;
    for (offset_s, told) in [(TEN_YEARS_S, "s ahead"), (-TEN_YEARS_S, "s behind")] {
        clock.set(offset_s)?;
        let status = async || drover(&["cluster", "status"]).await.unwrap_or_default();
        until("the status to name the clock", status, |status| status.contains(told)).await;
        assert!(nodes.log(0).contains("this node's clock has jumped"), "{}", nodes.log(0));
        device.send(&format!("while it is {told}")).await?;
        clock.set(0)?;
        until("the clock to be right", status, |status| !status.contains("its clock")).await;
        device.send(&format!("after it was {told}")).await?;
    }
    let recent = drover(&["messages", "history", "pump", "--from", "5m"]).await?;
    let sent = recent.lines().filter(|line| line.contains("while it") || line.contains("after it"));
    assert_eq!(sent.count(), 4, "{recent}");

    drover(&["commands", "send", "pump", "x", "--message-id", "brief", "--ttl", "5s"]).await?;
    let admin = nodes.admin(0)?;
    let state = async || admin.command("pump", "brief").await.ok().map(|command| command.state());
    until("the command to expire", state, |seen| *seen == Some(CommandState::Expired)).await;
    Ok(())
}

#[needs("libfaketime")]
#[tokio::test]
async fn samples_keep_their_times_when_ntp_sets_a_clock_that_started_behind() -> Result<()> {
    let (nodes, clock) = Nodes::prepare_with_clock()?;
    clock.set(-8 * 3_600)?;
    let nodes = nodes.started(1).await?;
    let key = nodes.admin(0)?.create_device("meter").await?;
    clock.set(0)?;
    // The node logs these words whether it accepts the jump or not.
    until("the node to notice", async || nodes.log(0), |log| log.contains("has jumped")).await;

    let mut meter = Device::connect(nodes.mqtt(0), "meter", &key).await?;
    let times = [3, 2, 1].map(|hours| (unix_ms() / 1_000 - hours * 3_600).to_string());
    for time in &times {
        meter.send(&format!(r#"{{"ts":{time},"t":1}}"#)).await?;
    }
    let query = "SELECT extract(epoch FROM time)::bigint FROM readings WHERE name = 't' ORDER BY 1";
    let stored = nodes.drover(0, &["sql", query, "--csv"]).await?;
    assert_eq!(stored.lines().skip(1).collect::<Vec<_>>(), times);
    Ok(())
}

#[needs("libfaketime")]
#[tokio::test]
async fn a_node_that_ran_a_month_ahead_has_the_right_time_as_soon_as_it_restarts() -> Result<()> {
    let (mut nodes, clock) = Nodes::start_with_clock().await?;
    let key = nodes.admin(0)?.create_device("pump").await?;
    let month_s = 30 * 24 * 3_600;
    for (body, next_offset_s) in [("before", month_s), ("ahead", 0)] {
        let password =
            sas::token_until(&format!("{HOST}/devices/pump"), &key, None, u32::MAX.into())?;
        let login = Login { password, ..Login::new("pump", &key)? };
        Device::log_in(nodes.mqtt(0), None, login).await?.send(body).await?;
        nodes.kill(0)?;
        clock.set(next_offset_s)?;
        nodes.restart(0)?;
        nodes.until_ready().await;
    }
    // The token of the command line would have expired by the inherited time.
    nodes.drover(0, &["devices", "list"]).await?;
    assert_eq!(nodes.admin(0)?.messages_of("pump").await?.len(), 2);
    // The node's clock may be a little ahead, so the period ends tomorrow.
    let tomorrow = OffsetDateTime::now_utc() + time::Duration::DAY;
    let until = format!("{}T23:59:59Z", tomorrow.date());
    let history = nodes.drover(0, &["messages", "history", "pump", "--until", &until]).await?;
    assert!(history.contains("before") && !history.contains("ahead"), "{history}");
    Ok(())
}

#[needs("libfaketime")]
#[tokio::test]
async fn sql_has_only_and_all_own_messages_of_a_device_after_the_time_is_set_back() -> Result<()> {
    let (mut nodes, clock) = Nodes::start_with_clock().await?;
    nodes.kill(0)?;
    clock.set(3_600)?;
    nodes.restart(0)?;
    nodes.until_ready().await;
    let mut keys = Vec::new();
    for id in ["pump", "truck"] {
        let key = nodes.admin(0)?.create_device(id).await?;
        Device::connect(nodes.mqtt(0), id, &key).await?.send("hidden").await?;
        keys.push((id, key));
    }
    nodes.drover(0, &["devices", "delete", "pump"]).await?;
    keys[0].1 = nodes.admin(0)?.create_device("pump").await?;
    nodes
        .drover(0, &["twins", "set-history-cutoff", "truck", "--tags", r#"{"site":"north"}"#])
        .await?;
    for (id, key) in &keys {
        Device::connect(nodes.mqtt(0), id, key).await?.send("first").await?;
    }
    nodes.kill(0)?;
    clock.set(0)?;
    nodes.restart(0)?;
    nodes.until_ready().await;
    for (id, key) in &keys {
        Device::connect(nodes.mqtt(0), id, key).await?.send("second").await?;
    }

    let put = "policies put north --permissions service-read --scope tags.site='north'";
    nodes.drover(0, &put.split(' ').collect::<Vec<_>>()).await?;
    let north = nodes.drover(0, &["policies", "connection-string", "north"]).await?;
    let bodies =
        |id: &str| format!("SELECT body FROM messages WHERE device = '{id}' ORDER BY time");
    let mut scoped = Command::new(program()?);
    scoped.args(["sql", &bodies("truck"), "--csv", "--connection-string", north.trim()]);
    let moved = programs::run(scoped.args(nodes.endpoint_arguments(0))).await?;
    let reused = nodes.drover(0, &["sql", &bodies("pump"), "--csv"]).await?;
    for csv in [moved, reused] {
        assert_eq!(csv.lines().collect::<Vec<_>>(), ["body", "second", "first"]);
    }
    Ok(())
}
