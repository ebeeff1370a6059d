//! Tests the logins of the broker and their permissions: who gets in, which topics it may use, and when its right ends.

use std::time::Duration;

use anyhow::{Context, Result};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use drover_proto::admin::Thumbprints;
use drover_proto::admin::authentication::Kind;
use drover_tests::certificates::Identity;
use drover_tests::clients::broker::{
    CALM, Client, Connect, PASSWORD, Publish, create_device, create_user,
};
use drover_tests::https::Https;
use drover_tests::nodes::Nodes;
use drover_tests::{until, until_ok};
use futures::{StreamExt as _, stream};
use serde_json::{Value, json};
use tokio::time::Instant;

const NOT_AUTHORIZED: u8 = 0x87;

/// Runs a command whose words contain no spaces.
async fn drover(nodes: &Nodes, line: &str) -> Result<String> {
    nodes.drover(0, &line.split(' ').collect::<Vec<_>>()).await
}

/// The secret that a command has generated.
async fn generated(nodes: &Nodes, line: &str) -> Result<String> {
    let shown: Value = serde_json::from_str(&drover(nodes, &format!("{line} --json")).await?)?;
    let secret = shown.pointer("/authentication/secret").or(shown.pointer("/password/secret"));
    Ok(secret.and_then(Value::as_str).with_context(|| format!("no secret in {shown}"))?.to_owned())
}

async fn connect(nodes: &Nodes, login: &Connect) -> Result<Client> {
    Client::connect(nodes.mqtt(0), login).await
}

async fn refusal(nodes: &Nodes, login: &Connect) -> String {
    connect(nodes, login).await.map_or_else(|error| error.to_string(), |_| "accepted".to_owned())
}

async fn is_denied(nodes: &Nodes, login: &Connect) -> bool {
    refusal(nodes, login).await.contains("CONNACK 0x87")
}

/// A back end that receives everything.
async fn observer(nodes: &Nodes) -> Result<Client> {
    let login = create_user(nodes, "observer", json!({"subscribe": ["#"]})).await?;
    let mut observer = connect(nodes, &login.id("one")).await?;
    assert_eq!(observer.subscribe("#", 1).await?, 1);
    Ok(observer)
}

