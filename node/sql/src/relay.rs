//! Passes the messages of one client to the SQL engine, one at a time, and the answers back.
//!
//! If the engine ends, only the current statement fails. The relay keeps a copy of the session's settings and prepared
//! statements, and the next message resumes the session at a new engine.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use drover_core::access::Permission;
use drover_edge::service::authorization::Caller;
use drover_edge::sql_engine::{CANCELLED, Claim, EngineKey, Process, SqlEngine, failure};
use drover_proto::engine::{
    Done, Empty, Failure, Input, Open, Output, SessionState, input, output,
};
use prost::Message as _;
use tokio::io::AsyncWrite;
use tokio::sync::{Notify, mpsc};
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;

use super::messages::{End, error_response, fatal, frame, send};

const FLUSH: u8 = b'H';
// Kinds of messages that are answered by ReadyForQuery.
const QUERY: u8 = b'Q';
const SYNC: u8 = b'S';
// States of a transaction.
const IDLE: u8 = b'I';
const FAILED: u8 = b'E';

pub(super) struct Relay<W> {
    client: W,
    sql_engine: SqlEngine,
    engine_key: EngineKey,
    /// Held during a message, and while a new engine would lack a part of the session.
    claim: Option<Claim>,
    cancel: Arc<Notify>,
    link: Option<Link>,
    /// What a new engine needs to resume the session.
    session: Open,
    can_resume: bool,
    is_pinned: bool,
    awaits_sync: bool,
    statement_timeout: Option<Duration>,
}

/// The session at one engine. It ends when this is dropped.
struct Link {
    process: Process,
    inputs: mpsc::Sender<Input>,
    outputs: Streaming<Output>,
}

impl<W: AsyncWrite + Unpin> Relay<W> {
    pub(super) fn new(
        client: W,
        sql_engine: SqlEngine,
        caller: &Caller,
        settings: BTreeMap<String, String>,
        cancel: Arc<Notify>,
    ) -> Self {
        let state = SessionState { settings, ..SessionState::default() }.encode_to_vec().into();
        let (user, may_audit) = (caller.name().to_owned(), caller.may(Permission::ClusterAdmin));
        let session =
            Open { user, state, transaction: IDLE.into(), transaction_start: None, may_audit };
        Self {
            client,
            sql_engine,
            engine_key: EngineKey::of(caller),
            claim: None,
            cancel,
            link: None,
            session,
            can_resume: true,
            is_pinned: false,
            awaits_sync: false,
            statement_timeout: None,
        }
    }

    /// Completes the login. `key` is what the client needs to cancel a query.
    pub(super) async fn begin(&mut self, key: &[u8]) -> Result<(), End> {
        self.link = Some(self.open().await?);
        self.claim = None;
        send(&mut self.client, &frame(b'K', key)).await?;
        self.ready().await
    }

    /// `time_max` begins when the session has an engine. A client that reads nothing would keep its rows in memory.
    pub(super) async fn answer(
        &mut self,
        kind: u8,
        body: &[u8],
        time_max: Duration,
    ) -> Result<(), End> {
        let turn = if self.needs_engine(kind) { self.wait_for_turn().await } else { Ok(()) };
        let answering = async {
            match turn {
                Ok(()) => self.answer_in_turn(kind, body).await,
                Err(failure) => self.fail(kind, &failure).await,
            }
        };
        timeout(time_max, answering).await.map_err(|_| End::Closed)?
    }

    /// The end of a statement must not wait for another turn.
    fn needs_engine(&self, kind: u8) -> bool {
        !self.awaits_sync && !matches!(kind, SYNC | FLUSH)
    }

    /// Claims an engine. As with a lock in PostgreSQL, only `statement_timeout` or the client ends the wait.
    async fn wait_for_turn(&mut self) -> Result<(), Failure> {
        let is_linked = self.link.as_ref().is_some_and(|link| !link.process.has_ended());
        if !self.can_resume || (is_linked && self.claim.is_some()) {
            return Ok(());
        }
        self.claim = None;
        let patience = self.statement_timeout.unwrap_or(Duration::MAX);
        let waiting = timeout(patience, self.sql_engine.engine(&self.engine_key));
        let cancelled = self.cancel.notified();
        let engine = tokio::select! {
            engine = waiting => engine.ok(),
            () = cancelled => None,
        };
        let text = "the statement was cancelled while it waited for an SQL engine: \
                    use another node, or raise statement_timeout or sql.engines";
        let (_, claim) = engine.ok_or_else(|| failure(CANCELLED, text))??;
        self.claim = Some(claim);
        Ok(())
    }

