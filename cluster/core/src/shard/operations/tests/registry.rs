//! Identities that come, go and come back: assets, registrations, undeletes and restores.

use super::*;
use crate::assets::AssetProgress;
use crate::broker::Terms;
use crate::device::{Presence, Status};
use crate::ids::CommandSequence;
use crate::mailbox::Head;
use crate::twin::TwinUpdate;
use crate::upload::UploadId;

impl Shard {
    /// Undoes the oldest deletion.
    pub(super) fn undelete(&mut self, key: &str) {
        let deletion = self.records[key].deletions.as_ref().map(|all| all[0].stamp.offset);
        self.accept(key, Undelete { deletion, replaces: None, isolates: false });
    }
}

#[test]
fn an_asset_has_its_type_as_a_tag_stores_its_progress_and_counts_as_no_device() {
    let mut shard = Shard::with(&["pump"]);
    let progress = |kind: Option<&str>| {
        Box::new(AssetProgress { kind: kind.map(str::to_owned), ..AssetProgress::default() })
    };
    let register = |kind| KeepAsset::Register(GENERATION, progress(kind));
    for taken in ["pump", "pump/ai"] {
        let refusal = Refusal::DeviceAlreadyExists { device: id(taken) };
        assert_eq!(shard.refusal(taken, register(None)), Some(refusal));
    }
    for (key, kind, tags) in [
        ("hall", None, "{}"),
        ("line", Some("a"), "{deviceType:a}"),
        ("line", Some("b"), "{deviceType:b}"),
    ] {
        shard.accept(key, register(kind));
        assert_eq!(*shard.twin(key).tags, object(tags));
        assert_eq!(shard.device(key).asset, Some(progress(kind)));
    }
    let stored = Box::new(AssetProgress { digest: 7, ..AssetProgress::default() });
    let [live, late] = ["live", "late"].map(|text| Message(text.into()));
    let store = KeepAsset::Store(stored.clone(), vec![live.clone()], vec![late.clone()]);
    assert_eq!(shard.accept("hall", store).appended, [Item::Telemetry(live), Item::Import(late)]);
    assert_eq!(shard.device("hall").asset, Some(stored));
    shard.accept("hall", KeepAsset::Remove);
    assert_eq!(
        (shard.stream.assets.map(|it| it.identities), shard.stream.device_count),
        (Some(1), 1)
    );
}

#[test]
fn a_back_end_changes_the_tags_of_an_asset_but_not_its_type_or_its_identity() {
    let mut shard = Shard::with(&[]);
    let progress = AssetProgress { kind: Some("a".to_owned()), ..AssetProgress::default() };
    shard.accept("line", KeepAsset::Register(GENERATION, Box::new(progress)));
    let refusal = Some(Refusal::IsAsset { asset: id("line") });
    assert_eq!(shard.refusal("line", delete()), refusal);
    for (mode, tags, is_refused) in [
        (TwinUpdate::Merge, "{site:north}", false),
        (TwinUpdate::Merge, "{deviceType:b}", true),
        (TwinUpdate::Replace, "{site:north}", true),
        (TwinUpdate::Replace, "{deviceType:a}", false),
    ] {
        let update = UpdateTwin { mode, ..UpdateTwin::merge(Some(object(tags)), None) };
        assert_eq!(shard.refusal("line", update), refusal.clone().filter(|_| is_refused), "{tags}");
    }
}

#[test]
fn a_reset_drops_other_tags_and_a_return_from_another_hub_is_a_first_assignment() {
    let mut shard = Shard::with(&[]);
    shard.accept("pump", provision(Reprovisioning::Keep));
    shard.accept("pump", UpdateTwin::merge(Some(object("{site:north}")), None));
    shard.accept("pump", provision(Reprovisioning::Reset));
    assert!(shard.twin("pump").tags.is_empty());
    shard.accept("pump", assign_elsewhere());
    shard.accept("pump", provision(Reprovisioning::Keep));
    assert_eq!(
        shard.device("pump").registration.as_ref().map(|it| it.latest),
        Some(Assignment::Initial)
    );
}

