//! `drover twins`: shows and changes the tags and properties of a twin.

use clap::{Args, Subcommand};
use drover_core::json::parse_object;
use drover_core::twin::TwinUpdate;
use drover_proto::admin::{
    GetHubRequest, GetTwinRequest, SetHistoryCutoffRequest, Twin, UpdateTwinRequest,
};

use super::Failure;
use super::client::Client;
use super::credentials::Identity;
use super::json::{self, Printed};
use super::output::{Form, Output};

#[derive(Debug, Subcommand)]
pub(super) enum Command {
    /// Show a twin.
    Get(Identity),
    /// Merge into tags and desired properties; null deletes a member. A connected device is notified.
    Patch {
        #[command(flatten)]
        change: Change,
        /// Date the tags back: scopes and consumption count them from this time (2026-11-22T10:00:00Z), or from this long ago (3d).
        #[arg(long, value_name = "TIME", requires = "tags")]
        since: Option<String>,
    },
    /// Replace tags and desired properties. A section that is not given becomes empty.
    Replace(Change),
    /// Restore the tags and desired properties of an earlier time. Shows a preview first.
    Restore(super::past::Restore),
    /// Move a device to another customer: merge into its tags, and hide its past from all scopes. Purges its reported properties, waiting commands
    /// and retained messages. It cannot be undone.
    SetHistoryCutoff {
        /// The device.
        id: String,
        /// A JSON object, @FILE, or - for standard input. Without it, the tags stay.
        #[arg(long, value_name = "JSON")]
        tags: Option<String>,
        /// Change it only if it still has this etag.
        #[arg(long, value_name = "ETAG", default_value = "", hide_default_value = true)]
        if_match: String,
    },
}

#[derive(Debug, Args)]
pub(super) struct Change {
    #[command(flatten)]
    identity: Identity,
    /// A JSON object, @FILE, or - for standard input.
    #[arg(long, value_name = "JSON", required_unless_present = "desired")]
    tags: Option<String>,
    /// A JSON object, @FILE, or - for standard input.
    #[arg(long, value_name = "JSON")]
    desired: Option<String>,
    /// Change it only if it still has this etag.
    #[arg(long, value_name = "ETAG", default_value = "")]
    if_match: String,
    /// Change it only if the desired properties still have this version.
    #[arg(long, value_name = "VERSION", default_value_t = 0, hide_default_value = true)]
    if_desired_version: u64,
}

pub(super) async fn call(
    command: Command,
    client: &Client,
    out: &mut Output<'_>,
) -> Result<(), Failure> {
    let mut twins = client.twins();
    let twin = match command {
        Command::Get(Identity { id, module }) => {
            let request = GetTwinRequest { device_id: id, module_id: module };
            twins.get_twin(client.request(request)).await?
        }
        Command::Patch { change, since } => {
            let since = super::times::optional(since.as_deref())?;
            let request = change.checked(client, TwinUpdate::Merge).await?;
            twins.patch_twin(client.request(UpdateTwinRequest { since, ..request })).await?
        }
        Command::Replace(change) => {
            twins
                .replace_twin(client.request(change.checked(client, TwinUpdate::Replace).await?))
                .await?
        }
        Command::SetHistoryCutoff { id, tags, if_match } => {
            let request = SetHistoryCutoffRequest { device_id: id, tags: section(tags)?, if_match };
            twins.set_history_cutoff(client.request(request)).await?
        }
        Command::Restore(restore) => return super::past::restore(restore, client, out).await,
    };
    show(twin.get_ref(), out)
}

/// The first twin of a new device or module.
#[derive(Debug, Args)]
pub(super) struct NewTwin {
    /// Tags of its twin: a JSON object, @FILE, or - for standard input.
    #[arg(long, value_name = "JSON")]
    tags: Option<String>,
    /// Desired properties of its twin: a JSON object, @FILE, or - for standard input.
    #[arg(long, value_name = "JSON")]
    desired: Option<String>,
}

impl NewTwin {
    /// Tags and desired properties; empty for none.
    pub(super) fn sections(self) -> Result<(String, String), Failure> {
        Ok((section(self.tags)?, section(self.desired)?))
    }
}

fn section(argument: Option<String>) -> Result<String, Failure> {
    argument.as_deref().map_or(Ok(String::new()), json::object_argument)
}

impl Change {
    async fn checked(
        self,
        client: &Client,
        mode: TwinUpdate,
    ) -> Result<UpdateTwinRequest, Failure> {
        let request = self.request()?;
        super::types::warn_of_unknown(client, &request.tags).await;
        warn_of_move(client, &request, mode).await;
        Ok(request)
    }

    fn request(self) -> Result<UpdateTwinRequest, Failure> {
        Ok(UpdateTwinRequest {
            device_id: self.identity.id,
            module_id: self.identity.module,
            if_match: self.if_match,
            if_desired_version: self.if_desired_version,
            tags: section(self.tags)?,
            desired: section(self.desired)?,
            since: None,
        })
    }
}

/// Prints a note if a scope names a tag that is written or dropped. The tags of a module decide no scope.
async fn warn_of_move(client: &Client, request: &UpdateTwinRequest, mode: TwinUpdate) {
    let mut tags = parse_object(request.tags.as_bytes()).unwrap_or_default();
    let get = GetTwinRequest { device_id: request.device_id.clone(), module_id: String::new() };
    if mode == TwinUpdate::Replace
        && let Ok(twin) = client.call(get).await
    {
        tags.extend(parse_object(twin.tags.as_bytes()).unwrap_or_default());
    }
    if tags.is_empty() || !request.module_id.is_empty() {
        return;
    }
    let Ok(hub) = client.call(GetHubRequest {}).await else { return };
    if let Some(tag) = hub.scope_tags.iter().find(|tag| tags.contains_key(tag.as_str())) {
        eprintln!(
            "note: a scope names the tag {tag}. A new scope does not see the time under another value, but it gets the reported properties. To remove them, run: drover twins set-history-cutoff {}",
            request.device_id
        );
    }
}

/// Twins are printed as JSON for people, too: over several lines and without metadata.
pub(super) fn show(twin: &Twin, out: &mut Output<'_>) -> Result<(), Failure> {
    match out.form() {
        Form::Json => out.json(&json::of(twin)),
        Form::People => out.document(&for_people(twin.clone())),
    }
}

fn for_people(mut twin: Twin) -> Printed {
    for section in [&mut twin.desired, &mut twin.reported].into_iter().flatten() {
        section.metadata.clear();
    }
    json::of(&twin)
}

#[cfg(test)]
mod tests {
    use drover_proto::admin::TwinSection;

    use super::*;
    use crate::output::json_text;

    #[test]
    fn a_twin_is_shown_as_the_document_it_is() {
        let properties = r#"{"rate":5.50,"serial":4503599627370495}"#.to_owned();
        let section = TwinSection { properties, version: 2, metadata: "{}".to_owned() };
        let twin = Twin {
            device_id: "pump".to_owned(),
            etag: "4".to_owned(),
            version: 3,
            tags: "{}".to_owned(),
            desired: Some(section),
            ..Twin::default()
        };
        assert_eq!(
            json_text(&for_people(twin)),
            r#"{"deviceId":"pump","etag":"4","properties":{"desired":{"$version":2,"rate":5.50,"serial":4503599627370495},"reported":null},"tags":{},"version":3}"#
        );
    }
}
