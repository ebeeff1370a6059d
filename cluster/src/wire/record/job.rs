//! Steps, progress and tasks of jobs.

use bytes::Bytes;
use drover_core::ids::{DeviceId, LogTime};
use drover_core::job::{Counts, JobKey, Page, Progress, Read, State, Step, Task, Work};
use drover_core::method::MethodResponse;
use drover_proto::record::{self, job_state, job_step};

use super::device::device_id;
use super::value::{object_from_record, object_to_record};
use super::{decode, encode, required};
use crate::wire::Invalid;

pub fn job_progress_to_bytes(progress: &Progress) -> Bytes {
    encode(&progress_to_record(progress))
}

pub fn job_progress_from_bytes(bytes: Bytes) -> Result<Progress, Invalid> {
    progress_from_record(decode("job", bytes)?)
}

pub fn task_to_bytes(task: &Task) -> Bytes {
    encode(&task_to_record(task))
}

pub fn task_from_bytes(bytes: Bytes) -> Result<Task, Invalid> {
    task_from_record(decode("task", bytes)?)
}

pub(in crate::wire) fn read_to_record(read: &Read) -> record::JobRead {
    record::JobRead {
        name: read.job.name.clone(),
        start_ms: read.job.start.get(),
        device: read.device.as_ref().map(text),
        after: read.after.as_ref().map(text),
        limit: read.limit,
    }
}

pub(in crate::wire) fn read_from_record(read: record::JobRead) -> Result<Read, Invalid> {
    Ok(Read {
        job: JobKey { start: LogTime::new(read.start_ms), name: read.name },
        device: optional_id(read.device)?,
        after: optional_id(read.after)?,
        limit: read.limit,
    })
}

pub(in crate::wire) fn page_to_record(page: &Page) -> record::JobPage {
    record::JobPage {
        progress: Some(progress_to_record(&page.progress)),
        tasks: page.tasks.iter().map(task_to_record).collect(),
        full: page.is_full,
    }
}

pub(in crate::wire) fn page_from_record(page: record::JobPage) -> Result<Page, Invalid> {
    Ok(Page {
        progress: progress_from_record(required("job.progress", page.progress)?)?,
        tasks: page.tasks.into_iter().map(task_from_record).collect::<Result<_, _>>()?,
        is_full: page.full,
    })
}

pub(super) fn step_to_record(Step { job, number, work }: &Step) -> record::JobStep {
    let texts = |devices: &[DeviceId]| devices.iter().map(text).collect();
    let work = match work {
        Work::Select { devices, next } => job_step::Work::Select(job_step::Select {
            devices: texts(devices),
            next: next.as_ref().map(text),
        }),
        Work::Patch { devices, tags, desired } => job_step::Work::Patch(job_step::Patch {
            devices: texts(devices),
            tags: tags.as_ref().map(object_to_record),
            desired: desired.as_ref().map(object_to_record),
        }),
        Work::Call { ended, begun } => job_step::Work::Call(job_step::Call {
            ended: ended.iter().map(|(device, state)| state_to_record(device, state)).collect(),
            begun: texts(begun),
        }),
        Work::End => job_step::Work::End(true),
    };
    let (name, start_ms) = (job.name.clone(), job.start.get());
    record::JobStep { name, start_ms, number: *number, work: Some(work) }
}

pub(super) fn step_from_record(step: record::JobStep) -> Result<Step, Invalid> {
    let ids = |ids: &[String]| ids.iter().map(|id| device_id(id)).collect::<Result<Vec<_>, _>>();
    let work = match required("job.work", step.work)? {
        job_step::Work::Select(select) => {
            Work::Select { devices: ids(&select.devices)?, next: optional_id(select.next)? }
        }
        job_step::Work::Patch(patch) => Work::Patch {
            devices: ids(&patch.devices)?,
            tags: patch.tags.map(object_from_record).transpose()?,
            desired: patch.desired.map(object_from_record).transpose()?,
        },
        job_step::Work::Call(call) => Work::Call {
            ended: call.ended.into_iter().map(state_from_record).collect::<Result<_, _>>()?,
            begun: ids(&call.begun)?,
        },
        job_step::Work::End(_) => Work::End,
    };
    let job = JobKey { start: LogTime::new(step.start_ms), name: step.name };
    Ok(Step { job, number: step.number, work })
}

fn progress_to_record(progress: &Progress) -> record::JobProgress {
    let Counts { devices, succeeded, failed, .. } = progress.counts;
    let call = |(device, at): (_, &LogTime)| record::JobCall {
        device: text(device),
        started_ms: at.get(),
    };
    record::JobProgress {
        steps: progress.steps,
        selected: progress.is_selected,
        ended: progress.has_ended,
        after: progress.after.as_ref().map(text),
        devices,
        succeeded,
        failed,
        calls: progress.calls.iter().map(call).collect(),
    }
}

fn progress_from_record(progress: record::JobProgress) -> Result<Progress, Invalid> {
    let record::JobProgress { steps, devices, succeeded, failed, calls, .. } = progress;
    let call =
        |call: &record::JobCall| Ok((device_id(&call.device)?, LogTime::new(call.started_ms)));
    Ok(Progress {
        steps,
        is_selected: progress.selected,
        has_ended: progress.ended,
        after: optional_id(progress.after)?,
        counts: Counts { devices, running: calls.len() as u32, succeeded, failed },
        calls: calls.iter().map(call).collect::<Result<_, Invalid>>()?,
    })
}

fn task_to_record(task: &Task) -> record::JobTask {
    record::JobTask {
        state: Some(state_to_record(&task.device, &task.state)),
        started_ms: task.started.map(LogTime::get),
        updated_ms: task.updated.get(),
    }
}

fn task_from_record(task: record::JobTask) -> Result<Task, Invalid> {
    let (device, state) = state_from_record(required("task.state", task.state)?)?;
    let (started, updated) = (task.started_ms.map(LogTime::new), LogTime::new(task.updated_ms));
    Ok(Task { device, state, started, updated })
}

fn state_to_record(device: &DeviceId, state: &State) -> record::JobState {
    use job_state::{Answer, Failure, Kind};
    let kind = match state.clone() {
        State::Pending => Kind::Pending(true),
        State::Running => Kind::Running(true),
        State::Completed(None) => Kind::Patched(true),
        State::Completed(Some(MethodResponse { status, payload })) => {
            Kind::Answered(Answer { status, payload })
        }
        State::Failed { code, description } => Kind::Failed(Failure { code, description }),
    };
    record::JobState { device: text(device), kind: Some(kind) }
}

fn state_from_record(record: record::JobState) -> Result<(DeviceId, State), Invalid> {
    use job_state::{Answer, Failure, Kind};
    let state = match required("task.kind", record.kind)? {
        Kind::Pending(_) => State::Pending,
        Kind::Running(_) => State::Running,
        Kind::Patched(_) => State::Completed(None),
        Kind::Answered(Answer { status, payload }) => {
            State::Completed(Some(MethodResponse { status, payload }))
        }
        Kind::Failed(Failure { code, description }) => State::Failed { code, description },
    };
    Ok((device_id(&record.device)?, state))
}

fn text(device: &DeviceId) -> String {
    device.as_str().to_owned()
}

fn optional_id(id: Option<String>) -> Result<Option<DeviceId>, Invalid> {
    id.as_deref().map(device_id).transpose()
}
