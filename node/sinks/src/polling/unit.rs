//! One unit of a host: when it is polled, what a poll stores, and the session of its device. `writes` has the rest.

use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use drover_cluster::Error;
use drover_cluster::hub::session::Session;
use drover_cluster::sessions::DELIVERIES_MAX;
use drover_cluster::sessions::commands::Unsent;
use drover_cluster::wire::message::Content;
use drover_core::change::{Refusal, Sender};
use drover_core::definitions::DeviceType;
use drover_core::delivery::Delivery;
use drover_core::device::{Channel, Qos, Status};
use drover_core::documents::{iso_time, members, text};
use drover_core::ids::{DeviceId, LogTime};
use drover_core::json::render_object;
use drover_core::operations::UpdateTwin;
use drover_types::metrics::count_polls;
use drover_types::polling::{Deadline, Point as _, Setpoint};
use futures::FutureExt as _;
use tokio::sync::{Mutex, MutexGuard, mpsc};
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::CHECK_PERIOD;
use super::host::{Deliveries, Host, note, spec};
use super::protocol::{Progress, Protocol, Raw, Sample};
use super::waiting::{WATCH_PERIOD, Watched};

/// After this many polls without a response, a unit is disconnected.
const MISSES_MAX: u32 = 3;
/// A unit without a session is tried again after this many times the duration of its failure, so that it takes little of the line.
const RETRY_FACTOR: u32 = 10;
const RETRY_PERIOD_MAX: Duration = Duration::from_secs(30);
/// How soon a unit is polled while a write waits for it to respond.
const STALLED_PERIOD: Duration = Duration::from_secs(1);
/// How soon a missed action is considered again, if its rule has no fresh sample.
const REPEAT_PERIOD: Duration = Duration::from_secs(10);
const DISABLED: &str = "the unit is disabled, so it is neither polled nor written";
/// A timer may fire this much before the cluster's clock says so.
const EARLY_MS: u64 = 20;
/// A node remembers four problems of a device. One is left for writes.
const PROBLEMS_MAX: usize = 3;
/// A sample waits for those of other units until the next multiple of this time at most.
const GATHER_MS: u64 = 250;

/// Polls begin at the multiples of their period, so that the samples of many hosts share a log entry and an fsync.
fn until_next_poll(start: LogTime, every_ms: u64) -> Duration {
    Duration::from_millis(EARLY_MS + every_ms - (start.get() + EARLY_MS) % every_ms)
}

/// Lets the units that wait for their turn poll first, so that the samples of a host share a log entry too.
async fn gather(turn: &Mutex<()>, now: LogTime) {
    drop(timeout(Duration::from_millis(GATHER_MS - now.get() % GATHER_MS), turn.lock()).await);
}

pub(super) struct Unit<'a, P: Protocol> {
    pub(super) host: &'a Host<P>,
    pub(super) watched: &'a Watched<'a, P>,
    pub(super) device: DeviceId,
    /// One for each writable value, with its index in the map.
    pub(super) setpoints: Vec<(usize, Setpoint<P::Point>)>,
    /// `None`: the unit is disconnected.
    pub(super) link: Option<Link>,
    /// A write has met silence. Further ones wait until a poll gets a response.
    pub(super) is_stalled: bool,
    /// A write may have outdated the values that the current poll has read.
    pub(super) has_written: bool,
    /// When to look for actions of rules that the unit has missed. `None`: it has missed none.
    pub(super) repeat_at: Option<Instant>,
    due: Instant,
    misses: u32,
}

pub(super) struct Link {
    pub(super) session: Arc<Session>,
    pub(super) commands: Unsent,
    /// The session has ended, or its state is unknown. A new one must replace it.
    pub(super) is_spent: bool,
    /// Disabling ends the session, so this cannot become outdated. `None`: it is read before the first write.
    pub(super) deadline: Option<Deadline>,
    deliveries: Deliveries,
    pub(super) needs_twin: bool,
}

