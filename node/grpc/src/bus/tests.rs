//! Tests of the bus, with a feed that each test fills.

use std::time::Duration;

use bytes::Bytes;
use drover_core::change;
use drover_core::ids::{GenerationId, LogTime, Offset, ShardCount, ShardId};
use drover_core::message::Source;
use drover_proto::{admin, record};
use prost::Message as _;
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;

use super::*;

const LONG: Duration = Duration::from_secs(20);

fn stored(offset: u64, device: &str) -> StoredMessage {
    let shards = ShardCount::new(2).expect("2 is a legal count");
    let content = record::Message { body: offset.to_string().into(), ..Default::default() };
    StoredMessage {
        shard: ShardId::new((offset % 2) as u32, shards).expect("below 2"),
        offset: Offset::new(offset),
        at: LogTime::new(0),
        device: device.parse().expect("a legal id"),
        generation: GenerationId::new(1),
        epoch: None,
        authentication: "sas",
        source: Source::Telemetry,
        message: change::Message(Bytes::from(content.encode_to_vec())),
    }
}

/// A bus with this feed for its first readers.
fn start(feed: mpsc::Receiver<Live>) -> Bus {
    let feed = Mutex::new(Some(ReceiverStream::new(feed)));
    Bus::start(&CriticalTasks::default(), move || {
        let feed = feed.lock().take();
        std::future::ready(feed.expect("the readers of a test stay to its end"))
    })
}

fn filter(device: &str) -> Filter {
    let request = admin::TailRequest { device_id: device.to_owned(), ..Default::default() };
    Filter::try_from(request).expect("it is valid")
}

async fn next(subscription: &mut Subscription) -> TailResponse {
    timeout(LONG, subscription.next()).await.expect("in time").expect("the bus runs")
}

/// Sends single messages until one arrives, so that no test depends on when the router is up.
async fn until_it_flows(live: &mpsc::Sender<Live>, subscription: &mut Subscription) {
    let flows = async {
        loop {
            live.send(Live::Messages(vec![stored(0, "warm-up")])).await.expect("the feed runs");
            let pause = Duration::from_millis(20);
            if timeout(pause, subscription.next()).await.is_ok() {
                return;
            }
        }
    };
    timeout(LONG, flows).await.expect("the bus comes up");
}

#[tokio::test]
async fn every_message_reaches_a_reader_that_keeps_up_in_order() {
    let (live, feed) = mpsc::channel(8);
    let bus = start(feed);
    let mut reader = bus.subscribe(filter("")).await;
    until_it_flows(&live, &mut reader).await;
    let mut expected = 1;
    for batch in 0..50 {
        let first = 1 + batch * 10;
        let messages = (first..first + 10).map(|offset| stored(offset, "pump")).collect();
        live.send(Live::Messages(messages)).await.expect("the feed runs");
        while expected < first + 10 {
            let response = next(&mut reader).await;
            for message in response.messages.iter().filter(|m| m.device_id == "pump") {
                assert_eq!(message.offset, expected);
                assert_eq!(message.body, expected.to_string().into_bytes());
                expected += 1;
            }
            assert_eq!(response.missed, 0);
        }
    }
}

#[tokio::test]
async fn a_reader_sees_only_what_its_filter_passes() {
    let (live, feed) = mpsc::channel(8);
    let bus = start(feed);
    let mut all = bus.subscribe(filter("")).await;
    let mut one = bus.subscribe(filter("pump")).await;
    until_it_flows(&live, &mut all).await;
    let messages = vec![stored(1, "fan"), stored(2, "pump"), stored(3, "pump-2")];
    live.send(Live::Messages(messages)).await.expect("the feed runs");
    let response = next(&mut one).await;
    let offsets: Vec<_> = response.messages.iter().map(|message| message.offset).collect();
    assert_eq!((offsets, response.missed), (vec![2], 0));
}

#[tokio::test]
async fn a_slow_reader_is_told_how_many_it_missed_and_holds_up_nobody() {
    let (live, feed) = mpsc::channel(8);
    let bus = start(feed);
    let mut slow = bus.subscribe(filter("pump")).await;
    let mut quick = bus.subscribe(filter("")).await;
    until_it_flows(&live, &mut quick).await;
    let count = READER_RESPONSES_MAX as u64 + 100;
    for offset in 0..count {
        live.send(Live::Messages(vec![stored(offset, "pump")])).await.expect("the feed runs");
        while next(&mut quick).await.messages.iter().all(|m| m.device_id != "pump") {}
    }
    let mut received = 0;
    let mut missed = 0;
    while received < READER_RESPONSES_MAX {
        let response = next(&mut slow).await;
        received += response.messages.len();
        missed += response.missed;
    }
    assert_eq!(received as u64 + missed, count);
    assert_eq!(missed, 100);
}

#[tokio::test]
async fn what_the_feed_missed_is_counted_for_readers() {
    let (live, feed) = mpsc::channel(8);
    let bus = start(feed);
    let mut reader = bus.subscribe(filter("")).await;
    until_it_flows(&live, &mut reader).await;
    live.send(Live::Missed(7)).await.expect("the feed runs");
    live.send(Live::Messages(vec![stored(1, "pump")])).await.expect("the feed runs");
    let mut missed = 0;
    loop {
        let response = next(&mut reader).await;
        missed += response.missed;
        if response.messages.iter().any(|message| message.device_id == "pump") {
            break;
        }
    }
    assert_eq!(missed, 7);
}

#[tokio::test]
async fn a_router_that_died_is_replaced_and_readers_go_on() {
    let (live, feed) = mpsc::channel(8);
    let bus = start(feed);
    let mut reader = bus.subscribe(filter("")).await;
    until_it_flows(&live, &mut reader).await;
    bus.shared.poison.store(true, Ordering::Release);
    let replaced = async {
        while bus.rebuilds() == 0 {
            live.send(Live::Messages(vec![stored(1, "pump")])).await.expect("the feed runs");
            tokio::task::yield_now().await;
        }
    };
    timeout(LONG, replaced).await.expect("the death is noticed");
    while timeout(Duration::from_millis(1), reader.next()).await.is_ok() {}
    until_it_flows(&live, &mut reader).await;
}

#[tokio::test]
async fn readers_end_with_the_feed() {
    let (live, feed) = mpsc::channel(8);
    let bus = start(feed);
    let mut reader = bus.subscribe(filter("")).await;
    until_it_flows(&live, &mut reader).await;
    drop(live);
    let ended = async { while reader.next().await.is_some() {} };
    timeout(LONG, ended).await.expect("the reader learns of the end");
}

#[tokio::test]
async fn the_bus_has_a_feed_only_while_it_has_readers() {
    let (opened, mut feeds) = mpsc::channel(1);
    let bus = Bus::start(&CriticalTasks::default(), move || {
        let opened = opened.clone();
        async move {
            let (live, feed) = mpsc::channel(8);
            opened.send(live).await.expect("the test looks");
            ReceiverStream::new(feed)
        }
    });
    for _ in 0..3 {
        let first = bus.subscribe(filter("")).await;
        let live: mpsc::Sender<Live> = feeds.try_recv().expect("the first reader has opened it");
        let second = bus.subscribe(filter("")).await;
        drop(first);
        live.send(Live::Missed(1)).await.expect("the second one reads on");
        while live.capacity() < live.max_capacity() && !live.is_closed() {
            tokio::task::yield_now().await;
        }
        assert!(!live.is_closed() && feeds.try_recv().is_err(), "one feed is enough for all");
        drop(second);
        timeout(LONG, live.closed()).await.expect("nobody reads any more");
    }
}
