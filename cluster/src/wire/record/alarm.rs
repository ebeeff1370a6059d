//! Alarms, and what rules and people do about them.

use bytes::Bytes;
use drover_core::alarm::{
    Alarm, Alarms, Budget, Common, Escalation, Grouping, Handling, Note, Response, Severity,
    Spending, Step,
};
use drover_core::ids::{DeviceId, Etag, LogTime, Offset};
use drover_core::operations::{Decide, Gather, HandleAlarm, Raise, Verdict};
use drover_proto::record::{self, alarm, decide_alarm, handle_alarm};

use super::device::device_id;
use super::mailbox::{new_command_from_record, new_command_to_record};
use super::value::{object_from_record, object_to_record};
use super::{decode, encode, required};
use crate::wire::Invalid;

pub fn alarms_to_bytes(alarms: &Alarms) -> Bytes {
    encode(&record::Alarms { alarms: alarms.values().map(alarm_to_record).collect() })
}

pub fn alarms_from_bytes(bytes: Bytes) -> Result<Alarms, Invalid> {
    let alarms: record::Alarms = decode("alarms", bytes)?;
    let named = |alarm| alarm_from_record(alarm).map(|alarm| (alarm.rule.clone(), alarm));
    alarms.alarms.into_iter().map(named).collect()
}

pub(super) fn alarm_to_record(alarm: &Alarm) -> record::Alarm {
    let (response, refusal) = match &alarm.response {
        Response::None => (record::AlarmResponse::None, ""),
        Response::Done => (record::AlarmResponse::Done, ""),
        Response::OverBudget => (record::AlarmResponse::OverBudget, ""),
        Response::Halted => (record::AlarmResponse::Halted, ""),
        Response::Refused(problem) => (record::AlarmResponse::Refused, problem.as_str()),
    };
    record::Alarm {
        rule: alarm.rule.clone(),
        origin: alarm.origin.get(),
        severity: severity_to_record(alarm.severity),
        text: alarm.text.clone(),
        advice: alarm.advice.clone(),
        raised_ms: alarm.raised.get(),
        cause: alarm.cause.get(),
        active: alarm.is_active,
        cleared: alarm.cleared.as_ref().map(note_to_record),
        acknowledged: alarm.acknowledged.as_ref().map(note_to_record),
        shelved_until_ms: alarm.shelved_until.map(LogTime::get),
        assignee: alarm.assignee.clone(),
        comments: alarm.comments.iter().map(note_to_record).collect(),
        response: response.into(),
        refusal: refusal.to_owned(),
        spent: alarm.spending.count,
        spent_since_ms: alarm.spending.since.get(),
        escalation: match alarm.escalation {
            Escalation::None => None,
            Escalation::From(from) => {
                Some(alarm::Escalation::EscalatedFrom(severity_to_record(from)))
            }
            Escalation::Ended(at) => Some(alarm::Escalation::DeescalatedMs(at.get())),
        },
        grouping: match &alarm.grouping {
            Grouping::Alone => None,
            Grouping::HeldBy(group) => Some(alarm::Grouping::HeldBy(group.to_string())),
            Grouping::Common(common) => Some(alarm::Grouping::Common(common_to_record(common))),
        },
    }
}

pub(super) fn alarm_from_record(alarm: record::Alarm) -> Result<Alarm, Invalid> {
    let response = match alarm.response() {
        record::AlarmResponse::None => Response::None,
        record::AlarmResponse::Done => Response::Done,
        record::AlarmResponse::OverBudget => Response::OverBudget,
        record::AlarmResponse::Halted => Response::Halted,
        record::AlarmResponse::Refused => Response::Refused(alarm.refusal),
    };
    let since = LogTime::new(alarm.spent_since_ms);
    Ok(Alarm {
        rule: alarm.rule,
        origin: Etag::new(alarm.origin),
        severity: severity_from_record(alarm.severity)?,
        text: alarm.text,
        advice: alarm.advice,
        raised: LogTime::new(alarm.raised_ms),
        cause: Offset::new(alarm.cause),
        is_active: alarm.active,
        cleared: alarm.cleared.map(note),
        acknowledged: alarm.acknowledged.map(note),
        shelved_until: alarm.shelved_until_ms.map(LogTime::new),
        assignee: alarm.assignee,
        comments: alarm.comments.into_iter().map(note).collect(),
        response,
        spending: Spending { since, count: alarm.spent },
        escalation: match alarm.escalation {
            None => Escalation::None,
            Some(alarm::Escalation::EscalatedFrom(from)) => {
                Escalation::From(severity_from_record(from)?)
            }
            Some(alarm::Escalation::DeescalatedMs(at)) => Escalation::Ended(LogTime::new(at)),
        },
        grouping: match alarm.grouping {
            None => Grouping::Alone,
            Some(alarm::Grouping::HeldBy(group)) => Grouping::HeldBy(device_id(&group)?),
            Some(alarm::Grouping::Common(common)) => Grouping::Common(common_from_record(common)?),
        },
    })
}

