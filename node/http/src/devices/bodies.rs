//! The pool of memory for the large messages that devices post (P6).

use std::sync::OnceLock;
use std::time::Duration;

use axum::body::{Body, HttpBody as _};
use bytes::Bytes;
use drover_cluster::Cluster;
use drover_cluster::admission::{Holder, Pool, PoolPermit};
use drover_core::ids::DeviceId;

use crate::azure::problem::Problem;
use crate::azure::request::{READ_AHEAD_BYTES, read_body, read_leased};

/// A throttled MQTT connection waits equally long.
const WAIT_MAX: Duration = Duration::from_secs(30);
const SHARE_BYTES_MAX: usize = 32 << 20;

#[derive(Default)]
struct Bodies(OnceLock<Pool>);

/// Reads the body of an authenticated device. A short one has been read already, and needs no lease.
pub(super) async fn read(
    cluster: &Cluster,
    device: &DeviceId,
    body: Body,
    bytes_max: usize,
) -> Result<(Bytes, Option<PoolPermit>), Problem> {
    if body.size_hint().upper().is_some_and(|bytes| bytes <= READ_AHEAD_BYTES as u64) {
        return Ok((read_body(body, bytes_max).await?, None));
    }
    let (bodies, holder) = (cluster.node_state::<Bodies>(), Holder::device(device));
    let pool = bodies.0.get_or_init(|| {
        let half = cluster.request_bytes_max();
        Pool::new("device request bytes", half.saturating_mul(2))
            .with_share(half.min(SHARE_BYTES_MAX))
    });
    let (body, lease) = read_leased(body, bytes_max, pool, &holder, WAIT_MAX).await?;
    Ok((body, Some(lease)))
}
