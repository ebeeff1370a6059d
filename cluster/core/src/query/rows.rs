//! The rows of a query: those of one shard, and what several shards add up to (Azure IoT Hub: query language).

use std::collections::BTreeMap;

use minicbor::{Decode, Encode};

use super::Datum;
use super::partial::Partial;
use super::statement::{Aggregate, Column, Item, Query, Select, Selectable};
use crate::decimal::Decimal;
use crate::device::DeviceRef;
use crate::document::{Object, Value, json_size_of};
use crate::ids::{DeviceId, GenerationId};

/// One shard's page of a query's result.
#[derive(Debug, Clone, Default, PartialEq, Encode, Decode)]
pub struct Page {
    /// In the order of ids. Empty if the query aggregates.
    #[n(0)]
    pub rows: Vec<Found>,
    /// If the query aggregates: the groups of the devices of this page.
    #[n(1)]
    pub groups: Vec<Group>,
    /// The last device that was looked at, if others follow.
    #[n(2)]
    pub next: Option<DeviceId>,
    /// How many devices and modules were looked at.
    #[n(3)]
    pub scanned: u64,
    /// Whether the index of tags has selected them.
    #[n(4)]
    pub is_indexed: bool,
}

/// A device, or a module, that a query has found.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Found {
    #[n(0)]
    pub device: DeviceId,
    /// A JSON object.
    #[n(1)]
    pub row: String,
    #[n(2)]
    pub generation: GenerationId,
}

impl From<Found> for DeviceRef {
    fn from(found: Found) -> Self {
        Self::new(found.device, found.generation)
    }
}

/// Devices with the same values of the `GROUP BY` attributes.
#[derive(Debug, Clone, PartialEq, Encode, Decode)]
pub struct Group {
    /// `None`: the attribute is not there.
    #[n(0)]
    pub key: Vec<Option<Value>>,
    /// One for each column of the query.
    #[n(1)]
    pub partials: Vec<Partial>,
}

/// Groups while they are collected.
#[derive(Debug, Default)]
pub struct Groups {
    by_key: BTreeMap<Vec<Option<Value>>, Vec<Partial>>,
    bytes: usize,
}

impl Groups {
    pub fn add(&mut self, query: &Query, row: &impl Selectable) {
        let key = query.group_by.iter().map(|attribute| row.column(attribute).map(plain)).collect();
        let items = columns(query);
        let partials = self.partials(key, items.len());
        for (item, partial) in items.iter().zip(partials) {
            match &item.column {
                Column::Count => partial.count += 1,
                Column::Aggregate(_, attribute) => {
                    if let Datum::Number(number) = row.get(attribute) {
                        partial.add(number);
                    }
                }
                Column::Attribute(_) => {}
            }
        }
    }

    pub fn merge(&mut self, groups: Vec<Group>) {
        for Group { key, partials } in groups {
            let known = self.partials(key, partials.len());
            known.iter_mut().zip(&partials).for_each(|(known, other)| known.merge(other));
        }
    }

    /// The partials of a key. A new one begins with zeros.
    fn partials(&mut self, key: Vec<Option<Value>>, columns: usize) -> &mut Vec<Partial> {
        let bytes = &mut self.bytes;
        self.by_key.entry(key).or_insert_with_key(|key| {
            let size = |value: &Value| json_size_of(value).max(crate::json::value_footprint(value));
            let values = key.iter().flatten().map(size).sum::<usize>();
            *bytes += values + (key.len() + columns) * size_of::<Partial>();
            vec![Partial::default(); columns]
        })
    }

    pub fn len(&self) -> usize {
        self.by_key.len()
    }

    pub fn is_empty(&self) -> bool {
        self.by_key.is_empty()
    }

    /// The approximate size of the groups in memory.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    pub fn into_groups(self) -> Vec<Group> {
        self.by_key.into_iter().map(|(key, partials)| Group { key, partials }).collect()
    }

    /// The rows of the result. Without `GROUP BY` there is always one.
    pub fn into_rows(mut self, query: &Query) -> impl Iterator<Item = Object> {
        let items = columns(query);
        if query.group_by.is_empty() {
            self.partials(Vec::new(), items.len());
        }
        let row = move |(key, partials): (Vec<Option<Value>>, Vec<Partial>)| -> Object {
            let value = |item: &Item, partial: &Partial| match &item.column {
                Column::Attribute(attribute) => {
                    let place = query.group_by.iter().position(|one| one == attribute)?;
                    key.get(place)?.clone()
                }
                Column::Count => Some(Value::Integer(partial.count.try_into().ok()?)),
                Column::Aggregate(aggregate, _) => partial.value(*aggregate),
            };
            let named = items.iter().zip(&partials);
            named.filter_map(|(item, part)| Some((item.name.clone(), value(item, part)?))).collect()
        };
        self.by_key.into_iter().map(row)
    }
}

