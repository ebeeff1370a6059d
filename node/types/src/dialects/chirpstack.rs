//! The MQTT integration of ChirpStack 4, with JSON payloads.
//!
//! The id of a downlink is a UUID made of the sensor's `DevEUI`, a flag for *confirmed*, and the command's id. So an event settles
//! its command even if it arrives over a later connection.

use std::collections::BTreeMap;

use bytes::Bytes;
use drover_core::device::Channel;
use drover_core::document::{Object, Value};
use drover_core::documents::iso_time;
use drover_core::ids::LogTime;
use drover_core::mailbox::Handover;

use super::dialect::{Completion, Dialect, Heard, Order, Outgoing, Part};
use super::lorawan::{self, Uplink};
use super::values::{self, Json};
use crate::up::Reply;

/// The reported property that the topic of a downlink needs.
const APPLICATION: &str = "applicationId";

pub(super) struct Chirpstack {
    /// Whether sensors must acknowledge downlinks, unless the command says otherwise.
    is_confirmed: bool,
    /// The application of each connected child.
    applications: BTreeMap<String, String>,
}

impl Chirpstack {
    pub(super) fn new(settings: &Object) -> Self {
        let is_confirmed = settings.get("confirmed") == Some(&Value::Bool(true));
        Self { is_confirmed, applications: BTreeMap::new() }
    }

    fn down_topic(&self, eui: &str) -> Option<String> {
        Some(format!("application/{}/device/{eui}/command/down", self.applications.get(eui)?))
    }
}

impl Dialect for Chirpstack {
    fn hear(&mut self, topic: &str, payload: &Bytes, _: LogTime) -> Result<Option<Heard>, String> {
        let levels: Vec<_> = topic.split('/').collect();
        let ["application", application, "device", eui, "event", event] = levels[..] else {
            return Ok(None);
        };
        let body = Json::Object(values::parse(payload)?);
        let name = body["deviceInfo"]["deviceName"].clone();
        let sensor = Part {
            profile: body["deviceInfo"]["deviceProfileName"].as_str().map(str::to_owned),
            reported: Some(values::given([
                (APPLICATION, application.into()),
                ("deviceName", name),
            ])),
            ..lorawan::sensor(eui)?
        };
        let part = match event {
            "up" => uplink(&body).add_to(sensor)?,
            "txack" | "ack" => Part { reply: reply(event, eui, &body), ..sensor },
            "log" => Part { reply: discarded(eui, &body), ..sensor },
            "status" => Part { readings: Some(status(&body)), ..sensor },
            _ => sensor,
        };
        Ok(Some(Heard::of([part])))
    }

    fn topics(&self, child: Option<&str>, channel: Channel) -> Vec<String> {
        let topic = child.and_then(|eui| self.down_topic(eui));
        topic.filter(|_| channel == Channel::Commands).into_iter().collect()
    }

    fn command(&self, order: &Order<'_>) -> Result<Outgoing, String> {
        let found = order.child.and_then(|eui| Some((eui, self.down_topic(eui)?)));
        let (eui, topic) = found.ok_or("ChirpStack has not reported this sensor")?;
        let mut body = lorawan::downlink(order, ["fPort", "data", "object"])?;
        let is_confirmed = order.value["confirmed"].as_bool().unwrap_or(self.is_confirmed);
        body["devEui"] = eui.into();
        body["confirmed"] = is_confirmed.into();
        body["id"] = uuid(eui, is_confirmed, order.id).into();
        if let Some(expires) = order.expires {
            body["expiresAt"] = iso_time(expires).into();
        }
        Ok(Outgoing { completion: Completion::Reply, ..Outgoing::json(topic, &body) })
    }

    fn handover(&self, _: &Outgoing) -> Handover {
        Handover::Expiring
    }

    /// A sensor receives right after its uplink, so its commands must be at the server before.
    fn wakes_children(&self) -> bool {
        true
    }

    fn recall(&mut self, child: &str, reported: &Object) {
        let application = reported.get(APPLICATION).and_then(Value::as_text);
        if let Some(application) = application.filter(|_| lorawan::sensor(child).is_ok()) {
            self.applications.insert(child.to_owned(), application.to_owned());
        }
    }
}

fn uplink(body: &Json) -> Uplink<'_> {
    Uplink {
        time: &body["time"],
        port: &body["fPort"],
        data: &body["data"],
        is_encrypted: body["joinServerContext"].as_object().is_some_and(|it| !it.is_empty()),
        decoded: &body["object"],
        receptions: &body["rxInfo"],
    }
}

/// The level of a battery is 0 if the sensor has none, or cannot measure it.
fn status(body: &Json) -> Json {
    let has_level = body["externalPowerSource"] != true && body["batteryLevelUnavailable"] != true;
    let level = if has_level { body["batteryLevel"].clone() } else { Json::Null };
    let status = values::given([("margin", body["margin"].clone()), ("batteryLevel", level)]);
    values::given([("time", body["time"].clone()), ("deviceStatus", status.into())]).into()
}

/// The log names a downlink that the server has removed from its queue. An expired command ends by itself.
fn discarded(eui: &str, body: &Json) -> Option<Reply> {
    let item = body["context"]["queue_item_id"].as_str().filter(|_| body["code"] != "EXPIRED")?;
    let id = u32::from_str_radix(item.rsplit_once('-')?.1, 16).ok()?;
    let is_own = [false, true].into_iter().any(|it| item.eq_ignore_ascii_case(&uuid(eui, it, id)));
    let error = body["description"].as_str().unwrap_or("ChirpStack has discarded the downlink");
    let reply = Reply { id: Some(id.to_string()), value: Value::Null, error: Some(error.into()) };
    is_own.then_some(reply)
}

/// `eui` has 16 hexadecimal digits.
fn uuid(eui: &str, is_confirmed: bool, id: u32) -> String {
    let flag = u8::from(is_confirmed);
    format!("{}-{}-{}-800{flag}-{id:012x}", &eui[..8], &eui[8..12], &eui[12..])
}

/// A confirmed downlink ends with `ack`, any other with `txack`. Downlinks of other senders have other ids.
fn reply(event: &str, eui: &str, body: &Json) -> Option<Reply> {
    let (item, is_confirmed) = (body["queueItemId"].as_str()?, event == "ack");
    let id = u32::from_str_radix(item.rsplit_once('-')?.1, 16).ok()?;
    let is_lost = is_confirmed && body["acknowledged"] != true;
    let error = is_lost.then(|| "the sensor has not acknowledged the downlink".to_owned());
    let reply = Reply { id: Some(id.to_string()), value: Value::Null, error };
    item.eq_ignore_ascii_case(&uuid(eui, is_confirmed, id)).then_some(reply)
}
