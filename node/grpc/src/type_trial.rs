//! Decodes stored or given messages with a type, and changes nothing.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use drover_cluster::wire::message::Content;
use drover_cluster::wire::publication::{self, Publication};
use drover_cluster::{Cluster, Error};
use drover_core::definitions::{self, DeviceType, Kind, Spec};
use drover_core::document::{Object, Value};
use drover_core::ids::{DeviceId, LogTime};
use drover_core::json;
use drover_core::message::{Sources, StoredMessage};
use drover_core::meta::MetaRefusal;
use drover_proto::admin::{GivenMessage, TriedMessage, TryTypeRequest, TryTypeResponse};
use drover_types::{Context, Decoders, Input, Type, Up};
use prost::Message as _;
use tokio::time::Instant;
use tonic::Status;

use super::convert::{self, timestamp};
use super::status::{self, Invalid};

/// The tag that has the variables of a codec.
const VARIABLES: &str = "codec";
const GIVEN_MAX: usize = 100;
const DEVICES_MAX: u32 = 20;
const SINCE_MS: u64 = 3_600_000;
/// A trial ends after the message that passes one of these.
const TIME_MAX: Duration = Duration::from_secs(10);
const BYTES_MAX: usize = 2 * 1024 * 1024;

pub(super) struct Trial<'a> {
    pub(super) cluster: &'a Cluster,
    pub(super) decoders: &'a Decoders,
    /// The name of the tried type. `kind` is `generic` if that type only has a model.
    pub(super) name: &'a str,
    pub(super) kind: &'a Type,
    pub(super) model: Option<DeviceType>,
}

/// The results so far.
struct Results {
    response: TryTypeResponse,
    bytes: usize,
    deadline: Instant,
}

pub(super) fn not_found(name: &str) -> Status {
    let (kind, name) = (Kind::DeviceType.name().to_owned(), name.to_owned());
    status::of(Error::from(MetaRefusal::DefinitionNotFound { kind, name }))
}

/// The part of the tried type that has its formulas. `None`: the type is built in.
pub(super) fn model(cluster: &Cluster, request: &TryTypeRequest) -> Option<DeviceType> {
    if request.document.is_empty() {
        return cluster.definition(Kind::DeviceType, &request.name).ok()?.device_type().cloned();
    }
    let document = json::parse_object(request.document.as_bytes()).ok()?;
    let content = definitions::Content::read(Kind::DeviceType, document).ok()?;
    if let Spec::DeviceType(found) = content.spec() { Some(DeviceType::clone(found)) } else { None }
}

impl Results {
    /// Returns whether there is room for more.
    fn add(&mut self, tried: TriedMessage) -> bool {
        self.bytes += tried.encoded_len();
        self.response.messages.push(tried);
        let has_room = self.bytes < BYTES_MAX && Instant::now() < self.deadline;
        self.response.truncated |= !has_room;
        has_room
    }
}

