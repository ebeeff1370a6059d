//! Where a request to the HTTPS port comes from: a page of this host, or of another one.

use std::net::Ipv6Addr;

use axum::http::HeaderMap;
use axum::http::header::{HOST, ORIGIN};

/// A header of each request of a route, and a property of its CONNECT. A hub refuses them: it would store the messages, and
/// send them again without end.
pub const FROM_ROUTE: &str = "drover-route";

/// Whether a request is not from a web page of another scheme, host or port. For such a page, the browser would use its user's
/// certificate or session (S-28). Python's MQTT client sends an `Origin`, too: the host that it connects to.
pub fn is_from_here(headers: &HeaderMap) -> bool {
    // Browsers send no `Origin` when they load an image or follow a link.
    if headers.get("sec-fetch-site").is_some_and(|site| site == "cross-site" || site == "same-site")
    {
        return false;
    }
    let Some(origin) = headers.get(ORIGIN) else { return true };
    let origin = origin.as_bytes().strip_prefix(b"https://");
    origin.zip(headers.get(HOST)).is_some_and(|(origin, host)| {
        without_default_port(origin).eq_ignore_ascii_case(without_default_port(host.as_bytes()))
    })
}

/// The origin of an HTTPS port, as URLs begin with it.
pub fn https_url(host: &str, port: u16) -> String {
    let host = if host.parse::<Ipv6Addr>().is_ok() { &format!("[{host}]") } else { host };
    if port == 443 { format!("https://{host}") } else { format!("https://{host}:{port}") }
}

fn without_default_port(authority: &[u8]) -> &[u8] {
    authority.strip_suffix(b":443").unwrap_or(authority)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(host: &'static str, origin: Option<&'static str>) -> HeaderMap {
        let mut headers = HeaderMap::new();
        headers.insert(HOST, host.parse().expect("a value"));
        headers.extend(origin.map(|origin| (ORIGIN, origin.parse().expect("a value"))));
        headers
    }

    #[test]
    fn a_page_of_another_host_may_not_connect() {
        for (host, origin) in [
            ("hub:8443", None),
            ("hub", Some("https://hub:443")),
            ("hub", Some("https://HUB")),
            ("[::1]:8443", Some("https://[::1]:8443")),
        ] {
            assert!(is_from_here(&headers(host, origin)), "{host} {origin:?}");
        }
        for (host, origin) in [
            ("hub", Some("https://evil")),
            ("hub", Some("https://hub.evil")),
            ("hub", Some("http://hub")),
            ("hub:8443", Some("https://hub:443")),
            ("[::1]:8443", Some("https://[::1]")),
            ("hub", Some("null")),
            ("hub", Some("")),
        ] {
            assert!(!is_from_here(&headers(host, origin)), "{host} {origin:?}");
        }
    }
}
