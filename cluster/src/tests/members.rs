//! Nodes join and leave while devices publish. No acknowledged message is lost when replicas and leaders move.

use drover_core::ids::{GroupId, ReplicaId};
use drover_core::membership::{Joining, MembershipRefusal};

use super::*;

/// Starts a node that knows no other node yet, and lets it join with a token.
async fn join(nodes: &mut Vec<Node>, number: u32) -> NodeId {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let peer_address = listener.local_addr().expect("bound").to_string();
    join_behind(nodes, number, peer_address, Switch::new(listener)).await
}

pub(super) async fn join_behind(
    nodes: &mut Vec<Node>,
    number: u32,
    peer_address: String,
    switch: Switch,
) -> NodeId {
    let host = &nodes[0].cluster;
    let (token, digest) = (format!("token-{number}"), Bytes::from_static(b"digest"));
    let expires = host.now().plus_ms(60_000);
    host.add_join_token(token.clone(), digest, expires).await.expect("there is room");
    let member = Member { peer_address, admin_address: String::new(), zone: String::new() };
    let key_digest = Bytes::from(token.clone());
    let supports = drover_core::level::supported();
    let (number, replaces) = (Some(number), None);
    let joining = Joining { token, number, key_digest, member, supports, replaces };
    let node = host.join(joining).await.expect("the token is fresh");
    let disk = disk(node.to_u64());
    let mut config = Config::new(node);
    config.seed = Some(node.to_u64());
    nodes.push(run(config, disk, switch, BTreeMap::new()).await);
    node
}

/// The number of replicas on a node, by the placement, and the number of shards that it leads, by the groups' reports.
async fn share(cluster: &Cluster, node: NodeId) -> (usize, usize) {
    let Ok(status) = cluster.status().await else { return (0, 0) };
    let placed = status.meta.placement.values().filter(|placed| placed.contains(&node)).count();
    let led = status.shards.iter().filter(|s| s.shard.is_some() && s.leader == Some(node)).count();
    (placed, led)
}

fn is_at_rest(cluster: &Cluster) -> bool {
    cluster.meta().is_some_and(|meta| meta.membership.moves.is_empty())
}

/// Connects like a real device. This may fail while leaders change.
pub(super) async fn connect(cluster: &Cluster, device: &DeviceId) -> Option<(Session, Deliveries)> {
    let identity = cluster.credentials(device).await.ok()??;
    let authenticated = AuthenticatedDevice { device: device.clone(), credentials: identity.etag };
    let (deliveries, queue) = mpsc::channel(DELIVERIES_MAX);
    let request = OpenSession {
        authenticated,
        clean_session: false,
        deliveries,
        model_id: None,
        will: None,
        terms: None,
    };
    Some((cluster.open_session(request).await.ok()?, queue))
}

const MESSAGES_MIN: usize = 50;

/// Devices that publish until they are told to stop, with their acknowledged messages.
pub(super) struct Publishing {
    stop: tokio::sync::watch::Sender<bool>,
    task: tokio::task::JoinHandle<BTreeMap<ShardId, Vec<(Offset, String)>>>,
}

impl Publishing {
    pub(super) async fn start(cluster: &Cluster) -> Self {
        let (stop, mut stopped) = tokio::sync::watch::channel(false);
        let devices: Vec<DeviceId> = (0..8).map(|number| id(&format!("pump-{number}"))).collect();
        for device in &devices {
            create(cluster, device).await;
        }
        let cluster = cluster.clone();
        let task = tokio::spawn(async move {
            let mut acknowledged: BTreeMap<ShardId, Vec<(Offset, String)>> = BTreeMap::new();
            let mut sessions = BTreeMap::new();
            for number in 0.. {
                let device = &devices[number % devices.len()];
                let text = format!("{device} {number}");
                match sessions.get(device) {
                    None => sessions.extend(connect(&cluster, device).await.map(|s| (device, s))),
                    Some((session, _)) => match session.append(vec![message(&text)]).await {
                        Ok(offset) => {
                            let shard = shard(&cluster, device);
                            acknowledged.entry(shard).or_default().push((offset, text));
                        }
                        // The outcome is unknown: the message may be stored or not.
                        Err(_) => drop(sessions.remove(device)),
                    },
                }
                // On a busy machine, a quick change ends before there are enough.
                let has_enough = acknowledged.values().map(Vec::len).sum::<usize>() > MESSAGES_MIN;
                if *stopped.borrow_and_update() && (has_enough || number > 4 * MESSAGES_MIN) {
                    break;
                }
            }
            acknowledged
        });
        Self { stop, task }
    }

