//! Decides which connections get a permit at a port, and which are replaced. Pure: the time is an argument.
//!
//! A connection is *silent* until its first byte, then it *speaks*, and it is *authenticated* once its client has proved its identity.
//! Silent and speaking ones are unauthenticated. When their permits are taken, a new connection replaces
//!
//! 1. the oldest silent one, if that has had a moment to speak. Real clients speak at once, and a flood cannot come so fast that
//!    they do not get that moment;
//! 2. otherwise the oldest one of the address with the most connections, if that has more than the newcomer's own. If newcomers
//!    waited for silent ones instead, a crowd that speaks would leave them only one permit;
//! 3. otherwise the same one, if it has been speaking for some time. Without that time, a crowd that reconnects all at once would
//!    push itself out again and again, and no handshake would finish.
//!
//! An authenticated connection leaves these permits for a lease of the port's pool. So unauthenticated ones can never replace it.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::time::Instant;

use super::subnet::Subnet;

/// How long a new connection may be silent before it can be replaced.
const MOMENT: Duration = Duration::from_millis(50);
/// How long a replaced connection needs to close its socket.
const CLOSING: Duration = Duration::from_millis(1);
/// How long a speaking connection is safe from its own kind: handshakes and logins take less, also on a busy machine.
const GRACE: Duration = Duration::from_secs(5);

/// Limits of a port's connections.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// Unauthenticated connections.
    pub unauthenticated: usize,
    /// Authenticated connections.
    pub authenticated: usize,
    /// Authenticated connections of one device.
    pub authenticated_per_device: usize,
}

impl Limits {
    /// For a port without any login.
    pub const fn without_login(connections: usize) -> Self {
        Self { unauthenticated: connections, authenticated: 0, authenticated_per_device: 0 }
    }

    /// The file descriptors that its connections can take together.
    pub const fn files(self) -> usize {
        self.unauthenticated + self.replaced() + self.authenticated
    }

    /// The same limits scaled down to so many files. `None`: that is too few for any connection.
    pub fn within(self, files: usize) -> Option<Self> {
        let wanted = self.files();
        if wanted <= files {
            return Some(self);
        }
        // One file is reserved for the first replaced connection, however few there are.
        let share = |of: usize| of * files.saturating_sub(1) / wanted;
        let fitted = Self {
            unauthenticated: share(self.unauthenticated),
            authenticated: share(self.authenticated),
            ..self
        };
        let has_room =
            fitted.unauthenticated > 0 && (self.authenticated == 0 || fitted.authenticated > 0);
        has_room.then_some(fitted)
    }

    /// Connections that were replaced and have not closed their sockets yet.
    const fn replaced(self) -> usize {
        self.unauthenticated / 8 + 1
    }
}

/// Why a client that has proved its identity gets no permit for authenticated connections.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    #[error("this connection was replaced by a newer one: connect again")]
    Replaced,
    #[error("all connections of this port are taken: try another node")]
    Full,
    #[error(
        "this identity has too many connections open: close some of them, or use them for more calls"
    )]
    Crowded,
}

/// Why there is no permit for a new connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Denied {
    /// It has to be turned away.
    Full,
    /// Try again then.
    Until(Instant),
}

/// The number of a connection: later ones have higher numbers.
pub(super) type Number = u64;

/// All permits of a port. `T` tells an unauthenticated connection that it was replaced.
#[derive(Debug)]
pub(super) struct Permits<T> {
    limits: Limits,
    next: Number,
    unauthenticated: BTreeMap<Number, Unauthenticated<T>>,
    silent: BTreeSet<Number>,
    subnets: BTreeMap<Subnet, Members>,
    /// Sites, sorted by how many of their connections speak. The last one has the most; among equals, it has the oldest
    /// connection.
    crowds: BTreeSet<(usize, Reverse<Number>, Subnet)>,
    replaced: usize,
}

#[derive(Debug)]
struct Unauthenticated<T> {
    tell: T,
    arrived: Instant,
    /// Its subnet, and when it began to speak.
    speaks: Option<(Subnet, Instant)>,
}

/// The connections of one subnet.
#[derive(Debug, Default)]
struct Members {
    speaking: BTreeSet<Number>,
}

impl Members {
    fn rank(&self, subnet: Subnet) -> Option<(usize, Reverse<Number>, Subnet)> {
        self.speaking.first().map(|oldest| (self.speaking.len(), Reverse(*oldest), subnet))
    }
}

impl<T> Permits<T> {
    pub(super) fn new(limits: Limits) -> Self {
        Self {
            limits,
            next: 0,
            unauthenticated: BTreeMap::new(),
            silent: BTreeSet::new(),
            subnets: BTreeMap::new(),
            crowds: BTreeSet::new(),
            replaced: 0,
        }
    }

    pub(super) fn unauthenticated(&self) -> usize {
        self.unauthenticated.len()
    }

