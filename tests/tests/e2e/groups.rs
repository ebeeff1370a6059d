//! Tests Raft groups that split, by hand and as a cluster grows: devices keep their connections, and messages their offsets.

use std::collections::BTreeMap;
use std::ops::Range;

use anyhow::{Context, Result, ensure};
use drover_proto::admin::{ClusterStatus, Message};
use drover_tests::clients::{Admin, Device};
use drover_tests::nodes::{Layout, Nodes};
use drover_tests::{needs, until, until_ok};
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::backup::restore;

/// Enough that most groups have a device.
const DEVICES: usize = 12;
/// Other tests may stall a node, and an election would close connections.
const CALM: [(&str, &str); 2] = [("raft.election_min", "3s"), ("raft.election_max", "4s")];

/// Devices that send the numbers from 0 on, over one connection each. A lost connection fails the test.
struct Fleet {
    /// Each change lets every device send one message. Dropping it stops them.
    rounds: watch::Sender<()>,
    devices: JoinSet<Result<(String, u64)>>,
}

impl Fleet {
    async fn start(nodes: &Nodes, node_count: usize) -> Result<Self> {
        let (rounds, _) = watch::channel(());
        let mut devices = JoinSet::new();
        for number in 0..DEVICES {
            let id = format!("meter-{number}");
            let key = nodes.admin(0)?.create_device(&id).await?;
            let mut device = Device::connect(nodes.mqtt(number % node_count), &id, &key).await?;
            device.send("0").await?;
            let mut round = rounds.subscribe();
            devices.spawn(async move {
                let (mut sent, mut is_last) = (1, false);
                while !is_last {
                    is_last = round.changed().await.is_err();
                    device.send(&sent.to_string()).await.with_context(|| id.clone())?;
                    sent += 1;
                }
                Ok((id, sent))
            });
        }
        Ok(Self { rounds, devices })
    }

    /// Sends while `work` runs, at a rate that leaves the nodes time for it.
    async fn during<T>(&self, work: impl Future<Output = T>) -> T {
        let mut pace = tokio::time::interval(std::time::Duration::from_millis(20));
        let mut work = std::pin::pin!(work);
        loop {
            tokio::select! {
                done = &mut work => return done,
                _ = pace.tick() => self.rounds.send_replace(()),
            }
        }
    }

    /// Stops the devices, and checks that each of their messages is stored once and in order. Returns all messages.
    async fn check(self, admin: &Admin) -> Result<Vec<Message>> {
        drop(self.rounds);
        let sent: BTreeMap<_, _> =
            self.devices.join_all().await.into_iter().collect::<Result<_>>()?;
        let stored = admin.all_messages().await?;
        for (id, count) in sent {
            let own = stored.iter().filter(|message| message.device_id == id);
            let bodies: Vec<_> =
                own.map(|it| String::from_utf8_lossy(&it.body).into_owned()).collect();
            let expected: Vec<_> = (0..count).map(|number| number.to_string()).collect();
            assert_eq!(bodies, expected, "{id}");
        }
        Ok(stored)
    }
}

/// The shards of each group.
fn groups(status: &ClusterStatus) -> Vec<Range<u32>> {
    let runs = status.shards.chunk_by(|one, next| one.group == next.group);
    runs.filter_map(|run| Some(run.first()?.shard?..run.last()?.shard? + 1)).collect()
}

#[needs("time")]
#[tokio::test]
async fn splits_under_load_cost_no_message_offset_or_connection_and_a_restore_keeps_the_groups()
-> Result<()> {
    let nodes = Nodes::start_in(3, Layout { groups: 1, ..Layout::DEFAULT }, &CALM).await?;
    let admin = nodes.admin(0)?;
    let shown = nodes.drover(0, &["cluster", "status", "--groups"]).await?;
    assert!(shown.contains("32 shards in 1 group") && shown.contains("0 to 31"), "{shown}");
    let fleet = Fleet::start(&nodes, 3).await?;
    let before = admin.all_messages().await?;
    for (node, shard) in ["16", "5", "31"].into_iter().enumerate() {
        fleet.during(nodes.drover(node, &["cluster", "split", shard])).await?;
    }
    nodes.drover(0, &["cluster", "split", "16"]).await.expect("a repeat finds it done");
    let first = nodes.drover(0, &["cluster", "split", "0"]).await.expect_err("it begins a group");
    assert!(first.to_string().contains("no group can be split at shard 0"), "{first}");
    let split = [0..5, 5..16, 16..31, 31..32];
    assert_eq!(groups(&admin.status().await?), split);
    let after = fleet.check(&admin).await?;
    assert!(before.iter().all(|message| after.contains(message)), "a message has moved");

    let folder = tempfile::tempdir()?;
    let backup = folder.path().join("monday");
    nodes.drover(1, &["cluster", "backup", "create", &backup.to_string_lossy()]).await?;
    let key = nodes.admin_key()?;
    drop(nodes);
    let nodes = Nodes::start_without_cluster(1)?;
    let restored = restore(&nodes, 1, &backup).await?;
    assert!(restored.status.success(), "{restored:?}");
    nodes.until_ready().await;
    nodes.keep_admin_key(&key)?;
    let admin = nodes.admin(0)?;
    assert_eq!(groups(&admin.status().await?), split);
    assert_eq!(admin.all_messages().await?, after);
    Ok(())
}

#[tokio::test]
async fn a_fourth_node_makes_groups_split_and_move_by_themselves() -> Result<()> {
    let mut nodes = Nodes::start_in(3, Layout::DEFAULT, &CALM).await?;
    let fleet = Fleet::start(&nodes, 3).await?;
    let admin = nodes.admin(0)?;
    assert_eq!(groups(&admin.status().await?), [0..10, 10..21, 21..32]);
    let token = nodes.drover(0, &["cluster", "join-token"]).await?;
    nodes.join(token.trim())?;
    let seen = async || admin.status().await.map(|status| groups(&status)).unwrap_or_default();
    let four = [0..10, 10..21, 21..27, 27..32];
    fleet.during(until("four groups", seen, |seen| *seen == four)).await;
    let is_even = async || {
        let status = admin.status().await?;
        let shards =
            || status.shards.iter().filter(|row| row.shard.is_some() && row.shard == row.group);
        let share = |node| {
            let held = shards().filter(|row| row.replicas.iter().any(|it| it.node == node));
            held.count()
        };
        let shares = [1, 2, 3, 4].map(share);
        ensure!(status.moves.is_empty() && shares == [3; 4], "{shares:?}, {:?}", status.moves);
        ensure!(shards().any(|row| row.leader == Some(4)), "the new node leads nothing");
        anyhow::Ok(())
    };
    fleet.during(until_ok("each node to have its share", is_even)).await;
    fleet.check(&nodes.admin(3)?).await.map(drop)
}
