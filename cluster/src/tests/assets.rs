//! Assets store each result once, across backlogs, levels, failovers, splits and restores.

use drover_core::alarm::Alarm;
use drover_core::definitions::{Kind, Scope};
use drover_core::ids::{FamilyHash, GroupId, LogTime};
use drover_core::json::{parse_object, render_value};
use drover_core::operations::Delete;
use drover_core::query::AssetUse;
use drover_core::readings::corrections::Selection;

use super::history::paused_clock;
use super::*;
use crate::features::assets::tasks::ComputeAssets;
use crate::leader_tasks::overdue_assets::Overdue;
use crate::leader_tasks::supervisor::{Leader as _, LeaderTask as _, MetaLeader};
use crate::wire::message::{Content, samples};

const SUM: &str = r#"{"every":"2s","staleAfter":"6s","readings":{"p":{"formula":"SUM(m.p)"},"n":{"formula":"COUNT(m.p)"}}}"#;

fn json(text: &str) -> Object {
    parse_object(text.as_bytes()).expect("it is JSON")
}

async fn put(cluster: &Cluster, name: &str, document: &str) {
    cluster.define(Kind::Asset, name, Condition::Any, json(document)).await.expect("an asset");
    cluster.until_asset_follows(name).await;
}

async fn tag(cluster: &Cluster, name: &str, tags: &str) -> Result<(), Error> {
    cluster.ask(&id(name), UpdateTwin::merge(Some(json(tags)), None)).await.map(drop)
}

