//! Requests for the leases of readers. Leases are only in the leader's memory, so the requests travel as reads.
//!
//! The leader also saves the positions that readers report, so that the next leader can warn of retention.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use drover_core::change::Change;
use drover_core::device::Device;
use drover_core::gaps::READERS_MAX;
use drover_core::ids::{DeviceId, GenerationId, LogTime, Offset};
use drover_core::shard_operations::SavePosition;
use drover_core::twin::Twin;
use minicbor::{Decode, Encode};
use tokio::time::{Instant, timeout};
use tracing::debug;

use super::state::{Claim, Denial, Holder, Leases};
use crate::clock::Clock as _;
use crate::consumers::twins::{Records, Twins};
use crate::reads::gaps::Observed;
use crate::reads::{Read, ReadError, ShardView};
use crate::shard::serve::change_own;
use crate::storage::records::consumers::{self, event_hubs_cursor};
use crate::wire::request::Response;

/// How long the position of a renewal waits to share a log entry.
const SAVE_WAIT_MS: u16 = 2_000;
/// How long its commit may take after that.
const SAVE_TIMEOUT: Duration = Duration::from_secs(1);

/// Grants or renews a lease, and answers when it was first granted.
#[derive(Debug, Encode, Decode)]
pub(crate) struct HoldLease {
    #[n(0)]
    pub(crate) claim: Claim,
    /// The answer comes after this time, or as soon as another reader takes over.
    #[n(1)]
    pub(crate) wait_ms: u32,
    /// The offset after the last event that the reader was sent.
    #[n(2)]
    pub(crate) position: Option<Offset>,
}

impl HoldLease {
    fn claim(&self, view: &ShardView<'_>) -> Result<Holder, Denial> {
        view.shared.state::<Leases>().claim(
            view.shard,
            &self.claim,
            (Instant::now(), view.shared.clock.now()),
        )
    }
}

impl Read for HoldLease {
    type Answer = Result<LogTime, Denial>;

    fn run(&self, view: &ShardView<'_>) -> Result<Self::Answer, ReadError> {
        Ok(self.claim(view).map(|holder| holder.since))
    }

    async fn serve(&self, view: &ShardView<'_>) -> Response<Self::Answer> {
        view.read_barrier().await?;
        let holder = match self.claim(view) {
            Ok(holder) => holder,
            Err(denial) => return Ok(Err(denial)),
        };
        // The save must delay neither the next renewal nor the news of a takeover.
        let save = async {
            note_position(view, &self.claim, self.position, SAVE_WAIT_MS).await;
            pending::<bool>().await
        };
        let wait = Duration::from_millis(self.wait_ms.into());
        let displaced =
            async { self.wait_ms > 0 && timeout(wait, holder.displaced.notified()).await.is_ok() };
        let is_displaced = tokio::select! {
            biased;
            never = save => never,
            is_displaced = displaced => is_displaced,
        };
        if is_displaced {
            return view.run(self);
        }
        Ok(Ok(holder.since))
    }
}

/// Ends the lease of this reader.
#[derive(Debug, Encode, Decode)]
pub(crate) struct ReleaseLease {
    #[n(0)]
    pub(crate) claim: Claim,
    #[n(1)]
    pub(crate) position: Option<Offset>,
}

impl Read for ReleaseLease {
    type Answer = ();

    fn run(&self, view: &ShardView<'_>) -> Result<(), ReadError> {
        view.shared.state::<Leases>().release(view.shard, self.claim.reader);
        Ok(())
    }

    async fn serve(&self, view: &ShardView<'_>) -> Response<Self::Answer> {
        view.read_barrier().await?;
        view.run(self)?;
        note_position(view, &self.claim, self.position, 0).await;
        Ok(())
    }
}

/// A failure to save the position does not stop the reader. Its next renewal tries again.
async fn note_position(
    view: &ShardView<'_>,
    claim: &Claim,
    position: Option<Offset>,
    wait_ms: u16,
) {
    let Some(next) = position else { return };
    Observed::with(view.shared, view.shard, |it| it.note_group(&claim.group, next));
    let limit = Duration::from_millis(wait_ms.into()) + SAVE_TIMEOUT;
    let saved = timeout(limit, Box::pin(save_position(view, &claim.group, next, wait_ms))).await;
    if !matches!(saved, Ok(Ok(()))) {
        debug!(shard = %view.shard, group = %claim.group, "a position may not have been saved");
    }
}

async fn save_position(
    view: &ShardView<'_>,
    group: &str,
    next: Offset,
    wait_ms: u16,
) -> Response<()> {
    for save in view.answer(plan_saves(view, group, next))? {
        let wait_ms = if save.next.is_some() { wait_ms } else { 0 };
        change_own(view.shared, view.shard, &Change::Stream(save.into()), wait_ms).await?;
    }
    Ok(())
}

/// Clients choose the names of groups. So at the limit, a new group displaces the one with the oldest position.
fn plan_saves(
    view: &ShardView<'_>,
    group: &str,
    next: Offset,
) -> Result<Vec<SavePosition>, ReadError> {
    let (consumer, mut saves) = (event_hubs_cursor(group), Vec::new());
    let stored = consumers::position(view.store, view.shard, &consumer)?;
    if stored.is_none() {
        let mut others: Vec<_> =
            consumers::event_hubs_groups(view.store, view.shard)?.into_iter().collect();
        others.sort_by_key(|(_, position)| *position);
        for (other, _) in others.iter().rev().skip(READERS_MAX - 1) {
            saves.push(SavePosition { consumer: event_hubs_cursor(other), next: None });
        }
    }
    if stored != Some(next) {
        saves.push(SavePosition { consumer, next: Some(next) });
    }
    Ok(saves)
}

/// The records of an identity with the tags that it had at an offset, for a node without a replica.
#[derive(Debug, Encode, Decode)]
pub(crate) struct GetRecordsAt(
    #[n(0)] pub(super) DeviceId,
    #[n(1)] pub(super) GenerationId,
    #[n(2)] pub(super) Offset,
);

impl Read for GetRecordsAt {
    type Answer = Option<(Device, Twin)>;

    fn run(&self, view: &ShardView<'_>) -> Result<Self::Answer, ReadError> {
        let found = Twins::default().read_at(view.store, view.shard, (&self.0, self.1), self.2)?;
        Ok(found.map(|Records(device, twin)| (device, Arc::unwrap_or_clone(twin))))
    }
}
