//! The metrics of this package. A label has a small, fixed set of values, never a device, client or topic.

drover_cluster::declare_metrics! {
    /// Telemetry messages over HTTPS that are durable on a majority.
    pub const HTTPS_MESSAGES: Counter = "drover_https_messages_total";
    /// Bytes of firmware that were sent to devices.
    pub const DOWNLOAD_BYTES: Counter = "drover_downloads_bytes_total";
    /// Downloads of firmware that are in progress.
    pub const DOWNLOADS_ACTIVE: Gauge = "drover_downloads_active";
    /// Downloads that wait for one of `downloads.connections`, or for the end of an outage.
    pub const DOWNLOADS_WAITING: Gauge = "drover_downloads_waiting";
    /// Downloads that were closed because the device had stopped reading.
    pub const DOWNLOADS_STALLED: Counter = "drover_downloads_stalled_total";
    /// Requests for firmware that was not offered to the device, or whose action is closed.
    pub const DOWNLOADS_REFUSED: Counter = "drover_downloads_refused_total";
    /// Reads of a device's action at the leader of its shard, to authorize downloads.
    pub const DOWNLOAD_CHECKS: Counter = "drover_downloads_checks_total";
    /// Polls of devices that use hawkBit's DDI.
    pub const DDI_POLLS: Counter = "drover_ddi_polls_total";
}
