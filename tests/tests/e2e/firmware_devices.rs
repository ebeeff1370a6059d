//! Tests downloads and hawkBit's DDI with requests that are written by hand. `firmware_agents` has the real clients.

use std::fs;

use anyhow::{Context as _, Result};
use drover_chaos::{http, ports};
use drover_proto::admin::GetDefinitionRequest;
use drover_tests::clients::Device;
use drover_tests::https::{Answer, Https};
use drover_tests::nodes::Nodes;
use drover_tests::{needs, programs, until, until_ok};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use rand::RngCore as _;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpSocket;
use tokio::process::Command;

use crate::revocation::run;

pub(crate) fn random_bytes(size: usize) -> Vec<u8> {
    let mut bytes = vec![0; size];
    rand::rng().fill_bytes(&mut bytes);
    bytes
}

/// Starts a campaign of one phase for `pump:{version}`, which has the version as its name.
pub(crate) async fn roll_out(nodes: &Nodes, version: &str, devices: &str, url: &str) -> Result<()> {
    let line = format!(
        "campaigns start {version} --firmware pump:{version} --url {url} --phases 100% --soak 0s --on-harm stop --devices"
    );
    nodes.drover(0, &line.split(' ').chain([devices]).collect::<Vec<_>>()).await.map(drop)
}

/// Waits until a campaign has this status, and returns its state.
pub(crate) async fn until_status(nodes: &Nodes, node: usize, name: &str, status: &str) -> Value {
    let state = async || -> Result<Value> {
        let request = GetDefinitionRequest { kind: "campaign".into(), name: name.into() };
        let campaign = nodes.admin(node)?.definitions.get_definition(request).await?;
        Ok(serde_json::from_str::<Value>(&campaign.into_inner().document)?["state"].take())
    };
    until(status, async || state().await.unwrap_or_default(), |state| state["status"] == status)
        .await
}

/// The desired and the reported properties.
async fn properties(nodes: &Nodes, node: usize, id: &str) -> Result<Value> {
    let twin = nodes.admin(node)?.twin(id).await?;
    let [desired, reported] = [twin.desired, twin.reported].map(Option::unwrap_or_default);
    let parse = serde_json::from_str::<Value>;
    let (version, desired, reported) =
        (reported.version, parse(&desired.properties)?, parse(&reported.properties)?);
    Ok(json!({ "desired": desired, "reported": reported, "reportedVersion": version }))
}

/// Waits until the properties of a device meet a condition, and returns them.
pub(crate) async fn until_twin(
    nodes: &Nodes,
    node: usize,
    id: &str,
    is_met: impl Fn(&Value) -> bool,
) -> Value {
    let look = async || properties(nodes, node, id).await.unwrap_or_default();
    until("the twin", look, |twin| !twin.is_null() && is_met(twin)).await
}

pub(crate) async fn until_offered(nodes: &Nodes, id: &str) -> Value {
    let mut twin = until_twin(nodes, 0, id, |twin| twin["desired"]["firmware"].is_object()).await;
    twin["desired"]["firmware"].take()
}

/// The value of the metric `drover_{name}`.
pub(crate) async fn metric(nodes: &Nodes, node: usize, name: &str) -> u64 {
    let page = until_ok("metrics", async || nodes.get(node, "/metrics").await).await;
    let value = http::metric(&page, &format!("drover_{name}")).unwrap_or_default();
    value.to_string().parse().expect("a count")
}

pub(crate) fn url(nodes: &Nodes) -> String {
    format!("https://localhost:{}", nodes.https(0).port())
}

fn path(url: &Value) -> String {
    format!("/{}", url.as_str().and_then(|url| url.splitn(4, '/').nth(3)).expect("a URL"))
}

async fn connect(nodes: &Nodes, node: usize) -> Result<Https> {
    Https::connect(nodes.https(node), &nodes.tls()?).await
}

