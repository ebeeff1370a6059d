//! The node that receives a message marks its repeated samples before the proposal, so that all readers of the stream agree.

use std::ops::ControlFlow;

use drover_core::change::{Message, Refusal};
use drover_core::ids::{DeviceId, LogTime, ShardId};
use drover_core::message::Source;
use drover_core::readings::clock::times_in;
use drover_core::readings::import::{Times, fingerprint};
use drover_core::readings::repeats::{Fingerprint, HighWaterMark, PROPERTY, SentSamples};
use drover_core::readings::samples::TimeSource;
use drover_core::readings::visit;
use parking_lot::Mutex;

use crate::error::Error;
use crate::hub::cluster::Cluster;
use crate::reads::repeats::FindSent;
use crate::sessions::flow_control::Lane;
use crate::storage::repeats::{Sent, fingerprints};
use crate::wire::message::{Content, before_results, body_of};

/// How often rollups are searched again when sealing or retention has overtaken the search.
const ATTEMPTS_MAX: usize = 16;
/// Names that are looked for in rollups. A day has room for far fewer.
const NAMES_MAX: usize = 4_096;

/// A message, with the fingerprints of its samples.
type Parsed<'a> = (Vec<Option<Fingerprint>>, Content, &'a mut Message);

impl Cluster {
    /// Adds the layout of the device's type to its telemetry, and then marks the repeats, whose times depend on that layout.
    ///
    /// It may ask the shard's leader, so check the rate limit first. A single request has no `mark`.
    pub(crate) async fn annotate(
        &self,
        shard: ShardId,
        device: &DeviceId,
        mark: Option<&Mutex<HighWaterMark>>,
        mut messages: Vec<&mut Message>,
    ) -> Result<(), Error> {
        if self.shared.groups.has_layouts() && !device.is_client() && !messages.is_empty() {
            Box::pin(self.add_layout(shard, device, &mut messages)).await?;
        }
        if self.may_repeat(mark, &messages) {
            Box::pin(self.mark_repeats(shard, device, mark, messages)).await?;
        }
        Ok(())
    }

    /// Advances a connection's mark, and returns whether the messages need a search.
    fn may_repeat(&self, mark: Option<&Mutex<HighWaterMark>>, messages: &[&mut Message]) -> bool {
        let (now, mut are_new) = (self.now(), true);
        let mut mark = mark.map(Mutex::lock);
        for message in messages {
            let mut times = times_in(before_results(&message.0), now);
            let Some(first) = times.next() else { continue };
            let Some(mark) = &mut mark else { return true };
            if let (Some(time), None) = (first, times.next()) {
                are_new &= mark.advance_with(time, &body_of(message));
            } else {
                let content = Content::decode(Message::clone(message)).unwrap_or_default();
                let mut samples = content.samples_as_sent(now, Source::Telemetry);
                samples.sort_by_key(|sample| sample.time);
                for sample in samples.iter().filter(|it| it.source != TimeSource::Received) {
                    are_new &= mark.advance(sample.time);
                }
            }
        }
        !are_new
    }

    /// Asks the shard's leader what the device has sent, and adds [`PROPERTY`] to the messages with repeats.
    async fn mark_repeats(
        &self,
        shard: ShardId,
        device: &DeviceId,
        mark: Option<&Mutex<HighWaterMark>>,
        messages: Vec<&mut Message>,
    ) -> Result<(), Error> {
        let (now, mut all) = (self.now(), Vec::new());
        for message in messages {
            if let Ok(content) = Content::decode(message.clone()) {
                all.push((fingerprints(&content, now), content, message));
            }
        }
        let period = {
            let times = all.iter().flat_map(|it| &it.0).flatten().map(|sample| sample.time);
            times.clone().min().zip(times.max())
        };
        let Some((first, last)) = period else { return Ok(()) };
        let find = |unknown| FindSent { device: device.clone(), first, last, unknown };
        let mut sent = self.find_sent(shard, find(None)).await?;
        if sent.lacks_messages {
            let unknown = unknown_readings(&all, now, &sent.samples);
            sent = Box::pin(self.find_and_mark(shard, || find(Some(unknown.clone())))).await?;
            let is_rolled =
                |it: &Fingerprint| sent.rolled.contains(&it.time) && !sent.samples.has_like(it);
            let prints = all.iter().flat_map(|it| &it.0).copied();
            let rolled: Vec<_> = prints.filter(|it| it.as_ref().is_some_and(is_rolled)).collect();
            sent.samples.add(&rolled);
        }
        if let Some(mark) = mark {
            mark.lock().load(sent.newest);
        }
        for (samples, mut content, message) in all {
            if let Some(repeats) = sent.samples.add(&samples) {
                content.system.push((PROPERTY.to_owned(), Some(repeats)));
                *message = content.encode();
            }
        }
        Ok(())
    }

    async fn find_sent(&self, shard: ShardId, find: FindSent) -> Result<Sent, Error> {
        let device = find.device.clone();
        let turn = self.wait_for_turn(shard, Lane::Search, &device);
        self.in_turn(&device, turn, || self.read(shard, find)).await
    }

    /// Searches rollups too, and marks the hours as incomplete in which they may have a sample already.
    async fn find_and_mark(
        &self,
        shard: ShardId,
        find: impl Fn() -> FindSent,
    ) -> Result<Sent, Error> {
        let mut attempt = 1;
        loop {
            let mut sent = self.find_sent(shard, find()).await?;
            let Some(mark) = sent.mark.take() else { return Ok(sent) };
            match self.ask_shard(shard, mark).await {
                Err(Error::Refused(Refusal::HistoryChanged)) if attempt < ATTEMPTS_MAX => {
                    attempt += 1;
                }
                outcome => return outcome.map(|()| sent),
            }
        }
    }
}

/// The readings of the samples whose time and names no sent message has.
fn unknown_readings(all: &[Parsed<'_>], now: LogTime, sent: &SentSamples) -> Times {
    let mut unknown = Times::new();
    for (prints, content, _) in all {
        let samples = prints.iter().zip(content.samples_as_sent(now, Source::Telemetry));
        for (_, sample) in samples.filter(|(print, _)| print.is_some_and(|it| !sent.has_like(&it)))
        {
            visit(&sample.values, &mut |name, value| {
                if unknown.len() < NAMES_MAX || unknown.contains_key(name) {
                    let reading = (sample.time, fingerprint(value));
                    unknown.entry(name.to_owned()).or_default().push(reading);
                }
                ControlFlow::Continue(())
            });
        }
    }
    for readings in unknown.values_mut() {
        readings.sort_unstable();
        readings.dedup();
    }
    unknown
}
