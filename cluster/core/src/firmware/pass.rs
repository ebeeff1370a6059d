//! A pass: the leader looks at each device of a campaign once, moves its action if that is due, and counts.
//!
//! A pass keeps only sums, so devices cost no memory. It enrolls and offers no more than the pass before it has found room for.
//! So a new leader begins with a pass that only counts, and a repeated pass does no harm.

use std::sync::Arc;

use super::action::{Action, ActionState, CampaignKey, Membership};
use super::candidate::Candidate;
use super::gate::{self, Windows};
use super::state::{Actions, Counts, State, Status};
use super::window::LocalTime;
use crate::definitions::{Campaign, Definition, Firmware, Kind, Plan};
use crate::ids::{FamilyHash, LogTime, ShardCount, ShardId};
use crate::operations::{ActionStep, MoveAction, NewOffer};
use crate::outages::Outages;

/// What a pass needs from outside the core.
pub trait Environment {
    fn definition(&self, kind: Kind, name: &str) -> Option<Arc<Definition>>;
    /// The present time in an IANA time zone; `None` if there is no such zone.
    fn local_time(&self, zone: &str) -> Option<LocalTime>;
    /// Unpredictable, because download URLs are made from it.
    fn random(&self) -> u64;
}

/// The result of a pass. It counts each action as it is after the pass's own changes.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Tally {
    pub counts: Counts,
    /// The actions that it has moved.
    pub changes: u32,
    /// The offers among them.
    pub offers: u32,
    pub(super) gate: gate::Tally,
    pub(super) is_observed: bool,
    pub(super) looks_for_newcomers: bool,
    /// It was allowed to enroll devices.
    pub(super) has_enrolled: bool,
    /// The status of the campaign during the pass.
    status: Option<Status>,
}

pub struct Pass<'a, E> {
    environment: &'a E,
    key: CampaignKey,
    plan: &'a Plan,
    state: &'a State,
    shard_count: ShardCount,
    now: LogTime,
    outages: Outages,
    windows: Option<Windows>,
    /// The devices that the gate has in reserve get no offers yet.
    holds_reserve: bool,
    /// How many devices each phase may still take.
    room: Vec<u32>,
    /// How many offers it may still make.
    offers: u32,
    /// Whether it closes the actions that will never be offered. There may be very many, so cancellations and rollbacks go first.
    is_sweeping: bool,
    tally: Tally,
}

