//! The targets, by subject, and the figures that decide each.
//!
//! A claim must be understood without its neighbours, because the page about performance lists only those that are missed.

use super::Row;
use super::broker::{publishing, retained, subscribing};
use super::compare::{self, CPU, P50, P99, RATE};
use super::figures::Figures;
use super::figures::System::{
    self, Append, Baseline, Drover1, Drover3, DuckDb, Etcd, Mosquitto, Nats, Nginx, NoDelay,
    Postgres, Reference, Unused,
};
use super::{
    actors, aged, amqp, analysis, console, control_room, day, expansion, firmware, https, hub,
    jobs, modbus, plants, read_ahead, recovery, registrations, rules, scaling, sealing, soak,
    surge,
};

type Claims = fn(&Figures) -> Vec<Claim>;

pub(super) const SUBJECTS: [(&str, Claims); 20] = [
    ("An ordinary day", ordinary_day),
    ("Beside NATS and etcd", comparison),
    ("Devices and nodes", costs),
    ("Overload", overload),
    ("Recovery", recovered),
    ("The soak", soaked),
    ("More nodes", scaled),
    ("Nodes that join and leave", members),
    ("An aged hub", aged_hub),
    ("Storage", storage),
    ("Charts and SQL", history),
    ("Fleet queries, definitions and jobs", registry),
    ("Rules and assets", rules_and_assets),
    ("The console", control),
    ("HTTPS and AMQP", protocols),
    ("Modbus", polling),
    ("Publishers at the broker", publishers),
    ("Subscribers at the broker", subscribers),
    ("Firmware", updates),
    ("Earlier builds, only with `--baseline`", earlier_builds),
];
const TIMES: &str = " ×";
/// RSS of one node differs by some MiB between restarts. This is that noise, divided by 100,000 devices.
const RSS_VARIES_BYTES: f64 = 64.0;

pub(super) struct Claim {
    pub(super) what: &'static str,
    pub(super) is_upper_bound: bool,
    pub(super) bound: f64,
    pub(super) measured: Measured,
}

pub(super) struct Measured {
    pub(super) value: Option<f64>,
    pub(super) unit: &'static str,
    /// The two figures of a ratio or a difference.
    pub(super) parts: Option<(f64, f64)>,
}

impl Claim {
    /// `None` if it was not measured.
    pub(super) fn is_reached(&self) -> Option<bool> {
        let value = self.measured.value?;
        Some(if self.is_upper_bound { value <= self.bound } else { value >= self.bound })
    }
}

fn at_most(what: &'static str, bound: f64, measured: Measured) -> Claim {
    Claim { what, is_upper_bound: true, bound, measured }
}

fn at_least(what: &'static str, bound: f64, measured: Measured) -> Claim {
    Claim { what, is_upper_bound: false, bound, measured }
}

fn plain(value: Option<f64>, unit: &'static str) -> Measured {
    Measured { value, unit, parts: None }
}

fn ratio(over: Option<f64>, under: Option<f64>) -> Measured {
    let parts = over.zip(under);
    Measured { value: parts.map(|(over, under)| over / under), unit: TIMES, parts }
}

fn excess(more: Option<f64>, less: Option<f64>, unit: &'static str) -> Measured {
    let parts = more.zip(less);
    Measured { value: parts.map(|(more, less)| more - less), unit, parts }
}

/// The ratio of two systems that took turns.
fn turns(figures: &Figures, row: Row, metric: &str, over: System, under: System) -> Measured {
    let parts = figures.get(row, over, metric).zip(figures.get(row, under, metric));
    Measured { value: figures.ratio(row, metric, over, under), unit: TIMES, parts }
}

