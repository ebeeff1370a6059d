//! Keeps the fleet of an earlier time for a while: a page of the console asks many questions about one moment.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use drover_cluster::core::ids::LogTime;
use drover_cluster::hub::moment::Moment;
use drover_cluster::{Cluster, Error};
use tokio::sync::Mutex;
use tokio::time::sleep;

/// Two, so that people can go back and forth between them.
const KEPT_MAX: usize = 2;
const KEPT_FOR: Duration = Duration::from_mins(2);

/// Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct Moments {
    cluster: Cluster,
    /// The newest first. Locked during a read, so that one moment is read at a time, and once.
    kept: Arc<Mutex<VecDeque<Arc<Moment>>>>,
}

impl Moments {
    pub(crate) fn new(cluster: Cluster) -> Self {
        Self { cluster, kept: Arc::default() }
    }

    pub(crate) async fn at(&self, at: LogTime) -> Result<Arc<Moment>, Error> {
        let mut kept = self.kept.lock().await;
        if let Some(known) = kept.iter().find(|moment| moment.at == at) {
            return Ok(Arc::clone(known));
        }
        kept.truncate(KEPT_MAX - 1);
        let moment = Arc::new(Box::pin(self.cluster.moment(at)).await?);
        kept.push_front(Arc::clone(&moment));
        let (all, expiring) = (Arc::clone(&self.kept), moment.at);
        tokio::spawn(async move {
            sleep(KEPT_FOR).await;
            all.lock().await.retain(|moment| moment.at != expiring);
        });
        Ok(moment)
    }
}
