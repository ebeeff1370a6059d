//! Device types: the node that receives a message writes the layout of its device's type into it, before the proposal.

use std::net::Ipv4Addr;
use std::sync::Arc;

use drover_core::broker::OwnTopics;
use drover_core::change::Message;
use drover_core::definitions::{Definition, DeviceType, Kind};
use drover_core::device::{Authentication, Device};
use drover_core::document::{Object, Value};
use drover_core::ids::{DeviceId, LogTime, ShardId};
use drover_core::message::Source;
use drover_core::query::formula::{Formulas, TagValues};
use drover_core::readings::clock::{BEHIND_MS_MAX, Zone};
use drover_core::readings::layout::Layout;
use drover_core::readings::rollup::DAY_MS;
use drover_core::readings::{computed, duplicates, error_texts, ranges};
use jiff::Timestamp;
use jiff::tz::{Offset, TimeZone};
use time::UtcOffset;
use tokio::time::Instant;

use crate::error::Error;
use crate::hub::cluster::Cluster;
use crate::reads::device_history::GetDeviceType;
use crate::reads::scopes::GetTopicTags;
use crate::sessions::layouts::{TypeAdditions, Version};
use crate::wire::message::Content;

const NO_ROOM: &str = "the results of its formulas are too large: send fewer samples at once";

impl Cluster {
    /// Adds the layout of the device's type to its telemetry. It may ask the shard's leader, so check the rate limit first.
    pub(crate) async fn annotate(
        &self,
        shard: ShardId,
        device: &DeviceId,
        mut messages: Vec<&mut Message>,
    ) -> Result<(), Error> {
        let groups = &self.shared.groups;
        let has_texts = messages.iter().any(|it| groups.may_have_error_text(&it.0));
        if device.is_client() || messages.is_empty() {
            return Ok(());
        }
        if groups.has_layouts() || has_texts {
            Box::pin(self.add_layout(shard, device, &mut messages, has_texts)).await?;
        } else if self.has_doubt(&messages) {
            Box::pin(self.date(shard, device, None, &mut messages)).await;
        }
        Ok(())
    }

    /// The name in the device's tag `deviceType`, and whether it is isolated, as the shard's leader has applied them.
    pub async fn topic_tags(&self, device: &DeviceId) -> Result<(Option<String>, bool), Error> {
        let shard = self.shard_of(device)?;
        self.with_permit(shard, device, || self.read(shard, GetTopicTags(device.clone()))).await
    }

    /// The topics that a device remembers, and those of its present type. `None`: it owns no topics, or does not exist.
    pub async fn own_topics(&self, device: Option<&Device>) -> Result<Option<OwnTopics>, Error> {
        let Some(device) = device.filter(|it| !it.id.is_module() && it.asset.is_none()) else {
            return Ok(None);
        };
        let (id, unscoped) = (&device.id, self.unscoped());
        let name = match Box::pin(unscoped.topic_tags(id)).await {
            Ok((_, true)) | Err(Error::Refused(_)) => return Ok(None),
            tags => tags?.0.unwrap_or_default(),
        };
        let mut topics = device.presence.topics.clone();
        // The type does not say whether its topics spell the id or a decoded level. The first login or message has brought them.
        if matches!(device.authentication, Authentication::Shared { .. }) {
            return Ok(topics);
        }
        let of_type = |name: &str| {
            let defined = self.shared.groups.definitions().get(Kind::DeviceType, name);
            OwnTopics::of_type(name, defined.as_ref().map(|it| it.content.document()), id.as_str())
        };
        let mut present = of_type(&name);
        // The deletion of a type gives its devices no further topics before their next login.
        if present.is_none() && (name.is_empty() || topics.is_none()) {
            present = of_type(DeviceType::GENERIC);
        }
        topics.get_or_insert_default().add(&present.unwrap_or_default());
        Ok(topics)
    }

