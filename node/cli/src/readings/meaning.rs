//! What the type of a device says about its readings: their labels, units and decimals, and which are counters.

use std::collections::BTreeMap;
use std::sync::Arc;

use drover_core::definitions::{Content, DeviceType, Kind, ReadingType, Spec};
use drover_core::json::{parse_object, parse_value};
use drover_core::readings::ranges::Ranges;
use drover_proto::admin::{
    GetDefinitionRequest, GetTwinRequest, ListDefinitionsRequest, QueryDevicesRequest,
};
use serde_json::Value;

use crate::client::Client;
use crate::plot;

#[derive(Debug, Clone, Default)]
pub(super) struct Meaning {
    pub(super) label: String,
    pub(super) unit: String,
    decimals: Option<u32>,
    states: BTreeMap<String, String>,
    /// Those of the whole type.
    ranges: Option<Arc<Ranges>>,
    pub(super) counter: bool,
}

/// By the names of the readings. Empty if the device has no type or the type cannot be read: readings are useful without it.
pub(super) async fn of(client: &Client, device: &str, module: &str) -> BTreeMap<String, Meaning> {
    let read = async {
        let request = GetTwinRequest { device_id: device.to_owned(), module_id: module.to_owned() };
        let tags: Value =
            drover_core::json::from_str(&client.call(request).await.ok()?.tags).ok()?;
        let found = match tags[DeviceType::TAG].as_str().filter(|name| !name.is_empty()) {
            Some(name) => {
                let (kind, name) = (Kind::DeviceType.name().to_owned(), name.to_owned());
                let client = client.without_secrets();
                device_type(&client.call(GetDefinitionRequest { kind, name }).await.ok()?.document)?
            }
            None => announced(client, device, module).await?,
        };
        let meaning = |it: &ReadingType| Meaning::of(it, found.ranges.clone());
        Some(found.readings.iter().map(|(name, it)| (name.clone(), meaning(it))).collect())
    };
    read.await.unwrap_or_default()
}

/// The type with the model id that a device has announced.
async fn announced(client: &Client, device: &str, module: &str) -> Option<DeviceType> {
    let [device, module] = [device, module].map(|id| id.replace('\'', "''"));
    let query = if module.is_empty() {
        format!("SELECT modelId FROM devices WHERE deviceId = '{device}'")
    } else {
        format!(
            "SELECT modelId FROM devices.modules WHERE deviceId = '{device}' AND moduleId = '{module}'"
        )
    };
    let request = QueryDevicesRequest { query, ..QueryDevicesRequest::default() };
    let rows = client.call(request).await.ok()?.rows;
    let row: Value = drover_core::json::from_str(rows.first()?).ok()?;
    let id = row["modelId"].as_str().filter(|id| !id.is_empty())?;
    let (client, mut page_token) = (client.without_secrets(), String::new());
    loop {
        let kind = Kind::DeviceType.name().to_owned();
        let page =
            client.call(ListDefinitionsRequest { kind, page_size: 0, page_token }).await.ok()?;
        let mut types = page.definitions.iter().filter_map(|it| device_type(&it.document));
        let found = types.find(|it| it.model.ids.iter().any(|own| own == id));
        if found.is_some() || page.next_page_token.is_empty() {
            return found;
        }
        page_token = page.next_page_token;
    }
}

fn device_type(document: &str) -> Option<DeviceType> {
    let content = Content::read(Kind::DeviceType, parse_object(document.as_bytes()).ok()?).ok()?;
    if let Spec::DeviceType(found) = content.spec() { Some(DeviceType::clone(found)) } else { None }
}

impl Meaning {
    fn of(reading: &ReadingType, ranges: Option<Arc<Ranges>>) -> Self {
        let ReadingType { label, unit, decimals, states, is_counter, .. } = reading.clone();
        Self {
            label: label.unwrap_or_default(),
            unit: unit.unwrap_or_default(),
            decimals,
            states,
            ranges,
            counter: is_counter,
        }
    }

    /// Says which limit of the type a JSON value exceeds.
    pub(super) fn excess(&self, name: &str, json: &str) -> Option<String> {
        let excess = self.ranges.as_ref()?.excess(name, &parse_value(json.as_bytes()).ok()?)?;
        Some(format!("{} is {excess}", json.trim_matches('"')))
    }

    pub(super) fn number(&self, number: f64) -> String {
        let fixed = |decimals| format!("{number:.0$}", decimals as usize);
        self.decimals.map_or_else(|| plot::number(number), fixed)
    }

    /// A JSON value. It keeps the digits that the device sent, unless the type gives decimals.
    pub(super) fn value(&self, json: &str) -> String {
        let state = |value: &str| self.states.get(value).cloned();
        let named = state(json.trim_matches('"')).or_else(|| state(&number_in(json)?.to_string()));
        if let Some(name) = named {
            return name;
        }
        let number = number_in(json).filter(|_| self.decimals.is_some());
        number.map_or_else(|| json.to_owned(), |number| self.number(number))
    }
}

/// A text that is a number counts as that number.
fn number_in(json: &str) -> Option<f64> {
    drover_core::json::from_str(json.trim_matches('"')).ok()
}
