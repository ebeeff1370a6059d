//! Tests the broker's subscriptions: across nodes, through the death of a node, with slow readers, and on the hub's own topics.

use std::collections::BTreeSet;

use anyhow::Result;
use drover_chaos::http::metric;
use drover_tests::clients::Device;
use drover_tests::clients::broker::{
    self, CALM, CORRELATION, Client, Connect, Kind, Property, Publish, RESPONSE_TOPIC,
    SUBSCRIPTION_ID,
};
use drover_tests::nodes::Nodes;
use drover_tests::until_ok;
use serde_json::json;

async fn create_user(nodes: &Nodes) -> Result<Connect> {
    let grants = json!(["#", "$drover/#"]);
    broker::create_user(nodes, "app", json!({ "publish": grants, "subscribe": grants })).await
}

/// Retries, because the node may not know the user yet, or a shard may be without a leader.
pub(crate) async fn connect(nodes: &Nodes, index: usize, login: &Connect) -> Client {
    until_ok("a login", async || Client::connect(nodes.mqtt(index), login).await).await
}

async fn subscriber(
    nodes: &Nodes,
    index: usize,
    login: &Connect,
    filter: &str,
    qos: u8,
) -> Result<Client> {
    let mut client = connect(nodes, index, login).await;
    assert_eq!(client.subscribe(filter, qos).await?, qos, "{filter}");
    Ok(client)
}

fn texts(messages: &[Publish]) -> Vec<String> {
    messages.iter().map(Publish::text).collect()
}

fn user_property<'a>(publish: &'a Publish, wanted: &str) -> Option<&'a str> {
    publish.properties.iter().find_map(|property| match property {
        Property::User(name, value) => (name == wanted).then_some(value.as_str()),
        Property::Number(..) | Property::Text(..) => None,
    })
}

#[tokio::test]
async fn subscriptions_span_nodes_and_outlive_the_node_of_their_connection() -> Result<()> {
    let mut nodes =
        Nodes::start_with(3, &[CALM[0], CALM[1], ("presence.reconnect_grace", "1s")]).await?;
    let user = create_user(&nodes).await?;
    retained_messages_join_the_stream_without_a_gap(&nodes, &user).await?;
    a_group_shares_the_work_and_keeps_it_for_its_members(&nodes, &user).await?;

    let plug = broker::create_device(&nodes, "plug", "generic").await?.id("plug").persistent();
    let plug = plug.will(Publish::new("plug/status", "offline"));
    let (exact, worker) =
        (user.clone().id("exact").persistent(), user.clone().id("w").persistent());
    let mut device = subscriber(&nodes, 0, &plug, "plug/set", 1).await?;
    let mut once = subscriber(&nodes, 0, &exact, "+/order", 2).await?;
    let mut member = subscriber(&nodes, 0, &worker, "$share/late/shop/order", 1).await?;
    let mut watcher = subscriber(&nodes, 1, &user, "+/status", 1).await?;
    let mut sender = connect(&nodes, 2, &user).await;
    sender.publish("plug/set", "open").await?;
    for text in ["completed", "released", "published"] {
        sender.send(Publish::new("shop/order", text).qos(2)).await?;
    }
    assert_eq!(device.receive_unacknowledged().await?.text(), "open");
    assert_eq!(member.receive_unacknowledged().await?.text(), "completed");
    assert_eq!(once.receive().await?.text(), "completed");
    let (released, published) =
        (once.receive_unacknowledged().await?, once.receive_unacknowledged().await?);
    once.answer(Kind::Pubrec, released.id).await?;
    once.expect(Kind::Pubrel).await?;

    nodes.kill(0)?;
    assert_eq!(watcher.receive().await?.text(), "offline", "the will of a dead node's connection");
    // A shard that the dead node has led has a new leader when it answers.
    subscriber(&nodes, 2, &user, "#", 0).await?;
    sender.send(Publish::new("plug/set", "not kept").qos(0)).await?;
    sender.publish("plug/set", "end").await?;
    sender.send(Publish::new("shop/order", "end").qos(2)).await?;

    let mut device = connect(&nodes, 1, &plug).await;
    assert!(device.session_present);
    assert_eq!(texts(&device.receive_until("end").await?), ["open"]);
    let mut once = connect(&nodes, 2, &exact).await;
    assert_eq!(once.expect(Kind::Pubrel).await?.id, released.id);
    once.answer(Kind::Pubcomp, released.id).await?;
    assert_eq!(once.receive_until("end").await?, [Publish { dup: true, ..published }]);
    let mut member = connect(&nodes, 1, &worker).await;
    assert_eq!(texts(&member.receive_until("end").await?), ["completed", "released", "published"]);

    device.disconnect().await?;
    sender.publish("plug/set", "again").await?;
    let mut device = connect(&nodes, 2, &plug).await;
    assert_eq!(device.receive().await?.text(), "again", "nothing repeats after a clean end");
    Ok(())
}

