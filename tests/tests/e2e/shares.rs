//! Tests that an identity which floods a pool gets only its share, while others are served (P6).

use std::time::Duration;

use anyhow::{Context as _, Result};
use drover_chaos::amqp::connection::{Connection, Source};
use drover_chaos::amqp::hub::{put_token, until_attached};
use drover_chaos::sas;
use drover_proto::admin::DeleteDeviceRequest;
use drover_tests::clients::broker::{Client, create_user};
use drover_tests::clients::{Admin, Device, HOST};
use drover_tests::https::Https;
use drover_tests::nodes::Nodes;
use drover_tests::{needs, until};
use futures::future::join_all;
use serde_json::json;
use tokio::time::Instant;
use tonic::Code;

use crate::firmware_devices::metric;

const THROTTLED: (u16, &str) = (429, "ThrottlingException");
const GET_TWIN: &str = "GET /twins/pump?api-version=2021-04-12";

/// A node with the device `pump` and the policies `greedy` and `modest`, which all have the same key.
struct Hub {
    nodes: Nodes,
    key: String,
}

impl Hub {
    async fn start(settings: &[(&str, &str)]) -> Result<Self> {
        let nodes = Nodes::start_with(1, settings).await?;
        let key = nodes.admin(0)?.create_device("pump").await?;
        for name in ["greedy", "modest"] {
            let line = format!(
                "policies put {name} --permissions registry-write,service-connect --primary-key {key}"
            );
            nodes.drover(0, &line.split(' ').collect::<Vec<_>>()).await?;
        }
        Ok(Self { nodes, key })
    }

    fn grpc(&self, policy: &str) -> Result<Admin> {
        let key = format!("{policy} {}", self.key);
        Admin::connect(&self.nodes.ca(), self.nodes.grpc(0), Some(&key))
    }

    async fn rest(&self, policy: &str) -> Result<Https> {
        let mut client = Https::connect(self.nodes.https(0), &self.nodes.tls()?).await?;
        client.token = Some(sas::token(HOST, &self.key, Some(policy))?);
        Ok(client)
    }

    async fn https(&self, device: &str, key: &str) -> Result<Https> {
        Https::log_in(self.nodes.https(0), &self.nodes.tls()?, device, key).await
    }

    /// A connection that has a token and no session.
    async fn amqp(&self, device: &str, key: &str) -> Result<Connection> {
        let audience = format!("{HOST}/devices/{device}");
        self.amqp_with(&audience, &sas::token(&audience, key, None)?).await
    }

    async fn amqp_of_policy(&self, policy: &str) -> Result<Connection> {
        self.amqp_with(HOST, &sas::token(HOST, &self.key, Some(policy))?).await
    }

    async fn amqp_with(&self, audience: &str, token: &str) -> Result<Connection> {
        let mut connection =
            Connection::open(self.nodes.amqps(0), &self.nodes.tls()?, HOST).await?;
        connection.attach_target("$cbs");
        let answers = Source { address: "$cbs", credit: 8, ..Source::default() };
        let answers = connection.attach_source(answers);
        until_attached(&mut connection, answers).await?;
        put_token(&mut connection, audience, token).await?;
        Ok(connection)
    }
}

/// Opens connections until the node refuses the request, and returns those that it has served.
async fn flood(connect: impl AsyncFn() -> Result<Https>, request: &str) -> Result<Vec<Https>> {
    let mut held = Vec::new();
    loop {
        let mut client = connect().await?;
        let answer = client.ask(request, &[], b"").await?;
        if answer.status >= 300 {
            assert_eq!(answer.outcome(), THROTTLED);
            return Ok(held);
        }
        held.push(client);
    }
}

