//! Tests the JSON API at a real node: its verdicts against those of gRPC, its errors, and what it does not read.

use std::future::poll_fn;

use anyhow::{Context, Result};
use drover_base::json_api::{self, Form};
use drover_chaos::sas;
use drover_tests::clients::{Admin, HOST};
use drover_tests::https::{Answer, Https};
use drover_tests::nodes::Nodes;
use serde_json::{Value, json};
use tonic::body::Body;
use tonic::codegen::{Service, http};
use tonic::{Code, Status};

const PASSWORD: &str = "correct horse battery";
const KEY: &str = "MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODlhYmNkZWY=";
const SCOPE: &str = "tags.site = 'north'";

async fn connect(nodes: &Nodes, token: Option<&str>) -> Result<Https> {
    let mut https = Https::connect(nodes.https(0), &nodes.tls()?).await?;
    https.token = token.map(|token| format!("Bearer {token}"));
    Ok(https)
}

async fn as_owner(nodes: &Nodes) -> Result<Https> {
    let owner = nodes.admin(0)?;
    connect(nodes, owner.token()).await
}

async fn post(https: &mut Https, method: &str, body: &str) -> Result<Answer> {
    https.ask(&format!("POST /api/v1/{method}"), &[], body.as_bytes()).await
}

async fn call(https: &mut Https, method: &str, request: Value) -> Result<Value> {
    let answer = post(https, method, &request.to_string()).await?;
    assert_eq!(answer.status, 200, "{method}: {}", String::from_utf8_lossy(&answer.body));
    answer.json()
}

/// The code with which gRPC begins its answer to these bytes.
async fn over_grpc(admin: &Admin, path: &str, framed: &str) -> Result<Code> {
    let request = http::Request::post(path).header("content-type", "application/grpc");
    let request = request.header("te", "trailers").body(Body::new(framed.to_owned()))?;
    let mut service = admin.service.clone();
    poll_fn(|cx| Service::<http::Request<Body>>::poll_ready(&mut service, cx)).await?;
    let response = service.call(request).await?;
    Ok(Status::from_header_map(response.headers()).map_or(Code::Ok, |status| status.code()))
}

/// Single reads get an empty request. The others get a malformed one, which has a verdict and no effect.
async fn compare_verdicts(nodes: &Nodes, scheme: &str, token: &str) -> Result<()> {
    let credential = format!("{scheme}{token}");
    let grpc = Admin::with_credential(&nodes.ca(), nodes.grpc(0), Some(&credential))?;
    let mut https = connect(nodes, Some(token)).await?;
    let caller = call(&mut https, "Sessions/GetCaller", json!({})).await?;
    for method in json_api::methods() {
        let is_run = method.is_read && method.form == Form::Single;
        let (framed, body) = if is_run { ("\0\0\0\0\0", "{}") } else { ("\0\0\0\0\x01\x0f", "{") };
        let code = over_grpc(&grpc, &method.grpc_path, framed).await?;
        let code = if code == Code::Internal && !is_run { Code::InvalidArgument } else { code };
        let answer = post(&mut https, &method.name, body).await?;
        let name = if answer.status == 200 { json!("OK") } else { answer.json()?["code"].clone() };
        assert_eq!(
            name.as_str().context("a code")?.replace('_', ""),
            format!("{code:?}").to_uppercase(),
            "{} as {caller}",
            method.name
        );
    }
    Ok(())
}

#[tokio::test]
async fn each_role_and_scope_gets_the_same_verdict_as_over_grpc() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    for (user, mut document) in [
        ("vic", json!({ "role": "viewer" })),
        ("opal", json!({ "role": "operator" })),
        ("enzo", json!({ "role": "engineer" })),
        ("ada", json!({ "role": "administrator" })),
        ("nora", json!({ "role": "operator", "scope": SCOPE })),
    ] {
        document["password"] = json!(PASSWORD);
        let put = json!({ "kind": "user", "name": user, "document": document });
        call(&mut as_owner(&nodes).await?, "Definitions/PutDefinition", put).await?;
        let login = json!({ "user": user, "password": PASSWORD });
        let mut stranger = connect(&nodes, None).await?;
        let session = call(&mut stranger, "SignIn/SignInWithPassword", login).await?;
        compare_verdicts(&nodes, "Session ", session["token"].as_str().context("a token")?).await?;
    }
    let permissions = ["registry-write", "service-connect"];
    let policy =
        json!({ "name": "north", "primaryKey": KEY, "permissions": permissions, "scope": SCOPE });
    call(&mut as_owner(&nodes).await?, "Cluster/PutPolicy", json!({ "policy": policy })).await?;
    compare_verdicts(&nodes, "", &sas::token(HOST, KEY, Some("north"))?).await
}