fn ordinary_day(figures: &Figures) -> Vec<Claim> {
    use Row::{Day, DayCluster, DayRules, DaySlow, RulesLatency, Trickle};
    let reference = figures.get(Day, Reference, CPU);
    let cpu = |row, system| ratio(figures.get(row, system, CPU), reference);
    let written = |row, system| plain(figures.get(row, system, day::WRITTEN), " KB");
    let trickle = turns(figures, Trickle, day::WRITTEN, Drover1, Append);
    let [none, ten] = day::RULES_P99.map(|metric| figures.get(RulesLatency, NoDelay, metric));
    vec![
        at_most("`day`: CPU a message, to mosquitto and PostgreSQL", 1.5, cpu(Day, Drover1)),
        at_most("`day`: written a message", 1.0, written(Day, Drover1)),
        at_most(
            "`day-rules`: CPU a message, to that of `day`'s reference",
            2.2,
            cpu(DayRules, Drover1),
        ),
        at_most("`day-rules`: written a message", 1.3, written(DayRules, Drover1)),
        // These two bounds restate those of `earlier_builds`. That build took 2,229 and 1,235 µs where the reference took 96.
        at_most(
            "`day-slow`: CPU a message, to that of `day`'s reference",
            5.8,
            cpu(DaySlow, Drover1),
        ),
        at_most(
            "`day-cluster`: CPU a message, to that of `day`'s reference",
            3.85,
            cpu(DayCluster, Drover3),
        ),
        at_most("`day-slow`: written a message", 3.0, written(DaySlow, Drover1)),
        at_most("`day-cluster`: written a message", 4.0, written(DayCluster, Drover3)),
        at_most("one message a second: written, to an append and fsync", 1.5, trickle),
        at_most("p99 with ten rules, to none; commit delay 0", 2.0, ratio(ten, none)),
    ]
}

fn comparison(figures: &Figures) -> Vec<Claim> {
    use Row::{Fleet, Lasting, Latency, Reported, Single, Telemetry, Turns};
    let rate = |row, other| turns(figures, row, RATE, Drover3, other);
    let latency = |metric| plain(figures.get(Latency, NoDelay, metric), " ms");
    let p50 = turns(figures, Latency, P50, NoDelay, Nats);
    let cpu = turns(figures, Latency, CPU, Drover3, Nats);
    let total = |metric: &str| {
        let ours = figures.measured.iter().filter(|figure| compare::is_ours(figure.system));
        let counts = ours.filter(|figure| figure.metric == metric).map(|figure| figure.median);
        plain(counts.reduce(|sum, count| sum + count), "")
    };
    vec![
        at_least("2,000 connections, one in flight, to NATS", 1.5, rate(Fleet, Nats)),
        at_least("2,000 connections for minutes, with sealing, to NATS", 1.5, rate(Lasting, Nats)),
        at_least("100 connections, one in flight, to NATS", 1.0, rate(Turns, Nats)),
        // One and a half times the 3.74 that Drover reached with a Raft group for each shard.
        at_least("100 connections, 16 in flight, to NATS", 5.6, rate(Telemetry, Nats)),
        at_most("acknowledgement at 1,000/s, commit delay 0, p50, to NATS", 2.0, p50),
        at_most("acknowledgement at 1,000/s, commit delay 0, p50", 1.5, latency(P50)),
        at_most("acknowledgement at 1,000/s, commit delay 0, p99", 6.0, latency(P99)),
        at_most("CPU a message at 1,000/s, all nodes, to NATS", 0.7, cpu),
        at_least("reported patches to etcd's puts, 100 clients", 1.5, rate(Reported, Etcd)),
        at_least("telemetry to etcd's puts, 1,600 clients", 4.0, rate(Telemetry, Etcd)),
        at_least("one connection to etcd's puts, 1 client", 1.0, rate(Single, Etcd)),
        at_least("one node to three", 2.0, turns(figures, Telemetry, RATE, Drover1, Drover3)),
        at_most("connections that Drover lost in the comparison", 0.0, total(compare::LOST)),
        at_most("requests that it did not answer there", 0.0, total(compare::UNANSWERED)),
    ]
}