    /// Checks at every node that each acknowledged message is at its offset.
    pub(super) async fn check(self, nodes: &[Node]) {
        self.stop.send_replace(true);
        let acknowledged = self.task.await.expect("publishing does not panic");
        assert!(
            acknowledged.values().map(Vec::len).sum::<usize>() > MESSAGES_MIN,
            "too few to mean anything"
        );
        for (shard, messages) in acknowledged {
            for node in nodes {
                for (offset, text) in &messages {
                    let found = read_one(node, shard, *offset).await;
                    assert_eq!(found, Some(message(text)), "shard {shard}, offset {offset}");
                }
            }
        }
    }
}

/// The message at an offset. Repeats the read if it fails, because leaders may still be moving.
async fn read_one(node: &Node, shard: ShardId, offset: Offset) -> Option<Message> {
    let limits =
        ReadLimits { messages_max: 1, bytes_max: 1 << 20, wait_ms: 0, sources: Sources::TELEMETRY };
    let mut page = None;
    until("the shard serves", async || {
        page = node.cluster.read_stream(shard, offset, limits).await.ok();
        page.is_some()
    })
    .await;
    page?.messages.into_iter().next().map(|stored| stored.message)
}

#[tokio::test]
async fn what_was_begun_and_is_led_by_another_node_becomes_a_cluster_all_the_same() {
    let (nodes, members) = start_apart(switches(3).await, |_| {}).await;
    let (first, second) = (&nodes[0].cluster, NodeId::new(2, 0));
    // Begins the initialization like a node that is killed before its first proposal.
    let stores = first.meet(&members).await.expect("all of them run");
    first.shared.groups.form_meta(&members, &stores).await.expect("a leader");
    until("this node serves", async || first.shared.groups.led(GroupId::Meta).is_some()).await;
    let group = first.shared.groups.led(GroupId::Meta).expect("it serves");
    group.transfer_leader(second).await.expect("the other one leads");

    initialize(&nodes, members).await;
    assert!(nodes.iter().all(|node| node.cluster.meta() == first.meta()));
}

#[tokio::test]
async fn who_has_no_vote_of_the_meta_group_follows_it_from_the_beginning() {
    let nodes = start(6, |_| {}).await;
    let group = nodes[0].cluster.shared.groups.led(GroupId::Meta).expect("its founder leads it");
    let replicas = group.replicas();
    assert_eq!((replicas.voters.len(), replicas.learners.len()), (5, 1));
}

#[tokio::test]
async fn a_node_that_joins_gets_its_share_while_a_device_publishes_and_a_drained_one_loses_it() {
    let soon = Duration::from_millis(500);
    let mut nodes = start(3, |config| config.limits.balance_interval = soon).await;
    let publishing = Publishing::start(&nodes[1].cluster).await;
    let fourth = join(&mut nodes, 4).await;
    // The number of shards that it leads depends on their load.
    until("the new node has its share of replicas, and leads", async || {
        let (replicas, leaders) = share(&nodes[2].cluster, fourth).await;
        replicas == 3 && leaders > 0 && is_at_rest(&nodes[0].cluster)
    })
    .await;

    let first = NodeId::new(1, 0);
    let held = connect(&nodes[0].cluster, &id("pump-0")).await;
    assert!(held.is_some() || nodes[0].cluster.ready().is_ok(), "it takes sessions");
    nodes[3].cluster.drain(first).await.expect("three are left");
    until("the drained node has nothing", async || {
        share(&nodes[2].cluster, first).await == (0, 0) && is_at_rest(&nodes[0].cluster)
    })
    .await;
    until("its sessions are ended", async || nodes[0].cluster.shared.sessions.count() == 0).await;
    assert!(connect(&nodes[0].cluster, &id("pump-0")).await.is_none(), "it takes no new ones");
    drop(held);
    let meta = nodes[0].cluster.meta().expect("a cluster");
    let shard = ShardId::new(0, meta.shard_count).expect("the first");
    assert_eq!(meta.replica(shard, first), ReplicaId::new(first, 1), "what it had is void");

    nodes[3].cluster.undrain(first).await.expect("it is drained");
    until("it gets its share again, as other replicas", async || {
        share(&nodes[2].cluster, first).await.0 == 3 && is_at_rest(&nodes[0].cluster)
    })
    .await;
    publishing.check(&nodes).await;
}

