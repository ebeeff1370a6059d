//! Brings a deleted identity back, or makes its deletion final.

use std::sync::Arc;

use minicbor::{Decode, Encode};

use super::registration::already_exists;
use super::{ActionStep, Delete, Facts, MoveAction, Operation, SetHistoryCutoff};
use crate::broker::isolation;
use crate::deletion::{Deletion, Successor};
use crate::device::{Condition, Device, Presence};
use crate::firmware::action::ActionState;
use crate::ids::{CommandSequence, Etag, GenerationId, Offset, SessionEpoch};
use crate::refusal::Refusal;
use crate::subject::Subject;
use crate::twin::Twin;
use crate::upload::Uploads;
use crate::{mailbox, module};

/// Registers a deleted identity again, with its modules. It keeps its generation, and so its history.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct Undelete {
    /// The offset of the deletion. `None`: the module that was deleted with its device.
    #[n(0)]
    pub deletion: Option<Offset>,
    /// The identity that has the id now. It is deleted in the same entry, so that nothing can take the id in between.
    #[n(1)]
    pub replaces: Option<GenerationId>,
    /// The device comes back [isolated](isolation), because others may have taken its topics since.
    #[n(2)]
    pub isolates: bool,
}

/// Drops the deletions of an id up to an offset, inclusive.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct ForgetDeletions {
    #[n(0)]
    pub through: Offset,
}

impl Undelete {
    /// The place of the deletion in its record, if it can be undone.
    fn find(&self, subject: &Subject<'_>) -> Result<usize, Refusal> {
        let (id, owner) = (subject.id, subject.owner().map(|owner| owner.generation));
        let is_meant = |it: &Deletion| match self.deletion {
            Some(offset) => it.stamp.offset == offset,
            None => it.is_with_device && it.owner == owner,
        };
        let place = subject.deletions().iter().position(is_meant);
        let place = place.ok_or_else(|| Refusal::DeletionNotFound { device: id.clone() })?;
        let deletion = &subject.deletions()[place];
        if id.is_module() && deletion.owner != owner {
            return Err(Refusal::OwnerIsDeleted { module: id.clone() });
        }
        let hub = subject.registration().and_then(|it| it.hub.clone());
        match hub.filter(|_| deletion.device.registration.is_some()) {
            Some(hub) => Err(Refusal::RegisteredElsewhere { device: id.clone(), hub }),
            None => Ok(place),
        }
    }
}

impl Operation for Undelete {
    type Answer = ();

    fn facts(&self) -> Facts<'_> {
        Facts { twin: true, alarms: true, registers: true, remote: true, ..Facts::NONE }
    }

    fn apply(&self, subject: &mut Subject<'_>) -> Result<(), Refusal> {
        let (id, place) = (subject.id, self.find(subject)?);
        if let Ok(present) = subject.device() {
            if self.replaces != Some(present.generation) {
                return Err(already_exists(id));
            }
            let (delete, again) = (Delete::new(Condition::Any), Self { replaces: None, ..*self });
            subject.follow(vec![(id.clone(), delete.into()), (id.clone(), again.into())]);
            return Ok(());
        }
        let status = id.is_module().then(|| module::admit(subject.owner(), id)).transpose()?;
        let deletion = subject.change_deletions(|all| {
            let deletion = all.remove(place);
            for other in all {
                other.successor = Some(Successor::Undeleted);
            }
            deletion
        });
        subject.set_former(deletion.former_until(subject.stream.next));
        let Deletion { stamp, mut device, twin, has_revoked, alarms, .. } = deletion;
        for alarm in alarms.into_iter().flatten() {
            subject.alarms_mut().insert(alarm.rule.clone(), alarm);
        }
        let mut twin = twin.unpack();
        if self.isolates {
            isolation::set(Arc::make_mut(&mut twin.tags));
        }
        // It has missed the jump of the counters, and the hub may have forgotten an earlier undelete.
        if let Some(restore) = subject.stream.restore().filter(|it| stamp.at < it.at) {
            let floor = restore.device_floor();
            device.mailbox.last = CommandSequence::new(floor.lift(device.mailbox.last.get()));
            twin.renumber(floor);
        }
        let is_revoked = subject.registration().is_some_and(|it| it.hub.is_none());
        if is_revoked && (has_revoked || device.registration.is_some()) {
            subject.set_remote(None);
        }
        subject.follow(withdrawal(&twin).map(|it| (id.clone(), it.into())).into_iter().collect());
        subject.follow(module::undeleted_with(&device));
        // It has missed the history cutoff of its device or its gateway.
        if device.own_start().offset < subject.start().offset {
            subject.follow(vec![(id.clone(), SetHistoryCutoff::following().into())]);
        }
        // As for a new identity, all connections and checked credentials from before stay void (I-22, I-28).
        let retired = subject.stream.retired;
        let (etag, epoch) = (Etag::new(retired).next(), SessionEpoch::new(retired));
        let device = Device {
            etag,
            status: status.unwrap_or(device.status),
            // It could not send until now, like a device that was disabled.
            status_updated: subject.at,
            presence: Presence { epoch, session: None, ..device.presence },
            // The sequence continues, so that the lock of an earlier command cannot settle a new one.
            mailbox: mailbox::Head { last: device.mailbox.last, ..mailbox::Head::default() },
            modules: [].into(),
            uploads: Uploads::default(),
            // It has missed the ends of alarms.
            controls: None,
            ..device
        };
        subject.add(device, Twin { etag, ..twin });
        Ok(())
    }
}

