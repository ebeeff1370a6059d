//! The connections of clients, from their login to their end.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicI32, Ordering};
use std::time::Duration;

use drover_cluster::Cluster;
use drover_cluster::admission::{ConnectionPermit, Pool, RevocableStream};
use drover_edge::logins;
use drover_edge::service::authorization::Caller;
use drover_edge::sql_engine::SqlEngine;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, simplex, split};
use tokio::sync::Notify;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::handshake::refuse;
use super::messages::{End, FORWARDED_BYTES_MAX, fatal, forward, read_body};
use super::relay::Relay;
use super::startup::{Started, start};

/// Bytes of a client that wait for its session.
const AHEAD_BYTES: usize = 64 * 1024;
/// How long a client may take to read the end of an answer.
const READ_TIMEOUT: Duration = Duration::from_secs(30);
const TERMINATE: u8 = b'X';

/// All sessions of the port.
pub struct Sessions {
    cluster: Cluster,
    sql_engine: SqlEngine,
    /// From the handshake until the login is complete.
    login_timeout: Duration,
    /// For one message, with the rows that it asks for.
    answer_timeout: Duration,
    /// All scopes together get half of the port's connections, so that they cannot lock out the hub's operator.
    scoped: Pool,
    next: AtomicI32,
    cancels: Mutex<ByKey>,
}

/// By the number and the secret that a client needs to cancel a query.
type ByKey = BTreeMap<Vec<u8>, Arc<Notify>>;

impl Sessions {
    pub fn new(
        cluster: Cluster,
        sql_engine: SqlEngine,
        login_timeout: Duration,
        query_time: Duration,
        connections: usize,
    ) -> Self {
        let (next, cancels) = (AtomicI32::new(1), Mutex::default());
        let answer_timeout = query_time + READ_TIMEOUT;
        let scoped = Pool::new("scoped SQL connections", connections.div_ceil(2));
        Self { cluster, sql_engine, login_timeout, answer_timeout, scoped, next, cancels }
    }

    /// A wrong secret cancels nothing, and the client learns nothing.
    pub(super) fn cancel(&self, process: i32, secret: &[u8]) {
        if let Some(cancel) = self.cancels.lock().get(&[&process.to_be_bytes(), secret].concat()) {
            cancel.notify_waiters();
        }
    }

    /// Serves a client until it disconnects, or until `stop`.
    pub(super) async fn talk<S>(
        &self,
        stream: S,
        permit: ConnectionPermit,
        stop: &CancellationToken,
    ) where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let permit = Arc::new(permit);
        let mut client = RevocableStream::new(stream, Arc::clone(&permit));
        let end = Box::pin(self.session(&mut client, &permit, stop)).await;
        let closing = async {
            match end {
                Err(End::Fatal(failure) | End::Engine(failure)) => {
                    refuse(&mut client, &failure.code, &failure.text).await
                }
                Ok(()) | Err(End::Closed) => client.shutdown().await,
            }
        };
        // The client may be gone already.
        drop(timeout(self.login_timeout, closing).await);
    }

    async fn session<S>(
        &self,
        client: &mut S,
        permit: &Arc<ConnectionPermit>,
        stop: &CancellationToken,
    ) -> Result<(), End>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let started =
            timeout(self.login_timeout, start(client, &self.cluster, permit.address())).await;
        let (caller, mut settings) = match started.map_err(|_| ended_by_hub())?? {
            Started::LoggedIn(caller, settings) => (caller, settings),
            Started::Cancel { process, secret } => {
                self.cancel(process, &secret);
                return Ok(());
            }
        };
        let lease = caller.scope().map(|_| self.scoped.try_take(&caller.holder(), 1));
        let _lease = lease.transpose().map_err(|refusal| fatal("53300", refusal.to_string()))?;
        logins::admit(&self.cluster, permit, &caller)
            .map_err(|refusal| fatal("53300", refusal.to_string()))?;
        let number = self.next.fetch_add(1, Ordering::Relaxed);
        // For `pg_backend_pid()`.
        settings.insert("drover.connection".to_owned(), number.to_string());
        let key = [number.to_be_bytes(), rand::random()].concat();
        let cancel = Arc::clone(self.cancels.lock().entry(key.clone()).or_default());
        let ((reader, writer), (ahead, sent)) = (split(client), simplex(AHEAD_BYTES));
        let relay = Relay::new(writer, self.sql_engine.clone(), &caller, settings, cancel);
        let end = tokio::select! {
            _ = forward(reader, sent) => Err(End::Closed),
            end = self.serve(ahead, relay, &key, &caller, stop) => end,
        };
        self.cancels.lock().remove(&key);
        end
    }

    async fn serve(
        &self,
        mut messages: impl AsyncRead + Unpin,
        mut relay: Relay<impl AsyncWrite + Unpin>,
        key: &[u8],
        caller: &Caller,
        stop: &CancellationToken,
    ) -> Result<(), End> {
        stop.run_until_cancelled(Box::pin(relay.begin(key))).await.ok_or_else(ended_by_hub)??;
        loop {
            let next = stop.run_until_cancelled(async {
                let kind = messages.read_u8().await?;
                read_body(&mut messages, FORWARDED_BYTES_MAX).await.map(|body| (kind, body))
            });
            let (kind, body) = next.await.ok_or_else(ended_by_hub)??;
            if kind == TERMINATE {
                return Ok(());
            }
            if !caller.still_stands(&self.cluster.trust(), self.cluster.now_s()) {
                return Err(fatal("28000", "the access policy was changed: connect again"));
            }
            let answering = relay.answer(kind, &body, self.answer_timeout);
            // An interrupted answer may end within a row, so no error can follow it.
            stop.run_until_cancelled(answering).await.ok_or(End::Closed)??;
        }
    }
}

fn ended_by_hub() -> End {
    fatal("57P01", "the hub ends this connection: connect again")
}
