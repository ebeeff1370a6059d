//! Errors with the codes of Azure IoT Hub. SDKs decide by the status, and people read the text.

use axum::http::header::RETRY_AFTER;
use axum::http::{HeaderName, StatusCode};
use axum::response::{IntoResponse, Response};
use drover_base::clock;
use drover_cluster::Error;
use drover_cluster::admission::{self, Exhausted};
use drover_cluster::wire::Invalid;
use drover_core::refusal::Class;
use drover_edge::auth::requests::RequestError;
use drover_edge::properties::InvalidMessage;
use drover_edge::{azure_error, service};
use serde_json::json;

/// The first three digits of a code are the status.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Code(pub(crate) u32, pub(crate) &'static str);

pub(crate) const INVALID_PROTOCOL_VERSION: Code = Code(400_001, "InvalidProtocolVersion");
pub(crate) const INVALID_OPERATION: Code = Code(400_003, "InvalidOperation");
pub(crate) const ARGUMENT_INVALID: Code = Code(400_004, "ArgumentInvalid");
pub(crate) const ARGUMENT_NULL: Code = Code(400_005, "ArgumentNull");
pub(crate) const FORMAT_ERROR: Code = Code(400_006, "IotHubFormatError");
pub(crate) const REQUEST_TIMED_OUT: Code = Code(400_024, "RequestTimedOut");
pub(crate) const UNAUTHORIZED: Code = Code(401_002, "IotHubUnauthorizedAccess");
const DEVICE_DISABLED: Code = Code(403_012, "DeviceDisabled");
const DEVICE_NOT_FOUND: Code = Code(404_001, "DeviceNotFound");
pub(crate) const NOT_FOUND: Code = Code(404_000, "GenericNotFound");
pub(crate) const PRECONDITION_FAILED: Code = Code(412_001, "PreconditionFailed");
pub(crate) const LOCK_LOST: Code = Code(412_002, "DeviceMessageLockLost");
pub(crate) const MESSAGE_TOO_LARGE: Code = Code(413_001, "MessageTooLarge");
pub(crate) const THROTTLED: Code = Code(429_001, "ThrottlingException");
pub(crate) const UNAVAILABLE: Code = Code(503_001, "ServiceUnavailable");

/// For failed calls of methods, Azure writes JSON into the message, and back ends look for the number in it.
const OF_METHODS: [u32; 3] = [404_103, 404_104, 504_101];

const ERROR_CODE: HeaderName = HeaderName::from_static("iothub-errorcode");

/// Why a request failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Problem {
    pub(crate) code: Code,
    text: String,
}

impl Problem {
    pub(crate) fn new(code: Code, text: impl Into<String>) -> Self {
        Self { code, text: text.into() }
    }

    /// The lock of a command is not known, or has run out.
    pub(crate) fn lock_lost() -> Self {
        Self::new(LOCK_LOST, "the lock of the command has run out, or the command has ended")
    }

    pub(crate) fn status(&self) -> StatusCode {
        let status = u16::try_from(self.code.0 / 1_000).ok();
        let status = status.and_then(|status| StatusCode::from_u16(status).ok());
        status.unwrap_or(StatusCode::INTERNAL_SERVER_ERROR)
    }

    pub(crate) fn text(&self) -> &str {
        &self.text
    }
}

/// The SDK for Node takes the text up to a second semicolon.
impl IntoResponse for Problem {
    fn into_response(self) -> Response {
        let (Code(number, name), text) = (self.code, self.text.replace(';', ","));
        let message = if OF_METHODS.contains(&number) {
            // The SDK for C# finds the number only if no member is an object.
            let at = azure_error::timestamp(clock::unix_ms());
            json!({ "errorCode": number, "trackingId": "", "message": text, "timestampUtc": at })
                .to_string()
        } else {
            format!("ErrorCode:{name};{text}")
        };
        let body = json!({ "Message": message, "ExceptionMessage": "" });
        let retry = (self.code == THROTTLED).then_some([(RETRY_AFTER, "1")]);
        (self.status(), [(ERROR_CODE, name)], retry, axum::Json(body)).into_response()
    }
}

impl From<RequestError> for Problem {
    fn from(error: RequestError) -> Self {
        match error {
            RequestError::Denied => {
                Self::new(UNAUTHORIZED, "the credential is not valid for this device")
            }
            RequestError::Disabled => {
                Self::new(DEVICE_DISABLED, "the device is disabled: enable it first")
            }
            RequestError::Unknown => Self::new(DEVICE_NOT_FOUND, "there is no such device"),
            RequestError::Unavailable => {
                Self::new(UNAVAILABLE, "the credential cannot be checked at the moment: try again")
            }
            RequestError::Crowded => Self::new(THROTTLED, admission::Refusal::Crowded.to_string()),
            RequestError::Failed(error) => Self::from(error),
        }
    }
}

impl From<Error> for Problem {
    fn from(error: Error) -> Self {
        service::problem::Problem::from(error).into()
    }
}

impl From<Exhausted> for Problem {
    fn from(exhausted: Exhausted) -> Self {
        Self::new(THROTTLED, exhausted.to_string())
    }
}

impl From<Invalid> for Problem {
    fn from(invalid: Invalid) -> Self {
        Self::new(ARGUMENT_INVALID, invalid.to_string())
    }
}

impl From<service::problem::Problem> for Problem {
    fn from(problem: service::problem::Problem) -> Self {
        let code = code_of_reason(problem.reason).unwrap_or_else(|| code_of_class(problem.class));
        if code == LOCK_LOST { Self::lock_lost() } else { Self::new(code, problem.text) }
    }
}

