//! Erases the data of a child from the messages of its gateway: in streams, and among retained messages.
//! The same search finds the publications on the topics of a device among the others of its key.

use std::collections::BTreeSet;
use std::ops::Range;

use drover_core::broker::OwnTopics;
use drover_core::change::Refusal;
use drover_core::event::Event;
use drover_core::ids::{DeviceId, LogTime, Offset, ShardId};
use drover_core::message::{Source, Sources, StoredMessage};
use drover_core::shard_operations::EraseItems;

use super::reads::{ReadRetained, RetainedMessage};
use crate::error::Error;
use crate::hub::cluster::Cluster;
use crate::hub::erasure::ATTEMPTS_MAX;
use crate::hub::streams::HistoryBounds;
use crate::storage::at_length;
use crate::wire::mentions::{Left, Mentions, alias, only_copy};
use crate::wire::message::Content;
use crate::wire::publication::{Meaning, Publication, has_sender};
use crate::wire::record;

const EVER: Range<LogTime> = LogTime::new(0)..LogTime::new(u64::MAX);
const PAGE: u32 = 1_000;

impl Cluster {
    /// Returns the size of the erased messages. `common` has the keys of the common topics on which the gateway may have published.
    /// `topics` has filters for the topics that name the child, or have log lines of the gateway.
    ///
    /// It does nothing for other devices than children. Call it before [`Self::erase`], which removes the child's former names.
    pub async fn erase_from_gateway(
        &self,
        child: &DeviceId,
        common: &[DeviceId],
        topics: &[String],
    ) -> Result<u64, Error> {
        let Some(mut mentions) = Mentions::of(child, topics) else { return Ok(0) };
        if let Some(scope) = self.scope() {
            return Err(scope.refusal().into());
        }
        if mentions.may_have_aliases() {
            self.learn_aliases(child, &mut mentions).await?;
        }
        let mut keys = vec![mentions.gateway.clone()];
        keys.extend_from_slice(common);
        let mut walk = Walk {
            cluster: self,
            target: Target::Child(&mentions),
            unrecorded: Some(child.clone()),
            bytes: 0,
            has_spared: false,
        };
        for key in keys {
            let before = walk.bytes;
            walk.stream(&key, Source::Telemetry).await?;
            walk.stream(&key, Source::Publications).await?;
            walk.retained(&key).await?;
            // Each step makes the replicas scrub its shard, and the gateway uses few common topics.
            if key == mentions.gateway || walk.bytes > before {
                walk.hidden(&key).await?;
            }
        }
        Ok(walk.bytes)
    }

    /// Erases the publications and retained messages under a key that its device has sent, or that are on its topics.
    /// Returns their size, and whether others have stayed.
    pub(crate) async fn erase_own_publications(
        &self,
        key: &DeviceId,
        topics: &OwnTopics,
    ) -> Result<(u64, bool), Error> {
        self.erase_publications(key, Target::Own(topics)).await
    }

    /// Erases those that [`Self::erase_own_publications`] leaves.
    pub(crate) async fn erase_other_publications(
        &self,
        key: &DeviceId,
        topics: &OwnTopics,
    ) -> Result<u64, Error> {
        Ok(self.erase_publications(key, Target::Others(topics)).await?.0)
    }

    async fn erase_publications(
        &self,
        key: &DeviceId,
        target: Target<'_>,
    ) -> Result<(u64, bool), Error> {
        let mut walk =
            Walk { cluster: self, target, unrecorded: None, bytes: 0, has_spared: false };
        walk.stream(key, Source::Publications).await?;
        walk.retained(key).await?;
        walk.hidden(key).await?;
        Ok((walk.bytes, walk.has_spared))
    }

    /// A sibling may have had an alias before or after the child, or have a longer one that begins with it.
    async fn learn_aliases(&self, child: &DeviceId, mentions: &mut Mentions) -> Result<(), Error> {
        let own = self.learn_from_events(child, mentions).await?;
        if own.is_empty() {
            return Ok(());
        }
        let mut siblings = self.children(&mentions.gateway).await?;
        siblings.retain(|sibling| sibling != child);
        for sibling in siblings {
            self.learn_from_events(&sibling, mentions).await?;
        }
        Ok(())
    }

    /// Returns the aliases that one device has had.
    async fn learn_from_events(
        &self,
        device: &DeviceId,
        mentions: &mut Mentions,
    ) -> Result<BTreeSet<String>, Error> {
        let (mut dated, mut undated) = (BTreeSet::<String>::new(), BTreeSet::<String>::new());
        match self.twin(device).await {
            Err(Error::Refused(Refusal::DeviceNotFound { .. })) => {}
            twin => undated.extend(alias(&twin?.reported.properties)),
        }
        let sources = Sources::of(Source::TwinChanges).and(Sources::of(Source::Lifecycle));
        let (end, mut after) = (self.stream_state(self.shard_of(device)?).await?.next, None);
        loop {
            let page = self.history(device, HistoryBounds::new(EVER, after), PAGE, sources).await?;
            for stored in &page {
                let event = record::decode::<Event>(stored.message.0.clone());
                if let Ok(Event::Deleted(twin)) = &event {
                    undated.extend(alias(&twin.reported.properties));
                } else if let Ok(Event::TwinChanged(change)) = &event
                    && let Some(name) =
                        change.reported.as_ref().and_then(|it| alias(&it.properties))
                {
                    dated.insert(name.clone());
                    mentions.learn(device, name, stored.at);
                }
            }
            after = continues(&page, end);
            if after.is_none() {
                break;
            }
        }
        // Their events have expired.
        for name in undated.difference(&dated) {
            mentions.learn(device, name.clone(), EVER.start);
        }
        Ok(&dated | &undated)
    }
}

