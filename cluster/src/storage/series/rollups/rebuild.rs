//! Rebuilds the hours of rollups that a correction touches, because a minimum cannot be subtracted (decision 121).
//!
//! The new hours come from all messages up to the end of the job. They replace the earlier parts of these hours.

use std::collections::BTreeMap;

use drover_core::history_cutoff::HistoryCutoff;
use drover_core::ids::{DeviceId, LogTime, Offset};
use drover_core::query::Path;
use drover_core::readings::corrections::Correction;
use drover_core::readings::find;
use drover_core::readings::rollup::{Day, HOUR_MS, Hours};
use drover_proto::record::Pair;

use super::{DayKey, Reader, Roller, day_of, generation_under, hidden, key, midnight};
use crate::storage::records::state::decoded;
use crate::storage::series::corrections;
use crate::storage::series::readings::{SOURCES, Subject};
use crate::storage::series::stream::between_truncations;
use crate::storage::{Error, Order};
use crate::wire::record;

impl Roller<'_> {
    /// Rebuilds the hours that the corrections among the new items touch.
    pub(super) fn correct(&mut self) -> Result<(), Error> {
        if self.offsets.is_empty() {
            return Ok(());
        }
        let (storage, shard, offsets) = (self.storage, self.shard, self.offsets.clone());
        for (device, mut corrections) in corrections::of_shard(storage, shard)? {
            corrections.0.retain(|it| it.offset < offsets.end);
            for correction in corrections.0.iter().filter(|it| offsets.start <= it.offset) {
                let (generation, start) = (Some(correction.generation), HistoryCutoff::default());
                let corrections = corrections.clone();
                let subject =
                    Subject { storage, shard, device: &device, generation, start, corrections };
                match self.rebuild(&subject, correction) {
                    // Sealing must continue.
                    Err(Error::Missing(file)) if storage.files().is_lost(&file.name) => {}
                    outcome => outcome?,
                }
            }
        }
        Ok(())
    }

    fn rebuild(&mut self, subject: &Subject<'_>, correction: &Correction) -> Result<(), Error> {
        let (name, end) = (&correction.selection.name, self.offsets.end);
        let Ok(path) = Path::parse(name) else { return Ok(()) };
        let mut times = correction.selection.hours();
        times.start = times.start.max(midnight(self.boundaries.day(subject.device)));
        let start = self.start_of(subject.device, correction.generation)?;
        let mut found = between_truncations(self.storage, self.shard, |view| {
            let mut found = BTreeMap::<DayKey, Hours>::new();
            for source in SOURCES {
                let mut runs = subject.runs(view, source, times.clone(), Offset::default())?;
                while let Some((_, opened)) = runs.next_opened()? {
                    let mut messages = opened.messages()?;
                    messages.retain(|stored| stored.offset < end);
                    subject.for_samples(&messages, |stored, sample| {
                        let value = find(&sample.values, &path.segments);
                        let Some(value) = value.filter(|_| times.contains(&sample.time)) else {
                            return;
                        };
                        let place =
                            (day_of(sample.time), generation_under(&start, stored, sample).get());
                        found.entry(place).or_default().add(sample.time, value);
                    });
                }
            }
            Ok(found)
        })?;
        for day in
            (day_of(times.start)..=day_of(times.end.minus_ms(1))).filter(|_| !times.is_empty())
        {
            let number = |at: LogTime| (at.since_ms(midnight(day)) / HOUR_MS).min(24) as u8;
            for generation in [correction.generation, hidden(correction.generation)] {
                let place = (day, generation.get());
                if !self.has_room(subject.device, place, name)? {
                    continue;
                }
                let hours = found.remove(&place).unwrap_or_default();
                let part = Day::replacing(name, number(times.start)..number(times.end), hours, end);
                self.done.push(Pair {
                    key: key(subject.device, place).into(),
                    value: record::encode(&part),
                });
            }
        }
        Ok(())
    }

    /// Whether a day has rollups of a name, or room for them.
    fn has_room(&self, device: &DeviceId, place: DayKey, name: &str) -> Result<bool, Error> {
        let reader = Reader { storage: self.storage, shard: self.shard, device };
        let mut days = reader.days(&self.earlier, &mut (place.0..place.0 + 1), Order::Ascending)?;
        let (mut day, key) = (days.remove(&place).unwrap_or_default(), key(device, place));
        for part in self.done.iter().filter(|it| it.key == key) {
            day.absorb(decoded("a day of rollups", record::decode(part.value.clone()))?);
        }
        Ok(day.names().any(|it| it == name) || !day.has_others && day.admit(name))
    }
}
