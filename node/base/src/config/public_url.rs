//! The setting `node.public_url`: the address in everything that the hub prints or sends.

use rustls::pki_types::ServerName;
use url::Url;

use super::settings::{Config, Node};

impl Node {
    /// The public URL as links begin with it: without a final slash, and without port 443. `None`: it is not set.
    pub fn public_origin(&self) -> Option<String> {
        self.parsed_url().map(|url| url.origin().ascii_serialization())
    }

    /// The host of the public URL. An IPv6 address has no brackets.
    pub fn public_host(&self) -> Option<String> {
        Some(self.parsed_url()?.host_str()?.trim_matches(['[', ']']).to_owned())
    }

    /// The configured names of the hub. The public one comes first.
    pub fn names(&self) -> Vec<String> {
        let public = self.public_host();
        let others = self.host_names.iter().filter(|name| Some(*name) != public.as_ref());
        public.iter().chain(others).cloned().collect()
    }

    pub(super) fn public_url_problem(&self) -> Option<String> {
        let is_origin = |url: Url| {
            let origin = url.origin().ascii_serialization();
            url.scheme() == "https" && url.as_str().strip_suffix('/') == Some(origin.as_str())
        };
        let is_valid = self.parsed_url().is_some_and(is_origin)
            && self.public_host().is_some_and(|host| ServerName::try_from(host).is_ok());
        let problem = "node.public_url must be https://HOST or https://HOST:PORT, without a path";
        (!is_valid && !self.public_url.is_empty()).then(|| problem.to_owned())
    }

    fn parsed_url(&self) -> Option<Url> {
        self.public_url.parse().ok()
    }
}

impl Config {
    /// The port at which clients reach HTTPS: that of the public URL, or else that of the listener.
    pub fn public_https_port(&self) -> Option<u16> {
        let public = self.node.parsed_url().and_then(|url| url.port_or_known_default());
        public.or(self.listen.https.address().map(|address| address.port()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(url: &str) -> Node {
        let host_names = vec!["old".to_owned(), "hub".to_owned()];
        Node { public_url: url.to_owned(), host_names, ..Node::default() }
    }

    #[test]
    fn the_public_url_gives_the_first_name_and_the_port() {
        for (url, origin, names, port) in [
            ("", None, "old hub", 8443),
            ("https://HUB:443/", Some("https://hub"), "hub old", 443),
            ("https://[::1]:9443", Some("https://[::1]:9443"), "::1 old hub", 9443),
        ] {
            let config = Config { node: node(url), ..Config::default() };
            assert_eq!(config.node.public_url_problem(), None);
            assert_eq!(config.node.public_origin().as_deref(), origin);
            assert_eq!(config.node.names().join(" "), names);
            assert_eq!(config.public_https_port(), Some(port));
        }
    }

    #[test]
    fn a_public_url_has_only_a_host_and_a_port() {
        for url in ["hub", "hub:443", "http://hub", "https://hub/a", "https://a@hub", "https://*.a"]
        {
            assert!(node(url).public_url_problem().is_some(), "{url}");
        }
    }
}
