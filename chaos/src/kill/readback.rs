//! Reads what the cluster has kept after a run: every stream twice, at different nodes, every twin, and the outcome of every
//! command.

use std::collections::BTreeMap;

use anyhow::{Context as _, bail};
use drover_core::mailbox::FinalStatus;
use drover_core::message::Source;
use drover_proto::admin::{CommandState, Feedback, Message, Twin};
use serde_json::Value;

use super::backend::unix_ms;
use super::device::body;
use super::ruled::Told;
use super::summed::HALLS;
use crate::history::commands::{Ended, Ledger};
use crate::history::{AGED, DeviceHistory, FinalTwin, GUEST, PATCH_SLOTS, StoredCopy};
use crate::nodes::Nodes;
use crate::promises::Violation;
use crate::promises::amqp::Event;
use crate::promises::p1_telemetry::Streams;
use crate::promises::p9_routes::Item;
use crate::promises::rollouts::Events;

#[derive(Default)]
pub(crate) struct Kept {
    pub(crate) streams: Streams,
    pub(crate) twins: BTreeMap<String, FinalTwin>,
    pub(super) ledgers: BTreeMap<String, Ledger>,
    /// The entries of the streams, in order.
    pub(super) items: BTreeMap<Source, Vec<Item>>,
    /// The telemetry of each shard, as consumers must get it.
    pub(super) events: BTreeMap<u32, Vec<Event>>,
    /// What they say about rules.
    pub(super) told: Told,
    /// What they say about campaigns and jobs.
    pub(super) rollouts: Events,
    /// The earliest and the latest timestamp of a message, in milliseconds since 1970.
    pub(super) times: Option<(u64, u64)>,
    /// Differences between the two reads.
    pub(crate) violations: Vec<Violation>,
}

pub(crate) async fn read(
    nodes: &Nodes,
    shards: u32,
    histories: &[DeviceHistory],
) -> anyhow::Result<Kept> {
    let admin = nodes.admin();
    let status = admin.status().await?;
    let mut kept = Kept::default();
    for shard in 0..shards {
        let group = status.shards.iter().find(|group| group.shard == Some(shard));
        let until =
            group.with_context(|| format!("shard {shard} is not in the status"))?.next_offset;
        let (one, other) = (shard as usize % nodes.count(), (shard as usize + 1) % nodes.count());
        let first = admin.stream(one, shard, until).await?;
        let second = admin.stream(other, shard, until).await?;
        if first != second {
            let seen = difference(one, &first, other, &second);
            kept.violations.push(Violation::new(
                "I-2 stable reads",
                format!("shard {shard}"),
                seen,
            ));
        }
        let of_run = first.iter().filter(|message| !message.device_id.starts_with(AGED));
        for at in of_run.filter_map(|message| message.enqueued.as_ref()).map(unix_ms) {
            let (earliest, latest) = kept.times.unwrap_or((at, at));
            kept.times = Some((earliest.min(at), latest.max(at)));
        }
        kept.streams.insert(shard, first.iter().map(stored).collect());
        // Routes and consumers skip assets.
        let of_devices = || first.iter().filter(|message| !message.device_id.starts_with(HALLS));
        let telemetry = of_devices().filter(|message| message.source == Source::Telemetry.name());
        kept.events.insert(shard, telemetry.map(event).collect());
        for message in of_devices() {
            let source = Source::from_name(&message.source).context("an unknown source")?;
            kept.items.entry(source).or_default().push(item(message));
            kept.told.read(message)?;
            kept.rollouts.read(&message.device_id, source, &message.body)?;
        }
        for feedback in admin.feedback(shard).await? {
            let ledger = kept.ledgers.entry(feedback.device_id.clone()).or_default();
            ledger.ended.push(ended(feedback)?);
        }
    }
    for history in histories {
        let twin = admin.twin(&history.device).await?;
        kept.twins.insert(history.device.clone(), final_twin(&twin));
        let waiting = admin.waiting_commands(&history.device).await?;
        kept.ledgers.entry(history.device.clone()).or_default().waiting = waiting;
    }
    Ok(kept)
}

