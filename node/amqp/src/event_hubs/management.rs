//! `$management`: the partitions and their ends.

use std::sync::Arc;

use drover_core::definitions::{Kind, OWNER};

use super::{partitions, shard};
use crate::client::Client;
use crate::codec::Writer;
use crate::codec::message::Message;
use crate::credentials::Need;
use crate::error::{Condition, Error, Redirect};
use crate::login::{caller, put_policy};
use crate::requests::status;
use crate::service::retrying;

const EVENT_HUB: &str = "com.microsoft:eventhub";
const PARTITION: &str = "com.microsoft:partition";

/// Writes the keys and values of a response that depend on its type.
type Members = Box<dyn FnOnce(&mut Writer<'_>) + Send>;

pub(crate) async fn answer(client: Arc<Client>, request: Vec<u8>) -> Result<Vec<u8>, Error> {
    let request = Message::read(&request)?;
    let field = |name| request.application.get(name).text().unwrap_or_default();
    let body = read(&client, &request).await.map(|members| {
        move |body: &mut Writer<'_>| {
            body.map(|map| {
                members(
                    map.string("name").string(field("name")).string("type").string(field("type")),
                );
            });
        }
    });
    Ok(status(&request, body))
}

async fn read(client: &Client, request: &Message<'_>) -> Result<Members, Error> {
    let (hub, field) =
        (&client.hub, |name| request.application.get(name).to_text().unwrap_or_default());
    if client.may(Need::Management).is_none() && !field("security_token").is_empty() {
        put_policy(client, &field("security_token"))?;
    }
    let holder = caller(client, Need::Management)?.holder();
    hub.cluster.back_ends().pace(&holder, 1).await;
    match (&*field("operation"), &*field("type")) {
        ("READ", EVENT_HUB) => {
            let ids: Vec<String> =
                partitions(&hub.cluster)?.shards().map(|it| it.number().to_string()).collect();
            // This policy is as old as the cluster.
            let created =
                hub.cluster.definition(Kind::Policy, OWNER).map_or(0, |it| it.created.get());
            Ok(Box::new(move |map| {
                map.string("created_at").timestamp(created);
                map.string("partition_count").int(ids.len().try_into().unwrap_or(i32::MAX));
                map.string("partition_ids").strings(&ids);
            }))
        }
        ("READ", PARTITION) => {
            let shard = shard(&hub.cluster, &field("partition"))?;
            let (first, last) = retrying(|| hub.endpoint.bounds(shard)).await?;
            let number = last.map_or(-1, |(offset, _)| offset.get().cast_signed());
            Ok(Box::new(move |map| {
                map.string("partition").string(&shard.number().to_string());
                map.string("begin_sequence_number")
                    .long(last.map_or(-1, |_| first.get().cast_signed()));
                map.string("last_enqueued_sequence_number").long(number);
                map.string("last_enqueued_offset").string(&number.to_string());
                map.string("last_enqueued_time_utc").timestamp(last.map_or(0, |(_, at)| at.get()));
                map.string("is_partition_empty").bool(last.is_none());
            }))
        }
        _ => Err(Condition::NotAllowed
            .because(format!("use the operation READ with the type {EVENT_HUB} or {PARTITION}"))),
    }
}

/// Tools that have only the hub's connection string learn the Event Hubs endpoint from this error. It names the host that the
/// client has reached, with its port if that was given.
pub(crate) fn redirect(client: &Client) -> Error {
    let config = &client.hub.config;
    let host = client.transport.lock().host().unwrap_or(config.host()).to_owned();
    let named = host.rsplit_once(':').and_then(|(name, port)| Some((name, port.parse().ok()?)));
    let (name, port) = named.unwrap_or((&host, 5671));
    let address = format!("amqps://{name}:{port}/{}/$management", config.hub_name());
    let error = Condition::Redirect.because(format!("attach to {address}"));
    Error { redirect: Some(Box::new(Redirect { host, port, address })), ..error }
}
