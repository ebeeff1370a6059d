//! Turns a publication into what it says about its sender and about each child. It makes no request.
//!
//! The dialect reads it first, and the rows of the type read what the dialect leaves.

use bytes::Bytes;
use drover_cluster::features::broker::Writes;
use drover_cluster::wire::publication::{Meaning, Publication};
use drover_core::definitions::DeviceType;
use drover_core::document::{Object, Value};
use drover_core::ids::{DeviceId, LogTime};
use drover_core::json;
use drover_core::shard::packed_patch::PackedPatch;
use drover_core::twin::Twin;
use metrics::counter;

use super::claims::Claims;
use crate::catalog::Catalog;
use crate::device_type::Type;
use crate::dialects::{Dialect, Outgoing, Part, Radio, values};
use crate::formats::{Context, Decoders, Format};
use crate::metrics::{CHILDREN_REFUSED, DECODE_ERRORS};
use crate::rows::Target;
use crate::up::{PORT, Reply, Up, check_decoded, shortened};

/// What has become of a publication.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    Accepted,
    /// The device may not use its topic. It is stored and marked, but neither decoded nor delivered.
    Denied,
    /// It is not stored, because the device retains too many messages.
    OverQuota,
    /// It is not stored, because it is too large to give all its readings.
    TooLarge,
}

/// The tags of a twin that decoding needs.
#[derive(Debug, Default)]
pub(super) struct Tags {
    pub(super) device_type: Option<String>,
    pub(super) variables: Option<Value>,
}

/// The definitions and the time with which messages are read.
#[derive(Clone, Copy)]
pub(super) struct Reader<'a> {
    pub(super) catalog: &'a Catalog,
    pub(super) decoders: &'a Decoders,
    pub(super) now: LogTime,
    /// A back end has sent the message, so its grants have decided about the topic.
    pub(super) is_named: bool,
}

pub(super) struct Uplink {
    pub(super) publication: Publication,
    pub(super) meaning: Meaning,
    /// Empty for plain telemetry.
    pub(super) shares: Vec<Share>,
    pub(super) answers: Vec<Outgoing>,
    /// If its topic is claimable: the account whose retained message it may replace.
    replaces: Option<String>,
    /// See [`Part::is_split`].
    is_split: bool,
    /// Why it is [too large](Verdict::TooLarge).
    pub(super) excess: Option<String>,
}

/// What an uplink says about one device. The fields are those of [`Part`].
#[derive(Default)]
pub(super) struct Share {
    pub(super) child: Option<String>,
    pub(super) profile: Option<String>,
    /// The meaning of the uplink for a child, if a row has read it.
    meaning: Option<Meaning>,
    readings: Option<Bytes>,
    radio: Option<Radio>,
    pub(super) reported: Option<Object>,
    pub(super) is_offline: bool,
    pub(super) reply: Option<Reply>,
    pub(super) asks: bool,
    /// What a connected child stores of it.
    pub(super) writes: Writes,
}

impl Tags {
    pub(super) fn of(twin: &Twin) -> Self {
        let device_type = twin.tags.get(DeviceType::TAG).and_then(Value::as_text);
        let variables = twin.tags.get("codec").cloned();
        Self { device_type: device_type.map(str::to_owned), variables }
    }
}

impl Share {
    /// A gateway also replies for a child that it has lost, such as with a timeout.
    pub(super) fn is_only_reply(&self) -> bool {
        let has_data = self.meaning.is_some() || self.readings.is_some() || self.reported.is_some();
        self.reply.is_some() && !has_data
    }

    /// Whether the type of the child decides how it is read.
    pub(super) fn needs_codec(&self) -> bool {
        self.radio.is_some()
    }
}

impl<'r> Reader<'r> {
    /// For messages that a device has sent itself.
    pub(super) fn new(catalog: &'r Catalog, decoders: &'r Decoders, now: LogTime) -> Self {
        Self { catalog, decoders, now, is_named: false }
    }

    pub(super) async fn read(
        self,
        kind: &Type,
        tags: &Tags,
        dialect: &mut Option<Box<dyn Dialect>>,
        publication: Publication,
    ) -> Uplink {
        let (meaning, shares, answers) = (Meaning::default(), Vec::new(), Vec::new());
        let (replaces, is_split, excess) = (None, false, None);
        let mut uplink =
            Uplink { publication, meaning, shares, answers, replaces, is_split, excess };
        let Publication { sender, topic, payload, .. } = &uplink.publication;
        if !self.is_named && !self.catalog.may_publish(kind, sender, topic) {
            uplink.meaning.is_denied = true;
            return uplink;
        }
        if let Err(invalid) = json::check_body(payload) {
            let is_read = kind.up.iter().any(|row| row.topic.read(topic).is_some());
            uplink.fail(&invalid.problem);
            if is_read || dialect.is_some() {
                uplink.find_excess();
            }
            return uplink;
        }
        match dialect.as_mut().map_or(Ok(None), |dialect| dialect.hear(topic, payload, self.now)) {
            Ok(Some(heard)) => {
                uplink.answers = heard.answers;
                for part in heard.parts {
                    uplink.add_part(part);
                }
            }
            Ok(None) => {
                let context = self.context(sender, tags);
                let up = self.decoders.up(kind, context, &uplink.publication).await;
                uplink.add_row(kind, up);
            }
            Err(error) => uplink.fail(&error),
        }
        uplink.meaning.etags.clone_from(&kind.etags);
        uplink.meaning.child = uplink.only_child();
        uplink.find_excess();
        uplink
    }

