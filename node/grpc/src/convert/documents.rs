//! Parses the JSON documents in requests. Numbers keep their exact digits.

use drover_core::document::Object;
use drover_core::json;

use crate::status::Invalid;

/// A twin section or a merge patch. `None` if the text is empty.
pub(crate) fn object(field: &str, text: &str) -> Result<Option<Object>, Invalid> {
    if text.is_empty() {
        return Ok(None);
    }
    let object = json::parse_document(text.as_bytes());
    object.map(Some).map_err(|invalid| Invalid::new(field, invalid.problem))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_no_object_is_refused_by_the_name_of_its_field() {
        for text in ["[1]", "7", "{", "{\"a\":NaN}"] {
            assert_eq!(object("desired", text).expect_err(text).field, "desired");
        }
        assert_eq!(object("desired", ""), Ok(None));
        assert_eq!(object("desired", "{}"), Ok(Some(Object::new())));
    }

    #[test]
    fn nesting_beyond_the_limit_is_refused_without_following_it() {
        let nested = format!("{{\"a\":{}{}}}", "[".repeat(1_000_000), "]".repeat(1_000_000));
        object("desired", &nested).expect_err("it is far too deep");
    }
}
