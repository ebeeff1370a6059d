//! Rows of SQL as CSV (RFC 4180) for spreadsheets. Devices and people choose the texts, so none may become a formula.

use drover_core::document::Value;
use drover_core::json::render_value;

const FORMULA_STARTS: [char; 8] = ['=', '+', '-', '@', '＝', '＋', '－', '＠'];
/// A spreadsheet that splits at `;` or at tabs ignores our quotes, so a cell can also begin after these.
const SEPARATORS: [char; 4] = [';', '\t', '\r', '\n'];

/// A text as it is, nothing for null, anything else as JSON.
pub fn plain(value: &Value) -> String {
    match value {
        Value::Null => String::new(),
        Value::Text(text) => text.clone(),
        Value::Bool(_)
        | Value::Integer(_)
        | Value::Decimal(_)
        | Value::Array(_)
        | Value::Object(_) => render_value(value),
    }
}

/// One line, without its end. A text that could be a formula gets a leading `'`.
pub fn line(values: &[Value]) -> String {
    values.iter().map(cell).collect::<Vec<_>>().join(",")
}

fn cell(value: &Value) -> String {
    if matches!(value, Value::Integer(_) | Value::Decimal(_)) {
        return plain(value);
    }
    let mut text = String::new();
    for part in plain(value).split_inclusive(SEPARATORS) {
        let start =
            part.trim_start_matches(|it: char| it.is_whitespace() || it.is_control() || it == '"');
        if start.starts_with(FORMULA_STARTS) {
            text.push('\'');
        }
        text.push_str(part);
    }
    let is_plain = !text.contains([',', '"', '\n', '\r']);
    if is_plain { text } else { format!("\"{}\"", text.replace('"', "\"\"")) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_text_becomes_a_formula_and_numbers_stay_numbers() {
        for (text, written) in [
            ("=1+1", "'=1+1"),
            (" @a", "' @a"),
            ("\t-a", "\t'-a"),
            ("a;\"+b", "\"a;'\"\"+b\""),
            ("a\n＝b", "\"a\n'＝b\""),
            ("a-b", "a-b"),
            ("[1,-2]", "\"[1,-2]\""),
        ] {
            let values = [Value::Text(text.to_owned()), Value::Integer(-5), Value::Null];
            assert_eq!(line(&values), format!("{written},-5,"));
        }
    }
}