#[needs("time")]
#[tokio::test]
async fn an_identity_gets_its_share_of_connections_and_loses_them_when_it_is_deleted() -> Result<()>
{
    let settings = [
        ("limits.connections", "64"),
        ("limits.connections_per_device", "8"),
        ("limits.grpc_connections", "32"),
        // No connection ends because it is idle.
        ("limits.connect_timeout", "5m"),
    ];
    let hub = Hub::start(&settings).await?;
    let (nodes, owner) = (&hub.nodes, hub.nodes.admin(0)?);
    let key = owner.create_device("hog").await?;
    let _amqp = [hub.amqp("hog", &key).await?, hub.amqp_of_policy("greedy").await?];
    let of_device =
        flood(async || hub.https("hog", &key).await, "POST /devices/hog/messages/events").await?;
    assert!(hub.amqp("hog", &key).await.is_err());
    assert!(Device::connect(nodes.mqtt(0), "hog", &key).await.is_err());
    let of_policy = flood(async || hub.rest("greedy").await, GET_TWIN).await?;
    assert_eq!((of_device.len(), of_policy.len()), (7, 31));
    let channels = (0..16).map(|_| hub.grpc("greedy")).collect::<Result<Vec<_>>>()?;
    for channel in &channels {
        channel.twin("pump").await?;
    }
    let refused = hub.grpc("greedy")?.twin("pump").await.expect_err("it has half of the port");
    assert_eq!(refused.code(), Code::ResourceExhausted, "{refused}");

    let (mut pump, mut modest) = (hub.https("pump", &hub.key).await?, hub.rest("modest").await?);
    let mut serves_others = async || {
        assert_eq!(pump.ask("POST /devices/pump/messages/events", &[], b"1").await?.status, 204);
        assert_eq!(modest.ask(GET_TWIN, &[], b"").await?.status, 200);
        hub.grpc("modest")?.twin("pump").await?;
        Device::connect(nodes.mqtt(0), "pump", &hub.key).await?.send("2").await
    };
    serves_others().await?;

    let request = DeleteDeviceRequest { id: "hog".to_owned(), if_match: String::new() };
    owner.devices.clone().delete_device(request).await?;
    nodes.drover(0, &["policies", "delete", "greedy"]).await?;
    for (port, left) in [("devices", 2), ("api", 1)] {
        let name = format!("admission_proven{{port=\"{port}\"}}");
        until(&name, async || metric(nodes, 0, &name).await, |open| *open == left).await;
    }
    serves_others().await
}

#[needs("time")]
#[tokio::test]
async fn a_back_end_above_its_rate_is_slowed_down_and_others_are_not() -> Result<()> {
    let settings = [("limits.back_end_requests_per_second", "2"), ("limits.back_end_burst", "10")];
    let hub = Hub::start(&settings).await?;
    let (mut greedy, mut refused) = (hub.rest("greedy").await?, None);
    for _ in 0..200 {
        let answer = greedy.ask(GET_TWIN, &[], b"").await?;
        if answer.status != 200 {
            refused = Some(answer);
            break;
        }
    }
    let refused = refused.context("no request was refused")?;
    assert_eq!((refused.outcome(), refused.header("retry-after")), (THROTTLED, Some("1")));
    assert_eq!(hub.rest("modest").await?.ask(GET_TWIN, &[], b"").await?.status, 200);

    let greedy = hub.grpc("greedy")?;
    let answers = join_all((0..100).map(|_| greedy.twin("pump"))).await;
    assert!(answers.iter().flatten().count() >= 10, "the first calls wait for their turn");
    let refused = answers.into_iter().find_map(Result::err).context("no call was refused")?;
    assert_eq!(refused.code(), Code::ResourceExhausted, "{refused}");
    assert!(refused.message().contains("policy greedy"), "{refused}");

    let login = create_user(&hub.nodes, "app", json!({"publish": ["pump/#"]})).await?;
    let began = Instant::now();
    for session in ["one", "two"] {
        let mut client = Client::connect(hub.nodes.mqtt(0), &login.clone().id(session)).await?;
        for _ in 0..8 {
            client.publish("pump/set", "1").await?;
        }
    }
    assert!(began.elapsed() > Duration::from_secs(2), "six messages are beyond the burst");
    Ok(())
}

#[tokio::test]
async fn the_unfinished_request_of_a_back_end_takes_only_its_own_share_of_bytes() -> Result<()> {
    let hub = Hub::start(&[("limits.request_bytes", "4MiB")]).await?;
    let (mut stalled, greedy) = (hub.rest("greedy").await?, hub.grpc("greedy")?);
    let headers = ["Content-Length: 1048576", "Expect: 100-continue"];
    stalled.begin("PATCH /twins/pump?api-version=2021-04-12", &headers).await?;
    assert_eq!(stalled.answer().await?.status, 100, "the node has begun to read the body");
    let refused = greedy.twin("pump").await.expect_err("both protocols have one share");
    assert_eq!(refused.code(), Code::ResourceExhausted, "{refused}");
    hub.grpc("modest")?.twin("pump").await?;
    drop(stalled);
    until("the share to be free", async || greedy.twin("pump").await, Result::is_ok).await?;
    Ok(())
}
