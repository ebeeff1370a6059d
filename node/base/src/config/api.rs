//! The section `[api]`: the web pages that may call the hub.

use url::Url;

use super::settings::Api;

impl Api {
    /// An origin must be written as browsers send it, because the node compares the texts.
    pub(super) fn problem(&self) -> Option<String> {
        self.origins.iter().find_map(|given| {
            let url = Url::parse(given).ok().filter(|url| matches!(url.scheme(), "http" | "https"));
            let origin = url.map(|url| url.origin().ascii_serialization());
            match origin.filter(|origin| !origin.contains('*')) {
                Some(origin) if origin == *given => None,
                Some(origin) => Some(format!("api.origins has {given:?}: write {origin:?}")),
                None => Some(format!(
                    "api.origins has {given:?}: write each origin in full, such as \"https://app.example.com\""
                )),
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_origin_is_written_as_browsers_send_it() {
        let problem = |origin: &str| Api { origins: vec![origin.to_owned()] }.problem();
        for valid in ["https://app.example", "http://localhost:8000", "https://[::1]:8443"] {
            assert_eq!(problem(valid), None);
        }
        for close in ["https://app.example/", "https://APP.example", "https://app.example:443"] {
            assert!(problem(close).expect(close).ends_with("write \"https://app.example\""));
        }
        for wrong in ["*", "null", "", "app.example", "https://*.example", "file:///app"] {
            assert!(problem(wrong).expect(wrong).contains("in full"));
        }
    }
}
