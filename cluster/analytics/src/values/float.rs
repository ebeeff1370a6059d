//! `real` and `double precision` (PostgreSQL: section 8.1.3). An overflow or underflow is an error, and NaN is larger than all numbers.

use super::Type;
use crate::error::{self, Error, OUT_OF_RANGE, Result};

pub(crate) fn overflow() -> Error {
    Error::new(OUT_OF_RANGE, "value out of range: overflow")
}

pub(crate) fn no_logarithm() -> Error {
    Error::new("2201E", "cannot take the logarithm of zero or of a negative number")
}

pub(crate) fn negative_power_of_zero() -> Error {
    Error::new("2201F", "zero raised to a negative power is undefined")
}

pub(crate) fn complex_power() -> Error {
    Error::new("2201F", "a negative number needs a whole exponent")
}

pub(crate) fn negative_root() -> Error {
    Error::new("2201F", "cannot take square root of a negative number")
}

/// Refuses an infinite result of finite operands.
pub(crate) fn finite(result: f64, operands: &[f64]) -> Result<f64> {
    let is_overflow = result.is_infinite() && operands.iter().all(|operand| operand.is_finite());
    if is_overflow { Err(overflow()) } else { Ok(result) }
}

/// Also refuses a zero that comes from operands that are finite and not zero.
pub(crate) fn nonzero(result: f64, operands: &[f64]) -> Result<f64> {
    if result == 0.0 && operands.iter().all(|operand| operand.is_finite() && *operand != 0.0) {
        return Err(Error::new(OUT_OF_RANGE, "value out of range: underflow"));
    }
    finite(result, operands)
}

/// Rounds to the precision of `real`.
pub(super) fn narrow(number: f64) -> Result<f64> {
    nonzero(f64::from(number as f32), &[number])
}

#[expect(clippy::cast_precision_loss, reason = "PostgreSQL rounds to the nearest float, too")]
pub(crate) fn of_integer(integer: i64, target: Type) -> f64 {
    if target == Type::Float4 { f64::from(integer as f32) } else { integer as f64 }
}

/// Drops the fraction. `None` if the number is not a `bigint`.
pub(crate) fn to_integer(number: f64) -> Option<i64> {
    const LIMIT: f64 = 9_223_372_036_854_775_808.0;
    (-LIMIT..LIMIT).contains(&number).then_some(number as i64)
}

/// Maps floats to integers of the same order, with -0 just below 0.
pub(crate) fn rank(number: f64) -> i64 {
    flip_negative(number.to_bits().cast_signed())
}

pub(crate) fn of_rank(rank: i64) -> f64 {
    f64::from_bits(flip_negative(rank).cast_unsigned())
}

fn flip_negative(bits: i64) -> i64 {
    if bits < 0 { bits ^ i64::MAX } else { bits }
}

fn read(text: &str, of: Type) -> Option<f64> {
    if of == Type::Float4 { text.parse::<f32>().ok().map(f64::from) } else { text.parse().ok() }
}

pub(super) fn parse(text: &str, of: Type) -> Result<f64> {
    let number = read(text.trim_ascii(), of).ok_or_else(|| error::invalid_input(of, text))?;
    let mantissa = text.split(['e', 'E']).next().unwrap_or_default();
    let has_digits = mantissa.bytes().any(|byte| (b'1'..=b'9').contains(&byte));
    if has_digits && (number == 0.0 || number.is_infinite()) {
        return Err(Error::new(OUT_OF_RANGE, format!("\"{text}\" is out of range for type {of}")));
    }
    Ok(number)
}

/// The shortest text that is read as the same number.
pub(super) fn format(number: f64, of: Type) -> String {
    if number.is_nan() {
        return "NaN".to_owned();
    }
    let sign = if number.is_sign_negative() { "-" } else { "" };
    if number.is_infinite() {
        return format!("{sign}Infinity");
    }
    let (digits, exponent) = shortest(number.abs(), of);
    let places = exponent.unsigned_abs() as usize;
    let point = |at: usize| match digits.split_at_checked(at) {
        Some((whole, fraction)) if !fraction.is_empty() => format!("{whole}.{fraction}"),
        _ => format!("{digits:0<at$}"),
    };
    match exponent {
        -4..0 => format!("{sign}0.{}{digits}", "0".repeat(places - 1)),
        0..15 if exponent < 6 || of != Type::Float4 => format!("{sign}{}", point(places + 1)),
        _ => format!("{sign}{}e{exponent:+03}", point(1)),
    }
}

/// Returns the digits, and the exponent of the first. Unlike Rust, PostgreSQL avoids digits that lie exactly between two floats.
fn shortest(number: f64, of: Type) -> (String, i32) {
    let split = |text: String| {
        let (mantissa, exponent) = text.split_once('e').unwrap_or_default();
        (mantissa.replace('.', ""), exponent.parse::<i32>().unwrap_or_default())
    };
    let is_inside = |(digits, exponent): &(String, i32)| {
        let below = digits.parse::<u64>().unwrap_or(1) - 1;
        let exponent = exponent + 1 - i32::from(digits.len() as u8);
        [format!("{digits}.{:0>30}e{exponent}", 1), format!("{below}.{:9>30}e{exponent}", 9)]
            .iter()
            .all(|near| read(near, of) == Some(number))
    };
    let is_real = of == Type::Float4;
    let first = split(if is_real { format!("{:e}", number as f32) } else { format!("{number:e}") });
    if number < if is_real { 1e7 } else { 1e15 } && first.0.len() < if is_real { 7 } else { 16 } {
        return first;
    }
    // With a given length, Rust also rounds a half to the even digit.
    let mut longer = (first.0.len() - 1..17).map(|places| split(format!("{number:.places$e}")));
    let exact =
        longer.find(is_inside).filter(|exact| exact.0.len() == first.0.len() || !is_inside(&first));
    exact.unwrap_or(first)
}
