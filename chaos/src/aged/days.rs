//! Writes the days of an aged hub with the hub's own encoder. Their messages never pass the tables, which saves most of the time.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use anyhow::Context as _;
use bytes::Bytes;
use drover_cluster::storage::engine::files;
use drover_cluster::storage::records::state;
use drover_cluster::storage::series::segments::plan::Sealing;
use drover_cluster::storage::series::segments::seal::{self, Encoded};
use drover_cluster::storage::{Batch, Storage, Table, Write, keys};
use drover_cluster::wire::message::Content;
use drover_cluster::wire::record;
use drover_core::ids::{DeviceId, LogTime, ShardCount, ShardId};
use drover_core::readings::rollup::{DAY_MS, HOUR_MS};
use drover_proto::record::{AuthenticationKind, Chunk, Run};
use prost::Message as _;
use rand::rngs::SmallRng;
use rand::{RngCore as _, SeedableRng as _};

use super::Calendar;
use super::replica::{Replica, create};
use crate::history::AGED;
use crate::load::{Payload, Sensor};

const FILLER_BODY_BYTES: usize = 64 * 1024;
/// The manifest claims this many JSON objects for a segment. So it counts as full and is not merged, like a day of real readings.
const FULL_PARTS: u64 = 1 << 20;

/// The devices of one shard, with their numbers.
pub(super) struct ShardFleet {
    shard: ShardId,
    devices: Vec<(usize, DeviceId)>,
}

pub(super) fn fleets(devices: usize, shards: ShardCount) -> anyhow::Result<Vec<ShardFleet>> {
    let mut all = BTreeMap::<_, Vec<_>>::new();
    for number in 0..devices {
        let id: DeviceId = format!("{AGED}{number}").parse()?;
        all.entry(ShardId::of(&id, shards)).or_default().push((number, id));
    }
    Ok(all.into_iter().map(|(shard, devices)| ShardFleet { shard, devices }).collect())
}

/// Encoded messages that do not compress.
pub(super) fn filler(bytes: usize) -> Vec<Bytes> {
    let mut all = vec![0; bytes];
    SmallRng::seed_from_u64(0).fill_bytes(&mut all);
    // Sealing would take the time to parse what looks like JSON, or like a number with an exponent.
    for byte in all.iter_mut().filter(|byte| b"{[eE".contains(&**byte)) {
        *byte |= 0x80;
    }
    all.chunks(FILLER_BODY_BYTES).map(message).collect()
}

fn message(body: &[u8]) -> Bytes {
    Content { body: Bytes::copy_from_slice(body), ..Content::default() }.encode().0
}

impl ShardFleet {
    pub(super) fn write(
        &self,
        storage: &Arc<dyn Storage>,
        calendar: Calendar,
        days: Range<usize>,
        filler: &[Bytes],
    ) -> anyhow::Result<()> {
        if days.contains(&0) {
            let mut replica = Replica::open(Arc::clone(storage), self.shard)?;
            for (_, id) in &self.devices {
                replica.propose(calendar.midnight(0).minus_ms(2 * DAY_MS), id, create()?)?;
            }
            replica.seal(&Sealing::default(), calendar.midnight(0))?;
        }
        let mut senders = Vec::new();
        for (number, id) in &self.devices {
            let device = state::device(&**storage, self.shard, id)?.context("no such device")?;
            let run = Run {
                device: id.as_str().to_owned(),
                generation: device.generation.get(),
                authentication: AuthenticationKind::Sas.into(),
                ..Run::default()
            };
            senders.push((*number, Sensor::new(Payload::WithTime, *number), run));
        }
        for day in days {
            let (midnight, mut sent) = (calendar.midnight(day), Vec::new());
            for (number, sensor, run) in &mut senders {
                for hour in 0..calendar.readings(day, *number) {
                    let at = midnight.plus_ms(hour * HOUR_MS + *number as u64);
                    let messages = vec![message(sensor.next_body_at(at))];
                    sent.push((at, Run { messages, ..run.clone() }));
                }
            }
            let (.., run) = &senders[day % senders.len()];
            let bulk = Run { messages: filler.to_vec(), ..run.clone() };
            sent.push((midnight.plus_ms(DAY_MS - 1), bulk));
            sent.sort_by_key(|(at, _)| *at);
            self.append_sealed(storage, sent)?;
        }
        Ok(())
    }

    fn append_sealed(
        &self,
        storage: &Arc<dyn Storage>,
        sent: Vec<(LogTime, Run)>,
    ) -> anyhow::Result<()> {
        let shard = self.shard;
        let (mut stream, mut chunks) = (state::stream(&**storage, shard)?, Vec::new());
        for (at, run) in sent {
            let (first_offset, at_ms) = (stream.next.get(), stream.advance(at).get());
            stream.next = stream.next.plus(run.messages.len() as u64);
            stream.bytes += run.messages.iter().map(|it| it.len() as u64).sum::<u64>();
            chunks.push(Chunk { first_offset, at_ms, runs: vec![run], segment: None });
        }
        let Encoded { mut replace, files: made, .. } = seal::encode(
            &**storage,
            shard,
            stream.history_version(),
            chunks,
            stream.sealed.until,
            true,
        )?;
        for (name, bytes) in &made {
            files::put(&**storage, name, bytes)?;
        }
        let listed = replace.segment.as_mut().context("a day has no segment")?;
        let mut chunk = Chunk::decode(listed.record.clone())?;
        chunk.segment.as_mut().context("a day has no messages")?.parts = FULL_PARTS;
        listed.record = chunk.encode_to_vec().into();
        let grown = Write::set(Table::Group, keys::stream(shard), Some(record::encode(&stream)));
        storage.write(Batch { writes: vec![grown] })?;
        let mut replica = Replica::open(Arc::clone(storage), shard)?;
        replica.widen_extents(&replace, stream.at)?;
        replica.commit(replace, stream.at)
    }
}