fn columns(query: &Query) -> &[Item] {
    if let Select::Items(items) = &query.select { items } else { &[] }
}

/// Gives equal numbers the same form, so that they get into the same group.
fn plain(value: Value) -> Value {
    let Value::Decimal(decimal) = &value else { return value };
    decimal.as_str().parse().ok().and_then(number).unwrap_or(value)
}

fn number(number: f64) -> Option<Value> {
    let text = Decimal::of(number)?;
    let integer = text.as_str().parse().ok().map(Value::Integer);
    Some(integer.unwrap_or(Value::Decimal(text)))
}

impl Partial {
    /// `None` if there are no numbers.
    fn value(&self, aggregate: Aggregate) -> Option<Value> {
        #[expect(clippy::cast_precision_loss, reason = "there are not 2^52 devices")]
        let count = (self.count > 0).then_some(self.count as f64)?;
        number(match aggregate {
            Aggregate::Average => self.sum / count,
            Aggregate::Sum => self.sum,
            Aggregate::Least => self.least?,
            Aggregate::Greatest => self.greatest?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::device::Device;
    use crate::ids::{Etag, GenerationId, LogTime};
    use crate::query::fleet::Row;
    use crate::testing::{object, spec};
    use crate::twin::Twin;

    /// The rows of a query over devices with these tags. Each third of them is on a shard of its own.
    fn rows(text: &str, tags: &[&str]) -> Vec<Object> {
        let query = Query::parse(text).unwrap_or_else(|wrong| panic!("{text}: {wrong}"));
        let at = LogTime::new(1);
        let mut shards = <[Groups; 3]>::default();
        for (n, tags) in tags.iter().enumerate() {
            let id = format!("d{n}").parse().expect("a legal id");
            let device = Device::new(id, GenerationId::new(1), &spec(), 0, at);
            let twin = Twin::new(Etag::new(1), &object(tags), &Object::new(), at).expect("legal");
            let row = Row { device: &device, twin: &twin };
            if query.takes(&row) == Ok(true) {
                shards[n % 3].add(&query, &row);
            }
        }
        let mut all = Groups::default();
        for groups in shards {
            all.merge(groups.into_groups());
        }
        all.into_rows(&query).collect()
    }

    const TAGS: &[&str] =
        &["{s:a,n:1}", "{s:b,n:2.50}", "{s:a,n:4}", "{s:a,n:x}", "{n:2.5}", "{s:b}", "{n:0.5}"];

    #[test]
    fn groups_of_all_shards_add_up() {
        let text = "SELECT tags.s, COUNT(), SUM(tags.n), AVG(tags.n), MIN(tags.n) l, MAX(tags.n) g \
                    FROM devices GROUP BY tags.s";
        let expected = [
            "{count:2,sum:3,avg:1.5,l:0.5,g:2.5}",
            "{s:a,count:3,sum:5,avg:2.5,l:1,g:4}",
            "{s:b,count:2,sum:2.5,avg:2.5,l:2.5,g:2.5}",
        ];
        assert_eq!(rows(text, TAGS), expected.map(object));
    }

    #[test]
    fn numbers_are_grouped_by_their_value() {
        let text = "SELECT tags.n, COUNT() AS c FROM devices WHERE tags.n = 2.5 GROUP BY tags.n";
        assert_eq!(rows(text, TAGS), [object("{n:2.5,c:2}")]);
    }

    #[test]
    fn a_count_of_nothing_is_zero_and_a_sum_of_nothing_is_not_there() {
        let text = "SELECT COUNT(), SUM(tags.n) FROM devices WHERE false";
        assert_eq!(rows(text, TAGS), [object("{count:0}")]);
        assert!(rows("SELECT COUNT() FROM devices WHERE false GROUP BY tags.s", TAGS).is_empty());
    }

    #[test]
    fn each_group_counts_once_with_the_memory_of_its_key_and_its_columns() {
        let group =
            |value| Group { key: vec![Some(value), None], partials: vec![Partial::default(); 3] };
        let (mut groups, slots) = (Groups::default(), 5 * size_of::<Partial>());
        assert!(groups.is_empty());
        groups.merge(vec![group(Value::Integer(123)), group(Value::Integer(123))]);
        assert_eq!((groups.len(), groups.bytes()), (1, 3 + slots));
        let nested = Value::Object(object("{a:1}"));
        let footprint = crate::json::value_footprint(&nested);
        groups.merge(vec![group(nested)]);
        assert_eq!((groups.len(), groups.bytes()), (2, 3 + footprint + 2 * slots));
        assert!(!groups.is_empty());
    }
}
