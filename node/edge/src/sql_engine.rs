//! The SQL engines of this node, for all protocols. Each is a child process that starts on first use (`docs/decisions/0032`).
//!
//! The node never parses a statement. [`engines`] gives each identity its engine, [`process`] supervises it, and [`store`] serves its reads.

mod engines;
mod process;
mod store;

use std::sync::Arc;

use drover_cluster::Cluster;
use drover_cluster::admission::{Holder, Pool, Rate, Rates};
use drover_core::access::Permission;
use drover_core::definitions::Scope;
use drover_core::ids::LogTime;
use drover_core::refusal::Class;
use drover_proto::engine::{self, Failure, Statement};
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::time::sleep;
use tonic::Streaming;

pub use self::engines::Claim;
use self::engines::{Engines, give_way, keep_place, make_room, retry};
pub use self::process::ENGINE_COMMAND;
pub use self::process::{Process, is_being_built};
use self::store::Store;
use crate::service::authorization::Caller;
use crate::service::problem::Problem;
use drover_base::config;

// SQLSTATE codes (PostgreSQL: appendix A).
pub const CANCELLED: &str = "57014";
const OUT_OF_MEMORY: &str = "53200";
const TOO_MANY: &str = "53300";
const TOO_LARGE: &str = "54000";
const UNAVAILABLE: &str = "57P03";
const FORBIDDEN: &str = "42501";
const INTERNAL: &str = "XX000";

/// An identity whose engines keep failing waits ten seconds for each new one.
const CRASHES: Rate = Rate { per_second: 0.1, burst: 6.0 };

pub fn failure(code: &str, text: impl Into<String>) -> Failure {
    Failure { code: code.to_owned(), text: text.into() }
}

/// The time zone and the time in which a statement runs.
#[derive(Debug, Clone, Default)]
pub struct Moment {
    /// Empty: UTC.
    pub zone: String,
    /// The value of `now()`. `None`: the present.
    pub now: Option<LogTime>,
}

/// The callers that share an engine. An identity whose scope changes gets another engine, which has seen no row of the former scope.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct EngineKey {
    holder: Holder,
    /// The text of the scope.
    scope: Option<String>,
}

impl EngineKey {
    pub fn of(caller: &Caller) -> Self {
        Self { holder: caller.holder(), scope: caller.scope().map(|scope| scope.text().to_owned()) }
    }
}

/// Cheap to clone.
#[derive(Debug, Clone)]
pub struct SqlEngine {
    store: Store,
    /// Starts the engine, which inherits the priority of these threads until it is ready.
    starter: Handle,
    /// Serves the engine's reads. The engine ends with these threads.
    readers: Handle,
    engines: Arc<Mutex<Engines>>,
    /// One identity at a time looks for room, so that none overtakes another.
    starts: Pool,
    /// The same for identities with a scope. However many of them wait, the others do not wait behind them.
    scoped_starts: Pool,
    crashes: Arc<Rates>,
    /// It has a weak reference for each engine that runs a query.
    busy: Arc<()>,
}

impl SqlEngine {
    pub fn new(cluster: Cluster, config: config::Sql, readers: Handle) -> Self {
        let engines = Engines::new(config.engines as usize, config.time.as_duration());
        Self {
            store: Store { cluster, config, scans: Arc::default() },
            starter: Handle::current(),
            readers,
            engines: Arc::new(Mutex::new(engines)),
            starts: Pool::new("starts of SQL engines", 1),
            scoped_starts: Pool::new("starts of scoped SQL engines", 1),
            crashes: Arc::new(Rates::new("crashes of SQL engines", CRASHES)),
            busy: Arc::default(),
        }
    }

    /// Returns the engine of an identity, if it is running.
    pub fn running(&self, key: &EngineKey) -> Option<(Process, Claim)> {
        self.engines.lock().claim(key)
    }

