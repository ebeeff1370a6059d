//! Items of a shard's stream, as readers get them: telemetry and events. Plain values: storage and wire encode them.

use std::collections::BTreeSet;

use minicbor::{Decode, Decoder, Encode};

use crate::encoding::{self, Decoded, Input};
use crate::event::{Event, Happened};
use crate::ids::{DeviceId, GenerationId, LogTime, Offset, SessionEpoch, ShardId};
use crate::named::named;
use crate::shard::payload::Message;

/// An item of a stream.
#[derive(Debug, Clone, PartialEq)]
pub enum Item {
    /// A message of a device.
    Telemetry(Message),
    /// Something that happened to a device.
    Event(Event),
    /// Readings that a person has imported for a device.
    Import(Message),
    /// A message at the home of its topic.
    Publication(Message),
}

/// An item as it stands in its shard's stream.
#[derive(Debug, Clone, PartialEq, Encode, Decode)]
#[cbor(context_bound = "Input")]
pub struct StoredMessage {
    #[n(0)]
    pub shard: ShardId,
    #[n(1)]
    pub offset: Offset,
    #[n(2)]
    pub at: LogTime,
    #[n(3)]
    pub device: DeviceId,
    #[n(4)]
    pub generation: GenerationId,
    /// The connection it came over; `None` for a single request.
    #[n(5)]
    pub epoch: Option<SessionEpoch>,
    /// How the device proved its identity.
    #[cbor(n(6), decode_with = "decode_authentication")]
    pub authentication: AuthenticationKind,
    #[n(7)]
    pub source: Source,
    /// Encoded: the message if the source [has content](Source::has_content), otherwise the event.
    #[cbor(n(8), decode_with = "decode_message")]
    pub message: Message,
}

impl StoredMessage {
    pub fn is_of_asset(&self) -> bool {
        self.authentication == crate::assets::AUTHENTICATION
    }
}

fn decode_message(decoder: &mut Decoder<'_>, input: &mut impl Input) -> Decoded<Message> {
    encoding::view(decoder, input).map(Message)
}

/// The name of a kind of authentication, as Azure IoT Hub writes it.
// The derive takes a field of the type `&str` for a borrow of the input, so the type has another name.
type AuthenticationKind = &'static str;

/// Returns the static name of a kind of authentication, and `none` for an unknown name.
pub fn authentication_kind(name: &str) -> AuthenticationKind {
    let known = [
        "sas",
        "selfSigned",
        "certificateAuthority",
        "password",
        "token",
        "shared",
        crate::assets::AUTHENTICATION,
    ];
    known.into_iter().find(|known| *known == name).unwrap_or("none")
}

fn decode_authentication<C>(decoder: &mut Decoder<'_>, _: &mut C) -> Decoded<AuthenticationKind> {
    decoder.str().map(authentication_kind)
}

/// Items of a stream from an offset on. A page may be empty although more follow: the stream has ended only if `next` does not
/// move.
#[derive(Debug, Clone, PartialEq, Encode, Decode)]
#[cbor(context_bound = "Input")]
pub struct StreamPage {
    #[n(0)]
    pub messages: Vec<StoredMessage>,
    /// Where to read on.
    #[n(1)]
    pub next: Offset,
    /// The first offset that retention has left.
    #[n(2)]
    pub first: Offset,
    /// How many items retention has removed between the requested offset and `next`.
    #[n(3)]
    pub removed: u64,
}

named! {
    /// The kinds of items in a stream. A reader that names none gets telemetry.
    #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
    #[cbor(index_only)]
    pub enum Source {
        /// Messages of devices.
        #[n(0)]
        Telemetry = "telemetry",
        /// Tags, desired and reported properties, with what was written.
        #[n(1)]
        TwinChanges = "twin-changes",
        /// Devices and modules are created, updated and deleted.
        #[n(2)]
        Lifecycle = "lifecycle",
        #[n(3)]
        Connections = "connections",
        /// Commands are queued, and end.
        #[n(4)]
        Commands = "commands",
        /// Rules raise and clear alarms, and people look after them.
        #[n(5)]
        Alarms = "alarms",
        /// Devices have uploaded files.
        #[n(6)]
        Uploads = "uploads",
        /// Campaigns offer firmware to devices, and devices install it or fail.
        #[n(7)]
        Firmware = "firmware",
        /// Readings that a person has imported, in messages like those of devices.
        #[n(8)]
        Imports = "imports",
        /// MQTT messages that their sender does not own the topic of. Their device is the key of the topic.
        #[n(9)]
        Publications = "publications",
        ;
        /// Records of the audit log. They are in no stream, and only a route can name them.
        #[n(10)]
        Audit = "audit",
    }
}

impl Source {
    /// Whether its items are messages with a body, and not events.
    pub fn has_content(self) -> bool {
        !Sources::EVENTS.has(self)
    }

    /// Whether its items are messages that may have readings.
    pub fn has_samples(self) -> bool {
        Sources::SAMPLES.has(self)
    }
}

