//! Common topics that name no device, such as those of discovery, belong to the client that retains a message on them (P5).
//!
//! A read precedes the proposal, and the topic's home checks its result again. So of two simultaneous claims, the first to arrive wins.

use std::collections::{BTreeMap, BTreeSet};

use drover_cluster::wire::publication::Publication;
use drover_cluster::{Cluster, Error};
use drover_core::ids::DeviceId;

use super::hub::patiently;
use crate::catalog::{Catalog, Class};
use crate::device_type::Type;

/// By claimable topic, the account whose message the device may replace. `None`: the topic belongs to another client.
pub(super) type Claims = BTreeMap<String, Option<String>>;

/// Only claimable topics cost a read.
pub(super) async fn look_up(
    cluster: &Cluster,
    catalog: &Catalog,
    (device, kind): (&DeviceId, &Type),
    publications: &[Publication],
) -> Result<Claims, Error> {
    let mut wanted = BTreeMap::<DeviceId, BTreeSet<String>>::new();
    for Publication { topic, .. } in publications {
        if kind.is_claimable(device, topic)
            && let Class::Common(key) = catalog.classify(topic)
        {
            wanted.entry(key).or_default().insert(topic.clone());
        }
    }
    let mut claimed = Claims::new();
    for (key, topics) in wanted {
        let topics = Vec::from_iter(topics);
        let read = || cluster.replaceable_accounts(device, &key, topics.clone());
        claimed.extend(Box::pin(patiently(read)).await?);
    }
    Ok(claimed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_topics_that_are_neither_named_nor_fixed_can_be_claimed() {
        let (catalog, device) = (Catalog::built_in(), "d".parse::<DeviceId>().unwrap());
        for (name, topic, expected) in [
            ("tasmota", "tasmota/discovery/A4CF12/sensors", true),
            ("tasmota", "tele/d/STATE", false),
            ("zigbee2mqtt", "homeassistant/light/0x1/light/config", true),
            ("esphome", "homeassistant/light/d/light/config", false),
            ("shelly", "shellies/announce", false),
        ] {
            assert_eq!(
                catalog.get(name).unwrap().is_claimable(&device, topic),
                expected,
                "{topic}"
            );
        }
    }
}
