//! Comparisons and other predicates (PostgreSQL: sections 9.2 and 9.24).

use datafusion::logical_expr::{Expr, Operator, binary_expr, case, lit, when};
use sqlparser::ast::{self, BinaryOperator, Expr as Ast};

use super::size::check_chain;
use super::typed::Typed;
use super::{Binder, SEE_GUIDE, call, names, unsupported};
use crate::error::{Error, Result, SYNTAX, UNKNOWN_FUNCTION, WRONG_TYPE};
use crate::functions::can_fail;
use crate::values::{Datum, Type};

/// Also of `OPERATOR(pg_catalog.~)`.
pub(super) fn symbol(operator: &BinaryOperator) -> String {
    match operator {
        BinaryOperator::PGCustomBinaryOperator(parts) => parts.join(".").replace("pg_catalog.", ""),
        other => other.to_string(),
    }
}

/// `None` if it is not a comparison.
pub(super) fn operator(operator: &BinaryOperator) -> Option<Operator> {
    Some(match &symbol(operator)[..] {
        "=" => Operator::Eq,
        "<>" => Operator::NotEq,
        "<" => Operator::Lt,
        "<=" => Operator::LtEq,
        ">" => Operator::Gt,
        ">=" => Operator::GtEq,
        _ => return None,
    })
}

pub(super) fn negate(condition: Expr, is_negated: bool) -> Typed {
    Typed::bool(if is_negated { !condition } else { condition })
}

/// Takes a list out of its `CASE`, for a condition of `WHERE`. There NULL acts as false, and the tables read only what is listed.
pub(super) fn plain_list(condition: Expr) -> Expr {
    if let Expr::Case(case) = &condition
        && let (None, [(guard, then)], None) =
            (&case.expr, &case.when_then_expr[..], &case.else_expr)
        && matches!((&**guard, &**then), (Expr::IsNotNull(value), Expr::InList(list)) if *value == list.expr && !list.negated)
    {
        return Expr::clone(then);
    }
    condition
}

/// `left AND right` or `left OR right`. As in PostgreSQL, the right side is not computed if the left one decides.
pub(super) fn connect(left: Expr, operator: Operator, right: Expr) -> Result<Expr> {
    if !can_fail(&right) {
        return Ok(binary_expr(left, operator, right));
    }
    let decisive = operator == Operator::Or;
    let unknown = binary_expr(Typed::null(Type::Bool)?.expr, operator, right.clone());
    Ok(case(left)
        .when(lit(decisive), lit(decisive))
        .when(lit(!decisive), right)
        .otherwise(unknown)?)
}

/// The type in which two values are compared.
fn compared_type(left: Type, right: Type) -> Result<Type> {
    match Type::common([left, right]) {
        // Only another `real` is compared at that precision.
        Ok(Type::Float4) if left != right && left != Type::Unknown && right != Type::Unknown => {
            Ok(Type::Float8)
        }
        Ok(common) => Ok(common),
        Err(_) if [left, right].iter().all(|of| of.coerces_to(Type::Interval)) => {
            Ok(Type::Interval)
        }
        Err(_) => Err(Error::new(
            UNKNOWN_FUNCTION,
            format!("{left} cannot be compared with {right}: cast one of them"),
        )),
    }
}

