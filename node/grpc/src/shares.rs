//! Counts each call towards its caller's rate, and towards its shares of the node's calls and bytes (P6).
//!
//! A request that exceeds the share of bytes is refused. If it waited, it could fill the flow-control window of its connection, and
//! block the calls that it waits for.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use axum::body::{Body, HttpBody};
use axum::extract::{Request, State};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::Response;
use bytes::Bytes;
use drover_cluster::Cluster;
use drover_cluster::admission::{Exhausted, Holder, METERED_BYTES, Pool, PoolPermit, holding};
use drover_edge::service::authorization::Caller;
use drover_edge::service::problem::Problem;
use futures::TryStreamExt as _;
use http::HeaderMap;
use hyper::body::Frame;
use parking_lot::Mutex;
use tonic::service::Routes;

use super::status;

/// Few clients of gRPC retry, so a call above the rate is delayed up to this long before it is refused.
const DELAY_MAX: Duration = Duration::from_secs(5);
/// A message begins with a flag and four bytes of length.
const PREFIX_BYTES: usize = 5;

pub(super) fn limited(routes: Routes, cluster: Cluster) -> Routes {
    routes.into_axum_router().layer(from_fn_with_state(cluster, limit)).into()
}

async fn limit(State(cluster): State<Cluster>, request: Request, next: Next) -> Response {
    let holder = request.extensions().get::<Caller>().map_or(Holder::Hub, Caller::holder);
    // Nodes that join or restore have no limit, and `anonymous` limits calls without a credential.
    if holder == Holder::Hub {
        return next.run(request).await;
    }
    let call = match admit(&cluster, holder).await {
        Ok(call) => Arc::new(Mutex::new(call)),
        Err(problem) => return status::of(problem).into_http(),
    };
    let (reading, of_chunks) = (Arc::clone(&call), cluster.clone());
    let count = move |chunk| receive(of_chunks.clone(), Arc::clone(&reading), chunk);
    let request = request.map(|body| Body::from_stream(body.into_data_stream().and_then(count)));
    next.run(request).await.map(|body| Body::new(Answer { body, cluster, call, last: None }))
}

async fn receive(
    cluster: Cluster,
    call: Arc<Mutex<Call>>,
    chunk: Bytes,
) -> Result<Bytes, axum::Error> {
    let (holder, blocks) = {
        let mut call = call.lock();
        call.count(&chunk).map_err(|exhausted| axum::Error::new(status::of(exhausted)))?;
        let bytes = call.unmetered + chunk.len();
        call.unmetered = bytes % METERED_BYTES;
        (call.slot.holder().clone(), bytes / METERED_BYTES)
    };
    cluster.back_ends().pace(&holder, blocks).await;
    Ok(chunk)
}

/// The body of a response. HTTP/2 queues its frames and drops it, so the frames keep the leases.
struct Answer {
    body: Body,
    cluster: Cluster,
    call: Arc<Mutex<Call>>,
    /// Kept until the next poll, because gRPC-web may queue a copy in Base64 instead.
    last: Option<Bytes>,
}

impl Answer {
    fn hold(&mut self, data: Bytes) -> Frame<Bytes> {
        let held = self.cluster.back_ends().hold_response(self.call.lock().slot.holder(), data);
        match held {
            Ok(data) => {
                Frame::data(holding(self.last.insert(data).clone(), Arc::clone(&self.call)))
            }
            Err(unread) => {
                self.body = Body::empty();
                let mut trailers = HeaderMap::new();
                status::of(unread).add_header(&mut trailers).expect("its text is percent-encoded");
                Frame::trailers(trailers)
            }
        }
    }
}

impl HttpBody for Answer {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        self.last = None;
        let next = Pin::new(&mut self.body).poll_frame(context);
        next.map_ok(|frame| match frame.into_data() {
            Ok(data) => self.hold(data),
            Err(trailers) => trailers,
        })
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }
}

async fn admit(cluster: &Cluster, holder: Holder) -> Result<Call, Problem> {
    let limits = cluster.back_ends();
    let slot = limits.calls.try_take(&holder, 1)?;
    limits.throttle(&holder, DELAY_MAX).await?;
    Ok(Call::new(slot, limits.bodies.clone()))
}

/// The leases of a call, until its response is sent.
struct Call {
    slot: PoolPermit,
    bodies: Pool,
    /// For the largest message so far, because the decoder keeps its buffer.
    buffer: Option<(usize, PoolPermit)>,
    prefix: Vec<u8>,
    /// Bytes of the current message that have not arrived.
    missing: usize,
    /// Bytes that have not counted towards the rate yet.
    unmetered: usize,
}

impl Call {
    fn new(slot: PoolPermit, bodies: Pool) -> Self {
        Self { slot, bodies, buffer: None, prefix: Vec::new(), missing: 0, unmetered: 0 }
    }

    /// A message counts when it is announced, because the decoder then allocates all of it.
    fn count(&mut self, mut chunk: &[u8]) -> Result<(), Exhausted> {
        while let Some((byte, rest)) = chunk.get(self.missing..).and_then(<[u8]>::split_first) {
            (chunk, self.missing) = (rest, 0);
            self.prefix.push(*byte);
            if let Ok([_, length @ ..]) = <[u8; PREFIX_BYTES]>::try_from(self.prefix.as_slice()) {
                let length = u32::from_be_bytes(length) as usize;
                self.prefix.clear();
                self.missing = length;
                if self.buffer.as_ref().is_none_or(|(largest, _)| length > *largest) {
                    self.buffer = None;
                    self.buffer = Some((length, self.bodies.try_take(self.slot.holder(), length)?));
                }
            }
        }
        self.missing -= chunk.len();
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stream_counts_its_largest_message_however_it_is_cut() {
        let message = |length: u8| [vec![0, 0, 0, 0, length], vec![255; length.into()]].concat();
        let stream = [10, 0, 40, 30].map(message).concat();
        let (calls, bodies) = (Pool::new("calls", 10), Pool::new("bytes", 100));
        let begin = || Call::new(calls.try_take(&Holder::Hub, 1).unwrap(), bodies.clone());
        for size in 1..=stream.len() {
            let mut call = begin();
            assert_eq!(stream.chunks(size).try_for_each(|chunk| call.count(chunk)), Ok(()));
            assert_eq!(bodies.used(), 40);
            assert_eq!(begin().count(&[0, 0, 0, 0, 11]), Err(Exhausted::Share("bytes")));
        }
    }
}
