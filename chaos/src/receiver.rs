//! An external system for routes: it receives batches of `CloudEvents` by HTTP and refuses some requests on purpose.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context as _, bail};
use parking_lot::{Mutex, MutexGuard};
use serde_json::Value;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::sleep;

/// Receives events until it is dropped.
#[derive(Debug)]
pub struct Receiver {
    address: SocketAddr,
    shared: Arc<Shared>,
    _serving: JoinSet<()>,
}

#[derive(Debug)]
struct Shared {
    /// Refuses one in this many requests; 0 for none.
    refused_of: AtomicU64,
    /// How long it takes to answer.
    delay_ms: AtomicU64,
    requests: AtomicU64,
    judge: Mutex<Judge>,
    taken: Mutex<Vec<Taken>>,
}

/// Returns the status for the body of a request.
type Judge = fn(&str) -> u16;

/// A received event.
#[derive(Debug, Clone, PartialEq)]
pub struct Taken {
    /// The path that it was sent to.
    pub path: String,
    /// The value of the request's header `x-key`.
    pub key: String,
    pub event: Value,
}

impl Receiver {
    pub async fn start(address: IpAddr, refused_of: u64) -> anyhow::Result<Self> {
        let listener = TcpListener::bind((address, 0)).await.context("a port for events")?;
        let address = listener.local_addr()?;
        let (requests, taken) = (AtomicU64::default(), Mutex::default());
        let (refused_of, delay_ms) = (refused_of.into(), AtomicU64::default());
        let judge = Mutex::<Judge>::new(|_| 200);
        let shared = Arc::new(Shared { refused_of, delay_ms, requests, judge, taken });
        let mut serving = JoinSet::new();
        serving.spawn(serve(listener, Arc::clone(&shared)));
        Ok(Self { address, shared, _serving: serving })
    }

    /// From now on, refuses one in this many requests; 0 for none.
    pub fn refuse_one_of(&self, requests: u64) {
        self.shared.refused_of.store(requests, Ordering::Relaxed);
    }

    /// From now on, answers so long after it has taken the events.
    pub fn answer_after_ms(&self, delay_ms: u64) {
        self.shared.delay_ms.store(delay_ms, Ordering::Relaxed);
    }

    /// From now on, takes only the requests for which `judge` returns 200.
    pub fn judge_by(&self, judge: Judge) {
        *self.shared.judge.lock() = judge;
    }

    pub fn requests(&self) -> u64 {
        self.shared.requests.load(Ordering::Relaxed)
    }

    pub fn url(&self, path: &str) -> String {
        format!("http://{}/{path}", self.address)
    }

    pub fn taken(&self) -> Vec<Taken> {
        self.shared.taken().clone()
    }

    /// Returns the events since the last call, and forgets them.
    pub fn drain(&self) -> Vec<Taken> {
        std::mem::take(&mut *self.shared.taken())
    }
}

async fn serve(listener: TcpListener, shared: Arc<Shared>) {
    while let Ok((stream, _)) = listener.accept().await {
        let shared = Arc::clone(&shared);
        // Errors are expected, because a killed node breaks off its connections.
        tokio::spawn(async move { shared.answer(stream).await.ok() });
    }
}

impl Shared {
    fn taken(&self) -> MutexGuard<'_, Vec<Taken>> {
        self.taken.lock()
    }

    async fn answer(&self, stream: TcpStream) -> anyhow::Result<()> {
        let mut stream = BufReader::new(stream);
        while let Some(request) = Request::read(&mut stream).await? {
            let number = self.requests.fetch_add(1, Ordering::Relaxed);
            let refused_of = self.refused_of.load(Ordering::Relaxed);
            let is_refused = refused_of > 0 && number.is_multiple_of(refused_of);
            let judge = *self.judge.lock();
            let status = if is_refused { 500 } else { judge(std::str::from_utf8(&request.body)?) };
            if status == 200 {
                let Request { path, key, body } = request;
                let events: Vec<Value> = serde_json::from_slice(&body)?;
                let taken = |event| Taken { path: path.clone(), key: key.clone(), event };
                self.taken().extend(events.into_iter().map(taken));
            }
            if let delay_ms @ 1.. = self.delay_ms.load(Ordering::Relaxed) {
                sleep(Duration::from_millis(delay_ms)).await;
            }
            let answer = format!("HTTP/1.1 {status} \r\ncontent-length: 0\r\n\r\n");
            stream.get_mut().write_all(answer.as_bytes()).await?;
        }
        Ok(())
    }
}

struct Request {
    path: String,
    key: String,
    body: Vec<u8>,
}

impl Request {
    /// Reads a request; `None` at the end of the connection.
    async fn read(stream: &mut BufReader<TcpStream>) -> anyhow::Result<Option<Self>> {
        let mut line = String::new();
        if stream.read_line(&mut line).await? == 0 {
            return Ok(None);
        }
        let path = line.split(' ').nth(1).context("no request line")?;
        let path = path.trim_start_matches('/').to_owned();
        let (mut length, mut key) = (line.starts_with("GET ").then_some(0), String::new());
        loop {
            line.clear();
            if stream.read_line(&mut line).await? == 0 {
                bail!("a request broke off");
            }
            let Some((name, value)) = line.trim().split_once(':') else { break };
            match name.to_ascii_lowercase().as_str() {
                "content-length" => length = Some(value.trim().parse()?),
                "x-key" => value.trim().clone_into(&mut key),
                _ => {}
            }
        }
        let mut body = vec![0; length.context("no content-length")?];
        stream.read_exact(&mut body).await?;
        Ok(Some(Self { path, key, body }))
    }
}
