//! The built-in endpoint: a shard's stream as the routes show it to consumers of Azure Event Hubs. Any node serves any shard.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use drover_core::definitions::Kind;
use drover_core::gaps::{Gap, ReaderKind};
use drover_core::ids::{Etag, LogTime, Offset, ShardId};
use drover_core::level::FeatureLevel;
use drover_core::message::StoredMessage;
use drover_core::refusal::{Class, Refuse as _};
use drover_core::restore::Jumps;
use futures::{StreamExt as _, stream, try_join};
use parking_lot::Mutex;
use tokio::task::consume_budget;

use super::reads::GetRecordsAt;
use super::routing::Routing;
use crate::consumers::Routed;
use crate::consumers::twins::{Records, Twins};
use crate::error::Error;
use crate::hub::cluster::Cluster;
use crate::hub::streams::ReadLimits;

/// Limits of a page, which a slow consumer keeps in memory.
const PAGE_MESSAGES_MAX: u32 = 1_000;
const PAGE_BYTES_MAX: u32 = 1 << 20;
/// Twins that are fetched from another node at the same time.
const TWINS_AT_ONCE: usize = 8;
/// How many offsets the search for the last message goes back at most.
const SEARCH_MAX: u64 = 1 << 17;

/// One for each node.
#[derive(Debug)]
pub struct BuiltInEndpoint {
    cluster: Cluster,
    /// The host name of this hub.
    hub: String,
    twins: Twins,
    searches: Mutex<BTreeMap<ShardId, Search>>,
}

/// Messages of the endpoint. A page may be empty although more follow.
#[derive(Debug)]
pub struct EventPage {
    pub events: Vec<Routed>,
    /// Where to read on.
    pub next: Offset,
    /// The first offset that retention has left.
    pub first: Offset,
    /// The page ended at a limit, so the consumer is behind.
    pub is_full: bool,
}

/// The place and time of a message.
pub type Mark = (Offset, LogTime);

/// The result of a search for the last message before `end`.
#[derive(Debug, Clone)]
struct Search {
    routes: Vec<Etag>,
    end: Offset,
    last: Option<Mark>,
}

impl BuiltInEndpoint {
    pub fn new(cluster: Cluster, hub: &str) -> Self {
        Self { cluster, hub: hub.to_owned(), twins: Twins::default(), searches: Mutex::default() }
    }

    /// Reads from an offset on for a consumer group, and records its gap. At the end of the stream it waits up to `wait_ms`.
    pub async fn read(
        &self,
        shard: ShardId,
        group: &str,
        from: Offset,
        bytes_max: u32,
        wait_ms: u32,
    ) -> Result<EventPage, Error> {
        self.read_up_to(shard, Some(group), from, PAGE_MESSAGES_MAX, bytes_max, wait_ms).await
    }

    /// The first offset of a shard, and the last message of the endpoint.
    ///
    /// Consumers subtract their position from the last offset to learn their lag. The stream's own end would not do: after it
    /// a device disconnects, and the lag never reaches 0.
    pub async fn bounds(&self, shard: ShardId) -> Result<(Offset, Option<Mark>), Error> {
        let (state, routes) = (self.cluster.stream_state(shard).await?, self.routing()?.version());
        let known = self.searches.lock().get(&shard).filter(|it| it.routes == routes).cloned();
        let searched = known.as_ref().map_or(state.first, |known| known.end.max(state.first));
        let found = self.search(shard, searched..state.next, &state.jumps).await?;
        let last = found.or(known.and_then(|known| known.last));
        self.searches.lock().insert(shard, Search { routes, end: state.next, last });
        Ok((state.first, last.filter(|(offset, _)| *offset >= state.first)))
    }

