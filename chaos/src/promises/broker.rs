//! The promises of the broker, checked while clients report what they send and receive.
//!
//! Each topic has one publisher, which numbers its messages from 1, retains them all, and repeats each until it is acknowledged.
//! A topic of wills has the numbers of connections instead. So the checks need no clock and no copy of the streams.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::Serialize;

use super::Violation;

const ARRIVES: &str = "broker: acknowledged messages arrive";
const IN_ORDER: &str = "broker: in order";
const ONCE: &str = "broker: once at QoS 2";
const RETAINED: &str = "broker: the last message is retained";
const ONE_WILL: &str = "broker: one will for each broken connection";
const GRANTED: &str = "broker: no delivery without a grant";
const FORWARDED: &str = "broker: properties are forwarded";
/// Further violations are mostly consequences of the first ones.
const VIOLATIONS_MAX: usize = 20;

/// What the clients of the broker did, and what the check found.
#[derive(Debug, Clone, Default, Serialize)]
pub struct Broker {
    pub acknowledged: u64,
    pub delivered: u64,
    /// Deliveries that repeated a message, as QoS 1 may.
    pub repeated: u64,
    /// Deliveries of retained messages.
    pub retained: u64,
    /// Deliveries of wills.
    pub wills: u64,
    /// Connections that continued a persistent session.
    pub resumed: u64,
    /// Deliveries whose publisher and subscriber both use MQTT 5.
    pub forwarded: u64,
    pub violations: Vec<Violation>,
}

impl Broker {
    /// Events that must have happened for a run to prove anything. A workload that ends has caused them all.
    pub fn needed(&self) -> [(&'static str, u64); 4] {
        [
            ("message was acknowledged by the broker", self.acknowledged),
            ("retained message was delivered", self.retained),
            ("will was delivered", self.wills),
            ("message was delivered in MQTT 5", self.forwarded),
        ]
    }
}

impl fmt::Display for Broker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { acknowledged, delivered, repeated, retained, wills, resumed, forwarded, .. } =
            self;
        write!(
            f,
            "broker     {acknowledged} messages acknowledged; {delivered} deliveries ({repeated} repeats, {retained} retained, \
             {wills} wills, {forwarded} with properties of MQTT 5); sessions were resumed {resumed} times"
        )
    }
}

/// What a subscriber is promised.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// A persistent session at QoS 2: everything, in order, and once if it was published at QoS 2.
    Exact,
    /// A persistent session at QoS 1: everything, in order, with repeats.
    Repeating,
    /// The members of a shared subscription together: everything, in any order.
    Group,
    /// One connection with a clean session: the retained messages, and then what follows them, without a gap.
    Probe,
}

/// The state of all checks. Subscribers other than probes must subscribe before the first message is sent.
#[derive(Debug, Default)]
pub struct Checker {
    topics: BTreeMap<String, Topic>,
    readers: BTreeMap<&'static str, Reader>,
    found: Broker,
}

#[derive(Debug, Default)]
struct Topic {
    qos: u8,
    has_wills: bool,
    /// The last number that was issued.
    sent: u64,
    /// Acknowledged messages, or the wills of broken connections.
    owed: BTreeSet<u64>,
    /// The retained message has at least this number from now on.
    committed: u64,
    /// The highest number that was delivered as a retained message.
    retained: u64,
}

#[derive(Debug)]
struct Reader {
    kind: Kind,
    /// The start of the topics that both its filter and its grants cover.
    scope: &'static str,
    topics: BTreeMap<String, Progress>,
}

#[derive(Debug, Default)]
struct Progress {
    /// [`Topic::committed`] before the SUBSCRIBE.
    committed: u64,
    /// [`Topic::sent`] after the SUBACK.
    sent: u64,
    seen: BTreeSet<u64>,
}

impl Checker {
    /// Returns the number of the topic's next message.
    pub fn send(&mut self, topic: &str, qos: u8) -> u64 {
        let topic = self.topic(topic);
        (topic.qos, topic.sent) = (qos, topic.sent + 1);
        topic.sent
    }

    /// A PUBACK or a PUBREC.
    pub fn acknowledged(&mut self, topic: &str, number: u64) {
        let topic = self.topic(topic);
        topic.owed.insert(number);
        // A repeat at QoS 2 is acknowledged at once, even if the first copy is still on its way to the topic's home.
        if topic.qos == 1 {
            topic.committed = topic.committed.max(number);
        }
        self.found.acknowledged += 1;
    }

    /// Returns the number of the next connection's will, which has QoS 2. It may be published at most once.
    pub fn will(&mut self, topic: &str) -> u64 {
        self.topic(topic).has_wills = true;
        self.send(topic, 2)
    }

    /// The connection was accepted, and has ended without a DISCONNECT. So its will must be published.
    pub fn broken(&mut self, topic: &str, number: u64) {
        self.topic(topic).owed.insert(number);
    }

    /// The CONNACK of a persistent session that was accepted before.
    pub fn resumed(&mut self, client: &str, session_present: bool) {
        self.found.resumed += 1;
        if !session_present {
            self.violate(Violation::new(ARRIVES, client, "its session is gone"));
        }
    }

    /// Call it before the SUBSCRIBE. It replaces an earlier subscriber of this name.
    pub fn subscribing(&mut self, name: &'static str, kind: Kind, scope: &'static str) {
        let progress =
            |topic: &Topic| Progress { committed: topic.committed, ..Default::default() };
        let topics = self.topics.iter().map(|(name, topic)| (name.clone(), progress(topic)));
        self.readers.insert(name, Reader { kind, scope, topics: topics.collect() });
    }

