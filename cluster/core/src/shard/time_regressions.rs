//! The offsets at which a log's time went backwards. With them, messages can still be found by time.
//!
//! Log time never falls by itself: an entry with a stamp that is a little behind gets the time of the one before it. Leaders
//! stamp what a majority of clocks says ([`cluster_time`](crate::cluster_time)), so a stamp that is far behind shows that the time
//! before was wrong. Then the log's time goes back ([`LogTime::followed_by`]), and the stamps of messages no longer rise with
//! their offsets. The times that this file derives from them still do.

use std::ops::Range;

use minicbor::{Decode, Encode};

use crate::ids::{LogTime, Offset};

/// Beyond this limit the oldest are forgotten. Messages from before them may then be found a little late or early.
const REGRESSIONS_MAX: usize = 16;

/// A step backwards of the log's time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct TimeRegression {
    /// The stream's next offset at that time.
    #[n(0)]
    pub offset: Offset,
    #[n(1)]
    pub from: LogTime,
    #[n(2)]
    pub to: LogTime,
    /// The stream's next offset when the log's time had reached `from` again; `None` if it has not.
    #[n(3)]
    pub regained: Option<Offset>,
}

/// The regressions that concern messages which the stream still holds, oldest first.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
#[cbor(transparent)]
pub struct TimeRegressions(#[n(0)] Vec<TimeRegression>);

impl TimeRegressions {
    pub fn new(regressions: Vec<TimeRegression>) -> Self {
        Self(regressions)
    }

    pub fn iter(&self) -> impl Iterator<Item = &TimeRegression> {
        self.0.iter()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Notes that the log's time moves while `next` is the stream's next offset.
    pub(crate) fn follow(&mut self, next: Offset, from: LogTime, to: LogTime) {
        for regression in self.0.iter_mut().filter(|regression| regression.from <= to) {
            regression.regained.get_or_insert(next);
        }
        if to < from {
            if self.0.len() >= REGRESSIONS_MAX {
                self.0.remove(0);
            }
            self.0.push(TimeRegression { offset: next, from, to, regained: None });
        }
    }

    /// Forgets regressions that retention has made irrelevant: the stream begins at `first` now.
    pub(crate) fn forget_before(&mut self, first: Offset) {
        self.0.retain(|regression| first < regression.regained.unwrap_or(regression.offset));
    }

    /// The time under which a query finds a message. Only a stamp that is still in the future is known to be wrong.
    pub fn found_at(&self, offset: Offset, stamp: LogTime) -> LogTime {
        let open = self.0.iter().filter(|it| it.regained.is_none() && offset < it.offset);
        open.map(|regression| regression.to).fold(stamp, LogTime::min)
    }

    /// The times that the log has passed twice. Either pass may have been the right one, so only there can [`Self::appended`] differ
    /// from [`Self::found_at`].
    pub fn repeated(&self) -> Range<LogTime> {
        let regained = self.0.iter().filter(|regression| regression.regained.is_some());
        let start = regained.clone().map(|regression| regression.to).min().unwrap_or_default();
        start..regained.map(|regression| regression.from.next()).max().unwrap_or_default()
    }

    /// When the message at this offset was appended, with wrong stamps corrected. It never falls from offset to offset.
    pub fn appended(&self, offset: Offset, stamp: LogTime) -> LogTime {
        self.0.iter().fold(stamp, |at, regression| match regression.regained {
            None if offset < regression.offset => at.min(regression.to),
            Some(end) if (regression.offset..end).contains(&offset) => at.max(regression.from),
            None | Some(_) => at,
        })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::stream::Stream;

    const MINUTE: u64 = 60_000;

    /// When the messages of a stream were appended that has one message with each of these stamps, in minutes.
    fn appended(stamps: &[u64]) -> Vec<u64> {
        let mut stream = Stream::default();
        let mut stamped = Vec::new();
        for stamp in stamps {
            stamped.push((stream.next, stream.advance(LogTime::new(stamp * MINUTE))));
            stream.next = stream.next.next();
        }
        let at = |(offset, stamp)| stream.regressions.appended(offset, stamp).get() / MINUTE;
        stamped.into_iter().map(at).collect()
    }

    #[test]
    fn messages_from_the_future_count_as_old_as_the_end_of_the_mistake() {
        assert_eq!(appended(&[10, 11, 5_000, 5_001, 15, 16]), [10, 11, 15, 15, 15, 16]);
    }

    #[test]
    fn messages_from_the_past_count_as_old_as_its_beginning() {
        assert_eq!(appended(&[1_000, 5, 6, 1_010]), [1_000, 1_000, 1_000, 1_010]);
    }

    #[test]
    fn what_retention_has_taken_needs_no_regression() {
        let mut regressions = TimeRegressions::default();
        let (from, to) = (LogTime::new(9 * MINUTE), LogTime::new(0));
        regressions.follow(Offset::new(5), from, to);
        regressions.forget_before(Offset::new(4));
        assert!(!regressions.is_empty());
        regressions.forget_before(Offset::new(5));
        assert!(regressions.is_empty());
    }

    #[test]
    fn a_query_corrects_a_stamp_only_until_the_log_has_regained_its_time() {
        let (mut all, [to, from]) = (TimeRegressions::default(), [10, 90].map(LogTime::new));
        let found = |all: &TimeRegressions| [4, 5, 6].map(|it| all.found_at(Offset::new(it), from));
        all.follow(Offset::new(5), from, to);
        all.follow(Offset::new(6), to, to);
        assert_eq!(found(&all), [to, from, from]);
        assert_eq!([4, 5].map(|it| all.appended(Offset::new(it), from)), [to, from]);
        assert!(all.repeated().is_empty());
        all.follow(Offset::new(7), to, from);
        assert_eq!((found(&all), all.repeated()), ([from; 3], to..LogTime::new(91)));
    }

    #[test]
    fn only_the_last_sixteen_regressions_are_kept() {
        let mut all = TimeRegressions::default();
        for offset in 0..18 {
            all.follow(Offset::new(offset), LogTime::new(90), LogTime::new(10));
        }
        assert!(all.iter().map(|it| it.offset.get()).eq(2..18));
    }

    proptest! {
        #[test]
        fn later_messages_were_appended_later(stamps in prop::collection::vec(0_u64..100, 0..REGRESSIONS_MAX)) {
            let appended = appended(&stamps);
            prop_assert!(appended.is_sorted(), "{stamps:?} gives {appended:?}");
        }
    }
}
