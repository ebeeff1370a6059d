//! The budget of one evaluation (P6).
//!
//! The length of an expression limits its steps, but each step can scan a whole message. The budget counts these bytes and not
//! time, so that every leader and every back-test gets the same result.

use crate::ids::DeviceId;
use crate::refusal::Refusal;

/// Sixteen scans of the largest message.
const BYTES_MAX: usize = 4 * 1024 * 1024;

/// The evaluation was stopped, so the expression has no value.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "the condition scans more than 4 MiB of texts and arrays: use fewer functions and comparisons on large values"
)]
pub struct OverBudget;

impl OverBudget {
    /// The refusal of a request that has met this device.
    pub fn at(self, device: &DeviceId) -> Refusal {
        Refusal::OverBudget { device: device.clone(), problem: self.to_string() }
    }
}

pub(super) struct Budget {
    spent: usize,
}

impl Budget {
    #[inline]
    pub(super) fn run<T>(evaluate: impl FnOnce(&mut Self) -> T) -> Result<T, OverBudget> {
        let mut budget = Self { spent: 0 };
        let value = evaluate(&mut budget);
        if budget.is_exceeded() { Err(OverBudget) } else { Ok(value) }
    }

    /// Returns whether the evaluation may read this many more bytes.
    pub(super) fn spend(&mut self, bytes: usize) -> bool {
        self.spent += bytes;
        !self.is_exceeded()
    }

    #[inline]
    pub(super) fn is_exceeded(&self) -> bool {
        self.spent > BYTES_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_evaluation_may_scan_4_mib_and_not_a_byte_more() {
        assert_eq!(Budget::run(|budget| budget.spend(4_194_300) && budget.spend(4)), Ok(true));
        let over = Budget::run(|budget| assert!(budget.spend(4_194_304) && !budget.spend(1)));
        let refusal = over.expect_err("a byte more").at(&"pump".parse().expect("a legal id"));
        assert!(refusal.to_string().contains("pump, the condition scans more than 4 MiB"));
    }
}
