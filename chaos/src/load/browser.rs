//! Calls a node as the console does in a browser: gRPC-web over HTTP/1.1 on the HTTPS port, with the cookie of a session.

use std::net::SocketAddr;

use anyhow::{Context as _, ensure};
use drover_proto::admin::{QueryDevicesRequest, QueryDevicesResponse};
use prost::Message as _;
use serde_json::json;
use tokio::io::{AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;
use tokio_rustls::client::TlsStream;

use crate::http::{answer, header};
use crate::mqtt::link::Tls;
use crate::nodes::{HOST, Nodes};

/// A browser that is signed in at one node.
pub struct Browser {
    tls: Tls,
    address: SocketAddr,
    /// The header with the session. It is empty before the sign-in.
    cookie: String,
    kept: Option<BufReader<TlsStream<TcpStream>>>,
}

impl Browser {
    /// Signs in at each node with the key of the administrator's policy, and checks that a query works.
    pub async fn at_each(nodes: &Nodes) -> anyhow::Result<Vec<Self>> {
        let parts = nodes.admin().connection_string().split(';');
        let part = |name: &str| parts.clone().find_map(|part| part.strip_prefix(name));
        let (policy, key) = (part("SharedAccessKeyName="), part("SharedAccessKey="));
        let entry = json!({ "policy": policy, "key": key }).to_string();
        let mut browsers = Vec::new();
        for address in nodes.fleet_https("")?.addresses {
            let tls = nodes.tls()?.without_resumption();
            let mut browser = Self { tls, address, cookie: String::new(), kept: None };
            let (head, _) =
                browser.post("/console/session", "application/json", entry.as_bytes()).await?;
            let cookie = header(&head, "set-cookie").and_then(|cookie| cookie.split(';').next());
            browser.cookie =
                format!("Cookie: {}\r\n", cookie.context("the hub has set no cookie")?);
            browser.count_devices().await?;
            browsers.push(browser);
        }
        Ok(browsers)
    }

    pub fn is_connected(&self) -> bool {
        self.kept.is_some()
    }

    /// The next call opens a connection, with a full TLS handshake.
    pub fn disconnect(&mut self) {
        self.kept = None;
    }

    /// Asks for the number of devices. The caller must limit the time.
    pub async fn count_devices(&mut self) -> anyhow::Result<()> {
        let query = "SELECT COUNT() AS n FROM devices".to_owned();
        let message = QueryDevicesRequest { query, ..Default::default() }.encode_to_vec();
        let mut frame = vec![0_u8];
        frame.extend(u32::try_from(message.len())?.to_be_bytes());
        frame.extend(message);
        let path = "/drover.admin.v1.Queries/QueryDevices";
        let (head, body) = self.post(path, "application/grpc-web+proto", &frame).await?;
        let message = message_of(&body)
            .with_context(|| format!("the hub has answered {head:?} {}", body.escape_ascii()))?;
        let rows = QueryDevicesResponse::decode(message)?.rows;
        ensure!(rows.len() == 1, "the count has the rows {rows:?}");
        Ok(())
    }

    /// A request that fails or is cancelled closes its connection, so that a late answer is not taken for the next one.
    async fn post(
        &mut self,
        path: &str,
        content_type: &str,
        body: &[u8],
    ) -> anyhow::Result<(String, Vec<u8>)> {
        let mut stream = if let Some(kept) = self.kept.take() {
            kept
        } else {
            let socket = TcpStream::connect(self.address).await?;
            socket.set_nodelay(true)?;
            BufReader::new(self.tls.over(socket).await?)
        };
        let (cookie, length) = (&self.cookie, body.len());
        let head = format!(
            "POST {path} HTTP/1.1\r\nHost: {HOST}\r\nSec-Fetch-Site: same-origin\r\n{cookie}\
             Content-Type: {content_type}\r\nContent-Length: {length}\r\n\r\n"
        );
        stream.write_all(&[head.as_bytes(), body].concat()).await?;
        stream.flush().await?;
        let answered = answer(&mut stream).await?;
        self.kept = Some(stream);
        Ok(answered)
    }
}

/// The message in the body of a successful call. A failed call has the HTTP status 200, too.
fn message_of(body: &[u8]) -> Option<&[u8]> {
    // A frame begins with a flag and four bytes of length. The last frame has the trailers.
    let (length, rest) = body.strip_prefix(&[0_u8])?.split_first_chunk::<4>()?;
    let (message, last) = rest.split_at_checked(u32::from_be_bytes(*length) as usize)?;
    let trailers = std::str::from_utf8(last.get(5..)?).ok()?;
    trailers.lines().any(|line| line == "grpc-status:0").then_some(message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_call_succeeds_only_with_a_message_and_the_status_0() {
        let body = b"\0\0\0\0\x02on\x80\0\0\0\x0fgrpc-status:0\r\n";
        assert_eq!(message_of(body), Some("on".as_bytes()));
        assert_eq!(message_of(b"\0\0\0\0\x02on\x80\0\0\0\x0fgrpc-status:8\r\n"), None);
        assert_eq!(message_of(&body[7..]), None);
        assert_eq!(message_of(b""), None);
    }
}