async fn get(client: &mut Https, path: &str, headers: &[&str]) -> Result<Answer> {
    client.ask(&format!("GET {path}"), headers, b"").await
}

pub(crate) async fn curl(nodes: &Nodes, arguments: &[&str]) -> Result<String> {
    let mut curl = Command::new("curl");
    curl.current_dir(nodes.folder()).args([
        "-sS",
        "--fail",
        "--noproxy",
        "*",
        "--cacert",
        "ca.pem",
    ]);
    programs::run(curl.args(arguments)).await
}

#[needs("curl")]
#[tokio::test]
async fn a_device_downloads_ranges_of_its_own_offer_and_nothing_else() -> Result<()> {
    let nodes = Nodes::start_with(1, &[("limits.login_failures", "0")]).await?;
    let (admin, image) = (nodes.admin(0)?, b"0123456789".repeat(20_000));
    admin.create_device("pump").await?;
    admin.create_device("fan").await?;
    admin.upload_firmware("pump", "2", "pump.bin", &image).await?;
    let secret = admin.upload_firmware("pump", "3", "pump.bin", b"secret").await?;
    roll_out(&nodes, "2", "*", &url(&nodes)).await?;
    let offer = until_offered(&nodes, "pump").await;
    let (own, sha256) = (path(&offer["url"]), offer["sha256"].as_str().context("a hash")?);

    let head = curl(&nodes, &["--head", offer["url"].as_str().context("a URL")?]).await?;
    for line in ["Content-Length: 200000", "Accept-Ranges: bytes", &format!("ETag: \"{sha256}\"")] {
        assert!(head.contains(line), "{head}");
    }
    let mut client = connect(&nodes, 0).await?;
    let if_range = format!("If-Range: \"{sha256}\"");
    for (headers, status, range, body) in [
        (&[][..], 200, None, &image[..]),
        (&["Range: bytes=0-"], 206, Some("bytes 0-199999/200000"), &image),
        (
            &["Range: bytes=65530-200000", &if_range],
            206,
            Some("bytes 65530-199999/200000"),
            &image[65_530..],
        ),
        (&["Range: bytes=5-", "If-Range: \"other\""], 200, None, &image),
        (&["Range: bytes=200000-"], 416, Some("bytes */200000"), &[]),
        (&["If-Match: \"other\""], 412, None, &[]),
    ] {
        let answer = get(&mut client, &own, headers).await?;
        assert_eq!((answer.status, answer.header("content-range")), (status, range), "{headers:?}");
        assert!(answer.body == body, "{headers:?}");
    }
    let answer = get(&mut client, &own, &["Range: bytes=1-2,-3"]).await?;
    let kind = answer.header("content-type").context("a type")?;
    let boundary = kind.strip_prefix("multipart/byteranges; boundary=").context("many parts")?;
    let part = format!(
        "\r\n--{boundary}\r\nContent-Type: application/octet-stream\r\nContent-Range: bytes"
    );
    let parts = format!(
        "{part} 1-2/200000\r\n\r\n12{part} 199997-199999/200000\r\n\r\n789\r\n--{boundary}--\r\n"
    );
    assert_eq!(String::from_utf8_lossy(&answer.body), parts);

    let (began, checks) =
        (tokio::time::Instant::now(), metric(&nodes, 0, "downloads_checks_total").await);
    for _ in 0..100 {
        assert_eq!(get(&mut client, &own, &["Range: bytes=7-7"]).await?.body, b"7");
    }
    let checks = metric(&nodes, 0, "downloads_checks_total").await - checks;
    assert!(checks <= 1 + began.elapsed().as_secs() / 5, "{checks} reads at the leader");

    let others = path(&until_offered(&nodes, "fan").await["url"]);
    for wrong in [
        own.replace(sha256, &secret.artifact.context("an artifact")?.sha256),
        own.replace("/pump/", "/fan/"),
        own.replace("/pump/", "/unknown/"),
        own.replace("/pump/", "/pump/0"),
    ] {
        assert_eq!(get(&mut client, &wrong, &[]).await?.status, 403, "{wrong}");
    }
    let mut until_refused = async |path: &str| {
        let status =
            async || get(&mut client, path, &["Range: bytes=0-0"]).await.map(|it| it.status).ok();
        until("a refusal", status, |status| *status == Some(403)).await;
    };
    run(&nodes, "devices disable fan").await?;
    until_refused(&others).await;
    run(&nodes, "campaigns cancel 2").await?;
    until_refused(&own).await;
    Ok(())
}

