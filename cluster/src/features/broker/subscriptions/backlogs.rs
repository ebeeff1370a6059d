//! Finds the persistent sessions and shared subscriptions that retention is about to overtake (decision 81).
//!
//! An old position proves nothing, because most filters match few messages. So the leader of a session's shard searches the
//! older half of each stream for a message that waits. A search continues where that of the last round has ended.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::time::Duration;

use bytes::Bytes;
use drover_core::broker::topic::matches;
use drover_core::gaps::{READERS_MAX, Reader, ReaderKind};
use drover_core::ids::{DeviceId, LogTime, Offset, ShardId};
use drover_core::message::{Sources, StoredMessage};
use tokio::time::{Instant, sleep};

use super::share_records;
use crate::hub::cluster::Cluster;
use crate::reads::gaps::{GetWatermarks, Observed, Watermarks};
use crate::shard::leader::ShardLeader;
use crate::storage::broker::Ledger;
use crate::storage::{self, ScanLimit};
use crate::wire::message::Content;
use crate::wire::publication::Publication;
use crate::wire::record;
use crate::wire::selection::Selection;
use crate::wire::subscription::{self, SHARE};

const INTERVAL: Duration = Duration::from_secs(5);
/// After this much work, a round pauses [`PAUSE_FACTOR`] times as long. So more sessions make it longer, but add no load.
const SLICE: Duration = Duration::from_millis(2);
const PAUSE_FACTOR: u32 = 50;
/// Pages of one search in one round, so that other readers get their turn.
const PAGES_MAX: usize = 256;

/// Runs until the node stops.
pub(crate) async fn watch(cluster: Cluster) {
    let mut former = BTreeMap::new();
    loop {
        sleep(INTERVAL).await;
        let mut round = Round {
            cluster: &cluster,
            watermarks: BTreeMap::new(),
            former,
            searches: BTreeMap::new(),
            resumed: Instant::now(),
        };
        for leader in ShardLeader::all(&cluster.shared.arc()) {
            match round.at_risk(leader.shard).await {
                Ok(found) => {
                    Observed::with(&leader.shared, leader.shard, |it| it.subscribers = found);
                }
                Err(error) => leader.report_unreadable("backlogs of sessions", &error),
            }
        }
        former = round.searches;
    }
}

/// One pass over the sessions in the shards that this node leads.
struct Round<'a> {
    cluster: &'a Cluster,
    /// Read on first use. `None`: the shard has not answered.
    watermarks: BTreeMap<ShardId, Option<Watermarks>>,
    /// The searches of the last round and of this one, by [`Interest::fingerprint`].
    former: BTreeMap<u64, Search>,
    searches: BTreeMap<u64, Search>,
    resumed: Instant,
}

#[derive(Debug, Clone, Copy)]
struct Search {
    /// No message waits before this offset.
    next: Offset,
    /// The message at `next` waits.
    is_found: bool,
}

/// The filters of one reader in one shard.
struct Interest {
    /// The name of its shared subscription. `None`: the reader is the session.
    group: Option<String>,
    shard: ShardId,
    /// That of the session. A group has its own cursor.
    position: Offset,
    filters: Vec<Filter>,
}

struct Filter {
    start: Offset,
    selection: Selection,
    no_local: bool,
}

impl Round<'_> {
    async fn at_risk(&mut self, home: ShardId) -> Result<Vec<Reader>, storage::Error> {
        let ledger = Ledger::new(&self.cluster.shared.storage, home);
        let (mut found, mut last) = (BTreeMap::<ReaderKind, BTreeSet<Reader>>::new(), None);
        while let Some(id) = ledger.session_after(last.as_ref())? {
            let (entries, _) = ledger.entries_after(&id, None, ScanLimit::NONE)?;
            for interest in interests(&id, entries) {
                let reader = interest.reader(&id);
                let listed = found.entry(reader.kind).or_default();
                if listed.len() < READERS_MAX
                    && !listed.contains(&reader)
                    && self.is_at_risk(&id, &interest).await
                {
                    listed.insert(reader);
                }
            }
            last = Some(id);
            self.pace().await;
        }
        Ok(found.into_values().flatten().collect())
    }

    async fn is_at_risk(&mut self, id: &DeviceId, interest: &Interest) -> bool {
        let (cluster, shard, key) = (self.cluster, interest.shard, interest.fingerprint(id));
        let known = self.searches.get(&key).or(self.former.get(&key)).copied();
        let Some(marks) = self.watermarks_of(shard).await else {
            self.searches.extend(known.map(|known| (key, known)));
            return known.is_some_and(|known| known.is_found);
        };
        let selection = interest.selection(id);
        let (first, end) = (marks.first, marks.of(selection.sources));
        let position = match &interest.group {
            Some(group) => marks.shares.get(&share_records::name(group)).copied().unwrap_or(end),
            None => interest.position,
        };
        if position >= end {
            return false;
        }
        let new = Search { next: position, is_found: false };
        let mut search = known.filter(|known| known.next >= position).unwrap_or(new);
        for _ in 0..PAGES_MAX {
            let from = search.next.max(first);
            // The warning of a deleted message stays until the reader continues, and records its gap.
            if from >= end || search.is_found && search.next < first {
                break;
            }
            let read = Box::pin(cluster.read_selection(shard, from..end, selection.clone()));
            let Ok(page) = read.await else { break };
            let now = cluster.now();
            let found = page.messages.iter().find(|it| interest.wants(id, it, now));
            search =
                Search { next: found.map_or(page.next, |it| it.offset), is_found: found.is_some() };
            self.pace().await;
            if search.is_found || search.next <= from {
                break;
            }
        }
        self.searches.insert(key, search);
        search.is_found && search.next < end
    }

    async fn watermarks_of(&mut self, shard: ShardId) -> Option<&Watermarks> {
        let marks = match self.watermarks.remove(&shard) {
            Some(marks) => marks,
            None => self.cluster.read(shard, GetWatermarks).await.ok(),
        };
        self.watermarks.entry(shard).or_insert(marks).as_ref()
    }

    async fn pace(&mut self) {
        let worked = self.resumed.elapsed();
        if worked >= SLICE {
            // A long slice was spent waiting for another node.
            sleep((worked * PAUSE_FACTOR).min(INTERVAL)).await;
            self.resumed = Instant::now();
        }
    }
}

