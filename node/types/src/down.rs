//! The way down: turns a command, a method's call or a desired property into a topic and a payload, by a `down` row.

use bytes::Bytes;
use drover_core::document::Value;
use drover_core::json::{parse_value, value_footprint};

use crate::device_type::Type;
use crate::formats::{Context, Decoders, Encoded, check_result};
use crate::keys;
use crate::rows::{CHILD, Expects, ID, NAME};
use crate::template::{DEVICE, DEVICE_PARTS};

/// The name of a command that has none.
pub const UNNAMED: &str = "command";
/// The memory that the placeholders of a body may add, besides one copy of the value.
const ADDED_BYTES_MAX: usize = 1024 * 1024;

#[derive(Debug, Clone, Copy)]
pub struct Command<'a> {
    pub name: &'a str,
    /// A text or a number.
    pub id: &'a Value,
    pub value: &'a Value,
    /// The name of the child that it is for.
    pub child: Option<&'a str>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Down {
    /// Empty if the row has none.
    pub topic: String,
    pub payload: Bytes,
    pub qos: u8,
    /// LoRaWAN's `fPort`, if a codec has chosen one.
    pub port: Option<u8>,
    pub expects: Expects,
}

/// The body of a command as a value: JSON if it is that, else text. An empty body is null.
pub fn command_value(body: &[u8]) -> Value {
    let text = || Value::Text(String::from_utf8_lossy(body).into_owned());
    if body.is_empty() { Value::Null } else { parse_value(body).unwrap_or_else(|_| text()) }
}

impl Decoders {
    /// An error says why the command must be rejected.
    pub async fn down(
        &self,
        kind: &Type,
        context: Context<'_>,
        command: Command<'_>,
    ) -> Result<Down, String> {
        let unknown = || format!("the type {} has no down row for {}", kind.name, command.name);
        let row = kind.down_row(command.name).ok_or_else(unknown)?;
        let device = context.device.as_str();
        let topic = row.topic.as_ref().map(|topic| topic.fill(|name| command.text(name, device)));
        let topic = topic.transpose()?.unwrap_or_default();
        let body = row.body.as_ref().map(|body| command.body(body, device)).transpose()?;
        let value = body.as_ref().unwrap_or(command.value);
        // An overrun of the codec counts against the child, so that its siblings still get their commands.
        let child = command.child.and_then(|name| context.device.child(name).ok());
        let context = Context { device: child.as_ref().unwrap_or(context.device), ..context };
        let Encoded { payload, port } = self.encode(&row.format, value, context).await?;
        if body.is_some() {
            check_result(payload.len())?;
        }
        Ok(Down { topic, payload, qos: row.qos, port, expects: row.expects })
    }
}

impl Command<'_> {
    /// The text for a placeholder.
    fn text(&self, placeholder: &str, device: &str) -> Option<String> {
        match (placeholder, self.id) {
            (DEVICE, _) => Some(device.to_owned()),
            (NAME, _) => Some(self.name.to_owned()),
            (CHILD, _) => self.child.map(str::to_owned),
            (ID, Value::Integer(id)) => Some(id.to_string()),
            (ID, id) => id.as_text().map(str::to_owned),
            _ => {
                let part = DEVICE_PARTS.iter().position(|part| *part == placeholder)?;
                device.split(':').nth(part).map(keys::level)
            }
        }
    }

    /// Fills the body of a row, unless its placeholders would multiply the command beyond the budget.
    fn body(&self, body: &Value, device: &str) -> Result<Value, String> {
        let of_value = value_footprint(self.value);
        let of_text = self.name.len().max(device.len()).max(self.child.map_or(0, str::len));
        if added_bytes(body, of_value, of_text) > of_value + ADDED_BYTES_MAX {
            return Err("the body would be too large: use fewer placeholders, or a smaller value"
                .to_owned());
        }
        Ok(self.filled(body, device))
    }

    /// Substitutes in the parsed body, so that no value can change its structure. A member `{value}` is left out if that is null.
    fn filled(&self, body: &Value, device: &str) -> Value {
        let text = |text: &str| {
            let placeholder = text.strip_prefix('{').and_then(|rest| rest.strip_suffix('}'));
            let whole = placeholder.and_then(|placeholder| self.text(placeholder, device));
            whole.unwrap_or_else(|| text.replace("{device}", device))
        };
        match body {
            Value::Text(given) if given == "{id}" => self.id.clone(),
            Value::Text(given) if given == "{value}" => self.value.clone(),
            Value::Text(given) => Value::Text(text(given)),
            Value::Array(items) => {
                Value::Array(items.iter().map(|item| self.filled(item, device)).collect())
            }
            Value::Object(members) => {
                let is_absent =
                    |it: &Value| it.as_text() == Some("{value}") && *self.value == Value::Null;
                let members = members.iter().filter(|(_, member)| !is_absent(member));
                Value::Object(
                    members.map(|(key, it)| (text(key), self.filled(it, device))).collect(),
                )
            }
            Value::Null | Value::Bool(_) | Value::Integer(_) | Value::Decimal(_) => body.clone(),
        }
    }
}

/// An upper bound of the memory that the placeholders of a body add. `of_value` is that of `{value}`, and `of_text` that of any other.
fn added_bytes(body: &Value, of_value: usize, of_text: usize) -> usize {
    let in_text = |text: &str| text.matches('{').count() * of_text;
    let within = |inner: &Value| added_bytes(inner, of_value, of_text);
    match body {
        Value::Text(given) if given == "{value}" => of_value,
        Value::Text(given) => in_text(given),
        Value::Array(items) => items.iter().map(within).sum(),
        Value::Object(members) => members.iter().map(|(key, it)| in_text(key) + within(it)).sum(),
        Value::Null | Value::Bool(_) | Value::Integer(_) | Value::Decimal(_) => 0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn placeholders_do_not_multiply_a_large_command() {
        let list = |item: &str, count| {
            parse_value(format!("[{}]", vec![item; count].join(",")).as_bytes()).expect("JSON")
        };
        let (fat, long) = (list(r#"{"":{"":{"":{"":{"":""}}}}}"#, 900), "n".repeat(60_000));
        let fits = |placeholder: &str, count, name: &str, value: &Value| {
            let command = Command { name, id: &Value::Integer(1), value, child: None };
            command.body(&list(placeholder, count), "pump").is_ok()
        };
        assert!(fits(r#""{value}""#, 1, "n", &fat));
        assert!(fits(r#""{value}""#, 2_000, "n", &Value::Integer(1)));
        assert!(!fits(r#""{value}""#, 2_000, "n", &fat));
        assert!(!fits(r#"{"{name}":1}"#, 2_000, &long, &Value::Null));
    }
}
