//! A subscriber's reads from the store: gaps, retained messages, and the open deliveries of an earlier connection.
//!
//! One read runs at a time, and its page is bounded.

use std::ops::Range;
use std::sync::Arc;
use std::task::{Context, Poll};

use drover_base::client_log;
use drover_cluster::Error;
use drover_cluster::admission::Holder;
use drover_cluster::wire::message::Content;
use drover_cluster::wire::publication::Publication;
use drover_cluster::wire::selection::Selection;
use drover_cluster::wire::subscription::{Address, StreamPosition};
use drover_core::gaps::{Gap, Reader};
use drover_core::ids::{DeviceId, Offset, ShardId};
use drover_core::message::{Sources, StreamPage};
use futures::FutureExt as _;
use metrics::counter;
use tokio::time::sleep;
use tokio_util::task::AbortOnDropHandle;

use super::Subscriber;
use crate::broker::fanout::allowance::Allowance;
use crate::broker::fanout::feed::Node;
use crate::broker::fanout::filter::plain_filter;
use crate::broker::fanout::item::Item;
use crate::broker::fanout::retry::{PAUSE, patiently};
use crate::broker::fanout::track::{Need, Retained};
use crate::metrics::MQTT_OVERTAKEN;

/// The open deliveries that are read at once end after this many bytes.
const RESEND_BYTES_MAX: usize = 256 * 1024;

pub(super) type Fetch = AbortOnDropHandle<Result<Fetched, Error>>;

#[derive(Debug)]
pub(super) enum Fetched {
    /// The items of a shard before a place.
    Gap(ShardId, Vec<Arc<Item>>, StreamPosition),
    Retained(ShardId, Retained),
    Feed,
    /// `None`: the message is gone.
    Resends(Vec<Option<Arc<Item>>>),
}

impl Subscriber {
    /// Takes the result of a finished read. Returns whether one is still running.
    pub(super) fn poll_fetch(&mut self, context: &mut Context<'_>) -> Result<bool, Error> {
        let Some(fetch) = &mut self.fetch else { return Ok(false) };
        let Poll::Ready(fetched) = fetch.poll_unpin(context) else { return Ok(true) };
        self.fetch = None;
        match fetched.unwrap_or(Err(Error::Stopping))? {
            Fetched::Gap(shard, items, next) => {
                if let Some(track) = self.track_mut(shard) {
                    track.fill_gap(items, next);
                }
            }
            Fetched::Retained(shard, page) => {
                if let Some(track) = self.track_mut(shard) {
                    track.fill_replay(page);
                }
            }
            Fetched::Feed => {}
            Fetched::Resends(items) => {
                if let Some(resends) = &mut self.resends {
                    resends.items = items.into();
                }
            }
        }
        Ok(false)
    }

    /// Begins the read that a track needs, unless another one is running.
    pub(super) fn start_fetch(&mut self, index: usize, need: Need) {
        if self.fetch.is_some() {
            return;
        }
        let (node, track) = (Arc::clone(&self.node), &self.tracks[index]);
        let (shard, feed) = (track.shard(), Arc::clone(&track.feed));
        let task = match need {
            Need::Gap(mut gap) => {
                let mut selection = self.filters.selection(shard);
                // Only others have published while a device was offline, so it never reads its own telemetry when it wakes.
                if self.rights.is_device() && gap.start < track.resumed {
                    selection.sources = Sources::PUBLICATIONS;
                    gap.end = gap.end.min(track.resumed);
                }
                tokio::spawn(read_gap(node, self.session.device().clone(), shard, gap, selection))
            }
            Need::Retained { filter, after } => {
                let allowance = Arc::clone(&self.allowance);
                tokio::spawn(async move {
                    let read =
                        await_retained(&node, &allowance, shard, plain_filter(&filter), after);
                    Ok(Fetched::Retained(shard, read.await?))
                })
            }
            Need::Feed(place) => tokio::spawn(async move {
                feed.reached(place).await;
                Ok(Fetched::Feed)
            }),
        };
        self.fetch = Some(AbortOnDropHandle::new(task));
    }
}

/// Waits while a restored hub holds the first of these messages.
async fn read_page(
    node: &Node,
    holder: &Holder,
    shard: ShardId,
    within: &Range<Offset>,
    selection: &Selection,
) -> Result<StreamPage, Error> {
    loop {
        let page = patiently(|| async {
            let _permit = node.catch_ups.take(holder, 1).await;
            node.cluster.read_selection(shard, within.clone(), selection.clone()).await
        })
        .await?;
        if page.next > within.start || within.start >= within.end {
            return Ok(page);
        }
        node.cluster.until_released().await;
        sleep(PAUSE).await;
    }
}

