//! The reasons why MQTT connections end, for metrics and logs.

use drover_core::delivery::EndReason;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CloseReason {
    /// The device sent DISCONNECT. After this and [`CloseReason::Revoked`] the will is not published.
    Disconnected,
    /// The socket was closed without a DISCONNECT.
    Lost,
    /// A packet breaks the rules of MQTT, or comes at the wrong time.
    Protocol,
    /// The device may not publish to this topic, or not this message.
    IllegalPublish,
    HandshakeFailed,
    /// The client had not authenticated, and a newer connection needed its slot.
    CrowdedOut,
    ConnectTimeout,
    ConnectRefused,
    KeepAlive,
    /// The token or the certificate has expired.
    TokenExpired,
    Replaced,
    Revoked,
    Stopping,
    /// A desired patch may have been lost, so the device has to reconnect and read its twin again.
    Gap,
    /// The device does not read what it is sent.
    Unread,
    Throttled,
    /// The cluster refused a message.
    Refused,
    /// A message may or may not be stored, so the device has to send it again.
    UnknownOutcome,
    Unavailable,
}

impl CloseReason {
    /// All reasons. The metrics have a series for each of them from the start.
    pub const ALL: [Self; 19] = [
        Self::Disconnected,
        Self::Lost,
        Self::Protocol,
        Self::IllegalPublish,
        Self::HandshakeFailed,
        Self::CrowdedOut,
        Self::ConnectTimeout,
        Self::ConnectRefused,
        Self::KeepAlive,
        Self::TokenExpired,
        Self::Replaced,
        Self::Revoked,
        Self::Stopping,
        Self::Gap,
        Self::Unread,
        Self::Throttled,
        Self::Refused,
        Self::UnknownOutcome,
        Self::Unavailable,
    ];

    /// Whether the hub's own trouble may have ended the connection. The device then has a grace period to reconnect (P12).
    pub fn is_interruption(self) -> bool {
        matches!(
            self,
            Self::Stopping | Self::Gap | Self::Throttled | Self::UnknownOutcome | Self::Unavailable
        )
    }

    /// The label of the reason in metrics and logs.
    pub fn label(self) -> &'static str {
        match self {
            Self::Disconnected => "disconnected",
            Self::Lost => "lost",
            Self::Protocol => "protocol",
            Self::IllegalPublish => "illegal_publish",
            Self::HandshakeFailed => "handshake_failed",
            Self::CrowdedOut => "crowded_out",
            Self::ConnectTimeout => "connect_timeout",
            Self::ConnectRefused => "connect_refused",
            Self::KeepAlive => "keep_alive",
            Self::TokenExpired => "token_expired",
            Self::Replaced => "replaced",
            Self::Revoked => "revoked",
            Self::Stopping => "stopping",
            Self::Gap => "gap",
            Self::Unread => "unread",
            Self::Throttled => "throttled",
            Self::Refused => "refused",
            Self::UnknownOutcome => "unknown_outcome",
            Self::Unavailable => "unavailable",
        }
    }
}

impl From<EndReason> for CloseReason {
    fn from(reason: EndReason) -> Self {
        match reason {
            EndReason::Replaced => Self::Replaced,
            EndReason::Revoked => Self::Revoked,
            EndReason::Stopping => Self::Stopping,
            EndReason::Gap => Self::Gap,
        }
    }
}

/// The last reason has the highest number. This fails to compile if a new reason is missing in [`CloseReason::ALL`].
const _: () = assert!(CloseReason::ALL.len() == CloseReason::Unavailable as usize + 1);
