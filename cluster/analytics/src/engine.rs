//! Sessions, and queries within their budget.
//!
//! Parsing, planning and computing run on threads that the caller provides for them alone. So no statement can slow down
//! the task that waits for its answer.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use datafusion::arrow::array::RecordBatch;
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::execution::disk_manager::{DiskManagerBuilder, DiskManagerMode};
use datafusion::execution::memory_pool::GreedyMemoryPool;
use datafusion::execution::runtime_env::RuntimeEnvBuilder;
use datafusion::execution::{
    SendableRecordBatchStream, SessionState, SessionStateBuilder, TaskContext,
};
use datafusion::logical_expr::LogicalPlan;
use datafusion::physical_plan::execute_stream;
use datafusion::prelude::SessionConfig;
use drover_cluster::opaque::Opaque;
use futures::{FutureExt as _, StreamExt as _};
use sqlparser::ast;
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, mpsc};
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::AbortOnDropHandle;

use crate::binder::{self, Environment, Parameters};
use crate::budget::{Budget, PARTITIONS};
use crate::cancellation::Cancellation;
use crate::catalog::Catalog;
use crate::error::{CANCELLED, Error, Result, TOO_MANY};
use crate::plan::{self, Plan};
use crate::settings::Settings;
use crate::store::Store;
use crate::values::{Context, Zone};
use crate::watchdog::watched;
use crate::{cancellation, parser, rewrites, tables};

/// Rows of a batch. Fewer than DataFusion's default, to save memory in scans of many shards.
const BATCH_ROWS: usize = 4_096;
/// Batches that are buffered for a slow reader. When the buffer is full, the query waits.
const BATCHES_MAX: usize = 2;
/// A query that ignores its deadline for this long is left to the watchdog.
const CANCEL_GRACE: Duration = Duration::from_secs(1);
/// The rules for a physical plan that is a chain. It is valid as it is planned, and the other rules take longer than they save.
const CHAIN_RULES: [&str; 3] =
    ["CombinePartialFinalAggregate", "EnsureCooperative", "SanityCheckPlan"];

/// The SQL engine of one identity at a node. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Engine(Opaque<Shared>);

struct Shared {
    /// DataFusion's configuration, which all sessions share.
    state: SessionState,
    /// The same with one partition. To spread the rows of one device over threads costs more than it saves.
    serial: SessionState,
    /// The same with only [`CHAIN_RULES`].
    chain: SessionState,
    tables: Box<tables::Tables>,
    /// Without and with the table `audit`.
    catalogs: [Catalog; 2],
    quota: tables::CpuQuota,
    threads: Handle,
    permits: Arc<Semaphore>,
    budget: Budget,
}

impl Engine {
    /// `threads` must be [`Budget::threads`] dedicated threads. They need large stacks, because planning recurses.
    pub(crate) fn new(store: &Store, threads: Handle, budget: Budget) -> Self {
        let quota = tables::CpuQuota::new(budget.cores);
        let tables = tables::all(store, &quota);
        let catalog = |may| Catalog::new(tables::visible(&tables, may), binder::signatures());
        Self(Opaque::new(Arc::new(Shared {
            state: initial_state(PARTITIONS),
            serial: initial_state(1),
            chain: for_chains(initial_state(1)),
            catalogs: [false, true].map(catalog),
            tables,
            quota,
            threads,
            permits: Arc::new(Semaphore::new(budget.queries)),
            budget,
        })))
    }

    pub(crate) fn is_busy(&self) -> bool {
        self.0.permits.available_permits() < self.0.budget.queries
    }

    pub(crate) fn share_cores(&self, other_engines: u32) {
        self.0.quota.share_with(other_engines);
    }

    /// Opens a session for an access policy. Sessions do not affect each other.
    pub(crate) fn session(&self, policy: &str, may_audit: bool) -> Session {
        let (engine, settings) = (self.clone(), Settings::new(policy));
        Session { engine, may_audit, settings, transaction_start: None, statement_start: None }
    }

