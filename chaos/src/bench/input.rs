//! Twins and rules for the benchmarks. [`crate::load::Payload`] describes the messages.

use serde_json::{Value, json};

const DEVICES_PER_GATEWAY: usize = 100;

/// The tags and the desired properties of a device.
pub(super) fn twin(number: usize) -> (String, String) {
    let gateway = format!("gateway-{}", number / DEVICES_PER_GATEWAY);
    let tags = json!({
        "kind": "sensor",
        "site": format!("site-{}", number % 12),
        "gateway": gateway,
        "serial": format!("SN{:08}", number * 7_919),
        "limit": 26 + number % 5,
    });
    let desired = json!({
        "uplink": gateway,
        "firmware": format!("2.{}.{}", number % 3, number % 7),
        "intervalSeconds": 60,
        "limits": { "humidity": 90 + number % 5, "battery": 3.2 },
    });
    (tags.to_string(), desired.to_string())
}

/// Returns 100 distinct rules for the devices that match a condition: ten kinds, with ten sets of limits each.
pub(super) fn rules(devices: &str) -> impl Iterator<Item = Value> {
    (0..10).flat_map(|step| set(step, devices))
}

/// The same rules, with a set of limits for each site. So ten of them concern each sensor.
pub(super) fn rules_by_site() -> impl Iterator<Item = Value> {
    (0..10).flat_map(|step| {
        let sites = format!("tags.site = 'site-{step}' OR tags.site = 'site-{}'", step + 10);
        set(step, &format!("tags.kind = 'sensor' AND ({sites})"))
    })
}

/// One rule of each kind for all sensors. Only an overheating device reaches their limits.
pub(super) fn ten_rules() -> [Value; 10] {
    set(4, "tags.kind = 'sensor'")
}

fn set(step: usize, devices: &str) -> [Value; 10] {
    kinds(step).map(|mut rule| {
        rule["devices"] = devices.into();
        rule["alarm"] = "medium".into();
        rule
    })
}

/// A higher `step` has wider limits. An overheating device or a weak battery triggers the lower steps.
fn kinds(step: usize) -> [Value; 10] {
    let (hot, humid, length) = (26 + 2 * step, 90 + step, 1 + step);
    let weak = (340 - 5 * step) as f64 / 100.0;
    let reading = ["temperature", "humidity", "pressure", "battery"][step % 4];
    let when = |condition: String| json!({ "when": condition });
    [
        json!({
            "when": format!("temperature > {hot}"),
            "until": format!("temperature < {}", hot - 1),
            "command": { "fan": "on" },
        }),
        when(format!("humidity > {humid} AND temperature < 5 OR pressure < {}", 980 - step)),
        when(format!("temperature > $twin.tags.limit AND battery < {weak}")),
        when(format!("humidity > $twin.properties.desired.limits.humidity for '{length}m'")),
        when(format!("battery < {weak} for '{length}s'")),
        when(format!("avg(temperature, '{length}m') > {}", hot - 8)),
        when(format!("max(humidity, '{length}h') > {humid} OR min(battery, '{length}h') < {weak}")),
        when(format!("rate(pressure, '{length}m') > {}", 50 * length)),
        when(format!("missing({reading}, '{length}h') OR NOT changed({reading}, '{length}h')")),
        when(format!("unusual({reading}, {})", 2 + step)),
    ]
}
