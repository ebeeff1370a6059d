//! P3: an accepted command is delivered at least once and in order until it ends, ends once, and is never delivered after its end
//! (I-16 to I-21).
//!
//! This file collects what is known of each command and checks how it ended. [`deliveries`] checks when and how often it was
//! delivered. A check reports a violation only if the order of events proves it. A packet may be in flight while a command ends,
//! so a late arrival at the device proves nothing. But each delivery is a lock for one connection, so
//!
//! - no command is delivered on a connection that began after a client knew of its end;
//! - no command is delivered more often than the hub has counted, at its end or in its answer to a cancellation. So a command
//!   that was cancelled before its first delivery is never delivered.

mod deliveries;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use drover_core::mailbox::{FinalStatus, Settlement};
use serde::Serialize;

use super::Violation;
use crate::history::Moment;
use crate::history::commands::{
    CancelAnswer, CancelAttempt, Delivery, Ended, Ledger, MailboxHistory, SendAnswer, SendAttempt,
};

/// What the check counted and found.
#[derive(Debug, Clone, Default, Serialize)]
pub struct Commands {
    /// Number of different accepted commands.
    pub accepted: u64,
    /// Attempts for which the hub already had the command.
    pub repeated: u64,
    /// Attempts to send or to cancel that got no answer.
    pub unknown: u64,
    pub delivered: u64,
    /// Deliveries of a command after the first.
    pub redelivered: u64,
    pub completed: u64,
    pub rejected: u64,
    pub expired: u64,
    /// Commands that ended because they were delivered too often.
    pub dead: u64,
    pub cancelled: u64,
    /// Commands that were cancelled before their first delivery.
    pub cancelled_unsent: u64,
    pub superseded: u64,
    pub purged: u64,
    pub violations: Vec<Violation>,
}

/// The hub's settings for the commands of a run.
#[derive(Debug, Clone, Copy)]
pub struct Terms {
    /// The number of deliveries after which a command ends.
    pub deliveries_max: u32,
    /// How far the clock that stamped deliveries may differ from the one that decides about expiry, in milliseconds.
    pub skew_ms: u64,
}

/// Compares the histories with the outcomes that the hub reports.
pub fn check(
    histories: &[MailboxHistory],
    ledgers: &BTreeMap<String, Ledger>,
    terms: Terms,
) -> Commands {
    let mut found = Commands::default();
    let empty = Ledger::default();
    for history in histories {
        let ledger = ledgers.get(&history.device).unwrap_or(&empty);
        let stories = stories(history, ledger);
        count(history, ledger, &stories, &mut found);
        let mut violate = |invariant, command: &str, seen: String| {
            let subject = format!("command {command} of {}", history.device);
            found.violations.push(Violation::new(invariant, subject, seen));
        };
        for story in stories.values() {
            check_acceptance(story, &mut violate);
            check_ending(history, story, &stories, terms, &mut violate);
            check_cancels(story, &mut violate);
            check_confirmed(story, &mut violate);
        }
        deliveries::check(history, &stories, terms, &mut violate);
    }
    found
}

/// Everything known about one command.
#[derive(Debug, Default)]
struct Story<'a> {
    command: &'a str,
    key: Option<&'a str>,
    sends: Vec<&'a SendAttempt>,
    cancels: Vec<&'a CancelAttempt>,
    deliveries: Vec<&'a Delivery>,
    ended: Vec<&'a Ended>,
    is_waiting: bool,
}

type Stories<'a> = BTreeMap<&'a str, Story<'a>>;

/// The hub's answer to an accepted command.
#[derive(Debug, Clone, Copy)]
struct Accepted {
    at: Moment,
    sequence: u64,
    repeated: bool,
    superseded: u32,
    expires_ms: u64,
    not_before_ms: Option<u64>,
}

fn stories<'a>(history: &'a MailboxHistory, ledger: &'a Ledger) -> Stories<'a> {
    fn of<'s, 'a>(stories: &'s mut Stories<'a>, command: &'a str) -> &'s mut Story<'a> {
        stories.entry(command).or_insert_with(|| Story { command, ..Story::default() })
    }
    let mut stories = Stories::new();
    for send in &history.sends {
        let story = of(&mut stories, &send.command);
        story.key = send.key.as_deref();
        story.sends.push(send);
    }
    for cancel in &history.cancels {
        of(&mut stories, &cancel.command).cancels.push(cancel);
    }
    for delivery in &history.deliveries {
        of(&mut stories, &delivery.command).deliveries.push(delivery);
    }
    for ended in &ledger.ended {
        of(&mut stories, &ended.command).ended.push(ended);
    }
    for waiting in &ledger.waiting {
        of(&mut stories, waiting).is_waiting = true;
    }
    stories
}

