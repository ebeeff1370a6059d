//! The table `audit`. Only the sessions of administrators have it.

use std::sync::Arc;

use datafusion::arrow::array::RecordBatch;
use datafusion::arrow::datatypes::SchemaRef;
use datafusion::error::Result;
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::streaming::PartitionStream;
use drover_cluster::features::audit::ReadAudit;
use drover_cluster::wire::record;
use drover_core::audit::{AuditPosition, Entry, Filter, Page};
use drover_core::ids::ShardId;
use drover_proto::engine::SummaryRead;
use futures::stream;

use super::batch::{Batch, integer, jsonb, schema};
use super::bounds::Bounds;
use crate::error::{Error, INTERNAL};
use crate::store::Store;
use crate::values::{Datum, Type};

const PAGE: u32 = 1_000;

pub(super) type Column = (&'static str, Type, fn(&Entry) -> Datum);

pub(super) const COLUMNS: [Column; 11] = [
    ("time", Type::Timestamptz, |it| it.place.time.into()),
    ("category", Type::Text, |it| it.record.category.name().into()),
    ("action", Type::Text, |it| it.record.action.as_str().into()),
    ("target", Type::Text, |it| text(&it.record.target)),
    ("actor", Type::Text, |it| text(&it.record.actor.name)),
    ("actor_kind", Type::Text, |it| it.record.actor.kind.name().into()),
    ("address", Type::Text, |it| text(&it.record.actor.address)),
    ("protocol", Type::Text, |it| it.record.actor.protocol.name().into()),
    ("count", Type::Int8, |it| integer(it.record.count)),
    ("detail", Type::Jsonb, |it| jsonb(&it.record.detail)),
    ("id", Type::Text, |it| it.place.id().as_str().into()),
];

fn text(text: &str) -> Datum {
    Some(text).filter(|text| !text.is_empty()).into()
}

/// One shard's part of the table.
#[derive(Debug, Clone)]
pub(super) struct Part {
    store: Store,
    shard: ShardId,
    first: ReadAudit,
    columns: Vec<Column>,
    schema: SchemaRef,
}

impl Part {
    pub(super) fn new(store: Store, shard: ShardId, columns: Vec<Column>, bounds: &Bounds) -> Self {
        let filter = Filter { since: bounds.times.start, ..Filter::default() };
        let before = Some(AuditPosition::before(bounds.times.end));
        let first = ReadAudit { filter, before, limit: PAGE, is_first: true };
        Self { store, shard, first, schema: schema(&columns), columns }
    }

    /// The rows of a page, and the read of the next one.
    async fn page(&self, read: ReadAudit) -> Result<(RecordBatch, Option<ReadAudit>)> {
        let asked = SummaryRead { shard: self.shard.number(), read: record::encode(&read) };
        let answer = self.store.node.clone().read_audit(asked).await.map_err(Error::from)?;
        let page: Page = record::decode(answer.into_inner().page)
            .map_err(|invalid| Error::new(INTERNAL, invalid.to_string()))?;
        let types: Vec<_> = (0_usize..).zip(self.columns.iter().map(|(_, of, _)| *of)).collect();
        let mut batch = Batch::new(SchemaRef::clone(&self.schema), &types);
        for entry in &page.entries {
            batch.push(|place| self.columns[place].2(entry));
        }
        let next = page.next.map(|next| ReadAudit { before: Some(next), is_first: false, ..read });
        Ok((batch.take()?, next))
    }
}

impl PartitionStream for Part {
    fn schema(&self) -> &SchemaRef {
        &self.schema
    }

    fn execute(&self, _: Arc<TaskContext>) -> SendableRecordBatchStream {
        let state = (self.clone(), Some(self.first.clone()));
        let batches = stream::try_unfold(state, |(part, read)| async move {
            let Some(read) = read else { return Ok(None) };
            let page = part.page(read).await;
            page.map(|(rows, next)| Some((rows, (part, next))))
        });
        Box::pin(RecordBatchStreamAdapter::new(SchemaRef::clone(&self.schema), batches))
    }
}
