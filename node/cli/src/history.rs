//! `drover history`: shows and repairs the files that hold old messages and rollups.

use clap::Subcommand;
use drover_proto::admin::{AcceptGapRequest, NodeStatus, ScrubHistoryRequest};

use super::client::Client;
use super::firmware::bar::size;
use super::members::said;
use super::output::{Form, Output, Table, counted};
use super::{Failure, json};

#[derive(Debug, Subcommand)]
pub(super) enum Command {
    /// Show each node's files, what it has yet to fetch, and the files that are lost.
    Status,
    /// Let every node read and check all its data now. Each also does this once a month.
    Scrub,
    /// Give up a lost file for good. Readers then skip its messages and count them.
    AcceptGap {
        /// As `drover history status` shows it.
        file: String,
    },
}

pub(super) async fn call(
    command: Command,
    client: &Client,
    out: &mut Output<'_>,
) -> Result<(), Failure> {
    match command {
        Command::Status => status(&client.cluster_status().await?.nodes, out),
        Command::Scrub => match client.call(ScrubHistoryRequest {}).await?.unreachable_nodes[..] {
            [] => said(out, "The nodes are checking their data: drover history status"),
            [node, ..] => Err(Failure::Failed(format!(
                "node {node} does not answer: only the reachable nodes are checking their data"
            ))),
        },
        Command::AcceptGap { file } => {
            let accepted = client.call(AcceptGapRequest { file }).await?;
            out.either(&json::of(&accepted), &format!("Gave up {}", accepted.content))
        }
    }
}

fn status(nodes: &[NodeStatus], out: &mut Output<'_>) -> Result<(), Failure> {
    let number = |node: &NodeStatus| node.member.as_ref().map_or(0, |member| member.number);
    let row = |node: &NodeStatus, table: &mut Table| {
        let number = number(node).to_string();
        let Some(history) = &node.history else {
            return table.row([&number, "unreachable", "", "", "", ""]);
        };
        table.row([
            number,
            history.files.to_string(),
            size(history.bytes),
            format!("{} ({})", history.missing_files, size(history.missing_bytes)),
            history.damaged_files.to_string(),
            if history.scrubbing {
                "running".to_owned()
            } else {
                json::time_cell(history.scrubbed)
            },
        ]);
    };
    let printed = |node: &NodeStatus| serde_json::json!({ "node": number(node), "history": node.history.as_ref().map(json::of) });
    out.list(
        nodes,
        printed,
        &["NODE", "FILES", "SIZE", "TO FETCH", "FOUND DAMAGED", "LAST SCRUB"],
        row,
    )?;
    let lost: Vec<_> =
        nodes.iter().flat_map(|node| &node.history).flat_map(|it| &it.lost).collect();
    if out.form() == Form::People && !lost.is_empty() {
        out.line("")?;
        out.line(&format!("No reachable node has {}:", counted(lost.len() as u64, "file")))?;
        for file in lost {
            out.line(&format!("  {}", file.name))?;
            out.line(&format!("    {}", file.content))?;
        }
        out.line("Start the nodes that are down, or run drover cluster backup repair. As a last resort: drover history accept-gap FILE")?;
    }
    Ok(())
}
