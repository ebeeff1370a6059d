//! Tests that credentials can be taken back: console sessions, sign-in links, and the keys of devices that register.

use anyhow::{Context as _, Result};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use drover_chaos::sas;
use drover_proto::admin::{SendCommandRequest, SendCommandsRequest};
use drover_tests::clients::{Admin, Device, HOST};
use drover_tests::https::{Answer, Https};
use drover_tests::nodes::Nodes;
use drover_tests::until;
use serde_json::{Value, json};

pub(crate) const KEY: &str = "MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODlhYmNkZWY=";
pub(crate) const OTHER_KEY: &str = "ZmVkY2JhOTg3NjU0MzIxMGZlZGNiYTk4NzY1NDMyMTA=";
const SHOW: &str = "GET /console/session";

pub(crate) async fn run(nodes: &Nodes, line: &str) -> Result<String> {
    nodes.drover(0, &line.split(' ').collect::<Vec<_>>()).await
}

pub(crate) async fn browser(nodes: &Nodes, node: usize) -> Result<Https> {
    Https::connect(nodes.https(node), &nodes.tls()?).await
}

pub(crate) async fn sign_in(browser: &mut Https, entry: &Value) -> Result<Answer> {
    let json = ["Content-Type: application/json"];
    browser.ask("POST /console/session", &json, entry.to_string().as_bytes()).await
}

/// The header that sends the cookie of this answer back.
fn cookie(answer: &Answer) -> Result<String> {
    let set = answer.header("set-cookie").and_then(|set| set.split(';').next());
    Ok(format!("Cookie: {}", set.with_context(|| format!("no cookie: {answer:?}"))?))
}

#[tokio::test]
async fn a_session_opens_only_the_console_and_ends_with_the_key_that_opened_it() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    let put = "policies put shift --permissions service-read --secondary-key";
    run(&nodes, &format!("{put} {KEY}")).await?;
    let mut browser = browser(&nodes, 0).await?;
    let first = cookie(&sign_in(&mut browser, &json!({ "policy": "shift", "key": KEY })).await?)?;
    let renewed = cookie(&browser.ask(SHOW, &[&first], b"").await?)?;
    let (name, value) = renewed.split_once('=').context("a name and a value")?;

    let token = format!("Authorization: {}", String::from_utf8(URL_SAFE_NO_PAD.decode(value)?)?);
    let rest = browser.ask("GET /devices?api-version=2021-04-12", &[&token], b"").await?;
    assert_eq!(rest.status, 401, "a session is no token");
    assert_eq!(sign_in(&mut browser, &json!({ "link": value })).await?.status, 401, "nor a link");
    let token = URL_SAFE_NO_PAD.encode(sas::token(HOST, KEY, Some("shift"))?);
    let shown = browser.ask(SHOW, &[&format!("{name}={token}")], b"").await?;
    assert_eq!(shown.status, 401, "a token is no session");

    run(&nodes, &format!("{put} {OTHER_KEY}")).await?;
    assert_eq!(browser.ask(SHOW, &[&renewed], b"").await?.status, 401);
    Ok(())
}

#[tokio::test]
async fn a_used_link_and_a_sign_out_count_at_every_node() -> Result<()> {
    let nodes = Nodes::start(3).await?;
    let link = async |ttl: &str| {
        let printed = run(&nodes, &format!("console --ttl {ttl}")).await?;
        anyhow::Ok(json!({ "link": printed.trim().split_once('=').context("a link")?.1 }))
    };
    let (once, another, expired) = (link("10m").await?, link("10m").await?, link("0s").await?);
    let (mut here, mut there) = (browser(&nodes, 0).await?, browser(&nodes, 1).await?);
    let session = cookie(&sign_in(&mut here, &once).await?)?;
    assert_eq!(sign_in(&mut there, &once).await?.status, 401);
    let colleague = cookie(&sign_in(&mut there, &another).await?)?;
    let copy = cookie(&there.ask(SHOW, &[&session], b"").await?)?;

    assert_eq!(here.ask("DELETE /console/session", &[&session], b"").await?.status, 204);
    let status = async || there.ask(SHOW, &[&copy], b"").await.ok().map(|answer| answer.status);
    until("the copy to be refused", status, |status| *status == Some(401)).await;
    assert_eq!(there.ask(SHOW, &[&colleague], b"").await?.status, 200);
    assert_eq!(sign_in(&mut here, &expired).await?.status, 401);
    let headers = [&copy, "Content-Type: application/grpc-web+proto"];
    let call = there.ask("POST /drover.admin.v1.Cluster/GetHub", &headers, &[0; 5]).await?;
    assert_eq!(call.header("grpc-status"), Some("16"), "unauthenticated");
    Ok(())
}