    /// A permit for a new connection, and the handle of the connection that it replaces.
    pub(super) fn arrive(
        &mut self,
        subnet: Subnet,
        tell: T,
        now: Instant,
    ) -> Result<(Number, Option<T>), Denied> {
        let mut replaced = None;
        if self.unauthenticated.len() >= self.limits.unauthenticated {
            if self.replaced >= self.limits.replaced() {
                return Err(Denied::Until(now + CLOSING));
            }
            let oldest = self.replaceable_by(subnet, now)?;
            replaced = self.remove(oldest).map(|unauthenticated| unauthenticated.tell);
            self.replaced += 1;
        }
        self.next += 1;
        self.unauthenticated
            .insert(self.next, Unauthenticated { tell, arrived: now, speaks: None });
        self.silent.insert(self.next);
        Ok((self.next, replaced))
    }

    /// The connection has sent its first byte. Behind a proxy, its subnet is known only now.
    pub(super) fn speak(&mut self, number: Number, subnet: Subnet, now: Instant) {
        let Some(unauthenticated) = self.unauthenticated.get_mut(&number) else { return };
        if self.silent.remove(&number) {
            unauthenticated.speaks = Some((subnet, now));
            self.change(subnet, |members| {
                members.speaking.insert(number);
            });
        }
    }

    /// The client has proved its identity, so its connection is no longer unauthenticated.
    pub(super) fn prove(&mut self, number: Number) -> Result<(), Refusal> {
        self.remove(number).map(drop).ok_or(Refusal::Replaced)
    }

    /// The socket of a connection that was never authenticated is closed.
    pub(super) fn leave(&mut self, number: Number) {
        if self.remove(number).is_none() {
            self.replaced -= 1;
        }
    }

    fn replaceable_by(&self, newcomer: Subnet, now: Instant) -> Result<Number, Denied> {
        let oldest =
            self.silent.first().and_then(|oldest| self.unauthenticated.get_key_value(oldest));
        let denied = match oldest
            .map(|(number, unauthenticated)| (*number, unauthenticated.arrived + MOMENT))
        {
            Some((oldest, ripe)) if now >= ripe => return Ok(oldest),
            Some((_, ripe)) => Denied::Until(ripe),
            None => Denied::Full,
        };
        self.crowded_out_by(newcomer, now).ok_or(denied)
    }

    fn crowded_out_by(&self, newcomer: Subnet, now: Instant) -> Option<Number> {
        let (most, Reverse(oldest), _) = *self.crowds.last()?;
        let own = self.subnets.get(&newcomer).map_or(0, |members| members.speaking.len());
        let (_, since) = self.unauthenticated.get(&oldest)?.speaks?;
        let has_had_its_time = now.saturating_duration_since(since) >= GRACE;
        (most > own + 1 || has_had_its_time).then_some(oldest)
    }

    fn remove(&mut self, number: Number) -> Option<Unauthenticated<T>> {
        let unauthenticated = self.unauthenticated.remove(&number)?;
        match unauthenticated.speaks {
            None => {
                self.silent.remove(&number);
            }
            Some((subnet, _)) => self.change(subnet, |members| {
                members.speaking.remove(&number);
            }),
        }
        Some(unauthenticated)
    }

