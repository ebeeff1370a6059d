//! What subscribers need from the cluster: prompt commits at followers, and dispatchers that leave room for other requests.

use drover_core::ids::SessionEpoch;
use futures::future::join_all;
use tokio::time::Instant;

use super::*;
use crate::features::broker::StreamFollower;
use crate::wire::selection::{MemberPoll, Selection};

/// Much shorter than the time for which a leader holds the commit index back.
const PROMPT: Duration = Duration::from_millis(20);

#[tokio::test(start_paused = true)]
async fn only_a_follower_with_subscribers_learns_of_a_commit_at_once() {
    let nodes = start_in_memory(3).await;
    let cluster = &nodes[0].cluster;
    let (device, _) = led_elsewhere(cluster, &[cluster.shared.config.node]).await;
    let ((session, _queue), shard) = (open(cluster, &device).await, shard(cluster, &device));
    let mut end = cluster.shared.router.replica(shard).expect("a replica").group.stream_end();
    // A heartbeat also has the commit index, so one message proves nothing.
    let mut longest_wait = async || {
        let mut longest = Duration::ZERO;
        for _ in 0..8 {
            let offset = session.append(vec![message("a")]).await.expect("stored");
            let acknowledged = Instant::now();
            end.wait_for(|end| *end > offset).await.expect("it runs");
            longest = longest.max(acknowledged.elapsed());
        }
        longest
    };
    assert!(longest_wait().await > PROMPT);
    let mut follower = StreamFollower::new(cluster.clone(), shard, Offset::new(0));
    follower.read().await.expect("a page");
    assert!(longest_wait().await < PROMPT);
    drop(follower);
    assert!(longest_wait().await > PROMPT);
}

fn joining(member: &str) -> MemberPoll {
    MemberPoll {
        group: "workers".to_owned(),
        selection: Selection { keys: vec![], sources: Sources::PUBLICATIONS, filter: None },
        member: DeviceId::client("app", member),
        epoch: SessionEpoch::new(2),
        cursor: None,
        keep_s: 0,
        room: 1,
        done: Vec::new(),
        holds: Vec::new(),
        is_leaving: false,
        wait_ms: 2_000,
    }
}

#[tokio::test(start_paused = true)]
async fn waiting_members_take_no_permits_and_a_replaced_one_gets_no_wrong_cursor() {
    let nodes = start_in_memory_with(1, |config| config.limits.node_requests_max = 32).await;
    let (cluster, device) = (&nodes[0].cluster, id("pump"));
    create(cluster, &device).await;
    let shard = shard(cluster, &device);
    let members =
        (0..64).map(|number| cluster.poll_dispatcher(shard, joining(&number.to_string())));
    let other = async {
        sleep(Duration::from_secs(1)).await;
        cluster.stream_state(shard).await
    };
    let (dispatched, other) = tokio::join!(join_all(members), other);
    let end = other.expect("the node has room").next;
    assert!(dispatched.iter().all(Result::is_ok), "{dispatched:?}");

    let replaced = MemberPoll { epoch: SessionEpoch::new(1), ..joining("0") };
    let cursor =
        cluster.poll_dispatcher(shard, replaced).await.ok().map(|dispatched| dispatched.cursor);
    assert!(cursor.is_none_or(|cursor| cursor == end), "{cursor:?} is not {end}");
}
