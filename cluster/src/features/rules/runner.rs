//! Runs the rules of one shard, until another node leads it or a rule without a scope changes.
//!
//! After the change of a scope's rule, the runner itself restarts its reading, when its schedule allows that.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use drover_core::alarm::BUDGET_DELAY_MS;
use drover_core::backoff::Backoff;
use drover_core::change::{Change, StreamChange};
use drover_core::definitions::{Definition, Kind};
use drover_core::ids::{LogTime, Offset};
use drover_core::level::FeatureLevel;
use drover_core::rules::{Decision, Transition};
use drover_core::run::Run;
use drover_core::stream::{RulesProgress, Stream};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use tracing::debug;

use super::inputs::{Inputs, POSTPONE_MS};
use super::reading::{Due, Passed, Reading, alarm_of};
use super::schedule::{COMMIT_WAIT_MS, NOTE_EVERY, Schedule, next_check, next_commit};
use super::state::Rules;
use super::{actions, pace};
use crate::clock::Clock as _;
use crate::consumers::metrics;
use crate::error::Error;
use crate::features::shelves;
use crate::hub::models::ActionCheck;
use crate::raft::timer_coalescing::sleep_aligned;
use crate::reads::gaps::Readers;
use crate::shard::consumer_states::RULES;
use crate::shard::leader::ShardLeader;
use crate::storage;
use crate::storage::records::state;

/// How often to read a stream whose last items concerned no rule.
const LOOK_EVERY: Duration = Duration::from_millis(50);
/// This many items at once mean that the shard is busy. Then the rules read larger batches, after this pause.
const BUSY_ITEMS: u64 = 16;
const BUSY_PAUSE: Duration = Duration::from_millis(5);
/// When an `onClear` that has found a full outbox is decided again.
const OUTBOX_WAIT_MS: u64 = 5_000;
/// The delays before a read or a change that has failed is repeated.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(5));

#[derive(Debug)]
pub(crate) struct Runner {
    pub(crate) leader: ShardLeader,
    pub(crate) rules: Rules,
    /// It has changed if `rules` are outdated.
    pub(super) newest: watch::Receiver<Vec<Arc<Definition>>>,
    pub(super) inputs: Inputs,
}

/// Why a reading has ended.
enum Ended {
    /// There are no rules any more, and all of their alarms are cleared.
    Finished,
    /// Another run was committed, perhaps one whose answer was lost, or the rules have changed: begin from what is committed.
    Overtaken,
}

impl Runner {
    pub(crate) async fn run(mut self) {
        self.leader.shared.consumer_states.forget_skips(self.leader.shard, Kind::Rule);
        let mut backoff = BACKOFF;
        loop {
            // A new leader may not have applied the last run yet. This also fails if the followers stall, while the term continues.
            if self.leader.catch_up().await.is_err() {
                sleep(backoff.next_delay()).await;
                continue;
            }
            if self.is_outdated() {
                self.rules.definitions.clone_from(&self.newest.borrow_and_update());
                self.leader.shared.consumer_states.forget_skips(self.leader.shard, Kind::Rule);
                self.inputs.forget_searches();
            }
            match self.read().await {
                Ok(Ended::Finished) => return,
                Ok(Ended::Overtaken) => {
                    debug!(shard = %self.leader.shard, "the rules begin again from the committed state");
                }
                Err(error) => {
                    self.leader.report_unreadable(RULES, &error);
                    sleep(backoff.next_delay()).await;
                }
            }
        }
    }

    fn is_outdated(&self) -> bool {
        self.newest.has_changed().unwrap_or(false)
    }

    /// Whether the rule of a decision was disabled or deleted, or has lost its owner. The next reading withdraws its alarms.
    fn has_stopped(&self, decision: &Decision) -> bool {
        let is_on = |it: &Arc<Definition>| {
            it.origin == decision.origin && it.rule().is_some_and(|rule| rule.is_enabled)
        };
        self.is_outdated()
            && self.rules.definitions.iter().any(is_on)
            && !self.newest.borrow().iter().any(is_on)
    }

    async fn read(&self) -> Result<Ended, storage::Error> {
        let store = self.leader.storage();
        let Stream { rules: progress, next, at: until, .. } =
            state::stream(store, self.leader.shard)?;
        if progress.next.is_none() {
            if !self.rules.any() {
                return Ok(Ended::Finished);
            }
            // The first rules begin here, even if this node fails at once.
            self.propose(Run { next: Some(next), until, ..run(progress.runs) }).await;
            return Ok(Ended::Overtaken);
        }
        let noted = self.rules.noted.lock().get(&self.leader.shard).copied();
        if let Some(noted) = noted.filter(|it| it.runs == progress.runs) {
            // New rules must not decide on the items that the former ones have passed.
            self.propose(Run { next: noted.next, until: noted.until, ..run(noted.runs) }).await;
            self.rules.noted.lock().remove(&self.leader.shard);
            return Ok(Ended::Overtaken);
        }
        self.follow(progress).await
    }

