//! Chooses the hub of a device: by a hash of its registration id, or by asking a webhook (Azure: allocation policies).

use std::sync::Arc;

use drover_base::azure_json;
use drover_cluster::admission::{Holder, PoolPermit};
use drover_cluster::{Cluster, Error};
use drover_core::definitions::{
    Allocation, AllocationWebhook, Definition, Kind, LINKED_HUBS_MAX, LinkedHub,
};
use drover_core::json::{footprint, parse_object};
use drover_core::provisioning::RegistrationId;
use reqwest::{Method, RequestBuilder};
use serde::Deserialize;
use serde_json::Value;
use serde_json::value::RawValue;
use sha2::{Digest as _, Sha256};

use super::credential::json_text;
use super::hub::Sections;
use super::outbound::{Outbound, Unanswered};
use super::problem::{ALLOCATION_FAILED, BUSY, Problem};

/// This hub and the linked ones.
pub(crate) struct Hubs<'a> {
    host_names: &'a [String],
    linked: Vec<Arc<Definition>>,
}

/// A hub that a device can be assigned to.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct Hub<'a> {
    pub(super) name: &'a str,
    weight: u32,
    /// `None`: it is this hub.
    pub(super) link: Option<&'a LinkedHub>,
}

/// The chosen hub, and what a webhook has added.
pub(super) struct Choice<'a> {
    pub(super) hub: Hub<'a>,
    /// Replaces the initial twin of the enrollment.
    pub(super) twin: Option<Sections>,
    /// For the twin and its copies.
    pub(super) memory: Option<PoolPermit>,
    /// JSON for the device, or empty.
    pub(super) payload: String,
}

impl<'a> From<Hub<'a>> for Choice<'a> {
    fn from(hub: Hub<'a>) -> Self {
        Self { hub, twin: None, memory: None, payload: String::new() }
    }
}

impl<'a> Hubs<'a> {
    pub(crate) fn of(cluster: &Cluster, host_names: &'a [String]) -> Result<Self, Error> {
        let linked = cluster.definitions(Kind::LinkedHub, None, LINKED_HUBS_MAX as u32)?;
        Ok(Self { host_names, linked })
    }

    /// A name with a port is another hub on the same machine.
    pub(crate) fn is_own(&self, name: &str) -> bool {
        self.host_names.iter().any(|own| own.eq_ignore_ascii_case(name))
    }