    /// Runs work on the engine's threads. Parsing and planning never yield, so the watchdog is their time limit.
    async fn on_threads<T: Send + 'static>(
        &self,
        work: impl Future<Output = Result<T>> + Send + 'static,
    ) -> Result<T> {
        let task = AbortOnDropHandle::new(self.0.threads.spawn(watched(work)));
        task.await.unwrap_or_else(|_| Err(Error::panicked()))
    }
}

fn initial_state(partitions: usize) -> SessionState {
    let mut config =
        SessionConfig::new().with_target_partitions(partitions).with_batch_size(BATCH_ROWS);
    // The rows of a series or of VALUES stay in their order.
    config.options_mut().optimizer.enable_round_robin_repartition = false;
    SessionStateBuilder::new().with_config(config).build()
}

fn for_chains(state: SessionState) -> SessionState {
    let mut rules = state.physical_optimizers().to_vec();
    rules.retain(|rule| CHAIN_RULES.contains(&rule.name()));
    SessionStateBuilder::new_from_existing(state).with_physical_optimizer_rules(rules).build()
}

/// Whether each step of a plan has at most one input, and needs no order in it.
fn is_chain(plan: &LogicalPlan) -> Result<bool> {
    use LogicalPlan::{Aggregate, Filter, Limit, Projection, Sort, SubqueryAlias, TableScan};
    let end = plan.apply_with_subqueries(|step| {
        Ok(match step {
            TableScan(_) | Filter(_) | Projection(_) | Aggregate(_) | Sort(_) | Limit(_)
            | SubqueryAlias(_) => TreeNodeRecursion::Continue,
            _ => TreeNodeRecursion::Stop,
        })
    })?;
    Ok(end != TreeNodeRecursion::Stop)
}

/// The statements of one client, one after the other.
pub(crate) struct Session {
    engine: Engine,
    /// It has the table `audit`. The node decides that, and no statement can change it.
    may_audit: bool,
    pub(crate) settings: Settings,
    /// The value of `now()`. `None` between transactions.
    pub(crate) transaction_start: Option<i64>,
    /// When the client's last message arrived.
    pub(crate) statement_start: Option<i64>,
}

/// Microseconds since 1970.
#[expect(
    clippy::disallowed_methods,
    reason = "now() is the time of this machine, as in PostgreSQL"
)]
pub(crate) fn clock() -> i64 {
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    now.as_micros().try_into().unwrap_or_default()
}

impl Session {
    /// Parses the statements of a text.
    pub(crate) async fn parse(&self, text: String) -> Result<Vec<ast::Statement>> {
        self.engine.on_threads(async move { parser::parse(&text) }).await
    }

    /// The session's settings, and the time.
    pub(crate) fn context(&self) -> Result<Arc<Context>> {
        let now = self.transaction_start.unwrap_or_else(clock);
        Ok(Arc::new(Context {
            zone: Zone::of_setting(&self.settings.get("timezone")?)?,
            now,
            statement_start: self.statement_start.unwrap_or(now),
            names: Arc::new(self.catalog()),
        }))
    }

    fn catalog(&self) -> Catalog {
        self.engine.0.catalogs[usize::from(self.may_audit)].for_session(self.settings.clone())
    }

    /// Plans a statement that reads. The plan contains the time and the settings, so a prepared statement is planned for each run.
    pub(crate) async fn plan(
        &self,
        statement: ast::Statement,
        parameters: Parameters,
    ) -> Result<Plan> {
        let (engine, context, catalog) = (self.engine.clone(), self.context()?, self.catalog());
        let may_audit = self.may_audit;
        let planning = async move {
            let (state, tables) = (&engine.0.state, tables::visible(&engine.0.tables, may_audit));
            plan::plan(
                statement,
                parameters,
                Environment { context: &context, catalog: &catalog, state, tables },
            )
        };
        Ok(Plan::new(Arc::new(self.engine.on_threads(planning).await?)))
    }

