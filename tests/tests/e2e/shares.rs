//! Tests that an identity which floods a pool gets only its share, while others are served (P6).

use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context as _, Result};
use drover_chaos::amqp::connection::{Connection, Event, Source};
use drover_chaos::amqp::hub::{put_token, send, until_attached, until_credit};
use drover_chaos::sas;
use drover_proto::admin::methods_client::MethodsClient;
use drover_proto::admin::read_stream_request::From as ReadFrom;
use drover_proto::admin::twins_client::TwinsClient;
use drover_proto::admin::{
    BulkCreateDevicesRequest, CreateDeviceRequest, DeleteDeviceRequest, GetTwinRequest,
    InvokeMethodRequest, ReadStreamRequest,
};
use drover_tests::clients::broker::{Client, create_user};
use drover_tests::clients::{Admin, Device, HOST};
use drover_tests::https::Https;
use drover_tests::nodes::Nodes;
use drover_tests::{needs, programs, until};
use futures::future::{join_all, try_join_all};
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _, TryStreamExt as _};
use serde_json::json;
use tokio::time::{Instant, timeout};
use tonic::transport::{Certificate, Channel, ClientTlsConfig, Endpoint};
use tonic::{Code, Request, Status};

use crate::firmware_devices::metric;
use crate::sql::psql;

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
                "policies put {name} --permissions registry-write,service-connect,service-read --primary-key {key}"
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

    /// Makes 200 calls as `greedy` on each of these connections, which accept no response. One must be refused by the pool.
    async fn flood_calls<M, T, F: Future<Output = Result<T, Status>>>(
        &self,
        (pool, connections): (&str, usize),
        message: impl Fn(usize) -> M,
        call: impl Fn(Channel, Request<M>) -> F,
    ) -> Result<FuturesUnordered<F>> {
        let ca = Certificate::from_pem(std::fs::read(self.nodes.ca())?);
        let endpoint =
            Endpoint::from_shared(format!("https://{HOST}:{}", self.nodes.grpc(0).port()))?
                .tls_config(ClientTlsConfig::new().ca_certificate(ca))?
                .initial_stream_window_size(0_u32);
        let token = sas::token(HOST, &self.key, Some("greedy"))?;
        let mut calls = FuturesUnordered::new();
        for _ in 0..connections {
            let channel = endpoint.connect_lazy();
            for _ in 0..200 {
                let mut request = Request::new(message(calls.len()));
                request.metadata_mut().insert("authorization", token.parse()?);
                calls.push(call(channel.clone(), request));
            }
        }
        let first = timeout(Duration::from_mins(1), calls.next()).await?;
        let refused = first.and_then(Result::err).context("no call was refused")?;
        assert!(refused.message().contains(pool), "{refused}");
        Ok(calls)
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
        let name = format!("admission_authenticated{{port=\"{port}\"}}");
        until(&name, async || metric(nodes, 0, &name).await, |open| *open == left).await;
    }
    serves_others().await
}

