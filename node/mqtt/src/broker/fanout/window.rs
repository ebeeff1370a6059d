//! The open deliveries of a connection, with their packet ids, within the client's Receive Maximum.

use std::collections::BTreeMap;

use drover_cluster::wire::subscription::{Address, OpenDelivery};

use super::group::Claim;

/// Open deliveries, whatever the client allows. A checkpoint lists them all.
const OPEN_MAX: u16 = 1_024;
/// It also has the topics of retained messages.
const TOPIC_BYTES_MAX: usize = 16 * 1024;

#[derive(Debug)]
pub(super) struct Window {
    /// With the number of each delivery, which gives their order.
    open: BTreeMap<u16, (u64, Open)>,
    count: u64,
    topic_bytes: usize,
    last_id: u16,
    size: u16,
}

#[derive(Debug)]
pub(super) enum Open {
    /// Waits for PUBACK or PUBREC.
    Published { qos: u8, address: Address },
    /// Waits for PUBCOMP.
    Released,
    /// From a shared subscription. Its dispatcher remembers it.
    Dispatched(Claim),
    /// The id is lent to another sender.
    Lent,
}

impl Open {
    fn topic_bytes(&self) -> usize {
        let Self::Published { address, .. } = self else { return 0 };
        address.retained.as_ref().map_or(0, String::len)
    }
}

impl Window {
    pub(super) fn new(receive_max: u16) -> Self {
        let size = receive_max.clamp(1, OPEN_MAX);
        Self { open: BTreeMap::new(), count: 0, topic_bytes: 0, last_id: 0, size }
    }

    pub(super) fn size(&self) -> u16 {
        self.size
    }

    pub(super) fn has_room(&self) -> bool {
        self.open.len() < usize::from(self.size) && self.topic_bytes < TOPIC_BYTES_MAX
    }

    /// Opens a delivery under a free packet id. Check [`Self::has_room`] first.
    pub(super) fn open(&mut self, open: Open) -> u16 {
        let mut id = self.last_id % u16::MAX + 1;
        while self.open.contains_key(&id) {
            id = id % u16::MAX + 1;
        }
        self.reopen(id, open);
        id
    }

    /// Opens a delivery of an earlier connection under its former id.
    pub(super) fn reopen(&mut self, id: u16, open: Open) {
        self.topic_bytes += open.topic_bytes();
        (self.count, self.last_id) = (self.count + 1, id);
        self.open.insert(id, (self.count, open));
    }

    /// Notes a PUBREC. Returns whether a PUBREL is to follow.
    pub(super) fn release(&mut self, id: u16) -> bool {
        let Some((_, open @ Open::Published { qos: 2, .. })) = self.open.get_mut(&id) else {
            return false;
        };
        self.topic_bytes -= open.topic_bytes();
        *open = Open::Released;
        true
    }

    pub(super) fn close(&mut self, id: u16) -> Option<Open> {
        let (_, open) = self.open.remove(&id)?;
        self.topic_bytes -= open.topic_bytes();
        if self.open.is_empty() {
            // An emptied map keeps a node.
            self.open = BTreeMap::new();
        }
        Some(open)
    }

    /// What a later connection has to send again, in order.
    pub(super) fn saved(&self) -> Vec<OpenDelivery> {
        let mut all: Vec<_> = self.open.iter().collect();
        all.sort_by_key(|(_, (number, _))| *number);
        let saved = |(&packet_id, (_, open)): (&u16, &(u64, Open))| match open {
            Open::Published { qos, address } => {
                Some(OpenDelivery { packet_id, qos: *qos, message: Some(address.clone()) })
            }
            Open::Released => Some(OpenDelivery { packet_id, qos: 2, message: None }),
            Open::Dispatched(_) | Open::Lent => None,
        };
        all.into_iter().filter_map(saved).collect()
    }
}

#[cfg(test)]
mod tests {
    use drover_cluster::wire::subscription::StreamPosition;
    use drover_core::ids::ShardId;

    use super::*;

    fn published(qos: u8) -> Open {
        let address =
            Address { shard: ShardId::FIRST, place: StreamPosition::default(), retained: None };
        Open::Published { qos, address }
    }

    #[test]
    fn ids_skip_zero_and_open_ones_and_a_checkpoint_keeps_the_order_of_sending() {
        let mut window = Window::new(4);
        window.reopen(1, published(1));
        window.reopen(u16::MAX, published(2));
        assert_eq!([window.open(Open::Lent), window.open(published(2))], [2, 3]);
        assert!(!window.has_room());
        assert_eq!([1, 2, 3, 3].map(|id| window.release(id)), [false, false, true, false]);
        let saved: Vec<_> =
            window.saved().iter().map(|it| (it.packet_id, it.message.is_some())).collect();
        assert_eq!(saved, [(1, true), (u16::MAX, true), (3, false)]);
        assert!(window.close(3).is_some() && window.has_room());
    }
}
