//! The name `firmware` in fleet queries: the version that a device runs, in any dialect, and its part in campaigns.

use super::Segment;
use crate::document::{Object, Value};
use crate::documents::{iso_time, text};
use crate::firmware::action::Membership;
use crate::firmware::dialect;
use crate::twin::Twin;

pub(crate) const NAME: &str = "firmware";
/// The members that follow from tags and reported properties.
const REPORTED: [&str; 2] = ["version", "hardware"];
/// The members of each campaign. `firmware` itself has those of the campaign with the open action, or else of the newest one.
const OF_CAMPAIGN: [&str; 11] = [
    "campaign", "start", "phase", "state", "rollback", "previous", "target", "attempts",
    "progress", "detail", "changed",
];
/// All campaigns of the device, by name.
const CAMPAIGNS: &str = "campaigns";

/// Refuses a path below `firmware` that no device has.
pub(super) fn check(path: &[Segment]) -> Result<(), String> {
    let all = [&REPORTED[..], &OF_CAMPAIGN, &[CAMPAIGNS]].concat();
    let (last, known) = match path {
        [first, _, last, ..] if first.member() == Some(CAMPAIGNS) => (last, &OF_CAMPAIGN[..]),
        [first, ..] => (first, &all[..]),
        [] => return Ok(()),
    };
    let name = last.member().unwrap_or_default();
    let unknown = || format!("{NAME} has no {name}: use {}", known.join(", "));
    known.contains(&name).then_some(()).ok_or_else(unknown)
}

/// Whether the path depends only on tags and reported properties.
pub(super) fn is_reported(path: &[Segment]) -> bool {
    path.first().and_then(Segment::member).is_some_and(|name| REPORTED.contains(&name))
}

/// The value at a path below `firmware`. The name is undefined for a device that has neither a version nor a campaign.
pub(super) fn find(twin: &Twin, path: &[Segment]) -> Option<Value> {
    let mut all = reported(&twin.tags, &twin.reported.properties);
    if let Some(updates) = twin.updates.as_ref().filter(|_| !is_reported(path)) {
        all.extend(updates.open().or(updates.0.last()).map(campaign).unwrap_or_default());
        let named = |one: &Membership| (one.campaign.name.clone(), Value::Object(campaign(one)));
        all.insert(CAMPAIGNS.to_owned(), Value::Object(updates.0.iter().map(named).collect()));
    }
    if path.is_empty() {
        return (!all.is_empty()).then_some(Value::Object(all));
    }
    Segment::find(&all, path).cloned()
}

pub(crate) fn reported(tags: &Object, reported: &Object) -> Object {
    let values = [dialect::version(reported), dialect::hardware_in(tags, reported)];
    known(REPORTED, values.map(|value| value.map(Value::Text)))
}

fn campaign(membership: &Membership) -> Object {
    let (action, number) = (membership.action(), |number: u8| Value::Integer(number.into()));
    let values = [
        Some(text(&membership.campaign.name)),
        Some(text(iso_time(membership.campaign.start))),
        Some(number(membership.phase)),
        Some(text(membership.update.state.name())),
        membership.rollback.as_ref().map(|rollback| text(rollback.state.name())),
        membership.previous.as_ref().map(text),
        action.offer.as_ref().map(|offer| text(offer.version())),
        Some(number(action.attempts)),
        action.progress.map(number),
        action.detail.as_ref().map(text),
        Some(text(iso_time(action.changed))),
    ];
    known(OF_CAMPAIGN, values)
}

fn known<const N: usize>(names: [&str; N], values: [Option<Value>; N]) -> Object {
    names.into_iter().zip(values).filter_map(|(name, it)| Some((name.to_owned(), it?))).collect()
}

#[cfg(test)]
mod tests {
    use crate::device::Device;
    use crate::document::{Object, Value};
    use crate::firmware::action::{Action, ActionState, CampaignKey, Membership, Updates};
    use crate::ids::{Etag, GenerationId, LogTime};
    use crate::json::parse_object;
    use crate::past::PastRow;
    use crate::query::fleet::{Attribute, Row};
    use crate::query::{Expression, Selectable as _};
    use crate::testing::{object, spec};
    use crate::twin::Twin;

    const AT: LogTime = LogTime::new(1);

    fn pump(reported: &str) -> (Device, Twin) {
        let id = "pump".parse().expect("a legal id");
        let tags = object("{hardware:b}");
        let mut twin = Twin::new(Etag::new(1), &tags, &Object::new(), AT).expect("legal");
        twin.report(None, &parse_object(reported.as_bytes()).expect("JSON"), AT).expect("legal");
        (Device::new(id, GenerationId::new(1), &spec(), 0, AT), twin)
    }

    fn condition(text: &str) -> Expression<Attribute> {
        Expression::condition(text).expect(text)
    }

    #[test]
    fn each_dialect_has_a_version_now_and_in_the_past_but_not_in_the_whole_row() {
        for reported in [
            r#"{"firmware":{"version":"2.5"}}"#,
            r#"{"deviceUpdate":{"agent":{"installedUpdateId":"{\"version\":\"2.5\"}"}}}"#,
        ] {
            let (device, twin) = pump(reported);
            let row = Row { device: &device, twin: &twin };
            let past = PastRow::unchanged(row.document(), AT);
            let runs = condition("firmware.version = '2.5' AND firmware.hardware = 'b'");
            assert_eq!((runs.holds(&row), runs.holds(&past)), (Ok(true), Ok(true)), "{reported}");
            let whole = [row.document(), past.whole()];
            assert_eq!(whole.map(|row| row.get("firmware").cloned()), [None::<Value>, None]);
        }
    }

    #[test]
    fn the_campaign_with_the_open_action_comes_before_a_newer_one() {
        let member = |name: &str, state| Membership {
            campaign: CampaignKey { start: AT, name: name.to_owned() },
            phase: 2,
            was_connected: false,
            previous: None,
            update: Action { state, ..Action::waiting(AT) },
            rollback: None,
        };
        let (device, mut twin) = pump("{}");
        let both = vec![member("a", ActionState::Working), member("b.2", ActionState::Waiting)];
        twin.updates = Some(Updates(both));
        let text = "firmware.campaign = 'a' AND firmware.state = 'working' AND firmware.phase = 2 \
            AND firmware.campaigns.[[b.2]].state = 'waiting' AND NOT IS_DEFINED(firmware.rollback)";
        assert_eq!(condition(text).holds(&Row { device: &device, twin: &twin }), Ok(true));
    }

    #[test]
    fn a_mistyped_member_is_refused() {
        for text in ["firmware.verison = 1", "firmware.campaigns.a.version = 1"] {
            let wrong = Expression::<Attribute>::condition(text).expect_err(text);
            assert!(wrong.problem.starts_with("firmware has no "), "{wrong}");
        }
        let wrong = Expression::<Attribute>::condition("firmware.all.a.state").expect_err("all");
        assert!(wrong.problem.starts_with("firmware has no all:"), "{wrong}");
    }

    #[test]
    fn the_name_is_undefined_if_nothing_is_known() {
        let (device, mut twin) = pump("{}");
        let is_defined = condition("IS_DEFINED(firmware)");
        assert_eq!(is_defined.holds(&Row { device: &device, twin: &twin }), Ok(true));
        twin.tags = Object::new().into();
        assert_eq!(is_defined.holds(&Row { device: &device, twin: &twin }), Ok(false));
    }
}
