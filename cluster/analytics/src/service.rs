//! The requests of the node: sessions of PostgreSQL's clients, single statements with rows as JSON, and health checks.

use datafusion::arrow::array::RecordBatch;
use drover_proto::engine::{
    Column, Failure, Health, Input, Load, Output, Rows, Statement, engine_server,
};
use futures::FutureExt as _;
use sqlparser::ast;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

use crate::binder::Parameters;
use crate::engine::{Engine, Session};
use crate::error::{Error, Result, SYNTAX};
use crate::plan::Plan;
use crate::settings::Scope;
use crate::store::Store;
use crate::values::{Datum, Type, json};
use crate::{postgres, watchdog};

/// A response is sent once its rows have this size.
const ROWS_BYTES: usize = 256 * 1024;

type Sender<T> = mpsc::Sender<Result<T, Status>>;
type Responses<T> = ReceiverStream<Result<T, Status>>;

pub(crate) struct Service {
    pub(crate) engine: Engine,
    pub(crate) store: Store,
}

#[tonic::async_trait]
impl engine_server::Engine for Service {
    type SessionStream = Responses<Output>;
    type QueryStream = Responses<Rows>;

    async fn session(
        &self,
        request: Request<Streaming<Input>>,
    ) -> Result<Response<Responses<Output>>, Status> {
        Ok(respond(|outputs| postgres::serve(self.engine.clone(), request.into_inner(), outputs)))
    }

    async fn query(
        &self,
        request: Request<Statement>,
    ) -> Result<Response<Responses<Rows>>, Status> {
        let engine = self.engine.clone();
        Ok(respond(|rows| async move {
            // A stream that just ends would look like a complete result.
            let query = std::panic::AssertUnwindSafe(query(&engine, request.into_inner(), &rows));
            let result = query.catch_unwind().await.unwrap_or_else(|_| Err(Error::panicked()));
            if let Err(Error { code, text }) = result {
                let failure = Some(Failure { code: code.to_owned(), text });
                rows.send(Ok(Rows { failure, ..Rows::default() })).await.ok();
            }
        }))
    }

    async fn check(&self, load: Request<Load>) -> Result<Response<Health>, Status> {
        // An engine that cannot read must be replaced, too.
        self.store.clone().appended().await?;
        self.engine.share_cores(load.get_ref().other_engines);
        let blocked_ms = watchdog::blocked().as_millis() as u64;
        Ok(Response::new(Health { blocked_ms, is_busy: self.engine.is_busy() }))
    }
}

/// Runs a task that sends responses. It is cancelled when the node drops the call, so it may ignore errors of its sender.
fn respond<T, F>(task: impl FnOnce(Sender<T>) -> F) -> Response<Responses<T>>
where
    T: Send + 'static,
    F: Future<Output = ()> + Send + 'static,
{
    let (sender, receiver) = mpsc::channel(4);
    let task = watchdog::watched(task(sender.clone()));
    tokio::spawn(async move {
        tokio::select! {
            () = task => {}
            () = sender.closed() => {}
        }
    });
    Response::new(receiver.into())
}

async fn query(engine: &Engine, statement: Statement, sender: &Sender<Rows>) -> Result<()> {
    let mut session = engine.session(&statement.user, statement.may_audit);
    session.transaction_start = statement.now;
    if !statement.zone.is_empty() {
        session.settings.set("timezone", Some(&statement.zone), Scope::Session)?;
    }
    let mut statements = session.parse(statement.text).await?.into_iter();
    let (Some(parsed), None) = (statements.next(), statements.next()) else {
        return Err(Error::new(SYNTAX, "write one statement, such as SELECT * FROM devices"));
    };
    let values = Box::pin(typed(&session, &parsed, &statement.parameters)).await?;
    let plan = session.plan(parsed, Parameters::Values(values)).await?;
    if plan.parameters.len() > statement.parameters.len() {
        let text = format!(
            "this statement has parameters, and ${} has no value: show it as a chart, \
             pass the values with --parameter, or write them into the statement",
            plan.parameters.len()
        );
        return Err(Error::new("42P02", text));
    }
    let mut answer = session.run(plan.clone());
    let column = |(name, of): &(String, Type)| Column {
        name: name.clone(),
        kind: of.wire().name().to_owned(),
    };
    let columns = plan.columns.iter().map(column).collect();
    sender.send(Ok(Rows { columns, ..Rows::default() })).await.ok();
    while let Some(batch) = answer.next().await {
        for rows in arrays(&plan, &batch?)? {
            sender.send(Ok(Rows { rows, ..Rows::default() })).await.ok();
        }
    }
    Ok(())
}

/// Reads the values of parameters. As at the PostgreSQL port, a first plan finds their types.
async fn typed(
    session: &Session,
    statement: &ast::Statement,
    texts: &[String],
) -> Result<Vec<(Type, Datum)>> {
    if texts.is_empty() {
        return Ok(Vec::new());
    }
    let described = session.plan(statement.clone(), Parameters::Types(Vec::new())).await?;
    let mut values = Vec::new();
    for (of, text) in described.parameters.iter().zip(texts) {
        values.push((*of, of.parse(text, &described.context)?));
    }
    Ok(values)
}

/// Returns a JSON array for each row, grouped into responses. Values are written as `to_json` writes them.
fn arrays(plan: &Plan, batch: &RecordBatch) -> Result<Vec<Vec<String>>> {
    let (mut groups, mut rows, mut bytes) = (Vec::new(), Vec::new(), 0);
    for row in 0..batch.num_rows() {
        if bytes >= ROWS_BYTES {
            groups.push(std::mem::take(&mut rows));
            bytes = 0;
        }
        let values = plan.columns.iter().zip(batch.columns());
        let values =
            values.map(|((_, of), column)| json::encode(&of.read(column, row), *of, &plan.context));
        bytes +=
            rows.push_mut(format!("[{}]", values.collect::<Result<Vec<_>, _>>()?.join(","))).len();
    }
    groups.push(rows);
    Ok(groups)
}