#[needs("time")]
#[tokio::test]
async fn only_a_campaign_writes_an_offer() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    nodes.admin(0)?.create_device("pump").await?;
    nodes.admin(0)?.upload_firmware("pump", "2", "pump.bin", b"abc").await?;
    roll_out(&nodes, "2", "*", &url(&nodes)).await?;
    let offer = until_offered(&nodes, "pump").await;
    for writer in [
        "twins patch pump --desired FORGED",
        "twins replace pump --desired FORGED",
        "devices create fan --desired FORGED",
        r#"definitions put rule forge {"when":"t>1","desired":FORGED}"#,
        r#"definitions put configuration forge {"devices":"*","desired":FORGED}"#,
    ] {
        for forged in [r#"{"firmware":{"url":"x"}}"#, r#"{"%66irmware":{"url":"x"}}"#] {
            let refused = run(&nodes, &writer.replace("FORGED", forged)).await.expect_err(writer);
            assert!(refused.to_string().contains("only campaigns write"), "{refused}");
        }
    }
    let own = r#"--desired {"firmware":{"version":"9"}}"#;
    run(&nodes, &format!("devices create fan {own}")).await?;
    let refused =
        run(&nodes, &format!("twins patch pump {own}")).await.expect_err("it has an offer");
    assert!(refused.to_string().contains("only campaigns write"), "{refused}");
    let wanted = json!({ "firmware": offer, "rate": 5 });
    for desired in [&wanted, &json!({ "rate": 5 })] {
        run(&nodes, &format!("twins replace pump --desired {desired}")).await?;
        assert_eq!(properties(&nodes, 0, "pump").await?["desired"], wanted);
    }
    Ok(())
}

#[needs("cores")]
#[tokio::test]
async fn a_thousand_stalled_downloads_cost_little_and_delay_no_other_device() -> Result<()> {
    let maximum = getrlimit(Resource::Nofile).maximum;
    setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum })?;
    let nodes = Nodes::start_with(1, &[("downloads.per_device", "50")]).await?;
    let (admin, image, tls) = (nodes.admin(0)?, random_bytes(4 << 20), nodes.tls()?);
    let key = admin.create_device("quick").await?;
    let slow: Vec<_> = (0..25).map(|number| format!("slow-{number}")).collect();
    futures::future::try_join_all(slow.iter().map(|id| admin.create_device(id))).await?;
    admin.upload_firmware("pump", "2", "pump.bin", &image).await?;
    roll_out(&nodes, "2", "*", &url(&nodes)).await?;
    let mut paths = Vec::new();
    for id in &slow {
        paths.push(path(&until_offered(&nodes, id).await["url"]));
    }
    let before = metric(&nodes, 0, "process_resident_bytes").await;
    let stall = async |path: &String| {
        let socket = TcpSocket::new_v4()?;
        socket.set_recv_buffer_size(4096)?;
        let mut stream = tls.over(socket.connect(nodes.https(0)).await?).await?;
        stream
            .write_all(format!("GET {path} HTTP/1.1\r\nHost: localhost\r\n\r\n").as_bytes())
            .await?;
        stream.flush().await?;
        stream.read_u8().await.map(|_| stream)
    };
    let stalled = stream::iter(paths.iter().cycle().take(1000)).map(stall);
    let stalled: Vec<_> = stalled.buffer_unordered(16).try_collect().await?;

    let own = path(&until_offered(&nodes, "quick").await["url"]);
    assert!(get(&mut connect(&nodes, 0).await?, &own, &[]).await?.body == image);
    Device::connect(nodes.mqtt(0), "quick", &key).await?.send("{}").await?;
    let active = async || metric(&nodes, 0, "downloads_active").await;
    until("the stalled downloads", active, |count| *count == 1000).await;
    let grown = metric(&nodes, 0, "process_resident_bytes").await.saturating_sub(before);
    eprintln!("a stalled download needs {} bytes", grown / 1000);
    assert!(before > 0 && grown < 200 << 20, "{grown} bytes");
    drop(stalled);
    until("free slots", active, |count| *count == 0).await;
    Ok(())
}

