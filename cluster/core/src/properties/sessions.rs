//! Only the live connection of a device has any effect.

use std::collections::BTreeMap;

use proptest::prelude::*;

use super::changes::log;
use super::replica::Replica;
use crate::change::Change;
use crate::device::Sender;
use crate::event::{Event, Happened};
use crate::ids::{DeviceId, SessionEpoch};
use crate::operations::{
    Connected, DeviceChange, Disconnect, Done, PatchReported, SettleCommand, Subscribe, Telemetry,
    Unsubscribe,
};
use crate::shard::Applied;
use crate::shard::effect::Effect;

/// The live connection of a device, derived from the answers.
fn live_after(live: Option<SessionEpoch>, applied: &Applied) -> Option<SessionEpoch> {
    if let Ok(Done::Connected(Connected { epoch, .. })) = &applied.outcome {
        return Some(*epoch);
    }
    let ends = |effect: &Effect| {
        matches!(
            effect,
            Effect::EndSessions { .. }
                | Effect::Notify(Happened { event: Event::Disconnected { .. }, .. })
        )
    };
    let ended = applied.effects.iter().any(ends);
    live.filter(|_| !ended)
}

fn speaks_as(change: &DeviceChange) -> Option<SessionEpoch> {
    let (DeviceChange::Subscribe(Subscribe { epoch, .. })
    | DeviceChange::Unsubscribe(Unsubscribe { epoch, .. })
    | DeviceChange::Disconnect(Disconnect { epoch, .. })
    | DeviceChange::SettleCommand(SettleCommand { epoch, .. })
    | DeviceChange::Telemetry(Telemetry { sender: Sender::Session(epoch), .. })
    | DeviceChange::PatchReported(PatchReported { sender: Sender::Session(epoch), .. })) = change
    else {
        return None;
    };
    Some(*epoch)
}

proptest! {
    #[test]
    fn only_the_live_connection_speaks_and_epochs_never_come_again(log in log()) {
        let mut replica = Replica::default();
        let mut live: BTreeMap<DeviceId, SessionEpoch> = BTreeMap::new();
        let mut newest: BTreeMap<DeviceId, SessionEpoch> = BTreeMap::new();
        for (batch, change) in log.iter().flat_map(|b| b.changes.iter().map(move |c| (b, c))) {
            let (applied, follows) = replica.change(change, batch.at);
            let Change::Device(id, change) = change else { continue };
            let was = live.get(id).copied();
            if let (Some(epoch), Ok(_)) = (speaks_as(change), &applied.outcome) {
                prop_assert_eq!(Some(epoch), was, "not the live one");
            }
            if let Ok(Done::Connected(Connected { epoch, .. })) = applied.outcome {
                prop_assert!(newest.insert(id.clone(), epoch).is_none_or(|former| former < epoch));
            }
            for (id, applied) in [(id.clone(), applied)].into_iter().chain(follows) {
                match live_after(live.get(&id).copied(), &applied) {
                    Some(epoch) => live.insert(id, epoch),
                    None => live.remove(&id),
                };
            }
        }
    }
}
