//! Back ends over HTTPS, in the dialect of Azure IoT Hub (service REST API), so that Azure's service SDKs work.
//!
//! | file | does |
//! |---|---|
//! | [`router`] | finds the operation of a request, and checks the caller's permissions |
//! | [`call`], [`answer`] | ids, etags, JSON and pages in requests and in answers |

mod answer;
mod call;
mod router;

use axum::Router;
use drover_cluster::Cluster;

use crate::desk::rights::Rights;

/// What all requests share. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Server {
    cluster: Cluster,
    rights: Rights,
}

impl Server {
    /// `host_names`: the names that tokens may be made for.
    pub(crate) fn new(cluster: Cluster, host_names: &[String]) -> Self {
        Self { cluster, rights: Rights { host_names: host_names.into() } }
    }
}

/// Answers the requests of back ends, and passes all other requests to `others`.
pub(crate) fn routes(server: Server, others: Router) -> Router {
    let mut operations = Vec::new();
    router::router(server, operations, others)
}
