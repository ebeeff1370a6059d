//! A message as consumers get it (Azure IoT Hub: the message format of the built-in endpoint).

use std::borrow::Cow;

use drover_cluster::consumers::Routed;
use drover_cluster::features::event_hubs::Mark;
use drover_cluster::wire::notifications::source_name;
use drover_core::ids::{DeviceId, LogTime};
use drover_core::message::{Source, StoredMessage};

use crate::codec::Writer;
use crate::codec::message::section;
use crate::{address, content};

/// The system properties that are annotations.
const ANNOTATED: [&str; 7] = [
    "iothub-message-schema",
    "iothub-interface-id",
    "iothub-outputname",
    "dt-dataschema",
    "dt-subject",
    "Diagnostic-Id",
    "Correlation-Context",
];

/// Writes the runtime metrics, which come first: the partition's last message, and when that was so.
pub(super) fn write_metrics(message: &mut Writer<'_>, (offset, at): Mark, now: LogTime) {
    message.described(section::DELIVERY_ANNOTATIONS).map(|map| {
        map.symbol("last_enqueued_sequence_number").long(offset.get().cast_signed());
        map.symbol("last_enqueued_offset").string(&offset.to_string());
        map.symbol("last_enqueued_time_utc").timestamp(at.get());
        map.symbol("runtime_info_retrieval_time_utc").timestamp(now.get());
    });
}

pub(super) fn write(message: &mut Writer<'_>, event: &Routed, hub_name: &str) {
    let StoredMessage { offset, at, ref device, generation, source, .. } = event.stored;
    // A message that this build cannot read still has its place, so that the consumer goes on.
    let content = event.content().unwrap_or_default();
    message.described(section::ANNOTATIONS).map(|map| {
        map.symbol("x-opt-sequence-number").long(offset.get().cast_signed());
        map.symbol("x-opt-offset").string(&offset.to_string());
        map.symbol("x-opt-enqueued-time").timestamp(at.get());
        map.symbol("iothub-enqueuedtime").timestamp(at.get());
        map.symbol("iothub-message-source").string(source_name(source));
        let (device, module) = device.names();
        map.symbol("iothub-connection-device-id").string(device);
        if let Some(module) = module {
            map.symbol("iothub-connection-module-id").string(module);
        }
        if source == Source::Telemetry {
            map.symbol("iothub-connection-auth-generation-id").string(&generation.to_string());
            map.symbol("iothub-connection-auth-method")
                .string(&auth_method(&event.stored.device, event.stored.authentication));
        }
        for name in ANNOTATED {
            if let Some(value) = content.system_property(name) {
                map.symbol(name).string(value);
            }
        }
    });
    content::properties(&content, &address::path(device, "events")).write(message);
    content::write_application(
        message,
        &content,
        (source != Source::Telemetry).then_some(("hubName", hub_name)),
    );
    message.described(section::DATA).binary(&content.body);
}

/// Logins that Azure IoT Hub does not have keep their own names. Any other identity without a key has used a policy's token.
fn auth_method(sender: &DeviceId, kind: &str) -> Cow<'static, str> {
    if matches!(kind, "password" | "token" | "shared") || kind == "none" && sender.is_child() {
        let rest = r#""issuer":"iothub","acceptingIpFilterRule":null"#;
        return format!(r#"{{"scope":"device","type":"{kind}",{rest}}}"#).into();
    }
    let has_certificate = matches!(kind, "selfSigned" | "certificateAuthority");
    Cow::Borrowed(match (sender.is_module(), has_certificate) {
        (false, false) => {
            r#"{"scope":"device","type":"sas","issuer":"iothub","acceptingIpFilterRule":null}"#
        }
        (false, true) => {
            r#"{"scope":"device","type":"x509","issuer":"iothub","acceptingIpFilterRule":null}"#
        }
        (true, false) => {
            r#"{"scope":"module","type":"sas","issuer":"iothub","acceptingIpFilterRule":null}"#
        }
        (true, true) => {
            r#"{"scope":"module","type":"x509","issuer":"iothub","acceptingIpFilterRule":null}"#
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_shared_access_signature_is_labelled_sas() {
        for (sender, kind, label) in [
            ("pump", "sas", "sas"),
            ("pump", "none", "sas"),
            ("pump", "selfSigned", "x509"),
            ("pump", "password", "password"),
            ("pump", "token", "token"),
            ("pump", "shared", "shared"),
            ("hall~lamp", "none", "none"),
        ] {
            let sas =
                r#"{"scope":"device","type":"sas","issuer":"iothub","acceptingIpFilterRule":null}"#;
            let found = auth_method(&sender.parse().expect("a legal id"), kind);
            assert_eq!(found, sas.replace("sas", label));
        }
    }
}
