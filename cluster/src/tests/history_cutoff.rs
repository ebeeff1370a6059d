//! A device that changes its customer: what the new scope reads of it, before and after sealing.

use std::collections::BTreeSet;

use drover_core::definitions::Scope;
use drover_core::event::{Event, Happened};
use drover_core::firmware::action::CampaignKey;
use drover_core::ids::{CommandSequence, LogTime};
use drover_core::json::parse_object;
use drover_core::mailbox::Ack;
use drover_core::message::Source;
use drover_core::operations::{ActionStep, Delete, MoveAction, SetHistoryCutoff};
use drover_core::readings::rollup::HOUR_MS;
use drover_core::readings::{Grid, number};
use drover_proto::engine::Projection;

use super::clock::{Clocks, NOTICED};
use super::history::{sealing_soon, sealing_with, send, until_sealed};
use super::*;
use crate::features::notifications::own_messages;
use crate::features::readings::summaries::{Entry, ReadSummary, Summary};
use crate::features::undelete::api::IfTaken;
use crate::hub::commands::SendCommand;
use crate::hub::streams::{Coverage, ReadLimits, SealedRead};
use crate::storage::series::former::Former;
use crate::wire::message::samples;

const EVER: std::ops::Range<LogTime> = LogTime::new(0)..LogTime::new(u64::MAX);
const LIMITS: ReadLimits =
    ReadLimits { messages_max: 1_000, bytes_max: 1 << 20, wait_ms: 0, sources: Sources::ALL };

