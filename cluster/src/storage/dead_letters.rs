//! The dead letters of a shard's routes, by consumer and offset.

use std::ops::Range;

use drover_core::change::DeadLetter;
use drover_core::ids::{Offset, ShardId};

use super::{Error, Order, ScanLimit, Storage, Table, Write, keys, state};
use crate::wire::record;

/// The name of the cursor that requests a replay. It exists until the replay has ended.
pub(crate) fn replay_cursor(consumer: &str) -> String {
    format!("replay/{consumer}")
}

pub(crate) fn page(
    storage: &dyn Storage,
    shard: ShardId,
    consumer: &str,
    from: Offset,
    limit: usize,
) -> Result<Vec<DeadLetter>, Error> {
    let range = range(shard, consumer, &(from..Offset::new(u64::MAX)));
    let limit = ScanLimit::records(limit);
    let found = storage.scan(Table::Group, range, Order::Ascending, limit)?.into_iter();
    found.map(|(_, value)| state::decoded("a dead letter", record::decode(value))).collect()
}

pub(crate) fn add(shard: ShardId, consumer: &str, letter: &DeadLetter) -> Write {
    let key = keys::dead_letter(shard, consumer, letter.offset);
    Write::Put { table: Table::Group, key, value: record::encode(letter) }
}

pub(crate) fn remove(shard: ShardId, consumer: &str, offsets: &Range<Offset>) -> Write {
    let (table, range) = (Table::Group, range(shard, consumer, offsets));
    // Many range deletions would slow down all reads of the table.
    if offsets.start.next() == offsets.end {
        Write::Delete { table, key: range.start }
    } else {
        Write::DeleteRange { table, range }
    }
}

fn range(shard: ShardId, consumer: &str, offsets: &Range<Offset>) -> Range<Vec<u8>> {
    keys::dead_letter(shard, consumer, offsets.start)
        ..keys::dead_letter(shard, consumer, offsets.end)
}
