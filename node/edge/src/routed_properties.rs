//! What the hub knows of a message besides its body, under the names that Azure IoT Hub gives it for receivers.

use std::collections::BTreeMap;

use drover_cluster::consumers::Routed;
use drover_cluster::wire::message::Content;
use drover_cluster::wire::notifications::source_name;
use drover_cluster::wire::publication::is_payload;
use drover_core::documents::iso_time;
use drover_core::message::StoredMessage;
use drover_core::readings::computed;

/// Names the shard and the offset. Receivers drop duplicates by it.
const ID: &str = "drover-id";

/// The system properties. One without a value has none here either.
pub fn system(stored: &StoredMessage, content: &Content) -> BTreeMap<String, Option<String>> {
    let (device, module) = stored.device.names();
    let own = [
        ("iothub-connection-device-id", Some(device.to_owned())),
        ("iothub-connection-module-id", module.map(str::to_owned)),
        ("iothub-connection-auth-method", Some(stored.authentication.to_owned())),
        ("iothub-connection-auth-generation-id", Some(stored.generation.to_string())),
        ("iothub-enqueuedtime", Some(iso_time(stored.at))),
        ("iothub-message-source", Some(source_name(stored.source).to_owned())),
    ];
    let own = own.into_iter().filter(|(_, value)| value.is_some());
    let own = own.map(|(name, value)| (name.to_owned(), value));
    // A receiver gets either the decoded body or the payload.
    let said = content.system.iter().filter(|(name, _)| !is_payload(name));
    let said = said.map(|(name, value)| {
        (format!("iothub-{}", name.strip_prefix("iothub-").unwrap_or(name)), value.clone())
    });
    said.chain(own).collect()
}

/// All properties, for protocols that have one list of them. Application properties with reserved names are left out.
pub fn all(message: &Routed, content: &Content) -> BTreeMap<String, String> {
    let application = content.application.iter().filter(|(name, _)| !is_reserved(name)).cloned();
    let all = application.chain(system(&message.stored, content));
    // The results of formulas can be longer than a header or an MQTT property. So can the marks of very many repeats.
    let all = all.filter(|(name, _)| name.strip_prefix("iothub-") != Some(computed::PROPERTY));
    let all = all.map(|(name, value)| (name, value.unwrap_or_default()));
    let all = all.filter(|(name, value)| {
        !name.starts_with("iothub-drover-") || u16::try_from(value.len()).is_ok()
    });
    all.chain([(ID.to_owned(), message.id())]).collect()
}

/// Whether only the hub may set this property, even where it has no value for it. Some receivers ignore case and spaces.
fn is_reserved(name: &str) -> bool {
    let name = name.trim().to_ascii_lowercase();
    name.starts_with("iothub-connection-")
        || ["iothub-enqueuedtime", "iothub-message-source", ID].contains(&name.as_str())
}

#[cfg(test)]
mod tests {
    use drover_core::ids::{DeviceId, GenerationId, LogTime, Offset, ShardCount, ShardId};
    use drover_core::message::Source;

    use super::*;
    use crate::properties::Properties;

    fn routed(bag: &str) -> BTreeMap<String, String> {
        let device: DeviceId = "pump".parse().expect("a legal id");
        let routed = Routed::from(StoredMessage {
            shard: ShardId::of(&device, ShardCount::new(1).expect("legal")),
            offset: Offset::new(7),
            at: LogTime::new(1_000),
            device,
            generation: GenerationId::new(3),
            epoch: None,
            authentication: "sas",
            source: Source::Telemetry,
            message: Properties::parse(bag).and_then(|it| it.with_body(b"")).expect("valid"),
        });
        all(&routed, &routed.content().expect("valid"))
    }

    #[test]
    fn the_time_of_a_measurement_keeps_its_name() {
        let time = "2027-01-05T14:00:00Z";
        assert_eq!(routed(&format!("$.ctime={time}"))["iothub-creation-time-utc"], time);
    }

    #[test]
    fn a_device_forges_no_property_of_the_hub() {
        let forged = routed(
            "a=b&iothub-connection-module-id=ai&IoTHub-Connection-Device-Id=fan&Drover-ID=1",
        );
        assert_eq!(forged, routed("a=b"));
        assert_eq!(forged["a"], "b");
    }
}
