//! `time_bucket_gapfill`, `locf` and `interpolate`, as `TimescaleDB` has them.
//!
//! The groups with equal other keys are a *series*. After `HAVING`, a window shows each group its neighbours in the series, and
//! the group is repeated for each empty bucket beside it. So the input is read once, and nothing is joined.

use std::collections::HashSet;
use std::ops::Range;

use datafusion::common::{Column, ScalarValue};
use datafusion::functions::core::expr_fn::coalesce;
use datafusion::functions_aggregate::count::count_udaf;
use datafusion::functions_window::lead_lag::{lag_udwf, lead_udwf};
use datafusion::functions_window::nth_value::first_value_udwf;
use datafusion::logical_expr::expr::WindowFunction;
use datafusion::logical_expr::{
    BinaryExpr, Expr, JoinType, Operator, ScalarUDF, WindowFrame, WindowFunctionDefinition, utils,
    when,
};
use sqlparser::ast::FunctionArg;

use super::relation::{Computed, Node, Relation};
use super::scope::Clause;
use super::typed::Typed;
use super::{Binder, unsupported};
use crate::error::{Error, INVALID_PARAMETER, Result, WRONG_GROUPING};
use crate::functions::{Gaps, Grid};
use crate::values::{Datum, Type, Zone};

const GAPFILL: &str = "time_bucket_gapfill";

/// A call of `time_bucket_gapfill`.
#[derive(Debug)]
pub(super) struct Gapfill {
    bucket: Typed,
    time: Expr,
    grid: Option<Grid>,
    start: Option<i64>,
    finish: Option<i64>,
}

/// A call of `locf` or `interpolate`.
#[derive(Debug)]
pub(super) struct Fill {
    pub(super) column: Column,
    value: Typed,
    method: Method,
}

#[derive(Debug)]
enum Method {
    /// `before` is the value before the first group. `skips_null`: NULL in a group is filled like a gap.
    Carry {
        before: Box<Typed>,
        skips_null: bool,
    },
    Interpolate,
}

/// Everything that filling the gaps of one `SELECT` needs.
pub(super) struct Filling {
    gaps: Gaps,
    bucket: Typed,
    /// The other keys.
    series: Vec<Typed>,
    aggregates: Vec<Expr>,
    fills: Vec<Fill>,
}

impl Filling {
    /// The values that must be made to refer to the groups.
    pub(super) fn values(&mut self) -> impl Iterator<Item = &mut Typed> {
        let fills = self.fills.iter_mut().flat_map(|Fill { value, method, .. }| match method {
            Method::Carry { before, .. } => vec![value, &mut **before],
            Method::Interpolate => vec![value],
        });
        self.series.iter_mut().chain([&mut self.bucket]).chain(fills)
    }
}

