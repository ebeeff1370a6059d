//! The factory's oil pumping station: a pump fills a tank, from which oil flows steadily. A rule stops and starts the pump.

use std::sync::Arc;

use serde_json::{Value, json};
use tokio::sync::watch;
use tokio::time::Instant;

use super::dosing_pump;
use super::signals::{rounded, sawtooth};

/// In m³/h.
pub(super) const USUAL_SETPOINT: f64 = 300.0;
const OUTFLOW: f64 = 150.0;
/// The level rises by this many per cent in a second for each m³/h. So the pump stops about every five minutes.
const RISE: f64 = 0.001;
const FIRST_LEVEL: f64 = 80.0;
/// The levels at which the rule starts and stops the pump.
const LEVELS: [f64; 2] = [70.0, 90.0];
/// The pump counts as running above half of its usual flow. Two weeks end with the range, because a new hub shows only minutes.
const RUN_HOURS: &str = "WITH spans AS (
  SELECT time, value, coalesce(lead(time) OVER (ORDER BY time), $2) - time AS lasts FROM readings
  WHERE device = 'oil-pump' AND name = 'flow'
    AND time < $2 AND time >= date_trunc('day', $2::timestamptz) - interval '13 days'
)
SELECT date_trunc('day', time) AS day,
  sum(CASE WHEN value > 150 THEN least(extract(epoch FROM lasts), 3600) ELSE 0 END) / 3600 AS hours
FROM spans GROUP BY 1 ORDER BY 1";

/// What a device measures at the station.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    Tank,
    Pump,
    Transmitter,
    Inflow,
    Outflow,
}

/// The oil that the station's devices share.
#[derive(Debug, Clone)]
pub(super) struct Oil(Arc<watch::Sender<Filling>>);

/// The level at a time, and the inflow since then.
#[derive(Debug, Clone, Copy)]
struct Filling {
    since: Instant,
    level: f64,
    inflow: f64,
}

impl Filling {
    fn level_now(self) -> f64 {
        let change = (self.inflow - OUTFLOW) * RISE * self.since.elapsed().as_secs_f64();
        (self.level + change).clamp(0.0, 100.0)
    }
}

impl Oil {
    pub(super) fn new() -> Self {
        let filling = Filling { since: Instant::now(), level: FIRST_LEVEL, inflow: USUAL_SETPOINT };
        Self(Arc::new(watch::Sender::new(filling)))
    }

    pub(super) fn pump(&self, inflow: f64) {
        self.0.send_modify(|filling| {
            *filling = Filling { since: Instant::now(), level: filling.level_now(), inflow };
        });
    }

    pub(super) fn measure(&self, role: Role) -> Value {
        let filling = *self.0.borrow();
        role.reading(filling.level_now(), filling.inflow)
    }
}

impl Role {
    /// Its reading this long before the demo began, when the rule stopped and started the pump as it does later.
    pub(super) fn before(self, seconds: f64) -> Value {
        let rates = [(USUAL_SETPOINT - OUTFLOW) * RISE, OUTFLOW * RISE];
        let filling_s = (FIRST_LEVEL - LEVELS[0]) / rates[0];
        let (level, is_pumping) = sawtooth(filling_s - seconds, LEVELS, rates);
        self.reading(level, if is_pumping { USUAL_SETPOINT } else { 0.0 })
    }

    fn reading(self, level: f64, inflow: f64) -> Value {
        let (name, value) = match self {
            Self::Tank => ("level", level),
            Self::Pump => ("flow", inflow),
            Self::Transmitter => ("ma", 4.0 + level / 50.0 + inflow / 45.0),
            Self::Inflow => ("rate", inflow),
            Self::Outflow => ("rate", if level > 0.0 { OUTFLOW } else { inflow }),
        };
        json!({ name: rounded(value) })
    }

    /// Adds its formula or its model to the document of its device type.
    pub(super) fn describe(self, document: &mut Value) {
        match self {
            Self::Pump => {
                document["commands"] =
                    json!({ "self-test": { "label": "Self-test", "method": true } });
            }
            Self::Transmitter => {
                let formula = "IF(ma >= 3.8, (ma - 4) / 16 * 10, undefined)";
                document["readings"]["pressure"] = computed(formula, "bar");
                document["main"] = json!("pressure");
            }
            Self::Tank | Self::Inflow | Self::Outflow => {}
        }
    }
}

fn computed(formula: &str, unit: &str) -> Value {
    json!({ "formula": formula, "unit": unit, "decimals": 1 })
}

