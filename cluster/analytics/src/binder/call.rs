//! Calls of functions, including those that the binder computes itself, and the list of all of them.

use std::sync::Arc;

use datafusion::arrow::array::{ArrayRef, RecordBatch, StringArray};
use datafusion::catalog::MemTable;
use datafusion::functions::core::expr_fn::coalesce;
use datafusion::logical_expr::{Operator, when};
use sqlparser::ast::{self, FunctionArg, FunctionArgExpr, FunctionArguments};

use super::scope::Clause;
use super::typed::Typed;
use super::{Binder, SEE_GUIDE, grafana, names, unsupported, window};
use crate::error::{Error, Result, UNKNOWN_FUNCTION, WRONG_GROUPING};
use crate::functions::{self, Instance, Kind};
use crate::tables::Source;
use crate::values::{Reference, Type};

/// The function in `FROM` that lists all others.
pub(super) const LISTING: &str = "drover_functions";

/// The functions that the binder computes itself: name, parameters, result, kind.
const SPECIAL: [[&str; 4]; 11] = [
    ["coalesce", "anyelement, ...", "anyelement", "function"],
    ["greatest", "anyelement, ...", "anyelement", "function"],
    ["least", "anyelement, ...", "anyelement", "function"],
    ["nullif", "anyelement, anyelement", "anyelement", "function"],
    ["count", "any", "bigint", "aggregate"],
    ["grouping", "any, ...", "integer", "special"],
    ["pg_typeof", "any", "regtype", "special"],
    ["row_to_json", "record", "json", "special"],
    [
        "time_bucket_gapfill",
        "interval, timestamp with time zone, ...",
        "timestamp with time zone",
        "special",
    ],
    ["locf", "anyelement, ...", "anyelement", "special"],
    ["interpolate", "anyelement", "anyelement", "special"],
];

/// Each overload that statements can call: name, parameters, result, kind.
pub(crate) fn signatures() -> Vec<[String; 4]> {
    let offered =
        functions::all().filter(|function| !function.is_helper() && function.kind != Kind::Missing);
    let registered = offered.map(|function| {
        let parameters = function.parameters.iter().map(Type::to_string);
        let more =
            (function.is_variadic && !function.parameters.is_empty()).then(|| "...".to_owned());
        let kind = match function.kind {
            _ if function.is_catalog => "catalog",
            Kind::Set => "set",
            Kind::Aggregate | Kind::Fold | Kind::Collect => "aggregate",
            Kind::OrderedSet => "ordered-set aggregate",
            _ if function.name.contains(char::is_alphabetic) => "function",
            _ => "operator",
        };
        [
            function.name.to_owned(),
            parameters.chain(more).collect::<Vec<_>>().join(", "),
            function.result.to_string(),
            kind.to_owned(),
        ]
    });
    let windows = window::FUNCTIONS
        .iter()
        .map(|[name, parameters, result]| [*name, parameters, result, "window"]);
    let mut all: Vec<_> = registered
        .chain(SPECIAL.into_iter().chain(windows).map(|row| row.map(str::to_owned)))
        .collect();
    all.sort();
    all
}

pub(super) fn listing() -> Result<Source> {
    let rows = signatures();
    let column = |place: usize| {
        Arc::new(StringArray::from_iter_values(rows.iter().map(|row| &row[place]))) as ArrayRef
    };
    let names = ["name", "parameters", "result", "kind"].into_iter().enumerate();
    let batch = RecordBatch::try_from_iter(names.map(|(place, name)| (name, column(place))));
    let batch = batch.map_err(datafusion::error::DataFusionError::from)?;
    Ok((Arc::new(MemTable::try_new(batch.schema(), vec![vec![batch]])?), vec![Type::Text; 4]))
}

/// The arguments of a call that has no named ones.
pub(super) fn positional(arguments: &[FunctionArg]) -> Result<Vec<&ast::Expr>> {
    let plain = |argument| match argument {
        &FunctionArg::Unnamed(FunctionArgExpr::Expr(ref value)) => Ok(value),
        other => Err(unsupported(format!("the argument {other}"), "list values by position")),
    };
    arguments.iter().map(plain).collect()
}

