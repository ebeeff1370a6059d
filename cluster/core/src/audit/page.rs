//! Reads of the audit log: a filter, and pages with the newest record first.

use minicbor::{Decode, Encode};

use super::log::weight;
use super::{AuditPosition, Category, Entry, Record};
use crate::ids::LogTime;

/// The records that a reader wants. An empty field lets all of them pass.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct Filter {
    #[n(0)]
    pub since: LogTime,
    #[n(1)]
    pub categories: Vec<Category>,
    #[n(2)]
    pub actor: String,
    /// The action begins with this.
    #[n(3)]
    pub action: String,
    #[n(4)]
    pub target: String,
}

impl Filter {
    pub fn has(&self, category: Category) -> bool {
        self.categories.is_empty() || self.categories.contains(&category)
    }

    /// Whether it looks at more than the time and the category, by which records are sorted.
    pub fn searches(&self) -> bool {
        [&self.actor, &self.action, &self.target].iter().any(|text| !text.is_empty())
    }

    pub fn finds(&self, record: &Record) -> bool {
        let is = |wanted: &str, found: &str| wanted.is_empty() || wanted == found;
        is(&self.actor, &record.actor.name)
            && is(&self.target, &record.target)
            && record.action.starts_with(&self.action)
    }
}

/// Records, the newest first. A page may be empty although more follow.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct Page {
    #[n(0)]
    pub entries: Vec<Entry>,
    /// The next page has the records before this place. `None` after the last page.
    #[n(1)]
    pub next: Option<AuditPosition>,
}

impl Page {
    /// A page ends with the record that reaches this size. The record of a large patch has up to 100 KB.
    pub const BYTES_MAX: u64 = 512 * 1024;

    /// Joins pages that begin at the same place. The result ends where the first of them ends, so that it skips no record.
    pub fn merge(pages: Vec<Self>, limit: usize) -> Self {
        let mut next = pages.iter().filter_map(|page| page.next).max();
        let all = pages.into_iter().flat_map(|page| page.entries);
        let mut entries: Vec<_> = all.filter(|entry| Some(entry.place) >= next).collect();
        entries.sort_by_key(|entry| std::cmp::Reverse(entry.place));
        let mut bytes = 0;
        let fitting = entries.iter().take(limit).take_while(|entry| {
            let has_room = bytes < Self::BYTES_MAX;
            bytes += weight(&entry.record);
            has_room
        });
        let limit = fitting.count();
        if entries.len() > limit {
            entries.truncate(limit);
            next = entries.last().map(|last| last.place);
        }
        Self { entries, next }
    }
}
