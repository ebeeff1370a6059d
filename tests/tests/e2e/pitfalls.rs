//! Tests inputs that new users try: values with a hyphen, certificates from openssl, and buckets on plain HTTP.

use std::path::Path;

use anyhow::Result;
use drover_base::clock;
use drover_core::documents::iso_time;
use drover_core::ids::LogTime;
use drover_tests::certificates::Authority;
use drover_tests::clients::Device;
use drover_tests::nodes::{Nodes, program};
use drover_tests::{PATIENCE, needs, programs, until};
use tokio::net::TcpListener;
use tokio::process::Command;
use tokio::time::timeout;

const NEW_KEY: &str = "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes";

async fn shell(folder: &Path, script: &str) -> Result<String> {
    programs::run(Command::new("bash").current_dir(folder).args(["-ec", script])).await
}

#[track_caller]
fn assert_fails(result: Result<String>, advice: &str) {
    let error = result.expect_err(advice).to_string();
    assert!(error.contains(advice), "no {advice:?} in {error}");
}

#[tokio::test]
async fn a_value_may_start_with_a_hyphen_but_a_mistyped_option_is_no_value() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    let key = nodes.admin(0)?.create_device("freezer").await?;
    let mut device = Device::connect(nodes.mqtt(0), "freezer", &key).await?;
    device.subscribe_commands(1).await?;
    for mistyped in [&["--jsno"][..], &["--key", "-1", "--jsno"], &["-18", "--key", "--json"]] {
        let line = [&["commands", "send", "freezer"], mistyped].concat();
        assert_fails(nodes.drover(0, &line).await, "unexpected argument");
    }
    for body in ["-18", "-1.5e-3", "-18 °C", "-- a comment"] {
        nodes.drover(0, &["commands", "send", "freezer", body, "--ttl", "1h"]).await?;
        let received = device.command().await?;
        assert_eq!(received.text(), body);
        device.complete(&received).await?;
    }
    nodes.drover(0, &["devices", "create", "-7", "--reason", "-40 is too cold"]).await?;
    nodes.drover(0, &["rules", "put", "warm", "--when", "-18 < t", "--alarm", "high"]).await?;
    assert_fails(nodes.drover(0, &["methods", "invoke", "ghost", "set", "-18"]).await, "status: 3");
    Ok(())
}

#[needs("openssl")]
#[tokio::test]
async fn a_self_signed_server_certificate_works_or_the_error_says_what_to_do() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    let serve = async |options: &str| {
        let reloads = async || nodes.log(0).matches("certificates were read again").count();
        let before = reloads().await;
        let create = format!("openssl req -x509 {NEW_KEY} -keyout server.key -out server.pem");
        shell(nodes.folder(), &format!("{create} -subj /CN=localhost {options}")).await?;
        nodes.hang_up(0)?;
        anyhow::Ok(until("the reload", reloads, |count| *count > before).await)
    };
    let trust = async || shell(nodes.folder(), "cp server.pem ca.pem").await;
    let list = async || nodes.drover(0, &["devices", "list"]).await;
    serve("").await?;
    trust().await?;
    assert_fails(list().await, "-addext subjectAltName=");
    serve("-addext subjectAltName=DNS:other").await?;
    trust().await?;
    assert_fails(list().await, "use a name in the URL");
    serve("-addext subjectAltName=DNS:localhost").await?;
    assert_fails(list().await, "give that PEM file with --ca");
    trust().await?;
    list().await?;

    // Routes trust it in the same way. The hub is the receiver here, and refuses only after the handshake.
    let (to, ca) = (format!("https://localhost:{}/", nodes.https(0).port()), nodes.ca());
    let route = ["routes", "put", "web", "--source", "lifecycle", "--from-beginning", "--to", &to];
    nodes.drover(0, &[&route[..], &["--to-ca", &ca.to_string_lossy()]].concat()).await?;
    nodes.drover(0, &["devices", "create", "pump"]).await?;
    let routes = async || nodes.drover(0, &["routes", "list"]).await.unwrap_or_default();
    until("the receiver's response", routes, |listed| listed.contains("the hub itself")).await;
    Ok(())
}