#[needs("curl", "zstd")]
#[tokio::test]
async fn a_device_applies_its_delta_with_zstd() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    let (admin, old) = (nodes.admin(0)?, random_bytes(300_000));
    let new = [&old[..100_000], b"a fix", &old[100_000..]].concat();
    let key = admin.create_device("pump").await?;
    let mut pump = Device::connect(nodes.mqtt(0), "pump", &key).await?;
    pump.subscribe_twin().await?;
    pump.report(r#"{"firmware":{"state":"running","version":"1"}}"#).await?;
    admin.upload_firmware("pump", "1", "pump.img", &old).await?;
    admin.upload_firmware("pump", "2", "pump.img", &new).await?;
    run(&nodes, "firmware delta pump:2 --from 1").await?;
    roll_out(&nodes, "2", "*", &url(&nodes)).await?;

    let delta = until_offered(&nodes, "pump").await["delta"].take();
    assert!(delta["from"] == "1" && delta["size"].as_u64() < Some(3000), "{delta}");
    curl(&nodes, &["-o", "delta.zst", delta["url"].as_str().context("a URL")?]).await?;
    fs::write(nodes.folder().join("old.img"), old)?;
    let arguments = "-d --long=30 --patch-from old.img delta.zst -o new.img".split(' ');
    programs::run(Command::new("zstd").current_dir(nodes.folder()).args(arguments)).await?;
    assert!(fs::read(nodes.folder().join("new.img"))? == new);
    pump.report(r#"{"firmware":{"state":"running","version":"2"}}"#).await?;
    until_status(&nodes, 0, "2", "completed").await;
    Ok(())
}

/// A DDI client.
struct Controller {
    client: Https,
    base: String,
    /// The line that its feedback repeats.
    log: String,
}

impl Controller {
    async fn create(nodes: &Nodes, id: &str) -> Result<Self> {
        nodes.admin(0)?.create_device(id).await?;
        let token = run(nodes, &format!("devices target-token {id}")).await?;
        Self::with(nodes, id, &format!("TargetToken {}", token.trim())).await
    }

    async fn with(nodes: &Nodes, id: &str, header: &str) -> Result<Self> {
        let mut client = connect(nodes, 0).await?;
        client.token = Some(header.to_owned());
        Ok(Self {
            client,
            base: format!("/default/controller/v1/{id}"),
            log: "a log line ".repeat(200),
        })
    }

    async fn get(&mut self, rest: &str) -> Result<Answer> {
        get(&mut self.client, &format!("{}{rest}", self.base), &[]).await
    }

    async fn links(&mut self) -> Result<Vec<String>> {
        let poll = self.get("").await?.json()?;
        Ok(poll["_links"].as_object().with_context(|| poll.to_string())?.keys().cloned().collect())
    }

    async fn feedback(&mut self, resource: &str, execution: &str, finished: &str) -> Result<u16> {
        let details = vec![&self.log; 48];
        let status = json!({ "execution": execution, "result": { "finished": finished }, "details": details });
        let (request, body) =
            (format!("POST {}{resource}/feedback", self.base), json!({ "status": status }));
        Ok(self.client.ask(&request, &[], body.to_string().as_bytes()).await?.status)
    }

    async fn attributes(&mut self, mode: &str, data: Value) -> Result<u16> {
        let body = json!({ "mode": mode, "data": data }).to_string();
        Ok(self
            .client
            .ask(&format!("PUT {}/configData", self.base), &[], body.as_bytes())
            .await?
            .status)
    }
}

#[tokio::test]
async fn a_download_waits_without_a_slot_while_its_image_is_unavailable() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    let mut pump = Controller::create(&nodes, "pump").await?;
    nodes.admin(0)?.upload_firmware("pump", "2", "pump.bin", b"abc").await?;
    roll_out(&nodes, "2", "*", &url(&nodes)).await?;
    let offer = until_offered(&nodes, "pump").await;
    let sha256 = offer["sha256"].as_str().context("a hash")?;
    let part = nodes.data(0).join("store/artifacts").join(sha256).join(sha256);
    fs::remove_file(&part)?;

    let mut plain = connect(&nodes, 0).await?;
    plain.begin(&format!("GET {}", path(&offer["url"])), &[]).await?;
    let ddi = format!("GET {}/softwaremodules/{}/artifacts/pump.bin", pump.base, offer["id"]);
    pump.client.begin(&ddi, &[]).await?;
    let counts = async || {
        (metric(&nodes, 0, "downloads_waiting").await, metric(&nodes, 0, "downloads_active").await)
    };
    until("two waiting downloads", counts, |counts| *counts == (2, 0)).await;
    fs::write(&part, b"abc")?;
    for answer in [plain.answer().await?, pump.client.answer().await?] {
        assert_eq!((answer.status, answer.body), (200, b"abc".to_vec()));
    }
    Ok(())
}

