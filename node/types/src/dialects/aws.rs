//! The device shadows of AWS IoT Core. The classic shadow is the twin; named shadows and jobs are rejected.

use bytes::Bytes;
use drover_core::change::Refusal;
use drover_core::device::Channel;
use drover_core::document::{Object, Value};
use drover_core::firmware::reserved::is_offer;
use drover_core::ids::{DeviceId, LogTime};
use drover_core::twin::{Metadata, Section, Twin};
use serde_json::json;

use super::dialect::{Change, Dialect, Heard, Outgoing, Part, Response};
use super::values::{self, Json, Members};
use crate::keys;

const CONFLICT: (u16, &str) = (409, "Version conflict");

pub(super) struct Aws {
    thing: DeviceId,
    /// The version and the JSON of the newest document seen. It is `previous` in the next `update/documents`.
    last: Option<(u64, Box<str>)>,
}

impl Aws {
    pub(super) fn new(thing: &DeviceId) -> Self {
        Self { thing: thing.clone(), last: None }
    }

    fn update_topic(&self, level: &str) -> String {
        format!("$aws/things/{}/shadow/update/{level}", self.thing)
    }

    /// Remembers the twin. Returns the message about its change, unless the twin was seen before.
    fn documents(&mut self, twin: &Twin, now: LogTime) -> Option<Outgoing> {
        if self.last.as_ref().is_some_and(|(seen, _)| *seen >= version(twin)) {
            return None;
        }
        let current = document(twin);
        let previous = self.last.replace((version(twin), current.to_string().into()));
        let previous = previous
            .and_then(|(_, text)| drover_core::json::from_str(&text).ok())
            .unwrap_or_default();
        let body = [("previous", previous), ("current", current), ("timestamp", seconds(now))];
        Some(Outgoing::json(self.update_topic("documents"), &values::given(body).into()))
    }
}

impl Dialect for Aws {
    fn hear(
        &mut self,
        topic: &str,
        payload: &Bytes,
        now: LogTime,
    ) -> Result<Option<Heard>, String> {
        let Some(path) = topic.strip_prefix("$aws/things/") else { return Ok(None) };
        let path = path.split_once('/').map_or("", |(_, path)| path);
        let problem = match (path, values::parse(payload)) {
            ("shadow/get" | "shadow/update" | "shadow/delete", Ok(_)) => {
                return Ok(Some(Heard::of([Part { asks: true, ..Part::default() }])));
            }
            (_, Ok(_)) => (404, "The hub has only the classic shadow"),
            (_, Err(_)) => (400, "Invalid JSON"),
        };
        Ok(Some(Heard::answered(Request::new(topic, payload, now).rejected(problem))))
    }

    fn topics(&self, _: Option<&str>, channel: Channel) -> Vec<String> {
        let levels = ["delta", "documents"].into_iter();
        let levels = levels.filter(|_| channel == Channel::DesiredPatches);
        levels.map(|level| self.update_topic(level)).collect()
    }

    fn desired(&mut self, &Change { twin, now, .. }: &Change<'_>) -> Vec<Outgoing> {
        let state = values::delta(&twin.desired.properties, &twin.reported.properties);
        let delta = (!state.is_empty()).then(|| {
            let body = json!({
                "state": values::members(&state), "metadata": metadata(&state, &twin.desired.metadata),
                "version": version(twin), "timestamp": seconds(now),
            });
            Outgoing::json(self.update_topic("delta"), &body)
        });
        delta.into_iter().chain(self.documents(twin, now)).collect()
    }

    fn answer(&mut self, topic: &str, payload: &[u8], twin: &Twin, now: LogTime) -> Response {
        let request = Request::new(topic, payload, now);
        if topic.ends_with("/get") {
            let mut body = document(twin);
            let delta = values::delta(&twin.desired.properties, &twin.reported.properties);
            if !delta.is_empty() {
                body["state"]["delta"] = values::members(&delta).into();
            }
            return Response::Send(vec![request.answer("accepted", body)]);
        }
        self.documents(twin, now);
        let rejected = |problem| Response::Send(vec![request.rejected(problem)]);
        request.write(twin).unwrap_or_else(rejected)
    }

