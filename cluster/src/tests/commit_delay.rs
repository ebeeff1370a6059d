//! The commit delay, through whole nodes: which changes share an entry, and which do not wait for it.

use drover_core::broker::{Terms, TopicRecord};
use drover_core::shard_operations::Heartbeat;
use futures::future::{join, join_all};
use tokio::time::{Instant, sleep_until};

use super::history::paused_clock;
use super::*;

const SENSORS: u32 = 240;
/// The time between two messages of the fleet.
const SPACING: Duration = Duration::from_millis(3);

/// Sends six messages: as a device of Azure's dialect, as one of the broker, or without its session.
async fn sense(session: &Session, number: u32, begin: Instant) {
    let requests = requests::requests(&session.cluster, session.device()).await;
    for round in 0..6 {
        let at = begin + SPACING * (round * SENSORS + number);
        sleep_until(at).await;
        let post = TopicRecord { key: None, message: message("a"), retain: None };
        let stored = match number % 4 {
            0 => session.publish(vec![post], Vec::new(), Vec::new()).await,
            1 => requests.append(vec![post.message]).await,
            _ => session.append(vec![post.message]).await,
        };
        stored.expect("stored");
        assert!(at.elapsed() < Duration::from_millis(75), "{:?}", at.elapsed());
    }
}

#[tokio::test(start_paused = true)]
async fn quiet_senders_of_all_nodes_and_bookkeeping_share_an_entry_and_others_do_not_wait() {
    let clock = paused_clock();
    let (_pipes, nodes) = start_whole(3, |config| {
        config.clock = Arc::clone(&clock);
        config.limits.balance_interval = Duration::from_hours(1);
    })
    .await;
    let mut sensors = Vec::new();
    for (number, node) in (0..SENSORS).zip(nodes.iter().cycle()) {
        let device = id(&format!("sensor-{number}"));
        create(&node.cluster, &device).await;
        sensors.push(broker::join(&node.cluster, &device, Terms::default()).await);
    }
    let (cluster, pump) = (&nodes[0].cluster, id("pump-7"));
    create(cluster, &pump).await;
    let (groups, shard) = (&cluster.shared.groups, shard(cluster, &pump));
    let group = groups.get(groups.group_of(shard)).expect("a replica");
    let begin = Instant::now() + Duration::from_secs(1);
    let fleet = sensors.iter().zip(0..).map(|((session, _), number)| sense(session, number, begin));
    let others = async {
        sleep_until(begin + Duration::from_millis(1_500)).await;
        let before = group.progress().last_log_index;
        for node in nodes.iter().cycle().take(40) {
            node.cluster.ask_shard(shard, Heartbeat::Regular).await.expect("committed");
        }
        sleep_until(begin + Duration::from_millis(3_500)).await;
        let entries = group.progress().last_log_index - before;
        assert!(entries <= 50, "{entries} entries in 40 ticks");

        let (session, _queue) = open(cluster, &pump).await;
        let asked = Instant::now();
        for value in 0..10 {
            session.append(vec![message("a")]).await.expect("stored");
            desire(cluster, &pump, value).await.expect("changed");
        }
        assert!(asked.elapsed() < Duration::from_millis(300), "{:?}", asked.elapsed());
    };
    Box::pin(join(join_all(fleet), others)).await;
}
