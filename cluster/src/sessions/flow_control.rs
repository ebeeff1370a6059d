//! Congestion control for devices: limits how many requests of its devices a node sends to a group of shards at the same time (P6).
//!
//! If a group gets more than it can answer soon, requests wait there: against their deadlines, before those of other nodes, and
//! at the cost of CPU that Raft needs. So they wait here instead, in order of arrival and without a deadline. The connection of a
//! waiting request soon reads nothing more, so that TCP slows the device down.
//!
//! The right number depends on the machine and its load. It follows the response time, as TCP's window follows the network.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use drover_core::ids::{FamilyHash, GroupId, ShardId};
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, sleep, timeout};

use crate::error::Error;
use crate::wire::delivery::Unheard;

/// Initial size of a window, and its bounds: enough for some batches, and few enough that even a slow machine answers them all
/// well within a deadline. Other work can make all answers slow, and a tiny window would then starve this node's devices.
const START: usize = 256;
const MIN: usize = 64;
const MAX: usize = 4096;
/// While answers come within this time and requests wait, each answer makes the window larger by one. That doubles it within one
/// response time, until the response time has doubled, too.
const QUICK: Duration = Duration::from_millis(250);
/// While answers take longer than this, every fourth one makes the window smaller by one.
const SLOW: Duration = Duration::from_millis(500);
const SHRINK_EACH: u64 = 4;
/// A node sheds new connections while single messages wait longer than this for their turn (decision 116).
const MESSAGE_WAIT_MAX: Duration = Duration::from_millis(500);
/// The same for other requests that a client waits for. A shed device backs off, so a crowd logs in sooner if its logins may queue.
const OTHER_WAIT_MAX: Duration = Duration::from_secs(5);
/// A request that has waited this long while others were answered is in an overload.
const OVERLOAD_WAIT: Duration = Duration::from_secs(1);
/// In an overload, a node may lose contact with a group for a moment. Its queue survives this long after the last answer.
const CONTACT_GRACE: Duration = Duration::from_secs(5);
const CONTACT_INTERVAL: Duration = Duration::from_millis(100);
/// After a longer wait, the silence of a device may be the hub's fault (P12).
pub(crate) const UNHEARD_WAIT: Duration = Duration::from_secs(2);
/// An overload lasts this long after its last sign. That covers a back-off, and the heartbeats that report it.
const OVERLOAD_HOLD: Duration = Duration::from_secs(10);
/// Unproved logins hold back a user for at most this long in a [`COUNTING_PERIOD`]. That covers a crowd that reconnects.
const UNPROVED_HOLD_MAX: Duration = Duration::from_mins(5);
/// The same for all nodes together. Otherwise a stranger could use one node after the other, and suspend alarms for good.
const UNPROVED_HOLD_OF_CLUSTER_MAX: Duration = Duration::from_mins(30);
/// Unchecked logins can invent any number of names. Beyond this many in a shard, the whole shard has an outage.
const UNCHECKED_MAX: usize = 32;
/// Overloads add up for this long, or until the node is calm after that.
const COUNTING_PERIOD: Duration = Duration::from_hours(1);
/// A node reports overloads that add up to this time, until it has been calm for as long.
const LASTING: Duration = Duration::from_mins(1);

/// The overloads of one counting period: those of the node, or those that unproved logins of one user have met.
#[derive(Debug, Clone, Copy)]
struct Overloads {
    first_sign: Instant,
    last_sign: Instant,
    length: Duration,
}

impl Overloads {
    fn new(now: Instant) -> Self {
        Self { first_sign: now, last_sign: now, length: OVERLOAD_HOLD }
    }

    fn add_sign(&mut self, now: Instant) {
        self.length += now.duration_since(self.last_sign).min(OVERLOAD_HOLD);
        self.last_sign = now;
    }
}

/// When this node last held back each entry of [`Unheard`] in one shard. The size of the hash limits their number.
#[derive(Debug, Default)]
struct Waiting {
    known: BTreeMap<Option<FamilyHash>, Instant>,
    unchecked: BTreeMap<Option<FamilyHash>, Instant>,
}