#[tokio::test]
async fn each_kind_of_login_gets_its_own_topics_and_no_api_shows_its_secret() -> Result<()> {
    let nodes = Nodes::start_with(1, &[("mqtt.anonymous_user", "guest")]).await?;
    let nobody = Connect::new(5, "", "");
    assert!(is_denied(&nodes, &nobody).await, "the user guest does not exist yet");
    let mut observer = observer(&nodes).await?;
    let password = generated(&nodes, "devices create boiler --password").await?;
    let token = generated(&nodes, "devices create meter --type generic --token").await?;
    let of_user = generated(&nodes, "mqtt users create guest --publish lobby/#").await?;
    drover(&nodes, "devices create kettle --password a-chosen-password").await?;
    for (login, topic) in [
        (Connect::new(4, "boiler", &password).id("any"), "boiler/t"),
        (Connect::new(5, "kettle", "a-chosen-password"), "kettle/t"),
        (Connect::new(5, &token, ""), "meter/t"),
        (Connect::new(5, "guest", &of_user), "lobby/named"),
        (nobody, "lobby/anonymous"),
    ] {
        connect(&nodes, &login).await.context(topic)?.publish(topic, "1").await?;
        assert_eq!(observer.receive().await?.topic, topic);
    }

    let certificate = Identity::self_signed("any")?;
    let known = Thumbprints { primary: certificate.sha256()?, secondary: String::new() };
    nodes.admin(0)?.create_device_with("valve", Kind::SelfSigned(known)).await?;
    let tls = certificate.tls(&nodes.ca())?;
    let login = Connect::new(4, "?SDK=Python", "");
    let mut valve =
        Client::over(tls.connect(nodes.mqtts(0)).await?, &login.clone().id("valve")).await?;
    valve.publish("valve/t", "1").await?;
    assert_eq!(observer.receive().await?.topic, "valve/t");
    let other = Client::over(tls.connect(nodes.mqtts(0)).await?, &login.id("boiler")).await;
    assert!(other.is_err_and(|error| error.to_string().contains("CONNACK 0x05")));

    let azure_key = nodes.admin(0)?.create_device("pump").await?;
    for (user, password) in [
        ("boiler", of_user.as_str()),
        ("kettle", "another-password"),
        ("guest", &password),
        ("meter", &token),
        ("pump", &azure_key),
        (&password, ""),
        (&token, "a-password"),
    ] {
        assert!(is_denied(&nodes, &Connect::new(5, user, password)).await, "{user}");
    }
    let taken = drover(&nodes, &format!("devices create thief --token {token}")).await;
    assert!(taken.is_err_and(|error| format!("{error:#}").contains("another device")));

    let mut shown = String::new();
    for line in ["devices list", "mqtt users list", "definitions list mqtt-user", "mqtt denials"] {
        shown += &drover(&nodes, &format!("{line} --json")).await?;
    }
    shown += &nodes.log(0);
    assert!(
        shown.contains(r#""type":"token""#) && shown.contains("the password is wrong"),
        "{shown}"
    );
    for secret in [&password, &token, &of_user, "a-chosen-password", "passwordHashes"] {
        assert!(!shown.contains(secret), "{secret} is in {shown}");
    }
    Ok(())
}

#[tokio::test]
async fn a_topic_of_another_is_denied_with_a_reason_and_the_connection_stays() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    let mut observer = observer(&nodes).await?;
    let login = create_device(&nodes, "boiler", "generic").await?;
    let forged_will = Publish::new("kettle/status", "forged").retained();
    let mut boiler = connect(&nodes, &login.clone().will(forged_will)).await?;
    assert_eq!(boiler.send(Publish::new("kettle/t", "forged").retained()).await?, NOT_AUTHORIZED);
    for filter in ["kettle/#", "+/t", "$drover/devices/boiler/telemetry"] {
        assert_eq!(boiler.subscribe(filter, 1).await?, NOT_AUTHORIZED, "{filter}");
    }
    // The takeover would publish the will.
    let mut boiler = connect(&nodes, &Connect { level: 4, ..login }).await?;
    boiler.publish("kettle/t", "forged").await?;
    assert_eq!(boiler.subscribe("kettle/#", 1).await?, 0x80);
    boiler.send(Publish::new("boiler/t", "marker").retained()).await?;
    assert_eq!(observer.receive_until("marker").await?, []);
    let retained = drover(&nodes, "mqtt retained").await?;
    assert!(retained.contains("boiler/t") && !retained.contains("kettle"), "{retained}");

    let grants = json!({"publish": ["boiler/#"], "subscribe": ["#"], "deny": ["boiler/safe/#"]});
    let login = create_user(&nodes, "home", grants).await?.id("one");
    let _former = connect(&nodes, &login.clone().will(Publish::new("kettle/gone", "1"))).await?;
    let mut home = connect(&nodes, &login).await?;
    assert_eq!(home.subscribe("boiler/safe/#", 1).await?, NOT_AUTHORIZED);
    assert_eq!(home.subscribe("boiler/+/code", 1).await?, 1);
    assert_eq!(home.send(Publish::new("boiler/safe/code", "1")).await?, NOT_AUTHORIZED);
    boiler.publish("boiler/safe/code", "secret").await?;
    boiler.publish("boiler/open/code", "marker").await?;
    assert_eq!(home.receive_until("marker").await?, []);

    for (line, expected) in [
        ("mqtt why boiler kettle/t", "the topic belongs to the device kettle"),
        ("mqtt why boiler boiler/t", "the type generic grants it"),
        ("mqtt why home boiler/safe/code", "deny has boiler/safe/#"),
        ("mqtt denials", "a publish on boiler/safe/code was denied"),
        ("mqtt denials", "the will on kettle/gone was denied"),
        ("messages trace --device boiler", "a publish on kettle/t was denied"),
        ("mqtt sessions home", "one"),
    ] {
        let said = drover(&nodes, line).await?;
        assert!(said.contains(expected), "{line}: {said}");
    }
    observer.ping().await.context("another user's client id has taken its session")?;

    drover(&nodes, r#"twins patch boiler --tags {"deviceType":"tasmota"}"#).await?;
    boiler.until_closed().await.context("the rights of its former type")?;
    Ok(())
}

#[tokio::test]
async fn a_revoked_login_ends_at_every_node_without_its_will() -> Result<()> {
    let nodes = Nodes::start_with(3, &CALM).await?;
    let mut observer = observer(&nodes).await?;
    let elsewhere = async |login: &Connect| {
        until_ok("a login", async || Client::connect(nodes.mqtt(1), login).await).await
    };
    let old = create_device(&nodes, "boiler", "generic").await?;
    let mut boiler = elsewhere(&old.clone().will(Publish::new("boiler/status", "gone"))).await;
    let password = generated(&nodes, "devices update boiler --password --keep-former").await?;
    boiler.until_closed().await?;
    let new = Connect::new(5, "boiler", &password);
    connect(&nodes, &old).await.context("the former password")?;
    drover(&nodes, "devices update boiler --drop-former").await?;
    assert!(is_denied(&nodes, &old).await);

    let home = create_user(&nodes, "home", json!({"publish": ["boiler/#"]})).await?;
    let will = Publish::new("boiler/home", "gone");
    let mut client = elsewhere(&home.clone().will(will)).await;
    assert_eq!(client.send(Publish::new("kettle/t", "1")).await?, NOT_AUTHORIZED);
    let denials = async || drover(&nodes, "mqtt denials").await.unwrap_or_default();
    until("the denial at the other node", denials, |it| it.contains("kettle/t")).await;
    drover(&nodes, "mqtt users update home --subscribe boiler/#").await?;
    client.until_closed().await?;
    let stored = home.clone().id("stored").persistent();
    elsewhere(&stored).await.disconnect().await?;
    let mut client = elsewhere(&home).await;
    drover(&nodes, "mqtt users delete home").await?;
    client.until_closed().await?;
    assert!(is_denied(&nodes, &home).await);

    let no_session = async || {
        let sessions = drover(&nodes, "mqtt sessions home --json").await?;
        anyhow::ensure!(sessions.is_empty(), "{sessions}");
        Ok(())
    };
    until_ok("the sessions to end", no_session).await;
    connect(&nodes, &new).await?.publish("boiler/t", "marker").await?;
    assert_eq!(observer.receive_until("marker").await?, []);
    Ok(())
}

#[tokio::test]
async fn a_shared_login_opens_only_the_devices_that_it_may_create() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    let fleet = json!({"types": ["generic", "tasmota"], "ids": ["plug*"], "createAtMost": 2});
    let login = create_user(&nodes, "plugs", json!({"sharedByDevices": fleet})).await?;
    let named = |id: &str| login.clone().id(id);
    create_device(&nodes, "plug-own", "generic").await?;
    for id in ["plug-own", "boiler", "plug~child", ""] {
        assert!(is_denied(&nodes, &named(id)).await, "{id}");
    }
    let by_will = named("DVES_1").will(Publish::new("tele/plug1/LWT", "Offline"));
    let mut first = connect(&nodes, &by_will).await?;
    first.publish("tele/plug1/SENSOR", "{}").await?;
    let mut second = connect(&nodes, &named("plug2")).await?;
    second.publish("plug2/t", "1").await?;
    assert_eq!(second.send(Publish::new("tele/plug1/SENSOR", "{}")).await?, NOT_AUTHORIZED);
    assert!(is_denied(&nodes, &named("plug3")).await);
    assert!(drover(&nodes, "messages trace --device plug3").await?.contains("createAtMost"));
    assert!(is_denied(&nodes, &Connect::new(5, "plug2", PASSWORD)).await);

    drover(&nodes, "devices update plug2 --password").await?;
    second.until_closed().await?;
    assert!(is_denied(&nodes, &named("plug2")).await, "it has a password of its own now");
    drover(&nodes, "devices delete plug2").await?;
    connect(&nodes, &named("plug3")).await.context("a deleted device makes room")?;
    drover(&nodes, "mqtt users delete plugs").await?;
    first.until_closed().await?;
    Ok(())
}

