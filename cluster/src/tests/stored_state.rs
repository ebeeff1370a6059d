//! The history of a device and the records of its readers pass through the events of `docs/internals/stored-state.md`.

use std::collections::BTreeSet;

use drover_core::definitions::{Kind, Route};
use drover_core::documents::{members, text};
use drover_core::gaps::{Gap, ReaderKind};
use drover_core::ids::{GroupId, LogTime};
use drover_core::json::render_value;
use drover_core::operations::Delete;
use drover_core::readings::Grid;
use drover_core::readings::corrections::Selection;
use drover_core::readings::rollup::{DAY_MS, HOUR_MS};
use drover_core::shard_operations::{CommitCursor, Log};
use futures::future::{BoxFuture, join_all, ready};
use parking_lot::Mutex;

use super::emptied::revive;
use super::feature_state::{restored_from, resume};
use super::history::{delete_messages, paused_clock, until_sealed};
use super::*;
use crate::clock::Clock;
use crate::consumers::{MakeSink, Routed, Sink, SinkError};
use crate::features::event_hubs::Access;
use crate::features::readings::summaries::{Entry, ReadSummary, Summary};
use crate::storage::records::dead_letters::ERASED;
use crate::storage::records::{consumers, state};
use crate::storage::series::erasure;
use crate::storage::{Order, ScanLimit, Table};
use crate::wire::message::{Content, samples};

/// The body of a message that the receiver rejects, and its answer.
const SECRET: &str = "for nobody else";

/// Keeps the events that it accepts.
#[derive(Debug, Clone, Default)]
struct Receiver(Arc<Mutex<Vec<Routed>>>);

impl Sink for Receiver {
    fn take<'a>(&'a self, events: &'a [Routed]) -> BoxFuture<'a, Result<(), SinkError>> {
        if events.iter().any(|event| event.content().is_ok_and(|it| it.body == SECRET)) {
            return Box::pin(ready(Err(SinkError::Rejected(SECRET.to_owned()))));
        }
        self.0.lock().extend_from_slice(events);
        Box::pin(ready(Ok(())))
    }
}

/// The answers about the present device with the pump's id.
#[derive(Debug, Default, PartialEq)]
struct History {
    samples: usize,
    /// The readings of `t` in an hourly chart.
    charted: u64,
    latest: Option<String>,
    latitude: Option<String>,
}

impl History {
    /// One sample that was sent, and one that was imported.
    fn whole() -> Self {
        let (latest, latitude) = (Some("2.5".to_owned()), Some("47.5".to_owned()));
        Self { samples: 2, charted: 2, latest, latitude }
    }
}

#[derive(Debug, PartialEq)]
struct Readers {
    cursors: Vec<(String, Offset)>,
    event_hubs: BTreeMap<String, Offset>,
    missed: u64,
    dead_letters: Vec<(Offset, String)>,
    /// How often the route has sent the pump's first sample after it had saved a later position.
    repeats: usize,
}

/// Three nodes that begin with one group. The devices are in the last shard.
struct Hub {
    pipes: Pipes,
    nodes: Vec<Node>,
    clock: Arc<dyn Clock>,
    began: LogTime,
    receiver: Receiver,
    pump: DeviceId,
    fan: DeviceId,
    shard: ShardId,
    /// The offset of the rejected message. The pump's first sample follows it.
    rejected: Offset,
}

fn seal_soon(config: &mut Config, clock: &Arc<dyn Clock>) {
    config.clock = Arc::clone(clock);
    (config.retention.age_ms_max, config.retention.bytes_max) = (None, None);
    config.limits.retention_interval = Duration::from_millis(500);
    (config.sealing.after_ms, config.sealing.span_ms) = (1_000, 1_000);
}

