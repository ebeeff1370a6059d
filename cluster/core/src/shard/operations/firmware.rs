//! Campaigns move the actions of devices, and so do the reports of devices.

use std::sync::Arc;

use minicbor::{Decode, Encode};

use super::{Facts, Operation, UpdateTwin};
use crate::document::Object;
use crate::event::{ActionChange, Event};
use crate::firmware::action::{self, Action, ActionState, CampaignKey, Membership, Offer};
use crate::firmware::dialect::{self, Dialect};
use crate::refusal::Refusal;
use crate::subject::Subject;

/// Planned by a [`Pass`](crate::firmware::pass::Pass). It does nothing if the action has changed since, so it may be repeated.
#[derive(Debug, Clone, PartialEq, Encode, Decode)]
pub struct MoveAction {
    #[n(0)]
    pub campaign: CampaignKey,
    #[n(1)]
    pub step: ActionStep,
}

/// `after` and `from` are the id and the state that the pass has seen.
#[derive(Debug, Clone, PartialEq, Encode, Decode)]
#[cbor(flat)]
pub enum ActionStep {
    /// The device joins the campaign. Its memberships in the ended campaigns of `forget` are dropped.
    #[n(0)]
    Enroll {
        #[n(0)]
        phase: u8,
        #[n(1)]
        forget: Vec<CampaignKey>,
    },
    #[n(1)]
    Offer {
        #[n(0)]
        is_rollback: bool,
        #[n(1)]
        after: Option<u32>,
        #[n(2)]
        from: ActionState,
        #[n(3)]
        offer: Box<NewOffer>,
    },
    #[n(2)]
    Enter {
        #[n(0)]
        is_rollback: bool,
        #[n(1)]
        after: Option<u32>,
        #[n(2)]
        from: ActionState,
        #[n(3)]
        to: ActionState,
        #[n(4)]
        detail: Option<String>,
    },
}

#[derive(Debug, Clone, PartialEq, Encode, Decode)]
pub struct NewOffer {
    #[n(0)]
    pub firmware: String,
    #[n(1)]
    pub token: String,
    #[n(2)]
    pub dialect: Dialect,
    /// What the dialect writes into the desired properties, without the action's id.
    #[n(3)]
    pub content: Object,
    /// The device's shard and the number of shards, which make the id unique.
    #[n(4)]
    pub shard: u32,
    #[n(5)]
    pub shard_count: u32,
}

impl MoveAction {
    /// What it writes into the desired properties, unless that is small.
    pub fn content(&self) -> Option<&Object> {
        if let ActionStep::Offer { offer, .. } = &self.step { Some(&offer.content) } else { None }
    }

    /// The membership, if its action is still the one that the pass has seen.
    fn unchanged(
        &self,
        subject: &Subject<'_>,
        is_rollback: bool,
        seen: (Option<u32>, ActionState),
    ) -> Option<Membership> {
        let mut membership = subject.twin().updates.as_ref()?.of(&self.campaign)?.clone();
        if is_rollback && !membership.update.state.is_open() {
            membership.rollback.get_or_insert(Action::waiting(subject.at));
        }
        let action = membership.action();
        let is_same = (action.id(), action.state) == seen;
        (is_same && membership.rollback.is_some() == is_rollback).then_some(membership)
    }
}