impl Link {
    /// Waits until there is work.
    async fn wait(link: Option<&mut Self>) {
        match link {
            None => pending().await,
            Some(link) if link.is_spent => sleep(CHECK_PERIOD).await,
            Some(link) => {
                let delivery = link.deliveries.recv().await;
                link.take(delivery);
            }
        }
    }

    fn take(&mut self, delivery: Option<Box<Delivery>>) {
        match delivery.map(|it| *it) {
            None | Some(Delivery::End(_)) => self.is_spent = true,
            // Only the twin has the version of each value.
            Some(Delivery::Desired { .. }) => self.needs_twin = true,
            Some(Delivery::Command(sent)) => self.is_spent |= self.commands.push(sent).is_err(),
            // It has not subscribed to methods.
            Some(Delivery::Call(_)) => {}
        }
    }
}

impl<'a, P: Protocol> Unit<'a, P> {
    pub(super) fn new(host: &'a Host<P>, watched: &'a Watched<'a, P>) -> Self {
        let writable = watched.points().iter().enumerate().filter(|(_, it)| it.is_writable());
        Self {
            host,
            watched,
            device: watched.device.clone(),
            setpoints: writable.map(|(index, _)| (index, Setpoint::default())).collect(),
            link: None,
            is_stalled: false,
            has_written: false,
            repeat_at: Some(Instant::now()),
            due: Instant::now(),
            misses: 0,
        }
    }

    /// Never returns.
    pub(super) async fn run(&mut self) {
        while let Err(error) = self.register().boxed().await {
            self.note(&format!("the hub cannot create this unit: {error}"));
            sleep(CHECK_PERIOD).await;
        }
        self.due = Instant::now();
        loop {
            let (host, due) = (self.host, self.due);
            let turn = async move {
                sleep_until(due).await;
                host.turn.lock().await
            };
            let turn = tokio::select! {
                turn = turn => Some(turn),
                () = Link::wait(self.link.as_mut()) => None,
            };
            if let Some(turn) = turn {
                self.poll(turn).await;
            }
            self.attend().await;
            if self.is_stalled && self.misses < MISSES_MAX {
                self.due = self.due.min(Instant::now() + STALLED_PERIOD);
            }
            self.follow_state().await;
        }
    }

    /// Hands the unit's writes to the watcher while it is away, and repeats what it has missed when it is back.
    async fn follow_state(&mut self) {
        let responds = !self.is_stalled && self.misses == 0;
        let is_served = responds && self.link.as_ref().is_some_and(|it| !it.is_spent);
        self.watched.is_served.store(is_served, Ordering::Relaxed);
        let cluster = &self.host.cluster;
        if !is_served {
            self.repeat_at = Some(Instant::now());
            // The watcher may give up a write.
            if let Some(link) = &mut self.link {
                link.needs_twin = true;
            }
        } else if self.repeat_at.is_some_and(|at| at <= Instant::now())
            && self.watched.is_writable()
            && !cluster.is_paused()
        {
            let is_settled = cluster.repeat_missed_actions(&self.device).boxed().await == Ok(true);
            self.repeat_at = (!is_settled).then(|| Instant::now() + REPEAT_PERIOD);
        }
    }

    /// A unit with a session is enabled.
    async fn is_disabled(&self) -> bool {
        let read = || self.host.cluster.credentials(&self.device).boxed();
        self.link.is_none() && matches!(read().await, Ok(Some(it)) if it.status == Status::Disabled)
    }

    pub(super) async fn close(mut self) {
        self.watched.is_served.store(false, Ordering::Relaxed);
        self.disconnect().await;
    }

    pub(super) fn note(&self, problem: &str) {
        note(&self.host.cluster, &self.device, problem);
    }