impl Waiting {
    /// Forgets the old entries, and returns the others.
    fn recent(&mut self) -> BTreeSet<Option<FamilyHash>> {
        let now = Instant::now();
        self.known.retain(|_, at| now < *at + OVERLOAD_HOLD);
        self.unchecked.retain(|_, at| now < *at + OVERLOAD_HOLD);
        self.known.keys().chain(self.unchecked.keys()).copied().collect()
    }
}

/// Each kind of request has a window of its own, so that it does not wait behind a flood of another kind (decision 99).
#[derive(Debug, Clone, Copy)]
pub(crate) enum Lane {
    /// Twins, subscriptions, settlements and all other requests without messages.
    Control,
    /// Connects, and the ends of connections that they must not overtake. Open connections do not wait behind a crowd that logs in.
    Login,
    Message,
    /// Several messages of one sender.
    Batch,
    /// Ends of connections for which no client waits. After an outage, the logins would queue behind those of a whole fleet.
    End,
    /// Searches for repeats. One may wait until the leader has fetched a file of history, and logins must not wait with it.
    Search,
}

/// The windows of a node, for each group and lane. A connection has one request in flight, so a busy device or shard cannot take
/// the turns of others.
#[derive(Debug, Default)]
pub(crate) struct FlowControl {
    by_group: Mutex<BTreeMap<GroupId, [Arc<Window>; 6]>>,
    overloads: Mutex<Option<Overloads>>,
    waiting: Mutex<BTreeMap<ShardId, Waiting>>,
    /// When this node last held back each MQTT user whose topics name devices.
    users: Mutex<BTreeMap<String, Instant>>,
    /// How long unproved logins of each such user have waited.
    unproved: Mutex<BTreeMap<String, Overloads>>,
}

impl FlowControl {
    /// Notes that this node holds back a device of the shard, or has turned one away. `None`: it may be any.
    pub(crate) fn note_unheard(&self, shard: ShardId, family: Option<FamilyHash>) {
        self.waiting.lock().entry(shard).or_default().known.insert(family, Instant::now());
    }

    /// The same for a login whose device may not exist.
    pub(crate) fn note_unchecked(&self, shard: ShardId, family: FamilyHash) {
        let (mut waiting, now) = (self.waiting.lock(), Instant::now());
        let named = &mut waiting.entry(shard).or_default().unchecked;
        named.retain(|_, at| now < *at + OVERLOAD_HOLD);
        let has_room = named.len() < UNCHECKED_MAX || named.contains_key(&Some(family));
        named.insert(has_room.then_some(family), now);
    }

    pub(crate) fn unheard(&self) -> Unheard {
        let mut waiting = self.waiting.lock();
        let all = waiting.iter_mut().map(|(shard, it)| (*shard, it.recent()));
        all.filter(|(_, named)| !named.is_empty()).collect()
    }

    pub(crate) fn unheard_in(&self, shard: ShardId) -> BTreeSet<Option<FamilyHash>> {
        self.waiting.lock().get_mut(&shard).map(Waiting::recent).unwrap_or_default()
    }

    pub(crate) fn note_held_user(&self, user: String) {
        self.users.lock().insert(user, Instant::now());
    }

    /// The same for a login that may be a stranger's, within this node's share of the limit (decision 111). The user must exist.
    pub(crate) fn note_unproved_user(&self, user: &str, nodes: u32) {
        let (mut unproved, now) = (self.unproved.lock(), Instant::now());
        let is_current = |it: &Overloads| now < it.first_sign + COUNTING_PERIOD;
        if !unproved.get(user).is_some_and(is_current) {
            unproved.retain(|_, it| is_current(it));
        }
        let waits = unproved.entry(user.to_owned()).or_insert(Overloads::new(now));
        waits.add_sign(now);
        if waits.length <= UNPROVED_HOLD_MAX.min(UNPROVED_HOLD_OF_CLUSTER_MAX / nodes.max(1)) {
            self.note_held_user(user.to_owned());
        }
    }

    pub(crate) fn held_users(&self) -> BTreeSet<String> {
        let mut users = self.users.lock();
        users.retain(|_, at| at.elapsed() < OVERLOAD_HOLD);
        users.keys().cloned().collect()
    }

