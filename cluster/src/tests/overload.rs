//! An overload is the hub's own trouble, so it must not count as the silence of devices (P12).

use drover_core::alarm::hub;
use drover_core::definitions::Kind;
use drover_core::documents::{members, text};

use super::history::paused_clock;
use super::*;
use crate::reads::streams::GetOutages;
use crate::storage::rules::alarms;

#[tokio::test(start_paused = true)]
async fn a_long_wait_for_a_turn_at_any_node_is_an_outage_that_ends() {
    let clock = paused_clock();
    let (_pipes, nodes) = start_whole(3, |config| config.clock = Arc::clone(&clock)).await;
    let (cluster, pump) = (&nodes[0].cluster, id("pump-7"));
    let rule = members([("when", text("missing(n, '30s')")), ("alarm", text("medium"))]);
    cluster.define(Kind::Rule, "silent", Condition::Any, rule).await.expect("a rule");
    create(cluster, &pump).await;
    let home = shard(cluster, &pump);
    for node in &nodes {
        let (session, _queue) = open(&node.cluster, &pump).await;
        let (mut turns, began) = (Vec::new(), cluster.now());
        while !session.is_congested() {
            turns.push(session.turn().await.expect("a free turn"));
        }
        let others = async {
            sleep(Duration::from_secs(3)).await;
            drop(turns);
        };
        let sending = Box::pin(session.append(vec![message("a"), message("b")]));
        tokio::join!(sending, others).0.expect("stored");
        sleep(Duration::from_secs(20)).await;
        let outages = cluster.read(home, GetOutages).await.expect("readable");
        assert!(outages.deadline(began, 30_000) > began.plus_ms(35_000), "{outages:?}");
        assert_eq!(outages.locked_out, None);
    }
}

#[tokio::test(start_paused = true)]
async fn a_lasting_overload_raises_an_alarm_of_the_hub() {
    let (_pipes, nodes) =
        start_whole(1, |config| config.alarm_delay = Some(Duration::from_secs(8))).await;
    let (cluster, own) = (&nodes[0].cluster, hub::id());
    for _ in 0..16 {
        cluster.shared.flow_control.note_overload();
        sleep(Duration::from_secs(5)).await;
    }
    let raised = alarms(&*cluster.shared.storage, shard(cluster, &own), &own).expect("readable");
    assert!(raised.contains_key("node-overloaded:1"), "{raised:?}");
}
