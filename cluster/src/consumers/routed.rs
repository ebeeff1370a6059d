//! A message that a route sends, with the properties that the route adds (Azure IoT Hub: message enrichments).

use drover_core::definitions::Enrichment;
use drover_core::document::Value;
use drover_core::ids::LogTime;
use drover_core::message::StoredMessage;
use drover_core::query::fleet::Row;

use crate::wire::Invalid;
use crate::wire::json::render_value;
use crate::wire::message::{Content, Property};
use crate::wire::notifications;

/// A message gets no further enrichment once it has this many bytes of them. Any number of routes can lead to the built-in
/// endpoint, and each can copy the twin ten times.
const ADDED_BYTES_MAX: usize = 2 * 1024 * 1024;
/// The property that counts the enrichments beyond that limit.
const OMITTED: &str = "drover-omitted-enrichments";

#[derive(Debug, Clone)]
pub struct Routed {
    pub stored: StoredMessage,
    /// When the hub was last restored or recovered. Its receiver may have events from before that, which the hub has lost.
    pub restored: Option<LogTime>,
    added: Vec<Property>,
}

impl From<StoredMessage> for Routed {
    fn from(stored: StoredMessage) -> Self {
        Self { stored, restored: None, added: Vec::new() }
    }
}

impl Routed {
    pub(crate) fn enriched<'a>(
        stored: StoredMessage,
        hub: &str,
        enrichments: impl IntoIterator<Item = &'a Enrichment>,
        twin: Option<Row<'_>>,
    ) -> Self {
        let (mut added, mut bytes, mut omitted) = (Vec::new(), 0, 0_usize);
        for enrichment in enrichments {
            if bytes >= ADDED_BYTES_MAX {
                omitted += 1;
                continue;
            }
            let (name, value) = property(enrichment, hub, twin);
            bytes += name.len() + value.as_ref().map_or(0, String::len);
            added.push((name, value));
        }
        if omitted > 0 {
            added.push((OMITTED.to_owned(), Some(omitted.to_string())));
        }
        Self { stored, restored: None, added }
    }

    pub(crate) fn added_bytes(&self) -> usize {
        self.added
            .iter()
            .map(|(name, value)| name.len() + value.as_ref().map_or(0, String::len))
            .sum()
    }

    /// Shard and offset. A message that is sent again has the same id, so that receivers can drop duplicates.
    pub fn id(&self) -> String {
        format!("{}-{}", self.stored.shard, self.stored.offset)
    }

    pub fn content(&self) -> Result<Content, Invalid> {
        let mut content = notifications::content(&self.stored)?;
        content.application.retain(|(name, _)| {
            !self.added.iter().any(|(added, _)| added.eq_ignore_ascii_case(name))
        });
        content.application.extend(self.added.iter().cloned());
        Ok(content)
    }

    /// The message as if the device had sent the added properties. Events stay as they are.
    pub(super) fn into_stored(self) -> Result<StoredMessage, Invalid> {
        if self.added.is_empty() || !self.stored.source.has_content() {
            return Ok(self.stored);
        }
        let message = self.content()?.encode();
        Ok(StoredMessage { message, ..self.stored })
    }
}

fn property(enrichment: &Enrichment, hub: &str, twin: Option<Row<'_>>) -> Property {
    let value = enrichment.value(hub, twin);
    let value = if let Value::Text(text) = value { text } else { render_value(&value) };
    (enrichment.name.clone(), Some(value))
}

#[cfg(test)]
mod tests {
    use drover_core::definitions::{self, Definition, Kind};
    use drover_core::ids::{DeviceId, Etag, GenerationId, Offset, ShardCount, ShardId};
    use drover_core::json::parse_object;
    use drover_core::message::Source;

    use super::*;

    #[test]
    fn a_message_says_how_many_enrichments_it_lacks() {
        let document = br#"{"url":"https://erp.example","enrich":{"hub":"$hubname"}}"#;
        let document = parse_object(document).expect("JSON");
        let definition = Definition {
            kind: Kind::Route,
            name: "erp".to_owned(),
            etag: Etag::new(1),
            origin: Etag::new(1),
            created: LogTime::new(1),
            changed: LogTime::new(1),
            content: definitions::Content::read(Kind::Route, document).expect("a legal route"),
        };
        let device: DeviceId = "pump".parse().expect("a legal id");
        let stored = StoredMessage {
            shard: ShardId::of(&device, ShardCount::new(1).expect("legal")),
            offset: Offset::new(7),
            at: LogTime::new(1),
            device,
            generation: GenerationId::new(1),
            epoch: None,
            authentication: "sas",
            source: Source::Telemetry,
            message: Content::default().encode(),
        };
        let enrichment = &definition.route().expect("a route").enrichments[0];
        let hub = "x".repeat(ADDED_BYTES_MAX / 2);
        for (count, omitted) in [(2, None), (5, Some("3"))] {
            let routed = Routed::enriched(stored.clone(), &hub, vec![enrichment; count], None);
            let found = routed.added.iter().find(|(name, _)| name == OMITTED);
            assert_eq!(found.and_then(|(_, value)| value.as_deref()), omitted);
        }
    }
}
