//! Stores a batch of the device's messages, and then acts on them: replies, requests for twins, presence of children.
//!
//! A message, the parts of its children and its mark of QoS 2 are one change, so no failure stores one without the others.
//! Messages that name no child cost no read.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::pin::pin;
use std::time::Duration;

use drover_cluster::admission::Holder;
use drover_cluster::features::broker::Writes;
use drover_cluster::wire::message::Content;
use drover_cluster::wire::publication::Publication;
use drover_cluster::{Cluster, Error};
use drover_core::change::{Refusal, Sender};
use drover_core::ids::{DeviceId, ShardId};
use drover_core::mailbox::Remark;
use drover_core::operations::PatchShadow;
use drover_core::twin::check_reported;
use tokio::time::Instant;

use super::claims;
use super::courier::Courier;
use super::hub::{in_time, patiently, together};
use super::link::Link;
use super::marks::Marks;
use super::orders::Origin;
use super::queues::OWN;
use super::roster::{self, Refused};
use super::uplink::{Reader, Share, Uplink, Verdict, footprint};
use super::worker::Worker;
use crate::catalog::Catalog;
use crate::dialects::{Dialect, Response};

/// Decoded messages can be much larger than their packets. A batch is committed in parts of about this size.
const PART_BYTES: usize = 512 * 1024;
/// After this much decoding, other connections of the thread get their turn.
const TURN: Duration = Duration::from_millis(5);

impl Worker {
    pub(super) async fn publish(
        &mut self,
        publications: Vec<Publication>,
        marks: &Marks,
    ) -> Result<Vec<Verdict>, Error> {
        let catalog = self.catalog();
        if self.dialect.is_some() && !publications.is_empty() {
            let (cluster, untaken) = (&self.hub.cluster, self.hub.queues.first_untaken());
            while let Some(origin) = self.own.orders.unanswered(untaken, cluster.now()) {
                let Origin::Command(sequence) = origin else { continue };
                Box::pin(self.own.settle(cluster, sequence, Some(Remark::Unconfirmed))).await?;
            }
        }
        self.prepare().await?;
        if self.kind.needs_variables() {
            self.own.refresh_tags(&self.hub.cluster).await?;
        }
        let sender = (self.own.session.device(), &*self.kind);
        let claimed = claims::look_up(&self.hub.cluster, &catalog, sender, &publications).await?;
        let (device, memory) = (self.own.session.device(), footprint(&self.kind, &publications));
        let _memory = self.hub.cluster.lease_json(|| Holder::device(device), memory).await?;
        let (mut verdicts, mut part) = (Vec::new(), Vec::with_capacity(publications.len()));
        let (now, mut bytes, mut turn) = (self.hub.cluster.now(), 0, Instant::now());
        for publication in publications {
            if bytes >= PART_BYTES {
                let full = std::mem::take(&mut part);
                let stored = Box::pin(self.store(&catalog, full, marks, verdicts.len())).await?;
                verdicts.extend(stored);
                bytes = 0;
            }
            if self.dialect.is_some() && turn.elapsed() >= TURN {
                tokio::task::yield_now().await;
                turn = Instant::now();
            }
            let reader = Reader::new(&catalog, &self.hub.decoders, now);
            let mut uplink = in_time(
                &self.hub.cluster,
                reader.decoders,
                self.own.session.device(),
                pin!(reader.read(&self.kind, &self.own.tags, &mut self.dialect, publication)),
            )
            .await?;
            uplink.claim(&claimed);
            if let Some(excess) = &uplink.excess {
                let (device, problem) =
                    (self.own.session.device(), format!("a message was refused: {excess}"));
                self.hub.cluster.note_problem(device, Ipv4Addr::UNSPECIFIED.into(), &problem);
            }
            bytes += uplink.bytes();
            part.push(uplink);
        }
        let stored = self.store(&catalog, part, marks, verdicts.len()).await?;
        verdicts.extend(stored);
        Ok(verdicts)
    }