#[tokio::test]
async fn an_idle_stream_of_commands_takes_none_after_its_policy_is_deleted() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    nodes.admin(0)?.create_device("pump").await?;
    run(&nodes, &format!("policies put erp --permissions service-connect --primary-key {KEY}"))
        .await?;
    let mut erp = Admin::connect(&nodes.ca(), nodes.grpc(0), Some(&format!("erp {KEY}")))?;
    let command =
        SendCommandRequest { device_id: "pump".to_owned(), ..SendCommandRequest::default() };
    let (mut sender, requests) = futures::channel::mpsc::channel(2);
    sender.try_send(SendCommandsRequest { commands: vec![command.clone()] })?;
    let mut results = erp.commands.send_commands(requests).await?.into_inner();
    results.message().await?.context("a result")?;

    run(&nodes, "policies delete erp").await?;
    sender.try_send(SendCommandsRequest { commands: vec![command] })?;
    assert_eq!(
        results.message().await.map_err(|status| status.code()),
        Err(tonic::Code::Unauthenticated)
    );
    assert_eq!(nodes.admin(0)?.mailbox("pump").await?.len(), 1);
    Ok(())
}

/// A client with the token of a device that registers.
pub(crate) async fn applicant(nodes: &Nodes, node: usize, id: &str, key: &str) -> Result<Https> {
    let mut client = Https::connect(nodes.https(node), &nodes.tls()?).await?;
    client.token =
        Some(sas::token(&format!("0ne1/registrations/{id}"), key, Some("registration"))?);
    Ok(client)
}

/// Registers with the key that is derived from [`KEY`]. Returns the error code, if there is one.
pub(crate) async fn refusal(nodes: &Nodes, id: &str) -> Result<Option<u64>> {
    let mut device = applicant(nodes, 0, id, &sas::mac(KEY, id)?).await?;
    let answer = device.ask(&format!("PUT /0ne1/registrations/{id}/register"), &[], b"").await?;
    Ok(answer.json()?["errorCode"].as_u64())
}

#[tokio::test]
async fn registering_again_undoes_neither_new_keys_nor_a_deletion() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    run(&nodes, &format!("enrollments put line --group --primary-key {KEY}")).await?;
    run(&nodes, &format!("enrollments put own --primary-key {}", sas::mac(KEY, "own")?)).await?;
    for id in ["pump", "own"] {
        assert_eq!(refusal(&nodes, id).await?, None);
        run(&nodes, &format!("devices update {id} --primary-key {OTHER_KEY}")).await?;
        assert_eq!(refusal(&nodes, id).await?, Some(403_002), "{id}");
        Device::connect(nodes.mqtt(0), id, OTHER_KEY).await?;
    }
    assert_eq!(refusal(&nodes, "fan").await?, None);
    run(&nodes, "devices delete fan").await?;
    assert_eq!(refusal(&nodes, "fan").await?, Some(403_002));
    assert!(run(&nodes, "registrations get fan").await?.contains("revoked"));
    run(&nodes, "registrations delete fan").await?;
    assert_eq!(refusal(&nodes, "fan").await?, None);

    let derived = sas::mac(KEY, "imported")?;
    run(
        &nodes,
        &format!("devices create imported --primary-key {derived} --secondary-key {derived}"),
    )
    .await?;
    run(&nodes, "devices delete imported").await?;
    assert_eq!(refusal(&nodes, "imported").await?, Some(403_002));
    Ok(())
}

#[tokio::test]
async fn a_group_takes_no_id_that_an_individual_enrollment_reserves() -> Result<()> {
    let mut nodes = Nodes::start(1).await?;
    run(&nodes, &format!("enrollments put line --group --primary-key {KEY}")).await?;
    run(&nodes, "enrollments put serial-7 --device-id boiler").await?;
    assert_eq!(refusal(&nodes, "boiler").await?, Some(409_001));
    nodes.stop(0)?;
    nodes.restart(0)?;
    nodes.until_ready().await;
    assert_eq!(refusal(&nodes, "boiler").await?, Some(409_001));
    run(&nodes, "enrollments put serial-7 --device-id oven").await?;
    assert_eq!(refusal(&nodes, "boiler").await?, None);
    Ok(())
}
