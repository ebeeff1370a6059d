//! The limits of the MQTT listeners, with their reasons. The node sets them from its configuration.

use std::time::Duration;

use drover_cluster::admission;
use ipnet::IpNet;

/// Limits for all connections together and for each connection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Config {
    /// The host names of the hub, without ports. A device that uses another name is refused.
    pub host_names: Vec<String>,
    /// Open sockets of all listeners together. Connections that have not authenticated yet are cheap, so there may be
    /// many. They have slots of their own, so that strangers cannot take those of devices (S-20).
    pub connections: admission::Limits,
    /// Load balancers that send the client's address by the PROXY protocol.
    pub proxies: Vec<IpNet>,
    /// For the TLS handshake.
    pub handshake_timeout: Duration,
    /// From the open socket to CONNECT (`SlowITe`, S-20).
    pub connect_timeout: Duration,
    /// Failed logins of one device at one address in a minute; further refusals are delayed. 0 means no limit (S-15).
    pub login_failures_max: u32,
    /// The MQTT user that a client without credentials becomes.
    pub anonymous_user: Option<String>,
    /// Unanswered publishes of a connection. Beyond this its socket is not read, so that TCP slows the device down
    /// (P6).
    pub window_messages: usize,
    /// Bytes of those publishes. They can be exceeded by one message of maximum size.
    pub window_bytes: usize,
    /// Messages in one request to the cluster: enough to share its cost, few enough not to delay other devices.
    pub batch_messages: usize,
    pub batch_bytes: usize,
    /// How long a throttled message is retried before the connection is closed (Azure IoT Hub: MQTT support).
    pub backlog_max: Duration,
    /// After a device has disconnected, how long the node keeps storing the messages that it sent before.
    pub drain_max: Duration,
    /// How long a device may fail to read what it is sent.
    pub unread_max: Duration,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            host_names: Vec::new(),
            connections: admission::Limits {
                unauthenticated: 10_000,
                authenticated: 50_000,
                authenticated_per_device: 128,
            },
            proxies: Vec::new(),
            handshake_timeout: Duration::from_secs(10),
            connect_timeout: Duration::from_secs(30),
            login_failures_max: 10,
            anonymous_user: None,
            window_messages: 128,
            window_bytes: 1024 * 1024,
            batch_messages: 128,
            batch_bytes: 256 * 1024,
            backlog_max: Duration::from_secs(30),
            drain_max: Duration::from_secs(10),
            unread_max: Duration::from_secs(30),
        }
    }
}
