//! Watches the long-lived tasks of a node (`docs/decisions/0115`).
//!
//! Tokio drops a task that panics, and the process continues without it. Here the first such failure is recorded, and the program
//! then ends the process. Nothing is restarted, because the task may have left shared state half changed.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures::FutureExt as _;
use futures::future::BoxFuture;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tracing::error;

/// The name of a task in the log, and whether it may return. A panic is always a failure.
#[derive(Debug, Clone, Copy)]
pub enum Task {
    /// Must not return before the node stops.
    Endless(&'static str),
    /// Returns when it has no more work, for example because its replica has stopped.
    Finite(&'static str),
}

/// The tasks without which a node must not continue. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct CriticalTasks {
    failure: watch::Sender<Option<String>>,
    is_stopping: Arc<AtomicBool>,
}

impl CriticalTasks {
    /// Runs a watched task on the current runtime.
    pub fn spawn(
        &self,
        task: Task,
        work: impl Future<Output = ()> + Send + 'static,
    ) -> JoinHandle<()> {
        tokio::spawn(self.watch(task, work))
    }

    /// Wraps `work` so that its failure is recorded. Dropping or aborting it is no failure.
    pub fn watch(
        &self,
        task: Task,
        work: impl Future<Output = ()> + Send + 'static,
    ) -> BoxFuture<'static, ()> {
        self.clone().watch_boxed(task, Box::pin(work))
    }

    /// From now on, endless tasks may return.
    pub fn begin_stop(&self) {
        self.is_stopping.store(true, Ordering::Release);
    }

    /// The first failure. It omits the message of a panic, which may name a device.
    pub fn failure(&self) -> Option<String> {
        self.failure.borrow().clone()
    }

    /// Completes with the first failure.
    pub async fn failed(&self) -> String {
        let mut failure = self.failure.subscribe();
        let first = failure.wait_for(Option::is_some).await.ok().and_then(|it| it.clone());
        first.expect("this handle keeps the channel open")
    }

    /// Not generic, so that it is compiled once.
    fn watch_boxed(self, task: Task, work: BoxFuture<'static, ()>) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            match (AssertUnwindSafe(work).catch_unwind().await, task) {
                (Err(panic), Task::Endless(name) | Task::Finite(name)) => {
                    let text = panic.downcast_ref::<String>().map(String::as_str);
                    let cause = text.or_else(|| panic.downcast_ref::<&str>().copied());
                    self.fail(name, "has panicked", cause);
                }
                (Ok(()), Task::Endless(name)) if !self.is_stopping.load(Ordering::Acquire) => {
                    self.fail(name, "has ended unexpectedly", None);
                }
                (Ok(()), Task::Endless(_) | Task::Finite(_)) => {}
            }
        })
    }

    fn fail(&self, task: &str, what: &str, cause: Option<&str>) {
        error!(task, cause, "a critical task {what}: this process must end");
        self.failure.send_modify(|first| {
            first.get_or_insert_with(|| format!("the task \"{task}\" {what}"));
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_an_endless_task_that_returns_before_the_stop_has_failed() {
        let tasks = CriticalTasks::default();
        tasks.watch(Task::Finite("finite"), async {}).await;
        assert_eq!(tasks.failure(), None);
        tasks.watch(Task::Endless("first"), async {}).await;
        tasks.watch(Task::Endless("second"), async {}).await;
        assert_eq!(tasks.failed().await, "the task \"first\" has ended unexpectedly");

        let stopping = CriticalTasks::default();
        stopping.begin_stop();
        stopping.watch(Task::Endless("late"), async {}).await;
        assert_eq!(stopping.failure(), None);
    }
}
