//! Requests for the leases of readers. They change only the leader's memory, so they travel as reads.

use drover_core::definitions::Kind;
use drover_core::ids::{LogTime, Offset};
use minicbor::{Decode, Encode};
use tokio::time::{Instant, timeout};

use super::routing::Routing;
use super::state::{Claim, Denial, Holder, Leases};
use crate::clock::Clock as _;
use crate::reads::gaps::Observed;
use crate::reads::{Read, ReadError, ShardView};
use crate::wire::request::Response;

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
        note_position(view, &self.claim, self.position);
        let wait = std::time::Duration::from_millis(self.wait_ms.into());
        if self.wait_ms > 0 && timeout(wait, holder.displaced.notified()).await.is_ok() {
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
        note_position(view, &self.claim, self.position);
        Ok(())
    }
}

fn note_position(view: &ShardView<'_>, claim: &Claim, position: Option<Offset>) {
    let Some(next) = position else { return };
    let sources = Routing(view.shared.groups.definitions().all_of(Kind::Route)).sources();
    Observed::with(view.shared, view.shard, |it| it.note_group(&claim.group, sources, next));
}
