//! Turns a publication into what it says about its sender and about each child. It makes no request.
//!
//! The dialect reads it first, and the rows of the type read what the dialect leaves.

use bytes::Bytes;
use drover_cluster::wire::publication::{Meaning, Publication};
use drover_core::broker::Post;
use drover_core::definitions::DeviceType;
use drover_core::document::{Object, Value};
use drover_core::ids::{DeviceId, LogTime};
use drover_core::twin::Twin;
use metrics::counter;

use crate::catalog::Catalog;
use crate::device_type::Type;
use crate::dialects::{Dialect, Outgoing, Part, Radio, values};
use crate::formats::{Context, Decoders};
use crate::metrics::{CHILDREN_REFUSED, DECODE_ERRORS};
use crate::up::{PORT, Reply, Up, shortened};

/// The largest JSON that a dialect makes of one message for one device.
const READINGS_BYTES_MAX: usize = 1024 * 1024;

/// What has become of a publication.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    Accepted,
    /// The type does not grant its topic. It is stored and marked, but neither decoded nor delivered.
    Denied,
    /// It is not stored, because the device retains too many messages.
    OverQuota,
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
}

pub(super) struct Uplink {
    pub(super) publication: Publication,
    pub(super) meaning: Meaning,
    /// Empty for plain telemetry.
    pub(super) shares: Vec<Share>,
    pub(super) answers: Vec<Outgoing>,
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
}

/// The changes of one device that are committed together.
#[derive(Default)]
pub(super) struct Writes {
    pub(super) posts: Vec<Post>,
    pub(super) reported: Vec<Object>,
}

impl Tags {
    pub(super) fn of(twin: &Twin) -> Self {
        let device_type = twin.tags.get(DeviceType::TAG).and_then(Value::as_text);
        let variables = twin.tags.get("codec").cloned();
        Self { device_type: device_type.map(str::to_owned), variables }
    }
}

impl Share {
    /// Whether the type of the child decides how it is read.
    pub(super) fn needs_codec(&self) -> bool {
        self.radio.is_some()
    }
}

impl Reader<'_> {
    pub(super) async fn read(
        self,
        kind: &Type,
        tags: &Tags,
        dialect: &mut Option<Box<dyn Dialect>>,
        publication: Publication,
    ) -> Uplink {
        let (meaning, shares, answers) = (Meaning::default(), Vec::new(), Vec::new());
        let mut uplink = Uplink { publication, meaning, shares, answers };
        let Publication { sender, topic, payload, .. } = &uplink.publication;
        if !self.catalog.may_publish(kind, sender, topic) {
            uplink.meaning.is_denied = true;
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
        writes.reported.extend(share.reported.clone());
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
                writes.reported.extend(up.reported);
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

    /// The children that it shows to be online.
    pub(super) fn children(&self) -> impl Iterator<Item = (&str, Option<&str>)> {
        let online = self.shares.iter().filter(|share| !share.is_offline);
        online.filter_map(|share| Some((share.child.as_deref()?, share.profile.as_deref())))
    }

    /// Marks it with the reason why the data of a child stays under the gateway.
    pub(super) fn refuse(&mut self, reason: &str) {
        counter!(CHILDREN_REFUSED).increment(1);
        self.meaning.error.get_or_insert_with(|| shortened(reason));
    }

    /// Adds what the sender itself stores.
    pub(super) fn write(&self, catalog: &Catalog, writes: &mut Writes) {
        let Self { publication, meaning, shares, .. } = self;
        writes.posts.extend(catalog.posts(&publication.sender, true, publication, meaning));
        let own = shares.iter().filter(|share| share.child.is_none());
        writes.reported.extend(own.filter_map(|share| share.reported.clone()));
    }

    pub(super) fn verdict(&self) -> Verdict {
        if self.meaning.is_denied { Verdict::Denied } else { Verdict::Accepted }
    }

    fn add_part(&mut self, part: Part) {
        let Part { child, profile, readings, radio, reported, is_offline, reply, asks } = part;
        let render = |json| serde_json::to_vec(&json).expect("memory does not fail");
        let mut readings = readings.map(render).map(Bytes::from);
        if readings.take_if(|json| json.len() > READINGS_BYTES_MAX).is_some() {
            self.fail(&format!("the readings are larger than {READINGS_BYTES_MAX} bytes"));
        }
        if child.is_none() && readings.is_some() {
            (self.meaning.decoded, self.meaning.has_readings) = (readings.take(), true);
        }
        let reported = reported.filter(|members| !members.is_empty()).map(values::patch);
        let meaning = None;
        let share =
            Share { child, profile, meaning, readings, radio, reported, is_offline, reply, asks };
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
