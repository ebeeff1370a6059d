//! Translates what a DDI client says into patches of its reported properties, in the plain convention. It does no I/O.
//!
//! A function returns no patch if the client says nothing new. So an action costs a few log entries, however much its client talks.

use std::collections::BTreeMap;

use axum::http::StatusCode;
use drover_core::document::{Object, Value, difference};
use drover_core::firmware::action::{ActionState, Offer};
use drover_core::firmware::plain::MEMBER;
use drover_core::twin::Twin;
use serde::Deserialize;
use serde::de::DeserializeOwned;

use super::refusal::Refusal;

/// The member of the reported properties for `configData`.
const ATTRIBUTES: &str = "attributes";
/// The attribute by which a device says which version it runs.
const VERSION_ATTRIBUTE: &str = "firmwareVersion";
/// The member of the report with the id of an action whose cancellation the device has refused.
const REFUSED_CANCEL: &str = "refusedCancel";
/// hawkBit's limits. They leave room for the report in the 32 KiB of the reported properties.
const ATTRIBUTES_MAX: usize = 100;
const ATTRIBUTE_BYTES_MAX: usize = 128;
const ERROR_CHARACTERS_MAX: usize = 256;
/// SWUpdate logs these errors and continues: on a busy device, and without a state in the bootloader.
const HARMLESS_ERRORS: [&str; 2] =
    ["Error write on socket ctrl", "Cannot read stored update state"];
/// Room for a body that is full of log lines.
const FOOTPRINT_MAX: usize = 4 << 20;

/// Feedback on a deployment or a cancellation. Its other members are ignored.
#[derive(Debug, Deserialize)]
pub struct Feedback {
    status: Status,
}

#[derive(Debug, Deserialize)]
struct Status {
    execution: Execution,
    result: Option<Outcome>,
    details: Option<Vec<String>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Execution {
    Closed,
    Canceled,
    Rejected,
    Downloaded,
    #[serde(alias = "scheduled", alias = "resumed", alias = "download")]
    Proceeding,
}

#[derive(Debug, Deserialize)]
struct Outcome {
    finished: Finished,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Finished {
    Success,
    Failure,
    None,
}

/// Attributes of a device.
#[derive(Debug, Deserialize)]
pub struct ConfigData {
    mode: Option<Mode>,
    data: BTreeMap<String, Option<String>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Mode {
    Merge,
    Replace,
    Remove,
}

/// SWUpdate copies log lines into JSON without escaping their control characters.
fn parse<T: DeserializeOwned>(body: &[u8]) -> Result<T, Refusal> {
    let text = String::from_utf8_lossy(body).replace(char::is_control, " ");
    drover_core::json::from_slice_within(text.as_bytes(), FOOTPRINT_MAX)
        .map_err(|error| invalid(format!("the body is not valid: {error}")))
}

fn invalid(text: String) -> Refusal {
    Refusal::new(StatusCode::BAD_REQUEST, text)
}

fn text(text: &str) -> Value {
    Value::Text(text.to_owned())
}

impl Feedback {
    pub fn parse(body: &[u8]) -> Result<Self, Refusal> {
        parse(body)
    }

    pub(super) fn is_failure(&self) -> bool {
        let finished = self.status.result.as_ref().map(|result| result.finished);
        self.status.execution == Execution::Closed && finished == Some(Finished::Failure)
    }

    fn lines(&self) -> impl DoubleEndedIterator<Item = &str> {
        self.status.details.iter().flatten().map(|line| line.trim()).filter(|line| !line.is_empty())
    }

    /// Log lines have no level. The first error names the cause, and the later ones are its consequences.
    fn first_error(&self) -> Option<&str> {
        let is_harmless = |line: &str| HARMLESS_ERRORS.iter().any(|error| line.contains(error));
        self.lines().filter(|line| !is_harmless(line)).find(|line| {
            let line = line.to_ascii_lowercase();
            ["error", "fail", "invalid"].iter().any(|word| line.contains(word))
        })
    }
}

impl ConfigData {
    pub fn parse(body: &[u8]) -> Result<Self, Refusal> {
        let parsed: Self = parse(body)?;
        let mut texts = parsed.data.keys().chain(parsed.data.values().flatten());
        if texts.any(|text| text.len() > ATTRIBUTE_BYTES_MAX) {
            return Err(invalid(format!("keep keys and values to {ATTRIBUTE_BYTES_MAX} bytes")));
        }
        Ok(parsed)
    }

