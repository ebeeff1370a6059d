//! Checks a batch, and commits it as one change of the gateway.

use std::collections::BTreeSet;

use drover_cluster::Error;
use drover_core::change::Condition;
use drover_core::definitions::{DeviceType, Kind};
use drover_core::document::{Object, Value};
use drover_core::ids::{DeviceId, GenerationId, LogTime, Offset, Version};
use drover_core::meta::MetaRefusal;
use drover_core::operations::{
    ChildState, Mirrored, Piece, Received, Settled, SiteCorrection, SiteStep,
};
use drover_core::readings::corrections;
use drover_core::shard::packed_patch::PackedPatch;
use drover_core::sites::Progress;
use serde_json::value::RawValue;

use super::samples::{self, Timeline};
use super::{Centre, positions};
use crate::frames::{self, Action, Alarm, Batch, Correction, Entry, Item, PIECES_MAX, State};
use crate::{End, unless_refused};

/// What a type or a correction counts towards a site's rate. The one rebuilds catalogs, and the other rollups.
const REBUILD_COST_BYTES: usize = 256 * 1024;
/// The same for a state, a new generation and the end of an alarm. Each rewrites a record that may be much larger than its frame.
const RECORD_COST_BYTES: usize = 1024;
/// Of one device. The site sends the important ones first.
const ALARMS_MAX: usize = 256;

impl Centre {
    pub(super) async fn store(&mut self, batch: &Batch) -> Result<(), End> {
        self.check_and_pay(batch).await?;
        let new = self.admit(batch).await?;
        for (name, meaning) in &batch.types {
            Box::pin(self.copy_type(name, meaning)).await?;
        }
        let now = self.cluster.now();
        let complete = LogTime::new(batch.complete).min(now);
        let mut received = Received {
            number: batch.number,
            positions: positions(&batch.positions)?,
            progress: Progress {
                complete,
                waiting: batch.waiting,
                missed: batch.missed,
                clock_ms: batch.clock,
            },
            pieces: Vec::new(),
            skipped: batch.skipped,
            ahead: 0,
            seed: rand::random(),
        };
        for state in &batch.states {
            if let Some(change) = self.state(state).await? {
                received.pieces.push(Piece {
                    name: state.device.clone(),
                    generation: None,
                    change,
                });
            }
        }
        let mut timeline = Timeline::default();
        for Entry(name, item, generation) in &batch.entries {
            let child = self.child(name)?;
            let generation = generation.filter(|_| child != *self.id()).map(GenerationId::new);
            let change = match item {
                Item::Samples(all) | Item::Imports(all) | Item::Exceeding(all, _) => Some(
                    self.samples(&child, timeline.read(all)?, item, &mut received.ahead).await?,
                ),
                Item::Correction(correction) if batch.entries.len() == 1 => {
                    let change = Box::pin(self.correction(&child, correction)).await?;
                    received.skipped = received.skipped.saturating_add(change.is_none().into());
                    change
                }
                Item::Correction(_) => {
                    return Err(End::Refused("a correction is not alone in its batch".to_owned()));
                }
                // Nobody here was on duty for the alarms from before the site's first login.
                Item::Ended(alarm) => Some(alarm.read()?)
                    .filter(|it| it.cleared.as_ref().is_some_and(|end| end.at >= self.site.since))
                    .map(|it| Mirrored::Ended(Box::new(it))),
            };
            received.pieces.extend(change.map(|change| Piece {
                name: name.clone(),
                generation,
                change,
            }));
        }
        self.commit(SiteStep::Receive(Box::new(received))).await?;
        self.count += new.len() as u64;
        self.known.extend(new);
        if let [Entry(name, Item::Correction(_), _)] = &batch.entries[..] {
            Box::pin(self.follow_correction(&self.child(name)?)).await?;
        }
        Ok(())
    }

    async fn check_and_pay(&self, batch: &Batch) -> Result<(), End> {
        if batch.states.len() + batch.entries.len() + batch.types.len() > 2 * PIECES_MAX {
            return Err(End::Refused("a batch has too many entries".to_owned()));
        }
        if batch.number != self.site.batches {
            return Err(End::Failed(
                "the batch does not continue the centre's positions".to_owned(),
            ));
        }
        let rewrites =
            batch.entries.iter().filter(|it| it.2.is_some() || matches!(it.1, Item::Ended(_)));
        let mut cost = (batch.states.len() + rewrites.count()) * RECORD_COST_BYTES;
        // In parts, because the burst of a device may be as small as one message.
        while cost > 0 {
            self.pay(cost.min(REBUILD_COST_BYTES)).await?;
            cost = cost.saturating_sub(REBUILD_COST_BYTES);
        }
        Ok(())
    }

