//! What a decision does to a device, as a change of its shard.

use bytes::Bytes;
use drover_core::document::Value;
use drover_core::ids::{CommandId, DeviceId};
use drover_core::mailbox::{Ack, Expiry, NewCommand};
use drover_core::operations::{Decide, Raise, Verdict};
use drover_core::rules::{Decision, What};

use crate::config::CommandSettings;
use crate::wire::json;
use crate::wire::message::Content;

/// The application property that names the rule of an automatic command.
const RULE: &str = "rule";

/// `group`: that of the device, if it holds a new alarm. `is_halted`: no rule may send commands or change twins.
pub(super) fn decide(
    decision: &Decision,
    group: Option<DeviceId>,
    commands: &CommandSettings,
    is_halted: bool,
) -> (DeviceId, Decide) {
    let Decision { device, rule, origin, cause, what, .. } = decision;
    let verdict = match what {
        What::Raise { rule, text } => {
            let command = rule.command.as_ref().map(|body| command(decision, body, commands));
            Verdict::Raise(Box::new(Raise {
                severity: rule.severity,
                text: text.clone(),
                advice: rule.advice.clone(),
                command: command.map(Box::new),
                desired: rule.desired.clone(),
                at_most: rule.at_most,
                is_halted,
                group,
            }))
        }
        What::Deescalate => Verdict::Deescalate,
        What::Escalate(severity) => Verdict::Escalate(*severity),
        What::Clear => Verdict::Clear,
    };
    (device.clone(), Decide { rule: rule.clone(), origin: *origin, cause: *cause, verdict })
}

fn command(decision: &Decision, body: &Value, commands: &CommandSettings) -> NewCommand {
    let property = |name: &str, value: &str| (name.to_owned(), Some(value.to_owned()));
    let content = Content {
        body: Bytes::from(json::render_value(body)),
        system: vec![
            property("content-type", "application/json"),
            property("content-encoding", "utf-8"),
        ],
        application: vec![property(RULE, &decision.rule)],
    };
    NewCommand {
        id: id(decision),
        // A newer command of the same rule says what counts now.
        key: Some(format!("rule/{}", decision.rule)),
        ack: Ack::None,
        expiry: Expiry::After { ms: commands.ttl_ms },
        not_before: None,
        message: content.encode(),
        limits: commands.limits,
    }
}

/// Each decision has its own time and place, so each command has its own id.
fn id(decision: &Decision) -> CommandId {
    let Decision { rule, cause, at, .. } = decision;
    let id = format!("{rule}.{cause}.{at}");
    id.parse().expect("the names of definitions and numbers are made of characters for ids")
}
