//! Starts the threads for the SQL port and for the SQL engine's reads. The engine itself starts on first use.

use std::sync::Arc;

use drover_base::config::Config;
use drover_cluster::Cluster;
use drover_cluster::admission::{self, ConnectionLimiter};
use drover_cluster::critical_tasks::Task::Endless;
use drover_edge::sql_engine::SqlEngine;
use drover_sql::{Listener, Sessions};
use tokio::net::TcpListener;
use tokio::runtime::Handle;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use super::node::proxies;
use super::threads::{self, Purpose};
use crate::certificates::Certificates;
use crate::error::Error;

/// SQL at this node.
pub(super) struct Sql {
    pub(super) engine: SqlEngine,
    clients: Handle,
}

impl Sql {
    pub(super) fn start(cluster: &Cluster, config: &Config) -> Result<Self, Error> {
        let clients = threads::start(Purpose::SqlClients)?;
        let reads = threads::start(Purpose::SqlReads(config.sql.queries as usize + 1))?;
        let engine = SqlEngine::new(cluster.clone(), config.sql.clone(), reads);
        Ok(Self { engine, clients })
    }

    /// Serves the port until `stop`.
    pub(super) fn serve(
        &self,
        socket: TcpListener,
        (cluster, certificates): (&Cluster, &Arc<Certificates>),
        config: &Config,
        connections: admission::Limits,
        stop: CancellationToken,
    ) -> JoinHandle<()> {
        let limits = &config.limits;
        let listener = Listener {
            limiter: ConnectionLimiter::behind("sql", connections, proxies(config)),
            tls: certificates.server.clone(),
            handshake_timeout: limits.handshake_timeout.as_duration(),
            sessions: self.sessions(cluster, config),
        };
        let serving = drover_sql::serve(socket, listener, stop);
        self.clients.spawn(cluster.critical_tasks().watch(Endless("SQL listener"), serving))
    }

    fn sessions(&self, cluster: &Cluster, config: &Config) -> Sessions {
        let login_timeout = config.limits.connect_timeout.as_duration();
        let query_time = config.sql.time.as_duration();
        let connections = config.sql.connections as usize;
        Sessions::new(cluster.clone(), self.engine.clone(), login_timeout, query_time, connections)
    }
}
