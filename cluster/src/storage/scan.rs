//! Reads a long range of a table in parts, or one device after the other.

use std::ops::Range;

use drover_core::ids::DeviceId;

use super::state::decoded;
use super::{Error, Order, Record, ScanLimit, Storage, Table};
use crate::wire::record;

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

/// The first id in a range of the history or the rollups. In their keys, a byte below the space follows the id, and all characters
/// of ids are above it.
pub(crate) fn first_id(
    storage: &dyn Storage,
    table: Table,
    range: Range<Vec<u8>>,
) -> Result<Option<DeviceId>, Error> {
    let first = storage.scan(table, range, Order::Ascending, ScanLimit::records(1))?;
    let Some((key, _)) = first.first() else { return Ok(None) };
    let id = key[4..].split(|byte| *byte < b' ').next().unwrap_or_default();
    decoded("a key", record::device_id(&String::from_utf8_lossy(id))).map(Some)
}
