//! The reason codes of MQTT 5, each with the text that the client and the log get.

use std::borrow::Cow;

use drover_base::connack::ConnectReturnCode;

use crate::close::CloseReason;

/// A reason code with its Reason String.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{text}")]
pub struct Reason {
    pub code: u8,
    pub text: Cow<'static, str>,
}

impl Reason {
    pub const SUCCESS: Self = Self::new(0, "");
    pub const NO_SUBSCRIPTION: Self = Self::new(0x11, "");
    pub const FROM_ROUTE: Self = Self::new(0x83, "this is a hub, and a route cannot lead to one");
    pub const NO_CLIENT_ID: Self = Self::new(0x85, "a persistent session needs a client id");
    pub const LOGIN_DENIED: Self = Self::new(0x87, "the login is refused: the hub's log says why");
    pub const PUBLISH_DENIED: Self = Self::new(0x87, "the client may not publish to this topic");
    pub const UNAVAILABLE: Self = Self::new(0x88, "the hub cannot open a session now: try again");
    pub const AUTHENTICATION: Self =
        Self::new(0x8c, "enhanced authentication is not supported: use a password");
    pub const UNKNOWN_PACKET_ID: Self = Self::new(0x92, "no message with this packet id is open");
    pub const RECEIVE_MAXIMUM: Self =
        Self::new(0x93, "more messages are open than Receive Maximum");
    pub const ALIAS_RANGE: Self = Self::new(0x94, "a topic alias is a number from 1 to 16");
    pub const TOO_LARGE: Self = Self::new(0x95, "a packet is longer than allowed");
    pub const OVER_QUOTA: Self = Self::new(0x97, "the client has too many retained messages");
    pub const IN_PARTS: Self =
        Self::new(0x83, "the message is too large to give all its readings: send it in parts");

    pub const fn new(code: u8, text: &'static str) -> Self {
        Self { code, text: Cow::Borrowed(text) }
    }

    pub fn with_text(code: u8, text: &dyn std::fmt::Display) -> Self {
        Self { code, text: text.to_string().into() }
    }

    /// A packet cannot be read, because it breaks this rule.
    pub fn malformed(rule: &str) -> Self {
        Self::with_text(0x81, &format_args!("the packet breaks the rule: {rule}"))
    }

    /// A packet can be read, but breaks this rule.
    pub fn protocol_error(rule: &str) -> Self {
        Self { code: 0x82, ..Self::malformed(rule) }
    }

    pub fn is_failure(&self) -> bool {
        self.code >= 0x80
    }

    /// The code of a refusal in the CONNACK of older versions. `None`: they close the connection without one.
    pub fn return_code(&self) -> Option<ConnectReturnCode> {
        match self.code {
            0x85 => Some(ConnectReturnCode::IdentifierRejected),
            0x87 => Some(ConnectReturnCode::NotAuthorized),
            0x88 => Some(ConnectReturnCode::ServerUnavailable),
            _ => None,
        }
    }

    /// The reason in the hub's DISCONNECT. `None` if the client has ended the connection, or cannot be told.
    pub fn of_close(reason: CloseReason) -> Option<Self> {
        let (code, text) = match reason {
            CloseReason::Disconnected
            | CloseReason::Lost
            | CloseReason::HandshakeFailed
            | CloseReason::CrowdedOut
            | CloseReason::ConnectTimeout
            | CloseReason::ConnectRefused => return None,
            CloseReason::Protocol => (0x82, "the client has broken a rule of MQTT"),
            CloseReason::IllegalPublish | CloseReason::Refused => (0x83, "a request was refused"),
            CloseReason::KeepAlive => (0x8d, "the client was silent for too long"),
            CloseReason::TokenExpired => (0xa0, "the credential has expired"),
            CloseReason::Replaced => (0x8e, "another connection has taken the session over"),
            CloseReason::Revoked => (0x87, "the credential is no longer valid"),
            CloseReason::Stopping => (0x8b, "this node is stopping: connect again"),
            CloseReason::Gap => (0x83, "a delivery may have been lost: connect again"),
            CloseReason::Unread => (0x97, "the client does not read or acknowledge its messages"),
            CloseReason::Throttled => (0x96, "the client sends faster than the hub can store"),
            CloseReason::UnknownOutcome | CloseReason::Unavailable => {
                (0x80, "the cluster did not answer: connect again, and repeat what is open")
            }
        };
        Some(Self::new(code, text))
    }
}
