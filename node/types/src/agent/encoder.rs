//! Chooses how a command is encoded for one session: by a `down` row, by the dialect, or by a child's codec and then the dialect.

use std::sync::Arc;

use drover_core::device::Channel;
use drover_core::document::Value;
use drover_core::ids::{DeviceId, LogTime};
use drover_core::json::render_value;

use super::hub::Hub;
use super::link::Link;
use super::orders::Origin;
use crate::device_type::Type;
use crate::dialects::{Completion, Dialect, Order, Outgoing, values};
use crate::down::{Command, Down, UNNAMED};
use crate::formats::{Context, Encoded};
use crate::rows::{CHILD, DownRow, Expects, NAME};

pub(super) struct Encoder<'a> {
    hub: &'a Hub,
    link: &'a Link,
    /// The connected device.
    device: &'a DeviceId,
    dialect: Option<&'a dyn Dialect>,
    /// The type whose rows apply.
    pub(super) kind: Arc<Type>,
}

impl<'a> Encoder<'a> {
    /// A child uses the rows of its own type if that has any, and else those of its gateway.
    pub(super) fn new(
        hub: &'a Hub,
        (device, kind): (&'a DeviceId, &Arc<Type>),
        dialect: Option<&'a dyn Dialect>,
        link: &'a Link,
    ) -> Self {
        let name = link.tags.device_type.as_deref().filter(|_| link.child.is_some());
        let own = name.and_then(|name| hub.catalogs.current(&hub.cluster).get(name));
        let kind = own.filter(|own| !own.down.is_empty()).unwrap_or_else(|| Arc::clone(kind));
        Self { hub, link, device, dialect, kind }
    }

    /// Whether a row is for this session. With a dialect, the row of a child only encodes the payload.
    pub(super) fn applies(&self, row: &DownRow) -> bool {
        match (&self.link.child, self.dialect) {
            (None, _) => row.topic.is_some() && !uses(row, CHILD),
            (Some(_), None) => row.topic.is_some() && uses(row, CHILD),
            (Some(_), Some(_)) => row.topic.is_none(),
        }
    }

    /// Whether the device has subscribed to a topic on which the deliveries of a channel go out.
    pub(super) fn is_heard(&self, channel: Channel) -> bool {
        let child = self.link.child.as_deref();
        let of_dialect =
            |channel| self.dialect.map(|it| it.topics(child, channel)).unwrap_or_default();
        let carries = |row: &&DownRow| match channel {
            Channel::Commands => true,
            Channel::Methods => row.expects != Expects::Nothing,
            Channel::DesiredPatches => row.desired.is_some(),
            Channel::TwinResponses | Channel::Inputs => false,
        };
        let rows = self.kind.down.values().filter(|row| self.applies(row)).filter(carries);
        let of_row = |row| filter(row).map_or_else(|| of_dialect(Channel::Commands), |it| vec![it]);
        let mut filters = rows.flat_map(of_row).chain(of_dialect(channel));
        filters.any(|filter| self.hub.queues.listens_to(&filter))
    }

    /// An error says why the order cannot be sent.
    pub(super) async fn encode(
        &self,
        origin: Origin,
        name: Option<&str>,
        value: &Value,
        expires: Option<LogTime>,
    ) -> Result<Outgoing, String> {
        let (child, now) = (self.link.child.as_deref(), self.hub.cluster.now());
        let (row_name, row_value) = self.named(name, value);
        let mut encoded = None;
        if self.kind.down_row(row_name).is_some_and(|row| self.applies(row)) {
            let variables = self.link.tags.variables.as_ref();
            let context = Context { device: self.device, now, variables };
            let id = Value::Integer(origin.id().into());
            let command = Command { name: row_name, id: &id, value: row_value, child };
            let Down { topic, payload, qos, port, expects } =
                self.hub.decoders.down(&self.kind, context, command).await?;
            if !topic.is_empty() {
                let mut outgoing =
                    Outgoing { topic, payload, qos, completion: completion(expects) };
                if self.dialect.is_some_and(|it| it.is_silent(&outgoing)) {
                    outgoing.completion = Completion::Receipt;
                }
                return Ok(outgoing);
            }
            encoded = Some(Encoded { payload, port });
        }
        let unknown = || format!("the type {} has no down row for {row_name}", self.kind.name);
        let value = values::json(value.clone());
        let order = Order { child, name, id: origin.id(), value, encoded, expires, now };
        self.dialect.ok_or_else(unknown)?.command(&order)
    }

    /// A rule cannot name its command, so `{"NAME": VALUE}` counts as named if a row would use that name.
    fn named<'v>(&self, name: Option<&'v str>, value: &'v Value) -> (&'v str, &'v Value) {
        let down = &self.kind.down;
        if name.is_none()
            && let Value::Object(members) = value
            && let (1, Some((key, inner))) = (members.len(), members.first_key_value())
            && !down.contains_key(UNNAMED)
            && (down.contains_key(key) || down.get("*").is_some_and(|row| uses(row, NAME)))
        {
            return (key, inner);
        }
        (name.unwrap_or(UNNAMED), value)
    }
}

fn uses(row: &DownRow, placeholder: &str) -> bool {
    let in_body = |body: &Value| render_value(body).contains(&format!("\"{{{placeholder}}}\""));
    row.topic.as_ref().is_some_and(|topic| topic.placeholders().any(|name| name == placeholder))
        || row.body.as_ref().is_some_and(in_body)
}

/// A filter that matches all topics of a row.
fn filter(row: &DownRow) -> Option<String> {
    let template = row.topic.as_ref()?;
    let Some(many) = template.to_string().split('/').position(|it| it.ends_with("...}")) else {
        return Some(template.filter().to_owned());
    };
    Some(template.filter().split('/').take(many).chain(["#"]).collect::<Vec<_>>().join("/"))
}

fn completion(expects: Expects) -> Completion {
    match expects {
        Expects::Nothing => Completion::Receipt,
        Expects::NextReply => Completion::NextReply,
        Expects::ReplyWithId => Completion::Reply,
    }
}
