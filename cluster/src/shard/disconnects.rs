//! Commits the end of connections that no node has open any more. At the start of a term, searches the records for connections
//! that were not announced.
//!
//! Each proposal names the epoch, so that apply refuses it if the connection was replaced. A device first gets a grace
//! period to reconnect (P12). A new leader finds the connection again (`addresses`), and restarts that period.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use drover_core::change::DeviceChange;
use drover_core::device::{Device, Presence};
use drover_core::ids::{DeviceId, LogTime, SessionEpoch, ShardId, Span};
use drover_core::operations::{Disconnect, Interrupt};
use tokio::sync::Mutex;
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;
use tracing::warn;

use crate::admission::requests::RequestLimiter;
use crate::error::unreadable;
use crate::sessions::addresses::Addresses;
use crate::shard::context::DeviceContext;
use crate::shard::inbox::{Connected, ShardMsg};
use crate::storage;
use crate::storage::records::state;
use crate::storage::{Storage, at_length, keys};
use crate::wire::request::Failure;

/// Limit of ends in flight: as many as fit into one entry. The shards of a group share it, but each gets the minimum.
const TOGETHER_MAX: usize = 4096;
const TOGETHER_MIN: usize = 512;
/// When a new leader searches the records. By then nearly all connections have been announced.
const LOOK_AFTER: Duration = Duration::from_secs(1);
/// Devices and modules in one page.
const PAGE: usize = 1000;
/// Pause between two pages of a group, so that the search does not slow down requests. Its shards search at the same time.
const PAGE_PAUSE: Duration = Duration::from_millis(5);
/// How long delayed logins can postpone a grace period. Strangers can cause them.
const POSTPONED_MAX: Duration = Duration::from_mins(15);

/// Proposes the ends of connections, for one shard.
#[derive(Debug)]
pub(crate) struct Disconnects {
    limiter: Arc<RequestLimiter>,
    /// The search through the records at the beginning of a term.
    look: Option<AbortOnDropHandle<()>>,
    turn: Arc<Mutex<()>>,
    grace: Duration,
    lost: BTreeMap<DeviceId, Lost>,
    /// When the hub last kept devices from reconnecting.
    postponed: Option<Instant>,
    /// Nothing is to be proposed before this. In an overload, most of a fleet is lost for minutes.
    next_due: Option<Instant>,
}

/// A connection whose end is not committed yet.
#[derive(Debug)]
struct Lost {
    epoch: SessionEpoch,
    since: Instant,
    /// Whether its [`Interrupt`] was proposed.
    is_noted: bool,
}

impl Disconnects {
    pub(crate) fn new(group: Span, grace: Duration, turn: Arc<Mutex<()>>) -> Self {
        let together = (TOGETHER_MAX / group.width() as usize).max(TOGETHER_MIN);
        Self {
            limiter: RequestLimiter::new(together, usize::MAX),
            look: None,
            turn,
            grace,
            lost: BTreeMap::new(),
            postponed: None,
            next_due: None,
        }
    }

    /// No node has the connection open. Starts its grace period.
    pub(crate) fn end(&mut self, context: &DeviceContext, device: &DeviceId, epoch: SessionEpoch) {
        if self.grace.is_zero() {
            propose(&self.limiter, context, device, epoch, disconnect(epoch));
        } else if self.lost.get(device).is_none_or(|lost| lost.epoch != epoch) {
            let is_noted = propose(&self.limiter, context, device, epoch, interrupt(epoch));
            let since = Instant::now();
            self.lost.insert(device.clone(), Lost { epoch, since, is_noted });
            let due = if is_noted { since + self.grace } else { since };
            self.next_due = Some(self.next_due.map_or(due, |next| next.min(due)));
        }
    }

    /// Whether the connection is in its grace period.
    pub(crate) fn is_lost(&self, device: &DeviceId, epoch: SessionEpoch) -> bool {
        self.lost.get(device).is_some_and(|lost| lost.epoch == epoch)
    }

    /// The connection is still open: its node was only cut off.
    pub(crate) fn keep(
        &mut self,
        context: &DeviceContext,
        device: &DeviceId,
        epoch: SessionEpoch,
        survived: Option<LogTime>,
    ) {
        self.lost.remove(device);
        if survived.is_some() {
            propose(&self.limiter, context, device, epoch, Interrupt { epoch, survived }.into());
        }
    }

