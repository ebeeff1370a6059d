//! The spelling of paths. Fixed segments may have any case, and a slash may follow the last segment.
//!
//! The SDK for C# writes `deviceBound`, and the one for C writes `files/`. The router compares exactly, so the listener corrects
//! a path before routing it.

use axum::http::Uri;

/// The paths that devices use. `{}` stands for an id, which keeps its case.
const PATTERNS: [&str; 11] = [
    "/devices/{}/messages/events",
    "/devices/{}/messages/devicebound",
    "/devices/{}/messages/devicebound/{}",
    "/devices/{}/messages/devicebound/{}/abandon",
    "/devices/{}/modules/{}/messages/events",
    "/devices/{}/modules/{}/messages/devicebound",
    "/devices/{}/modules/{}/messages/devicebound/{}",
    "/devices/{}/modules/{}/messages/devicebound/{}/abandon",
    "/devices/{}/files",
    "/devices/{}/files/notifications",
    "/devices/{}/files/notifications/{}",
];

/// The URI as the router spells it. `None`, without an allocation: it is spelled so already, or it is not a device's.
pub(crate) fn respelled(uri: &Uri) -> Option<Uri> {
    let path = uri.path();
    let pattern = PATTERNS.into_iter().find(|pattern| fits(pattern, path))?;
    let pairs = pattern.split('/').zip(path.split('/'));
    let segments =
        pairs.map(|(wanted, given)| if variable(wanted).is_some() { given } else { wanted });
    if segments.clone().eq(path.split('/')) {
        return None;
    }
    let mut target = segments.collect::<Vec<_>>().join("/");
    if let Some(query) = uri.query() {
        target.push('?');
        target.push_str(query);
    }
    let mut parts = uri.clone().into_parts();
    parts.path_and_query = Some(target.parse().ok()?);
    Uri::from_parts(parts).ok()
}

pub(crate) fn segments(path: &str) -> impl Iterator<Item = &str> {
    path.strip_suffix('/').unwrap_or(path).split('/').skip(1)
}

/// The name in a segment such as `{device}`. `None`: the segment is fixed.
pub(crate) fn variable(segment: &str) -> Option<&str> {
    segment.strip_prefix('{')?.strip_suffix('}')
}

/// Whether a path matches a pattern. A variable matches any segment that is not empty.
pub(crate) fn fits(pattern: &str, path: &str) -> bool {
    let mut left = segments(path);
    let begins_so = segments(pattern).all(|wanted| match left.next() {
        Some(given) if variable(wanted).is_some() => !given.is_empty(),
        Some(given) => given.eq_ignore_ascii_case(wanted),
        None => false,
    });
    begins_so && left.next().is_none()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn changed(uri: &str) -> Option<String> {
        respelled(&uri.parse().expect("a URI")).map(|uri| uri.to_string())
    }

    #[test]
    fn ids_and_the_query_keep_their_spelling() {
        for pattern in PATTERNS {
            let usual = format!("{pattern}?A=b/").replace("{}", "Files%2B");
            let odd = format!("{}/?A=b/", pattern.to_uppercase()).replace("{}", "Files%2B");
            assert_eq!(changed(&usual), None);
            assert_eq!(changed(&odd), Some(usual));
        }
    }

    #[test]
    fn paths_of_pages_back_ends_and_blobs_stay() {
        for path in ["/", "/devices/a/Messages/", "/Devices/a/modules/Files", "/uploads/a/Files/"] {
            assert_eq!(changed(path), None, "{path}");
        }
    }
}