#[needs("mosquitto_pub", "openssl")]
#[tokio::test]
async fn a_version_1_certificate_is_refused_with_advice() -> Result<()> {
    let mut nodes = Nodes::start(1).await?;
    nodes.admin(0)?.register_authority("factory", &Authority::new("factory")?).await?;
    nodes.drover(0, &["devices", "create", "pump", "--ca-signed"]).await?;
    nodes.kill(0)?;
    nodes.set(0, "tls.client_ca", &nodes.ca().to_string_lossy());
    nodes.restart(0)?;
    nodes.until_ready().await;
    let (mqtts, grpc) = (nodes.mqtts(0).port(), nodes.grpc(0));
    // OpenSSL 3.2 and later create version 1 only on request.
    let script = format!(
        "new='openssl req {NEW_KEY} -keyout v1.key -subj /CN=pump'
         $new -config /dev/null -x509v1 -out v1.pem ||
           ($new -out v1.csr && openssl x509 -req -in v1.csr -key v1.key -out v1.pem)
         openssl s_client -connect {grpc} -alpn h2 -tls1_2 -cert v1.pem -key v1.key || true
         mosquitto_pub -h localhost -p {mqtts} --cafile ca.pem --cert v1.pem --key v1.key -i pump \
           -u 'localhost/pump/?api-version=2021-04-12' -t devices/pump/messages/events/ -m 1"
    );
    assert_fails(shell(nodes.folder(), &script).await, "not authorised");
    let file = nodes.folder().join("v1.pem").display().to_string();
    let create = ["authorities", "create", "old", "--certificate", &file];
    assert_fails(nodes.drover(0, &create).await, "version 3");
    let has_both = |log: &String| log.matches("X.509 version 1").count() >= 2;
    until("advice for the device and the API client", async || nodes.log(0), has_both).await;
    Ok(())
}

#[tokio::test]
async fn a_bucket_is_reached_over_http_and_a_wrong_endpoint_is_explained() -> Result<()> {
    let verify = async |url: &str, variables: &[(&str, &str)]| {
        let mut command = Command::new(program()?);
        command.env("AWS_SKIP_SIGNATURE", "true").env("AZURE_SKIP_SIGNATURE", "true");
        command.env("AZURE_STORAGE_ACCOUNT_NAME", "account").envs(variables.iter().copied());
        programs::run(command.args(["cluster", "backup", "verify", url])).await
    };
    for (url, variable) in [("s3://b/f", "AWS_ENDPOINT_URL"), ("az://b/f", "AZURE_ENDPOINT")] {
        let bucket = TcpListener::bind("127.0.0.1:0").await?;
        let endpoint = format!("http://{}", bucket.local_addr()?);
        let variables = [(variable, endpoint.as_str())];
        tokio::select! {
            ended = verify(url, &variables) => panic!("no request was sent: {ended:?}"),
            accepted = timeout(PATIENCE, bucket.accept()) => drop(accepted??),
        }
        assert_fails(verify(url, &[(variable, "localhost:9000")]).await, "starts with https://");
    }
    let forbidden = [("AWS_ENDPOINT", "http://localhost:1"), ("AWS_ALLOW_HTTP", "false")];
    assert_fails(verify("s3://b/f", &forbidden).await, "unset AWS_ALLOW_HTTP");
    assert_fails(verify("http://localhost:1/b", &[]).await, "belongs in AWS_ENDPOINT_URL");
    Ok(())
}

#[tokio::test]
async fn an_endless_time_is_accepted_or_refused_without_a_panic() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    nodes.drover(0, &["devices", "list", "--timeout", "999999y"]).await?;
    let invoke = ["methods", "invoke", "pump", "reboot", "--connect-timeout", "999999y"];
    assert_fails(nodes.drover(0, &invoke).await, "connect_timeout");
    let mut check = Command::new(program()?);
    check
        .env("DROVER_RAFT__HEARTBEAT", "584000000y")
        .args(["config", "check"])
        .arg(nodes.config(0));
    assert_fails(programs::run(&mut check).await, "longer than 1,000 years");
    Ok(())
}

#[tokio::test]
async fn a_new_key_leaves_the_permissions_of_its_policy() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    let run = async |line: &str| nodes.drover(0, &line.split(' ').collect::<Vec<_>>()).await;
    let rotate = "policies put erp --primary-key MDEyMzQ1Njc4OWFiY2RlZg==";
    assert_fails(run(rotate).await, "permissions");
    run("policies put erp --permissions service-read").await?;
    let rotated = run(&format!("{rotate} --json")).await?;
    assert!(rotated.contains("MDEyMzQ1") && rotated.contains("service-read"), "{rotated}");
    Ok(())
}

#[tokio::test]
async fn broken_json_and_a_time_in_the_past_reach_no_device() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    nodes.admin(0)?.create_device("pump").await?;
    let run = async |line: &str| nodes.drover(0, &line.split(' ').collect::<Vec<_>>()).await;
    let ago = |seconds: u64| iso_time(LogTime::new(clock::unix_ms() - seconds * 1_000));
    let job = r#"jobs patch night --devices * --desired {"on":true} --start"#;
    assert_fails(run(&format!("{job} {}", ago(90))).await, "start: it is in the past");
    let late = run(&format!("commands send pump on --at {}", ago(90))).await;
    assert_fails(late, "scheduled_for: it is in the past");
    assert_fails(run("commands send pump {on:true}").await, "add --text");
    assert_fails(run("rules put a --when t>1 --command {on:true}").await, "as a JSON string");
    assert_eq!(run("commands list pump --json").await?, "");
    run("commands send pump {on:true} --text").await?;
    run(&format!("{job} {}", ago(5))).await?;
    Ok(())
}
