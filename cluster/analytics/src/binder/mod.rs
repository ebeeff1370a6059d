//! Turns a query into a plan with PostgreSQL's meaning (`docs/decisions/0041`).
//!
//! The binder resolves names and types as PostgreSQL does, and refuses all syntax that it does not know. DataFusion gets only scans,
//! joins, groups, windows and sorts, with every cast and function already chosen.
//!
//! | file | binds |
//! |---|---|
//! | [`query`] | `WITH`, set operations, `VALUES`, `LIMIT` |
//! | [`select`], [`from`], [`group`] | one `SELECT`, its tables and joins, and its groups |
//! | [`expression`], [`comparison`], [`call`], [`arguments`], [`typed`] | expressions, and their casts |
//! | [`aggregate`], [`window`], [`subquery`] | expressions that need more than one row |
//! | [`scope`], [`names`], [`precedence`] | the names of columns; repairs of the parser's trees |
//! | [`gapfill`] | rows for empty buckets of time |
//! | [`grafana`] | a fast way for the expression that most dashboards group by |
//! | [`size`] | the limits of the result |
//! | [`relation`], [`lower`] | the result, and its translation for DataFusion |

mod aggregate;
mod arguments;
mod call;
mod comparison;
mod expression;
mod from;
mod gapfill;
mod grafana;
mod group;
mod lower;
mod names;
mod precedence;
mod query;
mod relation;
mod scope;
mod select;
mod size;
mod subquery;
mod typed;
mod window;

use std::fmt::Display;
use std::sync::Arc;

use datafusion::common::Column;
use datafusion::execution::SessionState;
use datafusion::logical_expr::LogicalPlan;
use sqlparser::ast;

pub(crate) use self::call::signatures;

use self::query::Cte;
use self::scope::Level;
use self::size::Size;
use crate::catalog::Catalog;
use crate::error::{Error, NOT_SUPPORTED, Result};
use crate::tables::Tables;
use crate::values::{Context, Datum, Type};

/// The parameters of a statement.
pub(crate) enum Parameters {
    /// The statement is only described. The missing and unknown types are inferred.
    Types(Vec<Type>),
    Values(Vec<(Type, Datum)>),
}

/// The session and the tables that a query is bound against.
#[derive(Clone, Copy)]
pub(crate) struct Environment<'a> {
    pub(crate) context: &'a Arc<Context>,
    pub(crate) catalog: &'a Catalog,
    pub(crate) state: &'a SessionState,
    pub(crate) tables: &'a Tables,
}

/// A query that is ready to run.
pub(crate) struct Bound {
    pub(crate) plan: LogicalPlan,
    /// Names can repeat.
    pub(crate) columns: Vec<(String, Type)>,
    pub(crate) parameters: Vec<Type>,
}

pub(crate) fn bind(
    mut query: ast::Query,
    parameters: Parameters,
    Environment { context, catalog, state, tables }: Environment<'_>,
) -> Result<Bound> {
    precedence::repair(&mut query);
    let (parameters, has_values) = match parameters {
        Parameters::Types(types) => {
            (types.into_iter().map(|of| (of, Datum::Null)).collect(), false)
        }
        Parameters::Values(values) => (values, true),
    };
    let mut binder = Binder {
        context,
        catalog,
        state,
        tables,
        parameters,
        has_values,
        levels: Vec::new(),
        ctes: Vec::new(),
        names: 0,
        read: Vec::new(),
        conditions: 0,
        size: Size::default(),
    };
    let output = binder.query(&query)?;
    let output = binder.materialize(output)?;
    let columns =
        output.columns.iter().map(|column| (column.name.clone(), column.value.of)).collect();
    let sorts = binder.sorts(&output.order)?;
    let values = output.columns.into_iter().map(|column| column.value.expr).collect();
    let plan = lower::plan(&output.relation, sorts, values)?;
    let known = |(of, _): &(Type, _)| if *of == Type::Unknown { Type::Text } else { *of };
    Ok(Bound { plan, columns, parameters: binder.parameters.iter().map(known).collect() })
}

struct Binder<'a> {
    context: &'a Arc<Context>,
    catalog: &'a Catalog,
    state: &'a SessionState,
    tables: &'a Tables,
    parameters: Vec<(Type, Datum)>,
    /// False if the statement is only described: then all parameters are NULL, and the plan is not run.
    has_values: bool,
    /// The `SELECT` that is being bound, after those around it.
    levels: Vec<Level>,
    ctes: Vec<Cte>,
    /// The number of generated column names.
    names: u32,
    /// Each table that was read, in order.
    read: Vec<String>,
    /// How many expressions around this one may skip it, as `CASE` does.
    conditions: usize,
    size: Size,
}

impl Binder<'_> {
    /// A column whose name is unique in the statement.
    fn fresh(&mut self) -> Column {
        self.names += 1;
        Column::new_unqualified(format!("_{}", self.names))
    }
}

fn unsupported(what: impl Display, advice: &str) -> Error {
    let what = what.to_string();
    Error::new(NOT_SUPPORTED, format!("{what:.80} is not supported: {advice}"))
}

/// The advice for syntax that has no direct replacement.
const SEE_GUIDE: &str = "the guide to SQL lists what is";