/// A set of sources.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Encode, Decode)]
#[cbor(transparent)]
pub struct Sources(#[n(0)] u32);

impl Sources {
    pub const NONE: Self = Self(0);
    pub const TELEMETRY: Self = Self::of(Source::Telemetry);
    /// Telemetry and imports.
    pub const SAMPLES: Self = Self::TELEMETRY.and(Self::of(Source::Imports));
    pub const PUBLICATIONS: Self = Self::of(Source::Publications);
    /// All others.
    pub const EVENTS: Self = Self(Self::ALL.0 & !Self::SAMPLES.0 & !Self::PUBLICATIONS.0);
    pub const ALL: Self = Self((1 << Source::ALL.len()) - 1);

    pub const fn of(source: Source) -> Self {
        Self(1 << source as u8)
    }

    #[must_use]
    pub const fn and(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    pub fn has(self, source: Source) -> bool {
        self.0 & Self::of(source).0 != 0
    }

    pub fn bits(self) -> u32 {
        self.0
    }

    /// Ignores bits that name no source.
    pub fn from_bits(bits: u32) -> Self {
        Self(bits & Self::ALL.0)
    }
}

impl FromIterator<Source> for Sources {
    fn from_iter<I: IntoIterator<Item = Source>>(sources: I) -> Self {
        sources.into_iter().fold(Self::NONE, |all, source| all.and(Self::of(source)))
    }
}

/// The messages of some devices and sources in the chunks that begin in `from..before`.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Thinning {
    #[n(0)]
    pub from: Offset,
    #[n(1)]
    pub before: Offset,
    /// Empty: all devices.
    #[n(2)]
    pub devices: BTreeSet<DeviceId>,
    #[n(3)]
    pub sources: Sources,
}

impl Thinning {
    /// Whether it removes messages of this device and source.
    pub fn removes(&self, device: &str, source: Source) -> bool {
        let is_meant = || self.devices.iter().any(|removed| removed.as_str() == device);
        self.sources.has(source) && (self.devices.is_empty() || is_meant())
    }
}

/// Items for live readers, best effort.
#[derive(Debug, Clone, PartialEq, Encode, Decode)]
#[cbor(flat, context_bound = "Input")]
pub enum Live {
    #[n(0)]
    Messages(#[n(0)] Vec<StoredMessage>),
    #[n(1)]
    Event(#[n(0)] Happened),
    /// This many were dropped, because this reader was slow.
    #[n(2)]
    Missed(#[n(0)] u64),
}

#[cfg(test)]
pub(crate) mod tests {
    use bytes::Bytes;

    use super::*;

    pub(crate) fn stored(authentication: &'static str) -> StoredMessage {
        StoredMessage {
            shard: ShardId::FIRST,
            offset: Offset::new(7),
            at: LogTime::new(1),
            device: "pump".parse().expect("a legal id"),
            generation: GenerationId::new(1),
            epoch: None,
            authentication,
            source: Source::Telemetry,
            message: Message("body".into()),
        }
    }

    #[test]
    fn a_decoded_message_keeps_its_body_and_a_known_kind_of_authentication() {
        for (name, kind, is_of_asset) in
            [("token", "token", false), ("asset", "asset", true), ("new", "none", false)]
        {
            let bytes =
                Bytes::from(minicbor::to_vec_with(stored(name), &mut Bytes::new()).unwrap());
            let decoded: StoredMessage = minicbor::decode_with(&bytes, &mut bytes.clone()).unwrap();
            assert_eq!((decoded.is_of_asset(), decoded), (is_of_asset, stored(kind)));
        }
    }

    #[test]
    fn each_source_has_a_lasting_bit_and_only_three_have_content() {
        let such = |is: fn(Source) -> bool| {
            Source::ALL.into_iter().filter(|it| is(*it)).collect::<Sources>()
        };
        assert_eq!(such(Source::has_samples).bits(), 0b01_0000_0001);
        assert_eq!(such(Source::has_content).bits(), 0b11_0000_0001);
        assert_eq!([Sources::ALL.bits(), Sources::EVENTS.bits()], [0b11_1111_1111, 0b1111_1110]);
        assert_eq!(Sources::from_bits(0b110_0000_0000), Sources::PUBLICATIONS);
        assert_eq!(Sources::SAMPLES.and(Sources::TELEMETRY), Sources::SAMPLES);
    }

    #[test]
    fn thinning_removes_its_sources_of_its_devices_or_of_all() {
        let (from, before) = (Offset::new(0), Offset::new(9));
        for (devices, of_fan) in [([stored("sas").device].into(), false), (BTreeSet::new(), true)] {
            let thinning = Thinning { from, before, devices, sources: Sources::TELEMETRY };
            assert!(thinning.removes("pump", Source::Telemetry));
            assert!(!thinning.removes("pump", Source::Alarms));
            assert_eq!(thinning.removes("fan", Source::Telemetry), of_fan);
        }
    }
}
