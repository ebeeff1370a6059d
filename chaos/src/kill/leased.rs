//! A device whose tag keeps changing. A route adds that tag to each change of the twin, so the two must agree however far behind it is.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use anyhow::ensure;
use drover_proto::admin::UpdateTwinRequest;
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::routed;
use crate::nodes::Nodes;
use crate::nodes::backend::Backend;
use crate::peers::until_ok;
use crate::promises::Violation;
use crate::receiver::Receiver;

/// The name of the route.
const NAME: &str = "guest-lessee";
/// The hub keeps 256 values of a tag, which is longer than any fault lasts.
const CHANGE_EVERY: Duration = Duration::from_secs(2);
/// The receiver refuses one in this many requests.
const REFUSED_OF: u64 = 3;
const CALL_TIMEOUT: Duration = Duration::from_secs(10);
const PATIENCE: Duration = Duration::from_mins(2);

/// Dropping this ends the client.
pub(super) struct Leased {
    receiver: Receiver,
    acknowledged: Arc<Mutex<BTreeSet<u64>>>,
    client: JoinSet<()>,
}

impl Leased {
    pub(super) async fn start(nodes: &Nodes) -> anyhow::Result<Self> {
        let (receiver, fleet) =
            (routed::receiver(nodes, REFUSED_OF).await?, nodes.fleet("guest-leased-{n}"));
        nodes.admin().create_devices(&fleet, 0..1).await?;
        let route = json!({
            "source": "twin-changes", "url": receiver.url(NAME), "start": "beginning",
            "condition": "IS_DEFINED(tags.lessee)", "enrich": { "lessee": "tags.lessee" },
        });
        nodes.admin().define("route", NAME, &route.to_string()).await?;
        let (acknowledged, mut client) = (Arc::default(), JoinSet::new());
        client.spawn(change_tag(nodes.admin().backends(), fleet.id(0), Arc::clone(&acknowledged)));
        Ok(Self { receiver, acknowledged, client })
    }

    /// Call this after the faults, and before the streams are read.
    pub(super) async fn finish(mut self) -> anyhow::Result<Vec<Violation>> {
        self.client.shutdown().await;
        let events = || self.receiver.taken().into_iter().map(|it| it.event);
        until_ok("each change of the lessee is routed", PATIENCE, async || {
            let arrived: BTreeSet<u64> = events().filter_map(|it| written(&it)).collect();
            let acknowledged = self.acknowledged.lock().clone();
            let missing: Vec<_> = acknowledged.difference(&arrived).collect();
            ensure!(!acknowledged.is_empty(), "no change was acknowledged");
            ensure!(missing.is_empty(), "{missing:?} have not arrived");
            Ok(())
        })
        .await?;
        Ok(events().filter_map(|it| check(&it)).collect())
    }
}

async fn change_tag(
    backends: Vec<Backend>,
    device: String,
    acknowledged: Arc<Mutex<BTreeSet<u64>>>,
) {
    for (lessee, backend) in (1..u64::MAX).zip(backends.iter().cycle()) {
        let (device_id, tags) = (device.clone(), json!({ "lessee": lessee }).to_string());
        let request = UpdateTwinRequest { device_id, tags, ..UpdateTwinRequest::default() };
        let mut client = backend.twins.clone();
        if let Ok(Ok(_)) = timeout(CALL_TIMEOUT, client.patch_twin(request)).await {
            acknowledged.lock().insert(lessee);
        }
        sleep(CHANGE_EVERY).await;
    }
}

fn written(event: &Value) -> Option<u64> {
    event["data"]["body"]["tags"]["lessee"].as_u64()
}

fn check(event: &Value) -> Option<Violation> {
    let (written, added) = (written(event)?, &event["data"]["properties"]["lessee"]);
    let seen = format!("the change to {written} was enriched with {added}");
    let is_right = added.as_str().and_then(|text| text.parse().ok()) == Some(written);
    (!is_right).then(|| Violation::new("P9 the tags of that time", NAME, seen))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_with_a_later_tag_is_a_violation() {
        let event = |added: &str| json!({ "data": { "body": { "tags": { "lessee": 4 } }, "properties": { "lessee": added } } });
        assert_eq!(["4", "5"].map(|added| check(&event(added)).is_some()), [false, true]);
    }
}
