//! Keeps the rollups of a shard within a size (`docs/decisions/0087`).
//!
//! A *sender* is a device with its modules and children. Its *horizon* is the first day that has its rollups. Readers take earlier
//! days from the messages, so no answer depends on which files are written anew yet.

use std::collections::BTreeMap;

use minicbor::{Decode, Encode};

use super::rollup::DAY_MS;
use crate::ids::{DeviceId, LogTime, stable_hash};

/// If all senders or too many exceed their share, those with at most this fraction (1/n) of the size lose days together.
const PART: u64 = 64;
/// Every change of the shard writes the horizons.
const SENDERS_MAX: usize = SMALL_SENDERS_MAX + PART as usize;
/// The other places stay free for senders above a [`PART`].
const SMALL_SENDERS_MAX: usize = 256;

/// Sees a device, a day since 1970, and the size of some of its rollups.
pub type Weigh<'a> = &'a mut dyn FnMut(&DeviceId, u32, u64);

/// Horizons, in days since 1970. They never fall.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct Horizons {
    #[n(0)]
    pub common: u32,
    /// Later ones, by a hash of the sender: its id must not outlive an erasure.
    #[n(1)]
    pub senders: BTreeMap<u64, u32>,
    /// When one of them has last risen.
    #[n(2)]
    pub at: LogTime,
}

impl Horizons {
    pub fn day(&self, device: &DeviceId) -> u32 {
        self.senders.get(&sender(device)).copied().unwrap_or(self.common)
    }

    pub fn time(&self, device: &DeviceId) -> LogTime {
        LogTime::new(u64::from(self.day(device)) * DAY_MS)
    }

    /// Whether one has risen within a day. A time from a wrong clock does not count for longer.
    pub fn is_recent(&self, now: LogTime) -> bool {
        now.get().abs_diff(self.at.get()) < DAY_MS
    }

    /// The horizons that leave at most `bytes_max`. The largest senders lose their oldest days first. `survey` shows all rollups.
    ///
    /// Days after `today` stay, so that a clock that was wrong once does not prevent the rollups of years to come.
    pub fn raised(&self, bytes_max: u64, today: u32, survey: impl Fn(Weigh<'_>)) -> Self {
        let mut sizes = BTreeMap::<u64, u64>::new();
        survey(&mut |device: &DeviceId, day: u32, bytes: u64| {
            if day >= self.day(device) {
                *sizes.entry(sender(device)).or_default() += bytes;
            }
        });
        let Some(share) = fair_share(bytes_max, sizes.values().copied().collect()) else {
            return self.clone();
        };
        let new = sizes
            .iter()
            .filter(|(hash, bytes)| **bytes > share && !self.senders.contains_key(*hash));
        let has_places = self.senders.len() + new.count() <= SMALL_SENDERS_MAX;
        let spares_some = has_places && sizes.values().any(|bytes| *bytes <= share);
        let share = if spares_some { share } else { share.max(bytes_max / PART) };
        let mut heavy: Vec<_> = sizes.into_iter().filter(|(_, bytes)| *bytes > share).collect();
        heavy.sort_by_key(|(_, bytes)| std::cmp::Reverse(*bytes));
        let (mut raised, mut own_days) = (self.clone(), BTreeMap::<u64, Days>::new());
        for (hash, _) in heavy {
            if raised.senders.len() < SENDERS_MAX || raised.senders.contains_key(&hash) {
                raised.senders.entry(hash).or_insert(self.common);
                own_days.insert(hash, Days::new());
            }
        }
        let mut left = Days::new();
        survey(&mut |device: &DeviceId, day: u32, bytes: u64| {
            if day >= self.day(device) {
                let days = own_days.get_mut(&sender(device)).unwrap_or(&mut left);
                *days.entry(day).or_default() += bytes;
            }
        });
        for (hash, days) in own_days {
            let horizon = raised.senders.entry(hash).or_default();
            *horizon = first_kept(&days, share, today).max(*horizon);
            for (day, bytes) in days.range(*horizon..) {
                *left.entry(*day).or_default() += bytes;
            }
        }
        let common = first_kept(&left, bytes_max, today).max(self.common);
        raised.senders.retain(|_, horizon| *horizon > common);
        Self { common, ..raised }
    }
}

/// Bytes by day.
type Days = BTreeMap<u32, u64>;

fn sender(device: &DeviceId) -> u64 {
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

/// The first of the days up to `today` that fit together.
fn first_kept(days: &Days, bytes_max: u64, today: u32) -> u32 {
    let mut kept = 0;
    for (day, bytes) in days.range(..=today).rev() {
        kept += *bytes;
        if kept > bytes_max {
            return day + 1;
        }
    }
    0
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const TODAY: u32 = 99;

    fn id(name: &str) -> DeviceId {
        name.parse().expect("a legal id")
    }

    fn raised(from: &Horizons, bytes_max: u64, all: &[(DeviceId, u32, u64)]) -> Horizons {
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
            let horizons = raised(&Horizons::default(), bytes_max, &all);
            let kept = all.iter().filter(|(device, day, _)| *day >= horizons.day(device));
            prop_assert!(kept.map(|(.., bytes)| bytes).sum::<u64>() <= bytes_max);
            prop_assert_eq!(["a", "b", "c"].map(|name| horizons.day(&id(name))), [0; 3]);
            prop_assert_eq!(&raised(&horizons, bytes_max, &all), &horizons);
        }
    }

    #[test]
    fn many_flooding_senders_take_no_day_from_a_sender_within_its_share() {
        let days = |number: u32| (90..=TODAY).map(move |day| (id(&format!("d{number}")), day, 100));
        let mut all: Vec<_> = (0..250).flat_map(days).collect();
        all.extend((0..=TODAY).map(|day| (id("room"), day, 1)));
        let horizons = raised(&Horizons::default(), 50_100, &all);
        assert_eq!(["room", "d7"].map(|name| horizons.day(&id(name))), [0, 98]);
    }

    #[test]
    fn an_even_fleet_loses_its_oldest_days_together_and_none_for_a_flood_of_tomorrow() {
        let days = |number: u32| (0..=TODAY).map(move |day| (id(&format!("d{number}")), day, 1));
        let mut all: Vec<_> = (0..200).flat_map(days).collect();
        all.push((id("flood"), TODAY + 1, 1_000_000));
        let expected = Horizons { common: 10, ..Horizons::default() };
        assert_eq!(raised(&Horizons::default(), 18_000, &all), expected);
    }
}
