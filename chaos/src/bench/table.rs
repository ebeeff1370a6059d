//! Prints the results as Markdown for the documentation: first each claim with its bound, then every figure.

use std::fmt::Write as _;

use super::broker::{publishing, retained, subscribing};
use super::figures::{Figure, Figures, System};
use super::{
    Row, actors, aged, amqp, analysis, compare, console, control_room, day, expansion, firmware,
    https, hub, jobs, plants, registrations, rules, sealing, soak, surge,
};

/// A claim about a measured value, with its bound.
struct Claim {
    what: &'static str,
    bar: Bar,
    value: Option<f64>,
    unit: &'static str,
}

#[derive(Clone, Copy)]
enum Bar {
    AtLeast(f64),
    AtMost(f64),
}

impl Claim {
    fn ratio(what: &'static str, bar: Bar, over: Option<f64>, under: Option<f64>) -> Self {
        Self { what, bar, value: over.zip(under).map(|(over, under)| over / under), unit: " ×" }
    }

    fn line(&self) -> String {
        let (sign, bound) = match self.bar {
            Bar::AtLeast(bound) => ("≥", bound),
            Bar::AtMost(bound) => ("≤", bound),
        };
        let measured =
            self.value.map_or("not measured".to_owned(), |value| round(value) + self.unit);
        let verdict = match (self.value, self.bar) {
            (None, _) => "",
            (Some(value), Bar::AtLeast(bound)) if value >= bound => "reached",
            (Some(value), Bar::AtMost(bound)) if value <= bound => "reached",
            (Some(_), _) => "missed",
        };
        format!("| {} | {sign} {}{} | {measured} | {verdict} |", self.what, round(bound), self.unit)
    }
}

/// The claims and all figures as Markdown.
pub fn markdown(figures: &Figures) -> String {
    let mut text =
        format!("{}\n\n| claim | bar | measured | |\n|---|---|---|---|\n", figures.setup);
    let all = day_claims(figures)
        .into_iter()
        .chain(comparison_claims(figures))
        .chain(size_claims(figures))
        .chain(throughput_claims(figures))
        .chain(cost_claims(figures))
        .chain(actor_claims(figures))
        .chain(amqp_claims(figures))
        .chain(publishing_claims(figures))
        .chain(subscribing_claims(figures))
        .chain(query_claims(figures))
        .chain(analysis_claims(figures))
        .chain(device_time_claims(figures))
        .chain(rules_claims(figures))
        .chain(plant_claims(figures))
        .chain(console_claims(figures))
        .chain(control_room_claims(figures))
        .chain(firmware_claims(figures))
        .chain(crowd_claims(figures))
        .chain(surge_claims(figures))
        .chain(small_claims(figures))
        .chain(members_claims(figures))
        .chain(aged_claims(figures));
    for claim in all {
        text.push_str(&claim.line());
        text.push('\n');
    }
    text.push_str(
        "\n| what | system | median | of runs | Drover, 3 nodes, to it |\n|---|---|---|---|---|\n",
    );
    let mut measured: Vec<&Figure> = figures.measured.iter().collect();
    measured.sort_by_key(|figure| (figure.row, figure.metric, figure.system));
    for figure in measured {
        text.push_str(&figure_line(figures, figure));
        text.push('\n');
    }
    for (title, lines) in [("Machine", &figures.machine), ("Not measured", &figures.failures)] {
        if !lines.is_empty() {
            write!(text, "\n{title}:\n\n").expect("writing to a string");
            for line in lines {
                writeln!(text, "- {line}").expect("writing to a string");
            }
        }
    }
    text
}

fn figure_line(figures: &Figures, figure: &Figure) -> String {
    let runs: Vec<String> = figure.runs.iter().map(|run| round(*run)).collect();
    let ours = figures.get(figure.row, System::Drover3, figure.metric);
    let ratio = match ours {
        Some(ours) if figure.system != System::Drover3 && figure.median > 0.0 => {
            format!("{:.2} ×", ours / figure.median)
        }
        _ => String::new(),
    };
    format!(
        "| {:?}, {} | {} | {} | {} | {ratio} |",
        figure.row,
        figure.metric,
        figure.system.name(),
        round(figure.median),
        runs.join(", ")
    )
}