fn costs(figures: &Figures) -> Vec<Claim> {
    use Row::{Actors, Failover, Growth, Idle, IdleCpu, Offline, Restart, Small};
    let get = |row, metric, unit| plain(figures.get(row, Drover3, metric), unit);
    let [default, some, most] = hub::IDLE_CPU.map(|(metric, ..)| get(IdleCpu, metric, " %"));
    let offline = get(Offline, "bytes a device", " bytes");
    let few = figures.get(Growth, Drover3, "CPU us a message, 100 devices");
    let grown = |metric| ratio(figures.get(Growth, Drover3, metric), few);
    let devices = grown("CPU us a message, 1,000 of 100,000 devices");
    let messages = grown("CPU us a message, after 1,000,000 messages");
    let small = |what| at_most(what, 0.0, plain(figures.get(Small, Drover1, what), ""));
    let claims = [
        at_most("idle device, plain", 12.0, get(Idle, "KB a connection, plain", " KB")),
        at_most("idle device, TLS", 40.0, get(Idle, "KB a connection, TLS", " KB")),
        at_least(actors::KEPT, 1.0, get(Actors, actors::KEPT, "")),
        at_most("offline device, RSS (0, and what RSS varies by)", RSS_VARIES_BYTES, offline),
        at_most("CPU of an idle node, defaults", 3.0, default),
        at_most("CPU of an idle node, 16 groups", 3.0, some),
        at_most("CPU of an idle node, 256 groups", 10.0, most),
        at_most("leader killed to next acknowledgement, p99", 2000.0, get(Failover, P99, " ms")),
        at_most("restart of a full node", 5.0, get(Restart, "s until ready", " s")),
        at_most("CPU a message, devices × 10", 1.2, devices),
        at_most("CPU a message, messages × 10", 1.2, messages),
    ];
    claims.into_iter().chain(analysis::small::FAULTS.map(small)).collect()
}

fn overload(figures: &Figures) -> Vec<Claim> {
    let get = |row, metric, unit| plain(figures.get(row, Drover3, metric), unit);
    let none = |what| at_most(what, 0.0, get(Row::Surge, what, ""));
    let back = get(Row::Herd, "s until all are back", " s");
    let memory = get(Row::Herd, "KB a device at the peak", " KB");
    let elections = get(Row::Overload, "leader changes", "");
    let lost = get(Row::Overload, "connections lost or without an answer", "");
    vec![
        at_most("10,000 devices back after their node died", 30.0, back),
        at_most("peak memory for each device that comes back", 64.0, memory),
        at_most("up to 20,000 connections at full speed: leader changes", 0.0, elections),
        at_most("up to 20,000 connections at full speed: connections lost", 0.0, lost),
        at_least(surge::KEPT, 0.8, get(Row::Surge, surge::KEPT, TIMES)),
        none(surge::ELECTIONS),
        none(surge::LOST),
        none(surge::COMMANDS),
        none(surge::QUERIES),
        none(surge::ALARMS),
        at_most(surge::RECOVERY, 30.0, get(Row::Surge, surge::RECOVERY, " s")),
    ]
}

/// Each claim is about the worst run of all its cases.
fn recovered(figures: &Figures) -> Vec<Claim> {
    use recovery::Case::{Killed50, Killed70, Paused50, Paused70, Reconnect50, Starved50};
    use recovery::{ALARMS, Case, GIVEN_UP, SECONDS, WILLS};
    let worst = |cases: &[Case], figure, unit| {
        let most = |case: &Case| figures.most(Row::Recovery, Drover3, &case.metric(figure));
        plain(cases.iter().map(most).try_fold(0.0, |worst, most| Some(most?.max(worst))), unit)
    };
    let leader = |figure, unit| worst(&[Killed50, Killed70, Paused50, Paused70], figure, unit);
    vec![
        at_most("leader killed or paused: normal again", 30.0, leader(SECONDS, " s")),
        at_most("leader killed or paused: given up at healthy nodes", 0.0, leader(GIVEN_UP, "")),
        at_most("leader killed or paused: false wills", 0.0, leader(WILLS, "")),
        at_most("leader killed or paused: false alarms", 0.0, leader(ALARMS, "")),
        at_most(
            "a tenth of the CPU for 20 s: normal again",
            60.0,
            worst(&[Starved50], SECONDS, " s"),
        ),
        at_most("all reconnect by TLS: normal again", 60.0, worst(&[Reconnect50], SECONDS, " s")),
    ]
}

