//! Executes one statement, and sends its rows and its command tag.

use std::sync::Arc;

use pgwire::api::portal::Format;
use pgwire::error::PgWireResult;
use pgwire::messages::PgWireBackendMessage as Reply;
use pgwire::messages::copy::{CopyData, CopyDone, CopyOutResponse};
use pgwire::messages::extendedquery::PortalSuspended;
use pgwire::messages::response::{CommandComplete, EmptyQueryResponse, TransactionStatus};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::client::Client;
use super::command::{Action, Cursor, Direction, Movement, only_forward};
use super::copy;
use super::portal_store::{Portal, no_portal, no_statement};
use super::prepared::Prepared;
use super::rows::{self, Limit, Rows};
use crate::error::{Error, Result};
use crate::settings::{Scope, Snapshot};

impl Client {
    /// Runs a portal until it ends or has sent `rows_max` rows.
    pub(super) async fn run(&mut self, portal: &mut Portal, rows_max: usize) -> PgWireResult<()> {
        let (statement, limit) = (Arc::clone(&portal.statement), self.limit());
        let tag = match (&statement.action, &mut portal.rows) {
            (Action::Empty, _) => {
                return self
                    .socket
                    .send(Reply::EmptyQueryResponse(EmptyQueryResponse::new()))
                    .await;
            }
            (Action::Copy(options), Some(rows)) => Some(self.copy(options, rows, &limit).await?),
            (Action::Declare(cursor), Some(rows)) => {
                Some(self.declare(cursor, rows, portal.bytes)?)
            }
            (action, Some(rows)) => {
                let count = self.pass(rows, Some(&portal.format), rows_max, &limit).await?;
                // Otherwise the portal ends with the next Sync.
                if self.transaction.is_open() {
                    rows.read_ahead(self.store.free_bytes()).await;
                }
                let tag = if *action == Action::Show {
                    "SHOW".to_owned()
                } else {
                    format!("SELECT {count}")
                };
                (count < rows_max).then_some(tag)
            }
            (Action::Fetch(movement), _) => {
                let part = (portal.fetched, rows_max);
                let count = self.fetch(movement, Some(&portal.format), part, &limit).await?;
                portal.fetched += count;
                (count < rows_max).then(|| format!("FETCH {count}"))
            }
            (Action::Move(movement), _) => {
                Some(format!("MOVE {}", self.fetch(movement, None, (0, usize::MAX), &limit).await?))
            }
            (action, None) => Some(self.change_session(action)?.to_owned()),
        };
        portal.is_complete = tag.is_some();
        let reply = match tag {
            Some(tag) => Reply::CommandComplete(CommandComplete::new(tag)),
            None => Reply::PortalSuspended(PortalSuspended::new()),
        };
        self.socket.send(reply).await
    }

    fn limit(&self) -> Limit {
        let cancelled = CancellationToken::new();
        *self.running.lock() = cancelled.clone();
        let time = self.session.settings.statement_timeout();
        Limit { cancelled, deadline: time.map(|time| (Instant::now() + time, time)) }
    }

    /// Sends at most `count` rows, or skips them if there is no format. Returns their number.
    async fn pass(
        &mut self,
        rows: &mut Rows,
        format: Option<&Format>,
        count: usize,
        limit: &Limit,
    ) -> PgWireResult<usize> {
        let fields = format.map(|format| rows::fields(&rows.plan, format)).transpose()?;
        let mut passed = 0;
        while passed < count
            && let Some(batch) = rows.take(count - passed, &self.session, limit).await?
        {
            passed += batch.num_rows();
            let Some(fields) = &fields else { continue };
            for row in rows::encode(&rows.plan, fields, batch) {
                self.socket.send(Reply::DataRow(row?)).await?;
            }
        }
        Ok(passed)
    }

    async fn copy(
        &mut self,
        options: &copy::Options,
        rows: &mut Rows,
        limit: &Limit,
    ) -> PgWireResult<String> {
        let code = i8::from(options.format == copy::Format::Binary);
        let fields = rows::fields(&rows.plan, &Format::from(i16::from(code)))?;
        let plan = rows.plan.clone();
        let names: Vec<_> = plan.columns.iter().map(|(name, _)| &name[..]).collect();
        let mut writer = copy::Writer::new(options, &names)?;
        let columns = i16::try_from(names.len()).unwrap_or(i16::MAX);
        let response = CopyOutResponse::new(code, columns, vec![code.into(); names.len()]);
        self.socket.send(Reply::CopyOutResponse(response)).await?;
        let data = |bytes| Reply::CopyData(CopyData::new(bytes));
        if let Some(header) = writer.header() {
            self.socket.send(data(header)).await?;
        }
        while let Some(batch) = rows.take(usize::MAX, &self.session, limit).await? {
            for row in rows::encode(&rows.plan, &fields, batch) {
                self.socket.send(data(writer.row(&row?))).await?;
            }
        }
        if let Some(trailer) = writer.trailer() {
            self.socket.send(data(trailer)).await?;
        }
        self.socket.send(Reply::CopyDone(CopyDone::new())).await?;
        Ok(format!("COPY {}", rows.position))
    }