    /// Returns the engine of an identity, or starts one. Call it only for authenticated clients.
    ///
    /// It waits for the identity's turn without a deadline, and is cancel-safe. The caller must hold no claim on a running engine.
    pub async fn engine(&self, key: &EngineKey) -> Result<(Process, Claim), Failure> {
        give_way(&self.engines, key).await;
        if let Some(running) = self.running(key) {
            return Ok(running);
        }
        let (this, key) = (self.clone(), key.clone());
        let (reply, starting) = oneshot::channel();
        self.starter.spawn(async move {
            let in_turn = async {
                if let Err(penalty) = this.crashes.try_spend(&key.holder, 0) {
                    sleep(penalty).await;
                }
                let starts = if key.scope.is_some() { &this.scoped_starts } else { &this.starts };
                let _turn = starts.take(&key.holder, 1).await;
                make_room(&this.engines, &key, || this.try_start(&key).transpose()).await
            };
            let start = async {
                tokio::select! {
                    started = in_turn => started,
                    // Another connection of the identity was ahead in the queue.
                    running = retry(|| this.running(&key)) => Ok(running),
                }
            };
            keep_place(&this.engines, &key, reply, start).await;
        });
        starting.await.unwrap_or_else(|_| Err(process::stopping()))
    }

    fn try_start(&self, key: &EngineKey) -> Result<Option<(Process, Claim)>, Failure> {
        let _entered = self.readers.enter();
        self.engines.lock().claim_or_start(key, || {
            let scope = key.scope.as_deref().map(Scope::parse).transpose();
            let scope = scope.map_err(|wrong| failure(INTERNAL, wrong.problem))?;
            let (crashes, busy) = (Arc::clone(&self.crashes), Arc::clone(&self.busy));
            Process::start(self.store.within(scope.as_ref()), key.holder.clone(), crashes, busy)
        })
    }

    /// Runs a text with one statement for a caller, in its scope. `parameters` has the values of `$1`, `$2` and so on.
    pub async fn query(
        &self,
        caller: &Caller,
        text: String,
        parameters: Vec<String>,
        moment: Moment,
    ) -> Result<Rows, Problem> {
        let (mut process, claim) = self.engine(&EngineKey::of(caller)).await?;
        let (user, may_audit) = (caller.name().to_owned(), caller.may(Permission::ClusterAdmin));
        let (zone, now) =
            (moment.zone, moment.now.map(|it| it.get().saturating_mul(1_000).cast_signed()));
        let statement = Statement { user, text, may_audit, zone, now, parameters };
        let response = process.client.query(statement).await;
        let stream = process.explain(response).await?.into_inner();
        Ok(Rows { process, _claim: claim, stream, broken: None })
    }
}

/// The result of a query. The query ends if this is dropped.
pub struct Rows {
    process: Process,
    _claim: Claim,
    stream: Streaming<engine::Rows>,
    /// The stream reports its error only once.
    broken: Option<tonic::Status>,
}

impl Rows {
    /// Returns the columns first, then batches of rows. Cancel safe.
    pub async fn next(&mut self) -> Result<Option<engine::Rows>, Problem> {
        let next = match self.broken.clone() {
            Some(status) => Err(status),
            None => self.stream.message().await,
        };
        self.broken = next.as_ref().err().cloned();
        match self.process.explain(next).await? {
            Some(engine::Rows { failure: Some(failure), .. }) => Err(failure.into()),
            rows => Ok(rows),
        }
    }
}

impl From<Failure> for Problem {
    fn from(failure: Failure) -> Self {
        let (class, reason) = match failure.code.as_str() {
            CANCELLED | OUT_OF_MEMORY | TOO_MANY => (Class::Exhausted, "SQL_BUDGET"),
            UNAVAILABLE => (Class::Unavailable, "SQL_UNAVAILABLE"),
            FORBIDDEN => (Class::Forbidden, "PERMISSION_DENIED"),
            INTERNAL => (Class::Broken, "SQL_FAILED"),
            _ => (Class::Invalid, "SQL_INVALID"),
        };
        Self::new(class, reason, failure.text)
    }
}
