//! Properties that a route adds to each message (Azure IoT Hub: message enrichments).

use super::violation;
use crate::document::{Value, Violation};
use crate::query::fleet::{Attribute, Row};
use crate::query::routing::Part;
use crate::query::{Name as _, Path};

/// How many properties a route can add.
pub const ENRICHMENTS_MAX: usize = 10;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Enrichment {
    /// Letters, digits, `-` and `_`. It replaces a property that the device has given under this name.
    pub name: String,
    source: Source,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Source {
    Text(String),
    HubName,
    /// A place in the twin, and how it was written.
    Twin(Attribute, String),
}

impl Enrichment {
    pub(super) fn all(value: &Value) -> Result<Vec<Self>, Violation> {
        let Value::Object(members) = value else {
            return Err(violation("enrich", "use an object whose values are strings"));
        };
        if members.len() > ENRICHMENTS_MAX {
            return Err(violation("enrich", format!("use at most {ENRICHMENTS_MAX} properties")));
        }
        members.iter().map(|(name, value)| Self::read(name, value)).collect()
    }

    fn read(name: &str, value: &Value) -> Result<Self, Violation> {
        let wrong = |problem: String| violation(&format!("enrich.{name}"), problem);
        let is_legal =
            |character: char| character.is_ascii_alphanumeric() || "-_".contains(character);
        if name.is_empty() || !name.chars().all(is_legal) {
            return Err(wrong("use letters, digits, - and _ in the name".to_owned()));
        }
        let Value::Text(text) = value else { return Err(wrong("use a string".to_owned())) };
        let part = Path::parse(text).ok().map(|path| Part::resolve(&path.segments));
        let source = if let Some(Ok(Part::Twin(attribute))) = part {
            Source::Twin(attribute, text.clone())
        } else if matches!(text.as_str(), "$hubname" | "$iothubname") {
            Source::HubName
        } else if text.starts_with('$') {
            let problem = "use a plain text, $hubname, tags.…, $twin.properties.desired.… or $twin.properties.reported.…";
            return Err(wrong(problem.to_owned()));
        } else {
            Source::Text(text.clone())
        };
        Ok(Self { name: name.to_owned(), source })
    }

    pub fn needs_twin(&self) -> bool {
        matches!(self.source, Source::Twin(..))
    }

    /// The value for a message. As in Azure IoT Hub, a path ignores case, and stands for itself if it leads to nothing.
    pub fn value(&self, hub: &str, twin: Option<Row<'_>>) -> Value {
        match &self.source {
            Source::Text(text) => Value::Text(text.clone()),
            Source::HubName => Value::Text(hub.to_owned()),
            Source::Twin(attribute, path) => {
                let found = twin.and_then(|row| {
                    row.value(attribute).or_else(|| row.value(&attribute.with_case_of(row.twin)?))
                });
                found.unwrap_or_else(|| Value::Text(path.clone()))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::object;

    fn read(members: &str) -> Result<Vec<Enrichment>, Violation> {
        Enrichment::all(&Value::Object(object(members)))
    }

    #[test]
    fn a_value_is_a_text_the_hub_or_a_place_in_the_twin() {
        let members = "{site:north,hub:$hubname,floor:$twin.tags.floor}";
        let enrichments = read(members).expect("legal");
        let values: Vec<_> = enrichments.iter().map(|one| one.value("hub.example", None)).collect();
        // In the order of their names: floor, hub, site.
        let expected = ["$twin.tags.floor", "hub.example", "north"];
        assert_eq!(values, expected.map(|text| Value::Text(text.to_owned())));
        let needs: Vec<_> = enrichments.iter().map(Enrichment::needs_twin).collect();
        assert_eq!(needs, [true, false, false]);
        let short = read("{a:tags.floor,b:tags}").expect("legal");
        assert!(short[0].needs_twin() && !short[1].needs_twin());
    }

    #[test]
    fn what_is_wrong_is_named() {
        for (members, path) in [
            ("{a:$twin.deviceId}", "enrich.a"),
            ("{a:$body.x}", "enrich.a"),
            ("{a:$tags.x}", "enrich.a"),
            ("{a:1}", "enrich.a"),
            ("{a/b:x}", "enrich.a/b"),
        ] {
            assert_eq!(read(members).expect_err(members).path, path);
        }
    }

    #[test]
    fn a_route_adds_at_most_10_properties() {
        let of = |count| (0..count).map(|it| format!("a-{it}:x")).collect::<Vec<_>>().join(",");
        assert_eq!(
            [10, 11].map(|count| read(&format!("{{{}}}", of(count))).is_ok()),
            [true, false]
        );
    }
}