#[tokio::test]
async fn a_ddi_client_writes_only_news_and_its_success_is_a_claim() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    let mut pump = Controller::create(&nodes, "pump").await?;
    assert_eq!(pump.get("").await?.json()?["config"]["polling"]["sleep"], "00:05:00");
    assert_eq!(pump.links().await?, ["configData"]);
    assert_eq!(pump.attributes("merge", json!({ "a.b": "1", "c": "2" })).await?, 200);
    assert_eq!(pump.attributes("remove", json!({ "c": "" })).await?, 200);
    assert_eq!(pump.attributes("merge", json!({ "c": "x".repeat(129) })).await?, 400);
    assert_eq!(
        properties(&nodes, 0, "pump").await?["reported"],
        json!({ "attributes": { "a_b": "1" } })
    );
    assert_eq!(pump.links().await?, [""; 0]);

    nodes.admin(0)?.upload_firmware("pump", "2", "pump.bin", b"abc").await?;
    roll_out(&nodes, "2", "*", "https://unused.example.com").await?;
    let id = until_offered(&nodes, "pump").await["id"].to_string();
    let (action, poll) = (format!("/deploymentBase/{id}"), pump.get("").await?.json()?);
    let link = format!("{}/DEFAULT/controller/v1/pump{action}", url(&nodes));
    let polling = json!({ "polling": { "sleep": "00:00:30" } });
    assert_eq!(
        poll,
        json!({ "config": polling, "_links": { "deploymentBase": { "href": link } } })
    );
    let deployment = pump.get(&action).await?.json()?;
    let chunk = &deployment["deployment"]["chunks"][0];
    assert_eq!([&deployment["id"], &chunk["part"], &chunk["version"]], [id.as_str(), "bApp", "2"]);
    let (links, mut stranger) = (&chunk["artifacts"][0]["_links"], connect(&nodes, 0).await?);
    assert_eq!(get(&mut stranger, &path(&links["download-http"]["href"]), &[]).await?.body, b"abc");
    let md5 = get(&mut stranger, &path(&links["md5sum"]["href"]), &[]).await?.body;
    assert_eq!(md5, b"900150983cd24fb0d6963f7d28e17f72  pump.bin");
    let file = format!("/softwaremodules/{id}/artifacts/pump.bin");
    assert_eq!(pump.get(&file).await?.body, b"abc");
    assert_eq!(get(&mut stranger, &format!("{}{file}", pump.base), &[]).await?.status, 401);

    let before = properties(&nodes, 0, "pump").await?;
    for execution in ["proceeding", "scheduled", "resumed", "download", "rejected"] {
        assert_eq!(pump.links().await?, ["deploymentBase"]);
        assert_eq!(pump.get(&action).await?.status, 200);
        assert_eq!(pump.feedback(&action, execution, "none").await?, 200);
        assert_eq!(pump.attributes("replace", json!({ "a.b": "1" })).await?, 200);
    }
    assert_eq!(properties(&nodes, 0, "pump").await?, before);
    assert_eq!(pump.feedback(&action, "exploded", "none").await?, 400);
    assert_eq!(pump.get(&format!("/cancelAction/{id}")).await?.status, 404);
    assert_eq!(pump.feedback(&format!("/cancelAction/{id}"), "closed", "success").await?, 405);

    assert_eq!(pump.feedback(&action, "closed", "success").await?, 200);
    assert_eq!(properties(&nodes, 0, "pump").await?["reported"]["firmware"]["state"], "installed");
    assert_eq!(pump.links().await?, ["configData"]);
    assert_eq!(pump.feedback(&action, "closed", "failure").await?, 410);
    assert_eq!(pump.get(&action).await?.status, 404);
    until_status(&nodes, 0, "2", "completed").await;
    Ok(())
}

