//! Placeholders in the text of a rule, as in `Lift: {alert.msg}`. The rule fills them in when it raises an alarm.

use crate::query::Datum;
use crate::readings::position::is_coordinate;

/// Placeholders in one text.
const PLACEHOLDERS_MAX: usize = 4;
/// A longer value is cut.
pub(super) const VALUE_BYTES_MAX: usize = 256;
/// Stands for a name without a value.
const UNKNOWN: &str = "?";

/// Calls `value` for each name in braces, and returns the text with its results. `{{` and `}}` are braces.
///
/// `None`: a brace is not closed.
fn replace<'t>(text: &'t str, mut value: impl FnMut(&'t str) -> String) -> Option<String> {
    let (mut filled, mut rest) = (String::new(), text);
    while let Some((before, after)) = rest.split_once('{') {
        filled.push_str(&before.replace("}}", "}"));
        if let Some(after) = after.strip_prefix('{') {
            filled.push('{');
            rest = after;
        } else {
            let (name, after) = after.split_once('}')?;
            filled.push_str(&value(name));
            rest = after;
        }
    }
    Some(filled + &rest.replace("}}", "}"))
}

/// The names in a text, in their order. The error says what to change.
pub(super) fn names(text: &str) -> Result<Vec<&str>, String> {
    let mut names = Vec::new();
    let note = |name| {
        names.push(name);
        String::new()
    };
    replace(text, note)
        .ok_or("close each placeholder, as in {temperature}, or write {{ for a brace")?;
    if names.len() > PLACEHOLDERS_MAX {
        return Err(format!("use at most {PLACEHOLDERS_MAX} placeholders"));
    }
    Ok(names)
}

/// Fills a text that [`names`] has accepted with one value for each name.
pub(crate) fn fill(text: &str, values: impl IntoIterator<Item = String>) -> String {
    let mut values = values.into_iter();
    replace(text, |_| values.next().unwrap_or_default()).unwrap_or_else(|| text.to_owned())
}

/// The value of a name as people read it. A coordinate keeps all digits.
pub(crate) fn shown(name: &str, value: &Datum<'_>) -> String {
    match value {
        Datum::Bool(flag) => flag.to_string(),
        Datum::Number(number) if is_coordinate(name) => number.to_string(),
        Datum::Number(number) => rounded(*number),
        Datum::Text(text) | Datum::Numeral(_, text) if text.len() > VALUE_BYTES_MAX => {
            format!("{}…", &text[..text.floor_char_boundary(VALUE_BYTES_MAX - "…".len())])
        }
        Datum::Text(text) | Datum::Numeral(_, text) => text.to_string(),
        Datum::Undefined
        | Datum::Null
        | Datum::Time(_)
        | Datum::Array(_)
        | Datum::List(_)
        | Datum::Object => UNKNOWN.to_owned(),
    }
}

/// A number for people: at most two decimals, or three significant digits below 1.
pub fn rounded(number: f64) -> String {
    if number != 0.0 && !(1e-9..1e21).contains(&number.abs()) {
        return format!("{number:.2e}");
    }
    let text = if number.abs() < 1.0 { format!("{number:.2e}") } else { format!("{number:.2}") };
    text.parse::<f64>().map_or(text, |short| short.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_in_braces_are_filled_and_doubled_braces_are_braces() {
        let text = "{{a}} {alert.msg} at {tags.site}}}";
        assert_eq!(names(text), Ok(vec!["alert.msg", "tags.site"]));
        assert_eq!(fill(text, ["{x}", "north"].map(str::to_owned)), "{a} {x} at north}");
        assert!(names("a {b").is_err_and(|it| it.contains("write {{ for a brace")));
        assert_eq!(names(&"{a}".repeat(5)), Err("use at most 4 placeholders".to_owned()));
    }

    #[test]
    fn values_are_short() {
        let numbers =
            [7.174_405, 21.0, 0.001_234_5, 0.0, 1e300].map(|it| shown("t", &Datum::Number(it)));
        assert_eq!(numbers, ["7.17", "21", "0.00123", "0", "1.00e300"]);
        let long = shown("t", &Datum::Text("ä".repeat(200).into()));
        assert!(long.len() <= VALUE_BYTES_MAX && long.ends_with("ä…"));
        assert_eq!(shown("t", &Datum::Undefined), "?");
        assert_eq!(shown("gps.lat", &Datum::Number(47.575_12)), "47.57512");
    }
}
