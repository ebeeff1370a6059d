//! `drover cluster ca`: prints and rotates the hub's CA. Also the line about it in the status.

use clap::Subcommand;
use drover_proto::admin::{CaStatus, FinishCaRotationRequest, RotateCaRequest};
use serde_json::json;

use crate::client::HubArguments;
use crate::members::said;
use crate::output::{Form, Output};
use crate::{Failure, files, json};

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Fetch the certificate of the hub's own CA from the hub. During a rotation it is the new one.
    Get,
    /// Create a new CA. Until the rotation is finished, clients may trust the previous CA, the new one, or both.
    Rotate,
    /// Finish the rotation. Clients that trust only the previous CA can no longer connect. This cannot be undone.
    Finish,
}

pub(crate) async fn call(
    command: Option<Command>,
    connection: &HubArguments,
    out: &mut Output<'_>,
) -> Result<(), Failure> {
    match command {
        None => {
            let missing = "no CA was found: run this on a node, as root or as the node's user";
            let file = connection.ca_file().ok_or_else(|| Failure::Usage(missing.to_owned()))?;
            print(&files::read_text(&file.to_string_lossy())?, out)
        }
        Some(Command::Get) => {
            let missing = "this hub has no CA of its own: use the CA that signed tls.certificate";
            let ca = connection.client()?.cluster_status().await?.ca;
            print(&ca.ok_or_else(|| Failure::Failed(missing.to_owned()))?.certificate, out)
        }
        Some(Command::Rotate) => {
            connection.client()?.call(RotateCaRequest {}).await?;
            said(out, "The hub has a new CA. The previous one still works. Next:")?;
            said(out, "1. drover cluster ca get > new-ca.pem")?;
            said(out, "2. Install it on every device and client that trusts the previous CA")?;
            said(out, "3. drover cluster ca finish")
        }
        Some(Command::Finish) => {
            connection.client()?.call(FinishCaRotationRequest {}).await?;
            said(
                out,
                "The previous CA is retired. Create a backup now: older ones would restore it",
            )
        }
    }
}

fn print(pem: &str, out: &mut Output<'_>) -> Result<(), Failure> {
    match out.form() {
        Form::Json => out.json(&json!({ "certificate": pem })),
        Form::People => pem.lines().try_for_each(|line| out.line(line)),
    }
}

pub(crate) fn summary(ca: &CaStatus) -> String {
    let current = format!("CA: valid until {}", json::time_cell(ca.expires));
    if ca.previous_expires.is_none() {
        return current;
    }
    let nodes: Vec<_> = ca.waiting_for.iter().map(|number| format!("node {number}")).collect();
    let next = if nodes.is_empty() {
        "When all clients trust the new one: drover cluster ca finish".to_owned()
    } else {
        format!("Waiting for {}", nodes.join(", "))
    };
    let previous = json::time_cell(ca.previous_expires);
    format!("{current}. Rotation in progress: the previous CA is valid until {previous}. {next}")
}