    async fn answer_in_turn(&mut self, kind: u8, body: &[u8]) -> Result<(), End> {
        // After this claim, the engine of the link is either kept or has ended.
        self.claim = self.sql_engine.running(&self.engine_key).map(|(_, claim)| claim);
        let link = self.link.take().filter(|link| !link.process.has_ended());
        if link.is_none() && !self.needs_engine(kind) {
            self.claim = None;
            return if kind == SYNC { self.ready().await } else { Ok(()) };
        }
        match self.forward(link, frame(kind, body)).await {
            Err(End::Engine(failure)) => self.fail(kind, &failure).await,
            result => result,
        }
    }

    async fn forward(&mut self, link: Option<Link>, message: Vec<u8>) -> Result<(), End> {
        let mut link = match link {
            Some(link) => link,
            None => self.open().await?,
        };
        self.exchange(&mut link, input::Kind::Message(message.into())).await?;
        if self.can_resume && !self.is_pinned {
            self.claim = None;
        }
        self.link = Some(link);
        Ok(())
    }

    async fn open(&mut self) -> Result<Link, End> {
        if !self.can_resume {
            let text =
                "the SQL engine was restarted and has lost the prepared statements: connect again";
            return Err(fatal("57P02", text));
        }
        let claimed = self.claim.as_ref().and_then(|_| self.sql_engine.running(&self.engine_key));
        let (mut process, claim) = match claimed {
            Some(claimed) => claimed,
            None => self.sql_engine.engine(&self.engine_key).await?,
        };
        self.claim = Some(claim);
        let (inputs, receiver) = mpsc::channel(2);
        let response = process.client.session(ReceiverStream::new(receiver)).await;
        let outputs = process.explain(response).await?.into_inner();
        let mut link = Link { process, inputs, outputs };
        self.exchange(&mut link, input::Kind::Open(self.session.clone())).await?;
        Ok(link)
    }

    async fn exchange(&mut self, link: &mut Link, input: input::Kind) -> Result<(), End> {
        let cancel = Arc::clone(&self.cancel);
        let mut cancelled = std::pin::pin!(cancel.notified());
        // If the engine has ended, its output says why.
        link.inputs.send(Input { kind: Some(input) }).await.ok();
        // The last data waits for `Done`. Otherwise a crash between the two would answer the message twice.
        let mut pending = Bytes::new();
        loop {
            let output = tokio::select! {
                output = link.outputs.message() => output,
                () = &mut cancelled => {
                    cancelled.set(cancel.notified());
                    link.inputs.send(Input { kind: Some(input::Kind::Cancel(Empty {})) }).await.ok();
                    continue;
                }
            };
            let output = link.process.explain(output).await?.and_then(|output| output.kind);
            send(&mut self.client, &pending).await?;
            match output {
                Some(output::Kind::Data(data)) => pending = data,
                Some(output::Kind::Done(done)) => return self.remember(done),
                None => {
                    return Err(fatal("08P01", "the message cannot be processed: connect again"));
                }
            }
        }
    }

    fn remember(&mut self, done: Done) -> Result<(), End> {
        if let Some(state) = done.state {
            // A slice would keep the whole receive buffer alive.
            self.session.state = Bytes::copy_from_slice(&state);
        }
        self.session.transaction = done.transaction;
        self.session.transaction_start = done.transaction_start;
        self.is_pinned = done.is_pinned;
        self.statement_timeout = done.statement_timeout_ms.map(Duration::from_millis);
        (self.can_resume, self.awaits_sync) = (done.can_resume, done.awaits_sync);
        if done.is_closed { Err(End::Closed) } else { Ok(()) }
    }

    /// Answers in place of the engine, as it would after an error.
    async fn fail(&mut self, kind: u8, failure: &Failure) -> Result<(), End> {
        // The session at the engine does not know of this error.
        (self.link, self.claim) = (None, None);
        send(&mut self.client, &error_response("ERROR", &failure.code, &failure.text)).await?;
        if self.session.transaction != u32::from(IDLE) {
            self.session.transaction = FAILED.into();
        }
        self.awaits_sync = true;
        if matches!(kind, QUERY | SYNC) { self.ready().await } else { Ok(()) }
    }

    async fn ready(&mut self) -> Result<(), End> {
        self.awaits_sync = false;
        if self.session.transaction == u32::from(IDLE) {
            self.session.transaction_start = None;
        }
        Ok(send(&mut self.client, &frame(b'Z', &[self.session.transaction as u8])).await?)
    }
}
