//! A route treats its events as the answers of its sink demand.

use drover_core::definitions::{Kind, Route};
use drover_core::documents::{members, text};
use futures::future::{BoxFuture, join_all, ready};
use parking_lot::Mutex;

use super::*;
use crate::consumers::{Batch, MakeSink, Routed, Sink, SinkError};

/// Makes `sink` the receiver of a new webhook route.
pub(super) async fn behind_route<S: Sink + Clone + 'static>(cluster: &Cluster, sink: S) -> S {
    let route = members([("url", text("https://receiver.example")), ("start", text("beginning"))]);
    cluster.define(Kind::Route, "out", Condition::Any, route).await.expect("a route");
    let given = sink.clone();
    let make: MakeSink = Arc::new(move |_: &Route| Ok(Box::new(given.clone()) as Box<dyn Sink>));
    cluster.follow_routes("hub", make);
    sink
}

/// Rejects one message, has nothing to send for the next, and accepts all others.
#[derive(Debug, Clone)]
struct Picky {
    rejected: Offset,
    batches: Arc<Mutex<Vec<Vec<Offset>>>>,
}

impl Picky {
    /// How often it was given this message alone.
    fn tries(&self, offset: Offset) -> usize {
        self.batches.lock().iter().filter(|batch| **batch == [offset]).count()
    }
}

impl Sink for Picky {
    fn take<'a>(&'a self, events: &'a [Routed]) -> BoxFuture<'a, Result<(), SinkError>> {
        let batch: Vec<_> = events.iter().map(|event| event.stored.offset).collect();
        let answer = if batch.contains(&self.rejected) {
            Err(SinkError::Rejected("no".to_owned()))
        } else if batch == [self.rejected.next()] {
            Err(SinkError::Obsolete)
        } else {
            Ok(())
        };
        self.batches.lock().push(batch);
        Box::pin(ready(answer))
    }
}

#[tokio::test(start_paused = true)]
async fn an_obsolete_event_is_done_but_does_not_show_that_the_receiver_works() {
    let nodes = start_in_memory(1).await;
    let (cluster, device) = (&nodes[0].cluster, id("pump-7"));
    create(cluster, &device).await;
    let (session, _queue) = open(cluster, &device).await;
    let rejected = session.append(vec![message(""), message("")]).await.expect("stored");
    let sink = behind_route(cluster, Picky { rejected, batches: Arc::default() }).await;
    let dead_letters = async || -> Vec<Offset> {
        let found = cluster.dead_letters("out", (0, Offset::default()), 10).await.expect("a list");
        found.into_iter().map(|(_, letter)| letter.offset).collect()
    };

    until("the rejected event is tried again and again", async || sink.tries(rejected) > 3).await;
    assert!(sink.tries(rejected.next()) > 0 && dead_letters().await.is_empty());

    session.append(vec![message("")]).await.expect("stored");
    until("an accepted event makes a dead letter", async || !dead_letters().await.is_empty()).await;
    let last = session.append(vec![message("")]).await.expect("stored");
    until("the route continues", async || sink.tries(last) > 0).await;
    assert_eq!(dead_letters().await, [rejected]);

    for (erased, answer) in [(id("pump-7~a"), "no"), (device, "the event was erased")] {
        cluster.erase(&erased).await.expect("erased");
        let found = cluster.dead_letters("out", (0, Offset::default()), 10).await.expect("a list");
        assert_eq!(found[0].1.reason, answer);
    }
}

/// Fails as often as it is told, and otherwise keeps the offsets.
#[derive(Debug, Clone, Default)]
struct Flaky(Arc<Mutex<(usize, Vec<Offset>)>>);

impl Sink for Flaky {
    fn batch(&self) -> Batch {
        Batch { messages: 1, bytes: 1024, wait: Duration::ZERO }
    }

    fn take<'a>(&'a self, events: &'a [Routed]) -> BoxFuture<'a, Result<(), SinkError>> {
        let (failures, taken) = &mut *self.0.lock();
        if *failures > 0 {
            *failures -= 1;
            return Box::pin(ready(Err(SinkError::Failed("500".to_owned()))));
        }
        taken.extend(events.iter().map(|event| event.stored.offset));
        Box::pin(ready(Ok(())))
    }
}

