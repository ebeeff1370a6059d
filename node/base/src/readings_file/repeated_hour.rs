//! Dates the local times of the hour that occurs twice when summer time ends.
//!
//! Only the order of a series tells the two passes apart, and any later line can show that it has no order.
//! So the lines of that hour wait for the end of the file. A line whose pass is still open then is reported, not guessed.

use std::cmp::Ordering;
use std::collections::BTreeMap;

use drover_core::ids::LogTime;

use super::batches::{Batches, Row};

/// The memory for lines that wait: about a million short ones.
const HELD_BYTES_MAX: usize = 128 * 1024 * 1024;
const REPEATED: &str = "its time occurs twice when summer time ends";
const UNSORTED: &str = "its series is not sorted: export the lines in the order of their recording, \
    or add the offset to the time, such as +02:00";
const OPEN: &str = "its series does not show which is meant: add the offset to the time, such as +02:00, \
    or export the whole night";
const FULL: &str =
    "too many such lines wait for the end of the file: split the file by device or reading";

/// The device, and the name of the reading if each line has only one.
pub type Series<'a> = (&'a str, &'a str);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum When {
    Known(LogTime),
    Repeated(LinePosition),
}

/// The instants that a local time can mean. Outside a repeated hour they are equal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Meanings {
    pub first: LogTime,
    pub second: LogTime,
}

impl Meanings {
    fn shift_ms(self) -> u64 {
        self.second.since_ms(self.first)
    }
}

/// A line in a repeated hour. The numbers count from 0.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LinePosition {
    series: usize,
    run: usize,
    line: u64,
    meanings: Meanings,
}

/// The lines of one series in one repeated hour.
#[derive(Debug, Default)]
struct Run {
    lines: u64,
    rises: Steps,
    falls: Steps,
    /// How many of the two lines around the run are exactly one shift of the clock away.
    hourly_neighbors: u8,
}

/// The steps of the local time in one direction.
#[derive(Debug, Default, Clone, Copy)]
struct Steps {
    count: u64,
    /// The line of the run to which the last one led.
    line: u64,
}

/// What the local times of one series have shown.
#[derive(Debug, Default)]
struct Order {
    last: Option<Meanings>,
    /// These three leave out the steps within a repeated hour.
    has_risen: bool,
    has_fallen: bool,
    has_equal_times: bool,
    runs: Vec<Run>,
}

impl Order {
    fn is_unsorted(&self) -> bool {
        self.has_risen && self.has_fallen
    }

    fn add(&mut self, next: Meanings) {
        let mut hourly_neighbors = 0;
        if let Some(last) = self.last.replace(next) {
            let (step, shift_ms) =
                (next.first.cmp(&last.first), last.shift_ms().max(next.shift_ms()));
            let mut run = self.runs.last_mut().filter(|_| last.shift_ms() > 0);
            if let Some(run) = &mut run
                && next.shift_ms() > 0
                && next.first.get().abs_diff(last.first.get()) < shift_ms
            {
                match step {
                    Ordering::Greater => {
                        run.rises = Steps { count: run.rises.count + 1, line: run.lines }
                    }
                    Ordering::Less => {
                        run.falls = Steps { count: run.falls.count + 1, line: run.lines }
                    }
                    Ordering::Equal => {}
                }
                run.lines += 1;
                return;
            }
            self.has_risen |= step.is_gt();
            self.has_fallen |= step.is_lt();
            self.has_equal_times |= step.is_eq();
            let (earlier, later) = if step.is_gt() { (last, next) } else { (next, last) };
            hourly_neighbors = u8::from(earlier.second.get() + shift_ms == later.first.get());
            if let Some(run) = run {
                run.hourly_neighbors = run.hourly_neighbors.saturating_add(hourly_neighbors);
            }
        }
        // A sorted series has at most one run a year, which bounds the memory.
        if next.shift_ms() > 0 && !self.is_unsorted() {
            self.runs.push(Run { lines: 1, hourly_neighbors, ..Run::default() });
        }
    }

