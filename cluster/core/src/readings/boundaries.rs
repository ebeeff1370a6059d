//! Keeps the rollups of a shard within a size (`docs/decisions/0087`).
//!
//! A *sender* is a device with its modules and children. Its *retention boundary* is the first day that has its rollups. Readers take earlier
//! days from the messages, so no answer depends on which files are written anew yet.

use std::collections::BTreeMap;

use minicbor::{Decode, Encode};

use crate::ids::{DeviceId, stable_hash};

/// One step raises the retention boundaries of this many senders at most, because it is one log entry.
const SENDERS_AT_ONCE: usize = 16_384;
/// A step also ends with the sender that brings the days in memory to this many.
const DAYS_AT_ONCE: u64 = 1 << 20;

/// Sees a device, a day since 1970, and the size of some of its rollups.
pub type Weigh<'a> = &'a mut dyn FnMut(&DeviceId, u32, u64);

/// Retention boundaries in days since 1970, by [`sender`]. They never fall.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
#[cbor(transparent)]
pub struct RetentionBoundaries(#[n(0)] pub BTreeMap<u64, u32>);

impl RetentionBoundaries {
    pub fn day(&self, device: &DeviceId) -> u32 {
        self.0.get(&sender(device)).copied().unwrap_or(0)
    }

    /// The retention boundaries that rise in the next step towards `bytes_max`. Only senders above their fair share lose days, and the largest
    /// come first. `survey` shows all rollups.
    ///
    /// Days after `today` do not count, so that a clock that was wrong once does not prevent the rollups of years to come.
    pub fn raised(&self, bytes_max: u64, today: u32, survey: impl Fn(Weigh<'_>)) -> Self {
        let counts = |device: &DeviceId, day: u32| (self.day(device)..=today).contains(&day);
        let mut sizes = BTreeMap::<u64, (u64, u64)>::new();
        survey(&mut |device: &DeviceId, day: u32, bytes: u64| {
            if counts(device, day) {
                let (size, records) = sizes.entry(sender(device)).or_default();
                *size += bytes;
                *records += 1;
            }
        });
        let Some(share) = fair_share(bytes_max, sizes.values().map(|it| it.0).collect()) else {
            return Self::default();
        };
        let mut heavy: Vec<_> = sizes.into_iter().filter(|(_, (size, _))| *size > share).collect();
        heavy.sort_by_key(|(_, (size, _))| std::cmp::Reverse(*size));
        let (mut chosen, mut held) = (BTreeMap::<u64, Days>::new(), 0_u64);
        for (hash, (_, records)) in heavy.into_iter().take(SENDERS_AT_ONCE) {
            chosen.insert(hash, Days::new());
            held += records.min(u64::from(today));
            if held >= DAYS_AT_ONCE {
                break;
            }
        }
        survey(&mut |device: &DeviceId, day: u32, bytes: u64| {
            if let Some(days) = chosen.get_mut(&sender(device)).filter(|_| counts(device, day)) {
                *days.entry(day).or_default() += bytes;
            }
        });
        let boundary = |(hash, days): (u64, Days)| Some((hash, first_kept(&days, share)?));
        Self(chosen.into_iter().filter_map(boundary).collect())
    }
}

/// Bytes by day.
type Days = BTreeMap<u32, u64>;

/// A hash of the sender of a device: its id must not outlive an erasure.
pub fn sender(device: &DeviceId) -> u64 {
    stable_hash(device.family().bytes())
}

/// Max-min fairness: all fit if none keeps more than this. `None`: they fit as they are.
fn fair_share(mut room: u64, mut sizes: Vec<u64>) -> Option<u64> {
    sizes.sort_unstable();
    for (place, size) in sizes.iter().enumerate() {
        let share = room / (sizes.len() - place) as u64;
        if *size > share {
            return Some(share);
        }
        room -= size;
    }
    None
}

/// The first of the newest days that fit together. `None`: all fit.
fn first_kept(days: &Days, bytes_max: u64) -> Option<u32> {
    let mut kept = 0;
    for (day, bytes) in days.iter().rev() {
        kept += *bytes;
        if kept > bytes_max {
            return Some(day + 1);
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const TODAY: u32 = 99;

    fn id(name: &str) -> DeviceId {
        name.parse().expect("a legal id")
    }

    fn raised(
        from: &RetentionBoundaries,
        bytes_max: u64,
        all: &[(DeviceId, u32, u64)],
    ) -> RetentionBoundaries {
        from.raised(bytes_max, TODAY, |weigh| {
            for (device, day, bytes) in all {
                weigh(device, *day, *bytes);
            }
        })
    }

    proptest! {
        #[test]
        fn rollups_fit_and_a_gateway_takes_nothing_from_senders_within_their_share(
            light in prop::collection::vec(("[a-c]", 0..=TODAY, 1_u64..20), 0..50),
            flood in prop::collection::vec(("[a-z]{2}", 0..=TODAY, 1_u64..300), 0..300),
            bytes_max in 4_000_u64..20_000,
        ) {
            let light = light.iter().map(|(name, day, bytes)| (id(name), *day, *bytes));
            let child = |name: &str| id("hall").child(name).expect("a legal name");
            let all: Vec<_> = light.chain(flood.iter().map(|(name, day, bytes)| (child(name), *day, *bytes))).collect();
            let boundaries = raised(&RetentionBoundaries::default(), bytes_max, &all);
            let kept = all.iter().filter(|(device, day, _)| *day >= boundaries.day(device));
            prop_assert!(kept.map(|(.., bytes)| bytes).sum::<u64>() <= bytes_max);
            prop_assert_eq!(["a", "b", "c"].map(|name| boundaries.day(&id(name))), [0; 3]);
            prop_assert_eq!(raised(&boundaries, bytes_max, &all), RetentionBoundaries::default());
        }
    }

    #[test]
    fn many_flooding_senders_take_no_day_from_a_sender_within_its_share() {
        let days = |number: u32| (98..=TODAY).map(move |day| (id(&format!("d{number}")), day, 100));
        let mut all: Vec<_> = (0..20_000).flat_map(days).collect();
        all.extend((0..=TODAY).map(|day| (id("room"), day, 1)));
        let mut boundaries = raised(&RetentionBoundaries::default(), 2_000_100, &all);
        assert_eq!(boundaries.0.len(), SENDERS_AT_ONCE);
        let second = raised(&boundaries, 2_000_100, &all);
        boundaries.0.extend(second.0);
        assert_eq!(boundaries.day(&id("room")), 0);
        assert_eq!(boundaries.0.into_values().collect::<Vec<_>>(), vec![TODAY; 20_000]);
    }

    #[test]
    fn an_even_fleet_loses_its_oldest_days_together_and_none_for_a_flood_of_tomorrow() {
        let days = |number: u32| (0..=TODAY).map(move |day| (id(&format!("d{number}")), day, 1));
        let mut all: Vec<_> = (0..200).flat_map(days).collect();
        all.push((id("flood"), TODAY + 1, 1_000_000));
        let boundaries = raised(&RetentionBoundaries::default(), 18_000, &all);
        assert_eq!(boundaries.0.into_values().collect::<Vec<_>>(), [10; 200]);
    }

    #[test]
    fn a_heavy_sender_keeps_all_the_room_that_the_others_leave() {
        let days = |name, count: u32| (100 - count..=TODAY).map(move |day| (id(name), day, 1));
        let all: Vec<_> = days("a", 5).chain(days("b", 6)).chain(days("c", 2)).collect();
        for (bytes_max, expected) in [(13, [0, 0, 0]), (12, [0, 95, 0]), (10, [96, 96, 0])] {
            let boundaries = raised(&RetentionBoundaries::default(), bytes_max, &all);
            assert_eq!(["a", "b", "c"].map(|name| boundaries.day(&id(name))), expected);
        }
    }
}
