//! Gives a verdict the evidence of its decision, and says whether its alarm waits for a person.

use super::{Timing, Transition};
use crate::alarm::evidence::Evidence;
use crate::operations::Verdict;

impl Transition {
    /// Completes the verdict that was made of it. The result needs the second feature level.
    pub fn add_evidence(&self, verdict: &mut Verdict) {
        if let Self::Raise { rule, timing, values, measured, .. } = self
            && let Verdict::Raise(raise) | Verdict::RaiseLate(raise, ..) = verdict
            && rule.has_alarm
        {
            raise.evidence = Some(Box::new(Evidence::new(rule.when.text(), values.clone())));
            // An event stays open anyway.
            if *timing != Timing::Now && rule.severity.must_be_seen() && !rule.is_per_event {
                raise.unseen_since = Some(*measured);
                // It is over before its group could gather it.
                raise.group.take_if(|_| *timing == Timing::Over);
            }
        } else if let Self::Record { rule, values, .. } = self
            && let Verdict::Record(recorded) = verdict
        {
            let each = values.iter().map(|values| Evidence::new(rule.when.text(), values.clone()));
            recorded.evidence = Some(each.collect());
            recorded.must_be_seen = rule.severity.must_be_seen().then_some(true);
        }
    }
}

impl Verdict {
    /// Makes room in a log entry. The size limits of rules do not count evidence.
    pub fn drop_evidence(&mut self) {
        if let Self::Raise(raise) | Self::RaiseLate(raise, ..) = self {
            raise.evidence = None;
        } else if let Self::Record(recorded) = self {
            recorded.evidence = None;
        } else if let Self::Gather(gather) = self {
            gather.evidence = None;
        }
    }
}
