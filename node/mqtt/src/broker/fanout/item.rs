//! A message as all subscribers of a node share it, and the two topics under which an item of a stream can appear.

use std::sync::Arc;

use bytes::Bytes;
use drover_cluster::consumers::Routed;
use drover_cluster::wire::message::Content;
use drover_cluster::wire::publication::{self, Publication};
use drover_cluster::wire::subscription::StreamPosition;
use drover_core::ids::DeviceId;
use drover_core::message::{Source, StoredMessage};
use drover_edge::routed_properties;
use percent_encoding::{AsciiSet, CONTROLS, percent_decode_str, utf8_percent_encode};

/// The hub's own topics begin with this, and continue with `devices/{id}/`.
pub(super) const HUB: &str = "$drover/";
/// Characters of ids that have a meaning in topics, and `%`, which marks the encoded ones.
const IN_TOPICS: &AsciiSet = &CONTROLS.add(b'+').add(b'#').add(b'$').add(b'%').add(b'/');
/// What an item and each of its properties count besides their text.
const ITEM_BYTES: usize = 256;
const PROPERTY_BYTES: usize = 64;

#[derive(Debug)]
pub(super) struct Item {
    pub(super) place: StreamPosition,
    /// The memory that it keeps.
    pub(super) bytes: usize,
    pub(super) publication: Arc<Publication>,
}

impl Item {
    pub(super) fn new(place: StreamPosition, mut publication: Publication) -> Arc<Self> {
        // These are views, which would keep a whole chunk of the stream in memory.
        publication.payload = Bytes::copy_from_slice(&publication.payload);
        publication.correlation = publication.correlation.map(|it| Bytes::copy_from_slice(&it));
        let bytes = weight(&publication);
        Arc::new(Self { place, bytes, publication: Arc::new(publication) })
    }

    /// A stored message under the topic that its sender gave it.
    pub(super) fn published(stored: &StoredMessage) -> Option<Arc<Self>> {
        let publication = Publication::read(&content(stored)?, &stored.device)?;
        Some(Self::new(StreamPosition::of(stored.offset), publication))
    }

    /// An item of the stream under its [`hub_topic`].
    pub(super) fn of_hub(stored: &StoredMessage) -> Option<Arc<Self>> {
        Self::under(hub_topic(stored)?, stored)
    }

    /// The same for a caller that has this topic already.
    pub(super) fn under(topic: String, stored: &StoredMessage) -> Option<Arc<Self>> {
        let routed = Routed::from(stored.clone());
        let content = routed.content().ok().filter(|it| !publication::is_denied(it))?;
        let user = routed_properties::all(&routed, &content);
        let content_type = content.system_property("content-type");
        let publication = Publication {
            qos: 2,
            content_type: content_type.map(str::to_owned),
            user: user.into_iter().collect(),
            ..Publication::new(stored.device.clone(), topic, content.body.clone())
        };
        Some(Self::new(StreamPosition::of(stored.offset).next(), publication))
    }
}

/// The memory that a message keeps.
pub(super) fn weight(publication: &Publication) -> usize {
    let Publication { topic, payload, content_type, response_topic, correlation, user, .. } =
        publication;
    let texts: usize = [content_type, response_topic].into_iter().flatten().map(String::len).sum();
    let user: usize =
        user.iter().map(|(name, value)| PROPERTY_BYTES + name.len() + value.len()).sum();
    ITEM_BYTES
        + topic.len()
        + payload.len()
        + correlation.as_ref().map_or(0, Bytes::len)
        + texts
        + user
}

/// `None`: the items of its source have no topics.
pub(super) fn content(stored: &StoredMessage) -> Option<Content> {
    if !matches!(stored.source, Source::Telemetry | Source::Publications) {
        return None;
    }
    Content::decode(stored.message.clone()).ok()
}

/// `None`: the item is not about a device.
pub(super) fn hub_topic(stored: &StoredMessage) -> Option<String> {
    let id = utf8_percent_encode(stored.device.as_str(), IN_TOPICS);
    (stored.source != Source::Publications)
        .then(|| format!("{HUB}devices/{id}/{}", stored.source.name()))
}

/// The device or module that a level of a hub topic names. Each has only one spelling, so that no other one evades a grant.
pub(super) fn hub_device(level: &str) -> Option<DeviceId> {
    let id = percent_decode_str(level).decode_utf8().ok()?;
    let is_canonical = utf8_percent_encode(&id, IN_TOPICS).to_string() == level;
    DeviceId::from_key(&id).ok().filter(|id| is_canonical && !id.as_str().starts_with('~'))
}

#[cfg(test)]
pub(super) mod tests {
    use drover_core::ids::Offset;

    use super::*;

    pub(in crate::broker::fanout) fn item(offset: u64, topic: &str) -> Arc<Item> {
        let publication = Publication::new(DeviceId::smallest(), topic, Bytes::new());
        Item::new(StreamPosition::of(Offset::new(offset)), publication)
    }

    #[test]
    fn a_device_has_one_spelling_in_the_topics_of_the_hub() {
        let named = |level| hub_device(level).map(|id| id.to_string());
        assert_eq!(named("a%2Bb%2Fai").as_deref(), Some("a+b/ai"));
        assert_eq!(["%70ump", "a%2bb", "+", ""].map(named), [None, None, None, None]);
    }
}
