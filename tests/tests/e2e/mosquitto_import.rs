//! Tests `drover import mosquitto`: follows its guide, and compares the verdicts of generated ACL files with mosquitto's.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::fs::{self, Permissions};
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Stdio;

use anyhow::{Context, Result};
use drover_chaos::ports;
use drover_tests::clients::broker::{Client, Connect, Kind, Publish, create_device, create_user};
use drover_tests::nodes::Nodes;
use drover_tests::{needs, programs, until_ok};
use futures::future::try_join_all;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use serde_json::json;
use tokio::process::Command;

const PASSWORD: &str = "winter";
const ACL_FILES: u64 = 4;
/// User names and client ids. The first client has no name.
const CLIENTS: [(&str, &str); 7] =
    [("", "a"), ("a", "b"), ("a", "+"), ("b", "a/b"), ("a/b", "x"), ("e@x y", "e"), ("a+", "c")];
const FILTER_LEVELS: [&str; 8] = ["a", "b", "+", "+", "%u", "%u", "%c", "x-%c"];
/// Drover keeps the order of topics with the same first level.
const ROOTS: [&str; 4] = ["a", "b", "e@x y", "$x"];
const TOPICS: [&str; 14] = [
    "a", "a/a", "a/b", "a/b/a", "a/e", "a/x-b", "b", "b/a", "b/a/b", "b/e@x y", "e@x y", "e@x y/e",
    "$x/a", "$x/b/a",
];

/// What each client could do, by its place in [`CLIENTS`].
type Verdicts = BTreeMap<usize, BTreeSet<String>>;

/// Adds a user with `mosquitto_passwd`.
async fn add_password(file: &Path, name: &str, hash: &str) -> Result<()> {
    let mut command = Command::new("mosquitto_passwd");
    command.args(["-H", hash]).args((!file.exists()).then_some("-c"));
    programs::run(command.arg("-b").arg(file).args([name, PASSWORD])).await.map(drop)
}

fn pick<'a>(random: &mut StdRng, all: &[&'a str]) -> &'a str {
    all[random.random_range(0..all.len())]
}

fn generated_line(random: &mut StdRng, keyword: &str) -> String {
    let access = pick(random, &["", "read ", "write ", "readwrite ", "deny "]);
    let mut levels = vec![pick(random, &["a", "b", "+", "+", "%u", "%c", "$x"])];
    for _ in 0..random.random_range(0..2_u8) {
        levels.push(pick(random, &FILTER_LEVELS));
    }
    levels.extend(random.random_bool(0.6).then_some("#"));
    format!("{keyword} {access}{}\n", levels.join("/"))
}

/// Own grants come before the denials of patterns, and own denials have no `#`. So no line hides a marker.
fn generated_acl(seed: u64) -> Result<String> {
    let (mut random, mut acl) = (StdRng::seed_from_u64(seed), String::new());
    let markers = ROOTS.map(|root| format!("{root}/m/m/m"));
    for name in ["", "a", "b", "a/b", "e@x y", "a+", "a"] {
        if !name.is_empty() {
            writeln!(acl, "user {name}")?;
        }
        for _ in 0..random.random_range(0..4_u8) {
            let line = generated_line(&mut random, "topic");
            acl += &if line.starts_with("topic deny") { line.replace("/#", "") } else { line };
        }
        acl += &generated_line(&mut random, "pattern");
        for marker in &markers {
            writeln!(acl, "topic read {marker}")?;
        }
    }
    Ok(acl + "user root\ntopic #\ntopic $x/#\n")
}

async fn publish_on_all_topics(client: &mut Client) -> Result<Vec<String>> {
    let mut accepted = Vec::new();
    for topic in TOPICS {
        if client.send(Publish::new(topic, "own")).await? < 0x80 {
            accepted.push(format!("publishes {topic}"));
        }
    }
    Ok(accepted)
}

