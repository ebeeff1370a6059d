//! Measures speed, memory and disk use on one machine, beside mosquitto, NATS, etcd and PostgreSQL.
//!
//! Absolute figures depend on the machine; the ratios are the claim. If a row cannot be measured, the results say why and the run
//! continues: nothing here fails a build. [`figures`] collects medians, [`noise`] measures the machine itself, and [`results`] saves
//! both after each row. [`claims`] has the targets, [`section`] and [`pages`] publish them, and the other files measure.

mod amqp;
mod beside;
mod broker;
mod claims;
mod commands;
mod compare;
mod day;
pub mod figures;
mod herd;
mod history;
mod https;
mod hub;
mod incidents;
mod input;
mod modbus;
mod noise;
mod opcua;
pub mod overload;
mod pages;
mod recovery;
mod results;
mod rules;
mod scaling;
mod sealed_route;
mod section;
mod site;
mod sites;
mod soak;

use std::collections::BTreeSet;
use std::panic::AssertUnwindSafe;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{anyhow, ensure};
use clap::{Args, Command, FromArgMatches as _, ValueEnum, value_parser};
use futures::FutureExt as _;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, timeout};
use xxhash_rust::xxh3::xxh3_64;

use crate::nodes::program;
use crate::peers::{etcd, mosquitto, nats, postgres};
use figures::{Figures, System};
use results::{Results, Run};

/// The benchmarks, in the order in which they run. The page of results quotes their descriptions.
///
/// Together they should take at most 55 minutes. The soak takes over an hour, so it runs only if `--only` names it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum Row {
    /// An ordinary day: the cost of a message when 10,000 sensors send 1,000 a second to one node, and to mosquitto and PostgreSQL.
    Day,
    /// The same sensors on three nodes, with ten rules and a webhook.
    DayCluster,
    /// One message a second on one node, with a rule, a webhook, a contact and a persistent subscriber.
    Trickle,
    /// Telemetry of 100 devices with one message in flight each.
    Few,
    /// Telemetry of 2,000 devices with one message in flight each.
    Many,
    /// Telemetry of 100 devices with 16 messages in flight each.
    Pipelined,
    /// Telemetry of 2,000 devices with one message in flight each, for five minutes, while the nodes seal.
    Lasting,
    /// Latency and CPU per message at 1,000 messages a second, open loop.
    Latency,
    /// Patches of reported properties, 100 connections.
    Reported,
    /// Memory of connected devices that send nothing.
    Idle,
    /// From SIGKILL of a leader to the next acknowledgement.
    Failover,
    /// Commands at 200 a second: time until the device has one, and until a back end knows that it was completed.
    Commands,
    /// Direct methods, 64 callers, 100 devices.
    Methods,
    /// One call that sends a command to 10,000 connected devices.
    FanOut,
    /// 10,000 devices connect to one node by TLS, and the node is killed: time and memory until all have reconnected.
    Herd,
    /// Telemetry with ten rules on three, six and nine nodes with 0.15 cores each.
    Scaling,
    /// A new route reads a million messages: from one segment in each shard, and unsealed.
    SealedRoute,
    /// Bytes per sealed message: of 1,000 devices with three kinds of bodies, and of nine devices over four weeks.
    Storage,
    /// A week of one of 100 devices by hour in SQL, beside PostgreSQL.
    Week,
    /// The chart of a year, and that of a week.
    Year,
    /// Telemetry with 100 varied rules, including their time to catch up.
    Rules,
    /// 200 Modbus hosts with 50 values, polled every second: skipped polls, CPU beside MQTT, and the time until a setpoint is written.
    Modbus,
    /// 20 units of an OPC UA server with 250 values, polled every second and encrypted: skipped polls, CPU beside thingsboard-gateway, and the time until a setpoint is written.
    Opcua,
    /// Telemetry by single HTTPS requests over 100 kept connections, and MQTT with one message in flight.
    Https,
    /// Telemetry over AMQP and over MQTT, both by TLS: 100 connections, window 16.
    Amqp,
    /// Consumers read 500,000 stored messages at the Event Hubs endpoint, and by gRPC.
    CatchUp,
    /// From a device's acknowledgement to a waiting Event Hubs consumer, at 1,000 messages a second.
    Consumer,
    /// 100 devices publish on their own topics, with and without a persistent subscriber, beside Azure's dialect and NATS.
    Owned,
    /// Hubs as the sites of a centre, beside a NATS leaf node: a backlog, bytes on the line, 50 sites that return at once, and memory.
    Sites,
    /// 24,000 real devices on nodes with CPU quotas: time until normal after a node is killed.
    Recovery,
    /// A million registered devices, and real ones that use half the machine for an hour: whether all levels off, and survives a kill.
    Soak,
}

