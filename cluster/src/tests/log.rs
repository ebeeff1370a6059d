//! The stream as the log of a device: it contains every event in order. Readers of telemetry do not see these events.

use drover_core::event::{Event, TwinChange};
use drover_core::ids::LogTime;
use drover_core::mailbox::FinalStatus;
use drover_core::message::{Source, StoredMessage};
use drover_core::operations::{CancelCommand, Delete};

use super::commands::command;
use super::*;
use crate::wire::record;

const ALWAYS: std::ops::Range<LogTime> = LogTime::new(0)..LogTime::new(u64::MAX);

/// Describes an entry in one word.
fn word(entry: &StoredMessage) -> String {
    if entry.source == Source::Telemetry {
        return String::from_utf8_lossy(&entry.message.0).into_owned();
    }
    let event = record::decode::<Event>(entry.message.0.clone()).expect("it is an event");
    assert_eq!(event.source(), entry.source);
    let word = match event {
        Event::Created(_) => "created",
        Event::Updated { .. } => "updated",
        Event::Deleted(_) => "deleted",
        Event::Connected { .. } => "connected",
        Event::Disconnected { .. } => "disconnected",
        Event::TwinChanged(change) => match *change {
            TwinChange { reported: Some(_), .. } => "reported",
            TwinChange { .. } => "desired",
        },
        Event::CommandQueued { .. } => "queued",
        Event::CommandEnded { ending: FinalStatus::Cancelled, .. } => "cancelled",
        Event::CommandEnded { .. } => "ended",
        Event::AlarmChanged { step, .. } => step.name(),
        Event::RuleActed(_) => "acted",
        Event::FileUploaded(_) => "uploaded",
        Event::FirmwareChanged(_) => "firmware",
    };
    word.to_owned()
}

/// Lets a device do one thing of each kind, and changes it from outside.
async fn live_a_life(cluster: &Cluster, device: &DeviceId) {
    create(cluster, device).await;
    let (session, _queue) = open(cluster, device).await;
    session.append(vec![message("one"), message("two")]).await.expect("stored");
    session.patch_reported(None, object("speed", 1)).await.expect("reported");
    desire(cluster, device, 2).await.expect("changed");
    session.append(vec![message("three")]).await.expect("stored");
    let sent = cluster.send_command(device, command("stop")).await.expect("accepted");
    let cancel = CancelCommand { command: sent.command.id.clone() };
    cluster.ask(device, cancel).await.expect("cancelled");
    session.close(None).await.expect("closed");
}

const LIFE: [&str; 10] = [
    "created",
    "connected",
    "one",
    "two",
    "reported",
    "desired",
    "three",
    "queued",
    "cancelled",
    "disconnected",
];

#[tokio::test]
async fn a_device_has_one_log_of_all_that_happened_in_its_order() {
    let Node { cluster, .. } = single().await;
    let (device, other) = (id("pump-7"), id("pump-8"));
    create(&cluster, &other).await;
    live_a_life(&cluster, &device).await;
    let log = async |sources, limit| {
        let (mut words, mut after) = (Vec::new(), None);
        loop {
            let page =
                cluster.history(&device, HistoryBounds::new(ALWAYS, after), limit, sources).await;
            let page = page.expect("a page");
            let Some(last) = page.last() else { return words };
            after = Some(last.offset);
            words.extend(page.iter().map(word));
        }
    };
    for limit in [1, 3, 1000] {
        assert_eq!(log(Sources::ALL, limit).await, LIFE, "pages of {limit}");
        assert_eq!(log(Sources::TELEMETRY, limit).await, ["one", "two", "three"]);
        let changes = Sources::of(Source::TwinChanges);
        assert_eq!(log(changes, limit).await, ["reported", "desired"]);
    }
}

#[tokio::test]
async fn readers_of_the_stream_get_what_they_ask_for_and_learn_how_far_they_are() {
    let Node { cluster, .. } = single().await;
    let device = id("pump-7");
    live_a_life(&cluster, &device).await;
    let shard = shard(&cluster, &device);
    let read = async |sources| {
        let limits = ReadLimits { sources, ..PAGE };
        let page = cluster.read_stream(shard, Offset::new(0), limits).await.expect("a page");
        assert_eq!((page.next.get(), page.removed), (LIFE.len() as u64, 0));
        page.messages.iter().map(word).collect::<Vec<_>>()
    };
    assert_eq!(read(Sources::ALL).await, LIFE);
    assert_eq!(read(Sources::TELEMETRY).await, ["one", "two", "three"]);
    assert_eq!(read(Sources::of(Source::Connections)).await, ["connected", "disconnected"]);
    cluster.ask(&device, Delete::new(Condition::Any)).await.expect("deleted");
    let history = cluster.history(&device, ALWAYS.into(), 100, Sources::ALL).await;
    let words: Vec<_> = history.expect("it outlives the device").iter().map(word).collect();
    assert_eq!(words.last().map(String::as_str), Some("deleted"));
}
