//! The facts of each operation. The shell loads, fences and admits a change by them alone.

use super::*;
use crate::alarm::Handling;
use crate::alarm::notices::{Details, News};
use crate::broker::{Login, NamedPart, Terms};
use crate::firmware::action::CampaignKey;
use crate::ids::{CommandSequence, NodeId};
use crate::mailbox::{Handover, Remark, Settlement};
use crate::shard::packed_patch::PackedPatch;
use crate::twin::Configured;
use crate::upload::UploadId;

/// `expected` names the facts that hold, in the order of their fields.
#[track_caller]
fn check(change: impl Into<DeviceChange>, expected: &str) {
    let change = change.into();
    let facts = change.facts();
    let all = [
        (facts.twin, "twin"),
        (facts.alarms, "alarms"),
        (matches!(facts.mail, Mail::IfAnyWait), "waiting-mail"),
        (matches!(facts.mail, Mail::IfAny), "any-mail"),
        (matches!(facts.mail, Mail::All), "all-mail"),
        (matches!(facts.mail, Mail::MetBy(_)), "met-mail"),
        (facts.registers, "registers"),
        (facts.remote, "remote"),
        (facts.will, "will"),
        (facts.epoch == Some(EPOCH), "epoch"),
        (facts.connects, "connects"),
        (facts.frees_room, "frees"),
        (facts.activity == Activity::Always, "active"),
        (facts.activity == Activity::IfSent, "active-if-sent"),
    ];
    let found: Vec<_> = all.into_iter().filter_map(|(holds, name)| holds.then_some(name)).collect();
    assert_eq!(found.join(" "), expected);
    assert_eq!(change.level(), FeatureLevel::FIRST);
}

#[test]
fn changes_of_the_registry_load_what_they_replace_and_only_removals_pass_a_full_disk() {
    let (if_match, removal) = (Condition::Any, "twin alarms any-mail registers remote");
    check(create(), "twin registers");
    check(
        Box::new(CreateChild { gateway: Sender::Session(EPOCH), create: create() }),
        "twin registers",
    );
    check(
        Update { if_match, status: None, status_reason: None, authentication: None },
        "waiting-mail",
    );
    check(Supplement { managed_by: None, reported: None }, "twin");
    check(delete(), &format!("{removal} frees"));
    check(
        Undelete { deletion: None, replaces: None, isolates: false },
        "twin alarms registers remote",
    );
    check(ForgetDeletions::ALL, "registers frees");
    check(provision(Reprovisioning::Keep), "twin waiting-mail registers remote");
    check(assign_elsewhere(), removal);
    check(ForgetRegistration { if_match }, "remote frees");
    check(KeepAsset::Register(GENERATION, Box::default()), "twin registers");
    check(SetHistoryCutoff::following(), "twin alarms all-mail");
    check(FollowRestore { restore: restore(Stage::Paused) }, "twin alarms waiting-mail");
    check(FollowRestore { restore: restore(Stage::Resuming) }, "waiting-mail");
}

#[test]
fn changes_of_a_connection_are_fenced_and_its_end_passes_a_full_disk_unless_it_brings_a_will() {
    let (epoch, login) = (EPOCH, Login { origin: ETAG, etag: ETAG, digest: 0 });
    let join = |device_type| {
        let terms = Terms { device_type, ..Terms::default() };
        Box::new(Join { connect: connect(), terms, shards: shards(1) })
    };
    check(connect(), "waiting-mail will connects active");
    check(join(None), "waiting-mail will connects active");
    check(join(Some(String::new())), "twin waiting-mail will connects active");
    check(Subscribe { epoch, subscriptions: [].into() }, "waiting-mail epoch active");
    check(Unsubscribe { epoch, channels: Vec::new() }, "epoch active");
    check(Disconnect { epoch, will: None, is_lost: true }, "waiting-mail will epoch frees");
    check(
        Disconnect { epoch, will: Some(Message("gone".into())), is_lost: false },
        "waiting-mail epoch",
    );
    check(Leave { epoch, publish_will: false, expiry_s: None }, "waiting-mail epoch frees");
    check(Interrupt { epoch, survived: None }, "frees");
    check(EndConnection, "waiting-mail frees");
    check(RevokeLogin { login, is_deleted: false }, "waiting-mail frees");
    check(RunSessionTimer, "will frees");
}

