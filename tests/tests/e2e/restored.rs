//! Tests a hub that went back in time, by a restore or a recovery, among devices and receivers that did not (P12).

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use anyhow::{Context, Result, ensure};
use drover_base::clock;
use drover_chaos::amqp::hub::{self, Message};
use drover_chaos::fleet::Fleet;
use drover_chaos::receiver::Receiver;
use drover_core::documents::iso_time;
use drover_core::ids::LogTime;
use drover_proto::admin::read_stream_request::From as Start;
use drover_proto::admin::{CommandState, GetProgressRequest, ReadStreamRequest, Twin};
use drover_tests::clients::broker::{Publish, create_device, create_user};
use drover_tests::clients::{Admin, Device};
use drover_tests::https::Https;
use drover_tests::nodes::Nodes;
use drover_tests::{PATIENCE, needs, until, until_ok};
use serde_json::{Value, json};
use tokio::time::timeout;
use tonic::Code;

use crate::backup::restore;
use crate::broker_sessions::connect;
use crate::console::{given, person};
use crate::health::{ALARMS, until_alarm};
use crate::recover::{cluster_id, recover};
use crate::revocation::{browser, sign_in};
use crate::rules::{run, send_until};
use crate::users::Terminal;

/// Each is the source and the name of a route.
const ROUTES: [&str; 3] = ["telemetry", "alarms", "audit"];

/// Ends the pause, and sends the paused commands. Backups by hand have no journal of revocations.
pub(crate) async fn resume(nodes: &Nodes, node: usize) -> Result<()> {
    run(nodes, node, "cluster resume --commands send --without-revocations").await.map(drop)
}

/// A twin without the numbers that a restore lets jump.
pub(crate) fn content(mut twin: Twin) -> Twin {
    for section in twin.desired.iter_mut().chain(&mut twin.reported) {
        section.version = 0;
    }
    Twin { etag: String::new(), version: 0, ..twin }
}

/// The session of a user and a link to the console. The hub cannot know whether they were ended after its copy.
struct Logins {
    session: String,
    link: Value,
}

impl Logins {
    async fn new(nodes: &Nodes) -> Result<Self> {
        let printed = nodes.drover(0, &["console", "--ttl", "10m"]).await?;
        let link = json!({ "link": printed.trim().split_once('=').context("a link")?.1 });
        let session = Terminal::of(nodes, "ada", "--role administrator").await?.authorization()?;
        Ok(Self { session, link })
    }

    async fn check_ended(&self, nodes: &Nodes) -> Result<()> {
        let ada = Admin::with_credential(&nodes.ca(), nodes.grpc(0), Some(&self.session))?;
        assert_eq!(ada.status().await.expect_err("it has ended").code(), Code::Unauthenticated);
        assert_eq!(sign_in(&mut browser(nodes, 0).await?, &self.link).await?.status, 401);
        Ok(())
    }
}

/// What a pump and the systems around the hub remember.
struct Plant {
    receiver: Receiver,
    key: String,
    logins: Logins,
    /// The definitions and the alarm at the time of the copy.
    copied: Vec<Value>,
    copied_at: String,
    desired_version: u64,
    etag: u64,
    /// The shard and the offset of an Event Hubs consumer.
    checkpoint: (u32, u64),
}

async fn definitions_and_alarms(nodes: &Nodes) -> Result<Vec<Value>> {
    let mut all = Vec::new();
    for command in ["definitions list rule", "definitions list route", "alarms list --all"] {
        all.extend(run(nodes, 0, command).await?);
    }
    Ok(all)
}

async fn put_routes(nodes: &Nodes, node: usize, receiver: &Receiver) -> Result<()> {
    for name in ROUTES {
        let put = format!("routes put {name} --source {name} --to {}", receiver.url(name));
        run(nodes, node, &put).await?;
    }
    Ok(())
}