#[tokio::test]
async fn a_dead_node_is_removed_and_what_it_held_is_restored_elsewhere() {
    let mut nodes = start(3, |_| {}).await;
    let (alive, dead) = (nodes[0].cluster.clone(), NodeId::new(3, 0));
    let refused = alive.remove(dead).await.expect_err("it is alive");
    assert_eq!(refused, Error::RefusedByMeta(MembershipRefusal::IsAlive { node: dead }.into()));
    let publishing = Publishing::start(&alive).await;
    let former = nodes.remove(2);
    former.cluster.stop(1_000).await;
    until("its death is noticed", async || {
        let status = alive.status().await;
        status.is_ok_and(|status| status.nodes.iter().any(|n| n.node == dead && !n.reachable))
    })
    .await;
    let refused = alive.remove(dead).await.expect_err("two nodes for three replicas");
    let too_few = MembershipRefusal::TooFewMembers { left: 2, replicas: 3 };
    assert_eq!(refused, Error::RefusedByMeta(too_few.into()));

    let fourth = join(&mut nodes, 4).await;
    until("the new node follows", async || {
        nodes[2].cluster.meta().is_some_and(|meta| meta.members.contains_key(&fourth))
    })
    .await;
    alive.remove(dead).await.expect("three are left, two of them with everything");
    until("everything is on the three that live, and the dead one is forgotten", async || {
        let members = alive.meta().expect("a cluster").members.clone();
        !members.contains_key(&dead) && share(&alive, fourth).await.0 == 4
    })
    .await;
    assert!(alive.meta().expect("a cluster").membership.removed.contains(&dead));
    publishing.check(&nodes).await;

    let removed_node = restart(former).await;
    until("it is told when it comes back", async || removed_node.cluster.shared.is_removed()).await;
    let shard = shard(&alive, &id("pump-0"));
    let limits =
        ReadLimits { messages_max: 1, bytes_max: 1 << 20, wait_ms: 0, sources: Sources::TELEMETRY };
    let read = removed_node.cluster.read_stream(shard, Offset::new(0), limits).await;
    read.expect_err("what its disk has is nobody's to read any more");
}

#[tokio::test]
async fn a_removal_that_would_lose_a_quorum_is_refused_and_says_which() {
    let mut nodes = start(4, |_| {}).await;
    let alive = nodes[0].cluster.clone();
    for _ in 0..2 {
        nodes.pop().expect("four nodes").cluster.stop(1_000).await;
    }
    let dead = NodeId::new(4, 0);
    until("both deaths are noticed, and a removal is refused for its quorum", async || {
        let refused = alive.remove(dead).await.expect_err("two dead of four are too many");
        refused.to_string().contains("would lose its quorum")
    })
    .await;
}

#[tokio::test]
async fn paused_moves_wait_and_cancelled_ones_leave_everything_as_it_was() {
    let mut nodes = start(3, |_| {}).await;
    let publishing = Publishing::start(&nodes[0].cluster).await;
    nodes[0].cluster.pause_moves().await.expect("a cluster");
    let before = nodes[0].cluster.meta().expect("a cluster").placement.clone();
    let fourth = join(&mut nodes, 4).await;
    until("the new node follows", async || {
        nodes[3].cluster.meta().is_some_and(|meta| meta.members.contains_key(&fourth))
    })
    .await;
    assert_eq!(nodes[0].cluster.meta().expect("a cluster").placement, before);
    nodes[0].cluster.resume_moves().await.expect("a cluster");
    until("a move has begun", async || {
        nodes[0]
            .cluster
            .meta()
            .is_some_and(|meta| meta.membership.moves.values().any(|m| m.began.is_some()))
    })
    .await;
    nodes[0].cluster.cancel_moves().await.expect("a cluster");
    until("what had begun is taken back", async || is_at_rest(&nodes[0].cluster)).await;
    nodes[0].cluster.resume_moves().await.expect("a cluster");
    until("it goes on when it is resumed", async || {
        share(&nodes[0].cluster, fourth).await.0 == 3 && is_at_rest(&nodes[0].cluster)
    })
    .await;
    publishing.check(&nodes).await;
}

