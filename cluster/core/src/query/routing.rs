//! The names of messages in conditions of routes (Azure IoT Hub: routing query syntax).

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use super::budget::OverBudget;
use super::fleet::Attribute;
use super::path::names_a_tag;
use super::{Datum, Expression, Name, ParseError, Scope, Segment};
use crate::document::Value;
use crate::named::named;

/// A condition of a route, with its text.
#[derive(Clone)]
pub struct Condition {
    text: String,
    expression: Arc<Expression<Part>>,
    /// Whether the body has to be parsed for it.
    pub needs_body: bool,
    /// Whether the twin has to be read for it.
    pub needs_twin: bool,
}

/// A part of a message, or of the twin of its device.
#[derive(Debug, Clone)]
pub enum Part {
    /// An application property. Its name is in lower case.
    Property(String),
    System(System),
    Body(Vec<Segment>),
    Twin(Attribute),
}

named! {
    /// System properties of a message, with their names in conditions.
    #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
    pub enum System {
        ContentType = "$contentType",
        ContentEncoding = "$contentEncoding",
        MessageId = "$messageId",
        CorrelationId = "$correlationId",
        UserId = "$userId",
        DeviceId = "$connectionDeviceId",
        ModuleId = "$connectionModuleId",
        GenerationId = "$connectionDeviceGenerationId",
        AuthenticationMethod = "$connectionAuthMethod",
        EnqueuedTime = "$enqueuedTime",
        DataSchema = "$dt-dataschema",
        Subject = "$dt-subject",
        Topic = "$topic",
        DecodeError = "$decodeError",
    }
}

/// A message as conditions see it.
pub struct Message<'a> {
    /// By name in lower case.
    pub properties: BTreeMap<String, String>,
    pub system: &'a dyn Fn(System) -> Datum<'a>,
    /// `None`: it is not JSON, or the condition does not ask for it.
    pub body: Option<Value>,
    /// The twin of the device. `None`: there is none, or the condition does not ask for it.
    pub twin: Option<&'a dyn Scope<Attribute>>,
}

impl Part {
    fn property(path: &[Segment]) -> Result<Self, String> {
        let names: Option<Vec<_>> = path.iter().map(Segment::member).collect();
        let name =
            names.ok_or("an application property has no items: for the body, write $body")?;
        Ok(Self::Property(name.join(".").to_lowercase()))
    }
}

impl Name for Part {
    fn resolve(path: &[Segment]) -> Result<Self, String> {
        let first = path.first().and_then(Segment::member).unwrap_or_default();
        if names_a_tag(path) {
            return Attribute::resolve(path).map(Self::Twin);
        }
        if !first.starts_with('$') {
            return Self::property(path);
        }
        let rest = &path[1..];
        if first.eq_ignore_ascii_case("$properties") {
            let property = rest.first().and_then(Segment::member);
            let is_plain = property.is_some_and(|name| !name.starts_with('$'));
            let problem = "name an application property, such as $properties.level";
            return if is_plain { Self::property(rest) } else { Err(problem.into()) };
        }
        if first.eq_ignore_ascii_case("$body") {
            return Ok(Self::Body(rest.to_vec()));
        }
        if first.eq_ignore_ascii_case("$twin") {
            let attribute = (!rest.is_empty()).then(|| Attribute::resolve(rest)).transpose()?;
            let attribute = attribute.filter(Attribute::is_of_twin);
            return attribute.map(Self::Twin).ok_or_else(|| {
                "use $twin.tags, $twin.properties.desired or $twin.properties.reported".to_owned()
            });
        }
        let known = System::ALL.into_iter().find(|one| one.name().eq_ignore_ascii_case(first));
        known.filter(|_| rest.is_empty()).map(Self::System).ok_or_else(|| {
            let names = System::ALL.map(System::name).join(", ");
            format!("there is no {first}: use $body, $twin, {names}")
        })
    }
}

impl Scope<Part> for Message<'_> {
    fn get<'a>(&'a self, part: &'a Part) -> Datum<'a> {
        match part {
            Part::Property(name) => {
                self.properties.get(name).map_or(Datum::Undefined, |text| Datum::Text(text.into()))
            }
            Part::System(system) => (self.system)(*system),
            Part::Body(path) => {
                let found = match (&self.body, path.is_empty()) {
                    (Some(Value::Object(body)), false) => Segment::find(body, path),
                    (body, true) => body.as_ref(),
                    (_, false) => None,
                };
                found.map_or(Datum::Undefined, Datum::from)
            }
            Part::Twin(attribute) => self.twin.map_or(Datum::Undefined, |twin| twin.get(attribute)),
        }
    }
}

