//! Checks a rule that acts on another device (P9): the target has each action once and in order, and the actions follow the alarms.

use super::Violation;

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

/// `arrived`: the cause and the kind of each record at the target. The first `settled` items must have had all their effects.
pub fn check(
    source: &str,
    items: &[Item],
    settled: usize,
    arrived: &[(u64, bool)],
) -> Vec<Violation> {
    let mut violations = Vec::new();
    let (mut sent, mut due) = (Vec::new(), 0);
    let (mut is_raised, mut is_pending) = (false, false);
    for (place, item) in items.iter().enumerate() {
        let (before, after) = (items[..place].last(), items.get(place + 1));
        let fits = match *item {
            Item::Sent { offset, is_on_clear } => {
                sent.push((offset, is_on_clear));
                due += usize::from(place < settled);
                let was_pending = std::mem::replace(&mut is_pending, !is_on_clear);
                let raises = after == Some(&Item::Raised { has_acted: true });
                !is_raised && if is_on_clear { was_pending } else { raises }
            }
            Item::Raised { has_acted } => {
                let follows = matches!(before, Some(Item::Sent { is_on_clear: false, .. }));
                !std::mem::replace(&mut is_raised, true) && has_acted == follows
            }
            Item::Cleared => {
                let is_forgotten = is_pending && place < settled && after.is_none();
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
        violations.push(Violation::new("P9 each action once", source, seen));
    }
    violations
}

#[cfg(test)]
mod tests {
    use super::*;

    const STOP: Item = Item::Sent { offset: 1, is_on_clear: false };
    const START: Item = Item::Sent { offset: 5, is_on_clear: true };
    const RAISED: Item = Item::Raised { has_acted: true };

    #[test]
    fn a_lost_repeated_or_misplaced_action_is_found() {
        let (items, stop, start) = ([STOP, RAISED, Item::Cleared, START], (1, false), (5, true));
        assert!(check("tank", &items, 4, &[stop, start]).is_empty());
        assert!(check("tank", &items, 3, &[stop]).is_empty());
        for arrived in [&[stop][..], &[stop, stop, start], &[start, stop], &[stop, start, start]] {
            assert_eq!(check("tank", &items, 4, arrived).len(), 1, "{arrived:?}");
        }
        for items in [&[STOP, RAISED, START][..], &[START], &[RAISED], &[STOP, STOP, RAISED]] {
            assert_eq!(check("tank", items, 0, &[]).len(), 1, "{items:?}");
        }
        assert_eq!(check("tank", &items[..3], 3, &[stop]).len(), 1);
    }
}
