//! Mathematical functions and operators (PostgreSQL: section 9.3).

#![allow(clippy::float_cmp, reason = "PostgreSQL's special cases are exact")]

use std::f64::consts::PI;

use super::{Call, Kind, Registry};
use crate::error::{self, Error, OUT_OF_RANGE, Result};
use crate::values::Type::{Float4, Float8, Int4, Int8};
use crate::values::float::{self, finite, nonzero};
use crate::values::{Numeric, Rounding, Type};

const NUMERIC: Type = Type::Numeric;

pub(super) fn register(all: &mut Registry) {
    for of in Type::INTEGERS {
        integers(all, of);
    }
    numerics(all);
    float_operators(all);
    float_functions(all);
    for of in Type::INTEGERS.into_iter().chain([NUMERIC, Float4, Float8]) {
        all.add("+", &[of], of, |a| Ok(a[0].clone()));
    }
    all.add("pi", &[], Float8, |_| Ok(PI));
    all.add("random", &[], Float8, |_| Ok(rand::random::<f64>())).kind(Kind::Volatile);
    all.add("width_bucket", &[Float8, Float8, Float8, Int4], Int4, float_bucket);
    all.add("width_bucket", &[NUMERIC, NUMERIC, NUMERIC, Int4], Int4, numeric_bucket);
}

fn integers(all: &mut Registry, of: Type) {
    type Operation = fn(i64, i64) -> Option<i64>;
    let operations: [(_, Operation); 9] = [
        ("+", i64::checked_add),
        ("-", i64::checked_sub),
        ("*", i64::checked_mul),
        ("/", i64::checked_div),
        ("%", |left, right| (right != 0).then(|| left.wrapping_rem(right))),
        ("mod", |left, right| (right != 0).then(|| left.wrapping_rem(right))),
        ("&", |left, right| Some(left & right)),
        ("|", |left, right| Some(left | right)),
        ("#", |left, right| Some(left ^ right)),
    ];
    for (name, operation) in operations {
        all.add(name, &[of, of], of, move |a| {
            let error =
                || if a[1].int() == 0 { error::division_by_zero() } else { of.out_of_range() };
            operation(a[0].int(), a[1].int()).ok_or_else(error)
        });
    }
    all.add("-", &[of], of, move |a| a[0].int().checked_neg().ok_or_else(|| of.out_of_range()));
    for name in ["abs", "@"] {
        all.add(name, &[of], of, move |a| {
            a[0].int().checked_abs().ok_or_else(|| of.out_of_range())
        });
    }
    all.add("~", &[of], of, |a| Ok(!a[0].int()));
    // As in C on common processors: the count wraps around, and bits that leave the type are lost.
    let count = move |a: &Call<'_>| a[1].int() & if of == Int8 { 63 } else { 31 };
    let unused_bits = match of {
        Int8 => 0,
        Int4 => 32,
        _ => 48,
    };
    all.add("<<", &[of, Int4], of, move |a| {
        Ok(a[0].int() << count(a) << unused_bits >> unused_bits)
    });
    all.add(">>", &[of, Int4], of, move |a| Ok(a[0].int() >> count(a)));
}

fn numerics(all: &mut Registry) {
    type Operation = fn(&Numeric, &Numeric) -> Result<Numeric>;
    let operations: [(_, Operation); 11] = [
        ("+", Numeric::plus),
        ("-", |left, right| left.plus(&right.negated())),
        ("*", Numeric::times),
        ("/", Numeric::divided),
        ("%", Numeric::remainder),
        ("mod", Numeric::remainder),
        ("^", Numeric::power),
        ("power", Numeric::power),
        ("pow", Numeric::power),
        ("log", |base, number| number.log(base)),
        ("div", |left, right| left.divided_at(right, 0, Rounding::TowardsZero)),
    ];
    for (name, operation) in operations {
        all.add(name, &[NUMERIC, NUMERIC], NUMERIC, move |a| {
            operation(a[0].numeric(), a[1].numeric())
        });
    }
    let with_scale = [("round", Rounding::Nearest), ("trunc", Rounding::TowardsZero)];
    for (name, rounding) in with_scale {
        all.add(name, &[NUMERIC, Int4], NUMERIC, move |a| {
            a[0].numeric().rounded(a[1].int(), rounding)
        });
    }
    let whole = [("floor", Rounding::Down), ("ceil", Rounding::Up), ("ceiling", Rounding::Up)];
    for (name, rounding) in with_scale.into_iter().chain(whole) {
        all.add(name, &[NUMERIC], NUMERIC, move |a| a[0].numeric().rounded(0, rounding));
    }
    for name in ["abs", "@"] {
        all.add(name, &[NUMERIC], NUMERIC, |a| a[0].numeric().times(&a[0].numeric().sign().into()));
    }
    all.add("-", &[NUMERIC], NUMERIC, |a| Ok(a[0].numeric().negated()));
    all.add("sign", &[NUMERIC], NUMERIC, |a| Ok(Numeric::from(a[0].numeric().sign())));
    all.add("scale", &[NUMERIC], Int4, |a| Ok(a[0].numeric().scale()));
    all.add("trim_scale", &[NUMERIC], NUMERIC, |a| Ok(a[0].numeric().trimmed()));
    all.add("sqrt", &[NUMERIC], NUMERIC, |a| {
        a[0].numeric().root_at(a[0].numeric().scale_of_root())
    });
    all.add("exp", &[NUMERIC], NUMERIC, |a| a[0].numeric().exp());
    all.add("ln", &[NUMERIC], NUMERIC, |a| a[0].numeric().ln());
    for name in ["log", "log10"] {
        all.add(name, &[NUMERIC], NUMERIC, |a| a[0].numeric().log(&Numeric::from(10_i64)));
    }
}