    pub(crate) fn note_overload(&self) {
        let (mut overloads, now) = (self.overloads.lock(), Instant::now());
        overloads.take_if(|it| {
            it.first_sign.elapsed() >= COUNTING_PERIOD && it.last_sign.elapsed() >= LASTING
        });
        overloads.get_or_insert(Overloads::new(now)).add_sign(now);
    }

    /// Whether this node holds back the requests of any clients.
    pub(crate) fn is_overloaded(&self) -> bool {
        self.overloads.lock().is_some_and(|it| it.last_sign.elapsed() < OVERLOAD_HOLD)
    }

    /// Whether this node has neither an overload nor a hold to report. A slow or refused lookup of a login causes only a hold.
    pub(crate) fn is_calm(&self) -> bool {
        let has_hold = |it: &Waiting| it.known.values().any(|at| at.elapsed() < OVERLOAD_HOLD);
        !self.is_overloaded() && !self.waiting.lock().values().any(has_hold)
    }

    pub(crate) fn has_lasting_overload(&self) -> bool {
        self.overloads
            .lock()
            .is_some_and(|it| it.length >= LASTING && it.last_sign.elapsed() < LASTING)
    }

    /// The groups at which requests wait too long for their turn.
    pub(crate) fn congested_groups(&self) -> Vec<GroupId> {
        let is_congested = |lanes: &[Arc<Window>]| {
            let wait = |lane: Lane| lanes[lane as usize].queue_delay();
            wait(Lane::Message) > MESSAGE_WAIT_MAX
                || [Lane::Login, Lane::Control, Lane::Batch]
                    .map(wait)
                    .iter()
                    .any(|it| *it > OTHER_WAIT_MAX)
        };
        let by_group = self.by_group.lock();
        by_group
            .iter()
            .filter(|(_, lanes)| is_congested(&lanes[..]))
            .map(|(group, _)| *group)
            .collect()
    }

    pub(crate) fn window(&self, group: GroupId, lane: Lane) -> Arc<Window> {
        let mut by_group = self.by_group.lock();
        let lanes = by_group.entry(group).or_insert_with(|| {
            let answered = Arc::new(Mutex::new(Instant::now()));
            [(); 6].map(|()| Arc::new(Window::new(Arc::clone(&answered))))
        });
        Arc::clone(&lanes[lane as usize])
    }
}

/// The right to send one request to a group. Dropping it passes it on.
#[derive(Debug)]
pub struct Turn {
    window: Arc<Window>,
    permit: OwnedSemaphorePermit,
}

impl Turn {
    /// Passes the turn on, and adjusts the window to the time that the request took.
    pub(crate) fn finish(self, error: Option<&Error>, took: Duration) {
        let Self { window, permit } = self;
        let is_answered = error.is_none_or(|error| !error.is_retryable());
        if is_answered {
            *window.answered.lock() = Instant::now();
        }
        if took > SLOW {
            let is_due = window.slow.fetch_add(1, Ordering::Relaxed).is_multiple_of(SHRINK_EACH);
            if is_due && window.resize(|size| (size > MIN).then(|| size - 1)) {
                permit.forget();
            }
        } else if took < QUICK
            && is_answered
            && window.is_full()
            && window.resize(|size| (size < MAX).then(|| size + 1))
        {
            window.permits.add_permits(1);
        }
    }
}

#[derive(Debug)]
pub(crate) struct Window {
    permits: Arc<Semaphore>,
    size: AtomicUsize,
    /// When the group last answered a request of any lane. A refusal for lack of room or of a leader does not count.
    answered: Arc<Mutex<Instant>>,
    slow: AtomicU64,
    /// How long the latest request has waited for its turn.
    waited_ms: AtomicU64,
}

impl Window {
    fn new(answered: Arc<Mutex<Instant>>) -> Self {
        let (permits, size) = (Arc::new(Semaphore::new(START)), AtomicUsize::new(START));
        Self {
            permits,
            size,
            answered,
            slow: AtomicU64::default(),
            waited_ms: AtomicU64::default(),
        }
    }

    pub(crate) fn is_full(&self) -> bool {
        self.permits.available_permits() == 0
    }

    /// How long requests wait for their turn at present.
    fn queue_delay(&self) -> Duration {
        let waited_ms = if self.is_full() { self.waited_ms.load(Ordering::Relaxed) } else { 0 };
        Duration::from_millis(waited_ms)
    }

