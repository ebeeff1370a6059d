//! Observes one device: its score for each signal, from its records and a bounded number of reads of its history.
//!
//! A device is measured against its own habits before the campaign, so a device that sleeps and one that stays connected need no
//! settings. Both groups are observed by the same rules: if a habit is misjudged, it is misjudged in both.

use std::ops::Range;

use minicbor::{Decode, Encode};

use super::{Direction, Signal, Window};
use crate::alarm::Alarms;
use crate::definitions::Campaign;
use crate::event::Event;
use crate::firmware::poll::Poll;
use crate::ids::{FamilyHash, LogTime};
use crate::outages::Outages;
use crate::query::fleet::Row;
use crate::query::routing::Message;
use crate::query::rule_condition::Condition;
use crate::query::signal::Cached;
use crate::query::{Datum, Segment};
use crate::readings;
use crate::readings::clock::LATE_MS;
use crate::readings::samples::Sample;
use crate::restore::Restore;
use crate::rules::Item;

const HOUR_MS: u64 = 3_600_000;
/// The time before the campaign that shows a device's usual connects and readings.
const USUAL_MS: u64 = 24 * HOUR_MS;
/// The time before the campaign that shows how long a device sleeps. It holds two nights of one that wakes daily.
const SLEEP_MS: u64 = 72 * HOUR_MS;
/// The connection events that are read of that time.
const SLEEP_EVENTS: usize = 6;
/// The longest time that a device may be late before it counts as offline.
const LATE_MS_MAX: u64 = 300_000;
/// Messages are read at about this many places of a window, or half as many.
const PLACES: u64 = 8;
/// Messages that are read at one place.
const READING_MESSAGES: usize = 8;
const CONDITION_MESSAGES: usize = 32;

/// Takes a message, and the time when it was received.
pub type Look<'a> = &'a mut dyn FnMut(LogTime, Item<'_, '_>);

/// The stored past of one device. Lists begin with the oldest item.
pub trait History {
    type Error;

    /// The first `limit` events of its connections.
    fn connections(
        &self,
        times: Range<LogTime>,
        limit: usize,
    ) -> Result<Vec<(LogTime, Event)>, Self::Error>;

    /// Shows at most the first `limit` messages, and returns whether more may follow.
    fn messages(
        &self,
        times: Range<LogTime>,
        limit: usize,
        look: Look<'_>,
    ) -> Result<bool, Self::Error>;

    fn last_message(&self) -> Result<Option<LogTime>, Self::Error>;

    fn alarms(&self) -> Result<Alarms, Self::Error>;

    /// Those of its shard.
    fn outages(&self) -> &Outages;

    /// The last one of its shard.
    fn restore(&self) -> Result<Option<Restore>, Self::Error>;
}

#[derive(Debug, Clone, PartialEq, Default, Encode, Decode)]
pub struct Observed {
    /// One for each signal, or none at all. `None`: the signal does not apply to the device.
    #[n(0)]
    pub scores: Vec<Option<f64>>,
    /// It has gone to sleep after its update, and it is too early to say whether it wakes again. It has not soaked yet.
    #[n(1)]
    pub is_awaited: bool,
}

/// A device that has stayed connected, or has been gone for days, needs no read of its connections.
pub fn observe<H: History>(
    campaign: &Campaign,
    row: Row<'_>,
    window: Window,
    history: &H,
) -> Result<Observed, H::Error> {
    let (presence, poll) = (&row.device.presence, Poll::last(row.twin));
    let contact = match (presence.connected_since, presence.changed) {
        (Some(_), _) => Some(window.now),
        (None, Some(changed)) => presence.active.filter(|_| poll.is_none()).max(Some(changed)),
        (None, None) => history.last_message()?,
    };
    // Polls count only without other signs of life: an update agent keeps polling after the application has died.
    let recently = campaign.state.start.minus_ms(SLEEP_MS);
    let poll = poll.filter(|_| contact.is_none_or(|contact| contact < recently));
    let contact = poll.map(|poll| poll.at).or(contact);
    let observer = Observer { campaign, row, window, history, contact, poll };
    // Updated devices were alive at their start. Dead devices among the others would make those look healthier.
    let is_alive = contact.is_none_or(|contact| contact >= window.start);
    let mut observed = Observed::default();
    for signal in &campaign.plan.gate.signals {
        observed.scores.push(match signal {
            Signal::Offline => observer.offline(&mut observed.is_awaited)?,
            Signal::Reconnects(times) if is_alive => observer.reconnects(*times)?,
            Signal::Alarms if is_alive => Some(observer.alarms()?),
            Signal::Reading { path, direction, .. } if is_alive => {
                observer.reading(path, *direction)?
            }
            Signal::Condition(condition) if is_alive => observer.condition(condition)?,
            Signal::Reconnects(_)
            | Signal::Alarms
            | Signal::Reading { .. }
            | Signal::Condition(_) => None,
        });
    }
    Ok(observed)
}

