//! Decimal arithmetic for scales and offsets, so that 217 × 0.1 is 21.7. Each operation returns `None` if it needs over 38 digits.

use std::fmt;

/// Numbers with more zeros are written with an exponent.
const ZEROS_MAX: usize = 24;

/// `digits` × 10^`exponent`.
#[derive(Debug, Clone, Copy)]
pub(super) struct Exact {
    digits: i128,
    exponent: i16,
}

impl Exact {
    pub(super) const fn new(digits: i128, exponent: i16) -> Self {
        Self { digits, exponent }
    }

    /// Takes a JSON number.
    pub(super) fn parse(text: &str) -> Option<Self> {
        let (number, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
        let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
        let places = i16::try_from(fraction.len()).ok()?;
        let digits = [whole, fraction].concat().parse().ok()?;
        Some(Self { digits, exponent: exponent.parse::<i16>().ok()?.checked_sub(places)? })
    }

    pub(super) fn times(self, other: Self) -> Option<Self> {
        let exponent = self.exponent.checked_add(other.exponent)?;
        Some(Self { digits: self.digits.checked_mul(other.digits)?, exponent })
    }

    pub(super) fn plus(self, other: Self) -> Option<Self> {
        if other.digits == 0 {
            return Some(self);
        }
        let (one, other, exponent) = self.aligned(other)?;
        Some(Self { digits: one.checked_add(other)?, exponent })
    }

    pub(super) fn minus(self, other: Self) -> Option<Self> {
        self.plus(Self { digits: other.digits.checked_neg()?, ..other })
    }

    /// Also `None` if the quotient is not a whole number.
    pub(super) fn divided_by(self, divisor: Self) -> Option<i128> {
        let (one, other, _) = self.aligned(divisor)?;
        one.checked_div(other).filter(|_| one.checked_rem(other) == Some(0))
    }

    pub(super) fn to_f64(self) -> f64 {
        self.to_string().parse().unwrap_or(f64::NAN)
    }

    /// The digits of both numbers for a common exponent.
    fn aligned(self, other: Self) -> Option<(i128, i128, i16)> {
        let exponent = self.exponent.min(other.exponent);
        let digits = |it: Self| {
            it.digits.checked_mul(10_i128.checked_pow(it.exponent.abs_diff(exponent).into())?)
        };
        Some((digits(self)?, digits(other)?, exponent))
    }
}

/// A JSON number, without zeros at the end of its fraction.
impl fmt::Display for Exact {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { digits, exponent } = *self;
        let places = usize::from(exponent.unsigned_abs());
        if digits == 0 {
            return f.write_str("0");
        }
        if places > ZEROS_MAX {
            return write!(f, "{digits}e{exponent}");
        }
        if exponent >= 0 {
            return write!(f, "{digits}{}", "0".repeat(places));
        }
        let text = format!("{:0>width$}", digits.unsigned_abs(), width = places + 1);
        let (whole, fraction) = text.split_at(text.len() - places);
        let fraction = fraction.trim_end_matches('0');
        let sign = if digits < 0 { "-" } else { "" };
        write!(f, "{sign}{whole}{}{fraction}", if fraction.is_empty() { "" } else { "." })
    }
}
