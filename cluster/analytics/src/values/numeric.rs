//! `numeric`: exact decimals that remember their scale (PostgreSQL: section 8.1.2). NaN and infinity are refused.

mod powers;

use std::cmp::Ordering;
use std::fmt;

use bytes::{Buf as _, BufMut as _};
use num_bigint::{BigInt, Sign};

use super::Type;
use crate::error::{self, Error, NOT_SUPPORTED, OUT_OF_RANGE, Result};

/// The most digits before the point, and the most after it.
const DIGITS_MAX: i64 = 1_000;
/// Quotients and roots have at least this many significant digits.
const SIGNIFICANT_MIN: i64 = 16;

/// `digits` × 10^-`scale`. Two values are equal here only if their scales are, too: use [`Numeric::compare`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Numeric {
    digits: BigInt,
    scale: u16,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Rounding {
    /// A half is rounded away from zero.
    Nearest,
    TowardsZero,
    Down,
    Up,
}

fn shifted(digits: &BigInt, places: i64) -> BigInt {
    match 10_u64.checked_pow(places.unsigned_abs() as u32) {
        Some(factor) => digits * factor,
        None => digits * BigInt::from(10).pow(places.unsigned_abs() as u32),
    }
}

fn quotient(dividend: &BigInt, divisor: &BigInt, rounding: Rounding) -> BigInt {
    let (whole, rest) = (dividend / divisor, dividend % divisor);
    let is_negative = rest.sign() != divisor.sign();
    let is_away = match rounding {
        _ if rest.sign() == Sign::NoSign => false,
        Rounding::Nearest => rest.magnitude() * 2_u8 >= *divisor.magnitude(),
        Rounding::TowardsZero => false,
        Rounding::Down => is_negative,
        Rounding::Up => !is_negative,
    };
    whole + if is_negative { -i8::from(is_away) } else { i8::from(is_away) }
}

fn too_large() -> Error {
    let text = format!("numeric holds {DIGITS_MAX} digits on each side of the point: use float8");
    Error::new(OUT_OF_RANGE, text)
}

impl From<i64> for Numeric {
    fn from(integer: i64) -> Self {
        Self { digits: integer.into(), scale: 0 }
    }
}

impl Numeric {
    /// A negative scale appends zeros.
    pub(crate) fn new(digits: impl Into<BigInt>, scale: i64) -> Result<Self> {
        let digits = digits.into();
        let length = i64::try_from(digits.bits() * 3 / 10).unwrap_or(i64::MAX);
        if scale > DIGITS_MAX || length.saturating_sub(scale) > DIGITS_MAX {
            return Err(too_large());
        }
        Ok(match u16::try_from(scale) {
            Ok(scale) => Self { digits, scale },
            Err(_) => Self { digits: shifted(&digits, -scale), scale: 0 },
        })
    }

    pub(crate) fn parse(text: &str) -> Result<Self> {
        let invalid = || error::invalid_input(Type::Numeric, text);
        let trimmed = text.trim_ascii();
        let unsigned = trimmed.strip_prefix(['+', '-']).unwrap_or(trimmed);
        if ["nan", "inf", "infinity"].iter().any(|name| name.eq_ignore_ascii_case(unsigned)) {
            return Err(Error::new(NOT_SUPPORTED, "numeric has no NaN or infinity: use float8"));
        }
        let (mantissa, exponent) = unsigned.split_once(['e', 'E']).unwrap_or((unsigned, "0"));
        let exponent = i64::from(exponent.parse::<i32>().map_err(|_| invalid())?);
        let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
        let digits = [whole, fraction].concat();
        if digits.is_empty() || !digits.bytes().all(|byte| byte.is_ascii_digit()) {
            return Err(invalid());
        }
        let length = u16::try_from(digits.len()).ok().and(u16::try_from(fraction.len()).ok());
        let scale = i64::from(length.ok_or_else(too_large)?) - exponent;
        let digits: BigInt = digits.parse().map_err(|_| invalid())?;
        Self::new(if trimmed.starts_with('-') { -digits } else { digits }, scale)
    }

