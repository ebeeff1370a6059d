//! Runs one node. It starts the storage, then the cluster, then the protocols, and stops them in reverse order within a
//! deadline.
//!
//! Listeners are bound first, so that a taken port is found before the data folder is locked or a peer notices the
//! node. The HTTP pages for health and metrics start first and end last, so that monitoring sees the whole start and
//! stop.

mod bootstrap;
mod check;
mod drain;
mod node;
mod open_files;
mod restart;
mod sql;
mod threads;

use std::convert::Infallible;
use std::sync::{Arc, OnceLock};

use drover_base::clock;
use drover_base::config::{self, Config, Limits};
use drover_cluster::Cluster;
use drover_cluster::critical_tasks::CriticalTasks;
use drover_cluster::critical_tasks::Task::Finite;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::Notify;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tracing::{error, info, warn};

use self::node::RunningNode;
use crate::error::Error;
use crate::formation::Maintenance;
use crate::observability::{self, Readiness, Seen};
use crate::sockets::Sockets;

pub use bootstrap::BOOTSTRAP_TOKEN;
pub use check::{Findings, check};

/// Runs `task` on a runtime that lasts as long as the process. SIGTERM and SIGINT cancel its token.
pub fn block_on<E, F>(task: impl FnOnce(CancellationToken) -> F) -> Result<(), E>
where
    E: From<Error>,
    F: Future<Output = Result<(), E>>,
{
    let runtime = runtime()?;
    let ended = runtime.block_on(async {
        let stop = CancellationToken::new();
        let signals = stop_on_signal(stop.clone())?;
        let ended = task(stop).await;
        signals.abort();
        ended
    });
    threads::keep_until_exit(runtime);
    ended
}

pub(crate) fn runtime() -> Result<tokio::runtime::Runtime, Error> {
    let built = threads::builder().enable_all().build();
    built.map_err(|error| Error::Failed(format!("cannot start threads: {error}")))
}

/// Cancels `stop` when the standard input is closed.
pub fn stop_at_end_of_input(stop: CancellationToken) {
    tokio::task::spawn_blocking(move || {
        let read = std::io::copy(&mut std::io::stdin(), &mut std::io::sink());
        info!(?read, "the standard input has ended");
        stop.cancel();
    });
}

/// Notifies at each SIGHUP. From now on SIGHUP does not end the process.
pub fn notify_on_hangup() -> Result<Arc<Notify>, Error> {
    let mut hangup = signal(SignalKind::hangup()).map_err(no_signals)?;
    let hung_up = Arc::new(Notify::new());
    let notify = Arc::clone(&hung_up);
    tokio::spawn(async move {
        while hangup.recv().await.is_some() {
            notify.notify_one();
        }
    });
    Ok(hung_up)
}

/// The default limits of a node, reduced to what this system allows.
pub(crate) fn limits_here() -> Result<Limits, Error> {
    let mut limits = Limits::default();
    open_files::fit(&mut limits, &config::Sql::default())?;
    Ok(limits)
}

fn no_signals(error: std::io::Error) -> Error {
    Error::Failed(format!("cannot handle signals: {error}"))
}

fn stop_on_signal(stop: CancellationToken) -> Result<JoinHandle<()>, Error> {
    let mut terminate = signal(SignalKind::terminate()).map_err(no_signals)?;
    let mut interrupt = signal(SignalKind::interrupt()).map_err(no_signals)?;
    Ok(tokio::spawn(async move {
        tokio::select! {
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
        stop.cancel();
    }))
}

/// Runs a node until `stop`, or until it fails. Each `reload` makes it read its certificates again.
pub async fn until(
    mut config: Config,
    stop: CancellationToken,
    reload: &Notify,
) -> Result<(), Error> {
    let (ports, shortage) = open_files::fit(&mut config.limits, &config.sql)?;
    let handle = observability::start_metrics().map_err(Error::Failed)?;
    let mut sockets = Sockets::bind(&config)?;
    log_findings(&config);
    let seeing = CancellationToken::new();
    let _seen_to_the_end = seeing.clone().drop_guard();
    let tasks = CriticalTasks::default();
    tasks.spawn(Finite("metrics upkeep"), observability::upkeep(handle.clone(), seeing.clone()));
    let (cluster, failure) = (Arc::new(OnceLock::new()), Arc::new(OnceLock::new()));
    let maintenance = Maintenance::new(&config);
    if let Some(listener) = sockets.http.take() {
        let readiness = readiness(Arc::clone(&cluster), Arc::clone(&maintenance));
        let seen = Seen { handle, readiness, failure: Arc::clone(&failure) };
        let serving = observability::serve(listener, ports.observers, seen, seeing);
        tasks.spawn(Finite("monitoring listener"), serving);
    }
    let node = Box::pin(RunningNode::start(&config, sockets, ports, &tasks)).await?;
    // This is the only place that sets it, so it cannot fail.
    cluster.set(node.cluster().clone()).ok();
    info!(node = config.node.number, version = crate::version::VERSION, "started");
    if let Some(shortage) = shortage {
        shortage.warn();
    }
    let ended = tokio::select! {
        () = stop.cancelled() => Ok(()),
        problem = node.failure() => Err(problem),
        never = keep_reloading(&node, reload) => match never {},
        never = Box::pin(maintenance.run(node.cluster(), node.certificates())) => match never {},
        never = Box::pin(drain::after_start(&config, node.cluster())) => match never {},
    };
    match &ended {
        Ok(()) => drain::before_stop(&config, node.cluster()).await,
        Err(problem) => drop(failure.set(problem.to_string())),
    }
    info!("stopping");
    let needs_repair = matches!(ended, Err(Error::Repairable(_)));
    node.stop(if needs_repair { restart::STOP_MAX } else { config.stop.deadline.as_duration() })
        .await;
    if needs_repair && !stop.is_cancelled() {
        restart::now();
    }
    ended
}

/// Logs problems of the certificates. They do not prevent the start, because a node that some clients refuse is better
/// than none.
fn log_findings(config: &Config) {
    let Findings { problems, advice } = check(config, clock::unix_s());
    for problem in problems {
        error!(%problem, "the configuration has an error");
    }
    for advice in advice {
        warn!(%advice, "the configuration works, but should be corrected");
    }
}

async fn keep_reloading(node: &RunningNode, reload: &Notify) -> Infallible {
    loop {
        reload.notified().await;
        match node.certificates().reload() {
            Ok(()) => info!("certificates were read again"),
            Err(problem) => {
                error!(%problem, "not all certificates were replaced: correct the file, then send SIGHUP again");
            }
        }
    }
}

fn readiness(cluster: Arc<OnceLock<Cluster>>, maintenance: Arc<Maintenance>) -> Readiness {
    Arc::new(move || match cluster.get() {
        Some(cluster) => cluster.ready().and_then(|()| maintenance.ready()),
        None => Err("the node is starting: its storage is being opened".to_owned()),
    })
}
