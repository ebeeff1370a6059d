//! Wakes a task of another runtime only when this thread has run its own ready tasks.
//!
//! The cluster's threads have priority over those of devices. If a device's thread woke one for each request, it would be preempted
//! at once, and each request would get a context switch and a frame or a log entry of its own.

use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Wake, Waker};

use tokio::runtime::{Handle, Id};

/// A waker for the current task. A wake from the task's own runtime is not deferred.
pub(crate) fn waker(task: &Waker) -> Waker {
    Arc::new(Deferred { task: task.clone(), runtime: runtime() }).into()
}

struct Deferred {
    task: Waker,
    runtime: Option<Id>,
}

impl Wake for Deferred {
    fn wake(self: Arc<Self>) {
        // tokio keeps the waker of a yield until the thread is idle, or has polled some dozen tasks.
        let defer = || pin!(tokio::task::yield_now()).poll(&mut Context::from_waker(&self.task));
        if runtime() == self.runtime || defer().is_ready() {
            self.task.wake_by_ref();
        }
    }
}

fn runtime() -> Option<Id> {
    Handle::try_current().ok().map(|runtime| runtime.id())
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};

    use tokio::runtime::Builder;
    use tokio::sync::Notify;

    use super::*;

    #[derive(Default)]
    struct Task {
        is_woken: AtomicBool,
        woken: Notify,
    }

    impl Wake for Task {
        fn wake(self: Arc<Self>) {
            self.is_woken.store(true, Ordering::Relaxed);
            self.woken.notify_one();
        }
    }

    #[test]
    fn a_wake_from_another_runtime_comes_when_that_is_idle() {
        let [own, other] = [(); 2].map(|()| Builder::new_current_thread().enable_time().build());
        let (own, other) = (own.expect("a runtime"), other.expect("a runtime"));
        let task = Arc::new(Task::default());
        let deferred = own.block_on(async { waker(&Arc::clone(&task).into()) });
        other.block_on(async {
            deferred.wake_by_ref();
            assert!(!task.is_woken.load(Ordering::Relaxed), "this thread is still busy");
            let woken =
                tokio::time::timeout(std::time::Duration::from_secs(30), task.woken.notified());
            woken.await.expect("it is idle now");
        });
        task.is_woken.store(false, Ordering::Relaxed);
        own.block_on(async {
            deferred.wake_by_ref();
            assert!(task.is_woken.load(Ordering::Relaxed), "its own runtime wakes it at once");
        });
    }
}
