//! The arguments of `chaos`, with one file for each subcommand.

#[cfg(feature = "sim")]
mod bench;
mod kill;
mod load;
#[cfg(feature = "sim")]
mod overload;
#[cfg(feature = "sim")]
mod run;
#[cfg(feature = "sim")]
mod sim;

use std::io::Write as _;

use clap::{Parser, Subcommand};
use serde::Serialize;

/// Breaks and measures Drover clusters (and brokers like them).
#[derive(Parser)]
#[command(version)]
pub(crate) struct Command {
    #[command(subcommand)]
    job: Job,
}

#[derive(Subcommand)]
enum Job {
    /// Drive a broker that is already running.
    Load(load::Load),
    /// Run the benchmarks beside mosquitto, NATS, etcd and PostgreSQL, and write their tables.
    #[cfg(feature = "sim")]
    Bench(bench::Bench),
    /// Offer a cluster with CPU quotas a multiple of its capacity, and measure what it still acknowledges.
    #[cfg(feature = "sim")]
    Overload(overload::Overload),
    /// Kill nodes of a cluster while devices send, and check what was kept.
    Kill(kill::Kill),
    /// Put a cluster under faults drawn from a seed: networks, disks, power, clocks; and check what was kept.
    #[cfg(feature = "sim")]
    Run(run::Run),
    /// Run seeds of the simulation.
    #[cfg(feature = "sim")]
    Sim(sim::Sim),
    /// Simulate a cluster that grows from one node to many, and check that its load becomes even.
    #[cfg(feature = "sim")]
    Grow(sim::Grow),
}

impl Command {
    pub(crate) async fn run(self) -> anyhow::Result<()> {
        match self.job {
            Job::Load(load) => load.run().await,
            #[cfg(feature = "sim")]
            Job::Bench(bench) => bench.run().await,
            #[cfg(feature = "sim")]
            Job::Overload(overload) => overload.run().await,
            Job::Kill(kill) => kill.run().await,
            #[cfg(feature = "sim")]
            Job::Run(run) => run.run().await,
            #[cfg(feature = "sim")]
            Job::Sim(sim) => sim.run().await,
            #[cfg(feature = "sim")]
            Job::Grow(grow) => grow.run(),
        }
    }
}

/// Prints the result on standard output, as text or as JSON.
fn print(line: &impl std::fmt::Display, value: &impl Serialize, json: bool) -> anyhow::Result<()> {
    let mut out = std::io::stdout().lock();
    if json {
        serde_json::to_writer(&mut out, value)?;
        writeln!(out)?;
    } else {
        writeln!(out, "{line}")?;
    }
    Ok(())
}
