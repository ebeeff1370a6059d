//! One pump with the state of many features. That state outlasts a split, an outage, a restore and an erasure, and each feature
//! continues afterwards.

use drover_core::audit::{Actor, ActorKind, Filter, Protocol};
use drover_core::definitions::{ABSENT, JobStatus, Kind, Route};
use drover_core::documents::iso_time;
use drover_core::firmware::decision::Control;
use drover_core::firmware::state::State;
use drover_core::ids::GroupId;
use drover_core::json::parse_object;
use drover_core::operations::Delete;
use futures::future::join_all;
use futures::{StreamExt as _, TryStreamExt as _};

use super::emptied::revive;
use super::history::paused_clock;
use super::*;
use crate::features::audit::ReadAudit;
use crate::features::members::initial::Restoration;
use crate::features::notifications::MakeMessenger;
use crate::features::restores::PausedCommands;
use crate::hub::audit::acting;
use crate::storage::engine::files;
use crate::storage::records::rules::{alarms, remembered, saved};
use crate::wire::message::Content;

/// Longer than any pause that the hub takes for normal.
const OUTAGE: Duration = Duration::from_secs(100);
const CONTACT: &str =
    r#"{"source":"alarms","url":"smtp://m","contact":{"type":"mail","from":"a@b","to":["c@d"]}}"#;
