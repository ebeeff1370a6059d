//! `drover commands`: sends commands to devices, shows and changes their mailboxes, reads feedback.

use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};
use drover_base::clock;
use drover_proto::admin::read_feedback_request::From as Start;
use drover_proto::admin::send_command_request::Expiry;
use drover_proto::admin::{
    Acknowledgement, CancelCommandRequest, Command as Shown, CommandState, CommitCursorRequest,
    Feedback, GetCommandRequest, ListCommandsRequest, Property, PurgeCommandsRequest,
    ReadFeedbackRequest, ReadFeedbackResponse, SendCommandRequest,
};
use futures::stream::{self, BoxStream};
use futures::{StreamExt as _, TryStreamExt as _};

use super::client::Client;
use super::credentials::Identity;
use super::json;
use super::messages::shards;
use super::output::{Form, Output};
use super::times::{later, length};
use super::{Failure, send_many};

const PAGE: u32 = 500;

#[derive(Debug, Subcommand)]
pub(super) enum Command {
    /// Queue a command for a device or module.
    Send(Send),
    /// Queue a command for many devices.
    SendMany(send_many::Arguments),
    /// List pending and recently ended commands.
    List {
        #[command(flatten)]
        identity: Identity,
        /// Include the bodies of pending commands.
        #[arg(long)]
        bodies: bool,
    },
    /// Cancel a pending command.
    Cancel(One),
    /// Cancel all pending commands.
    Purge(Identity),
    /// Show the history of one command: when it was queued, which nodes delivered it, how it ended.
    History(One),
    /// Read how commands ended. Only commands that were sent with --ack give feedback.
    Feedback(ReadFeedback),
}

#[derive(Debug, Args)]
pub(super) struct Send {
    #[command(flatten)]
    identity: Identity,
    #[command(flatten)]
    sending: Sending,
}

