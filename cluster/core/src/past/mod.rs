//! The past of a device: its state at a given time, rebuilt from its events and its current state.
//!
//! Events contain only the values that were written. So a value comes from the newest event before that time, or from the current
//! state if no later event has changed it. [`Rewind`] takes the later events one by one, and [`Rewind::tell`] adds earlier ones. All other values are listed in
//! [`PastState::unknown`].

mod comparison;
mod partial;
mod row;
mod twin;

use std::collections::BTreeMap;
use std::sync::Arc;

pub use comparison::{Comparison, Difference, compare};
pub use row::PastRow;

use crate::alarm::{Alarm, Alarms, Step};
use crate::device::{Device, Status};
use crate::document::Object;
use crate::event::Event;
use crate::ids::{LogTime, NodeId, Version};
use crate::twin::Twin;
use twin::TwinRewind;

/// A device or module as it was at a time.
#[derive(Debug, Clone, PartialEq)]
pub struct PastState {
    pub at: LogTime,
    pub identity: Option<(Status, Option<String>)>,
    /// `None`: it is not known whether it was connected.
    pub connection: Option<Connection>,
    pub twin: PastTwin,
    /// The alarms that were open, by rule.
    pub alarms: Vec<OpenAlarm>,
    /// The parts that are unknown or incomplete: `status`, `connection`, `alarms`, or the path of a value such as `tags.site`.
    pub unknown: Vec<String>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Connection {
    pub is_connected: bool,
    /// `None`: before the oldest event that is kept, or never.
    pub since: Option<LogTime>,
    /// `None`: it was not connected, or the node is not known any more.
    pub node: Option<NodeId>,
}

/// The values that are known of a twin, and its versions.
#[derive(Debug, Clone, PartialEq)]
pub struct PastTwin {
    pub version: Version,
    pub tags: Object,
    pub desired: Object,
    pub desired_version: Version,
    pub reported: Object,
    pub reported_version: Version,
}

/// An alarm that was open.
#[derive(Debug, Clone, PartialEq)]
pub struct OpenAlarm {
    pub alarm: Arc<Alarm>,
    /// The severity, the assignee and the end of a pause are as they were at this later time: earlier events are not kept.
    pub as_of: Option<LogTime>,
}

/// Why the past state cannot be rebuilt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Unrecoverable {
    /// There was no such device then.
    Absent,
    /// Events that are needed are not kept.
    Missing,
}

/// The current state of a device.
#[derive(Debug, Clone)]
pub struct Now {
    pub device: Device,
    pub twin: Twin,
    pub alarms: Alarms,
}

/// Rebuilds the state of a device at a past time from the events after that time.
#[derive(Debug)]
pub struct Rewind {
    at: LogTime,
    now: Option<Now>,
    /// The first creation or deletion. Later events concern another device of the same id.
    turn: Option<Turn>,
    twin: TwinRewind,
    /// Whether the device was connected before the first event about that.
    was_connected: Option<bool>,
    has_changed_identity: bool,
    /// The first change of each alarm.
    alarms: BTreeMap<String, (LogTime, Step, Arc<Alarm>)>,
}

#[derive(Debug)]
enum Turn {
    Created,
    Deleted(Arc<Twin>),
}

impl Rewind {
    /// `now`: the current state, read before its events; `None`: it does not exist.
    pub fn new(at: LogTime, now: Option<Now>) -> Self {
        Self {
            at,
            now,
            turn: None,
            twin: TwinRewind::default(),
            was_connected: None,
            has_changed_identity: false,
            alarms: BTreeMap::new(),
        }
    }

    /// Takes the next event after that time.
    pub fn take(&mut self, at: LogTime, event: Event) {
        if self.turn.is_some() {
            return;
        }
        match event {
            Event::Created(_) => self.turn = Some(Turn::Created),
            Event::Deleted(twin) => self.turn = Some(Turn::Deleted(twin)),
            Event::Updated { .. } => self.has_changed_identity = true,
            Event::Connected { .. } => {
                self.was_connected.get_or_insert(false);
            }
            Event::Disconnected { .. } => {
                self.was_connected.get_or_insert(true);
            }
            Event::TwinChanged(change) => {
                self.twin.take(&change, self.now.as_ref().map(|now| &now.twin));
            }
            Event::AlarmChanged { step, alarm } if !alarm.is_recorded() => {
                self.alarms.entry(alarm.rule.clone()).or_insert((at, step, alarm));
            }
            Event::AlarmChanged { .. }
            | Event::CommandQueued { .. }
            | Event::CommandEnded { .. }
            | Event::FileUploaded(_)
            | Event::RuleActed(_)
            | Event::FirmwareChanged(_) => {}
        }
    }

    /// `before`: events up to that time, in order. They may begin anywhere: with more of them, more is known.
    pub fn tell(&self, before: &[(LogTime, Event)]) -> Result<PastState, Unrecoverable> {
        let life = self.life(before)?;
        let mut unknown = Vec::new();
        let identity = self.identity(&life);
        if identity.is_none() {
            unknown.push("status".to_owned());
        }
        let connection = self.connection(&life);
        if connection.is_none() {
            unknown.push("connection".to_owned());
        }
        let changes = life.events.iter().filter_map(|(_, event)| {
            if let Event::TwinChanged(change) = event { Some(&**change) } else { None }
        });
        let changes: Vec<_> = changes.collect();
        let twin = self.twin.tell(life.first, &changes, life.last, self.at, &mut unknown);
        let twin = twin.ok_or(Unrecoverable::Missing)?;
        let alarms = self.alarms(&life);
        Ok(PastState { at: self.at, identity, connection, twin, alarms, unknown })
    }

