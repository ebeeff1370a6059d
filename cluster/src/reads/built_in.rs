//! The sources that routes lead to the built-in endpoint. Its consumers and their warnings of retention both depend on them.

use std::sync::Arc;

use drover_core::definitions::{Definition, Receiver, Route};
use drover_core::message::{Source, Sources};

/// The sources of which some messages may reach the endpoint.
pub(crate) fn sources(definitions: &[Arc<Definition>]) -> Sources {
    let routed = routes(definitions).filter(|route| route.is_enabled && is_built_in(route));
    let rest = has_fallback(definitions).then_some(Source::Telemetry);
    routed.map(|route| route.source).chain(rest).collect()
}

pub(crate) fn has_fallback(definitions: &[Arc<Definition>]) -> bool {
    routes(definitions).all(|route| !route.is_fallback || route.is_enabled)
}

pub(crate) fn is_built_in(route: &Route) -> bool {
    route.receiver == Receiver::BuiltIn
}

fn routes(definitions: &[Arc<Definition>]) -> impl Iterator<Item = &Route> {
    definitions.iter().filter_map(|definition| definition.route())
}
