//! `drover messages trace`: what became of a message, and why a device does not come through.

use clap::Args;
use drover_base::clock;
use drover_proto::admin::message_reader::{Kind, State};
use drover_proto::admin::{
    AlarmChange, DeviceProblem, GetDeviceRequest, GetModuleRequest, ListDeviceProblemsRequest,
    Message, MessageReader, MessageTrace, ReadHistoryRequest, TraceMessageRequest,
};
use serde_json::json;
use tonic::Code;

use super::client::Client;
use super::json::Printed;
use super::messages::said;
use super::output::{Form, Output, Table, counted};
use super::presence::Presence;
use super::times::time;
use super::{Failure, alarms, json};

/// How far back the connections of a device are shown.
const CONNECTIONS_SINCE: &str = "1day";
const CONNECTIONS_MAX: usize = 10;

#[derive(Debug, Args)]
pub(super) struct Trace {
    /// The message's SHARD/OFFSET, as shown by `drover messages read`.
    #[arg(
        value_name = "SHARD/OFFSET",
        required_unless_present = "device",
        conflicts_with = "device"
    )]
    place: Option<String>,
    /// Show this device's connections and the reasons why it was refused.
    #[arg(long, value_name = "ID")]
    device: Option<String>,
    /// A module of the device.
    #[arg(
        long,
        value_name = "ID",
        requires = "device",
        conflicts_with = "place",
        default_value = "",
        hide_default_value = true
    )]
    module: String,
}

pub(super) async fn call(
    Trace { place, device, module }: Trace,
    client: &Client,
    out: &mut Output<'_>,
) -> Result<(), Failure> {
    let Some(place) = place else {
        return explain(&device.unwrap_or_default(), &module, client, out).await;
    };
    let (shard, offset) = parse(&place)?;
    let trace = client.call(TraceMessageRequest { shard, offset }).await?;
    print(&trace, out)?;
    super::rules::explain::message(&trace, client, out).await
}

fn parse(place: &str) -> Result<(u32, u64), Failure> {
    let parsed = place
        .split_once('/')
        .and_then(|(shard, offset)| Some((shard.parse().ok()?, offset.parse().ok()?)));
    parsed.ok_or_else(|| {
        Failure::Usage(format!(
            "{place:?} is no place of a message: write SHARD/OFFSET, such as 3/4711"
        ))
    })
}

// ---------------------------------------------------------------- a message that came

fn print(trace: &MessageTrace, out: &mut Output<'_>) -> Result<(), Failure> {
    if out.form() == Form::Json {
        return out.json(&json::of(trace));
    }
    let message = trace.message.clone().unwrap_or_default();
    let mut table = Table::new(&["MESSAGE", &format!("{}/{}", message.shard, message.offset)]);
    table.row(["FROM", &json::name(&message.device_id, &message.module_id)]);
    table.row(["CONTENT", &said(&message)]);
    table.row(["CONNECTION", &connection(trace, &message)]);
    table.row(["STORED", &json::time_cell(message.enqueued)]);
    table.row(["REPLICAS", &trace.replicas.join(", ")]);
    let sealed = match trace.sealed {
        Some(true) => "yes",
        Some(false) => "not yet",
        None => "not known at this node",
    };
    table.row(["SEALED", sealed]);
    out.table(&table)?;
    if !trace.readers.is_empty() {
        let mut table = Table::new(&["READER", "NAME", "MESSAGE", "WITHIN", "PROBLEM"]);
        for reader in &trace.readers {
            let within = reader.within_ms.map(|ms| format!("{ms} ms")).unwrap_or_default();
            let kind = json::label(reader.kind().as_str_name());
            table.row([&kind, &reader.name, &state_text(reader), &within, &reader.problem]);
        }
        out.table(&table)?;
    }
    trace.decisions.iter().try_for_each(|decision| out.line(&decision_text(decision)))
}

fn connection(trace: &MessageTrace, message: &Message) -> String {
    if trace.epoch == 0 {
        let is_event = message.source != "telemetry";
        return if is_event { String::new() } else { "a single request".to_owned() };
    }
    let began = trace.connected.as_ref().map(json::time_text);
    let began = began.map_or(String::new(), |began| format!(", since {began}"));
    let node = match trace.connected_node.as_str() {
        "" => String::new(),
        node => format!(" at node {node}"),
    };
    format!("number {}{node}{began} ({})", trace.epoch, message.authentication)
}

fn state_text(reader: &MessageReader) -> String {
    let is_route = reader.kind() == Kind::Route;
    match reader.state() {
        State::Waiting => format!("waits behind {}", counted(reader.behind, "other")),
        State::Taken if is_route => "accepted by the receiver".to_owned(),
        State::Taken => "read".to_owned(),
        State::Unwanted => "not sent: the condition does not hold".to_owned(),
        State::Passed if is_route => {
            "passed; sent if the condition held at that time, which is not kept".to_owned()
        }
        State::Passed => "passed; the rule was changed since".to_owned(),
        State::TooOld => "not sent: the route is newer".to_owned(),
        State::Paused => format!("disabled, {} before it", counted(reader.behind, "other")),
        State::Unspecified => "unknown to this build".to_owned(),
    }
}

fn decision_text(decision: &AlarmChange) -> String {
    let time = json::time_cell(decision.time);
    let alarm = decision.alarm.clone().unwrap_or_default();
    let response = match alarm.response.as_str() {
        "" => String::new(),
        response => format!(", command: {response}"),
    };
    let severity = alarms::severity(&alarm);
    format!("{time} rule {} has {} an alarm ({severity}){response}", alarm.rule, decision.step)
}

