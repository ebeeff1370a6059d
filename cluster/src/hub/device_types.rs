//! Device types: the node that receives a message writes the layout of its device's type into it, before the proposal.

use drover_core::change::Message;
use drover_core::definitions::Kind;
use drover_core::ids::{DeviceId, LogTime, ShardId};
use drover_core::readings::clock::{BEHIND_MS_MAX, Zone};
use drover_core::readings::layout::Layout;
use drover_core::readings::rollup::DAY_MS;
use jiff::Timestamp;
use jiff::tz::{Offset, TimeZone};
use time::UtcOffset;
use tokio::time::Instant;

use crate::error::Error;
use crate::hub::cluster::Cluster;
use crate::reads::history::GetDeviceType;
use crate::reads::scopes::GetTopicTags;
use crate::wire::message::Content;

impl Cluster {
    /// The name in the device's tag `deviceType`, and whether it is isolated, as the shard's leader has applied them.
    pub async fn topic_tags(&self, device: &DeviceId) -> Result<(Option<String>, bool), Error> {
        let shard = self.shard_of(device)?;
        self.with_permit(shard, device, || self.read(shard, GetTopicTags(device.clone()))).await
    }

    /// Adds the layout of the device's type to its messages, if that has one.
    pub(super) async fn add_layout(
        &self,
        shard: ShardId,
        device: &DeviceId,
        messages: &mut [&mut Message],
    ) -> Result<(), Error> {
        let (layouts, version) = (&self.shared.layouts, self.definitions_version());
        let layout = if let Some(known) = layouts.get(device, version, Instant::now()) {
            known.layout
        } else {
            let read = || self.read(shard, GetDeviceType(device.clone()));
            let name = self.with_permit(shard, device, read).await?;
            let layout = name.and_then(|name| self.layout(&name)).map(Into::into);
            layouts.put(device, layout.clone(), version, Instant::now());
            layout
        };
        let Some(layout) = layout else { return Ok(()) };
        for message in messages {
            if let Ok(mut content) = Content::decode(Message::clone(message)) {
                content.system.push((Layout::PROPERTY.to_owned(), Some(layout.to_string())));
                **message = content.encode();
            }
        }
        Ok(())
    }

    /// The value of [`Layout::PROPERTY`] for a type.
    fn layout(&self, name: &str) -> Option<String> {
        let definition = self.shared.groups.definitions().get(Kind::DeviceType, name)?;
        let found = definition.device_type().filter(|found| found.has_layout())?;
        let zone = found.zone.as_deref().and_then(|name| zone(name, self.now()));
        Some(Layout { zone: zone.unwrap_or_default(), ..found.layout.clone() }.encode())
    }
}

/// The offsets of a zone for all times that are plausible now. The first holds from 1970 on, so that the text rarely changes and
/// compresses well.
fn zone(name: &str, now: LogTime) -> Option<Zone> {
    let zone = TimeZone::get(name).ok()?;
    let timestamp = |time: LogTime| Timestamp::from_millisecond(time.get().cast_signed()).ok();
    let from = timestamp(now.minus_ms(BEHIND_MS_MAX + DAY_MS))?;
    let until = timestamp(now.plus_ms(DAY_MS))?;
    let changes = zone.following(from).take_while(|change| change.timestamp() <= until);
    let changes = changes.map(|change| (change.timestamp(), change.offset()));
    let offset = |(start, offset): (Timestamp, Offset)| {
        let start = LogTime::new(start.as_millisecond().try_into().ok()?);
        Some((start, UtcOffset::from_whole_seconds(offset.seconds()).ok()?))
    };
    let all = [(Timestamp::UNIX_EPOCH, zone.to_offset(from))].into_iter().chain(changes);
    Some(Zone { offsets: all.map(offset).collect::<Option<_>>()? })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_zone_has_the_changes_of_the_last_90_days() {
        // Summer time ended on 2026-10-25 at 01:00 UTC.
        let change = LogTime::new(1_792_890_000_000);
        let hours = |days: u64| -> Vec<_> {
            let zone = zone("Europe/Berlin", change.plus_ms(days * DAY_MS)).expect("it exists");
            zone.offsets.iter().map(|(from, offset)| (*from, offset.whole_hours())).collect()
        };
        assert_eq!(hours(90), [(LogTime::new(0), 2), (change, 1)]);
        assert_eq!(hours(92), [(LogTime::new(0), 1)]);
    }
}