fn scaled(figures: &Figures) -> Vec<Claim> {
    let [three, six, nine] =
        scaling::SIZES.map(|(_, [_, rules])| figures.get(Row::Scaling, Drover3, rules));
    let [before, after] =
        [scaling::BEFORE, scaling::AFTER].map(|it| figures.get(Row::ScaleOut, Drover3, it));
    vec![
        at_least("ten rules: six nodes to three", 1.6, ratio(six, three)),
        at_least("ten rules: nine nodes to three", 2.2, ratio(nine, three)),
        at_least("ten rules: grown to six nodes under load, to three", 1.6, ratio(after, before)),
    ]
}

fn soaked(figures: &Figures) -> Vec<Claim> {
    let get = |metric, unit| plain(figures.get(Row::Soak, Drover3, metric), unit);
    let [memory, disk, p99] = soak::GROWN.map(|metric| get(metric, TIMES));
    vec![
        at_most("soak: memory in the last quarter, to the third", 1.05, memory),
        at_most("soak: disk in the last quarter, to the third", 1.1, disk),
        at_most("soak: p99 in the last quarter, to the third", 1.5, p99),
        at_most("soak: backlog of the rules or the route", 10.0, get(soak::BEHIND, " s")),
        at_most("soak: connections lost", 0.0, get(soak::LOST, "")),
        at_most("soak: normal after a killed node", 60.0, get(soak::RECOVERY, " s")),
    ]
}

fn members(figures: &Figures) -> Vec<Claim> {
    use Row::{Expansion, Grow, Handover, Shrink};
    let get = |row, metric, unit| plain(figures.get(row, Drover3, metric), unit);
    let copied = |row| get(row, "replicas copied to the ideal", TIMES);
    let sent = |row| get(row, "bytes sent to the ideal", TIMES);
    // More nodes on the same cores are slower, even when nothing moves. So compare with the lower of the two rates.
    let rate = |row| get(row, "throughput meanwhile to the less of before and after", TIMES);
    let [missing, lost] = [expansion::MISSING, expansion::LOST].map(|it| get(Expansion, it, ""));
    let [replicas, leaders, cpu] = expansion::UNEVEN.map(|metric| get(Expansion, metric, TIMES));
    vec![
        at_most("acknowledgement at a planned leader move, p99", 150.0, get(Handover, P99, " ms")),
        at_most("3 to 5 nodes: replicas copied to those that must be", 1.2, copied(Grow)),
        at_most("3 to 5 nodes: bytes sent to those that must be", 1.25, sent(Grow)),
        at_least("3 to 5 nodes: throughput meanwhile, to the slower size", 0.75, rate(Grow)),
        at_most("5 to 3 nodes: replicas copied to those that must be", 1.0, copied(Shrink)),
        at_most("5 to 3 nodes: bytes sent to those that must be", 1.25, sent(Shrink)),
        at_least("5 to 3 nodes: throughput meanwhile, to the slower size", 0.75, rate(Shrink)),
        at_most("1 to 9 nodes: acknowledged and lost", 0.0, missing),
        at_most("1 to 9 nodes: connections lost", 0.0, lost),
        at_most("9 nodes: most replicated shards, to the mean", 1.5, replicas),
        at_most("9 nodes: most led shards, to the mean", 1.5, leaders),
        at_most("9 nodes: most CPU, to the mean", 1.5, cpu),
    ]
}

fn aged_hub(figures: &Figures) -> Vec<Claim> {
    let claim = |(what, bound, unit): aged::Goal| {
        at_most(what, bound, plain(figures.get(Row::Aged, Drover3, what), unit))
    };
    aged::goals().map(claim).collect()
}