#[tokio::test]
async fn a_ddi_client_that_claims_success_and_states_its_old_version_has_failed() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    let mut pump = Controller::create(&nodes, "pump").await?;
    assert_eq!(pump.attributes("merge", json!({ "firmwareVersion": "2" })).await?, 200);
    nodes.admin(0)?.upload_firmware("pump", "3", "pump.bin", b"abcd").await?;
    roll_out(&nodes, "3", "*", "https://unused.example.com").await?;
    let id = until_offered(&nodes, "pump").await["id"].to_string();
    let action = format!("/deploymentBase/{id}");
    assert_eq!(pump.get(&action).await?.status, 200);
    for line in ["Image invalid", "Update failed"] {
        pump.log = line.to_owned();
        assert_eq!(pump.feedback(&action, "proceeding", "none").await?, 200);
    }
    assert_eq!(
        properties(&nodes, 0, "pump").await?["reported"]["firmware"]["error"],
        "Image invalid"
    );
    // It refuses a cancellation, so the action continues.
    run(&nodes, "campaigns cancel 3").await?;
    until(
        "the cancellation",
        async || pump.links().await.unwrap_or_default(),
        |it| *it == ["cancelAction"],
    )
    .await;
    assert_eq!(pump.feedback(&format!("/cancelAction/{id}"), "rejected", "success").await?, 200);
    assert_eq!(pump.links().await?, ["deploymentBase"]);
    assert_eq!(pump.feedback(&action, "closed", "success").await?, 200);
    assert_eq!(pump.links().await?, ["configData"]);
    assert_eq!(pump.attributes("merge", json!({ "firmwareVersion": "2" })).await?, 200);
    assert_eq!(until_status(&nodes, 0, "3", "cancelled").await["counts"]["phases"][0]["failed"], 1);
    Ok(())
}

