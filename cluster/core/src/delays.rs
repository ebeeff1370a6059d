//! A consumer's delivery latency for the items of a stream, in a fixed amount of memory.
//!
//! Neighbouring stretches with similar delays are merged and keep the longer delay. So each answer is an upper bound, and an outage
//! stays apart from the ordinary times around it.

use std::ops::Range;

use minicbor::{Decode, Encode};

use crate::ids::Offset;

/// Stretches of one consumer: 6 KiB.
const STRETCHES_MAX: usize = 256;

/// Stretches without gaps, in order.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
#[cbor(transparent)]
pub struct Delays(#[n(0)] pub Vec<Stretch>);

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Stretch {
    #[n(0)]
    pub offsets: Range<Offset>,
    /// The longest time from storing one of its items until the consumer was done with it.
    #[n(1)]
    pub delay_ms: u64,
}

impl Delays {
    /// Of repeated items, the first time counts. After a gap, in which another node was the leader, it begins anew.
    pub fn add(&mut self, offsets: Range<Offset>, delay_ms: u64) {
        if self.end() < offsets.start {
            self.0.clear();
        }
        let offsets = offsets.start.max(self.end())..offsets.end;
        if !offsets.is_empty() {
            self.0.push(Stretch { offsets, delay_ms });
        }
        if self.0.len() >= STRETCHES_MAX {
            self.compact();
        }
    }

    /// Merges delays of the same power of two. If that is not enough, also all below a rising floor.
    fn compact(&mut self) {
        let mut floor = 0;
        while self.0.len() > STRETCHES_MAX / 2 {
            let class = |stretch: &Stretch| stretch.delay_ms.max(1).ilog2().max(floor);
            self.0.dedup_by(|later, kept| {
                let is_similar = class(later) == class(kept);
                if is_similar {
                    kept.offsets.end = later.offsets.end;
                    kept.delay_ms = kept.delay_ms.max(later.delay_ms);
                }
                is_similar
            });
            floor += 1;
        }
    }

    /// The consumer is done with everything before.
    pub fn end(&self) -> Offset {
        self.0.last().map(|last| last.offsets.end).unwrap_or_default()
    }

    pub fn within_ms(&self, offset: Offset) -> Option<u64> {
        self.0.iter().find(|stretch| stretch.offsets.contains(&offset)).map(|found| found.delay_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delays_stay_upper_bounds_and_an_outage_stays_apart() {
        let delay_ms = |item: u64| if item == 700 { 60_000 } else { item * 7 % 30 };
        let mut delays = Delays::default();
        for item in 5..10_000 {
            delays.add(Offset::new(item)..Offset::new(item + 1), delay_ms(item));
        }
        assert!(delays.0.len() < STRETCHES_MAX);
        for item in 5..10_000 {
            let told = delays.within_ms(Offset::new(item)).expect("it was passed");
            assert!((delay_ms(item)..delay_ms(item) + 30).contains(&told), "{item}: {told}");
        }
        assert_eq!([4, 10_000].map(|item| delays.within_ms(Offset::new(item))), [None, None]);
    }

    #[test]
    fn the_first_delivery_counts_and_a_gap_begins_anew() {
        let mut delays = Delays::default();
        let mut add = |start, end, delay_ms| {
            delays.add(Offset::new(start)..Offset::new(end), delay_ms);
            [0, 2, 4].map(|item| delays.within_ms(Offset::new(item)))
        };
        assert_eq!(add(0, 2, 7), [Some(7), None, None]);
        assert_eq!(add(0, 3, 9), [Some(7), Some(9), None]);
        assert_eq!(add(4, 5, 5), [None, None, Some(5)]);
    }

    #[test]
    fn the_256th_stretch_halves_the_list_and_merges_no_more_than_that_needs() {
        for (cycle, expected) in [([2, 3, 900, 900], (128, Some(3))), ([1, 4, 1, 4], (1, Some(4)))]
        {
            let mut delays = Delays::default();
            for (item, delay_ms) in (0..256).zip(cycle.into_iter().cycle()) {
                assert_eq!(delays.0.len() as u64, item);
                delays.add(Offset::new(item)..Offset::new(item + 1), delay_ms);
            }
            assert_eq!((delays.0.len(), delays.within_ms(Offset::new(0))), expected);
        }
    }
}
