//! `drover linked-hubs`: manages the other hubs that enrollments can assign devices to.

use clap::Subcommand;
use drover_core::definitions::Kind;
use drover_proto::admin::Definition;
use serde_json::json;

use super::client::Client;
use super::definitions::{self, document};
use super::grammar::{Common, about};
use super::output::{Form, Output, Table};
use super::{Failure, files, json};

#[derive(Debug, Subcommand)]
#[command(mut_subcommands = about(
    "Show a linked hub by its host name",
    "List the linked hubs",
    "Delete a link. Its devices stay at that hub, and count as new when they register again",
))]
pub(super) enum Command {
    /// Link a Drover or an Azure IoT Hub, or replace its link. With the host name of this hub, set its weight.
    Put {
        /// The host name that devices are told to connect to.
        host_name: String,
        /// A connection string for that hub, or @FILE. Its policy needs registry-write and service-connect.
        #[arg(long, value_name = "CONNECTION_STRING")]
        to: Option<String>,
        /// A PEM file with the authority of that hub's certificate, if the system does not trust it.
        #[arg(long, value_name = "FILE", requires = "to")]
        to_ca: Option<String>,
        /// Its share of the devices, relative to the other hubs: 1 to 1000.
        #[arg(long, default_value_t = 1)]
        weight: u32,
        /// Also use this hub for enrollments that name no hubs.
        #[arg(long, requires = "to")]
        default: bool,
    },
    #[command(flatten)]
    Common(Common),
}

pub(super) async fn call(
    command: Command,
    client: &Client,
    out: &mut Output<'_>,
) -> Result<(), Failure> {
    let kind = Kind::LinkedHub.name();
    match command {
        Command::Put { host_name, to, to_ca, weight, default } => {
            let document = json!({
                "connectionString": to.as_deref().map(json::text_argument).transpose()?,
                "ca": to_ca.as_deref().map(files::read_text).transpose()?,
                "allocationWeight": weight,
                "applyAllocationPolicy": default || to.is_none(),
            });
            let (name, document) = (host_name.to_ascii_lowercase(), document.to_string());
            show(&[definitions::put(client, kind, name, document, String::new()).await?], out)
        }
        Command::Common(Common::Get { name }) => {
            show(&[definitions::get(client, kind, &name.to_ascii_lowercase()).await?], out)
        }
        Command::Common(Common::List) => show(&definitions::all(client, kind).await?, out),
        Command::Common(Common::Delete { name, if_match }) => {
            definitions::delete(client, kind, name.to_ascii_lowercase(), if_match).await
        }
    }
}

/// Leaves the connection strings out.
fn show(hubs: &[Definition], out: &mut Output<'_>) -> Result<(), Failure> {
    let mut table = Table::new(&["HUB", "WEIGHT", "DEFAULT"]);
    for hub in hubs {
        let document = document(hub);
        let weight = document["allocationWeight"].as_u64().unwrap_or(1);
        let default = document["applyAllocationPolicy"] == true;
        if out.form() == Form::Json {
            out.json(&json!({ "name": hub.name, "weight": weight, "default": default }))?;
        }
        table.row([hub.name.as_str(), &weight.to_string(), if default { "yes" } else { "no" }]);
    }
    if out.form() == Form::Json { Ok(()) } else { out.table(&table) }
}
