//! The rule of a scope reaches only the devices that the scope covers at that moment.

use drover_core::alarm::Handling;
use drover_core::alarm::notices::Notice;
use drover_core::change::{Change, Sender};
use drover_core::definitions::{ABSENT, Kind, Route, Scope};
use drover_core::ids::{CommandSequence, LogTime};
use drover_core::json::parse_object;
use drover_core::operations::{Delete, Telemetry};
use futures::future::BoxFuture;
use parking_lot::Mutex;

use super::history::paused_clock;
use super::*;
use crate::consumers::{MakeSink, SinkError};
use crate::features::notifications::{MakeMessenger, Messenger};
use crate::shard::serve::change_own;
use crate::storage;
use crate::wire::message::Content;

const CONTACT: &str =
    r#"{"source":"alarms","url":"smtp://m","contact":{"type":"mail","from":"a@b","to":["c@d"]}}"#;

fn json(text: &str) -> Object {
    parse_object(text.as_bytes()).expect("JSON")
}

fn scope(customer: u32) -> Scope {
    Scope::parse(&format!("tags.customer = {customer}")).expect("a legal scope")
}

async fn give(cluster: &Cluster, device: &DeviceId, customer: u32) {
    let tags = json(&format!(r#"{{"customer":{customer}}}"#));
    cluster.ask(device, UpdateTwin::merge(Some(tags), None)).await.expect("tagged");
}

/// Gives the first customer a user and a rule, and waits until that runs in the shard of `watched`. Returns the rule's name.
async fn define(cluster: &Cluster, members: &str, watched: &DeviceId) -> String {
    let owned = |text: &str| {
        let mut document = json(text);
        document.extend([scope(1).member()]);
        document
    };
    cluster
        .define(Kind::User, "ada", ABSENT, owned(r#"{"role":"engineer"}"#))
        .await
        .expect("a user");
    let (name, rule) = (scope(1).qualified("warm"), format!(r#"{{"when":"t > 8",{members}}}"#));
    let etag = cluster.define(Kind::Rule, &name, ABSENT, owned(&rule)).await.expect("a rule").etag;
    let saved =
        || storage::records::rules::saved(&*cluster.shared.storage, shard(cluster, watched));
    until("the rule runs", async || saved().expect("readable").rules.contains(&etag)).await;
    name
}

async fn send(cluster: &Cluster, device: &DeviceId, t: u32) {
    let (session, _queue) = open(cluster, device).await;
    let body = Bytes::from(format!(r#"{{"t":{t}}}"#));
    session.append(vec![Content { body, ..Content::default() }.encode()]).await.expect("stored");
}

async fn open_alarms(cluster: &Cluster, device: &DeviceId) -> Vec<String> {
    let all = cluster.alarms_of(device).await.expect("alarms").alarms.into_iter();
    all.filter(|(_, alarm)| alarm.is_open()).map(|(_, alarm)| alarm.rule).collect()
}

async fn is_on(cluster: &Cluster, device: &DeviceId) -> bool {
    let twin = cluster.twin(device).await.expect("a twin");
    twin.desired.properties.get("on") == Some(&Value::Bool(true))
}

#[tokio::test(start_paused = true)]
async fn a_scoped_rule_follows_its_devices_and_stops_without_an_owner() {
    let clock = paused_clock();
    let (_, nodes) = start_whole(1, |config| config.clock = Arc::clone(&clock)).await;
    let (cluster, truck) = (&nodes[0].cluster, id("truck"));
    let probe = truck.module(&"probe".parse().expect("a legal id"));
    // One runner decides on both, in the order of their messages.
    let mut others = (0..999).map(|number| id(&format!("truck-{number}")));
    let other = others.find(|it| shard(cluster, it) == shard(cluster, &truck)).expect("a truck");
    for device in [&truck, &probe, &other] {
        create(cluster, device).await;
    }
    give(cluster, &truck, 1).await;
    give(cluster, &other, 2).await;
    let rule =
        define(cluster, r#""text":"secret","command":"cool","onClear":{"command":"rest"}"#, &truck)
            .await;
    send(cluster, &other, 9).await;
    send(cluster, &probe, 9).await;
    until("the module's alarm", async || !open_alarms(cluster, &probe).await.is_empty()).await;
    assert!(open_alarms(cluster, &other).await.is_empty());
    let (draft, second) = (json(r#"{"when":"t > 8"}"#), cluster.within(Some(&scope(2))));
    let test = Box::pin(second.backtest(&draft, LogTime::new(0))).await.expect("a test");
    assert_eq!((test.devices, &test.alarms[0].device), (1, &other));

    give(cluster, &truck, 2).await;
    until("the module follows", async || open_alarms(cluster, &probe).await.is_empty()).await;
    assert!(second.alarms_of(&probe).await.expect("alarms").alarms.is_empty());
    let comment = Handling::Comment { text: "mine".to_owned() };
    second.handle_alarm(&probe, &rule, "bob", comment).await.expect_err("another scope's");
    let ever = LogTime::new(0)..LogTime::new(u64::MAX);
    let first = CommandSequence::default();
    for (handle, count) in [(cluster, 1), (&second, 0)] {
        let page = handle.commands(&probe, first, 9, true).await.expect("a page");
        assert_eq!(page.commands.len(), count);
    }
    let log = second.history(&probe, ever.into(), 100, Sources::EVENTS).await;
    for item in log.expect("a log") {
        let stored = String::from_utf8_lossy(&item.message.0);
        assert!(!stored.contains("secret") && !stored.contains("warm"), "{stored}");
    }

    give(cluster, &truck, 1).await;
    send(cluster, &truck, 9).await;
    until("the truck's alarm", async || !open_alarms(cluster, &truck).await.is_empty()).await;
    cluster.delete_definition(Kind::User, "ada", Condition::Any).await.expect("deleted");
    until("the rule stops", async || open_alarms(cluster, &truck).await.is_empty()).await;
}

#[tokio::test(start_paused = true)]
async fn a_target_that_has_left_the_scope_counts_as_missing() {
    let clock = paused_clock();
    let (_, nodes) = start_whole(1, |config| config.clock = Arc::clone(&clock)).await;
    let (cluster, truck, fan) = (&nodes[0].cluster, id("truck"), id("fan"));
    for device in [&truck, &fan] {
        create(cluster, device).await;
        give(cluster, device, 1).await;
    }
    let actions = r#""to":"fan","desired":{"on":true},"onClear":{"desired":{"on":false}}"#;
    let rule = define(cluster, actions, &truck).await;
    send(cluster, &truck, 9).await;
    until("the action", async || is_on(cluster, &fan).await).await;

    give(cluster, &fan, 2).await;
    send(cluster, &truck, 1).await;
    let failure = format!("{rule}:@action");
    until("the failure", async || open_alarms(cluster, &truck).await.contains(&failure)).await;
    assert!(is_on(cluster, &fan).await && open_alarms(cluster, &fan).await.is_empty());
    let controls = cluster.device(&fan).await.expect("a device").controls;
    assert!(controls.iter().flatten().all(|control| control.holders.is_empty()));
}

#[tokio::test(start_paused = true)]
async fn a_new_shared_rule_replays_neither_a_hidden_past_nor_a_former_device() {
    let clock = paused_clock();
    let (_, nodes) = start_whole(1, |config| config.clock = Arc::clone(&clock)).await;
    let (cluster, own) = (&nodes[0].cluster, id("own"));
    let near = |name: &str| {
        let mut all = (0..999).map(|number| id(&format!("{name}-{number}")));
        all.find(|it| shard(cluster, it) == shard(cluster, &own)).expect("few shards")
    };
    let (moved, reused) = (near("moved"), near("reused"));
    for device in [&moved, &reused, &own] {
        create(cluster, device).await;
        send(cluster, device, 9).await;
    }
    cluster
        .set_history_cutoff(&moved, Condition::Any, json(r#"{"customer":1}"#))
        .await
        .expect("moved");
    cluster.ask(&reused, Delete::new(Condition::Any)).await.expect("deleted");
    create(cluster, &reused).await;
    for device in [&reused, &own] {
        give(cluster, device, 1).await;
    }
    put(cluster, Kind::Rule, "warm", r#"{"when":"max(t, '10m') > 8 AND t = 1","shared":true}"#)
        .await;
    for device in [&moved, &reused, &own] {
        send(cluster, device, 1).await;
    }
    until("the alarm", async || !open_alarms(cluster, &own).await.is_empty()).await;
    for device in [&moved, &reused] {
        assert!(open_alarms(cluster, device).await.is_empty(), "{device}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_scope_gets_no_text_of_a_private_rule_and_none_of_its_alarms_from_a_hidden_past() {
    let clock = paused_clock();
    let (_, nodes) = start_whole(1, |config| config.clock = Arc::clone(&clock)).await;
    let (cluster, truck) = (&nodes[0].cluster, id("truck"));
    create(cluster, &truck).await;
    give(cluster, &truck, 1).await;
    for (name, members) in [
        ("common", r#""text":"Warm","shared":true"#),
        ("private", r#""text":"secret","advice":"secret""#),
    ] {
        let rule = json(&format!(r#"{{"when":"t > 8",{members}}}"#));
        cluster.define(Kind::Rule, name, ABSENT, rule).await.expect("a rule");
    }
    define(cluster, r#""text":"Ours","advice":"ours""#, &truck).await;
    send(cluster, &truck, 9).await;
    until("the alarms", async || open_alarms(cluster, &truck).await.len() == 3).await;

    let (first, second) = (cluster.within(Some(&scope(1))), cluster.within(Some(&scope(2))));
    let shown = first.alarms_of(&truck).await.expect("alarms").alarms;
    let texts: Vec<_> = shown.iter().map(|(_, it)| format!("{}/{}", it.text, it.advice)).collect();
    assert_eq!(texts, ["Warm/", "private/", "Ours/ours"]);
    let ever = LogTime::new(0)..LogTime::new(u64::MAX);
    for item in first.history(&truck, ever.into(), 100, Sources::EVENTS).await.expect("a log") {
        assert!(!String::from_utf8_lossy(&item.message.0).contains("secret"));
    }

    sleep(Duration::from_millis(100)).await;
    cluster
        .set_history_cutoff(&truck, Condition::Any, json(r#"{"customer":2}"#))
        .await
        .expect("moved");
    assert_eq!(open_alarms(&second, &truck).await, ["common"]);
    let comment = Handling::Comment { text: "mine".to_owned() };
    second.handle_alarm(&truck, "private", "bob", comment).await.expect_err("it is hidden");

    send(cluster, &truck, 1).await;
    let private = "private".to_owned();
    until("the clear", async || !open_alarms(cluster, &truck).await.contains(&private)).await;
    let ever = LogTime::new(0)..LogTime::new(u64::MAX);
    for item in second.history(&truck, ever.into(), 100, Sources::EVENTS).await.expect("a log") {
        assert!(!String::from_utf8_lossy(&item.message.0).contains("private"));
    }
}

#[tokio::test(start_paused = true)]
async fn a_scope_sees_the_alarm_that_a_private_rule_raises_on_the_change_of_customer() {
    let (nodes, truck) = Box::pin(hub_with_truck()).await;
    let cluster = &nodes[0].cluster;
    let rule = r#"{"source":"twin-changes","when":"$properties.opType = 'updateTwin'",
        "devices":"tags.customer = 2"}"#;
    put(cluster, Kind::Rule, "moved", rule).await;
    let stream =
        || storage::records::state::stream(&*cluster.shared.storage, shard(cluster, &truck));
    until("the rule runs", async || stream().expect("readable").rules.next.is_some()).await;

    cluster
        .set_history_cutoff(&truck, Condition::Any, json(r#"{"customer":2}"#))
        .await
        .expect("moved");
    until("the alarm", async || !open_alarms(cluster, &truck).await.is_empty()).await;
    let second = cluster.within(Some(&scope(2)));
    assert_eq!(open_alarms(&second, &truck).await, ["moved"]);
}

async fn hub_with_truck() -> (Vec<Node>, DeviceId) {
    let (clock, truck) = (paused_clock(), id("truck"));
    let (_, nodes) = start_whole(1, |config| {
        config.clock = Arc::clone(&clock);
        config.alarm_delay = Some(Duration::from_secs(4));
    })
    .await;
    create(&nodes[0].cluster, &truck).await;
    give(&nodes[0].cluster, &truck, 1).await;
    (nodes, truck)
}

async fn put(cluster: &Cluster, kind: Kind, name: &str, document: &str) {
    Box::pin(cluster.define(kind, name, ABSENT, json(document))).await.expect("accepted");
}

fn stored_alarms(cluster: &Cluster, device: &DeviceId) -> drover_core::alarm::Alarms {
    storage::records::rules::alarms(&*cluster.shared.storage, shard(cluster, device), device)
        .expect("readable")
}

#[tokio::test(start_paused = true)]
async fn a_new_rule_of_a_scope_reads_no_history_and_counts_silence_from_its_start() {
    let (nodes, truck) = Box::pin(hub_with_truck()).await;
    let cluster = &nodes[0].cluster;
    let warm = define(cluster, r#""text":"warm""#, &truck).await;
    sleep(Duration::from_secs(70)).await;
    send(cluster, &truck, 9).await;
    until("the alarm", async || stored_alarms(cluster, &truck).contains_key(&warm)).await;

    let (name, began) = (scope(1).qualified("door"), cluster.now());
    let door = r#"{"when":"missing(door, '5s')","scope":"tags.customer = 1"}"#;
    put(cluster, Kind::Rule, &name, door).await;
    until("the silence", async || stored_alarms(cluster, &truck).contains_key(&name)).await;
    let alarms = stored_alarms(cluster, &truck);
    assert!(alarms[&name].noticed() >= began.plus_ms(4_000) && alarms[&warm].is_open());
}

#[tokio::test(start_paused = true)]
async fn an_orphaned_rule_raises_an_alarm_of_the_hub_until_a_login_has_its_scope() {
    let (nodes, _) = Box::pin(hub_with_truck()).await;
    let (cluster, name) = (&nodes[0].cluster, scope(1).qualified("warm"));
    put(cluster, Kind::Rule, &name, r#"{"when":"t > 8","scope":"tags.customer = 1"}"#).await;
    let (own, alarm) = (drover_core::alarm::hub::id(), format!("rule-orphaned:{name}"));
    let is_raised = || stored_alarms(cluster, &own).get(&alarm).is_some_and(|it| it.is_active);
    until("the alarm", async || is_raised()).await;
    put(cluster, Kind::User, "ada", r#"{"role":"viewer","scope":"tags.customer = 1"}"#).await;
    until("the all-clear", async || !is_raised()).await;
}

#[tokio::test(start_paused = true)]
async fn the_contacts_of_the_next_customer_get_no_alarm_of_the_former_one() {
    let (nodes, truck) = Box::pin(hub_with_truck()).await;
    let cluster = &nodes[0].cluster;
    let make: MakeMessenger = Arc::new(|_: &Route| Err("no server".to_owned()));
    cluster.notify_contacts(make);
    put(cluster, Kind::Route, "next", CONTACT).await;
    let next = r#"{"devices":"tags.customer = 2","steps":[{"contacts":["next"]}]}"#;
    put(cluster, Kind::Notification, "next", next).await;
    // The steps of a device's alarms are taken in the order of their names.
    put(cluster, Kind::Rule, "zone", r#"{"when":"t > 8"}"#).await;
    let warm = define(cluster, r#""text":"secret""#, &truck).await;
    send(cluster, &truck, 9).await;
    until("both alarms", async || stored_alarms(cluster, &truck).len() == 2).await;

    give(cluster, &truck, 2).await;
    let is_called = |rule: &str| {
        stored_alarms(cluster, &truck).get(rule).is_some_and(|it| !it.calls().is_empty())
    };
    until("the call for the operator's rule", async || is_called("zone")).await;
    assert!(!is_called(&warm));
}

#[tokio::test(start_paused = true)]
async fn a_rule_that_is_behind_sends_no_command_to_a_device_that_has_left_its_scope() {
    let (nodes, truck) = Box::pin(hub_with_truck()).await;
    let cluster = &nodes[0].cluster;
    let rule = define(cluster, r#""command":"cool""#, &truck).await;
    let _connection = open(cluster, &truck).await;
    let sender = Sender::Session(cluster.device(&truck).await.expect("a device").presence.epoch);
    let messages = vec![Content { body: r#"{"t":9}"#.into(), ..Content::default() }.encode()];
    let warm = Change::Device(truck.clone(), Telemetry { sender, messages }.into());
    // The message waits for the log entry of the move, so the rule decides after both.
    let sending = Box::pin(change_own(&cluster.shared, shard(cluster, &truck), &warm, 1_000));
    let moving = Box::pin(async {
        sleep(Duration::from_millis(1)).await;
        give(cluster, &truck, 2).await;
    });
    assert!(tokio::join!(sending, moving).0.is_ok());
    until("the rule decides", async || stored_alarms(cluster, &truck).contains_key(&rule)).await;
    let page = cluster.commands(&truck, CommandSequence::default(), 9, false).await;
    assert!(page.expect("a page").commands.is_empty());
}

/// Keeps the notices of one contact.
#[derive(Clone, Default)]
struct Inbox(Arc<Mutex<Vec<Notice>>>);

impl Messenger for Inbox {
    fn send<'a>(&'a self, all: &'a [Notice], _: LogTime) -> BoxFuture<'a, Result<(), SinkError>> {
        self.0.lock().extend_from_slice(all);
        Box::pin(std::future::ready(Ok(())))
    }
}

impl Inbox {
    fn lines(&self) -> Vec<String> {
        let line = |Notice { device, news, alarm }: &Notice| {
            format!("{} {device} {}: {}/{}", news.name(), alarm.rule, alarm.text, alarm.advice)
        };
        let mut lines: Vec<_> = self.0.lock().iter().map(line).collect();
        lines.sort();
        lines.dedup();
        lines
    }
}

/// The inboxes of two scopes. The first overlaps that of the first customer, and the second is that of the second customer.
async fn scoped_inboxes(cluster: &Cluster) -> [Inbox; 2] {
    let inboxes = [Inbox::default(), Inbox::default()];
    let known = inboxes.clone();
    let sinks: MakeSink = Arc::new(|_: &Route| Err("no server".to_owned()));
    let messengers: MakeMessenger = Arc::new(move |route: &Route| {
        let inbox = known[usize::from(route.url.contains("next"))].clone();
        Ok(Box::new(inbox) as Box<dyn Messenger>)
    });
    cluster.follow_routes("hub", sinks);
    cluster.notify_contacts(messengers);
    for (name, scope) in [("first", "tags.customer < 2"), ("next", "tags.customer = 2")] {
        put(cluster, Kind::Route, name, &CONTACT.replace("//m", &format!("//{name}"))).await;
        let document = format!(r#"{{"scope":"{scope}","steps":[{{"contacts":["{name}"]}}]}}"#);
        put(cluster, Kind::Notification, name, &document).await;
    }
    inboxes
}

#[tokio::test(start_paused = true)]
async fn a_notification_with_a_scope_tells_only_what_that_scope_can_read() {
    let (nodes, truck) = Box::pin(hub_with_truck()).await;
    let cluster = &nodes[0].cluster;
    let [first, next] = Box::pin(scoped_inboxes(cluster)).await;
    let near = (0..999).map(|number| id(&format!("other-{number}")));
    let near = near.filter(|it| shard(cluster, it) == shard(cluster, &truck));
    let mut site: Vec<_> = near.take(2).collect();
    for other in &site {
        Box::pin(create(cluster, other)).await;
        Box::pin(give(cluster, other, 3)).await;
    }
    site.push(truck.clone());
    for device in &site {
        let tags = UpdateTwin::merge(Some(json(r#"{"site":"north"}"#)), None);
        cluster.ask(device, tags).await.expect("tagged");
    }
    for (name, members) in [
        ("common", r#""text":"Warm","advice":"Cool","shared":true"#),
        ("private", r#""text":"secret","advice":"secret""#),
        ("site", r#""text":"Site","shared":true,"group":{"by":"tags.site"}"#),
    ] {
        put(cluster, Kind::Rule, name, &format!(r#"{{"when":"t > 8",{members}}}"#)).await;
    }
    // The rule of another scope. The end of its alarm causes a review of the truck's alarms.
    Box::pin(define(cluster, r#""text":"secret""#, &truck)).await;
    for device in &site {
        Box::pin(send(cluster, device, 9)).await;
    }
    let group = id("@site=north");
    until("the group's alarm", async || !stored_alarms(cluster, &group).is_empty()).await;
    until("the first messages", async || first.lines().len() >= 3).await;

    let moved = cluster.now();
    cluster
        .set_history_cutoff(&truck, Condition::Any, json(r#"{"customer":2}"#))
        .await
        .expect("moved");
    let is_told = || stored_alarms(cluster, &truck)["site"].told().len() >= 2;
    until("the record of the next customer's message", async || is_told()).await;
    // The calls keep the scope for the remaining messages.
    cluster.delete_definition(Kind::Notification, "next", Condition::Any).await.expect("deleted");
    Box::pin(send(cluster, &truck, 1)).await;
    until("the all-clears", async || next.lines().len() >= 4).await;

    let shared = "raised truck common: Warm/Cool";
    let (private, held) = ("raised truck private: private/", "raised truck site: Site/");
    assert_eq!(first.lines(), [shared, private, held]);
    let after_the_history_cutoff = [
        "cleared truck common: common/Cool",
        "cleared truck site: site/",
        "raised truck common: common/Cool",
        "raised truck site: site/",
    ];
    assert_eq!(next.lines(), after_the_history_cutoff);
    let has_values =
        |it: &Notice| it.alarm.notices.as_ref().is_some_and(|it| !it.details.values.is_empty());
    assert!(!first.0.lock().iter().any(|it| it.alarm.rule == "private" && has_values(it)));
    assert!(next.0.lock().iter().all(|it| it.alarm.raised >= moved && !has_values(it)));
}

#[tokio::test(start_paused = true)]
async fn a_member_outside_the_scope_gets_no_action() {
    let (nodes, truck) = Box::pin(hub_with_truck()).await;
    let (cluster, other, fleet) = (&nodes[0].cluster, id("other"), id("fleet"));
    create(cluster, &other).await;
    give(cluster, &other, 2).await;
    let sum = r#"{"every":"2s","staleAfter":"6s","readings":{"t":{"formula":"SUM(m.t)"}}}"#;
    put(cluster, Kind::DeviceType, "sum", sum).await;
    let asset = r#"{"type":"sum","inputs":{"m":"truck","all":["truck","other"]}}"#;
    put(cluster, Kind::Asset, "fleet", asset).await;
    cluster.until_asset_follows("fleet").await;
    give(cluster, &fleet, 1).await;
    let action = r#""devices":"isAsset","toInput":"all","desired":{"on":true}"#;
    let failure = format!("{}:@action", define(cluster, action, &fleet).await);
    until("the action and the failure", async || {
        for member in [&truck, &other] {
            send(cluster, member, 9).await;
        }
        sleep(Duration::from_secs(1)).await;
        is_on(cluster, &truck).await && stored_alarms(cluster, &fleet).contains_key(&failure)
    })
    .await;
    assert!(!is_on(cluster, &other).await);
}

#[tokio::test(start_paused = true)]
async fn a_history_cutoff_is_refused_while_the_former_customer_reads_the_device_through_an_asset() {
    let (nodes, truck) = Box::pin(hub_with_truck()).await;
    let (cluster, fleet) = (&nodes[0].cluster, id("fleet"));
    create(cluster, &truck.child("door").expect("a legal name")).await;
    put(cluster, Kind::User, "ada", r#"{"role":"viewer","scope":"tags.customer = 1"}"#).await;
    put(cluster, Kind::Asset, "part", r#"{"inputs":{"m":[]}}"#).await;
    put(cluster, Kind::Asset, "fleet", r#"{"inputs":{"m":"part"}}"#).await;
    cluster.until_asset_follows("fleet").await;
    give(cluster, &fleet, 1).await;
    for (input, is_refused) in [
        (r#""truck""#, true),
        (r#""truck/probe""#, true),
        (r#""truck~door""#, true),
        (r#"{"where":"tags.customer = 2"}"#, true),
        (r#"{"where":"tags.customer = 1"}"#, false),
    ] {
        let part = json(&format!(r#"{{"inputs":{{"m":{input}}}}}"#));
        Box::pin(cluster.define(Kind::Asset, "part", Condition::Any, part)).await.expect("legal");
        let tags = json(r#"{"customer":2}"#);
        let moved = Box::pin(cluster.set_history_cutoff(&truck, Condition::Any, tags)).await;
        let names_the_asset = moved.err().map(|it| it.to_string().contains("the asset fleet"));
        assert_eq!(names_the_asset, is_refused.then_some(true), "{input}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_loop_across_owners_warns_only_a_caller_who_may_read_its_rules() {
    let (nodes, _) = Box::pin(hub_with_truck()).await;
    let cluster = &nodes[0].cluster;
    let there = r#"{"source":"twin-changes","when":"properties.desired.x = 1","desired":{"y":1}}"#;
    put(cluster, Kind::Rule, "there", there).await;
    put(cluster, Kind::User, "ada", r#"{"role":"viewer","scope":"tags.customer = 1"}"#).await;
    let mut back =
        json(r#"{"source":"twin-changes","when":"properties.desired.y = 1","desired":{"x":1}}"#);
    back.extend([scope(1).member()]);
    let warnings = cluster.target_warnings("back", &back).await.expect("checked");
    assert!(warnings.concat().ends_with("back → there → back"), "{warnings:?}");
    let scoped = cluster.within(Some(&scope(1)));
    assert!(scoped.target_warnings("back", &back).await.expect("checked").is_empty());
}
