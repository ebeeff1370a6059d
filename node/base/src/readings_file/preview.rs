//! The preview of an import: shows the series that a file has. It checks each batch as the hub does.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::atomic::Ordering::Relaxed;

use drover_core::document::Value;
use drover_core::ids::LogTime;
use drover_core::json::render_value;
use drover_core::readings::import::Samples;
use drover_core::readings::samples::{self, Envelope};
use drover_core::readings::{number, visit};
use jiff::Timestamp;
use serde::Serialize;

use super::batches::{Batch, Counts};

/// The readings of further series are only counted.
const SERIES_MAX: usize = 1_000;

/// Calls `look` with each reading of a batch that an empty hub would store, and reports the others.
pub fn rehearse(
    batch: &Batch,
    now: LogTime,
    counts: &Counts,
    mut look: impl FnMut(&str, LogTime, &Value),
) {
    let (mut checked, mut refused) = (Samples::default(), Vec::new());
    for (index, sample) in (0..).zip(batch.request().samples) {
        if let Err(problem) = checked.add(LogTime::new(sample.time_ms), sample.values, now) {
            refused.push((index, problem));
        }
    }
    refused.extend(checked.conflicts().map(|(index, problem)| (index as u32, problem)));
    counts.refuse_samples(batch, &refused);
    let (stored, duplicates) = checked.counts();
    counts.stored.fetch_add(stored, Relaxed);
    counts.duplicates.fetch_add(duplicates, Relaxed);
    let envelope = Envelope { received: now, is_import: true, ..Envelope::default() };
    for body in checked.bodies() {
        for sample in samples::of(body.as_bytes(), &envelope) {
            visit(&sample.values, &mut |name, value| {
                look(name, sample.time, value);
                ControlFlow::Continue(())
            });
        }
    }
}

/// The series of a file, by device and name.
#[derive(Debug, Default, Serialize)]
#[serde(transparent)]
pub struct Preview {
    pub devices: BTreeMap<String, BTreeMap<String, Series>>,
    #[serde(skip)]
    count: usize,
}

#[derive(Debug, Serialize)]
pub struct Series {
    pub numbers: u64,
    pub texts: u64,
    #[serde(serialize_with = "as_text")]
    pub first: Timestamp,
    #[serde(serialize_with = "as_text")]
    pub last: Timestamp,
    pub example: String,
}

fn as_text<S: serde::Serializer>(time: &Timestamp, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(time)
}

impl Preview {
    pub fn add(&mut self, batch: &Batch, now: LogTime, counts: &Counts) {
        let names = self.devices.entry(batch.device.clone()).or_default();
        rehearse(batch, now, counts, |name, time, value| {
            let time = Timestamp::from_millisecond(time.get().cast_signed()).unwrap_or_default();
            if self.count < SERIES_MAX && !names.contains_key(name) {
                self.count += 1;
                let example = render_value(value);
                let series = Series { numbers: 0, texts: 0, first: time, last: time, example };
                names.insert(name.to_owned(), series);
            }
            let Some(series) = names.get_mut(name) else { return };
            (series.first, series.last) = (series.first.min(time), series.last.max(time));
            if number(value).is_some() {
                series.numbers += 1;
            } else {
                series.texts += 1;
            }
        });
    }

    /// Whether the file may have further series.
    pub fn is_full(&self) -> bool {
        self.count == SERIES_MAX
    }
}
