//! The limits of SQL queries at one node.

use std::time::Duration;

/// Partitions of one query that run in parallel.
pub(crate) const PARTITIONS: usize = 2;

/// The limits of the queries of one identity at this node.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct Budget {
    /// Memory of one query, in bytes.
    pub(crate) memory: usize,
    /// The time limit of one query, until its last row is read.
    pub(crate) time: Duration,
    /// Rows of one result.
    pub(crate) rows: u64,
    /// Concurrent queries. Further ones wait.
    pub(crate) queries: usize,
    /// The cores that all scans together may keep busy while devices send. Above zero; infinite for no limit.
    pub(crate) cores: f64,
}

impl Budget {
    /// The number of threads for queries. One always stays free, so that a short query never waits for long ones.
    pub(crate) fn threads(&self) -> usize {
        self.queries * PARTITIONS + 1
    }
}
