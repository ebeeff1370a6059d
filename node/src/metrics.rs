//! The metrics of this package. A label has a small, fixed set of values, never a device, client or topic.

drover_cluster::declare_metrics! {
    /// Consecutive failed ACME orders.
    pub const ACME_FAILURES: Gauge = "drover_acme_failures";
    /// 1 if this node's last attempt at a scheduled backup has failed.
    pub const BACKUP_FAILING: Gauge = "drover_backup_failing";
    /// When the last complete backup in `backup.url` began, in Unix time. 0: none was found.
    pub const BACKUP_LAST_SUCCESS: Gauge = "drover_backup_last_success_timestamp_seconds";
    /// Memory that the program has asked for (RocksDB's included).
    pub const PROCESS_ALLOCATED_BYTES: Gauge = "drover_process_allocated_bytes";
    /// Memory that the allocator holds in RAM; what it has above the allocated is not given back yet.
    pub const PROCESS_RESIDENT_BYTES: Gauge = "drover_process_resident_bytes";
    /// Address space that was given back and is kept for later; it costs no RAM.
    pub const PROCESS_RETAINED_BYTES: Gauge = "drover_process_retained_bytes";
    /// 1 if this node encrypts the secrets in its store.
    pub const STORAGE_ENCRYPTED: Gauge = "drover_storage_encrypted";
    /// 1 while the node cannot read its key file, or cannot encrypt its store with it.
    pub const STORAGE_KEY_PROBLEM: Gauge = "drover_storage_key_problem";
    /// Time until the certificate for devices (server, acme), for other nodes (peer) or of the hub's CA (ca) expires; negative once it has.
    pub const TLS_EXPIRY_SECONDS: Measured = "drover_tls_expiry_seconds";
}

/// Describes each metric of the program. Call it once in a process, after the recorder is installed.
pub fn describe_all() {
    describe();
    drover_cluster::metrics::describe();
    drover_cluster::consumers::metrics::describe();
    drover_amqp::metrics::describe();
    drover_edge::metrics::describe();
    drover_grpc::metrics::describe();
    drover_http::metrics::describe();
    drover_mqtt::metrics::describe();
    drover_types::metrics::describe();
}
