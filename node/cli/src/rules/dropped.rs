//! Finds the settings that `drover rules put` drops when it replaces a rule.

use serde_json::Value;

use super::DEFAULT_SEVERITY;

/// These say where the rule is on, and a put carries them over.
const ROLLOUT: [&str; 3] = ["enabled", "canary", "stable"];
/// Several options fill each of these, so a put can drop a part of one.
const COMPOSED: [&str; 3] = ["group", "onClear", "schedule"];

/// Each setting of the `old` document that the `new` one lacks, with its value as JSON.
pub(super) fn settings(old: &Value, new: &Value) -> Vec<String> {
    let mut dropped = Vec::new();
    for (key, was) in members(old).filter(|(key, _)| !ROLLOUT.contains(key)) {
        let now = &new[key];
        if now.is_null() || (key == "alarm" && now == DEFAULT_SEVERITY && now != was) {
            dropped.push(format!("{key}: {was}"));
        } else if COMPOSED.contains(&key) {
            let parts = members(was).filter(|(part, _)| now[*part].is_null());
            dropped.extend(parts.map(|(part, value)| format!("{key}.{part}: {value}")));
        }
    }
    dropped
}

/// The members of an object, without null and empty texts.
fn members(object: &Value) -> impl Iterator<Item = (&str, &Value)> {
    let all = object.as_object().into_iter().flatten();
    all.filter(|(_, value)| !value.is_null() && value.as_str() != Some(""))
        .map(|(key, value)| (key.as_str(), value))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_put_with_only_a_condition_drops_severity_devices_and_text() {
        let old = json!({ "alarm": "high", "devices": "tags.van", "text": "Warm", "when": "t>8" });
        let new = json!({ "alarm": "medium", "when": "t>9" });
        let expected = [r#"alarm: "high""#, r#"devices: "tags.van""#, r#"text: "Warm""#];
        assert_eq!(settings(&old, &new), expected);
    }

    #[test]
    fn a_part_of_a_schedule_can_be_dropped() {
        let old = json!({ "schedule": { "days": ["mon"], "zone": "Europe/Berlin" } });
        let new = json!({ "schedule": { "days": ["tue"] } });
        assert_eq!(settings(&old, &new), [r#"schedule.zone: "Europe/Berlin""#]);
    }

    #[test]
    fn changed_settings_and_the_end_of_a_canary_are_not_reported() {
        let old = json!({ "alarm": "low", "advice": "", "canary": 100, "desired": { "a": 1 } });
        let new = json!({ "alarm": "high", "desired": { "b": 1 } });
        assert_eq!(settings(&old, &new), Vec::<String>::new());
    }
}
