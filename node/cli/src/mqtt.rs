//! `drover mqtt`: the users of the broker, their sessions, retained messages, and why a topic is denied.

use clap::Subcommand;
use drover_proto::admin::{
    ExplainTopicRequest, ListDenialsRequest, ListMqttSessionsRequest, ListRetainedRequest,
};

use super::client::{Client, HubArguments};
use super::output::{Form, Output, Table};
use super::{Failure, json, mqtt_users};

const PAGE_SIZE: u32 = 1_000;
/// The start of a payload that a table shows.
const SHOWN_BYTES: u32 = 60;

#[derive(Debug, Subcommand)]
pub(super) enum Command {
    /// Manage the logins of back ends, and those that devices share.
    #[command(subcommand)]
    Users(mqtt_users::Command),
    /// List the sessions of back ends, connected or stored.
    Sessions {
        /// Only those of this user.
        user: Option<String>,
    },
    /// List retained messages.
    Retained {
        /// Only the topics of this filter.
        #[arg(default_value = "#")]
        filter: String,
    },
    /// Explain whether a user or a device may publish on a topic and subscribe to it.
    Why {
        /// The name of a user, or the id of a device.
        user: String,
        /// A topic or a filter.
        topic: String,
        /// The client id, for a user whose patterns have %c.
        #[arg(long, value_name = "ID")]
        client_id: Option<String>,
    },
    /// List the latest refusals of connections, logins and topics at all nodes.
    Denials,
}

pub(super) async fn call(
    command: Command,
    connection: &HubArguments,
    out: &mut Output<'_>,
) -> Result<(), Failure> {
    let client = || connection.client();
    match command {
        Command::Users(command) => mqtt_users::call(command, connection, out).await,
        Command::Sessions { user } => sessions(user.unwrap_or_default(), &client()?, out).await,
        Command::Retained { filter } => retained(filter, &client()?, out).await,
        Command::Why { user, topic, client_id } => {
            let client_id = client_id.unwrap_or_default();
            why(ExplainTopicRequest { user, topic, client_id }, &client()?, out).await
        }
        Command::Denials => denials(&client()?, out).await,
    }
}

async fn sessions(user: String, client: &Client, out: &mut Output<'_>) -> Result<(), Failure> {
    let request = ListMqttSessionsRequest { user, page_size: PAGE_SIZE, ..Default::default() };
    let sessions = client.all(request, |page| page.sessions).await?;
    let columns = ["USER", "CLIENT ID", "CONNECTED", "SINCE", "EXPIRES", "LAG", "MISSED"];
    out.list(&sessions, json::of, &columns, |session, table| {
        let at_node = format!("at node {}", session.connected_node);
        table.row([
            session.user.as_str(),
            &session.client_id,
            if session.connected { &at_node } else { "no" },
            &json::time_cell(session.since),
            &json::time_cell(session.expires),
            &session.lag.to_string(),
            &session.missed.to_string(),
        ]);
    })
}

/// Prints a thousand messages at a time, so that a million need little memory.
async fn retained(filter: String, client: &Client, out: &mut Output<'_>) -> Result<(), Failure> {
    let payload_bytes_max = if out.form() == Form::Json { 0 } else { SHOWN_BYTES };
    let page_token = String::new();
    let request =
        ListRetainedRequest { filter, page_size: PAGE_SIZE, page_token, payload_bytes_max };
    let (mut pages, mut messages) = (client.pages(request), Vec::new());
    while let Some(page) = pages.next().await? {
        messages.extend(page.messages);
        let is_due = payload_bytes_max == 0 || messages.len() >= PAGE_SIZE as usize;
        if !is_due && !page.next_page_token.is_empty() {
            continue;
        }
        messages.sort_by(|a, b| a.topic.cmp(&b.topic));
        out.list(&messages, json::of, &["TOPIC", "FROM", "BYTES", "PAYLOAD"], |message, table| {
            table.row([
                message.topic.as_str(),
                name(&message.device_id, &message.user),
                &message.payload_bytes.to_string(),
                &json::body_text(&message.payload),
            ]);
        })?;
        messages.clear();
    }
    Ok(())
}

async fn why(
    request: ExplainTopicRequest,
    client: &Client,
    out: &mut Output<'_>,
) -> Result<(), Failure> {
    let user = request.user.clone();
    let answer = client.call(request).await?;
    if out.form() == Form::Json {
        return out.json(&json::of(&answer));
    }
    out.line(&format!("{user} is {}.", answer.identity))?;
    let mut table = Table::new(&["TO", "ALLOWED", "REASON"]);
    for (action, decision) in [("publish", answer.publish), ("subscribe", answer.subscribe)] {
        let decision = decision.unwrap_or_default();
        table.row([action, if decision.allowed { "yes" } else { "no" }, &decision.reason]);
    }
    out.table(&table)
}

async fn denials(client: &Client, out: &mut Output<'_>) -> Result<(), Failure> {
    let answer = client.call(ListDenialsRequest {}).await?;
    let columns = ["LAST", "CLIENT", "ADDRESS", "TIMES", "REASON"];
    out.list(&answer.denials, json::of, &columns, |denial, table| {
        let client = name(&denial.device_id, &denial.user);
        table.row([
            json::time_cell(denial.last).as_str(),
            if client.is_empty() { "(unknown)" } else { client },
            &denial.address,
            &denial.count.to_string(),
            &denial.reason,
        ]);
    })?;
    if answer.silent_nodes.is_empty() || out.form() == Form::Json {
        return Ok(());
    }
    out.line(&format!("These nodes did not answer: {}.", answer.silent_nodes.join(", ")))
}

fn name<'a>(device: &'a str, user: &'a str) -> &'a str {
    if device.is_empty() { user } else { device }
}