#[tokio::test]
async fn a_twin_is_written_and_read_and_a_misspelt_condition_changes_nothing() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    let mut owner = as_owner(&nodes).await?;
    call(&mut owner, "Devices/CreateDevice", json!({ "id": "a#1?%" })).await?;
    let patch = r#"{"deviceId": "a#1?%", "desired": {"speed": 1.50}}"#;
    assert_eq!(post(&mut owner, "Twins/PatchTwin", patch).await?.status, 200);

    let stop = r#"{"deviceId": "a#1?%", "desired": {"speed": 0}}"#;
    let misspelt = stop.replace("}}", r#"}, "if_match": "1"}"#);
    let refused = post(&mut owner, "Twins/PatchTwin", &misspelt).await?;
    assert_eq!((refused.status, refused.header("content-type")), (400, Some(json_api::PROBLEM)));
    let problem = refused.json()?;
    assert_eq!(problem["field"], "if_match");
    assert_eq!(problem["detail"], "if_match: there is no such field: did you mean ifMatch?");
    assert_eq!(post(&mut owner, "Twins/PatchTwin?ifMatch=1", stop).await?.status, 400);
    assert_eq!(post(&mut owner, "Twins/PatchTwins", stop).await?.status, 404);
    assert_eq!(post(&mut owner, "", stop).await?.status, 404);
    let by_get = owner.ask("GET /api/v1/Devices/DeleteDevice?id=a%231%3F%25", &[], b"").await?;
    assert_eq!((by_get.status, by_get.header("allow")), (405, Some("POST")));

    let twin = owner.ask("GET /api/v1/Twins/GetTwin?deviceId=a%231%3F%25", &[], b"").await?;
    assert_eq!(twin.header("cache-control"), Some("no-store"));
    assert_eq!(twin.header("x-accel-buffering"), Some("no"));
    assert!(twin.header("drover-node").is_some());
    let text = String::from_utf8(twin.body)?;
    assert!(text.contains(r#""properties":{"speed":1.50}"#), "{text}");
    Ok(())
}

#[tokio::test]
async fn a_strangers_json_is_not_read_and_large_requests_are_refused() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    let admin = nodes.admin(0)?;
    // No body is sent, so a node that read it would not answer.
    for (token, method, bytes, status, reason) in [
        (None, "Twins/PatchTwin", 1 << 20, 401, "UNAUTHENTICATED"),
        (Some("0a1b"), "Twins/PatchTwin", 1 << 20, 401, "UNAUTHENTICATED"),
        (None, "SignIn/SignInWithPassword", 4_097, 400, "REQUEST_TOO_LARGE"),
        (admin.token(), "Twins/PatchTwin", 9 << 20, 400, "REQUEST_TOO_LARGE"),
    ] {
        let mut https = connect(&nodes, token).await?;
        let length = format!("Content-Length: {bytes}");
        https.begin(&format!("POST /api/v1/{method}"), &[length.as_str()]).await?;
        let answer = https.answer().await?;
        assert_eq!((answer.status, &answer.json()?["reason"]), (status, &json!(reason)));
    }
    let mut stranger = connect(&nodes, None).await?;
    let refused = post(&mut stranger, "Twins/PatchTwin", "{ no JSON").await?;
    assert_eq!((refused.status, refused.header("www-authenticate")), (401, Some("Bearer")));
    let document = stranger.ask("GET /api/v1/openapi.json", &[], b"").await?;
    assert_eq!(document.json()?["openapi"], "3.1.0");
    Ok(())
}

#[tokio::test]
async fn sql_comes_as_one_object_and_is_never_truncated() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    let mut owner = as_owner(&nodes).await?;
    let small = call(&mut owner, "Sql/QuerySql", json!({ "statement": "SELECT 1 AS n" })).await?;
    assert_eq!((&small["columns"][0]["name"], &small["rows"]), (&json!("n"), &json!([[1]])));
    let statement = format!("SELECT '{}' FROM generate_series(1, 20000)", "x".repeat(1_000));
    let request = json!({ "statement": statement }).to_string();
    let refused = post(&mut owner, "Sql/QuerySql", &request).await?.json()?;
    assert_eq!(refused["reason"], "RESULT_TOO_LARGE", "{}", refused["detail"]);
    Ok(())
}