fn float_operators(all: &mut Registry) {
    type Operation = fn(f64, f64) -> Result<f64>;
    let operations: [(_, Operation); 4] = [
        ("+", |left, right| finite(left + right, &[left, right])),
        ("-", |left, right| finite(left - right, &[left, right])),
        ("*", |left, right| nonzero(left * right, &[left, right])),
        ("/", |left, right| {
            let is_undefined = right == 0.0 && !left.is_nan();
            if is_undefined {
                Err(error::division_by_zero())
            } else {
                nonzero(left / right, &[left, right])
            }
        }),
    ];
    for (name, operation) in operations {
        for types in [[Float4, Float4], [Float4, Float8], [Float8, Float4], [Float8, Float8]] {
            let result = if types.contains(&Float8) { Float8 } else { Float4 };
            all.add(name, &types, result, move |a| operation(a[0].float(), a[1].float()));
        }
    }
    for of in [Float4, Float8] {
        all.add("-", &[of], of, |a| Ok(-a[0].float()));
        for name in ["abs", "@"] {
            all.add(name, &[of], of, |a| Ok(a[0].float().abs()));
        }
    }
    for name in ["^", "power", "pow"] {
        all.add(name, &[Float8, Float8], Float8, |a| power(a[0].float(), a[1].float()));
    }
    all.add("atan2", &[Float8, Float8], Float8, |a| Ok(a[0].float().atan2(a[1].float())));
}

fn float_functions(all: &mut Registry) {
    type Function = fn(f64) -> Result<f64>;
    let functions: [(_, Function); 20] = [
        ("round", |x| Ok(x.round_ties_even())),
        ("trunc", |x| Ok(x.trunc())),
        ("floor", |x| Ok(x.floor())),
        ("ceil", |x| Ok(x.ceil())),
        ("ceiling", |x| Ok(x.ceil())),
        ("sign", |x| Ok(f64::from(i8::from(x > 0.0) - i8::from(x < 0.0)))),
        ("sqrt", |x| if x < 0.0 { Err(float::negative_root()) } else { Ok(x.sqrt()) }),
        ("exp", |x| nonzero(x.exp(), &[x])),
        ("ln", |x| positive(x).map(f64::ln)),
        ("log", |x| positive(x).map(f64::log10)),
        ("log10", |x| positive(x).map(f64::log10)),
        ("degrees", |x| nonzero(x / (PI / 180.0), &[x])),
        ("radians", |x| nonzero(x * (PI / 180.0), &[x])),
        ("sin", |x| defined(x, f64::sin)),
        ("cos", |x| defined(x, f64::cos)),
        ("tan", |x| defined(x, f64::tan)),
        ("asin", |x| defined(x, f64::asin)),
        ("acos", |x| defined(x, f64::acos)),
        ("atan", |x| Ok(x.atan())),
        ("tanh", |x| Ok(x.tanh())),
    ];
    for (name, function) in functions {
        all.add(name, &[Float8], Float8, move |a| function(a[0].float()));
    }
}

fn positive(x: f64) -> Result<f64> {
    if x <= 0.0 { Err(float::no_logarithm()) } else { Ok(x) }
}

fn defined(x: f64, function: fn(f64) -> f64) -> Result<f64> {
    let result = Some(function(x)).filter(|result| x.is_nan() || !result.is_nan());
    result.ok_or_else(|| Error::new(OUT_OF_RANGE, "input is out of range"))
}

fn power(base: f64, exponent: f64) -> Result<f64> {
    if base == 0.0 && exponent < 0.0 {
        return Err(float::negative_power_of_zero());
    }
    if base < 0.0 && exponent.floor() < exponent {
        return Err(float::complex_power());
    }
    nonzero(base.powf(exponent), &[base, exponent])
}

fn invalid_buckets() -> Error {
    Error::new("2201G", "width_bucket needs two different finite bounds and a positive count")
}

fn float_bucket(a: &Call<'_>) -> Result<i64> {
    let (value, first, last, count) = (a[0].float(), a[1].float(), a[2].float(), a[3].int());
    if count <= 0 || first == last || value.is_nan() || !(last - first).is_finite() {
        return Err(invalid_buckets());
    }
    let sign = (last - first).signum();
    let bucket = float::of_integer(count, Float8) * (value - first) / (last - first) + 1.0;
    Ok(match bucket {
        _ if value * sign < first * sign => 0,
        _ if value * sign >= last * sign => count + 1,
        _ => finite(bucket, &[])? as i64,
    })
}

fn numeric_bucket(a: &Call<'_>) -> Result<i64> {
    let from_first = |place: usize| a[place].numeric().plus(&a[1].numeric().negated());
    let (width, count) = (from_first(2)?, a[3].int());
    if count <= 0 || width.sign() == 0 {
        return Err(invalid_buckets());
    }
    let scaled = from_first(0)?.times(&count.into())?;
    let bucket =
        |before: Numeric| before.to_integer().unwrap_or(before.sign() * count).clamp(-1, count) + 1;
    let exact = bucket(scaled.divided_at(&width, 0, Rounding::Down)?);
    // PostgreSQL's versions differ where rounding moves a value across a bound.
    if (1..=count).contains(&exact)
        && exact != bucket(scaled.divided(&width)?.rounded(0, Rounding::Down)?)
    {
        return Err(Error::new(
            "2201G",
            "the value is too close to a bucket's bound: round it first",
        ));
    }
    Ok(exact)
}
