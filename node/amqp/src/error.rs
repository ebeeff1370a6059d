//! Errors as AMQP has them: a condition for programs and a description for people (AMQP 1.0, §2.8.14).

use drover_cluster::wire::Invalid;
use drover_core::refusal::Class;
use drover_edge::properties::InvalidMessage;
use drover_edge::service::problem::Problem;

use crate::codec::frame::code;
use crate::codec::{Malformed, Writer};

/// An error must fit into the smallest frame that a client may ask for, of 512 bytes.
const DESCRIPTION_BYTES_MAX: usize = 320;

macro_rules! conditions {
    ($($variant:ident = $symbol:literal,)+) => {
        /// The conditions of the standard and of Azure that the hub sends.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum Condition {
            $($variant,)+
        }

        impl Condition {
            pub const SYMBOLS: [&'static str; [$($symbol),+].len()] = [$($symbol),+];

            pub fn symbol(self) -> &'static str {
                Self::SYMBOLS[self as usize]
            }
        }
    };
}

conditions! {
    Decode = "amqp:decode-error",
    IllegalState = "amqp:illegal-state",
    Internal = "amqp:internal-error",
    InvalidField = "amqp:invalid-field",
    NotAllowed = "amqp:not-allowed",
    NotFound = "amqp:not-found",
    PreconditionFailed = "amqp:precondition-failed",
    ResourceLimit = "amqp:resource-limit-exceeded",
    Unauthorized = "amqp:unauthorized-access",
    ConnectionForced = "amqp:connection:forced",
    Framing = "amqp:connection:framing-error",
    HandleInUse = "amqp:session:handle-in-use",
    UnattachedHandle = "amqp:session:unattached-handle",
    DetachForced = "amqp:link:detach-forced",
    MessageSize = "amqp:link:message-size-exceeded",
    Redirect = "amqp:link:redirect",
    Stolen = "amqp:link:stolen",
    TransferLimit = "amqp:link:transfer-limit-exceeded",
    Argument = "com.microsoft:argument-error",
    LockLost = "com.microsoft:message-lock-lost",
    OutOfRange = "com.microsoft:argument-out-of-range",
    ServerBusy = "com.microsoft:server-busy",
    Throttled = "com.microsoft:device-container-throttled",
    Timeout = "com.microsoft:timeout",
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{}: {description}", condition.symbol())]
pub struct Error {
    pub condition: Condition,
    pub description: String,
    pub redirect: Option<Box<Redirect>>,
}

/// Where a client should attach instead (AMQP 1.0, §2.8.18).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Redirect {
    pub host: String,
    pub port: u16,
    pub address: String,
}

impl Condition {
    pub fn because(self, description: impl ToString) -> Error {
        Error { condition: self, description: description.to_string(), redirect: None }
    }
}

impl Error {
    /// `tracking_id` names the connection.
    pub(crate) fn write(&self, writer: &mut Writer<'_>, tracking_id: &str) {
        let description = &self.description;
        let description = &description[..description.floor_char_boundary(DESCRIPTION_BYTES_MAX)];
        writer.described(code::ERROR).list(|error| {
            error.symbol(self.condition.symbol()).string(description).map(|info| {
                info.symbol("com.microsoft:tracking-id").string(tracking_id);
                if let Some(Redirect { host, port, address }) = self.redirect.as_deref() {
                    info.symbol("hostname").string(host).symbol("network-host").string(host);
                    info.symbol("port").int((*port).into()).symbol("address").string(address);
                }
            });
        });
    }
}

impl From<Malformed> for Error {
    fn from(malformed: Malformed) -> Self {
        Condition::Decode.because(malformed)
    }
}

impl From<Invalid> for Error {
    fn from(invalid: Invalid) -> Self {
        Condition::Argument.because(invalid)
    }
}

impl From<InvalidMessage> for Error {
    fn from(invalid: InvalidMessage) -> Self {
        let is_large = invalid == InvalidMessage::TooLarge;
        if is_large { Condition::MessageSize } else { Condition::Argument }.because(invalid)
    }
}

impl From<drover_cluster::Error> for Error {
    fn from(error: drover_cluster::Error) -> Self {
        Problem::from(error).into()
    }
}

impl From<Problem> for Error {
    fn from(problem: Problem) -> Self {
        let condition = match problem.class {
            _ if problem.reason == "COMMAND_TOO_LARGE" => Condition::MessageSize,
            _ if problem.reason == "RATE_LIMITED" => Condition::Throttled,
            Class::NotFound => Condition::NotFound,
            Class::Invalid => Condition::Argument,
            Class::OutOfRange => Condition::OutOfRange,
            Class::AlreadyExists | Class::Conflict | Class::Precondition => {
                Condition::PreconditionFailed
            }
            Class::Exhausted => Condition::ResourceLimit,
            Class::Unauthenticated | Class::Forbidden => Condition::Unauthorized,
            Class::Unavailable => Condition::ServerBusy,
            Class::Timeout | Class::Unknown => Condition::Timeout,
            Class::Broken => Condition::Internal,
        };
        condition.because(problem.text)
    }
}
