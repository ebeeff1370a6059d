//! Fuzzes the query language. Any text is parsed or refused, an error points into its text, and a condition can be evaluated.

#![no_main]

use drover_core::document::Value;
use drover_core::ids::LogTime;
use drover_core::query::routing::{self, Message};
use drover_core::query::signal::Cached;
use drover_core::query::{Datum, Path, Query, Wrong, watching};

libfuzzer_sys::fuzz_target!(|text: &str| {
    accepted(text, Path::parse(text));
    accepted(text, Query::parse(text));
    if let Some(route) = accepted(text, routing::Condition::parse(text)) {
        route.holds(&message(Value::Integer(1)));
    }
    if let Some(rule) = accepted(text, watching::Condition::parse(text)) {
        watch(&rule);
    }
});

fn accepted<T>(text: &str, parsed: Result<T, Wrong>) -> Option<T> {
    let places = 1..=text.chars().count() + 1;
    parsed.inspect_err(|wrong| assert!(places.contains(&wrong.at), "{wrong}")).ok()
}

fn watch(rule: &watching::Condition) {
    let mut memory: Vec<_> = rule.begin(LogTime::default()).collect();
    for (at, value) in [
        (0, Value::Integer(0)),
        (0, Value::Integer(i64::MAX)),
        (60_000, Value::Text("grün".to_owned())),
        (1 << 42, Value::Integer(i64::MIN)),
        (1, Value::Null),
    ] {
        let (at, message) = (LogTime::new(at), message(value));
        let message = Cached::new(&message);
        rule.update(&mut memory, Some(&message), at);
        rule.holds(&memory, Some(&message), at);
        rule.due(&memory, at);
    }
}

fn message(x: Value) -> Message<'static> {
    Message {
        properties: [("x".to_owned(), "grün".to_owned())].into(),
        system: &|_| Datum::Undefined,
        body: Some(Value::Object([("x".to_owned(), x)].into())),
        twin: None,
    }
}
