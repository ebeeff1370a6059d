//! Calls of aggregates, in groups and in windows (PostgreSQL: section 4.2.7).
//!
//! DataFusion's own aggregates are much faster than ours. They are used where they return the same.

use std::sync::Arc;

use datafusion::functions_aggregate::{count, first_last, min_max, stddev, sum, variance};
use datafusion::logical_expr::expr::AggregateFunction;
use datafusion::logical_expr::{AggregateUDF, Case, Expr, SortExpr, lit};
use sqlparser::ast::{self, FunctionArg, FunctionArgExpr};

use super::call::{CallSyntax, positional};
use super::scope::Clause;
use super::typed::{Order, Typed};
use super::window::Window;
use super::{Binder, unsupported};
use crate::error::{Error, Result, UNKNOWN_FUNCTION, WRONG_GROUPING};
use crate::functions::{Aggregate, Instance, Kind, can_fail};
use crate::values::Type;

/// The rows that an aggregate sees.
#[derive(Default)]
struct Rows {
    is_distinct: bool,
    filter: Option<Expr>,
    order: Vec<Order>,
    window: Option<Window>,
    /// The order for one of DataFusion's own aggregates.
    sorts: Vec<SortExpr>,
}

impl Binder<'_> {
    pub(super) fn aggregate(
        &mut self,
        call: &ast::Function,
        written: &CallSyntax<'_>,
    ) -> Result<Typed> {
        let name = &written.name[..];
        let (needed, inner) = if call.over.is_some() {
            (Clause::Result, Clause::Group)
        } else {
            (Clause::Group, Clause::Row)
        };
        if self.level().clause < needed {
            let text =
                format!("{name} is not allowed here: use HAVING, or compute it in a subquery");
            return Err(Error::new(WRONG_GROUPING, text));
        }
        if call.over.is_some()
            && (written.is_distinct || !written.order.is_empty() || !call.within_group.is_empty())
        {
            return Err(unsupported(
                "DISTINCT or ORDER BY in a window function",
                "use GROUP BY in a subquery",
            ));
        }
        let window = call.over.as_ref().map(|over| self.window(over)).transpose()?;
        let mut rows = self.within(inner, |this| {
            let filter =
                call.filter.as_ref().map(|filter| this.condition(filter, "FILTER")).transpose()?;
            Ok(Rows {
                is_distinct: written.is_distinct,
                filter,
                order: this.order_by(written.order, None)?,
                window,
                sorts: Vec::new(),
            })
        })?;
        if let ("count", [FunctionArg::Unnamed(FunctionArgExpr::Wildcard)]) =
            (name, written.arguments)
        {
            return self.count_rows(Typed::constant(1_i64, Type::Int8)?, &rows);
        }
        let arguments = positional(written.arguments)?;
        if !call.within_group.is_empty() {
            return self.ordered_set(name, &arguments, &call.within_group, &rows);
        }
        let row = match (name, &arguments[..]) {
            ("json_agg" | "jsonb_agg", [table]) => self.whole_row(table)?,
            _ => None,
        };
        let name = if row.is_some() && name == "json_agg" { "#rows" } else { name };
        let mut arguments = self.within(inner, |this| {
            row.map_or_else(|| this.expressions(arguments), |row| Ok(vec![row]))
        })?;
        self.check_level(name, &arguments, &rows)?;
        if name == "count" && arguments.len() == 1 {
            return self.count_rows(arguments.remove(0), &rows);
        }
        let (instance, arguments) = self.resolve(name, arguments)?;
        match instance.function.kind {
            Kind::OrderedSet => {
                return Err(Error::new("42809", format!("{name} needs WITHIN GROUP (ORDER BY …)")));
            }
            Kind::Collect
                if rows.order.is_empty() && !rows.is_distinct && rows.window.is_none() =>
            {
                rows.order = self.level().inherited.clone();
            }
            Kind::Collect => {}
            _ => rows.order.clear(),
        }
        self.expand(instance, arguments, &rows)
    }

    /// `first` or `last` by DataFusion, which keeps one row of a group. `None`: only ours can compute this call.
    fn edge(&mut self, name: &str, arguments: &[Typed], rows: &Rows) -> Result<Option<Typed>> {
        let ("first" | "last", [value, time]) = (name, arguments) else { return Ok(None) };
        let key = self.key(time.clone())?;
        // DataFusion also computes the order for the rows that the filter drops.
        if rows.window.is_some() || rows.filter.is_some() && can_fail(&key) {
            return Ok(None);
        }
        let filter = rows.filter.iter().cloned().fold(key.clone().is_not_null(), Expr::and);
        let sorts = vec![key.sort(name == "first", false)];
        let rows = Rows { filter: Some(filter), sorts, ..Rows::default() };
        let first = first_last::first_value_udaf();
        Ok(Some(self.emit(first, vec![value.expr.clone()], value.of, &rows, false)))
    }

    /// In PostgreSQL, an aggregate of outer columns alone belongs to the outer query.
    fn check_level(&mut self, name: &str, arguments: &[Typed], rows: &Rows) -> Result<()> {
        let used: Vec<_> = arguments
            .iter()
            .map(|argument| &argument.expr)
            .chain(&rows.filter)
            .flat_map(Expr::column_refs)
            .collect();
        let outer = self.levels[..self.levels.len() - 1]
            .iter()
            .flat_map(|level| &level.scope.tables)
            .flat_map(|(_, columns)| columns);
        let outer: Vec<_> = outer.flat_map(|column| column.value.expr.column_refs()).collect();
        if rows.window.is_none()
            && !used.is_empty()
            && used.iter().all(|column| outer.contains(column))
        {
            return Err(unsupported(
                format!("{name} of an outer query's column"),
                "compute it in that query",
            ));
        }
        Ok(())
    }

    fn count_rows(&mut self, value: Typed, rows: &Rows) -> Result<Typed> {
        let value = if rows.is_distinct { self.key(value)? } else { value.expr };
        Ok(self.emit(count::count_udaf(), vec![value], Type::Int8, rows, rows.is_distinct))
    }

    /// `percentile_cont(0.5) WITHIN GROUP (ORDER BY value)` is a function of the array of all values.
    fn ordered_set(
        &mut self,
        name: &str,
        direct: &[&ast::Expr],
        order: &[ast::OrderByExpr],
        rows: &Rows,
    ) -> Result<Typed> {
        let mut arguments =
            self.within(Clause::Row, |this| this.expressions(direct.iter().copied()))?;
        let order = self.within(Clause::Row, |this| this.order_by(order, None))?;
        arguments.extend(order.iter().map(|order| order.value.clone()));
        let (mut instance, mut arguments) = self.resolve(name, arguments)?;
        let (Kind::OrderedSet, [Order { direction, .. }], Some(value), false) =
            (instance.function.kind, &order[..], arguments.pop(), rows.is_distinct)
        else {
            return Err(Error::new(
                UNKNOWN_FUNCTION,
                format!("{name} cannot have this WITHIN GROUP: put ORDER BY into its brackets"),
            ));
        };
        self.key(value.clone())?;
        let values = self.named_aggregate("array_agg", value, rows)?;
        arguments.extend([values, Typed::constant(direction.is_descending, Type::Bool)?]);
        instance.types = arguments.iter().map(|argument| argument.of).collect();
        self.apply(instance, arguments)
    }

    fn named_aggregate(&mut self, name: &str, value: Typed, rows: &Rows) -> Result<Typed> {
        let (instance, arguments) = self.resolve(name, vec![value])?;
        self.expand(instance, arguments, rows)
    }

    fn expand(
        &mut self,
        mut instance: Instance,
        mut arguments: Vec<Typed>,
        rows: &Rows,
    ) -> Result<Typed> {
        let (name, result, value) = (instance.function.name, instance.result, arguments[0].clone());
        if let Some(edge) = self.edge(name, &arguments, rows)? {
            return Ok(edge);
        }
        if name == "avg" {
            let summand = if value.of == Type::Float4 {
                self.cast(value.clone(), Type::Float8)?
            } else {
                value.clone()
            };
            let (sum, count) =
                (self.named_aggregate("sum", summand, rows)?, self.count_rows(value, rows)?);
            let sum = self.cast(sum, result)?;
            return self.call("/", vec![sum, count]);
        }
        // DataFusion removes rows from a sliding window by subtracting, which is not exact. It also turns growing windows into sliding ones for sums.
        let subtracts =
            |window: &Window| window.slides() || (name, value.of) == ("sum", Type::Float8);
        let is_plain = !rows.is_distinct && !rows.window.as_ref().is_some_and(subtracts);
        let is_float = matches!(value.of, Type::Float4 | Type::Float8);
        if let Some(native) = native(name, value.of).filter(|_| is_plain) {
            let is_extreme = matches!(name, "min" | "max");
            // DataFusion's extremes mishandle NaN and infinity, which the tables do not contain.
            if is_float
                && is_extreme
                && value.expr.try_as_col().is_none_or(|column| column.relation.is_none())
            {
                let rank = self.call("#rank", vec![value])?;
                let rank = self.emit(native, vec![rank.expr], Type::Int8, rows, false);
                return self.helper("#unrank", vec![rank], result);
            }
            let computed = self.emit(native, vec![value.expr], result, rows, false);
            return if is_float && !is_extreme {
                self.call("#finite", vec![computed])
            } else {
                Ok(computed)
            };
        }
        if instance.function.kind == Kind::Fold {
            arguments[0] = self.cast(value, result)?;
            instance.types[0] = result;
        }
        for value in arguments
            .iter()
            .filter(|_| rows.is_distinct)
            .chain(rows.order.iter().map(|order| &order.value))
        {
            self.key(value.clone())?;
        }
        let order = rows.order.iter().map(|order| (order.value.of, order.direction)).collect();
        let arguments = arguments
            .into_iter()
            .map(|value| value.expr)
            .chain(rows.order.iter().map(|order| order.value.expr.clone()));
        let ours = AggregateUDF::from(Aggregate { instance, order, is_distinct: rows.is_distinct });
        Ok(self.emit(Arc::new(ours), arguments.collect(), result, rows, false))
    }

    /// Returns the column with an aggregate's result. Equal calls share it.
    fn emit(
        &mut self,
        function: Arc<AggregateUDF>,
        arguments: Vec<Expr>,
        of: Type,
        rows: &Rows,
        is_distinct: bool,
    ) -> Typed {
        let filter = rows.filter.clone().filter(|filter| *filter != lit(true)).map(Box::new);
        // DataFusion also computes the arguments for the rows that the filter drops.
        let guarded = |argument: Expr| match &filter {
            Some(filter) if can_fail(&argument) => {
                Expr::Case(Case::new(None, vec![(filter.clone(), Box::new(argument))], None))
            }
            _ => argument,
        };
        let arguments = arguments.into_iter().map(guarded).collect();
        if let Some(window) = &rows.window {
            return Typed::new(self.over(function.into(), arguments, filter, window.clone()), of);
        }
        let call = Expr::AggregateFunction(AggregateFunction::new_udf(
            function,
            arguments,
            is_distinct,
            filter,
            rows.sorts.clone(),
            None,
        ));
        if let Some((known, _)) = self.level().aggregates.iter().find(|(_, known)| *known == call) {
            return Typed { of, ..known.clone() };
        }
        let column = Typed::column(self.fresh(), of);
        self.level().aggregates.push((column.clone(), call));
        column
    }
}

fn native(name: &str, of: Type) -> Option<Arc<AggregateUDF>> {
    let is_float = matches!(of, Type::Float4 | Type::Float8);
    let has_own_order = matches!(of, Type::Numeric | Type::Interval | Type::Array(_));
    Some(match name {
        "sum" if matches!(of, Type::Int2 | Type::Int4 | Type::Float8) => sum::sum_udaf(),
        "min" if !has_own_order => min_max::min_udaf(),
        "max" if !has_own_order => min_max::max_udaf(),
        "var_pop" if is_float => variance::var_pop_udaf(),
        "var_samp" | "variance" if is_float => variance::var_samp_udaf(),
        "stddev_pop" if is_float => stddev::stddev_pop_udaf(),
        "stddev_samp" | "stddev" if is_float => stddev::stddev_udaf(),
        _ => return None,
    })
}
