//! Lets DataFusion call a function for each row of a batch.

use std::cell::Cell;
use std::sync::{Arc, LazyLock};

use datafusion::arrow::array::{ArrayRef, AsArray as _, ListArray};
use datafusion::arrow::buffer::OffsetBuffer;
use datafusion::arrow::datatypes::{DataType, Field, TimestampMicrosecondType};
use datafusion::common::tree_node::TreeNode as _;
use datafusion::error::Result;
use datafusion::logical_expr::{
    ColumnarValue, Expr, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, TypeSignature,
    Volatility,
};

use super::{Instance, Kind};
use crate::cancellation::Cancellation;
use crate::values::Datum;
use crate::values::arrow::Builder;

pub(crate) const LIST: &str = "#list";
/// A check for cancellation costs as much as a cheap function, so not every row has one.
const ROWS_PER_CHECK: usize = 64;

/// The binder has cast all arguments, so DataFusion must not.
pub(super) fn any_arguments(is_volatile: bool) -> &'static Signature {
    static SIGNATURES: LazyLock<[Signature; 2]> = LazyLock::new(|| {
        let any = || vec![TypeSignature::VariadicAny, TypeSignature::Nullary];
        [Volatility::Immutable, Volatility::Volatile].map(|of| Signature::one_of(any(), of))
    });
    &SIGNATURES[usize::from(is_volatile)]
}

/// Whether an expression calls a function, apart from the helpers that compute keys.
pub(crate) fn can_fail(expression: &Expr) -> bool {
    let is_call = |part: &Expr| matches!(part, Expr::ScalarFunction(call) if call.func.inner().is::<Instance>() && !["#key", "#float_key"].contains(&call.name()));
    expression.exists(|part| Ok(is_call(part))).unwrap_or(true)
}

impl Instance {
    /// A function that returns rows returns them as an array. `#list` converts that for DataFusion's `unnest`.
    pub(crate) fn expression(self, arguments: Vec<Expr>) -> Expr {
        ScalarUDF::from(self).call(arguments)
    }

    /// Calls the function for each row. A row that equals the previous one gets its result, which is common in time series.
    fn for_each_row(&self, call: &ScalarFunctionArgs, mut push: impl FnMut(&Datum)) -> Result<()> {
        let mut values = vec![Datum::Null; call.args.len()];
        let mut columns = Vec::new();
        for (place, argument) in call.args.iter().enumerate() {
            match argument {
                ColumnarValue::Array(column) => columns.push((place, column)),
                ColumnarValue::Scalar(value) => {
                    values[place] = self.types[place].read(&value.to_array()?, 0);
                }
            }
        }
        let mut result = Datum::Null;
        for row in 0..call.number_rows {
            let mut is_new = row == 0 || self.function.kind == Kind::Volatile;
            for (place, column) in &columns {
                let value = self.types[*place].read(column.as_ref(), row);
                // 0 equals -0, but prints differently.
                is_new |=
                    value != values[*place] || matches!(value, Datum::Float(0.0) | Datum::Array(_));
                values[*place] = value;
            }
            if is_new {
                result = self.call(&values)?;
            }
            push(&result);
            if row.is_multiple_of(ROWS_PER_CHECK) {
                Cancellation::check_current()?;
            }
        }
        Ok(())
    }

    /// Computes the buckets of a column of times at once. `None`: this call has no constant grid.
    fn buckets(&self, call: &ScalarFunctionArgs) -> Option<Result<ArrayRef>> {
        let (Some(_), [_, ColumnarValue::Array(times), ..]) = (self.function.grid, &call.args[..])
        else {
            return None;
        };
        let constant = |(place, argument): (usize, &ColumnarValue)| match argument {
            ColumnarValue::Scalar(value) => {
                Some(self.types[place].read(&value.to_array().ok()?, 0))
            }
            ColumnarValue::Array(_) => (place == 1).then_some(Datum::Null),
        };
        let values = call.args.iter().enumerate().map(constant).collect::<Option<Vec<_>>>()?;
        let grid = self.grid(&values).ok()??;
        let times = times.as_primitive_opt::<TimestampMicrosecondType>()?;
        // Most rows are in the bucket of the row before.
        let former = Cell::new((0, 0));
        let start = |at: i64| match former.get() {
            (start, end) if start <= at && at < end => Ok(start),
            _ => grid.start(at).inspect(|start| former.set((*start, grid.known_end(*start)))),
        };
        Some(match times.try_unary::<_, TimestampMicrosecondType, _>(start) {
            Ok(starts) => Ok(Arc::new(starts.with_data_type(self.result.arrow()))),
            Err(error) => Err(error.into()),
        })
    }

    fn lists(&self, call: &ScalarFunctionArgs) -> Result<ArrayRef> {
        let (mut items, mut lengths) = (Builder::new(self.result, call.number_rows), Vec::new());
        self.for_each_row(call, |rows| {
            let rows = rows.present().map(Datum::array).unwrap_or_default();
            lengths.push(rows.len());
            for row in rows {
                items.push(row);
            }
        })?;
        let field = Arc::new(Field::new_list_field(self.result.arrow(), true));
        Ok(Arc::new(ListArray::try_new(
            field,
            OffsetBuffer::from_lengths(lengths),
            items.finish(),
            None,
        )?))
    }
}

impl ScalarUDFImpl for Instance {
    fn name(&self) -> &str {
        self.function.name
    }

    fn signature(&self) -> &Signature {
        any_arguments(self.function.kind == Kind::Volatile)
    }

    fn return_type(&self, _: &[DataType]) -> Result<DataType> {
        let result = self.value_type().arrow();
        Ok(if self.function.name == LIST { DataType::new_list(result, true) } else { result })
    }

    fn invoke_with_args(&self, call: ScalarFunctionArgs) -> Result<ColumnarValue> {
        if self.function.name == LIST {
            return self.lists(&call).map(ColumnarValue::Array);
        }
        if let Some(buckets) = self.buckets(&call) {
            return buckets.map(ColumnarValue::Array);
        }
        let mut results = Builder::new(self.value_type(), call.number_rows);
        self.for_each_row(&call, |result| results.push(result))?;
        Ok(ColumnarValue::Array(results.finish()))
    }
}
