//! Collects the steps that the assets of a shard take in one log entry.

use std::sync::Arc;

use super::{Engine, Shard};
use crate::assets::binding::{Binding, Inputs, Step};
use crate::assets::progress::{DELAY_MS, OVERDUE_MS};
use crate::assets::running::Running;
use crate::ids::{DeviceId, FamilyHash, LogTime, ShardId};
use crate::readings::clock::LATE_MS;

/// The results of one run end after this many bytes.
const RUN_BYTES_MAX: usize = 256 * 1024;

/// The number of a run, its steps, and the assets that are silent because of the hub.
pub type Run = (u64, Vec<(DeviceId, Step)>, Vec<FamilyHash>);

impl Engine {
    /// The members of an asset, and until when they are known. `None`: it must wait.
    fn inputs<'a>(
        &'a self,
        (home, running): (&Shard, &Running),
        binding: &Binding,
        now: LogTime,
    ) -> Option<(Inputs<'a>, LogTime)> {
        // Any shard may have a new match.
        let any = self.shards.iter().filter(|_| running.has_selector);
        let mut own = binding.members.iter().flatten().map(|(shard, _)| self.shard(*shard));
        let mut known = any
            .chain(own.clone())
            .map(|it| it.followed.known)
            .fold(now.minus_ms(DELAY_MS), LogTime::min);
        if !self.scopes.is_empty() {
            if !home.followed.readers.is_whole || own.any(|it| !it.followed.readers.is_whole) {
                return None;
            }
            // A change of the asset's own tags must be known before a later time is computed.
            known = known.min(home.followed.known);
        }
        if running.reads_tags() {
            if running.tags.as_ref() != Some(&binding.tags) {
                return None;
            }
            known = known.min(home.followed.known);
        }
        for child in self.children(binding) {
            if child.progress.as_ref().is_some_and(|it| it.is_ahead(now)) {
                return None;
            }
            known = known.min(child.published.as_ref()?.0.minus_ms(1));
        }
        if known < now.minus_ms(LATE_MS) || !running.is_due(known, now) {
            return None;
        }
        let inputs = binding.inputs(|shard, id| {
            let followed = &self.shard(shard).followed;
            Some((followed.members.get(id)?, &followed.outages))
        });
        Some((inputs?, known))
    }

    fn problem(&self, binding: &Binding, inputs: &Inputs<'_>) -> Option<String> {
        let mut needs = binding.model.formulas.needs().iter().zip(inputs);
        let counter = needs.find_map(|(need, members)| {
            members.iter().find_map(|(it, _)| {
                need.summed_counter(&it.load.id, self.types.get(&it.kind)?.device_type()?)
            })
        });
        let has_dropped = inputs.iter().flatten().any(|(it, _)| it.dropped.is_some());
        let memory = has_dropped.then(|| {
            "the values of a member exceed its share of the memory: shorten them, or set its clock".to_owned()
        });
        binding.problem.clone().or(counter).or(memory)
    }

    /// Whether the next run of a shard may compute something.
    pub fn has_due(&self, shard: ShardId, now: LogTime) -> bool {
        self.shard(shard).assets.values().any(|it| it.is_due(now.minus_ms(DELAY_MS), now))
    }

    /// The next run of a shard. If it fails, call [`Self::doubt`].
    pub fn run(&mut self, shard: ShardId, now: LogTime) -> Option<Run> {
        let (runs, place) = (self.shard(shard).runs?, shard.number() as usize);
        let due = self.shards[place]
            .assets
            .iter()
            .filter(|(_, it)| it.is_due(now.minus_ms(DELAY_MS), now));
        // A run may not have room for all, so the most overdue come first.
        let mut due: Vec<_> =
            due.map(|(id, it)| (it.outlook().map(|it| it.0), id.clone())).collect();
        due.sort_unstable();
        let (mut steps, mut bytes) = (Vec::new(), 0);
        for (_, id) in due {
            let Some(step) = self.step(place, &id, now) else { continue };
            let bodies: usize = step.telemetry.iter().chain(&step.import).map(String::len).sum();
            bytes +=
                bodies + 300 + 32 * step.progress.gaps.len() + 130 * step.progress.missing.len();
            steps.push((id, step));
            if bytes >= RUN_BYTES_MAX {
                break;
            }
        }
        let (shard, mut held) = (&mut self.shards[place], Vec::new());
        if now.get().abs_diff(shard.held_at.get()) >= DELAY_MS {
            let silent = shard.assets.iter().filter(|(_, it)| it.is_excused(now));
            held.extend(silent.map(|(id, _)| FamilyHash::of(id)));
            shard.held_at = now;
        }
        if steps.is_empty() && held.is_empty() {
            return None;
        }
        shard.runs = Some(runs + 1);
        Some((runs, steps, held))
    }

    fn step(&mut self, place: usize, id: &DeviceId, now: LogTime) -> Option<Step> {
        let home = &self.shards[place];
        let running = home.assets.get(id)?;
        let binding = Arc::clone(running.binding.as_ref()?);
        let (inputs, known) = self.inputs((home, running), &binding, now)?;
        let leak = self.leak((home, id), &binding, &inputs);
        let problem = leak.or_else(|| self.problem(&binding, &inputs));
        let progress = running.progress.clone()?;
        let step =
            binding.step(progress, (&inputs, problem), running.filled.as_ref(), (known, now));
        let running = self.shards[place].assets.get_mut(id)?;
        let hold_ms = binding.model.every_ms.min(5 * LATE_MS) + OVERDUE_MS;
        // The clock may have been set back since the last excuse.
        let former = running.excused_until.min(now.plus_ms(hold_ms));
        running.excused_until = step.excused.map_or(former, |time| time.plus_ms(hold_ms));
        (running.progress, running.filled) = (Some(step.progress.clone()), None);
        Some(step)
    }
}
