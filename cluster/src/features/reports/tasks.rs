//! The leader of the meta group sends each report when it is due, and then records that in the report.
//!
//! So a new leader loses no mail. It repeats one that was sent but not recorded, with the same id.

use std::sync::Arc;
use std::time::Duration;

use drover_core::change::Condition;
use drover_core::definitions::{Definition, Kind, Report, ReportState};
use drover_core::ids::{Etag, LogTime};
use futures::future::BoxFuture;
use tokio::sync::Mutex;
use tokio::time::{sleep, timeout};
use tracing::{debug, warn};

use super::due_times;
use super::mailing::{Mailing, Sender};
use crate::backoff::Backoff;
use crate::hub::cluster::Cluster;
use crate::leader_tasks::supervisor::{LeaderTask, MetaLeader, Plan};

/// After an outage or a jump of the clock, a report sends the mails of this many due times, the newest ones.
const OWED_MAX: usize = 7;
const RETRY_MIN: Duration = Duration::from_secs(5);
/// Also how late a report is if the clock jumps past its due time.
const PAUSE_MAX: Duration = Duration::from_mins(10);
const PROBLEM_CHARACTERS_MAX: usize = 500;

/// Runs each report that is enabled.
pub(super) struct SendReports {
    /// Reports run one at a time, because many are due at the same minute.
    turn: Arc<Mutex<()>>,
    _sender: Arc<Sender>,
}

impl SendReports {
    pub(super) fn new(sender: Arc<Sender>) -> Self {
        Self { turn: Arc::default(), _sender: sender }
    }
}

impl LeaderTask for SendReports {
    type Leader = MetaLeader;
    /// The name and the origin.
    type Key = (String, Etag);

    fn plan(&mut self, cluster: &Cluster) -> Plan<Self::Key> {
        let mut all = cluster.all_definitions(Kind::Report);
        all.retain(|it| it.report().is_some_and(|it| it.is_enabled) && !cluster.is_held());
        Plan::new(all.iter().map(|it| (it.name.clone(), it.origin)), false)
    }

    fn run(&self, cluster: Cluster, leader: MetaLeader, key: Self::Key) -> BoxFuture<'static, ()> {
        let (turn, (name, origin)) = (Arc::clone(&self.turn), key);
        Box::pin(Runner { cluster, leader, turn, name, origin }.run())
    }
}

struct Runner {
    cluster: Cluster,
    leader: MetaLeader,
    turn: Arc<Mutex<()>>,
    name: String,
    origin: Etag,
}

enum Step {
    /// The mail of this due time was accepted.
    Sent(LogTime),
    /// Nothing is due for this long.
    Idle(Duration),
    Failed(String),
}

/// A report without the progress that its runner records, and the etags of the definitions that it names.
type Inputs = (Report, [Option<Etag>; 3]);

impl Runner {
    async fn run(self) {
        let mut retries = Backoff::new(RETRY_MIN, PAUSE_MAX);
        loop {
            let inputs = self.inputs();
            let Some(step) = self.step().await else {
                sleep(RETRY_MIN).await;
                continue;
            };
            self.record(&step).await;
            let pause = match step {
                Step::Sent(_) => {
                    retries.reset();
                    continue;
                }
                Step::Idle(pause) => pause.min(PAUSE_MAX),
                Step::Failed(_) => retries.next_delay(),
            };
            if timeout(pause, self.until_changed(inputs)).await.is_ok() {
                retries.reset();
            }
        }
    }

    /// Sends the oldest mail that is owed. `None`: this task is about to be aborted, or the group has no majority.
    async fn step(&self) -> Option<Step> {
        let _turn = self.turn.lock().await;
        // After this barrier, the report and the user's rights are current.
        if !self.leader.still_leads().await {
            return None;
        }
        let definition = self.current()?;
        let report = definition.report().filter(|it| it.is_enabled)?;
        let recipient = match self.cluster.report_recipient(&definition) {
            Ok(recipient) => recipient,
            Err(problem) => return Some(Step::Failed(problem)),
        };
        let now = self.cluster.now();
        let (owed, next) = {
            let due =
                || due_times::after(report.timetable, &recipient.zone, done(&report.state, now));
            let owed: Vec<_> = due().take_while(|at| *at <= now).collect();
            let next = due().nth(owed.len());
            (owed, next)
        };
        let skipped = owed.len().saturating_sub(OWED_MAX);
        let Some(&at) = owed.get(skipped) else {
            let pause = next.map(|next| Duration::from_millis(next.since_ms(now)));
            return Some(Step::Idle(pause.unwrap_or(PAUSE_MAX)));
        };
        let sent = match self.cluster.mailing(&definition, recipient, at) {
            Ok(mailing) => self.cluster.deliver_report(Mailing { skipped, ..mailing }).await,
            Err(problem) => Err(problem),
        };
        Some(sent.map_or_else(Step::Failed, |()| Step::Sent(at)))
    }

    /// Retries until the step is durable, because the next step would otherwise send the same mail.
    async fn record(&self, step: &Step) {
        while let Some(definition) = self.current() {
            let Some(before) = definition.report().map(|it| &it.state) else { return };
            let state = state_after(before, step, self.cluster.now());
            if state == *before {
                return;
            }
            let document = state.added_to(definition.content.document().clone());
            let if_match = Condition::Match(definition.etag);
            let defined = self.cluster.define(Kind::Report, &self.name, if_match, document);
            if let Err(error) = Box::pin(defined).await {
                debug!(report = self.name, %error, "the state of a report will be written again");
                sleep(RETRY_MIN).await;
                continue;
            }
            if !state.problem.is_empty() {
                warn!(report = self.name, problem = state.problem, "a report cannot be sent");
            }
            return;
        }
    }

    fn current(&self) -> Option<Arc<Definition>> {
        let found = self.cluster.definition(Kind::Report, &self.name).ok();
        found.filter(|it| it.origin == self.origin)
    }

    fn inputs(&self) -> Option<Inputs> {
        let mut report = self.current()?.report()?.clone();
        report.state =
            ReportState { user_origin: report.state.user_origin, ..ReportState::default() };
        let etag =
            |kind: Kind, name: &str| self.cluster.definition(kind, name).ok().map(|it| it.etag);
        let etags = [
            etag(Kind::Statement, &report.statement),
            etag(Kind::User, &report.user),
            etag(Kind::Route, &report.contact),
        ];
        Some((report, etags))
    }

    async fn until_changed(&self, inputs: Option<Inputs>) {
        let mut newest = self.cluster.watch_definitions();
        newest.mark_unchanged();
        while self.inputs() == inputs {
            if newest.changed().await.is_err() {
                // The node stops.
                std::future::pending::<()>().await;
            }
        }
    }
}

/// A time that a wrong clock has recorded must not silence the report.
fn done(state: &ReportState, now: LogTime) -> LogTime {
    if state.done > now.plus_ms(LogTime::AHEAD_MS_MAX) { now } else { state.done }
}

fn state_after(before: &ReportState, step: &Step, now: LogTime) -> ReportState {
    let mut state = ReportState { done: done(before, now), problem: String::new(), ..*before };
    match step {
        Step::Sent(at) => (state.done, state.sent) = (state.done.max(*at), Some(now)),
        Step::Idle(_) => {}
        Step::Failed(problem) => {
            state.problem = problem.chars().take(PROBLEM_CHARACTERS_MAX).collect();
        }
    }
    state
}
