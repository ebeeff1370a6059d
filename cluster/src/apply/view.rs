//! The applied state of a group, for other tasks to watch.

use std::sync::{Arc, OnceLock};

use drover_core::ids::Offset;
use drover_core::meta::Meta;
use parking_lot::RwLock;
use tokio::sync::watch;

use super::definitions::Definitions;
use super::stream_tail::{Publisher, Readers};

/// The meta group fills in the first two fields, a shard the next two.
#[derive(Debug, Clone)]
pub struct View {
    pub meta: watch::Receiver<Option<Arc<Meta>>>,
    pub definitions: Definitions,
    /// The offset of the stream's next message.
    pub stream_end: watch::Receiver<Offset>,
    pub(crate) tail: Readers,
    /// Set if apply has stopped at data that only a newer build can read.
    pub unsupported: Arc<OnceLock<String>>,
    /// Locked for writing while a snapshot replaces the group's records.
    pub(crate) records: Arc<RwLock<()>>,
}

impl Default for View {
    fn default() -> Self {
        let (meta, stream_end) = (watch::channel(None).1, watch::channel(Offset::default()).1);
        let (definitions, unsupported, records) = Default::default();
        Self { meta, definitions, stream_end, tail: Publisher::new().1, unsupported, records }
    }
}
