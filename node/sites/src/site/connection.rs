//! One connection of a site. It has one batch on its way, whose size follows the speed of the line.

use std::convert::Infallible;
use std::time::Duration;

use drover_cluster::Cluster;
use drover_cluster::features::sites::UplinkState;
use drover_core::definitions::{Definition, Uplink};
use drover_core::ids::LogTime;
use drover_core::sites::Progress;
use tokio::time::{Instant, MissedTickBehavior, interval};
use tracing::info;

use super::backlog::Backlog;
use super::entries::Entries;
use super::orders::{CentreClock, Orders};
use super::states::States;
use crate::frames::{self, Batch, Down, Up};
use crate::{End, Line, hub_id};

const TICK: Duration = Duration::from_secs(1);
/// The bytes of JSON that a batch aims at. One more state or sample still fits into a frame.
const BATCH_BYTES_MIN: usize = 4 * 1024;
const BATCH_BYTES_FIRST: usize = 32 * 1024;
const BATCH_BYTES_MAX: usize = 384 * 1024;
/// An alarm waits for one batch, and takes part of the next.
const BATCH_TIME: Duration = Duration::from_secs(1);
/// An idle site sends a batch this often, to compare the clocks.
const IDLE_PERIOD: Duration = Duration::from_hours(1);

struct Connection<'a> {
    cluster: &'a Cluster,
    uplink: &'a Uplink,
    line: Line,
    backlog: Backlog,
    states: States,
    orders: Orders,
    state: &'a mut UplinkState,
    batches: u64,
    batch_bytes: usize,
    /// When the last batch left, and what it said. `None`: this connection has sent none.
    last: Option<(Instant, Progress)>,
    /// The bytes of the batch that is on its way.
    in_flight: Option<usize>,
    polled: Instant,
}

/// `started`: since when this process has seen every change of the hub.
pub(super) async fn run(
    cluster: &Cluster,
    definition: &Definition,
    started: Instant,
    line: Line,
    state: &mut UplinkState,
) -> End {
    let talk = async {
        Box::pin(Connection::open(cluster, definition, started, line, state)).await?.talk().await
    };
    let Err(end) = Box::pin(talk).await;
    end
}

/// `None`: a heartbeat.
async fn receive(line: &mut Line) -> Result<Option<Down>, End> {
    let packed = line.receive().await?;
    match (!packed.is_empty()).then(|| frames::unpack(&packed)).transpose()? {
        Some((Down::Close(reason), _)) => {
            Err(End::Failed(format!("the centre says: {reason:.400}")))
        }
        frame => Ok(frame.map(|(frame, _)| frame)),
    }
}

impl<'a> Connection<'a> {
    async fn open(
        cluster: &'a Cluster,
        definition: &'a Definition,
        started: Instant,
        mut line: Line,
        state: &'a mut UplinkState,
    ) -> Result<Self, End> {
        let uplink = definition.uplink().expect("it has this kind");
        let scoped = cluster.within(uplink.scope.as_ref());
        let mut request =
            Up::Hello { version: frames::VERSION, hub: hub_id(cluster)?, down: uplink.allows_down };
        // The centre may have sent requests behind its first welcome.
        let mut early = Vec::new();
        let (backlog, batches, clock) = loop {
            let asked = Instant::now();
            line.send(&request);
            let (now, batches, complete, positions) = loop {
                match receive(&mut line).await? {
                    Some(Down::Welcome {
                        version: frames::VERSION,
                        now,
                        batches,
                        complete,
                        positions,
                    }) => break (now, batches, complete, positions),
                    Some(frame) if matches!(request, Up::Rewind(_)) => early.push(frame),
                    Some(_) | None => {
                        return Err(End::Refused(
                            "the centre's first frame is no welcome".to_owned(),
                        ));
                    }
                }
            };
            state.progress.clock_ms = ahead_ms(cluster, now);
            let mut backlog =
                Backlog::open(scoped.clone(), &positions, LogTime::new(complete)).await?;
            let lost = backlog.rewind().await?;
            if lost.is_empty() {
                break (backlog, batches, CentreClock { asked, then: LogTime::new(now) });
            }
            request = Up::Rewind(lost);
        };
        let mut connection = Self {
            cluster,
            uplink,
            line,
            backlog,
            states: States::start(scoped.clone()).await?,
            orders: Orders::new(scoped, definition, started, clock),
            state,
            batches,
            batch_bytes: BATCH_BYTES_FIRST,
            last: None,
            in_flight: None,
            polled: Instant::now(),
        };
        for frame in early {
            Box::pin(connection.take(frame)).await?;
        }
        Ok(connection)
    }

