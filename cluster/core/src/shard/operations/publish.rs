//! Publishing: stores the messages of an MQTT client in its own shard, and sends them on to the homes of their topics.

use std::collections::BTreeMap;

use bytes::Bytes;
use minicbor::{Decode, Decoder, Encode};

use super::{DeviceChange, Facts, Operation, RemoteAction, firmware, properties};
use crate::broker::{
    Account, BrokerRecords, BrokerWrite, Claim, Entry, NamedPart, OwnTopics, RelayBatch,
    RelayNumber, Retain, Retained, TopicRecord, Wakeup, isolation,
};
use crate::device::{Authentication, Device, Sender, Status};
use crate::document::{self, Object};
use crate::encoding::{self, Decoded, Input};
use crate::ids::{DeviceId, Offset, ShardCount, ShardId};
use crate::message::Item;
use crate::refusal::Refusal;
use crate::shard::effect::Effect;
use crate::shard::packed_patch::PackedPatch;
use crate::shard::payload::Message;
use crate::subject::Subject;

/// Commits posts, patches and entries together. A patch that the twin refuses, or that changes nothing, is skipped.
#[derive(Debug, Clone, PartialEq, Encode, Decode)]
#[cbor(context_bound = "Input")]
pub struct Publish {
    #[n(0)]
    pub sender: Sender,
    /// Finds the homes of the posts.
    #[n(1)]
    pub shards: ShardCount,
    #[cbor(n(2), decode_with = "decode_posts")]
    pub posts: Vec<TopicRecord>,
    #[n(3)]
    pub reported: Vec<PackedPatch>,
    /// They are ignored without a session of the broker.
    #[n(4)]
    pub entries: Vec<Entry>,
    /// What the posts say about the sender's children. All of it is stored with them, or nothing.
    #[n(5)]
    pub children: Option<Vec<ChildPart>>,
    /// What the posts of a back end say about the devices that their topics name. It takes the relay, so it arrives exactly once.
    #[n(6)]
    pub named: Option<Vec<NamedPart>>,
    /// For a checkpoint: how many earlier ones of this connection have failed. Those may still arrive, and are refused after this one.
    #[n(7)]
    pub failed_saves: Option<u32>,
}

/// The telemetry and the patches of one child, from messages of its gateway.
#[derive(Debug, Clone, PartialEq, Encode, Decode)]
pub struct ChildPart {
    #[n(0)]
    pub child: DeviceId,
    #[n(1)]
    pub sender: Sender,
    #[n(2)]
    pub messages: Vec<Message>,
    #[n(3)]
    pub reported: Vec<PackedPatch>,
}

impl ChildPart {
    /// Whether the child with this record accepts it from this gateway.
    pub fn is_accepted(&self, gateway: &DeviceId, record: Option<&Device>) -> bool {
        self.child.gateway().as_ref() == Some(gateway)
            && record.is_some_and(|child| child.check_sender(self.sender).is_ok())
    }

    fn change(&self, shards: ShardCount) -> (DeviceId, DeviceChange) {
        let Self { child, sender, messages, reported } = self.clone();
        let post = |message| TopicRecord { key: None, message, retain: None };
        let (posts, entries) = (messages.into_iter().map(post).collect(), Vec::new());
        let (children, named, failed_saves) = (None, None, None);
        let publish =
            Publish { sender, shards, posts, reported, entries, children, named, failed_saves };
        (child, publish.into())
    }
}