    /// Tells a new dialect what earlier connections have left, and connects the children that it expects.
    pub(super) async fn resume(&mut self) -> Result<(), Error> {
        let catalog = self.catalog();
        let Self { hub, kind, dialect, own, family, .. } = self;
        let (cluster, device) = (&hub.cluster, own.session.device());
        let mut children = Vec::new();
        // The retained messages under the id of an isolated device belong to others.
        if !own.session.is_isolated()
            && let Some(topic) = dialect.as_ref().and_then(|dialect| dialect.retained_topic())
        {
            let shard =
                ShardId::of(device, cluster.meta().ok_or(Error::NotInitialized)?.shard_count);
            let page = patiently(|| cluster.retained(shard, &topic, None)).await?;
            let content = page.messages.into_iter().find_map(|it| Content::decode(it.message).ok());
            if let Some(stored) = content.and_then(|content| Publication::read(&content, device)) {
                let reader = Reader::new(&catalog, &hub.decoders, cluster.now());
                let publication = Publication { sender: device.clone(), ..stored };
                let uplink = reader.read(kind, &own.tags, dialect, publication).await;
                let mut wanted = roster::wanted(&[uplink], |_| false);
                for name in offline_children(cluster, shard, device, dialect).await? {
                    wanted.remove(&name);
                }
                children = wanted.into_keys().filter_map(|name| device.child(&name).ok()).collect();
            }
        }
        let wakes_all = dialect.as_ref().is_some_and(|dialect| dialect.wakes_children());
        if wakes_all || !children.is_empty() {
            children.sort();
            let mut existing = patiently(|| cluster.children(device)).await?;
            existing.retain(|child| wakes_all || children.binary_search(child).is_ok());
            let family = family.get_or_insert_default();
            family.connect(hub, (&own.session, dialect), &existing, &mut Refused::new()).await?;
        }
        let serials = self.serials();
        self.serve(serials).await
    }

    /// `first` is the place of the first uplink in its batch.
    async fn store(
        &mut self,
        catalog: &Catalog,
        mut uplinks: Vec<Uplink>,
        marks: &Marks,
        first: usize,
    ) -> Result<Vec<Verdict>, Error> {
        if uplinks.iter().any(|uplink| uplink.children().next().is_some()) {
            Box::pin(self.prepare_children(catalog, &mut uplinks)).await?;
        }
        if uplinks.iter().any(Uplink::is_awaited) {
            self.own.session.flush();
        }
        let mut verdicts: Vec<_> = uplinks.iter().map(Uplink::verdict).collect();
        if !self.commit(catalog, &mut uplinks, marks, first).await? {
            // Only some of the messages may be beyond the quota. Marks are removed even if all are.
            Box::pin(self.commit(catalog, &mut [], marks, first)).await?;
            for (index, verdict) in verdicts.iter_mut().enumerate() {
                let one = &mut uplinks[index..=index];
                if !Box::pin(self.commit(catalog, one, marks, first + index)).await? {
                    *verdict = Verdict::OverQuota;
                }
            }
        }
        if uplinks.iter().any(Uplink::awaits_claim) {
            Box::pin(self.deny_lost_claims(catalog, &uplinks, &mut verdicts)).await?;
        }
        if uplinks.iter().any(|uplink| !uplink.shares.is_empty() || !uplink.answers.is_empty()) {
            Box::pin(self.act(&uplinks)).await?;
        }
        Ok(verdicts)
    }

    /// The home of a topic drops a claim without an answer, so only a second read shows that another client was faster.
    async fn deny_lost_claims(
        &self,
        catalog: &Catalog,
        uplinks: &[Uplink],
        verdicts: &mut [Verdict],
    ) -> Result<(), Error> {
        let sent: Vec<_> = uplinks.iter().map(|uplink| uplink.publication.clone()).collect();
        let sender = (self.own.session.device(), &*self.kind);
        let claimed = claims::look_up(&self.hub.cluster, catalog, sender, &sent).await?;
        for (uplink, verdict) in uplinks.iter().zip(verdicts) {
            if uplink.awaits_claim() && claimed.get(&uplink.publication.topic) == Some(&None) {
                *verdict = Verdict::Denied;
            }
        }
        Ok(())
    }

