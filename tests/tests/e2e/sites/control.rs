//! Alarms go up, and requests go down, as far as the site allows.

use std::net::Ipv4Addr;

use anyhow::{Context as _, Result};
use drover_chaos::modbus::Machine;
use drover_tests::needs;
use drover_tests::nodes::Nodes;
use drover_tests::opcua::{Library, Server};
use serde_json::json;

use super::{Pair, shown};
use crate::rules::run;

#[tokio::test]
async fn a_command_runs_once_although_its_outcome_was_lost_and_a_method_gets_its_answer()
-> Result<()> {
    let pair = Pair::start("--down").await?;
    let (mut pump, centre) = (pair.pump().await?, &pair.centre);
    pump.subscribe_commands(1).await?;
    pump.subscribe_methods().await?;
    let is_connected = |it: &serde_json::Value| it["connectionState"] == "Connected";
    shown(centre, "devices get north~pump", "its presence", is_connected).await;
    let admin = centre.admin(0)?;
    let answering = async {
        let (name, rid, payload) = pump.call().await?;
        assert_eq!((name.as_str(), payload), ("prime", json!(3)));
        pump.answer(&rid, 201, "true").await
    };
    let calling = drover_tests::until_ok("the child's session", async || {
        admin.invoke("north~pump", "prime", "3").await
    });
    let (answered, response) = tokio::join!(answering, calling);
    assert_eq!((answered?, response.status), ((), 201));

    pair.line.alter(0, |line| line.to_listener.is_frozen = true);
    run(centre, 0, "commands send north~pump stop --message-id first").await?;
    let first = pump.command().await?;
    assert!(first.text() == "stop" && first.bag.ends_with("mid=first"), "{}", first.bag);
    pump.complete(&first).await?;
    pair.cut().await;
    let refused = admin.invoke("north~pump", "prime", "3").await.expect_err("it is disconnected");
    assert!(refused.message().contains("not called"), "{refused}");
    run(centre, 0, "commands send north~pump start --message-id second").await?;
    assert_eq!(pair.until_listed("both", |_| true).await["waitingCommands"], 2);
    pair.mend().await?;
    let second = pump.command().await?;
    assert_eq!(second.text(), "start");
    pump.complete(&second).await?;
    for id in ["first", "second"] {
        shown(centre, "commands list north~pump", id, |it| {
            it["messageId"] == id && it["state"] == "completed"
        })
        .await;
    }
    assert_eq!(pair.site.admin(0)?.mailbox("pump").await?.len(), 2);
    Ok(())
}

#[tokio::test]
async fn a_command_on_its_way_outlasts_a_change_of_the_uplink() -> Result<()> {
    let pair = Pair::start("--down").await?;
    let (mut pump, centre) = (pair.pump().await?, &pair.centre);
    pump.subscribe_commands(1).await?;
    shown(centre, "devices get north~pump", "the child", |_| true).await;

    pair.line.alter(0, |line| line.from_listener.is_frozen = true);
    run(centre, 0, "commands send north~pump start").await?;
    shown(centre, "commands list north~pump", "its handover", |it| it["state"] != "queued").await;
    run(&pair.site, 0, "uplink disable").await?;
    pair.until_listed("the end of the connection", |site| site["connected"] == false).await;
    pair.mend().await?;
    assert_eq!(pump.command().await?.text(), "start");
    Ok(())
}

