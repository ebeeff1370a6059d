//! Campaigns and jobs at one node: an operator who starts them, and the pumps that take the updates ([`crate::rollouts`]).
//!
//! Every node acts for the operator and for all pumps, so both outlive any node. The simulation has no files, so its firmware has
//! no bytes.

use std::time::Duration;

use drover_cluster::Error;
use drover_cluster::core::change::{Condition, Sender};
use drover_cluster::core::definitions::{ABSENT, Kind};
use drover_cluster::core::document::Object;
use drover_cluster::core::firmware::decision::Control;
use drover_cluster::core::firmware::state::State;
use drover_cluster::core::ids::DeviceId;
use drover_cluster::core::json::{parse_object, render_object};
use drover_cluster::core::operations::PatchReported;
use futures::future::join;
use rand::Rng as _;
use rand::rngs::StdRng;
use serde_json::{Value, json};
use tokio::time::sleep;

use super::Workload;
use crate::rollouts::{Order, PUMPS, ROUNDS_MIN, Round, pumps};
use crate::sim::history::Phase;

const FAST_NETWORK: Duration = Duration::from_millis(2);
const OPERATOR_PAUSE: Duration = Duration::from_millis(200);
/// The pause before a node acts for the next pump.
const PUMP_PAUSE: Duration = Duration::from_millis(100);

impl Workload {
    /// Runs until all campaigns and jobs have ended after the faults.
    pub(super) async fn roll_out(&self, mut draw: StdRng) {
        let is_rolling = || {
            let history = self.history.lock();
            self.plan.has_rollouts() && !history.has_rolled_out && history.phase < Phase::Final
        };
        let operator = async {
            while is_rolling() {
                sleep(OPERATOR_PAUSE).await;
                if let Err(error) = self.operate().await {
                    self.history.note(format_args!("node {}: no rollout: {error}", self.node));
                }
            }
        };
        let devices = async {
            let pumps: Vec<_> = pumps().collect();
            for pump in pumps.iter().cycle().skip(draw.random_range(0..PUMPS)) {
                if !is_rolling() {
                    break;
                }
                sleep(PUMP_PAUSE).await;
                if let Err(error) = self.update(pump).await {
                    self.history.note(format_args!("{pump} at node {}: {error}", self.node));
                }
            }
        };
        join(operator, devices).await;
    }

    async fn operate(&self) -> Result<(), Error> {
        let all = |kind| self.cluster.definitions(kind, None, 1000);
        let (campaigns, jobs) = (all(Kind::Campaign)?, all(Kind::Job)?);
        let campaigns = campaigns.iter().filter_map(|definition| definition.campaign());
        let states: Vec<State> = campaigns.map(|campaign| (*campaign.state).clone()).collect();
        let is_working = self.is_working();
        // Faults often leave time for only one round. Where a second costs little, it follows, so that rollbacks are tested.
        let is_owed = states.len() < ROUNDS_MIN && self.plan.latency_max <= FAST_NETWORK;
        let order = self.history.lock().rollouts.order(&states, is_working || is_owed);
        match order {
            Order::Start(round) => self.start(round).await?,
            Order::RollBack(round) => {
                self.history.note(format_args!("node {} rolls back {}", self.node, round.name()));
                self.cluster.control_campaign(&round.name(), Control::Rollback, "sim").await?;
            }
            Order::Rest if jobs.iter().filter_map(|it| it.job()).all(|job| job.end.is_some()) => {
                self.history.lock().has_rolled_out |= !is_working;
            }
            Order::Wait | Order::Rest => {}
        }
        Ok(())
    }

    async fn start(&self, round: Round) -> Result<(), Error> {
        let name = round.name();
        self.history.note(format_args!("node {} starts {name}", self.node));
        let hash = |digits: usize| format!("{:0digits$x}", round.0);
        let firmware = json!({"file": "pump.bin", "size": 1, "sha256": hash(64), "sha1": hash(40), "md5": hash(32)});
        self.cluster
            .define(Kind::Firmware, &round.firmware(), Condition::Any, object(&firmware))
            .await?;
        if self.cluster.definition(Kind::Job, &name).is_err() {
            let job = self.cluster.prepare_job(object(&round.job()))?;
            self.cluster.define(Kind::Job, &name, ABSENT, job).await?;
        }
        let campaign = self.cluster.prepare_campaign(object(&round.campaign()))?;
        self.cluster.define(Kind::Campaign, &name, ABSENT, campaign).await.map(drop)
    }

    /// Reads a pump's twin and reports, unless the pump has reported at another node meanwhile.
    async fn update(&self, pump: &DeviceId) -> Result<(), Error> {
        let twin = self.cluster.twin(pump).await?;
        let [desired, reported] = [&twin.desired, &twin.reported].map(|it| value(&it.properties));
        let patch = self.history.lock().rollouts.react(pump.as_str(), &desired, &reported);
        let Some(patch) = patch else { return Ok(()) };
        self.history.note(format_args!("{pump} at node {} reports {patch}", self.node));
        let Some(identity) = self.cluster.credentials(pump).await? else { return Ok(()) };
        let (sender, expected) = (Sender::Request(identity.etag), Some(twin.reported.version));
        self.cluster
            .ask(pump, PatchReported { sender, expected, patch: object(&patch) })
            .await
            .map(drop)
    }
}

fn object(value: &Value) -> Object {
    parse_object(value.to_string().as_bytes()).expect("a small object")
}

fn value(object: &Object) -> Value {
    serde_json::from_str(&render_object(object)).expect("it is JSON")
}
