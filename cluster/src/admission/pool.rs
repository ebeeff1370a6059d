//! A limited resource of a node, of which each identity gets a share (P6). `docs/reference/pools.md` lists all pools.
//!
//! 1. A holder has at most its *share*: half of the pool, unless the pool sets another.
//! 2. The last quarter is the *reserve*. There a holder gets its first lease, and more only up to a sixteenth of the free units. So
//!    a few holders together cannot fill the pool.
//! 3. Waiting holders are served round-robin, however many requests each has queued.
//!
//! A pool does not limit its waiters. Each of them already holds a lease of another pool, such as a connection.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::timeout;

use super::holder::Holder;
use super::refusals::Refusals;

const RESERVE_DIVISOR: usize = 4;
const FREE_DIVISOR: usize = 16;

/// Units, such as slots or bytes. Clones are the same pool.
#[derive(Debug, Clone)]
pub struct Pool(Arc<Shared>);

/// Units of a pool. Dropping it returns them.
#[derive(Debug)]
#[must_use = "dropping a lease returns its units"]
pub struct PoolPermit {
    pool: Pool,
    holder: Holder,
    units: usize,
    /// Its number in the queue. 0 if it never waited.
    ticket: u64,
}

/// Why a holder gets no lease now.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Exhausted {
    #[error("this identity has used its share of the node's {0}: use fewer at once")]
    Share(&'static str),
    #[error("the node has no room for more {0}: try again, or use another node")]
    Full(&'static str),
}

#[derive(Debug)]
struct Shared {
    name: &'static str,
    state: Mutex<State>,
    refusals: Refusals,
}

#[derive(Debug, Default)]
struct State {
    capacity: usize,
    share: usize,
    device_share: Option<usize>,
    used: usize,
    held: BTreeMap<Holder, usize>,
    queues: BTreeMap<Holder, Queue>,
    /// The holders of `queues`, the next one first.
    turns: BTreeMap<u64, Holder>,
    /// The last ticket or turn.
    counter: u64,
}

/// The waiting requests of one holder, by ticket. It is never empty.
#[derive(Debug)]
struct Queue {
    turn: u64,
    waiters: BTreeMap<u64, (usize, oneshot::Sender<()>)>,
}

impl Pool {
    /// `name` is a plural for errors, metrics and the manual, such as "open streams".
    pub fn new(name: &'static str, capacity: usize) -> Self {
        let state = Mutex::new(State { capacity, share: capacity.div_ceil(2), ..State::default() });
        Self(Arc::new(Shared { name, state, refusals: Refusals::new(name) }))
    }

    /// Sets the most that one holder can have. Panics unless that leaves room for others. A pool of one unit cannot leave any.
    pub fn with_share(self, units: usize) -> Self {
        let capacity = self.0.state.lock().capacity;
        assert!(units < capacity.max(2), "one share would fill the pool {}", self.0.name);
        self.0.state.lock().share = units;
        self
    }

    /// Lets one holder use the whole pool. Only for short leases whose requests wait, because holders then take turns.
    pub fn in_turns(self) -> Self {
        self.0.state.lock().share = usize::MAX;
        self
    }

    /// Gives devices a smaller share than other holders.
    pub fn with_device_share(self, units: usize) -> Self {
        self.0.state.lock().device_share = Some(units);
        self
    }

    /// Takes units without waiting. A request for more than the share counts as the whole share, so that it can run alone.
    pub fn try_take(&self, holder: &Holder, units: usize) -> Result<PoolPermit, Exhausted> {
        let units = units.min(self.0.state.lock().share_of(holder));
        self.add(holder, units)?;
        Ok(PoolPermit { pool: self.clone(), holder: holder.clone(), units, ticket: 0 })
    }

    /// Waits for units. It is cancel-safe. A task must not wait while it has a lease of the same pool: it could wait for itself.
    pub async fn take(&self, holder: &Holder, units: usize) -> PoolPermit {
        let (lease, granted) = self.enqueue(holder, units);
        if let Some(granted) = granted {
            granted.await.ok();
        }
        lease
    }

    /// Like [`Pool::take`], but it gives up after `patience`.
    pub async fn take_within(
        &self,
        holder: &Holder,
        units: usize,
        patience: Duration,
    ) -> Result<PoolPermit, Exhausted> {
        let taken = timeout(patience, self.take(holder, units)).await;
        taken.or_else(|_| self.try_take(holder, units))
    }

    /// Whether the holder could take one more unit now.
    pub fn has_room(&self, holder: &Holder) -> bool {
        self.0.state.lock().fits(holder, 1)
    }

    /// The units of all leases.
    pub fn used(&self) -> usize {
        self.0.state.lock().used
    }

    fn add(&self, holder: &Holder, units: usize) -> Result<(), Exhausted> {
        let mut state = self.0.state.lock();
        if state.fits(holder, units) {
            state.add(holder, units);
            // A holder with a lease no longer keeps the waiters behind it back.
            state.serve();
            return Ok(());
        }
        let is_full = units > state.capacity - state.used;
        drop(state);
        self.0.refusals.note(holder);
        Err(if is_full { Exhausted::Full(self.0.name) } else { Exhausted::Share(self.0.name) })
    }

    /// The lease is valid when the receiver completes, or at once if there is none.
    fn enqueue(
        &self,
        holder: &Holder,
        units: usize,
    ) -> (PoolPermit, Option<oneshot::Receiver<()>>) {
        let mut state = self.0.state.lock();
        let units = units.min(state.share_of(holder));
        let lease =
            |ticket| PoolPermit { pool: self.clone(), holder: holder.clone(), units, ticket };
        if units == 0 || state.turns.is_empty() && state.fits(holder, units) {
            state.add(holder, units);
            return (lease(0), None);
        }
        state.counter += 1;
        let (ticket, (grant, granted)) = (state.counter, oneshot::channel());
        let new = || Queue { turn: ticket, waiters: BTreeMap::new() };
        let queue = state.queues.entry(holder.clone()).or_insert_with(new);
        queue.waiters.insert(ticket, (units, grant));
        let turn = queue.turn;
        state.turns.insert(turn, holder.clone());
        state.serve();
        (lease(ticket), Some(granted))
    }
}

impl PoolPermit {
    pub fn holder(&self) -> &Holder {
        &self.holder
    }

    /// The units of all leases of its holder in this pool.
    pub fn used_by_holder(&self) -> usize {
        self.pool.0.state.lock().held.get(&self.holder).copied().unwrap_or(0)
    }

    /// Returns the units above this number.
    pub fn shrink_to(&mut self, units: usize) {
        let (surplus, mut state) = (self.units.saturating_sub(units), self.pool.0.state.lock());
        self.units -= surplus;
        state.remove(&self.holder, surplus);
        state.serve();
    }
}

/// Returns the same bytes, which keep `leases` until their last part is dropped. An HTTP server drops them when they are sent.
pub fn holding(bytes: Bytes, leases: impl Send + 'static) -> Bytes {
    Bytes::from_owner(Holding { bytes, _leases: leases })
}

struct Holding<T> {
    bytes: Bytes,
    _leases: T,
}

impl<T> AsRef<[u8]> for Holding<T> {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Drop for PoolPermit {
    fn drop(&mut self) {
        let mut state = self.pool.0.state.lock();
        if state.dequeue(&self.holder, self.ticket).is_none() {
            state.remove(&self.holder, self.units);
        }
        state.serve();
    }
}

impl State {
    fn share_of(&self, holder: &Holder) -> usize {
        let of_device = self.device_share.filter(|_| matches!(holder, Holder::Device(_)));
        of_device.unwrap_or(usize::MAX).min(self.share).min(self.capacity).max(1)
    }

    fn fits(&self, holder: &Holder, units: usize) -> bool {
        let own = self.held.get(holder).copied().unwrap_or(0);
        let Some(left) = (self.capacity - self.used).checked_sub(units) else { return false };
        let spares_reserve = left >= self.capacity / RESERVE_DIVISOR;
        let is_modest = own == 0 || units == 0 || own + units <= left / FREE_DIVISOR;
        own + units <= self.share_of(holder) && (spares_reserve || is_modest)
    }

    fn add(&mut self, holder: &Holder, units: usize) {
        if units > 0 {
            self.used += units;
            *self.held.entry(holder.clone()).or_default() += units;
        }
    }

    fn remove(&mut self, holder: &Holder, units: usize) {
        let Some(own) = self.held.get_mut(holder) else { return };
        self.used -= units;
        *own -= units;
        if *own == 0 {
            self.held.remove(holder);
        }
    }

    /// `None` if the ticket does not wait.
    fn dequeue(&mut self, holder: &Holder, ticket: u64) -> Option<oneshot::Sender<()>> {
        let queue = self.queues.get_mut(holder)?;
        let (_, grant) = queue.waiters.remove(&ticket)?;
        if queue.waiters.is_empty() {
            self.turns.remove(&queue.turn);
            self.queues.remove(holder);
        }
        Some(grant)
    }

    /// Grants the requests that fit. A holder that was served goes to the end of the line.
    fn serve(&mut self) {
        let mut from = 0;
        while let Some((&turn, holder)) = self.turns.range(from..).next() {
            from = turn + 1;
            let first = self.queues[holder].waiters.first_key_value();
            let (&ticket, &(units, _)) = first.expect("a queue is never empty");
            if !self.fits(holder, units) {
                if self.held.contains_key(holder) {
                    continue;
                }
                // Otherwise small requests could starve a large one.
                return;
            }
            let holder = holder.clone();
            self.add(&holder, units);
            if let Some(grant) = self.dequeue(&holder, ticket) {
                // If the waiter is being dropped, its lease returns the units.
                grant.send(()).ok();
            }
            if let Some(queue) = self.queues.get_mut(&holder) {
                self.counter += 1;
                queue.turn = self.counter;
                self.turns.remove(&turn);
                self.turns.insert(self.counter, holder);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    fn user(number: usize) -> Holder {
        Holder::User(number.to_string().into())
    }

    fn take_all(pool: &Pool, holder: &Holder) -> Vec<PoolPermit> {
        std::iter::from_fn(|| pool.try_take(holder, 1).ok()).collect()
    }

    #[test]
    fn fifty_greedy_holders_leave_room_for_another() {
        let pool = Pool::new("slots", 1_000);
        let held: Vec<_> = (0..50).map(|number| take_all(&pool, &user(number))).collect();
        assert_eq!([held[0].len(), held[1].len(), held[2].len()], [500, 250, 14]);
        assert_eq!(pool.try_take(&user(0), 1).unwrap_err(), Exhausted::Share("slots"));
        assert!(pool.has_room(&user(50)));
    }

    #[test]
    #[should_panic(expected = "one share would fill the pool slots")]
    fn a_share_must_be_smaller_than_its_pool() {
        drop(Pool::new("slots", 100).with_share(100));
    }

    #[test]
    fn a_device_can_have_a_smaller_share() {
        let pool = Pool::new("slots", 100).with_device_share(3);
        assert_eq!(take_all(&pool, &Holder::device(&"pump".parse().unwrap())).len(), 3);
        assert_eq!(take_all(&pool, &user(0)).len(), 50);
    }

    #[test]
    fn a_flood_of_waiters_delays_another_holder_by_one_turn() {
        let (pool, greedy, other) = (Pool::new("slots", 1), user(0), user(1));
        let running = pool.try_take(&greedy, 1).unwrap();
        let mut flood: Vec<_> = (0..100).map(|_| pool.take(&greedy, 1).boxed()).collect();
        assert!(flood.iter_mut().all(|waiter| waiter.now_or_never().is_none()));
        let mut waiter = pool.take(&other, 1).boxed();
        assert!(waiter.as_mut().now_or_never().is_none());
        drop(running);
        drop(flood.remove(0).now_or_never().expect("it came first"));
        assert!(waiter.now_or_never().is_some());
    }

    #[test]
    fn a_waiter_is_served_as_soon_as_the_holder_before_it_has_a_lease() {
        let (pool, large, small) = (Pool::new("slots", 10), user(0), user(1));
        let _held = [pool.try_take(&user(2), 5).unwrap(), pool.try_take(&user(3), 2).unwrap()];
        let (mut first, mut second) = (pool.take(&large, 4).boxed(), pool.take(&small, 1).boxed());
        assert!(first.as_mut().now_or_never().is_none());
        assert!(second.as_mut().now_or_never().is_none());
        let _taken = pool.try_take(&large, 1).unwrap();
        assert!(second.now_or_never().is_some());
    }

    proptest! {
        #[test]
        fn any_sequence_keeps_the_shares_and_serves_every_waiter(
            capacity in 1..200_usize,
            steps in vec((0..6_u8, 0..5_usize, 0..60_usize), 0..200),
        ) {
            let (pool, holders) = (Pool::new("slots", capacity), [0, 1, 2, 3, 4].map(user));
            let (mut leases, mut waiters) = (Vec::<PoolPermit>::new(), Vec::new());
            // The last steps only return leases.
            let ending = vec![(2, 0, 0); steps.len()];
            for (action, who, number) in steps.into_iter().chain(ending) {
                let (holder, lease) = (&holders[who], number.checked_rem(leases.len()));
                match (action, lease) {
                    (0, _) => leases.extend(pool.try_take(holder, number)),
                    (1, _) => waiters.push(pool.take(holder, number).boxed()),
                    (2, Some(lease)) => drop(leases.swap_remove(lease)),
                    (3, Some(lease)) => leases[lease].shrink_to(who),
                    (4, _) => drop(waiters.pop()),
                    // The waiter may be cancelled after it was granted its units.
                    (5, _) => drop((leases.pop(), waiters.pop())),
                    _ => {}
                }
                waiters.retain_mut(|it| it.now_or_never().map(|it| leases.push(it)).is_none());
                let held = holders.each_ref().map(|holder| {
                    let own = leases.iter().filter(|lease| lease.holder() == holder);
                    own.map(|lease| lease.units).sum::<usize>()
                });
                prop_assert_eq!(pool.used(), held.iter().sum::<usize>());
                prop_assert!(pool.used() <= capacity);
                prop_assert!(held.iter().all(|own| *own <= capacity.div_ceil(2)));
                prop_assert_eq!(pool.has_room(&user(9)), pool.used() < capacity);
            }
            prop_assert!(waiters.is_empty() && leases.is_empty());
            let state = pool.0.state.lock();
            prop_assert!(state.held.is_empty() && state.queues.is_empty() && state.turns.is_empty());
        }
    }
}