    /// The children that the batch creates. Fails if they are too many.
    async fn admit(&mut self, batch: &Batch) -> Result<BTreeSet<DeviceId>, End> {
        let present = batch.states.iter().filter(|it| !it.gone).map(|it| &it.device);
        let mut new = BTreeSet::new();
        for name in present.chain(batch.entries.iter().map(|it| &it.0)).collect::<Vec<_>>() {
            let child = self.child(name)?;
            if self.known.contains(&child) || new.contains(&child) {
                continue;
            }
            let exists = self.cluster.credentials(&child).await?.is_some();
            if exists { &mut self.known } else { &mut new }.insert(child);
        }
        if !new.is_empty() && self.count + new.len() as u64 > self.children_max {
            return Err(End::Refused(format!(
                "the site has more than {} devices, which is children.createAtMost of the centre's type drover",
                self.children_max
            )));
        }
        Ok(new)
    }

    async fn copy_type(&self, name: &str, meaning: &RawValue) -> Result<(), End> {
        let name = DeviceType::copy_name(self.id(), name);
        let mut document = DeviceType::meaning(&frames::object(meaning)?);
        document.insert(DeviceType::SITE.to_owned(), Value::Text(self.id().to_string()));
        let known = self.cluster.definition(Kind::DeviceType, &name).ok();
        if known.is_some_and(|it| *it.content.document() == document) {
            return Ok(());
        }
        self.pay(REBUILD_COST_BYTES).await?;
        let define =
            |document| self.cluster.define(Kind::DeviceType, &name, Condition::Any, document);
        let mut defined = define(document.clone()).await;
        // A newer site may have schemas that this hub cannot read. The site checks requests against them anyway.
        if let Err(Error::RefusedByMeta(MetaRefusal::InvalidDefinition { .. })) = defined {
            document.retain(|key, _| key != "desired" && key != "commands");
            defined = define(document).await;
        }
        match defined {
            Err(Error::RefusedByMeta(refusal)) => {
                Err(End::Refused(format!("the type {name:.200} cannot be copied: {refusal}")))
            }
            defined => Ok(defined.map(drop)?),
        }
    }

    /// `None`: the device is gone, and the centre has never had it.
    async fn state(&self, state: &State) -> Result<Option<Mirrored>, End> {
        let child = self.child(&state.device)?;
        let needs_record = state.gone || state.settled.is_some();
        let record = if needs_record { self.cluster.credentials(&child).await? } else { None };
        let device_type = if !state.gone {
            let copy =
                state.device_type.as_ref().map(|name| DeviceType::copy_name(self.id(), name));
            copy.filter(|name| self.cluster.definition(Kind::DeviceType, name).is_ok())
        } else if record.is_some() {
            self.cluster.type_name(&child).await?
        } else {
            return Ok(None);
        };
        let packed = |json: &RawValue| frames::object(json).map(|it| PackedPatch::new(&it));
        let desired = state
            .desired
            .as_ref()
            .map(|(version, it)| packed(it).map(|it| (Version::new(*version), it)));
        let generation = record.map(|it| it.generation.get());
        let settled =
            state.settled.as_ref().filter(|it| Some(it.child) == generation).map(|it| Settled {
                version: Version::new(it.version),
                lapsed_before: LogTime::new(it.lapsed),
                refusal: it.refusal.clone(),
            });
        let reported = state.reported.as_deref().map(packed).transpose()?;
        Ok(Some(Mirrored::State(Box::new(ChildState {
            device_type,
            reported: reported.unwrap_or_else(|| PackedPatch::new(&Object::new())),
            is_whole: state.whole,
            current: state.current.iter().cloned().collect::<BTreeSet<_>>().into_iter().collect(),
            desired: desired.transpose()?,
            settled,
            alarms: state
                .alarms
                .as_ref()
                .map(|all| all.iter().take(ALARMS_MAX).map(Alarm::read).collect())
                .transpose()?,
        }))))
    }

    /// `None`: the centre cannot make it.
    async fn correction(
        &self,
        child: &DeviceId,
        correction: &Correction,
    ) -> Result<Option<Mirrored>, End> {
        self.pay(REBUILD_COST_BYTES).await?;
        let Some((action, selection)) = correction.read() else { return Ok(None) };
        let Some(selection) = self.cluster.selection_for_site(child, action, selection).await?
        else {
            return Ok(None);
        };
        let mut bodies = samples::bodies([(self.cluster.now(), "{}")]);
        if let Action::Set(values) = &correction.action {
            bodies.extend(samples::bodies([(selection.times.start, samples::values(values)?)]));
        }
        let messages = bodies.into_iter().map(|body| self.message(body, None)).collect();
        let offset = Offset::new(correction.offset);
        Ok(Some(Mirrored::Correction(Box::new(SiteCorrection {
            offset,
            action,
            selection,
            messages,
        }))))
    }

    /// Makes this hub's assets follow the last correction of a child.
    async fn follow_correction(&self, child: &DeviceId) -> Result<(), Error> {
        let all = unless_refused(self.cluster.corrections(child).await)?.unwrap_or_default();
        let Some(last) = all.0.last() else { return Ok(()) };
        let id = if let corrections::Action::Undo(id) = last.action { id } else { last.offset };
        unless_refused(self.cluster.correct_assets(child, id).await).map(drop)
    }
}
