//! The options that give an MQTT user devices, and the device types that `--device-topic` creates.

use clap::Args;
use drover_core::definitions::Kind;
use drover_core::document::Value;
use drover_core::documents::text;
use drover_core::json::parse_object;
use serde_json::json;
use tonic::Code;

use super::client::Client;
use super::{Failure, definitions};

const DEVICE: &str = "{device}";
const NAME_CHARACTERS_MAX: usize = 64;

#[derive(Debug, Default, Args)]
pub(super) struct DeviceOptions {
    /// Messages on these topics become readings of the device that they name, such as 'sensors/{device}/#'. Creates a device
    /// type for them. Can be repeated.
    #[arg(long, value_name = "TEMPLATE", value_parser = template)]
    pub(super) device_topic: Vec<String>,
    /// The type of the devices that the user creates. If the user may publish, its topics name them. Otherwise they share the
    /// login, and are created when they first connect. Can be repeated.
    #[arg(long, value_name = "TYPE")]
    device_type: Vec<String>,
    /// The ids of these devices; * stands for any text. Can be repeated [default: any id].
    #[arg(long, value_name = "PATTERN")]
    pub(super) ids: Vec<String>,
    /// How many devices the login may create [default: 100].
    #[arg(long, value_name = "COUNT")]
    pub(super) create_at_most: Option<u32>,
}

impl DeviceOptions {
    /// The names of the given types, and of those for the given topics.
    pub(super) fn types(&self) -> Vec<String> {
        let of_topics = self.device_topic.iter().map(|template| type_name(template));
        self.device_type.iter().cloned().chain(of_topics).collect()
    }

    /// A type that exists stays as it is, because it may have been edited.
    pub(super) async fn create_types(&self, client: &Client) -> Result<(), Failure> {
        let kind = Kind::DeviceType.name();
        for template in &self.device_topic {
            let name = type_name(template);
            match definitions::get(client, kind, &name).await {
                Ok(known) if owns(&known.document, template) => {}
                Ok(_) => {
                    let advice = format!("add {template} to it, and use --device-type {name}");
                    return Err(Failure::Usage(format!(
                        "the type {name} has other topics: {advice}"
                    )));
                }
                Err(Failure::Call(status)) if status.code() == Code::NotFound => {
                    let absent = definitions::ABSENT.to_owned();
                    definitions::put(client, kind, name, document(template), absent).await?;
                }
                Err(failure) => return Err(failure),
            }
        }
        Ok(())
    }
}

fn template(given: &str) -> Result<String, &'static str> {
    if given.split('/').filter(|level| *level == DEVICE).count() == 1 {
        Ok(given.to_owned())
    } else {
        Err("write {device} as one whole level, such as sensors/{device}/#")
    }
}

/// `sensors/{device}/#` gives `mqtt-sensors`.
fn type_name(template: &str) -> String {
    let fixed = template.replace(DEVICE, "");
    let words = fixed.split(|it: char| !it.is_ascii_alphanumeric()).filter(|word| !word.is_empty());
    let mut name = ["mqtt"].into_iter().chain(words).collect::<Vec<_>>().join("-");
    name.truncate(NAME_CHARACTERS_MAX);
    name
}

/// The levels after the device are the name of the reading.
fn document(template: &str) -> String {
    let stem = format!("{}{DEVICE}", template.split(DEVICE).next().unwrap_or_default());
    let rows = [format!("{stem}/{{name...}}"), stem]
        .map(|topic| json!({ "topic": topic, "decode": "text" }));
    json!({ "description": format!("Devices on {template}"), "own": [template], "up": rows })
        .to_string()
}

fn owns(document: &str, template: &str) -> bool {
    let own = parse_object(document.as_bytes()).ok().and_then(|mut it| it.remove("own"));
    matches!(own, Some(Value::Array(templates)) if templates.contains(&text(template)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_template_gives_a_type_whose_readings_are_named_by_the_later_levels() {
        let given = template("farm/+/{device}/state/#").expect("it names a device");
        assert_eq!(type_name(&given), "mqtt-farm-state");
        assert!(document(&given).contains(r#""farm/+/{device}/{name...}""#));
        assert!(owns(&document(&given), &given) && !owns(&document(&given), "farm/{device}"));
        template("farm/pump-{device}").expect_err("it is no whole level");
    }
}
