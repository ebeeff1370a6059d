//! Expressions and their values. Logic has three values: true, false and undefined.

use std::cmp::Ordering;

use super::budget::{Budget, OverBudget};
use super::datum::number_of;
use super::functions::Function;
use super::path::Path;
use super::{Datum, ParseError};
use crate::document::Value;
use crate::geometry::Shape;

/// An expression whose names are of the type `N`.
///
/// Chains of operators are lists, so that the depth of the tree is that of the brackets in the text.
#[derive(Debug)]
pub enum Expression<N> {
    Undefined,
    Literal(Value),
    Name(N),
    Array(Vec<Self>),
    Call(Call<N>),
    Not(Box<Self>),
    Negative(Box<Self>),
    All(Vec<Self>),
    Any(Vec<Self>),
    Compare(Box<(Self, Comparison, Self)>),
    In {
        value: Box<Self>,
        among: Vec<Self>,
        is_negated: bool,
    },
    Arithmetic(Box<Self>, Vec<(Operator, Self)>),
    /// A function over time, by its place among those of the condition. Only rules have them.
    Window(usize),
}

#[derive(Debug)]
pub struct Call<N> {
    pub(super) function: &'static Function,
    pub(super) arguments: Vec<Expression<N>>,
}

impl<N> Call<N> {
    /// The name of the geofence that it tests.
    pub(super) fn geofence(&self) -> Option<&str> {
        let Expression::Literal(name) = self.arguments.first()? else { return None };
        name.as_text().filter(|_| self.function.takes_geofence())
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Comparison {
    Equal,
    NotEqual,
    Less,
    LessOrEqual,
    Greater,
    GreaterOrEqual,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Operator {
    Add,
    Subtract,
    Multiply,
    Divide,
    Remainder,
}

/// Gives the names of an expression their present values.
pub trait Scope<N> {
    fn get<'a>(&'a self, name: &'a N) -> Datum<'a>;

    /// The same value, if it is a number. A scope may know a quicker way.
    fn number(&self, name: &N) -> Option<f64> {
        self.get(name).as_number()
    }

    /// Whether the name has a value.
    fn has(&self, name: &N) -> bool {
        self.get(name) != Datum::Undefined
    }

    /// Whether the name is an optional setting that is not set. A comparison with it is false, and not undefined.
    fn lacks(&self, _name: &N) -> bool {
        false
    }

    /// The shape of a geofence.
    fn geofence(&self, _name: &str) -> Option<&Shape> {
        None
    }

    /// The value of a function over time.
    fn window(&self, _place: usize) -> Datum<'_> {
        Datum::Undefined
    }
}

impl<N> Expression<N> {
    /// Whether the value is true. False and undefined do not hold.
    pub fn holds(&self, scope: &dyn Scope<N>) -> Result<bool, OverBudget> {
        Ok(self.truth(scope)? == Some(true))
    }

    pub(super) fn all_hold(parts: &[Self], scope: &dyn Scope<N>) -> Result<bool, OverBudget> {
        Budget::run(|budget| joined(parts, scope, budget, false) == Some(true))
    }

    /// The value, if it is a boolean.
    #[inline]
    pub fn truth(&self, scope: &dyn Scope<N>) -> Result<Option<bool>, OverBudget> {
        Budget::run(|budget| self.test(scope, budget))
    }

    pub fn evaluate<'a>(&'a self, scope: &'a dyn Scope<N>) -> Result<Datum<'a>, OverBudget> {
        Budget::run(|budget| self.value(scope, budget))
    }

    #[inline]
    fn test(&self, scope: &dyn Scope<N>, budget: &mut Budget) -> Option<bool> {
        let Self::Compare(sides) = self else { return self.value(scope, budget).as_bool() };
        let is_unset = || self.names(&|name| scope.lacks(name)).then_some(false);
        Self::compare(sides, scope, budget).or_else(is_unset)
    }

    #[inline]
    fn compare(
        (left, comparison, right): &(Self, Comparison, Self),
        scope: &dyn Scope<N>,
        budget: &mut Budget,
    ) -> Option<bool> {
        // Most conditions are thresholds, and they need no `Datum`.
        if let (Self::Name(name), Self::Literal(limit)) = (left, right)
            && let Some(limit) = number_of(limit)
        {
            return scope.number(name)?.partial_cmp(&limit).map(|order| comparison.accepts(order));
        }
        let (left, right) = (left.value(scope, budget), right.value(scope, budget));
        budget.spend(left.compared_bytes(&right)).then(|| comparison.holds(&left, &right))?
    }

    fn value<'a>(&'a self, scope: &'a dyn Scope<N>, budget: &mut Budget) -> Datum<'a> {
        if budget.is_exceeded() {
            return Datum::Undefined;
        }
        match self {
            Self::Undefined => Datum::Undefined,
            Self::Literal(value) => value.into(),
            Self::Name(name) => scope.get(name),
            Self::Array(items) => {
                Datum::List(items.iter().map(|item| item.value(scope, budget)).collect())
            }
            Self::Call(call) if call.function.takes_geofence() => {
                let shape = call.geofence().and_then(|name| scope.geofence(name));
                let position = call.arguments[1].value(scope, budget);
                call.function.measure(shape, &position, budget)
            }
            Self::Call(Call { function, arguments }) => {
                let given = arguments.iter().map(|one| one.value(scope, budget).without_time());
                let given: Vec<_> = given.collect();
                let is_paid = function.cost(&given).all(|bytes| budget.spend(bytes));
                if is_paid { (function.call)(&given) } else { Datum::Undefined }
            }
            Self::Not(inner) => Datum::truth(inner.test(scope, budget).map(|is| !is)),
            Self::Negative(inner) => {
                let number = inner.value(scope, budget).as_number();
                number.map_or(Datum::Undefined, |number| Datum::Number(-number))
            }
            Self::All(parts) => Datum::truth(joined(parts, scope, budget, false)),
            Self::Any(parts) => Datum::truth(joined(parts, scope, budget, true)),
            Self::Compare(_) => Datum::truth(self.test(scope, budget)),
            Self::In { value, among, is_negated } => {
                let value = value.value(scope, budget);
                if value == Datum::Undefined {
                    return Datum::truth(self.names(&|name| scope.lacks(name)).then_some(false));
                }
                let is_in = among.iter().any(|one| {
                    let one = one.value(scope, budget);
                    budget.spend(value.compared_bytes(&one)) && value.equals(&one) == Some(true)
                });
                Datum::Bool(is_in != *is_negated)
            }
            Self::Arithmetic(first, rest) => {
                let mut result = first.value(scope, budget).as_number();
                for (operator, operand) in rest {
                    let operand = operand.value(scope, budget).as_number();
                    result = result.zip(operand).map(|(left, right)| operator.of(left, right));
                }
                result.map_or(Datum::Undefined, Datum::number)
            }
            Self::Window(place) => scope.window(*place),
        }
    }
}

impl<N> Expression<N> {
    /// Whether a name that is null, a text, an array or an object gives the same result as an undefined one. In doubt: false.
    /// `is_filtered`: the user of the result looks only at numbers and booleans.
    pub(super) fn ignores_other_types(&self, is_filtered: bool) -> bool {
        let filtered = |part: &Self| part.ignores_other_types(true);
        match self {
            Self::Undefined | Self::Literal(_) | Self::Window(_) => true,
            Self::Name(_) => is_filtered,
            Self::Array(_) | Self::Call(_) | Self::In { .. } => false,
            Self::Not(inner) | Self::Negative(inner) => filtered(inner),
            Self::All(parts) | Self::Any(parts) => parts.iter().all(filtered),
            Self::Arithmetic(first, rest) => {
                filtered(first) && rest.iter().all(|(_, operand)| filtered(operand))
            }
            Self::Compare(sides) => {
                let (left, _, right) = &**sides;
                left.ignores_other_types(right.is_numeric())
                    && right.ignores_other_types(left.is_numeric())
            }
        }
    }

    /// Whether its value is a number or a boolean, if it has one.
    fn is_numeric(&self) -> bool {
        matches!(
            self,
            Self::Literal(Value::Bool(_) | Value::Integer(_) | Value::Decimal(_))
                | Self::Negative(_)
                | Self::Arithmetic(..)
                | Self::Window(_)
        )
    }

    /// Whether the expression uses a name for which `is_wanted` returns true.
    pub fn names(&self, is_wanted: &dyn Fn(&N) -> bool) -> bool {
        self.any(&|part| matches!(part, Self::Name(name) if is_wanted(name)))
    }

    /// Whether `is_wanted` returns true for the expression, or for one within it.
    pub(super) fn any<'a>(&'a self, is_wanted: &dyn Fn(&'a Self) -> bool) -> bool {
        let any = |parts: &'a [Self]| parts.iter().any(|part| part.any(is_wanted));
        is_wanted(self)
            || match self {
                Self::Undefined | Self::Literal(_) | Self::Name(_) | Self::Window(_) => false,
                Self::Array(parts) | Self::All(parts) | Self::Any(parts) => any(parts),
                Self::Call(Call { arguments, .. }) => any(arguments),
                Self::Not(inner) | Self::Negative(inner) => inner.any(is_wanted),
                Self::Compare(sides) => sides.0.any(is_wanted) || sides.2.any(is_wanted),
                Self::In { value, among, .. } => value.any(is_wanted) || any(among),
                Self::Arithmetic(first, rest) => {
                    first.any(is_wanted) || rest.iter().any(|(_, operand)| operand.any(is_wanted))
                }
            }
    }
}

/// `AND` and `OR`: one part that is `decisive` decides, whatever the others are.
fn joined<N>(
    parts: &[Expression<N>],
    scope: &dyn Scope<N>,
    budget: &mut Budget,
    decisive: bool,
) -> Option<bool> {
    let mut result = Some(!decisive);
    for part in parts {
        match part.test(scope, budget) {
            Some(is) if is == decisive => return Some(decisive),
            Some(_) => {}
            None => result = None,
        }
    }
    result
}

impl Comparison {
    fn holds(self, left: &Datum<'_>, right: &Datum<'_>) -> Option<bool> {
        match self {
            Self::Equal => left.equals(right),
            Self::NotEqual => left.equals(right).map(|is| !is),
            Self::Less | Self::LessOrEqual | Self::Greater | Self::GreaterOrEqual => {
                left.order(right).map(|order| self.accepts(order))
            }
        }
    }

    #[inline]
    fn accepts(self, order: Ordering) -> bool {
        match self {
            Self::Equal => order.is_eq(),
            Self::NotEqual => order.is_ne(),
            Self::Less => order.is_lt(),
            Self::LessOrEqual => order.is_le(),
            Self::Greater => order.is_gt(),
            Self::GreaterOrEqual => order.is_ge(),
        }
    }
}

impl Operator {
    fn of(self, left: f64, right: f64) -> f64 {
        match self {
            Self::Add => left + right,
            Self::Subtract => left - right,
            Self::Multiply => left * right,
            Self::Divide => left / right,
            Self::Remainder => left % right,
        }
    }
}

impl Expression<Path> {
    /// The same expression with names of another type.
    pub(super) fn resolved<N>(
        self,
        resolve: &dyn Fn(&Path) -> Result<N, String>,
    ) -> Result<Expression<N>, ParseError> {
        let one = |inner: Box<Self>| inner.resolved(resolve).map(Box::new);
        let each = |parts: Vec<Self>| {
            parts.into_iter().map(|part| part.resolved(resolve)).collect::<Result<Vec<_>, _>>()
        };
        Ok(match self {
            Self::Undefined => Expression::Undefined,
            Self::Window(place) => Expression::Window(place),
            Self::Literal(value) => Expression::Literal(value),
            Self::Name(path) => {
                let name = resolve(&path);
                Expression::Name(name.map_err(|problem| ParseError { at: path.at, problem })?)
            }
            Self::Array(items) => Expression::Array(each(items)?),
            Self::Call(Call { function, arguments }) => {
                Expression::Call(Call { function, arguments: each(arguments)? })
            }
            Self::Not(inner) => Expression::Not(one(inner)?),
            Self::Negative(inner) => Expression::Negative(one(inner)?),
            Self::All(parts) => Expression::All(each(parts)?),
            Self::Any(parts) => Expression::Any(each(parts)?),
            Self::Compare(sides) => {
                let (left, comparison, right) = *sides;
                let sides = (left.resolved(resolve)?, comparison, right.resolved(resolve)?);
                Expression::Compare(Box::new(sides))
            }
            Self::In { value, among, is_negated } => {
                Expression::In { value: one(value)?, among: each(among)?, is_negated }
            }
            Self::Arithmetic(first, rest) => {
                let rest = rest.into_iter().map(|(operator, operand)| {
                    operand.resolved(resolve).map(|operand| (operator, operand))
                });
                Expression::Arithmetic(one(first)?, rest.collect::<Result<_, _>>()?)
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::document::Object;
    use crate::query::Name;
    use crate::query::Segment;
    use crate::testing::{object, section};

    /// A name that is looked up in a document.
    #[derive(Debug)]
    struct Member(Vec<Segment>);

    impl Name for Member {
        fn resolve(path: &[Segment]) -> Result<Self, String> {
            Ok(Self(path.to_vec()))
        }
    }

    impl Scope<Member> for Object {
        fn get<'a>(&'a self, name: &'a Member) -> Datum<'a> {
            Segment::find(self, &name.0).map_or(Datum::Undefined, Datum::from)
        }
    }

    fn value(text: &str) -> String {
        let document = object("{a:1,b:2.5,t:hello,no:false,nothing:null,list:[1,x],o:{p:{q:7}}}");
        let expression = Expression::<Member>::condition(text);
        match expression.expect(text).evaluate(&document).expect("within the budget") {
            Datum::Undefined => "?".to_owned(),
            Datum::Null => "null".to_owned(),
            Datum::Bool(is) => is.to_string(),
            Datum::Number(number) => number.to_string(),
            Datum::Text(text) | Datum::Numeral(_, text) => text.into_owned(),
            other @ (Datum::Time(_) | Datum::Array(_) | Datum::List(_) | Datum::Object) => {
                format!("{other:?}")
            }
        }
    }

    #[test]
    fn operators_bind_as_the_language_says() {
        for (text, expected) in [
            ("1 + 2 * 3", "7"),
            ("(1 + 2) * 3", "9"),
            ("10 - 4 - 3", "3"),
            ("7 % 4 / 2", "1.5"),
            ("- a + 3", "2"),
            ("true OR false AND false", "true"),
            ("NOT a = 2", "true"),
            ("NOT a = 1 OR true", "true"),
            ("a + 1 = 2 AND b < 3", "true"),
            ("0x1F", "31"),
            ("1.5e2", "150"),
            ("0X1f", "31"),
            ("0x1E+1", "31"),
            ("2e1+1", "21"),
            ("1.5e+02", "150"),
            ("25E-01*2", "5"),
            ("1e+1 - 3", "7"),
            ("+ 7 % 4", "3"),
            ("a == 1 AND a <> 2 AND a != b AND a <= 1 AND a >= 1", "true"),
            ("a < 1 OR a > 1 OR t != t OR no = true", "false"),
            ("'a' < 'b' AND no = false", "true"),
            ("IS_ARRAY([[1], [2]])", "true"),
            ("o.p.q", "7"),
            ("list[1]", "x"),
            ("a-1", "?"),
            ("a - 1", "0"),
        ] {
            assert_eq!(value(text), expected, "{text}");
        }
    }

    #[test]
    fn what_is_undefined_decides_nothing() {
        for (text, expected) in [
            ("missing = 1", "?"),
            ("NOT missing", "?"),
            ("missing OR true", "true"),
            ("missing OR false", "?"),
            ("missing AND false", "false"),
            ("missing AND true", "?"),
            ("a = 'x'", "?"),
            ("a != 'x'", "?"),
            ("nothing = null", "true"),
            ("a = null", "?"),
            ("a / 0", "?"),
            ("'a' + 'b'", "?"),
            ("o = o", "?"),
            ("missing NIN [1]", "?"),
            ("a NIN [2, 'x']", "true"),
            ("a IN []", "false"),
            ("false OR false", "false"),
            ("true AND true", "true"),
            ("a NIN [1, 2]", "false"),
            ("a IN ['x', 1]", "true"),
            ("t IN [t]", "true"),
        ] {
            assert_eq!(value(text), expected, "{text}");
        }
    }

    #[test]
    fn functions_answer_as_documented() {
        for (text, expected) in [
            ("IS_DEFINED(missing)", "false"),
            ("is_defined(nothing)", "true"),
            ("ISDEFINED(a)", "true"),
            ("IS_NULL(nothing)", "true"),
            ("IS_OBJECT(o) AND IS_ARRAY(list) AND IS_STRING(t) AND IS_NUMBER(b)", "true"),
            ("IS_PRIMITIVE(nothing)", "true"),
            ("ABS(-3) + SQUARE(3) + SQRT(16) + POWER(2, 3)", "24"),
            ("CEILING(b) - FLOOR(b) + SIGN(-5)", "0"),
            ("AS_NUMBER('12.5') * 2", "25"),
            ("AS_NUMBER('x')", "?"),
            ("CONCAT(t, ' ', 'you')", "hello you"),
            ("LENGTH('Grüße')", "5"),
            ("UPPER(t)", "HELLO"),
            ("LOWER('ÄB')", "äb"),
            ("SUBSTRING(t, 1)", "ello"),
            ("SUBSTRING(t, 1, 3)", "ell"),
            ("SUBSTRING(t, 9)", ""),
            ("INDEX_OF('äbc', 'c')", "2"),
            ("INDEX_OF(t, 'x')", "-1"),
            ("STARTS_WITH(t, 'he') AND ENDSWITH(t, 'lo') AND CONTAINS(t, 'll')", "true"),
            ("ARRAY_CONTAINS(list, 'x')", "true"),
            ("ARRAY_CONTAINS([1, 2], 2)", "true"),
            ("ARRAY_CONTAINS([1], 2) OR ARRAY_CONTAINS(list, 2)", "false"),
            ("IS_PRIMITIVE(t) AND IS_BOOL(no)", "true"),
            ("IS_PRIMITIVE(o) OR IS_STRING(a) OR IS_NULL(a) OR IS_OBJECT(list)", "false"),
            ("SIGN(0)", "0"),
            ("SIGN(b)", "1"),
            ("ROUND(-b)", "-3"),
            ("ROUND(12.345, 1)", "12.3"),
            ("LEAST(3, a, b) + 10 * GREATEST(a, 3, b)", "31"),
            ("IF(no, 1, 2) + IF(true, 10, 20)", "12"),
            ("SUBSTRING(t, 0, 2)", "he"),
            ("SUBSTRING(t, -1)", "?"),
            ("LENGTH(a)", "?"),
        ] {
            assert_eq!(value(text), expected, "{text}");
        }
    }

    #[test]
    fn an_empty_condition_and_a_star_hold_always() {
        for text in ["", "  ", "*", "true"] {
            assert_eq!(value(text), "true", "{text:?}");
        }
    }

    #[test]
    fn large_values_are_borrowed_and_scanning_them_has_a_budget() {
        let document = Object::from([
            ("a".to_owned(), Value::Array(vec![Value::Integer(1); 120_000])),
            ("t".to_owned(), Value::Text("x".repeat(250_000))),
        ]);
        let truth = |function: &str, item: &str, count| {
            let text = format!("{function}([{}])", vec![item; count].join(","));
            Expression::<Member>::condition(&text).expect("legal").truth(&document)
        };
        assert_eq!(truth("IS_ARRAY", "a", 4_000), Ok(Some(true)));
        assert_eq!(truth("IS_ARRAY", "IS_STRING(t), t = 'x'", 300), Ok(Some(true)));
        for scan in ["UPPER(t)", "t = t", "t IN [t]", "ARRAY_CONTAINS(a, 2)", "CONCAT(a, t)"] {
            assert_eq!(truth("IS_ARRAY", scan, 8), Ok(Some(true)), "{scan}");
            assert_eq!(truth("NOT IS_DEFINED", scan, 300), Err(OverBudget), "{scan}");
        }
    }

    #[test]
    fn a_joined_text_has_at_most_8192_bytes() {
        let joined = |last| format!("LENGTH(CONCAT('{}', '{last}'))", "é".repeat(4_095));
        assert_eq!([value(&joined("ab")), value(&joined("abc"))], ["4097", "?"]);
    }

    #[test]
    fn a_scope_has_a_name_even_if_it_is_null() {
        let document = object("{a:null}");
        let has = |key: &str| document.has(&Member(vec![Segment::Member(key.to_owned())]));
        assert!(has("a") && !has("b"));
    }

    #[test]
    fn a_name_is_found_in_each_part_of_an_expression() {
        let is_x = |name: &Member| name.0[0].member() == Some("x");
        for text in ["x = 1", "1 = x", "x IN [1]", "1 IN [x]", "x + 1", "1 + x", "NOT -ABS(x) OR a"]
        {
            let names = |text: &str| Expression::condition(text).expect(text).names(&is_x);
            assert!(names(text) && !names(&text.replace('x', "y")), "{text}");
        }
    }

    #[test]
    fn other_types_are_ignored_only_where_a_name_meets_a_number() {
        for (text, expected) in [
            ("a > 1", true),
            ("-a < b", true),
            ("a + b > 1", true),
            ("a = b", false),
            ("a = 'x'", false),
            ("'x' = a", false),
            ("LENGTH(a) + 1 > 1", false),
            ("1 + LENGTH(a) > 1", false),
        ] {
            let condition = Expression::<Member>::condition(text).expect(text);
            assert_eq!(condition.ignores_other_types(true), expected, "{text}");
        }
    }

    proptest! {
        /// Three-valued logic: a condition and its negation never hold both.
        #[test]
        fn a_condition_and_its_negation_never_hold_both(
            document in section(),
            name in "[abc]",
            comparison in prop::sample::select(vec!["=", "!=", "<", "<=", ">", ">="]),
            literal in prop::sample::select(vec!["1", "'x'", "true", "null", "0.5"]),
        ) {
            let holds = |text: &str| {
                Expression::<Member>::condition(text).expect("legal").holds(&document) == Ok(true)
            };
            let text = format!("{name} {comparison} {literal}");
            let negated = format!("NOT {text}");
            prop_assert!(!(holds(&text) && holds(&negated)));
        }
    }
}
