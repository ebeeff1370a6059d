//! `drover configurations`: desired properties for all devices that match, now or later.

use std::collections::BTreeMap;

use clap::{Args, Subcommand};
use drover_proto::admin::{
    Configuration, DeleteConfigurationRequest, GetConfigurationRequest, ListConfigurationsRequest,
    PutConfigurationRequest,
};
use serde_json::json;

use super::client::Client;
use super::grammar::{Common, about};
use super::json::{self, Printed, object_argument};
use super::output::{Form, Output, json_text};
use super::{Failure, definitions};

#[derive(Debug, Subcommand)]
#[command(mut_subcommands = about(
    "Show a configuration with its metrics",
    "List the configurations, and how many devices have them",
    "Delete a configuration. The properties that it has set stay",
))]
pub(super) enum Command {
    /// Create or replace a configuration.
    Put(Put),
    #[command(flatten)]
    Common(Common),
}

#[derive(Debug, Args)]
pub(super) struct Put {
    /// Lower-case letters, digits, - _
    name: String,
    /// The target devices, such as "tags.site = 'north'", '*' for all devices, or "FROM devices.modules WHERE …".
    #[arg(long, value_name = "CONDITION")]
    devices: String,
    /// The properties to set: a JSON object, @FILE, or - for standard input.
    #[arg(long, value_name = "JSON")]
    desired: String,
    /// If several configurations set the same property, the highest priority wins.
    #[arg(long, default_value_t = 0)]
    priority: u32,
    /// A query whose devices are counted. Up to five times.
    #[arg(long, value_name = "NAME=QUERY", value_parser = pair)]
    metric: Vec<(String, String)>,
    /// A descriptive label. Can be repeated.
    #[arg(long, value_name = "NAME=TEXT", value_parser = pair)]
    label: Vec<(String, String)>,
    /// Only if the configuration still has this etag.
    #[arg(long, value_name = "ETAG", default_value = "")]
    if_match: String,
}

fn pair(text: &str) -> Result<(String, String), &'static str> {
    let (name, value) = text.split_once('=').ok_or("give a name, = and a value")?;
    Ok((name.to_owned(), value.to_owned()))
}

pub(super) async fn call(
    command: Command,
    client: &Client,
    out: &mut Output<'_>,
) -> Result<(), Failure> {
    match command {
        Command::Put(put) => {
            let put = client.call(request(put)?).await?;
            definitions::show(&put.definition.unwrap_or_default(), out)
        }
        Command::Common(Common::Get { name }) => {
            definitions::warn_of_skips(client, "configuration", &name).await;
            let shown = json::of(&client.call(GetConfigurationRequest { name }).await?);
            if out.form() == Form::Json { out.json(&shown) } else { out.document(&shown) }
        }
        Command::Common(Common::List) => {
            list(&client.call(ListConfigurationsRequest {}).await?.configurations, out)
        }
        Command::Common(Common::Delete { name, if_match }) => {
            client.call(DeleteConfigurationRequest { name, if_match }).await?;
            Ok(())
        }
    }
}

fn request(put: Put) -> Result<PutConfigurationRequest, Failure> {
    let mut document = Printed::from(json!({
        "devices": put.devices,
        "priority": put.priority,
        "metrics": BTreeMap::from_iter(put.metric),
        "labels": BTreeMap::from_iter(put.label),
    }));
    document.set("desired", Printed::document(&object_argument(&put.desired)?));
    Ok(PutConfigurationRequest {
        name: put.name,
        document: json_text(&document),
        if_match: put.if_match,
    })
}

fn list(all: &[Configuration], out: &mut Output<'_>) -> Result<(), Failure> {
    let columns = ["NAME", "PRIORITY", "TARGETED", "APPLIED", "CONDITION"];
    out.list(all, json::of, &columns, |one, table| {
        let definition = one.definition.clone().unwrap_or_default();
        let document = Printed::document(&definition.document);
        let [priority, condition] = ["priority", "devices"].map(|name| document.cell(name));
        let [targeted, applied] = [one.targeted, one.applied].map(|count| count.to_string());
        table.row([definition.name, priority, targeted, applied, condition]);
    })
}
