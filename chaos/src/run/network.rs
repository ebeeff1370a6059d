//! The links between the nodes of a run, and their faults. They use namespaces, or proxies where namespaces are not available.
//!
//! A proxy stands before each node's listener and identifies the connecting node by the sockets of its process. It forwards
//! bytes, not packets. It can freeze a link without closing its connections, as if all packets were lost, but it cannot lose a
//! single packet. Clients bypass the proxies.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;

use anyhow::{Context as _, bail};

use crate::net::lab::Lab;
use crate::net::owner;
use crate::net::proxy::Proxy;
use crate::net::rules::{Rate, Rule};
use crate::nodes::{Front, NodeSetup};
use crate::ports;

const ANY: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 0);
/// On a slow link, packets that would wait longer than this are dropped. Proxies cannot drop them.
const QUEUE_MS: u32 = 400;

pub(super) enum Network {
    Namespaces(Lab),
    Proxies(Proxies),
}

/// How a link is cut.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Cut {
    Silence,
    Reset,
}

impl Network {
    /// Cuts the links from `sources` to `node`, and restores those from all others. Returns how much the previous cut has
    /// stopped.
    pub(super) async fn cut(
        &self,
        node: usize,
        sources: &[usize],
        cut: Cut,
    ) -> anyhow::Result<u64> {
        match self {
            Self::Namespaces(lab) => {
                let rule = match cut {
                    Cut::Silence => Rule::Drop,
                    Cut::Reset => Rule::Reset,
                };
                let rules: Vec<Rule> =
                    sources.iter().map(|source| rule(lab.address(*source))).collect();
                lab.suffer(node, &rules).await
            }
            Self::Proxies(proxies) => Ok(proxies.cut(node, sources, cut)),
        }
    }

    /// Answers all client traffic to `node` with resets, or ends that. Without namespaces this does nothing.
    pub(super) async fn cut_clients(&self, node: usize, is_cut: bool) -> anyhow::Result<()> {
        match self {
            Self::Namespaces(lab) => {
                let rule = is_cut.then(|| Rule::Reset(Lab::client_address()));
                lab.suffer(node, rule.as_slice()).await.map(drop)
            }
            Self::Proxies(_) => Ok(()),
        }
    }

    /// Drops this percentage of the packets to `node`.
    pub(super) async fn lose(&self, node: usize, percent: u8) -> anyhow::Result<()> {
        match self {
            Self::Namespaces(lab) => lab.suffer(node, &[Rule::Lose(percent)]).await.map(drop),
            Self::Proxies(_) => bail!("a proxy cannot lose packets"),
        }
    }

    /// Limits the rate at which `node` sends, or removes the limit. Returns how much the previous limit has delayed.
    pub(super) async fn throttle(
        &self,
        node: usize,
        kilobits_per_second: Option<u32>,
    ) -> anyhow::Result<u64> {
        match self {
            Self::Namespaces(lab) => {
                let rate = |kilobits_per_second| Rate { kilobits_per_second, latency_ms: QUEUE_MS };
                lab.throttle(node, kilobits_per_second.map(rate)).await
            }
            Self::Proxies(proxies) => Ok(proxies.throttle(node, kilobits_per_second)),
        }
    }
}

/// A proxy for each node.
pub(super) struct Proxies(Vec<Proxy>);

impl Proxies {
    /// Starts a proxy for each of `setups`, and marks the nodes' processes so that they can be identified.
    pub(super) async fn start(setups: &mut [NodeSetup]) -> anyhow::Result<Self> {
        let (run, count) = (std::process::id(), setups.len());
        let mut proxies = Vec::with_capacity(count);
        for (node, setup) in setups.iter_mut().enumerate() {
            let listener = ports::free()?;
            let who = Arc::new(move |client| owner::node_at(run, client));
            let proxy = Proxy::start(ANY, listener, count, who)
                .await
                .with_context(|| format!("a proxy before node {}", node + 1))?;
            setup.front = Some(Front { listener, shown: proxy.address() });
            setup.environment.push((owner::MARK.to_owned(), owner::mark(run, node)));
            proxies.push(proxy);
        }
        Ok(Self(proxies))
    }

    fn others(&self, node: usize) -> impl Iterator<Item = usize> {
        (0..self.0.len()).filter(move |other| *other != node)
    }

