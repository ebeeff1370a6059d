//! What devices ask for during a firmware update: downloads, and hawkBit's DDI (decision 54).
//!
//! | file | does |
//! |---|---|
//! | [`access`] | checks that a device was offered what it asks for |
//! | [`download`] | sends files |
//! | [`ranges`] | conditional requests and byte ranges |
//! | [`limits`] | slots and bandwidth of downloads |
//! | [`ddi`] | the resources of hawkBit's Direct Device Integration API |
//! | [`feedback`] | translates what its clients say into reported properties |
//! | [`refusal`] | errors |

mod access;
mod ddi;
mod download;
pub mod feedback;
mod limits;
pub mod ranges;
mod refusal;

use std::sync::Arc;

use axum::Router;
use axum::routing::get;
use drover_base::config::{self, Config};
use drover_cluster::Cluster;
use drover_edge::auth::Authenticator;
use tokio::runtime::Handle;

/// What all requests share.
struct Server {
    cluster: Cluster,
    authenticator: Arc<Authenticator>,
    permissions: access::Permissions,
    limits: Arc<limits::Limits>,
    /// The threads on which connections continue once they download.
    threads: Handle,
    ddi: config::Ddi,
    public_url: Option<String>,
}

/// Downloads run on `threads`. Call it after the metrics recorder is installed.
pub fn routes(
    cluster: &Cluster,
    authenticator: Arc<Authenticator>,
    config: &Config,
    threads: &Handle,
) -> Router {
    let server = Server {
        cluster: cluster.clone(),
        authenticator,
        permissions: access::Permissions::new(),
        limits: Arc::new(limits::Limits::new(&config.downloads)),
        threads: threads.clone(),
        ddi: config.ddi.clone(),
        public_url: config.node.public_origin(),
    };
    ddi::routes()
        .route("/firmware/{device}/{token}/{sha256}/{file}", get(download::get))
        .route("/firmware/{device}/{module}/{token}/{sha256}/{file}", get(download::get))
        .route("/firmware/{name}/{sha256}/root-keys.json", get(download::root_keys))
        .with_state(Arc::new(server))
}
