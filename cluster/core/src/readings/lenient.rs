//! Reads JSON as firmware writes it: `printf` prints `nan` for a failed sensor, and Arduino prints `ovf`.

use crate::decimal::Decimal;
use crate::document::Value;
use crate::json::parse_value;

/// Parses a body. A value that is not JSON becomes null, and a byte that is not UTF-8 becomes U+FFFD.
pub fn parse(body: &[u8]) -> Option<Value> {
    parse_value(body).ok().or_else(|| {
        let has_members = matches!(body.trim_ascii_start().first(), Some(b'{' | b'['));
        has_members
            .then(|| parse_value(repaired(&String::from_utf8_lossy(body)).as_bytes()).ok())?
    })
}

fn repaired(mut text: &str) -> String {
    let mut repaired = String::with_capacity(text.len());
    while let Some(end) = text.find(['{', '}', '[', ']', ',', ':', '"']) {
        let (word, rest) = text.split_at(end);
        let word = word.trim();
        let is_missing = word.is_empty() && repaired.ends_with(':') && rest.starts_with([',', '}']);
        let is_number = || Decimal::new(word).is_some_and(|number| number.is_within_doubles());
        let is_json = matches!(word, "" | "true" | "false" | "null") || is_number();
        repaired.push_str(if is_json && !is_missing { word } else { "null" });
        let (kept, rest) =
            rest.split_at(if rest.starts_with('"') { string_length(rest) } else { 1 });
        repaired.push_str(kept);
        text = rest;
    }
    repaired + text
}

/// The length of the string that a text begins with, including both quotes.
fn string_length(text: &str) -> usize {
    let mut is_escaped = true;
    let end = text.bytes().position(|byte| {
        let is_end = byte == b'"' && !is_escaped;
        is_escaped = byte == b'\\' && !is_escaped;
        is_end
    });
    end.map_or(text.len(), |end| end + 1)
}
