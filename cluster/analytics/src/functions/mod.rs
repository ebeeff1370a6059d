//! The functions, operators and aggregates that statements can use. Each behaves as in PostgreSQL (chapter 9), or as in `TimescaleDB`.
//!
//! A function that is registered here is offered, listed by `drover_functions()`, and compared with PostgreSQL by the differential test,
//! except those of [`places`].
//!
//! | file | content |
//! |---|---|
//! | [`registry`] | functions, their calls, and the table of all of them |
//! | [`resolve`](mod@resolve) | the choice among overloads |
//! | [`udf`], [`accumulator`] | let DataFusion call them |
//! | [`gaps`] | the empty buckets of `time_bucket_gapfill` |
//! | the others | one family of functions each |

mod accumulator;
mod aggregates;
mod arrays;
mod buckets;
mod catalog;
mod formats;
mod gaps;
mod json;
mod math;
mod patterns;
mod places;
mod registry;
mod resolve;
mod session;
mod strings;
mod time_series;
mod times;
mod udf;

use std::sync::LazyLock;

pub(crate) use accumulator::{Aggregate, Direction};
pub(crate) use buckets::Grid;
pub(crate) use gaps::Gaps;
pub(crate) use registry::{Instance, Kind};
pub(crate) use resolve::resolve;
pub(crate) use udf::{LIST, can_fail};

use registry::{Call, Function, Registry};

static REGISTRY: LazyLock<Registry> = LazyLock::new(|| {
    let mut registry = Registry::default();
    let all = &mut registry;
    math::register(all);
    strings::register(all);
    patterns::register(all);
    times::register(all);
    buckets::register(all);
    time_series::register(all);
    formats::register(all);
    json::register(all);
    arrays::register(all);
    aggregates::register(all);
    places::register(all);
    session::register(all);
    all.is_catalog = true;
    catalog::register(all);
    registry
});

/// Sorted by name.
pub(crate) fn all() -> impl Iterator<Item = &'static Function> {
    REGISTRY.functions.values().flatten()
}

pub(crate) fn overloads(name: &str) -> &'static [Function] {
    REGISTRY.functions.get(name).map_or(&[], Vec::as_slice)
}
