//! Estimates how many days of history fit into the size limit, at the present rate.

use std::collections::BTreeMap;

use drover_core::ids::ShardId;

use crate::features::members::status::ClusterStatus;

const DAY_MS: f64 = 86_400_000.0;
/// Time to order a disk.
const NOTICE_DAYS: f64 = 14.0;
/// The rate of a history that is smaller than this part of its room may be a single burst.
const FILLED_MIN: f64 = 0.01;

/// Bytes that fill a limit together.
#[derive(Debug, Clone, Copy, Default)]
struct Room {
    size: f64,
    stored: f64,
    per_day: f64,
}

impl Room {
    fn days(self) -> f64 {
        self.size / self.per_day
    }

    fn is_short(self, age_days: f64) -> bool {
        self.days() < age_days
            && self.size - self.stored <= NOTICE_DAYS * self.per_day
            && self.stored >= FILLED_MIN * self.size
    }
}

#[expect(clippy::cast_precision_loss, reason = "the numbers of days are estimates")]
impl ClusterStatus {
    /// The shortest limit by age of all shards.
    pub fn days_max(&self) -> Option<f64> {
        let ages = self.shards.iter().filter_map(|row| row.occupancy?.age_ms_max);
        ages.min().map(|ms| ms as f64 / DAY_MS)
    }

    /// The days that fit into the room which fills first. `None`: nothing grows.
    pub fn days_that_fit(&self) -> Option<f64> {
        self.growing_rooms().into_iter().map(Room::days).min_by(f64::total_cmp)
    }

    /// Whether the size limit will delete within two weeks what the age would keep.
    pub(crate) fn will_be_short(&self) -> bool {
        let age_days = self.days_max().unwrap_or(f64::INFINITY);
        self.growing_rooms().into_iter().any(|room| room.is_short(age_days))
    }

    /// The shards of a group fill their room together. They may also keep what would fit if their leader's disk held all shards.
    fn growing_rooms(&self) -> Vec<Room> {
        let mut pools = BTreeMap::<Option<ShardId>, (Room, f64)>::new();
        let mut all = Room::default();
        for (row, it) in self.shards.iter().filter_map(|row| Some((row, row.occupancy?))) {
            let Some(bytes_max) = it.bytes_max else { continue };
            let pool = if it.pooled_bytes_max.is_some() { row.group } else { row.shard };
            let (room, disk) = pools.entry(pool).or_default();
            if let Some(leader) = row.leader.filter(|_| it.pooled_bytes_max.is_some()) {
                *disk = bytes_max as f64 * self.meta.shards_at(leader) as f64;
            }
            for sum in [room, &mut all] {
                sum.size += bytes_max as f64;
                sum.stored += it.stored_bytes as f64;
                sum.per_day += it.bytes_per_day.unwrap_or(0) as f64;
            }
        }
        let longer = |(own, size): (Room, f64)| {
            let disk = Room { size, ..all };
            if disk.days() > own.days() { disk } else { own }
        };
        pools.into_values().filter(|(room, _)| room.per_day > 0.0).map(longer).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_room_is_short_two_weeks_before_it_is_full_unless_the_age_deletes_first() {
        for (stored, per_day, is_short) in [
            (859.0, 10.0, false),
            (860.0, 10.0, true),
            (1_000.0, 10.0, true),
            (990.0, 2.0, false),
            (9.0, 500.0, false),
            (10.0, 500.0, true),
        ] {
            let room = Room { size: 1_000.0, stored, per_day };
            assert_eq!(room.is_short(400.0), is_short, "{room:?}");
        }
    }
}