#[tokio::test]
async fn a_guesser_is_slowed_down_and_a_user_has_a_thousand_sessions() -> Result<()> {
    let settings = [("limits.login_failures", "2"), ("mqtt.anonymous_user", "guest")];
    let nodes = Nodes::start_with(1, &settings).await?;
    create_user(&nodes, "guest", json!({})).await?;
    drover(&nodes, "devices create kettle --password winter").await?;
    let (guess, right) = (Connect::new(5, "kettle", "summer"), Connect::new(5, "kettle", "winter"));
    let guest = Connect::new(5, "", "").id("kettle");
    let guessing = async {
        let began = Instant::now();
        for _ in 0..3 {
            assert!(is_denied(&nodes, &guess).await);
            // A login without a password must not forgive the failures of a name.
            until_ok("a guest", async || connect(&nodes, &guest).await).await;
        }
        assert!(began.elapsed() >= Duration::from_millis(2_500), "a queue, and a late refusal");
        connect(&nodes, &right).await.context("the owner is not locked out")
    };

    let login = create_user(&nodes, "many", json!({})).await?.persistent();
    let numbered = |number: u32| login.clone().id(&number.to_string());
    let filling = stream::iter(0..1_000).for_each_concurrent(32, async |number| {
        until_ok("a session", async || connect(&nodes, &numbered(number)).await).await;
    });
    tokio::join!(guessing, filling).0?;
    assert!(refusal(&nodes, &numbered(1_000)).await.contains("CONNACK 0x88"));
    assert!(drover(&nodes, "mqtt denials").await?.contains("1000 sessions"));
    assert!(connect(&nodes, &numbered(7)).await?.session_present);
    let clean = Connect::new(5, "many", PASSWORD).id("1000");
    let _clean = connect(&nodes, &clean).await.context("a clean session needs no place")?;
    assert!(refusal(&nodes, &numbered(1_000)).await.contains("CONNACK 0x88"), "nor gives one");
    Ok(())
}