    /// Searches backwards, in windows of doubling size. If it gives up, it answers the offset before those that it has read.
    async fn search(
        &self,
        shard: ShardId,
        within: Range<Offset>,
        jumps: &Jumps,
    ) -> Result<Option<Mark>, Error> {
        let (mut end, mut width) = (within.end, 16_u64);
        while end > within.start {
            if width > SEARCH_MAX / 2 {
                return Ok(Some((jumps.back(end, 1), LogTime::default())));
            }
            let start = jumps.back(end, width).max(within.start);
            let (mut next, mut last) = (start, None);
            while next < end {
                let page = self
                    .read_up_to(
                        shard,
                        None,
                        next,
                        PAGE_MESSAGES_MAX.min(width as u32),
                        PAGE_BYTES_MAX,
                        0,
                    )
                    .await?;
                last = page.events.last().map(|it| (it.stored.offset, it.stored.at)).or(last);
                next = if page.next > next { page.next } else { end };
            }
            if last.is_some() {
                return Ok(last);
            }
            (end, width) = (start, 2 * width);
        }
        Ok(None)
    }

    async fn read_up_to(
        &self,
        shard: ShardId,
        group: Option<&str>,
        from: Offset,
        messages_max: u32,
        bytes_max: u32,
        wait_ms: u32,
    ) -> Result<EventPage, Error> {
        let sources = self.routing()?.sources();
        let limits = ReadLimits { messages_max, bytes_max, wait_ms, sources };
        let read = self.cluster.read_stream(shard, from, limits).await?;
        if let Some(group) = group
            && let Some(gap) =
                Gap::in_page(&read, from, sources, || ReaderKind::EventHubs.named(group))
        {
            self.cluster.record_gap(shard, gap).await?;
        }
        let is_full = limits.page().is_reached_by(&read.messages);
        let mut page =
            EventPage { events: Vec::new(), next: read.next, first: read.first, is_full };
        // The routes may have changed during the wait.
        let routing = self.routing()?;
        if routing.sources() != sources {
            page.next = from;
        } else if routing.0.is_empty() {
            page.events = read.messages.into_iter().map(Routed::from).collect();
        } else {
            self.add_routed(&mut page, &routing, read.messages).await?;
        }
        Ok(page)
    }

    async fn add_routed(
        &self,
        page: &mut EventPage,
        routing: &Routing,
        messages: Vec<StoredMessage>,
    ) -> Result<(), Error> {
        let with_twin = |stored: StoredMessage| async move {
            let needs_twin = routing.needs_twin(&stored);
            let records = if needs_twin { Box::pin(self.records(&stored)).await? } else { None };
            Ok::<_, Error>((stored, records))
        };
        let mut messages = stream::iter(messages).map(with_twin).buffered(TWINS_AT_ONCE);
        let mut added_bytes = 0;
        while let Some((stored, records)) = messages.next().await.transpose()? {
            // Conditions take time, and devices share this thread.
            consume_budget().await;
            let after = stored.offset.next();
            let routed = routing.route(stored, &self.hub, records.as_ref().map(Records::row));
            added_bytes += routed.as_ref().map_or(0, Routed::added_bytes);
            page.events.extend(routed);
            if added_bytes > PAGE_BYTES_MAX as usize {
                (page.next, page.is_full) = (after, true);
                break;
            }
        }
        Ok(())
    }

    /// The records of the message's device, with the tags that it had then. `None`: the hub knows nothing of it.
    async fn records(&self, stored: &StoredMessage) -> Result<Option<Records>, Error> {
        let (StoredMessage { shard, device, generation, offset, .. }, cluster) =
            (stored, &self.cluster);
        let replica = cluster.shared.router.replica(*shard);
        if replica.is_some_and(|replica| *replica.group.stream_end().borrow() > *offset)
            && let Some(store) = cluster.local_store(*shard)
            && let Ok(records) = self.twins.read_at(store, *shard, (device, *generation), *offset)
        {
            return Ok(records);
        }
        if cluster.shared.check_level(FeatureLevel::THIRD).is_ok() {
            let read = GetRecordsAt(device.clone(), *generation, *offset);
            let found = cluster.read(*shard, read).await?;
            return Ok(found.map(|(device, twin)| Records(device, Arc::new(twin))));
        }
        // A leader of an earlier build has only the present records.
        match try_join!(cluster.device(device), cluster.twin(device)) {
            Ok((device, twin)) => Ok(Some(Records(device, Arc::new(twin)))),
            Err(Error::Refused(refusal)) if refusal.class() == Class::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }

    fn routing(&self) -> Result<Routing, Error> {
        Ok(Routing(self.cluster.applied()?.all_of(Kind::Route)))
    }
}
