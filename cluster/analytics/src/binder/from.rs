//! The tables, functions and joins of `FROM` (PostgreSQL: section 7.2.1).

use datafusion::catalog::TableFunctionArgs;
use datafusion::common::{Column, TableReference};
use datafusion::datasource::provider_as_source;
use datafusion::functions::core::expr_fn::coalesce;
use datafusion::logical_expr::{Expr, JoinType, LogicalPlanBuilder, Operator};
use drover_proto::engine::{self, ConsumptionRead};
use sqlparser::ast::{self, JoinConstraint, JoinOperator, TableFactor};

use super::comparison::plain_list;
use super::query::Output;
use super::relation::{Node, Relation};
use super::scope::{self, Named};
use super::select::conjuncts;
use super::size::check_chain;
use super::typed::{Order, Typed};
use super::{Binder, SEE_GUIDE, call, names, unsupported};
use crate::catalog::SCHEMA;
use crate::error::{
    self, Error, INTERNAL, INVALID_PARAMETER, Result, SYNTAX, TOO_COMPLEX, UNKNOWN_COLUMN,
};
use crate::functions::{self, Direction, Kind};
use crate::tables::{Source, consumption};
use crate::values::{Datum, Type};

/// Tables of one statement. A query of `WITH` counts for each use, with the tables that it reads.
const TABLES_MAX: usize = 1_000;
/// A longer series of constant integers is streamed.
const SERIES_AT_ONCE: u64 = 1_000;

/// A function in `FROM`.
struct Function<'q> {
    name: String,
    arguments: Vec<&'q ast::Expr>,
    has_ordinality: bool,
}

