//! Creates a subscriber, and continues a persistent session: first its open deliveries, then the streams from its checkpoint.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use drover_cluster::Error;
use drover_cluster::hub::session::Session;
use drover_cluster::wire::subscription::{
    self, Checkpoint, OpenDelivery, Replay, SavedFilter, StreamPosition,
};
use drover_core::ids::ShardId;
use drover_core::mutants::{Mutation, is_planted};
use drover_edge::auth::broker::Rights;
use tokio_util::task::AbortOnDropHandle;

use super::checkpoint::Saver;
use super::fetch::read_resends;
use super::{Delivery, Output, Pulled, Subscriber, Terms};
use crate::broker::fanout::feed::Feeds;
use crate::broker::fanout::filter::{Filter, Filters, Route};
use crate::broker::fanout::inbox::Inbox;
use crate::broker::fanout::item::Item;
use crate::broker::fanout::track::Retained;
use crate::broker::fanout::window::{Open, Window};

/// Open deliveries that are read at once.
const RESENDS_MAX: usize = 64;

/// The open deliveries of an earlier connection that were not sent again yet.
#[derive(Debug)]
pub(super) struct Resends {
    pub(super) due: VecDeque<OpenDelivery>,
    /// The messages of the first ones.
    pub(super) items: VecDeque<Option<Arc<Item>>>,
}

impl Feeds {
    /// The subscriber of a new connection. `entries`: those of the session, if it is resumed.
    pub async fn subscriber(
        &self,
        session: Arc<Session>,
        rights: Rights,
        terms: Terms,
        entries: &[(Box<str>, Bytes)],
    ) -> Result<Subscriber, Error> {
        let checkpoint = subscription::checkpoint(entries);
        self.0.statistics.note_connected();
        let mut subscriber = Subscriber {
            node: Arc::clone(&self.0),
            allowance: self.0.allowances.of(session.device()),
            session,
            inbox: Arc::new(Inbox::new(rights.is_device())),
            rights,
            expiry_s: terms.expiry_s,
            filters: Filters::default(),
            tracks: Vec::new(),
            turn: (0, 0),
            window: Window::new(terms.receive_max),
            is_paused: false,
            held: VecDeque::new(),
            fetch: None,
            saver: (terms.expiry_s > 0).then(|| Box::new(Saver::new(&checkpoint))),
            resends: None,
            groups: None,
            samples: None,
        };
        if !entries.is_empty() {
            Box::pin(subscriber.resume(entries, checkpoint)).await?;
        }
        Ok(subscriber)
    }
}

impl Subscriber {
    async fn resume(
        &mut self,
        entries: &[(Box<str>, Bytes)],
        checkpoint: Checkpoint,
    ) -> Result<(), Error> {
        let (catalog, count) = (self.node.catalog(), self.shard_count()?);
        let (mut filters, mut shards) = (Vec::new(), BTreeSet::new());
        for (text, saved) in subscription::filters(entries) {
            let filter = Filter::new(text, saved.options, &catalog, self.session.device());
            if filter.route == Route::Feeds {
                shards.extend(filter.shards(count));
            }
            filters.push((filter, saved));
        }
        let ends = self.ends(shards).await?;
        let is_fed = |text: &str| self.rights.is_device() || !text.starts_with(subscription::SHARE);
        let positions = subscription::positions(entries, is_fed);
        for (&shard, &end) in &ends {
            let from = positions.get(&shard).copied().unwrap_or(end).min(end);
            let from = if is_planted(Mutation::ResumeAtEnd) { end } else { from };
            self.add_track(self.node.feed(shard, end), from, end);
        }
        for (filter, saved) in filters {
            self.restore(filter.shards(count), filter, saved, &ends).await?;
        }
        self.inbox.set_has_qos(self.filters.has_qos());
        let is_stored = |open: &OpenDelivery| {
            let limit = |shard| ends.get(&shard).copied().unwrap_or(StreamPosition::END);
            open.message.as_ref().is_some_and(|address| address.place < limit(address.shard))
        };
        let (due, others): (VecDeque<_>, _) = checkpoint.open.into_iter().partition(is_stored);
        for open in others.into_iter().filter(|open| open.qos == 2) {
            self.release_again(open.packet_id);
        }
        self.resends = (!due.is_empty()).then(|| Box::new(Resends { due, items: VecDeque::new() }));
        if !self.rights.is_device() {
            self.note_change();
        }
        Ok(())
    }