fn storage(figures: &Figures) -> Vec<Claim> {
    use analysis::{FEW_PER_SHARD, FLEET_SIZES, SMALL_HUB_SIZES};
    let size = |metric| plain(figures.get(Row::Storage, Drover1, metric), " bytes");
    let times = |metric| plain(figures.get(Row::Sealing, Drover3, metric), TIMES);
    let [sealed, unsealed] = read_ahead::CPU.map(|it| figures.get(Row::SealedRoute, Drover1, it));
    vec![
        at_most("sealed message with four readings and a timestamp", 12.0, size(FLEET_SIZES[0])),
        at_most("sealed message, 340 devices", 12.0, size(FEW_PER_SHARD)),
        at_most("sealed message, nine devices every ten minutes", 40.0, size(SMALL_HUB_SIZES[0])),
        at_least(sealing::BURST_RATIO, 0.95, times(sealing::BURST_RATIO)),
        at_least(sealing::LASTING, 0.8, times(sealing::LASTING)),
        at_most("CPU of a route for sealed messages, to unsealed", 3.0, ratio(sealed, unsealed)),
    ]
}

fn history(figures: &Figures) -> Vec<Claim> {
    use Row::{Analysis, History, Import, Late, Recent, Week, Year};
    use analysis::{MEANS, SQL_BUCKETS, device_time, recent};
    let ours = |row, metric| figures.get(row, Drover1, metric);
    let postgres = |row, metric| ratio(ours(row, metric), figures.get(row, Postgres, metric));
    let bodies = plain(ours(Analysis, analysis::BODIES).map(|ms| ms / 1e3), " s");
    let chart = plain(ours(History, analysis::BUCKETS), " ms");
    let [year, week] = device_time::CHARTS.map(|(metric, ..)| ours(Year, metric));
    let [hundred, thousand] = [Week, Analysis].map(|row| postgres(row, SQL_BUCKETS));
    let means = ratio(ours(Analysis, MEANS), figures.get(Analysis, DuckDb, MEANS));
    let within = |over, under| ratio(ours(Analysis, over), ours(Analysis, under));
    let scoped = within(analysis::SCOPED_MEANS, analysis::SELECTED_MEANS);
    let scanned = within(analysis::SCANNED, analysis::QUIET);
    let late = device_time::LATE.into_iter().filter_map(|metric| ours(Late, metric));
    let late = plain(late.reduce(f64::max), TIMES);
    let [sealed, imported, live] =
        [recent::SEALED, recent::IMPORTED, recent::LIVE].map(|metric| postgres(Recent, metric));
    vec![
        at_most("a week of one device by hour, among 100 million messages, p50", 30.0, chart),
        at_most("the chart of a year, to that of a week", 2.0, ratio(year, week)),
        at_most("SQL: a week of one of 100 devices, to PostgreSQL", 1.0, hundred),
        at_most("SQL: a week of one of 1,000 devices, to PostgreSQL", 1.0, thousand),
        at_most("SQL: mean by device, to DuckDB over the exported files", 2.0, means),
        at_most("SQL: the fleet's last day, sealed, to PostgreSQL", 1.0, sealed),
        at_most("SQL: the last day a minute after its import, to PostgreSQL", 3.0, imported),
        at_most("SQL: the last hour of live data, to PostgreSQL", 3.0, live),
        at_most("SQL: a scan of ten million bodies", 60.0, bodies),
        at_most("SQL in a scope, to the same statement with WHERE", 1.3, scoped),
        at_most("p99 of an acknowledgement while SQL scans everything, to without", 2.0, scanned),
        at_most("5 % of devices a day late, to none: the query that suffers most", 1.5, late),
        at_least("import, to PostgreSQL's COPY", 1.0, postgres(Import, device_time::IMPORTED)),
    ]
}

