//! `drover notifications`: which alarms go to which contacts, and who is next.

use clap::{Args, Subcommand};
use drover_proto::admin::Definition;
use serde_json::{Value, json};

use super::Failure;
use super::client::Client;
use super::contacts::given;
use super::definitions::{self, document, is_enabled, text};
use super::output::Output;

const KIND: &str = "notification";

#[derive(Debug, Subcommand)]
pub(super) enum Command {
    /// Create or replace a notification.
    Put(Put),
    /// List the notifications.
    List,
    /// Delete a notification. Contacts that know of an open alarm are still told when it clears.
    Delete { name: String },
}

#[derive(Debug, Args)]
pub(super) struct Put {
    /// The name: 1 to 64 letters, digits, - . _
    name: String,
    /// The contacts that are told first, with commas.
    #[arg(long, value_name = "CONTACTS", required = true, value_delimiter = ',')]
    to: Vec<String>,
    /// Tell them only if the alarm is still unacknowledged after this time, such as 2m.
    #[arg(long, value_name = "DURATION")]
    after: Option<String>,
    /// The next contacts, if the alarm is still unacknowledged this long after the previous step: 15m=manager. Can be repeated.
    #[arg(long, value_name = "DURATION=CONTACTS")]
    then: Vec<String>,
    /// The lowest severity to report: low, medium, high or critical [default: low].
    #[arg(long, value_name = "SEVERITY")]
    severity: Option<String>,
    /// Report only the alarms of this rule. Can be repeated.
    #[arg(long = "rule", value_name = "RULE")]
    rules: Vec<String>,
    /// Report only the alarms of these devices, such as "tags.site = 'north'".
    #[arg(long = "for", value_name = "CONDITION")]
    devices: Option<String>,
    /// Store the notification, but report nothing.
    #[arg(long)]
    disabled: bool,
}

pub(super) async fn call(
    command: Command,
    client: &Client,
    out: &mut Output<'_>,
) -> Result<(), Failure> {
    match command {
        Command::Put(put) => {
            let document = put.document()?.to_string();
            let stored = definitions::put(client, KIND, put.name, document, String::new()).await?;
            warn_of_rules(client, &put.rules).await;
            list(&[stored], out)
        }
        Command::List => list(&definitions::all(client, KIND).await?, out),
        Command::Delete { name } => definitions::delete(client, KIND, name, String::new()).await,
    }
}

/// A misspelt rule would call no contact. It is no error, because the rule may be created later.
async fn warn_of_rules(client: &Client, named: &[String]) {
    if named.is_empty() {
        return;
    }
    let Ok(rules) = definitions::all(client, "rule").await else { return };
    for name in named.iter().filter(|name| !rules.iter().any(|rule| rule.name == **name)) {
        eprintln!("warning: there is no rule {name}: `drover rules list` shows the names");
    }
}

impl Put {
    fn document(&self) -> Result<Value, Failure> {
        let mut steps = vec![given(json!({ "after": self.after, "contacts": self.to }))];
        for step in &self.then {
            let (after, contacts) = step.split_once('=').ok_or_else(|| {
                Failure::Usage(format!(
                    "--then {step}: write the wait and the contacts, as in 15m=manager"
                ))
            })?;
            steps.push(
                json!({ "after": after, "contacts": contacts.split(',').collect::<Vec<_>>() }),
            );
        }
        Ok(given(json!({
            "severity": self.severity,
            "rules": Some(&self.rules).filter(|rules| !rules.is_empty()),
            "devices": self.devices,
            "steps": steps,
            "enabled": self.disabled.then_some(false),
        })))
    }
}

fn list(all: &[Definition], out: &mut Output<'_>) -> Result<(), Failure> {
    let names = |list: &Value| {
        let names = list.as_array().into_iter().flatten().filter_map(Value::as_str);
        names.collect::<Vec<_>>().join(",")
    };
    let step = |step: &Value| match text(step, "after") {
        "" => names(&step["contacts"]),
        after => format!("after {after}: {}", names(&step["contacts"])),
    };
    let printed = |it: &Definition| definitions::shown_as(KIND, it);
    let columns = ["NOTIFICATION", "ENABLED", "FROM SEVERITY", "RULES", "DEVICES", "CONTACTS"];
    out.list(all, printed, &columns, |definition, table| {
        let it = document(definition);
        let steps: Vec<_> = it["steps"].as_array().into_iter().flatten().map(step).collect();
        let (enabled, severity) =
            (if is_enabled(&it) { "yes" } else { "no" }, text(&it, "severity"));
        let (rules, steps) = (names(&it["rules"]), steps.join("; "));
        table.row([&definition.name, enabled, severity, &rules, text(&it, "devices"), &steps]);
    })
}
