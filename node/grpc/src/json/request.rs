//! Receives the JSON of a request within the caller's budget, and turns it into a message of gRPC.

use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, HttpBody as _, to_bytes};
use bytes::Bytes;
use drover_base::json_api::{Method, Mistake};
use drover_cluster::Cluster;
use drover_cluster::admission::{Holder, METERED_BYTES, Pool, PoolPermit};
use drover_edge::service::problem::Problem;
use futures::StreamExt as _;
use http::Uri;
use http::request::Parts;
use parking_lot::Mutex;
use tokio::time::timeout;
use tonic::{Code, Status};

use crate::status::{self, Invalid};

/// The reason of a [`Mistake`].
pub(super) const MALFORMED: &str = "MALFORMED_REQUEST";

/// Limits for a body that is read only to keep its connection open.
const DISCARDED_BYTES_MAX: usize = 16 * 1024;
const DISCARD_TIMEOUT: Duration = Duration::from_secs(1);

/// The parts of a request that contain its message. Clones share the body, and one of them can take it.
#[derive(Clone)]
pub(super) struct Input {
    is_get: bool,
    uri: Uri,
    body: Arc<Mutex<Body>>,
}

impl Input {
    pub(super) fn new(parts: &Parts, body: Body) -> Self {
        let is_get = parts.method == http::Method::GET;
        Self { is_get, uri: parts.uri.clone(), body: Arc::new(Mutex::new(body)) }
    }

    /// The message with the prefix that gRPC gives it.
    pub(super) async fn encode(
        self,
        method: &'static Method,
        bytes_max: usize,
        cluster: Cluster,
        holder: Holder,
    ) -> Result<Bytes, Status> {
        let (limits, query) = (cluster.back_ends(), self.uri.query().unwrap_or_default());
        let (text, _lease) = receive(self.take(), bytes_max, &limits.bodies, &holder).await?;
        // A part that is ignored could be the condition of a write.
        let whole = |problem: &str| Mistake { field: String::new(), problem: problem.to_owned() };
        let encoded = match (self.is_get, query.is_empty(), text.is_empty()) {
            (true, _, true) => method.read_query(query),
            (true, _, false) => Err(whole("a GET takes no body: use POST")),
            (false, true, _) => method.read_body(&text),
            (false, false, _) => Err(whole("a POST takes no parameters: put them into the body")),
        };
        // The message is metered later, as in gRPC.
        let surplus = text.len().saturating_sub(encoded.as_ref().map_or(0, Vec::len));
        drop(text);
        limits.pace(&holder, surplus / METERED_BYTES).await;
        let encoded = encoded.map_err(malformed)?;
        let length = u32::try_from(encoded.len()).map_err(|_| too_large(bytes_max))?;
        Ok([&[0][..], &length.to_be_bytes()[..], &encoded[..]].concat().into())
    }

    /// Reads a small body that no service has asked for. Otherwise the server would close the connection.
    pub(super) async fn discard(self) {
        let body = self.take();
        let size = body.size_hint().exact().and_then(|size| usize::try_from(size).ok());
        if size.is_some_and(|size| (1..=DISCARDED_BYTES_MAX).contains(&size)) {
            timeout(DISCARD_TIMEOUT, to_bytes(body, DISCARDED_BYTES_MAX)).await.ok();
        }
    }

    fn take(&self) -> Body {
        std::mem::take(&mut *self.body.lock())
    }
}

async fn receive(
    body: Body,
    bytes_max: usize,
    pool: &Pool,
    holder: &Holder,
) -> Result<(Vec<u8>, Option<PoolPermit>), Status> {
    if body.size_hint().lower() > bytes_max as u64 {
        return Err(too_large(bytes_max));
    }
    let (mut chunks, mut text, mut lease) = (body.into_data_stream(), Vec::new(), None);
    while let Some(chunk) = chunks.next().await {
        let chunk = chunk.map_err(|_| status::of(Invalid::new("request", "it is incomplete")))?;
        let bytes = text.len() + chunk.len();
        if bytes > bytes_max {
            return Err(too_large(bytes_max));
        }
        // Callers without a credential have limits of their own.
        if *holder != Holder::Hub {
            drop(lease.take());
            lease = Some(pool.try_take(holder, bytes).map_err(status::of)?);
        }
        text.extend_from_slice(&chunk);
    }
    Ok((text, lease))
}

fn too_large(bytes_max: usize) -> Status {
    let text = format!("the request is larger than {bytes_max} bytes: send it in parts");
    status::refused(Code::OutOfRange, "REQUEST_TOO_LARGE", &text)
}

fn malformed(Mistake { field, problem }: Mistake) -> Status {
    let field = if field.is_empty() { "request".to_owned() } else { field };
    status::of(Problem { reason: MALFORMED, ..Invalid { field, problem }.into() })
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use futures::stream;

    use super::*;

    #[tokio::test]
    async fn a_body_without_a_length_is_limited_and_counts_while_it_is_held() {
        let (pool, holder) = (Pool::new("bytes", 1_000), Holder::Policy("reader".into()));
        let chunks = |count| {
            Body::from_stream(stream::repeat("0123456789").take(count).map(Ok::<_, Infallible>))
        };
        let held = receive(chunks(10), 100, &pool, &holder).await.expect("it fits");
        assert_eq!((held.0.len(), pool.used()), (100, 100));
        drop(held);
        let refused = receive(chunks(usize::MAX), 100, &pool, &holder).await.expect_err("endless");
        assert_eq!((refused.code(), pool.used()), (Code::OutOfRange, 0));
    }
}
