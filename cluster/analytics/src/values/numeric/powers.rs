//! Powers and logarithms of `numeric`, with the scales that PostgreSQL 15 gives its results.
//!
//! The series run in binary fixed point: an integer stands for itself × 2^-`bits`.

use std::f64::consts::LN_10;

use num_bigint::BigInt;

use super::{DIGITS_MAX, Numeric, Rounding, SIGNIFICANT_MIN, quotient, shifted, too_large};
use crate::error::{self, Result};
use crate::values::float;

/// Digits that are computed beyond the result's. Rounding errors spoil up to 14 of them.
const GUARD_DIGITS: i64 = 30;
/// Whole powers with up to this many digits are computed exactly.
const EXACT_DIGITS_MAX: i64 = 4 * DIGITS_MAX;
/// Makes the largest exponent whose power fits smaller than 1/256.
const HALVINGS: u64 = 20;

impl Numeric {
    pub(crate) fn exp(&self) -> Result<Self> {
        let weight = weight_of_exp(&self.digits, self.scale());
        exponential(weight, scale_for(weight, self.scale()), |bits| self.fixed(bits))
    }

    pub(crate) fn ln(&self) -> Result<Self> {
        let scale = scale_for(self.weight_of_ln()?, self.scale());
        Self::new(self.ln_digits(scale), scale)
    }

    pub(crate) fn log(&self, base: &Self) -> Result<Self> {
        let base_weight = base.weight_of_ln()?;
        let scale = scale_for(self.weight_of_ln()? - base_weight, self.scale().max(base.scale()));
        let bits = bits_for(scale - 2 * base_weight.min(0));
        let divisor = base.ln_fixed(bits);
        if divisor.bits() == 0 {
            return Err(error::division_by_zero());
        }
        let dividend = shifted(&self.ln_fixed(bits), scale);
        Self::new(quotient(&dividend, &divisor, Rounding::Nearest), scale)
    }

    pub(crate) fn power(&self, exponent: &Self) -> Result<Self> {
        if self.sign() == 0 && exponent.sign() < 0 {
            return Err(float::negative_power_of_zero());
        }
        let whole = Some(exponent.trimmed()).filter(|it| it.scale == 0).map(|it| it.digits);
        if self.sign() < 0 {
            let is_odd = whole.ok_or_else(float::complex_power)?.bit(0);
            let power = self.negated().power(exponent)?;
            return Ok(if is_odd { power.negated() } else { power });
        }
        let count = whole.and_then(|whole| i32::try_from(whole).ok());
        let length = self.decimal().1.max(0) + self.scale();
        if let Some(count) = count.filter(|it| i64::from(*it).abs() * length <= EXACT_DIGITS_MAX) {
            return self.exact_power(count);
        }
        let whole_scale = count.map(|_| scale_for(0, self.scale()));
        if self.sign() == 0 {
            return Self::new(0, whole_scale.unwrap_or(SIGNIFICANT_MIN));
        }
        let unit = shifted(&BigInt::from(1), exponent.scale());
        let times_exponent =
            |ln: BigInt| quotient(&(ln * &exponent.digits), &unit, Rounding::Nearest);
        // The scale of the result depends on an estimate with eight digits.
        let places = 8 - self.weight_of_ln()?;
        let weight = weight_of_exp(&times_exponent(self.ln_digits(places)), places);
        let scale = whole_scale.unwrap_or(scale_for(weight, self.scale().max(exponent.scale())));
        let extra = (&exponent.digits / &unit).bits();
        exponential(weight, scale, |bits| times_exponent(self.ln_fixed(bits + extra)) >> extra)
    }

    fn exact_power(&self, count: i32) -> Result<Self> {
        let power = self.digits.pow(count.unsigned_abs());
        let unit = shifted(&BigInt::from(1), self.scale() * i64::from(count).abs());
        let (dividend, divisor) = if count < 0 { (unit, power) } else { (power, unit) };
        let scale = scale_for(0, self.scale());
        Self::new(quotient(&shifted(&dividend, scale), &divisor, Rounding::Nearest), scale)
    }

