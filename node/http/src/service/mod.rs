//! Back ends over HTTPS, in the dialect of Azure IoT Hub (service REST API), so that Azure's service SDKs work.
//!
//! | file | does |
//! |---|---|
//! | [`router`] | finds the operation of a request, and checks the caller's permissions |
//! | [`request`], [`response`] | ids, etags, JSON and pages in requests and in answers |
//! | [`registry`], [`bulk`] | devices and modules, one or a hundred at a time |
//! | [`keys`] | new keys for devices and modules |
//! | [`transfers`] | jobs that import and export the registry |
//! | [`twins`], [`digital_twins`] | twins, plain and by the conventions of Plug and Play |
//! | [`methods`] | direct methods, and the commands of digital twins |
//! | [`queries`] | fleet queries and statistics |
//! | [`scheduled_jobs`], [`configurations`], [`configuration_content`] | changes of many devices |
//! | [`commands`] | sending a command |
//! | [`feedback`] | how commands have ended, and purging those that wait |
//! | [`enrollments`], [`enrollment_record`] | enrollments and registrations, for the provisioning SDKs |

mod bulk;
mod commands;
mod configuration_content;
mod configurations;
mod digital_twins;
mod enrollment_record;
mod enrollments;
mod feedback;
mod keys;
mod methods;
mod queries;
mod registry;
mod request;
mod response;
mod router;
mod scheduled_jobs;
mod transfers;
mod twins;

use axum::Router;
use drover_base::config::Config;
use drover_cluster::Cluster;
use drover_cluster::critical_tasks::Task::Endless;
use drover_edge::definitions::Writer;
use drover_edge::service::authorization::Authorizer;
use tokio_util::sync::CancellationToken;

use self::router::Operation;
use self::transfers::Runner;

/// What all requests share. Cheap to clone.
#[derive(Clone)]
pub struct Server {
    cluster: Cluster,
    authorizer: Authorizer,
    writer: Writer,
    transfers: Runner,
}

impl Server {
    /// Runs import and export jobs until `stop`. `host_names`: the names that tokens may be made for.
    pub fn start(
        cluster: &Cluster,
        host_names: &[String],
        config: &Config,
        stop: &CancellationToken,
    ) -> Result<Self, String> {
        let writer = Writer::new(cluster.clone(), host_names, config.public_https_port());
        let transfers = Runner::new(cluster.clone(), writer.clone(), &config.transfers)?;
        let running = cluster.critical_tasks().watch(Endless("transfers"), transfers.clone().run());
        tokio::spawn(stop.clone().run_until_cancelled_owned(running));
        let authorizer = Authorizer { host_names: host_names.into() };
        Ok(Self { cluster: cluster.clone(), authorizer, writer, transfers })
    }
}

/// Answers the requests of back ends, and passes all other requests to `others`.
pub fn routes(server: Server, others: Router) -> Router {
    let mut operations = Vec::new();
    let filtered = |all: Vec<Operation>| all.into_iter().map(Operation::filtered);
    operations.extend(filtered(bulk::operations()));
    operations.extend(filtered(commands::operations()));
    operations.extend(configurations::operations());
    operations.extend(filtered(digital_twins::operations()));
    operations.extend(feedback::operations());
    operations.extend(filtered(keys::operations()));
    operations.extend(filtered(methods::operations()));
    operations.extend(filtered(queries::operations()));
    operations.extend(filtered(registry::operations()));
    operations.extend(scheduled_jobs::operations());
    operations.extend(transfers::operations());
    operations.extend(filtered(twins::operations()));
    operations.extend(enrollments::operations());
    router::router(server, operations, others)
}
