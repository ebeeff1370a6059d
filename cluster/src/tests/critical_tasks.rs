//! A node fails as a whole if one of its long-lived tasks does, but not when it stops in order.

use metrics::{Counter, Gauge, Histogram, KeyName, Metadata, Recorder, SharedString, Unit};

use super::*;

/// Panics in the task that records this metric. So the product needs no switch for panics.
struct PanicsAt(&'static str);

impl PanicsAt {
    fn check(&self, key: &metrics::Key) {
        assert_ne!(key.name(), self.0, "a panic on purpose");
    }
}

impl Recorder for PanicsAt {
    fn describe_counter(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn describe_gauge(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn describe_histogram(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn register_counter(&self, _: &metrics::Key, _: &Metadata<'_>) -> Counter {
        Counter::noop()
    }

    fn register_gauge(&self, key: &metrics::Key, _: &Metadata<'_>) -> Gauge {
        self.check(key);
        Gauge::noop()
    }

    fn register_histogram(&self, key: &metrics::Key, _: &Metadata<'_>) -> Histogram {
        self.check(key);
        Histogram::noop()
    }
}

async fn assert_fails(cluster: &Cluster, problem: &str) {
    let failed = timeout(PATIENCE, cluster.critical_tasks().failed()).await;
    assert_eq!(failed.as_deref(), Ok(problem));
    assert_eq!(cluster.ready(), Err(problem.to_owned()));
}

#[tokio::test(start_paused = true)]
async fn a_panic_of_the_proposer_fails_the_node_and_a_restart_loses_nothing() {
    let (pipes, mut nodes) = start_whole(1, |_| {}).await;
    let Node { cluster, disk, .. } = nodes.remove(0);
    let device = id("pump-7");
    create(&cluster, &device).await;
    let before = desire(&cluster, &device, 1).await.expect("changed");

    let recorder = metrics::set_default_local_recorder(&PanicsAt("drover_actors_entry_changes"));
    desire(&cluster, &device, 2).await.expect_err("nothing is proposed");
    assert_fails(&cluster, "the task \"proposer\" has panicked").await;
    drop(recorder);

    cluster.stop(5_000).await;
    let switch = Switch::before(pipes.listen("node-1"));
    let Node { cluster, .. } =
        run(cluster.shared.config.clone(), disk, switch, BTreeMap::new()).await;
    until("the node is ready again", async || cluster.ready().is_ok()).await;
    assert_eq!(desire(&cluster, &device, 3).await, Ok(before.next()));
}

#[tokio::test(start_paused = true)]
async fn a_panic_of_a_controller_fails_the_node() {
    let Node { cluster, .. } = start_in_memory(1).await.remove(0);
    let _recorder =
        metrics::set_default_local_recorder(&PanicsAt("drover_actors_clock_offset_seconds"));
    assert_fails(&cluster, "the task \"heartbeats\" has panicked").await;
}

#[tokio::test(start_paused = true)]
async fn the_end_of_the_supervisor_of_the_shards_fails_the_node() {
    let Node { cluster, .. } = start_in_memory(1).await.remove(0);
    let replicas = cluster.shared.router.replicas();
    let shard = replicas.values().next().expect("a shard");
    shard.actor.try_get_supervisor().expect("it is supervised").kill();
    assert_fails(&cluster, "the task \"shard supervisor\" has ended unexpectedly").await;
}

#[tokio::test(start_paused = true)]
async fn an_orderly_stop_is_no_failure() {
    let nodes = start_in_memory(3).await;
    for node in &nodes {
        node.cluster.stop(5_000).await;
    }
    let have_not_failed = || nodes.iter().all(|it| it.cluster.critical_tasks().failure().is_none());
    throughout(PATIENCE, "no task has failed", have_not_failed).await;
}
