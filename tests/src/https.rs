//! A client for HTTP/1.1 over TLS that writes its requests by hand, so that tests can also send broken ones.

use std::net::SocketAddr;

use anyhow::{Context, Result};
use drover_chaos::mqtt::link::Tls;
use drover_chaos::sas;
use serde_json::Value;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufStream};
use tokio::time::timeout;

use crate::Stream;
use crate::clients::{ANSWER_TIMEOUT, HOST};

/// A kept connection of a device or of a storage client.
pub struct Https {
    stream: BufStream<Box<dyn Stream>>,
    host: String,
    /// Sent with each request.
    pub token: Option<String>,
}

#[derive(Debug)]
pub struct Answer {
    pub status: u16,
    /// Names are spelled as the server wrote them.
    pub headers: Vec<(String, String)>,
    pub body: Vec<u8>,
}

impl Https {
    pub async fn connect(address: SocketAddr, tls: &Tls) -> Result<Self> {
        let stream: Box<dyn Stream> = Box::new(tls.connect(address).await?);
        let host = format!("{HOST}:{}", address.port());
        Ok(Self { stream: BufStream::new(stream), host, token: None })
    }

    /// With the token of a device that has this key.
    pub async fn log_in(address: SocketAddr, tls: &Tls, id: &str, key: &str) -> Result<Self> {
        let token =
            sas::token(&format!("{HOST}/devices/{}", id.replace('/', "/modules/")), key, None)?;
        Ok(Self { token: Some(token), ..Self::connect(address, tls).await? })
    }

    /// `request`: the method and the path. `headers`: whole lines.
    pub async fn ask(&mut self, request: &str, headers: &[&str], body: &[u8]) -> Result<Answer> {
        let length = format!("Content-Length: {}", body.len());
        self.begin(request, &[headers, &[&length]].concat()).await?;
        // A server that does not read on answers all the same.
        let sent = self.write(body).await;
        self.answer().await.with_context(|| format!("{request}, sent: {sent:?}"))
    }

    /// Sends the head of a request only.
    pub async fn begin(&mut self, request: &str, headers: &[&str]) -> Result<()> {
        let token = self.token.as_ref().map(|token| format!("Authorization: {token}\r\n"));
        let (host, token) = (&self.host, token.unwrap_or_default());
        let headers: String = headers.iter().flat_map(|line| [line, "\r\n"]).collect();
        let head = format!("{request} HTTP/1.1\r\nHost: {host}\r\n{token}{headers}\r\n");
        self.write(head.as_bytes()).await
    }

    pub async fn write(&mut self, bytes: &[u8]) -> Result<()> {
        self.stream.write_all(bytes).await?;
        Ok(self.stream.flush().await?)
    }

    pub async fn answer(&mut self) -> Result<Answer> {
        timeout(ANSWER_TIMEOUT, self.read_answer()).await.context("the hub does not answer")?
    }

    async fn read_answer(&mut self) -> Result<Answer> {
        let first = self.line().await?;
        let status = first.split(' ').nth(1).and_then(|status| status.parse().ok());
        let mut answer = Answer {
            status: status.with_context(|| format!("no status: {first:?}"))?,
            headers: Vec::new(),
            body: Vec::new(),
        };
        loop {
            let line = self.line().await?;
            let Some((name, value)) = line.split_once(':') else { break };
            answer.headers.push((name.to_owned(), value.trim().to_owned()));
        }
        let length = answer.header("content-length").map_or(Ok(0), str::parse)?;
        answer.body = vec![0; length];
        self.stream.read_exact(&mut answer.body).await?;
        Ok(answer)
    }

    async fn line(&mut self) -> Result<String> {
        let mut line = Vec::new();
        self.stream.read_until(b'\n', &mut line).await?;
        Ok(String::from_utf8(line)?.trim_end().to_owned())
    }
}

impl Answer {
    pub fn header(&self, name: &str) -> Option<&str> {
        let header = self.headers.iter().find(|(known, _)| known.eq_ignore_ascii_case(name));
        header.map(|(_, value)| value.as_str())
    }

    /// The status, and the name of the error if there is one.
    pub fn outcome(&self) -> (u16, &str) {
        (self.status, self.header("iothub-errorcode").unwrap_or_default())
    }

    pub fn json(&self) -> Result<Value> {
        Ok(serde_json::from_slice(&self.body)?)
    }
}