/// Claims about the cost of a message far below full load.
fn day_claims(figures: &Figures) -> [Claim; 10] {
    use Row::{Day, DayCluster, DayRules, DaySlow, RulesLatency, Trickle};
    use System::{Append, Baseline, Drover1, Drover3, NoDelay, Reference};
    let cpu = |row, system| figures.get(row, system, compare::CPU);
    let written = |row, system| figures.get(row, system, day::WRITTEN);
    let ratio = |what, bound, over, under| Claim::ratio(what, Bar::AtMost(bound), over, under);
    let size = |what, bound, value| Claim { what, bar: Bar::AtMost(bound), value, unit: " KB" };
    let earlier = |what, bound, row, ours| ratio(what, bound, cpu(row, ours), cpu(row, Baseline));
    let reference = |what, bound, row| ratio(what, bound, cpu(row, Drover1), cpu(Day, Reference));
    let [none, ten] = day::RULES_P99.map(|metric| figures.get(RulesLatency, NoDelay, metric));
    let [trickle, bare] = [Drover1, Append].map(|system| written(Trickle, system));
    [
        reference("an ordinary day: CPU a message, to mosquitto and PostgreSQL", 1.5, Day),
        size("an ordinary day: written a message", 1.0, written(Day, Drover1)),
        reference("with ten rules and a webhook: CPU, likewise", 2.2, DayRules),
        size("with ten rules and a webhook: written", 1.3, written(DayRules, Drover1)),
        earlier("the same at 167/s: CPU, to the earlier build", 0.25, DaySlow, Drover1),
        size("the same at 167/s: written", 3.0, written(DaySlow, Drover1)),
        earlier("three nodes at 1,000/s: CPU, to the earlier build", 0.3, DayCluster, Drover3),
        size("three nodes at 1,000/s: written", 4.0, written(DayCluster, Drover3)),
        ratio("one message a second: written, to an append and fsync", 1.5, trickle, bare),
        ratio("p99 with ten rules, to none; commit delay 0", 2.0, ten, none),
    ]
}

/// Claims about three times the load that a cluster can take.
fn surge_claims(figures: &Figures) -> [Claim; 7] {
    use Bar::{AtLeast, AtMost};
    let claim = |what, bar, unit| Claim {
        what,
        bar,
        value: figures.get(Row::Surge, System::Drover3, what),
        unit,
    };
    [
        claim(surge::KEPT, AtLeast(0.8), " ×"),
        claim(surge::ELECTIONS, AtMost(0.0), ""),
        claim(surge::LOST, AtMost(0.0), ""),
        claim(surge::COMMANDS, AtMost(0.0), ""),
        claim(surge::QUERIES, AtMost(0.0), ""),
        claim(surge::ALARMS, AtMost(0.0), ""),
        claim(surge::RECOVERY, AtMost(30.0), " s"),
    ]
}

/// Claims about a node with little memory.
fn small_claims(figures: &Figures) -> [Claim; 3] {
    analysis::small::FAULTS.map(|what| Claim {
        what,
        bar: Bar::AtMost(0.0),
        value: figures.get(Row::Small, System::Drover1, what),
        unit: "",
    })
}

/// Claims about the systems that take turns under the same load.
fn comparison_claims(figures: &Figures) -> [Claim; 15] {
    use Bar::{AtLeast, AtMost};
    use Row::{Fleet, Groups, Latency, Reported, Single, Telemetry, Turns};
    use System::{Drover1, Drover3, Etcd, ManyInThree, Nats, ThreeInThree};
    use compare::{CPU, GROUPED, LOST, P50, RATE, UNANSWERED};
    let claim = |what, bar, value| Claim { what, bar, value, unit: " ×" };
    let to = |what, bar, row, metric, other| {
        claim(what, bar, figures.ratio(row, metric, Drover3, other))
    };
    let grouped = |what, metric| {
        claim(what, AtLeast(0.9), figures.ratio(Groups, metric, ManyInThree, ThreeInThree))
    };
    let total = |what, metric| {
        let ours = figures.measured.iter().filter(|figure| compare::is_ours(figure.system));
        let counts = ours.filter(|figure| figure.metric == metric).map(|figure| figure.median);
        Claim { what, bar: AtMost(0.0), value: counts.reduce(|sum, count| sum + count), unit: "" }
    };
    [
        to("2,000 connections, one in flight, to NATS (no fsync)", AtLeast(1.5), Fleet, RATE, Nats),
        to("the same over five minutes with sealing", AtLeast(1.5), Row::Lasting, RATE, Nats),
        to("100 connections, one in flight, to NATS", AtLeast(1.0), Turns, RATE, Nats),
        // One and a half times the 3.74 that Drover reached with a Raft group for each shard.
        to("100 connections, 16 in flight, to NATS", AtLeast(5.6), Telemetry, RATE, Nats),
        claim(
            "acknowledgement at 1,000/s, commit delay 0, p50, to NATS",
            AtMost(2.0),
            figures.ratio(Latency, P50, System::NoDelay, Nats),
        ),
        to("CPU a message at 1,000/s, all nodes, to NATS", AtMost(0.7), Latency, CPU, Nats),
        to("reported patches to etcd's puts, 100 clients", AtLeast(1.5), Reported, RATE, Etcd),
        to("telemetry to etcd's puts, 1,600 clients", AtLeast(4.0), Telemetry, RATE, Etcd),
        to("one connection to etcd's puts, 1 client", AtLeast(1.0), Single, RATE, Etcd),
        claim("one node to three", AtLeast(2.0), figures.ratio(Telemetry, RATE, Drover1, Drover3)),
        grouped("32 shards in 3 groups to 3 in 3: 2,000 connections", GROUPED[0].0),
        grouped("the same with 100 connections", GROUPED[1].0),
        grouped("the same with 16 in flight", GROUPED[2].0),
        total("connections that Drover lost under these loads", LOST),
        total("requests that it did not answer", UNANSWERED),
    ]
}

