//! Finds the readings that a range or a correction has left out: in messages, and in the rollups that outlive them.

use std::ops::Range;

use drover_core::ids::LogTime;
use drover_core::message::StoredMessage;
use drover_core::readings::corrections::Filter;
use drover_core::readings::omissions::{Cause, Observer, Omissions};
use drover_core::readings::ranges;
use drover_core::readings::rollup::{DAY_MS, TOO_MANY_NAMES};
use drover_core::readings::samples::Sample;

use super::readings::Subject;
use super::rollups;
use crate::storage::Error;
use crate::storage::scan::parsing_turn;
use crate::wire::message::Content;

/// It parses only a message that may have an omission.
pub(super) fn in_message(stored: &StoredMessage, filter: &Filter<'_>, observe: Observer<'_>) {
    let content = stored.source.has_samples().then(|| Content::decode(stored.message.clone()));
    let Some(Ok(content)) = content else { return };
    if filter.is_empty() && content.system_property(ranges::PROPERTY).is_none() {
        return;
    }
    let _turn = parsing_turn(stored);
    let mut observe = |sample: &Sample, name: &str, cause: &Cause| {
        if !sample.is_duplicate {
            observe(sample, name, cause);
        }
    };
    let mut all = content.samples_in_range(stored.at, stored.source, &mut observe);
    filter.hide(stored, &mut all, &mut observe);
}

impl Subject<'_> {
    /// Shows each reading that [`Self::for_samples`] leaves out of these messages.
    pub(crate) fn for_omitted(
        &self,
        messages: &[StoredMessage],
        mut look: impl FnMut(&StoredMessage, &Sample, &str, &Cause),
    ) {
        let filter = self.corrections.filter();
        let later = messages.iter().filter(|stored| stored.offset >= self.start.offset);
        for stored in later.filter(|stored| self.has(stored.generation)) {
            in_message(stored, &filter, &mut |sample, name, cause| {
                if !self.start.hides(stored, sample) {
                    look(stored, sample, name, cause);
                }
            });
        }
    }

    /// Those of a name that the rollups know. They include the days that had no room for it, if their messages are gone.
    pub(crate) fn omissions(&self, name: &str, times: &Range<LogTime>) -> Result<Omissions, Error> {
        let times = times.start.max(self.start.rollups_from())..times.end;
        let add = |(all, lacking): &mut (Omissions, Vec<LogTime>), stored: rollups::Stored| {
            if self.has(stored.generation) {
                let rollups::Stored { midnight, mut day, .. } = stored;
                day.retain(|it| it == name);
                lacking.extend((day.has_others && day.names().count() == 0).then_some(midnight));
                all.merge(day.omitted.unwrap_or_default());
            }
        };
        let (mut all, lacking) =
            match rollups::fold(self.storage, self.shard, self.device, &times, add) {
                // A chart with short buckets needs no rollups otherwise.
                Err(Error::Missing(file)) if self.storage.files().is_lost(&file.name) => {
                    return Ok(Omissions::default());
                }
                found => found?.0,
            };
        if !lacking.is_empty() {
            let cause = Cause { reason: TOO_MANY_NAMES.to_owned(), is_correction: false };
            let losses = self.losses()?;
            for midnight in lacking {
                let day = midnight.max(times.start)..midnight.plus_ms(DAY_MS);
                if let Some(end) = losses.in_messages(&day) {
                    all.add(name, day.start..end.min(day.end), &cause);
                }
            }
        }
        all.retain(|_, it, _| times.start < it.end && it.start < times.end);
        Ok(all)
    }
}
