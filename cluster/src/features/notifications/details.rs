//! Reads what notifications need to know about an alarm: the devices for their conditions, and the values for their messages.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;

use drover_core::alarm::Alarm;
use drover_core::alarm::evidence::Values;
use drover_core::alarm::notices::Details;
use drover_core::change::Refusal;
use drover_core::definitions::{self, Definition, DeviceType, Kind, Scope};
use drover_core::document::Value;
use drover_core::history_cutoff::Visible;
use drover_core::ids::{DeviceId, LogTime, ShardId};
use drover_core::message::{Sources, StoredMessage};
use drover_core::query::fleet::Row;
use drover_core::readings;
use drover_core::readings::position::is_coordinate;

use crate::consumers::twins::{Records, Twins};
use crate::error::Error;
use crate::hub::cluster::Cluster;
use crate::hub::streams::retain_samples;
use crate::shard::leader::ShardLeader;
use crate::storage::records::{state, tag_history};
use crate::storage::series::stream::{self, PageLimit};
use crate::storage::{self, Storage};
use crate::wire::json::render_value;
use crate::wire::message::samples;

/// The newest messages of a device, in which its values are searched.
const MESSAGES: PageLimit =
    PageLimit { messages: 32, bytes: 256 * 1024, sources: Sources::TELEMETRY };
/// Limits of the details, which each later event of the alarm repeats.
const VALUES_MAX: usize = 4;
const TAGS_MAX: usize = 8;
const TAG_BYTES_MAX: usize = 100;

/// The identities that an alarm is about: a device, a module followed by its device, or the first devices of a group.
pub(super) struct Subjects(Vec<Records>);

impl Subjects {
    pub(super) async fn read(
        cluster: &Cluster,
        leader: &ShardLeader,
        id: &DeviceId,
        alarm: &Alarm,
    ) -> Result<Self, Error> {
        let Some(common) = alarm.common() else {
            return Self::at_raise(leader, id, alarm, cluster.now());
        };
        let (mut all, mut failure) = (Vec::new(), None);
        for id in &common.devices {
            match tokio::try_join!(cluster.device(id), cluster.twin(id)) {
                Ok((device, twin)) => all.push(Records(device, Arc::new(twin))),
                Err(Error::Refused(refusal)) if refusal == Refusal::not_found(id) => {}
                Err(error) => failure = Some(error),
            }
        }
        // One shard without a leader must not hide the alarm of a whole site.
        failure.filter(|_| all.is_empty()).map_or(Ok(Self(all)), Err)
    }

    pub(super) fn of_device(leader: &ShardLeader, id: &DeviceId) -> Result<Self, Error> {
        let mut all = Vec::new();
        for id in id.with_owner() {
            all.extend(leader.read(|store, shard| Twins::default().read(store, shard, &id))?);
        }
        Ok(Self(all))
    }

    /// The same with the tags of the time when an alarm was raised. An open one also has the present tags, for those who are responsible now.
    fn at_raise(
        leader: &ShardLeader,
        id: &DeviceId,
        alarm: &Alarm,
        now: LogTime,
    ) -> Result<Self, Error> {
        let mut subjects = Self::of_device(leader, id)?;
        for Records(device, twin) in &mut subjects.0 {
            let history = leader.read(|store, shard| tag_history::of(store, shard, device))?;
            if !history.is_empty() {
                let tags = history.at_raise(&twin.tags, alarm, now);
                Arc::make_mut(twin).tags = Arc::new(tags);
            }
        }
        if alarm.is_open() {
            subjects.0.splice(..0, Self::of_device(leader, id)?.0);
        }
        Ok(subjects)
    }

    pub(super) fn rows(&self) -> impl Iterator<Item = Row<'_>> {
        self.0.iter().map(Records::row)
    }

    /// Empty if the alarm has its details already.
    pub(super) fn details(
        &self,
        cluster: &Cluster,
        leader: &ShardLeader,
        id: &DeviceId,
        alarm: &Alarm,
    ) -> Details {
        let Some(Records(device, twin)) = self.0.last().filter(|_| alarm.notices.is_none()) else {
            return Details::default();
        };
        let is_shared = |name: &String, value: &Value| {
            alarm.common().is_none() || self.0.iter().all(|it| it.1.tags.get(name) == Some(value))
        };
        let tags = twin.tags.iter().filter(|(name, value)| is_shared(name, value));
        let tags = tags.filter_map(|(name, value)| Some((name.clone(), shown(value)?)));
        let tags = tags.filter(|(name, value)| name.len() + value.len() <= TAG_BYTES_MAX);
        let mut tags: Vec<_> = tags.collect();
        // Messages call the device by this tag, so the limit must not drop it.
        tags.sort_by_key(|(name, _)| name != "name");
        tags.truncate(TAGS_MAX);
        let models = cluster.shared.groups.definitions().models();
        let name = Some(DeviceType::named_in(&twin.tags)).filter(|name| !name.is_empty());
        let name = name.or_else(|| models.type_with_id(device.model_id.as_deref()?));
        let of_type = name.and_then(|name| cluster.definition(Kind::DeviceType, name).ok());
        let of_type = of_type.as_deref().and_then(Definition::device_type);
        let kept = alarm.evidence.as_ref().map(|it| it.values.clone()).filter(|it| !it.is_empty());
        let values = kept.unwrap_or_else(|| last_values(cluster, leader, id, alarm));
        let values = values.into_iter().map(|(name, value)| with_unit(name, value, of_type));
        Details { values: values.collect(), tags }
    }
}