    /// Adds a child's share of a publication to its writes.
    pub(super) async fn write(
        self,
        (child, tags): (&DeviceId, &Tags),
        share: &Share,
        whole: &Publication,
        writes: &mut Writes,
    ) {
        writes.reported.extend(share.reported.as_ref().map(PackedPatch::new));
        let of_child =
            |payload: &Bytes| Publication::new(child.clone(), &whole.topic, payload.clone());
        let kind = tags.device_type.as_deref().and_then(|name| self.catalog.get(name));
        if let Some((radio, kind)) = share.radio.as_ref().zip(kind) {
            let user = vec![(PORT.to_owned(), radio.port.to_string())];
            let publication = Publication { user, ..of_child(&radio.payload) };
            let up = self.decoders.up(&kind, self.context(child, tags), &publication).await;
            if up.row.is_some() {
                let meaning = Meaning { etags: kind.etags.clone(), ..received(up.meaning, radio) };
                writes.posts.push(publication.post(None, &meaning, false));
                writes.reported.extend(up.reported.as_ref().map(PackedPatch::new));
                return;
            }
        }
        if let Some(meaning) = &share.meaning {
            writes.posts.push(of_child(&whole.payload).post(None, meaning, false));
        } else if let Some(readings) = &share.readings {
            let meaning = Meaning { has_readings: true, ..Meaning::default() };
            writes.posts.push(of_child(readings).post(None, &meaning, false));
        }
    }

    fn context<'a>(self, device: &'a DeviceId, tags: &'a Tags) -> Context<'a> {
        Context { device, now: self.now, variables: tags.variables.as_ref() }
    }
}

impl Uplink {
    /// Whether it is a request of the device, or its reply to a command.
    pub(super) fn is_awaited(&self) -> bool {
        !self.answers.is_empty() || self.shares.iter().any(|it| it.asks || it.reply.is_some())
    }

    /// Roughly what it adds to the log.
    pub(super) fn bytes(&self) -> usize {
        let decoded = |meaning: &Meaning| meaning.decoded.as_ref().map_or(0, Bytes::len);
        let share = |it: &Share| {
            size_of::<Share>()
                + it.readings.as_ref().map_or(0, Bytes::len)
                + it.meaning.as_ref().map_or(0, decoded)
                + it.reported.as_ref().map_or(0, drover_core::document::json_size)
        };
        let shares: usize = self.shares.iter().map(share).sum();
        self.publication.payload.len() + decoded(&self.meaning) + shares
    }

    /// The memory of its shares, without their readings.
    pub(super) fn footprint(&self) -> usize {
        let share = |it: &Share| {
            size_of::<Share>()
                + it.reported.as_ref().map_or(0, json::object_footprint)
                + it.reply.as_ref().map_or(0, |reply| json::value_footprint(&reply.value))
        };
        self.shares.iter().map(share).sum()
    }

    /// The children that it shows to be online.
    pub(super) fn children(&self) -> impl Iterator<Item = (&str, Option<&str>)> {
        let online = self.shares.iter().filter(|share| !share.is_offline && !share.is_only_reply());
        online.filter_map(|share| Some((share.child.as_deref()?, share.profile.as_deref())))
    }

    /// Marks it with the reason why the data of a child stays under the gateway.
    pub(super) fn refuse(&mut self, reason: &str) {
        counter!(CHILDREN_REFUSED).increment(1);
        self.meaning.error.get_or_insert_with(|| shortened(reason));
    }

    /// Adds what the sender itself stores.
    pub(super) fn write(&self, catalog: &Catalog, writes: &mut Writes) {
        let Self { publication, meaning, shares, excess: None, .. } = self else { return };
        let readings = meaning.decoded.as_ref().filter(|_| self.is_split);
        let raw =
            readings.map(|_| Meaning { decoded: None, has_readings: false, ..meaning.clone() });
        let mut posts =
            catalog.posts(&publication.sender, true, publication, raw.as_ref().unwrap_or(meaning));
        for retain in posts.iter_mut().filter_map(|post| post.retain.as_mut()) {
            retain.replaces.clone_from(&self.replaces);
        }
        writes.posts.extend(posts);
        if let Some(readings) = readings {
            let alone = Publication { payload: readings.clone(), ..publication.clone() };
            writes.posts.push(alone.post(None, meaning, false));
        }
        let own = shares.iter().filter(|share| share.child.is_none());
        writes
            .reported
            .extend(own.filter_map(|share| share.reported.as_ref()).map(PackedPatch::new));
    }

