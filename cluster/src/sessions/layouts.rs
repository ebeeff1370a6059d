//! The layouts of the devices that have lately sent messages to this node, so that not every message reads a twin.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use drover_core::ids::DeviceId;
use drover_core::query::formula::Formulas;
use parking_lot::Mutex;
use tokio::time::Instant;

/// A changed tag takes effect after this time at the latest.
const VALID_FOR: Duration = Duration::from_secs(3);

/// It holds only the devices of the last seconds, so the rate of messages limits its size.
#[derive(Debug, Default)]
pub(crate) struct Layouts(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    known: HashMap<DeviceId, Known>,
    swept: Option<Instant>,
}

#[derive(Debug, Clone)]
pub(crate) struct Known {
    /// Encoded. `None`: the device has no type with a layout.
    pub(crate) layout: Option<Arc<str>>,
    pub(crate) formulas: Option<Arc<Formulas>>,
    /// Of the definitions from which it was read.
    version: u64,
    until: Instant,
}

impl Layouts {
    pub(crate) fn get(&self, device: &DeviceId, version: u64, now: Instant) -> Option<Known> {
        self.0
            .lock()
            .known
            .get(device)
            .filter(|known| now < known.until && known.version == version)
            .cloned()
    }

    pub(crate) fn put(
        &self,
        device: &DeviceId,
        layout: Option<Arc<str>>,
        formulas: Option<Arc<Formulas>>,
        version: u64,
        now: Instant,
    ) {
        let mut state = self.0.lock();
        if state.swept.is_none_or(|swept| swept + VALID_FOR <= now) {
            state.known.retain(|_, known| now < known.until);
            state.swept = Some(now);
        }
        state
            .known
            .insert(device.clone(), Known { layout, formulas, version, until: now + VALID_FOR });
    }
}
