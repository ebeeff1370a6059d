//! Uses the JSON API as an integrator does: by its guide, from web pages, and with tools that read its OpenAPI document.

use anyhow::{Context, Result};
use drover_chaos::ports;
use drover_tests::clients::HOST;
use drover_tests::https::Https;
use drover_tests::needs;
use drover_tests::nodes::{Nodes, program};
use drover_tests::programs;
use drover_tests::websocket::{PATH, WebSocket};
use serde_json::json;
use tokio::process::Command;

use crate::console::{given, person, pump, put_rule, raise};

const ALLOW_ORIGIN: &str = "access-control-allow-origin";

async fn token(nodes: &Nodes, policy: &str) -> Result<String> {
    Ok(nodes.drover(0, &["policies", "token", policy]).await?.trim().to_owned())
}

/// A command for which `drover` is on the path, and calls the first node.
fn beside(nodes: &Nodes, mut command: Command) -> Result<Command> {
    for [option, value] in nodes.cli_arguments(0)?.as_chunks().0 {
        command.env(option.replace("--", "DROVER_").replace('-', "_").to_uppercase(), value);
    }
    let program = program()?;
    let folder = program.parent().context("the program is in a folder")?;
    command.env("PATH", format!("{}:{}", folder.display(), std::env::var("PATH")?));
    Ok(command)
}

fn guide(nodes: &Nodes, python: Command) -> Result<Command> {
    let mut guide = beside(nodes, python)?;
    guide.arg(programs::checkout().join("tests/clients/tutorial.py"));
    guide.args(["--page", "docs/guides/json-api.md", "--offline"]);
    guide.arg("--https").arg(nodes.https(0).port().to_string());
    Ok(guide)
}

#[needs("curl", "jq", "python3")]
#[tokio::test]
async fn the_guide_to_the_json_api_works_on_an_empty_hub() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    let transcript = programs::run(&mut guide(&nodes, Command::new("python3"))?).await?;
    assert!(transcript.contains("CommitCursor"), "{transcript}");

    let mut shell = beside(&nodes, Command::new("bash"))?;
    let hinted = r#"TOKEN=$(drover policies token serviceRead 2>hint) && eval "$(tail -n 1 hint)""#;
    let answer = programs::run(shell.args(["-c", hinted]).current_dir(nodes.folder())).await?;
    assert!(answer.contains("serviceRead"), "{answer}");
    Ok(())
}

#[tokio::test]
async fn only_pages_of_listed_origins_may_call_and_only_with_a_token() -> Result<()> {
    const CALL: &str = "GET /api/v1/Cluster/GetHub";
    const PREFLIGHT: &str = "OPTIONS /api/v1/Cluster/GetHub";
    let nodes = Nodes::start_with(1, &[("api.origins", r#"["https://app.example"]"#)]).await?;
    let (address, tls) = (nodes.https(0), nodes.tls()?);
    let bearer = format!("Authorization: Bearer {}", token(&nodes, "serviceRead").await?);
    let own = format!("https://{HOST}:{}", address.port());
    for (request, origin, credential, status, is_shared) in [
        (PREFLIGHT, "https://app.example", "Accept: */*", 204, true),
        (CALL, "https://app.example", bearer.as_str(), 200, true),
        (CALL, "https://app.example", "Accept: */*", 401, true),
        (CALL, own.as_str(), bearer.as_str(), 200, false),
        (PREFLIGHT, "https://app.example.org", "Accept: */*", 403, false),
        (CALL, "http://app.example", bearer.as_str(), 403, false),
        (CALL, "null", bearer.as_str(), 403, false),
        ("GET /console/session", "https://app.example", "Accept: */*", 401, false),
    ] {
        let mut client = Https::connect(address, &tls).await?;
        let from = format!("Origin: {origin}");
        let answer = client.ask(request, &[from.as_str(), credential], b"").await?;
        let expected = (status, is_shared.then_some(origin));
        assert_eq!((answer.status, answer.header(ALLOW_ORIGIN)), expected, "{request} {origin}");
        assert_eq!(answer.header("access-control-allow-credentials"), None);
        if status == 403 {
            assert_eq!(answer.json()?["reason"], "ORIGIN_NOT_ALLOWED");
        }
    }
    for (origin, status) in [("https://app.example", 101), ("https://app.example:8443", 403)] {
        let headers = format!("Sec-WebSocket-Protocol: mqtt\r\nOrigin: {origin}\r\n");
        let (head, _) = WebSocket::ask(address, &tls, PATH, &headers).await?;
        assert!(head.starts_with(&format!("HTTP/1.1 {status} ")), "{origin}: {head}");
    }
    Ok(())
}

#[needs("chromium", "npm")]
#[tokio::test]
async fn the_sample_works_on_another_origin_and_the_console_tries_a_method() -> Result<()> {
    let port = ports::free()?.port();
    let origins = format!(r#"["http://localhost:{port}"]"#);
    let nodes = Nodes::start_with(1, &[("api.origins", origins.as_str())]).await?;
    let mut pump = pump(&nodes).await?;
    put_rule(&nodes).await?;
    raise(&nodes, &mut pump, r#"{"temperature":22}"#).await?;
    pump.subscribe_commands(1).await?;
    let mut given = given(&nodes)?;
    given["port"] = json!(port);
    let mut person = person("api", &given)?;
    person.says("sent").await?;
    assert_eq!(pump.command().await?.text(), "cool down");
    person.says("done").await.map(drop)
}

/// These clients are large. `make large-clients` installs and runs them.
mod large {
    use drover_tests::programs::Running;

    use super::*;

    fn python() -> Command {
        Command::new(programs::clients().join("openapi/bin/python"))
    }

    #[needs("curl", "jq", "npm:openapi-node", "python:fastmcp", "python:openapi-python-client")]
    #[tokio::test]
    async fn the_generated_clients_of_the_guide_call_the_hub() -> Result<()> {
        let nodes = Nodes::start(1).await?;
        let mut guide = guide(&nodes, python())?;
        guide.arg("--clients").arg(programs::clients().join("openapi-node/node_modules"));
        let transcript = programs::run(&mut guide).await?;
        assert!(transcript.contains("openapi-typescript"), "{transcript}");
        Ok(())
    }

    #[needs("python:openapi-spec-validator", "python:schemathesis")]
    #[tokio::test]
    async fn no_input_that_schemathesis_generates_gives_a_500() -> Result<()> {
        let mut nodes = Nodes::start(1).await?;
        let script = programs::checkout().join("tests/clients/openapi/generated_inputs.py");
        let mut python = python();
        python.arg("-u").arg(script).arg(format!("https://{HOST}:{}", nodes.https(0).port()));
        python.arg(nodes.ca()).arg(token(&nodes, "iothubowner").await?);
        let mut running = Running::start(python.current_dir(nodes.folder()))?;
        while running.says("tried").await? != "all" {}
        assert!(!nodes.has_ended(0) && !nodes.log(0).contains("panicked"));
        Ok(())
    }
}