    /// Changes the members of a subnet, and its rank with them.
    fn change(&mut self, subnet: Subnet, change: impl FnOnce(&mut Members)) {
        let members = self.subnets.entry(subnet).or_default();
        let before = members.rank(subnet);
        change(members);
        let after = members.rank(subnet);
        if members.speaking.is_empty() {
            self.subnets.remove(&subnet);
        }
        if before != after {
            if let Some(before) = before {
                self.crowds.remove(&before);
            }
            self.crowds.extend(after);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::{IpAddr, Ipv4Addr};

    use super::*;

    const LIMITS: Limits =
        Limits { unauthenticated: 16, authenticated: 4, authenticated_per_device: 3 };

    fn subnet(last: u8) -> Subnet {
        Subnet::of(IpAddr::V4(Ipv4Addr::new(10, 0, 0, last)))
    }

    struct Port {
        permits: Permits<u32>,
        now: Instant,
        arrived: u32,
        told: Vec<u32>,
    }

    impl Port {
        fn new() -> Self {
            Self {
                permits: Permits::new(LIMITS),
                now: Instant::now(),
                arrived: 0,
                told: Vec::new(),
            }
        }

        /// Answers the number of the connection, if it gets a permit. A replaced connection leaves at once.
        fn arrive(&mut self, from: u8) -> Option<Number> {
            self.arrived += 1;
            let arrived = self.permits.arrive(subnet(from), self.arrived, self.now);
            let (number, replaced) = match arrived {
                Ok(arrived) => arrived,
                Err(Denied::Full) => return None,
                Err(Denied::Until(then)) => {
                    self.now = then;
                    let arrived = self.permits.arrive(subnet(from), self.arrived, self.now);
                    arrived.expect("that is when there is room")
                }
            };
            if let Some(replaced) = replaced {
                self.told.push(replaced);
                // The test passes the number as the handle, too. The two are equal, because no connection was refused before this
                // one.
                self.permits.leave(replaced.into());
            }
            Some(number)
        }

        fn arrive_speaking(&mut self, from: u8) -> Option<Number> {
            let number = self.arrive(from)?;
            self.permits.speak(number, subnet(from), self.now);
            Some(number)
        }
    }

    #[test]
    fn nobody_waits_for_a_silent_connection_while_a_crowd_has_the_other_permits() {
        let mut port = Port::new();
        for _ in 1..LIMITS.unauthenticated {
            port.arrive_speaking(1).expect("there is room");
        }
        let begun = port.now;
        for _ in 0..LIMITS.unauthenticated / 2 {
            port.arrive(2).expect("the crowd makes room");
        }
        assert_eq!(port.now, begun);
    }

    #[test]
    fn the_oldest_silent_connection_makes_room_for_a_newcomer() {
        let mut port = Port::new();
        let first = port.arrive_speaking(1).expect("there is room");
        for _ in 1..LIMITS.unauthenticated {
            port.arrive(2).expect("there is room");
        }
        for _ in 0..100 {
            port.arrive(2).expect("a silent one goes");
        }
        assert_eq!(port.told, (2..102).collect::<Vec<_>>(), "in the order in which they came");
        assert_eq!(port.permits.unauthenticated(), LIMITS.unauthenticated);
        assert_eq!(port.permits.prove(first), Ok(()), "who speaks stays");
    }

    #[test]
    fn a_newcomer_has_a_moment_to_speak_however_fast_others_come() {
        let mut port = Port::new();
        while port.permits.unauthenticated() < LIMITS.unauthenticated {
            port.arrive(1).expect("there is room");
        }
        let denied = port.permits.arrive(subnet(1), 0, port.now).map(drop);
        assert_eq!(denied, Err(Denied::Until(port.now + MOMENT)));
    }

    #[test]
    fn an_address_that_takes_all_permits_loses_them_to_others_and_not_to_itself() {
        let mut port = Port::new();
        while port.permits.unauthenticated() < LIMITS.unauthenticated {
            port.arrive_speaking(1).expect("there is room");
        }
        assert_eq!(port.arrive_speaking(1), None, "it is turned away");
        for newcomer in 2..12 {
            port.arrive_speaking(newcomer).expect("the crowd makes room");
        }
        assert_eq!(port.told, (1..11).collect::<Vec<_>>());
        port.now += GRACE;
        port.arrive_speaking(1).expect("its own oldest has had its time");
    }

    #[test]
    fn of_equal_crowds_none_pushes_the_other_out() {
        // With an odd number of permits one of them is ahead by one.
        for others in 0..2 {
            let mut port = Port::new();
            for turn in 0..100 {
                port.arrive_speaking(if turn < others { 9 } else { turn % 2 });
            }
            assert_eq!(port.told, Vec::<u32>::new());
        }
    }

    #[test]
    fn many_addresses_with_one_connection_each_make_room_once_they_had_their_time() {
        let mut port = Port::new();
        for from in 0..LIMITS.unauthenticated as u8 {
            port.arrive_speaking(from).expect("there is room");
        }
        assert_eq!(port.arrive(99), None);
        port.now += GRACE;
        port.arrive(99).expect("the oldest has had its time");
        assert_eq!(port.told, [1]);
    }

    #[test]
    fn sockets_that_are_not_closed_yet_count() {
        let mut port = Port::new();
        let (mut open, mut told) = (0, Vec::new());
        for turn in 0..1_000 {
            port.now += MOMENT;
            match port.permits.arrive(subnet(1), turn, port.now) {
                Ok((_, replaced)) => {
                    open += 1;
                    told.extend(replaced);
                }
                Err(denied) => assert_eq!(denied, Denied::Until(port.now + CLOSING)),
            }
        }
        assert_eq!(open + LIMITS.authenticated, LIMITS.files());
        for turn in &told {
            port.permits.leave(Number::from(*turn) + 1);
        }
        assert!(port.permits.arrive(subnet(1), 0, port.now).is_ok(), "they have left");
        assert_eq!(
            port.permits.prove(1),
            Err(Refusal::Replaced),
            "it was told to go before it was authenticated"
        );
    }

    #[test]
    fn nothing_is_remembered_of_those_who_have_left() {
        let mut port = Port::new();
        let numbers: Vec<_> = (0..10).filter_map(|from| port.arrive_speaking(from)).collect();
        port.permits.prove(numbers[0]).expect("there is room");
        for number in &numbers[1..] {
            port.permits.leave(*number);
        }
        let Permits { unauthenticated, silent, subnets, crowds, replaced, .. } = port.permits;
        assert!(
            unauthenticated.is_empty()
                && silent.is_empty()
                && subnets.is_empty()
                && crowds.is_empty()
        );
        assert_eq!(replaced, 0);
    }
}
