//! Tells old data from a wrong clock, by how the implausible times of a device advance from message to message.
//!
//! A backlog outruns its arrival. A wrong clock keeps pace with it, or falls behind.

use super::Clock;
use super::clock::LATE_MS;
use super::dating::{Claims, Dating, Era};
use super::samples::TimeSource;
use crate::ids::LogTime;

/// Messages are compared at least this far apart, so that delays and whole seconds do not matter.
const STEP_MS: u64 = 10_000;
/// A clock is wrong when it has not outrun its arrivals for this long. One pause counts for at most half of it.
const PROOF_MS: u64 = 60_000;
/// After this pause, one single sample is the proof if it has advanced by just as much. No upload pauses so exactly.
const RARE_MS: u64 = 5 * 60_000;

/// The newest time that a message claims, and its arrival.
type Point = (LogTime, LogTime);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Pace {
    Runs,
    /// It stands still, stops during sleep, or counts milliseconds of uptime.
    Broken,
    Outruns,
}

impl Pace {
    fn between((former, came): Point, (claim, now): Point) -> Self {
        let (moved_ms, pause_ms) = (claim.get().abs_diff(former.get()), now.since_ms(came));
        let slack_ms = 2_000 + pause_ms / 10;
        let is_uptime = (moved_ms / 1_000).abs_diff(pause_ms) <= 500 + pause_ms / 50;
        if claim > former && moved_ms.abs_diff(pause_ms) <= slack_ms {
            Self::Runs
        } else if moved_ms <= pause_ms || claim > former && is_uptime {
            Self::Broken
        } else {
            Self::Outruns
        }
    }
}

/// What a node knows of the clock of one device.
#[derive(Debug, Clone, Default)]
pub struct ClockWatch {
    last: Option<Point>,
    /// The hash of the last body.
    digest: u64,
    /// For how long the clock has not outrun its arrivals, and for how long it has been broken.
    steady_ms: u64,
    broken_ms: u64,
    is_wrong: bool,
    /// When a wrong clock was last seen to run. That gives its error.
    reference: Option<Point>,
}

impl ClockWatch {
    /// Continues from a stored reading. If its clock was wrong, it stays so unless these claims outrun their arrival.
    pub fn resumed(stored: Clock, claims: &Claims, now: LogTime) -> Option<Self> {
        let last = (stored.claimed?, stored.received);
        let is_wrong = stored.source == TimeSource::Received
            && Pace::between(last, (claims.last, now)) != Pace::Outruns;
        Some(Self { last: Some(last), is_wrong, ..Self::default() })
    }

    /// Takes the next message. `digest`: a hash of its body. `None`: its samples count at the arrival.
    pub fn date(&mut self, claims: &Claims, digest: u64, now: LogTime) -> Option<Dating> {
        let point = (claims.last, now);
        let last = self.last.filter(|(claim, came)| Era::of(*claim, *came) == claims.era);
        // A batch that is sent again does not show a clock that stands still.
        let is_resent = self.digest == digest && claims.first < claims.last;
        let measured = |(claim, came): Point| came.plus_ms(claims.last.since_ms(claim));
        self.reference.take_if(|it| claims.last < it.0 || measured(*it) > now.plus_ms(LATE_MS));
        match last {
            None => *self = Self { last: Some(point), ..Self::default() },
            Some(last) if now.since_ms(last.1) >= STEP_MS && !is_resent => {
                self.step(last, point, claims.first == claims.last);
            }
            Some(_) => {}
        }
        self.digest = digest;
        if claims.are_old() && !self.is_wrong {
            return Some(claims.kept(now));
        }
        claims.moved(self.reference.map(measured).filter(|end| now.since_ms(*end) > LATE_MS), now)
    }

    fn step(&mut self, last: Point, point: Point, is_single: bool) {
        let (pace, pause_ms) = (Pace::between(last, point), point.1.since_ms(last.1));
        let is_exact = point.0.since_ms(last.0).abs_diff(pause_ms) <= 2_000 + pause_ms / 200;
        let is_proof = is_single && is_exact && pause_ms >= RARE_MS;
        let step_ms = if is_proof { PROOF_MS } else { pause_ms.min(PROOF_MS / 2) };
        self.last = Some(point);
        self.steady_ms = if pace == Pace::Outruns { 0 } else { self.steady_ms + step_ms };
        self.broken_ms = if pace == Pace::Broken { self.broken_ms + step_ms } else { 0 };
        self.reference.take_if(|_| self.broken_ms >= PROOF_MS);
        if self.steady_ms >= PROOF_MS {
            self.is_wrong = true;
            self.reference = (pace == Pace::Runs).then_some(point).or(self.reference);
        } else if pace == Pace::Outruns && point.0 > last.0 && self.reference.is_none() {
            // Only a step forward counts, because a restart sets a wrong clock back.
            self.is_wrong = false;
        }
    }
}
