//! The devices that a run drives, and how each connects to a hub or to another broker.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use anyhow::ensure;

use crate::mqtt::codec::Connect;
use crate::mqtt::link::{Link, Tls};
use crate::sas;

/// The longest keep-alive that a hub accepts, so that idle devices send nothing during a run.
const KEEP_ALIVE_S: u16 = 1177;
/// Linux offers 28,000 ports for each source address by default. Stay well below: ports linger for a minute after a connection
/// ends, devices in an overload retry more often, and the search for a free port gets slow once half of them are taken.
const CONNECTIONS_PER_SOURCE: usize = 2_000;

/// A set of devices, numbered from 0. In the templates `{n}` is the number and `{id}` is the client id.
#[derive(Clone)]
pub struct Fleet {
    /// The nodes to connect to. Device `n` uses the address `n` modulo their number.
    pub addresses: Vec<SocketAddr>,
    pub tls: Option<Tls>,
    pub client_id: String,
    pub username: Option<String>,
    /// The topic for telemetry.
    pub topic: String,
    pub credentials: Credentials,
    pub clean_session: bool,
}

/// What the device sends as its password.
#[derive(Clone)]
pub enum Credentials {
    None,
    Password(String),
    /// A token for the device, signed with the one key that the devices of a run share.
    Sas {
        host: String,
        key: String,
    },
}

impl Fleet {
    /// Devices of a hub that answers to `host`.
    pub fn hub(addresses: Vec<SocketAddr>, host: &str, client_id: &str, key: &str) -> Self {
        Self {
            addresses,
            tls: None,
            client_id: client_id.to_owned(),
            username: Some(format!("{host}/{{id}}/?api-version=2021-04-12")),
            topic: "devices/{id}/messages/events/".to_owned(),
            credentials: Credentials::Sas { host: host.to_owned(), key: key.to_owned() },
            clean_session: true,
        }
    }

    /// Clients of a broker that needs no credentials.
    pub fn broker(addresses: Vec<SocketAddr>) -> Self {
        Self {
            addresses,
            tls: None,
            client_id: "load-{n}".to_owned(),
            username: None,
            topic: "load/{id}".to_owned(),
            credentials: Credentials::None,
            clean_session: true,
        }
    }

    pub fn with_tls(mut self, tls: Tls) -> Self {
        self.tls = Some(tls);
        self
    }

    pub fn id(&self, number: usize) -> String {
        self.client_id.replace("{n}", &number.to_string())
    }

    pub fn topic(&self, number: usize) -> String {
        self.fill(&self.topic, number)
    }

    fn fill(&self, template: &str, number: usize) -> String {
        template.replace("{id}", &self.id(number)).replace("{n}", &number.to_string())
    }

    /// The password or the token of device `number`.
    pub fn password(&self, number: usize) -> anyhow::Result<Option<String>> {
        Ok(match &self.credentials {
            Credentials::None => None,
            Credentials::Password(text) => Some(text.clone()),
            Credentials::Sas { host, key } => {
                Some(sas::token(&format!("{host}/devices/{}", self.id(number)), key, None)?)
            }
        })
    }

    /// Connects device `number` to its own address.
    pub async fn connect(&self, number: usize) -> anyhow::Result<Link> {
        ensure!(!self.addresses.is_empty(), "there is no address to connect to");
        let address = self.addresses[number % self.addresses.len()];
        self.connect_to(number, address).await
    }

    /// Connects device `number` to `address`.
    pub async fn connect_to(&self, number: usize, address: SocketAddr) -> anyhow::Result<Link> {
        self.connect_with(number, address, KEEP_ALIVE_S, None).await
    }

    /// The same with a keep-alive in seconds, and with a will on its topic for telemetry.
    pub async fn connect_with(
        &self,
        number: usize,
        address: SocketAddr,
        keep_alive_s: u16,
        will: Option<&[u8]>,
    ) -> anyhow::Result<Link> {
        let (id, topic) = (self.id(number), self.topic(number));
        let username = self.username.as_ref().map(|template| self.fill(template, number));
        let password = self.password(number)?;
        let connect = Connect {
            client_id: &id,
            username: username.as_deref(),
            password: password.as_deref(),
            clean_session: self.clean_session,
            keep_alive_s,
            will: will.map(|payload| (topic.as_str(), payload)),
        };
        Link::open(address, Self::source(number, address), self.tls.as_ref(), &connect).await
    }

    /// Another loopback address to connect from, once one has no more free ports.
    fn source(number: usize, target: SocketAddr) -> Option<SocketAddr> {
        let block = number / CONNECTIONS_PER_SOURCE;
        let source = IpAddr::V4(Ipv4Addr::from_bits(Ipv4Addr::LOCALHOST.to_bits() + block as u32));
        (block > 0 && target.ip().is_loopback()).then(|| SocketAddr::new(source, 0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn templates_name_the_device() {
        let mut fleet = Fleet::broker(vec![]);
        fleet.client_id = "d-{n}".to_owned();
        fleet.topic = "t/{id}/{n}".to_owned();
        assert_eq!(fleet.topic(7), "t/d-7/7");
    }
}