/// Claims about a large fleet over an hour, and about a cluster that grows from one node to nine.
fn size_claims(figures: &Figures) -> [Claim; 10] {
    use Row::{Expansion, Soak};
    let claim = |what, row, metric, bound, unit| {
        let value = figures.get(row, System::Drover3, metric);
        Claim { what, bar: Bar::AtMost(bound), unit, value }
    };
    let [memory, disk, p99] = soak::GROWN;
    let [replicas, leaders, cpu] = expansion::UNEVEN;
    [
        claim("soak: memory in the last quarter, to the third", Soak, memory, 1.05, " ×"),
        claim("soak: disk, likewise", Soak, disk, 1.1, " ×"),
        claim("soak: p99 of an acknowledgement, likewise", Soak, p99, 1.5, " ×"),
        claim("soak: backlog of the rules or the route", Soak, soak::BEHIND, 10.0, " s"),
        claim("soak: connections lost", Soak, soak::LOST, 0.0, ""),
        claim("1 to 9 nodes: acknowledged and lost", Expansion, expansion::MISSING, 0.0, ""),
        claim("1 to 9 nodes: connections lost", Expansion, expansion::LOST, 0.0, ""),
        claim("9 nodes: most replicated shards, to the mean", Expansion, replicas, 1.5, " ×"),
        claim("9 nodes: most led shards, to the mean", Expansion, leaders, 1.5, " ×"),
        claim("9 nodes: most CPU, to the mean", Expansion, cpu, 1.5, " ×"),
    ]
}

/// Claims about messages a second beside other work, and by other protocols.
fn throughput_claims(figures: &Figures) -> [Claim; 4] {
    use System::Drover3;
    let get = |row, system, metric| figures.get(row, system, metric);
    let ratio = |over: Option<f64>, under: Option<f64>| Some(over? / under?);
    let at_least =
        |what, bound, value| Claim { what, bar: Bar::AtLeast(bound), value, unit: " ×" };
    [
        at_least(
            "telemetry while a job patches 100,000 twins, to telemetry alone",
            0.7,
            ratio(get(Row::Jobs, Drover3, jobs::BESIDE), get(Row::Jobs, Drover3, jobs::ALONE)),
        ),
        at_least(
            "registrations until connected to connects, both by TLS",
            0.4,
            ratio(
                get(Row::Registrations, Drover3, registrations::REGISTERED),
                get(Row::Registrations, Drover3, registrations::CONNECTED),
            ),
        ),
        at_least(
            "telemetry over HTTPS to MQTT with one in flight",
            0.6,
            ratio(get(Row::Https, Drover3, https::REQUESTS), get(Row::Https, Drover3, https::MQTT)),
        ),
        at_least(
            "reads of twins by JSON to those by gRPC",
            0.7,
            ratio(get(Row::Json, Drover3, https::JSON), get(Row::Json, Drover3, https::GRPC)),
        ),
    ]
}

