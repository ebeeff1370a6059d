//! Drawings: images of a site, on which dashboards place live values.
//!
//! ```json
//! {"svg": "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 800 400\">…</svg>"}
//! {"base64": "iVBORw0KGgo…"}
//! ```
//!
//! The core checks only format and size. A drawing is never sanitized: no node serves one under a URL, and the console shows it
//! as an image, in which browsers run no script and load nothing (decision 71).

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use super::guard::Existing;
use super::owner::{self, Usage};
use super::{
    Define, Definition, Kind, Members, Properties, Spec, WrittenBy, check_room, violation,
};
use crate::access::Permission;
use crate::document::{self, Object, Violation};
use crate::meta::MetaRefusal;

/// The largest image. In base64 it still fits into one entry of the log.
pub const DRAWING_BYTES_MAX: usize = 720 * 1024;
/// As JSON, with its escapes.
const DOCUMENT_BYTES_MAX: usize = 1024 * 1024;
/// Each node has all drawings in its memory, and each snapshot of the meta state has them.
const ALL_DRAWINGS_BYTES_MAX: usize = 32 * 1024 * 1024;
const DRAWINGS_MAX: usize = 200;
/// The first bytes of PNG, JPEG, WebP and gzip. A gzip file is taken for a compressed SVG.
const SIGNATURES: [&[u8]; 4] = [b"\x89PNG\r\n\x1a\n", b"\xff\xd8\xff", b"RIFF", b"\x1f\x8b"];

/// The image stays in the document, so that it is in memory once.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Drawing {
    bytes: usize,
}

impl Drawing {
    pub(super) fn usage(&self) -> Vec<Usage> {
        vec![
            Usage { of: "saved drawings", amount: 1, limit: DRAWINGS_MAX },
            Usage { of: "bytes of drawings", amount: self.bytes, limit: ALL_DRAWINGS_BYTES_MAX },
        ]
    }
}

impl Definition {
    fn drawing_bytes(&self) -> usize {
        if let Spec::Drawing(drawing) = self.content.spec() { drawing.bytes } else { 0 }
    }
}

pub(super) fn is_svg(text: &str) -> bool {
    text.trim_start_matches('\u{feff}').trim_start().starts_with('<') && text.contains("<svg")
}

impl Define for Drawing {
    const PROPERTIES: Properties = Properties {
        read: &[Permission::ServiceRead, Permission::ClusterAdmin],
        write: &[Permission::ServiceConnect, Permission::ClusterAdmin],
        written_by: WrittenBy::Clients,
        hub_fields: &[],
        secrets: &[],
        secrets_sent_to: &[],
        skips_unchanged: false,
        file_rank: Some(1),
    };

    fn read(document: &Object) -> Result<Self, Violation> {
        let mut members = Members::of(document);
        let (key, bytes) = match (members.text("svg")?, members.text("base64")?) {
            (Some(svg), None) if is_svg(svg) => ("svg", svg.len()),
            (Some(_), None) => return Err(violation("svg", "give the text of an SVG file")),
            (None, Some(encoded)) => ("base64", decoded_bytes(encoded)?),
            _ => return Err(violation("", "give the image in either svg or base64")),
        };
        owner::take(&mut members)?;
        members.end()?;
        if bytes > DRAWING_BYTES_MAX {
            let problem = format!(
                "the image has {bytes} bytes, and the limit is {DRAWING_BYTES_MAX}: upload it in \
                 the console, which compresses it"
            );
            return Err(violation(key, problem));
        }
        document::check_json_size(document, DOCUMENT_BYTES_MAX)?;
        Ok(Self { bytes: document::json_size(document) })
    }

    fn admit(&self, name: &str, all: &Existing<'_>) -> Result<(), MetaRefusal> {
        check_room(all, Kind::Drawing, name, DRAWINGS_MAX)?;
        let others = all.of_kind(Kind::Drawing).filter(|other| other.name != name);
        let bytes = others.map(Definition::drawing_bytes).sum::<usize>() + self.bytes;
        if bytes > ALL_DRAWINGS_BYTES_MAX {
            let problem = format!(
                "all drawings together may have {ALL_DRAWINGS_BYTES_MAX} bytes: delete one first"
            );
            return Err(MetaRefusal::InvalidDefinition { path: name.to_owned(), problem });
        }
        Ok(())
    }
}

fn decoded_bytes(encoded: &str) -> Result<usize, Violation> {
    let image = STANDARD.decode(encoded).map_err(|wrong| violation("base64", wrong.to_string()))?;
    if !SIGNATURES.iter().any(|signature| image.starts_with(signature)) {
        return Err(violation("base64", "use an SVG, PNG, JPEG or WebP file"));
    }
    Ok(image.len())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::definitions::fixtures::{copies, stored};
    use crate::document::Value;
    use crate::testing::object;

    fn encoded(signature: &[u8], bytes: usize) -> Object {
        let mut image = signature.to_vec();
        image.resize(bytes, 0);
        Object::from([("base64".to_owned(), Value::Text(STANDARD.encode(image)))])
    }

    #[test]
    fn only_images_are_drawings() {
        assert!(Drawing::read(&object("{svg:<svg/>}")).is_ok());
        for signature in SIGNATURES {
            assert!(Drawing::read(&encoded(signature, 20)).is_ok());
        }
        for (document, path) in [
            (object("{}"), ""),
            (object("{svg:<svg/>,base64:AAAA}"), ""),
            (object("{svg:<html/>}"), "svg"),
            (object("{svg:quoted<svg/>}"), "svg"),
            (object("{base64:%}"), "base64"),
            (object("{svg:<svg/>,url:x}"), "url"),
            (encoded(b"%PDF-1.7", 20), "base64"),
        ] {
            assert_eq!(Drawing::read(&document).expect_err("refused").path, path, "{document:?}");
        }
    }

    #[test]
    fn drawings_have_a_limit_each_and_together() {
        let read = |bytes| Drawing::read(&encoded(SIGNATURES[0], bytes)).ok();
        assert_eq!([read(737_280), read(737_281)], [Some(Drawing { bytes: 983_053 }), None]);
        // JSON takes six bytes for a control character.
        let escaped = |tail| object(&format!("{{svg:<svg{}{tail}}}", "\0".repeat(174_760)));
        assert_eq!(Drawing::read(&escaped("/>")), Ok(Drawing { bytes: 1_048_576 }));
        Drawing::read(&escaped(" />")).expect_err("one byte more");

        // Each has 16 bytes.
        let all = copies(&stored(Kind::Drawing, "d", &object("{svg:<svg/>}")), 2);
        let fits = |name, bytes| Drawing { bytes }.admit(name, &Existing::new(&all)).is_ok();
        assert!(fits("new", 33_554_400) && !fits("new", 33_554_401));
        assert!(fits("d0", 33_554_416), "it replaces one");
        let usage = Drawing { bytes: 7 }.usage().into_iter().map(|it| (it.amount, it.limit));
        assert!(usage.eq([(1, 200), (7, 33_554_432)]));
    }
}
