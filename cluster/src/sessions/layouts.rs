//! The types of the devices that have lately sent messages to this node, so that not every message reads a twin.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use drover_core::definitions::Definition;
use drover_core::ids::DeviceId;
use drover_core::query::formula::TagValues;
use parking_lot::Mutex;
use tokio::time::Instant;

/// A node without a replica of the device's shard does not see its tags change. It asks again after this time.
const UNWATCHED_FOR: Duration = Duration::from_secs(3);
/// For a node with a replica, this only limits the memory. Many meters send four times an hour.
const WATCHED_FOR: Duration = Duration::from_mins(20);
const SWEEP_INTERVAL: Duration = Duration::from_mins(1);

#[derive(Debug, Default)]
pub(crate) struct Layouts(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    known: HashMap<DeviceId, (TypeAdditions, Version, Instant)>,
    swept: Option<Instant>,
}

/// What the type of a device adds to its messages.
#[derive(Debug, Clone, Default)]
pub(crate) struct TypeAdditions {
    /// Encoded.
    pub(crate) layout: Option<Arc<str>>,
    /// `None`: the formulas read no tags.
    pub(crate) tags: Option<Arc<TagValues>>,
    pub(crate) definition: Option<Arc<Definition>>,
}

/// It changes whenever the type of a device may have changed. Take it before the type is read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Version {
    pub(crate) definitions: u64,
    /// Of the tags and model ids in the device's shard. `None`: this node has no replica of it.
    pub(crate) tags: Option<u64>,
}

impl Layouts {
    pub(crate) fn get(
        &self,
        device: &DeviceId,
        version: Version,
        now: Instant,
    ) -> Option<TypeAdditions> {
        let state = self.0.lock();
        let (known, its, until) = state.known.get(device)?;
        (now < *until && *its == version).then(|| known.clone())
    }

    pub(crate) fn put(
        &self,
        device: &DeviceId,
        known: TypeAdditions,
        version: Version,
        now: Instant,
    ) {
        let mut state = self.0.lock();
        if state.swept.is_none_or(|swept| swept + SWEEP_INTERVAL <= now) {
            state.known.retain(|_, (_, _, until)| now < *until);
            state.swept = Some(now);
        }
        let until = now + if version.tags.is_some() { WATCHED_FOR } else { UNWATCHED_FOR };
        state.known.insert(device.clone(), (known, version, until));
    }
}
