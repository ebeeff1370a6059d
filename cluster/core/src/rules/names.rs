//! Finds the names of a rule that its devices have not sent, and suggests others. A misspelt name would never raise an alarm.

use std::collections::BTreeSet;

use crate::definitions::Rule;
use crate::query::rule_condition::Condition;
use crate::query::signal::Signal;

/// Names that are reported, and suggestions for each.
const UNKNOWN_MAX: usize = 10;
const NEAREST_MAX: usize = 3;
/// Names that each unknown one is compared with.
const SENT_MAX: usize = 2_000;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnknownName {
    pub name: String,
    /// The most similar first.
    pub nearest: Vec<String>,
}

/// A search for the names of a rule among those that devices have sent.
#[derive(Debug)]
pub struct NameSearch {
    wanted: BTreeSet<String>,
    sent: BTreeSet<String>,
}

impl NameSearch {
    pub fn new(rule: &Rule) -> Self {
        let conditions = rule.conditions().filter(|_| rule.reads_samples());
        let wanted = conditions.flat_map(Condition::signals).filter_map(Signal::reading).collect();
        Self { wanted, sent: BTreeSet::new() }
    }

    pub fn is_done(&self) -> bool {
        self.wanted.is_empty()
    }

    /// Takes the name of a reading. A rule may also name the object or array that has it.
    pub fn add(&mut self, name: String) {
        for end in name.match_indices(['.', '[']).map(|(end, _)| end).chain([name.len()]) {
            self.wanted.remove(&name[..end]);
        }
        if self.sent.len() < SENT_MAX {
            self.sent.insert(name);
        }
    }

    pub fn finish(self) -> Vec<UnknownName> {
        let unknown = |name: String| {
            let lower = name.to_lowercase();
            let likeness = |sent: &String| {
                let sent = sent.to_lowercase();
                let is_part = sent.contains(&lower) || lower.contains(&sent) && sent.len() > 2;
                strsim::normalized_damerau_levenshtein(&lower, &sent)
                    + if is_part { 0.5 } else { 0.0 }
            };
            let mut ranked: Vec<_> = self.sent.iter().map(|sent| (likeness(sent), sent)).collect();
            ranked.sort_by(|(one, _), (other, _)| other.total_cmp(one));
            let nearest = ranked.into_iter().take(NEAREST_MAX).map(|(_, sent)| sent.clone());
            UnknownName { name, nearest: nearest.collect() }
        };
        self.wanted.iter().take(UNKNOWN_MAX).cloned().map(unknown).collect()
    }
}