impl Binder<'_> {
    /// The keys of two values, in their common type.
    pub(super) fn comparable(&mut self, left: Typed, right: Typed) -> Result<(Expr, Expr)> {
        let of = compared_type(left.of, right.of)?;
        let (left, right) = (self.cast(left, of)?, self.cast(right, of)?);
        // The key of a float only changes -0, and this is the most common condition on readings.
        let is_plain =
            |side: &Typed| matches!(side.constant, Some(Datum::Float(number)) if number != 0.0);
        if is_plain(&left) || is_plain(&right) {
            return Ok((left.expr, right.expr));
        }
        Ok((self.key(left)?, self.key(right)?))
    }

    pub(super) fn compare(
        &mut self,
        operator: Operator,
        left: Typed,
        right: Typed,
    ) -> Result<Typed> {
        let (left, right) = self.comparable(left, right)?;
        Ok(Typed::bool(binary_expr(left, operator, right)))
    }

    /// The first pair that differs decides.
    pub(super) fn compare_rows(
        &mut self,
        operator: Operator,
        left: &[Ast],
        right: &[Ast],
    ) -> Result<Typed> {
        if left.len() != right.len() || left.is_empty() {
            return Err(Error::new(SYNTAX, "both rows must have the same number of values"));
        }
        check_chain(left.len())?;
        let (left, right) = (self.expressions(left)?, self.expressions(right)?);
        let mut result = None;
        for (left, right) in left.into_iter().zip(right).rev() {
            let (left, right) = self.comparable(left, right)?;
            let holds = |operator| binary_expr(left.clone(), operator, right.clone());
            result = Some(match (operator, result) {
                (_, None) => holds(operator),
                (Operator::Eq, Some(rest)) => holds(operator).and(rest),
                (Operator::NotEq, Some(rest)) => holds(operator).or(rest),
                (_, Some(rest)) => {
                    let strict = if matches!(operator, Operator::Lt | Operator::LtEq) {
                        Operator::Lt
                    } else {
                        Operator::Gt
                    };
                    holds(strict).or(holds(Operator::Eq).and(rest))
                }
            });
        }
        Ok(Typed::bool(result.unwrap_or_default()))
    }

    pub(super) fn predicate(&mut self, predicate: &Ast) -> Result<Typed> {
        let mut test =
            |value, test: fn(Expr) -> Expr| self.condition(value, "IS").map(test).map(Typed::bool);
        match predicate {
            Ast::IsTrue(value) => test(value, Expr::is_true),
            Ast::IsNotTrue(value) => test(value, Expr::is_not_true),
            Ast::IsFalse(value) => test(value, Expr::is_false),
            Ast::IsNotFalse(value) => test(value, Expr::is_not_false),
            Ast::IsUnknown(value) => test(value, Expr::is_null),
            Ast::IsNotUnknown(value) => test(value, Expr::is_not_null),
            Ast::IsNull(value) => Ok(Typed::bool(self.expression(value)?.expr.is_null())),
            Ast::IsNotNull(value) => Ok(Typed::bool(self.expression(value)?.expr.is_not_null())),
            Ast::IsDistinctFrom(left, right) | Ast::IsNotDistinctFrom(left, right) => {
                let is_distinct = matches!(predicate, Ast::IsDistinctFrom(..));
                let (left, right) = (self.expression(left)?, self.expression(right)?);
                self.compare(
                    if is_distinct {
                        Operator::IsDistinctFrom
                    } else {
                        Operator::IsNotDistinctFrom
                    },
                    left,
                    right,
                )
            }
            Ast::Between { expr, negated, low, high } => {
                let (value, low, high) =
                    (self.expression(expr)?, self.expression(low)?, self.expression(high)?);
                let above = self.compare(Operator::GtEq, value.clone(), low)?;
                Ok(negate(
                    above.expr.and(self.compare(Operator::LtEq, value, high)?.expr),
                    *negated,
                ))
            }
            Ast::InList { expr, list, negated } => Ok(negate(self.in_list(expr, list)?, *negated)),
            Ast::InSubquery { expr, subquery, negated } => {
                Ok(negate(self.in_subquery(expr, subquery)?, *negated))
            }
            Ast::AnyOp { left, compare_op, right, .. } => {
                self.quantified(left, compare_op, right, false)
            }
            Ast::AllOp { left, compare_op, right } => {
                self.quantified(left, compare_op, right, true)
            }
            Ast::Like { negated, any, expr, pattern, escape_char }
            | Ast::ILike { negated, any, expr, pattern, escape_char } => {
                let name = format!(
                    "{}~~{}",
                    if *negated { "!" } else { "" },
                    if matches!(predicate, Ast::Like { .. }) { "" } else { "*" }
                );
                if let Some(array) = argument_of_all(pattern) {
                    return self.quantified(expr, &BinaryOperator::Custom(name), array, true);
                }
                if *any {
                    return self.quantified(expr, &BinaryOperator::Custom(name), pattern, false);
                }
                self.pattern(&name, expr, pattern, escape_char.as_ref())
            }
            Ast::SimilarTo { negated, expr, pattern, escape_char } => self.pattern(
                if *negated { "#not_similar" } else { "#similar" },
                expr,
                pattern,
                escape_char.as_ref(),
            ),
            Ast::Tuple(_) => {
                Err(unsupported("a row as a value", "use its columns, or jsonb_build_array(a, b)"))
            }
            other => Err(unsupported(other, SEE_GUIDE)),
        }
    }

    fn pattern(
        &mut self,
        operator: &str,
        text: &Ast,
        pattern: &Ast,
        escape: Option<&ast::ValueWithSpan>,
    ) -> Result<Typed> {
        let (text, mut pattern) = (self.expression(text)?, self.expression(pattern)?);
        if let Some(escape) = escape {
            let escape = self.expression(&Ast::Value(escape.clone()))?;
            pattern = self.call("#escape", vec![pattern, escape])?;
        }
        self.call(operator, vec![text, pattern])
    }

    fn in_list(&mut self, value: &Ast, list: &[Ast]) -> Result<Expr> {
        let mut matches = Vec::new();
        if let Ast::Tuple(row) = value {
            check_chain(list.len())?;
            for other in list {
                let Ast::Tuple(other) = other else {
                    return Err(Error::new(SYNTAX, "a row can only be in a list of rows"));
                };
                matches.push(self.compare_rows(Operator::Eq, row, other)?.expr);
            }
        } else {
            let (value, list) = (self.expression(value)?, self.expressions(list)?);
            let (constants, others): (Vec<_>, Vec<_>) =
                list.into_iter().partition(|item| item.constant.is_some());
            let common =
                Type::common([value.of].into_iter().chain(constants.iter().map(|item| item.of)))
                    .ok();
            let (listed, single) = match common.filter(|_| constants.len() > 1) {
                Some(of) => (Some(self.one_of(value.clone(), constants, of)?), others),
                None => (None, [constants, others].concat()),
            };
            check_chain(single.len())?;
            matches.extend(listed);
            for item in single {
                matches.push(self.compare(Operator::Eq, value.clone(), item)?.expr);
            }
        }
        Ok(matches.into_iter().reduce(Expr::or).unwrap_or_else(|| lit(false)))
    }

    /// DataFusion merges lists on one column without regard to NULL. So it gets no list with NULL, and a list only within a `CASE`.
    fn one_of(&mut self, value: Typed, constants: Vec<Typed>, of: Type) -> Result<Expr> {
        let (nulls, constants): (Vec<_>, Vec<_>) =
            constants.into_iter().partition(|item| item.constant == Some(Datum::Null));
        let mut key = |value: Typed| self.cast(value, of).and_then(|value| self.key(value));
        let (value, unknown) =
            (key(value)?, nulls.into_iter().map(&mut key).collect::<Result<Vec<_>>>()?);
        let is_listed =
            value.clone().in_list(constants.into_iter().map(key).collect::<Result<_>>()?, false);
        let is_listed = when(value.is_not_null(), is_listed).end()?;
        Ok(if unknown.is_empty() { is_listed } else { is_listed.or(Typed::null(Type::Bool)?.expr) })
    }

    /// `value OPERATOR ANY (…)` and `value OPERATOR ALL (…)`, with an array or a subquery.
    fn quantified(
        &mut self,
        value: &Ast,
        written: &BinaryOperator,
        array: &Ast,
        is_all: bool,
    ) -> Result<Typed> {
        let comparison = operator(written);
        let is_membership = comparison == Some(if is_all { Operator::NotEq } else { Operator::Eq });
        let array = match array {
            Ast::Subquery(query) if is_membership => {
                return Ok(negate(self.in_subquery(value, query)?, is_all));
            }
            Ast::Subquery(query) => self.array_subquery(query)?,
            _ => self.expression(array)?,
        };
        let value = self.expression(value)?;
        let not_array = || Error::new(WRONG_TYPE, "ANY and ALL need an array or a subquery");
        let element = if array.of == Type::Unknown {
            array.of
        } else {
            array.of.element().ok_or_else(not_array)?
        };
        let of = compared_type(value.of, element)?;
        let (value, array) = (self.cast(value, of)?, self.cast(array, of.checked_array()?)?);
        let items = match (&array.constant, comparison) {
            (Some(Datum::Null), _) => return Typed::null(Type::Bool),
            (Some(items), _) if !items.array().is_empty() => {
                items.array().iter().map(|item| Typed::constant(item.clone(), of))
            }
            (_, Some(_)) => {
                let (operator, is_all) = (
                    Typed::constant(symbol(written), Type::Text)?,
                    Typed::constant(is_all, Type::Bool)?,
                );
                return self.call("#quantified", vec![value, array, operator, is_all]);
            }
            _ => {
                return Err(unsupported(
                    format!("{written} with an array that is empty or not constant"),
                    "use EXISTS with unnest",
                ));
            }
        };
        let items = items.collect::<Result<Vec<_>>>()?;
        if is_membership {
            return Ok(negate(self.one_of(value, items, of)?, is_all));
        }
        check_chain(items.len())?;
        let results = items
            .into_iter()
            .map(|item| self.operate(value.clone(), written, item).map(|result| result.expr));
        let results = results.collect::<Result<Vec<_>>>()?.into_iter();
        Ok(Typed::bool(
            results.reduce(if is_all { Expr::and } else { Expr::or }).unwrap_or_default(),
        ))
    }
}

/// The array of `LIKE ALL (array)`, which the parser takes for a call.
fn argument_of_all(pattern: &Ast) -> Option<&Ast> {
    let Ast::Function(ast::Function { name, args: ast::FunctionArguments::List(list), .. }) =
        pattern
    else {
        return None;
    };
    match (&names::built_in(name)[..], &call::positional(&list.args).ok()?[..]) {
        ("all", [array]) => Some(array),
        _ => None,
    }
}
