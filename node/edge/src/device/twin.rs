//! A twin as its device sees it, and the status of a failed request about it (Azure IoT Hub: MQTT support).

use drover_cluster::Error;
use drover_core::change::Refusal;
use drover_core::document::{Object, Value};
use drover_core::ids::Version;
use drover_core::json;
use drover_core::twin::{Section, Twin};

/// The status of a failed twin request, and its error code.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TwinStatus {
    pub status: u16,
    pub error_code: u32,
}

pub const INVALID_TWIN: TwinStatus = TwinStatus { status: 400, error_code: 400_004 };
const PRECONDITION_FAILED: TwinStatus = TwinStatus { status: 412, error_code: 412_001 };
const THROTTLED: TwinStatus = TwinStatus { status: 429, error_code: 429_001 };
const UNAVAILABLE: TwinStatus = TwinStatus { status: 503, error_code: 503_001 };

/// The status of a failed twin request. An unknown outcome is 503, too: the device reads its twin before it tries
/// again.
#[expect(clippy::wildcard_enum_match_arm, reason = "all other errors are the hub's")]
pub fn twin_status(error: &Error) -> TwinStatus {
    match error {
        Error::Refused(Refusal::VersionMismatch { .. } | Refusal::EtagMismatch { .. }) => {
            PRECONDITION_FAILED
        }
        Error::Refused(_) | Error::RefusedByMeta(_) | Error::Method(_) | Error::Invalid { .. } => {
            INVALID_TWIN
        }
        Error::Busy { .. } | Error::RateLimited => THROTTLED,
        _ => UNAVAILABLE,
    }
}

/// A patch of the desired properties as JSON, with the version that it leads to.
pub fn render_patch(patch: Object, version: Version) -> Vec<u8> {
    json::render_object(&with_version(patch, version)).into_bytes()
}

/// The desired and reported properties as JSON, with their versions.
pub fn render_twin(twin: Twin) -> Vec<u8> {
    let section =
        |section: Section| Value::Object(with_version(section.properties, section.version));
    let document = Object::from([
        ("desired".to_owned(), section(twin.desired)),
        ("reported".to_owned(), section(twin.reported)),
    ]);
    json::render_object(&document).into_bytes()
}

fn with_version(mut properties: Object, version: Version) -> Object {
    // Versions count writes from 1, so they stay far below the end of i64.
    let version = i64::try_from(version.get()).unwrap_or(i64::MAX);
    properties.insert("$version".to_owned(), Value::Integer(version));
    properties
}
