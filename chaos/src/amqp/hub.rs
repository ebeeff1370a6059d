//! What devices and Event Hubs consumers say to a hub over AMQP: tokens, addresses and messages.
//!
//! The functions that wait are for setting a connection up. They drop the events of other links, and the caller limits their time.

use std::net::SocketAddr;

use anyhow::{Context as _, bail, ensure};

use super::codec::Item::{Binary, Coded, List, Map, Text};
use super::codec::{Item, Value, Values, code};
use super::connection::{Connection, Event, Handle, Source};
use crate::fleet::Fleet;
use crate::nodes::HOST;

/// The link for tokens is the first of each connection.
const TOKENS: Handle = 0;
/// The default of Azure's Event Hubs SDK for Python.
const CONSUMER_CREDIT: u32 = 300;

/// Connects to `address` and puts the tokens of the devices `numbers`.
pub async fn devices(
    fleet: &Fleet,
    numbers: impl IntoIterator<Item = usize>,
    address: SocketAddr,
) -> anyhow::Result<Connection> {
    let mut connection = connect(fleet, address).await?;
    for number in numbers {
        let audience = format!("{HOST}/devices/{}", fleet.id(number));
        let token = fleet.password(number)?.context("the devices have no keys")?;
        put_token(&mut connection, &audience, &token).await?;
    }
    Ok(connection)
}

/// Attaches the link for the telemetry of a device.
pub fn attach_telemetry(connection: &mut Connection, device: &str) -> Handle {
    connection.attach_target(&format!("/devices/{device}/messages/events"))
}

/// Sends a message and returns its delivery id. `properties` has keys and values in turn.
pub fn send(
    connection: &mut Connection,
    link: Handle,
    properties: &[Item<'_>],
    body: &[u8],
) -> u32 {
    let (map, body) = (Map(properties), Binary(body));
    let sections = [Coded(code::APPLICATION_PROPERTIES, &map), Coded(code::DATA, &body)];
    connection.send(link, &sections[usize::from(properties.is_empty())..])
}

/// Connects to `address` with the token of a policy, and attaches to a partition after an offset or at its start.
pub async fn consumer(
    fleet: &Fleet,
    token: &str,
    address: SocketAddr,
    shard: u32,
    after: Option<u64>,
) -> anyhow::Result<Connection> {
    let mut connection = connect(fleet, address).await?;
    let partition = format!("events/ConsumerGroups/$Default/Partitions/{shard}");
    put_token(&mut connection, &format!("sb://{HOST}/{partition}"), token).await?;
    let after = after.map_or(-1, u64::cast_signed);
    let selector = format!("amqp.annotation.x-opt-offset > '{after}'");
    let (selector, credit) = (Some(&*selector), CONSUMER_CREDIT);
    let source = Source { address: &partition, selector, credit, settles_second: false };
    let link = connection.attach_source(source);
    until_attached(&mut connection, link).await?;
    Ok(connection)
}

pub async fn until_attached(connection: &mut Connection, link: Handle) -> anyhow::Result<()> {
    loop {
        match connection.next().await? {
            Event::Attached(attached) if attached == link => return Ok(()),
            Event::Detached(_, error) => bail!("{error}"),
            Event::Attached(_) | Event::Message(..) | Event::Settled(..) | Event::Confirmed(..) => {
            }
        }
    }
}

pub async fn until_credit(connection: &mut Connection, link: Handle) -> anyhow::Result<()> {
    loop {
        while let Some(event) = connection.arrived()? {
            if let Event::Detached(_, error) = event {
                bail!("{error}");
            }
        }
        if connection.has_credit(link) {
            return Ok(());
        }
        connection.exchange().await?;
    }
}

/// Waits for the sections of the next message. Cancel safe.
pub async fn receive(connection: &mut Connection) -> anyhow::Result<bytes::Bytes> {
    loop {
        match connection.next().await? {
            Event::Message(_, sections) => return Ok(sections),
            Event::Detached(_, error) => bail!("{error}"),
            Event::Attached(_) | Event::Settled(..) | Event::Confirmed(..) => {}
        }
    }
}

async fn connect(fleet: &Fleet, address: SocketAddr) -> anyhow::Result<Connection> {
    let tls = fleet.tls.as_ref().context("this client speaks AMQP by TLS only")?;
    let mut connection = Connection::open(address, tls, HOST).await?;
    connection.attach_target("$cbs");
    let answers = Source { address: "$cbs", credit: 8, ..Source::default() };
    let answers = connection.attach_source(answers);
    until_attached(&mut connection, answers).await?;
    Ok(connection)
}

pub async fn put_token(
    connection: &mut Connection,
    audience: &str,
    token: &str,
) -> anyhow::Result<()> {
    until_credit(connection, TOKENS).await?;
    let kind = "servicebus.windows.net:sastoken";
    let request = ["operation", "put-token", "type", kind, "name", audience].map(Text);
    connection.send(
        TOKENS,
        &[
            Coded(code::PROPERTIES, &List(&[Text(audience)])),
            Coded(code::APPLICATION_PROPERTIES, &Map(&request)),
            Coded(code::VALUE, &Text(token)),
        ],
    );
    let answer = receive(connection).await?;
    let answer = Message::read(&answer).properties;
    let (status, description) = (answer.get("status-code"), answer.get("status-description"));
    let (status, description) = (status.number(), description.text().unwrap_or_default());
    ensure!(status == Some(200), "the token for {audience} got {status:?}: {description}");
    Ok(())
}

/// The sections of a message from the hub.
#[derive(Debug, Default)]
pub struct Message<'a> {
    /// The number of earlier deliveries.
    pub delivery_count: u64,
    pub annotations: Value<'a>,
    /// The application properties.
    pub properties: Value<'a>,
    pub body: &'a [u8],
}

impl<'a> Message<'a> {
    pub fn read(sections: &'a [u8]) -> Self {
        let mut message = Self::default();
        for section in Values(sections) {
            match section.code {
                Some(code::HEADER) => {
                    let [_, _, _, _, count] = section.fields();
                    message.delivery_count = count.number().unwrap_or(0);
                }
                Some(code::ANNOTATIONS) => message.annotations = section,
                Some(code::APPLICATION_PROPERTIES) => message.properties = section,
                Some(code::DATA) => message.body = section.bytes,
                _ => {}
            }
        }
        message
    }

    /// The offset of an event.
    pub fn offset(&self) -> anyhow::Result<u64> {
        Ok(self
            .annotations
            .get("x-opt-offset")
            .text()
            .context("an event has no offset")?
            .parse()?)
    }
}
