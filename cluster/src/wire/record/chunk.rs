//! Chunks of a shard's stream (`drover.record.v1`). They are protobuf, so that their messages are decoded without a copy.

use std::ops::Range;

use drover_core::change::Message;
use drover_core::device::Authentication;
use drover_core::ids::{DeviceId, GenerationId, LogTime, Offset, SessionEpoch, ShardId};
use drover_core::message::{Source, Sources, StoredMessage};
use drover_proto::record;

use crate::wire::Invalid;

/// The number of offsets that a run takes, including those of removed messages.
pub fn places(run: &record::Run) -> u64 {
    run.removed.saturating_add(run.messages.len() as u64)
}

/// The offset after the last one of a chunk.
pub fn chunk_end(chunk: &record::Chunk) -> Offset {
    if let Some(segment) = &chunk.segment {
        return Offset::new(segment.end);
    }
    let first = Offset::new(chunk.first_offset);
    chunk.runs.iter().fold(first, |next, run| next.plus(places(run)))
}

/// The offsets in a chunk whose messages retention has removed.
pub fn removed(chunk: &record::Chunk) -> Vec<Range<Offset>> {
    let mut next = Offset::new(chunk.first_offset);
    let gap = |run: &record::Run| {
        let first = next;
        next = next.plus(places(run));
        (run.removed > 0).then_some(first..next)
    };
    chunk.runs.iter().filter_map(gap).collect()
}

/// The remaining messages of a chunk from these sources, in order, each with its offset.
pub fn messages(
    shard: ShardId,
    chunk: record::Chunk,
    sources: Sources,
) -> impl Iterator<Item = Result<StoredMessage, Invalid>> {
    let at = LogTime::new(chunk.at_ms);
    let mut next = Offset::new(chunk.first_offset);
    chunk.runs.into_iter().flat_map(move |mut run| {
        let first = next;
        next = next.plus(places(&run));
        if !sources.has(source_from_record(run.source())) {
            run.messages.clear();
        }
        run_messages(shard, at, first, run)
    })
}

/// The items of one run of a chunk. `first`: the offset of the run.
pub fn run_messages(
    shard: ShardId,
    at: LogTime,
    first: Offset,
    run: record::Run,
) -> impl Iterator<Item = Result<StoredMessage, Invalid>> {
    let authentication = authentication_name(run.authentication());
    let device = device_id(&run.device);
    let epoch = (run.epoch != 0).then(|| SessionEpoch::new(run.epoch));
    let generation = GenerationId::new(run.generation);
    let source = source_from_record(run.source());
    run.messages.into_iter().zip(0..).map(move |(bytes, place)| {
        Ok(StoredMessage {
            shard,
            offset: first.plus(place),
            at,
            device: device.clone()?,
            generation,
            epoch,
            authentication,
            source,
            message: Message(bytes),
        })
    })
}

/// The name that Azure IoT Hub uses (Azure IoT Hub: REST API).
fn authentication_name(kind: record::AuthenticationKind) -> &'static str {
    match kind {
        record::AuthenticationKind::Sas => "sas",
        record::AuthenticationKind::SelfSigned => "selfSigned",
        record::AuthenticationKind::CertificateAuthority => "certificateAuthority",
        record::AuthenticationKind::Password => "password",
        record::AuthenticationKind::Token => "token",
        record::AuthenticationKind::Shared => "shared",
        record::AuthenticationKind::Asset => drover_core::assets::AUTHENTICATION,
        record::AuthenticationKind::None | record::AuthenticationKind::Unspecified => "none",
    }
}

pub fn device_id(id: &str) -> Result<DeviceId, Invalid> {
    DeviceId::from_key(id).map_err(|problem| Invalid::new("device.id", problem))
}

/// The kind of authentication without its keys, as it is stored with messages.
pub fn authentication_kind(authentication: &Authentication) -> record::AuthenticationKind {
    match authentication {
        Authentication::Sas { .. } => record::AuthenticationKind::Sas,
        Authentication::SelfSigned { .. } => record::AuthenticationKind::SelfSigned,
        Authentication::CertificateAuthority { .. } => {
            record::AuthenticationKind::CertificateAuthority
        }
        Authentication::None => record::AuthenticationKind::None,
        Authentication::Password(_) => record::AuthenticationKind::Password,
        Authentication::Token(_) => record::AuthenticationKind::Token,
        Authentication::Shared { .. } => record::AuthenticationKind::Shared,
    }
}

pub fn source_to_record(source: Source) -> record::Source {
    match source {
        Source::Telemetry => record::Source::Telemetry,
        Source::TwinChanges => record::Source::TwinChanges,
        Source::Lifecycle => record::Source::Lifecycle,
        Source::Connections => record::Source::Connections,
        Source::Commands => record::Source::Commands,
        Source::Alarms => record::Source::Alarms,
        Source::Uploads => record::Source::Uploads,
        Source::Firmware => record::Source::Firmware,
        Source::Imports => record::Source::Imports,
        Source::Publications => record::Source::Publications,
        Source::Audit => unreachable!("no event has this source, and no stream an item of it"),
    }
}

pub fn source_from_record(source: record::Source) -> Source {
    match source {
        record::Source::Telemetry => Source::Telemetry,
        record::Source::TwinChanges => Source::TwinChanges,
        record::Source::Lifecycle => Source::Lifecycle,
        record::Source::Connections => Source::Connections,
        record::Source::Commands => Source::Commands,
        record::Source::Alarms => Source::Alarms,
        record::Source::Uploads => Source::Uploads,
        record::Source::Firmware => Source::Firmware,
        record::Source::Imports => Source::Imports,
        record::Source::Publications => Source::Publications,
    }
}
