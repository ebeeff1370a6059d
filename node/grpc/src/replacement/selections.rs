//! The places where definitions select devices, so that a replacement can name those that the new device will miss.

use drover_core::definitions::{DeviceType, Kind, Rule, Scope};
use drover_core::document::{Object, Value};
use drover_core::query::routing::{Message, Part, System};
use drover_core::query::{Datum, Expression, Target};

use super::Party;

/// The kinds that have selections, besides those that a replacement rewrites.
pub(super) const UNCHANGED_KINDS: [Kind; 5] =
    [Kind::Configuration, Kind::Route, Kind::Statement, Kind::User, Kind::Policy];

/// Each selection of a document, with whether it has the device. Its name goes before that of the definition.
pub(super) fn of(kind: Kind, document: &Object, party: &Party) -> Vec<(String, bool)> {
    if kind == Kind::Rule {
        return vec![(
            String::new(),
            Rule::parse(document).is_ok_and(|it| party.is_watched_by(&it)),
        )];
    }
    let holds = |condition: &str| {
        Target::parse(condition).is_ok_and(|it| it.query().takes(&party.row()) == Ok(true))
    };
    let whole = [
        text(document, "devices").map(holds),
        text(document, Scope::KEY).map(|it| Scope::parse(it).is_ok_and(|it| party.is_in(&it))),
        text(document, DeviceType::TAG).map(|it| it == DeviceType::named_in(&party.twin.tags)),
        text(document, "condition").map(|it| may_route(it, party)),
        text(document, "sql").map(|it| is_mentioned(it, party.device.id.as_str())),
    ];
    let mut all: Vec<_> = whole.into_iter().flatten().map(|has| (String::new(), has)).collect();
    if let Some(Value::Array(widgets)) = document.get("widgets") {
        for (number, widget) in (1_usize..).zip(widgets) {
            let Value::Object(widget) = widget else { continue };
            let title = text(widget, "label").or_else(|| text(widget, "show")).unwrap_or_default();
            let name = format!("widget {number} ({title}) of the ");
            all.extend(text(widget, "devices").map(|it| (name, holds(it))));
        }
    }
    if let Some(Value::Object(inputs)) = document.get("inputs") {
        for (name, input) in inputs {
            let Value::Object(input) = input else { continue };
            all.extend(text(input, "where").map(|it| (format!("input {name} of the "), holds(it))));
        }
    }
    all
}

fn text<'a>(part: &'a Object, key: &str) -> Option<&'a str> {
    part.get(key)?.as_text()
}

/// Whether the condition of a route can hold for some message of the device.
fn may_route(condition: &str, party: &Party) -> bool {
    let row = party.row();
    let system = |name: System| {
        let id = (name == System::DeviceId).then(|| party.device.id.as_str());
        id.map_or(Datum::Undefined, |id| Datum::Text(id.into()))
    };
    let message =
        Message { properties: [].into(), system: &system, body: None, twin: Some(row.scope()) };
    Expression::<Part>::condition(condition).is_ok_and(|it| it.truth(&message) != Ok(Some(false)))
}

/// Whether a quoted text of a statement is the id, or a pattern of `LIKE` that may match it. The node does not parse SQL.
fn is_mentioned(sql: &str, id: &str) -> bool {
    let mut quoted = sql.split('\'').skip(1).step_by(2);
    quoted.any(|it| it == id || it.contains('%') && it.split('%').all(|part| id.contains(part)))
}
