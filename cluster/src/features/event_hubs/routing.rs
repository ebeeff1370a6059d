//! Which messages the routes lead to the built-in endpoint (Azure IoT Hub: message routing).
//!
//! The endpoint stores nothing of its own. Its consumers read the stream, and the routes are evaluated for each read.

use std::sync::Arc;

use drover_core::definitions::{Definition, Enrichment, Route, Start};
use drover_core::ids::Etag;
use drover_core::message::{Source, Sources, StoredMessage};
use drover_core::query::fleet::Row;

use crate::consumers::{Routed, filter};
use crate::reads::built_in::{has_fallback, is_built_in, sources};

/// The routes of the cluster at one moment.
#[derive(Debug)]
pub(crate) struct Routing(pub(crate) Vec<Arc<Definition>>);

impl Routing {
    /// Changes when a route does.
    pub(crate) fn version(&self) -> Vec<Etag> {
        self.0.iter().map(|definition| definition.etag).collect()
    }

    /// The sources of which some messages may reach the endpoint.
    pub(crate) fn sources(&self) -> Sources {
        sources(&self.0)
    }

    /// Whether [`Routing::route`] needs the twin of this message's device.
    pub(crate) fn needs_twin(&self, stored: &StoredMessage) -> bool {
        self.concerning(stored).any(|route| {
            route.condition.as_ref().is_some_and(|condition| condition.needs_twin)
                || is_built_in(route) && route.enrichments.iter().any(Enrichment::needs_twin)
        })
    }

    /// The message with the enrichments of the routes that lead it to the endpoint. `None`: no route does.
    pub(crate) fn route(
        &self,
        stored: StoredMessage,
        hub: &str,
        twin: Option<Row<'_>>,
    ) -> Option<Routed> {
        let matches = |route: &&Route| {
            let holds = route.condition.as_ref().map(|it| filter::is_wanted(it, &stored, twin));
            // A condition that is over its budget must not keep a message from the endpoint.
            !route.is_fallback
                && !route.skips(&stored)
                && holds.is_none_or(|holds| holds.unwrap_or(is_built_in(route)))
        };
        let built_in = self.concerning(&stored).filter(|route| is_built_in(route));
        let mut taken: Vec<&Route> = built_in.filter(matches).collect();
        if taken.is_empty() {
            let mut others = self.concerning(&stored).filter(|route| !is_built_in(route));
            let may_fall_back = stored.source == Source::Telemetry && has_fallback(&self.0);
            let is_asked = !stored.is_of_asset()
                || self.concerning(&stored).any(|it| it.is_fallback && it.takes_assets);
            if !may_fall_back || !is_asked || others.any(|route| matches(&route)) {
                return None;
            }
            taken.extend(self.concerning(&stored).filter(|route| route.is_fallback));
        }
        let mut enrichments: Vec<_> = taken.iter().flat_map(|route| &route.enrichments).collect();
        enrichments.sort_by_key(|enrichment| &enrichment.name);
        enrichments.dedup_by(|a, b| a.name == b.name);
        Some(Routed::enriched(stored, hub, enrichments, twin))
    }

    /// The enabled routes of the message's source. A route that is newer than the message does not take it from a consumer
    /// that lags.
    fn concerning<'a>(
        &'a self,
        stored: &StoredMessage,
    ) -> impl Iterator<Item = &'a Route> + use<'a> {
        let (source, at) = (stored.source, stored.at);
        self.0.iter().filter_map(move |definition| {
            let route = definition.route()?;
            let has_begun = route.start == Start::Beginning || definition.created <= at;
            (route.is_enabled && route.source == source && has_begun).then_some(route)
        })
    }
}
