//! The catalog of a node. It is built on first use, and again when a type or a codec has changed.

use std::collections::BTreeMap;
use std::sync::Arc;

use drover_cluster::Cluster;
use drover_core::definitions::{Definition, Kind};
use drover_core::document::Violation;
use drover_core::ids::Etag;
use parking_lot::RwLock;
use tracing::warn;

use crate::catalog::Catalog;
use crate::codec::Codec;

#[derive(Debug, Default)]
pub struct Catalogs(RwLock<Option<Built>>);

#[derive(Debug)]
struct Built {
    /// Of all definitions.
    version: u64,
    /// Of the types and codecs.
    etags: BTreeMap<(Kind, String), Etag>,
    catalog: Arc<Catalog>,
}

impl Catalogs {
    /// Returns the same `Arc` until a type or a codec changes.
    pub fn current(&self, cluster: &Cluster) -> Arc<Catalog> {
        let version = cluster.definitions_version();
        if let Some(built) = self.0.read().as_ref().filter(|built| built.version >= version) {
            return Arc::clone(&built.catalog);
        }
        let mut known = self.0.write();
        let [types, codecs] = [Kind::DeviceType, Kind::Codec].map(|it| cluster.all_definitions(it));
        let etags: BTreeMap<_, _> =
            types.iter().chain(&codecs).map(|it| (key(it), it.etag)).collect();
        let catalog = match known.as_ref() {
            Some(built) if built.etags == etags => Arc::clone(&built.catalog),
            former => {
                let mut catalog = build(types, &codecs, former);
                catalog.note_etags(&etags);
                Arc::new(catalog)
            }
        };
        *known = Some(Built { version, etags, catalog: Arc::clone(&catalog) });
        catalog
    }

    /// Completes when the catalog meets a condition.
    pub async fn until(&self, cluster: &Cluster, is_met: impl Fn(&Catalog) -> bool) {
        let mut definitions = cluster.watch_definitions();
        while !is_met(&self.current(cluster)) {
            if definitions.changed().await.is_err() {
                // The node is stopping.
                std::future::pending::<()>().await;
            }
        }
    }
}

fn key(definition: &Definition) -> (Kind, String) {
    (definition.kind, definition.name.clone())
}

/// An unchanged codec is kept, with its compiled schema or its record of overruns.
fn build(
    mut types: Vec<Arc<Definition>>,
    codecs: &[Arc<Definition>],
    former: Option<&Built>,
) -> Catalog {
    let codec = |it: &Arc<Definition>| {
        let unchanged = former.filter(|built| built.etags.get(&key(it)) == Some(&it.etag));
        let kept = unchanged.and_then(|built| built.catalog.codecs.get(&it.name).cloned());
        Some((it.name.clone(), kept.or_else(|| Codec::read(it.content.document()).ok())?))
    };
    types.sort_by_key(|definition| definition.etag);
    let types = types.iter().map(|it| (it.name.clone(), Arc::new(it.content.document().clone())));
    let catalog = Catalog::new(types.collect(), codecs.iter().filter_map(codec).collect());
    for (name, Violation { path, problem }) in catalog.problems() {
        warn!(name, path, problem, "a device type is not in effect");
    }
    catalog
}
