//! The calls of `INSIDE` and `DISTANCE`. Only rules know geofences and the position of a sample.

use super::{Call, Parsed, Parser, Path, Segment};
use crate::document::Value;
use crate::meta::{is_legal_name, split_key};
use crate::query::functions::places::{BETWEEN, INSIDE, OUTSIDE_BY};
use crate::query::signal::POSITION;
use crate::query::{Expression, ParseError, number_of};
use crate::readings::position::Point;

pub(super) const NAMES: [&str; 2] = ["INSIDE", "DISTANCE"];

impl Parser<'_> {
    /// The name and the bracket are read already.
    pub(super) fn call_on_places(&mut self, name: &str, at: usize) -> Parsed<Expression<Path>> {
        let wrong = |problem: &str| ParseError { at, problem: problem.to_owned() };
        let is_inside = name.eq_ignore_ascii_case(NAMES[0]);
        let mut given = self.nested(|parser| parser.list(")"))?;
        if self.windows.is_none() && (is_inside || given.len() != 4) {
            return Err(wrong(
                "only rules know geofences and the position of a sample: \
                 use DISTANCE(latitude, longitude, latitude, longitude)",
            ));
        }
        let is_name = |text: &str| is_legal_name(split_key(text).0);
        let has_geofence = matches!(
            given.first(), Some(Expression::Literal(Value::Text(name))) if is_name(name)
        );
        let (function, first) = match (is_inside, has_geofence, given.len()) {
            (true, true, 1..=3) => (&INSIDE, given.remove(0)),
            (false, true, 1..=3) => (&OUTSIDE_BY, given.remove(0)),
            (false, false, 2 | 4) => (&BETWEEN, position(given.drain(..2).collect(), at)?),
            (true, ..) => {
                return Err(wrong("write INSIDE('depot') or INSIDE('depot', latitude, longitude)"));
            }
            (false, ..) => {
                return Err(wrong(
                    "write DISTANCE('depot') or DISTANCE(latitude, longitude). \
                     Another latitude and longitude may follow",
                ));
            }
        };
        Ok(Expression::Call(Call { function, arguments: vec![first, position(given, at)?] }))
    }
}

/// Takes latitude and longitude, or one text with both. Without arguments, it is the position of the sample.
fn position(mut given: Vec<Expression<Path>>, at: usize) -> Parsed<Expression<Path>> {
    if let [latitude, longitude] = given.as_slice() {
        let constants = constant(latitude).zip(constant(longitude));
        if constants.is_some_and(|(north, east)| Point::checked(north, east).is_none()) {
            let problem = "put the latitude first, from -90 to 90, then the longitude, from -180 \
                           to 180. 0, 0 means that there is no fix";
            return Err(ParseError { at, problem: problem.to_owned() });
        }
        return Ok(Expression::Array(given));
    }
    let own = || Path { segments: vec![Segment::Member(POSITION.to_owned())], at };
    Ok(given.pop().unwrap_or_else(|| Expression::Name(own())))
}

fn constant(expression: &Expression<Path>) -> Option<f64> {
    if let Expression::Negative(inner) = expression {
        return constant(inner).map(|number| -number);
    }
    if let Expression::Literal(value) = expression { number_of(value) } else { None }
}
