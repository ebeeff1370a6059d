//! Counts attempts by any key, for a minute from the first one, in a table of a fixed maximum size.

use std::hash::{BuildHasher as _, Hash, RandomState};

use drover_core::refusal::Class;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::auth::attempts::Failures;
use crate::service::problem::Problem;

pub(super) struct Tally {
    /// Seeded for each process, so that an attacker cannot choose keys with equal hashes.
    hasher: RandomState,
    counts: Mutex<Failures>,
}

impl Default for Tally {
    fn default() -> Self {
        Self { hasher: RandomState::new(), counts: Mutex::new(Failures::new(Instant::now())) }
    }
}

impl Tally {
    /// Counts one more attempt, and returns the total.
    pub(super) fn add(&self, key: impl Hash) -> u32 {
        self.counts.lock().add(self.hasher.hash_one(key), Instant::now())
    }

    pub(super) fn count(&self, key: impl Hash) -> u32 {
        self.counts.lock().count(self.hasher.hash_one(key), Instant::now())
    }

    pub(super) fn forget(&self, key: impl Hash) {
        self.counts.lock().forget(self.hasher.hash_one(key));
    }
}

pub(super) fn too_many() -> Problem {
    let text = "too many attempts to sign in: wait for a minute";
    Problem::new(Class::Exhausted, "TOO_MANY_ATTEMPTS", text)
}