    /// Makes the next [`Self::end_overdue`] repeat the [`Interrupt`]. Without it, the device's return would publish its will.
    pub(crate) fn propose_again(&mut self, device: &DeviceId) {
        if let Some(lost) = self.lost.get_mut(device) {
            (lost.is_noted, self.next_due) = (false, Some(Instant::now()));
        }
    }

    /// Restarts all grace periods, because the hub keeps devices from reconnecting.
    pub(crate) fn postpone(&mut self) {
        self.postponed = Some(Instant::now());
    }

    /// Ends the connections whose devices have not returned in time. If there are too many, the rest is left for the next call.
    pub(crate) fn end_overdue(&mut self, context: &DeviceContext, addresses: &Addresses) {
        let now = Instant::now();
        if self.next_due.take_if(|due| *due <= now).is_none() {
            return;
        }
        self.lost.retain(|device, Lost { epoch, since, is_noted }| {
            if addresses.get(device).is_none_or(|it| it.epoch != *epoch) {
                return false;
            }
            let begun =
                self.postponed.map_or(*since, |at| at.clamp(*since, *since + POSTPONED_MAX));
            if begun + self.grace <= now {
                propose(&self.limiter, context, device, *epoch, disconnect(*epoch));
            } else if !*is_noted {
                *is_noted = propose(&self.limiter, context, device, *epoch, interrupt(*epoch));
            }
            let due = if *is_noted { begun + self.grace } else { now };
            self.next_due = Some(self.next_due.map_or(due, |next| next.min(due)));
            true
        });
    }

    /// Reports the connections in the records to the shard's actor, once nodes have had time to announce them.
    pub(crate) fn look(&mut self, context: &Arc<DeviceContext>) {
        let (context, turn) = (Arc::clone(context), Arc::clone(&self.turn));
        let look = tokio::spawn(async move {
            tokio::time::sleep(LOOK_AFTER).await;
            look(&context, &turn).await;
        });
        self.look = Some(AbortOnDropHandle::new(look));
    }

    pub(crate) fn stop(&mut self) {
        self.look = None;
        self.lost.clear();
    }
}

fn interrupt(epoch: SessionEpoch) -> DeviceChange {
    Interrupt { epoch, survived: None }.into()
}

fn disconnect(epoch: SessionEpoch) -> DeviceChange {
    Disconnect { epoch, will: None, is_lost: true }.into()
}

/// Returns whether there was room for the proposal.
fn propose(
    limiter: &Arc<RequestLimiter>,
    context: &DeviceContext,
    device: &DeviceId,
    epoch: SessionEpoch,
    change: DeviceChange,
) -> bool {
    let Some(answer) = context.propose_own(limiter, device.clone(), change) else { return false };
    let (shard, device) = (context.owner.clone(), device.clone());
    tokio::spawn(async move {
        let message = match answer.await {
            // Success shows in the effects.
            Ok(Ok(_)) => return,
            Ok(Err(Failure::Refused(_))) => ShardMsg::NotLive(device, epoch),
            Ok(Err(_)) | Err(_) => ShardMsg::NotCommitted(device),
        };
        drop(shard.send_message(message));
    });
    true
}

async fn look(context: &DeviceContext, turn: &Mutex<()>) {
    let mut after = None;
    loop {
        let found = {
            let _turn = turn.lock().await;
            at_length(|| page(&*context.storage, context.shard, &mut after))
        };
        let connected = match found {
            Ok(Some(connected)) => connected,
            Ok(None) => return,
            Err(error) => {
                warn!(shard = %context.shard, %error, "cannot look for ended connections");
                unreadable(&context.group, error);
                return;
            }
        };
        let message = ShardMsg::Recorded(connected);
        if context.owner.send_message(message).is_err() {
            return;
        }
        tokio::time::sleep(PAGE_PAUSE * context.group.span().width()).await;
    }
}

/// The connections of some devices, modules and back ends, after `after`. `None`: there are no more.
fn page(
    storage: &dyn Storage,
    shard: ShardId,
    after: &mut Option<DeviceId>,
) -> Result<Option<Vec<Connected>>, storage::Error> {
    let identities =
        state::identities(storage, keys::connectable_after(shard, after.as_ref()), PAGE)?;
    let Some(last) = identities.last() else { return Ok(None) };
    *after = Some(last.id.clone());
    Ok(Some(identities.into_iter().filter_map(connected).collect()))
}

fn connected(device: Device) -> Option<Connected> {
    let Presence { connected_since, node, epoch, .. } = device.presence;
    connected_since?;
    Some(Connected { device: device.id, node: node?, epoch })
}
