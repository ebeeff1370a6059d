//! Zigbee2MQTT. Its topics have friendly names. Children are named by their IEEE addresses, so that a rename keeps the history.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use drover_core::device::Channel;
use drover_core::ids::{DeviceId, LogTime};

use super::dialect::{Change, Dialect, Heard, Order, Outgoing, Part};
use super::values::{self, Json, Members};

/// The bit of `access` that says that a property can be set.
const SETTABLE: u64 = 2;

pub(super) struct Zigbee2mqtt {
    /// Its base topic.
    bridge: DeviceId,
    /// By friendly name. All of them come from one message, which limits their size.
    nodes: BTreeMap<String, Node>,
    /// Friendly names by address.
    names: BTreeMap<String, String>,
}

struct Node {
    address: String,
    settable: BTreeSet<String>,
    /// By property.
    units: BTreeMap<String, String>,
    is_offline: bool,
}

impl Node {
    fn new(address: &str, exposes: &Json, is_offline: bool) -> Self {
        let (mut settable, mut units) = (BTreeSet::new(), BTreeMap::new());
        for (property, exposed) in properties(exposes) {
            if exposed["access"].as_u64().is_some_and(|bits| bits & SETTABLE != 0) {
                settable.insert(property.to_owned());
            }
            if let Some(unit) = exposed["unit"].as_str() {
                units.insert(property.to_owned(), unit.to_owned());
            }
        }
        Self { address: address.to_owned(), settable, units, is_offline }
    }
}

impl Zigbee2mqtt {
    pub(super) fn new(bridge: &DeviceId) -> Self {
        Self { bridge: bridge.clone(), nodes: BTreeMap::new(), names: BTreeMap::new() }
    }

    /// Replaces the list of devices. Those that have left the network go offline.
    fn list(&mut self, payload: &[u8]) -> Result<Vec<Part>, String> {
        let listed: Vec<Json> =
            serde_json::from_slice(payload).map_err(|_| "the list of devices is no JSON array")?;
        let former = std::mem::take(&mut self.nodes).into_values();
        let mut former: BTreeMap<_, _> = former.map(|it| (it.address, it.is_offline)).collect();
        self.names.clear();
        let mut parts = Vec::new();
        for device in listed.iter().filter(|device| device["type"] != "Coordinator") {
            let texts = ["ieee_address", "friendly_name"].map(|key| device[key].as_str());
            let [Some(address), Some(name)] = texts else { continue };
            let (definition, is_offline) = (&device["definition"], former.remove(address));
            let is_offline = is_offline.unwrap_or(false);
            let node = Node::new(address, &definition["exposes"], is_offline);
            self.nodes.insert(name.to_owned(), node);
            self.names.insert(address.to_owned(), name.to_owned());
            let [vendor, model] = ["vendor", "model"].map(|key| definition[key].clone());
            let about = [("friendlyName", name.into()), ("vendor", vendor), ("model", model)];
            let profile = definition["model"].as_str().map(str::to_owned);
            let reported = Some(values::given(about));
            parts.push(Part { profile, reported, is_offline, ..Part::of(address) });
        }
        parts.extend(former.keys().map(|address| Part { is_offline: true, ..Part::of(address) }));
        Ok(parts)
    }

    fn set_topic(&self, child: Option<&str>) -> Option<String> {
        Some(format!("{}/{}/set", self.bridge, self.names.get(child?)?))
    }
}

impl Dialect for Zigbee2mqtt {
    fn hear(&mut self, topic: &str, payload: &Bytes, _: LogTime) -> Result<Option<Heard>, String> {
        let path = topic.split_once('/').filter(|(base, _)| *base == self.bridge.as_str());
        // An empty payload deletes a retained message.
        let Some((_, path)) = path.filter(|_| !payload.is_empty()) else { return Ok(None) };
        if path == "bridge/devices" {
            return Ok(Some(Heard::of(self.list(payload)?)));
        }
        if let Some(node) = self.nodes.get_mut(path) {
            let mut state = values::parse(payload)?;
            let settable = state.iter().filter(|(key, _)| node.settable.contains(*key));
            let reported: Members = settable.map(|(key, it)| (key.clone(), it.clone())).collect();
            // As for SenML, a unit is a reading beside its value.
            for (property, unit) in &node.units {
                if state.get(property).is_some_and(Json::is_number) {
                    state.entry(format!("{property}_unit")).or_insert_with(|| unit.as_str().into());
                }
            }
            let (readings, reported) = (Some(state.into()), Some(reported));
            node.is_offline = false;
            return Ok(Some(Heard::of([Part { readings, reported, ..Part::of(&node.address) }])));
        }
        let node = path.strip_suffix("/availability").and_then(|name| self.nodes.get_mut(name));
        let Some(node) = node else { return Ok(None) };
        node.is_offline = values::parse(payload)?.get("state").is_some_and(|it| it == "offline");
        Ok(Some(Heard::of([Part { is_offline: node.is_offline, ..Part::of(&node.address) }])))
    }

    fn topics(&self, child: Option<&str>, channel: Channel) -> Vec<String> {
        self.set_topic(child).filter(|_| channel != Channel::Methods).into_iter().collect()
    }

    fn command(&self, order: &Order<'_>) -> Result<Outgoing, String> {
        let topic = self.set_topic(order.child).ok_or("Zigbee2MQTT does not list this device")?;
        Ok(Outgoing::json(topic, &order.members()?.into()))
    }

    fn desired(&mut self, change: &Change<'_>) -> Vec<Outgoing> {
        let mut wanted = change.changed.clone();
        wanted.retain(|_, value| !value.is_null());
        let topic = self.set_topic(change.child).filter(|_| !wanted.is_empty());
        topic.map(|topic| Outgoing::json(topic, &wanted.into())).into_iter().collect()
    }

    fn catches_up(&self) -> bool {
        true
    }

    /// The bridge does not repeat its list when it connects again.
    fn retained_topic(&self) -> Option<String> {
        Some(format!("{}/bridge/devices", self.bridge))
    }
}

/// Each property with its description. A light or a switch has no property of its own, only features.
fn properties(exposes: &Json) -> Vec<(&str, &Json)> {
    let mut found = Vec::new();
    for exposed in exposes.as_array().into_iter().flatten() {
        match exposed["property"].as_str() {
            Some(property) => found.push((property, exposed)),
            None => found.extend(properties(&exposed["features"])),
        }
    }
    found
}
