//! The cookies of the console. No script can read them, and no other host can set them.

use axum::http::header::{COOKIE, SET_COOKIE};
use axum::http::{HeaderMap, HeaderName};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use drover_cluster::Cluster;
use drover_edge::users::sessions::IDLE_S;

pub(super) struct Cookie {
    suffix: &'static str,
    life_s: u64,
    same_site: &'static str,
}

/// The token of a session.
pub(super) const SESSION: Cookie = Cookie { suffix: "", life_s: IDLE_S, same_site: "Strict" };
/// A single sign-on that has begun. The browser must send it when it returns from the provider's site.
pub(super) const ATTEMPT: Cookie = Cookie { suffix: "-attempt", life_s: 15 * 60, same_site: "Lax" };
/// Why a single sign-on has failed. In the address, any web site could choose the text that the sign-in page shows.
pub(super) const PROBLEM: Cookie = Cookie { suffix: "-problem", life_s: 60, same_site: "Strict" };

impl Cookie {
    /// The header that sets it. An empty value deletes it.
    pub(super) fn set(&self, cluster: &Cluster, value: &str) -> (HeaderName, String) {
        let life_s = if value.is_empty() { 0 } else { self.life_s };
        let (name, value) = (self.name(cluster), URL_SAFE_NO_PAD.encode(value));
        let rules =
            format!("Path=/; Max-Age={life_s}; Secure; HttpOnly; SameSite={}", self.same_site);
        (SET_COOKIE, format!("{name}={value}; {rules}"))
    }

    /// Its value in a request. The value was not checked.
    pub(super) fn get(&self, cluster: &Cluster, headers: &HeaderMap) -> Option<String> {
        let name = self.name(cluster);
        let cookies = headers.get_all(COOKIE).iter().filter_map(|cookies| cookies.to_str().ok());
        let mut cookies = cookies.flat_map(|cookies| cookies.split(';'));
        cookies.find_map(|cookie| decode(cookie.trim().strip_prefix(&name)?.strip_prefix('=')?))
    }

    /// Browsers do not tell the ports of a host apart, so hubs on one machine need different names.
    fn name(&self, cluster: &Cluster) -> String {
        let id = cluster.meta().map(|meta| meta.cluster_id.clone()).unwrap_or_default();
        let id: String = id.chars().filter(char::is_ascii_alphanumeric).take(12).collect();
        format!("__Host-drover-{id}{}", self.suffix)
    }
}

pub(super) fn decode(text: &str) -> Option<String> {
    String::from_utf8(URL_SAFE_NO_PAD.decode(text).ok()?).ok()
}