    /// Bytes reach a node through its own proxy, or as answers through the proxies of the nodes that it has connected to.
    fn cut(&self, node: usize, sources: &[usize], cut: Cut) -> u64 {
        let mut met = 0;
        for other in self.others(node) {
            let is_hit = sources.contains(&other);
            let (is_frozen, is_cut) = (is_hit && cut == Cut::Silence, is_hit && cut == Cut::Reset);
            self.0[node].alter(other, |passage| {
                passage.to_listener.is_frozen = is_frozen;
                passage.is_cut = is_cut;
            });
            self.0[other].alter(node, |passage| {
                passage.from_listener.is_frozen = is_frozen;
                passage.is_cut = is_cut;
            });
            met += self.take_met(node, other);
        }
        met
    }

    fn throttle(&self, node: usize, kilobits_per_second: Option<u32>) -> u64 {
        let bytes_per_second = kilobits_per_second.map(|rate| rate * 1_000 / 8);
        let mut met = 0;
        for other in self.others(node) {
            self.0[other].alter(node, |passage| {
                passage.to_listener.bytes_per_second = bytes_per_second;
            });
            self.0[node].alter(other, |passage| {
                passage.from_listener.bytes_per_second = bytes_per_second;
            });
            met += self.take_met(node, other);
        }
        met
    }

    /// How often a fault has stopped something between the two nodes, in either direction.
    fn take_met(&self, one: usize, other: usize) -> u64 {
        let (there, back) = self.0[one].take_met(other);
        let (to_other, from_other) = self.0[other].take_met(one);
        there + back + to_other + from_other
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::{TcpListener, TcpStream};
    use tokio::time::timeout;

    use super::*;

    /// Two nodes, and both ends of a connection that the second has opened to the first.
    async fn linked() -> (Network, TcpStream, TcpStream) {
        let listener = TcpListener::bind(ANY).await.unwrap();
        let to_first = Proxy::start(ANY, listener.local_addr().unwrap(), 2, Arc::new(|_| Some(1)));
        let to_second = Proxy::start(ANY, ANY, 2, Arc::new(|_| Some(0)));
        let proxies = vec![to_first.await.unwrap(), to_second.await.unwrap()];
        let own = TcpStream::connect(proxies[0].address()).await.unwrap();
        let (theirs, _) = listener.accept().await.unwrap();
        (Network::Proxies(Proxies(proxies)), own, theirs)
    }

    const BYTES: usize = 64;

    /// Time for bytes that must arrive, and for those that must not.
    const LONG: Duration = Duration::from_secs(30);
    const SHORT: Duration = Duration::from_millis(150);

    /// Whether bytes arrive at the other end.
    async fn passes(from: &mut TcpStream, to: &mut TcpStream, within: Duration) -> bool {
        from.write_all(&[7; BYTES]).await.unwrap();
        let mut bytes = [0; BYTES];
        let read = timeout(within, to.read_exact(&mut bytes)).await;
        matches!(read, Ok(Ok(_)))
    }

    #[tokio::test]
    async fn each_direction_of_a_link_is_cut_for_itself_and_says_what_it_hit() {
        let (network, mut second, mut first) = linked().await;
        assert!(passes(&mut second, &mut first, LONG).await);
        network.cut(0, &[1], Cut::Silence).await.unwrap();
        assert!(!passes(&mut second, &mut first, SHORT).await, "the first hears nothing");
        assert!(passes(&mut first, &mut second, LONG).await, "the second hears the first");
        assert!(network.cut(0, &[], Cut::Silence).await.unwrap() > 0);

        let mut late = [0; BYTES];
        first.read_exact(&mut late).await.expect("what was held back comes when it is over");
        network.cut(1, &[0], Cut::Silence).await.unwrap();
        assert!(!passes(&mut first, &mut second, SHORT).await);
        assert!(passes(&mut second, &mut first, LONG).await);
        assert!(network.cut(1, &[], Cut::Silence).await.unwrap() > 0);
        assert_eq!(network.cut(1, &[], Cut::Silence).await.unwrap(), 0);
    }

    #[tokio::test]
    async fn a_reset_ends_the_connections_of_the_link() {
        let (network, mut second, _first) = linked().await;
        network.cut(0, &[1], Cut::Reset).await.unwrap();
        assert!(matches!(second.read(&mut [0]).await, Ok(0) | Err(_)));
        assert!(network.cut(0, &[], Cut::Reset).await.unwrap() > 0);
    }

    #[tokio::test]
    async fn a_slow_node_sends_slowly_and_the_others_do_not() {
        let (network, mut second, mut first) = linked().await;
        network.throttle(1, Some(1)).await.unwrap();
        assert!(!passes(&mut second, &mut first, SHORT).await, "they take half a second");
        assert!(passes(&mut first, &mut second, LONG).await);
        assert!(network.throttle(1, None).await.unwrap() > 0);
    }
}
