//! One asset as the engine has it in memory, and when it has work to do.

use std::ops::Range;
use std::sync::Arc;

use super::binding::{Binding, Filled};
use super::progress::{AssetProgress, QUIET_MS, tick};
use crate::definitions::{AssetType, Definition};
use crate::document::Value;
use crate::ids::LogTime;

/// An asset with gaps notes its late samples at least this often.
const CHECK_MS: u64 = 30_000;

#[derive(Debug)]
pub(super) struct Running {
    pub(super) definition: Arc<Definition>,
    /// `None`: it has no formulas.
    pub(super) model: Option<AssetType>,
    pub(super) progress: Option<AssetProgress>,
    /// A device has its name.
    pub(super) is_taken: bool,
    /// Its outlook when its shard was last read to the end.
    pub(super) published: Option<Outlook>,
    pub(super) binding: Option<Arc<Binding>>,
    /// Its own tags that its formulas read. `None`: they must be looked up.
    pub(super) tags: Option<Vec<Option<Value>>>,
    pub(super) has_selector: bool,
    pub(super) filled: Option<Filled>,
    pub(super) excused_until: LogTime,
}

/// The next time of an asset, and the periods that it will still fill.
pub(super) type Outlook = (LogTime, Vec<Range<LogTime>>);

impl Running {
    pub(super) fn new(definition: Arc<Definition>, model: Option<AssetType>) -> Self {
        Self {
            definition,
            model,
            progress: None,
            is_taken: false,
            published: None,
            binding: None,
            tags: None,
            has_selector: false,
            filled: None,
            excused_until: LogTime::default(),
        }
    }

    /// The part of `since` that is left.
    pub(super) fn past(&self) -> Option<Range<LogTime>> {
        let since_ms = self.definition.asset().map(|it| it.since_ms).filter(|it| *it > 0)?;
        let (every_ms, progress) = (self.model.as_ref()?.every_ms, self.progress.as_ref()?);
        let start = tick(self.definition.created.minus_ms(since_ms), every_ms);
        (start < progress.times.start && progress.problem.is_none())
            .then_some(start..progress.times.start)
    }

    pub(super) fn outlook(&self) -> Option<Outlook> {
        let (every_ms, progress) = (self.model.as_ref()?.every_ms, self.progress.as_ref()?);
        let backlog = progress.backlog.as_ref().map(|it| it.times.clone());
        let pending = [backlog, progress.refill.clone(), self.past()];
        Some((tick(progress.times.end, every_ms), pending.into_iter().flatten().collect()))
    }

    pub(super) fn is_overdue(&self, now: LogTime) -> bool {
        let both = self.model.as_ref().zip(self.progress.as_ref());
        both.is_some_and(|(model, progress)| progress.overdue_after(model.every_ms, now) < now)
    }

    /// Whether it is silent because of the hub.
    pub(super) fn is_excused(&self, now: LogTime) -> bool {
        self.is_overdue(now) || self.excused_until > now
    }

    /// Whether it has a step to take when its members are known until this time.
    pub(super) fn is_due(&self, known: LogTime, now: LogTime) -> bool {
        let Some((binding, progress)) = self.binding.as_ref().zip(self.progress.as_ref()) else {
            return false;
        };
        let check_ms = if progress.backlog.is_some() { QUIET_MS } else { CHECK_MS };
        self.filled.is_some()
            || progress.digest != binding.digest
            || progress.is_ahead(now)
            || tick(progress.times.end, binding.model.every_ms) <= known
            || !progress.gaps.is_empty() && progress.checked.plus_ms(check_ms) <= known
    }
}