    async fn talk(mut self) -> Result<Infallible, End> {
        let mut ticks = interval(TICK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                frame = receive(&mut self.line) => {
                    if let Some(frame) = frame? {
                        Box::pin(self.take(frame)).await?;
                    }
                }
                answer = self.orders.next_answer() => self.line.send(&answer),
                _ = ticks.tick() => {
                    Box::pin(self.poll()).await?;
                    Box::pin(self.send_batch()).await?;
                    if self.line.needs_heartbeat() {
                        self.line.send_heartbeat();
                    }
                }
            }
        }
    }

    async fn take(&mut self, frame: Down) -> Result<(), End> {
        let Down::Stored { now } = frame else {
            let answer = self.orders.obey(frame, &mut self.states).await?;
            answer.inspect(|it| self.line.send(it));
            return Ok(());
        };
        let (Some(bytes), Some((sent, progress))) = (self.in_flight.take(), self.last) else {
            return Err(End::Refused("the centre confirms a batch that was not sent".to_owned()));
        };
        if sent.elapsed() > 2 * BATCH_TIME {
            self.batch_bytes = (self.batch_bytes / 2).max(BATCH_BYTES_MIN);
        } else if sent.elapsed() < BATCH_TIME && bytes >= self.batch_bytes / 2 {
            self.batch_bytes = (self.batch_bytes * 2).min(BATCH_BYTES_MAX);
        }
        self.batches += 1;
        self.orders.clock = CentreClock { asked: sent, then: LogTime::new(now) };
        if !self.state.is_connected {
            info!("the uplink is connected");
            (self.state.is_connected, self.state.since, self.state.problem) =
                (true, self.cluster.now(), None);
        }
        self.state.progress = Progress { clock_ms: ahead_ms(self.cluster, now), ..progress };
        self.note_confirmed();
        self.backlog.confirm().await?;
        if progress.waiting > 0 || self.states.are_waiting() {
            if self.polled.elapsed() >= TICK {
                Box::pin(self.poll()).await?;
            }
            Box::pin(self.send_batch()).await?;
        }
        Ok(())
    }

    /// Shows that the centre lacks nothing before the present positions.
    fn note_confirmed(&mut self) {
        self.state.confirmed = Some(self.backlog.positions());
        self.cluster.set_uplink_state(Some(self.state.clone()));
    }

    /// Learns what has happened since the last call.
    async fn poll(&mut self) -> Result<(), End> {
        let now = self.cluster.now();
        self.polled = Instant::now();
        let touched = self.states.poll().await?;
        self.backlog.extend_to(self.states.ends(), now);
        for outcome in self.orders.outcomes(&touched).await? {
            self.line.send(&outcome);
        }
        Ok(())
    }

    async fn send_batch(&mut self) -> Result<(), End> {
        let wait = Duration::from_secs(self.uplink.wait_s.into()).saturating_sub(TICK / 2);
        let is_draining = self.last.is_none_or(|(_, progress)| progress.waiting > 0);
        let age = self.last.map_or(Duration::MAX, |(sent, _)| sent.elapsed());
        if self.in_flight.is_some() || !(is_draining || self.states.are_urgent() || age >= wait) {
            return Ok(());
        }
        let mut batch =
            Batch { number: self.batches, clock: self.state.progress.clock_ms, ..Batch::default() };
        let of_states = self.states.fill(&mut batch, self.batch_bytes * 3 / 4).await?;
        let mut entries = Entries::new(self.batch_bytes.saturating_sub(of_states));
        self.backlog.fill(&mut entries).await?;
        let bytes = of_states + entries.finish(&mut batch, &mut self.states);
        let progress = self.backlog.progress();
        let has_news = is_draining
            || bytes > 0
            || batch.skipped > 0
            || progress.waiting > 0
            || self.last.is_some_and(|(_, last)| last.missed != progress.missed);
        // Positions alone can wait, and then replace a heartbeat.
        let is_due =
            self.line.needs_heartbeat() && (self.backlog.has_moved() || age >= IDLE_PERIOD);
        if !has_news && !is_due {
            self.state.progress.complete = progress.complete;
            self.note_confirmed();
            return Ok(());
        }
        (batch.complete, batch.waiting, batch.missed) =
            (progress.complete.get(), progress.waiting, progress.missed);
        batch.positions = self.backlog.take_moved();
        self.line.send(&Up::Batch(Box::new(batch)));
        (self.in_flight, self.last) = (Some(bytes), Some((Instant::now(), progress)));
        Ok(())
    }
}

fn ahead_ms(cluster: &Cluster, centre_ms: u64) -> i64 {
    cluster.now().get().cast_signed().saturating_sub(centre_ms.cast_signed())
}