impl Row {
    fn name(self) -> String {
        self.to_possible_value().map(|value| value.get_name().to_owned()).unwrap_or_default()
    }

    fn description(self) -> String {
        let help = self.to_possible_value().and_then(|it| it.get_help().map(ToString::to_string));
        help.unwrap_or_default() + "."
    }
}

#[derive(Debug, Clone, Args)]
#[expect(clippy::struct_excessive_bools, reason = "flags of the command line")]
pub struct Options {
    /// Smoke test: use small sizes by default, and accept a development build.
    #[arg(long)]
    quick: bool,
    /// Measure only these rows, and replace their saved results.
    #[arg(long, value_enum, value_delimiter = ',')]
    only: Vec<Row>,
    /// Start no row after this time, such as `20m`. The next call continues.
    #[arg(long, value_name = "TIME", value_parser = humantime::parse_duration)]
    stop_after: Option<Duration>,
    /// A row that takes longer fails, so that the others still run. `recovery` and `soak` have no limit.
    #[arg(long, value_name = "TIME", default_value = "20m", value_parser = humantime::parse_duration)]
    row_limit: Duration,
    /// Write the results into the manual and the README even if rows are missing.
    #[arg(long, conflicts_with = "quick")]
    publish: bool,
    /// Leave mosquitto, NATS, etcd and PostgreSQL out.
    #[arg(long)]
    alone: bool,
    /// Length of a run. Some rows use a multiple of it.
    #[arg(long, default_value_t = 8, default_value_if("quick", "true", "2"))]
    #[arg(value_parser = value_parser!(u16).range(1..))]
    seconds: u16,
    /// Runs per figure. Loads that take minutes run once.
    #[arg(long, default_value_t = 3, default_value_if("quick", "true", "1"))]
    #[arg(value_parser = value_parser!(u16).range(1..))]
    repeats: u16,
    /// Size of the large fleets, as a percentage of the size that a row names.
    #[arg(long, default_value_t = 100, default_value_if("quick", "true", "10"))]
    #[arg(value_parser = value_parser!(u16).range(1..=100))]
    percent: u16,
    /// Hours of stored messages in the row `week`.
    #[arg(long, default_value_t = 168, default_value_if("quick", "true", "3"))]
    #[arg(value_parser = value_parser!(u16).range(1..=168))]
    hours: u16,
    /// Length of the row `soak`.
    #[arg(long, default_value_t = 60, default_value_if("quick", "true", "2"))]
    #[arg(value_parser = value_parser!(u16).range(1..=1200))]
    minutes: u16,
    /// Connected devices, whatever `--percent` says. By default `recovery` has 24,000, and `soak` as many as use half the machine.
    #[arg(long, value_parser = value_parser!(u32).range(100..=1_000_000))]
    connected: Option<u32>,
    /// Cores of a node "at 50 %" in the row `recovery`. By default twice what the calm leader of one group uses.
    #[arg(long, value_name = "CORES")]
    quota: Option<f64>,
    /// The disturbances in the row `recovery`.
    #[arg(long, value_enum, value_delimiter = ',', default_value = "killed-50")]
    cases: Vec<recovery::Case>,
    /// In the row `soak`, apply all 100 rules to each connected device, instead of the ten of its site.
    #[arg(long)]
    all_rules: bool,
    /// Folder for the samples, the plot and the logs of the row `soak`, and for the logs of the last run of `recovery`.
    #[arg(long, default_value = "target/soak")]
    samples: PathBuf,
}