fn registry(figures: &Figures) -> Vec<Claim> {
    use Row::{Definitions, Jobs, Queries, Registrations};
    let get = |row, metric| figures.get(row, Drover3, metric);
    let within = |row, over, under| ratio(get(row, over), get(row, under));
    let tag = get(Queries, "by an indexed tag, 100 hits, p50 ms");
    let property = get(Queries, "by a property without an index, p50 ms");
    let indexed = get(Queries, "CPU us a change of an indexed tag");
    let desired = get(Queries, "CPU us a change of a desired property");
    let many = get(Definitions, "ms for a change, 10,000 definitions");
    let few = get(Definitions, "ms for a change, 100 definitions");
    let started = get(Definitions, "s to start a node, 10,000 definitions");
    let job = within(Jobs, jobs::BESIDE, jobs::ALONE);
    let registered = within(Registrations, registrations::REGISTERED, registrations::CONNECTED);
    vec![
        at_most("fleet query by an indexed tag, p50", 10.0, plain(tag, " ms")),
        at_most("fleet query by another property, p50", 1000.0, plain(property, " ms")),
        at_most("CPU of a twin change, with the index to without", 1.15, ratio(indexed, desired)),
        at_most("a change of a definition, among 10,000 to 100", 1.2, ratio(many, few)),
        at_most("start of a node with 10,000 definitions", 0.5, plain(started, " s")),
        at_least("telemetry while a job patches 100,000 twins, to telemetry alone", 0.7, job),
        at_least("registrations until connected to connects, both by TLS", 0.4, registered),
    ]
}

fn rules_and_assets(figures: &Figures) -> Vec<Claim> {
    use Row::{Assets, Formulas, NoAssets, RuleEngine, Rules, Targets};
    let one = |row, metric, unit| plain(figures.get(row, Drover1, metric), unit);
    let three = |row, metric, unit| plain(figures.get(row, Drover3, metric), unit);
    let [p50, p99] = [0_usize, 1].map(|place| {
        let get = |metrics: [&str; 2]| figures.get(RuleEngine, Drover3, metrics[place]);
        ratio(get(rules::COMMANDED), get(rules::ANSWERED))
    });
    let memory = one(RuleEngine, rules::MEMORY, " bytes");
    let [never, former] = plants::ENTRIES;
    vec![
        at_least(rules::ALL, 0.7, three(Rules, rules::ALL, TIMES)),
        at_least(rules::OTHERS, 0.98, three(Rules, rules::OTHERS, TIMES)),
        at_most("reading to command to an acknowledgement, p50", 2.0, p50),
        at_most("reading to command to an acknowledgement, p99", 4.0, p99),
        at_least("test of a rule, readings a second", 5e6, one(RuleEngine, rules::TESTED, "")),
        at_most("memory of a windowed rule for a device", 200.0, memory),
        at_most("rules up to date after a kill", 3.0, three(RuleEngine, rules::CAUGHT_UP, " s")),
        at_most(plants::COMPUTED, 0.5, one(Assets, plants::COMPUTED, TIMES)),
        at_most(plants::CONTROLLED[1], 1000.0, three(Targets, plants::CONTROLLED[1], " ms")),
        at_least(plants::FORMULAS, 0.85, three(Formulas, plants::FORMULAS, TIMES)),
        at_most(never, 0.0, one(NoAssets, never, "")),
        at_most(former, 0.0, one(NoAssets, former, "")),
    ]
}

fn control(figures: &Figures) -> Vec<Claim> {
    use Row::{Console, ControlRoom, Map, Overview};
    use console::{LOAD, LONG_TASKS, MAP_TASKS, PAINT, PIXEL, REST};
    let get = |row, metric, unit| plain(figures.get(row, Drover3, metric), unit);
    let used = |metric| turns(figures, ControlRoom, metric, Drover3, Unused);
    vec![
        at_most("console: first load", 150.0, get(Overview, LOAD, " KB")),
        at_most("console: 100,000 devices shown, slow CPU", 1500.0, get(Overview, PAINT, " ms")),
        at_most("console: long tasks in a minute of 20 charts", 0.0, get(Console, LONG_TASKS, "")),
        at_most("console: long tasks of a map of 10,000 devices", 0.0, get(Map, MAP_TASKS, "")),
        at_most("console: acknowledgement to pixel, p95", 250.0, get(Console, PIXEL, " ms")),
        at_most("console: 50 at rest, of a core", 5.0, get(Console, REST, " %")),
        at_least("telemetry with a control room, to without", 0.97, used(control_room::TELEMETRY)),
        at_least("logins with a control room, to without", 0.97, used(control_room::LOGINS)),
    ]
}

