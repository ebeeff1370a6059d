//! Draws the timetable of a kill test from its seed.

use std::time::Duration;

use anyhow::Context as _;
use drover_core::ids::{ShardCount, ShardId};
use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};

/// Sizes and times of a run.
#[derive(Debug, Clone)]
#[expect(clippy::struct_excessive_bools, reason = "each turns on a part of the workload")]
pub struct Plan {
    pub seed: u64,
    pub duration: Duration,
    pub nodes: usize,
    pub shards: u32,
    /// The number of Raft groups to begin with.
    pub groups: u32,
    /// Devices that only send.
    pub devices: usize,
    /// Devices that get commands and calls.
    pub recipients: usize,
    /// Whether campaigns and jobs run, on devices of their own.
    pub has_rollouts: bool,
    /// Whether further devices send and get commands over AMQP, and consumers read at the Event Hubs endpoint.
    pub has_amqp: bool,
    /// Whether clients of the broker publish and subscribe.
    pub has_broker: bool,
    /// Whether a rule lets a tank command a pump in another shard, an asset there adds up two devices, and a contact gets alarms.
    /// The hub then also polls a Modbus unit.
    pub has_actions: bool,
    /// Messages a second from each device. All together are half of what two busy cores can do; more would only produce
    /// time-outs.
    pub rate: u32,
    /// How far the clocks of nodes may differ from ours, in milliseconds.
    pub skew_ms: u64,
    /// With fewer acknowledged messages than this, the run proves nothing and does not pass.
    pub acknowledged_min: u64,
}

impl Plan {
    pub fn new(seed: u64, duration: Duration) -> Self {
        let (devices, rate) = (48, 20);
        let offered = duration.as_secs() * devices as u64 * u64::from(rate);
        Self {
            seed,
            duration,
            nodes: 3,
            shards: 8,
            // As by default, each node leads one.
            groups: 3,
            devices,
            recipients: 12,
            has_rollouts: true,
            has_amqp: true,
            has_broker: false,
            has_actions: false,
            rate,
            // Nodes share our clock. The margin covers adjustments by `adjtime` during a run.
            skew_ms: 50,
            acknowledged_min: offered / 4,
        }
    }

    pub(super) fn shard_of(&self, device: &str) -> anyhow::Result<u32> {
        let shards = ShardCount::new(self.shards).context("a cluster has 1 to 4096 shards")?;
        Ok(ShardId::of(&device.parse()?, shards).number())
    }

    /// An endless sequence of faults. The run uses as many as it has time for.
    pub(super) fn faults(&self) -> impl Iterator<Item = Fault> {
        let mut random = StdRng::seed_from_u64(self.seed);
        let (nodes, shards) = (self.nodes, self.shards);
        std::iter::repeat_with(move || {
            let calm = Duration::from_millis(random.random_range(1_000..4_000));
            let down = Duration::from_millis(random.random_range(500..6_000));
            // Mostly a leader, because devices do not notice the death of a follower.
            let target = if random.random_bool(0.75) {
                Target::LeaderOf(random.random_range(0..shards))
            } else {
                Target::Node(random.random_range(0..nodes))
            };
            Fault { calm, target, down }
        })
    }
}

/// One fault: after `calm`, the target is killed, and it is restarted after `down`.
#[derive(Debug, Clone, Copy)]
pub(super) struct Fault {
    pub(super) calm: Duration,
    pub(super) target: Target,
    pub(super) down: Duration,
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Target {
    LeaderOf(u32),
    Node(usize),
}