#[test]
fn all_that_ends_a_command_passes_a_full_disk_and_the_answers_of_a_device_are_activity() {
    let (epoch, sequence, credentials) = (EPOCH, CommandSequence::new(1), ETAG);
    let (settlement, remark) = (Settlement::Complete, Remark::Unconfirmed);
    let lock = Lock { generation: GENERATION, sequence, deliveries: 1 };
    check(command(), "met-mail active-if-sent");
    check(SettleCommand { epoch, sequence, settlement }, "all-mail epoch frees active");
    check(ConcludeCommand { epoch, sequence, remark }, "all-mail epoch frees active");
    check(HandOverCommand { epoch, sequence, handover: Handover::Once }, "all-mail epoch frees");
    check(FetchCommand { credentials, lock_ms: None, node: NodeId::new(1, 0) }, "all-mail active");
    check(SettleFetched { credentials, lock, settlement }, "all-mail frees active");
    check(PurgeCommands, "all-mail frees active-if-sent");
}

#[test]
fn messages_load_the_twin_only_for_a_patch() {
    let (epoch, sender, patch) = (EPOCH, Sender::Session(EPOCH), object("{a:1}"));
    let reported = vec![PackedPatch::new(&patch)];
    let named = |reported| {
        let (device, messages) = (id("a"), Vec::new());
        let part = NamedPart { device, generation: GENERATION, messages, reported, topics: None };
        RelayBatch { named: Some(Box::new(part)), ..relay_batch("a") }
    };
    check(Telemetry { sender, messages: Vec::new() }, "epoch");
    check(publish(Vec::new()), "epoch");
    check(Publish { reported: reported.clone(), ..publish(Vec::new()) }, "twin epoch");
    check(named(Vec::new()), "");
    check(named(reported), "twin");
    check(PatchReported { sender, expected: None, patch }, "twin epoch active");
    check(
        PatchShadow { epoch, expected_desired: None, desired: None, reported: None },
        "twin epoch active",
    );
    check(BeginUpload { credentials: ETAG, upload: UploadId::new(1), valid_ms: 9 }, "active");
    check(UpdateTwin::merge(None, None), "twin");
    check(Configure { twin: ETAG, configured: Configured::default(), desired: None }, "twin");
    let campaign = CampaignKey { start: NOW, name: String::new() };
    check(
        MoveAction { campaign, step: ActionStep::Enroll { phase: 1, forget: Vec::new() } },
        "twin",
    );
}

#[test]
fn rules_load_the_alarms_and_what_their_actions_change() {
    let (rule, desired) = (String::new, Some(object("{a:1}")));
    let acting = Raise { command: Some(command()), desired: desired.clone(), ..raise() };
    let at_most = acting.at_most;
    check(decide(0, Verdict::Clear), "alarms");
    check(decide(0, Verdict::Raise(Box::new(acting))), "twin alarms met-mail active-if-sent");
    check(decide(0, Verdict::ActOnClear(Box::new(raise()))), "alarms waiting-mail active-if-sent");
    check(HandleAlarm { rule: rule(), by: rule(), handling: Handling::Clear }, "alarms");
    check(
        Box::new(Notify {
            rule: rule(),
            raised: NOW,
            calls: Vec::new(),
            details: Details::default(),
        }),
        "alarms",
    );
    check(alarms::told(NOW, News::Raised), "alarms frees");

    let (expires, record, command) = (NOW, Offset::default(), Some(command()));
    let sent = SentAction {
        command,
        desired,
        at_most,
        expires,
        record,
        refusal: None,
        generation: None,
        is_tracked: None,
        is_paced: None,
        may_repeat: None,
    };
    let action = RemoteAction {
        rule: rule(),
        origin: ETAG,
        sender: id("a"),
        shards: shards(1),
        request: ActionRequest::Clear(Box::new(sent)),
        is_outside: false,
        checked_start: None,
    };
    let remote = RelayBatch { action: Some(Box::new(action)), ..relay_batch("b") };
    check(remote, "twin alarms met-mail active-if-sent");
}
