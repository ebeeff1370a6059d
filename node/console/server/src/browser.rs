//! Describes the browser of a request, for the list of sessions and the audit log.

use axum::http::HeaderMap;
use axum::http::header::USER_AGENT;
use drover_core::audit::Protocol;
use drover_edge::peer::Peer;
use drover_edge::users::sessions::Origin;

/// A word of `User-Agent`, and what it stands for. The first match counts, because browsers also name their ancestors.
const BROWSERS: [(&str, &str); 4] =
    [("Edg/", "Edge"), ("Firefox/", "Firefox"), ("Chrome/", "Chrome"), ("Safari/", "Safari")];
const SYSTEMS: [(&str, &str); 6] = [
    ("Android", "Android"),
    ("iPhone", "iOS"),
    ("iPad", "iPadOS"),
    ("Windows", "Windows"),
    ("Macintosh", "macOS"),
    ("Linux", "Linux"),
];

pub(super) fn origin(peer: &Peer, headers: &HeaderMap) -> Origin {
    let agent = headers.get(USER_AGENT).and_then(|agent| agent.to_str().ok()).unwrap_or_default();
    let find = |known: &[(&str, &'static str)]| {
        known.iter().find(|(word, _)| agent.contains(word)).map(|(_, name)| *name)
    };
    let system = find(&SYSTEMS).map(|system| format!(" on {system}")).unwrap_or_default();
    let client = format!("{}{system}", find(&BROWSERS).unwrap_or("browser"));
    Origin { address: peer.address, protocol: Protocol::Console, client }
}
