//! Finds the moment at which a device came to a scope from another value of a tag.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::leaves::filled;
use super::{FormerValue, Held, Moment, TagHistory};
use crate::definitions::{Scope, TagsAbove};
use crate::document::Object;
use crate::history_cutoff::HistoryCutoff;

/// A history with the present tags of its identity, or with its last ones.
pub type Tagged = (TagHistory, Arc<Object>);

/// Where the past of a covered device begins for a scope. `gateways`: for a child, all identities that have had the id of its
/// gateway, the oldest first.
///
/// A time in which a tag was only missing belongs to the scope, unless the device had another value just before.
pub fn arrival(scope: &Scope, own: &Tagged, gateways: &[Tagged]) -> HistoryCutoff {
    let (names, mut ends) = (scope.tags(), BTreeSet::new());
    for (history, _) in gateways.iter().chain([own]) {
        let named = history
            .former
            .iter()
            .filter(|(path, _)| path.first().is_some_and(|it| names.contains(it)));
        ends.extend(named.flat_map(|(_, list)| list).map(FormerValue::end));
    }
    ends.extend(gateways.iter().filter_map(|(it, _)| Some(it.deleted.as_ref()?.at)));
    let tags_before = |end: Option<Moment>| {
        let lasts = |(it, _): &&Tagged| {
            it.deleted.as_ref().is_none_or(|last| end.is_some_and(|end| last.at >= end))
        };
        let inherited = gateways.iter().find(lasts).map(|it| before(it, end));
        filled(before(own, end), &inherited.unwrap_or_default())
    };
    let covers = |tags: &Object| {
        scope.covers_with(&own.0.device, &Arc::new(tags.clone()), &TagsAbove::new())
    };
    let (mut later, mut gap_end) = (tags_before(None), None);
    for end in ends.into_iter().rev() {
        let tags = tags_before(Some(end));
        later = filled(tags.clone(), &later);
        if covers(&tags) {
            gap_end = None;
        } else if covers(&later) {
            gap_end.get_or_insert(end);
        } else {
            return gap_end.unwrap_or(end).start();
        }
    }
    HistoryCutoff::default()
}

/// The tags just before a moment, or now. A missing tag whose end was corrected reads as null, so that no later value covers it.
fn before((history, present): &Tagged, end: Option<Moment>) -> Object {
    static FORGOTTEN: Held = Held::Forgotten;
    history.rewind(present, |list| {
        let former = list.iter().find(|it| end.is_some_and(|end| it.end() >= end))?;
        Some(if former.held == Held::Absent && !former.is_gap() {
            &FORGOTTEN
        } else {
            &former.held
        })
    })
}