/// Claims about an actor for each of 10,000 connections.
fn actor_claims(figures: &Figures) -> [Claim; 6] {
    use Bar::{AtLeast, AtMost};
    let ours = |metric| figures.get(Row::Actors, System::Drover3, metric);
    let earlier = |metric| figures.get(Row::Actors, System::Baseline, metric);
    let more = |what, bound, unit, metric| {
        let value = ours(metric).zip(earlier(metric)).map(|(ours, earlier)| ours - earlier);
        Claim { what, bar: AtMost(bound), value, unit }
    };
    let ratio = |what, bar, metric| Claim::ratio(what, bar, ours(metric), earlier(metric));
    [
        Claim { what: actors::KEPT, bar: AtLeast(1.0), value: ours(actors::KEPT), unit: "" },
        more("actors: RSS a connection, more than the earlier build", 6.0, " KB", actors::RSS),
        more("actors: heap a connection, likewise", 6.0, " KB", actors::HEAP),
        more("actors: idle CPU of three nodes, likewise", 1.0, " %", actors::IDLE_CPU),
        ratio("actors: throughput, to the earlier build", AtLeast(0.9), actors::RATE),
        ratio("actors: failover, to the earlier build", AtMost(1.1), actors::FAILOVER),
    ]
}

/// Claims about AMQP and the Event Hubs endpoint.
fn amqp_claims(figures: &Figures) -> [Claim; 5] {
    use Bar::{AtLeast, AtMost};
    let claim = |what, bar, row, metrics: [&str; 2]| {
        let [over, under] = metrics.map(|metric| figures.get(row, System::Drover3, metric));
        Claim::ratio(what, bar, over, under)
    };
    let idle =
        |what, bound, metric| claim(what, AtMost(bound), Row::AmqpIdle, [metric, amqp::IDLE_MQTT]);
    let waiting = "acknowledgement to a waiting consumer, to the acknowledgement, p50";
    [
        claim("telemetry over AMQP to MQTT", AtLeast(0.8), Row::Amqp, amqp::SENT),
        claim("a consumer catching up to the gRPC reader", AtLeast(0.8), Row::CatchUp, amqp::READ),
        claim(waiting, AtMost(1.0), Row::Consumer, amqp::DELAYS),
        idle("idle AMQP device to MQTT", 1.5, amqp::IDLE_ALONE),
        idle("idle device on a shared AMQP connection to MQTT", 0.5, amqp::IDLE_SHARED),
    ]
}

/// Claims about publishers of the MQTT broker.
fn publishing_claims(figures: &Figures) -> [Claim; 7] {
    use Row::{Decoders, Owned, Sessions};
    use publishing::{AZURE, CBOR, JSON, Metrics, OWNED, SPARKPLUG, SUBSCRIBED};
    let ours = |row, [rate, _]: Metrics| figures.get(row, System::Drover3, rate);
    let ratio = |what, bound, over, under| Claim::ratio(what, Bar::AtLeast(bound), over, under);
    let claim =
        |what, bound, row, over, under| ratio(what, bound, ours(row, over), ours(row, under));
    let nats = figures.get(Owned, System::Nats, SUBSCRIBED[0]);
    [
        ratio(
            "100 publishers to a persistent subscriber, to NATS",
            2.0,
            ours(Owned, SUBSCRIBED),
            nats,
        ),
        claim("a device's own topic to Azure's dialect", 0.9, Owned, OWNED, AZURE),
        claim("the same with a subscriber to #", 0.6, Owned, SUBSCRIBED, AZURE),
        claim(
            "100,000 offline sessions: own topic to Azure's dialect",
            0.9,
            Sessions,
            OWNED,
            AZURE,
        ),
        claim("100,000 offline sessions: with a subscriber to #", 0.6, Sessions, SUBSCRIBED, AZURE),
        claim("telemetry from CBOR to JSON", 0.7, Decoders, CBOR, JSON),
        claim("telemetry from Sparkplug to JSON", 0.7, Decoders, SPARKPLUG, JSON),
    ]
}

/// Claims about subscribers of the MQTT broker, and about its retained messages.
fn subscribing_claims(figures: &Figures) -> [Claim; 7] {
    let delivered = |what, metric| {
        let get = |system| figures.get(Row::Broadcast, system, metric);
        Claim::ratio(what, Bar::AtLeast(1.0), get(System::Drover1), get(System::Mosquitto))
    };
    let [azure, bare, filters] =
        subscribing::IDLE.map(|metric| figures.get(Row::Filters, System::Drover3, metric));
    let more = |what, other: Option<f64>| {
        let value = filters.zip(other).map(|(filters, other)| filters - other);
        Claim { what, bar: Bar::AtMost(1.0), value, unit: " KB" }
    };
    let slowed = |what, metric| {
        let get = |metric| figures.get(Row::Retained, System::Drover3, metric);
        Claim::ratio(what, Bar::AtMost(2.0), get(metric), get(retained::QUIET))
    };
    [
        delivered(
            "deliveries to 5,000 subscribers at QoS 0, to mosquitto",
            subscribing::DELIVERED[0],
        ),
        delivered("the same at QoS 1", subscribing::DELIVERED[1]),
        more("idle device with three filters, more than in Azure's dialect", azure),
        more("idle device with three filters, more than without", bare),
        slowed(
            "p99 of an acknowledgement with a million retained messages, to without",
            retained::STORED,
        ),
        slowed("the same while they are stored", retained::STORING),
        slowed("the same while a subscriber gets them all", retained::READING),
    ]
}