/// The items of one device in the stream of its shard.
pub(super) async fn log_of(
    nodes: &Nodes,
    shard: u32,
    device: &str,
) -> anyhow::Result<Vec<Message>> {
    let status = nodes.admin().status().await?;
    let found = status.shards.iter().find(|it| it.shard == Some(shard));
    let until = found.with_context(|| format!("shard {shard} is not in the status"))?.next_offset;
    let mut stream = nodes.admin().stream(0, shard, until).await?;
    stream.retain(|it| it.device_id == device);
    Ok(stream)
}

/// Names the first message in which two reads of one stream differ.
fn difference(one: usize, first: &[Message], other: usize, second: &[Message]) -> String {
    let same = first.iter().zip(second).take_while(|(one, other)| one == other).count();
    let (one, other) = (one + 1, other + 1);
    let (first, second) = (first.get(same), second.get(same));
    format!("nodes {one} and {other} give different streams: {first:?} and {second:?}")
}

fn item(message: &Message) -> Item {
    let Message { shard, offset, device_id, module_id, .. } = message;
    let device = match module_id.as_str() {
        "" => format!("devices/{device_id}"),
        module_id => format!("devices/{device_id}/modules/{module_id}"),
    };
    Item { shard: *shard, offset: *offset, device }
}

fn event(message: &Message) -> Event {
    // As in Azure IoT Hub, AMQP has the time of creation among the application's properties.
    let created =
        message.system_properties.iter().filter(|it| it.key == "iothub-creation-time-utc");
    let properties = message.application_properties.iter().chain(created);
    let properties = properties.map(|property| (&*property.key, property.value.as_deref()));
    let enqueued_ms = message.enqueued.as_ref().map_or(0, unix_ms);
    Event::new(message.offset, &message.device_id, enqueued_ms, properties, &message.body)
}

fn ended(feedback: Feedback) -> anyhow::Result<Ended> {
    let ending = match feedback.state() {
        CommandState::Completed => FinalStatus::Completed,
        CommandState::Rejected => FinalStatus::Rejected,
        CommandState::Expired => FinalStatus::Expired,
        CommandState::Dead => FinalStatus::DeliveryCountExceeded,
        CommandState::Purged => FinalStatus::Purged,
        CommandState::Cancelled => FinalStatus::Cancelled,
        CommandState::Superseded => FinalStatus::Superseded,
        state @ (CommandState::Unspecified | CommandState::Queued | CommandState::Locked) => {
            bail!("feedback on a command that is {state:?}")
        }
    };
    Ok(Ended {
        ending,
        at_ms: feedback.ended.as_ref().map_or(0, unix_ms),
        deliveries: feedback.delivery_count,
        command: feedback.message_id,
    })
}

fn stored(message: &Message) -> Result<StoredCopy, (u64, String)> {
    if message.source != "telemetry" {
        return Ok(StoredCopy::foreign(message.offset, &message.source));
    }
    if let Some(guest) = message.device_id.strip_prefix(GUEST) {
        return Ok(StoredCopy::foreign(message.offset, guest));
    }
    let unreadable = |problem: &str| (message.offset, problem.to_owned());
    let content: Value =
        serde_json::from_slice(&message.body).map_err(|_| unreadable("the body is not JSON"))?;
    let sequence = content["sequence"].as_u64().ok_or_else(|| unreadable("no sequence"))?;
    if message.body != body(&message.device_id, sequence).as_bytes() {
        return Err(unreadable("the body is not what the device sent"));
    }
    let property = |key: &str| {
        let property =
            message.application_properties.iter().find(|property| property.key == key)?;
        property.value.as_ref()?.parse::<u32>().ok()
    };
    Ok(StoredCopy {
        offset: message.offset,
        device: message.device_id.clone(),
        sequence,
        connection: property("c").ok_or_else(|| unreadable("no property c"))?,
        position: property("p").ok_or_else(|| unreadable("no property p"))?,
    })
}

fn final_twin(twin: &Twin) -> FinalTwin {
    let Some(reported) = &twin.reported else { return FinalTwin::default() };
    let properties: Value = serde_json::from_str(&reported.properties).unwrap_or_default();
    let number = |key: &str| properties[key].as_u64();
    FinalTwin {
        version: reported.version,
        last: number("last").unwrap_or(0),
        slots: (0..PATCH_SLOTS).map(|slot| number(&format!("s{slot}")).unwrap_or(0)).collect(),
    }
}
