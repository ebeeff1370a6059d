//! The name and the logo that the console shows in place of Drover's, also before a sign-in. And the streets of its maps.
//!
//! ```json
//! {"name": "Polar Freight", "svg": "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 24 24\">…</svg>"}
//! {"base64": "iVBORw0KGgo…"}
//! {"tiles": "https://tiles.example.com/{z}/{x}/{y}.png", "attribution": "© Example"}
//! ```
//!
//! The core checks only format and size. A logo is never sanitized: nodes serve it in a sandbox (decision 112).

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use super::drawing::is_svg;
use super::streets::Streets;
use super::{Define, Definition, Members, Properties, Spec, WrittenBy, violation};
use crate::access::Permission;
use crate::document::{Object, Violation};
use crate::meta::MetaRefusal;

/// Anyone can fetch the logo, and the first page loads it.
const LOGO_BYTES_MAX: usize = 32 * 1024;
const BRAND_CHARACTERS_MAX: usize = 40;
/// The first bytes of a file, and its media type.
const FORMATS: [(&[u8], &str); 3] =
    [(b"\x89PNG\r\n\x1a\n", "image/png"), (b"\xff\xd8\xff", "image/jpeg"), (b"RIFF", "image/webp")];

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Branding {
    /// Empty if the hub has none.
    pub name: String,
    pub logo: Option<Logo>,
    pub streets: Option<Streets>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Logo {
    pub media_type: &'static str,
    pub bytes: Vec<u8>,
}

impl Branding {
    /// The name of the only definition of this kind.
    pub const NAME: &'static str = "console";
}

impl Define for Branding {
    const PROPERTIES: Properties = Properties {
        read: &[Permission::ClusterAdmin],
        write: &[Permission::ClusterAdmin],
        written_by: WrittenBy::Clients,
        hub_fields: &[],
        secrets: &[],
        secrets_sent_to: &[],
        skips_unchanged: false,
        file_rank: Some(0),
    };

    fn read(document: &Object) -> Result<Self, Violation> {
        let mut members = Members::given(document);
        let name = members.text("name")?.unwrap_or_default().to_owned();
        if name.chars().count() > BRAND_CHARACTERS_MAX || name.contains(char::is_control) {
            let advice = format!("use at most {BRAND_CHARACTERS_MAX} characters, on one line");
            return Err(violation("name", advice));
        }
        let logo = match (members.text("svg")?, members.text("base64")?) {
            (None, None) => None,
            (Some(svg), None) if is_svg(svg) => {
                Some(Logo::new("svg", "image/svg+xml", svg.as_bytes().to_vec())?)
            }
            (Some(_), None) => return Err(violation("svg", "give the text of an SVG file")),
            (None, Some(encoded)) => Some(Logo::decode(encoded)?),
            (Some(_), Some(_)) => {
                return Err(violation("", "give the logo in either svg or base64"));
            }
        };
        let streets = Streets::read(&mut members)?;
        members.end()?;
        Ok(Self { name, logo, streets })
    }

    fn check_name(name: &str) -> Result<(), MetaRefusal> {
        if name == Self::NAME {
            return Ok(());
        }
        let problem = format!("a hub has one branding: name it {}", Self::NAME);
        Err(MetaRefusal::InvalidDefinition { path: "branding".to_owned(), problem })
    }
}

impl Logo {
    fn new(key: &str, media_type: &'static str, bytes: Vec<u8>) -> Result<Self, Violation> {
        if bytes.len() > LOGO_BYTES_MAX {
            let size = bytes.len();
            let problem = format!("the logo has {size} bytes, and the limit is {LOGO_BYTES_MAX}");
            return Err(violation(key, problem));
        }
        Ok(Self { media_type, bytes })
    }

    fn decode(encoded: &str) -> Result<Self, Violation> {
        let bytes =
            STANDARD.decode(encoded).map_err(|wrong| violation("base64", wrong.to_string()))?;
        let found = FORMATS.into_iter().find(|(signature, _)| bytes.starts_with(signature));
        let (_, media_type) =
            found.ok_or_else(|| violation("base64", "use a PNG, JPEG or WebP file"))?;
        Self::new("base64", media_type, bytes)
    }
}

impl Definition {
    /// `None`: it is not the branding.
    pub fn branding(&self) -> Option<&Branding> {
        if let Spec::Branding(branding) = self.content.spec() { Some(branding) } else { None }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::definitions::fixtures::stored;
    use crate::definitions::{All, Kind};
    use crate::documents::{members, text};
    use crate::testing::{define, object};

    fn encoded(signature: &[u8], bytes: usize) -> Object {
        let mut image = signature.to_vec();
        image.resize(bytes, 0);
        members([("base64", text(STANDARD.encode(image)))])
    }

    #[test]
    fn a_logo_is_a_small_image_whose_content_decides_its_media_type() {
        for (signature, media_type) in FORMATS {
            let largest = encoded(signature, 32_768);
            let logo = Branding::read(&largest).expect("legal").logo.expect("a logo");
            assert_eq!(logo.media_type, media_type);
            define(&mut All::new(), Kind::Branding, Branding::NAME, largest).expect("it fits");
        }
        for (document, path) in [
            (encoded(b"RIFF", 32_769), "base64"),
            (encoded(b"<script>", 20), "base64"),
            (members([("svg", text("<svg/>".repeat(6_000)))]), "svg"),
            (object("{svg:<html/>}"), "svg"),
            (object("{svg:<svg/>,base64:AAAA}"), ""),
            (members([("name", text("x".repeat(41)))]), "name"),
            (members([("name", text("two\nlines"))]), "name"),
            (object("{url:x}"), "url"),
        ] {
            assert_eq!(Branding::read(&document).expect_err("refused").path, path);
        }
        define(&mut All::new(), Kind::Branding, "other", Object::new()).expect_err("only one");
    }

    #[test]
    fn a_branding_has_a_name_of_up_to_40_characters_and_may_have_an_svg() {
        let name = "ä".repeat(40);
        let document = members([("name", text(&name)), ("svg", text("<svg/>"))]);
        let logo = Some(Logo { media_type: "image/svg+xml", bytes: b"<svg/>".to_vec() });
        let definition = stored(Kind::Branding, Branding::NAME, &document);
        assert_eq!(definition.branding(), Some(&Branding { name, logo, streets: None }));
    }
}
