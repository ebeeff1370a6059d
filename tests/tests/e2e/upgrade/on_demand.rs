//! `make upgrade-test`: upgrades a loaded cluster from a real earlier build, then compares the stores of its nodes.

use std::collections::BTreeMap;

use anyhow::{Result, bail, ensure};
use drover_chaos::nodes::ENCRYPTION_KEY;
use drover_cluster::storage::{
    self, MasterKey, Order, RocksStorage, ScanLimit, Settings, Storage, Table, keys,
};
use drover_core::level::FeatureLevel;
use drover_proto::admin::{ClusterStatus, GetDefinitionRequest, PutDefinitionRequest};
use drover_tests::clients::Admin;
use drover_tests::nodes::{Build, Nodes};
use drover_tests::until;
use serde_json::json;

use super::{DEVICES, Fleet, check_nothing_is_lost, status, upgrade};

const NODES: usize = 3;
const ATTEMPTS_MAX: usize = 10;

/// The applied records of all groups of a node, by table and key.
type Records = BTreeMap<(Table, Vec<u8>), Vec<u8>>;

#[tokio::test]
async fn an_upgrade_from_an_earlier_build_loses_nothing_and_the_replicas_agree() -> Result<()> {
    let mut nodes = Nodes::start_as(NODES, Build::Earlier).await?;
    let fleet = Fleet::start(&nodes, (0..NODES).map(|index| nodes.mqtt(index)).collect()).await?;
    let mut written = Vec::new();
    nodes.drover(0, &["cluster", "upgrade", "hold"]).await?;
    for stage in 0..=NODES {
        // Each node, old or new, proposes changes that each mixture of builds must apply.
        for index in 0..NODES {
            let name = format!("stage-{stage}-node-{index}");
            write(&nodes, index, &name).await?;
            written.push(name);
        }
        if stage < NODES {
            upgrade(&mut nodes, stage, (stage + 1) % NODES, Build::Current).await?;
        }
    }
    go_back_and_forth(&mut nodes).await?;
    nodes.drover(0, &["cluster", "upgrade", "finish"]).await?;
    let active = async || status(&nodes, 0).await.ok().map(|status| status.active_level);
    until("the level to rise", active, |level| *level == Some(FeatureLevel::LATEST.get().into()))
        .await;

    check_nothing_is_lost(&nodes, NODES, &fleet.stop().await).await?;
    for name in &written {
        check_written(&nodes.admin(0)?, name).await?;
    }
    let alarms = async || nodes.drover(0, &["alarms", "list", "--json"]).await.unwrap_or_default();
    until("an alarm for each rule and device", alarms, |all| {
        all.lines().count() == written.len() * DEVICES
    })
    .await;
    compare_stores(&mut nodes).await
}

/// While the level is held, the earlier build must run on the data of this one.
async fn go_back_and_forth(nodes: &mut Nodes) -> Result<()> {
    ensure!(nodes.stop(0)? == Some(0), "it did not stop in order");
    nodes.set_build(0, Build::Earlier);
    nodes.restart(0)?;
    nodes.until_ready().await;
    upgrade(nodes, 0, 1, Build::Current).await
}

/// Writes a device, a module, a twin, a command, a job and a rule with this name. The rule raises alarms for the fleet.
async fn write(nodes: &Nodes, index: usize, name: &str) -> Result<()> {
    let admin = nodes.admin(index)?;
    admin.create_device(name).await?;
    admin.create_module(&format!("{name}/filter")).await?;
    admin.patch_desired(name, &json!({ "name": name })).await?;
    admin.send_command(name, name).await?;
    let tags = json!({ name: true }).to_string();
    nodes.drover(index, &["jobs", "patch", name, "--devices", "*", "--tags", &tags]).await?;
    nodes.drover(index, &["jobs", "wait", name]).await?;
    let rule = json!({ "devices": "STARTS_WITH(deviceId, 'meter')", "when": "missing(flow, '1s')", "command": { "rule": name } });
    let (kind, name, document) = ("rule".to_owned(), name.to_owned(), rule.to_string());
    let request = PutDefinitionRequest { kind, name, document, if_match: String::new() };
    admin.definitions.clone().put_definition(request).await?;
    Ok(())
}

async fn check_written(admin: &Admin, name: &str) -> Result<()> {
    let twin = admin.twin(name).await?;
    ensure!(
        twin.tags.contains(name)
            && twin.desired.as_ref().is_some_and(|it| it.properties.contains(name)),
        "{twin:?}"
    );
    admin.twin(&format!("{name}/filter")).await?;
    admin.command(name, name).await?;
    let request = GetDefinitionRequest { kind: "rule".to_owned(), name: name.to_owned() };
    admin.definitions.clone().get_definition(request).await?;
    Ok(())
}

/// Stops all nodes and compares their records. A replica that was only a moment behind catches up at its next start, so a
/// difference counts if it remains after several restarts.
async fn compare_stores(nodes: &mut Nodes) -> Result<()> {
    let mut differing = None;
    for _ in 0..ATTEMPTS_MAX {
        let is_copied = |status: &Option<ClusterStatus>| {
            let mut replicas =
                status.iter().flat_map(|it| &it.shards).flat_map(|shard| &shard.replicas);
            status.is_some() && replicas.all(|replica| replica.lag.unwrap_or(0) == 0)
        };
        until("all entries to be copied", async || status(nodes, 0).await.ok(), is_copied).await;
        nodes.stop_all()?;
        let stores = (0..NODES).map(|index| records(nodes, index)).collect::<Result<Vec<_>>>()?;
        ensure!(stores[0].keys().any(|(table, _)| *table == Table::Alarm), "no records were read");
        let differs = |key: &&(Table, Vec<u8>)| {
            stores.iter().any(|store| store.get(*key) != stores[0].get(*key))
        };
        differing = stores.iter().flat_map(Records::keys).find(differs).cloned();
        if differing.is_none() {
            return Ok(());
        }
        (0..NODES).try_for_each(|index| nodes.restart(index))?;
        nodes.until_ready().await;
    }
    bail!("the replicas differ in {differing:x?}")
}

/// Of a group's own records only the definitions count: the others change with every election.
fn records(nodes: &Nodes, index: usize) -> Result<Records> {
    let folder = nodes.data(index).join("store");
    let id = storage::needed_key(&folder)?.unwrap_or_default();
    let keys = vec![MasterKey { id, bytes: ENCRYPTION_KEY }];
    let store = RocksStorage::open(Settings { keys, ..Settings::new(folder) })?;
    let all = ScanLimit { records: usize::MAX, bytes: usize::MAX };
    let mut records = Records::new();
    for table in Table::APPLIED {
        let range =
            if table == Table::Group { keys::definitions() } else { vec![0]..keys::store_id() };
        let found = store.scan(table, range, Order::Ascending, all)?;
        records
            .extend(found.into_iter().map(|(key, value)| ((table, key.to_vec()), value.to_vec())));
    }
    Ok(records)
}