    pub(super) fn note_error(&self, attempt: &str, error: &Error) {
        if matches!(error, Error::Refused(Refusal::DeviceDisabled { device }) if *device == self.device)
        {
            self.note(DISABLED);
        } else {
            self.note(&format!("the hub could not {attempt}: {error}"));
        }
    }

    async fn poll(&mut self, turn: MutexGuard<'a, ()>) {
        let every_s = u64::from(self.watched.every_s);
        let skipped = self.due.elapsed().as_secs() / every_s;
        if skipped > 0 {
            count_polls(P::KIND, "skipped", skipped);
        }
        let (host, watched, start) = (self.host, self.watched, self.host.cluster.now());
        self.due = Instant::now() + until_next_poll(start, every_s * 1_000);
        self.has_written = false;
        let mut request = host.line.poll(&watched.target);
        let polled = loop {
            self.attend().await;
            if self.is_disabled().await {
                self.note(DISABLED);
                self.due = Instant::now() + WATCH_PERIOD;
                return;
            }
            match request.await {
                Progress::Next(next) => request = next,
                Progress::Done(polled) => break polled,
            }
        };
        drop(turn);
        let Sample { readings, problems, took, .. } = &polled;
        for problem in problems.iter().take(PROBLEMS_MAX) {
            self.note(problem);
        }
        let outcome = match (readings.is_empty(), problems.is_empty()) {
            (true, _) => "failed",
            (false, false) => "partial",
            (false, true) => "complete",
        };
        count_polls(P::KIND, outcome, 1);
        if polled.has_response {
            (self.misses, self.is_stalled) = (0, false);
            gather(&host.turn, host.cluster.now()).await;
            if let Err(error) = self.store(start, &polled).boxed().await {
                self.note_error("store a poll", &error);
                if let Some(link) = &mut self.link {
                    link.is_spent |= matches!(error, Error::Refused(Refusal::StaleSession { .. }));
                }
            } else {
                self.note_failed_write();
            }
            return;
        }
        self.misses = self.misses.saturating_add(1);
        let retry = Instant::now() + (*took * RETRY_FACTOR).clamp(STALLED_PERIOD, RETRY_PERIOD_MAX);
        if self.misses >= MISSES_MAX {
            self.disconnect().boxed().await;
            self.due = retry;
        } else if self.link.is_none() {
            self.due = self.due.min(retry);
        }
    }

    async fn store(&mut self, start: LogTime, polled: &Sample<Raw<P>>) -> Result<(), Error> {
        let session = self.session().await?;
        if !polled.readings.is_empty() {
            let system = vec![
                ("content-type".to_owned(), Some("application/json".to_owned())),
                ("content-encoding".to_owned(), Some("utf-8".to_owned())),
                ("iothub-creation-time-utc".to_owned(), Some(iso_time(start))),
            ];
            let body = render_object(&polled.readings).into();
            let message = Content { body, system, application: Vec::new() }.encode();
            session.append(vec![message]).await?;
        }
        if self.has_written {
            return Ok(());
        }
        let mut reported = self.report_polled(&session, polled).await;
        if reported.is_ok() && self.watched.points().iter().any(P::Point::is_repeated) {
            reported = self.repeat_setpoints(&session, polled).boxed().await;
        }
        // The patch may have been committed.
        if let Some(link) = self.link.as_mut().filter(|_| reported.is_err()) {
            link.needs_twin = true;
        }
        reported
    }

    /// Does what the cluster has delivered. It costs nothing if there is no work.
    async fn attend(&mut self) {
        let Some(link) = &mut self.link else { return };
        while let Ok(delivery) = link.deliveries.try_recv() {
            link.take(Some(delivery));
        }
        let has_work = link.is_spent
            || link.needs_twin
            || link.commands.next(self.host.cluster.now().get()).is_some()
            || self.setpoints.iter().any(|(_, it)| it.due().is_some());
        if !has_work {
            return;
        }
        if let Err(error) = self.work().boxed().await {
            self.note_error("write to this unit", &error);
            // A new session ends a command that was handed over. It does not help a twin that is full.
            if let Some(link) = &mut self.link {
                link.is_spent |= !matches!(error, Error::Refused(Refusal::InvalidTwin { .. }));
            }
        }
    }

