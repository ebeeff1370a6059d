//! A shard's stream: its state, and the messages in its chunks.

use std::ops::Range;

use bytes::Bytes;
use drover_core::change::Message;
use drover_core::feedback::FeedbackLog;
use drover_core::ids::{CutCount, GenerationId, LogTime, Offset, SessionEpoch, ShardId};
use drover_core::message::{Sources, StoredMessage};
use drover_core::run::Progress;
use drover_core::setbacks::{Setback, Setbacks};
use drover_core::stream::Stream;
use drover_proto::record;

use super::device::device_id;
use super::event::source_from_record;
use super::{decode, encode};
use crate::wire::Invalid;

pub fn stream_to_bytes(stream: &Stream) -> Bytes {
    let cursor = |(group, next): (&String, &Offset)| record::Cursor {
        group: group.clone(),
        next: next.get(),
    };
    encode(&record::Stream {
        first: stream.first.get(),
        next: stream.next.get(),
        bytes: stream.bytes,
        cursors: stream.cursors.iter().map(cursor).collect(),
        at_ms: stream.at.get(),
        device_count: stream.device_count,
        disabled_count: stream.disabled_count,
        retired: stream.retired,
        feedback: Some(record::FeedbackLog {
            first: stream.feedback.first.get(),
            next: stream.feedback.next.get(),
            cursors: stream.feedback.cursors.iter().map(cursor).collect(),
        }),
        setbacks: stream.setbacks.iter().map(of_setback).collect(),
        cuts: stream.cuts.get(),
        rules: (stream.rules != Progress::default()).then(|| record::RulesProgress {
            runs: stream.rules.runs,
            next: stream.rules.next.map(Offset::get),
            at_ms: stream.rules.until.get(),
        }),
    })
}

pub fn stream_from_bytes(bytes: Bytes) -> Result<Stream, Invalid> {
    let stream: record::Stream = decode("stream", bytes)?;
    let cursor = |cursor: record::Cursor| (cursor.group, Offset::new(cursor.next));
    let feedback = stream.feedback.unwrap_or_default();
    let rules = stream.rules.unwrap_or_default();
    Ok(Stream {
        first: Offset::new(stream.first),
        next: Offset::new(stream.next),
        bytes: stream.bytes,
        cuts: CutCount::new(stream.cuts),
        cursors: stream.cursors.into_iter().map(cursor).collect(),
        at: LogTime::new(stream.at_ms),
        device_count: stream.device_count,
        disabled_count: stream.disabled_count,
        retired: stream.retired,
        feedback: FeedbackLog {
            first: Offset::new(feedback.first),
            next: Offset::new(feedback.next),
            cursors: feedback.cursors.into_iter().map(cursor).collect(),
        },
        rules: Progress {
            runs: rules.runs,
            next: rules.next.map(Offset::new),
            until: LogTime::new(rules.at_ms),
        },
        setbacks: Setbacks::new(stream.setbacks.into_iter().map(setback).collect()),
    })
}

fn of_setback(setback: &Setback) -> record::Setback {
    record::Setback {
        offset: setback.offset.get(),
        from_ms: setback.from.get(),
        to_ms: setback.to.get(),
        regained: setback.regained.map(Offset::get),
    }
}

fn setback(setback: record::Setback) -> Setback {
    Setback {
        offset: Offset::new(setback.offset),
        from: LogTime::new(setback.from_ms),
        to: LogTime::new(setback.to_ms),
        regained: setback.regained.map(Offset::new),
    }
}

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

/// The same name, but one that lives as long as the program.
pub fn authentication(name: &str) -> &'static str {
    use record::AuthenticationKind::{CertificateAuthority, Sas, SelfSigned};
    let known = [Sas, SelfSigned, CertificateAuthority].map(authentication_name);
    known.into_iter().find(|known| *known == name).unwrap_or("none")
}

/// The name that Azure IoT Hub uses (Azure IoT Hub: REST API).
fn authentication_name(kind: record::AuthenticationKind) -> &'static str {
    match kind {
        record::AuthenticationKind::Sas => "sas",
        record::AuthenticationKind::SelfSigned => "selfSigned",
        record::AuthenticationKind::CertificateAuthority => "certificateAuthority",
        record::AuthenticationKind::None | record::AuthenticationKind::Unspecified => "none",
    }
}