/// Claims that devices do not pay for the features of a control room.
fn control_room_claims(figures: &Figures) -> [Claim; 4] {
    use System::{Baseline, Drover3, Unused};
    use control_room::{LOGINS, TELEMETRY};
    let claim = |what, metric, other| {
        let value = figures.ratio(Row::ControlRoom, metric, Drover3, other);
        Claim { what, bar: Bar::AtLeast(0.97), value, unit: " ×" }
    };
    [
        claim("telemetry with a control room, to without", TELEMETRY, Unused),
        claim("logins with a control room, to without", LOGINS, Unused),
        claim("telemetry with a control room, to the earlier build", TELEMETRY, Baseline),
        claim("logins with a control room, to the earlier build", LOGINS, Baseline),
    ]
}

fn console_claims(figures: &Figures) -> [Claim; 6] {
    let claim = |what, metric, bound, unit| {
        let get = |row| figures.get(row, System::Drover3, metric);
        let value = get(Row::Console).or(get(Row::Overview)).or(get(Row::Map));
        Claim { what, bar: Bar::AtMost(bound), value, unit }
    };
    [
        claim("console: first load", console::LOAD, 150.0, " KB"),
        claim("console: fleet shown, 100,000 devices, slow CPU", console::PAINT, 1500.0, " ms"),
        claim("console: long tasks in a minute of 20 charts", console::LONG_TASKS, 0.0, ""),
        claim("console: long tasks of a map of 10,000 devices", console::MAP_TASKS, 0.0, ""),
        claim("console: acknowledgement to pixel, p95", console::PIXEL, 250.0, " ms"),
        claim("console: 50 at rest, of a core", console::REST, 5.0, " %"),
    ]
}

/// RSS of one node differs by some MiB between restarts. This is that noise, divided by 100,000 devices.
const RSS_VARIES_BYTES: f64 = 64.0;

/// Claims about how long a client waits, and what devices, messages and idle nodes cost.
fn cost_claims(figures: &Figures) -> [Claim; 12] {
    let get = |row, metric| figures.get(row, System::Drover3, metric);
    let at_most = |what, bound, unit, value| Claim { what, bar: Bar::AtMost(bound), value, unit };
    let absolute = |what, row, metric, bound, unit| at_most(what, bound, unit, get(row, metric));
    let latency = |metric| figures.get(Row::Latency, System::NoDelay, metric);
    let few = get(Row::Growth, "CPU us a message, 100 devices");
    let grown = |metric| Some(get(Row::Growth, metric)? / few?);
    [
        at_most("acknowledgement at 1,000/s, commit delay 0, p50", 1.5, " ms", latency("p50 ms")),
        at_most("acknowledgement at 1,000/s, commit delay 0, p99", 6.0, " ms", latency("p99 ms")),
        absolute("idle device, plain", Row::Idle, "KB a connection, plain", 12.0, " KB"),
        absolute("idle device, TLS", Row::Idle, "KB a connection, TLS", 40.0, " KB"),
        absolute(
            "offline device, RSS (0, and what RSS varies by)",
            Row::Offline,
            "bytes a device",
            RSS_VARIES_BYTES,
            " bytes",
        ),
        absolute("idle node, defaults", Row::IdleCpu, hub::IDLE_CPU[0].0, 3.0, " %"),
        absolute("idle node, 16 groups", Row::IdleCpu, hub::IDLE_CPU[1].0, 3.0, " %"),
        absolute("idle node, 256 groups", Row::IdleCpu, hub::IDLE_CPU[2].0, 10.0, " %"),
        absolute(
            "leader killed to next acknowledgement, p99",
            Row::Failover,
            "p99 ms",
            2000.0,
            " ms",
        ),
        absolute("restart of a full node", Row::Restart, "s until ready", 5.0, " s"),
        at_most(
            "CPU a message, devices × 10",
            1.2,
            " ×",
            grown("CPU us a message, 1,000 of 100,000 devices"),
        ),
        at_most(
            "CPU a message, messages × 10",
            1.2,
            " ×",
            grown("CPU us a message, after 1,000,000 messages"),
        ),
    ]
}

