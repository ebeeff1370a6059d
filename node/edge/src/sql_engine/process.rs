//! Starts the SQL engine, kills it when it is stuck, and explains its end to the queries that were running.
//!
//! The engine sets its own limits before it accepts a statement, and exits when its parent is gone.

use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::process::ExitStatusExt as _;
use std::path::PathBuf;
use std::process::{ExitStatus, Stdio};
use std::sync::{Arc, Weak};
use std::time::Duration;

use drover_cluster::admission::{Holder, Rates};
use drover_cluster::socket_pair::{self, MESSAGE_BYTES_MAX};
use drover_cluster::{confinement, this_program};
use drover_proto::engine::engine_client::EngineClient;
use drover_proto::engine::store_server::StoreServer;
use drover_proto::engine::{Failure, Load};
use signal_hook::consts::{SIGABRT, SIGSEGV};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, BufReader};
use tokio::net::UnixStream;
use tokio::process::{Child, ChildStderr, Command};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use tonic::service::Routes;
use tonic::transport::Channel;
use tonic::{Code, Status};
use tracing::{info, warn};

use super::store::Store;
use super::{CANCELLED, INTERNAL, OUT_OF_MEMORY, TOO_LARGE, UNAVAILABLE, failure};

/// The hidden subcommand that runs the SQL engine.
pub const ENGINE_COMMAND: &str = "sql-engine";
/// Names another program to run as the engine.
const PROGRAM_VARIABLE: &str = "DROVER_SQL_ENGINE";

/// The time between two health checks.
const INTERVAL: Duration = Duration::from_secs(1);
/// How long an engine may be silent, beyond `sql.time`. It has the lowest priority, so it can be slow on a busy node.
const SILENCE_MAX: Duration = Duration::from_secs(20);
/// A dying engine closes its sockets before its exit status is known.
const EXIT_TIMEOUT: Duration = Duration::from_secs(10);
/// Reads that the node serves at once. Each holds a page in memory.
const READS_MAX: u32 = 64;
const LOG_LINE_BYTES_MAX: u64 = 4_096;
const REPLACED: &str = "the SQL engine was stopped to make room for another user or policy: try again, or raise sql.engines";

fn other_program() -> Option<PathBuf> {
    std::env::var_os(PROGRAM_VARIABLE).filter(|path| !path.is_empty()).map(PathBuf::from)
}

/// Whether the engine is another program that does not exist yet.
pub fn is_being_built() -> bool {
    other_program().is_some_and(|program| !program.exists())
}

/// One run of the engine. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Process {
    pub client: EngineClient<Channel>,
    stop: CancellationToken,
    end: watch::Receiver<Option<Failure>>,
}

impl Process {
    /// The engine is killed when the current runtime stops. If it fails, `crashes` counts that against its holder.
    pub(super) fn start(
        store: Store,
        holder: Holder,
        crashes: Arc<Rates>,
        busy: Arc<()>,
    ) -> Result<Self, Failure> {
        if is_being_built() {
            let text = "the SQL engine is still being built: try again in a few minutes";
            return Err(failure(UNAVAILABLE, text));
        }
        let (mut child, requests, reads) = spawn(store.config.queries).map_err(|error| {
            failure(UNAVAILABLE, format!("the SQL engine cannot start ({error}): try another node"))
        })?;
        info!(process = child.id(), %holder, "started the SQL engine");
        if let Some(errors) = child.stderr.take() {
            tokio::spawn(log_lines(errors));
        }
        let client = EngineClient::new(socket_pair::channel(requests))
            .max_decoding_message_size(MESSAGE_BYTES_MAX);
        let checking = until_stuck(client.clone(), store.config.time.as_duration(), busy);
        let serving =
            socket_pair::serve(reads, Routes::new(StoreServer::new(store)), Some(READS_MAX));
        let (ended, end) = watch::channel(None);
        let stop = CancellationToken::new();
        let stopped = stop.clone();
        tokio::spawn(async move {
            let _serving = AbortOnDropHandle::new(tokio::spawn(serving));
            let failure = tokio::select! {
                Ok(status) = child.wait() => exited(status),
                failure = checking => failure,
                () = stopped.cancelled() => failure(UNAVAILABLE, REPLACED),
            };
            // This fails only if it has already exited.
            child.kill().await.ok();
            if !stopped.is_cancelled() {
                crashes.charge(&holder, 1);
                warn!(%holder, reason = failure.text, "the SQL engine ended; the next query restarts it");
            }
            ended.send_replace(Some(failure));
        });
        Ok(Self { client, stop, end })
    }

