//! The alarms of a rule for events: one for each different text, named `RULE:@1` and so on.
//!
//! They are open but not active, because no condition keeps them. So they stay until a person acknowledges them.

use super::{Decide, Raise};
use crate::alarm::{AFTER_RULE, Alarm, Step};
use crate::subject::Subject;

/// The open alarms of one rule on one device. One more counts the events that find none.
const OPEN_EVENTS_MAX: usize = 16;

impl Decide {
    /// Raises the alarm of an event, or counts the event. A count has no step, so that a device that repeats itself floods no route.
    pub(super) fn take_event(
        &self,
        raise: &Raise,
        subject: &mut Subject<'_>,
    ) -> Option<(Option<Step>, Alarm)> {
        let name = |number| format!("{}{AFTER_RULE}{number}", self.rule);
        let open = |name: &str| subject.alarm(name).filter(|it| it.is_open());
        let counted = |alarm: &Alarm| Alarm {
            count: alarm.count.map(|count| count.saturating_add(1)),
            ..alarm.clone()
        };
        let (names, last) = ((1..=OPEN_EVENTS_MAX).map(name), name(OPEN_EVENTS_MAX + 1));
        let mut all = names.clone().filter_map(|name| open(&name));
        if let Some(same) = all.find(|it| it.text == raise.text && it.origin == self.origin) {
            return Some((None, counted(same)));
        }
        // A person or a pending message may still mean an alarm that has just ended, so its name is taken last.
        let ended =
            |name: &String| subject.alarm(name).and_then(|it| Some(it.cleared.as_ref()?.at));
        let free = names.filter(|name| open(name).is_none()).min_by_key(ended);
        let (rule, text) = if let Some(free) = free {
            (free, raise.text.clone())
        } else if let Some(rest) = open(&last) {
            return Some((None, counted(rest)));
        } else {
            (last, format!("Further events, beginning with: {}", raise.text))
        };
        let (step, alarm) = Self { rule, ..self.clone() }.raise(None, subject)?;
        Some((step, Alarm { text, is_active: false, count: Some(1), ..alarm }))
    }
}
