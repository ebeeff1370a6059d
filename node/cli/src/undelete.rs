//! `drover devices deleted` and `drover devices undelete`: lists deleted devices, and brings them back.

use clap::Args;
use drover_base::device_json::BULK_MAX;
use drover_proto::admin::{DeletedDevice, ListDeletedDevicesRequest, UndeleteDevicesRequest};

use super::client::Client;
use super::output::Output;
use super::{Failure, json, times};

#[derive(Debug, Args)]
pub(super) struct Filter {
    /// Devices that were deleted since this time (2026-11-22T10:00:00Z), or since this long ago (10m).
    #[arg(long, value_name = "TIME")]
    since: Option<String>,
    /// Only those that were deleted before this time.
    #[arg(long, value_name = "TIME")]
    until: Option<String>,
    /// Only ids that begin with this text.
    #[arg(long, value_name = "TEXT")]
    prefix: Option<String>,
}

#[derive(Debug, Args)]
pub(super) struct Undelete {
    /// Devices, or modules as DEVICE/MODULE.
    #[arg(value_name = "ID", required_unless_present = "since", conflicts_with = "Filter")]
    ids: Vec<String>,
    #[command(flatten)]
    filter: Filter,
    /// Which of several deleted devices with this id. Without it: the last one, or with --since the first one.
    #[arg(long, value_name = "NUMBER", conflicts_with = "Filter")]
    generation: Option<String>,
    /// Delete a device that has taken the id. That one can then be undeleted itself.
    #[arg(long)]
    replace: bool,
}

impl Filter {
    async fn find(self, client: &Client) -> Result<Vec<DeletedDevice>, Failure> {
        let request = ListDeletedDevicesRequest {
            from: times::optional(self.since.as_deref())?,
            until: times::optional(self.until.as_deref())?,
            prefix: self.prefix.unwrap_or_default(),
            page_size: 1_000,
            page_token: String::new(),
        };
        Ok(client.all(request, |page| page.devices).await?)
    }
}

pub(super) async fn list(
    filter: Filter,
    client: &Client,
    out: &mut Output<'_>,
) -> Result<(), Failure> {
    let mut all = filter.find(client).await?;
    all.sort_by_key(|it| it.deleted.map(|at| (at.seconds, at.nanos)));
    out.list(&all, json::of, &["ID", "DELETED", "MODULES", "GENERATION", "NOTE"], |it, table| {
        let note = match (it.superseded, it.id_taken) {
            (true, _) => "another one was undeleted",
            (false, true) => "the id is taken",
            (false, false) => "",
        };
        let (id, deleted) = (json::name(&it.device_id, &it.module_id), json::time_cell(it.deleted));
        table.row([id.as_str(), &deleted, &it.modules.to_string(), &it.generation_id, note]);
    })
}

pub(super) async fn call(
    Undelete { mut ids, filter, generation, replace }: Undelete,
    client: &Client,
    out: &mut Output<'_>,
) -> Result<(), Failure> {
    // As in the hub's list, a device comes before its modules and its children.
    ids.sort();
    let named = |id: &String| {
        let (device, module) = id.split_once('/').unwrap_or((id.as_str(), ""));
        DeletedDevice {
            device_id: device.to_owned(),
            module_id: module.to_owned(),
            generation_id: generation.clone().unwrap_or_default(),
            ..DeletedDevice::default()
        }
    };
    let mut wanted =
        if ids.is_empty() { filter.find(client).await? } else { ids.iter().map(named).collect() };
    wanted.retain(|it| !it.superseded);
    wanted.dedup_by_key(|it| json::name(&it.device_id, &it.module_id));
    if wanted.is_empty() {
        eprintln!("drover: nothing to undelete: drover devices deleted lists what is kept");
    }
    let mut failed = 0;
    for some in wanted.chunks(BULK_MAX) {
        let results =
            client.call(UndeleteDevicesRequest { devices: some.to_vec(), replace }).await?.results;
        failed += results.iter().filter(|it| it.error.is_some()).count();
        out.list(&results, json::of, &["ID", "RESULT"], |it, table| {
            let result = it.error.as_ref().map_or("undeleted", |error| &error.message);
            table.row([json::name(&it.device_id, &it.module_id).as_str(), result]);
        })?;
    }
    match failed {
        0 => Ok(()),
        _ => Err(Failure::Failed(format!("{} undeleted, {failed} failed", wanted.len() - failed))),
    }
}