/// Every replica decodes every post, so their messages are views of the input.
fn decode_posts(decoder: &mut Decoder<'_>, input: &mut impl Input) -> Decoded<Vec<TopicRecord>> {
    #[derive(Decode)]
    #[cbor(context_bound = "Input")]
    struct Viewed {
        #[n(0)]
        key: Option<DeviceId>,
        #[cbor(n(1), decode_with = "encoding::view")]
        message: Bytes,
        #[n(2)]
        retain: Option<Retain>,
    }
    let post =
        |Viewed { key, message, retain }| TopicRecord { key, message: Message(message), retain };
    let count = encoding::length(decoder.array()?)?;
    (0..count).map(|_| decoder.decode_with(input).map(post)).collect()
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Published {
    /// The offset of the first post that is the sender's telemetry.
    #[n(0)]
    pub first: Offset,
    /// The last relay batch for each home in another shard.
    #[n(1)]
    pub relay_batches: BTreeMap<ShardId, RelayNumber>,
    /// The children that do not accept their parts. If there are any, nothing was stored.
    #[n(2)]
    pub refusing: Vec<DeviceId>,
}

impl Publish {
    /// The messages that it retains, by their homes.
    pub fn claims(&self, sender: &DeviceId) -> BTreeMap<ShardId, Vec<Claim>> {
        let mut claims = BTreeMap::<_, Vec<_>>::new();
        for (post, claim) in self.posts.iter().filter_map(|post| Some((post, post.claim()?))) {
            let home = ShardId::of(post.key_for(sender).as_ref().unwrap_or(sender), self.shards);
            claims.entry(home).or_default().push(claim);
        }
        claims
    }
}

impl Device {
    /// The account that its retained messages count towards.
    pub fn account(&self) -> Account {
        Account::of(&self.id, self.presence.session.is_some_and(|session| session.is_gateway))
    }
}

impl Operation for Publish {
    type Answer = Published;

    fn facts(&self) -> Facts<'_> {
        Facts { twin: !self.reported.is_empty(), epoch: self.sender.epoch(), ..Facts::NONE }
    }

    fn apply(&self, subject: &mut Subject<'_>) -> Result<Published, Refusal> {
        let (id, device) = (subject.id, subject.device()?);
        device.check_sender(self.sender)?;
        let (account, has_session) = (device.account(), device.presence.session.is_some());
        let BrokerRecords { holdings, refusing, .. } = subject.take_broker();
        let first = subject.stream.next;
        if !refusing.is_empty() {
            return Ok(Published { first, relay_batches: BTreeMap::new(), refusing });
        }
        if let Some(claims) = self.claims(id).get(&ShardId::of(id, self.shards)) {
            holdings.check(&account, claims)?;
        }
        if let Some(relays) = &subject.stream.broker {
            let mut keys = self.posts.iter().filter_map(|post| post.key_for(id));
            keys.try_for_each(|key| relays.check_room(ShardId::of(&key, self.shards)))?;
        }
        if let Some(failed_saves) = self.failed_saves {
            order_saves(subject, failed_saves)?;
        }
        let mut relay_batches = subject.post(&self.posts, &account, self.shards);
        for part in self.named.iter().flatten() {
            let (key, named) = (part.device.clone(), Some(Box::new(part.clone())));
            let relay_batch = RelayBatch {
                key,
                account: account.clone(),
                posts: Vec::new(),
                action: None,
                named,
            };
            subject.send_relay_batch(relay_batch, self.shards, &mut relay_batches);
        }
        for patch in self.reported.iter().filter(|_| !id.is_client()) {
            report_if_new(subject, &patch.unpack());
        }
        for entry in self.entries.iter().filter(|_| has_session) {
            subject.write_broker(BrokerWrite::Entry(entry.clone()));
        }
        subject.follow(self.children.iter().flatten().map(|it| it.change(self.shards)).collect());
        Ok(Published { first, relay_batches, refusing })
    }
}

/// Refuses a checkpoint that a later one has overtaken. Only the first one after a failure costs a write of the device's record.
fn order_saves(subject: &mut Subject<'_>, failed_saves: u32) -> Result<(), Refusal> {
    let known = subject.device()?.presence.session.and_then(|it| it.failed_saves).unwrap_or(0);
    if failed_saves < known {
        return Err(Refusal::DuplicateRequest);
    }
    if failed_saves > known
        && let Some(session) = &mut subject.device_mut().presence.session
    {
        session.failed_saves = Some(failed_saves);
    }
    Ok(())
}

fn report_if_new(subject: &mut Subject<'_>, patch: &Object) {
    let reported = &subject.twin().reported.properties;
    if document::merged(reported, patch) == *reported {
        return;
    }
    if let Err(refusal) = properties::report(subject, None, patch) {
        let (device, reason) = (subject.id.clone(), refusal.to_string());
        subject.tell([Effect::PatchRefused { device, reason }]);
    } else {
        firmware::hear(subject, patch);
        subject.device_mut().presence.active = Some(subject.at);
    }
}

/// A device that was disabled, replaced or given a credential of its own meanwhile gets nothing (P5).
fn store_named(subject: &mut Subject<'_>, part: &NamedPart) {
    let is_accepted = subject.device().is_ok_and(|device| {
        device.generation == part.generation
            && device.status == Status::Enabled
            && matches!(device.authentication, Authentication::Shared { .. })
    });
    if is_accepted {
        subject.remember_topics(part.topics.as_ref());
        subject.append(&part.messages);
        for patch in &part.reported {
            report_if_new(subject, &patch.unpack());
        }
    }
}

