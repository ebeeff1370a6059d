//! The dashboards of the factory and the drawing of its site, for the console.

use serde_json::{Value, json};

/// Each with its kind, its name and its document, as `drover definitions put` takes them.
pub fn dashboards() -> [(&'static str, &'static str, Value); 5] {
    [
        ("drawing", "factory", json!({ "svg": include_str!("factory.svg") })),
        ("dashboard", "night-shift", night_shift()),
        ("dashboard", "control-room", control_room()),
        ("dashboard", "cold-chain", cold_chain()),
        ("dashboard", "pump", pump()),
    ]
}

fn night_shift() -> Value {
    let figure = |device, reading, label| json!({ "show": "figure", "device": device, "reading": reading, "label": label });
    let widgets = [
        figure("cold-room-1", "temperature", "Dairy"),
        figure("cold-room-3", "temperature", "Fish"),
        figure("cold-room-3", "door", "Fish room door"),
        figure("labeller-1", "bottles", "Bottles"),
        json!({ "device": "cold-room-3", "reading": "temperature", "min": 0, "max": 10, "label": "Fish, where the compressor stops" }),
        json!({ "show": "gauge", "device": "cold-room-4", "reading": "temperature", "min": 0, "max": 10, "label": "Meat" }),
        json!({ "show": "gauge", "device": "tank-17", "reading": "level", "min": 0, "max": 100, "bar": true, "label": "Syrup" }),
        json!({ "device": "meter-1", "reading": "power", "compare": "7d", "label": "Power of the cold store" }),
        json!({ "device": "pump-31", "reading": "flow", "label": "Flow to the filler" }),
    ];
    json!({ "title": "Keep the goods below 7 °C, and the filler running.", "widgets": widgets })
}

/// Five rows, which fill a wall screen.
fn control_room() -> Value {
    let points = [
        ("tank-11", "level", "Water", 9.5, 22.0),
        ("tank-13", "level", "Brine", 21.5, 22.0),
        ("tank-15", "level", "Juice", 33.5, 22.0),
        ("tank-17", "level", "Syrup", 45.5, 22.0),
        ("pump-31", "flow", "Pump 31", 56.8, 30.0),
        ("labeller-1", "bottles", "Labeller", 87.5, 17.0),
        ("boiler-1", "steam", "Boiler 1", 14.0, 76.0),
        ("cold-room-1", "temperature", "Dairy", 35.0, 74.0),
        ("cold-room-2", "temperature", "Fruit", 47.5, 74.0),
        ("cold-room-3", "temperature", "Fish", 60.0, 74.0),
        ("cold-room-4", "temperature", "Meat", 72.5, 74.0),
        ("truck-8", "temperature", "Truck 8", 88.0, 74.0),
    ];
    let points = points.map(|(device, reading, label, x, y)| json!({ "device": device, "reading": reading, "label": label, "x": x, "y": y }));
    let widgets = [
        json!({ "show": "drawing", "drawing": "factory", "points": points, "label": "Site" }),
        json!({ "show": "alarms", "width": 4 }),
        json!({ "show": "fleet", "devices": "tags.area = 'Cold store'", "reading": "temperature", "label": "Cold rooms", "width": 4 }),
        json!({ "show": "switch", "device": "pump-31", "property": "running", "label": "Filler pump 31" }),
        flow_setpoint(Some("pump-31"), "Flow of pump 31"),
        temperature_setpoint("cold-room-1", "Setpoint, dairy"),
        json!({ "show": "figure", "device": "meter-2", "reading": "power", "label": "Power of the filling line" }),
    ];
    json!({ "title": "From the tanks to the dock.", "widgets": widgets })
}

fn cold_chain() -> Value {
    let line = |device| json!({ "device": device, "reading": "temperature" });
    let (trucks, cooled) = (
        "tags.deviceType = 'truck-unit'",
        "tags.deviceType IN ['truck-unit', 'cold-room-controller']",
    );
    let widgets = [
        json!({ "show": "map", "devices": trucks, "latitude": "trip.latitude", "longitude": "trip.longitude", "tracks": true, "label": "Trucks" }),
        json!({ "show": "table", "devices": cooled, "readings": ["temperature", "compressor", "door"], "height": 3 }),
        json!({ "device": "truck-7", "reading": "temperature", "lines": [line("truck-8"), line("truck-9")], "width": 9 }),
        temperature_setpoint("truck-7", "Setpoint, truck 7"),
        temperature_setpoint("truck-8", "Setpoint, truck 8"),
    ];
    json!({ "title": "The goods stay cold, from the store to the shop.", "widgets": widgets })
}

/// One dashboard for all pumps.
fn pump() -> Value {
    let widgets = [
        json!({ "show": "switch", "property": "running", "label": "Motor" }),
        flow_setpoint(None, "Flow setpoint"),
        json!({ "show": "figure", "reading": "flow", "label": "Flow" }),
        json!({ "show": "figure", "reading": "vibration", "label": "Bearing vibration" }),
        json!({ "reading": "flow", "lines": [{ "reading": "pressure" }, { "reading": "vibration" }], "height": 4 }),
        json!({ "show": "table", "readings": ["flow", "pressure"], "label": "All pumps" }),
        json!({ "show": "fleet", "reading": "flow", "label": "Flow of all pumps" }),
    ];
    json!({ "title": "One pump, compared with the others.", "deviceType": "p-200-pump", "widgets": widgets })
}

fn flow_setpoint(device: Option<&str>, label: &str) -> Value {
    let mut widget = json!({ "show": "setpoint", "property": "setpoint", "unit": "m³/h", "min": 10, "max": 60, "label": label });
    if let Some(device) = device {
        widget["device"] = json!(device);
    }
    widget
}

fn temperature_setpoint(device: &str, label: &str) -> Value {
    json!({ "show": "setpoint", "device": device, "property": "setpoint", "unit": "°C", "min": 0, "max": 10, "step": 0.5, "label": label })
}

#[cfg(test)]
mod tests {
    use drover_core::definitions::{Content, Kind};
    use drover_core::json::parse_object;

    use super::*;

    #[test]
    fn each_dashboard_can_be_defined() {
        for (kind, name, document) in dashboards() {
            let document = parse_object(document.to_string().as_bytes()).expect(name);
            Content::read(Kind::from_name(kind).expect(kind), document).expect(name);
        }
    }
}