    /// A sorted series steps against its direction at most once in a run: where the clock was set back.
    fn date(&self, place: LinePosition) -> Result<LogTime, &'static str> {
        let run = self.runs.get(place.run).filter(|_| !self.is_unsorted()).ok_or(UNSORTED)?;
        let may_ascend = !self.has_fallen && run.falls.count <= 1;
        let may_descend = !self.has_risen && run.rises.count <= 1;
        let jumps = match (may_ascend, may_descend) {
            (true, false) => run.falls,
            (false, true) => run.rises,
            (true, true) => return Err(OPEN),
            (false, false) => return Err(UNSORTED),
        };
        // Hourly data has no such step, but the same time twice.
        let is_hourly = run.lines == 2
            && run.rises.count + run.falls.count == 0
            && run.hourly_neighbors == 2
            && !self.has_equal_times;
        let jump = match jumps.count {
            1 => jumps.line,
            _ if is_hourly => 1,
            _ => return Err(OPEN),
        };
        let is_first = (place.line < jump) == may_ascend;
        Ok(if is_first { place.meanings.first } else { place.meanings.second })
    }
}

#[derive(Debug)]
struct Held {
    line: u64,
    place: LinePosition,
    device: String,
    values: String,
    is_single: bool,
}

#[derive(Debug, Default)]
pub struct RepeatedHours {
    /// The place of each series in `orders`.
    series: BTreeMap<(String, String), usize>,
    orders: Vec<Order>,
    held: Vec<Held>,
    held_bytes: usize,
}

impl RepeatedHours {
    /// Takes each local time of the file, in the order of the lines.
    pub fn observe(&mut self, (device, name): Series<'_>, meanings: Meanings) -> When {
        let series =
            *self.series.entry((device.to_owned(), name.to_owned())).or_insert_with(|| {
                self.orders.push(Order::default());
                self.orders.len() - 1
            });
        let order = &mut self.orders[series];
        order.add(meanings);
        if meanings.shift_ms() == 0 {
            return When::Known(meanings.first);
        }
        let run = order.runs.len().saturating_sub(1);
        let line = order.runs.last().map_or(0, |run| run.lines - 1);
        When::Repeated(LinePosition { series, run, line, meanings })
    }

    /// Passes a row on, or holds it until [`Self::finish`].
    pub fn add(
        &mut self,
        line: u64,
        row: Row<'_, When>,
        batches: &mut Batches,
    ) -> Result<(), String> {
        let Row { device, time, values, is_single } = row;
        batches.spend(size_of::<Held>() + device.len() + values.capacity())?;
        let place = match time {
            When::Known(time) => return batches.add(line, Row { device, time, values, is_single }),
            When::Repeated(_) if values == "{}" => return Ok(()),
            When::Repeated(place) => place,
        };
        let bytes = self.held_bytes + size_of::<Held>() + device.len() + values.capacity();
        if bytes > HELD_BYTES_MAX {
            return Err(format!("{REPEATED}, and {FULL}"));
        }
        self.held_bytes = bytes;
        self.held.push(Held { line, place, device: device.to_owned(), values, is_single });
        Ok(())
    }