/// The newest messages without a hidden past or a former device, because the contact may be a new customer.
pub(crate) fn own_messages(
    store: &dyn Storage,
    shard: ShardId,
    id: &DeviceId,
    scopes: impl FnOnce() -> Vec<Scope>,
) -> Result<Vec<StoredMessage>, storage::Error> {
    let mut newest = stream::newest(store, shard, id, MESSAGES)?;
    let Some(device) = state::device(store, shard, id)? else { return Ok(Vec::new()) };
    let (generation, start) =
        (device.generation, tag_history::start_for_any(store, shard, scopes, &device)?);
    storage::series::corrections::mark_all(store, shard, &mut newest)?;
    retain_samples(&mut newest, &BTreeMap::from([(id.clone(), Visible { generation, start })]));
    Ok(newest)
}

/// The last readings of the rule's condition before an alarm that has kept none, such as one on silence.
fn last_values(cluster: &Cluster, leader: &ShardLeader, id: &DeviceId, alarm: &Alarm) -> Values {
    let rule = cluster.definition(Kind::Rule, &alarm.rule).ok();
    let rule = rule.as_deref().and_then(Definition::rule).filter(|rule| rule.reads_samples());
    let Some(rule) = rule.filter(|_| alarm.common().is_none() && !alarm.is_recorded()) else {
        return Values::new();
    };
    // A missing file of history must not hold up a page.
    let scopes = || cluster.shared.groups.definitions().reading_scopes();
    let newest =
        leader.read(|store, shard| own_messages(store, shard, id, scopes)).unwrap_or_default();
    let (wanted, mut found) = (rule.when.reading_names(), BTreeMap::new());
    for stored in newest.iter().filter(|it| it.offset <= alarm.cause && it.at <= alarm.noticed()) {
        for sample in samples(stored).iter().rev() {
            readings::visit(&sample.values, &mut |name, value| {
                if wanted.contains(name) && !found.contains_key(name) {
                    found.extend(shown(value).map(|value| (name.to_owned(), value)));
                }
                ControlFlow::Continue(())
            });
        }
        if found.len() == wanted.len() {
            break;
        }
    }
    found.into_iter().take(VALUES_MAX).collect()
}

fn with_unit(name: String, value: String, of_type: Option<&DeviceType>) -> (String, String) {
    let reading = of_type.and_then(|it| it.readings.get(&name));
    let value = rounded(&name, &value, reading.and_then(|it| it.decimals)).unwrap_or(value);
    let unit = reading.and_then(|it| it.unit.as_deref());
    (name, unit.map_or_else(|| value.clone(), |unit| format!("{value} {unit}")))
}

/// A number with the `decimals` of its type. Without them, it is rounded as in the text of an alarm.
/// `None`: the text stays as it is.
fn rounded(name: &str, text: &str, decimals: Option<u32>) -> Option<String> {
    let number = text.parse::<f64>().ok().filter(|_| !text.contains(char::is_alphabetic))?;
    if let Some(places) = decimals.map(|places| places as usize) {
        return Some(format!("{number:.places$}"));
    }
    let is_long = text.split_once('.').is_some_and(|(_, fraction)| fraction.len() > 2);
    (is_long && !is_coordinate(name)).then(|| definitions::rounded(number))
}

fn shown(value: &Value) -> Option<String> {
    match value {
        Value::Text(text) => Some(text.clone()),
        Value::Bool(_) | Value::Integer(_) | Value::Decimal(_) => Some(render_value(value)),
        Value::Null | Value::Array(_) | Value::Object(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_number_is_rounded_unless_it_is_a_position() {
        for (name, text, decimals, expected) in [
            ("power", "7.174405055381637", None, "7.17"),
            ("power", "7.174405055381637", Some(1), "7.2"),
            ("power", "-0.0123456", None, "-0.0123"),
            ("power", "0.51234", None, "0.512"),
            ("power", "7.1034", None, "7.1"),
            ("power", "21.5", None, "21.5"),
            ("power", "1.2345e-30", None, "1.2345e-30"),
            ("state", "true", Some(1), "true"),
            ("gps.lat", "47.376887", None, "47.376887"),
        ] {
            assert_eq!(rounded(name, text, decimals).as_deref().unwrap_or(text), expected);
        }
    }
}
