//! The gRPC service `drover.admin.v1.Sql`: statements in, rows as JSON out.

use drover_edge::service::stream_guard::Guard;
use drover_edge::sql_engine::Rows;
use drover_proto::admin::sql_server::Sql;
use drover_proto::admin::{QuerySqlRequest, QuerySqlResponse, SqlColumn};
use drover_proto::engine::Column;
use futures::StreamExt as _;
use futures::stream;
use tonic::{Request, Response, Status};

use super::auth::caller;
use super::service::{Reply, Responses, Service};

#[tonic::async_trait]
impl Sql for Service {
    type QuerySqlStream = Responses<QuerySqlResponse>;

    async fn query_sql(&self, request: Request<QuerySqlRequest>) -> Reply<Self::QuerySqlStream> {
        let caller = caller(&request).clone();
        let guard = self.readers.guard(&caller)?;
        let statement = request.into_inner().statement;
        let starting = Box::pin(self.sql_engine.query(&caller, statement));
        let mut rows = guard.unless_stopped(guard.wait(starting)).await??;
        let first = guard.unless_stopped(next(&mut rows, &guard)).await?;
        let others = stream::try_unfold((rows, guard), |(mut rows, guard)| async move {
            let next = guard.unless_stopped(next(&mut rows, &guard)).await?;
            Ok(next.map(|next| (next, (rows, guard))))
        });
        Ok(Response::new(stream::iter(first.map(Ok)).chain(others).boxed()))
    }
}

async fn next(rows: &mut Rows, guard: &Guard) -> Result<Option<QuerySqlResponse>, Status> {
    Ok(guard.wait(rows.next()).await??.map(|next| QuerySqlResponse {
        columns: next.columns.into_iter().map(column).collect(),
        rows: next.rows,
    }))
}

fn column(Column { name, kind }: Column) -> SqlColumn {
    SqlColumn { name, r#type: kind }
}