/// Subscribes while a counter rises at another node.
async fn retained_messages_join_the_stream_without_a_gap(
    nodes: &Nodes,
    user: &Connect,
) -> Result<()> {
    const LAST: u32 = 40;
    let meter = broker::create_device(nodes, "meter", "generic").await?;
    let (mut meter, mut reader) = (connect(nodes, 0, &meter).await, connect(nodes, 1, user).await);
    let count = |number: u32| Publish::new("meter/count", number.to_string()).retained();
    meter.send(count(0)).await?;
    let rise = async {
        for number in 1..=LAST {
            meter.send(count(number)).await?;
        }
        anyhow::Ok(())
    };
    let id = |number| Property::Number(SUBSCRIPTION_ID, number);
    let first_id = [id(1)];
    tokio::try_join!(rise, reader.subscribe_all(&[("+/count", 1)], &first_id))?;
    meter.publish("meter/count", "end").await?;
    let seen = reader.receive_until("end").await?;
    let expected: Vec<_> = (seen[0].text().parse()?..=LAST).map(|it: u32| it.to_string()).collect();
    assert_eq!(texts(&seen), expected);
    assert!(!seen[1..].iter().any(|it| it.retain), "{seen:?}");

    reader.subscribe_all(&[("meter/#", 0)], &[id(2)]).await?;
    let retained = reader.receive().await?;
    assert!(retained.retain);
    assert_eq!(
        (retained.text(), retained.qos, retained.properties),
        (LAST.to_string(), 0, vec![id(2)])
    );
    meter.publish("meter/count", "both").await?;
    let mut both = reader.receive().await?;
    both.properties.sort();
    assert_eq!((both.qos, both.properties), (1, vec![id(1), id(2)]));
    reader.unsubscribe("+/count").await?;
    meter.publish("meter/count", "one").await?;
    assert_eq!(reader.receive().await?.properties, [id(2)], "the last message had one copy");
    Ok(())
}

async fn a_group_shares_the_work_and_keeps_it_for_its_members(
    nodes: &Nodes,
    user: &Connect,
) -> Result<()> {
    let (filter, mut sender) = ("$share/workers/jobs/#", connect(nodes, 0, user).await);
    let one_at_a_time = |id| user.clone().id(id).with(Property::Number(broker::RECEIVE_MAXIMUM, 1));
    let mut first = subscriber(nodes, 1, &one_at_a_time("first").persistent(), filter, 1).await?;
    let mut second = subscriber(nodes, 2, &one_at_a_time("second"), filter, 1).await?;
    for job in ["a", "b", "c"] {
        sender.publish("jobs/new", job).await?;
    }
    let (kept, dropped) =
        (first.receive_unacknowledged().await?, second.receive_unacknowledged().await?);
    assert_ne!(kept.text(), dropped.text());
    drop(second);
    first.acknowledge(&kept).await?;
    let done = [kept, first.receive().await?, first.receive().await?];
    assert_eq!(
        done.iter().map(Publish::text).collect::<BTreeSet<_>>(),
        ["a", "b", "c"].map(String::from).into()
    );

    first.disconnect().await?;
    sender.publish("jobs/new", "waiting").await?;
    let mut third = subscriber(nodes, 0, user, filter, 1).await?;
    assert_eq!(third.receive().await?.text(), "waiting");
    Ok(())
}

