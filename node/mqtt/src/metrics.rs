//! The metrics of the MQTT listeners. They are looked up once, because a lookup for each message would cost more than
//! the message.

use metrics::{Counter, Gauge, Histogram, counter, gauge, histogram};

use super::close::CloseReason;

drover_cluster::declare_metrics! {
    /// From a PUBLISH at the socket to its PUBACK on the way out.
    pub const MQTT_ACK_SECONDS: Histogram = "drover_mqtt_ack_seconds";
    /// Times that a subscriber's queue was full, so that it had to catch up from the store.
    pub const MQTT_CATCH_UPS: Counter = "drover_mqtt_catch_ups_total";
    /// Connections that ended, by reason.
    pub const MQTT_CLOSES: Counter = "drover_mqtt_closes_total" by "reason" in CloseReason::ALL.map(CloseReason::label);
    /// Open sockets, half-open ones included.
    pub const MQTT_CONNECTIONS: Gauge = "drover_mqtt_connections";
    /// Messages that the broker has sent to its clients.
    pub const MQTT_DELIVERIES: Counter = "drover_mqtt_deliveries_total";
    /// Messages of QoS 0 whose connection has ended before they were known to be stored.
    pub const MQTT_LOST_MESSAGES: Counter = "drover_mqtt_lost_messages_total";
    /// Messages that the broker has dropped, because they exceed the Maximum Packet Size of their receiver.
    pub const MQTT_OVERSIZED: Counter = "drover_mqtt_oversized_total";
    /// Messages that the broker has denied, or refused because of a quota.
    pub const MQTT_REFUSED_MESSAGES: Counter = "drover_mqtt_refused_messages_total";
    /// Telemetry messages that are durable on a majority.
    pub const MQTT_MESSAGES: Counter = "drover_mqtt_messages_total";
    /// Times that retention had passed a subscriber's position, so that it may have missed messages.
    pub const MQTT_OVERTAKEN: Counter = "drover_mqtt_overtaken_total";
    /// Messages that a slow subscriber with only QoS 0 has missed.
    pub const MQTT_SKIPPED: Counter = "drover_mqtt_skipped_total";
}

#[derive(Clone)]
pub(super) struct Meters {
    pub(super) connections: Gauge,
    pub(super) messages: Counter,
    pub(super) ack_seconds: Histogram,
    pub(super) deliveries: Counter,
    pub(super) oversized: Counter,
    pub(super) refused_messages: Counter,
}

impl Meters {
    /// Call it after the recorder is installed.
    pub(super) fn new() -> Self {
        Self {
            connections: gauge!(MQTT_CONNECTIONS),
            messages: counter!(MQTT_MESSAGES),
            ack_seconds: histogram!(MQTT_ACK_SECONDS),
            deliveries: counter!(MQTT_DELIVERIES),
            oversized: counter!(MQTT_OVERSIZED),
            refused_messages: counter!(MQTT_REFUSED_MESSAGES),
        }
    }

    pub(super) fn closed(reason: CloseReason) {
        counter!(MQTT_CLOSES, "reason" => reason.label()).increment(1);
    }
}
