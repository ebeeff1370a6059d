//! Wall clocks that are wrong by years. Messages and commands get the time of the majority of clocks, and times become right
//! again after all clocks were wrong.

use std::sync::atomic::{AtomicI64, Ordering};

use drover_core::ids::LogTime;
use drover_core::mailbox::{Expiry, FinalStatus, State};
use drover_core::shard::retention::Retention;
use tokio::time::Instant;

use super::commands::command;
use super::commands::state;
use super::*;
use crate::clock::Clock;
use crate::hub::commands::SendCommand;

const YEARS_MS: i64 = 10 * 365 * 24 * 3_600_000;
/// The right time at the start of each test.
const BEGIN: LogTime = LogTime::new(1_797_000_000_000);
/// Longer than a node takes to compare clocks, and longer than a lone node takes to believe a jump.
pub(super) const NOTICED: Duration = Duration::from_secs(35);

/// The wall clocks of all nodes in a test. They follow tokio's clock until one is set.
#[derive(Debug, Clone)]
pub(super) struct Clocks {
    started: Instant,
    ahead_ms: Arc<[AtomicI64]>,
}

/// The wall clock of one node.
#[derive(Debug)]
struct WallClock(Clocks, usize);

impl Clocks {
    pub(super) fn new(count: u32) -> Self {
        let ahead_ms = (0..count).map(|_| AtomicI64::new(0)).collect();
        Self { started: Instant::now(), ahead_ms }
    }

    pub(super) fn give(&self, config: &mut Config) {
        config.clock = Arc::new(WallClock(self.clone(), config.node.number() as usize - 1));
    }

    fn set(&self, node: usize, ahead_ms: i64) {
        self.ahead_ms[node].store(ahead_ms, Ordering::Relaxed);
    }

    pub(super) fn set_all(&self, ahead_ms: i64) {
        (0..self.ahead_ms.len()).for_each(|node| self.set(node, ahead_ms));
    }

    /// The right time.
    pub(super) fn now(&self) -> LogTime {
        BEGIN.plus_ms(self.started.elapsed().as_millis() as u64)
    }
}

impl Clock for WallClock {
    fn now(&self) -> LogTime {
        let Self(clocks, node) = self;
        let ahead_ms = clocks.ahead_ms[*node].load(Ordering::Relaxed);
        LogTime::new(clocks.now().get().saturating_add_signed(ahead_ms))
    }
}

/// Stores a message. Returns its offset, and whether its time is right.
async fn store(cluster: &Cluster, session: &Session, clocks: &Clocks) -> (Offset, bool) {
    let before = clocks.now();
    let offset = session.append(vec![message("a")]).await.expect("stored");
    let shard = shard(cluster, session.device());
    let page = cluster.read_stream(shard, offset, PAGE).await.expect("a page");
    let at = page.messages[0].at;
    (offset, at >= before.minus_ms(1_000) && at <= clocks.now().plus_ms(1_000))
}

/// The device's messages of the last five minutes, read by a caller with the right time.
async fn recent(cluster: &Cluster, device: &DeviceId, clocks: &Clocks) -> Vec<Offset> {
    let (from, ever) = (clocks.now().minus_ms(300_000), LogTime::new(u64::MAX));
    let found = cluster
        .history(device, (from..ever).into(), 100, Sources::TELEMETRY)
        .await
        .expect("a history");
    found.into_iter().map(|stored| stored.offset).collect()
}

async fn send_brief_command(cluster: &Cluster, device: &DeviceId, name: &str) {
    let command = SendCommand { expiry: Some(Expiry::After { ms: 5_000 }), ..command(name) };
    cluster.send_command(device, command).await.expect("accepted");
}

