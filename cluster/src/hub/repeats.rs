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
use crate::sessions::flow_control::Lane;
use crate::storage::repeats::fingerprints;
use crate::wire::message::{Content, before_results, body_of};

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
        let read = || self.read(shard, FindSent { device: device.clone(), first, last });
        let turn = self.wait_for_turn(shard, Lane::Search, device);
        let (mut sent, newest) = self.in_turn(device, turn, read).await?;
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
