//! Commands for a sensor behind The Things Stack, with a script in the place of its application server.

use anyhow::{Context, Result, ensure};
use drover_proto::admin::CommandState;
use drover_tests::PATIENCE;
use drover_tests::clients::Admin;
use drover_tests::nodes::Nodes;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio::time::timeout;

use super::{put, send, until_state};
use crate::revocation::run;

pub(super) const SENSOR: &str = "things~00000000000000ab";
const OK: &str = "200 OK";

/// It answers only while the test waits for a request.
struct Server {
    listener: TcpListener,
    queue: Vec<Value>,
}

impl Server {
    /// Lists the queue until the hub posts, which it must do with this verb. Returns the posted downlinks.
    async fn takes(&mut self, verb: &str, status: &str) -> Result<Value> {
        let request = timeout(PATIENCE, self.next_post(status)).await??;
        let path = format!("/api/v3/as/applications/farm/webhooks/hub/devices/cow/down/{verb}");
        ensure!(request.starts_with(&format!("POST {path} ")), "{request}");
        let body: Value = request.split_once("\r\n\r\n").context("no body")?.1.parse()?;
        if status == OK {
            ensure!(verb == "replace" || self.queue.is_empty(), "the queue is in use: {request}");
            self.queue.clone_from(body["downlinks"].as_array().context("no downlinks")?);
        }
        Ok(body["downlinks"].clone())
    }

    async fn next_post(&self, status: &str) -> Result<String> {
        let list = "GET /api/v3/as/applications/farm/devices/cow/down ";
        let is_whole = |request: &[u8]| {
            request.ends_with(b"}]}")
                || request.ends_with(b"[]}")
                || request.starts_with(b"GET") && request.ends_with(b"\r\n\r\n")
        };
        loop {
            let ((mut socket, _), mut request) = (self.listener.accept().await?, Vec::<u8>::new());
            while !is_whole(&request) && socket.read_buf(&mut request).await.unwrap_or(0) > 0 {}
            // A task that ends drops its request.
            if !is_whole(&request) {
                continue;
            }
            let request = String::from_utf8(request)?;
            ensure!(request.contains("Bearer NNSXS.K"), "{request}");
            let is_list = request.starts_with(list);
            let queue = json!({"downlinks": self.queue}).to_string();
            let (status, body) = if is_list { (OK, queue.as_str()) } else { (status, "") };
            let length = body.len();
            let head =
                format!("HTTP/1.1 {status}\r\nconnection: close\r\ncontent-length: {length}");
            socket.write_all(format!("{head}\r\n\r\n{body}").as_bytes()).await.ok();
            if !is_list {
                return Ok(request);
            }
        }
    }
}

/// Puts the type with the address of a new server. The hub then starts without any memory, as a new leader does.
async fn restart(admin: &Admin, kind: &Value, queue: Vec<Value>) -> Result<Server> {
    let (listener, mut kind) = (TcpListener::bind("127.0.0.1:0").await?, kind.clone());
    kind["settings"]["downlinks"]["url"] = format!("http://{}", listener.local_addr()?).into();
    put(admin, "device-type", "ttn", kind).await?;
    Ok(Server { listener, queue })
}

pub(super) async fn downlinks(nodes: &Nodes, admin: &Admin, kind: &Value) -> Result<()> {
    let mut server = restart(admin, kind, Vec::new()).await?;
    for id in ["1", "2", "3"] {
        send(admin, SENSOR, "bell", id).await?;
    }
    for (bell, status) in [(1, OK), (2, "403 Forbidden"), (3, OK)] {
        // The sensor has received the previous downlink.
        server.queue.clear();
        assert_eq!(server.takes("push", status).await?[0]["decoded_payload"]["bell"], bell);
    }

    // A cancelled command is withdrawn despite a restart and an outage. The downlink of another sender stays.
    let foreign = json!({"f_port": 9, "frm_payload": "AQ=="});
    server.queue.push(foreign.clone());
    run(nodes, &format!("commands cancel {SENSOR} 3")).await?;
    let mut server = restart(admin, kind, server.queue).await?;
    for status in ["503 Service Unavailable", OK] {
        assert_eq!(server.takes("replace", status).await?, json!([foreign]));
    }

    server.queue.clear();
    run(nodes, &format!(r#"commands send {SENSOR} {{"bell":4}} --message-id 4 --ttl 8s"#)).await?;
    server.takes("push", OK).await?;
    assert_eq!(server.takes("replace", OK).await?, json!([]));

    for (id, state, reason) in [
        ("1", CommandState::Completed, ""),
        ("2", CommandState::Rejected, "The Things Stack answered 403 Forbidden"),
        ("3", CommandState::Cancelled, ""),
        ("4", CommandState::Dead, ""),
    ] {
        until_state(admin, SENSOR, id, state).await;
        let command = admin.command(SENSOR, id).await?;
        assert_eq!((command.unconfirmed, command.reason.as_str()), (reason.is_empty(), reason));
    }

    // Only a post that had no effect is repeated. The server may have transmitted 5, and transmits 6 during a restart.
    for id in ["5", "6", "7"] {
        send(admin, SENSOR, "bell", id).await?;
    }
    for (bell, status) in [(5, "429 Too Many Requests"), (5, "504 Gateway Timeout"), (6, OK)] {
        assert_eq!(server.takes("push", status).await?[0]["decoded_payload"]["bell"], bell);
    }
    let mut server = restart(admin, kind, Vec::new()).await?;
    assert_eq!(server.takes("push", OK).await?[0]["decoded_payload"]["bell"], 7);

    run(nodes, &format!("devices delete {SENSOR}")).await?;
    let mut server = restart(admin, kind, server.queue).await?;
    assert_eq!(server.takes("replace", OK).await?, json!([]));
    Ok(())
}