pub(super) fn customer(name: &str) -> Object {
    parse_object(format!(r#"{{"customer":"{name}"}}"#).as_bytes()).expect("it is JSON")
}

pub(super) fn scope_b() -> Scope {
    Scope::parse("tags.customer = 'b'").expect("a legal scope")
}

fn sample(time: LogTime, value: u32) -> String {
    format!(r#"{{"ts":{time},"t":{value}}}"#)
}

/// The sum of the reading `t` in the list, in the chart and in SQL's hours.
pub(super) async fn sums(cluster: &Cluster, truck: &DeviceId) -> [f64; 3] {
    sums_of_days(cluster, truck, 1).await
}

/// The same, if the list and the chart begin so many days ago.
async fn sums_of_days(cluster: &Cluster, truck: &DeviceId, days: u64) -> [f64; 3] {
    let times = cluster.now().minus_ms(days * 24 * HOUR_MS)..cluster.now().plus_ms(24 * HOUR_MS);
    let (listed, _) = cluster.readings(truck, "t", times.clone(), None, 100).await.expect("a page");
    let grid = Grid::new(days * HOUR_MS).expect("it is not zero");
    let chart = cluster.buckets(truck, "t", times, grid).await.expect("a chart");
    let (summary, mut hourly) = (Summary::Hours, 0.0);
    let read = ReadSummary { summary, devices: None, names: None, times: EVER, place: None };
    let page = cluster.summary(shard(cluster, truck), read).await.expect("a page");
    assert!(page.next.is_none());
    for (_, entry) in page.entries.into_iter().filter(|(device, _)| device == truck) {
        let Entry::Day(midnight, day) = entry else { panic!("{entry:?}") };
        let hours = day.hours("t").unwrap_or_default().buckets(midnight, &EVER, |at| at);
        hourly += hours.iter().map(|hour| hour.numbers.sum).sum::<f64>();
    }
    [
        listed.iter().filter_map(|it| number(&it.value)).sum(),
        chart.buckets.iter().map(|it| it.numbers.sum).sum(),
        hourly,
    ]
}

/// The values from 1,000 on are the former customer's.
#[tokio::test(start_paused = true)]
async fn a_scope_reads_no_sample_from_before_a_history_cutoff_and_the_operator_reads_all() {
    let nodes = sealing_soon(1, None).await;
    let (cluster, truck) = (&nodes[0].cluster, id("truck"));
    let (shard, scoped) = (shard(cluster, &truck), cluster.within(Some(&scope_b())));
    create(cluster, &truck).await;
    let before = cluster.now();
    let ahead = sample(before.plus_ms(240_000), 2_000);
    send(cluster, &truck, &[r#"{"t":1000,"old":1}"#.to_owned(), ahead]).await;
    sleep(Duration::from_millis(100)).await;
    cluster.set_history_cutoff(&truck, Condition::Any, customer("b")).await.expect("moved");
    let mixed =
        format!("[{},{}]", sample(before.minus_ms(1), 4_000), sample(cluster.now().plus_ms(1), 2));
    send(cluster, &truck, &[r#"{"t":1}"#.to_owned(), sample(before.minus_ms(2), 8_000), mixed])
        .await;
    let mailed = own_messages(&*cluster.shared.storage, shard, &truck, Vec::new).expect("readable");
    assert_eq!(mailed.iter().flat_map(samples).count(), 2, "the values of a notification");

    for is_sealed in [false, true] {
        if is_sealed {
            until_sealed(&nodes, shard).await;
        }
        let shown = |sums: [f64; 3]| sums.map(|sum| sum.to_string());
        assert_eq!(shown(sums(&scoped, &truck).await), ["3"; 3], "sealed: {is_sealed}");
        assert_eq!(shown(sums(cluster, &truck).await), ["15003"; 3]);
        let newest = scoped.newest_readings(&truck).await.expect("readings");
        assert!(matches!(&newest[..], [only] if number(&only.value) < Some(3.0)), "{newest:?}");
        let history = scoped.history(&truck, EVER.into(), 1, Sources::TELEMETRY).await;
        let mut stream =
            scoped.read_stream(shard, Offset::default(), LIMITS).await.expect("a page");
        assert_eq!(stream.messages[0].source, Source::TwinChanges);
        stream.messages.retain(|item| !samples(item).is_empty());
        assert_eq!((stream.messages.len(), history), (1, Ok(stream.messages)));
    }
    let then = scoped.past(&truck, before).await;
    assert!(matches!(then, Err(Error::Refused(Refusal::DeviceAbsentThen { .. }))), "{then:?}");
}

/// The values from 1,000 on are the former customer's.
#[tokio::test(start_paused = true)]
async fn a_wrong_clock_after_a_history_cutoff_shows_no_former_sample_and_hides_no_new_one() {
    const LONG_MS: u64 = 100 * 24 * HOUR_MS;
    let hours_ms = (3 * HOUR_MS).cast_signed();
    for ahead_ms in [0, hours_ms, LONG_MS.cast_signed(), -120_000, -hours_ms] {
        let clocks = Clocks::new(1);
        let nodes = sealing_with(1, |config| clocks.give(config)).await;
        let (cluster, truck) = (&nodes[0].cluster, id("truck"));
        let (shard, scoped) = (shard(cluster, &truck), cluster.within(Some(&scope_b())));
        create(cluster, &truck).await;
        let before = clocks.now().minus_ms(20_000);
        cluster.set_history_cutoff(&truck, Condition::Any, customer("b")).await.expect("moved");
        until_sealed(&nodes, shard).await;
        clocks.set_all(ahead_ms);
        sleep(NOTICED).await;
        let bodies = [
            sample(before, 1_000),
            sample(before.minus_ms(LONG_MS), 2_000),
            sample(clocks.now(), 1),
            sample(LogTime::new(17), 2),
            r#"{"t":4}"#.to_owned(),
        ];
        send(cluster, &truck, &bodies).await;
        for is_sealed in [false, true] {
            if is_sealed {
                until_sealed(&nodes, shard).await;
            }
            let case = format!("{ahead_ms}, sealed: {is_sealed}");
            let shown = |sums: [f64; 3]| sums.map(|sum| sum.to_string());
            assert_eq!(shown(sums_of_days(&scoped, &truck, 201).await), ["7"; 3], "{case}");
            assert_eq!(shown(sums_of_days(cluster, &truck, 201).await), ["3007"; 3], "{case}");
            let newest = scoped.newest_readings(&truck).await.expect("readings");
            let newest = newest.iter().find(|it| it.name == "t").and_then(|it| number(&it.value));
            assert!(newest.is_some_and(|value| value < 5.0), "{case}");
            let history = scoped.history(&truck, EVER.into(), 10, Sources::TELEMETRY).await;
            assert_eq!(history.expect("a page").len(), 3, "{case}");
        }
        let projection = Projection { all_readings: true, ..Projection::default() };
        let read = SealedRead {
            shard,
            device: Some((&truck, Source::Telemetry)),
            offsets: Offset::default()..Offset::new(u64::MAX),
            sources: Sources::SAMPLES,
            measured: EVER,
            projection: &projection,
        };
        let columns =
            scoped.filter_sealed(&Coverage::new(&scope_b()), &read, &Former::default()).await;
        assert!(columns.expect("an answer").is_none(), "SQL must read the messages: {ahead_ms}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_page_of_readings_does_not_end_within_a_hidden_backlog() {
    let nodes = sealing_with(1, |config| config.sealing.after_ms = 86_400_000).await;
    let (cluster, truck) = (&nodes[0].cluster, id("truck"));
    create(cluster, &truck).await;
    let former = cluster.now().minus_ms(HOUR_MS);
    cluster.set_history_cutoff(&truck, Condition::Any, customer("b")).await.expect("moved");
    let padding = "x".repeat(200_000);
    for number in 0..12 {
        let body = format!(r#"{{"ts":{},"t":1000,"x":"{padding}"}}"#, former.plus_ms(number));
        send(cluster, &truck, &[body]).await;
    }
    send(cluster, &truck, &[r#"{"t":1}"#.to_owned()]).await;
    let times = former.minus_ms(HOUR_MS)..cluster.now().plus_ms(HOUR_MS);
    let (_, next) = cluster.readings(&truck, "t", times.clone(), None, 100).await.expect("a page");
    assert!(next.is_some(), "the backlog is longer than one read");
    let scoped = cluster.within(Some(&scope_b()));
    let (listed, next) = scoped.readings(&truck, "t", times, None, 100).await.expect("a page");
    assert_eq!((listed.len(), next), (1, None));
}

#[tokio::test(start_paused = true)]
async fn a_scope_pages_through_unsealed_messages_that_are_stamped_before_the_history_cutoff() {
    let clocks = Clocks::new(1);
    let nodes = sealing_with(1, |config| {
        clocks.give(config);
        config.sealing.after_ms = 86_400_000;
    })
    .await;
    let (cluster, truck) = (&nodes[0].cluster, id("truck"));
    let (scoped, body) = (cluster.within(Some(&scope_b())), [r#"{"t":1}"#.to_owned()]);
    create(cluster, &truck).await;
    send(cluster, &truck, &body).await;
    cluster.set_history_cutoff(&truck, Condition::Any, customer("b")).await.expect("moved");
    send(cluster, &truck, &body).await;
    clocks.set_all(-(3 * HOUR_MS).cast_signed());
    sleep(NOTICED).await;
    send(cluster, &truck, &body).await;
    let mut shown = cluster.history(&truck, EVER.into(), 9, Sources::TELEMETRY).await.expect("all");
    let hidden = shown.iter().map(|item| item.offset).min();
    shown.retain(|item| Some(item.offset) != hidden);
    assert_eq!(shown.len(), 2);
    let mut after = None;
    for expected in shown.chunks(1).chain([&shown[..0]]) {
        let page =
            scoped.history(&truck, HistoryBounds::new(EVER, after), 1, Sources::TELEMETRY).await;
        assert_eq!(page.expect("a page"), expected);
        after = expected.last().map(|last| last.offset);
    }
}

#[tokio::test(start_paused = true)]
async fn a_backtest_has_only_and_all_own_samples_after_the_time_is_set_back() {
    for is_reused in [true, false] {
        let clocks = Clocks::new(1);
        let nodes = sealing_with(1, |config| {
            clocks.give(config);
            config.sealing.after_ms = 86_400_000;
        })
        .await;
        let (cluster, truck, own) = (&nodes[0].cluster, id("truck"), [r#"{"t":1}"#.to_owned()]);
        create(cluster, &truck).await;
        send(cluster, &truck, &[r#"{"t":1000}"#.to_owned()]).await;
        let caller = if is_reused {
            cluster.ask(&truck, Delete::new(Condition::Any)).await.expect("deleted");
            create(cluster, &truck).await;
            cluster.unscoped()
        } else {
            cluster.set_history_cutoff(&truck, Condition::Any, customer("b")).await.expect("moved");
            cluster.within(Some(&scope_b()))
        };
        send(cluster, &truck, &own).await;
        clocks.set_all(-(3 * HOUR_MS).cast_signed());
        sleep(NOTICED).await;
        send(cluster, &truck, &own).await;
        let rule = parse_object(br#"{"when":"t > 8"}"#).expect("it is JSON");
        let test = Box::pin(caller.backtest(&rule, LogTime::default())).await.expect("tested");
        assert_eq!((test.items, test.alarm_count), (2, 0), "reused: {is_reused}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_history_cutoff_purges_and_hides_the_commands_of_a_gateway_and_its_children() {
    let nodes = sealing_soon(1, None).await;
    let (cluster, truck) = (&nodes[0].cluster, id("truck"));
    let (door, scoped) =
        (truck.child("door").expect("a legal name"), cluster.within(Some(&scope_b())));
    let command = SendCommand {
        id: None,
        key: None,
        ack: Ack::None,
        expiry: None,
        not_before: None,
        message: message("open"),
    };
    for device in [&truck, &door] {
        create(cluster, device).await;
        cluster.send_command(device, command.clone()).await.expect("queued");
    }
    cluster.set_history_cutoff(&truck, Condition::Any, customer("b")).await.expect("moved");
    assert!(scoped.set_history_cutoff(&truck, Condition::Any, Object::new()).await.is_err());
    for device in [&truck, &door] {
        let first = CommandSequence::default();
        let all = cluster.commands(device, first, 10, true).await.expect("a page").commands;
        assert!(matches!(&all[..], [(only, _)] if !only.is_waiting()), "{all:?}");
        assert!(
            scoped.commands(device, first, 10, true).await.expect("a page").commands.is_empty()
        );
        let events =
            scoped.history(device, EVER.into(), 10, Sources::EVENTS).await.expect("a page");
        assert!(events.iter().map(|it| it.source).eq([Source::TwinChanges]), "{events:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_child_that_a_history_cutoff_has_missed_is_cleaned_afterwards_and_a_newer_one_is_not() {
    let nodes = sealing_soon(1, None).await;
    let (cluster, truck) = (&nodes[0].cluster, id("truck"));
    let [missed, newer] = ["door", "fan"].map(|name| truck.child(name).expect("a legal name"));
    create(cluster, &truck).await;
    create(cluster, &missed).await;
    // An earlier mark of its own does not exempt it.
    cluster.ask(&missed, SetHistoryCutoff::following()).await.expect("cleaned");
    cluster.ask(&truck, SetHistoryCutoff::following()).await.expect("cleaned");
    create(cluster, &newer).await;
    Box::pin(cluster.clean_missed_children(&truck, &BTreeSet::new())).await.expect("cleaned");
    let mark = cluster.device(&truck).await.expect("a device").own_start();
    assert!(cluster.device(&missed).await.expect("a device").own_start().offset > mark.offset);
    assert_eq!(cluster.device(&newer).await.expect("a device").own_start(), mark);
}

#[tokio::test(start_paused = true)]
async fn a_child_that_is_undeleted_before_its_gateway_is_cleaned_when_the_gateway_returns() {
    let nodes = sealing_soon(1, None).await;
    let (cluster, truck) = (&nodes[0].cluster, id("truck"));
    let door = truck.child("door").expect("a legal name");
    create(cluster, &truck).await;
    create(cluster, &door).await;
    cluster.ask(&door, Delete::new(Condition::Any)).await.expect("deleted");
    Box::pin(cluster.set_history_cutoff(&truck, Condition::Any, customer("b")))
        .await
        .expect("moved");
    cluster.ask(&truck, Delete::new(Condition::Any)).await.expect("deleted");
    for id in [&door, &truck] {
        Box::pin(cluster.undelete_device(id, None, IfTaken::Refuse)).await.expect("undeleted");
    }
    let mark = cluster.device(&truck).await.expect("a device").own_start();
    assert!(cluster.device(&door).await.expect("a device").own_start().offset > mark.offset);
}

#[tokio::test(start_paused = true)]
async fn a_live_reader_of_a_scope_does_not_get_the_former_twin_of_an_undeleted_module() {
    let nodes = sealing_soon(1, None).await;
    let (cluster, truck) = (&nodes[0].cluster, id("truck"));
    let probe = truck.module(&"probe".parse().expect("a legal id"));
    create(cluster, &truck).await;
    create(cluster, &probe).await;
    cluster.ask(&probe, Delete::new(Condition::Any)).await.expect("deleted");
    Box::pin(cluster.set_history_cutoff(&truck, Condition::Any, customer("b")))
        .await
        .expect("moved");
    let scoped = cluster.within(Some(&scope_b()));
    let mut reader = scoped.live(Sources::EVENTS).await;
    Box::pin(cluster.undelete_device(&probe, None, IfTaken::Refuse)).await.expect("undeleted");
    loop {
        let live = timeout(PATIENCE, reader.next()).await.expect("an event").expect("it runs");
        let Live::Event(Happened { device, event, .. }) = live else { continue };
        assert!(!matches!(event, Event::Created(_)), "{device}");
        if device == probe && event.changes_tags() {
            break;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_query_of_a_scope_finds_no_campaign_from_before_a_history_cutoff() {
    let nodes = sealing_soon(1, None).await;
    let (cluster, truck) = (&nodes[0].cluster, id("truck"));
    let (home, scoped) = (shard(cluster, &truck), cluster.within(Some(&scope_b())));
    create(cluster, &truck).await;
    let campaign = CampaignKey { start: cluster.now(), name: "pilot".to_owned() };
    let step = ActionStep::Enroll { phase: 1, forget: Vec::new() };
    cluster.ask(&truck, MoveAction { campaign, step }).await.expect("enrolled");
    cluster.set_history_cutoff(&truck, Condition::Any, customer("b")).await.expect("moved");
    let query = "SELECT deviceId FROM devices WHERE firmware.campaign = 'pilot'";
    for (handle, count) in [(cluster, 1), (&scoped, 0)] {
        let page = handle.query_shard(query, home, None, 10).await.expect("a page");
        assert_eq!(page.rows.len(), count);
    }
}

#[tokio::test(start_paused = true)]
async fn the_columns_for_a_scoped_engine_have_no_row_and_no_name_of_another_device() {
    let nodes = sealing_soon(1, None).await;
    let (cluster, truck) = (&nodes[0].cluster, id("truck"));
    let home = shard(cluster, &truck);
    let mut others = (0..100).map(|number| id(&format!("other-{number}")));
    let other = others.find(|other| shard(cluster, other) == home).expect("few shards");
    create(cluster, &other).await;
    create(cluster, &truck).await;
    cluster.ask(&truck, UpdateTwin::merge(Some(customer("b")), None)).await.expect("tagged");
    send(cluster, &other, &[r#"{"t":1000,"secret":1}"#.to_owned()]).await;
    send(cluster, &truck, &[r#"{"t":1}"#.to_owned(), r#"{"t":2}"#.to_owned()]).await;
    until_sealed(&nodes, home).await;

    let (scoped, coverage) = (cluster.within(Some(&scope_b())), Coverage::new(&scope_b()));
    let projection = Projection { all_readings: true, ..Projection::default() };
    for (device, expected) in
        [(None, "truck t 1, truck t 2"), (Some(&truck), "truck t 1, truck t 2"), (Some(&other), "")]
    {
        let read = SealedRead {
            shard: home,
            device: device.map(|device| (device, Source::Telemetry)),
            offsets: Offset::default()..Offset::new(u64::MAX),
            sources: Sources::SAMPLES,
            measured: EVER,
            projection: &projection,
        };
        let found =
            scoped.filter_sealed(&coverage, &read, &Former::default()).await.expect("an answer");
        let mut rows = BTreeSet::new();
        for part in found.expect("the columns are enough").0 {
            for reading in &part.readings {
                let row =
                    |value: &f64| format!("{} {} {value}", part.devices.join("+"), reading.name);
                rows.extend(reading.values.iter().map(row));
            }
        }
        assert_eq!(Vec::from_iter(rows).join(", "), expected);
    }
}
