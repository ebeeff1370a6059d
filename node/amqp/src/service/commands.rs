//! A back end sends commands. Each is accepted once it is durable on a majority.

use std::collections::BTreeMap;

use bytes::Bytes;
use drover_cluster::Cluster;
use drover_cluster::admission::METERED_BYTES;
use drover_cluster::hub::audit::acting;
use drover_cluster::hub::commands::SendCommand;
use drover_core::audit::Protocol;
use drover_core::change::Refusal;
use drover_core::documents::iso_time;
use drover_core::ids::{CommandId, DeviceId, LogTime};
use drover_core::mailbox::Expiry;
use drover_edge::service::audit::actor;
use drover_edge::service::commands::{ack, message, unique_id};
use futures::future::join_all;

use crate::address::{Address, DeviceLink};
use crate::codec::Value;
use crate::codec::message::Message;
use crate::credentials::Need;
use crate::error::{Condition, Error};
use crate::link::Link;
use crate::login::caller;
use crate::transport::Incoming;

/// A command, and the message id that its sender has given it.
struct Wanted {
    message_id: Option<String>,
    command: SendCommand,
}

pub(crate) async fn serve(link: Link) {
    let work = async {
        caller(&link.client, Need::Commands)?;
        link.accept_messages();
        while let Some(transfers) = link.receive().await {
            // The link may rest on the token of another policy by now.
            let sender = caller(&link.client, Need::Commands)?;
            let cluster = link.client.hub.cluster.within(sender.scope());
            let actor = actor(&sender, link.client.peer.address, Protocol::Amqp);
            let count = transfers.iter().map(|it| 1 + it.payload.len() / METERED_BYTES).sum();
            cluster.back_ends().pace(&sender.holder(), count).await;
            acting(actor, send_all(&link, &cluster, transfers)).await;
        }
        Ok(())
    };
    link.while_authorized(Need::Commands, work).await;
}

/// The commands of one device keep their order. Those of different devices are sent at the same time.
async fn send_all(link: &Link, cluster: &Cluster, transfers: Vec<Incoming>) {
    let mut by_device: BTreeMap<Vec<DeviceId>, Vec<_>> = BTreeMap::new();
    for Incoming { payload, receipt, .. } in transfers {
        match read(&payload) {
            Ok((ids, wanted)) => by_device.entry(ids).or_default().push((wanted, receipt)),
            Err(error) => link.settle(receipt, Some(&error)),
        }
    }
    let sending = by_device.into_iter().map(|(ids, commands)| async move {
        for (wanted, receipt) in commands {
            link.settle(receipt, send(cluster, &ids, wanted).await.err().as_ref());
        }
    });
    join_all(sending).await;
}

/// `ids` are the readings of the device's name.
async fn send(cluster: &Cluster, ids: &[DeviceId], wanted: Wanted) -> Result<(), Error> {
    let Wanted { message_id, command } = wanted;
    let queue = |id: Option<CommandId>| {
        let command = SendCommand { id, ..command.clone() };
        async move {
            match (cluster.send_command(&ids[0], command.clone()).await, ids.get(1)) {
                (
                    Err(drover_cluster::Error::Refused(
                        Refusal::DeviceNotFound { .. } | Refusal::ModuleNotFound { .. },
                    )),
                    Some(raw),
                ) => cluster.send_command(raw, command).await,
                (queued, _) => queued,
            }
        }
    };
    let Some(message_id) = message_id else { return Ok(queue(None).await.map(drop)?) };
    // The mailbox takes an id only once. Azure delivers every message, and its tutorial always uses the same id.
    if let Ok(id) = message_id.parse()
        && !queue(Some(id)).await?.duplicate
    {
        return Ok(());
    }
    let id =
        unique_id(&message_id, rand::random()).filter(|_| !message_id.contains(char::is_control));
    let odd =
        || Condition::Argument.because("message-id: use a shorter one, without control characters");
    Ok(queue(Some(id.ok_or_else(odd)?)).await.map(drop)?)
}

fn read(payload: &[u8]) -> Result<(Vec<DeviceId>, Wanted), Error> {
    let given = Message::read(payload)?;
    let Some(Address::Device(ids, DeviceLink::Commands)) = given.to.text().and_then(Address::parse)
    else {
        return Err(Condition::Argument
            .because("set the property `to` to /devices/ID/messages/devicebound"));
    };
    let text = |value: Value<'_>| value.to_text().map(String::from);
    let expires = given.expiry.uint().filter(|ms| *ms > 0).map(LogTime::new);
    let system = [
        ("correlation-id", text(given.correlation_id)),
        ("user-id", text(given.user_id)),
        ("content-type", text(given.content_type)),
        ("content-encoding", text(given.content_encoding)),
        ("absolute-expiry-time", expires.map(iso_time)),
    ];
    let application =
        given.application.pairs().map(|(key, value)| (text(key).unwrap_or_default(), text(value)));
    let application = application.filter(|(key, _)| !key.eq_ignore_ascii_case("iothub-ack"));
    let command = SendCommand {
        id: None,
        key: None,
        ack: ack(given.application.get("iothub-ack").text())?,
        expiry: expires.map(Expiry::At),
        not_before: None,
        message: message(
            system.map(|(name, value)| (name, value.unwrap_or_default())),
            application.collect(),
            Bytes::copy_from_slice(&given.body()?),
        )?,
    };
    Ok((ids, Wanted { message_id: text(given.message_id).filter(|id| !id.is_empty()), command }))
}
