//! Functions of expressions (Azure IoT Hub: query language).

pub(super) mod places;

use std::fmt;
use std::ops::RangeInclusive;

use super::Datum;

/// A function. An argument of a wrong type makes the result undefined.
pub(super) struct Function {
    name: &'static str,
    pub(super) arguments: RangeInclusive<usize>,
    pub(super) call: for<'a> fn(&[Datum<'a>]) -> Datum<'a>,
}

impl Function {
    /// About how many bytes a call reads of each argument. A test of a type reads none.
    pub(super) fn cost(&self, given: &[Datum<'_>]) -> impl Iterator<Item = usize> {
        given.iter().filter(|_| !self.name.starts_with("IS_")).map(Datum::bytes)
    }

    /// Whether it asks if a name is there at all.
    pub(super) fn tests_presence(&self) -> bool {
        self.name == "IS_DEFINED"
    }
}

impl fmt::Debug for Function {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name)
    }
}

/// The longest text that a function makes of others.
const TEXT_BYTES_MAX: usize = 8192;

const ALL: &[Function] = &[
    function("IS_DEFINED", 1, |given| Datum::Bool(given[0] != Datum::Undefined)),
    function("IS_ARRAY", 1, |given| {
        Datum::Bool(matches!(given[0], Datum::Array(_) | Datum::List(_)))
    }),
    function("IS_BOOL", 1, |given| Datum::Bool(matches!(given[0], Datum::Bool(_)))),
    function("IS_NULL", 1, |given| Datum::Bool(given[0] == Datum::Null)),
    function("IS_NUMBER", 1, |given| Datum::Bool(given[0].as_number().is_some())),
    function("IS_OBJECT", 1, |given| Datum::Bool(given[0] == Datum::Object)),
    function("IS_PRIMITIVE", 1, |given| Datum::Bool(is_primitive(&given[0]))),
    function("IS_STRING", 1, |given| Datum::Bool(is_text(&given[0]))),
    function("ABS", 1, |given| on_number(given, f64::abs)),
    function("EXP", 1, |given| on_number(given, f64::exp)),
    function("SQUARE", 1, |given| on_number(given, |number| number * number)),
    function("SQRT", 1, |given| on_number(given, f64::sqrt)),
    function("CEILING", 1, |given| on_number(given, f64::ceil)),
    function("FLOOR", 1, |given| on_number(given, f64::floor)),
    function("SIGN", 1, |given| on_number(given, sign)),
    function("POWER", 2, |given| match (given[0].as_number(), given[1].as_number()) {
        (Some(base), Some(exponent)) => Datum::number(base.powf(exponent)),
        _ => Datum::Undefined,
    }),
    function("LN", 1, |given| on_number(given, f64::ln)),
    function("LOG10", 1, |given| on_number(given, f64::log10)),
    Function { name: "ROUND", arguments: 1..=2, call: round },
    Function { name: "LEAST", arguments: 2..=usize::MAX, call: |given| extreme(given, f64::min) },
    Function {
        name: "GREATEST",
        arguments: 2..=usize::MAX,
        call: |given| extreme(given, f64::max),
    },
    function("IF", 3, |given| {
        given[0].as_bool().map_or(Datum::Undefined, |is| given[if is { 1 } else { 2 }].clone())
    }),
    function("AS_NUMBER", 1, |given| {
        let parsed = || given[0].as_text().and_then(|text| text.trim().parse().ok());
        given[0].as_number().or_else(parsed).map_or(Datum::Undefined, Datum::number)
    }),
    Function { name: "CONCAT", arguments: 2..=usize::MAX, call: concat },
    function("LENGTH", 1, |given| match given[0].as_text() {
        #[expect(clippy::cast_precision_loss, reason = "no text has 2^52 characters")]
        Some(text) => Datum::Number(text.chars().count() as f64),
        None => Datum::Undefined,
    }),
    function("LOWER", 1, |given| on_text(given, str::to_lowercase)),
    function("UPPER", 1, |given| on_text(given, str::to_uppercase)),
    Function { name: "SUBSTRING", arguments: 2..=3, call: substring },
    function("INDEX_OF", 2, |given| match texts(given) {
        #[expect(clippy::cast_precision_loss, reason = "no text has 2^52 characters")]
        Some((text, part)) => Datum::Number(match text.find(part) {
            Some(place) => text[..place].chars().count() as f64,
            None => -1.0,
        }),
        None => Datum::Undefined,
    }),
    function("STARTS_WITH", 2, |given| {
        Datum::truth(texts(given).map(|(text, part)| text.starts_with(part)))
    }),
    function("ENDS_WITH", 2, |given| {
        Datum::truth(texts(given).map(|(text, part)| text.ends_with(part)))
    }),
    function("CONTAINS", 2, |given| {
        Datum::truth(texts(given).map(|(text, part)| text.contains(part)))
    }),
    function("ARRAY_CONTAINS", 2, |given| {
        let is_wanted = |item: &Datum<'_>| item.equals(&given[1]) == Some(true);
        match given {
            [Datum::Array(items), _] => {
                Datum::Bool(items.iter().any(|item| is_wanted(&item.into())))
            }
            [Datum::List(items), _] => Datum::Bool(items.iter().any(is_wanted)),
            _ => Datum::Undefined,
        }
    }),
];

