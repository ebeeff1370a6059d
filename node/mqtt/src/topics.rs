//! Azure IoT Hub's topics as typed requests: where a device may publish and subscribe (Azure IoT Hub: MQTT support).
//!
//! A topic must contain the authenticated id of the connection. It is compared by whole segments and byte for byte: ids
//! are not escaped in topics, and may contain `%`, `?` and `$`. A publish to any other topic closes the connection
//! (P5). A filter selects a channel of this connection; filters are never matched against topics.

use drover_core::device::Channel;
use drover_core::ids::{CallId, DeviceId, Version};
use drover_core::method::MethodName;
use drover_core::mutants::{Mutation, is_planted};

/// The longest request id that is returned in responses. SDKs use UUIDs and small integers.
const REQUEST_ID_BYTES_MAX: usize = 1024;

/// The meaning of a publish.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Publication<'a> {
    Telemetry {
        bag: &'a str,
    },
    ReadTwin {
        request_id: &'a str,
    },
    PatchReported {
        request_id: &'a str,
        expected: Option<Version>,
    },
    /// `call` is `None` if the request id is not one of the hub's.
    MethodResponse {
        status: i32,
        call: Option<CallId>,
    },
}

/// The meaning of a topic; `None` if this device may not publish to it.
pub fn publication<'a>(topic: &'a str, device: &DeviceId) -> Option<Publication<'a>> {
    match topic.strip_prefix("$iothub/") {
        Some(rest) => own_channel(rest),
        None => telemetry(topic, device),
    }
}

fn telemetry<'a>(topic: &'a str, device: &DeviceId) -> Option<Publication<'a>> {
    let rest = below_own(topic, device)?.strip_prefix("/messages/events")?;
    match rest.strip_prefix('/') {
        Some(bag) => Some(Publication::Telemetry { bag }),
        None => rest.is_empty().then_some(Publication::Telemetry { bag: "" }),
    }
}

/// The part of a topic after the path of a device or module. A module may not use its device's path.
fn below_own<'a>(topic: &'a str, device: &DeviceId) -> Option<&'a str> {
    let (device, module) = device.names();
    let rest = topic.strip_prefix("devices/")?.strip_prefix(device)?;
    if is_planted(Mutation::AccessByPrefix) {
        return rest.find('/').map(|end| &rest[end..]);
    }
    match module {
        None => Some(rest),
        Some(module) => rest.strip_prefix("/modules/")?.strip_prefix(module),
    }
}

fn own_channel(rest: &str) -> Option<Publication<'_>> {
    if let Some(query) = rest.strip_prefix("twin/GET/?") {
        let (request_id, _) = parse_query(query)?;
        return Some(Publication::ReadTwin { request_id });
    }
    if let Some(query) = rest.strip_prefix("twin/PATCH/properties/reported/?") {
        let (request_id, expected) = parse_query(query)?;
        return Some(Publication::PatchReported { request_id, expected });
    }
    let (status, query) = rest.strip_prefix("methods/res/")?.split_once("/?")?;
    let status = status.parse().ok()?;
    let (request_id, _) = parse_query(query)?;
    Some(Publication::MethodResponse { status, call: call_id(request_id) })
}

/// Reads `$rid`, which is required, and `$version`. Other items are ignored.
fn parse_query(query: &str) -> Option<(&str, Option<Version>)> {
    let (mut request_id, mut version) = (None, None);
    for item in query.split('&') {
        match item.split_once('=') {
            Some(("$rid", text)) => request_id = Some(text),
            Some(("$version", text)) => version = Some(Version::new(text.parse().ok()?)),
            _ => {}
        }
    }
    let request_id = request_id.filter(|id| id.len() <= REQUEST_ID_BYTES_MAX)?;
    Some((request_id, version))
}

/// The call that a request id belongs to; `None` if the id was not made by [`method_call`].
fn call_id(request_id: &str) -> Option<CallId> {
    let id = u64::from_str_radix(request_id, 16).ok()?;
    (format!("{id:x}") == request_id).then_some(CallId::new(id))
}

/// The channel that a filter subscribes to; `None` for a filter that is refused.
pub fn channel(filter: &str, device: &DeviceId) -> Option<Channel> {
    match filter {
        "$iothub/twin/res/#" => Some(Channel::TwinResponses),
        "$iothub/twin/PATCH/properties/desired/#" => Some(Channel::DesiredPatches),
        "$iothub/methods/POST/#" => Some(Channel::Methods),
        // The SDK for embedded C subscribes to this. It selects only the commands of this connection.
        "devices/+/messages/devicebound/#" => Some(Channel::Commands),
        _ => match below_own(filter, device)? {
            "/messages/devicebound/#" => Some(Channel::Commands),
            // The SDKs for C and C# subscribe to this for both commands and inputs. A hub has no inputs to send.
            "/#" if device.is_module() => Some(Channel::Commands),
            "/inputs/#" if device.is_module() => Some(Channel::Inputs),
            _ => None,
        },
    }
}

