//! Campaigns, devices and counts in any state, written as short text.

use super::fleet::Fleet;
use crate::definitions::Campaign;
use crate::firmware::action::{Action, ActionState, CampaignKey, Membership, Offer, Updates};
use crate::firmware::candidate::Candidate;
use crate::firmware::dialect::Dialect;
use crate::firmware::gate::Observed;
use crate::firmware::state::{Actions, Status};
use crate::ids::{GenerationId, LogTime};
use crate::json;
use crate::testing::object;

pub(in crate::firmware) fn second(seconds: u64) -> LogTime {
    LogTime::new(seconds * 1000)
}

/// The members that `text` does not name are 0.
pub(in crate::firmware) fn actions(text: &str) -> Actions {
    let mut all = json::parse_object(&serde_json::to_vec(&Actions::default()).unwrap()).unwrap();
    all.extend(object(text));
    json::from_str(&json::render_object(&all)).unwrap()
}

/// It runs its first phase since the time 0, with a soak time of a minute. `phases` has the counts.
pub(in crate::firmware) fn campaign(plan: &str, phases: &[&str]) -> Campaign {
    let mut campaign = Fleet::new(0).put("spring", plan, Status::Running);
    campaign.state.counts.phases = phases.iter().copied().map(actions).collect();
    campaign
}

/// It was offered in second 1, and has its state since second 50.
fn action(state: &str, id: u32, firmware: &str) -> Action {
    let state = ActionState::from_name(state).expect("a state");
    let is_offered = !matches!(state, ActionState::Waiting | ActionState::Skipped);
    let (firmware, token, dialect) = (firmware.to_owned(), String::new(), Dialect::Plain);
    let offer = Offer { id, at: second(1), firmware, token, dialect, is_seen: true };
    let (offer, attempts) = (is_offered.then_some(offer), is_offered.into());
    Action { state, attempts, offer, ..Action::waiting(second(50)) }
}

/// It runs 1.0. A word such as `spring=failed` adds the update of a campaign, and the words after it change that.
pub(in crate::firmware) fn device(words: &str) -> Candidate {
    let mut device = Candidate {
        device: "d".parse().expect("an id"),
        matches: true,
        is_enabled: true,
        version: Some("1.0".to_owned()),
        hardware: None,
        zone: None,
        dialect: Dialect::Plain,
        updates: Updates::default(),
        observed: Observed::default(),
        generation: GenerationId::new(1),
    };
    for word in words.split_whitespace() {
        let (key, value) = word.split_once('=').unwrap_or((word, ""));
        let id = 11 + device.updates.0.len() as u32;
        match (key, device.updates.0.last_mut()) {
            ("id", _) => device.device = value.parse().unwrap(),
            ("runs", _) => device.version = Some(value.to_owned()),
            ("zone", _) => device.zone = Some(value.to_owned()),
            ("disabled", _) => device.is_enabled = false,
            ("unmatched", _) => device.matches = false,
            ("awaited", _) => device.observed.is_awaited = true,
            ("score", _) => device.observed.scores.push(value.parse().ok()),
            ("phase", Some(last)) => last.phase = value.parse().unwrap(),
            ("asleep", Some(last)) => last.was_connected = false,
            ("previous", Some(last)) => last.previous = Some(value.to_owned()),
            ("rollback", Some(last)) => last.rollback = Some(action(value, id, "pump:1.0")),
            ("since", Some(last)) => last.update.changed = second(value.parse().unwrap()),
            ("attempts", Some(last)) => last.update.attempts = value.parse().unwrap(),
            ("withdrawn", Some(last)) => last.update.state = ActionState::Waiting,
            ("early", Some(last)) => last.update.offer.as_mut().unwrap().at = second(0),
            ("unseen", Some(last)) => last.update.offer.as_mut().unwrap().is_seen = false,
            (name, _) => device.updates.0.push(Membership {
                campaign: CampaignKey { start: second(0), name: name.to_owned() },
                phase: 1,
                was_connected: true,
                previous: Some("1.0".to_owned()),
                update: action(value, id, "pump:2.0"),
                rollback: None,
            }),
        }
    }
    device
}
