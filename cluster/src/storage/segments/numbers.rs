//! Reads the numbers of a segment from their columns, without the messages that they came in.

use std::ops::Range;

use drover_core::ids::{LogTime, Offset};
use drover_core::readings::NAME_BYTES_MAX;
use parquet::data_type::{DoubleType, Int64Type};

use super::Segment;
use super::file::Reader;
pub use super::readings::Kind;
use super::readings::ReadingColumns;
use super::schema::Leaf;
use crate::storage::Error;

/// An open segment. It loads only the pages that are read. Its rows include those that retention has removed.
pub struct Numbers<'a> {
    segment: &'a Segment<'a>,
    file: Reader,
}

/// Where a segment has the readings of a name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Found {
    /// No message has such a reading.
    Absent,
    /// No column has them all as they are: the bodies must be parsed.
    InBodies,
    Column(Column),
}

/// A column with every reading of its name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Column {
    leaf: usize,
    pub kind: Kind,
}

impl Segment<'_> {
    pub fn numbers(&self) -> Result<Numbers<'_>, Error> {
        Ok(Numbers { segment: self, file: self.open()? })
    }
}

impl Numbers<'_> {
    /// `name` is as [`drover_core::readings::written`] gives it.
    pub fn column(&self, name: &str) -> Found {
        let file = self.file.columns.file_metadata();
        if let Some((leaf, kind)) = super::readings::column(file, name) {
            return kind.map_or(Found::InBodies, |kind| Found::Column(Column { leaf, kind }));
        }
        let has_all = ReadingColumns::of(file).is_some_and(|columns| !columns.has_others);
        if has_all && name.len() <= NAME_BYTES_MAX { Found::Absent } else { Found::InBodies }
    }

    /// One value for each row. A boolean is 0 or 1.
    pub fn values(
        &mut self,
        column: Column,
        rows: &Range<usize>,
    ) -> Result<Vec<Option<f64>>, Error> {
        self.segment.load_rows(&mut self.file, column.leaf, rows)?;
        self.file
            .optional::<DoubleType>(column.leaf, rows)
            .map_err(|error| self.segment.damaged(&error))
    }

    pub fn times(&mut self, rows: &Range<usize>) -> Result<Vec<LogTime>, Error> {
        self.integers(Leaf::Time, rows, LogTime::new)
    }

    pub fn offsets(&mut self, rows: &Range<usize>) -> Result<Vec<Offset>, Error> {
        self.integers(Leaf::Offset, rows, Offset::new)
    }

    fn integers<T>(
        &mut self,
        leaf: Leaf,
        rows: &Range<usize>,
        typed: impl Fn(u64) -> T,
    ) -> Result<Vec<T>, Error> {
        self.segment.load_rows(&mut self.file, leaf.index(), rows)?;
        let integers = self.file.required::<Int64Type>(leaf, rows);
        let integers = integers.map_err(|error| self.segment.damaged(&error))?;
        Ok(integers.into_iter().map(|integer| typed(integer.cast_unsigned())).collect())
    }
}