impl Condition {
    pub fn parse(text: &str) -> Result<Self, ParseError> {
        let expression = Arc::new(Expression::condition(text)?);
        let needs_body = expression.names(&|part| matches!(part, Part::Body(_)));
        let needs_twin = expression.names(&|part| matches!(part, Part::Twin(_)));
        Ok(Self { text: text.to_owned(), expression, needs_body, needs_twin })
    }

    pub fn holds(&self, message: &Message<'_>) -> Result<bool, OverBudget> {
        self.expression.holds(message)
    }
}

impl PartialEq for Condition {
    fn eq(&self, other: &Self) -> bool {
        self.text == other.text
    }
}

impl Eq for Condition {}

impl fmt::Debug for Condition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.text.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::object;

    #[test]
    fn a_condition_sees_properties_body_and_system_properties() {
        let message = Message {
            properties: [("level", "storm"), ("a.b", "31")]
                .map(|(name, value)| (name.to_owned(), value.to_owned()))
                .into(),
            system: &|system| {
                let is_asked = system == System::DeviceId;
                if is_asked { Datum::Text("pump".into()) } else { Datum::Undefined }
            },
            body: Some(Value::Object(object("{weather:{temperature:50,list:[{x:1}]}}"))),
            twin: None,
        };
        for (text, expected) in [
            ("Level = 'storm'", true),
            ("level = 'Storm'", false),
            ("a.b = '31' AND AS_NUMBER(a.b) > 30", true),
            ("a.b > 30", false),
            ("$body.weather.temperature >= 50 AND $body.weather.list[0].x = 1", true),
            ("$body.Weather.temperature >= 50", false),
            ("$connectiondeviceid = 'pump'", true),
            ("IS_DEFINED($twin.tags.site)", false),
            ("true", true),
            ("", true),
        ] {
            let condition = Condition::parse(text).expect(text);
            assert_eq!(condition.holds(&message), Ok(expected), "{text}");
        }
    }

    #[test]
    fn a_condition_says_what_it_needs() {
        let needs = |text| {
            let condition = Condition::parse(text).expect(text);
            (condition.needs_body, condition.needs_twin)
        };
        assert_eq!(needs("level = 'a' AND $messageId = 'b'"), (false, false));
        assert_eq!(needs("NOT (1 + ABS($body.x) IN [1, 2])"), (true, false));
        assert_eq!(needs("a = 1 OR [$twin.tags.x] = 1"), (false, true));
    }

    #[test]
    fn a_tag_is_written_as_in_queries_and_a_device_cannot_supply_it() {
        let message = Message {
            properties: [("tags.site".to_owned(), "north".to_owned())].into(),
            system: &|_| Datum::Undefined,
            body: None,
            twin: None,
        };
        for (text, is_tag) in [
            ("tags.site = 'north'", true),
            ("$twin.tags.site = 'north'", true),
            ("$properties.tags.site = 'north'", false),
        ] {
            let condition = Condition::parse(text).expect(text);
            let found = (condition.needs_twin, condition.holds(&message));
            assert_eq!(found, (is_tag, Ok(!is_tag)), "{text}");
        }
    }

    #[test]
    fn wrong_names_are_refused() {
        for (text, problem) in [
            ("$bodies.x = 1", "use $body, $twin, $contentType"),
            ("$twin.deviceId = 'a'", "use $twin.tags"),
            ("$twin = 1", "use $twin.tags"),
            ("list[0] = 1", "write $body"),
        ] {
            let wrong = Condition::parse(text).expect_err(text);
            assert!(wrong.problem.contains(problem), "{text}: {wrong}");
        }
    }

    #[test]
    fn a_condition_is_compared_and_shown_as_its_text() {
        let [one, same, other] =
            ["a = 1", "a = 1", "a=1"].map(|it| Condition::parse(it).expect(it));
        assert!(one == same && one != other);
        assert_eq!(format!("{one:?}"), r#""a = 1""#);
    }
}