/// Appends publications at their home. It follows from other changes, and its key need not be a device.
impl Operation for RelayBatch {
    type Answer = ();

    fn facts(&self) -> Facts<'_> {
        let twin = self.named.as_ref().is_some_and(|part| !part.reported.is_empty());
        self.action.as_deref().map_or(Facts { twin, ..Facts::NONE }, RemoteAction::facts)
    }

    fn apply(&self, subject: &mut Subject<'_>) -> Result<(), Refusal> {
        if let Some(action) = &self.action {
            action.arrive(subject);
            return Ok(());
        }
        if let Some(part) = &self.named {
            store_named(subject, part);
            return Ok(());
        }
        let admitted = self.posts.iter().filter(|post| subject.admits(post, &self.account.name));
        let posts: Vec<_> = admitted.cloned().collect();
        subject.retain(&posts, &self.account);
        let messages: Vec<_> = posts.into_iter().map(|post| post.message).collect();
        // Its effect is for live readers of telemetry.
        subject.stream.append(&messages);
        subject.applied.appended.extend(messages.into_iter().map(Item::Publication));
        subject.tell([Effect::Published { next: subject.stream.next }]);
        Ok(())
    }
}

impl Subject<'_> {
    pub(super) fn remember_topics(&mut self, topics: Option<&OwnTopics>) {
        if let Some(topics) = topics {
            self.device_mut().presence.topics.get_or_insert_default().add(topics);
        }
    }

    /// Deletes the retained messages of the device: those that it has sent, and those on its remembered or `given` topics.
    /// Returns these topics, unless the shard has never served the broker.
    pub(super) fn drop_retained(&mut self, given: Option<&OwnTopics>) -> Option<OwnTopics> {
        let device = self.device().ok().filter(|_| self.stream.broker.is_some())?;
        let mut topics = OwnTopics::default();
        // The topics of an isolated device belong to others.
        if !isolation::is_set(&self.twin().tags) {
            for more in device.presence.topics.iter().chain(given) {
                topics.add(more);
            }
        }
        self.write_broker(BrokerWrite::DropRetained(topics.clone()));
        Some(topics)
    }

    /// Stores posts, or sends them on. Returns the last relay batch for each home in another shard.
    pub(super) fn post(
        &mut self,
        posts: &[TopicRecord],
        account: &Account,
        shards: ShardCount,
    ) -> BTreeMap<ShardId, RelayNumber> {
        let mut relay_batches = BTreeMap::new();
        for posts in posts.chunk_by(|one, next| one.key == next.key) {
            let Some(key) = posts[0].key_for(self.id) else {
                self.retain(posts, account);
                self.append(&posts.iter().map(|post| post.message.clone()).collect::<Vec<_>>());
                continue;
            };
            let posts =
                posts.iter().map(|post| TopicRecord { key: None, ..post.clone() }).collect();
            let relay_batch =
                RelayBatch { key, account: account.clone(), posts, action: None, named: None };
            self.send_relay_batch(relay_batch, shards, &mut relay_batches);
        }
        relay_batches
    }

    /// Delivers a relay batch in this entry if its home is this shard. Otherwise it goes into the outbox, and `last` gets its number.
    fn send_relay_batch(
        &mut self,
        relay_batch: RelayBatch,
        shards: ShardCount,
        last: &mut BTreeMap<ShardId, RelayNumber>,
    ) {
        let home = ShardId::of(&relay_batch.key, shards);
        if home == ShardId::of(self.id, shards) {
            self.follow(vec![(relay_batch.key.clone(), relay_batch.into())]);
        } else {
            let number = self.stream.relays().issue(home, &relay_batch, self.at);
            self.write_broker(BrokerWrite::RelayBatch(home, number, relay_batch));
            self.tell(last.is_empty().then_some(Effect::Wakeup(Wakeup::Relay)));
            last.insert(home, number);
        }
    }

    /// Retains those posts that ask for it. Call it just before they are appended.
    fn retain(&mut self, posts: &[TopicRecord], account: &Account) {
        for (post, place) in posts.iter().zip(0..) {
            let Some(retain) = &post.retain else { continue };
            let retained = (!retain.is_empty).then(|| Retained {
                key: self.id.clone(),
                offset: self.stream.next.plus(place),
                account: account.clone(),
                expires: retain.expires,
                message: post.message.clone(),
            });
            self.tell(retain.expires.map(|_| Effect::Wakeup(Wakeup::Timers)));
            self.write_broker(BrokerWrite::Retain(retain.topic.clone(), retained));
        }
    }
}