impl Story<'_> {
    fn answers(&self) -> impl Iterator<Item = Accepted> {
        self.sends.iter().filter_map(|send| match send.answer {
            SendAnswer::Accepted {
                at,
                sequence,
                repeated,
                superseded,
                expires_ms,
                not_before_ms,
            } => Some(Accepted { at, sequence, repeated, superseded, expires_ms, not_before_ms }),
            SendAnswer::Refused | SendAnswer::Unknown => None,
        })
    }

    fn accepted(&self) -> Option<Accepted> {
        self.answers().next()
    }

    /// Its sequence number in the mailbox, if a client got one.
    fn sequence(&self) -> Option<u64> {
        self.accepted().map(|accepted| accepted.sequence)
    }

    fn ending(&self) -> Option<FinalStatus> {
        self.ended.first().map(|ended| ended.ending)
    }

    fn may_have_been_sent(&self) -> bool {
        self.sends.iter().any(|send| send.answer != SendAnswer::Refused)
    }

    fn was_settled(&self, settlement: Settlement) -> bool {
        self.deliveries.iter().any(|delivery| delivery.settled == Some(settlement))
    }

    /// When a client first knew that the command had ended.
    fn known_end(&self) -> Option<Moment> {
        let told = self.cancels.iter().filter_map(|cancel| match cancel.answer {
            CancelAnswer::Cancelled { at, .. } | CancelAnswer::Ended { at } => Some(at),
            CancelAnswer::Refused | CancelAnswer::Unknown => None,
        });
        let seen = self.deliveries.iter().filter_map(|delivery| delivery.ended);
        told.chain(seen).min()
    }
}

fn check_acceptance(story: &Story<'_>, violate: &mut impl FnMut(&'static str, &str, String)) {
    let command = story.command;
    let is_kept = !story.ended.is_empty() || story.is_waiting;
    if story.accepted().is_some() && !is_kept {
        violate("I-16 not lost", command, "it was accepted, and is nowhere".to_owned());
    }
    if !story.may_have_been_sent() && (is_kept || !story.deliveries.is_empty()) {
        violate("I-16 no phantom", command, "nobody sent it, or it was refused".to_owned());
    }
    let sequences: BTreeSet<u64> = story.answers().map(|answer| answer.sequence).collect();
    if sequences.len() > 1 {
        let seen = format!("it was accepted in the places {sequences:?}");
        violate("I-16 accepted once", command, seen);
    }
    let added = story.answers().filter(|answer| !answer.repeated).count();
    let is_alone = story.sends.len() == 1 && added == 0;
    if added > 1 || (is_alone && story.accepted().is_some()) {
        let attempts = story.sends.len();
        let seen = format!("{attempts} attempts, and {added} of them were the first");
        violate("I-16 accepted once", command, seen);
    }
}