/// The content of a command and its delivery options.
#[derive(Debug, Clone, Args)]
pub(super) struct Sending {
    /// The body: the text itself, @FILE, or - for standard input.
    body: String,
    /// Send the body although it looks like JSON and is none.
    #[arg(long)]
    text: bool,
    /// An id for deduplication. A second command with the same id is not queued for the device.
    #[arg(long, value_name = "ID", default_value = "", hide_default_value = true)]
    message_id: String,
    /// Replace pending commands that have this key.
    #[arg(long, value_name = "KEY", default_value = "", hide_default_value = true)]
    key: String,
    /// Which outcomes to give feedback for.
    #[arg(long, value_enum, default_value_t = Ack::None)]
    ack: Ack,
    /// Time until the command expires, such as 10m or 2h.
    #[arg(long, value_name = "DURATION", value_parser = length)]
    ttl: Option<Duration>,
    /// The earliest delivery, as a time (2026-11-22T10:00:00Z) or a delay (10m).
    #[arg(long, value_name = "TIME")]
    at: Option<String>,
    #[arg(long, value_name = "TYPE", default_value = "", hide_default_value = true)]
    content_type: String,
    #[arg(long, value_name = "ENCODING", default_value = "", hide_default_value = true)]
    content_encoding: String,
    #[arg(long, value_name = "ID", default_value = "", hide_default_value = true)]
    correlation_id: String,
    /// An application property. Can be repeated.
    #[arg(long = "property", value_name = "KEY[=VALUE]")]
    properties: Vec<String>,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
pub(super) enum Ack {
    None,
    Positive,
    Negative,
    Full,
}

#[derive(Debug, Args)]
pub(super) struct One {
    #[command(flatten)]
    identity: Identity,
    /// The message id of the command.
    message_id: String,
}

#[derive(Debug, Args)]
pub(super) struct ReadFeedback {
    /// Only this shard. Without it, all shards are read, each in its own order.
    #[arg(long, value_name = "NUMBER")]
    shard: Option<u32>,
    /// Start at the cursor of this consumer group. Without it, start at the oldest feedback.
    #[arg(long, value_name = "NAME")]
    group: Option<String>,
    /// Move the group's cursor past the feedback that was printed.
    #[arg(long, requires = "group")]
    commit: bool,
    /// Keep printing new feedback.
    #[arg(long)]
    follow: bool,
}

pub(super) async fn call(
    command: Command,
    client: &Client,
    out: &mut Output<'_>,
) -> Result<(), Failure> {
    match command {
        Command::Send(send) => self::send(send, client, out).await,
        Command::SendMany(arguments) => send_many::call(arguments, client, out).await,
        Command::List { identity, bodies } => list(identity, bodies, client, out).await,
        Command::Cancel(one) => cancel(one, client, out).await,
        Command::Purge(identity) => purge(identity, client, out).await,
        Command::History(One { identity: Identity { id, module }, message_id }) => {
            let request = GetCommandRequest { device_id: id, module_id: module, message_id };
            let command = client.call(request).await?;
            print_history(&command, out)
        }
        Command::Feedback(read) => feedback(read, client, out).await,
    }
}

async fn send(send: Send, client: &Client, out: &mut Output<'_>) -> Result<(), Failure> {
    let Identity { id: device_id, module: module_id } = send.identity;
    let request = send_request(&send.sending, clock::unix_ms())?;
    let response = client.call(SendCommandRequest { device_id, module_id, ..request }).await?;
    if out.form() == Form::Json {
        return out.json(&json::of(&response));
    }
    let command = response.command.unwrap_or_default();
    let (id, place) = (&command.message_id, command.sequence);
    match (response.duplicate, response.superseded) {
        (true, _) => out.line(&format!("{id} was queued before: {}", state(command.state))),
        (false, 0) => out.line(&format!("{id} is queued as number {place}")),
        (false, superseded) => {
            out.line(&format!("{id} is queued as number {place} and replaces {superseded}"))
        }
    }
}

/// The request without the device id and module id.
pub(super) fn send_request(send: &Sending, now_ms: u64) -> Result<SendCommandRequest, Failure> {
    let time_to_live = |ttl: Duration| -> Result<Expiry, Failure> {
        let time = ttl.try_into();
        let time = time.map_err(|_| Failure::Usage("--ttl is too long".to_owned()))?;
        Ok(Expiry::TimeToLive(time))
    };
    let acknowledgement = match send.ack {
        Ack::None => Acknowledgement::None,
        Ack::Positive => Acknowledgement::Positive,
        Ack::Negative => Acknowledgement::Negative,
        Ack::Full => Acknowledgement::Full,
    };
    let body = json::bytes_argument(&send.body)?;
    let is_meant =
        send.text || !(send.content_type.is_empty() || send.content_type.contains("json"));
    if !is_meant {
        json::refuse_broken(&body, "add --text")?;
    }
    Ok(SendCommandRequest {
        body,
        message_id: send.message_id.clone(),
        correlation_id: send.correlation_id.clone(),
        content_type: send.content_type.clone(),
        content_encoding: send.content_encoding.clone(),
        application_properties: send.properties.iter().map(|text| property(text)).collect(),
        acknowledgement: acknowledgement.into(),
        supersede_key: send.key.clone(),
        scheduled_for: send.at.as_ref().map(|text| later(text, now_ms)).transpose()?,
        expiry: send.ttl.map(time_to_live).transpose()?,
        ..SendCommandRequest::default()
    })
}

fn property(text: &str) -> Property {
    match text.split_once('=') {
        Some((key, value)) => Property { key: key.to_owned(), value: Some(value.to_owned()) },
        None => Property { key: text.to_owned(), value: None },
    }
}

async fn list(
    Identity { id, module }: Identity,
    with_bodies: bool,
    client: &Client,
    out: &mut Output<'_>,
) -> Result<(), Failure> {
    let (device_id, module_id, page_token) = (id, module, String::new());
    let request =
        ListCommandsRequest { device_id, module_id, with_bodies, page_size: PAGE, page_token };
    let commands = client.all(request, |page| page.commands).await?;
    let columns = ["NUMBER", "MESSAGE ID", "STATE", "QUEUED", "DELIVERIES", "BODY"];
    out.list(&commands, json::of, &columns, |command, table| {
        table.row([
            command.sequence.to_string(),
            command.message_id.clone(),
            state(command.state),
            json::time_cell(command.queued),
            command.delivery_count.to_string(),
            command.body.as_deref().map(json::body_text).unwrap_or_default(),
        ]);
    })
}

async fn cancel(one: One, client: &Client, out: &mut Output<'_>) -> Result<(), Failure> {
    let One { identity: Identity { id, module }, message_id } = one;
    let request = CancelCommandRequest { device_id: id, module_id: module, message_id };
    let response = client.call(request).await?;
    let id = response.command.as_ref().map_or("", |command| &command.message_id);
    let text = if response.may_have_been_delivered {
        format!("{id} is cancelled, but the device may already have it, or may still get it")
    } else {
        format!("{id} is cancelled and was never sent")
    };
    out.either(&json::of(&response), &text)
}

async fn purge(
    Identity { id, module }: Identity,
    client: &Client,
    out: &mut Output<'_>,
) -> Result<(), Failure> {
    let purged = client.call(PurgeCommandsRequest { device_id: id, module_id: module }).await?;
    let (count, sent) = (purged.count, purged.may_have_been_delivered);
    out.either(
        &json::of(&purged),
        &format!("{count} taken back, {sent} of them possibly delivered"),
    )
}

fn print_history(command: &Shown, out: &mut Output<'_>) -> Result<(), Failure> {
    if out.form() == Form::Json {
        return out.json(&json::of(command));
    }
    out.line(&format!("{} queued", json::time_cell(command.queued)))?;
    let forgotten = (command.delivery_count as usize).saturating_sub(command.deliveries.len());
    if forgotten > 0 {
        out.line(&format!("… {forgotten} earlier deliveries"))?;
    }
    for delivery in &command.deliveries {
        let (time, node) = (json::time_cell(delivery.time), &delivery.node);
        out.line(&format!("{time} sent by node {node} over connection {}", delivery.epoch))?;
    }
    let state = remarked(command.state, command.unconfirmed, &command.reason);
    if let Some(ended) = &command.ended {
        return out.line(&format!("{} {state}", json::time_text(ended)));
    }
    out.line(&format!("{state}, expires {}", json::time_cell(command.expires)))
}

type Responses = BoxStream<'static, Result<(u32, ReadFeedbackResponse), tonic::Status>>;

async fn feedback(
    read: ReadFeedback,
    client: &Client,
    out: &mut Output<'_>,
) -> Result<(), Failure> {
    let shards = match read.shard {
        Some(shard) => vec![shard],
        None => shards(client).await?,
    };
    let mut streams: Vec<Responses> = Vec::new();
    for shard in shards {
        let from = read.group.clone().map(Start::ConsumerGroup);
        let request = ReadFeedbackRequest { shard, from, follow: read.follow };
        let responses = client.stream(request).await?;
        streams.push(responses.map_ok(move |response| (shard, response)).boxed());
    }
    let mut responses = stream::select_all(streams);
    let commit_group = read.group.filter(|_| read.commit);
    while let Some((shard, response)) = responses.try_next().await? {
        response.feedback.iter().try_for_each(|feedback| print_feedback(feedback, out))?;
        if let Some(group) = &commit_group {
            let (consumer_group, next_offset) = (group.clone(), response.next_offset);
            let commit = CommitCursorRequest { shard, consumer_group, next_offset };
            client.commands().commit_feedback_cursor(client.request(commit)).await?;
        }
    }
    Ok(())
}

fn print_feedback(feedback: &Feedback, out: &mut Output<'_>) -> Result<(), Failure> {
    let Feedback { shard, offset, device_id, module_id, message_id, .. } = feedback;
    let time = json::time_cell(feedback.ended);
    let state = remarked(feedback.state, feedback.unconfirmed, &feedback.reason);
    let name = json::name(device_id, module_id);
    out.either(&json::of(feedback), &format!("{time} {shard}/{offset} {name} {message_id} {state}"))
}

fn remarked(code: i32, is_unconfirmed: bool, reason: &str) -> String {
    let remark = if is_unconfirmed { "unconfirmed" } else { reason };
    if remark.is_empty() { state(code) } else { format!("{}: {remark}", state(code)) }
}

fn state(state: i32) -> String {
    json::label(CommandState::try_from(state).unwrap_or_default().as_str_name())
}

#[cfg(test)]
mod tests {
    use prost_types::Timestamp;

    use super::*;

    #[test]
    fn a_schedule_is_a_time_or_a_while_from_now() {
        let at = |text| later(text, 1_700_000_000_500).expect("it is a time");
        assert_eq!(at("10s"), Timestamp { seconds: 1_700_000_010, nanos: 500_000_000 });
        assert_eq!(at("2023-11-14T22:13:20Z"), Timestamp { seconds: 1_700_000_000, nanos: 0 });
        for wrong in ["soon", "2027-01-11T06:00"] {
            assert!(matches!(later(wrong, 0), Err(Failure::Usage(it)) if it.contains(":00:00Z")));
        }
    }

    #[test]
    fn a_property_without_a_value_is_null_and_one_with_nothing_is_empty() {
        assert_eq!(property("a").value, None);
        assert_eq!(property("a=").value, Some(String::new()));
        assert_eq!(property("a=b=c").value, Some("b=c".to_owned()));
    }
}
