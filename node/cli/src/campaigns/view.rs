//! A campaign's state as lines for people.

use drover_core::documents::iso_time;
use drover_core::firmware::state::{Actions, Counts, Entry, State};
use drover_core::ids::LogTime;
use serde_json::Value;

use crate::output::counted;

const BAR_WIDTH: usize = 20;

/// One line for each phase, and one for the rollback.
pub(super) fn bars(state: &State) -> Vec<String> {
    let Counts { phases, rollbacks, .. } = &state.counts;
    let phases = phases.iter().zip(1..).map(|(phase, place)| (format!("Phase {place}"), *phase));
    let rollback = (rollbacks.devices() > 0).then(|| ("Rollback".to_owned(), *rollbacks));
    let line = |(label, actions)| format!("{label:8} [{}] {}", bar(actions), figures(actions));
    phases.chain(rollback).filter(|_| state.counts.total().devices() > 0).map(line).collect()
}

/// `#` has succeeded, `>` is under way, `x` has failed, `-` was left out, `.` waits.
fn bar(actions: Actions) -> String {
    let Actions { succeeded, open, cancelled, skipped, waiting, .. } = actions;
    let counts = [succeeded, open, actions.failures(), cancelled + skipped, waiting];
    let all = actions.devices().max(1) as usize;
    // A single failure among thousands must be visible, so the widest part gives way.
    let mut widths = counts.map(|count| (count as usize * BAR_WIDTH).div_ceil(all));
    let excess = widths.iter().sum::<usize>().saturating_sub(BAR_WIDTH);
    if let Some(widest) = widths.iter_mut().max() {
        *widest -= excess;
    }
    let parts = ["#", ">", "x", "-", "."].iter().zip(widths);
    format!("{:BAR_WIDTH$}", parts.map(|(mark, width)| mark.repeat(width)).collect::<String>())
}

fn figures(actions: Actions) -> String {
    let Actions { succeeded, open, failed, lost, cancelled, skipped, .. } = actions;
    let named = [
        (open, "under way"),
        (failed, "failed"),
        (lost, "lost"),
        (cancelled, "cancelled"),
        (skipped, "skipped"),
    ];
    let more = named.iter().filter(|(count, _)| *count > 0);
    let more = more.map(|(count, name)| format!("{count} {name}"));
    let first = format!("{succeeded} of {}", actions.devices());
    [first].into_iter().chain(more).collect::<Vec<_>>().join(", ")
}

/// The maintenance window of the plan, if it has one.
pub(super) fn window(window: &Value) -> Option<String> {
    let (from, to) = (window["from"].as_str()?, window["to"].as_str()?);
    let days = window["days"].as_array().into_iter().flatten().filter_map(Value::as_str);
    let days = days.flat_map(|day| [day, " "]).collect::<String>();
    let zone = window["zone"].as_str().unwrap_or("UTC");
    Some(format!("Window: {days}{from}-{to} {zone}, or in a device's own zone"))
}

/// The devices that match the condition and are no part of the campaign.
pub(super) fn left_out(counts: &Counts) -> Vec<String> {
    let example = counts.example.as_ref().map(|why| format!(" ({why})")).unwrap_or_default();
    let lines = [
        (counts.current, "Already on this version", ""),
        (counts.incompatible, "The image does not fit", &example),
    ];
    let lines = lines.into_iter().filter(|(count, ..)| *count > 0);
    lines
        .map(|(count, why, more)| format!("{why}: {}{more}", counted(count.into(), "device")))
        .collect()
}

/// The gate's comparisons. Those without devices are shown, too: the name of a reading may be misspelled.
pub(super) fn gate(state: &State) -> Vec<String> {
    let lines =
        state.gate.iter().map(|it| format!("{:>5} %  {}", it.evidence_percent, it.sentence));
    let mut lines: Vec<_> = lines.collect();
    if !lines.is_empty() {
        lines.insert(0, "Evidence of harm (the campaign stops at 100 %):".to_owned());
    }
    lines
}

pub(super) fn decision(entry: &Entry) -> String {
    format!("{}  {}", time(entry.time), entry.text)
}

/// To the second.
pub(super) fn time(at: LogTime) -> String {
    let exact = iso_time(at);
    format!("{}Z", exact.split('.').next().unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_window_shows_its_zone() {
        let plan = serde_json::json!({"from": "23:00", "to": "01:30", "days": ["sun"], "zone": "Asia/Tokyo"});
        let shown = window(&plan).expect("it has a window");
        assert_eq!(shown, "Window: sun 23:00-01:30 Asia/Tokyo, or in a device's own zone");
        assert_eq!(window(&Value::Null), None);
    }

    #[test]
    fn a_bar_keeps_its_width_and_shows_a_single_failure() {
        let none = Actions::default();
        for (actions, expected) in [
            (none, "                    "),
            (Actions { succeeded: 1, waiting: 1, ..none }, "##########.........."),
            (Actions { succeeded: 9_000, open: 1, lost: 1, ..none }, "##################>x"),
        ] {
            assert_eq!(bar(actions), expected);
        }
    }
}