    #[cfg(test)]
    pub(super) fn unconnected() -> Self {
        let client = EngineClient::new(Channel::from_static("http://engine").connect_lazy());
        Self { client, stop: CancellationToken::new(), end: watch::channel(None).1 }
    }

    pub(super) fn stop(&self) {
        self.stop.cancel();
    }

    pub fn has_ended(&self) -> bool {
        self.stop.is_cancelled() || self.end.borrow().is_some()
    }

    /// Replaces the error of a call by the reason why the engine ended.
    pub async fn explain<T>(&mut self, result: Result<T, Status>) -> Result<T, Failure> {
        let status = match result {
            Ok(value) => return Ok(value),
            Err(status) => status,
        };
        if status.code() == Code::OutOfRange {
            let limit = MESSAGE_BYTES_MAX >> 20;
            let text = format!("a row is larger than {limit} MiB: select shorter values");
            return Err(failure(TOO_LARGE, text));
        }
        Err(match timeout(EXIT_TIMEOUT, self.end.wait_for(Option::is_some)).await {
            Ok(end) => end.ok().and_then(|end| end.clone()).unwrap_or_else(stopping),
            Err(_) => failure(INTERNAL, format!("the SQL engine failed: {}", status.message())),
        })
    }
}

/// Returns the child, the socket for requests to it, and the socket for its reads.
fn spawn(queries: u32) -> io::Result<(Child, UnixStream, UnixStream)> {
    let ((requests, input), (reads, output)) = (UnixStream::pair()?, UnixStream::pair()?);
    // The memory limit counts mapped pages, so the allocator must unmap what it frees and must not spread it over many arenas.
    let allocator = format!("retain:false,narenas:{queries}");
    let child = Command::new(other_program().map_or_else(this_program::path, Ok)?)
        .arg0("drover")
        .arg(ENGINE_COMMAND)
        .env_clear()
        .envs(confinement::environment(&["TZDIR", "DROVER_PANIC_FILE"]))
        .env("_RJEM_MALLOC_CONF", allocator)
        .stdin(OwnedFd::from(input.into_std()?))
        .stdout(OwnedFd::from(output.into_std()?))
        .stderr(Stdio::piped())
        // Ctrl-C is for the node, which then stops the engine.
        .process_group(0)
        .kill_on_drop(true)
        .spawn()?;
    Ok((child, requests, reads))
}

/// A thread that does not yield cannot be cancelled, so only killing the process frees it.
///
/// Each check also tells the engine how many others are busy, because they share `sql.cpu_percent`.
async fn until_stuck(mut client: EngineClient<Channel>, time: Duration, busy: Arc<()>) -> Failure {
    let mut own: Option<Weak<()>> = None;
    loop {
        let others = Arc::weak_count(&busy) - usize::from(own.is_some());
        let checking = client.check(Load { other_engines: others as u32 });
        let Ok(Ok(health)) = timeout(time + SILENCE_MAX, checking).await else { break };
        own = health.get_ref().is_busy.then(|| Arc::downgrade(&busy));
        if Duration::from_millis(health.get_ref().blocked_ms) > time + INTERVAL {
            let text = format!(
                "the SQL engine was stopped, because this statement or another of yours took longer than {time:?}: \
                 try again, simplify the statement, or raise sql.time"
            );
            return failure(CANCELLED, text);
        }
        sleep(INTERVAL).await;
    }
    // If the engine is dying, its exit status is the better explanation.
    sleep(EXIT_TIMEOUT / 2).await;
    failure(UNAVAILABLE, "the SQL engine stopped responding: try again")
}

fn exited(status: ExitStatus) -> Failure {
    // These signals follow a failed allocation and a stack overflow.
    if matches!(status.signal(), Some(SIGABRT | SIGSEGV)) {
        let text = "the SQL engine ran out of memory in this statement or another of yours: \
                    try again, simplify the statement, or raise sql.memory";
        return failure(OUT_OF_MEMORY, text);
    }
    failure(
        UNAVAILABLE,
        format!("the SQL engine ended ({status}): try again, or see the node's log"),
    )
}

pub(super) fn stopping() -> Failure {
    failure(UNAVAILABLE, "the node is stopping: try another node")
}

async fn log_lines(errors: ChildStderr) {
    let (mut errors, mut line) = (BufReader::new(errors), Vec::new());
    while let Ok(1..) = (&mut errors).take(LOG_LINE_BYTES_MAX).read_until(b'\n', &mut line).await {
        warn!(line = String::from_utf8_lossy(&line).trim_end(), "output of the SQL engine");
        line.clear();
    }
}
