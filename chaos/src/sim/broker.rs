//! Runs the [workload for the broker](crate::broker) on the host of the devices, and creates its identities.

use std::fmt::Arguments;
use std::io;
use std::time::Duration;

use drover_cluster::core::change::{Condition, DeviceSpec, Refusal};
use drover_cluster::core::definitions::{DeviceType, Kind, MqttUser};
use drover_cluster::core::device::{Authentication, Status};
use drover_cluster::core::document::{Object, Value};
use drover_cluster::core::json::parse_object;
use drover_cluster::core::secret::{SecretHash, Secrets};
use drover_cluster::{Cluster, Error};
use serde_json::json;
use sha2::{Digest as _, Sha256};
use tokio::time::sleep;
use turmoil::net::TcpStream;

use super::counts::Counts;
use super::history::{History, Phase};
use super::network::mqtt_address;
use super::plan::{Plan, stream};
use crate::broker::{DEVICE_TYPE, DEVICES, Site, Workload, users};
use crate::mqtt::broker::PASSWORD;
use crate::promises::broker::Broker;

const POLL: Duration = Duration::from_millis(50);

/// The machines of a run, as the clients of the broker see them.
pub(super) struct Machines {
    seed: u64,
    count: u32,
    history: History,
}

impl Site for Machines {
    type Stream = TcpStream;

    const HAS_VERSION_5: bool = false;

    fn nodes(&self) -> usize {
        self.count as usize
    }

    async fn dial(&self, node: usize) -> io::Result<TcpStream> {
        TcpStream::connect(mqtt_address(node as u32 + 1)).await
    }

    fn is_running(&self) -> bool {
        self.history.phase() <= Phase::Load
    }

    fn note(&self, event: Arguments<'_>) {
        self.history.note(event);
    }
}

/// `None`: the plan has no clients of the broker.
pub(super) fn workload(plan: &Plan, history: &History) -> Option<Workload<Machines>> {
    let machines = Machines { seed: plan.seed, count: plan.machines, history: history.clone() };
    plan.has_broker().then(|| Workload::new(machines))
}

/// Begins when the identities exist, and ends when everything has arrived.
pub(super) async fn run(workload: &Workload<Machines>) {
    let Machines { seed, history, .. } = workload.site();
    while !history.lock().finished.contains_key(&0) {
        sleep(POLL).await;
    }
    workload.run(stream(*seed, "broker", 0)).await;
    history.note("the clients of the broker have finished");
    history.lock().has_brokered = true;
}

/// Adds the counts and the violations to the history.
pub(super) fn judge(workload: &Workload<Machines>) {
    let Broker { acknowledged, delivered, repeated, retained, wills, resumed, violations, .. } =
        workload.verdict();
    let mut history = workload.site().history.lock();
    let Counts { sockets, checks, .. } = &mut history.counts;
    sockets.publications_acknowledged = acknowledged;
    (sockets.publications_repeated, sockets.sessions_resumed) = (repeated, resumed);
    (checks.publications, checks.retained_messages, checks.wills) = (delivered, retained, wills);
    history.violations.splice(0..0, violations);
}

/// Creates the users and the devices. It may be repeated.
pub(super) async fn create_identities(cluster: &Cluster) -> Result<(), Error> {
    let current =
        SecretHash { digest: Sha256::digest(PASSWORD).into(), stretching: None, imported: None };
    for (name, mut grants) in users() {
        grants[MqttUser::HASHES] = json!([current.to_text()]);
        let document = parse_object(grants.to_string().as_bytes()).expect("a small object");
        cluster.define(Kind::MqttUser, name, Condition::Any, document).await?;
    }
    let spec = DeviceSpec {
        status: Status::Enabled,
        status_reason: None,
        authentication: Authentication::Password(Secrets { current, former: None }.into()),
        tags: Object::from([(DeviceType::TAG.to_owned(), Value::Text(DEVICE_TYPE.to_owned()))]),
        desired: Object::new(),
    };
    for id in DEVICES {
        match cluster.create_device(id.parse().expect("a legal id"), spec.clone()).await {
            Ok(_) | Err(Error::Refused(Refusal::DeviceAlreadyExists { .. })) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}
