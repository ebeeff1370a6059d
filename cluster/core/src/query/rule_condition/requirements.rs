//! Finds what a device lacks so that a condition can never be true for it: a reading, a tag, or a number in a tag.
//!
//! In doubt, it finds nothing. One side of an `OR` is enough, and `missing` or `IS_DEFINED` require no value.

use std::cell::RefCell;
use std::collections::BTreeMap;

use super::Condition;
use super::inputs::{shown, written};
use crate::document::{Object, Value};
use crate::query::expression::{Call, Comparison};
use crate::query::signal::{Key, Signal};
use crate::query::window::{Function, Window};
use crate::query::{Datum, Expression};
use crate::readings::Reading;

/// The twin properties that are checked. Each is a column of a query.
const PROPERTIES_MAX: usize = 16;

/// The names that a condition may require of a device.
#[derive(Debug)]
pub struct Requirements {
    condition: Condition,
    /// The place of each is the number of its column.
    properties: Vec<(Signal, Need)>,
    readings: BTreeMap<Key, String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Need {
    Value,
    Number,
}

/// A search for a name that keeps an expression from being true.
struct Search<'a> {
    windows: &'a [Window<Signal>],
    is_text: &'a dyn Fn(&Signal) -> bool,
    fails: &'a dyn Fn(&Signal, Need) -> bool,
}

impl Requirements {
    /// `reads_samples`: its plain names are readings, and not parts of an event.
    pub fn new(condition: &Condition, reads_samples: bool) -> Self {
        let needs = RefCell::new(BTreeMap::new());
        let note = |signal: &Signal, need: Need| {
            let mut needs = needs.borrow_mut();
            let known = needs.entry(signal.key).or_insert(need);
            *known = need.max(*known);
            false
        };
        let search =
            Search { windows: &condition.parsed.windows, is_text: &|_| false, fails: &note };
        search.never_true(&condition.parsed.expression);
        let (mut properties, mut readings) = (Vec::new(), BTreeMap::new());
        for signal in condition.tested() {
            let Some(need) = needs.borrow().get(&signal.key).copied() else { continue };
            if signal.is_of_twin() && properties.len() < PROPERTIES_MAX {
                properties.push((signal.clone(), need));
            } else if reads_samples {
                readings.extend(signal.reading().map(|name| (signal.key, name)));
            }
        }
        Self { condition: condition.clone(), properties, readings }
    }

    pub fn has_readings(&self) -> bool {
        !self.readings.is_empty()
    }

    /// The columns of a query whose rows [`Self::obstacle`] takes.
    pub fn columns(&self) -> Vec<String> {
        let properties = self.properties.iter().enumerate();
        properties.map(|(place, (signal, _))| format!("{} AS v{place}", written(signal))).collect()
    }

    /// The condition of a query that finds each device whose twin may be an obstacle. `None`: no twin can be one.
    pub fn suspects(&self) -> Option<String> {
        let test = |(signal, need): &(Signal, Need)| match need {
            Need::Value => format!("NOT IS_DEFINED({})", written(signal)),
            Need::Number => format!("NOT IS_NUMBER({})", written(signal)),
        };
        let tests: Vec<_> = self.properties.iter().map(test).collect();
        (!tests.is_empty()).then(|| tests.join(" OR "))
    }

    /// Why the condition cannot be true for a device, such as `has no tags.limit`. Without `latest`, all readings count as numbers.
    pub fn obstacle(&self, row: &Object, latest: Option<&[Reading]>) -> Option<String> {
        let value = |signal: &Signal| self.value(signal, row, latest);
        let is_text = |signal: &Signal| value(signal).is_some_and(|it| it.as_text().is_some());
        let fails = |signal: &Signal, need: Need| {
            // The next value of a reading may be a number again.
            let needs_number = need == Need::Number && signal.is_of_twin();
            value(signal).is_some_and(|it| {
                it == Datum::Undefined || needs_number && it.as_number().is_none()
            })
        };
        let parsed = &self.condition.parsed;
        let search = Search { windows: &parsed.windows, is_text: &is_text, fails: &fails };
        let signal = search.never_true(&parsed.expression)?;
        let (name, found) = (written(signal), value(signal)?);
        Some(if found != Datum::Undefined {
            format!("has {} in {name}, which is not a number", shown(&found))
        } else if signal.is_of_twin() {
            format!("has no {name}")
        } else {
            format!("has no reading {name}")
        })
    }

