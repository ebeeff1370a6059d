//! Limits the records that a user causes in a day. The log cannot make room by removing them while they are young.

use std::collections::BTreeMap;

use super::log::weight;
use super::{ActorKind, Category, Record};
use crate::ids::LogTime;
use crate::readings::rollup::DAY_MS;

/// For one user, category and node: about 400,000 changes of devices.
const BYTES_MAX: u64 = 64 * 1024 * 1024;
/// What the change of a definition costs. Its detail is not known before the leader has compared it.
const DEFINITION_BYTES: u64 = 4 * 1024;

/// The bytes that users have spent at one node in the present day.
#[derive(Debug, Default)]
pub struct Allowance {
    began: LogTime,
    spent: BTreeMap<(String, Category), u64>,
}

impl Allowance {
    /// Counts a record, and says whether its change may be made. Administration and signing out are always possible.
    pub fn admits(&mut self, record: &Record, now: LogTime) -> bool {
        let bytes = match record.category {
            _ if record.actor.kind != ActorKind::User => return true,
            Category::Administration | Category::SignIn => return true,
            Category::Definition => DEFINITION_BYTES,
            Category::Registry
            | Category::Operation
            | Category::Alarm
            | Category::Secret
            | Category::Refusal => weight(record),
        };
        if self.spent.is_empty() || now.since_ms(self.began) >= DAY_MS {
            *self = Self { began: now, spent: BTreeMap::new() };
        }
        let spent = self.spent.entry((record.actor.name.clone(), record.category)).or_default();
        *spent += bytes;
        *spent <= BYTES_MAX
    }
}
