//! Zigbee2MQTT. Its topics have friendly names. Children are named by their IEEE addresses, so that a rename keeps the history.
//!
//! The bridge repeats cached states when it or Home Assistant starts. So a state does not show that its device is online.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use drover_core::device::Channel;
use drover_core::ids::{DeviceId, LogTime};
use drover_core::readings::clock::{self, BEHIND_MS_MAX};

use super::dialect::{Change, Dialect, Heard, Order, Outgoing, Part};
use super::values::{self, Json, Members};

/// The bit of `access` that says that a property can be set.
const SETTABLE: u64 = 2;
/// The longest unit or address. Each state repeats them.
const REPEATED_BYTES_MAX: usize = 128;
/// The first state of a device that is back may precede its `online` by this long.
const EARLY_MS_MAX: u64 = 2_000;
/// The `last_seen` of a new state is at most this old, if the bridge's clock is right.
const NEW_MS_MAX: u64 = 60_000;
/// The memory of a withheld state, which may be kept as long as the connection lasts.
const WITHHELD_BYTES_MAX: usize = 256 * 1024;

pub(super) struct Zigbee2mqtt {
    /// Its base topic.
    bridge: DeviceId,
    /// By friendly name. All of them come from one message, which limits their size.
    nodes: BTreeMap<String, Node>,
    /// Friendly names by address.
    names: BTreeMap<String, String>,
    /// The last state of an offline device, and when it came.
    withheld: Option<(LogTime, Part)>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Availability {
    Online,
    Offline,
    /// From an earlier connection. A new state ends it, because an `online` may have been lost since.
    /// It has the `last_seen` of the state that the bridge has repeated.
    WasOffline(Option<LogTime>),
    /// The bridge does not check a disabled device, but still repeats its last state.
    Disabled,
}

struct Node {
    address: String,
    settable: BTreeSet<String>,
    /// By property.
    units: BTreeMap<String, String>,
    availability: Availability,
}

impl Node {
    fn new(address: &str, exposes: &Json, availability: Availability) -> Self {
        let (mut settable, mut units) = (BTreeSet::new(), BTreeMap::new());
        for (property, exposed) in properties(exposes) {
            if exposed["access"].as_u64().is_some_and(|bits| bits & SETTABLE != 0) {
                settable.insert(property.to_owned());
            }
            if let Some(unit) = exposed["unit"].as_str().filter(|it| it.len() <= REPEATED_BYTES_MAX)
            {
                units.insert(property.to_owned(), unit.to_owned());
            }
        }
        Self { address: address.to_owned(), settable, units, availability }
    }

    fn presence(&self) -> Part {
        Part { is_offline: self.availability != Availability::Online, ..Part::of(&self.address) }
    }

    /// Whether a state is the cached one of an offline device. A `last_seen` that moves shows new states, whatever the clock says.
    fn is_duplicate(&mut self, state: &Members, now: LogTime) -> bool {
        match (&mut self.availability, last_seen(state)) {
            (Availability::Offline | Availability::Disabled, _) => true,
            (Availability::WasOffline(repeated), Some(seen)) => {
                now.since_ms(seen) > NEW_MS_MAX && *repeated.get_or_insert(seen) == seen
            }
            (Availability::WasOffline(_), None) | (Availability::Online, _) => false,
        }
    }

    fn state(&self, mut state: Members, now: LogTime) -> Result<Part, String> {
        let settable = state.iter().filter(|(key, _)| self.settable.contains(*key));
        let reported: Members = settable.map(|(key, it)| (key.clone(), it.clone())).collect();
        // As for SenML, a unit is a reading beside its value.
        for (property, unit) in &self.units {
            if state.get(property).is_some_and(Json::is_number) {
                state.entry(format!("{property}_unit")).or_insert_with(|| unit.as_str().into());
            }
        }
        if let Some(time) = last_seen(&state) {
            // Such a sample would get the time of its arrival.
            if now.since_ms(time) > BEHIND_MS_MAX {
                return Err("last_seen is too old: check the device and the bridge's clock".into());
            }
            state.insert("ts".to_owned(), time.get().into());
        }
        let (readings, reported) = (Some(state.into()), Some(reported));
        Ok(Part { readings, reported, ..Part::of(&self.address) })
    }
}

impl Zigbee2mqtt {
    pub(super) fn new(bridge: &DeviceId) -> Self {
        Self {
            bridge: bridge.clone(),
            nodes: BTreeMap::new(),
            names: BTreeMap::new(),
            withheld: None,
        }
    }