impl Operation for MoveAction {
    type Answer = ();
    fn facts(&self) -> Facts<'_> {
        Facts { twin: true, ..Facts::NONE }
    }

    fn apply(&self, subject: &mut Subject<'_>) -> Result<(), Refusal> {
        let was_connected = subject.device()?.presence.connected_since.is_some();
        let at = subject.at;
        match &self.step {
            ActionStep::Enroll { phase, forget } => {
                let updates = &mut subject.twin_mut().updates.get_or_insert_default().0;
                updates
                    .retain(|one| !forget.contains(&one.campaign) || one.action().state.is_open());
                if let Err(place) = updates.binary_search_by(|one| one.campaign.cmp(&self.campaign))
                {
                    let membership = Membership {
                        campaign: self.campaign.clone(),
                        phase: *phase,
                        was_connected,
                        previous: None,
                        update: Action::waiting(at),
                        rollback: None,
                    };
                    updates.insert(place, membership);
                }
            }
            ActionStep::Offer { is_rollback, after, from, offer } => {
                let is_free = subject.twin().updates.iter().all(|all| all.open().is_none());
                let unchanged = self.unchanged(subject, *is_rollback, (*after, *from));
                if let Some(membership) = unchanged.filter(|_| is_free) {
                    make_offer(subject, membership, offer);
                }
            }
            ActionStep::Enter { is_rollback, after, from, to, detail } => {
                if let Some(mut membership) = self.unchanged(subject, *is_rollback, (*after, *from))
                {
                    let action = membership.action_mut();
                    let is_withdrawn = *to == ActionState::Waiting;
                    action.attempts = action.attempts.saturating_sub(u8::from(is_withdrawn));
                    action.enter(*to, detail.clone(), at);
                    store(subject, membership, false);
                }
            }
        }
        Ok(())
    }
}

fn make_offer(subject: &mut Subject<'_>, mut membership: Membership, new: &NewOffer) {
    let (at, issued) = (subject.at, subject.stream.actions.get_or_insert_default());
    let id = action::next_id(issued, new.shard, new.shard_count);
    if membership.update.offer.is_none() {
        membership.previous = dialect::version(&subject.twin().reported.properties);
    }
    let action = membership.action_mut();
    let (firmware, token) = (new.firmware.clone(), new.token.clone());
    action.offer = Some(Offer { id, at, firmware, token, dialect: new.dialect, is_seen: false });
    action.attempts = action.attempts.saturating_add(1);
    action.enter(ActionState::Offered, None, at);
    let patch = new.dialect.offer(id, &new.content);
    if UpdateTwin::merge(None, Some(patch)).write(subject).is_err() {
        let detail = "its desired properties have no room for the offer".to_owned();
        action.enter(ActionState::Failed, Some(detail), at);
    }
    store(subject, membership, false);
}

/// Moves the device's newest action, if this patch of its reported properties says something about it.
pub(super) fn hear(subject: &mut Subject<'_>, patch: &Object) {
    let twin = subject.twin();
    let Some(former) = twin.updates.as_ref().and_then(|all| all.offered_last()) else { return };
    let reported = &twin.reported.properties;
    let Some(report) = dialect::report(patch, twin) else { return };
    let mut membership = former.clone();
    membership.hear(&report, dialect::version(reported).as_deref(), subject.at);
    if membership != *former {
        store(subject, membership, true);
    }
}

/// Replaces a membership. If the device must not go on with its action, the offer leaves the desired properties.
fn store(subject: &mut Subject<'_>, membership: Membership, is_reported: bool) {
    let mut all = subject.twin_mut().updates.iter_mut().flat_map(|updates| &mut updates.0);
    let Some(stored) = all.find(|one| one.campaign == membership.campaign) else { return };
    let former = std::mem::replace(stored, membership.clone());
    let (before, action) = (former.action(), membership.action());
    let is_on_offer = |state: ActionState| state.is_open() && state != ActionState::Cancelling;
    if let Some(offer) = &action.offer
        && before.state.is_open()
        && (is_on_offer(before.state) || !action.state.is_open())
        && !is_on_offer(action.state)
    {
        let has_ended = is_reported || before.state == ActionState::Cancelling;
        let patch =
            offer.dialect.withdrawal(offer.id, has_ended, &subject.twin().desired.properties);
        // It makes the properties smaller, so it is never refused.
        patch.map(|patch| UpdateTwin::merge(None, Some(patch)).write(subject));
    }
    if (before.id(), before.state) != (action.id(), action.state) {
        changed(subject, &membership);
    }
}

/// The action of this membership has entered another state.
fn changed(subject: &mut Subject<'_>, membership: &Membership) {
    let action = membership.action();
    subject.notify(Event::FirmwareChanged(Arc::new(ActionChange {
        campaign: membership.campaign.name.clone(),
        phase: membership.phase,
        is_rollback: membership.rollback.is_some(),
        state: action.state,
        offer: action.offer.as_ref().map(|offer| (offer.id, offer.firmware.clone())),
        detail: action.detail.clone(),
    })));
}
