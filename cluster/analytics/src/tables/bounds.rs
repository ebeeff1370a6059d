//! Predicate pushdown: derives the devices, names and times to read from a query's conditions.
//!
//! DataFusion checks conditions on times again, so these bounds may let too much through, but never too little. The names of
//! readings are exact, and so are the devices of most tables.

use std::collections::BTreeSet;
use std::ops::Range;

use datafusion::common::ScalarValue;
use datafusion::logical_expr::expr::{Between, InList};
use datafusion::logical_expr::{BinaryExpr, Expr, Operator, TableProviderFilterPushDown};
use drover_core::ids::{DeviceId, LogTime};
use drover_core::query::Path;
use drover_core::readings;

pub(crate) const EVER: Range<LogTime> = LogTime::new(0)..LogTime::new(u64::MAX);

/// The rows that can match.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Bounds {
    /// `None`: any device.
    pub(crate) devices: Option<BTreeSet<DeviceId>>,
    /// Devices that cannot match. DataFusion checks this again.
    pub(crate) excluded: BTreeSet<String>,
    /// `None`: any name.
    pub(crate) names: Option<BTreeSet<String>>,
    /// Of the column `time`, or of an alarm's `raised`.
    pub(crate) times: Range<LogTime>,
    pub(crate) received: Range<LogTime>,
}

impl Bounds {
    /// The bounds of a conjunction of conditions.
    pub(crate) fn of(conditions: &[Expr]) -> Self {
        let mut bounds = Self {
            devices: None,
            excluded: BTreeSet::new(),
            names: None,
            times: EVER,
            received: EVER,
        };
        for condition in conditions {
            bounds.narrow(condition);
        }
        bounds
    }

    fn narrow(&mut self, condition: &Expr) {
        if let Expr::BinaryExpr(BinaryExpr { left, op: Operator::And, right }) = condition {
            self.narrow(left);
            self.narrow(right);
        } else if let Some(devices) = texts(condition, "device") {
            // A text that is no id matches no device.
            let devices = devices.iter().filter_map(|key| DeviceId::from_key(key).ok()).collect();
            self.devices = Some(common(self.devices.take(), devices));
        } else if let Some(devices) = excluded_devices(condition) {
            self.excluded.extend(devices);
        } else if let Some(names) = texts(condition, "name") {
            // Each reading has one name, although its path can be written in other ways.
            let is_name = |name: &String| {
                Path::parse(name).is_ok_and(|path| readings::written(&path.segments) == *name)
            };
            self.names =
                Some(common(self.names.take(), names.into_iter().filter(is_name).collect()));
        } else if let Some(times) = times(condition, "time").or_else(|| times(condition, "raised"))
        {
            self.times = overlap(&self.times, &times);
        } else if let Some(times) = times(condition, "received") {
            self.received = overlap(&self.received, &times);
        }
    }
}

fn overlap(one: &Range<LogTime>, other: &Range<LogTime>) -> Range<LogTime> {
    one.start.max(other.start)..one.end.min(other.end)
}

fn common<T: Ord>(known: Option<BTreeSet<T>>, other: BTreeSet<T>) -> BTreeSet<T> {
    match known {
        Some(known) => other.into_iter().filter(|one| known.contains(one)).collect(),
        None => other,
    }
}

/// Tells DataFusion which conditions the scan applies. It applies those on the columns `exact` completely.
pub(crate) fn pushdown(conditions: &[&Expr], exact: &[&str]) -> Vec<TableProviderFilterPushDown> {
    let nothing = Bounds::of(&[]);
    let use_of = |condition: &&Expr| {
        let is_useless = Bounds::of(std::slice::from_ref(*condition)) == nothing;
        if is_useless {
            TableProviderFilterPushDown::Unsupported
        } else if exact.iter().any(|column| texts(condition, column).is_some()) {
            TableProviderFilterPushDown::Exact
        } else {
            TableProviderFilterPushDown::Inexact
        }
    };
    conditions.iter().map(use_of).collect()
}

/// The values of a column that satisfy this condition. `None`: the condition does not restrict the column.
fn texts(condition: &Expr, column: &str) -> Option<BTreeSet<String>> {
    if let Expr::InList(InList { expr, list, negated: false }) = condition {
        return is_column(expr, column).then(|| list.iter().map(text).collect()).flatten();
    }
    let Expr::BinaryExpr(BinaryExpr { left, op, right }) = condition else { return None };
    match op {
        Operator::Eq if is_column(left, column) => text(right).map(|text| [text].into()),
        Operator::Eq if is_column(right, column) => text(left).map(|text| [text].into()),
        // DataFusion writes short lists like this.
        Operator::Or => {
            let (mut either, other) = (texts(left, column)?, texts(right, column)?);
            either.extend(other);
            Some(either)
        }
        _ => None,
    }
}