// ---------------------------------------------------------------- a message that did not come

/// What the hub knows about a device from which nothing comes.
struct Silence {
    /// As JSON for programs, and as a table for people. `None`: there is no such device.
    presence: Option<(Printed, Table)>,
    connections: Vec<Message>,
    problems: Vec<DeviceProblem>,
    silent_nodes: Vec<String>,
}

async fn explain(
    device: &str,
    module: &str,
    client: &Client,
    out: &mut Output<'_>,
) -> Result<(), Failure> {
    let (device_id, module_id) = (device.to_owned(), module.to_owned());
    let found = client.call(ListDeviceProblemsRequest { device_id, module_id }).await?;
    let silence = Silence {
        presence: presence(device, module, client).await?,
        connections: connections(device, module, client).await?,
        problems: found.problems,
        silent_nodes: found.silent_nodes,
    };
    print_silence(&json::name(device, module), &silence, out)
}

async fn presence(
    device: &str,
    module: &str,
    client: &Client,
) -> Result<Option<(Printed, Table)>, Failure> {
    let shown = |presence: Presence<'_>, mut identity: Printed| {
        let mut table = Table::new(&["DEVICE", &json::name(device, module)]);
        presence.rows(&mut table);
        // A trace gets pasted into tickets, so it must not show keys.
        identity.take("authentication");
        (identity, table)
    };
    let client = client.without_secrets();
    let found = if module.is_empty() {
        let found = client.call(GetDeviceRequest { id: device.to_owned() }).await;
        found.map(|device| shown(Presence::from(&device), json::of(&device)))
    } else {
        let (device_id, module_id) = (device.to_owned(), module.to_owned());
        let found = client.call(GetModuleRequest { device_id, module_id }).await;
        found.map(|module| shown(Presence::from(&module), json::of(&module)))
    };
    match found {
        Ok(found) => Ok(Some(found)),
        Err(status) if status.code() == Code::NotFound => Ok(None),
        Err(status) => Err(status.into()),
    }
}

/// The last connections and disconnections.
async fn connections(device: &str, module: &str, client: &Client) -> Result<Vec<Message>, Failure> {
    let request = ReadHistoryRequest {
        device_id: device.to_owned(),
        module_id: module.to_owned(),
        from: Some(time(CONNECTIONS_SINCE, clock::unix_ms())?),
        sources: vec!["connections".to_owned()],
        page_size: 1_000,
        ..ReadHistoryRequest::default()
    };
    let (mut pages, mut last) = (client.pages(request), Vec::new());
    while let Some(page) = pages.next().await? {
        last.extend(page.messages);
        last.drain(..last.len().saturating_sub(CONNECTIONS_MAX));
    }
    Ok(last)
}

fn print_silence(id: &str, silence: &Silence, out: &mut Output<'_>) -> Result<(), Failure> {
    let event = |message: &Message| {
        let operation = message.application_properties.iter().find(|one| one.key == "opType");
        operation.and_then(|operation| operation.value.clone()).unwrap_or_default()
    };
    if out.form() == Form::Json {
        let connection = |message: &Message| json!({ "time": json::time_cell(message.enqueued), "event": event(message) });
        return out.json(&json!({
            "deviceId": id,
            "presence": silence.presence.as_ref().map(|(shown, _)| shown),
            "connections": silence.connections.iter().map(connection).collect::<Vec<_>>(),
            "problems": silence.problems.iter().map(json::of).collect::<Vec<_>>(),
            "silentNodes": silence.silent_nodes,
        }));
    }
    let mut absent = Table::new(&["DEVICE", id]);
    absent.row(["REGISTERED", "no: create it first"]);
    out.table(silence.presence.as_ref().map_or(&absent, |(_, table)| table))?;
    for message in &silence.connections {
        out.line(&format!("{} {}", json::time_cell(message.enqueued), event(message)))?;
    }
    if silence.problems.is_empty() {
        out.line("No node remembers that it has refused this device since the node was started.")?;
    } else {
        let mut table = Table::new(&["LAST", "COUNT", "NODE", "ADDRESS", "REFUSED BECAUSE"]);
        for problem in &silence.problems {
            let (last, count) = (json::time_cell(problem.last), problem.count.to_string());
            table.row([&last, &count, &problem.node, &problem.address, &problem.reason]);
        }
        out.table(&table)?;
    }
    if silence.silent_nodes.is_empty() {
        return Ok(());
    }
    out.line(&format!("… no answer from {}", silence.silent_nodes.join(", ")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_place_is_a_shard_and_an_offset() {
        assert_eq!(parse("3/4711").expect("a place"), (3, 4711));
        for wrong in ["3", "3/", "/4", "a/b", "3/4/5"] {
            assert!(matches!(parse(wrong), Err(Failure::Usage(_))), "{wrong}");
        }
    }

    #[test]
    fn a_trace_says_what_is_known_and_what_is_not() {
        let reader = |kind: Kind, state: State, behind| MessageReader {
            kind: kind.into(),
            name: "erp".to_owned(),
            state: state.into(),
            behind,
            ..MessageReader::default()
        };
        let text = |kind, state, behind| state_text(&reader(kind, state, behind));
        assert_eq!(text(Kind::Route, State::Taken, 0), "accepted by the receiver");
        assert_eq!(text(Kind::Route, State::Waiting, 1), "waits behind 1 other");
        assert_eq!(text(Kind::Rule, State::Waiting, 7), "waits behind 7 others");
        assert!(text(Kind::Route, State::Passed, 0).contains("not kept"));
    }
}