#[needs("time")]
#[tokio::test]
async fn a_back_end_above_its_rate_is_slowed_down_and_others_are_not() -> Result<()> {
    let settings = [
        ("limits.back_end_requests_per_second", "2"),
        ("limits.back_end_burst", "10"),
        ("limits.connect_timeout", "5m"),
    ];
    let hub = Hub::start(&settings).await?;
    // All at once: one after another, slow requests would stay below the rate.
    let mut clients = Vec::new();
    for _ in 0..64 {
        clients.push(hub.rest("greedy").await?);
    }
    let answers = try_join_all(clients.iter_mut().map(|it| it.ask(GET_TWIN, &[], b""))).await?;
    let refused = answers.into_iter().find(|answer| answer.status != 200);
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

async fn create_devices(admin: &Admin, count: usize) -> Result<()> {
    let device = |number| CreateDeviceRequest { id: format!("d{number}"), ..Default::default() };
    let request = BulkCreateDevicesRequest { devices: (0..count).map(device).collect() };
    admin.devices.clone().bulk_create_devices(request).await?;
    Ok(())
}

#[needs("time")]
#[tokio::test]
async fn bulk_calls_bytes_and_amqp_commands_count_towards_the_rate() -> Result<()> {
    let settings = [("limits.back_end_requests_per_second", "2"), ("limits.back_end_burst", "10")];
    let hub = Hub::start(&settings).await?;
    let bulk = async {
        let owner = hub.nodes.admin(0)?;
        create_devices(&owner, 16).await?;
        owner.twin("pump").await?;
        anyhow::Ok(())
    };
    let bytes = async {
        let patch = json!({"a": "x".repeat(16 * 16 * 1024)});
        hub.grpc("greedy")?.patch_desired("pump", &patch).await.expect_err("it is too large");
        anyhow::Ok(())
    };
    let commands = async {
        let mut connection = hub.amqp_of_policy("modest").await?;
        let link = connection.attach_target("/messages/devicebound");
        for _ in 0..17 {
            until_credit(&mut connection, link).await?;
            let id = send(&mut connection, link, &[], b"for no device");
            while !matches!(connection.next().await?, Event::Settled(ids, _) if ids.contains(&id)) {
            }
        }
        anyhow::Ok(())
    };
    for (name, flood) in [
        ("bulk", bulk.boxed_local()),
        ("bytes", bytes.boxed_local()),
        ("AMQP", commands.boxed_local()),
    ] {
        let began = Instant::now();
        flood.await?;
        assert!(began.elapsed() > Duration::from_secs(3), "{name}: seven are beyond the burst");
    }
    Ok(())
}

#[needs("time")]
#[tokio::test]
async fn unread_responses_take_only_their_callers_shares_of_bytes_and_calls() -> Result<()> {
    let settings = [("limits.request_bytes", "8MiB"), ("limits.request_timeout", "1m")];
    let hub = Hub::start(&settings).await?;
    let (nodes, mut greedy, modest) = (&hub.nodes, hub.grpc("greedy")?, hub.grpc("modest")?);
    let mut pump = Device::connect(nodes.mqtt(0), "pump", &hub.key).await?;
    for _ in 0..5 {
        pump.send(&"x".repeat(200_000)).await?;
    }
    let (shard, mut streams) = (nodes.admin(0)?.messages_of("pump").await?[0].shard, Vec::new());
    for _ in 0..64 {
        let request =
            ReadStreamRequest { shard, from: Some(ReadFrom::Offset(0)), ..Default::default() };
        streams.push(greedy.messages.read_stream(request).await?.into_inner());
    }
    let name = r#"pool_refused_total{pool="API response bytes"}"#;
    until(name, async || metric(nodes, 0, name).await, |refused| *refused > 0).await;
    assert_eq!(modest.read(shard, 0, 0).await?.len(), 5);
    let mut ends = Vec::new();
    for stream in streams {
        ends.push(stream.try_collect::<Vec<_>>());
    }
    let dropped = join_all(ends).await.into_iter().find_map(Result::err).context("all arrived")?;
    assert!(dropped.message().contains("policy greedy has too many unread"), "{dropped}");
    assert_eq!(greedy.read(shard, 0, 0).await?.len(), 5, "the share is free again");

    let message = |_| GetTwinRequest { device_id: "pump".to_owned(), module_id: String::new() };
    let call = |channel: Channel, request: Request<GetTwinRequest>| async move {
        TwinsClient::new(channel).get_twin(request).await
    };
    let _unread = hub.flood_calls(("API calls", 21), message, call).await?;
    modest.twin("pump").await?;
    Ok(())
}

#[needs("psql")]
#[tokio::test]
async fn floods_of_methods_bodies_and_sql_connections_leave_room_for_others() -> Result<()> {
    let settings = [
        ("sql.connections", "2"),
        ("limits.connect_timeout", "5m"),
        // The audit records of a thousand calls must be written in this time.
        ("limits.request_timeout", "20s"),
    ];
    let hub = Hub::start(&settings).await?;
    let (nodes, owner) = (&hub.nodes, hub.nodes.admin(0)?);

    let sql = |policy: &str| psql(nodes, 0, policy, &hub.key);
    let _idle = sql("greedy").stdin(Stdio::piped()).kill_on_drop(true).spawn()?;
    let name = r#"admission_authenticated{port="sql"}"#;
    until(name, async || metric(nodes, 0, name).await, |open| *open == 1).await;
    let select = ["--command", "SELECT 1"];
    let refused = programs::run(sql("greedy").args(select)).await.expect_err("it has its half");
    assert!(refused.to_string().contains("too many connections"), "{refused}");
    programs::run(sql("modest").args(select)).await?;

    let (key, mut stalled) = (owner.create_device("hog").await?, Vec::new());
    let batch = "Content-Type: application/vnd.microsoft.iothub.json";
    let headers = [batch, "Content-Length: 524288", "Expect: 100-continue"];
    // The handshakes come first, because the node waits only so long for a body.
    for _ in 0..64 {
        stalled.push(hub.https("hog", &key).await?);
    }
    let mut waiting = hub.https("hog", &key).await?;
    let mut pump = hub.https("pump", &hub.key).await?;
    for client in &mut stalled {
        client.begin("POST /devices/hog/messages/events", &headers).await?;
    }
    for client in &mut stalled {
        assert_eq!(client.answer().await?.status, 100);
    }
    waiting.begin("POST /devices/hog/messages/events", &headers).await?;
    let posted = pump.ask("POST /devices/pump/messages/events", &[], &vec![0; 100_000]).await?;
    assert_eq!(posted.status, 204);
    assert!(waiting.answer().now_or_never().is_none(), "the device has announced 32 MiB");
    drop(stalled);
    assert_eq!(waiting.answer().await?.status, 100);

    create_devices(&owner, 100).await?;
    let message = |number: usize| InvokeMethodRequest {
        device_id: format!("d{}", number % 100),
        method_name: "wait".to_owned(),
        payload: "{}".to_owned(),
        connect_timeout: Duration::from_mins(4).try_into().ok(),
        ..InvokeMethodRequest::default()
    };
    let call = |channel: Channel, request: Request<InvokeMethodRequest>| async move {
        MethodsClient::new(channel).invoke_method(request).await
    };
    let _pending = hub.flood_calls(("pending methods", 6), message, call).await?;
    let failed = hub.grpc("modest")?.invoke("pump", "wait", "{}").await.expect_err("it is offline");
    assert!(failed.message().contains("not connected"), "{failed}");
    Ok(())
}
