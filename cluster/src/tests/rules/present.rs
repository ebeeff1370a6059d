//! Rules act on the present: the runner gives them tags, types and stored values, and commits what they withhold.

use drover_core::documents::iso_time;
use drover_core::json::parse_object;
use drover_core::operations::UpdateTwin;
use drover_core::query::Segment;
use drover_core::readings::layout::Layout;
use drover_core::readings::tag_list::TagList;

use super::*;

fn json(text: &str) -> Object {
    parse_object(text.as_bytes()).expect("JSON")
}

impl Hub {
    fn cluster(&self) -> &Cluster {
        &self.nodes[0].cluster
    }

    fn has_open(&self, rule: &str) -> bool {
        let alarms = storage::records::rules::alarms(self.store(), self.shard, &id("pump"));
        alarms.expect("readable").get(rule).is_some_and(drover_core::alarm::Alarm::is_open)
    }

    async fn tag(&self, tags: &str) {
        let change = UpdateTwin::merge(Some(json(tags)), None);
        self.cluster().ask(&id("pump"), change).await.expect("accepted");
    }

    async fn send_level(&self, age_ms: u64, level: u32) {
        let body = format!(r#"{{"ts":{},"level":{level}}}"#, self.cluster().now().get() - age_ms);
        let content = Content { body: body.into(), ..Content::default() };
        self.session.append(vec![content.encode()]).await.expect("stored");
    }
}

#[tokio::test(start_paused = true)]
async fn the_removal_of_a_tag_raises_the_alarm_of_a_silent_device_under_a_new_leader() {
    let mut hub = Hub::start(3, "t > 8", None).await;
    hub.tag(r#"{"maintenance":true}"#).await;
    hub.define("silent", "missing(t, '20s') AND NOT IS_DEFINED(tags.maintenance)").await;
    hub.stop_leader().await;
    throughout(Duration::from_secs(90), "no alarm", || !hub.has_open("silent")).await;
    hub.tag(r#"{"maintenance":null}"#).await;
    until("the alarm", async || hub.has_open("silent")).await;
}

#[tokio::test(start_paused = true)]
async fn a_backlog_that_pauses_moves_no_target_until_a_fresh_sample_comes() {
    const DAY_MS: u64 = 86_400_000;
    let hub = Hub::start(1, "t > 8", None).await;
    create(hub.cluster(), &id("motor")).await;
    let rule = r#"{"when":"level > 80","until":"level < 70","alarm":"none","to":"motor",
        "desired":{"running":false},"onClear":{"desired":{"running":true}}}"#;
    hub.define_rule("tank", json(rule)).await;
    let desired =
        async || hub.cluster().twin(&id("motor")).await.expect("a twin").desired.properties;
    for (days, level) in [(3, 95), (2, 60), (1, 95)] {
        hub.send_level(days * DAY_MS, level).await;
        sleep(Duration::from_secs(14)).await;
        assert!(desired().await.is_empty() && hub.has_open("tank:@action"), "{days} days ago");
    }
    hub.define("other", "t > 9").await;
    sleep(Duration::from_secs(14)).await;
    assert!(desired().await.is_empty(), "the next runner withholds it, too");
    hub.send_level(0, 95).await;
    until("the stop", async || desired().await == json(r#"{"running":false}"#)).await;
    assert!(!hub.has_open("tank:@action"));
}

#[tokio::test(start_paused = true)]
async fn a_rare_state_stays_the_latest_value_and_holds_for_a_new_rule_and_its_test() {
    let hub = Hub::start(1, "t > 99", None).await;
    let kind = json(r#"{"readings":{"mode":{"step":true}}}"#);
    hub.cluster().define(Kind::DeviceType, "room", Condition::Any, kind).await.expect("a type");
    hub.tag(r#"{"deviceType":"room"}"#).await;
    hub.send(1, r#"{"fault":true,"mode":2}"#).await;
    for _ in 0..52 {
        hub.send(100, r#"{"t":1}"#).await;
        sleep(Duration::from_secs(1)).await;
    }
    let latest = hub.cluster().newest_readings(&id("pump")).await.expect("readings");
    assert_eq!(latest.iter().map(|it| &it.name).collect::<Vec<_>>(), ["fault", "mode", "t"]);

    let rule = json(r#"{"when":"fault = true AND mode = 2 AND t > 8","staleAfter":"20s"}"#);
    let since = hub.cluster().now();
    hub.define_rule("warm", rule.clone()).await;
    hub.send(1, r#"{"t":9}"#).await;
    until("the alarm", async || hub.has_open("warm")).await;
    let test = Box::pin(hub.cluster().backtest(&rule, since)).await.expect("a test");
    assert_eq!(test.alarm_count, 1);
}

#[tokio::test(start_paused = true)]
async fn the_properties_of_an_old_message_move_nothing() {
    for when in ["$properties.level = 'high'", "$properties.level = 'high' OR u > 8"] {
        let hub = Hub::start(1, "t > 8", None).await;
        hub.define_rule("full", json(&format!(r#"{{"when":"{when}","desired":{{"on":1}}}}"#)))
            .await;
        let has_acted = async || {
            let twin = hub.cluster().twin(&id("pump")).await.expect("a twin");
            twin.desired.properties.contains_key("on")
        };
        for (age_ms, body) in [(7_200_000, "binary"), (5_400_000, r#"{"t":1}"#), (0, "binary")] {
            let created = iso_time(hub.cluster().now().minus_ms(age_ms));
            let content = Content {
                body: body.into(),
                system: vec![("iothub-creation-time-utc".to_owned(), Some(created))],
                application: vec![("level".to_owned(), Some("high".to_owned()))],
            };
            hub.session.append(vec![content.encode()]).await.expect("stored");
            sleep(Duration::from_secs(14)).await;
            let found = (has_acted().await, hub.has_open("full:@action"));
            assert_eq!(found, (age_ms == 0, age_ms > 0), "{when}, {age_ms} ms ago");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_tag_of_bad_quality_ends_its_held_value() {
    let hub = Hub::start(1, "t > 99", None).await;
    hub.define("warm", "door = true AND t > 8").await;
    let [name, value, quality] = ["id", "v", "q"].map(|key| vec![Segment::Member(key.to_owned())]);
    let tag_list = Some(Box::new(TagList { name, value, quality: Some(quality), good: None }));
    let layout = Layout { tag_list, ..Layout::default() }.encode();
    for (body, is_open) in [
        (r#"[{"id":"door","v":true}]"#, false),
        (r#"[{"id":"t","v":9},{"id":"door","v":true,"q":false}]"#, false),
        (r#"[{"id":"t","v":10}]"#, false),
        (r#"[{"id":"door","v":true}]"#, true),
    ] {
        let system = vec![(Layout::PROPERTY.to_owned(), Some(layout.clone()))];
        let content = Content { body: body.into(), system, ..Content::default() };
        hub.session.append(vec![content.encode()]).await.expect("stored");
        sleep(Duration::from_secs(2)).await;
        assert_eq!(hub.has_open("warm"), is_open, "{body}");
    }
}

#[tokio::test(start_paused = true)]
async fn beyond_the_default_budget_a_machine_ends_in_the_state_of_the_last_decision() {
    let hub = Hub::start(1, "t > 99", None).await;
    // The rule that starts is evaluated first.
    hub.define_rule("low", json(r#"{"when":"level < 20","desired":{"run":true}}"#)).await;
    hub.define_rule("over", json(r#"{"when":"level > 80","desired":{"run":false}}"#)).await;
    let runs = async || {
        sleep(Duration::from_secs(1)).await;
        let twin = hub.cluster().twin(&id("pump")).await.expect("a twin");
        twin.desired.properties.get("run") == json(r#"{"run":true}"#).get("run")
    };
    for level in [10, 90].repeat(13) {
        hub.send_level(0, level).await;
        sleep(Duration::from_millis(100)).await;
    }
    for (levels, expected) in [(&[10, 50][..], true), (&[90, 50], false), (&[90, 10, 50], true)] {
        for level in levels {
            hub.send_level(0, *level).await;
            sleep(Duration::from_millis(100)).await;
        }
        assert_eq!(runs().await, expected, "{levels:?}");
    }
    let content = |body: &'static str| Content { body: body.into(), ..Content::default() }.encode();
    let both = vec![content(r#"{"level":90}"#), content(r#"{"level":50}"#)];
    hub.session.append(both).await.expect("stored");
    assert!(!runs().await, "the raise and its end share a run");
    assert!(hub.has_open("over:@action"));
}
