//! Measures every claim about speed and memory in one run on one machine, beside mosquitto, NATS and etcd.
//!
//! Absolute figures depend on the machine; the ratios are the claim. If a row cannot be measured, the table says why and the run
//! continues: nothing here fails a build. [`figures`] collects medians, [`noise`] measures the machine itself, [`table`] prints the
//! ratios, and the other files measure.

mod analysis;
mod beside;
mod commands;
mod console;
mod definitions;
pub mod figures;
mod https;
mod hub;
mod jobs;
mod members;
mod noise;
mod queries;
mod registrations;
mod rules;
mod scale;
mod sealing;
pub mod table;

use std::time::Duration;

use clap::ValueEnum;
use serde::Serialize;

use figures::{Figures, System};

/// The rows of the table, in this order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum Row {
    /// Telemetry, 100 connections, window 16.
    Telemetry,
    /// Telemetry, 100 connections, one message in flight each.
    Turns,
    /// Telemetry, one connection, one message in flight.
    Single,
    /// Latency at 1,000 messages a second, open loop.
    Latency,
    /// Patches of reported properties, 100 connections.
    Reported,
    /// Memory of connected devices that send nothing.
    Idle,
    /// Memory of registered devices that are not connected.
    Offline,
    /// CPU of a cluster that does nothing.
    IdleCpu,
    /// From SIGKILL of a leader to the next acknowledgement.
    Failover,
    /// Restart of a node with much stored data.
    Restart,
    /// CPU per message with more devices and with more stored messages; disk per message.
    Growth,
    /// Commands at 200 a second: time until the device has one, and until a back end knows that it was completed.
    Commands,
    /// Direct methods, 64 callers, 100 devices.
    Methods,
    /// One call that sends a command to 10,000 connected devices.
    FanOut,
    /// 1,000 commands in the mailbox of each offline device: time, disk, memory.
    Mailboxes,
    /// Telemetry with 1, 3 and 5 nodes, and the CPU per message on each of them.
    Nodes,
    /// 10,000 devices connect to one node by TLS, and the node is killed: time and memory until all have reconnected.
    Herd,
    /// 20,000 connections publish as fast as they can: throughput, and connections lost.
    Overload,
    /// From three nodes to five under load: replicas copied, time, throughput meanwhile.
    Grow,
    /// From five nodes to three, likewise.
    Shrink,
    /// 10,000 definitions: a change of one, and the start of a node.
    Definitions,
    /// Fleet queries over 100,000 devices, and what their index costs.
    Queries,
    /// A job that patches 100,000 twins, and telemetry meanwhile.
    Jobs,
    /// Telemetry while older messages become segments, and the size of those.
    Sealing,
    /// Questions about a week of readings, and what they cost the devices.
    Analysis,
    /// A week of one device among 100 million messages.
    History,
    /// Rules: what they cost, and how soon they act.
    Rules,
    /// The console in Chromium: its first load, 20 live charts, 50 consoles at rest.
    Console,
    /// 10,000 devices register by keys over MQTT with TLS and then connect, beside connects alone.
    Registrations,
    /// Planned moves of leaders: latency of the messages that wait for one.
    Handover,
    /// Telemetry by single HTTPS requests over 100 kept connections, and MQTT with one message in flight.
    Https,
}

#[derive(Debug, Clone)]
pub struct Options {
    /// A few seconds a row, once: to see that it runs, not to quote.
    pub quick: bool,
    /// Empty means all rows.
    pub only: Vec<Row>,
    /// Leave the peers out.
    pub alone: bool,
}

impl Options {
    pub fn wants(&self, row: Row) -> bool {
        self.only.is_empty() || self.only.contains(&row)
    }

    fn wants_any(&self, rows: &[Row]) -> bool {
        rows.iter().any(|row| self.wants(*row))
    }

    fn duration(&self) -> Duration {
        Duration::from_secs(if self.quick { 2 } else { 8 })
    }

    fn repeats(&self) -> usize {
        if self.quick { 1 } else { 3 }
    }

    /// `full`, or a tenth of it.
    fn scaled(&self, full: usize) -> usize {
        if self.quick { full / 10 } else { full }
    }
}

/// One run of the benchmark.
pub struct Sitting {
    options: Options,
    pub figures: Figures,
}

impl Sitting {
    /// Measures the rows that `options` select, and the machine's noise before and after.
    pub async fn run(options: Options) -> Self {
        let mut sitting = Self { options, figures: Figures::default() };
        sitting.noise("before").await;
        if !sitting.options.alone {
            beside::all(&mut sitting).await;
        }
        hub::all(&mut sitting).await;
        https::all(&mut sitting).await;
        registrations::all(&mut sitting).await;
        commands::all(&mut sitting).await;
        queries::all(&mut sitting).await;
        jobs::all(&mut sitting).await;
        sealing::all(&mut sitting).await;
        analysis::all(&mut sitting).await;
        rules::all(&mut sitting).await;
        console::all(&mut sitting).await;
        definitions::all(&mut sitting).await;
        scale::all(&mut sitting).await;
        members::all(&mut sitting).await;
        sitting.noise("after").await;
        sitting
    }

    async fn noise(&mut self, when: &str) {
        let measured = noise::measure(self.options.repeats()).await;
        match measured {
            Ok(lines) => self.figures.machine.extend(lines.map(|line| format!("{when}: {line}"))),
            Err(error) => self.figures.failed("machine", &error),
        }
    }

    /// Records a part that could not be measured.
    fn note(&mut self, part: &str, result: anyhow::Result<()>) {
        if let Err(error) = result {
            self.figures.failed(part, &error);
        }
    }

    fn add(&mut self, row: Row, system: System, metric: &'static str, values: Vec<f64>) {
        self.figures.add(row, system, metric, values);
    }
}
