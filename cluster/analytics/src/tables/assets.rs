//! The tables `assets` and `asset_members`. The node sends each row as a JSON object with a text for each column.

use std::collections::BTreeMap;
use std::sync::Arc;

use datafusion::arrow::array::RecordBatch;
use datafusion::arrow::datatypes::SchemaRef;
use datafusion::error::Result;
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::streaming::PartitionStream;
use drover_cluster::wire::json;
use drover_core::ids::LogTime;
use drover_proto::engine::AssetsRead;
use futures::stream;

use super::batch::{Batch, integer, jsonb, schema};
use crate::error::{Error, INTERNAL};
use crate::store::Store;
use crate::values::{Datum, Type};

pub(super) type Column = (&'static str, Type, fn(&str) -> Datum);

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

pub(super) fn columns(of_members: bool) -> &'static [Column] {
    if of_members { &MEMBERS } else { &ASSETS }
}

/// The whole table.
#[derive(Debug, Clone)]
pub(super) struct Part {
    store: Store,
    members: bool,
    columns: Vec<Column>,
    schema: SchemaRef,
}

impl Part {
    pub(super) fn new(store: Store, members: bool, columns: Vec<Column>) -> Self {
        Self { store, members, schema: schema(&columns), columns }
    }

    async fn page(&self, after: String) -> Result<(RecordBatch, Option<String>)> {
        let read = AssetsRead { members: self.members, after };
        let page =
            self.store.node.clone().read_assets(read).await.map_err(Error::from)?.into_inner();
        let types: Vec<_> = (0_usize..).zip(self.columns.iter().map(|(_, of, _)| *of)).collect();
        let mut batch = Batch::new(SchemaRef::clone(&self.schema), &types);
        for row in &page.rows {
            let cells: BTreeMap<String, Option<String>> = json::from_str(&row.row)
                .map_err(|wrong| Error::new(INTERNAL, wrong.to_string()))?;
            batch.push(|place| {
                let (name, _, cell) = self.columns[place];
                cells.get(name).and_then(Option::as_deref).map_or(Datum::Null, cell)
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
        let batches =
            stream::try_unfold((self.clone(), Some(String::new())), |(part, after)| async move {
                let Some(after) = after else { return Ok(None) };
                let page = part.page(after).await;
                page.map(|(rows, next)| Some((rows, (part, next))))
            });
        Box::pin(RecordBatchStreamAdapter::new(SchemaRef::clone(&self.schema), batches))
    }
}
