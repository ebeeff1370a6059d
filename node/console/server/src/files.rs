//! The files of the console. `build.rs` makes them from `node/console`, compressed.
//!
//! The name of a file contains a hash of its content, so browsers keep it for ever. Only the page itself and the manual are
//! asked for anew.

use axum::extract::Path;
use axum::http::header::{
    ACCEPT, ACCEPT_ENCODING, CACHE_CONTROL, CONTENT_ENCODING, CONTENT_SECURITY_POLICY,
    CONTENT_TYPE, REFERRER_POLICY, VARY, X_CONTENT_TYPE_OPTIONS,
};
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use axum::response::{IntoResponse as _, Response};
use drover_cluster::Cluster;

use super::branding;

/// A file as it is, and compressed with Brotli.
struct File {
    name: &'static str,
    plain: &'static [u8],
    brotli: &'static [u8],
}

include!(concat!(env!("OUT_DIR"), "/console.rs"));

const PAGE: &str = "index.html";
const MANUAL: &str = "manual/";
/// Nothing from elsewhere, no script or style inside the page, and no frame around it. Drawings are blobs, and Leaflet cancels a
/// tile with a `data:` URL. The tile server, if there is one, follows at the end.
const POLICY: &str = "default-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; \
                      img-src 'self' blob: data:";
const KINDS: [(&str, &str); 6] = [
    (".html", "text/html; charset=utf-8"),
    (".js", "text/javascript; charset=utf-8"),
    (".css", "text/css; charset=utf-8"),
    (".svg", "image/svg+xml"),
    (".png", "image/png"),
    (".txt", "text/plain; charset=utf-8"),
];

/// The headers and the body of the page. `None` if this build has no console.
pub fn page(cluster: &Cluster) -> Option<(HeaderMap, &'static [u8])> {
    let page = FILES.iter().find(|file| file.name == PAGE)?;
    let headers = [
        (CONTENT_TYPE, "text/html; charset=utf-8"),
        (CACHE_CONTROL, "no-cache"),
        (REFERRER_POLICY, "same-origin"),
        (X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (VARY, "Accept"),
    ];
    let headers = headers.map(|(name, value)| (name, HeaderValue::from_static(value)));
    let streets = branding::streets(cluster);
    let policy = streets.map_or_else(|| POLICY.to_owned(), |it| format!("{POLICY} {}", it.origin));
    let policy = (CONTENT_SECURITY_POLICY, policy.parse().expect("an origin is ASCII"));
    Some((headers.into_iter().chain([policy]).collect(), page.plain))
}

pub(super) async fn file(Path(name): Path<String>, headers: HeaderMap) -> Response {
    let Some(file) = FILES.iter().find(|file| file.name == name && name != PAGE) else {
        return (StatusCode::NOT_FOUND, "load the page again: this file is of another version\n")
            .into_response();
    };
    let kind = KINDS.iter().find(|(ending, _)| name.ends_with(ending));
    let policy = name.starts_with(MANUAL).then_some([(CONTENT_SECURITY_POLICY, POLICY)]);
    let lifetime =
        if name.starts_with(MANUAL) { "no-cache" } else { "public, max-age=31536000, immutable" };
    let shared = [
        (CONTENT_TYPE, kind.map_or("application/octet-stream", |(_, kind)| kind)),
        (CACHE_CONTROL, lifetime),
        (X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (VARY, "Accept-Encoding"),
    ];
    if names(&headers, ACCEPT_ENCODING, "br") {
        return (shared, policy, [(CONTENT_ENCODING, "br")], file.brotli).into_response();
    }
    (shared, policy, file.plain).into_response()
}

/// Browsers ask for HTML. Terminals accept anything.
pub(super) fn is_browser(headers: &HeaderMap) -> bool {
    names(headers, ACCEPT, "text/html")
}

/// Whether a header with a list, such as `gzip, br;q=0.9`, has this item.
fn names(headers: &HeaderMap, header: HeaderName, item: &str) -> bool {
    let listed = headers.get(header).and_then(|listed| listed.to_str().ok()).unwrap_or_default();
    listed
        .split(',')
        .any(|listed| listed.split(';').next().is_some_and(|listed| listed.trim() == item))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_file_is_compressed_for_those_who_can_read_it() {
        #[expect(
            clippy::case_sensitive_file_extension_comparisons,
            reason = "the build names them"
        )]
        let Some(script) = FILES.iter().find(|file| file.name.ends_with(".js")) else { return };
        for (accepted, encoding) in
            [("gzip, br;q=0.9", Some("br")), ("gzip, brotli", None), ("", None)]
        {
            let headers =
                HeaderMap::from_iter([(ACCEPT_ENCODING, accepted.parse().expect("a value"))]);
            let response = file(Path(script.name.to_owned()), headers).await;
            assert_eq!(response.status(), StatusCode::OK);
            let said =
                response.headers().get(CONTENT_ENCODING).map(|said| said.to_str().expect("text"));
            assert_eq!(said, encoding, "{accepted}");
        }
    }

    #[tokio::test]
    async fn a_file_of_another_version_is_not_taken_for_the_page() {
        for name in ["assets/index-0ld.js", "", PAGE, "../Cargo.toml"] {
            assert_eq!(
                file(Path(name.to_owned()), HeaderMap::new()).await.status(),
                StatusCode::NOT_FOUND,
                "{name}"
            );
        }
    }

    #[test]
    fn the_page_is_small_and_has_no_script_inside() {
        let Some(page) = FILES.iter().find(|file| file.name == PAGE) else { return };
        let text = std::str::from_utf8(page.plain).expect("text");
        assert!(text.len() < 2_048, "{} bytes", text.len());
        assert!(
            !text.contains("<script>") && !text.contains("<style") && !text.contains("style="),
            "{text}"
        );
    }
}
