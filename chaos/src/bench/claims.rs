//! The targets, by subject, and the figures that decide each.
//!
//! A claim must be understood without its neighbours, because the page about performance lists only those that are missed.

use super::compare::{self, CPU, P50, P99, RATE};
use super::figures::Figures;
use super::figures::System::{self, Drover1, Drover3, Etcd, Nats, Postgres, Reference};
use super::{
    Row, amqp, broker, day, history, https, modbus, recovery, rules, scaling, sealed_route, soak,
};

type Claims = fn(&Figures) -> Vec<Claim>;

pub(super) const SUBJECTS: [(&str, Claims); 9] = [
    ("An ordinary day", ordinary_day),
    ("Beside NATS and etcd", comparison),
    ("Connections and failures", failures),
    ("More nodes", scaled),
    ("History", stored),
    ("Many rules", many_rules),
    ("Protocols", protocols),
    ("The broker", publishers),
    ("The soak", soaked),
];
const TIMES: &str = " ×";

pub(super) struct Claim {
    pub(super) what: &'static str,
    pub(super) is_upper_bound: bool,
    pub(super) bound: f64,
    pub(super) measured: Measured,
}

pub(super) struct Measured {
    pub(super) value: Option<f64>,
    pub(super) unit: &'static str,
    /// The two figures of a ratio.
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

/// The ratio of two systems that took turns.
fn turns(figures: &Figures, row: Row, metric: &str, over: System, under: System) -> Measured {
    let parts = figures.get(row, over, metric).zip(figures.get(row, under, metric));
    Measured { value: figures.ratio(row, metric, over, under), unit: TIMES, parts }
}

fn ordinary_day(figures: &Figures) -> Vec<Claim> {
    let cpu = turns(figures, Row::Day, CPU, Drover1, Reference);
    let written = plain(figures.get(Row::Day, Drover1, day::WRITTEN), " KB");
    vec![
        at_most("`day`: CPU a message, to mosquitto and PostgreSQL", 1.5, cpu),
        at_most("`day`: written a message", 1.0, written),
    ]
}

fn comparison(figures: &Figures) -> Vec<Claim> {
    use Row::{Lasting, Latency, Reported};
    let rate = |row, other| turns(figures, row, RATE, Drover3, other);
    let latency = |metric| plain(figures.get(Latency, Drover3, metric), " ms");
    let [p50, cpu] = [P50, CPU].map(|metric| turns(figures, Latency, metric, Drover3, Nats));
    let total = |metric: &str| {
        let ours = figures.measured.iter().filter(|figure| figure.system == Drover3);
        let counts = ours.filter(|figure| figure.metric == metric).map(|figure| figure.median);
        plain(counts.reduce(|sum, count| sum + count), "")
    };
    vec![
        at_least("2,000 connections for minutes, with sealing, to NATS", 1.5, rate(Lasting, Nats)),
        at_most("acknowledgement at 1,000/s, p50, to NATS", 2.0, p50),
        at_most("acknowledgement at 1,000/s, p50", 1.5, latency(P50)),
        at_most("acknowledgement at 1,000/s, p99", 6.0, latency(P99)),
        at_most("CPU a message at 1,000/s, all nodes, to NATS", 0.7, cpu),
        at_least("reported patches to etcd's puts, 100 clients", 1.5, rate(Reported, Etcd)),
        at_most("connections that Drover lost in the comparison", 0.0, total(compare::LOST)),
        at_most("requests that it did not answer there", 0.0, total(compare::UNANSWERED)),
    ]
}

fn failures(figures: &Figures) -> Vec<Claim> {
    use Row::{Failover, Herd, Idle, Recovery};
    use recovery::{ALARMS, Case, GIVEN_UP, SECONDS, WILLS};
    let get = |row, metric: &str, unit| plain(figures.get(row, Drover3, metric), unit);
    let killed = |figure, unit| get(Recovery, &Case::Killed50.metric(figure), unit);
    let back = get(Herd, "s until all are back", " s");
    let memory = get(Herd, "KB a device at the peak", " KB");
    vec![
        at_most("idle device, plain", 12.0, get(Idle, "KB a connection, plain", " KB")),
        at_most("idle device, TLS", 40.0, get(Idle, "KB a connection, TLS", " KB")),
        at_most("leader killed to next acknowledgement, p99", 2000.0, get(Failover, P99, " ms")),
        at_most("10,000 devices back after their node died", 30.0, back),
        at_most("peak memory for each device that comes back", 64.0, memory),
        at_most("busy node killed: normal again", 30.0, killed(SECONDS, " s")),
        at_most("busy node killed: given up at healthy nodes", 0.0, killed(GIVEN_UP, "")),
        at_most("busy node killed: false wills", 0.0, killed(WILLS, "")),
        at_most("busy node killed: false alarms", 0.0, killed(ALARMS, "")),
    ]
}

fn scaled(figures: &Figures) -> Vec<Claim> {
    let [three, six, nine] =
        scaling::SIZES.map(|(_, metric)| figures.get(Row::Scaling, Drover3, metric));
    vec![
        at_least("ten rules: six nodes to three", 1.6, ratio(six, three)),
        at_least("ten rules: nine nodes to three", 2.2, ratio(nine, three)),
    ]
}

fn stored(figures: &Figures) -> Vec<Claim> {
    use history::{CHARTS, FEW_PER_SHARD, FLEET_SIZES, SMALL_HUB_SIZES, SQL_BUCKETS};
    let size = |metric| plain(figures.get(Row::Storage, Drover1, metric), " bytes");
    let [sealed, unsealed] = sealed_route::CPU.map(|it| figures.get(Row::SealedRoute, Drover1, it));
    let [year, week] = CHARTS.map(|(metric, ..)| figures.get(Row::Year, Drover1, metric));
    let sql = turns(figures, Row::Week, SQL_BUCKETS, Drover1, Postgres);
    vec![
        at_most("sealed message with four readings and a timestamp", 12.0, size(FLEET_SIZES[0])),
        at_most("sealed message, 340 devices", 12.0, size(FEW_PER_SHARD)),
        at_most("sealed message, nine devices every ten minutes", 40.0, size(SMALL_HUB_SIZES[0])),
        at_most("CPU of a route for sealed messages, to unsealed", 3.0, ratio(sealed, unsealed)),
        at_most("the chart of a year, to that of a week", 2.0, ratio(year, week)),
        at_most("SQL: a week of one of 100 devices, to PostgreSQL", 1.0, sql),
    ]
}

fn many_rules(figures: &Figures) -> Vec<Claim> {
    let claim = |metric, bound| {
        at_least(metric, bound, plain(figures.get(Row::Rules, Drover3, metric), TIMES))
    };
    vec![claim(rules::ALL, 0.7), claim(rules::OTHERS, 0.98)]
}

fn protocols(figures: &Figures) -> Vec<Claim> {
    use Row::{Amqp, CatchUp, Consumer, Https};
    let within = |row, metrics: [&str; 2]| {
        let [over, under] = metrics.map(|metric| figures.get(row, Drover3, metric));
        ratio(over, under)
    };
    let polling = |metric, bound, unit| {
        at_most(metric, bound, plain(figures.get(Row::Modbus, Drover1, metric), unit))
    };
    let requests = within(Https, [https::REQUESTS, https::MQTT]);
    let waiting = within(Consumer, amqp::DELAYS);
    vec![
        at_least("telemetry over HTTPS to MQTT with one in flight", 0.6, requests),
        at_least("telemetry over AMQP to MQTT", 0.8, within(Amqp, amqp::SENT)),
        at_least("a consumer catching up to the gRPC reader", 0.8, within(CatchUp, amqp::READ)),
        at_most("acknowledgement to a waiting consumer, to the acknowledgement, p50", 1.0, waiting),
        polling(modbus::SKIPPED, 0.0, ""),
        polling(modbus::CPU, 2.0, TIMES),
        polling(modbus::WRITTEN[1], 500.0, " ms"),
    ]
}

fn publishers(figures: &Figures) -> Vec<Claim> {
    use broker::{AZURE, OWNED, SUBSCRIBED};
    let [azure, owned, subscribed] =
        [AZURE, OWNED, SUBSCRIBED].map(|[rate, _]| figures.get(Row::Owned, Drover3, rate));
    let nats = figures.get(Row::Owned, Nats, SUBSCRIBED[0]);
    vec![
        at_least(
            "100 publishers to a persistent subscriber, to NATS",
            2.0,
            ratio(subscribed, nats),
        ),
        at_least("own topics to Azure's dialect", 0.9, ratio(owned, azure)),
        at_least("own topics and a subscriber to Azure's dialect", 0.6, ratio(subscribed, azure)),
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