impl Options {
    fn wants(&self, row: Row) -> bool {
        self.only.contains(&row)
    }

    fn duration(&self) -> Duration {
        Duration::from_secs(self.seconds.into())
    }

    /// Four seconds by default, for the turns of a feature and its reference.
    fn short_duration(&self) -> Duration {
        self.duration() / 2
    }

    /// Five minutes by default.
    fn long_duration(&self) -> Duration {
        self.duration() * 75 / 2
    }

    fn repeats(&self) -> usize {
        self.repeats.into()
    }

    fn connected(&self) -> Option<usize> {
        self.connected.map(|count| count as usize)
    }

    fn scaled(&self, full: usize) -> usize {
        (full * usize::from(self.percent)).div_ceil(100)
    }
    /// [`Self::line`], unless it has only the defaults.
    fn changed(&self) -> Option<String> {
        let matches = Self::augment_args(Command::new("bench")).get_matches_from(["bench"]);
        let defaults = Self::from_arg_matches(&matches).ok().map(|defaults| defaults.line());
        Some(self.line()).filter(|line| defaults.as_ref() != Some(line))
    }

    /// The options that change a figure.
    fn line(&self) -> String {
        let Self { seconds, repeats, percent, hours, minutes, .. } = self;
        let flags = [(self.alone, " --alone"), (self.all_rules, " --all-rules")];
        let flags = flags.map(|(is_set, flag)| if is_set { flag } else { "" }).concat();
        let connected =
            self.connected.map(|count| format!(" --connected {count}")).unwrap_or_default();
        let quota = self.quota.map(|cores| format!(" --quota {cores}")).unwrap_or_default();
        format!(
            "--seconds {seconds} --repeats {repeats} --percent {percent} --hours {hours} --minutes {minutes}{connected}{quota}{flags}"
        )
    }
}

/// Measures the rows that `options` select, saves each, and writes the pages. Returns all results of this program as Markdown.
pub async fn measure(options: Options) -> anyhow::Result<String> {
    let (folder, program) = identify(&options).await?;
    let (mut results, begun) = (Results::open(&folder, program)?, Instant::now());
    let mut due = if options.quick { Row::value_variants().to_vec() } else { results.due() };
    if !options.only.is_empty() {
        due.clone_from(&options.only);
    }
    eprintln!("bench: {} rows are due; the results are in {}", due.len(), folder.display());
    for row in due {
        if options.stop_after.is_some_and(|limit| begun.elapsed() >= limit) {
            break;
        }
        let run = Sitting::run(row, options.clone()).await;
        eprintln!("bench: {} took {}", row.name(), took(run.seconds));
        for failure in &run.figures.failures {
            eprintln!("bench: failed: {failure}");
        }
        results.save(&folder, run)?;
        pages::write(&results, &folder)?;
    }
    // The release program contains the manual. After a change of a page, `make bench` would build another program and start anew.
    let missing = results.due().len();
    if !options.quick && (missing == 0 || options.publish) {
        pages::publish(&results, Path::new("."))?;
    }
    let took = took(begun.elapsed().as_secs());
    eprintln!("bench: this sitting took {took}, and {missing} rows are still due");
    Ok(pages::sections(&results))
}

fn took(seconds: u64) -> humantime::FormattedDuration {
    humantime::format_duration(Duration::from_secs(seconds))
}

