//! The names that an expression can use, and the columns that its `SELECT` must compute first.

use datafusion::common::Column;
use datafusion::logical_expr::Expr;
use sqlparser::ast;

use super::Binder;
use super::gapfill::{Fill, Gapfill};
use super::relation::Relation;
use super::typed::{Order, Typed};
use crate::error::{AMBIGUOUS_COLUMN, Error, Result, UNKNOWN_COLUMN, UNKNOWN_TABLE};

#[derive(Debug, Clone)]
pub(super) struct Named {
    pub(super) name: String,
    pub(super) value: Typed,
}

/// The tables of a `FROM`.
#[derive(Debug, Default)]
pub(super) struct Scope {
    pub(super) tables: Vec<(String, Vec<Named>)>,
    /// The columns of `*`. A column of `USING` is here once.
    pub(super) columns: Vec<Named>,
    /// The alias of a function also names its only column.
    pub(super) functions: Vec<Named>,
    pub(super) has_outer_join: bool,
}

/// The part of a `SELECT` that is being bound.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Clause {
    /// `FROM`, `WHERE`, `GROUP BY`, and the arguments of an aggregate.
    #[default]
    Row,
    /// `HAVING`, and the arguments of a window function. Aggregates are allowed.
    Group,
    /// The result and its order. Window functions and functions that return rows are allowed too.
    Result,
}

/// A subquery that is joined to each row.
#[derive(Debug)]
pub(super) struct Lookup {
    /// One of the columns that it adds. The subquery is joined before the first use of that one.
    pub(super) column: Column,
    pub(super) relation: Relation,
    pub(super) on: Option<Expr>,
}

/// One `SELECT`. Its expressions refer to the columns that are listed here, which it computes in PostgreSQL's order.
#[derive(Debug, Default)]
pub(super) struct Level {
    pub(super) scope: Scope,
    pub(super) clause: Clause,
    /// The order of a sorted subquery in `FROM`. SQL does not promise it, but PostgreSQL keeps it.
    pub(super) inherited: Vec<Order>,
    pub(super) is_grouped: bool,
    pub(super) named_windows: Vec<ast::NamedWindowDefinition>,
    pub(super) lookups: Vec<Lookup>,
    pub(super) aggregates: Vec<(Typed, Expr)>,
    /// The calls of `grouping`, with their arguments.
    pub(super) groupings: Vec<(Column, Vec<Expr>)>,
    pub(super) gapfill: Option<Gapfill>,
    pub(super) fills: Vec<Fill>,
    pub(super) windows: Vec<(Column, Expr)>,
    /// The lists of functions that return rows.
    pub(super) sets: Vec<(Column, Expr)>,
}

impl Binder<'_> {
    pub(super) fn level(&mut self) -> &mut Level {
        self.levels.last_mut().expect("expressions are bound within a level")
    }

    /// Runs `bind` within a new level.
    pub(super) fn nested<T>(&mut self, bind: impl FnOnce(&mut Self) -> Result<T>) -> Result<T> {
        self.size.add_relation()?;
        self.levels.push(Level::default());
        let bound = bind(self);
        self.levels.pop();
        bound
    }

    pub(super) fn within<T>(
        &mut self,
        clause: Clause,
        bind: impl FnOnce(&mut Self) -> Result<T>,
    ) -> Result<T> {
        let outer = std::mem::replace(&mut self.level().clause, clause);
        let bound = bind(self);
        self.level().clause = outer;
        bound
    }

    /// The columns of the innermost table with this name.
    pub(super) fn table(&self, name: &str) -> Result<&[Named]> {
        let mut tables = self.levels.iter().rev().flat_map(|level| &level.scope.tables);
        let (_, columns) = tables.find(|(known, _)| known == name).ok_or_else(|| {
            Error::new(UNKNOWN_TABLE, format!("{name} is not in FROM: add it, or use its alias. For a member of JSON, write {name}->>'member'"))
        })?;
        Ok(columns)
    }

    pub(super) fn column(&self, table: Option<&str>, name: &str) -> Result<Typed> {
        let scopes = self.levels.iter().rev().map(|level| &level.scope);
        let visible = scopes
            .clone()
            .map(|scope| &scope.columns[..])
            .chain(scopes.map(|scope| &scope.functions[..]));
        let candidates =
            if let Some(table) = table { vec![self.table(table)?] } else { visible.collect() };
        for columns in &candidates {
            if let Some(column) = find(columns, name)? {
                return Ok(column.value.clone());
            }
        }
        let nearest =
            candidates.into_iter().find(|columns| !columns.is_empty()).unwrap_or_default();
        let known: Vec<_> = nearest.iter().map(|column| &column.name[..]).collect();
        let advice = if known.contains(&"value") && known.contains(&"name") {
            format!("use {}. For a reading, write value … WHERE name = '{name}'", known.join(", "))
        } else if self.table(name).is_ok() {
            format!("{name} is a table, so write one of its columns")
        } else if known.is_empty() {
            "add FROM, or put a text into single quotes".to_owned()
        } else {
            format!("use {}", known.join(", "))
        };
        Err(Error::new(UNKNOWN_COLUMN, format!("there is no column {name}: {advice}")))
    }
}

/// The only column with this name.
pub(super) fn find<'a>(columns: &'a [Named], name: &str) -> Result<Option<&'a Named>> {
    let mut found = columns.iter().filter(|column| column.name == name);
    match (found.next(), found.next()) {
        (Some(_), Some(_)) => {
            let text = format!(
                "several columns are named {name}: write TABLE.{name}, or name them with AS"
            );
            Err(Error::new(AMBIGUOUS_COLUMN, text))
        }
        (only, _) => Ok(only),
    }
}