/// The topic of the answer to a twin request. SDKs need a status of three digits, and `$rid` first.
pub fn twin_response(status: u16, request_id: &str, version: Option<Version>) -> String {
    match version {
        None => format!("$iothub/twin/res/{status:03}/?$rid={request_id}"),
        Some(version) => {
            format!("$iothub/twin/res/{status:03}/?$rid={request_id}&$version={version}")
        }
    }
}

/// The topic of a method call. SDKs parse everything after `POST/`, so only `$rid` follows the name.
pub fn method_call(name: &MethodName, call: CallId) -> String {
    format!("$iothub/methods/POST/{name}/?$rid={:x}", call.get())
}

/// The topic of a desired patch.
pub fn desired_patch(version: Version) -> String {
    format!("$iothub/twin/PATCH/properties/desired/?$version={version}")
}

/// The filter for all answers to a device that registers by itself.
pub const RESPONSES: &str = "$dps/registrations/res/#";

/// The publishes of a device that registers by itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Provisioning<'a> {
    Register { request_id: &'a str },
    Operation { request_id: &'a str, operation: &'a str },
}

/// The meaning of a topic; `None` if a device that registers may not publish to it.
pub fn provisioning(topic: &str) -> Option<Provisioning<'_>> {
    let rest = topic.strip_prefix("$dps/registrations/")?;
    if let Some(query) = rest.strip_prefix("PUT/iotdps-register/?") {
        let (request_id, _) = parse_query(query)?;
        return Some(Provisioning::Register { request_id });
    }
    let query = rest.strip_prefix("GET/iotdps-get-operationstatus/?")?;
    let (request_id, _) = parse_query(query)?;
    let operation = query.split('&').find_map(|item| item.strip_prefix("operationId="))?;
    Some(Provisioning::Operation { request_id, operation })
}

