//! The tables whose rows come from definitions. The node sends a text for each cell.

use std::sync::Arc;

use datafusion::arrow::array::RecordBatch;
use datafusion::arrow::datatypes::SchemaRef;
use datafusion::error::Result;
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::streaming::PartitionStream;
use drover_core::ids::LogTime;
use drover_proto::engine::{DefinitionTable, DefinitionsRead};
use futures::stream;

use super::batch::{Batch, integer, jsonb, schema};
use crate::error::Error;
use crate::store::Store;
use crate::values::{Datum, Interval, Type};

pub(super) type Column = (&'static str, Type, fn(&str) -> Datum);

const TYPE_READINGS: [Column; 9] = [
    ("device_type", Type::Text, text),
    ("name", Type::Text, text),
    ("label", Type::Text, text),
    ("unit", Type::Text, text),
    ("minimum", Type::Float8, float),
    ("maximum", Type::Float8, float),
    ("counter", Type::Bool, |it| Datum::Bool(it == "true")),
    ("formula", Type::Text, text),
    ("step", Type::Interval, |it| {
        it.parse().map(Interval::of_micros).map_or(Datum::Null, Datum::Interval)
    }),
];
const GEOFENCES: [Column; 2] = [("name", Type::Text, text), ("area", Type::Jsonb, jsonb)];
const ASSETS: [Column; 7] = [
    ("asset", Type::Text, text),
    ("label", Type::Text, text),
    ("type", Type::Text, text),
    ("tags", Type::Jsonb, jsonb),
    ("computed_until", Type::Timestamptz, |it| it.parse().ok().map(LogTime::new).into()),
    ("missing", Type::Int8, |it| it.parse().map_or(Datum::Null, integer)),
    ("problem", Type::Text, text),
];
const MEMBERS: [Column; 3] =
    [("asset", Type::Text, text), ("input", Type::Text, text), ("member", Type::Text, text)];

fn text(text: &str) -> Datum {
    text.into()
}

fn float(text: &str) -> Datum {
    text.parse().map_or(Datum::Null, Datum::Float)
}

pub(super) fn columns(table: DefinitionTable) -> &'static [Column] {
    match table {
        DefinitionTable::TypeReadings => &TYPE_READINGS,
        DefinitionTable::Geofences => &GEOFENCES,
        DefinitionTable::Assets => &ASSETS,
        DefinitionTable::AssetMembers => &MEMBERS,
    }
}

/// The whole table.
#[derive(Debug, Clone)]
pub(super) struct Part {
    store: Store,
    table: DefinitionTable,
    columns: Vec<Column>,
    schema: SchemaRef,
}

impl Part {
    pub(super) fn new(store: Store, table: DefinitionTable, columns: Vec<Column>) -> Self {
        Self { store, table, schema: schema(&columns), columns }
    }

    async fn page(&self, after: Option<String>) -> Result<(RecordBatch, Option<String>)> {
        let read = DefinitionsRead { table: self.table.into(), after };
        let answer = self.store.node.clone().read_definitions(read).await;
        let page = answer.map_err(Error::from)?.into_inner();
        let types: Vec<_> = (0_usize..).zip(self.columns.iter().map(|(_, of, _)| *of)).collect();
        let mut batch = Batch::new(SchemaRef::clone(&self.schema), &types);
        for row in &page.rows {
            batch.push(|place| {
                let (name, _, cell) = self.columns[place];
                row.cells.get(name).map(String::as_str).map_or(Datum::Null, cell)
            });
        }
        Ok((batch.take()?, page.next))
    }
}

impl PartitionStream for Part {
    fn schema(&self) -> &SchemaRef {
        &self.schema
    }

    fn execute(&self, _: Arc<TaskContext>) -> SendableRecordBatchStream {
        let batches = stream::try_unfold(Some((self.clone(), None)), |state| async move {
            let Some((part, after)) = state else { return Ok(None) };
            let page = part.page(after).await;
            page.map(|(rows, next)| Some((rows, next.map(|next| (part, Some(next))))))
        });
        Box::pin(RecordBatchStreamAdapter::new(SchemaRef::clone(&self.schema), batches))
    }
}