impl From<InvalidMessage> for Problem {
    fn from(invalid: InvalidMessage) -> Self {
        let code = match invalid {
            InvalidMessage::TooLarge | InvalidMessage::TooManyProperties => MESSAGE_TOO_LARGE,
            InvalidMessage::NotUtf8
            | InvalidMessage::TimeOutOfRange
            | InvalidMessage::MessageIdTooLong => ARGUMENT_INVALID,
        };
        Self::new(code, invalid.to_string())
    }
}

/// The reasons for which Azure has a code of their own.
fn code_of_reason(reason: &str) -> Option<Code> {
    Some(match reason {
        "UPLOAD_NOT_FOUND" | "TOO_MANY_GROUPS" => ARGUMENT_INVALID,
        "TOO_MANY_UPLOADS" => Code(403_006, "DeviceMaximumActiveFileUploadLimitExceeded"),
        "MAILBOX_FULL" => Code(403_004, "DeviceMaximumQueueDepthExceeded"),
        "COMMAND_TOO_LARGE" => MESSAGE_TOO_LARGE,
        "TRANSFER_ACTIVE" => Code(403_003, "JobQuotaExceeded"),
        "EDGE_NOT_SUPPORTED" => Code(403_010, "OperationNotAvailableInCurrentTier"),
        "DEVICE_DISABLED" => DEVICE_DISABLED,
        "DEVICE_NOT_FOUND" => DEVICE_NOT_FOUND,
        "MODULE_NOT_FOUND" => Code(404_010, "ModuleNotFound"),
        "DEVICE_NOT_CONNECTED" | "DEVICE_NOT_SUBSCRIBED" => Code(404_103, "DeviceNotOnline"),
        "DEVICE_CONNECTION_LOST" => Code(404_104, "DeviceConnectionClosedRemotely"),
        "DEVICE_ALREADY_EXISTS" => Code(409_001, "DeviceAlreadyExists"),
        "MODULE_ALREADY_EXISTS" => Code(409_301, "ModuleAlreadyExistsOnDevice"),
        "COMMAND_NOT_LOCKED" | "COMMAND_ENDED" | "COMMAND_NOT_FOUND" => LOCK_LOST,
        "TOO_MANY_MODULES" => Code(413_003, "TooManyModulesOnDevice"),
        "RATE_LIMITED" | "TOO_MANY_CALLS" | "TOO_MANY_READERS" => THROTTLED,
        "BAD_DEVICE_RESPONSE" => Code(502_000, "BadDeviceResponse"),
        // These pass, so SDKs must try again.
        "DISK_FULL"
        | "NOT_INITIALIZED"
        | "NOT_RESTORED"
        | "FEATURE_LEVEL_TOO_LOW"
        | "STALE_SESSION" => UNAVAILABLE,
        "BUSY" | "DEVICE_ACTOR_RESTARTED" => Code(503_005, "ServerBusy"),
        "NO_DEVICE_RESPONSE" => Code(504_101, "GatewayTimeout"),
        _ => return None,
    })
}

fn code_of_class(class: Class) -> Code {
    match class {
        Class::Invalid | Class::OutOfRange => ARGUMENT_INVALID,
        Class::Precondition => INVALID_OPERATION,
        Class::Unauthenticated | Class::Forbidden => UNAUTHORIZED,
        Class::Exhausted => Code(403_002, "IotHubQuotaExceeded"),
        Class::NotFound => NOT_FOUND,
        Class::AlreadyExists => Code(409_000, "GenericConflict"),
        Class::Conflict => PRECONDITION_FAILED,
        Class::Broken => Code(500_001, "ServerError"),
        Class::Unavailable | Class::Timeout | Class::Unknown => UNAVAILABLE,
    }
}

#[cfg(test)]
mod tests {
    use axum::body::to_bytes;
    use drover_core::change::Refusal;

    use super::*;

    #[tokio::test]
    async fn an_error_has_its_code_where_the_sdks_look_for_it() {
        let ended = Refusal::CommandNotLocked;
        let problem = Problem::from(RequestError::Failed(Error::Refused(ended)));
        let response = problem.into_response();
        assert_eq!(response.status(), StatusCode::PRECONDITION_FAILED);
        assert_eq!(response.headers()[ERROR_CODE], "DeviceMessageLockLost");
        let body = to_bytes(response.into_body(), 1 << 10).await.expect("a short text");
        let body: serde_json::Value = serde_json::from_slice(&body).expect("JSON");
        let message = body["Message"].as_str().expect("a text");
        assert!(message.starts_with("ErrorCode:DeviceMessageLockLost;"), "{message}");
        assert_eq!(message.matches(';').count(), 1, "{message}");
    }

    #[test]
    fn each_failure_has_azures_code_for_it() {
        let code = |error: Error| Problem::from(error).code.0;
        assert_eq!(code(Error::RateLimited), 429_001);
        assert_eq!(code(Error::Busy { what: "node 1".to_owned() }), 503_005);
        assert_eq!(code(Error::Timeout), 503_001);
        assert_eq!(code(Refusal::TooManyUploads { limit: 10 }.into()), 403_006);
        assert_eq!(Problem::from(InvalidMessage::TooLarge).code.0, 413_001);
        assert_eq!(Problem::from(RequestError::Denied).code.0, 401_002);
        assert_eq!(Problem::from(RequestError::Disabled).code.0, 403_012);
        assert_eq!(Problem::from(RequestError::Unknown).code.0, 404_001);
    }
}