impl Binder<'_> {
    pub(super) fn from(&mut self, items: &[ast::TableWithJoins]) -> Result<Relation> {
        let mut all = None;
        for item in items {
            all = Some(match all {
                Some(left) if item.joins.is_empty() => {
                    self.join(left, &item.relation, JoinType::Inner, &JoinConstraint::None, 0)?
                }
                Some(left) => {
                    Node::Join { kind: JoinType::Inner, left, right: self.joins(item)?, on: None }
                        .into()
                }
                None => self.joins(item)?,
            });
        }
        if items.len() > 1 {
            self.level().inherited.clear();
        }
        // Drivers expect the columns of a table in their order without asking for it, because PostgreSQL finds them by an index.
        let level = self.level();
        let is_position = |column: &&Named| {
            column
                .value
                .expr
                .try_as_col()
                .is_some_and(|column| column.flat_name() == "pg_attribute.attnum")
        };
        if let Some(position) = level.scope.columns.iter().find(is_position) {
            level.inherited =
                vec![Order { value: position.value.clone(), direction: Direction::default() }];
        }
        Ok(all.unwrap_or_else(Relation::unit))
    }

    fn joins(&mut self, item: &ast::TableWithJoins) -> Result<Relation> {
        let first = self.level().scope.columns.len();
        let mut relation = self.factor(&item.relation, None)?;
        for join in &item.joins {
            let (kind, constraint) = match &join.join_operator {
                JoinOperator::CrossJoin(on @ JoinConstraint::None) => (JoinType::Inner, on),
                JoinOperator::Join(on) | JoinOperator::Inner(on) => {
                    (JoinType::Inner, required(on)?)
                }
                JoinOperator::Left(on) | JoinOperator::LeftOuter(on) => {
                    (JoinType::Left, required(on)?)
                }
                JoinOperator::Right(on) | JoinOperator::RightOuter(on) => {
                    (JoinType::Right, required(on)?)
                }
                JoinOperator::FullOuter(on) => (JoinType::Full, required(on)?),
                _ => return Err(unsupported(join, SEE_GUIDE)),
            };
            relation = self.join(relation, &join.relation, kind, constraint, first)?;
            self.level().inherited.clear();
        }
        Ok(relation)
    }

    /// The columns of the left side begin at `first` in the scope.
    fn join(
        &mut self,
        left: Relation,
        right: &TableFactor,
        kind: JoinType,
        constraint: &JoinConstraint,
        first: usize,
    ) -> Result<Relation> {
        let second = self.level().scope.columns.len();
        self.level().scope.has_outer_join |= kind != JoinType::Inner;
        // A function is applied to each row directly, without a join.
        let (left, right) = match function(right)? {
            Some(_) if kind == JoinType::Inner => (None, self.factor(right, Some(left))?),
            _ => (Some(left), self.factor(right, None)?),
        };
        if let (Some(left), JoinConstraint::On(on), true) =
            (&left, constraint, kind != JoinType::Inner)
        {
            return self.outer_join(left.clone(), right, kind, on);
        }
        let join = |on: Option<Expr>| match left {
            Some(left) => Node::Join { kind, left, right, on }.into(),
            None => right.filter(on.into_iter().collect()),
        };
        let columns = &self.level().scope.columns;
        let shared = match constraint {
            JoinConstraint::None => Vec::new(),
            JoinConstraint::On(on) => return self.restrict(join(None), Some(on)),
            JoinConstraint::Using(shared) => {
                shared.iter().map(|name| names::parts(name).join(".")).collect()
            }
            JoinConstraint::Natural => {
                let names = columns[first..second].iter().map(|column| column.name.clone());
                names
                    .filter(|name| columns[second..].iter().any(|other| other.name == *name))
                    .collect()
            }
        };
        Ok(join(self.using(&shared, kind, first, second)?))
    }

    /// A subquery in the condition is joined to the side whose columns it uses.
    fn outer_join(
        &mut self,
        mut left: Relation,
        mut right: Relation,
        kind: JoinType,
        on: &ast::Expr,
    ) -> Result<Relation> {
        let on = conjuncts(on)
            .into_iter()
            .map(|condition| self.condition(condition, "ON").map(plain_list));
        let on = on.collect::<Result<Vec<_>>>()?.into_iter().reduce(Expr::and);
        for lookup in std::mem::take(&mut self.level().lookups) {
            let mut used = lookup.relation.free();
            used.extend(lookup.on.iter().flat_map(Expr::column_refs).cloned());
            let uses = |side: &Relation| used.iter().any(|column| side.defined().contains(column));
            let side = match (uses(&left), uses(&right)) {
                (_, false) => &mut left,
                (false, true) => &mut right,
                (true, true) => {
                    return Err(unsupported(
                        "a subquery in ON that uses both sides of an outer join",
                        "use LEFT JOIN LATERAL (…) ON true",
                    ));
                }
            };
            *side =
                Node::Lookup { left: side.clone(), right: lookup.relation, on: lookup.on }.into();
        }
        Ok(Node::Join { kind, left, right, on }.into())
    }

    /// Merges the columns of `USING`, and returns the condition.
    fn using(
        &mut self,
        shared: &[String],
        kind: JoinType,
        first: usize,
        second: usize,
    ) -> Result<Option<Expr>> {
        check_chain(shared.len())?;
        let mut columns = self.level().scope.columns.split_off(first);
        let (mut merged, mut conditions) = (Vec::new(), Vec::new());
        for name in shared {
            let side = |columns: &[Named]| {
                let missing = || {
                    Error::new(
                        UNKNOWN_COLUMN,
                        format!("both tables need the column {name} of USING"),
                    )
                };
                Ok::<_, Error>(scope::find(columns, name)?.ok_or_else(missing)?.value.clone())
            };
            let (left, right) =
                (side(&columns[..second - first])?, side(&columns[second - first..])?);
            conditions.push(self.compare(Operator::Eq, left.clone(), right.clone())?.expr);
            let (sides, of) = self.unify(vec![left, right], "USING")?;
            let value = match kind {
                JoinType::Full => {
                    Typed::new(coalesce(sides.into_iter().map(|side| side.expr).collect()), of)
                }
                _ => sides[usize::from(kind == JoinType::Right)].clone(),
            };
            merged.push(Named { name: name.clone(), value });
        }
        columns.retain(|column| !shared.contains(&column.name));
        self.level().scope.columns.extend(merged.into_iter().chain(columns));
        Ok(conditions.into_iter().reduce(Expr::and))
    }

    /// Adds a table to the scope. A function is applied to each row of `input`.
    fn factor(&mut self, factor: &TableFactor, input: Option<Relation>) -> Result<Relation> {
        self.size.add_relation()?;
        let (name, alias, mut output) = match (factor, function(factor)?) {
            (_, Some((function, alias))) => {
                let column =
                    alias.map_or_else(|| function.name.clone(), |alias| names::folded(&alias.name));
                (function.name.clone(), alias, self.table_function(&function, column, input)?)
            }
            (TableFactor::Table { name, alias, sample: None, .. }, _) => {
                let parts = names::parts(name);
                (
                    parts.last().cloned().unwrap_or_default(),
                    alias.as_ref(),
                    self.named_table(&parts)?,
                )
            }
            (TableFactor::Derived { lateral, subquery, alias, sample: None }, _) => {
                let hidden = (!lateral).then(|| std::mem::take(&mut self.level().scope));
                let output = self.query(subquery)?;
                if let Some(scope) = hidden {
                    self.level().scope = scope;
                }
                (self.fresh().name, alias.as_ref(), self.materialize(output)?)
            }
            (TableFactor::NestedJoin { table_with_joins, alias: None }, _) => {
                return self.joins(table_with_joins);
            }
            _ => return Err(unsupported(factor, SEE_GUIDE)),
        };
        let name = alias.map_or(name, |alias| names::folded(&alias.name));
        alias.map(|alias| output.rename(alias)).transpose()?;
        let level = self.level();
        if level.scope.tables.iter().any(|(known, _)| *known == name) {
            return Err(Error::new("42712", format!("{name} is in FROM twice: name one with AS")));
        }
        if let ([only], Some(_)) = (&output.columns[..], function(factor)?) {
            level.scope.functions.push(Named { name: name.clone(), value: only.value.clone() });
        }
        level.scope.columns.extend(output.columns.iter().cloned());
        level.scope.tables.push((name, output.columns));
        level.inherited = output.order;
        Ok(output.relation)
    }

    fn named_table(&mut self, parts: &[String]) -> Result<Output> {
        let (schema, name) = match parts {
            [name] if let Some(output) = self.cte(name)? => return Ok(output),
            [name] => (None, name),
            [.., schema, name] => (Some(&schema[..]), name),
            [] => return Err(error::unknown_table("")),
        };
        let data = self
            .tables
            .iter()
            .find(|(known, _)| known == name && schema.is_none_or(|schema| schema == SCHEMA));
        let table = match data {
            Some((_, table)) => Some(table.clone()),
            None => self.catalog.table(schema, name, self.context)?,
        };
        self.scan(name, table.ok_or_else(|| error::unknown_table(&parts.join(".")))?)
    }

    /// Returns a name that is unique in the statement.
    pub(super) fn count_table(&mut self, name: &str) -> Result<String> {
        if self.read.len() == TABLES_MAX {
            let text = format!(
                "a statement can read {TABLES_MAX} tables, and each use of WITH counts: use fewer"
            );
            return Err(Error::new(TOO_COMPLEX, text));
        }
        let uses = self.read.iter().filter(|known| *known == name).count();
        self.read.push(name.to_owned());
        Ok(if uses == 0 { name.to_owned() } else { format!("{name}_{uses}") })
    }

    fn scan(&mut self, name: &str, (table, types): Source) -> Result<Output> {
        let qualifier = TableReference::bare(self.count_table(name)?);
        let plan = LogicalPlanBuilder::scan(qualifier, provider_as_source(table), None)?.build()?;
        let columns = plan.schema().iter().zip(types).map(|((qualifier, field), of)| {
            let value = Typed::column(Column::from((qualifier, field)), of);
            Named { name: field.name().clone(), value }
        });
        let columns = columns.collect();
        Ok(Output::new(Node::Scan(plan).into(), columns))
    }

    /// `column` names the result if the function does not.
    fn table_function(
        &mut self,
        function: &Function<'_>,
        column: String,
        input: Option<Relation>,
    ) -> Result<Output> {
        let name = &function.name[..];
        let joined = |right: Relation| match input.clone() {
            Some(left) => Node::Join { kind: JoinType::Inner, left, right, on: None }.into(),
            None => right,
        };
        if [call::LISTING, "pg_get_keywords"].contains(&name) && function.arguments.is_empty() {
            let listing = if name == call::LISTING {
                self.scan(name, call::listing()?)?
            } else {
                self.named_table(&["pg_keywords".to_owned()])?
            };
            return Ok(Output::new(joined(listing.relation), listing.columns));
        }
        let arguments = self.expressions(function.arguments.iter().copied())?;
        if name == consumption::NAME && !function.has_ordinality {
            let bars = self.consumption(arguments)?;
            return Ok(Output::new(joined(bars.relation), bars.columns));
        }
        let (instance, arguments) = self.resolve_known(name, arguments)?;
        if instance.function.kind == Kind::Scalar {
            let mut value = self.apply(instance, arguments)?;
            let input = self.attach(input.unwrap_or_else(Relation::unit), [&value.expr]);
            return Ok(Output::new(
                self.compute(input, [&mut value])?,
                vec![Named { name: column, value }],
            ));
        }
        if instance.function.kind != Kind::Set {
            return Err(unsupported(format!("{name} in FROM"), "write it in the SELECT list"));
        }
        if name == "generate_series" && !function.has_ordinality && is_long_series(&arguments) {
            let bounds: Vec<_> = arguments.into_iter().map(|argument| argument.expr).collect();
            let series = datafusion::functions_table::generate_series();
            let series = series
                .create_table_provider_with_args(TableFunctionArgs::new(&bounds, self.state))?;
            let mut series = self.scan(name, (series, vec![instance.result]))?;
            series.columns[0].name = column;
            return Ok(Output::new(joined(series.relation), series.columns));
        }
        let mut arrays = Vec::new();
        if let Some((json, _)) = name.split_once("_each") {
            arrays.push((
                "key".to_owned(),
                self.call(&format!("{json}_object_keys"), arguments.clone())?,
            ));
        }
        let is_value = name.contains("_each") || name.contains("_array_elements");
        let rows = self.apply(instance, arguments)?;
        arrays.push((if is_value { "value".to_owned() } else { column }, rows.clone()));
        if function.has_ordinality {
            let bounds =
                vec![Typed::constant(1_i64, Type::Int8)?, self.call("cardinality", vec![rows])?];
            arrays.push(("ordinality".to_owned(), self.call("generate_series", bounds)?));
        }
        let (mut lists, mut columns) = (Vec::new(), Vec::new());
        for (name, array) in arrays {
            let (value, list) = self.list(array)?;
            columns.push(Named { name, value });
            lists.push(list);
        }
        let input =
            self.attach(input.unwrap_or_else(Relation::unit), lists.iter().map(|(_, list)| list));
        Ok(Output::new(Node::Unnest(input, lists).into(), columns))
    }

    fn consumption(&mut self, arguments: Vec<Typed>) -> Result<Output> {
        let wrong = || {
            let text = "write consumption(name, per, zone, since, until) with constants or parameters, \
                such as consumption('kwh', 'day', 'Europe/Berlin', now() - interval '7 days', now())";
            Error::new(INVALID_PARAMETER, text)
        };
        let types = [Type::Text, Type::Text, Type::Text, Type::Timestamptz, Type::Timestamptz];
        if arguments.len() != types.len() {
            return Err(wrong());
        }
        let mut values = Vec::new();
        for (argument, of) in arguments.into_iter().zip(types) {
            values.push(self.coerce(argument, of, consumption::NAME)?.constant.unwrap_or_default());
        }
        let ms = |microseconds: &i64| u64::try_from(microseconds / 1_000).unwrap_or(0);
        let read = match &values[..] {
            [
                Datum::Text(name),
                Datum::Text(per),
                Datum::Text(zone),
                Datum::Int(since),
                Datum::Int(until),
            ] => ConsumptionRead {
                devices: None,
                name: name.clone(),
                per: per.clone(),
                zone: zone.clone(),
                times: Some(engine::Range { start: ms(since), end: ms(until) }),
                ..ConsumptionRead::default()
            },
            _ if self.has_values => return Err(wrong()),
            // The statement is only described.
            _ => ConsumptionRead::default(),
        };
        let source = consumption::source(self.tables, read);
        self.scan(consumption::NAME, source.ok_or_else(|| Error::new(INTERNAL, "no tables"))?)
    }

    /// A column for the items of an array, and the list that fills it.
    pub(super) fn list(&mut self, array: Typed) -> Result<(Typed, (Column, Expr))> {
        let (instance, column) = (
            functions::resolve(functions::LIST, &[array.of], self.context, self.catalog)?,
            self.fresh(),
        );
        Ok((
            Typed::column(column.clone(), instance.result),
            (column, instance.expression(vec![array.expr])),
        ))
    }
}

