//! Where a request to the HTTPS port comes from: a page of this host, or of another one.

use std::net::Ipv6Addr;

use axum::http::header::ORIGIN;
use axum::http::{HeaderMap, HeaderValue};

/// A header of each request of a route, and a property of its CONNECT. A hub refuses them: it would store the messages, and
/// send them again without end.
pub const FROM_ROUTE: &str = "drover-route";

/// Why a web page is refused.
pub(crate) const NOT_LISTED: &str =
    "the origin of this web page may not call the hub: add it to the setting api.origins";

/// The origin of a request, if it is one of `api.origins`.
pub(crate) fn listed<'a>(origins: &[String], headers: &'a HeaderMap) -> Option<&'a HeaderValue> {
    headers.get(ORIGIN).filter(|origin| origins.iter().any(|it| it.as_bytes() == origin.as_bytes()))
}

/// Whether a request is not from a web page of another scheme, host or port. For such a page, the browser would use its user's
/// certificate or session (S-28). Python's MQTT client sends an `Origin`, too: the host that it connects to.
pub fn is_from_here(headers: &HeaderMap) -> bool {
    // Browsers send no `Origin` when they load an image or follow a link.
    match headers.get("sec-fetch-site").and_then(|site| site.to_str().ok()) {
        Some("cross-site" | "same-site") => return false,
        // No script can set this header, and it stays true if a reverse proxy changes `Host`.
        Some("same-origin") => return true,
        _ => {}
    }
    let Some(origin) = headers.get(ORIGIN) else { return true };
    let origin = origin.as_bytes().strip_prefix(b"https://");
    origin.zip(requested_host(headers)).is_some_and(|(origin, host)| {
        without_default_port(origin).eq_ignore_ascii_case(host.as_bytes())
    })
}

/// The host and port that the client has called, even through a reverse proxy.
///
/// The client can choose it, so use it only in the answer to that client. A page of another origin cannot, unless it is listed and
/// calls the JSON API.
pub fn requested_host(headers: &HeaderMap) -> Option<String> {
    let host = first(headers, "host").map(split_port);
    let (name, port) = first(headers, "x-forwarded-host").map(split_port).or(host)?;
    // The variable `$host` of nginx has no port. Port 80 is that of an inner proxy, because the hub needs HTTPS.
    let forwarded = first(headers, "x-forwarded-port").and_then(|port| port.parse::<u16>().ok());
    let of_host = host.filter(|(other, _)| other.eq_ignore_ascii_case(name)).and_then(|it| it.1);
    Some(match port.or(forwarded.filter(|port| *port != 80)).or(of_host) {
        None | Some(443) => name.to_owned(),
        Some(port) => format!("{name}:{port}"),
    })
}

/// Whether a reverse proxy has ended the client's TLS. The client can claim that, so use it only in the answer to that client.
pub fn is_forwarded_https(headers: &HeaderMap) -> bool {
    first(headers, "x-forwarded-proto").is_some_and(|scheme| scheme.eq_ignore_ascii_case("https"))
}

/// The value that the outermost proxy has set.
fn first<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    Some(headers.get(name)?.to_str().ok()?.split(',').next()?.trim())
}

fn split_port(authority: &str) -> (&str, Option<u16>) {
    let parts = authority.rsplit_once(':');
    let parts = parts.and_then(|(name, port)| Some((name, port.parse::<u16>().ok()?)));
    parts.map_or((authority, None), |(name, port)| (name, Some(port)))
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
        headers.insert("host", host.parse().expect("a value"));
        headers.extend(origin.map(|origin| (ORIGIN, origin.parse().expect("a value"))));
        headers
    }

    #[test]
    fn a_reverse_proxy_may_change_the_host() {
        for (name, value, is_allowed) in [
            ("sec-fetch-site", "same-origin", true),
            ("sec-fetch-site", "none", false),
            ("x-forwarded-host", "hub, inner", true),
            ("x-forwarded-host", "other", false),
        ] {
            let mut headers = headers("10.0.0.1:8443", Some("https://hub"));
            headers.insert(name, value.parse().expect("a value"));
            assert_eq!(is_from_here(&headers), is_allowed, "{name}: {value}");
        }
    }

    #[test]
    fn a_port_that_a_proxy_leaves_out_comes_from_its_other_headers() {
        for (host, forwarded_host, forwarded_port, expected) in [
            ("hub:9443", "hub", "", "hub:9443"),
            ("hub:8443", "hub", "443", "hub"),
            ("node:8443", "hub", "", "hub"),
            ("node:8443", "hub", "80", "hub"),
            ("node:8443", "hub:9443", "443", "hub:9443"),
            ("node:8443", "[::1]", "9443, 443", "[::1]:9443"),
            ("hub", "", "9443", "hub:9443"),
        ] {
            let mut headers = headers(host, None);
            let added =
                [("x-forwarded-host", forwarded_host), ("x-forwarded-port", forwarded_port)];
            for (name, value) in added.into_iter().filter(|(_, value)| !value.is_empty()) {
                headers.insert(name, value.parse().expect("a value"));
            }
            assert_eq!(requested_host(&headers).as_deref(), Some(expected), "{headers:?}");
        }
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
