//! P9 and P12 for a rule that switches its device: each action has a cause of its own, no stale sample is one, and the last cause acts.
//!
//! A rule reads the present twin and waits after a backlog, so it may skip a state. It may neither invent one nor miss the last.

use super::Violation;

/// An item in the log of the device.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Item {
    /// A fresh sample or a write of tags, and whether the condition holds then.
    Cause(bool),
    /// A sample that was older than `staleAfter` when it arrived.
    Stale,
    /// The action of a raise, or `onClear`.
    Action(bool),
}

/// The last cause must have had time to act.
pub fn check(device: &str, items: &[Item]) -> Option<Violation> {
    let (mut unused, mut is_on) = (0, false);
    for (place, item) in items.iter().enumerate() {
        let Item::Action(on) = *item else { continue };
        let Some(cause) = items[unused..place].iter().position(|it| *it == Item::Cause(on)) else {
            let seen = format!("{item:?} at place {place} follows {:?}", &items[unused..place]);
            return Some(Violation::new("P12 each action has a fresh cause", device, seen));
        };
        (unused, is_on) = (unused + cause + 1, on);
    }
    let last = items.iter().rfind(|it| !matches!(it, Item::Action(_)));
    (last == Some(&Item::Cause(!is_on))).then(|| {
        Violation::new("P9 the last cause acts", device, format!("{last:?} has no action"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `+` and `-` are causes, `~` is a stale sample, and `^` and `v` are actions.
    fn is_broken(log: &str) -> bool {
        let item = |sign| match sign {
            '+' | '-' => Item::Cause(sign == '+'),
            '~' => Item::Stale,
            _ => Item::Action(sign == '^'),
        };
        check("tank", &log.chars().map(item).collect::<Vec<_>>()).is_some()
    }

    #[test]
    fn an_action_without_a_fresh_cause_a_repeat_and_a_lost_last_action_are_found() {
        for log in ["~~+^-v", "+-+^", "+-^v", "+^~", "-"] {
            assert!(!is_broken(log), "{log}");
        }
        for log in ["~^", "++^-v~^", "+^^", "+^~v", "+^-", "~+"] {
            assert!(is_broken(log), "{log}");
        }
    }
}