async fn read_gap(
    node: Arc<Node>,
    reader: DeviceId,
    shard: ShardId,
    gap: Range<StreamPosition>,
    selection: Selection,
) -> Result<Fetched, Error> {
    let within = gap.start.offset()..gap.end.offset();
    let page = read_page(&node, &Holder::device(&reader), shard, &within, &selection).await?;
    if page.first > within.start && page.removed > 0 {
        client_log::overtaken(&reader, shard, page.removed);
        counter!(MQTT_OVERTAKEN).increment(1);
    }
    let session = || Reader::session(&reader);
    if let Some(missed) = Gap::in_page(&page, within.start, selection.sources, session) {
        patiently(|| node.cluster.record_gap(shard, missed.clone())).await?;
    }
    let mut items = Vec::new();
    for stored in &page.messages {
        items.extend(Item::published(stored));
        items.extend((selection.sources == Sources::ALL).then(|| Item::of_hub(stored)).flatten());
    }
    Ok(Fetched::Gap(shard, items, StreamPosition::of(page.next)))
}

/// Waits while a restored hub holds the first of these retained messages.
async fn await_retained(
    node: &Node,
    allowance: &Allowance,
    shard: ShardId,
    filter: &str,
    mut after: Option<String>,
) -> Result<Retained, Error> {
    loop {
        let (page, _) = read_retained(node, allowance, shard, filter, after).await?;
        if !page.is_held || !page.items.is_empty() {
            return Ok(page);
        }
        after = page.after;
        node.cluster.until_released().await;
        sleep(PAUSE).await;
    }
}

/// A page of retained messages, and the end of the stream when it was read. The page ends before the first held message.
pub(super) async fn read_retained(
    node: &Node,
    allowance: &Allowance,
    shard: ShardId,
    filter: &str,
    after: Option<String>,
) -> Result<(Retained, StreamPosition), Error> {
    let mut page = patiently(|| node.cluster.retained(shard, filter, after.as_deref())).await?;
    allowance.spend(page.work_percent as usize).await;
    let held = page.messages.iter().position(|it| it.is_held);
    if let Some(index) = held {
        page.messages.truncate(index);
        page.next = page.messages.last().map(|it| it.topic.clone()).or(after);
    }
    let (is_held, is_last) = (held.is_some(), held.is_none() && page.next.is_none());
    let (catalog, count) =
        (node.catalog(), node.cluster.meta().ok_or(Error::NotInitialized)?.shard_count);
    let items = page.messages.into_iter().filter_map(|retained| {
        // A change of device types may have moved the topic's home.
        catalog.classify(&retained.topic).key().filter(|key| ShardId::of(key, count) == shard)?;
        let publication =
            Publication::read(&Content::decode(retained.message).ok()?, &retained.key)?;
        Some(Item::new(StreamPosition::of(retained.offset), publication))
    });
    let retained = Retained { items: items.collect(), after: page.next, is_last, is_held };
    Ok((retained, StreamPosition::of(page.as_of)))
}

/// Reads the first of these messages again.
pub(super) async fn read_resends(
    node: Arc<Node>,
    reader: DeviceId,
    allowance: Arc<Allowance>,
    addresses: Vec<Address>,
) -> Result<Fetched, Error> {
    let (mut items, mut bytes) = (Vec::new(), 0);
    for address in addresses {
        let item = read_again(&node, &reader, &allowance, &address).await?;
        bytes += item.as_ref().map_or(0, |item| item.bytes);
        items.push(item);
        if bytes >= RESEND_BYTES_MAX {
            break;
        }
    }
    Ok(Fetched::Resends(items))
}

async fn read_again(
    node: &Node,
    reader: &DeviceId,
    allowance: &Allowance,
    address: &Address,
) -> Result<Option<Arc<Item>>, Error> {
    let (shard, place) = (address.shard, address.place);
    if let Some(topic) = &address.retained {
        let page = await_retained(node, allowance, shard, topic, None).await?;
        return Ok(page.items.into_iter().find(|item| item.place == place));
    }
    let all = Selection { keys: Vec::new(), sources: Sources::ALL, filter: None };
    let offset = place.offset();
    let page = read_page(node, &allowance.holder, shard, &(offset..offset.next()), &all).await?;
    if page.messages.is_empty() && (page.first > offset || page.removed > 0) {
        let missed = Gap {
            reader: Reader::session(reader),
            sources: all.sources,
            offsets: offset..offset.next(),
            first: page.first.min(offset.next()),
            removed: 1,
        };
        patiently(|| node.cluster.record_gap(shard, missed.clone())).await?;
    }
    let item = if place == StreamPosition::of(offset) { Item::published } else { Item::of_hub };
    Ok(page.messages.first().and_then(item))
}
