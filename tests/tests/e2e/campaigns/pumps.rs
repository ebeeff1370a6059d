//! Pumps that speak the plain convention over MQTT, one step at a time, and an operator who uses the command line.

use std::net::SocketAddr;

use anyhow::{Context as _, Result, ensure};
use drover_core::firmware::state::{State, Status};
use drover_core::json::parse_object;
use drover_proto::admin::{GetDefinitionRequest, UpdateTwinRequest};
use drover_tests::clients::Device;
use drover_tests::nodes::{Nodes, program};
use drover_tests::{programs, until, until_ok};
use serde_json::{Value, json};
use tokio::process::Command;

use crate::queries::lines;

pub(super) const OLD: &str = "2.4.0";
pub(super) const NEW: &str = "2.5.0";

/// A cluster, and the node that the test calls.
pub(super) struct Hub {
    pub(super) nodes: Nodes,
    pub(super) node: usize,
}

pub(super) struct Pump {
    pub(super) id: String,
    pub(super) address: SocketAddr,
    key: String,
    connection: Option<Device>,
    /// The id of the last offer.
    pub(super) action: Value,
}

impl Hub {
    /// It has the images `pump:2.4.0` and `pump:2.5.0`.
    pub(super) async fn start(nodes: usize) -> Result<Self> {
        let hub = Self { nodes: Nodes::start(nodes).await?, node: 0 };
        hub.upload(OLD).await?;
        hub.upload(NEW).await?;
        Ok(hub)
    }

    pub(super) async fn upload(&self, version: &str) -> Result<()> {
        let admin = self.nodes.admin(self.node)?;
        admin.upload_firmware("pump", version, "pump.bin", version.as_bytes()).await?;
        Ok(())
    }

    /// Creates the pumps `KIND-0` and so on, with the tag `kind`. They run [`OLD`] on the hardware `a`.
    pub(super) async fn pumps(&self, kind: &str, count: usize) -> Result<Vec<Pump>> {
        let (admin, address) = (self.nodes.admin(self.node)?, self.nodes.mqtt(self.node));
        let mut pumps = Vec::new();
        for id in (0..count).map(|number| format!("{kind}-{number}")) {
            let key = admin.create_device(&id).await?;
            let mut pump = Pump { id, address, key, connection: None, action: Value::Null };
            pump.report(json!({ "version": OLD, "hardware": "a", "state": "running" })).await;
            self.tag(&pump, json!({ "kind": kind })).await?;
            pumps.push(pump);
        }
        Ok(pumps)
    }

    pub(super) async fn tag(&self, pump: &Pump, tags: Value) -> Result<()> {
        let (device_id, tags) = (pump.id.clone(), tags.to_string());
        let request = UpdateTwinRequest { device_id, tags, ..Default::default() };
        self.nodes.admin(self.node)?.twins.clone().patch_twin(request).await?;
        Ok(())
    }

    /// Runs `drover campaigns` with arguments that have no spaces.
    pub(super) async fn run(&self, arguments: &str) -> Result<String> {
        let arguments: Vec<_> = ["campaigns"].into_iter().chain(arguments.split(' ')).collect();
        self.nodes.drover(self.node, &arguments).await
    }

    /// Starts a campaign for [`NEW`] and the pumps of the kind that has its name. It has one phase and no soak time.
    pub(super) async fn campaign(&self, name: &str, options: &str) -> Result<()> {
        let plan =
            format!("--firmware pump:{NEW} --devices tags.kind='{name}' --phases 100% --soak 0s");
        self.run(format!("start {name} {plan} {options}").trim_end()).await.map(drop)
    }

    pub(super) async fn refuses(&self, arguments: &str, reason: &str) {
        let refused = self.run(arguments).await.expect_err(reason).to_string();
        assert!(refused.contains(reason), "{refused}");
    }

    /// The exit code and the last line of `drover campaigns watch`.
    pub(super) async fn watch(&self, name: &str) -> Result<(i32, String)> {
        let mut watch = Command::new(program()?);
        watch.args(["campaigns", "watch", name]).args(self.nodes.cli_arguments(self.node)?);
        let output = programs::output(&mut watch).await?;
        let last = String::from_utf8(output.stdout)?.lines().last().map(str::to_owned);
        Ok((output.status.code().context("a signal")?, last.unwrap_or_default()))
    }

    pub(super) async fn json(&self, arguments: &[&str]) -> Result<Vec<Value>> {
        lines(&self.nodes, self.node, arguments).await
    }

    /// The rows of `drover campaigns devices`, by id.
    pub(super) async fn devices(&self, name: &str) -> Vec<Value> {
        let list = async || self.json(&["campaigns", "devices", name]).await;
        let mut rows = until_ok("the devices", list).await;
        rows.sort_by_key(|row| row["deviceId"].to_string());
        rows
    }