async fn backlog(nodes: &Nodes, node: usize, kind: &str, name: &str) -> Result<u64> {
    let request = GetProgressRequest { kind: kind.to_owned(), name: name.to_owned() };
    let progress = nodes.admin(node)?.definitions.get_progress(request).await?;
    Ok(progress.into_inner().shards.iter().map(|shard| shard.backlog).sum())
}

async fn until_caught_up(nodes: &Nodes, node: usize, kind: &str, name: &str) {
    let left = async || backlog(nodes, node, kind, name).await.ok();
    until(&format!("{name} to catch up"), left, |left| *left == Some(0)).await;
}

impl Plant {
    /// A pump with an acknowledged and shelved alarm, a spent budget and a waiting command. The routes are behind.
    async fn new(nodes: &Nodes) -> Result<Self> {
        let (admin, receiver) =
            (nodes.admin(0)?, Receiver::start(Ipv4Addr::LOCALHOST.into(), 0).await?);
        let logins = Box::pin(Logins::new(nodes)).await?;
        receiver.judge_by(|_| 503);
        put_routes(nodes, 0, &receiver).await?;
        run(nodes, 0, "routes put events --to builtin://events").await?;
        let key = admin.create_device("pump").await?;
        admin.patch_desired("pump", &json!({ "life": "copied" })).await?;
        run(nodes, 0, r#"rules put warm --when t>8 --command {"cool":1} --at-most 1/h --enable"#)
            .await?;
        let mut pump = [Device::connect(nodes.mqtt(0), "pump", &key).await?];
        send_until(nodes, &mut pump, 9, 1).await?;
        pump[0].send("{}").await?;
        run(nodes, 0, "alarms ack pump warm --by ann").await?;
        run(nodes, 0, "alarms shelve pump warm --for 1h").await?;
        let last = admin.messages_of("pump").await?.pop().context("a message")?;
        Ok(Self {
            receiver,
            key,
            logins,
            copied: definitions_and_alarms(nodes).await?,
            copied_at: iso_time(LogTime::new(clock::unix_ms())),
            desired_version: 0,
            etag: 0,
            checkpoint: (last.shard, last.offset),
        })
    }

    /// Works with the hub for a while. Each number that it hands out must be new to the plant.
    async fn work(&mut self, nodes: &Nodes, node: usize, life: &str) -> Result<Device> {
        let (admin, (shard, offset)) = (nodes.admin(node)?, self.checkpoint);
        let mut pump = Device::connect(nodes.mqtt(node), "pump", &self.key).await?;
        for _ in 0..20 {
            pump.send(life).await?;
        }
        pump.subscribe_twin().await?;
        admin.patch_desired("pump", &json!({ "life": life })).await?;
        let (version, _) = pump.desired().await?;
        assert!((self.desired_version + 1..1 << 31).contains(&version), "version {version}");
        let put = run(nodes, node, &format!("rules put {life} --when t>99")).await?;
        let etag = put[0]["etag"].as_str().context("an etag")?.parse()?;
        assert!(etag > self.etag, "etag {etag}");
        (self.desired_version, self.etag) = (version, etag);

        let fleet = Fleet::broker(Vec::new()).with_tls(nodes.tls()?);
        let token = admin.token().context("a token")?;
        let mut consumer =
            hub::consumer(&fleet, token, nodes.amqps(node), shard, Some(offset)).await?;
        for sent in admin.messages_of("pump").await?.iter().filter(|it| it.body == life.as_bytes())
        {
            assert!(sent.offset > offset, "{sent:?} is before the checkpoint");
            let event = timeout(PATIENCE, hub::receive(&mut consumer)).await??;
            self.checkpoint.1 = Message::read(&event).offset()?;
            assert_eq!(self.checkpoint.1, sent.offset);
        }
        self.check_routes(nodes, node).await?;
        Ok(pump)
    }

    /// The routes send their whole backlog, no all-clear, and no id for two events.
    async fn check_routes(&self, nodes: &Nodes, node: usize) -> Result<()> {
        let earlier = self.receiver.taken().len();
        for name in ROUTES {
            let backlog = backlog(nodes, node, "route", name).await?;
            assert!((1..10_000).contains(&backlog), "{name} is {backlog} behind");
        }
        self.receiver.judge_by(|_| 200);
        // A new version of a route retries at once.
        put_routes(nodes, node, &self.receiver).await?;
        for name in ROUTES {
            until_caught_up(nodes, node, "route", name).await;
        }
        self.receiver.judge_by(|_| 503);
        let (taken, mut by_id) = (self.receiver.taken(), BTreeMap::new());
        for event in taken.iter().map(|it| &it.event) {
            assert_eq!(*by_id.entry(event["id"].to_string()).or_insert(event), event);
            assert!(!event.to_string().contains("clearAlarm"), "{event}");
        }
        for sent in nodes.admin(node)?.messages_of("pump").await? {
            let id = format!("{}-{}", sent.shard, sent.offset);
            assert!(taken[earlier..].iter().any(|it| it.event["id"] == id), "{id} was not sent");
        }
        Ok(())
    }

    /// The work that the copy lacks. The pump carries out its command.
    async fn outlive_the_copy(&mut self, nodes: &Nodes, node: usize) -> Result<()> {
        let mut pump = self.work(nodes, node, "lost").await?;
        pump.subscribe_commands(1).await?;
        let command = pump.command().await?;
        pump.complete(&command).await
    }

    /// Checks a hub that went back to the copy, and is paused.
    async fn check_paused(&self, nodes: &Nodes) -> Result<()> {
        until_caught_up(nodes, 0, "rule", "warm").await;
        assert_eq!(definitions_and_alarms(nodes).await?, self.copied);
        Box::pin(self.logins.check_ended(nodes)).await?;
        run(nodes, 0, r#"jobs patch tag --devices * --tags {"done":true}"#).await?;
        check_work_waits(nodes).await
    }

    /// Checks the numbers of a hub that went back to the copy. Returns the pump.
    async fn check_jump(&mut self, nodes: &Nodes, life: &str) -> Result<Device> {
        let mut admin = nodes.admin(0)?;
        let pump = Box::pin(self.work(nodes, 0, life)).await?;
        let then = nodes.drover(0, &["devices", "state", "pump", "--at", &self.copied_at]).await?;
        assert!(then.contains("copied"), "{then}");
        let request = ReadStreamRequest {
            shard: self.checkpoint.0,
            from: Some(Start::Offset(0)),
            ..Default::default()
        };
        let mut pages = admin.messages.read_stream(request).await?.into_inner();
        while let Some(page) = pages.message().await? {
            assert_eq!(page.skipped, 0, "the jump is no loss");
        }
        Ok(pump)
    }
}

async fn check_work_waits(nodes: &Nodes) -> Result<()> {
    let admin = nodes.admin(0)?;
    assert_eq!(admin.mailbox("pump").await?[0].state(), CommandState::Queued);
    assert_eq!(admin.twin("pump").await?.tags, "{}", "the job is paused");
    let jobs = nodes.drover(0, &["jobs", "list"]).await?;
    assert!(jobs.contains("paused"), "{jobs}");
    let shown = nodes.drover(0, &["cluster", "resume"]).await?;
    assert!(shown.contains(r#"{"cool":1}"#) && shown.contains("1 command, 1 job"), "{shown}");
    assert!(nodes.drover(0, &["cluster", "status"]).await?.contains("are paused"));
    Ok(())
}

pub(crate) async fn until_replicated(nodes: &Nodes) {
    until_ok("all replicas to have everything", async || {
        let shards = nodes.admin(0)?.status().await?.shards;
        ensure!(shards.iter().flat_map(|it| &it.replicas).all(|it| it.lag.unwrap_or(0) == 0));
        Ok(())
    })
    .await;
}

/// Kills these nodes, and lets the first node continue alone. Unlike a restored hub, it admits devices while it is paused.
pub(crate) async fn recover_first(nodes: &mut Nodes, running: &[usize]) -> Result<()> {
    for node in running {
        nodes.kill(*node)?;
    }
    let cluster = cluster_id(&recover(nodes, 0, &["--json"]).await?)?;
    let recovered = recover(nodes, 0, &["--accept-loss", &cluster]).await?;
    ensure!(recovered.status.success(), "{recovered:?}");
    nodes.restart(0)?;
    nodes.until_ready().await;
    Ok(())
}

pub(crate) async fn back_up(nodes: &Nodes) -> Result<()> {
    let folder = nodes.folder().join("backup");
    nodes.drover(0, &["cluster", "backup", "create", &folder.to_string_lossy()]).await.map(drop)
}

pub(crate) async fn restored(original: &Nodes) -> Result<Nodes> {
    let nodes = Nodes::start_without_cluster(1)?;
    let made = restore(&nodes, 1, &original.folder().join("backup")).await?;
    ensure!(made.status.success(), "{made:?}");
    nodes.until_ready().await;
    nodes.keep_admin_key(&original.admin_key()?)?;
    Ok(nodes)
}

#[needs("time")]
#[tokio::test]
async fn a_backup_that_is_restored_twice_keeps_its_state_reuses_no_number_and_holds_its_commands()
-> Result<()> {
    let mut original = Nodes::start(1).await?;
    let mut plant = Plant::new(&original).await?;
    back_up(&original).await?;
    plant.outlive_the_copy(&original, 0).await?;
    original.kill(0)?;

    let nodes = restored(&original).await?;
    plant.check_paused(&nodes).await?;
    resume(&nodes, 0).await?;
    let mut pump = plant.check_jump(&nodes, "first").await?;
    pump.subscribe_commands(1).await?;
    assert_eq!(pump.command().await?.text(), r#"{"cool":1}"#);
    drop(nodes);

    let nodes = restored(&original).await?;
    plant.check_paused(&nodes).await?;
    run(&nodes, 0, "cluster resume --commands discard --without-revocations").await?;
    let mut pump = plant.check_jump(&nodes, "second").await?;
    pump.subscribe_commands(1).await?;
    nodes.drover(0, &["jobs", "wait", "tag"]).await?;
    pump.send(r#"{"t":1}"#).await?;
    pump.send(r#"{"t":9}"#).await?;
    let alarms = async || nodes.drover(0, &["alarms", "list", "--json"]).await.unwrap_or_default();
    until("the budget to be still spent", alarms, |it| it.contains("over budget")).await;
    nodes.admin(0)?.send_command("pump", "new").await?;
    assert_eq!(pump.command().await?.text(), "new");
    assert_eq!(
        run(&nodes, 0, "audit --action cluster.resume").await?[0]["target"],
        "discard commands"
    );
    let again = resume(&nodes, 0).await.expect_err("it is not paused");
    assert!(again.to_string().contains("nothing to resume"), "{again}");
    Ok(())
}

#[needs("time")]
#[tokio::test]
async fn a_node_that_was_behind_is_recovered_with_the_same_care() -> Result<()> {
    let mut nodes = Nodes::start(3).await?;
    let mut plant = Plant::new(&nodes).await?;
    until_replicated(&nodes).await;
    nodes.stop(0)?;
    nodes.until_ready().await;
    plant.outlive_the_copy(&nodes, 1).await?;
    recover_first(&mut nodes, &[1, 2]).await?;
    // The hold outlasts a restart.
    nodes.kill(0)?;
    nodes.restart(0)?;
    nodes.until_ready().await;
    plant.check_paused(&nodes).await?;
    let mut pump = plant.check_jump(&nodes, "recovered").await?;
    let mut https = Https::connect(nodes.https(0), &nodes.tls()?).await?;
    https.token = nodes.admin(0)?.token().map(str::to_owned);
    let poll = "GET /devices/pump/messages/deviceBound?api-version=2021-04-12";
    assert_eq!(https.ask(poll, &[], b"").await?.status, 204);
    pump.subscribe_commands(1).await?;
    check_work_waits(&nodes).await?;
    // The pump has carried out the first command, but this node has no record of that.
    let admin = nodes.admin(0)?;
    admin.send_command("pump", "new").await?;
    let (mailbox, texts) = (admin.mailbox("pump").await?, ["may already", "never sent"]);
    assert_eq!(mailbox.len(), texts.len(), "{mailbox:?}");
    for (command, text) in mailbox.iter().zip(texts) {
        let said = nodes.drover(0, &["commands", "cancel", "pump", &command.message_id]).await?;
        assert!(said.contains(text), "{said}");
    }
    Ok(())
}

#[needs("time")]
#[tokio::test]
async fn publications_of_the_backup_wait_for_a_person_and_its_wills_are_dropped() -> Result<()> {
    const TOPIC: &str = "plant/lamp";
    for (choice, expected) in [("send", "TOGGLE"), ("discard", "")] {
        let mut nodes = Nodes::start(3).await?;
        let user =
            create_user(&nodes, "app", json!({"publish": ["#"], "subscribe": ["#"]})).await?;
        let logins = ["offline", "member", "slow"].map(|id| user.clone().id(id).persistent());
        for (login, filter) in logins.iter().zip([TOPIC, "$share/g/plant/lamp"]) {
            let mut client = connect(&nodes, 0, login).await;
            client.subscribe(filter, 1).await?;
            client.disconnect().await?;
        }
        let mut slow = connect(&nodes, 0, &logins[2]).await;
        slow.subscribe(TOPIC, 1).await?;
        let switch = user.clone().id("switch").will(Publish::new(TOPIC, "OFF"));
        let mut sender = connect(&nodes, 0, &switch).await;
        sender.publish(TOPIC, "TOGGLE").await?;
        slow.receive_unacknowledged().await?;
        slow.disconnect().await?;
        sender.send(Publish::new("plant/mode", "TOGGLE").retained()).await?;
        sender.publish("plant/unheard", "no session waits for it").await?;
        until_replicated(&nodes).await;
        recover_first(&mut nodes, &[0, 1, 2]).await?;

        let mut clients = Vec::new();
        for login in &logins {
            clients.push(connect(&nodes, 0, login).await);
        }
        let mut sender = connect(&nodes, 0, &switch).await;
        sender.subscribe(TOPIC, 1).await?;
        sender.publish(TOPIC, "new").await?;
        assert_eq!(sender.receive().await?.text(), "new");
        let mut clean = connect(&nodes, 0, &user.clone().id("clean")).await;
        clean.subscribe("plant/mode", 1).await?;
        sender.publish("plant/mode", "new").await?;
        clients.push(clean);
        let shown = nodes.drover(0, &["cluster", "resume"]).await?;
        for part in [TOPIC, "plant/mode", ", 2 MQTT publications"] {
            assert!(shown.contains(part), "{shown}");
        }
        for client in &mut clients {
            assert_eq!(client.ping().await?, 0, "the hub is paused");
        }
        nodes
            .drover(0, &["cluster", "resume", "--commands", choice, "--without-revocations"])
            .await?;
        for client in &mut clients {
            let earlier = client.receive_until("new").await?;
            assert_eq!(earlier.iter().map(Publish::text).collect::<String>(), expected);
        }
    }
    Ok(())
}

#[needs("time")]
#[tokio::test]
async fn rules_configurations_and_device_types_send_no_desired_property_during_the_hold()
-> Result<()> {
    for (choice, response) in [("send", "done"), ("discard", "discarded")] {
        let mut nodes = Nodes::start(3).await?;
        let relay = json!({"topic": "acme/{device}/set", "encode": "text", "desired": "relay"});
        let acme = json!({"own": ["acme/{device}/#"], "down": {"relay": relay}}).to_string();
        nodes.drover(0, &["types", "put", "acme", &acme]).await?;
        let login = create_device(&nodes, "plug", "acme").await?;
        nodes.admin(0)?.patch_desired("plug", &json!({ "relay": "on" })).await?;
        let key = nodes.admin(0)?.create_device("pump").await?;
        run(&nodes, 0, r#"rules put warm --when t>8 --desired {"cooling":1} --enable"#).await?;
        until_replicated(&nodes).await;
        recover_first(&mut nodes, &[0, 1, 2]).await?;

        let admin = nodes.admin(0)?;
        let twin = async || format!("{:?}", admin.twin("pump").await.map(|it| it.desired));
        let alarms =
            async || nodes.drover(0, &["alarms", "list", "--json"]).await.unwrap_or_default();
        run(&nodes, 0, r#"configurations put all --devices * --desired {"pacing":5}"#).await?;
        let mut plug = connect(&nodes, 0, &login).await;
        plug.subscribe("acme/plug/set", 1).await?;
        let mut pump = [Device::connect(nodes.mqtt(0), "pump", &key).await?];
        send_until(&nodes, &mut pump, 9, 1).await?;
        until("the action to wait", alarms, |it| it.contains("waiting")).await;
        let shown = nodes.drover(0, &["cluster", "resume"]).await?;
        assert!(shown.contains("warm") && shown.contains("0 jobs"), "{shown}");
        let held = twin().await;
        assert!(!held.contains("cooling") && !held.contains("pacing"), "{held}");
        assert_eq!(plug.ping().await?, 0, "the hub is paused");
        nodes
            .drover(0, &["cluster", "resume", "--commands", choice, "--without-revocations"])
            .await?;
        assert_eq!(plug.receive().await?.text(), "on");
        until("the configuration", twin, |it| it.contains("pacing")).await;
        until("the action to end", alarms, |it| it.contains(response)).await;
        assert_eq!(twin().await.contains("cooling"), choice == "send");
    }
    Ok(())
}

#[needs("time")]
#[tokio::test]
async fn a_held_hub_has_an_alarm_until_it_is_resumed() -> Result<()> {
    let mut original = Nodes::start(1).await?;
    back_up(&original).await?;
    original.kill(0)?;
    let mut nodes = restored(&original).await?;
    nodes.stop(0)?;
    nodes.set(0, ALARMS.0, ALARMS.1);
    nodes.restart(0)?;
    nodes.until_ready().await;
    until_alarm(&nodes, "commands-paused:hub", true).await;
    resume(&nodes, 0).await?;
    until_alarm(&nodes, "commands-paused:hub", false).await;
    Ok(())
}

#[needs("chromium", "npm")]
#[tokio::test]
async fn an_administrator_sees_what_is_paused_in_the_console_and_resumes() -> Result<()> {
    let mut original = Nodes::start(1).await?;
    let key = original.admin(0)?.create_device("pump").await?;
    for id in ["flush", "close"] {
        original.admin(0)?.send_command("pump", id).await?;
    }
    let user = create_user(&original, "app", json!({"publish": ["#"], "subscribe": ["#"]})).await?;
    connect(&original, 0, &user).await.send(Publish::new("plant/mode", "eco").retained()).await?;
    back_up(&original).await?;
    original.kill(0)?;
    let nodes = restored(&original).await?;
    let mut person = person("resumes", &given(&nodes)?)?;
    for step in ["signed in", "inspected", "done"] {
        person.says(step).await?;
    }
    let mut pump = Device::connect(nodes.mqtt(0), "pump", &key).await?;
    pump.subscribe_commands(1).await?;
    assert_eq!(pump.command().await?.text(), "close");
    Ok(())
}
