//! Starts the SQL engine and its port. Both have threads of their own.

use std::sync::Arc;

use drover_cluster::Cluster;
use drover_cluster::gate::{self, Gate};
use tokio::net::TcpListener;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use super::Error;
use super::certificates::Certificates;
use super::node::proxies;
#[cfg(feature = "sql")]
use super::threads::{Purpose, Threads};
use crate::analytics::Analytics;
use crate::config::Config;
use crate::sql::{self, Listener, Sessions};

/// SQL at this node. Queries end when this is dropped.
pub(super) struct Sql {
    pub(super) analytics: Analytics,
    #[cfg(feature = "sql")]
    clients: Threads,
    #[cfg(feature = "sql")]
    _queries: Threads,
}

impl Sql {
    #[cfg(feature = "sql")]
    pub(super) fn start(cluster: &Cluster, config: &Config) -> Result<Self, Error> {
        let cores = std::thread::available_parallelism().map_or(1, |cores| cores.get() as u32);
        let budget = drover_analytics::Budget {
            memory: config.sql.memory.bytes() as usize,
            time: config.sql.time.as_duration(),
            rows: config.sql.rows,
            queries: config.sql.queries as usize,
            cores: match config.sql.cpu_percent {
                100.. => f64::INFINITY,
                percent => f64::from(cores * percent) / 100.0,
            },
        };
        let clients = Threads::start(Purpose::SqlClients)?;
        let queries = Threads::start(Purpose::Queries(budget.threads()))?;
        let analytics = Analytics::new(cluster, queries.handle().clone(), budget);
        let analytics = analytics.map_err(|problem| Error::Failed(problem.to_string()))?;
        Ok(Self { analytics, clients, _queries: queries })
    }

    #[cfg(not(feature = "sql"))]
    #[expect(clippy::unnecessary_wraps, reason = "as with SQL")]
    pub(super) fn start(_: &Cluster, _: &Config) -> Result<Self, Error> {
        Ok(Self { analytics: Analytics })
    }

    /// Serves the port until `stop`.
    pub(super) fn serve(
        &self,
        socket: TcpListener,
        (cluster, certificates): (&Cluster, &Arc<Certificates>),
        config: &Config,
        connections: gate::Limits,
        stop: CancellationToken,
    ) -> JoinHandle<()> {
        let limits = &config.limits;
        let listener = Listener {
            gate: Gate::behind("sql", connections, proxies(config)),
            tls: certificates.server.clone(),
            handshake_timeout: limits.handshake_timeout.as_duration(),
            sessions: self.sessions(cluster, config),
        };
        self.spawn(sql::serve(socket, listener, stop))
    }

    #[cfg(feature = "sql")]
    fn sessions(&self, cluster: &Cluster, config: &Config) -> Sessions {
        let login_timeout = config.limits.connect_timeout.as_duration();
        let query_time = config.sql.time.as_duration();
        Sessions::new(cluster.clone(), self.analytics.clone(), login_timeout, query_time)
    }

    #[cfg(not(feature = "sql"))]
    fn sessions(&self, _: &Cluster, _: &Config) -> Sessions {
        Sessions
    }

    #[cfg(feature = "sql")]
    fn spawn(&self, serving: impl Future<Output = ()> + Send + 'static) -> JoinHandle<()> {
        self.clients.spawn(serving)
    }

    #[cfg(not(feature = "sql"))]
    fn spawn(&self, serving: impl Future<Output = ()> + Send + 'static) -> JoinHandle<()> {
        tokio::spawn(serving)
    }
}