async fn verdicts(address: SocketAddr) -> Result<Verdicts> {
    let login = Connect::new(5, "root", PASSWORD).id("root");
    let mut root = until_ok("a login", async || Client::connect(address, &login).await).await;
    let (mut clients, mut found) = (Vec::<Client>::new(), Verdicts::new());
    for (who, (name, id)) in CLIENTS.into_iter().enumerate() {
        let password = if name.is_empty() { "" } else { PASSWORD };
        let mut client = Client::connect(address, &Connect::new(5, name, password).id(id)).await?;
        for filter in ["#", "$x/#", "$y/#"] {
            let code = client.subscribe(filter, 0).await?;
            found.entry(who).or_default().insert(format!("SUBACK {filter} {code}"));
        }
        clients.push(client);
    }
    let publishing: Vec<_> = clients.iter_mut().map(publish_on_all_topics).collect();
    for (who, accepted) in try_join_all(publishing).await?.into_iter().enumerate() {
        found.entry(who).or_default().extend(accepted);
    }
    for topic in TOPICS {
        root.publish(topic, "root").await?;
    }
    for first in ROOTS {
        root.publish(&format!("{first}/m/m/m"), "marker").await?;
    }
    for (who, client) in clients.iter_mut().enumerate() {
        for _ in ROOTS {
            let received = client.receive_until("marker").await?.into_iter();
            let of_root = received.filter(|it| it.payload == b"root");
            found
                .entry(who)
                .or_default()
                .extend(of_root.map(|it| format!("receives {}", it.topic)));
        }
    }
    Ok(found)
}

#[needs("mosquitto")]
#[tokio::test]
async fn generated_acl_files_give_the_same_verdicts_as_on_mosquitto() -> Result<()> {
    let first: u64 = std::env::var("SEED").map_or(Ok(1), |seed| seed.parse())?;
    let nodes = Nodes::start_with(1, &[("mqtt.anonymous_user", "mosquitto-anonymous")]).await?;
    let folder = tempfile::tempdir()?;
    let [conf, passwords, acl] = ["m.conf", "passwords", "acl"].map(|it| folder.path().join(it));
    let hashes = ["sha512", "sha512-pbkdf2"].into_iter().cycle();
    for (name, hash) in ["root", "a", "b", "a/b", "e@x y", "a+"].into_iter().zip(hashes) {
        add_password(&passwords, name, hash).await?;
    }
    let mut kinds = BTreeMap::<String, usize>::new();
    for seed in first..first + ACL_FILES {
        let (port, lines) = (ports::consecutive(1)?, generated_acl(seed)?);
        let files = format!("password_file {}\nacl_file {}", passwords.display(), acl.display());
        let listener =
            format!("listener {port} 127.0.0.1\nallow_anonymous true\nset_tcp_nodelay true");
        fs::write(&conf, format!("{listener}\n{files}\n"))?;
        fs::write(&acl, &lines)?;
        // mosquitto gives up being root before it reads them.
        for path in [folder.path(), &passwords, &acl] {
            fs::set_permissions(path, Permissions::from_mode(0o755))?;
        }
        let mut server = Command::new("/usr/sbin/mosquitto");
        let _server =
            server.arg("-c").arg(&conf).stderr(Stdio::null()).kill_on_drop(true).spawn()?;
        let expected = verdicts(ports::loopback(port)).await.context("mosquitto")?;

        nodes.drover(0, &["import", "mosquitto", &conf.to_string_lossy()]).await?;
        assert_eq!(
            verdicts(nodes.mqtt(0)).await?,
            expected,
            "Drover is left; SEED={seed}\n{lines}"
        );
        for verdict in expected.values().flatten() {
            *kinds.entry(verdict.split(' ').take(1).collect()).or_default() += 1;
        }
    }
    let all = CLIENTS.len() * TOPICS.len() * ACL_FILES as usize;
    for kind in ["publishes", "receives"] {
        assert!(
            (1..all).contains(&kinds[kind]),
            "the files allow nothing or everything: {kinds:?}"
        );
    }
    Ok(())
}