    /// Call it after the SUBACK.
    pub fn subscribed(&mut self, name: &str) {
        let reader = self.readers.get_mut(name).expect("it is subscribing");
        for (name, topic) in &self.topics {
            reader.topics.entry(name.clone()).or_default().sent = topic.sent;
        }
    }

    /// A message that the client passes to its application, so no repeat under an open packet id of QoS 2.
    pub fn received(&mut self, name: &str, topic_name: &str, number: u64, is_retained: bool) {
        let subject = format!("{name} on {topic_name}");
        let reader = self.readers.get_mut(name).expect("it has subscribed");
        let topic = self.topics.get_mut(topic_name);
        let topic = topic.filter(|it| (1..=it.sent).contains(&number));
        let Some(topic) = topic.filter(|_| topic_name.starts_with(reader.scope)) else {
            let seen = format!("it got {number}, which it may not read or its sender may not send");
            return self.violate(Violation::new(GRANTED, subject, seen));
        };
        let progress = reader.topics.entry(topic_name.to_owned()).or_default();
        let objection = progress.objection(reader.kind, topic, number, is_retained);
        self.found.delivered += 1;
        self.found.repeated += u64::from(!progress.seen.insert(number));
        self.found.wills += u64::from(topic.has_wills);
        if is_retained {
            self.found.retained += 1;
            topic.retained = topic.retained.max(number);
        }
        // At QoS 1, a repeat of an earlier message may still follow.
        if topic.qos == 2 && !topic.has_wills {
            topic.committed = topic.committed.max(number);
        }
        if let Some((invariant, seen)) = objection {
            self.violate(Violation::new(invariant, subject, format!("it got {number} {seen}")));
        }
    }

    /// A delivery whose publisher and subscriber both use MQTT 5.
    pub fn forwarded(&mut self, client: &str, topic: &str, has_properties: bool) {
        self.found.forwarded += 1;
        if !has_properties {
            let seen = "a message came without the properties that it was sent with";
            self.violate(Violation::new(FORWARDED, format!("{client} on {topic}"), seen));
        }
    }

    /// The topics whose last message no probe has got as a retained one.
    pub fn unretained(&self) -> impl Iterator<Item = &str> {
        let stale = self.topics.iter().filter(|(_, it)| !it.has_wills && it.retained < it.sent);
        stale.map(|(name, _)| name.as_str())
    }

    /// What subscribers are still owed.
    pub fn missing(&self) -> impl Iterator<Item = Violation> {
        let lasting = self.readers.iter().filter(|(_, reader)| reader.kind != Kind::Probe);
        lasting.flat_map(|(name, reader)| {
            let topics = self.topics.iter().filter(|(topic, _)| topic.starts_with(reader.scope));
            topics.filter_map(move |(topic_name, topic)| {
                let seen = reader.topics.get(topic_name).map(|progress| &progress.seen);
                let lacks = |number: &&u64| seen.is_none_or(|seen| !seen.contains(*number));
                let first = topic.owed.iter().find(lacks)?;
                let invariant = if topic.has_wills { ONE_WILL } else { ARRIVES };
                let subject = format!("{name} on {topic_name}");
                Some(Violation::new(invariant, subject, format!("it never got {first}")))
            })
        })
    }

    pub fn has_violations(&self) -> bool {
        !self.found.violations.is_empty()
    }

    /// The result, once the clients have finished or have had their time.
    pub fn verdict(&self) -> Broker {
        let mut found = self.found.clone();
        found.violations.extend(self.missing());
        let stale =
            |topic| Violation::new(RETAINED, topic, "no new subscriber got its last message");
        found.violations.extend(self.unretained().map(stale));
        found
    }

    fn topic(&mut self, name: &str) -> &mut Topic {
        self.topics.entry(name.to_owned()).or_default()
    }

    fn violate(&mut self, violation: Violation) {
        if self.found.violations.len() < VIOLATIONS_MAX {
            self.found.violations.push(violation);
        }
    }
}

impl Progress {
    /// The promise that a delivery breaks, and how.
    fn objection(
        &self,
        kind: Kind,
        topic: &Topic,
        number: u64,
        is_retained: bool,
    ) -> Option<(&'static str, String)> {
        let is_once = topic.qos == 2 && matches!(kind, Kind::Exact | Kind::Probe);
        let highest = self.seen.last().copied();
        if is_retained && (highest.is_some() || kind != Kind::Probe || topic.has_wills) {
            Some((RETAINED, "as a retained message, when none was due".to_owned()))
        } else if is_once && self.seen.contains(&number) {
            Some((if topic.has_wills { ONE_WILL } else { ONCE }, "twice".to_owned()))
        } else if topic.has_wills || kind == Kind::Group {
            // A CONNECT can be delayed, so wills have no order.
            None
        } else if let Some(highest) = highest {
            let is_next = number == highest + 1 || !is_once && number <= highest;
            (!is_next).then(|| (IN_ORDER, format!("after {highest}")))
        } else if number < self.committed {
            Some((RETAINED, format!("first, although {} was committed", self.committed)))
        } else {
            let owed = self.sent + 1;
            (number > owed).then(|| (ARRIVES, format!("first, although it is owed {owed}")))
        }
    }
}