fn interests(id: &DeviceId, entries: Vec<(String, Bytes)>) -> Vec<Interest> {
    let entries: Vec<_> =
        entries.into_iter().map(|(name, value)| (name.into_boxed_str(), value)).collect();
    let is_shared = |text: &str| id.is_client() && text.starts_with(SHARE);
    let mut positions = subscription::positions(&entries, |text| !is_shared(text));
    // An unacknowledged message is read from the stream again.
    let open = subscription::checkpoint(&entries).open.into_iter().filter_map(|it| it.message);
    for address in open.filter(|address| address.retained.is_none()) {
        positions.entry(address.shard).and_modify(|place| *place = address.place.min(*place));
    }
    let (user, _) = id.client_names().unwrap_or_default();
    let mut all = BTreeMap::<(Option<String>, ShardId), Vec<Filter>>::new();
    for (text, saved) in subscription::filters(&entries) {
        let Some(selection) = saved.selection else { continue };
        let group = is_shared(text).then(|| subscription::group(&user, text));
        for (shard, start) in saved.starts {
            let start = if group.is_some() { Offset::default() } else { start.offset() };
            let filter =
                Filter { start, selection: selection.clone(), no_local: saved.options.no_local };
            all.entry((group.clone(), shard)).or_default().push(filter);
        }
    }
    let interests = all.into_iter().map(|((group, shard), filters)| {
        let position = positions.get(&shard).copied().unwrap_or_default().offset();
        Interest { group, shard, position, filters }
    });
    interests.collect()
}

impl Interest {
    fn reader(&self, id: &DeviceId) -> Reader {
        match &self.group {
            Some(group) => ReaderKind::SharedSubscription.named(group),
            None => Reader::session(id),
        }
    }

    /// Changes with the filters. The members of a group have the same one.
    fn fingerprint(&self, id: &DeviceId) -> u64 {
        let mut hasher = DefaultHasher::new();
        (self.group.as_deref().unwrap_or(id.as_str()), self.shard.number()).hash(&mut hasher);
        for Filter { start, selection, no_local } in &self.filters {
            (start.get(), record::encode(selection), no_local).hash(&mut hasher);
        }
        hasher.finish()
    }

    /// Covers all filters.
    fn selection(&self, id: &DeviceId) -> Selection {
        let all = || self.filters.iter().map(|filter| &filter.selection);
        let is_wide = all().any(|it| it.keys.is_empty());
        let keys: BTreeSet<_> = all().filter(|_| !is_wide).flat_map(|it| &it.keys).collect();
        let sources = all().map(|it| it.sources).fold(Sources::NONE, Sources::and);
        // A device that resumes does not read its own telemetry.
        let sources = if id.is_client() { sources } else { Sources::PUBLICATIONS };
        Selection { keys: keys.into_iter().cloned().collect(), sources, filter: None }
    }

    fn wants(&self, id: &DeviceId, stored: &StoredMessage, now: LogTime) -> bool {
        let content = Content::decode(stored.message.clone()).ok();
        let publication = content.and_then(|content| Publication::read(&content, &stored.device));
        let kept = publication.filter(|it| it.qos > 0 && it.expires.is_none_or(|at| at > now));
        self.filters.iter().any(|Filter { start, selection, no_local }| {
            let kept = kept.as_ref().filter(|it| !*no_local || it.sender != *id);
            let has_topic = |filter: &str| kept.is_some_and(|it| matches(filter, &it.topic));
            *start <= stored.offset
                && selection.has_origin(stored)
                && selection.filter.as_deref().is_none_or(has_topic)
        })
    }
}
