//! The hub's own name and logo. The sign-in page shows them, so they need no session. Only a session gets the URL of map tiles.

use axum::Router;
use axum::extract::State;
use axum::http::StatusCode;
use axum::http::header::{
    CACHE_CONTROL, CONTENT_DISPOSITION, CONTENT_SECURITY_POLICY, CONTENT_TYPE,
    X_CONTENT_TYPE_OPTIONS,
};
use axum::response::{IntoResponse as _, Response};
use axum::routing::get;
use drover_cluster::Cluster;
use drover_core::definitions::{Branding, Definition, Kind, Streets};
use serde_json::{Value, json};

const LOGO: &str = "/console/logo";
/// An image runs no script in a page. This policy covers a person who opens the address of an SVG.
const POLICY: &str = "sandbox; default-src 'none'; style-src 'unsafe-inline'; img-src data:";

pub(super) fn routes<S: Clone + Send + Sync + 'static>(cluster: Cluster) -> Router<S> {
    Router::new().route(LOGO, get(logo)).with_state(cluster)
}

/// The name, and the address of the logo. Each is empty if the hub has none. A new logo has a new address.
pub(super) fn describe(cluster: &Cluster) -> Value {
    let stored = cluster.definition(Kind::Branding, Branding::NAME).ok();
    let branding = stored.as_deref().and_then(Definition::branding);
    let has_logo = branding.is_some_and(|branding| branding.logo.is_some());
    let logo = stored.as_ref().filter(|_| has_logo).map(|it| format!("{LOGO}?{}", it.etag));
    let name = branding.map(|branding| branding.name.as_str());
    json!({ "name": name.unwrap_or_default(), "logo": logo.unwrap_or_default() })
}

/// `None`: maps have no streets.
pub(super) fn streets(cluster: &Cluster) -> Option<Streets> {
    let stored = cluster.definition(Kind::Branding, Branding::NAME).ok()?;
    stored.branding()?.streets.clone()
}

/// The URL of the tiles, and their credit. Both are empty without streets.
pub(super) fn describe_map(cluster: &Cluster) -> Value {
    let (tiles, attribution) =
        streets(cluster).map(|it| (it.tiles, it.attribution)).unwrap_or_default();
    json!({ "tiles": tiles, "attribution": attribution })
}

async fn logo(State(cluster): State<Cluster>) -> Response {
    let stored = cluster.definition(Kind::Branding, Branding::NAME).ok();
    let branding = stored.as_deref().and_then(Definition::branding);
    let Some(logo) = branding.and_then(|branding| branding.logo.as_ref()) else {
        return (StatusCode::NOT_FOUND, "this hub has no logo of its own\n").into_response();
    };
    let headers = [
        (CONTENT_TYPE, logo.media_type),
        (CONTENT_SECURITY_POLICY, POLICY),
        (CONTENT_DISPOSITION, "attachment"),
        (X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (CACHE_CONTROL, "max-age=3600"),
    ];
    (headers, logo.bytes.clone()).into_response()
}