    /// A device's firmware events.
    pub(super) async fn events(&self, pump: &Pump) -> Vec<Value> {
        let log = async || self.json(&["devices", "log", &pump.id, "--source", "firmware"]).await;
        until_ok("the log", log).await
    }

    /// The states in those events, such as `offered succeeded`.
    pub(super) async fn history(&self, pump: &Pump) -> String {
        let events = self.events(pump).await;
        let states = events.iter().filter_map(|event| event["body"]["state"].as_str());
        states.collect::<Vec<_>>().join(" ")
    }

    pub(super) async fn until(&self, name: &str, is_met: impl Fn(&State) -> bool) -> State {
        let state = async || {
            let request = GetDefinitionRequest { kind: "campaign".into(), name: name.into() };
            let found = self.nodes.admin(self.node)?.definitions.get_definition(request).await?;
            let document: Value = serde_json::from_str(&found.into_inner().document)?;
            let state = parse_object(document["state"].to_string().as_bytes()).unwrap_or_default();
            State::read(&state).map_err(anyhow::Error::msg)
        };
        let found = until(name, state, |state| state.as_ref().is_ok_and(&is_met)).await;
        found.expect("the condition was that it is Ok")
    }

    pub(super) async fn until_it_is(&self, name: &str, status: Status) -> State {
        self.until(name, |state| state.status == status).await
    }
}

impl Pump {
    /// Repeats a request until it succeeds, and connects again after each failure.
    async fn ask(&mut self, request: impl AsyncFn(&mut Device) -> Result<Value>) -> Value {
        let attempt = async || {
            let mut device = if let Some(device) = self.connection.take() {
                device
            } else {
                let mut device = Device::connect(self.address, &self.id, &self.key).await?;
                device.subscribe_twin().await?;
                device
            };
            let answer = request(&mut device).await?;
            self.connection = Some(device);
            anyhow::Ok(answer)
        };
        until_ok("a pump's request", attempt).await
    }

    pub(super) async fn report(&mut self, firmware: Value) {
        let patch = json!({ "firmware": firmware }).to_string();
        self.ask(async |device| {
            ensure!(device.report(&patch).await? == 204, "the report was refused");
            Ok(Value::Null)
        })
        .await;
    }

    pub(super) async fn send(&mut self, body: &str) {
        self.ask(async |device| device.send(body).await.map(|()| Value::Null)).await;
    }

    /// As after a crash, the new connection replaces one that was not closed.
    pub(super) async fn reconnect(&mut self) {
        let former = self.connection.take();
        self.desired().await;
        drop(former);
    }

    /// Reports on the last offer.
    pub(super) async fn say(&mut self, state: &str, version: &str) {
        self.report(json!({ "id": self.action, "state": state, "version": version })).await;
    }

    /// The offer in its desired properties, or null.
    pub(super) async fn desired(&mut self) -> Value {
        self.ask(async |device| Ok(device.twin().await?["desired"]["firmware"].take())).await
    }

    /// The offer, if it is a new one.
    async fn look(&mut self) -> Option<Value> {
        let offer =
            Some(self.desired().await).filter(|it| !it.is_null() && it["id"] != self.action)?;
        self.action = offer["id"].clone();
        Some(offer)
    }

    /// Waits for a new offer.
    pub(super) async fn offer(&mut self) -> Value {
        until("an offer", async || self.look().await, Option::is_some).await.unwrap_or_default()
    }

    /// Waits for an offer of this version, and reports that it runs it.
    pub(super) async fn install(&mut self, version: &str) {
        assert_eq!(self.offer().await["version"], version, "{}", self.id);
        self.say("running", version).await;
    }
}

/// Waits for a new offer to any of the pumps, and takes that one out of the list.
pub(super) async fn next_offered(pumps: &mut Vec<Pump>) -> Pump {
    let find = async || {
        for (index, pump) in pumps.iter_mut().enumerate() {
            if pump.look().await.is_some() {
                return Some(index);
            }
        }
        None
    };
    let index = until("an offer to a pump", find, Option::is_some).await;
    pumps.remove(index.unwrap_or_default())
}

/// Lets this many of the pumps install [`NEW`], and takes them out of the list.
pub(super) async fn update(pumps: &mut Vec<Pump>, count: usize) -> Vec<Pump> {
    let mut updated = Vec::new();
    for _ in 0..count {
        let mut pump = next_offered(pumps).await;
        pump.say("running", NEW).await;
        updated.push(pump);
    }
    updated
}

pub(super) async fn assert_no_offer(pumps: &mut [Pump]) {
    for pump in pumps {
        assert_eq!(pump.desired().await, Value::Null, "{}", pump.id);
    }
}