#[test]
fn a_revoked_registration_can_be_forgotten_and_an_undelete_keeps_one_at_another_hub() {
    let mut shard = Shard::with(&["pump"]);
    shard.accept("pump", Delete { group: Some("line".to_owned()), ..delete() });
    shard.accept("pump", ForgetRegistration { if_match: Condition::Any });
    assert!(shard.records("pump").remote.is_none());
    shard.accept("pump", assign_elsewhere());
    shard.undelete("pump");
    assert!(shard.records("pump").remote.is_some());
}

#[test]
fn an_undeleted_device_keeps_its_identity_and_nothing_that_was_in_progress() {
    let mut shard = Shard::with(&["pump"]);
    let new = shard.device("pump").clone();
    shard.accept("pump/ai", create());
    shard.accept(
        "pump",
        Box::new(Join { connect: connect(), terms: Terms::default(), shards: shards(1) }),
    );
    shard.accept("pump", command());
    shard.accept("pump", BeginUpload { credentials: ETAG, upload: UploadId::new(1), valid_ms: 99 });
    shard.device("pump").controls = Some(vec![Control::default()]);
    shard.accept("pump", delete());
    shard.accept("pump/ai", ForgetDeletions::ALL);
    (shard.at, shard.stream.retired) = (NOW.next(), 50);
    shard.undelete("pump");
    let (etag, epoch) = (Etag::new(51), SessionEpoch::new(50));
    let presence = Presence { epoch, changed: Some(NOW), active: Some(NOW), ..Presence::default() };
    let mailbox = Head { last: CommandSequence::new(1), ..Head::default() };
    assert_eq!(
        *shard.device("pump"),
        Device { etag, status_updated: NOW.next(), presence, mailbox, ..new }
    );
    assert_eq!(shard.twin("pump").etag, etag);
}

#[test]
fn a_module_comes_back_only_if_it_went_with_its_device_and_has_the_present_status() {
    let mut shard = Shard::with(&["pump", "pump/ai", "pump/old"]);
    for key in ["pump/ai", "pump/old"] {
        shard.accept(key, delete());
    }
    shard.accept("pump/ai", Create { generation: GENERATION.next(), ..create() });
    shard.accept("pump", delete());
    shard.undelete("pump");
    assert_eq!(shard.device("pump/ai").generation, GENERATION.next());
    shard.device("pump").status = Status::Disabled;
    shard.undelete("pump/old");
    assert_eq!(shard.device("pump/old").status, Status::Disabled);
}

#[test]
fn deletions_are_forgotten_up_to_an_offset_inclusive() {
    let mut shard = Shard::with(&[]);
    let offsets = [(); 3].map(|()| {
        shard.accept("pump", create());
        shard.accept("pump", delete());
        shard.stream.next
    });
    shard.accept("pump", ForgetDeletions { through: offsets[1] });
    let left = shard.records("pump").deletions.iter().flatten().map(|it| it.stamp.offset);
    assert!(left.eq([offsets[2]]));
}

#[test]
fn an_undeleted_device_catches_up_on_a_restore_only_if_it_was_deleted_before() {
    for (deleted, last, version) in [(NOW.minus_ms(1), 100, 99), (NOW, 0, 1), (NOW.next(), 0, 1)] {
        let mut shard = Shard { at: deleted, ..Shard::with(&[]) };
        shard.accept("pump", create());
        shard.accept("pump", delete());
        shard.restore(restore(Stage::Resumed));
        shard.undelete("pump");
        assert_eq!(shard.device("pump").mailbox.last.get(), last);
        assert_eq!(shard.twin("pump").version.get(), version);
    }
}

#[test]
fn a_restore_renumbers_a_device_once_and_its_end_can_discard_the_waiting_commands() {
    let mut shard = Shard::with(&["pump", "idle"]);
    shard.accept("pump", command());
    for key in ["pump", "pump", "idle"] {
        shard.accept(key, FollowRestore { restore: restore(Stage::Paused) });
        let device = shard.device(key);
        assert_eq!((device.etag.get(), device.mailbox.held), (100, Some(NOW)));
    }
    let restore = Restore { discards_until: Some(NOW), ..restore(Stage::Resuming) };
    for (key, has_commands) in [("pump", true), ("idle", false)] {
        assert_eq!(shard.accept(key, FollowRestore { restore }).mailbox.is_some(), has_commands);
        let mailbox = &shard.device(key).mailbox;
        assert_eq!((mailbox.held, mailbox.waiting), (None, 0));
    }
}
