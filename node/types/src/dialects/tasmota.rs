//! Tasmota. The rows of the type read and write its messages, and this dialect matches replies to commands.
//!
//! A reply has no id. One command can have many, and buttons, timers and other clients cause more. But a reply names its command.

use bytes::Bytes;
use drover_core::document::Value;
use drover_core::ids::LogTime;
use drover_core::mailbox::Handover;

use super::dialect::{Dialect, Heard, Outgoing};
use crate::up::Reply;

/// Longer than the name of any command.
const NAME_CHARACTERS_MAX: usize = 64;
/// How the names of some commands begin, and how a key of their replies begins. An empty text fits any key.
const OTHER_KEYS: [(&str, &str); 9] = [
    ("DRIVER", ""),
    ("GPIO", "GPIO"),
    ("JSON", ""),
    ("SENSOR", ""),
    ("SHUTTER", "SHUTTER"),
    ("SO", "SETOPTION"),
    ("STATE", "UPTIME"),
    ("TEMPLATE", "NAME"),
    ("ZB", "ZB"),
];
/// How the texts of errors begin. `1 to restart` answers a wrong argument.
const FAILURES: [&str; 12] = [
    "1 or >",
    "1 to ",
    "Busy",
    "Connect failed",
    "Error",
    "Failed",
    "Invalid ",
    "No Bits",
    "No Protocol",
    "No buffer",
    "Protocol not",
    "Wrong ",
];
/// These commands answer with a text of the user, which may look like an error.
const ECHOES: [&str; 6] = ["DEVICENAME", "DISPLAYTEXT", "FRIENDLYNAME", "MEM", "VAR", "WEBBUTTON"];

pub(super) struct Tasmota;

impl Dialect for Tasmota {
    fn hear(&mut self, _: &str, _: &Bytes, _: LogTime) -> Result<Option<Heard>, String> {
        Ok(None)
    }

    /// Many commands restart the device or toggle something. Only those that are known to be idempotent are repeated.
    fn handover(&self, command: &Outgoing) -> Handover {
        let name = capitals(command.topic.rsplit('/').next().unwrap_or_default());
        let value = capitals(&String::from_utf8_lossy(command.payload.trim_ascii()));
        let is_idempotent = match indexed(&name).0 {
            "POWER" => ["", "0", "1", "OFF", "ON"].contains(&value.as_str()),
            "CT" | "DIMMER" | "SHUTTERPOSITION" | "STATE" | "STATUS" => {
                value.bytes().all(|it| it.is_ascii_digit())
            }
            _ => false,
        };
        if is_idempotent { Handover::Repeatable } else { Handover::Once }
    }

    /// A forced restart ends the connection first.
    fn is_silent(&self, command: &Outgoing) -> bool {
        let name = capitals(command.topic.rsplit('/').next().unwrap_or_default());
        let is_forced = matches!(command.payload.trim_ascii(), b"99" | b"-1" | b"-2" | b"-3");
        indexed(&name).0 == "PUBLISH" || (name == "RESTART" && is_forced)
    }

    fn failure(&self, reply: &Reply) -> Option<String> {
        let Value::Object(members) = &reply.value else { return None };
        let (key, value) = members.first_key_value().filter(|_| members.len() == 1)?;
        let (name, text) = (capitals(key), value.as_text()?);
        let is_error = FAILURES.iter().any(|start| text.starts_with(*start));
        (is_error && !ECHOES.contains(&indexed(&name).0)).then(|| format!("{key}: {text}"))
    }

