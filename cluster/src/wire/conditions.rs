//! Shows items of a stream to conditions: those of routes, of rules and of a campaign's gate.

use drover_core::document::Value;
use drover_core::message::StoredMessage;
use drover_core::query::fleet::{AnyCase, Attribute, Row};
use drover_core::query::routing::{Message, System};
use drover_core::query::{Datum, Scope};
use drover_core::readings::clock::BEHIND_MS_MAX;
use drover_core::readings::error_texts;
use drover_core::rules::Item;

use super::json::parse_value;
use super::message::{Content, Property};
use super::{notifications, publication, times};

pub(crate) fn utf8_body(content: &Content) -> Option<Value> {
    parse_value(content.json()?).ok()
}

/// How a rule reads the body of an item.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Body {
    Unread,
    Samples,
}

/// Shows an item as rules see it. `None`: this build cannot read it, or all its samples are too old for rules.
///
/// Rules read only UTF-8, so that they agree with back-tests, whose columns are made from such bodies.
pub(crate) fn with_item<T>(
    stored: &StoredMessage,
    body: Body,
    twin: Option<&dyn Scope<Attribute>>,
    look: impl FnOnce(Item<'_, '_>) -> T,
) -> Option<T> {
    let content = notifications::content(stored).ok()?;
    let is_read = body != Body::Unread && content.has_readings();
    let mut samples =
        if is_read { content.samples_with_repeats(stored.at, stored.source) } else { Vec::new() };
    if let Some(names) = content.system_property(error_texts::PROPERTY) {
        error_texts::apply(names, &mut samples);
    }
    if is_read && (samples.is_empty() || samples.iter().any(|it| it.tags.is_some())) {
        // They come first, so that a good tag of the same time does not meet the former value.
        samples.splice(0..0, content.bad_tags(stored.at, stored.source));
    }
    let since = stored.at.minus_ms(BEHIND_MS_MAX);
    if times::dated(&stored.message.0, stored.at).is_some_and(|times| *times.start() < since) {
        let sent = content.samples_as_sent(stored.at, stored.source);
        sent.iter().find(|sample| sample.time >= since)?;
        samples.retain(|sample| sample.time >= since);
    }
    samples.sort_by_key(|sample| sample.time);
    let whole = (is_read && samples.is_empty()).then(|| utf8_body(&content)).flatten();
    let has_none = body != Body::Unread && samples.is_empty();
    let stated = has_none.then(|| content.stated_outside(stored.at, stored.source)).flatten();
    Some(with_content(stored, &content, whole, twin, |message| {
        look(Item { source: stored.source, message, samples: &samples, stated })
    }))
}

/// Shows an item as routes see it. `None`: this build cannot read it.
pub(crate) fn show<T>(
    stored: &StoredMessage,
    needs_body: bool,
    read_body: impl Fn(&Content) -> Option<Value>,
    twin: Option<Row<'_>>,
    look: impl FnOnce(&Message<'_>) -> T,
) -> Option<T> {
    let content = notifications::content(stored).ok()?;
    let body = (needs_body && content.json().is_some()).then(|| read_body(&content)).flatten();
    let twin = twin.map(AnyCase);
    let twin = twin.as_ref().map(|twin| twin as &dyn Scope<Attribute>);
    Some(with_content(stored, &content, body, twin, look))
}

fn with_content<T>(
    stored: &StoredMessage,
    content: &Content,
    body: Option<Value>,
    twin: Option<&dyn Scope<Attribute>>,
    look: impl FnOnce(&Message<'_>) -> T,
) -> T {
    let property =
        |(name, value): &Property| (name.to_lowercase(), value.clone().unwrap_or_default());
    look(&Message {
        properties: content.application.iter().map(property).collect(),
        system: &|system| self::system(system, stored, content),
        body,
        twin,
    })
}

fn system<'a>(system: System, stored: &'a StoredMessage, content: &'a Content) -> Datum<'a> {
    let text = |text: &'a str| Datum::Text(text.into());
    let given = |name| content.system_property(name).map_or(Datum::Undefined, text);
    let (device, module) = stored.device.names();
    match system {
        System::DeviceId => text(device),
        System::ModuleId => module.map_or(Datum::Undefined, text),
        System::GenerationId => Datum::Text(stored.generation.to_string().into()),
        System::AuthenticationMethod => text(stored.authentication),
        System::EnqueuedTime => Datum::Time(stored.at),
        System::ContentType => given("content-type"),
        System::ContentEncoding => given("content-encoding"),
        System::MessageId => given("message-id"),
        System::CorrelationId => given("correlation-id"),
        System::UserId => given("user-id"),
        System::DataSchema => given("dt-dataschema"),
        System::Subject => given("dt-subject"),
        System::Topic => publication::topic(content).map_or(Datum::Undefined, text),
        System::DecodeError => publication::decode_error(content).map_or(Datum::Undefined, text),
    }
}
