//! Measures every claim about speed and memory on one machine, beside mosquitto, NATS and etcd.
//!
//! Absolute figures depend on the machine; the ratios are the claim. If a row cannot be measured, the results say why and the run
//! continues: nothing here fails a build. [`figures`] collects medians, [`noise`] measures the machine itself, and [`results`] saves
//! both after each row. [`claims`] has the targets, [`pages`] and [`plots`] publish them, and the other files measure.

mod actors;
mod aged;
mod amqp;
mod analysis;
mod beside;
mod broker;
mod cgroup;
mod claims;
mod commands;
mod compare;
mod console;
mod control_room;
mod day;
mod definitions;
mod expansion;
pub mod figures;
mod firmware;
mod https;
mod hub;
mod incidents;
mod input;
mod jobs;
mod members;
mod modbus;
mod noise;
mod pages;
mod plants;
mod plots;
mod queries;
mod read_ahead;
mod recovery;
mod registrations;
mod results;
mod rules;
mod scale;
mod scaling;
mod sealing;
mod site;
mod soak;
mod surge;

use std::panic::AssertUnwindSafe;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{anyhow, ensure};
use clap::{Args, ValueEnum, value_parser};
use futures::FutureExt as _;
use serde::{Deserialize, Serialize};
use tokio::process::Command;
use tokio::time::{Instant, timeout};
use xxhash_rust::xxh3::xxh3_64;

use crate::nodes::program;
use figures::{Figures, System};
use results::{Results, Run};

/// Rows that share a cluster, and so are always measured together.
const TOGETHER: [&[Row]; 3] = [
    &[Row::Offline, Row::Restart, Row::Growth],
    &[Row::Grow, Row::Shrink],
    &[Row::Queries, Row::Overview],
];

/// These take about an hour each, so they run only if `--only` names them.
const ON_REQUEST: [Row; 3] = [Row::History, Row::Recovery, Row::Soak];