    /// The name of the command in capitals. For `Status` it is the last level of the first reply's topic.
    ///
    /// For `Power`, a space and the opposite state follow. A locked relay or a button sends that state, which confirms nothing.
    fn subject(&self, command: &Outgoing) -> Option<String> {
        let payload = String::from_utf8_lossy(&command.payload);
        let mut words = payload.split([' ', ';', '=']).filter(|word| !word.is_empty());
        let mut name = capitals(command.topic.rsplit('/').next()?);
        // A backlog has no reply of its own.
        if indexed(&name).0 == "BACKLOG" {
            name = words.next().map_or(name, capitals);
        }
        let (stem, index) = indexed(&name);
        if stem == "POWER" {
            return Some(match words.next().map(capitals).as_deref() {
                Some("1" | "ON" | "TRUE") => format!("{name} OFF"),
                Some("0" | "OFF" | "FALSE") => format!("{name} ON"),
                _ => name,
            });
        }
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
        let (name, opposite) =
            subject.split_once(' ').map_or((subject, None), |it| (it.0, Some(it.1)));
        if reply.error.is_some() {
            // Older versions do not name the command of an error.
            let input = members.get("Input").and_then(Value::as_text);
            let failed = input.and_then(|input| input.split_whitespace().next());
            return failed.is_none_or(|failed| names(&capitals(failed), name));
        }
        members.iter().any(|(key, value)| {
            names(&capitals(key), name) && (opposite.is_none() || value.as_text() != opposite)
        })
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
    // `PowerSet` answers with `PowerSetCal`.
    let is_calibration = wanted.ends_with("SET") && stem.strip_suffix("CAL") == Some(wanted);
    (stem == wanted && has_index)
        || is_calibration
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
            ("VoltageSet", "230", "RESULT", "VoltageSetCal", true),
            ("Power", "on", "RESULT", "PowerCal", false),
            ("EnergyToday", "0", "RESULT", "EnergyToday", true),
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

    #[test]
    fn neither_the_opposite_state_nor_the_error_of_another_command_is_an_answer() {
        let subject = Tasmota.subject(&Outgoing::json("cmnd/d/Power2", &Json::from(1))).unwrap();
        for (key, text, expected) in [
            ("POWER2", "ON", true),
            ("POWER2", "OFF", false),
            ("Input", "POWER2 1", true),
            ("Input", "DIMER 40", false),
        ] {
            let value = Value::Object([(key.to_owned(), Value::Text(text.to_owned()))].into());
            let reply = Reply { id: None, value, error: (key == "Input").then(String::new) };
            assert_eq!(Tasmota.is_about(&subject, "stat/d/RESULT", &reply), expected, "{text}");
        }
    }

    #[test]
    fn an_error_under_the_name_of_a_command_is_a_failure() {
        for (key, text, expected) in [
            ("WifiTest", "Error", true),
            ("IRSend", "Invalid JSON", true),
            ("IRSend", "Done", false),
            ("Restart", "1 to restart", true),
            ("Restart", "Restarting", false),
            ("Var1", "Error", false),
        ] {
            let value = Value::Object([(key.to_owned(), Value::Text(text.to_owned()))].into());
            let failure = Tasmota.failure(&Reply { id: None, value, error: None });
            assert_eq!(failure.is_some(), expected, "{key}: {text}");
        }
    }

    #[test]
    fn only_idempotent_commands_are_repeated() {
        for (name, payload, expected) in [
            ("Power2", "on", Handover::Repeatable),
            ("Dimmer", "40", Handover::Repeatable),
            ("Power", "2", Handover::Once),
            ("Dimmer", "+", Handover::Once),
            ("Restart", "1", Handover::Once),
            ("Backlog", "Power on; Restart 99", Handover::Once),
        ] {
            let command = Outgoing::json(format!("cmnd/d/{name}"), &Json::Null);
            let command = Outgoing { payload: payload.into(), ..command };
            assert_eq!(Tasmota.handover(&command), expected, "{name} {payload}");
        }
    }

    #[test]
    fn a_publication_and_a_forced_restart_need_no_reply() {
        let is_silent = |name: &str, value: i32| {
            Tasmota.is_silent(&Outgoing::json(format!("cmnd/d/{name}"), &Json::from(value)))
        };
        assert!(is_silent("publish2", 1) && is_silent("Restart", 99));
        assert!(!is_silent("Restart", 1) && !is_silent("Dimmer", 99));
    }
}