    /// `None`: it is not known.
    fn value<'v>(
        &self,
        signal: &Signal,
        row: &'v Object,
        latest: Option<&'v [Reading]>,
    ) -> Option<Datum<'v>> {
        if let Some(place) = self.properties.iter().position(|(it, _)| it.key == signal.key) {
            let value = row.get(format!("v{place}").as_str());
            return Some(value.map_or(Datum::Undefined, |it| Datum::from(it).with_numeral()));
        }
        let name = self.readings.get(&signal.key)?;
        // A rule may also name the object or array that has readings.
        let found = latest?.iter().find(|reading| {
            let rest = reading.name.strip_prefix(name.as_str());
            rest.is_some_and(|rest| rest.is_empty() || rest.starts_with(['.', '[']))
        });
        Some(found.map_or(Datum::Undefined, |reading| Datum::from(&reading.value)))
    }
}

impl<'a> Search<'a> {
    fn never_true(&self, expression: &'a Expression<Signal>) -> Option<&'a Signal> {
        match expression {
            Expression::All(parts) => parts.iter().find_map(|part| self.never_true(part)),
            Expression::Any(parts) => {
                let found: Vec<_> = parts.iter().filter_map(|part| self.never_true(part)).collect();
                found.first().copied().filter(|_| found.len() == parts.len())
            }
            Expression::Compare(sides) => {
                let (left, comparison, right) = &**sides;
                let is_order = !matches!(comparison, Comparison::Equal | Comparison::NotEqual);
                let need = |other: &Expression<Signal>| {
                    if is_order && !self.may_be_text(other) { Need::Number } else { Need::Value }
                };
                self.undefined(left, need(right)).or_else(|| self.undefined(right, need(left)))
            }
            Expression::In { value, .. } => self.undefined(value, Need::Value),
            Expression::Window(place) if self.windows[*place].function == Function::For => {
                self.never_true(&self.windows[*place].argument)
            }
            Expression::Undefined
            | Expression::Literal(_)
            | Expression::Name(_)
            | Expression::Array(_)
            | Expression::Call(_)
            | Expression::Not(_)
            | Expression::Negative(_)
            | Expression::Arithmetic(..)
            | Expression::Window(_) => self.undefined(expression, Need::Value),
        }
    }

    /// A name that leaves the expression without the value that is needed.
    fn undefined(&self, expression: &'a Expression<Signal>, need: Need) -> Option<&'a Signal> {
        match expression {
            Expression::Name(signal) => (self.fails)(signal, need).then_some(signal),
            Expression::Not(inner) => self.undefined(inner, Need::Value),
            Expression::Negative(inner) => self.undefined(inner, Need::Number),
            Expression::Arithmetic(first, rest) => {
                let mut operands = [&**first].into_iter().chain(rest.iter().map(|(_, it)| it));
                operands.find_map(|operand| self.undefined(operand, Need::Number))
            }
            Expression::Call(call) => self.undefined(decisive_argument(call)?, Need::Value),
            Expression::Window(place) => {
                let Window { function, argument, .. } = &self.windows[*place];
                let need = if function.takes_numbers() { Need::Number } else { Need::Value };
                let needs_values = function.takes_numbers() || *function == Function::Changed;
                needs_values.then(|| self.undefined(argument, need)).flatten()
            }
            // A comparison with a missing tag is false, so its negation is true.
            Expression::Compare(_)
            | Expression::In { .. }
            | Expression::All(_)
            | Expression::Any(_)
            | Expression::Undefined
            | Expression::Literal(_)
            | Expression::Array(_) => None,
        }
    }

    fn may_be_text(&self, expression: &Expression<Signal>) -> bool {
        let gives_number = |call: &Call<Signal>| {
            result_for(call, &Datum::Number(1.0)).is_none_or(|it| it.as_number().is_some())
        };
        matches!(expression, Expression::Literal(Value::Text(_)))
            || matches!(expression, Expression::Call(call) if !gives_number(call))
            || matches!(expression, Expression::Name(signal) if (self.is_text)(signal))
    }
}

/// The only argument that is no literal, if the function is undefined without it.
fn decisive_argument(call: &Call<Signal>) -> Option<&Expression<Signal>> {
    let mut variables = call.arguments.iter().filter(|it| !matches!(it, Expression::Literal(_)));
    let only = variables.next().filter(|_| variables.next().is_none())?;
    (result_for(call, &Datum::Undefined)? == Datum::Undefined).then_some(only)
}

/// The result of a function if all its arguments have one value. `None`: it needs a geofence.
fn result_for(call: &Call<Signal>, value: &Datum<'static>) -> Option<Datum<'static>> {
    let given = vec![value.clone(); call.arguments.len()];
    (!call.function.takes_geofence()).then(|| (call.function.call)(&given))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::device::Device;
    use crate::ids::{Etag, GenerationId, LogTime, Offset};
    use crate::json::parse_object;
    use crate::query::Query;
    use crate::query::fleet::Row;
    use crate::testing::spec;
    use crate::twin::Twin;

    /// The obstacle of a device with these tags, which has sent `t`, `door.open` and the text `fw`.
    fn obstacle(when: &str, tags: &str) -> Option<String> {
        let required = Requirements::new(&Condition::parse(when).expect(when), true);
        let columns = [vec!["deviceId".to_owned()], required.columns()].concat().join(", ");
        let suspects = required.suspects().unwrap_or_else(|| "false".to_owned());
        let query = Query::parse(&format!("SELECT {columns} FROM devices WHERE {suspects}"));
        let query = query.expect("a legal query");
        let (at, tags) = (LogTime::new(0), parse_object(tags.as_bytes()).expect(tags));
        let id = "van".parse().expect("a legal id");
        let device = Device::new(id, GenerationId::new(1), &spec(), 0, at);
        let twin = Twin::new(Etag::new(1), &tags, &Object::new(), at);
        let row = Row { device: &device, twin: &twin.expect("a legal twin") };
        let latest = [
            ("t", Value::Integer(5)),
            ("door.open", Value::Bool(true)),
            ("fw", Value::Text("1.2.0".to_owned())),
        ];
        let latest = latest.map(|(name, value)| Reading {
            at,
            offset: Offset::default(),
            name: name.to_owned(),
            value,
            clock: None,
        });
        let projected = parse_object(query.project(&row).as_bytes()).expect("a row");
        if required.obstacle(&projected, None).is_some() {
            assert_eq!(query.condition.holds(&row), Ok(true), "{when}: it must be a suspect");
        }
        required.obstacle(&projected, Some(&latest))
    }

    #[test]
    fn a_missing_or_mistyped_value_is_an_obstacle() {
        let comma = "has '3,5' in tags.limit, which is not a number";
        for (when, tags, expected) in [
            ("t > tags.limit", "{}", "has no tags.limit"),
            ("t > tags.limt for '5m'", r#"{"limit":3}"#, "has no tags.limt"),
            ("t > tags.limit", r#"{"limit":"3,5"}"#, comma),
            ("ABS(t) > tags.limit", r#"{"limit":"3,5"}"#, comma),
            ("ABS(t - tags.limit) > 2", r#"{"limit":"3,5"}"#, comma),
            ("t > tags.high OR t < tags.low", "{}", "has no tags.high"),
            ("t > 1 AND tags.[[a b]] IN ['x']", "{}", "has no tags.[[a b]]"),
            ("t > $twin.properties.desired.max", "{}", "has no properties.desired.max"),
            ("avg(p, '5m') > tags.limit", r#"{"limit":3}"#, "has no reading p"),
            ("NOT changed(doo, '1h')", "{}", "has no reading doo"),
        ] {
            assert_eq!(obstacle(when, tags).as_deref(), Some(expected), "{when}");
        }
    }

    #[test]
    fn a_condition_that_can_be_true_has_no_obstacle() {
        for (when, tags) in [
            ("t > tags.limit", r#"{"limit":"3.5"}"#),
            ("t > tags.high OR t < tags.low", r#"{"low":1}"#),
            ("p > 1 OR door.open", "{}"),
            ("NOT (t > tags.limit)", "{}"),
            ("t > 8 AND NOT IS_DEFINED(tags.manual)", "{}"),
            ("missing(p, '5m') AND count(p, '1h') < 3", "{}"),
            ("fw < tags.least AND tags.kind = 'van'", r#"{"least":"1.3.0","kind":"van"}"#),
            ("fw > 1 AND $properties.level = 'high'", "{}"),
        ] {
            assert_eq!(obstacle(when, tags), None, "{when}");
        }
    }
}
