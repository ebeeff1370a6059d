//! One `SELECT`, whose clauses are computed in PostgreSQL's order: `FROM`, `WHERE`, groups, `HAVING`, gaps, windows, the result, `DISTINCT`.

use datafusion::logical_expr::Expr;
use sqlparser::ast::{self, BinaryOperator, Distinct, SelectItem, SelectItemQualifiedWildcardKind};

use super::query::Output;
use super::relation::{Computed, Node, Relation};
use super::scope::{Clause, Named};
use super::typed::{Order, Typed};
use super::{Binder, SEE_GUIDE, comparison, names, unsupported};
use crate::error::{AMBIGUOUS_COLUMN, Error, NOT_SUPPORTED, Result, SYNTAX};
use crate::functions::Direction;
use crate::values::Type;

/// As in PostgreSQL.
const COLUMNS_MAX: usize = 1_664;
const WRONG_REFERENCE: &str = "42P10";

impl Binder<'_> {
    pub(super) fn select(
        &mut self,
        select: &ast::Select,
        order: &[ast::OrderByExpr],
    ) -> Result<Output> {
        check_clauses(select)?;
        let relation = self.from(&select.from)?;
        let mut relation = self.restrict(relation, select.selection.as_ref())?;
        let groups = match &select.group_by {
            ast::GroupByExpr::Expressions(groups, modifiers) if modifiers.is_empty() => groups,
            other => return Err(unsupported(other, "list the groups")),
        };
        self.level().named_windows.clone_from(&select.named_window);
        self.level().is_grouped = !groups.is_empty();
        self.level().clause = Clause::Result;
        let mut columns = self.items(&select.projection)?;
        let mut order = self.order(order, &columns)?;
        let on = if let Some(Distinct::On(on)) = &select.distinct { &on[..] } else { &[] };
        let mut on =
            on.iter().map(|key| self.reference(key, &columns)).collect::<Result<Vec<_>>>()?;
        let having = select
            .having
            .as_ref()
            .map(|having| self.within(Clause::Group, |this| this.condition(having, "HAVING")));
        let having = having.transpose()?;
        let is_distinct = select.distinct == Some(Distinct::Distinct);
        check_distinct(is_distinct, &on, &order, &columns)?;

        let level = self.level();
        if level.is_grouped || having.is_some() || !level.aggregates.is_empty() {
            let sets = self.grouping_sets(groups, &columns)?;
            let values = columns.iter_mut().map(|column| &mut column.value);
            let values =
                values.chain(order.iter_mut().map(|order| &mut order.value)).chain(&mut on);
            let values = values.map(|value| &mut value.expr).collect();
            relation = self.summarize(relation, &sets, having, values)?;
        } else {
            if order.is_empty() && !is_distinct {
                order.clone_from(&level.inherited);
            }
            // Without groups, this refuses the functions that fill gaps.
            self.filling(&relation, &[])?;
        }
        relation = self.windows_and_sets(relation);

        // A constant of the unknown type stays, because a UNION can still determine its type.
        let is_computed = |value: &&mut Typed| value.constant.is_none() || is_distinct;
        let values = columns.iter_mut().map(|column| &mut column.value);
        let values = values.chain(order.iter_mut().map(|order| &mut order.value)).chain(&mut on);
        let values: Vec<_> = values.filter(is_computed).collect();
        relation = self.attach(relation, values.iter().map(|value| &value.expr));
        relation = self.compute(relation, values)?;
        let mut output = Output::new(relation, columns);
        if is_distinct {
            output.relation = self.group(output.relation.clone(), &output.values(), Vec::new())?;
        } else if !on.is_empty() {
            let mut partition =
                on.into_iter().map(|key| self.key(key)).collect::<Result<Vec<_>>>()?;
            let mut order = self.sorts(&order)?;

            order.retain(|sort| !partition.contains(&sort.expr));
            partition.retain(|key| !matches!(key, Expr::Literal(..)));
            output.relation =
                Node::Limit { input: output.relation, partition, order, skip: 0, fetch: Some(1) }
                    .into();
        }
        output.order = order;
        Ok(output)
    }

    fn windows_and_sets(&mut self, mut relation: Relation) -> Relation {
        let windows = std::mem::take(&mut self.level().windows);
        if !windows.is_empty() {
            relation = Node::Window(
                self.attach(relation, windows.iter().map(|(_, window)| window)),
                windows,
            )
            .into();
        }
        let sets = std::mem::take(&mut self.level().sets);
        self.unnest(relation, sets)
    }

    pub(super) fn unnest(&mut self, relation: Relation, lists: Computed) -> Relation {
        if lists.is_empty() {
            return relation;
        }
        Node::Unnest(self.attach(relation, lists.iter().map(|(_, list)| list)), lists).into()
    }

    /// Applies a `WHERE`. Conditions without subqueries come first, so that those are computed for fewer rows.
    pub(super) fn restrict(
        &mut self,
        relation: Relation,
        condition: Option<&ast::Expr>,
    ) -> Result<Relation> {
        let (mut plain, mut later) = (Vec::new(), Vec::new());
        for condition in condition.into_iter().flat_map(conjuncts) {
            let lookups = self.level().lookups.len();
            let bound = match condition {
                ast::Expr::InSubquery { expr, subquery, negated: false } => {
                    self.is_found(expr, subquery)?
                }
                _ => comparison::plain_list(self.condition(condition, "WHERE")?),
            };
            if self.level().lookups.len() == lookups { &mut plain } else { &mut later }.push(bound);
        }
        Ok(self.attach(relation.filter(plain), &later).filter(later))
    }

    pub(super) fn condition(&mut self, condition: &ast::Expr, place: &str) -> Result<Expr> {
        let value = self.expression(condition)?;
        Ok(self.coerce(value, Type::Bool, place)?.expr)
    }

    fn items(&mut self, items: &[SelectItem]) -> Result<Vec<Named>> {
        let mut columns = Vec::new();
        for item in items {
            match item {
                SelectItem::UnnamedExpr(value) => {
                    columns.push(Named {
                        name: names::of_column(value),
                        value: self.expression(value)?,
                    });
                }
                SelectItem::ExprWithAlias { expr, alias } => {
                    columns
                        .push(Named { name: names::alias(alias)?, value: self.expression(expr)? });
                }
                SelectItem::Wildcard(_) if self.level().scope.tables.is_empty() => {
                    return Err(Error::new(SYNTAX, "SELECT * needs a FROM"));
                }
                SelectItem::Wildcard(_) => {
                    columns.extend(self.level().scope.columns.iter().cloned());
                }
                SelectItem::QualifiedWildcard(
                    SelectItemQualifiedWildcardKind::ObjectName(table),
                    _,
                ) => {
                    columns.extend_from_slice(
                        self.table(&names::parts(table).pop().unwrap_or_default())?,
                    );
                }
                other => return Err(unsupported(other, SEE_GUIDE)),
            }
            if columns.len() > COLUMNS_MAX {
                return Err(Error::new(
                    "54011",
                    format!("a result can have {COLUMNS_MAX} columns: select fewer"),
                ));
            }
        }
        Ok(columns)
    }

    /// An item of `ORDER BY` or `DISTINCT ON`: the position or name of a column of the result, or an expression.
    fn reference(&mut self, key: &ast::Expr, columns: &[Named]) -> Result<Typed> {
        of_result(key, columns)?.map_or_else(|| self.expression(key), Ok)
    }

    /// Inside a call, `columns` is `None`: names and numbers have their usual meaning.
    pub(super) fn order_by(
        &mut self,
        order: &[ast::OrderByExpr],
        columns: Option<&[Named]>,
    ) -> Result<Vec<Order>> {
        let item = |ast::OrderByExpr { expr, options, .. }: &ast::OrderByExpr| {
            let value = match columns {
                Some(columns) => self.reference(expr, columns)?,
                None => self.expression(expr)?,
            };
            let is_descending = options.asc == Some(false);
            Ok(Order {
                value,
                direction: Direction {
                    is_descending,
                    nulls_first: options.nulls_first.unwrap_or(is_descending),
                },
            })
        };
        order.iter().map(item).collect()
    }

    fn order(&mut self, order: &[ast::OrderByExpr], columns: &[Named]) -> Result<Vec<Order>> {
        self.order_by(order, Some(columns))
    }

    /// The `ORDER BY` of a set operation.
    pub(super) fn order_of_result(
        &mut self,
        order: &[ast::OrderByExpr],
        columns: &[Named],
    ) -> Result<Vec<Order>> {
        for item in order {
            if of_result(&item.expr, columns)?.is_none() {
                return Err(unsupported(
                    format!("ORDER BY {}", item.expr),
                    "name or number a column of the result",
                ));
            }
        }
        self.order(order, columns)
    }
}

