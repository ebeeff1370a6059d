//! The twin component `deviceUpdate` of Azure Device Update's agents.
//!
//! Agents act on a patch alone, without the rest of the twin. So each patch has all members that its verb needs.

use super::report::{self, Report, Reported, find};
use super::reserved::COMPONENT;
use crate::document::{Object, Value};
use crate::documents::{members, text};
use crate::json;
use crate::twin::Section;

/// Values of `workflow.action`.
const INSTALL: i64 = 3;
const CANCEL: i64 = 255;
/// Values of `agent.state`.
const IDLE: i64 = 0;
const FAILED: i64 = 255;
/// The `resultCode` of a cancelled deployment.
const CANCELLED: i64 = -1;
/// The `ac` by which an embedded agent refuses a deployment.
const NOT_ACCEPTABLE: i64 = 406;

fn agent(reported: &Object) -> Option<&Object> {
    if let Value::Object(agent) = find(reported, &[COMPONENT, "agent"])? {
        Some(agent)
    } else {
        None
    }
}

pub(super) fn is_spoken(reported: &Object) -> bool {
    agent(reported).is_some()
}

/// Whether the agent is the one of the embedded C SDK, whose parser fails on members that it does not know.
pub(super) fn is_embedded(reported: &Object) -> bool {
    let model = agent(reported).and_then(|it| find(it, &["deviceProperties", "contractModelId"]));
    model.and_then(Value::as_text).is_some_and(|model| model.ends_with(";2"))
}

pub(super) fn version(reported: &Object) -> Option<String> {
    let installed = agent(reported)?.get("installedUpdateId")?.as_text()?;
    json::parse_object(installed.as_bytes()).ok()?.get("version").and_then(report::name)
}

/// As `manufacturer,model`.
pub(super) fn hardware(reported: &Object) -> Option<String> {
    let property = |key| find(agent(reported)?, &["deviceProperties", key]).and_then(report::name);
    Some(format!("{},{}", property("manufacturer")?, property("model")?))
}

/// The report in a patch.
pub(super) fn report(patch: &Object) -> Option<Report> {
    let agent = agent(patch)?;
    let result = |key| find(agent, &["lastInstallResult", key]);
    let Value::Integer(state) = agent.get("state")? else { return None };
    let status = match *state {
        _ if result("resultCode") == Some(&Value::Integer(CANCELLED)) => Reported::Cancelled,
        IDLE => Reported::Running,
        FAILED => Reported::Failed,
        _ => Reported::Working,
    };
    // The Linux agent writes its codes as text, and the embedded one writes a number.
    let code = || {
        if let Some(Value::Integer(code)) = result("extendedResultCode") {
            return Some(format!("{:08X}", *code as i32));
        }
        result("extendedResultCodes").and_then(report::error)
    };
    let details = result("resultDetails").and_then(report::error);
    Some(Report {
        action: find(agent, &["workflow", "id"]).and_then(report::action_id),
        status,
        progress: None,
        error: details.or_else(|| Some(format!("extended result code {}", code()?))),
    })
}

/// The refusal in a patch. It names no action, only the version of the desired properties that it answers.
pub(super) fn refusal(patch: &Object, desired: &Section) -> Option<Report> {
    let answer = |key| find(patch, &[COMPONENT, "service", key]);
    let (&Value::Integer(NOT_ACCEPTABLE), &Value::Integer(answered)) =
        (answer("ac")?, answer("av")?)
    else {
        return None;
    };
    let offered = desired.metadata.members.get(COMPONENT)?.updated_version;
    let action = find(&desired.properties, &[COMPONENT, "service", "workflow", "id"]);
    (u64::try_from(answered).ok()? >= offered.get()).then(|| Report {
        action: action.and_then(report::action_id),
        status: Reported::Cancelled,
        progress: None,
        error: None,
    })
}

/// The patch that offers an action. `service` has the members besides `workflow`.
pub(super) fn offer(action: u32, service: &Object) -> Object {
    component(INSTALL, action, service.clone())
}

/// The patch that cancels an action. The Linux agent ignores one without `rootKeyPackageUrl`.
pub(super) fn withdrawal(action: u32, desired: &Object) -> Object {
    let removed = ["updateManifest", "updateManifestSignature", "fileUrls"];
    let mut service = members(removed.map(|key| (key, Value::Null)));
    let key = "rootKeyPackageUrl";
    service
        .extend(find(desired, &[COMPONENT, "service", key]).map(|url| (key.into(), url.clone())));
    component(CANCEL, action, service)
}

fn component(verb: i64, action: u32, mut service: Object) -> Object {
    let workflow = members([("action", Value::Integer(verb)), ("id", text(action.to_string()))]);
    service.insert("workflow".to_owned(), Value::Object(workflow));
    let component = members([("__t", text("c")), ("service", Value::Object(service))]);
    members([(COMPONENT, Value::Object(component))])
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::{LogTime, Version};
    use crate::twin::Metadata;

    fn patch(member: &str) -> Object {
        let text = format!(r#"{{"deviceUpdate":{{"__t":"c",{member}}}}}"#);
        json::parse_object(text.as_bytes()).expect("JSON")
    }

    #[test]
    fn a_failure_has_the_details_or_the_codes_of_either_agent() {
        for (result, error) in [
            (r#""resultDetails":"disk full","extendedResultCodes":"1""#, "disk full"),
            (
                r#""resultDetails":"","extendedResultCodes":"30000001""#,
                "extended result code 30000001",
            ),
            (r#""extendedResultCode":-1"#, "extended result code FFFFFFFF"),
        ] {
            let agent = format!(
                r#""agent":{{"state":255,"workflow":{{"id":"11"}},"lastInstallResult":{{{result}}}}}"#
            );
            let report = report(&patch(&agent)).expect("a report");
            assert_eq!((report.action, report.status), (Some(11), Reported::Failed));
            assert_eq!(report.error.as_deref(), Some(error));
        }
    }

    #[test]
    fn a_refusal_counts_only_for_the_offer_that_it_answers() {
        let (properties, version) = (offer(11, &Object::new()), Version::new(5));
        let metadata = Metadata::of(&properties, LogTime::new(1), version);
        let desired = Section { properties, version, metadata };
        let refused = |code, version| {
            let answer =
                patch(&format!(r#""service":{{"ac":{code},"av":{version},"value":{{}}}}"#));
            refusal(&answer, &desired).and_then(|report| report.action)
        };
        assert_eq!([refused(406, 5), refused(406, 4), refused(200, 5)], [Some(11), None, None]);
    }
}