/// The site has the hall, and the hall has the meters `a` and `b`.
async fn site(count: u32) -> Vec<Node> {
    let clock = paused_clock();
    let (_, nodes) = start_whole(count, |config| config.clock = Arc::clone(&clock)).await;
    let cluster = &nodes[0].cluster;
    for name in ["a", "b"] {
        create(cluster, &id(name)).await;
        tag(cluster, name, r#"{"hall":3}"#).await.expect("tagged");
    }
    cluster.define(Kind::DeviceType, "sum", Condition::Any, json(SUM)).await.expect("a type");
    put(cluster, "hall", r#"{"type":"sum","inputs":{"m":{"where":"tags.hall = 3"}}}"#).await;
    put(cluster, "site", r#"{"type":"sum","inputs":{"m":"hall"}}"#).await;
    nodes
}

async fn send(cluster: &Cluster, name: &str, body: String) {
    let message = Content { body: body.into(), ..Content::default() }.encode();
    until("a message is stored", async || {
        let Ok(Some(device)) = cluster.credentials(&id(name)).await else { return false };
        let requests = cluster
            .requests_of(AuthenticatedDevice { device: device.id, credentials: device.etag });
        requests.expect("a cluster").append(vec![message.clone()]).await.is_ok()
    })
    .await;
}

async fn send_each_second(cluster: &Cluster, names: &[&str], count: u32) {
    for _ in 0..count {
        for name in names {
            send(cluster, name, r#"{"p":2}"#.to_owned()).await;
        }
        sleep(Duration::from_secs(1)).await;
    }
}

/// The values of a reading by their times. It fails if a time has two.
async fn series(cluster: &Cluster, asset: &str, name: &str) -> BTreeMap<LogTime, String> {
    let ever = LogTime::new(0)..LogTime::new(u64::MAX);
    let items = cluster.history(&id(asset), ever.into(), 1_000, Sources::SAMPLES).await;
    let mut all = BTreeMap::new();
    for sample in items.expect("a history").iter().flat_map(samples) {
        if let Value::Object(values) = &sample.values
            && let Some(value) = values.get(name)
        {
            assert_eq!(all.insert(sample.time, render_value(value)), None, "{asset} {name}");
        }
    }
    all
}

async fn has_sums(cluster: &Cluster, asset: &str, times: std::ops::Range<LogTime>) -> bool {
    let all = series(cluster, asset, "p").await;
    let mut ticks = (times.start.get().div_ceil(2_000)..times.end.get() / 2_000)
        .map(|it| LogTime::new(it * 2_000));
    ticks.all(|time| all.get(&time).is_some_and(|value| value == "4"))
}

#[tokio::test(start_paused = true)]
async fn formulas_follow_the_tags_of_a_device_and_of_an_asset_and_the_past_waits_for_them() {
    let clock = paused_clock();
    let (_, nodes) = start_whole(1, |config| config.clock = Arc::clone(&clock)).await;
    let cluster = &nodes[0].cluster;
    for (name, document) in [
        ("probe", r#"{"readings":{"q":{"formula":"p + tags.offset"}}}"#),
        ("room", r#"{"every":"2s","readings":{"r":{"formula":"m.q * tags.factor"}}}"#),
    ] {
        cluster.define(Kind::DeviceType, name, Condition::Any, json(document)).await.expect(name);
    }
    let changes = async |name: &str, reading: &str| {
        let mut values: Vec<_> = series(cluster, name, reading).await.into_values().collect();
        values.dedup();
        values
    };
    create(cluster, &id("a")).await;
    for tags in [r#"{"deviceType":"probe"}"#, r#"{"offset":1}"#, r#"{"offset":"3"}"#] {
        tag(cluster, "a", tags).await.expect("tagged");
        send_each_second(cluster, &["a"], 4).await;
    }
    assert_eq!(changes("a", "q").await, ["3", "5"]);

    put(cluster, "room", r#"{"type":"room","since":"1m","inputs":{"m":"a"}}"#).await;
    send_each_second(cluster, &["a"], 10).await;
    let status = cluster.asset_statuses(vec![id("room")], false).await.expect("a status").remove(0);
    assert_eq!(status.problems, ["a formula reads tags.factor, which it lacks: set that tag"]);
    tag(cluster, "room", r#"{"factor":10}"#).await.expect("tagged");
    until("the past is computed", async || changes("room", "r").await == ["30", "50"]).await;
    tag(cluster, "room", r#"{"factor":2}"#).await.expect("tagged");
    until("the new tag counts", async || changes("room", "r").await == ["30", "50", "10"]).await;

    tag(cluster, "room", r#"{"factor":"4,2"}"#).await.expect("tagged");
    let status = cluster.asset_statuses(vec![id("room")], false).await.expect("a status").remove(0);
    assert!(status.problems.concat().contains("tags.factor, but '4,2' is not"), "{status:?}");
}

#[tokio::test(start_paused = true)]
async fn a_backlog_fills_the_gaps_of_an_asset_and_of_its_parent_and_changes_no_value() {
    let nodes = site(1).await;
    let cluster = &nodes[0].cluster;
    send_each_second(cluster, &["a", "b"], 6).await;
    let from = cluster.now();
    send_each_second(cluster, &["a"], 24).await;
    let (times, counts) = (from..cluster.now().minus_ms(4_000), series(cluster, "hall", "n").await);
    assert!(!has_sums(cluster, "site", times.clone()).await);
    let status = cluster.asset_statuses(vec![id("hall")], true).await.expect("a status").remove(0);
    assert_eq!((status.missing, status.parents), (vec![id("b")], vec![id("site")]));

    let backlog: Vec<_> =
        (0..24).map(|it| format!(r#"{{"ts":{},"p":2}}"#, from.plus_ms(it * 1_000))).collect();
    send(cluster, "b", format!("[{}]", backlog.join(","))).await;
    send_each_second(cluster, &["a", "b"], 30).await;
    until("the parent has no gap", async || has_sums(cluster, "site", times.clone()).await).await;
    assert!(has_sums(cluster, "hall", times.clone()).await);
    let later = series(cluster, "hall", "n").await;
    assert!(counts.iter().all(|(time, count)| later[time] == *count));

    put(cluster, "late", r#"{"type":"sum","since":"10m","inputs":{"m":["a","b"]}}"#).await;
    until("the past is computed", async || has_sums(cluster, "late", times.clone()).await).await;
}

#[tokio::test(start_paused = true)]
async fn later_values_of_an_asset_lack_a_deleted_reading() {
    let nodes = site(1).await;
    let cluster = &nodes[0].cluster;
    let slow = json(&SUM.replace("6s", "5m"));
    cluster.define(Kind::DeviceType, "sum", Condition::Any, slow).await.expect("a type");
    send_each_second(cluster, &["a", "b"], 4).await;
    let from = cluster.now();
    send(cluster, "b", r#"{"p":900}"#.to_owned()).await;
    let last_sum = async || {
        send_each_second(cluster, &["a"], 10).await;
        series(cluster, "hall", "p").await.pop_last().expect("a sum").1
    };
    assert_eq!(last_sum().await, "902");
    let (name, times) = ("p".to_owned(), from..cluster.now());
    let selection = Selection { name, times, ..Selection::default() };
    let done = Box::pin(cluster.delete_readings(&id("b"), selection)).await.expect("deleted");
    assert_eq!(last_sum().await, "4");
    let has_spike = async |name: &str| {
        let all = cluster.readings(&id(name), "p", from..cluster.now(), None, 1_000).await;
        all.expect("listed").0.iter().any(|it| render_value(&it.value) == "902")
    };
    assert_eq!(done.assets, [id("hall"), id("site")]);
    assert!(!has_spike("hall").await && !has_spike("site").await);
    Box::pin(cluster.undo_correction(&id("b"), done.id.expect("made"))).await.expect("undone");
    assert!(has_spike("hall").await);
}

#[tokio::test(start_paused = true)]
async fn a_deleted_member_leaves_a_condition_and_is_a_gap_in_a_list() {
    let nodes = site(1).await;
    let cluster = &nodes[0].cluster;
    put(cluster, "list", r#"{"type":"sum","inputs":{"m":["a","b"]}}"#).await;
    send_each_second(cluster, &["a", "b"], 8).await;
    cluster.ask(&id("b"), Delete::new(Condition::Any)).await.expect("deleted");
    let from = cluster.now().plus_ms(1_000);
    send_each_second(cluster, &["a"], 10).await;
    for (asset, name, expected) in
        [("hall", "p", Some("2")), ("list", "p", None), ("list", "n", Some("1"))]
    {
        let all = series(cluster, asset, name).await;
        let first = all.range(from..).next().map(|(_, value)| value.as_str());
        assert_eq!(first, expected, "{name} of {asset}");
    }
    let status = cluster.asset_statuses(vec![id("list")], true).await.expect("a status").remove(0);
    assert_eq!(status.missing, [id("b")]);
}

#[tokio::test(start_paused = true)]
async fn a_condition_that_matches_the_fleet_stops_its_asset_until_it_matches_fewer() {
    let nodes = site(1).await;
    let cluster = &nodes[0].cluster;
    for number in 1..drover_core::definitions::ASSET_MEMBERS_MAX {
        let name = format!("other-{number}");
        create(cluster, &id(&name)).await;
        tag(cluster, &name, r#"{"hall":3}"#).await.expect("tagged");
    }
    until("the asset shows its problem", async || {
        let found = cluster.asset_statuses(vec![id("hall")], false).await.expect("a status");
        found[0].problems.iter().any(|it| it.contains("more than 1000 members"))
    })
    .await;
    let from = cluster.now();
    send_each_second(cluster, &["a", "b"], 8).await;
    let count = async || series(cluster, "hall", "n").await.split_off(&from).into_values().next();
    assert_eq!(count().await, None);
    tag(cluster, "other-1", r#"{"hall":4}"#).await.expect("tagged");
    // The other shards answer the condition again within a minute.
    send_each_second(cluster, &["a", "b"], 60 + 8).await;
    assert_eq!(count().await.as_deref(), Some("2"));
}

#[tokio::test(start_paused = true)]
async fn a_split_and_a_failover_neither_repeat_nor_lose_a_result() {
    let mut nodes = site(3).await;
    let leads = |node: &Node| node.cluster.shared.groups.led(GroupId::Meta).is_some();
    let former = nodes.remove(nodes.iter().position(leads).expect("a leader"));
    let cluster = &nodes[0].cluster;
    send_each_second(cluster, &["a", "b"], 4).await;
    let (from, at) = (cluster.now(), cluster.shard_count().expect("a cluster").shards().nth(2));
    cluster.split_group(at.expect("a shard")).await.expect("a split");
    send_each_second(cluster, &["a", "b"], 6).await;
    former.cluster.stop(5_000).await;
    send_each_second(cluster, &["a", "b"], 20).await;
    let times = from..cluster.now();
    for asset in ["hall", "site"] {
        until("each time has its sum", async || has_sums(cluster, asset, times.clone()).await)
            .await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_restored_asset_continues_and_does_not_count_the_outage_as_missing_members() {
    let node = site(1).await.remove(0);
    send_each_second(&node.cluster, &["a", "b"], 10).await;
    let from = node.cluster.now();
    let node = Box::pin(feature_state::restored(node)).await;
    // An inert hub admits no member, so this time belongs to the outage.
    sleep(Duration::from_secs(30)).await;
    feature_state::resume(&node.cluster).await;
    let cluster = &node.cluster;
    send_each_second(cluster, &["a", "b"], 30).await;
    assert!(
        has_sums(cluster, "site", cluster.now().minus_ms(16_000)..cluster.now().minus_ms(8_000))
            .await
    );
    assert!(series(cluster, "hall", "n").await.range(from..).all(|(_, count)| count == "2"));
}

#[tokio::test(start_paused = true)]
async fn an_asset_is_no_device_and_respects_scopes_and_erasure() {
    let nodes = site(1).await;
    let (cluster, hall) = (&nodes[0].cluster, id("hall"));
    let is_asset = Some(Error::Refused(Refusal::IsAsset { asset: hall.clone() }));
    assert_eq!(open_with(cluster, &hall, None).await.err(), is_asset);
    assert_eq!(cluster.ask(&hall, Delete::new(Condition::Any)).await.err(), is_asset);
    assert_eq!(tag(cluster, "hall", r#"{"deviceType":"other"}"#).await.err(), is_asset);
    assert!(cluster.check_assets(Kind::Asset, "a", &Object::new()).await.is_err());
    let view = cluster.with_assets(AssetUse::IfFiltered);
    for (condition, counts) in
        [("true", [2, 2]), ("isAsset", [2, 2]), ("tags.deviceType = 'sum'", [0, 2])]
    {
        let query = format!("SELECT deviceId FROM devices WHERE {condition}");
        for (handle, count) in [cluster, &view].into_iter().zip(counts) {
            let found = handle.query(&query, None, 9).await;
            assert_eq!(found.expect("rows").rows.len(), count, "{condition}");
        }
    }

    for name in ["hall", "a"] {
        tag(cluster, name, r#"{"site":"north"}"#).await.expect("tagged");
    }
    let north = cluster.within(Some(&Scope::parse("tags.site = 'north'").expect("a scope")));
    let (seen, _) = north.assets(None, 10, true).await.expect("a page");
    assert_eq!(
        (seen.len(), seen[0].parents.len(), &seen[0].inputs[0].members),
        (1, 0, &vec![id("a")])
    );
    let refused = tag(&north, "a", r#"{"hall":4}"#).await;
    assert!(matches!(refused, Err(Error::Refused(Refusal::DecidesMembership { .. }))));

    send_each_second(cluster, &["a", "b"], 8).await;
    cluster.erase(&id("b")).await.expect("erased");
    let from = cluster.now().plus_ms(1_000);
    send_each_second(cluster, &["a"], 10).await;
    let counts = series(cluster, "hall", "n").await;
    assert_eq!(counts.range(from..).next().map(|(_, count)| count.as_str()), Some("1"));

    for name in ["site", "hall"] {
        cluster.delete_definition(Kind::Asset, name, Condition::Any).await.expect("deleted");
    }
    until("its identity is gone", async || cluster.credentials(&hall).await == Ok(None)).await;
    let past = Box::pin(cluster.fleet_at(from)).await.expect("the fleet");
    let found = past.query("SELECT deviceId FROM devices", None, 9).await.expect("rows");
    assert!(found.rows.iter().all(|row| !row.contains("hall")), "{:?}", found.rows);
}

#[tokio::test(start_paused = true)]
async fn an_asset_computes_nothing_while_a_scope_covers_it_but_not_a_member() {
    let nodes = site(1).await;
    let (cluster, hall, other) = (&nodes[0].cluster, id("hall"), id("other"));
    let child = other.child("door").expect("a legal name");
    for device in [&other, &child] {
        create(cluster, device).await;
    }
    for name in ["hall", "a", "b"] {
        tag(cluster, name, r#"{"customer":1}"#).await.expect("tagged");
    }
    for (name, customer) in [("ada", 1), ("bob", 2)] {
        let user = json(&format!(r#"{{"role":"viewer","scope":"tags.customer = {customer}"}}"#));
        cluster.define(Kind::User, name, Condition::Any, user).await.expect("a user");
    }
    for (device, tags, hidden) in [
        (&other, r#"{"customer":2}"#, None),
        (&other, r#"{"hall":3}"#, Some("other")),
        (&other, r#"{"customer":1}"#, None),
        (&hall, r#"{"customer":2}"#, Some("a")),
        (&hall, r#"{"customer":1}"#, None),
        (&other, r#"{"hall":null}"#, None),
        (&child, r#"{"hall":3}"#, None),
        (&other, r#"{"customer":2}"#, Some("other~door")),
    ] {
        cluster.ask(device, UpdateTwin::merge(Some(json(tags)), None)).await.expect("tagged");
        let from = cluster.now().plus_ms(3_000);
        send_each_second(cluster, &["a", "b", "other"], 10).await;
        let counts = series(cluster, "hall", "n").await;
        assert_eq!(counts.range(from..).next().is_none(), hidden.is_some(), "{device} {tags}");
        let problem = problems(cluster, "hall").await;
        let is_named = |id: &str| problem.contains(&format!("not its member {id}:"));
        assert!(hidden.map_or(problem.is_empty(), is_named), "{device} {tags}: {problem}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_hub_without_assets_keeps_no_task_and_commits_no_run() {
    let nodes = start_in_memory(1).await;
    let cluster = &nodes[0].cluster;
    cluster.define(Kind::DeviceType, "sum", Condition::Any, json(SUM)).await.expect("a type");
    let (mut task, (_, leader)) = (ComputeAssets, MetaLeader::current(cluster).remove(0));
    for key in task.plan(cluster).keys {
        let instance = task.run(cluster.clone(), leader.clone(), key);
        timeout(Duration::from_secs(10), instance).await.expect("it ends");
    }
    let stream =
        || crate::storage::records::state::stream(&*cluster.shared.storage, ShardId::FIRST);
    let is_idle = || stream().is_ok_and(|it| it.assets.is_none() && it.outages.is_none());
    throughout(Duration::from_secs(30), "no run and no heartbeat", is_idle).await;
}

#[tokio::test(start_paused = true)]
async fn assets_do_not_shorten_a_page_of_devices() {
    let nodes = start_in_memory(1).await;
    let (cluster, last) = (&nodes[0].cluster, id("z"));
    create(cluster, &last).await;
    let names = (0..100_000).map(|number| format!("a{number}"));
    for name in names.filter(|it| shard(cluster, &id(it)) == shard(cluster, &last)).take(101) {
        put(cluster, &name, "{}").await;
    }
    let page = cluster.devices(None, 1).await.expect("a page");
    assert_eq!(page.devices.into_iter().map(|it| it.id).collect::<Vec<_>>(), [last]);
}

async fn rule(cluster: &Cluster, name: &str, members: &str) {
    let document = json(&format!(r#"{{"devices":"deviceId = 'hall'",{members}}}"#));
    cluster.define(Kind::Rule, name, Condition::Any, document).await.expect("a rule");
}

async fn alarm(cluster: &Cluster, device: &str, rule: &str) -> Option<Alarm> {
    let page = cluster.alarms_of(&id(device)).await.expect("alarms");
    page.alarms.into_iter().map(|(_, alarm)| alarm).find(|alarm| alarm.rule == rule)
}

async fn fan(cluster: &Cluster, name: &str) -> Option<String> {
    cluster.twin(&id(name)).await.expect("a twin").desired.properties.get("fan").map(render_value)
}

async fn problems(cluster: &Cluster, asset: &str) -> String {
    let all = cluster.asset_statuses(vec![id(asset)], false).await.expect("a status");
    all[0].problems.join(" ")
}

#[tokio::test(start_paused = true)]
async fn a_raise_goes_to_the_present_members_and_its_clear_to_those_that_got_it() {
    let nodes = site(1).await;
    let cluster = &nodes[0].cluster;
    let action = r#""when":"n = 2","desired":{"fan":1}"#;
    let on_clear = r#""onClear":{"desired":{"fan":0}}"#;
    rule(cluster, "members", &format!(r#"{action},"toInput":"m",{on_clear}"#)).await;
    rule(cluster, "typo", &format!(r#"{action},"toInput":"x""#)).await;
    rule(cluster, "parent", &format!(r#"{action},"to":"site""#)).await;
    rule(cluster, "itself", action).await;
    send_each_second(cluster, &["a", "b"], 10).await;
    for name in ["a", "b"] {
        assert_eq!(fan(cluster, name).await.as_deref(), Some("1"), "{name}");
    }
    for (device, name, text) in
        [("hall", "typo:@action", "no input x"), ("site", "parent:@action", "takes no actions")]
    {
        assert!(alarm(cluster, device, name).await.expect(name).text.contains(text), "{name}");
    }
    assert_eq!(alarm(cluster, "hall", "itself").await, None);
    assert_eq!((fan(cluster, "hall").await, fan(cluster, "site").await), (None, None));

    create(cluster, &id("c")).await;
    tag(cluster, "b", r#"{"hall":4}"#).await.expect("tagged");
    tag(cluster, "c", r#"{"hall":3}"#).await.expect("tagged");
    send_each_second(cluster, &["a"], 10).await;
    for (name, expected) in [("a", Some("0")), ("b", Some("0")), ("c", None)] {
        assert_eq!(fan(cluster, name).await.as_deref(), expected, "{name}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_stalled_search_for_targets_raises_an_alarm_and_is_repeated_until_it_succeeds() {
    let nodes = site(1).await;
    let (cluster, hall) = (&nodes[0].cluster, id("hall"));
    let action = r#""when":"n < 9","desired":{"fan":1},"toInput":"m""#;
    rule(cluster, "warm", action).await;
    send_each_second(cluster, &["a", "b"], 10).await;
    assert_eq!(fan(cluster, "a").await.as_deref(), Some("1"));
    // After this edit, the alarm searches for the members that it must hold.
    rule(cluster, "warm", &format!(r#"{action},"onClear":{{"desired":{{"fan":0}}}}"#)).await;
    let (shared, home, mut permits) = (&cluster.shared, shard(cluster, &hall), Vec::new());
    let overdue = timeout(2 * PATIENCE, async {
        loop {
            // The node refuses all reads, but its rules still commit.
            permits.extend(std::iter::from_fn(|| shared.limiter.enter(0)));
            let alarms = crate::storage::records::rules::alarms(&*shared.storage, home, &hall);
            if let Some(failure) = alarms.expect("readable").remove("warm:@action") {
                break failure.text;
            }
            sleep(Duration::from_millis(10)).await;
        }
    });
    assert!(overdue.await.expect("an alarm").contains("still waits"));
    drop(permits);
    until("the hold arrives", async || alarm(cluster, "a", "warm:@action").await.is_some()).await;
}

#[tokio::test(start_paused = true)]
async fn a_shard_holds_an_overdue_asset_but_not_one_with_silent_members() {
    let nodes = site(1).await;
    let (cluster, hall) = (&nodes[0].cluster, id("hall"));
    rule(cluster, "silent", r#""when":"missing(p, '10s')""#).await;
    send_each_second(cluster, &["a", "b"], 10).await;
    let (home, mut overdue) = (shard(cluster, &hall), Overdue::default());
    for (paused_ms, is_held) in [(0, false), (10_000, true)] {
        let held = overdue.families(cluster, home, cluster.now().plus_ms(paused_ms));
        assert_eq!(held.expect("readable").contains(&FamilyHash::of(&hall)), is_held);
    }
    assert!(alarm(cluster, "hall", "silent").await.is_none());
    sleep(Duration::from_secs(40)).await;
    assert!(alarm(cluster, "hall", "silent").await.is_some());
}

#[tokio::test(start_paused = true)]
async fn a_deleted_member_is_missing_and_a_counter_is_never_summed() {
    let nodes = site(1).await;
    let cluster = &nodes[0].cluster;
    let pair = r#"{"type":"sum","inputs":{"m":["a","b"]}}"#;
    put(cluster, "pair", pair).await;
    send_each_second(cluster, &["a", "b"], 6).await;
    cluster.ask(&id("b"), Delete::new(Condition::Any)).await.expect("deleted");
    let from = cluster.now().plus_ms(1_000);
    send_each_second(cluster, &["a"], 10).await;
    assert_eq!(series(cluster, "pair", "p").await.range(from..).count(), 0);
    let sums = series(cluster, "hall", "p").await;
    assert_eq!(sums.values().next_back().map(String::as_str), Some("2"));

    let meter = json(r#"{"readings":{"p":{"counter":true}}}"#);
    cluster.define(Kind::DeviceType, "meter", Condition::Any, meter).await.expect("a type");
    tag(cluster, "a", r#"{"deviceType":"meter"}"#).await.expect("tagged");
    assert!(cluster.check_assets(Kind::Asset, "new", &json(pair)).await.is_err());
    assert!(cluster.check_assets(Kind::DeviceType, "sum", &json(SUM)).await.is_err());
    send_each_second(cluster, &["a"], 6).await;
    assert!(problems(cluster, "hall").await.contains("is a counter"));
}

#[tokio::test(start_paused = true)]
async fn a_condition_with_too_many_matches_gives_a_problem_and_no_members() {
    let nodes = site(1).await;
    let cluster = &nodes[0].cluster;
    let ids: Vec<_> = (0..1_000).map(|number| id(&format!("m{number}"))).collect();
    for part in ids.chunks(50) {
        futures::future::join_all(part.iter().map(|it| create(cluster, it))).await;
    }
    put(cluster, "all", r#"{"type":"sum","inputs":{"m":{"where":"deviceId != 'a'"}}}"#).await;
    send_each_second(cluster, &["b"], 8).await;
    assert!(problems(cluster, "all").await.contains("more than 1000 members"));
    assert!(series(cluster, "all", "n").await.is_empty());
    assert!(cluster.asset_members("all", "m").await.is_err());
}

#[tokio::test(start_paused = true)]
async fn a_route_skips_the_readings_of_an_asset_unless_it_asks_for_them() {
    let nodes = site(1).await;
    let cluster = &nodes[0].cluster;
    send_each_second(cluster, &["a", "b"], 8).await;
    for takes in [false, true] {
        let document = format!(r#"{{"url":"https://a.example","enabled":false,"assets":{takes}}}"#);
        let route = cluster.define(Kind::Route, "erp", Condition::Any, json(&document)).await;
        let route = route.expect("a route");
        for (name, is_skipped) in [("a", false), ("hall", !takes)] {
            let ever = LogTime::new(0)..LogTime::new(u64::MAX);
            let items = cluster.history(&id(name), ever.into(), 1, Sources::TELEMETRY).await;
            let skips = route.route().expect("a route").skips(&items.expect("a history")[0]);
            assert_eq!(skips, is_skipped, "{name}");
        }
    }
}