    /// Estimates the decimal exponent of the natural logarithm. Fails if there is no logarithm.
    fn weight_of_ln(&self) -> Result<i64> {
        if self.sign() <= 0 {
            return Err(float::no_logarithm());
        }
        let unit = shifted(&BigInt::from(1), self.scale());
        let distance = Self { digits: &self.digits - &unit, scale: self.scale };
        if distance.digits.magnitude() * 10_u8 <= *unit.magnitude() {
            return Ok(if distance.sign() == 0 { 0 } else { distance.decimal().1 - 1 });
        }
        let (groups, weight) = self.groups();
        let group = |place: usize| f64::from(groups.get(place).copied().unwrap_or(0));
        let ln = (group(0) + group(1) / 1e4).ln() + f64::from(4 * weight as i32) * LN_10;
        Ok(ln.abs().log10() as i64)
    }

    fn fixed(&self, bits: u64) -> BigInt {
        (&self.digits << bits) / shifted(&BigInt::from(1), self.scale())
    }

    fn ln_digits(&self, scale: i64) -> BigInt {
        let bits = bits_for(scale);
        digits_of(&self.ln_fixed(bits), bits, scale)
    }

    /// Square roots bring a positive value close to 1, where the series of 2 artanh((x - 1) / (x + 1)) converges quickly.
    fn ln_fixed(&self, bits: u64) -> BigInt {
        let leading_zeros = 4 * self.decimal().1.min(0).unsigned_abs();
        let bits = bits + leading_zeros;
        let one = BigInt::from(1) << bits;
        let (mut value, mut doublings) = (self.fixed(bits), 1_u32);
        while (&value - &one).bits() > bits - 4 {
            value = (value << bits).sqrt();
            doublings += 1;
        }
        let mut power = ((&value - &one) << bits) / (&value + &one);
        let square = (&power * &power) >> bits;
        let (mut sum, mut divisor) = (BigInt::from(0), 1_u32);
        while power.bits() > 1 {
            sum += &power / divisor;
            power = (power * &square) >> bits;
            divisor += 2;
        }
        (sum << doublings) >> leading_zeros
    }
}

/// The scale of a result whose decimal exponent is about `weight`.
fn scale_for(weight: i64, scale_min: i64) -> i64 {
    (SIGNIFICANT_MIN - weight).clamp(scale_min, DIGITS_MAX)
}

fn bits_for(scale: i64) -> u64 {
    (scale + GUARD_DIGITS).unsigned_abs() * 10 / 3
}

fn digits_of(fixed: &BigInt, bits: u64, scale: i64) -> BigInt {
    quotient(&shifted(fixed, scale), &(BigInt::from(1) << bits), Rounding::Nearest)
}

/// Estimates the decimal exponent of e to the power of this decimal.
#[allow(clippy::approx_constant, reason = "PostgreSQL's rounding decides at the powers of ten")]
fn weight_of_exp(digits: &BigInt, scale: i64) -> i64 {
    let exponent: f64 = format!("{digits}e-{scale}").parse().expect("it is a decimal");
    i64::from((exponent * 0.434_294_481_903_252) as i32)
}

/// Sums the series of e^x for a fraction of x, and squares the sum. `exponent` returns x with the given number of bits.
fn exponential(weight: i64, scale: i64, exponent: impl FnOnce(u64) -> BigInt) -> Result<Numeric> {
    if weight > DIGITS_MAX {
        return Err(too_large());
    }
    if weight < -scale - 1 {
        return Numeric::new(0, scale);
    }
    let bits = bits_for(scale + weight.max(0));
    let exponent = exponent(bits);
    let (mut sum, mut term, mut divisor) = (BigInt::from(0), BigInt::from(1) << bits, 1_u32);
    while term.bits() > 1 {
        sum += &term;
        term = ((term * &exponent) >> (bits + HALVINGS)) / divisor;
        divisor += 1;
    }
    for _ in 0..HALVINGS {
        sum = (&sum * &sum) >> bits;
    }
    Numeric::new(digits_of(&sum, bits, scale), scale)
}
