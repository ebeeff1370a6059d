//! The tile server behind the console's maps, which is a part of the branding.
//!
//! Nodes add its origin to the page's Content Security Policy, so the origin has no character that could extend the policy.

use super::{Members, violation};
use crate::document::Violation;

const PLACEHOLDERS: [&str; 3] = ["{z}", "{x}", "{y}"];
const TILES_BYTES_MAX: usize = 500;
const ATTRIBUTION_CHARACTERS_MAX: usize = 200;
/// Its licence requires this credit.
const OPEN_STREET_MAP: (&str, &str) =
    ("https://tile.openstreetmap.org", "© OpenStreetMap contributors");

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Streets {
    /// The URL of raster tiles, with `{z}`, `{x}` and `{y}`.
    pub tiles: String,
    /// Such as `https://tiles.example.com`.
    pub origin: String,
    /// Plain text. It may be empty.
    pub attribution: String,
}

impl Streets {
    /// `None`: maps have no streets.
    pub(super) fn read(members: &mut Members<'_>) -> Result<Option<Self>, Violation> {
        let tiles = members.text("tiles")?.unwrap_or_default().to_owned();
        let mut attribution = members.text("attribution")?.unwrap_or_default().to_owned();
        if attribution.chars().count() > ATTRIBUTION_CHARACTERS_MAX {
            let advice = format!("use at most {ATTRIBUTION_CHARACTERS_MAX} characters");
            return Err(violation("attribution", advice));
        }
        if tiles.is_empty() {
            return Ok(None);
        }
        if tiles.len() > TILES_BYTES_MAX {
            return Err(violation("tiles", format!("use at most {TILES_BYTES_MAX} bytes")));
        }
        let Some(origin) = origin_of(&tiles) else {
            let advice = "give an https:// URL with one host, without a login or {s}";
            return Err(violation("tiles", advice));
        };
        let rest = PLACEHOLDERS.iter().fold(tiles.clone(), |rest, it| rest.replace(it, ""));
        if !PLACEHOLDERS.iter().all(|it| tiles.contains(it)) || rest.contains('{') {
            let advice = "use {z}, {x}, {y} and no other placeholder, as in https://tiles.example.com/{z}/{x}/{y}.png";
            return Err(violation("tiles", advice));
        }
        if attribution.is_empty() && origin == OPEN_STREET_MAP.0 {
            attribution.push_str(OPEN_STREET_MAP.1);
        }
        Ok(Some(Self { tiles, origin, attribution }))
    }
}

fn origin_of(tiles: &str) -> Option<String> {
    let (host, _) = tiles.strip_prefix("https://")?.split_once('/')?;
    let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "-.:".contains(letter);
    (!host.is_empty() && host.chars().all(is_plain)).then(|| format!("https://{host}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::documents::{members, text};

    fn read(tiles: &str) -> Result<Option<Streets>, Violation> {
        Streets::read(&mut Members::given(&members([("tiles", text(tiles))])))
    }

    #[test]
    fn a_tile_server_is_one_host() {
        let own = read("https://maps.example:8443/{z}/{x}/{y}.png?key=7").expect("legal");
        assert_eq!(own.expect("streets").origin, "https://maps.example:8443");
        assert_eq!(read("").expect("legal"), None);
        for tiles in [
            "http://maps.example/{z}/{x}/{y}",
            "https://{s}.maps.example/{z}/{x}/{y}",
            "https://*/{z}/{x}/{y}",
            "https://maps.example; script-src *;/{z}/{x}/{y}",
            "https://maps.example/{z}/{x}",
            "https://maps.example/{z}/{x}/{y}?key={key}",
        ] {
            assert_eq!(read(tiles).expect_err(tiles).path, "tiles");
        }
    }

    #[test]
    fn open_street_map_gets_its_credit() {
        let streets = read("https://tile.openstreetmap.org/{z}/{x}/{y}.png").expect("legal");
        assert_eq!(streets.expect("streets").attribution, "© OpenStreetMap contributors");
    }
}
