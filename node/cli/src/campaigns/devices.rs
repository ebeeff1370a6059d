//! `drover campaigns devices`: the state of each device in a campaign, from a fleet query.

use clap::Args;
use clap::builder::PossibleValuesParser;
use drover_core::documents::{iso_time, parse_time};
use drover_core::firmware::action::ActionState;
use drover_core::query::{Collection, Target};
use drover_proto::admin::QueryDevicesRequest;
use serde_json::Value;

use super::{Report, get, view};
use crate::client::Client;
use crate::definitions::text;
use crate::output::{Form, Output, Table};
use crate::{Failure, json};

#[derive(Debug, Args)]
pub(crate) struct Arguments {
    name: String,
    /// Only devices whose update or rollback has one of these states.
    #[arg(long = "state", value_name = "STATE,…", value_delimiter = ',')]
    #[arg(value_parser = PossibleValuesParser::new(ActionState::ALL.map(ActionState::name)))]
    states: Vec<String>,
    /// Only devices of this phase.
    #[arg(long, value_name = "NUMBER")]
    phase: Option<u8>,
}

pub(super) async fn call(
    arguments: Arguments,
    client: &Client,
    out: &mut Output<'_>,
) -> Result<(), Failure> {
    let query = query(&get(client, &arguments.name).await?, &arguments);
    let mut pages =
        client.pages(QueryDevicesRequest { query, page_size: 1000, ..Default::default() });
    let mut table =
        Table::new(&["DEVICE", "VERSION", "PHASE", "STATE", "ROLLBACK", "SINCE", "DETAIL"]);
    while let Some(page) = pages.next().await? {
        for row in &page.rows {
            let row: Value = drover_core::json::from_str(row).unwrap_or_default();
            match out.form() {
                Form::Json => out.json(&row)?,
                Form::People => table.row(cells(&row)),
            }
        }
    }
    if out.form() == Form::People { out.table(&table) } else { Ok(()) }
}

/// The name of a campaign needs no escapes. Its start tells it from a deleted one of the same name.
fn query(campaign: &Report, Arguments { states, phase, .. }: &Arguments) -> String {
    let own = format!("firmware.campaigns.[[{}]]", campaign.name);
    let columns = ["phase", "state", "rollback", "progress", "attempts", "changed", "detail"];
    let columns = columns.map(|column| format!("{own}.{column}")).join(", ");
    let is_of_modules = Target::parse(campaign.text("devices"))
        .is_ok_and(|target| target.query().collection == Collection::Modules);
    let from = if is_of_modules { "devices.modules" } else { "devices" };
    let list = format!("['{}']", states.join("','"));
    let conditions = [
        Some(format!("{own}.start = '{}'", iso_time(campaign.state.start))),
        phase.map(|phase| format!("{own}.phase = {phase}")),
        (!states.is_empty())
            .then(|| format!("({own}.state IN {list} OR {own}.rollback IN {list})")),
    ];
    let condition = conditions.into_iter().flatten().collect::<Vec<_>>().join(" AND ");
    format!("SELECT deviceId, moduleId, firmware.version, {columns} FROM {from} WHERE {condition}")
}

fn cells(row: &Value) -> [String; 7] {
    let cell = |column| text(row, column).to_owned();
    let progress = row.get("progress").map(|percent| format!("{percent} %"));
    [
        json::name(text(row, "deviceId"), text(row, "moduleId")),
        cell("version"),
        row["phase"].to_string(),
        cell("state"),
        cell("rollback"),
        parse_time(text(row, "changed")).map(view::time).unwrap_or_default(),
        progress.unwrap_or_else(|| cell("detail")),
    ]
}
