//! A leader that cannot read its own records stops its replica, whichever request needed them (I-34). Another replica can then
//! lead.

use drover_core::ids::{CommandSequence, ShardId};
use drover_core::mailbox::Ack;

use super::*;
use crate::apply::record_cache::DEVICE_BYTES_MAX;
use crate::hub::commands::SendCommand;
use crate::hub::methods::MethodCall;
use crate::storage::Table;
use crate::storage::keys;

async fn until_stopped(node: &Node, shard: ShardId) {
    let group = node.cluster.shared.groups.group_of(shard);
    until("the replica is stopped and reported", async || {
        node.cluster.shared.groups.problems().contains_key(&group) && node.cluster.ready().is_err()
    })
    .await;
}

/// Damages a record as soon as its present value is durable.
async fn rot(node: &Node, table: Table, key: Vec<u8>) {
    let range = key.clone()..[&*key, &[0]].concat();
    let mut liveness = 0;
    until("a record that was written is durable, and rots", async || {
        // A later write that becomes durable makes all earlier writes durable, too.
        create(&node.cluster, &id(&format!("neighbour-{liveness}"))).await;
        liveness += 1;
        node.disk.rot(table, &range, 0, 1);
        node.cluster.shared.storage.get(table, &key).is_err()
    })
    .await;
}

/// A node with a device, and the device's shard.
async fn with_a_device() -> (Node, DeviceId, ShardId) {
    let node = single().await;
    let device = id("pump-7");
    create(&node.cluster, &device).await;
    let shard = shard(&node.cluster, &device);
    (node, device, shard)
}

#[tokio::test]
async fn a_command_that_cannot_be_read_stops_the_replica() {
    let (node, device, shard) = with_a_device().await;
    let command = SendCommand {
        id: None,
        key: None,
        ack: Ack::None,
        expiry: None,
        not_before: None,
        // Too large for the device's actor, which would deliver it without reading the disk.
        message: message(&"x".repeat(DEVICE_BYTES_MAX)),
    };
    node.cluster.send_command(&device, command).await.expect("accepted");
    let body = keys::command_body(shard, &device, CommandSequence::new(1));
    rot(&node, Table::Mailbox, body).await;
    let (session, _queue) = open(&node.cluster, &device).await;
    let subscriptions = Subscriptions::from([(Channel::Commands, Qos::AtLeastOnce)]);
    session.subscribe(subscriptions).await.expect("subscribed");
    until_stopped(&node, shard).await;
}

#[tokio::test]
async fn a_call_that_meets_a_record_that_cannot_be_read_stops_the_replica() {
    let (node, device, shard) = with_a_device().await;
    rot(&node, Table::Device, keys::device(shard, &device)).await;
    let call = MethodCall {
        name: "reboot".parse().expect("a legal name"),
        payload: Bytes::from_static(b"{}"),
        connect_timeout: Duration::ZERO,
        response_timeout: Duration::from_millis(1),
    };
    let called = node.cluster.invoke_method(&device, call).await;
    assert!(matches!(called, Err(Error::GroupStopped { .. })), "{called:?}");
    until_stopped(&node, shard).await;
}

#[tokio::test]
async fn a_state_that_cannot_be_read_for_the_status_stops_the_replica() {
    let (node, _, shard) = with_a_device().await;
    rot(&node, Table::Group, keys::stream(shard)).await;
    node.cluster.status().await.expect("the others are told");
    until_stopped(&node, shard).await;
}
