//! The requests that a device sends under load, and how it recognises their answers.

use anyhow::bail;
use clap::ValueEnum;
use serde::Serialize;

use super::{Payload, Sensor};
use crate::fleet::Fleet;
use crate::mqtt::codec::{self, Packet};
use crate::mqtt::link::Link;

const TWIN_ANSWERS: &str = "$iothub/twin/res/#";
const TWIN_ACCEPTED: &[u8] = b"$iothub/twin/res/204/?$rid=";

/// The kind of request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum Kind {
    /// A QoS 1 message, answered by PUBACK.
    Telemetry,
    /// A patch of reported properties, answered with status 204.
    Reported,
}

/// The requests of one connection. Each request in flight has a slot, which is free again after the answer.
pub(super) struct Requests {
    kind: Kind,
    topic: String,
    sensor: Sensor,
}

impl Requests {
    /// Subscribes `link` to the answers where that is needed.
    pub(super) async fn prepare(
        kind: Kind,
        fleet: &Fleet,
        number: usize,
        payload: Payload,
        link: &mut Link,
    ) -> anyhow::Result<Self> {
        if kind == Kind::Reported {
            link.subscribe(TWIN_ANSWERS, 0).await?;
        }
        Ok(Self { kind, topic: fleet.topic(number), sensor: Sensor::new(payload, number) })
    }

    /// Appends the request of `slot` to `out`.
    pub(super) fn put(&mut self, slot: u16, out: &mut Vec<u8>) {
        let body = self.sensor.next_body();
        match self.kind {
            Kind::Telemetry => codec::put_publish(out, &self.topic, Some(slot + 1), body),
            Kind::Reported => {
                let topic = format!("$iothub/twin/PATCH/properties/reported/?$rid={slot}");
                codec::put_publish(out, &topic, None, body);
            }
        }
    }

    /// The slot that `packet` answers, if it is an answer.
    pub(super) fn answered(&self, packet: &Packet) -> anyhow::Result<Option<u16>> {
        match (self.kind, packet) {
            (Kind::Telemetry, Packet::PubAck { id: 0 }) => {
                bail!("a PUBACK with packet id 0")
            }
            (Kind::Telemetry, Packet::PubAck { id }) => Ok(Some(id - 1)),
            (Kind::Reported, Packet::Publish { topic, payload, .. }) => {
                let Some(rest) = topic.strip_prefix(TWIN_ACCEPTED) else {
                    let text = String::from_utf8_lossy(payload);
                    bail!("refused on {}: {text}", String::from_utf8_lossy(topic));
                };
                let digits = rest.split(|byte| *byte == b'&').next().unwrap_or_default();
                Ok(Some(std::str::from_utf8(digits)?.parse()?))
            }
            _ => Ok(None),
        }
    }
}