const fn function(
    name: &'static str,
    arguments: usize,
    call: for<'a> fn(&[Datum<'a>]) -> Datum<'a>,
) -> Function {
    Function { name, arguments: arguments..=arguments, call }
}

/// Finds a function by its name, in capitals or not, with its underscores or without.
pub(super) fn find(name: &str) -> Option<&'static Function> {
    let plain = |name: &str| name.replace('_', "").to_ascii_uppercase();
    ALL.iter().find(|function| plain(function.name) == plain(name))
}

pub(super) fn names() -> impl Iterator<Item = &'static str> {
    ALL.iter().map(|function| function.name)
}

fn is_text(datum: &Datum<'_>) -> bool {
    datum.as_text().is_some()
}

fn is_primitive(datum: &Datum<'_>) -> bool {
    is_text(datum) || matches!(datum, Datum::Null | Datum::Bool(_) | Datum::Number(_))
}

fn on_number<'a>(given: &[Datum<'a>], function: fn(f64) -> f64) -> Datum<'a> {
    given[0].as_number().map_or(Datum::Undefined, |number| Datum::number(function(number)))
}

fn on_text<'a>(given: &[Datum<'a>], function: fn(&str) -> String) -> Datum<'a> {
    given[0].as_text().map_or(Datum::Undefined, |text| Datum::Text(function(text).into()))
}

fn texts<'d>(given: &'d [Datum<'_>]) -> Option<(&'d str, &'d str)> {
    given[0].as_text().zip(given[1].as_text())
}

/// To a whole number, or to some decimals. A half goes away from zero.
fn round<'a>(given: &[Datum<'a>]) -> Datum<'a> {
    let decimals = given.get(1).map_or(Some(0.0), Datum::as_number);
    let scale = decimals.map(|decimals| 10_f64.powf(decimals.trunc()));
    let rounded = given[0].as_number().zip(scale).map(|(it, scale)| (it * scale).round() / scale);
    rounded.map_or(Datum::Undefined, Datum::number)
}

fn extreme<'a>(given: &[Datum<'a>], choose: fn(f64, f64) -> f64) -> Datum<'a> {
    let chosen = given.iter().map(Datum::as_number).reduce(|one, other| Some(choose(one?, other?)));
    chosen.flatten().map_or(Datum::Undefined, Datum::number)
}

fn sign(number: f64) -> f64 {
    if number == 0.0 { 0.0 } else { number.signum() }
}

/// Undefined if the result is too long.
fn concat<'a>(given: &[Datum<'a>]) -> Datum<'a> {
    let texts: Option<Vec<_>> = given.iter().map(Datum::as_text).collect();
    let bytes = |texts: &[&str]| texts.iter().map(|text| text.len()).sum::<usize>();
    match texts.filter(|texts| bytes(texts) <= TEXT_BYTES_MAX) {
        Some(texts) => Datum::Text(texts.concat().into()),
        None => Datum::Undefined,
    }
}

/// The rest of a text from a character on (counted from zero), or a part of that with the given length.
fn substring<'a>(given: &[Datum<'a>]) -> Datum<'a> {
    let count = |datum: &Datum<'_>| {
        let number = datum.as_number().filter(|number| *number >= 0.0);
        #[expect(clippy::cast_sign_loss, reason = "it is not negative")]
        number.map(|number| number as usize)
    };
    let length = given.get(2).map_or(Some(usize::MAX), count);
    let (Some(text), Some(start), Some(length)) = (given[0].as_text(), count(&given[1]), length)
    else {
        return Datum::Undefined;
    };
    Datum::Text(text.chars().skip(start).take(length).collect::<String>().into())
}