#[tokio::test(start_paused = true)]
async fn up_to_nine_failures_in_a_row_keep_the_order_of_a_device() {
    let nodes = start_in_memory(1).await;
    let (cluster, device) = (&nodes[0].cluster, id("pump-7"));
    create(cluster, &device).await;
    let (session, _queue) = open(cluster, &device).await;
    let sink = behind_route(cluster, Flaky::default()).await;
    for failures in 0..=9 {
        *sink.0.lock() = (failures, Vec::new());
        let first = session.append(vec![message(""), message("")]).await.expect("stored");
        until("both events arrive", async || sink.0.lock().1.len() == 2).await;
        assert_eq!(sink.0.lock().1, [first, first.next()], "after {failures} failures");
    }
}

/// Rejects a batch with the message `bad`, and keeps all others.
#[derive(Debug, Clone, Default)]
struct Strict(Arc<Mutex<Vec<Vec<Routed>>>>);

impl Strict {
    fn events(&self) -> Vec<Routed> {
        self.0.lock().concat()
    }
}

impl Sink for Strict {
    fn take<'a>(&'a self, events: &'a [Routed]) -> BoxFuture<'a, Result<(), SinkError>> {
        if events.iter().any(|event| event.stored.message == message("bad")) {
            return Box::pin(ready(Err(SinkError::Rejected("no".to_owned()))));
        }
        self.0.lock().push(events.to_vec());
        Box::pin(ready(Ok(())))
    }
}

pub(super) async fn session_in_each_shard(cluster: &Cluster) -> Vec<(Session, Deliveries)> {
    let devices = (0..100).map(|number| id(&format!("pump-{number}")));
    let by_shard: BTreeMap<_, _> = devices.map(|it| (shard(cluster, &it), it)).collect();
    let mut sessions = Vec::new();
    for device in by_shard.values() {
        create(cluster, device).await;
        sessions.push(open(cluster, device).await);
    }
    assert_eq!(sessions.len(), SHARDS as usize);
    sessions
}

#[tokio::test(start_paused = true)]
async fn shards_share_the_requests_of_a_webhook_and_a_rejected_event_costs_no_other() {
    let nodes = start_in_memory_with(1, |config| config.clock = history::paused_clock()).await;
    let cluster = &nodes[0].cluster;
    let sessions = session_in_each_shard(cluster).await;
    let sink = behind_route(cluster, Strict::default()).await;
    let send = async |bodies: [&str; SHARDS as usize]| {
        let appends =
            sessions.iter().zip(bodies).map(|(it, body)| it.0.append(vec![message(body)]));
        assert!(join_all(appends).await.iter().all(Result::is_ok));
        sleep(Duration::from_millis(20)).await;
    };
    let began = tokio::time::Instant::now();
    for _ in 0..50 {
        send(["good"; 4]).await;
    }
    let requests = sink.0.lock().len() as u128;
    assert!((1..=began.elapsed().as_millis() / 50 + 2).contains(&requests), "{requests}");

    send(["good", "bad", "good", "good"]).await;
    send(["good"; 4]).await;
    let letters = async || {
        cluster.dead_letters("out", (0, Offset::default()), 10).await.expect("a list").len()
    };
    until("the other events", async || sink.events().len() == 52 * 4 - 1).await;
    until("one dead letter", async || letters().await == 1).await;
    let mut last = BTreeMap::new();
    for Routed { stored, .. } in sink.events() {
        assert!(last.insert(stored.shard, stored.offset) < Some(stored.offset), "{stored:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn positions_travel_with_messages_and_the_last_one_is_saved_without_any() {
    let nodes = start_in_memory_with(1, |config| config.clock = history::paused_clock()).await;
    let cluster = &nodes[0].cluster;
    let sessions = session_in_each_shard(cluster).await;
    behind_route(cluster, Strict::default()).await;
    let route = cluster.definition(Kind::Route, "out").expect("a route");
    let is_saved = async || {
        cluster.progress(&route).await.expect("leaders").iter().all(|(_, it)| it.next == it.end)
    };
    until("the first positions", &is_saved).await;
    let group = cluster.shared.groups.shard(ShardId::FIRST).expect("a replica");
    let before = group.progress().last_log_index;
    for (session, _) in sessions.iter().cycle().take(20) {
        session.append(vec![message("good")]).await.expect("stored");
        sleep(Duration::from_secs(1)).await;
    }
    until("the last position", &is_saved).await;
    let entries = group.progress().last_log_index - before;
    assert!(entries <= 25, "{entries} entries for 20 messages");
}
