//! Rows while they are collected: one array for each column that a query reads.

use std::sync::Arc;

use datafusion::arrow::array::{RecordBatch, RecordBatchOptions};
use datafusion::arrow::datatypes::{Fields, Schema, SchemaRef};
use datafusion::error::Result;
use drover_core::document::Value;
use drover_core::ids::LogTime;
use drover_core::readings;

use crate::values::arrow::Builder;
use crate::values::{Datum, Type, json};

impl From<LogTime> for Datum {
    fn from(time: LogTime) -> Self {
        i64::try_from(time.get())
            .ok()
            .and_then(|milliseconds| milliseconds.checked_mul(1_000))
            .into()
    }
}

pub(crate) fn integer(number: u64) -> Datum {
    i64::try_from(number).ok().into()
}

/// The column `value`. The sum turns a minus zero into a zero, as sealing does.
pub(crate) fn reading_value(reading: &Value) -> Datum {
    readings::number(reading).map(|number| number + 0.0).into()
}

pub(crate) fn reading_text(reading: &Value) -> Datum {
    reading.as_text().into()
}

pub(crate) fn jsonb(text: &str) -> Datum {
    json::canonical(text).ok().into()
}

/// Columns with these names and types. Any may be null.
pub(crate) fn schema<A>(columns: &[(&str, Type, A)]) -> SchemaRef {
    Arc::new(Schema::new(columns.iter().map(|(name, of, _)| of.field(name)).collect::<Fields>()))
}

/// Rows with the columns that a query reads. `C` names a column.
pub(crate) struct Batch<C> {
    schema: SchemaRef,
    columns: Vec<(C, Builder)>,
    rows: usize,
}

impl<C: Copy + PartialEq> Batch<C> {
    pub(crate) fn new(schema: SchemaRef, columns: &[(C, Type)]) -> Self {
        let columns =
            columns.iter().map(|(column, kind)| (*column, Builder::new(*kind, 0))).collect();
        Self { schema, columns, rows: 0 }
    }

    /// Whether one of these columns is wanted.
    pub(crate) fn has(&self, any: &[C]) -> bool {
        self.columns.iter().any(|(column, _)| any.contains(column))
    }

    pub(crate) fn rows(&self) -> usize {
        self.rows
    }

    /// Adds a row. `cell` is asked for the wanted columns only.
    pub(crate) fn push(&mut self, mut cell: impl FnMut(C) -> Datum) {
        for (column, builder) in &mut self.columns {
            builder.push(&cell(*column));
        }
        self.rows += 1;
    }

    /// The rows so far. The batch is empty afterwards.
    pub(crate) fn take(&mut self) -> Result<RecordBatch> {
        let options = RecordBatchOptions::new().with_row_count(Some(self.rows));
        self.rows = 0;
        let arrays = self.columns.iter_mut().map(|(_, builder)| builder.finish()).collect();
        Ok(RecordBatch::try_new_with_options(SchemaRef::clone(&self.schema), arrays, &options)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_has_the_wanted_columns_and_counts_rows_without_any() {
        let columns = [('t', Type::Timestamptz), ('n', Type::Float8)];
        let mut batch =
            Batch::new(schema(&[("t", Type::Timestamptz, ()), ("n", Type::Float8, ())]), &columns);
        batch.push(|column| match column {
            't' => Datum::from(LogTime::new(5)),
            _ => Datum::Null,
        });
        let taken = batch.take().expect("as the schema says");
        assert_eq!((taken.num_rows(), taken.column(1).null_count()), (1, 1));
        let mut none: Batch<char> = Batch::new(schema::<()>(&[]), &[]);
        none.push(|_| Datum::Null);
        none.push(|_| Datum::Null);
        assert_eq!(none.take().expect("no columns").num_rows(), 2);
        assert_eq!(none.rows(), 0);
    }
}
