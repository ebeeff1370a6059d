//! Measures how long a busy cluster needs after a disturbance, and what its devices suffer meanwhile.
//!
//! Each case has a new cluster of three nodes with a CPU quota each. [`super::site`] has the load, and decides what is normal.

use anyhow::Context as _;
use clap::ValueEnum;

use super::figures::System;
use super::hub::{SHARDS, until_spread};
use super::incidents::Incidents;
use super::site::{Disturbance, Site};
use super::{Options, Row, Sitting, input};
use crate::cgroup::Quotas;
use crate::nodes::{NodeSetup, Nodes};

pub(super) const SECONDS: &str = "s until normal";
pub(super) const GIVEN_UP: &str = "connections given up at healthy nodes";
const CLOSED: &str = "connections closed by healthy nodes";
pub(super) const WILLS: &str = "false wills";
pub(super) const ALARMS: &str = "devices with a false alarm";
const REFUSED: &str = "logins refused by healthy nodes";

const NODES: usize = 3;
const DEVICES: usize = 24_000;

/// A disturbance. The number is the share of a node's quota that one calm leader of all shards uses.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum Case {
    /// The node that leads most shards is killed, and is back 30 s later.
    #[value(name = "killed-50")]
    Killed50,
    #[value(name = "killed-70")]
    Killed70,
    /// That node is paused for 5 s.
    #[value(name = "paused-50")]
    Paused50,
    #[value(name = "paused-70")]
    Paused70,
    /// All nodes get a tenth of their CPU for 20 s.
    #[value(name = "starved-50")]
    Starved50,
    /// All devices reconnect at once, over TLS.
    #[value(name = "reconnect-50")]
    Reconnect50,
}

impl Case {
    /// The name of one of its figures.
    pub(super) fn metric(self, figure: &str) -> String {
        let value = self.to_possible_value().expect("no case is hidden");
        format!("{}: {figure}", value.get_name())
    }
}

pub(super) async fn all(sitting: &mut Sitting) {
    if sitting.options.wants(Row::Recovery) {
        let result = Box::pin(measure(sitting)).await;
        sitting.note("recovery", result);
    }
}

async fn measure(sitting: &mut Sitting) -> anyhow::Result<()> {
    let options = sitting.options.clone();
    let devices = options.connected().unwrap_or(options.scaled(DEVICES));
    let half = match options.quota {
        Some(cores) => cores,
        None => 2.0 * calm_leader(devices).await?,
    };
    eprintln!("recovery: to keep these quotas, pass --connected {devices} --quota {half:.3}");
    sitting.add(Row::Recovery, System::Drover3, "devices", vec![devices as f64]);
    sitting.add(Row::Recovery, System::Drover3, "cores of a node at 50 %", vec![half]);
    for &case in &options.cases {
        let quotas = Quotas::create(NODES)?;
        let mut add = |figure: &str, value: f64| {
            eprintln!("recovery: {}: {value}", case.metric(figure));
            sitting.add(Row::Recovery, System::Drover3, &case.metric(figure), vec![value]);
        };
        let result = run(&options, case, devices, (&quotas, half), &mut add).await;
        sitting.note(&case.metric("the run"), result);
        quotas.remove().await?;
    }
    Ok(())
}

/// The cores that the leader of a single group uses.
async fn calm_leader(devices: usize) -> anyhow::Result<f64> {
    let nodes = Nodes::start_in(vec![NodeSetup::default(); NODES], SHARDS, Some(1)).await?;
    let mut site = Site::open(nodes, &input::ten_rules(), false).await?;
    site.grow_to(devices).await?;
    site.watch("one group settles").await?;
    let cores = site.watch("one group is calm").await?;
    cores.into_iter().reduce(f64::max).context("there is no node")
}

/// `half` is the quota at 50 %. Figures are added one by one, because a collapsed hub may fail to give the later ones.
async fn run(
    options: &Options,
    case: Case,
    devices: usize,
    (quotas, half): (&Quotas, f64),
    add: &mut impl FnMut(&str, f64),
) -> anyhow::Result<()> {
    let (disturbance, percent) = match case {
        Case::Killed50 => (Disturbance::Killed, 50.0),
        Case::Killed70 => (Disturbance::Killed, 70.0),
        Case::Paused50 => (Disturbance::Paused, 50.0),
        Case::Paused70 => (Disturbance::Paused, 70.0),
        Case::Starved50 => (Disturbance::Starved(quotas, half), 50.0),
        Case::Reconnect50 => (Disturbance::Reconnect, 50.0),
    };
    let nodes =
        Nodes::start_at((0..NODES).map(|node| quotas.setup(node)).collect(), SHARDS).await?;
    until_spread(&nodes).await?;
    let mut site = Site::open(nodes, &input::ten_rules(), case == Case::Reconnect50).await?;
    site.grow_to(devices).await?;
    // The last devices have been silent since their registration, until the rules have read their first samples.
    site.watch("the fleet settles").await?;
    site.alarm_on_silence().await?;
    // A new rule makes each shard replay its messages, and save the state of all its devices.
    site.watch("the rules start again").await?;
    let (cores, mut incidents) = (half * 50.0 / percent, Incidents::default());
    incidents.look(&site.nodes).await;
    quotas.set(cores)?;
    site.watch(&format!("each node has {cores:.3} cores")).await?;

    let recovered = site.recover(disturbance).await;
    quotas.lift()?;
    std::fs::create_dir_all(&options.samples)?;
    site.nodes.copy_logs(&options.samples)?;
    let recovery = recovered?;
    add(SECONDS, recovery.seconds);
    add(GIVEN_UP, recovery.healthy.given_up as f64);
    add(CLOSED, recovery.healthy.closed as f64);
    add(REFUSED, recovery.healthy.refused as f64);
    incidents.look(&site.nodes).await;
    eprintln!("recovery: {incidents}");
    add(ALARMS, site.false_alarms().await? as f64);
    add(WILLS, site.false_wills().await? as f64);
    Ok(())
}
