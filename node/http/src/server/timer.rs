//! The timeouts of an HTTP connection, which wait for its turn in an overload (decision 116).

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use drover_cluster::admission::ConnectionPermit;
use hyper::rt::{Sleep, Timer};
use hyper_util::rt::TokioTimer;

pub(super) struct TimerInTurn(pub(super) Arc<ConnectionPermit>);

impl Timer for TimerInTurn {
    fn sleep(&self, duration: Duration) -> Pin<Box<dyn Sleep>> {
        self.sleep_until(self.now() + duration)
    }

    fn sleep_until(&self, deadline: Instant) -> Pin<Box<dyn Sleep>> {
        let sleep = TokioTimer::new().sleep_until(deadline);
        Box::pin(SleepInTurn { sleep, permit: Arc::clone(&self.0) })
    }

    fn now(&self) -> Instant {
        TokioTimer::new().now()
    }
}

struct SleepInTurn {
    sleep: Pin<Box<dyn Sleep>>,
    permit: Arc<ConnectionPermit>,
}

impl Future for SleepInTurn {
    type Output = ();

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        let Self { sleep, permit } = self.get_mut();
        permit.poll_in_turn(context, |it| sleep.as_mut().poll(it))
    }
}

impl Sleep for SleepInTurn {}
