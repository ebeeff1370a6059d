//! What a fleet query has to read of each device.
//!
//! A device's identity is cheap to read. Its twin takes longer to decode, and its last activity needs a look into the stream. A
//! [`Plan`] says which of these a query needs, and rules devices out before they are read.

use std::cell::RefCell;
use std::sync::Arc;

use minicbor::Decoder;

use super::expression::{Call, Comparison};
use super::fleet::{Attribute, NEVER, Row};
use super::{Column, Expression, Query, Segment, Select};
use crate::device::Device;
use crate::document::{Object, Value};
use crate::encoding::{self, Decoded};
use crate::ids::{Etag, LogTime};
use crate::twin::Twin;

type Condition = Expression<Attribute>;

/// How much of a twin a query reads.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TwinUse<'q> {
    Nothing,
    /// Only the tags with these keys.
    Tags(Vec<&'q str>),
    Whole,
}

/// What a query needs of the last activity before it takes a device. A column with the time is filled afterwards.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ActivityUse {
    Nothing,
    /// Only whether the device was ever active. Any time gives the same result.
    Ever,
    Time,
}

#[derive(Debug)]
pub struct Plan<'q> {
    pub twin: TwinUse<'q>,
    pub activity: ActivityUse,
    /// The parts of the condition that name neither the twin nor the last activity.
    of_identity: Vec<&'q Condition>,
    /// The parts that name the last activity, but not the twin.
    of_activity: Vec<&'q Condition>,
    empty: Twin,
}

impl<'q> Plan<'q> {
    pub fn of(query: &'q Query) -> Self {
        let mut parts = Vec::new();
        add_parts(&query.condition, &mut parts);
        let is_of_activity = |part: &&Condition| part.names(&Attribute::is_activity);
        let needs_time = |part: &&Condition| {
            part.names(&Attribute::is_activity_time) && !asks_if_ever_active(part)
        };
        let is_shown = columns(query).any(|name| name.is_activity() && !name.is_activity_time());
        let activity = if parts.iter().any(needs_time) {
            ActivityUse::Time
        } else if is_shown || parts.iter().any(is_of_activity) {
            ActivityUse::Ever
        } else {
            ActivityUse::Nothing
        };
        parts.retain(|part| !part.names(&Attribute::needs_twin));
        let (of_activity, of_identity) = parts.into_iter().partition(is_of_activity);
        let nothing = Object::new();
        let empty = Twin::new(Etag::new(0), &nothing, &nothing, LogTime::default());
        let empty = empty.expect("an empty twin is valid");
        Self { twin: twin_use(query), activity, of_identity, of_activity, empty }
    }

    /// Whether the condition cannot hold for this device, whatever its twin and its last activity are.
    pub fn excludes_identity(&self, device: &Device) -> bool {
        self.fails(&self.of_identity, device)
    }

    /// Whether the condition cannot hold with this device's last activity, whatever its twin is.
    pub fn excludes_activity(&self, device: &Device) -> bool {
        self.fails(&self.of_activity, device)
    }

    /// A part that is over its budget excludes nothing, so that the whole condition reports it.
    fn fails(&self, parts: &[&Condition], device: &Device) -> bool {
        parts.iter().any(|part| part.holds(&Row { device, twin: &self.empty }) == Ok(false))
    }

    /// Stands for the twin if the query needs none.
    pub fn empty_twin(&self) -> &Twin {
        &self.empty
    }

    /// Decodes a stored twin as far as the query reads it. The other parts are empty.
    pub fn decode_twin(&self, encoded: &[u8]) -> Result<Twin, minicbor::decode::Error> {
        let TwinUse::Tags(keys) = &self.twin else { return minicbor::decode(encoded) };
        Ok(Twin { tags: Arc::new(decode_tags(encoded, keys)?), ..self.empty.clone() })
    }
}

/// The operands of `AND`, at any depth.
fn add_parts<'q>(condition: &'q Condition, parts: &mut Vec<&'q Condition>) {
    if let Expression::All(inner) = condition {
        for part in inner {
            add_parts(part, parts);
        }
    } else {
        parts.push(condition);
    }
}

/// Recognizes `IS_DEFINED(lastActivityTime)`, and `=` or `!=` with the time that stands for never.
fn asks_if_ever_active(part: &Condition) -> bool {
    if let Expression::Call(Call { function, arguments }) = part {
        return function.tests_presence() && matches!(arguments[..], [Expression::Name(_)]);
    }
    let Expression::Compare(sides) = part else { return false };
    matches!(
        &**sides,
        (
            Expression::Name(_),
            Comparison::Equal | Comparison::NotEqual,
            Expression::Literal(Value::Text(time)),
        ) if time == NEVER
    )
}

fn twin_use(query: &Query) -> TwinUse<'_> {
    if query.select == Select::Documents {
        return TwinUse::Whole;
    }
    let names = RefCell::new(columns(query).collect::<Vec<_>>());
    query.condition.any(&|part| {
        if let Expression::Name(name) = part {
            names.borrow_mut().push(name);
        }
        false
    });
    let needed = names.into_inner().into_iter().filter(|name| name.needs_twin());
    let keys = needed.map(|name| name.tag()?.first().and_then(Segment::member));
    match keys.collect::<Option<Vec<_>>>() {
        None => TwinUse::Whole,
        Some(keys) if keys.is_empty() => TwinUse::Nothing,
        Some(mut keys) => {
            keys.sort_unstable();
            keys.dedup();
            TwinUse::Tags(keys)
        }
    }
}

