//! One model of packets for MQTT 3.1, 3.1.1 and 5. A packet of an older version is one of version 5 without properties.
//!
//! The decoder checks each rule of the standard while it reads the field. It is the only one that reads what clients send:
//! the broker uses it directly, and Azure's dialect through [`crate::codec`].

mod decode;
mod encode;
mod fields;
mod reason;
#[cfg(test)]
pub(super) mod tests;

use bytes::Bytes;

pub use self::decode::{Greeting, decode, decode_connect};
pub(crate) use self::decode::{decode_within, protocol_level};
pub use self::encode::{Encoder, Outgoing};
pub use self::reason::Reason;

/// The longest CONNECT: a will of 64 KiB with its topic, the names and a token. It is smaller than
/// [`PACKET_BYTES_MAX`], because the client is not authenticated yet.
pub const CONNECT_BYTES_MAX: usize = 80 * 1024;

/// The longest packet after CONNECT. The list of devices that Zigbee2MQTT publishes needs about 3 KB for each.
pub const PACKET_BYTES_MAX: usize = 2 * 1024 * 1024;

/// The most filters in one packet. Home Assistant sends up to 500.
const FILTERS_MAX: usize = 1000;

/// The topic aliases that a client may use.
pub(super) const ALIASES_MAX: u16 = 16;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Version {
    V3_1,
    V3_1_1,
    V5,
}

/// The properties that a client can send.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Properties {
    pub is_utf8: bool,
    pub message_expiry_s: Option<u32>,
    pub content_type: Option<String>,
    pub response_topic: Option<String>,
    pub correlation: Option<Bytes>,
    pub subscription_id: Option<u32>,
    pub session_expiry_s: Option<u32>,
    pub has_authentication: bool,
    /// Request Problem Information is 0: acknowledgements must have no Reason String.
    pub is_terse: bool,
    pub will_delay_s: u32,
    pub receive_max: Option<u16>,
    pub topic_alias: Option<u16>,
    pub packet_bytes_max: Option<u32>,
    pub user: Vec<(String, String)>,
}

/// The content of a PUBLISH, or a will.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Publish {
    /// Empty if an alias stands for it.
    pub topic: String,
    pub payload: Bytes,
    pub qos: u8,
    pub retain: bool,
    pub dup: bool,
    pub properties: Properties,
}

#[derive(Clone, PartialEq, Eq)]
pub struct Connect {
    pub version: Version,
    /// mosquitto marks its bridges in the protocol level. They must not get their own messages back.
    pub is_bridge: bool,
    pub client_id: String,
    pub user: Option<String>,
    pub password: Option<Vec<u8>>,
    pub clean_start: bool,
    pub keep_alive_s: u16,
    pub will: Option<Publish>,
    pub properties: Properties,
}

/// Omits the names and the password, because each can be a secret (S-11).
impl std::fmt::Debug for Connect {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Connect").field("version", &self.version).finish_non_exhaustive()
    }
}

/// The steps in which a message is acknowledged, with the first bytes of their packets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    Puback = 0x40,
    Pubrec = 0x50,
    Pubrel = 0x62,
    Pubcomp = 0x70,
}

/// A filter of a SUBSCRIBE.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Subscription {
    pub filter: String,
    pub qos: u8,
    pub no_local: bool,
    pub retain_as_published: bool,
    pub retain_handling: u8,
    pub id: Option<u32>,
}

/// A packet from a client, after its CONNECT.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Packet {
    /// At QoS 0 the packet id is 0.
    Publish {
        packet_id: u16,
        publish: Publish,
    },
    Ack {
        step: Step,
        packet_id: u16,
        is_failure: bool,
    },
    Subscribe {
        packet_id: u16,
        subscriptions: Vec<Subscription>,
    },
    Unsubscribe {
        packet_id: u16,
        filters: Vec<String>,
    },
    Pingreq,
    Disconnect {
        publishes_will: bool,
        expiry_s: Option<u32>,
    },
}

/// What a CONNACK tells a client of version 5.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Welcome {
    pub session_present: bool,
    pub assigned_id: Option<String>,
    pub receive_max: u16,
    /// Set if it differs from what the client has asked for.
    pub expiry_s: Option<u32>,
    /// Set if it differs from what the client has asked for.
    pub keep_alive_s: Option<u16>,
    pub is_isolated: bool,
}

/// A packet from the hub, other than PUBLISH.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Reply {
    Connack(Result<Welcome, Reason>),
    Ack {
        step: Step,
        packet_id: u16,
        reason: Reason,
    },
    /// The code of a granted subscription is its QoS.
    Suback {
        packet_id: u16,
        reasons: Vec<Reason>,
    },
    Unsuback {
        packet_id: u16,
        reasons: Vec<Reason>,
    },
    Pingresp,
    /// Only version 5 has it.
    Disconnect(Reason),
}
