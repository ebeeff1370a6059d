//! `INSIDE` and `DISTANCE`. The parser brings each call into a form with two arguments.
//!
//! A position is a list of latitude and longitude, or a text with both. Without a valid one, the result is undefined.

use std::ptr;

use super::{Function, function};
use crate::geometry::{self, Shape};
use crate::query::Datum;
use crate::query::budget::Budget;
use crate::readings::position::Point;

/// What a corner of a geofence costs of the budget.
const CORNER_BYTES: usize = 16;

/// Takes two positions.
pub(in crate::query) static BETWEEN: Function = function("DISTANCE", 2, |given| {
    let both = point(&given[0]).zip(point(&given[1]));
    both.map_or(Datum::Undefined, |(from, to)| Datum::number(geometry::distance_m(from, to)))
});
/// These two take the name of a geofence and a position. [`Function::measure`] evaluates them.
pub(in crate::query) static INSIDE: Function = function("INSIDE", 2, |_| Datum::Undefined);
pub(in crate::query) static OUTSIDE_BY: Function = function("DISTANCE", 2, |_| Datum::Undefined);

impl Function {
    pub(in crate::query) fn takes_geofence(&self) -> bool {
        ptr::eq(self, &raw const INSIDE) || ptr::eq(self, &raw const OUTSIDE_BY)
    }

    pub(in crate::query) fn measure(
        &self,
        shape: Option<&Shape>,
        position: &Datum<'_>,
        budget: &mut Budget,
    ) -> Datum<'static> {
        let paid = shape.filter(|shape| budget.spend(CORNER_BYTES * shape.corners()));
        let Some((shape, point)) = paid.zip(point(position)) else { return Datum::Undefined };
        if ptr::eq(self, &raw const INSIDE) {
            Datum::Bool(shape.contains(point))
        } else {
            Datum::number(shape.distance_m(point))
        }
    }
}

fn point(position: &Datum<'_>) -> Option<Point> {
    if let Datum::List(both) = position {
        let [latitude, longitude] = both.as_slice() else { return None };
        return Point::checked(latitude.as_number()?, longitude.as_number()?);
    }
    // No position is longer, and the budget does not pay for parsing.
    let (latitude, longitude) = position.as_text().filter(|it| it.len() <= 100)?.split_once(',')?;
    Point::checked(latitude.trim().parse().ok()?, longitude.trim().parse().ok()?)
}