    /// The device that existed then.
    fn life<'a>(&'a self, before: &'a [(LogTime, Event)]) -> Result<Life<'a>, Unrecoverable> {
        let turns =
            |(_, event): &(LogTime, Event)| matches!(event, Event::Created(_) | Event::Deleted(_));
        let (first, events) = match before.iter().rposition(turns) {
            None => (None, before),
            Some(place) => {
                let Event::Created(twin) = &before[place].1 else {
                    return Err(Unrecoverable::Absent);
                };
                (Some(&**twin), &before[place + 1..])
            }
        };
        let (last, now) = match (&self.turn, &self.now) {
            (Some(Turn::Deleted(twin)), _) => (&**twin, None),
            (None, Some(now)) => (&now.twin, Some(now)),
            (Some(Turn::Created), _) | (None, None) => return Err(Unrecoverable::Absent),
        };
        Ok(Life { first, events, last, now })
    }

    fn identity(&self, life: &Life<'_>) -> Option<(Status, Option<String>)> {
        let updated = life.events.iter().rev().find_map(|(_, event)| {
            let Event::Updated { status, status_reason } = event else { return None };
            Some((*status, status_reason.clone()))
        });
        let unchanged = life.now.filter(|_| !self.has_changed_identity);
        updated
            .or_else(|| unchanged.map(|now| (now.device.status, now.device.status_reason.clone())))
    }

    fn connection(&self, life: &Life<'_>) -> Option<Connection> {
        let told = life.events.iter().rev().find_map(|(at, event)| {
            if let Event::Connected { node, .. } = event {
                return Some((true, Some(*at), *node));
            }
            matches!(event, Event::Disconnected { .. }).then_some((false, Some(*at), None))
        });
        let unchanged = || {
            let presence = &life.now?.device.presence;
            let since = presence.connected_since;
            let is_older = presence.changed.is_none_or(|changed| changed <= self.at);
            let node = presence.node.filter(|_| since.is_some());
            is_older.then_some((since.is_some(), since.or(presence.changed), node))
        };
        let told = match (told, self.was_connected) {
            (Some(told), _) => told,
            (None, Some(was_connected)) => (was_connected, None, None),
            // A connection ends before its device is deleted.
            (None, None) if life.now.is_none() => (false, None, None),
            (None, None) => unchanged()?,
        };
        let (is_connected, since, node) = told;
        Some(Connection { is_connected, since, node })
    }

    fn alarms(&self, life: &Life<'_>) -> Vec<OpenAlarm> {
        let mut alarms = BTreeMap::new();
        if let Some(now) = life.now {
            for (rule, alarm) in
                now.alarms.iter().filter(|(rule, _)| !self.alarms.contains_key(*rule))
            {
                alarms.insert(rule, (Arc::new(alarm.clone()), None));
            }
        }
        for (rule, (at, step, alarm)) in &self.alarms {
            if *step != Step::Raised {
                alarms.insert(rule, (Arc::new(undone(alarm, self.at)), Some(*at)));
            }
        }
        for (_, event) in life.events {
            if let Event::AlarmChanged { alarm, .. } = event
                && !alarm.is_recorded()
            {
                alarms.insert(&alarm.rule, (Arc::clone(alarm), None));
            }
        }
        let was_open = |(alarm, _): &(Arc<Alarm>, _)| alarm.is_open() && alarm.raised <= self.at;
        let open = alarms.into_values().filter(was_open);
        open.map(|(alarm, as_of)| OpenAlarm { alarm, as_of }).collect()
    }
}

/// A device from its creation to its deletion, as far as events are kept.
struct Life<'a> {
    /// Its first twin, if its creation is among the events.
    first: Option<&'a Twin>,
    events: &'a [(LogTime, Event)],
    /// The twin that it had at last, or has now.
    last: &'a Twin,
    /// `None`: it does not exist any more.
    now: Option<&'a Now>,
}

/// The alarm without the notes that were added after `at`.
fn undone(alarm: &Alarm, at: LogTime) -> Alarm {
    let mut alarm = alarm.clone();
    alarm.cleared = alarm.cleared.filter(|note| note.at <= at);
    alarm.acknowledged = alarm.acknowledged.filter(|note| note.at <= at);
    alarm.comments.retain(|comment| comment.at <= at);
    alarm
}

impl PastState {
    /// Whether older events could not add anything.
    pub fn is_complete(&self) -> bool {
        let is_old = |connection: &Connection| connection.since.is_some();
        self.unknown.is_empty()
            && self.connection.as_ref().is_some_and(is_old)
            && self.alarms.iter().all(|alarm| alarm.as_of.is_none())
    }

    /// Says that nothing is known about the connection, because its events are not kept.
    pub fn forget_connection(&mut self) {
        self.connection = None;
        self.unknown.push("connection".to_owned());
    }

    /// The same for alarms.
    pub fn forget_alarms(&mut self) {
        self.alarms.clear();
        self.unknown.push("alarms".to_owned());
    }
}

#[cfg(test)]
mod tests;
