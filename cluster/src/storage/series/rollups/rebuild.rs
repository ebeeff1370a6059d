//! Rebuilds the hours of rollups that a correction touches, because a minimum cannot be subtracted (decision 121).
//!
//! The new hours come from all messages up to the end of the job. They replace the earlier parts of these hours.

use std::collections::BTreeMap;
use std::ops::Range;

use drover_core::history_cutoff::HistoryCutoff;
use drover_core::ids::{DeviceId, LogTime, Offset};
use drover_core::message::StoredMessage;
use drover_core::query::Path;
use drover_core::readings::corrections::{Action, Correction};
use drover_core::readings::find;
use drover_core::readings::omissions::Omissions;
use drover_core::readings::rollup::{DAY_MS, Day, HOUR_MS, Hours};
use drover_core::readings::samples::Sample;
use drover_proto::record::Pair;

use super::{DayKey, Reader, Roller, day_of, generation_under, hidden, key, midnight};
use crate::storage::records::state::decoded;
use crate::storage::series::corrections;
use crate::storage::series::readings::{SOURCES, Subject};
use crate::storage::series::stream::between_truncations;
use crate::storage::{Error, Order};
use crate::wire::record;

/// What the messages have of each day and name.
type Found<'a> = BTreeMap<(DayKey, &'a str), (Hours, Omissions)>;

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
        let mut times = correction.selection.hours();
        times.start = times.start.max(midnight(self.boundaries.day(subject.device)));
        let mut found = self.read(subject, correction, &times)?;
        for day in
            (day_of(times.start)..=day_of(times.end.minus_ms(1))).filter(|_| !times.is_empty())
        {
            let whole = midnight(day)..midnight(day).plus_ms(DAY_MS);
            let number = |at: LogTime| (at.since_ms(whole.start) / HOUR_MS).min(24) as u8;
            for generation in [correction.generation, hidden(correction.generation)] {
                let place = (day, generation.get());
                let mut known = self.known(subject.device, place)?;
                for name in correction.selection.names() {
                    let (mut hours, mut omitted) = found.remove(&(place, name)).unwrap_or_default();
                    omitted.merge(earlier(&known, whole.start, (name, &hours), correction));
                    let mut last = None;
                    if !known.names().any(|it| it == name)
                        && (known.has_others || !known.admit(name))
                    {
                        if !self.has_notes {
                            continue;
                        }
                        hours = Hours::default();
                        let all = self.read(subject, correction, &whole)?.remove(&(place, name));
                        last = all.and_then(|(all, _)| all.last(whole.start));
                    }
                    let numbers = number(times.start)..number(times.end);
                    let mut part = Day::replacing(name, numbers, hours, self.offsets.end);
                    if self.has_notes {
                        part.omit(omitted);
                    }
                    if let Some((at, value)) = last {
                        part.others.get_or_insert_default().add(name, at, &value);
                    }
                    let (key, value) = (key(subject.device, place).into(), record::encode(&part));
                    self.done.push(Pair { key, value });
                }
            }
        }
        Ok(())
    }

    /// Reads the names of a correction from the messages.
    fn read<'c>(
        &self,
        subject: &Subject<'_>,
        correction: &'c Correction,
        times: &Range<LogTime>,
    ) -> Result<Found<'c>, Error> {
        let names = correction.selection.names();
        let paths: Vec<_> = names.filter_map(|it| Some((it, Path::parse(it).ok()?))).collect();
        let start = self.start_of(subject.device, correction.generation)?;
        let place = |stored: &StoredMessage, sample: &Sample| {
            let generation = generation_under(&start, stored, sample).get();
            times.contains(&sample.time).then_some((day_of(sample.time), generation))
        };
        between_truncations(self.storage, self.shard, |view| {
            let mut found = Found::new();
            for source in SOURCES {
                let mut runs = subject.runs(view, source, times.clone(), Offset::default())?;
                while let Some((_, opened)) = runs.next_opened()? {
                    let mut messages = opened.messages()?;
                    messages.retain(|stored| stored.offset < self.offsets.end);
                    subject.for_samples(&messages, |stored, sample| {
                        let Some(place) = place(stored, sample) else { return };
                        for (name, path) in &paths {
                            if let Some(value) = find(&sample.values, &path.segments) {
                                found.entry((place, *name)).or_default().0.add(sample.time, value);
                            }
                        }
                    });
                    subject.for_omitted(&messages, |stored, sample, name, cause| {
                        let own = paths.iter().map(|(it, _)| *it).find(|it| *it == name);
                        if let Some(key) = place(stored, sample).zip(own) {
                            found.entry(key).or_default().1.add_sample(sample, name, cause);
                        }
                    });
                }
            }
            Ok(found)
        })
    }

    /// All parts of a day so far.
    fn known(&self, device: &DeviceId, place: DayKey) -> Result<Day, Error> {
        let reader = Reader { storage: self.storage, shard: self.shard, device };
        let mut days = reader.days(&self.earlier, &mut (place.0..place.0 + 1), Order::Ascending)?;
        let (mut day, key) = (days.remove(&place).unwrap_or_default(), key(device, place));
        for part in self.done.iter().filter(|it| it.key == key) {
            day.absorb(decoded("a day of rollups", record::decode(part.value.clone()))?);
        }
        Ok(day)
    }
}

/// The omissions that only the rollups may know, because their messages can be gone. An undo has all its messages.
fn earlier(
    known: &Day,
    midnight: LogTime,
    (name, rebuilt): (&str, &Hours),
    correction: &Correction,
) -> Omissions {
    if matches!(correction.action, Action::Undo(_)) {
        return Omissions::default();
    }
    let (mut all, times) = (known.omitted.clone().unwrap_or_default(), &correction.selection.times);
    all.retain(|it, _, _| it == name);
    let kept = rebuilt.clone().buckets(midnight, times, |at| at);
    for hour in known.hours(name).unwrap_or_default().buckets(midnight, times, |at| at) {
        let is_emptied = kept.iter().all(|it| it.start != hour.start);
        if let Some((first, last)) = hour.times.filter(|(_, last)| is_emptied && *last < times.end)
        {
            all.add(name, first..last.plus_ms(1), &correction.cause());
        }
    }
    all
}