    fn declare(&mut self, cursor: &Cursor, rows: &Rows, bytes: usize) -> Result<String> {
        let statement = Arc::new(Prepared::select(rows.plan.clone()));
        let format = Format::from(i16::from(cursor.is_binary));
        let portal = Portal::new(statement, Some(Rows::new(rows.plan.clone())), format, bytes);
        self.store.add_portal(&cursor.name, Portal { is_held: cursor.is_held, ..portal })?;
        Ok("DECLARE CURSOR".to_owned())
    }

    /// Passes at most `rows_max` rows of a movement, of which `fetched` were passed before.
    async fn fetch(
        &mut self,
        Movement { cursor, direction }: &Movement,
        format: Option<&Format>,
        (fetched, rows_max): (usize, usize),
        limit: &Limit,
    ) -> PgWireResult<usize> {
        let rows = self.store.portals.get(cursor).and_then(|portal| portal.rows.as_ref());
        let position = rows.ok_or_else(|| no_portal(cursor))?.position;
        let (skipped, count) = match *direction {
            Direction::Forward(count) if count > 0 => (0, count - fetched),
            _ if fetched > 0 => (0, 0),
            Direction::Relative(distance) if distance > 0 => (distance - 1, 1),
            Direction::Absolute(number) if number > position => (number - position - 1, 1),
            _ if position == 0 => (0, 0),
            _ => return Err(only_forward().into()),
        };
        let mut portal = self.store.take_portal(cursor)?;
        let rows = portal.rows.as_mut().ok_or_else(|| no_portal(cursor))?;
        self.pass(rows, None, skipped, limit).await?;
        let count = self.pass(rows, format, count.min(rows_max), limit).await?;
        rows.read_ahead(self.store.free_bytes()).await;
        self.store.portals.insert(cursor.clone(), portal);
        Ok(count)
    }

    /// Returns the command tag.
    fn change_session(&mut self, action: &Action) -> Result<&'static str> {
        let Self { store, transaction, session, .. } = self;
        let settings = &session.settings;
        Ok(match action {
            Action::Close(Some(name)) => store.take_portal(name).map(|_| "CLOSE CURSOR")?,
            Action::Close(None) => {
                store.portals.clear();
                "CLOSE CURSOR ALL"
            }
            Action::Deallocate(Some(name)) => {
                store.statements.remove(name).ok_or_else(|| no_statement(name))?;
                "DEALLOCATE"
            }
            Action::Deallocate(None) => {
                store.statements.retain(|name, _| name.is_empty());
                "DEALLOCATE ALL"
            }
            Action::Set { name, value, scope } => {
                settings.set(name, value.as_deref(), *scope).map(|()| "SET")?
            }
            Action::Reset(Some(name)) => {
                settings.set(name, None, Scope::Session).map(|()| "RESET")?
            }
            Action::Reset(None) => {
                settings.restore(Snapshot::default());
                "RESET"
            }
            Action::DiscardAll if transaction.is_open() => {
                return Err(Error::new("25001", "DISCARD ALL cannot run inside a transaction"));
            }
            Action::DiscardAll => {
                for action in [Action::Close(None), Action::Deallocate(None), Action::Reset(None)] {
                    self.change_session(&action)?;
                }
                "DISCARD ALL"
            }
            Action::Begin(tag) => {
                transaction.status = TransactionStatus::Transaction;
                tag
            }
            Action::Commit { chains } | Action::Rollback { chains } => {
                if *chains {
                    transaction.require("AND CHAIN")?;
                }
                let commits = matches!(action, Action::Commit { .. })
                    && transaction.status != TransactionStatus::Error;
                if commits {
                    transaction.commit(store);
                } else {
                    transaction.roll_back(store);
                }
                session.transaction_start = None;
                if *chains {
                    transaction.status = TransactionStatus::Transaction;
                }
                if commits { "COMMIT" } else { "ROLLBACK" }
            }
            Action::Savepoint(name) => transaction.save(name, store).map(|()| "SAVEPOINT")?,
            Action::Release(name) => transaction.release(name).map(|()| "RELEASE")?,
            Action::RollbackTo(name) => {
                transaction.roll_back_to(name, store).map(|()| "ROLLBACK")?
            }
            Action::Nothing(tag) => tag,
            _ => return Err(Error::panicked()),
        })
    }
}
