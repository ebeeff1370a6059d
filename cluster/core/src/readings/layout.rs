//! Where a body has its samples and their times, if the device's type says so.
//!
//! The node that receives a message writes the layout into it as a system property. So replicas agree, and a changed type
//! does not rewrite history.

use serde_json::json;
use time::UtcOffset;

use super::clock::{Unit, Zone};
use super::tag_list::{Encoded, TagList};
use super::written;
use crate::ids::LogTime;
use crate::query::{Path, Segment};

/// The default finds samples and times by their usual names.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Layout {
    /// The array of samples.
    pub array: Option<Vec<Segment>>,
    pub time: TimeField,
    /// `None`: the magnitude of a number decides.
    pub unit: Option<Unit>,
    /// For times without a zone. Without offsets, such times are ordinary texts.
    pub zone: Zone,
    pub tag_list: Option<Box<TagList>>,
}

/// Where a sample has its time.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum TimeField {
    #[default]
    Usual,
    /// The device's clock does not count.
    Received,
    At(Vec<Segment>),
}

impl Layout {
    /// The name of the system property. No protocol lets a device set it.
    pub const PROPERTY: &'static str = "drover-samples";

    /// The value of the property: a JSON array. Offsets and their starts are in minutes.
    pub fn encode(&self) -> String {
        let time = match &self.time {
            TimeField::Usual => json!(true),
            TimeField::Received => json!(false),
            TimeField::At(path) => json!(written(path)),
        };
        let offsets = self.zone.offsets.iter();
        let offsets: Vec<_> =
            offsets.map(|(from, offset)| (from.get() / 60_000, offset.whole_minutes())).collect();
        let tag_list = self.tag_list.as_deref().map(TagList::encode);
        let array = self.array.as_deref().map(written);
        json!([array, time, self.unit.map(Unit::name), offsets, tag_list]).to_string()
    }

    /// `None`: the text does not come from [`Self::encode`].
    pub fn decode(text: &str) -> Option<Self> {
        type Stored =
            (Option<String>, serde_json::Value, Option<String>, Vec<(u32, i16)>, Option<Encoded>);
        let (array, time, unit, offsets, tag_list) = crate::json::from_str::<Stored>(text).ok()?;
        let path = |name: &str| Path::parse(name).ok().map(|path| path.segments);
        let time = match time.as_bool() {
            Some(true) => TimeField::Usual,
            Some(false) => TimeField::Received,
            None => TimeField::At(path(time.as_str()?)?),
        };
        let offset = |(from, minutes): (u32, i16)| {
            let offset = UtcOffset::from_whole_seconds(i32::from(minutes) * 60).ok()?;
            Some((LogTime::new(u64::from(from) * 60_000), offset))
        };
        Some(Self {
            array: array.as_deref().and_then(path),
            time,
            unit: unit.as_deref().and_then(Unit::from_name),
            zone: Zone { offsets: offsets.into_iter().map(offset).collect::<Option<_>>()? },
            tag_list: tag_list.and_then(TagList::decode).map(Box::new),
        })
    }
}
