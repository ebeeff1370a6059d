//! A node whose data folder was emptied is started again under its old number. It has lost its votes and the entries that it had
//! acknowledged.

use super::members::connect;
use super::*;

/// How long a test watches for something that must never happen. Time is paused, so this takes only a moment.
const LONG: Duration = Duration::from_mins(1);

/// Three nodes and the pipes between them. A restarted node connects through the same pipes.
async fn three() -> (Pipes, Vec<Node>, BTreeMap<NodeId, String>) {
    let (pipes, switches) = switches_in_memory(3);
    let addresses = addresses(&switches);
    (pipes, start_behind(switches, |_| {}).await, addresses)
}

/// Restarts a node at its address, on `disk` if given, otherwise on its own disk.
pub(super) async fn revive(
    former: Node,
    disk: Option<SimulatedDisk>,
    pipes: &Pipes,
    addresses: &BTreeMap<NodeId, String>,
) -> Node {
    let config = former.cluster.shared.config.clone();
    let switch = Switch::before(pipes.listen(&addresses[&config.node]));
    run(config, disk.unwrap_or(former.disk), switch, addresses.clone()).await
}

fn empty() -> SimulatedDisk {
    disk(99)
}

pub(super) async fn acknowledged(cluster: &Cluster, device: &DeviceId, text: &str) -> Offset {
    let mut offset = None;
    until("a message is acknowledged", async || {
        if let Some((session, _queue)) = connect(cluster, device).await {
            offset = session.append(vec![message(text)]).await.ok();
        }
        offset.is_some()
    })
    .await;
    offset.expect("it was waited for")
}

#[tokio::test(start_paused = true)]
async fn a_node_that_has_lost_its_data_does_not_vote_away_what_was_acknowledged() {
    let (pipes, mut nodes, addresses) = three().await;
    let device = id("pump-7");
    create(&nodes[0].cluster, &device).await;
    nodes[2].switch.set_closed(true);
    let offset = acknowledged(&nodes[0].cluster, &device, "on nodes 1 and 2").await;
    let shard = shard(&nodes[0].cluster, &device);

    // Node 3 lacks the message, node 1 is down, and node 2 has lost it. Nodes 2 and 3 must not agree that there is no such
    // message.
    let (behind, second, first) = (nodes.remove(2), nodes.remove(1), nodes.remove(0));
    first.cluster.stop(5_000).await;
    second.cluster.stop(5_000).await;
    let emptied = revive(second, Some(empty()), &pipes, &addresses).await;
    behind.switch.set_closed(false);
    let limits = ReadLimits { wait_ms: 0, ..PAGE };
    let led = async {
        while behind.cluster.read_stream(shard, offset, limits).await.is_err() {
            sleep(Duration::from_millis(100)).await;
        }
    };
    assert!(timeout(LONG, led).await.is_err(), "two nodes serve that do not have the message");

    let first = revive(first, None, &pipes, &addresses).await;
    until("the two that have their data serve", async || {
        let page = behind.cluster.read_stream(shard, offset, limits).await;
        page.is_ok_and(|page| page.messages[0].message == message("on nodes 1 and 2"))
    })
    .await;
    drop((first, emptied));
}

#[tokio::test(start_paused = true)]
async fn a_node_that_has_lost_its_data_is_told_so_and_founds_nothing() {
    let (pipes, mut nodes, addresses) = three().await;
    let second = nodes.remove(1);
    second.cluster.stop(5_000).await;
    let emptied = revive(second, Some(empty()), &pipes, &addresses).await;
    let why = timeout(PATIENCE, emptied.cluster.emptied()).await.expect("the others know it");
    assert!(why.contains("has lost its data"), "{why}");
    let members = nodes[0].cluster.meta().expect("a cluster").members.clone();
    let founded = emptied.cluster.initialize(initialization(members, SHARDS)).await;
    founded.expect_err("its cluster is alive");
    assert!(nodes.iter().all(|node| node.cluster.ready().is_ok()));
}

#[tokio::test(start_paused = true)]
async fn a_node_that_knows_nobody_is_told_by_those_who_know_it() {
    let (pipes, mut nodes, addresses) = three().await;
    let second = nodes.remove(1);
    second.cluster.stop(5_000).await;
    // Like a node of a cluster that has grown by join tokens: its configuration does not name the others.
    let config = second.cluster.shared.config.clone();
    let switch = Switch::before(pipes.listen(&addresses[&config.node]));
    let emptied = run(config, empty(), switch, BTreeMap::new()).await;
    timeout(PATIENCE, emptied.cluster.emptied()).await.expect("the others call it");
}

#[tokio::test(start_paused = true)]
async fn before_there_is_a_cluster_a_data_folder_may_be_emptied() {
    let (pipes, switches) = switches_in_memory(3);
    let addresses = addresses(&switches);
    let (mut nodes, members) = start_apart(switches, |_| {}).await;
    let others = [&nodes[0], &nodes[2]].map(|node| node.cluster.shared.peers.clone());
    until("the others know its first data", async || {
        others.iter().all(|peers| peers.introduction(NodeId::new(2, 0)).is_ok())
    })
    .await;
    let second = nodes.remove(1);
    second.cluster.stop(5_000).await;
    nodes.insert(1, revive(second, Some(empty()), &pipes, &addresses).await);
    initialize(&nodes, members).await;
}
