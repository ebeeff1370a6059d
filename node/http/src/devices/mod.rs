//! Devices over HTTPS: telemetry, commands and file uploads, in the dialect of Azure IoT Hub (REST API).
//!
//! Each request carries its credential. There is no session, and nothing is kept between requests but what the connection
//! remembers of its device (`auth::requests`).
//!
//! | file | does |
//! |---|---|
//! | [`request`] | reads what all requests have in common, and lets devices in |
//! | [`telemetry`] | single messages, and batches |
//! | [`ingest`] | a publish on a topic of the broker, with a password or a token |
//! | [`commands`] | fetching and settling commands |
//! | [`uploads`] | announcing a file, and reporting its end |
//! | [`blobs`] | receiving the file, as Azure's storage clients send it |
//! | [`files`] | where uploaded files are kept |
//! | [`quota`] | how much of that store a device uses |
//! | [`bodies`] | how much memory the messages of a device take |

mod blobs;
mod bodies;
mod commands;
pub mod files;
mod ingest;
mod quota;
mod request;
mod telemetry;
mod transfer;
mod uploads;

use std::sync::Arc;

use axum::Router;
use axum::middleware::from_fn;
use axum::routing::{delete, get, post, put};
use drover_cluster::Cluster;
use drover_edge::auth::Authenticator;

use self::files::Files;
use crate::azure::request::read_ahead;

/// What all requests share. Cheap to clone.
#[derive(Clone)]
pub struct Server {
    pub cluster: Cluster,
    pub authenticator: Arc<Authenticator>,
    /// `None`: devices cannot upload files.
    pub files: Option<Arc<Files>>,
}

/// Ids arrive decoded. A new path also needs a pattern in [`crate::azure::paths`].
pub fn routes(server: Server) -> Router {
    let mut routes = Router::new();
    for identity in ["/devices/{device}", "/devices/{device}/modules/{module}"] {
        let at = |path: &str| format!("{identity}/messages/{path}");
        routes = routes
            .route(&at("events"), post(telemetry::send))
            .route(&at("devicebound"), get(commands::fetch))
            .route(&at("devicebound/{lock}"), delete(commands::end))
            .route(&at("devicebound/{lock}/abandon"), post(commands::abandon));
    }
    let blob = format!("/{}/{{*blob}}", files::CONTAINER);
    routes
        .route("/devices/{device}/files", post(uploads::begin))
        .route("/devices/{device}/files/notifications", post(uploads::end))
        .route("/devices/{device}/files/notifications/{upload}", post(uploads::end))
        .route("/ingest/{*topic}", post(ingest::publish))
        .route(&blob, put(blobs::put))
        .layer(from_fn(read_ahead))
        .with_state(server)
}