    /// The type of a device, if it has one and some type `is_relevant`. The caller's scope does not count.
    pub(crate) async fn type_if(
        &self,
        device: &DeviceId,
        is_relevant: impl Fn(&DeviceType) -> bool,
    ) -> Result<Option<Arc<Definition>>, Error> {
        let all = self.shared.groups.definitions().all_of(Kind::DeviceType);
        if !all.iter().filter_map(|it| it.device_type()).any(is_relevant) {
            return Ok(None);
        }
        let name =
            self.read_unscoped(self.shard_of(device)?, GetDeviceType(device.clone())).await?;
        Ok(all.into_iter().find(|it| Some(&it.name) == name.as_ref()))
    }

    /// Adds the layout of the device's type to its messages, the results of its formulas, and the ranges that they exceed.
    /// `has_texts`: they may have error texts.
    async fn add_layout(
        &self,
        shard: ShardId,
        device: &DeviceId,
        messages: &mut [&mut Message],
        has_texts: bool,
    ) -> Result<(), Error> {
        let tags = self.shared.groups.shard(shard).map(|replica| replica.tags_version());
        let version = Version { definitions: self.definitions_version(), tags };
        let layouts = &self.shared.layouts;
        let known = if let Some(known) = layouts.get(device, version, Instant::now()) {
            known
        } else {
            let read = || self.read(shard, GetDeviceType(device.clone()));
            let name = self.with_permit(shard, device, read).await?;
            let definition =
                name.and_then(|it| self.shared.groups.definitions().get(Kind::DeviceType, &it));
            let found = definition.as_ref().and_then(|it| it.device_type());
            let tags = match found.and_then(|it| it.formulas.as_deref()) {
                Some(formulas) => self.formula_tags(shard, device, formulas).await?,
                None => None,
            };
            let known = found.map_or_else(TypeAdditions::default, |found| TypeAdditions {
                layout: self.layout(found).map(Into::into),
                tags,
                definition: definition.clone(),
            });
            layouts.put(device, known.clone(), version, Instant::now());
            known
        };
        let found = known.definition.as_ref().and_then(|it| it.device_type());
        self.date(shard, device, found, messages).await;
        let Some(found) = found else { return Ok(()) };
        let (layout, formulas) = (known.layout.as_deref(), found.formulas.as_deref());
        if layout.is_none() && formulas.is_none() && found.ranges.is_none() && !has_texts {
            return Ok(());
        }
        let formulas = formulas.map(|it| (it, known.tags.as_deref().unwrap_or_default()));
        let (now, mut room_bytes) = (self.now(), computed::BATCH_BYTES_MAX);
        let note = |problem: &str| self.note_problem(device, Ipv4Addr::UNSPECIFIED.into(), problem);
        if let Some(problem) = formulas.and_then(|(it, tags)| it.mistyped_tag(tags)) {
            note(&problem);
        }
        let is_alone = messages.len() == 1;
        for message in messages {
            let Ok(mut content) = Content::decode(Message::clone(message)) else { continue };
            if add_type(&mut content, layout, formulas, now, &mut room_bytes) > 0 {
                // Over MQTT, several messages are tried again one by one.
                if is_alone {
                    note(NO_ROOM);
                }
                return Err(Error::Invalid { field: "message".into(), problem: NO_ROOM.into() });
            }
            if let Some(ranges) = &found.ranges
                && let Some((violated, problems)) =
                    ranges.check(&content.samples(now, Source::Telemetry))
            {
                let results = formulas.and_then(|(it, _)| ranges::results(&violated, it));
                content.system.push((ranges::PROPERTY.to_owned(), Some(violated)));
                content.system.extend(results.map(|it| (ranges::RESULTS.to_owned(), Some(it))));
                for problem in problems {
                    note(&problem);
                }
            }
            if has_texts {
                let samples = content.samples(now, Source::Telemetry);
                let names = error_texts::check(found.numeric_readings(), &samples);
                content.system.extend(names.map(|it| (error_texts::PROPERTY.to_owned(), Some(it))));
            }
            **message = content.encode();
        }
        Ok(())
    }

