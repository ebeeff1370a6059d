//! The background task of a self-forming node. It completes the founding, renews the certificate for devices, and
//! rewrites the owner's connection string when its key or the encryption key changes.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime};

use drover_base::config::Config;
use drover_base::tls::signer;
use drover_cluster::Cluster;
use drover_core::meta::Meta;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};
use tracing::{info, warn};

use super::{credentials, founder};

const INTERVAL: Duration = Duration::from_millis(500);
const RENEWAL_INTERVAL: Duration = Duration::from_mins(10);

#[derive(Debug)]
pub(crate) struct Maintenance {
    config: Config,
    is_new: bool,
    is_ready: AtomicBool,
}

impl Maintenance {
    /// Call it before the store is opened.
    pub(crate) fn new(config: &Config) -> Arc<Self> {
        Arc::new(Self {
            config: config.clone(),
            is_new: !config.node.data.join("store").exists(),
            is_ready: AtomicBool::new(!config.is_self_forming()),
        })
    }

    pub(crate) fn ready(&self) -> Result<(), String> {
        let forming = || "this node waits for its certificate or for replicas".to_owned();
        self.is_ready.load(Ordering::Relaxed).then_some(()).ok_or_else(forming)
    }

    /// `reload` makes the node read its certificates again.
    pub(crate) async fn run(&self, cluster: &Cluster, reload: &Notify) -> Infallible {
        if !self.config.is_self_forming() {
            return std::future::pending().await;
        }
        let listed = self.config.cluster.nodes.len();
        if cluster.meta().is_some_and(|meta| meta.members.len() < listed) {
            warn!(
                "some nodes in cluster.nodes are not members: an empty node joins by itself, but one that already is a \
                 hub of its own needs drover cluster join"
            );
        }
        let (mut progress, mut logged) = (Progress::default(), None);
        loop {
            let stepped = self.step(cluster, reload, &mut progress).await;
            let problem = stepped.err().map(|problem| problem.to_string());
            if problem.is_some() && problem != logged {
                warn!(problem, "cannot set up this node yet, trying again");
            }
            logged = problem;
            sleep(INTERVAL).await;
        }
    }

    async fn step(
        &self,
        cluster: &Cluster,
        reload: &Notify,
        progress: &mut Progress,
    ) -> anyhow::Result<()> {
        let config = &self.config;
        if progress.renewed.is_none() {
            founder::finish(config, cluster).await?;
        }
        let Some(meta) = cluster.meta().filter(|meta| !meta.is_restoring()) else {
            return Ok(());
        };
        if progress.renewed.is_none_or(|renewed| renewed.elapsed() > RENEWAL_INTERVAL) {
            let signer = match &meta.membership.signer {
                Some(signer) => signer.clone(),
                None => cluster.signer_or(signer::make_for_hub(cluster.now_s())?).await?,
            };
            if credentials::renew(config, &signer, cluster.now_s())? {
                info!(names = ?config.node.host_names, "issued the certificate for devices");
                reload.notify_one();
                // The node is ready only after the reload.
                return Ok(());
            }
            credentials::publish_ca(config, &signer)?;
            progress.renewed = Some(Instant::now());
        }
        let trust = cluster.trust();
        let rotated = config.storage.key_file.metadata().and_then(|file| file.modified()).ok();
        let is_saved = |(saved, at): &(_, _)| Arc::ptr_eq(saved, &trust) && *at == rotated;
        if !progress.saved.as_ref().is_some_and(is_saved) {
            credentials::save_connection(config, &trust)?;
            progress.saved = Some((trust, rotated));
        }
        if self.ready().is_err() && (!self.is_new || self.is_replicated(&meta)) {
            self.is_ready.store(true, Ordering::Relaxed);
        }
        Ok(())
    }

    /// A new node is not ready while replicas are missing, so that a rolling restart does not stop the next node.
    fn is_replicated(&self, meta: &Meta) -> bool {
        let wanted = self.config.cluster.nodes.len().min(meta.replication_factor.into());
        meta.members.contains_key(&self.config.node_id())
            && meta.placement.values().all(|nodes| {
                nodes.iter().filter(|node| !meta.membership.is_leaving(**node)).count() >= wanted
            })
    }
}

#[derive(Default)]
struct Progress {
    /// When the certificate was last found valid.
    renewed: Option<Instant>,
    /// The policies from which the connection string was written, and when the key file had last changed.
    saved: Option<(Arc<drover_core::definitions::Trust>, Option<SystemTime>)>,
}
