//! Value expressions (PostgreSQL: section 4.2).

use datafusion::logical_expr::{Case, Expr, Operator};
use sqlparser::ast::{
    self, AccessExpr, BinaryOperator, CastKind, CeilFloorKind, DateTimeField, Expr as Ast,
    Subscript, UnaryOperator, Value,
};

use super::typed::Typed;
use super::{Binder, SEE_GUIDE, comparison, names, unsupported};
use crate::error::{Error, Result, TOO_LARGE};
use crate::values::interval::Unit;
use crate::values::{Datum, Interval, Numeric, Type, datetime};

/// Parameters of one statement.
const PARAMETERS_MAX: usize = 1_000;
/// Functions that are written without brackets, and that the parser takes for columns.
const KEYWORDS: [&str; 6] =
    ["current_user", "session_user", "user", "current_role", "current_schema", "current_catalog"];
/// Collations that sort by code point, as all text does here.
const COLLATIONS: [&str; 6] = ["default", "C", "POSIX", "C.UTF-8", "C.utf8", "ucs_basic"];

impl Binder<'_> {
    pub(super) fn expressions<'q>(
        &mut self,
        all: impl IntoIterator<Item = &'q Ast>,
    ) -> Result<Vec<Typed>> {
        all.into_iter().map(|one| self.expression(one)).collect()
    }

    pub(super) fn expression(&mut self, expression: &Ast) -> Result<Typed> {
        let bound = self.unmeasured(expression)?;
        self.size.add_expression(&bound.expr)?;
        Ok(bound)
    }

    fn unmeasured(&mut self, expression: &Ast) -> Result<Typed> {
        match expression {
            Ast::Nested(inner) => self.expression(inner),
            Ast::Identifier(name) => self.name(std::slice::from_ref(name)),
            Ast::CompoundIdentifier(names) => self.name(names),
            Ast::CompoundFieldAccess { root, access_chain } => self.access(root, access_chain),
            Ast::Value(literal) => self.literal(&literal.value),
            Ast::TypedString(literal) => {
                self.explicit_cast(&Ast::Value(literal.value.clone()), &literal.data_type)
            }
            Ast::Interval(interval) => self.interval(interval),
            Ast::Cast {
                kind: CastKind::Cast | CastKind::DoubleColon,
                expr,
                data_type,
                array: false,
                format: None,
            } => self.explicit_cast(expr, data_type),
            Ast::Array(array) if array.named => {
                let items = self.expressions(&array.elem)?;
                let (items, of) = self.unify(items, "ARRAY")?;
                of.checked_array()?;
                self.call("#array", items)
            }
            Ast::UnaryOp { op, expr } => self.unary(*op, expr),
            Ast::BinaryOp { left, op, right } => self.binary(left, op, right),
            Ast::Case { operand, conditions, else_result, .. } => {
                self.case(operand.as_deref(), conditions, else_result.as_deref())
            }
            Ast::AtTimeZone { timestamp, time_zone } => {
                let arguments = self.expressions([&**time_zone, &**timestamp])?;
                self.call("timezone", arguments)
            }
            Ast::Function(call) => self.function(call),
            Ast::Subquery(query) => self.scalar_subquery(query),
            Ast::Exists { subquery, negated } => {
                self.exists(subquery).map(|exists| comparison::negate(exists, *negated))
            }
            Ast::Collate { expr, collation }
                if COLLATIONS.contains(&&names::built_in(collation)[..]) =>
            {
                let text = self.expression(expr)?;
                self.coerce(text, Type::Text, "COLLATE")
            }
            Ast::Collate { collation, .. } => {
                Err(unsupported(format!("the collation {collation}"), "sort by lower(…)"))
            }
            other => match special_call(other) {
                Some((name, arguments)) => {
                    let arguments = self.expressions(&arguments)?;
                    self.call(name, arguments)
                }
                None => self.predicate(other),
            },
        }
    }

    fn name(&mut self, names: &[ast::Ident]) -> Result<Typed> {
        let tags = names.iter().take(2).position(|name| names::folded(name) == "tags");
        if let Some(place) = tags
            && place + 1 < names.len()
            && self.table("tags").is_err()
        {
            let (column, keys) = names.split_at(place + 1);
            return self.tag(column, keys);
        }
        match names {
            [name]
                if name.quote_style.is_none() && KEYWORDS.contains(&&names::folded(name)[..]) =>
            {
                self.call(&names::folded(name), Vec::new())
            }
            [.., table, name] => self.column(Some(&names::folded(table)), &names::folded(name)),
            _ => self.column(None, &names.iter().map(names::folded).collect::<String>()),
        }
    }

    /// `tags.site` is `tags->>'site'`, so that a tag has the same name as in conditions. Its keys keep their case.
    fn tag(&mut self, column: &[ast::Ident], keys: &[ast::Ident]) -> Result<Typed> {
        let mut arguments = vec![self.name(column)?];
        for key in keys {
            arguments.push(Typed::constant(&key.value[..], Type::Text)?);
        }
        self.call("jsonb_extract_path_text", arguments)
    }

    /// `table.column[1]`, `array[2:3]` and `document['key']`.
    fn access(&mut self, root: &Ast, chain: &[AccessExpr]) -> Result<Typed> {
        let (mut value, chain) = match (root, chain) {
            (Ast::Identifier(table), [AccessExpr::Dot(Ast::Identifier(name)), rest @ ..]) => {
                (self.name(&[table.clone(), name.clone()])?, rest)
            }
            _ => (self.expression(root)?, chain),
        };
        for access in chain {
            value = match (value.of, access) {
                (Type::Jsonb, AccessExpr::Subscript(Subscript::Index { index })) => {
                    let step = self.expression(index)?;
                    let step = self.cast(step, Type::Text)?;
                    self.call("jsonb_extract_path", vec![value, step])?
                }
                (Type::Subscripted, AccessExpr::Dot(Ast::Identifier(field)))
                    if ["x", "n"].contains(&&names::folded(field)[..]) =>
                {
                    self.call(&format!("#{}", names::folded(field)), vec![value])?
                }
                (Type::Array(_), AccessExpr::Subscript(Subscript::Index { index })) => {
                    let index = self.expression(index)?;
                    let index = self.subscript(index)?;
                    self.call("#item", vec![value, index])?
                }
                (
                    Type::Array(_),
                    AccessExpr::Subscript(Subscript::Slice {
                        lower_bound,
                        upper_bound,
                        stride: None,
                    }),
                ) if chain.len() == 1 => {
                    let mut arguments = vec![value];
                    for (bound, default) in [(lower_bound, 1), (upper_bound, i64::from(i32::MAX))] {
                        let bound = bound.as_ref().map_or_else(
                            || Typed::constant(default, Type::Int4),
                            |bound| self.expression(bound),
                        )?;
                        arguments.push(self.subscript(bound)?);
                    }
                    self.call("#slice", arguments)?
                }
                (of, _) => return Err(unsupported(format!("{access} on {of}"), "use -> for JSON")),
            };
        }
        Ok(value)
    }

    fn subscript(&mut self, index: Typed) -> Result<Typed> {
        if index.of == Type::Int8 {
            self.cast(index, Type::Int4)
        } else {
            self.coerce(index, Type::Int4, "a subscript")
        }
    }

    fn literal(&mut self, literal: &Value) -> Result<Typed> {
        match literal {
            Value::Null => Typed::null(Type::Unknown),
            Value::Boolean(flag) => Typed::constant(*flag, Type::Bool),
            Value::Number(digits, false) => number(digits),
            Value::SingleQuotedString(text)
            | Value::EscapedStringLiteral(text)
            | Value::UnicodeStringLiteral(text) => Typed::constant(&text[..], Type::Unknown),
            Value::DollarQuotedString(text) => Typed::constant(&text.value[..], Type::Unknown),
            Value::Placeholder(name) => {
                let index = name
                    .strip_prefix('$')
                    .and_then(|number| number.parse::<usize>().ok()?.checked_sub(1));
                let index =
                    index.ok_or_else(|| unsupported(name, "parameters are $1, $2 and so on"))?;
                if index >= PARAMETERS_MAX {
                    let text = format!(
                        "a statement can have {PARAMETERS_MAX} parameters: pass an array to = ANY($1)"
                    );
                    return Err(Error::new(TOO_LARGE, text));
                }
                self.parameters
                    .resize(self.parameters.len().max(index + 1), (Type::Unknown, Datum::Null));
                let (of, value) = self.parameters[index].clone();
                Ok(Typed { parameter: Some(index), ..Typed::constant(value, of)? })
            }
            other => Err(unsupported(other, SEE_GUIDE)),
        }
    }

    /// `INTERVAL '90 minutes'` and `INTERVAL '90' MINUTE`.
    fn interval(&mut self, interval: &ast::Interval) -> Result<Typed> {
        let refused = || unsupported(interval, "write interval '1 day', or n * interval '1 day'");
        let value = self.expression(&interval.value)?;
        let is_plain = value.of == Type::Unknown
            && interval.last_field.is_none()
            && interval.leading_precision.is_none();
        match (&interval.leading_field, &value.constant) {
            (None, _) if is_plain => self.cast(value, Type::Interval),
            (Some(field), Some(Datum::Text(text))) if is_plain && !text.contains(':') => {
                let name = field.to_string().to_lowercase();
                let is_field =
                    ["year", "month", "day", "hour", "minute", "second"].contains(&&name[..]);
                let unit = Unit::named(&name).filter(|_| is_field).ok_or_else(refused)?;
                let kept =
                    if unit == Unit::Micros(datetime::SECOND) { Unit::Micros(1) } else { unit };
                Typed::constant(Interval::parse(text, unit)?.truncated(kept), Type::Interval)
            }
            _ => Err(refused()),
        }
    }

    fn explicit_cast(&mut self, value: &Ast, written: &ast::DataType) -> Result<Typed> {
        let (to, modifiers) = names::data_type(written)?;
        if let (Ast::Array(array), Type::Array(element)) = (value, to) {
            let items = self
                .expressions(&array.elem)?
                .into_iter()
                .map(|item| self.checked_cast(item, *element));
            let items = items.collect::<Result<Vec<_>>>()?;
            return if items.is_empty() {
                Typed::constant(Datum::Array(Vec::new()), to)
            } else {
                self.call("#array", items)
            };
        }
        let value = self.expression(value)?;
        let value = self.checked_cast(value, to)?;
        let Some(precision) = modifiers.first() else { return Ok(value) };
        let scale = modifiers.get(1).copied().unwrap_or(0);
        self.helper(
            "#modify",
            vec![
                value,
                Typed::constant(*precision, Type::Int8)?,
                Typed::constant(scale, Type::Int8)?,
            ],
            to,
        )
    }

    pub(super) fn checked_cast(&mut self, value: Typed, to: Type) -> Result<Typed> {
        if !value.of.casts_to(to) {
            let advice =
                "use extract(epoch FROM …) and to_timestamp for times, or cast through text";
            return Err(Error::new(
                "42846",
                format!("cannot cast type {} to {to}: {advice}", value.of),
            ));
        }
        self.cast(value, to)
    }

    fn unary(&mut self, operator: UnaryOperator, operand: &Ast) -> Result<Typed> {
        match (operator, operand) {
            (UnaryOperator::Not, _) => Ok(Typed::bool(!self.condition(operand, "NOT")?)),
            // The sign counts for the type of a literal.
            (
                UnaryOperator::Minus,
                Ast::Value(ast::ValueWithSpan { value: Value::Number(digits, false), .. }),
            ) => number(&format!("-{digits}")),
            _ => {
                let operand = self.expression(operand)?;
                self.call(&operator.to_string(), vec![operand])
            }
        }
    }

    fn binary(&mut self, left: &Ast, operator: &BinaryOperator, right: &Ast) -> Result<Typed> {
        if matches!(operator, BinaryOperator::And | BinaryOperator::Or) {
            let name = operator.to_string();
            let left = self.condition(left, &name)?;
            let right = self.conditionally(|this| this.condition(right, &name))?;
            let operator =
                if *operator == BinaryOperator::And { Operator::And } else { Operator::Or };
            return comparison::connect(left, operator, right).map(Typed::bool);
        }
        if matches!(operator, BinaryOperator::Plus | BinaryOperator::Minus)
            && ends_with_prefix_operator(left)
        {
            return Err(unsupported(
                format!("{left} {operator} {right}"),
                "add brackets: @ and ~ would take the whole sum",
            ));
        }
        if let (Ast::Tuple(left), Some(operator), Ast::Tuple(right)) =
            (left, comparison::operator(operator), right)
        {
            return self.compare_rows(operator, left, right);
        }
        if *operator == BinaryOperator::Multiply
            && let Some(group) = self.time_group(left, right)?
        {
            return Ok(group);
        }
        let (left, right) = (self.expression(left)?, self.expression(right)?);
        self.operate(left, operator, right)
    }

    pub(super) fn operate(
        &mut self,
        left: Typed,
        operator: &BinaryOperator,
        right: Typed,
    ) -> Result<Typed> {
        match comparison::operator(operator) {
            Some(operator) => self.compare(operator, left, right),
            // PostgreSQL has this operator only for `jsonb`, so a literal is not text here.
            None if (left.of, operator) == (Type::Unknown, &BinaryOperator::Question) => {
                let left = self.cast(left, Type::Jsonb)?;
                self.call("?", vec![left, right])
            }
            None => self.call(&comparison::symbol(operator), vec![left, right]),
        }
    }

    /// Binds a part that is not computed for all rows.
    pub(super) fn conditionally<T>(
        &mut self,
        bind: impl FnOnce(&mut Self) -> Result<T>,
    ) -> Result<T> {
        self.conditions += 1;
        let bound = bind(self);
        self.conditions -= 1;
        bound
    }

    fn case(
        &mut self,
        operand: Option<&Ast>,
        branches: &[ast::CaseWhen],
        otherwise: Option<&Ast>,
    ) -> Result<Typed> {
        let operand = match operand.map(|operand| self.expression(operand)).transpose()? {
            Some(literal) if literal.of == Type::Unknown => Some(self.cast(literal, Type::Text)?),
            Some(operand) if operand.expr.is_volatile() => {
                return Err(unsupported("CASE random()", "compute it in a subquery"));
            }
            operand => operand,
        };
        self.conditionally(|this| {
            let mut conditions = Vec::new();
            for ast::CaseWhen { condition, .. } in branches {
                conditions.push(match &operand {
                    None => this.condition(condition, "WHEN")?,
                    Some(operand) => {
                        let value = this.expression(condition)?;
                        this.compare(Operator::Eq, operand.clone(), value)?.expr
                    }
                });
            }
            let results =
                this.expressions(branches.iter().map(|branch| &branch.result).chain(otherwise))?;
            let (results, of) = this.unify(results, "CASE")?;
            let mut results = results.into_iter().map(|result| Box::new(result.expr));
            let branches = conditions.into_iter().map(Box::new).zip(results.by_ref()).collect();
            Ok(Typed::new(Expr::Case(Case::new(None, branches, results.next())), of))
        })
    }
}