struct Observer<'a, H> {
    campaign: &'a Campaign,
    row: Row<'a>,
    window: Window,
    history: &'a H,
    /// Its last sign of life. `None`: it has left none.
    contact: Option<LogTime>,
    /// Its last poll, if it only polls for updates.
    poll: Option<Poll>,
}

#[expect(clippy::cast_precision_loss, reason = "counts and durations are far below 2^52")]
impl<H: History> Observer<'_, H> {
    fn reconnects(&self, first_level: u32) -> Result<Option<f64>, H::Error> {
        let (device, Window { from, now, .. }) = (self.row.device, self.window);
        if device.presence.changed.is_none() {
            return Ok(None);
        }
        let forced = self.history.outages().after(from).len() as u64;
        let mut connects = self.connects_since(from)?.saturating_sub(forced);
        if connects >= first_level.into() {
            let until = self.campaign.state.start;
            let since = until.minus_ms(USUAL_MS).max(device.status_updated);
            let usual = self.connects_since(since)?.saturating_sub(self.connects_since(until)?);
            // One of them may be the device's first connect.
            let allowed = 2 * usual.saturating_sub(1) * now.since_ms(from);
            connects = connects.saturating_sub(allowed / until.since_ms(since).max(1));
        }
        Ok(Some(connects as f64))
    }

    /// Each connect raises the epoch, so one event is enough to count them.
    fn connects_since(&self, since: LogTime) -> Result<u64, H::Error> {
        let presence = &self.row.device.presence;
        // An undelete raises the epoch, too.
        let since = since.max(self.row.device.status_updated);
        if presence.changed < Some(since) {
            return Ok(0);
        }
        let epoch = presence.epoch.get();
        let before = match self.history.connections(since..self.window.now, 1)?.first() {
            Some((_, Event::Connected { epoch, .. })) => epoch.get().saturating_sub(1),
            Some((_, Event::Disconnected { epoch })) => epoch.get(),
            Some(_) | None => epoch,
        };
        // The first connect after a restore jumps to the floor. Those before it cannot be counted.
        let floor = self.history.restore()?.map_or(0, |it| it.device_floor().0);
        let skipped = if floor <= epoch { floor.saturating_sub(1) } else { 0 };
        Ok(epoch.saturating_sub(before.max(skipped)))
    }

    fn offline(&self, is_awaited: &mut bool) -> Result<Option<f64>, H::Error> {
        let (Campaign { plan, state }, Window { start, now, .. }) = (self.campaign, self.window);
        if self.row.device.presence.connected_since.is_some() {
            return Ok(Some(0.0));
        }
        // A person who has resumed the campaign knows of the devices that were gone by then.
        let is_resumed = state.gate_start > state.start;
        let since = if is_resumed { state.gate_start } else { state.start.minus_ms(SLEEP_MS) };
        let Some(contact) = self.contact.filter(|contact| *contact >= since) else {
            return Ok(None);
        };
        let Some(sleep_ms) = self.sleep_ms()? else { return Ok(None) };
        let patience_ms = sleep_ms * 3 / 2 + (plan.soak_ms() / 2).min(LATE_MS_MAX);
        let outages = self.history.outages().of(FamilyHash::of(&self.row.device.id));
        let is_overdue = |since| outages.deadline(since, patience_ms) <= now;
        if !is_overdue(start) {
            *is_awaited = contact < start.plus_ms(sleep_ms / 2);
            return Ok(None);
        }
        Ok(Some(is_overdue(contact).into()))
    }

    /// How long the device is usually absent: 0 if it stays connected, `None` if that is unknown.
    fn sleep_ms(&self) -> Result<Option<u64>, H::Error> {
        if let Some(poll) = self.poll {
            return Ok(Some(poll.interval_ms()));
        }
        let until = self.campaign.state.start;
        let times = until.minus_ms(SLEEP_MS)..until;
        if self.row.device.presence.changed.is_none() {
            let mut sent = Vec::new();
            self.history.messages(times, READING_MESSAGES, &mut |at, _| sent.push(at))?;
            return Ok(longest_gap_ms(&sent));
        }
        let events = self.history.connections(times, SLEEP_EVENTS)?;
        let absences = || {
            let absences = events.windows(2);
            let absences = absences.filter(|pair| matches!(pair[0].1, Event::Disconnected { .. }));
            absences.map(|pair| pair[1].0.since_ms(pair[0].0))
        };
        let end = events.get(SLEEP_EVENTS - 1).map_or(until, |(at, _)| *at);
        let seen_ms = events.first().map_or(0, |(at, _)| end.since_ms(*at));
        let stays = self.window.was_connected && 2 * absences().sum::<u64>() <= seen_ms;
        Ok(if stays { Some(0) } else { absences().max() })
    }

    fn alarms(&self) -> Result<f64, H::Error> {
        let alarms = self.history.alarms()?;
        let visible = alarms.values().filter(|alarm| alarm.is_visible());
        Ok(visible.filter(|alarm| alarm.raised >= self.window.from).count() as f64)
    }

    fn reading(&self, path: &[Segment], direction: Direction) -> Result<Option<f64>, H::Error> {
        let (Campaign { plan, state }, window) = (self.campaign, self.window);
        // The first readings after a restart say little.
        let is_early = window.now.since_ms(window.from) < plan.soak_ms() / 4;
        if !window.reads_messages || is_early || self.contact.is_none() {
            return Ok(None);
        }
        let point = |sample: &Sample| {
            let number = readings::number(readings::find(&sample.values, path)?)?;
            (!sample.is_duplicate).then_some((sample.time, number))
        };
        let (mut earlier, mut later, mut sent) = (Vec::new(), Vec::new(), Vec::new());
        let times = state.start.minus_ms(USUAL_MS)..window.start;
        self.history.messages(times, READING_MESSAGES, &mut |at, item| {
            let before = earlier.len();
            earlier.extend(item.samples.iter().filter_map(point));
            sent.extend((earlier.len() > before).then_some(at));
        })?;
        if earlier.is_empty() {
            return Ok(None);
        }
        // An update comes when the device is awake, and restarts its timers. A borrowed start falls anywhere between two messages.
        // A random delay of up to one period gives both groups the same number and times of readings.
        let period_ms = longest_gap_ms(&sent).max(self.sleep_ms()?).unwrap_or_default();
        let from = window.from.plus_ms(period_ms * u64::from(window.draw) / 256);
        self.sample(from, READING_MESSAGES, &mut |_, item| {
            let points = item.samples.iter().filter_map(point);
            later.extend(points.filter(|(time, _)| self.is_observed(*time)));
        })?;
        later.sort_by_key(|(time, _)| *time);
        let change = if direction.is_trend() {
            slope(&later, window.now.since_ms(from) / 4)
        } else {
            let mean = |points: &[(_, f64)]| mean(points.iter().map(|(_, number)| *number));
            Some(mean(&later) - mean(&earlier))
        };
        Ok(change.map(|change| change * direction.sign()).filter(|score| score.is_finite()))
    }

    fn condition(&self, condition: &Condition) -> Result<Option<f64>, H::Error> {
        // A condition that is over its budget does not hold.
        let holds = |at: LogTime, sample: &Cached<'_, '_>| {
            condition.holds(&[], Some(sample), at) == Ok(Some(true))
        };
        if condition.readings().is_some_and(|names| names.is_empty()) {
            let (properties, system) = ([].into(), &|_| Datum::Undefined);
            let twin = Message { properties, system, body: None, twin: Some(self.row.scope()) };
            return Ok(Some(holds(self.window.now, &Cached::new(&twin)).into()));
        }
        let (mut matching, mut all) = (0_u32, 0_u32);
        if self.window.reads_messages {
            self.sample(self.window.from, CONDITION_MESSAGES, &mut |at, item| {
                for (time, sample) in item.samples(at).filter(|(time, _)| self.is_observed(*time)) {
                    (matching, all) = (matching + u32::from(holds(time, &sample)), all + 1);
                }
            })?;
        }
        Ok((all > 0).then(|| f64::from(matching) / f64::from(all)))
    }

    /// A device may upload samples from before its update. Those say nothing about the new firmware.
    fn is_observed(&self, measured: LogTime) -> bool {
        measured.plus_ms(LATE_MS) >= self.window.from
    }

    /// Shows the first messages at each place of a grid. The grid changes only when the window has doubled, so that frequent passes
    /// do not draw new samples until one happens to look bad.
    fn sample(&self, from: LogTime, limit: usize, look: Look<'_>) -> Result<(), H::Error> {
        let now = self.window.now;
        let step_ms = now.since_ms(from).div_ceil(PLACES).next_power_of_two();
        let mut place = from;
        while place < now {
            let mut last = place;
            let has_more = self.history.messages(place..now, limit, &mut |at, message| {
                last = last.max(at);
                look(at, message);
            })?;
            if !has_more {
                break;
            }
            place = from.plus_ms((last.since_ms(from) / step_ms + 1) * step_ms);
        }
        Ok(())
    }
}

fn longest_gap_ms(times: &[LogTime]) -> Option<u64> {
    times.windows(2).map(|pair| pair[1].since_ms(pair[0])).max()
}

/// Not a number if there are none.
fn mean(numbers: impl ExactSizeIterator<Item = f64>) -> f64 {
    let count = f64::from(numbers.len() as u32);
    numbers.sum::<f64>() / count
}

/// The change per hour, by least squares. `None`: the points span no more than `span_ms`.
#[expect(clippy::cast_precision_loss, reason = "durations are far below 2^52")]
fn slope(points: &[(LogTime, f64)], span_ms: u64) -> Option<f64> {
    let ((first, base), (last, _)) = (*points.first()?, *points.last()?);
    let hours = |at: LogTime| at.since_ms(first) as f64 / HOUR_MS as f64;
    let middle = mean(points.iter().map(|(at, _)| hours(*at)));
    // With `base`, a constant reading has the slope 0 without a rounding error.
    let covariance = mean(points.iter().map(|(at, it)| (hours(*at) - middle) * (it - base)));
    let variance = mean(points.iter().map(|(at, _)| (hours(*at) - middle).powi(2)));
    (last.since_ms(first) > span_ms).then_some(covariance / variance)
}
