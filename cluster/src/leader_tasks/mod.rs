//! Leader tasks: work that runs only at the leader of a shard or of the meta group, and that the next leader continues.
//!
//! To add one, implement [`LeaderTask`](supervisor::LeaderTask) in a new file and list it in [`start`].

mod broker;
mod calls;
mod campaigns;
mod common_alarms;
mod configurations;
mod device_shares;
mod job_ends;
mod jobs;
mod logins;
mod notifications;
mod retention;
mod routes;
mod rules;
mod source_limits;
mod supervisor;
mod worker;

use std::sync::Arc;

use crate::hub::cluster::Cluster;

/// Starts all tasks but the routes, which wait for their sinks: see [`Cluster::follow_routes`].
pub(crate) fn start(cluster: &Cluster) {
    let pace = Arc::default();
    cluster.supervise(retention::EnforceRetention::default());
    cluster.supervise(rules::RunRules::default());
    cluster.supervise(common_alarms::CommonAlarms::default());
    cluster.supervise(jobs::RunJobs { pace: Arc::clone(&pace) });
    cluster.supervise(broker::RunErrands);
    cluster.supervise(logins::RevokeLogins::default());
    cluster.supervise(job_ends::EndJobs);
    cluster.supervise(campaigns::RunCampaigns { pace: Arc::clone(&pace) });
    cluster.supervise(configurations::ApplyConfigurations::new(pace));
}
