//! The last values of the names that had no room in the rollups of a day, so that they stay among the latest values.

use std::collections::BTreeMap;

use minicbor::bytes::ByteVec;
use minicbor::{Decode, Encode};

use super::rollup::{NAME_BYTES, READ_NAMES_MAX, front_coded};
use crate::document::Value;
use crate::ids::LogTime;

/// The encoded time and value of each name.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct LastValues(#[cbor(n(0), with = "front_coded")] BTreeMap<String, ByteVec>);

impl LastValues {
    pub fn get(&self, name: &str) -> Option<(LogTime, Value)> {
        minicbor::decode(self.0.get(name)?).ok()
    }

    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.0.keys().map(String::as_str)
    }

    /// An estimate of its memory.
    pub fn bytes(&self) -> usize {
        self.0.iter().map(|(name, last)| NAME_BYTES + name.len() + last.len()).sum()
    }

    /// Adds a reading that has arrived later. Returns the memory of its name, if that is new.
    pub fn add(&mut self, name: &str, at: LogTime, value: &Value) -> usize {
        let known = self.get(name).map(|(known, _)| known);
        if known.map_or(self.0.len() >= READ_NAMES_MAX, |known| known > at) {
            return 0;
        }
        let last = minicbor::to_vec((at, value)).expect("a vector takes all");
        self.0.insert(name.to_owned(), last.into());
        if known.is_some() { 0 } else { NAME_BYTES + name.len() }
    }

    pub fn merge(&mut self, later: &Self) {
        for name in later.names() {
            if let Some((at, value)) = later.get(name) {
                self.add(name, at, &value);
            }
        }
    }

    pub fn remove(&mut self, name: &str) {
        self.0.remove(name);
    }
}