    /// The body of `PUT installedBase` states the version, as the attribute does.
    pub(super) fn of_installed_base(body: &[u8]) -> Result<Self, Refusal> {
        #[derive(Deserialize)]
        struct Installed {
            version: String,
        }
        let Installed { version } = parse(body)?;
        Self::parse(
            serde_json::json!({ "data": { VERSION_ATTRIBUTE: version } }).to_string().as_bytes(),
        )
    }

    /// Twins do not allow some characters in keys. They become `_`.
    fn applied_to(self, former: &Object) -> Object {
        let mut all = if self.mode == Some(Mode::Replace) { Object::new() } else { former.clone() };
        for (key, value) in self.data {
            let key = key.replace(|it: char| ". $".contains(it) || it.is_control(), "_");
            match value.filter(|_| self.mode != Some(Mode::Remove)) {
                Some(value) => all.insert(key, Value::Text(value)),
                None => all.remove(&key),
            };
        }
        all
    }
}

/// What the hub knows of a device's update.
pub(super) struct Progress<'a> {
    twin: &'a Twin,
    /// Its open action.
    pub(super) open: Option<(ActionState, &'a Offer)>,
}

impl<'a> Progress<'a> {
    pub(super) fn of(twin: &'a Twin) -> Self {
        let action = twin.updates.as_ref().and_then(|updates| Some(updates.open()?.action()));
        Self { twin, open: action.and_then(|action| Some((action.state, action.offer.as_ref()?))) }
    }

    fn section(&self, name: &str) -> Option<&'a Object> {
        let section = self.twin.reported.properties.get(name)?;
        if let Value::Object(members) = section { Some(members) } else { None }
    }

    /// A member of the device's last report, if that was about the open action.
    fn reported(&self, member: &str) -> Option<&'a Value> {
        let report = self.section(MEMBER).filter(|report| report.get("id") == self.id().as_ref());
        report?.get(member)
    }

    fn id(&self) -> Option<Value> {
        self.open.map(|(_, offer)| Value::Integer(offer.id.into()))
    }

    /// The offer of an action that the device claims to have installed.
    fn claim(&self) -> Option<&'a Offer> {
        self.open.filter(|(state, _)| *state == ActionState::Installed).map(|(_, offer)| offer)
    }

    pub(super) fn has_refused_to_cancel(&self) -> bool {
        self.reported(REFUSED_CANCEL).is_some_and(|id| Some(id) == self.id().as_ref())
    }

    /// At the first contact, and after each update.
    pub(super) fn needs_attributes(&self) -> bool {
        let written = &self.twin.reported.metadata.members;
        let Some(attributes) = written.get(ATTRIBUTES) else { return true };
        let version = written.get(MEMBER).and_then(|report| report.members.get("version"));
        self.claim().is_some()
            || version.is_some_and(|it| it.updated_version > attributes.updated_version)
    }

    /// A patch that reports on the open action.
    fn report<const N: usize>(&self, state: &str, more: [(&str, Value); N]) -> Option<Object> {
        let members = [("id", self.id()?), ("state", text(state))].into_iter().chain(more);
        let report = members.map(|(key, value)| (key.to_owned(), value)).collect();
        Some(Object::from([(MEMBER.to_owned(), Value::Object(report))]))
    }

    /// A poll after a claim confirms it, unless the device states its version itself.
    pub(super) fn after_contact(&self) -> Option<Object> {
        let states_version =
            self.section(ATTRIBUTES).is_some_and(|it| it.contains_key(VERSION_ATTRIBUTE));
        let offer = self.claim().filter(|_| !states_version)?;
        self.report("running", [("version", text(offer.version())), ("error", Value::Null)])
    }

