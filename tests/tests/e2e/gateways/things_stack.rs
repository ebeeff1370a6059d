//! Commands for a sensor behind The Things Stack, with a script in the place of its application server.

use anyhow::{Context, Result, anyhow, ensure};
use drover_proto::admin::CommandState;
use drover_tests::PATIENCE;
use drover_tests::clients::Admin;
use drover_tests::nodes::Nodes;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio::time::timeout;

use super::{put, send, until_state};
use crate::firmware_devices::metric;
use crate::revocation::run;

pub(super) const SENSOR: &str = "things~00000000000000ab";
const OK: &str = "200 OK";

/// It answers only while the test waits for a request.
struct Server {
    listener: TcpListener,
    queue: Vec<Value>,
    transmitted: Vec<Value>,
    frame_counter: u64,
    class: &'static str,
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
            for downlink in &mut self.queue {
                self.frame_counter += 1;
                downlink["f_cnt"] = self.frame_counter.into();
            }
        }
        Ok(body["downlinks"].clone())
    }

    fn transmit(&mut self) {
        self.transmitted.append(&mut self.queue);
    }

    /// Answers reads until the command is rejected. Returns the reason.
    async fn rejection(&self, admin: &Admin, id: &str) -> Result<String> {
        tokio::select! {
            request = self.next_post(OK) => Err(anyhow!("unexpected: {request:?}")),
            () = until_state(admin, SENSOR, id, CommandState::Rejected) => {
                Ok(admin.command(SENSOR, id).await?.reason)
            }
        }
    }

    fn read(&self, request: &str) -> Option<Value> {
        let path = request.strip_prefix("GET /api/v3/")?.split([' ', '?']).next()?;
        let state = json!({"device_class": self.class, "recent_downlinks": self.transmitted});
        match path.split_once("/applications/farm/devices/cow")? {
            ("as", "/down") => Some(json!({"downlinks": self.queue})),
            ("as", "") => Some(json!({"session": {"last_a_f_cnt_down": self.frame_counter}})),
            ("ns", "") => Some(json!({"session": {"dev_addr": "26000001"}, "mac_state": state})),
            _ => None,
        }
    }

    async fn next_post(&self, status: &str) -> Result<String> {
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
            let read = self.read(&request).map(|it| it.to_string());
            let (status, body) = read.as_deref().map_or((status, ""), |it| (OK, it));
            let length = body.len();
            let head =
                format!("HTTP/1.1 {status}\r\nconnection: close\r\ncontent-length: {length}");
            socket.write_all(format!("{head}\r\n\r\n{body}").as_bytes()).await.ok();
            if read.is_none() {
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
    let frame_counter = queue.iter().filter_map(|it| it["f_cnt"].as_u64()).max().unwrap_or(0);
    Ok(Server { listener, queue, transmitted: Vec::new(), frame_counter, class: "CLASS_A" })
}

pub(super) async fn downlinks(nodes: &Nodes, admin: &Admin, kind: &Value) -> Result<()> {
    let mut server = restart(admin, kind, Vec::new()).await?;
    for id in ["1", "2", "3"] {
        send(admin, SENSOR, "bell", id).await?;
    }
    for (bell, status) in [(1, OK), (2, "403 Forbidden"), (3, OK)] {
        server.transmit();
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
    assert_eq!(metric(nodes, 0, "types_queue_conflicts_total").await, 0);
    assert_eq!(server.takes("replace", OK).await?, json!([]));
    // Another sender has queued a downlink between the list and the replacement.
    server.frame_counter += 1;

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

    Box::pin(unclear_posts(admin, &mut server)).await?;
    assert_eq!(metric(nodes, 0, "types_queue_conflicts_total").await, 1);
    let server = Box::pin(strict_expiry(nodes, admin, kind)).await?;

    run(nodes, &format!("devices delete {SENSOR}")).await?;
    let mut server = restart(admin, kind, server.queue).await?;
    assert_eq!(server.takes("replace", OK).await?, json!([]));
    Ok(())
}

/// Only a post that had no effect is repeated.
async fn unclear_posts(admin: &Admin, server: &mut Server) -> Result<()> {
    let unclear = "504 Gateway Timeout";
    for id in ["5", "6", "7"] {
        send(admin, SENSOR, "bell", id).await?;
    }
    for status in ["429 Too Many Requests", unclear] {
        assert_eq!(server.takes("push", status).await?[0]["decoded_payload"]["bell"], 5);
    }
    // This transmission may have been 5.
    server.transmitted.push(json!({}));
    assert_eq!(server.takes("push", unclear).await?[0]["decoded_payload"]["bell"], 6);
    let repeated = server.takes("push", unclear).await?[0].clone();
    assert_eq!(repeated["decoded_payload"]["bell"], 6);
    server.transmitted.push(repeated);
    assert_eq!(server.takes("push", OK).await?[0]["decoded_payload"]["bell"], 7);
    assert_eq!(admin.command(SENSOR, "6").await?.state(), CommandState::Completed);
    Ok(())
}

/// Returns a server that has a command in its queue.
async fn strict_expiry(nodes: &Nodes, admin: &Admin, kind: &Value) -> Result<Server> {
    let mut kind = kind.clone();
    kind["settings"]["downlinks"].as_object_mut().context("no downlinks")?.remove("expiry");
    ensure!(restart(admin, &kind, Vec::new()).await.is_err(), "the expiry has a default");
    kind["settings"]["downlinks"]["expiry"] = "strict".into();
    // The server transmits 7 during the restart, and must not get it again.
    let mut server = restart(admin, &kind, Vec::new()).await?;
    send(admin, SENSOR, "bell", "8").await?;
    assert!(server.rejection(admin, "8").await?.contains("class C"));

    server.class = "CLASS_C";
    run(nodes, &format!(r#"commands send {SENSOR} {{"bell":9}} --message-id 9 --ttl 12s"#)).await?;
    for id in ["10", "11"] {
        send(admin, SENSOR, "bell", id).await?;
    }
    for bell in [10, 11] {
        // The server drops 10.
        server.queue.clear();
        let posted = server.takes("push", OK).await?;
        assert_eq!(posted[0]["decoded_payload"]["bell"], bell);
        assert!(posted[0]["class_b_c"]["absolute_time"].is_string());
    }
    for (id, reason) in [("9", "13 s to live"), ("10", "without transmitting")] {
        assert!(admin.command(SENSOR, id).await?.reason.contains(reason), "{id}");
    }
    Ok(server)
}
