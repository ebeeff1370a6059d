//! Reads the cells of CSV, whose numbers may be formatted for people: `21,5`, `1,234.5` or `21.5 °C`.
//!
//! A number with two meanings is an error, because a wrong guess would change it by a factor of 1,000.

use std::borrow::Cow;

use drover_core::decimal::Decimal;
use drover_core::json::render_value;
use drover_core::readings::shortest;

/// The ways in which programs write that there is no value.
const MISSING: [&str; 12] =
    ["", "null", "undefined", "nan", "na", "<na>", "n/a", "#n/a", "#div/0!", "inf", "-inf", "\\N"];
/// Thousands separators that are never decimal separators.
const GAPS: [char; 5] = [' ', '\u{a0}', '\u{202f}', '\'', '\u{2019}'];
/// Grafana's format "short" writes 1,200 as `1.20 K`, and 900 without a unit.
const MAGNITUDES: [&str; 4] = ["K", "Mil", "Bil", "Tri"];
const UNIT_CHARACTERS_MAX: usize = 8;

#[derive(Debug)]
pub enum Guess<'a> {
    Missing,
    Text,
    /// A number or a boolean, and its unit, which may be empty.
    Json(Cow<'a, str>, &'a str),
}

#[derive(Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent facts about a file")]
pub struct Numbers {
    /// The decimal separator that the user gave.
    pub decimal: Option<char>,
    /// The user has said that `K` is a unit. The cells cannot tell: all numbers of a column may be thousands.
    pub has_kelvin: bool,
    /// Spreadsheets separate fields by semicolons where the comma is the decimal separator.
    pub has_semicolons: bool,
    pub has_decimal_commas: bool,
    pub has_decimal_points: bool,
}

impl Numbers {
    /// Notes which decimal separator a cell has.
    pub fn observe(&mut self, text: &str) {
        if (self.has_semicolons || self.has_decimal_commas)
            && !self.has_decimal_points
            && text.contains('.')
        {
            let (digits, _) = split_unit(text);
            self.has_decimal_points =
                number(digits, '.').is_some() && number(digits, ',').is_none();
        }
        if !self.has_decimal_commas && text.contains(',') {
            let (digits, _) = split_unit(text);
            self.has_decimal_commas = digits.contains(',')
                && number(digits, ',').is_some()
                && (self.has_semicolons || number(digits, '.').is_none());
        }
    }

    /// A number keeps its digits. One with leading zeros is a text, such as a serial number.
    pub fn guess<'a>(&self, text: &'a str) -> Result<Guess<'a>, String> {
        let has_commas = self.decimal.map_or(self.has_decimal_commas, |mark| mark == ',');
        if !has_commas && Decimal::new(text).is_some() {
            return Ok(Guess::Json(text.into(), ""));
        }
        if MISSING.iter().any(|missing| missing.eq_ignore_ascii_case(text)) {
            return Ok(Guess::Missing);
        }
        if let Some(flag) = ["true", "false"].into_iter().find(|it| it.eq_ignore_ascii_case(text)) {
            return Ok(Guess::Json(flag.into(), ""));
        }
        let (digits, unit) = split_unit(text);
        let is_number = |mark: char| number(digits, mark).is_some();
        let is_kelvin = self.has_kelvin && unit == "K";
        if MAGNITUDES.contains(&unit) && !is_kelvin && (is_number('.') || is_number(',')) {
            let option = if unit == "K" { "--kelvin if K is the unit" } else { "--text-column" };
            return Err(format!(
                "{text:.40} may be abbreviated: export unformatted data, or give {option}"
            ));
        }
        let (usual, other) = if has_commas { (',', '.') } else { ('.', ',') };
        let is_only_grouped = digits.contains(other) && !digits.contains(usual);
        let is_mixed = self.has_decimal_points
            && digits.contains(',')
            && !digits.contains('.')
            && number(digits, '.').is_some();
        let is_unclear = self.decimal.is_none() && (is_only_grouped || is_mixed);
        match number(digits, usual) {
            Some(_) if is_unclear => {
                Err(format!("{text:.40} is ambiguous: give --decimal or --text-column"))
            }
            Some(json) => Ok(Guess::Json(json.into(), unit)),
            // Such as the address 192.168.100.200.
            None if digits.matches(usual).count() > 2 => Ok(Guess::Text),
            None => {
                Ok(number(digits, other).map_or(Guess::Text, |json| Guess::Json(json.into(), unit)))
            }
        }
    }
}

/// A unit is a short word after a space, or begins with `%` or `°`.
fn split_unit(text: &str) -> (&str, &str) {
    let is_unit = |unit: &str| {
        !unit.starts_with(|first: char| first.is_ascii_digit())
            && unit.chars().count() <= UNIT_CHARACTERS_MAX
    };
    let text = text.trim();
    let parts = text
        .find(['%', '°'])
        .map(|at| text.split_at(at))
        .or_else(|| text.rsplit_once(char::is_whitespace));
    parts
        .filter(|(_, unit)| is_unit(unit))
        .map_or((text, ""), |(digits, unit)| (digits.trim_end(), unit))
}

/// The number as JSON, if it is valid with this decimal separator.
fn number(text: &str, decimal: char) -> Option<String> {
    let text = text.replace('\u{2212}', "-");
    let (whole, fraction) = text.split_at(text.find(decimal).unwrap_or(text.len()));
    let groups: Vec<_> =
        whole.split(|it: char| matches!(it, '.' | ',') || GAPS.contains(&it)).collect();
    let (first, rest) = groups.split_first()?;
    let first = first.trim_start_matches(['-', '+']);
    let is_grouped = (1..=3).contains(&first.len())
        && !first.starts_with('0')
        && rest.iter().all(|group| group.len() == 3 && group.bytes().all(|it| it.is_ascii_digit()));
    if !rest.is_empty() && !is_grouped {
        return None;
    }
    let plain = groups.concat() + fraction.replace(decimal, ".").as_str();
    if Decimal::new(&plain).is_some() {
        return Some(plain);
    }
    let lenient =
        plain.parse::<f64>().ok().filter(|it| it.is_finite() && plain.contains(['.', '+']));
    lenient.map(|number| render_value(&shortest(number)))
}