fn check_ending(
    history: &MailboxHistory,
    story: &Story<'_>,
    stories: &Stories<'_>,
    terms: Terms,
    violate: &mut impl FnMut(&'static str, &str, String),
) {
    if story.is_waiting {
        violate("I-16 ends", story.command, "it waits when all is over".to_owned());
    }
    if story.ended.len() + usize::from(story.is_waiting) > 1 {
        let seen = format!("it has ended {} times", story.ended.len());
        violate("I-16 ends once", story.command, seen);
    }
    let Some(ended) = story.ended.first() else { return };
    let has_reason = match ended.ending {
        FinalStatus::Completed => story.was_settled(Settlement::Complete),
        FinalStatus::Rejected => story.was_settled(Settlement::Reject),
        FinalStatus::Expired => {
            story.accepted().is_none_or(|accepted| ended.at_ms >= accepted.expires_ms)
        }
        FinalStatus::DeliveryCountExceeded => ended.deliveries >= terms.deliveries_max,
        FinalStatus::Purged => history.purged.is_some(),
        FinalStatus::Cancelled => story.cancels.iter().any(|cancel| match cancel.answer {
            CancelAnswer::Cancelled { .. } | CancelAnswer::Unknown => true,
            CancelAnswer::Ended { .. } | CancelAnswer::Refused => false,
        }),
        FinalStatus::Superseded => stories.values().any(|newer| may_replace(newer, story)),
    };
    if !has_reason {
        let seen = format!("it is {}, and nothing made it so", ended.ending);
        violate("I-16 ends for a reason", story.command, seen);
    }
    check_replaced(story, stories, violate);
}

/// Whether `newer` may have replaced `older`.
fn may_replace(newer: &Story<'_>, older: &Story<'_>) -> bool {
    let is_behind = newer.sequence().zip(older.sequence()).is_none_or(|(new, old)| new > old);
    newer.key.is_some()
        && newer.key == older.key
        && newer.command != older.command
        && newer.may_have_been_sent()
        && is_behind
}

/// If the hub reported that a command has replaced others, at least that many must have ended as superseded.
fn check_replaced(
    newer: &Story<'_>,
    stories: &Stories<'_>,
    violate: &mut impl FnMut(&'static str, &str, String),
) {
    let told = newer.answers().map(|answer| answer.superseded).max().unwrap_or(0);
    let is_replaced = |older: &&Story<'_>| {
        older.ending() == Some(FinalStatus::Superseded) && may_replace(newer, older)
    };
    let replaced = if told == 0 { 0 } else { stories.values().filter(is_replaced).count() };
    if (replaced as u64) < u64::from(told) {
        let seen = format!("it is said to replace {told} older ones, and {replaced} are");
        violate("I-16 superseded", newer.command, seen);
    }
}

fn check_cancels(story: &Story<'_>, violate: &mut impl FnMut(&'static str, &str, String)) {
    let cancelled: Vec<Moment> = story
        .cancels
        .iter()
        .filter_map(|cancel| match cancel.answer {
            CancelAnswer::Cancelled { .. } => Some(cancel.begun),
            CancelAnswer::Ended { .. } | CancelAnswer::Refused | CancelAnswer::Unknown => None,
        })
        .collect();
    let is_another = !cancelled.is_empty() && story.ending() != Some(FinalStatus::Cancelled);
    let is_late =
        cancelled.iter().any(|begun| story.known_end().is_some_and(|known_end| known_end < *begun));
    if is_another || is_late || cancelled.len() > 1 {
        let seen = format!(
            "it was cancelled {} times, is {:?}, and was known to have ended at {:?}",
            cancelled.len(),
            story.ending(),
            story.known_end()
        );
        violate("I-16 cancelled", story.command, seen);
    }
}

/// A completion or a rejection that the hub has confirmed to the device must be the command's ending.
fn check_confirmed(story: &Story<'_>, violate: &mut impl FnMut(&'static str, &str, String)) {
    for delivery in story.deliveries.iter().filter(|delivery| delivery.is_confirmed) {
        let confirmed = match delivery.settled {
            Some(Settlement::Complete) => FinalStatus::Completed,
            Some(Settlement::Reject) => FinalStatus::Rejected,
            Some(Settlement::Abandon) | None => continue,
        };
        if story.ending() != Some(confirmed) {
            let seen = format!("it was confirmed as {confirmed}, and is {:?}", story.ending());
            violate("I-19 ends as confirmed", story.command, seen);
        }
    }
}

fn count(history: &MailboxHistory, ledger: &Ledger, stories: &Stories<'_>, found: &mut Commands) {
    for story in stories.values() {
        found.accepted += u64::from(story.accepted().is_some());
        found.repeated += story.answers().filter(|answer| answer.repeated).count() as u64;
        found.redelivered += (story.deliveries.len() as u64).saturating_sub(1);
    }
    found.delivered += history.deliveries.len() as u64;
    let sends = history.sends.iter().filter(|send| send.answer == SendAnswer::Unknown);
    let cancels = history.cancels.iter().filter(|cancel| cancel.answer == CancelAnswer::Unknown);
    found.unknown += (sends.count() + cancels.count()) as u64;
    for ended in &ledger.ended {
        let counter = match ended.ending {
            FinalStatus::Completed => &mut found.completed,
            FinalStatus::Rejected => &mut found.rejected,
            FinalStatus::Expired => &mut found.expired,
            FinalStatus::DeliveryCountExceeded => &mut found.dead,
            FinalStatus::Purged => &mut found.purged,
            FinalStatus::Cancelled => &mut found.cancelled,
            FinalStatus::Superseded => &mut found.superseded,
        };
        *counter += 1;
        let is_unsent = ended.ending == FinalStatus::Cancelled && ended.deliveries == 0;
        found.cancelled_unsent += u64::from(is_unsent);
    }
}
