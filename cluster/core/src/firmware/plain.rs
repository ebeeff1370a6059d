//! The plain convention: the member `firmware` of the desired and reported properties (`docs/guides/firmware-devices.md`).
//!
//! The hub also speaks it on behalf of devices that use hawkBit's DDI.

use super::report::{self, Report, Reported, find};
use crate::document::{Object, Value};
use crate::documents::members;

/// The member of the desired and reported properties.
pub const MEMBER: &str = super::reserved::PLAIN;

pub(super) fn version(reported: &Object) -> Option<String> {
    find(reported, &[MEMBER, "version"]).and_then(report::name)
}

pub(super) fn hardware(reported: &Object) -> Option<String> {
    let paths = [[MEMBER, "hardware"], ["attributes", "hwRevision"]];
    paths.iter().find_map(|path| find(reported, path).and_then(report::name))
}

/// The report in a patch. `reported` are the properties after the patch.
pub(super) fn report(patch: &Object, reported: &Object) -> Option<Report> {
    let Some(Value::Object(said)) = patch.get(MEMBER) else { return None };
    let status = match said.get("state").and_then(Value::as_text) {
        Some("running") => Reported::Running,
        Some("installed") => Reported::Installed,
        Some("failed") => Reported::Failed,
        Some("cancelled") => Reported::Cancelled,
        None if said.contains_key("version") => Reported::Running,
        Some(_) | None => Reported::Working,
    };
    // A device that restarts in the middle of a download says `running`, and must not inherit the id of its last report.
    let inherited = || find(reported, &[MEMBER, "id"]).filter(|_| status != Reported::Running);
    let percent = |value: &Value| report::name(value)?.parse::<f64>().ok().filter(|it| *it >= 0.0);
    #[expect(clippy::cast_sign_loss, reason = "it is not negative")]
    let progress = said.get("progress").and_then(percent).map(|it| it.min(100.0) as u8);
    Some(Report {
        action: said.get("id").or_else(inherited).and_then(report::action_id),
        status,
        progress,
        error: said.get("error").and_then(report::error),
    })
}

/// The patch that offers an action. `offer` has the members besides the id.
pub(super) fn offer(action: u32, offer: &Object) -> Object {
    let mut offer = offer.clone();
    offer.insert("id".to_owned(), Value::Integer(action.into()));
    members([(MEMBER, Value::Object(offer))])
}

/// The patch that removes an offer.
pub(super) fn withdrawal() -> Object {
    members([(MEMBER, Value::Null)])
}
