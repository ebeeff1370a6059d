//! Hands the batch of a contact's consumer to the node that sends its messages. That changes only memory, so it travels as a read.

use std::time::Duration;

use drover_core::alarm::notices::Notice;
use drover_core::ids::ShardId;
use minicbor::{Decode, Encode};
use tokio::time::{sleep, timeout};

use super::digest_queues::{DigestQueues, Outcome};
use crate::reads::{Read, ReadError, ShardView};
use crate::wire::request::Response;

/// A new leader opens its queues within this time.
const OPENING: Duration = Duration::from_millis(250);

#[derive(Debug, Clone, Encode, Decode)]
pub(crate) struct HandOver {
    #[n(0)]
    pub(crate) contact: String,
    /// The shard of the alarms.
    #[n(1)]
    pub(crate) shard: ShardId,
    #[n(2)]
    pub(crate) notices: Vec<Notice>,
    #[n(3)]
    pub(crate) wait_ms: u32,
}

impl Read for HandOver {
    /// `None`: there is no outcome yet, so ask again.
    type Answer = Option<Outcome>;

    fn run(&self, _: &ShardView<'_>) -> Result<Self::Answer, ReadError> {
        Ok(None)
    }

    async fn serve(&self, view: &ShardView<'_>) -> Response<Self::Answer> {
        let Some(queue) = view.shared.state::<DigestQueues>().get(&self.contact) else {
            sleep(OPENING).await;
            return view.run(self);
        };
        let wait = Duration::from_millis(self.wait_ms.into());
        Ok(timeout(wait, queue.offer(self.shard, &self.notices)).await.ok().flatten())
    }
}
