//! Checks the properties of a command, and encodes it with its body. Translates between message ids and command ids.

use std::borrow::Cow;

use bytes::Bytes;
use drover_cluster::wire::Invalid;
use drover_cluster::wire::message::{Content, Property};
use drover_core::change::Message;
use drover_core::ids::CommandId;
use drover_core::mailbox::Ack;
use percent_encoding::{percent_decode_str, percent_encode_byte};

use crate::properties::PROPERTIES_MAX;

/// The properties become part of an MQTT topic, which has at most 65,535 bytes.
const ESCAPED_BYTES_MAX: usize = 60_000;

/// System properties with an empty value are left out.
pub fn message(
    system: impl IntoIterator<Item = (&'static str, String)>,
    application: Vec<Property>,
    body: Bytes,
) -> Result<Message, Invalid> {
    let system = system.into_iter().filter(|(_, value)| !value.is_empty());
    let system: Vec<Property> =
        system.map(|(name, value)| (name.to_owned(), Some(value))).collect();
    if application.iter().any(|(key, _)| key.is_empty()) {
        return Err(Invalid::new("application_properties", "a key is empty"));
    }
    if application.len() > PROPERTIES_MAX {
        return Err(Invalid::new(
            "application_properties",
            format!("use at most {PROPERTIES_MAX}"),
        ));
    }
    // Escaping can triple each byte.
    let escaped =
        |(key, value): &Property| 3 * (key.len() + value.as_ref().map_or(0, String::len)) + 2;
    let bytes: usize = system.iter().chain(&application).map(escaped).sum();
    if bytes > ESCAPED_BYTES_MAX {
        let problem = format!("they take {bytes} bytes when escaped: at most {ESCAPED_BYTES_MAX}");
        return Err(Invalid::new("application_properties", problem));
    }
    Ok(Content { body, system, application }.encode())
}

/// Parses the property `iothub-ack`.
pub fn ack(text: Option<&str>) -> Result<Ack, Invalid> {
    match text.map(str::to_ascii_lowercase).as_deref() {
        None | Some("none") => Ok(Ack::None),
        Some("positive") => Ok(Ack::Positive),
        Some("negative") => Ok(Ack::Negative),
        Some("full") => Ok(Ack::Full),
        Some(_) => Err(Invalid::new("iothub-ack", "use none, positive, negative or full")),
    }
}

/// Stands between the message id and the random number in a command id of [`unique_id`].
const MARK: &str = "$$";

/// A command id for a message id that cannot be one itself. Azure IoT Hub takes any text, and the same one many times. `None`: it
/// is too long.
pub fn unique_id(message_id: &str, random: u32) -> Option<CommandId> {
    let mut id = String::new();
    for byte in message_id.bytes() {
        if byte.is_ascii_alphanumeric() || b"-:._".contains(&byte) {
            id.push(byte.into());
        } else {
            id.push_str(percent_encode_byte(byte));
        }
    }
    format!("{id}{MARK}{random:08x}").parse().ok()
}

/// The message id that devices and feedback show for a command.
pub fn message_id(command: &CommandId) -> Cow<'_, str> {
    let is_random = |end: &str| end.len() == 8 && end.bytes().all(|byte| byte.is_ascii_hexdigit());
    match command.as_str().rsplit_once(MARK) {
        Some((escaped, end)) if is_random(end) => percent_decode_str(escaped).decode_utf8_lossy(),
        _ => command.as_str().into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_message_id_comes_back_from_its_command_id() {
        for text in ["My Message ID", "plain", "100% ä/b", "a$$00000001"] {
            let (one, two) =
                (unique_id(text, 1).expect("short"), unique_id(text, 2).expect("short"));
            assert_ne!(one, two);
            assert_eq!(message_id(&one), text);
        }
        assert_eq!(message_id(&"50%25$$off".parse().expect("an id")), "50%25$$off");
        assert_eq!(unique_id(&"x".repeat(119), 0), None);
    }
}
