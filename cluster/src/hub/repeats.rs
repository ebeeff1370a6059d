//! The node that receives a message marks its repeated samples before the proposal, so that all readers of the stream agree.

use drover_core::change::Message;
use drover_core::ids::{DeviceId, ShardId};
use drover_core::message::Source;
use drover_core::readings::clock::times_in;
use drover_core::readings::repeats::{HighWaterMark, PROPERTY};
use drover_core::readings::samples::TimeSource;
use parking_lot::Mutex;

use crate::error::Error;
use crate::hub::cluster::Cluster;
use crate::reads::repeats::FindSent;
use crate::storage::repeats::fingerprints;
use crate::wire::message::{Content, body_of};

impl Cluster {
    /// Advances a connection's mark, and returns whether the messages need [`Self::mark_repeats`]. A single request has no mark.
    pub(crate) fn may_repeat<'a>(
        &self,
        mark: Option<&Mutex<HighWaterMark>>,
        messages: impl Iterator<Item = &'a Message>,
    ) -> bool {
        let (now, mut are_new) = (self.now(), true);
        let mut mark = mark.map(Mutex::lock);
        for message in messages {
            let mut times = times_in(&message.0, now);
            let Some(first) = times.next() else { continue };
            let Some(mark) = &mut mark else { return true };
            if let (Some(time), None) = (first, times.next()) {
                are_new &= mark.advance_with(time, &body_of(message));
            } else {
                let content = Content::decode(message.clone()).unwrap_or_default();
                let mut samples = content.samples(now, Source::Telemetry);
                samples.sort_by_key(|sample| sample.time);
                for sample in samples.iter().filter(|it| it.source != TimeSource::Received) {
                    are_new &= mark.advance(sample.time);
                }
            }
        }
        !are_new
    }

    /// Asks the shard's leader what the device has sent, and adds [`PROPERTY`] to the messages with repeats.
    pub(crate) async fn mark_repeats(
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
        let read = || self.read(shard, FindSent { device: device.clone(), first, last });
        let (mut sent, newest) = self.with_permit(shard, read).await?;
        if let Some(mark) = mark {
            mark.lock().load(newest);
        }
        for (samples, mut content, message) in all {
            if let Some(repeats) = sent.add(&samples) {
                content.system.push((PROPERTY.to_owned(), Some(repeats)));
                *message = content.encode();
            }
        }
        Ok(())
    }
}
