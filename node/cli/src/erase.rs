//! `drover devices erase`: erases what the hub remembers of a device, and names the places that it cannot reach.

use drover_proto::admin::EraseDeviceRequest;
use tonic::Request;

use super::client::Client;
use super::credentials::Identity;
use super::firmware::bar::size;
use super::output::{Form, Output, counted};
use super::{Failure, json, progress};

pub(super) async fn call(
    Identity { id, module }: Identity,
    client: &Client,
    out: &mut Output<'_>,
) -> Result<(), Failure> {
    let name = json::name(&id, &module);
    // A large shard takes longer than the usual deadline.
    let request = Request::new(EraseDeviceRequest { device_id: id, module_id: module });
    let work = async { Ok(client.send(request).await?) };
    let erased = progress::show(|| format!("erasing {name} …"), work).await?;
    if out.form() == Form::Json {
        return out.json(&json::of(&erased));
    }
    out.line(&format!(
        "Erased {name}: {} of messages and events, its rollups, and {}.",
        size(erased.bytes),
        counted(erased.files, "uploaded file")
    ))?;
    out.line("Each running node removes them from its disk within a day.")?;
    if erased.exists {
        out.line("It is still registered. To remove its twin, commands and alarms, delete it and erase it again.")?;
    }
    out.line("The hub cannot reach copies in:")?;
    erased.out_of_reach.iter().try_for_each(|place| out.line(&format!("  - {place}")))
}
