//! The SQL engine of this node, for all protocols. It is a child process that starts on first use (`docs/decisions/0032`).
//!
//! The node never parses a statement. [`process`] supervises the engine, and [`store`] serves its reads.

mod process;
mod store;

use std::sync::Arc;

use drover_cluster::Cluster;
use drover_core::access::Permission;
use drover_core::refusal::Class;
use drover_proto::engine::{self, Failure, Statement};
use tokio::runtime::Handle;
use tokio::sync::Mutex;
use tonic::Streaming;

pub use self::process::ENGINE_COMMAND;
pub use self::process::{Process, is_being_built};
use self::store::Store;
use crate::service::authorization::Caller;
use crate::service::problem::Problem;
use drover_base::config;

// SQLSTATE codes (PostgreSQL: appendix A).
const CANCELLED: &str = "57014";
const OUT_OF_MEMORY: &str = "53200";
const TOO_MANY: &str = "53300";
const TOO_LARGE: &str = "54000";
const UNAVAILABLE: &str = "57P03";
const FORBIDDEN: &str = "42501";
const INTERNAL: &str = "XX000";

pub fn failure(code: &str, text: impl Into<String>) -> Failure {
    Failure { code: code.to_owned(), text: text.into() }
}

/// Cheap to clone.
#[derive(Debug, Clone)]
pub struct SqlEngine {
    store: Store,
    /// Starts the engine, which inherits the priority of these threads until it is ready.
    starter: Handle,
    /// Serves the engine's reads. The engine ends with these threads.
    readers: Handle,
    process: Arc<Mutex<Option<Process>>>,
}

impl SqlEngine {
    pub fn new(cluster: Cluster, config: config::Sql, readers: Handle) -> Self {
        let store = Store { cluster, config };
        Self { store, starter: Handle::current(), readers, process: Arc::default() }
    }

    /// Returns the running engine, or starts one. Call it only for authenticated clients.
    pub async fn engine(&self) -> Result<Process, Failure> {
        let mut current = Arc::clone(&self.process).lock_owned().await;
        if let Some(process) = current.as_ref().filter(|process| !process.has_ended()) {
            return Ok(process.clone());
        }
        let (store, readers) = (self.store.clone(), self.readers.clone());
        let starting = self.starter.spawn(async move {
            if let Some(ended) = &*current {
                tokio::time::sleep_until(ended.restart_at).await;
            }
            let _entered = readers.enter();
            Ok(current.insert(Process::start(store)?).clone())
        });
        starting.await.unwrap_or_else(|_| Err(process::stopping()))
    }

    /// Runs a text with one statement for a caller.
    pub async fn query(&self, caller: &Caller, text: String) -> Result<Rows, Problem> {
        let mut process = self.engine().await?;
        let (user, may_audit) = (caller.name().to_owned(), caller.may(Permission::ClusterAdmin));
        let response = process.client.query(Statement { user, text, may_audit }).await;
        let stream = process.explain(response).await?.into_inner();
        Ok(Rows { process, stream, broken: None })
    }
}

/// The result of a query. The query ends if this is dropped.
pub struct Rows {
    process: Process,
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
