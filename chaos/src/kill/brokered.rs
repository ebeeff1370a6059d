//! Runs the [workload for the broker](crate::broker) on real nodes.

use std::fmt::Arguments;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use rand::SeedableRng as _;
use rand::rngs::StdRng;
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::plan::Plan;
use crate::broker::{DEVICE_TYPE, DEVICES, Site, Workload, users};
use crate::nodes::Nodes;
use crate::promises::Violation;
use crate::promises::broker::Broker;

/// Much longer than the hub needs to notice a dead connection, and than subscribers need to catch up.
const PATIENCE: Duration = Duration::from_mins(3);

/// The clients of the broker. Dropping this ends them.
pub(super) struct Brokered {
    workload: Arc<Workload<Listeners>>,
    task: JoinSet<()>,
}

struct Listeners {
    addresses: Vec<SocketAddr>,
    is_running: AtomicBool,
}

impl Site for Listeners {
    type Stream = TcpStream;

    const HAS_VERSION_5: bool = true;

    fn nodes(&self) -> usize {
        self.addresses.len()
    }

    async fn dial(&self, node: usize) -> io::Result<TcpStream> {
        let stream = TcpStream::connect(self.addresses[node]).await?;
        stream.set_nodelay(true)?;
        Ok(stream)
    }

    fn is_running(&self) -> bool {
        self.is_running.load(Ordering::Relaxed)
    }

    fn note(&self, event: Arguments<'_>) {
        tracing::debug!("{event}");
    }
}

impl Brokered {
    pub(super) async fn start(plan: &Plan, nodes: &Nodes) -> anyhow::Result<Self> {
        let (addresses, is_running) = (nodes.fleet("").addresses, AtomicBool::new(true));
        let workload = Arc::new(Workload::new(Listeners { addresses, is_running }));
        let mut task = JoinSet::new();
        if plan.has_broker {
            for (name, grants) in users() {
                nodes.admin().create_user(name, grants).await?;
            }
            nodes.admin().create_with_password(DEVICES.map(str::to_owned), DEVICE_TYPE).await?;
            let (workload, draw) = (Arc::clone(&workload), StdRng::seed_from_u64(!plan.seed));
            task.spawn(async move { workload.run(draw).await });
        }
        Ok(Self { workload, task })
    }

    /// Call this after the faults. The clients then finish what they have begun.
    pub(super) fn stop(&self) {
        self.workload.site().is_running.store(false, Ordering::Relaxed);
    }

    /// Waits until everything has arrived or [`PATIENCE`] is over.
    pub(super) async fn finish(mut self) -> Broker {
        let ended = timeout(PATIENCE, self.task.join_next()).await;
        let mut found = self.workload.verdict();
        if !matches!(ended, Ok(None | Some(Ok(())))) {
            let seen = format!("they have not finished: {ended:?}");
            found.violations.push(Violation::new("I-38 heal", "the clients of the broker", seen));
        }
        found
    }
}
