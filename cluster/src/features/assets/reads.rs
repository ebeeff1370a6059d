//! Reads of a shard for assets: identities, and the new messages of members.

use std::collections::{BTreeMap, BTreeSet};

use drover_core::assets::{AssetCounts, Identity, Tail};
use drover_core::event::Event;
use drover_core::ids::{DeviceId, Offset};
use drover_core::message::{Source, Sources, StoredMessage};
use minicbor::{Decode, Encode};

use crate::reads::{Cost, Page, Read, ReadError, ShardView};
use crate::storage::at_length;
use crate::storage::records::{state, tag_history};
use crate::storage::series::stream::{self, PageLimit};
use crate::wire::record;

const PAGE: PageLimit = PageLimit {
    messages: 4_096,
    bytes: 1024 * 1024,
    sources: Sources::SAMPLES
        .and(Sources::of(Source::Lifecycle))
        .and(Sources::of(Source::TwinChanges)),
};
/// Pages of the stream that one read looks at.
const PAGES_MAX: usize = 8;
/// Identities in one answer. Each has its tags.
pub(super) const IDENTITIES_MAX: usize = 128;

fn identity(view: &ShardView<'_>, id: &DeviceId) -> Result<Option<Identity>, ReadError> {
    let Some(device) = state::device(view.store, view.shard, id)? else { return Ok(None) };
    let scopes = || view.shared.groups.definitions().reading_scopes();
    let start = tag_history::start_for_any(view.store, view.shard, scopes, &device)?;
    Ok(state::twin(view.store, view.shard, id)?.map(|twin| Identity {
        start,
        generation: device.generation,
        tags: (*twin.tags).clone(),
        progress: device.asset,
    }))
}

/// Some identities. None of them is older than the counts.
#[derive(Debug, Encode, Decode)]
#[cbor(transparent)]
pub(crate) struct LookUp(#[n(0)] pub(crate) Vec<DeviceId>);

impl Read for LookUp {
    type Answer = (AssetCounts, Vec<Option<Identity>>);

    fn run(&self, view: &ShardView<'_>) -> Result<Self::Answer, ReadError> {
        let counts = state::stream(view.store, view.shard)?.assets.unwrap_or_default();
        let found: Result<Vec<_>, _> =
            at_length(|| self.0.iter().map(|id| identity(view, id)).collect());
        Ok((counts, found?))
    }
}

/// The assets among the next devices.
#[derive(Debug, Encode, Decode)]
pub(crate) struct FindAssets {
    #[n(0)]
    pub(crate) after: Option<DeviceId>,
}

impl Read for FindAssets {
    type Answer = Page<DeviceId>;
    const COST: Cost = Cost::Scan;

    fn run(&self, view: &ShardView<'_>) -> Result<Self::Answer, ReadError> {
        let all = at_length(|| state::devices(view.store, view.shard, self.after.as_ref(), 4_096))?;
        let next = all.last().map(|last| last.id.clone());
        Ok(Page {
            items: all.into_iter().filter(|it| it.asset.is_some()).map(|it| it.id).collect(),
            next,
        })
    }
}

/// The news from an offset on. It parses no message.
#[derive(Debug, Encode, Decode)]
pub(crate) struct ReadTail {
    /// `None`: the end of the stream.
    #[n(0)]
    pub(crate) from: Option<Offset>,
    #[n(1)]
    pub(crate) members: BTreeSet<DeviceId>,
    /// Whether changes of other devices matter.
    #[n(2)]
    pub(crate) has_selectors: bool,
}

impl ReadTail {
    fn read(&self, view: &ShardView<'_>) -> Result<Tail, ReadError> {
        let head = state::stream_with_outages(view.store, view.shard)?;
        let mut tail = Tail {
            messages: Vec::new(),
            touched: BTreeMap::new(),
            next: self.from.unwrap_or(head.next),
            at: drover_core::ids::LogTime::default(),
            has_more: true,
            has_hole: false,
            erased: head.erased,
            outages: head.outages().clone(),
        };
        let mut bytes = 0;
        for _ in 0..PAGES_MAX {
            if tail.next >= head.next {
                (tail.at, tail.has_more) = (head.at, false);
                break;
            }
            let page = stream::read(view.store, view.shard, tail.next, PAGE)?;
            tail.has_hole |= page.removed > 0;
            for stored in page.messages {
                // The outages are known only until the time of the head.
                (tail.next, tail.at) = (stored.offset.next(), stored.at.min(head.at));
                let (is_member, is_event) =
                    (self.members.contains(&stored.device), !stored.source.has_samples());
                if is_member && !is_event {
                    bytes += stored.message.0.len();
                    tail.messages.push(stream::detached(stored));
                } else if is_event && (is_member || self.has_selectors) && may_retag(&stored) {
                    let found = identity(view, &stored.device)?;
                    tail.touched.insert(stored.device, found);
                }
                if bytes >= PAGE.bytes || tail.touched.len() >= IDENTITIES_MAX {
                    return Ok(tail);
                }
            }
            tail.next = page.next;
        }
        Ok(tail)
    }
}

fn may_retag(stored: &StoredMessage) -> bool {
    stored.source == Source::Lifecycle
        || record::decode::<Event>(stored.message.0.clone()).is_ok_and(|it| it.changes_tags())
}

impl Read for ReadTail {
    type Answer = Tail;
    const COST: Cost = Cost::Scan;

    fn run(&self, view: &ShardView<'_>) -> Result<Tail, ReadError> {
        at_length(|| self.read(view))
    }
}
