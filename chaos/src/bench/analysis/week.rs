//! A node that stores a week of readings: one message a minute from each device, all sealed.
//!
//! The node is restarted with a later clock after each part of the load, so that the messages cover the week.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use drover_proto::admin::{DeleteDefinitionRequest, PutDefinitionRequest};

use crate::bench::hub::{DEVICES, RESTART_TIMEOUT, SHARDS_PER_NODE};
use crate::bench::sealing::{SEALED_BYTES, counter, until_sealed};
use crate::faketime::{self, WallClock};
use crate::fleet::Fleet;
use crate::load::{Kind, closed};
use crate::nodes::backend::Backend;
use crate::nodes::{Nodes, Place};
use crate::peers::until_ok;

pub(super) const HOUR_S: i64 = 3_600;
pub(super) const WEEK_S: i64 = 7 * 24 * HOUR_S;
/// Times at which messages come.
pub(super) const PARTS: usize = 7;
/// Of each device in a part.
const MESSAGES: usize = 24 * 60;
const WINDOW: u16 = 16;
const PATIENCE: Duration = Duration::from_mins(20);
const SETTINGS: [(&str, &str); 3] = [
    ("DROVER_RETENTION__AGE", "30d"),
    ("DROVER_RETENTION__BYTES", "64GiB"),
    ("DROVER_STORAGE__SEAL_AFTER", "1s"),
];

pub(super) struct Week {
    pub(super) nodes: Nodes,
    pub(super) fleet: Fleet,
    pub(super) devices: usize,
    pub(super) sealed_bytes: f64,
}

impl Week {
    pub(super) async fn send(devices: usize) -> anyhow::Result<Self> {
        let library =
            faketime::library().context("libfaketime is missing: apt install faketime")?;
        let folder = tempfile::tempdir()?;
        let clock = WallClock::new(folder.path().join("clock"))?;
        clock.set(-WEEK_S)?;
        let settings = SETTINGS.map(|(key, value)| (key.to_owned(), value.to_owned())).to_vec();
        let shifted = [&settings[..], &clock.environment(&library)].concat();
        let place = Place { environment: shifted.clone(), ..Place::default() };
        let nodes = Nodes::start_at(vec![place], SHARDS_PER_NODE).await?;
        let fleet = nodes.fleet(DEVICES);
        nodes.admin().create_devices(&fleet, 0..devices).await?;
        let mut week = Self { nodes, fleet, devices, sealed_bytes: 0.0 };
        for left in (0..PARTS).rev() {
            week.send_part().await?;
            // A node counts from its start.
            week.sealed_bytes += counter(&week.nodes, SEALED_BYTES).await?;
            week.nodes.kill(0).await?;
            clock.set(-WEEK_S / PARTS as i64 * left as i64)?;
            // With libfaketime every look at a clock takes a lock, so the node that is measured runs without it.
            week.nodes.restart_with(0, if left == 0 { &settings } else { &shifted }.clone())?;
            week.nodes.until_led(RESTART_TIMEOUT).await?;
        }
        until_sealed(&week.nodes).await?;
        week.sealed_bytes += counter(&week.nodes, SEALED_BYTES).await?;
        Ok(week)
    }

    pub(super) fn messages(&self) -> usize {
        self.devices * MESSAGES * PARTS
    }

    async fn send_part(&self) -> anyhow::Result<()> {
        let plan = closed::Plan::new(Kind::Readings, self.devices, WINDOW, PATIENCE);
        let plan =
            closed::Plan { warm_up: Duration::ZERO, requests_max: Some(MESSAGES as u64), ..plan };
        let report = closed::run(&self.fleet, &plan).await?;
        ensure!(report.failed_connections == 0 && report.unanswered == 0, "{report}");
        tracing::info!(report.per_second, "a day is sent");
        Ok(())
    }

    /// Writes everything into a folder, by a route.
    pub(super) async fn export(&self, backend: &Backend, folder: &Path) -> anyhow::Result<()> {
        let document = serde_json::json!({
            "source": "telemetry",
            "url": format!("file://{}", folder.display()),
            "format": "parquet",
            "start": "beginning",
            "every": 1,
        });
        let (kind, name) = ("route".to_owned(), "archive".to_owned());
        let delete = DeleteDefinitionRequest {
            kind: kind.clone(),
            name: name.clone(),
            ..Default::default()
        };
        let put = PutDefinitionRequest {
            kind,
            name,
            document: document.to_string(),
            ..Default::default()
        };
        backend.definitions.clone().put_definition(put).await?;
        until_ok("all messages are exported", PATIENCE, async || {
            let sent = counter(&self.nodes, "drover_followers_sent_messages_total").await?;
            ensure!(sent >= self.messages() as f64, "{sent} are");
            Ok(())
        })
        .await?;
        backend.definitions.clone().delete_definition(delete).await?;
        Ok(())
    }
}