fn excluded_devices(condition: &Expr) -> Option<BTreeSet<String>> {
    if let Expr::InList(InList { expr, list, negated: true }) = condition {
        return is_column(expr, "device").then(|| list.iter().filter_map(text).collect());
    }
    let Expr::BinaryExpr(BinaryExpr { left, op: Operator::NotEq, right }) = condition else {
        return None;
    };
    is_column(left, "device").then(|| text(right).into_iter().collect())
}

fn is_column(expression: &Expr, name: &str) -> bool {
    expression.try_as_col().is_some_and(|column| column.name == name)
}

fn text(expression: &Expr) -> Option<String> {
    let Expr::Literal(value, _) = expression else { return None };
    value.try_as_str().flatten().map(str::to_owned)
}

/// The times for which this condition can hold.
fn times(condition: &Expr, column: &str) -> Option<Range<LogTime>> {
    if let Expr::Between(Between { expr, negated: false, low, high }) = condition {
        let is_time = is_column(expr, column);
        return is_time.then(|| Some(time(low)?..time(high)?.next())).flatten();
    }
    let Expr::BinaryExpr(BinaryExpr { left, op, right }) = condition else { return None };
    let (op, at) = if is_column(left, column) {
        (*op, time(right)?)
    } else if is_column(right, column) {
        (op.swap()?, time(left)?)
    } else {
        return None;
    };
    let Range { start, end } = EVER;
    match op {
        Operator::Gt | Operator::GtEq => Some(at..end),
        Operator::Lt | Operator::LtEq => Some(start..at.next()),
        Operator::Eq => Some(at..at.next()),
        _ => None,
    }
}

/// The millisecond of a literal. One before 1970 is 0.
fn time(expression: &Expr) -> Option<LogTime> {
    let Expr::Literal(value, _) = expression else { return None };
    let milliseconds = match value {
        ScalarValue::TimestampSecond(Some(at), _) => at.saturating_mul(1_000),
        ScalarValue::TimestampMillisecond(Some(at), _) => *at,
        ScalarValue::TimestampMicrosecond(Some(at), _) => at.div_euclid(1_000),
        ScalarValue::TimestampNanosecond(Some(at), _) => at.div_euclid(1_000_000),
        _ => return None,
    };
    Some(LogTime::new(u64::try_from(milliseconds).unwrap_or_default()))
}

#[cfg(test)]
mod tests {
    use datafusion::logical_expr::{col, lit};

    use super::*;

    fn at(milliseconds: i64) -> Expr {
        lit(ScalarValue::TimestampNanosecond(Some(milliseconds * 1_000_000 + 1), None))
    }

    fn devices(keys: &[&str]) -> BTreeSet<DeviceId> {
        keys.iter().map(|key| DeviceId::from_key(key).expect("a legal id")).collect()
    }

    #[test]
    fn devices_and_names_are_those_that_all_conditions_allow() {
        let either = col("device").eq(lit("a")).or(lit("b/m").eq(col("device")));
        let listed = col("device").in_list(vec![lit("b/m"), lit("c"), lit("no id!/")], false);
        assert_eq!(Bounds::of(std::slice::from_ref(&either)).devices, Some(devices(&["a", "b/m"])));
        assert_eq!(Bounds::of(&[either.clone().and(listed)]).devices, Some(devices(&["b/m"])));
        let other = col("device").eq(lit("a")).or(col("name").eq(lit("x")));
        assert_eq!(Bounds::of(&[other]), Bounds::of(&[]));
        let without = col("device").in_list(vec![lit("a")], true);
        assert_eq!(Bounds::of(&[without]).devices, None);
        assert_eq!(Bounds::of(&[col("name").eq(lit("t"))]).names, Some(["t".to_owned()].into()));
    }

    #[test]
    fn times_are_never_narrower_than_the_condition() {
        let times = |condition: Expr| {
            let times = Bounds::of(&[condition]).times;
            (times.start.get(), times.end.get())
        };
        assert_eq!(times(col("time").gt(at(7))), (7, u64::MAX));
        assert_eq!(times(col("time").lt_eq(at(7))), (0, 8));
        assert_eq!(times(at(7).lt(col("time"))), (7, u64::MAX));
        assert_eq!(times(col("time").between(at(3), at(7))), (3, 8));
        assert_eq!(times(col("time").gt(at(3)).and(col("time").lt(at(7)))), (3, 8));
        assert_eq!(times(col("time").not_eq(at(7))), (0, u64::MAX));
    }

    #[test]
    fn conditions_that_say_nothing_are_left_to_datafusion() {
        let (useful, other) = (col("device").eq(lit("a")), col("value").gt(lit(3)));
        let expected =
            [TableProviderFilterPushDown::Inexact, TableProviderFilterPushDown::Unsupported];
        assert_eq!(pushdown(&[&useful, &other], &[]), expected);
    }
}
