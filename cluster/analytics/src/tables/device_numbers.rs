//! `GROUP BY device` on numbers instead of ids.
//!
//! A segment has each id once. To copy, hash and compare it for each row would take most of the time of such a query. So the table
//! gives each device a number, and only the rows of the result get their ids back (late materialization: Abadi et al., ICDE 2007).

use std::collections::HashMap;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use datafusion::arrow::array::{ArrayRef, AsArray as _, RecordBatch, StringArray, UInt32Array};
use datafusion::arrow::compute::cast;
use datafusion::arrow::datatypes::{DataType, FieldRef, Int32Type, Schema, SchemaRef, UInt32Type};
use datafusion::common::tree_node::{Transformed, TreeNode as _};
use datafusion::common::{Column, DFSchema};
use datafusion::datasource::{provider_as_source, source_as_provider};
use datafusion::error::Result;
use datafusion::execution::memory_pool::MemoryReservation;
use datafusion::logical_expr::{
    ColumnarValue, Expr, LogicalPlan, Projection, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl,
    Signature, TableScan, Volatility,
};
use parking_lot::Mutex;

use super::{Content, Table};

pub(super) const DEVICE: &str = "device";
/// The memory of a numbered device, without its id.
const ENTRY_BYTES: usize = 80;

/// Rewrites the aggregations of an optimized plan that use `device` only as a key.
pub(crate) fn group_by_numbers(plan: LogicalPlan) -> Result<LogicalPlan> {
    let rewritten = plan.transform_up(|node| {
        let is_by_device =
            matches!(&node, LogicalPlan::Aggregate(by) if by.group_expr.iter().any(is_device));
        let numbers = DeviceNumbers::default();
        Ok(match is_by_device.then(|| numbered(&node, &numbers)).flatten() {
            Some(numbered) => Transformed::yes(with_ids(numbered, node.schema(), numbers)?),
            None => Transformed::no(node),
        })
    });
    Ok(rewritten?.data)
}

/// The same plan with numbers in `device`. `None`: it needs the ids.
fn numbered(plan: &LogicalPlan, numbers: &DeviceNumbers) -> Option<LogicalPlan> {
    let expressions = plan.expressions();
    if expressions.iter().any(needs_id) {
        return None;
    }
    let input = match plan {
        LogicalPlan::TableScan(scan) => return numbered_scan(scan, numbers),
        LogicalPlan::Aggregate(aggregate) => &aggregate.input,
        LogicalPlan::Filter(filter) => &filter.input,
        LogicalPlan::Projection(projection) => &projection.input,
        LogicalPlan::SubqueryAlias(alias) => &alias.input,
        _ => return None,
    };
    plan.with_new_exprs(expressions, vec![numbered(input, numbers)?]).ok()
}

fn is_device(expression: &Expr) -> bool {
    expression.try_as_col().is_some_and(|column| column.name == DEVICE)
}

fn needs_id(expression: &Expr) -> bool {
    !is_device(expression) && expression.column_refs().iter().any(|column| column.name == DEVICE)
}

fn numbered_scan(scan: &TableScan, numbers: &DeviceNumbers) -> Option<LogicalPlan> {
    let provider = source_as_provider(&scan.source).ok()?;
    let table = provider.downcast_ref::<Table>()?;
    let has_ids =
        scan.projected_schema.has_column_with_unqualified_name(DEVICE) && table.numbers.is_none();
    if !has_ids || !matches!(table.content, Content::Items(_)) {
        return None;
    }
    let schema = with_devices_as(&table.schema, &DataType::UInt32);
    let source = provider_as_source(Arc::new(Table {
        schema,
        numbers: Some(numbers.clone()),
        ..table.clone()
    }));
    let projected = with_devices_as(scan.projected_schema.as_arrow(), &DataType::UInt32);
    let projected_schema =
        Arc::new(DFSchema::try_from_qualified_schema(scan.table_name.clone(), &projected).ok()?);
    Some(LogicalPlan::TableScan(TableScan { source, projected_schema, ..scan.clone() }))
}