#[tokio::test]
async fn a_request_to_ingest_is_a_publish_of_its_device() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    let mut observer = observer(&nodes).await?;
    create_device(&nodes, "hall:7", "generic").await?;
    let token = generated(&nodes, "devices create meter --token").await?;
    let basic = |pair: String| format!("Authorization: Basic {}", STANDARD.encode(pair));
    let (hall, meter) =
        (basic(format!("hall%3A7:{PASSWORD}")), format!("Authorization: Bearer {token}"));
    let large = "1".repeat(1024 * 1024 + 1);
    for (login, topic, body, status) in [
        ("X-No: login", "meter/flow", "1", 401),
        (&basic("hall%3A7:wrong".to_owned()), "hall:7/t", "1", 401),
        (&basic(format!("observer:{PASSWORD}")), "meter/flow", "1", 401),
        (&hall, "meter/flow", "1", 403),
        (&meter, "meter/%23", "1", 400),
        (&meter, "meter/flow", &large, 413),
        (&meter, "meter/flow%20rate", "12.5", 204),
        (&hall, "hall:7/t", "21", 204),
    ] {
        let mut https = Https::connect(nodes.https(0), &nodes.tls()?).await?;
        let answer = https.ask(&format!("POST /ingest/{topic}"), &[login], body.as_bytes()).await?;
        assert_eq!(answer.status, status, "{topic}: {}", String::from_utf8_lossy(&answer.body));
        if status == 204 {
            let received = observer.receive().await?;
            assert_eq!((received.text(), received.topic), (body.into(), topic.replace("%20", " ")));
        }
    }
    let readings = drover(&nodes, "readings meter").await?;
    assert!(readings.contains("12.5"), "{readings}");
    Ok(())
}