#[tokio::test]
async fn a_node_that_dies_while_its_replica_is_rebuilt_can_be_removed() {
    let mut nodes = start(3, |_| {}).await;
    let (alive, dead) = (nodes[0].cluster.clone(), NodeId::new(3, 0));
    let publishing = Publishing::start(&alive).await;
    alive.pause_moves().await.expect("a cluster");
    let fourth = join(&mut nodes, 4).await;
    alive.rebuild(dead, ShardId::FIRST).await.expect("two are left");
    until("the new replica runs", async || {
        let group = nodes[2].cluster.shared.groups.get(GroupId::Shard(ShardId::FIRST));
        group.is_some_and(|group| group.replica() == ReplicaId::new(dead, 1))
    })
    .await;
    alive.rebuild(dead, ShardId::FIRST).await.expect_err("a repeat must not discard the new one");
    nodes.remove(2).cluster.stop(1_000).await;
    until("it is removed", async || alive.remove(dead).await.is_ok()).await;
    alive.resume_moves().await.expect("a cluster");
    until("the fourth node has taken its place", async || {
        let is_member = alive.meta().expect("a cluster").members.contains_key(&dead);
        !is_member && share(&alive, fourth).await.0 == 4
    })
    .await;
    publishing.check(&nodes).await;
}

#[tokio::test]
async fn no_replica_is_rebuilt_while_the_others_are_no_majority() {
    let mut nodes = start(3, |_| {}).await;
    let cluster = nodes[0].cluster.clone();
    nodes.remove(2).cluster.stop(1_000).await;
    until("the meta group has a leader", async || cluster.current_meta().await.is_ok()).await;
    for node in [1, 2].map(|number| NodeId::new(number, 0)) {
        let refusal = cluster.rebuild(node, ShardId::FIRST).await.expect_err("one would be left");
        assert!(refusal.to_string().contains("would lose its quorum"), "{refusal}");
    }
    assert!(is_at_rest(&cluster));
}

#[tokio::test]
async fn the_only_node_is_not_drained() {
    let node = single().await;
    let refused = node.cluster.drain(NodeId::new(1, 0)).await.expect_err("nobody else is there");
    let nobody = MembershipRefusal::TooFewMembers { left: 0, replicas: 3 };
    assert_eq!(refused, Error::RefusedByMeta(nobody.into()));
    assert!(node.cluster.ready().is_ok());
}

#[tokio::test]
async fn a_replica_that_failed_is_rebuilt_from_the_others_under_a_new_id() {
    let nodes = start(3, |_| {}).await;
    let cluster = &nodes[0].cluster;
    let publishing = Publishing::start(cluster).await;
    let meta = cluster.meta().expect("a cluster");
    let shard = ShardId::new(0, meta.shard_count).expect("the first");
    let group = GroupId::Shard(shard);
    let follower = |node: &&Node| {
        let group = node.cluster.shared.groups.get(group).expect("it runs everywhere");
        !group.leadership().borrow().serving
    };
    let damaged = nodes.iter().find(follower).expect("two of three follow");
    let node = damaged.cluster.shared.config.node;
    let replica = damaged.cluster.shared.groups.get(group).expect("it runs");
    replica.condemn("its data is damaged, on purpose".to_owned());
    until("it is reported", async || damaged.cluster.ready().is_err()).await;
    cluster.rebuild(node, shard).await.expect("two others have everything");
    until("it is there again, as another one", async || {
        let group = damaged.cluster.shared.groups.get(group);
        is_at_rest(cluster)
            && damaged.cluster.ready().is_ok()
            && group.is_some_and(|group| group.replica() == ReplicaId::new(node, 1))
    })
    .await;
    publishing.check(&nodes).await;
}