    /// Withdraws its meaning if its topic belongs to another client.
    pub(super) fn claim(&mut self, claims: &Claims) {
        let Some(replaces) = claims.get(&self.publication.topic) else { return };
        self.replaces.clone_from(replaces);
        if replaces.is_none() {
            self.meaning = Meaning { is_denied: true, ..Meaning::default() };
            self.shares.clear();
            self.answers.clear();
        }
    }

    /// Whether its sender can be told of a lost claim. QoS 0 has no answer, and QoS 2 commits its verdict with the message.
    pub(super) fn awaits_claim(&self) -> bool {
        let Publication { qos, retain, payload, .. } = &self.publication;
        self.replaces.is_some() && *qos == 1 && *retain && !payload.is_empty()
    }

    pub(super) fn verdict(&self) -> Verdict {
        if self.excess.is_some() {
            Verdict::TooLarge
        } else if self.meaning.is_denied {
            Verdict::Denied
        } else {
            Verdict::Accepted
        }
    }

    /// Refuses it if its size has cost readings. At QoS 0 nothing is acknowledged, so it is stored with its error.
    fn find_excess(&mut self) {
        let of_children = self.shares.iter().filter_map(|share| share.meaning.as_ref());
        self.excess = of_children
            .chain([&self.meaning])
            .filter_map(|it| it.error.as_ref())
            .find(|it| self.publication.qos > 0 && it.contains(json::IN_PARTS))
            .cloned();
        if self.excess.is_some() {
            self.shares.clear();
            self.answers.clear();
        }
    }

    /// The child that all shares are about. An erasure finds the message by it, and searches those without one.
    fn only_child(&self) -> Option<String> {
        let name = self.shares.first()?.child.as_ref()?;
        let is_only = self.shares.iter().all(|share| share.child.as_ref() == Some(name));
        // A property must suit every protocol.
        is_only.then(|| shortened(name)).filter(|short| short == name)
    }

    fn add_part(&mut self, part: Part) {
        let Part { child, profile, readings, radio, reported, is_offline, reply, asks, is_split } =
            part;
        self.is_split |= is_split;
        let render = |json| serde_json::to_vec(&json).expect("memory does not fail");
        let mut readings = readings.map(render).map(Bytes::from);
        let checked = readings.as_deref().map(|it| check_decoded(&self.publication.payload, it));
        if let Some(Err(excess)) = checked {
            readings = None;
            self.fail(&excess);
        }
        if let Some(Err(invalid)) = readings.as_deref().map(json::check_body) {
            readings = None;
            self.fail(&invalid.problem);
        }
        if child.is_none() && readings.is_some() {
            (self.meaning.decoded, self.meaning.has_readings) = (readings.take(), true);
            self.meaning.name_levels = 0;
        }
        let reported = reported.filter(|members| !members.is_empty()).map(values::patch);
        let (meaning, writes) = (None, Writes::default());
        let share = Share {
            child,
            profile,
            meaning,
            readings,
            radio,
            reported,
            is_offline,
            reply,
            asks,
            writes,
        };
        self.shares.push(share);
    }

    fn add_row(&mut self, kind: &Type, Up { meaning, reported, reply, child, presence, .. }: Up) {
        let is_offline = presence == Some(false);
        let mut share = Share { child, reported, is_offline, reply, ..Share::default() };
        if share.child.is_none() {
            self.meaning = meaning;
        } else if meaning != Meaning::default() {
            share.meaning = Some(Meaning { etags: kind.etags.clone(), ..meaning });
        }
        if share.child.is_some() || share.reported.is_some() || share.reply.is_some() {
            self.shares.push(share);
        }
    }

    fn fail(&mut self, error: &str) {
        counter!(DECODE_ERRORS).increment(1);
        self.meaning.error = Some(shortened(error));
    }
}

/// About the memory of the values that the uplinks of these publications keep. Readings stay text, and count nothing.
pub(super) fn footprint(kind: &Type, publications: &[Publication]) -> usize {
    let mut keeping = kind.up.iter().filter(|row| row.to != [Target::Readings]).peekable();
    if kind.dialect.is_none() && keeping.peek().is_none() {
        return 0;
    }
    let payloads = publications.iter().map(|publication| &publication.payload[..]);
    if keeping.all(|row| matches!(row.format, Format::Json | Format::Text | Format::String)) {
        payloads.map(json::footprint).sum()
    } else {
        // Another format cannot be measured before it is decoded.
        payloads.map(|payload| payload.len() * json::EXPANSION_MAX).sum()
    }
}

/// Adds the time and the quality of the reception to the object that a codec has returned.
fn received(mut meaning: Meaning, radio: &Radio) -> Meaning {
    let json = meaning.decoded.as_ref().unwrap_or(&radio.payload);
    if let Some(decoded) = values::parse(json).ok().filter(|_| meaning.has_readings) {
        let mut all = radio.reception.clone();
        all.extend(decoded);
        meaning.decoded = Some(values::Json::Object(all).to_string().into());
    }
    meaning
}
