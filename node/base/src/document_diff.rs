//! The unified diff of two documents, as `drover diff` and the history of a definition show it.

use std::time::Duration;

use drover_core::document::{Object, Value};
use drover_core::json::Rendered;
use similar::TextDiff;

/// After this time the search for the shortest diff ends. The result is still correct, but longer.
const SEARCH_MAX: Duration = Duration::from_millis(200);

/// A document as indented JSON with a final line break. Keys are sorted, and numbers keep their digits.
pub fn pretty(document: &Object) -> String {
    let text = serde_json::to_string_pretty(&Rendered(&Value::Object(document.clone())));
    text.expect("keys are texts, and memory does not fail") + "\n"
}

/// The diff from the first document to the second; empty if they are equal. Each has a label, and `None` is an absent one.
///
/// It shows all that the documents contain, so conceal their secrets first. A text of several lines, such as a script, is compared
/// line by line.
pub fn unified(before: (&str, Option<&Object>), after: (&str, Option<&Object>)) -> String {
    let [old, new] = [before.1, after.1].map(|it| it.map(lines).unwrap_or_default());
    let diff = TextDiff::configure().timeout(SEARCH_MAX).diff_lines(old.as_str(), new.as_str());
    diff.unified_diff().header(before.0, after.0).to_string()
}

/// Continues a text on a new line after each `\n` in it.
fn lines(document: &Object) -> String {
    let text = pretty(document);
    let parts = text.split(r"\\").map(|part| part.replace(r"\n", "\\n\n    "));
    parts.collect::<Vec<_>>().join(r"\\")
}

#[cfg(test)]
mod tests {
    use drover_core::json::parse_object;

    use super::*;

    #[test]
    fn a_diff_has_the_changed_lines_of_a_script_and_exact_digits() {
        let old = parse_object(br#"{"limit":1.50,"script":"a\nb\nc\\n"}"#).expect("it is JSON");
        let new = parse_object(br#"{"limit":1.5,"script":"a\nB\nc\\n"}"#).expect("it is JSON");
        let diff = unified(("old", Some(&old)), ("new", Some(&new)));
        let changed: Vec<_> = diff.lines().filter(|line| line.starts_with(['-', '+'])).collect();
        let numbers = [r#"-  "limit": 1.50,"#, r#"+  "limit": 1.5,"#];
        assert_eq!(changed, [["--- old", "+++ new"], numbers, [r"-    b\n", r"+    B\n"]].concat());
        assert_eq!(unified(("old", Some(&old)), ("new", Some(&old))), "");
    }
}
