//! Replicas agree, replay equals live, and neither a repeat nor a refusal changes anything.

use std::collections::BTreeMap;

use proptest::prelude::*;

use super::changes::log;
use super::replica::Replica;
use crate::change::{Batch, Change};
use crate::device::{Device, Status};
use crate::ids::DeviceId;

proptest! {
    #[test]
    fn replicas_agree_however_the_changes_were_batched(log in log()) {
        let (mut batched, mut single) = (Replica::default(), Replica::default());
        let mut answered = (Vec::new(), Vec::new());
        let mut index = 0;
        for (place, batch) in (1..).zip(&log) {
            answered.0.extend(batched.entry(place, batch));
            for change in &batch.changes {
                index += 1;
                let one = Batch { at: batch.at, changes: vec![change.clone()] };
                answered.1.extend(single.entry(index, &one));
            }
        }
        single.applied = batched.applied;
        prop_assert_eq!(answered.0, answered.1);
        prop_assert_eq!(batched, single);
    }

    #[test]
    fn replay_from_any_earlier_state_equals_live(log in log(), saved_at in any::<prop::sample::Index>()) {
        let saved_at = saved_at.index(log.len() + 1);
        let mut live = Replica::default();
        let mut saved = live.clone();
        for (index, batch) in (1..).zip(&log) {
            live.entry(index, batch);
            if index == saved_at {
                saved = live.clone();
            }
        }
        saved.replay(&log); // from the beginning: what was applied before it was saved is passed over
        prop_assert_eq!(saved, live);
    }

    #[test]
    fn a_repeated_entry_changes_nothing(log in log()) {
        let mut replica = Replica::default();
        replica.replay(&log);
        let before = replica.clone();
        replica.replay(&log);
        prop_assert_eq!(replica, before);
    }

    #[test]
    fn a_refusal_changes_nothing_and_an_untouched_record_is_the_same(log in log()) {
        let mut replica = Replica::default();
        for batch in &log {
            for change in &batch.changes {
                let mut before = replica.clone();
                let (applied, follows) = replica.change(change, batch.at);
                before.stream.at = replica.stream.at;
                let written: BTreeMap<_, _> = replica.records.iter_mut().map(|(id, now)| {
                    (id.clone(), [now.device.take_changed(), now.twin.take_changed(), now.alarms.take_changed()])
                }).collect();
                if let Change::Device(id, _) = change {
                    let was = before.records.entry(id.clone()).or_default();
                    was.commands.get_or_insert_default();
                    was.alarms.load_default();
                    let owner = Some(id.owner()).filter(|owner| owner != id && written.get(owner).is_some_and(|[device, ..]| *device));
                    prop_assert!(applied.outcome.is_ok() || owner.is_none());
                    let [device, twin, alarms] = written[id];
                    let touched: Vec<&DeviceId> = follows.iter().map(|(id, _)| id).chain(&owner).collect();
                    for (other, now) in replica.records.iter().filter(|(other, _)| *other != id) {
                        prop_assert!(touched.contains(&other) || before.records[other] == *now);
                    }
                    let (was, now) = (&before.records[id], &replica.records[id]);
                    prop_assert!(applied.mailbox.is_some() || was.commands == now.commands);
                    prop_assert!(device || was.device == now.device);
                    prop_assert!(twin || was.twin == now.twin);
                    prop_assert!(alarms || was.alarms == now.alarms);
                }
                if applied.outcome.is_err() {
                    prop_assert_eq!(&before, &replica);
                    prop_assert!(applied.effects.is_empty() && applied.appended.is_empty());
                    prop_assert!(follows.is_empty());
                }
            }
        }
    }

    #[test]
    fn offsets_have_no_holes_and_the_counters_count(log in log()) {
        let mut replica = Replica::default();
        replica.replay(&log);
        let Replica { records, stream, stored, .. } = replica;
        let offsets: Vec<u64> = stored.keys().map(|offset| offset.get()).collect();
        prop_assert_eq!(offsets, (stream.first.get()..stream.next.get()).collect::<Vec<_>>());
        let identities = records.into_values().filter_map(|of| of.device.as_ref().cloned());
        let devices: Vec<Device> = identities.filter(|identity| !identity.id.is_module()).collect();
        prop_assert_eq!(stream.device_count, devices.len() as u64);
        let disabled = devices.iter().filter(|device| device.status == Status::Disabled).count();
        prop_assert_eq!(stream.disabled_count, disabled as u64);
    }
}
