//! A message that a route sends, with the properties that the route adds (Azure IoT Hub: message enrichments).

use drover_core::definitions::Enrichment;
use drover_core::document::Value;
use drover_core::message::StoredMessage;
use drover_core::query::fleet::Row;

use crate::wire::Invalid;
use crate::wire::json::render_value;
use crate::wire::message::{Content, Property};
use crate::wire::notifications;

#[derive(Debug, Clone)]
pub struct Routed {
    pub stored: StoredMessage,
    added: Vec<Property>,
}

impl From<StoredMessage> for Routed {
    fn from(stored: StoredMessage) -> Self {
        Self { stored, added: Vec::new() }
    }
}

impl Routed {
    pub(crate) fn enriched<'a>(
        stored: StoredMessage,
        hub: &str,
        enrichments: impl IntoIterator<Item = &'a Enrichment>,
        twin: Option<Row<'_>>,
    ) -> Self {
        let added = enrichments.into_iter().map(|it| property(it, hub, twin)).collect();
        Self { stored, added }
    }

    pub(crate) fn added_bytes(&self) -> usize {
        self.added
            .iter()
            .map(|(name, value)| name.len() + value.as_ref().map_or(0, String::len))
            .sum()
    }

    /// Shard and offset. A message that is sent again has the same id, so that receivers can drop repeats.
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