#[needs("curl")]
#[tokio::test]
async fn a_ddi_token_opens_only_ddi_and_only_for_its_own_devices() -> Result<()> {
    let plain = ports::free()?.to_string();
    let nodes =
        Nodes::start_with(1, &[("listen.firmware", &plain), ("limits.login_failures", "0")])
            .await?;
    let mut pump = Controller::create(&nodes, "pump").await?;
    let token = pump.client.token.clone().context("a token")?;
    let status = async |id: &str, header: &str| {
        anyhow::Ok(Controller::with(&nodes, id, header).await?.get("").await?.status)
    };
    assert_eq!(pump.get("").await?.status, 200);
    assert_eq!(
        pump.client.ask("POST /devices/pump/messages/events", &[], b"{}").await?.status,
        401
    );
    nodes.admin(0)?.create_device("fan").await?;
    for (id, header) in
        [("fan", &*token), ("unknown", &token), ("pump", "TargetToken "), ("pump", "")]
    {
        assert_eq!(status(id, header).await?, 401, "{id} {header}");
    }

    let (header, base) = (format!("Authorization: {token}"), format!("http://{plain}"));
    let poll =
        curl(&nodes, &["-H", &header, &format!("{base}/default/controller/v1/pump")]).await?;
    assert!(poll.contains(&format!("{base}/DEFAULT/controller/v1/pump/configData")), "{poll}");
    let proxied = ["-H", &header, "-H", "Host: proxy", "-H", "X-Forwarded-Proto: https"];
    let at = format!("{base}/default/controller/v1/pump");
    let poll = curl(&nodes, &[&proxied[..], &[at.as_str()]].concat()).await?;
    assert!(poll.contains("https://proxy/DEFAULT/controller/v1/pump/configData"), "{poll}");
    let other = curl(&nodes, &[&format!("{base}/devices/pump/messages/devicebound")]).await;
    assert!(other.is_err_and(|error| error.to_string().contains("error: 404")));
    run(&nodes, "devices disable pump").await?;
    assert_eq!(pump.get("").await?.status, 403);

    run(&nodes, "enrollments put line --group").await?;
    let gateway =
        format!("GatewayToken {}", run(&nodes, "enrollments gateway-token line").await?.trim());
    assert_eq!([status("new", &gateway).await?, status("new", &gateway).await?], [200, 200]);
    nodes.admin(0)?.twin("new").await?;
    assert_eq!(
        [status("fan", &gateway).await?, status("other", "GatewayToken 0").await?],
        [401, 401]
    );
    run(&nodes, "enrollments delete line --group").await?;
    assert_eq!(status("new", &gateway).await?, 401);
    Ok(())
}

#[needs("time")]
#[tokio::test]
async fn the_gate_sees_a_ddi_client_that_stops_polling_after_its_update() -> Result<()> {
    let nodes = Nodes::start_with(1, &[("ddi.poll", "1s")]).await?;
    let mut updated = Controller::create(&nodes, "a").await?;
    let mut other = Controller::create(&nodes, "b").await?;
    nodes.admin(0)?.upload_firmware("pump", "2", "pump.bin", b"abc").await?;
    let plan = "--firmware pump:2 --devices * --phases 1,100% --soak 2s --approval --on-harm stop";
    run(&nodes, &format!("campaigns start 2 {plan} --url {}", url(&nodes))).await?;
    let offered = async || -> Result<String> {
        std::mem::swap(&mut updated, &mut other);
        let poll = updated.get("").await?.json()?;
        let link = poll["_links"]["deploymentBase"]["href"].as_str().context("no offer")?;
        Ok(format!("/deploymentBase/{}", link.rsplit('/').next().context("an id")?))
    };
    let action = until_ok("an offer", offered).await;
    assert_eq!(updated.feedback(&action, "closed", "success").await?, 200);
    updated.links().await?;
    let shown = async || -> Result<String> {
        other.links().await?;
        let request = GetDefinitionRequest { kind: "campaign".into(), name: "2".into() };
        Ok(nodes.admin(0)?.definitions.get_definition(request).await?.into_inner().document)
    };
    let words = "1 of 1 updated devices went offline, against 0 of 1 others";
    until("the gate", shown, |it| it.as_ref().is_ok_and(|it| it.contains(words))).await.map(drop)
}
