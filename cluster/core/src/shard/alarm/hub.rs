//! The hub's alarms about itself (decision 84).
//!
//! They belong to the reserved id `@hub`, and are named `CHECK:SUBJECT` in the place of a rule, such as `node-down:3`. This file
//! decides when findings raise or clear one. The checks themselves are in `features::health`.

use std::collections::BTreeMap;

use super::{Alarms, Severity};
use crate::ids::{DeviceId, Etag, Offset};
use crate::operations::{Decide, Trouble, Verdict};

pub const ID: &str = "@hub";
/// All alarms of the hub are one record, so their number and their texts are limited.
const ACTIVE_PER_CHECK_MAX: usize = 100;
const TEXT_CHARACTERS_MAX: usize = 400;

pub fn id() -> DeviceId {
    ID.parse().expect("a legal id")
}

/// The check in the name of an alarm. `None` for the alarm of a rule, whose name has no colon.
pub fn check_of(name: &str) -> Option<&str> {
    name.split_once(':').map(|(check, _)| check)
}

/// A kind of trouble.
#[derive(Debug, Clone, Copy)]
pub struct Check {
    pub name: &'static str,
    pub severity: Severity,
    pub advice: &'static str,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Finding {
    Fine,
    /// The subject cannot be checked now. Its alarm stays as it is (P12).
    Unknown,
    /// The text of the alarm. It names the subject.
    Problem(String),
}

impl From<Option<String>> for Finding {
    fn from(problem: Option<String>) -> Self {
        problem.map_or(Self::Fine, Self::Problem)
    }
}

/// The findings of one round. A subject without a finding does not exist any more, and its alarm is withdrawn.
#[derive(Debug, Default)]
pub struct Findings(BTreeMap<String, (Check, Finding)>);

impl Findings {
    pub fn add(&mut self, check: Check, subject: &str, finding: impl Into<Finding>) {
        self.0.insert(format!("{}:{subject}", check.name), (check, finding.into()));
    }
}

/// Delays the raising and the clearing of alarms. It counts rounds, so an outage or a wrong clock shortens no delay.
#[derive(Debug)]
pub struct Debounce {
    rounds: u32,
    /// Rounds with the problem. A round without it takes back half of one, so a node that keeps crashing gets its alarm too.
    bad_halves: BTreeMap<String, u32>,
    /// Rounds in which an active alarm was not confirmed, since it last was.
    good: BTreeMap<String, u32>,
}

impl Debounce {
    pub fn new(rounds: u32) -> Self {
        Self { rounds, bad_halves: BTreeMap::new(), good: BTreeMap::new() }
    }

    /// Counts a round. A decision that was not committed is returned again later.
    pub fn decide(&mut self, findings: &Findings, alarms: &Alarms) -> Vec<Decide> {
        let (origin, cause) = (Etag::new(0), Offset::default());
        let all = self.raises(findings, alarms).into_iter().chain(self.ends(findings, alarms));
        all.map(|(rule, verdict)| Decide { rule, origin, cause, verdict }).collect()
    }

    fn raises(&mut self, Findings(found): &Findings, alarms: &Alarms) -> Vec<(String, Verdict)> {
        self.bad_halves.retain(|name, _| found.contains_key(name));
        let mut counts = BTreeMap::<_, usize>::new();
        for alarm in alarms.values().filter(|alarm| alarm.is_active) {
            *counts.entry(check_of(&alarm.rule)).or_default() += 1;
        }
        let mut verdicts = Vec::new();
        for (name, (check, finding)) in found {
            let halves = self.bad_halves.entry(name.clone()).or_default();
            let Finding::Problem(text) = finding else {
                *halves = halves.saturating_sub(u32::from(*finding == Finding::Fine));
                continue;
            };
            *halves += 2;
            if *halves <= 2 * self.rounds {
                continue;
            }
            *halves = 0;
            let text: String = text.chars().take(TEXT_CHARACTERS_MAX).collect();
            let active = alarms.get(name).filter(|alarm| alarm.is_active);
            let count = counts.entry(Some(check.name)).or_default();
            if active.map_or(*count < ACTIVE_PER_CHECK_MAX, |alarm| alarm.text != text) {
                *count += usize::from(active.is_none());
                let (severity, advice) = (check.severity, check.advice.to_owned());
                let trouble = Box::new(Trouble { severity, text, advice });
                verdicts.push((name.clone(), Verdict::Report(trouble)));
            }
        }
        verdicts
    }

