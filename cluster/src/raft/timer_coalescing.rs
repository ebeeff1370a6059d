//! Timer coalescing: times are aligned to a grid. Work that a node does at the same moment shares one wake-up, one frame to each
//! peer and one fsync.

use std::pin::Pin;
use std::sync::LazyLock;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use openraft::async_runtime::Instant as _;
use openraft_rt_tokio::TokioInstant;
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::time::{Instant, Interval, MissedTickBehavior, Sleep, interval_at, sleep};

/// A timer is postponed to a multiple of this, so that the thread wakes once for the timers of many connections.
const TIMER_GRID: Duration = Duration::from_secs(1);

/// The start of the grid.
pub(super) static ORIGIN: LazyLock<TokioInstant> = LazyLock::new(TokioInstant::now);

/// The pause of a loop that polls. It ends at the next multiple of `period` on the grid, so it may be shorter than that.
pub(crate) fn sleep_aligned(period: Duration) -> Sleep {
    sleep(until_next(period))
}

/// Ticks at the multiples of `period` on the grid.
pub(super) fn interval_aligned(period: Duration) -> Interval {
    let mut ticks = interval_at(Instant::now() + until_next(period), period);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
    ticks
}

/// Ready when the deadline has passed. The timer follows a later deadline in steps of one second. So a busy connection does
/// not reset it for each packet, and a former deadline does not wake a quiet one.
pub fn poll_deadline(
    mut timer: Pin<&mut Sleep>,
    deadline: Instant,
    context: &mut Context<'_>,
) -> Poll<()> {
    if deadline < timer.deadline() {
        timer.as_mut().reset(deadline);
    } else if deadline >= timer.deadline() + TIMER_GRID {
        timer.as_mut().reset(align_down(TIMER_GRID, deadline));
    }
    ready!(timer.as_mut().poll(context));
    if deadline <= Instant::now() {
        return Poll::Ready(());
    }
    timer.as_mut().reset(deadline);
    timer.poll(context)
}

/// The last multiple of `period` on the grid that is not after `deadline`. For a timer that may fire early.
fn align_down(period: Duration, deadline: Instant) -> Instant {
    let ahead = deadline.saturating_duration_since(Instant::now());
    let excess = period.saturating_sub(until_line(period, ahead));
    deadline.checked_sub(excess).unwrap_or(deadline)
}

fn until_next(period: Duration) -> Duration {
    until_line(period, Duration::ZERO)
}

/// The time until the next multiple of `period`, counted from a moment that is this far `ahead`.
fn until_line(period: Duration, ahead: Duration) -> Duration {
    // A simulation has one thread. It must not depend on when the process began.
    if period.is_zero() || Handle::current().runtime_flavor() != RuntimeFlavor::MultiThread {
        return period;
    }
    let origin = *ORIGIN;
    let now = TokioInstant::now() - origin;
    rest_of(period, now + ahead)
}

fn rest_of(period: Duration, time: Duration) -> Duration {
    period.saturating_sub(Duration::from_nanos((time.as_nanos() % period.as_nanos()) as u64))
}

/// The first multiple of `period` that is not before `time`. Both count from the grid's start.
pub(crate) fn align_up(period: Duration, time: Duration) -> Duration {
    let lines = time.as_nanos().div_ceil(period.as_nanos());
    period * u32::try_from(lines).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;
    use std::pin::pin;

    use tokio::time::sleep_until;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_postponed_deadline_wakes_its_connection_only_when_it_has_passed() {
        let begun = Instant::now();
        let mut timer = pin!(sleep_until(begun + Duration::from_secs(90)));
        let (deadline, mut polls) = (begun + Duration::from_secs(150), 0_u32);
        poll_fn(|context| {
            polls += 1;
            poll_deadline(timer.as_mut(), deadline, context)
        })
        .await;
        assert_eq!((polls, begun.elapsed().as_secs()), (2, 150));
    }

    #[test]
    fn loops_that_pause_at_different_times_wake_together_and_never_spin() {
        let ms = Duration::from_millis;
        for (period, time) in [(50, 450), (50, 499), (100, 403), (250, 251)] {
            assert_eq!(ms(time) + rest_of(ms(period), ms(time)), ms(500));
        }
    }

    #[test]
    fn a_time_moves_to_the_next_line_and_stays_if_it_is_on_one() {
        let ms = Duration::from_millis;
        for (time, line) in [(0, 0), (1, 100), (100, 100), (101, 200)] {
            assert_eq!(align_up(ms(100), ms(time)), ms(line));
        }
    }
}
