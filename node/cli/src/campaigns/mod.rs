//! `drover campaigns`: roll firmware out in phases, watch it, and intervene.

mod devices;
mod plan;
mod view;
mod watch;

use clap::{Args, Subcommand};
use drover_core::firmware::state::State;
use drover_core::json::parse_object;
use drover_proto::admin::{
    Campaign, CampaignControl, ControlCampaignRequest, GetCampaignRequest, ListCampaignsRequest,
    StartCampaignRequest,
};
use serde_json::Value;

use super::client::Client;
use super::grammar::{Common, about};
use super::output::{Form, Output};
use super::{Failure, definitions, json};

#[derive(Debug, Subcommand)]
#[command(mut_subcommands = about(
    "Show a campaign's phases, the gate's numbers and all decisions",
    "List the campaigns, the oldest first",
    "Delete a campaign that has ended",
))]
pub(super) enum Command {
    /// Start to roll out a firmware.
    Start(Box<plan::Plan>),
    #[command(flatten)]
    Common(Common),
    /// Follow a campaign until it ends. The exit code is 0 if all phases have passed, and 8 if it has stopped.
    Watch { name: String },
    /// Show the state of each device in a campaign.
    Devices(devices::Arguments),
    /// Let the next phase begin, or let the campaign grow.
    Approve {
        #[command(flatten)]
        decision: Decision,
        /// Approve this number of devices for the whole campaign, instead of the next phase.
        #[arg(long = "max-devices", value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..))]
        devices: Option<u32>,
    },
    /// Begin the next phase now, although this one has not passed.
    Next(Decision),
    /// Make no further offers. Devices that are under way continue.
    Pause(Decision),
    /// Continue after a pause. After a pause for harm, this accepts the failures so far.
    Resume(Decision),
    /// Give each failed or lost device one more attempt.
    Retry(Decision),
    /// Withdraw the offers, and ask devices under way to stop. Updated devices keep the version.
    Cancel(Decision),
    /// Cancel, and return each updated device to the version that it ran before.
    Rollback(Decision),
}

#[derive(Debug, Args)]
pub(super) struct Decision {
    name: String,
    /// Your name, for the campaign's log.
    #[arg(long, value_name = "NAME", env = "USER", default_value = "", hide_env_values = true)]
    by: String,
}

/// A campaign with its document parsed.
struct Report {
    name: String,
    document: Value,
    state: State,
    campaign: Campaign,
}

pub(super) async fn call(
    command: Command,
    client: &Client,
    out: &mut Output<'_>,
) -> Result<(), Failure> {
    let control = async |Decision { name, by }, control: CampaignControl, devices| {
        client.call(ControlCampaignRequest { name, control: control.into(), devices, by }).await
    };
    let campaign = match command {
        Command::Start(plan) => return start(&plan, client, out).await,
        Command::Common(Common::List) => return list(client, out).await,
        Command::Common(Common::Get { name }) => return show(&get(client, &name).await?, out),
        Command::Watch { name } => return watch::call(&name, client, out).await,
        Command::Devices(arguments) => return devices::call(arguments, client, out).await,
        Command::Common(Common::Delete { name, if_match }) => {
            return definitions::delete(client, "campaign", name, if_match).await;
        }
        Command::Approve { decision, devices } => {
            control(decision, CampaignControl::Approve, devices.unwrap_or(0)).await?
        }
        Command::Next(decision) => control(decision, CampaignControl::Next, 0).await?,
        Command::Pause(decision) => control(decision, CampaignControl::Pause, 0).await?,
        Command::Resume(decision) => control(decision, CampaignControl::Resume, 0).await?,
        Command::Retry(decision) => control(decision, CampaignControl::Retry, 0).await?,
        Command::Cancel(decision) => control(decision, CampaignControl::Cancel, 0).await?,
        Command::Rollback(decision) => control(decision, CampaignControl::Rollback, 0).await?,
    };
    let report = Report::read(campaign)?;
    let decided = report.state.log.last().map_or("", |entry| &entry.text);
    out.either(&json::of(&report.campaign), decided)
}

async fn start(plan: &plan::Plan, client: &Client, out: &mut Output<'_>) -> Result<(), Failure> {
    let request = StartCampaignRequest { name: plan.name.clone(), document: plan.document()? };
    let report = Report::read(client.call(request).await?)?;
    let (name, url) = (&report.name, report.text("url"));
    let text = format!("Started. Devices download from {url}. Next: drover campaigns watch {name}");
    out.either(&json::of(&report.campaign), &text)
}

async fn get(client: &Client, name: &str) -> Result<Report, Failure> {
    Report::read(client.call(GetCampaignRequest { name: name.to_owned() }).await?)
}

async fn list(client: &Client, out: &mut Output<'_>) -> Result<(), Failure> {
    let campaigns = client.all(ListCampaignsRequest::default(), |page| page.campaigns).await?;
    let mut reports = campaigns.into_iter().map(Report::read).collect::<Result<Vec<_>, _>>()?;
    reports.sort_by_key(|report| report.state.start);
    let columns = ["NAME", "FIRMWARE", "STATUS", "PHASE", "DEVICES", "UPDATED", "FAILED", "START"];
    let whole = |report: &Report| json::of(&report.campaign);
    out.list(&reports, whole, &columns, |report @ Report { state, .. }, table| {
        let total = state.counts.total();
        table.row([
            report.name.clone(),
            report.text("firmware").to_owned(),
            state.status.name().to_owned(),
            format!("{}/{}", state.phase, state.counts.phases.len()),
            total.devices().to_string(),
            total.succeeded.saturating_sub(state.counts.rollbacks.succeeded).to_string(),
            total.failures().to_string(),
            view::time(state.start),
        ]);
    })
}

fn show(report: &Report, out: &mut Output<'_>) -> Result<(), Failure> {
    if out.form() == Form::Json {
        return out.json(&json::of(&report.campaign));
    }
    let Report { name, state, .. } = report;
    let (firmware, devices) = (report.text("firmware"), report.text("devices"));
    let parts = [
        vec![format!("{name}: {firmware} for {devices}"), state.summary.clone()],
        Vec::from_iter(view::window(&report.document["window"])),
        view::bars(state),
        view::left_out(&state.counts),
        view::gate(state),
        state.log.iter().map(view::decision).collect(),
    ];
    let parts: Vec<_> = parts.into_iter().filter(|lines| !lines.is_empty()).collect();
    parts.join(&String::new()).iter().try_for_each(|line| out.line(line))
}

impl Report {
    fn read(campaign: Campaign) -> Result<Self, Failure> {
        let definition = campaign.definition.clone().unwrap_or_default();
        let document = definitions::document(&definition);
        let state = parse_object(document["state"].to_string().as_bytes()).unwrap_or_default();
        let state = State::read(&state).map_err(|problem| {
            Failure::Failed(format!(
                "cannot read the campaign ({problem}): use the hub's version of drover"
            ))
        })?;
        Ok(Self { name: definition.name, document, state, campaign })
    }

    /// A member of the plan.
    fn text(&self, member: &str) -> &str {
        definitions::text(&self.document, member)
    }
}