/// The parts between the brackets of a call.
#[derive(Default)]
pub(super) struct CallSyntax<'q> {
    pub(super) name: String,
    pub(super) arguments: &'q [FunctionArg],
    pub(super) is_distinct: bool,
    pub(super) order: &'q [ast::OrderByExpr],
}

impl<'q> CallSyntax<'q> {
    fn of(call: &'q ast::Function) -> Result<Self> {
        let mut written = Self { name: names::built_in(&call.name), ..Self::default() };
        if let FunctionArguments::List(list) = &call.args {
            written.arguments = &list.args;
            written.is_distinct =
                list.duplicate_treatment == Some(ast::DuplicateTreatment::Distinct);
            for clause in &list.clauses {
                let ast::FunctionArgumentClause::OrderBy(order) = clause else {
                    return Err(unsupported(clause, SEE_GUIDE));
                };
                written.order = order;
            }
        }
        if call.null_treatment.is_some() || call.parameters != FunctionArguments::None {
            return Err(unsupported(call, "PostgreSQL does not have this syntax"));
        }
        Ok(written)
    }
}

fn kind_of(name: &str) -> Option<Kind> {
    functions::overloads(name)
        .iter()
        .map(|function| function.kind)
        .find(|kind| *kind != Kind::Missing)
}

