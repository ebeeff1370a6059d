//! P1 at the Event Hubs endpoint: a consumer that continues by offset, at any node, gets each message of its partition once, in
//! order and unchanged.
//!
//! The check compares with the stream, and [`super::p1_telemetry`] shows that the stream has every acknowledged message. Devices
//! that use AMQP are judged by the checks of the other devices. They are only counted here.

use std::collections::BTreeMap;
use std::fmt;

use serde::Serialize;
use xxhash_rust::xxh3::xxh3_64;

use super::Violation;

const MISSED: &str = "I-1 a consumer misses nothing";
const IN_ORDER: &str = "I-5 a consumer reads once and in order";
const UNCHANGED: &str = "I-2 a consumer reads what is stored";
const CONTINUES: &str = "I-2 a consumer's offset stays valid";

/// A message in a stream, or as a consumer got it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Event {
    pub offset: u64,
    digest: u64,
}

impl Event {
    pub fn new<'a>(
        offset: u64,
        device: &str,
        enqueued_ms: u64,
        properties: impl Iterator<Item = (&'a str, Option<&'a str>)>,
        body: &[u8],
    ) -> Self {
        let properties: BTreeMap<_, _> = properties.collect();
        let content = format!("{device} {enqueued_ms} {properties:?} {}", xxh3_64(body));
        Self { offset, digest: xxh3_64(content.as_bytes()) }
    }
}

/// What the consumer of one partition saw.
#[derive(Debug, Clone, Default)]
pub struct Consumed {
    pub events: Vec<Event>,
    /// Connections that continued after an offset and got a message.
    pub resumed: u64,
    /// Offsets that the hub had delivered, and later refused as out of range.
    pub refused: Vec<u64>,
}

/// What AMQP clients did, and what the check found.
#[derive(Debug, Clone, Default, Serialize)]
pub struct Amqp {
    /// Acknowledged messages of devices that have their own connection.
    pub acknowledged_alone: u64,
    /// The same for devices that share a connection.
    pub acknowledged_shared: u64,
    /// Completions of commands that the hub has confirmed.
    pub confirmed: u64,
    pub consumed: u64,
    pub resumed: u64,
    pub violations: Vec<Violation>,
}

impl Amqp {
    /// Events that must have happened for a run to prove anything about AMQP.
    pub fn needed(&self) -> [(&'static str, u64); 5] {
        [
            ("message was acknowledged over AMQP", self.acknowledged_alone),
            ("message was acknowledged on a shared connection", self.acknowledged_shared),
            ("completion was confirmed over AMQP", self.confirmed),
            ("message was read at the Event Hubs endpoint", self.consumed),
            ("consumer continued by offset", self.resumed),
        ]
    }
}

impl fmt::Display for Amqp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { acknowledged_shared, confirmed, consumed, resumed, .. } = self;
        write!(
            f,
            "amqp       {} messages acknowledged ({acknowledged_shared} on shared connections), {confirmed} completions \
             confirmed; consumers read {consumed} messages and continued {resumed} times",
            self.acknowledged_alone + acknowledged_shared
        )
    }
}

/// Compares what the consumer of a partition got with the telemetry in its stream, and adds the result to `found`.
pub fn check(shard: u32, stored: &[Event], consumed: &Consumed, found: &mut Amqp) {
    found.consumed += consumed.events.len() as u64;
    found.resumed += consumed.resumed;
    let mut violate = |invariant, offset: u64, seen: &str| {
        let subject = format!("partition {shard} offset {offset}");
        found.violations.push(Violation::new(invariant, subject, seen));
    };
    let mut unread: BTreeMap<u64, &Event> =
        stored.iter().map(|event| (event.offset, event)).collect();
    let mut newest = None;
    for event in &consumed.events {
        let original = unread.remove(&event.offset);
        if newest >= Some(event.offset) {
            violate(IN_ORDER, event.offset, "it came again, or behind a later one");
        } else if original != Some(event) {
            violate(UNCHANGED, event.offset, "the stream has something else there");
        }
        newest = newest.max(Some(event.offset));
    }
    if let Some((first, _)) = unread.first_key_value() {
        violate(MISSED, *first, &format!("it is the first of {} that never came", unread.len()));
    }
    if let Some(offset) = consumed.refused.first() {
        violate(CONTINUES, *offset, "the hub delivered it, and then called it out of range");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn event(offset: u64) -> Event {
        Event::new(offset, "pump", 7, [("c", Some("1"))].into_iter(), b"body")
    }

    fn broken(events: &[Event], refused: &[u64]) -> Vec<&'static str> {
        let consumed = Consumed { events: events.to_vec(), resumed: 0, refused: refused.to_vec() };
        let mut found = Amqp::default();
        check(0, &[0, 2, 5].map(event), &consumed, &mut found);
        found.violations.iter().map(|violation| violation.invariant).collect()
    }

    #[test]
    fn a_message_that_is_missed_repeated_overtaken_or_made_up_is_found() {
        assert_eq!(broken(&[0, 2, 5].map(event), &[]), [""; 0], "offsets may have gaps");
        for rest in [[2, 5], [0, 5], [0, 2]] {
            assert_eq!(broken(&rest.map(event), &[]), [MISSED]);
        }
        assert_eq!(broken(&[0, 2, 2, 5].map(event), &[]), [IN_ORDER]);
        assert_eq!(broken(&[0, 5, 2].map(event), &[]), [IN_ORDER]);
        assert_eq!(broken(&[0, 1, 2, 5].map(event), &[]), [UNCHANGED]);
        assert_eq!(broken(&[0, 2, 5].map(event), &[2]), [CONTINUES]);
    }

    #[test]
    fn a_change_of_device_time_property_or_body_is_found() {
        for (device, enqueued_ms, value, body) in [
            ("fan", 7, "1", "body"),
            ("pump", 8, "1", "body"),
            ("pump", 7, "2", "body"),
            ("pump", 7, "1", "other"),
        ] {
            let properties = [("c", Some(value))].into_iter();
            let changed = Event::new(2, device, enqueued_ms, properties, body.as_bytes());
            assert_eq!(broken(&[event(0), changed, event(5)], &[]), [UNCHANGED]);
        }
    }
}
