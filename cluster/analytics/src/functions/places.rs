//! `inside` and `distance`, with the geometry of rules. PostgreSQL has neither. A position without a fix gives NULL.

use std::cell::RefCell;
use std::sync::Arc;

use drover_core::definitions::Geofence;
use drover_core::geometry::{self, Shape};
use drover_core::json;
use drover_core::readings::position::Point;

use super::{Call, Registry};
use crate::error::{Error, INVALID_PARAMETER, Result};
use crate::values::Type::{Bool, Float8, Jsonb};

thread_local! {
    /// The area of the last call, with its text. Most statements test many rows against one area.
    static LAST: RefCell<Option<(String, Arc<Shape>)>> = const { RefCell::new(None) };
}

pub(super) fn register(all: &mut Registry) {
    all.add("inside", &[Jsonb, Float8, Float8], Bool, |a| {
        let area = area(a[0].text())?;
        Ok(point(a, 1).map(|point| area.contains(point)))
    });
    all.add("distance", &[Jsonb, Float8, Float8], Float8, |a| {
        let area = area(a[0].text())?;
        Ok(point(a, 1).map(|point| area.distance_m(point)))
    });
    all.add("distance", &[Float8; 4], Float8, |a| {
        Ok(point(a, 0).zip(point(a, 2)).map(|(from, to)| geometry::distance_m(from, to)))
    });
}

/// The latitude at this place of the arguments, and the longitude after it.
fn point(call: &Call<'_>, place: usize) -> Option<Point> {
    Point::checked(call[place].float(), call[place + 1].float())
}

fn area(text: &str) -> Result<Arc<Shape>> {
    LAST.with_borrow_mut(|last| {
        if let Some((_, shape)) = last.as_ref().filter(|(known, _)| known == text) {
            return Ok(Arc::clone(shape));
        }
        let document = json::parse_object(text.as_bytes()).map_err(|_| no_area("no object"))?;
        let shape = Geofence::parse_shape(&document).map_err(|wrong| no_area(&wrong.problem))?;
        *last = Some((text.to_owned(), Arc::clone(&shape)));
        Ok(shape)
    })
}

fn no_area(problem: &str) -> Error {
    let text = format!("the first argument must be an area of the table geofences: {problem}");
    Error::new(INVALID_PARAMETER, text)
}