    /// Waits for a turn as long as the group answers other requests. `None`: it has answered none for `patience`.
    pub(crate) async fn enter(
        self: Arc<Self>,
        patience: Duration,
        is_cut_off: impl Fn() -> bool,
    ) -> Option<Turn> {
        if let Ok(permit) = Arc::clone(&self.permits).try_acquire_owned() {
            self.waited_ms.store(0, Ordering::Relaxed);
            return Some(Turn { window: self, permit });
        }
        let arrived = Instant::now();
        let permit = self.acquire(patience).await?;
        self.waited_ms.store(arrived.elapsed().as_millis() as u64, Ordering::Relaxed);
        // Without contact a request fails at once. The whole queue would follow, and all its devices would reconnect.
        while self.last_answer() >= arrived + OVERLOAD_WAIT
            && self.last_answer().elapsed() < CONTACT_GRACE
            && is_cut_off()
        {
            sleep(CONTACT_INTERVAL).await;
        }
        Some(Turn { window: self, permit })
    }

    async fn acquire(&self, patience: Duration) -> Option<OwnedSemaphorePermit> {
        let mut permit = pin!(Arc::clone(&self.permits).acquire_owned());
        loop {
            match timeout(patience, &mut permit).await {
                Ok(permit) => return permit.ok(),
                Err(_) if self.last_answer().elapsed() >= patience => return None,
                Err(_) => {}
            }
        }
    }

    fn last_answer(&self) -> Instant {
        *self.answered.lock()
    }

    fn resize(&self, to: impl FnMut(usize) -> Option<usize>) -> bool {
        self.size.fetch_update(Ordering::Relaxed, Ordering::Relaxed, to).is_ok()
    }
}

#[cfg(test)]
mod tests {
    use futures::future::{FutureExt, join_all};
    use tokio::time::advance;

    use super::*;

    const PATIENCE: Duration = Duration::from_secs(10);

    fn new_window() -> Arc<Window> {
        FlowControl::default().window(GroupId::Meta, Lane::Batch)
    }

    async fn enter(window: &Arc<Window>) -> Option<Turn> {
        Arc::clone(window).enter(PATIENCE, || false).await
    }

    fn fill(window: &Arc<Window>) -> Vec<Turn> {
        std::iter::from_fn(|| enter(window).now_or_never().flatten()).collect()
    }

    /// Sends `requests` requests one after the other over each of many connections. `time` gives their duration for the present
    /// window.
    async fn flood(window: &Arc<Window>, requests: usize, time: impl Fn(usize) -> Duration) {
        let connection = async |_| {
            for _ in 0..requests {
                let turn = enter(window).await.expect("others are answered");
                let took = time(window.size.load(Ordering::Relaxed));
                sleep(took).await;
                turn.finish(None, took);
            }
        };
        join_all((0..2 * MAX).map(connection)).await;
    }