    /// Passes on or reports each held row, at the end of the file.
    pub fn finish(self, batches: &mut Batches) {
        let mut reported = None;
        for Held { line, place, device, values, is_single } in self.held {
            let outcome = match self.orders[place.series].date(place) {
                Ok(time) => batches.add(line, Row { device: &device, time, values, is_single }),
                Err(problem) => Err(format!("{REPEATED}, and {problem}")),
            };
            // A line can have several rows.
            if let Err(problem) = outcome
                && reported.replace(line) != Some(line)
            {
                batches.report(line, &problem);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::Ordering::Relaxed;

    use jiff::Timestamp;
    use jiff::tz::TimeZone;

    use super::super::batches::Counts;
    use super::super::options::Options;
    use super::super::text_file;
    use super::*;

    /// 2026-10-24 22:00 UTC, midnight in Berlin. The minutes from 120 to 239 are the two passes.
    const MIDNIGHT_MS: i64 = 1_792_879_200_000;

    /// Imports two tags of two devices, interleaved, with a line for each of these minutes after midnight.
    /// Checks that each line is stored at its true instant or reported. Returns how many of each series are reported.
    fn reported(minutes: &[i64], is_json: bool) -> usize {
        let zone = TimeZone::get("Europe/Berlin").expect("a zone");
        let (mut lines, mut instants) = (Vec::new(), Vec::new());
        lines.extend((!is_json).then(|| "device,name,time,value".to_owned()));
        for &minute in minutes {
            let ms = MIDNIGHT_MS + minute * 60_000;
            let time = zone.to_datetime(Timestamp::from_millisecond(ms).expect("a time"));
            for (device, name) in [("a", "t"), ("b", "t"), ("a", "h"), ("b", "h")] {
                let id = instants.len();
                lines.push(if is_json {
                    format!(r#"{{"device":"{device}{name}","time":"{time}","{name}":{id}}}"#)
                } else {
                    format!("{device},{name},{time},{id}")
                });
                instants.push(ms.unsigned_abs());
            }
        }
        let ((sender, mut lane), counts) =
            (tokio::sync::mpsc::channel(8), Arc::<Counts>::default());
        let mut batches = Batches::new(vec![sender], Arc::clone(&counts));
        let options = Options { zone: Some(zone), ..Options::default() };
        text_file::read(lines.join("\n").as_bytes(), &options, &mut batches).expect("a table");
        batches.finish();
        let mut stored = 0;
        while let Ok(batch) = lane.try_recv() {
            for sample in batch.request().samples {
                let words = sample.values.split([':', ',', '}']);
                for id in words.filter_map(|word| word.parse::<usize>().ok()) {
                    assert_eq!(sample.time_ms, instants[id], "place {} of {minutes:?}", id / 4);
                    stored += 1;
                }
            }
        }
        let broken = counts.broken.load(Relaxed) as usize;
        assert_eq!(stored + broken, instants.len(), "{minutes:?}");
        broken / 4
    }

    #[test]
    fn each_line_of_any_part_of_the_night_is_stored_at_its_instant_or_reported() {
        // Each subset: all cuts, all gaps, and either pass alone.
        const NIGHT: [i64; 8] = [60, 120, 140, 160, 180, 200, 220, 240];
        for set in 1_u32..256 {
            let chosen = (0..NIGHT.len()).filter(|bit| set & (1_u32 << *bit) != 0);
            let mut minutes: Vec<_> = chosen.map(|bit| NIGHT[bit]).collect();
            for _ in 0..2 {
                minutes.reverse();
                reported(&minutes, set.is_multiple_of(3));
            }
        }
        // Hourly data, and hourly data with each line twice, cut at both ends.
        for night in [&[0, 60, 120, 180, 240, 300][..], &[60, 60, 120, 120, 180, 180, 240, 240][..]]
        {
            for end in 1..=night.len() {
                for start in 0..end {
                    let mut minutes = night[start..end].to_vec();
                    reported(&minutes, false);
                    minutes.reverse();
                    reported(&minutes, true);
                }
            }
        }
    }

    #[test]
    fn only_lines_that_their_series_does_not_decide_are_reported() {
        const YEAR: i64 = 371 * 24 * 60;
        let cases: [(&[i64], usize); 11] = [
            (&[90, 120, 150, 180, 210, 240], 0),
            (&[90, 150, 150, 180, 180, 240], 0),
            (&[90, 150, 180], 0),
            (&[150, 165, 180, 195], 0),
            (&[60, 120, 180, 240], 0),
            (&[150, 180, 240, YEAR + 150, YEAR + 180], 0),
            (&[150, 180], 2),
            (&[90, 120, 150, 240], 2),
            (&[60, 60, 120, 120, 240, 240], 2),
            // Sorted by the local time.
            (&[90, 120, 180, 150, 210, 240], 4),
            // Only the last line shows that the series has no order.
            (&[90, 150, 120, 240, 60], 2),
        ];
        for (minutes, expected) in cases {
            let reversed: Vec<_> = minutes.iter().rev().copied().collect();
            for is_json in [false, true] {
                assert_eq!(reported(minutes, is_json), expected, "{minutes:?}");
                assert_eq!(reported(&reversed, is_json), expected, "{reversed:?}");
            }
        }
    }
}