    /// Replaces the list of devices. Those that have left the network go offline.
    fn list(&mut self, payload: &[u8]) -> Result<Vec<Part>, String> {
        let listed: Vec<Json> = drover_core::json::from_slice(payload)
            .map_err(|_| "the list of devices is no JSON array")?;
        let former = std::mem::take(&mut self.nodes).into_values();
        let mut former: BTreeMap<_, _> = former.map(|it| (it.address, it.availability)).collect();
        self.names.clear();
        let mut parts = Vec::new();
        for device in listed.iter().filter(|device| device["type"] != "Coordinator") {
            let texts = ["ieee_address", "friendly_name"].map(|key| device[key].as_str());
            let [Some(address), Some(name)] = texts else { continue };
            if address.len() > REPEATED_BYTES_MAX {
                continue;
            }
            let availability = match former.remove(address) {
                _ if device["disabled"] == true => Availability::Disabled,
                None | Some(Availability::Disabled) => Availability::Online,
                Some(known) => known,
            };
            let (definition, is_offline) =
                (&device["definition"], availability != Availability::Online);
            let node = Node::new(address, &definition["exposes"], availability);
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
    fn hear(
        &mut self,
        topic: &str,
        payload: &Bytes,
        now: LogTime,
    ) -> Result<Option<Heard>, String> {
        let path = topic.split_once('/').filter(|(base, _)| *base == self.bridge.as_str());
        // An empty payload deletes a retained message.
        let Some((_, path)) = path.filter(|_| !payload.is_empty()) else { return Ok(None) };
        if path == "bridge/devices" {
            return Ok(Some(Heard::of(self.list(payload)?)));
        }
        if let Some(node) = self.nodes.get_mut(path) {
            let members = values::parse(payload);
            let is_duplicate = node.is_duplicate(members.as_ref().unwrap_or(&Members::new()), now);
            let state = members.and_then(|members| node.state(members, now));
            if is_duplicate {
                let is_small = drover_core::json::footprint(payload) <= WITHHELD_BYTES_MAX;
                self.withheld = state.ok().filter(|_| is_small).map(|state| (now, state));
                return Ok(Some(Heard::of([node.presence()])));
            }
            let heard = Heard::of([state?]);
            node.availability = Availability::Online;
            return Ok(Some(heard));
        }
        let node = path.strip_suffix("/availability").and_then(|name| self.nodes.get_mut(name));
        let Some(node) = node else { return Ok(None) };
        let is_offline = says_offline(payload)?;
        node.availability = if is_offline { Availability::Offline } else { Availability::Online };
        let presence = node.presence();
        let early = self.withheld.take_if(|(_, state)| state.child == presence.child);
        let early = early.filter(|(came, _)| !is_offline && now.since_ms(*came) <= EARLY_MS_MAX);
        Ok(Some(Heard::of([early.map_or(presence, |(_, state)| state)])))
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

    fn recall_retained(&mut self, topic: &str, payload: &[u8]) -> Option<&str> {
        let name = topic.split_once('/')?.1.strip_suffix("/availability")?;
        let node = self.nodes.get_mut(name).filter(|_| says_offline(payload) == Ok(true))?;
        if node.availability != Availability::Disabled {
            node.availability = Availability::WasOffline(None);
        }
        Some(node.address.as_str())
    }
}

fn last_seen(state: &Members) -> Option<LogTime> {
    clock::time_of(&values::value(state.get("last_seen")?.clone()), None)
}

/// Version 1 sends a bare word by default.
fn says_offline(payload: &[u8]) -> Result<bool, String> {
    Ok(match payload {
        b"offline" => true,
        b"online" => false,
        _ => values::parse(payload)?.get("state").is_some_and(|it| it == "offline"),
    })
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
