//! The audit log: the actor of a request, and methods of the [`Cluster`] handle that record events.
//!
//! A protocol runs each request in [`acting`]. The handle reads the actor where it proposes a change, so no handler passes
//! it on. A spawned task has no actor: that keeps the hub's own work out of the log.

use std::sync::Arc;

use drover_core::audit::{Actor, ActorKind, Aspect, Audited, Category, Pending, Record, Repeats};
use drover_core::change::Change;
use drover_core::document::Object;
use drover_core::documents::{members, text};
use drover_core::ids::{DeviceId, ShardId};
use drover_core::meta::MetaChange;
use drover_core::method::MethodName;
use drover_core::shard_operations::AppendAudit;
use futures::future::BoxFuture;
use tokio::task::futures::TaskLocalFuture;

use crate::admission::Holder;
use crate::error::Error;
use crate::hub::cluster::Cluster;
use crate::wire::request::Request;

/// Records of events in one entry of the log. Each has about a kilobyte at most.
const EVENTS_AT_ONCE: usize = 250;

tokio::task_local! {
    static ACTOR: Arc<Actor>;
}

fn current_actor() -> Option<Arc<Actor>> {
    ACTOR.try_with(Arc::clone).ok()
}

/// The identity whose shares the running request of a back end uses. In a spawned task it is the hub.
pub fn current_holder() -> Holder {
    ACTOR.try_with(|actor| Holder::from(&**actor)).unwrap_or(Holder::Hub)
}

/// Runs a request. Each change that it makes through any handle is committed with a record that names the actor.
pub fn acting<F: Future>(
    actor: impl Into<Arc<Actor>>,
    request: F,
) -> TaskLocalFuture<Arc<Actor>, F> {
    ACTOR.scope(actor.into(), request)
}

/// [`acting`] for one poll, such as that of a response stream.
pub fn as_actor<T>(actor: &Arc<Actor>, poll: impl FnOnce() -> T) -> T {
    ACTOR.sync_scope(Arc::clone(actor), poll)
}

/// Whether the caller waits for the journal of revocations. An import of the registry would wait once for each device.
pub(super) fn may_revoke(change: &Change) -> bool {
    let (Change::AuditedDevice(_, _, record) | Change::AuditedStream(_, record)) = change else {
        return false;
    };
    record.actor.kind != ActorKind::Job && Aspect::of(record).is_some()
}

impl Cluster {
    /// Records an event that changes nothing, such as a sign-in or a refusal. It never waits.
    ///
    /// The record is committed within about a second, and its repeats as one record at the end of the minute. A crash of this node
    /// loses those that are not committed yet.
    pub fn record(&self, record: Record) {
        self.shared.audit.tally.lock().add(record, self.now());
    }

    /// [`Self::record`] for the actor of the running request, if it has one.
    pub fn record_event(&self, category: Category, action: &str, target: &str, detail: &Object) {
        if let Some(actor) = current_actor() {
            self.record(Record::new(Actor::clone(&actor), category, action, target).with(detail));
        }
    }

    /// Records that the running request returns secrets. `noun`: such as `device`. `target`: its name, or `*` for a list.
    pub fn record_secret_read(&self, noun: &str, target: &str) {
        self.record_event(Category::Secret, &format!("{noun}.read-secret"), target, &Object::new());
    }

    pub(super) fn audited(&self, change: Change) -> Result<Change, Error> {
        let Some(actor) = current_actor() else { return Ok(change) };
        let change = change.audited(&actor);
        if let Change::AuditedDevice(_, _, record) | Change::AuditedStream(_, record) = &change {
            self.check_allowance(record)?;
        }
        Ok(change)
    }

    pub(super) fn audit_of(&self, change: &MetaChange) -> Result<Option<Box<Audited>>, Error> {
        let actor = current_actor();
        let Some(audited) = actor.and_then(|it| Audited::of(&it, change)) else { return Ok(None) };
        self.check_allowance(&audited.record)?;
        Ok(Some(Box::new(audited)))
    }

    fn check_allowance(&self, record: &Record) -> Result<(), Error> {
        if self.shared.audit.allowance.lock().admits(record, self.now()) {
            return Ok(());
        }
        let what = "this user's daily share of the audit log (a policy has no such limit)";
        Err(Error::Busy { what: what.to_owned() })
    }

    /// A user's call is committed before the device is asked. Those of a back end are events: they must not wait for the log.
    pub(super) async fn record_call(
        &self,
        shard: ShardId,
        device: &DeviceId,
        method: &MethodName,
    ) -> Result<(), Error> {
        let Some(actor) = current_actor() else { return Ok(()) };
        let record = Record::new(
            Actor::clone(&actor),
            Category::Operation,
            "method.invoke",
            device.as_str(),
        )
        .with(&members([("name", text(method.to_string()))]));
        if actor.kind != ActorKind::User {
            self.record(record);
            return Ok(());
        }
        self.check_allowance(&record)?;
        let records = vec![Pending { time: self.now(), record, index: None, former: None }];
        self.unscoped().ask_shard(shard, AppendAudit { records }).await
    }

    /// Brings this node's events and the outbox of group 0 to the first shard.
    pub(crate) async fn settle_audit(&self) -> Result<(), Error> {
        self.commit_events(Repeats::Now).await?;
        self.relay_audit().await
    }

    /// Commits the events that are due. After an unknown outcome they are sent again, and may then appear twice.
    pub(crate) fn commit_events(&self, repeats: Repeats) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            let queue = &self.shared.audit;
            let (mut unsent, mut has_taken) = (queue.unsent.lock().await, false);
            while !(unsent.is_empty() && has_taken) && self.meta().is_some() {
                if unsent.is_empty() {
                    (*unsent, has_taken) = (queue.tally.lock().take(self.now(), repeats), true);
                    continue;
                }
                let count = unsent.len().min(EVENTS_AT_ONCE);
                let records = unsent[..count].to_vec();
                self.ask_shard(ShardId::FIRST, AppendAudit { records }).await?;
                unsent.drain(..count);
            }
            Ok(())
        })
    }

    /// Empties the outbox of group 0. Several nodes may do so at once: the shard drops the records that it has already.
    pub(crate) fn relay_audit(&self) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            let (request, mut has_more) = (Request::AuditOutbox, self.meta().is_some());
            while has_more {
                let here = || self.shared.outbox_here();
                let (records, is_full) =
                    self.shared.router.ask_meta(&request, self.deadline(), here).await?;
                let ends = [records.first(), records.last()].map(|pending| pending?.index);
                let [Some(first), Some(last)] = ends else { break };
                self.ask_shard(ShardId::FIRST, AppendAudit { records }).await?;
                self.ask_meta(MetaChange::ForgetAudit { first, last }, self.deadline()).await?;
                has_more = is_full;
            }
            Ok(())
        })
    }
}
