//! Measures what users, scopes and notifications cost the devices: the rates of telemetry and of logins.
//!
//! A cluster that uses these features takes turns with one that does not, and with an earlier build if `--baseline` names one.
//! Encryption and the audit log are on in both clusters of this build, so only the earlier build shows their cost.
//! Every turn has a new cluster, and the order reverses in each round.

use std::path::Path;

use anyhow::ensure;
use serde_json::json;

use super::figures::System;
use super::hub::{DEVICES, SHARDS, until_spread};
use super::{Options, Row, Sitting};
use crate::load::{Kind, closed, idle};
use crate::nodes::{Nodes, Shape};

pub(super) const TELEMETRY: &str = "messages a second, 100 connections with 16 in flight";
pub(super) const LOGINS: &str = "logins a second, without TLS";
const CONNECTIONS: usize = 100;
const WINDOW: u16 = 16;
const LOGGING_IN: usize = 10_000;

pub(super) async fn all(sitting: &mut Sitting) {
    if sitting.options.wants(Row::ControlRoom) {
        let result = take_turns(sitting).await;
        sitting.note("control room", result);
    }
}

async fn take_turns(sitting: &mut Sitting) -> anyhow::Result<()> {
    let options = sitting.options.clone();
    let mut systems = vec![(System::Unused, None), (System::Drover3, None)];
    systems.extend(options.baseline.as_deref().map(|program| (System::Baseline, Some(program))));
    let mut taken: Vec<_> = systems.into_iter().map(|system| (system, Vec::new())).collect();
    for _ in 0..options.repeats() {
        for ((system, program), turns) in &mut taken {
            turns.push(turn(*system, *program, &options).await?);
        }
        taken.reverse();
    }
    for ((system, _), turns) in taken {
        let (telemetry, logins) = turns.into_iter().unzip();
        sitting.add(Row::ControlRoom, system, TELEMETRY, telemetry);
        sitting.add(Row::ControlRoom, system, LOGINS, logins);
    }
    Ok(())
}

/// The rates of telemetry and of logins.
async fn turn(
    system: System,
    program: Option<&Path>,
    options: &Options,
) -> anyhow::Result<(f64, f64)> {
    let shape = Shape { nodes: 3, shards: SHARDS, groups: None };
    let mut nodes = match program {
        Some(program) => Nodes::start_program(program.to_owned(), &shape).await?,
        None => Nodes::start(&shape).await?,
    };
    let (fleet, count) = (nodes.fleet(DEVICES), options.scaled(LOGGING_IN).max(CONNECTIONS));
    nodes.admin().create_devices(&fleet, 0..count).await?;
    if system == System::Drover3 {
        use_features(&nodes).await?;
    }
    until_spread(&nodes).await?;
    let plan = closed::Plan::new(Kind::Telemetry, CONNECTIONS, WINDOW, options.short_duration());
    let telemetry = closed::run(&fleet, &plan).await?;
    ensure!(telemetry.failed_connections == 0 && telemetry.acked > 0, "{telemetry}");
    let (_links, logins) = idle::connect(&fleet, 0..count).await?;
    nodes.check_alive()?;
    Ok((telemetry.per_second, logins.per_second))
}

/// Defines a user with a scope, a contact and a notification.
pub(super) async fn use_features(nodes: &Nodes) -> anyhow::Result<()> {
    let scope = "tags.site = 'north'";
    let mail = json!({ "type": "mail", "from": "hub@example.com", "to": ["shift@example.com"] });
    let definitions = [
        ("user", json!({ "role": "operator", "password": "night shift north", "scope": scope })),
        // No alarm is raised, so nothing connects to this mail server.
        (
            "route",
            json!({ "source": "alarms", "url": "smtp+plain://127.0.0.1:1", "contact": mail }),
        ),
        ("notification", json!({ "devices": scope, "steps": [{ "contacts": ["bench"] }] })),
    ];
    for (kind, document) in definitions {
        nodes.admin().define(kind, "bench", &document.to_string()).await?;
    }
    Ok(())
}