/// The conditions that `AND` joins.
pub(super) fn conjuncts(condition: &ast::Expr) -> Vec<&ast::Expr> {
    match condition {
        ast::Expr::Nested(inner) => conjuncts(inner),
        ast::Expr::BinaryOp { left, op: BinaryOperator::And, right } => {
            [conjuncts(left), conjuncts(right)].concat()
        }
        _ => vec![condition],
    }
}

/// The column of the result that a number or a plain name refers to.
pub(super) fn of_result(key: &ast::Expr, columns: &[Named]) -> Result<Option<Typed>> {
    match key {
        ast::Expr::Nested(inner) => of_result(inner, columns),
        ast::Expr::UnaryOp { op: ast::UnaryOperator::Minus, expr }
            if matches!(**expr, ast::Expr::Value(_)) =>
        {
            Err(Error::new(
                WRONG_REFERENCE,
                format!("{key} is not the position of a column: write DESC to reverse an order"),
            ))
        }
        ast::Expr::Value(literal) if !matches!(literal.value, ast::Value::Placeholder(_)) => {
            let place =
                literal.to_string().parse::<usize>().ok().and_then(|place| place.checked_sub(1));
            let column = place.and_then(|place| columns.get(place)).ok_or_else(|| {
                Error::new(
                    WRONG_REFERENCE,
                    format!(
                        "{literal} is not the position of a column: the result has {}",
                        columns.len()
                    ),
                )
            })?;
            Ok(Some(column.value.clone()))
        }
        ast::Expr::Identifier(name) => {
            let name = names::folded(name);
            let mut found =
                columns.iter().filter(|column| column.name == name).map(|column| &column.value);
            let first = found.next();
            if found.any(|other| Some(&other.expr) != first.map(|first| &first.expr)) {
                return Err(Error::new(
                    AMBIGUOUS_COLUMN,
                    format!("several columns are named {name}: write a position"),
                ));
            }
            Ok(first.cloned())
        }
        _ => Ok(None),
    }
}

