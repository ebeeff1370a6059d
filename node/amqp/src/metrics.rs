//! The metrics of the AMQP listeners.

use crate::error::Condition;

drover_cluster::declare_metrics! {
    /// Open AMQP connections, those without a credential included.
    pub const AMQP_CONNECTIONS: Gauge = "drover_amqp_connections";
    /// Errors that were sent to clients, by their AMQP condition.
    pub const AMQP_ERRORS: Counter = "drover_amqp_errors_total" by "condition" in Condition::SYMBOLS;
    /// Messages that were sent to Event Hubs consumers.
    pub const AMQP_EVENTS: Counter = "drover_amqp_events_total";
    /// Links of all AMQP connections.
    pub const AMQP_LINKS: Gauge = "drover_amqp_links";
    /// Telemetry messages from AMQP that are durable on a majority.
    pub const AMQP_MESSAGES: Counter = "drover_amqp_messages_total";
}
