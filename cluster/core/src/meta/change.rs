//! The changes of the meta state, and how they are applied.
//!
//! [`apply`] is total and deterministic like that of a shard. Definitions have records of their own. Where shards should live is
//! planned in `placement`.

use minicbor::{Decode, Encode};

use crate::audit::Audited;
use crate::definitions;
use crate::ids::{Etag, LogTime};
use crate::level::{self, FeatureLevel, LevelChange};
use crate::membership::{self, MembershipChange};
use crate::meta::{Meta, MetaRefusal, NAME_CHARACTERS_MAX};
use crate::placement::Placement;
use crate::restore::Restore;

/// A change that Raft replicates in the meta group.
#[derive(Debug, Clone, PartialEq, Encode, Decode)]
#[cbor(flat)]
pub enum MetaChange {
    /// The first state, with the first definitions.
    #[n(0)]
    Initialize(#[n(0)] Box<Meta>, #[n(1)] Vec<definitions::Change>),
    /// Changes the placement of these shards; others stay where they are. Refused unless the state has the version that the plan
    /// was made from.
    #[n(1)]
    Place {
        #[n(0)]
        expected_version: u64,
        #[n(1)]
        placement: Placement,
    },
    #[n(2)]
    Membership(#[n(0)] MembershipChange),
    #[n(3)]
    Level(#[n(0)] LevelChange),
    /// Gives the cluster a name for people. An empty name removes it.
    #[n(4)]
    Rename {
        #[n(0)]
        name: String,
    },
    /// All shards are filled from the backup: they are renumbered next. A repeat changes nothing.
    #[n(5)]
    EndRestore,
    /// A change of one definition. Definitions have records of their own: see [`definitions::apply`]. The leader fills in
    /// the guard.
    #[n(6)]
    Define(#[n(0)] definitions::Change, #[n(1)] definitions::Guard),
    /// Puts a definition of a backup, with its etags and times. It was admitted once, so it is not checked against the others again.
    #[n(7)]
    RestoreDefinition(#[n(0)] Box<definitions::Definition>),
    /// Turns the deleted route with this name into a route again.
    #[n(150)]
    UndeleteRoute {
        #[n(0)]
        name: String,
    },
    /// Removes the records with these indexes, both included, from the outbox of the audit log. The first shard has them.
    #[n(8)]
    ForgetAudit {
        #[n(0)]
        first: Etag,
        #[n(1)]
        last: Etag,
    },
    /// Begins a later stage of the last restore. A repeat changes nothing.
    #[n(120)]
    AdvanceRestore(#[n(0)] Restore),
}

impl MetaChange {
    /// The feature level that must be active before this may be proposed.
    pub fn level(&self) -> FeatureLevel {
        match self {
            Self::Rename { .. } => level::of_next_release().unwrap_or(FeatureLevel::FIRST),
            Self::Initialize(..)
            | Self::Place { .. }
            | Self::Membership(_)
            | Self::UndeleteRoute { .. }
            | Self::Level(_)
            | Self::ForgetAudit { .. }
            | Self::RestoreDefinition(_)
            | Self::AdvanceRestore(_)
            | Self::EndRestore => FeatureLevel::FIRST,
            Self::Define(change, _) => change.level(),
        }
    }
}

/// Checks the name of a cluster before a [`MetaChange::Rename`] is proposed.
pub fn check_cluster_name(name: &str) -> Result<(), MetaRefusal> {
    if name.chars().count() > NAME_CHARACTERS_MAX || name.chars().any(char::is_control) {
        return Err(MetaRefusal::InvalidClusterName { limit: NAME_CHARACTERS_MAX });
    }
    Ok(())
}

/// One log entry of the meta group.
#[derive(Debug, Clone, PartialEq, Encode, Decode)]
pub struct MetaEntry {
    #[n(0)]
    pub at: LogTime,
    #[n(1)]
    pub change: MetaChange,
    /// If the change is accepted, this goes to the outbox of the audit log.
    #[n(2)]
    pub audit: Option<Box<Audited>>,
}

/// Applies one change. The result is the new version; a refusal changes nothing.
pub fn apply(
    state: &mut Option<Meta>,
    change: &MetaChange,
    at: LogTime,
) -> Result<u64, MetaRefusal> {
    let meta = match (change, &mut *state) {
        (MetaChange::Initialize(..), Some(meta)) => {
            return Err(MetaRefusal::AlreadyInitialized { cluster_id: meta.cluster_id.clone() });
        }
        (MetaChange::Initialize(initial, _), None) => state.insert(Meta::clone(initial)),
        (_, None) => return Err(MetaRefusal::NotInitialized),
        (change, Some(meta)) => {
            meta.apply(change, at)?;
            meta
        }
    };
    meta.version = meta.version.wrapping_add(1);
    Ok(meta.version)
}

impl Meta {
    fn apply(&mut self, change: &MetaChange, at: LogTime) -> Result<(), MetaRefusal> {
        match change {
            // `Initialize` is handled by the other `apply`. `Define` changes definitions, which have records of their own.
            MetaChange::Initialize(..)
            | MetaChange::UndeleteRoute { .. }
            | MetaChange::Define(..)
            | MetaChange::RestoreDefinition(_)
            | MetaChange::ForgetAudit { .. } => Ok(()),
            MetaChange::Place { expected_version, placement } => {
                self.place(*expected_version, placement)
            }
            MetaChange::Membership(change) => {
                if let MembershipChange::PlanMoves { expected_version, .. } = change {
                    self.check_version(*expected_version)?;
                }
                if let MembershipChange::Join(joining) = change {
                    level::check(self, joining.supports)?;
                }
                membership::apply(self, change, at)?;
                if let MembershipChange::Recover { .. } = change {
                    self.begin_renumbering(at);
                }
                Ok(())
            }
            MetaChange::Level(change) => Ok(level::apply(self, *change)?),
            MetaChange::Rename { name } => {
                self.name.clone_from(name);
                Ok(())
            }
            MetaChange::EndRestore => {
                if self.restoring.take().is_some() {
                    self.begin_renumbering(at);
                }
                Ok(())
            }
            MetaChange::AdvanceRestore(next) => {
                if self.restore.is_some_and(|it| it.at == next.at && it.stage < next.stage) {
                    self.restore = Some(*next);
                    self.copy_of.take_if(|_| !next.is_paused());
                }
                Ok(())
            }
        }
    }

    fn check_version(&self, expected: u64) -> Result<(), MetaRefusal> {
        if expected == self.version {
            return Ok(());
        }
        Err(MetaRefusal::VersionMismatch { expected, current: self.version })
    }

    fn place(&mut self, expected: u64, placement: &Placement) -> Result<(), MetaRefusal> {
        self.check_version(expected)?;
        self.placement.extend(placement.iter().map(|(shard, nodes)| (*shard, nodes.clone())));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::ids::ShardId;
    use crate::ids::{NodeId, ShardCount};
    use crate::level::Levels;
    use crate::membership::Membership;
    use crate::restore::{self, Stage};

    const AT: LogTime = LogTime::new(1);

    fn initial() -> Meta {
        Meta {
            cluster_id: "c1".to_owned(),
            name: String::new(),
            shard_count: ShardCount::new(4).expect("a legal count"),
            replication_factor: 3,
            members: BTreeMap::new(),
            placement: Placement::new(),
            membership: Membership::default(),
            levels: Levels::default(),
            restoring: None,
            restore: None,
            etag_base: None,
            copy_of: None,
            ancestor: None,
            version: 0,
        }
    }

    fn initialized() -> Option<Meta> {
        let mut state = None;
        apply(&mut state, &MetaChange::Initialize(Box::new(initial()), Vec::new()), AT)
            .expect("there is none yet");
        state
    }

    fn rename(state: &mut Option<Meta>, name: &str) -> Result<u64, MetaRefusal> {
        apply(state, &MetaChange::Rename { name: name.to_owned() }, AT)
    }

    #[test]
    fn a_cluster_is_initialized_once() {
        let mut state = None;
        assert_eq!(rename(&mut state, "North"), Err(MetaRefusal::NotInitialized));
        let initialize = MetaChange::Initialize(Box::new(initial()), Vec::new());
        assert_eq!(apply(&mut state, &initialize, AT), Ok(1));
        let refusal = MetaRefusal::AlreadyInitialized { cluster_id: "c1".to_owned() };
        assert_eq!(apply(&mut state, &initialize, AT), Err(refusal));
    }

    #[test]
    fn a_restored_cluster_is_restored_until_that_is_said_to_be_over() {
        let restoring = Meta { restoring: Some("b1".to_owned()), ..initial() };
        let mut state = None;
        apply(&mut state, &MetaChange::Initialize(Box::new(restoring), Vec::new()), AT)
            .expect("no cluster yet");
        assert_eq!(state.as_ref().and_then(|meta| meta.restoring.as_deref()), Some("b1"));
        for _ in 0..2 {
            apply(&mut state, &MetaChange::EndRestore, AT).expect("a repeat is no mistake");
            assert_eq!(state.as_ref().and_then(|meta| meta.restoring.clone()), None);
        }
    }

    #[test]
    fn the_name_of_a_cluster_is_checked_before_it_is_proposed_and_not_by_apply() {
        check_cluster_name("a\u{7}").expect_err("a control character");
        check_cluster_name(&"ä".repeat(64)).expect("64 characters");
        let long = "ä".repeat(65);
        check_cluster_name(&long).expect_err("too long");
        let mut state = initialized();
        rename(&mut state, &long).expect("a later build may allow it");
        assert_eq!(state.expect("a cluster").name, long);
    }

    #[test]
    fn a_plan_from_an_older_state_is_refused() {
        let mut state = initialized();
        let shard = ShardId::new(1, ShardCount::new(4).expect("legal")).expect("legal");
        let placement = Placement::from([(shard, vec![NodeId::new(1, 0)])]);
        let place =
            |expected_version| MetaChange::Place { expected_version, placement: placement.clone() };
        assert_eq!(apply(&mut state, &place(1), AT), Ok(2));
        assert_eq!(state.as_ref().map(|meta| &meta.placement), Some(&placement));
        let refusal = MetaRefusal::VersionMismatch { expected: 1, current: 2 };
        assert_eq!(apply(&mut state, &place(1), AT), Err(refusal));
    }

    #[test]
    fn a_restore_only_advances_and_holds_the_cluster_until_it_resumes() {
        let mut state = Some(Meta { restoring: Some("b1".to_owned()), ..initial() });
        state.as_mut().unwrap().copy_of = Some("c0".to_owned());
        assert!(state.as_ref().unwrap().is_restoring() && !initial().is_restoring());
        let at = restore::EARLIEST.plus_ms(2);
        let of = |stage| Restore { at, stage, discards_until: None };
        let advance = MetaChange::AdvanceRestore;
        for (change, stage, is_restoring, is_paused) in [
            (MetaChange::EndRestore, Stage::Renumbering, true, true),
            (advance(Restore { at: AT, ..of(Stage::Paused) }), Stage::Renumbering, true, true),
            (advance(of(Stage::Paused)), Stage::Paused, false, true),
            (
                advance(Restore { discards_until: Some(at), ..of(Stage::Paused) }),
                Stage::Paused,
                false,
                true,
            ),
            (advance(of(Stage::Resuming)), Stage::Resuming, false, false),
            (advance(of(Stage::Paused)), Stage::Resuming, false, false),
        ] {
            apply(&mut state, &change, at).expect("it is never refused");
            let meta = state.as_ref().unwrap();
            assert_eq!((meta.restore, meta.etag_base), (Some(of(stage)), Some(500)));
            assert_eq!(meta.copy_of.is_some(), is_paused);
            assert_eq!(
                (meta.is_restoring(), meta.paused_restore()),
                (is_restoring, is_paused.then(|| of(stage)))
            );
        }
    }
}
