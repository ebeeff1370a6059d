//! Finds the MQTT publications that a restored hub holds: retained ones, and those that stored sessions have not received.
//!
//! A subscription is a position in other shards. So one read collects the positions, and another one searches from there.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use bytes::Bytes;
use drover_core::broker::topic::matches;
use drover_core::ids::{DeviceId, Offset, ShardId};
use drover_core::message::Sources;
use minicbor::{Decode, Encode};

use super::reads::preview;
use crate::features::broker::subscriptions::share_records;
use crate::reads::{Read, ReadError, ShardView};
use crate::storage::broker::{self, Ledger};
use crate::storage::stream::{self, PageLimit};
use crate::storage::{ScanLimit, at_length, shared_subscriptions, state};
use crate::wire::message::Content;
use crate::wire::{publication, subscription};

const RETAINED: ScanLimit = ScanLimit { records: 100_000, bytes: 16 << 20 };
const PAGE: PageLimit =
    PageLimit { messages: 256, bytes: 256 * 1024, sources: Sources::PUBLICATIONS };
/// The search of a shard ends after this many pages, or comparisons of a topic with a filter.
const PAGES_MAX: usize = 256;
const COMPARISONS_MAX: usize = 10_000_000;
/// Further publications are only counted.
const LISTED_MAX: usize = 100;
const TOPIC_CHARS_MAX: usize = 256;

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct HeldPublication {
    #[n(0)]
    pub topic: String,
    /// The beginning of its payload.
    #[n(1)]
    pub preview: String,
    #[n(2)]
    pub is_retained: bool,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct HeldPublications {
    #[n(0)]
    pub listed: Vec<HeldPublication>,
    #[n(1)]
    pub count: u64,
    /// A search has reached its limit, so there may be more.
    #[n(2)]
    pub is_partial: bool,
}

impl HeldPublications {
    pub(super) fn merge(&mut self, other: Self) {
        self.listed.extend(other.listed);
        self.listed.truncate(LISTED_MAX);
        self.count += other.count;
        self.is_partial |= other.is_partial;
    }

    fn add(&mut self, topic: &str, content: &Content, is_retained: bool) {
        self.count += 1;
        if self.listed.len() < LISTED_MAX {
            let topic = topic.chars().take(TOPIC_CHARS_MAX).collect();
            let preview = preview(&publication::raw(content));
            self.listed.push(HeldPublication { topic, preview, is_retained });
        }
    }
}

/// The part of a stream that a stored session has not received.
#[derive(Debug, Clone, Encode, Decode)]
pub(crate) struct Unreceived {
    #[n(0)]
    pub(super) shard: ShardId,
    #[n(1)]
    offsets: Range<Offset>,
    /// `None`: it is an open delivery.
    #[n(2)]
    filter: Option<String>,
    /// The stored name of a shared subscription. Its cursor may be further ahead.
    #[n(3)]
    group: Option<String>,
}

impl Unreceived {
    fn of(session: &DeviceId, entries: &[(Box<str>, Bytes)]) -> Vec<Self> {
        let checkpoint = subscription::checkpoint(entries);
        let reached: BTreeMap<_, _> = checkpoint.positions.into_iter().collect();
        let mut all = Vec::new();
        let open = checkpoint.open.into_iter().filter_map(|it| it.message);
        for address in open.filter(|it| it.retained.is_none()) {
            let offsets = address.place.offset()..address.place.offset().next();
            all.push(Self { shard: address.shard, offsets, filter: None, group: None });
        }
        for (text, saved) in subscription::filters(entries).filter(|(_, it)| it.options.qos > 0) {
            let filter = subscription::plain_filter(text);
            let member = session.client_names().filter(|_| filter != text);
            let group =
                member.map(|(user, _)| share_records::name(&subscription::group(&user, text)));
            for (shard, start) in saved.starts {
                let own = reached.get(&shard).copied().filter(|_| group.is_none());
                let offsets = start.max(own.unwrap_or(start)).offset()..Offset::new(u64::MAX);
                let (filter, group) = (Some(filter.to_owned()), group.clone());
                all.push(Self { shard, offsets, filter, group });
            }
        }
        all
    }

    fn has(&self, offset: Offset, topic: &str) -> bool {
        self.offsets.contains(&offset) && self.filter.as_ref().is_none_or(|it| matches(it, topic))
    }
}

/// The positions of the sessions that a shard stores.
#[derive(Debug, Clone, Encode, Decode)]
pub(crate) struct ListUnreceived;

impl Read for ListUnreceived {
    type Answer = Vec<Unreceived>;

    fn run(&self, view: &ShardView<'_>) -> Result<Self::Answer, ReadError> {
        let (ledger, mut all) = (Ledger::new(&view.shared.storage, view.shard), Vec::new());
        at_length(|| ledger.each_session(|id, entries| all.extend(Unreceived::of(id, entries))))?;
        Ok(all)
    }
}

#[derive(Debug, Clone, Encode, Decode)]
pub(crate) struct ListHeldPublications {
    #[n(0)]
    pub(super) unreceived: Vec<Unreceived>,
}

impl Read for ListHeldPublications {
    type Answer = HeldPublications;

    fn run(&self, view: &ShardView<'_>) -> Result<Self::Answer, ReadError> {
        at_length(|| self.search(view))
    }
}

impl ListHeldPublications {
    fn search(&self, view: &ShardView<'_>) -> Result<HeldPublications, ReadError> {
        let (store, shard) = (view.store, view.shard);
        let (stream, mut seen) = (state::stream(store, shard)?, BTreeSet::new());
        let ledger = Ledger::new(&view.shared.storage, shard);
        let (retained, is_partial) = ledger.retained_after(None, None, RETAINED)?;
        let mut held = HeldPublications { is_partial, ..HeldPublications::default() };
        for (topic, it) in retained.into_iter().filter(|(_, it)| broker::is_held(&stream, it)) {
            seen.insert(it.offset);
            held.add(&topic, &Content::decode(it.message).unwrap_or_default(), true);
        }
        let (groups, mut wanted) =
            (shared_subscriptions::all(store, shard)?, self.unreceived.clone());
        for it in &mut wanted {
            let cursor = it.group.as_ref().and_then(|group| groups.get(group)?.cursor);
            it.offsets.start = it.offsets.start.max(cursor.unwrap_or_default());
        }
        let is_old = |offset: Offset| stream.jumps().is_before_last(offset);
        let mut next = wanted.iter().map(|it| it.offsets.start).min().unwrap_or(stream.next);
        let (mut pages, mut comparisons) = (0, 0);
        while is_old(next) && pages < PAGES_MAX && comparisons < COMPARISONS_MAX {
            let page = stream::read(store, shard, next, PAGE)?;
            next = page.next;
            pages += 1;
            comparisons += page.messages.len() * wanted.len();
            for stored in page.messages {
                let offset = stored.offset;
                let content = Content::decode(stored.message).unwrap_or_default();
                if let Some(topic) = publication::topic(&content)
                    && is_old(offset)
                    && !seen.contains(&offset)
                    && wanted.iter().any(|it| it.has(offset, topic))
                {
                    held.add(topic, &content, false);
                }
            }
        }
        held.is_partial |= is_old(next);
        Ok(held)
    }
}