fn common_to_record(common: &Common) -> record::CommonAlarm {
    let devices = common.devices.iter().map(DeviceId::to_string).collect();
    record::CommonAlarm { revision: common.revision, count: common.count, devices }
}

fn common_from_record(common: record::CommonAlarm) -> Result<Common, Invalid> {
    let devices = common.devices.iter().map(|id| device_id(id)).collect::<Result<_, _>>()?;
    Ok(Common { revision: common.revision, count: common.count, devices })
}

fn note_to_record(note: &Note) -> record::Note {
    record::Note { at_ms: note.at.get(), by: note.by.clone(), text: note.text.clone() }
}

fn note(record::Note { at_ms, by, text }: record::Note) -> Note {
    Note { at: LogTime::new(at_ms), by, text }
}

pub(super) fn decide_to_record(decide: &Decide) -> record::DecideAlarm {
    let verdict = match &decide.verdict {
        Verdict::Raise(raise) => decide_alarm::Verdict::Raise(raise_to_record(raise)),
        Verdict::Escalate(severity) => {
            decide_alarm::Verdict::Escalate(severity_to_record(*severity))
        }
        Verdict::Clear => decide_alarm::Verdict::Clear(true),
        Verdict::Deescalate => decide_alarm::Verdict::Deescalate(true),
        Verdict::Release => decide_alarm::Verdict::Release(true),
        Verdict::Gather(gather) => decide_alarm::Verdict::Gather(record::GatherAlarms {
            severity: severity_to_record(gather.severity),
            text: gather.text.clone(),
            advice: gather.advice.clone(),
            common: Some(common_to_record(&gather.common)),
        }),
    };
    record::DecideAlarm {
        rule: decide.rule.clone(),
        origin: decide.origin.get(),
        cause: decide.cause.get(),
        verdict: Some(verdict),
    }
}

pub(super) fn decide_from_record(decide: record::DecideAlarm) -> Result<Decide, Invalid> {
    let verdict = match required("decide_alarm.verdict", decide.verdict)? {
        decide_alarm::Verdict::Raise(raise) => Verdict::Raise(Box::new(raise_from_record(raise)?)),
        decide_alarm::Verdict::Escalate(severity) => {
            Verdict::Escalate(severity_from_record(severity)?)
        }
        decide_alarm::Verdict::Clear(_) => Verdict::Clear,
        decide_alarm::Verdict::Deescalate(_) => Verdict::Deescalate,
        decide_alarm::Verdict::Release(_) => Verdict::Release,
        decide_alarm::Verdict::Gather(gather) => Verdict::Gather(Box::new(Gather {
            severity: severity_from_record(gather.severity)?,
            text: gather.text,
            advice: gather.advice,
            common: common_from_record(required("gather.common", gather.common)?)?,
        })),
    };
    let (origin, cause) = (Etag::new(decide.origin), Offset::new(decide.cause));
    Ok(Decide { rule: decide.rule, origin, cause, verdict })
}

fn raise_to_record(raise: &Raise) -> record::RaiseAlarm {
    record::RaiseAlarm {
        severity: severity_to_record(raise.severity),
        text: raise.text.clone(),
        advice: raise.advice.clone(),
        command: raise.command.as_deref().map(new_command_to_record),
        desired: raise.desired.as_ref().map(object_to_record),
        count_max: raise.at_most.count,
        per_ms: raise.at_most.per_ms,
        halted: raise.is_halted,
        held_by: raise.group.as_ref().map(DeviceId::to_string),
    }
}