impl Trial<'_> {
    pub(super) async fn run(&self, request: TryTypeRequest) -> Result<TryTypeResponse, Status> {
        let TryTypeRequest { messages, device_id, from, limit, .. } = request;
        if messages.len() > GIVEN_MAX {
            return Err(status::of(Invalid::new("messages", format!("give at most {GIVEN_MAX}"))));
        }
        let device = (!device_id.is_empty()).then(|| convert::identity(&device_id, ""));
        let device = device.transpose().map_err(status::of)?;
        let from = convert::optional_time("from", from).map_err(status::of)?;
        let from = from.unwrap_or_else(|| self.cluster.now().minus_ms(SINCE_MS));
        let limit = convert::page_size(limit).map_err(status::of)?;
        let deadline = Instant::now() + TIME_MAX;
        let mut results = Results { response: TryTypeResponse::default(), bytes: 0, deadline };
        let done = if messages.is_empty() {
            self.stored(device, from, limit, &mut results).await
        } else {
            self.given(device, messages, &mut results).await
        };
        done.map(|()| results.response).map_err(status::of)
    }

    async fn given(
        &self,
        device: Option<DeviceId>,
        messages: Vec<GivenMessage>,
        results: &mut Results,
    ) -> Result<(), Error> {
        let tags = match &device {
            Some(device) => self.tags(device).await?,
            None => Arc::default(),
        };
        let device_id = device.as_ref().map(ToString::to_string).unwrap_or_default();
        let (device, now) = (device.unwrap_or_else(DeviceId::smallest), self.cluster.now());
        let context = Context { device: &device, now, variables: tags.get(VARIABLES) };
        for GivenMessage { topic, payload, port } in messages {
            let (payload, port) = (Bytes::from(payload), port.and_then(|it| u8::try_from(it).ok()));
            let input = Input { topic: &topic, payload: &payload, port };
            let up = self.decoders.interpret(self.kind, context, input).await;
            let sent = Publication::new(device.clone(), &topic, payload.clone());
            let content = Content::decode(sent.message(&up.meaning, true)).unwrap_or_default();
            let (device_id, computed) = (device_id.clone(), self.computed(content, &tags));
            if !results.add(TriedMessage { device_id, computed, ..tried(input, up) }) {
                break;
            }
        }
        Ok(())
    }

    /// Each device gets an equal share of the limit.
    async fn stored(
        &self,
        device: Option<DeviceId>,
        from: LogTime,
        limit: u32,
        results: &mut Results,
    ) -> Result<(), Error> {
        let devices = match device {
            Some(device) => vec![device],
            None => self.devices(limit.min(DEVICES_MAX)).await?,
        };
        let share = limit / (devices.len() as u32).max(1);
        for device in &devices {
            let (tags, times) = (self.tags(device).await?, from..LogTime::new(u64::MAX));
            let page =
                self.cluster.history(device, times.into(), share, Sources::TELEMETRY).await?;
            results.response.truncated |= page.len() >= share as usize;
            for stored in page {
                let Some(tried) = self.again(stored, &tags).await else { continue };
                if !results.add(tried) {
                    return Ok(());
                }
            }
        }
        Ok(())
    }

    /// `None`: the message was denied, or has neither a topic nor samples for formulas.
    async fn again(&self, stored: StoredMessage, tags: &Object) -> Option<TriedMessage> {
        let StoredMessage { device, at, message, .. } = stored;
        let content = Content::decode(message).ok().filter(|it| !publication::is_denied(it))?;
        let Some(sent) = Publication::read_any(&content, &device) else {
            let payload = content.body.to_vec();
            let computed = Some(self.computed(content, tags)).filter(|text| !text.is_empty())?;
            return Some(TriedMessage {
                device_id: device.to_string(),
                enqueued: Some(timestamp(at)),
                readings: String::from_utf8_lossy(&payload).into_owned(),
                payload,
                computed,
                ..TriedMessage::default()
            });
        };
        let variables = tags.get(VARIABLES);
        let (input, context) = (Input::of(&sent), Context { device: &device, now: at, variables });
        let up = self.decoders.interpret(self.kind, context, input).await;
        let now = Content::decode(sent.message(&up.meaning, true)).ok()?;
        let changed = publication::decode_error(&now) != publication::decode_error(&content)
            || now.body != content.body
            || now.has_readings() != content.has_readings();
        let (device_id, enqueued) = (device.to_string(), Some(timestamp(at)));
        Some(TriedMessage {
            device_id,
            enqueued,
            changed,
            computed: self.computed(now, tags),
            ..tried(input, up)
        })
    }

    fn computed(&self, content: Content, tags: &Object) -> String {
        let all = self.model.as_ref().map(|model| self.cluster.try_formulas(model, tags, content));
        let all = all.filter(|all| !all.is_empty());
        all.map(|all| json::render_value(&Value::Array(all))).unwrap_or_default()
    }

    async fn devices(&self, limit: u32) -> Result<Vec<DeviceId>, Error> {
        // The name of a type has no quotes.
        let (tag, name) = (DeviceType::TAG, self.name);
        let query = format!("SELECT deviceId FROM devices WHERE tags.{tag} = '{name}'");
        let id = |row: &String| {
            json::parse_object(row.as_bytes()).ok()?.get("deviceId")?.as_text()?.parse().ok()
        };
        Ok(self.cluster.query(&query, None, limit).await?.rows.iter().filter_map(id).collect())
    }

    async fn tags(&self, device: &DeviceId) -> Result<Arc<Object>, Error> {
        Ok(self.cluster.twin(device).await?.tags)
    }
}

fn tried(input: Input<'_>, Up { meaning, reported, row, .. }: Up) -> TriedMessage {
    let readings = meaning.decoded.as_ref().unwrap_or(input.payload);
    let readings = meaning.has_readings.then(|| String::from_utf8_lossy(readings).into_owned());
    TriedMessage {
        topic: input.topic.to_owned(),
        payload: input.payload.to_vec(),
        row: row.map(|row| row as u32),
        readings: readings.unwrap_or_default(),
        reported: reported.as_ref().map(json::render_object).unwrap_or_default(),
        error: meaning.error.unwrap_or_default(),
        ..TriedMessage::default()
    }
}
