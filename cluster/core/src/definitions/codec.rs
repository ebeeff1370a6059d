//! Codecs: JavaScript or a protobuf schema that turns the bytes of a device into JSON, and commands into bytes.
//!
//! ```json
//! {"javascript": "function decodeUplink(input) { … }", "examples": [{"hex": "07", "decoded": {"level": 7}}]}
//! ```
//!
//! The core checks only shape and size. The node that takes a put compiles the source and runs the examples.

use super::guard::Existing;
use super::{
    Define, Definition, Kind, Members, Properties, Spec, WrittenBy, check_room, violation,
};
use crate::access::Permission;
use crate::document::{self, Object, Violation};
use crate::meta::MetaRefusal;

/// A tenth of the vendors' codecs is larger than other definitions may be.
const CODEC_SOURCE_BYTES_MAX: usize = 512 * 1024;
/// With its examples, as JSON. It fits into one entry of the log.
const CODEC_BYTES_MAX: usize = 768 * 1024;
/// Each node has all codecs in its memory, and each snapshot of the meta state has them.
const ALL_CODECS_BYTES_MAX: usize = 32 * 1024 * 1024;
const CODECS_MAX: usize = 1_000;

/// The source stays in the document, so that it is in memory once.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Codec {
    bytes: usize,
}

impl Definition {
    fn codec_bytes(&self) -> usize {
        if let Spec::Codec(codec) = self.content.spec() { codec.bytes } else { 0 }
    }
}

impl Define for Codec {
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
        document::check_nesting(document)?;
        document::check_json_size(document, CODEC_BYTES_MAX)?;
        let mut members = Members::given(document);
        let (key, source) = match (members.text("javascript")?, members.text("protobuf")?) {
            (Some(source), None) => ("javascript", source),
            (None, Some(source)) => ("protobuf", source),
            _ => return Err(violation("", "give the source in either javascript or protobuf")),
        };
        if source.len() > CODEC_SOURCE_BYTES_MAX {
            return Err(violation(key, format!("use at most {CODEC_SOURCE_BYTES_MAX} bytes")));
        }
        members.text("description")?;
        members.list("examples")?;
        members.end()?;
        Ok(Self { bytes: document::json_size(document) })
    }

    fn admit(&self, name: &str, all: &Existing<'_>) -> Result<(), MetaRefusal> {
        check_room(all, Kind::Codec, name, CODECS_MAX)?;
        let others = all.of_kind(Kind::Codec).filter(|other| other.name != name);
        if others.map(Definition::codec_bytes).sum::<usize>() + self.bytes > ALL_CODECS_BYTES_MAX {
            let problem = format!(
                "all codecs together may have {ALL_CODECS_BYTES_MAX} bytes: delete one first"
            );
            return Err(MetaRefusal::InvalidDefinition { path: name.to_owned(), problem });
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::definitions::fixtures::{copies, stored};
    use crate::documents::{members, text};
    use crate::testing::object;

    #[test]
    fn codecs_have_a_limit_each_and_together() {
        let read = |source, description| {
            let [source, description] = [source, description].map(|bytes| text(";".repeat(bytes)));
            Codec::read(&members([("javascript", source), ("description", description)])).ok()
        };
        assert_eq!(read(524_288, 262_110), Some(Codec { bytes: 786_432 }));
        assert_eq!([read(524_289, 0), read(524_288, 262_111)], [None, None]);
        Codec::read(&object("{javascript:a,protobuf:b}")).expect_err("both");
        Codec::read(&object("{javascript:a,examples:[[[[[[[[[[[1]]]]]]]]]]]}")).expect_err("deep");

        // Each has 16 bytes.
        let all = copies(&stored(Kind::Codec, "c", &object("{protobuf:a}")), 2);
        let fits = |name, bytes| Codec { bytes }.admit(name, &Existing::new(&all)).is_ok();
        assert!(fits("new", 33_554_400) && !fits("new", 33_554_401));
        assert!(fits("c0", 33_554_416), "it replaces one");
    }
}
