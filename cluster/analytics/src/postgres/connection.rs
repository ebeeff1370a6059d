//! Answers the messages of one session, and reports its state to the node, which resumes the session if this engine ends.

use std::io;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use drover_proto::engine::{Done, Input, Open, SessionState, input};
use pgwire::error::{ErrorInfo, PgWireResult};
use pgwire::messages::response::TransactionStatus;
use pgwire::messages::{DecodeContext, PgWireBackendMessage, PgWireFrontendMessage as Message};
use prost::Message as _;
use tokio::sync::mpsc;
use tonic::Streaming;

use super::client::Client;
use super::portal_store::Statement;
use super::rows::fatal;
use super::socket::{Outputs, Socket};
use super::validation::is_complete;
use crate::engine::{Engine, clock};

/// The largest state that the node keeps for a session.
const STATE_BYTES_MAX: usize = 256 * 1024;

/// Serves a session until the node ends it. If this returns earlier, the node closes the client's connection.
pub(crate) async fn serve(engine: Engine, mut inputs: Streaming<Input>, outputs: Outputs) {
    let Ok(Some(Input { kind: Some(input::Kind::Open(open)) })) = inputs.message().await else {
        return;
    };
    let Ok(mut connection) = Connection::open(&engine, open, outputs).await else { return };
    let running = Arc::clone(&connection.client.running);
    let (sender, mut messages) = mpsc::channel(1);
    let reading = async {
        while let Ok(Some(Input { kind: Some(kind) })) = inputs.message().await {
            match kind {
                input::Kind::Message(message) => drop(sender.send(message).await),
                input::Kind::Cancel(_) => {
                    running.lock().cancel();
                }
                input::Kind::Open(_) => return,
            }
        }
    };
    let answering = async {
        while let Some(message) = messages.recv().await
            && connection.answer(&message).await.is_ok()
        {}
    };
    tokio::select! {
        () = reading => {}
        () = answering => {}
    }
}

struct Connection {
    client: Client,
    /// After an error in the extended protocol, messages are skipped until the next Sync.
    awaits_sync: bool,
    is_closed: bool,
    /// The state that the node has.
    saved: SessionState,
}

impl Connection {
    async fn open(engine: &Engine, open: Open, outputs: Outputs) -> io::Result<Self> {
        let saved = SessionState::decode(open.state)?;
        let status = TransactionStatus::try_from(open.transaction as u8)?;
        let mut session = engine.session(&open.user, open.may_audit);
        session.transaction_start = open.transaction_start;
        let mut client = Client::new(session, Socket::new(outputs), status);
        for (name, message) in saved.statements.clone() {
            client.store.statements.insert(name, Statement { message, prepared: None });
        }
        let loaded = client.session.settings.load(&saved.settings);
        let mut connection = Self { client, awaits_sync: false, is_closed: false, saved };
        match loaded {
            Ok(()) => connection.client.report().await?,
            Err(error) => connection.fail(fatal(error.code, error.text).into()).await?,
        }
        connection.finish().await?;
        Ok(connection)
    }

    async fn answer(&mut self, encoded: &[u8]) -> io::Result<()> {
        let message = decode(encoded)?;
        let is_query = matches!(message, Message::Query(_));
        if matches!(message, Message::Sync(_)) {
            self.awaits_sync = false;
            self.client.ready().await?;
        } else if !self.awaits_sync {
            if let Err(error) = Box::pin(self.handle(message, encoded)).await {
                self.fail(error.into()).await?;
                self.awaits_sync = !is_query;
            }
            if is_query {
                self.client.ready().await?;
            }
        }
        self.finish().await
    }

    async fn handle(&mut self, message: Message, encoded: &[u8]) -> PgWireResult<()> {
        let client = &mut self.client;
        let now = *client.session.statement_start.insert(clock());
        client.session.transaction_start.get_or_insert(now);
        match message {
            Message::Query(query) => client.query(&query.query).await,
            Message::Parse(parse) => client.parse(&parse, Bytes::copy_from_slice(encoded)).await,
            Message::Bind(bind) => client.bind(&bind).await,
            Message::Describe(describe) => client.describe(&describe).await,
            Message::Execute(execute) => client.execute(&execute).await,
            Message::Close(close) => client.close(&close).await,
            // Each answer is flushed anyway, and PostgreSQL ignores the data of a COPY that has failed.
            _ => Ok(()),
        }
    }

    async fn fail(&mut self, error: ErrorInfo) -> PgWireResult<()> {
        let client = &mut self.client;
        client.transaction.fail(&mut client.store);
        self.is_closed = error.is_fatal();
        client.socket.send(PgWireBackendMessage::ErrorResponse(error.into())).await
    }

    async fn finish(&mut self) -> io::Result<()> {
        let statements = self.client.store.statements.iter();
        let statements =
            statements.map(|(name, statement)| (name.clone(), statement.message.clone()));
        let settings = self.client.session.settings.save();
        let state = SessionState { settings, statements: statements.collect() };
        let statement_timeout = self.client.session.settings.statement_timeout();
        let mut done = Done {
            statement_timeout_ms: statement_timeout.map(|time| time.as_millis() as u64),
            state: None,
            can_resume: state.encoded_len() <= STATE_BYTES_MAX,
            is_pinned: self.client.store.has_open_portals()
                || self.client.transaction.has_savepoints(),
            transaction_start: self.client.session.transaction_start,
            transaction: self.client.transaction.status as u32,
            awaits_sync: self.awaits_sync,
            is_closed: self.is_closed,
        };
        if done.can_resume && state != self.saved {
            done.state = Some(state.encode_to_vec().into());
            self.saved = state;
        }
        self.client.socket.finish(done).await
    }
}

fn decode(encoded: &[u8]) -> PgWireResult<Message> {
    let truncated = || fatal("08P01", "the message is truncated");
    if !is_complete(encoded) {
        return Err(truncated());
    }
    let mut context = DecodeContext::default();
    (context.awaiting_frontend_ssl, context.awaiting_frontend_startup) = (false, false);
    Message::decode(&mut BytesMut::from(encoded), &context)?.ok_or_else(truncated)
}