    /// Follows the stream from the committed position.
    async fn follow(&self, progress: RulesProgress) -> Result<Ended, storage::Error> {
        let (mut end, turns) = (self.leader.stream_end(), &self.rules.turns);
        let (mut schedule, mut newest) = (Schedule::begin(), self.newest.clone());
        let mut reading = self.begin(progress).await?;
        loop {
            if self.is_outdated()
                && !reading.has_decided()
                && schedule.may_restart(|| reading.has_waiting_actions())
            {
                self.rules.noted.lock().insert(self.leader.shard, reading.progress());
                return Ok(Ended::Overtaken);
            }
            reading.skip()?;
            let last_end = *end.borrow_and_update();
            reading.prefetch(last_end).await;
            let is_busy = reading.left(last_end) >= BUSY_ITEMS;
            let is_due = reading.due().is_some_and(|due| due <= self.leader.shared.clock.now());
            // Handing this thread's other tasks over takes longer than a few items do.
            let has_more = if is_busy || is_due {
                turns.take(|| reading.step()).await
            } else {
                reading.step()
            }?;
            if let Some(gap) = reading.gap.take() {
                self.leader.record_gap(gap).await?;
            }
            if !self.commit_due(&mut reading, &mut schedule).await? {
                return Ok(Ended::Overtaken);
            }
            self.report(&mut reading);
            if !self.save_due(&mut reading, &mut schedule).await? {
                return Ok(Ended::Overtaken);
            }
            if has_more {
                // Others may want to use this thread.
                tokio::task::yield_now().await;
                continue;
            }
            if !self.rules.any() {
                // New rules will begin with what comes after them.
                let is_committed = self.propose(run(reading.runs)).await;
                return Ok(if is_committed { Ended::Finished } else { Ended::Overtaken });
            }
            if !reading.is_concerned() {
                sleep_aligned(LOOK_EVERY).await;
            } else if is_busy {
                sleep(BUSY_PAUSE).await;
            }
            let (is_late, is_idle) = tokio::select! {
                grown = end.changed() => match grown {
                    Ok(()) => (false, false),
                    Err(_) => return Ok(Ended::Finished),
                },
                Ok(()) = newest.changed() => (false, false),
                () = self.until_due(&reading) => (true, false),
                () = schedule.until_next() => (false, true),
            };
            // Without new items, only an entry moves the time of the log.
            let is_current = if is_late {
                self.commit(&mut reading).await?
            } else if is_idle && schedule.take_commit() && reading.is_ahead() {
                self.commit_position(&mut reading, end.clone()).await
            } else {
                true
            };
            if !is_current {
                return Ok(Ended::Overtaken);
            }
        }
    }