/// The contents of the guide's code blocks in one language.
fn blocks<'a>(guide: &'a str, language: &str) -> Vec<&'a str> {
    let inside = guide.split("```").skip(1).step_by(2);
    inside.filter_map(|block| block.strip_prefix(language)?.strip_prefix('\n')).collect()
}

/// Runs a command of the guide. Returns its output.
async fn run(line: &str, nodes: &Nodes, folder: &Path) -> Result<String> {
    let conf = folder.join("mosquitto.conf");
    let line = line.replace("/etc/mosquitto/mosquitto.conf", &conf.to_string_lossy());
    let words: Vec<_> = line.split(' ').map(|word| word.trim_matches('\'')).collect();
    if words[0] == "drover" {
        return nodes.drover(0, &words[1..]).await;
    }
    let port = nodes.mqtt(0).port().to_string();
    programs::run(Command::new(words[0]).args(&words[1..]).args(["-h", "127.0.0.1", "-p", &port]))
        .await
}

#[needs("mosquitto", "mosquitto_pub")]
#[tokio::test]
async fn the_guide_leads_from_an_empty_hub_to_charts_of_unchanged_clients() -> Result<()> {
    let guide = fs::read_to_string(programs::checkout().join("docs/guides/from-mosquitto.md"))?;
    let (nodes, folder) = (Nodes::start(1).await?, tempfile::tempdir()?);
    for (name, content) in ["mosquitto.conf", "greenhouse.acl"].iter().zip(blocks(&guide, "text")) {
        fs::write(folder.path().join(name), content)?;
    }
    for name in ["sensors", "ada@example.com"] {
        add_password(&folder.path().join("greenhouse.passwd"), name, "sha512-pbkdf2").await?;
    }
    for block in blocks(&guide, "console") {
        for step in block.split("$ ").skip(1) {
            let (line, shown) = step.split_once('\n').context("a line")?;
            let printed = run(line, &nodes, folder.path()).await?;
            for part in shown.lines().flat_map(|line| line.split('…')) {
                assert!(printed.contains(part.trim()), "{line}: {part} is not in {printed}");
            }
            if line.contains("--dry-run") {
                assert_eq!(nodes.drover(0, &["mqtt", "users", "list", "--json"]).await?, "");
            }
        }
    }
    let devices = nodes.drover(0, &["devices", "list", "--json"]).await?;
    assert_eq!(devices.lines().count(), 1, "random client ids create no devices: {devices}");

    let mut ada =
        Client::connect(nodes.mqtt(0), &Connect::new(5, "ada@example.com", PASSWORD)).await?;
    let again = "drover import mosquitto /etc/mosquitto/mosquitto.conf";
    let list = ["definitions", "list", "mqtt-user", "--json"];
    let before = nodes.drover(0, &list).await?;
    assert!(run(again, &nodes, folder.path()).await?.contains("0 replaced, 2 unchanged"));
    assert_eq!(nodes.drover(0, &list).await?, before);
    // The new salt changes only the hash.
    add_password(&folder.path().join("greenhouse.passwd"), "sensors", "sha512").await?;
    assert!(run(again, &nodes, folder.path()).await?.contains("1 replaced, 1 unchanged"));
    ada.ping().await.context("a repeated import ends no connection")?;
    let wrong = Client::connect(nodes.mqtt(0), &Connect::new(5, "sensors", "summer")).await;
    assert!(wrong.is_err_and(|error| error.to_string().contains("CONNACK 0x87")));

    let passwords = fs::read_to_string(folder.path().join("greenhouse.passwd"))?;
    let (_, hash) = passwords.lines().next().and_then(|it| it.split_once(':')).context("a hash")?;
    for noun in ["devices", "mqtt users"] {
        let refused =
            run(&format!("drover {noun} create x --password {hash}"), &nodes, folder.path()).await;
        assert!(refused.is_err_and(|error| error.to_string().contains("hash of a password")));
    }
    let person = json!({"role": "viewer", "password": hash}).to_string();
    let refused = nodes.drover(0, &["definitions", "put", "user", "x", &person]).await;
    assert!(refused.is_err_and(|error| error.to_string().contains("hash of a password")));
    let shown = nodes.drover(0, &list).await? + &nodes.drover(0, &["audit", "--json"]).await?;
    assert!(!shown.contains("$7$"), "{shown}");
    Ok(())
}

