//! Segments from before feature level 4, as a build of level 3 has left them in the fixture `level-3-segments`.
//!
//! Its one shard has the messages of [`body`] from the device `pump`, some events, and one event that is not sealed.

use drover_core::ids::{LogTime, Offset, ShardId};
use drover_core::message::{Sources, StoredMessage};
use drover_core::query::Path;
use drover_core::readings::rollup::HOUR_MS;
use drover_core::readings::{Buckets, Grid};
use drover_proto::record;

use super::id;
use super::versions::open_fixture;
use crate::storage::buckets::Chart;
use crate::storage::occupancy::Meter;
use crate::storage::readings::Subject;
use crate::storage::segments::seal::{self, Sealing};
use crate::storage::segments::sealed_until;
use crate::storage::stream::{self, PageLimit};
use crate::storage::{Batch, Order, ScanLimit, Storage, Table, keys, rollups, shares, state};
use crate::wire::message::Content;

const SHARD: ShardId = ShardId::FIRST;
/// A midnight, more than a day before the messages arrived.
const START_S: u64 = 1_798_156_800;
const DAY: std::ops::Range<LogTime> =
    LogTime::new(START_S * 1_000)..LogTime::new(START_S * 1_000 + 24 * HOUR_MS);

/// One of 60 messages. Every second one has two samples.
fn body(number: u64) -> String {
    let time = START_S + number * 600;
    let one = format!(r#"{{"ts":{time},"flow":{number}.5}}"#);
    if number.is_multiple_of(2) {
        one
    } else {
        format!(r#"[{one},{{"ts":{},"flow":0}}]"#, time + 1)
    }
}

fn segments(storage: &dyn Storage) -> Vec<record::Segment> {
    let all = storage.scan(Table::Stream, keys::shard(SHARD), Order::Ascending, ScanLimit::NONE);
    let chunks = all.expect("readable").into_iter().map(|(_, value)| stream::decode_chunk(value));
    chunks.filter_map(|chunk| chunk.expect("a chunk").segment).collect()
}

/// Checks the history and the chart of the pump, and returns the whole stream.
fn read(storage: &dyn Storage) -> Vec<StoredMessage> {
    let (pump, ever) = (id("pump"), LogTime::default()..LogTime::new(u64::MAX));
    let limit = |sources| PageLimit { messages: 1_000, bytes: usize::MAX, sources };
    let history = stream::history(storage, SHARD, &pump, ever, None, limit(Sources::TELEMETRY));
    let content = |stored: StoredMessage| Content::decode(stored.message).expect("a message").body;
    let bodies: Vec<_> = history.expect("readable").into_iter().map(content).collect();
    assert_eq!(bodies, (0..60).map(body).collect::<Vec<_>>());

    let subject = Subject::new(storage, SHARD, &pump).expect("readable");
    let path = &Path::parse("flow").expect("a name").segments;
    let chart = Chart { path, times: DAY, grid: Grid::new(HOUR_MS).expect("not 0") };
    let (mut hours, mut after, mut progress) = (Buckets::default(), None, None);
    loop {
        let page = subject.buckets(&chart, after, progress).expect("readable");
        hours.extend(page.buckets);
        (after, progress) = (page.next, page.progress);
        if after.is_none() {
            break;
        }
    }
    let hours: Vec<_> =
        hours.into_vec().iter().map(|it| (it.numbers.count, it.numbers.sum)).collect();
    assert_eq!(
        hours,
        (0..10_u8).map(|hour| (9, 36.0 * f64::from(hour) + 18.0)).collect::<Vec<_>>()
    );
    stream::read(storage, SHARD, Offset::default(), limit(Sources::ALL)).expect("readable").messages
}

#[test]
fn segments_of_level_3_are_read_and_weighed_before_and_after_they_are_written_anew() {
    let folder = tempfile::tempdir().expect("a folder");
    let storage = &*open_fixture("level-3-segments", folder.path());
    let (stream, old) = (state::stream(storage, SHARD).expect("readable"), segments(storage));
    assert!(old.len() >= 3 && old.iter().all(|it| it.weight.is_none()), "{old:?}");
    let items = read(storage);
    assert_eq!(items.len() as u64, stream.next.get());

    let sealed = sealed_until(storage, SHARD).expect("readable");
    let fresh = items.iter().filter(|item| item.offset >= sealed);
    let (fresh, mut meter) =
        (fresh.map(|item| item.message.bytes()).sum::<u64>(), Meter::default());
    // Retention starts from the total, and subtracts each chunk that it drops.
    let mut check_weights = |sealed_bytes: u64| {
        let measured = meter.measure(storage, SHARD, stream.at).expect("readable");
        assert_eq!((measured.unsealed_bytes, measured.stored_bytes), (fresh, sealed_bytes + fresh));
        let chunks = shares::chunks(storage, SHARD, &stream, stream.first, 100).expect("readable");
        assert_eq!(chunks.iter().map(|chunk| chunk.stored).sum::<u64>(), measured.stored_bytes);
    };
    check_weights(old.iter().map(|segment| segment.file_bytes).sum());

    for _ in &old {
        let next = seal::next(storage, SHARD, &Sealing::default(), stream.at).expect("readable");
        for step in next.expect("an old segment").encode(storage).expect("encoded").steps {
            let writes = step.writes(storage, &stream).expect("readable").expect("no change");
            storage.write(Batch { writes }).expect("written");
        }
        assert_eq!(read(storage), items);
    }
    let weights = segments(storage).into_iter().map(|it| it.weight.expect("it is written anew"));
    check_weights(weights.map(|weight| weight.stored_bytes).sum());
    let days = rollups::some(storage, SHARD, &id("pump"), &DAY, Order::Ascending, 9);
    assert_eq!(days.expect("readable").len(), 1);
}
