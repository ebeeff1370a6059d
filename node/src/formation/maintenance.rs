//! The background task that keeps a node's credentials current. It follows the hub's CA, and renews the certificates that this CA
//! signs. On a self-forming node it also completes the founding, and rewrites the owner's connection string when its key or the
//! encryption key changes.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use drover_base::config::Config;
use drover_base::tls::signer;
use drover_cluster::Cluster;
use drover_core::meta::Meta;
use tokio::time::sleep;
use tracing::{info, warn};

use super::{credentials, founder};
use crate::certificates::Certificates;
use crate::certificates::renewal::{self, Renewal};
use crate::join::identity::Identity;

const INTERVAL: Duration = Duration::from_millis(500);
/// In the cluster's time, so that a jump of the clock causes a check.
const RENEWAL_INTERVAL_S: u64 = 600;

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

    pub(crate) async fn run(&self, cluster: &Cluster, certificates: &Certificates) -> Infallible {
        let listed = self.config.cluster.nodes.len();
        if cluster.meta().is_some_and(|meta| meta.members.len() < listed) {
            warn!(
                "some nodes in cluster.nodes are not members: an empty node joins by itself, but one that already is a \
                 hub of its own needs drover cluster join"
            );
        }
        let (mut progress, mut logged) = (Progress::default(), None);
        let mut meta = cluster.watch_meta();
        loop {
            let stepped = self.step(cluster, certificates, &mut progress).await;
            let problem = stepped.err().map(|problem| problem.to_string());
            if problem.is_some() && problem != logged {
                warn!(problem, "cannot update the credentials of this node, trying again");
            }
            logged = problem;
            tokio::select! {
                () = sleep(INTERVAL) => {}
                Ok(()) = meta.changed() => {}
            }
        }
    }

    async fn step(
        &self,
        cluster: &Cluster,
        certificates: &Certificates,
        progress: &mut Progress,
    ) -> anyhow::Result<()> {
        let (config, node) = (&self.config, self.config.node_id());
        if config.is_self_forming() && progress.renewed_s.is_none() {
            founder::finish(config, cluster).await?;
        }
        // A new member replays the log. The states from before it joined may have a retired CA.
        let is_usable = |meta: &Arc<Meta>| !meta.is_restoring() && meta.members.contains_key(&node);
        let Some(meta) = cluster.meta().filter(is_usable) else { return Ok(()) };
        let now_s = cluster.now_s();
        let Some(signer) = &meta.membership.signer else {
            if config.is_self_forming() {
                cluster.signer_or(signer::make_for_hub(now_s)?).await?;
            }
            return Ok(());
        };
        let authorities: Vec<_> = meta.membership.authorities().cloned().collect();
        if authorities != progress.authorities {
            certificates.trust(&authorities)?;
            (progress.authorities, progress.renewed_s) = (authorities, None);
        }
        if progress.renewed_s.is_none_or(|at_s| at_s.abs_diff(now_s) > RENEWAL_INTERVAL_S) {
            let cross = meta.membership.rotation.as_ref().map(|rotation| &rotation.cross);
            self.renew(Renewal { signer, cross, now_s }, &progress.authorities, certificates)?;
            progress.renewed_s = Some(now_s);
        }
        if config.is_self_forming() {
            self.set_up(cluster, &meta, progress)?;
        }
        if meta.awaiting_ca().any(|other| other == node) {
            cluster.adopt_ca(signer.certificate.clone()).await?;
        }
        Ok(())
    }

    /// Never changes the files that the operator provides.
    fn renew(
        &self,
        renewal: Renewal<'_>,
        authorities: &[Bytes],
        certificates: &Certificates,
    ) -> anyhow::Result<()> {
        let (config, tls) = (&self.config, &self.config.tls);
        if Identity::of(config).is_complete() {
            renewal::save(&tls.peer_ca, &signer::peer_authorities(&tls.peer_ca, authorities)?)?;
            if renewal.peer(&tls.peer(), config.node_id())? {
                info!("issued the certificate for other nodes");
            }
            certificates.reload_peers()?;
        }
        if credentials::has_automatic_certificate(config) {
            if renewal.server(&tls.server(), &config.node.host_names)? {
                info!(names = ?config.node.host_names, "issued the certificate for devices");
            }
            certificates.server.reload()?;
        }
        if config.is_self_forming() {
            credentials::publish_ca(config, renewal.signer)?;
        }
        Ok(())
    }

    /// Saves the owner's connection string, and makes the node ready.
    fn set_up(
        &self,
        cluster: &Cluster,
        meta: &Meta,
        progress: &mut Progress,
    ) -> anyhow::Result<()> {
        let config = &self.config;
        let trust = cluster.trust();
        let rotated = config.storage.key_file.metadata().and_then(|file| file.modified()).ok();
        let is_saved = |(saved, at): &(_, _)| Arc::ptr_eq(saved, &trust) && *at == rotated;
        if !progress.saved.as_ref().is_some_and(is_saved) {
            credentials::save_connection(config, &trust)?;
            progress.saved = Some((trust, rotated));
        }
        if self.ready().is_err() && (!self.is_new || self.is_replicated(meta)) {
            self.is_ready.store(true, Ordering::Relaxed);
        }
        Ok(())
    }

    /// A new node is not ready while replicas are missing, so that a rolling restart does not stop the next node.
    fn is_replicated(&self, meta: &Meta) -> bool {
        let wanted = self.config.cluster.nodes.len().min(meta.replication_factor.into());
        meta.placement.values().all(|nodes| {
            nodes.iter().filter(|node| !meta.membership.is_leaving(**node)).count() >= wanted
        })
    }
}

#[derive(Default)]
struct Progress {
    /// The hub's CAs that this node trusts.
    authorities: Vec<Bytes>,
    /// When the certificates were last found valid.
    renewed_s: Option<u64>,
    /// The policies from which the connection string was written, and when the key file had last changed.
    saved: Option<(Arc<drover_core::definitions::Trust>, Option<SystemTime>)>,
}
