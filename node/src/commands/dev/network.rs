//! `drover dev --network`: opens the hub to other machines.
//!
//! Only listeners whose clients need a credential are opened. Metrics have no login, and all peers run on this machine.

use std::net::{Ipv4Addr, SocketAddr};

use drover_base::config::{Config, Listen, Listeners};
use drover_cli::Failure;
use drover_edge::origin::https_url;
use rustls::pki_types::ServerName;

use crate::formation::main_address;

/// The host by which other machines reach the hub. `given` is empty if the option has no value.
pub(super) fn host(given: &str) -> Result<String, Failure> {
    let usage = |problem: &str| Failure::Usage(format!("{problem}, as in --network=192.168.1.20"));
    if given.is_empty() {
        let found = main_address().map(|address| address.to_string());
        return found.ok_or_else(|| usage("this machine has no default route: give its address"));
    }
    if given.contains(':') || given == "0.0.0.0" || ServerName::try_from(given).is_err() {
        return Err(usage(
            "give the name or the IPv4 address that other machines use for this one",
        ));
    }
    Ok(given.to_owned())
}

/// Lets a node listen on all addresses, and makes `host` its public one.
pub(super) fn open(config: &mut Config, host: &str) {
    let everywhere =
        |address: SocketAddr| SocketAddr::from((Ipv4Addr::UNSPECIFIED, address.port()));
    let Listeners { mqtts, mqtt, amqps, https, sql, grpc, .. } = &mut config.listen;
    *grpc = everywhere(*grpc);
    for listen in [mqtts, mqtt, amqps, https, sql] {
        *listen = listen.address().map(everywhere).map_or(Listen::Off, Listen::At);
    }
    if let Some(https) = config.listen.https.address() {
        config.node.public_url = https_url(host, https.port());
    }
}

/// The address at which this machine reaches a listener.
pub(super) fn local(listener: SocketAddr) -> SocketAddr {
    if listener.ip().is_unspecified() {
        return SocketAddr::from((Ipv4Addr::LOCALHOST, listener.port()));
    }
    listener
}
