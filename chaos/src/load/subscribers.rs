//! Subscribers of any MQTT broker. They acknowledge and count their messages, and do nothing else with them.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context as _, bail};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::idle;
use crate::mqtt::codec::{Packet, put_puback};
use crate::mqtt::link::Link;

/// The longest wait for messages.
const PATIENCE: Duration = Duration::from_mins(10);

/// Dropping them closes their connections.
pub struct Subscribers {
    count: Arc<Count>,
    tasks: JoinSet<anyhow::Result<()>>,
}

/// The deliveries to all subscribers together.
#[derive(Default)]
struct Count {
    received: AtomicU64,
    awaited: AtomicU64,
    reached: Notify,
}

impl Subscribers {
    /// Returns once every link has its SUBACK.
    pub async fn start(links: Vec<Link>, filter: &str, qos: u8) -> anyhow::Result<Self> {
        let (count, mut tasks) = (Arc::<Count>::default(), JoinSet::new());
        let subscribe = |mut link: Link| async move {
            link.subscribe(filter, qos).await?;
            anyhow::Ok(link)
        };
        let mut links = stream::iter(links).map(subscribe).buffer_unordered(idle::PARALLEL);
        while let Some(link) = links.try_next().await? {
            tasks.spawn(receive(link, Arc::clone(&count)));
        }
        Ok(Self { count, tasks })
    }

    /// Waits until all together have received this many messages since their start. Repeated messages do not count.
    pub async fn until(&mut self, wanted: u64) -> anyhow::Result<()> {
        let Count { received, awaited, reached } = &*self.count;
        awaited.store(wanted, Ordering::SeqCst);
        while received.load(Ordering::SeqCst) < wanted {
            tokio::select! {
                () = reached.notified() => {}
                Some(ended) = self.tasks.join_next() => ended?.context("a subscriber has failed")?,
                () = sleep(PATIENCE) => bail!("only {received:?} of {wanted} messages have arrived"),
            }
        }
        Ok(())
    }
}

async fn receive(mut link: Link, count: Arc<Count>) -> anyhow::Result<()> {
    loop {
        let mut new = 0;
        while let Some(packet) = link.arrived()? {
            let Packet::Publish { id, dup, .. } = packet else { bail!("got {packet:?}") };
            new += u64::from(!dup);
            if let Some(id) = id {
                put_puback(&mut link.out, id);
            }
        }
        link.flush().await?;
        let received = count.received.fetch_add(new, Ordering::SeqCst) + new;
        if received >= count.awaited.load(Ordering::SeqCst) {
            count.reached.notify_one();
        }
        link.fill().await?;
    }
}
