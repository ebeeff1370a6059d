//! `drover query`: which devices match a statement.

use std::cell::Cell;
use std::collections::BTreeSet;

use clap::Args;
use drover_proto::admin::watch_query_response::Change;
use drover_proto::admin::{DeviceName, QueryDevicesRequest, WatchQueryRequest};
use serde_json::json;

use super::Failure;
use super::client::{Client, HubArguments};
use super::follow::follow;
use super::json::{self, Printed};
use super::output::{Form, Output, Table, counted};
use super::times;

const PAGE_SIZE: u32 = 1000;

#[derive(Debug, Args)]
pub(super) struct Arguments {
    #[command(flatten)]
    pub(super) connection: HubArguments,
    /// The query, such as "SELECT deviceId, tags.site FROM devices WHERE properties.reported.firmware != '2.4.1'".
    #[arg(required_unless_present = "saved")]
    query: Option<String>,
    /// The name of a saved query, in place of a statement. Save one with `drover definitions put query NAME '{"query": "…"}'`.
    #[arg(long, value_name = "NAME", conflicts_with_all = ["query", "watch"])]
    saved: Option<String>,
    /// Follow which devices match: + for each that enters, - for each that leaves.
    #[arg(long)]
    watch: bool,
    /// Query the devices as they were at this time (2026-12-22T14:00:00Z), or this long ago (2h).
    #[arg(long, value_name = "TIME", conflicts_with = "watch")]
    at: Option<String>,
}

pub(super) async fn call(arguments: Arguments, out: &mut Output<'_>) -> Result<(), Failure> {
    let client = arguments.connection.client()?;
    let query = arguments.query.unwrap_or_default();
    if arguments.watch {
        return watch(query, &client, out).await;
    }
    let request = QueryDevicesRequest {
        query,
        saved_query: arguments.saved.unwrap_or_default(),
        page_size: PAGE_SIZE,
        page_token: String::new(),
        time: times::optional(arguments.at.as_deref())?,
        assets: true,
    };
    let (mut columns, mut rows, mut count, mut scanned) = (Vec::new(), Vec::new(), 0, 0);
    let (mut pages, mut is_first) = (client.pages(request), true);
    while let Some(page) = pages.next().await? {
        if std::mem::take(&mut is_first) && page.incomplete > 0 {
            let devices = counted(page.incomplete, "device");
            eprintln!("some values of {devices} are not known any more, and count as undefined");
        }
        count += page.rows.len() as u64;
        scanned += if page.indexed { 0 } else { page.scanned };
        if out.form() == Form::Json || page.columns.is_empty() {
            page.rows.iter().try_for_each(|row| print(row, out))?;
        } else {
            columns = page.columns;
            rows.extend(page.rows);
        }
    }
    if out.form() == Form::People {
        if !columns.is_empty() {
            out.table(&table(&columns, &rows))?;
        }
        let how = if scanned > 0 {
            format!(", {} looked at", counted(scanned, "device"))
        } else {
            String::new()
        };
        eprintln!("{}{how}", counted(count, "row"));
    }
    Ok(())
}

fn print(row: &str, out: &mut Output<'_>) -> Result<(), Failure> {
    let row = Printed::document(row);
    match out.form() {
        Form::Json => out.json(&row),
        Form::People => out.document(&row),
    }
}

fn table(columns: &[String], rows: &[String]) -> Table {
    let names: Vec<_> = columns.iter().map(|name| name.to_uppercase()).collect();
    let mut table = Table::new(&names.iter().map(String::as_str).collect::<Vec<_>>());
    for row in rows {
        let row = Printed::document(row);
        table.row(columns.iter().map(|name| row.cell(name)));
    }
    table
}

async fn watch(query: String, client: &Client, out: &mut Output<'_>) -> Result<(), Failure> {
    // A stream that is opened again names all devices that match: only the differences are shown.
    let is_new = Cell::new(false);
    let open = async || {
        is_new.set(true);
        let request = WatchQueryRequest { query: query.clone(), assets: true };
        client.stream(request).await
    };
    let (mut shown, mut named) = (BTreeSet::new(), BTreeSet::new());
    follow(None, open, |response, _| {
        if is_new.take() {
            named.clear();
        }
        match response.change {
            Some(Change::Entered(entered)) => {
                let device = name(&entered.device.unwrap_or_default());
                named.insert(device.clone());
                if shown.insert(device.clone()) {
                    tell_entered(&device, &entered.row, out)?;
                }
            }
            Some(Change::Left(left)) if shown.remove(&name(&left)) => {
                tell_left(&name(&left), out)?;
            }
            Some(Change::UpToDate(_)) => {
                shown.difference(&named).try_for_each(|device| tell_left(device, out))?;
                shown.clone_from(&named);
            }
            Some(Change::Left(_)) | None => {}
        }
        Ok(())
    })
    .await
}

fn name(device: &DeviceName) -> String {
    json::name(&device.device_id, &device.module_id)
}

fn tell_entered(device: &str, row: &str, out: &mut Output<'_>) -> Result<(), Failure> {
    let entered = Printed::from(json!({ "entered": device })).with("row", Printed::document(row));
    out.either(&entered, &format!("+ {device} {row}"))
}

fn tell_left(device: &str, out: &mut Output<'_>) -> Result<(), Failure> {
    out.either(&json!({ "left": device }), &format!("- {device}"))
}
