//! `drover devices replace`: shows the plan of a replacement, and has the hub carry it out.

use clap::Args;
use drover_proto::admin::ReplaceDeviceRequest;

use super::client::Client;
use super::output::{Form, Output};
use super::{Failure, json};

#[derive(Debug, Args)]
pub(super) struct Arguments {
    /// The device that leaves. It is disabled, and keeps its history.
    old: String,
    /// The device that takes its place. It must be registered.
    new: String,
    /// Only show the plan.
    #[arg(long)]
    dry_run: bool,
}

pub(super) async fn call(
    Arguments { old, new, dry_run }: Arguments,
    client: &Client,
    out: &mut Output<'_>,
) -> Result<(), Failure> {
    let request = |dry_run| ReplaceDeviceRequest { id: old.clone(), new_id: new.clone(), dry_run };
    if out.form() == Form::Json {
        return out.json(&json::of(&client.call(request(dry_run)).await?));
    }
    let plan = client.call(request(true)).await?;
    for step in &plan.steps {
        out.line(&format!("- {step}"))?;
    }
    for warning in &plan.warnings {
        out.line(&format!("Warning: {warning}"))?;
    }
    if plan.steps.is_empty() {
        return out.line(&format!("{new} has already replaced {old}."));
    }
    if dry_run {
        return out.line("This was a dry run: nothing was changed.");
    }
    client.call(request(false)).await?;
    out.line(&format!("{new} has replaced {old}."))
}
