//! Faults for the files of history: flipped bits, failed writes, a damaged manifest, and an erasure that a replica misses.

use std::ops::Range;

use drover_cluster::core::ids::ShardId;
use drover_cluster::storage::{Table, keys};
use rand::Rng;
use rand::seq::IteratorRandom;

use super::{Act, Faults, ROTTEN_MAX};
use crate::sim::history::{Erasure, erased_device};
use crate::sim::node::Machine;
use crate::sim::observe::Observer;

const FLIP_EVERY_MS: Range<u64> = 500..3_000;
/// The share of flips that hit every copy of their file, if the plan allows that.
const ALL_COPIES: f64 = 0.2;
/// Long enough for a few segments, and for a node to join.
const REFUSAL_MS: u64 = 5_000;
pub(super) const STARVATION_MS: u64 = 7_500;
/// By then there are files, and the faults last for some more seconds.
const MIDDLE_MS: Range<u64> = 6_000..15_000;
const RETRY_MS: u64 = 500;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum FileFault {
    Flip,
    /// The machine's writes of files fail for this many milliseconds.
    Refuse(u32, u64),
    Accept(u32),
    /// Damages the records that name files of rollups. They may have gaps, so only the store can tell that some are unreadable.
    RotManifest(u32),
    Erase,
}

impl Faults {
    pub(super) fn plan_file_faults(&mut self, now_ms: u64) {
        let founder = self.file_draw.random_range(1..=self.plan.nodes);
        let mut later = Vec::from_iter(self.plan.rotting.map(FileFault::RotManifest));
        later.extend(self.plan.loses_history().then_some(FileFault::Erase));
        if self.plan.starves_moves() {
            // A move that keeps this founder would leave a single copy.
            for node in [founder, self.plan.nodes + 1] {
                self.plan_at(now_ms, Act::File(FileFault::Refuse(node, STARVATION_MS)));
            }
        } else {
            later.push(FileFault::Refuse(founder, REFUSAL_MS));
        }
        for fault in later {
            let after_ms = self.file_draw.random_range(MIDDLE_MS);
            self.plan_at(now_ms + after_ms, Act::File(fault));
        }
        self.plan_at(now_ms, Act::File(FileFault::Flip));
    }

    pub(super) fn harm_files(
        &mut self,
        fault: FileFault,
        now_ms: u64,
        machines: &[Machine],
        observer: &Observer,
    ) {
        let (disk, shards) =
            (|node: u32| &machines[node as usize - 1].disk, self.plan.shard_count());
        self.history.note(format_args!("fault: {fault:?}"));
        match fault {
            FileFault::Flip => {
                self.flip(machines, observer);
                let after_ms = self.file_draw.random_range(FLIP_EVERY_MS);
                self.plan_at(now_ms + after_ms, Act::File(fault));
            }
            FileFault::Refuse(node, ms) => {
                disk(node).set_refuses_files(true);
                self.plan_at(now_ms + ms, Act::File(FileFault::Accept(node)));
            }
            FileFault::Accept(node) => disk(node).set_refuses_files(false),
            FileFault::RotManifest(node) => {
                let rot = |shard| disk(node).rot(Table::Rollup, &keys::shard(shard), 0, ROTTEN_MAX);
                let rotten: usize = shards.shards().map(rot).sum();
                self.history.lock().counts.faults.records_rotted += rotten as u64;
                if rotten == 0 {
                    self.plan_at(now_ms + RETRY_MS, Act::File(fault));
                }
            }
            FileFault::Erase => {
                let shard = ShardId::of(&erased_device(), shards);
                if observer.named_files().iter().all(|name| name.shard != shard) {
                    return self.plan_at(now_ms + RETRY_MS, Act::File(fault));
                }
                self.want_erasure();
                let group = observer.group_of(shard);
                if self.down.is_empty() {
                    self.send_away(group, observer.leader(group), now_ms, observer);
                }
            }
        }
    }

    pub(super) fn want_erasure(&self) {
        let mut history = self.history.lock();
        if self.plan.loses_history() && history.erasure == Erasure::Unwanted {
            history.erasure = Erasure::Wanted;
        }
    }

    /// Flips a bit in one or all of the intact copies of a file.
    fn flip(&mut self, machines: &[Machine], observer: &Observer) {
        let draw = &mut self.file_draw;
        let Some(name) = observer.named_files().into_iter().choose(draw) else { return };
        let path = name.to_string();
        let copies = machines.iter().filter_map(|machine| {
            let bytes = machine.disk.with_files(|files| files.get(&path).cloned())?;
            name.matches(&bytes).then_some((machine, bytes))
        });
        let hits_all = self.plan.loses_history() && draw.random_bool(ALL_COPIES);
        let copies: Vec<_> =
            if hits_all { copies.collect() } else { Vec::from_iter(copies.choose(draw)) };
        for (machine, intact) in copies {
            let (mut bytes, bit) = (intact.to_vec(), draw.random_range(0..intact.len() * 8));
            bytes[bit / 8] ^= 1 << (bit % 8);
            machine.disk.with_files(|files| files.insert(path.clone(), bytes.into()));
            let mut history = self.history.lock();
            history.note(format_args!("fault: {name} is damaged at node {}", machine.number));
            history.counts.faults.files_damaged += 1;
            history.damaged.insert(name, intact);
        }
    }
}
