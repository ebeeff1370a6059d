//! Live readers of a scope: a task filters the items of the whole fleet.
//!
//! It remembers which identities are covered. A shard reports a change of tags before the device's later items, so the task forgets
//! an answer before it could pass an item that it should not.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use drover_core::definitions::Scope;
use drover_core::event::{Event, Happened};
use drover_core::history_cutoff::Visible;
use drover_core::ids::DeviceId;
use drover_core::message::{Live, Source, Sources};
use futures::StreamExt as _;
use tokio::sync::mpsc;
use tokio::time::Instant;

use crate::error::Error;
use crate::hub::cluster::Cluster;
use crate::sessions::LiveReader;

/// The events that can move an identity into or out of a scope.
const MOVES: Sources = Sources::of(Source::TwinChanges).and(Sources::of(Source::Lifecycle));
/// Items whose identities are looked up together.
const BATCH_MAX: usize = 256;
/// A leader that fails may not report its last changes. So an answer counts only this long.
const INSIDE_FOR: Duration = Duration::from_secs(10);
const OUTSIDE_FOR: Duration = Duration::from_mins(1);
/// Identities outside the scope that one reader remembers: about 6 MB.
const OUTSIDE_MAX: usize = 100_000;

impl Cluster {
    pub(in crate::hub) async fn live_within(&self, scope: &Scope, wants: Sources) -> LiveReader {
        let queue_max = self.shared.config.limits.live_queue;
        let all = self.shared.live.subscribe(wants.and(MOVES), queue_max).await;
        let (sender, queue) = mpsc::channel(BATCH_MAX);
        let now = Instant::now();
        let filter = Filter {
            // The task must not keep the node's other tasks alive.
            cluster: self.detached().within(Some(scope)),
            scope: scope.clone(),
            wants,
            inside: BTreeMap::new(),
            inside_since: now,
            outside: BTreeSet::new(),
            outside_since: now,
        };
        tokio::spawn(filter.run(all, sender));
        LiveReader::of(queue)
    }
}

struct Filter {
    cluster: Cluster,
    scope: Scope,
    wants: Sources,
    inside: BTreeMap<DeviceId, Visible>,
    inside_since: Instant,
    outside: BTreeSet<DeviceId>,
    outside_since: Instant,
}

impl Filter {
    /// Runs until the reader is dropped or the node stops.
    async fn run(mut self, all: LiveReader, reader: mpsc::Sender<Live>) {
        let mut batches = all.ready_chunks(BATCH_MAX);
        loop {
            let batch = tokio::select! {
                batch = batches.next() => batch,
                () = reader.closed() => None,
            };
            let Some(batch) = batch else { return };
            let passed = self.pass(batch).await.unwrap_or_else(|_| vec![Live::Missed(1)]);
            for live in passed {
                if reader.send(live).await.is_err() {
                    return;
                }
            }
        }
    }

    /// The items of a batch that the reader gets. The whole batch was committed before the look-up, so that sees all its changes.
    async fn pass(&mut self, batch: Vec<Live>) -> Result<Vec<Live>, Error> {
        self.expire();
        for live in &batch {
            self.forget(live);
        }
        self.look_up(&batch).await?;
        let mut passed = Vec::new();
        for live in batch {
            match live {
                Live::Messages(mut messages) => {
                    messages.retain_mut(|message| self.cluster.show_visible(message, &self.inside));
                    passed.extend((!messages.is_empty()).then_some(Live::Messages(messages)));
                }
                Live::Event(mut happened) => {
                    if self.shows(&mut happened).await? {
                        passed.push(Live::Event(happened));
                    }
                }
                // The true number would count the items of other scopes.
                Live::Missed(_) => passed.push(Live::Missed(1)),
            }
        }
        Ok(passed)
    }

    async fn shows(&self, happened: &mut Happened) -> Result<bool, Error> {
        let Happened { device, at, event } = happened;
        if !self.wants.has(event.source()) {
            return Ok(false);
        }
        if let Event::Deleted(last) = event {
            return self.cluster.would_cover(&self.scope, device, Arc::clone(&last.tags)).await;
        }
        let Some(start) = self.inside.get(&*device).map(|it| it.start) else { return Ok(false) };
        // It has no offset. Of the events of the entry that has set the cutoff, only the change of tags follows the start.
        // That entry may also be an undelete, whose event has the former twin.
        let is_later =
            start.hides_nothing() || *at > start.at || *at == start.at && event.changes_tags();
        Ok(is_later && self.cluster.show_event(start, event) && self.cluster.redact_event(event))
    }

    async fn look_up(&mut self, batch: &[Live]) -> Result<(), Error> {
        let mut unknown = BTreeSet::new();
        let mut note = |id: &DeviceId| {
            if !self.inside.contains_key(id) && !self.outside.contains(id) {
                unknown.insert(id.clone());
            }
        };
        for live in batch {
            match live {
                Live::Messages(messages) => {
                    for message in messages {
                        note(&message.device);
                    }
                }
                Live::Event(it) if self.wants.has(it.event.source()) => note(&it.device),
                Live::Event(_) | Live::Missed(_) => {}
            }
        }
        let covered = self.cluster.visible(&self.scope, unknown.clone()).await?;
        self.outside.extend(unknown.into_iter().filter(|id| !covered.contains_key(id)));
        self.inside.extend(covered);
        Ok(())
    }

    fn expire(&mut self) {
        let now = Instant::now();
        if now >= self.inside_since + INSIDE_FOR {
            (self.inside, self.inside_since) = (BTreeMap::new(), now);
        }
        if now >= self.outside_since + OUTSIDE_FOR || self.outside.len() >= OUTSIDE_MAX {
            (self.outside, self.outside_since) = (BTreeSet::new(), now);
        }
    }

    /// Forgets the answers that an item may have made wrong.
    fn forget(&mut self, live: &Live) {
        let device = match live {
            Live::Event(Happened { device, event, .. }) if may_move(event) => device,
            Live::Missed(_) => return self.inside.clear(),
            Live::Event(_) | Live::Messages(_) => return,
        };
        // The ids of its modules and children begin with its own.
        let is_near = |id: &&DeviceId| id.as_str().starts_with(device.as_str());
        let inside = self.inside.range(device.clone()..).map(|(id, _)| id).take_while(is_near);
        let outside = self.outside.range(device.clone()..).take_while(is_near);
        let stale: Vec<_> = inside.chain(outside).cloned().collect();
        for id in &stale {
            self.inside.remove(id);
            self.outside.remove(id);
        }
    }
}

fn may_move(event: &Event) -> bool {
    event.changes_tags() || matches!(event, Event::Created(_) | Event::Deleted(_))
}
