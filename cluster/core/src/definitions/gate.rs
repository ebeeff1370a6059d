//! The member `gate` of a campaign: the signals on which updated devices are compared with the others.
//!
//! ```json
//! {"reconnects": 2, "offline": true, "alarms": true, "readings": {"battery": "falls", "temperature": "higher"},
//!  "conditions": ["errors > 0", "$twin.properties.reported.crashes > 0"]}
//! ```

use super::{Members, violation};
use crate::document::{Object, Value, Violation};
use crate::documents::{members, text};
use crate::firmware::gate::{Direction, Gate, Signal};
use crate::query::Path;
use crate::query::rule_condition::Condition;

/// Readings and conditions together. Each reads messages of 2,000 devices in each pass.
const READ_SIGNALS_MAX: usize = 8;
/// The text of a signal stands in the campaign's state and log several times.
const TEXT_BYTES_MAX: usize = 200;
const OFF: &str = "off";

pub(super) fn read(document: &Object) -> Result<Gate, Violation> {
    let mut readings = members([("battery", text(Direction::Falls.name()))]);
    let mut members = Members::given(document);
    let reconnects = members.number("reconnects", 2, 0..=100)?;
    let switched = [
        (reconnects > 0).then_some(Signal::Reconnects(reconnects)),
        members.flag("offline", true)?.then_some(Signal::Offline),
        members.flag("alarms", true)?.then_some(Signal::Alarms),
    ];
    readings.extend(members.object("readings")?.cloned().unwrap_or_default());
    readings.retain(|_, direction| direction.as_text() != Some(OFF));
    let conditions = members.texts("conditions")?;
    members.end()?;
    if readings.len() + conditions.len() > READ_SIGNALS_MAX {
        let problem = format!("give at most {READ_SIGNALS_MAX} readings and conditions together");
        return Err(violation("readings", problem));
    }
    let readings = readings.iter().map(|(name, direction)| reading(name, direction));
    let conditions = conditions.iter().map(|text| condition(text));
    let signals = switched.into_iter().flatten().map(Ok).chain(readings).chain(conditions);
    Ok(Gate { signals: signals.collect::<Result<_, _>>()? })
}

fn reading(name: &str, direction: &Value) -> Result<Signal, Violation> {
    check_length("readings", name)?;
    let wrong = |problem: String| violation(name, problem).under("readings");
    let path = Path::parse(name).map_err(|it| wrong(it.to_string()))?.segments;
    if name.starts_with('$') {
        return Err(wrong("name a reading of the messages, such as battery".to_owned()));
    }
    let advice = || format!("use {} or {OFF}", Direction::ALL.map(Direction::name).join(", "));
    let direction = direction.as_text().and_then(Direction::from_name);
    let direction = direction.ok_or_else(|| wrong(advice()))?;
    Ok(Signal::Reading { name: name.to_owned(), path, direction })
}

fn condition(text: &str) -> Result<Signal, Violation> {
    check_length("conditions", text)?;
    let wrong = |problem: String| violation("conditions", format!("{text}: {problem}"));
    let condition = Condition::parse(text).map_err(|it| wrong(it.to_string()))?;
    if condition.states() > 0 {
        let advice = "use functions over time in a rule: the gate compares the alarms of all rules";
        return Err(wrong(advice.to_owned()));
    }
    if !condition.geofences().is_empty() {
        let advice = "use geofences in a rule: the gate compares the alarms of all rules";
        return Err(wrong(advice.to_owned()));
    }
    Ok(Signal::Condition(condition))
}

fn check_length(key: &str, text: &str) -> Result<(), Violation> {
    if text.trim().is_empty() || text.len() > TEXT_BYTES_MAX {
        return Err(violation(key, format!("use 1 to {TEXT_BYTES_MAX} bytes for each")));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::json::parse_object;

    fn names(document: &str) -> Result<String, String> {
        let gate = read(&parse_object(document.as_bytes()).expect("JSON"));
        let gate = gate.map_err(|wrong| format!("{}: {}", wrong.path, wrong.problem))?;
        Ok(gate.signals.iter().map(Signal::name).collect::<Vec<_>>().join(", "))
    }

    #[test]
    fn signals_are_added_to_the_defaults_and_each_can_be_turned_off() {
        assert_eq!(names("{}").as_deref(), Ok("reconnects, offline, alarms, battery"));
        let changed = r#"{"reconnects": 0, "offline": false, "conditions": ["errors > 0"],
            "readings": {"battery": "off", "motor.heat": "higher"}}"#;
        assert_eq!(names(changed).as_deref(), Ok("alarms, motor.heat, errors > 0"));
    }

    #[test]
    fn a_wrong_signal_is_refused_with_advice() {
        for (document, advice) in [
            (r#"{"readings": {"heat": "up"}}"#, "readings.heat: use higher, lower, rises, falls"),
            (r#"{"readings": {"a b": "lower"}}"#, "character 3"),
            (r#"{"conditions": ["errors >"]}"#, "conditions: errors >: character"),
            (r#"{"conditions": ["avg(heat, '5m') > 1"]}"#, "use functions over time in a rule"),
            (r#"{"conditions": ["a", "b", "c", "d", "e", "f", "g", "h"]}"#, "at most 8"),
        ] {
            let problem = names(document).expect_err(document);
            assert!(problem.contains(advice), "{problem}");
        }
    }

    #[test]
    fn a_gate_reads_up_to_8_signals_of_1_to_200_bytes() {
        let of = |bytes, count| {
            let conditions = vec![format!(r#""{:bytes$}""#, "x > 1"); count].join(",");
            names(&format!(r#"{{"conditions": [{conditions}]}}"#)).map(drop)
        };
        assert_eq!(of(200, 7), Ok(()));
        let advice = "conditions: use 1 to 200 bytes for each".to_owned();
        assert_eq!(of(201, 1), Err(advice.clone()));
        assert_eq!(names(r#"{"conditions": [" "]}"#), Err(advice));
    }
}
