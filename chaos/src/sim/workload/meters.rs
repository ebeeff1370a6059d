//! The meters of the [asset](crate::sim::assets). Every node sends for them, so they go on while any node can write.

use std::time::Duration;

use drover_cluster::Error;
use drover_cluster::core::change::Sender;
use drover_cluster::core::operations::Telemetry;
use futures::future::join_all;
use tokio::time::sleep;

use super::Workload;
use super::content::text;
use crate::sim::assets::{self, METERS};

const EVERY: Duration = Duration::from_secs(1);

impl Workload {
    pub(super) async fn measure(&self) {
        if self.plan.has_plant() {
            join_all((0..METERS.len()).map(|place| self.measure_often(place))).await;
        }
    }

    async fn measure_often(&self, place: usize) {
        while self.is_working() {
            if let Err(error) = self.send_samples(place).await {
                self.history.note(format_args!("{} has not sent: {error}", METERS[place]));
            }
            sleep(EVERY).await;
        }
    }

    /// Sends all samples that are not acknowledged yet.
    async fn send_samples(&self, place: usize) -> Result<(), Error> {
        let end_s = turmoil::sim_elapsed().unwrap_or_default().as_secs() + 1;
        let from_s = *self.history.lock().measured_s.entry(place).or_insert(end_s - 1);
        let Some(body) = assets::body(place, from_s..end_s) else { return Ok(()) };
        let device = assets::meter(place);
        let sender = Sender::Request(self.cluster.device(&device).await?.etag);
        self.cluster.ask(&device, Telemetry { sender, messages: vec![text(body)] }).await?;
        let mut history = self.history.lock();
        history.note(format_args!("{device} has sent the seconds {from_s} to {end_s}"));
        history.measured_s.entry(place).and_modify(|known| *known = end_s.max(*known));
        Ok(())
    }
}