impl Binder<'_> {
    /// Returns the bucket of a row, and notes the call for [`Binder::filling`].
    pub(super) fn gapfill(&mut self, written: &[FunctionArg]) -> Result<Typed> {
        let arguments = self.arguments(written)?;
        let [width, time, zone, start, finish] = if has_start_in_third_place(&arguments.positional)
        {
            let parameters = ["bucket_width", "ts", "start", "finish", "timezone"];
            let [width, time, start, finish, zone] = arguments.assign(GAPFILL, parameters, 2)?;
            [width, time, zone, start, finish]
        } else {
            arguments.assign(GAPFILL, ["bucket_width", "ts", "timezone", "start", "finish"], 2)?
        };
        let zone = zone.map(|zone| self.coerce(zone, Type::Text, GAPFILL)).transpose()?;
        let (instance, mut values) =
            self.resolve("time_bucket", [width, time, zone].into_iter().flatten().collect())?;
        let bucket = self.apply(instance.clone(), values.clone())?;
        let time = std::mem::replace(&mut values[1], Typed::null(bucket.of)?);
        let constant = |value: Typed| {
            let what = format!("{GAPFILL} with a width, zone or bound that depends on rows");
            value.constant.ok_or_else(|| unsupported(what, "use constants, parameters or now()"))
        };
        let grid = instance.grid(&values.into_iter().map(constant).collect::<Result<Vec<_>>>()?)?;
        let mut bound = |value: Option<Typed>| match value {
            Some(value) => constant(self.coerce(value, bucket.of, GAPFILL)?)
                .map(|at| at.present().map(Datum::int)),
            None => Ok(None),
        };
        let (start, finish) = (bound(start)?, bound(finish)?);
        let call = Gapfill { bucket: bucket.clone(), time: time.expr, grid, start, finish };
        match self.level().gapfill.replace(call) {
            Some(other)
                if (&other.bucket.expr, other.start, other.finish)
                    != (&bucket.expr, start, finish) =>
            {
                Err(unsupported(format!("a second {GAPFILL}"), "use a subquery"))
            }
            _ => Ok(bucket),
        }
    }

    /// Binds `locf` or `interpolate`, and returns the column that [`Binder::fill_gaps`] will compute.
    pub(super) fn fill(&mut self, name: &str, written: &[FunctionArg]) -> Result<Typed> {
        if self.level().clause != Clause::Result {
            let text = format!("{name} is not allowed here: compute it in a subquery");
            return Err(Error::new(WRONG_GROUPING, text));
        }
        let (value, method) = self.within(Clause::Group, |this| match name {
            "locf" => this.carried(written),
            _ if written.len() > 1 => Err(unsupported(
                "interpolate with prev or next",
                "fill a longer time in a subquery, and filter its rows",
            )),
            _ => {
                let [value] = this.arguments(written)?.assign(name, ["value"], 1)?;
                let value = value.ok_or_else(Error::panicked)?;
                let keeps_type = value.of == Type::Float4 || Type::INTEGERS.contains(&value.of);
                let of = if keeps_type { value.of } else { Type::Float8 };
                Ok((this.coerce(value, of, name)?, Method::Interpolate))
            }
        })?;
        let (column, of) = (self.fresh(), value.of);
        self.level().fills.push(Fill { column: column.clone(), value, method });
        Ok(Typed::column(column, of))
    }

    fn carried(&mut self, written: &[FunctionArg]) -> Result<(Typed, Method)> {
        let parameters = ["value", "prev", "treat_null_as_missing"];
        let [value, before, flag] = self.arguments(written)?.assign("locf", parameters, 1)?;
        let flag = flag.map(|flag| self.coerce(flag, Type::Bool, "locf")).transpose()?;
        let flag = flag.map_or(Some(Datum::Null), |flag| flag.constant);
        let flag =
            flag.ok_or_else(|| unsupported("this treat_null_as_missing", "write true or false"))?;
        let before = before.map_or_else(|| Typed::null(Type::Unknown), Ok)?;
        let (mut values, _) = self.unify(value.into_iter().chain([before]).collect(), "locf")?;
        let (before, skips_null) = (Box::new(values.remove(1)), flag == Datum::Bool(true));
        Ok((values.remove(0), Method::Carry { before, skips_null }))
    }

    /// Takes the calls of this level. `None`: it fills no gaps. `rows` is its input, and `sets` is its `GROUP BY`.
    pub(super) fn filling(
        &mut self,
        rows: &Relation,
        sets: &[Vec<Typed>],
    ) -> Result<Option<Filling>> {
        let level = self.level();
        let (call, fills) = (level.gapfill.take(), std::mem::take(&mut level.fills));
        let has_key = |keys: &[Typed], bucket: &Typed| {
            bucket.constant.is_none() && keys.iter().any(|key| key.expr == bucket.expr)
        };
        let (Gapfill { bucket, time, grid, start, finish }, keys) = match (call, sets) {
            (None, _) if fills.is_empty() => return Ok(None),
            (Some(call), [keys]) if has_key(keys, &call.bucket) => (call, keys),
            _ => {
                let text =
                    format!("to fill gaps, GROUP BY must list {GAPFILL}, without grouping sets");
                return Err(Error::new(WRONG_GROUPING, text));
            }
        };
        let aggregates = level.aggregates.iter().map(|(value, _)| value.expr.clone()).collect();
        let allowed = allowed_times(rows, &time);
        let times = match start.unwrap_or(allowed.start)..finish.unwrap_or(allowed.end) {
            times if times.start > i64::MIN && times.end < i64::MAX => times,
            // The statement is only described, and a parameter may be the missing bound.
            _ if !self.has_values && !self.parameters.is_empty() => 0..0,
            _ => {
                let text = format!(
                    "{GAPFILL} needs a start and a finish: write WHERE time >= … AND time < …, or pass them"
                );
                return Err(Error::new(INVALID_PARAMETER, text));
            }
        };
        let series = keys.iter().filter(|key| key.expr != bucket.expr && key.constant.is_none());
        let series = series.cloned().collect();
        Ok(Some(Filling { gaps: Gaps::new(grid, times)?, bucket, series, aggregates, fills }))
    }

    /// Adds a row for each empty bucket, and makes `later` and all that is pending refer to the rows.
    pub(super) fn fill_gaps(
        &mut self,
        mut groups: Relation,
        mut filling: Filling,
        later: Vec<&mut Expr>,
    ) -> Result<Relation> {
        if filling.series.is_empty() {
            // The only series exists even without a group.
            groups = Node::Join {
                kind: JoinType::Left,
                left: Relation::unit(),
                right: groups,
                on: None,
            }
            .into();
        }
        let groups = self.attach(groups, filling.values().map(|value| &value.expr));
        let groups = self.compute(groups, filling.values())?;
        let Filling { gaps, bucket, series, aggregates, fills } = filling;
        let partition = series.into_iter().map(|key| self.key(key)).collect::<Result<_>>()?;
        let time = self.fresh();
        let (own, at) = (bucket.expr.clone(), Typed::column(time.clone(), bucket.of));
        let mut series = Series { partition, bucket, at: at.clone(), windows: Vec::new() };
        let previous = self.in_series(&mut series, lag_udwf().into(), own.clone(), None);
        let next = self.in_series(&mut series, lead_udwf().into(), own.clone(), None);
        let buckets = ScalarUDF::from(gaps).call(vec![previous, own.clone(), next.clone()]);
        let mut filled = Vec::new();
        for Fill { column, value, method } in fills {
            let value = match method {
                Method::Carry { before, skips_null } => {
                    self.carry(&mut series, value.expr, before.expr, skips_null)
                }
                Method::Interpolate => self.interpolate(&mut series, value, next.clone()),
            };
            filled.push((column, value?));
        }
        let mut replacements = vec![(own.clone(), at.expr.clone())];
        for aggregate in aggregates {
            let column = self.fresh();
            filled.push((
                column.clone(),
                when(at.expr.clone().eq(own.clone()), aggregate.clone()).end()?,
            ));
            replacements.push((aggregate, Expr::Column(column)));
        }
        self.refer_to_groups(later.into_iter(), &replacements, HashSet::new())?;
        let rows = Node::Unnest(Node::Window(groups, series.windows).into(), vec![(time, buckets)]);
        Ok(Relation::from(rows).map(filled))
    }

    fn carry(
        &mut self,
        series: &mut Series,
        mut value: Expr,
        before: Expr,
        skips_null: bool,
    ) -> Result<Expr> {
        if skips_null {
            // A group with a value and the groups without one after it have the same count.
            let count = self.in_series(series, count_udaf().into(), value.clone(), None);
            let first = self.in_series(series, first_value_udwf().into(), value, Some(count));
            value = coalesce(vec![first, before.clone()]);
        }
        Ok(when(series.at.expr.clone().gt_eq(series.bucket.expr.clone()), value)
            .otherwise(before)?)
    }

    /// `next` is the bucket of the next group.
    fn interpolate(&mut self, series: &mut Series, value: Typed, next: Expr) -> Result<Expr> {
        let following = self.in_series(series, lead_udwf().into(), value.expr.clone(), None);
        let Series { bucket, at, .. } = &*series;
        let (next, following) = (Typed::new(next, bucket.of), Typed::new(following, value.of));
        let mut between = self.call(
            "#interpolate",
            vec![at.clone(), bucket.clone(), value.clone(), next, following],
        )?;
        if Type::INTEGERS.contains(&value.of) {
            // Unlike a float, a `numeric` is rounded away from zero.
            between = self.cast(between, Type::Numeric)?;
        }
        let between = self.cast(between, value.of)?;
        Ok(when(at.expr.clone().eq(bucket.expr.clone()), value.expr).otherwise(between.expr)?)
    }

    /// Returns the column of a window function over the groups of a series, or over those with the same `part`.
    fn in_series(
        &mut self,
        series: &mut Series,
        function: WindowFunctionDefinition,
        argument: Expr,
        part: Option<Expr>,
    ) -> Expr {
        let (mut call, column) = (WindowFunction::new(function, vec![argument]), self.fresh());
        call.params.partition_by = series.partition.iter().cloned().chain(part).collect();
        call.params.order_by = vec![series.bucket.expr.clone().sort(true, false)];
        call.params.window_frame = WindowFrame::new(Some(true));
        series.windows.push((column.clone(), call.into()));
        Expr::Column(column)
    }
}