impl<'a, E: Environment> Pass<'a, E> {
    /// `last`: the result of the pass just before, if this leader has completed it. `offers`: what the rate limit allows.
    pub fn new(
        environment: &'a E,
        (name, campaign): (&str, &'a Campaign),
        last: Option<&Tally>,
        offers: u32,
        shard_count: ShardCount,
        now: LogTime,
    ) -> Self {
        let (plan, state) = (&*campaign.plan, &*campaign.state);
        let status = state.status;
        let looks_for_newcomers = status.is_going() && (state.phase == 0 || plan.is_continuous);
        let may_enroll = looks_for_newcomers && status != Status::Paused;
        let counted = last.map(|last| &last.counts);
        let room = counted.filter(|last| may_enroll && !plan.is_over_size(state, last));
        let open = counted.map(|last| last.total().open + last.rollbacks.open);
        let at_once = open.map_or(0, |open| plan.at_once.unwrap_or(u32::MAX).saturating_sub(open));
        let windows = Windows::new(plan, state, last.map(|last| &last.gate), now);
        let is_sweeping = open == Some(0)
            && last.is_some_and(|last| last.status == Some(status))
            && (status != Status::RollingBack
                || counted.is_some_and(|it| it.rollbacks.waiting == 0));
        let phases = vec![Actions::default(); plan.phases.len()];
        Self {
            tally: Tally {
                counts: Counts { phases, ..Counts::default() },
                is_observed: windows.as_ref().is_some_and(Windows::are_matched),
                looks_for_newcomers,
                has_enrolled: room.is_some(),
                status: Some(status),
                ..Tally::default()
            },
            room: room.map(|last| plan.room(state, last)).unwrap_or_default(),
            offers: offers.min(at_once),
            key: campaign.key(name),
            environment,
            plan,
            state,
            shard_count,
            now,
            outages: Outages::default(),
            windows,
            holds_reserve: last.is_some_and(|last| {
                // A pass in which the gate was off has not looked for a queue.
                last.gate.has_queue() || !last.status.is_some_and(Status::is_gated)
            }),
            is_sweeping,
        }
    }

    /// When the gate observes devices in this pass.
    pub fn windows(&self) -> Option<&Windows> {
        self.windows.as_ref().filter(|windows| windows.are_open())
    }

    /// Takes the outages of the shard whose devices come next. They count neither towards the deadline nor as soak time.
    pub fn set_outages(&mut self, outages: Outages) {
        self.outages = outages;
    }

    /// Counts a device, and returns the change that is due. If that cannot be committed, drop the pass.
    pub fn look(&mut self, device: &Candidate) -> Option<MoveAction> {
        let step = match device.updates.of(&self.key) {
            Some(membership) => self.member(device, membership),
            None => self.newcomer(device),
        }?;
        self.tally.changes += 1;
        Some(MoveAction { campaign: self.key.clone(), step })
    }

    pub fn finish(self) -> Tally {
        self.tally
    }

    fn newcomer(&mut self, device: &Candidate) -> Option<ActionStep> {
        if !device.matches || !self.tally.looks_for_newcomers || self.newer(device).is_some() {
            return None;
        }
        if device.version.as_deref() == Some(self.plan.version()) {
            self.tally.counts.current += 1;
            return None;
        }
        if let Err(problem) = self.image(&self.plan.firmware, device, false) {
            self.tally.counts.incompatible += 1;
            let example = || format!("for {}, {problem}", device.device);
            self.tally.counts.example.get_or_insert_with(example);
            return None;
        }
        let Some(index) = self.draw_phase() else {
            self.tally.counts.newcomers += 1;
            return None;
        };
        self.tally.counts.phases[index].waiting += 1;
        let others = device.updates.0.iter().map(|other| &other.campaign);
        let mut forget: Vec<_> = others.filter(|key| self.status_of(key).is_none()).collect();
        forget.pop();
        let forget = forget.into_iter().cloned().collect();
        Some(ActionStep::Enroll { phase: index as u8 + 1, forget })
    }

    /// Selection sampling (Knuth, TAOCP 3.4.2): each phase gets exactly its number of devices, and any of them equally likely.
    fn draw_phase(&mut self) -> Option<usize> {
        let left: u32 = self.room.iter().sum();
        let mut drawn = self.environment.random().checked_rem(left.into())? as u32;
        let index = self.room.iter().position(|room| {
            let is_here = drawn < *room;
            drawn = drawn.saturating_sub(*room);
            is_here
        })?;
        self.room[index] -= 1;
        Some(index)
    }

    fn member(&mut self, device: &Candidate, membership: &Membership) -> Option<ActionStep> {
        let (update, status) = (&membership.update, self.state.status);
        let is_held = self.is_held(device);
        if let Some(windows) = self.windows.as_ref().filter(|_| !is_held) {
            self.tally.gate.add(windows, device, membership);
        }
        let is_rollback = membership.rollback.is_some()
            || status == Status::RollingBack && Self::needs_rollback(device, membership);
        let fresh = Action::waiting(self.now);
        let action =
            if is_rollback { membership.rollback.as_ref().unwrap_or(&fresh) } else { update };
        let is_wanted =
            if is_rollback { status == Status::RollingBack } else { !status.is_withdrawing() };
        let is_due_again = || {
            action.state.is_failure() && self.has_retry(action)
                || self.may_roll_back_again(device, membership)
        };
        let is_waiting = action.state == ActionState::Waiting || is_wanted && is_due_again();
        let step = match (is_waiting, is_wanted) {
            (false, _) => self.supervise(device, action, is_wanted),
            (true, true) => self.begin(device, membership, action, is_rollback, is_held),
            (true, false) => {
                self.is_sweeping.then(|| Move::to(ActionState::Skipped, "the campaign has ended"))
            }
        };
        let state = match &step {
            Some(Move::Offer(_)) => ActionState::Offered,
            Some(Move::To(ActionState::Lost, _)) if is_wanted && self.has_retry(action) => {
                ActionState::Waiting
            }
            Some(Move::To(state, _)) => *state,
            None if is_waiting => ActionState::Waiting,
            None => action.state,
        };
        self.count(device, membership, is_rollback, state);
        let (after, from) = (action.id(), action.state);
        Some(match step? {
            Move::Offer(offer) => ActionStep::Offer { is_rollback, after, from, offer },
            Move::To(to, detail) => ActionStep::Enter { is_rollback, after, from, to, detail },
        })
    }

    fn count(
        &mut self,
        device: &Candidate,
        of: &Membership,
        is_rollback: bool,
        state: ActionState,
    ) {
        let former = if of.update.offer.is_some() { &of.previous } else { &device.version };
        let can_roll_back = self.rollback_image(former.as_deref()).is_some();
        let has_soaked = self.has_passed(device, of.update.changed, self.plan.soak_ms())
            && !device.observed.is_awaited;
        let counts = &mut self.tally.counts;
        counts.without_rollback += u32::from(self.plan.rolls_back() && !can_roll_back);
        if is_rollback {
            counts.rollbacks.add(state);
        }
        let Some(phase) = counts.phases.get_mut(usize::from(of.phase).wrapping_sub(1)) else {
            return;
        };
        // A device may have installed an offer that was withdrawn. After its rollback it waits for nothing.
        let is_withdrawn = of.update.state == ActionState::Waiting;
        let update = if is_withdrawn { ActionState::Cancelled } else { of.update.state };
        phase.add(if is_rollback { update } else { state });
        phase.soaked += u32::from(of.update.state == ActionState::Succeeded && has_soaked);
    }

    /// Ends an open action that is overdue or not wanted any more.
    fn supervise(&self, device: &Candidate, action: &Action, is_wanted: bool) -> Option<Move> {
        let offer = action.offer.as_ref().filter(|_| action.state.is_open())?;
        let since = if action.state == ActionState::Cancelling { action.changed } else { offer.at };
        let to = match (action.state, is_wanted) {
            (ActionState::Offered, false) => ActionState::Cancelled,
            (ActionState::Offered, true) if !self.is_in_window(device) => ActionState::Waiting,
            (ActionState::Working, false) => ActionState::Cancelling,
            _ if self.has_passed(device, since, self.plan.deadline_ms()) => ActionState::Lost,
            _ => return None,
        };
        Some(Move::To(to, None))
    }

    /// Offers an action that waits, if nothing speaks against it.
    fn begin(
        &mut self,
        device: &Candidate,
        membership: &Membership,
        action: &Action,
        is_rollback: bool,
        is_held: bool,
    ) -> Option<Move> {
        let is_offering = matches!(
            self.state.status,
            Status::Running | Status::AwaitingApproval | Status::Continuing | Status::RollingBack
        );
        let is_resting =
            action.state.is_failure() && self.now.since_ms(action.changed) < self.plan.grace_ms();
        if !is_offering || membership.phase > self.state.phase || is_resting {
            return None;
        }
        let image = match self.chosen_image(device, membership, is_rollback) {
            Ok(image) => image,
            Err(problem) => return Some(Move::to(ActionState::Skipped, &problem)),
        };
        if is_held && !is_rollback || device.updates.open().is_some() {
            self.tally.counts.blocked += 1;
            return None;
        }
        if !self.is_in_window(device) {
            self.tally.counts.outside_window += 1;
            return None;
        }
        let windows = self.windows.as_ref().filter(|_| self.holds_reserve);
        if windows.is_some_and(|windows| windows.is_reserve(device, membership)) {
            return None;
        }
        self.offers = self.offers.checked_sub(1)?;
        self.tally.offers += 1;
        let token = format!("{:016x}{:016x}", self.environment.random(), self.environment.random());
        Some(Move::Offer(Box::new(NewOffer {
            content: image.firmware()?.offer(&image.name, &self.plan.url, device, &token),
            firmware: image.name.clone(),
            dialect: device.dialect,
            shard: ShardId::of(&device.device, self.shard_count).number(),
            shard_count: self.shard_count.get(),
            token,
        })))
    }

    /// The image to offer, or why the device is skipped.
    fn chosen_image(
        &self,
        device: &Candidate,
        membership: &Membership,
        is_rollback: bool,
    ) -> Result<Arc<Definition>, String> {
        let has_replaced_it = device.updates.open().is_some()
            || device.version.as_deref() != Some(self.plan.version());
        if let Some(newer) = self.newer(device).filter(|_| !is_rollback || has_replaced_it) {
            return Err(format!("the newer campaign {} has updated it", newer.name));
        }
        if is_rollback {
            let previous = membership.previous.as_deref();
            let missing =
                || format!("the hub has no image of {}", previous.unwrap_or("its former version"));
            return self.image(
                &self.rollback_image(previous).ok_or_else(missing)?.name,
                device,
                true,
            );
        }
        let is_first = membership.update.offer.is_none();
        if !device.is_enabled {
            return Err("it is disabled".to_owned());
        }
        if is_first && device.version.as_deref() == Some(self.plan.version()) {
            return Err("it runs the version already".to_owned());
        }
        if is_first && self.plan.is_continuous && !device.matches {
            return Err("it does not match the condition any more".to_owned());
        }
        self.image(&self.plan.firmware, device, !is_first)
    }

    /// A firmware's definition, or why it does not fit the device.
    fn image(
        &self,
        name: &str,
        device: &Candidate,
        from_any_version: bool,
    ) -> Result<Arc<Definition>, String> {
        let missing = || format!("the hub has no firmware {name}");
        let image = self.environment.definition(Kind::Firmware, name).ok_or_else(missing)?;
        let firmware: &Firmware = image.firmware().ok_or_else(missing)?;
        firmware.check_fit(device, from_any_version)?;
        Ok(image)
    }

    fn rollback_image(&self, previous: Option<&str>) -> Option<Arc<Definition>> {
        let find = |name: &str| self.environment.definition(Kind::Firmware, name);
        let own = previous.and_then(|version| find(&format!("{}:{version}", self.plan.product())));
        own.or_else(|| find(self.plan.rollback_to.as_deref()?))
    }

    /// Whether the device runs the new version, or may do so without having said it.
    fn needs_rollback(device: &Candidate, Membership { update, .. }: &Membership) -> bool {
        let Some(offer) = update.offer.as_ref().filter(|_| !update.state.is_open()) else {
            return false;
        };
        let may_run = update.state == ActionState::Lost && offer.is_seen;
        may_run || device.version.as_deref() == Some(offer.version())
    }

    /// Whether a rollback that was cancelled, or had no image, is possible now.
    fn may_roll_back_again(&self, device: &Candidate, membership: &Membership) -> bool {
        let state = membership.rollback.as_ref().map(|rollback| rollback.state);
        matches!(state, Some(ActionState::Skipped | ActionState::Cancelled))
            && Self::needs_rollback(device, membership)
            && self.chosen_image(device, membership, true).is_ok()
    }

    fn has_passed(&self, device: &Candidate, since: LogTime, length_ms: u64) -> bool {
        self.outages.of(FamilyHash::of(&device.device)).deadline(since, length_ms)
            <= self.now.max(since)
    }

    fn has_retry(&self, action: &Action) -> bool {
        u32::from(action.attempts) <= self.plan.retries + u32::from(self.state.retries)
    }

    fn is_in_window(&self, device: &Candidate) -> bool {
        self.plan.window.as_ref().is_none_or(|window| {
            let own = device.zone.as_deref().and_then(|zone| self.environment.local_time(zone));
            let time = own.or_else(|| self.environment.local_time(&window.zone));
            time.is_some_and(|time| window.is_open(time))
        })
    }

    /// Whether an older campaign still needs the device: to update it, or to compare it.
    fn is_held(&self, device: &Candidate) -> bool {
        let mut older = device.updates.0.iter().filter(|other| other.campaign < self.key);
        older.any(|other| {
            let state = other.action().state;
            self.status_of(&other.campaign).is_some_and(|status| {
                let is_unfinished = state == ActionState::Waiting || state.is_open();
                is_unfinished || status != Status::Continuing && state != ActionState::Skipped
            })
        })
    }

    /// A newer campaign that has made an offer to the device.
    fn newer<'d>(&self, device: &'d Candidate) -> Option<&'d CampaignKey> {
        device.updates.offered_last().map(|last| &last.campaign).filter(|last| **last > self.key)
    }

    /// `None`: the campaign has ended, or is deleted.
    fn status_of(&self, key: &CampaignKey) -> Option<Status> {
        let definition = self.environment.definition(Kind::Campaign, &key.name)?;
        let state = &definition.campaign()?.state;
        (state.start == key.start && !state.status.has_ended()).then_some(state.status)
    }
}

enum Move {
    Offer(Box<NewOffer>),
    /// With a detail.
    To(ActionState, Option<String>),
}

impl Move {
    fn to(state: ActionState, detail: &str) -> Self {
        Self::To(state, Some(detail.to_owned()))
    }
}
