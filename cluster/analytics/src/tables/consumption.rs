//! The function `consumption` in `FROM`: a row for each device and bar. The node computes them as it does for gRPC.
//!
//! If a statement reads `tags` or `assets`, a bar in which that column has changed has a row for each value.

use std::sync::Arc;

use async_trait::async_trait;
use datafusion::arrow::array::RecordBatch;
use datafusion::arrow::datatypes::SchemaRef;
use datafusion::catalog::{Session, TableProvider};
use datafusion::error::Result;
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::logical_expr::{Expr, TableProviderFilterPushDown, TableType};
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::streaming::{PartitionStream, StreamingTableExec};
use drover_core::ids::LogTime;
use drover_proto::engine::{
    ConsumptionContext, ConsumptionPage, ConsumptionRead, ConsumptionRow, FleetRead,
};
use futures::stream;

use super::batch::{Batch, integer, jsonb, schema};
use super::bounds::{Bounds, pushdown};
use super::fleet::Fleet;
use super::throttle::{CpuQuota, Throttle};
use super::{Source, Table, Tables, describe, picked};
use crate::error::Error;
use crate::store::Store;
use crate::values::{Datum, Type};

pub(crate) const NAME: &str = "consumption";

type Column = (&'static str, Type, fn(&ConsumptionRow, &ConsumptionContext) -> Datum);

const COLUMNS: [Column; 8] = [
    ("time", Type::Timestamptz, |it, _| LogTime::new(it.start).into()),
    ("until", Type::Timestamptz, |it, _| LogTime::new(it.end).into()),
    ("device", Type::Text, |it, _| it.device.as_str().into()),
    ("increase", Type::Float8, |it, _| it.increase.into()),
    ("resets", Type::Int8, |it, _| integer(it.resets.into())),
    ("incomplete", Type::Bool, |it, _| it.is_incomplete.into()),
    ("tags", Type::Jsonb, |_, then| jsonb(&then.tags)),
    ("assets", Type::Jsonb, |_, then| jsonb(&then.assets)),
];

/// The rows of one call. It shares the connection and the quota of the session's tables.
pub(crate) fn source(tables: &Tables, read: ConsumptionRead) -> Option<Source> {
    let table = tables.iter().find_map(|(_, (table, _))| table.downcast_ref::<Table>())?;
    let (store, quota) = (table.store.clone(), table.quota.clone());
    let (schema, types) = describe(&COLUMNS);
    let bars = Bars { store, quota, read, columns: COLUMNS.to_vec(), schema };
    Some((Arc::new(bars) as Arc<dyn TableProvider>, types))
}

/// All bars, or those of one shard once `read` has its devices.
#[derive(Debug, Clone)]
struct Bars {
    store: Store,
    quota: CpuQuota,
    read: ConsumptionRead,
    columns: Vec<Column>,
    schema: SchemaRef,
}

#[async_trait]
impl TableProvider for Bars {
    fn schema(&self) -> SchemaRef {
        SchemaRef::clone(&self.schema)
    }

    fn table_type(&self) -> TableType {
        TableType::Base
    }

    fn supports_filters_pushdown(
        &self,
        filters: &[&Expr],
    ) -> Result<Vec<TableProviderFilterPushDown>> {
        Ok(pushdown(filters, &[]))
    }

    async fn scan(
        &self,
        _: &dyn Session,
        projection: Option<&Vec<usize>>,
        filters: &[Expr],
        limit: Option<usize>,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        let columns = projection.map_or_else(|| COLUMNS.to_vec(), |it| picked(&COLUMNS, it));
        let schema = schema(&columns);
        let devices = Bounds::of(filters).devices.filter(|devices| !devices.is_empty());
        let query = Fleet::Devices.query(&[], devices.as_ref());
        let mut parts: Vec<Arc<dyn PartitionStream>> = Vec::new();
        for shard in self.store.shards.shards() {
            let mut part = self.clone();
            (part.columns, part.schema) = (columns.clone(), SchemaRef::clone(&schema));
            [part.read.with_tags, part.read.with_assets] =
                ["tags", "assets"].map(|name| columns.iter().any(|column| column.0 == name));
            part.read.devices =
                Some(FleetRead { shard: shard.number(), query: query.clone(), after: None });
            parts.push(Arc::new(part));
        }
        Ok(Arc::new(StreamingTableExec::try_new(schema, parts, None, [], false, limit)?))
    }
}

impl Bars {
    /// The next rows, and whether more may follow.
    async fn page(&mut self, throttle: &mut Option<Throttle>) -> Result<(RecordBatch, bool)> {
        let answer = self.store.node.read_consumption(self.read.clone()).await;
        let ConsumptionPage { rows, next, appended, contexts } =
            answer.map_err(Error::from)?.into_inner();
        let has_more = next.is_some();
        self.read.devices.get_or_insert_default().after = next;
        throttle.get_or_insert_with(|| self.quota.throttle(appended)).pause(|| appended).await;
        let types: Vec<_> = (0_usize..).zip(self.columns.iter().map(|(_, of, _)| *of)).collect();
        let mut batch = Batch::new(SchemaRef::clone(&self.schema), &types);
        for row in &rows {
            batch.push(|place| self.columns[place].2(row, &contexts[row.context as usize]));
        }
        Ok((batch.take()?, has_more))
    }
}

impl PartitionStream for Bars {
    fn schema(&self) -> &SchemaRef {
        &self.schema
    }

    fn execute(&self, _: Arc<TaskContext>) -> SendableRecordBatchStream {
        let first: (Self, Option<Throttle>) = (self.clone(), None);
        let batches = stream::try_unfold(Some(first), |state| async move {
            let Some((mut part, mut throttle)) = state else { return Ok(None) };
            let page = part.page(&mut throttle).await;
            page.map(|(rows, has_more)| Some((rows, has_more.then_some((part, throttle)))))
        });
        Box::pin(RecordBatchStreamAdapter::new(SchemaRef::clone(&self.schema), batches))
    }
}
