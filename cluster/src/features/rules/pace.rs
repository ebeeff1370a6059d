//! The default budget delays an action, and withholds none. So an action that still waits is sent when its alarm ends.
//!
//! It comes first among the decisions on that item, because another rule may decide the opposite there.

use std::sync::Arc;

use drover_core::alarm::{Alarm, Response};
use drover_core::message::Source;
use drover_core::readings::clock::LATE_MS;
use drover_core::rules::{Decision, Engine, Timing, Transition};

use crate::storage::Error;

fn is_clear(decision: &Decision) -> bool {
    matches!(decision.what, Transition::Clear(_))
}

fn acts(decision: &Decision) -> bool {
    matches!(decision.what, Transition::Act(_) | Transition::Raise { timing: Timing::Now, .. })
}

/// Whether the first of these decisions acts for an alarm that a later one clears.
pub(super) fn is_ending(decisions: &[Decision]) -> bool {
    decisions.split_first().is_some_and(|(first, later)| {
        matches!(first.what, Transition::Act(_))
            && later.iter().any(|it| is_clear(it) && it.has_same_alarm(first))
    })
}

/// Adds those actions for the first `count` uncommitted decisions. `stored` reads the committed alarm of a decision.
pub(super) fn add_delayed(
    decisions: &mut Vec<Decision>,
    count: usize,
    engine: &Engine,
    stored: impl Fn(&Decision) -> Result<Option<Alarm>, Error>,
) -> Result<(), Error> {
    let mut start = 0;
    while start < decisions.len().min(count) {
        let (before, rest) = decisions.split_at(start);
        let together = rest.chunk_by(Decision::is_together).next().unwrap_or_default();
        let mut added = Vec::new();
        for own in together.chunk_by(Decision::has_same_alarm).filter(|it| !it.iter().any(acts)) {
            let Some(clear) = own.iter().find(|it| is_clear(it)) else { continue };
            let rule = engine.rule_of(clear).filter(|it| it.is_paced() && it.acts());
            // Only the budget slows a loop between the rules of different owners.
            let may_loop = |source| {
                matches!(source, Source::TwinChanges | Source::Commands) && engine.has_scopes()
            };
            let Some(rule) = rule.filter(|it| !may_loop(it.source)) else { continue };
            let earlier =
                before.iter().rfind(|it| it.has_same_alarm(clear) && (acts(it) || is_clear(it)));
            let may_wait = match earlier {
                Some(earlier) => acts(earlier),
                // After an outage, the action is too old.
                None => stored(clear)?.is_some_and(|it| {
                    it.response == Response::Waiting
                        && it.delayed_until.is_some_and(|due| clear.at <= due.plus_ms(LATE_MS))
                }),
            };
            if may_wait {
                let trigger = earlier.and_then(|it| it.trigger.clone());
                added.push(Decision {
                    what: Transition::Act(Arc::clone(rule)),
                    trigger,
                    ..clear.clone()
                });
            }
        }
        let end = start + added.len() + together.len();
        decisions.splice(start..start, added);
        start = end;
    }
    Ok(())
}
