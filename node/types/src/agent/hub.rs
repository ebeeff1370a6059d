//! The node, as an agent uses it, and the ways in which an agent waits for the cluster.

use std::sync::Arc;

use drover_cluster::sessions::back_off;
use drover_cluster::{Cluster, Error};
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{StreamExt as _, stream};

use super::queues::Queues;
use crate::catalogs::Catalogs;
use crate::formats::Decoders;

/// Requests for children that are in flight at once. They share the entries of their shard's log.
const TOGETHER_MAX: usize = 64;

pub(super) struct Hub {
    pub(super) cluster: Cluster,
    pub(super) catalogs: Arc<Catalogs>,
    pub(super) decoders: Arc<Decoders>,
    pub(super) queues: Arc<Queues>,
}

/// Repeats a request while it is throttled.
pub(super) async fn patiently<T, F>(request: impl Fn() -> F) -> Result<T, Error>
where
    F: Future<Output = Result<T, Error>>,
{
    back_off::patiently(request, || true).await
}

/// Runs one request for each of many children. The results keep the order.
pub(super) async fn together<F: Future>(requests: Vec<F>) -> Vec<F::Output> {
    stream::iter(requests).buffered(TOGETHER_MAX).collect().await
}

/// Like [`together`], for results that are too large to keep, such as twins. Each is returned as soon as it is ready.
pub(super) fn as_completed<'a, T: 'a>(requests: Vec<BoxFuture<'a, T>>) -> BoxStream<'a, T> {
    Box::pin(stream::iter(requests).buffer_unordered(TOGETHER_MAX))
}
