//! Back ends read twins, by gRPC or by JSON. Each caller has one call in flight, and decodes its answer.

use std::time::Duration;

use anyhow::Context as _;
use drover_proto::admin::GetTwinRequest;
use serde_json::Value;
use tokio::io::{AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::Instant;
use tokio_rustls::client::TlsStream;

use crate::fleet::Fleet;
use crate::http::answer;
use crate::nodes::backend::Backend;
use crate::nodes::{HOST, Nodes};

/// Load before the measurement, while caches fill.
const WARM_UP: Duration = Duration::from_secs(1);

/// Reads the twin of one device again and again.
pub enum Caller {
    Grpc(Box<Backend>, GetTwinRequest),
    Json(Box<BufReader<TlsStream<TcpStream>>>, String),
}

impl Caller {
    /// The callers of a node share one connection, as is usual with gRPC.
    pub fn by_grpc(nodes: &Nodes, fleet: &Fleet, number: usize) -> Self {
        let backend = nodes.admin().backends().swap_remove(number % nodes.count());
        let request = GetTwinRequest { device_id: fleet.id(number), ..GetTwinRequest::default() };
        Self::Grpc(Box::new(backend), request)
    }

    /// Each caller keeps a connection. The addresses of `fleet` are those of HTTPS.
    pub async fn by_json(nodes: &Nodes, fleet: &Fleet, number: usize) -> anyhow::Result<Self> {
        let stream = nodes.tls()?.connect(fleet.addresses[number % fleet.addresses.len()]).await?;
        let (id, token) = (fleet.id(number), nodes.admin().token()?);
        let request = format!(
            "GET /api/v1/Twins/GetTwin?deviceId={id} HTTP/1.1\r\nHost: {HOST}\r\nAuthorization: Bearer {token}\r\n\r\n"
        );
        let mut caller = Self::Json(Box::new(BufReader::new(stream)), request);
        // The node closes a connection that stays silent.
        caller.read().await?;
        Ok(caller)
    }

    async fn read(&mut self) -> anyhow::Result<()> {
        match self {
            Self::Grpc(backend, request) => {
                backend.twins.get_twin(request.clone()).await?;
            }
            Self::Json(stream, request) => {
                stream.write_all(request.as_bytes()).await?;
                stream.flush().await?;
                serde_json::from_slice::<Value>(&answer(stream).await?.1)?;
            }
        }
        Ok(())
    }

    async fn count(mut self, from: Instant, until: Instant) -> anyhow::Result<u32> {
        let mut reads = 0;
        while Instant::now() < until {
            self.read().await?;
            reads += u32::from((from..until).contains(&Instant::now()));
        }
        Ok(reads)
    }
}

/// The reads per second of all callers together.
pub async fn run(callers: Vec<Caller>, duration: Duration) -> anyhow::Result<f64> {
    let from = Instant::now() + WARM_UP;
    let mut tasks: JoinSet<_> =
        callers.into_iter().map(|caller| caller.count(from, from + duration)).collect();
    let mut reads = 0_u32;
    while let Some(joined) = tasks.join_next().await {
        reads += joined.context("a caller's task panicked")??;
    }
    Ok(f64::from(reads) / duration.as_secs_f64())
}
