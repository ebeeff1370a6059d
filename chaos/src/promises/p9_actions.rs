//! Checks a rule that acts on another device (P9): the target has each action once and in order, and the actions follow the alarms.

use std::fmt;

use serde::Serialize;

use super::Violation;

const ONCE: &str = "P9 each action once";

#[derive(Debug, Clone, Default, Serialize)]
pub struct Actions {
    /// Records of actions in the target's log.
    pub arrived: u64,
    pub violations: Vec<Violation>,
}

impl fmt::Display for Actions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "actions    {} commands of a rule reached a device in another shard",
            self.arrived
        )
    }
}

/// A record in the log of the target.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Arrival {
    /// The offset of the source's record.
    pub cause: u64,
    pub is_on_clear: bool,
    pub is_done: bool,
}

/// An item in the log of the source.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Item {
    /// The record of an action precedes the event of its raise, and follows that of its clear.
    Sent {
        offset: u64,
        is_on_clear: bool,
    },
    Raised {
        has_acted: bool,
    },
    Cleared,
}

/// The first `settled` items must have had all their effects. The source must send one sample a message, and none late.
pub fn check(source: &str, items: &[Item], settled: usize, arrived: &[Arrival]) -> Actions {
    let mut violations = Vec::new();
    let (mut sent, mut due) = (Vec::new(), 0);
    // A raise that does not act holds the target, too. The target then skips `onClear`.
    let (mut is_raised, mut is_pending, mut has_sent_raise) = (false, false, false);
    // Beyond the budget, the action follows its raise later, and the next raise may come before `onClear`.
    let (mut is_delayed, mut may_act) = (false, false);
    for (place, item) in items.iter().enumerate() {
        let (before, after) = (items[..place].last(), items.get(place + 1));
        let fits = match *item {
            Item::Sent { offset, is_on_clear } => {
                let is_done = std::mem::replace(&mut has_sent_raise, !is_on_clear) || !is_on_clear;
                sent.push(Arrival { cause: offset, is_on_clear, is_done });
                due += usize::from(place < settled);
                let was_pending = std::mem::replace(&mut is_pending, !is_on_clear);
                let raises = after == Some(&Item::Raised { has_acted: true });
                if is_raised {
                    !is_on_clear && std::mem::take(&mut may_act)
                } else if is_on_clear {
                    was_pending
                } else {
                    raises
                }
            }
            Item::Raised { has_acted } => {
                let follows = matches!(before, Some(Item::Sent { is_on_clear: false, .. }));
                (is_pending, is_delayed, may_act) = (true, !has_acted, !has_acted);
                !std::mem::replace(&mut is_raised, true) && has_acted == follows
            }
            Item::Cleared => {
                let is_followed = matches!(after, Some(Item::Sent { is_on_clear: true, .. }));
                let is_due = if after.is_some() { !is_delayed } else { place < settled };
                let is_forgotten = has_sent_raise && !is_followed && is_due;
                std::mem::take(&mut is_raised) && !is_forgotten
            }
        };
        if !fits {
            let seen = format!("{item:?} stands between {before:?} and {after:?}");
            violations.push(Violation::new("P9 actions follow alarms", source, seen));
        }
    }
    let equal = sent.iter().zip(arrived).take_while(|(sent, arrived)| sent == arrived).count();
    if equal < arrived.len().max(due) {
        let (sent, arrived) = (sent.get(equal), arrived.get(equal));
        let seen =
            format!("action {equal} is {sent:?} at the source and {arrived:?} at the target");
        violations.push(Violation::new(ONCE, source, seen));
    }
    Actions { arrived: arrived.len() as u64, violations }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STOP: Item = Item::Sent { offset: 1, is_on_clear: false };
    const START: Item = Item::Sent { offset: 5, is_on_clear: true };
    const RAISED: Item = Item::Raised { has_acted: true };

    fn found(items: &[Item], settled: usize, arrived: &[Arrival]) -> usize {
        check("tank", items, settled, arrived).violations.len()
    }

    #[test]
    fn a_lost_repeated_or_misplaced_action_is_found() {
        let items = [STOP, RAISED, Item::Cleared, START];
        let stop = Arrival { cause: 1, is_on_clear: false, is_done: true };
        let start = Arrival { cause: 5, is_on_clear: true, is_done: true };
        let refused = Arrival { is_done: false, ..start };
        assert_eq!(found(&items, 4, &[stop, start]), 0);
        assert_eq!(found(&items, 3, &[stop]), 0);
        for arrived in [
            &[stop][..],
            &[stop, stop, start],
            &[start, stop],
            &[stop, start, start],
            &[stop, refused],
        ] {
            assert_eq!(found(&items, 4, arrived), 1, "{arrived:?}");
        }
        for items in [&[STOP, RAISED, START][..], &[START], &[RAISED], &[STOP, STOP, RAISED]] {
            assert_eq!(found(items, 0, &[]), 1, "{items:?}");
        }
        assert_eq!(found(&items[..3], 3, &[stop]), 1);
        let held = [Item::Raised { has_acted: false }, Item::Cleared, START];
        assert_eq!((found(&held, 3, &[refused]), found(&held, 3, &[start])), (0, 1));
        assert_eq!(found(&[STOP, RAISED, Item::Cleared, STOP, RAISED], 0, &[]), 1);
    }

    #[test]
    fn a_delayed_raise_acts_once_and_only_the_next_raise_replaces_its_on_clear() {
        let waiting = Item::Raised { has_acted: false };
        let stop = Arrival { cause: 1, is_on_clear: false, is_done: true };
        assert_eq!(found(&[waiting, STOP, Item::Cleared, START], 0, &[]), 0);
        assert_eq!(found(&[waiting, STOP, Item::Cleared, waiting], 4, &[stop]), 0);
        assert_eq!(found(&[waiting, STOP, Item::Cleared], 3, &[stop]), 1);
        assert_eq!(found(&[waiting, STOP, STOP], 0, &[]), 1);
        assert_eq!(found(&[waiting, Item::Cleared, STOP], 0, &[]), 1);
    }
}