    /// Starts a query.
    pub(crate) fn run(&self, plan: Plan) -> RowStream {
        let Shared { threads, permits, budget, .. } = &*self.engine.0;
        let budget = *budget;
        let deadline = Instant::now() + budget.time;
        let (sender, batches) = mpsc::channel(BATCHES_MAX);
        let (permits, engine) = (Arc::clone(permits), self.engine.clone());
        let cancellation = Cancellation { deadline, token: CancellationToken::new() };
        let token = cancellation.token.clone().drop_guard();
        let task = threads.spawn(async move {
            let current = cancellation.clone();
            let computing = async {
                let permit = timeout_at(deadline, permits.acquire()).await;
                let _permit = permit.map_err(|_| too_many(budget.queries))?;
                compute(&engine.0, plan, cancellation, &sender).await
            };
            let computing = AssertUnwindSafe(current.scope(watched(computing))).catch_unwind();
            let error = match timeout_at(deadline, computing).await {
                Ok(Ok(Ok(()))) => return,
                // A join or a function has noticed the deadline.
                Ok(Ok(Err(error))) if error.code == CANCELLED => too_long(budget.time),
                Ok(Ok(Err(error))) => error,
                Ok(Err(_)) => Error::panicked(),
                Err(_) => too_long(budget.time),
            };
            // The client may have gone.
            drop(sender.send(Err(error)).await);
        });
        RowStream {
            batches,
            deadline,
            time: budget.time,
            _task: AbortOnDropHandle::new(task),
            _cancel_on_drop: token,
        }
    }
}

async fn compute(
    engine: &Shared,
    plan: Plan,
    cancellation: Cancellation,
    batches: &mpsc::Sender<Result<RecordBatch>>,
) -> Result<()> {
    let mut stream = start(engine, &plan.logical, cancellation).await?;
    let (budget, mut rows) = (engine.budget, 0);
    while let Some(batch) = stream.next().await {
        let batch = batch?;
        rows += batch.num_rows() as u64;
        if rows > budget.rows {
            return Err(Error::too_many_rows(budget.rows));
        }
        if batch.num_rows() > 0 && batches.send(Ok(batch)).await.is_err() {
            break;
        }
    }
    Ok(())
}

/// Queries never spill to disk. One that does not fit into its memory fails.
async fn start(
    Shared { state, serial, chain, budget, .. }: &Shared,
    plan: &LogicalPlan,
    cancellation: Cancellation,
) -> Result<SendableRecordBatchStream> {
    let disk = DiskManagerBuilder::default().with_mode(DiskManagerMode::Disabled);
    let resources = RuntimeEnvBuilder::new()
        .with_disk_manager_builder(disk)
        .with_memory_pool(Arc::new(GreedyMemoryPool::new(budget.memory)))
        .build_arc()?;
    let plan = rewrites::rewrite(tables::group_by_numbers(state.optimize(plan)?)?)?;
    let serial = if is_chain(&plan)? { chain } else { serial };
    let state = if tables::reads_one_device(&plan)? { serial } else { state };
    let state = &*rewrites::with_top_rows(state, &plan)?;
    let plan = cancellation::plan(state, plan, cancellation).await?;
    let context = TaskContext::from(state).with_runtime(resources);
    Ok(execute_stream(plan, Arc::new(context))?)
}

fn too_long(time: Duration) -> Error {
    let text = format!(
        "the query took longer than {time:?} and was ended: ask for a shorter time or fewer devices, or raise sql.time"
    );
    Error::new(CANCELLED, text)
}

fn too_many(queries: usize) -> Error {
    let text =
        format!("{queries} of your queries run at this node: try again later, or at another node");
    Error::new(TOO_MANY, text)
}

/// The rows of a query. The query ends if this is dropped.
pub(crate) struct RowStream {
    batches: mpsc::Receiver<Result<RecordBatch>>,
    deadline: Instant,
    time: Duration,
    _task: AbortOnDropHandle<()>,
    /// Cancels computations that do not yield.
    _cancel_on_drop: DropGuard,
}

impl RowStream {
    /// The next rows. `None` after the last ones, and after an error.
    pub(crate) async fn next(&mut self) -> Option<Result<RecordBatch>> {
        if let Ok(batch) = timeout_at(self.deadline + CANCEL_GRACE, self.batches.recv()).await {
            return batch;
        }
        self.batches.close();
        Some(Err(too_long(self.time)))
    }
}
