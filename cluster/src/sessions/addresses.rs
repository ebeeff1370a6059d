//! The nodes where the devices of a shard are connected, as the shard's leader knows them.
//!
//! Kept in memory for one term, from three sources: connections that this leader has committed, those that nodes announce, and
//! those that the records show as live. An address is removed when the end of its connection is committed. This file says which
//! connections have ended, and `disconnects` commits that.
//!
//! Such a conclusion must rest on a message that is newer than the address. Otherwise an old list, which cannot have the
//! connection yet, would end it. [`Moments`] orders the two without clocks.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::atomic::{AtomicU64, Ordering};

use drover_core::ids::{DeviceId, NodeId, SessionEpoch, Version};

use crate::wire::delivery::{Coverage, Moment};

/// A counter that orders events on a node. Everything learned before a call of [`Moments::next`] has a smaller number than its
/// answer.
#[derive(Debug, Default)]
pub(crate) struct Moments(AtomicU64);

impl Moments {
    pub(crate) fn next(&self) -> u64 {
        self.0.fetch_add(1, Ordering::SeqCst) + 1
    }

    fn now(&self) -> u64 {
        self.0.load(Ordering::SeqCst)
    }
}

/// The node and epoch of a device's live connection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Address {
    pub(crate) node: NodeId,
    pub(crate) epoch: SessionEpoch,
    /// A version of the desired properties that its node had not sent when it last announced the session.
    pub(crate) missed: Option<Version>,
    learned: u64,
}

/// A part of a node's open sessions, as it has announced them.
#[derive(Debug)]
pub(crate) struct Announced {
    pub(crate) node: NodeId,
    pub(crate) covers: Coverage,
    /// The connections that are live.
    pub(crate) live: BTreeMap<DeviceId, SessionEpoch>,
    /// Devices whose connection is being opened or closed: the list says nothing about them.
    pub(crate) unsettled: BTreeSet<DeviceId>,
    /// The node made its list after this moment, if it knows one of this leader.
    pub(crate) after: Option<Moment>,
}

#[derive(Debug, Default)]
pub(crate) struct Addresses {
    of_devices: BTreeMap<DeviceId, Address>,
    /// The number of connections at each node.
    at_nodes: BTreeMap<NodeId, usize>,
}

impl Addresses {
    pub(crate) fn get(&self, device: &DeviceId) -> Option<&Address> {
        self.of_devices.get(device)
    }

    pub(crate) fn devices(&self) -> impl Iterator<Item = &DeviceId> {
        self.of_devices.keys()
    }

    pub(crate) fn get_mut(&mut self, device: &DeviceId) -> Option<&mut Address> {
        self.of_devices.get_mut(device)
    }

    /// Notes a connection at a node, unless a newer one of its device is known. Returns whether it was new.
    pub(crate) fn hold(
        &mut self,
        device: DeviceId,
        node: NodeId,
        epoch: SessionEpoch,
        moments: &Moments,
    ) -> bool {
        let is_news = self.get(&device).is_none_or(|known| known.epoch < epoch);
        if is_news {
            self.remove(&device);
            let learned = moments.now();
            self.of_devices.insert(device, Address { node, epoch, missed: None, learned });
            *self.at_nodes.entry(node).or_default() += 1;
        }
        is_news
    }

    /// Removes the connection of this epoch or an older one, because it has ended.
    pub(crate) fn forget(&mut self, device: &DeviceId, epoch: SessionEpoch) {
        if self.get(device).is_some_and(|known| known.epoch <= epoch) {
            self.remove(device);
        }
    }

    /// Removes and returns the address of a connection that is older than `live`.
    pub(crate) fn take_older(&mut self, device: &DeviceId, live: SessionEpoch) -> Option<Address> {
        if self.get(device).is_some_and(|known| known.epoch < live) {
            self.remove(device)
        } else {
            None
        }
    }

    pub(crate) fn clear(&mut self) {
        self.of_devices.clear();
        self.at_nodes.clear();
    }

    fn remove(&mut self, device: &DeviceId) -> Option<Address> {
        let address = self.of_devices.remove(device)?;
        if let Some(count) = self.at_nodes.get_mut(&address.node) {
            *count -= 1;
            if *count == 0 {
                self.at_nodes.remove(&address.node);
            }
        }
        Some(address)
    }

    /// Connections that have ended, because the node's list lacks them. `term` is that of this leader.
    pub(crate) fn not_announced(
        &self,
        announced: &Announced,
        term: u64,
    ) -> Vec<(DeviceId, SessionEpoch)> {
        let Some(after) = announced.after.filter(|after| after.term == term) else {
            return Vec::new();
        };
        let Coverage { after: begin, until } = &announced.covers;
        let begin = begin.as_ref().map_or(Bound::Unbounded, Bound::Excluded);
        let until = until.as_ref().map_or(Bound::Unbounded, Bound::Included);
        let is_missing = |(device, known): &(&DeviceId, &Address)| {
            known.node == announced.node
                && known.learned < after.count
                && announced.live.get(*device) != Some(&known.epoch)
                && !announced.unsettled.contains(*device)
        };
        let covered = self.of_devices.range::<DeviceId, _>((begin, until));
        covered.filter(is_missing).map(named).collect()
    }

