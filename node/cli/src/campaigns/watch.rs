//! `drover campaigns watch`: follows a campaign to its end.
//!
//! Decisions are printed once, as they happen. Below them, a terminal has bars that are drawn again in place. A file or a pipe
//! gets a line of progress now and then.

use std::io::{IsTerminal as _, stdout};
use std::time::Duration;

use drover_core::firmware::state::{Entry, State, Status};
use drover_proto::admin::GetCampaignRequest;
use tokio::time::{Instant, sleep};

use super::{Report, view};
use crate::client::Client;
use crate::follow::Reopener;
use crate::output::{Form, Output, printable};
use crate::{Failure, json};

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The shortest time between two lines of progress in a file.
const LINE_INTERVAL: Duration = Duration::from_secs(10);
/// Lines are broken before a usual terminal would break them, because erasing counts lines.
const COLUMNS: usize = 79;

/// What has been printed so far.
struct Screen {
    is_terminal: bool,
    /// The newest decision.
    decision: Option<Entry>,
    /// The lines that the next update erases.
    height: usize,
    /// The last line of progress, and its time.
    progress: Option<(String, Instant)>,
}

pub(super) async fn call(name: &str, client: &Client, out: &mut Output<'_>) -> Result<(), Failure> {
    let get = async || client.call(GetCampaignRequest { name: name.to_owned() }).await;
    let (reopener, mut report) = (Reopener::default(), Report::read(get().await?)?);
    let mut screen = Screen {
        is_terminal: stdout().is_terminal(),
        decision: report.state.log.last().cloned(),
        height: 0,
        progress: None,
    };
    let mut is_new = true;
    loop {
        match out.form() {
            Form::People => screen.update(&report.state, out)?,
            Form::Json if is_new => out.json(&json::of(&report.campaign))?,
            Form::Json => {}
        }
        if let Some(has_succeeded) = outcome(&report.state) {
            let status = report.state.status.name().replace('-', " ");
            let stopped = format!("the campaign is {status}: see drover campaigns get {name}");
            return if has_succeeded { Ok(()) } else { Err(Failure::Stopped(stopped)) };
        }
        sleep(POLL_INTERVAL).await;
        let campaign = match get().await {
            Ok(campaign) => campaign,
            Err(lost) => {
                // The notices of the reopener stand below the bars.
                screen.height = 0;
                reopener.open(lost, get).await?
            }
        };
        is_new = campaign != report.campaign;
        report = Report::read(campaign)?;
    }
}

/// Whether all phases have passed. `None`: the campaign may still reach its goal, or is still undoing its work.
fn outcome(state: &State) -> Option<bool> {
    let has_succeeded = matches!(state.status, Status::Completed | Status::Continuing);
    let is_paused_for_harm = state.status == Status::Paused && state.reason.is_some();
    (has_succeeded || is_paused_for_harm || state.status.has_ended()).then_some(has_succeeded)
}

impl Screen {
    fn update(&mut self, state: &State, out: &mut Output<'_>) -> Result<(), Failure> {
        let decided = self.new_decisions(&state.log);
        out.erase(self.height);
        // The summary repeats the reason of a stop, and the last entry repeats the summary.
        for entry in decided.iter().filter(|entry| !state.summary.starts_with(&entry.text)) {
            out.line(&entry.text)?;
        }
        if self.is_terminal {
            let lines =
                [view::bars(state), view::gate(state), vec![state.summary.clone()]].concat();
            let lines: Vec<_> = lines.iter().flat_map(|line| wrap(&printable(line))).collect();
            self.height = lines.len();
            return lines.iter().try_for_each(|line| out.line(line));
        }
        let is_urgent = !decided.is_empty() || outcome(state).is_some();
        let is_due = self.progress.as_ref().is_none_or(|(line, at)| {
            *line != state.summary && (is_urgent || at.elapsed() >= LINE_INTERVAL)
        });
        if is_due {
            self.progress = Some((state.summary.clone(), Instant::now()));
            out.line(&state.summary)?;
        }
        Ok(())
    }

    /// The log drops old entries, and another node may lag, so a position in it would not do.
    fn new_decisions<'a>(&mut self, log: &'a [Entry]) -> &'a [Entry] {
        let first = self.decision.as_ref().map_or(0, |seen| {
            let place = log.iter().rposition(|entry| entry == seen);
            place.map_or_else(|| log.partition_point(|it| it.time <= seen.time), |it| it + 1)
        });
        let new = &log[first..];
        self.decision = new.last().cloned().or(self.decision.take());
        new
    }
}

/// Breaks a line at spaces, or within a word that is too long.
fn wrap(line: &str) -> Vec<String> {
    let (mut rest, mut lines) = (line, Vec::new());
    while let Some((end, _)) = rest.char_indices().nth(COLUMNS) {
        let (first, more) = rest.split_at(rest[..end].rfind(' ').map_or(end, |space| space + 1));
        lines.push(first.trim_end().to_owned());
        rest = more;
    }
    lines.push(rest.to_owned());
    lines
}

#[cfg(test)]
mod tests {
    use drover_core::firmware::state::Actions;
    use drover_core::ids::LogTime;

    use super::*;

    /// What a screen prints for a campaign that runs, makes progress, and is stopped.
    fn printed(is_terminal: bool) -> String {
        let mut screen = Screen { is_terminal, decision: None, height: 0, progress: None };
        let (mut bytes, mut state) = (Vec::new(), State::new(LogTime::new(1)));
        for (succeeded, decision, summary) in [
            (0, Some("Phase 1 begins."), "None."),
            (1, None, "One."),
            (1, Some("Stopped."), "Stopped. Rolling back."),
        ] {
            state.counts.phases =
                vec![Actions { succeeded, waiting: 2 - succeeded, ..Actions::default() }];
            let (time, status) = (state.start, Status::Running);
            state.log.extend(decision.map(|text| Entry {
                time,
                status,
                phase: 1,
                text: text.into(),
            }));
            summary.clone_into(&mut state.summary);
            screen.update(&state, &mut Output::new(&mut bytes, Form::People)).expect("memory");
        }
        String::from_utf8(bytes).expect("it is text")
    }

    #[test]
    fn a_pipe_gets_each_decision_once_and_no_escape_sequence() {
        assert_eq!(printed(false), "Phase 1 begins.\nNone.\nStopped. Rolling back.\n");
    }

    #[test]
    fn a_terminal_erases_exactly_the_lines_that_it_has_drawn() {
        let frames = [
            "Phase 1 begins.\nPhase 1  [....................] 0 of 2\nNone.\n",
            "Phase 1  [##########..........] 1 of 2\nOne.\n",
            "Phase 1  [##########..........] 1 of 2\nStopped. Rolling back.\n",
        ];
        assert_eq!(printed(true), frames.join("\x1b[2F\x1b[J"));
        let widths: Vec<_> =
            wrap(&format!("a {}", "é".repeat(100))).iter().map(|it| it.chars().count()).collect();
        assert_eq!(widths, [1, COLUMNS, 100 - COLUMNS]);
    }
}
