//! `drover messages`: shows telemetry as it arrives, from the shards' streams, or from the history of one device.

use clap::{Args, Subcommand};
use drover_base::clock;
use drover_proto::admin::read_stream_request::From as Start;
use drover_proto::admin::{
    CommitCursorRequest, GetHubRequest, ListGapsRequest, Message, Property, ReadHistoryRequest,
    ReadStreamRequest, ReadStreamResponse, TailRequest,
};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use prost_types::Timestamp;
use serde_json::json;
use tonic::{Status, Streaming};

use super::Failure;
use super::client::Client;
use super::credentials::Identity;
use super::device_log::warn_if_absent;
use super::follow::{Reopener, follow, wanted};
use super::json;
use super::output::{Form, Output, counted};
use super::times::{self, time};

const HISTORY_PAGE: u32 = 500;

#[derive(Debug, Subcommand)]
pub(super) enum Command {
    /// Follow live messages. A slow or disconnected reader can miss some.
    Tail(Tail),
    /// Read the shards' streams in the order of their offsets, without gaps.
    Read(Read),
    /// Read the messages of one device, or of one module, oldest first.
    History(History),
    /// Trace a message through consumers and rules, or find out why a device sends none.
    Trace(super::trace::Trace),
    /// List the readers that have missed messages, or that retention is about to overtake.
    Gaps,
}

#[derive(Debug, Args)]
pub(super) struct Tail {
    /// Only this device. A trailing * matches a prefix.
    #[arg(long, value_name = "ID", default_value = "")]
    device: String,
    /// Only this module. A trailing * matches a prefix.
    #[arg(long, value_name = "ID", default_value = "", hide_default_value = true)]
    module: String,
    /// Only messages with this application property, or with this value of it.
    #[arg(long, value_name = "KEY[=VALUE]")]
    property: Option<String>,
    /// Stop after this many messages.
    #[arg(long, value_name = "COUNT")]
    limit: Option<u64>,
}

#[derive(Debug, Args)]
pub(super) struct Read {
    /// Only this shard. Without it, all shards are read, each in its own order.
    #[arg(long, value_name = "NUMBER")]
    shard: Option<u32>,
    /// Where to begin: beginning, end, an offset, a time (2026-11-22T10:00:00Z), or how long ago (10m).
    #[arg(long, value_name = "PLACE", default_value = "beginning", conflicts_with = "group")]
    from: String,
    /// Start at the cursor of this consumer group.
    #[arg(long, value_name = "NAME")]
    group: Option<String>,
    /// Move the group's cursor past the messages that were printed.
    #[arg(long, requires = "group")]
    commit: bool,
    /// Keep printing new messages, and reconnect after an outage.
    #[arg(long)]
    follow: bool,
    /// Events instead of telemetry: twin-changes, lifecycle, connections, commands, alarms, uploads, firmware,
    /// publications. Can be repeated.
    #[arg(long = "source", value_name = "SOURCE")]
    sources: Vec<String>,
    /// Stop after this many messages (of each shard).
    #[arg(long, value_name = "COUNT", default_value_t = 0, hide_default_value = true)]
    limit: u64,
}

#[derive(Debug, Args)]
pub(super) struct History {
    #[command(flatten)]
    identity: Identity,
    #[command(flatten)]
    times: Times,
    /// Stop after this many messages.
    #[arg(long, value_name = "COUNT")]
    limit: Option<u64>,
}

/// A range of time.
#[derive(Debug, Args)]
pub(super) struct Times {
    /// Start at this time (2026-11-22T10:00:00Z), or this long ago (10m).
    #[arg(long, value_name = "TIME")]
    from: Option<String>,
    /// Until this time.
    #[arg(long, value_name = "TIME")]
    until: Option<String>,
}

impl Times {
    pub(super) fn read(&self) -> Result<(Option<Timestamp>, Option<Timestamp>), Failure> {
        Ok((times::optional(self.from.as_deref())?, times::optional(self.until.as_deref())?))
    }
}

pub(super) async fn call(
    command: Command,
    client: &Client,
    out: &mut Output<'_>,
) -> Result<(), Failure> {
    match command {
        Command::Tail(arguments) => tail(arguments, client, out).await,
        Command::Read(arguments) => read(arguments, client, out).await,
        Command::History(arguments) => history(arguments, client, out).await,
        Command::Trace(arguments) => super::trace::call(arguments, client, out).await,
        Command::Gaps => gaps(client, out).await,
    }
}

async fn gaps(client: &Client, out: &mut Output<'_>) -> Result<(), Failure> {
    let readers = client.call(ListGapsRequest {}).await?.readers;
    out.list(
        &readers,
        json::of,
        &["KIND", "READER", "MISSED", "LAST GAP", "WARNING"],
        |it, table| {
            let (missed, last) = (it.missed.to_string(), json::time_cell(it.last_gap));
            table.row([&it.kind, &it.name, &missed, &last, &it.warning]);
        },
    )
}

