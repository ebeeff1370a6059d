//! Makes a query notice its end.
//!
//! A task ends where it pauses. DataFusion pauses where rows are read, but a join can compute for hours on a few rows: its thread
//! would be lost. So joins pause after each batch, and a join whose condition is seldom true asks within the condition.

use std::hash::{Hash, Hasher};
use std::sync::Arc;

use datafusion::arrow::datatypes::DataType;
use datafusion::common::tree_node::{Transformed, TreeNode as _};
use datafusion::error::Result;
use datafusion::execution::SessionState;
use datafusion::logical_expr::{
    ColumnarValue, Join, LogicalPlan, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature,
    Volatility,
};
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::coop::CooperativeExec;
use datafusion::scalar::ScalarValue;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::problem::{CANCELLED, Problem};

/// When a query has to end.
#[derive(Debug, Clone)]
pub(crate) struct End {
    pub(crate) deadline: Instant,
    /// Cancelled when the client does not wait for the answer any more.
    pub(crate) unwanted: CancellationToken,
}

/// Plans an optimized query so that it ends in time.
pub(crate) async fn plan(
    state: &SessionState,
    plan: LogicalPlan,
    end: End,
) -> Result<Arc<dyn ExecutionPlan>> {
    let asking =
        ScalarUDF::from(IsWanted { end, signature: Signature::nullary(Volatility::Volatile) });
    let plan = plan.transform_up(|node| {
        let LogicalPlan::Join(Join { filter: Some(filter), .. }) = &node else {
            return Ok(Transformed::no(node));
        };
        // The left side of AND is always computed.
        let filter = Some(asking.call(Vec::new()).and(filter.clone()));
        let LogicalPlan::Join(join) = node else { return Ok(Transformed::no(node)) };
        Ok(Transformed::yes(LogicalPlan::Join(Join { filter, ..join })))
    })?;
    let plan = state.query_planner().create_physical_plan(&plan.data, state).await?;
    let plan = plan.transform_up(|node| {
        let goes_on = ["JoinExec", "UnnestExec"].iter().any(|name| node.name().ends_with(name));
        Ok(if goes_on {
            Transformed::yes(Arc::new(CooperativeExec::new(node)) as Arc<dyn ExecutionPlan>)
        } else {
            Transformed::no(node)
        })
    })?;
    Ok(plan.data)
}

/// True, until the query has to end. Then it is an error, which ends it.
#[derive(Debug)]
struct IsWanted {
    end: End,
    signature: Signature,
}

impl PartialEq for IsWanted {
    fn eq(&self, other: &Self) -> bool {
        self.end.deadline == other.end.deadline
    }
}

impl Eq for IsWanted {}

impl Hash for IsWanted {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.end.deadline.hash(state);
    }
}

impl ScalarUDFImpl for IsWanted {
    fn name(&self) -> &'static str {
        "is_wanted"
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, _: &[DataType]) -> Result<DataType> {
        Ok(DataType::Boolean)
    }

    fn invoke_with_args(&self, _: ScalarFunctionArgs) -> Result<ColumnarValue> {
        if self.end.unwanted.is_cancelled() || Instant::now() > self.end.deadline {
            return Err(Problem::new(CANCELLED, "the query was ended within a join").into());
        }
        Ok(ColumnarValue::Scalar(ScalarValue::Boolean(Some(true))))
    }
}
