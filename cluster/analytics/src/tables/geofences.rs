//! The table `geofences`.

use std::sync::Arc;

use datafusion::arrow::array::RecordBatch;
use datafusion::arrow::datatypes::SchemaRef;
use datafusion::error::Result;
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::streaming::PartitionStream;
use drover_proto::engine::{GeofenceRow, GeofencesRead};
use futures::stream;

use super::batch::{Batch, jsonb, schema};
use super::picked;
use crate::error::Error;
use crate::store::Store;
use crate::values::{Datum, Type};

pub(super) type Column = (&'static str, Type, fn(&GeofenceRow) -> Datum);

pub(super) const COLUMNS: [Column; 2] = [
    ("name", Type::Text, |it| it.name.as_str().into()),
    ("area", Type::Jsonb, |it| jsonb(&it.area)),
];

/// The whole table.
#[derive(Debug, Clone)]
pub(super) struct Part {
    store: Store,
    columns: Vec<Column>,
    schema: SchemaRef,
}

impl Part {
    pub(super) fn new(store: Store, wanted: &[usize]) -> Self {
        let columns = picked(&COLUMNS, wanted);
        Self { store, schema: schema(&columns), columns }
    }

    /// The rows of a page, and its last name. `None` after the last page.
    async fn page(&self, after: String) -> Result<Option<(RecordBatch, String)>> {
        let answer = self.store.node.clone().read_geofences(GeofencesRead { after }).await;
        let rows = answer.map_err(Error::from)?.into_inner().rows;
        let Some(last) = rows.last() else { return Ok(None) };
        let types: Vec<_> = (0_usize..).zip(self.columns.iter().map(|(_, of, _)| *of)).collect();
        let mut batch = Batch::new(SchemaRef::clone(&self.schema), &types);
        for row in &rows {
            batch.push(|place| self.columns[place].2(row));
        }
        Ok(Some((batch.take()?, last.name.clone())))
    }
}

impl PartitionStream for Part {
    fn schema(&self) -> &SchemaRef {
        &self.schema
    }

    fn execute(&self, _: Arc<TaskContext>) -> SendableRecordBatchStream {
        let state = (self.clone(), String::new());
        let batches = stream::try_unfold(state, |(part, after)| async move {
            let page = part.page(after).await;
            page.map(|page| page.map(|(rows, last)| (rows, (part, last))))
        });
        Box::pin(RecordBatchStreamAdapter::new(SchemaRef::clone(&self.schema), batches))
    }
}