/// Takes back an open offer of firmware, because its campaign may have been cancelled since. One that still runs offers it again,
/// unless the device had begun to install.
fn withdrawal(twin: &Twin) -> Option<MoveAction> {
    let open = twin.updates.as_ref()?.open()?;
    let (is_rollback, after, from) =
        (open.rollback.is_some(), open.action().id(), open.action().state);
    let to =
        if from == ActionState::Offered { ActionState::Waiting } else { ActionState::Cancelled };
    let step = ActionStep::Enter { is_rollback, after, from, to, detail: None };
    Some(MoveAction { campaign: open.campaign.clone(), step })
}

impl ForgetDeletions {
    pub const ALL: Self = Self { through: Offset::new(u64::MAX) };
}

impl Operation for ForgetDeletions {
    type Answer = ();

    fn facts(&self) -> Facts<'_> {
        Facts { registers: true, frees_room: true, ..Facts::NONE }
    }

    fn apply(&self, subject: &mut Subject<'_>) -> Result<(), Refusal> {
        subject.change_deletions(|all| all.retain(|it| it.stamp.offset > self.through));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::alarm::tests::alarm;
    use crate::alarm::{Alarm, Alarms, Spending};
    use crate::firmware::action::CampaignKey;
    use crate::firmware::dialect::Dialect;
    use crate::ids::{DeviceId, LogTime};
    use crate::operations::{Create, DeviceChange, NewOffer};
    use crate::shard::{Records, Stream};
    use crate::testing::{apply_all, object, spec};

    #[derive(Default)]
    struct Shard {
        records: BTreeMap<DeviceId, Records>,
        stream: Stream,
    }

    impl Shard {
        fn apply(&mut self, id: &str, change: impl Into<DeviceChange>) -> Result<(), Refusal> {
            let (id, at) = (DeviceId::from_key(id).expect("legal"), LogTime::new(1));
            let mut all = apply_all(&mut self.records, &mut self.stream, &id, &change.into(), at);
            all.remove(0).1.outcome.map(drop)
        }

        fn create(&mut self, id: &str, generation: u64) {
            let generation = GenerationId::new(generation);
            self.apply(id, Create { generation, spec: spec() }).expect("created");
        }

        fn delete(&mut self, id: &str) {
            self.apply(id, Delete::new(Condition::Any)).expect("deleted");
        }

        /// Undoes the oldest deletion.
        fn undelete(&mut self, id: &str, replaces: Option<u64>) -> Result<(), Refusal> {
            let deletion = self.records[id].deletions.as_ref().map(|all| all[0].stamp.offset);
            self.apply(
                id,
                Undelete { deletion, replaces: replaces.map(GenerationId::new), isolates: false },
            )
        }

        fn generation(&self, id: &str) -> Option<u64> {
            self.records[id].device.as_ref().map(|it| it.generation.get())
        }
    }

    #[test]
    fn the_first_of_many_devices_with_an_id_comes_back_with_its_own_modules() {
        let mut shard = Shard::default();
        for id in ["pump", "pump/ai", "pump/old"] {
            shard.create(id, 1);
        }
        shard.delete("pump/old");
        for generation in 2..=9 {
            shard.delete("pump");
            for id in ["pump", "pump/ai", "pump/new"] {
                shard.create(id, generation);
            }
        }
        assert_eq!(shard.records["pump"].deletions.as_ref().map(Vec::len), Some(3));
        assert!(matches!(shard.undelete("pump/old", None), Err(Refusal::OwnerIsDeleted { .. })));
        assert!(matches!(
            shard.undelete("pump", Some(8)),
            Err(Refusal::DeviceAlreadyExists { .. })
        ));
        let etag = |shard: &Shard| shard.records["pump"].device.as_ref().map(|it| it.etag);
        let replaced = etag(&shard);
        assert_eq!(shard.undelete("pump", Some(9)), Ok(()));
        let all = ["pump", "pump/ai", "pump/old", "pump/new"].map(|id| shard.generation(id));
        assert_eq!((all, shard.stream.device_count), ([Some(1), Some(1), None, None], 1));
        assert!(etag(&shard) > replaced);
        assert_eq!(shard.undelete("pump/old", None), Ok(()));
    }

    #[test]
    fn an_undeleted_device_may_register_again_and_has_no_offer_of_firmware() {
        let mut shard = Shard::default();
        shard.create("pump", 1);
        let offer = Box::new(NewOffer {
            firmware: "pump:2".to_owned(),
            token: String::new(),
            dialect: Dialect::Plain,
            content: object("{version:two}"),
            shard: 0,
            shard_count: 1,
        });
        for step in [
            ActionStep::Enroll { phase: 1, forget: Vec::new() },
            ActionStep::Offer {
                is_rollback: false,
                after: None,
                from: ActionState::Waiting,
                offer,
            },
        ] {
            let campaign = CampaignKey { start: LogTime::new(1), name: "two".to_owned() };
            shard.apply("pump", MoveAction { campaign, step }).expect("moved");
        }
        let is_offered = |shard: &Shard| {
            let twin = shard.records["pump"].twin.as_ref().expect("it exists");
            format!("{:?}", twin.desired.properties).contains("two")
        };
        assert!(is_offered(&shard));
        let delete = Delete { group: Some("line".to_owned()), ..Delete::new(Condition::Any) };
        shard.apply("pump", delete).expect("deleted");
        assert!(shard.records["pump"].remote.is_some());
        assert_eq!(shard.undelete("pump", None), Ok(()));
        assert!(!is_offered(&shard) && shard.records["pump"].remote.is_none());
    }

    #[test]
    fn an_undeleted_device_has_no_open_alarm_and_rules_keep_their_spent_budgets() {
        let mut shard = Shard::default();
        shard.create("pump", 1);
        let spending = Spending { since: LogTime::new(1), count: 1 };
        let open = [Alarm { spending, ..alarm("dose", Etag::new(1)) }, alarm("warm", Etag::new(2))];
        let open = Alarms::from(open.map(|it| (it.rule.clone(), it)));
        shard.records.get_mut("pump").expect("it exists").alarms.set(Some(open));
        let alarms = |shard: &Shard| -> Vec<(bool, u32)> {
            let all = shard.records["pump"].alarms.as_ref().expect("loaded").values();
            all.map(|it| (it.is_active || it.is_open(), it.spending.count)).collect()
        };
        shard.delete("pump");
        shard.create("pump", 2);
        assert!(alarms(&shard).is_empty(), "another device has its own budgets");
        assert_eq!(shard.undelete("pump", Some(2)), Ok(()));
        assert_eq!(alarms(&shard), [(false, 1)]);
    }
}