async fn until_expired(cluster: &Cluster, device: &DeviceId, name: &str) {
    until("the command to expire", async || {
        matches!(
            state(cluster, device, name).await,
            State::Ended { ending: FinalStatus::Expired, .. }
        )
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_node_with_a_wrong_clock_stamps_what_the_clocks_of_the_others_say() {
    let clocks = Clocks::new(3);
    let nodes = start_in_memory_with(3, |config| clocks.give(config)).await;
    let (cluster, device) = (&nodes[0].cluster, id("pump-7"));
    create(cluster, &device).await;
    let (session, _queue) = open(cluster, &device).await;
    // One of these nodes leads the device's shard.
    for (wrong, ahead_ms) in
        [(0, YEARS_MS), (1, YEARS_MS), (2, YEARS_MS), (0, -YEARS_MS), (2, 60_000)]
    {
        clocks.set(wrong, ahead_ms);
        let (at_once, is_right) = store(cluster, &session, &clocks).await;
        assert!(is_right, "at once, node {wrong}, {ahead_ms}");
        until("the status names the wrong clock", async || {
            let status = cluster.status().await.expect("a status");
            let told = |place: usize| {
                status.nodes[place].summary.problems.join("; ").contains("its clock is")
            };
            [0, 1, 2].map(told) == [0, 1, 2].map(|place| place == wrong)
        })
        .await;
        let (later, is_right) = store(cluster, &session, &clocks).await;
        assert!(is_right, "later, node {wrong}, {ahead_ms}");
        assert!(recent(cluster, &device, &clocks).await.ends_with(&[at_once, later]));
        send_brief_command(cluster, &device, &format!("{wrong}-{ahead_ms}")).await;
        until_expired(cluster, &device, &format!("{wrong}-{ahead_ms}")).await;
        clocks.set(wrong, 0);
    }
}

#[tokio::test(start_paused = true)]
async fn after_all_clocks_were_wrong_times_come_right_again() {
    for ahead_ms in [YEARS_MS, 3_600_000, -3_600_000] {
        let clocks = Clocks::new(3);
        let nodes = start_in_memory_with(3, |config| clocks.give(config)).await;
        let (cluster, device) = (&nodes[2].cluster, id("pump-7"));
        create(cluster, &device).await;
        let (session, _queue) = open(cluster, &device).await;
        let (first, _) = store(cluster, &session, &clocks).await;

        clocks.set_all(ahead_ms);
        sleep(NOTICED).await;
        assert!(!store(cluster, &session, &clocks).await.1, "nobody can know better");
        send_brief_command(cluster, &device, "brief").await;

        clocks.set_all(0);
        sleep(NOTICED).await;
        let (new, is_right) = store(cluster, &session, &clocks).await;
        assert!(is_right, "{ahead_ms}");
        until_expired(cluster, &device, "brief").await;
        assert!(recent(cluster, &device, &clocks).await.contains(&new), "{ahead_ms}");
        let first_since = async |ago_ms| {
            let (shard, since) = (shard(cluster, &device), clocks.now().minus_ms(ago_ms));
            let found = cluster.offset_at(shard, since).await.expect("an offset");
            let page = cluster.read_stream(shard, found, PAGE).await.expect("a page");
            page.messages.first().map(|stored| stored.offset)
        };
        let found = first_since(15_000).await;
        assert_eq!(found, Some(new), "a reader that begins a little earlier, {ahead_ms}");
        assert_eq!(first_since(300_000).await, Some(first), "{ahead_ms}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_clock_that_jumps_deletes_nothing_and_what_it_stamped_is_deleted_in_time() {
    let clocks = Clocks::new(1);
    let nodes = start_in_memory_with(1, |config| {
        clocks.give(config);
        config.retention = Retention { age_ms_max: Some(120_000), bytes_max: None };
    })
    .await;
    let (cluster, device) = (&nodes[0].cluster, id("pump-7"));
    create(cluster, &device).await;
    let (session, _queue) = open(cluster, &device).await;
    let first = async || {
        let state = cluster.stream_state(shard(cluster, &device)).await;
        state.expect("a state").first
    };
    store(cluster, &session, &clocks).await;
    clocks.set(0, YEARS_MS);
    // Long enough to notice the jump, too short to believe it.
    sleep(Duration::from_secs(10)).await;
    assert!(
        store(cluster, &session, &clocks).await.1,
        "a jump that may be over soon is not believed"
    );
    sleep(NOTICED).await;
    let (stamped_wrong, is_right) = store(cluster, &session, &clocks).await;
    assert!(!is_right, "the only clock that there is");
    sleep(NOTICED).await;
    assert_eq!(first().await, Offset::new(0));

    clocks.set(0, 0);
    sleep(NOTICED).await;
    assert!(store(cluster, &session, &clocks).await.1);
    sleep(Duration::from_secs(150)).await;
    assert!(first().await > stamped_wrong, "it is older than two minutes");
}

#[tokio::test(start_paused = true)]
async fn a_message_is_found_by_its_time_after_the_clock_has_caught_up_with_a_mistake() {
    let clocks = Clocks::new(1);
    let nodes = start_in_memory_with(1, |config| clocks.give(config)).await;
    let (cluster, device) = (&nodes[0].cluster, id("pump-7"));
    create(cluster, &device).await;
    let (session, _queue) = open(cluster, &device).await;
    for ahead_ms in [200_000, 0] {
        store(cluster, &session, &clocks).await;
        clocks.set(0, ahead_ms);
        sleep(NOTICED).await;
    }
    let times = clocks.now().minus_ms(2_000)..clocks.now().plus_ms(2_000);
    let (offset, _) = store(cluster, &session, &clocks).await;
    sleep(Duration::from_secs(200)).await;
    store(cluster, &session, &clocks).await;
    let found = cluster.history(&device, times.clone().into(), 9, Sources::TELEMETRY).await;
    assert_eq!(found.expect("a page").iter().map(|it| it.offset).collect::<Vec<_>>(), [offset]);
    let state = cluster.stream_state(shard(cluster, &device)).await.expect("a state");
    assert!(state.repeated.contains(&times.end), "SQL widens its scan by these times");
}

#[tokio::test(start_paused = true)]
async fn pages_of_a_history_go_on_where_the_time_went_back() {
    let clocks = Clocks::new(1);
    let nodes = start_in_memory_with(1, |config| clocks.give(config)).await;
    let (cluster, device) = (&nodes[0].cluster, id("pump-7"));
    create(cluster, &device).await;
    let (session, _queue) = open(cluster, &device).await;
    for ahead_ms in [0, YEARS_MS, 0] {
        clocks.set(0, ahead_ms);
        sleep(NOTICED).await;
        for _ in 0..3 {
            store(cluster, &session, &clocks).await;
        }
    }
    // A stamp that is still in the future counts as the time to which the log was set back.
    for until in [LogTime::new(u64::MAX), clocks.now().plus_ms(60_000)] {
        let (mut seen, mut after) = (Vec::new(), None);
        loop {
            let bounds = HistoryBounds::new(LogTime::default()..until, after);
            let page =
                cluster.history(&device, bounds, 2, Sources::TELEMETRY).await.expect("a page");
            let Some(last) = page.last() else { break };
            after = Some(last.offset);
            seen.extend(page.iter().map(|stored| stored.offset.get()));
        }
        // Offsets 0 and 1 are the events of the device's creation and connection.
        assert_eq!(seen, [2, 3, 4, 5, 6, 7, 8, 9, 10], "until {until}");
    }
}