#[tokio::test]
async fn topics_name_devices_within_limits_and_sys_needs_a_grant() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    let mut own =
        Client::connect(nodes.mqtt(0), &create_device(&nodes, "own", "generic").await?).await?;
    let user = json!({
        "publish": ["#", "$SYS/#"], "subscribe": ["#", "$SYS/broker/retained messages/count"], "deny": ["safe/#"],
        "devicesInTopics": {"types": ["generic"], "createAtMost": 1},
    });
    // With this client id, the name has the form of Azure's dialect.
    let login = create_user(&nodes, "o'neil\\ hall/one", user).await?.id("one");
    let mut client = Client::connect(nodes.mqtt(0), &login).await?;
    client.subscribe("+/level", 1).await?;
    assert_eq!(client.send(Publish::new("safe/level", "1")).await?, 0x87);
    for topic in ["tank/level", "own/level", "beyond/level"] {
        client.send(Publish::new(topic, "71.5").retained()).await?;
        assert_eq!(client.receive().await?.topic, topic, "one copy is delivered");
    }
    client.send(Publish::new("Living%20room/humidity", "40")).await?;
    assert!(nodes.drover(0, &["readings", "tank"]).await?.contains("71.5"));
    assert!(!nodes.drover(0, &["readings", "own"]).await.unwrap_or_default().contains("71.5"));
    assert_eq!(nodes.drover(0, &["devices", "list", "--json"]).await?.lines().count(), 2);
    let denials = nodes.drover(0, &["mqtt", "denials"]).await?;
    assert!(denials.contains("device own") && denials.contains("createAtMost"), "{denials}");
    assert!(denials.contains(r#"no readings for "Living%20room""#), "{denials}");

    assert_eq!(own.subscribe("$SYS/#", 0).await?, 0x87);
    assert_eq!(client.send(Publish::new("$SYS/broker/uptime", "forged")).await?, 0x87);
    client.subscribe("$SYS/#", 1).await?;
    let first = client.receive().await?;
    assert_eq!((first.topic.as_str(), first.qos), ("$SYS/broker/retained messages/count", 0));
    assert_eq!(first.text(), "3");
    Ok(())
}

#[tokio::test]
async fn a_name_with_a_space_is_delivered_gets_readings_and_is_erased_with_its_topics() -> Result<()>
{
    let nodes = Nodes::start(1).await?;
    let user =
        json!({"publish": ["#"], "subscribe": ["#"], "devicesInTopics": {"types": ["generic"]}});
    let mut client =
        Client::connect(nodes.mqtt(0), &create_user(&nodes, "user", user).await?).await?;
    client.subscribe("+/level", 1).await?;
    for topic in ["Living room/level", "tank/level"] {
        client.send(Publish::new(topic, "71.5").retained()).await?;
        assert_eq!(client.receive().await?.topic, topic, "one copy is delivered");
    }
    assert!(nodes.drover(0, &["readings", "Living%20room"]).await?.contains("71.5"));
    // These topics have the key of a device, but none of its types has them.
    Client::connect(nodes.mqtt(0), &create_device(&nodes, "plug", "tasmota").await?).await?;
    let others = ["Living%20room/door", "tele/Living room/LWT", "tele/tank/LWT", "plug/door"];
    for topic in others.into_iter().chain(["cmnd/plug/POWER"]) {
        client.send(Publish::new(topic, "1").retained()).await?;
    }
    nodes.drover(0, &["twins", "patch", "plug", "--tags", r#"{"deviceType":"gone"}"#]).await?;
    for device in ["tank", "plug"] {
        nodes.drover(0, &["devices", "delete", device]).await?;
    }
    let said = nodes.drover(0, &["devices", "erase", "Living%20room"]).await?;
    assert!(said.contains("erase '~Living%20room'"), "{said}");
    let retained = nodes.drover(0, &["mqtt", "retained", "#"]).await?;
    assert!(others.iter().all(|topic| retained.contains(topic)), "{retained}");
    assert!(!retained.contains("/level") && !retained.contains("cmnd"), "{retained}");
    Ok(())
}

#[tokio::test]
async fn a_topic_writes_no_isolated_device_nor_one_of_a_deleted_user_and_creates_no_group()
-> Result<()> {
    let nodes = Nodes::start(1).await?;
    let user = json!({"publish": ["#"], "devicesInTopics": {"types": ["generic"]}});
    let mut former =
        Client::connect(nodes.mqtt(0), &create_user(&nodes, "former", user.clone()).await?).await?;
    let mut client =
        Client::connect(nodes.mqtt(0), &create_user(&nodes, "user", user).await?).await?;
    former.publish("orphan/level", "1").await?;
    client.publish("isolated/level", "1").await?;
    client.publish("orphan/level", "2").await?;
    nodes.drover(0, &["mqtt", "users", "delete", "former"]).await?;
    nodes.drover(0, &["twins", "patch", "isolated", "--tags", r#"{"mqttIsolated":true}"#]).await?;
    for topic in ["orphan/level", "isolated/level", "@hub/level", "tank/level"] {
        assert_eq!(client.send(Publish::new(topic, "3").qos(2)).await?, 0);
    }
    for (device, count) in [("orphan", 2), ("isolated", 1), ("tank", 1)] {
        let history = nodes.drover(0, &["messages", "history", device, "--json"]).await?;
        assert_eq!(history.lines().count(), count, "{history}");
    }
    assert_eq!(nodes.drover(0, &["devices", "list", "--json"]).await?.lines().count(), 3);
    Ok(())
}

/// The results of formulas make each small message about 370 KiB of telemetry. Twelve of them do not fit into one change.
#[tokio::test]
async fn a_batch_whose_telemetry_is_too_large_for_one_change_loses_none_of_it() -> Result<()> {
    const TANKS: u16 = 24;
    let nodes = Nodes::start(1).await?;
    let formula = format!("IF(t > 0, '{}', undefined)", "x".repeat(128));
    let readings: BTreeMap<_, _> =
        (0..32_u8).map(|number| (format!("f{number}"), json!({ "formula": formula }))).collect();
    let tank = json!({
        "own": ["tanks/{device}"], "up": [{"topic": "tanks/{device}"}], "readings": readings,
    });
    nodes.drover(0, &["types", "put", "tank", &tank.to_string()]).await?;
    let user = json!({"publish": ["tanks/#"], "devicesInTopics": {"types": ["tank"]}});
    let mut client =
        Client::connect(nodes.mqtt(0), &create_user(&nodes, "bridge", user).await?).await?;

    // The hub batches the messages of one write.
    let (samples, mut packets) = (json!(vec![json!({"t": 1}); 90]).to_string(), Vec::<u8>::new());
    for id in 1..=TANKS {
        packets.extend(Publish { id, ..Publish::new(&format!("tanks/t{id}"), &samples) }.encode(5));
    }
    client.write(&packets).await?;
    for _ in 0..TANKS {
        assert_eq!(client.expect(Kind::Puback).await?.code(), 0);
    }
    for id in 1..=TANKS {
        let history =
            nodes.drover(0, &["messages", "history", &format!("t{id}"), "--json"]).await?;
        assert_eq!(history.lines().count(), 1, "the telemetry of t{id}");
    }
    Ok(())
}
