//! `GROUP BY`, with grouping sets (PostgreSQL: sections 7.2.3 and 7.2.4).

use std::collections::HashSet;

use datafusion::common::Column;
use datafusion::common::tree_node::{Transformed, TreeNode as _, TreeNodeRecursion};
use datafusion::functions_aggregate::expr_fn::{count, first_value};
use datafusion::logical_expr::{Expr, lit};
use sqlparser::ast;

use super::gapfill::Filling;
use super::relation::{Computed, Node, Relation};
use super::scope::{self, Clause, Named};
use super::select::of_result;
use super::typed::Typed;
use super::{Binder, grafana, names, unsupported};
use crate::error::{Error, Result, TOO_COMPLEX, WRONG_GROUPING};
use crate::values::Type;

/// Each set reads the input again.
const SETS_MAX: usize = 64;

type Sets = Vec<Vec<Typed>>;

impl Binder<'_> {
    /// Groups by columns of the relation, which keep their names.
    pub(super) fn group(
        &mut self,
        relation: Relation,
        by: &[Typed],
        mut values: Computed,
    ) -> Result<Relation> {
        let (mut keys, mut computed, mut shown, mut seen) =
            (Vec::new(), Vec::new(), Vec::new(), HashSet::new());
        for value in by {
            let Some(column) = value.expr.try_as_col().filter(|column| seen.insert(*column)) else {
                continue;
            };
            let key = self.key(value.clone())?;
            if key == value.expr {
                keys.push(column.clone());
                continue;
            }
            // Equal values can look different, as 1.0 and 1.00 do. The group shows one of them.
            let (key_column, first) = (self.fresh(), self.fresh());
            keys.push(key_column.clone());
            computed.push((key_column, key));
            values.push((first.clone(), first_value(value.expr.clone(), Vec::new())));
            shown.push((column.clone(), Expr::Column(first)));
        }
        if keys.is_empty() && values.is_empty() {
            values.push((self.fresh(), count(lit(1_i64))));
        }
        Ok(Relation::from(Node::Aggregate { input: relation.map(computed), keys, values })
            .map(shown))
    }

    /// The sets of a `GROUP BY`. A plain list is one set.
    pub(super) fn grouping_sets(
        &mut self,
        groups: &[ast::Expr],
        columns: &[Named],
    ) -> Result<Sets> {
        let too_many =
            || Error::new(TOO_COMPLEX, format!("a query can have {SETS_MAX} grouping sets"));
        let mut sets = vec![Vec::new()];
        for group in groups {
            let lists = match group {
                ast::Expr::Rollup(lists)
                | ast::Expr::Cube(lists)
                | ast::Expr::GroupingSets(lists) => lists.clone(),
                ast::Expr::Tuple(list) => vec![list.clone()],
                other => vec![vec![other.clone()]],
            };
            let lists = lists.iter().map(|list| {
                list.iter()
                    .map(|key| self.group_key(key, columns).map(grafana::group_key))
                    .collect()
            });
            let lists = lists.collect::<Result<Sets>>()?;
            let choices: Sets = match group {
                ast::Expr::Rollup(_) => {
                    (0..=lists.len()).rev().map(|length| lists[..length].concat()).collect()
                }
                ast::Expr::Cube(_) if lists.len() > SETS_MAX.ilog2() as usize => {
                    return Err(too_many());
                }
                ast::Expr::Cube(_) => lists.iter().fold(vec![Vec::new()], |sets, list| {
                    product(&sets, &[list.clone(), Vec::new()])
                }),
                _ => lists,
            };
            sets = Some(product(&sets, &choices))
                .filter(|sets| sets.len() <= SETS_MAX)
                .ok_or_else(too_many)?;
        }
        // A constant key is NULL in the other sets. An equal constant elsewhere in the result would wrongly become NULL, too.
        if sets.len() > 1 && sets.iter().flatten().any(|key| key.constant.is_some()) {
            return Err(unsupported("a constant in grouping sets", "remove it from GROUP BY"));
        }
        Ok(sets)
    }

    /// A name means a column of `FROM` if there is one, and otherwise a column of the result.
    fn group_key(&mut self, key: &ast::Expr, columns: &[Named]) -> Result<Typed> {
        let is_input = matches!(key, ast::Expr::Identifier(name) if scope::find(&self.level().scope.columns, &names::folded(name))?.is_some());
        let Some(key) = (!is_input).then(|| of_result(key, columns)).transpose()?.flatten() else {
            return self.within(Clause::Row, |this| this.expression(key));
        };
        let level = self.level();
        let later = level.aggregates.iter().filter_map(|(value, _)| value.expr.try_as_col());
        let later = later.chain(level.fills.iter().map(|fill| &fill.column));
        let mut later = later.chain(level.windows.iter().map(|(column, _)| column));
        if later.any(|column| key.expr.column_refs().contains(column)) {
            let text = "GROUP BY cannot contain aggregates or window functions: use a subquery";
            return Err(Error::new(WRONG_GROUPING, text));
        }
        Ok(key)
    }

    /// Groups the rows, applies `HAVING` and fills gaps. Afterwards `later` and all that is pending refer to the result.
    pub(super) fn summarize(
        &mut self,
        rows: Relation,
        sets: &Sets,
        mut having: Option<Expr>,
        mut later: Vec<&mut Expr>,
    ) -> Result<Relation> {
        let mut filling = self.filling(&rows, sets)?;
        let filled = filling.iter_mut().flat_map(Filling::values).map(|value| &mut value.expr);
        let values = later.iter_mut().map(|value| &mut **value).chain(&mut having).chain(filled);
        let groups = self.aggregate_rows(rows, sets, values)?;
        let groups = self.attach(groups, &having).filter(having.into_iter().collect());
        match filling {
            Some(filling) => self.fill_gaps(groups, filling, later),
            None => Ok(groups),
        }
    }

    /// Computes the aggregates of this level, and makes `later` and all that is pending refer to the groups.
    fn aggregate_rows<'v>(
        &mut self,
        relation: Relation,
        sets: &Sets,
        later: impl Iterator<Item = &'v mut Expr>,
    ) -> Result<Relation> {
        let aggregates = std::mem::take(&mut self.level().aggregates);
        let written = distinct_keys(sets);
        // A function that returns rows can be a key.
        let is_key = |(column, _): &mut (Column, Expr)| {
            written.iter().any(|key| key.expr.column_refs().contains(column))
        };
        let lists: Computed = self.level().sets.extract_if(.., is_key).collect();
        let relation = self.unnest(relation, lists);
        let relation = self.attach(
            relation,
            written.iter().map(|key| &key.expr).chain(aggregates.iter().map(|(_, call)| call)),
        );
        let (inputs, mut keys) = (relation.defined(), written.clone());
        let relation = self.compute(relation, &mut keys)?;
        let values: Computed = aggregates
            .iter()
            .filter_map(|(value, call)| Some((value.expr.try_as_col()?.clone(), call.clone())))
            .collect();
        let groupings = std::mem::take(&mut self.level().groupings);

        // Each branch returns the keys, the aggregates and the results of `grouping`.
        let mut branches = Vec::new();
        for set in sets {
            let has = |value: &Expr| set.iter().any(|key| key.expr == *value);
            let by: Vec<_> = keys
                .iter()
                .zip(&written)
                .filter(|(_, key)| has(&key.expr))
                .map(|(key, _)| key.clone())
                .collect();
            let shown = keys.iter().zip(&written).map(|(key, written)| {
                if has(&written.expr) { Ok(key.clone()) } else { Typed::null(key.of) }
            });
            let masks = groupings.iter().map(|(_, arguments)| {
                Typed::constant(
                    arguments.iter().fold(0, |mask, argument| mask * 2 + i64::from(!has(argument))),
                    Type::Int4,
                )
            });
            let results = shown
                .chain(aggregates.iter().map(|(value, _)| Ok(value.clone())))
                .chain(masks)
                .collect::<Result<_>>()?;
            branches.push((self.group(relation.clone(), &by, values.clone())?, results));
        }
        let (relation, results) = match <[_; 1]>::try_from(branches) {
            Ok([only]) => only,
            Err(branches) => {
                self.union(branches, "GROUP BY").map(|(union, results)| (union.into(), results))?
            }
        };
        if groupings
            .iter()
            .flat_map(|(_, arguments)| arguments)
            .any(|argument| !written.iter().any(|key| key.expr == *argument))
        {
            return Err(Error::new(
                WRONG_GROUPING,
                "the arguments of grouping() must be in GROUP BY",
            ));
        }
        let before = written
            .iter()
            .chain(aggregates.iter().map(|(value, _)| value))
            .map(|value| value.expr.clone());
        let before = before.chain(groupings.into_iter().map(|(column, _)| Expr::Column(column)));
        let replacements = before.zip(results.into_iter().map(|result: Typed| result.expr));
        // A constant can also be the argument of a function that needs one.
        let replacements: Vec<_> =
            replacements.filter(|(from, _)| !matches!(from, Expr::Literal(..))).collect();
        self.refer_to_groups(later, &replacements, inputs)?;
        Ok(relation)
    }

    pub(super) fn refer_to_groups<'v>(
        &mut self,
        later: impl Iterator<Item = &'v mut Expr>,
        replacements: &[(Expr, Expr)],
        mut hidden: HashSet<Column>,
    ) -> Result<()> {
        hidden.retain(|column| !replacements.iter().any(|(_, to)| to.try_as_col() == Some(column)));
        let level = self.level();
        let mut used: Vec<Column> =
            level.lookups.iter().flat_map(|lookup| lookup.relation.free()).collect();
        let pending = level.windows.iter_mut().chain(&mut level.sets).map(|(_, value)| value);
        let pending = pending.chain(level.lookups.iter_mut().flat_map(|lookup| &mut lookup.on));
        for value in later.map(|value| &mut *value).chain(pending) {
            let replaced = std::mem::take(value).transform_down(|part| {
                Ok(match replacements.iter().find(|(from, _)| *from == part) {
                    Some((_, to)) => Transformed::new(to.clone(), true, TreeNodeRecursion::Jump),
                    None => Transformed::no(part),
                })
            });
            *value = replaced?.data;
            used.extend(value.column_refs().into_iter().cloned());
        }
        let Some(column) = used.iter().find(|column| hidden.contains(column)) else {
            return Ok(());
        };
        let mut columns = level.scope.tables.iter().flat_map(|(_, columns)| columns);
        let name = columns
            .find(|known| known.value.expr.try_as_col() == Some(column))
            .map_or("a subquery", |known| &known.name);
        Err(Error::new(
            WRONG_GROUPING,
            format!("{name} must appear in GROUP BY, or be used in an aggregate function"),
        ))
    }
}

/// Each of `sets`, extended by each of `choices`.
fn product(sets: &[Vec<Typed>], choices: &[Vec<Typed>]) -> Sets {
    sets.iter().flat_map(|set| choices.iter().map(|choice| [&set[..], choice].concat())).collect()
}

fn distinct_keys(sets: &Sets) -> Vec<Typed> {
    let mut written: Vec<Typed> = Vec::new();
    for key in sets.iter().flatten() {
        if !written.iter().any(|known| known.expr == key.expr) {
            written.push(key.clone());
        }
    }
    written
}
