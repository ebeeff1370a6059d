//! Tasmota. The rows of the type read and write its messages, and this dialect matches replies to commands.
//!
//! A reply has no id. One command can have many, and buttons, timers and other clients cause more. But a reply names its command.

use bytes::Bytes;
use drover_core::document::Value;
use drover_core::ids::LogTime;

use super::dialect::{Dialect, Heard, Outgoing};
use crate::up::Reply;

/// Longer than the name of any command.
const NAME_CHARACTERS_MAX: usize = 64;
/// How the names of some commands begin, and how a key of their replies begins. An empty text fits any key.
const OTHER_KEYS: [(&str, &str); 10] = [
    ("DRIVER", ""),
    ("ENERGY", "ENERGY"),
    ("GPIO", "GPIO"),
    ("JSON", ""),
    ("SENSOR", ""),
    ("SHUTTER", "SHUTTER"),
    ("SO", "SETOPTION"),
    ("STATE", "UPTIME"),
    ("TEMPLATE", "NAME"),
    ("ZB", "ZB"),
];

pub(super) struct Tasmota;

impl Dialect for Tasmota {
    fn hear(&mut self, _: &str, _: &Bytes, _: LogTime) -> Result<Option<Heard>, String> {
        Ok(None)
    }

    /// The name of the command in capitals. For `Status` it is the last level of the first reply's topic.
    fn subject(&self, command: &Outgoing) -> Option<String> {
        let payload = String::from_utf8_lossy(&command.payload);
        let mut words = payload.split([' ', ';', '=']).filter(|word| !word.is_empty());
        let mut name = capitals(command.topic.rsplit('/').next()?);
        // A backlog has no reply of its own.
        if indexed(&name).0 == "BACKLOG" {
            name = words.next().map_or(name, capitals);
        }
        let (stem, index) = indexed(&name);
        if stem != "STATUS" || index == Some(0) {
            return Some(name);
        }
        let part = words.next().and_then(|word| word.parse::<u8>().ok()).filter(|part| *part > 0);
        Some(part.map_or_else(|| stem.to_owned(), |part| format!("{stem}{part}")))
    }

    fn is_about(&self, subject: &str, topic: &str, reply: &Reply) -> bool {
        let level = topic.rsplit('/').next().unwrap_or_default();
        if indexed(level).0 == "STATUS" {
            return level == subject;
        }
        let Value::Object(members) = &reply.value else { return false };
        // An error does not name its command.
        reply.error.is_some() || members.keys().any(|key| names(&capitals(key), subject))
    }
}

fn capitals(name: &str) -> String {
    name.chars().take(NAME_CHARACTERS_MAX).map(|it| it.to_ascii_uppercase()).collect()
}

/// Splits `POWER2` into `POWER` and 2.
fn indexed(name: &str) -> (&str, Option<u32>) {
    let stem = name.trim_end_matches(|it: char| it.is_ascii_digit());
    (stem, name[stem.len()..].parse().ok())
}

/// Whether a key of a reply names a command. A command without an index means the first, and one with 0 means all.
fn names(key: &str, command: &str) -> bool {
    let ((stem, index), (wanted, wanted_index)) = (indexed(key), indexed(command));
    let wanted_index = wanted_index.unwrap_or(1);
    let has_index = wanted_index == 0 || index.is_none_or(|index| index == wanted_index);
    (stem == wanted && has_index)
        || OTHER_KEYS
            .iter()
            .any(|&(name, other)| wanted.starts_with(name) && key.starts_with(other))
}

#[cfg(test)]
mod tests {
    use super::super::values::Json;
    use super::*;

    #[test]
    fn a_command_takes_only_a_reply_that_names_it() {
        for (name, payload, level, key, expected) in [
            ("Status", "0", "STATUS", "Status", true),
            ("Status", "", "STATUS", "Status", true),
            ("Status0", "", "STATUS0", "Status", true),
            ("status", "8", "STATUS8", "StatusSNS", true),
            ("Status", "8", "STATUS1", "StatusPRM", false),
            ("Status", "8", "RESULT", "POWER", false),
            ("Status", "99", "RESULT", "Command", true),
            ("Power", "on", "STATUS11", "StatusSTS", false),
            ("Power", "on", "RESULT", "POWER1", true),
            ("Power1", "on", "RESULT", "POWER", true),
            ("Power2", "on", "RESULT", "POWER1", false),
            ("Power0", "on", "RESULT", "POWER1", true),
            ("PowerOnState", "1", "RESULT", "POWER", false),
            ("Dimmer", "40", "RESULT", "Button1", false),
            ("Dimmer", "40", "DIMMER", "Dimmer", true),
            ("Backlog", "Fade 1; Speed 2", "RESULT", "Fade", true),
            ("Backlog", "", "RESULT", "Backlog", true),
            ("SO19", "0", "RESULT", "SetOption19", true),
            ("State", "", "RESULT", "Uptime", true),
            ("Template", "", "RESULT", "NAME", true),
        ] {
            let command = Outgoing::json(format!("cmnd/d/{name}"), &Json::Null);
            let command = Outgoing { payload: payload.into(), ..command };
            let subject = Tasmota.subject(&command).expect(name);
            let value = Value::Object([(key.to_owned(), Value::Null)].into());
            let reply = Reply { id: None, value, error: (key == "Command").then(String::new) };
            let found = Tasmota.is_about(&subject, &format!("stat/d/{level}"), &reply);
            assert_eq!(found, expected, "{name} {payload}: {key} on {level}");
        }
    }
}