/// The topic of an answer to a device that registers. The Python SDK splits it at dollar signs and expects two of them.
pub fn provisioning_response(status: u16, request_id: &str, retry_after_s: Option<u32>) -> String {
    let retry_after = retry_after_s.map(|seconds| format!("&retry-after={seconds}"));
    let retry_after = retry_after.unwrap_or_default();
    format!("$dps/registrations/res/{status}/?$rid={request_id}{retry_after}")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(text: &str) -> DeviceId {
        text.parse().expect("a legal id")
    }

    #[test]
    fn a_device_publishes_to_these_topics() {
        use Publication::{MethodResponse, PatchReported, ReadTwin, Telemetry};
        let cases = [
            ("devices/d1/messages/events/", Telemetry { bag: "" }),
            ("devices/d1/messages/events", Telemetry { bag: "" }),
            ("devices/d1/messages/events/a=b&c", Telemetry { bag: "a=b&c" }),
            ("$iothub/twin/GET/?$rid=7", ReadTwin { request_id: "7" }),
            ("$iothub/twin/GET/?$rid=", ReadTwin { request_id: "" }),
            (
                "$iothub/twin/PATCH/properties/reported/?$rid=a%20b",
                PatchReported { request_id: "a%20b", expected: None },
            ),
            (
                "$iothub/twin/PATCH/properties/reported/?$rid=x&$version=12",
                PatchReported { request_id: "x", expected: Some(Version::new(12)) },
            ),
            (
                "$iothub/methods/res/200/?$rid=1a",
                MethodResponse { status: 200, call: Some(CallId::new(26)) },
            ),
            (
                "$iothub/methods/res/-1/?$rid=0",
                MethodResponse { status: -1, call: Some(CallId::new(0)) },
            ),
            // The hub makes no request id with a leading zero, so this answers no call.
            ("$iothub/methods/res/0/?$rid=01", MethodResponse { status: 0, call: None }),
            ("$iothub/methods/res/0/?$rid=+1", MethodResponse { status: 0, call: None }),
            ("$iothub/methods/res/0/?$rid=A", MethodResponse { status: 0, call: None }),
        ];
        for (topic, expected) in cases {
            assert_eq!(publication(topic, &id("d1")), Some(expected), "{topic}");
        }
    }

    #[test]
    fn a_device_publishes_to_nothing_else() {
        let long = format!("$iothub/twin/GET/?$rid={}", "r".repeat(REQUEST_ID_BYTES_MAX + 1));
        let cases = [
            "devices/d2/messages/events/",
            "devices/d/messages/events/",
            "devices/d11/messages/events/",
            "devices/D1/messages/events/",
            "Devices/d1/messages/events/",
            "devices/d1/messages/eventsx",
            "devices/d1/messages/events%2F",
            "devices/d1%2Fmessages/events/",
            "devices//d1/messages/events/",
            "devices/d1//messages/events/",
            "/devices/d1/messages/events/",
            "devices/d1/messages/devicebound/",
            "devices/d1/modules/m/messages/events/",
            "é",
            "$SYS/broker",
            "$drover/bus",
            "$iothub/twin/GET/",
            "$iothub/twin/GET/?rid=1",
            "$iothub/twin/res/200/?$rid=1",
            "$iothub/twin/PATCH/properties/desired/?$rid=1",
            "$iothub/twin/PATCH/properties/reported/?$rid=1&$version=x",
            "$iothub/methods/POST/reboot/?$rid=1",
            "$iothub/methods/res/ok/?$rid=1",
            "$iothub/methods/res/2147483648/?$rid=1",
            "$iothub/methods/res/200/",
            long.as_str(),
        ];
        for topic in cases {
            assert_eq!(publication(topic, &id("d1")), None, "{topic}");
        }
    }

    #[test]
    fn ids_are_compared_as_they_are() {
        for name in ["a%2Fb", "$x", "a?b", "a/b".trim_end_matches("/b"), "(=;')"] {
            let topic = format!("devices/{name}/messages/events/");
            assert!(publication(&topic, &id(name)).is_some(), "{name}");
        }
        assert_eq!(publication("devices/a/b/messages/events/", &id("a%2Fb")), None);
        assert_eq!(publication("devices/a%62/messages/events/", &id("ab")), None);
    }

    #[test]
    fn a_device_subscribes_to_its_own_channels_alone() {
        let cases = [
            ("devices/d1/messages/devicebound/#", Some(Channel::Commands)),
            ("$iothub/twin/res/#", Some(Channel::TwinResponses)),
            ("$iothub/twin/PATCH/properties/desired/#", Some(Channel::DesiredPatches)),
            ("$iothub/methods/POST/#", Some(Channel::Methods)),
            ("devices/d2/messages/devicebound/#", None),
            ("devices/+/messages/devicebound/#", Some(Channel::Commands)),
            ("devices/d1/messages/devicebound/+", None),
            ("devices/d1/#", None),
            ("#", None),
            ("+/#", None),
            ("$share/g/devices/d1/messages/devicebound/#", None),
            ("$queue/devices/d1/messages/devicebound/#", None),
            ("$SYS/#", None),
            ("$iothub/#", None),
        ];
        for (filter, expected) in cases {
            assert_eq!(channel(filter, &id("d1")), expected, "{filter}");
        }
    }

    #[test]
    fn a_module_and_its_device_keep_to_their_own_topics() {
        let module = id("d1").module(&"m".parse().expect("a legal id"));
        let bag = |bag| Some(Publication::Telemetry { bag });
        assert_eq!(publication("devices/d1/modules/m/messages/events/a=b", &module), bag("a=b"));
        assert_eq!(publication("devices/d1/modules/m/messages/events", &module), bag(""));
        for other in [
            "devices/d1/messages/events/",
            "devices/d1/modules/n/messages/events/",
            "devices/d1/modules/mm/messages/events/",
            "devices/d2/modules/m/messages/events/",
            "devices/d1/m/messages/events/",
            "devices/d1/modules/m/inputs/in",
        ] {
            assert_eq!(publication(other, &module), None, "{other}");
        }
        let cases = [
            ("devices/d1/modules/m/#", Some(Channel::Commands)),
            ("devices/d1/modules/m/messages/devicebound/#", Some(Channel::Commands)),
            ("devices/d1/modules/m/inputs/#", Some(Channel::Inputs)),
            ("$iothub/methods/POST/#", Some(Channel::Methods)),
            ("devices/d1/messages/devicebound/#", None),
            ("devices/d1/modules/#", None),
            ("devices/d1/modules/n/#", None),
            ("devices/d1/#", None),
        ];
        for (filter, expected) in cases {
            assert_eq!(channel(filter, &module), expected, "{filter}");
            let of_device = expected.filter(|channel| *channel == Channel::Methods);
            let own = filter == "devices/d1/messages/devicebound/#";
            assert_eq!(
                channel(filter, &id("d1")).is_some(),
                of_device.is_some() || own,
                "{filter}"
            );
        }
    }

    #[test]
    fn answers_carry_three_digits_and_the_request_id_first() {
        assert_eq!(twin_response(200, "a%20b", None), "$iothub/twin/res/200/?$rid=a%20b");
        assert_eq!(
            twin_response(204, "1", Some(Version::new(5))),
            "$iothub/twin/res/204/?$rid=1&$version=5"
        );
    }

    #[test]
    fn a_device_that_registers_asks_two_things() {
        use Provisioning::{Operation, Register};
        let put = "$dps/registrations/PUT/iotdps-register/?$rid=a1";
        assert_eq!(provisioning(put), Some(Register { request_id: "a1" }));
        let get = "$dps/registrations/GET/iotdps-get-operationstatus/?$rid=2&operationId=4.ab";
        assert_eq!(provisioning(get), Some(Operation { request_id: "2", operation: "4.ab" }));
        for other in [
            "$dps/registrations/PUT/iotdps-register/",
            "$dps/registrations/GET/iotdps-get-operationstatus/?$rid=2",
            "$dps/registrations/DELETE/iotdps-register/?$rid=1",
            "devices/d/messages/events/",
        ] {
            assert_eq!(provisioning(other), None, "{other}");
        }
        let answer = provisioning_response(503, "a1", Some(5));
        assert_eq!(answer, "$dps/registrations/res/503/?$rid=a1&retry-after=5");
        assert_eq!(provisioning_response(200, "a1", None).matches('$').count(), 2);
    }
}
