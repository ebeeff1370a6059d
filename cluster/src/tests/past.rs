//! The past is told only if all events that it needs are kept.

use drover_core::alarm::{Severity, hub};
use drover_core::ids::Etag;
use drover_core::message::Source;
use drover_core::operations::{Decide, Trouble, Verdict};
use drover_core::shard::retention::Retention;
use drover_core::source_limits::SourceLimit;

use super::history::paused_clock;
use super::*;

const BYTES_MAX: u64 = 48_000;

#[tokio::test(start_paused = true)]
async fn a_device_that_has_lost_events_has_no_past_before_them() {
    let nodes = start_in_memory_with(1, |config| {
        config.retention = Retention { age_ms_max: None, bytes_max: Some(BYTES_MAX) };
    })
    .await;
    let cluster = &nodes[0].cluster;
    let (camera, meter) = (id("camera"), id("meter"));
    create(cluster, &camera).await;
    create(cluster, &meter).await;
    let (filling, _queue) = open(cluster, &camera).await;
    // The clock is a simulated one: it moves only while nothing happens.
    sleep(Duration::from_secs(1)).await;
    let then = cluster.now();
    let told = cluster.past(&camera, then).await.expect("all events are there");
    assert!(told.is_complete(), "{told:?}");
    assert_eq!(told.connection.map(|connection| connection.is_connected), Some(true));
    sleep(Duration::from_secs(1)).await;
    let picture = message(&"x".repeat(250));
    for _ in 0..60 {
        filling.append(vec![picture.clone(); 10]).await.expect("stored");
    }
    until("its first events are deleted", async || {
        matches!(
            cluster.past(&camera, then).await,
            Err(Error::Refused(Refusal::PastNotKept { .. }))
        )
    })
    .await;
    let told = cluster.past(&meter, then).await.expect("it has lost nothing");
    assert!(told.is_complete() || told.connection.is_some(), "{told:?}");
    assert_eq!(told.unknown, [""; 0]);
    let absent = cluster.past(&id("valve"), then).await;
    assert!(matches!(absent, Err(Error::Refused(Refusal::DeviceAbsentThen { .. }))), "{absent:?}");
}

#[tokio::test(start_paused = true)]
async fn the_hub_is_no_device_of_the_past_even_if_events_are_not_kept() {
    let clock = paused_clock();
    let nodes = start_in_memory_with(1, |config| {
        config.clock = Arc::clone(&clock);
        let retention = Retention { age_ms_max: Some(1_000), bytes_max: None };
        config.source_limits = vec![SourceLimit { source: Source::TwinChanges, retention }];
    })
    .await;
    let cluster = &nodes[0].cluster;
    let then = cluster.now();
    sleep(Duration::from_secs(2)).await;
    let trouble =
        Trouble { severity: Severity::High, text: "down".to_owned(), advice: String::new() };
    let (rule, verdict) = ("node-down:2".to_owned(), Verdict::Report(Box::new(trouble)));
    let decide = Decide { rule, origin: Etag::new(0), cause: Offset::default(), verdict };
    cluster.ask(&hub::id(), decide).await.expect("raised");
    let fleet = Box::pin(cluster.fleet_at(then)).await.expect("the stream is whole");
    assert_eq!(fleet.incomplete, 0);
    assert!(fleet.query("SELECT * FROM devices", None, 10).await.expect("a page").rows.is_empty());
}
