//! The section `[map]`: the tile server behind the console's maps.

use super::settings::Map;

const PLACEHOLDERS: [&str; 3] = ["{z}", "{x}", "{y}"];

impl Map {
    /// The tile server as a source of a Content Security Policy, such as `https://tiles.example.com`.
    ///
    /// `None` if there is none, or if its host has a character that could extend the policy.
    pub fn origin(&self) -> Option<String> {
        let (host, _) = self.tiles.strip_prefix("https://")?.split_once('/')?;
        let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "-.:".contains(letter);
        (!host.is_empty() && host.chars().all(is_plain)).then(|| format!("https://{host}"))
    }

    pub(super) fn problem(&self) -> Option<String> {
        let rest = PLACEHOLDERS.iter().fold(self.tiles.clone(), |rest, it| rest.replace(it, ""));
        let has_all = PLACEHOLDERS.iter().all(|placeholder| self.tiles.contains(placeholder));
        let problem = if self.tiles.is_empty() {
            return None;
        } else if self.origin().is_none() {
            "map.tiles must be an https:// URL with one host, without a login or {s}"
        } else if !has_all || rest.contains('{') {
            "map.tiles needs {z}, {x}, {y} and no other placeholder, as in https://tiles.example.com/{z}/{x}/{y}.png"
        } else {
            return None;
        };
        Some(problem.to_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tile_server_is_one_host() {
        let map = |tiles: &str| Map { tiles: tiles.to_owned(), ..Map::default() };
        let valid = map("https://maps.example:8443/{z}/{x}/{y}.png?key=7");
        assert_eq!(
            (valid.problem(), valid.origin().unwrap()),
            (None, "https://maps.example:8443".into())
        );
        assert_eq!((map("").problem(), map("").origin()), (None, None));
        for tiles in [
            "http://maps.example/{z}/{x}/{y}",
            "https://{s}.maps.example/{z}/{x}/{y}",
            "https://*/{z}/{x}/{y}",
            "https://maps.example; script-src *;/{z}/{x}/{y}",
            "https://maps.example/{z}/{x}",
            "https://maps.example/{z}/{x}/{y}?key={key}",
        ] {
            assert!(map(tiles).problem().is_some(), "{tiles}");
        }
    }
}
