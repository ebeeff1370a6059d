//! Decisions about a campaign: those of the hub after a pass, and those of people. Each turns a state into the next one.

use super::gate::Comparison;
use super::pass::Tally;
use super::sentence::{devices, number};
use super::state::{Actions, State, Status};
use crate::definitions::{Campaign, OnHarm, Plan};
use crate::ids::LogTime;

/// What a person can do with a campaign.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Control {
    Pause,
    /// After a pause for harm, this accepts the failures so far, and the gate begins anew.
    Resume,
    /// Lets the next phase begin.
    Approve,
    /// Lets the campaign grow to this many devices.
    ApproveSize(u32),
    /// Begins the next phase now, although this one has not passed.
    Next,
    /// Gives each failed or lost device one more attempt.
    Retry,
    /// Takes back all offers, and asks the devices under way to stop. Updated devices keep the version.
    Cancel,
    /// Cancels, and returns each updated device to the version that it ran before.
    Rollback,
}

/// A campaign's next state, while it is worked out.
struct Next<'a> {
    plan: &'a Plan,
    state: State,
    now: LogTime,
}

/// The state after a complete pass.
pub fn decide(campaign: &Campaign, tally: &Tally, now: LogTime) -> State {
    let mut next = Next { plan: &campaign.plan, state: (*campaign.state).clone(), now };
    next.count(tally);
    let status = next.state.status;
    let is_quiet =
        tally.changes == 0 && is_done(tally.counts.total()) && is_done(tally.counts.rollbacks);
    match status {
        Status::Selecting | Status::AwaitingApproval if next.state.phase == 0 => next.select(tally),
        Status::Running | Status::AwaitingApproval | Status::Continuing => match next.harm() {
            Some(harm) => next.stop(&harm, campaign.plan.on_harm),
            None if status == Status::Running => next.advance(tally),
            None => {}
        },
        Status::Stopping if is_quiet => next.end(Status::Stopped),
        Status::Cancelling if is_quiet => next.end(Status::Cancelled),
        Status::RollingBack if is_quiet => next.end(Status::RolledBack),
        Status::Selecting
        | Status::Stopping
        | Status::Cancelling
        | Status::RollingBack
        | Status::Paused
        | Status::Completed
        | Status::Stopped
        | Status::Cancelled
        | Status::RolledBack => {}
    }
    next.finish()
}

/// The state after a person's decision. `by` names the person. The error says why it is not possible.
pub fn control(
    campaign: &Campaign,
    control: Control,
    by: &str,
    now: LogTime,
) -> Result<State, String> {
    let mut next = Next { plan: &campaign.plan, state: (*campaign.state).clone(), now };
    next.control(control, by)?;
    Ok(next.finish())
}

fn is_done(actions: Actions) -> bool {
    actions.waiting + actions.open == 0
}