    /// Connections at nodes that were not present at the moment.
    pub(crate) fn at_others(
        &self,
        present: &BTreeSet<NodeId>,
        moment: u64,
    ) -> Vec<(DeviceId, SessionEpoch)> {
        if self.at_nodes.keys().all(|node| present.contains(node)) {
            return Vec::new();
        }
        let is_lost = |(_, known): &(&DeviceId, &Address)| {
            !present.contains(&known.node) && known.learned < moment
        };
        self.of_devices.iter().filter(is_lost).map(named).collect()
    }
}

fn named((device, address): (&DeviceId, &Address)) -> (DeviceId, SessionEpoch) {
    (device.clone(), address.epoch)
}

#[cfg(test)]
mod tests {
    use super::*;

    const TERM: u64 = 7;

    fn id(text: &str) -> DeviceId {
        text.parse().expect("a legal id")
    }

    fn node(number: u32) -> NodeId {
        NodeId::new(number, 0)
    }

    fn epoch(number: u64) -> SessionEpoch {
        SessionEpoch::new(number)
    }

    /// Connections `a` to `e` of epoch 1 at node 1, all learned before the returned moment.
    fn five() -> (Addresses, Moments, Moment) {
        let (mut addresses, moments) = (Addresses::default(), Moments::default());
        for device in ["a", "b", "c", "d", "e"] {
            addresses.hold(id(device), node(1), epoch(1), &moments);
        }
        let moment = Moment { term: TERM, count: moments.next() };
        (addresses, moments, moment)
    }

    fn announced(live: &[(&str, u64)], after: Option<Moment>) -> Announced {
        Announced {
            node: node(1),
            covers: Coverage { after: Some(id("a")), until: Some(id("d")) },
            live: live.iter().map(|(device, number)| (id(device), epoch(*number))).collect(),
            unsettled: [id("c")].into(),
            after,
        }
    }

    #[test]
    fn what_a_node_leaves_out_of_its_part_of_the_list_has_ended() {
        let (addresses, _, moment) = five();
        let missing = addresses.not_announced(&announced(&[("b", 1)], Some(moment)), TERM);
        assert_eq!(missing, [(id("d"), epoch(1))], "a and e are not covered, c is unsettled");
        let older = addresses.not_announced(&announced(&[("b", 1), ("d", 0)], Some(moment)), TERM);
        assert_eq!(older, [(id("d"), epoch(1))], "it holds an older one only");
    }

    #[test]
    fn nothing_follows_from_a_list_that_may_be_older_than_the_address() {
        let (mut addresses, moments, moment) = five();
        addresses.hold(id("d"), node(1), epoch(2), &moments);
        let list = |after| announced(&[("b", 1)], after);
        assert!(addresses.not_announced(&list(Some(moment)), TERM).is_empty());
        assert!(addresses.not_announced(&list(None), TERM).is_empty());
        let now = Moment { term: TERM, count: moments.next() };
        assert!(addresses.not_announced(&list(Some(now)), TERM + 1).is_empty(), "another term's");
        assert_eq!(addresses.not_announced(&list(Some(now)), TERM).len(), 1);
    }

    #[test]
    fn what_a_node_leaves_out_says_nothing_about_another_nodes_connections() {
        let (mut addresses, moments, _) = five();
        addresses.hold(id("d"), node(2), epoch(2), &moments);
        let now = Moment { term: TERM, count: moments.next() };
        assert!(addresses.not_announced(&announced(&[("b", 1)], Some(now)), TERM).is_empty());
    }

    #[test]
    fn only_what_was_at_a_node_before_it_went_is_lost_with_it() {
        let (mut addresses, moments, moment) = five();
        addresses.hold(id("b"), node(2), epoch(2), &moments);
        addresses.hold(id("c"), node(1), epoch(2), &moments);
        let lost = addresses.at_others(&[node(2)].into(), moment.count);
        assert_eq!(lost, ["a", "d", "e"].map(|device| (id(device), epoch(1))));
        assert!(addresses.at_others(&[node(1), node(2)].into(), moments.next()).is_empty());
        for device in ["a", "c", "d", "e"] {
            addresses.forget(&id(device), epoch(2));
        }
        assert!(addresses.at_others(&[node(2)].into(), moments.next()).is_empty());
    }

    #[test]
    fn a_newer_connection_replaces_an_older_one_and_never_the_other_way_round() {
        let (mut addresses, moments, _) = five();
        assert!(addresses.hold(id("a"), node(2), epoch(2), &moments));
        assert!(!addresses.hold(id("a"), node(1), epoch(1), &moments));
        assert_eq!(addresses.get(&id("a")).map(|known| known.node), Some(node(2)));
        addresses.forget(&id("a"), epoch(1));
        assert!(addresses.get(&id("a")).is_some(), "the end of an older one");
        assert!(addresses.take_older(&id("a"), epoch(2)).is_none());
        assert!(addresses.take_older(&id("a"), epoch(3)).is_some());
        assert!(addresses.get(&id("a")).is_none());
    }
}