fn required(constraint: &JoinConstraint) -> Result<&JoinConstraint> {
    match constraint {
        JoinConstraint::None => Err(Error::new(SYNTAX, "syntax error: a JOIN needs ON or USING")),
        _ => Ok(constraint),
    }
}

fn is_long_series(arguments: &[Typed]) -> bool {
    let numbers = arguments.iter().map(|argument| {
        if let Some(Datum::Int(number)) = argument.constant { Some(number) } else { None }
    });
    let (first, last, step) = match numbers.collect::<Option<Vec<_>>>().as_deref() {
        Some(&[first, last]) => (first, last, 1),
        Some(&[first, last, step]) => (first, last, step),
        _ => return false,
    };
    last.cmp(&first) == step.cmp(&0)
        && last.abs_diff(first) / step.unsigned_abs().max(1) > SERIES_AT_ONCE
}

fn function(factor: &TableFactor) -> Result<Option<(Function<'_>, Option<&ast::TableAlias>)>> {
    let (name, arguments, has_ordinality, alias) = match factor {
        TableFactor::Table {
            name,
            args: Some(ast::TableFunctionArgs { args, .. }),
            with_ordinality,
            alias,
            ..
        }
        | TableFactor::Function { name, args, with_ordinality, alias, .. } => {
            (names::built_in(name), call::positional(args)?, with_ordinality, alias)
        }
        TableFactor::UNNEST { array_exprs, with_ordinality, with_offset: false, alias, .. } => {
            ("unnest".to_owned(), array_exprs.iter().collect(), with_ordinality, alias)
        }
        _ => return Ok(None),
    };
    Ok(Some((Function { name, arguments, has_ordinality: *has_ordinality }, alias.as_ref())))
}