    async fn begin(&self, progress: RulesProgress) -> Result<Reading<'_>, storage::Error> {
        let Self { leader, rules, .. } = self;
        let (store, tail, now) =
            (leader.storage(), leader.stream_tail(), leader.shared.clock.now());
        let begin =
            || Reading::begin(store, tail, leader.recent(), leader.shard, rules, progress, now);
        let mut reading = rules.turns.take(begin).await?;
        while rules.turns.take_for_scan(|| reading.meet()).await? {
            // A runner whose term has ended stops here.
            tokio::task::yield_now().await;
        }
        Ok(reading)
    }

    /// Tells operators how far the rules are. Their decisions are committed.
    fn report(&self, reading: &mut Reading<'_>) {
        for (rule, device) in reading.take_over_budget() {
            self.leader.shared.note_over_budget(self.leader.shard, Kind::Rule, &rule.name, &device);
        }
        let Passed { offsets, read, oldest } = reading.take_passed();
        let delay_ms = oldest.map_or(0, |oldest| self.leader.shared.clock.now().since_ms(oldest));
        if read > 0 {
            metrics::rules_read(read, delay_ms);
        }
        self.leader
            .shared
            .consumer_states
            .change(self.leader.shard, RULES, |state| state.delays.add(offsets, delay_ms));
    }

    /// Until time alone may have consequences.
    async fn until_due(&self, reading: &Reading<'_>) {
        match reading.due() {
            Some(due) => {
                sleep(Duration::from_millis(due.since_ms(self.leader.shared.clock.now()))).await;
            }
            None => std::future::pending().await,
        }
    }

    /// Commits all decisions, and commits or notes the position if that is due. False: another run was committed before.
    async fn commit_due(
        &self,
        reading: &mut Reading<'_>,
        schedule: &mut Schedule,
    ) -> Result<bool, storage::Error> {
        let now = Instant::now();
        let is_due = schedule.take_commit();
        while reading.has_decided() || is_due && reading.is_ahead() {
            if !self.commit(reading).await? {
                return Ok(false);
            }
            schedule.commit_at = None;
        }
        if schedule.note_at <= now && reading.is_ahead() {
            self.rules.noted.lock().insert(self.leader.shard, reading.progress());
            schedule.note_at = now + NOTE_EVERY;
        }
        if schedule.commit_at.is_none() && reading.is_ahead() {
            schedule.commit_at = Some(next_commit(self.leader.shared.clock.now()));
        }
        Ok(true)
    }

    /// Saves the state that is due. False: another run was committed before.
    async fn save_due(
        &self,
        reading: &mut Reading<'_>,
        schedule: &mut Schedule,
    ) -> Result<bool, storage::Error> {
        let ShardLeader { shared, shard, .. } = &self.leader;
        let is_new = reading.has_new() && reading.is_live();
        let mut is_committed = true;
        if is_new || schedule.check_at.take_if(|at| *at <= Instant::now()).is_some() {
            let stream = state::stream(self.leader.storage(), *shard)?;
            let (sources, from) = reading.replay();
            let is_due = !schedule.has_recent_checkpoint(stream.erased)
                || reading.needs_checkpoint()
                || from < stream.first
                || stream.may_lack(sources, from)
                || Readers::of(shared, *shard)?.is_at_risk(sources, from)?;
            is_committed = if is_due {
                schedule.checkpoint = Some((Instant::now(), stream.erased));
                self.save(reading).await
            } else {
                self.save_unrepeatable(reading).await
            };
        }
        if schedule.check_at.is_none() && reading.unsaved().is_some() {
            schedule.check_at = Some(next_check(shared.clock.now(), *shard));
        }
        if schedule.live_at.is_none() && reading.is_live() {
            schedule.live_at = Some(Instant::now());
        }
        Ok(is_committed)
    }

    /// Commits decisions, or only the position. False: another run was committed before.
    async fn commit(&self, reading: &mut Reading<'_>) -> Result<bool, storage::Error> {
        reading.add_delayed_actions()?;
        let Due { next, until, decisions: mut decided } = reading.take_due();
        // Of several identities with one id, only the last can still exist.
        let last: BTreeMap<_, _> =
            decided.iter().map(|it| (it.device.clone(), it.generation)).collect();
        decided.retain(|it| last.get(&it.device) == Some(&it.generation) && !self.has_stopped(it));
        if self.leader.shared.check_level(FeatureLevel::THIRD).is_err() {
            decided.retain(|it| !matches!(it.what, Transition::EscalateReturned(_)));
        }
        let commands = &self.leader.shared.config.commands;
        let mut check = ActionCheck::default();
        let mut changes = Vec::new();
        for (place, decision) in decided.iter().enumerate() {
            let group = reading.group_of(decision)?;
            if let Some((device, mut decide)) =
                actions::decide(decision, group, commands, &self.rules)
            {
                if self.leader.shared.check_level(FeatureLevel::SECOND).is_ok() {
                    decision.what.add_evidence(&mut decide.verdict);
                }
                self.leader.check_verdict(&device.id, &mut decide.verdict, &mut check)?;
                super::departures::refuse_if_left(&self.leader, &device.id, &mut decide)?;
                shelves::shelve_raise(&self.leader, &device.id, &mut decide)?;
                let is_ending = pace::is_ending(&decided[place..]);
                super::outcomes::track(&self.leader, decision, is_ending, &mut decide.verdict);
                changes.push((decision, (device, decide)));
            }
        }
        for decision in self.inputs.add_targets(&self.leader, &mut changes).await? {
            reading.postpone(decision, self.leader.shared.clock.now().plus_ms(POSTPONE_MS));
        }
        let decisions: Vec<_> = changes.into_iter().map(|(_, change)| change).collect();
        metrics::rules_decided(decisions.len());
        let (remembered, saved) = (reading.take_stale(), reading.checked.take());
        let mut run = Run { next: Some(next), until, decisions, remembered, saved, ..run(0) };
        actions::fit(&mut run, self.leader.shared.config.limits.entry_bytes_max);
        if !self.propose_next(reading, run).await {
            return Ok(false);
        }
        for decision in &decided {
            if let Some(due) = self.retry_at(decision)? {
                reading.postpone(decision, due);
            }
            reading.follow_returned(decision)?;
        }
        Ok(true)
    }

    /// When to decide again, if apply has left a committed action pending: the budget delays it, or an outbox is full.
    fn retry_at(&self, decision: &Decision) -> Result<Option<LogTime>, storage::Error> {
        let is_on_clear = matches!(decision.what, Transition::ActOnClear(_));
        let may_be_delayed = matches!(
            &decision.what,
            Transition::Raise { rule, .. } | Transition::Act(rule)
                if rule.on_clear.is_some() || rule.is_paced() && rule.acts()
        );
        if !is_on_clear && !may_be_delayed {
            return Ok(None);
        }
        let own = alarm_of(self.leader.storage(), self.leader.shard, decision)?;
        let Some(alarm) = own.filter(|it| it.is_active != is_on_clear) else { return Ok(None) };
        let now = self.leader.shared.clock.now();
        if let Some(due) = alarm.delay_after(decision.at) {
            return Ok(Some(due.min(now.plus_ms(BUDGET_DELAY_MS))));
        }
        let lacks_room = is_on_clear && alarm.pending_clear.as_ref().is_some_and(|it| !it.is_held);
        Ok(lacks_room.then(|| now.plus_ms(OUTBOX_WAIT_MS)))
    }

    /// Commits the position lazily. All decisions must be committed. False: another run was committed before.
    async fn commit_position(
        &self,
        reading: &mut Reading<'_>,
        mut end: watch::Receiver<Offset>,
    ) -> bool {
        let (leader, number) = (&self.leader, reading.runs);
        // If the rules change meanwhile, the next runner ends the wait before it begins its replay.
        self.rules.noted.lock().insert(leader.shard, reading.progress());
        let Due { next, until, .. } = reading.take_due();
        let run = Run { next: Some(next), until, saved: reading.checked.take(), ..run(number) };
        reading.runs = number.wrapping_add(1);
        let change = || StreamChange::RunRules(Box::new(run.clone()));
        let hurry = async {
            tokio::select! {
                biased;
                _ = end.changed() => {}
                () = self.until_due(reading) => {}
            }
            // Decisions must not wait. A repeat has no effect, but it takes the waiting run along.
            if state::stream(leader.storage(), leader.shard).is_ok_and(|it| it.rules.runs == number)
            {
                leader.commit(change()).await.ok();
            }
            std::future::pending::<bool>().await
        };
        let is_committed = tokio::select! {
            biased;
            answer = leader.commit_lazily(change(), COMMIT_WAIT_MS) => answer.is_ok(),
            never = hurry => never,
        };
        is_committed || self.propose(run).await
    }

    /// Saves what the rules remember. False: another run was committed before.
    async fn save(&self, reading: &mut Reading<'_>) -> bool {
        let Some(saved) = reading.unsaved() else { return true };
        loop {
            let (remembered, is_last) = reading.take_unsaved();
            let Due { next, until, .. } = reading.take_due();
            let saved = is_last.then(|| saved.clone());
            let run = Run { next: Some(next), until, remembered, saved, ..run(0) };
            let is_committed = self.propose_next(reading, run).await;
            if is_last || !is_committed {
                return is_committed;
            }
        }
    }

    /// Saves the states that a replay may not rebuild. False: another run was committed before.
    async fn save_unrepeatable(&self, reading: &mut Reading<'_>) -> bool {
        loop {
            let remembered = reading.take_unrepeatable();
            if remembered.is_empty() {
                return true;
            }
            let Due { next, until, .. } = reading.take_due();
            let run = Run { next: Some(next), until, remembered, ..run(0) };
            if !self.propose_next(reading, run).await {
                return false;
            }
        }
    }

    async fn propose_next(&self, reading: &mut Reading<'_>, run: Run) -> bool {
        let number = reading.runs;
        reading.runs = number.wrapping_add(1);
        self.propose(Run { number, ..run }).await
    }

    /// Proposes a run until it is answered. A repeat has no effect: it is refused, because the run is committed already.
    async fn propose(&self, mut run: Run) -> bool {
        if self.leader.shared.check_level(FeatureLevel::SECOND).is_err() {
            run.remove_ages();
        }
        let change = Change::Stream(StreamChange::RunRules(Box::new(run)));
        let mut backoff = BACKOFF;
        loop {
            match self.leader.propose(&change).await {
                Ok(()) => return true,
                Err(Error::Refused(_)) => return false,
                Err(error) => {
                    debug!(shard = %self.leader.shard, %error, "decisions of rules are not committed yet");
                    sleep(backoff.next_delay()).await;
                }
            }
        }
    }
}

/// A run that ends the rules, unless it is given a position.
fn run(number: u64) -> Run {
    Run {
        number,
        next: None,
        until: LogTime::default(),
        decisions: Vec::new(),
        remembered: Vec::new(),
        saved: None,
    }
}