    pub(super) fn own(&self) -> Hub<'_> {
        let weight =
            self.definitions().find(|hub| self.is_own(hub.name)).map_or(1, |hub| hub.weight);
        Hub { name: self.host_names.first().map_or("", String::as_str), weight, link: None }
    }

    pub(super) fn others(&self) -> impl Iterator<Item = Hub<'_>> {
        self.definitions().filter(|hub| !self.is_own(hub.name))
    }

    fn definitions(&self) -> impl Iterator<Item = Hub<'_>> {
        self.linked.iter().filter_map(|definition| {
            let link = definition.linked_hub()?;
            Some(Hub { name: &definition.name, weight: link.weight, link: Some(link) })
        })
    }

    pub(super) fn find(&self, name: &str) -> Option<Hub<'_>> {
        if self.is_own(name) {
            return Some(self.own());
        }
        self.others().find(|hub| hub.name.eq_ignore_ascii_case(name))
    }

    /// The hubs among which an enrollment chooses: at least one. Fails if it names an unknown one.
    pub(crate) fn candidates(&self, allocation: &Allocation) -> Result<Vec<Hub<'_>>, Problem> {
        if allocation.hubs.is_empty() {
            let is_wanted = |link: &LinkedHub| link.is_default || allocation.webhook.is_some();
            let others = self.others().filter(|hub| hub.link.is_some_and(is_wanted));
            return Ok([self.own()].into_iter().chain(others).collect());
        }
        let own = self.own().name;
        let unknown = |name| {
            failed(format!(
                "{name} is neither this hub ({own}) nor linked: run drover linked-hubs put"
            ))
        };
        allocation.hubs.iter().map(|name| self.find(name).ok_or_else(|| unknown(name))).collect()
    }

    /// Sends `question` to the webhook, with the candidates as `linkedHubs`. It must choose one of them.
    pub(super) async fn ask(
        &self,
        cluster: &Cluster,
        outbound: &Outbound,
        webhook: &AllocationWebhook,
        candidates: &[Hub<'_>],
        mut question: Value,
    ) -> Result<Choice<'_>, Problem> {
        let names: Vec<_> = candidates.iter().map(|hub| hub.name).collect();
        question["linkedHubs"] = names.clone().into();
        // Only the text waits for the webhook, because the parsed payload can take 2 MB.
        let text = question.to_string();
        drop(question);
        let Reply { iot_hub_host_name: name, initial_twin, payload } =
            call(outbound, webhook, text).await?;
        let hub = self.find(&name).filter(|hub| names.contains(&hub.name)).ok_or_else(|| {
            failed(format!(
                "the webhook chose \"{name:.260}\": it must choose one of {}",
                names.join(", ")
            ))
        })?;
        // A webhook may echo the device's payload. One credential can register many ids, so all have one share.
        let bytes = initial_twin.as_ref().map_or(0, |twin| footprint(twin.get().as_bytes()));
        let memory = cluster.lease_json(|| Holder::Hub, 2 * bytes).await?;
        let twin = initial_twin.map(|twin| parse_object(twin.get().as_bytes())).transpose();
        let twin =
            twin.map_err(|invalid| failed(format!("the webhook's initialTwin: {invalid}")))?;
        Ok(Choice { hub, twin: twin.map(Sections::of), memory, payload })
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Reply {
    iot_hub_host_name: String,
    initial_twin: Option<Box<RawValue>>,
    #[serde(default, deserialize_with = "json_text")]
    payload: String,
}

pub async fn call(
    outbound: &Outbound,
    webhook: &AllocationWebhook,
    question: String,
) -> Result<Reply, Problem> {
    let AllocationWebhook { url, ca } = webhook;
    let with_body = |request: RequestBuilder| request.body(question);
    match outbound.call(Method::POST, url.expose(), ca.as_deref(), with_body).await {
        Ok((status, body)) if status.is_success() => azure_json::parse(&body).map_err(|error| {
            failed("the webhook must answer JSON with iotHubHostName".to_owned())
                .with_detail(&error.to_string())
        }),
        Ok((status, _)) => Err(failed(format!("the webhook answered {status}"))),
        Err(Unanswered::Busy) => Err(Problem::new(BUSY, "the webhook is busy: try again")),
        Err(Unanswered::Failed(reason)) => Err(failed(format!("the webhook: {reason}"))),
    }
}

/// Weighted rendezvous hashing (Schindelhauer and Schomaker, 2005): a new hub takes its share from all others, and no device moves
/// between the others. A change of this function moves devices.
pub(super) fn hashed<'a>(id: &RegistrationId, candidates: &[Hub<'a>]) -> Hub<'a> {
    let score = |hub: &Hub<'_>| {
        let digest = Sha256::digest(format!("{}/{id}", hub.name).to_ascii_lowercase());
        let drawn = u32::from_be_bytes([digest[0], digest[1], digest[2], digest[3]]);
        let uniform = (f64::from(drawn) + 0.5) / (f64::from(u32::MAX) + 1.0);
        f64::from(hub.weight) / -uniform.ln()
    };
    let best = candidates.iter().max_by(|one, other| score(one).total_cmp(&score(other)));
    *best.expect("an enrollment has at least one candidate")
}

fn failed(message: String) -> Problem {
    Problem::new(ALLOCATION_FAILED, message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_hub_takes_its_share_and_no_other_device_moves() {
        let hubs =
            [("a", 1), ("b", 1), ("c", 2)].map(|(name, weight)| Hub { name, weight, link: None });
        let mut moved = 0;
        for number in 0..2000 {
            let id = format!("pump-{number}").parse().expect("a registration id");
            let (before, after) = (hashed(&id, &hubs[..2]), hashed(&id, &hubs));
            assert!(after == before || after.name == "c");
            moved += u32::from(after != before);
        }
        assert!((900..1100).contains(&moved), "{moved}");
    }

    #[test]
    fn the_payload_of_a_webhook_waits_as_text() {
        for (given, kept) in [(r#"{"A": [1]}"#, r#"{"A":[1]}"#), ("null", "")] {
            let body = format!(r#"{{"iotHubHostName":"a","payload":{given}}}"#);
            let reply: Reply = azure_json::parse(body.as_bytes()).expect("a reply");
            assert_eq!(reply.payload, kept);
        }
    }
}