struct Series {
    partition: Vec<Expr>,
    /// The bucket of a group, and that of a row which was made from it.
    bucket: Typed,
    at: Typed,
    windows: Computed,
}

/// The third argument is a start or a zone. Of four arguments, a literal is a zone only if there is one with that name.
fn has_start_in_third_place(positional: &[Typed]) -> bool {
    match positional {
        [_, _, Typed { of: Type::Unknown, constant: Some(third), .. }, _] => {
            third.present().is_none_or(|name| Zone::of_value(name.text()).is_err())
        }
        [_, _, third, ..] => !matches!(third.of, Type::Text | Type::Unknown),
        _ => false,
    }
}

/// The values of `time` that the comparisons with constants in `WHERE` allow. A side without one has the end of `i64`.
fn allowed_times(rows: &Relation, time: &Expr) -> Range<i64> {
    let common =
        |one: Range<i64>, other: Range<i64>| one.start.max(other.start)..one.end.min(other.end);
    match &*rows.0 {
        Node::Filter(input, condition) => (utils::split_conjunction(condition).into_iter())
            .filter_map(|condition| compared_times(condition, time))
            .fold(allowed_times(input, time), common),
        Node::Map(input, _) | Node::Unnest(input, _) | Node::Lookup { left: input, .. } => {
            allowed_times(input, time)
        }
        Node::Join { left, right, .. } => {
            common(allowed_times(left, time), allowed_times(right, time))
        }
        _ => i64::MIN..i64::MAX,
    }
}

fn compared_times(condition: &Expr, time: &Expr) -> Option<Range<i64>> {
    let Expr::BinaryExpr(BinaryExpr { left, op, right }) = condition else { return None };
    let (op, other) = match (&**left, &**right) {
        (left, right) if left == time => (*op, right),
        (left, right) if right == time => (op.swap()?, left),
        _ => return None,
    };
    let Expr::Literal(ScalarValue::TimestampMicrosecond(Some(at), _), _) = other else {
        return None;
    };
    match op {
        Operator::Gt => Some(at + 1..i64::MAX),
        Operator::GtEq => Some(*at..i64::MAX),
        Operator::Lt => Some(i64::MIN..*at),
        Operator::LtEq => Some(i64::MIN..at + 1),
        _ => None,
    }
}