    #[tokio::test(start_paused = true)]
    async fn many_unchecked_logins_stand_for_their_shard() {
        let flow = FlowControl::default();
        for (count, is_whole) in [(UNCHECKED_MAX, false), (1_000, true), (1, false)] {
            for number in 0..count {
                let family =
                    FamilyHash::of(&format!("pump-{count}-{number}").parse().expect("an id"));
                flow.note_unchecked(ShardId::FIRST, family);
            }
            let named = flow.unheard().remove(&ShardId::FIRST).expect("devices wait");
            assert_eq!(named.contains(&None), is_whole);
            assert!(named.len() <= UNCHECKED_MAX + 1);
            sleep(OVERLOAD_HOLD).await;
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_stranger_holds_back_a_user_for_a_part_of_each_hour_at_any_pace_and_cluster_size() {
        for (nodes, pause_s, expected_s) in [(1, 1, 300), (3, 10, 300), (6, 60, 300), (12, 1, 150)]
        {
            let flow = FlowControl::default();
            for _hour in 0..2 {
                let mut held_s = 0;
                for second in 0..COUNTING_PERIOD.as_secs() {
                    if second.is_multiple_of(pause_s) {
                        flow.note_unproved_user("bridge", nodes);
                    }
                    if second == 1_800 {
                        flow.note_unproved_user("another", nodes);
                        assert!(flow.held_users().contains("another"));
                    }
                    held_s += u64::from(flow.held_users().contains("bridge"));
                    advance(Duration::from_secs(1)).await;
                }
                assert_eq!(held_s, expected_s, "{nodes} nodes, every {pause_s} s");
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn an_endless_overload_stays_an_outage_and_is_reported() {
        let flow = FlowControl::default();
        for (pause_s, expected_s) in [(1, 7_200), (30, 2_400)] {
            let mut outage_s = 0;
            for second in 0..7_200_u64 {
                if second.is_multiple_of(pause_s) {
                    flow.note_overload();
                    flow.note_unheard(ShardId::FIRST, None);
                }
                outage_s += u64::from(flow.unheard().contains_key(&ShardId::FIRST));
                sleep(Duration::from_secs(1)).await;
            }
            assert_eq!(outage_s, expected_s);
            assert!(flow.has_lasting_overload());
            sleep(LASTING).await;
            assert!(!flow.has_lasting_overload());
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_window_settles_where_answers_take_a_fraction_of_a_second() {
        let window = new_window();
        // A group that processes 2,000 requests per second, one after the other.
        flood(&window, 4, |size| Duration::from_micros(500) * size as u32).await;
        let size = window.size.load(Ordering::Relaxed);
        assert!((500..=1000).contains(&size), "{size}");
        // The same machine under other load.
        flood(&window, 4, |size| Duration::from_millis(2) * size as u32).await;
        let size = window.size.load(Ordering::Relaxed);
        assert!((125..=250).contains(&size), "{size}");
        flood(&window, 8, |_| Duration::from_millis(1)).await;
        assert_eq!(window.size.load(Ordering::Relaxed), MAX);
    }

    #[tokio::test(start_paused = true)]
    async fn who_finds_no_permit_waits_as_long_as_others_are_answered() {
        let window = new_window();
        let mut permits = fill(&window);
        assert_eq!(permits.len(), START);
        let mut waiting = pin!(enter(&window));
        for _ in 0..10 {
            assert!(timeout(PATIENCE / 2, &mut waiting).await.is_err());
            *window.answered.lock() = Instant::now();
        }
        permits.pop();
        let taken = timeout(PATIENCE / 2, &mut waiting).await.expect("a permit is free");
        assert!(taken.is_some());
        let refused = timeout(2 * PATIENCE, enter(&window)).await;
        assert!(refused.is_ok_and(|permit| permit.is_none()), "nobody is answered any more");
    }

    #[tokio::test(start_paused = true)]
    async fn a_flood_of_one_kind_leaves_room_for_the_others() {
        let control = FlowControl::default();
        let lanes =
            [Lane::Batch, Lane::End, Lane::Control, Lane::Login, Lane::Message, Lane::Search];
        let turns = lanes.map(|lane| fill(&control.window(GroupId::Meta, lane)));
        assert!(turns.iter().all(|turns| turns.len() == START));
    }

    #[tokio::test(start_paused = true)]
    async fn a_quick_failure_does_not_widen_the_window() {
        let (window, error) = (new_window(), Error::NoLeader { group: GroupId::Meta });
        for turn in fill(&window) {
            turn.finish(Some(&error), Duration::ZERO);
        }
        assert_eq!(fill(&window).len(), START);
    }

    #[tokio::test(start_paused = true)]
    async fn only_the_queue_of_an_overload_waits_for_lost_contact() {
        let (zero, short) = (Duration::ZERO, Duration::from_secs(2));
        for (queued, lost, expected) in [
            (zero, short, zero),
            (OVERLOAD_WAIT, short, short),
            (OVERLOAD_WAIT, PATIENCE, CONTACT_GRACE),
        ] {
            let (window, lost_at) = (new_window(), Instant::now() + queued);
            let mut turns = fill(&window);
            let mut waiting = pin!(window.enter(PATIENCE, || lost_at.elapsed() < lost));
            assert!(timeout(queued, &mut waiting).await.is_err());
            turns.pop().unwrap().finish(None, QUICK);
            assert!(waiting.await.is_some());
            assert_eq!(lost_at.elapsed().as_secs(), expected.as_secs());
        }
    }
}
