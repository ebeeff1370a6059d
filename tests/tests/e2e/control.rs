//! Follows the recipes of the guide on rules with mosquitto's clients: weekly setpoints, alerts, and a sensor that sends its error.

use anyhow::Result;
use drover_tests::nodes::Nodes;
use drover_tests::programs::{self, Running};
use drover_tests::{needs, until};
use time::OffsetDateTime;
use tokio::process::Command;

use crate::rules::run;

const PASSWORD: &str = "a-chosen-password";

/// A device of the type `generic`.
struct Plain<'a> {
    nodes: &'a Nodes,
    id: &'a str,
}

impl<'a> Plain<'a> {
    async fn create(nodes: &'a Nodes, id: &'a str, tags: &str) -> Result<Self> {
        nodes.drover(0, &["devices", "create", id, "--password", PASSWORD]).await?;
        run(nodes, 0, &format!("twins patch {id} --tags {tags}")).await?;
        Ok(Self { nodes, id })
    }

    fn client(&self, program: &str, topic: &str) -> Command {
        let (address, mut command) = (self.nodes.mqtt(0), Command::new(program));
        command.args(["-h", &address.ip().to_string(), "-p", &address.port().to_string()]);
        command.args(["-u", self.id, "-P", PASSWORD, "-q", "1"]);
        command.args(["-t", &format!("{}/{topic}", self.id)]);
        command
    }

    async fn send(&self, body: &str) -> Result<()> {
        programs::run(self.client("mosquitto_pub", "telemetry").args(["-m", body])).await.map(drop)
    }

    /// Sends until its desired setpoint is this one, and then receives it as after a login.
    async fn awaits_setpoint(&self, degrees: &str) -> Result<()> {
        let look = async || {
            self.send(r#"{"t":19}"#).await.ok()?;
            let twin = run(self.nodes, 0, &format!("twins get {}", self.id)).await.ok()?;
            Some(twin[0].to_string().contains(&format!(r#""setpoint":{degrees}"#)))
        };
        until("the rule to set the setpoint", look, |found| *found == Some(true)).await;
        let mut heard = Running::start(self.client("mosquitto_sub", "set/#").arg("-v"))?;
        assert_eq!(heard.says(&format!("{}/set/setpoint", self.id)).await?, degrees);
        Ok(())
    }
}

/// Each open alarm as its name, text and count.
async fn open(nodes: &Nodes) -> Vec<String> {
    let all = run(nodes, 0, "alarms list").await.unwrap_or_default().into_iter();
    let mut all: Vec<_> = all
        .map(|it| format!("{} {} {}", it["rule"], it["text"], it["count"]).replace('"', ""))
        .collect();
    all.sort();
    all
}

#[needs("mosquitto_pub")]
#[tokio::test]
async fn rooms_follow_their_hours_without_an_alarm() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    let room = Plain::create(&nodes, "room", r#"{"kind":"room"}"#).await?;
    let hour = OffsetDateTime::now_utc().hour();
    for (from, degrees) in [(hour + 22, "21"), (hour + 6, "16")] {
        let hours = format!("{:02}:00-{:02}:00", from % 24, (from + 5) % 24);
        let actions = r#"--desired {"setpoint":21} --on-clear-desired {"setpoint":16}"#;
        let put = "rules put day --devices tags.kind='room' --alarm none --days wed-tue --enable";
        let rule = run(&nodes, 0, &format!("{put} --hours {hours} {actions}")).await?;
        assert!(rule[0].to_string().contains(r#"["mon","tue","wed","thu","fri","sat","sun"]"#));
        room.awaits_setpoint(degrees).await?;
    }
    assert_eq!(run(&nodes, 0, "alarms list --all").await?.len(), 0);
    let stored = nodes.drover(0, &["sql", "SELECT count(*) FROM alarms", "--csv"]).await?;
    assert_eq!(stored.lines().nth(1), Some("0"));
    Ok(())
}

#[needs("mosquitto_pub")]
#[tokio::test]
async fn each_alert_of_a_lift_is_an_alarm_until_it_is_acknowledged() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    let lift = Plain::create(&nodes, "lift", "{}").await?;
    let alert = async |text: &str| lift.send(&format!(r#"{{"alert":{{"msg":"{text}"}}}}"#)).await;
    let put = ["rules", "put", "alert", "--when", "alert.msg != ''", "--per-event", "--enable"];
    nodes.drover(0, &[&put[..], &["--text", "Lift: {alert.msg}"]].concat()).await?;
    // The rule begins within moments.
    while open(&nodes).await.is_empty() {
        alert("Cabin light failed").await?;
    }
    for _ in 0..2 {
        alert("Person trapped").await?;
    }
    let trapped = "alert:@2 Lift: Person trapped 2";
    until(
        "two alarms",
        async || open(&nodes).await,
        |all| all.last().is_some_and(|it| it == trapped),
    )
    .await;
    run(&nodes, 0, "alarms ack lift alert:@1").await?;
    assert_eq!(open(&nodes).await, [trapped]);

    let mut misspelt = Command::new(drover_tests::nodes::program()?);
    misspelt.args(put).args(["--text", "{alert.mgs}"]).args(nodes.cli_arguments(0)?);
    let warned = String::from_utf8(programs::output(&mut misspelt).await?.stderr)?;
    assert!(warned.contains("alert.mgs") && warned.contains("alert.msg"), "{warned}");
    Ok(())
}

#[needs("mosquitto_pub", "time")]
#[tokio::test]
async fn a_sensor_that_sends_its_error_is_missing() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    run(&nodes, 0, r#"definitions put device-type oven {"readings":{"Temp":{"unit":"K"}}}"#)
        .await?;
    let oven = Plain::create(&nodes, "oven", r#"{"deviceType":"oven"}"#).await?;
    let untyped = Plain::create(&nodes, "door", "{}").await?;
    run(&nodes, 0, "rules put dead --when missing(Temp,'1s') --enable").await?;
    let look = async || {
        for device in [&oven, &untyped] {
            device.send(r#"{"Temp":"Bad status code: BadNoCommunication"}"#).await.expect("stored");
        }
        let all = run(&nodes, 0, "alarms list").await.unwrap_or_default();
        all.iter().map(|it| it["deviceId"].to_string()).collect::<Vec<_>>()
    };
    assert_eq!(until("an alarm", look, |all| !all.is_empty()).await, [r#""oven""#]);
    Ok(())
}