    /// Rounds a float to this many significant digits, and drops the zeros at its end.
    pub(crate) fn of_float(number: f64, significant: usize) -> Result<Self> {
        Ok(Self::parse(&format!("{number:.*e}", significant - 1))?.trimmed())
    }

    /// `None` if it does not fit.
    pub(crate) fn to_integer(&self) -> Option<i64> {
        let one = shifted(&BigInt::from(1), self.scale());
        quotient(&self.digits, &one, Rounding::Nearest).try_into().ok()
    }

    pub(crate) fn scale(&self) -> i64 {
        self.scale.into()
    }

    /// -1, 0 or 1.
    pub(crate) fn sign(&self) -> i64 {
        self.digits.sign().cmp(&Sign::NoSign) as i64
    }

    pub(crate) fn negated(&self) -> Self {
        Self { digits: -&self.digits, scale: self.scale }
    }

    /// The same value with the smallest scale.
    pub(crate) fn trimmed(&self) -> Self {
        let mut trimmed = self.clone();
        while trimmed.scale > 0 && (&trimmed.digits % 10_u8).sign() == Sign::NoSign {
            trimmed = Self { digits: trimmed.digits / 10_u8, scale: trimmed.scale - 1 };
        }
        trimmed
    }

    /// The digits of both at their larger scale.
    fn aligned(&self, other: &Self) -> (BigInt, BigInt, i64) {
        let scale = self.scale().max(other.scale());
        let at_scale = |number: &Self| shifted(&number.digits, scale - number.scale());
        (at_scale(self), at_scale(other), scale)
    }

    pub(crate) fn compare(&self, other: &Self) -> Ordering {
        let (left, right, _) = self.aligned(other);
        left.cmp(&right)
    }

    pub(crate) fn plus(&self, other: &Self) -> Result<Self> {
        let (left, right, scale) = self.aligned(other);
        Self::new(left + right, scale)
    }

    pub(crate) fn times(&self, other: &Self) -> Result<Self> {
        Self::new(&self.digits * &other.digits, self.scale() + other.scale())
    }

    pub(crate) fn remainder(&self, divisor: &Self) -> Result<Self> {
        let (left, right, scale) = self.aligned(divisor.nonzero()?);
        Self::new(left % right, scale)
    }

    pub(crate) fn divided(&self, divisor: &Self) -> Result<Self> {
        self.divided_at(divisor, self.scale_of_quotient(divisor), Rounding::Nearest)
    }

    pub(crate) fn divided_at(
        &self,
        divisor: &Self,
        scale: i64,
        rounding: Rounding,
    ) -> Result<Self> {
        let shift = scale + divisor.nonzero()?.scale() - self.scale();
        let dividend = shifted(&self.digits, shift.max(0));
        Self::new(quotient(&dividend, &shifted(&divisor.digits, shift.min(0)), rounding), scale)
    }

    /// A negative scale rounds to tens, hundreds and so on.
    pub(crate) fn rounded(&self, scale: i64, rounding: Rounding) -> Result<Self> {
        if scale.abs() > DIGITS_MAX {
            return Err(too_large());
        }
        self.divided_at(&1.into(), scale, rounding)
    }

    /// The scale at which PostgreSQL rounds a quotient. It estimates the quotient's size from groups of four digits.
    pub(crate) fn scale_of_quotient(&self, divisor: &Self) -> i64 {
        let ((weight, first), (other_weight, other_first)) = (self.leading(), divisor.leading());
        let weight = weight - other_weight - i64::from(first <= other_first);
        (SIGNIFICANT_MIN - 4 * weight).max(self.scale()).max(divisor.scale()).min(DIGITS_MAX)
    }

