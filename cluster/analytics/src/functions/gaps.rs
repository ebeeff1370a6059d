//! Lists the empty buckets for `time_bucket_gapfill`. The binder makes a row of each.

use std::hash::{Hash, Hasher};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use datafusion::arrow::array::ListArray;
use datafusion::arrow::buffer::OffsetBuffer;
use datafusion::arrow::datatypes::{DataType, Field};
use datafusion::logical_expr::{ColumnarValue, ScalarFunctionArgs, ScalarUDFImpl, Signature};

use super::Grid;
use super::udf::any_arguments;
use crate::error::{Error, Result, TOO_LARGE};
use crate::values::arrow::Builder;
use crate::values::{Datum, Type};

/// Empty buckets of all series of one `SELECT`. Their rows are not counted in the memory of the query.
const GAPS_MAX: usize = 1_000_000;
/// Both kinds of timestamps have the same type in Arrow.
const TIME: Type = Type::Timestamptz;

/// A function of the previous, the own and the next bucket of a group in its series. It returns the own bucket, the gaps
/// after it, and for the first group also those before it.
#[derive(Debug)]
pub(crate) struct Gaps {
    /// `None`: the width is NULL, so there are no buckets.
    grid: Option<Grid>,
    /// It begins with a bucket.
    times: Range<i64>,
    listed: Arc<AtomicUsize>,
}

impl Gaps {
    pub(crate) fn new(grid: Option<Grid>, mut times: Range<i64>) -> Result<Self> {
        if let Some(grid) = &grid {
            times.start = grid.start(times.start)?;
        }
        Ok(Self { grid, times, listed: Arc::default() })
    }

    /// A group without a time is the last of its series. It has no row, but if it is alone, it brings all gaps.
    fn buckets(&self, [previous, own, next]: [Option<i64>; 3]) -> Result<Vec<i64>> {
        let (from, grid) = match (previous, own, &self.grid) {
            (None, _, Some(grid)) => (self.times.start, grid),
            (_, Some(own), Some(grid)) => (self.times.start.max(own + 1), grid),
            _ => return Ok(Vec::new()),
        };
        let mut buckets = Vec::from_iter(own);
        let mut until = next.map_or(self.times.end, |next| next.min(self.times.end));
        while until > from {
            until = grid.start(until - 1)?;
            if until >= from && Some(until) != own {
                self.count_gap()?;
                buckets.push(until);
            }
        }
        buckets.sort_unstable();
        Ok(buckets)
    }

    fn count_gap(&self) -> Result<()> {
        if self.listed.fetch_add(1, Ordering::Relaxed) < GAPS_MAX {
            return Ok(());
        }
        let text = format!(
            "time_bucket_gapfill can add {GAPS_MAX} rows: use wider buckets, a shorter time or fewer groups"
        );
        Err(Error::new(TOO_LARGE, text))
    }
}

impl PartialEq for Gaps {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.listed, &other.listed)
    }
}

impl Eq for Gaps {}

impl Hash for Gaps {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.times.hash(state);
    }
}

impl ScalarUDFImpl for Gaps {
    fn name(&self) -> &'static str {
        "gaps"
    }

    fn signature(&self) -> &Signature {
        any_arguments(false)
    }

    fn return_type(&self, _: &[DataType]) -> datafusion::error::Result<DataType> {
        Ok(DataType::new_list(TIME.arrow(), true))
    }

    fn invoke_with_args(
        &self,
        call: ScalarFunctionArgs,
    ) -> datafusion::error::Result<ColumnarValue> {
        let columns = call.args.iter().map(|argument| argument.to_array(call.number_rows));
        let columns = columns.collect::<Result<Vec<_>, _>>()?;
        let (mut items, mut lengths) = (Builder::new(TIME, call.number_rows), Vec::new());
        for row in 0..call.number_rows {
            let time = |place: usize| TIME.read(&columns[place], row).present().map(Datum::int);
            let buckets = self.buckets([0, 1, 2].map(time))?;
            lengths.push(buckets.len());
            for bucket in buckets {
                items.push(&bucket.into());
            }
        }
        let field = Arc::new(Field::new_list_field(TIME.arrow(), true));
        let offsets = OffsetBuffer::from_lengths(lengths);
        Ok(ColumnarValue::Array(Arc::new(ListArray::try_new(
            field,
            offsets,
            items.finish(),
            None,
        )?)))
    }
}