/// Gives a numbered plan its `former` columns.
fn with_ids(plan: LogicalPlan, former: &DFSchema, numbers: DeviceNumbers) -> Result<LogicalPlan> {
    let signature = Signature::exact(vec![DataType::UInt32], Volatility::Volatile);
    let id = ScalarUDF::from(DeviceId { numbers, signature });
    let columns = former.iter().zip(plan.schema().fields()).map(|((table, former), now)| {
        let column = Expr::Column(Column::from((table, former)));
        if former.data_type() == now.data_type() {
            return column;
        }
        id.call(vec![column]).alias_qualified(table.cloned(), former.name())
    });
    let columns = columns.collect();
    Projection::try_new(columns, Arc::new(plan)).map(LogicalPlan::Projection)
}

pub(super) fn with_devices_as(schema: &Schema, kind: &DataType) -> SchemaRef {
    let field = |field: &FieldRef| {
        let field = (**field).clone();
        if field.name() == DEVICE { field.with_data_type(kind.clone()) } else { field }
    };
    Arc::new(Schema::new(schema.fields().iter().map(field).collect::<Vec<_>>()))
}

/// The type of ids as a segment has them.
pub(super) fn dictionary() -> DataType {
    DataType::Dictionary(Box::new(DataType::Int32), Box::new(DataType::Utf8))
}

/// The numbers of devices in one query. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub(super) struct DeviceNumbers(Arc<Mutex<Assigned>>);

#[derive(Debug, Default)]
struct Assigned {
    ids: Vec<Arc<str>>,
    numbers: HashMap<Arc<str>, u32>,
}

impl DeviceNumbers {
    /// The same rows with numbers in place of ids. Fails if the query has no memory for another device.
    pub(super) fn replace_ids(
        &self,
        rows: &RecordBatch,
        schema: &SchemaRef,
        memory: &MemoryReservation,
    ) -> Result<RecordBatch> {
        let (mut columns, place) = (rows.columns().to_vec(), schema.index_of(DEVICE)?);
        let devices = cast(&columns[place], &dictionary())?;
        let devices = devices.as_dictionary::<Int32Type>();
        let ids = devices.values().as_string::<i32>();
        let runs: Vec<_> = devices.keys().values().chunk_by(i32::eq).collect();
        let mut numbers = Vec::with_capacity(rows.num_rows());
        let mut known = self.0.lock();
        for run in runs {
            let number = known.number(ids.value(run[0].unsigned_abs() as usize), memory)?;
            numbers.resize(numbers.len() + run.len(), number);
        }
        drop(known);
        columns[place] = Arc::new(UInt32Array::from(numbers));
        Ok(RecordBatch::try_new(SchemaRef::clone(schema), columns)?)
    }
}

impl Assigned {
    fn number(&mut self, id: &str, memory: &MemoryReservation) -> Result<u32> {
        if let Some(number) = self.numbers.get(id) {
            return Ok(*number);
        }
        memory.try_grow(ENTRY_BYTES + id.len())?;
        let (id, number) = (Arc::from(id), self.ids.len() as u32);
        self.ids.push(Arc::clone(&id));
        self.numbers.insert(id, number);
        Ok(number)
    }
}

impl PartialEq for DeviceNumbers {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl Eq for DeviceNumbers {}

impl Hash for DeviceNumbers {
    fn hash<H: Hasher>(&self, state: &mut H) {
        Arc::as_ptr(&self.0).hash(state);
    }
}

/// The function from a number to its id.
#[derive(Debug, PartialEq, Eq, Hash)]
struct DeviceId {
    numbers: DeviceNumbers,
    signature: Signature,
}

impl ScalarUDFImpl for DeviceId {
    fn name(&self) -> &'static str {
        "device_id"
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, _: &[DataType]) -> Result<DataType> {
        Ok(DataType::Utf8)
    }

    fn invoke_with_args(&self, call: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let numbers = call.args[0].to_array(call.number_rows)?;
        let known = self.numbers.0.lock();
        let id = |number: Option<u32>| known.ids.get(number? as usize);
        let ids: StringArray = numbers.as_primitive::<UInt32Type>().iter().map(id).collect();
        Ok(ColumnarValue::Array(Arc::new(ids) as ArrayRef))
    }
}
