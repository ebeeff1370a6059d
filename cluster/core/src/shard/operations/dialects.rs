//! Operations that only typed devices and their dialects need. All are fenced by the connection's epoch (P4).

use minicbor::{Decode, Encode};

use super::{Activity, Facts, Mail, Operation, UpdateTwin, firmware, properties};
use crate::document::Object;
use crate::ids::{CommandSequence, SessionEpoch, Version};
use crate::mailbox::{Handover, Remark, Settlement};
use crate::refusal::Refusal;
use crate::subject::Subject;
use crate::twin::Twin;

/// A connection asks to write a command now. It is refused if the command has ended since it was locked.
#[derive(Debug, Clone, Copy, PartialEq, Encode, Decode)]
pub struct HandOverCommand {
    #[n(0)]
    pub epoch: SessionEpoch,
    #[n(1)]
    pub sequence: CommandSequence,
    #[n(2)]
    pub handover: Handover,
}

/// Settles a command with a remark for its sender. A reason rejects it; otherwise it is complete.
#[derive(Debug, Clone, PartialEq, Encode, Decode)]
pub struct ConcludeCommand {
    #[n(0)]
    pub epoch: SessionEpoch,
    #[n(1)]
    pub sequence: CommandSequence,
    #[n(2)]
    pub remark: Remark,
}

/// A device patches both sections of its twin, as with a shadow of AWS IoT: both patches or none. Returns the new twin.
#[derive(Debug, Clone, PartialEq, Encode, Decode)]
pub struct PatchShadow {
    #[n(0)]
    pub epoch: SessionEpoch,
    /// A condition on the desired version. Only this connection changes the reported one.
    #[n(1)]
    pub expected_desired: Option<Version>,
    #[n(2)]
    pub desired: Option<Object>,
    #[n(3)]
    pub reported: Option<Object>,
}

impl Operation for HandOverCommand {
    type Answer = ();

    fn facts(&self) -> Facts<'_> {
        Facts { epoch: Some(self.epoch), mail: Mail::All, frees_room: true, ..Facts::NONE }
    }

    fn apply(&self, subject: &mut Subject<'_>) -> Result<(), Refusal> {
        subject.device()?.presence.check_live(self.epoch)?;
        subject.mail(|mailbox| mailbox.hand_over(self.epoch, self.sequence, self.handover))
    }
}

impl Operation for ConcludeCommand {
    type Answer = ();

    fn facts(&self) -> Facts<'_> {
        let (epoch, activity) = (Some(self.epoch), Activity::Always);
        Facts { epoch, activity, mail: Mail::All, frees_room: true, ..Facts::NONE }
    }

    fn apply(&self, subject: &mut Subject<'_>) -> Result<(), Refusal> {
        subject.device()?.presence.check_live(self.epoch)?;
        let how = match self.remark {
            Remark::Unconfirmed | Remark::Forwarded => Settlement::Complete,
            Remark::Reason(_) => Settlement::Reject,
        };
        subject.mail(|mailbox| mailbox.settle(self.epoch, self.sequence, how, Some(&self.remark)))
    }
}

impl Operation for PatchShadow {
    type Answer = Box<Twin>;

    fn facts(&self) -> Facts<'_> {
        Facts { twin: true, epoch: Some(self.epoch), activity: Activity::Always, ..Facts::NONE }
    }

    fn apply(&self, subject: &mut Subject<'_>) -> Result<Box<Twin>, Refusal> {
        subject.device()?.presence.check_live(self.epoch)?;
        subject.twin().desired.check_version(self.expected_desired)?;
        if let Some(desired) = &self.desired {
            // The reported patch must not be refused after the desired one is written.
            if let Some(reported) = &self.reported {
                subject.twin().clone().report(None, reported, subject.at)?;
            }
            UpdateTwin::merge(None, Some(desired.clone())).apply(subject)?;
        }
        if let Some(reported) = &self.reported {
            properties::report(subject, None, reported)?;
            firmware::hear(subject, reported);
        }
        Ok(Box::new(subject.twin().clone()))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::change::{DeviceChange, Message};
    use crate::device::{Channel, Qos};
    use crate::ids::{DeviceId, Etag, GenerationId, LogTime};
    use crate::mailbox::{Ack, Expiry, FinalStatus, Limits, NewCommand};
    use crate::operations::{Connect, Create, PurgeCommands, RunCommandTimers, Subscribe};
    use crate::shard::Stream;
    use crate::testing::{apply_all, spec};

    /// Applies changes at their times to a device with a command that expires at 1000. Returns the last one's refusal.
    fn refusal(changes: Vec<(u64, DeviceChange)>) -> Option<Refusal> {
        let limits = Limits {
            depth_max: 9,
            mailbox_bytes_max: 99,
            command_bytes_max: 9,
            ttl_ms_max: 1_000,
            lock_ms: 100,
            deliveries_max: 9,
            ended_max: 9,
            ended_ms: 9_000,
        };
        let command = NewCommand {
            id: "c".parse().expect("a legal id"),
            key: None,
            ack: Ack::None,
            expiry: Expiry::After { ms: 1_000 },
            not_before: None,
            message: Message("x".into()),
            limits,
        };
        let create = Create { generation: GenerationId::new(1), spec: spec() };
        let subscriptions = [(Channel::Commands, Qos::AtLeastOnce)].into();
        let subscribe = Subscribe { epoch: SessionEpoch::new(1), subscriptions };
        let start = [create.into(), connect(), subscribe.into(), Box::new(command).into()];
        let id: DeviceId = "d".parse().expect("a legal id");
        let (mut records, mut stream, mut last) = (BTreeMap::new(), Stream::default(), None);
        for (at, change) in start.into_iter().map(|it| (0, it)).chain(changes) {
            assert_eq!(last, None);
            let all = apply_all(&mut records, &mut stream, &id, &change, LogTime::new(at));
            last = all[0].1.outcome.clone().err();
        }
        last
    }

    fn connect() -> DeviceChange {
        DeviceChange::from(Connect {
            credentials: Etag::new(1),
            clean_session: false,
            node: None,
            model_id: None,
            will: None,
            lost_at: None,
            boots: None,
            known_epoch: None,
        })
    }

    fn ask(epoch: u64, handover: Handover) -> DeviceChange {
        let (epoch, sequence) = (SessionEpoch::new(epoch), CommandSequence::new(1));
        HandOverCommand { epoch, sequence, handover }.into()
    }

    #[test]
    fn a_command_is_handed_over_only_before_its_end_and_is_expired_only_if_it_cannot_run() {
        let (plain, timers) =
            (|| ask(1, Handover::Repeatable), || DeviceChange::from(RunCommandTimers));
        let (expired, dead) =
            (Some(FinalStatus::Expired), Some(FinalStatus::DeliveryCountExceeded));
        for (changes, ending) in [
            (vec![(999, plain())], None),
            (vec![(1_000, plain())], expired),
            (vec![(1, PurgeCommands.into()), (2, plain())], Some(FinalStatus::Purged)),
            (vec![(1, plain()), (1_000, timers()), (1_001, plain())], dead),
            (vec![(1, ask(1, Handover::Expiring)), (1_000, timers()), (1_001, plain())], expired),
            (vec![(1, ask(1, Handover::Once)), (500, timers()), (501, plain())], None),
            (vec![(1, ask(1, Handover::Once)), (2, connect()), (3, ask(2, Handover::Once))], dead),
        ] {
            let expected = ending.map(|ending| Refusal::CommandEnded { ending });
            assert_eq!(refusal(changes.clone()), expected, "{changes:?}");
        }
    }
}
