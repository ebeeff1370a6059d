//! Tests rules: a reading raises an alarm and sends a command, once for each cause, also when leaders are killed (P9).

use std::collections::BTreeMap;

use anyhow::{Context as _, Result};
use drover_chaos::http::metric;
use drover_proto::admin::CommandState;
use drover_tests::clients::Device;
use drover_tests::needs;
use drover_tests::nodes::{Nodes, program};
use drover_tests::programs::Running;
use drover_tests::{until, until_ok};
use serde_json::{Value, json};
use tokio::process::Command;

/// What has happened to the alarms of a device, in order.
pub(crate) async fn alarms(nodes: &Nodes, device: &str) -> Result<Vec<String>> {
    let log = nodes.drover(0, &["devices", "log", device]).await?;
    let step = |line: &str| {
        let mut words = line.split_whitespace().skip(1);
        (words.next() == Some("alarms")).then(|| words.next().map(str::to_owned)).flatten()
    };
    Ok(log.lines().filter_map(step).collect())
}

/// Runs `drover` with arguments that contain no spaces, and answers its lines of JSON.
pub(crate) async fn run(nodes: &Nodes, node: usize, command: &str) -> Result<Vec<Value>> {
    let arguments: Vec<_> = command.split(' ').chain(["--json"]).collect();
    let printed = nodes.drover(node, &arguments).await?;
    Ok(printed.lines().map(serde_json::from_str).collect::<Result<_, _>>()?)
}

/// Creates and connects the devices `truck-0`, `truck-1` and so on.
pub(crate) async fn trucks(nodes: &Nodes, count: usize) -> Result<Vec<Device>> {
    let (admin, mut trucks) = (nodes.admin(0)?, Vec::new());
    for id in (0..count).map(|number| format!("truck-{number}")) {
        trucks.push(Device::connect(nodes.mqtt(0), &id, &admin.create_device(&id).await?).await?);
    }
    Ok(trucks)
}

/// Sends the reading `t` from each device until so many alarms are open or held, because a new rule begins within moments.
pub(crate) async fn send_until(
    nodes: &Nodes,
    devices: &mut [Device],
    t: i64,
    open: usize,
) -> Result<Vec<Value>> {
    let send = async || {
        for device in &mut *devices {
            device.send(&json!({ "t": t }).to_string()).await?;
        }
        run(nodes, 0, "alarms list --suppressed").await
    };
    until(&format!("{open} alarms"), send, |found| {
        found.as_ref().is_ok_and(|found| found.len() == open)
    })
    .await
}

