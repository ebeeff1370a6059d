//! The progress of a transfer, on standard error: a bar in a terminal, otherwise a line every few seconds.

use std::cell::Cell;
use std::io::{IsTerminal as _, stderr};
use std::time::Duration;

use tokio::time::Instant;

const WIDTH: usize = 24;
const REDRAW_INTERVAL: Duration = Duration::from_millis(100);
const LINE_INTERVAL: Duration = Duration::from_secs(5);
/// Returns to the start of the line, and erases it.
const ERASE: &str = "\r\x1b[K";

/// Dropping it erases the bar.
#[derive(Debug)]
pub(crate) struct Bar {
    /// `None`: nothing is shown.
    label: Option<String>,
    is_terminal: bool,
    began: Instant,
    shown: Cell<Instant>,
    /// Bytes that were transferred in this run.
    moved: Cell<u64>,
}

impl Bar {
    pub(crate) fn new(label: String) -> Self {
        let mut bar = Self::hidden();
        (bar.label, bar.is_terminal) = (Some(label), stderr().is_terminal());
        bar
    }

    pub(crate) fn hidden() -> Self {
        let now = Instant::now();
        Self { label: None, is_terminal: false, began: now, shown: now.into(), moved: 0.into() }
    }

    pub(super) fn moved(&self) -> u64 {
        self.moved.get()
    }

    /// Counts `bytes` more as transferred. `done` includes them, and what an earlier run transferred.
    pub(super) fn advance(&self, bytes: u64, done: u64, total: u64) {
        self.moved.set(self.moved() + bytes);
        let interval = if self.is_terminal { REDRAW_INTERVAL } else { LINE_INTERVAL };
        let Some(label) = &self.label else { return };
        if self.shown.get().elapsed() < interval {
            return;
        }
        self.shown.set(Instant::now());
        let rate = self.moved() * 1000 / (self.began.elapsed().as_millis() as u64).max(1);
        let figures = format!("{} of {}, {}/s", size(done), size(total), size(rate));
        if self.is_terminal {
            let filled = "#".repeat((done * WIDTH as u64 / total.max(1)) as usize);
            eprint!("{ERASE}{label} [{filled:WIDTH$}] {figures}");
        } else {
            eprintln!("drover: {label}: {figures}");
        }
    }

    /// In a terminal, shows `text` in place of the bar.
    pub(super) fn wait(&self, text: &str) {
        if let Some(label) = self.label.as_ref().filter(|_| self.is_terminal) {
            eprint!("{ERASE}{label}: {text}");
        }
    }

    /// Prints a line above the bar.
    pub(super) fn note(&self, text: &str) {
        if self.label.is_some() {
            eprintln!("{}drover: {text}", if self.is_terminal { ERASE } else { "" });
        }
    }
}

impl Drop for Bar {
    fn drop(&mut self) {
        if self.is_terminal {
            eprint!("{ERASE}");
        }
    }
}

/// `512 B`, `1.5 MiB`.
pub(crate) fn size(bytes: u64) -> String {
    let units = [("GiB", 1 << 30), ("MiB", 1 << 20), ("KiB", 1 << 10)];
    match units.into_iter().find(|(_, unit)| bytes >= *unit) {
        Some((name, unit)) => format!("{}.{} {name}", bytes / unit, bytes % unit * 10 / unit),
        None => format!("{bytes} B"),
    }
}