/// The names in the columns and after `GROUP BY`.
fn columns(query: &Query) -> impl Iterator<Item = &Attribute> {
    let items = if let Select::Items(items) = &query.select { &items[..] } else { &[] };
    let named = items.iter().filter_map(|item| match &item.column {
        Column::Attribute(attribute) | Column::Aggregate(_, attribute) => Some(attribute),
        Column::Count => None,
    });
    named.chain(&query.group_by)
}

/// `keys` is sorted. The tags are the third field of an encoded [`Twin`].
fn decode_tags(encoded: &[u8], keys: &[&str]) -> Decoded<Object> {
    let (mut decoder, mut tags) = (Decoder::new(encoded), Object::new());
    decoder.array()?;
    decoder.skip()?;
    decoder.skip()?;
    for _ in 0..encoding::length(decoder.map()?)? {
        let key = decoder.str()?;
        if keys.binary_search(&key).is_ok() {
            tags.insert(key.to_owned(), decoder.decode()?);
        } else {
            decoder.skip()?;
        }
    }
    Ok(tags)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::GenerationId;
    use crate::testing::{object, spec};

    const OFFLINE: &str = "connectionState = 'Disconnected' AND IS_DEFINED(lastActivityTime) \
                           AND lastActivityTime != '0001-01-01T00:00:00Z'";

    fn query(columns: &str, condition: &str) -> Query {
        Query::parse(&format!("SELECT {columns} FROM devices WHERE {condition}")).expect(condition)
    }

    #[test]
    fn a_plan_reads_only_what_its_query_names() {
        use {ActivityUse as Activity, TwinUse::*};
        let scoped = format!("(tags.site = 'a') AND ({OFFLINE})");
        let either = "lastActivityTime != '0001-01-01T00:00:00Z' OR lastActivityTime > '2026'";
        for (columns, condition, twin, activity) in [
            ("COUNT()", "status = 'enabled'", Nothing, Activity::Nothing),
            ("SUM(tags.b.c)", "tags.a = 1 OR tags.b = 2", Tags(vec!["a", "b"]), Activity::Nothing),
            ("deviceId", &scoped, Tags(vec!["site"]), Activity::Ever),
            ("deviceId", either, Nothing, Activity::Time),
            ("deviceId", "lastActivityTime != '2026-01-01T00:00:00Z'", Nothing, Activity::Time),
            ("deviceId", "IS_STRING(lastActivityTime)", Nothing, Activity::Time),
            ("deviceId", "IS_DEFINED(-lastActivityTime)", Nothing, Activity::Time),
            ("wasActive", "true", Nothing, Activity::Ever),
            ("COUNT()", "IS_DEFINED(wasConnected) AND wasConnected", Nothing, Activity::Nothing),
            ("lastActivityTime", "true", Nothing, Activity::Nothing),
            ("deviceId", "NOT wasActive OR tags.a = 1", Tags(vec!["a"]), Activity::Ever),
            ("tags", "true", Whole, Activity::Nothing),
            ("*", "true", Whole, Activity::Nothing),
            ("etag", "true", Whole, Activity::Nothing),
            ("deviceId", "IS_DEFINED(firmware.version)", Whole, Activity::Nothing),
        ] {
            let query = query(columns, condition);
            let plan = Plan::of(&query);
            assert_eq!((plan.twin, plan.activity), (twin, activity), "{columns}: {condition}");
        }
    }

    #[test]
    fn a_plan_gives_the_same_rows_as_the_whole_twin() {
        let (id, at) = ("pump".parse().expect("a legal id"), LogTime::new(1));
        let device = Device::new(id, GenerationId::new(1), &spec(), 0, at);
        let tags = object("{a:null,b:[1,{c:2.5}],site:north,where:{floor:3}}");
        let twin = Twin::new(Etag::new(7), &tags, &object("{rate:5}"), at).expect("legal");
        let encoded = minicbor::to_vec(&twin).expect("a vector takes all");
        let names = "deviceId moduleId modelId etag deviceEtag version status connectionState \
                     lastActivityTime cloudToDeviceMessageCount configurations firmware tags \
                     tags.site tags.where.floor tags.b[1].c properties properties.desired.rate";
        let conditions =
            ["true", OFFLINE, "status = 'disabled' OR tags.site = 'north'", "NOT tags.none = 1"];
        for (name, condition) in names.split(' ').flat_map(|name| conditions.map(|it| (name, it))) {
            let query = query(name, condition);
            let plan = Plan::of(&query);
            let read = match plan.twin {
                TwinUse::Nothing => plan.empty_twin().clone(),
                TwinUse::Tags(_) | TwinUse::Whole => plan.decode_twin(&encoded).expect("a twin"),
            };
            let result = |twin| {
                let row = Row { device: &device, twin };
                (query.takes(&row) == Ok(true)).then(|| query.project(&row))
            };
            let is_excluded = plan.excludes_identity(&device) || plan.excludes_activity(&device);
            assert_eq!(is_excluded, condition == OFFLINE);
            assert_eq!(
                result(&read).filter(|_| !is_excluded),
                result(&twin),
                "{name}: {condition}"
            );
        }
    }

    #[test]
    fn a_device_is_excluded_by_its_identity_before_its_activity_is_read() {
        let id = "pump".parse().expect("a legal id");
        let device = Device::new(id, GenerationId::new(1), &spec(), 0, LogTime::new(1));
        for (condition, expected) in [
            ("status = 'disabled' AND NOT wasActive", (true, false)),
            ("status = 'enabled' AND wasActive", (false, true)),
        ] {
            let query = query("deviceId", condition);
            let plan = Plan::of(&query);
            assert_eq!(
                (plan.excludes_identity(&device), plan.excludes_activity(&device)),
                expected
            );
        }
    }
}
