//! Reads a long range of a table in parts.

use std::ops::Range;

use super::{Error, Order, Record, ScanLimit, Storage, Table};

const AT_ONCE: ScanLimit = ScanLimit { records: 1_024, bytes: 1024 * 1024 };

/// Shows the records of a range in order, and holds only some at a time.
pub(super) fn for_each(
    storage: &dyn Storage,
    table: Table,
    mut range: Range<Vec<u8>>,
    mut look: impl FnMut(Record) -> Result<(), Error>,
) -> Result<(), Error> {
    while range.start < range.end {
        let found = storage.scan(table, range.clone(), Order::Ascending, AT_ONCE)?;
        let Some((last, _)) = found.last() else { break };
        range.start = [last, &[0][..]].concat();
        found.into_iter().try_for_each(&mut look)?;
    }
    Ok(())
}