    pub(crate) fn scale_of_root(&self) -> i64 {
        (SIGNIFICANT_MIN - 2 * self.leading().0 - 1).max(self.scale()).min(DIGITS_MAX)
    }

    /// The square root. `scale` is at least half of this value's.
    pub(crate) fn root_at(&self, scale: i64) -> Result<Self> {
        if self.sign() < 0 {
            return Err(super::float::negative_root());
        }
        let root = shifted(&self.digits, 2 * (scale + 1) - self.scale()).sqrt();
        Self::new(quotient(&root, &10.into(), Rounding::Nearest), scale)
    }

    fn nonzero(&self) -> Result<&Self> {
        if self.sign() == 0 { Err(error::division_by_zero()) } else { Ok(self) }
    }

    /// The digits without their sign, and how many of them are before the point. That count is negative for 0.01.
    fn decimal(&self) -> (String, i64) {
        let magnitude = self.digits.magnitude();
        let digits = u64::try_from(magnitude)
            .map_or_else(|_| magnitude.to_string(), |small| small.to_string());
        let whole = i64::from(digits.len() as u32) - self.scale();
        (digits, whole)
    }

    /// The digits in base 10,000, and the exponent of the first one. Zero has no digits.
    pub(super) fn groups(&self) -> (Vec<i16>, i64) {
        let (digits, whole) = self.decimal();
        let padding = std::iter::repeat_n(0, (-whole).rem_euclid(4) as usize);
        let digits: Vec<_> = padding.chain(digits.bytes().map(|byte| byte - b'0')).collect();
        let group = |four: &[u8]| {
            (0..4).fold(0, |sum, place| sum * 10 + i16::from(four.get(place).copied().unwrap_or(0)))
        };
        let mut groups: Vec<_> = digits.chunks(4).map(group).collect();
        while groups.pop_if(|last| *last == 0).is_some() {}
        let weight = if groups.is_empty() { 0 } else { (whole - 1).div_euclid(4) };
        (groups, weight)
    }

    fn leading(&self) -> (i64, i16) {
        let (groups, weight) = self.groups();
        (weight, groups.first().copied().unwrap_or(0))
    }

    pub(super) fn write_key(&self, out: &mut Vec<u8>) {
        out.put_i8(self.sign() as i8 + 1);
        if self.sign() == 0 {
            return;
        }
        let (digits, whole) = self.decimal();
        let start = out.len();
        out.put_i16(whole as i16 ^ i16::MIN);
        out.put_slice(digits.trim_end_matches('0').as_bytes());
        out.put_u8(0);
        if self.sign() < 0 {
            for byte in &mut out[start..] {
                *byte = !*byte;
            }
        }
    }

    pub(super) fn pack(&self, out: &mut Vec<u8>) {
        out.put_u16_le(self.scale);
        if let Ok(small) = i64::try_from(&self.digits) {
            out.put_u16_le(0);
            out.put_i64_le(small);
        } else {
            let bytes = self.digits.to_signed_bytes_le();
            out.put_u16_le(bytes.len() as u16);
            out.put_slice(&bytes);
        }
    }

    pub(super) fn unpack(bytes: &mut &[u8]) -> Self {
        let scale = bytes.get_u16_le();
        let digits = match usize::from(bytes.get_u16_le()) {
            0 => bytes.get_i64_le().into(),
            length => BigInt::from_signed_bytes_le(bytes.split_off(..length).unwrap_or_default()),
        };
        Self { digits, scale }
    }
}

impl fmt::Display for Numeric {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scale = usize::from(self.scale);
        let digits = format!("{:0>1$}", self.decimal().0, scale + 1);
        let (whole, fraction) = digits.split_at(digits.len() - scale);
        let (sign, point) =
            (if self.sign() < 0 { "-" } else { "" }, if scale > 0 { "." } else { "" });
        write!(f, "{sign}{whole}{point}{fraction}")
    }
}