/// The folder for the results of the program, and its version.
///
/// Many builds have the same version, so the hash of the program names the folder.
async fn identify(options: &Options) -> anyhow::Result<(PathBuf, String)> {
    let version = program::version().await?;
    ensure!(
        options.quick || !version.contains("development"),
        "cannot benchmark {version}: run `make bench` for a release build, or add --quick for a smoke test"
    );
    let hash = xxh3_64(&std::fs::read(program::find()?)?);
    let (ending, warning) = if options.quick {
        ("-quick", " (**SMOKE TEST: do not quote these figures**)")
    } else {
        ("", "")
    };
    Ok((format!("target/bench/{hash:016x}{ending}").into(), format!("{version}{warning}")))
}

/// The names and versions of the other systems that have figures.
async fn peers(figures: &Figures) -> anyhow::Result<Vec<String>> {
    let systems: BTreeSet<System> = figures.measured.iter().map(|figure| figure.system).collect();
    let mut peers = Vec::new();
    for system in systems {
        match system {
            System::Drover3 | System::Drover1 => {}
            System::Reference => {
                peers.push(mosquitto::version().await?);
                peers.push(postgres::version().await?);
            }
            System::Mosquitto => peers.push(mosquitto::version().await?),
            System::NatsFsync | System::Nats | System::NatsLeaf => {
                peers.push(nats::version().await?);
            }
            System::Gateway => peers.push(opcua::gateway_version().await?),
            System::Etcd => peers.push(etcd::version().await?),
            System::Postgres => peers.push(postgres::version().await?),
        }
    }
    peers.dedup();
    Ok(peers)
}

/// Collects the figures of the one row in `options.only`.
struct Sitting {
    options: Options,
    figures: Figures,
}

impl Sitting {
    /// Measures the machine's noise, and then the row.
    async fn run(row: Row, options: Options) -> Run {
        let options = Options { only: vec![row], ..options };
        let (mut sitting, begun) = (Self { options, figures: Figures::default() }, Instant::now());
        match noise::measure(sitting.options.repeats()).await {
            Ok(lines) => sitting.figures.machine.extend(lines),
            Err(error) => sitting.figures.failed("machine", &error),
        }
        let is_limited = !matches!(row, Row::Recovery | Row::Soak);
        let limit = if is_limited { sitting.options.row_limit } else { Duration::MAX };
        let ended = timeout(limit, AssertUnwindSafe(Box::pin(sitting.all())).catch_unwind()).await;
        let Self { options, mut figures } = sitting;
        match ended {
            Ok(Ok(())) => {}
            Ok(Err(_)) => figures.failed("the benchmark", &anyhow!("it has panicked")),
            Err(_) => figures.failed("the benchmark", &anyhow!("it has exceeded --row-limit")),
        }
        match peers(&figures).await {
            Ok(peers) => figures.peers = peers,
            Err(error) => figures.failed("the versions of the peers", &error),
        }
        Run { row, options: options.changed(), seconds: begun.elapsed().as_secs(), figures }
    }

    /// Each module skips the rows that are not wanted.
    async fn all(&mut self) {
        Box::pin(day::all(self)).await;
        compare::all(self).await;
        if !self.options.alone {
            beside::all(self).await;
        }
        hub::all(self).await;
        commands::all(self).await;
        herd::all(self).await;
        Box::pin(scaling::all(self)).await;
        Box::pin(sealed_route::all(self)).await;
        Box::pin(history::all(self)).await;
        rules::all(self).await;
        modbus::all(self).await;
        opcua::all(self).await;
        https::all(self).await;
        amqp::all(self).await;
        broker::all(self).await;
        Box::pin(sites::all(self)).await;
        recovery::all(self).await;
        Box::pin(soak::all(self)).await;
    }

    /// Records a part that could not be measured.
    fn note(&mut self, part: &str, result: anyhow::Result<()>) {
        if let Err(error) = result {
            self.figures.failed(part, &error);
        }
    }

    fn add(&mut self, row: Row, system: System, metric: &str, values: Vec<f64>) {
        self.figures.add(row, system, metric, values);
    }
}