/// sqlparser binds these prefix operators more tightly than PostgreSQL does.
fn ends_with_prefix_operator(expression: &Ast) -> bool {
    match expression {
        Ast::UnaryOp { op: UnaryOperator::PGAbs | UnaryOperator::BitwiseNot, .. } => true,
        Ast::UnaryOp { expr: last, .. } | Ast::BinaryOp { right: last, .. } => {
            ends_with_prefix_operator(last)
        }
        _ => false,
    }
}

/// The smallest of `integer`, `bigint` and `numeric` that holds a literal.
fn number(digits: &str) -> Result<Typed> {
    match digits.parse::<i64>() {
        Ok(integer) => Typed::constant(
            integer,
            if i32::try_from(integer).is_ok() { Type::Int4 } else { Type::Int8 },
        ),
        Err(_) => Typed::constant(Numeric::parse(digits)?, Type::Numeric),
    }
}

/// The function and the arguments of a call that has a syntax of its own.
fn special_call(expression: &Ast) -> Option<(&'static str, Vec<Ast>)> {
    let text = |text: String| Ast::value(Value::SingleQuotedString(text));
    let one = Ast::value(Value::Number("1".to_owned(), false));
    let all = |arguments: &[Option<&Ast>]| arguments.iter().flatten().copied().cloned().collect();
    Some(match expression {
        Ast::Extract { field: DateTimeField::Custom(name), expr, .. } => {
            ("extract", vec![text(name.value.clone()), *expr.clone()])
        }
        Ast::Extract { field, expr, .. } => {
            ("extract", vec![text(field.to_string()), *expr.clone()])
        }
        Ast::Ceil { expr, field: CeilFloorKind::DateTimeField(DateTimeField::NoDateTime) } => {
            ("ceil", vec![*expr.clone()])
        }
        Ast::Floor { expr, field: CeilFloorKind::DateTimeField(DateTimeField::NoDateTime) } => {
            ("floor", vec![*expr.clone()])
        }
        Ast::Position { expr, r#in } => ("strpos", all(&[Some(r#in), Some(expr)])),
        Ast::Substring { expr, substring_from, substring_for, shorthand, .. } => {
            let start = substring_from.as_deref().or(substring_for.as_ref().map(|_| &one));
            (
                if *shorthand { "substr" } else { "substring" },
                all(&[Some(expr), start, substring_for.as_deref()]),
            )
        }
        Ast::Trim { expr, trim_where, trim_what, trim_characters } => {
            let characters =
                trim_what.as_deref().into_iter().chain(trim_characters.iter().flatten());
            (
                names::trim_function(trim_where.as_ref()),
                [&**expr].into_iter().chain(characters).cloned().collect(),
            )
        }
        _ => return None,
    })
}
