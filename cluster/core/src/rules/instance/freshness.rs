//! An instance acts only for a state that fresh samples have shown. Until then, its action is withheld.
//!
//! The [`Age`] follows from the stream alone, so a replay rebuilds it. Only rules with actions have one.

use super::Instance;
use crate::alarm::{Alarm, Response};
use crate::definitions::Rule;
use crate::ids::LogTime;
use crate::operations::Trigger;
use crate::query::Scope;
use crate::query::rule_condition::Given;
use crate::query::signal::Signal;
use crate::query::window::Moment;
use crate::rules::age::Age;
use crate::rules::decision::Steps;
use crate::rules::timeline::{Advance, Wait, is_late};
use crate::rules::version::Version;

/// Whether the waiting action of a stored alarm may rest on a stale sample. A saved state or a replay knows better.
pub(super) fn may_be_stale(rule: &Rule, alarm: &Alarm, now: LogTime) -> bool {
    let lag_ms = match &alarm.cleared {
        _ if alarm.response == Response::Waiting => alarm.noticed().since_ms(alarm.raised),
        Some(note) if !alarm.is_active => now.since_ms(note.at),
        Some(_) | None => 0,
    };
    (rule.reads_samples() || rule.acts_on_properties())
        && (alarm.is_withheld.is_some() || lag_ms > rule.stale_ms)
}

impl Instance {
    pub(super) fn age(&self) -> Age {
        self.rare.as_ref().and_then(|rare| rare.disorder.age).unwrap_or_default()
    }

    pub(super) fn set_age(&mut self, age: Age) {
        if age != self.age() {
            self.rare().disorder.age = (age != Age::default()).then_some(age);
        }
    }

    /// Takes the newest sample of a message. Returns whether the clock has stood still since the last one.
    pub(super) fn note_age(&mut self, version: &Version, mut advance: Advance) -> bool {
        if !version.acts_on_samples() {
            return false;
        }
        if let Some(distrust) = self.rare.as_ref().and_then(|rare| rare.disorder.distrust) {
            advance.latest = distrust.claimed;
        }
        let mut age = self.age();
        let stands_still = age.note(advance, version.rule.stale_ms);
        self.set_age(age);
        stands_still
    }

    /// Takes a sample whose values are in the memory already.
    pub(super) fn note_evidence(
        &mut self,
        version: &Version,
        sample: &dyn Scope<Signal>,
        moment: Moment<'_>,
        is_fresh: bool,
    ) {
        let mut age = self.age();
        if is_fresh {
            age.is_stale = age.is_stale && !self.is_shown(&version.rule, Some(sample), moment);
        } else if version.acts_on_samples() {
            age.is_stale |= version.acts_on_properties || version.has_any_reading(sample);
        }
        self.set_age(age);
    }

    /// The same for a sample without a time. Among stale ones, it must decide the condition by itself.
    pub(super) fn note_aside(
        &mut self,
        version: &Version,
        sample: &dyn Scope<Signal>,
        moment: Moment<'_>,
    ) {
        let age = self.age();
        if age.lagging.is_some() {
            let present = Moment { time: moment.received, ..moment };
            self.set_age(Age {
                is_stale: !self.is_shown(&version.rule, Some(sample), present),
                ..age
            });
        }
    }

    /// Whether values that have not expired decide the rule's state.
    fn is_shown(&self, rule: &Rule, message: Given<'_>, moment: Moment<'_>) -> bool {
        let (of_when, of_until) = self.states.split_at(rule.when.memory_len());
        let until = || rule.until.as_ref()?.by_fresh_values(of_until, message, moment);
        rule.when.by_fresh_values(of_when, message, moment).is_some() || until() == Some(true)
    }

    /// Whether an action must be withheld now. The hub's own clock shows a silence, so that needs no sample.
    pub(super) fn lacks_evidence(&self, rule: &Rule, moment: Moment<'_>) -> bool {
        let present = Moment { time: moment.received, ..moment };
        self.age().is_stale
            && !(rule.when.is_silent(&self.states, moment) && self.is_shown(rule, None, present))
    }

    /// Lets a withheld action follow, once there is evidence for it. After a late sample, it waits like any other.
    pub(super) fn release(
        &mut self,
        version: &Version,
        message: Given<'_>,
        moment: Moment<'_>,
        steps: &Steps,
    ) {
        let is_withheld =
            self.rare.as_ref().and_then(|it| it.wait).is_some_and(|it| it.is_withheld);
        if !is_withheld || self.withholds(version, self.is_raised(), moment) {
            return;
        }
        let (time, now, rare) = (moment.measured, moment.received, self.rare());
        let waits = is_late(time, now);
        rare.wait = Some(if waits { Wait::new(now.since_ms(time), now) } else { Wait::until(now) });
        rare.trigger = message.filter(|_| version.rule.has_targets()).map(|sample| {
            let (offset, readings) = (steps.offset, version.values(sample));
            Box::new(Trigger { time, offset, readings, is_for_scopes: None })
        });
    }
}
