//! The definitions that a scoped caller may read, and the part of a board that it sees.
//!
//! All scopes share rules, types, drawings and geofences. A board loses the tiles, lines and points that name a device outside the scope.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use drover_cluster::{Cluster, Error};
use drover_core::definitions::{Content, Definition, Kind};
use drover_core::document::{Object, Value};
use drover_core::ids::{DeviceId, GenerationId};
use drover_core::meta::MetaRefusal;

const SHARED: [Kind; 5] = [Kind::DeviceType, Kind::Drawing, Kind::Geofence, Kind::Halt, Kind::Rule];
/// More than a cluster can have.
const ALL_BOARDS: u32 = 1_000;

/// Like [`Cluster::definition`]. A board without a tile for the scope is not found.
pub(super) async fn get(
    cluster: &Cluster,
    kind: Kind,
    name: &str,
) -> Result<Arc<Definition>, Error> {
    if is_unfiltered(cluster, kind)? {
        return cluster.definition(kind, name);
    }
    let found = cluster.definition(kind, name)?;
    let not_found =
        || MetaRefusal::DefinitionNotFound { kind: kind.name().to_owned(), name: name.to_owned() };
    Ok(visible(cluster, vec![found]).await?.pop().ok_or_else(not_found)?)
}

/// Like [`Cluster::definitions`].
pub(super) async fn list(
    cluster: &Cluster,
    kind: Kind,
    after: Option<&str>,
    limit: u32,
) -> Result<Vec<Arc<Definition>>, Error> {
    if is_unfiltered(cluster, kind)? {
        return cluster.definitions(kind, after, limit);
    }
    let mut boards = visible(cluster, cluster.definitions(kind, after, ALL_BOARDS)?).await?;
    boards.truncate(limit as usize);
    Ok(boards)
}

/// Refuses a scoped caller all kinds but boards and the shared ones.
fn is_unfiltered(cluster: &Cluster, kind: Kind) -> Result<bool, Error> {
    if kind == Kind::Board {
        return Ok(cluster.scope().is_none());
    }
    if !SHARED.contains(&kind) {
        cluster.check_unscoped()?;
    }
    Ok(true)
}

async fn visible(
    cluster: &Cluster,
    boards: Vec<Arc<Definition>>,
) -> Result<Vec<Arc<Definition>>, Error> {
    let Some(scope) = cluster.scope() else { return Ok(boards) };
    let mut named = BTreeSet::new();
    for board in &boards {
        add_named(board.content.document(), &mut named);
    }
    let covered = cluster.covered(scope, named).await?;
    let shown = |board: &Arc<Definition>| {
        let document = without_others(board.content.document(), &covered);
        let has_tiles = matches!(document.get("tiles"), Some(Value::Array(it)) if !it.is_empty());
        let content = Content::read(Kind::Board, document).ok().filter(|_| has_tiles)?;
        Some(Arc::new(Definition { content, ..Definition::clone(board) }))
    };
    Ok(boards.iter().filter_map(shown).collect())
}

fn device_of(part: &Object) -> Option<DeviceId> {
    part.get("device")?.as_text()?.parse().ok()
}

fn add_named(part: &Object, named: &mut BTreeSet<DeviceId>) {
    named.extend(device_of(part));
    for value in part.values() {
        let Value::Array(items) = value else { continue };
        for item in items {
            if let Value::Object(inner) = item {
                add_named(inner, named);
            }
        }
    }
}

fn without_others(part: &Object, covered: &BTreeMap<DeviceId, GenerationId>) -> Object {
    let kept = |item: &Value| {
        let Value::Object(inner) = item else { return Some(item.clone()) };
        let is_own = device_of(inner).is_none_or(|device| covered.contains_key(&device));
        is_own.then(|| Value::Object(without_others(inner, covered)))
    };
    let member = |(key, value): (&String, &Value)| {
        let Value::Array(items) = value else { return (key.clone(), value.clone()) };
        (key.clone(), Value::Array(items.iter().filter_map(kept).collect()))
    };
    part.iter().map(member).collect()
}