fn protocols(figures: &Figures) -> Vec<Claim> {
    use Row::{Amqp, AmqpIdle, CatchUp, Consumer, Https, Json};
    let within = |row, metrics: [&str; 2]| {
        let [over, under] = metrics.map(|metric| figures.get(row, Drover3, metric));
        ratio(over, under)
    };
    let requests = within(Https, [https::REQUESTS, https::MQTT]);
    let waiting = within(Consumer, amqp::DELAYS);
    let idle = |metric: &'static str| within(AmqpIdle, [metric, amqp::IDLE_MQTT]);
    vec![
        at_least("telemetry over HTTPS to MQTT with one in flight", 0.6, requests),
        at_least("reads of twins by JSON to gRPC", 0.7, within(Json, [https::JSON, https::GRPC])),
        at_least("telemetry over AMQP to MQTT", 0.8, within(Amqp, amqp::SENT)),
        at_least("a consumer catching up to the gRPC reader", 0.8, within(CatchUp, amqp::READ)),
        at_most("acknowledgement to a waiting consumer, to the acknowledgement, p50", 1.0, waiting),
        at_most("idle AMQP device to MQTT", 1.5, idle(amqp::IDLE_ALONE)),
        at_most("idle device on a shared AMQP connection to MQTT", 0.5, idle(amqp::IDLE_SHARED)),
    ]
}

fn polling(figures: &Figures) -> Vec<Claim> {
    let claim = |metric, bound, unit| {
        at_most(metric, bound, plain(figures.get(Row::Modbus, Drover1, metric), unit))
    };
    vec![
        claim(modbus::SKIPPED, 0.0, ""),
        claim(modbus::CPU, 2.0, TIMES),
        claim(modbus::WRITTEN[1], 500.0, " ms"),
    ]
}

fn publishers(figures: &Figures) -> Vec<Claim> {
    use Row::{Decoders, Owned, Sessions};
    use publishing::{AZURE, CBOR, JSON, Metrics, OWNED, SPARKPLUG, SUBSCRIBED};
    let ours = |row, [rate, _]: Metrics| figures.get(row, Drover3, rate);
    let azure = |row, load: Metrics| ratio(ours(row, load), ours(row, AZURE));
    let json = |load: Metrics| ratio(ours(Decoders, load), ours(Decoders, JSON));
    let nats = ratio(ours(Owned, SUBSCRIBED), figures.get(Owned, Nats, SUBSCRIBED[0]));
    let [alone, subscribed] = [OWNED, SUBSCRIBED].map(|load| azure(Sessions, load));
    vec![
        at_least("100 publishers to a persistent subscriber, to NATS", 2.0, nats),
        at_least("own topics to Azure's dialect", 0.9, azure(Owned, OWNED)),
        at_least("own topics and a subscriber to Azure's dialect", 0.6, azure(Owned, SUBSCRIBED)),
        at_least("100,000 offline sessions: own topics to Azure's dialect", 0.9, alone),
        at_least("100,000 offline sessions and a subscriber: to Azure's dialect", 0.6, subscribed),
        at_least("telemetry from CBOR to JSON", 0.7, json(CBOR)),
        at_least("telemetry from Sparkplug to JSON", 0.7, json(SPARKPLUG)),
    ]
}

