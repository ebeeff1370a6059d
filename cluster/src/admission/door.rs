//! The door of a listener holds new connections unread while the node is busy, and lets the newest in first (decision 116).
//!
//! A client that is turned away returns within seconds. One that is held waits for as long as it has patience, and costs nothing.

use std::collections::VecDeque;
use std::fmt::Debug;
use std::future::pending;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use tokio::io::{Interest, Ready};
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep_until};

use super::Shared;
use crate::metrics;
use crate::overload::reads::Reads;

/// How often the number of connections that may enter is set.
const INTERVAL: Duration = Duration::from_millis(250);
/// The bounds of that number. The least lets the devices of a long overload take turns.
const LEAST: f64 = 2.0;
const MOST: f64 = 100_000.0;
/// The number grows while the queueing delay is shorter than this.
const TARGET: Duration = Duration::from_secs(1);
/// Its growth if nothing waits.
const GAIN: f64 = 0.4;
/// A client may close its sending side at once, and still read the answer. If it was held for longer, it has given up.
const HELD_LONG: Duration = Duration::from_secs(1);

/// The load of a node, as its ports see it.
pub trait Load: Debug + Send + Sync {
    /// How long the requests of devices wait at present.
    fn queue_delay(&self) -> Duration;

    /// Notes that a connection is kept waiting, so that the silence of its device raises no alarm.
    fn note_held(&self);

    fn reads(&self) -> Arc<Reads>;
}

/// How many connections may enter in the next interval, after `entered` of `allowed` have in the last one.
fn steer(allowed: f64, entered: f64, delay: Duration) -> f64 {
    let room = 1.0 - delay.div_duration_f64(TARGET);
    let next = if room > 0.0 { allowed * (1.0 + GAIN * room) } else { entered / 2.0 };
    next.clamp(LEAST, MOST)
}

struct Held {
    socket: TcpStream,
    address: SocketAddr,
    since: Instant,
    _counted: Arc<()>,
}

impl Held {
    fn has_left(&self, now: Instant) -> bool {
        let is_closed = |ready: std::io::Result<Ready>| ready.map_or(true, Ready::is_read_closed);
        now >= self.since + HELD_LONG
            && self.socket.ready(Interest::READABLE).now_or_never().is_some_and(is_closed)
    }
}

/// Each listener has its own, so that a crowd at the MQTT port does not keep operators out of the console.
pub(super) struct Door<'a> {
    /// `None`: it is always open.
    load: Option<&'a dyn Load>,
    port: &'a Shared,
    /// Oldest first.
    held: VecDeque<Held>,
    allowed: f64,
    entered: f64,
    until: Instant,
}

impl<'a> Door<'a> {
    pub(super) fn new(load: Option<&'a dyn Load>, port: &'a Shared) -> Self {
        let (held, until) = (VecDeque::new(), Instant::now());
        Self { load, port, held, allowed: MOST, entered: 0.0, until }
    }

    pub(super) fn hold(&mut self, socket: TcpStream, address: SocketAddr) {
        let (since, counted) = (Instant::now(), Arc::clone(&self.port.held));
        self.held.push_back(Held { socket, address, since, _counted: counted });
    }

    /// Completes when [`Self::release`] may have more connections.
    pub(super) async fn opens(&self) {
        if self.held.is_empty() { pending().await } else { sleep_until(self.until).await }
    }

    /// The next connection that may enter.
    pub(super) fn release(&mut self) -> Option<(TcpStream, SocketAddr)> {
        if let Some(load) = self.load {
            let now = Instant::now();
            if now >= self.until {
                self.begin_interval(load, now);
            }
            let is_open = self.entered < self.allowed;
            while self.held.pop_front_if(|it| it.has_left(now)).is_some()
                || self.held.pop_back_if(|it| it.has_left(now)).is_some()
                || self.held.pop_front_if(|_| !is_open && self.port.holds_too_many()).is_some()
            {
                metrics::connection_shed();
                load.note_held();
            }
            if !is_open {
                return None;
            }
        }
        let Held { socket, address, .. } = self.held.pop_back()?;
        self.entered += 1.0;
        Some((socket, address))
    }

    fn begin_interval(&mut self, load: &dyn Load, now: Instant) {
        // It also opens while no connection comes.
        let missed = (now - self.until).div_duration_f64(INTERVAL);
        let allowed = MOST.min(self.allowed * (1.0 + GAIN).powf(missed));
        (self.allowed, self.entered) = (steer(allowed, self.entered, load.queue_delay()), 0.0);
        self.until = now + INTERVAL;
        if self.held.front().is_some_and(|it| now >= it.since + HELD_LONG) {
            load.note_held();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_door_closes_in_about_two_seconds_of_an_overload_and_opens_in_five_after_it() {
        let after = |intervals: usize, first: f64, delay: Duration| {
            (0..intervals).fold(first, |it, _| steer(it, it.min(1_000.0), delay))
        };
        assert!(after(9, MOST, TARGET) <= LEAST);
        assert!(after(20, LEAST, Duration::ZERO) > 1_000.0);
        assert!(after(16, LEAST, TARGET.mul_f64(0.9)) < 2.0 * LEAST);
    }
}
