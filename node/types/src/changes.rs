//! Checks a change of a type or a codec before it is proposed. The core cannot: it knows no templates and runs no codecs.

use drover_cluster::{Cluster, Error};
use drover_core::broker::topic::key_of;
use drover_core::definitions::{Change, Kind};
use drover_core::document::Violation;
use drover_core::ids::ShardId;
use drover_core::meta::MetaRefusal;

use crate::catalog::Catalog;
use crate::formats::Decoders;

/// A catalog with a change that is not stored.
#[derive(Debug)]
pub struct Draft {
    pub catalog: Catalog,
    pub failed_examples: Vec<Violation>,
}

/// Applies a change to a copy of the catalog, and runs the examples of the changed definition.
pub async fn draft(
    catalog: &Catalog,
    decoders: &Decoders,
    change: &Change,
) -> Result<Draft, Error> {
    change.validate()?;
    let (name, document) = (&change.name, change.document.as_ref());
    let catalog = if change.kind == Kind::Codec {
        catalog.with_codec(name, document)
    } else {
        catalog.with_type(name, document)
    };
    let catalog = catalog.map_err(|wrong| refusal(change, wrong))?;
    let failed_examples = match document {
        None => Vec::new(),
        Some(document) if change.kind == Kind::Codec => {
            decoders.failed_examples_of_codec(&catalog, name, document).await
        }
        Some(_) => decoders.failed_examples_of_type(&catalog, name).await,
    };
    Ok(Draft { catalog, failed_examples })
}

/// Refuses a change that is wrong, fails an example or breaks another type. Returns the catalog as it would be.
pub async fn check(
    catalog: &Catalog,
    decoders: &Decoders,
    change: &Change,
) -> Result<Catalog, Error> {
    let Draft { catalog, failed_examples } = draft(catalog, decoders, change).await?;
    failed_examples.into_iter().next().map_or(Ok(catalog), |wrong| Err(refusal(change, wrong)))
}

/// Refuses a change of a type that takes topics from devices, or moves topics that are in use to other shards.
pub async fn check_homes(
    cluster: &Cluster,
    before: &Catalog,
    after: &Catalog,
    change: &Change,
) -> Result<(), Error> {
    let Some(meta) = cluster.meta() else {
        return Ok(());
    };
    let mut losses = Vec::new();
    for root in after.homes.roots().filter(|root| !before.homes.is_reserved(root)) {
        if cluster.credentials(&key_of(root)).await?.is_some() {
            losses.push(format!("the device {root} can no longer use {root}/#"));
        }
    }
    for filter in before.homes.moved(&after.homes) {
        let home = before.key_of_filter(&filter).map(|key| ShardId::of(&key, meta.shard_count));
        let (mut retained, mut more) = (0, "");
        for shard in meta.shard_count.shards().filter(|it| home.is_none_or(|home| home == *it)) {
            let page = cluster.retained(shard, &filter, None).await?;
            retained += page.messages.len();
            more = if page.next.is_some() { " or more" } else { more };
        }
        if retained > 0 || before.homes.changes_owners(&after.homes, &filter) {
            losses.push(format!(
                "{filter} moves to other shards, without its {retained}{more} retained messages, and its subscribers miss what they have not received"
            ));
        }
    }
    if losses.is_empty() {
        return Ok(());
    }
    let problem =
        format!("{}: if you accept that, use drover types with --force", losses.join("; "));
    Err(refusal(change, Violation { path: String::new(), problem }))
}

fn refusal(change: &Change, Violation { path, problem }: Violation) -> Error {
    let path = if path.is_empty() { change.kind.name().to_owned() } else { path };
    MetaRefusal::InvalidDefinition { path, problem }.into()
}