#[tokio::test]
async fn a_reading_raises_an_alarm_and_sends_a_command_and_both_end_with_it() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    let key = nodes.admin(0)?.create_device("truck").await?;
    nodes.admin(0)?.create_device("car").await?;
    nodes.drover(0, &["twins", "patch", "truck", "--tags", r#"{"kind":"truck"}"#]).await?;
    let put = [
        "rules",
        "put",
        "warm",
        "--devices",
        "tags.kind = 'truck'",
        "--when",
        "temperature > 8",
        "--until",
        "temperature < 6",
        "--alarm",
        "high",
        "--text",
        "the load gets warm",
        "--command",
        r#"{"compressor":"on"}"#,
        "--enable",
    ];
    nodes.drover(0, &put).await?;
    let mut truck = Device::connect(nodes.mqtt(0), "truck", &key).await?;
    // The rule begins within moments.
    while run(&nodes, 0, "alarms list").await?.is_empty() {
        truck.send(r#"{"temperature": 9}"#).await?;
    }
    let mut watch = Command::new(program()?);
    let mut watch =
        Running::start(watch.args(["alarms", "watch", "--json"]).args(nodes.cli_arguments(0)?))?;
    let open = watch.says_json("").await?;
    let shown = ["step", "severity", "state", "response"].map(|key| open[key].as_str());
    assert_eq!(shown, ["open", "high", "new", "done"].map(Some));
    // The command has waited in the mailbox. While the truck sends, it would overhear it.
    truck.subscribe_commands(1).await?;
    let command = truck.command().await?;
    assert_eq!(command.text(), r#"{"compressor":"on"}"#);
    truck.complete(&command).await?;
    truck.send(r#"{"temperature": 7}"#).await?;
    run(&nodes, 0, "alarms ack truck warm --by ann").await?;
    truck.send(r#"{"temperature": 5}"#).await?;
    truck.send(r#"{"temperature": 9}"#).await?;
    for step in ["acknowledged", "cleared", "raised"] {
        assert_eq!(watch.says_json("").await?["step"], step);
    }
    let told = alarms(&nodes, "truck").await?;
    assert_eq!(told, ["raiseAlarm", "acknowledgeAlarm", "clearAlarm", "raiseAlarm"]);
    assert_eq!(alarms(&nodes, "car").await?, [""; 0]);
    Ok(())
}

#[needs("time")]
#[tokio::test]
async fn each_cause_has_its_alarm_and_its_command_once_when_leaders_are_killed() -> Result<()> {
    let mut nodes = Nodes::start(3).await?;
    let ids = ["truck-1", "truck-2", "truck-3", "truck-4"];
    let mut keys = Vec::new();
    for id in ids {
        keys.push(nodes.admin(0)?.create_device(id).await?);
    }
    let put = [
        "rules",
        "put",
        "warm",
        "--when",
        "temperature > 8",
        "--until",
        "temperature < 6",
        "--command",
        "\"cool\"",
        "--at-most",
        "1000/h",
        "--enable",
    ];
    nodes.drover(0, &put).await?;
    let mut rounds = 0;
    for killed in [2, 1, 2] {
        for (id, key) in ids.into_iter().zip(&keys) {
            let mut device = Device::connect(nodes.mqtt(0), id, key).await?;
            for _ in 0..5 {
                for temperature in [9, 10, 7, 5] {
                    device.send(&format!(r#"{{"temperature": {temperature}}}"#)).await?;
                }
            }
        }
        rounds += 5;
        nodes.kill(killed)?;
        nodes.restart(killed)?;
        nodes.until_ready().await;
    }
    let expected = ["raiseAlarm", "clearAlarm"].repeat(rounds);
    for id in ids {
        let told = async || alarms(&nodes, id).await.unwrap_or_default();
        // The rule may have begun behind the first messages of a device.
        let is_done =
            |told: &Vec<String>| told.len() > 2 * (rounds - 5) && told.len().is_multiple_of(2);
        let told = until("all alarms have come and gone", told, is_done).await;
        assert!(
            expected.starts_with(&told.iter().map(String::as_str).collect::<Vec<_>>()),
            "{told:?}"
        );
        let commands = nodes.drover(0, &["commands", "list", id, "--json"]).await?;
        let mut ids = BTreeMap::<String, usize>::new();
        for command in commands.lines() {
            let command: Value = serde_json::from_str(command)?;
            *ids.entry(command["messageId"].to_string()).or_default() += 1;
        }
        assert_eq!(ids.len(), told.len() / 2, "each alarm has one command: {ids:?}");
    }
    Ok(())
}

#[tokio::test]
async fn a_device_that_falls_silent_raises_an_alarm_without_any_message() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    nodes.admin(0)?.create_device("sensor").await?;
    let put = ["rules", "put", "silent", "--when", "missing(temperature, '1s')", "--enable"];
    nodes.drover(0, &put).await?;
    let told = async || alarms(&nodes, "sensor").await.unwrap_or_default();
    until("the silence is noticed", told, |told| *told == ["raiseAlarm"]).await;
    nodes.drover(0, &["rules", "disable", "silent"]).await?;
    let told = async || alarms(&nodes, "sensor").await.unwrap_or_default();
    until("the rule takes its alarm back", told, |told| *told == ["raiseAlarm", "clearAlarm"])
        .await;
    Ok(())
}

#[tokio::test]
async fn a_rule_is_tested_on_stored_messages_before_it_is_on() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    let key = nodes.admin(0)?.create_device("truck").await?;
    let mut truck = Device::connect(nodes.mqtt(0), "truck", &key).await?;
    for temperature in [4, 9, 9, 4, 9] {
        truck.send(&format!(r#"{{"temperature": {temperature}}}"#)).await?;
    }
    let put = ["rules", "put", "warm", "--when", "temperature > 8", "--command", "1"];
    nodes.drover(0, &[&put[..], &["--at-most", "1/h"]].concat()).await?;
    let test = nodes.drover(0, &["rules", "test", "warm", "--since", "1h", "--json"]).await?;
    let test: Value = serde_json::from_str(&test)?;
    let counts =
        ["messages", "devices", "alarmCount", "actions", "overBudget"].map(|key| &test[key]);
    assert_eq!(counts.map(Value::as_u64), [5, 1, 2, 1, 1].map(Some));
    assert!(test["alarms"][0]["cleared"].is_string() && test["alarms"][1]["cleared"].is_null());
    assert!(alarms(&nodes, "truck").await?.is_empty(), "nothing is done");
    Ok(())
}

#[tokio::test]
async fn a_rule_that_makes_no_sense_is_refused_with_the_reason() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    let refused = async |arguments: &[&str]| {
        let arguments = [&["rules", "put", "bad"], arguments].concat();
        nodes.drover(0, &arguments).await.expect_err("it makes no sense").to_string()
    };
    for (arguments, problem) in [
        (&["--when", "temperature >"][..], "when: character 14: the text ends"),
        (&["--when", "avg(x, '400d') > 1"], "400d is too long: use at most 7d"),
        (&["--when", "x > 1", "--devices", "tag.a = 1"], "devices: character 1: there is no tag"),
        (&["--when", "x > 1", "--at-most", "often"], "atMost: write how many"),
        (
            &["--source", "commands", "--when", "true", "--command", "1", "--enable"],
            "the rule would cause itself: bad → bad",
        ),
    ] {
        let told = refused(arguments).await;
        assert!(told.contains(problem), "{told}");
    }
    let link = async |name: &str, next: &str| {
        let when = format!("--source twin-changes --when properties.desired.{name}=1");
        run(&nodes, 0, &format!(r#"rules put {name} {when} --desired {{"{next}":1}} --enable"#))
            .await
    };
    link("a", "b").await?;
    link("b", "c").await?;
    let told = link("c", "a").await.expect_err("a loop").to_string();
    assert!(told.contains("c → a → b → c"), "{told}");
    Ok(())
}

#[needs("time")]
#[tokio::test]
async fn a_rule_that_commands_everything_is_bounded_by_its_budget_and_by_the_switch() -> Result<()>
{
    let nodes = Nodes::start(1).await?;
    let mut trucks = trucks(&nodes, 8).await?;
    // Each message raises the alarm or clears it.
    run(&nodes, 0, "rules put all --when true --until true --command 1 --at-most 12/h --enable")
        .await?;
    let mut until_counted = async |result: &str, count: f64| {
        let name = format!("drover_alarms_actions_total{{result=\"{result}\"}}");
        let counted = async || {
            for truck in &mut trucks {
                truck.send("anything").await.ok()?;
            }
            metric(&nodes.get(0, "/metrics").await.ok()?, &name)
        };
        until(result, counted, |counted| *counted >= Some(count)).await
    };
    until_counted("over_budget", 16.0).await;
    assert_eq!(until_counted("done", 96.0).await, Some(96.0), "twelve for each device");
    run(&nodes, 0, "rules stop").await?;
    until_counted("halted", 8.0).await;
    let mailbox = nodes.admin(0)?.mailbox("truck-0").await?;
    let waiting = mailbox.iter().filter(|command| command.state() == CommandState::Queued);
    assert_eq!(waiting.count(), 1, "each command replaces the one before");
    Ok(())
}

#[tokio::test]
async fn the_default_budget_sends_the_13th_stop_of_an_hour_and_delays_the_14th() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    let mut trucks = trucks(&nodes, 1).await?;
    run(&nodes, 0, r#"rules put hot --when t>8 --desired {"run":false} --enable"#).await?;
    send_until(&nodes, &mut trucks, 9, 1).await?;
    for body in [r#"{"t":1}"#, r#"{"t":9}"#].repeat(13) {
        trucks[0].send(body).await?;
    }
    let stops = async || {
        let log = nodes.drover(0, &["devices", "log", "truck-0"]).await.unwrap_or_default();
        log.lines().filter(|line| line.contains("ruleAction") && line.contains("sent")).count()
    };
    until("all stops", stops, |count| *count == 14).await;
    let all = run(&nodes, 0, "alarms list").await?;
    assert!(all.iter().any(|it| it["rule"] == "hot:@action"), "{all:?}");
    for body in [r#"{"t":1}"#, r#"{"t":9}"#, r#"{"t":1}"#] {
        trucks[0].send(body).await?;
    }
    until("the stop whose alarm ends in its wait", stops, |count| *count == 15).await;
    Ok(())
}

#[tokio::test]
async fn old_properties_and_expired_values_do_not_act_and_a_returned_alarm_escalates() -> Result<()>
{
    let nodes = Nodes::start(1).await?;
    let mut truck = trucks(&nodes, 1).await?;
    let lasting = ["rules", "put", "lasting", "--when", "(a > 1 AND b > 1) for '2s'"];
    nodes
        .drover(0, &[&lasting[..], &["--stale-after", "1s", "--command", "1", "--enable"]].concat())
        .await?;
    for rule in [
        "full --when $properties.level='high' --command 2",
        "spike --when u>8 --alarm high --escalate 1s=critical",
        "warm --when t>8",
    ] {
        run(&nodes, 0, &format!("rules put {rule} --enable")).await?;
    }
    send_until(&nodes, &mut truck, 9, 1).await?;
    let now_ms = drover_base::clock::unix_ms();
    let old = json!({ "ts": now_ms - 7_200_000, "x": 1 }).to_string();
    truck[0].publish("devices/truck-0/messages/events/level=high", old.as_bytes()).await?;
    truck[0]
        .send(&json!([{ "ts": now_ms - 2, "u": 9 }, { "ts": now_ms - 1, "u": 1 }]).to_string())
        .await?;
    truck[0].send(r#"{"a":2,"b":2}"#).await?;
    let states = async || {
        truck[0].send(r#"{"b":2}"#).await.ok();
        let all = run(&nodes, 0, "alarms list").await.unwrap_or_default();
        [("full", "response"), ("lasting", "response"), ("spike", "severity")].map(|(rule, key)| {
            all.iter().find(|it| it["rule"] == rule).map(|it| it[key].clone()).unwrap_or_default()
        })
    };
    until("the alarms", states, |found| *found == ["waiting", "waiting", "critical"]).await;
    assert!(nodes.admin(0)?.mailbox("truck-0").await?.is_empty());
    Ok(())
}

#[needs("libfaketime")]
#[tokio::test]
async fn a_clock_that_jumps_raises_no_alarm_and_a_trace_has_the_right_delay() -> Result<()> {
    let (nodes, clock) = Nodes::start_with_clock().await?;
    let mut truck = trucks(&nodes, 1).await?;
    let when = "t > 0 for '1h' OR missing(t, '1h')";
    nodes.drover(0, &["rules", "put", "slow", "--when", when, "--enable"]).await?;
    run(&nodes, 0, "rules put warm --when t>8 --enable").await?;
    send_until(&nodes, &mut truck, 9, 1).await?;
    for (offset_s, told) in [(400 * 86_400, "s ahead"), (-400 * 86_400, "s behind")] {
        clock.set(offset_s)?;
        let status = async || nodes.drover(0, &["cluster", "status"]).await.unwrap_or_default();
        until("the status to name the clock", status, |status| status.contains(told)).await;
        send_until(&nodes, &mut truck, 1, 0).await?;
        send_until(&nodes, &mut truck, 9, 1).await?;
    }
    let all = run(&nodes, 0, "alarms list --all").await?;
    assert!(all.iter().all(|alarm| alarm["rule"] == "warm"), "{all:?}");
    let shard = nodes.admin(0)?.messages_of("truck-0").await?[0].shard;
    let trace =
        run(&nodes, 0, &format!("messages trace {shard}/{}", all[0]["causeOffset"])).await?;
    let within_ms = trace[0]["readers"][0]["withinMs"].as_u64();
    assert!(within_ms.is_some_and(|ms| ms < 60_000), "{trace:?}");
    Ok(())
}

#[needs("time")]
#[tokio::test]
async fn a_tank_stops_and_starts_a_pump_once_each_when_a_leader_is_killed() -> Result<()> {
    let mut nodes = Nodes::start(3).await?;
    let admin = nodes.admin(0)?;
    let (tank_key, pump_key) =
        (admin.create_device("tank").await?, admin.create_device("pump").await?);
    let put = r#"rules put full --when level>90 --until level<70 --to pump --command "stop" --on-clear-command "start" --enable"#;
    nodes.drover(0, &put.split(' ').collect::<Vec<_>>()).await?;
    let mut tank = Device::connect(nodes.mqtt(0), "tank", &tank_key).await?;
    // The rule begins within moments.
    while run(&nodes, 0, "alarms list").await?.is_empty() {
        tank.send(r#"{"level": 93}"#).await?;
    }
    let leader = admin.status().await?.nodes.iter().position(|node| node.leaders > 0);
    let leader = leader.context("a node leads")?;
    nodes.kill(leader)?;
    let other = (leader + 1) % 3;
    let mut pump = until_ok("the pump is connected", async || {
        let mut pump = Device::connect(nodes.mqtt(other), "pump", &pump_key).await?;
        pump.subscribe_commands(1).await?;
        anyhow::Ok(pump)
    })
    .await;
    let stop = pump.command().await?;
    assert_eq!(stop.text(), r#""stop""#);
    pump.complete(&stop).await?;
    until_ok("the tank has reported", async || {
        let mut tank = Device::connect(nodes.mqtt(other), "tank", &tank_key).await?;
        tank.send(r#"{"level": 60}"#).await
    })
    .await;
    assert_eq!(pump.command().await?.text(), r#""start""#);

    let log = nodes.drover(other, &["devices", "log", "pump"]).await?;
    let actions: Vec<_> = log.lines().filter(|line| line.contains("ruleAction")).collect();
    assert_eq!(actions.len(), 3, "{log}");
    let expected = [("raise", "sent"), ("raise", "confirmed"), ("clear", "sent")];
    for (action, (on, result)) in actions.into_iter().zip(expected) {
        assert!([on, result, "tank", "level"].iter().all(|word| action.contains(word)), "{action}");
    }
    Ok(())
}

#[tokio::test]
async fn the_thirteenth_stop_in_an_hour_reaches_the_pump_and_no_cycle_is_an_alarm() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    let admin = nodes.admin(0)?;
    let (tank_key, pump_key) =
        (admin.create_device("tank").await?, admin.create_device("pump").await?);
    let actions = r#"--to pump --desired {"running":false} --on-clear-desired {"running":true}"#;
    let put =
        format!("rules put full --when level>90 --until level<70 --alarm none {actions} --enable");
    run(&nodes, 0, &put).await?;
    let mut tank = Device::connect(nodes.mqtt(0), "tank", &tank_key).await?;
    let mut pump = Device::connect(nodes.mqtt(0), "pump", &pump_key).await?;
    pump.subscribe_twin().await?;
    // Twelve whole cycles, and the stop of the next.
    for (level, is_running) in [(95, false), (60, true)].into_iter().cycle().take(25) {
        let running = async || {
            tank.send(&json!({ "level": level }).to_string()).await.ok()?;
            pump.twin().await.ok()?["desired"]["running"].as_bool()
        };
        until("the pump follows the level", running, |it| *it == Some(is_running)).await;
    }
    let all = run(&nodes, 0, "alarms list --all").await?;
    assert_eq!(all.len(), 1, "{all:?}");
    assert_eq!(all[0]["rule"], "full:@action");
    assert!(all[0].to_string().contains("switches too often"), "{all:?}");
    assert_eq!(alarms(&nodes, "tank").await?, ["raiseAlarm"]);
    run(&nodes, 0, "alarms ack tank full --by ann").await.expect_err("it has no such alarm");
    Ok(())
}
