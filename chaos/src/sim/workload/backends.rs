//! Back ends at one node that read and write twins and read streams.

use drover_cluster::Error;
use drover_cluster::core::change::{Condition, Refusal, TwinUpdate};
use drover_cluster::core::ids::{DeviceId, Etag, Version};
use drover_cluster::core::operations::UpdateTwin;
use drover_cluster::core::twin::Twin;
use rand::Rng;
use rand::rngs::StdRng;

use super::Workload;
use super::commands::Sender;
use super::content::{is_unknown, patch, query, states, states_of_row, tags};
use crate::promises::Violation;
use crate::promises::twin_section::{SectionOperation, SectionState, WriteAnswer, WriteCondition};
use crate::sim::history::Section;

impl Workload {
    pub(super) async fn serve_often(&self, mut draw: StdRng) {
        let mut known = None;
        let mut sender = Sender::default();
        while self.is_working() {
            self.pause(&mut draw, 1).await;
            let device = &self.devices[draw.random_range(0..self.devices.len())];
            match draw.random_range(0..18) {
                0..4 => self.desire(device, known.as_ref(), &mut draw).await,
                4..8 => known = self.read_twin(device).await,
                8..12 => self.send_command(device, &mut sender, &mut draw).await,
                12 => self.cancel_command(device, &mut draw).await,
                13..15 => self.find(device).await,
                15 => self.read_history(device, &mut draw).await,
                _ => self.read_stream(&mut draw).await,
            }
        }
    }

    /// Writes desired properties. `known` is a device and its twin from an earlier read, which conditions refer to.
    async fn desire(&self, device: &DeviceId, known: Option<&(DeviceId, Twin)>, draw: &mut StdRng) {
        let (device, condition) = match known {
            Some((device, twin)) if draw.random_bool(0.5) => {
                let version = WriteCondition::Version(twin.desired.version.get());
                let etag = WriteCondition::Etag(twin.etag.get());
                (device, if draw.random_bool(0.5) { version } else { etag })
            }
            Some(_) | None => (device, WriteCondition::None),
        };
        self.write_desired(device, condition).await;
    }

    pub(super) async fn write_desired(&self, device: &DeviceId, condition: WriteCondition) -> bool {
        let value = self.history.lock().next_number(device.as_str(), Section::Desired);
        let write = |answer| SectionOperation::Write { value, condition, answer };
        let begun = {
            let mut history = self.history.lock();
            let at = history.note(format_args!("{device}: desire {value} {condition:?}"));
            let unknown = write(WriteAnswer::Unknown);
            history.begin_twin(device.as_str(), Section::Desired, unknown, at)
        };
        let change = UpdateTwin {
            if_match: match condition {
                WriteCondition::Etag(etag) => Condition::Match(Etag::new(etag)),
                WriteCondition::None | WriteCondition::Version(_) => Condition::Any,
            },
            expected_desired: match condition {
                WriteCondition::Version(version) => Some(Version::new(version)),
                WriteCondition::None | WriteCondition::Etag(_) => None,
            },
            mode: TwinUpdate::Merge,
            tags: Some(tags(value)),
            desired: Some(patch(value)),
        };
        let answer = self.cluster.ask(device, change).await;
        let mut history = self.history.lock();
        let answer = match answer {
            Ok(twin) => Ok(WriteAnswer::Accepted { version: twin.desired.version.get() }),
            Err(Error::Refused(Refusal::VersionMismatch { current })) => {
                Ok(WriteAnswer::Mismatch { current: current.get() })
            }
            Err(Error::Refused(Refusal::EtagMismatch { current })) => {
                Ok(WriteAnswer::Mismatch { current: current.get() })
            }
            Err(error) => Err(error),
        };
        let at = history.note(format_args!("{device}: desired {value}: {answer:?}"));
        match answer {
            Ok(answer) => {
                let is_accepted = matches!(answer, WriteAnswer::Accepted { .. });
                history.counts.operations.desired_acknowledged += u64::from(is_accepted);
                history.end_twin(begun, Some((write(answer), at)));
                is_accepted
            }
            Err(error) if is_unknown(&error) => {
                history.counts.operations.unknown += 1;
                false
            }
            Err(_) => {
                history.end_twin(begun, None);
                false
            }
        }
    }

    pub(super) async fn read_twin(&self, device: &DeviceId) -> Option<(DeviceId, Twin)> {
        let begun = self.history.note(format_args!("{device}: read at node {}", self.node));
        match self.cluster.twin(device).await {
            Ok(twin) => {
                self.has_read(device, &twin, begun);
                Some((device.clone(), twin))
            }
            Err(error) => {
                self.history.note(format_args!("{device}: not read: {error}"));
                None
            }
        }
    }

    /// Reads a twin by a fleet query, which sees all that was acknowledged before it (P10).
    async fn find(&self, device: &DeviceId) {
        let begun = self.history.note(format_args!("{device}: query at node {}", self.node));
        let found = match self.cluster.query(&query(device), None, 10).await {
            Ok(found) => found,
            Err(error) => {
                self.history.note(format_args!("{device}: not found: {error}"));
                return;
            }
        };
        match found.rows.first().and_then(|row| states_of_row(row)) {
            Some(read) if found.is_indexed => {
                self.history.lock().counts.operations.twins_found += 1;
                self.has_read_states(device, read, begun);
            }
            _ => {
                let seen = format!("a query for its tag has found {:?}", found.rows);
                self.history.violate(Violation::new("P10 query", device.as_str(), seen));
            }
        }
    }

    pub(super) fn has_read(&self, device: &DeviceId, twin: &Twin, begun: u64) {
        self.has_read_states(device, states(twin), begun);
    }

    fn has_read_states(
        &self,
        device: &DeviceId,
        (desired, reported): (SectionState, SectionState),
        begun: u64,
    ) {
        let mut history = self.history.lock();
        let at = history.note(format_args!(
            "{device}: read desired {}, reported {}",
            desired.version, reported.version
        ));
        history.counts.operations.twins_read += 1;
        for (section, state) in [(Section::Desired, desired), (Section::Reported, reported)] {
            let read = SectionOperation::Read(state);
            let operation = history.begin_twin(device.as_str(), section, read.clone(), begun);
            history.end_twin(operation, Some((read, at)));
        }
    }
}