impl Hub {
    async fn start() -> Self {
        let clock = paused_clock();
        let (pipes, nodes) = Box::pin(start_whole(3, |config| seal_soon(config, &clock))).await;
        let cluster = nodes[0].cluster.clone();
        let ids = (0..100).map(|number| id(&format!("device-{number}")));
        let mut in_last = ids.filter(|it| shard(&cluster, it).number() == SHARDS - 1);
        let [pump, fan] = [(); 2].map(|()| in_last.next().expect("one in four is"));
        for device in [&pump, &fan] {
            create(&cluster, device).await;
        }
        let (shard, began) = (shard(&cluster, &pump), cluster.now());
        let (receiver, rejected) = (Receiver::default(), Offset::default());
        let mut hub = Self { pipes, nodes, clock, began, receiver, pump, fan, shard, rejected };
        hub.rejected = Box::pin(hub.send(&hub.pump, SECRET)).await;
        assert_eq!(Box::pin(hub.send_and_import()).await, 1);
        Box::pin(hub.add_readers()).await;
        hub
    }

    fn cluster(&self) -> &Cluster {
        &self.nodes[0].cluster
    }

    fn run_routes(&self) {
        let receiver = self.receiver.clone();
        let make: MakeSink =
            Arc::new(move |_: &Route| Ok(Box::new(receiver.clone()) as Box<dyn Sink>));
        for node in &self.nodes {
            node.cluster.follow_routes("hub", Arc::clone(&make));
        }
    }

    async fn add_readers(&self) {
        let (cluster, shard, next) = (self.cluster(), self.shard, self.rejected);
        let cursor = CommitCursor { log: Log::Messages, group: "billing".to_owned(), next };
        cluster.ask_shard(shard, cursor).await.expect("committed");
        let lease = cluster.lease(shard, "app", Access::Shared).await.expect("a leader");
        let lease = lease.expect("no other reader");
        lease.advance(next);
        lease.release().await;
        let gap = Gap::before(Offset::new(1), Offset::new(0), ReaderKind::EventHubs.named("app"));
        cluster.record_gap(shard, gap).await.expect("recorded");
        let route =
            members([("url", text("https://receiver.example")), ("start", text("beginning"))]);
        let route = cluster.define(Kind::Route, "out", Condition::Any, route).await;
        let route = route.expect("a route");
        self.run_routes();
        until("the route has saved its position", async || {
            cluster.consumer(shard, &route).await.is_ok_and(|it| it.next == it.end)
        })
        .await;
        self.receiver.0.lock().clear();
    }

    /// Repeats the request, because leaders may be changing.
    async fn send(&self, device: &DeviceId, body: &str) -> Offset {
        let message = Content { body: body.to_owned().into(), ..Content::default() }.encode();
        let (cluster, mut offset) = (self.cluster(), None);
        until("a message is stored", async || {
            if let Ok(Some(found)) = cluster.credentials(device).await {
                let authenticated =
                    AuthenticatedDevice { device: found.id, credentials: found.etag };
                let requests = cluster.requests_of(authenticated).expect("a cluster");
                offset = Box::pin(requests.append(vec![message.clone()])).await.ok();
            }
            offset.is_some()
        })
        .await;
        offset.expect("it was waited for")
    }