fn check_distinct(
    is_distinct: bool,
    on: &[Typed],
    order: &[Order],
    columns: &[Named],
) -> Result<()> {
    if is_distinct
        && !order
            .iter()
            .all(|order| columns.iter().any(|column| column.value.expr == order.value.expr))
    {
        return Err(Error::new(
            WRONG_REFERENCE,
            "with DISTINCT, each item of ORDER BY must be in the result",
        ));
    }
    let leading: Vec<_> = order
        .iter()
        .map(|order| &order.value.expr)
        .take_while(|value| on.iter().any(|key| key.expr == **value))
        .collect();
    if leading.len() < order.len() && !on.iter().all(|key| leading.contains(&&key.expr)) {
        return Err(Error::new(
            WRONG_REFERENCE,
            "ORDER BY must begin with the items of DISTINCT ON",
        ));
    }
    Ok(())
}

/// The parser also accepts the clauses of other databases.
fn check_clauses(select: &ast::Select) -> Result<()> {
    if select.into.is_some() {
        return Err(Error::new(NOT_SUPPORTED, "SELECT INTO is not possible: SQL only reads"));
    }
    let others = [
        select.lateral_views.len(),
        select.connect_by.len(),
        select.cluster_by.len(),
        select.distribute_by.len(),
        select.sort_by.len(),
    ];
    if select.top.is_some()
        || select.qualify.is_some()
        || select.prewhere.is_some()
        || select.exclude.is_some()
        || others != [0; 5]
    {
        return Err(Error::new(
            SYNTAX,
            "syntax error: PostgreSQL does not have this clause. Use LIMIT, or filter in a subquery",
        ));
    }
    Ok(())
}