fn raise_from_record(raise: record::RaiseAlarm) -> Result<Raise, Invalid> {
    Ok(Raise {
        severity: severity_from_record(raise.severity)?,
        text: raise.text,
        advice: raise.advice,
        command: raise.command.map(new_command_from_record).transpose()?.map(Box::new),
        desired: raise.desired.map(object_from_record).transpose()?,
        at_most: Budget { count: raise.count_max, per_ms: raise.per_ms },
        is_halted: raise.halted,
        group: raise.held_by.as_deref().map(device_id).transpose()?,
    })
}

pub(super) fn handle_to_record(handle: &HandleAlarm) -> record::HandleAlarm {
    let handling = match &handle.handling {
        Handling::Acknowledge => handle_alarm::Handling::Acknowledge(true),
        Handling::Deescalate => handle_alarm::Handling::Deescalate(true),
        Handling::Clear => handle_alarm::Handling::Clear(true),
        Handling::Shelve { until } => {
            handle_alarm::Handling::ShelveUntilMs(until.map_or(0, LogTime::get))
        }
        Handling::Assign { to } => handle_alarm::Handling::Assign(to.clone()),
        Handling::Comment { text } => handle_alarm::Handling::Comment(text.clone()),
    };
    let (rule, by) = (handle.rule.clone(), handle.by.clone());
    record::HandleAlarm { rule, by, handling: Some(handling) }
}

pub(super) fn handle_from_record(handle: record::HandleAlarm) -> Result<HandleAlarm, Invalid> {
    let handling = match required("handle_alarm.handling", handle.handling)? {
        handle_alarm::Handling::Acknowledge(_) => Handling::Acknowledge,
        handle_alarm::Handling::Deescalate(_) => Handling::Deescalate,
        handle_alarm::Handling::Clear(_) => Handling::Clear,
        handle_alarm::Handling::ShelveUntilMs(until) => {
            Handling::Shelve { until: (until > 0).then(|| LogTime::new(until)) }
        }
        handle_alarm::Handling::Assign(to) => Handling::Assign { to },
        handle_alarm::Handling::Comment(text) => Handling::Comment { text },
    };
    Ok(HandleAlarm { rule: handle.rule, by: handle.by, handling })
}

fn severity_to_record(severity: Severity) -> i32 {
    match severity {
        Severity::Low => record::Severity::Low,
        Severity::Medium => record::Severity::Medium,
        Severity::High => record::Severity::High,
        Severity::Critical => record::Severity::Critical,
    }
    .into()
}

fn severity_from_record(severity: i32) -> Result<Severity, Invalid> {
    match record::Severity::try_from(severity) {
        Ok(record::Severity::Low) => Ok(Severity::Low),
        Ok(record::Severity::Medium) => Ok(Severity::Medium),
        Ok(record::Severity::High) => Ok(Severity::High),
        Ok(record::Severity::Critical) => Ok(Severity::Critical),
        Ok(record::Severity::Unspecified) | Err(_) => {
            Err(Invalid::new("alarm.severity", "is not known"))
        }
    }
}

pub(super) fn step_to_record(step: Step) -> record::AlarmStep {
    match step {
        Step::Raised => record::AlarmStep::Raised,
        Step::Escalated => record::AlarmStep::Escalated,
        Step::Cleared => record::AlarmStep::Cleared,
        Step::Acknowledged => record::AlarmStep::Acknowledged,
        Step::Shelved => record::AlarmStep::Shelved,
        Step::Assigned => record::AlarmStep::Assigned,
        Step::Commented => record::AlarmStep::Commented,
        Step::Deescalated => record::AlarmStep::Deescalated,
        Step::Held => record::AlarmStep::Held,
        Step::Updated => record::AlarmStep::Updated,
    }
}

pub(super) fn step_from_record(step: record::AlarmStep) -> Result<Step, Invalid> {
    match step {
        record::AlarmStep::Raised => Ok(Step::Raised),
        record::AlarmStep::Escalated => Ok(Step::Escalated),
        record::AlarmStep::Cleared => Ok(Step::Cleared),
        record::AlarmStep::Acknowledged => Ok(Step::Acknowledged),
        record::AlarmStep::Shelved => Ok(Step::Shelved),
        record::AlarmStep::Assigned => Ok(Step::Assigned),
        record::AlarmStep::Commented => Ok(Step::Commented),
        record::AlarmStep::Deescalated => Ok(Step::Deescalated),
        record::AlarmStep::Held => Ok(Step::Held),
        record::AlarmStep::Updated => Ok(Step::Updated),
        record::AlarmStep::Unspecified => Err(Invalid::new("alarm.step", "is not known")),
    }
}