    /// The tags of a device that these formulas read. If they read none, the twin is not read.
    async fn formula_tags(
        &self,
        shard: ShardId,
        device: &DeviceId,
        formulas: &Formulas,
    ) -> Result<Option<Arc<TagValues>>, Error> {
        if formulas.tags().is_empty() {
            return Ok(None);
        }
        match self.with_permit(shard, device, || self.twin(device)).await {
            Ok(twin) => Ok(Some(formulas.tags_in(&twin.tags).into())),
            // The device was deleted meanwhile, so its shard refuses the message.
            Err(Error::Refused(_)) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// What the formulas of a type would give for a message that arrives now from a device with these tags: an object for each sample.
    pub fn try_formulas(
        &self,
        kind: &DeviceType,
        tags: &Object,
        mut content: Content,
    ) -> Vec<Value> {
        let Some(formulas) = kind.formulas.as_deref() else { return Vec::new() };
        // A stored message has the properties of its former type.
        let added = [Layout::PROPERTY, computed::PROPERTY, ranges::PROPERTY, duplicates::PROPERTY];
        content.system.retain(|(name, _)| !added.contains(&name.as_str()));
        let (now, mut room_bytes) = (self.now(), computed::BATCH_BYTES_MAX);
        let (layout, tags) = (self.layout(kind), formulas.tags_in(tags));
        add_type(
            &mut content,
            layout.as_deref(),
            Some((formulas, tags.as_slice())),
            now,
            &mut room_bytes,
        );
        let (mut all, mut samples) = (Vec::new(), content.samples(now, Source::Telemetry));
        if let Some((violated, _)) = kind.ranges.as_ref().and_then(|it| it.check(&samples)) {
            let results = ranges::results(&violated, formulas);
            ranges::apply(&violated, results.as_deref(), &mut samples, &mut |_, _, _| {});
        }
        for sample in samples {
            let Value::Object(mut values) = sample.values else { continue };
            values.retain(|key, _| formulas.names().any(|name| name == key));
            all.push(Value::Object(values));
        }
        all
    }

    /// The value of [`Layout::PROPERTY`] for a type.
    pub(super) fn layout(&self, found: &DeviceType) -> Option<String> {
        if !found.has_layout() {
            return None;
        }
        let zone = found.zone.as_deref().and_then(|name| zone(name, self.now()));
        Some(Layout { zone: zone.unwrap_or_default(), ..found.layout.clone() }.encode())
    }
}

/// Returns how many samples had no room for their results.
fn add_type(
    content: &mut Content,
    layout: Option<&str>,
    formulas: Option<(&Formulas, &TagValues)>,
    now: LogTime,
    room_bytes: &mut usize,
) -> usize {
    if let Some(layout) = layout.filter(|_| content.system_property(Layout::PROPERTY).is_none()) {
        content.system.push((Layout::PROPERTY.to_owned(), Some(layout.to_owned())));
    }
    formulas.map_or(0, |(formulas, tags)| content.add_results(formulas, tags, now, room_bytes))
}

/// The offsets of a zone for all times that are plausible now. The first holds from 1970 on, so that the text rarely changes and
/// compresses well.
fn zone(name: &str, now: LogTime) -> Option<Zone> {
    zone_since(name, now, now)
}

/// The same, and for all times since an earlier day.
pub(super) fn zone_since(name: &str, day: LogTime, now: LogTime) -> Option<Zone> {
    let zone = TimeZone::get(name).ok()?;
    let timestamp = |time: LogTime| Timestamp::from_millisecond(time.get().cast_signed()).ok();
    let from = timestamp(day.min(now.minus_ms(BEHIND_MS_MAX)).minus_ms(DAY_MS))?;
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