impl Binder<'_> {
    pub(super) fn function(&mut self, call: &ast::Function) -> Result<Typed> {
        let written = CallSyntax::of(call)?;
        let name = &written.name[..];
        match &call.args {
            FunctionArguments::Subquery(query) if name == "array" => {
                return self.array_subquery(query);
            }
            FunctionArguments::Subquery(_) => {
                return Err(unsupported(call, "put the subquery into brackets of its own"));
            }
            _ => {}
        }
        if name == "count"
            || matches!(
                kind_of(name),
                Some(Kind::Aggregate | Kind::Fold | Kind::Collect | Kind::OrderedSet)
            )
        {
            return self.aggregate(call, &written);
        }
        let is_window = window::FUNCTIONS.iter().any(|[known, ..]| *known == name);
        let is_filling = matches!(name, "time_bucket_gapfill" | "locf" | "interpolate");
        let has_clauses = written.is_distinct
            || !written.order.is_empty()
            || call.filter.is_some()
            || !call.within_group.is_empty();
        if (has_clauses || call.over.is_some() != is_window)
            && (is_window || is_filling || kind_of(name).is_some())
        {
            let advice = if is_window {
                "needs OVER (…), and nothing else"
            } else {
                "is not an aggregate: remove its clauses"
            };
            return Err(Error::new("42809", format!("{name} {advice}")));
        }
        match &call.over {
            Some(over) if is_window => {
                self.window_function(name, &positional(written.arguments)?, over)
            }
            _ if name == "make_interval" => self.make_interval(written.arguments),
            _ if name == "time_bucket" => self.time_bucket(written.arguments),
            _ if name == "time_bucket_gapfill" => self.gapfill(written.arguments),
            _ if is_filling => self.fill(name, written.arguments),
            _ => self.plain_function(name, &positional(written.arguments)?),
        }
    }

    fn plain_function(&mut self, name: &str, written: &[&ast::Expr]) -> Result<Typed> {
        if let ("row_to_json" | "to_json" | "to_jsonb", [table]) = (name, written)
            && let Some(row) = self.whole_row(table)?
        {
            return self.call(name.trim_start_matches("row_"), vec![row]);
        }
        let sets = self.level().sets.len();
        let mut arguments = match name {
            "coalesce" => self.conditionally(|this| this.expressions(written.iter().copied()))?,
            _ => self.expressions(written.iter().copied())?,
        };
        match (name, arguments.len()) {
            ("coalesce", 1..) => {
                let (values, of) = self.conditionally(|this| this.unify(arguments, name))?;
                Ok(Typed::new(coalesce(values.into_iter().map(|value| value.expr).collect()), of))
            }
            ("greatest" | "least", 1..) => {
                let (values, of) = self.unify(arguments, name)?;
                self.key(values[0].clone())?;
                self.helper(&format!("#{name}"), values, of)
            }
            ("nullif", 2) => self.nullif(arguments.remove(0), arguments.remove(0)),
            ("grouping", 1..32) if self.level().clause > Clause::Row && self.level().is_grouped => {
                let column = self.fresh();
                self.level().groupings.push((
                    column.clone(),
                    arguments.into_iter().map(|value| grafana::group_key(value).expr).collect(),
                ));
                Ok(Typed::column(column, Type::Int4))
            }
            ("grouping", _) => Err(Error::new(WRONG_GROUPING, "grouping() needs a GROUP BY")),
            ("pg_typeof", 1) => Typed::constant(
                i64::from(arguments[0].of.wire().oid()),
                Type::Reference(Reference::Type),
            ),
            // The name of a type is its cast, as in `date(time)`.
            (_, 1) if let Some(to) = Type::scalars().find(|of| of.wire().name() == name) => {
                self.checked_cast(arguments.remove(0), to)
            }
            _ => {
                let (instance, arguments) = self.resolve_known(name, arguments)?;
                let is_set = instance.function.kind == Kind::Set;
                let result = self.apply(instance, arguments)?;
                if !is_set {
                    return Ok(result);
                }
                let is_alone = self.level().sets.len() == sets && self.conditions == 0;
                if self.level().clause != Clause::Result || !is_alone || name.contains("_each") {
                    return Err(unsupported(format!("{name} in this place"), "move it to FROM"));
                }
                let (value, list) = self.list(result)?;
                let known = self
                    .level()
                    .sets
                    .iter()
                    .find(|(_, known)| *known == list.1)
                    .map(|(column, _)| column.clone());
                Ok(Typed::column(
                    known.unwrap_or_else(|| self.level().sets.push_mut(list).0.clone()),
                    value.of,
                ))
            }
        }
    }

    /// Chooses among the functions that a statement may call.
    pub(super) fn resolve_known(
        &mut self,
        name: &str,
        arguments: Vec<Typed>,
    ) -> Result<(Instance, Vec<Typed>)> {
        if name.starts_with('#') {
            return Err(Error::new(UNKNOWN_FUNCTION, format!("function {name} does not exist")));
        }
        self.resolve(name, arguments)
    }

    /// The result has the type that `=` takes on its left side.
    fn nullif(&mut self, value: Typed, other: Typed) -> Result<Typed> {
        let is_equal = self.compare(Operator::Eq, value.clone(), other.clone())?;
        let family = |of: Type| match of {
            Type::Int2 | Type::Int4 => Type::Int8,
            Type::Float4 => Type::Float8,
            Type::Date | Type::Timestamp => Type::Timestamptz,
            other => other,
        };
        let of = match Type::common([value.of, other.of]).unwrap_or(Type::Interval) {
            common if family(common) == family(value.of) => value.of,
            Type::Float4 if value.of != Type::Unknown => Type::Float8,
            common => common,
        };
        let value = self.cast(value, of)?;
        Ok(Typed::new(when(is_equal.expr, Typed::null(of)?.expr).otherwise(value.expr)?, of))
    }

    /// The row of a table as a JSON object, if the argument names a table and no column.
    pub(super) fn whole_row(&mut self, argument: &ast::Expr) -> Result<Option<Typed>> {
        let ast::Expr::Identifier(name) = argument else { return Ok(None) };
        let name = names::folded(name);
        let (Err(_), Ok(columns)) = (self.column(None, &name), self.table(&name)) else {
            return Ok(None);
        };
        if self.levels.iter().any(|level| level.scope.has_outer_join) {
            return Err(unsupported("a whole row in an outer join", "use json_build_object"));
        }
        let members = columns.iter().flat_map(|column| {
            [Typed::constant(&column.name[..], Type::Text), Ok(column.value.clone())]
        });
        let members = members.collect::<Result<_>>()?;
        self.call("#row", members).map(Some)
    }
}