    /// Always sends the same sample and imports the same reading. Returns how many readings the import has stored.
    async fn send_and_import(&self) -> u64 {
        let measured = self.began.get();
        let sample =
            format!(r#"{{"ts":{measured},"t":2.5,"spike":9,"gps":{{"lat":47.5,"lng":8.5}}}}"#);
        Box::pin(self.send(&self.pump, &sample)).await;
        let mut stored = None;
        until("the import has ended", async || {
            let given = vec![(self.began.minus_ms(DAY_MS), r#"{"t":1}"#.to_owned())];
            let done = Box::pin(self.cluster().import_readings(&self.pump, given)).await;
            stored = done.ok().map(|it| it.stored);
            stored.is_some()
        })
        .await;
        stored.expect("it was waited for")
    }

    async fn delete_spike(&self) {
        let times = self.began..self.began.plus_ms(1);
        let selection = Selection { name: "spike".to_owned(), times, ..Selection::default() };
        let done = Box::pin(self.cluster().delete_readings(&self.pump, selection)).await;
        assert_eq!(done.expect("deleted").deleted, 1);
    }

    /// The number of readings of `spike` in the messages and in the rollups, and the number of corrections.
    async fn spikes(&self) -> (usize, u64, usize) {
        let (cluster, pump) = (self.cluster(), &self.pump);
        let grid = Grid::new(HOUR_MS).expect("it is not zero");
        let hour = grid.start(self.began);
        let times = hour..hour.plus_ms(HOUR_MS);
        let read = async || {
            let (listed, _) = cluster.readings(pump, "spike", times.clone(), None, 9).await?;
            let hours = cluster.buckets(pump, "spike", times.clone(), grid).await?.buckets;
            let charted = hours.iter().map(|it| it.count).sum::<u64>();
            Ok::<_, Error>((listed.len(), charted, cluster.corrections(pump).await?.0.len()))
        };
        let mut found = None;
        until("the spikes are read", async || {
            found = Box::pin(read()).await.ok();
            found.is_some()
        })
        .await;
        found.expect("it was waited for")
    }

    async fn history(&self) -> Result<History, Error> {
        let (cluster, pump) = (self.cluster(), &self.pump);
        let grid = Grid::new(HOUR_MS).expect("it is not zero");
        let hour = grid.start(self.began);
        let times = hour.minus_ms(2 * DAY_MS)..hour.plus_ms(DAY_MS);
        let items = cluster.own_history(pump, times.clone().into(), 100, Sources::SAMPLES).await?;
        let chart = cluster.buckets(pump, "t", times, grid).await?;
        let newest = cluster.newest_readings(pump).await?;
        let (positions, _) = cluster.positions("", None, None, 10).await?;
        Ok(History {
            samples: items.iter().flat_map(samples).count(),
            charted: chart.buckets.iter().map(|hour| hour.count).sum(),
            latest: newest.iter().find(|it| it.name == "t").map(|it| render_value(&it.value)),
            latitude: positions.first().map(|it| it.point.latitude.to_string()),
        })
    }

    async fn readers(&self) -> Result<Readers, Error> {
        let cluster = self.cluster();
        let cursors = cluster.stream_state(self.shard).await?.cursors;
        let missed = cluster.losses().await?.values().map(|it| it.missed).sum();
        let letters = cluster.dead_letters("out", (0, Offset::default()), 10).await?;
        let dead_letters = letters.into_iter().map(|(_, it)| (it.offset, it.reason)).collect();
        let event_hubs = consumers::event_hubs_groups(&*cluster.shared.storage, self.shard);
        let event_hubs = event_hubs.expect("readable");
        let repeats = self.sent(self.rejected.next()).len();
        Ok(Readers { cursors, event_hubs, missed, dead_letters, repeats })
    }

    /// [`Routed::restored`] of each delivery of a message.
    fn sent(&self, offset: Offset) -> Vec<Option<LogTime>> {
        let events = self.receiver.0.lock();
        events.iter().filter(|it| it.stored.offset == offset).map(|it| it.restored).collect()
    }

    /// Checks that the route and sealing continue, and then all answers. `answer` is the reason in the dead letter.
    async fn check(&self, history: History, answer: &str) {
        let offset = Box::pin(self.send(&self.fan, "{}")).await;
        until("the route sends a new message", async || !self.sent(offset).is_empty()).await;
        let restored = self.cluster().meta().and_then(|meta| meta.restore).map(|last| last.at);
        assert_eq!(self.sent(offset)[0], restored);
        Box::pin(until_sealed(&self.nodes, self.shard)).await;
        let mut found = None;
        until("all reads are answered", async || {
            found = Box::pin(self.history()).await.ok().zip(Box::pin(self.readers()).await.ok());
            found.is_some()
        })
        .await;
        let readers = Readers {
            cursors: vec![("billing".to_owned(), self.rejected)],
            event_hubs: [("app".to_owned(), self.rejected)].into(),
            missed: 1,
            dead_letters: vec![(self.rejected, answer.to_owned())],
            repeats: 0,
        };
        assert_eq!(found, Some((history, readers)));
    }

    /// Checks that nothing has changed, although the sample and the import come again.
    async fn check_unchanged(&self) {
        let has_files = |Node { cluster, .. }: &Node| {
            cluster.ready().is_ok() && cluster.shared.history.summary().missing_files == 0
        };
        until("each replica has its files", async || self.nodes.iter().all(has_files)).await;
        assert_eq!(Box::pin(self.send_and_import()).await, 0);
        Box::pin(self.check(History::whole(), SECRET)).await;
        assert_eq!(Box::pin(self.spikes()).await, (0, 0, 1), "the spike stays deleted");
    }

    /// Whether an hour of the pump is incomplete. Checks that an import still finds its reading, whose message may be deleted.
    async fn has_incomplete_hour(&self) -> bool {
        assert_eq!(Box::pin(self.send_and_import()).await, 0);
        let mut page = None;
        until("the hours are read", async || {
            let (summary, devices) = (Summary::Hours, Some(vec![self.pump.clone()]));
            let times = self.began.minus_ms(2 * DAY_MS)..self.began.plus_ms(DAY_MS);
            let read = ReadSummary { summary, devices, names: None, times, place: None };
            page = Box::pin(self.cluster().summary(self.shard, read)).await.ok();
            page.is_some()
        })
        .await;
        let entries = page.expect("it was waited for").entries;
        entries.iter().any(|(_, entry)| matches!(entry, Entry::Incomplete(_)))
    }

    /// Gives the last shard a group of its own.
    async fn split(&self) {
        let (cluster, at) = (self.cluster(), self.shard);
        until("the split has ended", async || cluster.split_group(at).await.is_ok()).await;
    }

    /// Stops the leader of the last shard.
    async fn fail_over(&mut self) -> Node {
        let group = GroupId::Shard(self.shard);
        let leads = |node: &Node| node.cluster.shared.groups.led(group).is_some();
        until("the group has a leader", async || self.nodes.iter().any(leads)).await;
        let leader = self.nodes.iter().position(leads).expect("it was waited for");
        let former = self.nodes.remove(leader);
        former.cluster.stop(5_000).await;
        former
    }

    /// Cuts the power of the running nodes, and later starts them and the one that was `stopped`.
    async fn lose_power(&mut self, stopped: Node) {
        for node in &self.nodes {
            node.disk.crash();
        }
        join_all(self.nodes.iter().map(|node| node.cluster.stop(5_000))).await;
        sleep(Duration::from_secs(100)).await;
        let addresses = addresses(&switches_in_memory(3).1);
        for node in std::mem::take(&mut self.nodes).into_iter().chain([stopped]) {
            self.nodes.push(Box::pin(revive(node, None, &self.pipes, &addresses)).await);
        }
        self.run_routes();
    }

    /// Replaces the nodes by a single one that has a backup of them.
    async fn restore(&mut self) {
        let configure = |config: &mut Config| seal_soon(config, &self.clock);
        let node = Box::pin(restored_from(&self.nodes, Duration::ZERO, configure)).await;
        resume(&node.cluster).await;
        self.nodes = vec![node];
        self.run_routes();
    }

    /// The tables in which any node has [`SECRET`], in any group.
    fn tables_with_secret(&self) -> BTreeSet<Table> {
        let has_it = |node: &Node, table: Table| {
            let (storage, all) = (&node.cluster.shared.storage, vec![0]..vec![0xff]);
            let records = storage.scan(table, all, Order::Ascending, ScanLimit::NONE);
            records
                .expect("readable")
                .iter()
                .any(|(_, value)| value.windows(SECRET.len()).any(|part| part == SECRET.as_bytes()))
        };
        let is_in = |table: &Table| self.nodes.iter().any(|node| has_it(node, *table));
        Table::ALL.into_iter().filter(is_in).collect()
    }
}

#[tokio::test(start_paused = true)]
async fn history_and_readers_outlast_a_split_a_failover_an_outage_and_a_restore() {
    let mut hub = Box::pin(Hub::start()).await;
    Box::pin(hub.delete_spike()).await;
    Box::pin(hub.check_unchanged()).await;
    Box::pin(hub.split()).await;
    Box::pin(hub.check_unchanged()).await;
    let former = Box::pin(hub.fail_over()).await;
    Box::pin(hub.check_unchanged()).await;
    Box::pin(hub.lose_power(former)).await;
    Box::pin(hub.check_unchanged()).await;
    Box::pin(hub.restore()).await;
    Box::pin(hub.check_unchanged()).await;
    assert!(hub.cluster().meta().is_some_and(|meta| meta.restore.is_some()));
}

#[tokio::test(start_paused = true)]
async fn losses_of_history_outlast_a_split_a_failover_an_outage_and_a_restore() {
    let mut hub = Box::pin(Hub::start()).await;
    Box::pin(until_sealed(&hub.nodes, hub.shard)).await;
    Box::pin(delete_messages(hub.cluster(), hub.shard)).await;
    assert!(!Box::pin(hub.has_incomplete_hour()).await);
    let offset = Box::pin(hub.send(&hub.pump, r#"{"t":3}"#)).await;
    let stream = || state::stream(&*hub.cluster().shared.storage, hub.shard).expect("readable");
    until("this node has the message", async || stream().next > offset).await;
    Box::pin(delete_messages(hub.cluster(), hub.shard)).await;
    assert!(Box::pin(hub.has_incomplete_hour()).await, "it was deleted before it was rolled up");
    Box::pin(hub.split()).await;
    assert!(Box::pin(hub.has_incomplete_hour()).await, "after a split");
    let former = Box::pin(hub.fail_over()).await;
    assert!(Box::pin(hub.has_incomplete_hour()).await, "after a failover");
    Box::pin(hub.lose_power(former)).await;
    assert!(Box::pin(hub.has_incomplete_hour()).await, "after an outage");
    Box::pin(hub.restore()).await;
    assert!(Box::pin(hub.has_incomplete_hour()).await, "after a restore");
}

#[tokio::test(start_paused = true)]
async fn a_deletion_and_an_erasure_end_the_history_of_a_device_and_move_no_reader() {
    let hub = Box::pin(Hub::start()).await;
    let (cluster, pump) = (hub.cluster(), &hub.pump);
    assert!(hub.tables_with_secret().is_superset(&[Table::Log, Table::Group].into()));
    Box::pin(hub.delete_spike()).await;
    Box::pin(hub.split()).await;
    cluster.ask(pump, Delete::new(Condition::Any)).await.expect("deleted");
    create(cluster, pump).await;
    Box::pin(hub.check(History::default(), SECRET)).await;
    assert_eq!(Box::pin(hub.send_and_import()).await, 1);
    Box::pin(hub.check(History::whole(), SECRET)).await;
    assert_eq!(Box::pin(hub.spikes()).await, (1, 1, 0), "a new device has no old correction");
    Box::pin(hub.delete_spike()).await;

    Box::pin(cluster.erase(pump)).await.expect("erased");
    Box::pin(hub.check(History::default(), ERASED)).await;
    let is_scrubbed = |node: &Node| {
        let notes = erasure::scrubbed(&*node.cluster.shared.storage).expect("readable");
        notes.get(&hub.shard).is_some_and(|last| last.erased.is_some())
    };
    until("each replica is scrubbed", async || hub.nodes.iter().all(is_scrubbed)).await;
    until("the log before the split is gone", async || hub.tables_with_secret().is_empty()).await;
    assert_eq!(Box::pin(hub.send_and_import()).await, 1);
    Box::pin(hub.check(History::whole(), ERASED)).await;
    assert_eq!(Box::pin(hub.spikes()).await, (1, 1, 0), "the erasure has removed the correction");
}
