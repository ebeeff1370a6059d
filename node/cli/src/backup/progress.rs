//! The progress of a backup or a restore: groups or files done, bytes moved.

use parking_lot::Mutex;

use crate::{Failure, progress};

/// Counters that are updated while the work runs.
#[derive(Debug, Default)]
pub struct Progress(Mutex<Counts>);

#[derive(Debug, Default)]
struct Counts {
    bytes: u64,
    noun: &'static str,
    expected: usize,
    done: usize,
    awaited_lock: Option<String>,
}

impl Progress {
    /// Begins a stage.
    pub(super) fn expect(&self, expected: usize, noun: &'static str) {
        let mut counts = self.0.lock();
        *counts = Counts { bytes: counts.bytes, noun, expected, ..Counts::default() };
    }

    pub(super) fn wait_for(&self, lock: &str) {
        self.0.lock().awaited_lock = Some(lock.to_owned());
    }

    pub(super) fn moved(&self, bytes: u64) {
        self.0.lock().bytes += bytes;
    }

    pub(super) fn one_done(&self) {
        self.0.lock().done += 1;
    }

    pub(super) fn bytes(&self) -> u64 {
        self.0.lock().bytes
    }

    /// Does the work, and prints the progress meanwhile.
    pub(super) async fn show<T>(
        &self,
        work: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, Failure> {
        progress::show(|| self.text(), Box::pin(work)).await
    }

    fn text(&self) -> String {
        let Counts { bytes, noun, expected, done, awaited_lock } = &*self.0.lock();
        match awaited_lock {
            Some(lock) => {
                format!("waiting for {lock}, which ends two minutes after its owner at the latest")
            }
            None if noun.is_empty() => "starting".to_owned(),
            // Groups may split during a backup.
            None => format!("{done} of {} {noun}, {} MiB", expected.max(done), bytes >> 20),
        }
    }
}
