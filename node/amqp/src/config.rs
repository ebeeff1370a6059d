//! The settings of the AMQP listeners.

use std::time::Duration;

use drover_base::config;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Config {
    /// The host names of the hub, without ports.
    pub host_names: Vec<String>,
    pub handshake_timeout: Duration,
    /// From the open socket to the first valid credential.
    pub connect_timeout: Duration,
    pub idle_timeout: Duration,
    /// Devices that may be connected over AMQP at once. One connection can have many.
    pub devices_max: usize,
    /// Unsettled messages of one link.
    pub window_messages: u32,
    /// Bytes of the unsettled messages of one connection.
    pub window_bytes: usize,
    /// Where uploaded files are kept, for their notifications.
    pub uploads_url: String,
}

impl Config {
    pub fn new(node: &config::Config, host_names: Vec<String>) -> Self {
        let limits = &node.limits;
        Self {
            host_names,
            handshake_timeout: limits.handshake_timeout.as_duration(),
            connect_timeout: limits.connect_timeout.as_duration(),
            idle_timeout: node.amqp.idle_timeout.as_duration(),
            devices_max: limits.connections as usize,
            window_messages: limits.window_messages.min(u16::MAX.into()),
            window_bytes: limits.window.bytes() as usize,
            uploads_url: node.uploads.url.clone(),
        }
    }

    /// The host name in connection strings.
    pub(crate) fn host(&self) -> &str {
        self.host_names.first().map_or("localhost", String::as_str)
    }

    /// Azure's name of a hub: the first label of its host name.
    pub(crate) fn hub_name(&self) -> &str {
        let is_address = self.host().parse::<std::net::IpAddr>().is_ok();
        self.host().split('.').next().filter(|_| !is_address).unwrap_or("events")
    }
}
