//! The status of the cluster, read once for all views of a node that show it.

use std::sync::Arc;
use std::time::Duration;

use drover_cluster::Cluster;
use drover_proto::admin::ClusterStatus;
use futures::{Stream, StreamExt as _, stream};
use tokio::sync::Mutex;
use tokio::time::{Instant, interval};

use super::convert::cluster;

/// How often the status of the cluster is read. Each read calls every node.
const LOOK_EVERY: Duration = Duration::from_secs(2);

#[derive(Debug, Clone)]
pub(super) struct Latest {
    cluster: Cluster,
    asked: Arc<Mutex<Option<Asked>>>,
}

/// A status, and when the cluster answered it.
type Asked = (Instant, Arc<ClusterStatus>);

impl Latest {
    pub(super) fn new(cluster: Cluster) -> Self {
        Self { cluster, asked: Arc::default() }
    }

    pub(super) fn follow(self) -> impl Stream<Item = Arc<ClusterStatus>> + Send {
        let looks = stream::unfold(interval(LOOK_EVERY), |mut looks| async move {
            looks.tick().await;
            Some(((), looks))
        });
        let look = move |()| {
            let latest = self.clone();
            // In a task of its own: the stream of a client that does not read would keep the lock from all others.
            let asked = tokio::spawn(async move { latest.get().await });
            async move { asked.await.ok()? }
        };
        looks.filter_map(look)
    }

    /// `None` if the cluster cannot answer now.
    async fn get(&self) -> Option<Arc<ClusterStatus>> {
        let mut asked = self.asked.lock().await;
        if let Some((at, status)) = &*asked
            && at.elapsed() < LOOK_EVERY / 2
        {
            return Some(Arc::clone(status));
        }
        let status = Arc::new(cluster::status(&self.cluster.status_of_drains().await.ok()?));
        *asked = Some((Instant::now(), Arc::clone(&status)));
        Some(status)
    }
}
