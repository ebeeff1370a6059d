//! Collects the samples of a file by device, because the hub stores a large batch at the cost of a small one.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Mutex, PoisonError};

use drover_core::ids::{DeviceId, LogTime};
use drover_core::readings::import::{CONFLICT, SAMPLE_BYTES_MAX};
use drover_proto::admin::{DeviceSamples, Sample};
use tokio::sync::mpsc;

use crate::output::printable;

/// A batch of this size becomes one message.
const BATCH_BYTES: usize = 240 * 1024;
/// What a message has for each sample besides its values.
const FRAME_BYTES: usize = 32;
/// All batches are sent when they have this size together. They take about three times as much memory.
const ALL_BYTES: usize = 48 * 1024 * 1024;
/// What each device adds to that.
const DEVICE_BYTES: usize = 128;
/// Further lines of the same time begin another sample.
const JOINED_BYTES_MAX: usize = 4 * 1024;
/// Further broken lines are only counted.
const REPORTS_MAX: u64 = 100;

/// The progress of an import.
#[derive(Debug, Default)]
pub(super) struct Counts {
    pub(super) lines: AtomicU64,
    pub(super) stored: AtomicU64,
    pub(super) duplicates: AtomicU64,
    pub(super) broken: AtomicU64,
    pub(super) has_conflicts: AtomicBool,
    reports: AtomicU64,
    refused_devices: Mutex<BTreeSet<String>>,
}

impl Counts {
    fn report(&self, line: u64, problem: &str) {
        self.broken.fetch_add(1, Relaxed);
        self.say(line, problem);
    }

    /// Reports the lines of samples that were refused in whole or in part.
    pub(super) fn refuse_samples(&self, batch: &Batch, refused: &[(u32, String)]) {
        let mut lines = BTreeMap::new();
        for (index, problem) in refused {
            self.has_conflicts.fetch_or(problem.ends_with(CONFLICT), Relaxed);
            for line in batch.lines_of(*index) {
                lines.entry(line).or_insert(problem);
            }
        }
        for (line, problem) in lines {
            self.report(line, problem);
        }
    }

    /// All lines of the batch are broken. Only the first line of each device is reported.
    pub(super) fn refuse_device(&self, batch: &Batch, problem: &str) {
        let lines = batch.lines.chunk_by(|one, next| one.1 == next.1).count();
        self.broken.fetch_add(lines as u64, Relaxed);
        let mut refused = self.refused_devices.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((_, line)) = batch.lines.first()
            && refused.len() as u64 <= REPORTS_MAX
            && refused.insert(batch.device.clone())
        {
            self.say(*line, problem);
        }
    }

    fn say(&self, line: u64, problem: &str) {
        match self.reports.fetch_add(1, Relaxed) {
            ..REPORTS_MAX => eprintln!("drover: line {line}: {}", printable(problem)),
            REPORTS_MAX => eprintln!("drover: further broken lines are only counted"),
            _ => {}
        }
    }
}

/// Samples of one device.
#[derive(Debug, Default)]
pub(super) struct Batch {
    pub(super) device: String,
    pub(super) bytes: usize,
    samples: Vec<Sample>,
    /// The number of each line, after the place of its sample.
    lines: Vec<(u32, u64)>,
}

impl Batch {
    pub(super) fn request(&self) -> DeviceSamples {
        let (device, module) = self.device.split_once('/').unwrap_or((&self.device, ""));
        let (device_id, module_id) = (device.to_owned(), module.to_owned());
        DeviceSamples { device_id, module_id, samples: self.samples.clone() }
    }

    fn lines_of(&self, sample: u32) -> impl Iterator<Item = u64> {
        let lines = &self.lines[self.lines.partition_point(|(place, _)| *place < sample)..];
        lines.iter().take_while(move |(place, _)| *place == sample).map(|(_, line)| *line)
    }
}

