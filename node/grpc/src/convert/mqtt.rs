//! Converts the users, sessions, retained messages and denials of the broker between protobuf and typed values.

use drover_cluster::features::broker::{ClientSession, RetainedMessage};
use drover_cluster::wire::device_problem::DeviceProblem;
use drover_cluster::wire::message::Content;
use drover_cluster::wire::publication::Publication;
use drover_cluster::wire::subscription::Lag;
use drover_core::definitions::{BackEnd, Definition, Fleet, MqttUser, Role, TopicGrants};
use drover_core::document::{Object, Value};
use drover_core::documents::text;
use drover_core::ids::{DeviceId, NodeId, ShardCount, ShardId};
use drover_edge::service::secrets;
use drover_proto::admin;

use super::timestamp;
use crate::status::Invalid;

/// Where a page of retained messages begins: a shard, and the topic to continue after.
pub(crate) type RetainedCursor = (ShardId, Option<String>);

/// The document of a user, without its password.
pub(crate) fn document(user: &admin::MqttUser) -> Object {
    let mut document =
        lists([("publish", &user.publish), ("subscribe", &user.subscribe), ("deny", &user.deny)]);
    let patterns = user.patterns.as_ref().map(|it| {
        Value::Object(lists([
            ("publish", &it.publish),
            ("subscribe", &it.subscribe),
            ("deny", &it.deny),
        ]))
    });
    let optional = [
        ("patterns", patterns),
        (MqttUser::ACCEPT_ANY_FILTER, user.accept_any_filter.then_some(Value::Bool(true))),
        (MqttUser::DEVICES_IN_TOPICS, user.devices_in_topics.as_ref().map(fleet)),
        ("sharedByDevices", user.shared_by_devices.as_ref().map(fleet)),
    ];
    document.extend(optional.into_iter().filter_map(|(key, value)| Some((key.to_owned(), value?))));
    document
}

fn fleet(shared: &admin::SharedLogin) -> Value {
    let mut fleet = lists([("types", &shared.types), ("ids", &shared.ids)]);
    let limit = shared.create_at_most.map(|limit| Value::Integer(limit.into()));
    fleet.extend(limit.map(|limit| ("createAtMost".to_owned(), limit)));
    Value::Object(fleet)
}

fn shared_login(Fleet { types, ids, create_at_most }: Fleet) -> admin::SharedLogin {
    admin::SharedLogin { types, ids, create_at_most: Some(create_at_most) }
}

/// Empty lists are left out.
fn lists<const N: usize>(lists: [(&str, &Vec<String>); N]) -> Object {
    let given = lists.into_iter().filter(|(_, list)| !list.is_empty());
    given
        .map(|(key, list)| (key.to_owned(), Value::Array(list.iter().map(text).collect())))
        .collect()
}

pub(crate) fn user(definition: &Definition) -> admin::MqttUser {
    let (name, etag) = (definition.name.clone(), definition.etag.to_string());
    let mut shown = admin::MqttUser { name, etag, ..admin::MqttUser::default() };
    let Some(user) = definition.mqtt_user() else { return shown };
    shown.password = user.passwords.as_ref().map(secrets::shown);
    match user.role.clone() {
        Role::BackEnd(back_end) => {
            let BackEnd { topics, patterns, accepts_any_filter, devices_in_topics } = *back_end;
            (shown.publish, shown.subscribe) = (topics.publish, topics.subscribe);
            shown.deny = topics.deny;
            let TopicGrants { publish, subscribe, deny } = patterns;
            let patterns = admin::TopicPatterns { publish, subscribe, deny };
            shown.patterns = Some(patterns).filter(|it| *it != admin::TopicPatterns::default());
            shown.accept_any_filter = accepts_any_filter;
            shown.devices_in_topics = devices_in_topics.map(shared_login);
        }
        Role::Fleet(fleet) => shown.shared_by_devices = Some(shared_login(fleet)),
    }
    shown
}

pub(crate) fn session((session, lag): (ClientSession, Lag)) -> admin::MqttSession {
    let connected = session.connected_since.is_some();
    let node = session.node.filter(|_| connected);
    let ended = session.expires.map(|at| at.minus_ms(u64::from(session.expiry_s) * 1_000));
    admin::MqttSession {
        user: session.user,
        client_id: session.client_id,
        connected,
        connected_node: node.map(|node| node.to_string()).unwrap_or_default(),
        since: session.connected_since.or(ended).map(timestamp),
        expires: session.expires.map(timestamp),
        lag: lag.stored,
        missed: lag.missed,
    }
}

/// With `bytes_max` 0 the payload is whole.
pub(crate) fn retained(
    found: RetainedMessage,
    bytes_max: u32,
) -> Result<admin::RetainedMessage, Invalid> {
    let publication = Publication::read_any(&Content::decode(found.message)?, &found.key);
    let Publication { payload, qos, sender, expires, .. } =
        publication.ok_or_else(|| Invalid::new("message", "it has no topic"))?;
    let shown = if bytes_max == 0 { payload.len() } else { payload.len().min(bytes_max as usize) };
    let (device_id, user) = device_or_user(&sender);
    Ok(admin::RetainedMessage {
        topic: found.topic,
        payload: payload[..shown].to_vec(),
        payload_bytes: payload.len() as u32,
        qos: qos.into(),
        device_id,
        user,
        expires: expires.map(timestamp),
    })
}

pub(crate) fn denial(
    (node, (client, problem)): (NodeId, (DeviceId, DeviceProblem)),
) -> admin::Denial {
    let (device_id, user) = device_or_user(&client);
    admin::Denial {
        device_id,
        user,
        reason: problem.reason,
        node: node.to_string(),
        address: problem.address.to_string(),
        count: problem.count,
        first: Some(timestamp(problem.first)),
        last: Some(timestamp(problem.last)),
    }
}

/// One of the two is empty, and both are for the key of a stranger.
fn device_or_user(id: &DeviceId) -> (String, String) {
    match id.client_names() {
        Some((user, _)) => (String::new(), user),
        None if DeviceId::from_unowned_key(id.as_str()).is_some() => (String::new(), String::new()),
        None => (id.to_string(), String::new()),
    }
}

pub(crate) fn token((shard, after): RetainedCursor) -> String {
    format!("{shard}/{}", after.unwrap_or_default())
}

pub(crate) fn place(token: &str, shards: ShardCount) -> Result<RetainedCursor, Invalid> {
    let parts = if token.is_empty() { Some(("0", "")) } else { token.split_once('/') };
    let place = parts.and_then(|(shard, after)| {
        let after = Some(after.to_owned()).filter(|after| !after.is_empty());
        Some((ShardId::new(shard.parse().ok()?, shards)?, after))
    });
    place.ok_or_else(|| Invalid::new("page_token", "use the token of the previous page"))
}