/// Claims about fleet queries over 100,000 devices, and about many definitions.
fn query_claims(figures: &Figures) -> [Claim; 6] {
    let get = |metric| figures.get(Row::Queries, System::Drover3, metric);
    let claim = |what, bound, unit, value| Claim { what, bar: Bar::AtMost(bound), unit, value };
    let cost = get("CPU us a change of an indexed tag")
        .zip(get("CPU us a change of a desired property"))
        .map(|(with, without)| with / without);
    let definitions = |metric| figures.get(Row::Definitions, System::Drover3, metric);
    let grown = definitions("ms for a change, 10,000 definitions")
        .zip(definitions("ms for a change, 100 definitions"))
        .map(|(many, few)| many / few);
    let started = definitions("s to start a node, 10,000 definitions");
    let sealed = |metric| figures.get(Row::Sealing, System::Drover3, metric);
    let burst = sealed(sealing::BURST).zip(sealed(sealing::WITHOUT));
    let (tag, property) =
        ("by an indexed tag, 100 hits, p50 ms", "by a property without an index, p50 ms");
    [
        claim("fleet query by an indexed tag, p50", 10.0, " ms", get(tag)),
        claim("fleet query by another property, p50", 1000.0, " ms", get(property)),
        claim("CPU of a twin change, with the index to without", 1.15, " ×", cost),
        claim("a change of a definition, among 10,000 to 100", 1.2, " ×", grown),
        claim("start of a node with 10,000 definitions", 0.5, " s", started),
        Claim {
            what: "a burst of telemetry that postpones sealing, to no sealing",
            bar: Bar::AtLeast(0.95),
            value: burst.map(|(with, without)| with / without),
            unit: " ×",
        },
    ]
}

/// Claims about questions over a week of messages on one node.
fn analysis_claims(figures: &Figures) -> [Claim; 4] {
    let get = |system, metric| figures.get(Row::Analysis, system, metric);
    let ours = |metric| get(System::Drover1, metric);
    let ratio = |over: Option<f64>, under: Option<f64>| Some(over? / under?);
    let claim = |what, bound, unit, value| Claim { what, bar: Bar::AtMost(bound), unit, value };
    let week = figures.get(Row::History, System::Drover1, analysis::BUCKETS);
    let means = ratio(ours(analysis::MEANS), get(System::DuckDb, analysis::MEANS));
    let scanned = ratio(ours(analysis::SCANNED), ours(analysis::QUIET));
    let scoped = ratio(ours(analysis::SCOPED_MEANS), ours(analysis::SELECTED_MEANS));
    [
        claim("SQL in a scope, to the same statement with WHERE", 1.3, " ×", scoped),
        claim("a week of one device by hour, among 100 million messages, p50", 30.0, " ms", week),
        claim("SQL: mean by device, to DuckDB over the exported files", 2.0, " ×", means),
        claim(
            "p99 of an acknowledgement while SQL scans everything, to without",
            2.0,
            " ×",
            scanned,
        ),
    ]
}

/// Claims about readings with their own time, and about long history.
fn device_time_claims(figures: &Figures) -> [Claim; 11] {
    use System::{Drover1, Drover3, Postgres};
    use analysis::{FLEET_SIZES, SMALL_HUB_SIZES, SQL_BUCKETS, device_time, recent};
    let ours = |row, metric| figures.get(row, Drover1, metric);
    let size = |what, bound, metric| Claim {
        what,
        bar: Bar::AtMost(bound),
        value: ours(Row::Storage, metric),
        unit: " bytes",
    };
    let ratio = Claim::ratio;
    let to_postgres = |what, bar, row, metric| {
        ratio(what, bar, ours(row, metric), figures.get(row, Postgres, metric))
    };
    let [year, week] = device_time::CHARTS.map(|(metric, ..)| ours(Row::Year, metric));
    let late = device_time::LATE.into_iter().filter_map(|metric| ours(Row::Late, metric));
    [
        size(
            "a sealed message with four readings and a timestamp, one replica",
            12.0,
            FLEET_SIZES[0],
        ),
        size("the same of nine devices that send every ten minutes", 40.0, SMALL_HUB_SIZES[0]),
        Claim {
            what: sealing::LASTING,
            bar: Bar::AtLeast(0.8),
            value: figures.get(Row::Sealing, Drover3, sealing::LASTING),
            unit: " ×",
        },
        to_postgres(
            "SQL: a week of one of 100 devices, to PostgreSQL",
            Bar::AtMost(1.0),
            Row::Week,
            SQL_BUCKETS,
        ),
        to_postgres("the same of one of 1,000", Bar::AtMost(1.0), Row::Analysis, SQL_BUCKETS),
        ratio("the chart of a year, to that of a week", Bar::AtMost(2.0), year, week),
        Claim {
            what: "5 % of devices a day late, to none: the query that suffers most",
            bar: Bar::AtMost(1.5),
            value: late.reduce(f64::max),
            unit: " ×",
        },
        to_postgres(
            "import, to PostgreSQL's COPY",
            Bar::AtLeast(1.0),
            Row::Import,
            device_time::IMPORTED,
        ),
        to_postgres(
            "SQL: the fleet's last day, sealed, to PostgreSQL",
            Bar::AtMost(1.0),
            Row::Recent,
            recent::SEALED,
        ),
        to_postgres(
            "the same a minute after the import",
            Bar::AtMost(3.0),
            Row::Recent,
            recent::IMPORTED,
        ),
        to_postgres("the last hour of live data", Bar::AtMost(3.0), Row::Recent, recent::LIVE),
    ]
}

