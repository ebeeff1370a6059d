//! Calls whose arguments can have names, as in `make_interval(days => 3)` (PostgreSQL: section 4.3).

use sqlparser::ast::{self, FunctionArg, FunctionArgExpr};

use super::typed::Typed;
use super::{Binder, SEE_GUIDE, names, unsupported};
use crate::error::{Error, Result, UNKNOWN_FUNCTION};
use crate::values::Type;

const INTERVAL_PARTS: [&str; 7] = ["years", "months", "weeks", "days", "hours", "mins", "secs"];

/// The arguments of a call in the order in which they are written.
#[derive(Default)]
pub(super) struct Arguments {
    pub(super) positional: Vec<Typed>,
    named: Vec<(String, Typed)>,
}

impl Arguments {
    /// The argument of each parameter. The first `required` parameters must have one.
    pub(super) fn assign<const N: usize>(
        self,
        function: &str,
        parameters: [&str; N],
        required: usize,
    ) -> Result<[Option<Typed>; N]> {
        let wrong = || {
            let text = format!("the arguments of {function} are {}", parameters.join(", "));
            Error::new(UNKNOWN_FUNCTION, text)
        };
        let place = |name: String| parameters.iter().position(|known| *known == name).unwrap_or(N);
        let named = self.named.into_iter().map(|(name, value)| (place(name), value));
        let mut assigned = [const { None }; N];
        for (place, value) in self.positional.into_iter().enumerate().chain(named) {
            *assigned.get_mut(place).filter(|slot| slot.is_none()).ok_or_else(wrong)? = Some(value);
        }
        if assigned[..required].iter().any(Option::is_none) { Err(wrong()) } else { Ok(assigned) }
    }
}

impl Binder<'_> {
    pub(super) fn arguments(&mut self, written: &[FunctionArg]) -> Result<Arguments> {
        use FunctionArgExpr::Expr;
        let mut arguments = Arguments::default();
        for argument in written {
            match argument {
                FunctionArg::Unnamed(Expr(value)) if arguments.named.is_empty() => {
                    arguments.positional.push(self.expression(value)?);
                }
                FunctionArg::Named { name, arg: Expr(value), .. }
                | FunctionArg::ExprNamed {
                    name: ast::Expr::Identifier(name),
                    arg: Expr(value),
                    ..
                } => {
                    arguments.named.push((names::folded(name), self.expression(value)?));
                }
                other => return Err(unsupported(format!("the argument {other} here"), SEE_GUIDE)),
            }
        }
        Ok(arguments)
    }

    /// Missing parts are zero.
    pub(super) fn make_interval(&mut self, written: &[FunctionArg]) -> Result<Typed> {
        let parts = self.arguments(written)?.assign("make_interval", INTERVAL_PARTS, 0)?;
        let zero = Typed::constant(0_i64, Type::Int4)?;
        self.call("make_interval", parts.map(|part| part.unwrap_or_else(|| zero.clone())).into())
    }

    /// Without names, the type of the third argument decides whether it is a zone, an origin or an offset.
    pub(super) fn time_bucket(&mut self, written: &[FunctionArg]) -> Result<Typed> {
        const NAME: &str = "time_bucket";
        let arguments = self.arguments(written)?;
        if arguments.named.is_empty() {
            return self.call(NAME, arguments.positional);
        }
        let parameters = ["bucket_width", "ts", "timezone", "origin", "offset"];
        let [width, time, zone, origin, offset] = arguments.assign(NAME, parameters, 2)?;
        let mut values: Vec<_> = width.into_iter().chain(time).collect();
        let is_local = matches!(values[1].of, Type::Timestamp | Type::Date);
        let of = if is_local { values[1].of } else { Type::Timestamptz };
        match (zone, origin, offset) {
            (None, None, None) => {}
            (None, Some(origin), None) => values.push(self.coerce(origin, of, NAME)?),
            (None, None, Some(offset)) => values.push(self.coerce(offset, Type::Interval, NAME)?),
            (zone, origin, offset) => values.extend([
                zone.map_or_else(|| Typed::constant("UTC", Type::Text), Ok)?,
                origin.map_or_else(|| Typed::null(Type::Timestamptz), Ok)?,
                offset.map_or_else(|| Typed::null(Type::Interval), Ok)?,
            ]),
        }
        self.call(NAME, values)
    }
}