    async fn work(&mut self) -> Result<(), Error> {
        let session = self.session().await?;
        self.write_all(&session).await
    }

    /// The unit's session, which is opened if necessary. Afterwards the setpoints are as in the twin.
    pub(super) async fn session(&mut self) -> Result<Arc<Session>, Error> {
        let session = match self.link.as_ref().filter(|it| !it.is_spent) {
            Some(link) => Arc::clone(&link.session),
            None => self.connect().boxed().await?,
        };
        if let Some(link) = self.link.as_mut().filter(|it| it.needs_twin) {
            let twin = session.twin().boxed().await?;
            for (index, setpoint) in &mut self.setpoints {
                setpoint.load(self.watched.points()[*index].name(), &twin);
            }
            link.needs_twin = false;
        }
        Ok(session)
    }

    async fn connect(&mut self) -> Result<Arc<Session>, Error> {
        self.register().await?;
        let (sender, deliveries) = mpsc::channel(DELIVERIES_MAX);
        let opened = self.host.gateway.open_child(&self.device, sender).await;
        // The next poll finds out whether the unit is disabled.
        if matches!(opened, Err(Error::Refused(_))) {
            self.link = None;
            self.due = self.due.min(Instant::now() + WATCH_PERIOD);
        }
        let session = Arc::new(opened?);
        self.repeat_at = Some(Instant::now());
        let channels = [Channel::Commands, Channel::DesiredPatches];
        session.subscribe(channels.map(|it| (it, Qos::AtLeastOnce)).into()).await?;
        self.link = Some(Link {
            session: Arc::clone(&session),
            commands: Unsent::default(),
            is_spent: false,
            deadline: None,
            deliveries,
            needs_twin: true,
        });
        Ok(session)
    }

    async fn disconnect(&mut self) {
        if let Some(session) = self.link.take().and_then(|link| Arc::into_inner(link.session)) {
            // If this fails, the session's end is announced.
            session.close(None).await.ok();
        }
    }

    /// Creates the unit's device, or corrects its type.
    async fn register(&mut self) -> Result<(), Error> {
        let Host { cluster, gateway, .. } = self.host;
        let (device, name) = (&self.device, self.watched.device_type);
        let tags = members([(DeviceType::TAG, text(name))]);
        match cluster.twin(device).await {
            Ok(twin) if DeviceType::named_in(&twin.tags) == name => Ok(()),
            Ok(_) => cluster.ask(device, UpdateTwin::merge(Some(tags), None)).await.map(drop),
            Err(Error::Refused(Refusal::DeviceNotFound { .. })) => {
                cluster.create_child(Sender::Session(gateway.epoch()), device, spec(tags)).await
            }
            Err(error) => Err(error),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_next_poll_is_at_a_multiple_of_the_period_even_after_an_early_timer() {
        let waits = [10_000, 10_400, 19_995].map(|ms| until_next_poll(LogTime::new(ms), 10_000));
        assert_eq!(waits.map(|it| it.as_millis()), [10_000, 9_600, 10_005]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_sample_waits_for_the_polls_of_other_units_but_not_for_a_slow_one() {
        for (poll_ms, expected_ms) in [(0, 0), (40, 40), (5_000, 150)] {
            let (turn, begun) = (Mutex::new(()), Instant::now());
            let other = async {
                let _turn = turn.lock().await;
                sleep(Duration::from_millis(poll_ms)).await;
            };
            let own = gather(&turn, LogTime::new(1_100)).map(|()| begun.elapsed());
            assert_eq!(tokio::join!(other, own).1.as_millis(), expected_ms);
        }
    }
}