async fn tail(arguments: Tail, client: &Client, out: &mut Output<'_>) -> Result<(), Failure> {
    let (key, value) = match arguments.property.as_deref().map(|p| p.split_once('=').ok_or(p)) {
        None => (String::new(), None),
        Some(Err(key)) => (key.to_owned(), None),
        Some(Ok((key, value))) => (key.to_owned(), Some(value.to_owned())),
    };
    let request = TailRequest {
        device_id: arguments.device,
        module_id: arguments.module,
        property_key: key,
        property_value: value,
    };
    let open = async || client.stream(request.clone()).await;
    follow(arguments.limit, open, |response, left| {
        if response.missed > 0 {
            let text = format!("… missed: up to {}", counted(response.missed, "message"));
            out.either(&json!({ "missed": response.missed }), &text)?;
        }
        wanted(&response.messages, left).iter().try_for_each(|message| print(message, out))
    })
    .await
}

async fn read(arguments: Read, client: &Client, out: &mut Output<'_>) -> Result<(), Failure> {
    let shards = match arguments.shard {
        Some(shard) => vec![shard],
        None => shards(client).await?,
    };
    let from = match &arguments.group {
        Some(group) => Some(Start::ConsumerGroup(group.clone())),
        None => start(&arguments.from, clock::unix_ms())?,
    };
    let reopener = Reopener::default();
    let mut streams = Vec::new();
    for shard in shards {
        let (follow, limit) = (arguments.follow, arguments.limit);
        let (from, sources) = (from.clone(), arguments.sources.clone());
        let request = ReadStreamRequest { shard, follow, limit, from, sources };
        let reader = ShardReader::open(client.clone(), request, reopener.clone()).await?;
        streams.push(stream::try_unfold(reader, ShardReader::next).boxed_local());
    }
    let mut responses = stream::select_all(streams);
    let commit_group = arguments.group.filter(|_| arguments.commit);
    while let Some((shard, response)) = responses.try_next().await? {
        print_response(shard, &response, out)?;
        if let Some(group) = &commit_group {
            commit(client, shard, group, response.next_offset).await?;
        }
    }
    Ok(())
}

/// Reads the stream of one shard. With `--follow` it reconnects after a lost connection and continues at the next
/// offset.
struct ShardReader {
    client: Client,
    /// The request for the rest of the stream.
    request: ReadStreamRequest,
    is_limited: bool,
    reopener: Reopener,
    responses: Streaming<ReadStreamResponse>,
}

impl ShardReader {
    async fn open(
        client: Client,
        request: ReadStreamRequest,
        reopener: Reopener,
    ) -> Result<Self, Status> {
        let responses = client.stream(request.clone()).await?;
        Ok(Self { client, is_limited: request.limit > 0, request, reopener, responses })
    }

    /// The next messages, with their shard; `None` at the end.
    async fn next(mut self) -> Result<Option<((u32, ReadStreamResponse), Self)>, Status> {
        loop {
            match self.responses.try_next().await {
                Ok(None) => return Ok(None),
                Ok(Some(response)) => {
                    self.request.from = Some(Start::Offset(response.next_offset));
                    let count = response.messages.len() as u64;
                    self.request.limit = self.request.limit.saturating_sub(count);
                    return Ok(Some(((self.request.shard, response), self)));
                }
                // The limit has been reached. (A request with limit 0 has none, hence `is_limited`.)
                Err(_) if self.is_limited && self.request.limit == 0 => return Ok(None),
                Err(lost) if self.request.follow => self.reopen(lost).await?,
                Err(lost) => return Err(lost),
            }
        }
    }

    async fn reopen(&mut self, lost: Status) -> Result<(), Status> {
        let (client, request) = (&self.client, &self.request);
        let open = async || client.stream(request.clone()).await;
        self.responses = self.reopener.open(lost, open).await?;
        Ok(())
    }
}

pub(super) async fn shards(client: &Client) -> Result<Vec<u32>, Failure> {
    // A scoped caller may not read the status.
    let count = client.call(GetHubRequest {}).await?.shard_count;
    Ok((0..count).collect())
}

fn print_response(
    shard: u32,
    response: &ReadStreamResponse,
    out: &mut Output<'_>,
) -> Result<(), Failure> {
    if response.skipped > 0 {
        let skipped = response.skipped;
        let text =
            format!("… retention has deleted {} of shard {shard}", counted(skipped, "message"));
        out.either(&json!({ "shard": shard, "skipped": skipped }), &text)?;
    }
    response.messages.iter().try_for_each(|message| print(message, out))
}

async fn commit(client: &Client, shard: u32, group: &str, next: u64) -> Result<(), Failure> {
    let request =
        CommitCursorRequest { shard, consumer_group: group.to_owned(), next_offset: next };
    client.call(request).await?;
    Ok(())
}