/// Where the next page begins. Items from `end` on came after the erasure began.
fn continues(page: &[StoredMessage], end: Offset) -> Option<Offset> {
    page.last().filter(|_| page.iter().any(|stored| stored.offset < end)).map(|last| last.offset)
}

/// The data that a walk erases.
#[derive(Clone, Copy)]
enum Target<'a> {
    Child(&'a Mentions),
    /// The messages that the key's device has sent, and those on its topics.
    Own(&'a OwnTopics),
    /// The other messages of the key.
    Others(&'a OwnTopics),
}

struct Walk<'a> {
    cluster: &'a Cluster,
    target: Target<'a>,
    /// The child, until a step has named it in the audit log.
    unrecorded: Option<DeviceId>,
    bytes: u64,
    /// Whether a message of a key has stayed.
    has_spared: bool,
}

impl Walk<'_> {
    fn left_of(&self, key: &DeviceId, content: &Content, at: LogTime) -> Left {
        let is_own = |topics: &OwnTopics| {
            Publication::read_any(content, key)
                .is_some_and(|it| it.sender == *key || topics.has(&it.topic))
        };
        match self.target {
            Target::Child(mentions) => mentions.left_of(key, content, at),
            Target::Own(topics) if is_own(topics) => Left::Nothing,
            Target::Others(topics) if !is_own(topics) => Left::Nothing,
            Target::Own(_) | Target::Others(_) => Left::All,
        }
    }

    async fn stream(&mut self, key: &DeviceId, source: Source) -> Result<(), Error> {
        let (cluster, shard) = (self.cluster, self.cluster.shard_of(key)?);
        let (end, mut after, mut attempt) = (cluster.stream_state(shard).await?.next, None, 1);
        loop {
            let truncations = cluster.stream_state(shard).await?.truncations;
            let bounds = HistoryBounds::new(EVER, after);
            let page = cluster.history(key, bounds, PAGE, Sources::of(source)).await?;
            let step =
                at_length(|| self.with_items(EraseItems::new(truncations, key, source), &page));
            self.has_spared |= step.items.len() < page.len();
            if step.items.is_empty() || self.commit(shard, step, &mut attempt).await? {
                after = continues(&page, end);
                if after.is_none() {
                    return Ok(());
                }
            }
        }
    }

    fn with_items(&self, mut step: EraseItems, page: &[StoredMessage]) -> EraseItems {
        for stored in page {
            let content = Content::decode(stored.message.clone()).unwrap_or_default();
            match self.left_of(&step.key, &content, stored.at) {
                Left::All => continue,
                Left::Nothing => {}
                Left::Rest(rest) => step.rests.extend(only_copy(&content, &rest)),
            }
            step.items.insert(stored.offset, stored.message.bytes());
        }
        step
    }

    async fn retained(&mut self, key: &DeviceId) -> Result<(), Error> {
        let (cluster, shard) = (self.cluster, self.cluster.shard_of(key)?);
        let (mut after, mut attempt) = (None::<String>, 1);
        loop {
            let truncations = cluster.stream_state(shard).await?.truncations;
            let (filter, of_key) = ("#".to_owned(), Some(key.clone()));
            let read = ReadRetained { filter, after: after.clone(), key: of_key };
            let page = cluster.read(shard, read).await?;
            let step = EraseItems::new(truncations, key, Source::Publications);
            let step = at_length(|| self.with_retained(step, &page.messages));
            self.has_spared |= step.retained.len() < page.messages.len();
            if step.retained.is_empty() || self.commit(shard, step, &mut attempt).await? {
                after = page.next;
                if after.is_none() {
                    return Ok(());
                }
            }
        }
    }

    fn with_retained(&self, mut step: EraseItems, page: &[RetainedMessage]) -> EraseItems {
        for retained in page.iter().filter(|it| it.key == step.key) {
            let content = Content::decode(retained.message.clone()).unwrap_or_default();
            let rest = match self.left_of(&retained.key, &content, EVER.end) {
                Left::All => continue,
                Left::Nothing => None,
                Left::Rest(rest) => {
                    let key = has_sender(&content).then(|| retained.key.clone());
                    Some(rest.post(key, &Meaning::default(), true).message)
                }
            };
            step.retained.push((retained.topic.clone(), retained.offset, rest));
        }
        step
    }

    /// Files can have messages that retention has hidden from the search. They are all erased.
    async fn hidden(&mut self, key: &DeviceId) -> Result<(), Error> {
        let (shard, mut attempt) = (self.cluster.shard_of(key)?, 1);
        loop {
            let truncations = self.cluster.stream_state(shard).await?.truncations;
            let step = EraseItems::new(truncations, key, Source::Telemetry);
            if self.commit(shard, step, &mut attempt).await? {
                return Ok(());
            }
        }
    }

    /// `false`: another cut came first, and the page must be read again.
    async fn commit(
        &mut self,
        shard: ShardId,
        mut step: EraseItems,
        attempt: &mut usize,
    ) -> Result<bool, Error> {
        step.child.clone_from(&self.unrecorded);
        let bytes = step.bytes();
        match self.cluster.ask_shard(shard, Box::new(step)).await {
            Err(Error::Refused(Refusal::HistoryChanged)) if *attempt < ATTEMPTS_MAX => {
                *attempt += 1;
                return Ok(false);
            }
            outcome => outcome?,
        }
        self.bytes += bytes;
        (self.unrecorded, *attempt) = (None, 1);
        Ok(true)
    }
}
