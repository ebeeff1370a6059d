//! `drover cluster resume`: shows what a restored or recovered hub holds, and lets it act on devices again.

use clap::{Args, ValueEnum};
use drover_proto::admin::{
    ListPausedRequest, ListPausedResponse, PausedCommands, ResumeClusterRequest,
};

use super::client::Client;
use super::members::said;
use super::output::{Form, Output, Table, counted};
use super::{Failure, json};

/// What other commands say about a paused hub.
pub const PAUSED: &str = "Commands, jobs and campaigns are paused. After a restore, the hub also admits no device and calls no other system. To see what waits: drover cluster resume";

#[derive(Debug, Args)]
pub(super) struct Resume {
    /// Resume the hub, and do this with the paused commands. Without it, nothing is changed.
    #[arg(long, value_name = "CHOICE")]
    commands: Option<Choice>,
    /// Resume a restored hub without replaying the revocations and erasures in backup.url. Repeat them yourself first.
    #[arg(long, requires = "commands")]
    without_revocations: bool,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Choice {
    Send,
    Discard,
}

pub(super) async fn call(
    resume: Resume,
    client: &Client,
    out: &mut Output<'_>,
) -> Result<(), Failure> {
    let (commands, text) = match resume.commands {
        None => return show(&paused(client).await?, out),
        Some(Choice::Send) => (PausedCommands::Send, "Resumed. The paused commands are sent"),
        Some(Choice::Discard) => {
            (PausedCommands::Discard, "Resumed. The paused commands are purged")
        }
    };
    let without_revocations = resume.without_revocations;
    client.call(ResumeClusterRequest { commands: commands.into(), without_revocations }).await?;
    said(out, text)
}

/// All pages as one.
async fn paused(client: &Client) -> Result<ListPausedResponse, Failure> {
    let mut pages = client.pages(ListPausedRequest { page_size: 1_000, page_token: String::new() });
    let mut all = ListPausedResponse::default();
    while let Some(page) = pages.next().await? {
        all.since = page.since;
        all.work.extend(page.work);
        all.publications = all.publications.or(page.publications);
        all.commands.extend(page.commands);
    }
    Ok(all)
}

fn show(paused: &ListPausedResponse, out: &mut Output<'_>) -> Result<(), Failure> {
    if out.form() == Form::Json {
        return out.json(&json::of(paused));
    }
    let Some(since) = &paused.since else { return out.line("The hub is not paused") };
    let time = |time: Option<_>| time.as_ref().map(json::time_text).unwrap_or_default();
    if !paused.commands.is_empty() {
        let mut table = Table::new(&["DEVICE", "COMMAND", "QUEUED", "EXPIRES", "BODY"]);
        for it in &paused.commands {
            let (queued, expires) = (time(it.queued), time(it.expires));
            table.row([&it.device_id, &it.message_id, &queued, &expires, &it.preview]);
        }
        out.table(&table)?;
    }
    if !paused.work.is_empty() {
        let mut table = Table::new(&["KIND", "NAME", "CREATED"]);
        for it in &paused.work {
            table.row([&it.kind, &it.name, &time(it.created)]);
        }
        out.table(&table)?;
    }
    let publications = paused.publications.clone().unwrap_or_default();
    if !publications.listed.is_empty() {
        let mut table = Table::new(&["TOPIC", "RETAINED", "PAYLOAD"]);
        for it in &publications.listed {
            table.row([
                it.topic.as_str(),
                if it.retained { "yes" } else { "no" },
                it.preview.as_str(),
            ]);
        }
        out.table(&table)?;
    }
    let [campaigns, reports, rules] = ["campaign", "report", "rule"]
        .map(|kind| paused.work.iter().filter(|it| it.kind == kind).count());
    out.line(&format!(
        "Paused since {}: {}, {}, {}, {}, {}{}",
        json::time_text(since),
        counted(paused.commands.len() as u64, "command"),
        counted((paused.work.len() - campaigns - reports - rules) as u64, "job"),
        counted(campaigns as u64, "campaign"),
        counted(reports as u64, "report"),
        if publications.partial { "at least " } else { "" },
        counted(publications.count, "MQTT publication"),
    ))?;
    out.line(
        "MQTT publications and the twin changes of rules are sent or discarded with the commands.",
    )?;
    out.line("Devices may have carried out some of these already. Cancel those that must not run, then run one of:")?;
    out.line("drover cluster resume --commands send")?;
    out.line("drover cluster resume --commands discard")
}
