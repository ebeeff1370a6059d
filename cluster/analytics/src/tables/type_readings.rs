//! The table `type_readings`: what the device types say about their readings.

use std::sync::Arc;

use datafusion::arrow::array::RecordBatch;
use datafusion::arrow::datatypes::SchemaRef;
use datafusion::error::Result;
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::streaming::PartitionStream;
use drover_proto::engine::{TypeReading, TypesPage, TypesRead};
use futures::stream;

use super::batch::{Batch, schema};
use crate::error::Error;
use crate::store::Store;
use crate::values::{Datum, Type};

pub(super) type Column = (&'static str, Type, fn(&TypeReading) -> Datum);

pub(super) const COLUMNS: [Column; 8] = [
    ("device_type", Type::Text, |it| it.device_type.as_str().into()),
    ("name", Type::Text, |it| it.name.as_str().into()),
    ("label", Type::Text, |it| it.label.as_deref().into()),
    ("unit", Type::Text, |it| it.unit.as_deref().into()),
    ("minimum", Type::Float8, |it| it.minimum.into()),
    ("maximum", Type::Float8, |it| it.maximum.into()),
    ("counter", Type::Bool, |it| it.is_counter.into()),
    ("formula", Type::Text, |it| it.formula.as_deref().into()),
];

/// The whole table.
#[derive(Debug, Clone)]
pub(super) struct Part {
    store: Store,
    columns: Vec<Column>,
    schema: SchemaRef,
}

impl Part {
    pub(super) fn new(store: Store, columns: Vec<Column>) -> Self {
        Self { store, schema: schema(&columns), columns }
    }

    /// The rows of a page, and the read of the next one.
    async fn page(&self, read: TypesRead) -> Result<(RecordBatch, Option<TypesRead>)> {
        let answer = self.store.node.clone().read_types(read).await.map_err(Error::from)?;
        let TypesPage { readings, next } = answer.into_inner();
        let types: Vec<_> = (0_usize..).zip(self.columns.iter().map(|(_, of, _)| *of)).collect();
        let mut batch = Batch::new(SchemaRef::clone(&self.schema), &types);
        for reading in &readings {
            batch.push(|place| self.columns[place].2(reading));
        }
        Ok((batch.take()?, next.map(|name| TypesRead { after: Some(name) })))
    }
}

impl PartitionStream for Part {
    fn schema(&self) -> &SchemaRef {
        &self.schema
    }

    fn execute(&self, _: Arc<TaskContext>) -> SendableRecordBatchStream {
        let state = (self.clone(), Some(TypesRead::default()));
        let batches = stream::try_unfold(state, |(part, read)| async move {
            let Some(read) = read else { return Ok(None) };
            let page = part.page(read).await;
            page.map(|(rows, next)| Some((rows, (part, next))))
        });
        Box::pin(RecordBatchStreamAdapter::new(SchemaRef::clone(&self.schema), batches))
    }
}