    /// `false`: nothing was stored, because of the quota of retained messages, or because the messages are too large together.
    async fn commit(
        &mut self,
        catalog: &Catalog,
        uplinks: &mut [Uplink],
        marks: &Marks,
        first: usize,
    ) -> Result<bool, Error> {
        let is_accepted = |index: usize| uplinks[index].verdict() == Verdict::Accepted;
        let entries = marks.entries(first..first + uplinks.len(), is_accepted);
        if uplinks.is_empty() && entries.is_empty() {
            return Ok(true);
        }
        // Each round has fewer children.
        loop {
            let mut own = Writes { posts: Vec::with_capacity(uplinks.len()), reported: Vec::new() };
            for uplink in &*uplinks {
                uplink.write(catalog, &mut own);
            }
            let children = self.family.as_ref().map(|it| it.writes(uplinks)).unwrap_or_default();
            let session = &self.own.session;
            let published = patiently(|| {
                session.publish_with_children(own.clone(), entries.clone(), &children)
            })
            .await;
            let refusing = match published {
                Err(Error::Refused(Refusal::RetainedQuota { .. })) => return Ok(false),
                Err(Error::Invalid { .. }) if uplinks.len() > 1 => return Ok(false),
                published => published?,
            };
            let Some(family) = self.family.as_mut().filter(|_| !refusing.is_empty()) else {
                return Ok(true);
            };
            for child in &refusing {
                if let Some(serial) = child.child_name().and_then(|name| family.serial(&name)) {
                    family.lose(serial);
                }
            }
            roster::mark_refusing(uplinks, &refusing);
        }
    }

    /// Creates and connects the children, and decodes their shares. Marks the uplinks of those that are refused.
    async fn prepare_children(
        &mut self,
        catalog: &Catalog,
        uplinks: &mut [Uplink],
    ) -> Result<(), Error> {
        let Self { hub, kind, dialect, own, family, .. } = self;
        let (cluster, family) = (&hub.cluster, family.get_or_insert_default());
        let wanted = roster::wanted(uplinks, |name| family.serial(name).is_some());
        let mut refused = Refused::new();
        if !wanted.is_empty() {
            let gateway = (own.session.device(), Sender::Session(own.session.epoch()), &**kind);
            let admitted = family.roster.admit(cluster, gateway, &wanted, &mut refused).await?;
            family.connect(hub, (&own.session, dialect), &admitted, &mut refused).await?;
        }
        let reader = Reader::new(catalog, &hub.decoders, cluster.now());
        for Uplink { shares, publication, .. } in &mut *uplinks {
            for share in shares {
                let Some(name) = share.child.as_deref() else { continue };
                let Some(link) = family.link(name) else { continue };
                if share.needs_codec() {
                    // The former tags will do. If the child is gone, its commit is refused.
                    link.refresh_tags(cluster).await.ok();
                }
                if let Some((dialect, reported)) = dialect.as_mut().zip(share.reported.as_ref()) {
                    dialect.recall(name, reported);
                }
                let (child, mut writes) = (link.session.device(), Writes::default());
                in_time(
                    cluster,
                    reader.decoders,
                    child,
                    pin!(reader.write((child, &link.tags), share, publication, &mut writes)),
                )
                .await?;
                share.writes = writes;
                // The writes have the patch now, which can be large.
                if let Some(reported) = &mut share.reported {
                    reported.clear();
                }
            }
        }
        roster::mark(uplinks, &refused, |name| family.serial(name).is_some());
        Ok(())
    }