/// The benchmarks, in the order in which they run. The page of results quotes their descriptions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum Row {
    /// An ordinary day: the cost of a message when 10,000 sensors send 1,000 a second to one node, and to mosquitto and PostgreSQL.
    Day,
    /// The ordinary day with ten rules and a webhook.
    DayRules,
    /// With rules and webhook at 167 messages a second.
    DaySlow,
    /// With rules and webhook on three nodes, at 1,000 messages a second.
    DayCluster,
    /// One message a second with a rule, a route, a contact and a session, beside an append and fsync.
    Trickle,
    /// The p99 of an acknowledgement on three nodes without a commit delay, with ten rules and with none.
    RulesLatency,
    /// Telemetry, 2,000 connections, one message in flight each.
    Fleet,
    /// The load of `fleet` for five minutes, while the nodes seal.
    Lasting,
    /// Telemetry, 100 connections, window 16.
    Telemetry,
    /// Telemetry, 100 connections, one message in flight each.
    Turns,
    /// Telemetry, one connection, one message in flight.
    Single,
    /// Latency and CPU per message at 1,000 messages a second, open loop.
    Latency,
    /// Patches of reported properties, 100 connections.
    Reported,
    /// Memory of connected devices that send nothing.
    Idle,
    /// 10,000 connections with an actor each: memory, idle CPU, throughput and failover, beside `--baseline`.
    Actors,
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
    /// 1,000 commands in the mailbox of each of 1,000 offline devices: time, disk, memory.
    Mailboxes,
    /// 10,000 devices connect to one node by TLS, and the node is killed: time and memory until all have reconnected.
    Herd,
    /// 20,000 connections, or as many as the limit on open files allows, publish as fast as they can: throughput, and losses.
    Overload,
    /// Three times the load that three nodes can take, during which 10,000 devices reconnect at once.
    Surge,
    /// From three nodes to five under load: replicas copied, time, throughput meanwhile.
    Grow,
    /// From five nodes to three, likewise.
    Shrink,
    /// From one node to nine under load, with default settings: losses, and how evenly the nodes are loaded.
    Expansion,
    /// Telemetry on three, six and nine nodes with 0.15 cores each, with ten rules and with none.
    Scaling,
    /// From three such nodes to six under load: throughput with ten rules, before and after.
    ScaleOut,
    /// 10,000 definitions: a change of one, and the start of a node.
    Definitions,
    /// Fleet queries over 100,000 devices, and what their index costs.
    Queries,
    /// A job that patches 100,000 twins, and telemetry meanwhile.
    Jobs,
    /// Telemetry into six shards while older messages become segments.
    Sealing,
    /// A new route reads a million messages: from one segment in each shard, and unsealed.
    SealedRoute,
    /// Bytes per sealed message: of 1,000 devices with three kinds of bodies, and of nine devices over four weeks.
    Storage,
    /// Questions about a week of readings, and what they cost the devices.
    Analysis,
    /// A week of one device among 100 million messages.
    History,
    /// A week of one of 100 devices by hour in SQL, beside PostgreSQL.
    Week,
    /// The chart of a year, and that of a week.
    Year,
    /// Queries when 5 % of the devices deliver a day late, and when none does.
    Late,
    /// `drover import readings` for a week of 100 devices, beside PostgreSQL's COPY.
    Import,
    /// SQL over the fleet beside PostgreSQL: the last day of 8 million imported readings, and the last hour of live data.
    Recent,
    /// One node with 512 MB: 1,000 devices, ten rules, history, the console's calls and SQL.
    Small,
    /// Telemetry with 100 varied rules, including their time to catch up.
    Rules,
    /// Single rules: command latency, failover, tests on stored messages, memory.
    RuleEngine,
    /// CPU of 1,000 assets with ten members each, beside that of storing the members' messages.
    Assets,
    /// Rules across devices: time from a tank's acknowledgement to its pump's command.
    Targets,
    /// Telemetry with three formulas, and with none.
    Formulas,
    /// Log entries and CPU of an idle hub: without assets, with one, and after its deletion.
    NoAssets,
    /// 200 Modbus hosts with 50 values, polled every second: skipped polls, CPU beside MQTT, and the time until a setpoint is written.
    Modbus,
    /// Time until the console shows a fleet of 100,000 devices, and its download size.
    Overview,
    /// The console in Chromium: 20 live charts, 50 consoles at rest.
    Console,
    /// A map of 10,000 devices in Chromium: its longest task while it loads, pans and zooms.
    Map,
    /// Telemetry and logins with users, scopes and notifications: beside a cluster without them, and beside `--baseline`.
    ControlRoom,
    /// 10,000 devices register by keys over MQTT with TLS and then connect, beside connects alone.
    Registrations,
    /// Planned moves of leaders: latency of the messages that wait for one.
    Handover,
    /// Telemetry by single HTTPS requests over 100 kept connections, and MQTT with one message in flight.
    Https,
    /// 48 callers read twins by JSON, and by gRPC.
    Json,
    /// Telemetry over AMQP and over MQTT, both by TLS: 100 connections, window 16.
    Amqp,
    /// Consumers read 500,000 stored messages at the Event Hubs endpoint, and by gRPC.
    CatchUp,
    /// From a device's acknowledgement to a waiting Event Hubs consumer, at 1,000 messages a second.
    Consumer,
    /// Memory of 5,000 idle devices: by MQTT, by AMQP, and by AMQP on shared connections.
    AmqpIdle,
    /// 10,000 devices download 1 MB each by TLS, from three nodes and from nginx, and the latency of telemetry meanwhile.
    Downloads,
    /// Memory of a node with a campaign in which 100,000 devices wait.
    Campaign,
    /// Memory of the nodes while an image of 2 GB is uploaded and served.
    Image,
    /// 100 devices publish on their own topics, with and without a persistent subscriber, beside Azure's dialect and NATS.
    Owned,
    /// The loads of `owned` with 100,000 offline sessions that have subscribed to their topics.
    Sessions,
    /// Telemetry as JSON, CBOR and Sparkplug B.
    Decoders,
    /// One publisher and 5,000 subscribers at one node, beside mosquitto.
    Broadcast,
    /// Memory of 10,000 idle devices: in Azure's dialect, and at the broker with and without three filters.
    Filters,
    /// A million retained messages: memory, a subscription to all, and the latency of telemetry meanwhile.
    Retained,
    /// 10,000 devices with a year of history: start, charts, backups, and a node that is away, paused or replaced.
    Aged,
    /// 24,000 real devices on nodes with CPU quotas: time until normal after a kill, a pause, starved nodes, or a reconnect of all.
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

    /// This row, and those that share its cluster.
    fn with_others(self) -> Vec<Self> {
        let together = TOGETHER.into_iter().find(|rows| rows.contains(&self));
        together.map_or_else(|| vec![self], <[Self]>::to_vec)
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
    /// Start no row after this time, such as `90m`. The next call continues.
    #[arg(long, value_name = "TIME", value_parser = humantime::parse_duration)]
    stop_after: Option<Duration>,
    /// A row that takes longer fails, so that the others still run. `history`, `recovery` and `soak` have no limit.
    #[arg(long, value_name = "TIME", default_value = "45m", value_parser = humantime::parse_duration)]
    row_limit: Duration,
    /// Write the results into the manual and the README even if rows are missing.
    #[arg(long, conflicts_with = "quick")]
    publish: bool,
    /// Leave mosquitto, NATS and etcd out, and in the row `analysis` also DuckDB and PostgreSQL.
    #[arg(long)]
    alone: bool,
    /// Let only these systems take turns in the rows from `day` to `reported`.
    #[arg(long, value_enum, value_delimiter = ',')]
    systems: Vec<System>,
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
    /// Hours of stored messages in the rows `analysis`, `history`, `week` and `import`.
    #[arg(long, default_value_t = 168, default_value_if("quick", "true", "3"))]
    #[arg(value_parser = value_parser!(u16).range(1..=168))]
    hours: u16,
    /// History on each node in the row `aged`, before `--percent` applies.
    #[arg(long, default_value_t = 8, value_parser = value_parser!(u16).range(1..=300))]
    gigabytes: u16,
    /// Seconds for which a node is down in the row `aged`. It is paused for as long, but at most for a minute.
    #[arg(long, default_value_t = 600, default_value_if("quick", "true", "10"))]
    #[arg(value_parser = value_parser!(u16).range(1..))]
    outage: u16,
    /// Length of the row `soak`.
    #[arg(long, default_value_t = 60, default_value_if("quick", "true", "2"))]
    #[arg(value_parser = value_parser!(u16).range(1..=1200))]
    minutes: u16,
    /// Connected devices, whatever `--percent` says. By default `recovery` has 24,000, and `soak` as many as use half the machine.
    #[arg(long, value_parser = value_parser!(u32).range(100..=1_000_000))]
    connected: Option<u32>,
    /// Cores of a node "at 50 %" in the row `recovery`. By default twice what the calm leader of one group uses, with `--baseline` if given.
    #[arg(long, value_name = "CORES")]
    quota: Option<f64>,
    /// Run only these cases of the row `recovery`.
    #[arg(long, value_enum, value_delimiter = ',')]
    cases: Vec<recovery::Case>,
    /// In the row `soak`, apply all 100 rules to each connected device, instead of the ten of its site.
    #[arg(long)]
    all_rules: bool,
    /// In the rows from `day` to `day-cluster`, keep the default times of sealing, so that the run ends before it starts.
    #[arg(long)]
    unsealed: bool,
    /// An earlier release build of `drover`, which takes turns with this one in `actors`, `control-room` and the rows before `fleet`.
    #[arg(long, value_name = "PROGRAM")]
    baseline: Option<PathBuf>,
    /// Folder for the samples, the plot and the logs of the row `soak`, and for the logs of the last run of `recovery`.
    #[arg(long, default_value = "target/soak")]
    samples: PathBuf,
}