async fn history(arguments: History, client: &Client, out: &mut Output<'_>) -> Result<(), Failure> {
    let (from, until) = arguments.times.read()?;
    let mut left = arguments.limit.unwrap_or(u64::MAX);
    let Identity { id: device_id, module: module_id } = arguments.identity;
    let request = ReadHistoryRequest { device_id, module_id, from, until, ..Default::default() };
    let (mut pages, mut is_empty) = (client.pages(request), true);
    while left > 0 {
        pages.request.page_size = u32::try_from(left).unwrap_or(u32::MAX).min(HISTORY_PAGE);
        let Some(page) = pages.next().await? else { break };
        page.messages.iter().try_for_each(|message| print(message, out))?;
        left = left.saturating_sub(page.messages.len() as u64);
        is_empty &= page.messages.is_empty();
    }
    if is_empty {
        warn_if_absent(client, &pages.request).await;
    }
    Ok(())
}

/// Prints one line a message. A table would need all messages first, to know its column widths.
fn print(message: &Message, out: &mut Output<'_>) -> Result<(), Failure> {
    // Not `either`: making both forms would slow down a long stream.
    match out.form() {
        Form::Json => out.json(&json::of(message)),
        Form::People => out.line(&line(message)),
    }
}

fn line(message: &Message) -> String {
    let time = json::time_cell(message.enqueued);
    let (shard, offset, sender) =
        (message.shard, message.offset, json::name(&message.device_id, &message.module_id));
    format!("{time} {shard}/{offset} {sender} {}", said(message)).trim_end().to_owned()
}

/// The topic, the body and the properties of a message.
pub(super) fn said(message: &Message) -> String {
    let body = json::body_text(&message.body);
    let properties: Vec<_> = message.application_properties.iter().map(pair).collect();
    let system = |key: &str| message.system_properties.iter().find(|it| it.key == key);
    let value = |key: &str| system(key).and_then(|property| property.value.clone());
    let topic = value("mqtt-topic").map(|topic| format!("{topic} "));
    let error = value("mqtt-decode-error").map(|error| format!(" [not decoded: {error}]"));
    let note = error.or_else(|| system("mqtt-denied").map(|_| " [denied]".to_owned()));
    let (topic, note) = (topic.unwrap_or_default(), note.unwrap_or_default());
    format!("{topic}{body}{note} {}", properties.join(" ")).trim_end().to_owned()
}

pub(super) fn pair(property: &Property) -> String {
    match &property.value {
        Some(value) => format!("{}={value}", property.key),
        None => property.key.clone(),
    }
}

fn start(text: &str, now_ms: u64) -> Result<Option<Start>, Failure> {
    match text {
        "beginning" => Ok(None),
        "end" => Ok(Some(Start::End(true))),
        _ => match text.parse() {
            Ok(offset) => Ok(Some(Start::Offset(offset))),
            Err(_) => Ok(Some(Start::Time(time(text, now_ms)?))),
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_place_is_a_word_an_offset_a_time_or_a_while_ago() {
        let now_ms = 1_700_000_000_500;
        let place = |text| start(text, now_ms).expect("it is a place");
        assert_eq!(place("beginning"), None);
        assert_eq!(place("end"), Some(Start::End(true)));
        assert_eq!(place("17"), Some(Start::Offset(17)));
        let time = Timestamp { seconds: 1_699_999_990, nanos: 500_000_000 };
        assert_eq!(place("10s"), Some(Start::Time(time)));
        let time = Timestamp { seconds: 1_700_000_000, nanos: 0 };
        assert_eq!(place("2023-11-14T22:13:20Z"), Some(Start::Time(time)));
        assert!(matches!(start("yesterday", now_ms), Err(Failure::Usage(_))));
    }

    #[test]
    fn a_message_is_a_line_with_its_place_sender_body_and_properties() {
        let message = Message {
            shard: 3,
            offset: 9,
            device_id: "pump".to_owned(),
            enqueued: Some(Timestamp { seconds: 0, nanos: 0 }),
            body: br#"{"t": 21.5}"#.to_vec(),
            application_properties: vec![
                Property { key: "level".to_owned(), value: Some("high".to_owned()) },
                Property { key: "flag".to_owned(), value: None },
            ],
            ..Message::default()
        };
        assert_eq!(line(&message), r#"1970-01-01T00:00:00Z 3/9 pump {"t":21.5} level=high flag"#);
        let of_module = Message { module_id: "ai".to_owned(), ..message.clone() };
        assert!(line(&of_module).contains(" 3/9 pump/ai "), "{}", line(&of_module));
        let binary = Message { body: vec![0xff], ..message };
        assert!(line(&binary).contains(" base64:/w== "), "{}", line(&binary));
    }
}