/// Claims about rules.
fn rules_claims(figures: &Figures) -> [Claim; 7] {
    let alone = |metric| figures.get(Row::RuleEngine, System::Drover1, metric);
    let get = |metric| figures.get(Row::RuleEngine, System::Drover3, metric);
    let ratio = |over, under| Some(get(over)? / get(under)?);
    let claim = |what, bar, unit, value| Claim { what, bar, value, unit };
    let at_least = |what, bound| {
        claim(what, Bar::AtLeast(bound), " ×", figures.get(Row::Rules, System::Drover3, what))
    };
    let [command_p50, command_p99] = rules::COMMANDED;
    let [answer_p50, answer_p99] = rules::ANSWERED;
    let soon = |what, bound, over, under| claim(what, Bar::AtMost(bound), " ×", ratio(over, under));
    [
        at_least(rules::ALL, 0.7),
        at_least(rules::OTHERS, 0.98),
        soon("reading to command to an acknowledgement, p50", 2.0, command_p50, answer_p50),
        soon("reading to command to an acknowledgement, p99", 4.0, command_p99, answer_p99),
        claim("test of a rule, readings a second", Bar::AtLeast(5e6), "", alone(rules::TESTED)),
        claim(
            "memory of a windowed rule for a device",
            Bar::AtMost(200.0),
            " bytes",
            alone(rules::MEMORY),
        ),
        claim("rules up to date after a kill", Bar::AtMost(3.0), " s", get(rules::CAUGHT_UP)),
    ]
}

/// Claims about assets, rules across devices, and formulas.
fn plant_claims(figures: &Figures) -> [Claim; 5] {
    use Bar::{AtLeast, AtMost};
    use System::{Drover1, Drover3};
    let claim = |what, row, system, bar, unit| Claim {
        what,
        bar,
        value: figures.get(row, system, what),
        unit,
    };
    [
        claim(plants::COMPUTED, Row::Assets, Drover1, AtMost(0.5), " ×"),
        claim(plants::CONTROLLED[1], Row::Targets, Drover3, AtMost(1000.0), " ms"),
        claim(plants::FORMULAS, Row::Formulas, Drover3, AtLeast(0.85), " ×"),
        claim(plants::ENTRIES[0], Row::NoAssets, Drover1, AtMost(0.0), ""),
        claim(plants::ENTRIES[1], Row::NoAssets, Drover1, AtMost(0.0), ""),
    ]
}

/// Claims about firmware updates.
fn firmware_claims(figures: &Figures) -> [Claim; 5] {
    use System::{Drover1, Drover3, Nginx};
    let get = |system, metric| figures.get(Row::Downloads, system, metric);
    let rate = get(Drover3, firmware::RATE).zip(get(Nginx, firmware::RATE));
    let at_most = |what, bound, unit, value| Claim { what, bar: Bar::AtMost(bound), unit, value };
    let slowed = |metric| Some(get(Drover3, metric)? / get(Drover3, firmware::QUIET)?);
    let (unlimited, limited) = (slowed(firmware::BESIDE), slowed(firmware::BESIDE_LIMITED));
    let waiting = figures.get(Row::Campaign, Drover1, firmware::WAITING);
    let grown = figures.get(Row::Image, Drover3, firmware::GROWN);
    [
        Claim {
            what: "10,000 downloads of 1 MB without the rate limit, to nginx",
            bar: Bar::AtLeast(0.5),
            unit: " ×",
            value: rate.map(|(ours, theirs)| ours / theirs),
        },
        at_most("p99 of an acknowledgement beside these, to without", 2.0, " ×", unlimited),
        at_most("the same with the default rate limit", 2.0, " ×", limited),
        at_most(
            "device that waits in a campaign, RSS (0, and what RSS varies by)",
            RSS_VARIES_BYTES,
            " bytes",
            waiting,
        ),
        at_most("memory of a node for an image of 2 GB", 100.0, " MB", grown),
    ]
}

