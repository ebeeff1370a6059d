//! The actions of rules on other devices.

use drover_core::alarm::{Budget, Spending};
use drover_core::device::DeviceRef;
use drover_core::event::Event;
use drover_core::ids::{Etag, GenerationId, LogTime, Offset, ShardId, Version};
use drover_core::operations::{
    ActionPlan, ActionRecord, ActionRequest, ActionResult, Control, DeviceChange, FollowUp,
    FollowUpStep, GiveUpCommand, GiveUpWrite, Latching, PendingClear, RemoteAction, Repeat,
    SentAction, Targets, Trigger,
};
use drover_core::tracked::Progress::{Failed, InDoubt, Missed, Overdue, Sent};
use drover_core::tracked::Tracked;
use proptest::option;
use proptest::prelude::*;

use super::broker::shards;
use super::{device_id, device_ref, mailbox, object};

fn targets(device: DeviceRef) -> Targets {
    Targets { devices: [device].into(), shards: shards() }
}

pub(super) fn control(seed: u64) -> Control {
    Control {
        origin: Etag::new(seed),
        spending: Spending { since: LogTime::new(seed / 2), count: 3 },
        spent_until: LogTime::new(seed / 3),
        holders: [seed / 5].into(),
        more_holders: seed / 7,
        has_acted: true,
        restored: LogTime::new(seed / 11),
        awaited: None,
        needs_delivery: false,
        tracked: Some(Box::new(Tracked {
            rule: "full".to_owned(),
            is_on_clear: false,
            cause: Some((ShardId::FIRST, Offset::new(seed))),
            sent: LogTime::new(seed / 13),
            command: "stop".parse().ok(),
            version: Some(Version::new(seed / 17)),
            progress: [Sent, InDoubt, Failed, Missed, Overdue][(seed % 5) as usize],
            may_repeat: seed.is_multiple_of(2).then_some(true),
        })),
    }
}

pub(super) fn pending_clear(is_held: bool) -> PendingClear {
    let targets = Some(targets(DeviceRef::any("pump".parse().expect("a legal id"))));
    PendingClear { targets, is_held }
}

fn trigger() -> impl Strategy<Value = Trigger> {
    (any::<[u64; 2]>(), object()).prop_map(|([time, offset], readings)| Trigger {
        time: LogTime::new(time),
        offset: Offset::new(offset),
        readings,
        is_for_scopes: None,
    })
}

pub(super) fn plan() -> BoxedStrategy<Box<ActionPlan>> {
    let parts = (device_ref(), any::<(bool, u64)>(), option::of(trigger()));
    let plan = parts.prop_map(|(device, (has_on_clear, ttl_ms), trigger)| {
        let (targets, is_tracked) = (Some(targets(device)), (!has_on_clear).then_some(true));
        Box::new(ActionPlan {
            targets,
            has_on_clear,
            ttl_ms,
            trigger,
            is_tracked,
            is_paced: is_tracked,
            is_ending: is_tracked.filter(|_| ttl_ms.is_multiple_of(2)),
            may_repeat: (has_on_clear && ttl_ms.is_multiple_of(2)).then_some(true),
        })
    });
    plan.boxed()
}

fn sent() -> BoxedStrategy<Box<SentAction>> {
    let parts = (mailbox::new_command(), object(), any::<[u64; 3]>(), option::of(".{0,3}"));
    let sent = parts.prop_map(|(command, desired, [per_ms, expires, record], refusal)| {
        Box::new(SentAction {
            command: Some(Box::new(command)),
            desired: Some(desired),
            at_most: Budget { count: 2, per_ms },
            expires: LogTime::new(expires),
            record: Offset::new(record),
            refusal,
            generation: Some(GenerationId::new(record)),
            is_tracked: Some(true),
            is_paced: Some(true),
            may_repeat: record.is_multiple_of(2).then_some(true),
        })
    });
    sent.boxed()
}

pub(super) fn remote() -> BoxedStrategy<Box<RemoteAction>> {
    let latching = prop::sample::select(vec![Latching::No, Latching::Begins, Latching::Continues]);
    let request = prop_oneof![
        (sent(), latching).prop_map(|(action, latching)| ActionRequest::Raise(action, latching)),
        sent().prop_map(ActionRequest::Clear),
        Just(ActionRequest::Release),
        Just(ActionRequest::Missing),
        Just(ActionRequest::Withheld),
        any::<u64>().prop_map(|at| ActionRequest::Latch(LogTime::new(at))),
    ];
    let parts = (".{0,3}", any::<u64>().prop_map(Etag::new), device_id(), request, any::<bool>());
    let remote = parts.prop_map(|(rule, origin, sender, request, is_outside)| {
        Box::new(RemoteAction {
            rule,
            origin,
            sender,
            shards: shards(),
            request,
            is_outside,
            checked_start: None,
        })
    });
    remote.boxed()
}

pub(super) fn waiting() -> BoxedStrategy<DeviceChange> {
    let repeat = (mailbox::new_command(), object()).prop_map(|(command, desired)| {
        let (command, desired) = (Some(command), Some(desired));
        FollowUpStep::Repeat(Box::new(Repeat { command, desired, has_on_clear: true }))
    });
    let step = prop_oneof![Just(FollowUpStep::ReportDelay), Just(FollowUpStep::Forgo), repeat];
    let follow_up = (any::<[u64; 2]>(), step).prop_map(|([origin, sent], step)| {
        FollowUp { origin: Etag::new(origin), sent: LogTime::new(sent), step }.into()
    });
    let give_up = (".{0,3}", any::<[u64; 2]>(), ".{0,3}").prop_map(|(name, versions, reason)| {
        let [version, reported] = versions.map(Version::new);
        GiveUpWrite { name, version, reported, reason }.into()
    });
    let command = (mailbox::new_command(), any::<bool>())
        .prop_map(|(new, was_disabled)| GiveUpCommand { command: new.id, was_disabled }.into());
    prop_oneof![follow_up, give_up, command].boxed()
}

pub(super) fn event() -> BoxedStrategy<Event> {
    let result = prop_oneof![
        prop::sample::select(vec![
            ActionResult::Sent,
            ActionResult::Done,
            ActionResult::Expired,
            ActionResult::Pending,
            ActionResult::Confirmed
        ]),
        ".{0,3}".prop_map(ActionResult::Failed),
        ".{0,3}".prop_map(ActionResult::Skipped),
        ".{0,3}".prop_map(ActionResult::Refused),
    ];
    let parts = (".{0,3}", any::<(bool, u64)>(), result, device_id(), option::of(trigger()));
    let event = parts.prop_map(|(rule, (is_on_clear, offset), result, source, trigger)| {
        Event::RuleActed(Box::new(ActionRecord {
            rule,
            is_on_clear,
            result,
            command: "stop".parse().ok(),
            cause: Some((ShardId::FIRST, Offset::new(offset))),
            source: Some(source),
            trigger,
        }))
    });
    event.boxed()
}