#[tokio::test]
async fn a_subscriber_that_does_not_read_delays_nobody_and_catches_up_later() -> Result<()> {
    /// Together they far exceed a subscriber's queue and the buffers of its socket.
    const MESSAGES_MAX: usize = 200;
    const BYTES: usize = 240 * 1024;
    let nodes = Nodes::start(1).await?;
    let user = create_user(&nodes).await?;
    let slow = user.clone().with(Property::Number(broker::RECEIVE_MAXIMUM, 1));
    let mut narrow = subscriber(&nodes, 0, &slow, "camera/#", 1).await?;
    let kept = user.clone().id("kept").persistent();
    let _never_read =
        [subscriber(&nodes, 0, &kept, "#", 1).await?, subscriber(&nodes, 0, &user, "#", 0).await?];
    let mut quick = subscriber(&nodes, 0, &user, "#", 0).await?;
    let (mut sender, mut topics) = (connect(&nodes, 0, &user).await, Vec::new());
    let has_overflowed = async || {
        let page = nodes.get(0, "/metrics").await?;
        let count = |name| metric(&page, name).unwrap_or_default();
        // A slow machine reaches the time limit for reading first.
        let is_closed = count(r#"drover_mqtt_closes_total{reason="unread"}"#) > 0.0;
        let has_skipped = count("drover_mqtt_skipped_total") > 0.0;
        anyhow::Ok(is_closed || has_skipped && count("drover_mqtt_catch_ups_total") >= 2.0)
    };
    while !has_overflowed().await? {
        assert!(topics.len() < MESSAGES_MAX, "the queues are bounded");
        for _ in 0..8 {
            let topic = format!("camera/{}", topics.len());
            sender.publish(&topic, vec![b'x'; BYTES]).await?;
            assert_eq!(quick.receive().await?.topic, topic);
            topics.push(topic);
        }
    }
    sender.publish("camera/end", "end").await?;
    let mut wide = connect(&nodes, 0, &kept).await;
    let (wide, narrow) = tokio::try_join!(wide.receive_until("end"), narrow.receive_until("end"))?;
    for received in [wide, narrow] {
        assert_eq!(received.into_iter().map(|it| it.topic).collect::<Vec<_>>(), topics);
    }
    Ok(())
}

#[tokio::test]
async fn the_topics_of_the_hub_reach_a_device_of_any_protocol_in_both_directions() -> Result<()> {
    let nodes = Nodes::start(1).await?;
    let (user, key) = (create_user(&nodes).await?, nodes.admin(0)?.create_device("pump").await?);
    let mut pump = Device::connect(nodes.mqtt(0), "pump", &key).await?;
    pump.subscribe_twin().await?;
    pump.subscribe_commands(1).await?;
    pump.subscribe_methods().await?;
    let mut app = subscriber(&nodes, 0, &user, "$drover/devices/+/telemetry", 1).await?;
    let mut member =
        subscriber(&nodes, 0, &user, "$share/g/$drover/devices/pump/twin-changes", 1).await?;
    app.subscribe("#", 1).await?;

    pump.send(r#"{"bar":3}"#).await?;
    let reading = app.receive().await?;
    assert_eq!(
        (&*reading.topic, reading.json()?),
        ("$drover/devices/pump/telemetry", json!({"bar": 3}))
    );
    assert!(user_property(&reading, "drover-id").is_some(), "{reading:?}");

    app.publish("$drover/devices/pump/desired", r#"{"bar":4}"#).await?;
    assert_eq!(pump.desired().await?.1["bar"], 4);
    assert_eq!(member.receive().await?.json()?["properties"]["desired"]["bar"], 4);
    let id = Property::User("command-id".to_owned(), "once".to_owned());
    let flush = Publish::new("$drover/devices/pump/send", "flush").with(id);
    for _ in 0..2 {
        assert_eq!(app.send(flush.clone()).await?, 0);
    }
    app.publish("$drover/devices/pump/send", "next").await?;
    for expected in ["flush", "next"] {
        let command = pump.command().await?;
        assert_eq!(command.text(), expected);
        pump.complete(&command).await?;
    }
    assert_eq!(app.send(Publish::new("$drover/devices/absent/send", "flush")).await?, 0x83);

    let correlation = Property::Text(CORRELATION, "7".to_owned());
    let call = |device| {
        let call = Publish::new(&format!("$drover/devices/{device}/methods/stop"), r#"{"s":1}"#);
        call.with(Property::Text(RESPONSE_TOPIC, "answers".to_owned())).with(correlation.clone())
    };
    app.send(call("pump")).await?;
    let (name, request, payload) = pump.call().await?;
    assert_eq!((&*name, payload), ("stop", json!({"s": 1})));
    pump.answer(&request, 202, "true").await?;
    let answer = app.receive().await?;
    assert_eq!((&*answer.topic, &*answer.text()), ("answers", "true"));
    assert_eq!(user_property(&answer, "status"), Some("202"));
    assert!(answer.properties.contains(&correlation), "{answer:?}");
    app.send(call("absent")).await?;
    assert_eq!(user_property(&app.receive().await?, "status"), Some("404"));
    Ok(())
}