fn aged_claims(figures: &Figures) -> Vec<Claim> {
    let claim = |row, system, (what, bound, unit): aged::Goal| Claim {
        what,
        bar: Bar::AtMost(bound),
        value: figures.get(row, system, what),
        unit,
    };
    let size = claim(Row::Storage, System::Drover1, (analysis::FEW_PER_SHARD, 12.0, " bytes"));
    aged::goals().map(|goal| claim(Row::Aged, System::Drover3, goal)).chain([size]).collect()
}

/// Claims about nodes that join and leave, and about planned moves of leaders.
fn members_claims(figures: &Figures) -> [Claim; 7] {
    let at_most = |what, row, metric, bound, unit| {
        let value = figures.get(row, System::Drover3, metric);
        Claim { what, bar: Bar::AtMost(bound), unit, value }
    };
    let meanwhile = |what, row| {
        // More nodes on the same cores are slower, even when nothing moves. So compare with the lower of the two rates.
        let metric = "throughput meanwhile to the less of before and after";
        let value = figures.get(row, System::Drover3, metric);
        Claim { what, bar: Bar::AtLeast(0.75), unit: " ×", value }
    };
    let (copied, sent) = ("replicas copied to the ideal", "bytes sent to the ideal");
    [
        at_most(
            "an acknowledgement that meets a planned leader move, p99",
            Row::Handover,
            "p99 ms",
            150.0,
            " ms",
        ),
        at_most(
            "3 to 5 nodes: replicas copied to those that must be",
            Row::Grow,
            copied,
            1.2,
            " ×",
        ),
        at_most("3 to 5 nodes: bytes sent to those of such replicas", Row::Grow, sent, 1.25, " ×"),
        meanwhile("3 to 5 nodes: throughput meanwhile to the less of before and after", Row::Grow),
        at_most(
            "5 to 3 nodes: replicas copied to those that must be",
            Row::Shrink,
            copied,
            1.0,
            " ×",
        ),
        at_most(
            "5 to 3 nodes: bytes sent to those of such replicas",
            Row::Shrink,
            sent,
            1.25,
            " ×",
        ),
        meanwhile(
            "5 to 3 nodes: throughput meanwhile to the less of before and after",
            Row::Shrink,
        ),
    ]
}

/// Claims about many devices at once: those that reconnect after their node has died, and those that publish as fast as they can.
fn crowd_claims(figures: &Figures) -> Vec<Claim> {
    let claim = |row, what, metric, bound, unit| {
        let value = figures.get(row, System::Drover3, metric);
        Claim { what, bar: Bar::AtMost(bound), value, unit }
    };
    let (back, memory) = ("s until all are back", "KB a device at the peak");
    let lost = "connections lost or without an answer";
    vec![
        claim(Row::Herd, "10,000 devices back after their node died", back, 30.0, " s"),
        claim(Row::Herd, "memory a device of them at the peak", memory, 64.0, " KB"),
        claim(
            Row::Overload,
            "20,000 connections at full speed: leader changes",
            "leader changes",
            0.0,
            "",
        ),
        claim(Row::Overload, "20,000 connections at full speed: connections lost", lost, 0.0, ""),
    ]
}

fn round(value: f64) -> String {
    match value.abs() {
        large if large >= 100.0 => format!("{value:.0}"),
        middle if middle >= 10.0 => format!("{value:.1}"),
        _ => format!("{value:.2}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_claim_is_reached_missed_or_not_measured() {
        let mut figures = Figures::default();
        figures.add(Row::Fleet, System::Drover3, "a second", vec![300.0]);
        figures.add(Row::Fleet, System::Nats, "a second", vec![100.0]);
        figures.add(Row::Telemetry, System::Drover3, "a second", vec![300.0]);
        figures.add(Row::Telemetry, System::Etcd, "a second", vec![100.0]);
        let text = markdown(&figures);
        assert!(text.contains("to NATS (no fsync) | ≥ 1.50 × | 3.00 × | reached |"));
        assert!(text.contains("puts, 1,600 clients | ≥ 4.00 × | 3.00 × | missed |"));
        assert!(text.contains("| restart of a full node | ≤ 5.00 s | not measured |  |"));
    }
}