    fn ends(&mut self, Findings(found): &Findings, alarms: &Alarms) -> Vec<(String, Verdict)> {
        self.good.retain(|name, _| alarms.get(name).is_some_and(|alarm| alarm.is_active));
        let mut verdicts = Vec::new();
        for (name, _) in alarms.iter().filter(|(_, alarm)| alarm.is_active) {
            let verdict = match found.get(name) {
                Some((_, Finding::Fine)) => Verdict::Clear,
                None => Verdict::Withdraw("removed or disabled".to_owned()),
                Some((_, Finding::Unknown | Finding::Problem(_))) => {
                    self.good.remove(name);
                    continue;
                }
            };
            let good = self.good.entry(name.clone()).or_default();
            *good += 1;
            if *good > self.rounds {
                self.bad_halves.remove(name);
                verdicts.push((name.clone(), verdict));
            }
        }
        verdicts
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::alarm::Alarm;
    use crate::alarm::tests::alarm;

    const DOWN: Check = Check { name: "down", severity: Severity::High, advice: "" };

    /// Each character is a round: a letter is a problem, `.` is fine, `?` is unknown, and `-` has no finding. Returns the verdicts.
    fn verdicts(rounds: &str) -> String {
        let (mut debounce, mut alarms) = (Debounce::new(2), Alarms::new());
        let round = |found: char| {
            let mut findings = Findings::default();
            match found {
                '-' => {}
                '.' => findings.add(DOWN, "3", Finding::Fine),
                '?' => findings.add(DOWN, "3", Finding::Unknown),
                _ => findings.add(DOWN, "3", Some(found.to_string())),
            }
            let Some(it) = debounce.decide(&findings, &alarms).pop() else { return ' ' };
            alarms.clear();
            let Verdict::Report(trouble) = &it.verdict else {
                return if it.verdict == Verdict::Clear { 'C' } else { 'W' };
            };
            let raised = Alarm { text: trouble.text.clone(), ..alarm(&it.rule, it.origin) };
            alarms.insert(it.rule, raised);
            'R'
        };
        rounds.chars().map(round).collect()
    }

    #[test]
    fn only_a_lasting_or_recurring_problem_raises_an_alarm() {
        assert_eq!(verdicts("xx....xx....???").trim(), "");
        assert_eq!(verdicts("x.x.x.x.x.x.x.x.x.").trim_end(), "      R");
        assert_eq!(verdicts("xxxxxxyyy"), "  R     R", "the text is kept current");
    }

    #[test]
    fn only_lasting_evidence_clears_an_alarm() {
        assert_eq!(verdicts("xxx..x..????...xx"), "  R           C  ");
        assert_eq!(verdicts("xxx---"), "  R  W");
    }

    #[test]
    fn a_flood_of_one_check_does_not_hide_another() {
        let mut findings = Findings::default();
        for number in 0..500 {
            findings.add(DOWN, &number.to_string(), Some(String::new()));
        }
        findings.add(Check { name: "full", ..DOWN }, "1", Some(String::new()));
        let decided = Debounce::new(0).decide(&findings, &Alarms::new());
        assert_eq!(decided.len(), ACTIVE_PER_CHECK_MAX + 1);
    }

    #[test]
    fn a_check_has_a_hundred_alarms_at_most_and_a_new_text_takes_no_place() {
        let active = (0..98).map(|number| format!("down:{number:03}")).chain(["full:1".to_owned()]);
        let alarms = active.map(|name| (name.clone(), alarm(&name, Etag::new(0)))).collect();
        let mut findings = Findings::default();
        for subject in ["000", "100", "101", "102"] {
            findings.add(DOWN, subject, Some("new".to_owned()));
        }
        let raised = Debounce::new(0).raises(&findings, &alarms);
        let names: Vec<_> = raised.iter().map(|(name, _)| name).collect();
        assert_eq!(names, ["down:000", "down:100", "down:101"]);
    }

    #[test]
    fn an_alarm_of_the_hub_has_a_reserved_id_and_names_its_check() {
        assert_eq!(id().as_str(), "@hub");
        assert_eq!(["node-down:3:4", "warm"].map(check_of), [Some("node-down"), None]);
    }
}
