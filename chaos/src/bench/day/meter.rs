//! Runs the sensors of an ordinary day, and divides the growth of counters by their messages.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::ensure;
use tokio::time::{Instant, sleep};

use crate::bench::compare::{P50, P99, RATE, SECONDS};
use crate::fleet::Fleet;
use crate::load::Payload;
use crate::load::paced::Paced;
use crate::peers::until_ok;
use crate::process::device_written_bytes;

pub(in crate::bench) const WRITTEN: &str = "KB written a message, block device";
const CONNECTED_MAX: Duration = Duration::from_mins(5);

/// Values by the names of their metrics.
pub(super) type Values = BTreeMap<&'static str, f64>;

/// The parameters of a run.
#[derive(Clone, Copy)]
pub(super) struct Plan {
    pub(super) devices: usize,
    /// Messages a second of all devices.
    pub(super) rate: u32,
    pub(super) duration: Duration,
}

impl Plan {
    pub(super) fn warm_up(self) -> Duration {
        self.duration / 2
    }

    /// Returns the growth of each of the `counters` per message, the writes to disk, and the latency.
    pub(super) async fn run(
        self,
        fleet: &Fleet,
        counters: impl AsyncFn() -> anyhow::Result<Values>,
    ) -> anyhow::Result<Values> {
        let mut load = Paced::sending(Payload::WithTime);
        load.add(fleet, 0..self.devices, Duration::from_secs(self.devices as u64) / self.rate);
        until_ok("the devices connect", CONNECTED_MAX, async || {
            let connects = load.connects();
            ensure!(connects >= self.devices as u64, "only {connects} have: check `ulimit -Hn`");
            Ok(())
        })
        .await?;
        sleep(self.warm_up()).await;

        let (written, before) = (device_written_bytes().await?, counters().await?);
        let (lost, begun) = (load.take().lost, Instant::now());
        sleep(self.duration).await;
        let (written, after) = (device_written_bytes().await? - written, counters().await?);
        let counts = load.take();
        let (report, lost) = (counts.report(begun.elapsed()), lost + counts.lost);
        ensure!(report.acked > 0, "{report}");

        let (messages, written) = (report.acked as f64, written as f64);
        let mut values = Values::from([
            (RATE, report.per_second),
            (SECONDS, report.seconds),
            (P50, report.p50_ms),
            (P99, report.p99_ms),
            (WRITTEN, written / 1e3 / messages),
            ("GB written a day", written / 1e9 * 86_400.0 / report.seconds),
            ("connections lost", lost as f64),
        ]);
        for (metric, count) in after {
            values.insert(metric, (count - before[metric]) / messages);
        }
        Ok(values)
    }
}
