//! Samples of former tags, and of the changes that correct and expire them.

use std::sync::Arc;

use drover_core::change::DeviceChange;
use drover_core::document::{Object, Value};
use drover_core::history_cutoff::HistoryCutoff;
use drover_core::ids::{GenerationId, LogTime, Offset};
use drover_core::operations::{BackdateTags, ForgetTags};
use drover_core::tag_history::{LastState, Moment, TagHistory};

fn site(number: i64) -> Object {
    Object::from([("site".to_owned(), Value::Integer(number))])
}

fn moment(place: u64) -> Moment {
    Moment { offset: Offset::new(place), at: LogTime::new(place), ahead: Some(LogTime::new(9)) }
}

pub(crate) fn changes() -> [DeviceChange; 2] {
    [
        BackdateTags { patch: site(2), since: moment(3) }.into(),
        ForgetTags(GenerationId::new(2)).into(),
    ]
}

/// One with known values, and one after an erasure.
pub(crate) fn histories() -> [TagHistory; 2] {
    let mut history = TagHistory::new("pump".parse().expect("an id"), GenerationId::new(2));
    history.record(&Object::new(), &site(1), moment(2));
    history.record(&site(1), &site(2), moment(4));
    history.backdate(&site(2), moment(3));
    let mut erased = history.clone();
    erased.erase();
    let (at, tags, model_id) = (moment(5), Arc::new(site(2)), Some("dtmi:pump;1".into()));
    let last = LastState { at, tags, model_id, start: HistoryCutoff::default(), is_asset: false };
    history.deleted = Some(Box::new(last));
    [history, erased]
}