fn subscribers(figures: &Figures) -> Vec<Claim> {
    let [qos_0, qos_1] = subscribing::DELIVERED.map(|metric| {
        let get = |system| figures.get(Row::Broadcast, system, metric);
        ratio(get(Drover1), get(Mosquitto))
    });
    let [azure, bare, filters] =
        subscribing::IDLE.map(|metric| figures.get(Row::Filters, Drover3, metric));
    let more = |less| excess(filters, less, " KB");
    let p99 = |metric| figures.get(Row::Retained, Drover3, metric);
    let slowed = |metric| ratio(p99(metric), p99(retained::QUIET));
    vec![
        at_least("deliveries to 5,000 subscribers at QoS 0, to mosquitto", 1.0, qos_0),
        at_least("deliveries to 5,000 subscribers at QoS 1, to mosquitto", 1.0, qos_1),
        at_most("idle device with three filters, more than in Azure's dialect", 1.0, more(azure)),
        at_most("idle device with three filters, more than without", 1.0, more(bare)),
        at_most("p99 with a million retained messages, to before", 2.0, slowed(retained::STORED)),
        at_most("p99 while a million are being retained", 2.0, slowed(retained::STORING)),
        at_most("p99 while a subscriber gets a million retained", 2.0, slowed(retained::READING)),
    ]
}

fn updates(figures: &Figures) -> Vec<Claim> {
    let get = |system, metric| figures.get(Row::Downloads, system, metric);
    let rate = ratio(get(Drover3, firmware::RATE), get(Nginx, firmware::RATE));
    let [unlimited, limited] = [firmware::BESIDE, firmware::BESIDE_LIMITED]
        .map(|metric| ratio(get(Drover3, metric), get(Drover3, firmware::QUIET)));
    let waiting = plain(figures.get(Row::Campaign, Drover1, firmware::WAITING), " bytes");
    let grown = plain(figures.get(Row::Image, Drover3, firmware::GROWN), " MB");
    vec![
        at_least("10,000 downloads of 1 MB without the rate limit, to nginx", 0.5, rate),
        at_most("p99 of telemetry beside unlimited downloads, to none", 2.0, unlimited),
        at_most("p99 of telemetry beside downloads at the default limit, to none", 2.0, limited),
        at_most("device in a campaign, RSS (0, and what RSS varies by)", RSS_VARIES_BYTES, waiting),
        at_most("memory of a node for an image of 2 GB", 100.0, grown),
    ]
}

/// Each target is about one change: the commit delay, an actor for each connection, or the control room.
fn earlier_builds(figures: &Figures) -> Vec<Claim> {
    use Row::{Actors, ControlRoom, DayCluster, DaySlow};
    use control_room::{LOGINS, TELEMETRY};
    let cpu = |row, ours| turns(figures, row, CPU, ours, Baseline);
    let get = |system, metric| figures.get(Actors, system, metric);
    let more = |metric, unit| excess(get(Drover3, metric), get(Baseline, metric), unit);
    let times = |metric| ratio(get(Drover3, metric), get(Baseline, metric));
    let room = |metric| turns(figures, ControlRoom, metric, Drover3, Baseline);
    vec![
        at_most("`day-slow`: CPU, to the earlier build", 0.25, cpu(DaySlow, Drover1)),
        at_most("`day-cluster`: CPU, to the earlier build", 0.3, cpu(DayCluster, Drover3)),
        at_most("actors: more RSS a connection", 6.0, more(actors::RSS, " KB")),
        at_most("actors: more heap a connection", 6.0, more(actors::HEAP, " KB")),
        at_most("actors: more idle CPU of three nodes", 1.0, more(actors::IDLE_CPU, " %")),
        at_least("actors: throughput, to the earlier build", 0.9, times(actors::RATE)),
        at_most("actors: failover, to the earlier build", 1.1, times(actors::FAILOVER)),
        at_least("telemetry with a control room, to the earlier build", 0.97, room(TELEMETRY)),
        at_least("logins with a control room, to the earlier build", 0.97, room(LOGINS)),
    ]
}
