//! Limits what a statement becomes when it is bound.
//!
//! A short text can become a huge plan: `BETWEEN` copies its operand, a list becomes a chain of `OR`, and a query of `WITH` is
//! bound for each use. DataFusion clones and drops plans recursively.

use datafusion::common::tree_node::{TreeNode as _, TreeNodeRecursion};
use datafusion::logical_expr::Expr;

use crate::error::{self, Error, Result, TOO_COMPLEX};

/// Of one expression. An operator can take three levels, with its casts.
const DEPTH_MAX: usize = 3_000;
const NODES_MAX: usize = 50_000;
/// Nodes of one statement, each counted again for each expression around it.
const WORK_MAX: usize = 10_000_000;
/// Items of a list that becomes a chain.
const CHAIN_MAX: usize = 1_000;
/// Queries and items of `FROM` in one statement. Each can add a level to the plan.
const RELATIONS_MAX: usize = 2_000;
/// The constants of `IN` are cheap, and an array parameter may have very many.
const CONSTANTS_PER_NODE: usize = 32;

/// The size of one statement so far.
#[derive(Default)]
pub(super) struct Size {
    work: usize,
    relations: usize,
}

impl Size {
    pub(super) fn add_expression(&mut self, expression: &Expr) -> Result<()> {
        let (mut nodes, mut pending) = (0, vec![(expression, 1)]);
        while let Some((node, depth)) = pending.pop() {
            nodes += 1;
            if depth > DEPTH_MAX || nodes > NODES_MAX || self.work > WORK_MAX {
                return Err(error::too_deep());
            }
            // DataFusion turns it into a `CASE`, which has all arguments but the last twice.
            if let Expr::ScalarFunction(call) = node
                && call.name() == "coalesce"
            {
                pending.extend(call.args.iter().rev().skip(1).map(|copied| (copied, depth + 1)));
            }
            if let Expr::InList(listed) = node {
                nodes += listed.list.len() / CONSTANTS_PER_NODE;
                pending.push((&*listed.expr, depth + 1));
            } else {
                node.apply_children(|child| {
                    pending.push((child, depth + 1));
                    Ok(TreeNodeRecursion::Continue)
                })?;
            }
        }
        self.work += nodes;
        Ok(())
    }

    pub(super) fn add_relation(&mut self) -> Result<()> {
        self.relations += 1;
        if self.relations > RELATIONS_MAX {
            let text = format!(
                "a statement can have {RELATIONS_MAX} queries and tables, and each use of WITH counts: use fewer"
            );
            return Err(Error::new(TOO_COMPLEX, text));
        }
        Ok(())
    }
}

/// Call it before a list becomes a chain of conditions. Dropping a much longer chain would overflow the stack.
pub(super) fn check_chain(items: usize) -> Result<()> {
    if items > CHAIN_MAX {
        let text = format!(
            "this list has {items} items, and at most {CHAIN_MAX} are allowed: join VALUES or unnest(…) instead"
        );
        return Err(Error::new(TOO_COMPLEX, text));
    }
    Ok(())
}