/// Each with its kind, its name and its document. Each comes after those that it names.
pub fn station() -> Vec<(&'static str, &'static str, Value)> {
    let depot = json!({ "type": "Point", "coordinates": [-122.335, 47.575], "radius": 4_000 });
    let away = json!({
        "devices": "tags.deviceType = 'tanker'",
        "when": "NOT INSIDE('oil-depot', trip.latitude, trip.longitude)",
        "alarm": "low",
        "text": "the tanker has left the depot",
        "enabled": true,
    });
    let full = json!({
        "devices": "deviceId = 'oil-tank'",
        "when": "level > 90",
        "until": "level < 70",
        "alarm": "low",
        "text": "the oil tank is full",
        "advice": "The pump was stopped. It starts again below 70 %.",
        "to": "oil-pump",
        "desired": { "running": false },
        "onClear": { "desired": { "running": true } },
        "atMost": "60/h",
        "enabled": true,
    });
    let dosing = json!({
        "devices": "deviceId = 'oil-tank'",
        "when": "level > 90",
        "until": "level < 70",
        "alarm": "none",
        "to": dosing_pump::DEVICE,
        "desired": { "running": false },
        "onClear": { "desired": { "running": true } },
        "atMost": "60/h",
        "enabled": true,
    });
    let others = [
        ("device-type", "dosing-pump", dosing_pump::type_document()),
        ("rule", "oil-dosing", dosing),
        ("geofence", "oil-depot", depot),
        ("rule", "tanker-away", away),
        ("rule", "oil-tank-full", full),
        ("statement", "run-hours", json!({ "title": "Run hours of the pump", "sql": RUN_HOURS })),
        ("dashboard", "pumping-station", dashboard()),
    ];
    tree().into_iter().chain(others).collect()
}

/// Each asset has a type of the same name.
fn tree() -> Vec<(&'static str, &'static str, Value)> {
    let meters = "tags.area = 'Pumping station' AND tags.deviceType = 'power-meter'";
    let machines = ["oil-pump-set", "oil-storage"];
    let assets = [
        (
            ["oil-pump-set", "Pump set"],
            ["pressure", "transmitter.pressure", "bar"],
            json!({ "pump": "oil-pump", "transmitter": "oil-pressure" }),
        ),
        (["oil-storage", "Storage"], ["level", "tank.level", "%"], json!({ "tank": "oil-tank" })),
        (
            ["oil-line", "Oil line"],
            ["balance", "inflow.rate - outflow.rate", "m³/h"],
            json!({ "inflow": "oil-inflow", "outflow": "oil-outflow", "machines": machines }),
        ),
        (
            ["oil-station", "Pumping station"],
            ["power", "SUM(meters.power)", "kW"],
            json!({ "meters": { "where": meters }, "lines": ["oil-line"] }),
        ),
    ];
    let mut definitions = Vec::new();
    for ([name, label], [reading, formula, unit], inputs) in assets {
        let readings = json!({ reading: computed(formula, unit) });
        let kind = json!({ "every": "10s", "staleAfter": "1m", "readings": readings });
        let asset = json!({ "type": name, "label": label, "inputs": inputs, "since": "6h" });
        definitions.extend([("device-type", name, kind), ("asset", name, asset)]);
    }
    definitions
}

fn dashboard() -> Value {
    let meters = "tags.deviceType = 'power-meter'";
    let widgets = [
        json!({ "show": "switch", "device": "oil-pump", "property": "running", "label": "Pump" }),
        json!({ "show": "setpoint", "device": "oil-pump", "property": "setpoint", "unit": "m³/h", "min": 10, "max": 600, "label": "Flow" }),
        json!({ "show": "figure", "device": "oil-pump-set", "reading": "pressure", "label": "Pressure" }),
        json!({ "show": "figure", "device": "oil-station", "reading": "power", "label": "Power" }),
        json!({ "show": "switch", "device": dosing_pump::DEVICE, "property": "running", "label": "Dosing pump, over Modbus", "width": 4 }),
        json!({ "show": "setpoint", "device": dosing_pump::DEVICE, "property": "speed", "label": "Dosing speed", "width": 4 }),
        json!({ "show": "figure", "device": dosing_pump::DEVICE, "reading": "flow", "label": "Dosing flow", "width": 4 }),
        json!({ "device": "oil-tank", "reading": "level", "label": "Level" }),
        json!({ "device": "oil-line", "reading": "balance", "label": "Inflow minus outflow" }),
        json!({ "show": "consumption", "devices": meters, "reading": "total", "per": "day", "by": "tags.area", "height": 3 }),
        json!({ "show": "map", "devices": "tags.deviceType = 'tanker'", "latitude": "trip.latitude", "longitude": "trip.longitude", "label": "Tanker" }),
        json!({ "show": "sql", "statement": "run-hours", "draw": "bars", "width": 12 }),
    ];
    json!({ "title": "The tank stops and starts the pump.", "widgets": widgets })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use drover_core::definitions::{Content, Kind};
    use drover_core::json::parse_object;

    use super::super::factory::{DEVICES, Machine};
    use super::*;

    #[test]
    fn each_definition_and_each_type_can_be_read() {
        let types = DEVICES.iter().map(|part| ("device-type", part.id, part.type_document()));
        for (kind, name, document) in station().into_iter().chain(types) {
            let document = parse_object(document.to_string().as_bytes()).expect(name);
            Content::read(Kind::from_name(kind).expect(kind), document).expect(name);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_level_follows_the_switch_and_the_setpoint_of_the_pump() {
        let part = DEVICES.iter().find(|part| part.id == "oil-pump").expect("it is there");
        let mut pump = Machine::new(part, 0);
        for (desired, level) in [
            (json!({ "setpoint": 250 }), 90.0),
            (json!({ "running": false }), 75.0),
            (json!({ "running": true, "setpoint": -5_000 }), 85.0),
        ] {
            pump.set(&desired);
            tokio::time::advance(Duration::from_secs(100)).await;
            assert_eq!(pump.oil.measure(Role::Tank), json!({ "level": level }), "{desired}");
        }
    }
}