impl Next<'_> {
    fn count(&mut self, tally: &Tally) {
        let Self { plan, state, .. } = self;
        let former = std::mem::replace(&mut state.counts, tally.counts.clone());
        if !tally.looks_for_newcomers {
            let counts = &mut state.counts;
            (counts.current, counts.incompatible) = (former.current, former.incompatible);
            counts.example = former.example;
        }
        if tally.is_observed && tally.gate.can_compare() {
            state.gate = tally.gate.compare(&plan.gate);
        }
        // Accepted failures that a retry has mended must not hide later ones.
        state.accepted_failures = state.accepted_failures.min(state.counts.total().failures());
    }

    fn select(&mut self, tally: &Tally) {
        let (members, counts) = (tally.counts.total().devices(), &tally.counts);
        if tally.has_enrolled && members > 0 {
            self.state.approved = self.state.approved.or(self.plan.devices_max).or(Some(members));
            self.state.counts.newcomers *= u32::from(self.plan.is_continuous);
            self.begin_phase(&format!("Selected {}", devices(members)));
        } else if self.plan.is_over_size(&self.state, counts) {
            if self.state.status == Status::Selecting {
                self.state.enter(Status::AwaitingApproval, self.growth(), self.now);
            }
        } else if members + counts.newcomers == 0 && !self.awaits_devices() {
            let reason = match &counts.example {
                _ if counts.current > 0 => None,
                Some(example) => Some(format!("The image fits none of the devices: {example}")),
                None => Some("No device matches the condition".to_owned()),
            };
            self.state.phase = self.plan.phases.len() as u8;
            self.state.approved = self.state.approved.or(self.plan.devices_max).or(Some(0));
            self.state.reason = reason.filter(|_| !self.plan.is_continuous);
            if self.state.reason.is_some() { self.end(Status::Stopped) } else { self.complete() }
        }
    }

    /// A continuous campaign keeps its phases for the first devices, unless some run the version already.
    fn awaits_devices(&self) -> bool {
        let counts = &self.state.counts;
        self.plan.is_continuous && counts.newcomers + counts.current == 0
    }

    fn phase(&self) -> Actions {
        let index = usize::from(self.state.phase).wrapping_sub(1);
        self.state.counts.phases.get(index).copied().unwrap_or_default()
    }

    /// The devices of this phase that must run the version for the soak time.
    fn needed(&self) -> u32 {
        let phase = self.phase();
        let left_out = phase.skipped + phase.failures().min(self.state.accepted_failures);
        let devices = u64::from(phase.devices() - left_out);
        (devices * u64::from(self.plan.success_percent)).div_ceil(100) as u32
    }

    /// Why the campaign must not go on, if anything speaks against it.
    fn harm(&self) -> Option<String> {
        let Self { plan, state, .. } = self;
        let (total, phase) = (state.counts.total(), self.phase());
        let mut gate = state.gate.iter().filter(|_| state.status.is_gated());
        if let Some(harmed) = gate.find(|comparison| comparison.shows_harm()) {
            return Some(harmed.sentence.clone());
        }
        let failed = |of: Actions, devices_named| {
            let silent = match of.lost {
                0 => String::new(),
                lost => format!(", {} of them without a result by the deadline", number(lost)),
            };
            format!("{} of {} failed{silent}", number(of.failures()), devices(devices_named))
        };
        let new = total.failures().saturating_sub(state.accepted_failures);
        let allowed = u64::from(total.begun()) * u64::from(plan.failure_percent);
        if new >= plan.failures_min && u64::from(new) * 100 > allowed {
            let (failed, limit) = (failed(total, total.begun()), plan.failure_percent);
            return Some(format!("{failed}, which is more than {limit} %"));
        }
        let can_pass = phase.waiting + phase.open + phase.succeeded >= self.needed();
        (state.status == Status::Running && !can_pass).then(|| {
            let (failed, needed) = (failed(phase, phase.devices()), plan.success_percent);
            format!("{failed}, so the phase cannot reach {needed} % success")
        })
    }

    fn stop(&mut self, harm: &str, on_harm: OnHarm) {
        let (status, phase) = (self.state.status, self.state.phase);
        // A few late devices are no reason to roll back a fleet that has passed all phases.
        let on_harm = if status == Status::Continuing { OnHarm::Pause } else { on_harm };
        let (verb, next) = match on_harm {
            OnHarm::Rollback => ("Stopped", Status::RollingBack),
            OnHarm::Stop => ("Stopped", Status::Stopping),
            OnHarm::Pause => ("Paused", Status::Paused),
        };
        let reason = format!("{verb} in phase {phase}: {harm}");
        self.state.paused_in = (next == Status::Paused).then_some(status);
        self.state.enter(next, format!("{reason}."), self.now);
        self.state.reason = Some(reason);
    }

    fn advance(&mut self, tally: &Tally) {
        if let Some(suspicion) = tally.gate.suspicion(self.plan, &self.state) {
            // An outage in the field looks the same, so a person decides about a rollback.
            self.stop(&suspicion, OnHarm::Pause);
            return;
        }
        let (phase, state) = (self.phase(), &self.state);
        let is_last = usize::from(state.phase) == self.plan.phases.len();
        let has_soaked = self.now.since_ms(state.phase_start) >= self.plan.soak_ms();
        let has_passed = phase.devices() == 0 || phase.soaked >= self.needed() && has_soaked;
        // The gate needs one pass to learn the times of the updates, for example at a new leader.
        let is_unseen = tally.gate.can_compare() && !tally.is_observed;
        if !has_passed || is_unseen || is_last && !is_done(state.counts.total()) {
            return;
        }
        let (updated, all) = (number(phase.succeeded), devices(phase.devices()));
        let compared = Comparison::worst(&state.gate).filter(|_| tally.is_observed);
        let compared = compared.map(|Comparison { sentence, .. }| format!("; {sentence}"));
        let compared = compared.unwrap_or_default();
        let passed = format!("Phase {} passed with {updated} of {all}{compared}", state.phase);
        if is_last {
            self.state.enter(Status::Running, format!("{passed}."), self.now);
            self.complete();
        } else if let Some(doubt) = self.doubt() {
            self.state.enter(Status::AwaitingApproval, doubt, self.now);
        } else if self.plan.needs_approval {
            self.state.enter(Status::AwaitingApproval, format!("{passed}."), self.now);
        } else {
            self.begin_phase(&passed);
        }
    }

    /// Why a person must look before the next phase. In the last one, no devices are left to compare with.
    fn doubt(&self) -> Option<String> {
        let phase = self.state.phase;
        if self.state.counts.total().succeeded == 0 && self.state.counts.total().waiting > 0 {
            return Some(format!("Phase {phase} is in doubt: no device has run the version."));
        }
        let is_next_last = usize::from(phase) + 1 == self.plan.phases.len();
        let worst = Comparison::worst(&self.state.gate)?;
        (is_next_last && worst.raises_doubt())
            .then(|| format!("Phase {phase} is in doubt: {}.", worst.sentence))
    }

    fn begin_phase(&mut self, cause: &str) {
        let state = &mut self.state;
        (state.phase, state.phase_start) = (state.phase + 1, self.now);
        state.enter(Status::Running, format!("{cause}. Phase {} begins.", state.phase), self.now);
    }

    fn complete(&mut self) {
        self.end(if self.plan.is_continuous { Status::Continuing } else { Status::Completed });
    }

    fn end(&mut self, status: Status) {
        self.state.status = status;
        self.state.enter(status, self.summary(), self.now);
    }

    fn control(&mut self, control: Control, by: &str) -> Result<(), String> {
        use Status::{AwaitingApproval, Completed, Continuing, Paused, Running, Selecting};
        let (state, now) = (&mut self.state, self.now);
        let (status, phase) = (state.status, state.phase);
        let is_last = usize::from(phase) == self.plan.phases.len();
        let is_going = status.is_going();
        match (control, status) {
            (Control::Pause, Selecting | Running | AwaitingApproval | Continuing) => {
                state.paused_in = Some(status);
                state.enter(Paused, format!("Paused by {by}."), now);
            }
            (Control::Resume, Paused) => {
                if state.reason.take().is_some() {
                    state.accepted_failures = state.counts.total().failures();
                    (state.phase_start, state.gate_start, state.gate) = (now, now, Vec::new());
                }
                let resumed = state.paused_in.take().unwrap_or(Running);
                state.enter(resumed, format!("Resumed by {by}."), now);
            }
            (Control::Approve, AwaitingApproval) if phase > 0 => {
                self.begin_phase(&format!("Approved by {by}"));
            }
            (Control::Approve, _) if is_going && self.plan.is_over_size(state, &state.counts) => {
                return Err(format!("{} Name the number of devices to approve", self.growth()));
            }
            (Control::ApproveSize(size), _) if is_going => {
                state.approved = Some(size);
                let next =
                    if (status, phase) == (AwaitingApproval, 0) { Selecting } else { status };
                state.enter(next, format!("Approved for {} by {by}.", devices(size)), now);
            }
            (Control::Next, Running | AwaitingApproval) if phase > 0 && !is_last => {
                self.begin_phase(&format!("Phase {phase} was cut short by {by}"));
            }
            (Control::Retry, Running | AwaitingApproval | Paused | Continuing | Completed) => {
                state.retries = state.retries.saturating_add(1).min(100);
                let next = if status == Completed { Running } else { status };
                state.enter(next, format!("Failed devices are retried for {by}."), now);
            }
            (Control::Retry, Status::RollingBack | Status::RolledBack) => {
                state.retries = state.retries.saturating_add(1).min(100);
                let text = format!("Failed rollbacks are retried for {by}.");
                state.enter(Status::RollingBack, text, now);
            }
            (Control::Cancel, _) if is_going || status == Status::RollingBack => {
                self.withdraw(Status::Cancelling, format!("Cancelled in phase {phase} by {by}"));
            }
            (Control::Rollback, _) if status != Status::RollingBack => {
                self.withdraw(Status::RollingBack, format!("Stopped in phase {phase} by {by}"));
            }
            _ => return Err(format!("that is not possible while it is {}", status.name())),
        }
        Ok(())
    }

    fn withdraw(&mut self, status: Status, reason: String) {
        self.state.enter(status, format!("{reason}."), self.now);
        (self.state.paused_in, self.state.reason) = (None, Some(reason));
    }

    fn finish(mut self) -> State {
        self.state.summary = self.summary();
        self.state
    }

    fn growth(&self) -> String {
        let counts = &self.state.counts;
        let all = devices(counts.total().devices() + counts.newcomers);
        let approved = number(self.state.approved.or(self.plan.devices_max).unwrap_or_default());
        format!("It would grow to {all}, and is approved for {approved}.")
    }

    fn summary(&self) -> String {
        let Self { plan, state, .. } = self;
        let (counts, total, phase) = (&state.counts, state.counts.total(), self.phase());
        let (version, rollbacks) = (plan.version(), counts.rollbacks);
        let of = |part: u32, all: u32| format!("{} of {}", number(part), devices(all));
        let running = total.succeeded.saturating_sub(rollbacks.succeeded);
        let updated = format!("{} run {version}.", of(running, total.devices()));
        let first = match state.status {
            Status::Selecting if self.awaits_devices() => {
                "Waiting for devices that match.".to_owned()
            }
            Status::Selecting => "Selecting devices.".to_owned(),
            Status::Running => {
                let (place, phases) = (state.phase, plan.phases.len());
                let updated = of(phase.succeeded, phase.devices());
                let soaked = number(phase.soaked);
                format!(
                    "Phase {place} of {phases}: {updated} run {version}, {soaked} for the soak time."
                )
            }
            Status::AwaitingApproval if state.phase == 0 => "It needs approval.".to_owned(),
            Status::AwaitingApproval => {
                let passed = || format!("Phase {} has passed.", state.phase);
                format!("{} The next one needs approval.", self.doubt().unwrap_or_else(passed))
            }
            Status::Paused if state.reason.is_none() => format!("Paused. {updated}"),
            Status::Stopping | Status::Cancelling => {
                format!("Waiting for {} to stop.", devices(total.open))
            }
            Status::RollingBack => "Rolling back.".to_owned(),
            Status::RolledBack => {
                format!("Rolled back {}.", of(rollbacks.succeeded, rollbacks.devices()))
            }
            Status::Completed | Status::Continuing if total.devices() == 0 => {
                format!("Nothing to update: {} had {version} already.", devices(counts.current))
            }
            Status::Continuing => format!("All phases have passed, and {updated}"),
            Status::Completed => format!("Completed: {updated}"),
            Status::Stopped | Status::Cancelled if total.devices() == 0 => String::new(),
            Status::Paused | Status::Stopped | Status::Cancelled => updated,
        };
        let is_going = state.status.is_going();
        let note = |count: u32, text: &str| {
            (is_going && count > 0).then(|| format!("{text}: {}.", devices(count)))
        };
        let sentences = [
            state.reason.as_ref().map(|reason| format!("{reason}.")),
            Some(first).filter(|first| !first.is_empty()),
            (is_going && plan.is_over_size(state, counts)).then(|| self.growth()),
            note(counts.blocked, "Waiting for an older campaign"),
            note(counts.outside_window, "Waiting for the maintenance window"),
            note(counts.without_rollback, "No image to roll back to"),
        ];
        sentences.into_iter().flatten().collect::<Vec<_>>().join(" ")
    }
}