const DEFINITIONS: [(Kind, &str, &str); 8] = [
    (Kind::Dashboard, "hall", r#"{"widgets":[]}"#),
    (Kind::Dashboard, "hall", r#"{"title":"Hall","widgets":[]}"#),
    (Kind::User, "ada", r#"{"role":"viewer"}"#),
    (Kind::Session, "ada", r#"{"user":"ada","expires":1,"ends":1}"#),
    (Kind::Route, "shift", CONTACT),
    (Kind::Notification, "all", r#"{"steps":[{"contacts":["shift"]}]}"#),
    // It raises an alarm only while it remembers the first message.
    (Kind::Rule, "warm", r#"{"when":"max(t, '1h') > 8 AND t = 1"}"#),
    // A shelf covers its alarms.
    (Kind::Rule, "serviced", r#"{"when":"t = 1"}"#),
];
const CAMPAIGN: &str = r#"{"firmware":"pump:2","devices":"*","url":"https://hub.example","phases":["100%"],"soak":"0s"}"#;

fn json(text: &str) -> Object {
    parse_object(text.as_bytes()).expect("JSON")
}

fn ada() -> Actor {
    Actor::new(ActorKind::User, "ada", "10.0.0.7", Protocol::Grpc)
}

async fn put(cluster: &Cluster, kind: Kind, name: &str, document: Object) {
    let put = Box::pin(cluster.define(kind, name, Condition::Any, document));
    acting(ada(), put).await.expect(name);
}

fn call_contacts(cluster: &Cluster) {
    let make: MakeMessenger = Arc::new(|_: &Route| Err("no server".to_owned()));
    cluster.notify_contacts(make);
}

fn campaign(cluster: &Cluster) -> State {
    let found = cluster.definition(Kind::Campaign, "spring").expect("a definition");
    State::clone(&found.campaign().expect("a campaign").state)
}

/// Restores a backup of one node after an outage. The new node has the same clock.
pub(super) async fn restored(node: Node) -> Node {
    let clock = Arc::clone(&node.cluster.shared.config.clock);
    Box::pin(restored_from(&[node], OUTAGE, |config| config.clock = Arc::clone(&clock))).await
}

/// Copies the groups and files of a cluster, stops it, and restores the copies into a single node. That node is paused.
pub(super) async fn restored_from(
    former: &[Node],
    outage: Duration,
    configure: impl Fn(&mut Config),
) -> Node {
    let original = &former[0].cluster;
    let (hold, meta) = (original.hold_history(), original.meta().expect("a cluster"));
    let groups: Vec<ShardId> = meta.placement.keys().copied().collect();
    let (mut copies, mut history) = (Vec::new(), Vec::new());
    for group in [GroupId::Meta].into_iter().chain(groups.iter().copied().map(GroupId::Shard)) {
        let copy = original.copy_group(group).await.expect("a copy");
        copies.push(copy.chunks.try_collect::<Vec<_>>().await.expect("its records"));
    }
    for node in former {
        let folder = node.cluster.shared.storage.files();
        for file in meta.shard_count.shards().flat_map(|it| folder.list(it).expect("readable")) {
            history.push((folder.get(&file.name).expect("an intact file"), file.name));
        }
    }
    drop(hold);
    join_all(former.iter().map(|node| node.cluster.stop(5_000))).await;
    sleep(outage).await;

    let (mut nodes, members) = Box::pin(start_apart(switches_in_memory(1).1, configure)).await;
    let cluster = &nodes[0].cluster;
    for (bytes, name) in history {
        files::put(&*cluster.shared.storage, &name, &bytes).expect("a sound disk");
    }
    let restoration = Restoration {
        backup: "b".to_owned(),
        without_revocations: false,
        members: members.into_iter().collect(),
        groups: groups.iter().copied().map(ShardId::number).collect(),
        replication_factor: None,
        meta: copies.remove(0),
    };
    cluster.begin_restore(restoration).await.expect("begun");
    for (first, copy) in groups.into_iter().zip(copies) {
        let records = futures::stream::iter(copy).map(Ok).boxed();
        cluster.restore_shard(first, records).await.expect("restored");
    }
    let group = cluster.shared.groups.get(GroupId::Shard(ShardId::FIRST)).expect("a replica");
    let mut leadership = group.leadership();
    let first = leadership.wait_for(|it| it.leader.is_some()).await.expect("it runs").leader;
    assert_eq!(first, Some(cluster.shared.config.node), "the first leader is a real node");
    cluster.end_restore().await.expect("ended");
    nodes.remove(0)
}

/// Ends the pause of a restored node.
pub(super) async fn resume(cluster: &Cluster) {
    until("it is resumed", async || Box::pin(cluster.resume(PausedCommands::Send)).await.is_ok())
        .await;
}

struct Site {
    pump: DeviceId,
    /// It is not the first one, so that a split can move it.
    shard: ShardId,
    /// The result of [`Self::state`] at the start.
    before: Vec<String>,
}

impl Site {
    async fn start() -> (Pipes, Node, Self) {
        let clock = paused_clock();
        let (pipes, mut nodes) = start_whole(1, |config| config.clock = Arc::clone(&clock)).await;
        let node = nodes.remove(0);
        let cluster = &node.cluster;
        let mut pumps = (0..99).map(|number| id(&format!("pump-{number}")));
        let pump = pumps.find(|it| shard(cluster, it) != ShardId::FIRST).expect("an id");
        let mut site = Self { shard: shard(cluster, &pump), pump, before: Vec::new() };
        call_contacts(cluster);
        acting(ada(), Box::pin(create(cluster, &site.pump))).await;
        for (kind, name, document) in DEFINITIONS {
            put(cluster, kind, name, json(document)).await;
        }
        let rules = || saved(&*cluster.shared.storage, site.shard).expect("readable").rules;
        until("the rules run", async || rules().len() == 2).await;
        let [start, end] = [0, 86_400_000].map(|ms| iso_time(cluster.now().plus_ms(ms)));
        let shelf = format!(
            r#"{{"device":"{}","rule":"serviced","start":"{start}","end":"{end}"}}"#,
            site.pump
        );
        put(cluster, Kind::Shelf, "seal", json(&shelf)).await;
        Box::pin(site.send(cluster, 9)).await;
        Box::pin(site.work(cluster, 1)).await;

        let [sha256, sha1, md5] = [64, 40, 32].map(|digits| "a".repeat(digits));
        let firmware = format!(
            r#"{{"file":"a.bin","size":1,"sha256":"{sha256}","sha1":"{sha1}","md5":"{md5}"}}"#
        );
        put(cluster, Kind::Firmware, "pump:2", json(&firmware)).await;
        let spring = cluster.prepare_campaign(json(CAMPAIGN)).expect("a plan");
        put(cluster, Kind::Campaign, "spring", spring).await;
        until("the offer", async || campaign(cluster).counts.total().open == 1).await;
        site.before = Box::pin(site.state(cluster)).await;
        (pipes, node, site)
    }

    async fn send(&self, cluster: &Cluster, t: u32) -> Offset {
        let (session, _queue) = open(cluster, &self.pump).await;
        let body = Bytes::from(format!(r#"{{"t":{t}}}"#));
        session.append(vec![Content { body, ..Content::default() }.encode()]).await.expect("stored")
    }

    async fn until_configured(&self, cluster: &Cluster, round: i64) {
        until("the configuration", async || {
            let twin = Box::pin(cluster.twin(&self.pump)).await.expect("a twin");
            twin.desired.properties.get("round") == Some(&Value::Integer(round))
        })
        .await;
    }

    /// Each rule raises a new alarm, and the notification calls its contact for the one that is not shelved. A job and the
    /// configuration change the twin.
    async fn work(&self, cluster: &Cluster, round: i64) {
        Box::pin(self.send(cluster, 0)).await;
        let cause = Box::pin(self.send(cluster, 1)).await;
        let raised = |rule: &str| {
            let all = alarms(&*cluster.shared.storage, self.shard, &self.pump).expect("readable");
            all.values().find(|it| it.rule == rule && it.cause == cause && it.is_open()).cloned()
        };
        until("the alarms and a call", async || {
            raised("warm").is_some_and(|it| !it.calls().is_empty()) && raised("serviced").is_some()
        })
        .await;
        let shelved = raised("serviced").expect("it was waited for");
        assert!(shelved.is_shelved(cluster.now()) && shelved.calls().is_empty(), "{shelved:?}");

        let patch =
            |section: &str| json(&format!(r#"{{"devices":"*","{section}":{{"round":{round}}}}}"#));
        let (name, job) = (format!("job-{round}"), cluster.prepare_job(patch("tags")));
        Box::pin(cluster.define(Kind::Job, &name, ABSENT, job.expect("legal"))).await.expect("new");
        until("the job", async || {
            let report = Box::pin(cluster.job(&name)).await.expect("a job");
            report.status == JobStatus::Completed && report.counts.succeeded == 1
        })
        .await;
        put(cluster, Kind::Configuration, "all", patch("desired")).await;
        self.until_configured(cluster, round).await;
    }

    /// The state that the deletion of the pump does not change.
    async fn records(cluster: &Cluster) -> Vec<String> {
        let filter = Filter { action: "device.create".to_owned(), ..Filter::default() };
        let read = ReadAudit { filter, before: None, limit: 9, is_first: true };
        let audit = Box::pin(cluster.audit_log(read)).await.expect("a page").entries;
        let versions = Box::pin(cluster.versions(Kind::Dashboard, "hall", Some(0))).await;
        let versions = versions.expect("versions");
        let jobs = Box::pin(cluster.query("SELECT * FROM devices.jobs", None, 9)).await;
        let jobs = jobs.expect("rows").rows;
        assert_eq!([audit.len(), versions.len(), jobs.len()], [1; 3]);
        let definitions = DEFINITIONS.map(|(kind, name, _)| {
            let found = cluster.definition(kind, name).expect(name);
            (found.etag, found.content.document().clone())
        });
        vec![format!("{audit:?}"), format!("{versions:?} {definitions:?}"), jobs.concat()]
    }

    async fn state(&self, cluster: &Cluster) -> Vec<String> {
        let open = Box::pin(cluster.alarms_of(&self.pump)).await.expect("alarms").alarms;
        let twin = Box::pin(cluster.twin(&self.pump)).await.expect("a twin");
        let campaigns = twin.updates.iter().flat_map(|it| &it.0);
        let campaigns: Vec<_> = campaigns.map(|it| (&it.campaign, it.phase)).collect();
        let of_pump = format!("{open:?} {:?} {campaigns:?}", twin.configured);
        let mut all = Self::records(cluster).await;
        all.push(of_pump);
        all
    }

    async fn check(&self, cluster: &Cluster) {
        until("the node is ready", async || cluster.ready().is_ok()).await;
        assert_eq!(Box::pin(self.state(cluster)).await, self.before);
        Box::pin(self.work(cluster, 2)).await;
        Box::pin(cluster.control_campaign("spring", Control::Cancel, "ada")).await.expect("open");
        until("the end of the campaign", async || campaign(cluster).status.has_ended()).await;
        let total = campaign(cluster).counts.total();
        assert_eq!((total.devices(), total.open, total.failures()), (1, 0, 0));
    }
}

#[tokio::test(start_paused = true)]
async fn the_features_of_a_plant_continue_after_a_split() {
    let (_pipes, node, site) = Box::pin(Site::start()).await;
    node.cluster.split_group(site.shard).await.expect("split");
    Box::pin(site.check(&node.cluster)).await;
}

#[tokio::test(start_paused = true)]
async fn the_features_of_a_plant_continue_after_an_outage() {
    let (pipes, node, site) = Box::pin(Site::start()).await;
    node.cluster.stop(5_000).await;
    sleep(OUTAGE).await;
    let node = Box::pin(revive(node, None, &pipes, &addresses(&switches_in_memory(1).1))).await;
    call_contacts(&node.cluster);
    Box::pin(site.check(&node.cluster)).await;
}

#[tokio::test(start_paused = true)]
async fn the_features_of_a_plant_continue_after_a_restore() {
    let (_pipes, node, site) = Box::pin(Site::start()).await;
    let node = Box::pin(restored(node)).await;
    let cluster = &node.cluster;
    call_contacts(cluster);
    resume(cluster).await;
    Box::pin(site.check(cluster)).await;
}

#[tokio::test(start_paused = true)]
async fn the_features_of_a_plant_continue_after_the_erasure_of_its_history() {
    let (_pipes, node, site) = Box::pin(Site::start()).await;
    Box::pin(node.cluster.erase(&site.pump)).await.expect("erased");
    Box::pin(site.check(&node.cluster)).await;
}

#[tokio::test(start_paused = true)]
async fn a_new_device_inherits_no_feature_from_a_deleted_and_erased_one() {
    let (_pipes, node, site) = Box::pin(Site::start()).await;
    let (cluster, pump) = (&node.cluster, &site.pump);
    let store = &*cluster.shared.storage;
    let has_state = || !remembered(store, site.shard, pump).expect("readable").is_empty();
    until("the rule's state is saved", async || has_state()).await;
    cluster.ask(pump, Delete::new(Condition::Any)).await.expect("deleted");
    Box::pin(cluster.erase(pump)).await.expect("erased");
    assert!(!has_state() && alarms(store, site.shard, pump).expect("readable").is_empty());
    assert!(site.before.starts_with(&Box::pin(Site::records(cluster)).await));

    create(cluster, pump).await;
    site.until_configured(cluster, 1).await;
    until("the campaign has no device", async || campaign(cluster).counts.total().devices() == 0)
        .await;
    assert!(cluster.twin(pump).await.expect("a twin").updates.is_none());
}