impl Options {
    fn wants(&self, row: Row) -> bool {
        self.only.contains(&row)
    }

    fn wants_any(&self, rows: &[Row]) -> bool {
        rows.iter().any(|row| self.wants(*row))
    }

    fn includes(&self, system: System) -> bool {
        self.systems.is_empty() || self.systems.contains(&system)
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

    /// The options that change a figure.
    fn line(&self) -> String {
        let Self { seconds, repeats, percent, hours, gigabytes, outage, minutes, .. } = self;
        let flags = [
            (self.alone, " --alone"),
            (!self.systems.is_empty(), " --systems …"),
            (!self.cases.is_empty(), " --cases …"),
            (self.all_rules, " --all-rules"),
            (self.unsealed, " --unsealed"),
            (self.baseline.is_some(), " --baseline …"),
        ];
        let flags = flags.map(|(is_set, flag)| if is_set { flag } else { "" }).concat();
        let connected =
            self.connected.map(|count| format!(" --connected {count}")).unwrap_or_default();
        let quota = self.quota.map(|cores| format!(" --quota {cores}")).unwrap_or_default();
        format!(
            "--seconds {seconds} --repeats {repeats} --percent {percent} --hours {hours} --gigabytes {gigabytes} \
             --outage {outage} --minutes {minutes}{connected}{quota}{flags}"
        )
    }
}

/// Measures the rows that `options` select, saves each, and writes the pages. Returns all results of this program as Markdown.
pub async fn measure(options: Options) -> anyhow::Result<String> {
    let (folder, revision) = identify(&options).await?;
    let (mut results, begun) = (Results::open(&folder, revision)?, Instant::now());
    let mut due = if options.quick { Row::value_variants().to_vec() } else { results.due() };
    if !options.only.is_empty() {
        due.clone_from(&options.only);
    }
    eprintln!("bench: {} rows are due; the results are in {}", due.len(), folder.display());
    while let Some(&row) = due.first() {
        if options.stop_after.is_some_and(|limit| begun.elapsed() >= limit) {
            break;
        }
        let rows = row.with_others();
        due.retain(|other| !rows.contains(other));
        let run = Sitting::run(Options { only: rows, ..options.clone() }).await;
        eprintln!("bench: {} took {}", pages::names(&run.rows), pages::took(run.seconds));
        for failure in &run.figures.failures {
            eprintln!("bench: failed: {failure}");
        }
        results.save(&folder, run)?;
        pages::write(&results, &folder, None)?;
    }
    // The release program contains the manual. After a change of a page, `make bench` would build another program and start anew.
    let missing = results.due().len();
    let publishes = !options.quick && (missing == 0 || options.publish);
    pages::write(&results, &folder, publishes.then_some(Path::new(".")))?;
    let took = pages::took(begun.elapsed().as_secs());
    eprintln!("bench: this sitting took {took}, and {missing} rows are still due");
    Ok(pages::tables(&results))
}

/// The folder for the results of the program, and its revision.
///
/// The program does not know its revision, because each commit would then rebuild it. So its hash names the folder.
async fn identify(options: &Options) -> anyhow::Result<(PathBuf, String)> {
    let version = program::version().await?;
    ensure!(
        options.quick || !version.contains("development"),
        "cannot benchmark {version}: run `make bench` for a release build, or add --quick for a smoke test"
    );
    let hash = xxh3_64(&std::fs::read(program::find()?)?);
    let git = Command::new("git").args(["describe", "--always", "--dirty"]).output().await;
    let described = git.ok().filter(|output| output.status.success());
    let commit = described.map_or_else(|| b"unknown".to_vec(), |output| output.stdout);
    let revision = format!("Measured with {version} at `{}`", String::from_utf8(commit)?.trim());
    let (ending, warning) = if options.quick {
        ("-quick", "**SMOKE TEST: do not quote these figures.** ")
    } else {
        ("", "")
    };
    Ok((format!("target/bench/{hash:016x}{ending}").into(), format!("{warning}{revision}")))
}

/// Collects the figures of the rows in `options.only`.
struct Sitting {
    options: Options,
    figures: Figures,
}

impl Sitting {
    /// Measures the machine's noise, and then the rows.
    async fn run(options: Options) -> Run {
        let (mut sitting, begun) = (Self { options, figures: Figures::default() }, Instant::now());
        match noise::measure(sitting.options.repeats()).await {
            Ok(lines) => sitting.figures.machine.extend(lines),
            Err(error) => sitting.figures.failed("machine", &error),
        }
        let is_limited = !sitting.options.wants_any(&ON_REQUEST);
        let limit = if is_limited { sitting.options.row_limit } else { Duration::MAX };
        let ended = timeout(limit, AssertUnwindSafe(Box::pin(sitting.all())).catch_unwind()).await;
        let Self { options, mut figures } = sitting;
        match ended {
            Ok(Ok(())) => {}
            Ok(Err(_)) => figures.failed("the benchmark", &anyhow!("it has panicked")),
            Err(_) => figures.failed("the benchmark", &anyhow!("it has exceeded --row-limit")),
        }
        Run {
            options: options.line(),
            rows: options.only,
            seconds: begun.elapsed().as_secs(),
            figures,
        }
    }

    /// Each module skips the rows that are not wanted.
    async fn all(&mut self) {
        Box::pin(day::all(self)).await;
        compare::all(self).await;
        if !self.options.alone {
            beside::all(self).await;
        }
        hub::all(self).await;
        actors::all(self).await;
        https::all(self).await;
        amqp::all(self).await;
        broker::all(self).await;
        registrations::all(self).await;
        commands::all(self).await;
        queries::all(self).await;
        jobs::all(self).await;
        firmware::all(self).await;
        sealing::all(self).await;
        Box::pin(read_ahead::all(self)).await;
        analysis::all(self).await;
        Box::pin(analysis::device_time::all(self)).await;
        Box::pin(analysis::small::all(self)).await;
        rules::all(self).await;
        plants::all(self).await;
        modbus::all(self).await;
        console::all(self).await;
        control_room::all(self).await;
        definitions::all(self).await;
        scale::all(self).await;
        Box::pin(surge::all(self)).await;
        members::all(self).await;
        expansion::all(self).await;
        Box::pin(scaling::all(self)).await;
        aged::all(self).await;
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