#[tokio::test]
async fn a_setpoint_waits_for_the_line_and_is_confirmed_unless_the_site_has_changed_it()
-> Result<()> {
    let networks = [("modbus.networks", r#"["127.0.0.2"]"#)];
    let (centre, site) = tokio::try_join!(Nodes::start(1), Nodes::start_with(1, &networks))?;
    let machine = Machine::start(Ipv4Addr::new(127, 0, 0, 2).into()).await?;
    for (kind, document) in machine.definitions("plc") {
        site.drover(0, &["definitions", "put", kind, "plc", &document.to_string()]).await?;
    }
    let pair = Pair::of(centre, site, "--down").await?;
    let (centre, child) = (&pair.centre, "north~plc%7Eunit");
    shown(centre, &format!("readings {child}"), "a poll", |it| it["name"] == "level").await;
    shown(centre, "twins get north~pump", "the pump", |_| true).await;
    let set =
        |device: &str, limit: u16| format!(r#"twins patch {device} --desired {{"limit":{limit}}}"#);
    // The console shows an answer only if it names the version of the write.
    let answer_to = async |child: &str, limit: u16| {
        let is_answered = |twin: &serde_json::Value| {
            let (desired, answer) =
                (&twin["properties"]["desired"], &twin["properties"]["reported"]["limit"]);
            desired["limit"] == limit
                && answer["ac"] != 202
                && answer["av"] == desired["$metadata"]["limit"]["$lastUpdatedVersion"]
        };
        let twin = shown(centre, &format!("twins get {child}"), "the answer", is_answered).await;
        let answer = &twin["properties"]["reported"]["limit"];
        json!([answer["ac"], answer["value"]])
    };

    pair.cut().await;
    // The versions at the two ends now differ.
    for (device, limit) in [("north~pump", 58), ("north~pump", 59), ("north~pump", 60), (child, 60)]
    {
        run(centre, 0, &set(device, limit)).await?;
    }
    assert_eq!(pair.until_listed("the setpoints", |_| true).await["waitingSetpoints"], 2);
    let mut pump = pair.pump().await?;
    pump.subscribe_twin().await?;
    pair.mend().await?;
    let (version, patch) = pump.desired().await?;
    assert_eq!(patch["limit"], 60);
    pump.report(&json!({ "limit": { "value": 60, "ac": 200, "av": version } }).to_string()).await?;
    assert_eq!(answer_to("north~pump", 60).await, json!([200, 60]));
    // This machine adds one to what is written.
    assert_eq!(answer_to(child, 60).await, json!([409, 61]));

    pair.cut().await;
    run(centre, 0, &set(child, 70)).await?;
    run(&pair.site, 0, &set("plc~unit", 65)).await?;
    pair.mend().await?;
    assert_eq!(answer_to(child, 65).await, json!([409, 66]));
    let alarm =
        shown(centre, "alarms list", "the conflict", |it| it["rule"] == "site:setpoint").await;
    assert_eq!(alarm["text"], "limit was not set: it was changed at the site meanwhile");
    assert_eq!(machine.record().writes, [60, 65]);
    Ok(())
}

#[tokio::test]
async fn a_site_takes_no_request_by_default_and_its_scope_limits_both_directions() -> Result<()> {
    let pair = Pair::start("--scope tags.shared=true").await?;
    let (centre, site) = (&pair.centre, &pair.site);
    let key = site.admin(0)?.create_device("secret").await?;
    drover_tests::clients::Device::connect(site.mqtt(0), "secret", &key)
        .await?
        .send(r#"{"flow":1}"#)
        .await?;
    run(site, 0, r#"twins patch pump --tags {"shared":true}"#).await?;
    pair.pump().await?.send(r#"{"flow":1}"#).await?;
    pair.until_equal(1).await?;
    let twin = shown(centre, "twins get north~pump", "the child", |_| true).await;
    assert_eq!(twin["tags"], json!({}), "tags stay at the site");

    let rejected = async |id: &str| {
        run(centre, 0, &format!("commands send north~pump stop --message-id {id}")).await?;
        let is_rejected =
            |it: &serde_json::Value| it["messageId"] == id && it["state"] == "rejected";
        anyhow::Ok(shown(centre, "commands list north~pump", id, is_rejected).await.to_string())
    };
    assert!(rejected("first").await?.contains("does not allow requests"));
    run(centre, 0, r#"twins patch north~pump --desired {"speed":1}"#).await?;
    let is_refused =
        |it: &serde_json::Value| it["text"].to_string().contains("does not allow requests");
    shown(centre, "alarms list", "the refused setpoint", is_refused).await;

    run(site, 0, r#"twins patch pump --tags {"shared":false}"#).await?;
    pair.connect("--down").await?;
    rejected("second").await?;
    assert_eq!(site.admin(0)?.mailbox("pump").await?, []);
    assert_eq!(
        run(site, 0, "twins get pump").await?[0]["properties"]["desired"]["speed"],
        json!(null)
    );
    assert_eq!(pair.until_listed("the site", |_| true).await["devices"], 1);
    Ok(())
}

#[tokio::test]
async fn an_alarm_passes_a_backlog_that_causes_no_action_and_an_ended_one_is_recorded() -> Result<()>
{
    let pair = Pair::start("--down").await?;
    let (centre, site) = (&pair.centre, &pair.site);
    site.drover(
        0,
        &["rules", "put", "dry", "--when", "level < 1", "--text", "runs dry", "--alarm", "low"],
    )
    .await?;
    centre
        .drover(0, &["rules", "put", "much", "--when", "flow > 5", "--command", r#"{"stop":true}"#])
        .await?;
    tokio::try_join!(run(site, 0, "rules enable dry"), run(centre, 0, "rules enable much"))?;
    pair.cut().await;
    pair.send(0..30_000).await?;
    let mut pump = pair.pump().await?;
    pump.send(r#"{"level":0}"#).await?;
    shown(site, "alarms list", "the first alarm", |it| it["rule"] == "dry").await;
    pump.send(r#"{"level":5}"#).await?;
    drover_tests::until(
        "its end",
        async || run(site, 0, "alarms list").await.ok(),
        |it| *it == Some(vec![]),
    )
    .await;
    pump.send(r#"{"level":0}"#).await?;
    let raised =
        shown(site, "alarms list", "the second alarm", |it| it["rule"] == "dry").await["raised"]
            .clone();

    pair.line.alter(0, |line| {
        line.is_cut = false;
        line.to_listener.bytes_per_second = Some(2_000);
    });
    run(site, 0, "uplink enable").await?;
    let alarm = shown(centre, "alarms list", "the alarm", |it| it["rule"] == "site~dry").await;
    assert_eq!(
        (&alarm["raised"], &alarm["text"], &alarm["severity"]),
        (&raised, &json!("runs dry"), &json!("low"))
    );
    run(centre, 0, "alarms ack north~pump site~dry").await?;
    shown(site, "alarms list", "the acknowledgement", |it| {
        it["acknowledged"].to_string().contains("at the centre")
    })
    .await;
    assert_ne!(pair.until_listed("the backlog", |_| true).await["backlog"], 0);

    pair.line.alter(0, |line| line.to_listener.bytes_per_second = None);
    pair.until_equal(30_000).await?;
    let count = async || {
        centre
            .drover(
                0,
                &["sql", "SELECT count(*) AS n FROM alarms WHERE rule = 'site~dry'", "--json"],
            )
            .await
            .ok()
    };
    drover_tests::until("both alarms", count, |it| {
        it.as_deref().map(str::trim) == Some(r#"{"n":2}"#)
    })
    .await;
    shown(centre, "alarms list", "the centre's own alarm", |it| {
        it["rule"] == "much" && it["late"] == true
    })
    .await;
    assert_eq!(centre.admin(0)?.mailbox("north~pump").await?, []);
    Ok(())
}

#[tokio::test]
async fn the_centre_shows_the_alarms_of_the_site_s_hub_and_raises_one_when_it_is_away() -> Result<()>
{
    let soon = [("monitoring.alarm_delay", "1s")];
    let (centre, site) =
        tokio::try_join!(Nodes::start_with(1, &soon), Nodes::start_with(1, &soon))?;
    let pair = Pair::of(centre, site, "--down").await?;
    let orphan = r#"definitions put rule warm {"when":"t>1","scope":"tags.hall=1","enabled":true}"#;
    run(&pair.site, 0, orphan).await?;
    let is_of_hub = |it: &serde_json::Value| {
        it["deviceId"] == "north" && it["rule"].to_string().contains("site~")
    };
    let alarm = shown(&pair.centre, "alarms list", "an alarm of the hub", is_of_hub).await;
    let name = alarm["rule"].as_str().unwrap_or_default();
    run(&pair.centre, 0, &format!("alarms ack north {name}")).await?;
    shown(&pair.site, "alarms list", "the acknowledgement", |it| it["state"] == "acknowledged")
        .await;

    pair.cut().await;
    shown(&pair.centre, "alarms list", "the centre's alarm", |it| it["rule"] == "site:away").await;
    shown(&pair.site, "alarms list", "the site's alarm", |it| it["rule"] == "uplink:line").await;
    Ok(())
}

#[needs("python:asyncua")]
#[tokio::test]
async fn an_opcua_unit_at_a_site_is_seen_and_steered_from_the_centre() -> Result<()> {
    let networks = [crate::opcua::NETWORKS];
    let (centre, site, mut plc) = tokio::try_join!(
        Nodes::start(1),
        Nodes::start_with(1, &networks),
        Server::start(Library::Asyncua, json!({}))
    )?;
    let oven = json!({
        "opcua": {"values": {"limit": {"path": "Limit", "write": true}}},
        "readings": {"limit": {"unit": "°C"}},
    });
    run(&site, 0, &format!("types put oven {oven}")).await?;
    run(&site, 0, &format!("definitions put opcua-server line {}", json!({"url": plc.url()})))
        .await?;
    let asked = run(&site, 0, "types trust line").await.expect_err("it needs a confirmation");
    let asked = format!("{asked:#}");
    let fingerprint =
        asked.split_whitespace().find(|it| it.len() == 64).context("a fingerprint")?;
    run(&site, 0, &format!("types trust line --fingerprint {fingerprint}")).await?;
    run(&site, 0, "types browse line /Line/Oven1 --as oven --every 1s").await?;

    let pair = Pair::of(centre, site, "--down").await?;
    let (centre, child) = (&pair.centre, "north~line%7Eoven1");
    let readings = format!("readings {child}");
    shown(centre, &readings, "a poll", |it| it["value"] == 250.0).await;
    let has_only_the_meaning =
        |it: &serde_json::Value| it.to_string().contains("°C") && !it.to_string().contains("opcua");
    shown(centre, "types get north~oven", "the copy of the type", has_only_the_meaning).await;
    run(centre, 0, &format!(r#"twins patch {child} --desired {{"limit":60.5}}"#)).await?;
    let is_confirmed = |it: &serde_json::Value| it["properties"]["reported"]["limit"]["ac"] == 200;
    shown(centre, &format!("twins get {child}"), "the confirmation", is_confirmed).await;
    shown(centre, &readings, "the new value", |it| it["value"] == 60.5).await;
    assert_eq!(plc.tell(json!({})).await?["writes"].as_array().map(Vec::len), Some(1));
    Ok(())
}