    pub(super) fn after_fetch(&self) -> Option<Object> {
        self.open.filter(|(_, offer)| !offer.is_seen)?;
        self.report("downloading", [("error", Value::Null)])
    }

    pub(super) fn after_feedback(&self, feedback: &Feedback) -> Option<Object> {
        let error = |line: &str| Value::Text(line.chars().take(ERROR_CHARACTERS_MAX).collect());
        // SWUpdate sends the cause of a failure in its log. Then it closes the action with "No suitable .swu image found".
        let logged = self.reported("error").and_then(Value::as_text);
        let state = self.reported("state").and_then(Value::as_text).unwrap_or("downloading");
        match feedback.status.execution {
            Execution::Closed if feedback.is_failure() => {
                let line = logged.or(feedback.first_error()).or(feedback.lines().next_back());
                self.report("failed", [("error", error(line.unwrap_or("it gave no reason")))])
            }
            Execution::Closed => self.report("installed", [("error", Value::Null)]),
            Execution::Canceled => self.report("cancelled", []),
            Execution::Downloaded if state != "installing" => self.report("installing", []),
            Execution::Downloaded | Execution::Proceeding | Execution::Rejected => {
                match feedback.first_error().filter(|_| logged.is_none()) {
                    Some(line) => self.report(state, [("error", error(line))]),
                    None => self.after_fetch(),
                }
            }
        }
    }

    pub(super) fn after_cancellation(&self, feedback: &Feedback) -> Option<Object> {
        match feedback.status.execution {
            Execution::Closed | Execution::Canceled if !feedback.is_failure() => {
                self.report("cancelled", [("error", Value::Null)])
            }
            Execution::Closed | Execution::Rejected if !self.has_refused_to_cancel() => {
                self.report("installing", [(REFUSED_CANCEL, self.id()?)])
            }
            Execution::Closed
            | Execution::Canceled
            | Execution::Rejected
            | Execution::Downloaded
            | Execution::Proceeding => None,
        }
    }

    /// After a claim, the attributes decide whether the device runs the version.
    pub(super) fn after_attributes(&self, data: ConfigData) -> Result<Option<Object>, Refusal> {
        let is_stated = data.data.contains_key(VERSION_ATTRIBUTE);
        let former = self.section(ATTRIBUTES).cloned().unwrap_or_default();
        let attributes = data.applied_to(&former);
        if attributes.len() > ATTRIBUTES_MAX {
            return Err(invalid(format!(
                "a device can have {ATTRIBUTES_MAX} attributes: remove some"
            )));
        }
        if attributes == former && !self.needs_attributes() {
            return Ok(None);
        }
        let stated = attributes.get(VERSION_ATTRIBUTE).filter(|_| is_stated).cloned();
        let known = self.section(MEMBER).and_then(|report| report.get("version"));
        let report = match self.claim() {
            Some(offer) => self
                .report("running", [("version", stated.unwrap_or_else(|| text(offer.version())))]),
            None => stated.filter(|stated| Some(stated) != known).map(|version| {
                let report = Object::from([("version".to_owned(), version)]);
                Object::from([(MEMBER.to_owned(), Value::Object(report))])
            }),
        };
        let mut patch = report.unwrap_or_default();
        patch.insert(ATTRIBUTES.to_owned(), Value::Object(difference(&former, &attributes)));
        Ok(Some(patch))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_harmless_error_of_swupdate_is_not_the_cause_of_a_failure() {
        let body = br#"{"status": {"execution": "proceeding", "details": [
            "ERROR : Cannot read stored update state.",
            "ERROR : Error write on socket ctrl",
            "ERROR : HASH mismatch",
            "Image invalid or corrupted. Not installing ..."
        ]}}"#;
        let feedback = Feedback::parse(body).expect("it is valid");
        assert_eq!(feedback.first_error(), Some("ERROR : HASH mismatch"));
    }
}