/// The readings of one line.
#[derive(Debug)]
pub(super) struct Row<'a, Time = LogTime> {
    pub(super) device: &'a str,
    pub(super) time: Time,
    /// A JSON object without spaces around it.
    pub(super) values: String,
    /// Whether it has one member, which may join the sample of the line before.
    pub(super) is_single: bool,
}

#[derive(Debug)]
pub(super) struct Batches {
    lanes: Vec<mpsc::Sender<Batch>>,
    counts: Arc<Counts>,
    open: BTreeMap<String, Batch>,
    bytes: usize,
    left_out: BTreeSet<String>,
}

impl Batches {
    pub(super) fn new(lanes: Vec<mpsc::Sender<Batch>>, counts: Arc<Counts>) -> Self {
        Self { lanes, counts, open: BTreeMap::new(), bytes: 0, left_out: BTreeSet::new() }
    }

    /// Names each column that is not imported, once.
    pub(super) fn leave_out(&mut self, titles: &[String]) {
        for title in titles {
            if self.left_out.insert(title.clone()) {
                eprintln!("drover: the column {title} describes the export, and is left out");
            }
        }
    }

    /// Counts a line, and reports it if it is broken.
    pub(super) fn end_line(&self, line: u64, outcome: Result<(), String>) {
        self.counts.lines.fetch_add(1, Relaxed);
        if let Err(problem) = outcome {
            self.counts.report(line, &problem);
        }
    }

    /// Reports a line that was counted before.
    pub(super) fn report(&self, line: u64, problem: &str) {
        self.counts.report(line, problem);
    }

    /// Waits while the lanes are busy.
    pub(super) fn add(&mut self, line: u64, row: Row<'_>) -> Result<(), String> {
        let Row { device, time, values, is_single } = row;
        if values.len() > SAMPLE_BYTES_MAX {
            return Err(format!("its values have more than {SAMPLE_BYTES_MAX} bytes"));
        }
        if values == "{}" {
            return Ok(());
        }
        let batch = if let Some(batch) = self.open.get_mut(device) {
            batch
        } else {
            DeviceId::from_key(device).map_err(|wrong| format!("its device is wrong: {wrong}"))?;
            self.bytes += DEVICE_BYTES;
            let batch = Batch { device: device.to_owned(), ..Batch::default() };
            self.open.entry(device.to_owned()).or_insert(batch)
        };
        let mut bytes = values.len();
        let joins =
            |last: &&mut Sample| is_single && last.time_ms == time.get() && fits(last, &values);
        if let Some(last) = batch.samples.last_mut().filter(joins) {
            last.values.pop();
            last.values.extend([",", &values[1..]]);
        } else {
            batch.samples.push(Sample { time_ms: time.get(), values });
            bytes += FRAME_BYTES;
        }
        batch.lines.push((batch.samples.len() as u32 - 1, line));
        (batch.bytes, self.bytes) = (batch.bytes + bytes, self.bytes + bytes);
        if batch.bytes >= BATCH_BYTES
            && let Some(full) = self.open.remove(device)
        {
            self.send(full);
        }
        if self.bytes >= ALL_BYTES {
            self.send_all();
        }
        Ok(())
    }

    /// Sends the rest, and closes the lanes.
    pub(super) fn finish(mut self) {
        self.send_all();
    }

    fn send_all(&mut self) {
        for batch in std::mem::take(&mut self.open).into_values() {
            self.send(batch);
        }
    }

    fn send(&mut self, batch: Batch) {
        self.bytes -= batch.bytes + DEVICE_BYTES;
        let lane = batch.device.bytes().map(usize::from).sum::<usize>() % self.lanes.len();
        // A lane is closed only when the command ends.
        self.lanes[lane].blocking_send(batch).ok();
    }
}

/// Whether the one member of `values` can be added to a sample. It cannot if the sample may have its key.
fn fits(sample: &Sample, values: &str) -> bool {
    let key = values[1..].split_inclusive("\":").next().unwrap_or_default();
    sample.values.len() + values.len() <= JOINED_BYTES_MAX && !sample.values.contains(key)
}