    /// Does what committed uplinks ask for.
    async fn act(&mut self, uplinks: &[Uplink]) -> Result<(), Error> {
        let mut is_offline = BTreeMap::new();
        for Uplink { publication, shares, answers, .. } in uplinks {
            self.hub.queues.answer(answers);
            for share in shares {
                let serial = match (&share.child, &self.family) {
                    (None, _) => Some(OWN),
                    (Some(name), family) => family.as_ref().and_then(|family| family.serial(name)),
                };
                let Some(serial) = serial else { continue };
                let was_offline = share.is_only_reply() && is_offline.get(&serial) == Some(&true);
                is_offline.insert(serial, was_offline || (share.is_offline && serial != OWN));
                let Some(courier) = self.courier(serial) else { continue };
                let acted = act(courier, share, publication).await;
                self.tolerate(serial, acted)?;
            }
        }
        let (mut online, mut closing) = (Vec::new(), Vec::new());
        for (serial, is_offline) in is_offline {
            match self.family.as_mut().filter(|_| is_offline) {
                Some(family) => closing.extend(family.remove(serial).map(Link::close)),
                None => online.push(serial),
            }
        }
        together(closing).await;
        self.close_absent().await;
        self.serve(online).await
    }
}

/// Shows a dialect the retained messages of its device. Returns the children that they declare offline.
async fn offline_children(
    cluster: &Cluster,
    shard: ShardId,
    device: &DeviceId,
    dialect: &mut Option<Box<dyn Dialect>>,
) -> Result<Vec<String>, Error> {
    let (filter, mut after, mut offline) = (format!("{device}/#"), None::<String>, Vec::new());
    let Some(dialect) = dialect else { return Ok(offline) };
    // The quotas of retained messages limit the pages.
    loop {
        let page = patiently(|| cluster.retained(shard, &filter, after.as_deref())).await?;
        for retained in page.messages {
            let content = Content::decode(retained.message).ok();
            let Some(stored) = content.and_then(|it| Publication::read(&it, device)) else {
                continue;
            };
            offline
                .extend(dialect.recall_retained(&stored.topic, &stored.payload).map(str::to_owned));
        }
        after = page.next;
        if after.is_none() {
            return Ok(offline);
        }
    }
}

/// Ends the order that a share replies to, and answers its request for the twin.
async fn act(courier: Courier<'_>, share: &Share, request: &Publication) -> Result<(), Error> {
    let Courier { hub, dialect, link, .. } = courier;
    let (cluster, session) = (&hub.cluster, &link.session);
    if let Some(reply) = &share.reply {
        let untaken = hub.queues.first_untaken();
        let answered =
            link.orders.replied(reply.id.as_deref(), untaken, cluster.now(), |subject| {
                dialect.as_deref().is_none_or(|it| it.is_about(subject, &request.topic, reply))
            });
        if let Some(origin) = answered {
            let mut reply = reply.clone();
            if let Some(error) = dialect.as_deref().and_then(|it| it.failure(&reply)) {
                reply.error = Some(error);
            }
            let is_ambiguous = link.child.is_some()
                && reply.error.is_none()
                && dialect.as_deref().is_some_and(|it| it.is_ambiguous(&reply));
            if is_ambiguous && let Origin::Command(sequence) = origin {
                link.settle(cluster, sequence, Some(Remark::Unconfirmed)).await?;
            } else {
                link.finish(cluster, origin, &reply).await?;
            }
        }
    }
    let Some(dialect) = dialect.as_mut().filter(|_| share.asks) else { return Ok(()) };
    let Publication { topic, payload, .. } = request;
    let twin = patiently(|| session.twin()).await?;
    let answers = match dialect.answer(topic, payload, &twin, cluster.now()) {
        Response::Send(answers) => answers,
        Response::Write { expected, desired, reported } => {
            // Both sections have the same limits. An invalid patch must not reach the log.
            let checked = desired.iter().chain(&reported).try_for_each(check_reported);
            let patch = PatchShadow {
                epoch: session.epoch(),
                expected_desired: expected,
                desired,
                reported,
            };
            let written = match checked {
                Ok(()) => patiently(|| cluster.ask(session.device(), patch.clone())).await,
                Err(refusal) => Err(refusal.into()),
            };
            let written = match &written {
                Ok(twin) => Ok(&**twin),
                Err(Error::Refused(
                    refusal @ (Refusal::VersionMismatch { .. } | Refusal::InvalidTwin { .. }),
                )) => Err(refusal),
                Err(error) => return Err(error.clone()),
            };
            dialect.confirm(topic, payload, written, cluster.now())
        }
    };
    hub.queues.answer(&answers);
    Ok(())
}
