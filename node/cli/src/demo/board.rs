//! The boards of the factory and the drawing of its site, for the console.

use serde_json::{Value, json};

/// Each with its kind, its name and its document, as `drover definitions put` takes them.
pub fn boards() -> [(&'static str, &'static str, Value); 5] {
    [
        ("drawing", "factory", json!({ "svg": include_str!("factory.svg") })),
        ("board", "night-shift", night_shift()),
        ("board", "control-room", control_room()),
        ("board", "cold-chain", cold_chain()),
        ("board", "pump", pump()),
    ]
}

fn night_shift() -> Value {
    let tile = |show, width, device, reading, label| json!({ "show": show, "width": width, "device": device, "reading": reading, "label": label });
    let tiles = [
        tile("figure", 3, "cold-room-1", "temperature", "Dairy"),
        tile("figure", 3, "cold-room-4", "temperature", "Meat"),
        tile("figure", 3, "truck-7", "temperature", "Truck 7"),
        tile("figure", 3, "labeller-1", "bottles", "Bottles"),
        tile("chart", 8, "cold-room-3", "temperature", "Fish, where the compressor stops"),
        tile("chart", 4, "meter-1", "power", "Power of the cold store"),
        tile("chart", 4, "tank-17", "level", "Syrup"),
        tile("chart", 4, "pump-31", "flow", "Flow to the filler"),
        tile("chart", 4, "boiler-1", "steam", "Steam"),
    ];
    json!({ "title": "Keep the goods below 7 °C, and the filler running.", "tiles": tiles })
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
    let tiles = [
        json!({ "show": "drawing", "drawing": "factory", "points": points, "label": "Site" }),
        json!({ "show": "alarms", "width": 4 }),
        json!({ "show": "fleet", "devices": "tags.area = 'Cold store'", "reading": "temperature", "label": "Cold rooms", "width": 4 }),
        json!({ "show": "switch", "device": "pump-31", "property": "running", "label": "Filler pump 31" }),
        flow_setpoint(Some("pump-31"), "Flow of pump 31"),
        temperature_setpoint("cold-room-1", "Setpoint, dairy"),
        json!({ "show": "figure", "device": "meter-2", "reading": "power", "label": "Power of the filling line" }),
    ];
    json!({ "title": "From the tanks to the dock.", "tiles": tiles })
}

fn cold_chain() -> Value {
    let line = |device| json!({ "device": device, "reading": "temperature" });
    let (trucks, cooled) = (
        "tags.deviceType = 'truck-unit'",
        "tags.deviceType IN ['truck-unit', 'cold-room-controller']",
    );
    let tiles = [
        json!({ "show": "map", "devices": trucks, "latitude": "trip.latitude", "longitude": "trip.longitude", "tracks": true, "label": "Trucks" }),
        json!({ "show": "table", "devices": cooled, "readings": ["temperature", "compressor"], "height": 3 }),
        json!({ "device": "truck-7", "reading": "temperature", "lines": [line("truck-8"), line("truck-9")], "width": 9 }),
        temperature_setpoint("truck-7", "Setpoint, truck 7"),
        temperature_setpoint("truck-8", "Setpoint, truck 8"),
    ];
    json!({ "title": "The goods stay cold, from the store to the shop.", "tiles": tiles })
}

/// One board for all pumps.
fn pump() -> Value {
    let tiles = [
        json!({ "show": "switch", "property": "running", "label": "Motor" }),
        flow_setpoint(None, "Flow setpoint"),
        json!({ "show": "figure", "reading": "flow", "label": "Flow" }),
        json!({ "show": "figure", "reading": "vibration", "label": "Bearing vibration" }),
        json!({ "reading": "flow", "lines": [{ "reading": "pressure" }, { "reading": "vibration" }], "height": 4 }),
        json!({ "show": "table", "readings": ["flow", "pressure"], "label": "All pumps" }),
        json!({ "show": "fleet", "reading": "flow", "label": "Flow of all pumps" }),
    ];
    json!({ "title": "One pump, compared with the others.", "deviceType": "p-200-pump", "tiles": tiles })
}

fn flow_setpoint(device: Option<&str>, label: &str) -> Value {
    let mut tile = json!({ "show": "setpoint", "property": "setpoint", "unit": "m³/h", "min": 10, "max": 60, "label": label });
    if let Some(device) = device {
        tile["device"] = json!(device);
    }
    tile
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
    fn each_board_can_be_defined() {
        for (kind, name, document) in boards() {
            let document = parse_object(document.to_string().as_bytes()).expect(name);
            Content::read(Kind::from_name(kind).expect(kind), document).expect(name);
        }
    }
}