    /// `ends`: no place of the filter may be beyond these.
    async fn restore(
        &mut self,
        shards: Vec<ShardId>,
        mut filter: Filter,
        saved: SavedFilter,
        ends: &BTreeMap<ShardId, StreamPosition>,
    ) -> Result<(), Error> {
        let text = Arc::clone(&filter.text);
        let known: BTreeMap<_, _> = saved.starts.iter().copied().collect();
        let end = |shard: ShardId| ends.get(&shard).copied().unwrap_or(StreamPosition::END);
        // A shard is new to the filter if a change of device types has moved its topics.
        let start =
            |shard: ShardId| known.get(&shard).map_or(end(shard), |start| end(shard).min(*start));
        filter.starts = shards.into_iter().map(|shard| (shard, start(shard))).collect();
        if *filter.starts != *saved.starts || !saved.replays.is_empty() {
            self.note_filter(&text);
        }
        for (shard, Replay { at, after }) in saved.replays {
            if let Some(track) = self.track_mut(shard) {
                let page = Retained { after: after.clone(), ..Retained::default() };
                track.add_replay(Arc::clone(&text), Replay { at: at.min(end(shard)), after }, page);
            }
        }
        if filter.route == Route::Dispatchers {
            let what = "the user's table of shared subscriptions at this node";
            let seats = self.allowance.seats(filter.starts.len());
            let seats = seats.ok_or_else(|| Error::Busy { what: what.to_owned() })?;
            if filter.options.qos > 0 {
                self.ask_dispatchers(&filter, seats);
            } else {
                // No cursor was kept for this member, so its group would go back to the start of the subscription.
                self.join(&mut filter, seats).await?;
            }
        }
        self.add_filter(filter);
        Ok(())
    }

    fn release_again(&mut self, packet_id: u16) {
        self.window.reopen(packet_id, Open::Released);
        self.held.push_back((0, Output::Release(packet_id)));
    }

    /// Sends the next open delivery of the earlier connection, under its former id.
    pub(super) fn resend(&mut self) -> Pulled {
        let Some(resends) = self.resends.as_mut().filter(|_| self.window.has_room()) else {
            return Pulled::Nothing;
        };
        let Some(item) = resends.items.pop_front() else {
            if self.fetch.is_none() {
                let first =
                    resends.due.iter().take(RESENDS_MAX).filter_map(|it| it.message.clone());
                let (node, allowance) = (Arc::clone(&self.node), Arc::clone(&self.allowance));
                let read =
                    read_resends(node, self.session.device().clone(), allowance, first.collect());
                self.fetch = Some(AbortOnDropHandle::new(tokio::spawn(read)));
            }
            return Pulled::Nothing;
        };
        let open = resends.due.pop_front();
        self.resends.take_if(|resends| resends.due.is_empty());
        let Some(OpenDelivery { packet_id, qos, message: Some(address) }) = open else {
            return Pulled::Again;
        };
        // The client may have unsubscribed since, but the delivery has begun.
        let delivery = item.map(|item| {
            let delivery = if address.retained.is_some() {
                let subscription_ids = self.subscription_ids(&item.publication.topic);
                Delivery { retain: true, subscription_ids, ..Delivery::new(&item) }
            } else {
                self.addressed(address.shard, &item).unwrap_or_else(|| Delivery::new(&item))
            };
            Delivery { qos, packet_id, dup: true, ..delivery }
        });
        if let Some(delivery) = delivery.and_then(|it| self.permitted(it)) {
            self.window.reopen(packet_id, Open::Published { qos, address });
            return Pulled::Delivery(delivery);
        }
        // The client may still hold the id, and would take the next message with it for a repeat.
        if qos == 2 {
            self.release_again(packet_id);
        }
        self.note_change();
        Pulled::Again
    }
}
