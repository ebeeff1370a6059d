//! Runs of rules, and what rules remember.

use bytes::Bytes;
use drover_core::ids::{DeviceId, Etag, LogTime, Offset};
use drover_core::operations::Decide;
use drover_core::query::watching::Memory;
use drover_core::query::window::{Numbers, State};
use drover_core::run::{Remembered, Run, Saved};
use drover_proto::record::{self, window_state};

use super::alarm::{decide_from_record, decide_to_record};
use super::device::device_id;
use super::{baseline, decode, encode, required};
use crate::wire::Invalid;

pub fn remembered_to_bytes(remembered: &[Remembered]) -> Bytes {
    encode(&remembered_to_record(remembered))
}

pub fn remembered_from_bytes(bytes: Bytes) -> Result<Vec<Remembered>, Invalid> {
    remembered_from_record(decode("remembered", bytes)?)
}

pub fn saved_to_bytes(saved: &Saved) -> Bytes {
    encode(&saved_to_record(saved))
}

pub fn saved_from_bytes(bytes: Bytes) -> Result<Saved, Invalid> {
    Ok(saved_from_record(decode("saved_rules", bytes)?))
}

pub(super) fn run_to_record(run: &Run) -> record::RunRules {
    let remembered = |(device, remembered): &(DeviceId, Vec<Remembered>)| {
        let (device, remembered) = (device.to_string(), remembered_to_record(remembered));
        record::RememberedDevice { device, remembered: Some(remembered) }
    };
    record::RunRules {
        run: run.number,
        next: run.next.map(Offset::get),
        until_ms: run.until.get(),
        decisions: run.decisions.iter().map(decision_to_record).collect(),
        remembered: run.remembered.iter().map(remembered).collect(),
        saved: run.saved.as_ref().map(saved_to_record),
    }
}

pub(super) fn run_from_record(run: record::RunRules) -> Result<Run, Invalid> {
    let decision = |record::Decision { device, decide }: record::Decision| {
        Ok((device_id(&device)?, decide_from_record(required("decision.decide", decide)?)?))
    };
    let remembered = |record::RememberedDevice { device, remembered }: record::RememberedDevice| {
        Ok((device_id(&device)?, remembered_from_record(remembered.unwrap_or_default())?))
    };
    Ok(Run {
        number: run.run,
        next: run.next.map(Offset::new),
        until: LogTime::new(run.until_ms),
        decisions: run.decisions.into_iter().map(decision).collect::<Result<_, Invalid>>()?,
        remembered: run.remembered.into_iter().map(remembered).collect::<Result<_, Invalid>>()?,
        saved: run.saved.map(saved_from_record),
    })
}

fn decision_to_record((device, decide): &(DeviceId, Decide)) -> record::Decision {
    record::Decision { device: device.to_string(), decide: Some(decide_to_record(decide)) }
}

fn saved_to_record(saved: &Saved) -> record::SavedRules {
    let rules = saved.rules.iter().map(|rule| rule.get()).collect();
    record::SavedRules { from: saved.from.get(), rules }
}

fn saved_from_record(saved: record::SavedRules) -> Saved {
    let rules = saved.rules.into_iter().map(Etag::new).collect();
    Saved { from: Offset::new(saved.from), rules }
}

fn remembered_to_record(remembered: &[Remembered]) -> record::Remembered {
    let memory = |Memory(states): &Memory| states.iter().map(state_to_record).collect();
    let rule = |of_rule: &Remembered| record::RememberedRule {
        rule: of_rule.rule.get(),
        through: of_rule.through.get(),
        at_ms: of_rule.at.get(),
        when: memory(&of_rule.when),
        until: memory(&of_rule.until),
    };
    record::Remembered { rules: remembered.iter().map(rule).collect() }
}

fn remembered_from_record(remembered: record::Remembered) -> Result<Vec<Remembered>, Invalid> {
    let memory = |states: Vec<record::WindowState>| {
        states.into_iter().map(state_from_record).collect::<Result<_, _>>().map(Memory)
    };
    let rule = |of_rule: record::RememberedRule| {
        Ok(Remembered {
            rule: Etag::new(of_rule.rule),
            through: Offset::new(of_rule.through),
            at: LogTime::new(of_rule.at_ms),
            when: memory(of_rule.when)?,
            until: memory(of_rule.until)?,
        })
    };
    remembered.rules.into_iter().map(rule).collect()
}

fn state_to_record(state: &State) -> record::WindowState {
    let kind = match state {
        State::Unknown => window_state::Kind::Unknown(true),
        State::Held(None) => window_state::Kind::NotHeld(true),
        State::Held(Some(since)) => window_state::Kind::HeldSinceMs(since.get()),
        State::Seen(at) => window_state::Kind::SeenMs(at.get()),
        State::Constant { value, since, is_changed } => {
            let (value, since_ms, changed) = (*value, since.get(), *is_changed);
            window_state::Kind::Constant(window_state::Constant { value, since_ms, changed })
        }
        State::Numbers(numbers) => window_state::Kind::Numbers(numbers_to_record(numbers)),
        State::Baseline(known) => window_state::Kind::Baseline(baseline::to_record(known)),
    };
    record::WindowState { kind: Some(kind) }
}

fn state_from_record(state: record::WindowState) -> Result<State, Invalid> {
    Ok(match required("window_state.kind", state.kind)? {
        window_state::Kind::Unknown(_) => State::Unknown,
        window_state::Kind::NotHeld(_) => State::Held(None),
        window_state::Kind::HeldSinceMs(since) => State::Held(Some(LogTime::new(since))),
        window_state::Kind::SeenMs(at) => State::Seen(LogTime::new(at)),
        window_state::Kind::Constant(constant) => State::Constant {
            value: constant.value,
            since: LogTime::new(constant.since_ms),
            is_changed: constant.changed,
        },
        window_state::Kind::Numbers(numbers) => {
            State::Numbers(Box::new(numbers_from_record(numbers)))
        }
        window_state::Kind::Baseline(known) => {
            State::Baseline(Box::new(baseline::from_record(known)?))
        }
    })
}

fn numbers_to_record(numbers: &Numbers) -> window_state::Numbers {
    window_state::Numbers {
        newest: numbers.newest,
        newest_at_ms: numbers.at.get(),
        values: numbers.values.into(),
        marks: numbers.marks.into(),
    }
}

fn numbers_from_record(numbers: window_state::Numbers) -> Numbers {
    Numbers {
        newest: numbers.newest,
        at: LogTime::new(numbers.newest_at_ms),
        values: numbers.values.try_into().unwrap_or_default(),
        marks: numbers.marks.try_into().unwrap_or_default(),
    }
}
