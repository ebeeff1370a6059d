//! The addresses of links (Azure IoT Hub: AMQP support).
//!
//! An address may be a URL or a path. Its fixed segments may have any case.

use drover_base::credentials::enrollment::Applicant;
use drover_core::ids::DeviceId;
use drover_edge::device;
use percent_encoding::percent_decode_str;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Address {
    Cbs,
    Management,
    /// Where clients with the connection string of a hub ask for its Event Hubs endpoint.
    Discovery,
    Partition {
        group: String,
        partition: String,
    },
    /// A back end sends commands.
    Commands,
    Feedback,
    Uploads,
    /// The ids are those that the address may mean: see [`identity`].
    Device(Vec<DeviceId>, DeviceLink),
    Registration(Applicant),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum DeviceLink {
    /// Telemetry. A module also receives its messages here.
    Events,
    Commands,
    Methods,
    Twin,
}

impl Address {
    pub(crate) fn parse(address: &str) -> Option<Self> {
        let segments = segments(address);
        if let Some((ids, rest)) = identity(&segments) {
            let link = match &*rest.join("/").to_ascii_lowercase() {
                "messages/events" => DeviceLink::Events,
                "messages/devicebound" => DeviceLink::Commands,
                "methods/devicebound" => DeviceLink::Methods,
                "twin" => DeviceLink::Twin,
                _ => return None,
            };
            return Some(Self::Device(ids, link));
        }
        let lower: Vec<String> =
            segments.iter().map(|it| decoded(it).to_ascii_lowercase()).collect();
        let lower: Vec<&str> = lower.iter().map(String::as_str).collect();
        Some(match lower[..] {
            ["$cbs"] => Self::Cbs,
            ["messages", "events", "$management"] => Self::Discovery,
            ["$management"] | [_, "$management"] => Self::Management,
            ["messages", "devicebound"] => Self::Commands,
            ["messages", "servicebound", "feedback"] => Self::Feedback,
            ["messages", "servicebound", "filenotifications"] => Self::Uploads,
            ["messages", "events", "consumergroups", group, "partitions", partition]
            | [_, "consumergroups", group, "partitions", partition] => {
                Self::Partition { group: group.to_owned(), partition: partition.to_owned() }
            }
            [_, "registrations", _] => {
                let id = decoded(segments[2]).parse().ok()?;
                Self::Registration(Applicant { scope: segments[0].to_owned(), id })
            }
            _ => return None,
        })
    }
}

/// The ids that the audience of a token may mean. An audience begins with the host, even without a scheme.
pub(crate) fn audience(name: &str) -> Option<Vec<DeviceId>> {
    let ids = |name: &str| {
        let (_, path) = name.split_once("://").map_or(name, |(_, rest)| rest).split_once('/')?;
        identity(&segments(path)).map(|(ids, _)| ids)
    };
    ids(name).or_else(|| ids(&decoded(name)))
}

/// The path of a device's link, as messages name it in `to`.
pub(crate) fn path(device: &DeviceId, link: &str) -> String {
    format!("/{}/messages/{link}", device::path(device))
}

fn segments(address: &str) -> Vec<&str> {
    let path =
        address.split_once("://").map(|(_, rest)| rest.split_once('/').unwrap_or_default().1);
    path.unwrap_or(address).trim_matches('/').splitn(8, '/').collect()
}

/// The device or module that a path begins with, and the rest of the path.
///
/// Some SDKs escape ids and others do not, and `%` is legal in an id. So there can be two ids, the decoded one first.
fn identity<'a>(segments: &'a [&'a str]) -> Option<(Vec<DeviceId>, &'a [&'a str])> {
    let (device, module, rest) = match segments {
        [first, ..] if !first.eq_ignore_ascii_case("devices") => return None,
        [_, device, modules, module, rest @ ..] if modules.eq_ignore_ascii_case("modules") => {
            (*device, Some(*module), rest)
        }
        [_, device, rest @ ..] => (*device, None, rest),
        _ => return None,
    };
    let id = |read: fn(&str) -> String| {
        let device: DeviceId = read(device).parse().ok()?;
        module
            .map_or(Some(device.clone()), |module| Some(device.module(&read(module).parse().ok()?)))
    };
    let mut ids: Vec<DeviceId> = id(decoded).into_iter().chain(id(str::to_owned)).collect();
    ids.dedup();
    (!ids.is_empty()).then_some((ids, rest))
}

fn decoded(text: &str) -> String {
    percent_decode_str(text).decode_utf8_lossy().into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(ids: &[DeviceId]) -> Vec<(&str, Option<&str>)> {
        ids.iter().map(DeviceId::names).collect()
    }

    #[test]
    fn an_id_may_be_escaped_or_not() {
        let address =
            Address::parse("amqps://hub:5671/Devices/a%23b/modules/m/methods/deviceBound/");
        let Some(Address::Device(ids, DeviceLink::Methods)) = address else {
            panic!("{address:?}")
        };
        assert_eq!(names(&ids), [("a#b", Some("m")), ("a%23b", Some("m"))]);
        for name in
            ["hub.example/devices/Pump", "hub.example%2Fdevices%2FPump", "sb://hub/devices/Pump"]
        {
            assert_eq!(audience(name).as_deref().map(names), Some(vec![("Pump", None)]));
        }
        assert_eq!(audience("sb://hub/hub/$management"), None);
    }

    #[test]
    fn an_escaped_slash_cannot_turn_a_device_into_a_module() {
        let address = Address::parse("/devices/a%2Fm/twin");
        let Some(Address::Device(ids, _)) = address else { panic!("{address:?}") };
        assert_eq!(names(&ids), [("a%2Fm", None)]);
    }

    #[test]
    fn a_partition_has_any_entity_or_the_path_of_the_hub() {
        let partition =
            Address::Partition { group: "$default".to_owned(), partition: "3".to_owned() };
        for address in [
            "amqps://h/any/ConsumerGroups/$Default/Partitions/3",
            "/messages/events/consumergroups/%24Default/partitions/3",
        ] {
            assert_eq!(Address::parse(address).as_ref(), Some(&partition));
        }
        assert_eq!(Address::parse("hub/Partitions/3"), None);
    }
}