    fn confirm(
        &mut self,
        topic: &str,
        payload: &[u8],
        written: Result<&Twin, &Refusal>,
        now: LogTime,
    ) -> Vec<Outgoing> {
        let request = Request::new(topic, payload, now);
        let twin = match written {
            Ok(twin) => twin,
            Err(Refusal::VersionMismatch { .. }) => return vec![request.rejected(CONFLICT)],
            Err(refusal) => return vec![request.rejected((400, &refusal.to_string()))],
        };
        let mut body = json!({"version": version(twin)});
        if topic.ends_with("/delete") {
            return vec![request.answer("accepted", body)];
        }
        body["metadata"] = stamped(&request.body["state"], now);
        body["state"] = request.body["state"].clone();
        [request.answer("accepted", body)].into_iter().chain(self.documents(twin, now)).collect()
    }
}

struct Request<'a> {
    topic: &'a str,
    body: Json,
    now: LogTime,
}

impl<'a> Request<'a> {
    fn new(topic: &'a str, payload: &[u8], now: LogTime) -> Self {
        Self { topic, body: values::parse(payload).unwrap_or_default().into(), now }
    }

    /// The patches of an update or a deletion.
    fn write(&self, twin: &Twin) -> Result<Response, (u16, &'static str)> {
        let deletion = json!({"desired": null, "reported": null});
        let state = match self.body.get("state") {
            _ if self.topic.ends_with("/delete") => &deletion,
            Some(Json::Null) => &deletion,
            Some(state @ Json::Object(_)) => state,
            _ => return Err((400, "Missing required node: state")),
        };
        let expected = self.body.get("version").filter(|given| !given.is_null());
        if expected.is_some_and(|given| given.as_u64() != Some(version(twin))) {
            return Err(CONFLICT);
        }
        let patch = |key: &str, section: &Section| match state.get(key) {
            None => Ok(None),
            Some(Json::Object(members)) => Ok(Some(values::patch(members.clone()))),
            Some(Json::Null) => {
                let all = section.properties.iter();
                let deleted =
                    all.filter(|(name, value)| key != "desired" || !is_offer(name, value));
                Ok(Some(deleted.map(|(name, _)| (name.clone(), Value::Null)).collect()))
            }
            Some(_) => Err((400_u16, "Desired and reported must be objects")),
        };
        Ok(Response::Write {
            expected: expected.map(|_| twin.desired.version),
            desired: patch("desired", &twin.desired)?,
            reported: patch("reported", &twin.reported)?,
        })
    }

    fn rejected(&self, (code, message): (u16, &str)) -> Outgoing {
        // The service for jobs names its codes.
        let code = match (self.topic.split('/').nth(3), code) {
            (Some("jobs"), 404) => json!("ResourceNotFound"),
            (Some("jobs"), _) => json!("InvalidJson"),
            _ => json!(code),
        };
        self.answer("rejected", json!({"code": code, "message": message}))
    }

    fn answer(&self, level: &str, mut body: Json) -> Outgoing {
        body["timestamp"] = seconds(self.now);
        if let Some(token) = self.body.get("clientToken") {
            body["clientToken"] = token.clone();
        }
        Outgoing::json(format!("{}/{level}", self.topic), &body)
    }
}

/// Begins at 1, and grows by one for each section that is written.
fn version(twin: &Twin) -> u64 {
    (twin.desired.version.get() + twin.reported.version.get()).saturating_sub(1)
}

/// Leaves out empty sections.
fn document(twin: &Twin) -> Json {
    let mut document = json!({"state": {}, "metadata": {}, "version": version(twin)});
    for (key, section) in [("desired", &twin.desired), ("reported", &twin.reported)] {
        if !section.properties.is_empty() {
            document["state"][key] = values::members(&section.properties).into();
            document["metadata"][key] = metadata(&section.properties, &section.metadata).into();
        }
    }
    document
}

/// When each leaf was written.
fn metadata(properties: &Object, times: &Metadata) -> Members {
    let member = |(key, value): (&String, &Value)| {
        let times = times.members.get(key).unwrap_or(times);
        let Value::Object(inner) = value else {
            return (keys::level(key), json!({"timestamp": seconds(times.updated)}));
        };
        (keys::level(key), metadata(inner, times).into())
    };
    properties.iter().map(member).collect()
}

/// The metadata of leaves that were written just now.
fn stamped(state: &Json, now: LogTime) -> Json {
    let Some(members) = state.as_object() else { return json!({"timestamp": seconds(now)}) };
    members.iter().map(|(key, member)| (key.clone(), stamped(member, now))).collect()
}

fn seconds(time: LogTime) -> Json {
    (time.get() / 1_000).into()
}
